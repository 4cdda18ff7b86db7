//! Carries out what is [decided](crate::services::keeping) for members that keep data, and tells people what is left to them.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{ApiError, ErrorCode, Instance, RunState, Service, Snapshot};
use uuid::Uuid;

use super::{Minded, instance, instances, unready};
use crate::services::Services;
use crate::services::keeping::{self, Holder, Standing, Step, number_of};
use crate::services::rules::Member;
use crate::sleepers;

impl Services {
    /// Takes the next step for a service whose members keep data.
    pub(super) async fn see_to_keepers(
        &self,
        service: &Service,
        members: &[Member],
        snapshots: &[Snapshot],
        minded: &mut Minded,
        now: Duration,
    ) {
        let holders = holders(service, snapshots, &minded.going);
        let own = holders
            .iter()
            .filter(|holder| holder.standing == Standing::Member);
        self.note_made(service, own.map(|holder| holder.number).max().unwrap_or_default());
        let silent = self.silent_machine(snapshots);
        let problem = match keeping::next(service, &holders, silent.is_none()) {
            Step::Rest => at_rest(members, snapshots).or_else(|| unready(members, snapshots)),
            Step::Remove(id) => {
                if let Some(member) = members.iter().find(|member| member.id == id) {
                    self.remove(member, minded, now).await;
                }
                None
            }
            Step::NameTaken(number) => {
                let name = service.spec.member_name(number);
                let message = format!("another instance is called {name}, as a member has to be; rename it");
                Some(ApiError::new(ErrorCode::NameTaken, message).with("name", name))
            }
            Step::Unheard(number) => silent.map(|(id, machine)| {
                let name = service.spec.member_name(number);
                let message = format!(
                    "{name} may be on {machine}, which does not answer; it is made anew once that is out of the pool"
                );
                let error = ApiError::new(ErrorCode::MayRunElsewhere, message);
                error.with("name", name).with("machine", id.to_string())
            }),
            Step::Add(number) => {
                if minded.memories.entry(service.id).or_default().is_paused(now) {
                    return;
                }
                let name = service.spec.member_name(number);
                let added = self.add(service, name, members, snapshots, minded, now).await;
                match &added {
                    Ok(None) => {}
                    Ok(Some(_)) => {
                        minded.memories.remove(&service.id);
                        self.note_made(service, number);
                    }
                    Err(error) => {
                        tracing::warn!(service = service.spec.name, %error, "it lacks a member");
                        minded.memories.entry(service.id).or_default().failed(now);
                        sleepers::call_for(&self.facts, error).await;
                    }
                }
                added.err()
            }
        };
        self.note_problem(service, problem);
    }

    /// Has all machines know that there has been a member with this number.
    fn note_made(&self, service: &Service, number: u32) {
        if number <= service.members_made {
            return;
        }
        let made = Service {
            members_made: number,
            ..service.clone()
        };
        if let Err(error) = self.book.take(vec![made]) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "it is not written down which members there are"
            );
        }
    }

    /// A linked machine that has not said what it has, with its name.
    fn silent_machine(&self, snapshots: &[Snapshot]) -> Option<(Uuid, String)> {
        let (here, pool) = (self.facts.now().id, self.facts.pool().ok()?);
        let mut linked = pool
            .present()
            .filter(|one| one.link.is_some() || one.machine == here);
        let silent = linked.find(|one| !snapshots.iter().any(|said| said.host.id == one.machine))?;
        Some((silent.machine, silent.name.clone()))
    }
}

/// The instances that have names of a service's members. Those that are `going` were told to.
fn holders(service: &Service, snapshots: &[Snapshot], going: &BTreeMap<Uuid, Duration>) -> Vec<Holder> {
    let holder = |instance: &Instance| {
        Some(Holder {
            id: instance.id,
            number: number_of(service, &instance.spec.name)?,
            standing: if instance.state == RunState::Deleting || going.contains_key(&instance.id) {
                Standing::Going
            } else if instance.spec.placement.service == Some(service.id) {
                Standing::Member
            } else {
                Standing::Stranger
            },
        })
    };
    instances(snapshots).filter_map(holder).collect()
}

/// What is said of a member that keeps data and does not run: nothing takes its place.
fn at_rest(members: &[Member], snapshots: &[Snapshot]) -> Option<ApiError> {
    let down = members.iter().find(|member| member.down.is_some())?;
    let name = &instance(down.id, snapshots)?.spec.name;
    let message = format!("{name} does not run; start it, or delete it to have a new one in its place");
    let error = ApiError::new(ErrorCode::WrongState, message);
    Some(error.with("name", name.as_str()).with("why", "member_at_rest"))
}
