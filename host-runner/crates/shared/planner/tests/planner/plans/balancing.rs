//! Tests of load-balancing plans.

use planner::Refusal;
use planner::inventory::{Inventory, Mobility, UsageSeries};
use planner::placement::RecoveryStatus;
use planner::plans::{BalanceOptions, LeftOutReason, MoveCost, MoveReason, PlanError, balance};

use super::support::{
    NOW_S, apart_from_group, apply_plan, host, host_id, instance, inventory, migration_count, pool,
    unrecoverable_count, usage,
};

/// Returns three hosts with all instances on the first.
fn lopsided() -> Inventory {
    let instances = (0..9).map(|number| instance(number, 0, 2, 2, 0.8)).collect();
    inventory(vec![host(0, 16, 32), host(1, 16, 32), host(2, 16, 32)], instances)
}

#[test]
fn lopsided_pool_is_balanced() {
    let plan = balance(&pool(&lopsided()), &BalanceOptions::default()).unwrap();
    assert_eq!(migration_count(&plan), 6, "{:?}", plan.steps);
    assert!(plan.after.imbalance < 0.001, "{}", plan.after.imbalance);
    let migrations = plan.steps.iter().flat_map(|step| &step.moves);
    let gains: f64 = migrations
        .map(|migration| match migration.reason {
            MoveReason::Balance { gain } => gain,
            _ => 0.0,
        })
        .sum();
    let reduction = plan.before.imbalance - plan.after.imbalance;
    assert!(
        (gains - reduction).abs() < 1e-9,
        "the migrations' gains add up to the plan's gain"
    );
}

#[test]
fn second_plan_is_empty_and_reports_balanced_enough() {
    let options = BalanceOptions::default();
    let inventory = lopsided();
    let plan = balance(&pool(&inventory), &options).unwrap();
    let second_plan = balance(&pool(&apply_plan(&inventory, &plan)), &options).unwrap();
    assert_eq!(migration_count(&second_plan), 0);
    let [left_out] = second_plan.left_out.as_slice() else {
        panic!("expected a single pool-wide reason: {:?}", second_plan.left_out);
    };
    assert!(matches!(
        left_out.reason,
        LeftOutReason::BalancedEnough { threshold, .. } if threshold == options.begin
    ));
}

#[test]
fn imbalance_between_thresholds_triggers_nothing() {
    let mut inventory = lopsided();
    for (number, instance) in inventory.instances.iter_mut().enumerate() {
        instance.machine = Some(host_id(number % 3));
    }
    inventory.instances[0].usage = Some(usage(1.8));
    let options = BalanceOptions {
        end: 0.001,
        ..BalanceOptions::default()
    };
    let plan = balance(&pool(&inventory), &options).unwrap();
    assert!(plan.before.imbalance > options.end && plan.before.imbalance < options.begin);
    assert_eq!(migration_count(&plan), 0);
}

#[test]
fn cooldown_applies_to_recent_and_future_migration_times() {
    let mut inventory = lopsided();
    for (number, instance) in inventory.instances.iter_mut().enumerate() {
        instance.moved_at_s = Some(if number % 2 == 0 {
            NOW_S - 600
        } else {
            NOW_S + 9_999
        });
    }
    let plan = balance(&pool(&inventory), &BalanceOptions::default()).unwrap();
    assert_eq!(migration_count(&plan), 0);
    assert_eq!(
        plan.left_out[0].reason,
        LeftOutReason::Cooldown { remaining_s: 3_000 }
    );
    assert_eq!(
        plan.left_out[1].reason,
        LeftOutReason::Cooldown { remaining_s: 3_600 }
    );

    let no_cooldown = BalanceOptions {
        cooldown_s: 0,
        ..BalanceOptions::default()
    };
    assert!(migration_count(&balance(&pool(&inventory), &no_cooldown).unwrap()) > 0);
}

#[test]
fn fixed_and_pinned_instances_are_reported() {
    let mut inventory = lopsided();
    for (number, instance) in inventory.instances.iter_mut().enumerate() {
        if number % 2 == 0 {
            instance.needs.mobility = Mobility::Fixed;
        } else {
            instance.needs.pin = Some(host_id(0));
        }
    }
    let plan = balance(&pool(&inventory), &BalanceOptions::default()).unwrap();
    assert_eq!(migration_count(&plan), 0);
    assert_eq!(plan.left_out[0].reason, LeftOutReason::Fixed);
    assert_eq!(plan.left_out[1].reason, LeftOutReason::Pinned);
}

#[test]
fn migration_costing_more_than_its_gain_is_skipped() {
    let expensive = BalanceOptions {
        cost: MoveCost {
            per_move: 10.0,
            per_minute: 0.0,
        },
        ..BalanceOptions::default()
    };
    let plan = balance(&pool(&lopsided()), &expensive).unwrap();
    assert_eq!(migration_count(&plan), 0);
    let LeftOutReason::GainTooSmall { gain, needed } = plan.left_out[0].reason else {
        panic!("expected the gain to be reported: {:?}", plan.left_out[0]);
    };
    assert!(gain > 0.0 && needed > gain);
}

/// Memory use is equal on both hosts, so a single migration would trade CPU imbalance for memory imbalance.
#[test]
fn instances_are_swapped_if_no_single_migration_helps() {
    let mut instances = Vec::new();
    for number in 0..4 {
        instances.push(instance(number, 0, 4, 7, 3.0));
        instances.push(instance(number + 4, 1, 4, 7, 0.2));
    }
    let inventory = inventory(vec![host(0, 16, 40), host(1, 16, 40)], instances);
    let plan = balance(&pool(&inventory), &BalanceOptions::default()).unwrap();
    assert!(plan.after.imbalance < 0.02, "{}", plan.after.imbalance);
    assert_eq!(migration_count(&plan), 4);
}

#[test]
fn overloaded_host_is_relieved_regardless_of_imbalance() {
    let mut inventory = inventory(
        vec![host(0, 8, 64), host(1, 8, 64)],
        (0..8).map(|number| instance(number, 0, 2, 1, 1.0)).collect(),
    );
    inventory.machines[0].memory_mib = planner::Mib(2_000_000);
    let options = BalanceOptions {
        begin: 10.0,
        end: 10.0,
        ..BalanceOptions::default()
    };
    let plan = balance(&pool(&inventory), &options).unwrap();
    let first = &plan.steps[0].moves[0];
    assert!(matches!(first.reason, MoveReason::Overload { load } if load >= 1.0));
    assert!(plan.after.highest_cpu_load <= options.overload);
    assert_eq!(migration_count(&plan), 1, "no more migrations than necessary");
}

#[test]
fn destination_is_never_overloaded() {
    // The host with free memory is already short of CPU.
    let mut instances: Vec<_> = (0..6).map(|number| instance(number, 0, 4, 4, 0.9)).collect();
    instances.push(instance(6, 1, 8, 1, 6.0));
    let mut inventory = inventory(vec![host(0, 32, 32), host(1, 8, 32)], instances);
    inventory.instances[6].needs.mobility = Mobility::Fixed;
    let plan = balance(&pool(&inventory), &BalanceOptions::default()).unwrap();
    let to_busy_host = plan
        .steps
        .iter()
        .flat_map(|step| &step.moves)
        .filter(|migration| migration.to == host_id(1));
    assert_eq!(to_busy_host.count(), 0, "{:?}", plan.steps);
}

#[test]
fn empty_and_single_host_pools_are_balanced() {
    for hosts in [Vec::new(), vec![host(0, 8, 32)]] {
        let plan = balance(&pool(&inventory(hosts, Vec::new())), &BalanceOptions::default()).unwrap();
        assert_eq!(migration_count(&plan), 0);
        assert_eq!(plan.left_out.len(), 1);
    }
}

#[test]
fn non_finite_and_negative_usage_is_ignored() {
    let mut inventory = lopsided();
    for instance in &mut inventory.instances {
        instance.usage = Some(UsageSeries {
            last_at_s: NOW_S,
            step_s: 300,
            values: vec![f64::NAN, -3.0, f64::INFINITY, f64::NEG_INFINITY],
        });
    }
    let plan = balance(&pool(&inventory), &BalanceOptions::default()).unwrap();
    assert!(plan.before.imbalance.is_finite() && plan.after.imbalance.is_finite());
    assert!(migration_count(&plan) > 0);
}

#[test]
fn stop_threshold_above_start_threshold_is_rejected() {
    let options = BalanceOptions {
        begin: 0.1,
        end: 0.2,
        ..BalanceOptions::default()
    };
    let error = balance(&pool(&lopsided()), &options).unwrap_err();
    assert_eq!(
        error,
        PlanError::Option {
            option: "end",
            value: 0.2,
            least: 0.0,
            most: 0.1
        }
    );
}

#[cfg(not(feature = "optimal"))]
#[test]
fn optimal_plan_is_rejected_without_solver() {
    use planner::plans::{Solver, SolverOptions};

    let options = BalanceOptions {
        how: SolverOptions {
            solver: Solver::Optimal,
            ..SolverOptions::default()
        },
        ..BalanceOptions::default()
    };
    let refused = balance(&pool(&lopsided()), &options).unwrap_err();
    assert_eq!(refused, PlanError::NoSolver);
}

#[test]
fn affinity_violation_is_fixed_regardless_of_imbalance() {
    let mut inventory = lopsided();
    for (number, instance) in inventory.instances.iter_mut().enumerate() {
        instance.machine = Some(host_id(number % 3));
    }
    for number in [0, 3] {
        inventory.instances[number].needs.group = Some("replicas".into());
        inventory.instances[number].needs.affinities = vec![apart_from_group("replicas")];
    }
    let options = BalanceOptions::default();
    let plan = balance(&pool(&inventory), &options).unwrap();
    let affinity_fixes = plan
        .steps
        .iter()
        .flat_map(|step| &step.moves)
        .filter(|migration| {
            matches!(
                migration.reason,
                MoveReason::BreaksRule {
                    rule: Refusal::NotApart { .. }
                }
            )
        });
    assert_eq!(affinity_fixes.count(), 1, "{:?}", plan.steps);
    let second_plan = balance(&pool(&apply_plan(&inventory, &plan)), &options).unwrap();
    assert_eq!(migration_count(&second_plan), 0);
}

/// Returns a pool in which a large instance can fail over only to the third host, which balancing would fill
/// with the second host's busy instances.
fn contended_failover_capacity() -> Inventory {
    let mut instances = vec![instance(0, 0, 2, 20, 0.2)];
    instances.extend((1..5).map(|number| instance(number, 1, 4, 3, 3.0)));
    inventory(vec![host(0, 16, 22), host(1, 16, 24), host(2, 16, 24)], instances)
}

#[test]
fn migration_harming_recovery_is_rejected_and_reported() {
    let inventory = contended_failover_capacity();
    let unrestricted = BalanceOptions {
        keep_recovery: false,
        ..BalanceOptions::default()
    };
    let plan = balance(&pool(&inventory), &unrestricted).unwrap();
    assert_eq!(plan.before.recovery, RecoveryStatus::Recoverable);
    assert!(unrecoverable_count(&plan.after.recovery) > 0, "{plan:?}");

    let plan = balance(&pool(&inventory), &BalanceOptions::default()).unwrap();
    assert_eq!(plan.after.recovery, RecoveryStatus::Recoverable);
    let rejected = plan.left_out.iter().find_map(|left_out| match &left_out.reason {
        LeftOutReason::NoPlace { refusals, .. } => match refusals.as_slice() {
            [Refusal::BreaksRecovery { failure, stranded }] => Some((failure.clone(), *stranded)),
            _ => None,
        },
        _ => None,
    });
    assert!(
        rejected.is_some_and(|(_, stranded)| stranded > 0),
        "{:?}",
        plan.left_out
    );
    let second_plan = balance(&pool(&apply_plan(&inventory, &plan)), &BalanceOptions::default()).unwrap();
    assert_eq!(migration_count(&second_plan), 0);
}

/// Current overload takes precedence: instances leave the overloaded host even though a failure could then
/// strand one of them.
#[test]
fn overload_relief_takes_precedence_over_recovery() {
    let mut overloaded = contended_failover_capacity();
    overloaded.machines[1].threads = 8;
    let plan = balance(&pool(&overloaded), &BalanceOptions::default()).unwrap();
    assert_eq!(plan.before.recovery, RecoveryStatus::Recoverable);
    assert!(
        plan.before.highest_cpu_load > 1.0 && plan.after.highest_cpu_load < 0.95,
        "{:?}",
        plan.after
    );
    assert_eq!(unrecoverable_count(&plan.after.recovery), 1);
    let mut migrations = plan.steps.iter().flat_map(|step| &step.moves);
    assert!(migrations.any(|migration| matches!(migration.reason, MoveReason::Overload { .. })));
}

/// A better migration uses up the only relief that preserves recoverability. The overloaded host is still
/// relieved in the same plan, so a second plan is empty.
#[test]
fn relief_completes_in_one_plan_without_harmless_option() {
    let hosts = [(0, 8, 23_552), (1, 24, 18_432), (2, 8, 29_696)].map(|(number, threads, memory_mib)| {
        let mut built = host(number, threads, 0);
        built.memory_mib = planner::Mib(memory_mib);
        built.overcommit.cpu = Some(2.0);
        built.instance_overhead_mib = planner::Mib(64);
        built
    });
    let mut instances: Vec<_> = [
        (1, 2, 11, 1.7),
        (2, 3, 7, 2.8),
        (0, 2, 5, 0.8),
        (0, 3, 7, 1.6),
        (0, 4, 8, 0.2),
        (1, 4, 4, 0.9),
        (2, 4, 10, 3.2),
        (2, 3, 1, 0.2),
        (2, 3, 7, 2.1),
        (0, 3, 2, 0.9),
    ]
    .into_iter()
    .enumerate()
    .map(|(number, (host_number, vcpus, memory_gib, used))| {
        instance(number, host_number, vcpus, memory_gib, used)
    })
    .collect();
    for number in [5, 7] {
        instances[number].needs.group = Some("replicas".into());
        instances[number].needs.affinities = vec![apart_from_group("replicas")];
    }
    for (number, priority) in [(0, 1), (4, 2), (5, 1), (8, 2), (9, 1)] {
        instances[number].needs.priority = priority;
    }
    let inventory = inventory(hosts.to_vec(), instances);
    let options = BalanceOptions::default();
    let plan = balance(&pool(&inventory), &options).unwrap();
    let second_plan = balance(&pool(&apply_plan(&inventory, &plan)), &options).unwrap();
    assert_eq!(
        migration_count(&second_plan),
        0,
        "{:?} after {:?}",
        second_plan.steps,
        plan.steps
    );
}
