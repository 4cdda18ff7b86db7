//! Chooses the hosts of new instances with the planner.

use std::collections::BTreeMap;

use api::planner_input::needs_of;
use api::{ApiError, CreateInstance, ErrorCode, HostSnapshot, InstanceSpec};
use planner::Pool;
use planner::placement::{
    BatchFailure, NoValidHost, PlacementRequest, Policy, UnplacedInstance, best_hosts, diagnose_no_valid_host,
};
use pool_ops::inventory::{from_snapshots, host_ids};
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
pub(in crate::commands) fn place_together(
    hosts: &[(AgentClient, HostSnapshot)],
    instances: &[(Uuid, CreateInstance)],
    policy: &Policy,
) -> Result<Vec<Uuid>, ApiError> {
    let (mut pool, host_ids) = build_pool(hosts)?;
    let members = instances
        .iter()
        .map(|(id, CreateInstance { spec, .. })| (*id, spec.name.clone(), needs_of(spec, &host_ids)));
    let failure = match pool_ops::batch::place(&mut pool, members, policy) {
        Ok(hosts) => return Ok(hosts),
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
    let snapshots = || hosts.iter().map(|(_, snapshot)| snapshot);
    let mut names = hosts.iter().map(|(agent, _)| agent.host_name().to_owned());
    let inventory = from_snapshots(snapshots(), clock::now(), |_| names.next().unwrap_or_default());
    let pool = Pool::new(&inventory, inventory.taken_at_s).map_err(|error| {
        let message = format!("cannot choose a host: {error}; name one with --on");
        ApiError::new(ErrorCode::Internal, message)
    })?;
    Ok((pool, host_ids(snapshots())))
}
