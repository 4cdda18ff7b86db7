//! Turns the pool's published names into backends of the load balancer. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use api::{Lan, NameTarget, PublishedName, WebConsoleSettings};
use uuid::Uuid;

use super::backend::{Backend, BackendServer, NameRouter, RoutingRule, ServerTransport};
use super::haproxy::paths::short_digest;
use crate::cluster::client_filter::Clients;
use crate::cluster::names::{GATEWAY_PROXY_PORT, PoolDomain};

/// Above the IDs that are derived from ingress ports, and those of the pool's other backends.
pub const ROUTER_BACKEND: Uuid = Uuid::from_u128(3 << 16);
pub const GATEWAY_ROUTER_BACKEND: Uuid = Uuid::from_u128(4 << 16);

/// What this host knows of the names' targets and clients.
#[derive(Debug)]
pub struct NameRoutes {
    pub domain: PoolDomain,
    /// The wildcard certificate with its key.
    pub certificate: String,
    /// Where this host reaches each published port of an instance.
    pub instances: BTreeMap<(Uuid, u16), SocketAddr>,
    /// The services that speak HTTP.
    pub services: BTreeSet<Uuid>,
    /// The console's settings, if this host serves it.
    pub console: Option<WebConsoleSettings>,
    /// An address in the /24 of the ingress gateways, which is in the /16 of the pool network.
    pub gateway_address: Ipv4Addr,
    pub has_gateway: bool,
    /// The clients of the names that are not public.
    pub lan: Lan,
}

impl NameRoutes {
    /// Returns the routers, and the backend of each name that does not lead to a service.
    pub fn backends(&self) -> Vec<Backend> {
        let [first, second, third, _] = self.gateway_address.octets();
        let gateways = format!("{first}.{second}.{third}.0/24");

        let lan = self.lan.networks().iter().map(ToString::to_string);

        // The pool network is private too, so it comes first. Instances cannot reach the console at its own port either.
        let rules = vec![
            self.rule(vec![gateways.clone()], |name| name.is_public),
            self.rule(vec![self.pool_network()], |name| {
                name.target != NameTarget::WebConsole
            }),
            self.rule(lan.collect(), |_| true),
            self.rule(Vec::new(), |name| name.is_public),
        ];
        let router = NameRouter { rules, proxies: None };
        let mut backends = vec![self.router(ROUTER_BACKEND, self.domain.settings.port, router)];

        // A gateway is not trusted, so whichever address it names, its clients get only the public names.
        if self.has_gateway {
            let router = NameRouter {
                rules: vec![self.rule(Vec::new(), |name| name.is_public)],
                proxies: Some(gateways),
            };
            backends.push(self.router(GATEWAY_ROUTER_BACKEND, GATEWAY_PROXY_PORT, router));
        }

        backends.extend(
            self.domain
                .names
                .iter()
                .filter_map(|(label, name)| self.own_backend(label, name)),
        );
        backends
    }

    /// Returns the ID of the backend that gets a name's requests. A name with a backend of its own gets a new one with each
    /// change, which closes the connections of the old one.
    pub fn backend_of(&self, label: &str, name: &PublishedName) -> Uuid {
        match name.target {
            NameTarget::Service { id } if self.services.contains(&id) => id,
            _ => Uuid::try_parse(&short_digest(&format!("{label} {name:?}"))).unwrap_or(ROUTER_BACKEND),
        }
    }

    fn pool_network(&self) -> String {
        let [first, second, ..] = self.gateway_address.octets();
        format!("{first}.{second}.0.0/16")
    }

    fn client_rules(&self, label: &str) -> Vec<(String, bool)> {
        let network_of = |clients: &Clients| match clients {
            Clients::All => "0.0.0.0/0".to_owned(),
            Clients::Instances => self.pool_network(),
            Clients::Network(network) => network.clone(),
        };

        let rules = self
            .domain
            .filters
            .get(label)
            .into_iter()
            .flat_map(|filter| &filter.0);
        rules
            .map(|rule| (network_of(&rule.clients), rule.is_allowed))
            .collect()
    }

    fn rule(&self, clients: Vec<String>, is_allowed: impl Fn(&PublishedName) -> bool) -> RoutingRule {
        let names = self.domain.names.iter().filter(|(_, name)| is_allowed(name));
        let routes = names.map(|(label, name)| {
            (
                self.domain.settings.host_name(label),
                self.backend_of(label, name),
            )
        });
        RoutingRule {
            clients,
            routes: routes.collect(),
        }
    }

    fn router(&self, id: Uuid, port: u16, router: NameRouter) -> Backend {
        Backend {
            is_http: true,
            certificate: Some(self.certificate.clone()),
            router: Some(router),
            ..Backend::new(id, "the pool's names", Some(port))
        }
    }

    /// A target that is gone leaves a backend without a server, which answers 503.
    fn own_backend(&self, label: &str, name: &PublishedName) -> Option<Backend> {
        let (address, transport) = match name.target {
            NameTarget::Service { id } if self.services.contains(&id) => return None,
            NameTarget::Instance { id, port, uses_tls } => (
                self.instances.get(&(id, port)).copied(),
                ServerTransport::Published { uses_tls },
            ),
            NameTarget::WebConsole => {
                let host_name = self.domain.settings.host_name(label);
                let console = self
                    .console
                    .as_ref()
                    .filter(|console| console.domain.as_ref() == Some(&host_name));
                (
                    console.map(|console| SocketAddr::from((Ipv4Addr::LOCALHOST, console.port))),
                    ServerTransport::WebConsole,
                )
            }
            NameTarget::Service { .. } | NameTarget::Unknown => (None, ServerTransport::Plain),
        };

        let id = self.backend_of(label, name);
        Some(Backend {
            is_http: true,
            members: Vec::from_iter(address.map(|address| BackendServer::new(id, address))),
            transport,
            client_rules: self.client_rules(label),
            ..Backend::new(id, label, None)
        })
    }
}
