//! Renders the rules for interfaces on the pool network, where the kernel tracks connections.
// Writing to a String cannot fail, so the results of `writeln!` are ignored.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use api::{FirewallAction, FirewallDirection, FirewallInterface, FirewallRule};

use super::conditions::{PeerGroups, conditions};
use super::policy::{Policy, direction_name};
use super::table::Table;
use crate::network::address::{INTERFACE_PREFIX, gateway, mesh_subnet, tap_name};
use crate::network::dnsmasq::{DHCP_PORT, DNS_PORT};
use crate::network::{GUEST_PROBE_PORT, MESH_INTERFACE, NetworkPlan, Nic};

/// The mark (`SO_MARK`) of the agent's readiness probes, which the rules do not apply to.
pub const PROBE_MARK: u32 = 0x706f_6e64;
/// After the built-in isolation, so that a rule neither counts nor answers a packet that isolation drops.
const PRIORITY: i32 = 10;
/// Matches every TCP segment but the first of a connection.
const MID_STREAM: &str = "tcp flags & (syn | ack) != syn";
/// The conntrack label of a connection that no inbound rule has accepted. Its outbound segments must each pass the rules.
const UNAPPROVED_LABEL: u8 = 77;
const NEIGHBOUR_DISCOVERY: &str = "icmpv6 type { nd-router-solicit, nd-router-advert, nd-neighbor-solicit, \
    nd-neighbor-advert, mld-listener-query, mld-listener-report, mld-listener-done, mld2-listener-report }";

/// Returns the active NICs that have rules, each with its policy.
pub fn filtered_nics(plan: &NetworkPlan) -> impl Iterator<Item = (&Nic, &Policy)> {
    (plan.active_nics()).filter_map(|nic| Some((nic, plan.policies.get(&nic.instance)?)))
}

/// Renders the table for the pool network.
pub fn render(plan: &NetworkPlan) -> Table {
    let rules =
        filtered_nics(plan).flat_map(|(_, policy)| policy.group.rules.iter().chain(&policy.own.rules));
    let groups = PeerGroups::new(plan, rules);
    let mut table = Table::default();
    table.add_sets(&groups.render_sets());
    for (direction, device) in [
        (FirewallDirection::In, "oifname"),
        (FirewallDirection::Out, "iifname"),
    ] {
        let name = direction_name(direction);
        let mut dispatch =
            format!("    {device} != \"{INTERFACE_PREFIX}*\" ct status & dnat != dnat accept\n");
        dispatch += &known_connections(direction);
        add_denial_chains(&mut table, plan, direction);
        for (nic, policy) in filtered_nics(plan) {
            let chain = format!("{name}_{}", nic.instance.simple());
            let mut rules = health_check_exemption(nic, direction);
            rules += &published_name_exemption(plan, nic, direction);
            let scope = (FirewallInterface::Pool, direction);
            rules += &table.render_policy(policy, scope, &groups, |action| verdict(action, direction));
            table.add_chain(&chain, &rules);
            let _ = writeln!(
                dispatch,
                "    {device} \"{}\" goto {chain}",
                tap_name(nic.address)
            );
            if direction == FirewallDirection::In {
                // When the host itself uses a port forward, the output hook still reports the interface from
                // before the DNAT.
                let _ = writeln!(
                    dispatch,
                    "    ct status dnat ip daddr {} goto {chain}",
                    nic.address
                );
            }
        }
        table.add_chain(&format!("{name}bound"), &dispatch);
    }
    let to_host = format!(
        "    udp dport {{ {DHCP_PORT}, {DNS_PORT}, 547 }} accept\n    tcp dport {DNS_PORT} accept\n    {NEIGHBOUR_DISCOVERY} accept\n"
    );
    let from_host = format!(
        "    meta mark {PROBE_MARK:#x} accept\n    udp sport . udp dport {{ {DHCP_PORT} . 68, 547 . 546 }} accept\n    {NEIGHBOUR_DISCOVERY} accept\n"
    );
    // A packet between two guests passes both forward chains, and each can drop it.
    for (name, hook, priority, exemptions, target) in [
        ("guest_to_host", "input", PRIORITY, to_host.as_str(), "outbound"),
        ("host_to_guest", "output", PRIORITY, from_host.as_str(), "inbound"),
        ("from_guest", "forward", PRIORITY, "", "outbound"),
        ("to_guest", "forward", PRIORITY + 1, "", "inbound"),
    ] {
        let rules = format!(
            "    type filter hook {hook} priority {priority}; policy accept;\n{exemptions}    goto {target}\n"
        );
        table.add_chain(name, &rules);
    }
    table
}

/// Renders the rules that let the packets of known connections pass. A SYN always meets the rules, even if a stray
/// segment has left a conntrack entry for it.
fn known_connections(direction: FirewallDirection) -> String {
    let is_approved = match direction {
        FirewallDirection::In => String::new(),
        _ => format!("ct label & {UNAPPROVED_LABEL} != {UNAPPROVED_LABEL} "),
    };
    format!(
        "    {MID_STREAM} ct state established,related {is_approved}accept\n    meta l4proto != tcp ct state established,related accept\n"
    )
}

/// Adds the chains that drop and reject packets in one direction.
///
/// A host has no conntrack state for a guest that migrates in, so a segment from the middle of a connection meets
/// the rules as if it opened one. If they deny an inbound segment, it may still be the reply to a connection that
/// the guest has opened. It passes, since the guest discards it otherwise, but its label keeps it from opening the
/// way out. An outbound segment that they deny is dropped without a reset: the peer's next one may revive the
/// connection.
fn add_denial_chains(table: &mut Table, plan: &NetworkPlan, direction: FirewallDirection) {
    let name = direction_name(direction);
    let mid_stream = match direction {
        FirewallDirection::In => format!("    {MID_STREAM} ct label set {UNAPPROVED_LABEL} accept\n"),
        _ => format!("    {MID_STREAM} drop\n"),
    };
    let probe = takeover_probe_reply(plan, direction);
    table.add_chain(&format!("drop_{name}"), &format!("{mid_stream}{probe}    drop\n"));
    let reject = format!("{mid_stream}    meta l4proto tcp reject with tcp reset\n    reject\n");
    table.add_chain(&format!("reject_{name}"), &reject);
}

/// Answers the probe that another host sends before it takes an instance over. That host takes silence to mean that
/// the guest is down, and would start a second one while this host's agent is not running.
fn takeover_probe_reply(plan: &NetworkPlan, direction: FirewallDirection) -> String {
    let Some(mesh) = plan.topology.mesh.filter(|_| direction == FirewallDirection::In) else {
        return String::new();
    };
    let hosts = mesh_subnet(mesh.address);
    format!(
        "    iifname \"{MESH_INTERFACE}\" ip saddr {hosts}/24 tcp dport {GUEST_PROBE_PORT} reject with tcp reset\n"
    )
}

fn verdict(action: FirewallAction, direction: FirewallDirection) -> String {
    let name = direction_name(direction);
    match action {
        FirewallAction::Accept => "accept".to_owned(),
        FirewallAction::Reject => format!("goto reject_{name}"),
        FirewallAction::Drop | FirewallAction::Unknown => format!("goto drop_{name}"),
    }
}

/// Lets every host's load balancer reach a service member. Its health checks cannot be told from its clients'
/// connections, and a service replaces members that fail them.
fn health_check_exemption(nic: &Nic, direction: FirewallDirection) -> String {
    if direction != FirewallDirection::In || !nic.is_service_member || nic.forwards.is_empty() {
        return String::new();
    }
    let ports: Vec<String> = nic.forwards.iter().map(|port| port.guest.to_string()).collect();
    let (own_host, other_hosts) = (gateway(nic.address), mesh_subnet(nic.address));
    format!(
        "    ip saddr {{ {own_host}, {other_hosts}/24 }} tcp dport {{ {} }} accept\n",
        ports.join(", ")
    )
}

/// Lets the load balancers reach the ports that have a name. They have applied the rules to the real client already.
///
/// A port forward can give a client a host's address too, and nobody has judged that one. This host recognizes its own
/// translations, but not those of the virtual IP's holder, so the rules stay in effect for other hosts on such a port.
fn published_name_exemption(plan: &NetworkPlan, nic: &Nic, direction: FirewallDirection) -> String {
    if direction != FirewallDirection::In {
        return String::new();
    }
    let published = plan.topology.published_ports.iter();

    let mut rules = String::new();
    for (_, port) in published.filter(|(instance, _)| *instance == nic.instance) {
        let mut hosts = vec![gateway(nic.address).to_string()];
        if nic.virtual_ip_ports.iter().all(|forward| forward.guest != *port) {
            hosts.push(format!("{}/24", mesh_subnet(nic.address)));
        }

        let _ = writeln!(
            rules,
            "    ct status & dnat != dnat ip saddr {{ {} }} tcp dport {port} accept",
            hosts.join(", ")
        );
    }
    rules
}

/// The exceptions to the isolation between groups, for the built-in firewall's table.
#[derive(Debug, Default)]
pub struct GroupOpenings {
    pub sets: String,
    /// Rules for its forward chain.
    pub rules: String,
}

/// Renders an exception to the isolation for each inbound `accept` rule of a group that names a group as its
/// peer. Only administrators can set a group's rules; an instance's own rules never get an exception.
///
/// The connection must still pass the instance's rules in their order, so an earlier `drop` wins.
pub fn group_openings(plan: &NetworkPlan) -> GroupOpenings {
    let is_opening = |rule: &&FirewallRule| {
        rule.direction == FirewallDirection::In
            && rule.action == FirewallAction::Accept
            && rule.group.is_some()
    };
    let all = filtered_nics(plan).flat_map(|(_, policy)| policy.group.rules.iter().filter(is_opening));
    let groups = PeerGroups::new(plan, all);
    let mut rules = BTreeSet::new();
    for (nic, policy) in filtered_nics(plan) {
        for rule in policy.group.rules.iter().filter(is_opening) {
            for condition in conditions(rule, FirewallInterface::Pool, &groups) {
                // Anti-spoofing vouches for source addresses only on Millpond's own interfaces.
                let tap = tap_name(nic.address);
                rules.insert(format!(
                    "    iifname \"{INTERFACE_PREFIX}*\" oifname \"{tap}\" {condition}accept\n"
                ));
            }
        }
    }
    GroupOpenings {
        sets: groups.render_sets(),
        rules: rules.into_iter().collect(),
    }
}
