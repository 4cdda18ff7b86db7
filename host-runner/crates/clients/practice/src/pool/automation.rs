//! Automatic rebalancing and power saving, as [`planner::automation`] decides them.

use std::collections::BTreeSet;

use planner::automation::{
    EVALUATION_INTERVAL, HostLoad, InstanceLoad, PowerSavingAction, RebalancingSearch, is_cooling_down,
    plan_power_saving, plan_rebalancing,
};
use planner::inventory::{HostState, Inventory};
use uuid::Uuid;

use super::PracticePool;
use super::clock::whole_seconds;
use super::ids::HostId;
use crate::Seconds;
use crate::event::Cause;
use crate::snapshot::PowerState;

/// Planning takes milliseconds, too long for every simulated minute. An evaluation that found nothing to do is
/// therefore repeated only at this interval, unless its circumstances change.
const REEVALUATION_INTERVAL_S: Seconds = 1_800;
/// The interval while a host is short of CPU time.
const STARVED_INTERVAL_S: Seconds = 300;
/// Time after the start at which the load history is long enough to plan with. Intervals are counted from it.
const FIRST_EVALUATION_S: Seconds = 900;

/// The circumstances of an evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Evaluation {
    /// Number of re-evaluation intervals since the start.
    period: u32,
    may_migrate: bool,
    /// Whether a host had more CPU demand than threads.
    is_starved: bool,
}

impl PracticePool {
    /// Returns the hosts that plans must not suspend: voters of the cluster store, and hosts of replicas.
    pub fn required_awake(&self) -> BTreeSet<Uuid> {
        let replicas = self.instances.values().filter_map(|instance| instance.replica);
        let voters = self.hosts.keys().copied().filter(|id| self.is_voter(*id));
        let required = replicas.map(|replica| replica.host).chain(voters);
        required
            .filter(|id| self.hosts[id].is_reachable())
            .map(HostId::uuid)
            .collect()
    }

    pub(super) fn record_history(&mut self) {
        self.refresh_usage();
        let reachable = self.hosts.iter().filter(|(_, host)| host.is_reachable());
        let loads = reachable.map(|(id, host)| HostLoad {
            id: id.uuid(),
            cpu_threads: host.used_threads(),
            instances: Vec::new(),
        });
        let mut loads: Vec<HostLoad> = loads.collect();
        for (id, instance) in &self.instances {
            let host_id = instance.host.uuid();
            if let Some(host) = loads.iter_mut().find(|host| host.id == host_id) {
                host.instances.push(InstanceLoad {
                    id: id.uuid(),
                    cpu_threads: instance.is_powered_on().then_some(instance.used_threads),
                });
            }
        }
        self.history.record(&loads, self.now_s.into());
    }

    pub(super) fn run_automation(&mut self) {
        if !self.now_s.is_multiple_of(whole_seconds(EVALUATION_INTERVAL)) {
            return;
        }
        self.record_history();
        let is_starved = self.meters.stolen_threads.value() > 0.0;
        let interval_s = if is_starved {
            STARVED_INTERVAL_S
        } else {
            REEVALUATION_INTERVAL_S
        };
        let current = Evaluation {
            period: (self.now_s - self.start_s + FIRST_EVALUATION_S) / interval_s,
            may_migrate: !self.has_recent_activity(),
            is_starved,
        };
        // Without migrations, only waking a host remains, which can wait unless instances are short of CPU time.
        if self.idle_evaluation == Some(current) || !(current.may_migrate || is_starved) {
            return;
        }
        let has_acted = (self.automation.power_saving && self.save_power(current.may_migrate))
            || (self.automation.rebalancing && current.may_migrate && self.rebalance());
        self.idle_evaluation = (!has_acted).then_some(current);
    }

    fn has_recent_activity(&self) -> bool {
        self.plan.is_some()
            || (self.plan_started_at_s).is_some_and(|at_s| is_cooling_down(at_s.into(), self.now_s.into()))
            || self
                .instances
                .values()
                .any(|instance| instance.migration.is_some())
    }

    /// Wakes or suspends hosts, and returns whether it did.
    fn save_power(&mut self, may_migrate: bool) -> bool {
        if !may_migrate
            && !self
                .hosts
                .values()
                .any(|host| host.power == PowerState::Suspended)
        {
            return false;
        }
        let inventory = self.inventory_of(|state| state != HostState::Unreachable);
        match plan_power_saving(
            inventory,
            &self.history,
            &self.required_awake(),
            self.now_s.into(),
        ) {
            Ok(Some(PowerSavingAction::Wake(hosts))) => {
                for host in hosts {
                    self.power_on(HostId::from_uuid(host), Cause::PowerSaving);
                }
                true
            }
            Ok(Some(PowerSavingAction::Suspend(plan))) if may_migrate => {
                self.execute_automatic_plan(&plan, Cause::PowerSaving);
                true
            }
            _ => false,
        }
    }

    /// Starts migrations that balance the load, and returns whether it did.
    fn rebalance(&mut self) -> bool {
        let inventory = self.inventory_of(|state| matches!(state, HostState::Ready | HostState::Draining));
        let Ok(Some(plan)) = plan_rebalancing(
            inventory,
            &self.history,
            RebalancingSearch::Greedy,
            self.now_s.into(),
        ) else {
            return false;
        };
        self.execute_automatic_plan(&plan, Cause::Rebalancing);
        true
    }

    /// Returns the inventory of the hosts in some states.
    fn inventory_of(&self, is_included: impl Fn(HostState) -> bool) -> Inventory {
        let mut inventory = self.inventory_without_load();
        inventory.machines.retain(|host| is_included(host.state));
        let hosts = &inventory.machines;
        (inventory.instances).retain(|instance| hosts.iter().any(|host| Some(host.id) == instance.machine));
        inventory
    }
}
