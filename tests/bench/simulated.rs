//! Runs the agent's autoscaler against simulated members, for a full day and for the load peak that the real
//! guests get.
//!
//! Like a real member, a simulated one serves ten requests per second. Requests beyond the total capacity are
//! dropped, not queued.

use std::time::Duration;

use api::{ScalingReason, ServiceScale};
use planner::autoscaling::{self, AutoscalerState, ObservedMember, ScalingAction, ScalingInput};
use uuid::Uuid;

/// Requests per second that one member can serve.
const MEMBER_CAPACITY: f64 = 10.0;
/// Interval between autoscaler evaluations.
const EVALUATION_INTERVAL_S: u32 = 3;
/// Time until a new member is healthy, based on the boot of a distribution image.
const STARTUP_TIME_S: i64 = 30;
/// Synthetic daily load of a shop: the request rate at each full hour, as a percentage of the peak.
const HOURLY_LOAD_PERCENT: [f64; 25] = [
    12.0, 8.0, 6.0, 5.0, 5.0, 8.0, 15.0, 30.0, 55.0, 80.0, 95.0, 100.0, 85.0, 85.0, 90.0, 85.0, 75.0, 65.0,
    55.0, 50.0, 45.0, 35.0, 25.0, 18.0, 12.0,
];
/// Peak requests per second of that day, and the target rate for each member.
const DAY_PEAK_RATE: u32 = 270;
const DAY_TARGET_RATE: u32 = 9;

/// Request totals over a simulation.
#[derive(Debug, Default)]
struct RequestTotals {
    requested: f64,
    served: f64,
    /// Requests that the members could have served, including members that were still starting.
    capacity: f64,
}

/// Simulates a service for `seconds`, starting with its minimum number of members.
fn simulate(scale: ServiceScale, seconds: u32, requests_per_s: impl Fn(u32) -> f64) -> RequestTotals {
    let at = |second: i64| second * 1000;
    let new_member = |second| ObservedMember {
        id: Uuid::now_v7(),
        host: Uuid::nil(),
        cost: 0,
        created_at_ms: at(second),
        down: None,
        is_healthy: false,
        is_outdated: false,
        cpu_percent: None,
        requests_per_s: None,
    };
    let input = ScalingInput {
        scale,
        minimum_reason: ScalingReason::Set,
        waiting: 0,
        terminating: 0,
        cost_max: None,
        revision: None,
    };
    let mut members: Vec<ObservedMember> = (0..scale.members_min)
        .map(|_| new_member(-STARTUP_TIME_S))
        .collect();
    let (mut state, mut totals) = (AutoscalerState::default(), RequestTotals::default());
    for now in 0..seconds {
        let is_up = |member: &ObservedMember| member.created_at_ms <= at(i64::from(now) - STARTUP_TIME_S);
        let up: f64 = members.iter().filter(|member| is_up(member)).map(|_| 1.0).sum();
        let requested = requests_per_s(now);
        totals.requested += requested;
        totals.served += requested.min(up * MEMBER_CAPACITY);
        for member in &mut members {
            member.is_healthy = is_up(member);
            member.requests_per_s = member.is_healthy.then_some(requested / up);
            totals.capacity += MEMBER_CAPACITY;
        }
        if now % EVALUATION_INTERVAL_S == 0 {
            match autoscaling::next_action(&input, &members, &mut state, Duration::from_secs(now.into())) {
                Some(ScalingAction::Add) => members.push(new_member(now.into())),
                Some(ScalingAction::Remove(id) | ScalingAction::RollBack(id)) => {
                    members.retain(|member| member.id != id);
                }
                None => {}
            }
        }
    }
    totals
}

/// Simulates the day for an autoscaled service and for a fixed one sized for the busiest hour.
pub fn bench_day() {
    let requests = |second: u32| {
        let (hour, fraction) = (second as usize / 3600, f64::from(second % 3600) / 3600.0);
        (HOURLY_LOAD_PERCENT[hour] * (1.0 - fraction) + HOURLY_LOAD_PERCENT[hour + 1] * fraction) / 100.0
            * f64::from(DAY_PEAK_RATE)
    };
    let members_max = DAY_PEAK_RATE.div_ceil(DAY_TARGET_RATE);
    let autoscaled = ServiceScale {
        requests_per_s: Some(DAY_TARGET_RATE),
        ..ServiceScale::of(2, members_max)
    };
    for (name, scale) in [
        ("_fixed", ServiceScale::of(members_max, members_max)),
        ("", autoscaled),
    ] {
        let RequestTotals {
            requested,
            served,
            capacity,
        } = simulate(scale, 86_400, requests);
        println!(
            "bench simulated_day_utilization{name}_percent {:.0} %",
            served / capacity * 100.0
        );
        println!(
            "bench simulated_day_served{name}_percent {:.2} %",
            served / requested * 100.0
        );
    }
}

/// Simulates a constant load and compares the service `autoscaled` with a single fixed member.
pub fn bench_peak(autoscaled: ServiceScale, requests_per_s: u32, duration: Duration) {
    let seconds = u32::try_from(duration.as_secs()).unwrap_or(u32::MAX);
    let served = |scale| simulate(scale, seconds, |_| requests_per_s.into()).served;
    let gain = served(autoscaled) / served(ServiceScale::of(1, 1));
    println!("bench simulated_peak_served_vs_fixed {gain:.1} x");
}
