//! Says in a container's first disk which image and writable layer its files belong to.
//!
//! After a failover the disk is current, whereas the replica's record may predate a recreation or a rollback. The init
//! discards every layer but the one that it is given, so the new owner must learn that from the disk.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::RbdVolume;
use crate::state::db::InstanceRecord;
use crate::sys::fs::FileError;

const LABEL_KEY: &str = "millpond.container";

/// What a container must be started with to find its files. It leaves out the settings, which hold secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ContainerVersion {
    image: Option<(String, Value)>,
    layer: Option<String>,
}

/// The versions of a container on its first disk and in that disk's snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerLabel {
    /// The ownership epoch of the host that wrote the label.
    epoch: u32,
    current: ContainerVersion,
    /// By the name of the RBD snapshot.
    snapshots: BTreeMap<String, ContainerVersion>,
}

impl ContainerLabel {
    /// Returns the label for the next launch. There is none until the disk is ready for it: what a change replaces is
    /// in its safety snapshot, and a rollback is complete.
    pub fn of(record: &InstanceRecord) -> Option<Self> {
        let awaits_safety_snapshot =
            (record.snapshots.iter()).any(|snapshot| snapshot.info.safety && snapshot.is_pending());
        if awaits_safety_snapshot || record.intent.rollback_to.is_some() {
            return None;
        }

        let snapshots = record
            .snapshots
            .iter()
            .filter(|snapshot| snapshot.is_user_snapshot());
        let snapshots = snapshots.filter_map(|snapshot| {
            let version = ContainerVersion {
                image: snapshot.container_image.clone(),
                layer: snapshot.container_layer.clone(),
            };
            Some((snapshot.layers.first()?.clone(), version))
        });

        Some(Self {
            epoch: record.intent.epoch,
            current: ContainerVersion {
                image: Some(record.container_image()?),
                layer: record.container_layer(),
            },
            snapshots: snapshots.collect(),
        })
    }

    /// Returns whether the label is at least as new as a replica from this ownership epoch.
    pub fn is_current_in(&self, epoch: u32) -> bool {
        self.epoch >= epoch
    }

    /// Gives `record` the container that the disk has, and each recovered snapshot the one that it has.
    pub fn apply(&self, record: &mut InstanceRecord) {
        record.set_container_image(self.current.image.clone());
        record.set_container_layer(self.current.layer.clone());

        for snapshot in &mut record.snapshots {
            if snapshot.container_image.is_none() {
                // A snapshot that the label lacks was taken after it, of the running container.
                let listed = snapshot
                    .layers
                    .first()
                    .and_then(|layer| self.snapshots.get(layer));
                let ContainerVersion { image, layer } = listed.unwrap_or(&self.current).clone();
                (snapshot.container_image, snapshot.container_layer) = (image, layer);
            }
        }
    }
}

impl RbdVolume {
    pub fn container_label(&self) -> Result<Option<ContainerLabel>, FileError> {
        let image = self.image()?;
        let text = image.metadata()?.remove(LABEL_KEY);
        let label = text.map(|text| serde_json::from_str(&text)).transpose();
        label.map_err(|err| image.error("inspect", io::Error::other(err)))
    }

    pub fn set_container_label(&self, label: &ContainerLabel) -> Result<(), FileError> {
        self.owned_image()?
            .set_metadata(LABEL_KEY, &serde_json::json!(label).to_string())
    }
}

#[cfg(test)]
mod tests {
    use api::Timestamp;
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::state::db::SnapshotRecord;
    use crate::state::testing::record;

    fn container(tag: u32, layer: &str) -> InstanceRecord {
        let mut record = record(512, 64);
        record.set_container_image(Some((format!("nginx:{tag}"), json!({ "digest": tag }))));
        record.set_container_layer(Some(layer.to_owned()));
        record
    }

    fn snapshot(rbd_name: Option<&str>) -> SnapshotRecord {
        let mut snapshot = SnapshotRecord::requested(Uuid::now_v7(), "then".to_owned(), Timestamp::default());
        snapshot.layers.extend(rbd_name.map(str::to_owned));
        snapshot
    }

    #[test]
    fn outdated_replica_gets_the_versions_of_the_disk_and_of_its_snapshots() {
        let mut replica = container(1, "old");
        let mut owner = container(2, "new");
        owner.snapshots = vec![SnapshotRecord {
            container_image: replica.container_image(),
            container_layer: replica.container_layer(),
            ..snapshot(Some("before"))
        }];

        replica.snapshots = vec![snapshot(Some("before")), snapshot(Some("after"))];
        ContainerLabel::of(&owner).unwrap().apply(&mut replica);

        assert_eq!(replica.container_image(), owner.container_image());
        assert_eq!(replica.container_layer().unwrap(), "new");

        let versions = replica.snapshots.into_iter().map(|snapshot| {
            let (image, _) = snapshot.container_image.unwrap();
            format!("{image} {}", snapshot.container_layer.unwrap())
        });
        assert_eq!(versions.collect::<Vec<_>>(), ["nginx:1 old", "nginx:2 new"]);
    }

    #[test]
    fn label_waits_until_the_disk_is_ready_for_the_next_launch() {
        let has_label = |change: fn(&mut InstanceRecord)| {
            let mut record = container(1, "new");
            change(&mut record);
            ContainerLabel::of(&record).is_some()
        };

        assert!(has_label(|_| {}));
        assert!(!has_label(InstanceRecord::unbind_container_image));
        assert!(!has_label(|record| record.intent.rollback_to = Some(Uuid::max())));
        assert!(!has_label(|record| {
            record.snapshots = vec![snapshot(None)];
            record.snapshots[0].info.safety = true;
        }));
    }
}
