//! Quorum, fencing and failover.

use super::*;
use crate::snapshot::RunState;

/// Starts an HA pool whose first instance is replicated to `b`.
fn ha_pool(hosts: usize, placement: &str) -> PracticePool {
    let mut setup = setup(hosts, vm(10.0), placement);
    setup.instances[0].replication = Some(replication("b"));
    setup.automation.high_availability = true;
    PracticePool::new(&setup).unwrap()
}

fn fenced_at(pool: &PracticePool) -> Vec<Seconds> {
    pool.times_of(|event| matches!(event, EventKind::InstanceFenced { .. }))
}

fn failed_over_at(pool: &PracticePool) -> Vec<Seconds> {
    pool.times_of(|event| matches!(event, EventKind::FailedOver { .. }))
}

#[test]
fn only_replicated_instance_fails_over_and_loses_recent_writes() {
    let mut pool = ha_pool(3, "aa");
    pool.apply_at(1_000, &power_off("a"));
    pool.advance_to(2_000);
    assert_eq!(failed_over_at(&pool), [1_022]);
    let instance = pool.instance("vm-1");
    assert_eq!(
        (
            instance.host.as_str(),
            instance.downtime_s,
            instance.lost_writes_s
        ),
        ("b", 52, 100)
    );
    assert_eq!(instance.replication, Some(replication("c")));
    assert_eq!(pool.instance("vm-2").state, RunState::Down);

    pool.apply_at(2_000, &power_on("a"));
    pool.advance_to(3_000);
    assert_eq!(
        pool.times_of(|event| matches!(event, EventKind::InstanceYielded { .. })),
        [2_060]
    );
    assert_eq!(
        (
            pool.instance("vm-1").host.as_str(),
            pool.instance("vm-2").downtime_s
        ),
        ("b", 1_090)
    );
    pool.apply_at(3_000, &power_off("b"));
    pool.advance_to(4_000);
    assert_eq!(
        failed_over_at(&pool),
        [1_022, 3_022],
        "the instance was protected again"
    );
}

#[test]
fn minority_fences_before_majority_fails_over() {
    let mut pool = ha_pool(3, "aa");
    pool.apply_at(100, &partition("a"));
    pool.advance_to(200);
    let lost = EventKind::QuorumLost {
        host: "a".into(),
        reachable: 1,
        voters: 3,
    };
    assert_eq!(pool.times_of(|event| *event == lost), [100]);
    assert_eq!((fenced_at(&pool), failed_over_at(&pool)), (vec![112], vec![122]));
    assert_eq!(
        (pool.instance("vm-2").state, pool.instance("vm-2").downtime_s),
        (RunState::Running, 100)
    );
}

#[test]
fn isolated_majority_takes_instances_from_the_clients_side() {
    let mut pool = ha_pool(3, "a");
    pool.apply_at(100, &partition("bc"));
    assert_eq!(
        pool.apply(&migrate("vm-1", "c")),
        Err(ActionError::NoQuorum { host: "a".into() })
    );
    pool.advance_to(200);
    assert_eq!(
        (
            pool.instance("vm-1").host.as_str(),
            pool.instance("vm-1").downtime_s
        ),
        ("b", 88)
    );
}

#[test]
fn partition_shorter_than_failover_delay_moves_nothing() {
    for (healed_s, fenced) in [(108, vec![]), (116, vec![112])] {
        let mut pool = ha_pool(3, "a");
        pool.apply_at(100, &partition("a"));
        pool.apply_at(healed_s, &partition(""));
        pool.advance_to(200);
        assert_eq!((fenced_at(&pool), failed_over_at(&pool)), (fenced, vec![]));
        assert_eq!(pool.instance("vm-1").state, RunState::Running);
    }
}

#[test]
fn survivor_without_quorum_stays_fenced_until_a_voter_returns() {
    let mut pool = ha_pool(3, "a");
    pool.apply_at(100, &power_off("b"));
    pool.apply_at(100, &power_off("c"));
    pool.apply_at(1_000, &power_on("c"));
    assert_eq!(pool.instance("vm-1").state, RunState::Down);
    pool.advance_to(1_100);
    assert_eq!(
        (pool.instance("vm-1").host.as_str(), pool.instance("vm-1").state),
        ("a", RunState::Running)
    );
}

#[test]
fn failover_without_capacity_is_reported_once_and_retried() {
    let refused = || {
        let mut pool = ha_pool(3, "abbbb");
        pool.apply_at(100, &power_off("a"));
        pool.advance_to(2_000);
        assert_eq!(
            pool.times_of(|event| matches!(event, EventKind::PlacementFailed { .. })),
            [122]
        );
        pool
    };
    let stop = Action::StopInstance {
        instance: "vm-2".into(),
    };
    for (remedy, host) in [(stop, "b"), (power_on("a"), "a")] {
        let mut pool = refused();
        pool.apply_at(2_000, &remedy);
        pool.advance_to(2_100);
        assert_eq!(
            (pool.instance("vm-1").host.as_str(), pool.instance("vm-1").state),
            (host, RunState::Running)
        );
    }
}

#[test]
fn lost_voter_and_its_replicas_are_replaced_after_ten_minutes() {
    let mut pool = ha_pool(4, "a");
    pool.apply_at(120, &power_off("b"));
    pool.advance_to(719);
    assert_eq!(
        (pool.host("d").is_voter, pool.instance("vm-1").replication),
        (false, Some(replication("b")))
    );
    pool.advance_to(720);
    assert_eq!(
        (pool.host("d").is_voter, pool.instance("vm-1").replication),
        (true, Some(replication("c")))
    );
}

#[test]
fn without_ha_failover_is_manual() {
    let mut pool = ha_pool(3, "aa");
    let promote = |instance: &str| Action::PromoteReplica {
        instance: instance.into(),
    };
    pool.apply_at(
        0,
        &Action::SetAutomation {
            automation: Automation::default(),
        },
    );
    assert_eq!(
        pool.apply(&promote("vm-1")),
        Err(ActionError::HostReachable { host: "a".into() })
    );
    pool.apply_at(100, &power_off("a"));
    pool.apply_at(700, &promote("vm-1"));
    assert_eq!(
        pool.apply(&promote("vm-2")),
        Err(ActionError::NoReplica {
            instance: "vm-2".into()
        })
    );
    pool.advance_to(1_000);
    assert_eq!(pool.instance("vm-1").downtime_s, 630);
}
