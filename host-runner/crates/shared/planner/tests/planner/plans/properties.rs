//! Property tests of plans on random pools.

use std::collections::BTreeSet;

use planner::inventory::{HostState, Inventory};
use planner::plans::{
    BalanceOptions, ConsolidateOptions, CpuLimit, DrainOptions, Edit, MoveReason, Plan, RecoverOptions,
    WhatIfOptions, balance, consolidate, drain, recover, what_if,
};
use proptest::prelude::*;
use rand::SeedableRng;
use rand::seq::SliceRandom;

use super::support::{
    OptionalMigrations, PlanSimulator, apply_plan, config_with_cases, find_round_trip, host_id,
    migration_count, pool,
    random::{JsonInventory, inventories, inventories_with_disks},
    unrecoverable_count,
};

/// Simulates a plan in several of its permitted orders, checking the rules at every point.
fn execute_in_random_orders(inventory: &Inventory, plan: &Plan, cpu: CpuLimit, seed: u64) {
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
    for _ in 0..4 {
        PlanSimulator::new(inventory, cpu.load_max).execute(plan, |count| {
            let mut start_order: Vec<usize> = (0..count).collect();
            let mut finish_order = start_order.clone();
            start_order.shuffle(&mut rng);
            finish_order.shuffle(&mut rng);
            (start_order, finish_order)
        });
    }
}

proptest! {
    #![proptest_config(config_with_cases(96))]

    #[test]
    fn drain_migrates_all_instances_or_none(JsonInventory(inventory) in inventories_with_disks(), seed in any::<u64>()) {
        let before = pool(&inventory);
        let host = host_id(0);
        let plan = drain(&before, host, &DrainOptions::default()).unwrap();
        execute_in_random_orders(&inventory, &plan, DrainOptions::default().cpu, seed);
        let after = apply_plan(&inventory, &plan);
        let remaining = after.instances.iter().filter(|instance| instance.machine == Some(host)).count();
        for stranded in &plan.stranded {
            prop_assert!(stranded.nearest.is_none() || !stranded.refusals.is_empty(), "{stranded:?} fits on a host");
        }
        if plan.stranded.is_empty() {
            prop_assert_eq!(remaining, 0);
        } else {
            prop_assert!(plan.steps.is_empty() && plan.power.is_empty());
        }
    }

    #[test]
    fn balance_is_safe_and_converges(JsonInventory(inventory) in inventories_with_disks(), seed in any::<u64>()) {
        let before = pool(&inventory);
        let options = BalanceOptions::default();
        let plan = balance(&before, &options).unwrap();
        execute_in_random_orders(&inventory, &plan, BalanceOptions::default().cpu, seed);
        let optional = OptionalMigrations::from_plan(&inventory, &plan);
        prop_assert!(optional.are_justified(&inventory, &options), "{optional:?} in {:?}", plan.steps);
        prop_assert_eq!(find_round_trip(&plan), None, "{:?}", plan.steps);
        // Without mandatory migrations, neither the imbalance nor the number of unrecoverable failures may
        // increase.
        let has_mandatory = (optional.count as usize) < migration_count(&plan);
        prop_assert!(has_mandatory || plan.after.imbalance <= plan.before.imbalance);
        prop_assert!(has_mandatory || unrecoverable_count(&plan.after.recovery) <= unrecoverable_count(&plan.before.recovery), "{:?}", plan.after.recovery);
        let mut listed = BTreeSet::new();
        for left_out in &plan.left_out {
            prop_assert!(left_out.instance.is_none_or(|left_out| listed.insert(left_out)), "{left_out:?} is listed twice");
        }
        let after = apply_plan(&inventory, &plan);
        let second_plan = balance(&pool(&after), &options).unwrap();
        prop_assert_eq!(migration_count(&second_plan), 0, "{:?} after {:?}", second_plan.steps, plan.steps);
    }

    #[test]
    fn consolidation_is_safe_and_suspends_only_empty_hosts(
        JsonInventory(inventory) in inventories_with_disks(),
        seed in any::<u64>(),
    ) {
        let before = pool(&inventory);
        let plan = consolidate(&before, &ConsolidateOptions::default()).unwrap();
        execute_in_random_orders(&inventory, &plan, ConsolidateOptions::default().cpu, seed);
        let after = apply_plan(&inventory, &plan);
        for host in after.machines.iter().filter(|host| host.state == HostState::Asleep) {
            let instances = after.instances.iter().filter(|instance| instance.machine == Some(host.id));
            prop_assert_eq!(instances.count(), 0);
        }
        prop_assert!(plan.after.machines_awake <= plan.before.machines_awake);
        // Relieving an overloaded host takes precedence over recoverability.
        let relieves = plan.steps.iter().flat_map(|step| &step.moves).any(|migration| matches!(migration.reason, MoveReason::Overload { .. }));
        prop_assert!(relieves || unrecoverable_count(&plan.after.recovery) <= unrecoverable_count(&plan.before.recovery), "{:?}", plan.after.recovery);
    }

    #[test]
    fn recovery_restarts_or_reports_every_instance(JsonInventory(mut inventory) in inventories_with_disks(), seed in any::<u64>()) {
        inventory.machines[0].state = HostState::Unreachable;
        let failed = host_id(0);
        let before = pool(&inventory);
        let plan = recover(&before, failed, &RecoverOptions::default()).unwrap();
        execute_in_random_orders(&inventory, &plan, RecoverOptions::default().cpu, seed);
        let after = apply_plan(&inventory, &plan);
        for instance in after.instances.iter().filter(|instance| instance.machine == Some(failed)) {
            prop_assert!(plan.stranded.iter().any(|stranded| stranded.instance == instance.id));
        }
        for stranded in &plan.stranded {
            let instance = after.instances.iter().find(|instance| instance.id == stranded.instance).unwrap();
            prop_assert_eq!(instance.machine, Some(failed));
            prop_assert!(stranded.nearest.is_none() || !stranded.refusals.is_empty(), "{stranded:?} fits on a host");
        }
    }

    #[test]
    fn same_pool_and_seed_yield_same_plan(JsonInventory(inventory) in inventories_with_disks()) {
        let plans = || {
            let pool = pool(&inventory);
            let remove_host = Edit::RemoveMachine { machine: host_id(0) };
            [
                balance(&pool, &BalanceOptions::default()),
                drain(&pool, host_id(1), &DrainOptions::default()),
                consolidate(&pool, &ConsolidateOptions::default()),
                what_if(&pool, &[remove_host], &WhatIfOptions::default()),
            ]
        };
        prop_assert_eq!(plans(), plans());
    }

    #[test]
    fn plan_is_valid_until_executed(JsonInventory(inventory) in inventories()) {
        let before = pool(&inventory);
        let plan = balance(&before, &BalanceOptions::default()).unwrap();
        prop_assert_eq!(plan.still_valid(&before), Ok(()));
        // An executed plan is no longer valid.
        if migration_count(&plan) > 0 {
            let after = pool(&apply_plan(&inventory, &plan));
            prop_assert!(plan.still_valid(&after).is_err());
        }
    }
}
