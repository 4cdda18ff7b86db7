//! Finds the disks and network interfaces that the host itself uses.
//!
//! Passing one through would take it from the host without warning, so doubtful cases count as used.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use api::DeviceObstacle;

use super::sysfs::{entries, read};

/// The sysfs directories of the disks and interfaces in use. Each lies below that of its controller.
#[derive(Debug)]
pub struct HostUsage {
    disks: Vec<PathBuf>,
    interfaces: Vec<PathBuf>,
}

impl HostUsage {
    pub fn scan(root: &Path) -> Self {
        Self {
            disks: used_disks(root),
            interfaces: used_interfaces(root),
        }
    }

    /// Returns what the host uses on the device with this canonical sysfs directory.
    pub fn obstacle(&self, device: &Path) -> Option<DeviceObstacle> {
        let is_on_device = |used: &[PathBuf]| used.iter().any(|path| path.starts_with(device));
        (is_on_device(&self.disks).then_some(DeviceObstacle::HostDisk))
            .or(is_on_device(&self.interfaces).then_some(DeviceObstacle::HostNetwork))
    }
}

fn used_disks(root: &Path) -> Vec<PathBuf> {
    let mounts = read(root.join("proc/self/mountinfo"));
    let mounted: BTreeSet<&str> = mounts.lines().filter_map(|line| line.split(' ').nth(2)).collect();
    let named = disks_used_by_name(root);
    let is_used = |(name, dir): &(String, PathBuf)| {
        let number = read(dir.join("dev"));
        mounted.contains(number.as_str())
            || named.contains(name)
            // LVM, md, dm-crypt, multipath and bcache all register as holders.
            || !entries(dir.join("holders")).is_empty()
            || is_in_imported_zfs_pool(root, &number)
    };
    (entries(root.join("sys/class/block")).into_iter())
        .filter(is_used)
        .filter_map(|(_, dir)| dir.canonicalize().ok())
        .flat_map(with_nvme_controllers)
        .collect()
}

/// Returns the names of swap partitions, and of the disks of file systems that the mount table does not
/// reveal: Btrfs, and those mounted in another namespace.
fn disks_used_by_name(root: &Path) -> BTreeSet<String> {
    let swaps = read(root.join("proc/swaps"));
    let swaps = (swaps.lines())
        .filter_map(|line| line.split_whitespace().next()?.strip_prefix("/dev/"))
        .map(str::to_owned);
    let btrfs = (entries(root.join("sys/fs/btrfs")).into_iter()).map(|(_, dir)| dir.join("devices"));
    let dirs = btrfs.chain(["sys/fs/ext4", "sys/fs/xfs"].map(|dir| root.join(dir)));
    swaps
        .chain(dirs.flat_map(entries).map(|(name, _)| name))
        .collect()
}

/// ZFS registers nothing in sysfs, but udev records the pool that each disk is labelled with.
fn is_in_imported_zfs_pool(root: &Path, device_number: &str) -> bool {
    let imported = root.join("proc/spl/kstat/zfs");
    if !imported.exists() {
        return false;
    }
    let properties = read(root.join(format!("run/udev/data/b{device_number}")));
    let property = |key| properties.lines().find_map(|line| line.strip_prefix(key));
    // Cache and spare disks have no pool name.
    property("E:ID_FS_TYPE=") == Some("zfs_member")
        && property("E:ID_FS_LABEL=").is_none_or(|pool| imported.join(pool).exists())
}

/// With native multipath, a disk such as `nvme0n1` lies below its virtual subsystem, which links to
/// the controllers.
fn with_nvme_controllers(disk: PathBuf) -> Vec<PathBuf> {
    let is_subsystem = |dir: &&Path| {
        dir.parent()
            .is_some_and(|parent| parent.ends_with("nvme-subsystem"))
    };
    let members = disk.ancestors().find(is_subsystem).map(entries);
    (members.into_iter().flatten())
        .filter(|(name, _)| name.starts_with("nvme"))
        .filter_map(|(_, link)| link.canonicalize().ok())
        .chain([disk])
        .collect()
}

fn used_interfaces(root: &Path) -> Vec<PathBuf> {
    let routed = routed_interfaces(root);
    let is_used = |(name, dir): &(String, PathBuf)| {
        // A bridge, bond, VLAN or macvlan on top of an interface is linked as `upper_NAME`.
        routed.contains(name) || entries(dir).iter().any(|(entry, _)| entry.starts_with("upper_"))
    };
    (entries(root.join("sys/class/net")).into_iter())
        .filter(is_used)
        .filter_map(|(_, dir)| dir.canonicalize().ok())
        .collect()
}

/// Returns the interfaces that have a route or carry a PPP session.
fn routed_interfaces(root: &Path) -> BTreeSet<String> {
    let [ipv4, ipv6, ppp] =
        ["route", "ipv6_route", "pppoe"].map(|file| read(root.join("proc/net").join(file)));
    // Every interface that is up has link-local and multicast routes.
    let ipv6 = ipv6
        .lines()
        .filter(|line| !line.starts_with("fe80") && !line.starts_with("ff"));
    let by_last_column = ipv6
        .chain(ppp.lines())
        .filter_map(|line| line.split_whitespace().last());
    (ipv4.lines().filter_map(|line| line.split_whitespace().next()))
        .chain(by_last_column)
        .map(str::to_owned)
        .collect()
}
