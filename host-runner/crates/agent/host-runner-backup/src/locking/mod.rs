//! Locked backups: keeps what a restore needs under S3 Object Lock, so that no host and no access key can delete it.
//!
//! restic works in the bucket as usual. Its deletions, like an intruder's, only hide object versions. After each
//! write, a host locks the versions that make up the folder and records them in a
//! [lock point](crate::remote::StoredLockPoint), from which a restore [as of a date](as_of) reads. Hidden versions
//! are [deleted](cleanup) once their locks have ended.

mod as_of;
mod capture;
mod cleanup;
mod folder;
mod own_files;
mod pass;
mod period;
mod probe;
mod progress;
mod survey;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use api::{
    LOCK_DAYS_MAX, LockPointList, PoolRecord, Problem, RemoteTarget, TARGET_LOCK_RECORDS, TargetLockStatus,
    Timestamp,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::own_files::WrittenFiles;
use self::progress::{LockAlert, LockProgress};
use crate::remote::ObjectVersion;
use crate::sys::periodic::Periodic;
use crate::{BackupError, BackupManager, TARGET_IO_TIMEOUT, lock};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// More than a host removes between two passes.
const REMOVALS_MAX: usize = 50_000;

/// The pool record of a target that is or was locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct LockSetting {
    /// `None` after the lock was turned off. The hosts then still delete the versions whose locks end.
    days: Option<u16>,
}

/// Returns the key of a target's [`LockSetting`].
pub fn record_key(target: Uuid) -> String {
    format!("{TARGET_LOCK_RECORDS}{target}")
}

/// What this host has done at each locked target since the agent started.
#[derive(Debug, Default)]
pub struct TargetLocks {
    progress: Mutex<BTreeMap<Uuid, LockProgress>>,
    /// The owners of the folders that this host has written to since its last pass, by target.
    written: Mutex<BTreeMap<Uuid, BTreeSet<Uuid>>>,
    written_files: Mutex<WrittenFiles>,
    /// The IDs of the backups that this host has lately removed from any repository, newest first.
    removed: Mutex<VecDeque<String>>,
    wake: Notify,
}

impl TargetLocks {
    /// Announces the backups that this host is about to remove, so that their absence raises no alarm.
    pub fn note_removal(&self, backups: &[String]) {
        let mut removed = lock(&self.removed);
        for backup in backups {
            removed.push_front(backup.clone());
        }
        removed.truncate(REMOVALS_MAX);
    }

    /// Returns whether any of `files` is a backup that this host has not removed.
    fn has_foreign_removal(&self, files: &[ObjectVersion]) -> bool {
        let removed = lock(&self.removed);
        let removed: BTreeSet<&str> = removed.iter().map(String::as_str).collect();

        let mut backups = files
            .iter()
            .filter_map(|file| file.path.split_once("/repository/snapshots/"));
        backups.any(|(_, id)| !removed.contains(id))
    }

    /// Announces what this host is about to write beside its repository on a target.
    pub fn note_content(&self, target: Uuid, name: &str, content: &[u8]) {
        lock(&self.written_files).record(target, name, content);
    }

    /// Announces a change to a host's folder on a target, which need not be locked.
    pub fn note_write(&self, target: Uuid, owner: Uuid) {
        lock(&self.written).entry(target).or_default().insert(owner);
        self.wake.notify_one();
    }
}

impl BackupManager {
    /// Locks the backups on a target from now on, once its storage has proven that it enforces locks.
    pub async fn lock_target(&self, id: Uuid, days: u16) -> Result<(), BackupError> {
        if !(1..=LOCK_DAYS_MAX).contains(&days) {
            return Err(BackupError::InvalidField {
                field: "days",
                rule: format!("must be between 1 and {LOCK_DAYS_MAX}"),
            });
        }

        let bucket = self.targets.bucket(id)?;
        let prove = async {
            let time = period::checked_time(&bucket, days).await?;
            probe::prove_lock(&bucket, self.replication.host_id(), time).await
        };
        let proven = tokio::time::timeout(TARGET_IO_TIMEOUT, prove).await;
        proven.map_err(|_| BackupError::TargetUnresponsive)??;

        self.publish_lock(id, Some(days)).await
    }

    /// Stops locking the backups on a target.
    pub async fn unlock_target(&self, id: Uuid) -> Result<(), BackupError> {
        self.targets.name(id)?;
        if !self.lock_days().contains_key(&id) {
            return Ok(());
        }
        self.publish_lock(id, None).await
    }

    async fn publish_lock(&self, id: Uuid, days: Option<u16>) -> Result<(), BackupError> {
        let cluster = self.replication.cluster_network();
        let record = cluster.records.edit(&record_key(id), json!(LockSetting { days }));
        cluster.publish(vec![record]).await?;

        self.locks.wake.notify_one();
        Ok(())
    }

    /// Returns the targets that are or were locked, each with the version of its setting.
    fn lock_settings(&self) -> Vec<(RemoteTarget, LockSetting, i64)> {
        let records = self
            .replication
            .cluster_network()
            .records
            .list(TARGET_LOCK_RECORDS);
        if records.is_empty() {
            return Vec::new();
        }

        let with_setting = |target: RemoteTarget| {
            let key = record_key(target.id);
            let record: &PoolRecord = records.iter().find(|record| record.key == key)?;

            // A record can be written without the checks of `lock_target`.
            let days = record.parse::<LockSetting>()?.days;
            let days = days.map(|days| days.clamp(1, LOCK_DAYS_MAX));
            Some((target, LockSetting { days }, record.version))
        };
        self.targets
            .list()
            .targets
            .into_iter()
            .filter_map(with_setting)
            .collect()
    }

    /// Returns the length of the lock of each locked target.
    pub fn lock_days(&self) -> BTreeMap<Uuid, u16> {
        let settings = self.lock_settings().into_iter();
        settings
            .filter_map(|(target, setting, _)| Some((target.id, setting.days?)))
            .collect()
    }

    pub(crate) fn lock_statuses(&self) -> Vec<TargetLockStatus> {
        let lock_days = self.lock_days();
        let progress = lock(&self.locks.progress);

        let status = |(target, days)| {
            let progress = progress.get(&target);
            TargetLockStatus {
                target,
                days,
                proven_at: progress.and_then(|progress| progress.proven_at),
                backups: progress.map(LockProgress::newest_backups).unwrap_or_default(),
                problem: progress.and_then(LockProgress::problem),
            }
        };
        lock_days.into_iter().map(status).collect()
    }

    /// Returns whether this host knows of a backup that is locked on a target.
    pub(crate) fn has_locked_backups(&self, target: Uuid) -> bool {
        let mut statuses = self.lock_statuses().into_iter();
        statuses.any(|status| status.target == target && !status.backups.is_empty())
    }

    pub(crate) fn lock_problems(&self) -> Vec<Problem> {
        let problem = |id: Uuid| {
            let is_tampered = lock(&self.locks.progress).get(&id)?.alert()? == LockAlert::Tampered;
            let target = self.targets.name(id).ok()?;
            Some(Problem::BackupLockFailing { target, is_tampered })
        };
        self.lock_days().into_keys().filter_map(problem).collect()
    }

    /// Lists the lock points on a target, which need not be locked by this pool.
    pub async fn lock_points(&self, id: Uuid) -> Result<LockPointList, BackupError> {
        let points = self.targets.bucket(id)?.lock_points().await?;
        Ok(LockPointList {
            points: points.into_iter().map(|point| point.info).collect(),
        })
    }

    /// Makes the passes that are due, one at a time, until `cancel` is triggered.
    pub(crate) async fn run_target_locks(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(POLL_INTERVAL, cancel);

        while schedule.next_pass_or(self.locks.wake.notified()).await {
            let settings = self.lock_settings();
            lock(&self.locks.progress).retain(|id, _| settings.iter().any(|(target, ..)| target.id == *id));

            for (target, setting, version) in settings {
                let changed_at = Timestamp::from_unix_ms(version).unwrap_or_default();
                Box::pin(self.pass_if_due(&target, setting, changed_at)).await;
            }
        }
    }

    async fn pass_if_due(&self, target: &RemoteTarget, setting: LockSetting, changed_at: Timestamp) {
        let absent = self.absent_owners();
        let mut progress = {
            let mut all = lock(&self.locks.progress);
            let progress = all.entry(target.id).or_default();
            progress.follow_settings((target.changed_at, changed_at));
            progress.follow_absences(absent);

            // Taken before the pass lists anything, so that a write during the pass leads to another.
            let written = lock(&self.locks.written).remove(&target.id);
            progress.written.extend(written.into_iter().flatten());
            if !progress.is_due(Instant::now()) {
                return;
            }
            progress.clone()
        };

        let result = match setting.days {
            Some(days) => self.lock_folders(target, days, changed_at, &mut progress).await,
            None => self.clean_up_after_lock(target.id, &mut progress).await,
        };
        if let Err(error) = &result {
            tracing::warn!(backup_target = target.spec.name, %error, "cannot maintain the locks of backups");
        }

        progress.finish(result, Instant::now());
        lock(&self.locks.progress).insert(target.id, progress);
    }
}
