//! Wrapper around the restic command line: backup, listing, integrity checks and pruning.
//!
//! restic reports progress as one JSON message per line. Source: restic's manual, "Scripting".

use std::path::PathBuf;

use api::{BackupInfo, BackupJob, Mib, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use uuid::Uuid;

use super::BackupError;
use super::diagnostics::{RepositoryFileKind, ResticDiagnostics, indicates_damage};
use super::proxy::RemoteRepository;
use super::remote::{GatewayMode, LockedFolder, RemoteFolder};
use super::restic_process::{RepositoryAccess, ResticProcess};
use super::sequence;
use super::target::RepositoryOwner;
use crate::sys::clock::now;

/// The tag of a hold, and its host name. restic would take one under the host's own name as the next backup's parent.
pub const HOLD_TAG: &str = "millpond-restore";
const PROGRAM: &str = "restic";
/// The version in which `rebuild-index` became `repair index`.
const REPAIR_INDEX_SINCE: (u32, u32) = (0, 16);
/// The version in which `copy` and `init` began to take their source as the "from" repository.
const FROM_REPOSITORY_SINCE: (u32, u32) = (0, 14);
/// Prefixes of the tags that record a backup's instance ID and name.
const INSTANCE_TAG_PREFIX: &str = "instance:";
const NAME_TAG_PREFIX: &str = "name:";
/// Replaces [`INSTANCE_TAG_PREFIX`] in all backups but the scheduled ones of a single host's job.
const VM_TAG_PREFIX: &str = "vm:";
const JOB_TAG_PREFIX: &str = "job:";
const MANUAL_TAG: &str = "manual";
const EPOCH_TAG_PREFIX: &str = "epoch:";
const SEQUENCE_TAG_PREFIX: &str = "sequence:";
const HOST_TAG_PREFIX: &str = "host:";
const SIZE_TAG_PREFIX: &str = "mib:";
const BRANCH_TAG_PREFIX: &str = "branch:";
/// Number of backups that one `restic forget` removes, which bounds its command line.
const FORGET_BATCH: usize = 500;

/// Whose retention policy may prune a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetentionOwner {
    /// The job of the host that made the backup, whatever its ID.
    ///
    /// Earlier releases gave these tags to the backups under a host's own settings. The job thus continues their
    /// series, and a 0.4.0 agent, which does not know the job, does not take it for a deleted one.
    HostJob,
    /// A job that follows its instances to every host.
    Job(Uuid),
    /// Only the expiry rule applies.
    Manual,
}

impl RetentionOwner {
    /// Returns the owner of a job's scheduled backups.
    pub fn of(job: &BackupJob) -> Self {
        match job.spec.host {
            Some(_) => Self::HostJob,
            None => Self::Job(job.id),
        }
    }

    /// Returns the tags that exactly this owner's backups of an instance have, as restic's comma-separated list.
    fn tags(self, instance: Uuid) -> String {
        match self {
            Self::HostJob => format!("{INSTANCE_TAG_PREFIX}{instance}"),
            Self::Job(job) => format!("{VM_TAG_PREFIX}{instance},{JOB_TAG_PREFIX}{job}"),
            Self::Manual => format!("{VM_TAG_PREFIX}{instance},{MANUAL_TAG}"),
        }
    }
}

#[derive(Debug, Clone)]
pub enum RepositoryLocation {
    /// A local disk or a mounted share.
    Directory(PathBuf),
    /// Another host, reached through a proxy.
    Host(RemoteRepository),
    /// S3-compatible storage or an SFTP server.
    Remote(RemoteFolder),
    /// An earlier state of a locked S3 target.
    Locked(LockedFolder),
}

/// A restic repository.
#[derive(Debug, Clone)]
pub struct ResticRepository {
    pub location: RepositoryLocation,
    pub password: String,
    /// restic's local cache.
    pub cache_dir: PathBuf,
}

/// One line of the output of `restic backup --json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BackupMessage {
    message_type: String,
    percent_done: f64,
    data_added: u64,
    snapshot_id: String,
}

/// A backup that restic has just made.
#[derive(Debug)]
pub struct WrittenBackup {
    /// Its ID may be abbreviated.
    pub backup: StoredBackup,
    /// New data in the repository.
    pub added: Mib,
}

/// What to back up.
#[derive(Debug)]
pub struct BackupRequest<'a> {
    pub owner: RetentionOwner,
    pub instance: Uuid,
    pub name: &'a str,
    pub hostname: &'a str,
    pub stamp: BackupStamp,
    pub dirs: &'a [PathBuf],
    /// Read every file instead of trusting the previous backup, which may be damaged.
    pub is_full_read: bool,
}

/// One of `count` disjoint parts of a repository's packs, numbered from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSubset {
    pub number: u32,
    pub count: u32,
}

impl DataSubset {
    pub const ALL: Self = Self { number: 1, count: 1 };
}

/// What a backup's tags record since restore points are ordered without the clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStamp {
    /// The instance's ownership epoch.
    pub epoch: u32,
    pub sequence: u64,
    /// The host that made the backup.
    pub host: Uuid,
    /// The space that a restore needs.
    pub size: Mib,
    /// The [branch](api::Lineage::branch) of the data. `None` if an older agent made or listed the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branch: Option<Uuid>,
}

impl BackupStamp {
    /// Returns the stamp as restic's comma-separated list of tags.
    fn tags(self) -> String {
        let mut tags = vec![
            format!("{EPOCH_TAG_PREFIX}{}", self.epoch),
            format!("{SEQUENCE_TAG_PREFIX}{}", self.sequence),
            format!("{HOST_TAG_PREFIX}{}", self.host),
            format!("{SIZE_TAG_PREFIX}{}", self.size.0),
        ];
        tags.extend(self.branch.map(|branch| format!("{BRANCH_TAG_PREFIX}{branch}")));
        tags.join(",")
    }
}

/// A backup that an agent made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBackup {
    pub id: String,
    /// The ID of the backup that this one is an off-site copy of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<String>,
    pub owner: RetentionOwner,
    pub instance: Uuid,
    pub name: String,
    /// A copy has the time of its original.
    pub taken_at: Timestamp,
    /// `None` if an older agent made the backup.
    pub stamp: Option<BackupStamp>,
}

impl StoredBackup {
    /// Returns the ID that a backup and its copies have in common.
    pub fn identity(&self) -> &str {
        self.original.as_ref().unwrap_or(&self.id)
    }

    pub fn sequence(&self) -> u64 {
        (self.stamp).map_or_else(|| sequence::next(0, self.taken_at), |stamp| stamp.sequence)
    }

    pub fn epoch(&self) -> Option<u32> {
        self.stamp.map(|stamp| stamp.epoch)
    }

    pub fn branch(&self) -> Option<Uuid> {
        self.stamp?.branch
    }

    /// Returns whether this is a scheduled backup of a job. One that names no host may be from any.
    pub fn is_of(&self, job: &BackupJob) -> bool {
        self.owner == RetentionOwner::of(job)
            && self.stamp.is_none_or(|stamp| job.spec.covers_host(stamp.host))
    }

    /// Returns the key for [`api::sort_backups`].
    pub fn order(&self) -> (Uuid, Option<u32>, u64) {
        (self.instance, self.epoch(), self.sequence())
    }

    /// Describes the backup as one in the repository of `host`.
    pub fn to_api(&self, host: Uuid, host_name: &str) -> BackupInfo {
        BackupInfo {
            backup: self.id.clone(),
            machine: host,
            machine_name: host_name.to_owned(),
            instance: self.instance,
            name: self.name.clone(),
            taken_at: self.taken_at,
        }
    }
}

/// The output of `restic cat config`.
#[derive(Debug, Deserialize)]
struct RepositoryConfig {
    id: String,
}

/// An entry in the output of `restic snapshots --json`.
#[derive(Debug, Deserialize)]
struct ResticSnapshot {
    id: String,
    original: Option<String>,
    time: Timestamp,
    #[serde(default)]
    tags: Vec<String>,
}

impl ResticSnapshot {
    fn tag(&self, prefix: &str) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(prefix))
    }

    fn stamp(&self) -> Option<BackupStamp> {
        Some(BackupStamp {
            epoch: self.tag(EPOCH_TAG_PREFIX)?.parse().ok()?,
            sequence: self.tag(SEQUENCE_TAG_PREFIX)?.parse().ok()?,
            host: self.tag(HOST_TAG_PREFIX)?.parse().ok()?,
            size: Mib(self.tag(SIZE_TAG_PREFIX)?.parse().ok()?),
            branch: self.tag(BRANCH_TAG_PREFIX).and_then(|branch| branch.parse().ok()),
        })
    }

    /// Returns the owner and the instance, or `None` if no agent made this snapshot.
    fn origin(&self) -> Option<(RetentionOwner, Uuid)> {
        let id = |prefix| Uuid::parse_str(self.tag(prefix)?).ok();
        if let Some(instance) = id(INSTANCE_TAG_PREFIX) {
            return Some((RetentionOwner::HostJob, instance));
        }
        let owner = id(JOB_TAG_PREFIX).map_or(RetentionOwner::Manual, RetentionOwner::Job);
        Some((owner, id(VM_TAG_PREFIX)?))
    }
}

impl ResticRepository {
    async fn access(&self) -> Result<RepositoryAccess, BackupError> {
        Ok(match &self.location {
            RepositoryLocation::Directory(dir) => RepositoryAccess::Directory(dir.clone()),
            RepositoryLocation::Host(remote) => RepositoryAccess::Proxy(remote.start_proxy().await?),
            RepositoryLocation::Remote(folder) if folder.needs_gateway() => {
                RepositoryAccess::Proxy(folder.start_gateway(GatewayMode::ReadWrite).await?)
            }
            RepositoryLocation::Remote(folder) => RepositoryAccess::Remote(folder.restic_settings()?),
            RepositoryLocation::Locked(folder) => {
                RepositoryAccess::Proxy(Box::pin(folder.start_gateway()).await?)
            }
        })
    }

    fn command(&self, access: &RepositoryAccess) -> Command {
        let mut command = Command::new(PROGRAM);
        command
            .env("RESTIC_REPOSITORY", access.url())
            .env("RESTIC_PASSWORD", &self.password)
            .env("RESTIC_CACHE_DIR", &self.cache_dir)
            .env("LC_ALL", "C")
            // The zone in which restic reads `--time`.
            .env("TZ", "UTC")
            .current_dir("/");
        if let RepositoryAccess::Remote(settings) = access {
            settings.apply(&mut command);
        }
        command
    }

    async fn spawn(&self, arguments: &[&str]) -> Result<ResticProcess, BackupError> {
        let access = self.access().await?;
        let mut command = self.command(&access);
        command.args(arguments);
        ResticProcess::spawn(command, vec![access])
    }

    /// Runs `copy` or `init`, which write to this repository and read `source`.
    async fn run_with_source(
        &self,
        source: &Self,
        arguments: &[&str],
        on_line: impl FnMut(&str),
    ) -> Result<(), BackupError> {
        let is_legacy = self.is_older_than(FROM_REPOSITORY_SINCE).await?;
        let from = match &source.location {
            RepositoryLocation::Remote(folder) => {
                RepositoryAccess::Proxy(folder.start_gateway(GatewayMode::ReadOnly).await?)
            }
            RepositoryLocation::Directory(_)
            | RepositoryLocation::Host(_)
            | RepositoryLocation::Locked(_) => source.access().await?,
        };
        let to = self.access().await?;
        let mut command = self.command(&to);
        command.args(arguments).env("RESTIC_PROGRESS_FPS", "1");
        if is_legacy {
            // The second repository is the destination of `copy`, but the source of `init`.
            let (first, second) = if arguments.contains(&"copy") {
                ((&from, source), (&to, self))
            } else {
                ((&to, self), (&from, source))
            };
            for ((access, repository), suffix) in [(first, ""), (second, "2")] {
                command
                    .env(format!("RESTIC_REPOSITORY{suffix}"), access.url())
                    .env(format!("RESTIC_PASSWORD{suffix}"), &repository.password);
            }
        } else {
            command
                .env("RESTIC_FROM_REPOSITORY", from.url())
                .env("RESTIC_FROM_PASSWORD", &source.password);
        }
        let mut restic = ResticProcess::spawn(command, vec![from, to])?;
        restic.read_lines(on_line).await?;
        restic.wait_for_success().await
    }

    async fn is_older_than(&self, release: (u32, u32)) -> Result<bool, BackupError> {
        let mut version = None;
        self.run(&["version"], |line| version = version.or(parse_version(line)))
            .await?;
        Ok(version.is_some_and(|version| version < release))
    }

    /// Runs restic to completion, passing each line of its output to `on_line`.
    async fn run(&self, arguments: &[&str], on_line: impl FnMut(&str)) -> Result<(), BackupError> {
        let mut restic = self.spawn(arguments).await?;
        restic.read_lines(on_line).await?;
        restic.wait_for_success().await
    }

    async fn run_json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T, BackupError> {
        let mut text = String::new();
        self.run(arguments, |line| text.push_str(line)).await?;
        serde_json::from_str(&text).map_err(|error| BackupError::Restic {
            reason: format!("cannot parse its output: {error}"),
        })
    }

    /// Initializes an empty repository.
    pub async fn init(&self) -> Result<(), BackupError> {
        self.run(&["init"], |_| {}).await
    }

    /// Initializes an empty repository that splits files as `source` does, so that they deduplicate alike.
    pub async fn init_like(&self, source: &Self) -> Result<(), BackupError> {
        self.run_with_source(source, &["init", "--copy-chunker-params"], |_| {})
            .await
    }

    /// Copies one backup from `source` without locking that, reporting progress in percent.
    pub async fn copy_from(
        &self,
        source: &Self,
        backup: &str,
        upload_mbit_per_s: Option<u32>,
        on_progress: impl Fn(u8),
    ) -> Result<(), BackupError> {
        let limit =
            upload_mbit_per_s.map(|mbit| format!("--limit-upload={}", u64::from(mbit) * 125_000 / 1024));
        let mut arguments = vec!["copy", "--no-lock"];
        arguments.extend(limit.as_deref());
        arguments.push(check_id(backup)?);
        let on_line = |line: &str| {
            if let Some(percent) = parse_copy_progress(line) {
                on_progress(percent);
            }
        };
        self.run_with_source(source, &arguments, on_line).await
    }

    /// Returns the ID that the repository got when it was initialized.
    pub async fn id(&self) -> Result<String, BackupError> {
        let config: RepositoryConfig = self.run_json(&["cat", "config", "--no-lock", "--quiet"]).await?;
        Ok(config.id)
    }

    /// Verifies that the password opens the repository.
    pub async fn verify_password(&self) -> Result<(), BackupError> {
        self.run(&["cat", "config", "--no-lock"], |_| {}).await
    }

    /// Removes locks that killed restic processes left behind.
    pub async fn unlock(&self) -> Result<(), BackupError> {
        self.run(&["unlock"], |_| {}).await
    }

    /// Lists the IDs of the locks. A running restic replaces its lock every five minutes.
    pub async fn lock_ids(&self) -> Result<Vec<String>, BackupError> {
        let mut ids = self.list_ids("locks").await?;
        ids.sort();
        Ok(ids)
    }

    /// Removes all locks, whatever their date and host.
    pub async fn remove_all_locks(&self) -> Result<(), BackupError> {
        self.run(&["unlock", "--remove-all"], |_| {}).await
    }

    /// Creates a backup, reporting progress in percent.
    pub async fn back_up(
        &self,
        request: &BackupRequest<'_>,
        on_progress: impl Fn(u8),
    ) -> Result<WrittenBackup, BackupError> {
        let tags = format!(
            "{},{}",
            request.owner.tags(request.instance),
            request.stamp.tags()
        );
        let name = format!("{NAME_TAG_PREFIX}{}", request.name);

        // restic before 0.18 does not report the time that it would choose.
        let taken_at = now();
        let time = taken_at.0.strftime("%F %T%.f").to_string();

        // Staging hard-links the files for each backup, which changes their ctime but not their content.
        let mut arguments = vec![
            "backup",
            "--json",
            "--ignore-inode",
            "--ignore-ctime",
            "--host",
            request.hostname,
            "--time",
            &time,
        ];
        arguments.extend(request.is_full_read.then_some("--force"));
        arguments.extend(["--tag", &tags, "--tag", &name, "--"]);
        let dirs: Vec<String> = request.dirs.iter().map(|dir| dir.display().to_string()).collect();
        arguments.extend(dirs.iter().map(String::as_str));

        let mut summary = BackupMessage::default();
        let on_line = |line: &str| {
            let message: BackupMessage = serde_json::from_str(line).unwrap_or_default();
            match message.message_type.as_str() {
                #[expect(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    reason = "clamped to 0..=100"
                )]
                "status" => on_progress((message.percent_done.clamp(0.0, 1.0) * 100.0) as u8),
                "summary" => summary = message,
                _ => {}
            }
        };
        self.run(&arguments, on_line).await?;

        Ok(WrittenBackup {
            backup: StoredBackup {
                id: summary.snapshot_id,
                original: None,
                owner: request.owner,
                instance: request.instance,
                name: request.name.to_owned(),
                taken_at,
                stamp: Some(request.stamp),
            },
            added: Mib::ceil_from_bytes(summary.data_added),
        })
    }

    /// Lists the backups, newest first.
    pub async fn stored_backups(&self) -> Result<Vec<StoredBackup>, BackupError> {
        let snapshots: Vec<ResticSnapshot> = self.run_json(&["snapshots", "--json", "--no-lock"]).await?;
        let backups = snapshots.into_iter().filter_map(|snapshot| {
            let (owner, instance) = snapshot.origin()?;
            Some(StoredBackup {
                owner,
                instance,
                name: snapshot.tag(NAME_TAG_PREFIX)?.to_owned(),
                taken_at: snapshot.time,
                stamp: snapshot.stamp(),
                id: snapshot.id,
                original: snapshot.original,
            })
        });
        let mut backups = backups.collect();
        api::sort_backups(&mut backups, StoredBackup::order);
        Ok(backups)
    }

    /// Lists all backups in the repository, attributing them to `owner`.
    pub async fn list(&self, owner: &RepositoryOwner) -> Result<Vec<BackupInfo>, BackupError> {
        let backups = self.stored_backups().await?;
        Ok(backups
            .iter()
            .map(|backup| backup.to_api(owner.id, &owner.name))
            .collect())
    }

    /// Lists the IDs and times of the snapshots that hold the data of restores.
    pub async fn holds(&self) -> Result<Vec<(String, Timestamp)>, BackupError> {
        let arguments = ["snapshots", "--json", "--no-lock", "--tag", HOLD_TAG];
        let holds: Option<Vec<ResticSnapshot>> = self.run_json(&arguments).await?;
        Ok(holds
            .into_iter()
            .flatten()
            .map(|hold| (hold.id, hold.time))
            .collect())
    }

    /// Checks all metadata, and reads `data` if given. Returns the findings if there are errors.
    pub async fn check_integrity(
        &self,
        data: Option<DataSubset>,
    ) -> Result<Option<ResticDiagnostics>, BackupError> {
        let subset = data.map(|DataSubset { number, count }| format!("--read-data-subset={number}/{count}"));
        let arguments: Vec<&str> = ["check"].into_iter().chain(subset.as_deref()).collect();
        let mut restic = self.spawn(&arguments).await?;
        restic.read_lines(|_| {}).await?;
        match restic.wait().await? {
            Some(failure) if !failure.is_failed_check() => Err(BackupError::restic(&failure)),
            findings => Ok(findings),
        }
    }

    /// Lists the IDs of all files of one kind.
    pub async fn file_ids(&self, kind: RepositoryFileKind) -> Result<Vec<String>, BackupError> {
        let kind = match kind {
            RepositoryFileKind::Pack => "packs",
            RepositoryFileKind::Snapshot => "snapshots",
        };
        self.list_ids(kind).await
    }

    async fn list_ids(&self, kind: &str) -> Result<Vec<String>, BackupError> {
        let mut ids = Vec::new();
        let on_line = |line: &str| ids.extend(check_id(line).ok().map(str::to_owned));
        self.run(&["list", "--no-lock", kind], on_line).await?;
        Ok(ids)
    }

    /// Makes the index match the packs that exist, so that the next backup stores again what is missing.
    pub async fn rebuild_index(&self) -> Result<(), BackupError> {
        // The cache would hide a damaged index file behind a good copy.
        let arguments: &[&str] = if self.is_older_than(REPAIR_INDEX_SINCE).await? {
            &["rebuild-index", "--no-cache"]
        } else {
            &["repair", "index", "--no-cache"]
        };
        self.run(arguments, |_| {}).await
    }

    /// Returns whether the index has all data that a backup refers to.
    pub async fn is_complete(&self, backup: &str) -> Result<bool, BackupError> {
        // Adding up the sizes looks up every blob, and fails at the first one that is missing.
        let arguments = ["stats", "--no-lock", "--mode", "raw-data", check_id(backup)?];
        match self.run(&arguments, |_| {}).await {
            Err(BackupError::Restic { reason }) if indicates_damage(&reason) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Removes backups. The next prune frees their data.
    pub async fn forget(&self, backups: &[String]) -> Result<(), BackupError> {
        for batch in backups.chunks(FORGET_BATCH) {
            let mut arguments = vec!["forget"];
            for backup in batch {
                arguments.push(check_id(backup)?);
            }
            self.run(&arguments, |_| {}).await?;
        }
        Ok(())
    }

    /// Frees the data that no backup refers to.
    pub async fn prune(&self) -> Result<(), BackupError> {
        self.run(&["prune"], |_| {}).await
    }
}

/// Accepts only hexadecimal IDs, because restic also resolves keywords such as `latest`.
fn check_id(backup: &str) -> Result<&str, BackupError> {
    let is_id = !backup.is_empty() && backup.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_id {
        Ok(backup)
    } else {
        Err(BackupError::NoBackups)
    }
}

/// Parses the percentage in a line such as `[0:01] 50.00%  2 / 4 packs copied`, which restic prints since 0.14.
fn parse_copy_progress(line: &str) -> Option<u8> {
    let percent = line.strip_suffix("packs copied")?.split_whitespace().nth(1)?;
    percent.split_once('.')?.0.parse().ok()
}

/// Parses the major and minor version from a line such as `restic 0.14.0 compiled with go1.19.8`.
fn parse_version(line: &str) -> Option<(u32, u32)> {
    let mut numbers = line.strip_prefix("restic ")?.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}
