//! What a service's next member is, and where it goes. Pure.

use api::{
    Affinity, AffinityKind, AffinityTarget, ApiError, InstanceSpec, Placement, PortRequest, Service,
    ServiceSpec,
};
use uuid::Uuid;

use crate::pool_view::Placer;

/// A member as its service says, and far from the others, who are its `siblings`.
pub fn member_spec(service: &Service, name: String, siblings: &[Uuid]) -> InstanceSpec {
    let spec = &service.spec;
    let mut member = spec.member.clone();
    // What somebody has noted about a server that it was made from is not about its members.
    (member.name, member.note) = (name, None);
    let placement = &mut member.placement;
    (placement.service, placement.revision) = (Some(service.id), service.revision);
    placement.keeps_data = spec.keeps_data;
    placement.group = Some(group_of(spec).to_owned());
    placement.affinities = apart(spec, siblings);
    for guest in [spec.member_port].into_iter().chain(spec.check_port) {
        if !member.ports.iter().any(|port| port.guest == guest) {
            member.ports.push(PortRequest {
                guest,
                ..PortRequest::default()
            });
        }
    }
    for port in &mut member.ports {
        // Two on one machine cannot have the same.
        (port.host, port.open) = (None, false);
    }
    member
}

/// The group of its members. Those of a stack have one, as they have to reach each other.
fn group_of(spec: &ServiceSpec) -> &str {
    spec.role.as_ref().map_or(&spec.name, |role| &role.stack)
}

fn apart(spec: &ServiceSpec, siblings: &[Uuid]) -> Vec<Affinity> {
    let from = |target| Affinity {
        kind: AffinityKind::Apart,
        target,
        hard: false,
    };
    if spec.role.is_none() {
        let name = spec.name.clone();
        return vec![from(AffinityTarget::Group { name })];
    }
    // Its group has other roles, too, of which it may well be near.
    let named = siblings.iter().zip(0..Placement::AFFINITIES.max);
    named
        .map(|(id, _)| from(AffinityTarget::Instance { id: *id }))
        .collect()
}

/// Finds a member its machine. `what` people call it in a refusal.
///
/// # Errors
/// No machine can take it.
pub fn place(placer: &mut Placer<'_>, id: Uuid, member: &InstanceSpec, what: &str) -> Result<Uuid, ApiError> {
    // First where no other member is: what is even about a pool is not what keeps a service alive.
    let mut alone = member.clone();
    for affinity in &mut alone.placement.affinities {
        affinity.hard = true;
    }
    let machine = placer
        .choose(&alone, what)
        .or_else(|_| placer.choose(member, what))?;
    placer.seat(id, member, machine);
    Ok(machine)
}
