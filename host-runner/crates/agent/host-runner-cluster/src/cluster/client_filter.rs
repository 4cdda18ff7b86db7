//! An instance's firewall rules, as they apply to the clients of its published name.
//!
//! The instance sees only the load balancer's address, so that has to decide about the client's.

use api::{
    Firewall, FirewallAction, FirewallDirection, FirewallInterface, FirewallProtocol, FirewallRule, IpNetwork,
};
use serde::{Deserialize, Serialize};

/// The first rule that matches a client decides. A client that matches none is allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFilter(pub Vec<ClientRule>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRule {
    pub clients: Clients,
    pub is_allowed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Clients {
    All,
    /// The pool's own instances.
    Instances,
    /// In CIDR notation.
    Network(String),
}

impl ClientFilter {
    /// Derives the filter for a TCP port, in the order of the instance's firewall.
    pub fn new(group: Option<&Firewall>, own: &Firewall, port: u16) -> Self {
        let firewalls = || group.into_iter().chain([own]);
        let matching = firewalls()
            .flat_map(|firewall| &firewall.rules)
            .filter(|rule| covers(rule, port));
        let mut rules: Vec<_> = matching.filter_map(ClientRule::new).collect();

        if firewalls().any(|firewall| firewall.inbound_policy != FirewallAction::Accept) {
            rules.extend(Self::deny_all().0);
        }

        if rules.iter().all(|rule| rule.is_allowed) {
            rules.clear();
        }
        Self(rules)
    }

    /// Records are stored unchecked, and these end up in HAProxy's configuration.
    pub fn is_valid(&self) -> bool {
        self.0.iter().all(|rule| match &rule.clients {
            Clients::Network(text) => text.parse().is_ok_and(IpNetwork::is_ipv4),
            Clients::All | Clients::Instances => true,
        })
    }

    pub fn deny_all() -> Self {
        Self(vec![ClientRule {
            clients: Clients::All,
            is_allowed: false,
        }])
    }
}

impl ClientRule {
    /// Returns `None` for a rule that matches no client of a name.
    fn new(rule: &FirewallRule) -> Option<Self> {
        let is_allowed = rule.action == FirewallAction::Accept;

        let clients = match (rule.network().ok()?, &rule.group) {
            (Some(network), _) => Clients::Network(network.is_ipv4().then(|| network.to_string())?),
            // The load balancer does not know the groups' addresses, so it errs on the side of refusing.
            (None, Some(_)) => (!is_allowed).then_some(Clients::Instances)?,
            (None, None) => Clients::All,
        };
        Some(Self { clients, is_allowed })
    }
}

fn covers(rule: &FirewallRule, port: u16) -> bool {
    let is_inbound = rule.enabled && rule.direction == FirewallDirection::In;
    let is_on_pool_network = rule
        .interface
        .is_none_or(|interface| interface == FirewallInterface::Pool);
    let is_tcp = rule
        .protocol
        .is_none_or(|protocol| protocol == FirewallProtocol::Tcp);
    let has_port = rule
        .port_ranges()
        .is_ok_and(|ranges| ranges.is_empty() || ranges.iter().any(|range| range.contains(&port)));

    is_inbound && is_on_pool_network && is_tcp && has_port
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn filter_has_the_rules_of_its_port_with_the_group_first() {
        let firewall = |value| serde_json::from_value::<Firewall>(value).unwrap();
        let group = firewall(json!({"inbound_policy": "drop", "rules": [
            {"direction": "in", "action": "reject", "group": "guests"},
            {"direction": "in", "action": "accept", "group": "web"},
        ]}));
        let own = firewall(json!({"rules": [
            {"direction": "out", "action": "drop"},
            {"direction": "in", "action": "drop", "enabled": false},
            {"direction": "in", "action": "drop", "interface": "lan"},
            {"direction": "in", "action": "drop", "protocol": "udp"},
            {"direction": "in", "action": "drop", "protocol": "tcp", "ports": "22"},
            {"direction": "in", "action": "drop", "cidr": "fd00::/8"},
            {"direction": "in", "action": "accept", "protocol": "tcp", "ports": "70-90", "cidr": "192.168.1.0/24"},
        ]}));

        let expected = json!([
            {"clients": "instances", "is_allowed": false},
            {"clients": {"network": "192.168.1.0/24"}, "is_allowed": true},
            {"clients": "all", "is_allowed": false},
        ]);
        assert_eq!(json!(ClientFilter::new(Some(&group), &own, 80)), expected);
        assert_eq!(ClientFilter::new(None, &own, 80), ClientFilter::default());
    }
}
