//! State of a simulated instance.

use std::time::Duration;

use super::clock::MINUTE_S;
use super::ids::HostId;
use super::meters::Stopwatch;
use crate::Seconds;
use crate::setup::InstanceTemplate;
use crate::snapshot::RunState;

#[derive(Debug, Clone)]
pub(super) struct Instance {
    pub name: String,
    pub template: InstanceTemplate,
    pub host: HostId,
    /// Position of its group.
    pub group: Option<usize>,
    /// For a member of the service named like its group, the revision that it was created from.
    pub service_revision: Option<u32>,
    pub state: RunState,
    pub created_at_s: Seconds,
    pub changed_at_s: Seconds,
    /// End of the boot, while the instance is booting or was paused in its boot.
    pub ready_at_s: Option<Seconds>,
    /// Whether the instance was created or started and has not been up or down since. That boot is not downtime.
    pub is_starting: bool,
    pub migration: Option<Migration>,
    pub replica: Option<Replica>,
    /// For an HA-protected instance, the time on the cluster store's clock until which it may run.
    pub lease_expiry: Option<Duration>,
    /// The CPU demand of its own load in the current minute.
    pub own_threads: f64,
    /// Its share of its group's traffic.
    pub traffic_threads: f64,
    pub used_threads: f64,
    pub downtime: Stopwatch,
    pub lost_writes_s: u32,
}

impl Instance {
    /// Creates a stopped instance.
    pub fn new(name: String, template: InstanceTemplate, host: HostId, now_s: Seconds) -> Self {
        Self {
            name,
            template,
            host,
            group: None,
            service_revision: None,
            state: RunState::Stopped,
            created_at_s: now_s,
            changed_at_s: now_s,
            ready_at_s: None,
            is_starting: false,
            migration: None,
            replica: None,
            lease_expiry: None,
            own_threads: 0.0,
            traffic_threads: 0.0,
            used_threads: 0.0,
            downtime: Stopwatch::default(),
            lost_writes_s: 0,
        }
    }

    pub fn set_state(&mut self, state: RunState, now_s: Seconds) {
        if state != self.state {
            (self.state, self.changed_at_s) = (state, now_s);
        }
        self.is_starting &= state == RunState::Booting;
        self.ready_at_s = match state {
            RunState::Booting => Some(now_s + self.template.boot_s.max(1)),
            RunState::Paused => self.ready_at_s,
            RunState::Running | RunState::Stopped | RunState::Down => None,
        };
    }

    /// Returns whether the instance is meant to run, and therefore has memory allocated.
    pub fn should_run(&self) -> bool {
        self.state != RunState::Stopped
    }

    pub fn is_powered_on(&self) -> bool {
        !matches!(self.state, RunState::Stopped | RunState::Down)
    }

    pub fn allocated_memory_mib(&self) -> u32 {
        if self.should_run() {
            self.template.memory_mib
        } else {
            0
        }
    }

    pub fn vcpus(&self) -> f64 {
        f64::from(self.template.vcpus)
    }

    pub fn demanded_threads(&self) -> f64 {
        match self.state {
            RunState::Booting | RunState::Running => {
                (self.own_threads + self.traffic_threads).min(self.vcpus())
            }
            RunState::Stopped | RunState::Paused | RunState::Down => 0.0,
        }
    }

    pub fn has_replica_on(&self, host: HostId) -> bool {
        self.replica.is_some_and(|replica| replica.host == host)
    }

    pub fn is_migrating_to(&self, host: HostId) -> bool {
        self.migration.is_some_and(|migration| migration.to == host)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Migration {
    pub to: HostId,
    pub started_at_s: Seconds,
    pub ends_at_s: Seconds,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Replica {
    pub host: HostId,
    pub every_minutes: u32,
    /// Time of its data; `None` until the initial replication is complete.
    pub taken_at_s: Option<Seconds>,
    pub due_at_s: Seconds,
}

impl Replica {
    /// Records a completed replication. The next is due on a full minute, when the clock steps anyway.
    pub fn complete(&mut self, now_s: Seconds) {
        self.taken_at_s = Some(now_s);
        self.due_at_s = (now_s / MINUTE_S + self.every_minutes) * MINUTE_S;
    }
}
