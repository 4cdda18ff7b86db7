//! Enforces other instances' hard affinity and anti-affinity rules that target this instance or its group.

use super::HostCandidate;
use crate::Refusal;
use crate::state::{AffinityDependents, InstanceIndex, PlacementSet};

/// Rules are symmetric: placing the target can violate a rule just as placing its owner can.
pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    if let Some(dependents) = candidate.request.dependents {
        check_anti_affinity(candidate, dependents)?;
        if let Some(peer) = first_on_other_host(candidate, &dependents.together) {
            return Err(Refusal::NotTogether {
                with: candidate.instance_name(peer),
            });
        }
    }
    if let Some(dependents) = candidate.request.group_dependents {
        check_anti_affinity(candidate, dependents)?;
        check_group_affinity(candidate, dependents)?;
    }
    Ok(())
}

fn check_anti_affinity(
    candidate: &HostCandidate<'_>,
    dependents: &AffinityDependents,
) -> Result<(), Refusal> {
    let own = candidate.request.instance;
    match dependents
        .apart
        .on(candidate.host)
        .find(|conflicting| Some(*conflicting) != own)
    {
        Some(conflicting) => Err(Refusal::NotApart {
            from: candidate.instance_name(conflicting),
        }),
        None => Ok(()),
    }
}

fn first_on_other_host(candidate: &HostCandidate<'_>, set: &PlacementSet) -> Option<InstanceIndex> {
    let own = candidate.request.instance;
    set.placements()
        .find(|(host, instance)| *host != candidate.host && Some(*instance) != own)
        .map(|(_, instance)| instance)
}

/// Checks affinity rules that target this instance's group. They constrain only the first member to be
/// placed: after that, each rule is satisfied or violated wherever this instance runs.
fn check_group_affinity(
    candidate: &HostCandidate<'_>,
    dependents: &AffinityDependents,
) -> Result<(), Refusal> {
    if dependents.together.is_empty() {
        return Ok(());
    }
    let request = candidate.request;
    let group = request.spec.group.and_then(|group| request.pool.group(group));
    let mut others = group
        .into_iter()
        .flat_map(PlacementSet::placements)
        .filter(|(_, member)| Some(*member) != request.instance);
    let violated = match (others.next(), others.next()) {
        (None, _) => first_on_other_host(candidate, &dependents.together),
        // The only placed member has affinity with its own group, so this instance must join it.
        (Some((host, only)), None) => (host != candidate.host
            && dependents.together.on(host).any(|dependent| dependent == only))
        .then_some(only),
        (Some(_), Some(_)) => None,
    };
    match violated {
        Some(peer) => Err(Refusal::NotTogether {
            with: candidate.instance_name(peer),
        }),
        None => Ok(()),
    }
}
