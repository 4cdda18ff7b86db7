//! Applies the [decisions](crate::services::stateful) for stateful services, and reports the problems that
//! need a user's intervention.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{ApiError, ErrorCode, HostSnapshot, Instance, RunState, Service};
use planner::autoscaling::ObservedMember;
use uuid::Uuid;

use super::{MemberReconcilerState, find_instance, first_boot_error, instances};
use crate::cluster::wake_on_lan;
use crate::services::ServiceManager;
use crate::services::stateful::{self, Membership, NameHolder, StatefulAction, member_ordinal};

impl ServiceManager {
    /// Takes the next action for a stateful service.
    pub(super) async fn reconcile_stateful(
        &self,
        service: &Service,
        members: &[ObservedMember],
        snapshots: &[HostSnapshot],
        state: &mut MemberReconcilerState,
        now: Duration,
    ) {
        let holders = name_holders(service, snapshots, &state.terminating);
        let own_members = holders
            .iter()
            .filter(|holder| holder.membership == Membership::Member);
        self.record_highest_ordinal(
            service,
            own_members.map(|holder| holder.ordinal).max().unwrap_or_default(),
        );
        let unreachable_host = self.find_unreachable_host(snapshots);
        let problem = match stateful::next_action(service, &holders, unreachable_host.is_none()) {
            StatefulAction::Wait => stopped_member_error(members, snapshots).or_else(|| first_boot_error(members, snapshots)),
            StatefulAction::Remove(id) => {
                if let Some(member) = members.iter().find(|member| member.id == id) {
                    self.request_removal(member, state, now).await;
                }
                None
            }
            StatefulAction::NameTaken(ordinal) => {
                let name = service.spec.member_name(ordinal);
                let message = format!("cannot create member {name}: another instance has that name; rename that instance");
                Some(ApiError::new(ErrorCode::NameTaken, message).with("name", name))
            }
            StatefulAction::MaybeUnreachable(ordinal) => unreachable_host.map(|(id, host)| {
                let name = service.spec.member_name(ordinal);
                let message = format!(
                    "{name} may be on {host}, which is unreachable; it will be recreated once that host is removed from the pool"
                );
                let error = ApiError::new(ErrorCode::MayRunElsewhere, message);
                error.with("name", name).with("machine", id.to_string())
            }),
            StatefulAction::Add(ordinal) => {
                if state.autoscalers.entry(service.id).or_default().is_backing_off(now) {
                    return;
                }
                let name = service.spec.member_name(ordinal);
                let result = self.create_member(service, name, members, snapshots, state, now).await;
                match &result {
                    Ok(None) => {}
                    Ok(Some(_)) => {
                        state.autoscalers.remove(&service.id);
                        self.record_highest_ordinal(service, ordinal);
                    }
                    Err(error) => {
                        tracing::warn!(service = service.spec.name, %error, "cannot add a service member");
                        state.autoscalers.entry(service.id).or_default().record_start_failure(now);
                        wake_on_lan::wake_host_for(&self.host_info, error).await;
                    }
                }
                result.err()
            }
        };
        self.set_problem(service, problem);
    }

    /// Records in the gossiped definition that a member with this ordinal has existed.
    fn record_highest_ordinal(&self, service: &Service, ordinal: u32) {
        if ordinal <= service.members_made {
            return;
        }
        let updated = Service {
            members_made: ordinal,
            ..service.clone()
        };
        if let Err(error) = self.registry.merge(vec![updated]) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot persist the highest member number"
            );
        }
    }

    /// Returns the ID and name of a host in the cluster network that has no snapshot.
    fn find_unreachable_host(&self, snapshots: &[HostSnapshot]) -> Option<(Uuid, String)> {
        let (local_host, pool) = (self.host_info.current().id, self.host_info.cluster_config().ok()?);
        let mut joined = pool
            .active_members()
            .filter(|host| host.link.is_some() || host.machine == local_host);
        let missing =
            joined.find(|host| !snapshots.iter().any(|snapshot| snapshot.host.id == host.machine))?;
        Some((missing.machine, missing.name.clone()))
    }
}

/// Returns the instances that have one of the service's member names. `terminating` holds those whose removal
/// was requested.
fn name_holders(
    service: &Service,
    snapshots: &[HostSnapshot],
    terminating: &BTreeMap<Uuid, Duration>,
) -> Vec<NameHolder> {
    let holder = |instance: &Instance| {
        Some(NameHolder {
            id: instance.id,
            ordinal: member_ordinal(service, &instance.spec.name)?,
            membership: if instance.state == RunState::Deleting || terminating.contains_key(&instance.id) {
                Membership::Terminating
            } else if instance.spec.placement.service == Some(service.id) {
                Membership::Member
            } else {
                Membership::Foreign
            },
        })
    };
    instances(snapshots).filter_map(holder).collect()
}

/// Returns an error for a stateful member that is not running, since it is never replaced automatically.
fn stopped_member_error(members: &[ObservedMember], snapshots: &[HostSnapshot]) -> Option<ApiError> {
    let down = members.iter().find(|member| member.down.is_some())?;
    let name = &find_instance(down.id, snapshots)?.spec.name;
    let message = format!("{name} is not running; start it, or delete it to have it recreated");
    let error = ApiError::new(ErrorCode::WrongState, message);
    Some(error.with("name", name.as_str()).with("why", "member_at_rest"))
}
