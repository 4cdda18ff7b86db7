//! Isolated networks: Ethernet switches that connect guests to each other and to nothing else.
//!
//! Each host with a guest on a network has a bridge for it. In a cluster network, a VXLAN device connects the
//! bridge to those of the other hosts that announce the same network. Guests may use any MAC address and any
//! VLAN tag, as on a physical switch.
//!
//! ```text
//! pondi-1-0              the tap device of a guest's NIC
//! pondb-5f03a1           the bridge of the network with this VXLAN network identifier (VNI)
//! pondx-5f03a1           its VXLAN device
//! table bridge millpond  keeps the host's own network stack off the bridges
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use serde::Deserialize;
use uuid::Uuid;

use super::address::{MESH_INTERFACE, mesh_subnet};
use super::isolated_id::{BRIDGE_PREFIX, IsolatedNetworkId, SERVER_LINK_PREFIX, VXLAN_PREFIX};
use super::switch_port::{ISOLATED_TAP_PREFIX, SwitchPort, delete_devices};
use super::tap::{disable_ipv6, exists, ip_batch, is_up, master};
use super::{ClusterTopology, NetworkError, PortFailures, command};

/// The Ethernet default, so that guests need no configuration. A larger packet than the cluster network
/// carries is fragmented between hosts, or the kernel returns an ICMP error if the sender forbids that.
pub const MTU: u32 = 1_500;

/// Not the standard port 4789, which container networks use.
pub const VXLAN_PORT: u16 = 7777;
/// VXLAN's source ports. They are privileged, so neither a local user nor a guest with user-mode networking
/// can send packets that pass for VXLAN. The end is exclusive.
const SOURCE_PORTS: std::ops::Range<u16> = 512..1_024;
/// Forwards every link-local protocol that a Linux bridge can, such as LLDP and 802.1X.
const GROUP_FORWARD_MASK: &str = "0xfff8";
/// The forwarding entry for broadcasts and unknown destinations.
const FLOOD_ENTRY: &str = "00:00:00:00:00:00";

/// This host's part of an isolated network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Switch {
    id: IsolatedNetworkId,
    /// The enabled ports.
    ports: Vec<SwitchPort>,
    /// Cluster network addresses of the other hosts on the network.
    peers: BTreeSet<Ipv4Addr>,
}

/// Groups `ports` into switches. If two networks collide, the later one's ports are left out.
pub fn switches(ports: &[SwitchPort], topology: &ClusterTopology) -> Vec<Switch> {
    let mut by_vni = BTreeMap::new();
    for port in ports {
        let Some(id) = port.isolated_network() else {
            continue;
        };
        let switch = by_vni.entry(id.vni()).or_insert_with(|| Switch {
            id,
            ports: Vec::new(),
            peers: topology.isolated_networks.get(&id).cloned().unwrap_or_default(),
        });
        if switch.id == id && port.is_enabled {
            switch.ports.push(port.clone());
        }
    }
    by_vni.into_values().collect()
}

impl Switch {
    /// Returns whether the instance has an enabled port on this switch.
    pub fn has_port_of(&self, instance: Uuid) -> bool {
        self.ports.iter().any(|port| port.instance == instance)
    }

    fn has_member(&self, device: &str) -> bool {
        is_up(device) && master(device) == Some(self.id.bridge_name())
    }

    /// Returns whether all devices are still in place.
    pub fn is_intact(&self) -> bool {
        is_up(&self.id.bridge_name())
            && self.ports.iter().all(|port| self.has_member(&port.tap_name()))
            && (self.peers.is_empty() || self.has_member(&self.id.vxlan_name()))
    }

    async fn add_member(&self, device: &str) -> Result<(), NetworkError> {
        if self.has_member(device) {
            return Ok(());
        }
        let bridge = self.id.bridge_name();
        ip_batch(&format!("link set dev {device} mtu {MTU} master {bridge} up\n")).await
    }

    async fn create_bridge(&self) -> Result<(), NetworkError> {
        let bridge = self.id.bridge_name();
        if !exists(&bridge) {
            // Without snooping, multicast needs no querier.
            let options = format!("mcast_snooping 0 group_fwd_mask {GROUP_FORWARD_MASK}");
            ip_batch(&format!("link add name {bridge} type bridge {options}\n")).await?;
        }
        if !is_up(&bridge) {
            disable_ipv6(&bridge)?;
            ip_batch(&format!("link set dev {bridge} arp off up\n")).await?;
        }
        Ok(())
    }

    /// Adds the ports to the bridge, which must exist.
    pub async fn connect_ports(&self) -> Result<(), NetworkError> {
        for port in &self.ports {
            self.add_member(&port.tap_name()).await?;
        }
        Ok(())
    }

    async fn connect_peers(&self) -> Result<(), NetworkError> {
        if self.peers.is_empty() {
            return Ok(());
        }
        let vxlan = self.id.vxlan_name();
        if !exists(&vxlan) {
            let (vni, first, end) = (self.id.vni(), SOURCE_PORTS.start, SOURCE_PORTS.end);
            ip_batch(&format!(
                "link add name {vxlan} type vxlan id {vni} dstport {VXLAN_PORT} srcport {first} {end}\n"
            ))
            .await?;
            disable_ipv6(&vxlan)?;
        }
        self.add_member(&vxlan).await?;
        let entries: Vec<FdbEntry> =
            command::json("bridge", &["-json", "fdb", "show", "dev", &vxlan]).await?;
        let changes = self.render_fdb_changes(&entries);
        if changes.is_empty() {
            return Ok(());
        }
        command::run("bridge", &["-batch", "-"], &changes).await.map(drop)
    }

    async fn apply(&self) -> Result<(), NetworkError> {
        self.create_bridge().await?;
        self.connect_ports().await?;
        self.connect_peers().await
    }

    /// Renders the commands that flood to every peer, and that forget whatever leads to any other host.
    fn render_fdb_changes(&self, entries: &[FdbEntry]) -> String {
        let (vxlan, mut commands) = (self.id.vxlan_name(), String::new());
        let mut missing = self.peers.clone();
        // Writing to a String cannot fail.
        for FdbEntry { mac, dst } in entries {
            let Some(host) = dst else { continue };
            if !self.peers.contains(host) {
                let _ = writeln!(commands, "fdb delete {mac} dev {vxlan} dst {host} self");
            } else if mac == FLOOD_ENTRY {
                missing.remove(host);
            }
        }
        for host in missing {
            let _ = writeln!(commands, "fdb append {FLOOD_ENTRY} dev {vxlan} dst {host} self");
        }
        commands
    }
}

/// One entry of `bridge -json fdb show`.
#[derive(Debug, Deserialize)]
struct FdbEntry {
    mac: String,
    /// The remote host. Absent in the bridge's own entries.
    dst: Option<Ipv4Addr>,
}

/// Deletes the devices that `switches` do not need.
pub async fn remove_unused(switches: &[Switch]) -> Result<(), NetworkError> {
    let mut in_use = BTreeSet::new();
    for switch in switches {
        in_use.insert(switch.id.bridge_name());
        in_use.extend((!switch.peers.is_empty()).then(|| switch.id.vxlan_name()));
    }
    let is_managed = |name: &str| name.starts_with(BRIDGE_PREFIX) || name.starts_with(VXLAN_PREFIX);
    delete_devices(|name| is_managed(name) && !in_use.contains(name)).await
}

/// The parts of the instance firewall that concern isolated networks.
#[derive(Debug, Default)]
pub struct FirewallRules {
    /// First rules of the `raw` prerouting chain.
    pub prerouting: String,
    /// First rules of the forward chain.
    pub forward: String,
    /// First rules of the input chain.
    pub input: String,
    /// Rules of the output chain.
    pub output: String,
}

/// Renders the firewall rules for `switches`. `mesh_address` is this host's address in the cluster network.
pub fn firewall_rules(switches: &[Switch], mesh_address: Option<Ipv4Addr>) -> FirewallRules {
    if switches.is_empty() {
        return FirewallRules::default();
    }
    let mut input = String::new();
    // Writing to a String cannot fail.
    for switch in switches.iter().filter(|switch| !switch.peers.is_empty()) {
        // WireGuard authenticates the source address. The VNI follows the UDP header and VXLAN's flags.
        let peers: Vec<String> = switch.peers.iter().map(Ipv4Addr::to_string).collect();
        let _ = writeln!(
            input,
            "    iifname \"{MESH_INTERFACE}\" ip saddr {{ {} }} udp sport < {} udp dport {VXLAN_PORT} @th,96,24 {} accept",
            peers.join(", "),
            SOURCE_PORTS.end,
            switch.id.vni()
        );
    }
    // The kernel's VXLAN socket listens on every interface.
    if !input.is_empty() {
        let _ = writeln!(input, "    meta nfproto ipv4 udp dport {VXLAN_PORT} drop");
    }
    // Without the WireGuard interface, the default route would carry the frames unencrypted.
    let output = mesh_address.map_or(String::new(), |address| {
        let hosts = mesh_subnet(address);
        format!("    oifname != \"{MESH_INTERFACE}\" ip daddr {hosts}/24 udp dport {VXLAN_PORT} drop\n")
    });
    FirewallRules {
        // With br_netfilter, which Docker loads, switched frames pass the IP hooks. Untracked packets are
        // exempt from every program's NAT, which could redirect them out of the network.
        prerouting: format!("    iifname \"{BRIDGE_PREFIX}*\" notrack accept\n"),
        forward: format!(
            "    iifname \"{BRIDGE_PREFIX}*\" oifname \"{BRIDGE_PREFIX}*\" accept\n    iifname \"{BRIDGE_PREFIX}*\" drop\n"
        ),
        input,
        output,
    }
}

/// Renders the table that keeps frames from entering or leaving the host's network stack. Linux would accept
/// packets for any of its addresses on a bridge that has none. It also keeps each [server](super::sealed) to the guests
/// of its own host, because those of all hosts have the same addresses.
fn render_bridge_table() -> String {
    format!(
        r#"table bridge millpond {{
  chain to_host {{
    type filter hook input priority filter; policy accept;
    iifname "{ISOLATED_TAP_PREFIX}*" drop
    iifname "{VXLAN_PREFIX}*" drop
    iifname "{SERVER_LINK_PREFIX}*" drop
  }}
  chain local_servers {{
    type filter hook forward priority filter; policy accept;
    iifname "{SERVER_LINK_PREFIX}*" oifname "{VXLAN_PREFIX}*" drop
    iifname "{VXLAN_PREFIX}*" oifname "{SERVER_LINK_PREFIX}*" drop
  }}
  chain from_host {{
    type filter hook output priority filter; policy accept;
    oifname "{ISOLATED_TAP_PREFIX}*" drop
    oifname "{VXLAN_PREFIX}*" drop
    oifname "{SERVER_LINK_PREFIX}*" drop
  }}
}}
"#
    )
}

/// Creates the missing devices of `switches` and connects them. The instance firewall must already be loaded.
/// Returns the instances on a switch that cannot be set up, which does not affect the others.
pub async fn apply(switches: &[Switch]) -> PortFailures {
    let table = sync_bridge_table(switches)
        .await
        .map_err(|error| error.to_string());
    let mut failures = Vec::new();
    for switch in switches {
        let result = match &table {
            Ok(()) => switch.apply().await.map_err(|error| error.to_string()),
            Err(reason) => Err(reason.clone()),
        };
        let Err(reason) = result else { continue };
        for port in &switch.ports {
            let reason = reason.clone();
            failures.push((port.instance, NetworkError::IsolatedNetworkUnavailable { reason }));
        }
    }
    failures
}

/// Loads the bridge family's table, or deletes it if there are no `switches`. It is separate from the instance
/// firewall, so that only isolated networks need a kernel with that family.
async fn sync_bridge_table(switches: &[Switch]) -> Result<(), NetworkError> {
    if switches.is_empty() && !is_bridge_table_loaded().await {
        return Ok(());
    }
    let mut script = "table bridge millpond\ndelete table bridge millpond\n".to_owned();
    if !switches.is_empty() {
        script += &render_bridge_table();
    }
    command::run("nft", &["-f", "-"], &script).await.map(drop)
}

pub async fn is_bridge_table_loaded() -> bool {
    let listing = command::run("nft", &["list", "chain", "bridge", "millpond", "to_host"], "");
    listing.await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::switch_port::SwitchedNetwork;
    use crate::network::switch_port::tests::port;

    const PEERS: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 77, 255, 2), Ipv4Addr::new(10, 77, 255, 3)];

    #[test]
    fn id_depends_on_group_and_name() {
        let ids = [
            (None, "lab"),
            (Some(""), "lab"),
            (Some("a"), "lab"),
            (Some("a"), "dmz"),
        ]
        .map(|(group, name)| IsolatedNetworkId::new(group, name));
        assert_eq!(BTreeSet::from(ids).len(), ids.len());
        // Hosts of different releases must agree on it.
        assert_eq!(ids[2].to_string(), "0a714c41903a7972d307860bc5d13efb");
        assert_eq!(ids[2].to_string().parse(), Ok(ids[2]));
    }

    #[test]
    fn networks_with_the_same_vni_are_never_joined() {
        let (ours, theirs) = (IsolatedNetworkId(1), IsolatedNetworkId(2));
        assert!(ours.collides_with(theirs) && !ours.collides_with(ours));
        let topology = ClusterTopology {
            isolated_networks: BTreeMap::from([(ours, [PEERS[0]].into()), (theirs, [PEERS[1]].into())]),
            ..ClusterTopology::default()
        };
        let ports = [(1, ours), (2, theirs)].map(|(number, id)| port(number, SwitchedNetwork::Isolated(id)));
        let switches = switches(&ports, &topology);
        assert_eq!(switches.len(), 1);
        assert_eq!(switches[0].ports, ports[..1]);
        let input = firewall_rules(&switches, None).input;
        assert!(input.contains("ip saddr { 10.77.255.2 }") && !input.contains("10.77.255.3"));
    }

    #[test]
    fn forwarding_entries_follow_the_peers() {
        let switch = Switch {
            id: IsolatedNetworkId(0),
            ports: Vec::new(),
            peers: PEERS.into(),
        };
        let entries: Vec<FdbEntry> = serde_json::from_str(
            r#"[{"mac": "36:92:ca:76:bb:4d", "master": "pondb-000000"},
                {"mac": "52:00:00:00:00:01", "dst": "10.77.255.3"},
                {"mac": "52:00:00:00:00:02", "dst": "10.77.255.9"},
                {"mac": "00:00:00:00:00:00", "dst": "10.77.255.2"}]"#,
        )
        .unwrap();
        assert_eq!(
            switch.render_fdb_changes(&entries),
            "fdb delete 52:00:00:00:00:02 dev pondx-000000 dst 10.77.255.9 self\n\
             fdb append 00:00:00:00:00:00 dev pondx-000000 dst 10.77.255.3 self\n"
        );
    }
}
