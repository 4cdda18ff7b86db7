//! Partitions, mirrors and formats the chosen disks.
//!
//! Each disk has room for a BIOS's boot loader, an EFI system partition, and the root file system. A mirror includes the
//! EFI system partition, so that Debian's updates of the boot loader reach both disks.

use std::path::PathBuf;

use api::Mib;
use host_runner_base::storage::physical::{DiskError, ErasableDisk, mirrored_size, program};
use uuid::Uuid;

use crate::identity::random_uuid;

pub const ESP_NUMBER: u32 = 2;
const ROOT_NUMBER: u32 = 3;
const BIOS_BOOT_TYPE: &str = "21686148-6449-6E6F-744E-656564454649";
const BIOS_BOOT_SIZE: Mib = Mib(1);
const ESP_SIZE: Mib = Mib(256);
const ESP_ARRAY: &str = "/dev/md/efi";
const ROOT_ARRAY: &str = "/dev/md/system";

/// The new file systems. Their IDs are new too, so no disk of an earlier installation is mistaken for them.
pub struct Volumes {
    pub root: PathBuf,
    pub esp: PathBuf,
    root_uuid: Uuid,
    esp_id: [u16; 2],
}

impl Volumes {
    pub fn create(disks: &[ErasableDisk]) -> Result<Self, DiskError> {
        let smallest = disks.iter().map(|disk| disk.size).min().unwrap_or_default();
        let root = if disks.len() == 1 {
            "type=L".to_owned()
        } else {
            let size = mirrored_size(smallest)
                .saturating_sub(BIOS_BOOT_SIZE)
                .saturating_sub(ESP_SIZE);
            format!("size={}MiB, type=R", size.0)
        };
        let table = format!(
            "start=1MiB, size={}MiB, type={BIOS_BOOT_TYPE}\nsize={}MiB, type=U\n{root}\n",
            BIOS_BOOT_SIZE.0, ESP_SIZE.0
        );
        for disk in disks {
            disk.repartition(&table)?;
        }

        // Version 1.0 has its metadata at the end, so the firmware takes each half for a plain file system.
        let volumes = Self {
            esp: volume(disks, ESP_NUMBER, ESP_ARRAY, "--metadata=1.0")?,
            root: volume(disks, ROOT_NUMBER, ROOT_ARRAY, "--metadata=1.2")?,
            root_uuid: random_uuid(),
            esp_id: rand::random(),
        };

        let esp_id = volumes.esp_id().replace('-', "");
        program::run(
            "mkfs.vfat",
            &["-F", "32", "-i", &esp_id, &volumes.esp.to_string_lossy()],
        )?;
        let uuid = volumes.root_uuid.to_string();
        program::run(
            "mkfs.ext4",
            &[
                "-q",
                "-F",
                "-m",
                "1",
                "-U",
                &uuid,
                &volumes.root.to_string_lossy(),
            ],
        )?;
        Ok(volumes)
    }

    pub fn fstab(&self) -> String {
        format!(
            "UUID={} / ext4 errors=remount-ro 0 1\nUUID={} /boot/efi vfat umask=0077,nofail 0 2\n",
            self.root_uuid,
            self.esp_id()
        )
    }

    fn esp_id(&self) -> String {
        let [high, low] = self.esp_id;
        format!("{high:04X}-{low:04X}")
    }
}

/// Returns the partition of a single disk, or a new mirror of those of two.
fn volume(disks: &[ErasableDisk], number: u32, array: &str, metadata: &str) -> Result<PathBuf, DiskError> {
    let partitions = disks.iter().map(|disk| disk.wait_for_partition(number));
    let partitions = partitions.collect::<Result<Vec<_>, _>>()?;
    if let [partition] = partitions.as_slice() {
        return Ok(partition.clone());
    }

    // A new file system reads nothing that it has not written, so the halves need no first synchronization.
    let options = [
        "--create",
        array,
        "--run",
        "--level=1",
        "--raid-devices=2",
        metadata,
        "--bitmap=internal",
        "--homehost=any",
        "--assume-clean",
    ];
    let arguments: Vec<PathBuf> = options.into_iter().map(PathBuf::from).chain(partitions).collect();
    program::run("mdadm", &arguments)?;
    Ok(array.into())
}

/// Stops the mirrors, if there are any, which marks them clean and frees the disks.
pub fn stop_mirrors() -> Result<(), DiskError> {
    for array in [ESP_ARRAY, ROOT_ARRAY].map(PathBuf::from) {
        if array.exists() {
            program::run("mdadm", &["--stop".into(), array])?;
        }
    }
    Ok(())
}
