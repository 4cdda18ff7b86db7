//! Validation of service definitions. Performs no I/O.

use api::schedule::parse_time_of_day;
use api::{
    CreateInstance, InstanceSpec, Placement, RENTED_SITES_MAX, ROLE_SECRETS_MAX, Role, SCALING_SCHEDULES_MAX,
    SERVICE_CPU_PERCENT, SERVICE_IDLE_TIMEOUT_S, SERVICE_MEMBERS, SERVICE_REQUESTS_PER_S, STACK_ROLES_MAX,
    Service, ServiceScale, ServiceSpec,
};

use super::ServiceError;
use crate::state::validation::{check_create, check_name, is_valid_name, is_valid_site_name};

const TIME_ZONE_CHARS_MAX: usize = 64;
const CHECK_PATH_CHARS_MAX: usize = 200;
/// Maximum length of a role's secret or template digest.
const SECRET_CHARS_MAX: usize = 64;

/// Maximum size of a certificate with its chain and key: five times the usual size.
const CERTIFICATE_BYTES_MAX: usize = 32 << 10;

/// Validates a service definition.
///
/// Services gossiped by peers must pass too, because their fields end up in HAProxy's configuration.
pub fn validate_service(service: &Service) -> Result<(), ServiceError> {
    let Service { generation, spec, .. } = service;
    let previous = service.before.iter().map(|previous| &previous.member);
    for member in previous.chain([&spec.member]) {
        let mut member = InstanceSpec {
            name: spec.member_name(SERVICE_MEMBERS.max),
            ..member.clone()
        };
        member.placement.service = Some(service.id);
        check_create(&CreateInstance {
            generation: *generation,
            spec: member,
            start: true,
        })?;
    }
    // Each host's load balancer validates the content. Dropping a gossiped service here would hide both the
    // service and the reason from the user.
    if (spec.certificate.as_ref()).is_some_and(|certificate| certificate.len() > CERTIFICATE_BYTES_MAX) {
        let reason = format!(
            "it is longer than {CERTIFICATE_BYTES_MAX} bytes; provide only the certificate, its chain and its key"
        );
        return Err(ServiceError::UnusableCertificate { reason });
    }
    let ServiceScale {
        members_min,
        members_max,
        cpu_percent,
        requests_per_s,
        sleeps_after_s,
    } = spec.scale;
    if members_max < SERVICE_MEMBERS.min || members_min > members_max || members_max > SERVICE_MEMBERS.max {
        return Err(ServiceError::members_out_of_range(members_min.max(members_max)));
    }
    if let Some(given) = sleeps_after_s
        && !(SERVICE_IDLE_TIMEOUT_S.min..=SERVICE_IDLE_TIMEOUT_S.max).contains(&given)
    {
        return Err(ServiceError::OutOfRange {
            field: "sleeps_after_s",
            given,
            min: SERVICE_IDLE_TIMEOUT_S.min,
            max: SERVICE_IDLE_TIMEOUT_S.max,
        });
    }
    if let Some(given) = cpu_percent
        && !(SERVICE_CPU_PERCENT.min..=SERVICE_CPU_PERCENT.max).contains(&given)
    {
        return Err(ServiceError::cpu_target_out_of_range(given));
    }
    if let Some(given) = requests_per_s
        && !(SERVICE_REQUESTS_PER_S.min..=SERVICE_REQUESTS_PER_S.max).contains(&given)
    {
        return Err(ServiceError::request_target_out_of_range(given));
    }
    let is_fixed = members_min == members_max;
    let size_limit = if is_fixed {
        SERVICE_MEMBERS.max
    } else {
        members_max
    };
    for schedule in &spec.hours {
        let is_valid = parse_time_of_day(&schedule.from).is_some()
            && parse_time_of_day(&schedule.until).is_some()
            && schedule.from != schedule.until
            && schedule.days.iter().all(|day| (1..=7).contains(day))
            && schedule.days.len() <= 7
            && schedule
                .time_zone
                .as_ref()
                .is_none_or(|zone| zone.len() <= TIME_ZONE_CHARS_MAX);
        if !is_valid || spec.hours.len() > SCALING_SCHEDULES_MAX {
            return Err(ServiceError::InvalidSchedule);
        }
        if !(members_min..=size_limit).contains(&schedule.members_min) {
            return Err(ServiceError::OutOfRange {
                field: "hours.members_min",
                given: schedule.members_min,
                min: members_min,
                max: size_limit,
            });
        }
    }
    validate_endpoints(spec)?;
    if spec.keeps_data && !(is_fixed && spec.hours.is_empty()) {
        return Err(ServiceError::InvalidSpec {
            field: "scale",
            rule: "a stateful service has a fixed size: members_min must equal members_max, and hours must be empty",
        });
    }
    validate_budget(spec)?;
    spec.role.iter().try_for_each(validate_role)
}

/// Validates the site prices. Each price may become an affinity of a member, so it counts against that limit.
fn validate_budget(spec: &ServiceSpec) -> Result<(), ServiceError> {
    let Some(budget) = &spec.rent else { return Ok(()) };
    let affinities = spec.member.placement.affinities.len() + budget.prices.len();
    let is_within_limit = u32::try_from(affinities).is_ok_and(|count| count <= Placement::AFFINITIES.max);
    if is_within_limit
        && budget.prices.len() <= RENTED_SITES_MAX
        && budget.prices.keys().all(|name| is_valid_site_name(name))
    {
        return Ok(());
    }
    Err(ServiceError::InvalidSpec {
        field: "rent.prices",
        rule: "rent.prices takes at most 4 valid site names, and at most 16 together with the member's affinities",
    })
}

/// Validates the ports, the health check paths, and the options that depend on them.
fn validate_endpoints(spec: &ServiceSpec) -> Result<(), ServiceError> {
    for (field, port) in [
        ("port", spec.port),
        ("member_port", Some(spec.member_port)),
        ("check_port", spec.check_port),
    ] {
        if port == Some(0) {
            return Err(ServiceError::OutOfRange {
                field,
                given: 0,
                min: 1,
                max: u16::MAX.into(),
            });
        }
    }
    let is_valid_path = |path: &String| {
        let is_safe = |c: char| c.is_ascii_graphic() && !"\"'\\#`$".contains(c);
        path.starts_with('/') && path.len() <= CHECK_PATH_CHARS_MAX && path.chars().all(is_safe)
    };
    for (field, path) in [
        ("check_path", &spec.check_path),
        ("primary_path", &spec.primary_path),
    ] {
        if !path.iter().all(is_valid_path) {
            return Err(ServiceError::InvalidPath { field });
        }
    }
    let invalid = |field, rule| Err(ServiceError::InvalidSpec { field, rule });
    if spec.check_path.is_none() && (spec.check_port.is_some() || spec.primary_path.is_some()) {
        return invalid("check_path", "check_port and primary_path require check_path");
    }
    if spec.scale.members_min == 0
        && (spec.port.is_none() || spec.check_port.is_some() || spec.primary_path.is_some())
    {
        return invalid(
            "scale",
            "a service that scales to zero needs a port, and cannot have check_port or primary_path",
        );
    }
    if spec.sites.nearest_first && (spec.scale.members_min == 0 || spec.primary_path.is_some()) {
        return invalid(
            "sites",
            "nearest_first cannot be combined with scale to zero or with primary_path",
        );
    }
    Ok(())
}

/// Validates a stack role. Its names and secrets become variables in a shell script.
fn validate_role(role: &Role) -> Result<(), ServiceError> {
    check_name(&role.stack)?;
    check_name(&role.name)?;
    let invalid = |rule| {
        let role = role.name.clone();
        Err(ServiceError::InvalidRole { role, rule })
    };
    if role.after.len() > STACK_ROLES_MAX || !role.after.iter().all(|name| is_valid_name(name)) {
        return invalid("`after` must list at most 10 valid role names");
    }
    // `members` and `port` are reserved for the variables that locate the role.
    let is_valid_secret_name =
        |name: &String| is_valid_name(name) && !["members", "port"].contains(&name.as_str());
    if role.secrets.len() > ROLE_SECRETS_MAX || !role.secrets.keys().all(is_valid_secret_name) {
        return invalid(
            "at most 10 secrets are allowed, with names of a-z, 0-9 and -; `members` and `port` are reserved",
        );
    }
    let is_safe = |text: &String| {
        text.len() <= SECRET_CHARS_MAX && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    if !role.secrets.values().chain([&role.template_digest]).all(is_safe) {
        return invalid("each secret and the template digest must consist of at most 64 letters and digits");
    }
    Ok(())
}
