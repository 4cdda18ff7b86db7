//! Arguments of `host-runner ha`.

use clap::Subcommand;

use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};

/// Subcommands of `ha`.
#[derive(Debug, Subcommand)]
pub enum HaCommand {
    /// Enable HA, which restarts the replicated instances of a failed host
    ///
    /// Needs three hosts on the cluster network. They install etcd from their distribution's packages.
    Enable {
        #[command(flatten)]
        target: TargetArgs,
        /// The three, five or seven hosts that run the cluster store (etcd) [default: chosen automatically]
        #[arg(long, value_name = "HOST", value_delimiter = ',')]
        voters: Vec<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Disable HA; instances keep running
    Disable {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Show the state of HA on each host
    Status {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
}
