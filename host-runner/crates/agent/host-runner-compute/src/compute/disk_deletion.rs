//! Requests to delete a disk. The reconciler removes its data.

use api::{BootDeviceKind, DiskHardware, DiskSpec, Instance};
use uuid::Uuid;

use crate::compute::container_volumes::check_disk_deletion;
use crate::compute::disk_move::check_disks_idle;
use crate::compute::disk_move_error::DiskMoveError;
use crate::compute::hardware_rules::{check_spec, normalize_hardware};
use crate::compute::manager::{InstanceError, InstanceManager, wrong_state};
use crate::state::db::InstanceRecord;

const ACTION: &str = "delete a disk of";

impl InstanceManager {
    /// Requests the deletion of a detached disk.
    pub async fn delete_disk(&self, id: Uuid, index: u32) -> Result<Instance, InstanceError> {
        let checked = self
            .registry
            .get(id)
            .await
            .ok_or(InstanceError::NotFound { id })?;
        if !self.files.is_provisioned(id) {
            return Err(wrong_state(&checked, ACTION));
        }

        // Reading the disk takes too long for the registry's lock, and is of use only if nothing else is in the way.
        if let Some(disk) = without_disk(&checked, index)?.intent.deleted_disk {
            check_disk_deletion(&self.files, &checked, disk).await?;
        }

        self.update_intent(id, |current, _| {
            // A guest can have written to the disk since then only if it was attached, which changes the generation.
            if current.generation != checked.generation {
                return Err(DiskMoveError::NotDeletable("the instance has just changed; try again").into());
            }
            without_disk(current, index).map(Some)
        })
        .await
    }
}

fn without_disk(current: &InstanceRecord, disk: u32) -> Result<InstanceRecord, InstanceError> {
    let count = current.spec.disks.len();
    let index = usize::try_from(disk).ok().filter(|index| *index < count);
    let index = index.ok_or(DiskMoveError::NoSuchDisk { index: disk })?;
    check_disks_idle(current, ACTION)?;
    let obstacles = [
        (count == 1, "it is the instance's only disk"),
        (
            current.intent.wanted_running || current.may_be_running() || current.pending_spec().is_some(),
            "stop the instance first",
        ),
        (!current.spec.hardware().disk(index).detached, "detach it first"),
        (
            current.intent.replication.is_some(),
            "disable the instance's replication first",
        ),
        // A snapshot has a layer of each disk, and cannot be rolled back without one.
        (
            !current.snapshots.is_empty(),
            "delete the instance's snapshots first, and let a running backup finish",
        ),
    ];
    if let Some((_, remedy)) = obstacles.into_iter().find(|(applies, _)| *applies) {
        return Err(DiskMoveError::NotDeletable(remedy).into());
    }
    let mut record = current.clone();
    record.generation = record.generation.saturating_add(1);
    record.intent.disks_before = Some(current.spec.disks.clone());
    record.intent.deleted_disk = Some(index);
    let spec = &mut record.spec;
    let hardware = spec.hardware_mut();
    hardware
        .boot_order
        .retain(|device| device.kind != BootDeviceKind::Disk || usize::from(device.index) != index);
    if index + 1 == count {
        hardware.disks.truncate(index);
        spec.disks.pop();
    } else {
        // Disks are known by their position: to the guest, in storages and in backups.
        hardware.disks[index] = DiskHardware {
            image: None,
            ..hardware.disk(index)
        };
        spec.disks[index] = DiskSpec::new(DiskSpec::PLACEHOLDER_SIZE);
    }
    normalize_hardware(spec);
    check_spec(spec)?;
    Ok(record)
}
