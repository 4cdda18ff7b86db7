//! This host's persistent copy of the pool's backup jobs.

use std::path::Path;
use std::sync::Mutex;

use api::{BACKUP_JOBS_MAX, BackupJobSet};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{job_rules, lock, recovery_key};
use crate::cluster::pool_scope::PoolScope;
use crate::sys::fs::FileError;
use crate::sys::state_file::{OnCorruption, StateFile};

const FILE: &str = "backups-jobs.json";
const VERSION: u32 = 1;
/// Bounds what other hosts can add. It exceeds the limit for creating jobs, so that hosts which created jobs
/// while they were apart still converge.
const STORED_JOBS_MAX: usize = 4 * BACKUP_JOBS_MAX;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredJobs {
    version: u32,
    #[serde(flatten)]
    scope: PoolScope,
    #[serde(flatten)]
    set: BackupJobSet,
}

#[derive(Debug)]
pub struct JobRegistry {
    file: StateFile<StoredJobs>,
    stored: Mutex<StoredJobs>,
}

impl JobRegistry {
    pub fn open(state_dir: &Path) -> Self {
        // A corrupt file can be set aside, because the other hosts have the jobs too.
        let file = StateFile::<StoredJobs>::new(state_dir.join(FILE), VERSION, OnCorruption::SetAside);
        Self {
            stored: Mutex::new(file.load_or_log().unwrap_or_default()),
            file,
        }
    }

    pub fn get(&self) -> BackupJobSet {
        lock(&self.stored).set.clone()
    }

    /// Merges the valid parts of `incoming`. Returns whether the registry changed.
    pub fn merge(&self, mut incoming: BackupJobSet) -> Result<bool, FileError> {
        incoming.jobs.truncate(STORED_JOBS_MAX);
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
        self.update(|stored| {
            stored.set.merge(incoming);
            stored.set.jobs.truncate(STORED_JOBS_MAX);
        })
    }

    /// Records the host's current pool. A host that has left a pool keeps its jobs while it is alone, so that its
    /// instances are still backed up, and discards them before they can spread to another pool. Returns whether
    /// the registry changed.
    pub fn follow_pool(&self, pool: Uuid, is_alone: bool) -> Result<bool, FileError> {
        self.update(|stored| {
            if stored.scope.follow(pool, is_alone) {
                tracing::warn!("discarding the backup jobs of the pool that this host has left");
                stored.set = BackupJobSet::default();
            }
        })
    }

    fn update(&self, change: impl FnOnce(&mut StoredJobs)) -> Result<bool, FileError> {
        let mut stored = lock(&self.stored);
        let mut changed = stored.clone();
        change(&mut changed);
        if changed == *stored {
            return Ok(false);
        }
        changed.version = VERSION;
        self.file.save(&changed)?;
        *stored = changed;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use api::{DeletedBackupJob, Timestamp};

    use super::*;

    /// Returns whether the registry's contents survive a series of pools, with a restart before each.
    fn survives(pools: &[(u128, bool)]) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let deleted = DeletedBackupJob {
            id: Uuid::nil(),
            deleted_at: Timestamp::default(),
        };
        let set = BackupJobSet {
            deleted: vec![deleted],
            ..BackupJobSet::default()
        };
        let open = || JobRegistry::open(dir.path());
        open().merge(set.clone()).unwrap();
        for &(pool, is_alone) in pools {
            open().follow_pool(Uuid::from_u128(pool), is_alone).unwrap();
        }
        open().get() == set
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
}
