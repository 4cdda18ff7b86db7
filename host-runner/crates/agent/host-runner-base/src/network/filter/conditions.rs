//! Translates the conditions of a rule into nftables expressions.
//!
//! No text of a rule is ever copied into a script: ports and networks are parsed and printed again, groups
//! become numbered sets, and comments are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use api::{FirewallAction, FirewallDirection, FirewallInterface, FirewallProtocol, FirewallRule};

use crate::network::NetworkPlan;

/// The pool addresses of the groups that rules name as their peer.
#[derive(Debug, Default)]
pub struct PeerGroups<'a>(BTreeMap<&'a str, BTreeSet<IpAddr>>);

impl<'a> PeerGroups<'a> {
    /// Collects the members, on all hosts, of the groups that `rules` name.
    pub fn new(plan: &'a NetworkPlan, rules: impl Iterator<Item = &'a FirewallRule>) -> Self {
        let names = rules.filter_map(|rule| rule.group.as_deref());
        let mut groups: BTreeMap<&str, BTreeSet<IpAddr>> =
            names.map(|name| (name, BTreeSet::new())).collect();
        let local = plan.active_nics().map(|nic| (&nic.group, nic.address, nic.ipv6));
        let remote = plan.topology.remote_instances.iter();
        let remote = remote.map(|remote| (&remote.group, remote.address, remote.ipv6));
        for (group, ipv4, ipv6) in local.chain(remote) {
            if let Some(members) = group.as_deref().and_then(|name| groups.get_mut(name)) {
                members.insert(ipv4.into());
                members.extend(ipv6.map(IpAddr::from));
            }
        }
        Self(groups)
    }

    /// Renders an IPv4 and an IPv6 set for each group.
    pub fn render_sets(&self) -> String {
        let mut sets = String::new();
        for (number, members) in self.0.values().enumerate() {
            for version in [4, 6] {
                let addresses = members
                    .iter()
                    .filter(|address| address.is_ipv4() == (version == 4));
                let addresses: Vec<String> = addresses.map(ToString::to_string).collect();
                // Writing to a String cannot fail.
                let _ = writeln!(
                    sets,
                    "  set members{version}_{number} {{\n    type ipv{version}_addr"
                );
                if !addresses.is_empty() {
                    let _ = writeln!(sets, "    elements = {{ {} }}", addresses.join(", "));
                }
                sets.push_str("  }\n");
            }
        }
        sets
    }

    fn number(&self, group: &str) -> Option<usize> {
        self.0.keys().position(|name| *name == group)
    }
}

/// Returns the alternative conditions under which `rule` matches on one kind of interface. There are none if
/// it does not apply there.
pub fn conditions(rule: &FirewallRule, interface: FirewallInterface, groups: &PeerGroups<'_>) -> Vec<String> {
    // Any device on the LAN can send from a pool address, so such an address proves nothing there.
    let is_group_on_lan = rule.group.is_some() && interface == FirewallInterface::Lan;
    if !rule.enabled || is_group_on_lan || rule.interface.is_some_and(|only| only != interface) {
        return Vec::new();
    }
    match (peer_conditions(rule, groups), protocol_condition(rule)) {
        (Some(peers), Some(protocol)) => peers.into_iter().map(|peer| peer + &protocol).collect(),
        // Validation rejects such a rule. Should one get here, it must let nothing more pass.
        _ if rule.action == FirewallAction::Accept => Vec::new(),
        _ => vec![String::new()],
    }
}

fn peer_conditions(rule: &FirewallRule, groups: &PeerGroups<'_>) -> Option<Vec<String>> {
    let field = if rule.direction == FirewallDirection::In {
        "saddr"
    } else {
        "daddr"
    };
    // Without `meta protocol`, nft would check the Ethernet header, and miss frames with a VLAN tag.
    let condition = |family: &str, peer: String| format!("meta protocol {family} {family} {field} {peer} ");
    if let Some(group) = &rule.group {
        let number = groups.number(group)?;
        return Some(vec![
            condition("ip", format!("@members4_{number}")),
            condition("ip6", format!("@members6_{number}")),
        ]);
    }
    Some(vec![match rule.network().ok()? {
        Some(network) => condition(if network.is_ipv4() { "ip" } else { "ip6" }, network.to_string()),
        None => String::new(),
    }])
}

fn protocol_condition(rule: &FirewallRule) -> Option<String> {
    let ranges = merge(rule.port_ranges().ok()?);
    let protocol = match rule.protocol {
        Some(FirewallProtocol::Tcp) => "tcp",
        Some(FirewallProtocol::Udp) => "udp",
        Some(FirewallProtocol::Icmp) if ranges.is_empty() => "{ icmp, icmpv6 }",
        None if ranges.is_empty() => return Some(String::new()),
        _ => return None,
    };
    if ranges.is_empty() {
        return Some(format!("meta l4proto {protocol} "));
    }
    let render = |range: &RangeInclusive<u16>| match (range.start(), range.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    };
    let ranges: Vec<String> = ranges.iter().map(render).collect();
    Some(format!("{protocol} dport {{ {} }} ", ranges.join(", ")))
}

/// Joins overlapping ranges, which some versions of nft reject.
fn merge(mut ranges: Vec<RangeInclusive<u16>>) -> Vec<RangeInclusive<u16>> {
    ranges.sort_by_key(|range| *range.start());
    let mut merged: Vec<RangeInclusive<u16>> = Vec::new();
    for range in ranges {
        match merged.last_mut() {
            Some(last) if range.start() <= last.end() => *last = *last.start()..=*last.end().max(range.end()),
            _ => merged.push(range),
        }
    }
    merged
}
