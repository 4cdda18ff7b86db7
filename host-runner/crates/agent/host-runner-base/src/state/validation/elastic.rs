//! Validates the hot-plug range and the memory guarantee of a spec. Pure.

use api::{DeviceBus, Hardware, Hotplug, InstanceSpec, Mib};

use super::hardware::{HardwareViolation, require};

const GUARANTEE: &str = "hardware.guaranteed_memory_mib";
const HOTPLUG: &str = "hardware.hotplug";

pub fn check(spec: &InstanceSpec) -> Result<(), HardwareViolation> {
    let (hardware, least) = (spec.hardware(), Hardware::GUARANTEED_MEMORY_MIN);
    let check_not_pinned = |field| {
        require(
            hardware.devices.iter().all(|device| device.bus != DeviceBus::Pci),
            field,
            || {
                "a PCI device of the host pins all of the guest's memory; remove the device or this setting"
                    .to_owned()
            },
        )
    };
    if let Some(guaranteed) = hardware.guaranteed_memory_mib {
        check_not_pinned(GUARANTEE)?;
        require(guaranteed >= least, GUARANTEE, || {
            format!("expected at least {least}")
        })?;
    }
    let Some(Hotplug {
        vcpus_max,
        memory_min_mib: min,
        memory_max_mib: max,
    }) = hardware.hotplug
    else {
        return Ok(());
    };
    check_not_pinned(HOTPLUG)?;
    require(
        vcpus_max <= Hotplug::VCPUS_MAX && min >= least && max <= Hotplug::MEMORY_MAX,
        HOTPLUG,
        || {
            format!(
                "expected at most {} vCPUs, and memory from {least} to {}",
                Hotplug::VCPUS_MAX,
                Hotplug::MEMORY_MAX
            )
        },
    )?;
    require(
        spec.vcpus <= vcpus_max && (min..=max).contains(&spec.memory_mib),
        HOTPLUG,
        || {
            format!(
                "the size is outside the hot-plug range of {vcpus_max} vCPUs and {min} to {max}; widen the range too"
            )
        },
    )?;
    let is_aligned = |size: Mib| size.saturating_sub(min).0.is_multiple_of(Hotplug::MEMORY_STEP.0);
    require(is_aligned(spec.memory_mib) && is_aligned(max), HOTPLUG, || {
        format!("memory above {min} is added in steps of {}", Hotplug::MEMORY_STEP)
    })
}
