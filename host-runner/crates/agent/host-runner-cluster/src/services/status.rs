//! Builds the status of a service for the API.

use std::collections::BTreeSet;

use api::{ApiError, RoleState, Service, ServiceMember, ServiceState};
use uuid::Uuid;

use super::backend::MemberEndpoint;

/// Returns a service's status, listing those `members` that belong to it. The caller fills in metrics, costs
/// and scaling events.
pub fn service_status(
    service: &Service,
    members: &[MemberEndpoint],
    healthy: &BTreeSet<Uuid>,
    problem: Option<ApiError>,
) -> ServiceState {
    let service_members = members.iter().filter(|member| member.service == service.id);
    let mut members: Vec<ServiceMember> = service_members
        .map(|member| ServiceMember {
            instance: member.instance,
            name: member.name.clone(),
            machine: member.host,
            answers: healthy.contains(&member.instance),
            outdated: member.revision != service.revision,
            cost: 0,
            is_primary: None,
            requests_per_min: None,
            response_ms: None,
        })
        .collect();
    members.sort_by(|left, right| (&left.name, left.instance).cmp(&(&right.name, right.instance)));
    ServiceState {
        id: service.id,
        name: service.spec.name.clone(),
        port: service.spec.port,
        public: service.spec.is_public(),
        keeps_data: service.spec.keeps_data,
        role: service.spec.role.as_ref().map(|role| RoleState {
            stack: role.stack.clone(),
            name: role.name.clone(),
            after: role.after.clone(),
            waits_for: Vec::new(),
            has_secrets: !role.secrets.is_empty(),
            has_kubeconfig: role.secrets.contains_key(catalogue::kubeconfig::CA_SECRET),
        }),
        is_http: service.spec.is_http(),
        has_certificate: service.spec.certificate.is_some(),
        scale: service.spec.scale,
        hours: service.spec.hours.clone(),
        rent: service.spec.rent.clone(),
        members,
        waiting: 0,
        changes: Vec::new(),
        has_before: service.previous_member().is_some(),
        went_back: service.went_back.clone(),
        problem,
    }
}
