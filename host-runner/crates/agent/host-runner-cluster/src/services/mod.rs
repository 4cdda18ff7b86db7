//! Services: groups of identical instances behind a load balancer, with health checks and autoscaling.
//!
//! Every host has all definitions in its [service registry](crate::cluster::service_registry) and runs an HAProxy
//! [load balancer](load_balancer) that sends each service's traffic to its healthy members. keepalived
//! provides an optional virtual IP in front of the hosts. The cluster leader creates, replaces and removes
//! the [members] as [autoscaling](planner::autoscaling) decides. Related services form a [stack](stacks).

mod activator;
mod activator_probe;
mod autoscaling_forecast;
mod autoscaling_schedule;
pub mod awaited_members;
mod backend;
mod certificates;
mod haproxy;
mod health_check;
mod load_balancer;
mod member_health;
mod members;
mod name_routes;
mod names;
mod placement;
mod pool_backends;
mod request_metrics;
mod server_state;
mod stacks;
mod stateful;
mod status;
mod virtual_ip;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::{
    ApiError, ClusterConfig, IngressPortStatus, InstanceSpec, MergedByField as _, PeerState, SERVICES_MAX,
    ScalingEvent, Service, ServiceRevision, ServiceScale, ServiceSpec, ServiceState, SetService,
    VirtualIpStatus,
};
use jiff::tz::TimeZone;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::activator::Activator;
use self::backend::{Backend, MemberEndpoint, local_member};
use self::certificates::{with_declared_certificate, with_served_certificate};
use self::load_balancer::{BackendErrors, LoadBalancer, MemberStats};
use self::member_health::MemberHealth;
use self::name_routes::NameRoutes;
use self::pool_backends::{ACME_PORT, acme_responder, add_acme_responder, web_console_backend};
use self::request_metrics::RequestMetrics;
use self::stacks::roles::pending_dependencies;
use self::status::service_status;
use self::virtual_ip::{VirtualIp, interface_addresses, vrrp_config};
use crate::cluster::certificates::is_reserved_id;
use crate::cluster::mesh::{ClusterNetwork, PoolStanding};
use crate::cluster::names::PoolDomain;
use crate::cluster::records::WEB_CONSOLE_SETTINGS;
use crate::cluster::service_registry::{ServiceError, ServiceRegistry, tombstone, validate_service};
use crate::cluster::view::PoolView;
use crate::compute::manager::InstanceManager;
use crate::host::HostInfoCache;
use crate::hypervisor::cloud_init;
use crate::network::PortReservation;
use crate::state::registry::InstanceRecords;
use crate::sys::periodic::BackgroundTask;

/// How often the load balancer is reconciled and member health is polled.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval while there is nothing to serve. It only has to notice a new ingress gateway role or virtual IP.
const IDLE_RECONCILE_INTERVAL: Duration = Duration::from_secs(3);

/// Manages the pool's services and serves them on this host.
#[derive(Debug)]
pub struct ServiceManager {
    registry: Arc<ServiceRegistry>,
    mesh: Arc<ClusterNetwork>,
    instances: Arc<InstanceManager>,
    host_info: Arc<HostInfoCache>,
    view: Arc<PoolView>,
    state_dir: PathBuf,
    load_balancer: LoadBalancer,
    activator: Activator,
    virtual_ip: VirtualIp,
    /// Recent scaling events of each service, newest first.
    scaling_events: Mutex<BTreeMap<Uuid, Vec<ScalingEvent>>>,
    /// Why a service has fewer working members than it should.
    problems: Mutex<BTreeMap<Uuid, ApiError>>,
    /// Serializes updates, so that a port or name that was found free is still free when it is claimed.
    update_lock: Mutex<()>,
}

impl ServiceManager {
    /// Creates the manager. Nothing is served until [`Self::run`] is called.
    pub fn new(
        state_dir: &Path,
        runtime_dir: &Path,
        registry: &Arc<ServiceRegistry>,
        mesh: &Arc<ClusterNetwork>,
        instances: &Arc<InstanceManager>,
        view: &Arc<PoolView>,
    ) -> Self {
        Self {
            registry: Arc::clone(registry),
            mesh: Arc::clone(mesh),
            instances: Arc::clone(instances),
            host_info: Arc::clone(&instances.admission.facts),
            view: Arc::clone(view),
            state_dir: state_dir.to_owned(),
            load_balancer: LoadBalancer::new(runtime_dir),
            activator: Activator::new(runtime_dir),
            scaling_events: Mutex::default(),
            virtual_ip: VirtualIp::new(runtime_dir),
            problems: Mutex::default(),
            update_lock: Mutex::default(),
        }
    }

    fn problems(&self) -> MutexGuard<'_, BTreeMap<Uuid, ApiError>> {
        self.problems.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn scaling_events(&self) -> MutexGuard<'_, BTreeMap<Uuid, Vec<ScalingEvent>>> {
        self.scaling_events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_updates(&self) -> MutexGuard<'_, ()> {
        self.update_lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all services that are not deleted.
    pub fn list(&self) -> Vec<Service> {
        self.registry
            .list()
            .into_iter()
            .filter(|service| !service.ended)
            .map(|service| self.for_client(service))
            .collect()
    }

    /// Returns a service, even if it is deleted.
    fn get(&self, id: Uuid) -> Option<Service> {
        self.registry.get(id).map(|service| self.for_client(service))
    }

    fn for_client(&self, mut service: Service) -> Service {
        service.field_versions = None;
        with_declared_certificate(service, &self.mesh.records)
    }

    /// Checks that the load balancer can serve a certificate.
    pub async fn validate_certificate(&self, text: &str) -> Result<(), ServiceError> {
        self.load_balancer.validate_certificate(text).await
    }

    /// Creates or updates a service. The change reaches the other hosts by gossip.
    ///
    /// # Errors
    /// Fails if the spec is invalid, the port is in use, the certificate is unusable, or the generation is
    /// stale.
    pub async fn set(&self, id: Uuid, request: SetService) -> Result<Service, ServiceError> {
        // A stored certificate that has become unusable must not block other changes.
        let stored = self.get(id).and_then(|service| service.spec.certificate);
        if let Some(certificate) = &request.spec.certificate
            && stored.as_ref() != Some(certificate)
        {
            self.validate_certificate(certificate).await?;
        }

        let current = self.registry.get(id).filter(|current| !current.ended);
        let current = current.as_ref().map(|current| &current.spec);
        volumes::check_volumes(&self.instances.admission.images, current, &request.spec).await?;

        let _guard = self.lock_updates();
        let previous = self.get(id).and_then(|service| service.spec.certificate);
        let service = self.store(id, request)?;
        if service.spec.certificate != previous {
            self.declare_certificate(&service)?;
        }
        Ok(Service {
            field_versions: None,
            ..service
        })
    }

    /// Validates and stores a request. The caller holds the update lock.
    fn store(&self, id: Uuid, request: SetService) -> Result<Service, ServiceError> {
        let service = self.prepare(id, request, &self.list())?;
        self.registry.merge(vec![service.clone()])?;
        Ok(service)
    }

    /// Validates a request against the existing services and returns the definition to store.
    fn prepare(&self, id: Uuid, request: SetService, services: &[Service]) -> Result<Service, ServiceError> {
        let SetService { generation, mut spec } = request;
        let stored = self.registry.get(id);
        let current = stored.clone().map(|stored| self.for_client(stored));
        // Before the comparison below: validation also normalizes, and a repeated request must match what was stored.
        if let Some(settings) = &mut spec.member.first_boot {
            let previous = current
                .as_ref()
                .and_then(|current| current.spec.member.first_boot.as_ref());
            cloud_init::validate(settings, previous)?;
        }
        let is_repeat =
            |current: &&Service| !current.ended && current.generation == generation && current.spec == spec;
        if let Some(current) = current.as_ref().filter(is_repeat) {
            return Ok(current.clone());
        }
        let listed = current.as_ref().map(|current| current.generation);
        let latest = listed.max(self.registry.dropped_generation(id));
        if let Some(current) = latest.filter(|latest| *latest >= generation) {
            let given = generation;
            return Err(ServiceError::StaleGeneration { current, given });
        }
        let current = current.filter(|current| !current.ended);
        let immutable_fields = |spec: &ServiceSpec| (spec.member_port, spec.check_port, spec.keeps_data);
        if current
            .as_ref()
            .is_some_and(|current| immutable_fields(&current.spec) != immutable_fields(&spec))
        {
            return Err(ServiceError::ImmutableField);
        }
        let mut service = match &current {
            Some(current) => with_new_spec(current, generation, spec),
            None => Service::new(id, generation, spec),
        };
        if let Some(stored) = &stored {
            service.record_edit(stored, self.host_info.person());
        }
        if current.is_none() && is_reserved_id(id) {
            return Err(ServiceError::InvalidSpec {
                field: "id",
                rule: "this ID stands for one of the pool's own certificates; choose a random UUID",
            });
        }
        let takes_name = current
            .as_ref()
            .is_none_or(|current| current.spec.name != service.spec.name);
        if takes_name && services.iter().any(|other| other.spec.name == service.spec.name) {
            return Err(ServiceError::NameTaken {
                name: service.spec.name,
            });
        }
        if current.is_none() && services.len() >= SERVICES_MAX {
            return Err(ServiceError::TooManyServices);
        }
        validate_service(&service)?;
        let zones = service
            .spec
            .hours
            .iter()
            .filter_map(|schedule| schedule.time_zone.as_ref());
        // Checked only on requests, not on gossip: another host's time zone database may have fewer zones.
        if let Some(zone) = zones.into_iter().find(|zone| TimeZone::get(zone).is_err()) {
            return Err(ServiceError::UnknownTimeZone { given: zone.clone() });
        }
        let old_budget = current.as_ref().and_then(|current| current.spec.rent.as_ref());
        let priced_sites = service.spec.rent.iter().flat_map(|budget| budget.prices.keys());
        let mut added_sites = priced_sites
            .filter(|site| !old_budget.is_some_and(|old_budget| old_budget.prices.contains_key(*site)));
        // A mistyped site name would make the rented hosts count as free.
        let sites = self.sites();
        if added_sites.any(|site| !sites.values().any(|known| known == site)) {
            return Err(ServiceError::InvalidSpec {
                field: "rent.prices",
                rule: "each name in rent.prices must be the site of a host in the pool",
            });
        }
        let Some(port) = service.spec.port else {
            return Ok(service);
        };
        if let Some(other) = services
            .iter()
            .find(|other| other.id != id && other.spec.port == Some(port))
        {
            let owner = other.spec.name.clone();
            return Err(ServiceError::PortAssigned { port, owner });
        }
        if let Some(owner) = self.mesh.virtual_ip_ports().remove(&port) {
            return Err(ServiceError::PortAssigned { port, owner });
        }
        if PoolDomain::read(&self.mesh.records).is_some_and(|domain| domain.settings.port == port) {
            let owner = "the pool's names".to_owned();
            return Err(ServiceError::PortAssigned { port, owner });
        }
        let answers_challenges = port == ACME_PORT && acme_responder(&self.mesh.records).is_some();
        if answers_challenges && (!service.spec.is_http() || service.spec.certificate.is_some()) {
            let owner = "ACME challenges".to_owned();
            return Err(ServiceError::PortAssigned { port, owner });
        }
        let owns_port = answers_challenges || current.is_some_and(|current| current.spec.port == Some(port));
        if !owns_port && PortReservation::bind(port, true).is_err() {
            return Err(ServiceError::PortInUse { port });
        }
        Ok(service)
    }

    /// Changes the size limits and autoscaling targets of a service.
    pub fn set_scale(&self, id: Uuid, scale: ServiceScale) -> Result<Service, ServiceError> {
        // The generation is chosen and stored under one lock, so concurrent requests never pick the same one.
        let _guard = self.lock_updates();

        let current = self
            .registry
            .get(id)
            .filter(|current| !current.ended)
            .ok_or(ServiceError::NotFound)?;
        let mut spec = current.spec;
        spec.scale = scale;
        let generation = current.generation.saturating_add(1);
        Ok(self.for_client(self.store(id, SetService { generation, spec })?))
    }

    /// Starts a new revision with the same spec. Its members get the current version of the image. Does nothing if they
    /// have that already.
    pub async fn roll_out(&self, id: Uuid) -> Result<Service, ServiceError> {
        let snapshots = self.view.snapshots().await;

        let _guard = self.lock_updates();
        let current = self.registry.get(id).filter(|current| !current.ended);
        let current = current.ok_or(ServiceError::NotFound)?;
        if !self.has_newer_image(&current, &snapshots) {
            return Ok(self.for_client(current));
        }

        let generation = current.generation.saturating_add(1);
        let mut service = Service {
            revision: generation,
            before: Some(Box::new(ServiceRevision {
                revision: current.revision,
                member: current.spec.member.clone(),
            })),
            members_made: current.members_made,
            ..Service::new(id, generation, current.spec.clone())
        };
        service.record_edit(&current, self.host_info.person());
        self.registry.merge(vec![service.clone()])?;
        Ok(self.for_client(service))
    }

    /// Deletes a service; its members are then removed. Succeeds if the service does not exist.
    pub fn delete(&self, id: Uuid) -> Result<(), ServiceError> {
        let _guard = self.lock_updates();
        self.registry.merge(self.deletion(id).into_iter().collect())?;
        Ok(())
    }

    /// Returns the entry that deletes a service, if that exists.
    fn deletion(&self, id: Uuid) -> Option<Service> {
        let current = self.registry.get(id).filter(|current| !current.ended)?;
        Some(tombstone(&current, self.host_info.person()))
    }

    /// Runs the load balancer, the member reconciler and the activator until `cancel` is triggered. HAProxy
    /// and keepalived outlive the agent.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            tokio::join!(
                self.run_load_balancer(&cancel),
                self.run_member_reconciler(&cancel),
                cancel.run_until_cancelled(self.run_certificate_handover(&cancel)),
                cancel.run_until_cancelled(self.run_activator_probes())
            );
        })
    }

    async fn run_load_balancer(&self, cancel: &CancellationToken) {
        let (mut changes, mut health) = (self.registry.subscribe(), MemberHealth::default());
        let (started, mut metrics) = (Instant::now(), RequestMetrics::default());
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.reconcile_load_balancer(&mut health, &mut metrics, started) => {}
            }
            let host_info = self.host_info.current();
            let is_idle =
                host_info.services.is_empty() && host_info.door.is_none() && host_info.pool_address.is_none();
            tokio::select! {
                () = cancel.cancelled() => return,
                _ = changes.changed() => {}
                () = tokio::time::sleep(if is_idle { IDLE_RECONCILE_INTERVAL } else { RECONCILE_INTERVAL }) => {}
            }
        }
    }

    /// Configures HAProxy for the current services and ingress ports, and publishes their status. `started`
    /// is the epoch of the times in `metrics`.
    async fn reconcile_load_balancer(
        &self,
        health: &mut MemberHealth,
        metrics: &mut RequestMetrics,
        started: Instant,
    ) {
        self.adopt_certificates();
        let records = &self.mesh.records;
        let services: Vec<Service> = (self.list().into_iter())
            .map(|service| with_served_certificate(service, records))
            .collect();
        let (acme, web_console) = (acme_responder(records), self.web_console_backend());
        let ingress_backends: Vec<Backend> = self
            .mesh
            .ingress_backends()
            .into_iter()
            .map(Backend::for_ingress_port)
            .collect();
        let names = self.name_routes(&services).await;

        let serves_pool = acme.is_some() || web_console.is_some() || names.is_some();
        if services.is_empty() && ingress_backends.is_empty() && !serves_pool {
            self.report_names(None, Ok(&BackendErrors::new()), &[]);
            self.mesh.set_service_ports(BTreeSet::new());
            self.load_balancer.stop().await;
            self.reconcile_virtual_ip(None).await;
            self.host_info.set_service_states(Vec::new());
            return;
        }
        let (mut members, other_sites) = (self.members().await, self.hosts_at_other_sites());
        let lan = self.mesh.lan();
        let mut backends: Vec<Backend> = (services.iter())
            .map(|service| Backend::for_service(service, &members, &other_sites, &lan))
            .collect();
        health.admit(&mut backends).await;
        health.find_primaries(&mut backends).await;
        backends.extend(ingress_backends.iter().cloned().chain(web_console));
        backends.extend(names.iter().flat_map(NameRoutes::backends));
        if let Some(responder) = acme {
            add_acme_responder(&mut backends, responder);
        }
        let served = match self.activator.reconcile(&mut backends) {
            Ok(()) => self.load_balancer.serve(backends).await,
            Err(error) => Err(error.into()),
        };
        if let Ok(conflicts) = &served {
            let mut ports = ipv4_ports(&services, conflicts);
            ports.extend(
                names
                    .iter()
                    .flat_map(|names| names::served_ports(names, conflicts)),
            );
            self.mesh.set_service_ports(ports);
        }
        self.reconcile_virtual_ip(served.as_ref().err()).await;
        let (healthy, check_failures) = self.load_balancer.poll().await;
        self.report_names(names.as_ref(), served.as_ref(), &healthy);
        self.report_ingress_ports(&ingress_backends, served.as_ref().ok(), &healthy);
        metrics.record(&healthy, started.elapsed());
        let active = healthy.iter().filter(|stats| !stats.is_standby);
        let active: BTreeSet<Uuid> = active.map(|stats| stats.member).collect();
        let healthy: BTreeSet<Uuid> = healthy.into_iter().map(|stats| stats.member).collect();
        members.retain(|member| healthy.contains(&member.instance) || !self.is_written_off(member));
        let now = Instant::now();
        health.record(&members, &healthy, &check_failures, now);
        let sites = self.sites();
        let state = |service: &Service| {
            let local_error = match &served {
                Ok(conflicts) => conflicts.get(&service.id),
                Err(error) => Some(error),
            };
            let member_problem = || self.problems().get(&service.id).cloned();
            let problem = local_error.map(ServiceError::to_api).or_else(member_problem);
            let problem = problem.or_else(|| health.problem(service, &members, now));
            let mut state = service_status(service, &members, &healthy, problem);
            state.waiting = self.activator.waiting_count(service.id);
            state.changes = self
                .scaling_events()
                .get(&service.id)
                .cloned()
                .unwrap_or_default();
            for member in &mut state.members {
                member.is_primary =
                    (service.spec.primary_path.as_ref()).map(|_| active.contains(&member.instance));
                member.cost = service
                    .spec
                    .price_at(sites.get(&member.machine).map(String::as_str));
                let load = metrics.load_of(member.instance);
                member.requests_per_min = load.requests_per_min;
                member.response_ms = load.response_ms.filter(|_| state.is_http);
            }
            state
        };
        let mut states: Vec<ServiceState> = services.iter().map(state).collect();
        let pending_roles: Vec<_> = (services.iter())
            .map(|service| pending_dependencies(service, &services, &states))
            .collect();
        for (state, pending_roles) in states.iter_mut().zip(pending_roles) {
            if let Some(role) = state.role.as_mut().filter(|_| state.members.is_empty()) {
                role.waits_for = pending_roles;
            }
        }
        self.host_info.set_service_states(states);
    }

    fn report_ingress_ports(
        &self,
        backends: &[Backend],
        conflicts: Option<&BackendErrors>,
        healthy: &[MemberStats],
    ) {
        let ports = backends.iter().filter_map(|backend| {
            let state = IngressPortStatus {
                port: backend.port?,
                answers: healthy.iter().any(|stats| stats.backend == backend.id),
                taken: conflicts.is_some_and(|conflicts| conflicts.contains_key(&backend.id)),
            };
            Some((state.port, state))
        });
        self.mesh.set_ingress_port_status(ports.collect());
    }

    fn web_console_backend(&self) -> Option<Backend> {
        let settings = self.mesh.records.get(WEB_CONSOLE_SETTINGS)?;
        web_console_backend(
            &settings,
            &self.host_info.cluster_config().ok()?,
            self.host_info.current().id,
            self.mesh.web_console_lan(),
        )
    }

    /// Reconciles this host's candidacy for the virtual IP, if the pool has one.
    ///
    /// The holder of the address receives the traffic, so a host with a load balancer error withdraws. The
    /// exception is a pool that forwards ports to instances on that address: those do not need HAProxy, and a
    /// fault that stops HAProxy on one host often stops it on all.
    async fn reconcile_virtual_ip(&self, balancer_error: Option<&ServiceError>) {
        let balancer_error = balancer_error.filter(|_| self.mesh.virtual_ip_ports().is_empty());
        let host_info = self.host_info.current();
        let address = host_info
            .pool
            .as_ref()
            .and_then(|pool| pool.upkeep.as_ref()?.address);
        let vrrp = address.and_then(|address| {
            vrrp_config(
                address,
                &interface_addresses(),
                &self.host_info.cluster_config().ok()?,
                host_info.id,
                host_info.witness,
            )
        });
        let standing = match self.mesh.standing() {
            // The pool may have removed this host since it was cut off.
            PoolStanding::Member if self.mesh.reachable_peers().is_empty() => PoolStanding::Unconfirmed,
            standing => standing,
        };
        let candidacy = vrrp.as_ref().filter(|_| balancer_error.is_none());
        let result = self.virtual_ip.reconcile(candidacy, &standing).await;
        self.host_info
            .set_virtual_ip_status(vrrp.map(|vrrp| VirtualIpStatus {
                is_here: vrrp.is_held(),
                trouble: balancer_error.or(result.as_ref().err()).map(ToString::to_string),
            }));
    }

    /// Returns whether a member is written off: it is stateless and its host is unreachable, so it will be
    /// replaced.
    fn is_written_off(&self, member: &MemberEndpoint) -> bool {
        let host_info = self.host_info.current();
        let mut peers = host_info.links.iter().flat_map(|mesh| &mesh.machines);
        peers.any(|peer| peer.machine == member.host && peer.state != PeerState::Up)
            && (self.registry.get(member.service)).is_some_and(|service| !service.spec.keeps_data)
    }

    /// Returns the site of each host that has one.
    fn sites(&self) -> BTreeMap<Uuid, String> {
        let pool = self.host_info.cluster_config().ok();
        let hosts = pool.iter().flat_map(ClusterConfig::active_members);
        hosts
            .filter_map(|host| Some((host.machine, host.site.clone()?)))
            .collect()
    }

    /// Returns the hosts at other sites than this one. Hosts without a site count as one site.
    fn hosts_at_other_sites(&self) -> BTreeSet<Uuid> {
        let (host_info, Ok(pool)) = (self.host_info.current(), self.host_info.cluster_config()) else {
            return BTreeSet::new();
        };
        let local_site = host_info
            .pool
            .as_ref()
            .and_then(|membership| membership.site.as_ref());
        let remote = pool
            .active_members()
            .filter(|other| other.site.as_ref() != local_site);
        remote.map(|other| other.machine).collect()
    }

    /// Returns the members of all services, on this host and on its peers.
    async fn members(&self) -> Vec<MemberEndpoint> {
        let local_host = self.host_info.current().id;
        let local_members = |records: &InstanceRecords| {
            records
                .values()
                .filter_map(|record| local_member(record, local_host))
                .collect()
        };
        let mut members: Vec<MemberEndpoint> = self.instances.registry.read(local_members).await;
        for (host, remote) in self.mesh.remote_instances() {
            members.extend(remote.service.map(|service| MemberEndpoint {
                service,
                instance: remote.id,
                name: remote.name.clone(),
                host,
                revision: remote.revision,
                address: Some(remote.address.into()),
                port_forwards: BTreeMap::new(),
                is_booting: false,
            }));
        }
        members
    }
}

/// Returns the ports on which HAProxy serves services over IPv4. The firewall opens these to instances, so
/// none may belong to another program.
fn ipv4_ports(services: &[Service], conflicts: &BackendErrors) -> BTreeSet<u16> {
    let is_served = |service: &&Service| {
        matches!(
            conflicts.get(&service.id),
            None | Some(ServiceError::Ipv6PortInUse { .. })
        )
    };
    services
        .iter()
        .filter(is_served)
        .filter_map(|service| service.spec.port)
        .collect()
}

/// Applies a new spec. A changed member spec starts a new revision, which triggers a rolling update; the
/// previous revision is retained for rollback.
fn with_new_spec(current: &Service, generation: u32, spec: ServiceSpec) -> Service {
    // Members are named after the service, so the name in the member spec is ignored.
    let is_same = |left: &InstanceSpec, right: &InstanceSpec| {
        let renamed = InstanceSpec {
            name: left.name.clone(),
            ..right.clone()
        };
        *left == renamed
    };
    let updated = Service {
        members_made: current.members_made,
        ..Service::new(current.id, generation, spec)
    };
    if is_same(&current.spec.member, &updated.spec.member) {
        return Service {
            revision: current.revision,
            before: current.before.clone(),
            ..updated
        };
    }
    let reverted_to = current
        .before
        .as_ref()
        .filter(|previous| is_same(&previous.member, &updated.spec.member));
    Service {
        revision: reverted_to.map_or(generation, |previous| previous.revision),
        before: Some(Box::new(ServiceRevision {
            revision: current.revision,
            member: current.spec.member.clone(),
        })),
        ..updated
    }
}

#[cfg(test)]
mod tests {
    use api::Mib;

    use super::*;

    fn spec(image: &str) -> ServiceSpec {
        let member = InstanceSpec::new("web", image, 1, Mib(128));
        ServiceSpec::new("web", member, 80, ServiceScale::of(2, 2))
    }

    #[test]
    fn only_ports_that_haproxy_holds_are_opened_to_instances() {
        let services = [80, 81, 82].map(|port| {
            let spec = ServiceSpec {
                port: Some(port),
                ..spec("any")
            };
            Service::new(Uuid::from_u128(port.into()), 1, spec)
        });
        let conflicts = BackendErrors::from([
            (services[1].id, ServiceError::PortInUse { port: 81 }),
            (services[2].id, ServiceError::Ipv6PortInUse { port: 82 }),
        ]);
        assert_eq!(ipv4_ports(&services, &conflicts), [80, 82].into());
    }

    #[test]
    fn only_changed_member_spec_starts_new_revision() {
        let first = Service::new(Uuid::from_u128(1), 1, spec("old"));
        let mut renamed = spec("old");
        (renamed.name, renamed.member.name) = ("shop".to_owned(), "shop".to_owned());
        let renamed = with_new_spec(&first, 2, renamed);
        assert_eq!((renamed.revision, &renamed.before), (0, &None));
        let updated = with_new_spec(&renamed, 3, spec("new"));
        assert_eq!(
            (updated.revision, updated.before.as_ref().unwrap().revision),
            (3, 0)
        );
        let grown = with_new_spec(&updated, 4, spec("new"));
        assert_eq!((grown.revision, &grown.before), (3, &updated.before));
        let reverted = with_new_spec(&grown, 5, spec("old"));
        assert_eq!(
            reverted.revision, 0,
            "members that were not replaced yet are current again"
        );
        assert_eq!(reverted.before.unwrap().revision, 3);
    }
}
