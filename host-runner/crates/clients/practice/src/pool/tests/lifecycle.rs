//! Placement, instance lifecycle, migration, plans and limits.

use planner::Mib;

use super::*;
use crate::action::PlannedMigration;
use crate::limits::{HOSTS_MAX, SAMPLES_MAX, TIME_MAX_S};
use crate::snapshot::{PowerState, RunState};

fn lacks_memory(needed_gib: u32, free_gib: u32) -> Refusal {
    Refusal::InsufficientMemory {
        needed_mib: Mib(needed_gib * GIB),
        free_mib: Mib(free_gib * GIB),
    }
}

fn plan(steps: &[(&str, &str)], suspend: &str) -> Action {
    let step = |(instance, host): &(&str, &str)| {
        vec![PlannedMigration {
            instance: (*instance).into(),
            host: (*host).into(),
        }]
    };
    Action::ExecutePlan {
        wake: Vec::new(),
        steps: steps.iter().map(step).collect(),
        suspend: vec![suspend.into()],
    }
}

#[test]
fn free_memory_of_two_hosts_does_not_add_up() {
    let mut pool = start(2, vm(0.0), "aaabbb");
    let big = create(
        InstanceTemplate {
            memory_mib: 3 * GIB,
            ..vm(0.0)
        },
        None,
    );
    assert_eq!(pool.refusals(&big), [lacks_memory(3, 2), lacks_memory(3, 2)]);
    pool.apply_at(0, &migrate("vm-1", "b"));
    assert_eq!(
        pool.refusals(&big),
        [lacks_memory(3, 2), lacks_memory(3, 0)],
        "both hosts hold the migrating instance"
    );
    pool.apply_at(21, &big);
    assert_eq!(pool.instance("vm-7").host, "a");
    pool.advance_to(100);
    assert_eq!(
        pool.times_of(|event| matches!(event, EventKind::InstanceReady { .. })),
        [51]
    );
    assert_eq!(pool.snapshot().totals.downtime_s, 0);
}

#[test]
fn stopped_instance_releases_memory_and_keeps_disk() {
    let mut pool = start(1, vm(0.0), "aaaa");
    pool.apply_at(
        0,
        &Action::StopInstance {
            instance: "vm-1".into(),
        },
    );
    pool.apply_at(0, &create(vm(0.0), None));
    assert_eq!(
        pool.refusals(&Action::StartInstance {
            instance: "vm-1".into()
        }),
        [lacks_memory(2, 0)]
    );
    pool.apply_at(
        0,
        &Action::StopInstance {
            instance: "vm-2".into(),
        },
    );
    assert!(matches!(
        pool.refusals(&create(vm(0.0), None))[..],
        [Refusal::InsufficientDisk { .. }]
    ));
    pool.apply_at(
        0,
        &Action::DeleteInstance {
            instance: "vm-1".into(),
        },
    );
    pool.apply_at(0, &create(vm(0.0), None));
}

#[test]
fn resize_may_reuse_own_memory_and_costs_a_reboot() {
    let mut pool = start(1, vm(0.0), "aaa");
    let resize = |memory_gib| Action::ResizeInstance {
        instance: "vm-1".into(),
        vcpus: 4,
        memory_mib: memory_gib * GIB,
    };
    assert_eq!(pool.refusals(&resize(5)), [lacks_memory(5, 4)]);
    pool.apply_at(10, &resize(4));
    pool.advance_to(100);
    assert_eq!(pool.instance("vm-1").downtime_s, 30);
}

#[test]
fn anti_affinity_applies_to_an_incoming_instance() {
    let spread = InstanceTemplate {
        group: Some("web".into()),
        spread: true,
        ..vm(0.0)
    };
    let mut pool = start(2, spread, "aa");
    pool.apply_at(0, &migrate("vm-1", "b"));
    assert_eq!(
        pool.refusals(&migrate("vm-2", "b")),
        [Refusal::NotApart { from: "vm-1".into() }]
    );
}

#[test]
fn migration_to_replica_host_copies_only_memory_and_swaps_roles() {
    let mut setup = setup(2, vm(0.0), "a");
    setup.hosts[1].disk_mib = 20 * GIB;
    setup.instances[0].replication = Some(replication("b"));
    let mut pool = PracticePool::new(&setup).unwrap();
    assert!(matches!(
        pool.refusals(&create(vm(0.0), Some("b")))[..],
        [Refusal::InsufficientDisk { .. }]
    ));
    pool.apply_at(0, &migrate("vm-1", "b"));
    pool.advance_to(2);
    let instance = pool.instance("vm-1");
    assert_eq!(
        (instance.host.as_str(), instance.replication),
        ("b", Some(replication("a")))
    );
}

#[test]
fn failed_destination_leaves_instance_on_source() {
    let mut pool = start(2, vm(0.0), "a");
    pool.apply_at(0, &migrate("vm-1", "b"));
    pool.apply_at(10, &power_off("b"));
    pool.advance_to(100);
    assert_eq!(
        pool.times_of(|event| matches!(event, EventKind::MigrationFailed { .. })),
        [10]
    );
    assert_eq!(
        (
            pool.instance("vm-1").host.as_str(),
            pool.instance("vm-1").downtime_s
        ),
        ("a", 0)
    );
}

#[test]
fn full_disk_pauses_guests_and_stalls_replicas() {
    let mut setup = setup(2, vm(50.0), "ab");
    setup.instances[0].replication = Some(replication("b"));
    let mut pool = PracticePool::new(&setup).unwrap();
    pool.apply_at(10, &set_disk_full("b", true));
    pool.advance_to(1_000);
    assert_eq!(pool.instance("vm-2").state, RunState::Paused);
    assert_eq!(pool.instance("vm-1").replicated_at_s, Some(0));
    assert!(matches!(
        pool.refusals(&migrate("vm-1", "b"))[..],
        [Refusal::InsufficientDisk { .. }]
    ));
    pool.apply_at(1_010, &set_disk_full("b", false));
    pool.advance_to(1_020);
    assert_eq!(
        (pool.instance("vm-2").state, pool.instance("vm-2").downtime_s),
        (RunState::Running, 1_000)
    );
    assert_eq!(pool.instance("vm-1").replicated_at_s, Some(1_020));
}

#[test]
fn plan_runs_its_steps_in_order_then_suspends() {
    let mut pool = start(2, vm(0.0), "aa");
    let drain = plan(&[("vm-1", "b"), ("vm-2", "b")], "a");
    pool.apply_at(0, &drain);
    assert_eq!(pool.apply(&drain), Err(ActionError::PlanInProgress));
    pool.advance_to(100);
    assert_eq!(
        pool.times_of(|event| matches!(event, EventKind::MigrationStarted { .. })),
        [0, 21]
    );
    assert_eq!(
        pool.times_of(|event| matches!(event, EventKind::HostSuspended { .. })),
        [42]
    );
}

#[test]
fn refused_migration_aborts_plan() {
    let mut pool = start(2, vm(0.0), "aabbb");
    pool.apply_at(0, &plan(&[("vm-1", "b"), ("vm-2", "b")], "a"));
    pool.advance_to(100);
    assert_eq!(
        pool.times_of(|event| matches!(event, EventKind::PlanAborted { .. })),
        [21]
    );
    assert_eq!(pool.host("a").power, PowerState::On);
}

#[test]
fn invalid_setups_name_the_cause() {
    let error = |edit: fn(&mut PoolSetup)| {
        let mut setup = setup(1, vm(0.0), "a");
        edit(&mut setup);
        PracticePool::new(&setup).unwrap_err().to_string()
    };
    assert_eq!(
        error(|setup| setup.hosts[0].idle_watts = f64::NAN),
        "idle_watts must be between 0 and 100000"
    );
    assert_eq!(
        error(|setup| setup.instances[0].template = "x".into()),
        "there is no template named x"
    );
    assert_eq!(
        error(|setup| setup.automation.high_availability = true),
        "hosts with HA must be between 3 and 32"
    );
    assert!(error(|setup| setup.hosts[0].name = "A b".into()).contains("lowercase letters"));
    assert!(error(|setup| setup.hosts[0].memory_mib = GIB).starts_with("vm-1 does not fit: a: "));
}

#[test]
fn hosts_time_and_samples_are_bounded() {
    let mut pool = start(0, vm(0.0), "");
    let add = |number| Action::AddHost {
        host: host_config(&format!("host-{number}")),
    };
    (0..HOSTS_MAX).for_each(|number| pool.apply_at(0, &add(number)));
    assert!(matches!(
        pool.apply(&add(HOSTS_MAX)),
        Err(ActionError::TooMany { max: 32, .. })
    ));
    let mut pool = start(1, vm(0.0), "");
    pool.advance_to(Seconds::MAX);
    assert_eq!(pool.now_s(), TIME_MAX_S);
    assert!((SAMPLES_MAX / 2..=SAMPLES_MAX).contains(&pool.samples().len()));
}
