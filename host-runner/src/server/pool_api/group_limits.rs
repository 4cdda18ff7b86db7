//! Keeps a caller that is restricted to groups from giving its instances pool-wide resources: LAN interfaces,
//! host devices, shared folders, and privileged or reserved ports. Performs no I/O.
//!
//! Resources that an administrator has already granted remain allowed, so the caller can still change the rest
//! of the instance.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use api::{
    ApiError, DeviceRequest, Hardware, HardwareConfig, HostSnapshot, Instance, InstanceSpec, PortForwardSpec,
    SharedFolderMount,
};
use uuid::Uuid;

use super::principal::Principal;
use crate::network::{DNS_PORT, ETCD_PEER_PORT};
use crate::server::instance_change::InstanceChange;
use crate::state::port_forwards::Transport;

const FIRST_UNPRIVILEGED_PORT: u16 = 1024;
/// The ports of the cluster network and the cluster store.
const CLUSTER_PORTS: RangeInclusive<u16> = 7766..=ETCD_PEER_PORT;

/// Returns whether `spec` asks for a port on the host or the virtual IP, which [`check`] compares with those of all hosts.
pub fn claims_ports(spec: &InstanceSpec) -> bool {
    (spec.ports.iter().chain(spec.udp_ports())).any(|port| port.open || port.host.is_some())
}

/// Checks the `spec` that is requested for the instance `id`, which has the spec `granted` if it exists. `reserved` are ports in use that `snapshots` do not
/// show.
///
/// # Errors
/// Fails if the instance would gain a LAN interface, a device, a folder, or a public, privileged or reserved port.
pub fn check(
    principal: &Principal,
    id: Uuid,
    spec: &InstanceSpec,
    granted: Option<&InstanceSpec>,
    snapshots: &[HostSnapshot],
    reserved: &BTreeSet<u16>,
) -> Result<(), ApiError> {
    let mut ports = ReservedPorts {
        in_use: reserved.clone(),
        requested: BTreeSet::new(),
    };
    let instances = snapshots.iter().flat_map(|snapshot| &snapshot.instances);
    for other in instances.filter(|other| other.id != id && !principal.covers(other)) {
        ports.add(other);
    }
    check_spec(spec, granted, &ports).map_err(|denial| denial.to_api(principal))
}

/// Checks that a change leaves in force what the instance's pending hardware grants or revokes.
///
/// # Errors
/// Fails if it would undo a pending change of a LAN interface, a device or a folder.
pub fn check_pending_kept(
    principal: &Principal,
    instance: &Instance,
    change: &InstanceChange,
) -> Result<(), ApiError> {
    let pending = instance.pending_hardware.as_deref();
    if pending.is_some_and(|pending| undoes_pending_access(&instance.spec, pending, change)) {
        return Err(Denial::PendingChange.to_api(principal));
    }
    Ok(())
}

fn undoes_pending_access(current: &InstanceSpec, pending: &HardwareConfig, change: &InstanceChange) -> bool {
    let replacement = match change {
        InstanceChange::DiscardHardware => current.hardware_config(),
        InstanceChange::SetHardware(config) => HardwareConfig::clone(config),
        InstanceChange::Put(spec) => {
            let config = spec.hardware_config();
            // An update of other settings leaves the pending changes alone.
            if config == current.hardware_config() {
                return false;
            }
            config
        }
        _ => return false,
    };
    let spec_with = |config: HardwareConfig| current.with_hardware_config(config);
    let pending = spec_with(pending.clone());
    let differs_from_pending = |config| {
        let spec = spec_with(config);
        check_hardware(&spec, Some(&pending)).is_err() || check_hardware(&pending, Some(&spec)).is_err()
    };
    differs_from_pending(current.hardware_config()) && differs_from_pending(replacement)
}

/// Host and virtual IP ports of services and of other groups' instances. They are collected from all hosts
/// because instances migrate. A number is reserved for both TCP and UDP.
#[derive(Debug, Default)]
struct ReservedPorts {
    /// Ports in use. Hosts skip these when they pick a port automatically.
    in_use: BTreeSet<u16>,
    /// Ports named in a spec. They are free while that instance is stopped, but it cannot start without them.
    requested: BTreeSet<u16>,
}

impl ReservedPorts {
    fn add(&mut self, instance: &Instance) {
        let published = instance
            .ports
            .iter()
            .chain(&instance.udp_ports)
            .flat_map(|port| [Some(port.host), port.pool]);
        self.in_use.extend(published.flatten());
        let requests = || instance.spec.ports.iter().chain(instance.spec.udp_ports());
        if instance.ports.is_empty() && instance.udp_ports.is_empty() {
            // Reserve the ports that the instance most likely had and will request at its next start.
            let open = requests().filter(|port| port.open && port.host.is_none());
            self.in_use.extend(open.map(|port| port.guest));
        }
        self.requested.extend(requests().filter_map(|port| port.host));
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Denial {
    #[error(
        "add a LAN interface, connect one, or change its network, addresses or VLANs, because it bypasses the firewall; ask an administrator"
    )]
    LanInterface,
    #[error(
        "add a device or shared folder of a host, or make a shared folder writable; ask an administrator"
    )]
    Passthrough,
    #[error("turn on page sharing, which lets a guest probe the memory of others; ask an administrator")]
    PageSharing,
    #[error(
        "discard or replace pending changes to a LAN interface, device or shared folder; restart the instance to apply them, or ask an administrator"
    )]
    PendingChange,
    #[error(
        "use host port {0}, which is privileged; set the port's `host` to {FIRST_UNPRIVILEGED_PORT} or higher, or ask an administrator"
    )]
    PrivilegedPort(u16),
    #[error(
        "use host port {0}, which is reserved for the agent, a service or another group; set the port's `host` to another number"
    )]
    ReservedPort(u16),
    #[error("open a port to the Internet; ask an administrator")]
    PublicPort,
}

impl Denial {
    fn to_api(&self, principal: &Principal) -> ApiError {
        let error = principal.denial(self);
        match self {
            Self::LanInterface => error.with("field", "networks"),
            Self::Passthrough | Self::PageSharing | Self::PendingChange => error.with("field", "hardware"),
            Self::PublicPort => error.with("field", "ports"),
            Self::PrivilegedPort(port) | Self::ReservedPort(port) => {
                error.with("field", "ports").with("port", u32::from(*port))
            }
        }
    }
}

/// Checks what `spec` adds to the instance's current spec, `granted`.
fn check_spec(
    spec: &InstanceSpec,
    granted: Option<&InstanceSpec>,
    reserved: &ReservedPorts,
) -> Result<(), Denial> {
    check_hardware(spec, granted)?;
    for transport in Transport::ALL {
        let granted = granted
            .map(|granted| transport.requests(granted))
            .unwrap_or_default();
        let mut added = transport
            .requests(spec)
            .iter()
            .filter(|port| !granted.contains(port));
        added.try_for_each(|port| check_port(*port, reserved))?;
    }
    Ok(())
}

fn check_hardware(spec: &InstanceSpec, granted: Option<&InstanceSpec>) -> Result<(), Denial> {
    if !(0..spec.networks.len()).all(|index| is_lan_access_granted(spec, granted, index)) {
        return Err(Denial::LanInterface);
    }
    let shares_pages = |spec: &InstanceSpec| spec.hardware().share_pages == Some(true);
    if shares_pages(spec) && !granted.is_some_and(shares_pages) {
        return Err(Denial::PageSharing);
    }
    if !is_passthrough_granted(spec, granted) {
        return Err(Denial::Passthrough);
    }
    Ok(())
}

/// Returns whether the NIC at `index` gets no more access to the LAN than it has in `granted`. NICs are
/// compared by position, because the position determines the MAC address.
fn is_lan_access_granted(spec: &InstanceSpec, granted: Option<&InstanceSpec>, index: usize) -> bool {
    let lan_of = |spec: &InstanceSpec| spec.networks.get(index)?.lan.clone();
    if lan_of(spec).is_none() {
        return true;
    }
    let Some(granted) = granted.filter(|granted| lan_of(granted) == lan_of(spec)) else {
        return false;
    };
    let (nic, granted) = (spec.hardware().nic(index), granted.hardware().nic(index));
    let is_granted_mac =
        |mac: &str| (granted.mac.as_deref()).is_some_and(|own| own.eq_ignore_ascii_case(mac));
    nic.mac.as_deref().is_none_or(is_granted_mac)
        && nic.trunk.iter().all(|vlan| granted.trunk.contains(vlan))
        && (nic.disconnected || !granted.disconnected)
}

/// Returns whether `granted` has each device and shared folder of `spec`, with at least the same access.
fn is_passthrough_granted(spec: &InstanceSpec, granted: Option<&InstanceSpec>) -> bool {
    let requested = spec.hardware();
    let Some(granted) = granted.map(InstanceSpec::hardware) else {
        return !requested.has_passthrough();
    };
    let has_device = |device: &DeviceRequest| {
        let count = |hardware: &Hardware| hardware.devices.iter().filter(|other| *other == device).count();
        count(requested) <= count(granted)
    };
    let has_folder = |folder: &SharedFolderMount| {
        (granted.shared_folders.iter())
            .any(|own| own.name == folder.name && (folder.read_only || !own.read_only))
    };
    requested.devices.iter().all(has_device) && requested.shared_folders.iter().all(has_folder)
}

fn check_port(request: PortForwardSpec, reserved: &ReservedPorts) -> Result<(), Denial> {
    if request.public {
        return Err(Denial::PublicPort);
    }

    // An open port forward without a host port gets the guest's port number, if free, on the host and on the
    // virtual IP.
    let Some(port) = request.host.or(request.open.then_some(request.guest)) else {
        return Ok(());
    };
    if port < FIRST_UNPRIVILEGED_PORT {
        return Err(Denial::PrivilegedPort(port));
    }
    let is_agent_port = CLUSTER_PORTS.contains(&port) || port == DNS_PORT;
    if is_agent_port
        || reserved.requested.contains(&port)
        || (request.host.is_some() && reserved.in_use.contains(&port))
    {
        return Err(Denial::ReservedPort(port));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(field: &str, value: &Value) -> InstanceSpec {
        serde_json::from_value(json!({"name": "web", "image": "tiny-linux", field: value})).unwrap()
    }

    #[test]
    fn pending_grant_or_revocation_cannot_be_undone() {
        let plain = spec("hardware", &json!({"tpm": true}));
        let with_folder = spec("hardware", &json!({"shared_folders": [{"name": "media"}]}));
        let set = |spec: &InstanceSpec| InstanceChange::SetHardware(Box::new(spec.hardware_config()));
        for (current, pending) in [(&plain, &with_folder), (&with_folder, &plain)] {
            let resized = InstanceSpec {
                vcpus: 7,
                ..current.clone()
            };
            let undoes = |pending: &InstanceSpec, change| {
                undoes_pending_access(current, &pending.hardware_config(), &change)
            };
            assert!(undoes(pending, InstanceChange::DiscardHardware));
            assert!(undoes(pending, set(&resized)));
            assert!(undoes(pending, InstanceChange::Put(Box::new(resized.clone()))));
            assert!(!undoes(pending, InstanceChange::Put(Box::new(current.clone()))));
            assert!(!undoes(pending, set(pending)));
            assert!(
                !undoes(&resized, InstanceChange::DiscardHardware),
                "the caller may resize anyway"
            );
        }
    }

    #[test]
    fn privileged_and_reserved_ports_are_always_denied() {
        let reserved = ReservedPorts {
            in_use: [8080].into(),
            requested: [9000].into(),
        };
        for (port, expected) in [
            (json!({"guest": 443}), Ok(())),
            (json!({"guest": 443, "host": 8443, "open": true}), Ok(())),
            (json!({"guest": 8080, "open": true}), Ok(())),
            (
                json!({"guest": 8080, "open": true, "public": true}),
                Err(Denial::PublicPort),
            ),
            (
                json!({"guest": 443, "open": true}),
                Err(Denial::PrivilegedPort(443)),
            ),
            (
                json!({"guest": 8443, "host": 443}),
                Err(Denial::PrivilegedPort(443)),
            ),
            (
                json!({"guest": 80, "host": 8080}),
                Err(Denial::ReservedPort(8080)),
            ),
            (
                json!({"guest": 9000, "open": true}),
                Err(Denial::ReservedPort(9000)),
            ),
            (
                json!({"guest": 7775, "open": true}),
                Err(Denial::ReservedPort(7775)),
            ),
        ] {
            assert_eq!(
                check_spec(&spec("ports", &json!([port])), None, &reserved),
                expected,
                "{port}"
            );
        }
    }

    #[test]
    fn devices_and_folders_stay_but_cannot_be_added() {
        let hardware = |gpus: usize, read_only: bool| {
            let devices = vec![json!({"bus": "pci", "model": "10de:2204"}); gpus];
            let folders = [json!({"name": "media", "read_only": read_only})];
            spec(
                "hardware",
                &json!({"devices": devices, "shared_folders": folders}),
            )
        };
        let check = |requested, granted| check_spec(&requested, granted, &ReservedPorts::default());
        let sharing = spec("hardware", &json!({"share_pages": true}));
        assert_eq!(check(sharing.clone(), None), Err(Denial::PageSharing));
        assert_eq!(check(sharing.clone(), Some(&sharing)), Ok(()));
        let (reader, writer) = (hardware(1, true), hardware(1, false));
        assert_eq!(check(hardware(1, true), Some(&reader)), Ok(()));
        assert_eq!(check(hardware(0, true), Some(&writer)), Ok(()));
        assert_eq!(check(hardware(0, true), None), Err(Denial::Passthrough));
        assert_eq!(check(hardware(2, true), Some(&reader)), Err(Denial::Passthrough));
        assert_eq!(check(hardware(1, false), Some(&reader)), Err(Denial::Passthrough));
    }

    #[test]
    fn granted_ports_and_interfaces_stay_but_cannot_be_widened() {
        let check = |field, granted, requested| {
            check_spec(
                &spec(field, &requested),
                Some(&spec(field, &granted)),
                &ReservedPorts::default(),
            )
        };
        let (local, open) = (
            json!([{"guest": 80, "host": 80}]),
            json!([{"guest": 80, "host": 80, "open": true}]),
        );
        assert_eq!(check("ports", open.clone(), open.clone()), Ok(()));
        assert_eq!(check("ports", local, open), Err(Denial::PrivilegedPort(80)));

        let lan = json!([{}, {"lan": {"vlan": 20}}]);
        assert_eq!(check("networks", lan.clone(), lan.clone()), Ok(()));
        assert_eq!(check("networks", lan.clone(), json!([{}])), Ok(()));
        assert_eq!(
            check("networks", json!([{}]), lan.clone()),
            Err(Denial::LanInterface)
        );
        assert_eq!(
            check("networks", lan, json!([{}, {"lan": {}}])),
            Err(Denial::LanInterface)
        );
    }

    #[test]
    fn granted_nic_keeps_its_named_network_and_fixed_address() {
        let on = |lan: Value| spec("networks", &json!([{"lan": lan}]));
        let granted = on(json!({"network": "dmz"}));
        assert_eq!(check_hardware(&granted, Some(&granted)), Ok(()));

        let fixed = json!({"address": "192.0.2.7", "prefix_len": 24});
        for lan in [
            json!({}),
            json!({"network": "office"}),
            json!({"network": "dmz", "fixed_address": fixed}),
        ] {
            assert_eq!(
                check_hardware(&on(lan), Some(&granted)),
                Err(Denial::LanInterface)
            );
        }
    }

    #[test]
    fn lan_nic_keeps_its_position_mac_trunk_and_link_state() {
        let router = |networks: serde_json::Value, nic: serde_json::Value| {
            let mut spec = spec("networks", &networks);
            spec.hardware_mut().nics = vec![serde_json::from_value(nic).unwrap()];
            spec
        };
        let granted = router(
            json!([{"lan": {}}]),
            json!({"mac": "bc:24:11:00:00:0a", "trunk": [20, 30], "disconnected": true}),
        );
        let is_allowed =
            |spec: InstanceSpec| check_spec(&spec, Some(&granted), &ReservedPorts::default()).is_ok();
        for (nic, expected) in [
            (
                json!({"mac": "BC:24:11:00:00:0A", "trunk": [30], "disconnected": true}),
                true,
            ),
            (json!({"mac": "bc:24:11:00:00:0b", "disconnected": true}), false),
            (json!({"trunk": [40], "disconnected": true}), false),
            (json!({}), false),
        ] {
            assert_eq!(
                is_allowed(router(json!([{"lan": {}}]), nic.clone())),
                expected,
                "{nic}"
            );
        }
        assert!(is_allowed(router(
            json!([{}]),
            json!({"isolated_network": "lab"})
        )));
        assert!(!is_allowed(router(json!([{}, {"lan": {}}]), json!({}))));
        assert!(
            !is_allowed(spec("networks", &json!([{"lan": {}}]))),
            "removing the hardware section would connect the link"
        );
    }
}
