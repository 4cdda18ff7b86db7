//! Properties that hold for any sequence of actions.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::{option, sample};

use super::*;
use crate::action::PlannedMigration;
use crate::recording::Run;
use crate::snapshot::RunState;

/// Four hosts with HA, replicated instances and a service.
fn busy_setup() -> PoolSetup {
    let load = Load::Bursts {
        low_percent: 10.0,
        high_percent: 90.0,
    };
    let mut setup = setup(4, InstanceTemplate { load, ..vm(0.0) }, "aabcd");
    for (instance, host) in setup.instances.iter_mut().zip(["b", "c", "a", "b"]) {
        instance.replication = Some(replication(host));
    }
    setup.services = vec![service(1, 3)];
    setup.automation.high_availability = true;
    setup
}

fn host() -> impl Strategy<Value = String> {
    sample::select(vec!["a", "b", "c", "d", "e"]).prop_map(Into::into)
}

fn instance() -> impl Strategy<Value = String> {
    sample::select(vec!["vm-1", "vm-2", "vm-3", "vm-4", "vm-6", "shop-1"]).prop_map(Into::into)
}

/// Mostly plausible numbers, and sometimes extreme ones.
fn number(plausible: std::ops::Range<u32>) -> impl Strategy<Value = u32> {
    prop_oneof![12 => plausible, 1 => sample::select(vec![0, 1, 1_024, 16 << 20, u32::MAX])]
}

fn real() -> impl Strategy<Value = f64> {
    prop_oneof![4 => 0.0..10.0, 1 => sample::select(vec![0.0, -1.0, 5e-324, 100.0, f64::NAN, f64::INFINITY])]
}

fn template() -> impl Strategy<Value = InstanceTemplate> {
    let sizes = (number(1..5), number(512..6_000), number(0..40_000), number(0..60));
    (sizes, real(), any::<bool>()).prop_map(|((vcpus, memory_mib, disk_mib, boot_s), percent, spread)| {
        InstanceTemplate {
            vcpus,
            memory_mib,
            disk_mib,
            boot_s,
            group: Some("shop".into()),
            spread,
            ..vm(percent)
        }
    })
}

fn fault() -> impl Strategy<Value = Action> {
    prop_oneof![
        1 => host().prop_map(|host| Action::PowerOffHost { host }),
        2 => host().prop_map(|host| Action::PowerOnHost { host }),
        4 => vec(host(), 0..3).prop_map(|hosts| Action::Partition { hosts }),
    ]
}

fn host_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        (host(), number(1..9), number(4_000..16_000)).prop_map(|(name, threads, memory_mib)| {
            Action::AddHost {
                host: HostConfig {
                    threads,
                    memory_mib,
                    ..host_config(&name)
                },
            }
        }),
        host().prop_map(|host| Action::RemoveHost { host }),
        host().prop_map(|host| Action::SuspendHost { host }),
        (host(), any::<bool>()).prop_map(|(host, draining)| Action::SetDraining { host, draining }),
        (host(), any::<bool>()).prop_map(|(host, full)| Action::SetDiskFull { host, full }),
    ]
}

fn instance_action() -> impl Strategy<Value = Action> {
    let replication =
        (host(), number(1..10)).prop_map(|(host, every_minutes)| Replication { host, every_minutes });
    prop_oneof![
        (template(), option::of(host())).prop_map(|(template, host)| create(template, host.as_deref())),
        instance().prop_map(|instance| Action::StartInstance { instance }),
        instance().prop_map(|instance| Action::StopInstance { instance }),
        instance().prop_map(|instance| Action::DeleteInstance { instance }),
        (instance(), host()).prop_map(|(instance, host)| Action::MigrateInstance { instance, host }),
        (instance(), number(1..5), number(512..8_000)).prop_map(|(instance, vcpus, memory_mib)| {
            Action::ResizeInstance {
                instance,
                vcpus,
                memory_mib,
            }
        }),
        (instance(), real()).prop_map(|(instance, percent)| Action::SetLoad {
            instance,
            load: Load::Constant { percent }
        }),
        (instance(), option::of(replication)).prop_map(|(instance, replication)| Action::SetReplication {
            instance,
            replication
        }),
    ]
}

fn pool_action() -> impl Strategy<Value = Action> {
    let planned = (instance(), host()).prop_map(|(instance, host)| PlannedMigration { instance, host });
    prop_oneof![
        (template(), number(1..4)).prop_map(|(template, members_min)| Action::SetService {
            service: ServiceConfig {
                template,
                ..service(members_min, 4)
            },
        }),
        Just(Action::DeleteService {
            service: "shop".into()
        }),
        real().prop_map(set_traffic),
        any::<[bool; 3]>().prop_map(
            |[high_availability, rebalancing, power_saving]| Action::SetAutomation {
                automation: Automation {
                    high_availability,
                    rebalancing,
                    power_saving
                },
            }
        ),
        (
            vec(host(), 0..2),
            vec(vec(planned, 0..3), 0..3),
            vec(host(), 0..2)
        )
            .prop_map(|(wake, steps, suspend)| Action::ExecutePlan { wake, steps, suspend }),
    ]
}

/// Any action except a manual failover, which bypasses fencing.
fn fenced_action() -> impl Strategy<Value = Action> {
    prop_oneof![4 => fault(), 2 => host_action(), 3 => instance_action(), 1 => pool_action()]
}

/// Actions, each with the time to wait after it.
fn script() -> impl Strategy<Value = Vec<(Action, Seconds)>> {
    let promote = instance().prop_map(|instance| Action::PromoteReplica { instance });
    vec(
        (
            prop_oneof![10 => fenced_action(), 1 => promote],
            prop_oneof![4 => 0..30_u32, 1 => 0..900_u32],
        ),
        0..40,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn hosts_never_exceed_their_capacity_and_figures_stay_finite(script in script()) {
        let mut pool = PracticePool::new(&busy_setup()).unwrap();
        for (action, wait_s) in script {
            pool.apply(&action).ok();
            pool.advance_to(pool.now_s() + wait_s);
            let snapshot = pool.snapshot();
            prop_assert!(pool.inventory().check().is_ok());
            let text = format!("{snapshot:?}");
            prop_assert!(!text.contains("NaN") && !text.contains("inf"), "{text}");
            for host in snapshot.hosts {
                prop_assert!(host.memory_allocated_mib <= host.config.memory_mib, "{host:?}");
                prop_assert!(host.disk_allocated_mib <= host.config.disk_mib, "{host:?}");
            }
        }
    }

    /// The replay lacks the refused actions and advances in whole spans, so this also shows that a refused
    /// action has no effect.
    #[test]
    fn replay_matches_run_however_time_was_divided(script in script(), slice_s in 1..50_u32) {
        let mut run = Run::new(busy_setup()).unwrap();
        for (action, wait_s) in script {
            run.apply(&action).ok();
            let until_s = run.pool().now_s() + wait_s;
            while run.pool().now_s() < until_s {
                run.advance_to(until_s.min(run.pool().now_s() + slice_s));
            }
        }
        let replay = Run::replay(run.recording()).unwrap();
        prop_assert_eq!(replay.pool().events(), run.pool().events());
        prop_assert_eq!(replay.pool().samples(), run.pool().samples());
        prop_assert_eq!(replay.pool().snapshot(), run.pool().snapshot());
    }

    #[test]
    fn instance_never_runs_on_two_hosts(script in vec((fenced_action(), 0..45_u32), 0..40)) {
        let mut pool = PracticePool::new(&busy_setup()).unwrap();
        for (action, wait_s) in script {
            pool.apply(&action).ok();
            for _ in 0..wait_s {
                let (before, logged) = (pool.snapshot(), pool.events().len());
                pool.advance_to(pool.now_s() + 1);
                for event in &pool.events()[logged..] {
                    if let EventKind::FailedOver { instance, .. } = &event.kind {
                        let old = before.instances.iter().find(|old| old.name == *instance).unwrap();
                        prop_assert!(matches!(old.state, RunState::Down | RunState::Stopped), "{old:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn skipping_heartbeats_changes_no_decision(script in vec((fault(), prop_oneof![0..30_u32, 0..900_u32]), 0..8)) {
        let mut skipping = PracticePool::new(&busy_setup()).unwrap();
        let mut beating = skipping.clone();
        for (action, wait_s) in script {
            prop_assert_eq!(skipping.apply(&action), beating.apply(&action));
            skipping.advance_to(skipping.now_s() + wait_s);
            while beating.now_s() < skipping.now_s() {
                beating.store.as_mut().unwrap().request_heartbeat();
                beating.advance_to(beating.now_s() + 1);
            }
        }
        let times = |pool: &PracticePool| pool.times_of(|_| true);
        prop_assert_eq!(times(&skipping), times(&beating));
        prop_assert_eq!(skipping.snapshot().instances, beating.snapshot().instances);
    }
}
