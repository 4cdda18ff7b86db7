//! Arguments of `host-runner pool`.

use std::path::PathBuf;

use api::client::ssh::SshAddress;
use clap::{Args, Subcommand};

/// Subcommands of `pool`.
#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// Export the current hosts and instances as a JSON inventory
    ///
    /// Queries the local agent, or the hosts given with --host over SSH. The inventory is the input of
    /// `host-runner plan`; `host-runner pool schema` prints its format.
    Dump(PoolDumpArgs),
    /// Print the JSON Schema of the inventory
    Schema,
}

/// Options of `pool dump`.
#[derive(Debug, Args)]
pub struct PoolDumpArgs {
    /// Host to query over SSH; repeat for more hosts
    ///
    /// Either [ssh://][USER@]HOST[:PORT] or an alias from your SSH configuration. Uses the same keys and
    /// known hosts as `ssh` but never prompts, so connect with `ssh` once first.
    #[arg(long = "host", alias = "machine", value_name = "ADDRESS")]
    pub hosts: Vec<SshAddress>,

    /// Also query the local agent (with --host)
    #[arg(long, requires = "hosts")]
    pub local: bool,

    /// Omit unreachable hosts instead of failing
    #[arg(long)]
    pub skip_unreachable: bool,

    /// Output file
    ///
    /// Default: stdout.
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
}
