//! Firewall rules of instances and of groups.
//!
//! A new connection is compared with the rules of the instance's group, then with the instance's own. The first
//! rule that matches decides. If none does, the instance's policy applies, or the group's if the instance's is
//! `accept`.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use utoipa::ToSchema;

use super::{ChangedObject, Field, FieldVersions, InstanceSpec, MergedByField, Timestamp};

/// Maximum number of rules of one instance or one group.
pub const FIREWALL_RULES_MAX: usize = 64;
/// Maximum number of ports and port ranges in one rule.
pub const FIREWALL_PORT_RANGES_MAX: usize = 16;
/// Maximum length of a rule's comment, in characters.
pub const FIREWALL_COMMENT_CHARS_MAX: usize = 100;
/// Maximum number of groups that have rules.
pub const FIREWALL_GROUPS_MAX: usize = 200;

/// The firewall rules and default policies of an instance or a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct Firewall {
    /// What happens to an inbound connection that no rule matches. Defaults to `accept`.
    pub inbound_policy: FirewallAction,
    /// What happens to an outbound connection that no rule matches. Defaults to `accept`.
    pub outbound_policy: FirewallAction,
    /// The rules, at most 64. The first one that matches decides.
    pub rules: Vec<FirewallRule>,
    /// The directions whose policy the instance's owner has set, and may therefore change. The agent maintains it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<FirewallDirection>>", optional)]
    pub owner_policies: Vec<FirewallDirection>,
}

static NO_FIREWALL: Firewall = Firewall {
    inbound_policy: FirewallAction::Accept,
    outbound_policy: FirewallAction::Accept,
    rules: Vec::new(),
    owner_policies: Vec::new(),
};

impl Firewall {
    /// Returns whether there are no rules, and both policies are `accept`.
    pub fn is_default(&self) -> bool {
        *self == NO_FIREWALL
    }

    /// Returns whether there is anything to enforce: an enabled rule, or a policy other than `accept`.
    pub fn is_active(&self) -> bool {
        self.inbound_policy != FirewallAction::Accept
            || self.outbound_policy != FirewallAction::Accept
            || self.rules.iter().any(|rule| rule.enabled)
    }

    /// Returns the same rules and policies without the marks of what an owner has set.
    #[must_use]
    pub fn without_authors(&self) -> Self {
        let mut firewall = self.clone();
        firewall.owner_policies.clear();
        for rule in &mut firewall.rules {
            rule.by_owner = false;
        }
        firewall
    }

    /// Returns the policy for one direction.
    pub fn policy(&self, direction: FirewallDirection) -> FirewallAction {
        match direction {
            FirewallDirection::In => self.inbound_policy,
            FirewallDirection::Out => self.outbound_policy,
            FirewallDirection::Unknown => FirewallAction::Unknown,
        }
    }
}

impl InstanceSpec {
    /// Returns the instance's own firewall rules, which may be none.
    pub fn firewall(&self) -> &Firewall {
        self.firewall.as_deref().unwrap_or(&NO_FIREWALL)
    }
}

/// One firewall rule. It matches a connection that meets all of its conditions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct FirewallRule {
    /// Whether the rule applies to connections to the instance or from it.
    pub direction: FirewallDirection,
    /// What happens to a connection that matches.
    pub action: FirewallAction,
    /// Protocol. Defaults to any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub protocol: Option<FirewallProtocol>,
    /// Destination ports and port ranges, such as `22,8000-8100`. Requires the protocol `tcp` or `udp`. For a
    /// port forward, this is the guest port. Defaults to all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ports: Option<String>,
    /// The peer's IPv4 or IPv6 address or network, such as `192.168.1.0/24`. The peer is the source of an
    /// inbound connection and the destination of an outbound one. Defaults to any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub cidr: Option<String>,
    /// The peer's group, as an alternative to `cidr`. Matches the pool addresses of that group's instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub group: Option<String>,
    /// Restricts the rule to one kind of network interface. Defaults to both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub interface: Option<FirewallInterface>,
    /// Free-form comment: one line of at most 100 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub comment: Option<String>,
    /// Whether the rule is in effect. Defaults to `true`.
    #[serde(default = "enabled_by_default")]
    #[schema(required = false)]
    pub enabled: bool,
    /// Whether the instance's owner has set the rule, and may therefore change it. The agent maintains it, and keeps
    /// such rules after all others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub by_owner: bool,
}

fn enabled_by_default() -> bool {
    true
}

impl FirewallRule {
    /// Creates an enabled rule that matches every connection in one direction.
    pub fn new(direction: FirewallDirection, action: FirewallAction) -> Self {
        Self {
            direction,
            action,
            protocol: None,
            ports: None,
            cidr: None,
            group: None,
            interface: None,
            comment: None,
            enabled: true,
            by_owner: false,
        }
    }

    /// Parses [`ports`](Self::ports). An empty list stands for all ports.
    ///
    /// # Errors
    /// Fails unless the text is a comma-separated list of ports and ascending ranges.
    pub fn port_ranges(&self) -> Result<Vec<RangeInclusive<u16>>, FirewallSyntaxError> {
        let Some(text) = &self.ports else {
            return Ok(Vec::new());
        };
        let port = |text: &str| text.trim().parse::<u16>().ok().filter(|port| *port != 0);
        let range = |item: &str| {
            let (first, last) = item.split_once('-').unwrap_or((item, item));
            Some(port(first)?..=port(last)?).filter(|range| !range.is_empty())
        };
        // The longest item is `65534-65535, `.
        let is_bounded = text.len() <= 13 * FIREWALL_PORT_RANGES_MAX
            && text.split(',').count() <= FIREWALL_PORT_RANGES_MAX;
        if !is_bounded {
            return Err(FirewallSyntaxError::TooManyPorts);
        }
        let ranges: Option<Vec<_>> = text.split(',').map(range).collect();
        ranges.ok_or(FirewallSyntaxError::Ports)
    }

    /// Parses [`cidr`](Self::cidr).
    ///
    /// # Errors
    /// Fails unless the text is an IP address or a network in CIDR notation.
    pub fn network(&self) -> Result<Option<IpNetwork>, FirewallSyntaxError> {
        self.cidr.as_deref().map(str::parse).transpose()
    }
}

/// The direction of a connection, as seen from the instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum FirewallDirection {
    /// The peer connects to the instance.
    In,
    /// The instance connects to the peer.
    Out,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// What the firewall does with a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum FirewallAction {
    /// Lets the connection and its replies pass.
    #[default]
    Accept,
    /// Discards the packet, so that the sender times out.
    Drop,
    /// Tells the sender that the connection is refused. On a LAN interface, this is the same as `drop`.
    Reject,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A protocol that a rule can match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum FirewallProtocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// ICMP for IPv4 and for IPv6, such as ping.
    Icmp,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A kind of network interface that rules apply to. Interfaces on isolated networks are never filtered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum FirewallInterface {
    /// The interface on the pool network, which also carries the port forwards.
    Pool,
    /// The interfaces on the LAN.
    Lan,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An IPv4 or IPv6 network. A single address is a network with the longest prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IpNetwork {
    address: IpAddr,
    prefix_len: u8,
}

impl From<IpAddr> for IpNetwork {
    fn from(address: IpAddr) -> Self {
        Self::around(address, u8::MAX)
    }
}

impl IpNetwork {
    /// Returns the network of this size that has `address`. A prefix that is too long stands for the address alone.
    pub fn around(address: IpAddr, prefix_len: u8) -> Self {
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix_len = prefix_len.min(bits);
        let host_bits = u32::from(bits - prefix_len);

        let address = match address {
            IpAddr::V4(address) => {
                IpAddr::V4((address.to_bits() & u32::MAX.checked_shl(host_bits).unwrap_or(0)).into())
            }
            IpAddr::V6(address) => {
                IpAddr::V6((address.to_bits() & u128::MAX.checked_shl(host_bits).unwrap_or(0)).into())
            }
        };
        Self { address, prefix_len }
    }

    /// Returns whether all addresses of `other` are in this network.
    pub fn includes(self, other: Self) -> bool {
        self.prefix_len <= other.prefix_len && Self::around(other.address, self.prefix_len) == self
    }

    /// Returns the network's address if it has no other.
    pub fn single_address(self) -> Option<IpAddr> {
        let bits = if self.is_ipv4() { 32 } else { 128 };
        (self.prefix_len == bits).then_some(self.address)
    }

    /// Returns whether this is an IPv4 network.
    pub fn is_ipv4(self) -> bool {
        self.address.is_ipv4()
    }
}

impl FromStr for IpNetwork {
    type Err = FirewallSyntaxError;

    fn from_str(text: &str) -> Result<Self, FirewallSyntaxError> {
        let (address, prefix_len) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
        let address: IpAddr = address.parse().map_err(|_| FirewallSyntaxError::Network)?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix_len = prefix_len.map_or(Some(bits), |text| text.parse().ok().filter(|_| text.len() <= 3));
        let prefix_len: u8 = (prefix_len.filter(|len| *len <= bits)).ok_or(FirewallSyntaxError::Network)?;
        let parsed = Self::around(address, prefix_len);
        // The user meant either the address or its network, and the difference matters.
        if parsed.address != address {
            return Err(FirewallSyntaxError::HostBits {
                address,
                network: parsed,
            });
        }
        Ok(parsed)
    }
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix_len)
    }
}

/// The ports or the network of a rule cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FirewallSyntaxError {
    /// The ports are not a list of ports and ranges.
    #[error("expected ports from 1 to 65535 and ascending ranges, such as 22,8000-8100")]
    Ports,
    /// The list of ports is too long.
    #[error("a rule has at most {FIREWALL_PORT_RANGES_MAX} ports and ranges; split it")]
    TooManyPorts,
    /// The text is not an address or a network.
    #[error("expected an IP address or a network, such as 192.168.1.0/24 or 2001:db8::/32")]
    Network,
    /// The address has bits set beyond the prefix.
    #[error("the address is not the start of its network; use {network} for the network, or {address} alone")]
    HostBits {
        /// The address as given.
        address: IpAddr,
        /// The network that contains it.
        network: IpNetwork,
    },
}

/// Body of `PUT /v1/instances/{id}/firewall` and `PUT /v1/firewall-groups/{group}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetFirewall {
    /// The new rules and policies. `{}` removes them all.
    pub firewall: Firewall,
    /// The rules and policies that the change is based on. If present, the request fails with
    /// `conflicting_spec` if someone else has changed them since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub replaces: Option<Firewall>,
}

impl SetFirewall {
    /// Returns whether the request may overwrite `current`. Repeating a request that has succeeded is allowed.
    pub fn may_replace(&self, current: &Firewall) -> bool {
        // A client need not know who has set each rule.
        let is_current = |firewall: &Firewall| firewall.without_authors() == current.without_authors();
        is_current(&self.firewall) || self.replaces.as_ref().is_none_or(is_current)
    }
}

/// The rules of a group, which apply to all of its instances ahead of their own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct GroupFirewall {
    /// Name of the group.
    pub group: String,
    /// The rules and policies. They are the defaults if the group's rules were removed.
    pub firewall: Firewall,
    /// When they last changed.
    pub changed_at: Timestamp,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(skip)]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

impl MergedByField for GroupFirewall {
    type Settings = Firewall;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[
            Field::REST,
            Field::at("/inbound_policy").ranked_by(policy_strictness),
            Field::at("/outbound_policy").ranked_by(policy_strictness),
            Field::list("/rules").ranked_by(rule_strictness),
        ];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        self.firewall.clone()
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        self.firewall = settings;
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::GroupFirewall, self.group.clone())
    }

    fn whole_version(&self) -> i64 {
        self.changed_at.unix_ms()
    }

    fn raise_version(&mut self) {
        self.changed_at = self.changed_at.next();
    }

    fn rank(&self) -> impl Ord {
        (self.changed_at, serde_json::to_string(&self.firewall).ok())
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }

    fn is_within_limits(&self) -> bool {
        self.firewall.rules.len() <= FIREWALL_RULES_MAX
    }
}

fn policy_strictness(action: &Value) -> i64 {
    i64::from(*action != "accept")
}

/// A rule that is removed or disabled admits less than one that accepts, and more than one that refuses.
fn rule_strictness(rule: &Value) -> i64 {
    match FirewallRule::deserialize(rule).ok().filter(|rule| rule.enabled) {
        Some(rule) if rule.action == FirewallAction::Accept => 0,
        None => 1,
        Some(_) => 2,
    }
}

/// Response of `PUT /v1/firewall-groups/{group}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SavedGroupFirewall {
    /// The stored version.
    pub saved: GroupFirewall,
    /// Names of the pool's hosts that have not confirmed it: they are unreachable, or outside the cluster
    /// network.
    pub unconfirmed_hosts: Vec<String>,
}

/// Whether an instance's rules are in effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum FirewallState {
    /// Neither the instance nor its group has anything to enforce.
    Inactive,
    /// The instance is not running. The rules apply from its next start.
    Stopped,
    /// The rules are in effect.
    Enforced,
    /// The instance is running without some or all of its rules; see `problem`.
    NotEnforced,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// How often rules matched, since the instance started on this host. A connection counts once if it is accepted,
/// and once per attempt otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct FirewallHits {
    /// For each of the group's rules, in order.
    #[ts(type = "number[]")]
    pub group_rules: Vec<u64>,
    /// For each of the instance's rules, in order.
    #[ts(type = "number[]")]
    pub rules: Vec<u64>,
    /// For inbound connections that no rule matched.
    #[ts(type = "number")]
    pub inbound_policy: u64,
    /// For outbound connections that no rule matched.
    #[ts(type = "number")]
    pub outbound_policy: u64,
}

/// Response of `GET` and `PUT /v1/instances/{id}/firewall`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct FirewallStatus {
    /// The instance's own rules and policies.
    pub firewall: Firewall,
    /// Those of its group, as its host knows them. Absent if the group has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub group: Option<GroupFirewall>,
    /// Whether they are in effect.
    pub state: FirewallState,
    /// The cause and the remedy, in the state `not_enforced`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<String>,
    /// Hit counters. Present only in the state `enforced`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub hits: Option<FirewallHits>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(text: &str) -> Result<Vec<RangeInclusive<u16>>, FirewallSyntaxError> {
        let rule = FirewallRule {
            ports: Some(text.to_owned()),
            ..FirewallRule::new(FirewallDirection::In, FirewallAction::Accept)
        };
        rule.port_ranges()
    }

    #[test]
    fn firewall_ports_are_numbers_and_ascending_ranges() {
        assert_eq!(ports("22, 8000-8100"), Ok(vec![22..=22, 8000..=8100]));
        for invalid in ["", "0", "65536", "22,", "9-8", "1-2-3", "ssh", "22 accept"] {
            assert_eq!(ports(invalid), Err(FirewallSyntaxError::Ports), "{invalid}");
        }
        assert_eq!(
            ports(&["1"; 17].join(",")),
            Err(FirewallSyntaxError::TooManyPorts)
        );
    }

    #[test]
    fn firewall_network_must_have_no_host_bits() {
        let parse = |text: &str| text.parse::<IpNetwork>().map(|network| network.to_string());
        for (text, parsed) in [
            ("192.0.2.7", "192.0.2.7/32"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("::/0", "::/0"),
            ("2001:DB8::/32", "2001:db8::/32"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(parsed));
        }
        for invalid in [
            "",
            "web",
            "192.0.2.0/33",
            "::/129",
            "192.0.2.0/",
            "192.0.2.0/24 drop",
        ] {
            assert_eq!(parse(invalid), Err(FirewallSyntaxError::Network), "{invalid}");
        }
        let error = parse("192.0.2.7/24").unwrap_err().to_string();
        assert!(error.contains("use 192.0.2.0/24 for the network"), "{error}");
    }
}
