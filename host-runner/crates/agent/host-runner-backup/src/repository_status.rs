//! The status and the health problems of this host's repositories.

use std::collections::{BTreeMap, BTreeSet};

use api::{BackupDestination, Problem, RepositoryCheck, RepositoryStatus, Timestamp};
use uuid::Uuid;

use super::BackupManager;
use super::job_rules::{self, Schedules};
use super::settings::{InstanceBackupState, OwnRepository, RepositoryState};
use crate::sys::clock::now;

/// Returns one check that shows the worst of all, so that a client that knows of one repository misses no damage.
pub fn combine_checks(checks: impl Iterator<Item = RepositoryCheck>) -> Option<RepositoryCheck> {
    checks.reduce(|first, other| {
        let damage = first
            .damage
            .into_iter()
            .chain(other.damage)
            .reduce(|mut all, more| {
                all.is_repaired &= more.is_repaired;
                all.damaged_backups.extend(more.damaged_backups);
                all
            });

        RepositoryCheck {
            checked_at: first.checked_at.min(other.checked_at),
            is_running: first.is_running || other.is_running,
            problem: first.problem.or(other.problem),
            damage,
        }
    })
}

fn count(items: usize) -> u32 {
    u32::try_from(items).unwrap_or(u32::MAX)
}

impl BackupManager {
    pub(super) fn repository_status(
        &self,
        repository: &OwnRepository,
        last_backups: BTreeMap<Uuid, Timestamp>,
    ) -> RepositoryStatus {
        let target = &repository.config.destination;
        let prune_failure = self.activity_at(target, |activity| activity.prune_failure.clone());

        RepositoryStatus {
            target: target.clone(),
            is_on_own_disk: repository.state.is_on_own_disk,
            check: self.check_status(target, &repository.state.integrity),
            prune_problem: prune_failure.map(|failure| failure.error),
            last_backups,
        }
    }

    /// Returns the damage, the overdue backups and the failing prunes at one target.
    pub(super) fn problems_at(&self, target: &BackupDestination, schedules: &Schedules) -> Vec<Problem> {
        let state = self.state_at(target);
        let folder = self.target_name(target);
        let mut problems = Vec::new();

        if let Some(damage) = &state.integrity.damage {
            problems.push(Problem::BackupsDamaged {
                folder: folder.clone(),
                backups: count(damage.damaged_backups.len()),
            });
        }

        let overdue = self.failing_and_overdue(target, &state, schedules);
        if !overdue.is_empty() {
            problems.push(Problem::BackupsLate {
                folder: folder.clone(),
                instances: count(overdue.len()),
            });
        }

        // Failing checks also block pruning.
        let prune_failure = self.activity_at(target, |activity| activity.prune_failure.clone());
        if self.failed_check_attempts(target) > 1 || prune_failure.is_some_and(|failure| failure.attempts > 1)
        {
            problems.push(Problem::BackupsStay { folder });
        }
        problems
    }

    /// Returns the instances that have missed a job's previous run, and have not succeeded in the open one either.
    fn failing_and_overdue(
        &self,
        target: &BackupDestination,
        state: &RepositoryState,
        schedules: &Schedules,
    ) -> BTreeSet<Uuid> {
        let now = now();
        let mut overdue = BTreeSet::new();

        for job in schedules.jobs.iter().filter(|job| job.spec.target == *target) {
            let run = job_rules::scheduled_run(job, now);
            let Some((run, deadline)) = run.zip(job_rules::overdue_before(job, now)) else {
                continue;
            };

            let is_target_unusable = self.target_problem(job).is_some();
            let is_overdue = |id: &Uuid| {
                let instance = state.instances.get(id);
                let has_failed =
                    is_target_unusable || instance.is_some_and(|state| state.last_error.is_some());
                let taken_at = instance.and_then(InstanceBackupState::last_taken_at);
                has_failed && job_rules::unless_in_future(taken_at, now) < Some(deadline)
            };

            let unfinished: Vec<Uuid> = self
                .run_store
                .read(|history| history.unfinished(run).map(|result| result.instance).collect());
            overdue.extend(unfinished.into_iter().filter(is_overdue));
        }
        overdue
    }
}

#[cfg(test)]
mod tests {
    use api::RepositoryDamage;

    use super::*;

    #[test]
    fn sound_repository_hides_neither_the_damage_nor_the_missing_check_of_another() {
        let sound = RepositoryCheck {
            checked_at: Some(Timestamp::default()),
            ..RepositoryCheck::default()
        };
        let damaged = |is_repaired| RepositoryCheck {
            damage: Some(RepositoryDamage {
                found_at: Timestamp::default(),
                reason: "pack is missing".to_owned(),
                is_repaired,
                damaged_backups: Vec::new(),
            }),
            ..RepositoryCheck::default()
        };

        let combined = combine_checks([sound, damaged(true), damaged(false)].into_iter());
        assert_eq!(combined, Some(damaged(false)));
    }
}
