//! Tests of drain plans.

use planner::inventory::{AffinityKind, HostState, Inventory, Mobility};
use planner::placement::RecoveryStatus;
use planner::plans::{
    CpuLimit, DrainOptions, LeftOutReason, MoveReason, Plan, PlanError, PowerChange, drain,
};
use planner::{Mib, Refusal};
use uuid::Uuid;

use super::support::{
    PlanSimulator, affinity_to, apply_plan, host, host_id, instance, instance_id, inventory, migration_count,
    pool,
};

/// Plans a drain of the first host.
fn drain_first_host(inventory: &Inventory, options: &DrainOptions) -> Plan {
    drain(&pool(inventory), host_id(0), options).unwrap()
}

#[test]
fn drain_migrates_every_instance() {
    let inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 32), host(2, 8, 32)],
        vec![
            instance(0, 0, 2, 8, 0.5),
            instance(1, 0, 2, 8, 0.5),
            instance(2, 1, 2, 8, 0.5),
        ],
    );
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert_eq!(migration_count(&plan), 2);
    assert_eq!(plan.steps.len(), 1, "independent migrations share one step");
    assert!(
        plan.steps[0]
            .moves
            .iter()
            .all(|migration| migration.reason == MoveReason::Drain)
    );
    assert!(plan.stranded.is_empty());
    assert!(
        plan.steps[0].moves[0].duration_s > 60.0,
        "copying 8 GiB takes over a minute"
    );
}

#[test]
fn stranded_instance_cancels_drain_and_reports_nearest_host() {
    let inventory = inventory(
        vec![host(0, 8, 64), host(1, 8, 32), host(2, 8, 16)],
        vec![instance(0, 0, 2, 4, 0.1), instance(1, 0, 2, 40, 0.1)],
    );
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert_eq!(migration_count(&plan), 0);
    assert_eq!(plan.after, plan.before);
    let [stranded] = plan.stranded.as_slice() else {
        panic!("expected one stranded instance: {:?}", plan.stranded);
    };
    assert_eq!(stranded.instance, instance_id(1));
    assert_eq!(stranded.nearest, Some(host_id(1)));
    assert_eq!(
        stranded.refusals,
        [Refusal::InsufficientMemory {
            needed_mib: planner::Mib(40 * 1024),
            // 32 GiB, minus 4 GiB for the other drained instance.
            free_mib: planner::Mib(28 * 1024),
        }]
    );
}

#[test]
fn fixed_or_pinned_instances_block_the_drain() {
    let mut inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 32)],
        vec![
            instance(0, 0, 1, 1, 0.1),
            instance(1, 0, 1, 1, 0.1),
            instance(2, 0, 1, 1, 0.1),
        ],
    );
    inventory.instances[0].needs.mobility = Mobility::Fixed;
    inventory.instances[1].needs.pin = Some(host_id(0));
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert_eq!(migration_count(&plan), 0);
    let stranded: Vec<Uuid> = plan.stranded.iter().map(|stranded| stranded.instance).collect();
    assert_eq!(stranded, [instance_id(0), instance_id(1)]);
    for stranded in &plan.stranded {
        let host = "machine-0".to_owned();
        assert_eq!(
            (stranded.nearest, stranded.refusals.as_slice()),
            (
                Some(host_id(1)),
                [Refusal::PinnedElsewhere { machine: host }].as_slice()
            )
        );
    }
    let reasons: Vec<_> = plan
        .left_out
        .iter()
        .map(|left_out| (left_out.instance, &left_out.reason))
        .collect();
    assert_eq!(
        reasons,
        [
            (Some(instance_id(0)), &LeftOutReason::Fixed),
            (Some(instance_id(1)), &LeftOutReason::Pinned),
        ]
    );
}

/// No host fits the large instance until another instance is evicted.
#[test]
fn other_instances_are_evicted_to_free_capacity() {
    let inventory = inventory(
        vec![host(0, 16, 32), host(1, 16, 32), host(2, 16, 32)],
        vec![
            instance(0, 0, 1, 20, 0.1),
            instance(1, 1, 1, 10, 0.1),
            instance(2, 1, 1, 6, 0.1),
            instance(3, 2, 1, 18, 0.1),
        ],
    );
    // One host has 16 GiB free and the other 14 GiB, so neither fits 20 GiB.
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert!(plan.stranded.is_empty(), "{:?}", plan.stranded);
    assert_eq!(migration_count(&plan), 2);
    let eviction = &plan.steps[0].moves[0];
    assert_eq!(
        eviction.reason,
        MoveReason::MakesRoom {
            instance: instance_id(0)
        }
    );
    PlanSimulator::new(&inventory, Some(1.0))
        .execute(&plan, |count| ((0..count).collect(), (0..count).collect()));

    let no_evictions = DrainOptions {
        make_room: false,
        ..DrainOptions::default()
    };
    let plan = drain_first_host(&inventory, &no_evictions);
    assert_eq!(plan.stranded.len(), 1);
}

#[test]
fn affinity_group_migrates_together() {
    let mut inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 12), host(2, 8, 32)],
        vec![
            instance(0, 0, 2, 8, 0.5),
            instance(1, 0, 2, 8, 0.5),
            instance(2, 2, 2, 8, 0.5),
        ],
    );
    inventory.instances[1].needs.affinities = vec![affinity_to(AffinityKind::Together, 0)];
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert!(plan.stranded.is_empty(), "{:?}", plan.stranded);
    assert_eq!(plan.steps.len(), 1);
    assert!(
        plan.steps[0]
            .moves
            .iter()
            .all(|migration| migration.to == host_id(2))
    );
}

/// Each instance would fit alone, but they must migrate together.
#[test]
fn affinity_group_that_does_not_fit_is_stranded() {
    let mut inventory = inventory(
        vec![host(0, 8, 64), host(1, 8, 16), host(2, 8, 16)],
        vec![instance(0, 0, 2, 10, 0.5), instance(1, 0, 2, 10, 0.5)],
    );
    inventory.instances[0].needs.affinities = vec![affinity_to(AffinityKind::Together, 1)];
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    let [stranded] = plan.stranded.as_slice() else {
        panic!("{:?}", plan.stranded);
    };
    assert_eq!(migration_count(&plan), 0);
    assert_eq!(
        stranded.refusals,
        [Refusal::InsufficientMemory {
            needed_mib: Mib(10_240),
            free_mib: Mib(6_144)
        }],
        "the other instance already occupies the host"
    );
}

#[test]
fn suspended_host_is_woken_if_capacity_is_short() {
    let mut inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 16), host(2, 8, 32)],
        vec![instance(0, 0, 2, 24, 0.5), instance(1, 1, 2, 8, 0.5)],
    );
    inventory.machines[2].state = HostState::Asleep;
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert_eq!(plan.power, [PowerChange::Wake { machine: host_id(2) }]);
    assert_eq!(plan.steps[0].moves[0].to, host_id(2));

    let no_wake = DrainOptions {
        wake: false,
        ..DrainOptions::default()
    };
    let plan = drain_first_host(&inventory, &no_wake);
    assert_eq!(plan.stranded.len(), 1);
    assert!(plan.power.is_empty());
}

#[test]
fn drained_host_is_suspended_on_request() {
    let inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 32)],
        vec![instance(0, 0, 2, 8, 0.5)],
    );
    let sleep = DrainOptions {
        sleep: true,
        ..DrainOptions::default()
    };
    let plan = drain_first_host(&inventory, &sleep);
    assert_eq!(plan.power, [PowerChange::Sleep { machine: host_id(0) }]);
    assert_eq!(plan.after.machines_awake, 1);
    assert!(plan.after.power_w < plan.before.power_w);
    assert_eq!(apply_plan(&inventory, &plan).machines[0].state, HostState::Asleep);
}

#[test]
fn destination_cpu_limit_is_respected() {
    let inventory = inventory(
        vec![host(0, 8, 64), host(1, 8, 64)],
        vec![instance(0, 0, 8, 4, 6.0), instance(1, 1, 8, 4, 6.0)],
    );
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert_eq!(
        plan.stranded[0].refusals,
        [Refusal::TooBusy {
            expected_percent: 150,
            limit_percent: 100
        }]
    );

    let no_cpu_limit = DrainOptions {
        cpu: CpuLimit {
            load_max: None,
            deviations: 0.0,
        },
        ..DrainOptions::default()
    };
    let plan = drain_first_host(&inventory, &no_cpu_limit);
    assert_eq!(migration_count(&plan), 1);
}

#[test]
fn host_without_a_network_takes_no_instance() {
    let mut inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 32)],
        vec![instance(0, 0, 2, 8, 0.5)],
    );
    inventory.machines[1].network_blocker = Some("ufw drops guest traffic".to_owned());

    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert_eq!((migration_count(&plan), plan.stranded.len()), (0, 1));
}

#[test]
fn draining_empty_host_yields_empty_plan() {
    let inventory = inventory(vec![host(0, 8, 32)], Vec::new());
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert!(plan.steps.is_empty() && plan.stranded.is_empty());
}

#[test]
fn unknown_or_unreachable_host_cannot_be_drained() {
    let mut inventory = inventory(vec![host(0, 8, 32)], Vec::new());
    inventory.machines[0].state = HostState::Unreachable;
    let pool = pool(&inventory);
    let unknown = drain(&pool, host_id(9), &DrainOptions::default()).unwrap_err();
    assert_eq!(unknown, PlanError::UnknownMachine { machine: host_id(9) });
    let unreachable = drain(&pool, host_id(0), &DrainOptions::default()).unwrap_err();
    assert_eq!(
        unreachable.to_string(),
        "cannot drain machine-0: the host is unreachable but must be ready or draining"
    );
}

#[test]
fn out_of_range_options_are_rejected() {
    let inventory = inventory(vec![host(0, 8, 32)], Vec::new());
    let mut options = DrainOptions::default();
    options.cost.per_move = f64::NAN;
    let error = drain(&pool(&inventory), host_id(0), &options).unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot plan with cost.per_move = NaN: it must be 0 to 1000"
    );
}

#[test]
fn plan_reports_recoverability_before_and_after() {
    let inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 32), host(2, 8, 32)],
        vec![
            instance(0, 0, 2, 16, 0.5),
            instance(1, 1, 2, 16, 0.5),
            instance(2, 2, 2, 16, 0.5),
        ],
    );
    let plan = drain_first_host(&inventory, &DrainOptions::default());
    assert_eq!(plan.before.recovery, RecoveryStatus::Recoverable);
    let RecoveryStatus::Stranding {
        stranded, failures, ..
    } = &plan.after.recovery
    else {
        panic!("48 GiB cannot fit on a 32 GiB host: {:?}", plan.after.recovery);
    };
    assert_eq!(*failures, 2);
    assert!(!stranded.is_empty());
}

#[test]
fn recoverability_is_assessed_for_thousands_of_instances() {
    let hosts = (0..300).map(|number| host(number, 16, 24)).collect();
    let instances = (0..3_000)
        .map(|number| instance(number, number / 10, 1, 2, 0.1))
        .collect();
    let large = inventory(hosts, instances);
    let plan = drain_first_host(&large, &DrainOptions::default());
    assert_eq!(migration_count(&plan), 10);
    assert_eq!(plan.before.recovery, RecoveryStatus::Recoverable);
    assert_eq!(plan.after.recovery, RecoveryStatus::Recoverable);
}
