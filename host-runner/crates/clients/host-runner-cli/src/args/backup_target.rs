//! Arguments of `millpondctl backup target` and `millpondctl backup offsite`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{Clearable, ConfirmArgs, JsonArgs, PoolQueryArgs, TargetArgs};

/// Subcommands of `backup target`.
#[derive(Debug, Subcommand)]
pub enum BackupTargetCommand {
    /// List the pool's S3 and SFTP targets
    #[command(after_long_help = include_str!("topics/backup_lock_failures.txt"))]
    List(PoolQueryArgs),
    /// Add a bucket on S3-compatible storage, or change the target with that name; options that you omit keep their values
    ///
    /// The endpoint may have a path. The hosts use the proxy in their environment or in `/etc/environment`.
    /// Temporary credentials are not supported.
    ///
    /// A pool has at most 16 targets, and all hosts share their credentials. While a job uses a target, you
    /// cannot change its bucket or prefix, because the backups would be left behind.
    SetS3(SetS3TargetArgs),
    /// Add a folder on an SFTP server, or change the target with that name; options that you omit keep their values
    ///
    /// Prints the public key to add to the user's authorized keys on the server.
    ///
    /// Each target has its own key, and passwords are not supported. To allow nothing but SFTP, put
    /// `restrict,command="internal-sftp"` before the key. The user may be of the form `DOMAIN\user`. While a
    /// job uses the target, you cannot change its folder.
    ///
    /// On the server, `ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` prints the fingerprint. The hosts
    /// accept no other host key afterwards. They need OpenSSH's client, and use neither a proxy nor any other
    /// SSH configuration.
    ///
    /// The files next to a repository are replaced atomically and flushed to disk only if the server has
    /// OpenSSH's extensions `posix-rename` and `fsync`.
    SetSftp(SetSftpTargetArgs),
    /// Test whether the host can list, write, read and delete at a target; exits with status 1 if not
    #[command(after_long_help = include_str!("topics/backup_target_test.txt"))]
    Test(BackupTargetNameArgs),
    /// Lock the backups on an S3 target, so that nobody can delete them for some days
    ///
    /// The bucket needs Object Lock. What is locked cannot be unlocked, not even by the owner of the bucket, and the
    /// storage charges for it until the lock ends.
    #[command(after_long_help = include_str!("topics/backup_lock.txt"))]
    Lock(LockTargetArgs),
    /// Stop locking new backups on a target; the existing locks run out
    Unlock(UnlockTargetArgs),
    /// List the times as of which the backups on a locked target can be restored
    LockPoints(LockPointsArgs),
    /// Delete a target and its secret; the backups on it are kept
    ///
    /// This is refused while a job uses the target. Of the jobs of single hosts, only that of the host that
    /// receives the request is checked, so look at the others first.
    Delete(BackupTargetNameArgs),
}

/// Selects a backup target.
#[derive(Debug, Args)]
pub struct BackupTargetNameArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name of the backup target
    #[arg(value_name = "NAME")]
    pub name: String,
}

/// Options of `backup target lock`.
#[derive(Debug, Args)]
pub struct LockTargetArgs {
    #[command(flatten)]
    pub named: BackupTargetNameArgs,

    /// For how many days each state of the backups can be restored, whatever happens to the bucket
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(api::LOCK_DAYS_MAX)))]
    pub days: u16,

    #[command(flatten)]
    pub confirmation: ConfirmArgs,
}

/// Options of `backup target unlock`.
#[derive(Debug, Args)]
pub struct UnlockTargetArgs {
    #[command(flatten)]
    pub named: BackupTargetNameArgs,

    #[command(flatten)]
    pub confirmation: ConfirmArgs,
}

/// Options of `backup target lock-points`.
#[derive(Debug, Args)]
pub struct LockPointsArgs {
    #[command(flatten)]
    pub named: BackupTargetNameArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `backup target set-s3`.
#[derive(Debug, Args)]
pub struct SetS3TargetArgs {
    #[command(flatten)]
    pub named: BackupTargetNameArgs,

    /// URL of the service, without the bucket; required at first
    #[arg(long, value_name = "URL")]
    pub endpoint: Option<String>,

    /// Name of an existing bucket; required at first
    #[arg(long)]
    pub bucket: Option<String>,

    /// Folder in the bucket, or '' for its top level
    #[arg(long)]
    pub prefix: Option<String>,

    /// Region; at first us-east-1
    #[arg(long)]
    pub region: Option<String>,

    /// ID of the access key; required at first
    #[arg(long, value_name = "ID")]
    pub access_key_id: Option<String>,

    /// File with the secret access key, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,

    /// Address the bucket as a subdomain of the endpoint
    #[arg(long)]
    pub dns_style: bool,

    /// Address the bucket in the path again
    #[arg(long, conflicts_with = "dns_style")]
    pub no_dns_style: bool,

    /// File with the CA certificates to trust instead of the host's, or `none`
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<Clearable<PathBuf>>,
}

/// Options of `backup target set-sftp`.
#[derive(Debug, Args)]
pub struct SetSftpTargetArgs {
    #[command(flatten)]
    pub named: BackupTargetNameArgs,

    /// Host name or IP address of the server; required at first
    #[arg(long, value_name = "ADDRESS")]
    pub server: Option<String>,

    /// SSH port; at first 22
    #[arg(long)]
    pub port: Option<u16>,

    /// User name on the server; required at first
    #[arg(long)]
    pub user: Option<String>,

    /// An existing folder: absolute, or relative to the user's home; required at first
    #[arg(long)]
    pub path: Option<String>,

    /// Fingerprint of the server's host key; if the key is new and this is omitted, the command prints the one to compare and saves nothing
    #[arg(long, value_name = "SHA256:...")]
    pub fingerprint: Option<String>,
}

/// Subcommands of `backup offsite`.
#[derive(Debug, Subcommand)]
pub enum OffsiteCommand {
    /// Show the state of the host's off-site copies
    List(PoolQueryArgs),
    /// Copy the backups of a job to a second target; options that you omit keep their values
    #[command(after_long_help = include_str!("topics/offsite_copy.txt"))]
    Set(SetOffsiteArgs),
    /// Stop copying the backups of a job; the existing copies are kept
    Disable(OffsiteJobArgs),
}

/// Selects the job of an off-site copy.
#[derive(Debug, Args)]
pub struct OffsiteJobArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name or ID of the backup job
    #[arg(value_name = "JOB")]
    pub name: String,
}

/// Options of `backup offsite set`.
#[derive(Debug, Args)]
pub struct SetOffsiteArgs {
    #[command(flatten)]
    pub job: OffsiteJobArgs,

    /// Name of an S3 or SFTP target, or an absolute path on each host; required at first
    #[arg(long, value_name = "TARGET")]
    pub to: Option<String>,

    /// Number of latest backups to keep; at first as the job
    #[arg(long, value_name = "COUNT")]
    pub last: Option<u32>,

    /// Number of hourly backups to keep; at first as the job
    #[arg(long, value_name = "COUNT")]
    pub hourly: Option<u32>,

    /// Number of daily backups to keep; at first as the job
    #[arg(long, value_name = "COUNT")]
    pub daily: Option<u32>,

    /// Number of weekly backups to keep; at first as the job
    #[arg(long, value_name = "COUNT")]
    pub weekly: Option<u32>,

    /// Number of monthly backups to keep; at first as the job
    #[arg(long, value_name = "COUNT")]
    pub monthly: Option<u32>,

    /// Upload limit of each host in Mbit/s, or `none`
    #[arg(long, value_name = "MBIT")]
    pub upload_limit: Option<Clearable<u32>>,
}
