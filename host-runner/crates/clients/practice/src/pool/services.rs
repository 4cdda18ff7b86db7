//! Keeps services at their size, as [`planner::autoscaling`] decides it. The autoscaler runs on the clients'
//! side of a partition, and sees only the members there.

use std::time::Duration;

use planner::Refusal;
use planner::autoscaling::{
    AutoscalerState, DownReason, ObservedMember, ScalingAction, ScalingInput, ScalingReason, ServiceScale,
    members_needed, next_action,
};
use uuid::Uuid;

use super::clock::MINUTE_S;
use super::ids::InstanceId;
use super::instance::Instance;
use super::{PracticePool, serial_uuid};
use crate::action::HostRefusal;
use crate::event::Cause;
use crate::limits::SERVICES_MAX;
use crate::setup::{InstanceTemplate, ServiceConfig};
use crate::snapshot::RunState;
use crate::validation::{check_count, saturating_u32};
use crate::{ActionError, EventKind, Seconds};

/// Interval of the agent's member reconciler.
const PASS_INTERVAL_S: Seconds = 3;

#[derive(Debug, Clone)]
pub(super) struct Service {
    pub id: Uuid,
    pub config: ServiceConfig,
    /// Position of its group.
    pub group: usize,
    pub desired_members: u32,
    /// Whether the service needs no pass before the loads change in the next minute.
    pub is_settled: bool,
    /// Counts changes to the configuration.
    generation: u32,
    /// Counts changes to the template, each of which replaces the members in a rolling update.
    revision: u32,
    autoscaler: AutoscalerState,
}

impl Service {
    fn scale(&self) -> ServiceScale {
        ServiceScale {
            members_min: self.config.members_min,
            members_max: self.config.members_max,
            cpu_percent: self.config.cpu_percent,
            requests_per_s: None,
            sleeps_after_s: None,
        }
    }

    fn has_member(&self, instance: &Instance) -> bool {
        instance.service_revision.is_some() && instance.group == Some(self.group)
    }

    /// Returns whether one of the autoscaler's short timers may be running.
    fn is_in_transition(&self, members: &[ObservedMember], now: Duration) -> bool {
        let size = f64::from(self.desired_members);
        let may_scale_out = self.desired_members < self.config.members_max
            && members_needed(self.scale(), members, size).is_some_and(|needed| needed > size);
        let is_incomplete = saturating_u32(members.len()) != self.desired_members;
        may_scale_out || (is_incomplete && !self.autoscaler.is_backing_off(now))
    }
}

impl PracticePool {
    /// Creates or updates a service without touching its members, and returns its position.
    pub(super) fn define_service(&mut self, config: &ServiceConfig) -> Result<usize, ActionError> {
        if let Ok(position) = self.find_service(&config.name) {
            let service = &mut self.services[position];
            service.generation += 1;
            service.revision += u32::from(service.config.template != config.template);
            service.config = config.clone();
            return Ok(position);
        }
        check_count("services", self.services.len() + 1, SERVICES_MAX)?;
        let group = self.ensure_group(&config.name)?;
        let id = serial_uuid(self.next_serial());
        self.services.push(Service {
            id,
            config: config.clone(),
            group,
            desired_members: config.members_min,
            is_settled: false,
            generation: 0,
            revision: 0,
            autoscaler: AutoscalerState::default(),
        });
        Ok(self.services.len() - 1)
    }

    pub(super) fn delete_service(&mut self, name: &str) -> Result<(), ActionError> {
        let service = self.services.remove(self.find_service(name)?);
        for id in self.instance_ids(|instance| service.has_member(instance)) {
            self.delete_instance(id, Cause::User);
        }
        Ok(())
    }

    fn find_service(&self, name: &str) -> Result<usize, ActionError> {
        let position = self
            .services
            .iter()
            .position(|service| service.config.name == name);
        position.ok_or_else(|| ActionError::NoSuchService { name: name.into() })
    }

    pub(super) fn next_service_pass_s(&self) -> Option<Seconds> {
        let is_needed = self.services.iter().any(|service| !service.is_settled);
        is_needed.then(|| self.next_tick_s(PASS_INTERVAL_S))
    }

    pub(super) fn run_services(&mut self) {
        for position in 0..self.services.len() {
            let interval_s = if self.services[position].is_settled {
                MINUTE_S
            } else {
                PASS_INTERVAL_S
            };
            if self.now_s.is_multiple_of(interval_s) {
                self.reconcile_service(position);
            }
        }
    }

    /// Runs one pass of a service's autoscaler.
    pub(super) fn reconcile_service(&mut self, position: usize) {
        self.refresh_usage();
        let members = self.observe_members(&self.services[position]);
        let (service, now) = (
            &mut self.services[position],
            Duration::from_secs(self.now_s.into()),
        );
        let input = ScalingInput {
            scale: service.scale(),
            minimum_reason: ScalingReason::Set,
            waiting: 0,
            terminating: 0,
            cost_max: None,
            revision: None,
        };
        service.autoscaler.record_generation(service.generation);
        let action = next_action(&input, &members, &mut service.autoscaler, now);
        let change = service.autoscaler.take_change();
        service.desired_members = change.map_or(service.desired_members, |change| change.to);
        service.is_settled = !service.is_in_transition(&members, now);
        if let Some(change) = change {
            let is_automatic = change.reason != ScalingReason::Set;
            let event = EventKind::ServiceScaled {
                service: service.config.name.clone(),
                from: change.from,
                to: change.to,
                cpu_percent: change.cpu_percent.filter(|_| is_automatic),
                target_percent: service.config.cpu_percent.filter(|_| is_automatic),
            };
            self.log(event);
        }
        match action {
            None => {}
            Some(ScalingAction::Remove(id) | ScalingAction::RollBack(id)) => {
                self.delete_instance(InstanceId::from_uuid(id), Cause::Autoscaling);
            }
            Some(ScalingAction::Add) => {
                if let Err(error) = self.add_member(position) {
                    self.handle_refused_member(position, &members, error, now);
                }
            }
        }
    }

    fn observe_members(&self, service: &Service) -> Vec<ObservedMember> {
        let members = self
            .instances
            .iter()
            .filter(|(_, instance)| service.has_member(instance));
        let reachable = members.filter(|(_, member)| self.hosts[&member.host].is_reachable());
        let observed = reachable.map(|(id, member)| ObservedMember {
            id: id.uuid(),
            host: member.host.uuid(),
            cost: 0,
            created_at_ms: 1_000 * i64::from(member.created_at_s),
            down: (!member.should_run()).then_some(DownReason::Stopped),
            is_healthy: member.state == RunState::Running,
            is_outdated: member.service_revision != Some(service.revision),
            cpu_percent: member
                .is_powered_on()
                .then(|| 100.0 * member.used_threads / member.vcpus()),
            requests_per_s: None,
        });
        observed.collect()
    }

    pub(super) fn add_member(&mut self, position: usize) -> Result<(), ActionError> {
        let service = &self.services[position];
        let (name, revision) = (self.unused_name(&service.config.name), service.revision);
        let template = InstanceTemplate {
            group: Some(service.config.name.clone()),
            ..service.config.template.clone()
        };
        self.check_new_instance(&name)?;
        let host = self.place_member(&name, &template)?;
        let id = self.add_instance(name, template, host, Cause::Autoscaling)?;
        self.update_instance(id, |member| member.service_revision = Some(revision));
        self.start_guest(id);
        Ok(())
    }

    fn handle_refused_member(
        &mut self,
        position: usize,
        members: &[ObservedMember],
        error: ActionError,
        now: Duration,
    ) {
        let service = &mut self.services[position];
        if service.autoscaler.is_updating(members) && service.autoscaler.record_no_capacity(members) {
            service.is_settled = false;
            return;
        }
        service.autoscaler.record_start_failure(now);
        let ActionError::DoesNotFit { instance, refusals } = error else {
            return;
        };
        let wakeable = wakeable_host(&refusals).and_then(|name| self.find_host(name).ok());
        self.log(EventKind::PlacementFailed { instance, refusals });
        if let Some(host) = wakeable {
            self.power_on(host, Cause::Autoscaling);
        }
    }
}

/// Returns a host that was refused only because it is suspended.
fn wakeable_host(refusals: &[HostRefusal]) -> Option<&str> {
    refusals
        .chunk_by(|a, b| a.host == b.host)
        .find_map(|of_host| match of_host {
            [only] if only.refusal == Refusal::Asleep => Some(only.host.as_str()),
            _ => None,
        })
}
