//! Cumulative I/O counters, and the kernel's counters for disks and network interfaces.

use std::path::{Path, PathBuf};

/// Unit of the counters in `/sys/block/DISK/stat`, whatever the disk's sector size.
const SECTOR_BYTES: u64 = 512;

/// Bytes transferred since a device was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ByteCounters {
    /// Bytes read or received.
    pub input: u64,
    /// Bytes written or sent.
    pub output: u64,
}

impl ByteCounters {
    pub const fn new(input: u64, output: u64) -> Self {
        Self { input, output }
    }

    /// Adds up the counters of several devices. Returns `None` if there is no device or one has no counters.
    pub fn total(devices: impl IntoIterator<Item = Option<Self>>) -> Option<Self> {
        devices.into_iter().reduce(|sum, device| {
            let (sum, device) = (sum?, device?);
            Some(Self::new(
                sum.input.saturating_add(device.input),
                sum.output.saturating_add(device.output),
            ))
        })?
    }
}

/// Returns the total of the host's physical disks. `sysfs` is the mount point of sysfs.
///
/// Source: the kernel's `Documentation/block/stat.rst`.
pub fn physical_disks(sysfs: &Path) -> Option<ByteCounters> {
    ByteCounters::total(physical_devices(&sysfs.join("block")).map(|disk| {
        let stat = std::fs::read_to_string(disk.join("stat")).ok()?;
        let bytes = |field| {
            let sectors: u64 = stat.split_ascii_whitespace().nth(field)?.parse().ok()?;
            Some(sectors.saturating_mul(SECTOR_BYTES))
        };
        Some(ByteCounters::new(bytes(2)?, bytes(6)?))
    }))
}

/// Returns the total of the host's physical network interfaces.
pub fn physical_interfaces(sysfs: &Path) -> Option<ByteCounters> {
    ByteCounters::total(physical_devices(&sysfs.join("class/net")).map(|dir| interface(&dir)))
}

/// Returns the total of a guest's tap devices as the guest sees it: it receives what they transmit.
pub fn guest_taps(sysfs: &Path, names: &[String]) -> Option<ByteCounters> {
    let taps = names
        .iter()
        .map(|name| interface(&sysfs.join("class/net").join(name)));
    ByteCounters::total(taps).map(|taps| ByteCounters::new(taps.output, taps.input))
}

/// Lists the devices that are backed by hardware. RAID arrays, logical volumes, bridges and bonds have no
/// `device` link, and would count the same bytes again.
fn physical_devices(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| path.join("device").exists())
}

fn interface(dir: &Path) -> Option<ByteCounters> {
    let counter = |name: &str| {
        let text = std::fs::read_to_string(dir.join("statistics").join(name)).ok()?;
        text.trim().parse().ok()
    };
    Some(ByteCounters::new(counter("rx_bytes")?, counter("tx_bytes")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sysfs(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, content) in files {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        dir
    }

    #[test]
    fn stacked_disks_are_not_counted_twice() {
        let dir = sysfs(&[
            ("block/sda/device", ""),
            ("block/sda/stat", "  7 0  10 9  7 0  20 9 0 0 0\n"),
            ("block/sdb/device", ""),
            ("block/sdb/stat", "7 0 1 9 7 0 2 9 0 0 0\n"),
            ("block/md0/stat", "7 0 11 9 7 0 22 9 0 0 0\n"),
        ]);
        let expected = ByteCounters::new(11 * 512, 22 * 512);
        assert_eq!(physical_disks(dir.path()), Some(expected));
        assert_eq!(physical_interfaces(dir.path()), None);
    }

    #[test]
    fn taps_count_for_the_guest_in_reverse_and_not_for_the_host() {
        let dir = sysfs(&[
            ("class/net/eth0/device", ""),
            ("class/net/eth0/statistics/rx_bytes", "100\n"),
            ("class/net/eth0/statistics/tx_bytes", "200\n"),
            ("class/net/tap/statistics/rx_bytes", "1\n"),
            ("class/net/tap/statistics/tx_bytes", "2\n"),
        ]);
        assert_eq!(physical_interfaces(dir.path()), Some(ByteCounters::new(100, 200)));
        let names = ["tap".to_owned(), "missing".to_owned()];
        assert_eq!(guest_taps(dir.path(), &names[..1]), Some(ByteCounters::new(2, 1)));
        assert_eq!(guest_taps(dir.path(), &names), None);
    }
}
