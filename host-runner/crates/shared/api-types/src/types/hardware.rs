//! The virtual hardware of an instance: firmware, chipset, CPU, storage controllers, CD drives and NICs.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{
    Bounds, DeviceRequest, FixedAddress, HostLanNetwork, Hotplug, InstanceSpec, MemoryLoan, Mib, NetworkSpec,
    SharedFolderMount, WindowsSetup,
};

/// Virtual hardware of an instance. Every field is optional: by default the image and the host decide. An
/// instance that sets any field runs on QEMU.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct Hardware {
    /// Firmware. Defaults to the one that the image needs, or BIOS.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub firmware: Option<Firmware>,
    /// QEMU machine type: `q35` (the default), `i440fx`, or one version such as `pc-q35-7.2` or
    /// `pc-i440fx-8.1`. On ARM hosts, `virt` or a version such as `virt-7.2`. Setting it restricts the instance to the
    /// hosts of that architecture.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub machine_type: Option<String>,
    /// Whether the guest has an emulated TPM 2.0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub tpm: bool,
    /// QEMU CPU model, such as `x86-64-v3`, `EPYC-Rome` or `host`. Defaults to the best model that all hosts
    /// of the pool support when the instance first starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub cpu_model: Option<String>,
    /// Raise this number to update the virtual hardware: at its next start, the guest gets the default CPU model and the
    /// tuning that a new instance would get. Its machine type and PCI addresses stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub revision: Option<u32>,
    /// How the vCPUs are divided into sockets, cores and threads.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub cpu_topology: Option<CpuTopology>,
    /// Lets vCPUs be added, and memory be added and removed, while the guest runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub hotplug: Option<Hotplug>,
    /// The memory that a host reserves, at least 128 MiB. It lends the rest of `memory_mib` while it can spare it. By
    /// default, all memory is guaranteed. Hot-plugged memory is guaranteed in addition.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub guaranteed_memory_mib: Option<Mib>,
    /// Whether a host with page sharing may merge the guest's pages. Defaults to `true` unless the instance is in a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub share_pages: Option<bool>,
    /// Guest operating system, which sets the defaults for the clock, the disk bus and the NIC model.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub os: Option<GuestOs>,
    /// Time base of the real-time clock. Defaults to local time if `os` is `windows`, and otherwise to UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub clock: Option<ClockBase>,
    /// System UUID that the guest reads from SMBIOS. Defaults to the instance ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub smbios_uuid: Option<Uuid>,
    /// Devices to boot from, in order. Defaults to the disks followed by the CD drives.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<BootDevice>>", optional)]
    pub boot_order: Vec<BootDevice>,
    /// Controller of the disks on the SCSI bus. Defaults to `virtio`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub scsi_controller: Option<ScsiController>,
    /// Settings of the spec's `disks`, in the same order. Disks without an entry get the defaults.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<DiskHardware>>", optional)]
    pub disks: Vec<DiskHardware>,
    /// CD drives. If absent, an instance whose image is a CD has one drive with that CD.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub cd_drives: Option<Vec<CdDrive>>,
    /// Settings of the spec's `networks`, in the same order. NICs without an entry get the defaults.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<NicHardware>>", optional)]
    pub nics: Vec<NicHardware>,
    /// USB and PCI devices of the host that are passed through to the guest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<DeviceRequest>>", optional)]
    pub devices: Vec<DeviceRequest>,
    /// Folders of the host that the guest can mount with virtiofs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<SharedFolderMount>>", optional)]
    pub shared_folders: Vec<SharedFolderMount>,
    /// Answers for an unattended Windows installation, which the guest finds as `autounattend.xml`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub windows_setup: Option<WindowsSetup>,
}

/// The hardware of an instance whose spec has no hardware section.
static DEFAULT_HARDWARE: std::sync::LazyLock<Hardware> = std::sync::LazyLock::new(Hardware::default);

impl Hardware {
    /// Returns whether the hardware has something that ARM guests cannot have: BIOS, Windows, hot-plug, or a disk
    /// controller that their firmware cannot boot from.
    pub fn needs_pc(&self) -> bool {
        self.firmware == Some(Firmware::Bios)
            || self.os == Some(GuestOs::Windows)
            || self.hotplug.is_some()
            || self.disks.iter().any(|disk| disk.bus == Some(DiskBus::Ide))
            || self
                .disks
                .first()
                .is_some_and(|disk| disk.bus == Some(DiskBus::Sata))
            || matches!(
                self.scsi_controller,
                Some(ScsiController::Lsi | ScsiController::Pvscsi | ScsiController::Megasas)
            )
    }

    /// Allowed number of CD drives.
    pub const CD_DRIVES: Bounds = Bounds { min: 0, max: 4 };
    /// Allowed number of passed-through devices.
    pub const DEVICES: Bounds = Bounds { min: 0, max: 8 };
    /// Allowed number of shared folders.
    pub const SHARED_FOLDERS: Bounds = Bounds { min: 0, max: 4 };
    /// Smallest value of `guaranteed_memory_mib`.
    pub const GUARANTEED_MEMORY_MIN: Mib = Mib(128);

    /// Returns whether any setting needs an agent that reports [`Overcommit`].
    pub fn has_elastic_settings(&self) -> bool {
        self.hotplug.is_some() || self.guaranteed_memory_mib.is_some() || self.share_pages.is_some()
    }

    /// Returns the part of `memory` that is hot-plugged.
    pub fn hotplugged_memory(&self, memory: Mib) -> Mib {
        self.hotplug
            .map_or(Mib::ZERO, |hotplug| memory.saturating_sub(hotplug.memory_min_mib))
    }

    /// Returns whether no field is set.
    pub fn is_default(&self) -> bool {
        *self == *DEFAULT_HARDWARE
    }

    /// Returns whether the machine type is i440fx rather than q35.
    pub fn is_i440fx(&self) -> bool {
        (self.machine_type.as_deref()).is_some_and(|name| name == "i440fx" || name.starts_with("pc-i440fx-"))
    }

    /// Returns the names of the images in the CD drives.
    pub fn cd_images(&self) -> impl Iterator<Item = &str> {
        self.cd_drives
            .iter()
            .flatten()
            .filter_map(|drive| drive.image.as_deref())
    }

    /// Brings equivalent sections into one form, so that they compare equal.
    pub fn normalize(&mut self) {
        while self
            .disks
            .pop_if(|disk| *disk == DiskHardware::default())
            .is_some()
        {}
        while self.nics.pop_if(|nic| *nic == NicHardware::default()).is_some() {}
        for mac in self.nics.iter_mut().filter_map(|nic| nic.mac.as_mut()) {
            mac.make_ascii_lowercase();
        }
    }

    /// Returns the settings of the disk at `index`.
    pub fn disk(&self, index: usize) -> DiskHardware {
        self.disks.get(index).cloned().unwrap_or_default()
    }

    /// Returns the number in the SCSI ID of the disk at `index`. A disk without one of its own gets the first number from
    /// its position on that no other disk has.
    pub fn scsi_number(&self, index: usize) -> usize {
        let own = |index: usize| self.disks.get(index)?.scsi_number.map(usize::from);
        let mut taken: Vec<usize> = (0..self.disks.len()).filter_map(own).collect();
        let mut number = index;
        for position in (0..=index)
            .filter(|position| *position == index || self.disk(*position).bus == Some(DiskBus::Scsi))
        {
            let free = (position..=position + taken.len()).find(|number| !taken.contains(number));
            number = own(position).or(free).unwrap_or(position);
            taken.push(number);
        }
        number
    }

    /// Returns the settings of the NIC at `index`.
    pub fn nic(&self, index: usize) -> NicHardware {
        self.nics.get(index).cloned().unwrap_or_default()
    }
}

/// Firmware that boots the guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum Firmware {
    /// Legacy BIOS.
    Bios,
    /// UEFI without Secure Boot.
    Uefi,
    /// UEFI with Secure Boot and Microsoft's certificates. Needs the `q35` machine type.
    SecureBoot,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Division of the vCPUs. The number of cores per socket follows from the spec's `vcpus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
pub struct CpuTopology {
    /// Number of sockets.
    pub sockets: u32,
    /// Number of threads per core: 1 or 2.
    pub threads_per_core: u32,
}

/// Family of a guest's operating system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum GuestOs {
    /// Linux. Defaults to VirtIO devices.
    Linux,
    /// Windows. Defaults to SATA disks and `e1000e` NICs, and gets Hyper-V enlightenments under KVM.
    Windows,
    /// Any other system. Defaults to SATA disks and `e1000e` NICs.
    Other,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Time base of a guest's real-time clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ClockBase {
    /// UTC.
    Utc,
    /// The host's local time, which Windows expects.
    Local,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An entry of the boot order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
pub struct BootDevice {
    /// Kind of device.
    pub kind: BootDeviceKind,
    /// Position among the devices of that kind, counting from 0.
    pub index: u8,
}

/// Kind of a bootable device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum BootDeviceKind {
    /// A disk.
    Disk,
    /// A CD drive.
    Cd,
    /// A NIC, for booting over the network (PXE).
    Nic,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Settings of one disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct DiskHardware {
    /// Bus that the disk is attached to. Defaults to `virtio`, or to `sata` for a guest without VirtIO drivers.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub bus: Option<DiskBus>,
    /// Name of the image whose disk is the initial content. Used only when the instance is created. Defaults
    /// to the spec's `image` for the first disk; other disks are blank.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub image: Option<String>,
    /// The number N in a SCSI disk's ID, `drive-scsiN`, from which Linux derives its links in `/dev/disk/by-id`. Defaults
    /// to the disk's position.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub scsi_number: Option<u8>,
    /// Whether the guest does not see the disk. It keeps its data and its position, and is part of snapshots, backups
    /// and migrations.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub detached: bool,
}

/// Bus of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum DiskBus {
    /// VirtIO block, the fastest. Needs a driver in the guest.
    Virtio,
    /// SCSI, on the instance's `scsi_controller`.
    Scsi,
    /// SATA (AHCI), for which nearly every system has a driver.
    Sata,
    /// IDE, for old systems. Needs the `i440fx` machine type, and allows four disks and CD drives in total.
    Ide,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Model of a SCSI controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ScsiController {
    /// VirtIO SCSI.
    Virtio,
    /// VMware PVSCSI. UEFI cannot boot from it.
    Pvscsi,
    /// LSI 53C895A. UEFI cannot boot from it.
    Lsi,
    /// LSI MegaRAID SAS. UEFI cannot boot from it.
    Megasas,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A CD drive.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct CdDrive {
    /// Name of the CD image in the drive. Absent if the drive is empty. Can be changed while the guest runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub image: Option<String>,
}

/// Settings of one NIC.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct NicHardware {
    /// Model. Defaults to `virtio`, or to `e1000e` for a guest without VirtIO drivers.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub model: Option<NicModel>,
    /// Unicast MAC address, such as `bc:24:11:a3:da:b1`. Defaults to a generated one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub mac: Option<String>,
    /// VLANs whose tagged frames a LAN NIC may send and receive.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<u16>>", optional)]
    pub trunk: Vec<u16>,
    /// Name of the isolated network that the NIC is attached to: a switch that spans the pool's hosts and has
    /// no router or DHCP server. Cannot be combined with `lan`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub isolated_network: Option<String>,
    /// Whether the cable is unplugged. Can be changed while the guest runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub disconnected: bool,
    /// PCI address. Linux derives the interface's name from it, so an imported NIC keeps its original one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub pci_address: Option<NicPciAddress>,
}

/// Position of a NIC on the guest's PCI buses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
pub struct NicPciAddress {
    /// Bus number, 0 to 16. 0 is the root bus.
    pub bus: u8,
    /// Slot on the bus: 0 to 31, or 3 to 30 on the root bus.
    pub slot: u8,
    /// Number of the physical slot, from which Linux derives a name such as `ens192`. If present, `bus` and `slot`
    /// are ignored. Needs the `q35` machine type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub physical_slot: Option<u16>,
}

/// Model of a NIC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum NicModel {
    /// VirtIO, the fastest. Needs a driver in the guest.
    Virtio,
    /// Intel 82574L.
    E1000e,
    /// Intel 82540EM.
    E1000,
    /// VMware VMXNET3.
    Vmxnet3,
    /// Realtek RTL8139.
    Rtl8139,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The network that a NIC is attached to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NicAttachment<'a> {
    /// The pool network. Only the first NIC can be on it.
    Pool,
    /// A LAN of the host.
    Lan {
        /// Its name, or `None` for that of the default route.
        network: Option<&'a str>,
        /// VLAN of the untagged frames.
        vlan: Option<u16>,
        /// VLANs of the tagged frames.
        trunk: &'a [u16],
        /// The address that the host gives the guest.
        fixed_address: Option<&'a FixedAddress>,
    },
    /// The isolated network with this name.
    Isolated(&'a str),
}

/// The parts of a spec that the guest sees as hardware. Body of `PUT /v1/instances/{id}/hardware`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HardwareConfig {
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Guest memory.
    pub memory_mib: Mib,
    /// Network interfaces.
    pub networks: Vec<NetworkSpec>,
    /// The hardware section.
    #[serde(default)]
    #[schema(required = false)]
    pub hardware: Hardware,
}

/// The virtual hardware that a host can provide.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct HardwareSupport {
    /// Firmware that is installed.
    pub firmware: Vec<Firmware>,
    /// Whether `swtpm` is installed.
    pub tpm: bool,
    /// CPU models that guests can use on this host.
    pub cpu_models: Vec<String>,
    /// Features that this host can add to the default CPU model, such as `+md-clear`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    pub cpu_features: Vec<String>,
    /// Devices that can be passed through, and those that cannot, with the reason.
    pub devices: Vec<super::HostDevice>,
    /// Folders that guests may mount.
    pub shared_folders: Vec<super::SharedFolder>,
    /// The NICs, bonds and bridges that can lead to a LAN network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    pub lan_interfaces: Vec<String>,
    /// The pool's LAN networks whose interface the host has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<HostLanNetwork>>", optional)]
    pub lan_networks: Vec<HostLanNetwork>,
}

impl HardwareSupport {
    /// Returns the CPU models followed by the features.
    pub fn cpu_models_and_features(&self) -> Vec<String> {
        [self.cpu_models.as_slice(), &self.cpu_features].concat()
    }
}

impl InstanceSpec {
    /// Returns the hardware section, or the default one if the spec has none.
    pub fn hardware(&self) -> &Hardware {
        self.hardware.as_deref().unwrap_or(&DEFAULT_HARDWARE)
    }

    /// Returns the hardware section for editing, adding it if the spec has none.
    pub fn hardware_mut(&mut self) -> &mut Hardware {
        self.hardware.get_or_insert_default()
    }

    /// Returns the memory that a host reserves for the running instance.
    pub fn guaranteed_memory(&self) -> Mib {
        let hardware = self.hardware();
        // Windows touches all of its memory at each boot, before its balloon driver runs, and can reboot at any time.
        if hardware.os == Some(GuestOs::Windows) {
            return self.memory_mib;
        }

        // The balloon takes only boot memory, and hot-plugged memory is unusable until the guest has brought it online.
        let plugged = hardware.hotplugged_memory(self.memory_mib);
        (hardware.guaranteed_memory_mib).map_or(self.memory_mib, |size| {
            size.saturating_add(plugged).min(self.memory_mib)
        })
    }

    /// Returns the memory that admission counts for a guest with this loan.
    pub fn reserved_memory(&self, loan: Option<MemoryLoan>) -> Mib {
        if loan.is_some_and(|loan| loan.lacks_balloon) {
            self.memory_mib
        } else {
            self.guaranteed_memory()
        }
    }

    /// Returns the parts of the spec that the guest sees as hardware.
    pub fn hardware_config(&self) -> HardwareConfig {
        HardwareConfig {
            vcpus: self.vcpus,
            memory_mib: self.memory_mib,
            networks: self.networks.clone(),
            hardware: self.hardware().clone(),
        }
    }

    /// Returns whether `config` differs only by a size that a running guest can reach through hot-plug.
    pub fn can_resize_live(&self, config: &HardwareConfig) -> bool {
        let is_same_otherwise = config.hardware == *self.hardware() && config.networks == self.networks;
        is_same_otherwise && config.hardware.hotplug.is_some() && config.vcpus >= self.vcpus
    }

    /// Returns the spec with its hardware replaced.
    #[must_use]
    pub fn with_hardware_config(&self, config: HardwareConfig) -> Self {
        Self {
            vcpus: config.vcpus,
            memory_mib: config.memory_mib,
            networks: config.networks,
            // Only the section makes a spec without an image valid.
            hardware: Some(Box::new(config.hardware))
                .filter(|hardware| !hardware.is_default() || self.image().is_none()),
            ..self.clone()
        }
    }

    /// Returns whether the instance needs hardware that only QEMU provides.
    pub fn needs_qemu_hardware(&self) -> bool {
        !self.hardware().is_default() || self.image().is_none()
    }

    /// Returns whether the instance needs an agent that reports [`HardwareSupport`]. Older ones accept only
    /// default hardware, with a NIC on the pool network and at most one on the LAN.
    pub fn needs_hardware_support(&self) -> bool {
        let has_classic_nics = match self.networks.as_slice() {
            [first] => first.lan.is_none(),
            [first, second] => first.lan.is_none() && second.lan.is_some(),
            _ => false,
        };
        self.needs_qemu_hardware() || !has_classic_nics
    }

    /// Returns whether a NIC is on the pool network. Otherwise the instance has no pool address.
    pub fn is_on_pool_network(&self) -> bool {
        self.nic_attachments().next() == Some(NicAttachment::Pool)
    }

    /// Returns whether the instance has NICs, and none of them is connected.
    pub fn is_disconnected(&self) -> bool {
        !self.networks.is_empty()
            && (0..self.networks.len()).all(|index| self.hardware().nic(index).disconnected)
    }

    /// Returns the network of each NIC, in order.
    pub fn nic_attachments(&self) -> impl Iterator<Item = NicAttachment<'_>> {
        self.networks.iter().enumerate().map(|(index, network)| {
            let nic = self.hardware().nics.get(index);
            match (&network.lan, nic.and_then(|nic| nic.isolated_network.as_deref())) {
                (Some(lan), _) => NicAttachment::Lan {
                    network: lan.network.as_deref(),
                    vlan: lan.vlan,
                    trunk: nic.map_or(&[], |nic| &nic.trunk),
                    fixed_address: lan.fixed_address.as_ref(),
                },
                (None, Some(name)) => NicAttachment::Isolated(name),
                (None, None) => NicAttachment::Pool,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_is_guaranteed_its_whole_size() {
        let mut spec = InstanceSpec::new("office", "windows", 2, Mib(8192));
        spec.hardware_mut().guaranteed_memory_mib = Some(Mib(2048));
        assert_eq!(spec.guaranteed_memory(), Mib(2048));

        spec.hardware_mut().os = Some(GuestOs::Windows);
        assert_eq!(spec.guaranteed_memory(), Mib(8192));
    }
}
