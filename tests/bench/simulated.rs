//! A service of made-up members under the agent's own rules, for a day and for the peak that real guests have.
//!
//! As there, a member answers ten requests a second. What is more than all can answer is not served, and nothing waits.

#[path = "../../host-runner/src/services/rules.rs"]
mod rules;

use std::time::Duration;

use api::{ServiceChangeReason, ServiceScale, Timestamp};
use uuid::Uuid;

use self::rules::{Act, Demand, Member, Memory};

/// How many requests a second a member can answer.
const ANSWERS: f64 = 10.0;
/// How often the agent looks, in seconds.
const LOOK_S: u32 = 3;
/// How long a new member takes until it answers, in seconds: the boot of a distribution's image.
const STARTS_S: i64 = 30;
/// A made-up day of a shop: its requests at each full hour, in percent of the most.
const DAY: [f64; 25] = [
    12.0, 8.0, 6.0, 5.0, 5.0, 8.0, 15.0, 30.0, 55.0, 80.0, 95.0, 100.0, 85.0, 85.0, 90.0, 85.0, 75.0, 65.0,
    55.0, 50.0, 45.0, 35.0, 25.0, 18.0, 12.0,
];
/// The most requests a second of that day, and how many of them each member is to answer.
const DAY_PEAK: u32 = 270;
const DAY_FOR_EACH: u32 = 9;

/// Sums over a time, in requests.
#[derive(Debug, Default)]
struct Sums {
    asked: f64,
    served: f64,
    /// What its members could have answered, those that were starting included.
    offered: f64,
}

/// Has a service live for so long, which begins with its least members.
fn live(scale: ServiceScale, seconds: u32, requests_per_s: impl Fn(u32) -> f64) -> Sums {
    let at = |second: i64| Timestamp::from_unix_ms(second * 1000).expect("a time");
    let made = |second| Member {
        id: Uuid::now_v7(),
        machine: Uuid::nil(),
        cost: 0,
        created_at: at(second),
        down: None,
        answers: false,
        is_outdated: false,
        cpu_percent: None,
        requests_per_s: None,
    };
    let demand = Demand {
        scale,
        least: ServiceChangeReason::Set,
        waiting: 0,
        going: 0,
        cost_max: None,
        revision: None,
    };
    let mut members: Vec<Member> = (0..scale.members_min).map(|_| made(-STARTS_S)).collect();
    let (mut memory, mut sums) = (Memory::default(), Sums::default());
    for now in 0..seconds {
        let is_up = |member: &Member| member.created_at <= at(i64::from(now) - STARTS_S);
        let up: f64 = members.iter().filter(|member| is_up(member)).map(|_| 1.0).sum();
        let asked = requests_per_s(now);
        sums.asked += asked;
        sums.served += asked.min(up * ANSWERS);
        for member in &mut members {
            member.answers = is_up(member);
            member.requests_per_s = member.answers.then_some(asked / up);
            sums.offered += ANSWERS;
        }
        if now % LOOK_S == 0 {
            match rules::next(&demand, &members, &mut memory, Duration::from_secs(now.into())) {
                Some(Act::Add) => members.push(made(now.into())),
                Some(Act::Remove(id) | Act::GoBack(id)) => members.retain(|member| member.id != id),
                None => {}
            }
        }
    }
    sums
}

/// The day, for a service that follows its requests and for one with as many members all day as its busiest hour takes.
pub fn day() {
    let requests = |second: u32| {
        let (hour, part) = (second as usize / 3600, f64::from(second % 3600) / 3600.0);
        (DAY[hour] * (1.0 - part) + DAY[hour + 1] * part) / 100.0 * f64::from(DAY_PEAK)
    };
    let most = DAY_PEAK.div_ceil(DAY_FOR_EACH);
    let follows = ServiceScale {
        requests_per_s: Some(DAY_FOR_EACH),
        ..ServiceScale::of(2, most)
    };
    for (name, scale) in [("_fixed", ServiceScale::of(most, most)), ("", follows)] {
        let Sums {
            asked,
            served,
            offered,
        } = live(scale, 86_400, requests);
        println!(
            "bench simulated_day_utilization{name}_percent {:.0} %",
            served / offered * 100.0
        );
        println!(
            "bench simulated_day_served{name}_percent {:.2} %",
            served / asked * 100.0
        );
    }
}

/// So many requests a second for so long, for a service that `grows` against one member that stays alone.
pub fn peak(grows: ServiceScale, requests_per_s: u32, lasts: Duration) {
    let seconds = u32::try_from(lasts.as_secs()).unwrap_or(u32::MAX);
    let served = |scale| live(scale, seconds, |_| requests_per_s.into()).served;
    let gain = served(grows) / served(ServiceScale::of(1, 1));
    println!("bench simulated_peak_served_vs_fixed {gain:.1} x");
}
