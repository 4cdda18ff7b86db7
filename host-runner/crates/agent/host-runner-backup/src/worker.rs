//! The backup worker: backs up due instances one at a time, checks the repositories and prunes old
//! backups.

use std::collections::BTreeSet;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{BackupDestination, BackupProgress, Mib, TaskKind, TaskStepKind, Timestamp};
use futures::future::join_all;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::diagnostics::indicates_damage;
use super::job_rules::Schedules;
use super::queue::DueBackup;
use super::repositories::PruneFailure;
use super::restic::{BackupRequest, BackupStamp};
use super::sequence;
use super::settings::has_elapsed;
use super::tasks::backup_task;
use super::{BackupError, BackupManager, BackupSetup, RETRY_DELAY, STARTUP_GRACE_PERIOD, lock};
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

                    // Without its settings, this host cannot tell which repositories it is writing to.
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
                () = self.run_restore_streams(&cancel) => {}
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
        self.reconcile_targets().await;
        let schedules = self.schedules();
        self.drop_stale_state(&schedules).await;
        self.update_runs().await;
        self.fail_runs_without_target(&schedules).await;
        self.end_withdrawn_requests().await;

        let setups = self.setups();
        let Some(schedules) = setups.first().map(|setup| &setup.schedules) else {
            return;
        };
        tokio::select! {
            _ = join_all(setups.iter().map(|setup| self.wait_for_repository(&setup.target))) => {}
            () = self.wake_backups.notified() => {
                // The targets may have been changed; start a new pass.
                self.wake_backups.notify_one();
                return;
            }
        }

        // Backups come first, because a check or a prune can take hours.
        self.update_listings().await;
        Box::pin(self.back_up_due(schedules)).await;

        for setup in &setups {
            // The backups after a repair store again what was lost, which can make older ones whole.
            if self.is_current(setup) && self.check_if_due(setup).await {
                Box::pin(self.back_up_due(schedules)).await;
            }

            // The assessment names the backups that are still damaged, and those keep the prune from running.
            if self.is_current(setup) {
                self.assess_if_due(setup).await;
                self.prune_if_due(setup).await;
            }
        }
    }

    /// Returns whether the configuration is unchanged since `setup` was read.
    fn is_current(&self, setup: &BackupSetup) -> bool {
        self.schedules() == setup.schedules && self.target_configs().contains(&setup.target_config)
    }

    /// Makes the backups that are due, for as long as the jobs are `schedules`.
    async fn back_up_due(&self, schedules: &Schedules) {
        let mut queue = self.due_backups().await;
        let has_arrived =
            |backup: &DueBackup| backup.record.intent.epoch > 0 && !self.has_backup(backup.record.id);
        if queue.iter().any(has_arrived) {
            // The former host's last backup determines the repository and the sequence number.
            Box::pin(self.fetch_catalogs(&self.peers())).await;
        }

        let mut probed = BTreeSet::new();
        let mut attempted: Vec<DueBackup> = Vec::new();
        while self.schedules() == *schedules {
            // A user's request does not wait for the rest of a run.
            let mut due = self.due_backups().await.into_iter();
            let requested =
                due.find(|due| due.is_requested && !attempted.iter().any(|done| done.is_same(due)));
            let Some(backup) = requested.or_else(|| queue.first().cloned()) else {
                return;
            };
            queue.retain(|queued| !queued.is_same(&backup));
            attempted.push(backup.clone());

            let Some(setup) = self.setup_at(&backup.target) else {
                continue;
            };
            self.activity_at(&backup.target, |activity| activity.new_requests.clear());

            // Probe a target once for all instances: on a hung share, each probe can block a thread.
            if !probed.contains(&backup.target)
                && let Err(error) = Box::pin(self.prepare_for_backups(&setup)).await
            {
                let others: Vec<DueBackup>;
                (others, queue) = queue
                    .into_iter()
                    .partition(|queued| queued.target == backup.target);
                for failed in std::iter::once(&backup).chain(&others) {
                    self.record_result(failed, Err(&error));
                    (self.instances.task_log).fail(backup_task(&failed.record), error.to_api());
                }
                continue;
            }

            probed.insert(backup.target.clone());
            Box::pin(self.back_up(&backup, &setup)).await;
        }
    }

    async fn prepare_for_backups(&self, setup: &BackupSetup) -> Result<(), BackupError> {
        self.ensure_repository_exists(&setup.target).await?;

        // The backup itself reports a target that takes no writes.
        if let Err(error) = self.refresh_recovery_files(setup).await {
            tracing::warn!(%error, "cannot store the repository's password for the recovery key");
        }
        Ok(())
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
        // Each entry has the target, the instance, and whether that has gone.
        let find_stale = |records: &InstanceRecords| {
            let mut stale: Vec<(BackupDestination, Uuid, bool)> = Vec::new();
            for repository in &lock(&self.settings).repositories {
                let target = &repository.config.destination;
                for (id, state) in &repository.state.instances {
                    let record = records.get(id);
                    let keeps_error = record.is_some_and(|record| {
                        state.is_of(record)
                            && schedules
                                .active_jobs(record)
                                .any(|job| job.spec.target == *target)
                    });
                    if record.is_none() || (state.last_error.is_some() && !keeps_error) {
                        stale.push((target.clone(), *id, record.is_none()));
                    }
                }
            }
            stale
        };

        for (target, id, has_gone) in self.instances.registry.read(find_stale).await {
            self.activity_at(&target, |activity| activity.backup_failed_at.remove(&id));
            self.update_state_at(&target, |repository| {
                if has_gone {
                    repository.instances.remove(&id);
                } else if let Some(state) = repository.instances.get_mut(&id) {
                    (state.last_error, state.epoch) = (None, None);
                }
            });
        }
    }

    async fn back_up(&self, backup: &DueBackup, setup: &BackupSetup) {
        let (record, target) = (&backup.record, &setup.target);
        let (id, name) = (record.id, record.spec.name.clone());
        self.set_progress(&name, None);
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

        // A job that has got another target during the backup does not have it there.
        if self.has_repository_at(&backup.target) {
            if result.is_ok()
                && let Some(repository) = lock(&self.settings).repository_at_mut(&backup.target)
            {
                // A different disk may have been mounted at the target since backups were enabled.
                repository.state.is_on_own_disk = is_on_own_disk;
            }
            if !is_withdrawn {
                self.record_result(backup, result.as_ref().copied());
            }
            if matches!(&result, Err(BackupError::Restic { reason }) if indicates_damage(reason)) {
                self.suspect_damage_at(&backup.target);
            }
        }
        // Last, because recording the result would undo a retry of the task.
        log.finish(&task, outcome);
    }

    fn record_result(&self, backup: &DueBackup, result: Result<CompletedBackup, &BackupError>) {
        let (id, target) = (backup.record.id, &backup.target);
        // Before the run shows as finished: its copy must not seem to have the backup already, and a request that
        // answers its failure must find the retry delay to cancel.
        if let Err(error) = result {
            tracing::warn!(instance = %id, error = error as &dyn std::error::Error, "backup failed");
            self.activity_at(target, |activity| {
                if !activity.new_requests.contains(&id) {
                    activity.backup_failed_at.insert(id, Instant::now());
                }
            });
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
        self.update_state_at(target, |repository| {
            let state = repository.instances.entry(id).or_default();
            state.epoch = Some(backup.record.intent.epoch);
            match result {
                Ok(CompletedBackup {
                    taken_at,
                    sequence,
                    added,
                    size,
                }) => {
                    // The backup may have stored data that older backups were missing.
                    repository.integrity.needs_assessment |= state.needs_full_read;
                    (state.newest_at, state.sequence) = (Some(taken_at), sequence);
                    (state.added, state.size, state.needs_full_read) = (added, size, false);
                    state.last_error = repository
                        .integrity
                        .unrepaired_damage()
                        .map(|error| error.to_api());
                }
                Err(error) => state.last_error = Some(error.to_api()),
            }
            state.is_due = self.activity_at(target, |activity| activity.new_requests.contains(&id));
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
        let state = lock(&self.settings).instance_at(&backup.target, id).cloned();
        let last_own = lock(&self.settings)
            .states_of(id)
            .map(|state| state.sequence)
            .max();
        let sequence = sequence::next(last_own.unwrap_or(0).max(self.catalog.last_sequence()), now());
        let request = BackupRequest {
            owner: backup.owner,
            instance: id,
            name,
            hostname: &self.host_info.current().hostname,
            dirs: &staged.dirs,
            is_full_read: state.is_some_and(|state| state.needs_full_read),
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

    pub(super) fn is_prune_due(&self, target: &BackupDestination) -> bool {
        let state = self.state_at(target);
        let can_resume = self.can_resume_expiry(target) && !state.integrity.blocks_pruning();
        has_elapsed(state.pruned_at, PRUNE_INTERVAL_MS) || can_resume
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
        let target = setup.destination();

        // Only a check shows that the backups that stay can take the place of those that go.
        let is_due = self.is_prune_due(target) && self.was_checked_recently(target);
        let failure = self.activity_at(target, |activity| activity.prune_failure.clone());
        let is_backing_off = failure.is_some_and(|failure| failure.at.elapsed() < RETRY_DELAY);
        if !is_due || is_backing_off || !self.confirm_policies(setup).await {
            return;
        }

        // A restore reads without restic's lock, and may be reading the very backup that would go.
        let Ok(_no_restore) = self.restore_lock.try_lock() else {
            return;
        };

        // Retention could drop an intact backup in favour of a damaged one. The day still counts as pruned, because the
        // daily check is timed by it.
        let is_blocked = self.state_at(target).integrity.blocks_pruning();
        let result = if is_blocked {
            tracing::warn!("not pruning old backups while damaged ones exist");
            Ok(())
        } else {
            Box::pin(self.prune_own(setup)).await
        };

        match result {
            // Recorded last, so that a prune that is killed is repeated.
            Ok(()) => {
                self.activity_at(target, |activity| activity.prune_failure = None);
                self.update_state_at(target, |state| state.pruned_at = now());
            }
            // Another host is writing a backup. That is no failure, and the next pass tries again.
            Err(error) if error.is_locked() => {}
            Err(error) => self.record_prune_failure(target, &error),
        }
    }

    fn record_prune_failure(&self, target: &BackupDestination, error: &BackupError) {
        tracing::warn!(
            error = error as &dyn std::error::Error,
            "cannot prune old backups"
        );

        self.activity_at(target, |activity| {
            let earlier = activity
                .prune_failure
                .as_ref()
                .map_or(0, |failure| failure.attempts);
            activity.prune_failure = Some(PruneFailure {
                at: Instant::now(),
                attempts: earlier.saturating_add(1),
                error: error.to_api(),
            });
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
