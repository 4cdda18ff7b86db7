//! This host's persistent copy of the pool's remote targets and off-site copies.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{
    ApiError, DeletedBackupJob, Deletion, MergedByField as _, OffsiteCopy, OffsiteCopyRecord,
    OverruledChange, RemoteTargetList, RemoteTargetRecord, RemoteTargetSet,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::s3::S3Client;
use super::{RemoteStore, VersionedBucket, rules};
use crate::BackupError;
use crate::cluster::pool_scope::PoolScope;
use crate::cluster::replicated::{Replicated, ReplicatedState};
use crate::host::revision;
use crate::state::tombstones::Tombstones;
use crate::sys::fs::{FileError, remove_dir_if_exists};
use crate::sys::state_file::BackupClass;

const ACCESS_DIR: &str = "backups-access";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredTargets {
    #[serde(flatten)]
    scope: PoolScope,
    /// Known only to this host. See [`TargetRegistry::key_seed`].
    #[serde(default)]
    key_secret: Option<[u8; 32]>,
    #[serde(flatten)]
    set: RemoteTargetSet,
}

impl ReplicatedState for StoredTargets {
    type Shared = RemoteTargetSet;

    const FILE_NAME: &str = "backups-targets.json";
    const BACKUP_CLASS: BackupClass = BackupClass::Saved(api::PoolBackupPart::BackupTargets);

    fn shared(&self) -> RemoteTargetSet {
        self.set.clone()
    }

    fn merge(&mut self, incoming: RemoteTargetSet, tombstones: &Tombstones) -> Result<(), FileError> {
        let deletions = self.set.deleted.iter().chain(&incoming.deleted);
        let known = deletions.map(|deleted| deleted.id).collect();
        rules::merge(&mut self.set, incoming);
        tombstones.record_unlisted(known, self.set.deleted.iter().map(|deleted| deleted.id))
    }

    fn settle(&mut self, _: &Self, tombstones: &Tombstones) -> Result<(), FileError> {
        (self.set.targets).retain(|record| !tombstones.contains(record.target.id));
        (self.set.offsite_copies).retain(|record| !tombstones.contains(record.job));
        Ok(())
    }

    fn overruled_changes(&self) -> Vec<OverruledChange> {
        let of_targets = self
            .set
            .targets
            .iter()
            .flat_map(RemoteTargetRecord::overruled_changes);
        let of_copies = self
            .set
            .offsite_copies
            .iter()
            .flat_map(OffsiteCopyRecord::overruled_changes);
        let of_deleted = self.set.deleted.iter().flat_map(Deletion::overruled_changes);
        of_targets.chain(of_copies).chain(of_deleted).collect()
    }

    fn dismiss_overruled(&mut self) {
        self.set
            .targets
            .iter_mut()
            .for_each(RemoteTargetRecord::dismiss_overruled);
        self.set
            .offsite_copies
            .iter_mut()
            .for_each(OffsiteCopyRecord::dismiss_overruled);
        self.set.deleted.iter_mut().for_each(Deletion::dismiss_overruled);
    }

    fn follow_pool(&mut self, pool: Uuid, is_alone: bool) {
        if self.scope.follow(pool, is_alone) {
            self.set = RemoteTargetSet::default();
        }
    }
}

#[derive(Debug)]
pub struct TargetRegistry {
    store: Replicated<StoredTargets>,
    access_dir: PathBuf,
}

impl TargetRegistry {
    /// Loads the registry, and removes the keys that the processes of a killed agent have left behind.
    pub fn open(state_dir: &Path, tombstones: &Arc<Tombstones>) -> Self {
        let access_dir = state_dir.join(ACCESS_DIR);
        if let Err(error) = remove_dir_if_exists(&access_dir) {
            tracing::warn!(%error, "cannot remove the key files of earlier backup processes");
        }
        Self {
            store: Replicated::open(state_dir, tombstones),
            access_dir,
        }
    }

    pub(super) fn access_dir(&self) -> &Path {
        &self.access_dir
    }

    /// Returns everything, including the secrets.
    pub(crate) fn set(&self) -> RemoteTargetSet {
        self.store.shared()
    }

    pub(crate) fn digest(&self) -> String {
        self.store.digest()
    }

    pub(super) fn was_deleted(&self, id: Uuid) -> bool {
        let is_listed = self
            .store
            .state()
            .set
            .deleted
            .iter()
            .any(|deleted| deleted.id == id);
        is_listed || self.store.tombstones().contains(id)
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
        let stored = self.store.state();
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

    /// Returns the bucket of an S3 target.
    pub fn bucket(&self, id: Uuid) -> Result<VersionedBucket, BackupError> {
        let record = self.record(id)?;
        let name = record.target.spec.name;
        let Some(settings) = &record.target.spec.s3 else {
            return Err(BackupError::NotABucket { target: name });
        };

        let client = S3Client::new(settings, &record.secret).map_err(|error| error.at(&name))?;
        Ok(VersionedBucket { name, client })
    }

    pub fn offsite_copy(&self, job: Uuid) -> Option<OffsiteCopy> {
        let stored = self.store.state();
        let record = stored.set.offsite_copies.iter().find(|record| record.job == job);
        record?.copy.clone()
    }

    /// Returns the seed of the SSH key that a target gets if this host creates it. The key is derived, so that the
    /// user can install it before the target is saved, with nothing to store or expire for an abandoned draft.
    pub(super) fn key_seed(&self, target: Uuid) -> Result<[u8; 32], FileError> {
        let mut secret: [u8; 32] = rand::random();
        self.store.update(|stored| {
            secret = *stored.key_secret.get_or_insert(secret);
            Ok(())
        })?;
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
        self.store.update(|stored| {
            // Before the merge, so that they cannot push the copies of other jobs over its limit.
            for copies in [&mut stored.set.offsite_copies, &mut incoming.offsite_copies] {
                copies.retain(|record| deleted_jobs.iter().all(|deleted| deleted.id != record.job));
            }
            stored.merge(incoming, self.store.tombstones())
        })
    }

    pub fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.store.overruled_changes()
    }

    pub fn dismiss_overruled(&self) -> Result<(), ApiError> {
        self.store.dismiss_overruled()
    }

    /// Records the host's current pool. Like the jobs, the targets of a pool that the host has left are discarded
    /// before they can spread to another one.
    pub fn follow_pool(&self, pool: Uuid, is_alone: bool) -> Result<bool, FileError> {
        self.store.follow_pool(pool, is_alone)
    }
}

#[cfg(test)]
mod tests {
    use api::{DeletedRemoteTarget, RemoteTarget, RemoteTargetSpec};

    use super::*;
    use crate::cluster::replicated::testing::{Sample, check_replication, time_of};

    impl Sample for StoredTargets {
        const MANY_DELETIONS: u32 = 1_001;

        fn entry(id: Uuid, version: u32, content: u32) -> RemoteTargetSet {
            let spec = RemoteTargetSpec {
                name: format!("vault {content}"),
                s3: Some(rules::tests::bucket()),
                sftp: None,
            };
            let changed_at = time_of(version);
            let (target, secret) = (RemoteTarget { id, spec, changed_at }, "secret".to_owned());
            RemoteTargetSet {
                targets: vec![RemoteTargetRecord {
                    target,
                    secret,
                    field_versions: None,
                }],
                ..RemoteTargetSet::default()
            }
        }

        fn deletions(ids: &[Uuid], version: u32) -> RemoteTargetSet {
            let deleted_at = time_of(version);
            let deleted = ids.iter().map(|&id| DeletedRemoteTarget {
                id,
                deleted_at,
                field_versions: None,
            });
            RemoteTargetSet {
                deleted: deleted.collect(),
                ..RemoteTargetSet::default()
            }
        }

        fn has_entry(&self, id: Uuid) -> bool {
            self.set.targets.iter().any(|record| record.target.id == id)
        }
    }

    #[test]
    fn targets_are_replicated() {
        check_replication::<StoredTargets>();
    }
}
