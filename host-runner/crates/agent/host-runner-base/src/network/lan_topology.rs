//! The host's bridges and VLAN devices, which decide where a guest has to be attached to receive a VLAN's frames.
//!
//! The kernel hands a tagged frame to the VLAN device of the interface on which it arrives, even if that interface is a
//! port of a bridge. Such a device *shadows* the bridge, which never sees the VLAN. Proxmox VE creates one for each
//! tagged VM unless its bridge is VLAN-aware. Source: Linux, `__netif_receive_skb_core`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::address::INTERFACE_PREFIX;
use super::tap::{list_interfaces, master, read_attribute};

/// Lists all VLAN devices, each with its name, VLAN ID and parent. Source: Linux, `net/8021q/vlanproc.c`.
const VLAN_CONFIG_PATH: &str = "/proc/net/vlan/config";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VlanDevice {
    pub name: String,
    pub id: u16,
    pub parent: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BridgeMode {
    /// Forwards frames with any tag.
    Plain,
    /// Forwards a VLAN only between the ports that are its members.
    VlanAware,
}

/// A snapshot of the host's devices.
#[derive(Debug, Default)]
pub struct LanTopology {
    vlan_devices: Vec<VlanDevice>,
    bridges: BTreeMap<String, BridgeMode>,
    /// The bridge of each port, without the ports of Millpond's guests.
    ports: BTreeMap<String, String>,
}

/// An entry of `bridge -json -compressvlans vlan show`.
#[derive(Debug, Deserialize)]
pub struct VlanMembership {
    pub ifname: String,
    #[serde(default)]
    vlans: Vec<VlanRange>,
}

#[derive(Debug, Deserialize)]
struct VlanRange {
    #[serde(rename = "vlan")]
    first: u16,
    #[serde(rename = "vlanEnd")]
    last: Option<u16>,
}

impl VlanMembership {
    pub fn includes(&self, vlan: u16) -> bool {
        let mut ranges = self.vlans.iter();
        ranges.any(|range| (range.first..=range.last.unwrap_or(range.first)).contains(&vlan))
    }
}

impl LanTopology {
    pub fn read() -> Self {
        let vlan_config = std::fs::read_to_string(VLAN_CONFIG_PATH).unwrap_or_default();
        let mut topology = Self {
            vlan_devices: parse_vlan_config(&vlan_config),
            ..Self::default()
        };

        for name in list_interfaces() {
            if name.starts_with(INTERFACE_PREFIX) {
                continue;
            }
            if let Some(master) = master(&name) {
                topology.ports.insert(name.clone(), master);
            }
            if read_attribute(&name, "bridge/bridge_id").is_some() {
                let mode = match read_attribute(&name, "bridge/vlan_filtering").as_deref() {
                    Some("1") => BridgeMode::VlanAware,
                    _ => BridgeMode::Plain,
                };
                topology.bridges.insert(name, mode);
            }
        }

        // The master of an interface can also be a bond or a VRF.
        topology
            .ports
            .retain(|_, master| topology.bridges.contains_key(master));
        topology
    }

    pub fn is_vlan_aware(&self, device: &str) -> bool {
        self.bridges.get(device) == Some(&BridgeMode::VlanAware)
    }

    /// Returns the bridge that a NIC's tap can join, or `None` if no single bridge has all of its networks.
    pub fn bridge_for<'a>(&'a self, uplink: &'a str, vlan: Option<u16>, trunk: &[u16]) -> Option<&'a str> {
        let carrier = self.carrier(uplink);
        if vlan.iter().chain(trunk).any(|id| self.is_shadowed(carrier, *id)) {
            return None;
        }

        if vlan.is_some() {
            // Only a VLAN-aware bridge can tag a port's frames.
            return self.is_vlan_aware(carrier).then_some(carrier);
        }
        let has_all_networks = trunk.is_empty() || carrier == uplink;
        (self.bridges.contains_key(uplink) && has_all_networks).then_some(uplink)
    }

    /// Returns the device that has the LAN's tagged frames. That is the uplink, unless the host is in a VLAN itself.
    pub fn carrier<'a>(&'a self, uplink: &'a str) -> &'a str {
        let is_plain_bridge = self.bridges.get(uplink) == Some(&BridgeMode::Plain);
        let leads_to_lan = |device: &&VlanDevice| {
            device.name == uplink || (is_plain_bridge && self.is_port(&device.name, uplink))
        };

        let own_vlan = self.vlan_devices.iter().find(leads_to_lan);
        own_vlan.map_or(uplink, |device| self.bridge_or_self(&device.parent))
    }

    /// Returns the existing device on which a VLAN's frames arrive without their tag.
    pub fn untagged_device(&self, carrier: &str, vlan: u16) -> Option<&str> {
        let on_carrier = |device: &&VlanDevice| device.id == vlan && device.parent == carrier;
        let device = self
            .shadow(carrier, vlan)
            .or_else(|| self.vlan_devices.iter().find(on_carrier))?;
        Some(self.bridge_or_self(&device.name))
    }

    pub fn is_shadowed(&self, bridge: &str, vlan: u16) -> bool {
        self.shadow(bridge, vlan).is_some()
    }

    /// Returns the VLAN devices that receive nothing, because they are on a shadowed bridge.
    pub fn shadowed_devices(&self) -> impl Iterator<Item = &VlanDevice> {
        self.vlan_devices
            .iter()
            .filter(|device| self.is_shadowed(&device.parent, device.id))
    }

    /// Returns whether a VLAN-aware bridge passes a VLAN to anything but Millpond's guests.
    pub fn carries(&self, bridge: &str, vlan: u16, memberships: &[VlanMembership]) -> bool {
        memberships
            .iter()
            .filter(|member| member.ifname == bridge || self.is_port(&member.ifname, bridge))
            .any(|member| member.includes(vlan))
    }

    fn shadow(&self, bridge: &str, vlan: u16) -> Option<&VlanDevice> {
        let mut devices = self.vlan_devices.iter();
        devices.find(|device| device.id == vlan && self.is_port(&device.parent, bridge))
    }

    fn is_port(&self, device: &str, bridge: &str) -> bool {
        self.ports.get(device).is_some_and(|master| master == bridge)
    }

    /// A bridge takes all frames of its ports, so nothing else can be attached to one.
    fn bridge_or_self<'a>(&'a self, device: &'a str) -> &'a str {
        self.ports.get(device).map_or(device, String::as_str)
    }
}

fn parse_vlan_config(text: &str) -> Vec<VlanDevice> {
    let parse_line = |line: &str| {
        let columns: Vec<&str> = line.split('|').map(str::trim).collect();
        let &[name, id, parent] = columns.as_slice() else {
            return None;
        };
        Some(VlanDevice {
            name: name.to_owned(),
            id: id.parse().ok()?,
            parent: parent.to_owned(),
        })
    };
    text.lines().filter_map(parse_line).collect()
}

#[cfg(test)]
mod tests {
    use super::BridgeMode::{Plain, VlanAware};
    use super::*;

    /// Describes a host by its bridges, each with one port, and by VLAN devices named `PARENT.ID`.
    fn host(bridges: &[(&str, BridgeMode, &str)], vlan_devices: &[&str]) -> LanTopology {
        let mut lines = vec![
            "VLAN Dev name    | VLAN ID".to_owned(),
            "Name-Type: VLAN_NAME_TYPE_RAW_PLUS_VID_NO_PAD".to_owned(),
        ];
        for name in vlan_devices {
            let (parent, id) = name.split_once('.').unwrap();
            lines.push(format!("{name}        | {id}  | {parent}"));
        }

        let mut topology = LanTopology {
            vlan_devices: parse_vlan_config(&lines.join("\n")),
            ..LanTopology::default()
        };
        for (bridge, mode, port) in bridges {
            topology.bridges.insert((*bridge).to_owned(), *mode);
            topology.ports.insert((*port).to_owned(), (*bridge).to_owned());
        }
        topology
    }

    #[test]
    fn existing_vlan_device_or_its_bridge_is_reused() {
        let host = host(&[("br30", Plain, "eno1.30")], &["eno1.20", "eno1.30"]);

        assert_eq!(host.bridge_for("eno1", None, &[]), None);
        assert_eq!(host.untagged_device("eno1", 20), Some("eno1.20"));
        assert_eq!(host.untagged_device("eno1", 30), Some("br30"));
        assert_eq!(host.untagged_device("eno1", 2), None);
        assert_eq!(host.untagged_device("eno2", 20), None);
    }

    #[test]
    fn nic_with_a_vlan_joins_only_a_vlan_aware_bridge() {
        for (mode, expected) in [(VlanAware, Some("vmbr0")), (Plain, None)] {
            let host = host(&[("vmbr0", mode, "eno1")], &[]);

            assert_eq!(host.bridge_for("vmbr0", Some(20), &[30]), expected);
            assert_eq!(host.bridge_for("vmbr0", None, &[30]), Some("vmbr0"));
        }
    }

    #[test]
    fn vlan_device_on_a_port_takes_the_vlan_from_the_bridge() {
        let bridges = [("vmbr0", Plain, "eno1"), ("vmbr0v20", Plain, "eno1.20")];
        let host = host(&bridges, &["vmbr0.20", "vmbr0.30", "eno1.20"]);

        assert_eq!(host.untagged_device("vmbr0", 20), Some("vmbr0v20"));
        assert_eq!(host.untagged_device("vmbr0", 30), Some("vmbr0.30"));
        assert_eq!(host.bridge_for("vmbr0", None, &[20, 30]), None);
        assert_eq!(host.bridge_for("vmbr0", None, &[30]), Some("vmbr0"));

        let deaf: Vec<&str> = host
            .shadowed_devices()
            .map(|device| device.name.as_str())
            .collect();
        assert_eq!(deaf, ["vmbr0.20"]);
    }

    #[test]
    fn guest_vlan_is_not_nested_in_the_hosts_own() {
        let aware = host(&[("vmbr0", VlanAware, "eno1")], &["vmbr0.5"]);
        assert_eq!(aware.bridge_for("vmbr0.5", Some(20), &[]), Some("vmbr0"));
        assert_eq!(aware.bridge_for("vmbr0.5", None, &[]), None);

        let plain = host(
            &[("vmbr0", Plain, "eno1"), ("vmbr0v5", Plain, "eno1.5")],
            &["eno1.5"],
        );
        assert_eq!(plain.carrier("vmbr0v5"), "vmbr0");
        assert_eq!(plain.bridge_for("vmbr0v5", None, &[]), Some("vmbr0v5"));
        assert_eq!(plain.bridge_for("vmbr0v5", None, &[20]), None);

        assert_eq!(host(&[], &["eno1.5"]).carrier("eno1.5"), "eno1");
    }

    #[test]
    fn only_the_hosts_own_ports_carry_a_vlan() {
        let listing = r#"[{"ifname": "eno1", "vlans": [{"vlan": 1, "flags": ["PVID"]}, {"vlan": 10, "vlanEnd": 20}]},
            {"ifname": "eno2", "vlans": [{"vlan": 21}]}, {"ifname": "pondt-1-0", "vlans": [{"vlan": 22}]}]"#;
        let memberships: Vec<VlanMembership> = serde_json::from_str(listing).unwrap();
        let host = host(&[("vmbr0", VlanAware, "eno1"), ("vmbr1", VlanAware, "eno2")], &[]);

        let carried = [1, 9, 10, 20, 21, 22].map(|vlan| host.carries("vmbr0", vlan, &memberships));
        assert_eq!(carried, [true, false, true, true, false, false]);
    }
}
