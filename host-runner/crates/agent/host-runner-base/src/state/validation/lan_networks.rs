//! Validates the pool's named LAN networks, and how a spec's NICs are attached to LANs.

use std::net::Ipv4Addr;

use api::{Bounds, DEFAULT_LAN, FixedAddress, InstanceSpec, LanNetwork, LanNetworkSettings};

use super::{ValidationError, check_count, check_label, check_optional_range, check_range};

pub(super) const VLAN_BOUNDS: Bounds = Bounds { min: 1, max: 4_094 };
/// A rehearsal puts a prefix before the name, and the result must still be a label.
const NAME_BYTES_MAX: usize = 32;
/// A longer prefix leaves no addresses between the subnet's own and its broadcast address.
const PREFIX_LEN_BOUNDS: Bounds = Bounds { min: 8, max: 30 };
/// Linux's resolvers ignore any further ones.
const DNS_SERVERS: Bounds = Bounds { min: 0, max: 3 };

fn invalid(field: &'static str, rule: &'static str) -> Result<(), ValidationError> {
    Err(ValidationError::InvalidNic { field, rule })
}

/// Returns whether `name` fits the kernel's limit, and is a single word to `ip` and `nft`.
pub fn is_interface_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    name.len() < libc::IFNAMSIZ
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_plain)
}

/// Checks a VLAN ID, if there is one.
pub fn check_vlan(field: &'static str, vlan: Option<u16>) -> Result<(), ValidationError> {
    check_optional_range(field, vlan.map(u32::from), VLAN_BOUNDS)
}

/// Checks the name and the settings of one of the pool's networks.
pub fn check_lan_network(name: &str, settings: &LanNetworkSettings) -> Result<(), ValidationError> {
    check_network_name("name", name)?;
    check_vlan("vlan", settings.vlan)?;

    let mut interfaces = settings.interface.iter().chain(settings.hosts.values());
    match interfaces.find(|interface| !is_interface_name(interface)) {
        Some(interface) => Err(ValidationError::InvalidName {
            field: "interface",
            given: interface.clone(),
            rule: "must have 1 to 15 letters, digits, dots, hyphens and underscores",
        }),
        None => Ok(()),
    }
}

fn check_network_name(field: &'static str, name: &str) -> Result<(), ValidationError> {
    let rule = if name.len() > NAME_BYTES_MAX {
        "must have 1 to 32 characters"
    } else if name == DEFAULT_LAN {
        "stands for the LAN of the default route"
    } else {
        return check_label(field, name);
    };

    Err(ValidationError::InvalidName {
        field,
        given: name.to_owned(),
        rule,
    })
}

/// Checks the NICs of a spec that are on LANs.
pub(super) fn check(spec: &InstanceSpec) -> Result<(), ValidationError> {
    for (index, lan) in spec.lans().enumerate() {
        check_attachment(lan)?;

        let mut earlier = spec.lans().take(index);
        if earlier.any(|other| lan.duplicate_address(other).is_some()) {
            return invalid(
                "networks.lan.fixed_address.address",
                "two NICs have the same address",
            );
        }
    }

    let gateways = spec.lans().filter_map(|lan| lan.fixed_address.as_ref()?.gateway);
    if gateways.count() > 1 {
        return invalid(
            "networks.lan.fixed_address.gateway",
            "only one NIC can have a gateway",
        );
    }
    Ok(())
}

fn check_attachment(lan: &LanNetwork) -> Result<(), ValidationError> {
    check_vlan("networks.lan.vlan", lan.vlan)?;

    if let Some(name) = &lan.network {
        check_network_name("networks.lan.network", name)?;
        if lan.vlan.is_some() {
            return invalid(
                "networks.lan.vlan",
                "a named network has its own VLAN; remove this one",
            );
        }
    }
    lan.fixed_address.as_ref().map_or(Ok(()), check_fixed_address)
}

/// Checks a fixed address, its gateway and its DNS servers.
pub fn check_fixed_address(fixed: &FixedAddress) -> Result<(), ValidationError> {
    const DNS_FIELD: &str = "networks.lan.fixed_address.dns";
    check_range(
        "networks.lan.fixed_address.prefix_len",
        fixed.prefix_len.into(),
        PREFIX_LEN_BOUNDS,
    )?;

    let (subnet, broadcast) = (fixed.subnet(), fixed.address | !fixed.netmask());
    let is_in_subnet = |address: Ipv4Addr| subnet < address && address < broadcast;
    if !is_unicast(fixed.address) || !is_in_subnet(fixed.address) {
        return invalid(
            "networks.lan.fixed_address.address",
            "must be the address of a device, not the first or last of its subnet, nor a reserved one",
        );
    }
    if fixed
        .gateway
        .is_some_and(|gateway| gateway == fixed.address || !is_in_subnet(gateway))
    {
        return invalid(
            "networks.lan.fixed_address.gateway",
            "must be another address in the same subnet",
        );
    }

    // A domain controller asks itself.
    check_count(DNS_FIELD, &fixed.dns, DNS_SERVERS)?;
    if !fixed
        .dns
        .iter()
        .all(|server| is_unicast(*server) || server.is_loopback())
    {
        return invalid(DNS_FIELD, "must be the addresses of servers");
    }
    Ok(())
}

/// Returns whether a device on a LAN can be given this address. Source: RFC 6890.
pub fn is_unicast(address: Ipv4Addr) -> bool {
    let [first, ..] = address.octets();
    (1..224).contains(&first) && !address.is_loopback() && !address.is_link_local()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// Returns the last part of the rejected field.
    fn rejected(result: Result<(), ValidationError>) -> Option<&'static str> {
        match result.err()? {
            ValidationError::InvalidNic { field, .. }
            | ValidationError::InvalidName { field, .. }
            | ValidationError::OutOfRange { field, .. } => field.rsplit('.').next(),
            other => panic!("unexpected error: {other}"),
        }
    }

    fn rejected_in_spec(lans: &[Value]) -> Option<&'static str> {
        let networks: Vec<Value> = lans.iter().map(|lan| json!({"lan": lan})).collect();
        let spec = json!({"name": "dc", "image": "tiny", "networks": networks});
        rejected(check(&from_value(spec).unwrap()))
    }

    #[test]
    fn fixed_address_must_be_usable_in_its_subnet() {
        for (member, value, is_valid) in [
            ("gateway", json!("192.0.2.254"), true),
            ("dns", json!(["127.0.0.1", "9.9.9.9"]), true),
            ("address", json!("192.0.2.0"), false),
            ("address", json!("192.0.2.255"), false),
            ("address", json!("169.254.0.1"), false),
            ("address", json!("224.0.0.9"), false),
            ("prefix_len", json!(0), false),
            ("prefix_len", json!(200), false),
            ("gateway", json!("192.0.2.7"), false),
            ("gateway", json!("192.0.3.1"), false),
            ("dns", json!(["0.0.0.0"]), false),
            ("dns", json!(vec!["9.9.9.9"; 4]), false),
        ] {
            let mut fixed = json!({"address": "192.0.2.7", "prefix_len": 24});
            fixed[member] = value;

            let found = rejected_in_spec(&[json!({"fixed_address": fixed})]);
            assert_eq!(found, (!is_valid).then_some(member), "{fixed}");
        }
    }

    #[test]
    fn nics_share_neither_an_address_nor_the_default_route() {
        let nic = |address: &str, gateway: Option<&str>| json!({"fixed_address": {"address": address, "prefix_len": 24, "gateway": gateway}});
        let with_first = |second| rejected_in_spec(&[nic("192.0.2.7", Some("192.0.2.1")), second]);

        assert_eq!(with_first(nic("192.0.2.8", None)), None);
        assert_eq!(with_first(nic("192.0.2.7", None)), Some("address"));
        assert_eq!(with_first(nic("192.0.2.8", Some("192.0.2.1"))), Some("gateway"));
    }

    #[test]
    fn nic_on_a_named_network_cannot_choose_a_vlan() {
        assert_eq!(rejected_in_spec(&[json!({"network": "dmz"})]), None);
        assert_eq!(
            rejected_in_spec(&[json!({"network": "dmz", "vlan": 1})]),
            Some("vlan")
        );
    }

    #[test]
    fn network_needs_a_label_and_plain_interface_names() {
        for (name, settings, expected) in [
            ("dmz", json!({"vlan": 20, "interface": "bond0.5"}), None),
            ("DMZ", json!({}), Some("name")),
            (DEFAULT_LAN, json!({}), Some("name")),
            ("dmz", json!({"vlan": 4_095}), Some("vlan")),
            ("dmz", json!({"interface": ""}), Some("interface")),
            ("dmz", json!({"interface": ".."}), Some("interface")),
            ("dmz", json!({"interface": "eno1 up"}), Some("interface")),
            ("dmz", json!({"interface": "a".repeat(16)}), Some("interface")),
        ] {
            let checked = check_lan_network(name, &from_value(settings.clone()).unwrap());
            assert_eq!(rejected(checked), expected, "{name} {settings}");
        }
    }
}
