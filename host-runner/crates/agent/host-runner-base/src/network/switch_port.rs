//! A guest's NICs outside the pool network. Their frames are switched, not routed: to the host's
//! [LAN](super::lan), or to an [isolated network](super::isolated).
//!
//! The devices of a port are named after its ID, `NUMBER-INDEX`. The number identifies the guest on this host
//! and is stored in its launch record; the index is the NIC's. Names are not derived from MAC addresses or
//! instance IDs, because clients choose those and could make two names collide.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use api::{FixedAddress, HostLanNetwork, NicAttachment};
use uuid::Uuid;

use super::NetworkError;
use super::isolated_id::IsolatedNetworkId;
use super::tap::{self, exists, has_carrier, ip_batch, list_interfaces};
use crate::state::db::InstanceRecord;
use crate::state::mac_address::MacAddress;

pub const LAN_TAP_PREFIX: &str = "pondt-";
pub const ISOLATED_TAP_PREFIX: &str = "pondi-";
pub const MACVLAN_PREFIX: &str = "pondm-";
/// Prefix of the VLAN devices on a trunk's tap device.
pub const TRUNK_PREFIX: &str = "pondq-";
/// Prefix of the link to the DHCP server of a port with a fixed address.
pub const DHCP_LINK_PREFIX: &str = "pondh-";
const PORT_PREFIXES: [&str; 5] = [
    LAN_TAP_PREFIX,
    ISOLATED_TAP_PREFIX,
    MACVLAN_PREFIX,
    TRUNK_PREFIX,
    DHCP_LINK_PREFIX,
];

/// With three hexadecimal digits, the longest device name just fits the kernel's limit of 15 characters.
const TAP_NUMBER_MAX: u16 = 0xfff;

/// The host's end of a NIC on the LAN or on an isolated network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SwitchPort {
    /// The instance that has the NIC.
    pub instance: Uuid,
    /// Position among the instance's NICs.
    pub index: usize,
    /// The part of the device names that identifies the port.
    pub id: String,
    /// The guest's MAC address.
    pub mac: MacAddress,
    /// The network that the port belongs to.
    pub network: SwitchedNetwork,
    /// Whether frames may pass. They may not if the NIC is disconnected, or if another host runs the guest.
    pub is_enabled: bool,
}

/// The network of a [`SwitchPort`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SwitchedNetwork {
    /// A LAN of the host.
    Lan {
        /// The interface that leads to it, or `None` for that of the default route.
        uplink: Option<String>,
        /// VLAN of the untagged frames.
        vlan: Option<u16>,
        /// VLANs of the tagged frames.
        trunk: Vec<u16>,
        /// The address that the host gives the guest.
        fixed_address: Option<FixedAddress>,
    },
    /// An isolated network.
    Isolated(IsolatedNetworkId),
}

impl SwitchedNetwork {
    /// Returns `None` for the pool network, and for a named network that is not among `lans`. No other LAN may stand in
    /// for that one.
    fn of(attachment: NicAttachment<'_>, group: Option<&str>, lans: &[HostLanNetwork]) -> Option<Self> {
        match attachment {
            NicAttachment::Pool => None,
            NicAttachment::Isolated(name) => Some(Self::Isolated(IsolatedNetworkId::new(group, name))),
            NicAttachment::Lan {
                network,
                vlan,
                trunk,
                fixed_address,
            } => {
                let (uplink, vlan) = match network {
                    Some(name) => {
                        let lan = lans.iter().find(|lan| lan.name == name)?;
                        (Some(lan.interface.clone()), lan.vlan)
                    }
                    None => (None, vlan),
                };
                Some(Self::Lan {
                    uplink,
                    vlan,
                    // The VLAN of a named network is untagged, and so cannot be tagged too.
                    trunk: trunk.iter().copied().filter(|id| Some(*id) != vlan).collect(),
                    fixed_address: fixed_address.cloned(),
                })
            }
        }
    }
}

impl SwitchPort {
    /// Returns the ports of the instance's running guest.
    pub fn of_running_guest(record: &InstanceRecord) -> Vec<Self> {
        let Some(launch) = record.launch.as_ref().filter(|launch| !launch.ended) else {
            return Vec::new();
        };
        match launch.tap_number {
            Some(number) => Self::numbered(record, number, &launch.lan_networks),
            // Earlier releases named the devices of their only LAN NIC after the end of its MAC address.
            None if launch.has_port => {
                Self::with_ids(record, &[], |_, mac| mac.to_string().split(':').skip(2).collect())
            }
            None => Vec::new(),
        }
    }

    /// Returns the ports of a guest with the given tap number and named networks.
    pub fn numbered(record: &InstanceRecord, tap_number: u16, lans: &[HostLanNetwork]) -> Vec<Self> {
        Self::with_ids(record, lans, |index, _| format!("{tap_number:x}-{index}"))
    }

    fn with_ids(
        record: &InstanceRecord,
        lans: &[HostLanNetwork],
        id: impl Fn(usize, MacAddress) -> String,
    ) -> Vec<Self> {
        let spec = &record.spec;
        let runs_here = !super::is_owned_elsewhere(record) && !record.is_incoming();
        let port = |(index, (attachment, mac)): (usize, (NicAttachment<'_>, &MacAddress))| {
            let network = SwitchedNetwork::of(attachment, spec.placement.group.as_deref(), lans)?;
            Some(Self {
                instance: record.id,
                index,
                id: id(index, *mac),
                mac: *mac,
                network,
                is_enabled: runs_here && !spec.hardware().nic(index).disconnected,
            })
        };
        let nics = spec.nic_attachments().zip(&record.macs).enumerate();
        nics.filter_map(port).collect()
    }

    /// Returns the name of the port's tap device.
    pub fn tap_name(&self) -> String {
        let prefix = match self.network {
            SwitchedNetwork::Lan { .. } => LAN_TAP_PREFIX,
            SwitchedNetwork::Isolated(_) => ISOLATED_TAP_PREFIX,
        };
        format!("{prefix}{}", self.id)
    }

    /// Returns the port's isolated network, if it is on one.
    pub fn isolated_network(&self) -> Option<IsolatedNetworkId> {
        match self.network {
            SwitchedNetwork::Lan { .. } => None,
            SwitchedNetwork::Isolated(id) => Some(id),
        }
    }

    /// Returns whether the device with this name belongs to the port.
    fn owns(&self, device: &str) -> bool {
        let rest = strip_port_prefix(device).and_then(|rest| rest.strip_prefix(&self.id));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    }

    /// Creates the port's tap device. It stays down until the port is connected to its network.
    pub(super) async fn create_tap(&self, is_multiqueue: bool) -> Result<(), NetworkError> {
        let name = self.tap_name();
        tap::replace(&name, is_multiqueue).await?;
        tap::disable_ipv6(&name)
    }

    /// Takes the tap device down and removes everything that connects it to a network.
    pub(super) async fn disconnect(&self) -> Result<(), NetworkError> {
        let name = self.tap_name();
        if tap::is_up(&name) || tap::master(&name).is_some() {
            ip_batch(&format!("link set dev {name} down nomaster\n")).await?;
        }
        delete_devices(|device| self.owns(device) && device != name).await
    }
}

fn strip_port_prefix(device: &str) -> Option<&str> {
    PORT_PREFIXES
        .iter()
        .find_map(|prefix| device.strip_prefix(prefix))
}

/// Returns the lowest tap number that is not in `in_use` and that none of `devices` has in its name.
pub fn free_tap_number(in_use: &BTreeSet<u16>, devices: &BTreeSet<String>) -> Option<u16> {
    let number_of = |device: &String| {
        let (number, _) = strip_port_prefix(device)?.split_once('-')?;
        u16::from_str_radix(number, 16).ok()
    };
    let on_devices: BTreeSet<u16> = devices.iter().filter_map(number_of).collect();
    (1..=TAP_NUMBER_MAX).find(|number| !in_use.contains(number) && !on_devices.contains(number))
}

/// Disconnects the disabled `ports`, and deletes the devices of all ports that are not listed.
pub async fn remove_unused(ports: &[SwitchPort]) -> Result<(), NetworkError> {
    for port in ports {
        if !port.is_enabled {
            port.disconnect().await?;
        }
    }
    delete_devices(|device| {
        strip_port_prefix(device).is_some_and(|id| !has_guest(id))
            && !ports.iter().any(|port| port.owns(device))
    })
    .await
}

/// Returns whether a guest is attached to the port with this ID. An unlisted one may belong to an instance
/// that only another agent version can read.
fn has_guest(id: &str) -> bool {
    [LAN_TAP_PREFIX, ISOLATED_TAP_PREFIX]
        .iter()
        .any(|prefix| has_carrier(&format!("{prefix}{id}")))
}

/// Deletes the devices whose names match. The prefixes are chosen so that a device sorts before its parent,
/// whose deletion would take it along.
pub async fn delete_devices(matches: impl Fn(&str) -> bool) -> Result<(), NetworkError> {
    let mut commands = String::new();
    for name in list_interfaces().iter().filter(|name| matches(name)) {
        // Writing to a String cannot fail.
        let _ = writeln!(commands, "link delete dev {name}");
    }
    if commands.is_empty() {
        return Ok(());
    }
    ip_batch(&commands).await
}

/// Returns the ports of `records` whose tap devices exist.
pub fn existing_ports<'a>(records: impl Iterator<Item = &'a InstanceRecord>) -> Vec<SwitchPort> {
    let ports = records.flat_map(SwitchPort::of_running_guest);
    ports.filter(|port| exists(&port.tap_name())).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use api::{LanNetwork, NetworkSpec, NicHardware};

    use super::*;
    use crate::state::testing::{launch, record};

    pub(in crate::network) fn port(number: u8, network: SwitchedNetwork) -> SwitchPort {
        SwitchPort {
            instance: Uuid::from_u128(number.into()),
            index: 0,
            id: format!("{number:x}-0"),
            mac: format!("52:aa:0a:0b:0c:{number:02x}").parse().unwrap(),
            network,
            is_enabled: true,
        }
    }

    /// Returns a running instance with a NIC on the pool network and one on the LAN.
    fn running(tap_number: Option<u16>) -> InstanceRecord {
        let mut record = record(512, 1_000);
        record.spec.networks.push(NetworkSpec {
            lan: Some(LanNetwork::default()),
            ..NetworkSpec::default()
        });
        record.macs = ["52:aa:00:00:00:01", "52:aa:0a:0b:0c:0d"]
            .map(|mac| mac.parse().unwrap())
            .into();
        let mut launch = launch(1, false);
        (launch.has_port, launch.tap_number) = (true, tap_number);
        record.launch = Some(launch);
        record
    }

    fn tap_names(record: &InstanceRecord) -> Vec<String> {
        let ports = SwitchPort::of_running_guest(record);
        ports.iter().map(SwitchPort::tap_name).collect()
    }

    #[test]
    fn guest_of_an_earlier_release_keeps_its_device_names() {
        assert_eq!(tap_names(&running(None)), ["pondt-0a0b0c0d"]);
        assert_eq!(tap_names(&running(Some(26))), ["pondt-1a-1"]);
    }

    #[test]
    fn port_is_disabled_while_disconnected_or_owned_by_another_host() {
        let is_enabled = |record: &InstanceRecord| SwitchPort::of_running_guest(record)[0].is_enabled;
        assert!(is_enabled(&running(Some(1))));

        let mut disconnected = running(Some(1));
        disconnected.spec.hardware_mut().nics = vec![NicHardware::default(); 2];
        disconnected.spec.hardware_mut().nics[1].disconnected = true;
        assert!(!is_enabled(&disconnected));

        let mut incoming = running(Some(1));
        incoming.intent.incoming_migration = Some(crate::state::db::IncomingMigration {
            source: Uuid::nil(),
            is_committed: false,
        });
        assert!(!is_enabled(&incoming));
    }

    #[test]
    fn named_network_is_the_one_of_the_launch_and_never_the_default_lan() {
        let mut record = running(Some(1));
        record.spec.networks[1].lan.as_mut().unwrap().network = Some("dmz".to_owned());
        assert!(SwitchPort::of_running_guest(&record).is_empty());

        record.launch.as_mut().unwrap().lan_networks = vec![HostLanNetwork {
            name: "dmz".to_owned(),
            interface: "eno2".to_owned(),
            vlan: Some(20),
        }];
        let expected = SwitchedNetwork::Lan {
            uplink: Some("eno2".to_owned()),
            vlan: Some(20),
            trunk: Vec::new(),
            fixed_address: None,
        };
        assert_eq!(SwitchPort::of_running_guest(&record)[0].network, expected);
    }

    #[test]
    fn port_owns_only_its_own_devices() {
        let port = &SwitchPort::of_running_guest(&running(Some(1)))[0];
        for (device, is_owned) in [
            ("pondt-1-1", true),
            ("pondm-1-1", true),
            ("pondq-1-1-14", true),
            ("pondt-11-1", false),
            ("pondm-1-2", false),
            ("pondv-1", false),
            ("pond1-1-1", false),
        ] {
            assert_eq!(port.owns(device), is_owned, "{device}");
        }
    }

    #[test]
    fn tap_number_avoids_records_and_leftover_devices() {
        let devices = ["pondm-2-0", "pondi-3-7", "pondt-00000004", "pond77-1-4"].map(str::to_owned);
        assert_eq!(free_tap_number(&BTreeSet::from([1]), &devices.into()), Some(4));
        let all = (1..=TAP_NUMBER_MAX).collect();
        assert_eq!(free_tap_number(&all, &BTreeSet::new()), None);
    }
}
