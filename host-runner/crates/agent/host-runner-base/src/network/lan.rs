//! Attaches guests directly to the host's LANs, where any device can reach them.
//!
//! The [uplink](super::uplink) is left unchanged. Each guest interface gets a macvlan device with the guest's MAC
//! address, and nftables forwards frames between that device and the guest's tap before the host's network
//! stack sees them. If a bridge [has all of the NIC's networks](LanTopology::bridge_for), the tap joins it instead.
//!
//! A trunk has one more pair of devices for each tagged VLAN, because the kernel hands a tagged frame to the
//! uplink's VLAN device, if there is one, and nftables cannot restore the tag.
//!
//! A guest gets its address by DHCP. If that is fixed, nftables diverts its requests to a
//! [server](super::private_dnsmasq) of its own. That needs nothing of the guest's system, and leaves no settings on its
//! disks for a clone to inherit.
//!
//! ```text
//! pondt-1-0              the tap device of a guest's NIC
//! pondm-1-0              its macvlan device on the uplink
//! pondh-1-0              the link to its DHCP server
//! pondv-20               the uplink's device for VLAN 20; that of another uplink is pondv-20-2
//! pondq-1-0-14           the tap's device for VLAN 20 (0x14) of a trunk
//! pondm-1-0-14           its macvlan device on pondv-20
//! table netdev millpond  forwards frames between them, and prevents MAC spoofing and VLAN hopping
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::Path;

use api::FixedAddress;
use serde_json::Value;

use super::filter::{FilteredPort, PacketFilter, Policies};
use super::lan_topology::{LanTopology, VlanMembership};
use super::private_dnsmasq::{self, LINK_LOCAL_ADDRESS, PrivateDnsmasq, lan_lease_options};
use super::switch_port::{
    DHCP_LINK_PREFIX, MACVLAN_PREFIX, SwitchPort, SwitchedNetwork, TRUNK_PREFIX, delete_devices,
};
use super::tap::{disable_ipv6, exists, ip_batch, is_up, master, read_attribute};
use super::{NetworkError, PortFailures, command, uplink};
use crate::state::mac_address::MacAddress;

const VLAN_PREFIX: &str = "pondv-";
const DHCP_REQUEST: &str = "meta protocol ip udp sport 68 udp dport 67";
const DHCP_REPLY: &str = "meta protocol ip udp sport 67 udp dport 68";
/// Matches a DHCP reply that is unicast to the offered address. This reveals the address of a guest that
/// never sends from it. Source: RFC 2131, 4.1.
const DHCP_UNICAST_REPLY: &str = "ip daddr != 255.255.255.255 udp sport 67 udp dport 68";
/// The address of every tap on a bridge. A bridge without a fixed address takes the lowest of its ports', and the host's
/// DHCP lease depends on it. No unicast address is higher than this. Source: Linux, `br_stp_recalculate_bridge_id`.
const BRIDGED_TAP_MAC: &str = "fe:ff:ff:ff:ff:ff";
/// Matches a frame with an 802.1Q or 802.1ad tag.
const TAGGED_FRAME: &str = "ether type { 0x8100, 0x88a8 }";

/// An enabled port on the host's LAN.
#[derive(Debug, Clone, Copy)]
struct LanPort<'a> {
    port: &'a SwitchPort,
    /// The interface of a named network.
    uplink: Option<&'a str>,
    /// VLAN of the untagged frames, or `None` for the uplink's own network.
    vlan: Option<u16>,
    trunk: &'a [u16],
    fixed_address: Option<&'a FixedAddress>,
}

/// Two devices between which nftables forwards the frames of one VLAN.
#[derive(Debug)]
struct DevicePair {
    /// The tap device, or a VLAN device on it.
    guest_side: String,
    macvlan: String,
    /// The VLAN on the uplink.
    vlan: Option<u16>,
}

fn lan_ports(ports: &[SwitchPort]) -> impl Iterator<Item = LanPort<'_>> {
    ports.iter().filter_map(|port| match &port.network {
        SwitchedNetwork::Lan {
            uplink,
            vlan,
            trunk,
            fixed_address,
        } if port.is_enabled => Some(LanPort {
            port,
            uplink: uplink.as_deref(),
            vlan: *vlan,
            trunk,
            fixed_address: fixed_address.as_ref(),
        }),
        _ => None,
    })
}

/// Returns whether any of `ports` is connected to the LAN.
pub fn is_in_use(ports: &[SwitchPort]) -> bool {
    lan_ports(ports).next().is_some()
}

impl LanPort<'_> {
    /// Returns the device pairs for a tap that joins no bridge, starting with that of the untagged frames.
    fn pairs(self) -> Vec<DevicePair> {
        let id = &self.port.id;
        let untagged = DevicePair {
            guest_side: self.port.tap_name(),
            macvlan: format!("{MACVLAN_PREFIX}{id}"),
            vlan: self.vlan,
        };
        let tagged = self.trunk.iter().map(|vlan| DevicePair {
            guest_side: format!("{TRUNK_PREFIX}{id}-{vlan:x}"),
            macvlan: format!("{MACVLAN_PREFIX}{id}-{vlan:x}"),
            vlan: Some(*vlan),
        });
        std::iter::once(untagged).chain(tagged).collect()
    }

    /// Returns the link to the port's DHCP server, if it has a fixed address.
    fn dhcp_link(self) -> Option<String> {
        self.fixed_address
            .map(|_| format!("{DHCP_LINK_PREFIX}{}", self.port.id))
    }

    fn is_bridged(self) -> bool {
        master(&self.port.tap_name()).is_some()
    }

    fn vlans(self) -> impl Iterator<Item = u16> {
        self.vlan.into_iter().chain(self.trunk.iter().copied())
    }

    /// Returns whether the tap device is still connected to the uplink. Bridges and bonds are sometimes
    /// recreated, which disconnects it, and a new VLAN device can take a VLAN away from its bridge.
    fn is_connected(self, topology: &LanTopology) -> bool {
        let tap = self.port.tap_name();
        let is_complete = |pair: &DevicePair| exists(&pair.guest_side) && exists(&pair.macvlan);

        // The link ends with the server.
        let has_server = self.dhcp_link().is_none_or(|link| is_up(&link));

        is_up(&tap)
            && has_server
            && match master(&tap) {
                Some(bridge) => !self.vlans().any(|vlan| topology.is_shadowed(&bridge, vlan)),
                None => self.pairs().iter().all(is_complete),
            }
    }

    /// Creates the devices between the tap and the current uplink. They stay down until [`Self::bring_up`].
    async fn create_devices(self, network_dir: &Path) -> Result<(), NetworkError> {
        self.port.disconnect().await?;

        let uplink = uplink::find(self.uplink)?;
        uplink::ensure_up(&uplink).await?;

        if let Some((fixed, link)) = self.fixed_address.zip(self.dhcp_link()) {
            // The server answers no DNS queries.
            let mut options = vec!["--port=0".to_owned()];
            options.extend(lan_lease_options(self.port.mac, fixed));

            let server = PrivateDnsmasq::new(network_dir, link);
            server.start(&options, LINK_LOCAL_ADDRESS).await?;
        }

        let topology = LanTopology::read();
        match topology.bridge_for(&uplink, self.vlan, self.trunk) {
            Some(bridge) => self.join_bridge(bridge, &topology).await,
            None => self.create_pairs(&uplink, &topology).await,
        }
    }

    async fn create_pairs(self, uplink: &str, topology: &LanTopology) -> Result<(), NetworkError> {
        let tap = self.port.tap_name();
        let mac = self.port.mac;

        for DevicePair {
            guest_side,
            macvlan,
            vlan,
        } in self.pairs()
        {
            let parent = match vlan {
                Some(vlan_id) => ensure_vlan_device(topology, uplink, vlan_id).await?,
                None => uplink.to_owned(),
            };
            let mtu = mtu_of(&parent);
            let prepare_guest_side = match vlan.filter(|_| guest_side != tap) {
                Some(vlan_id) => format!("link add link {tap} name {guest_side} type vlan id {vlan_id}"),
                None => format!("link set dev {tap} mtu {mtu}"),
            };
            ip_batch(&format!(
                "{prepare_guest_side}\n\
                 link add link {parent} name {macvlan} address {mac} mtu {mtu} type macvlan mode bridge\n"
            ))
            .await?;
            disable_ipv6(&guest_side)?;
            disable_ipv6(&macvlan)?;
        }
        Ok(())
    }

    async fn join_bridge(self, bridge: &str, topology: &LanTopology) -> Result<(), NetworkError> {
        if let Some(vlan) = self.vlan {
            check_carried(topology, bridge, vlan).await?;
        }

        let tap = self.port.tap_name();
        let mtu = mtu_of(bridge);
        ip_batch(&format!(
            "link set dev {tap} address {BRIDGED_TAP_MAC} mtu {mtu} master {bridge}\n"
        ))
        .await?;

        // Other bridges forward every tag.
        if !topology.is_vlan_aware(bridge) || self.vlans().next().is_none() {
            return Ok(());
        }
        let default_vlan = read_attribute(bridge, "bridge/default_pvid").and_then(|id| id.parse().ok());
        bridge_batch(&self.render_memberships(default_vlan.filter(|id| *id != 0))).await
    }

    /// Renders the commands that give a new port of a VLAN-aware bridge its VLANs. It starts in `default_vlan`.
    fn render_memberships(self, default_vlan: Option<u16>) -> String {
        let tap = self.port.tap_name();
        let mut commands = Vec::new();

        if let Some(vlan) = self.vlan {
            // The guest would otherwise also receive the broadcasts of the default VLAN.
            commands.extend(default_vlan.map(|id| format!("vlan del dev {tap} vid {id}\n")));
            commands.push(format!("vlan add dev {tap} vid {vlan} pvid untagged\n"));
        }
        commands.extend(
            self.trunk
                .iter()
                .map(|id| format!("vlan add dev {tap} vid {id}\n")),
        );
        commands.concat()
    }

    /// Lets frames pass. The port's rules must already be loaded, or they would reach the host's network stack.
    async fn bring_up(self) -> Result<(), NetworkError> {
        let mut commands = self
            .dhcp_link()
            .map_or_else(String::new, |link| format!("link set dev {link} up\n"));
        if self.is_bridged() {
            return ip_batch(&format!("{commands}link set dev {} up\n", self.port.tap_name())).await;
        }
        for pair in self.pairs() {
            // The host does not know which multicast groups the guest joins (for IPv6 neighbour discovery,
            // for example), so receive them all. Writing to a String cannot fail.
            let _ = writeln!(
                commands,
                "link set dev {} allmulticast on up\nlink set dev {} up",
                pair.macvlan, pair.guest_side
            );
        }
        ip_batch(&commands).await
    }

    /// Describes the port for the packet filter, if its instance has rules.
    fn filtered(self, policies: &Policies) -> Option<FilteredPort<'_>> {
        let policy = policies.get(&self.port.instance)?;
        let pairs = if self.is_bridged() {
            Vec::new()
        } else {
            self.pairs()
        };
        Some(FilteredPort {
            policy,
            index: self.port.index,
            tap: self.port.tap_name(),
            macvlans: pairs.into_iter().map(|pair| pair.macvlan).collect(),
        })
    }

    /// Renders the port's chains.
    fn render_chains(self, is_bridged: bool) -> String {
        let (tap, mac) = (self.port.tap_name(), self.port.mac);
        let mut from_guest = format!("    ether saddr != {mac} drop\n");
        // Writing to a String cannot fail.
        if !self.trunk.is_empty() {
            // The kernel passes these on to the bridge, or to the tap's VLAN devices.
            let vlans: Vec<String> = self.trunk.iter().map(u16::to_string).collect();
            let _ = writeln!(from_guest, "    vlan id {{ {} }} accept", vlans.join(", "));
        }
        // ARP reveals the guest's own address. A router's IP packets have other hosts' source addresses.
        let _ = writeln!(
            from_guest,
            "    {TAGGED_FRAME} drop\n    arp saddr ip != 0.0.0.0 update @seen {{ ether saddr . arp saddr ip }}"
        );
        let observe_lease =
            format!("    ether daddr {mac} {DHCP_UNICAST_REPLY} update @seen {{ ether daddr . ip daddr }}\n");

        // The LAN's DHCP server never hears of such a guest, and nothing else of the guest's reaches its own.
        let mut chains = String::new();
        if let Some(link) = self.dhcp_link() {
            let _ = writeln!(from_guest, "    {DHCP_REQUEST} fwd to \"{link}\"");
            let from_server = format!("{observe_lease}    {DHCP_REPLY} fwd to \"{tap}\"\n    drop\n");
            chains += &ingress_chain(&link, &from_server);
        }

        if is_bridged {
            return chains + &ingress_chain(&tap, &from_guest);
        }
        for pair in self.pairs() {
            let (guest_side, macvlan) = (&pair.guest_side, &pair.macvlan);
            let mut outbound = format!("    fwd to \"{macvlan}\"\n");
            let mut inbound = format!("    {TAGGED_FRAME} drop\n");
            if *guest_side == tap {
                outbound.insert_str(0, &from_guest);
                inbound += &observe_lease;
            }
            let _ = writeln!(inbound, "    fwd to \"{guest_side}\"");
            chains += &ingress_chain(guest_side, &outbound);
            chains += &ingress_chain(macvlan, &inbound);
        }
        chains
    }
}

fn ingress_chain(device: &str, rules: &str) -> String {
    format!(
        "  chain from-{device} {{\n    type filter hook ingress device \"{device}\" priority 0; policy accept;\n{rules}  }}\n"
    )
}

/// Clears the addresses observed for `mac`: the next guest may have a different address, or none.
pub async fn clear_observed_addresses(mac: MacAddress) -> Result<(), NetworkError> {
    let deletions = render_deletions(&list_observed().await, mac);
    if deletions.is_empty() {
        return Ok(());
    }
    command::run("nft", &["-f", "-"], &deletions).await.map(drop)
}

fn render_deletions(listing: &str, target_mac: MacAddress) -> String {
    let mut deletions = String::new();
    for (mac, address) in parse_observed(listing).filter(|(mac, _)| *mac == target_mac) {
        // Add before deleting, because the element may have expired since it was listed. Writing to a String
        // cannot fail.
        for verb in ["add", "delete"] {
            let _ = writeln!(
                deletions,
                "{verb} element netdev millpond seen {{ {mac} . {address} }}"
            );
        }
    }
    deletions
}

fn mtu_of(device: &str) -> String {
    read_attribute(device, "mtu").unwrap_or_else(|| "1500".to_owned())
}

async fn bridge_batch(commands: &str) -> Result<(), NetworkError> {
    command::run("bridge", &["-batch", "-"], commands).await.map(drop)
}

/// Fails unless a VLAN-aware bridge passes a VLAN on. The guest would otherwise have a link, but no traffic.
async fn check_carried(topology: &LanTopology, bridge: &str, vlan: u16) -> Result<(), NetworkError> {
    let memberships = list_memberships().await?;
    if memberships.is_none_or(|memberships| topology.carries(bridge, vlan, &memberships)) {
        return Ok(());
    }
    Err(NetworkError::LanUnavailable {
        reason: format!(
            "no port of the bridge {bridge} carries VLAN {vlan}; add it to the uplink's port in the host's network \
             configuration, or until the next reboot with `sudo bridge vlan add dev PORT vid {vlan}`"
        ),
    })
}

/// Returns the device for a VLAN, creating one unless the host already has it.
async fn ensure_vlan_device(
    topology: &LanTopology,
    uplink: &str,
    vlan_id: u16,
) -> Result<String, NetworkError> {
    let carrier = topology.carrier(uplink);
    if topology.is_vlan_aware(carrier) && !topology.is_shadowed(carrier, vlan_id) {
        // The bridge passes a VLAN to the devices on top of it only if it is a member itself.
        ensure_membership(carrier, vlan_id).await?;
    }
    if let Some(existing) = topology.untagged_device(carrier, vlan_id) {
        return Ok(existing.to_owned());
    }

    // Other uplinks may have the same VLAN.
    let mut name = format!("{VLAN_PREFIX}{vlan_id}");
    let mut count = 1_u32;
    while exists(&name) {
        count += 1;
        name = format!("{VLAN_PREFIX}{vlan_id}-{count}");
    }

    ip_batch(&format!(
        "link add link {carrier} name {name} type vlan id {vlan_id}\n"
    ))
    .await?;
    disable_ipv6(&name)?;
    ip_batch(&format!("link set dev {name} up\n")).await?;
    Ok(name)
}

/// Returns the VLAN of a device that [`ensure_vlan_device`] has created.
fn vlan_of_own_device(name: &str) -> Option<u16> {
    name.strip_prefix(VLAN_PREFIX)?.split('-').next()?.parse().ok()
}

/// Makes a VLAN-aware bridge a member of a VLAN. An existing membership is left alone, because adding it again would
/// reset its flags, on which the host's own address may depend.
async fn ensure_membership(bridge: &str, vlan: u16) -> Result<(), NetworkError> {
    let mut memberships = list_memberships().await?.into_iter().flatten();
    if memberships.any(|member| member.ifname == bridge && member.includes(vlan)) {
        return Ok(());
    }
    bridge_batch(&format!("vlan add dev {bridge} vid {vlan} self\n")).await
}

/// Returns `None` if iproute2 is too old to print the expected format.
async fn list_memberships() -> Result<Option<Vec<VlanMembership>>, NetworkError> {
    let listing = command::run("bridge", &["-json", "-compressvlans", "vlan", "show"], "").await?;
    Ok(serde_json::from_str(&listing).ok())
}

/// Reads the host's devices, unless none of `ports` has a VLAN that they could affect.
fn topology_for(ports: &[SwitchPort]) -> LanTopology {
    if lan_ports(ports).flat_map(LanPort::vlans).next().is_some() {
        LanTopology::read()
    } else {
        LanTopology::default()
    }
}

/// Returns Millpond's VLAN devices that no longer receive their VLAN.
fn shadowed_vlan_devices(topology: &LanTopology) -> BTreeSet<&str> {
    let names = topology.shadowed_devices().map(|device| device.name.as_str());
    names.filter(|name| name.starts_with(VLAN_PREFIX)).collect()
}

/// Connects the enabled LAN ports among `ports`. Returns the instances with a port that cannot be connected,
/// which does not affect the others. A port stays down until its instance's `policies` are in effect.
pub async fn apply(
    network_dir: &Path,
    ports: &[SwitchPort],
    filter: &PacketFilter,
    policies: &Policies,
) -> Result<PortFailures, NetworkError> {
    let topology = topology_for(ports);
    let shadowed = shadowed_vlan_devices(&topology);
    let in_use: BTreeSet<u16> = lan_ports(ports).flat_map(LanPort::vlans).collect();
    // A shadowed device takes its macvlans along, so their ports are connected anew below.
    let is_unused = |name: &str| vlan_of_own_device(name).is_some_and(|vlan| !in_use.contains(&vlan));
    delete_devices(|name| is_unused(name) || shadowed.contains(name)).await?;

    let dhcp_links: Vec<String> = lan_ports(ports).filter_map(LanPort::dhcp_link).collect();
    private_dnsmasq::remove_unused(network_dir, DHCP_LINK_PREFIX, &dhcp_links).await?;

    if !is_in_use(ports) {
        if is_table_loaded().await {
            command::run("nft", &["-f", "-"], "delete table netdev millpond\n").await?;
        }
        return Ok(filter.apply_to_lan(&[]).await);
    }
    let mut filtered = Vec::new();
    let (mut chains, mut created, mut failures) = (String::new(), Vec::new(), Vec::new());
    let all: Vec<LanPort<'_>> = lan_ports(ports).collect();
    for port in all {
        if !port.is_connected(&topology) {
            if let Err(error) = port.create_devices(network_dir).await {
                failures.push((port.port.instance, error));
                continue;
            }
            created.push(port);
        }
        chains += &port.render_chains(port.is_bridged());
        filtered.extend(port.filtered(policies));
    }
    for (instance, error) in filter.apply_to_lan(&filtered).await {
        created.retain(|port| port.port.instance != instance);
        failures.push((instance, error));
    }
    let mut rules = format!(
        "table netdev millpond\ndelete table netdev millpond\ntable netdev millpond {{\n  \
         set seen {{\n    type ether_addr . ipv4_addr\n    flags dynamic,timeout\n    size 4096\n    timeout 1d\n  }}\n{chains}}}\n"
    );
    // Restore the observed addresses: an idle guest's would not be observed again.
    for (mac, address) in observed_addresses().await {
        if ports.iter().any(|port| port.mac == mac) {
            // Writing to a String cannot fail.
            let _ = writeln!(rules, "add element netdev millpond seen {{ {mac} . {address} }}");
        }
    }
    command::run("nft", &["-f", "-"], &rules).await?;
    for port in created {
        if let Err(error) = port.bring_up().await {
            failures.push((port.port.instance, error));
        }
    }
    Ok(failures)
}

/// Returns whether the enabled LAN ports among `ports` are still connected.
pub async fn is_intact(ports: &[SwitchPort]) -> bool {
    let topology = topology_for(ports);
    let are_connected = lan_ports(ports).all(|port| port.is_connected(&topology))
        && shadowed_vlan_devices(&topology).is_empty();

    are_connected && (!is_in_use(ports) || is_table_loaded().await)
}

/// Returns whether the forwarding table is loaded.
pub async fn is_table_loaded() -> bool {
    command::run("nft", &["list", "set", "netdev", "millpond", "seen"], "")
        .await
        .is_ok()
}

/// Returns the address last observed for each MAC address.
pub async fn observed_addresses() -> BTreeMap<MacAddress, Ipv4Addr> {
    parse_observed(&list_observed().await).collect()
}

/// Returns nft's JSON listing of the observed addresses, or an empty string if the table does not exist.
async fn list_observed() -> String {
    let listing = command::run("nft", &["-j", "list", "set", "netdev", "millpond", "seen"], "");
    listing.await.unwrap_or_default()
}

/// Parses the listing into pairs of MAC and IP address, most recently observed last.
fn parse_observed(listing: &str) -> impl Iterator<Item = (MacAddress, Ipv4Addr)> + use<> {
    let listing: Value = serde_json::from_str(listing).unwrap_or_default();
    let entries = listing["nftables"].as_array().into_iter().flatten();
    let elements = entries
        .filter_map(|entry| entry["set"]["elem"].as_array())
        .flatten();
    let mut observed: Vec<(u64, MacAddress, Ipv4Addr)> = elements
        .filter_map(|element| {
            let element = &element["elem"];
            let pair = element["val"]["concat"].as_array()?;
            let [mac, address] = pair.as_slice() else {
                return None;
            };
            let expires = element["expires"].as_u64().unwrap_or_default();
            Some((
                expires,
                mac.as_str()?.parse().ok()?,
                address.as_str()?.parse().ok()?,
            ))
        })
        .collect();
    // The entry that expires last was observed last.
    observed.sort_unstable();
    observed.into_iter().map(|(_, mac, address)| (mac, address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::switch_port::tests::port;

    fn lan_port(number: u8, trunk: &[u16]) -> SwitchPort {
        port(number, lan(None, trunk, None))
    }

    fn lan(vlan: Option<u16>, trunk: &[u16], fixed_address: Option<FixedAddress>) -> SwitchedNetwork {
        SwitchedNetwork::Lan {
            uplink: None,
            vlan,
            trunk: trunk.to_vec(),
            fixed_address,
        }
    }

    #[test]
    fn only_a_nic_with_a_fixed_address_has_its_dhcp_requests_diverted() {
        let fixed = FixedAddress {
            address: Ipv4Addr::new(192, 0, 2, 7),
            prefix_len: 24,
            gateway: None,
            dns: Vec::new(),
        };
        let ports = [port(1, lan(None, &[], Some(fixed))), lan_port(2, &[])];

        for is_bridged in [false, true] {
            let rules: Vec<String> = lan_ports(&ports)
                .map(|port| port.render_chains(is_bridged))
                .collect();
            let diversion = rules[0].find("dport 67 fwd to \"pondh-1-0\"").unwrap();

            assert!(
                rules[0]
                    .find("fwd to \"pondm-1-0\"")
                    .is_none_or(|to_lan| diversion < to_lan)
            );
            assert!(!rules[1].contains("pondh"));
        }
    }

    #[test]
    fn vlan_devices_of_all_uplinks_are_recognized() {
        let vlans = ["pondv-20", "pondv-20-2", "eno1.20"].map(vlan_of_own_device);
        assert_eq!(vlans, [Some(20), Some(20), None]);
    }

    #[test]
    fn device_names_fit_kernel_limit() {
        let mut port = lan_port(1, &[4_094]);
        port.id = "fff-7".to_owned();
        let pairs = lan_ports(&[port]).next().unwrap().pairs();
        assert_eq!(pairs[1].guest_side, "pondq-fff-7-ffe");
        assert_eq!(pairs[1].macvlan.len(), libc::IFNAMSIZ - 1);
    }

    #[test]
    fn port_of_a_vlan_aware_bridge_leaves_the_default_vlan_for_its_own() {
        let render = |vlan| {
            let ports = [port(1, lan(vlan, &[30], None))];
            lan_ports(&ports).next().unwrap().render_memberships(Some(1))
        };

        assert_eq!(
            render(Some(20)),
            "vlan del dev pondt-1-0 vid 1\nvlan add dev pondt-1-0 vid 20 pvid untagged\nvlan add dev pondt-1-0 vid 30\n"
        );
        assert_eq!(render(None), "vlan add dev pondt-1-0 vid 30\n");
    }

    #[test]
    fn bridged_nic_needs_no_forwarding_rules() {
        let ports = [lan_port(1, &[20])];
        let render = |is_bridged| lan_ports(&ports).next().unwrap().render_chains(is_bridged);
        for device in ["pondt-1-0", "pondm-1-0", "pondq-1-0-14", "pondm-1-0-14"] {
            assert!(
                render(false).contains(&format!("fwd to \"{device}\"")),
                "{device}"
            );
        }
        assert!(!render(true).contains("fwd"));
        for rules in [render(false), render(true)] {
            assert!(rules.contains("ether saddr != 52:aa:0a:0b:0c:01 drop\n    vlan id { 20 } accept"));
        }
    }

    #[test]
    fn most_recently_observed_address_wins() {
        let listing = r#"{"nftables": [{"metainfo": {"version": "1.0.6"}}, {"set": {"family": "netdev", "name": "seen", "elem": [
            {"elem": {"val": {"concat": ["52:aa:0a:0b:0c:01", "192.168.1.9"]}, "timeout": 86400, "expires": 86000}},
            {"elem": {"val": {"concat": ["52:aa:0a:0b:0c:01", "169.254.3.4"]}, "timeout": 86400, "expires": 85000}}]}}]}"#;
        let last: BTreeMap<_, _> = parse_observed(listing).collect();
        assert_eq!(last[&lan_port(1, &[]).mac], Ipv4Addr::new(192, 168, 1, 9));
        assert_eq!(parse_observed("{}").count(), 0);
        assert_eq!(
            render_deletions(listing, lan_port(1, &[]).mac)
                .matches("delete")
                .count(),
            2
        );
        assert_eq!(render_deletions(listing, lan_port(2, &[]).mac), "");
    }
}
