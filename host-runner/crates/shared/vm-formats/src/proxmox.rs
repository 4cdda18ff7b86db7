//! Reads the configuration of a Proxmox VE VM, as in `/etc/pve/qemu-server/100.conf`.

mod config;
mod devices;

use api_types::{BootDeviceKind, ClockBase, Firmware, GuestOs, ImportTopic, SPEC_BOUNDS, VmFormat};

use self::config::Config;
use crate::draft::{BootEntry, Draft};
use crate::error::FormatError;
use crate::notes::{enumerate, excerpt};
use crate::text::{self, is_listed, is_off, split_index};
use crate::vm::ForeignVm;

const DEFAULT_MEMORY_MIB: u64 = 512;

/// Keys that are bookkeeping, tune only the Proxmox VE host, or ask for what every instance has.
const IRRELEVANT_KEYS: &str = "meta digest parent onboot protection template tags keyboard tablet agent hotplug \
    shares cpuunits migrate_speed migrate_downtime vmstatestorage autostart rng0 serial0";
const CLOUD_INIT_KEYS: &str = "ciuser cipassword citype ciupgrade cicustom sshkeys nameserver searchdomain";

/// Reads a VM's current configuration. `fallback_name` is used if it has no name.
pub fn read(bytes: &[u8], fallback_name: &str) -> Result<ForeignVm, FormatError> {
    Ok(describe(bytes, fallback_name, true)?.finish())
}

/// Returns whether `text` could be the start of a VM's configuration, rather than any other `.conf` file.
pub(crate) fn resembles_config(text: &str) -> bool {
    let keys = text.split(['\n', '\r']).filter_map(|line| line.split_once(':'));
    keys.map(|(key, _)| key.trim_start_matches(|c: char| !c.is_ascii_graphic()))
        .any(|key| is_listed("memory cores smbios1 scsihw bootdisk boot ostype vmgenid", key))
}

/// Describes the VM. Its firewall rules are in another file, which the caller may know to be absent.
pub(crate) fn describe(
    bytes: &[u8],
    fallback_name: &str,
    may_have_firewall_rules: bool,
) -> Result<Draft, FormatError> {
    let mut config = Config::parse(&text::decode(bytes)?)?;
    let name = config.take("name");
    let mut draft = Draft::new(VmFormat::Proxmox, name.as_deref().unwrap_or(fallback_name));
    draft.description = config
        .take("description")
        .map_or_else(|| config.description.clone(), |text| text::unescape(&text, b'%'));
    read_state(&mut config, &mut draft);
    read_system(&mut config, &mut draft)?;
    read_resources(&mut config, &mut draft)?;
    read_startup(&mut config, &mut draft)?;
    devices::read_firmware_state(&mut config, &mut draft)?;
    devices::read_drives(&mut config, &mut draft)?;
    devices::read_nics(&mut config, may_have_firewall_rules, &mut draft)?;
    for (key, value) in &config.values {
        note_unread_key(key, value, &mut draft);
    }
    Ok(draft)
}

fn read_state(config: &mut Config, draft: &mut Draft) {
    if let Some(lock) = config.take("lock") {
        if lock == "suspended" {
            draft.notes.suspended("lock");
        } else {
            let message = format!(
                "The VM is locked ({}), so its disks may be changing. Wait for that task, or run qm unlock.",
                excerpt(&lock)
            );
            let subject = if lock == "backup" {
                crate::vm::BACKUP_LOCK
            } else {
                "lock"
            };
            draft.notes.blocked(ImportTopic::PowerState, subject, &message);
        }
    }
    if !config.snapshots.is_empty() {
        let message = format!(
            "Only the current state is imported, without these snapshots: {}. To keep one, clone it to a VM and \
             import that.",
            enumerate(&config.snapshots)
        );
        draft.notes.dropped(ImportTopic::Snapshots, "", &message);
    }
    if config.has_pending_changes {
        draft.notes.dropped(
            ImportTopic::Setting,
            "PENDING",
            "The VM has changes that are not applied yet. To include them, start it once and shut it down.",
        );
    }
}

fn read_system(config: &mut Config, draft: &mut Draft) -> Result<(), FormatError> {
    draft.os = Some(match config.take("ostype").as_deref() {
        Some("l24" | "l26") => GuestOs::Linux,
        Some(name) if name.starts_with('w') => GuestOs::Windows,
        _ => GuestOs::Other,
    });
    let is_local = text::optional_boolean("localtime", config.take("localtime").as_deref())?;
    draft.clock = is_local.map(|is_local| {
        if is_local {
            ClockBase::Local
        } else {
            ClockBase::Utc
        }
    });
    draft.firmware = match config
        .take("bios")
        .map(|name| name.to_ascii_lowercase())
        .as_deref()
    {
        None | Some("seabios") => Firmware::Bios,
        Some("ovmf") => Firmware::Uefi,
        Some(other) => return Err(FormatError::invalid("bios", other, "seabios or ovmf")),
    };
    if let Some(architecture) = config.take("arch") {
        draft.set_architecture(&architecture);
    }
    let mut machine = config.take_properties("machine", "type");
    draft.set_machine_type(machine.take("type").as_deref().unwrap_or("pc"));
    machine.omit_rest("", draft);
    let mut smbios = config.take_properties("smbios1", "uuid");
    draft.smbios_uuid = smbios
        .take("uuid")
        .map(|uuid| text::uuid("smbios1", &uuid))
        .transpose()?;
    smbios.omit_rest("base64", draft);
    if config.take("vmgenid").is_some_and(|id| !is_off(&id)) {
        draft.replace_generation_id("vmgenid");
    }
    let mut display = config.take_properties("vga", "type");
    if let Some(model) = display
        .take("type")
        .filter(|model| !is_listed("std none serial0", model))
    {
        draft
            .notes
            .omit_device(&format!("{model} display (replaced by standard VGA)"));
    }
    Ok(())
}

fn read_resources(config: &mut Config, draft: &mut Draft) -> Result<(), FormatError> {
    draft.sockets = config.take_number("sockets")?.unwrap_or(1);
    let cores = config.take_number("cores")?.unwrap_or(1);
    draft.vcpus = config
        .take_number("vcpus")?
        .unwrap_or(draft.sockets.saturating_mul(cores));
    let mut cpu = config.take_properties("cpu", "cputype");
    if let Some(model) = cpu.take("cputype") {
        draft.set_cpu_model(&model);
    }
    cpu.omit_rest("", draft);
    let mut memory = config.take_properties("memory", "current");
    draft.memory_bytes = memory
        .take_number("current")?
        .unwrap_or(DEFAULT_MEMORY_MIB)
        .saturating_mul(1 << 20);
    memory.omit_rest("", draft);
    // 0 turns the balloon off.
    draft.guaranteed_memory_mib = config.take_number("balloon")?.filter(|size| *size > 0);
    draft.share_pages = config
        .take("allow-ksm")
        .is_some_and(|value| value == "0")
        .then_some(false);
    Ok(())
}

fn read_startup(config: &mut Config, draft: &mut Draft) -> Result<(), FormatError> {
    let mut startup = config.take_properties("startup", "order");
    let bounded = |value: u64, max: u32| u32::try_from(value).unwrap_or(max).min(max);
    // Proxmox VE starts the lowest order first, and VMs without one last.
    let highest = SPEC_BOUNDS.autostart_priority.max;
    draft.autostart.priority = startup
        .take_number("order")?
        .map_or(0, |order| highest - bounded(order, highest - 1));
    draft.autostart.delay_s = bounded(
        startup.take_number("up")?.unwrap_or(0),
        SPEC_BOUNDS.autostart_delay_s.max,
    );
    startup.omit_rest("", draft);

    let mut boot = config.take_properties("boot", "legacy");
    let boot_disk = config.take("bootdisk");
    if let Some(order) = boot.take("order") {
        draft.boot_order = order
            .split(';')
            .map(|key| BootEntry::Device(key.trim().to_owned()))
            .collect();
    } else if let Some(letters) = boot
        .take("legacy")
        .or_else(|| boot_disk.as_ref().map(|_| "cdn".to_owned()))
    {
        let entry = |letter| match letter {
            'c' => Some(
                boot_disk
                    .clone()
                    .map_or(BootEntry::Kind(BootDeviceKind::Disk), BootEntry::Device),
            ),
            'd' => Some(BootEntry::Kind(BootDeviceKind::Cd)),
            'n' => Some(BootEntry::Kind(BootDeviceKind::Nic)),
            _ => None,
        };
        draft.boot_order = letters.chars().take(4).filter_map(entry).collect();
    }
    Ok(())
}

fn note_unread_key(key: &str, value: &str, draft: &mut Draft) {
    let kind = split_index(key).map_or(key, |(kind, _)| kind);
    let notes = &mut draft.notes;
    match kind {
        // These features are on by default, so only turning them off is a setting.
        "acpi" | "kvm" | "reboot" => {
            if is_off(value) {
                notes.omit_setting(key);
            }
        }
        // The cloud-init drive has a note of its own, and these keys do nothing without it.
        _ if kind == "ipconfig" || is_listed(CLOUD_INIT_KEYS, key) => {}
        _ if is_listed(IRRELEVANT_KEYS, key) || is_off(value) => {}
        "usb" if value.starts_with("spice") => notes.omit_device("SPICE USB redirection"),
        "hostpci" | "usb" => notes.passthrough(key),
        "virtiofs" => notes.shared_folder(key),
        "audio" | "serial" | "parallel" | "watchdog" | "ivshmem" => notes.omit_device(key),
        "vmstate" => notes.suspended(key),
        "unused" => notes.dropped(
            ImportTopic::Disk,
            key,
            "The disk is detached, so it is not copied. To include it, attach it to the VM first.",
        ),
        "args" | "hookscript" => notes.dropped(
            ImportTopic::Setting,
            key,
            "Custom QEMU arguments and hook scripts are not run. Check with a test boot that the guest works \
             without them.",
        ),
        _ => notes.omit_setting(key),
    }
}
