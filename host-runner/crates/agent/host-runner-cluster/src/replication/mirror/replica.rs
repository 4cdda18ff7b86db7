//! The replica's side of a mirror: its top layers, and their NBD exports.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::StartMirror;
use tokio::net::UnixStream;
use uuid::Uuid;

use super::settings::shared_disk_error;
use crate::hypervisor::qemu::{NbdExport, QEMU_NBD};
use crate::replication::replica_layout::ReplicaLayout;
use crate::replication::replica_metadata::{ReplicaMetadata, StoredMirror};
use crate::replication::shared_storage::offered_shared_disks;
use crate::replication::{ReplicationError, ReplicationManager};
use crate::sys::blocking::spawn_blocking_thread;

/// The exports of one mirror, by disk index.
#[derive(Debug)]
struct MirrorExports {
    mirror: Uuid,
    disks: BTreeMap<usize, NbdExport>,
}

/// The exports on this host, by instance. They change only under the replica's lock.
#[derive(Debug, Default)]
pub struct ActiveExports(Mutex<BTreeMap<Uuid, MirrorExports>>);

impl ActiveExports {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, MirrorExports>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops an instance's exports, so that its replica no longer changes.
    pub async fn stop(&self, id: Uuid) -> Result<(), ReplicationError> {
        let Some(mut exports) = self.lock().remove(&id) else {
            return Ok(());
        };
        let mut result = Ok(());
        for export in exports.disks.values_mut() {
            result = result.and(export.stop().await);
        }

        if result.is_err() {
            // Kept, so that the next call fails too for as long as an export may be writing.
            self.lock().insert(id, exports);
        }
        Ok(result?)
    }

    /// Returns whether `mirror` is the instance's current one, and started under this agent.
    fn is_current(&self, id: Uuid, mirror: Uuid) -> bool {
        self.lock()
            .get(&id)
            .is_some_and(|exports| exports.mirror == mirror)
    }
}

impl ReplicationManager {
    /// Checks that this host can export a replica, and installs the server if it is missing.
    pub async fn check_mirror_support(&self) -> Result<(), ReplicationError> {
        let installed = QEMU_NBD.ensure_installed().await;
        installed.map_err(|cause| ReplicationError::MirrorUnsupported {
            reason: format!("the replica's host has no qemu-nbd ({cause})"),
            remedy: "install the package qemu-utils or qemu-img there",
        })
    }

    /// Creates the empty top layers of a new mirror, in place of any earlier one's.
    ///
    /// # Errors
    /// Fails unless the replica is the checkpoint that the sender expects.
    pub async fn accept_mirror(
        &self,
        id: Uuid,
        mirror: Uuid,
        request: StartMirror,
    ) -> Result<(), ReplicationError> {
        self.check_mirror_support().await?;
        let _lock = self.replicas.lock_replica(id).await;
        let is_expected = |metadata: &ReplicaMetadata| {
            // The owner ends a mirror before it sends the checkpoint for the next, which removes the former.
            // A request that finds one has therefore been delayed or repeated.
            (metadata.offer.from, &metadata.offer.sealed) == (request.from, &request.layers)
                && metadata.mirror.is_none()
        };
        let metadata = self.replicas.get(id).filter(is_expected);
        let mut metadata = metadata.ok_or(ReplicationError::MirrorReplaced)?;

        let files = self.instances.files.clone();
        let mut shared = offered_shared_disks(&metadata.offer).into_iter();
        if shared.any(|group| files.shared_pool_name(group.files.storage).is_some()) {
            return Err(shared_disk_error());
        }

        // An earlier mirror's exports must not have the files open that are replaced below.
        self.exports.stop(id).await?;
        let store = self.replicas.clone();
        let create = move || {
            let layout = ReplicaLayout::create(&files, id, &metadata.storages)?;
            for (index, layer) in request.layers.iter().enumerate() {
                layout.disk(index).mirror().reset_to_layer(layer)?;
            }

            // The top layers exist before the metadata names them. The mirror cannot be started until it is
            // complete.
            metadata.mirror = Some(StoredMirror {
                id: mirror,
                layers: request.layers,
                is_complete: false,
            });
            store.save(id, &metadata)
        };
        spawn_blocking_thread(create).await??;

        let disks = BTreeMap::new();
        self.exports.lock().insert(id, MirrorExports { mirror, disks });
        Ok(())
    }

    /// Returns the replica's metadata if `mirror` is its current one. The caller must hold its lock.
    fn mirrored_replica(&self, id: Uuid, mirror: Uuid) -> Result<ReplicaMetadata, ReplicationError> {
        let is_current = |metadata: &ReplicaMetadata| {
            metadata.mirror.as_ref().is_some_and(|stored| stored.id == mirror)
                && self.exports.is_current(id, mirror)
        };
        (self.replicas.get(id).filter(is_current)).ok_or(ReplicationError::MirrorReplaced)
    }

    /// Exports one disk of a mirror, and returns the connection to it. There is only ever one, so that a mirror
    /// cannot resume after a gap.
    pub async fn open_mirror_stream(
        &self,
        id: Uuid,
        mirror: Uuid,
        index: usize,
    ) -> Result<UnixStream, ReplicationError> {
        let _lock = self.replicas.lock_replica(id).await;
        let metadata = self.mirrored_replica(id, mirror)?;

        let is_exported =
            (self.exports.lock().get(&id)).is_some_and(|exports| exports.disks.contains_key(&index));
        if is_exported || index >= metadata.offer.sealed.len() {
            return Err(ReplicationError::MirrorReplaced);
        }

        let files = self.instances.files.clone();
        let read_chain = move || {
            ReplicaLayout::create(&files, id, &metadata.storages)?
                .disk(index)
                .mirror()
                .chain()
        };
        let (export, stream) = NbdExport::start(&spawn_blocking_thread(read_chain).await??).await?;
        if let Some(exports) = self.exports.lock().get_mut(&id) {
            exports.disks.insert(index, export);
        }
        Ok(stream)
    }

    /// Reaps the exports of a mirror whose connection has closed. Its data stays.
    pub async fn close_mirror(&self, id: Uuid, mirror: Uuid) {
        let _lock = self.replicas.lock_replica(id).await;
        if self.exports.is_current(id, mirror)
            && let Err(error) = self.exports.stop(id).await
        {
            tracing::warn!(instance = %id, %error, "cannot stop a mirror's exports");
        }
    }

    /// Records that a mirror has caught up. Until then its top layers have writes out of order. Idempotent.
    ///
    /// # Errors
    /// Fails if this host no longer has the mirror, or is running out of space. The owner then ends it.
    pub async fn complete_mirror(&self, id: Uuid, mirror: Uuid) -> Result<(), ReplicationError> {
        let _lock = self.replicas.lock_replica(id).await;
        let mut metadata = self.mirrored_replica(id, mirror)?;
        let store = self.replicas.clone();
        let complete = move || {
            if let Some(stored) = metadata.mirror.as_mut().filter(|stored| !stored.is_complete) {
                stored.is_complete = true;
                store.save(id, &metadata)?;
            }
            store.check_mirror_space(id, &metadata)
        };
        spawn_blocking_thread(complete).await?
    }
}
