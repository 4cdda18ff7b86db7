//! Arguments of `millpondctl snapshot-schedule`.

use clap::{Args, Subcommand};

use super::PoolQueryArgs;
use super::instance::InstanceNamesArgs;
use crate::schedule::ScheduleArgs;

/// Subcommands of `snapshot-schedule`.
#[derive(Debug, Subcommand)]
pub enum SnapshotScheduleCommand {
    /// List the snapshot schedules of the pool's instances
    List(PoolQueryArgs),
    /// Create or change the snapshot schedule of instances; options that you omit keep their values
    ///
    /// A new schedule takes its first snapshot immediately.
    #[command(after_long_help = include_str!("topics/snapshot_schedule.txt"))]
    Set(SnapshotScheduleSetArgs),
    /// Disable the snapshot schedule of instances; existing snapshots are kept
    Disable(InstanceNamesArgs),
}

/// Options of `snapshot-schedule set`.
#[derive(Debug, Args)]
pub struct SnapshotScheduleSetArgs {
    #[command(flatten)]
    pub instances: InstanceNamesArgs,

    #[command(flatten)]
    pub schedule: ScheduleArgs,

    /// Number of scheduled snapshots to keep, from 1 to 10; at first 7
    #[arg(long, value_name = "COUNT")]
    pub keep: Option<u32>,
}
