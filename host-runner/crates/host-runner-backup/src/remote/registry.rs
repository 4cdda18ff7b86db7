//! This host's persistent copy of the pool's remote targets and off-site copies.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use api::{DeletedBackupJob, OffsiteCopy, RemoteTargetList, RemoteTargetRecord, RemoteTargetSet};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{RemoteStore, rules};
use crate::cluster::pool_scope::PoolScope;
use crate::host::revision;
use crate::sys::fs::{FileError, remove_dir_if_exists};
use crate::sys::state_file::{OnCorruption, StateFile};
use crate::{BackupError, lock};

const FILE: &str = "backups-targets.json";
const VERSION: u32 = 1;
const ACCESS_DIR: &str = "backups-access";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredTargets {
    version: u32,
    #[serde(flatten)]
    scope: PoolScope,
    /// Known only to this host. See [`TargetRegistry::key_seed`].
    #[serde(default)]
    key_secret: Option<[u8; 32]>,
    #[serde(flatten)]
    set: RemoteTargetSet,
}

pub struct TargetRegistry {
    file: StateFile<StoredTargets>,
    stored: Mutex<StoredTargets>,
    access_dir: PathBuf,
}

impl fmt::Debug for TargetRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TargetRegistry").finish_non_exhaustive()
    }
}

impl TargetRegistry {
    /// Loads the registry, and removes the keys that the processes of a killed agent have left behind.
    pub fn open(state_dir: &Path) -> Self {
        let access_dir = state_dir.join(ACCESS_DIR);
        if let Err(error) = remove_dir_if_exists(&access_dir) {
            tracing::warn!(%error, "cannot remove the key files of earlier backup processes");
        }
        // A corrupt file can be set aside, because the other hosts have the targets too.
        let file = StateFile::<StoredTargets>::new(state_dir.join(FILE), VERSION, OnCorruption::SetAside);
        Self {
            stored: Mutex::new(file.load_or_log().unwrap_or_default()),
            file,
            access_dir,
        }
    }

    pub(super) fn access_dir(&self) -> &Path {
        &self.access_dir
    }

    /// Returns everything, including the secrets.
    pub(super) fn set(&self) -> RemoteTargetSet {
        lock(&self.stored).set.clone()
    }

    /// Returns the targets without their secrets. The revision does not depend on those, but a new secret changes
    /// its target's `changed_at`.
    pub fn list(&self) -> RemoteTargetList {
        let set = self.set();
        let targets: Vec<_> = set.targets.into_iter().map(|record| record.target).collect();
        RemoteTargetList {
            revision: revision(&(&targets, set.deleted, set.offsite_copies)).unwrap_or_default(),
            targets,
        }
    }

    pub(super) fn record(&self, id: Uuid) -> Result<RemoteTargetRecord, BackupError> {
        let stored = lock(&self.stored);
        let record = stored.set.targets.iter().find(|record| record.target.id == id);
        record.cloned().ok_or(BackupError::NoSuchTarget { id })
    }

    /// Returns the name of a target.
    pub fn name(&self, id: Uuid) -> Result<String, BackupError> {
        Ok(self.record(id)?.target.spec.name)
    }

    pub fn store(&self, id: Uuid) -> Result<RemoteStore, BackupError> {
        let record = self.record(id)?;
        RemoteStore::new(&record.target.spec, &record.secret, &self.access_dir)
    }

    pub fn offsite_copy(&self, job: Uuid) -> Option<OffsiteCopy> {
        let stored = lock(&self.stored);
        let record = stored.set.offsite_copies.iter().find(|record| record.job == job);
        record?.copy.clone()
    }

    /// Returns the seed of the SSH key that a target gets if this host creates it. The key is derived, so that the
    /// user can install it before the target is saved, with nothing to store or expire for an abandoned draft.
    pub(super) fn key_seed(&self, target: Uuid) -> Result<[u8; 32], FileError> {
        let mut secret: [u8; 32] = rand::random();
        self.update(|stored| secret = *stored.key_secret.get_or_insert(secret))?;
        Ok(Sha256::new()
            .chain_update(secret)
            .chain_update(target.as_bytes())
            .finalize()
            .into())
    }

    /// Merges the valid parts of `incoming`, and drops the off-site copies of deleted jobs. Returns whether the
    /// registry changed.
    pub(super) fn merge(
        &self,
        mut incoming: RemoteTargetSet,
        deleted_jobs: &[DeletedBackupJob],
    ) -> Result<bool, FileError> {
        self.update(|stored| {
            // Before the merge, so that they cannot push the copies of other jobs over its limit.
            for copies in [&mut stored.set.offsite_copies, &mut incoming.offsite_copies] {
                copies.retain(|record| deleted_jobs.iter().all(|deleted| deleted.id != record.job));
            }
            rules::merge(&mut stored.set, incoming);
        })
    }

    /// Records the host's current pool. Like the jobs, the targets of a pool that the host has left are discarded
    /// before they can spread to another one.
    pub fn follow_pool(&self, pool: Uuid, is_alone: bool) -> Result<bool, FileError> {
        self.update(|stored| {
            if stored.scope.follow(pool, is_alone) {
                stored.set = RemoteTargetSet::default();
            }
        })
    }

    fn update(&self, change: impl FnOnce(&mut StoredTargets)) -> Result<bool, FileError> {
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
