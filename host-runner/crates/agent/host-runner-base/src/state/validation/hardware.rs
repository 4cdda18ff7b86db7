//! Validates the hardware section of a spec: firmware, chipset, CPU, disks, CD drives and boot order. Pure.

use std::collections::HashSet;

use api::{
    BootDeviceKind, ClockBase, CpuTopology, DiskBus, Firmware, GuestOs, Hardware, HypervisorRequest,
    InstanceSpec, ScsiController,
};

/// The chipset's IDE controller has two channels with two devices each.
const IDE_DEVICES_MAX: usize = 4;
const CPU_MODEL_BYTES_MAX: usize = 63;

/// A rule of the hardware section that a spec violates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct HardwareViolation {
    /// Path of the offending field.
    pub field: &'static str,
    /// The cause and the remedy.
    pub problem: String,
}

pub(super) fn require(
    condition: bool,
    field: &'static str,
    problem: impl FnOnce() -> String,
) -> Result<(), HardwareViolation> {
    if condition {
        return Ok(());
    }
    Err(HardwareViolation {
        field,
        problem: problem(),
    })
}

/// Checks that the hardware section is consistent in itself and with the rest of the spec.
pub fn check(spec: &InstanceSpec) -> Result<(), HardwareViolation> {
    let hardware = spec.hardware();
    check_known_values(hardware)?;
    check_hypervisor(spec)?;
    check_machine_type(hardware)?;
    check_cpu(spec)?;
    check_storage(spec)?;
    check_boot_order(spec)
}

/// Rejects enum values from a newer API version, and typos, which both deserialize as `Unknown`.
fn check_known_values(hardware: &Hardware) -> Result<(), HardwareViolation> {
    let (mut disks, mut boot_order) = (hardware.disks.iter(), hardware.boot_order.iter());
    let fields = [
        (
            hardware.firmware == Some(Firmware::Unknown),
            "hardware.firmware",
            "bios, uefi, secure_boot",
        ),
        (
            hardware.os == Some(GuestOs::Unknown),
            "hardware.os",
            "linux, windows, other",
        ),
        (
            hardware.clock == Some(ClockBase::Unknown),
            "hardware.clock",
            "utc, local",
        ),
        (
            hardware.scsi_controller == Some(ScsiController::Unknown),
            "hardware.scsi_controller",
            "virtio, pvscsi, lsi, megasas",
        ),
        (
            disks.any(|disk| disk.bus == Some(DiskBus::Unknown)),
            "hardware.disks.bus",
            "virtio, scsi, sata, ide",
        ),
        (
            boot_order.any(|device| device.kind == BootDeviceKind::Unknown),
            "hardware.boot_order.kind",
            "disk, cd, nic",
        ),
    ];
    fields.into_iter().try_for_each(|(is_unknown, field, expected)| {
        require(!is_unknown, field, || {
            format!("unknown value; expected: {expected}")
        })
    })
}

fn check_hypervisor(spec: &InstanceSpec) -> Result<(), HardwareViolation> {
    if !spec.needs_qemu_hardware() {
        return Ok(());
    }
    require(spec.engine != HypervisorRequest::Microvm, "hardware", || {
        "a microVM has fixed hardware; set the hypervisor to auto or qemu".to_owned()
    })?;
    require(!spec.limits_network(), "hardware", || {
        "these settings need QEMU, which does not support network rate limits; remove the limit".to_owned()
    })
}

fn check_machine_type(hardware: &Hardware) -> Result<(), HardwareViolation> {
    let is_version = |text: &str| {
        let is_number =
            |part: &str| (1..=2).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
        (2..=3).contains(&text.split('.').count()) && text.split('.').all(is_number)
    };
    let is_valid = hardware.machine_type.as_deref().is_none_or(|name| {
        let version = ["pc-q35-", "pc-i440fx-", "virt-"]
            .iter()
            .find_map(|prefix| name.strip_prefix(prefix));
        matches!(name, "q35" | "i440fx" | "virt") || version.is_some_and(is_version)
    });
    require(is_valid, "hardware.machine_type", || {
        "expected q35, i440fx, virt, or a version such as pc-q35-7.2, pc-i440fx-7.2 or virt-7.2".to_owned()
    })?;
    let is_virt = hardware
        .machine_type
        .as_deref()
        .is_some_and(|name| name.starts_with("virt"));
    require(!(is_virt && hardware.needs_pc()), "hardware.machine_type", || {
        "the virt machine type supports neither BIOS, Windows, IDE disks nor hot-plug".to_owned()
    })?;
    require(
        !(hardware.firmware == Some(Firmware::SecureBoot) && hardware.is_i440fx()),
        "hardware.firmware",
        || "Secure Boot needs the q35 machine type".to_owned(),
    )
}

fn check_cpu(spec: &InstanceSpec) -> Result<(), HardwareViolation> {
    let hardware = spec.hardware();
    // A comma would start another QEMU option.
    let is_model_name = |name: &str| {
        (1..=CPU_MODEL_BYTES_MAX).contains(&name.len())
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    require(
        hardware.cpu_model.as_deref().is_none_or(is_model_name),
        "hardware.cpu_model",
        || "expected the name of a CPU model without feature flags, such as x86-64-v3 or host".to_owned(),
    )?;
    let Some(CpuTopology {
        sockets,
        threads_per_core,
    }) = hardware.cpu_topology
    else {
        return Ok(());
    };
    require(
        sockets > 0 && matches!(threads_per_core, 1 | 2),
        "hardware.cpu_topology",
        || "expected at least one socket, and 1 or 2 threads per core".to_owned(),
    )?;
    let vcpus = hardware.hotplug.map_or(spec.vcpus, |range| range.vcpus_max);
    require(
        vcpus.is_multiple_of(sockets.saturating_mul(threads_per_core)),
        "hardware.cpu_topology",
        || {
            format!(
                "cannot divide {vcpus} vCPUs evenly (sockets: {sockets}, threads per core: {threads_per_core})"
            )
        },
    )
}

fn check_storage(spec: &InstanceSpec) -> Result<(), HardwareViolation> {
    let hardware = spec.hardware();
    let (entries, disks) = (hardware.disks.len(), spec.disks.len());
    require(entries <= disks, "hardware.disks", || {
        format!("has {entries} entries, but `disks` has only {disks}")
    })?;
    let drives = hardware.cd_drives.as_ref().map_or(0, Vec::len);
    let drives_max = Hardware::CD_DRIVES.max;
    require(
        u32::try_from(drives).is_ok_and(|drives| drives <= drives_max),
        "hardware.cd_drives",
        || format!("at most {drives_max} CD drives are supported"),
    )?;
    let ide_disks = hardware
        .disks
        .iter()
        .filter(|disk| disk.bus == Some(DiskBus::Ide))
        .count();
    require(
        ide_disks == 0 || hardware.is_i440fx(),
        "hardware.disks.bus",
        || "IDE needs the i440fx machine type; use SATA on q35".to_owned(),
    )?;
    require(
        ide_disks + drives <= IDE_DEVICES_MAX,
        "hardware.disks.bus",
        || {
            format!(
                "IDE allows {IDE_DEVICES_MAX} disks and CD drives in total; put some disks on another bus"
            )
        },
    )
}

fn check_boot_order(spec: &InstanceSpec) -> Result<(), HardwareViolation> {
    const FIELD: &str = "hardware.boot_order";
    let hardware = spec.hardware();
    let mut listed = HashSet::new();
    for device in &hardware.boot_order {
        let (name, count) = match device.kind {
            BootDeviceKind::Disk => ("disk", spec.disks.len()),
            // The image may bring its own drive.
            BootDeviceKind::Cd => ("CD drive", hardware.cd_drives.as_ref().map_or(1, Vec::len)),
            BootDeviceKind::Nic | BootDeviceKind::Unknown => ("NIC", spec.networks.len()),
        };
        let index = device.index;
        require(usize::from(index) < count, FIELD, || {
            format!("{name} {index} does not exist; they count from 0")
        })?;
        require(listed.insert(device), FIELD, || {
            format!("{name} {index} is listed twice")
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::{DiskSpec, Mib};
    use serde_json::{Value, json};

    use super::*;

    fn spec(hardware: Value) -> InstanceSpec {
        InstanceSpec {
            disks: vec![DiskSpec::new(Mib(1)); 4],
            hardware: Some(serde_json::from_value(hardware).unwrap()),
            ..InstanceSpec::new("web", "debian", 6, Mib(512))
        }
    }

    #[test]
    fn consistent_hardware_is_accepted() {
        let ide = json!({"bus": "ide"});
        for hardware in [
            json!({}),
            json!({"firmware": "secure_boot", "machine_type": "pc-q35-10.0", "tpm": true, "os": "windows"}),
            json!({"machine_type": "i440fx", "disks": [ide, ide, ide], "cd_drives": [{}]}),
            json!({"cpu_model": "x86-64-v2-AES", "cpu_topology": {"sockets": 3, "threads_per_core": 2}}),
            json!({"boot_order": [{"kind": "cd", "index": 0}, {"kind": "disk", "index": 3}, {"kind": "nic", "index": 0}]}),
        ] {
            assert_eq!(check(&spec(hardware.clone())), Ok(()), "{hardware}");
        }
    }

    #[test]
    fn violation_names_its_field() {
        let (ide, disk) = (
            json!({"bus": "ide"}),
            |index| json!({"kind": "disk", "index": index}),
        );
        let topology = |sockets: u32, threads| json!({"cpu_topology": {"sockets": sockets, "threads_per_core": threads}});
        for (hardware, field) in [
            (json!({"firmware": "ovmf"}), "firmware"),
            (
                json!({"firmware": "secure_boot", "machine_type": "pc-i440fx-7.2"}),
                "firmware",
            ),
            (json!({"os": "win11"}), "os"),
            (json!({"clock": "localtime"}), "clock"),
            (json!({"machine_type": "pc-q35-7.2,accel=tcg"}), "machine_type"),
            (json!({"machine_type": "microvm"}), "machine_type"),
            (json!({"cpu_model": "host,+vmx"}), "cpu_model"),
            (json!({"cpu_model": ""}), "cpu_model"),
            (topology(0, 1), "cpu_topology"),
            (topology(4, 1), "cpu_topology"),
            (topology(1, 3), "cpu_topology"),
            (topology(u32::MAX, 2), "cpu_topology"),
            (json!({"scsi_controller": "buslogic"}), "scsi_controller"),
            (json!({"disks": [{}, {}, {}, {}, {}]}), "disks"),
            (json!({"disks": [{"bus": "nvme"}]}), "disks.bus"),
            (json!({"disks": [ide]}), "disks.bus"),
            (
                json!({"machine_type": "i440fx", "disks": [ide, ide, ide, ide], "cd_drives": [{}]}),
                "disks.bus",
            ),
            (json!({"cd_drives": [{}, {}, {}, {}, {}]}), "cd_drives"),
            (json!({"boot_order": [disk(4)]}), "boot_order"),
            (json!({"boot_order": [disk(1), disk(1)]}), "boot_order"),
            (
                json!({"cd_drives": [], "boot_order": [{"kind": "cd", "index": 0}]}),
                "boot_order",
            ),
        ] {
            let violation = check(&spec(hardware.clone())).unwrap_err();
            assert_eq!(violation.field, format!("hardware.{field}"), "{hardware}");
        }
    }

    #[test]
    fn microvm_accepts_only_default_hardware() {
        let on_microvm = |hardware| InstanceSpec {
            engine: HypervisorRequest::Microvm,
            ..spec(hardware)
        };
        assert_eq!(check(&on_microvm(json!({}))), Ok(()));
        assert_eq!(
            check(&on_microvm(json!({"tpm": true}))).unwrap_err().field,
            "hardware"
        );
    }
}
