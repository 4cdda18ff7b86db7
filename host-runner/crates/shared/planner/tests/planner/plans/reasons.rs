//! Tests that the reasons a plan gives for its migrations and omissions are accurate.

use planner::inventory::Inventory;
use planner::plans::{
    BalanceOptions, DrainOptions, LeftOutReason, Move, MoveReason, Plan, RecoverOptions, balance, drain,
    recover,
};
use proptest::prelude::*;
use uuid::Uuid;

use super::support::{
    apart_from_group, config_with_cases, host, host_id, instance, inventory, migration_count, pool,
    random::{JsonInventory, inventories},
};

fn migrations(plan: &Plan) -> impl Iterator<Item = &Move> {
    plan.steps.iter().flat_map(|step| &step.moves)
}

/// Returns three hosts with all nine instances on the first, so that balancing needs six migrations.
fn lopsided() -> Inventory {
    let instances = (0..9).map(|number| instance(number, 0, 2, 2, 0.8)).collect();
    inventory((0..3).map(|number| host(number, 16, 32)).collect(), instances)
}

#[test]
fn exhausted_budget_is_reported() {
    let options = BalanceOptions {
        moves_max: 2,
        ..BalanceOptions::default()
    };
    let plan = balance(&pool(&lopsided()), &options).unwrap();
    assert_eq!(migration_count(&plan), 2);
    assert_eq!(plan.left_out.len(), 7, "{:?}", plan.left_out);
    for left_out in &plan.left_out {
        assert_eq!(left_out.reason, LeftOutReason::MovesSpent { moves_max: 2 });
    }
}

/// After the affinity violation is fixed, the imbalance lies between the two thresholds, so optional
/// migrations do not start.
#[test]
fn imbalance_below_start_threshold_is_reported() {
    let mut instances: Vec<_> = (0..9)
        .map(|number| instance(number, number % 3, 2, 2, 0.4))
        .collect();
    instances.push(instance(9, 0, 2, 2, 1.2));
    for number in [0, 1] {
        instances[number].needs.group = Some("replicas".into());
        instances[number].needs.affinities = vec![apart_from_group("replicas")];
        instances[number].machine = Some(host_id(1));
    }
    let inventory = inventory((0..3).map(|number| host(number, 16, 32)).collect(), instances);
    let options = BalanceOptions {
        begin: 0.2,
        end: 0.0,
        ..BalanceOptions::default()
    };
    let plan = balance(&pool(&inventory), &options).unwrap();
    assert_eq!(migration_count(&plan), 1, "{:?}", plan.steps);
    let pool_entry = plan
        .left_out
        .iter()
        .find(|left_out| left_out.instance.is_none())
        .unwrap();
    assert!(
        matches!(pool_entry.reason, LeftOutReason::BalancedEnough { imbalance, threshold } if imbalance > 0.0 && threshold == 0.2),
        "{pool_entry:?}"
    );
}

/// Memory use is equal on both hosts, so a single migration would trade CPU imbalance for memory imbalance.
#[test]
fn swapped_instances_report_each_other_and_combined_gain() {
    let mut instances = Vec::new();
    for number in 0..4 {
        instances.push(instance(number, 0, 4, 7, 3.0));
        instances.push(instance(number + 4, 1, 4, 7, 0.2));
    }
    let inventory = inventory(vec![host(0, 16, 40), host(1, 16, 40)], instances);
    let plan = balance(&pool(&inventory), &BalanceOptions::default()).unwrap();
    let partners: Vec<(Uuid, Vec<Uuid>)> = migrations(&plan)
        .filter_map(|migration| match &migration.reason {
            MoveReason::Exchange { with, .. } => Some((migration.instance, with.clone())),
            _ => None,
        })
        .collect();
    assert!(partners.len() >= 2, "{:?}", plan.steps);
    for (instance, with) in &partners {
        let is_mutual = |other: &Uuid| {
            partners
                .iter()
                .any(|(partner, with)| partner == other && with.contains(instance))
        };
        assert!(with.iter().all(is_mutual), "{partners:?}");
    }
    assert_gains_add_up(&plan);
}

/// Asserts that the reported gains add up to the plan's gain, counting each exchange once.
fn assert_gains_add_up(plan: &Plan) {
    let mut counted: Vec<Uuid> = Vec::new();
    let mut gains = 0.0;
    for migration in migrations(plan) {
        match &migration.reason {
            MoveReason::Balance { gain } => gains += gain,
            MoveReason::Exchange { with, gain } => {
                assert!(!with.is_empty() && !with.contains(&migration.instance));
                if !counted.contains(&migration.instance) {
                    gains += gain;
                    counted.extend(with);
                    counted.push(migration.instance);
                }
            }
            _ => return,
        }
    }
    let reduction = plan.before.imbalance - plan.after.imbalance;
    assert!(
        (gains - reduction).abs() < 1e-6,
        "the gains add up to {gains}, expected {reduction}: {:?}",
        plan.steps
    );
}

proptest! {
    #![proptest_config(config_with_cases(96))]

    #[test]
    fn balance_reasons_are_accurate(JsonInventory(inventory) in inventories(), moves_max in prop_oneof![Just(10_000_u32), 1..6_u32]) {
        let options = BalanceOptions { moves_max, ..BalanceOptions::default() };
        let plan = balance(&pool(&inventory), &options).unwrap();
        prop_assert!(migration_count(&plan) <= moves_max as usize, "{} migrations", migration_count(&plan));
        for migration in migrations(&plan) {
            if let MoveReason::Balance { gain } | MoveReason::Exchange { gain, .. } = migration.reason {
                prop_assert!(gain > 0.0, "{migration:?}");
            }
        }
        assert_gains_add_up(&plan);
        for left_out in &plan.left_out {
            prop_assert!(left_out.instance.is_none_or(|left_out| migrations(&plan).all(|migration| migration.instance != left_out)), "{left_out:?}");
            match left_out.reason {
                LeftOutReason::GainTooSmall { gain, needed } => prop_assert!(gain <= needed, "{left_out:?}"),
                LeftOutReason::MovesSpent { moves_max } => prop_assert_eq!(migration_count(&plan), moves_max as usize),
                _ => {}
            }
        }
    }

    #[test]
    fn drain_and_recovery_use_only_their_own_reasons(JsonInventory(mut inventory) in inventories()) {
        let plan = drain(&pool(&inventory), host_id(0), &DrainOptions::default()).unwrap();
        for migration in migrations(&plan) {
            prop_assert!(matches!(migration.reason, MoveReason::Drain | MoveReason::MakesRoom { .. }), "{migration:?}");
        }
        inventory.machines[0].state = planner::inventory::HostState::Unreachable;
        let plan = recover(&pool(&inventory), host_id(0), &RecoverOptions::default()).unwrap();
        for migration in migrations(&plan) {
            prop_assert!(matches!(migration.reason, MoveReason::Recover | MoveReason::MakesRoom { .. }), "{migration:?}");
        }
    }
}
