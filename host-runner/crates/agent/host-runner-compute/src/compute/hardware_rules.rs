//! Rules for changes of an instance's virtual hardware, shared by all requests that carry a spec. Pure.

use api::{CdDrive, CreateInstance, Hardware, HardwareConfig, HypervisorKind, InstanceSpec};
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::state::db::{HardwareShape, InstanceRecord};
use crate::state::mac_address::MacAddress;
use crate::state::mac_assignment::{requested_mac, requested_macs};
use crate::state::registry::InstanceRecords;
use crate::state::validation;

/// Checks that an instance may run on another host, as far as its devices are concerned.
pub fn check_not_tied_to_host(spec: &InstanceSpec) -> Result<(), InstanceError> {
    spec.hardware().device_address().map_or(Ok(()), |address| {
        Err(InstanceError::TiedToDevice {
            name: spec.name.clone(),
            address: address.to_owned(),
        })
    })
}

/// Validates a complete spec.
pub fn check_spec(spec: &InstanceSpec) -> Result<(), InstanceError> {
    Ok(validation::check_create(&CreateInstance {
        generation: 1,
        spec: spec.clone(),
        start: false,
    })?)
}

/// Gives the record a new spec, with the MAC addresses that follow from it. Saved memory that no longer fits
/// the hardware is not resumed.
pub fn replace_spec(record: &mut InstanceRecord, spec: InstanceSpec, new_mac: impl FnMut() -> MacAddress) {
    if HardwareShape::from_spec(&spec) != HardwareShape::from_spec(&record.spec) {
        record.intent.resume_from = None;
    }
    record.replace_spec(spec, new_mac);
}

/// Normalizes the hardware section, and drops one that has only defaults.
pub fn normalize_hardware(spec: &mut InstanceSpec) {
    if let Some(hardware) = &mut spec.hardware {
        hardware.normalize();
    }
    // Only the section makes a spec without an image valid.
    let has_image = spec.image().is_some();
    spec.hardware
        .take_if(|hardware| has_image && hardware.is_default());
}

/// Checks that an update of the spec leaves its pending hardware valid.
pub fn check_pending_hardware(record: &InstanceRecord) -> Result<(), InstanceError> {
    record.pending_spec().map_or(Ok(()), |spec| check_spec(&spec))
}

/// Checks that an update names no other source image for a disk. It would have no effect.
pub fn check_disk_images_unchanged(
    current: &InstanceRecord,
    spec: &InstanceSpec,
) -> Result<(), InstanceError> {
    let mut disks = spec.hardware().disks.iter().enumerate();
    if disks
        .all(|(index, disk)| disk.image.is_none() || disk.image == current.spec.hardware().disk(index).image)
    {
        return Ok(());
    }
    Err(InstanceError::ImmutableField {
        field: "hardware.disks.image",
        generation: current.generation,
    })
}

/// Checks that no other instance on this host has a MAC address that `spec` requests.
pub fn check_macs_free(
    id: Uuid,
    spec: &InstanceSpec,
    records: &InstanceRecords,
) -> Result<(), InstanceError> {
    for mac in requested_macs(spec.hardware()) {
        let mut others = records
            .values()
            .filter(|other| other.id != id && !other.intent.deleting);
        if let Some(holder) = others.find(|other| other.claims_mac(mac)) {
            return Err(InstanceError::MacTaken {
                mac,
                holder: holder.spec.name.clone(),
            });
        }
    }
    Ok(())
}

/// Takes over growth within the hot-plug range, and a new guarantee. A smaller memory size stays pending until the guest has
/// released the difference.
fn take_live_size(live: &mut HardwareConfig, requested: &HardwareConfig) {
    let wanted = &requested.hardware;
    if wanted.hotplug.is_some() && wanted.hotplug == live.hardware.hotplug {
        live.vcpus = live.vcpus.max(requested.vcpus);
        live.memory_mib = live.memory_mib.max(requested.memory_mib);
    }
    if live.hardware.guaranteed_memory_mib.is_some() && wanted.guaranteed_memory_mib.is_some() {
        live.hardware.guaranteed_memory_mib = wanted.guaranteed_memory_mib;
    }
    live.hardware.share_pages = wanted.share_pages;
}

/// Returns the current spec with those parts of `requested` that the running guest can take over: CDs,
/// link states and sizes. If devices are removed, the remaining ones change positions, so nothing is applied to them.
pub fn with_live_changes(
    current: &InstanceRecord,
    requested: &HardwareConfig,
    has_image_cd: bool,
) -> InstanceSpec {
    let spec = &current.spec;
    if !(current.launch.as_ref()).is_some_and(|launch| launch.hypervisor.kind == HypervisorKind::Qemu) {
        return spec.clone();
    }
    let (mut live, wanted) = (spec.hardware_config(), &requested.hardware);
    if current.status.state == api::RunState::Running {
        take_live_size(&mut live, requested);
    }
    let image_drive = has_image_cd.then(|| CdDrive {
        image: Some(spec.image.clone()),
    });
    let drives = |hardware: &Hardware| {
        (hardware.cd_drives.clone()).unwrap_or_else(|| Vec::from_iter(image_drive.clone()))
    };
    let (present, wanted_drives) = (drives(&live.hardware), drives(wanted));
    if wanted_drives.len() == present.len() {
        live.hardware.cd_drives.clone_from(&wanted.cd_drives);
    } else if let Some(first) = wanted_drives
        .get(..present.len())
        .filter(|first| **first != *present)
    {
        live.hardware.cd_drives = Some(first.to_vec());
    }
    if requested.networks.len() >= spec.networks.len() {
        live.hardware
            .nics
            .resize(spec.networks.len(), api::NicHardware::default());
        let wanted_spec = spec.with_hardware_config(requested.clone());
        let attachments = spec.nic_attachments().zip(wanted_spec.nic_attachments());
        let keeps_network = attachments.map(|(present, next)| present == next);
        for (index, (nic, keeps_network)) in live.hardware.nics.iter_mut().zip(keeps_network).enumerate() {
            let wanted_nic = wanted.nic(index);
            // Requesting the address that the NIC already has changes nothing.
            if requested_mac(wanted, index).is_some_and(|mac| current.macs.get(index) == Some(&mac)) {
                nic.mac.clone_from(&wanted_nic.mac);
            }
            // The request to connect is for the new network and address, not for those that the guest still has.
            if wanted_nic.disconnected || (keeps_network && nic.mac == wanted_nic.mac) {
                nic.disconnected = wanted_nic.disconnected;
            }
        }
    }
    live.hardware.normalize();
    spec.with_hardware_config(live)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::state::testing::{launch, record};

    #[test]
    fn nic_is_connected_at_once_only_if_it_keeps_its_network_and_address() {
        const MAC: &str = "bc:24:11:00:00:0a";
        let config = |network: &Value, nic: &Value| -> HardwareConfig {
            let hardware = json!({"nics": [nic]});
            let config = json!({"vcpus": 1, "memory_mib": 64, "networks": [network], "hardware": hardware});
            serde_json::from_value(config).unwrap()
        };
        let lan = json!({"lan": {}});
        let mut current = record(64, 0);
        let unplugged = config(&lan, &json!({"mac": MAC, "disconnected": true}));
        current.spec = current.spec.with_hardware_config(unplugged);
        current.macs = vec![MAC.parse().unwrap()];
        current.launch = Some(launch(1, false));
        for (network, nic, is_connected) in [
            (&lan, json!({"mac": MAC}), true),
            (&lan, json!({"mac": "bc:24:11:00:00:0b"}), false),
            (&lan, json!({}), false),
            (&json!({"lan": {"vlan": 20}}), json!({"mac": MAC}), false),
            (&json!({}), json!({"mac": MAC, "isolated_network": "lab"}), false),
        ] {
            let live = with_live_changes(&current, &config(network, &nic), false);
            assert_eq!(
                !live.hardware().nic(0).disconnected,
                is_connected,
                "{network} {nic}"
            );
        }
    }
}
