//! Arguments of `millpondctl ha`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};

/// Subcommands of `ha`.
#[derive(Debug, Subcommand)]
pub enum HaCommand {
    /// Show for each host which instances would come back if it failed now, and what they would lose
    #[command(after_long_help = include_str!("topics/recovery_report.txt"))]
    Report {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Enable HA, which restarts the replicated instances of a failed host
    ///
    /// Needs three hosts on the cluster network, or two and a witness container. The hosts install etcd from their distribution's packages.
    #[command(after_long_help = include_str!("topics/ha.txt"))]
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
    /// Recover HA after a majority of the voting hosts has failed for good
    ///
    /// Removes the failed hosts from the pool, starts a new cluster store on the others, and starts their instances
    /// from their replicas. If a failed host is in fact running, its instances run twice.
    #[command(after_long_help = include_str!("topics/quorum_recovery.txt"))]
    Recover {
        #[command(flatten)]
        target: TargetArgs,
        /// The hosts that are powered off for good; name every voting host that cannot be reached
        #[arg(long, value_name = "HOST", value_delimiter = ',')]
        failed: Vec<String>,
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
    /// Manage the witness container, with which a NAS casts the third vote for two hosts
    #[command(after_long_help = include_str!("topics/witness.txt"))]
    Witness {
        #[command(subcommand)]
        command: WitnessCommand,
    },
}

/// Subcommands of `ha witness`.
#[derive(Debug, Subcommand)]
pub enum WitnessCommand {
    /// Print the Compose file of a new witness container, which replaces any earlier one
    Add {
        #[command(flatten)]
        target: TargetArgs,
        /// Name or IP address of the NAS, with a port unless that is 7777
        #[arg(value_name = "ADDRESS")]
        address: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Show whether the witness container has joined and votes
    Show {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Remove the witness container from the pool
    Remove {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// Arguments of the witness container's program.
#[derive(Debug, Args)]
pub struct WitnessArgs {
    /// Directory for the key and etcd's data
    pub volume: PathBuf,
    /// The join code
    #[arg(long, env = "MILLPOND_WITNESS_CODE", hide_env_values = true)]
    pub code: String,
}
