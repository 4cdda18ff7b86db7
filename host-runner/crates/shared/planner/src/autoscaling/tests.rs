//! Tests of the autoscaler, most of which simulate a service over time.

use super::*;

/// Decides the next action for a service without waiting requests.
fn decide(
    scale: ServiceScale,
    members: &[ObservedMember],
    state: &mut AutoscalerState,
    now: Duration,
) -> Option<ScalingAction> {
    super::next_action(&scaling_input(scale, 0), members, state, now)
}

fn scaling_input(scale: ServiceScale, waiting: u32) -> ScalingInput {
    ScalingInput {
        scale,
        minimum_reason: ScalingReason::Set,
        waiting,
        terminating: 0,
        cost_max: None,
        revision: None,
    }
}

fn scale(members_min: u32, members_max: u32, cpu_percent: Option<u32>) -> ServiceScale {
    ServiceScale {
        cpu_percent,
        ..ServiceScale::of(members_min, members_max)
    }
}

fn members(count: u128, cpu: f64) -> Vec<ObservedMember> {
    let member = |number| ObservedMember {
        id: Uuid::from_u128(number),
        host: Uuid::from_u128(number % 2),
        cost: 0,
        created_at_ms: i64::try_from(number).unwrap(),
        down: None,
        is_healthy: true,
        is_outdated: false,
        cpu_percent: Some(cpu),
        requests_per_s: None,
    };
    (1..=count).map(member).collect()
}

fn seconds(second: u64) -> Duration {
    Duration::from_secs(second)
}

/// Builds members with these costs, oldest first.
fn members_with_costs(costs: &[u32]) -> Vec<ObservedMember> {
    let all = members(costs.len() as u128, 0.0).into_iter().zip(costs);
    all.map(|(member, &cost)| ObservedMember { cost, ..member })
        .collect()
}

#[test]
fn scale_in_removes_most_expensive_member() {
    let all = members_with_costs(&[0, 900, 400, 0]);
    let action = decide(
        scale(3, 3, None),
        &all,
        &mut AutoscalerState::default(),
        seconds(0),
    );
    assert_eq!(action, Some(ScalingAction::Remove(all[1].id)));
}

#[test]
fn over_budget_member_is_removed_once_replacement_is_healthy() {
    let (mut all, mut state) = (members_with_costs(&[400, 900, 0]), AutoscalerState::default());
    let mut action_at = |now, cost_max, all: &[ObservedMember]| {
        let input = ScalingInput {
            cost_max: Some(cost_max),
            ..scaling_input(scale(2, 3, None), 0)
        };
        super::next_action(&input, all, &mut state, seconds(now))
    };
    assert_eq!(action_at(0, 1300, &all[..2]), None);
    assert_eq!(action_at(1, 400, &all[..2]), Some(ScalingAction::Add));
    all[2].is_healthy = false;
    assert_eq!(action_at(2, 400, &all), None);
    assert_eq!(
        action_at(602, 400, &all),
        Some(ScalingAction::Remove(all[2].id)),
        "the unhealthy replacement is discarded"
    );
    all[2].is_healthy = true;
    assert_eq!(action_at(603, 400, &all), Some(ScalingAction::Remove(all[1].id)));
    assert_eq!(action_at(604, 400, &[all[0], all[2]]), None);
}

#[test]
fn terminating_members_count_against_maximum() {
    let action = |members_max, running, terminating| {
        let input = ScalingInput {
            terminating,
            ..scaling_input(scale(members_max, members_max, None), 0)
        };
        super::next_action(
            &input,
            &members(running, 0.0),
            &mut AutoscalerState::default(),
            seconds(0),
        )
    };
    assert_eq!(
        [action(3, 1, 1), action(3, 2, 1), action(3, 0, 3)],
        [Some(ScalingAction::Add), None, None]
    );
    assert_eq!(
        [action(1, 0, 1), action(1, 0, 2)],
        [Some(ScalingAction::Add), None],
        "a single-member service may briefly have two"
    );
}

#[test]
fn new_leader_replaces_already_unhealthy_member() {
    let (mut state, mut all) = (AutoscalerState::after_takeover(), members(2, 0.0));
    all[1].is_healthy = false;
    let mut action_at = |now| decide(scale(2, 2, None), &all, &mut state, seconds(now));
    assert_eq!(
        [action_at(100), action_at(699)],
        [None, None],
        "the member may be in its first boot"
    );
    assert_eq!(action_at(700), Some(ScalingAction::Remove(all[1].id)));
}

/// Simulates one hour of a service with 1 to 8 members, starting at 4, under this total request rate.
/// Returns the desired size for each second.
fn simulate_hour(requests_per_s: impl Fn(u64) -> Option<f64>) -> Vec<u32> {
    let scale = ServiceScale {
        requests_per_s: Some(10),
        ..ServiceScale::of(1, 8)
    };
    let (mut state, mut count) = (AutoscalerState::default(), 4);
    let size_at = |now| {
        let per_member = requests_per_s(now).map(|all| all / f64::from(count));
        let mut all = members(count.into(), 0.0);
        for member in &mut all {
            member.requests_per_s = per_member;
        }
        count = state.update_desired_size(&scaling_input(scale, 0), &all, seconds(now));
        count
    };
    (0..3_600).map(size_at).collect()
}

#[test]
fn size_is_stable_without_metrics_and_under_bursts() {
    assert!(simulate_hour(|_| None).iter().all(|count| *count == 4));
    let bursts = simulate_hour(|now| Some(if now % 60 < 15 { 400.0 } else { 35.0 }));
    assert!(bursts.iter().all(|count| *count == 4));
    let swings = simulate_hour(|now| Some(if now % 240 < 120 { 58.0 } else { 2.0 }));
    assert!(
        swings.is_sorted() && swings.last() == Some(&6),
        "the service scales out once and never in"
    );
}

#[test]
fn grace_period_applies_only_to_missing_members() {
    let (scale, mut state) = (scale(3, 3, None), AutoscalerState::default());
    for count in 0..3 {
        assert_eq!(
            decide(scale, &members(count, 0.0), &mut state, seconds(2)),
            Some(ScalingAction::Add)
        );
    }
    assert_eq!(decide(scale, &members(3, 0.0), &mut state, seconds(3)), None);
    assert_eq!(
        decide(scale, &members(2, 0.0), &mut state, seconds(10)),
        None,
        "the member may return"
    );
    assert_eq!(
        decide(scale, &members(2, 0.0), &mut state, seconds(31)),
        Some(ScalingAction::Add)
    );
}

#[test]
fn scale_in_prefers_fullest_host_and_down_member_is_removed() {
    let mut state = AutoscalerState::default();
    assert_eq!(
        decide(scale(2, 2, None), &members(3, 0.0), &mut state, seconds(1)),
        Some(ScalingAction::Remove(Uuid::from_u128(3)))
    );
    let mut all = members(2, 0.0);
    all[0].down = Some(DownReason::Stopped);
    assert_eq!(
        decide(scale(2, 2, None), &all, &mut state, seconds(2)),
        Some(ScalingAction::Remove(all[0].id))
    );
}

#[test]
fn replacement_stays_unless_original_member_recovers() {
    let (single, mut state) = (scale(1, 1, None), AutoscalerState::default());
    let both = members(2, 0.0);
    let mut starting = both.clone();
    starting[0].is_healthy = false;
    assert_eq!(decide(single, &starting, &mut state, seconds(1)), None);
    let after_recovery = decide(single, &both, &mut state.clone(), seconds(15));
    assert_eq!(after_recovery, Some(ScalingAction::Remove(both[1].id)));
    let without_recovery = decide(single, &starting, &mut state, seconds(1) + UNHEALTHY_TIMEOUT);
    assert_eq!(without_recovery, Some(ScalingAction::Remove(both[0].id)));
}

#[test]
fn start_failures_back_off_exponentially() {
    let (scale, mut state) = (scale(1, 1, None), AutoscalerState::default());
    state.record_start_failure(seconds(0));
    assert_eq!(decide(scale, &[], &mut state, seconds(9)), None);
    assert_eq!(
        decide(scale, &[], &mut state, seconds(10)),
        Some(ScalingAction::Add)
    );
    // The member starts, then fails.
    assert_eq!(decide(scale, &members(1, 0.0), &mut state, seconds(11)), None);
    state.record_start_failure(seconds(12));
    assert_eq!(decide(scale, &[], &mut state, seconds(31)), None);
    assert_eq!(decide(scale, &members(1, 0.0), &mut state, seconds(40)), None);
    assert!(!state.is_stable(seconds(99)));
    assert_eq!(decide(scale, &members(1, 0.0), &mut state, seconds(100)), None);
    assert!(state.is_stable(seconds(100)));
}

#[test]
fn new_generation_resets_backoff() {
    let mut state = AutoscalerState::default();
    state.record_generation(1);
    state.record_start_failure(seconds(0));
    let mut is_backing_off_at = |generation| {
        state.record_generation(generation);
        state.is_backing_off(seconds(1))
    };
    assert_eq!([is_backing_off_at(1), is_backing_off_at(2)], [true, false]);
}

#[test]
fn new_leader_waits_for_missing_members() {
    let (scale, mut state) = (scale(2, 2, None), AutoscalerState::after_takeover());
    assert_eq!(decide(scale, &members(1, 0.0), &mut state, seconds(1)), None);
    assert_eq!(
        decide(scale, &members(1, 0.0), &mut state, seconds(22)),
        Some(ScalingAction::Add)
    );
}

/// Simulates a rolling update whose new members become healthy after `startup_s` seconds, or never.
/// Returns the successive sizes and the rollback, if any.
fn simulate_update(
    scale: ServiceScale,
    startup_s: Option<u64>,
    lacks_surge_capacity: bool,
) -> (Vec<usize>, Option<ScalingAction>) {
    let (mut state, mut all, mut counts) = (AutoscalerState::default(), members(2, 0.0), Vec::new());
    let mut created = BTreeMap::new();
    for member in &mut all {
        member.is_outdated = true;
    }
    for now in 0..2_000 {
        for (id, at) in &created {
            for member in all.iter_mut().filter(|member| member.id == *id) {
                member.is_healthy = startup_s.is_some_and(|startup_s| now >= at + startup_s);
            }
        }
        match decide(scale, &all, &mut state, seconds(now)) {
            Some(ScalingAction::Add) if lacks_surge_capacity && all.len() >= 2 => {
                assert!(
                    state.record_no_capacity(&all),
                    "the update continues without a surge member"
                );
            }
            Some(ScalingAction::Add) => {
                let id = Uuid::from_u128(100 + u128::from(now));
                created.insert(id, now);
                all.push(ObservedMember {
                    id,
                    is_healthy: false,
                    is_outdated: false,
                    ..all[0]
                });
            }
            Some(ScalingAction::Remove(id)) => all.retain(|member| member.id != id),
            Some(rollback @ ScalingAction::RollBack(_)) => return (counts, Some(rollback)),
            None => {}
        }
        assert!(
            all.iter().any(|member| member.is_healthy),
            "no healthy member at {now} s"
        );
        if counts.last() != Some(&all.len()) {
            counts.push(all.len());
        }
    }
    assert!(all.iter().all(|member| !member.is_outdated));
    (counts, None)
}

#[test]
fn rolling_update_always_leaves_a_healthy_member() {
    let with_surge = simulate_update(scale(2, 3, None), Some(30), false);
    assert_eq!(with_surge, (vec![3, 2, 3, 2], None));
    let without_surge = simulate_update(scale(2, 2, None), Some(30), false);
    assert_eq!(
        without_surge,
        (vec![1, 2, 1, 2], None),
        "the maximum is never exceeded"
    );
    let without_capacity = simulate_update(scale(2, 3, None), Some(30), true);
    assert_eq!(without_capacity, (vec![2, 1, 2, 1, 2], None));
}

#[test]
fn failed_or_unhealthy_revision_is_rolled_back() {
    let (_, outcome) = simulate_update(scale(2, 3, None), None, false);
    assert!(matches!(outcome, Some(ScalingAction::RollBack(_))));
    let mut all = members(3, 0.0);
    (all[0].is_outdated, all[2].down) = (true, Some(DownReason::Stopped));
    let action = |all: &[ObservedMember]| {
        decide(
            scale(2, 3, None),
            all,
            &mut AutoscalerState::default(),
            seconds(1),
        )
    };
    assert_eq!(
        action(&all),
        Some(ScalingAction::Remove(all[2].id)),
        "a stopped member is not a failure"
    );
    all[2].down = Some(DownReason::Failed);
    assert_eq!(action(&all), Some(ScalingAction::RollBack(all[2].id)));
    all[2].is_outdated = true;
    assert_eq!(action(&all), Some(ScalingAction::Remove(all[2].id)));
}

#[test]
fn cpu_load_scales_out_quickly_and_in_slowly() {
    let (scale, mut state) = (scale(2, 4, Some(60)), AutoscalerState::default());
    let mut count = 2;
    let mut run = |cpu: f64, from: u64, to: u64| {
        for now in (from..to).step_by(2) {
            match decide(scale, &members(count, cpu), &mut state, seconds(now)) {
                Some(ScalingAction::Add) => count += 1,
                Some(ScalingAction::Remove(_)) => count -= 1,
                Some(ScalingAction::RollBack(_)) | None => {}
            }
        }
        count
    };
    assert_eq!(run(90.0, 0, 18), 2, "a short spike is ignored");
    assert_eq!(run(80.0, 18, 30), 3);
    assert_eq!(run(90.0, 30, 300), 4, "the size is capped at the maximum");
    assert_eq!(run(50.0, 300, 1000), 4, "fewer members would be overloaded");
    assert_eq!(run(5.0, 1000, 1200), 4);
    assert_eq!(run(5.0, 1200, 3000), 2, "the size stops at the minimum");
}

#[test]
fn size_follows_request_rate() {
    let by_requests = ServiceScale {
        requests_per_s: Some(10),
        ..scale(1, 9, None)
    };
    let mut state = AutoscalerState::default();
    let (mut count, mut counts) = (1, Vec::new());
    // The request rate rises tenfold for ten minutes.
    for now in 0..3_000 {
        let total = if (100..700).contains(&now) { 65.0 } else { 6.5 };
        let mut members = members(count, 0.0);
        #[expect(clippy::cast_precision_loss, reason = "the service has at most 9 members")]
        let per_member = total / count as f64;
        for member in &mut members {
            member.requests_per_s = Some(per_member);
        }
        match decide(by_requests, &members, &mut state, seconds(now)) {
            Some(ScalingAction::Add) => count += 1,
            Some(ScalingAction::Remove(_)) => count -= 1,
            Some(ScalingAction::RollBack(_)) | None => {}
        }
        if counts.last().is_none_or(|(_, last)| *last != count) {
            counts.push((now, count));
        }
    }
    let peak = counts.iter().copied().max_by_key(|(_, count)| *count);
    let (when, peak) = peak.expect("at least one size was recorded");
    assert!(peak == 7 && when < 300, "{counts:?}");
    assert_eq!(count, 1, "{counts:?}");
    // Without request metrics, the size does not change.
    assert_eq!(
        decide(
            by_requests,
            &members(1, 99.0),
            &mut AutoscalerState::default(),
            seconds(9_000)
        ),
        None
    );
}

#[test]
fn idle_service_scales_to_zero_and_wakes_on_request() {
    let scale_to_zero = ServiceScale {
        sleeps_after_s: Some(30),
        ..ServiceScale::of(0, 2)
    };
    let (mut state, mut all, mut changes) = (AutoscalerState::default(), Vec::new(), Vec::new());
    // Requests arrive until 100 s, and once more at 200 s.
    for now in 0..300 {
        let waiting = u32::from((200..202).contains(&now));
        for member in &mut all {
            let member: &mut ObservedMember = member;
            member.requests_per_s = Some(if now < 100 { 0.1 } else { 0.0 });
        }
        match super::next_action(
            &scaling_input(scale_to_zero, waiting),
            &all,
            &mut state,
            seconds(now),
        ) {
            Some(ScalingAction::Add) => all = members(all.len() as u128 + 1, 0.0),
            Some(ScalingAction::Remove(id)) => all.retain(|member| member.id != id),
            Some(ScalingAction::RollBack(_)) | None => {}
        }
        if let Some(change) = state.take_change() {
            changes.push((now, change.from, change.to, change.reason));
        }
    }
    let (woken, asleep) = (ScalingReason::Woken, ScalingReason::Asleep);
    assert_eq!(
        changes,
        [(129, 2, 0, asleep), (200, 0, 2, woken), (231, 2, 0, asleep)]
    );
    let mut inherited = AutoscalerState::after_takeover();
    assert_eq!(
        decide(scale_to_zero, &[], &mut inherited, seconds(9)),
        None,
        "a new leader leaves the service at zero"
    );
    let on_request = super::next_action(&scaling_input(scale_to_zero, 1), &[], &mut inherited, seconds(12));
    assert_eq!(on_request, Some(ScalingAction::Add));
}

#[test]
fn service_at_zero_tests_new_revision_immediately() {
    // Returns the actions in two hours. After one hour, a new revision arrives whose members end up in
    // the given state.
    let actions = |down: Option<DownReason>, is_healthy: bool| {
        let (mut state, mut all, mut actions) = (AutoscalerState::after_takeover(), Vec::new(), Vec::new());
        for now in 0..7_200 {
            let input = ScalingInput {
                revision: (now >= 3_600).then_some(2),
                ..scaling_input(ServiceScale::of(0, 1), 0)
            };
            let action = super::next_action(&input, &all, &mut state, seconds(now));
            actions.extend(action.map(|action| (now, action)));
            match action {
                Some(ScalingAction::Add) => all.push(ObservedMember {
                    down,
                    is_healthy,
                    requests_per_s: Some(0.0),
                    ..members(1, 0.0)[0]
                }),
                Some(ScalingAction::Remove(_)) => all.clear(),
                Some(ScalingAction::RollBack(_)) => break,
                None => {}
            }
        }
        actions
    };
    let (first, trial) = (Uuid::from_u128(1), (3_600, ScalingAction::Add));
    assert_eq!(
        actions(None, true),
        [trial, (3_900, ScalingAction::Remove(first))]
    );
    assert_eq!(
        actions(None, false),
        [trial, (4_201, ScalingAction::RollBack(first))]
    );
    assert_eq!(
        actions(Some(DownReason::Failed), false),
        [trial, (3_601, ScalingAction::RollBack(first))]
    );
}

#[test]
fn unhealthy_members_are_replaced_one_at_a_time() {
    let (mut state, mut all) = (AutoscalerState::default(), members(3, 0.0));
    let mut action_at =
        |now, members: &[ObservedMember]| decide(scale(2, 2, None), members, &mut state, seconds(now));
    assert_eq!(action_at(0, &all[..2]), None);
    for member in &mut all {
        member.is_healthy = false;
    }
    assert_eq!(action_at(59, &all[..2]), None);
    assert_eq!(action_at(60, &all[..2]), Some(ScalingAction::Remove(all[0].id)));
    assert_eq!(action_at(63, &all[1..2]), Some(ScalingAction::Add));
    assert_eq!(
        action_at(900, &all[1..]),
        None,
        "the replacement is not healthy yet"
    );
    all[2].is_healthy = true;
    assert_eq!(action_at(903, &all[1..]), Some(ScalingAction::Remove(all[1].id)));
}
