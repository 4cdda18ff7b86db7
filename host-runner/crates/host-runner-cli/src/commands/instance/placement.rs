//! Chooses the hosts of new instances with the planner.

use std::collections::BTreeMap;

use api::planner_input::{bind_to_ceph, needs_of, placed_instance, reachable_host};
use api::{ApiError, CreateInstance, ErrorCode, HostSnapshot, InstanceSpec};
use planner::Pool;
use planner::inventory::{HostState, INVENTORY_FORMAT, Inventory};
use planner::placement::{
    BatchFailure, NoValidHost, PlacementRequest, Policy, UnplacedInstance, best_hosts,
    diagnose_no_valid_host, place_batch,
};
use uuid::Uuid;

use crate::commands::client::AgentClient;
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
    let (mut pool, host_ids) = build_pool(hosts)?;
    let needs = pool.resolve(&needs_of(spec, &host_ids));
    let request = PlacementRequest::new(&pool, &needs).with_id(id);
    let ranked = best_hosts(&request, policy, hosts.len());
    if !ranked.is_empty() {
        return Ok(ranked.into_iter().map(|host| pool.host(host).id).collect());
    }
    let diagnosis = diagnose_no_valid_host(&request);
    Err(no_host_error(
        &diagnosis,
        format!("cannot place {}: {diagnosis}", spec.name),
    ))
}

/// Returns the ID of a host for each instance, such that all fit together.
///
/// # Errors
/// Fails with the reasons of the first instance that does not fit.
pub(super) fn place_together(
    hosts: &[(AgentClient, HostSnapshot)],
    instances: &[(Uuid, CreateInstance)],
    policy: &Policy,
) -> Result<Vec<Uuid>, ApiError> {
    let (mut pool, host_ids) = build_pool(hosts)?;
    let mut members = Vec::with_capacity(instances.len());
    for (id, CreateInstance { spec, .. }) in instances {
        let needs = pool.resolve(&needs_of(spec, &host_ids));
        members.push(pool.add_instance(*id, &spec.name, needs));
    }
    let failure = match place_batch(&mut pool, &members, policy) {
        Ok(placed) => return Ok(placed.into_iter().map(|(_, host)| pool.host(host).id).collect()),
        Err(failure) => *failure,
    };
    if let BatchFailure::NoPlace { asked, unplaced, .. } = &failure
        && let Some(UnplacedInstance { name, why, .. }) = unplaced.first()
    {
        let count = unplaced.len();
        let message =
            format!("cannot place {count} of {asked} instances, so none was created; {name}: {why}");
        return Err(no_host_error(why, message));
    }
    Err(ApiError::new(ErrorCode::PlacementRule, failure.to_string()))
}

fn no_host_error(diagnosis: &NoValidHost, message: String) -> ApiError {
    match diagnosis.refusals.first() {
        Some(refusal) => ApiError::of_refusal(refusal, message),
        None => ApiError::new(ErrorCode::PlacementRule, message),
    }
}

/// Returns the planner's model of `hosts`, and the map from agent IDs to the planner's IDs.
fn build_pool(hosts: &[(AgentClient, HostSnapshot)]) -> Result<(Pool, BTreeMap<Uuid, Uuid>), ApiError> {
    // The planner knows each host by its own ID.
    let ids = hosts.iter().map(|(_, snapshot)| snapshot.host.id);
    let host_ids: BTreeMap<Uuid, Uuid> = ids.map(|id| (id, id)).collect();
    let inventory = build_inventory(hosts, &host_ids);
    let pool = Pool::new(&inventory, inventory.taken_at_s).map_err(|error| {
        let message = format!("cannot choose a host: {error}; name one with --on");
        ApiError::new(ErrorCode::Internal, message)
    })?;
    Ok((pool, host_ids))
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
