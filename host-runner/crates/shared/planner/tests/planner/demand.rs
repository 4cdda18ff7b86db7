//! Tests the demand that a pool predicts for the next hour from the usage series in its inventory.

#![expect(clippy::expect_used, reason = "test helpers panic on an invalid fixture")]

use planner::inventory::{Host, Instance, Inventory, Requirements, UsageSeries};
use planner::state::Demand;
use planner::{Mib, Pool};
use uuid::Uuid;

const NOW_S: i64 = 1_800_000_000;

/// Returns the predicted demand of a single 4-vCPU instance with the given usage.
fn demand_of(usage: Option<UsageSeries>) -> Demand {
    let host = Host::new(Uuid::from_u128(1), "atlas", 16, Mib(32_768));
    let instance = Instance {
        id: Uuid::from_u128(2),
        name: "web".into(),
        machine: Some(host.id),
        activity: planner::inventory::Activity::Running,
        needs: Requirements::new(4, Mib(1_024)),
        usage,
        moved_at_s: None,
    };
    let id = instance.id;
    let inventory = Inventory {
        taken_at_s: NOW_S,
        machines: vec![host],
        instances: vec![instance],
        ..Inventory::empty()
    };
    let pool = Pool::new(&inventory, NOW_S).expect("the inventory is valid");
    let instance = pool.instance_by_id(id).expect("the instance is in the inventory");
    let (_, host) = pool.hosts().next().expect("the pool has one host");
    let demand = pool.instance(instance).demand;
    assert_eq!(
        host.demand.mean.total_cmp(&demand.mean),
        std::cmp::Ordering::Equal
    );
    demand
}

fn usage_series(values: Vec<f64>) -> UsageSeries {
    UsageSeries {
        last_at_s: NOW_S - 60,
        step_s: 300,
        values,
    }
}

#[test]
fn constant_usage_predicts_constant_demand() {
    let demand = demand_of(Some(usage_series(vec![1.5; 288])));
    assert!((demand.mean - 1.5).abs() < 1e-9, "{demand:?}");
    assert!(demand.variance < 1e-9, "{demand:?}");
    assert!(demand.measured);
}

#[test]
fn missing_or_stale_usage_falls_back_to_assumed_demand() {
    for usage in [
        None,
        Some(usage_series(Vec::new())),
        Some(usage_series(vec![f64::NAN, -1.0, f64::INFINITY])),
        Some(UsageSeries {
            last_at_s: NOW_S - 4_000,
            step_s: 300,
            values: vec![0.1; 12],
        }),
    ] {
        assert_eq!(demand_of(usage), Demand::assumed(4));
    }
}

#[test]
fn future_timestamps_count_as_current() {
    let measured_at = |last_at_s| UsageSeries {
        last_at_s,
        step_s: 300,
        values: vec![3.5; 12],
    };
    let in_sync = demand_of(Some(measured_at(NOW_S)));
    assert!(in_sync.measured && in_sync.mean > 3.0, "{in_sync:?}");
    for ahead_s in [90, 7_200, 86_400 * 365] {
        assert_eq!(
            demand_of(Some(measured_at(NOW_S + ahead_s))),
            in_sync,
            "{ahead_s} s"
        );
    }
}

#[test]
fn nan_and_negative_samples_are_skipped() {
    let clean = demand_of(Some(usage_series(vec![1.0; 24])));
    let mut values = vec![1.0; 24];
    values[20] = f64::NAN;
    values[21] = -5.0;
    let demand = demand_of(Some(usage_series(values)));
    assert!((demand.mean - clean.mean).abs() < 1e-6, "{demand:?}");
}

#[test]
fn demand_is_capped_at_vcpu_count() {
    let demand = demand_of(Some(usage_series(vec![99.0; 48])));
    assert!(demand.mean <= 4.0, "{demand:?}");
}

#[test]
fn noisy_usage_has_variance() {
    // Pseudo-random values, uniform between 0.5 and 1.5.
    let values = (0..288_u32)
        .map(|number| 0.5 + f64::from(number.wrapping_mul(2_654_435_761) >> 16 & 0xff) / 255.0)
        .collect();
    let demand = demand_of(Some(usage_series(values)));
    assert!((demand.mean - 1.0).abs() < 0.25, "{demand:?}");
    assert!((0.02..0.25).contains(&demand.variance), "{demand:?}");
}

/// A one-hour job ran at the same time on the last two days, and is due again in ten minutes.
#[test]
fn daily_peak_is_predicted() {
    let samples_per_day = 288;
    let busy = |ago: usize| (samples_per_day - 14..samples_per_day - 2).contains(&(ago % samples_per_day));
    let values: Vec<f64> = (0..2 * samples_per_day)
        .rev()
        .map(|ago| if busy(ago) { 3.0 } else { 0.2 })
        .collect();
    assert_eq!(values.last(), Some(&0.2), "the job must not have started yet");
    let demand = demand_of(Some(usage_series(values)));
    assert!(
        demand.mean > 1.0,
        "most of the next hour should be busy: {demand:?}"
    );
}
