//! The mount table, and the block devices below a mounted file system. Reads only `/proc` and `/sys`, so it neither
//! wakes a disk nor hangs on a file server.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

const SYS: &str = "/sys";
/// Network and cluster file systems. Those of FUSE, such as `fuse.glusterfs`, count too.
const REMOTE_TYPES: [&str; 11] = [
    "nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "virtiofs", "ocfs2", "gfs2", "lustre", "fuse",
];
/// Bounds the walk through stacked devices, such as LVM on LUKS on RAID.
const STACK_DEPTH_MAX: u8 = 16;

/// One line of `/proc/self/mountinfo`. Source: `proc_pid_mountinfo(5)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// `MAJOR:MINOR` of the file system. Unlike `st_dev`, it is the same for all subvolumes of a Btrfs file system.
    pub device: String,
    pub path: PathBuf,
    pub kind: String,
    pub source: String,
    /// Whether the file system itself is read-only, as after an error.
    pub is_read_only: bool,
}

/// Returns all mounts, in the order in which they were made.
pub fn list() -> Vec<Mount> {
    let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
    parse(&String::from_utf8_lossy(&table))
}

/// Returns the addresses of the servers of all NFS and SMB mounts.
pub fn server_addresses() -> BTreeSet<IpAddr> {
    let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
    parse_server_addresses(&String::from_utf8_lossy(&table))
}

/// Reads the options, because a mount's source has the server's name, which may since have come to mean another.
fn parse_server_addresses(table: &str) -> BTreeSet<IpAddr> {
    let options = table
        .lines()
        .filter_map(|line| line.split_once(" - ")?.1.split(' ').nth(2))
        .flat_map(|options| options.split(','));
    options
        .filter_map(|option| option.strip_prefix("addr=").or(option.strip_prefix("mountaddr=")))
        .filter_map(|address| address.parse().ok())
        .collect()
}

/// Returns the mount that holds a canonical path.
pub fn containing(path: &Path) -> Option<Mount> {
    find(list(), path)
}

fn find(mounts: Vec<Mount>, path: &Path) -> Option<Mount> {
    // Of several at one path, the last hides the others.
    let above = mounts.into_iter().filter(|mount| path.starts_with(&mount.path));
    above.max_by_key(|mount| mount.path.components().count())
}

fn parse(table: &str) -> Vec<Mount> {
    let parse_line = |line: &str| {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ');
        let mut file_system = file_system.split(' ');

        Some(Mount {
            device: mount.nth(2)?.to_owned(),
            path: unescape(mount.nth(1)?).into(),
            kind: file_system.next()?.to_owned(),
            source: unescape(file_system.next()?).to_string_lossy().into_owned(),
            is_read_only: file_system
                .next()?
                .split(',')
                .any(|option| option == "ro" || option == "emergency_ro"),
        })
    };
    table.lines().filter_map(parse_line).collect()
}

/// Decodes the kernel's octal escapes, such as `\040` for a space.
fn unescape(field: &str) -> std::ffi::OsString {
    let mut parts = field.split('\\');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();

    for part in parts {
        let code = part
            .get(..3)
            .and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(code.unwrap_or(b'\\'));
        bytes.extend(part.bytes().skip(if code.is_some() { 3 } else { 0 }));
    }
    std::ffi::OsString::from_vec(bytes)
}

impl Mount {
    /// Returns whether another computer may serve the file system.
    pub fn is_remote(&self) -> bool {
        REMOTE_TYPES.contains(&self.kind.split('.').next().unwrap_or_default())
    }

    /// Identifies the free space that the mount draws on. The datasets of a ZFS pool share theirs.
    pub fn space_id(&self) -> String {
        self.zfs_pool().map_or_else(|| self.device.clone(), zfs_id)
    }

    fn zfs_pool(&self) -> Option<&str> {
        self.source.split('/').next().filter(|_| self.kind == "zfs")
    }

    /// Returns the names of the whole disks that hold the file system, such as `sda`. Where they are unknown, as on ZFS,
    /// this is its [`space_id`](Self::space_id).
    pub fn backing_disks(&self) -> BTreeSet<String> {
        self.backing_disks_in(Path::new(SYS))
    }

    fn backing_disks_in(&self, sys: &Path) -> BTreeSet<String> {
        let mut disks = BTreeSet::new();
        for device in self.block_devices(sys) {
            add_leaves(&device, STACK_DEPTH_MAX, &mut disks);
        }

        if disks.is_empty() {
            disks.insert(self.space_id());
        }
        disks
    }

    /// Returns whether this is Btrfs on one device. With several, it needs its checksums to tell which copy is right.
    pub fn is_single_device_btrfs(&self) -> bool {
        self.kind == "btrfs" && self.block_devices(Path::new(SYS)).len() <= 1
    }

    /// Returns the sysfs directories of the devices that the file system is on.
    fn block_devices(&self, sys: &Path) -> Vec<PathBuf> {
        if let Ok(device) = sys.join("dev/block").join(&self.device).canonicalize() {
            return vec![device];
        }

        // Btrfs has a device number of its own, and the table names only one of its devices.
        let source = Path::new(&self.source);
        let source = source
            .starts_with("/dev")
            .then(|| source.canonicalize().unwrap_or(source.to_owned()));
        let Some(name) = source.as_deref().and_then(Path::file_name) else {
            return Vec::new();
        };

        let mut btrfs = entries(&sys.join("fs/btrfs"))
            .into_iter()
            .map(|dir| dir.join("devices"));
        match btrfs.find(|devices| devices.join(name).exists()) {
            Some(devices) => entries(&devices),
            None => sys
                .join("class/block")
                .join(name)
                .canonicalize()
                .into_iter()
                .collect(),
        }
    }
}

/// Returns what [`Mount::backing_disks`] reports for the ZFS pool of this name.
pub fn zfs_id(pool: &str) -> String {
    format!("zfs:{pool}")
}

/// Returns the [disks](Mount::backing_disks) that hold a path. Can hang if that is on a file server.
pub fn disks_behind(path: &Path) -> BTreeSet<String> {
    let mount = path.canonicalize().ok().and_then(|path| containing(&path));
    mount.map(|mount| mount.backing_disks()).unwrap_or_default()
}

fn add_leaves(device: &Path, depth: u8, disks: &mut BTreeSet<String>) {
    let Some(depth) = depth.checked_sub(1) else { return };

    let below = if device.join("partition").exists() {
        device.parent().map(Path::to_owned).into_iter().collect()
    } else {
        entries(&device.join("slaves"))
    };
    if below.is_empty() {
        disks.extend(device.file_name().map(|name| name.to_string_lossy().into_owned()));
    }

    for device in below {
        add_leaves(&device, depth, disks);
    }
}

/// Returns the targets of the entries of a sysfs directory.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.path().canonicalize().ok())
        .collect()
}

/// Makes Btrfs overwrite the files that are created in `dir` in place. It would otherwise keep each old extent for as
/// long as a part of it is in use, so that a disk takes far more than its size. Does nothing elsewhere.
pub fn disable_copy_on_write(dir: &Path) {
    const BTRFS_SUPER_MAGIC: i128 = 0x9123_683e;

    let is_btrfs = rustix::fs::statfs(dir)
        .is_ok_and(|stats| i128::from(stats.f_type) & 0xffff_ffff == BTRFS_SUPER_MAGIC);
    let mount = || containing(&dir.canonicalize().ok()?);
    if !is_btrfs || !mount().is_some_and(|mount| mount.is_single_device_btrfs()) {
        return;
    }

    if let Err(error) = super::fs::set_attribute(dir, rustix::fs::IFlags::NOCOW, true) {
        tracing::warn!(%error, dir = %dir.display(), "cannot disable copy-on-write");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    const TABLE: &str = "\
22 1 0:31 /root / rw,relatime shared:1 - btrfs /dev/sda3 rw,subvol=/root
23 22 0:31 /home /home rw,relatime shared:2 - btrfs /dev/sda3 rw,subvol=/home
24 22 253:0 / /mnt/big\\040disk rw - ext4 /dev/mapper/vg-data rw
25 22 0:50 / /tank/a rw - zfs tank/a rw
26 22 0:51 / /tank/b rw - zfs tank/b ro
27 22 0:60 / /mnt/nas rw - tmpfs tmpfs rw
28 27 0:61 / /mnt/nas rw - nfs4 nas:/vms rw
cut short";

    fn mount(path: &str) -> Mount {
        find(parse(TABLE), Path::new(path)).unwrap()
    }

    #[test]
    fn servers_are_read_from_the_options_of_mounts() {
        let table = "\
25 1 8:1 / / rw - ext4 /dev/sda1 rw
61 25 0:50 / /mnt/a rw - nfs4 nas:/vms rw,vers=4.2,clientaddr=192.0.2.1,addr=192.0.2.5
62 25 0:51 / /mnt/b rw - nfs nas:/old rw,vers=3,mountaddr=192.0.2.6,addr=192.0.2.5
63 25 0:52 / /mnt/c rw - cifs //box/my\\040files rw,addr=2001:0db8:0000:0000:0000:0000:0000:0007,soft";

        let found: Vec<String> = parse_server_addresses(table)
            .iter()
            .map(IpAddr::to_string)
            .collect();
        assert_eq!(found, ["192.0.2.5", "192.0.2.6", "2001:db8::7"]);
    }

    #[test]
    fn path_belongs_to_the_deepest_and_latest_mount() {
        assert_eq!(mount("/mnt/big disk/x").device, "253:0");
        assert_eq!(mount("/homework").path, Path::new("/"));
        assert!(mount("/mnt/nas/vms").is_remote());
        assert!(!mount("/home").is_remote());
        assert!(mount("/tank/b").is_read_only);
    }

    #[test]
    fn subvolumes_and_datasets_share_their_space() {
        assert_eq!(mount("/home/ada").space_id(), mount("/var").space_id());
        assert_eq!(mount("/tank/a").space_id(), mount("/tank/b").space_id());
        assert_ne!(mount("/tank/a").space_id(), mount("/var").space_id());
    }

    #[test]
    fn stacked_devices_resolve_to_whole_disks() {
        let sys = tempfile::tempdir().unwrap();
        let link = |from: &str, to: &str| {
            let from = sys.path().join(from);
            fs::create_dir_all(from.parent().unwrap()).unwrap();
            fs::create_dir_all(sys.path().join(to)).unwrap();
            symlink(sys.path().join(to), from).unwrap();
        };
        link("dev/block/253:0", "devices/dm-0");
        link("devices/dm-0/slaves/md0", "devices/md0");
        link("devices/md0/slaves/sda4", "devices/sda/sda4");
        link("devices/md0/slaves/sdb", "devices/sdb");
        link("fs/btrfs/id/devices/sda3", "devices/sda/sda3");
        link("fs/btrfs/id/devices/sdc", "devices/sdc");
        for partition in ["sda3", "sda4"] {
            fs::write(
                sys.path().join("devices/sda").join(partition).join("partition"),
                "",
            )
            .unwrap();
        }

        let disks = |path| Vec::from_iter(mount(path).backing_disks_in(sys.path()));
        assert_eq!(disks("/mnt/big disk"), ["sda", "sdb"]);
        assert_eq!(disks("/home"), ["sda", "sdc"]);
        assert_eq!(disks("/tank/a"), ["zfs:tank"]);
    }
}
