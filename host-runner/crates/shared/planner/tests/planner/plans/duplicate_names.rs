//! Tests that no plan puts two instances with the same name on one host.

use std::collections::{BTreeMap, BTreeSet};

use planner::Refusal;
use planner::inventory::Inventory;
use planner::plans::{
    BalanceOptions, ConsolidateOptions, DrainOptions, Plan, Solver, SolverOptions, WhatIfOptions, balance,
    consolidate, drain, what_if,
};
use proptest::prelude::*;
use uuid::Uuid;

use super::support::{
    config_with_cases, host, host_id, instance, inventory, migration_count, pool,
    random::{JsonInventory, inventories},
};

/// Returns a pool whose first two hosts each have an instance named `web-1`.
fn duplicate_name_pool(hosts: usize) -> Inventory {
    let mut inventory = inventory(
        (0..hosts).map(|number| host(number, 8, 16)).collect(),
        vec![instance(0, 0, 1, 1, 0.1), instance(1, 1, 1, 1, 0.1)],
    );
    for instance in &mut inventory.instances {
        instance.name = "web-1".into();
    }
    inventory
}

#[test]
fn destination_with_same_instance_name_is_avoided() {
    let plan = drain(
        &pool(&duplicate_name_pool(3)),
        host_id(0),
        &DrainOptions::default(),
    )
    .unwrap();
    assert_eq!(
        (migration_count(&plan), plan.steps[0].moves[0].to),
        (1, host_id(2))
    );
}

#[test]
fn name_conflict_on_every_host_is_reported() {
    for solver in [Solver::Heuristic, Solver::Optimal] {
        let options = DrainOptions {
            how: SolverOptions {
                solver,
                ..SolverOptions::default()
            },
            ..DrainOptions::default()
        };
        let plan = match drain(&pool(&duplicate_name_pool(2)), host_id(0), &options) {
            Err(_) if solver == Solver::Optimal && cfg!(not(feature = "optimal")) => continue,
            plan => plan.unwrap(),
        };
        let taken = Refusal::NameTaken { name: "web-1".into() };
        assert_eq!(migration_count(&plan), 0);
        assert_eq!(plan.stranded[0].refusals, [taken], "{solver:?}");
    }
}

/// Fails if an instance arrives on a host while another with the same name is on that host, arriving there or
/// still leaving it.
fn check_arrivals(inventory: &Inventory, plan: &Plan) -> Result<(), TestCaseError> {
    let mut placement: BTreeMap<Uuid, (&str, Option<Uuid>)> = (inventory.instances.iter())
        .map(|instance| (instance.id, (&*instance.name, instance.machine)))
        .collect();
    for step in &plan.steps {
        let mut arriving = BTreeSet::new();
        for migration in &step.moves {
            let is_taken = placement.iter().any(|(id, (name, host))| {
                *id != migration.instance && *name == migration.name && *host == Some(migration.to)
            });
            prop_assert!(
                !is_taken,
                "{} arrives on a host that already has that name",
                migration.name
            );
            prop_assert!(
                arriving.insert((migration.to, &migration.name)),
                "two instances named {} arrive on the same host",
                migration.name
            );
        }
        for migration in &step.moves {
            if let Some((_, host)) = placement.get_mut(&migration.instance) {
                *host = Some(migration.to);
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(config_with_cases(48))]

    #[test]
    fn no_plan_colocates_instances_with_same_name(JsonInventory(mut inventory) in inventories(), names in 1_usize..6) {
        for (number, instance) in inventory.instances.iter_mut().enumerate() {
            instance.name = format!("web-{}", number % names);
        }
        let before = pool(&inventory);
        let double_load = planner::plans::Edit::ScaleLoad { factor: 2.0 };
        let with_balancing = WhatIfOptions { balance: Some(BalanceOptions::default()), ..WhatIfOptions::default() };
        let plans = [
            balance(&before, &BalanceOptions::default()),
            drain(&before, host_id(0), &DrainOptions::default()),
            consolidate(&before, &ConsolidateOptions::default()),
            what_if(&before, &[double_load], &with_balancing),
        ];
        // Skip requests that cannot be planned, such as draining a suspended host.
        for plan in plans.into_iter().flatten() {
            check_arrivals(&inventory, &plan)?;
        }
    }
}
