//! Lists the physical disks and what they are used for. `lsblk` answers from udev's database, so no disk wakes up.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use api::{Mib, PhysicalDisk, PhysicalDiskHealth, PhysicalDiskUse};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::block_device::{BlockDevice, text, uuid_of};
use super::{DiskError, md_array, program};
use crate::sys::mounts::zfs_id;

const COLUMNS: &str = "NAME,KNAME,TYPE,SIZE,MODEL,SERIAL,TRAN,RO,FSTYPE,PTTYPE,LABEL,UUID,MOUNTPOINT";
/// Block devices that call themselves disks, but are memory, network volumes or volumes of ZFS.
const VIRTUAL_PREFIXES: [&str; 7] = ["zram", "ram", "nbd", "rbd", "drbd", "zd", "fd"];

/// A file system of the agent's making.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskVolume {
    /// UUID of the file system.
    pub uuid: Uuid,
    /// UUID of the mdadm array that it is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Uuid>,
}

impl DiskVolume {
    /// Returns whether a disk holds the file system, or a half that its mirror has not given up.
    pub(super) fn is_on(&self, disk: &BlockDevice) -> bool {
        match self.mirror {
            Some(array) => md_array::has_member(array, disk),
            None => disk
                .with_partitions()
                .any(|device| uuid_of(device) == Some(self.uuid)),
        }
    }
}

/// What the host's storages are on.
#[derive(Debug, Clone, Default)]
pub struct HostStorages {
    /// The disks of the operating system and of the agent's state, as [`crate::sys::mounts`] names them.
    pub system: BTreeSet<String>,
    /// The same for each mounted storage, by name.
    pub mounted: BTreeMap<String, BTreeSet<String>>,
    /// The storages that the agent mounts, by name.
    pub volumes: BTreeMap<String, DiskVolume>,
}

/// The host's disks at one moment.
#[derive(Debug, Clone)]
pub struct DiskInventory {
    /// By ID.
    disks: BTreeMap<String, BlockDevice>,
}

impl DiskInventory {
    pub fn read() -> Result<Self, DiskError> {
        let json = program::run("lsblk", &["--json", "--bytes", "--output", COLUMNS])?;
        Self::parse(&json, Path::new("/sys/block"))
    }

    fn parse(json: &str, sys_block: &Path) -> Result<Self, DiskError> {
        #[derive(Default, Deserialize)]
        struct Listing {
            blockdevices: Vec<BlockDevice>,
        }

        // Without any device, lsblk prints nothing.
        let listing = if json.trim().is_empty() {
            Ok(Listing::default())
        } else {
            serde_json::from_str(json)
        };
        let mut disks = listing
            .map_err(|error| DiskError::Program {
                program: "lsblk",
                reason: error.to_string(),
            })?
            .blockdevices;

        disks.retain(|disk| {
            let is_virtual = VIRTUAL_PREFIXES
                .iter()
                .any(|prefix| disk.kname.starts_with(prefix));
            disk.kind == "disk" && disk.size > 0 && !is_virtual && !disk.kname.contains("boot")
        });
        for disk in &mut disks {
            // Without udev, lsblk misses that of a VirtIO disk.
            let in_sysfs = || fs::read_to_string(sys_block.join(&disk.kname).join("serial")).ok();
            disk.serial = text(disk.serial.clone().or_else(in_sysfs).as_ref());
        }

        // USB enclosures and the namespaces of an NVMe disk repeat a serial number.
        let serials: Vec<_> = disks.iter().map(|disk| disk.serial.clone()).collect();
        let with_id = |disk: BlockDevice| {
            let is_unique = serials.iter().filter(|serial| **serial == disk.serial).count() == 1;
            let id = disk.serial.clone().filter(|_| is_unique);
            (id.unwrap_or_else(|| disk.kname.clone()), disk)
        };
        Ok(Self {
            disks: disks.into_iter().map(with_id).collect(),
        })
    }

    pub(super) fn find(&self, id: &str) -> Result<&BlockDevice, DiskError> {
        self.disks
            .get(id)
            .ok_or_else(|| DiskError::NotFound { id: id.to_owned() })
    }

    /// Returns the disks, their partitions and the volumes on them.
    pub(super) fn devices(&self) -> impl Iterator<Item = &BlockDevice> {
        self.disks.values().flat_map(BlockDevice::tree)
    }

    /// Describes the disks in the order of their device names, without their health.
    pub fn describe(&self, storages: &HostStorages) -> Vec<PhysicalDisk> {
        let disks = self.disks.iter().map(|(id, disk)| describe(id, disk, storages));
        let mut disks: Vec<_> = disks.collect();
        disks.sort_by(|left, right| left.device.cmp(&right.device));
        disks
    }
}

pub(super) fn describe(id: &str, disk: &BlockDevice, host: &HostStorages) -> PhysicalDisk {
    let tree = disk.tree();
    let zfs_pools = tree
        .iter()
        .filter(|device| device.fstype.as_deref() == Some("zfs_member"));
    let zfs_pools = zfs_pools.filter_map(|device| device.label.as_deref().map(zfs_id));
    let names: BTreeSet<String> = zfs_pools.chain([disk.kname.clone()]).collect();

    let mounted = host
        .mounted
        .iter()
        .filter(|(_, disks)| !disks.is_disjoint(&names));
    let owned = host.volumes.iter().filter(|(_, volume)| volume.is_on(disk));
    let storages: BTreeSet<&String> = mounted
        .map(|(name, _)| name)
        .chain(owned.clone().map(|(name, _)| name))
        .collect();
    let mirror =
        (owned.clone()).find_map(|(name, volume)| md_array::describe_member(name, volume.mirror?, disk));

    let signatures = disk
        .with_partitions()
        .flat_map(|device| [&device.pttype, &device.fstype]);
    let signatures: BTreeSet<String> = signatures
        .filter_map(|signature| text(signature.as_ref()))
        .collect();
    let mount_points: BTreeSet<String> = tree
        .iter()
        .filter_map(|device| text(device.mountpoint.as_ref()))
        .collect();

    let is_ours = tree.iter().any(|device| device.is_ours());
    let has_volumes = tree.len() > disk.with_partitions().count();
    let usage = if !host.system.is_disjoint(&names) {
        PhysicalDiskUse::System
    } else if !storages.is_empty() {
        PhysicalDiskUse::Storage
    } else if !mount_points.is_empty() || disk.ro > 0 || (has_volumes && !is_ours) {
        PhysicalDiskUse::Other
    } else if is_ours {
        PhysicalDiskUse::FormerStorage
    } else if signatures.is_empty() && disk.children.is_empty() {
        PhysicalDiskUse::Empty
    } else {
        PhysicalDiskUse::HasData
    };

    PhysicalDisk {
        id: id.to_owned(),
        device: disk.kname.clone(),
        model: text(disk.model.as_ref()),
        serial: disk.serial.clone(),
        size_mib: Mib::floor_from_bytes(disk.size),
        transport: text(disk.tran.as_ref()),
        usage,
        signatures: signatures.into_iter().collect(),
        mount_points: mount_points.into_iter().collect(),
        storages: storages.into_iter().cloned().collect(),
        mirror,
        health: PhysicalDiskHealth::default(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn described(devices: &Value, host: &HostStorages) -> Vec<PhysicalDisk> {
        let json = json!({ "blockdevices": devices }).to_string();
        DiskInventory::parse(&json, Path::new("/nonexistent"))
            .unwrap()
            .describe(host)
    }

    fn disk(name: &str, children: &Value) -> Value {
        json!({ "kname": name, "type": "disk", "size": 1 << 30, "serial": format!("S-{name}"), "children": children })
    }

    #[test]
    fn each_kind_of_use_is_recognized() {
        let part = |fstype: &str, more: Value| {
            let mut part = json!({ "kname": "p", "type": "part", "pttype": "gpt", "fstype": fstype });
            part.as_object_mut()
                .unwrap()
                .extend(more.as_object().unwrap().clone());
            json!([part])
        };
        let devices = json!([
            disk("sda", &part("ext4", json!({ "mountpoint": "/" }))),
            disk("sdb", &json!([])),
            disk("sdc", &part("ntfs", json!({}))),
            disk("sdd", &part("LVM2_member", json!({ "children": [{ "kname": "dm-0", "type": "lvm" }] }))),
            disk("sde", &part("swap", json!({ "mountpoint": "[SWAP]" }))),
            disk("sdf", &part("ext4", json!({ "label": "millpond" }))),
            disk("sdg", &part("zfs_member", json!({ "label": "tank" }))),
            disk("zram0", &json!([])),
            { "kname": "sr0", "type": "rom", "size": 1 << 30 },
        ]);
        let host = HostStorages {
            system: BTreeSet::from(["sda".to_owned()]),
            mounted: BTreeMap::from([("vms".to_owned(), BTreeSet::from([zfs_id("tank")]))]),
            ..HostStorages::default()
        };

        let disks = described(&devices, &host);
        let uses: Vec<_> = disks.iter().map(|disk| json!(disk.usage)).collect();
        assert_eq!(
            uses,
            [
                "system",
                "empty",
                "has_data",
                "other",
                "other",
                "former_storage",
                "storage"
            ]
        );
        assert_eq!(disks[2].signatures, ["gpt", "ntfs"]);
        assert_eq!(disks[6].storages, ["vms"]);
    }

    #[test]
    fn repeated_serial_number_identifies_no_disk() {
        // In the format of util-linux 2.32.
        let devices = [("sda", "000000"), ("sdb", "000000"), ("sdc", " WD-1 "), ("sdd", "")]
            .map(|(name, serial)| json!({ "kname": name, "type": "disk", "size": "1073741824", "ro": "0", "serial": serial }));

        let disks = described(&json!(devices), &HostStorages::default());
        let ids: Vec<_> = disks.iter().map(|disk| disk.id.as_str()).collect();
        assert_eq!(ids, ["sda", "sdb", "WD-1", "sdd"]);
        assert_eq!(disks[0].size_mib, Mib(1024));
    }
}
