//! The pool records of the domain and its names, which every host's load balancer and firewall read.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use api::{DomainSettings, IpNetwork, NameTarget, PublishedName};
use uuid::Uuid;

use super::certificates::is_domain;
use super::client_filter::ClientFilter;
use super::records::RecordStore;

pub const DOMAIN_KEY: &str = "domain/settings";
pub const NAMES_PREFIX: &str = "domain/names/";
/// The filter of each name that has one, which the host of its instance keeps current.
pub const FILTERS_PREFIX: &str = "domain/filters/";
/// Whether a host name was first the console's. These records are never deleted.
pub const FIRST_USE_PREFIX: &str = "domain/first-use/";
/// On this port, hosts take an ingress gateway's connections to HTTPS with the client's address in front, by the PROXY
/// protocol. A gateway tries it first, and falls back to the port itself.
pub const GATEWAY_PROXY_PORT: u16 = 4171;
/// The public port for which a gateway does so.
pub const HTTPS_PORT: u16 = 443;
/// The load balancer connects to the web console from this address, which is then the only one whose word on a client's
/// address counts. Guests in user-mode networking come from 127.0.0.1.
pub const CONSOLE_PROXY_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 1);

/// The pool's domain with its names.
#[derive(Debug, Clone)]
pub struct PoolDomain {
    pub settings: DomainSettings,
    pub names: BTreeMap<String, PublishedName>,
    /// By name.
    pub filters: BTreeMap<String, ClientFilter>,
}

impl PoolDomain {
    /// Returns `None` if the pool has no domain. Records are stored unchecked, and these end up in HAProxy's
    /// configuration, so what is not valid is left out.
    pub fn read(records: &RecordStore) -> Option<Self> {
        let settings: DomainSettings = records.get(DOMAIN_KEY)?;

        let names = records.list(NAMES_PREFIX).into_iter().filter_map(|record| {
            let name = record
                .key
                .strip_prefix(NAMES_PREFIX)
                .filter(|name| is_label(name))?;
            Some((name.to_owned(), record.parse()?))
        });

        let filters = records.list(FILTERS_PREFIX).into_iter();
        let filters = filters
            .filter(|record| !record.value.is_null())
            .filter_map(|record| {
                let filter = record.parse().filter(ClientFilter::is_valid);
                let name = record.key.strip_prefix(FILTERS_PREFIX)?;
                Some((name.to_owned(), filter.unwrap_or_else(ClientFilter::deny_all)))
            });

        let is_valid = is_domain(&settings.name) && settings.port != 0;
        is_valid.then(|| Self {
            settings,
            names: names.collect(),
            filters: filters.collect(),
        })
    }

    pub fn instance_ports(&self) -> BTreeSet<(Uuid, u16)> {
        let ports = self.names.values().filter_map(|name| match name.target {
            NameTarget::Instance { id, port, .. } => Some((id, port)),
            _ => None,
        });
        ports.collect()
    }

    pub fn console_name(&self) -> Option<&str> {
        let mut names = self.names.iter();
        names
            .find(|(_, name)| name.target == NameTarget::WebConsole)
            .map(|(label, _)| label.as_str())
    }
}

/// What this host's load balancer makes of the names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NameRouterState {
    /// Why it does not serve them.
    pub problem: Option<String>,
    /// Those whose target accepts connections.
    pub answering: BTreeSet<String>,
}

/// Returns whether `name` is one part of a DNS name. A wildcard certificate covers no more.
pub fn is_label(name: &str) -> bool {
    !name.contains('.') && !name.ends_with('-') && is_domain(name)
}

/// Returns whether `text` is of the form `192.0.2.0/24`.
pub fn is_ipv4_network(text: &str) -> bool {
    parse_ipv4_network(text).is_some()
}

/// Parses a network of /8 or smaller.
pub fn parse_ipv4_network(text: &str) -> Option<IpNetwork> {
    let (address, length) = text.split_once('/')?;
    let address: Ipv4Addr = address.parse().ok()?;

    let is_number = length.bytes().all(|byte| byte.is_ascii_digit());
    let length = length
        .parse::<u8>()
        .ok()
        .filter(|length| is_number && (8..=32).contains(length))?;
    Some(IpNetwork::around(address.into(), length))
}
