//! Tests of host maintenance: alert notifications and power management.

use api::{Health, Instance, PoolMembership, PoolRecord, PowerAction, Timestamp};
use millpond_backend::commands::Command;
use millpond_backend::contract::{ActivityKind, AddHostOutcome, ConnectionState, HostOutcome, PoolSnapshot};
use uuid::Uuid;

use crate::harness::{activity_kinds, add_host_command, create_command, setup};
use crate::mock_agent::MockAgent;

/// Makes the agent a pool member that supports health notifications.
fn with_notifications(agent: MockAgent) -> MockAgent {
    {
        let host = &mut agent.state().host;
        host.health = Some(Health::default());
        host.pool = Some(PoolMembership {
            id: Uuid::from_u128(4000),
            name: "pond".into(),
            revision: "0".into(),
            number: 1,
            site: None,
            doors: Vec::new(),
            upkeep: None,
            asleep: Vec::new(),
            witness_container: None,
        });
    }
    agent
}

#[tokio::test]
async fn notification_target_and_image_sources_reach_hosts_that_were_offline() {
    let fixture = setup().await;
    let mut agents = Vec::new();
    for (number, name) in [(2, "boreas"), (3, "castor")] {
        let agent = with_notifications(MockAgent::start(fixture.dir.path(), name, number));
        fixture.dialer.register(name, &agent);
        let added = fixture
            .desktop
            .call::<AddHostOutcome>(add_host_command(name, None))
            .await;
        assert!(matches!(added, Ok(AddHostOutcome::Added { .. })), "{added:?}");
        agents.push(agent);
    }
    let (mut castor, boreas) = (agents.remove(1), agents.remove(0));
    castor.stop().await;
    let is_unreachable = |snapshot: &PoolSnapshot| {
        let host = snapshot.hosts.iter().find(|host| host.name == "castor");
        host.is_some_and(|host| matches!(host.connection, ConnectionState::Unreachable { .. }))
    };
    fixture
        .desktop
        .wait_until("castor is unreachable", is_unreachable)
        .await;

    let records = ["notifications/targets/1", "registries/ghcr.io", "proxy"]
        .map(|key| PoolRecord::edited(key, "ada".into(), None, Timestamp::default()));
    boreas.state().records = records.to_vec();
    let outcomes: Vec<HostOutcome> = fixture
        .desktop
        .call(Command::NotificationsTest {})
        .await
        .expect("send test notification");
    // The local agent is not in this pool.
    assert_eq!(outcomes.len(), 1);
    assert_eq!(outcomes[0].error, None);

    castor.restart();
    fixture
        .desktop
        .wait_until("castor has received the records", |_| {
            records
                .iter()
                .all(|record| castor.state().records.contains(record))
        })
        .await;
}

#[tokio::test]
async fn powered_off_host_is_asleep_but_failed_host_is_not() {
    let fixture = setup().await;
    let mut boreas = fixture.add_boreas().await;
    let id = fixture.desktop.connected_host("boreas").await.id;
    for (powered_off, expect_asleep) in [(false, false), (true, true), (false, false)] {
        if powered_off {
            let off = Command::HostPowerSet {
                host: id,
                action: PowerAction::Off,
            };
            fixture.desktop.call::<()>(off).await.expect("power off host");
        }
        boreas.stop().await;
        let offline = fixture.desktop.wait_until("boreas is unreachable", |snapshot| {
            snapshot
                .hosts
                .iter()
                .any(|host| host.id == id && matches!(host.connection, ConnectionState::Unreachable { .. }))
        });
        let offline = offline.await;
        let host = offline.hosts.iter().find(|host| host.id == id);
        assert_eq!(host.map(|host| host.asleep), Some(expect_asleep));
        boreas.restart();
        assert!(!fixture.desktop.connected_host("boreas").await.asleep);
    }
}

#[tokio::test]
async fn requested_power_action_is_not_logged_as_outage() {
    let fixture = setup().await;
    let mut boreas = fixture.add_boreas().await;
    for (action, kind) in [
        (PowerAction::Restart, ActivityKind::HostRestarting),
        (PowerAction::Off, ActivityKind::HostAsleep),
    ] {
        let host = fixture.desktop.connected_host("boreas").await.id;
        let command = Command::HostPowerSet { host, action };
        fixture
            .desktop
            .call::<()>(command)
            .await
            .expect("run power action");
        boreas.stop().await;
        fixture
            .desktop
            .wait_for_activity("the power action is logged", |entry| entry.kind == kind)
            .await;
        boreas.restart();
        assert!(!fixture.desktop.connected_host("boreas").await.restarting);
    }
    assert!(!activity_kinds(&fixture.desktop.activity().await).contains(&ActivityKind::HostUnreachable));
}

#[tokio::test]
async fn host_suspended_by_pool_is_shown_as_asleep() {
    let fixture = setup().await;
    let castor = with_notifications(MockAgent::start(fixture.dir.path(), "castor", 3));
    let boreas = with_notifications(MockAgent::start(fixture.dir.path(), "boreas", 2));
    let castor_id = castor.state().host.id;
    if let Some(membership) = &mut boreas.state().host.pool {
        membership.asleep = vec![castor_id];
    }
    let mut agents = [("castor", castor), ("boreas", boreas)];
    for (name, agent) in &agents {
        fixture.dialer.register(name, agent);
        let added = fixture
            .desktop
            .call::<AddHostOutcome>(add_host_command(name, None))
            .await;
        assert!(matches!(added, Ok(AddHostOutcome::Added { .. })), "{added:?}");
    }
    assert!(
        !fixture.desktop.connected_host("castor").await.asleep,
        "a connected host is not asleep"
    );
    agents[0].1.stop().await;
    let is_asleep = |snapshot: &PoolSnapshot| {
        let host = snapshot.hosts.iter().find(|host| host.name == "castor");
        host.is_some_and(|host| host.asleep && matches!(host.connection, ConnectionState::Unreachable { .. }))
    };
    fixture.desktop.wait_until("castor is asleep", is_asleep).await;
}

#[tokio::test]
async fn create_on_sleeping_host_attempts_wake_first() {
    let fixture = setup().await;
    let mut boreas = fixture.add_boreas().await;
    let host = fixture.desktop.connected_host("boreas").await.id;
    let action = PowerAction::Sleep;
    let suspend = fixture.desktop.call::<()>(Command::HostPowerSet { host, action });
    suspend.await.expect("suspend host");
    boreas.stop().await;
    let is_asleep = |snapshot: &PoolSnapshot| snapshot.hosts.iter().any(|host| host.asleep);
    fixture.desktop.wait_until("boreas is asleep", is_asleep).await;

    // The host has no Wake-on-LAN interface, so the attempt fails.
    let failure = fixture.desktop.call::<Instance>(create_command(Some(host))).await;
    let failure = failure.expect_err("host cannot be woken").error;
    assert_eq!(failure.details.get("why"), Some(&"wake".into()), "{failure:?}");
}
