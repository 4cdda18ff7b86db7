//! Validates stack templates and converts each role to a service spec. Performs no I/O.

use std::collections::BTreeSet;

use api::{
    CloudInitSettings, DiskSpec, InstanceSpec, PortForwardSpec, Role, RoleTemplate, SERVICE_MEMBERS,
    STACK_ROLES_MAX, STACK_TEMPLATE_VERSION, Service, ServiceScale, ServiceSpec, StackTemplate,
};
use rand::distr::{Alphanumeric, SampleString as _};
use sha2::{Digest as _, Sha256};

use super::roles::SHEBANG;
use crate::cluster::service_registry::ServiceError;
use crate::host::hex;
use crate::state::validation::check_name;

/// 24 alphanumeric characters give 142 bits of entropy.
const SECRET_CHARS: usize = 24;
const SSH_PORT: u16 = 22;

/// Validates a template's limits and the relations between its roles. Each role is validated separately as a
/// service.
pub fn validate(name: &str, template: &StackTemplate) -> Result<(), ServiceError> {
    check_name(name)?;
    let check_range = |field, given, min, max| {
        let is_within = (min..=max).contains(&given);
        is_within.then_some(()).ok_or(ServiceError::OutOfRange {
            field,
            given,
            min,
            max,
        })
    };
    check_range("version", template.version, 1, STACK_TEMPLATE_VERSION)?;
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    check_range("roles", count(template.roles.len()), 1, count(STACK_ROLES_MAX))?;
    let mut earlier = BTreeSet::new();
    for role in &template.roles {
        check_name(&role.name)?;
        check_range("members", role.members, SERVICE_MEMBERS.min, SERVICE_MEMBERS.max)?;
        let members_max = role.members_if_room.unwrap_or(role.members);
        check_range("members_if_room", members_max, role.members, SERVICE_MEMBERS.max)?;
        let invalid = |rule| ServiceError::InvalidRole {
            role: role.name.clone(),
            rule,
        };
        if !role.after.iter().all(|other| earlier.contains(other)) {
            return Err(invalid(
                "`after` can only name roles that are defined earlier in the template",
            ));
        }
        if !earlier.insert(&role.name) {
            return Err(invalid("the name is used by another role"));
        }
    }
    Ok(())
}

pub fn service_name(stack: &str, role: &str) -> String {
    format!("{stack}-{role}")
}

/// Generates a random password.
pub fn generate_secret() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), SECRET_CHARS)
}

/// Builds the service spec of a role, or returns `None` if its current service was built from the same
/// template.
///
/// Existing secrets, and settings that templates do not cover, are preserved.
pub fn service_spec(
    stack: &str,
    role: &RoleTemplate,
    login: &CloudInitSettings,
    current: Option<&Service>,
    make_secret: impl Fn() -> String,
) -> Option<ServiceSpec> {
    let current = current.map(|current| &current.spec);
    let current_role = current.and_then(|current| current.role.as_ref());
    let template_digest = hex(&Sha256::digest(serde_json::to_vec(role).unwrap_or_default()));
    if current_role.is_some_and(|current_role| current_role.template_digest == template_digest) {
        return None;
    }
    let secret = |name: &String| {
        let existing = current_role.and_then(|current_role| current_role.secrets.get(name).cloned());
        (name.clone(), existing.unwrap_or_else(&make_secret))
    };
    let name = service_name(stack, &role.name);
    Some(ServiceSpec {
        port: role.port,
        public: role.public.or(current.and_then(|current| current.public)),
        check_path: role.check_path.clone(),
        check_port: role.check_port,
        primary_path: role.primary_path.clone(),
        keeps_data: role.keeps_data,
        certificate: current.and_then(|current| current.certificate.clone()),
        sites: current.map(|current| current.sites).unwrap_or_default(),
        rent: current.and_then(|current| current.rent.clone()),
        sticky: current.is_some_and(|current| current.sticky),
        hours: current.map(|current| current.hours.clone()).unwrap_or_default(),
        role: Some(Role {
            stack: stack.to_owned(),
            name: role.name.clone(),
            after: role.after.clone(),
            secrets: role.secrets.iter().map(secret).collect(),
            template_digest,
        }),
        ..ServiceSpec::new(
            &name,
            role_member_spec(&name, role, login),
            role.member_port,
            role_scale(role, current),
        )
    })
}

/// Returns the size of a role. Templates have only fixed sizes, so a range is the user's own setting and stays.
fn role_scale(role: &RoleTemplate, current: Option<&ServiceSpec>) -> ServiceScale {
    let Some(ServiceSpec { scale, .. }) = current else {
        return ServiceScale::of(role.members, role.members);
    };
    if scale.members_min < scale.members_max {
        return ServiceScale {
            members_max: scale.members_max.max(role.members),
            ..*scale
        };
    }
    let members_max = role.members_if_room.unwrap_or(role.members).max(role.members);
    let count = scale.members_max.clamp(role.members, members_max);
    ServiceScale::of(count, count)
}

fn role_member_spec(name: &str, role: &RoleTemplate, login: &CloudInitSettings) -> InstanceSpec {
    InstanceSpec {
        disks: vec![DiskSpec::new(role.disk_mib)],
        ports: vec![PortForwardSpec {
            guest: SSH_PORT,
            ..PortForwardSpec::default()
        }],
        first_boot: Some(CloudInitSettings {
            // A shell would treat the CR of Windows line endings as part of a word.
            user_data: Some(format!("{SHEBANG}{}", role.script.replace("\r\n", "\n"))),
            ..login.clone()
        }),
        ..InstanceSpec::new(name, &role.image, role.vcpus, role.memory_mib)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::cluster::service_registry;

    pub fn built_in_template(name: &str) -> StackTemplate {
        catalogue::stacks::parse(catalogue::stacks::built_in_text(name).unwrap()).unwrap()
    }

    fn login() -> CloudInitSettings {
        CloudInitSettings {
            user: "ada".to_owned(),
            ssh_keys: Vec::new(),
            time_zone: None,
            user_data: None,
        }
    }

    /// Builds the services of a new stack, with every password set to `secret`.
    pub fn stack_services(stack: &str, template: &StackTemplate) -> Vec<Service> {
        let service = |role| {
            let spec = service_spec(stack, role, &login(), None, || "secret".to_owned());
            Service::new(Uuid::now_v7(), 1, spec.unwrap())
        };
        template.roles.iter().map(service).collect()
    }

    #[test]
    fn built_in_templates_produce_valid_services() {
        for (name, _) in catalogue::stacks::BUILT_IN {
            let template = built_in_template(name);
            validate(&template.name, &template).unwrap();
            for service in stack_services(name, &template) {
                service_registry::validate_service(&service).unwrap();
            }
        }
    }

    #[test]
    fn roles_and_members_are_accepted_up_to_their_limits() {
        let is_in_range = |roles: usize, members| {
            let mut template = built_in_template("postgresql");
            let first = template.roles.remove(0);
            let role = |number| api::RoleTemplate {
                name: format!("role{number}"),
                members,
                members_if_room: None,
                ..first.clone()
            };
            template.roles = (0..roles).map(role).collect();
            !matches!(validate("shop", &template), Err(ServiceError::OutOfRange { .. }))
        };
        assert!(is_in_range(STACK_ROLES_MAX, SERVICE_MEMBERS.max));
        assert!(!is_in_range(STACK_ROLES_MAX + 1, 1));
        assert!(!is_in_range(1, SERVICE_MEMBERS.max + 1));
    }

    #[test]
    fn invalid_template_is_rejected_with_the_rule() {
        let error_after = |change: fn(&mut StackTemplate)| {
            let mut template = built_in_template("postgresql");
            change(&mut template);
            validate("shop", &template).unwrap_err().to_string()
        };
        assert!(
            error_after(|template| template.roles.reverse())
                .starts_with("invalid role db: `after` can only name roles")
        );
        assert_eq!(
            error_after(|template| template.roles[1] = template.roles[0].clone()),
            "invalid role etcd: the name is used by another role"
        );
        assert_eq!(
            error_after(|template| template.version = 2),
            "version must be between 1 and 1, not 2"
        );
        assert_eq!(
            error_after(|template| template.roles.clear()),
            "roles must be between 1 and 10, not 0"
        );
        assert_eq!(
            error_after(|template| template.roles[0].members_if_room = Some(2)),
            "members_if_room must be between 3 and 50, not 2"
        );
    }

    #[test]
    fn reapplied_role_preserves_secrets_size_and_settings() {
        let template = built_in_template("postgresql");
        let mut current = stack_services("shop", &template).remove(1);
        current.spec.scale = ServiceScale::of(3, 3);
        current.spec.sticky = true;
        let mut role = template.roles[1].clone();
        let reapply =
            |role: &RoleTemplate| service_spec("shop", role, &login(), Some(&current), || "new".to_owned());
        assert_eq!(reapply(&role), None);

        role.secrets.push("monitoring".to_owned());
        role.members_if_room = Some(5);
        let changed = reapply(&role).unwrap();
        assert_eq!(changed.scale, ServiceScale::of(3, 3));
        assert!(changed.sticky);
        let secrets = changed.role.unwrap().secrets;
        assert_eq!([&secrets["password"], &secrets["monitoring"]], ["secret", "new"]);
    }

    #[test]
    fn reapplied_role_preserves_autoscaling() {
        let template = built_in_template("postgresql");
        let mut current = stack_services("shop", &template).remove(1);
        let autoscaling = |members_max| ServiceScale {
            cpu_percent: Some(60),
            requests_per_s: Some(200),
            sleeps_after_s: Some(600),
            ..ServiceScale::of(0, members_max)
        };
        current.spec.scale = autoscaling(6);
        let mut role = template.roles[1].clone();
        role.members_if_room = None;
        for (members, members_max) in [(1, 6), (8, 8)] {
            role.members = members;
            let changed = service_spec("shop", &role, &login(), Some(&current), String::new).unwrap();
            assert_eq!(changed.scale, autoscaling(members_max));
        }
    }
}
