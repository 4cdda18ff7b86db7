//! Finds what a user should know before the restore of a pool.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    BackupDestination, BackupJobSet, PlannedRestore, PoolBackupPart, PoolRestorePlan, PoolRestoreScope,
    PoolRestoreWarning, PoolRestoreWarningKind as Kind, RestoreStanding, Service, UserSet,
};
use uuid::Uuid;

use super::hosts::HostSurvey;
use super::source::SourceContents;
use crate::pool_backup::RecoveredSettings;
use crate::target::{BackupTarget, TargetState};
use crate::{BackupManager, configured_target, ensure_is_mounted};

/// Returns a warning about some hosts, jobs or instances, unless there are none.
pub fn warning_about(kind: Kind, names: impl IntoIterator<Item = String>) -> Option<PoolRestoreWarning> {
    let names: Vec<String> = names.into_iter().collect();
    (!names.is_empty()).then_some(PoolRestoreWarning { kind, names })
}

fn warning_if(kind: Kind, applies: bool) -> Option<PoolRestoreWarning> {
    applies.then_some(PoolRestoreWarning {
        kind,
        names: Vec::new(),
    })
}

fn lock_point_warnings(source: &SourceContents) -> [Option<PoolRestoreWarning>; 3] {
    let mut unconfirmed = Vec::new();
    let mut rekeyed = Vec::new();
    let mut outdated = Vec::new();

    for opened in source.repositories.values() {
        if let BackupTarget::Locked {
            point,
            unlocked_by,
            has_doubtful_successor,
            ..
        } = &opened.target
        {
            unconfirmed.extend((!point.info.is_date_confirmed).then(|| opened.owner.name.clone()));
            outdated.extend(has_doubtful_successor.then(|| opened.owner.name.clone()));
            rekeyed.extend((point != unlocked_by).then(|| opened.owner.name.clone()));
        }
    }
    [
        warning_about(Kind::DateUnconfirmed, unconfirmed),
        warning_about(Kind::OtherRecoveryKey, rekeyed),
        warning_about(Kind::LockPointsSkipped, outdated),
    ]
}

/// Returns the names of the `saved` objects that another of the `present` ones has.
fn shared_names(
    saved: impl IntoIterator<Item = (Uuid, String)>,
    present: impl IntoIterator<Item = (Uuid, String)>,
) -> BTreeSet<String> {
    let present: BTreeMap<String, Uuid> = present.into_iter().map(|(id, name)| (name, id)).collect();

    let shared = saved
        .into_iter()
        .filter(|(id, name)| present.get(name).is_some_and(|other| other != id));
    shared.map(|(_, name)| name).collect()
}

impl BackupManager {
    pub(super) async fn restore_warnings(
        &self,
        plan: &PoolRestorePlan,
        source: &SourceContents,
        hosts: &HostSurvey,
    ) -> Vec<PoolRestoreWarning> {
        let is_unrecorded = |entry: &&PlannedRestore| entry.standing == RestoreStanding::Unrecorded;
        let unrecorded = plan.instances.iter().filter(is_unrecorded);
        let unusable = hosts
            .snapshots
            .iter()
            .map(|snapshot| &snapshot.host)
            .filter(|host| !host.witness && !hosts.reaches_backups(host.id));
        let mut warnings = vec![
            warning_about(Kind::MissingRepositories, source.missing_repositories.clone()),
            warning_about(Kind::UnreadableSettings, source.missing_copies.clone()),
            warning_about(Kind::DeletionsUnknown, unrecorded.map(|entry| entry.name.clone())),
            warning_if(
                Kind::NewAddresses,
                plan.pool.as_ref().is_some_and(|pool| !pool.is_joined),
            ),
            warning_about(
                Kind::UnusableHosts,
                unusable.map(|host| self.replication.host_name(host.id)),
            ),
        ];

        warnings.extend(lock_point_warnings(source));

        let mut jobs = self.jobs();
        let mut restores_host_job = false;
        if let Some(pool) = source
            .pool
            .as_ref()
            .filter(|_| plan.scope != PoolRestoreScope::Instances)
        {
            jobs.merge(source.settings.jobs());
            restores_host_job = !source.settings.host_jobs().is_empty();
            warnings.push(warning_if(Kind::OlderFormat, pool.destinations.is_empty()));
            warnings.push(warning_about(Kind::TargetMoved, source.moved_jobs.clone()));
            warnings.push(warning_about(
                Kind::NamesTaken,
                self.taken_names(&source.settings),
            ));
        }

        let mut stranded = Vec::new();
        // The folder of another host's own job need not exist on this one.
        for job in jobs
            .jobs
            .iter()
            .filter(|job| job.spec.covers_host(self.replication.host_id()))
        {
            if self.is_target_gone(&job.spec.target, hosts).await {
                stranded.push(job.spec.name.clone());
            }
        }
        warnings.push(warning_about(Kind::TargetMissing, stranded));
        warnings.push(warning_if(
            Kind::NoBackupJob,
            !restores_host_job && jobs.jobs.iter().all(|job| job.spec.is_paused),
        ));
        warnings.into_iter().flatten().collect()
    }

    /// Returns the names that restored objects share with others of their kind in this pool. A restore merges by ID.
    fn taken_names(&self, saved: &RecoveredSettings) -> BTreeSet<String> {
        let jobs = |set: BackupJobSet| set.jobs.into_iter().map(|job| (job.id, job.spec.name));
        let mut taken = shared_names(jobs(saved.jobs()), jobs(self.jobs()));

        let services = |list: Vec<Service>| {
            let live = list.into_iter().filter(|service| !service.ended);
            live.map(|service| (service.id, service.spec.name))
        };
        taken.extend(shared_names(
            services(saved.services()),
            services(self.pool.services.list()),
        ));

        let users = |set: UserSet| {
            set.users
                .into_iter()
                .map(|record| (record.user.id, record.user.spec.name))
        };
        let saved_users = saved.copies(PoolBackupPart::Users).into_iter().flat_map(users);
        taken.extend(shared_names(saved_users, users(self.users.registry.user_set())));

        taken
    }

    /// A remote target counts as present, because its credentials may not be restored yet.
    async fn is_target_gone(&self, destination: &BackupDestination, hosts: &HostSurvey) -> bool {
        if let Some(host) = destination.machine {
            return !hosts.is_reachable(host);
        }
        if destination.remote_target().is_some() {
            return false;
        }
        let state = self
            .probe_target(&configured_target(destination, self.replication.host_id()))
            .await;
        matches!(state, Ok(TargetState::DirectoryMissing) | Err(_))
            || ensure_is_mounted(destination).await.is_err()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_shared_only_with_another_object() {
        let objects = |list: [(u128, &str); 3]| list.map(|(id, name)| (Uuid::from_u128(id), name.to_owned()));
        let saved = objects([(1, "nightly"), (2, "back-already"), (3, "weekly")]);
        let present = objects([(4, "nightly"), (2, "back-already"), (5, "hourly")]);

        assert_eq!(Vec::from_iter(shared_names(saved, present)), ["nightly"]);
    }
}
