//! The device that shows the guest its VM generation ID. No I/O.
//!
//! The ID is not part of a saved state. After loading one, QEMU writes the ID from its command line into the guest's
//! memory and notifies the guest, so a rollback with memory needs nothing more.
//!
//! Source: QEMU's `docs/specs/vmgenid.rst` and `hw/acpi/vmgenid.c`.

use uuid::Uuid;

use super::arguments::CommandLine;
use super::hardware::PinnedHardware;
use super::machine_type::{self, Chipset};
use crate::hypervisor::LaunchConfig;

/// The firmware reports the ID's address by DMA, which earlier machine types lack.
const FIRST_MACHINE_VERSION: [u32; 2] = [2, 5];

/// Returns the ID for a launch, or `None` for no device. `hardware` still has the ID of the previous launch.
pub fn choose(config: &LaunchConfig, hardware: &PinnedHardware) -> Option<Uuid> {
    // A state that was saved without the device loads into a QEMU that has it, but not the other way round. So a
    // snapshot's memory always gets it. A guest that arrives without it stays so, and can still return to an older agent.
    let is_arriving = config.restores_state && config.memory_file.is_none();
    let has_device = if is_arriving {
        hardware.vm_generation_id.is_some()
    } else {
        is_supported(&hardware.machine)
    };
    has_device.then_some(config.vm_generation_id)
}

fn is_supported(machine: &str) -> bool {
    Chipset::from_machine_type(machine) != Chipset::Virt
        && !machine_type::is_older_than(machine, FIRST_MACHINE_VERSION)
}

/// Adds the device, which needs no PCI slot.
pub fn add_device(line: &mut CommandLine) {
    if let Some(id) = line.hardware.vm_generation_id {
        line.option("-device", format!("vmgenid,guid={id}"));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::hypervisor::tests::launch_config;

    fn pinned(machine: &str, previous_id: Option<Uuid>) -> PinnedHardware {
        let record = json!({"machine": machine, "cpu": "host", "slots": {}, "vm_generation_id": previous_id});
        serde_json::from_value(record).unwrap()
    }

    #[test]
    fn only_a_guest_that_arrives_without_the_device_stays_without_it() {
        let boot = launch_config();
        let arrival = LaunchConfig {
            restores_state: true,
            ..launch_config()
        };
        let rollback = LaunchConfig {
            memory_file: Some("/state/memory".into()),
            ..arrival.clone()
        };

        let id = Some(boot.vm_generation_id);
        let choices = |previous_id| {
            let hardware = pinned("pc-q35-7.2", previous_id);
            [&boot, &rollback, &arrival].map(|config| choose(config, &hardware))
        };
        assert_eq!(choices(None), [id, id, None]);
        assert_eq!(choices(Some(Uuid::from_u128(1))), [id, id, id]);
    }

    #[test]
    fn machine_types_that_would_refuse_the_device_go_without() {
        for (machine, has_device) in [
            ("pc-i440fx-2.4", false),
            ("pc-i440fx-2.5", true),
            ("pc-q35-10.0", true),
            ("pc-q35-rhel9.4.0", true),
            ("q35", true),
            ("virt-7.2", false),
        ] {
            let id = choose(&launch_config(), &pinned(machine, None));
            assert_eq!(id.is_some(), has_device, "{machine}");
        }
    }
}
