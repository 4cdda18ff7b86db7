//! Chooses the host of a new instance with the planner.

use std::collections::BTreeMap;

use api::planner_input::{bind_to_ceph, needs_of, placed_instance, reachable_host};
use api::{ApiError, ErrorCode, HostSnapshot, InstanceSpec};
use planner::Pool;
use planner::inventory::{HostState, INVENTORY_FORMAT, Inventory};
use planner::placement::{PlacementRequest, Policy, best_hosts, diagnose_no_valid_host};
use uuid::Uuid;

use crate::cli::commands::client::AgentClient;
use crate::sys::clock;

/// Returns the IDs of the hosts that can run the instance, best first.
///
/// # Errors
/// Fails with the reasons of the closest host if there is none.
pub(super) fn rank_hosts(
    hosts: &[(AgentClient, HostSnapshot)],
    id: Uuid,
    spec: &InstanceSpec,
    policy: &Policy,
) -> Result<Vec<Uuid>, ApiError> {
    // The planner knows each host by its own ID.
    let ids = hosts.iter().map(|(_, snapshot)| snapshot.host.id);
    let host_ids: BTreeMap<Uuid, Uuid> = ids.map(|id| (id, id)).collect();
    let inventory = build_inventory(hosts, &host_ids);
    let mut pool = Pool::new(&inventory, inventory.taken_at_s).map_err(|error| {
        let message = format!("cannot choose a host: {error}; name one with --on");
        ApiError::new(ErrorCode::Internal, message)
    })?;
    let needs = pool.resolve(&needs_of(spec, &host_ids));
    let request = PlacementRequest::new(&pool, &needs).with_id(id);
    let ranked = best_hosts(&request, policy, hosts.len());
    if !ranked.is_empty() {
        return Ok(ranked.into_iter().map(|host| pool.host(host).id).collect());
    }
    let diagnosis = diagnose_no_valid_host(&request);
    let message = format!("cannot place {}: {diagnosis}", spec.name);
    Err(match diagnosis.refusals.first() {
        Some(refusal) => ApiError::of_refusal(refusal, message),
        None => ApiError::new(ErrorCode::PlacementRule, message),
    })
}

fn build_inventory(hosts: &[(AgentClient, HostSnapshot)], host_ids: &BTreeMap<Uuid, Uuid>) -> Inventory {
    let mut inventory = Inventory {
        format: INVENTORY_FORMAT,
        version: 0,
        taken_at_s: clock::now().0.as_second(),
        machines: Vec::with_capacity(hosts.len()),
        instances: Vec::new(),
    };
    // An instance is on two hosts at the end of a migration.
    let mut instances = BTreeMap::new();
    for (agent, snapshot) in hosts {
        let (host, usage) = (&snapshot.host, &snapshot.usage);
        let catalogue = snapshot.catalogue.iter().map(|image| &image.name);
        let obtainable: Vec<String> = catalogue.chain(&snapshot.makes).cloned().collect();
        let name = agent.host_name();
        let mut entry = reachable_host(host.id, name, host, Some(usage), &snapshot.images, &obtainable);
        if host.draining == Some(true) {
            entry.state = HostState::Draining;
        }
        inventory.machines.push(entry);
        for instance in &snapshot.instances {
            let entry = placed_instance(instance, host.id, host_ids, None);
            instances.insert(instance.id, bind_to_ceph(entry, &usage.storages));
        }
    }
    inventory.instances.extend(instances.into_values());
    inventory
}
