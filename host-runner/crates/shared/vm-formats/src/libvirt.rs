//! Reads libvirt's domain XML, as printed by `virsh dumpxml --inactive`.

mod devices;
mod firmware;

use api_types::{BootDeviceKind, ClockBase, GuestOs, ImportTopic, VmFormat};

use crate::draft::{BootEntry, Draft};
use crate::error::FormatError;
use crate::text::{self, is_listed};
use crate::vm::ForeignVm;
use crate::xml::{self, Element};

/// Children of `domain` that are read, are bookkeeping, or tune only the source host.
const KNOWN_ELEMENTS: &str = "name uuid hwuuid genid title description metadata memory currentMemory maxMemory vcpu \
    cpu os sysinfo features clock pm devices on_poweroff on_reboot on_crash on_lockfailure seclabel resource \
    iothreads iothreadids launchSecurity";
/// Features that every instance has, or that the operating system selects.
const KNOWN_FEATURES: &str = "acpi apic pae hap hyperv smm vmport vmcoreinfo";

/// Reads a domain. `fallback_name` is used if it has no name.
pub fn read(bytes: &[u8], fallback_name: &str) -> Result<ForeignVm, FormatError> {
    let text = text::decode(bytes)?;
    let document = xml::parse(&text)?;
    let domain = Element::root(&document);
    if domain.name() != "domain" {
        return Err(FormatError::WrongFormat {
            expected: "a libvirt domain",
            remedy: "save the output of `virsh dumpxml --inactive NAME`",
        });
    }
    let mut draft = Draft::new(VmFormat::Libvirt, domain.text_at("name").unwrap_or(fallback_name));
    read_identity(domain, &mut draft)?;
    read_resources(domain, &mut draft)?;
    read_platform(domain, &mut draft);
    firmware::read(domain, &mut draft)?;
    if let Some(devices) = domain.find("devices") {
        devices::read(devices, &mut draft)?;
    }
    omit_other_children(domain, KNOWN_ELEMENTS, "domain", &mut draft);
    Ok(draft.finish())
}

/// Notes the children of `parent` that are not listed in `known`.
fn omit_other_children(parent: Element<'_>, known: &str, subject: &str, draft: &mut Draft) {
    for child in parent.children().filter(|child| !is_listed(known, child.name())) {
        draft.notes.omit_setting(&format!("{subject}/{}", child.name()));
    }
}

fn read_identity(domain: Element<'_>, draft: &mut Draft) -> Result<(), FormatError> {
    let descriptions: Vec<&str> = ["title", "description"]
        .into_iter()
        .filter_map(|name| domain.text_at(name))
        .collect();
    draft.description = descriptions.join(": ");
    let uuid = domain.text_at("hwuuid").or(domain.text_at("uuid"));
    draft.smbios_uuid = uuid.map(|uuid| text::uuid("uuid", uuid)).transpose()?;
    draft.os = match domain.attribute_at("metadata/libosinfo/os", "id") {
        Some(id) if id.contains("microsoft.com/win") => Some(GuestOs::Windows),
        Some(id)
            if ["bsd", "solaris", "dos", "haiku", "apple", "netware"]
                .iter()
                .any(|word| id.contains(word)) =>
        {
            Some(GuestOs::Other)
        }
        Some(id) if !id.ends_with("libosinfo.org/unknown") => Some(GuestOs::Linux),
        _ => domain.find("features/hyperv").map(|_| GuestOs::Windows),
    };
    if domain.find("genid").is_some() {
        draft.replace_generation_id("genid");
    }
    if domain
        .attribute_at("os/smbios", "mode")
        .is_some_and(|mode| mode != "emulate")
    {
        draft.notes.omit_setting("os/smbios");
    }
    Ok(())
}

fn read_resources(domain: Element<'_>, draft: &mut Draft) -> Result<(), FormatError> {
    let memory = domain
        .find("memory")
        .or(domain.find("currentMemory"))
        .ok_or(FormatError::Missing("<memory>"))?;
    let unit = memory.attribute("unit").unwrap_or("KiB");
    let unit_bytes =
        unit_bytes(unit).ok_or_else(|| FormatError::invalid("memory/@unit", unit, "a unit such as KiB"))?;
    draft.memory_bytes =
        text::number("memory", memory.text().unwrap_or_default())?.saturating_mul(unit_bytes);
    let topology = |name: &str| -> Result<u64, FormatError> {
        Ok(text::optional_number(name, domain.attribute_at("cpu/topology", name))?.unwrap_or(1))
    };
    let vcpus = domain.attribute_at("vcpu", "current").or(domain.text_at("vcpu"));
    draft.vcpus = text::optional_number("vcpu", vcpus)?.unwrap_or(1);
    // Without a topology, libvirt gives each vCPU a socket.
    draft.sockets = if domain.find("cpu/topology").is_some() {
        topology("sockets")?
    } else {
        draft.vcpus.max(1)
    };
    draft.threads_per_core = topology("threads")?;
    if domain.attribute_at("vcpu", "cpuset").is_some() {
        draft.notes.omit_setting("vcpu/@cpuset");
    }
    if let Some(cpu) = domain.find("cpu") {
        match (cpu.attribute("mode"), cpu.text_at("model")) {
            (Some("host-passthrough" | "maximum"), _) => draft.set_cpu_model("host"),
            (None | Some("custom"), Some(model)) => draft.set_cpu_model(model),
            _ => {}
        }
        omit_other_children(cpu, "model vendor topology", "cpu", draft);
    }
    Ok(())
}

fn unit_bytes(unit: &str) -> Option<u64> {
    let unit = unit.to_ascii_lowercase();
    if is_listed("b byte bytes", &unit) {
        return Some(1);
    }
    let (prefix, suffix) = unit.split_at_checked(1)?;
    let exponent = u32::try_from("kmgt".find(prefix)? + 1).ok()?;
    match suffix {
        "" | "ib" => Some(1024_u64.pow(exponent)),
        "b" => Some(1000_u64.pow(exponent)),
        _ => None,
    }
}

fn read_platform(domain: Element<'_>, draft: &mut Draft) {
    draft.set_architecture(domain.attribute_at("os/type", "arch").unwrap_or("x86_64"));
    draft.set_machine_type(domain.attribute_at("os/type", "machine").unwrap_or("pc"));
    if domain.text_at("os/type").is_some_and(|kind| kind != "hvm") {
        draft.notes.blocked(
            ImportTopic::Definition,
            "os/type",
            "The domain is a container or a paravirtualized guest. Convert it to a full VM (hvm) first.",
        );
    }
    if domain.find("launchSecurity").is_some() {
        draft.notes.dropped(
            ImportTopic::Memory,
            "launchSecurity",
            "The instance's memory is not encrypted. If the guest relies on attestation, keep it on the source.",
        );
    }
    draft.clock = Some(match domain.attribute_at("clock", "offset").unwrap_or("utc") {
        "utc" => ClockBase::Utc,
        "localtime" => ClockBase::Local,
        offset => {
            draft.notes.omit_setting("clock/@offset");
            let is_local = offset == "timezone" || domain.attribute_at("clock", "basis") == Some("localtime");
            if is_local {
                ClockBase::Local
            } else {
                ClockBase::Utc
            }
        }
    });
    if let Some(features) = domain.find("features") {
        omit_other_children(features, KNOWN_FEATURES, "features", draft);
    }
    let Some(os) = domain.find("os") else { return };
    if os.find("kernel").is_some() {
        draft.notes.dropped(
            ImportTopic::Firmware,
            "os/kernel",
            "The VM boots a kernel that is stored on the source host, but the instance boots from its disk. Install \
             a kernel and a boot loader in the guest first.",
        );
    }
    omit_other_children(
        os,
        "type loader nvram firmware boot bootmenu smbios bios kernel initrd cmdline",
        "os",
        draft,
    );
    let kinds = os.all("boot").filter_map(|boot| match boot.attribute("dev")? {
        "hd" => Some(BootDeviceKind::Disk),
        "cdrom" => Some(BootDeviceKind::Cd),
        "network" => Some(BootDeviceKind::Nic),
        _ => None,
    });
    draft.boot_order = kinds.map(BootEntry::Kind).collect();
}
