//! What an owner cannot put into a spec, in addition to the limits on everyone who is restricted to groups.
//! Performs no I/O.
//!
//! Whatever an administrator has already set on the instance remains allowed.

use api::{Autostart, InstanceSpec, Placement, PortForwardSpec};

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
}

impl Denial {
    /// Returns the field of the spec that was denied.
    pub fn field(&self) -> &'static str {
        match self {
            Self::Name(_) => "name",
            Self::Placement => "placement",
            Self::Port => "ports",
            Self::MacAddress => "hardware",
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

    let is_allowed_port = |port: &PortForwardSpec| {
        (!port.open && port.host.is_none()) || granted.is_some_and(|granted| granted.ports.contains(port))
    };
    if !spec.ports.iter().all(is_allowed_port) {
        return Err(Denial::Port);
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
    Ok(())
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
    fn clone_does_not_inherit_an_open_port() {
        let open = spec("ports", json!([{"guest": 8080, "open": true}]));
        assert_eq!(check("mei", &open, Some(&open), true), Err(Denial::Port));
    }
}
