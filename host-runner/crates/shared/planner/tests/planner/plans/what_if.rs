//! Tests of what-if plans.

use std::collections::BTreeSet;

use planner::inventory::{HostState, Instance, Inventory, Mobility, Requirements};
use planner::plans::{
    BalanceOptions, ConsolidateOptions, DrainOptions, Edit, LeftOutReason, Move, MoveReason, Plan, PlanError,
    PlanKind, RecoverOptions, WhatIfOptions, balance, consolidate, drain, recover, what_if,
};
use proptest::prelude::*;
use uuid::Uuid;

use super::support::{
    PlanSimulator, apart_from_group, config_with_cases, host, host_id, instance, instance_id, inventory,
    migration_count, pool,
    random::{JsonInventory, inventories_with_disks},
};

fn with_balancing() -> WhatIfOptions {
    WhatIfOptions {
        balance: Some(BalanceOptions::default()),
        ..WhatIfOptions::default()
    }
}

fn migrations(plan: &Plan) -> impl Iterator<Item = &Move> {
    plan.steps.iter().flat_map(|step| &step.moves)
}

fn three_hosts() -> Inventory {
    let instances = (0..6)
        .map(|number| instance(number, number % 3, 2, 8, 1.0))
        .collect();
    inventory(vec![host(0, 8, 32), host(1, 8, 32), host(2, 8, 32)], instances)
}

#[test]
fn removing_host_migrates_its_instances() {
    let edits = [Edit::RemoveMachine { machine: host_id(0) }];
    let plan = what_if(&pool(&three_hosts()), &edits, &WhatIfOptions::default()).unwrap();
    assert_eq!(plan.kind, PlanKind::WhatIf);
    assert_eq!(migration_count(&plan), 2);
    assert!(plan.stranded.is_empty());
    assert_eq!(plan.before.machines_awake, 3);
    assert_eq!(plan.after.machines_awake, 2);
    assert!(plan.after.mean_load.cpu > plan.before.mean_load.cpu);
}

#[test]
fn empty_pool_yields_empty_plans() {
    let empty = pool(&Inventory::empty());
    let add_instance = Edit::AddInstance {
        instance: Box::new(Instance {
            machine: None,
            ..instance(0, 0, 1, 1, 0.5)
        }),
    };
    let plans = [
        balance(&empty, &BalanceOptions::default()).unwrap(),
        consolidate(&empty, &ConsolidateOptions::default()).unwrap(),
        what_if(&empty, &[], &with_balancing()).unwrap(),
        what_if(&empty, &[add_instance], &with_balancing()).unwrap(),
    ];
    for plan in &plans {
        assert_eq!(migration_count(plan), 0, "{plan:?}");
        assert!(
            plan.before.imbalance == 0.0 && plan.after.power_w == 0.0,
            "{plan:?}"
        );
    }
    let [.., preview] = plans;
    assert_eq!((preview.stranded.len(), preview.stranded[0].nearest), (1, None));
    let unknown = PlanError::UnknownMachine { machine: host_id(0) };
    assert_eq!(drain(&empty, host_id(0), &DrainOptions::default()), Err(unknown));
}

#[test]
fn failing_two_hosts_strands_instances() {
    let edits = [0, 1].map(|number| Edit::SetState {
        machine: host_id(number),
        state: HostState::Unreachable,
    });
    let plan = what_if(&pool(&three_hosts()), &edits, &WhatIfOptions::default()).unwrap();
    assert_eq!(
        plan.stranded.len(),
        2,
        "four 8 GiB instances need a host, but only 16 GiB are free"
    );
    assert_eq!(plan.stranded[0].nearest, Some(host_id(2)));
}

#[test]
fn added_hosts_are_used_only_if_balancing_is_requested() {
    let edits = [3, 4].map(|number| Edit::AddMachine {
        machine: Box::new(host(number, 8, 32)),
    });
    let plan = what_if(&pool(&three_hosts()), &edits, &WhatIfOptions::default()).unwrap();
    assert_eq!(
        migration_count(&plan),
        0,
        "no migrations unless balancing is requested"
    );
    let with_balancing = WhatIfOptions {
        balance: Some(BalanceOptions::default()),
        ..WhatIfOptions::default()
    };
    let plan = what_if(&pool(&three_hosts()), &edits, &with_balancing).unwrap();
    assert!(migration_count(&plan) > 0);
    assert!(
        plan.steps
            .iter()
            .flat_map(|step| &step.moves)
            .all(|migration| matches!(migration.reason, MoveReason::Balance { .. }))
    );
}

#[test]
fn scaled_load_is_capped_at_instance_vcpus() {
    let double = [Edit::ScaleLoad { factor: 2.0 }];
    let plan = what_if(&pool(&three_hosts()), &double, &WhatIfOptions::default()).unwrap();
    assert!((plan.after.mean_load.cpu - 2.0 * plan.before.mean_load.cpu).abs() < 1e-9);
    let tenfold = [Edit::ScaleLoad { factor: 10.0 }];
    let tenfold_plan = what_if(&pool(&three_hosts()), &tenfold, &WhatIfOptions::default()).unwrap();
    assert_eq!(
        tenfold_plan.after.mean_load, plan.after.mean_load,
        "CPU use is capped at 2 vCPUs"
    );
}

/// Scaling also applies to host load that no instance accounts for.
#[test]
fn scaling_applies_to_host_load_too() {
    let mut inventory = three_hosts();
    inventory.machines[0].usage = Some(super::support::usage(3.0));
    let double = [Edit::ScaleLoad { factor: 2.0 }];
    let plan = what_if(&pool(&inventory), &double, &WhatIfOptions::default()).unwrap();
    assert!(
        (plan.before.highest_cpu_load - 3.0 / 8.0).abs() < 1e-6,
        "{}",
        plan.before.highest_cpu_load
    );
    assert!(
        (plan.after.highest_cpu_load - 6.0 / 8.0).abs() < 1e-6,
        "{}",
        plan.after.highest_cpu_load
    );
    let identity = [Edit::ScaleLoad { factor: 1.0 }];
    let plan = what_if(&pool(&inventory), &identity, &WhatIfOptions::default()).unwrap();
    assert!((plan.after.imbalance - plan.before.imbalance).abs() < 1e-9);
}

/// An instance that saturates its vCPUs has no variance, so it needs no headroom.
#[test]
fn saturated_instances_need_no_headroom() {
    let mut inventory = three_hosts();
    for (number, instance) in inventory.instances.iter_mut().enumerate() {
        let mut usage = super::support::usage(0.5);
        for (at, value) in usage.values.iter_mut().enumerate() {
            *value = if (at + number).is_multiple_of(2) { 0.1 } else { 0.9 };
        }
        instance.usage = Some(usage);
    }
    let edits = [Edit::ScaleLoad { factor: 1_000.0 }];
    // Each host has two 2-vCPU instances, which use 4 of its 8 threads.
    let plan = what_if(&pool(&inventory), &edits, &with_balancing()).unwrap();
    assert_eq!(migration_count(&plan), 0, "{:?}", plan.steps);
    assert!(
        plan.left_out.iter().all(|left_out| left_out.instance.is_none()),
        "{:?}",
        plan.left_out
    );
}

#[test]
fn added_instances_are_placed_or_stranded() {
    let add = |number: usize, memory_gib: u32| Edit::AddInstance {
        instance: Box::new(Instance {
            machine: None,
            ..instance(number, 0, 2, memory_gib, 1.0)
        }),
    };
    let plan = what_if(
        &pool(&three_hosts()),
        &[add(10, 8), add(11, 60)],
        &WhatIfOptions::default(),
    )
    .unwrap();
    assert_eq!(migration_count(&plan), 1);
    assert_eq!(plan.steps[0].moves[0].reason, MoveReason::Placed);
    assert_eq!(plan.steps[0].moves[0].from, None);
    assert_eq!(plan.stranded.len(), 1);
    assert_eq!(plan.stranded[0].instance, instance_id(11));
}

#[test]
fn removed_instance_is_not_placed() {
    let edits = [Edit::RemoveInstance {
        instance: instance_id(0),
    }];
    let plan = what_if(&pool(&three_hosts()), &edits, &WhatIfOptions::default()).unwrap();
    assert_eq!(plan.after.instances_placed, 5);
    assert!(plan.stranded.is_empty());
}

#[test]
fn invalid_edits_are_rejected() {
    let pool = pool(&three_hosts());
    let apply = |edit: Edit| what_if(&pool, &[edit], &WhatIfOptions::default()).unwrap_err();
    let unknown_id = Uuid::from_u128(5);
    assert_eq!(
        apply(Edit::RemoveMachine { machine: unknown_id }),
        PlanError::UnknownMachine { machine: unknown_id }
    );
    assert_eq!(
        apply(Edit::RemoveInstance { instance: unknown_id }),
        PlanError::UnknownInstance { instance: unknown_id }
    );
    let apply_twice =
        |edit: Edit| what_if(&pool, &[edit.clone(), edit], &WhatIfOptions::default()).unwrap_err();
    assert_eq!(
        apply_twice(Edit::RemoveInstance {
            instance: instance_id(0)
        }),
        PlanError::UnknownInstance {
            instance: instance_id(0)
        }
    );
    let remove = Edit::RemoveMachine { machine: host_id(0) };
    let set_ready = Edit::SetState {
        machine: host_id(0),
        state: HostState::Ready,
    };
    let contradiction = what_if(&pool, &[remove, set_ready], &WhatIfOptions::default()).unwrap_err();
    assert_eq!(contradiction, PlanError::UnknownMachine { machine: host_id(0) });
    assert!(matches!(
        apply(Edit::AddMachine {
            machine: Box::new(host(0, 8, 8))
        }),
        PlanError::AlreadyThere { .. }
    ));
    assert!(matches!(
        apply(Edit::ScaleLoad { factor: f64::NAN }),
        PlanError::Option { option: "factor", .. }
    ));
    let invalid = Instance {
        machine: None,
        needs: Requirements::new(0, planner::Mib(1)),
        ..instance(20, 0, 1, 1, 0.0)
    };
    let error = apply(Edit::AddInstance {
        instance: Box::new(invalid),
    });
    assert_eq!(
        error.to_string(),
        "cannot add instance-20: the inventory has 1 error: instance instance-20 \
         (00000000-0000-0000-0000-000020000014): vcpus 0 is not within 1..=1024"
    );
}

#[test]
fn balancing_reports_what_it_leaves_out() {
    let mut inventory = three_hosts();
    inventory.instances[0].needs.mobility = Mobility::Fixed;
    let plan = what_if(&pool(&inventory), &[], &with_balancing()).unwrap();
    let [pool_entry] = plan.left_out.as_slice() else {
        panic!("{:?}", plan.left_out);
    };
    assert!(
        matches!(pool_entry.reason, LeftOutReason::BalancedEnough { threshold, .. } if threshold == 0.05),
        "{pool_entry:?}"
    );
    let edits = [Edit::AddMachine {
        machine: Box::new(host(3, 8, 32)),
    }];
    let plan = what_if(&pool(&inventory), &edits, &with_balancing()).unwrap();
    assert!(migration_count(&plan) > 0);
    let fixed = plan
        .left_out
        .iter()
        .find(|left_out| left_out.instance == Some(instance_id(0)));
    assert_eq!(
        fixed.map(|left_out| &left_out.reason),
        Some(&LeftOutReason::Fixed)
    );
}

#[test]
fn balancing_reports_overload_and_affinity_reasons() {
    let mut inventory = three_hosts();
    for number in [0, 3] {
        inventory.instances[number].needs.group = Some("replicas".into());
        inventory.instances[number].needs.affinities = vec![apart_from_group("replicas")];
    }
    let plan = what_if(&pool(&inventory), &[], &with_balancing()).unwrap();
    assert!(
        migrations(&plan).any(|migration| matches!(migration.reason, MoveReason::BreaksRule { .. })),
        "{:?}",
        plan.steps
    );
    let busy = (0..4).map(|number| instance(number, 0, 4, 2, 2.0)).collect();
    let inventory = super::support::inventory(vec![host(0, 8, 64), host(1, 8, 64)], busy);
    let plan = what_if(&pool(&inventory), &[], &with_balancing()).unwrap();
    assert!(
        migrations(&plan).any(|migration| matches!(migration.reason, MoveReason::Overload { .. })),
        "{:?}",
        plan.steps
    );
}

/// Placement alone would choose the emptiest host, which balancing would then make the instance leave again.
#[test]
fn displaced_instance_migrates_directly_to_final_host() {
    let mut instances: Vec<_> = (0..8).map(|number| instance(number, 0, 2, 2, 1.2)).collect();
    instances.extend((8..12).map(|number| instance(number, 1, 1, 6, 0.1)));
    let inventory = inventory(
        vec![host(0, 16, 64), host(1, 16, 64), host(2, 16, 64), host(3, 16, 64)],
        instances,
    );
    let edits = [Edit::RemoveMachine { machine: host_id(1) }];
    let plan = what_if(&pool(&inventory), &edits, &with_balancing()).unwrap();
    let mut seen = BTreeSet::new();
    assert!(migrations(&plan).count() >= 4);
    for migration in migrations(&plan) {
        assert!(
            seen.insert(migration.instance),
            "{} is migrated twice: {:?}",
            migration.name,
            plan.steps
        );
    }
}

proptest! {
    #![proptest_config(config_with_cases(24))]

    /// A what-if plan matches the balancing or recovery plan for the same pool.
    #[test]
    fn what_if_matches_balance_and_recover_plans(JsonInventory(inventory) in inventories_with_disks()) {
        let current = pool(&inventory);
        let same = |preview: &Plan, expected: &Plan| {
            preview.left_out == expected.left_out && preview.stranded == expected.stranded && preview.after == expected.after
                && migrations(preview).map(|migration| (migration.instance, migration.to)).eq(migrations(expected).map(|migration| (migration.instance, migration.to)))
        };
        let preview = what_if(&current, &[], &with_balancing()).unwrap();
        let expected = balance(&current, &BalanceOptions::default()).unwrap();
        prop_assert!(same(&preview, &expected), "{preview:?} differs from {expected:?}");
        prop_assert_eq!(preview.steps, expected.steps);

        let edits = [Edit::SetState { machine: host_id(0), state: HostState::Unreachable }];
        let preview = what_if(&current, &edits, &WhatIfOptions::default()).unwrap();
        let mut failed = pool(&inventory);
        failed.set_host_state(failed.host_by_id(host_id(0)).unwrap(), HostState::Unreachable);
        let expected = recover(&failed, host_id(0), &RecoverOptions::default()).unwrap();
        prop_assert!(same(&preview, &expected), "{preview:?} differs from {expected:?}");
        for stranded in expected.stranded {
            prop_assert!(stranded.nearest.is_none() || !stranded.refusals.is_empty(), "{stranded:?} fits on a host");
        }
    }

    #[test]
    fn what_if_plan_is_safe_and_its_reasons_hold(
        JsonInventory(mut inventory) in inventories_with_disks(),
        factor in 0.5..2.5_f64,
        adds_host in any::<bool>(),
    ) {
        let mut edits = vec![
            Edit::RemoveMachine { machine: host_id(0) },
            Edit::ScaleLoad { factor },
        ];
        if adds_host {
            let added = host(90, 16, 32);
            inventory.machines.push(added.clone());
            let original = Inventory { machines: inventory.machines[..inventory.machines.len() - 1].to_vec(), ..inventory.clone() };
            edits.push(Edit::AddMachine { machine: Box::new(added) });
            check_what_if_plan(&original, &inventory, &edits)?;
        } else {
            check_what_if_plan(&inventory, &inventory, &edits)?;
        }
    }
}

fn check_what_if_plan(original: &Inventory, edited: &Inventory, edits: &[Edit]) -> Result<(), TestCaseError> {
    let plan = what_if(&pool(original), edits, &with_balancing()).unwrap();
    PlanSimulator::new(edited, None).execute(&plan, |count| ((0..count).collect(), (0..count).collect()));
    for migration in migrations(&plan) {
        if let MoveReason::Balance { gain } | MoveReason::Exchange { gain, .. } = migration.reason {
            prop_assert!(gain > 0.0, "{migration:?}");
        }
    }
    for left_out in &plan.left_out {
        prop_assert!(
            left_out
                .instance
                .is_none_or(|left_out| migrations(&plan).all(|migration| migration.instance != left_out)),
            "{left_out:?}"
        );
        if let LeftOutReason::GainTooSmall { gain, needed } = left_out.reason {
            prop_assert!(gain <= needed, "{left_out:?}");
        }
    }
    for stranded in &plan.stranded {
        prop_assert!(
            stranded.nearest.is_none() || !stranded.refusals.is_empty(),
            "{stranded:?} fits on a host"
        );
    }
    // The plan either migrates something or explains why not.
    prop_assert!(migration_count(&plan) > 0 || !plan.left_out.is_empty());
    Ok(())
}
