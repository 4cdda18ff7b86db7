//! Tests of maintenance mode: excluding instances from a drain, and entering and exiting the mode.

use api::{
    Affinity, AffinityKind, AffinityTarget, ClusterNetworkStatus, ErrorCode, EventBody, Instance,
    InstanceSpec, Mobility,
};
use millpond_backend::commands::Command;
use millpond_backend::contract::{GeneratedPlan, InstanceAction, PlanAction, PlanRequest};
use planner::Refusal;
use uuid::Uuid;

use crate::harness::{Fixture, setup, tiny_request_with};
use crate::mock_agent::MockAgent;

/// The local host, which is drained, and boreas.
struct TwoHosts {
    fixture: Fixture,
    local: Uuid,
    boreas: MockAgent,
}

impl TwoHosts {
    async fn start() -> Self {
        let fixture = setup().await;
        let boreas = fixture.add_boreas().await;
        let local = fixture.desktop.local_host().await.id;
        Self {
            fixture,
            local,
            boreas,
        }
    }

    async fn join_cluster_network(&self) {
        for agent in [&self.fixture.agent, &self.boreas] {
            agent.state().host.links = Some(ClusterNetworkStatus {
                address: [10, 77, 0, 1].into(),
                port: 7765,
                machines: Vec::new(),
                trouble: None,
            });
            let host = agent.state().host.clone();
            agent.emit(EventBody::HostChanged { host });
        }
        let joined = self
            .fixture
            .desktop
            .wait_until("both hosts have joined", |snapshot| {
                let mut hosts = snapshot.hosts.iter();
                hosts.all(|host| host.info.as_ref().is_some_and(|info| info.links.is_some()))
            });
        joined.await;
    }

    async fn create(&self, modify: impl FnOnce(&mut InstanceSpec)) -> Uuid {
        let create = Command::InstanceCreate {
            id: Uuid::now_v7(),
            host: Some(self.local),
            request: tiny_request_with(modify),
        };
        let created = self.fixture.desktop.call::<Instance>(create).await;
        created.expect("create instance").id
    }

    async fn plan_drain(&self, excluded: &[Uuid]) -> GeneratedPlan {
        let request = PlanRequest::Drain {
            host: self.local,
            overcommit_cpu: true,
            excluded: excluded.to_vec(),
        };
        let plan = self.fixture.desktop.call(Command::PlanGenerate { request }).await;
        plan.expect("generate plan")
    }

    async fn enter(&self, plan: &GeneratedPlan) -> Result<(), ErrorCode> {
        let enter = Command::MaintenanceEnter {
            host: self.local,
            plan: plan.id,
        };
        let result = self.fixture.desktop.call(enter).await;
        result.map_err(|failure| failure.error.code)
    }

    fn is_cordoned(&self) -> bool {
        self.fixture.agent.state().host.draining == Some(true)
    }

    /// Returns whether boreas, which executes the plans, has received this request for a plan.
    fn has_received(&self, method: &str, plan: &GeneratedPlan) -> bool {
        let expected = format!("{method} /v1/plans/{}", plan.id);
        self.boreas
            .state()
            .requests
            .iter()
            .any(|(request, _)| *request == expected)
    }
}

#[tokio::test]
async fn excluded_instance_stays_while_the_others_migrate_until_exit() {
    let pool = TwoHosts::start().await;
    let desktop = &pool.fixture.desktop;
    pool.join_cluster_network().await;
    let movable = pool.create(|_| {}).await;
    let fixed = pool
        .create(|spec| spec.placement.mobility = Mobility::Fixed)
        .await;

    let blocked = pool.plan_drain(&[]).await;
    assert_eq!(blocked.report.plan.stranded[0].instance, fixed);
    assert_eq!(pool.enter(&blocked).await, Err(ErrorCode::WrongState));
    assert!(!pool.is_cordoned());

    let plan = pool.plan_drain(&[fixed]).await;
    assert_eq!(pool.enter(&plan).await, Ok(()));
    assert!(pool.is_cordoned() && pool.has_received("PUT", &plan));
    let snapshot = desktop
        .wait_until("boreas executes the plan", |snapshot| {
            !snapshot.hosts[1].plans.is_empty()
        })
        .await;
    let migrations = snapshot.hosts[1].plans[0]
        .steps
        .iter()
        .flat_map(|step| &step.moves);
    let migrated: Vec<Uuid> = migrations.map(|migration| migration.instance).collect();
    assert_eq!(migrated, [movable]);

    let exit = Command::MaintenanceExit { host: pool.local };
    desktop.call::<()>(exit).await.expect("exit maintenance");
    assert!(!pool.is_cordoned() && pool.has_received("DELETE", &plan));
}

#[tokio::test]
async fn undoing_a_drain_opens_the_host_and_starts_the_reverse_plan() {
    let pool = TwoHosts::start().await;
    let desktop = &pool.fixture.desktop;
    pool.join_cluster_network().await;
    pool.create(|_| {}).await;
    let plan = pool.plan_drain(&[]).await;
    assert_eq!(pool.enter(&plan).await, Ok(()));

    let executes = |purpose: &'static str| {
        desktop.wait_until("boreas executes the plan", move |snapshot| {
            snapshot.hosts[1].plans.iter().any(|plan| plan.purpose == purpose)
        })
    };
    let undo = Command::PlanControl {
        host: executes("drain").await.hosts[1].id,
        plan: plan.id,
        action: PlanAction::Undo,
    };
    desktop.call::<()>(undo).await.expect("undo the drain");

    assert!(!pool.is_cordoned());
    assert!(!executes("undo").await.hosts[0].draining);
}

#[tokio::test]
async fn instance_is_not_separated_from_an_excluded_one_that_it_must_run_with() {
    let pool = TwoHosts::start().await;
    let database = pool.create(|_| {}).await;
    let together = Affinity {
        kind: AffinityKind::Together,
        target: AffinityTarget::Instance { id: database },
        hard: true,
    };
    let application = pool.create(|spec| spec.placement.affinities.push(together)).await;
    let stranded = pool.plan_drain(&[database]).await.report.plan.stranded;
    let [only] = &*stranded else {
        panic!("expected one stranded instance: {stranded:?}")
    };
    assert_eq!(only.instance, application);
    assert!(
        matches!(only.refusals[..], [Refusal::NotTogether { .. }]),
        "{only:?}"
    );
}

#[tokio::test]
async fn excluding_everything_only_cordons_the_host() {
    let pool = TwoHosts::start().await;
    let instance = pool.create(|_| {}).await;
    let plan = pool.plan_drain(&[instance]).await;
    assert_eq!(pool.enter(&plan).await, Ok(()));
    assert!(pool.is_cordoned() && !pool.has_received("PUT", &plan));
}

#[tokio::test]
async fn host_is_left_as_it_was_if_the_drain_cannot_start() {
    // Without a cluster network, no host can execute the plan.
    let pool = TwoHosts::start().await;
    pool.create(|_| {}).await;
    let plan = pool.plan_drain(&[]).await;
    assert_eq!(pool.enter(&plan).await, Err(ErrorCode::CopyFailed));
    assert!(!pool.is_cordoned());

    let desktop = &pool.fixture.desktop;
    let cordon = Command::HostDrainSet {
        host: pool.local,
        draining: true,
    };
    desktop
        .call::<serde_json::Value>(cordon)
        .await
        .expect("cordon host");
    assert_eq!(pool.enter(&plan).await, Err(ErrorCode::CopyFailed));
    assert!(pool.is_cordoned());
}

#[tokio::test]
async fn stale_plan_is_refused() {
    let pool = TwoHosts::start().await;
    let desktop = &pool.fixture.desktop;
    pool.join_cluster_network().await;
    let instance = pool.create(|_| {}).await;
    let plan = pool.plan_drain(&[]).await;
    let delete = Command::InstanceAct {
        host: pool.local,
        instance,
        action: InstanceAction::Delete,
    };
    desktop
        .call::<serde_json::Value>(delete)
        .await
        .expect("delete instance");
    desktop
        .wait_until("the instance is gone", |snapshot| snapshot.instances.is_empty())
        .await;
    assert_eq!(pool.enter(&plan).await, Err(ErrorCode::WrongState));
    assert!(!pool.is_cordoned());
}
