//! Pool-wide view of all hosts: cluster leader selection, host snapshots and instance placement.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::client::RequestContext;
use api::planner_input::{
    bind_to_ceph, needs_of, placed_instance, reachable_host, without_image_requirement,
};
use api::{ApiError, ErrorCode, HostSnapshot, Instance, InstanceSpec, PeerState, PoolMember};
use planner::inventory::{HostState, INVENTORY_FORMAT, Inventory};
use planner::placement::{PlacementRequest, Policy, choose};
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

    /// Returns whether this host is the cluster leader, which it is if no agent with a lower host ID
    /// responds.
    pub async fn is_leader(&self) -> bool {
        let host_info = self.host_info.current();
        let Ok(pool) = self.host_info.cluster_config() else {
            return false;
        };
        let is_peer = |member: &PoolMember| member.link.is_some() && member.machine != host_info.id;
        let has_peers = pool.active_members().any(is_peer);
        let Some(status) = host_info.links.as_ref().filter(|_| has_peers) else {
            // An agent that has just started has not contacted its peers yet.
            return !has_peers;
        };
        if status
            .machines
            .iter()
            .any(|peer| peer.state == PeerState::Connecting)
        {
            return false;
        }
        let lower_ids = status.machines.iter().filter(|peer| peer.machine < host_info.id);
        for peer in lower_ids.filter(|peer| peer.state == PeerState::Up) {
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
        let host_info = self.host_info.current();
        let peers = host_info.links.iter().flat_map(|status| &status.machines);
        let peers = peers.filter(|peer| peer.state == PeerState::Up);
        let clients = peers.filter_map(|peer| self.cluster_network.client(peer.machine));
        let requests = clients.map(async |client| {
            let context = RequestContext::generate();
            let response = tokio::time::timeout(PEER_REQUEST_TIMEOUT, client.snapshot(&context)).await;
            response.ok()?.ok()
        });
        let (local, peers) = tokio::join!(self.local_snapshot(), futures::future::join_all(requests));
        local.into_iter().chain(peers.into_iter().flatten()).collect()
    }

    async fn local_snapshot(&self) -> Option<HostSnapshot> {
        let admission = &self.instances.admission;
        let (instances, cursor) = self.instances.registry.snapshot().await;
        Some(HostSnapshot {
            host: api::HostInfo::clone(&self.host_info.current()),
            usage: self.usage.current(&self.instances).await.ok()?,
            images: admission.images.list().await.ok()?,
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
    let host_ids = host_id_map(snapshots);
    let hosts = snapshots.iter().map(|snapshot| {
        let catalogue = snapshot.catalogue.iter().map(|image| image.name.clone());
        let obtainable_images: Vec<String> = catalogue.chain(snapshot.makes.iter().cloned()).collect();
        let info = &snapshot.host;
        let planner_host = reachable_host(
            info.id,
            &info.id.to_string(),
            info,
            Some(&snapshot.usage),
            &snapshot.images,
            &obtainable_images,
        );
        planner::inventory::Host {
            state: if info.draining == Some(true) || !is_eligible(snapshot) {
                HostState::Draining
            } else {
                HostState::Ready
            },
            site: site(snapshot).map(str::to_owned),
            ..planner_host
        }
    });
    let reported = snapshots.iter().flat_map(|snapshot| {
        snapshot
            .instances
            .iter()
            .map(|instance| (snapshot.host.id, instance))
    });
    let instances = deduplicate_instances(reported).map(|(host_id, instance)| {
        let host = snapshots.iter().find(|snapshot| snapshot.host.id == host_id);
        let storages = host.map(|snapshot| snapshot.usage.storages.as_slice());
        let entry = placed_instance(instance, host_id, &host_ids, None);
        without_image_requirement(bind_to_ceph(entry, storages.unwrap_or_default()))
    });
    Inventory {
        format: INVENTORY_FORMAT,
        version: 1,
        taken_at_s: now().unix_ms().div_euclid(1000),
        machines: hosts.collect(),
        instances: instances.collect(),
    }
}

/// Returns each instance once, with its host, ordered by ID. At the end of a migration both hosts report the
/// instance; the one with the higher migration count wins.
pub fn deduplicate_instances<'a, M: Copy>(
    reported: impl Iterator<Item = (M, &'a Instance)>,
) -> impl Iterator<Item = (M, &'a Instance)> {
    let mut by_id = BTreeMap::new();
    for (host, instance) in reported {
        let latest = by_id.entry(instance.id).or_insert((host, instance));
        if latest.1.moves < instance.moves {
            *latest = (host, instance);
        }
    }
    by_id.into_values()
}

/// Returns the host's site, if one is configured.
pub fn site(snapshot: &HostSnapshot) -> Option<&str> {
    snapshot.host.pool.as_ref()?.site.as_deref()
}

/// Maps each host ID to itself: the planner identifies hosts by the same IDs.
fn host_id_map(snapshots: &[HostSnapshot]) -> BTreeMap<Uuid, Uuid> {
    let ids = snapshots.iter().map(|snapshot| snapshot.host.id);
    ids.map(|id| (id, id)).collect()
}

/// Chooses a host for an instance. `label` names the instance in the error message.
///
/// # Errors
/// Fails if no eligible host can run the instance.
pub fn place_instance(
    spec: &InstanceSpec,
    snapshots: &[HostSnapshot],
    is_eligible: impl Fn(&HostSnapshot) -> bool,
    label: &str,
) -> Result<Uuid, ApiError> {
    Placer::new(snapshots, is_eligible)?.choose(spec, label)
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

    /// Chooses a host for an instance; see [`place_instance`].
    pub fn choose(&mut self, spec: &InstanceSpec, label: &str) -> Result<Uuid, ApiError> {
        let requirements = self.pool.resolve(&needs_of(spec, &host_id_map(self.snapshots)));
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
        let requirements = self.pool.resolve(&needs_of(spec, &host_id_map(self.snapshots)));
        let instance = self.pool.add_instance(id, &spec.name, requirements);
        if let Some(host) = self.pool.host_by_id(host) {
            self.pool.assign(instance, host);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn instance_reported_twice_belongs_to_migration_destination() {
        let instance = |id: u128, migration_count: u32| -> Instance {
            serde_json::from_value(json!({
                "id": Uuid::from_u128(id), "generation": 1, "state": "running", "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
                "spec": {"name": "web-1", "image": "tiny-linux", "vcpus": 1, "memory_mib": 128}, "moves": migration_count,
            }))
            .unwrap()
        };
        let (atlas, borea) = (Uuid::nil(), Uuid::max());
        let (on_source, on_destination, other) = (instance(1, 0), instance(1, 1), instance(2, 0));
        let mut reported = [(atlas, &on_source), (borea, &on_destination), (atlas, &other)];
        for _either_order in 0..2 {
            let hosts: Vec<Uuid> = deduplicate_instances(reported.into_iter())
                .map(|(host, _)| host)
                .collect();
            assert_eq!(hosts, [borea, atlas]);
            reported.reverse();
        }
    }
}
