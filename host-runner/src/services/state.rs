//! How a service is, as people are told.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::{ApiError, ErrorCode, RoleState, Service, ServiceMember, ServiceState};
use uuid::Uuid;

use super::backend::Known;

/// How long a member may not answer until people are told: a system needs its time to start.
const QUIET: Duration = Duration::from_secs(180);
/// The same for one that has something to install at its first boot.
const INSTALLS: Duration = Duration::from_secs(900);

/// What is wrong with a member that runs, and does not answer.
pub fn silent(service: &Service, members: &[Known], quiet: &BTreeMap<Uuid, Instant>) -> Option<ApiError> {
    let installs = (service.spec.member.first_boot.as_ref()).is_some_and(|boot| boot.user_data.is_some());
    let patience = if installs { INSTALLS } else { QUIET };
    let is_quiet = |member: &&Known| {
        let since = quiet.get(&member.instance);
        member.service == service.id && since.is_some_and(|since| since.elapsed() >= patience)
    };
    let member = members.iter().find(is_quiet)?;
    Some(is_silent(&member.name, service.spec.member_port))
}

/// What is said of it.
pub fn is_silent(name: &str, port: u16) -> ApiError {
    let message = format!("{name} runs, and nothing answers at its port {port}");
    let error = ApiError::new(ErrorCode::Unreachable, message);
    error
        .with("address", format!("{name}:{port}"))
        .with("why", "silent")
}

/// A service with those of all `members` that are its own, of which some are `answering`.
pub fn state(
    service: &Service,
    members: &[Known],
    answering: &BTreeSet<Uuid>,
    problem: Option<ApiError>,
) -> ServiceState {
    let own = members.iter().filter(|known| known.service == service.id);
    let mut members: Vec<ServiceMember> = own
        .map(|known| ServiceMember {
            instance: known.instance,
            name: known.name.clone(),
            machine: known.machine,
            answers: answering.contains(&known.instance),
            outdated: known.revision != service.revision,
            cost: 0,
            is_primary: None,
            requests_per_min: None,
            response_ms: None,
        })
        .collect();
    members.sort_by(|one, other| (&one.name, one.instance).cmp(&(&other.name, other.instance)));
    ServiceState {
        id: service.id,
        name: service.spec.name.clone(),
        port: service.spec.port,
        keeps_data: service.spec.keeps_data,
        role: service.spec.role.as_ref().map(|role| RoleState {
            stack: role.stack.clone(),
            name: role.name.clone(),
            after: role.after.clone(),
            waits_for: Vec::new(),
            has_secrets: !role.secrets.is_empty(),
        }),
        is_http: service.spec.is_http(),
        has_certificate: service.spec.certificate.is_some(),
        scale: service.spec.scale,
        hours: service.spec.hours.clone(),
        rent: service.spec.rent.clone(),
        members,
        waiting: 0,
        changes: Vec::new(),
        has_before: service.before.is_some(),
        went_back: service.went_back.clone(),
        problem,
    }
}
