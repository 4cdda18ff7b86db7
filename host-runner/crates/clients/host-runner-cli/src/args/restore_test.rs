//! Arguments of `millpondctl backup test`.

use clap::{Args, Subcommand};

use super::instance::InstanceNamesArgs;
use super::{JsonArgs, TargetArgs};
use crate::schedule::ScheduleArgs;

/// Subcommands of `backup test`.
#[derive(Debug, Subcommand)]
pub enum RestoreTestCommand {
    /// Restore the newest backup of instances, boot it without a network, and discard it
    ///
    /// Waits for the results, and exits with status 1 unless all tests pass. An interrupted command leaves its test
    /// running as a task.
    #[command(after_long_help = include_str!("topics/restore_test.txt"))]
    Run {
        #[command(flatten)]
        instances: InstanceNamesArgs,

        /// Time limit for the boot, from 1 to 3600 [default: 600, or more for a slow instance]
        #[arg(long, value_name = "SECONDS")]
        boot_timeout: Option<u32>,
    },
    /// List the results of instances on a host, newest first
    ///
    /// A host keeps an instance's last 10 results and its last pass, for as long as the instance has a
    /// restore point. Every host in the cluster network has them, so they outlast a migration and the host's
    /// failure.
    ///
    /// Only tests of the current backup target count as proof. After a change of target, the instance is
    /// untested again.
    ///
    /// Each result has the restore point, the restore time and the boot time, here and on the instance's
    /// Backups tab. The Backups page shows each instance's last result.
    List {
        #[command(flatten)]
        instances: InstanceNamesArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Test the instances of a backup job on a schedule; options that you omit keep their values
    #[command(after_long_help = include_str!("topics/restore_test_schedule.txt"))]
    Schedule {
        #[command(flatten)]
        job: RestoreTestJobArgs,

        #[command(flatten)]
        schedule: ScheduleArgs,
    },
    /// Disable the scheduled tests of a backup job
    ///
    /// In the console, clear "Test every instance of this job on a schedule" in the dialog of the schedule.
    Disable(RestoreTestJobArgs),
}

/// Selects a backup job.
#[derive(Debug, Args)]
pub struct RestoreTestJobArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name or ID of the backup job
    #[arg(value_name = "JOB")]
    pub name: String,
}
