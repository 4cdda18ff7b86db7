//! Validates a spec's NICs: its `networks`, and their settings in `hardware.nics`.

use std::collections::HashSet;

use api::{
    Bounds, HypervisorRequest, InstanceSpec, NetworkSpec, NicAttachment, NicHardware, NicModel,
    NicPciAddress, SPEC_BOUNDS,
};

use super::lan_networks::{self, VLAN_BOUNDS};
use super::{ValidationError, check_count, check_label, check_optional_range, check_range};
use crate::state::mac_address::MacAddress;

/// Each tagged VLAN takes up to three devices on the host.
const TRUNK_LENGTH: Bounds = Bounds { min: 0, max: 64 };
/// Each bus number up to the highest takes a PCI bridge.
const PCI_BUS_BOUNDS: Bounds = Bounds { min: 0, max: 16 };
const PCI_SLOT_BOUNDS: Bounds = Bounds { min: 0, max: 31 };
/// The root bus slots that neither chipset uses itself.
const ROOT_BUS_SLOT_BOUNDS: Bounds = Bounds { min: 3, max: 30 };
/// The field has 13 bits in a PCIe port's slot capabilities, and Linux ignores slot 0.
const PHYSICAL_SLOT_BOUNDS: Bounds = Bounds { min: 1, max: 8_191 };

fn invalid(field: &'static str, rule: &'static str) -> Result<(), ValidationError> {
    Err(ValidationError::InvalidNic { field, rule })
}

/// Checks the NICs of a spec.
pub fn check(spec: &InstanceSpec) -> Result<(), ValidationError> {
    check_count("networks", &spec.networks, SPEC_BOUNDS.networks)?;
    let nics = &spec.hardware().nics;
    if nics.len() > spec.networks.len() {
        return invalid("hardware.nics", "has more entries than `networks`");
    }
    for (index, network) in spec.networks.iter().enumerate() {
        check_nic(network, &spec.hardware().nic(index))?;
    }
    lan_networks::check(spec)?;
    check_pool_network(spec)?;
    check_macs(nics)?;
    check_pci_addresses(spec)?;
    if spec.engine == HypervisorRequest::Qemu && spec.limits_network() {
        return Err(ValidationError::NetworkLimitUnsupported);
    }
    let is_microvm = spec.hypervisor_needed() == HypervisorRequest::Microvm;
    if is_microvm && spec.networks.len() > InstanceSpec::MICROVM_NICS_MAX {
        return invalid(
            "networks",
            "a microVM has at most two NICs; for more, use QEMU and remove any rate limits",
        );
    }
    Ok(())
}

fn check_nic(NetworkSpec { limit, lan }: &NetworkSpec, nic: &NicHardware) -> Result<(), ValidationError> {
    check_optional_range(
        "networks.limit.mbit_per_second",
        limit.mbit_per_second,
        SPEC_BOUNDS.network_mbit_per_second,
    )?;
    check_optional_range(
        "networks.limit.frames_per_second",
        limit.frames_per_second,
        SPEC_BOUNDS.network_frames_per_second,
    )?;
    if nic.model == Some(NicModel::Unknown) {
        return Err(ValidationError::UnknownValue {
            field: "hardware.nics.model",
            expected: "virtio, e1000e, e1000, vmxnet3, rtl8139",
        });
    }
    if let Some(name) = &nic.isolated_network {
        const FIELD: &str = "hardware.nics.isolated_network";
        check_label(FIELD, name)?;
        if lan.is_some() {
            return invalid(FIELD, "a NIC on the LAN cannot also be on an isolated network");
        }
    }
    let untagged = lan.as_ref().and_then(|lan| lan.vlan);
    check_trunk(&nic.trunk, lan.is_some(), untagged)
}

fn check_trunk(trunk: &[u16], is_on_lan: bool, untagged: Option<u16>) -> Result<(), ValidationError> {
    const FIELD: &str = "hardware.nics.trunk";
    if !trunk.is_empty() && !is_on_lan {
        return invalid(
            FIELD,
            "only a NIC on the LAN has a trunk; an isolated network carries every VLAN",
        );
    }
    check_count(FIELD, trunk, TRUNK_LENGTH)?;
    let mut seen: HashSet<u16> = untagged.into_iter().collect();
    for vlan in trunk {
        check_range(FIELD, u32::from(*vlan), VLAN_BOUNDS)?;
        if !seen.insert(*vlan) {
            return invalid(FIELD, "lists a VLAN twice, or the NIC's untagged VLAN");
        }
    }
    Ok(())
}

/// Port forwards, DNS names and the load balancer all use the first NIC's pool address.
fn check_pool_network(spec: &InstanceSpec) -> Result<(), ValidationError> {
    if (spec.nic_attachments().skip(1)).any(|attachment| attachment == NicAttachment::Pool) {
        return invalid(
            "networks.lan",
            "only the first NIC can be on the pool network; attach the others to the LAN or to an isolated network",
        );
    }
    if spec.is_on_pool_network() {
        return Ok(());
    }
    if !spec.ports.is_empty() || !spec.udp_ports().is_empty() {
        return invalid(
            "ports",
            "port forwards need a pool address; remove them, or put the first NIC on the pool network",
        );
    }
    if spec.placement.service.is_some() {
        return invalid(
            "networks",
            "a service's members need a pool address; put the first NIC on the pool network",
        );
    }
    Ok(())
}

fn check_macs(nics: &[NicHardware]) -> Result<(), ValidationError> {
    const FIELD: &str = "hardware.nics.mac";
    let mut seen = HashSet::new();
    for text in nics.iter().filter_map(|nic| nic.mac.as_deref()) {
        let Some(mac) = text.parse().ok().filter(|mac: &MacAddress| mac.is_unicast()) else {
            return invalid(FIELD, "must be a unicast MAC address, such as bc:24:11:a3:da:b1");
        };
        if !seen.insert(mac) {
            return invalid(FIELD, "two NICs have the same MAC address");
        }
    }
    Ok(())
}

fn check_pci_addresses(spec: &InstanceSpec) -> Result<(), ValidationError> {
    const FIELD: &str = "hardware.nics.pci_address";
    let mut seen = HashSet::new();
    for address in spec.hardware().nics.iter().filter_map(|nic| nic.pci_address) {
        let position = match address {
            NicPciAddress {
                physical_slot: Some(number),
                ..
            } => {
                if spec.hardware().is_i440fx() {
                    return invalid(FIELD, "a physical slot number needs the q35 machine type");
                }
                let field = "hardware.nics.pci_address.physical_slot";
                check_range(field, number.into(), PHYSICAL_SLOT_BOUNDS)?;
                (None, number)
            }
            NicPciAddress { bus, slot, .. } => {
                let slots = if bus == 0 {
                    ROOT_BUS_SLOT_BOUNDS
                } else {
                    PCI_SLOT_BOUNDS
                };
                check_range("hardware.nics.pci_address.bus", bus.into(), PCI_BUS_BOUNDS)?;
                check_range("hardware.nics.pci_address.slot", slot.into(), slots)?;
                (Some(bus), u16::from(slot))
            }
        };
        if !seen.insert(position) {
            return invalid(FIELD, "two NICs have the same PCI address");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the field that is rejected in a spec with these members.
    fn rejected_field(members: &Value) -> Option<&'static str> {
        let mut spec = json!({"name": "router", "image": "tiny", "vcpus": 1, "memory_mib": 128});
        for (name, value) in members.as_object().unwrap() {
            spec[name] = value.clone();
        }
        Some(match check(&serde_json::from_value(spec).unwrap()).err()? {
            ValidationError::InvalidNic { field, .. }
            | ValidationError::InvalidName { field, .. }
            | ValidationError::OutOfRange { field, .. }
            | ValidationError::UnknownValue { field, .. } => field,
            other => panic!("unexpected error: {other}"),
        })
    }

    #[test]
    fn only_the_first_nic_can_be_on_the_pool_network() {
        let lan = json!({"lan": {}});
        for (members, expected) in [
            (json!({"networks": [{}, {"lan": {"vlan": 20}}]}), None),
            (json!({"networks": [lan]}), None),
            (json!({"networks": vec![&lan; 8]}), None),
            (json!({"networks": vec![&lan; 9]}), Some("networks")),
            (
                json!({"networks": vec![&lan; 3], "engine": "microvm"}),
                Some("networks"),
            ),
            (json!({"networks": [{}, {}]}), Some("networks.lan")),
            (json!({"networks": [lan, {}]}), Some("networks.lan")),
            (
                json!({"networks": [{"lan": {"vlan": 4_095}}]}),
                Some("networks.lan.vlan"),
            ),
            (
                json!({"networks": [lan], "ports": [{"guest": 80}]}),
                Some("ports"),
            ),
            (
                json!({"networks": [lan], "placement": {"service": uuid::Uuid::nil()}}),
                Some("networks"),
            ),
            (
                json!({"networks": [{}, {}], "hardware": {"nics": [{}, {"isolated_network": "lab"}]}}),
                None,
            ),
            (
                json!({"hardware": {"nics": [{"isolated_network": "Lab 1"}]}}),
                Some("hardware.nics.isolated_network"),
            ),
            (
                json!({"hardware": {"nics": [{"trunk": [5]}]}}),
                Some("hardware.nics.trunk"),
            ),
        ] {
            assert_eq!(rejected_field(&members), expected, "{members}");
        }
    }

    #[test]
    fn nic_settings_are_checked() {
        let at = |bus, slot| json!({"pci_address": {"bus": bus, "slot": slot}});
        let physical = |number| json!({"pci_address": {"bus": 0, "slot": 0, "physical_slot": number}});
        for (nics, expected) in [
            (json!([{"mac": "BC:24:11:A3:DA:B1", "trunk": [1, 4_094]}]), None),
            (json!([{}, {}, {}]), Some("hardware.nics")),
            (json!([{"model": "ne2000"}]), Some("hardware.nics.model")),
            (json!([{"mac": "01:00:5e:00:00:01"}]), Some("hardware.nics.mac")),
            (json!([{"mac": "00:00:00:00:00:00"}]), Some("hardware.nics.mac")),
            (json!([{"mac": "bc-24-11-a3-da-b1"}]), Some("hardware.nics.mac")),
            (
                json!([{"mac": "BC:24:11:A3:DA:B1"}, {"mac": "bc:24:11:a3:da:b1"}]),
                Some("hardware.nics.mac"),
            ),
            (json!([{"trunk": [0]}]), Some("hardware.nics.trunk")),
            (json!([{"trunk": [5, 5]}]), Some("hardware.nics.trunk")),
            (json!([{"trunk": [20]}]), Some("hardware.nics.trunk")),
            (
                json!([{"isolated_network": "lab"}]),
                Some("hardware.nics.isolated_network"),
            ),
            (json!([at(0, 18), at(6, 18)]), None),
            (json!([physical(192), physical(224)]), None),
            (json!([at(1, 0), at(1, 0)]), Some("hardware.nics.pci_address")),
            (json!([at(0, 1)]), Some("hardware.nics.pci_address.slot")),
            (json!([at(17, 0)]), Some("hardware.nics.pci_address.bus")),
            (
                json!([physical(0)]),
                Some("hardware.nics.pci_address.physical_slot"),
            ),
        ] {
            let members =
                json!({"networks": [{"lan": {"vlan": 20}}, {"lan": {}}], "hardware": {"nics": nics}});
            assert_eq!(rejected_field(&members), expected, "{nics}");
        }
        let on_i440fx = json!({"hardware": {"machine_type": "i440fx", "nics": [physical(192)]}});
        assert_eq!(rejected_field(&on_i440fx), Some("hardware.nics.pci_address"));
    }
}
