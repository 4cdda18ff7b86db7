//! CPU sharing, traffic, latency and energy.

use super::*;
use crate::setup::{Traffic, TrafficStep};

#[test]
fn overcommitted_host_shares_cpu_in_proportion() {
    let mut pool = start(2, vm(100.0), "aaaa");
    pool.advance_to(60);
    assert_close(pool.snapshot().totals.cpu_steal_percent, 50.0);
    assert_close(pool.instance("vm-1").used_threads, 1.0);
    pool.apply_at(60, &migrate("vm-1", "b"));
    pool.apply_at(60, &migrate("vm-2", "b"));
    pool.advance_to(120);
    assert_close(pool.samples().last().unwrap().cpu_steal_percent, 0.0);
}

#[test]
fn energy_follows_load_and_power_state() {
    let mut pool = start(4, vm(100.0), "a");
    pool.apply_at(0, &Action::SuspendHost { host: "c".into() });
    pool.apply_at(0, &power_off("d"));
    pool.advance_to(10 * HOUR_S);
    assert_close(pool.snapshot().totals.energy_kwh, (50.0 + 25.0 + 3.0) / 100.0);
    assert_close(pool.snapshot().totals.cpu_utilization_percent, 25.0);
}

#[test]
fn serving_instances_share_traffic_and_drop_the_excess() {
    let mut setup = setup(
        2,
        InstanceTemplate {
            group: Some("shop".into()),
            ..vm(0.0)
        },
        "ab",
    );
    let steps = [(0, 2.0), (100, 6.0), (200, 3.0)].map(|(from_s, threads)| TrafficStep { from_s, threads });
    setup.traffic = vec![Traffic {
        group: "shop".into(),
        steps: steps.into(),
    }];
    let mut pool = PracticePool::new(&setup).unwrap();
    let mut group_at = |at_s| {
        pool.advance_to(at_s);
        pool.snapshot().groups.remove(0)
    };
    assert_close(group_at(99).latency_ms.unwrap(), 40.0);
    assert_close(group_at(100).latency_ms.unwrap(), 2_000.0);
    assert_close(group_at(100).served_threads, 4.0);
    assert_close(group_at(200).dropped_percent, 25.0);
    assert_eq!(group_at(300).shortfall_s, 100);
    pool.apply_at(300, &partition("b"));
    assert_close(pool.snapshot().groups[0].served_threads, 2.0);
}

#[test]
fn daily_load_peaks_at_its_hour_and_varies_by_seed() {
    let load = Load::Daily {
        low_percent: 20.0,
        high_percent: 80.0,
        peak_hour: 14.0,
    };
    let percent_at = |seed, hour| {
        let setup = PoolSetup {
            seed,
            start_s: hour * HOUR_S,
            ..setup(1, InstanceTemplate { load, ..vm(0.0) }, "a")
        };
        50.0 * PracticePool::new(&setup).unwrap().instance("vm-1").used_threads
    };
    assert!((77.0..=83.0).contains(&percent_at(1, 14)));
    assert!((17.0..=23.0).contains(&percent_at(1, 2)));
    assert!((percent_at(1, 14) - percent_at(2, 14)).abs() > 1e-6);
}
