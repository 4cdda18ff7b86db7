//! Scheduled integrity checks and automatic repair of the host's backup repositories.
//!
//! ```text
//! check     daily, before pruning: all metadata, and a rotating subset of the data
//! repair    read all data, quarantine damaged files, rebuild the index
//! back up   every instance, reading all files again; this may also heal older backups
//! assess    find the backups that still lack data
//! ```
//!
//! A damaged backup may still be worth salvaging, so only the user removes it. Nothing is pruned until then:
//! retention could otherwise drop an intact backup in favour of a damaged one.

use std::time::{Duration, Instant};

use api::{ApiError, BackupDestination, BackupInfo, RepositoryCheck, RepositoryDamage};

use super::diagnostics::{RepositoryFileKind, ResticDiagnostics};
use super::integrity_state::IntegrityState;
use super::quarantine::RepositoryFile;
use super::restic::{DataSubset, ResticRepository};
use super::{BackupError, BackupManager, BackupSetup, RETRY_DELAY, lock};
use crate::sys::clock::now;

/// How long a successful check permits pruning, so that retries of a failed prune do not repeat the check.
const CHECK_VALIDITY: Duration = Duration::from_secs(12 * 60 * 60);
/// How many packs a daily check reads, about 4 GiB, unless [`ROTATION_DAYS_MAX`] requires more. A smaller
/// repository is read completely.
const PACKS_PER_CHECK: usize = 256;
/// Upper bound on the number of daily checks needed to read all data.
const ROTATION_DAYS_MAX: u32 = 30;

/// The outcome of this agent's latest check or repair step.
#[derive(Debug, Clone)]
pub enum LastCheck {
    Running,
    Finished(Instant),
    Failed {
        at: Instant,
        /// Number of consecutive failures.
        attempts: u32,
        error: ApiError,
    },
}

/// What a check found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CheckOutcome {
    Clean,
    /// Only the data that is already known to be missing.
    KnownDamage,
    Repaired,
}

/// Returns the subset to read next. The number of subsets is fixed for a full rotation; otherwise some packs
/// would be skipped.
fn next_subset(last: Option<DataSubset>, packs: usize) -> DataSubset {
    match last {
        Some(DataSubset { number, count }) if number < count => DataSubset {
            number: number + 1,
            count,
        },
        _ => {
            let count = u32::try_from(packs.div_ceil(PACKS_PER_CHECK)).unwrap_or(u32::MAX);
            DataSubset {
                number: 1,
                count: count.clamp(1, ROTATION_DAYS_MAX),
            }
        }
    }
}

impl BackupManager {
    /// Queues a check of all data in all repositories.
    pub fn request_check(&self) -> Result<(), BackupError> {
        self.queue_request(|integrity| integrity.needs_full_check = true)
    }

    /// Queues the removal of the backups that cannot be restored.
    pub fn request_removal_of_damaged(&self) -> Result<(), BackupError> {
        self.queue_request(|integrity| {
            integrity.should_remove_damaged = !integrity.damaged_backups().is_empty();
            integrity.needs_assessment |= integrity.should_remove_damaged;
        })
    }

    fn queue_request(&self, change: impl Fn(&mut IntegrityState)) -> Result<(), BackupError> {
        self.ensure_settings_are_readable()?;
        if self.target_configs().is_empty() {
            return Err(BackupError::Disabled);
        }

        self.update_settings(|settings| {
            for repository in &mut settings.repositories {
                change(&mut repository.state.integrity);
            }
        })?;
        for activity in lock(&self.activity).values_mut() {
            activity
                .last_check
                .take_if(|last| matches!(last, LastCheck::Failed { .. }));
        }
        self.wake_backups.notify_one();
        Ok(())
    }

    /// Queues a check because restic failed in a way that suggests damage, unless damage is already reported.
    pub(super) fn suspect_damage_at(&self, target: &BackupDestination) {
        self.update_state_at(target, |state| {
            state.integrity.needs_full_check |= state.integrity.damage.is_none();
        });
        self.wake_backups.notify_one();
    }

    /// Like [`suspect_damage_at`](Self::suspect_damage_at), if a restore has read one of this host's own repositories.
    pub(super) fn suspect_damage(&self, source: &super::target::BackupTarget) {
        if let Some(setup) = self.setups().into_iter().find(|setup| setup.target == *source) {
            self.suspect_damage_at(setup.destination());
        }
    }

    fn last_check(&self, target: &BackupDestination) -> Option<LastCheck> {
        self.activity_at(target, |activity| activity.last_check.clone())
    }

    fn set_last_check(&self, target: &BackupDestination, check: Option<LastCheck>) {
        self.activity_at(target, |activity| activity.last_check = check);
    }

    pub(super) fn check_status(
        &self,
        target: &BackupDestination,
        integrity: &IntegrityState,
    ) -> RepositoryCheck {
        let is_queued = integrity.needs_full_check || integrity.needs_assessment;
        let (is_running, problem) = match self.last_check(target) {
            Some(LastCheck::Running) => (true, None),
            Some(LastCheck::Failed { error, .. }) => (false, Some(error)),
            Some(LastCheck::Finished(_)) | None => (is_queued, None),
        };
        RepositoryCheck {
            checked_at: integrity.checked_at,
            is_running,
            problem,
            damage: integrity.damage.clone(),
        }
    }

    pub(super) fn was_checked_recently(&self, target: &BackupDestination) -> bool {
        matches!(self.last_check(target), Some(LastCheck::Finished(at)) if at.elapsed() < CHECK_VALIDITY)
    }

    pub(super) fn failed_check_attempts(&self, target: &BackupDestination) -> u32 {
        match self.last_check(target) {
            Some(LastCheck::Failed { attempts, .. }) => attempts,
            _ => 0,
        }
    }

    fn is_waiting_to_retry(&self, target: &BackupDestination) -> bool {
        matches!(self.last_check(target), Some(LastCheck::Failed { at, .. }) if at.elapsed() < RETRY_DELAY)
    }

    fn record_failure(&self, target: &BackupDestination, attempts: u32, error: &BackupError) {
        let logged = error as &dyn std::error::Error;
        tracing::warn!(error = logged, "cannot check the backup repository");
        self.set_last_check(
            target,
            Some(LastCheck::Failed {
                at: Instant::now(),
                attempts: attempts.saturating_add(1),
                error: error.to_api(),
            }),
        );
    }

    /// Checks the repository if that is due, and repairs it. Returns whether every instance needs a new backup.
    pub(super) async fn check_if_due(&self, setup: &BackupSetup) -> bool {
        let target = setup.destination();
        let is_full = self.state_at(target).integrity.needs_full_check;
        let attempts = self.failed_check_attempts(target);
        let is_scheduled = attempts > 0 || (self.is_prune_due(target) && !self.was_checked_recently(target));
        if self.is_waiting_to_retry(target) || !(is_full || is_scheduled) {
            return false;
        }
        self.set_last_check(target, Some(LastCheck::Running));
        match self.check(setup, is_full).await {
            Ok(outcome) => {
                self.set_last_check(target, Some(LastCheck::Finished(Instant::now())));
                outcome == CheckOutcome::Repaired
            }
            // Another host is writing a backup. The check stays due, or counts as failed again.
            Err(error) if error.is_locked() && attempts == 0 => {
                self.set_last_check(target, None);
                false
            }
            Err(error) => {
                self.record_failure(target, attempts, &error);
                false
            }
        }
    }

    async fn check(&self, setup: &BackupSetup, is_full: bool) -> Result<CheckOutcome, BackupError> {
        self.ensure_repository_exists(&setup.target).await?;
        self.unlock_own(setup).await?;
        let subset = if is_full {
            DataSubset::ALL
        } else {
            let packs = setup.repository.file_ids(RepositoryFileKind::Pack).await?.len();
            next_subset(self.state_at(setup.destination()).integrity.last_subset, packs)
        };
        let outcome = self.find_and_repair(setup, subset).await?;
        self.update_state_at(setup.destination(), |stored| {
            let integrity = &mut stored.integrity;
            (integrity.checked_at, integrity.last_subset) = (Some(now()), Some(subset));
            // A full check requested during a scheduled check stays queued.
            integrity.needs_full_check &= !is_full && outcome != CheckOutcome::Repaired;
            integrity.needs_assessment = outcome != CheckOutcome::Clean;
            match (outcome, &mut integrity.damage) {
                (CheckOutcome::Repaired, Some(damage)) => {
                    damage.is_repaired = true;
                    for state in stored.instances.values_mut() {
                        state.needs_full_read = true;
                    }
                }
                (CheckOutcome::Clean, damage) => *damage = None,
                _ => {}
            }
        });
        if outcome == CheckOutcome::Repaired {
            self.activity_at(setup.destination(), |activity| activity.backup_failed_at.clear());
        }
        Ok(outcome)
    }

    async fn find_and_repair(
        &self,
        setup: &BackupSetup,
        mut subset: DataSubset,
    ) -> Result<CheckOutcome, BackupError> {
        let repository = &setup.repository;
        let integrity = self.state_at(setup.destination()).integrity;
        // An interrupted repair continues even if nothing is left to find.
        let mut outcome = match integrity.unrepaired_damage() {
            Some(_) => CheckOutcome::Repaired,
            None => CheckOutcome::Clean,
        };
        // Metadata first: reading a missing pack would make restic retry for minutes.
        if let Some(findings) = repository.check_integrity(None).await? {
            let is_known = !integrity.damaged_backups().is_empty() && findings.suspects.is_empty();
            if is_known && outcome == CheckOutcome::Clean {
                outcome = CheckOutcome::KnownDamage;
            } else {
                self.record_damage(setup, &findings);
                (outcome, subset) = (CheckOutcome::Repaired, DataSubset::ALL);
            }
            // Rebuild the index for known damage too, to pick up files that the administrator has restored.
            self.repair(repository, &repository.confirm_damage(&findings).await?)
                .await?;
        }
        while let Some(findings) = repository.check_integrity(Some(subset)).await? {
            if findings.suspects.is_empty() && outcome != CheckOutcome::Clean {
                break;
            }
            let damaged = repository.confirm_damage(&findings).await?;
            if damaged.is_empty() {
                return Err(BackupError::restic(&findings));
            }
            self.record_damage(setup, &findings);
            self.repair(repository, &damaged).await?;
            outcome = CheckOutcome::Repaired;
            // A disk that damaged one file has probably damaged others.
            if std::mem::replace(&mut subset, DataSubset::ALL) == DataSubset::ALL {
                break;
            }
        }
        Ok(outcome)
    }

    fn record_damage(&self, setup: &BackupSetup, findings: &ResticDiagnostics) {
        let reason = findings.reason();
        tracing::warn!(reason, "the backup repository is damaged");
        self.update_state_at(setup.destination(), |stored| {
            let integrity = &mut stored.integrity;
            integrity.damage = Some(RepositoryDamage {
                found_at: now(),
                reason,
                is_repaired: false,
                damaged_backups: integrity.damaged_backups().to_vec(),
            });
            integrity.needs_full_check = true;
            let problem = integrity.unrepaired_damage().map(|error| error.to_api());
            for state in stored.instances.values_mut() {
                state.last_error.clone_from(&problem);
            }
        });
    }

    async fn repair(
        &self,
        repository: &ResticRepository,
        damaged: &[RepositoryFile],
    ) -> Result<(), BackupError> {
        let _no_restore = self.restore_lock.lock().await;
        for file in damaged {
            self.locks.note_removal(std::slice::from_ref(&file.id));
            repository.quarantine(file).await?;
        }
        repository.rebuild_index().await
    }

    /// Updates the list of damaged backups if it is out of date, and removes them if the user asked for that.
    pub(super) async fn assess_if_due(&self, setup: &BackupSetup) {
        let target = setup.destination();
        let integrity = self.state_at(target).integrity;
        if !integrity.needs_assessment || self.is_waiting_to_retry(target) {
            return;
        }
        if let Err(error) = self.assess(setup, &integrity).await
            && !error.is_locked()
        {
            self.record_failure(target, self.failed_check_attempts(target), &error);
        }
    }

    async fn assess(&self, setup: &BackupSetup, previous: &IntegrityState) -> Result<(), BackupError> {
        let repository = &setup.repository;
        self.unlock_own(setup).await?;
        let mut damaged = Vec::new();
        if repository.check_integrity(None).await?.is_some() {
            for backup in repository.list(&self.owner()).await? {
                if !repository.is_complete(&backup.backup).await? {
                    damaged.push(backup);
                }
            }
        }
        if previous.should_remove_damaged {
            let _no_restore = self.restore_lock.lock().await;

            // Only the backups that were listed when the user asked go, and only if they are still damaged.
            let confirmed: Vec<BackupInfo>;
            (confirmed, damaged) = damaged
                .into_iter()
                .partition(|backup| previous.damaged_backups().contains(backup));
            let mut ids: Vec<String> = confirmed.into_iter().map(|backup| backup.backup).collect();

            // The hold of a damaged backup would fail every check in its place.
            for (hold, _) in repository.holds().await? {
                if !repository.is_complete(&hold).await? {
                    ids.push(hold);
                }
            }

            self.locks.note_removal(&ids);
            repository.forget(&ids).await?;
        }
        self.update_state_at(setup.destination(), |stored| {
            let integrity = &mut stored.integrity;
            integrity.should_remove_damaged &= !previous.should_remove_damaged;
            integrity.needs_assessment = integrity.should_remove_damaged;
            let is_resolved = previous.should_remove_damaged && damaged.is_empty();
            integrity
                .damage
                .take_if(|damage| is_resolved && damage.is_repaired);
            if let Some(damage) = &mut integrity.damage {
                damage.damaged_backups = damaged;
            }
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_repository_is_read_completely_every_day() {
        for packs in [0, 1, PACKS_PER_CHECK] {
            assert_eq!(next_subset(None, packs), DataSubset::ALL);
            assert_eq!(next_subset(Some(DataSubset::ALL), packs), DataSubset::ALL);
        }
    }

    #[test]
    fn rotation_covers_all_subsets_as_repository_grows() {
        let mut last = None;
        let days = (3..8).map(|size| {
            let subset = next_subset(last, size * PACKS_PER_CHECK);
            last = Some(subset);
            (subset.number, subset.count)
        });
        assert_eq!(days.collect::<Vec<_>>(), [(1, 3), (2, 3), (3, 3), (1, 6), (2, 6)]);
    }

    #[test]
    fn large_repository_is_read_within_a_month() {
        assert_eq!(next_subset(None, 1_000_000).count, ROTATION_DAYS_MAX);
    }
}
