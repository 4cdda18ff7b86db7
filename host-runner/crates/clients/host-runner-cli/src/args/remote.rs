//! Arguments of `millpondctl remote`.

use clap::Subcommand;

use super::{JsonArgs, SshAddress};

/// Subcommands of `remote`.
#[derive(Debug, Subcommand)]
pub enum RemoteCommand {
    /// List the remotes
    List(JsonArgs),
    /// Save the SSH address of any host of a pool, for use with --host
    Add {
        /// Name of the remote, such as `office`
        name: String,
        /// [ssh://][USER@]HOST[:PORT], or an alias from your SSH configuration
        address: SshAddress,
    },
    /// Choose the remote of the commands without --host
    Switch {
        /// Name of the remote, or `local` for the local agent
        name: String,
    },
    /// Forget a remote
    Remove {
        /// Name of the remote
        name: String,
    },
}
