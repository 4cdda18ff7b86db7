//! Ingress gateways: hosts with a public address that forward TCP ports into a pool.
//!
//! This module derives a gateway's configuration from the cluster configuration, and merges the gateway lists
//! of different hosts. It performs no I/O.
//!
//! A gateway is rented and may change hands at any time, so it is untrusted. It receives only what it needs
//! to route packets, and the pool's hosts decide for themselves which packets to accept.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use uuid::Uuid;

use crate::{
    Author, ClusterConfig, HostInfo, INGRESS_GATEWAYS_MAX, IngressBackend, IngressConfig, IngressGateway,
    MEMBER_ADDRESSES_MAX, MergedByField, POOL_TEXT_CHARS_MAX, merge_copies,
};

/// Third octet of the hosts' addresses on the cluster network. Never assigned as a host number.
pub const HOST_SUBNET_OCTET: u8 = 255;
/// Third octet of the ingress gateways' addresses. The first address of this subnet is the instances' default
/// gateway.
pub const INGRESS_SUBNET_OCTET: u8 = 0;

/// Valid gateway numbers.
const GATEWAY_NUMBERS: std::ops::RangeInclusive<u32> = 2..=254;
/// Maximum number of gateway entries, including disabled ones.
const ENTRIES_MAX: usize = 8 * INGRESS_GATEWAYS_MAX;

impl ClusterConfig {
    /// Returns the ingress gateways that are enabled.
    pub fn enabled_gateways(&self) -> impl Iterator<Item = &IngressGateway> {
        self.doors.iter().filter(|gateway| !gateway.closed)
    }

    /// Builds an address on the cluster network from its last two octets.
    fn cluster_address(&self, subnet: u8, number: u32) -> Option<Ipv4Addr> {
        let network: Ipv4Addr = self.ipv4.strip_suffix("/16")?.parse().ok()?;
        let [first_octet, second_octet, ..] = network.octets();
        Some(Ipv4Addr::new(
            first_octet,
            second_octet,
            subnet,
            u8::try_from(number).ok()?,
        ))
    }

    /// Returns the cluster network address of the gateway with this number.
    pub fn gateway_address(&self, number: u32) -> Option<Ipv4Addr> {
        self.cluster_address(INGRESS_SUBNET_OCTET, number)
    }

    /// Returns the number of the gateway on this host, or the first free number if the host is not a gateway.
    pub fn gateway_number(&self, host: Uuid) -> Option<u32> {
        let mut enabled = self.enabled_gateways();
        if let Some(existing) = enabled.find(|gateway| gateway.machine == host) {
            return Some(existing.number);
        }
        let taken: BTreeSet<u32> = self.enabled_gateways().map(|gateway| gateway.number).collect();
        GATEWAY_NUMBERS.into_iter().find(|number| !taken.contains(number))
    }

    /// Returns a copy with the gateway's entry added or replaced.
    #[must_use]
    pub fn with_gateway(&self, gateway: IngressGateway) -> Self {
        let mut gateways = self.doors.clone();
        gateways.retain(|other| other.machine != gateway.machine);
        gateways.push(gateway);
        Self {
            doors: assign_unique_numbers(gateways),
            ..self.clone()
        }
    }

    /// [Records](MergedByField::record_edit) how each gateway has changed since `before`.
    #[must_use]
    pub fn with_gateway_edits(mut self, before: &Self, author: Author) -> Self {
        for gateway in &mut self.doors {
            let previous = before
                .doors
                .iter()
                .find(|previous| previous.machine == gateway.machine);
            gateway.record_if_edited(previous, author);
        }
        self
    }

    /// Returns a copy in which ingress ports that targeted instance `from` target its replacement `to`.
    #[must_use]
    pub fn with_ingress_retargeted(&self, from: Uuid, to: Uuid) -> Self {
        let mut pool = self.clone();
        let targets_old =
            |gateway: &&mut IngressGateway| gateway.ports.iter().any(|port| port.leads_to == from);
        for gateway in pool.doors.iter_mut().filter(targets_old) {
            gateway.generation = gateway.generation.saturating_add(1);
            for port in gateway.ports.iter_mut().filter(|port| port.leads_to == from) {
                port.leads_to = to;
            }
        }
        pool
    }

    /// Returns the complete configuration of a gateway: the hosts on the cluster network and the ports to
    /// listen on.
    pub fn ingress_config(&self, host: Uuid) -> Option<IngressConfig> {
        let number = self.gateway_number(host)?;
        let existing = self.enabled_gateways().find(|gateway| gateway.machine == host);
        let hosts = self.active_members().filter_map(|member| {
            Some(IngressBackend {
                machine: member.machine,
                address: self.cluster_address(HOST_SUBNET_OCTET, member.number)?,
                key: member.link.as_ref()?.key.clone(),
            })
        });
        Some(IngressConfig {
            address: self.gateway_address(number)?,
            machines: hosts.collect(),
            ports: existing.map_or_else(Vec::new, |gateway| {
                gateway.ports.iter().map(|port| port.port).collect()
            }),
        })
    }
}

impl HostInfo {
    /// Returns the addresses at which a pool's hosts can reach this host as their gateway: `ssh_endpoint`, then its
    /// public IPv4 addresses.
    pub fn gateway_endpoints(&self, ssh_endpoint: Option<String>) -> Vec<String> {
        let is_public = |address: &&IpAddr| match address {
            IpAddr::V4(address) => {
                !address.is_private() && !address.is_loopback() && !address.is_link_local()
            }
            IpAddr::V6(_) => false,
        };
        let public_addresses = self.addresses.iter().filter(is_public).map(IpAddr::to_string);
        let mut seen = BTreeSet::new();
        let endpoints = ssh_endpoint.into_iter().chain(public_addresses);
        endpoints
            .filter(|endpoint| seen.insert(endpoint.clone()))
            .collect()
    }
}

/// Merges two gateway lists.
pub(crate) fn merge(ours: &[IngressGateway], theirs: &[IngressGateway]) -> Vec<IngressGateway> {
    let copies = ours.iter().chain(theirs).cloned();
    assign_unique_numbers(merge_copies(
        copies,
        |gateway| gateway.machine,
        IngressGateway::merged,
    ))
}

/// Sorts the gateways and renumbers enabled ones whose number is invalid or already taken.
fn assign_unique_numbers(mut gateways: Vec<IngressGateway>) -> Vec<IngressGateway> {
    gateways.sort_by_key(|gateway| gateway.machine);
    let mut taken = BTreeSet::new();
    let mut needs_number = Vec::new();
    for (index, gateway) in gateways.iter().enumerate().filter(|(_, gateway)| !gateway.closed) {
        if !GATEWAY_NUMBERS.contains(&gateway.number) || !taken.insert(gateway.number) {
            needs_number.push(index);
        }
    }
    for index in needs_number {
        let free = GATEWAY_NUMBERS.into_iter().find(|number| !taken.contains(number));
        if let (Some(gateway), Some(free)) = (gateways.get_mut(index), free) {
            taken.insert(free);
            (gateway.number, gateway.generation) = (free, gateway.generation.saturating_add(1));
        }
    }
    gateways
}

/// Validates a gateway list from an untrusted source.
pub(crate) fn validate(gateways: &[IngressGateway]) -> Result<(), &'static str> {
    let is_valid_text = |text: &str| {
        !text.trim().is_empty()
            && text.chars().count() <= POOL_TEXT_CHARS_MAX
            && !text.chars().any(char::is_control)
    };
    let is_valid = |gateway: &IngressGateway| {
        is_valid_text(&gateway.name)
            && gateway.key.len() == 44
            && gateway.key.is_ascii()
            && gateway.hosts.len() <= MEMBER_ADDRESSES_MAX
            && gateway.hosts.iter().all(|host| is_valid_text(host))
            && gateway.is_within_limits()
            && gateway.ports.iter().all(|port| port.port != 0 && port.guest != 0)
    };
    let enabled = gateways.iter().filter(|gateway| !gateway.closed).count();
    if enabled > INGRESS_GATEWAYS_MAX || gateways.len() > ENTRIES_MAX {
        return Err("the pool has too many ingress gateways");
    }
    if !gateways.iter().all(is_valid) {
        return Err(
            "an ingress gateway has an invalid name, key or address, too many ports, or a duplicate port",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::JoiningHost;
    use crate::{ChangedObject, IngressPort, PeerConfig, PoolMember, Timestamp};

    fn test_gateway(host: u128, generation: u32, number: u32) -> IngressGateway {
        IngressGateway {
            machine: Uuid::from_u128(host),
            generation,
            closed: false,
            number,
            name: "gate".to_owned(),
            key: "k".repeat(44),
            port: 7766,
            hosts: vec!["203.0.113.9".to_owned()],
            ports: vec![IngressPort {
                port: 443,
                leads_to: Uuid::from_u128(7),
                guest: 80,
            }],
            field_versions: None,
        }
    }

    fn pool() -> ClusterConfig {
        let empty = ClusterConfig {
            id: Uuid::from_u128(1),
            generation: 1,
            name: "pond".to_owned(),
            ipv4: "10.77.0.0/16".to_owned(),
            ipv6: "fd4c:91aa:7b20::/48".to_owned(),
            members: Vec::new(),
            store: None,
            doors: Vec::new(),
            upkeep: None,
            tokens: Vec::new(),
        };
        let joining = |host| JoiningHost {
            machine: Uuid::from_u128(host),
            name: "atlas".to_owned(),
            address: None,
        };
        let at = Timestamp::from_unix_ms(0).expect("valid timestamp");
        let both = empty.with_host(&joining(1), at).with_host(&joining(2), at);
        let peer = PoolMember {
            link: Some(PeerConfig {
                key: "m".repeat(44),
                certificate: "0".repeat(64),
                port: 7766,
                hosts: Vec::new(),
                store_certificate: None,
            }),
            ..both.member(Uuid::from_u128(2)).expect("host is a member").clone()
        };
        both.with_member(peer)
    }

    #[test]
    fn gateway_config_lists_only_cluster_network_hosts() {
        let config = pool()
            .with_gateway(test_gateway(9, 1, 2))
            .ingress_config(Uuid::from_u128(9));
        let config = config.expect("gateway has a configuration");
        assert_eq!(config.address, Ipv4Addr::new(10, 77, 0, 2));
        assert_eq!(config.ports, [443]);
        let [host] = config.machines.as_slice() else {
            panic!("{config:?}");
        };
        assert_eq!(host.address, Ipv4Addr::new(10, 77, 255, 2));
        assert_eq!(host.key, "m".repeat(44));
    }

    #[test]
    fn concurrently_added_gateways_get_distinct_numbers() {
        let (ours, theirs) = (
            pool().with_gateway(test_gateway(8, 1, 2)),
            pool().with_gateway(test_gateway(9, 1, 2)),
        );
        let both = ours.merged(&theirs);
        assert_eq!(both, theirs.merged(&ours));
        let numbers: Vec<u32> = both.enabled_gateways().map(|gateway| gateway.number).collect();
        assert_eq!(numbers, [2, 3]);
        assert_eq!(both.merged(&ours), both, "merging again must change nothing");
        let disabled = IngressGateway {
            closed: true,
            ..test_gateway(8, 2, 2)
        };
        let after = both.with_gateway(disabled);
        assert_eq!(both.merged(&after).enabled_gateways().count(), 1);
    }

    #[test]
    fn simultaneous_changes_of_a_gateway_hold_or_are_reported() {
        let before = pool().with_gateway(test_gateway(8, 1, 2));
        let edit = |host, change: &dyn Fn(&mut IngressGateway)| {
            let mut gateway = test_gateway(8, 2, 2);
            change(&mut gateway);
            let author = Author::person(Uuid::from_u128(host), Timestamp::default().next());
            before.with_gateway(gateway).with_gateway_edits(&before, author)
        };
        let forward = |host, port, guest| {
            let leads_to = Uuid::from_u128(7);
            edit(host, &|gateway| {
                gateway.ports.push(IngressPort {
                    port,
                    leads_to,
                    guest,
                });
            })
        };
        let merge = |ours: &ClusterConfig, theirs: &ClusterConfig| {
            let both = ours.merged(theirs);
            assert_eq!(both, theirs.merged(ours));
            assert_eq!(validate(&both.doors), Ok(()));

            let ports: BTreeSet<u16> = both.doors[0].ports.iter().map(|forward| forward.port).collect();
            let overruled = both.overruled_changes().into_iter().map(|change| change.object);
            (Vec::from_iter(ports), overruled.collect::<Vec<_>>())
        };

        assert_eq!(
            merge(&forward(1, 22, 22), &forward(2, 80, 80)),
            (vec![22, 80, 443], vec![])
        );
        assert_eq!(
            merge(&forward(1, 22, 22), &forward(2, 22, 2222)),
            (vec![22, 443], vec![ChangedObject::Gateway])
        );
        let disabled = edit(2, &|gateway| gateway.set_settings(None));
        assert_eq!(
            merge(&forward(1, 22, 22), &disabled),
            (vec![], vec![ChangedObject::Gateway])
        );
    }

    #[test]
    fn invalid_gateways_are_rejected() {
        assert_eq!(validate(&[test_gateway(8, 1, 2)]), Ok(()));
        for change in [
            |gateway: &mut IngressGateway| gateway.key.clear(),
            |gateway: &mut IngressGateway| gateway.hosts = vec!["a\nb".to_owned()],
            |gateway: &mut IngressGateway| gateway.ports.push(gateway.ports[0]),
            |gateway: &mut IngressGateway| gateway.ports[0].port = 0,
        ] {
            let mut gateway = test_gateway(8, 1, 2);
            change(&mut gateway);
            assert!(validate(&[gateway]).is_err());
        }
        let many: Vec<IngressGateway> = (0..=INGRESS_GATEWAYS_MAX as u128)
            .map(|host| test_gateway(host, 1, 2))
            .collect();
        assert!(validate(&many).is_err());
    }

    #[test]
    fn former_gateways_count_up_to_their_own_limit() {
        let former = |host| IngressGateway {
            closed: true,
            ..test_gateway(host, 1, 2)
        };
        let gateways: Vec<_> = (0..=ENTRIES_MAX as u128).map(former).collect();
        assert!(validate(&gateways[1..]).is_ok());
        assert!(validate(&gateways).is_err());
    }
}
