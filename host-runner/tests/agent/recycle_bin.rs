//! The recycle bin: restoring and purging deleted instances, and reinstalls, which put the previous instance
//! there.

use api::{ApiError, DeletedInstance, DiskSpec, ErrorCode, Instance, LanNetwork, Mib, NetworkSpec, RunState};
use host_runner_base::state::mac_address::MacAddress;
use host_runner_base::state::manifest::InstanceManifest;
use hyper::{Method, StatusCode};
use serde_json::json;
use uuid::Uuid;

use crate::full_disk::{agent_on_small_disk, fill_disk};
use crate::management_cli::run_cli;
use crate::snapshots::{roll_back, take_snapshot};
use crate::support::{AgentOptions, ApiResponse, DEFAULT_TIMEOUT, TestAgent, eventually, tiny_request};

const RECYCLE_BIN: &str = "/v1/deleted-instances";

async fn create_with_disk(agent: &TestAgent, name: &str) -> Uuid {
    let id = Uuid::now_v7();
    let mut body = tiny_request(name);
    body.start = false;
    body.spec.disks = vec![DiskSpec::new(Mib(4))];
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;
    id
}

async fn delete_and_wait(agent: &TestAgent, id: Uuid) {
    agent.delete(id).await.expect::<Instance>(StatusCode::ACCEPTED);
    agent.wait_until_deleted(id).await;
}

fn disk_path(agent: &TestAgent, id: Uuid) -> std::path::PathBuf {
    agent.state_dir().join(format!("instances/{id}/disk.raw"))
}

#[tokio::test]
async fn history_shows_a_rollback_a_deletion_and_a_restore() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = create_with_disk(&agent, "shop").await;
    let history_with = async |text: &str| {
        eventually(text, DEFAULT_TIMEOUT, async || {
            let (_, history, _) = run_cli(&agent, &["instance", "history", "shop"]).await;
            history.contains(text).then_some(history)
        })
        .await
    };

    roll_back(&agent, id, &take_snapshot(&agent, id, "clean").await).await;
    history_with("to snapshot clean of").await;

    delete_and_wait(&agent, id).await;
    let restored = agent
        .call(Method::POST, &format!("{RECYCLE_BIN}/{id}/restore"), "{}")
        .await;
    restored.expect::<Instance>(StatusCode::ACCEPTED);

    let history = history_with("from the recycle bin").await;
    let events = history
        .lines()
        .skip(1)
        .map_while(|line| line.split_whitespace().nth(1));
    assert_eq!(
        events.collect::<Vec<_>>(),
        ["restored", "deleted", "rolled_back", "created"]
    );
}

#[tokio::test]
async fn deleted_instance_is_restored_with_disk_under_unused_name() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = create_with_disk(&agent, "shop").await;
    std::fs::write(
        disk_path(&agent, id),
        [b"orders".as_slice(), &vec![0; (4 << 20) - 6]].concat(),
    )
    .unwrap();
    delete_and_wait(&agent, id).await;
    agent.sigterm().await;
    agent.launch().await;
    let deleted: Vec<DeletedInstance> = agent.get(RECYCLE_BIN).await;
    assert_eq!(
        (deleted.len(), deleted[0].id, deleted[0].spec.name.as_str()),
        (1, id, "shop")
    );
    let retention_ms = deleted[0].kept_until.unix_ms() - deleted[0].deleted_at.unix_ms();
    assert_eq!(retention_ms, 7 * 24 * 60 * 60 * 1000);

    let other = create_with_disk(&agent, "shop").await;
    let restore = format!("{RECYCLE_BIN}/{id}/restore");
    let error: ApiError = agent
        .call(Method::POST, &restore, "{}")
        .await
        .expect(StatusCode::CONFLICT);
    assert_eq!(error.code, ErrorCode::NameTaken);
    let restored: Instance = agent
        .call(Method::POST, &restore, r#"{"name":"shop-2"}"#)
        .await
        .expect(StatusCode::ACCEPTED);
    assert_eq!(
        (restored.id, restored.spec.name.as_str(), restored.wanted_running),
        (id, "shop-2", false)
    );
    assert!(
        std::fs::read(disk_path(&agent, id))
            .unwrap()
            .starts_with(b"orders")
    );
    assert!(agent.get::<Vec<DeletedInstance>>(RECYCLE_BIN).await.is_empty());

    delete_and_wait(&agent, id).await;
    let purged = agent
        .call(Method::DELETE, &format!("{RECYCLE_BIN}/{id}"), "")
        .await;
    assert_eq!(purged.status, StatusCode::NO_CONTENT);
    let error: ApiError = agent
        .call(Method::POST, &restore, "{}")
        .await
        .expect(StatusCode::NOT_FOUND);
    assert_eq!(error.code, ErrorCode::InstanceNotFound);
    delete_and_wait(&agent, other).await;
    agent.assert_no_instances_remain().await;
}

async fn reinstall(agent: &TestAgent, id: Uuid, new_id: Uuid) -> ApiResponse {
    agent
        .post_action(id, "reset", &json!({ "id": new_id }).to_string())
        .await
}

fn mac_addresses(agent: &TestAgent, id: Uuid) -> Vec<MacAddress> {
    let instance_dir = agent.state_dir().join(format!("instances/{id}"));
    InstanceManifest::read(&instance_dir).unwrap().macs
}

#[tokio::test]
async fn reinstall_keeps_lan_mac_and_old_instance_is_restorable() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let (id, new_id) = (Uuid::now_v7(), Uuid::now_v7());
    let mut body = tiny_request("shop");
    (body.start, body.spec.disks) = (false, vec![DiskSpec::new(Mib(4))]);
    body.spec.networks.push(NetworkSpec {
        lan: Some(LanNetwork::default()),
        ..NetworkSpec::default()
    });
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;
    let original_macs = mac_addresses(&agent, id);
    // A draining host refuses new instances, but still reinstalls its existing ones.
    let draining = agent
        .call(Method::PATCH, "/v1/host", r#"{"draining": true}"#)
        .await;
    assert_eq!(draining.status, StatusCode::OK);

    for _repeated in 0..2 {
        let reinstalled: Instance = reinstall(&agent, id, new_id).await.expect(StatusCode::ACCEPTED);
        assert_eq!(
            (reinstalled.id, reinstalled.reset_of, &reinstalled.spec),
            (new_id, Some(id), &body.spec)
        );
    }
    // The launch fails because this agent has no LAN for the second NIC.
    agent.wait_for_state(new_id, RunState::Failed).await;
    assert_eq!(mac_addresses(&agent, new_id)[1], original_macs[1]);

    let restore = format!("{RECYCLE_BIN}/{id}/restore");
    let restored = agent.call(Method::POST, &restore, r#"{"name":"shop-2"}"#).await;
    assert_eq!(restored.expect::<Instance>(StatusCode::ACCEPTED).reset_to, None);
    let current_macs = eventually(
        "the restored instance has a new LAN MAC address",
        DEFAULT_TIMEOUT,
        async || Some(mac_addresses(&agent, id)).filter(|current_macs| current_macs[1] != original_macs[1]),
    );
    assert_eq!(
        current_macs.await[0],
        original_macs[0],
        "the first NIC should keep the MAC address that the guest is configured for"
    );
}

#[tokio::test]
async fn rejected_reinstall_deletes_nothing() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let (id, other) = (
        create_with_disk(&agent, "shop").await,
        create_with_disk(&agent, "wiki").await,
    );
    assert_eq!(
        reinstall(&agent, id, other).await.status,
        StatusCode::PRECONDITION_FAILED
    );
    agent.sigterm().await;
    agent.set_allocatable_memory(64);
    agent.launch().await;
    let response = reinstall(&agent, id, Uuid::now_v7()).await;
    response.expect_error(StatusCode::CONFLICT, ErrorCode::InsufficientMemory);
    assert_eq!(agent.instance(id).await.state, RunState::Stopped);
}

#[tokio::test]
async fn deleted_instance_outlasts_a_full_disk() {
    let (agent, state_dir) = agent_on_small_disk().await;
    let (first, second) = (
        create_with_disk(&agent, "shop").await,
        create_with_disk(&agent, "wiki").await,
    );
    delete_and_wait(&agent, first).await;

    fill_disk(&state_dir.join("filler"));
    agent
        .delete(second)
        .await
        .expect::<Instance>(StatusCode::ACCEPTED);
    let entries = async || agent.get::<Vec<DeletedInstance>>(RECYCLE_BIN).await.len();
    eventually(
        "both instances are in the recycle bin",
        DEFAULT_TIMEOUT,
        async || (entries().await == 2).then_some(()),
    )
    .await;
}
