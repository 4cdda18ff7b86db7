//! Arguments of `millpondctl update`.

use clap::{Args, Subcommand};

use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};

/// Subcommands of `update`.
#[derive(Debug, Subcommand)]
pub enum UpdateCommand {
    /// Show what a rolling update would do; fails if it could not start
    ///
    /// It lists the instances that would migrate live, those that would pause or restart to migrate, and
    /// those that cannot migrate.
    Preview(UpdateScopeArgs),
    /// Drain, update, reboot and refill each host in turn
    ///
    /// Each host gets the newest agent of the hosts that it trusts. The connected host, or the one given with --on,
    /// coordinates the update and comes last.
    #[command(after_long_help = include_str!("topics/mixed_versions.txt"))]
    Start(UpdateStartArgs),
    /// Show the progress of the pool's latest rolling update
    Status(UpdateStatusArgs),
    /// Stop after returning the current host to service; repeat to stop waiting for that host
    ///
    /// A running package upgrade, installation or reboot finishes, and the host gets its instances back. If
    /// you repeat the command, or choose Stop waiting in the console, that host may stay in maintenance.
    Cancel(TargetArgs),
    /// Continue a failed rolling update at the step that failed
    Retry(UpdateStatusArgs),
    /// Allow this host to install the agents of other hosts (needs root)
    ///
    /// Replaces the list of trusted hosts. Root on a trusted host can then run code as root on this one.
    ///
    /// Repeat the command after you add a host that should be a source. A host gets the newest agent of its
    /// own architecture, so upgrade one host of each, and is never downgraded. Both hosts must run the agent
    /// as root, from the Debian package or from /opt/millpond. Any other host keeps its agent, and the
    /// preview says so.
    ///
    /// Membership in the pool does not imply trust, because anyone who can open an agent's socket can add a
    /// computer to it. This command pins the hosts' certificates in a file that no API request writes. No
    /// request carries a program: a host installs packages only from its own repositories, and a trusted host
    /// offers only its own running installation, and only if nobody but root can modify that.
    Trust(UpdateTrustArgs),
}

/// Selects what a rolling update does.
#[derive(Debug, Args)]
pub struct UpdateScopeArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Hosts to update, by name or ID [default: all]
    #[arg(value_name = "HOST")]
    pub hosts: Vec<String>,

    /// Also upgrade the distribution's packages
    #[arg(long)]
    pub packages: bool,

    /// Do not reboot the hosts
    #[arg(long)]
    pub no_reboot: bool,

    /// Shut down instances that cannot be migrated for the reboot, instead of refusing
    #[arg(long, conflicts_with = "no_reboot")]
    pub allow_downtime: bool,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `update start`.
#[derive(Debug, Args)]
pub struct UpdateStartArgs {
    #[command(flatten)]
    pub scope: UpdateScopeArgs,

    #[command(flatten)]
    pub confirm: ConfirmArgs,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Options of the commands that show an existing update.
#[derive(Debug, Args)]
pub struct UpdateStatusArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub wait: WaitArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `update trust`.
#[derive(Debug, Args)]
pub struct UpdateTrustArgs {
    /// Hosts to trust, by name or ID [default: all current hosts on the cluster network]
    #[arg(value_name = "HOST")]
    pub hosts: Vec<String>,

    /// Trust no host
    #[arg(long, conflicts_with = "hosts")]
    pub none: bool,

    #[command(flatten)]
    pub confirm: ConfirmArgs,
}
