//! Tests of several pools in one app: they share the settings and nothing else.

use api::{ErrorCode, EventBody, Mib, PoolMembership};
use millpond_backend::app::pools::FIRST_POOL;
use millpond_backend::commands::{Command, CommandRequest, dispatch};
use millpond_backend::contract::{
    AddHostRequest, CommandError, ConnectionState, HostAddress, InitialState, LoginCredentials,
    PoolPlacement, PoolSummary, Settings,
};
use serde_json::Value;
use uuid::Uuid;

use crate::harness::{Fixture, TestDesktop, add_host_command, setup, tiny_request_with};
use crate::mock_agent::{MockAgent, host_usage};

pub async fn create_pool(desktop: &TestDesktop, name: &str) -> Uuid {
    let created = desktop
        .call(Command::PoolCreate {
            name: name.to_owned(),
        })
        .await;
    created.expect("create pool")
}

async fn call_in(desktop: &TestDesktop, pool: Uuid, command: Command) -> Result<Value, CommandError> {
    let request = CommandRequest {
        request_id: "test-1".to_owned(),
        command,
    };
    dispatch(&desktop.app.pools().get(pool).expect("pool exists"), request).await
}

async fn list(desktop: &TestDesktop) -> Vec<PoolSummary> {
    desktop.call(Command::PoolsList {}).await.expect("list pools")
}

/// Starts an agent with 7 GiB of free memory, in the cluster `cluster`.
fn start_agent(fixture: &Fixture, name: &str, number: u128, cluster: u128) -> MockAgent {
    let agent = MockAgent::start(fixture.dir.path(), name, number);
    agent.state().usage = host_usage(7168);
    agent.state().host.pool = Some(membership(cluster));
    fixture.dialer.register(name, &agent);
    agent
}

fn membership(cluster: u128) -> PoolMembership {
    PoolMembership {
        id: Uuid::from_u128(cluster),
        name: "cluster".to_owned(),
        revision: "0".to_owned(),
        number: 1,
        site: None,
        doors: Vec::new(),
        upkeep: None,
        asleep: Vec::new(),
        witness_container: None,
    }
}

/// Creates the pool Lab with the host boreas.
async fn add_lab(fixture: &Fixture) -> (Uuid, MockAgent) {
    let (lab, boreas) = (
        create_pool(&fixture.desktop, "Lab").await,
        start_agent(fixture, "boreas", 2, 20),
    );
    let added = call_in(&fixture.desktop, lab, add_host_command("boreas", None)).await;
    added.expect("add host");
    (lab, boreas)
}

#[tokio::test]
async fn pools_are_created_renamed_and_forgotten_across_restarts() {
    let fixture = setup().await;
    let (lab, _boreas) = add_lab(&fixture).await;
    let rename = |pool, name: &str| Command::PoolRename {
        pool,
        name: name.to_owned(),
    };
    fixture
        .desktop
        .call::<()>(rename(FIRST_POOL, " Office "))
        .await
        .expect("rename");
    assert_eq!(
        fixture.desktop.call_err(rename(lab, "office")).await,
        ErrorCode::WrongState
    );
    assert_eq!(
        fixture.desktop.call_err(rename(lab, " ")).await,
        ErrorCode::InvalidName
    );

    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    let pools: Vec<_> = list(&desktop)
        .await
        .into_iter()
        .map(|pool| (pool.id, pool.name, pool.hosts))
        .collect();
    assert_eq!(
        pools,
        [
            (FIRST_POOL, Some("Office".to_owned()), 1),
            (lab, Some("Lab".to_owned()), 1)
        ]
    );

    assert_eq!(
        desktop.call_err(Command::PoolForget { pool: FIRST_POOL }).await,
        ErrorCode::WrongState
    );
    call_in(&desktop, lab, Command::PoolForget { pool: lab })
        .await
        .expect("forget");
    desktop
        .call::<Value>(add_host_command("boreas", None))
        .await
        .expect("the host is free again");
    assert_eq!(list(&desktop.restart(&fixture.dialer).await).await.len(), 1);
}

#[tokio::test]
async fn host_and_its_cluster_stay_in_one_pool() {
    let fixture = setup().await;
    let (lab, boreas) = add_lab(&fixture).await;
    let _sibling = start_agent(&fixture, "cetus", 3, 20);
    fixture.dialer.register("boreas.lan", &boreas);
    fixture.dialer.register("atlas.lan", &fixture.agent);
    let add_local = Command::HostAdd {
        request: AddHostRequest {
            address: HostAddress::Local,
            name: None,
            credentials: LoginCredentials::default(),
        },
    };
    for (pool, add) in [
        (FIRST_POOL, add_host_command("boreas.lan", None)),
        (FIRST_POOL, add_host_command("cetus", None)),
        (lab, add_host_command("atlas.lan", None)),
        (lab, add_local),
    ] {
        let refused = call_in(&fixture.desktop, pool, add)
            .await
            .expect_err("the host is refused");
        assert_eq!(
            refused.error.details["why"],
            "in_other_pool".into(),
            "{refused:?}"
        );
    }

    // The local host joins the lab's cluster from outside the app.
    let mut host = fixture.agent.state().host.clone();
    host.pool = Some(membership(20));
    fixture.agent.state().host = host.clone();
    fixture.agent.emit(EventBody::HostChanged { host });
    let refused = fixture.desktop.wait_until("the host is refused", |pool| {
        matches!(pool.hosts[0].connection, ConnectionState::Refused { .. })
    });
    assert_eq!(
        refused.await.hosts[0].info.as_ref().expect("info is kept").pool,
        None
    );
}

#[tokio::test]
async fn pools_share_the_settings_but_not_hosts_or_templates() {
    let fixture = setup().await;
    let (desktop, (lab, _boreas)) = (&fixture.desktop, add_lab(&fixture).await);
    let settings = Settings {
        language: Some("zh-CN".to_owned()),
        ..Settings::default()
    };
    let save = Command::SettingsSet {
        settings: settings.clone(),
    };
    call_in(desktop, lab, save).await.expect("save settings");
    let template = Command::TemplateSave {
        title: "Lab only".to_owned(),
        request: tiny_request_with(|_| {}),
    };
    call_in(desktop, lab, template).await.expect("save template");
    for (pool, host, has_template) in [(FIRST_POOL, "atlas", false), (lab, "boreas", true)] {
        let state = call_in(desktop, pool, Command::WindowOpen {})
            .await
            .expect("open");
        assert_eq!(state.to_string().contains("Lab only"), has_template);
        let state: InitialState = serde_json::from_value(state).expect("initial state");
        assert_eq!(state.settings, settings);
        let agents: Vec<_> = state
            .pool
            .hosts
            .iter()
            .filter_map(|host| host.info.as_ref())
            .collect();
        assert!(agents.len() == 1 && agents[0].hostname == host, "{agents:?}");
    }
}

#[tokio::test]
async fn other_pools_report_their_room() {
    let fixture = setup().await;
    let (lab, _boreas) = add_lab(&fixture).await;
    create_pool(&fixture.desktop, "Empty").await;
    let free: Vec<Mib> = list(&fixture.desktop)
        .await
        .iter()
        .map(|pool| pool.memory_free_mib)
        .collect();
    assert_eq!(free, [Mib(4096), Mib(7168), Mib::ZERO]);
    let request = tiny_request_with(|spec| {
        spec.memory_mib = Mib(6144);
        spec.placement.pin = Some(Uuid::from_u128(1));
    });
    let place = Command::PoolsPlace {
        request,
        is_move: false,
    };
    let placements: Vec<PoolPlacement> = fixture.desktop.call(place).await.expect("place");
    assert_eq!(placements.len(), 2);
    assert_eq!(
        (placements[0].pool, placements[0].preview.best),
        (lab, Some(placements[0].hosts[0].id))
    );
    assert_eq!(placements[1].preview.best, None);
}
