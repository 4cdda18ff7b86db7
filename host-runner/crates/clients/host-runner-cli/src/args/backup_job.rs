//! Arguments of `millpondctl backup job`, and those that a host's own backup settings share with it.

use std::path::PathBuf;
use std::str::FromStr;

use api::BackupRetention;
use clap::{Args, Subcommand};

use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};
use crate::schedule::ScheduleArgs;

const DEFAULT_RETENTION: BackupRetention = BackupRetention {
    last: None,
    hourly: None,
    daily: 7,
    weekly: 4,
    monthly: 6,
};

/// Subcommands of `backup job`.
#[derive(Debug, Subcommand)]
pub enum BackupJobCommand {
    /// List the pool's backup jobs
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Create a backup job, or change the job with this name; options that you omit keep their values
    ///
    /// The pool's first job creates the recovery key. If a host fails, only that key decrypts its backups.
    #[command(after_long_help = include_str!("topics/backup_jobs.txt"))]
    Set(Box<BackupJobSetArgs>),
    /// Run a job on all hosts now; its backups expire as `backup expiry` shows
    ///
    /// With --wait, the command fails if the job names instances or groups, and backs up no instance.
    ///
    /// A host that was offline takes part if it learns of the request within a day. A host skips the run if
    /// its clock is more than a day ahead of the host that received the request.
    ///
    /// A backup contains only what has reached the disk, and Linux can hold a saved file in memory for 30
    /// seconds or more. In a guest without `qemu-guest-agent`, run `sync` first.
    Run {
        #[command(flatten)]
        job: BackupJobArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Show the result of a job's runs for each instance, newest first
    ///
    /// Each host keeps the results of a job's last 30 scheduled and 30 manual runs. The history marks the
    /// instances that were added to a run later, and keeps the error of those that succeeded only in a retry.
    History {
        #[command(flatten)]
        job: BackupJobArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Suspend a job's scheduled runs and its pruning
    ///
    /// Instances that a scheduled run has not reached yet count as failed. Runs that fall into the pause are
    /// not caught up. A paused job has no scheduled restore tests, and its off-site copy is not pruned.
    Pause(BackupJobArgs),
    /// Resume a paused job
    Resume(BackupJobArgs),
    /// Delete a job and its history; its backups expire as `backup expiry` shows
    Delete {
        #[command(flatten)]
        job: BackupJobArgs,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
}

/// Names one backup job.
#[derive(Debug, Args)]
pub struct BackupJobArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Job name
    #[arg(value_name = "JOB")]
    pub name: String,
}

/// Options of `backup job set`.
#[derive(Debug, Args)]
pub struct BackupJobSetArgs {
    #[command(flatten)]
    pub job: BackupJobArgs,

    #[command(flatten)]
    pub settings: BackupSettingsArgs,

    #[command(flatten)]
    pub schedule: ScheduleArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// What is backed up, where to, and for how long.
#[derive(Debug, Args)]
pub struct BackupSettingsArgs {
    /// Backup target: a folder on each host, host:NAME, or the name of an S3 or SFTP target; required at first
    #[arg(long, value_name = "TARGET")]
    pub to: Option<BackupTargetArg>,

    /// Back up this instance, in place of those named before; repeat for more, or give `none`
    #[arg(long = "instance", value_name = "NAME")]
    pub instances: Vec<String>,

    /// Back up the current and future members of this group, in place of the groups named before; repeat for more, or give `none`
    #[arg(long = "group", value_name = "NAME")]
    pub groups: Vec<String>,

    /// Back up all instances, including future ones, as at first
    #[arg(long, conflicts_with_all = ["instances", "groups"])]
    pub all_instances: bool,

    /// Number of latest backups that are kept; at first 0
    #[arg(long, value_name = "N")]
    pub last: Option<u32>,

    /// Number of hours for which the last backup is kept; at first 0
    #[arg(long, value_name = "N")]
    pub hourly: Option<u32>,

    /// Number of days for which the last backup is kept; at first 7
    #[arg(long, value_name = "N")]
    pub daily: Option<u32>,

    /// Number of weeks for which the last backup is kept; at first 4
    #[arg(long, value_name = "N")]
    pub weekly: Option<u32>,

    /// Number of months for which the last backup is kept; at first 6
    #[arg(long, value_name = "N")]
    pub monthly: Option<u32>,

    /// File of the recovery key; a pool without a key adopts the one in it, or saves a new one there
    /// [default: a new key is printed]
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
}

impl BackupSettingsArgs {
    /// Returns the `stored` retention, or else the default one, with these options.
    pub fn retention(&self, stored: Option<BackupRetention>) -> BackupRetention {
        let stored = stored.unwrap_or(DEFAULT_RETENTION);
        BackupRetention {
            last: self.last.or(stored.last),
            hourly: self.hourly.or(stored.hourly),
            daily: self.daily.unwrap_or(stored.daily),
            weekly: self.weekly.unwrap_or(stored.weekly),
            monthly: self.monthly.unwrap_or(stored.monthly),
        }
    }
}

/// A place where backups are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupTargetArg {
    /// An absolute path.
    Folder(String),
    /// Name or ID of a host.
    Host(String),
    /// Name or ID of an S3 or SFTP target.
    Remote(String),
}

impl FromStr for BackupTargetArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.strip_prefix("host:") {
            _ if text.starts_with('/') => Ok(Self::Folder(text.to_owned())),
            Some(host) if !host.is_empty() => Ok(Self::Host(host.to_owned())),
            None if !text.is_empty() => Ok(Self::Remote(text.to_owned())),
            _ => Err("expected an absolute path, host:NAME, or the name of an S3 or SFTP target"),
        }
    }
}
