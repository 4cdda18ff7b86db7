//! The simulator: hosts and instances that the planner's placement, HA, autoscaling and automation rules
//! act on. This module supplies the world that those rules observe, and carries out their decisions.
//!
//! The state changes only in the steps of the [`clock`] and through [`Action`](crate::Action)s. An action is
//! checked completely before it changes anything, so that a refused one has no effect.

mod actions;
mod automation;
mod clock;
mod group;
mod ha;
mod host;
mod host_lifecycle;
mod ids;
mod instance;
mod instance_lifecycle;
mod load;
mod meters;
mod migration;
mod placement;
mod plan_execution;
mod quorum;
mod replication;
mod services;
mod start;
mod status;
#[cfg(test)]
mod tests;
mod timeline;
mod usage;

use std::collections::{BTreeMap, VecDeque};

use planner::automation::LoadHistory;

use self::automation::Evaluation;
use self::group::Group;
use self::host::Host;
use self::ids::{HostId, InstanceId};
use self::instance::Instance;
pub(crate) use self::load::daily_level;
use self::plan_execution::PlanExecution;
use self::quorum::ClusterStore;
use self::services::Service;
use self::timeline::{EventLog, SampleSeries};
use self::usage::PoolMeters;
use crate::setup::{Automation, InstanceTemplate};
use crate::snapshot::Sample;
use crate::{ActionError, Event, EventKind, Seconds, TimedAction};

/// A simulated pool.
#[derive(Debug, Clone, Default)]
pub struct PracticePool {
    seed: u32,
    start_s: Seconds,
    now_s: Seconds,
    templates: Vec<InstanceTemplate>,
    /// The setup's remaining actions, in time order.
    schedule: VecDeque<TimedAction>,
    automation: Automation,

    /// The serial number of the last host, instance or service that was created.
    last_serial: u32,
    hosts: BTreeMap<HostId, Host>,
    /// Every host that an instance, its replica or its migration refers to exists.
    instances: BTreeMap<InstanceId, Instance>,
    /// Groups are never removed, so their positions identify them.
    groups: Vec<Group>,
    services: Vec<Service>,
    /// Exists while HA is enabled.
    store: Option<ClusterStore>,
    plan: Option<PlanExecution>,
    plan_started_at_s: Option<Seconds>,
    /// The last automatic evaluation, if it found nothing to do and no action has been applied since.
    idle_evaluation: Option<Evaluation>,

    /// Whether the usage figures must be recomputed before they are read.
    is_usage_stale: bool,
    meters: PoolMeters,
    history: LoadHistory,
    events: EventLog,
    samples: SampleSeries,
}

impl PracticePool {
    /// Returns the current time.
    pub fn now_s(&self) -> Seconds {
        self.now_s
    }

    /// Returns the newest events, oldest first.
    pub fn events(&self) -> &[Event] {
        self.events.retained()
    }

    /// Returns the number of events since the start, including those that are no longer retained.
    pub fn event_count(&self) -> u32 {
        self.events.count()
    }

    /// Returns the samples since the start, oldest first.
    pub fn samples(&self) -> &[Sample] {
        self.samples.retained()
    }

    /// Returns the setup's templates.
    pub fn templates(&self) -> &[InstanceTemplate] {
        &self.templates
    }

    /// Returns one of the setup's templates.
    pub fn template(&self, name: &str) -> Option<&InstanceTemplate> {
        self.templates.iter().find(|template| template.name == name)
    }

    fn find_host(&self, name: &str) -> Result<HostId, ActionError> {
        let found = self.hosts.iter().find(|(_, host)| host.config.name == name);
        let missing = || ActionError::NoSuchHost { name: name.into() };
        found.map(|(id, _)| *id).ok_or_else(missing)
    }

    fn find_instance(&self, name: &str) -> Result<InstanceId, ActionError> {
        let found = self.instances.iter().find(|(_, instance)| instance.name == name);
        let missing = || ActionError::NoSuchInstance { name: name.into() };
        found.map(|(id, _)| *id).ok_or_else(missing)
    }

    fn host_name(&self, id: HostId) -> String {
        self.hosts[&id].config.name.clone()
    }

    fn instance_name(&self, id: InstanceId) -> String {
        self.instances[&id].name.clone()
    }

    fn instance_ids(&self, is_wanted: impl Fn(&Instance) -> bool) -> Vec<InstanceId> {
        let wanted = self.instances.iter().filter(|(_, instance)| is_wanted(instance));
        wanted.map(|(id, _)| *id).collect()
    }

    fn next_serial(&mut self) -> u32 {
        self.last_serial += 1;
        self.last_serial
    }

    fn update_host(&mut self, id: HostId, update: impl FnOnce(&mut Host)) {
        self.hosts.get_mut(&id).map(update);
        self.mark_changed();
    }

    fn update_instance(&mut self, id: InstanceId, update: impl FnOnce(&mut Instance)) {
        self.instances.get_mut(&id).map(update);
        self.mark_changed();
    }

    /// Makes the rules that rest while the pool is settled look at it again.
    fn mark_changed(&mut self) {
        self.is_usage_stale = true;
        if let Some(store) = &mut self.store {
            store.request_heartbeat();
        }
        for service in &mut self.services {
            service.is_settled = false;
        }
    }

    fn log(&mut self, kind: EventKind) {
        let at_s = self.now_s;
        self.events.push(Event { at_s, kind });
    }
}

/// Returns the ID for a serial number. IDs sort in the order of creation.
fn serial_uuid(serial: u32) -> uuid::Uuid {
    uuid::Uuid::from_fields(serial, 0, 0x8000, &[0x80, 0, 0, 0, 0, 0, 0, 0])
}
