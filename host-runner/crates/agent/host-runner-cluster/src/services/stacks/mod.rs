//! Stacks: groups of related services that are deployed from one template, with one service per role.
//!
//! A stack has no state beyond its services. It is gossiped with them, and each role is healed, scaled and
//! load-balanced like any other service.

pub mod roles;
mod template;

use std::collections::BTreeSet;

use api::{HostSnapshot, NetworkMode, PlannedMember, RoleTemplate, Service, SetService, SetStack, StackPlan};
use uuid::Uuid;

use self::roles::role_in_stack;
use super::ServiceManager;
use super::placement::{member_spec, place_member};
use crate::cluster::service_registry::ServiceError;
use crate::cluster::view::Placer;
use crate::network::PortReservation;

/// The changes that a stack request would make.
#[derive(Debug)]
struct StackChanges {
    plan: StackPlan,
    /// The services to create, update or delete.
    services: Vec<Service>,
}

impl ServiceManager {
    /// Returns what [`set_stack`](Self::set_stack) would do, without changing anything.
    ///
    /// # Errors
    /// Fails in the same cases as `set_stack`, except that the plan lists the roles that the template lacks.
    pub async fn plan_stack(&self, name: &str, request: &SetStack) -> Result<StackPlan, ServiceError> {
        let snapshots = self.view.snapshots().await;
        Ok(self.prepare_stack(name, request, &snapshots)?.plan)
    }

    /// Creates or updates a stack atomically. Roles with an unchanged template are left alone.
    ///
    /// # Errors
    /// Fails if the template is invalid or lacks a role that is to stay, a name is in use, or the pool lacks
    /// capacity for the members of the new roles.
    pub async fn set_stack(&self, name: &str, request: &SetStack) -> Result<StackPlan, ServiceError> {
        let snapshots = self.view.snapshots().await;
        let _guard = self.lock_updates();
        let StackChanges { plan, services } = self.prepare_stack(name, request, &snapshots)?;
        check_deletions_requested(&plan.ends, &request.delete_roles)?;
        self.registry.merge(services)?;
        Ok(plan)
    }

    /// Deletes all roles of a stack. Succeeds if the stack does not exist.
    pub fn delete_stack(&self, name: &str) -> Result<(), ServiceError> {
        let _guard = self.lock_updates();
        let stack_services = self.list().into_iter();
        let stack_services = stack_services.filter(|service| role_in_stack(service, name).is_some());
        self.registry.merge(
            stack_services
                .filter_map(|service| self.deletion(service.id))
                .collect(),
        )?;
        Ok(())
    }

    fn prepare_stack(
        &self,
        name: &str,
        request: &SetStack,
        snapshots: &[HostSnapshot],
    ) -> Result<StackChanges, ServiceError> {
        template::validate(name, &request.template)?;
        if self.host_info.current().network != NetworkMode::Pool {
            return Err(ServiceError::NoPoolNetwork);
        }
        let mut existing = self.list();
        check_names_are_free(name, &request.template.roles, &existing, snapshots)?;
        let (removed_roles, mut services): (Vec<String>, Vec<Service>) = (existing.iter())
            .filter_map(|service| Some((role_in_stack(service, name)?.name.clone(), service)))
            .filter(|(role, _)| {
                !request
                    .template
                    .roles
                    .iter()
                    .any(|requested| requested.name == *role)
            })
            .filter_map(|(role, service)| Some((role, self.deletion(service.id)?)))
            .unzip();
        existing.retain(|service| !services.iter().any(|deleted| deleted.id == service.id));
        let mut new_roles = Vec::new();
        for role in &request.template.roles {
            let has_role =
                |service: &&Service| role_in_stack(service, name).is_some_and(|own| own.name == role.name);
            let current = existing.iter().find(has_role).cloned();
            let Some(mut spec) = template::service_spec(
                name,
                role,
                &request.login,
                current.as_ref(),
                template::generate_secret,
            ) else {
                continue;
            };
            let current_port = current.as_ref().and_then(|current| current.spec.port);
            spec.port = spec
                .port
                .map(|requested_port| self.find_free_port(requested_port, current_port, &existing));
            let (id, generation) = current.as_ref().map_or_else(
                || (Uuid::now_v7(), 1),
                |current| (current.id, current.generation.saturating_add(1)),
            );
            let service = self.prepare(id, SetService { generation, spec }, &existing)?;
            existing.retain(|other| other.id != id);
            existing.push(service.clone());
            match current {
                Some(_) => services.push(service),
                None => new_roles.push((role, service)),
            }
        }
        let members = place_new_roles(&mut new_roles, snapshots)?;
        services.extend(new_roles.into_iter().map(|(_, service)| service));
        let plan = StackPlan {
            name: name.to_owned(),
            is_unchanged: services.is_empty(),
            members,
            ends: removed_roles,
        };
        Ok(StackChanges { plan, services })
    }

    /// Returns the first free port from `requested_port` upwards, preferring the one that the role already
    /// has. If none is free, returns `requested_port`, so that the resulting error names it.
    fn find_free_port(&self, requested_port: u16, current_port: Option<u16>, existing: &[Service]) -> u16 {
        const PORT_SEARCH_RANGE: u16 = 100;
        let mut candidates = requested_port..=requested_port.saturating_add(PORT_SEARCH_RANGE);
        if let Some(current_port) = current_port.filter(|current_port| candidates.contains(current_port)) {
            return current_port;
        }
        let instance_ports = self.mesh.virtual_ip_ports();
        let is_free = |port: &u16| {
            !existing.iter().any(|other| other.spec.port == Some(*port))
                && !instance_ports.contains_key(port)
                && PortReservation::bind(*port, true).is_ok()
        };
        candidates.find(is_free).unwrap_or(requested_port)
    }
}

/// Checks that each role that a template lacks is meant to go. The template may be older than the role.
fn check_deletions_requested(omitted: &[String], requested: &[String]) -> Result<(), ServiceError> {
    match omitted.iter().find(|role| !requested.contains(role)) {
        Some(role) => Err(ServiceError::OmittedRole { role: role.clone() }),
        None => Ok(()),
    }
}

/// Checks that the names of a stack and its services are free. Any instance in the stack's group can reach
/// all its members, so a new stack needs an empty group.
fn check_names_are_free(
    stack: &str,
    roles: &[RoleTemplate],
    existing: &[Service],
    snapshots: &[HostSnapshot],
) -> Result<(), ServiceError> {
    let (own, others): (Vec<&Service>, Vec<&Service>) = existing
        .iter()
        .partition(|service| role_in_stack(service, stack).is_some());
    let mut taken: BTreeSet<&str> = others.iter().map(|other| other.spec.name.as_str()).collect();
    if own.is_empty() {
        let instances = snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        taken.extend(instances.filter_map(|instance| instance.spec.placement.group.as_deref()));
    }
    let services = roles.iter().map(|role| template::service_name(stack, &role.name));
    let mut names = std::iter::once(stack.to_owned()).chain(services);
    match names.find(|name| taken.contains(name.as_str())) {
        Some(name) => Err(ServiceError::NameTaken { name }),
        None => Ok(()),
    }
}

/// Plans the placement of the new roles' members.
///
/// Required members are placed first. Optional ones (`members_if_room`) then fill the remaining capacity, and
/// each role is sized to the number placed.
fn place_new_roles(
    new_roles: &mut [(&RoleTemplate, Service)],
    snapshots: &[HostSnapshot],
) -> Result<Vec<PlannedMember>, ServiceError> {
    let mut placer = Placer::new(snapshots, |_| true).map_err(ServiceError::unschedulable)?;
    let mut placed: Vec<(Vec<Uuid>, Vec<PlannedMember>)> =
        new_roles.iter().map(|_| Default::default()).collect();
    for is_required in [true, false] {
        for ((role, service), (siblings, members)) in new_roles.iter_mut().zip(&mut placed) {
            let numbers = if is_required {
                1..=role.members
            } else {
                role.members.saturating_add(1)..=role.members_if_room.unwrap_or_default()
            };
            for number in numbers {
                let (id, name) = (Uuid::now_v7(), service.spec.member_name(number));
                let mut member = member_spec(service, name.clone());
                let host_id =
                    match place_member(&mut placer, &service.spec, (id, &mut member), siblings, &name) {
                        Ok(host_id) => host_id,
                        Err(refusal) if is_required => {
                            return Err(ServiceError::unschedulable(refusal.with("name", name)));
                        }
                        Err(_) => break,
                    };
                siblings.push(id);
                members.push(PlannedMember {
                    role: role.name.clone(),
                    name,
                    memory_mib: member.memory_mib,
                    machine: host_id,
                });
                (service.spec.scale.members_min, service.spec.scale.members_max) = (number, number);
            }
        }
    }
    Ok(placed.into_iter().flat_map(|(_, members)| members).collect())
}

#[cfg(test)]
mod tests {
    use api::{ErrorCode, Mib, StackTemplate};

    use super::template::tests::{built_in_template, stack_services};
    use super::*;
    use crate::services::placement::tests::empty_host;

    /// Returns the planned members and the resulting size of each role.
    fn plan_members(
        template: &StackTemplate,
        pool: &[HostSnapshot],
    ) -> Result<(Vec<PlannedMember>, Vec<u32>), ServiceError> {
        let mut new_roles: Vec<_> = template
            .roles
            .iter()
            .zip(stack_services("shop", template))
            .collect();
        let members = place_new_roles(&mut new_roles, pool)?;
        let counts = new_roles
            .iter()
            .map(|(_, service)| service.spec.scale.members_min);
        Ok((members, counts.collect()))
    }

    /// Three members of 512 MiB, followed by two of 1 GiB.
    fn template() -> StackTemplate {
        let mut template = built_in_template("postgresql");
        (template.roles[0].memory_mib, template.roles[1].memory_mib) = (Mib(512), Mib(1024));
        template
    }

    #[test]
    fn omitted_role_is_deleted_only_if_the_request_names_it() {
        let roles = ["cache".to_owned(), "db".to_owned()];

        let refusal = check_deletions_requested(&roles, &roles[..1])
            .unwrap_err()
            .to_api();
        assert_eq!(refusal.code, ErrorCode::ConflictingSpec);
        assert!(refusal.message.contains("its role db"), "{refusal}");

        assert!(check_deletions_requested(&roles, &roles).is_ok());
        // A repeated request finds the roles gone.
        assert!(check_deletions_requested(&[], &roles).is_ok());
    }

    #[test]
    fn members_of_a_role_get_separate_hosts() {
        let pool = [64_000, 4_000, 4_000].map(|memory| empty_host("office", memory));
        let (members, counts) = plan_members(&template(), &pool).unwrap();
        let placements: BTreeSet<_> = members
            .iter()
            .map(|member| (&member.role, member.machine))
            .collect();
        assert_eq!((placements.len(), counts), (5, vec![3, 2]));
    }

    #[test]
    fn optional_members_leave_capacity_for_later_roles() {
        let mut template = template();
        template.roles[0].members_if_room = Some(50);
        let (members, counts) = plan_members(&template, &[empty_host("office", 5_200)]).unwrap();
        assert_eq!(counts, [6, 2]);
        assert_eq!([&members[5].name, &members[6].name], ["shop-etcd-6", "shop-db-1"]);
    }

    #[test]
    fn stack_without_capacity_is_rejected_naming_the_member() {
        let refusal = plan_members(&template(), &[empty_host("office", 3_000)])
            .unwrap_err()
            .to_api();
        assert_eq!(refusal.code, ErrorCode::InsufficientMemory);
        assert!(refusal.message.starts_with("cannot place shop-db-2"), "{refusal}");
    }
}
