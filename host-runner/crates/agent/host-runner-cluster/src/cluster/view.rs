//! Pool-wide view of all hosts: cluster leader selection, host snapshots and instance placement.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::client::RequestContext;
use api::planner_input::needs_of;
use api::{ApiError, ErrorCode, HostSnapshot, InstanceSpec, PeerState, PoolMember};
use planner::inventory::{HostState, Inventory, Requirements};
use planner::placement::{PlacementRequest, Policy, choose};
use pool_ops::inventory::{from_snapshots, host_ids};
use uuid::Uuid;

use crate::cluster::mesh::ClusterNetwork;
use crate::compute::manager::InstanceManager;
use crate::compute::metrics::UsageMonitor;
use crate::host::HostInfoCache;
use crate::sys::clock::now;

/// Timeout for a request to another agent.
const PEER_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Collects the state of every host in the pool.
#[derive(Debug)]
pub struct PoolView {
    cluster_network: Arc<ClusterNetwork>,
    instances: Arc<InstanceManager>,
    host_info: Arc<HostInfoCache>,
    usage: Arc<UsageMonitor>,
}

impl PoolView {
    pub fn new(
        cluster_network: &Arc<ClusterNetwork>,
        instances: &Arc<InstanceManager>,
        usage: &Arc<UsageMonitor>,
    ) -> Self {
        Self {
            cluster_network: Arc::clone(cluster_network),
            instances: Arc::clone(instances),
            host_info: Arc::clone(&instances.admission.facts),
            usage: Arc::clone(usage),
        }
    }

    /// Returns whether this agent knows which of its peers are up. One that has just started does not.
    pub fn has_tried_peers(&self) -> bool {
        let host_info = self.host_info.current();
        let Ok(pool) = self.host_info.cluster_config() else {
            return false;
        };

        let is_peer = |member: &PoolMember| member.link.is_some() && member.machine != host_info.id;
        if !pool.active_members().any(is_peer) {
            return true;
        }
        let status = host_info.links.as_ref();
        status.is_some_and(|status| {
            status
                .machines
                .iter()
                .all(|peer| peer.state != PeerState::Connecting)
        })
    }

    /// Returns whether this host is the cluster leader, which it is if no agent with a lower host ID
    /// responds.
    pub async fn is_leader(&self) -> bool {
        if !self.has_tried_peers() {
            return false;
        }

        let host_info = self.host_info.current();
        let peers = host_info.links.iter().flat_map(|status| &status.machines);
        let lower_ids: Vec<_> = peers
            .filter(|peer| peer.machine < host_info.id && peer.state == PeerState::Up)
            .collect();
        for peer in lower_ids {
            let Some(client) = self.cluster_network.client(peer.machine) else {
                continue;
            };
            let context = RequestContext::generate();
            if let Ok(Ok(_)) = tokio::time::timeout(PEER_REQUEST_TIMEOUT, client.services(&context)).await {
                return false;
            }
        }
        true
    }

    /// Returns a snapshot of each reachable host, including this one.
    pub async fn snapshots(&self) -> Vec<HostSnapshot> {
        self.collect_snapshots(|host| self.peer_snapshot(host)).await
    }

    /// Like [`Self::snapshots`], for a user who is waiting: gives up early on a host that has just lost power.
    pub async fn prompt_snapshots(&self) -> Vec<HostSnapshot> {
        let fetch = |host| async move {
            self.cluster_network
                .unless_off(host, self.peer_snapshot(host))
                .await?
        };
        self.collect_snapshots(fetch).await
    }

    async fn collect_snapshots<F: Future<Output = Option<HostSnapshot>>>(
        &self,
        fetch: impl Fn(Uuid) -> F,
    ) -> Vec<HostSnapshot> {
        let host_info = self.host_info.current();
        let peers = host_info.links.iter().flat_map(|status| &status.machines);
        let requests: Vec<F> = peers
            .filter(|peer| peer.state == PeerState::Up)
            .map(|peer| fetch(peer.machine))
            .collect();

        let (local, peers) = tokio::join!(self.local_snapshot(), futures::future::join_all(requests));
        local.into_iter().chain(peers.into_iter().flatten()).collect()
    }

    async fn peer_snapshot(&self, host: Uuid) -> Option<HostSnapshot> {
        let client = self.cluster_network.client(host)?;
        let response =
            tokio::time::timeout(PEER_REQUEST_TIMEOUT, client.snapshot(&RequestContext::generate())).await;
        response.ok()?.ok()
    }

    async fn local_snapshot(&self) -> Option<HostSnapshot> {
        let admission = &self.instances.admission;
        let (instances, cursor) = self.instances.registry.snapshot().await;
        let images = admission.images.list().await.ok()?;
        Some(HostSnapshot {
            host: api::HostInfo::clone(&self.host_info.current()),
            usage: self.usage.current(&self.instances).await.ok()?,
            peer_images: admission.downloads.offers(&images),
            images,
            catalogue: admission.downloads.catalogue().to_api(),
            makes: admission.downloads.buildable_images(),
            downloads: Vec::new(),
            plans: Vec::new(),
            instances,
            cursor,
        })
    }
}

/// Builds the planner's inventory. Hosts that fail `is_eligible` are marked as draining. Each host is named
/// by its ID, because host names need not be unique.
pub fn inventory(snapshots: &[HostSnapshot], is_eligible: impl Fn(&HostSnapshot) -> bool) -> Inventory {
    let mut inventory = from_snapshots(snapshots, now(), |snapshot| snapshot.host.id.to_string());
    for (host, snapshot) in inventory.machines.iter_mut().zip(snapshots) {
        if !is_eligible(snapshot) {
            host.state = HostState::Draining;
        }
    }
    inventory
}

/// Returns the host's site, if one is configured.
pub fn site(snapshot: &HostSnapshot) -> Option<&str> {
    snapshot.host.pool.as_ref()?.site.as_deref()
}

/// Places instances one after another on the planner's model of the pool.
#[derive(Debug)]
pub struct Placer<'a> {
    pool: planner::Pool,
    snapshots: &'a [HostSnapshot],
}

impl<'a> Placer<'a> {
    /// Models the pool from `snapshots`. Only hosts that pass `is_eligible` accept instances.
    ///
    /// # Errors
    /// Fails if the snapshots do not form a valid inventory.
    pub fn new(
        snapshots: &'a [HostSnapshot],
        is_eligible: impl Fn(&HostSnapshot) -> bool,
    ) -> Result<Self, ApiError> {
        let inventory = inventory(snapshots, is_eligible);
        let pool = planner::Pool::new(&inventory, inventory.taken_at_s);
        let pool = pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        Ok(Self { pool, snapshots })
    }

    /// Chooses a host for an instance. `label` names it in the error, if no eligible host can run it.
    pub fn choose(&mut self, spec: &InstanceSpec, label: &str) -> Result<Uuid, ApiError> {
        self.choose_for(&needs_of(spec, &host_ids(self.snapshots)), label)
    }

    /// Chooses a host for an instance with these needs, and assigns it there.
    pub fn place(&mut self, id: Uuid, name: &str, needs: &Requirements) -> Result<Uuid, ApiError> {
        let host = self.choose_for(needs, name)?;
        self.add(id, name, needs, host);
        Ok(host)
    }

    fn choose_for(&mut self, needs: &Requirements, label: &str) -> Result<Uuid, ApiError> {
        let requirements = self.pool.resolve(needs);
        match choose(
            &PlacementRequest::new(&self.pool, &requirements),
            &Policy::default(),
        ) {
            Ok(choice) => Ok(self.pool.host(choice.machine).id),
            Err(unplaceable) => {
                // Mention draining hosts: one of them may be the only host that meets the requirements.
                let draining = self.snapshots.iter().map(|snapshot| &snapshot.host);
                let draining = draining
                    .filter(|host| host.draining == Some(true) && Some(host.id) != unplaceable.nearest);
                let message = draining
                    .fold(format!("cannot place {label}: {unplaceable}"), |message, host| {
                        format!("{message}; {} is draining", host.id)
                    });
                let message = self.snapshots.iter().fold(message, |message, snapshot| {
                    message.replace(&snapshot.host.id.to_string(), &snapshot.host.hostname)
                });
                Err(match unplaceable.refusals.first() {
                    Some(refusal) => ApiError::of_refusal(refusal, message),
                    None => ApiError::new(ErrorCode::InsufficientMemory, message),
                })
            }
        }
    }

    /// Counts how many of `instances` are at each of the pool's sites.
    pub fn count_by_site(&self, instances: &[Uuid]) -> BTreeMap<&'a str, usize> {
        let host_of = |id: &Uuid| {
            let host = self.pool.instance(self.pool.instance_by_id(*id)?).machine?;
            Some(self.pool.host(host).id)
        };
        let mut counts = BTreeMap::new();
        for snapshot in self.snapshots {
            if let Some(site) = site(snapshot) {
                let on_host = instances
                    .iter()
                    .filter(|id| host_of(id) == Some(snapshot.host.id));
                *counts.entry(site).or_default() += on_host.count();
            }
        }
        counts
    }

    /// Assigns an instance to a host in the model, so that later placements account for it.
    pub fn assign(&mut self, id: Uuid, spec: &InstanceSpec, host: Uuid) {
        self.add(id, &spec.name, &needs_of(spec, &host_ids(self.snapshots)), host);
    }

    /// Assigns an instance to a host that has been chosen already.
    pub fn add(&mut self, id: Uuid, name: &str, needs: &Requirements, host: Uuid) {
        let requirements = self.pool.resolve(needs);
        let instance = self.pool.add_instance(id, name, requirements);
        if let Some(host) = self.pool.host_by_id(host) {
            self.pool.assign(instance, host);
        }
    }
}
