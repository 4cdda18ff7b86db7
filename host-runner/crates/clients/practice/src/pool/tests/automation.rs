//! Automatic rebalancing and power saving.

use super::*;
use crate::event::Cause;
use crate::snapshot::{PowerState, RunState};

#[test]
fn sustained_overload_is_rebalanced_after_fifteen_samples() {
    let mut setup = setup(3, vm(70.0), "aaaa");
    setup.automation.rebalancing = true;
    let mut pool = PracticePool::new(&setup).unwrap();
    pool.advance_to(2 * HOUR_S);
    let started = pool.times_of(|event| {
        matches!(
            event,
            EventKind::MigrationStarted {
                cause: Cause::Rebalancing,
                ..
            }
        )
    });
    assert!((840..=900).contains(&started[0]), "{started:?}");
    assert_close(pool.samples().last().unwrap().cpu_steal_percent, 0.0);
}

#[test]
fn idle_host_is_suspended_and_woken_under_load() {
    let mut setup = setup(2, vm(10.0), "aabb");
    setup.automation.power_saving = true;
    let mut pool = PracticePool::new(&setup).unwrap();
    let hosts_on = |pool: &PracticePool| {
        pool.snapshot()
            .hosts
            .iter()
            .filter(|host| host.power == PowerState::On)
            .count()
    };
    pool.advance_to(2 * HOUR_S);
    assert_eq!(hosts_on(&pool), 1);
    for number in 1..=4 {
        let (instance, load) = (format!("vm-{number}"), Load::Constant { percent: 90.0 });
        pool.apply_at(2 * HOUR_S, &Action::SetLoad { instance, load });
    }
    pool.advance_to(3 * HOUR_S);
    assert!(
        !pool
            .times_of(|event| matches!(
                event,
                EventKind::HostWoken {
                    cause: Cause::PowerSaving,
                    ..
                }
            ))
            .is_empty()
    );
}

#[test]
fn voters_stay_awake() {
    let mut setup = setup(4, vm(10.0), "");
    (setup.automation.power_saving, setup.automation.high_availability) = (true, true);
    let mut pool = PracticePool::new(&setup).unwrap();
    pool.advance_to(HOUR_S);
    let suspended = pool
        .snapshot()
        .hosts
        .into_iter()
        .filter(|host| host.power == PowerState::Suspended);
    assert_eq!(suspended.map(|host| host.config.name).collect::<String>(), "d");
}

#[test]
fn demo_pool_scales_and_survives_any_host_failure() {
    let mut pool = PracticePool::new(&PoolSetup::demo()).unwrap();
    pool.advance_to(18 * HOUR_S);
    let snapshot = pool.snapshot();
    assert!(snapshot.services[0].desired_members > 4 && snapshot.totals.downtime_s == 0);
    for host in snapshot.hosts {
        let mut pool = pool.clone();
        pool.apply_at(18 * HOUR_S, &power_off(&host.config.name));
        pool.advance_to(18 * HOUR_S + 60);
        let mut replicated = pool
            .snapshot()
            .instances
            .into_iter()
            .filter(|instance| instance.replication.is_some());
        assert!(
            replicated.all(|instance| instance.state == RunState::Running),
            "{}",
            host.config.name
        );
    }
}
