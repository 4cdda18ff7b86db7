//! This host's persistent copy of the pool's backup jobs.

use std::collections::BTreeSet;

use api::{BACKUP_JOBS_MAX, BackupJob, BackupJobSet, Deletion, MergedByField as _, OverruledChange};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{job_rules, recovery_key};
use crate::cluster::pool_scope::PoolScope;
use crate::cluster::replicated::ReplicatedState;
use crate::state::tombstones::Tombstones;
use crate::sys::fs::FileError;
use crate::sys::state_file::BackupClass;

/// Bounds what other hosts can add. It exceeds the limit for creating jobs, so that hosts which created jobs
/// while they were apart still converge.
const STORED_JOBS_MAX: usize = 4 * BACKUP_JOBS_MAX;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredJobs {
    #[serde(flatten)]
    scope: PoolScope,
    #[serde(flatten)]
    set: BackupJobSet,
}

/// Keeps one job of each single host, and the first [`STORED_JOBS_MAX`] of the others.
fn apply_limits(jobs: &mut Vec<BackupJob>) {
    let mut hosts = BTreeSet::new();
    let mut pool_jobs = 0;

    jobs.retain(|job| {
        if let Some(host) = job.spec.host {
            return hosts.insert(host);
        }
        pool_jobs += 1;
        pool_jobs <= STORED_JOBS_MAX
    });
}

impl StoredJobs {
    /// Drops jobs without recording a deletion, so that they can come back.
    pub fn retain(&mut self, keep: impl FnMut(&BackupJob) -> bool) {
        self.set.jobs.retain(keep);
    }
}

impl ReplicatedState for StoredJobs {
    type Shared = BackupJobSet;

    const FILE_NAME: &str = "backups-jobs.json";
    const BACKUP_CLASS: BackupClass = BackupClass::Saved(api::PoolBackupPart::BackupJobs);

    fn shared(&self) -> BackupJobSet {
        self.set.clone()
    }

    fn merge(&mut self, mut incoming: BackupJobSet, tombstones: &Tombstones) -> Result<(), FileError> {
        apply_limits(&mut incoming.jobs);
        incoming.jobs.retain(|job| {
            let result = job_rules::validate(&job.spec, &job.recovery_key);
            result
                .inspect_err(|error| tracing::warn!(job = %job.id, %error, "ignoring an invalid backup job"))
                .is_ok()
        });
        incoming.key_rotation = incoming.key_rotation.filter(|rotation| {
            recovery_key::parse_public(&rotation.recovery_key)
                .inspect_err(|error| tracing::warn!(%error, "ignoring an invalid recovery key rotation"))
                .is_ok()
        });
        let deletions = self.set.deleted.iter().chain(&incoming.deleted);
        let known = deletions.map(|deleted| deleted.id).collect();
        self.set.merge(incoming);
        tombstones.record_unlisted(known, self.set.deleted.iter().map(|deleted| deleted.id))
    }

    fn settle(&mut self, _: &Self, tombstones: &Tombstones) -> Result<(), FileError> {
        self.set.jobs.retain(|job| !tombstones.contains(job.id));
        apply_limits(&mut self.set.jobs);
        Ok(())
    }

    fn overruled_changes(&self) -> Vec<OverruledChange> {
        let of_jobs = self.set.jobs.iter().flat_map(BackupJob::overruled_changes);
        let of_deleted = self.set.deleted.iter().flat_map(Deletion::overruled_changes);
        of_jobs.chain(of_deleted).collect()
    }

    fn dismiss_overruled(&mut self) {
        self.set.jobs.iter_mut().for_each(BackupJob::dismiss_overruled);
        self.set.deleted.iter_mut().for_each(Deletion::dismiss_overruled);
    }

    /// A host that has left a pool keeps its jobs while it is alone, so that its instances are still backed up.
    /// The job of a single host belongs to that host, in whichever pool it is.
    fn follow_pool(&mut self, pool: Uuid, is_alone: bool) {
        if self.scope.follow(pool, is_alone) {
            tracing::warn!("discarding the backup jobs of the pool that this host has left");
            self.retain(|job| job.spec.host.is_some());
            self.set = std::mem::take(&mut self.set.jobs).into();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::{DeletedBackupJob, Timestamp};

    use super::*;
    use crate::cluster::replicated::Replicated;
    use crate::cluster::replicated::testing::{Sample, check_replication, time_of};

    /// Returns whether the registry's contents survive a series of pools, with a restart before each.
    fn survives(pools: &[(u128, bool)]) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let deleted = DeletedBackupJob {
            id: Uuid::nil(),
            deleted_at: Timestamp::default(),
            field_versions: None,
        };
        let set = BackupJobSet {
            deleted: vec![deleted],
            ..BackupJobSet::default()
        };
        let open = || Replicated::<StoredJobs>::open(dir.path(), &Arc::new(Tombstones::open(dir.path())));
        open().merge(set.clone()).unwrap();
        for &(pool, is_alone) in pools {
            open().follow_pool(Uuid::from_u128(pool), is_alone).unwrap();
        }
        open().shared() == set
    }

    #[test]
    fn jobs_are_discarded_only_when_a_removed_host_joins_another_pool() {
        let (alone, shared) = (|pool: u128| (pool, true), |pool: u128| (pool, false));
        assert!(survives(&[alone(1), shared(2)]), "single host joins");
        assert!(survives(&[shared(1), alone(1), shared(2)]), "last member joins");
        assert!(survives(&[shared(1), alone(2)]), "removed");
        assert!(survives(&[shared(1), alone(2), shared(1)]), "added again");
        assert!(!survives(&[shared(1), alone(2), shared(3)]));
        assert!(!survives(&[shared(1), alone(2), shared(2)]));
    }

    #[test]
    fn job_of_a_single_host_outlasts_the_limit_and_a_change_of_pools() {
        let dir = tempfile::tempdir().unwrap();
        let store = Replicated::<StoredJobs>::open(dir.path(), &Arc::new(Tombstones::open(dir.path())));
        let ids = || -> Vec<u128> { store.shared().jobs.iter().map(|job| job.id.as_u128()).collect() };

        let pool_jobs = (0..200).map(|id| job_rules::tests::job(id, "/a"));
        let mut jobs: Vec<BackupJob> = pool_jobs.chain([job_rules::tests::host_job(999, "/a")]).collect();
        let key = recovery_key::generate().public;
        for job in &mut jobs {
            job.recovery_key.clone_from(&key);
        }
        store.merge(jobs.into()).unwrap();
        assert_eq!((ids().len(), ids().pop()), (STORED_JOBS_MAX + 1, Some(999)));

        StoredJobs::change_pools(&store);
        assert_eq!(ids(), [999]);
    }

    impl Sample for StoredJobs {
        const MANY_DELETIONS: u32 = 1_001;

        fn entry(id: Uuid, version: u32, content: u32) -> BackupJobSet {
            let mut job = job_rules::tests::job(id.as_u128(), &format!("/mnt/backups-{content}"));
            job.changed_at = time_of(version);
            job.recovery_key = age::x25519::Identity::generate().to_public().to_string();
            BackupJobSet {
                jobs: vec![job],
                ..BackupJobSet::default()
            }
        }

        fn deletions(ids: &[Uuid], version: u32) -> BackupJobSet {
            let deleted_at = time_of(version);
            let deleted = ids.iter().map(|&id| DeletedBackupJob {
                id,
                deleted_at,
                field_versions: None,
            });
            BackupJobSet {
                deleted: deleted.collect(),
                ..BackupJobSet::default()
            }
        }

        fn has_entry(&self, id: Uuid) -> bool {
            self.set.jobs.iter().any(|job| job.id == id)
        }
    }

    #[test]
    fn jobs_are_replicated() {
        check_replication::<StoredJobs>();
    }
}
