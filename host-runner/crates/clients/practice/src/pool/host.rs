//! State of a simulated host.

use planner::ha::HeartbeatTracker;

use super::ids::InstanceId;
use crate::Seconds;
use crate::setup::HostConfig;
use crate::snapshot::PowerState;

const SUSPENDED_WATTS: f64 = 3.0;

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent conditions")]
pub(super) struct Host {
    pub config: HostConfig,
    pub power: PowerState,
    /// End of the boot or resume in progress.
    pub ready_at_s: Option<Seconds>,
    /// When it last became reachable or unreachable.
    pub changed_at_s: Seconds,
    pub is_isolated: bool,
    pub is_draining: bool,
    pub is_disk_full: bool,
    /// Whether it is on without reaching a majority of the voters.
    pub has_lost_quorum: bool,
    pub heartbeats: HeartbeatTracker,
    /// Instances that were failed over from this host without its knowledge.
    pub orphans: Vec<InstanceId>,
    pub demanded_threads: f64,
}

impl Host {
    pub fn new(config: HostConfig, now_s: Seconds) -> Self {
        Self {
            config,
            power: PowerState::On,
            ready_at_s: None,
            changed_at_s: now_s,
            is_isolated: false,
            is_draining: false,
            is_disk_full: false,
            has_lost_quorum: false,
            heartbeats: HeartbeatTracker::default(),
            orphans: Vec::new(),
            demanded_threads: 0.0,
        }
    }

    pub fn is_on(&self) -> bool {
        self.power == PowerState::On
    }

    /// Returns whether clients and the administrator can reach the host.
    pub fn is_reachable(&self) -> bool {
        self.is_on() && !self.is_isolated
    }

    /// Returns whether both hosts are on, and on the same side of a partition.
    pub fn is_connected_to(&self, other: &Self) -> bool {
        self.is_on() && other.is_on() && self.is_isolated == other.is_isolated
    }

    pub fn has_quorum(&self) -> bool {
        self.is_on() && !self.has_lost_quorum
    }

    pub fn threads(&self) -> f64 {
        f64::from(self.config.threads)
    }

    pub fn used_threads(&self) -> f64 {
        self.demanded_threads.min(self.threads())
    }

    pub fn utilization(&self) -> f64 {
        self.used_threads() / self.threads()
    }

    /// Returns the share of its CPU demand that each instance gets.
    pub fn supplied_share(&self) -> f64 {
        self.threads() / self.demanded_threads.max(self.threads())
    }

    pub fn watts(&self) -> f64 {
        let (idle, full) = (self.config.idle_watts, self.config.full_watts);
        match self.power {
            PowerState::On | PowerState::Booting => idle + (full - idle) * self.utilization(),
            PowerState::Suspended => SUSPENDED_WATTS.min(idle),
            PowerState::Off => 0.0,
        }
    }
}
