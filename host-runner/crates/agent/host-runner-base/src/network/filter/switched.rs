//! Renders the rules for interfaces on the LAN.
//!
//! Their frames bypass the host's IP stack. The netdev family has no connection tracking, and in the bridge
//! family it is optional and would track all of the host's bridged traffic. So replies are recognized without it:
//! TCP by its flags, ICMP by its type, and UDP by a set of flows for each interface. `reject` needs kernel options
//! that Debian does not enable for netdev, and acts as `drop`.
// Writing to a String cannot fail, so the results of `writeln!` are ignored.

use std::fmt::Write as _;

use api::{FirewallAction, FirewallDirection, FirewallInterface};

use super::conditions::PeerGroups;
use super::policy::{Policy, direction_name};
use super::table::{Family, Table};

/// Ahead of the chains that forward the frames.
const PRIORITY: i32 = -10;

/// Frames that pass in both directions. The kernel has removed the outer VLAN tag by now; an inner one would
/// hide the packet from the rules. A later fragment has no ports, and is useless without the first.
const EXEMPTIONS: &str = "    meta protocol arp accept
    meta protocol { 0x8100, 0x88a8 } drop
    meta protocol ip ip frag-off & 0x1fff != 0 accept
    meta protocol ip6 frag frag-off != 0 accept
    tcp flags & (syn | ack) != syn accept
    meta protocol ip ip protocol igmp accept
    meta protocol ip icmp type { echo-reply, destination-unreachable, time-exceeded, parameter-problem } accept
    meta protocol ip6 icmpv6 type { echo-reply, destination-unreachable, packet-too-big, time-exceeded, parameter-problem } accept
    meta protocol ip6 icmpv6 type { nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert } accept
    meta protocol ip6 icmpv6 type { mld-listener-query, mld-listener-report, mld-listener-done, mld2-listener-report } accept
";
/// What a guest needs to get its addresses. To hand out addresses, it needs a rule.
const INBOUND_EXEMPTIONS: &str = "    meta protocol ip udp sport 67 udp dport 68 accept
    meta protocol ip6 udp sport 547 udp dport 546 accept
    meta protocol ip6 icmpv6 type nd-router-advert accept
";
const OUTBOUND_EXEMPTIONS: &str = "    meta protocol ip udp sport 68 udp dport 67 accept
    meta protocol ip6 udp sport 546 udp dport 547 accept
";

/// The nftables name of each IP version, with the type of its flows: the guest's address and port, then the peer's.
const FLOW_TYPES: [(&str, &str); 2] = [
    ("ip", "ipv4_addr . inet_service . ipv4_addr . inet_service"),
    ("ip6", "ipv6_addr . inet_service . ipv6_addr . inet_service"),
];

/// A LAN interface that has rules.
#[derive(Debug)]
pub struct FilteredPort<'a> {
    pub policy: &'a Policy,
    /// Position among the instance's NICs.
    pub index: usize,
    pub tap: String,
    /// The devices on which its frames arrive from the LAN. Empty if the tap is a port of a bridge.
    pub macvlans: Vec<String>,
}

impl FilteredPort<'_> {
    pub fn family(&self) -> Family {
        if self.macvlans.is_empty() {
            Family::Bridge
        } else {
            Family::Netdev
        }
    }

    fn id(&self) -> String {
        format!("{}_{}", self.policy.instance.simple(), self.index)
    }
}

/// Renders the table for `ports`, which must all be of `family`.
pub fn render(family: Family, ports: &[&FilteredPort<'_>]) -> Table {
    let mut table = Table::default();
    table.add_chain("exemptions", EXEMPTIONS);
    for port in ports {
        add_port_chains(&mut table, port, FirewallDirection::In);
        add_port_chains(&mut table, port, FirewallDirection::Out);
    }
    if family == Family::Bridge {
        add_bridge_hooks(&mut table, ports);
    } else {
        add_device_hooks(&mut table, ports);
    }
    table
}

fn add_port_chains(table: &mut Table, port: &FilteredPort<'_>, direction: FirewallDirection) {
    let (id, name) = (port.id(), direction_name(direction));
    let (exemptions, [guest, peer]) = match direction {
        FirewallDirection::In => (INBOUND_EXEMPTIONS, ['d', 's']),
        _ => (OUTBOUND_EXEMPTIONS, ['s', 'd']),
    };
    let (mut pass, mut rules) = (String::new(), format!("    jump exemptions\n{exemptions}"));
    for (ip, flow_type) in FLOW_TYPES {
        let flows = format!("flows_{ip}_{id}");
        let is_udp = format!("meta protocol {ip} meta l4proto udp");
        let flow = format!("{ip} {guest}addr . udp {guest}port . {ip} {peer}addr . udp {peer}port");
        let _ = writeln!(pass, "    {is_udp} update @{flows} {{ {flow} }}");
        let _ = writeln!(rules, "    {is_udp} {flow} @{flows} goto pass_{name}_{id}");
        table.flow_sets.insert(flows, flow_type);
    }
    table.add_chain(&format!("pass_{name}_{id}"), &(pass + "    accept\n"));
    let verdict = |action: FirewallAction| match action {
        FirewallAction::Accept => format!("goto pass_{name}_{id}"),
        _ => "drop".to_owned(),
    };
    let scope = (FirewallInterface::Lan, direction);
    rules += &table.render_policy(port.policy, scope, &PeerGroups::default(), verdict);
    table.add_chain(&format!("{name}_{id}"), &rules);
}

fn add_bridge_hooks(table: &mut Table, ports: &[&FilteredPort<'_>]) {
    for (hook, device, direction) in [("prerouting", "iifname", "out"), ("postrouting", "oifname", "in")] {
        let mut rules = format!("    type filter hook {hook} priority {PRIORITY}; policy accept;\n");
        for port in ports {
            let _ = writeln!(
                rules,
                "    {device} \"{}\" goto {direction}_{}",
                port.tap,
                port.id()
            );
        }
        table.add_chain(&format!("{direction}bound"), &rules);
    }
}

fn add_device_hooks(table: &mut Table, ports: &[&FilteredPort<'_>]) {
    for port in ports {
        // The tagged frames of a trunk pass the tap's hook too, before the kernel hands them to its VLAN devices.
        let inbound = port.macvlans.iter().map(|macvlan| (macvlan, "in"));
        for (device, direction) in inbound.chain([(&port.tap, "out")]) {
            let rules = format!(
                "    type filter hook ingress device \"{device}\" priority {PRIORITY}; policy accept;\n    goto {direction}_{}\n",
                port.id()
            );
            table.add_chain(&format!("from-{device}"), &rules);
        }
    }
}
