//! Enforces the instance's hard affinity rules with other instances and groups.

use super::HostCandidate;
use crate::Refusal;
use crate::inventory::AffinityKind;
use crate::state::ResolvedTarget;

/// An unplaced target imposes no constraint yet; `reverse_affinity` enforces the rule when the target is
/// placed.
pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let (request, pool) = (candidate.request, candidate.request.pool);
    for affinity in request.spec.hard_affinities() {
        if affinity.kind != AffinityKind::Together {
            continue;
        }
        match affinity.target {
            ResolvedTarget::Instance(id) => {
                let peer = pool
                    .instance_by_id(id)
                    .filter(|peer| Some(*peer) != request.instance);
                let is_on_other_host = |peer: &_| {
                    pool.instance(*peer)
                        .machine
                        .is_some_and(|peer_host| peer_host != candidate.host)
                };
                if let Some(peer) = peer.filter(is_on_other_host) {
                    return Err(Refusal::NotTogether {
                        with: candidate.instance_name(peer),
                    });
                }
            }
            ResolvedTarget::Group(group) => {
                let Some(members) = pool.group(group) else {
                    continue;
                };
                if members.any(request.instance) && !members.any_on(candidate.host, request.instance) {
                    return Err(Refusal::NotTogether {
                        with: candidate.detail(pool.symbols().groups.resolve(group)),
                    });
                }
            }
            ResolvedTarget::Tag(_) | ResolvedTarget::Site(_) => {}
        }
    }
    Ok(())
}
