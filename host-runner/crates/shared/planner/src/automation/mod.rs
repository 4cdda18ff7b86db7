//! Decisions of automatic rebalancing and power saving: when the load justifies migrations, and which hosts
//! to suspend or wake.

mod load_history;

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;

pub use self::load_history::{HostLoad, InstanceLoad, LoadHistory};
use crate::Pool;
use crate::inventory::{HostState, Inventory, InventoryError, Mobility};
use crate::plans::{
    BalanceOptions, ConsolidateOptions, Plan, PowerChange, balance, balance_greedily, consolidate_for_power,
    keep_awake, remove_awake_placeholders,
};
use crate::state::Demand;

/// How often the load is recorded and the pool is evaluated.
pub const EVALUATION_INTERVAL: Duration = Duration::from_secs(60);
/// Minutes of samples needed before a host's load can trigger migrations, so that short spikes are ignored.
const SAMPLED_MINUTES_MIN: usize = 15;
/// Time after a plan starts in which no other is started. Its effect must show in the samples first, and
/// users need time to undo it.
const PLAN_COOLDOWN_S: i64 = 1_800;
/// Any further improvement is left to the next plan.
const PLAN_MIGRATIONS_MAX: u32 = 3;

/// An action that saves power or restores capacity.
#[derive(Debug, Clone, PartialEq)]
pub enum PowerSavingAction {
    /// Wake these hosts, because the others are overloaded.
    Wake(Vec<Uuid>),
    /// Execute this plan, which drains hosts and then suspends them.
    Suspend(Box<Plan>),
}

/// How thoroughly to search for a rebalancing plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebalancingSearch {
    /// The same search as for a plan that a user requests.
    Thorough,
    /// Only single migrations and swaps, for a simulation that plans many times per second.
    Greedy,
}

/// Returns whether a plan that started at `plan_started_at_s` still holds back automatic plans.
pub fn is_cooling_down(plan_started_at_s: i64, now_s: i64) -> bool {
    now_s.saturating_sub(plan_started_at_s) < PLAN_COOLDOWN_S
}

/// Plans live migrations that balance the load. Returns `None` if none is worthwhile.
///
/// # Errors
/// Fails if the inventory is invalid.
pub fn plan_rebalancing(
    mut inventory: Inventory,
    history: &LoadHistory,
    search: RebalancingSearch,
    now_s: i64,
) -> Result<Option<Plan>, InventoryError> {
    apply_history(&mut inventory, history);
    let options = BalanceOptions {
        moves_max: PLAN_MIGRATIONS_MAX,
        ..BalanceOptions::default()
    };
    let pool = Pool::new(&inventory, now_s)?;
    let plan = match search {
        RebalancingSearch::Thorough => balance(&pool, &options).ok(),
        RebalancingSearch::Greedy => balance_greedily(&pool, &options),
    };
    Ok(plan.filter(|plan| !plan.steps.is_empty()))
}

/// Decides which hosts to wake or suspend, if any. The inventory includes the suspended hosts.
///
/// # Errors
/// Fails if the inventory is invalid.
pub fn plan_power_saving(
    mut inventory: Inventory,
    history: &LoadHistory,
    required_awake: &BTreeSet<Uuid>,
    now_s: i64,
) -> Result<Option<PowerSavingAction>, InventoryError> {
    apply_history(&mut inventory, history);
    for host in required_awake {
        keep_awake(&mut inventory, *host);
    }
    let options = ConsolidateOptions {
        // The replicas of HA-protected instances are on hosts that stay awake anyway.
        keep_recovery: false,
        ..ConsolidateOptions::default()
    };
    let Some(mut plan) = consolidate_for_power(&Pool::new(&inventory, now_s)?, &options) else {
        return Ok(None);
    };
    let to_wake = plan.power.iter().filter_map(|change| match change {
        PowerChange::Wake { machine: host } => Some(*host),
        PowerChange::Sleep { .. } => None,
    });
    let to_wake: Vec<Uuid> = to_wake.collect();
    if !to_wake.is_empty() {
        return Ok(Some(PowerSavingAction::Wake(to_wake)));
    }
    remove_awake_placeholders(&mut plan);
    Ok(Some(PowerSavingAction::Suspend(Box::new(plan))))
}

/// Replaces the inventory's load with the history. Hosts with too few samples receive no instances, and
/// instances that cannot be live-migrated stay on their host.
fn apply_history(inventory: &mut Inventory, history: &LoadHistory) {
    let hosts = inventory.machines.iter().map(|host| host.id);
    let ids = hosts.chain(inventory.instances.iter().map(|instance| instance.id));
    let sampled = ids.filter(|id| history.has_samples(*id, SAMPLED_MINUTES_MIN));
    let minutes = Demand::samples_read_for(sampled.count());
    let usage_of = |id| history.recent_usage_of(id, SAMPLED_MINUTES_MIN, minutes);
    for host in &mut inventory.machines {
        host.usage = usage_of(host.id);
        if host.usage.is_none() && host.state == HostState::Ready {
            host.state = HostState::Draining;
        }
    }
    for instance in &mut inventory.instances {
        instance.usage = usage_of(instance.id);
        instance.moved_at_s = history.migrated_at_s(instance.id);
        // An automatic plan must not cause downtime, however brief.
        if instance.needs.mobility != Mobility::Live {
            instance.needs.mobility = Mobility::Fixed;
        }
    }
}
