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
use crate::network::{NetworkPlan, Nic};

/// The mark (`SO_MARK`) of the agent's readiness probes, which the rules do not apply to.
pub const PROBE_MARK: u32 = 0x706f_6e64;
/// After the built-in isolation, so that a rule neither counts nor answers a packet that isolation drops.
const PRIORITY: i32 = 10;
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
    table.add_chain(
        "refuse",
        "    meta l4proto tcp reject with tcp reset\n    reject\n",
    );
    // A host has no conntrack state for a guest that migrates in, so TCP is filtered by its first packet. That
    // packet always meets the rules, even if an earlier stray segment has left a conntrack entry.
    let ongoing = "    tcp flags & (syn | ack) != syn accept\n    meta l4proto != tcp ct state established,related accept\n";
    for (direction, device) in [
        (FirewallDirection::In, "oifname"),
        (FirewallDirection::Out, "iifname"),
    ] {
        let name = direction_name(direction);
        let mut dispatch = format!("    {device} != \"{INTERFACE_PREFIX}*\" accept\n{ongoing}");
        for (nic, policy) in filtered_nics(plan) {
            let chain = format!("{name}_{}", nic.instance.simple());
            let mut rules = health_check_exemption(nic, direction);
            rules += &table.render_policy(policy, (FirewallInterface::Pool, direction), &groups, verdict);
            table.add_chain(&chain, &rules);
            let _ = writeln!(
                dispatch,
                "    {device} \"{}\" goto {chain}",
                tap_name(nic.address)
            );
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

fn verdict(action: FirewallAction) -> String {
    let verdict = match action {
        FirewallAction::Accept => "accept",
        FirewallAction::Reject => "goto refuse",
        FirewallAction::Drop | FirewallAction::Unknown => "drop",
    };
    verdict.to_owned()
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
