//! Tests of recovery plans for a failed host.

use planner::inventory::{Activity, HostState, Mobility};
use planner::plans::{LeftOutReason, MoveReason, RecoverOptions, recover};

use super::support::{host, host_id, instance, instance_id, inventory, migration_count, pool};

#[test]
fn all_instances_restart_on_other_hosts() {
    let mut inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 32), host(2, 8, 32)],
        vec![instance(0, 0, 2, 8, 0.5), instance(1, 0, 2, 8, 0.5)],
    );
    inventory.machines[0].state = HostState::Unreachable;
    let plan = recover(&pool(&inventory), host_id(0), &RecoverOptions::default()).unwrap();
    assert_eq!(migration_count(&plan), 2);
    for migration in &plan.steps[0].moves {
        assert_eq!(migration.reason, MoveReason::Recover);
        assert_eq!(
            migration.how,
            Mobility::Cold,
            "a failed host has no memory to transfer"
        );
    }
}

#[test]
fn higher_priority_is_recovered_first_and_rest_is_stranded() {
    let mut inventory = inventory(
        vec![host(0, 8, 64), host(1, 8, 20)],
        vec![
            instance(0, 0, 2, 16, 0.5),
            instance(1, 0, 2, 16, 0.5),
            instance(2, 0, 2, 4, 0.5),
        ],
    );
    inventory.machines[0].state = HostState::Unreachable;
    inventory.instances[1].needs.priority = 10;
    let plan = recover(&pool(&inventory), host_id(0), &RecoverOptions::default()).unwrap();
    let started: Vec<_> = plan.steps[0]
        .moves
        .iter()
        .map(|migration| migration.instance)
        .collect();
    assert_eq!(started, [instance_id(1), instance_id(2)]);
    assert_eq!(plan.stranded.len(), 1);
    assert_eq!(plan.stranded[0].instance, instance_id(0));
    assert_eq!(plan.stranded[0].nearest, Some(host_id(1)));
}

#[test]
fn stopped_instance_is_left_out() {
    let mut inventory = inventory(
        vec![host(0, 8, 64), host(1, 8, 20)],
        vec![instance(0, 0, 2, 16, 0.5)],
    );
    inventory.machines[0].state = HostState::Unreachable;
    inventory.instances[0].activity = Activity::Stopped;
    let plan = recover(&pool(&inventory), host_id(0), &RecoverOptions::default()).unwrap();
    assert_eq!(migration_count(&plan), 0);
    assert_eq!(plan.left_out[0].reason, LeftOutReason::Stopped);
}

#[test]
fn instance_pinned_to_failed_host_is_stranded() {
    let mut inventory = inventory(
        vec![host(0, 8, 64), host(1, 8, 64)],
        vec![instance(0, 0, 2, 16, 0.5)],
    );
    inventory.machines[0].state = HostState::Unreachable;
    inventory.instances[0].needs.pin = Some(host_id(0));
    let plan = recover(&pool(&inventory), host_id(0), &RecoverOptions::default()).unwrap();
    assert_eq!(plan.stranded.len(), 1);
    assert_eq!(plan.left_out[0].reason, LeftOutReason::Pinned);
}

#[test]
fn reachable_host_cannot_be_recovered() {
    let inventory = inventory(vec![host(0, 8, 64)], Vec::new());
    let error = recover(&pool(&inventory), host_id(0), &RecoverOptions::default()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot recover machine-0: the host is ready but must be unreachable"
    );
}
