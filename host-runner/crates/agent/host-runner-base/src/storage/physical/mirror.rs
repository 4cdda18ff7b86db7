//! Creates, starts and repairs mirrors of two disks (RAID 1).

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::{Mib, MirrorMemberState, ReplaceMirrorDisk};
use uuid::Uuid;

use super::DiskError;
use super::block_device::BlockDevice;
use super::erase::{ErasableDisk, TABLE_SIZE};
use super::inventory::{DiskInventory, HostStorages};
use super::md_array::{Array, halves, mdadm, name_of};

/// Left unused, as a share of the size up to a limit, because a replacement of the same nominal size can be smaller.
const SLACK_DIVISOR: u32 = 100;
const SLACK_MAX: Mib = Mib(256);
/// How long after boot a mirror waits for its second half. Starting without it costs a rebuild.
const SLOW_DISK_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns how much of each disk a mirror may use, if the smaller one has this size.
pub fn mirrored_size(smaller: Mib) -> Mib {
    let slack = SLACK_MAX.min(Mib(smaller.0 / SLACK_DIVISOR));
    smaller.saturating_sub(TABLE_SIZE).saturating_sub(slack)
}

/// Erases two disks, mirrors them, and returns the mirror's device.
pub(super) fn create(array: Uuid, [first, second]: [ErasableDisk; 2]) -> Result<PathBuf, DiskError> {
    let size = mirrored_size(first.size.min(second.size));

    let halves = [first.partition("R", size)?, second.partition("R", size)?];

    // The bitmap limits the rebuild after a power cut to what was being written. Any host may start the mirror, as
    // after a reinstallation.
    let device = Path::new("/dev/md").join(name_of(array));
    let words = [
        "--create",
        &device.to_string_lossy(),
        "--run",
        "--level=1",
        "--raid-devices=2",
        "--metadata=1.2",
        "--bitmap=internal",
        "--homehost=any",
        &format!("--uuid={array}"),
    ];
    mdadm(&words, &halves)?;
    Ok(device)
}

/// Starts a mirror unless udev has, and returns its device.
pub(super) fn assemble(array: Uuid, inventory: &DiskInventory) -> Result<PathBuf, DiskError> {
    let known = Array::find(array, inventory.devices());
    if let Some(running) = known.as_ref().filter(|known| known.is_running()) {
        return Ok(running.path());
    }

    let halves: Vec<_> = halves(array, inventory.devices())
        .into_iter()
        .map(BlockDevice::path)
        .collect();
    let uptime = rustix::time::clock_gettime(rustix::time::ClockId::Boottime)
        .tv_sec
        .unsigned_abs();
    if halves.is_empty() || (halves.len() < 2 && uptime < SLOW_DISK_TIMEOUT.as_secs()) {
        return Err(DiskError::Missing);
    }

    // udev holds a lone half in an inactive array.
    if let Some(inactive) = known {
        mdadm(&["--stop"], &[inactive.path()])?;
    }
    let device = Path::new("/dev/md").join(name_of(array));
    mdadm(&["--assemble", &device.to_string_lossy(), "--run"], &halves)?;
    Ok(device)
}

/// Erases a disk, and makes it a half of the mirror of `storage`. The kernel rebuilds it in the background.
pub fn replace_half(
    storage: &str,
    request: &ReplaceMirrorDisk,
    host: &HostStorages,
) -> Result<(), DiskError> {
    let refusal = |reason| DiskError::NoReplacement {
        storage: storage.to_owned(),
        reason,
    };
    let uuid = host.volumes.get(storage).and_then(|volume| volume.mirror);
    let uuid = uuid.ok_or_else(|| refusal("it is not a mirror that the agent has created"))?;
    let array = Array::find(uuid, DiskInventory::read()?.devices()).filter(Array::is_running);
    let array = array.ok_or_else(|| refusal("its mirror is not running; connect one of its disks"))?;

    // This frees a failed half, which may be the very disk that the user has reconnected.
    array.manage(&["--remove", "failed"])?;
    array.manage(&["--remove", "detached"])?;
    let inventory = DiskInventory::read()?;

    let mut members = halves(uuid, inventory.devices());
    members.retain(|half| Array::on(half).is_some());
    if members
        .iter()
        .any(|half| array.state_of(half) == MirrorMemberState::Rebuilding)
    {
        return Err(refusal("a rebuild is in progress; wait for it"));
    }

    // A half that still works is copied before it goes, so that the data is never on one disk only.
    let replaced = match &request.replaces {
        _ if array.is_degraded() => None,
        Some(id) => {
            let half = halves(uuid, inventory.find(id)?.with_partitions()).pop();
            Some(
                half.ok_or_else(|| refusal("the disk to replace is not one of its halves"))?
                    .path(),
            )
        }
        None => return Err(refusal("both of its disks work; name the one to replace")),
    };

    let size = members
        .iter()
        .map(|half| Mib::ceil_from_bytes(half.size))
        .min()
        .unwrap_or_default();
    let disk = ErasableDisk::check(&inventory, host, &request.disk)?;
    disk.check_size(size.saturating_add(TABLE_SIZE))?;

    let new = disk.partition("R", size)?;
    let new = new.to_string_lossy();
    array.manage(&["--add", &new])?;
    match replaced {
        Some(old) => array.manage(&["--replace", &old.to_string_lossy(), "--with", &new]),
        None => Ok(()),
    }
}
