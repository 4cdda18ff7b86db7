//! Gathers what the load balancer needs to serve the pool's published names, and reports how that goes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use api::{POOL_DOMAIN_ID, Service, WebConsoleSettings};
use uuid::Uuid;

use super::ServiceManager;
use super::load_balancer::{BackendErrors, MemberStats};
use super::name_routes::{GATEWAY_ROUTER_BACKEND, NameRoutes, ROUTER_BACKEND};
use crate::cluster::certificates::PoolCertificate;
use crate::cluster::mesh::PoolStanding;
use crate::cluster::names::{GATEWAY_PROXY_PORT, NameRouterState, PoolDomain};
use crate::cluster::records::WEB_CONSOLE_SETTINGS;
use crate::cluster::service_registry::ServiceError;
use crate::state::registry::InstanceRecords;

impl ServiceManager {
    /// Returns `None` until the pool has a domain and its certificate.
    pub(super) async fn name_routes(&self, services: &[Service]) -> Option<NameRoutes> {
        let records = &self.mesh.records;
        let mut domain = PoolDomain::read(records)?;
        let certificate = PoolCertificate::read(records, POOL_DOMAIN_ID).issued?.pem;
        let pool = self.host_info.cluster_config().ok()?;

        // A removed host has the names of its last day in the pool.
        if matches!(self.mesh.standing(), PoolStanding::Removed(_)) {
            return None;
        }

        // A name may have been limited to the LAN while this host was off.
        if self.mesh.awaits_records(&pool) {
            domain.names.values_mut().for_each(|name| name.is_public = false);
        }

        let console: Option<WebConsoleSettings> = records.get(WEB_CONSOLE_SETTINGS);
        let http_services = services.iter().filter(|service| service.spec.is_http());
        let mut gateway_ports = pool.enabled_gateways().flat_map(|gateway| &gateway.ports);

        Some(NameRoutes {
            instances: self.published_addresses(&domain.instance_ports()).await,
            services: http_services.map(|service| service.id).collect(),
            console: console.filter(|console| console.includes(self.host_info.current().id)),
            gateway_address: pool.gateway_address(0)?,
            has_gateway: gateway_ports.any(|port| port.leads_to == POOL_DOMAIN_ID),
            lan: self.mesh.lan(),
            domain,
            certificate,
        })
    }

    /// An instance keeps its address on the pool network on every host, so a migration changes nothing here. The table of
    /// reservations has it even before a restarted agent has heard from its peers.
    async fn published_addresses(&self, ports: &BTreeSet<(Uuid, u16)>) -> BTreeMap<(Uuid, u16), SocketAddr> {
        let reserved = self
            .mesh
            .address_reservations()
            .into_iter()
            .filter_map(|entry| Some((entry.instance, entry.address?)));
        let announced = self
            .mesh
            .remote_instances()
            .into_iter()
            .map(|(_, remote)| (remote.id, remote.address));
        let elsewhere: BTreeMap<Uuid, Ipv4Addr> = reserved.chain(announced).collect();

        let find = |records: &InstanceRecords, id: Uuid, port: u16| {
            let local = records
                .get(&id)
                .filter(|record| record.intent.superseded_by.is_none() && !record.is_incoming());
            match local.and_then(|record| record.launch.as_ref()) {
                // In user-mode networking, only a port forward leads to the guest.
                Some(launch) if !launch.has_port && !launch.ended => {
                    let forward = launch.ports.iter().find(|forward| forward.guest == port)?;
                    Some(SocketAddr::from((Ipv4Addr::LOCALHOST, forward.host)))
                }
                launch => {
                    let address = launch
                        .and_then(|launch| launch.address)
                        .or_else(|| elsewhere.get(&id).copied())?;
                    Some(SocketAddr::from((address, port)))
                }
            }
        };

        let resolve = |records: &InstanceRecords| {
            ports
                .iter()
                .filter_map(|&(id, port)| Some(((id, port), find(records, id, port)?)))
                .collect()
        };
        self.instances.registry.read(resolve).await
    }

    pub(super) fn report_names(
        &self,
        routes: Option<&NameRoutes>,
        served: Result<&BackendErrors, &ServiceError>,
        healthy: &[MemberStats],
    ) {
        let Some(routes) = routes else {
            return self.mesh.set_name_router_state(NameRouterState::default());
        };

        let answers = |backend: Uuid| healthy.iter().any(|stats| stats.backend == backend);
        let answering = routes
            .domain
            .names
            .iter()
            .filter(|(label, name)| answers(routes.backend_of(label, name)));
        let problem = served.map_or_else(Some, |conflicts| conflicts.get(&ROUTER_BACKEND));

        self.mesh.set_name_router_state(NameRouterState {
            problem: problem.map(ToString::to_string),
            answering: answering.map(|(label, _)| label.clone()).collect(),
        });
    }
}

/// Returns the ports on which HAProxy serves the names, for the firewall to open.
pub(super) fn served_ports(
    routes: &NameRoutes,
    conflicts: &BackendErrors,
) -> impl Iterator<Item = u16> + use<> {
    let own = (!conflicts.contains_key(&ROUTER_BACKEND)).then_some(routes.domain.settings.port);
    let of_gateways = (routes.has_gateway && !conflicts.contains_key(&GATEWAY_ROUTER_BACKEND))
        .then_some(GATEWAY_PROXY_PORT);
    own.into_iter().chain(of_gateways)
}
