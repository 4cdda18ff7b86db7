//! Finds space that an LVM volume group has not given to any volume. Ubuntu Server's installer leaves most of a large
//! disk that way.
//!
//! This reads sysfs, because LVM's own programs need root and scan every disk.

use std::fs;
use std::path::Path;

use api::Mib;

const SECTOR_BYTES: u64 = 512;
/// Less is not worth mentioning.
const UNUSED_MIN: Mib = Mib(10 << 10);

/// A logical volume that could be much larger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExtensibleVolume {
    /// Its name in `/dev/mapper`.
    pub(super) name: String,
    /// What no active volume occupies on its disks.
    pub(super) unused: Mib,
}

impl ExtensibleVolume {
    /// Returns the volume that holds `path`, if it is one.
    pub(super) fn holding(path: &Path) -> Option<Self> {
        let device = rustix::fs::stat(path).ok()?.st_dev;
        let number = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
        Self::read(&Path::new("/sys/dev/block").join(number))
    }

    /// `volume` is a block device's directory in sysfs.
    fn read(volume: &Path) -> Option<Self> {
        if !is_logical_volume(volume) {
            return None;
        }

        let mut unused_sectors = 0;
        for disk in fs::read_dir(volume.join("slaves")).ok()?.flatten() {
            let disk = disk.path();
            // Thin, cached and mirrored volumes consist of others, whose sizes do not add up this way.
            if is_logical_volume(&disk) {
                return None;
            }
            let holders = fs::read_dir(disk.join("holders")).ok()?.flatten();
            let occupied = holders
                .map(|holder| sectors(&holder.path()))
                .sum::<Option<u64>>()?;
            unused_sectors += sectors(&disk)?.saturating_sub(occupied);
        }

        // Administrators keep some space for snapshots.
        let is_substantial = unused_sectors >= sectors(volume)? / 2;
        let unused = Mib::floor_from_bytes(unused_sectors.saturating_mul(SECTOR_BYTES));
        let name = attribute(volume, "dm/name")?;
        (is_substantial && unused >= UNUSED_MIN).then_some(Self { name, unused })
    }
}

fn is_logical_volume(device: &Path) -> bool {
    attribute(device, "dm/uuid").is_some_and(|uuid| uuid.starts_with("LVM-"))
}

fn sectors(device: &Path) -> Option<u64> {
    attribute(device, "size")?.parse().ok()
}

fn attribute(device: &Path, file: &str) -> Option<String> {
    Some(fs::read_to_string(device.join(file)).ok()?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Examines a volume of 100 GiB that shares a partition with a volume of `other_gib`.
    fn examine(uuid: &str, partition_gib: u64, other_gib: u64) -> Option<ExtensibleVolume> {
        let sysfs = tempfile::tempdir().unwrap();
        let size = |gib: u64| (gib << 21).to_string();
        for (file, text) in [
            ("dm/uuid", uuid.to_owned()),
            ("dm/name", "ubuntu--vg-ubuntu--lv".to_owned()),
            ("size", size(100)),
            ("slaves/sda3/size", size(partition_gib)),
            ("slaves/sda3/holders/dm-0/size", size(100)),
            ("slaves/sda3/holders/dm-1/size", size(other_gib)),
        ] {
            let path = sysfs.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text + "\n").unwrap();
        }
        ExtensibleVolume::read(sysfs.path())
    }

    #[test]
    fn only_substantial_unused_space_is_reported() {
        let expected = ExtensibleVolume {
            name: "ubuntu--vg-ubuntu--lv".to_owned(),
            unused: Mib(800 << 10),
        };

        assert_eq!(examine("LVM-abc", 908, 8), Some(expected));
        assert_eq!(examine("LVM-abc", 908, 792), None);
        assert_eq!(examine("CRYPT-LUKS2-abc", 908, 8), None);
    }
}
