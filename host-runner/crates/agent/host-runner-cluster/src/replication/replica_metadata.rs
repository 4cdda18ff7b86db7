//! The metadata that is stored with each replica.

use api::storage_choice::display_name;
use api::{Checkpoint, Mib, ReplicaOffer, StoredReplica};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ceph_disks::offered_ceph_disks;
use super::ownership::DataVersion;
use crate::hypervisor::instance_dir::SIDECAR_PREFIX;
use crate::state::manifest::InstanceManifest;
use crate::storage::rbd::CURRENT_LAYER;

/// Sidecar name of a guest's memory snapshot.
pub const MEMORY_SIDECAR: &str = "memory";

/// Format version of the metadata file.
pub const FORMAT_VERSION: u32 = 2;

/// Persisted metadata of a complete replica.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReplicaMetadata {
    /// Format version of the metadata file.
    pub version: u32,
    /// The accepted offer.
    #[serde(flatten)]
    pub offer: ReplicaOffer,
    /// The storage pool of each disk; `None` for the replica's own directory. In version 1, all disks share
    /// one location.
    #[serde(default)]
    pub storages: Vec<Option<String>>,
    /// Whether the replica was unpacked from a backup rather than sent by the owner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_backup: bool,
    /// Whether the owner has reported that it no longer has the instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
    /// The mirror whose top layers the replica has in addition to its checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<StoredMirror>,
}

/// The writes that synchronous replication has added to a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMirror {
    pub id: Uuid,
    /// The layer below each of its top layers, from the checkpoint at which it started.
    pub layers: Vec<String>,
    /// Whether it has caught up. From then on it has the disks as they were at its last write.
    pub is_complete: bool,
}

impl ReplicaMetadata {
    /// Describes a replica that its owner has offered, with its disks on `storages`.
    pub fn new(offer: ReplicaOffer, storages: Vec<Option<String>>) -> Self {
        Self {
            version: FORMAT_VERSION,
            offer,
            storages,
            is_backup: false,
            is_deleted: false,
            mirror: None,
        }
    }

    /// Returns whether `next` has each disk of this replica on the same storage.
    pub fn keeps_storages_in(&self, next: &Self) -> bool {
        self.storages
            .iter()
            .zip(&next.storages)
            .all(|(now, next)| now == next)
    }

    /// Returns the version of the replica's data, or `None` if its manifest is invalid.
    pub fn data_version(&self) -> Option<DataVersion> {
        let record = self.manifest()?.into_record()?;
        Some(DataVersion {
            claim: record.claim(self.offer.from),
            checkpoint: Checkpoint {
                term: record.intent.lineage.term,
                sequence: record.intent.lineage.sequence,
                taken_at: self.offer.taken_at,
            },
            lineage: record.intent.lineage,
        })
    }

    /// Returns the index and the checkpoint's layer of each disk whose data is in the replica, and not on Ceph.
    pub fn file_layers(&self) -> impl Iterator<Item = (usize, &String)> {
        let layers = self.offer.sealed.iter().enumerate();
        layers.filter(|(_, layer)| *layer != CURRENT_LAYER)
    }

    /// Returns whether the replica stores the data of any disk.
    pub fn holds_data(&self) -> bool {
        self.file_layers().next().is_some()
    }

    /// Returns whether this is a [shared replica](super::shared_replica), which has only the owner's own disks.
    pub fn is_shared(&self) -> bool {
        let has_disks = !self.offer.sealed.is_empty();
        has_disks && !self.holds_data() && offered_ceph_disks(&self.offer).is_empty()
    }

    /// Describes the replica as of its checkpoint, without the space that it takes. `None` if its manifest is invalid.
    pub fn to_api(&self) -> Option<StoredReplica> {
        let record = self.manifest()?.into_record()?;
        let storages = self
            .storages
            .iter()
            .map(|storage| display_name(storage.as_deref()));

        Some(StoredReplica {
            id: record.id,
            is_stopped: !record.intent.wanted_running,
            is_deleted: self.is_deleted,
            is_shared: self.is_shared(),
            spec: record.spec,
            from: self.offer.from,
            taken_at: self.offer.taken_at,
            occupied_mib: Mib::ZERO,
            storages: storages.map(str::to_owned).collect(),
        })
    }

    /// Returns the layers of each disk that compaction must preserve: those of the checkpoint, the
    /// snapshots and the mirror.
    pub fn retained_layers(&self) -> Vec<Vec<String>> {
        let snapshots = self.manifest().map_or(Vec::new(), |manifest| manifest.snapshots);
        let layers_of_disk = |(index, layer): (usize, &String)| {
            if layer == CURRENT_LAYER {
                return Vec::new();
            }
            let snapshots = snapshots.iter().filter_map(|snapshot| snapshot.layers.get(index));
            let mirror = self.mirror.as_ref().and_then(|mirror| mirror.layers.get(index));
            snapshots.chain([layer]).chain(mirror).cloned().collect()
        };
        self.offer.sealed.iter().enumerate().map(layers_of_disk).collect()
    }

    /// Returns the ID of the mirror, if its data can be started.
    pub fn complete_mirror(&self) -> Option<Uuid> {
        let mirror = self.mirror.as_ref()?;
        mirror.is_complete.then_some(mirror.id)
    }

    /// Returns the mirror that the owner was running when it made the offer.
    pub fn offered_mirror(&self) -> Option<Uuid> {
        Some(self.manifest()?.into_record()?.intent.mirror?.id)
    }

    /// Returns the ID of the snapshot whose memory came with the replica, if any.
    pub fn memory_snapshot(&self) -> Option<Uuid> {
        let file = self.offer.beside.get(MEMORY_SIDECAR)?;
        Uuid::parse_str(file.strip_prefix(SIDECAR_PREFIX)?).ok()
    }

    /// Parses the instance manifest in the offer.
    pub fn manifest(&self) -> Option<InstanceManifest> {
        serde_json::from_value(self.offer.instance.clone()).ok()
    }
}
