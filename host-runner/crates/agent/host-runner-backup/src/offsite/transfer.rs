//! One pass over an off-site copy: sets up its repository, copies the missing backups, and checks and prunes it.
//!
//! Every step can be repeated, and restic saves a backup only after all of its data, so a pass may be killed anywhere.

use std::collections::BTreeSet;

use api::{BackupJob, OffsiteCopy, TaskStepKind};
use uuid::Uuid;

use super::state::CopyState;
use super::{selection, task_key};
use crate::diagnostics::indicates_damage;
use crate::restic::{ResticRepository, RetentionOwner, StoredBackup};
use crate::settings::{TargetConfig, has_elapsed};
use crate::state::registry::InstanceRecords;
use crate::sys::clock::now;
use crate::target::TargetState;
use crate::{BackupError, BackupManager, BackupSetup, configured_target, ensure_is_mounted, job_rules};

/// A little under a day, so that the pass after each daily run prunes.
const PRUNE_INTERVAL_MS: i64 = 23 * 3_600_000;

impl BackupManager {
    /// Runs one pass. `backups_made` is the count of backups when it was started.
    pub(super) async fn update_copy(
        &self,
        setup: &BackupSetup,
        job: &BackupJob,
        copy: &OffsiteCopy,
        state: &CopyState,
        backups_made: [Option<u64>; 2],
    ) -> Result<(), BackupError> {
        let started_at = now();
        self.wait_for_repository(&setup.target).await;
        self.ensure_repository_exists(&setup.target).await?;

        // With a repository, the copy is a target of the pool's backup, without which it is not complete.
        let repository = self.open_copy(setup, copy, state.has_repository).await?;
        (self.offsite.states).update(job.id, |state| state.has_repository = true);
        let config = TargetConfig {
            destination: copy.target.clone(),
            ..setup.target_config.clone()
        };
        self.pool_writer.flush(config).await?;

        repository.unlock().await?;
        let originals = self.backups_to_keep_offsite(&setup.repository, job).await?;
        let copies = repository.stored_backups().await?;
        let missing = selection::missing(originals, copies.clone());
        if !missing.is_empty() {
            self.offsite.states.update(job.id, |state| {
                state.pending_since.get_or_insert(started_at);
            });
        }
        self.copy_backups(&setup.repository, &repository, &missing, job.id, copy)
            .await?;

        // Another host's unreadable repository is reported, but holds back neither this host's copies nor their pruning.
        let stood_in = Box::pin(self.copy_left_behind(&repository, job, copy, &copies)).await;

        self.offsite.states.update(job.id, |state| {
            state.copied_at = Some(now());
            state.pending_since = (self.offsite.backups_made(job.id) != backups_made).then_some(started_at);
        });
        if !job.spec.is_paused && has_elapsed(state.pruned_at, PRUNE_INTERVAL_MS) {
            Box::pin(self.prune_copy(setup, &repository, job, copy)).await?;
        }
        stood_in
    }

    /// Creates the repository of a copy if needed, and updates the files with which the recovery key opens it.
    async fn open_copy(
        &self,
        setup: &BackupSetup,
        copy: &OffsiteCopy,
        had_repository: bool,
    ) -> Result<ResticRepository, BackupError> {
        let host = self.replication.host_id();
        if copy.target.machine == Some(host) {
            return Err(BackupError::OffsiteIsThisHost);
        }
        let target = configured_target(&copy.target, host);
        if target != setup.target && self.setups().iter().any(|own| own.target == target) {
            let target = self.target_name(&copy.target);
            return Err(BackupError::TargetIsAlsoOffsite { target });
        }

        let repository = self.repository(&target, setup.repository.password.clone());
        ensure_is_mounted(&copy.target).await?;
        if self.prepare_target(&copy.target, had_repository).await? {
            repository.init_like(&setup.repository).await?;
        }
        // Two targets can name the same place, where the copy's retention would prune the originals.
        if repository.id().await? == setup.repository.id().await? {
            return Err(BackupError::OffsiteIsPrimary);
        }
        self.write_own_recovery_files(&target, &setup.target_config.recovery_key)
            .await?;
        Ok(repository)
    }

    /// Copies the backups that a failed or removed host made and did not copy.
    ///
    /// They go into this host's `repository`, which had `own_copies`. The absent host's copy may not exist, and it
    /// alone writes the files with which the recovery key opens that one.
    async fn copy_left_behind(
        &self,
        repository: &ResticRepository,
        job: &BackupJob,
        copy: &OffsiteCopy,
        own_copies: &[StoredBackup],
    ) -> Result<(), BackupError> {
        // The job of a single host has no backups that another host has made.
        let unattended = self.unattended_repositories(&job.spec.target);
        if job.spec.host.is_some() || unattended.is_empty() || !self.stands_in_at(&job.spec.target) {
            return Ok(());
        }

        for source in unattended {
            // The job's folder may be a disk of each host's own.
            if self.probe_target(&source.target).await? != TargetState::Initialized {
                continue;
            }

            let mut copies = own_copies.to_vec();
            let owners_target = configured_target(&copy.target, source.owner);
            if self.probe_target(&owners_target).await? == TargetState::Initialized {
                let owners_copy = self.repository(&owners_target, source.repository.password.clone());
                copies.extend(owners_copy.stored_backups().await?);
            }

            let originals = self.backups_to_keep_offsite(&source.repository, job).await?;
            let missing = selection::missing(originals, copies);
            self.copy_backups(&source.repository, repository, &missing, job.id, copy)
                .await?;
        }
        Ok(())
    }

    /// Returns the job's scheduled backups and the manual ones of its instances, except those known to be damaged.
    async fn backups_to_keep_offsite(
        &self,
        repository: &ResticRepository,
        job: &BackupJob,
    ) -> Result<Vec<StoredBackup>, BackupError> {
        let list_selected = |records: &InstanceRecords| -> BTreeSet<Uuid> {
            let selected = records.values().filter(|record| job_rules::selects(job, record));
            selected.map(|record| record.id).collect()
        };
        let mut selected = self.instances.registry.read(list_selected).await;
        let mut backups = self.list_restorable(repository).await?;
        // The instances that have migrated away are still backed up into this repository.
        let scheduled = backups.iter().filter(|backup| backup.is_of(job));
        selected.extend(scheduled.map(|backup| backup.instance));
        backups.retain(|backup| {
            let is_selected = job.spec.selection.is_none() || selected.contains(&backup.instance);
            backup.is_of(job) || (backup.owner == RetentionOwner::Manual && is_selected)
        });
        Ok(backups)
    }

    async fn copy_backups(
        &self,
        source: &ResticRepository,
        repository: &ResticRepository,
        backups: &[StoredBackup],
        job: Uuid,
        copy: &OffsiteCopy,
    ) -> Result<(), BackupError> {
        let (task, mut damage) = (task_key(job), None);
        for (index, backup) in backups.iter().enumerate() {
            let on_progress = |percent: u8| {
                let total = u8::try_from((index * 100 + usize::from(percent)) / backups.len()).ok();
                (self.instances.task_log).progress(&task, TaskStepKind::CopyDisks, total, None);
            };
            on_progress(0);
            match repository
                .copy_from(source, &backup.id, copy.upload_mbit_per_s, on_progress)
                .await
            {
                // One unreadable backup must not hold back the later ones.
                Err(BackupError::Restic { reason }) if indicates_damage(&reason) => {
                    damage = Some(BackupError::Restic { reason });
                }
                result => result?,
            }
            if let Some(target) = copy.target.remote_target() {
                self.locks.note_write(target, self.replication.host_id());
            }
        }
        damage.map_or(Ok(()), Err)
    }

    /// Checks the metadata of a copy, and applies its retention.
    async fn prune_copy(
        &self,
        setup: &BackupSetup,
        repository: &ResticRepository,
        job: &BackupJob,
        copy: &OffsiteCopy,
    ) -> Result<(), BackupError> {
        // The retention may have been extended while this host was offline.
        let is_confirmed =
            self.confirm_policies(setup).await && self.targets.offsite_copy(job.id).as_ref() == Some(copy);
        // A restore may be reading the copy. The lock is not kept, because a restore must not wait for a slow link.
        if !is_confirmed || self.restore_lock.try_lock().is_err() {
            return Ok(());
        }

        // In a damaged copy, an expired backup may be the only one that can be restored.
        (self.instances.task_log).progress(&task_key(job.id), TaskStepKind::Verify, None, None);
        if let Some(findings) = repository.check_integrity(None).await? {
            return Err(BackupError::OffsiteDamaged {
                reason: findings.reason(),
            });
        }
        if self.restore_lock.try_lock().is_err() {
            // A restore has started during the check.
            return Ok(());
        }

        // Several jobs can share the repository, each with its own off-site retention. So the others count as paused.
        let backups = repository.stored_backups().await?;
        let mut policy = self.retention_policy().await;
        for (id, other) in &mut policy.jobs {
            (other.retention, other.is_paused) = (copy.retention, *id != job.id);
        }
        for other in policy.hosts.values_mut() {
            (other.retention, other.is_paused) = (copy.retention, job.spec.host.is_none());
        }

        // The copy is judged by its own backups, so none goes in favour of one that has not been copied yet.
        let expired = self.expired(&backups.iter().collect::<Vec<_>>(), &policy).await;
        let expired: Vec<String> = expired.into_iter().collect();

        // Announced first, or the watch over a locked target would take the removal for an attack.
        self.locks.note_removal(&expired);
        repository.forget(&expired).await?;
        self.free_unused_data(repository).await?;
        self.offsite
            .states
            .update(job.id, |state| state.pruned_at = now());
        Ok(())
    }
}
