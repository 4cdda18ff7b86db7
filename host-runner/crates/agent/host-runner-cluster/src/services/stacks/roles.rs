//! Dependencies between the roles of a stack: their start order, and the variables that describe them to each
//! other. Performs no I/O.

use std::fmt::Write as _;

use api::{InstanceSpec, Role, Service, ServiceState};

/// First line of every role's script.
pub const SHEBANG: &str = "#!/bin/sh\n";
/// Name prefix of the secrets that dependent roles do not receive.
const UNSHARED_PREFIX: &str = "unshared-";

/// Returns a service's role if the service belongs to `stack` and is not deleted.
pub fn role_in_stack<'a>(service: &'a Service, stack: &str) -> Option<&'a Role> {
    (service.spec.role.as_ref()).filter(|role| role.stack == stack && !service.ended)
}

/// Returns the roles that `own_role` starts after, with their services. Deleted roles are omitted.
fn dependencies<'a>(
    own_role: &'a Role,
    services: &'a [Service],
) -> impl Iterator<Item = (&'a Role, &'a Service)> {
    let stack_roles =
        (services.iter()).filter_map(|service| Some((role_in_stack(service, &own_role.stack)?, service)));
    stack_roles.filter(|(role, _)| own_role.after.contains(&role.name))
}

/// Returns the dependencies that do not have all their members healthy yet. The service's first member waits
/// for these.
pub fn pending_dependencies(service: &Service, services: &[Service], states: &[ServiceState]) -> Vec<String> {
    let is_ready = |other: &Service| {
        let own = states.iter().filter(|state| state.id == other.id);
        let members = own.flat_map(|state| &state.members);
        let healthy = members.filter(|member| member.answers).count();
        u32::try_from(healthy).is_ok_and(|healthy| healthy >= other.spec.scale.members_min)
    };
    let required = service
        .spec
        .role
        .iter()
        .flat_map(|own| dependencies(own, services));
    let pending = required.filter(|(_, other)| !is_ready(other));
    pending.map(|(role, _)| role.name.clone()).collect()
}

/// Prepends variables to a member's script that describe the member, its role and the roles it depends on.
pub fn inject_environment(member: &mut InstanceSpec, service: &Service, services: &[Service]) {
    let user_data = member
        .first_boot
        .as_mut()
        .and_then(|cloud_init| cloud_init.user_data.as_mut());
    let (Some(own_role), Some(user_data)) = (&service.spec.role, user_data) else {
        return;
    };
    let Some(script) = user_data.strip_prefix(SHEBANG) else {
        return;
    };
    let mut preamble = SHEBANG.to_owned();
    // The values are validated names, numbers and secrets, so none contains a quote.
    let mut export = |name: &str, value: &str| {
        let name = name.to_ascii_uppercase().replace('-', "_");
        // Writing to a String cannot fail.
        let _ = writeln!(preamble, "export MILLPOND_{name}='{value}'");
    };
    export("stack", &own_role.stack);
    export("role", &own_role.name);
    export("member", &member.name);
    for (role, Service { spec, .. }) in dependencies(own_role, services).chain([(own_role, service)]) {
        // Only stateful members have stable names.
        if spec.keeps_data {
            let names = (1..=spec.scale.members_max).map(|number| spec.member_name(number));
            export(
                &format!("{}_members", role.name),
                &names.collect::<Vec<_>>().join(" "),
            );
        }
        export(&format!("{}_port", role.name), &spec.member_port.to_string());
        for (name, secret) in &role.secrets {
            if role.name == own_role.name || !name.starts_with(UNSHARED_PREFIX) {
                export(&format!("{}_{name}", role.name), secret);
            }
        }
    }
    *user_data = preamble + script;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use api::ServiceMember;
    use uuid::Uuid;

    use super::super::template::tests::{built_in_template, stack_services};
    use super::*;
    use crate::services::placement::member_spec;
    use crate::services::status::service_status;

    fn exported_variables(service: &Service, services: &[Service]) -> Vec<String> {
        let mut member = member_spec(service, service.spec.member_name(1));
        inject_environment(&mut member, service, services);
        let script = member.first_boot.unwrap().user_data.unwrap();
        let lines = script
            .lines()
            .filter_map(|line| line.strip_prefix("export MILLPOND_"));
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn environment_covers_own_role_and_its_dependencies() {
        let template = built_in_template("postgresql");
        let all = [
            stack_services("shop", &template),
            stack_services("other", &template),
        ]
        .concat();
        assert_eq!(
            exported_variables(&all[1], &all),
            [
                "STACK='shop'",
                "ROLE='db'",
                "MEMBER='shop-db-1'",
                "ETCD_MEMBERS='shop-etcd-1 shop-etcd-2 shop-etcd-3'",
                "ETCD_PORT='2379'",
                "DB_MEMBERS='shop-db-1 shop-db-2'",
                "DB_PORT='5432'",
                "DB_PASSWORD='secret'",
                "DB_REPLICATION='secret'",
            ]
        );
        let is_of_later_role = |line: &String| line.starts_with("DB_");
        assert!(!exported_variables(&all[0], &all).iter().any(is_of_later_role));
    }

    #[test]
    fn unshared_secret_reaches_only_its_own_role() {
        let all = stack_services("shop", &built_in_template("kubernetes"));
        let secrets_of = |service| {
            let mut variables = exported_variables(service, &all);
            variables.retain(|line| line.ends_with("='secret'"));
            variables
        };
        assert_eq!(
            secrets_of(&all[0]),
            ["CONTROL_JOIN='secret'", "CONTROL_UNSHARED_KUBERNETES_CA='secret'"]
        );
        assert_eq!(secrets_of(&all[1]), ["CONTROL_JOIN='secret'"]);
    }

    #[test]
    fn role_waits_until_dependencies_are_healthy() {
        let mut all = stack_services("shop", &built_in_template("postgresql"));
        assert_eq!(pending_dependencies(&all[0], &all, &[]), [""; 0]);
        assert_eq!(pending_dependencies(&all[1], &all, &[]), ["etcd"]);
        let member = |is_healthy| ServiceMember {
            cost: 0,
            instance: Uuid::now_v7(),
            name: String::new(),
            machine: Uuid::nil(),
            answers: is_healthy,
            is_primary: None,
            requests_per_min: None,
            response_ms: None,
            outdated: false,
        };
        let mut etcd = [service_status(&all[0], &[], &BTreeSet::new(), None)];
        etcd[0].members = [true, true, false].map(member).to_vec();
        assert_eq!(pending_dependencies(&all[1], &all, &etcd), ["etcd"]);
        etcd[0].members[2].answers = true;
        assert_eq!(pending_dependencies(&all[1], &all, &etcd), [""; 0]);
        all[0].ended = true;
        assert_eq!(pending_dependencies(&all[1], &all, &[]), [""; 0]);
    }
}
