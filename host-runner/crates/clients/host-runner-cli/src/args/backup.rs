//! Arguments of `millpondctl backup`.

use std::path::PathBuf;

use clap::builder::Resettable;
use clap::{ArgGroup, Args, Id, Subcommand};

use super::backup_job::{BackupSettingsArgs, BackupTargetArg};
use super::{ConfirmArgs, JsonArgs, TargetArgs, TimeoutArgs, WaitArgs};

/// Subcommands of `backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Manage the pool's backup jobs
    Job {
        #[command(subcommand)]
        command: super::BackupJobCommand,
    },
    /// Show the last backup of each instance, and the hosts' problems
    Status {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// List the pool's backups, newest first, and how long each is kept
    List(BackupListArgs),
    /// Keep a backup until it is unpinned
    Pin(BackupChoiceArgs),
    /// Let a pinned backup expire again
    Unpin(BackupChoiceArgs),
    /// Delete a backup; its off-site copy is kept
    Delete {
        #[command(flatten)]
        target: TargetArgs,
        /// Backup ID from `backup list`
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
    /// Show, change or confirm the rule by which backups expire outside of a job's retention
    #[command(after_long_help = include_str!("topics/backup_expiry.txt"))]
    Expiry(BackupExpiryArgs),
    /// Back up instances now, as before an update; the backups expire as `backup expiry` shows
    ///
    /// A named instance needs no job of its own, and goes ahead of the backups that jobs have queued.
    Run {
        #[command(flatten)]
        target: TargetArgs,
        /// Instance names or IDs [default: every instance that a job selects, to the target of each such job]
        #[arg(value_name = "NAME", conflicts_with = "failed")]
        names: Vec<String>,
        /// The target of any job: a folder, host:NAME, or the name of an S3 or SFTP target [default: that of the jobs
        /// that select the instance, or else of all jobs, if they have only one]
        #[arg(long, value_name = "TARGET", requires = "names")]
        to: Option<BackupTargetArg>,
        /// Only retry the failed backups, without waiting for the retry delay
        #[arg(long, conflicts_with_all = ["wait", "timeout"])]
        failed: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Restore an instance from a backup and start it
    #[command(after_long_help = include_str!("topics/backup_restore.txt"))]
    Restore(Box<BackupRestoreArgs>),
    /// Restore a pool's settings and instances after all hosts have failed; shows its plan first
    #[command(after_long_help = include_str!("topics/pool_restore.txt"))]
    RestoreAll {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        source: BackupSourceArgs,
        #[command(flatten)]
        options: Box<PoolRestoreArgs>,
        #[command(flatten)]
        confirmation: ConfirmArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Retry the restores that failed within the last day
    RetryRestore {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Read all data in the hosts' repositories, and repair any damage
    #[command(after_long_help = include_str!("topics/backup_check.txt"))]
    Check {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Delete the backups that a check found damaged
    RemoveDamaged {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
    /// Replace the pool's recovery key
    ///
    /// The new key opens all listed backups. The command names those that it could not reach yet.
    #[command(after_long_help = include_str!("topics/recovery_key.txt"))]
    ReplaceKey {
        #[command(flatten)]
        target: TargetArgs,
        /// File of the new key, which is generated if the file does not exist [default: a new key is printed]
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
    /// Create or change the backup job of one host; unlike other jobs, it does not follow a migrating instance
    ///
    /// Options that you omit keep their values.
    #[command(after_long_help = include_str!("topics/backup_single_host.txt"))]
    Enable {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        settings: BackupSettingsArgs,
        /// Interval in hours, from 1 to 168; at first 24
        #[arg(long, value_name = "HOURS")]
        every_hours: Option<u32>,
    },
    /// Delete the backup job of one host; its backups expire as `backup expiry` shows
    Disable(TargetArgs),
    /// List the volumes in a backup, or a folder on one of them
    #[command(after_long_help = include_str!("topics/backup_files.txt"))]
    Files(BackupFilesArgs),
    /// Save files from a backup; a folder is saved as a tar archive
    #[command(after_long_help = include_str!("topics/backup_fetch.txt"))]
    Fetch(BackupFetchArgs),
    /// Restore a file or folder from a backup into its running instance
    #[command(after_long_help = include_str!("topics/backup_restore_file.txt"))]
    RestoreFile(FileRestoreArgs),
    /// Test that backups can be restored and boot
    Test {
        #[command(subcommand)]
        command: super::RestoreTestCommand,
    },
    /// Manage the pool's S3 and SFTP targets
    #[command(after_long_help = include_str!("topics/backup_targets.txt"))]
    Target {
        #[command(subcommand)]
        command: super::BackupTargetCommand,
    },
    /// Manage the off-site copies of backup jobs
    Offsite {
        #[command(subcommand)]
        command: super::OffsiteCommand,
    },
}

/// Options of `backup list`.
#[derive(Debug, Args)]
pub struct BackupListArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub source: BackupSourceArgs,

    /// Print JSON (the `points` of `GET /v1/restore-points`, or the response of `POST /v1/backups/find`)
    #[arg(long)]
    pub json: bool,
}

/// Options of `backup expiry`.
#[derive(Debug, Args)]
pub struct BackupExpiryArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Days for which a manual backup is kept
    #[arg(long, value_name = "DAYS")]
    pub manual_days: Option<u32>,

    /// Days for which the backups of a deleted instance or job are kept
    #[arg(long, value_name = "DAYS")]
    pub deleted_days: Option<u32>,

    /// Apply retention and the rule to the backups from before the upgrade or the pool's restore too; any change does so as well
    #[arg(long)]
    pub confirm: bool,

    #[command(flatten)]
    pub confirmation: ConfirmArgs,
}

/// Selects backups other than the pool's restore points, such as those of a lost pool.
#[derive(Debug, Default, Args)]
pub struct BackupSourceArgs {
    /// Read the backups in a folder, on host:NAME, or in an S3 or SFTP target [default: the pool's restore points]
    #[arg(long, value_name = "TARGET", requires = "key_file")]
    pub from: Option<BackupTargetArg>,

    /// File with the recovery key; `-` for stdin
    #[arg(long, value_name = "FILE", requires = "from")]
    pub key_file: Option<PathBuf>,

    /// Read a locked target as it was after a day (2027-01-31) or at a time (2027-01-31T16:00:00Z)
    #[arg(long, value_name = "DATE", requires = "from", value_parser = super::user::parse_moment)]
    pub as_of: Option<api::Timestamp>,
}

/// What `backup restore-all` restores.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum RestoreScopeArg {
    /// The settings and the instances
    Everything,
    /// Only the settings, so that more hosts can join first
    Settings,
    /// Only the instances
    Instances,
}

/// Options of `backup restore-all`.
#[derive(Debug, Args)]
pub struct PoolRestoreArgs {
    /// What to restore [default: everything; only instances if this host's pool stays and already has some]
    #[arg(long, value_name = "SCOPE")]
    pub scope: Option<RestoreScopeArg>,

    /// Also restore these instances, which the plan leaves out; names or IDs
    #[arg(long, value_name = "INSTANCE", value_delimiter = ',')]
    pub include: Vec<String>,

    /// Leave these instances out; names or IDs
    #[arg(long, value_name = "INSTANCE", value_delimiter = ',')]
    pub exclude: Vec<String>,

    /// Only show the plan
    #[arg(long)]
    pub dry_run: bool,

    /// Print JSON on success, and all text on stderr; with --dry-run, the JSON is the plan
    #[arg(long)]
    pub json: bool,
}

/// Options of `backup restore`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("result").required(true).args(["new_name", "replace"])))]
// A restore point that needs the key knows where it is.
#[command(mut_arg("key_file", |arg| arg.requires(Resettable::<Id>::Reset)))]
pub struct BackupRestoreArgs {
    #[command(flatten)]
    pub backup: BackupChoiceArgs,

    /// Restore as a new instance of this name, which starts with its NICs disconnected
    #[arg(long = "as", value_name = "NAME")]
    pub new_name: Option<String>,

    /// Replace the original instance, which is stopped and kept as NAME-before
    #[arg(long)]
    pub replace: bool,

    /// Storage for all disks; `default` is the local disk [default: their original storage, or the host's choice]
    #[arg(long, value_name = "NAME")]
    pub storage: Option<String>,

    #[command(flatten)]
    pub disk_storages: super::DiskStorageArgs,

    #[command(flatten)]
    pub source: BackupSourceArgs,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Selects one backup.
#[derive(Debug, Args)]
pub struct BackupChoiceArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Backup ID from `backup list`, or an instance name for its newest backup
    #[arg(value_name = "BACKUP")]
    pub name: String,
}

/// Options of `backup files`.
#[derive(Debug, Args)]
pub struct BackupFilesArgs {
    #[command(flatten)]
    pub backup: BackupChoiceArgs,

    /// Volume, such as sda1 or vg0/root; without it, the volumes are listed
    #[arg(value_name = "VOLUME")]
    pub volume: Option<String>,

    /// Folder on the volume
    #[arg(value_name = "PATH", default_value = "/")]
    pub path: String,

    /// Print JSON (the volumes or the entries)
    #[arg(long)]
    pub json: bool,
}

/// Options of `backup restore-file`.
#[derive(Debug, Args)]
pub struct FileRestoreArgs {
    #[command(flatten)]
    pub backup: BackupChoiceArgs,

    /// Volume, as `backup files` prints it
    #[arg(value_name = "VOLUME")]
    pub volume: String,

    /// File or folder, as `backup files` prints it
    #[arg(value_name = "PATH")]
    pub path: String,

    /// Folder in the guest to restore it into, instead of the one in which it was
    #[arg(long, value_name = "DIR")]
    pub to: Option<String>,

    /// Overwrite the present file; a present folder is kept under another name
    #[arg(long)]
    pub replace: bool,

    #[command(flatten)]
    pub limit: TimeoutArgs,
}

/// Options of `backup fetch`.
#[derive(Debug, Args)]
pub struct BackupFetchArgs {
    #[command(flatten)]
    pub backup: BackupChoiceArgs,

    /// Volume, as `backup files` prints it
    #[arg(value_name = "VOLUME")]
    pub volume: String,

    /// Files or folders, as `backup files` prints them
    #[arg(value_name = "PATH", required = true)]
    pub paths: Vec<String>,

    /// Local directory to save them in; existing files are never replaced
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub to: PathBuf,
}
