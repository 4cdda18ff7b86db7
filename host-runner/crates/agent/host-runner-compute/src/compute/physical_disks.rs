//! The host's physical disks with their health, including what the guests have noticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::storage_choice::display_name;
use api::{DiskFinding, PhysicalDisk};
use uuid::Uuid;

use crate::compute::manager::{InstanceError, InstanceManager};
use crate::hypervisor::io_errors;
use crate::state::registry::InstanceRecords;
use crate::storage::physical::{DiskInventory, HealthReadings, state_of};
use crate::storage::pools::StorageError;
use crate::sys::blocking::spawn_blocking_thread;

impl InstanceManager {
    /// Lists the physical disks. The health of each is read again if it is older than `age_max`.
    pub async fn physical_disks(
        &self,
        readings: &HealthReadings,
        age_max: Duration,
    ) -> Result<Vec<PhysicalDisk>, InstanceError> {
        let host = self.files.storages().on_disks();
        let inventory = spawn_blocking_thread(DiskInventory::read).await?;
        let mut disks = inventory.map_err(StorageError::from)?.describe(&host);
        readings.fill_in(&mut disks, age_max).await;

        // Of several disks below a storage, the guest's error does not tell which has failed.
        for storage in self
            .storages_with_io_errors()
            .await
            .into_values()
            .flatten()
            .collect::<BTreeSet<_>>()
        {
            let mut below = disks.iter_mut().filter(|disk| disk.storages.contains(&storage));
            if let (Some(disk), None) = (below.next(), below.next())
                && !disk.health.findings.contains(&DiskFinding::GuestErrors)
            {
                disk.health.findings.push(DiskFinding::GuestErrors);
                disk.health.state = state_of(&disk.health.findings);
                disk.health.problem = None;
            }
        }
        Ok(disks)
    }

    /// Returns the storages on which each running guest has had I/O errors within the last day.
    pub async fn storages_with_io_errors(&self) -> BTreeMap<Uuid, BTreeSet<String>> {
        let find = |records: &InstanceRecords| {
            let mut found = BTreeMap::<_, BTreeSet<_>>::new();
            for record in records.values().filter(|record| record.may_be_running()) {
                let runtime_dir = self.files.runtime_dir(record.id);
                for (index, disk) in record.spec.disks.iter().enumerate() {
                    if io_errors::is_recent(&runtime_dir, index) {
                        let storage = display_name(disk.storage.as_deref());
                        found.entry(record.id).or_default().insert(storage.to_owned());
                    }
                }
            }
            found
        };
        self.registry.read(find).await
    }
}
