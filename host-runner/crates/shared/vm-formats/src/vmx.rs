//! Reads the `.vmx` files of VMware ESXi, Workstation and Fusion.

use std::collections::{BTreeMap, BTreeSet};

use api_types::{BootDeviceKind, ClockBase, Firmware, ImportTopic, VmFormat};

use crate::draft::{BootEntry, Controller, Disk, Draft, Network, Nic};
use crate::error::FormatError;
use crate::location::{DiskFormat, ForeignFile, Location};
use crate::text::{self, is_listed, is_off, split_index};
use crate::vm::ForeignVm;
use crate::vmware;

const DEFAULT_MEMORY_MIB: u64 = 32;
/// The first hardware version with which ESXi chooses the number of sockets itself.
const AUTOMATIC_TOPOLOGY_VERSION: u64 = 20;
/// The buses in the order in which their disks are listed. The system disk is usually on the first one in use.
const BUSES: [&str; 4] = ["scsi", "nvme", "sata", "ide"];

/// Reads a `.vmx` file. `fallback_name` is used if it has no `displayName`.
pub fn read(bytes: &[u8], fallback_name: &str) -> Result<ForeignVm, FormatError> {
    let mut settings = Settings::parse(&text::decode(bytes)?)?;
    let name = settings
        .take("displayname")
        .map(|name| text::unescape(&name, b'%'));
    let mut draft = Draft::new(VmFormat::Vmx, name.as_deref().unwrap_or(fallback_name));
    read_system(&mut settings, &mut draft)?;
    read_firmware(&mut settings, &mut draft)?;
    read_boot_order(&mut settings, &mut draft);
    let devices = settings.take_devices()?;
    read_storage(&devices, &mut draft);
    read_other_devices(&devices, &mut draft)?;
    for (key, value) in &settings.0 {
        if !is_off(value) && !vmware::is_irrelevant_key(key) {
            draft.notes.omit_setting(key);
        }
    }
    Ok(draft.finish())
}

/// Values by lower-case key. The readers remove what they understand, so that the rest can be reported.
#[derive(Debug, Default)]
struct Settings(BTreeMap<String, String>);

/// The settings under one prefix such as `scsi0:1`, without that prefix.
#[derive(Debug)]
struct Device {
    name: String,
    kind: String,
    number: u8,
    /// Position on a controller.
    unit: Option<u8>,
    settings: Settings,
}

impl Settings {
    fn parse(text: &str) -> Result<Self, FormatError> {
        let mut values = BTreeMap::new();
        for (index, line) in text.lines().map(str::trim).enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (key, value) = parse_line(line).ok_or(FormatError::Syntax {
                line: index + 1,
                expected: "key = \"value\"",
            })?;
            values.insert(key.to_ascii_lowercase(), text::unescape(value, b'|'));
        }
        if ![
            "config.version",
            "virtualhw.version",
            "memsize",
            "guestos",
            "encryption.keysafe",
        ]
        .iter()
        .any(|key| values.contains_key(*key))
        {
            return Err(FormatError::WrongFormat {
                expected: "a VMware configuration",
                remedy: "choose the .vmx file in the VM's folder",
            });
        }
        Ok(Self(values))
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0
            .get(key)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    fn take(&mut self, key: &str) -> Option<String> {
        self.0.remove(key).filter(|value| !value.is_empty())
    }

    fn take_number(&mut self, key: &str) -> Result<Option<u64>, FormatError> {
        text::optional_number(key, self.take(key).as_deref())
    }

    fn take_flag(&mut self, key: &str) -> Result<bool, FormatError> {
        Ok(text::optional_boolean(key, self.take(key).as_deref())? == Some(true))
    }

    /// Removes the settings of all devices, and returns the devices that are present, in numerical order.
    fn take_devices(&mut self) -> Result<Vec<Device>, FormatError> {
        const KINDS: &str = "scsi nvme sata ide ethernet floppy serial parallel pcipassthru sharedfolder";
        let mut groups: BTreeMap<String, Device> = BTreeMap::new();
        for (key, value) in std::mem::take(&mut self.0) {
            match key
                .split_once('.')
                .and_then(|(name, property)| Some((Device::new(name)?, property.to_owned())))
            {
                Some((device, property)) if is_listed(KINDS, &device.kind) => {
                    groups
                        .entry(device.name.clone())
                        .or_insert(device)
                        .settings
                        .0
                        .insert(property, value);
                }
                _ => {
                    self.0.insert(key, value);
                }
            }
        }
        let mut absent = BTreeSet::new();
        let mut devices = Vec::new();
        for device in groups.into_values() {
            match device.flag("present")? {
                Some(true) => devices.push(device),
                Some(false) => {
                    absent.insert(device.name);
                }
                None => {}
            }
        }
        devices.retain(|device| !absent.contains(&device.controller_name()));
        devices.sort_by_key(|device| (device.number, device.unit));
        Ok(devices)
    }
}

fn parse_line(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.split_once('=')?;
    let (key, value) = (key.trim(), value.trim());
    let value = match value.strip_prefix('"') {
        Some(quoted) => quoted.split_once('"')?.0,
        None => value.split('#').next()?.trim_end(),
    };
    (!key.is_empty() && !key.contains(char::is_whitespace)).then_some((key, value))
}

impl Device {
    fn new(name: &str) -> Option<Self> {
        let (controller, unit) = match name.split_once(':') {
            Some((controller, unit)) => (controller, Some(unit.parse().ok()?)),
            None => (name, None),
        };
        let (kind, number) = split_index(controller)?;
        Some(Self {
            name: name.to_owned(),
            kind: kind.to_owned(),
            number,
            unit,
            settings: Settings::default(),
        })
    }

    fn controller_name(&self) -> String {
        format!("{}{}", self.kind, self.number)
    }

    fn flag(&self, property: &str) -> Result<Option<bool>, FormatError> {
        text::optional_boolean(&format!("{}.{property}", self.name), self.settings.get(property))
    }

    fn starts_connected(&self) -> bool {
        !self.settings.get("startconnected").is_some_and(is_off)
    }

    /// Notes the properties that are in effect and not listed in `known`.
    fn omit_other_properties(&self, known: &str, draft: &mut Draft) {
        const COMMON: &str = "present startconnected pcislotnumber allowguestconnectioncontrol";
        for (property, value) in &self.settings.0 {
            let group = property.split('.').next().unwrap_or(property);
            if !is_off(value) && !is_listed(known, group) && !is_listed(COMMON, group) {
                draft.notes.omit_setting(&format!("{}.{property}", self.name));
            }
        }
    }
}

fn read_system(settings: &mut Settings, draft: &mut Draft) -> Result<(), FormatError> {
    // The decoder has acted on this one.
    settings.take(".encoding");
    draft.description = settings.take("annotation").unwrap_or_default();
    if let Some(os) = settings.take("guestos") {
        if os.starts_with("arm-") {
            draft.set_architecture("ARM");
        }
        draft.os = Some(vmware::guest_os(&os));
    }
    draft.vcpus = settings.take_number("numvcpus")?.unwrap_or(1);
    let version = settings.take_number("virtualhw.version")?.unwrap_or_default();
    let stated = settings.take_number("cpuid.corespersocket")?;
    // ESXi records here the topology that it assigned at power-on.
    let assigned = settings
        .take("cpuid.corespersocket.cookie")
        .and_then(|cores| cores.parse().ok());
    let default = if version >= AUTOMATIC_TOPOLOGY_VERSION {
        draft.vcpus
    } else {
        1
    };
    let cores_per_socket = [stated, assigned].into_iter().flatten().find(|cores| *cores > 0);
    draft.sockets =
        (draft.vcpus.checked_div(cores_per_socket.unwrap_or(default))).map_or(1, |sockets| sockets.max(1));
    draft.memory_bytes = settings
        .take_number("memsize")?
        .unwrap_or(DEFAULT_MEMORY_MIB)
        .saturating_mul(1 << 20);
    if let Some(uuid) = settings.take("uuid.bios") {
        vmware::set_bios_uuid(draft, text::uuid("uuid.bios", &uuid)?, version);
    }
    match settings.take("rtc.difffromutc").as_deref() {
        None => {}
        Some("0") => draft.clock = Some(ClockBase::Utc),
        Some(_) => draft.notes.omit_setting("rtc.diffFromUTC"),
    }
    settings.take("vm.genidx");
    if settings.take("vm.genid").is_some() {
        draft.replace_generation_id("vm.genid");
    }
    if settings.take("checkpoint.vmstate").is_some() {
        draft.notes.suspended("checkpoint.vmState");
    }
    if settings.take_flag("sound.present")? {
        draft.notes.omit_device("sound card");
    }
    settings.0.retain(|key, _| !key.starts_with("sound."));
    if settings.take_flag("mks.enable3d")? {
        draft.notes.omit_device("3D graphics");
    }
    if settings
        .0
        .keys()
        .any(|key| key.starts_with("usb") && key.contains(".autoconnect."))
    {
        draft.notes.passthrough("usb.autoConnect");
    }
    Ok(())
}

fn read_firmware(settings: &mut Settings, draft: &mut Draft) -> Result<(), FormatError> {
    let is_secure = settings.take_flag("uefi.secureboot.enabled")?;
    draft.firmware = match settings
        .take("firmware")
        .map(|name| name.to_ascii_lowercase())
        .as_deref()
    {
        None | Some("bios") => Firmware::Bios,
        Some("efi") if is_secure => Firmware::SecureBoot,
        Some("efi") => Firmware::Uefi,
        Some(other) => return Err(FormatError::invalid("firmware", other, "bios or efi")),
    };
    draft.omit_uefi_variables("nvram", "VMware keeps the UEFI variables in a format of its own");
    draft.has_tpm = settings.take_flag("vtpm.present")?;
    // A TPM requires encryption, but only of the configuration and not of the disks.
    if draft.has_tpm {
        draft
            .notes
            .tpm_state_lost("vtpm", "VMware encrypts the TPM's state");
    } else if settings.get("encryption.keysafe").is_some() {
        draft.notes.blocked(
            ImportTopic::Definition,
            "encryption.keySafe",
            "The VM is encrypted. Remove the encryption in VMware first.",
        );
    }
    settings.0.retain(|key, _| {
        !["vtpm.", "encryption.", "managedvm."]
            .iter()
            .any(|group| key.starts_with(group))
    });
    Ok(())
}

fn read_boot_order(settings: &mut Settings, draft: &mut Draft) {
    let disks = settings
        .take("bios.hddorder")
        .unwrap_or_default()
        .to_ascii_lowercase();
    let default_order = if disks.is_empty() { "" } else { "hdd,cdrom" };
    let order = settings
        .take("bios.bootorder")
        .unwrap_or_else(|| default_order.to_owned());
    let mut seen = BTreeSet::new();
    for entry in order
        .to_ascii_lowercase()
        .split(',')
        .map(str::trim)
        .filter(|entry| seen.insert(*entry))
    {
        match entry {
            "" => {}
            "hdd" => {
                let named = disks
                    .split(',')
                    .map(|disk| BootEntry::Device(disk.trim().to_owned()));
                draft
                    .boot_order
                    .extend(named.chain([BootEntry::Kind(BootDeviceKind::Disk)]));
            }
            "cdrom" => draft.boot_order.push(BootEntry::Kind(BootDeviceKind::Cd)),
            device => draft.boot_order.push(BootEntry::Device(device.to_owned())),
        }
    }
}

fn read_storage(devices: &[Device], draft: &mut Draft) {
    for bus in BUSES {
        let (controllers, drives): (Vec<&Device>, Vec<&Device>) = devices
            .iter()
            .filter(|device| device.kind == bus)
            .partition(|device| device.unit.is_none());
        for controller in &controllers {
            controller.omit_other_properties("virtualdev saswwid subnqnuuid", draft);
        }
        for drive in drives {
            let model = controllers
                .iter()
                .find(|controller| controller.number == drive.number)
                .and_then(|controller| controller.settings.get("virtualdev"));
            let controller = match bus {
                "scsi" => vmware::scsi_controller(model.unwrap_or("buslogic"), draft.os),
                "sata" => Controller::Sata,
                "ide" => Controller::Ide,
                _ => Controller::Unavailable("NVMe".to_owned()),
            };
            read_drive(drive, controller, draft);
        }
    }
}

fn read_drive(drive: &Device, controller: Controller, draft: &mut Draft) {
    const KNOWN: &str =
        "filename devicetype redo mode sharing clientdevice autodetect ctkenabled writethrough";
    drive.omit_other_properties(KNOWN, draft);
    let name = &drive.name;
    let device_type = drive
        .settings
        .get("devicetype")
        .unwrap_or_default()
        .to_ascii_lowercase();
    let path = drive.settings.get("filename").unwrap_or_default();
    if device_type.contains("cdrom") {
        draft.cd_drives.push(name.clone());
        if device_type == "cdrom-image"
            && drive.starts_connected()
            && !["", "emptyBackingString"].contains(&path)
        {
            draft.notes.cd_medium(name, path);
        }
        return;
    }
    if device_type.contains("passthru") {
        draft.notes.passthrough(name);
        return;
    }
    let Some(location) = Location::foreign_path(path) else {
        draft.notes.unsafe_location(name, path);
        return;
    };
    if path.contains(['/', '\\']) && matches!(&location, Location::Relative(file) if !file.contains('/')) {
        let message = format!(
            "The disk was at {}. The file of that name beside the definition is used; check that it is the same disk.",
            crate::notes::excerpt(path)
        );
        draft.notes.changed(ImportTopic::Disk, name, &message);
    }
    if is_snapshot_delta(path) {
        draft.notes.blocked(
            ImportTopic::Snapshots,
            name,
            "The disk has snapshots. Delete all of the VM's snapshots in VMware, or export the VM as an OVA.",
        );
    }
    let is_transient = drive
        .settings
        .get("mode")
        .is_some_and(|mode| mode.contains("nonpersistent"));
    if is_transient
        || drive
            .settings
            .get("sharing")
            .is_some_and(|sharing| !is_off(sharing))
    {
        draft.notes.shared_disk(name);
    }
    let file = ForeignFile {
        location,
        format: Some(DiskFormat::Vmdk),
    };
    draft.disks.push(Disk::new(name, controller, Some(file)));
}

/// Returns whether a disk is named like `NAME-000001.vmdk`.
fn is_snapshot_delta(path: &str) -> bool {
    let number = path.strip_suffix(".vmdk").and_then(|stem| stem.rsplit_once('-'));
    number.is_some_and(|(_, digits)| {
        digits.len() == 6 && digits.starts_with("000") && digits.bytes().all(|digit| digit.is_ascii_digit())
    })
}

fn read_other_devices(devices: &[Device], draft: &mut Draft) -> Result<(), FormatError> {
    for device in devices {
        match device.kind.as_str() {
            "ethernet" => read_nic(device, draft)?,
            "pcipassthru" => draft.notes.passthrough(&device.name),
            "sharedfolder" => draft.notes.shared_folder(&device.name),
            "floppy" | "serial" | "parallel" if device.starts_connected() => {
                draft.notes.omit_device(&device.name);
            }
            _ => {}
        }
    }
    Ok(())
}

fn read_nic(device: &Device, draft: &mut Draft) -> Result<(), FormatError> {
    const KNOWN: &str = "virtualdev networkname connectiontype vnet pvnid displayname addresstype address \
        generatedaddress generatedaddressoffset checkmacaddress wakeonpcktrcv uptcompatibility dvs shares \
        linkstatepropagation features externalid bsdname";
    device.omit_other_properties(KNOWN, draft);
    let get = |property| device.settings.get(property);
    let connection = get("connectiontype").unwrap_or("bridged").to_ascii_lowercase();
    let vnet = get("vnet")
        .and_then(|path| path.rsplit('/').next())
        .unwrap_or_default()
        .to_ascii_lowercase();
    let network = match (connection.as_str(), vnet.as_str()) {
        ("nat", _) | ("custom", "vmnet8") => Network::Nat("NAT".to_owned()),
        ("hostonly", _) | ("custom", "vmnet1") => Network::Private("host-only".to_owned()),
        ("pvn", _) => Network::Private(get("pvnid").unwrap_or("lan-segment").to_owned()),
        ("custom", vnet) if !["", "vmnet0"].contains(&vnet) => Network::Private(vnet.to_owned()),
        _ => Network::bridge(get("networkname").or(get("dvs.portgroupid")).unwrap_or_default()),
    };
    // ESXi names a port group, whose VLAN is a setting of the host.
    if let Network::Bridge { name, .. } = &network
        && !["", "VM Network"].contains(&name.as_str())
    {
        let message = format!(
            "The NIC joins the LAN without a VLAN, since the file does not say which one the port group {name} has. \
             If it has one, set it."
        );
        draft.notes.changed(ImportTopic::Network, &device.name, &message);
    }
    let is_static = get("addresstype").is_some_and(|kind| kind.eq_ignore_ascii_case("static"));
    let mac = get("generatedaddress").filter(|_| !is_static).or(get("address"));
    draft.nics.push(Nic {
        mac: mac.map(str::to_owned),
        is_disconnected: device.flag("startconnected")? == Some(false),
        pci_address: get("pcislotnumber").and_then(vmware::nic_address),
        ..Nic::with_model_name(&device.name, get("virtualdev").unwrap_or("vlance"), network)
    });
    Ok(())
}
