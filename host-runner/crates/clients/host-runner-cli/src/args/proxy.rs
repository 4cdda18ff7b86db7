//! Arguments of `millpondctl proxy`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{Clearable, JsonArgs, TargetArgs};

/// Subcommands of `proxy`.
#[derive(Debug, Subcommand)]
pub enum ProxyCommand {
    /// Show the pool's proxy
    Show {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Set the proxy through which hosts and apps download images
    ///
    /// A host that has a proxy in its environment or in /etc/environment keeps using that. Options that you omit
    /// keep their values.
    ///
    /// The pool's proxy serves image downloads, container pulls, and the packages for Tiny Linux and apps,
    /// except to private addresses. A host's own `HTTPS_PROXY` also serves its backups and notifications.
    Set(ProxySetArgs),
    /// Remove the pool's proxy
    Remove(TargetArgs),
}

/// Options of `proxy set`.
#[derive(Debug, Args)]
pub struct ProxySetArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Such as `http://proxy.example:3128`; required at first
    #[arg(value_name = "URL")]
    pub url: Option<String>,

    /// User to log in as, or `none`
    #[arg(long, value_name = "NAME")]
    pub user: Option<Clearable<String>>,

    /// File with the password; `-` for stdin. Another URL or user needs it again
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,

    /// Domains or networks to reach directly, besides private addresses; or `none`
    #[arg(long = "except", value_name = "NAMES", value_delimiter = ',')]
    pub exceptions: Vec<String>,
}
