//! Keeps a takeover that no lease covers from running an instance on shared storage twice.
//!
//! The owner may be cut off from its peers and still reach the storage, so the storage arbitrates: its heartbeats show
//! whether the owner runs anything, and a claim beside the disks tells the owner and other hosts of the takeover.

use std::path::PathBuf;

use api::{OwnershipClaim, ReplicaOffer};
use uuid::Uuid;

use super::shared_replica::{claim_disks, release_disks};
use super::shared_storage::offered_shared_disks;
use super::{ReplicationError, ReplicationManager};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::storage::pools::{STORAGE_HEARTBEAT_TIMEOUT, read_heartbeat};
use crate::sys::blocking::spawn_blocking_thread;

/// An owner's heartbeat on each storage that it shares with this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageHeartbeats {
    owner: Uuid,
    storages: Vec<String>,
    values: Vec<Option<Vec<u8>>>,
}

impl StorageHeartbeats {
    /// Returns the heartbeats of a replica's owner if they stand still, and `None` if the two hosts share no storage.
    pub async fn wait_until_stopped(files: &InstanceFiles, offer: &ReplicaOffer) -> Option<Self> {
        let groups = offered_shared_disks(offer);
        let storages = groups
            .iter()
            .filter_map(|group| files.shared_pool_name(group.files.storage));
        let storages = Some(storages.collect::<Vec<_>>()).filter(|storages| !storages.is_empty())?;

        let before = Self::read(files, offer.from, storages).await?;
        tokio::time::sleep(STORAGE_HEARTBEAT_TIMEOUT).await;
        before.stand_still(files).await.then_some(before)
    }

    async fn read(files: &InstanceFiles, owner: Uuid, storages: Vec<String>) -> Option<Self> {
        let files = files.clone();
        let read = move || {
            let read =
                |storage: &String| Some(read_heartbeat(&files.storages().data_dir(storage).ok()?, owner));
            let values = storages.iter().map(read).collect::<Option<_>>()?;
            Some(Self {
                owner,
                storages,
                values,
            })
        };
        spawn_blocking_thread(read).await.ok()?
    }

    /// A storage that cannot be read proves nothing.
    async fn stand_still(&self, files: &InstanceFiles) -> bool {
        Self::read(files, self.owner, self.storages.clone())
            .await
            .as_ref()
            == Some(self)
    }
}

impl ReplicationManager {
    /// Runs `take_over` under a claim to the disks in `owner_dir`, which stays only if that succeeds. With `force`, it
    /// replaces the claim of another host.
    pub(super) async fn with_claim_on_disks<T>(
        &self,
        (owner_dir, heartbeats): (PathBuf, &StorageHeartbeats),
        (claim, force): (OwnershipClaim, bool),
        take_over: impl Future<Output = Result<T, ReplicationError>>,
    ) -> Result<T, ReplicationError> {
        let dir = owner_dir.clone();
        let write_claim = move || {
            if force {
                release_disks(&dir)?;
            }
            claim_disks(&dir, &claim)
        };
        if let Some(winner) = spawn_blocking_thread(write_claim).await?? {
            return Err(self.stale_owner_error(winner));
        }

        // The owner writes a heartbeat and then looks for a claim before it starts the instance, so at least one of
        // the two hosts sees the other.
        let result = if heartbeats.stand_still(&self.instances.files).await {
            take_over.await
        } else {
            let host = self.host_name(heartbeats.owner);
            Err(ReplicationError::OwnerWrites { host })
        };

        if result.is_err()
            && let Ok(Err(error)) = spawn_blocking_thread(move || release_disks(&owner_dir)).await
        {
            tracing::warn!(instance = %claim.instance, %error, "cannot withdraw the claim to an instance's disks");
        }
        result
    }
}
