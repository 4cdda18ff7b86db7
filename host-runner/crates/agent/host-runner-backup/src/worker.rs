//! The backup worker: backs up due instances one at a time, checks the repository and prunes old
//! backups.

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use api::{BackupProgress, Mib, TaskKind, TaskStepKind, Timestamp};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::diagnostics::indicates_damage;
use super::job_rules::Schedules;
use super::queue::DueBackup;
use super::restic::{BackupRequest, BackupStamp};
use super::sequence;
use super::settings::{InstanceBackupState, has_elapsed};
use super::tasks::backup_task;
use super::{BackupError, BackupManager, BackupSetup, PruneFailure, RETRY_DELAY, STARTUP_GRACE_PERIOD, lock};
use crate::compute::error::InstanceError;
use crate::replication::{BACKUP_METADATA_FILE, PinnedCheckpoint, ReplicationError};
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::state::tasks::{TaskKey, TaskOutcome};
use crate::storage::disks::PIN_DIR_PREFIX;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::sys::fs::{FileError, file_error, remove_dir_if_exists, write_json};
use crate::sys::periodic::{BackgroundTask, Periodic};

const POLL_INTERVAL: Duration = Duration::from_secs(30);
const PRUNE_INTERVAL_MS: i64 = 24 * 60 * 60 * 1000;

#[derive(Debug, Clone, Copy)]
struct CompletedBackup {
    taken_at: Timestamp,
    sequence: u64,
    /// New data written to the repository.
    added: Mib,
    /// The space that a restore needs.
    size: Mib,
}

impl BackupManager {
    /// Runs the backup loop, the gossip of jobs and the restore queue until `cancel` is triggered.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let backup_loop = async {
                let mut schedule = Periodic::fixed_delay(POLL_INTERVAL, &cancel);
                while schedule.next_pass_or(self.wake_backups.notified()).await {
                    Box::pin(self.run_once()).await;

                    // Without its settings, this host cannot tell which repository it is writing to.
                    if self.ensure_settings_are_readable().is_ok() {
                        Box::pin(self.maintain_repositories()).await;
                    }
                }
            };
            tokio::select! {
                () = cancel.cancelled() => {}
                () = backup_loop => {}
                () = self.run_job_gossip(&cancel) => {}
                () = Box::pin(self.run_catalog_gossip(&cancel)) => {}
                () = self.run_offsite_copies(&cancel) => {}
                () = self.run_pool_backup(&cancel) => {}
                () = Box::pin(self.run_target_locks(&cancel)) => {}
                () = Box::pin(self.run_rekeying(&cancel)) => {}
                () = self.run_restore_queue() => {}
            }
        })
    }

    async fn run_once(&self) {
        if self.ensure_settings_are_readable().is_err() {
            self.load_settings();
        }
        if lock(&self.settings).unconverted.is_some() {
            // They have been a job since they were loaded. They stayed in the file in case this agent did not start,
            // and the previous one was put back.
            self.update_settings_or_log(|settings| settings.unconverted = None);
        }

        self.observe_clock();
        self.reconcile_job_target().await;
        let schedules = self.schedules();
        self.drop_stale_state(&schedules).await;
        self.update_runs().await;
        self.fail_runs_without_target(&schedules).await;
        let Some(setup) = self.current_setup() else {
            return;
        };
        tokio::select! {
            () = self.wait_for_repository(&setup.target) => {}
            () = self.wake_backups.notified() => {
                // The target may have been changed; start a new pass.
                self.wake_backups.notify_one();
                return;
            }
        }

        // Backups come first, because a check or a prune can take hours.
        self.update_listings().await;
        self.back_up_due(&setup).await;

        // The backups after a repair store again what was lost, which can make older ones whole.
        if self.is_current(&setup) && self.check_if_due(&setup).await {
            self.back_up_due(&setup).await;
        }

        // The assessment names the backups that are still damaged, and those keep the prune from running.
        if self.is_current(&setup) {
            self.assess_if_due(&setup).await;
            self.prune_if_due(&setup).await;
        }
    }

    /// Returns whether the configuration is unchanged since `setup` was read.
    fn is_current(&self, setup: &BackupSetup) -> bool {
        self.current_setup().is_some_and(|current| {
            current.schedules == setup.schedules && current.target_config == setup.target_config
        })
    }

    async fn back_up_due(&self, setup: &BackupSetup) {
        let due = self.due_backups(setup).await;
        if due.is_empty() {
            return;
        }
        let has_arrived =
            |backup: &DueBackup| backup.record.intent.epoch > 0 && !self.has_backup(backup.record.id);
        if due.iter().any(has_arrived) {
            // The former host's last backup determines the repository and the sequence number.
            Box::pin(self.fetch_catalogs(&self.peers())).await;
        }
        let requests = self.run_requests.load(Ordering::Relaxed);
        // Probe the target once for all instances: on a hung share, each probe can block a thread.
        let availability = self.ensure_repository_exists(&setup.target).await;
        if availability.is_ok()
            && let Err(error) = Box::pin(self.refresh_recovery_files(setup)).await
        {
            // The backup itself reports a target that takes no writes.
            tracing::warn!(%error, "cannot store the repository's password for the recovery key");
        }

        for backup in due {
            if !self.is_current(setup) {
                return;
            }
            match &availability {
                Ok(()) => Box::pin(self.back_up(&backup, setup)).await,
                Err(error) => {
                    self.record_result(&backup, Err(error), requests);
                    self.instances
                        .task_log
                        .fail(backup_task(&backup.record), error.to_api());
                }
            }
        }
    }

    /// Makes sure that this host's recovery key opens what it is about to write. A pool that the host has left may have
    /// stored the password for a new key since, which keeps its [key file](crate::recovery_files).
    async fn refresh_recovery_files(&self, setup: &BackupSetup) -> Result<(), BackupError> {
        // The lock keeps this from undoing a replacement of the key on this host.
        let _target_guard = self.target_lock.lock().await;
        if !self.is_current(setup) {
            return Ok(());
        }
        self.write_own_recovery_files(&setup.target, &setup.target_config.recovery_key)
            .await
    }

    /// Drops the state of instances that were deleted or migrated away, and clears the errors of instances
    /// that are no longer selected, or have been on another host since.
    async fn drop_stale_state(&self, schedules: &Schedules) {
        let registry = &self.instances.registry;
        let keeps_error = |records: &InstanceRecords| -> BTreeMap<Uuid, bool> {
            let states = &lock(&self.settings).instances;
            let has_stayed =
                |record: &InstanceRecord| states.get(&record.id).is_none_or(|state| state.is_of(record));
            (records.values())
                .map(|record| (record.id, schedules.covers(record) && has_stayed(record)))
                .collect()
        };
        let keeps_error = registry.read(keeps_error).await;
        let is_stale = |(id, state): (&Uuid, &InstanceBackupState)| match keeps_error.get(id) {
            Some(keeps_error) => !keeps_error && state.last_error.is_some(),
            None => true,
        };
        if lock(&self.settings).instances.iter().any(is_stale) {
            lock(&self.backup_failed_at).retain(|id, _| keeps_error.get(id) == Some(&true));
            self.update_settings_or_log(|settings| {
                settings.instances.retain(|id, _| keeps_error.contains_key(id));
                let states = settings.instances.iter_mut();
                for (_, state) in states.filter(|(id, _)| keeps_error.get(id) == Some(&false)) {
                    (state.last_error, state.epoch) = (None, None);
                }
            });
        }
    }

    async fn back_up(&self, backup: &DueBackup, setup: &BackupSetup) {
        let (record, target) = (&backup.record, &setup.target);
        let (id, name) = (record.id, record.spec.name.clone());
        self.set_progress(&name, None);
        let requests = self.run_requests.load(Ordering::Relaxed);
        let (log, task) = (&self.instances.task_log, TaskKey::for_id(TaskKind::Backup, id));
        let cancel = log.start(backup_task(record));
        log.progress(&task, TaskStepKind::Snapshot, None, None);
        let result = self.create_backup(backup, setup, &cancel).await;
        // An instance that was deleted or began to migrate in the meantime has not failed. It stays due if it stays.
        let has_left =
            |now: InstanceRecord| now.active_migration().is_some() || now.intent.superseded_by.is_some();
        let is_withdrawn = match &result {
            Ok(_) => false,
            Err(BackupError::Replication(ReplicationError::Instance(InstanceError::NotFound { .. }))) => true,
            Err(_) => self.instances.registry.get(id).await.is_none_or(has_left),
        };
        let outcome = match &result {
            Ok(_) => TaskOutcome::Succeeded,
            Err(_) if is_withdrawn => TaskOutcome::Cancelled,
            Err(error) => TaskOutcome::from(Err(error.to_api())),
        };
        let is_on_own_disk = result.is_ok() && self.is_on_own_disk(target).await;
        *lock(&self.backup_progress) = None;
        // A target that was chosen during the backup does not have it.
        if (self.current_setup()).is_none_or(|current| current.target == *target) {
            if result.is_ok() {
                // A different disk may have been mounted at the target since backups were enabled.
                lock(&self.settings).is_on_own_disk = is_on_own_disk;
            }
            if !is_withdrawn {
                self.record_result(backup, result.as_ref().copied(), requests);
            }
            if matches!(&result, Err(BackupError::Restic { reason }) if indicates_damage(reason)) {
                self.suspect_damage();
            }
        }
        // Last, because recording the result would undo a retry of the task.
        log.finish(&task, outcome);
    }

    /// Records the result of a backup. `requests` is the number of manual requests when it began.
    fn record_result(
        &self,
        backup: &DueBackup,
        result: Result<CompletedBackup, &BackupError>,
        requests: u64,
    ) {
        let id = backup.record.id;
        // Before the run shows as finished: its copy must not seem to have the backup already, and a request that
        // answers its failure must find the retry delay to cancel.
        if let Err(error) = result {
            tracing::warn!(instance = %id, error = error as &dyn std::error::Error, "backup failed");
            lock(&self.backup_failed_at).insert(id, Instant::now());
        } else {
            self.offsite.note_backup(backup.run.map(|run| run.job));
        }
        if let Some(run) = backup.run {
            let outcome = result
                .map(|completed| completed.added)
                .map_err(BackupError::to_api);
            self.run_store
                .update(|history| history.finish(run, id, outcome, now()));
        }
        self.update_settings_or_log(|settings| {
            let state = settings.instances.entry(id).or_default();
            state.epoch = Some(backup.record.intent.epoch);
            match result {
                Ok(CompletedBackup {
                    taken_at,
                    sequence,
                    added,
                    size,
                }) => {
                    // The backup may have stored data that older backups were missing.
                    settings.integrity.needs_assessment |= state.needs_full_read;
                    (state.newest_at, state.sequence) = (Some(taken_at), sequence);
                    (state.added, state.size, state.needs_full_read) = (added, size, false);
                    state.last_error = settings.integrity.unrepaired_damage().map(|error| error.to_api());
                }
                Err(error) => state.last_error = Some(error.to_api()),
            }
            let is_requested_again = self.run_requests.load(Ordering::Relaxed) != requests;
            // The backup after a repair stays due until it succeeds.
            state.is_due = is_requested_again || state.needs_full_read;
        });
    }

    fn set_progress(&self, name: &str, percent: Option<u8>) {
        *lock(&self.backup_progress) = Some(BackupProgress {
            name: name.to_owned(),
            is_restore: false,
            percent,
        });
    }

    async fn create_backup(
        &self,
        backup: &DueBackup,
        setup: &BackupSetup,
        cancel: &CancellationToken,
    ) -> Result<CompletedBackup, BackupError> {
        let (id, name) = (backup.record.id, backup.record.spec.name.as_str());
        // A backup of stale disks would pass for the latest one. The record may have changed while it was queued.
        let record = self.instances.registry.get(id).await;
        if record.is_some_and(|record| self.leases.may_have_failed_over(&record)) {
            return Err(BackupError::MayHaveFailedOver {
                name: name.to_owned(),
            });
        }

        let branch_before = self.current_branch(id).await;
        let mut checkpoint = self.take_checkpoint(id, cancel).await?;
        let branch_after = self.current_branch(id).await;
        // A checkpoint that raced with a rollback may have either state, so it is a branch of its own.
        let branch = branch_after
            .filter(|_| branch_after == branch_before)
            .unwrap_or_else(Uuid::now_v7);

        self.attach_group_firewall(&mut checkpoint.offer)?;
        let taken_at = checkpoint.offer.taken_at;
        let size = checkpoint.offer.files.iter().map(|file| file.size_mib).sum();
        let staged = spawn_blocking_thread(move || {
            StagingDirs::create(&checkpoint).map(|staged| (staged, checkpoint))
        })
        .await??;
        let (staged, _checkpoint) = staged;
        let state = lock(&self.settings)
            .instances
            .get(&id)
            .cloned()
            .unwrap_or_default();
        let sequence = sequence::next(state.sequence.max(self.catalog.last_sequence()), now());
        let request = BackupRequest {
            owner: backup.owner,
            instance: id,
            name,
            hostname: &self.host_info.current().hostname,
            dirs: &staged.dirs,
            is_full_read: state.needs_full_read,
            stamp: BackupStamp {
                epoch: backup.record.intent.epoch,
                sequence,
                host: self.replication.host_id(),
                size,
                branch: Some(branch),
            },
        };
        let (log, task) = (&self.instances.task_log, TaskKey::for_id(TaskKind::Backup, id));
        log.progress(&task, TaskStepKind::CopyDisks, None, None);
        let on_progress = |percent| {
            self.set_progress(name, Some(percent));
            log.progress(&task, TaskStepKind::CopyDisks, Some(percent), None);
        };
        // Cancelling kills restic. The next check removes the lock that it leaves behind.
        let added = cancel
            .run_until_cancelled(Box::pin(self.write_backup(&request, setup, &on_progress)))
            .await;
        let added = added.unwrap_or(Err(BackupError::Cancelled));
        spawn_blocking_thread(move || drop(staged)).await?;
        Ok(CompletedBackup {
            taken_at,
            sequence,
            added: added?,
            size,
        })
    }

    async fn current_branch(&self, id: Uuid) -> Option<Uuid> {
        Some(self.instances.registry.get(id).await?.intent.lineage.branch())
    }

    /// Pins the files to back up. This takes time only if disks must be copied from Ceph.
    async fn take_checkpoint(
        &self,
        id: Uuid,
        cancel: &CancellationToken,
    ) -> Result<PinnedCheckpoint, BackupError> {
        let (log, task) = (
            Arc::clone(&self.instances.task_log),
            TaskKey::for_id(TaskKind::Backup, id),
        );
        let stop = cancel.clone();
        let on_progress = move |percent| {
            log.progress(&task, TaskStepKind::Snapshot, Some(percent), None);
            if stop.is_cancelled() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        match self.replication.take_pinned_checkpoint(id, on_progress).await {
            Err(_) if cancel.is_cancelled() => Err(BackupError::Cancelled),
            checkpoint => Ok(checkpoint?),
        }
    }

    pub(super) fn is_prune_due(&self) -> bool {
        has_elapsed(lock(&self.settings).pruned_at, PRUNE_INTERVAL_MS)
    }

    /// Returns whether the jobs are unchanged after asking all peers. A host that was offline must not prune with
    /// a retention that has since been extended, nor without the pins that were set meanwhile.
    pub(super) async fn confirm_policies(&self, setup: &BackupSetup) -> bool {
        // Just after a start, the cluster network may not be up, and silent peers would pass for agreeing ones.
        let pool = self.host_info.cluster_config();
        let is_alone = pool.is_ok_and(|pool| pool.active_members().count() <= 1);
        if !is_alone && self.started_at.elapsed() < STARTUP_GRACE_PERIOD {
            return false;
        }

        Box::pin(self.fetch_jobs(self.peers())).await;
        self.is_current(setup)
    }

    /// Applies the retention policies if a prune is due.
    async fn prune_if_due(&self, setup: &BackupSetup) {
        // Only a check shows that the backups that stay can take the place of those that go.
        let is_due = self.is_prune_due() && self.was_checked_recently();
        let is_backing_off = lock(&self.prune_failure)
            .as_ref()
            .is_some_and(|failure| failure.at.elapsed() < RETRY_DELAY);
        if !is_due || is_backing_off || !self.confirm_policies(setup).await {
            return;
        }

        // A restore reads without restic's lock, and may be reading the very backup that would go.
        let Ok(_no_restore) = self.restore_lock.try_lock() else {
            return;
        };

        // Retention could drop an intact backup in favour of a damaged one. The day still counts as pruned, because the
        // daily check is timed by it.
        let is_blocked = lock(&self.settings).integrity.blocks_pruning();
        let result = if is_blocked {
            tracing::warn!("not pruning old backups while damaged ones exist");
            Ok(())
        } else {
            Box::pin(self.prune_own(setup)).await
        };

        match result {
            // Recorded last, so that a prune that is killed is repeated.
            Ok(()) => {
                *lock(&self.prune_failure) = None;
                self.update_settings_or_log(|settings| settings.pruned_at = now());
            }
            // Another host is writing a backup. That is no failure, and the next pass tries again.
            Err(error) if error.is_locked() => {}
            Err(error) => self.record_prune_failure(&error),
        }
    }

    fn record_prune_failure(&self, error: &BackupError) {
        tracing::warn!(
            error = error as &dyn std::error::Error,
            "cannot prune old backups"
        );

        let mut failure = lock(&self.prune_failure);
        *failure = Some(PruneFailure {
            at: Instant::now(),
            attempts: failure
                .as_ref()
                .map_or(1, |previous| previous.attempts.saturating_add(1)),
            error: error.to_api(),
        });
    }
}

/// Hard links that present a checkpoint's files to restic under the same paths in every backup. Removed on
/// drop.
struct StagingDirs {
    dirs: Vec<PathBuf>,
}

impl StagingDirs {
    fn create(checkpoint: &PinnedCheckpoint) -> Result<Self, FileError> {
        let mut staged = Self { dirs: Vec::new() };
        for (name, path) in &checkpoint.files {
            // Stage next to the disk's files, so that the hard links stay on one file system. The name prefix
            // ensures that a directory left by a crash is removed with the other pin directories.
            let Some(disk_dir) = path.parent().and_then(Path::parent) else {
                continue;
            };
            let dir = disk_dir.join(format!("{PIN_DIR_PREFIX}for-backup"));
            if !staged.dirs.contains(&dir) {
                remove_dir_if_exists(&dir)?;
                fs::create_dir_all(&dir).map_err(file_error("create", &dir))?;
                staged.dirs.push(dir.clone());
            }
            let link = dir.join(name);
            if fs::hard_link(path, &link).is_err() {
                fs::copy(path, &link).map_err(file_error("copy", path))?;
            }
        }
        if let Some(first) = staged.dirs.first() {
            write_json(&first.join(BACKUP_METADATA_FILE), &checkpoint.offer)?;
        }
        Ok(staged)
    }
}

impl Drop for StagingDirs {
    fn drop(&mut self) {
        for dir in &self.dirs {
            if let Err(error) = remove_dir_if_exists(dir) {
                tracing::warn!(%error, "cannot remove a backup staging directory");
            }
        }
    }
}
