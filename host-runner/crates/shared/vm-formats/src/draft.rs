//! A VM as its source describes it, and the rules that turn it into a valid instance spec.

mod nics;
mod storage;

use api_types::{
    Autostart, BootDevice, BootDeviceKind, Bounds, ClockBase, CpuTopology, Firmware, GuestOs, Hardware,
    ImportTopic, InstanceSpec, Mib, NOTE_CHARS_MAX, SPEC_BOUNDS, VmFormat,
};
use uuid::Uuid;

pub(crate) use self::nics::{Network, Nic};
pub(crate) use self::storage::{Controller, Disk};
use crate::location::ForeignFile;
use crate::name::instance_name;
use crate::notes::{Notes, excerpt, one_line};
use crate::vm::ForeignVm;

/// Far more than an instance has devices.
const BOOT_ENTRIES_MAX: usize = 256;

/// A VM in terms common to all formats. Its values need not be valid for an instance.
#[derive(Debug, Clone)]
pub(crate) struct Draft {
    pub format: VmFormat,
    pub name: String,
    pub description: String,
    pub os: Option<GuestOs>,
    pub vcpus: u64,
    pub sockets: u64,
    pub threads_per_core: u64,
    pub cpu_model: Option<String>,
    pub memory_bytes: u64,
    pub guaranteed_memory_mib: Option<u64>,
    pub share_pages: Option<bool>,
    pub firmware: Firmware,
    /// `None` if the source is not QEMU, so that either chipset is new to the guest.
    pub chipset: Option<Chipset>,
    pub clock: Option<ClockBase>,
    pub smbios_uuid: Option<Uuid>,
    pub has_tpm: bool,
    pub autostart: Autostart,
    pub disks: Vec<Disk>,
    /// The name of each CD drive.
    pub cd_drives: Vec<String>,
    pub nics: Vec<Nic>,
    pub boot_order: Vec<BootEntry>,
    pub uefi_variables: Option<ForeignFile>,
    pub tpm_state: Option<ForeignFile>,
    pub notes: Notes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Chipset {
    Q35,
    I440fx,
}

/// An entry of the source's boot order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BootEntry {
    /// The disk, CD drive or NIC with this name.
    Device(String),
    /// The device at this position among those of its kind.
    Position(BootDevice),
    /// All devices of a kind.
    Kind(BootDeviceKind),
}

impl Draft {
    pub fn new(format: VmFormat, name: &str) -> Self {
        Self {
            format,
            name: excerpt(name),
            description: String::new(),
            os: None,
            vcpus: 1,
            sockets: 1,
            threads_per_core: 1,
            cpu_model: None,
            memory_bytes: 0,
            guaranteed_memory_mib: None,
            share_pages: None,
            firmware: Firmware::Bios,
            chipset: None,
            clock: None,
            smbios_uuid: None,
            has_tpm: false,
            autostart: Autostart::default(),
            disks: Vec::new(),
            cd_drives: Vec::new(),
            nics: Vec::new(),
            boot_order: Vec::new(),
            uefi_variables: None,
            tpm_state: None,
            notes: Notes::default(),
        }
    }

    pub fn is_windows(&self) -> bool {
        self.os == Some(GuestOs::Windows)
    }

    /// Takes the chipset from a QEMU machine type. The version is not kept: the source's QEMU is often newer than
    /// the host's, and the devices are laid out anew anyway.
    pub fn set_machine_type(&mut self, machine: &str) {
        let is_q35 = machine.contains("q35");
        self.chipset = Some(if is_q35 { Chipset::Q35 } else { Chipset::I440fx });
        if !is_q35 && !machine.starts_with("pc") {
            let message = format!(
                "The machine type {} is replaced by i440fx. Check with a test boot that the guest runs on it.",
                excerpt(machine)
            );
            self.notes.changed(ImportTopic::Firmware, "machine", &message);
        }
    }

    /// Keeps a QEMU CPU model only if it does not depend on the source's processor.
    pub fn set_cpu_model(&mut self, model: &str) {
        match model {
            // The pool's default has all of their features.
            "qemu32" | "qemu64" | "kvm32" | "kvm64" | "x86-64-v2" | "x86-64-v2-AES" => {}
            "host" | "max" => self.cpu_model = Some("host".to_owned()),
            "x86-64-v3" | "x86-64-v4" => self.cpu_model = Some(model.to_owned()),
            _ => {
                let message = format!(
                    "The CPU model {} is replaced by the best one that the pool's hosts share. If the guest needs \
                     that model, choose it on the Hardware tab.",
                    excerpt(model)
                );
                self.notes.changed(ImportTopic::Cpu, "cpu", &message);
            }
        }
    }

    pub fn set_architecture(&mut self, architecture: &str) {
        if !["x86_64", "i686"].contains(&architecture) {
            let message = format!(
                "The VM is built for {}, but only x86 VMs can be imported. Add the disk of an ARM VM as an image on an ARM host.",
                excerpt(architecture)
            );
            self.notes.blocked(ImportTopic::Cpu, "arch", &message);
        }
    }

    /// Notes that the instance, being a copy, has another VM generation ID. Only on Windows does that matter.
    pub fn replace_generation_id(&mut self, subject: &str) {
        if self.is_windows() {
            self.notes.changed(
                ImportTopic::Setting,
                subject,
                "The instance gets a new VM generation ID, so a domain controller takes itself for restored and \
                 catches up with the others. If the domain has several, import one at a time.",
            );
        }
    }

    /// Notes that the firmware settings of a UEFI guest stay behind.
    pub fn omit_uefi_variables(&mut self, subject: &str, cause: &str) {
        if self.firmware != Firmware::Bios {
            let message = format!(
                "{cause}, so boot entries and enrolled keys are reset. If the guest stops in the UEFI shell, add \
                 its boot loader in the firmware's boot menu."
            );
            let certificates = if self.firmware == Firmware::SecureBoot && self.is_windows() {
                " If it stops with Access Denied, the host could not download Microsoft's certificates of 2023: follow \
                 `millpondctl doctor`, or choose UEFI without Secure Boot."
            } else {
                ""
            };
            self.notes
                .dropped(ImportTopic::UefiVariables, subject, &(message + certificates));
        }
    }

    /// Proposes the instance.
    pub fn finish(mut self) -> ForeignVm {
        let name = self.propose_name();
        let vcpus = clamp(
            &mut self.notes,
            ImportTopic::Cpu,
            self.vcpus,
            SPEC_BOUNDS.vcpus,
            "vCPUs",
        );
        let memory_mib = self.memory_bytes.div_ceil(1 << 20);
        let memory_mib = clamp(
            &mut self.notes,
            ImportTopic::Memory,
            memory_mib,
            SPEC_BOUNDS.memory_mib,
            "MiB of memory",
        );
        let chipset = self.propose_chipset();
        let mut spec = InstanceSpec::new(name, "", vcpus, Mib(memory_mib));
        spec.autostart = self.autostart;
        spec.note = self.propose_note(&spec.name);
        spec.description = self.propose_description();
        *spec.hardware_mut() = Hardware {
            firmware: Some(self.firmware),
            machine_type: Some(if chipset == Chipset::Q35 { "q35" } else { "i440fx" }.to_owned()),
            tpm: self.has_tpm,
            cpu_model: self.cpu_model.take(),
            cpu_topology: self.propose_topology(vcpus),
            guaranteed_memory_mib: self.propose_guarantee(memory_mib),
            share_pages: self.share_pages,
            os: self.os,
            clock: self.clock,
            smbios_uuid: self.smbios_uuid.filter(|uuid| !uuid.is_nil()),
            ..Hardware::default()
        };
        storage::propose(&self.disks, &mut self.cd_drives, &mut spec, &mut self.notes);
        nics::propose(&self.nics, &mut spec, &mut self.notes);
        spec.hardware_mut().boot_order = self.propose_boot_order();
        ForeignVm {
            name: self.name,
            format: self.format,
            spec,
            disks: self.disks.into_iter().map(|disk| disk.content).collect(),
            uefi_variables: self.uefi_variables.filter(|_| self.firmware != Firmware::Bios),
            tpm_state: self.tpm_state,
            notes: self.notes.finish(),
            with_other_firmware: None,
        }
    }

    fn propose_name(&mut self) -> String {
        let name = instance_name(&self.name);
        if !name.eq_ignore_ascii_case(&self.name) {
            let message = format!(
                "Instance names have only a-z, 0-9 and -, so the name becomes {name}. You can choose another."
            );
            self.notes.changed(ImportTopic::Name, &self.name, &message);
        }
        name
    }

    /// Returns the description or else, if it had to change, the original name.
    fn propose_note(&self, name: &str) -> Option<String> {
        let words: Vec<&str> = self.description.split_whitespace().collect();
        let description = words.join(" ");
        let is_renamed = !name.eq_ignore_ascii_case(&self.name);
        let text = if description.is_empty() && is_renamed {
            &self.name
        } else {
            &description
        };
        Some(one_line(text, NOTE_CHARS_MAX)).filter(|note| !note.is_empty())
    }

    /// Returns the description if the note cannot hold it.
    fn propose_description(&mut self) -> Option<String> {
        let is_text = |c: &char| !c.is_control() || matches!(c, '\n' | '\t');
        let text: Vec<char> = self.description.trim().chars().filter(is_text).collect();
        if text.len() > api_types::DESCRIPTION_CHARS_MAX {
            let message =
                "An instance's description has at most 4,000 characters. Copy the rest if you need it.";
            self.notes.changed(ImportTopic::Setting, "description", message);
        }
        (text.len() > NOTE_CHARS_MAX)
            .then(|| text.into_iter().take(api_types::DESCRIPTION_CHARS_MAX).collect())
    }

    fn propose_guarantee(&mut self, memory_mib: u32) -> Option<Mib> {
        let guaranteed =
            Mib(self.guaranteed_memory_mib?.try_into().ok()?).max(Hardware::GUARANTEED_MEMORY_MIN);
        if guaranteed.0 >= memory_mib {
            return None;
        }

        if self.is_windows() {
            self.notes.changed(
                ImportTopic::Memory,
                "balloon",
                "The host reserves all of the instance's memory, because Windows touches all of it at each boot.",
            );
            return None;
        }
        Some(guaranteed)
    }

    fn propose_chipset(&mut self) -> Chipset {
        let boots_from_ide = self
            .disks
            .first()
            .is_some_and(|disk| disk.controller == Controller::Ide);
        match (self.chipset, self.firmware) {
            (Some(Chipset::I440fx), Firmware::SecureBoot) => {
                self.firmware = Firmware::Uefi;
                self.notes.changed(
                    ImportTopic::Firmware,
                    "",
                    "Secure Boot is turned off, because it needs the q35 machine type. To keep it, choose q35. If \
                     the guest uses BitLocker, have the recovery key ready.",
                );
                Chipset::I440fx
            }
            (Some(chipset), _) => chipset,
            (None, Firmware::Bios | Firmware::Uefi) if boots_from_ide => Chipset::I440fx,
            (None, _) => Chipset::Q35,
        }
    }

    /// Returns `None` for one socket without threads, which is the default.
    fn propose_topology(&mut self, vcpus: u32) -> Option<CpuTopology> {
        let (sockets, threads_per_core) = (self.sockets, self.threads_per_core);
        if (sockets, threads_per_core) == (1, 1) {
            return None;
        }
        if let (Ok(sockets @ 1..), Ok(threads_per_core @ 1..=2)) =
            (u32::try_from(sockets), u32::try_from(threads_per_core))
            && vcpus.is_multiple_of(sockets.saturating_mul(threads_per_core))
        {
            return Some(CpuTopology {
                sockets,
                threads_per_core,
            });
        }
        let message = format!(
            "{vcpus} vCPUs cannot be divided as on the source (sockets: {sockets}, threads per core: \
             {threads_per_core}), so they are cores of one socket. Change that on the Hardware tab if needed."
        );
        self.notes.changed(ImportTopic::Cpu, "topology", &message);
        None
    }

    fn propose_boot_order(&self) -> Vec<BootDevice> {
        if self.boot_order.is_empty() {
            return Vec::new();
        }
        let disks = self.disks.iter().map(|disk| &disk.content.subject);
        let devices: Vec<(BootDevice, &String)> = numbered(BootDeviceKind::Disk, disks)
            .chain(numbered(BootDeviceKind::Cd, self.cd_drives.iter()))
            .chain(numbered(
                BootDeviceKind::Nic,
                self.nics.iter().map(|nic| &nic.subject),
            ))
            .collect();
        let mut order = Vec::new();
        for entry in self.boot_order.iter().take(BOOT_ENTRIES_MAX) {
            for (device, subject) in &devices {
                let is_match = match entry {
                    BootEntry::Device(name) => name == *subject,
                    BootEntry::Position(position) => position == device,
                    BootEntry::Kind(kind) => *kind == device.kind,
                };
                if is_match && !order.contains(device) {
                    order.push(*device);
                }
            }
        }
        // The CD drives are empty, so an order without a disk might leave nothing to boot.
        let is_disk = |device: &BootDevice| device.kind == BootDeviceKind::Disk;
        if !order.iter().any(is_disk) {
            order.extend(devices.iter().map(|(device, _)| *device).filter(is_disk));
        }
        order
    }
}

fn numbered<T>(
    kind: BootDeviceKind,
    items: impl Iterator<Item = T>,
) -> impl Iterator<Item = (BootDevice, T)> {
    (0..=u8::MAX)
        .map(move |index| BootDevice { kind, index })
        .zip(items)
}

/// Returns the valid number nearest to `value`, with a note if it differs.
fn clamp(notes: &mut Notes, topic: ImportTopic, value: u64, bounds: Bounds, unit: &str) -> u32 {
    let Bounds { min, max } = bounds;
    let clamped = u32::try_from(value).unwrap_or(max).clamp(min, max);
    if u64::from(clamped) != value {
        let message = format!(
            "The VM has {value} {unit}, but an instance has {min} to {max}, so it gets {clamped}. Check that this \
             suits the guest."
        );
        notes.changed(topic, "", &message);
    }
    clamped
}
