//! The file system that the agent creates on a disk or a mirror, and mounts by its UUID.
//!
//! It is not in `/etc/fstab`, so a missing disk cannot stop the boot.

use std::path::{Path, PathBuf};

use api::{DiskToErase, PhysicalDiskUse};
use uuid::Uuid;

use super::block_device::{BlockDevice, LABEL, RAID_MEMBER, uuid_of};
use super::erase::{ErasableDisk, TABLE_SIZE};
use super::inventory::{DiskInventory, DiskVolume, HostStorages, describe};
use super::{DiskError, mirror, program};
use crate::storage::share::MountPoint;
use crate::sys::mounts;

const MOUNT_OPTIONS: &str = "nosuid,nodev,noexec,errors=remount-ro";
const BY_UUID_DIR: &str = "/dev/disk/by-uuid";

impl DiskVolume {
    /// Erases one disk, or two for a mirror, and creates the file system. No disk is changed unless all may be erased.
    pub fn create(disks: &[DiskToErase], host: &HostStorages) -> Result<Self, DiskError> {
        let inventory = DiskInventory::read()?;
        let check = |request| ErasableDisk::check(&inventory, host, request);

        let (device, mirror) = match disks {
            [only] => {
                let disk = check(only)?;
                (disk.partition("L", disk.size.saturating_sub(TABLE_SIZE))?, None)
            }
            [first, second] if first.id != second.id => {
                let array = random_uuid();
                (
                    mirror::create(array, [check(first)?, check(second)?])?,
                    Some(array),
                )
            }
            _ => return Err(DiskError::WrongCount),
        };

        // Instance disks are few and large, and nothing of the system needs a reserve here.
        let uuid = random_uuid();
        let options = [
            "-q",
            "-F",
            "-m",
            "0",
            "-i",
            "131072",
            "-L",
            LABEL,
            "-U",
            &uuid.to_string(),
        ]
        .map(PathBuf::from);
        program::run("mkfs.ext4", &[&options[..], &[device]].concat())?;

        // udev notices the new file system by itself, but not at once.
        let _without_udev = program::run("udevadm", &["settle", "--timeout=30"]);
        Ok(Self { uuid, mirror })
    }

    /// Returns whether a disk has one half of a mirror, which takes mdadm to attach.
    pub fn is_mirror_half(id: &str) -> Result<bool, DiskError> {
        let inventory = DiskInventory::read()?;
        let mut partitions = inventory.find(id)?.with_partitions();
        Ok(partitions.any(|device| device.fstype.as_deref() == Some(RAID_MEMBER)))
    }

    /// Finds the file system that an agent once created on a disk, and starts its mirror if it has one.
    pub fn find_on(id: &str, host: &HostStorages) -> Result<Self, DiskError> {
        let no_storage = || DiskError::NoStorage { id: id.to_owned() };
        let mut inventory = DiskInventory::read()?;
        let disk = inventory.find(id)?;
        if describe(id, disk, host).usage != PhysicalDiskUse::FormerStorage {
            return Err(no_storage());
        }

        let half = disk
            .with_partitions()
            .find(|device| device.fstype.as_deref() == Some(RAID_MEMBER));
        let mirror = half.and_then(uuid_of);
        if let Some(array) = mirror {
            mirror::assemble(array, &inventory)?;
            let _without_udev = program::run("udevadm", &["settle", "--timeout=30"]);
            inventory = DiskInventory::read()?;
        }

        let tree = inventory.find(id)?.tree();
        let file_system = tree
            .into_iter()
            .find(|device| device.is_ours() && device.fstype.as_deref() == Some("ext4"));
        let uuid = file_system.and_then(uuid_of).ok_or_else(no_storage)?;
        Ok(Self { uuid, mirror })
    }

    /// Returns whether the host has a disk of this volume.
    pub fn is_present(&self) -> bool {
        let identity = self.mirror.unwrap_or(self.uuid);
        DiskInventory::read().is_ok_and(|inventory| {
            inventory
                .devices()
                .any(|device| uuid_of(device) == Some(identity))
        })
    }

    /// Mounts the file system unless it is mounted. Fails if its disk is missing, or has gone since.
    pub fn ensure_mounted(&self, mount_point: &MountPoint) -> Result<(), DiskError> {
        let unmounted = |reason: String| DiskError::Program {
            program: "mount",
            reason,
        };

        let mount = mounts::containing(mount_point.path()).filter(|mount| mount.path == mount_point.path());
        match mount {
            // The mount of a disk that was unplugged stays, and answers from its cache.
            Some(mount) if !Path::new("/sys/dev/block").join(&mount.device).exists() => {
                mount_point
                    .release()
                    .map_err(|error| unmounted(error.to_string()))?;
            }
            Some(mount) if mount.is_read_only => return Err(DiskError::ReadOnly),
            Some(_) => return Ok(()),
            None => {}
        }

        mount_point.create().map_err(|err| unmounted(err.to_string()))?;
        let device = self.find_device()?;
        let options = ["-t", "ext4", "-o", MOUNT_OPTIONS].map(PathBuf::from);
        program::run(
            "mount",
            &[&options[..], &[device, mount_point.path().to_owned()]].concat(),
        )
        .map(drop)
    }

    fn find_device(&self) -> Result<PathBuf, DiskError> {
        let link = Path::new(BY_UUID_DIR).join(self.uuid.to_string());
        if link.exists() {
            return Ok(link);
        }

        // `mount UUID=…` would read every disk, and so keep them all awake for as long as this one is missing.
        let inventory = DiskInventory::read()?;
        if let Some(array) = self.mirror {
            return mirror::assemble(array, &inventory);
        }
        let mut devices = inventory.devices();
        let found = devices.find(|device| uuid_of(device) == Some(self.uuid));
        found.map(BlockDevice::path).ok_or(DiskError::Missing)
    }
}

fn random_uuid() -> Uuid {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid()
}
