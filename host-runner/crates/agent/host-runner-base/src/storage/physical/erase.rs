//! Decides whether a disk may be erased, and gives it new partitions.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use api::{DiskToErase, Mib, PhysicalDisk, PhysicalDiskUse};

use super::block_device::BlockDevice;
use super::inventory::{DiskInventory, HostStorages, describe};
use super::{DiskError, program};
use crate::sys::process_stat::find_user_of;

/// Space for the partition table at both ends of a disk.
pub const TABLE_SIZE: Mib = Mib(2);
const SIZE_MIN: Mib = Mib(256);
/// How much of a disk without signatures must be zeroes for it to count as empty. An encrypted one has none.
const PROBED_BYTES: u64 = 1 << 20;
const PARTITION_TIMEOUT: Duration = Duration::from_secs(30);
const PARTITION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A disk that nothing uses, and whose data the user has given up.
#[derive(Debug)]
pub struct ErasableDisk {
    pub id: String,
    pub size: Mib,
    device: BlockDevice,
}

impl ErasableDisk {
    /// Checks a request against the disk itself, because udev's database can be out of date. Changes nothing.
    pub fn check(
        inventory: &DiskInventory,
        host: &HostStorages,
        request: &DiskToErase,
    ) -> Result<Self, DiskError> {
        let id = request.id.clone();
        let device = inventory.find(&id)?;
        let disk = describe(&id, device, host);

        if let Some(reason) = known_use(&disk).or_else(|| hidden_use(device, disk.usage)) {
            return Err(DiskError::InUse { id, reason });
        }

        let erasable = Self {
            id,
            size: disk.size_mib,
            device: device.clone(),
        };
        erasable.check_size(SIZE_MIN)?;

        let is_confirmed = (request.confirmation.as_deref())
            .is_some_and(|typed| typed.trim().eq_ignore_ascii_case(&erasable.id));
        match find_data(&disk, device)? {
            Some(found) if !is_confirmed => Err(DiskError::Unconfirmed {
                id: erasable.id,
                found,
            }),
            _ => Ok(erasable),
        }
    }

    pub fn check_size(&self, needed: Mib) -> Result<(), DiskError> {
        if self.size >= needed {
            return Ok(());
        }
        Err(DiskError::TooSmall {
            id: self.id.clone(),
            size: self.size,
            needed,
        })
    }

    pub fn path(&self) -> PathBuf {
        self.device.path()
    }

    /// Erases all signatures, creates one partition of the given sfdisk `kind`, and returns its path. Other systems
    /// take a disk without a partition table for empty.
    pub fn partition(&self, kind: &str, size: Mib) -> Result<PathBuf, DiskError> {
        self.repartition(&format!("start=1MiB, size={}MiB, type={kind}\n", size.0))?;
        self.wait_for_partition(1)
    }

    /// Erases all signatures, and writes a GPT with these lines of sfdisk's input.
    pub fn repartition(&self, partitions: &str) -> Result<(), DiskError> {
        // udev assembles a former mirror at boot, although nothing uses it.
        let tree = self.device.tree();
        for array in tree.iter().filter(|device| device.kname.starts_with("md")) {
            if Path::new("/sys/block").join(&array.kname).exists() {
                program::run("mdadm", &["--stop".into(), array.path()])?;
            }
        }

        // The old partitions go first, or their signatures would reappear in the new one.
        let old: Vec<_> = self.device.with_partitions().collect();
        for device in old.into_iter().rev() {
            program::run("wipefs", &["--all".into(), device.path()])?;
        }

        let table = format!("label: gpt\n{partitions}");
        let arguments = [
            "--quiet".into(),
            "--wipe=always".into(),
            "--wipe-partitions=always".into(),
            self.device.path(),
        ];
        program::run_with_input("sfdisk", &arguments, &table)?;

        // udev rereads the table, which removes the partition for a moment.
        let _without_udev = program::run("udevadm", &["settle", "--timeout=30"]);
        Ok(())
    }

    /// Returns the path of a new partition, counted from 1.
    pub fn wait_for_partition(&self, number: u32) -> Result<PathBuf, DiskError> {
        let started = Instant::now();
        while started.elapsed() < PARTITION_TIMEOUT {
            let entries = fs::read_dir(Path::new("/sys/block").join(&self.device.kname));
            let mut partitions = entries.into_iter().flatten().flatten();
            let partition = partitions.find(|entry| {
                let its_number = fs::read_to_string(entry.path().join("partition"));
                its_number.is_ok_and(|text| text.trim().parse() == Ok(number))
            });

            let path = partition.map(|partition| Path::new("/dev").join(partition.file_name()));
            if let Some(path) = path.filter(|path| path.exists()) {
                return Ok(path);
            }
            std::thread::sleep(PARTITION_POLL_INTERVAL);
        }

        Err(DiskError::Program {
            program: "sfdisk",
            reason: format!("the new partition of disk {} has not appeared", self.id),
        })
    }
}

fn known_use(disk: &PhysicalDisk) -> Option<String> {
    Some(match disk.usage {
        PhysicalDiskUse::Empty | PhysicalDiskUse::HasData | PhysicalDiskUse::FormerStorage => return None,
        PhysicalDiskUse::System => "it holds the host's system".to_owned(),
        PhysicalDiskUse::Storage => format!("it holds the storage {}", disk.storages.join(", ")),
        _ if !disk.mount_points.is_empty() => format!("it is mounted at {}", disk.mount_points.join(", ")),
        _ => "it is read-only, or part of an active RAID array or volume; `lsblk` shows which".to_owned(),
    })
}

/// Finds the uses that lsblk does not show: a mount in another namespace, a ZFS pool, or another hypervisor's guest.
fn hidden_use(disk: &BlockDevice, usage: PhysicalDiskUse) -> Option<String> {
    let tree = disk.tree();
    let paths: Vec<_> = tree.iter().map(|device| device.path()).collect();
    if let Some(program) = find_user_of(&paths) {
        return Some(format!("{program} has it open"));
    }

    // The kernel refuses exclusive access to a claimed device, and to the disk of a claimed partition. A former mirror
    // claims its halves, so there the question is whether anything claims the mirror.
    let array = tree
        .iter()
        .find(|device| usage == PhysicalDiskUse::FormerStorage && device.kname.starts_with("md"));
    let opened = File::options()
        .read(true)
        .custom_flags(rustix::fs::OFlags::EXCL.bits().cast_signed())
        .open(array.map_or(disk, |array| array).path());
    match opened {
        Ok(_) => None,
        Err(err) if err.kind() == io::ErrorKind::ResourceBusy => {
            Some("the kernel reports that it is in use; a container or microVM that started while it was mounted holds it until it restarts".to_owned())
        }
        Err(err) => Some(format!("it cannot be opened: {err}")),
    }
}

/// Names what the disk holds, or returns `None` if it is empty.
fn find_data(disk: &PhysicalDisk, device: &BlockDevice) -> Result<Option<String>, DiskError> {
    let arguments = [
        "--no-act".into(),
        "--noheadings".into(),
        "--output=TYPE".into(),
        device.path(),
    ];
    let probed = program::run("wipefs", &arguments)?;

    let mut signatures = disk.signatures.clone();
    signatures.extend(
        probed
            .split_whitespace()
            .filter(|name| *name != "PMBR")
            .map(str::to_owned),
    );
    signatures.sort();
    signatures.dedup();
    if !signatures.is_empty() {
        return Ok(Some(signatures.join(", ")));
    }

    let mut start = Vec::new();
    let read = File::open(device.path()).and_then(|file| file.take(PROBED_BYTES).read_to_end(&mut start));
    let is_blank = read.is_ok() && device.children.is_empty() && start.iter().all(|byte| *byte == 0);
    Ok((!is_blank).then(|| "of an unknown kind".to_owned()))
}
