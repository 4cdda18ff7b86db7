//! Enforces hard affinity and anti-affinity rules on host tags.

use super::HostCandidate;
use crate::Refusal;
use crate::inventory::AffinityKind;
use crate::state::ResolvedTarget;

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    for affinity in candidate.request.spec.hard_affinities() {
        let ResolvedTarget::Tag(name) = affinity.target else {
            continue;
        };
        let tag = || candidate.detail(candidate.request.pool.symbols().tags.resolve(name));
        match (affinity.kind, candidate.entry.has_tag(name)) {
            (AffinityKind::Together, true) | (AffinityKind::Apart, false) => {}
            (AffinityKind::Together, false) => return Err(Refusal::TagMissing { tag: tag() }),
            (AffinityKind::Apart, true) => return Err(Refusal::TagForbidden { tag: tag() }),
        }
    }
    Ok(())
}
