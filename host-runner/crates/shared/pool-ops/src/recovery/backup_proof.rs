//! Whether a recovery has a backup to fall back on, and what restore tests and lock probes say about it.

use std::collections::BTreeSet;

use api::{Instance, LockedBackup, RepositoryStatus, RestoreTest, RestoreTestOutcome, Timestamp};
use uuid::Uuid;

use super::ObservedHost;
use super::model::PoolModel;
use super::report::{BackupGap, BackupObstacle, BackupProof, KeyGap, RecoveryOutcome};

/// Returns why an instance on `host` gets no backups that would outlive the host. `is_up` tells which others are up.
pub fn find_obstacle(
    model: &PoolModel<'_>,
    host: &ObservedHost,
    id: Uuid,
    is_up: impl Fn(Uuid) -> bool,
) -> Option<BackupObstacle> {
    let (instance, backups) = (model.instances.get(&id)?, host.backups.as_ref()?);
    let last = backups.instances.iter().find(|backup| backup.instance == id);

    // One good target suffices. Until the host has set up any of the instance's, its other ones stand in.
    let working = model.working_jobs(id, instance);
    let mut repositories = host.repositories();
    let is_used = |repository: &RepositoryStatus| working.iter().any(|job| job.target == repository.target);
    if repositories.iter().any(is_used) {
        repositories.retain(is_used);
    }
    repositories.retain(|repository| !repository.is_on_own_disk);
    let is_reachable = |repository: &RepositoryStatus| host.reach_of(repository).is_within(&is_up);

    if model.selecting_jobs(id, instance).is_empty() {
        Some(BackupObstacle::NotScheduled)
    } else if working.is_empty() {
        Some(BackupObstacle::TargetUnusable)
    } else if repositories.is_empty() {
        Some(BackupObstacle::SameDisk)
    } else if !repositories.iter().any(is_reachable) {
        Some(BackupObstacle::TargetDown)
    } else {
        last.filter(|last| last.taken_at.is_none() && last.problem.is_some())
            .map(|_| BackupObstacle::NeverSucceeded)
    }
}

/// Returns why the recovery key might not open the backups of the instances on `host`.
pub fn find_key_gap(host: &ObservedHost, saved_keys: Option<&BTreeSet<String>>) -> Option<KeyGap> {
    if saved_keys.is_some_and(|saved| host.recovery_keys().any(|key| !saved.contains(key))) {
        return Some(KeyGap::Unconfirmed);
    }
    (host.backups.as_ref()?.needs_earlier_key).then_some(KeyGap::EarlierKey)
}

/// Assesses the backup of an instance on `host`. Returns `None` if the host reports none.
pub fn assess(host: &ObservedHost, instance: &Instance, outcome: RecoveryOutcome) -> Option<BackupProof> {
    let mut backups = host.backups.as_ref()?.instances.iter();
    let tests = backups
        .find(|backup| backup.instance == instance.id)?
        .restore_test
        .as_ref()?;
    let last = tests.last.as_ref().map(|last| last.outcome);
    let has_failed = last.is_some_and(RestoreTestOutcome::is_failure);
    let is_restored = outcome == RecoveryOutcome::Restore;
    let is_only_copy = is_restored || (outcome == RecoveryOutcome::Stopped && instance.copy.is_none());
    let gap = match last {
        _ if has_failed => Some(BackupGap::TestFailed),
        _ if !is_only_copy => None,
        _ if tests.is_overdue => Some(BackupGap::TestOverdue),
        Some(RestoreTestOutcome::Passed) => None,
        Some(_) => Some(BackupGap::TestInconclusive),
        None => Some(BackupGap::Untested),
    };
    let passed = tests.last_passed.as_ref();
    Some(BackupProof {
        proven_at: passed.map(|test| test.started_at),
        back_after_s: passed.filter(|_| is_restored && !has_failed).and_then(duration_s),
        gap,
    })
}

/// Returns an instance's newest backup that any host has locked on a storage that is proven to enforce it.
pub fn newest_locked(hosts: &[ObservedHost], instance: Uuid, now: Timestamp) -> Option<LockedBackup> {
    let statuses = hosts
        .iter()
        .filter_map(|host| host.backups.as_ref()?.target_locks.as_ref());
    let proven = statuses.flatten().filter(|lock| lock.proven_at.is_some());

    proven
        .flat_map(|lock| &lock.backups)
        .filter(|backup| backup.instance == instance && backup.locked_until > now)
        .max_by_key(|backup| (backup.taken_at, backup.locked_until))
        .copied()
}

fn duration_s(test: &RestoreTest) -> Option<u32> {
    Some(test.restore_ms?.saturating_add(test.boot_ms?).div_ceil(1000))
}
