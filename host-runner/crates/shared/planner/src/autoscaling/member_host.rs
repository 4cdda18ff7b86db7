//! Chooses the host of a new service member.

use crate::inventory::{Affinity, AffinityKind, AffinityTarget};

/// Returns the preference for staying apart from `target`.
pub fn soft_anti_affinity(target: AffinityTarget) -> Affinity {
    Affinity {
        kind: AffinityKind::Apart,
        target,
        hard: false,
    }
}

/// Chooses a member's host. `choose` places the member under the additional hard rules that it is given.
///
/// Placement trades preferences against an even load, but availability matters more for a service. Each set
/// of `preferences`, most important first, therefore becomes hard as long as some host with capacity
/// satisfies it.
///
/// # Errors
/// Fails if `choose` finds no host even without additional rules.
pub fn choose_member_host<H, E>(
    preferences: impl IntoIterator<Item = Vec<Affinity>>,
    mut choose: impl FnMut(&[Affinity]) -> Result<H, E>,
) -> Result<H, E> {
    let mut rules = Vec::new();
    let mut host = choose(&rules)?;
    for set in preferences {
        let satisfied = rules.len();
        rules.extend(set.into_iter().map(|preference| Affinity {
            hard: true,
            ..preference
        }));
        match choose(&rules) {
            Ok(preferred) => host = preferred,
            Err(_) => rules.truncate(satisfied),
        }
    }
    Ok(host)
}
