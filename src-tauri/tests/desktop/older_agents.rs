//! Hosts whose agent is no longer supported, and those with the previous release.

use api::{ApiRevision, ErrorCode, Instance};
use millpond_backend::commands::Command;
use millpond_backend::contract::{ConnectionState, PoolSnapshot, SnapshotAction};
use millpond_backend::dial::DialCredentials;
use serde_json::Value;
use uuid::Uuid;

use crate::harness::{Fixture, add_host_command, create_command, setup};
use crate::mock_agent::MockAgent;

/// Restarts the local host's agent with another revision.
async fn replace_agent(fixture: &mut Fixture, revision: Option<ApiRevision>) {
    fixture.agent.stop().await;
    fixture.agent.state().host.api_revision = revision;
    fixture.agent.restart();
}

async fn setup_previous_release() -> (Fixture, Uuid) {
    let mut fixture = setup().await;
    let revision = Some(ApiRevision::OLDEST_SUPPORTED);
    replace_agent(&mut fixture, revision).await;

    let has_revision = |snapshot: &PoolSnapshot| {
        let info = snapshot.hosts[0].info.as_ref();
        info.is_some_and(|info| info.api_revision == revision)
    };
    fixture
        .desktop
        .wait_until("the app has the revision", has_revision)
        .await;

    let host = fixture.desktop.local_host().await.id;
    (fixture, host)
}

#[tokio::test]
async fn unsupported_agent_is_refused_until_it_is_upgraded() {
    let mut fixture = setup().await;
    let host = fixture.desktop.local_host().await;

    replace_agent(&mut fixture, None).await;

    let remedy = format!("upgrade the agent on {}", host.name);
    let is_refused = |snapshot: &PoolSnapshot| match &snapshot.hosts[0].connection {
        ConnectionState::Refused { error } => error.is_outdated_agent() && error.message.contains(&remedy),
        _ => false,
    };
    fixture
        .desktop
        .wait_until("the host is refused", is_refused)
        .await;

    replace_agent(&mut fixture, Some(ApiRevision::CURRENT)).await;

    let sessions = fixture.desktop.app.hosts();
    let reconnected = sessions.reconnect(host.id, DialCredentials::default()).await;
    reconnected.expect("reconnect");
    fixture.desktop.local_host().await;
}

#[tokio::test]
async fn host_with_an_unsupported_agent_is_not_added() {
    let fixture = setup().await;
    let boreas = MockAgent::start(fixture.dir.path(), "boreas", 2);
    boreas.state().host.api_revision = None;
    fixture.dialer.register("boreas", &boreas);

    let added = fixture
        .desktop
        .call::<Value>(add_host_command("boreas", None))
        .await;

    let error = added.expect_err("the agent is too old").error;
    assert!(error.is_outdated_agent(), "{error}");
    assert_eq!(fixture.desktop.snapshot().await.hosts.len(), 1);
}

#[tokio::test]
async fn previous_release_rolls_back_only_if_the_present_state_may_go() {
    let (fixture, host) = setup_previous_release().await;
    let created = fixture.desktop.call::<Instance>(create_command(None)).await;
    let instance = created.expect("create instance").id;
    let roll_back = |discard| Command::InstanceSnapshot {
        host,
        instance,
        action: SnapshotAction::Revert {
            snapshot: Uuid::nil(),
            discard,
        },
    };
    let count_snapshot_requests = || {
        let requests = fixture.agent.state().requests.clone();
        requests
            .iter()
            .filter(|(line, _)| line.contains("/snapshots/"))
            .count()
    };

    let refusal = fixture.desktop.call_err(roll_back(false)).await;
    assert_eq!(
        (refusal, count_snapshot_requests()),
        (ErrorCode::VersionMismatch, 0)
    );

    let rolled_back = fixture.desktop.call::<Instance>(roll_back(true)).await;
    rolled_back.expect("roll back");
    assert_eq!(count_snapshot_requests(), 1);
}
