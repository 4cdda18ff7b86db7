//! What an owner may change in a spec. Performs no I/O.
//!
//! Every setting is closed unless it is listed here, so whatever an administrator has set or has pending stays, and a
//! field of a later release is closed until someone has reviewed it.

use std::collections::BTreeMap;

use api::{DiskSpec, Instance, InstanceSpec, Mib, PortForwardSpec};
use serde_json::{Value, json};

use crate::compute::firewall_rules::drop_empty_members;
use crate::compute::hardware_rules::normalize_hardware;
use crate::firewall_authors::has_administrators_part;
use crate::server::instance_change::InstanceChange;

/// The settings that an owner may change, with everything below them. `*` is any position in a list. The instance's
/// host [checks the firewall](crate::firewall_authors) rule by rule.
const OPEN: &str = "name image vcpus memory_mib engine first_boot container note description tags firewall disks.*.size_mib \
    hardware.firmware hardware.machine_type hardware.tpm hardware.cpu_model hardware.cpu_topology hardware.revision \
    hardware.os hardware.clock hardware.smbios_uuid hardware.boot_order hardware.scsi_controller hardware.windows_setup \
    hardware.disks.*.bus hardware.disks.*.image hardware.disks.*.scsi_number hardware.cd_drives.*.image \
    hardware.nics.*.model hardware.nics.*.pci_address hardware.hotplug";
/// The settings that confine an instance. An owner may set one, but cannot change or lift it afterwards.
const CONFINING: &str =
    "disks.*.limit networks.*.limit hardware.nics.*.disconnected hardware.nics.*.isolated_network";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// Names are unique in the pool, so a free choice would reveal and block the names of others.
    #[error("use this name; name the instance {0}, or start its name with {0}-")]
    Name(String),
    #[error("set or change `{0}`; ask an administrator")]
    Closed(String),
    #[error(
        "discard or replace a pending change of `{0}`; restart the instance to apply it, or ask an administrator"
    )]
    Pending(String),
    /// The new interface could lead to another of the owner's instances, and on from there.
    #[error("add an interface to an instance whose network access is limited; ask an administrator")]
    Interface,
    /// The highest generation would make every later update stale, including an administrator's.
    #[error("skip generations; use generation {0}")]
    Generation(u32),
}

impl Denial {
    /// Returns the field of the spec that was denied.
    pub fn field(&self) -> &str {
        match self {
            Self::Name(_) => "name",
            Self::Closed(path) | Self::Pending(path) => match path.split('.').next() {
                Some("udp_ports") => "ports",
                Some("autostart") => "placement",
                field => field.unwrap_or(path),
            },
            Self::Interface => "networks",
            Self::Generation(_) => "generation",
        }
    }
}

/// Checks a change of the instance `current`, or the creation of one.
pub fn check(user_name: &str, change: &InstanceChange, current: Option<&Instance>) -> Result<(), Denial> {
    let spec = current.map(|instance| &instance.spec);
    let requested = match change {
        InstanceChange::DiscardHardware | InstanceChange::Reinstall(_) => spec.cloned(),
        change => change.requested_spec(spec),
    };
    let Some(mut requested) = requested else {
        return Ok(());
    };
    normalize_hardware(&mut requested);
    drop_empty_members(&mut requested);
    let keeps_pending = match change {
        InstanceChange::Put(_) => {
            spec.is_some_and(|spec| spec.hardware_config() == requested.hardware_config())
        }
        change => matches!(change, InstanceChange::Clone(_)),
    };
    let pending = current.and_then(|instance| instance.pending_hardware.as_deref());
    let is_clone = matches!(change, InstanceChange::Clone(_));
    let Some((spec, pending)) = spec.zip(pending).filter(|_| !keeps_pending) else {
        return check_spec(user_name, &requested, spec, is_clone);
    };
    let pending = spec.with_hardware_config(pending.clone());
    check_spec(user_name, &requested, Some(&pending), false).map_err(|denial| match denial {
        Denial::Closed(path) if settings(spec).get(&path) != settings(&pending).get(&path) => {
            Denial::Pending(path)
        }
        denial => denial,
    })
}

/// Checks what `spec` changes in `current`, which for a clone is the spec of its source.
fn check_spec(
    user_name: &str,
    spec: &InstanceSpec,
    current: Option<&InstanceSpec>,
    is_clone: bool,
) -> Result<(), Denial> {
    let is_own_name = spec.name.split('-').next() == Some(user_name);
    if !is_own_name && current.is_none_or(|current| is_clone || current.name != spec.name) {
        return Err(Denial::Name(user_name.to_owned()));
    }
    // It would count as one of the lab's instances, and so use the lab's share of the quota.
    if current.is_none() && spec.lab().is_some() {
        return Err(Denial::Closed("first_boot.user_data".to_owned()));
    }
    if current.is_some_and(|current| spec.networks.len() > current.networks.len() && is_confined(current)) {
        return Err(Denial::Interface);
    }
    // No rule applies to an isolated network, which could likewise lead on.
    let isolated_networks = |spec: &InstanceSpec| {
        let nics = spec.hardware().nics.iter();
        nics.filter(|nic| nic.isolated_network.is_some()).count()
    };
    let filtered = current.filter(|current| has_administrators_part(current.firewall()));
    if filtered.is_some_and(|current| isolated_networks(spec) > isolated_networks(current)) {
        return Err(Denial::Interface);
    }
    let (before, after) = (settings(&baseline(spec, current, is_clone)), settings(spec));
    let is_allowed = |path: &&String| {
        before.get(*path) == after.get(*path)
            || is_listed(OPEN, path)
            || (is_listed(CONFINING, path) && !before.contains_key(*path))
    };
    let denied = before.keys().chain(after.keys()).find(|path| !is_allowed(path));
    denied.map_or(Ok(()), |path| Err(Denial::Closed(path.clone())))
}

/// Returns the spec whose closed settings `spec` must have.
fn baseline(spec: &InstanceSpec, current: Option<&InstanceSpec>, is_clone: bool) -> InstanceSpec {
    let mut baseline = current.cloned().unwrap_or_else(|| {
        let mut blank = InstanceSpec::new("", "", 1, Mib::ZERO);
        blank.placement.group.clone_from(&spec.placement.group);
        blank
    });
    if is_clone {
        (baseline.ports, baseline.udp_ports) = (Vec::new(), None);
    }
    // An added disk gets the instance's rate limit, and only a storage pool that the instance already uses.
    let limit = baseline
        .disks
        .iter()
        .map(|disk| disk.limit)
        .find(|limit| !limit.is_none());
    for added in spec.disks.iter().skip(baseline.disks.len()) {
        let is_granted = baseline.disks.iter().any(|disk| disk.storage == added.storage);
        baseline.disks.push(DiskSpec {
            storage: added.storage.clone().filter(|_| is_granted),
            limit: limit.unwrap_or_default(),
            size_mib: added.size_mib,
        });
    }
    baseline
}

/// Returns whether the first interface, which leads to the pool network, is missing or limited.
fn is_confined(spec: &InstanceSpec) -> bool {
    let nic = spec.hardware().nic(0);
    spec.networks
        .first()
        .is_none_or(|network| !network.limit.is_none())
        || nic.disconnected
        || nic.isolated_network.is_some()
}

/// Returns the values of a spec by their paths. Port forwards that only the host itself can reach are left out, which
/// opens them to owners.
fn settings(spec: &InstanceSpec) -> BTreeMap<String, Value> {
    fn visit(path: &str, value: Value, settings: &mut BTreeMap<String, Value>) {
        let children: Vec<(String, Value)> = match value {
            Value::Object(members) => members.into_iter().collect(),
            Value::Array(items) => (0_usize..).map(|index| index.to_string()).zip(items).collect(),
            Value::Null | Value::Bool(false) => return,
            value => return drop(settings.insert(path.to_owned(), value)),
        };
        for (name, child) in children {
            visit(format!("{path}.{name}").trim_start_matches('.'), child, settings);
        }
    }
    let mut spec = spec.clone();
    for ports in std::iter::once(&mut spec.ports).chain(&mut spec.udp_ports) {
        ports.retain(|port: &PortForwardSpec| port.open || port.host.is_some());
        ports.sort_by_key(|port| port.guest);
    }
    spec.hardware_mut().normalize();
    let mut settings = BTreeMap::new();
    // An untagged LAN interface is an empty object, which has no values.
    for (index, _) in (spec.networks.iter().enumerate()).filter(|(_, network)| network.lan.is_some()) {
        settings.insert(format!("networks.{index}.lan"), Value::Bool(true));
    }
    visit("", json!(spec), &mut settings);
    settings
}

fn is_listed(patterns: &str, path: &str) -> bool {
    patterns.split_ascii_whitespace().any(|pattern| {
        let mut parts = path.split('.');
        (pattern.split('.')).all(|expected| {
            parts
                .next()
                .is_some_and(|part| expected == "*" || expected == part)
        })
    })
}

/// Checks the generation of a spec against the `current` one, which a new instance does not have.
pub fn check_generation(requested: u32, current: Option<u32>) -> Result<(), Denial> {
    let next = current.unwrap_or(0).saturating_add(1);
    if requested > next {
        return Err(Denial::Generation(next));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(field: &str, value: Value) -> InstanceSpec {
        let mut spec = json!({"name": "mei-web", "image": "tiny-linux", "placement": {"group": "mei-1"}});
        spec[field] = value;
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn owner_can_neither_add_nor_remove_what_only_an_administrator_sets() {
        for (field, value, denied_field) in [
            ("name", json!("meier-web"), "name"),
            ("placement", json!({"group": "mei-1", "priority": 9}), "placement"),
            ("autostart", json!({"delay_s": 3600}), "placement"),
            ("ports", json!([{"guest": 8080, "open": true}]), "ports"),
            ("ports", json!([{"guest": 80, "host": 8080}]), "ports"),
            ("disks", json!([{"size_mib": 16, "storage": "nas"}]), "disks"),
            ("networks", json!([{"lan": {}}]), "networks"),
            (
                "hardware",
                json!({"shared_folders": [{"name": "media"}]}),
                "hardware",
            ),
            ("udp_ports", json!([{"guest": 5353, "open": true}]), "ports"),
            (
                "hardware",
                json!({"nics": [{"mac": "bc:24:11:00:00:0a"}]}),
                "hardware",
            ),
        ] {
            let (plain, spec) = (spec("ports", json!([{"guest": 80}])), spec(field, value));
            assert_eq!(check_spec("mei", &plain, None, false), Ok(()));
            for current in [None, Some(&plain)] {
                assert_eq!(
                    check_spec("mei", &spec, current, false).unwrap_err().field(),
                    denied_field
                );
            }
            assert_eq!(check_spec("mei", &spec, Some(&spec), false), Ok(()), "{field}");
            assert_eq!(
                check_spec("mei", &plain, Some(&spec), false).is_ok(),
                field == "name",
                "{field}"
            );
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
            (
                "networks",
                json!([{"limit": {"mbit_per_second": 1}}]),
                json!([{"limit": {"mbit_per_second": 1}}, {}]),
            ),
            ("disks", disk(json!({"mib_per_second": 1})), disk(json!({}))),
            (
                "disks",
                disk(json!({"mib_per_second": 1})),
                json!([{"size_mib": 16, "limit": {"mib_per_second": 1}}, {"size_mib": 16}]),
            ),
        ] {
            let (confined, lifted) = (spec(field, confined), spec(field, lifted));
            assert_eq!(check_spec("mei", &confined, Some(&confined), false), Ok(()));
            assert!(
                check_spec("mei", &lifted, Some(&confined), false).is_err(),
                "{lifted:?}"
            );
        }
    }

    #[test]
    fn filtered_instance_gets_no_unfiltered_interface() {
        let rule =
            |by_owner| json!({"rules": [{"direction": "out", "action": "drop", "by_owner": by_owner}]});
        for (by_owner, expected) in [(true, Ok(())), (false, Err(Denial::Interface))] {
            let current = spec("firewall", rule(by_owner));
            let mut isolated = spec("hardware", json!({"nics": [{"isolated_network": "way-out"}]}));
            isolated.firewall.clone_from(&current.firewall);
            assert_eq!(check_spec("mei", &isolated, Some(&current), false), expected);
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
    fn open_port_cannot_be_made_public() {
        let port = |public| spec("ports", json!([{"guest": 8080, "open": true, "public": public}]));
        let denial = check_spec("mei", &port(true), Some(&port(false)), false);
        assert_eq!(denial.unwrap_err().field(), "ports");
    }

    #[test]
    fn clone_does_not_inherit_an_open_port() {
        let open = spec("ports", json!([{"guest": 8080, "open": true}]));
        assert_eq!(
            check_spec("mei", &open, Some(&open), true).unwrap_err().field(),
            "ports"
        );
    }

    #[test]
    fn pending_change_of_an_administrator_stays_on_every_path() {
        let plain = spec("vcpus", json!(1));
        let isolated = spec("hardware", json!({"nics": [{"isolated_network": "exam"}]}));
        let mut instance = crate::state::testing::record(128, 16).to_api();
        instance.spec = plain.clone();
        instance.pending_hardware = Some(Box::new(isolated.hardware_config()));
        let resized = |spec: &InstanceSpec| InstanceSpec {
            vcpus: 2,
            ..spec.clone()
        };
        let set = |spec: InstanceSpec| InstanceChange::SetHardware(Box::new(spec.hardware_config()));

        for change in [
            InstanceChange::DiscardHardware,
            InstanceChange::Reinstall(uuid::Uuid::max()),
            InstanceChange::Put(Box::new(resized(&plain))),
            set(resized(&plain)),
        ] {
            let denial = check("mei", &change, Some(&instance));
            assert!(
                matches!(denial, Err(Denial::Pending(_))),
                "{change:?}: {denial:?}"
            );
        }
        for change in [
            set(resized(&isolated)),
            InstanceChange::Put(Box::new(spec("note", json!("mine")))),
        ] {
            assert_eq!(check("mei", &change, Some(&instance)), Ok(()), "{change:?}");
        }
    }
}
