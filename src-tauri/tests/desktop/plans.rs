//! Tests of the planning commands: drain, host failure and what-if plans are generated from the agents'
//! reports and checked for validity, but never executed.

use api::{ErrorCode, Instance};
use millpond_backend::commands::Command;
use millpond_backend::contract::{
    GeneratedPlan, HostFailureReport, InstanceAction, PlanRequest, PlanValidity, PoolEdit, ReserveViolation,
};
use planner::placement::RecoveryStatus;
use planner::plans::{PlanKind, StalePlanError};
use uuid::Uuid;

use crate::harness::{
    Fixture, TestDesktop, add_host_command, create_command, find_instance, setup, tiny_request,
    tiny_request_with,
};
use crate::mock_agent::{MockAgent, now};

/// A pool of two hosts: the local host and boreas.
struct TwoHostPool {
    fixture: Fixture,
    local: Uuid,
    boreas: Uuid,
    /// Keeps boreas reachable until it is dropped.
    boreas_agent: MockAgent,
}

async fn two_host_pool() -> TwoHostPool {
    let fixture = setup().await;
    let agent = fixture.add_boreas().await;
    TwoHostPool {
        local: fixture.desktop.local_host().await.id,
        boreas: fixture.desktop.connected_host("boreas").await.id,
        fixture,
        boreas_agent: agent,
    }
}

fn drain_request(host: Uuid) -> PlanRequest {
    PlanRequest::Drain {
        host,
        overcommit_cpu: false,
        excluded: Vec::new(),
    }
}

async fn make_plan(desktop: &TestDesktop, request: PlanRequest) -> GeneratedPlan {
    desktop
        .call(Command::PlanGenerate { request })
        .await
        .expect("generate plan")
}

async fn check_plan(desktop: &TestDesktop, plan: Uuid) -> PlanValidity {
    desktop
        .call(Command::PlanCheck { plan })
        .await
        .expect("check plan")
}

/// Returns a job that stores its backups on the host with this agent ID.
fn job_with_target(agent: Uuid) -> api::BackupJobSet {
    let job = api::BackupJob {
        id: Uuid::now_v7(),
        spec: api::BackupJobSpec {
            name: "Nightly".to_owned(),
            schedule: api::Schedule::every_hours(24),
            host: None,
            selection: None,
            retention: api::BackupRetention {
                last: None,
                hourly: None,
                daily: 7,
                weekly: 0,
                monthly: 0,
            },
            target: api::BackupDestination {
                folder: String::new(),
                machine: Some(agent),
            },
            is_paused: false,
        },
        recovery_key: String::new(),
        changed_at: now(),
        scheduled_since: now(),
        requested_at: None,
        field_versions: None,
    };
    api::BackupJobSet {
        jobs: vec![job],
        ..api::BackupJobSet::default()
    }
}

#[tokio::test]
async fn drain_uses_the_host_that_stores_the_backups_only_if_no_other_has_room() {
    let pool = Box::pin(two_host_pool()).await;
    let Fixture {
        desktop,
        dialer,
        agent,
        dir,
    } = &pool.fixture;
    let created = desktop.call::<Instance>(create_command(Some(pool.local))).await;
    created.expect("create instance");

    let destinations_with_target = async |target: &MockAgent| {
        let target = target.state().host.id;
        agent.state().backup_jobs = Some(job_with_target(target));

        let generated = make_plan(desktop, drain_request(pool.local)).await;
        assert_eq!(check_plan(desktop, generated.id).await, PlanValidity::Valid);
        let migrations = generated.report.plan.steps.iter().flat_map(|step| &step.moves);
        migrations.map(|migration| migration.to).collect::<Vec<_>>()
    };
    assert_eq!(destinations_with_target(&pool.boreas_agent).await, [pool.boreas]);

    let cygnus_agent = MockAgent::start(dir.path(), "cygnus", 3);
    dialer.register("cygnus", &cygnus_agent);
    let added = desktop
        .call::<serde_json::Value>(add_host_command("cygnus", None))
        .await;
    added.expect("add host");
    let cygnus = desktop.connected_host("cygnus").await.id;

    assert_eq!(destinations_with_target(&pool.boreas_agent).await, [cygnus]);
    assert_eq!(destinations_with_target(&cygnus_agent).await, [pool.boreas]);
}

#[tokio::test]
async fn drain_plan_is_valid_until_its_instance_changes() {
    let pool = Box::pin(two_host_pool()).await;
    let desktop = &pool.fixture.desktop;
    let created: Instance = desktop
        .call(create_command(Some(pool.local)))
        .await
        .expect("create instance");
    pool.fixture.agent.boot(created.id);
    desktop
        .wait_until("the instance has booted", |snapshot| {
            find_instance(&snapshot.instances, "tiny-1")
                .is_some_and(|placed| placed.instance.boot_ms.is_some())
        })
        .await;
    let GeneratedPlan { id, report, added } = make_plan(desktop, drain_request(pool.local)).await;
    assert_eq!(report.plan.kind, PlanKind::Drain { machine: pool.local });
    let migrations: Vec<_> = report.plan.steps.iter().flat_map(|step| &step.moves).collect();
    let [only] = &*migrations else {
        panic!("expected exactly one migration: {migrations:?}")
    };
    assert_eq!(
        (only.instance, only.from, only.to),
        (created.id, Some(pool.local), pool.boreas)
    );
    assert!(report.plan.stranded.is_empty() && added.is_empty());
    assert_eq!(check_plan(desktop, id).await, PlanValidity::Valid);
    assert_eq!(
        desktop.snapshot().await.instances.len(),
        1,
        "generating a plan must not change any instance"
    );
    // The host is marked as draining before the plan is executed. That must not invalidate the plan.
    let start_draining = Command::HostDrainSet {
        host: pool.local,
        draining: true,
    };
    desktop
        .call::<serde_json::Value>(start_draining)
        .await
        .expect("start draining");
    assert_eq!(check_plan(desktop, id).await, PlanValidity::Valid);

    let delete = Command::InstanceAct {
        host: pool.local,
        instance: created.id,
        action: InstanceAction::Delete,
    };
    desktop
        .call::<serde_json::Value>(delete)
        .await
        .expect("delete instance");
    desktop
        .wait_until("the instance is deleted", |snapshot| {
            snapshot.instances.is_empty()
        })
        .await;
    let PlanValidity::Stale { change } = check_plan(desktop, id).await else {
        panic!("expected the plan to be stale")
    };
    assert_eq!(
        change,
        StalePlanError::InstanceGone {
            instance: created.id,
            name: "tiny-1".into(),
        }
    );
}

#[tokio::test]
async fn drain_onto_busy_host_requires_cpu_overcommit() {
    let pool = Box::pin(two_host_pool()).await;
    let desktop = &pool.fixture.desktop;
    let created: Instance = desktop
        .call(create_command(Some(pool.local)))
        .await
        .expect("create instance");
    pool.fixture.agent.boot(created.id);
    pool.fixture.agent.emit_usage(100.0);
    pool.boreas_agent.emit_usage(100.0);
    desktop
        .wait_until("both hosts are busy", |snapshot| {
            let mut usages = snapshot.hosts.iter().map(|host| host.usage.as_ref());
            usages.all(|usage| usage.is_some_and(|usage| usage.cpu_percent > 99.0))
        })
        .await;
    for (overcommit_cpu, stranded) in [(false, 1), (true, 0)] {
        let request = PlanRequest::Drain {
            host: pool.local,
            overcommit_cpu,
            excluded: Vec::new(),
        };
        let generated = make_plan(desktop, request).await;
        assert_eq!(generated.report.plan.stranded.len(), stranded, "{overcommit_cpu}");
        assert_eq!(check_plan(desktop, generated.id).await, PlanValidity::Valid);
    }
}

#[tokio::test]
async fn only_recent_plans_are_retained() {
    let fixture = setup().await;
    let first = make_plan(&fixture.desktop, PlanRequest::Balance {}).await.id;
    assert_eq!(check_plan(&fixture.desktop, first).await, PlanValidity::Valid);
    for _ in 0..8 {
        make_plan(&fixture.desktop, PlanRequest::Consolidate {}).await;
    }
    assert_eq!(check_plan(&fixture.desktop, first).await, PlanValidity::Expired);
}

#[tokio::test]
async fn single_host_is_unrecoverable_but_raises_no_reserve_warning() {
    let fixture = setup().await;
    let reserve = Command::PlacementReserve {
        request: tiny_request(),
    };
    let at_risk: Vec<ReserveViolation> = fixture
        .desktop
        .call(reserve)
        .await
        .expect("check failover reserve");
    assert_eq!(at_risk, []);
    let check: HostFailureReport = fixture
        .desktop
        .call(Command::RecoveryCheck {})
        .await
        .expect("check recovery");
    assert_eq!(
        check.recovery,
        RecoveryStatus::NotJudged,
        "an empty single-host pool must not be reported as recoverable"
    );
    fixture
        .desktop
        .call::<Instance>(create_command(None))
        .await
        .expect("create instance");
    let host = fixture.desktop.local_host().await.id;
    let generated = make_plan(&fixture.desktop, PlanRequest::Failure { host }).await;
    let [stranded] = &*generated.report.plan.stranded else {
        panic!("expected exactly one stranded instance")
    };
    assert_eq!(stranded.name, "tiny-1");
    assert!(generated.report.plan.steps.is_empty());
    let check: HostFailureReport = fixture
        .desktop
        .call(Command::RecoveryCheck {})
        .await
        .expect("check recovery");
    let recovery = check.recovery;
    let RecoveryStatus::Stranding {
        failure, stranded, ..
    } = recovery
    else {
        panic!("{recovery:?}")
    };
    assert_eq!((failure, stranded.len()), (host, 1));
}

#[tokio::test]
async fn two_hosts_with_spare_capacity_tolerate_one_failure() {
    let pool = Box::pin(two_host_pool()).await;
    let desktop = &pool.fixture.desktop;
    desktop
        .call::<Instance>(create_command(Some(pool.boreas)))
        .await
        .expect("create instance");
    let check: HostFailureReport = desktop
        .call(Command::RecoveryCheck {})
        .await
        .expect("check recovery");
    let recovery = check.recovery;
    assert_eq!(recovery, RecoveryStatus::Recoverable);
    let generated = make_plan(desktop, PlanRequest::Failure { host: pool.boreas }).await;
    let migrations: Vec<_> = generated
        .report
        .plan
        .steps
        .iter()
        .flat_map(|step| &step.moves)
        .collect();
    assert!(
        migrations.len() == 1 && migrations[0].to == pool.local,
        "{migrations:?}"
    );
}

#[tokio::test]
async fn instance_that_consumes_failover_reserve_is_flagged() {
    let pool = Box::pin(two_host_pool()).await;
    let desktop = &pool.fixture.desktop;
    // Each host reports 4 GiB free. With another 3 GiB allocated on boreas, the local instance could not fail
    // over to it.
    let with_memory = |memory| tiny_request_with(|spec| spec.memory_mib = api::Mib(memory));
    let create = Command::InstanceCreate {
        id: Uuid::now_v7(),
        host: Some(pool.local),
        request: with_memory(2048),
    };
    desktop.call::<Instance>(create).await.expect("create instance");
    let reserve = |request| Command::PlacementReserve { request };
    let at_risk: Vec<ReserveViolation> = desktop
        .call(reserve(with_memory(3072)))
        .await
        .expect("check failover reserve");
    assert!(
        at_risk
            .iter()
            .any(|at_risk| at_risk.host == pool.boreas && at_risk.stranded == 1),
        "{at_risk:?}"
    );
    let at_risk: Vec<ReserveViolation> = desktop
        .call(reserve(tiny_request()))
        .await
        .expect("check failover reserve");
    assert_eq!(at_risk, [], "a small instance must not affect the reserve");
}

#[tokio::test]
async fn what_if_plan_can_add_copies_of_a_host() {
    let fixture = setup().await;
    let host = fixture.desktop.local_host().await.id;
    let edits = vec![
        PoolEdit::AddHostsLike { host, count: 2 },
        PoolEdit::ScaleLoad { percent: 200 },
        PoolEdit::RemoveHost { host },
    ];
    fixture
        .desktop
        .call::<Instance>(create_command(None))
        .await
        .expect("create instance");
    let generated = make_plan(&fixture.desktop, PlanRequest::WhatIf { edits }).await;
    assert_eq!(generated.added.len(), 2);
    let names: Vec<&str> = generated.added.iter().map(|added| added.name.as_str()).collect();
    assert!(
        names[0].ends_with(" +1") && names[1].ends_with(" +2"),
        "{names:?}"
    );
    assert!(generated.report.plan.stranded.is_empty());
    assert_eq!(generated.report.plan.after.machines_awake, 2);
}

#[tokio::test]
async fn invalid_plan_requests_are_rejected_with_specific_codes() {
    let fixture = setup().await;
    let host = fixture.desktop.local_host().await.id;
    let edit = |edit| PlanRequest::WhatIf { edits: vec![edit] };
    let unknown = Uuid::from_u128(9);
    let cases = [
        (PlanRequest::WhatIf { edits: Vec::new() }, ErrorCode::OutOfRange),
        (
            edit(PoolEdit::AddHostsLike { host, count: 0 }),
            ErrorCode::OutOfRange,
        ),
        (
            edit(PoolEdit::AddHostsLike { host, count: 17 }),
            ErrorCode::OutOfRange,
        ),
        (edit(PoolEdit::ScaleLoad { percent: 0 }), ErrorCode::OutOfRange),
        (edit(PoolEdit::ScaleLoad { percent: 1001 }), ErrorCode::OutOfRange),
        (
            edit(PoolEdit::RemoveHost { host: unknown }),
            ErrorCode::MachineNotFound,
        ),
        (drain_request(unknown), ErrorCode::MachineNotFound),
        (PlanRequest::Failure { host: unknown }, ErrorCode::MachineNotFound),
    ];
    for (request, code) in cases {
        assert_eq!(
            fixture
                .desktop
                .call_err(Command::PlanGenerate {
                    request: request.clone()
                })
                .await,
            code,
            "{request:?}"
        );
    }
}
