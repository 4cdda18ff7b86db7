//! Chooses the storage for each new disk of an instance.

use api::storage_choice::{StorageChooser, StorageWish, parse_name};
use api::{DiskSpec, HypervisorRequest, InstanceSpec};

use super::{AdmissionController, AdmissionInputs, capacity_with_quarantined};
use crate::compute::admission::storage_usage;
use crate::compute::error::InstanceError;
use crate::state::registry::InstanceRecords;

impl AdmissionController {
    /// Returns the host's storages with the space that it can still allocate.
    pub async fn storage_chooser(&self) -> Result<StorageChooser, InstanceError> {
        let local_disk_free = self.capacity().await?.disk_free;
        Ok(StorageChooser::new(local_disk_free, &self.storage_usage().await))
    }
}

impl AdmissionInputs {
    /// Returns a requested spec in which each disk has its storage. `existing` are the disks that the instance has
    /// already. Pure.
    ///
    /// A disk that fits nowhere gets the emptiest storage, so that admission refuses it with the right numbers.
    pub fn with_storages(
        &self,
        spec: &InstanceSpec,
        existing: &[DiskSpec],
        records: &InstanceRecords,
    ) -> InstanceSpec {
        let capacity = capacity_with_quarantined(
            records.values(),
            &self.facts,
            &self.usage,
            HypervisorRequest::Auto,
        );
        let storages = storage_usage(records, &self.usage.storage_pools, &self.facts);

        let mut spec = spec.clone();
        assign(
            &mut spec.disks,
            existing,
            StorageChooser::new(capacity.disk_free, &storages),
        );
        spec
    }
}

fn assign(disks: &mut [DiskSpec], existing: &[DiskSpec], mut chooser: StorageChooser) {
    let wishes: Vec<_> = (disks.iter().enumerate())
        .map(|(index, disk)| {
            let before = existing.get(index);
            let growth = disk
                .size_mib
                .saturating_sub(before.map(|disk| disk.size_mib).unwrap_or_default());

            // A client that repeats its request does not know what the host chose the first time.
            let wish = match (&disk.storage, before) {
                (Some(name), _) => StorageWish::Required(parse_name(name)),
                (None, Some(before)) => StorageWish::Required(before.storage.as_deref()),
                (None, None) => StorageWish::Preferred(None),
            };
            (growth, wish)
        })
        .collect();

    let choices = chooser.assign(&wishes);
    for (disk, choice) in disks.iter_mut().zip(choices) {
        disk.storage = choice.storage;
    }
}
