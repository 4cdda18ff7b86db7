//! Arguments of `millpondctl snapshot`.

use clap::{Args, Subcommand};

use super::{ConfirmArgs, JsonArgs, TargetArgs, TimeoutArgs};

/// Subcommands of `snapshot`.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// List an instance's snapshots, oldest first
    List {
        #[command(flatten)]
        instance: super::InstanceArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Take a snapshot and wait until it is complete; the instance keeps running
    #[command(after_long_help = include_str!("topics/snapshot_create.txt"))]
    Create {
        #[command(flatten)]
        snapshot: SnapshotArgs,
        /// Also save the guest's memory, so that a rollback resumes the guest
        #[arg(long)]
        memory: bool,
        #[command(flatten)]
        limit: TimeoutArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Roll back to a snapshot; a running instance is forced off and started again
    ///
    /// A safety snapshot keeps the present state for 7 days.
    #[command(after_long_help = include_str!("topics/snapshot_rollback.txt"))]
    Rollback {
        #[command(flatten)]
        snapshot: SnapshotArgs,
        /// Keep the present state in a snapshot of this name, which does not expire
        #[arg(long, value_name = "NAME")]
        save_as: Option<String>,
        /// Discard the present state
        #[arg(long, conflicts_with = "save_as")]
        discard: bool,
        #[command(flatten)]
        confirmation: ConfirmArgs,
        #[command(flatten)]
        limit: TimeoutArgs,
    },
    /// Delete a snapshot; the contents of the disks do not change
    ///
    /// Clones and images of the snapshot are not affected. Most of its space is freed, but a running guest
    /// keeps the files open until its next snapshot, backup or replication, or until it stops.
    ///
    /// A microVM that was started by an older release may keep these files open, and then fails every
    /// snapshot, backup and replication once it has 16 layers open. Restart such an instance once after you
    /// upgrade the agent.
    Delete {
        #[command(flatten)]
        snapshot: SnapshotArgs,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
}

/// Names one snapshot.
#[derive(Debug, Args)]
pub struct SnapshotArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance name or ID
    #[arg(value_name = "INSTANCE")]
    pub instance: String,

    /// Snapshot name
    #[arg(value_name = "SNAPSHOT")]
    pub name: String,
}
