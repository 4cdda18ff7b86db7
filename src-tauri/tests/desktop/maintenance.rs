//! Tests of host maintenance: alert notifications, backup configuration and power management.

use api::{Health, Instance, PoolMembership, PowerAction};
use millpond_backend::contract::{
    ActivityKind, AddHostOutcome, BackupAction, BackupActionResult, BackupRetention, Command,
    ConnectionState, HostOutcome, PoolSnapshot,
};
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
        });
    }
    agent
}

#[tokio::test]
async fn notification_target_reaches_hosts_that_were_offline() {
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

    let target = Some("ada@example.org".to_owned());
    let set = Command::NotificationsSet {
        target: target.clone(),
    };
    let outcomes: Vec<HostOutcome> = fixture.desktop.call(set).await.expect("set notification target");
    // The local agent is an older one without notification support, so it is skipped.
    assert_eq!(outcomes.len(), 1);
    assert_eq!(outcomes[0].error, None);
    assert_eq!(boreas.state().notifications.target, target);
    let test_outcomes: Vec<HostOutcome> = fixture
        .desktop
        .call(Command::NotificationsTest {})
        .await
        .expect("send test notification");
    assert_eq!(test_outcomes, outcomes);

    castor.restart();
    fixture
        .desktop
        .wait_until("castor has received the target", |_| {
            castor.state().notifications.target == target
        })
        .await;
}

fn nas_backup_command(host: Uuid, all_hosts: bool, target_host: Option<Uuid>) -> Command {
    Command::HostBackups {
        host,
        action: BackupAction::Enable {
            directory: "/mnt/nas".to_owned(),
            target_host,
            every_hours: 24,
            retention: BackupRetention {
                daily: 7,
                weekly: 0,
                monthly: 0,
            },
            selection: None,
            all_hosts,
        },
    }
}

#[tokio::test]
async fn pool_wide_backups_share_one_recovery_key() {
    let fixture = setup().await;
    let mut agents = Vec::new();
    for (number, name) in [(2, "boreas"), (3, "castor")] {
        let agent = MockAgent::start(fixture.dir.path(), name, number);
        fixture.dialer.register(name, &agent);
        let added = fixture
            .desktop
            .call::<AddHostOutcome>(add_host_command(name, None))
            .await;
        assert!(matches!(added, Ok(AddHostOutcome::Added { .. })), "{added:?}");
        agents.push(agent);
    }
    let boreas = fixture.desktop.connected_host("boreas").await.id;
    let backup = |all_hosts, target_host| nas_backup_command(boreas, all_hosts, target_host);
    let recovery_key = |agent: &MockAgent| {
        let state = agent.state();
        state
            .backup_config
            .as_ref()
            .map(|backup| backup.recovery_key.clone())
    };

    let single_host: BackupActionResult = fixture
        .desktop
        .call(backup(false, None))
        .await
        .expect("enable backups");
    assert!(single_host.new_key.is_some());
    assert_eq!(
        (single_host.other_hosts, recovery_key(&agents[1])),
        (vec![], None)
    );

    // The host that stores the other hosts' backups cannot be its own backup target.
    let target_host = agents[1].state().host.id;
    let with_target_host: BackupActionResult = fixture
        .desktop
        .call(backup(true, Some(target_host)))
        .await
        .expect("enable backups");
    let configured: Vec<Uuid> = with_target_host
        .other_hosts
        .iter()
        .map(|other| other.host)
        .collect();
    assert_eq!(configured, [fixture.desktop.local_host().await.id]);

    let pool_wide: BackupActionResult = fixture
        .desktop
        .call(backup(true, None))
        .await
        .expect("enable backups");
    assert_eq!(pool_wide.new_key, None);
    assert_eq!(pool_wide.other_hosts.len(), 2);
    assert!(pool_wide.other_hosts.iter().all(|other| other.error.is_none()));
    assert!(recovery_key(&agents[0]).is_some());
    assert_eq!(recovery_key(&agents[0]), recovery_key(&agents[1]));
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

#[tokio::test]
async fn pool_wide_root_backups_skip_empty_unprivileged_agent() {
    let fixture = setup().await;
    let agent = MockAgent::start(fixture.dir.path(), "boreas", 2);
    agent.state().host.privileged = true;
    fixture.dialer.register("boreas", &agent);
    let added = fixture
        .desktop
        .call::<AddHostOutcome>(add_host_command("boreas", None))
        .await;
    added.expect("add host");
    let host = fixture.desktop.connected_host("boreas").await.id;
    let local_id = fixture.desktop.local_host().await.id;
    let other_hosts = async |target_host| {
        let enable = fixture
            .desktop
            .call::<BackupActionResult>(nas_backup_command(host, true, target_host));
        let other_hosts = enable.await.expect("enable backups").other_hosts;
        other_hosts.iter().map(|other| other.host).collect::<Vec<Uuid>>()
    };
    for target_host in [None, Some(Uuid::max())] {
        assert_eq!(other_hosts(target_host).await, Vec::<Uuid>::new());
    }
    fixture
        .desktop
        .call::<Instance>(create_command(Some(local_id)))
        .await
        .expect("create instance");
    assert_eq!(
        other_hosts(None).await,
        [local_id],
        "the local host now has an instance to back up"
    );
}
