//! Enforces the instance's hard anti-affinity rules against other instances and groups.

use super::HostCandidate;
use crate::Refusal;
use crate::inventory::AffinityKind;
use crate::state::ResolvedTarget;

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let (request, pool) = (candidate.request, candidate.request.pool);
    for affinity in request.spec.hard_affinities() {
        if affinity.kind != AffinityKind::Apart {
            continue;
        }
        let conflicting = match affinity.target {
            ResolvedTarget::Instance(id) => pool
                .instance_by_id(id)
                .filter(|conflicting| pool.instance(*conflicting).machine == Some(candidate.host))
                .filter(|conflicting| Some(*conflicting) != request.instance),
            ResolvedTarget::Group(group) => pool.group(group).and_then(|members| {
                members
                    .on(candidate.host)
                    .find(|member| Some(*member) != request.instance)
            }),
            ResolvedTarget::Tag(_) | ResolvedTarget::Site(_) => None,
        };
        if let Some(conflicting) = conflicting {
            return Err(Refusal::NotApart {
                from: candidate.instance_name(conflicting),
            });
        }
    }
    Ok(())
}
