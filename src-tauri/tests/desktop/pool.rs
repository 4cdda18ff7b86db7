//! Tests of the live pool view: the deltas pushed to the UI reproduce the state of the hosts, and pushes are
//! rate-limited.

use std::sync::Arc;
use std::time::Duration;

use api::{
    ApiError, CreateInstance, ErrorCode, Event, EventBody, EventCursor, HostSnapshot, InstanceSpec,
    InstanceUsage, Mib, PowerAction, RunState, Timestamp,
};
use millpond_backend::contract::{ActivityKind, ConnectionState, PoolDelta, PoolHost, PoolSnapshot, UiEvent};
use millpond_backend::pool::{
    EVENT_QUEUE_CAPACITY, EventSubscription, LivePoolView, METRIC_UPDATES_PER_PUSH, Pool,
};
use proptest::prelude::*;
use uuid::Uuid;

use crate::harness::{connected_state, new_pool_host};
use crate::mock_agent::{host_info, host_snapshot, host_usage, new_instance, now};

fn pool_host(number: u128) -> PoolHost {
    new_pool_host(Uuid::from_u128(number), &format!("machine-{number}"))
}

fn instance(number: u128, state: RunState) -> api::Instance {
    let create = CreateInstance {
        generation: 1,
        spec: InstanceSpec::new(format!("tiny-{number}"), "tiny-linux", 1, Mib(128)),
        start: true,
    };
    let created_at =
        Timestamp::from_unix_ms(i64::try_from(number % 1000).expect("value fits")).expect("valid timestamp");
    api::Instance {
        state,
        created_at,
        ..new_instance(Uuid::from_u128(number), create)
    }
}

fn snapshot(host: u128, instances: Vec<api::Instance>) -> HostSnapshot {
    host_snapshot(
        host_info(&format!("host-{host}"), host),
        host_usage(4096),
        instances,
    )
}

fn event(body: EventBody) -> Event {
    Event {
        cursor: EventCursor {
            epoch: 1,
            sequence: 1,
        },
        body,
    }
}

/// Applies a delta the way the UI does.
fn apply_delta(state: &mut PoolSnapshot, delta: PoolDelta) {
    assert_eq!(state.version, delta.from, "deltas must be consecutive");
    state.version = delta.to;
    state.hosts.retain(|host| !delta.removed_hosts.contains(&host.id));
    for host in delta.hosts {
        match state.hosts.iter_mut().find(|existing| existing.id == host.id) {
            Some(existing) => *existing = host,
            None => state.hosts.push(host),
        }
    }
    state
        .instances
        .retain(|placed| !delta.removed_instances.contains(&placed.instance.id));
    for placed in delta.instances {
        state
            .instances
            .retain(|existing| existing.instance.id != placed.instance.id);
        state.instances.push(placed);
    }
    state
        .instances
        .sort_by_key(|placed| (placed.instance.created_at, placed.instance.id));
}

#[derive(Debug, Clone)]
enum Step {
    AddHost(u128),
    RemoveHost(u128),
    SetConnected(u128, bool),
    Snapshot(u128, Vec<(u128, u8)>),
    InstanceChanged(u128, u128, u8),
    InstanceDeleted(u128, u128),
    UsageSampled(u128, u32),
    Publish,
}

fn run_state(number: u8) -> RunState {
    const STATES: [RunState; 4] = [
        RunState::Creating,
        RunState::Starting,
        RunState::Running,
        RunState::Stopped,
    ];
    STATES[usize::from(number) % STATES.len()]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let host = 1..4_u128;
    let id = 100..108_u128;
    let step = prop_oneof![
        host.clone().prop_map(Step::AddHost),
        host.clone().prop_map(Step::RemoveHost),
        (host.clone(), any::<bool>()).prop_map(|(host, up)| Step::SetConnected(host, up)),
        (
            host.clone(),
            prop::collection::vec((id.clone(), any::<u8>()), 0..4)
        )
            .prop_map(|(host, instances)| Step::Snapshot(host, instances)),
        (host.clone(), id.clone(), any::<u8>())
            .prop_map(|(host, id, state)| Step::InstanceChanged(host, id, state)),
        (host.clone(), id).prop_map(|(host, id)| Step::InstanceDeleted(host, id)),
        (host, any::<u32>()).prop_map(|(host, load)| Step::UsageSampled(host, load)),
        Just(Step::Publish),
    ];
    prop::collection::vec(step, 0..60)
}

fn apply_step(view: &mut LivePoolView, step: Step) {
    let id = Uuid::from_u128;
    match step {
        Step::AddHost(number) => view.add_host(pool_host(number)),
        Step::RemoveHost(number) => view.remove_host(id(number)),
        Step::SetConnected(number, up) => {
            view.set_connection_state(
                id(number),
                if up {
                    connected_state()
                } else {
                    ConnectionState::Connecting
                },
            );
        }
        Step::Snapshot(number, mut reported) => {
            reported.sort_unstable();
            reported.dedup_by_key(|(id, _)| *id);
            let instances = reported
                .into_iter()
                .map(|(id, state_index)| instance(id, run_state(state_index)))
                .collect();
            let _ = view.apply_snapshot(id(number), snapshot(number, instances), connected_state(), now());
        }
        Step::InstanceChanged(number, changed, state_index) => {
            let instance = instance(changed, run_state(state_index));
            view.apply_event(id(number), event(EventBody::InstanceChanged { instance }), now());
        }
        Step::InstanceDeleted(number, deleted) => {
            view.apply_event(
                id(number),
                event(EventBody::InstanceDeleted { id: id(deleted) }),
                now(),
            );
        }
        Step::UsageSampled(number, load) => {
            let instances = (100..108).map(|instance| {
                let usage = InstanceUsage {
                    cpu_percent: f64::from(load % 100),
                    memory_mib: Mib(load),
                    guest_memory_mib: None,
                    loan: None,
                };
                (id(instance), usage)
            });
            let body = EventBody::UsageSampled {
                host: host_usage(load % 4096),
                instances: instances.collect(),
            };
            view.apply_event(id(number), event(body), now());
        }
        Step::Publish => {}
    }
}

proptest! {
    #[test]
    fn applying_every_delta_reproduces_snapshot(steps in steps()) {
        let mut view = LivePoolView::default();
        let mut ui_state = view.snapshot();
        let mut removed = Vec::new();
        for step in steps {
            match step {
                // Host IDs are never reused.
                Step::AddHost(host) if removed.contains(&host) => continue,
                Step::RemoveHost(host) => removed.push(host),
                _ => {}
            }
            let publish = matches!(step, Step::Publish);
            apply_step(&mut view, step);
            if publish && let Some(delta) = view.take_delta() {
                apply_delta(&mut ui_state, delta);
                prop_assert_eq!(&ui_state, &view.snapshot());
            }
        }
        if let Some(delta) = view.take_delta() {
            apply_delta(&mut ui_state, delta);
        }
        prop_assert_eq!(&ui_state, &view.snapshot());
        prop_assert_eq!(view.take_delta(), None, "a change must be reported only once");
        for placed in &ui_state.instances {
            prop_assert!(ui_state.hosts.iter().any(|host| host.id == placed.host), "every instance must belong to a known host");
        }
    }
}

#[test]
fn instance_claimed_by_two_hosts_stays_with_first() {
    let mut view = LivePoolView::default();
    for number in [1, 2] {
        view.add_host(pool_host(number));
        let report = snapshot(number, vec![instance(100, RunState::Running)]);
        view.apply_snapshot(Uuid::from_u128(number), report, connected_state(), now())
            .expect("apply snapshot");
    }
    let placed = view
        .instance(Uuid::from_u128(100))
        .expect("instance is in the view");
    assert_eq!(placed.host, Uuid::from_u128(1));
    view.apply_event(
        Uuid::from_u128(2),
        event(EventBody::InstanceDeleted {
            id: Uuid::from_u128(100),
        }),
        now(),
    );
    assert!(
        view.instance(Uuid::from_u128(100)).is_some(),
        "the second host must not be able to delete the instance"
    );
}

#[test]
fn duplicate_instance_is_flagged_on_stale_host() {
    let (instance_id, [stale_host, current_host]) = (Uuid::from_u128(100), [1, 2].map(Uuid::from_u128));
    // The result must not depend on which host reports first.
    for order in [[1, 2], [2, 1]] {
        let mut view = LivePoolView::default();
        for number in order {
            view.add_host(pool_host(number));
            let mut claimed = instance(100, RunState::Running);
            claimed.moves = u32::from(number == 2);
            let observed = snapshot(number, vec![claimed]);
            view.apply_snapshot(Uuid::from_u128(number), observed, connected_state(), now())
                .expect("apply snapshot");
        }
        let observed = |view: &LivePoolView| {
            let duplicates = [stale_host, current_host]
                .map(|id| view.host(id).expect("host is in the view").duplicates.len());
            (view.instance(instance_id).map(|placed| placed.host), duplicates)
        };
        assert_eq!(observed(&view), (Some(current_host), [1, 0]));
        view.apply_event(
            current_host,
            event(EventBody::InstanceDeleted { id: instance_id }),
            now(),
        );
        assert_eq!(
            observed(&view),
            (Some(stale_host), [0, 0]),
            "the remaining copy must be shown"
        );
    }
}

#[test]
fn same_host_under_two_addresses_is_detected() {
    let mut view = LivePoolView::default();
    view.add_host(pool_host(1));
    view.add_host(pool_host(2));
    view.apply_snapshot(Uuid::from_u128(1), snapshot(7, vec![]), connected_state(), now())
        .expect("apply snapshot");
    let duplicate = view
        .apply_snapshot(Uuid::from_u128(2), snapshot(7, vec![]), connected_state(), now())
        .expect_err("host is a duplicate");
    assert_eq!(duplicate.name, "machine-1");
}

fn take_pending(subscription: &mut EventSubscription) -> Vec<Arc<UiEvent>> {
    let mut events = Vec::new();
    while let Some(Some(event)) = futures::FutureExt::now_or_never(subscription.next()) {
        events.push(event);
    }
    events
}

#[tokio::test(start_paused = true)]
async fn usage_of_200_hosts_is_pushed_once_a_second() {
    let pool = Arc::new(Pool::new());
    for number in 1..=200 {
        pool.modify(|view| {
            view.add_host(pool_host(number));
            view.apply_snapshot(
                Uuid::from_u128(number),
                snapshot(number, vec![]),
                connected_state(),
                now(),
            )
            .map(drop)
        })
        .expect("apply snapshot");
    }
    pool.snapshot();
    let push_task = tokio::spawn({
        let pool = Arc::clone(&pool);
        async move { pool.push_changes().await }
    });
    let mut subscription = pool.subscribe();
    take_pending(&mut subscription);
    // Simulate ten seconds in which each host sends a sample every two seconds.
    for tick in 0..1000_u32 {
        let number = u128::from(tick % 200) + 1;
        let body = EventBody::UsageSampled {
            host: host_usage(tick),
            instances: vec![],
        };
        pool.modify(|view| view.apply_event(Uuid::from_u128(number), event(body), now()));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let pushes = take_pending(&mut subscription).len();
    assert!((9..=12).contains(&pushes), "{pushes} pushes in ten seconds");
    push_task.abort();
}

#[tokio::test(start_paused = true)]
async fn usage_of_many_instances_is_pushed_completely_in_chunks() {
    let pool = Arc::new(Pool::new());
    let ids: Vec<u128> = (1000..1000 + 4000).collect();
    let instances = ids.iter().map(|id| instance(*id, RunState::Running)).collect();
    pool.modify(|view| {
        view.add_host(pool_host(1));
        view.apply_snapshot(
            Uuid::from_u128(1),
            snapshot(1, instances),
            connected_state(),
            now(),
        )
        .map(drop)
    })
    .expect("apply snapshot");
    let mut ui_state = pool.snapshot();
    let mut events = pool.subscribe();
    take_pending(&mut events);
    let push_task = tokio::spawn({
        let pool = Arc::clone(&pool);
        async move { pool.push_changes().await }
    });
    let samples = ids.iter().map(|id| {
        let usage = InstanceUsage {
            cpu_percent: 50.0,
            memory_mib: Mib(100),
            guest_memory_mib: None,
            loan: None,
        };
        (Uuid::from_u128(*id), usage)
    });
    let body = EventBody::UsageSampled {
        host: host_usage(1),
        instances: samples.collect(),
    };
    pool.modify(|view| view.apply_event(Uuid::from_u128(1), event(body), now()));
    tokio::time::sleep(Duration::from_secs(2)).await;
    let mut pushes = 0;
    for event in take_pending(&mut events) {
        let UiEvent::Pool { delta } = &*event else {
            panic!("expected only pool deltas")
        };
        assert!(delta.instances.len() <= METRIC_UPDATES_PER_PUSH);
        apply_delta(&mut ui_state, delta.clone());
        pushes += 1;
    }
    assert_eq!(pushes, 9, "4,001 updates at 500 per push");
    assert!(
        ui_state
            .instances
            .iter()
            .all(|placed| placed.instance.usage.is_some())
    );
    assert_eq!(ui_state, pool.snapshot());
    push_task.abort();
}

#[tokio::test(start_paused = true)]
async fn change_burst_is_pushed_immediately_then_rate_limited() {
    let pool = Arc::new(Pool::new());
    pool.modify(|view| view.add_host(pool_host(1)));
    let push_task = tokio::spawn({
        let pool = Arc::clone(&pool);
        async move { pool.push_changes().await }
    });
    let mut subscription = pool.subscribe();
    tokio::time::sleep(Duration::from_millis(500)).await;
    take_pending(&mut subscription);
    let started = tokio::time::Instant::now();
    let mut first = None;
    let mut pushes = 0;
    for round in 0..1000_u32 {
        let connection = if round % 2 == 0 {
            connected_state()
        } else {
            ConnectionState::Connecting
        };
        pool.modify(|view| view.set_connection_state(Uuid::from_u128(1), connection));
        tokio::time::sleep(Duration::from_millis(1)).await;
        let received = take_pending(&mut subscription).len();
        if received > 0 {
            first.get_or_insert(started.elapsed());
        }
        pushes += received;
    }
    assert!((9..=11).contains(&pushes), "{pushes} pushes in a second");
    assert!(
        first.is_some_and(|first| first < Duration::from_millis(10)),
        "first push after {first:?}"
    );
    push_task.abort();
}

#[tokio::test]
async fn lagging_subscriber_resyncs_and_continues() {
    let pool = Pool::new();
    let mut subscription = pool.subscribe();
    assert_eq!(
        *subscription.next().await.expect("receive event"),
        UiEvent::Resync,
        "a subscription must start with a resync"
    );
    for number in 0..u128::try_from(EVENT_QUEUE_CAPACITY).expect("value fits") + 10 {
        pool.modify(|view| view.add_host(pool_host(number + 1)));
        pool.snapshot();
    }
    assert_eq!(
        *subscription.next().await.expect("receive event"),
        UiEvent::Resync
    );
    let resynced = pool.snapshot();
    pool.modify(|view| view.add_host(pool_host(1000)));
    pool.snapshot();
    let UiEvent::Pool { delta } = &*subscription.next().await.expect("receive event") else {
        panic!("expected the delta that follows the resync")
    };
    assert_eq!(delta.from, resynced.version);
}

#[test]
fn reinstall_is_logged_once_whether_observed_or_missed() {
    let (id, first) = (Uuid::from_u128(1), instance(10, RunState::Stopped));
    let replacement = api::Instance {
        reset_of: Some(first.id),
        ..instance(11, RunState::Creating)
    };
    let deleting = api::Instance {
        reset_to: Some(replacement.id),
        state: RunState::Deleting,
        ..first.clone()
    };
    let snapshot_with = |instance: &api::Instance| snapshot(1, vec![instance.clone()]);
    for sees_events in [true, false] {
        let mut view = LivePoolView::default();
        view.add_host(pool_host(1));
        let result = view.apply_snapshot(id, snapshot_with(&first), connected_state(), now());
        let mut observed = result.expect("apply snapshot");
        if sees_events {
            let changed = EventBody::InstanceChanged {
                instance: deleting.clone(),
            };
            for body in [changed, EventBody::InstanceDeleted { id: first.id }] {
                observed.extend(view.apply_event(id, event(body), now()));
            }
        }
        let result = view.apply_snapshot(id, snapshot_with(&replacement), connected_state(), now());
        observed.extend(result.expect("apply snapshot"));
        let activity: Vec<_> = observed
            .iter()
            .map(|entry| (entry.kind, entry.instance_id))
            .collect();
        assert_eq!(
            activity,
            [(ActivityKind::InstanceReinstalled, Some(replacement.id))]
        );
    }
}

#[test]
fn rollbacks_and_restores_are_reported_once_with_their_source() {
    use api::RestorationSource::{Backup, RecycleBin, Snapshot};
    let id = pool_host(1).id;
    let mut view = LivePoolView::default();
    view.add_host(pool_host(1));

    let at = now();
    let restored = |source, state| api::Instance {
        restored: Some(Box::new(api::Restoration {
            at,
            source,
            name: None,
            data_at: at,
        })),
        ..instance(10, state)
    };

    let mut reported = Vec::new();
    for instances in [
        vec![],
        vec![instance(10, RunState::Stopped)],
        vec![restored(Snapshot, RunState::Stopped)],
        vec![restored(Snapshot, RunState::Deleting)],
        vec![],
        vec![restored(RecycleBin, RunState::Stopped)],
        vec![restored(Backup, RunState::Stopped)],
    ] {
        let observed = view.apply_snapshot(id, snapshot(1, instances), connected_state(), now());
        let observed = observed.expect("apply snapshot").into_iter();
        reported.extend(observed.map(|entry| (entry.kind, entry.restoration.map(|new| new.source))));
    }

    let expected = [
        (ActivityKind::InstanceCreated, None),
        (ActivityKind::InstanceRolledBack, Some(Snapshot)),
        (ActivityKind::InstanceDeleted, None),
        (ActivityKind::InstanceRestored, Some(RecycleBin)),
        (ActivityKind::InstanceRestored, Some(Backup)),
    ];
    assert_eq!(reported, expected);
}

#[test]
fn restarting_flag_clears_after_timeout() {
    let id = Uuid::from_u128(1);
    let minute = |minutes: i64| Timestamp::from_unix_ms(minutes * 60_000).expect("valid timestamp");
    let mut view = LivePoolView::default();
    view.add_host(pool_host(1));
    view.set_connection_state(id, connected_state());
    view.record_power_request(id, Some((PowerAction::Restart, minute(0))));
    for (retry_minute, restarting) in [(1, true), (9, true), (12, false), (13, false)] {
        let connection = ConnectionState::Unreachable {
            since: minute(1),
            error: ApiError::new(ErrorCode::Unreachable, "connection timed out"),
            retry_at: minute(retry_minute),
        };
        view.set_connection_state(id, connection);
        let host_state = view.host(id).expect("host is in the view");
        assert_eq!(
            (host_state.restarting, host_state.asleep),
            (restarting, false),
            "{retry_minute}"
        );
    }
}

#[test]
fn external_power_action_is_shown_unless_cancelled() {
    use PowerAction::{Off, Restart, Sleep};
    let id = Uuid::from_u128(1);
    for (actions, restarting, asleep) in [
        (vec![Some(Restart)], true, false),
        (vec![Some(Sleep)], false, true),
        (vec![Some(Off)], false, true),
        (vec![Some(Restart), None], false, false),
    ] {
        let mut view = LivePoolView::default();
        view.add_host(pool_host(1));
        view.set_connection_state(id, connected_state());
        for &action in &actions {
            view.apply_event(id, event(EventBody::HostSwitching { action }), now());
        }
        let connection = ConnectionState::Unreachable {
            since: now(),
            error: ApiError::new(ErrorCode::Unreachable, "connection timed out"),
            retry_at: now(),
        };
        view.set_connection_state(id, connection);
        let host_state = view.host(id).expect("host is in the view");
        assert_eq!(
            (host_state.restarting, host_state.asleep),
            (restarting, asleep),
            "{actions:?}"
        );
    }
}

#[test]
fn reconnect_detects_reboot_and_its_time() {
    const DAY_S: i64 = 86_400;
    let id = Uuid::from_u128(1);
    let second =
        |seconds: i64| Timestamp::from_unix_ms((9 * DAY_S + seconds) * 1000).expect("valid timestamp");
    // Each observation is (local clock, host clock, host uptime), in seconds.
    let cases = [
        ("network outage", [(0, 0, 500), (60, 60, 560)], None),
        ("short power cut", [(0, 0, 500), (60, 60, 20)], Some(20_000)),
        (
            "rebooted, but uptime is higher than before",
            [(0, 0, 30), (600, 600, 90)],
            Some(90_000),
        ),
        ("host clock was corrected", [(0, -DAY_S, 30), (60, 60, 90)], None),
    ];
    for (case, observations, booted_ago_ms) in cases {
        let mut view = LivePoolView::default();
        view.add_host(pool_host(1));
        let [_, observed] = observations.map(|(local_s, host_s, uptime_s)| {
            let mut report = snapshot(1, Vec::new());
            (report.usage.sampled_at, report.usage.uptime_s) = (second(host_s), uptime_s);
            let result = view.apply_snapshot(id, report, connected_state(), second(local_s));
            result.expect("apply snapshot")
        });
        let report: Vec<_> = observed.iter().map(|entry| (entry.kind, entry.age_ms)).collect();
        let expected = booted_ago_ms.map(|ago_ms| (ActivityKind::HostBooted, ago_ms));
        assert_eq!(report, Vec::from_iter(expected), "{case}");
    }
}
