//! Arguments of `host-runner backup`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::TargetArgs;

/// Subcommands of `backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// List the host's backups, newest first
    List(BackupListArgs),
    /// List the volumes in a backup, or a folder on one of them
    Files(BackupFilesArgs),
    /// Save files from a backup; a folder is saved as a tar archive
    Fetch(BackupFetchArgs),
    /// Test that backups can be restored and boot
    Test {
        #[command(subcommand)]
        command: super::RestoreTestCommand,
    },
    /// Manage the pool's S3 and SFTP targets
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

    /// Print JSON (the response of `POST /v1/backups/find`)
    #[arg(long)]
    pub json: bool,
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
