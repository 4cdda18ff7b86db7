//! What an owner cannot put into a spec, in addition to the limits on everyone who is restricted to groups.
//! Performs no I/O.
//!
//! Whatever an administrator has already set on the instance remains allowed.

use api::{Autostart, InstanceSpec, Placement, PortForwardSpec};

use crate::state::port_forwards::Transport;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// Names are unique in the pool, so a free choice would reveal and block the names of others.
    #[error("use this name; name the instance {0}, or start its name with {0}-")]
    Name(String),
    /// These settings refer to hosts and other instances, or take precedence over them.
    #[error("set placement rules or a start order; ask an administrator")]
    Placement,
    #[error("open a port to the network, or choose its host port; ask an administrator")]
    Port,
    #[error("choose a MAC address; omit it to get a generated one")]
    MacAddress,
    #[error(
        "lift a rate limit, reconnect an interface or take it off its isolated network; ask an administrator"
    )]
    Confinement,
    /// The highest generation would make every later update stale, including an administrator's.
    #[error("skip generations; use generation {0}")]
    Generation(u32),
}

impl Denial {
    /// Returns the field of the spec that was denied.
    pub fn field(&self) -> &'static str {
        match self {
            Self::Name(_) => "name",
            Self::Placement => "placement",
            Self::Port => "ports",
            Self::MacAddress | Self::Confinement => "hardware",
            Self::Generation(_) => "generation",
        }
    }
}

/// Checks what `spec` changes in `current`, which for a clone is the spec of its source.
pub fn check(
    user_name: &str,
    spec: &InstanceSpec,
    current: Option<&InstanceSpec>,
    is_clone: bool,
) -> Result<(), Denial> {
    // A clone does not inherit the exemptions for a name and for ports.
    let granted = current.filter(|_| !is_clone);
    let is_own_name = spec.name.split('-').next() == Some(user_name);
    if !is_own_name && granted.is_none_or(|granted| granted.name != spec.name) {
        return Err(Denial::Name(user_name.to_owned()));
    }

    let only_group = Placement {
        group: spec.placement.group.clone(),
        ..Placement::default()
    };
    let placement = current.map_or(&only_group, |current| &current.placement);
    let autostart = current.map_or_else(Autostart::default, |current| current.autostart);
    if spec.placement != *placement || spec.autostart != autostart {
        return Err(Denial::Placement);
    }

    for transport in Transport::ALL {
        let is_allowed_port = |port: &PortForwardSpec| {
            (!port.open && port.host.is_none())
                || granted.is_some_and(|granted| transport.requests(granted).contains(port))
        };
        if !transport.requests(spec).iter().all(is_allowed_port) {
            return Err(Denial::Port);
        }
    }

    let current_nics = current
        .map(|current| current.hardware().nics.as_slice())
        .unwrap_or_default();
    let is_own_mac = |mac: &str| {
        let mut own = current_nics.iter().filter_map(|nic| nic.mac.as_deref());
        own.any(|own| own.eq_ignore_ascii_case(mac))
    };
    let mut macs = spec.hardware().nics.iter().filter_map(|nic| nic.mac.as_deref());
    if !macs.all(is_own_mac) {
        return Err(Denial::MacAddress);
    }
    if current.is_some_and(|current| !keeps_confinement(spec, current)) {
        return Err(Denial::Confinement);
    }
    Ok(())
}

/// Checks the generation of a spec against the `current` one, which a new instance does not have.
pub fn check_generation(requested: u32, current: Option<u32>) -> Result<(), Denial> {
    let next = current.unwrap_or(0).saturating_add(1);
    if requested > next {
        return Err(Denial::Generation(next));
    }
    Ok(())
}

/// Returns whether `spec` keeps the rate limits of `current`, and whatever keeps its NICs off the pool network. A
/// confined NIC cannot be removed either, because it could then be added again.
fn keeps_confinement(spec: &InstanceSpec, current: &InstanceSpec) -> bool {
    // A spec without a hardware section keeps the current one.
    let hardware = spec.hardware.as_deref().unwrap_or(current.hardware());
    let keeps_nics = current.networks.iter().enumerate().all(|(index, network)| {
        let (before, after) = (current.hardware().nic(index), hardware.nic(index));
        let requested = spec.networks.get(index);
        (network.limit.is_none() || requested.is_some_and(|requested| requested.limit == network.limit))
            && (!before.disconnected || (requested.is_some() && after.disconnected))
            && (before.isolated_network.is_none()
                || (requested.is_some() && after.isolated_network == before.isolated_network))
    });
    let mut disks = current.disks.iter().zip(&spec.disks);
    keeps_nics
        && (spec.networks.is_empty() || !current.networks.is_empty())
        && disks.all(|(before, after)| before.limit.is_none() || before.limit == after.limit)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(field: &str, value: Value) -> InstanceSpec {
        let mut spec = json!({"name": "mei-web", "image": "tiny-linux", "placement": {"group": "mei-1"}});
        spec[field] = value;
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn owner_keeps_what_an_administrator_set_but_cannot_add_it() {
        for (field, value, denied_field) in [
            ("name", json!("meier-web"), "name"),
            ("placement", json!({"group": "mei-1", "priority": 9}), "placement"),
            ("autostart", json!({"delay_s": 3600}), "placement"),
            ("ports", json!([{"guest": 8080, "open": true}]), "ports"),
            ("ports", json!([{"guest": 80, "host": 8080}]), "ports"),
            ("udp_ports", json!([{"guest": 5353, "open": true}]), "ports"),
            (
                "hardware",
                json!({"nics": [{"mac": "bc:24:11:00:00:0a"}]}),
                "hardware",
            ),
        ] {
            let (plain, spec) = (spec("ports", json!([{"guest": 80}])), spec(field, value));
            assert_eq!(check("mei", &plain, None, false), Ok(()));
            for current in [None, Some(&plain)] {
                assert_eq!(
                    check("mei", &spec, current, false).unwrap_err().field(),
                    denied_field
                );
            }
            assert_eq!(check("mei", &spec, Some(&spec), false), Ok(()), "{field}");
        }
    }

    #[test]
    fn confinement_cannot_be_lifted() {
        let nic = |nic: Value| json!({"nics": [nic]});
        let disk = |limit: Value| json!([{"size_mib": 16, "limit": limit}]);
        for (field, confined, lifted) in [
            ("hardware", nic(json!({"disconnected": true})), json!({})),
            ("hardware", nic(json!({"isolated_network": "exam"})), json!({})),
            (
                "networks",
                json!([{"limit": {"mbit_per_second": 1}}]),
                json!([{}]),
            ),
            ("networks", json!([{"limit": {"mbit_per_second": 1}}]), json!([])),
            ("networks", json!([]), json!([{}])),
            ("disks", disk(json!({"mib_per_second": 1})), disk(json!({}))),
        ] {
            let (confined, lifted) = (spec(field, confined), spec(field, lifted));
            assert_eq!(check("mei", &confined, Some(&confined), false), Ok(()));
            assert_eq!(
                check("mei", &lifted, Some(&confined), false),
                Err(Denial::Confinement),
                "{lifted:?}"
            );
        }
    }

    #[test]
    fn generation_advances_by_one() {
        assert_eq!(check_generation(1, None), Ok(()));
        assert_eq!(check_generation(4, Some(3)), Ok(()));
        assert_eq!(check_generation(u32::MAX, None), Err(Denial::Generation(1)));
        assert_eq!(check_generation(5, Some(3)), Err(Denial::Generation(4)));
    }

    #[test]
    fn clone_does_not_inherit_an_open_port() {
        let open = spec("ports", json!([{"guest": 8080, "open": true}]));
        assert_eq!(check("mei", &open, Some(&open), true), Err(Denial::Port));
    }
}
