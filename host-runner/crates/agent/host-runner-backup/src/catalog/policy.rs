//! Collects what [retention](crate::retention) depends on, from the records of the pool.

use std::collections::{BTreeMap, BTreeSet};

use api::{BackupJob, Presence, RestoreTestOutcome, Schedule};
use uuid::Uuid;

use super::other_histories;
use super::store::StoredCatalog;
use super::tables::Mark;
use crate::BackupManager;
use crate::retention::{Fate, JobPolicy, Policy};
use crate::sys::clock::now;

impl BackupManager {
    pub(crate) async fn retention_policy(&self) -> Policy {
        let local = self.local_instances().await;
        let backed_up = self.catalog.instances();
        let catalog = self.catalog.store.get();
        let jobs = self.jobs();

        Policy {
            now: now(),
            expiry: catalog.shared.expiry.get("").copied(),
            jobs: (jobs.jobs.iter())
                .filter(|job| job.spec.host.is_none())
                .map(|job| (job.id, job_policy(job)))
                .collect(),
            deleted_jobs: jobs.deleted.iter().map(|job| (job.id, job.deleted_at)).collect(),
            hosts: self.host_policies(&jobs.jobs, &catalog),
            // The register learns of a restored instance a moment later than its host.
            fates: self.fates(backed_up.difference(&local).copied()),
            pinned: pinned(&catalog),
            tested: backed_up
                .iter()
                .filter_map(|id| self.last_tested_backup(*id))
                .collect(),
            adopted: adopted(&catalog),
        }
    }

    /// Returns those of the `instances` that the register records as lost or deleted.
    fn fates(&self, instances: impl Iterator<Item = Uuid>) -> BTreeMap<Uuid, Fate> {
        let register = &self.replication.cluster_network().instance_register;
        let Ok(pool) = self.host_info.cluster_config() else {
            // Any host may have been removed, and a lost instance keeps the most.
            return instances.map(|id| (id, Fate::Lost)).collect();
        };

        let fate = |id| match register.presence(id, &pool)? {
            Presence::Lost => Some(Fate::Lost),
            Presence::Deleted => {
                let at = register.get(id, &pool).and_then(|entry| entry.deleted_at);
                Some(Fate::Deleted { at })
            }
            // Absence is not deletion: only a record of one starts the expiry.
            Presence::Existing | Presence::Unknown => None,
        };
        instances.filter_map(|id| Some((id, fate(id)?))).collect()
    }

    fn last_tested_backup(&self, instance: Uuid) -> Option<String> {
        let mut tests = self.recorded_tests(instance).into_iter();
        tests
            .find(|recorded| recorded.test.outcome == RestoreTestOutcome::Passed)?
            .backup
    }

    /// Returns the policies of the jobs of single hosts, by host.
    fn host_policies(&self, jobs: &[BackupJob], catalog: &StoredCatalog) -> BTreeMap<Uuid, JobPolicy> {
        let mut policies = BTreeMap::new();

        // A 0.4.0 agent has settings in place of such a job, and reports only their retention and interval.
        for (host, history) in other_histories(catalog, self.replication.host_id()) {
            if let Some(retention) = history.own_retention
                && !catalog.removed_hosts.contains(&host)
            {
                let policy = JobPolicy {
                    retention,
                    schedule: Schedule::every_hours(history.own_interval_hours),
                    is_paused: false,
                };
                policies.insert(host, policy);
            }
        }

        // The job wins, because it can have been edited while its host was down.
        policies.extend(
            jobs.iter()
                .filter_map(|job| Some((job.spec.host?, job_policy(job)))),
        );
        policies
    }
}

fn job_policy(job: &BackupJob) -> JobPolicy {
    JobPolicy {
        retention: job.spec.retention,
        schedule: job.spec.schedule.clone(),
        is_paused: job.spec.is_paused,
    }
}

fn pinned(catalog: &StoredCatalog) -> BTreeSet<String> {
    let marks = catalog.shared.marks.iter();
    marks
        .filter(|(_, mark)| **mark == Mark::Pinned)
        .map(|(identity, _)| identity.clone())
        .collect()
}

fn adopted(catalog: &StoredCatalog) -> BTreeSet<String> {
    let listings = catalog.shared.repositories.values();
    listings
        .filter(|listing| catalog.shared.awaits_confirmation(listing))
        .flat_map(|listing| &listing.backups)
        .map(|backup| backup.identity().to_owned())
        .collect()
}
