//! Tests of the planner inventory that the desktop app builds from agent reports and its own state. The
//! inventory must always be valid, whatever the agents report.

use api::{
    Affinity, AffinityKind, AffinityTarget, CreateInstance, DiskSpec, Event, EventBody, EventCursor,
    HostInfo, HostUsage, InstanceSpec, InstanceUsage, Mib, Mobility, Placement, RunState, Timestamp,
};
use millpond_backend::commands::Command;
use millpond_backend::contract::{ConnectionState, PoolHost};
use millpond_backend::pool::{HistoryDepth, LOAD_BUCKET_S, LOAD_BUCKETS_MAX, LivePoolView};
use planner::inventory::{Activity, HostState, Inventory};
use proptest::prelude::*;
use uuid::Uuid;

use crate::harness::{TestDesktop, connected_state, create_command, find_instance, new_pool_host, setup};
use crate::mock_agent::{host_info, host_snapshot, host_usage, new_instance, now};

/// The ID that the test host's agent reports for itself. The desktop app's own ID for that host is 1.
const AGENT_ID: u128 = 70;

fn id(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_unix_ms(now().unix_ms() + seconds * 1000).expect("valid timestamp")
}

fn instance(number: u128, state: RunState, placement: Placement) -> api::Instance {
    let create = CreateInstance {
        generation: 1,
        spec: InstanceSpec {
            disks: vec![DiskSpec::new(Mib(1024))],
            placement,
            ..InstanceSpec::new(format!("web-{number}"), "tiny-linux", 2, Mib(512))
        },
        start: true,
    };
    api::Instance {
        state,
        wanted_running: state == RunState::Running,
        ..new_instance(id(number), create)
    }
}

/// Returns a pool view with a single connected host.
fn single_host_view(host: HostInfo, usage: HostUsage, instances: Vec<api::Instance>) -> LivePoolView {
    let mut view = LivePoolView::default();
    view.add_host(new_pool_host(id(1), "atlas"));
    view.apply_snapshot(
        id(1),
        host_snapshot(host, usage, instances),
        connected_state(),
        now(),
    )
    .expect("apply snapshot");
    view
}

fn default_view(instances: Vec<api::Instance>) -> LivePoolView {
    single_host_view(host_info("atlas", AGENT_ID), host_usage(4096), instances)
}

fn checked_inventory(view: &LivePoolView) -> Inventory {
    let inventory = view.inventory(now(), HistoryDepth::Full);
    inventory.check().expect("inventory is valid");
    inventory
}

#[test]
fn host_capacity_matches_agent_report() {
    let inventory = checked_inventory(&default_view(Vec::new()));
    let [host] = &*inventory.machines else {
        panic!("expected exactly one host")
    };
    assert_eq!((host.name.as_str(), host.state), ("atlas", HostState::Ready));
    assert_eq!(
        (host.threads, host.memory_mib, host.reserved.memory_mib),
        (4, Mib(8192), Mib(1024))
    );
    assert_eq!(
        host.reported.map(|reported| reported.memory_free_mib),
        Some(Mib(4096))
    );
    assert_eq!(host.images.len(), 1);
    assert_eq!(
        host.hardware.as_deref(),
        Some("emulated x86_64"),
        "emulated guests see the same CPU on every host"
    );
    let pool = planner::Pool::new(&inventory, inventory.taken_at_s).expect("inventory is valid");
    let (_, host_state) = pool.hosts().next().expect("pool has a host");
    assert_eq!(
        host_state.memory_free_mib(),
        4096,
        "free memory must not exceed the amount that the agent reports"
    );
}

#[test]
fn service_member_user_data_is_not_persisted() {
    let with_user_data = |number, service, text: &str| {
        let placement = Placement {
            service,
            ..Placement::default()
        };
        let mut instance = instance(number, RunState::Running, placement);
        instance.spec.first_boot = Some(api::CloudInitSettings {
            user: "ada".to_owned(),
            ssh_keys: Vec::new(),
            time_zone: None,
            user_data: Some(format!("#!/bin/sh\necho {text}")),
        });
        instance
    };
    let mut view = default_view(vec![
        with_user_data(2, Some(id(9)), "hunter2"),
        with_user_data(3, None, "hello"),
    ]);
    let persisted = serde_json::to_string(&view.take_unsaved()).expect("serialize to JSON");
    assert!(
        persisted.contains("hello") && !persisted.contains("hunter2"),
        "{persisted}"
    );
}

#[test]
fn missed_events_are_dated_by_host_clock() {
    let mut view = default_view(vec![instance(2, RunState::Stopped, Placement::default())]);
    // The host's clock is one hour ahead.
    let started = api::Instance {
        started_at: Some(at(3600 - 20)),
        boot_ms: Some(13_000),
        progress: Some(api::BootProgress::Ready),
        ..instance(2, RunState::Running, Placement::default())
    };
    let usage = HostUsage {
        sampled_at: at(3600),
        ..host_usage(4096)
    };
    let snapshot = host_snapshot(host_info("atlas", AGENT_ID), usage, vec![started]);
    let missed = view.apply_snapshot(id(1), snapshot, connected_state(), now());
    let ago_ms: Vec<i64> = missed
        .expect("apply snapshot")
        .iter()
        .map(|event| event.age_ms)
        .collect();
    assert_eq!(ago_ms, [20_000, 7_000]);
}

#[test]
fn plans_exclude_hosts_outside_cluster_network() {
    let running = |number| vec![instance(number, RunState::Running, Placement::default())];
    let mut view = default_view(running(20));
    for (number, name, instances) in [(2, "borea", running(21)), (3, "ceres", Vec::new())] {
        let mut host = host_info(name, AGENT_ID + number);
        host.links = Some(api::ClusterNetworkStatus {
            address: [10, 77, 0, 1].into(),
            port: 51820,
            machines: Vec::new(),
            trouble: None,
        });
        view.add_host(new_pool_host(id(number), name));
        let snapshot = host_snapshot(host, host_usage(4096), instances);
        (view.apply_snapshot(id(number), snapshot, connected_state(), now())).expect("apply snapshot");
    }
    let restricted = |drained| {
        let mut inventory = checked_inventory(&view);
        view.restrict_to_cluster_network(&mut inventory, Some(id(drained)));
        inventory
    };
    let inventory = restricted(2);
    let accepts_instances: Vec<bool> = (inventory.machines.iter())
        .map(|host| host.state == HostState::Ready)
        .collect();
    let is_fixed: Vec<bool> = (inventory.instances.iter())
        .map(|instance| instance.needs.mobility == Mobility::Fixed)
        .collect();
    assert_eq!(
        (accepts_instances, is_fixed),
        (vec![false, true, true], vec![true, false])
    );
    assert_eq!(
        restricted(1),
        checked_inventory(&view),
        "draining a host outside the cluster network must show the unrestricted plan"
    );
}

#[test]
fn host_state_reflects_drain_and_connection() {
    let mut view = default_view(Vec::new());
    let state = |view: &LivePoolView| checked_inventory(view).machines[0].state;
    assert_eq!(state(&view), HostState::Ready);
    view.set_draining(id(1), true);
    assert_eq!(state(&view), HostState::Draining);
    view.set_connection_state(id(1), ConnectionState::Connecting);
    assert_eq!(state(&view), HostState::Unreachable);
}

#[test]
fn never_connected_host_is_unreachable_with_no_capacity() {
    let mut view = LivePoolView::default();
    view.add_host(new_pool_host(id(1), "boreas"));
    let inventory = checked_inventory(&view);
    assert_eq!(inventory.machines[0].state, HostState::Unreachable);
    assert_eq!(inventory.machines[0].memory_mib, Mib::ZERO);
}

#[test]
fn run_state_maps_to_planner_activity() {
    let states = [
        (RunState::Running, Activity::Running),
        (RunState::Stopping, Activity::Running),
        (RunState::Paused, Activity::Running),
        (RunState::Stopped, Activity::Stopped),
        (RunState::Failed, Activity::Stopped),
    ];
    for (state, activity) in states {
        let inventory = checked_inventory(&default_view(vec![instance(100, state, Placement::default())]));
        assert_eq!(inventory.instances[0].activity, activity, "{state:?}");
        assert_eq!(inventory.instances[0].machine, Some(id(1)));
        assert_eq!(inventory.instances[0].needs.disk_mib(), Mib(1024));
    }
}

#[test]
fn placement_rules_are_translated_to_desktop_host_ids() {
    let anti_affinity = Affinity {
        kind: AffinityKind::Apart,
        target: AffinityTarget::Group { name: "web".into() },
        hard: true,
    };
    let rules = Placement {
        group: Some("web".into()),
        affinities: vec![anti_affinity.clone()],
        priority: 3,
        mobility: Mobility::Cold,
        hint: Some(id(999)),
        pin: Some(id(AGENT_ID)),
        service: None,
        revision: 0,
        keeps_data: false,
    };
    let unknown_pin = Placement {
        pin: Some(id(999)),
        ..rules.clone()
    };
    let inventory = checked_inventory(&default_view(vec![
        instance(100, RunState::Running, rules),
        instance(101, RunState::Running, unknown_pin),
    ]));
    let [pinned, pinned_to_unknown] = &*inventory.instances else {
        panic!("expected exactly two instances")
    };
    assert_eq!(pinned.needs.group.as_deref(), Some("web"));
    assert_eq!(pinned.needs.affinities, [anti_affinity]);
    assert_eq!(
        (pinned.needs.priority, pinned.needs.mobility),
        (3, Mobility::Cold)
    );
    assert_eq!(
        (pinned.needs.pin, pinned.needs.hint),
        (Some(id(1)), None),
        "agent IDs must be translated to this desktop's host IDs"
    );
    assert_eq!(
        (pinned_to_unknown.needs.pin, pinned_to_unknown.needs.mobility),
        (None, Mobility::Fixed),
        "an instance pinned to an unknown host must not be migrated"
    );
}

#[test]
fn load_is_averaged_over_five_minutes_in_threads() {
    let mut view = default_view(vec![instance(100, RunState::Running, Placement::default())]);
    let step = i64::from(LOAD_BUCKET_S);
    let start = step - now().unix_ms() / 1000 % step;
    for (second, percent) in [(start, 20.0), (start + step - 1, 40.0), (start + step, 80.0)] {
        let host = HostUsage {
            cpu_percent: percent,
            ..host_usage(4096)
        };
        let instance_usage = InstanceUsage {
            cpu_percent: percent * 2.0,
            memory_mib: Mib(100),
            guest_memory_mib: None,
            loan: None,
        };
        view.record_loads(id(1), at(second), &host, &[(id(100), instance_usage)]);
    }
    let inventory = view.inventory(at(start + step), HistoryDepth::Full);
    let values = |series: &Option<planner::inventory::UsageSeries>| -> Vec<i64> {
        let values = series.as_ref().map(|series| &*series.values).unwrap_or_default();
        #[expect(clippy::cast_possible_truncation, reason = "test values are small")]
        values
            .iter()
            .map(|threads| (threads * 1000.0).round() as i64)
            .collect()
    };
    assert_eq!(
        values(&inventory.machines[0].usage),
        [1200, 3200],
        "the host has four threads"
    );
    assert_eq!(values(&inventory.instances[0].usage), [600, 1600]);
    view.apply_event(
        id(1),
        Event {
            cursor: EventCursor {
                epoch: 1,
                sequence: 1,
            },
            body: EventBody::InstanceDeleted { id: id(100) },
        },
        now(),
    );
    view.record_loads(id(2), at(0), &host_usage(1), &[]);
    view.remove_host(id(1));
    assert!(
        checked_inventory(&view).machines.is_empty(),
        "a removed host must leave no load history"
    );
}

#[test]
fn instance_appearing_on_another_host_counts_as_migrated() {
    let location = |view: &LivePoolView| {
        let instance = checked_inventory(view).instances.remove(0);
        (instance.machine, instance.moved_at_s)
    };
    let snapshot = |host, instances| host_snapshot(host_info("host", host), host_usage(4096), instances);
    let running = || instance(100, RunState::Running, Placement::default());
    let mut view = default_view(vec![running()]);
    assert_eq!(
        location(&view),
        (Some(id(1)), None),
        "the instance has not been seen on another host"
    );
    view.apply_snapshot(id(1), snapshot(AGENT_ID, Vec::new()), connected_state(), at(10))
        .expect("apply snapshot");
    view.add_host(new_pool_host(id(2), "boreas"));
    view.apply_snapshot(
        id(2),
        snapshot(AGENT_ID + 1, vec![running()]),
        connected_state(),
        at(20),
    )
    .expect("apply snapshot");
    let migrated_at_s = at(20).unix_ms() / 1000;
    assert_eq!(location(&view), (Some(id(2)), Some(migrated_at_s)));
    view.remove_host(id(2));
    view.add_host(new_pool_host(id(3), "boreas again"));
    view.apply_snapshot(
        id(3),
        snapshot(AGENT_ID + 1, vec![running()]),
        connected_state(),
        at(30),
    )
    .expect("apply snapshot");
    assert_eq!(
        location(&view),
        (Some(id(3)), Some(migrated_at_s)),
        "re-adding the same host under a new ID is not a migration"
    );
}

#[test]
fn history_depth_limits_load_samples() {
    let mut view = default_view(Vec::new());
    for step in 0..2000 {
        view.record_host_load(id(1), at(step * i64::from(LOAD_BUCKET_S)), 0.5);
    }
    let samples = |depth| {
        let inventory = view.inventory(now(), depth);
        inventory.machines[0]
            .usage
            .as_ref()
            .map_or(0, |series| series.values.len())
    };
    assert_eq!(samples(HistoryDepth::LastHour), 12);
    assert_eq!(samples(HistoryDepth::Full), LOAD_BUCKETS_MAX);
}

proptest! {
    #[test]
    fn inventory_is_valid_for_arbitrary_agent_reports(
        threads in any::<u32>(),
        (total, allocatable, overhead) in any::<(u32, u32, u32)>(),
        (allocated, free, disk_total, disk_free) in any::<(u32, u32, u32, u32)>(),
        (vcpus, memory, disk) in any::<(u32, u32, u32)>(),
        load in prop_oneof![any::<f64>(), Just(f64::NAN), Just(f64::INFINITY), Just(-1.0)],
        pin in prop::option::of(0..200_u128),
    ) {
        let host = HostInfo {
            threads,
            memory_total_mib: Mib(total),
            memory_offered_mib: Mib(allocatable),
            instance_overhead_mib: Mib(overhead),
            ..host_info("atlas", AGENT_ID)
        };
        let reported_usage = HostUsage {
            cpu_percent: load,
            memory_promised_mib: Mib(allocated),
            memory_free_mib: Mib(free),
            disk_total_mib: Mib(disk_total),
            disk_free_mib: Mib(disk_free),
            ..host_usage(1)
        };
        let mut arbitrary = instance(100, RunState::Running, Placement { pin: pin.map(id), ..Placement::default() });
        arbitrary.spec.vcpus = vcpus;
        arbitrary.spec.memory_mib = Mib(memory);
        arbitrary.spec.disks = vec![DiskSpec::new(Mib(disk))];
        let mut view = single_host_view(host, reported_usage.clone(), vec![arbitrary]);
        let measured = InstanceUsage { cpu_percent: load, memory_mib: Mib(1), guest_memory_mib: None, loan: None };
        view.record_loads(id(1), now(), &reported_usage, &[(id(100), measured)]);
        let inventory = view.inventory(now(), HistoryDepth::Full);
        prop_assert!(inventory.check().is_ok());
        prop_assert!(planner::Pool::new(&inventory, inventory.taken_at_s).is_ok());
        let json = serde_json::to_string(&inventory).expect("serialize to JSON");
        prop_assert!(Inventory::from_json(&json).is_ok(), "a serialized inventory must parse");
    }
}

#[tokio::test]
async fn drain_state_persists_across_restart() {
    let fixture = setup().await;
    let host = fixture.desktop.local_host().await;
    assert!(!host.draining);
    let set_draining = |draining| Command::HostDrainSet {
        host: host.id,
        draining,
    };
    let updated: PoolHost = fixture
        .desktop
        .call(set_draining(true))
        .await
        .expect("start draining");
    assert!(updated.draining);
    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    assert!(desktop.local_host().await.draining);
    let updated: PoolHost = desktop.call(set_draining(false)).await.expect("stop draining");
    assert!(!updated.draining);
    let unknown = Command::HostDrainSet {
        host: id(5),
        draining: true,
    };
    assert_eq!(desktop.call_err(unknown).await, api::ErrorCode::MachineNotFound);
}

#[tokio::test]
async fn migration_while_app_is_closed_starts_cooldown_once() {
    let fixture = setup().await;
    let boreas = fixture.add_boreas().await;
    let local_id = fixture.desktop.local_host().await.id;
    let web: api::Instance = fixture
        .desktop
        .call(create_command(Some(local_id)))
        .await
        .expect("create instance");
    let migrated_at_s = |desktop: &TestDesktop| {
        let inventory = desktop
            .app
            .pool()
            .read(|view| view.inventory(now(), HistoryDepth::LastHour));
        inventory
            .instances
            .iter()
            .find(|instance| instance.id == web.id)
            .and_then(|instance| instance.moved_at_s)
    };
    assert_eq!(migrated_at_s(&fixture.desktop), None);
    // Simulate a migration by another desktop while this one is shut down.
    fixture.desktop.app.shut_down().await;
    let migrated = fixture
        .agent
        .state()
        .instances
        .remove(&web.id)
        .expect("instance exists");
    boreas.state().instances.insert(web.id, migrated);
    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    let boreas_id = desktop.connected_host("boreas").await.id;
    desktop
        .wait_until("the instance is on boreas", |view| {
            find_instance(&view.instances, "tiny-1").is_some_and(|placed| placed.host == boreas_id)
        })
        .await;
    let first_seen_s = migrated_at_s(&desktop);
    assert!(
        first_seen_s.is_some(),
        "the cooldown must start when the instance is first seen on the new host"
    );
    let desktop = desktop.restart(&fixture.dialer).await;
    desktop.connected_host("boreas").await;
    assert_eq!(
        migrated_at_s(&desktop),
        first_seen_s,
        "a restart must not reset the cooldown"
    );
}
