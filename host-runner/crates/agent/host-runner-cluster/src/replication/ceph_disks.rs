//! Disks on Ceph in replicas and migrations.
//!
//! No host but Ceph stores their data. An offer names their images, and the replica consists of the instance's
//! other disks and its metadata, which is sent again whenever it changes.

use std::io;
use std::path::Path;

use api::ReplicaOffer;
use api::client::RequestContext;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ReplicationError, ReplicationManager};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::InstanceRecord;
use crate::storage::rbd::RbdVolume;
use crate::sys::fs::{FileError, StorageUnavailable, file_error};

/// Key of the [`CephDisk`] list in an offer's `instance`. It is nested there because older agents reject unknown
/// members of the offer itself.
const CEPH_DISKS_KEY: &str = "ceph_disks";
/// How long a host may take to list its storages.
const STORAGE_QUERY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// The location of a disk on Ceph.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CephDisk {
    /// Its position among the instance's disks.
    pub index: usize,
    /// The storage's ID, which is the same on all hosts.
    pub storage: Uuid,
    /// The owner's name for the storage.
    pub storage_name: String,
    pub image: String,
}

impl CephDisk {
    /// Returns this host's name for the disk's storage.
    pub fn local_storage(&self, files: &InstanceFiles) -> Result<String, FileError> {
        let found = files.storages().ceph_by_id(self.storage);
        found.map(|(name, _)| name).ok_or_else(|| self.not_attached())
    }

    /// Makes the replica of instance `id` refer to the image, without owning it.
    pub fn link(&self, files: &InstanceFiles, id: Uuid) -> Result<RbdVolume, FileError> {
        let volume = files.rbd_volume(&files.replica_dir(id), self.index, &self.local_storage(files)?);
        let volume = volume.ok_or_else(|| self.not_attached())?;
        volume.link(&self.image)?;
        Ok(volume)
    }

    fn not_attached(&self) -> FileError {
        let cause = StorageUnavailable {
            storage: self.storage_name.clone(),
            problem: "the target host has not attached it".to_owned(),
        };
        file_error("use", Path::new(&self.storage_name))(io::Error::other(cause))
    }
}

/// Lists an instance's disks on Ceph. Does not contact Ceph.
pub fn find_ceph_disks(files: &InstanceFiles, record: &InstanceRecord) -> Result<Vec<CephDisk>, FileError> {
    let describe = |(index, volume): (usize, RbdVolume)| {
        Ok(CephDisk {
            index,
            storage: volume.storage().id,
            storage_name: volume.storage().name.clone(),
            image: volume.image_name()?,
        })
    };
    let volumes = files.rbd_volumes(record.id, &record.spec.disks);
    volumes.into_iter().map(describe).collect()
}

/// Reads the disks on Ceph from an offer.
pub fn offered_ceph_disks(offer: &ReplicaOffer) -> Vec<CephDisk> {
    let listed = offer.instance.get(CEPH_DISKS_KEY).cloned();
    listed
        .and_then(|list| serde_json::from_value(list).ok())
        .unwrap_or_default()
}

/// Writes the disks on Ceph into an offer.
pub fn set_offered_ceph_disks(offer: &mut ReplicaOffer, disks: &[CephDisk]) {
    let Some(instance) = offer.instance.as_object_mut() else {
        return;
    };
    if disks.is_empty() {
        instance.remove(CEPH_DISKS_KEY);
    } else {
        instance.insert(CEPH_DISKS_KEY.to_owned(), serde_json::json!(disks));
    }
}

impl ReplicationManager {
    /// Returns whether any of the instance's disks is on Ceph.
    pub(super) fn has_ceph_disks(&self, record: &InstanceRecord) -> bool {
        self.file_disk_indexes(record).len() < record.spec.disks.len()
    }

    /// Returns the positions of the disks that consist of files, which a migration must transfer.
    pub(super) fn file_disk_indexes(&self, record: &InstanceRecord) -> Vec<usize> {
        let on_ceph = self.instances.files.rbd_volumes(record.id, &record.spec.disks);
        (0..record.spec.disks.len())
            .filter(|index| on_ceph.iter().all(|(other, _)| other != index))
            .collect()
    }

    /// Checks that `host` can reach the instance's disks on Ceph. An older agent reports no Ceph storage.
    pub(super) async fn check_reaches_ceph(
        &self,
        record: &InstanceRecord,
        host: Uuid,
    ) -> Result<(), ReplicationError> {
        let volumes = self.instances.files.rbd_volumes(record.id, &record.spec.disks);
        let storages = volumes.iter().map(|(_, volume)| volume.storage());
        let storages: Vec<_> = storages
            .map(|storage| (storage.id, storage.name.clone()))
            .collect();
        self.check_has_storages(&storages, host).await
    }

    /// Returns those of `hosts` that cannot reach the disks on Ceph that `offer` names.
    pub(super) async fn hosts_without_ceph(&self, offer: &ReplicaOffer, hosts: &[Uuid]) -> Vec<Uuid> {
        let disks = offered_ceph_disks(offer).into_iter();
        let storages: Vec<_> = disks.map(|disk| (disk.storage, disk.storage_name)).collect();
        let checks = hosts.iter().map(|host| self.check_has_storages(&storages, *host));
        let checked = hosts.iter().zip(futures::future::join_all(checks).await);
        checked
            .filter_map(|(host, check)| check.is_err().then_some(*host))
            .collect()
    }

    /// Checks that `host` has each of the storages, which are given by ID and name.
    async fn check_has_storages(
        &self,
        storages: &[(Uuid, String)],
        host: Uuid,
    ) -> Result<(), ReplicationError> {
        if storages.is_empty() {
            return Ok(());
        }
        let (client, context) = (self.client(host)?, RequestContext::generate());
        let host = self.host_name(host);
        let Ok(peer) = tokio::time::timeout(STORAGE_QUERY_TIMEOUT, client.snapshot(&context)).await else {
            return Err(ReplicationError::HostUnreachable { host });
        };
        let attached = peer?.usage.storages;
        match (storages.iter()).find(|(id, _)| attached.iter().all(|storage| storage.id != *id)) {
            Some((_, storage)) => Err(ReplicationError::CephNotAttached {
                host,
                storage: storage.clone(),
            }),
            None => Ok(()),
        }
    }
}
