//! Instance firewall: one nftables table with the filter and NAT rules, replaced atomically.
//!
//! A guest can reach the instances of its group and external networks. On the host it can reach only DHCP,
//! DNS and the load balancer. A guest is reachable from its group, from the host, and through its port
//! forwards, which admit only the LAN unless they are public. In a cluster network, the receiving host filters the traffic.
//!
//! The rules that users set are in [other tables](super::filter).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::{Mutex, PoisonError};

use api::{Lan, PortForward, RemoteInstance, Timestamp, VirtualIpPort};
use uuid::Uuid;

use super::address::{
    HOST_PREFIX_LEN6, INTERFACE_PREFIX, MESH_INTERFACE, POOL_PREFIX_LEN6, ingress_subnet, mesh_subnet,
    network_address6, pool_network,
};
use super::dnsmasq::{DHCP_PORT, DNS_PORT};
use super::filter::{self, GroupOpenings};
use super::firewall_isolation::{self, GatewayRules};
use super::forwarding::IpFamily;
use super::interfaces::{GuestAccess, HostInterface};
use super::isolated;
use super::ruleset_generation::current_generation;
use super::storage_access;
use super::tap::has_ipv6;
use super::{
    ClusterTopology, IngressRoute, IngressTarget, MeshInterface, NetworkError, NetworkPlan, Nic, command,
};
use super::{ETCD_CLIENT_PORT, ETCD_PEER_PORT};
use crate::state::mac_address::MacAddress;

/// Priority of the chain that redirects to Millpond's own targets: ahead of container engines' DNAT (-100), which may match the same ports.
const REDIRECT_PRIORITY: i32 = -110;
/// Connection tracking zone of guests' DHCP. All clients broadcast with the same addresses and ports, so in the default zone the NAT entry
/// of a guest would also capture requests from the LAN, and the other way round.
const DHCP_ZONE: u16 = 6767;

/// Loads the firewall for `plan`, replacing the previous table.
pub async fn load(plan: &NetworkPlan) -> Result<(), NetworkError> {
    command::run("nft", &["-f", "-"], &render(plan)).await.map(drop)
}

/// Checks that the kernel and `nft` support every feature that the firewall uses. Creates and deletes a trial
/// table in one transaction, so traffic is unaffected.
pub async fn check_support() -> Result<(), NetworkError> {
    let sample = Nic {
        instance: Uuid::nil(),
        created_at: Timestamp::default(),
        name: String::new(),
        group: None,
        address: Ipv4Addr::new(10, 0, 1, 1),
        ipv6: has_ipv6().then_some(Ipv6Addr::LOCALHOST),
        mac: MacAddress::default(),
        is_up: true,
        is_fenced: false,
        is_incoming: false,
        forwards: vec![PortForward {
            guest: 1,
            host: 1,
            open: false,
            pool: None,
        }],
        udp_forwards: Vec::new(),
        public_ports: BTreeSet::new(),
        virtual_ip_ports: Vec::new(),
        has_lan_route: false,
        has_own_dns: false,
        is_service_member: false,
    };
    let remote_instance = RemoteInstance {
        created_at: sample.created_at,
        id: Uuid::nil(),
        name: String::new(),
        group: None,
        address: Ipv4Addr::new(10, 0, 2, 1),
        ipv6: None,
        moves: 0,
        service: None,
        revision: 0,
        ports: Vec::new(),
    };
    let plan = NetworkPlan {
        nics: vec![sample.clone()],
        interfaces: vec![HostInterface {
            name: "eth0".to_owned(),
            index: 2,
            access: GuestAccess::Lan,
        }],
        owned_forwarding: BTreeSet::from([IpFamily::V4]),
        service_ports: Some(BTreeSet::from([1])),
        topology: ClusterTopology {
            mesh: Some(MeshInterface {
                address: Ipv4Addr::new(10, 0, 255, 1),
                ipv6: sample.ipv6,
                port: 1,
            }),
            remote_instances: vec![remote_instance],
            virtual_ip: Some(Ipv4Addr::new(192, 0, 2, 2)),
            host_addresses: BTreeSet::from([Ipv4Addr::new(192, 0, 2, 1)]),
            removed_hosts: BTreeSet::new(),
            lan: Lan::default(),
            published_ports: BTreeSet::new(),
            ingress_routes: vec![IngressRoute {
                gateway: Ipv4Addr::new(10, 0, 0, 2),
                port: 1,
                target: IngressTarget::Service(1),
            }],
            host_prefixes6: sample.ipv6.into_iter().collect(),
            isolated_networks: BTreeMap::new(),
        },
        ..NetworkPlan::default()
    };
    let table = "table inet millpond_trial";
    let rules = render(&plan).replace("table inet millpond", table);
    let script = format!("{rules}delete {table}\n");
    command::run("nft", &["-f", "-"], &script).await.map(drop)
}

/// Deletes the firewall's table.
pub async fn remove() -> Result<(), NetworkError> {
    command::run("nft", &["-f", "-"], "delete table inet millpond\n")
        .await
        .map(drop)
}

/// The ruleset generation at which the table was last seen.
static LAST_SEEN_GENERATION: Mutex<Option<u32>> = Mutex::new(None);

/// Returns whether the table is loaded. Some programs flush the entire ruleset when they start.
pub async fn is_loaded() -> bool {
    let last_seen = || {
        LAST_SEEN_GENERATION
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    };
    let generation = current_generation();
    if generation.is_some() && *last_seen() == generation {
        return true;
    }
    let listing = command::run("nft", &["list", "chain", "inet", "millpond", "forward"], "").await;
    *last_seen() = generation.filter(|_| listing.is_ok());
    listing.is_ok()
}

/// Accepts what an IPv6 guest sends to its gateway before it has an address: in the chains `spoofed` and `input`.
const IPV6_SETUP_RULES: [&str; 2] = [
    "    ip6 saddr { ::, fe80::/10 } accept\n",
    "    udp dport 547 accept\n    icmpv6 type { nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert, echo-request } accept\n",
];

/// Renders the nft script that deletes any existing table and creates the new one.
pub(super) fn render(plan: &NetworkPlan) -> String {
    let [local_forwards, external_forwards] = port_forward_rules(plan);
    let lan_only = lan_only_chain(&plan.topology.lan);
    let (masquerade, has_ipv6) = masquerade_rules(plan);
    let GatewayRules {
        filter_chain: gateway_filter,
        dnat: gateway_dnat,
    } = firewall_isolation::gateway_rules(plan);
    let (egress, transit) = (
        firewall_isolation::egress_chain(plan),
        firewall_isolation::transit_chains(plan),
    );
    let storage_servers = storage_access::filter_chain(plan);
    let source_ports = storage_access::source_port_chain(plan);
    let removed_hosts = firewall_isolation::removed_hosts_chain(plan);
    let internal_addresses = firewall_isolation::internal_address_rules(plan);
    let [service_redirect, service_input] = service_rules(plan);
    let [ipv6_link_local, ipv6_input] = if has_ipv6 { IPV6_SETUP_RULES } else { [""; 2] };
    let groups = group_rules("ip", plan, |nic| Some(nic.address), |remote| Some(remote.address))
        + &group_rules("ip6", plan, |nic| nic.ipv6, |remote| remote.ipv6);
    let host_access = host_access_rules(plan);
    let GroupOpenings {
        sets,
        rules: openings,
    } = filter::group_openings(plan);
    let [virtual_ip_dnat, virtual_ip_snat] = virtual_ip_rules(plan);
    let ClusterRules {
        from_gateways,
        host_drops,
        mesh_forward,
        mesh_input,
    } = cluster_rules(&plan.topology);
    let isolated::FirewallRules {
        prerouting: isolated_prerouting,
        forward: isolated_forward,
        input: vxlan_input,
        output: vxlan_output,
    } = isolated::firewall_rules(&plan.switches, plan.topology.mesh.map(|mesh| mesh.address));
    format!(
        r#"table inet millpond
delete table inet millpond
table inet millpond {{
{sets}  chain spoofed {{
    type filter hook prerouting priority raw; policy accept;
    iifname != "{INTERFACE_PREFIX}*" accept
{isolated_prerouting}    meta nfproto ipv4 udp dport 67 ct zone set {DHCP_ZONE}
    ip saddr 0.0.0.0 udp dport 67 accept
{ipv6_link_local}    ip daddr 127.0.0.0/8 drop
    # Anti-spoofing: a guest or peer may send only from addresses that are routed to its interface.
    fib saddr . iif oif missing drop
  }}
  chain output {{
    type filter hook output priority raw; policy accept;
    oifname "{INTERFACE_PREFIX}*" udp sport {DHCP_PORT} udp dport 68 ct zone set {DHCP_ZONE}
{vxlan_output}  }}
{gateway_filter}{removed_hosts}{storage_servers}{source_ports}{egress}{transit}  chain forward {{
    type filter hook forward priority filter; policy accept;
    iifname != "{INTERFACE_PREFIX}*" oifname != "{INTERFACE_PREFIX}*" goto transit
{isolated_forward}    tcp flags syn tcp option maxseg size set rt mtu
    oifname != "{INTERFACE_PREFIX}*" jump egress
{from_gateways}    # Filter TCP by its first packet only: this host has no conntrack state for a guest that migrates in.
    tcp flags & (syn | ack) != syn accept
    ct state established,related accept
{host_drops}{groups}{openings}{mesh_forward}{host_access}    # Port forwards.
    oifname "{INTERFACE_PREFIX}*" ct status dnat accept
    oifname "{INTERFACE_PREFIX}*" drop
  }}
  chain input {{
    type filter hook input priority filter; policy accept;
{vxlan_input}{internal_addresses}    iifname != "{INTERFACE_PREFIX}*" accept
    ct state established,related accept
{mesh_input}{service_input}    udp dport {{ {DHCP_PORT}, {DNS_PORT} }} accept
    tcp dport {DNS_PORT} accept
    icmp type echo-request accept
{ipv6_input}    drop
  }}
  chain redirects {{
    type nat hook prerouting priority {REDIRECT_PRIORITY}; policy accept;
{gateway_dnat}{service_redirect}    iifname "{INTERFACE_PREFIX}*" meta nfproto ipv4 udp dport 67 dnat to :{DHCP_PORT}
    iifname "{INTERFACE_PREFIX}*" fib daddr type local meta l4proto {{ tcp, udp }} th dport 53 redirect to :{DNS_PORT}
  }}
{lan_only}  chain open {{
    type nat hook prerouting priority dstnat; policy accept;
{virtual_ip_dnat}{external_forwards}  }}
  chain published {{
    type nat hook output priority -100; policy accept;
{virtual_ip_dnat}{local_forwards}  }}
  chain ways_out {{
    type nat hook postrouting priority srcnat; policy accept;
    oifname "{INTERFACE_PREFIX}*" meta nfproto ipv4 udp sport {DHCP_PORT} udp dport 68 snat to :67
    ip saddr 127.0.0.0/8 oifname "{INTERFACE_PREFIX}*" masquerade
{virtual_ip_snat}{masquerade}  }}
}}
"#
    )
}

/// Renders the chain that drops a new connection from outside the LAN. Were it merely not translated, it would reach
/// the socket that reserves the port. Port forwards have no IPv6.
fn lan_only_chain(lan: &Lan) -> String {
    let networks = lan.networks().iter().filter(|network| network.is_ipv4());
    let networks = join_elements(&networks.collect());
    format!("  chain lan_only {{\n    ip saddr != {{ {networks} }} drop\n  }}\n")
}

/// Renders the DNAT rules for port forwards: first for connections from the host itself, then for those from
/// its network.
fn port_forward_rules(plan: &NetworkPlan) -> [String; 2] {
    let [mut local, mut external] = [const { String::new() }; 2];
    // Writing to a String cannot fail.
    for nic in plan.active_nics() {
        for (transport, forward) in nic.all_forwards() {
            let protocol = transport.name();
            let (host_port, address, guest_port) = (forward.host, nic.address, forward.guest);
            let destination = if forward.open {
                let matcher = format!(
                    "iifname != \"{MESH_INTERFACE}\" fib daddr type local {protocol} dport {host_port}"
                );
                if !nic.is_public(transport, forward) {
                    let _ = writeln!(external, "    {matcher} jump lan_only");
                }
                let _ = writeln!(external, "    {matcher} dnat ip to {address}:{guest_port}");
                "fib daddr type local"
            } else {
                "ip daddr 127.0.0.1"
            };
            let _ = writeln!(
                local,
                "    {destination} {protocol} dport {host_port} dnat ip to {address}:{guest_port}"
            );
        }
    }
    [local, external]
}

/// Renders the DNAT and SNAT rules for the virtual IP. Every host loads them, so that any host can take over
/// the address.
///
/// Connections are source-translated to this host's cluster network address, so replies return here from
/// whichever host runs the instance, even after a migration.
fn virtual_ip_rules(plan: &NetworkPlan) -> [String; 2] {
    let (Some(virtual_ip), Some(mesh)) = (plan.topology.virtual_ip, plan.topology.mesh) else {
        return Default::default();
    };
    let remote_ports = plan.topology.remote_instances.iter();
    let remote_ports =
        remote_ports.map(|remote| ((remote.created_at, remote.id), (remote.address, &remote.ports)));
    let local_ports = plan.nics.iter().filter(|nic| !nic.virtual_ip_ports.is_empty());
    let local_ports = local_ports.map(|nic| {
        (
            (nic.created_at, nic.instance),
            (nic.address, &nic.virtual_ip_ports),
        )
    });
    // Oldest instance first, because it wins if two claim the same port.
    let all: BTreeMap<_, _> = remote_ports.chain(local_ports).collect();
    let mut dnat = String::new();
    for (instance, ports) in all.into_values() {
        for VirtualIpPort { pool, guest, public } in ports {
            // Writing to a String cannot fail.
            if !public {
                let _ = writeln!(dnat, "    ip daddr {virtual_ip} tcp dport {pool} jump lan_only");
            }
            let _ = writeln!(
                dnat,
                "    ip daddr {virtual_ip} tcp dport {pool} dnat ip to {instance}:{guest}"
            );
        }
    }
    // Do not fall through to this host's own port forwards: the target would change whenever another host
    // takes over the virtual IP.
    let _ = writeln!(dnat, "    ip daddr {virtual_ip} accept");
    let snat = format!(
        "    ct status dnat ct original ip daddr {virtual_ip} snat ip to {}\n",
        mesh.address
    );
    [dnat, snat]
}

/// Renders a redirect rule and an input rule that let guests reach the load balancer.
///
/// Every host serves every service, so a connection to the virtual IP or to another host is handed to the
/// local load balancer. That keeps other hosts closed to guests, whatever listens there.
fn service_rules(plan: &NetworkPlan) -> [String; 2] {
    let Some(ports) = plan.service_ports.as_ref().filter(|ports| !ports.is_empty()) else {
        return Default::default();
    };
    let ports = format!("tcp dport {{ {} }}", join_elements(ports));
    let mut redirect = String::new();
    if plan.topology.mesh.is_some() {
        for address in plan
            .topology
            .host_addresses
            .iter()
            .chain(&plan.topology.virtual_ip)
        {
            // Writing to a String cannot fail.
            let _ = writeln!(
                redirect,
                "    iifname \"{INTERFACE_PREFIX}*\" iifname != \"{MESH_INTERFACE}\" ip daddr {address} {ports} redirect"
            );
        }
    }
    [redirect, format!("    {ports} accept\n")]
}

/// Renders the rules that masquerade traffic leaving the pool network. Also returns whether any guest has
/// IPv6.
fn masquerade_rules(plan: &NetworkPlan) -> (String, bool) {
    let mut rules = String::new();
    // Writing to a String cannot fail.
    for nic in plan.active_nics().filter(|nic| nic.has_lan_route) {
        let _ = writeln!(rules, "    ip daddr {} ct status dnat masquerade", nic.address);
    }
    let networks: BTreeSet<Ipv4Addr> = plan.active_nics().map(|nic| pool_network(nic.address)).collect();
    let networks6: BTreeSet<Ipv6Addr> = plan
        .active_nics()
        .filter_map(|nic| Some(network_address6(nic.ipv6?, POOL_PREFIX_LEN6)))
        .collect();
    for network in networks {
        let _ = writeln!(
            rules,
            "    ip saddr {network}/16 oifname != \"{INTERFACE_PREFIX}*\" goto guest_nat"
        );
    }
    for network in &networks6 {
        let _ = writeln!(
            rules,
            "    ip6 saddr {network}/{POOL_PREFIX_LEN6} oifname != \"{INTERFACE_PREFIX}*\" goto guest_nat"
        );
    }
    (rules, !networks6.is_empty())
}

/// Renders the rules that let instances of one group reach each other across hosts. `family` is `ip` or
/// `ip6`.
fn group_rules<A: Copy + Display + Ord>(
    family: &str,
    plan: &NetworkPlan,
    local_address: impl Fn(&Nic) -> Option<A>,
    remote_address: impl Fn(&RemoteInstance) -> Option<A>,
) -> String {
    /// The addresses of a group's local instances, and of all its instances.
    type Group<A> = [BTreeSet<A>; 2];
    let mut groups: BTreeMap<Option<&str>, Group<A>> = BTreeMap::new();
    for nic in plan.active_nics() {
        let Some(address) = local_address(nic) else {
            continue;
        };
        let empty = || [BTreeSet::new(), BTreeSet::new()];
        let [local, all] = groups.entry(nic.group.as_deref()).or_insert_with(empty);
        local.insert(address);
        all.insert(address);
    }
    for remote in &plan.topology.remote_instances {
        // A group without local instances needs no rule on this host.
        if let Some([_, all]) = groups.get_mut(&remote.group.as_deref()) {
            all.extend(remote_address(remote));
        }
    }
    let mut rules = String::new();
    for [local, all] in groups.values().filter(|[_, all]| all.len() > 1) {
        let (all, local) = (join_elements(all), join_elements(local));
        // Writing to a String cannot fail.
        let _ = writeln!(
            rules,
            "    {family} saddr {{ {all} }} {family} daddr {{ {local} }} accept"
        );
    }
    rules
}

/// Renders the rules that let other hosts reach service members, and the targets of the virtual IP and of names.
fn host_access_rules(plan: &NetworkPlan) -> String {
    let Some(mesh) = plan.topology.mesh else {
        return String::new();
    };
    let (hosts, mut rules) = (format!("{}/24", mesh_subnet(mesh.address)), String::new());
    for nic in plan.active_nics() {
        for forward in nic
            .forwards
            .iter()
            .filter(|forward| nic.is_service_member || forward.pool.is_some())
        {
            // Writing to a String cannot fail.
            let _ = writeln!(
                rules,
                "    iifname \"{MESH_INTERFACE}\" ip saddr {hosts} ip daddr {} tcp dport {} accept",
                nic.address, forward.guest
            );
        }

        let published = plan.topology.published_ports.iter();
        for (_, port) in published.filter(|(instance, _)| *instance == nic.instance) {
            let _ = writeln!(
                rules,
                "    iifname \"{MESH_INTERFACE}\" ip saddr {hosts} ip daddr {} tcp dport {port} accept",
                nic.address
            );
        }
    }
    rules
}

/// Additional rules for a pool with more than one host.
#[derive(Default)]
struct ClusterRules {
    /// Forward rules for traffic from ingress gateways.
    from_gateways: String,
    /// Forward rules that keep guests away from other hosts.
    host_drops: String,
    /// Forward rules that accept traffic from and to the cluster network.
    mesh_forward: String,
    /// Input rules for traffic from the cluster network.
    mesh_input: String,
}

fn cluster_rules(topology: &ClusterTopology) -> ClusterRules {
    let mut rules = ClusterRules::default();
    if !topology.host_addresses.is_empty() {
        let hosts = join_elements(&topology.host_addresses);
        rules.host_drops = format!(
            "    # Other hosts would see this traffic as coming from this host.\n    ip daddr {{ {hosts} }} drop\n"
        );
    }
    // Writing to a String cannot fail.
    if let Some(address) = topology.virtual_ip {
        let _ = writeln!(rules.host_drops, "    ip daddr {address} drop");
    }
    for network in &topology.host_prefixes6 {
        let _ = writeln!(
            rules.host_drops,
            "    ip6 daddr {network}/{POOL_PREFIX_LEN6} drop"
        );
    }
    let Some(MeshInterface { address, ipv6, port }) = topology.mesh else {
        return rules;
    };
    let hosts = format!("{}/24", mesh_subnet(address));
    // Writing to a String cannot fail.
    let _ = write!(
        rules.host_drops,
        "    ip daddr {hosts} drop\n    iifname \"{MESH_INTERFACE}\" oifname != \"{INTERFACE_PREFIX}*\" drop\n"
    );
    rules.mesh_forward = format!(
        "    iifname \"{MESH_INTERFACE}\" ip saddr {hosts} tcp dport 22 accept\n    iifname \"{MESH_INTERFACE}\" ip saddr {hosts} icmp type echo-request accept\n    \
         # The destination host enforces group isolation.\n    iifname \"{INTERFACE_PREFIX}*\" iifname != \"{MESH_INTERFACE}\" oifname \"{MESH_INTERFACE}\" accept\n"
    );
    rules.mesh_input = format!(
        "    iifname \"{MESH_INTERFACE}\" ip saddr {hosts} tcp dport {{ {port}, {ETCD_CLIENT_PORT}, {ETCD_PEER_PORT} }} accept\n    iifname \"{MESH_INTERFACE}\" ip saddr {hosts} icmp type echo-request accept\n    \
         iifname \"{MESH_INTERFACE}\" drop\n"
    );
    // The `ingress_gateways` chain has already dropped gateway traffic to anything but the ingress ports.
    let gateways = format!("{}/24", ingress_subnet(address));
    let accept_dnat = format!("    iifname \"{MESH_INTERFACE}\" ip saddr {gateways} ct status dnat accept\n");
    rules.from_gateways = format!("{accept_dnat}    iifname \"{MESH_INTERFACE}\" ip saddr {gateways} drop\n");
    // The kernel does not count a redirect to the same port as DNAT.
    let accept_tcp =
        format!("    iifname \"{MESH_INTERFACE}\" ip saddr {gateways} meta l4proto tcp accept\n");
    rules.mesh_input = accept_tcp + &rules.mesh_input;
    // Replies to a gateway were accepted by an earlier rule.
    let _ = writeln!(rules.host_drops, "    ip daddr {gateways} drop");
    if let Some(ipv6) = ipv6 {
        let hosts = format!("{}/{HOST_PREFIX_LEN6}", network_address6(ipv6, HOST_PREFIX_LEN6));
        let ping =
            format!("    iifname \"{MESH_INTERFACE}\" ip6 saddr {hosts} icmpv6 type echo-request accept\n");
        rules.host_drops = format!("    ip6 daddr {hosts} drop\n{}", rules.host_drops);
        rules.mesh_forward = format!(
            "    iifname \"{MESH_INTERFACE}\" ip6 saddr {hosts} tcp dport 22 accept\n{ping}{}",
            rules.mesh_forward
        );
        rules.mesh_input = ping + &rules.mesh_input;
    }
    rules
}

fn join_elements<A: Display>(addresses: &BTreeSet<A>) -> String {
    let addresses: Vec<String> = addresses.iter().map(A::to_string).collect();
    addresses.join(", ")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::network) fn nic(last: u8, group: Option<&str>) -> Nic {
        Nic {
            instance: Uuid::from_u128(u128::from(last)),
            created_at: Timestamp::default(),
            name: format!("web-{last}"),
            group: group.map(str::to_owned),
            address: Ipv4Addr::new(10, 77, 1, last),
            ipv6: Some(Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 1, last.into())),
            mac: "52:00:00:00:00:01".parse().unwrap(),
            is_up: true,
            is_fenced: false,
            is_incoming: false,
            forwards: vec![PortForward {
                guest: 80,
                host: 20_000 + u16::from(last),
                open: false,
                pool: None,
            }],
            udp_forwards: Vec::new(),
            public_ports: BTreeSet::new(),
            virtual_ip_ports: Vec::new(),
            has_lan_route: false,
            has_own_dns: false,
            is_service_member: false,
        }
    }

    #[test]
    fn groups_are_isolated_and_ungrouped_instances_share_one() {
        let down = Nic {
            is_up: false,
            ..nic(9, None)
        };
        let nics = [
            nic(1, None),
            nic(2, Some("a\" accept; #")),
            nic(3, None),
            nic(4, Some("a\" accept; #")),
            nic(5, Some("alone")),
            down,
        ];
        let rules = render(&NetworkPlan {
            nics: nics.into(),
            ..NetworkPlan::default()
        });
        let group_lines: Vec<&str> = rules
            .lines()
            .filter(|line| line.contains("ip saddr {"))
            .map(str::trim)
            .collect();
        assert_eq!(
            group_lines,
            [
                "ip saddr { 10.77.1.1, 10.77.1.3 } ip daddr { 10.77.1.1, 10.77.1.3 } accept",
                "ip saddr { 10.77.1.2, 10.77.1.4 } ip daddr { 10.77.1.2, 10.77.1.4 } accept",
            ]
        );
        assert!(!rules.contains("accept; #"), "a group name must not inject rules");
        assert!(rules.contains("ip daddr 127.0.0.1 tcp dport 20005 dnat ip to 10.77.1.5:80"));
        assert_eq!(
            rules.matches(":80\n").count(),
            5,
            "closed port forwards are reachable from the host only"
        );
        assert!(!rules.contains("20009"), "a stopped instance gets no rules");
        assert_eq!(rules.matches("10.77.0.0/16").count(), 1);
        assert!(
            !rules.contains(MESH_INTERFACE),
            "the host has not joined a cluster network"
        );
    }

    #[test]
    fn groups_span_hosts_and_other_hosts_are_blocked() {
        let remote_instance = |last, group: Option<&str>| RemoteInstance {
            created_at: Timestamp::default(),
            id: Uuid::nil(),
            name: String::new(),
            group: group.map(str::to_owned),
            address: Ipv4Addr::new(10, 77, 2, last),
            ipv6: Some(Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 2, last.into())),
            moves: 0,
            service: None,
            revision: 0,
            ports: Vec::new(),
        };
        let rules = render(&NetworkPlan {
            nics: vec![nic(1, Some("web")), nic(2, Some("web")), nic(3, None)],
            topology: ClusterTopology {
                mesh: Some(MeshInterface {
                    address: Ipv4Addr::new(10, 77, 255, 1),
                    ipv6: Some(Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0x255, 1)),
                    port: 7766,
                }),
                remote_instances: vec![remote_instance(1, Some("web")), remote_instance(2, Some("db"))],
                virtual_ip: None,
                removed_hosts: BTreeSet::new(),
                lan: Lan::default(),
                host_addresses: BTreeSet::from([Ipv4Addr::new(192, 0, 2, 7)]),
                published_ports: BTreeSet::new(),
                ingress_routes: [(443, 1, 80), (444, 9, 80)]
                    .map(|(port, instance, guest)| IngressRoute {
                        gateway: Ipv4Addr::new(10, 77, 0, 2),
                        port,
                        target: IngressTarget::Instance(Uuid::from_u128(instance), guest),
                    })
                    .into(),
                host_prefixes6: BTreeSet::from([Ipv6Addr::new(0x2001, 0xdb8, 0, 1, 0, 0, 0, 0)]),
                isolated_networks: BTreeMap::new(),
            },
            ..NetworkPlan::default()
        });
        for rule in [
            "ip saddr { 10.77.1.1, 10.77.1.2, 10.77.2.1 } ip daddr { 10.77.1.1, 10.77.1.2 } accept",
            "ip daddr { 192.0.2.7 } drop",
            "ip daddr 10.77.255.0/24 drop",
            "ip6 saddr { fd77::1:1, fd77::1:2, fd77::2:1 } ip6 daddr { fd77::1:1, fd77::1:2 } accept",
            "ip6 daddr 2001:db8:0:1::/64 drop",
            "ip6 daddr fd77::255:0/112 drop",
            "ip6 saddr fd77::/64 oifname != \"pond*\" goto guest_nat",
            "iifname \"pond-link\" ip saddr 10.77.255.0/24 tcp dport { 7766, 7775, 7776 } accept",
            "iifname \"pond-link\" ip saddr 10.77.0.2 ip daddr 10.77.255.1 tcp dport 443 dnat ip to 10.77.1.1:80",
            "iifname \"pond-link\" ip saddr 10.77.0.0/24 drop",
        ] {
            assert!(rules.contains(rule), "{rule}\n{rules}");
        }
        assert!(!rules.contains("10.77.2.2"), "its group has no local instance");
        assert!(!rules.contains("dport 444"), "the target is on another host");
    }
}
