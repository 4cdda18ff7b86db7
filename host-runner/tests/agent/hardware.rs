//! Changing an instance's hardware: pending changes, MAC addresses, disk images and edits that omit the
//! hardware section.

use std::time::Duration;

use api::{CreateInstance, DiskSpec, ErrorCode, Firmware, Instance, Mib, RunState, StopInstance};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::boot_loader::{create_disk, import_image};
use crate::console::Console;
use crate::management_cli::run_cli;
use crate::snapshots::take_snapshot;
use crate::support::{AgentOptions, ApiResponse, TestAgent, eventually, tiny_request};

const MAC: &str = "bc:24:11:a3:da:b1";
const FORCE: &str = r#"{"mode": "force"}"#;

async fn agent_with_boot_disk(options: AgentOptions) -> TestAgent {
    let agent = TestAgent::start(options).await;
    import_image(&create_disk(), &agent.state_dir());
    agent
}

/// Returns a request for an instance without an image, whose second disk has the boot loader.
fn request(name: &str, start: bool, mut hardware: Value) -> CreateInstance {
    let mut body = CreateInstance {
        start,
        ..tiny_request(name)
    };
    hardware["disks"] = json!([{}, {"image": "by-itself"}]);
    hardware["boot_order"] = json!([{"kind": "disk", "index": 1}]);
    body.spec.image.clear();
    body.spec.disks = vec![DiskSpec::new(Mib(1)); 2];
    body.spec.hardware = Some(serde_json::from_value(hardware).unwrap());
    body
}

async fn create(agent: &TestAgent, body: &CreateInstance) -> Instance {
    let id = Uuid::now_v7();
    agent
        .create(id, body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    let state = if body.start {
        RunState::Running
    } else {
        RunState::Stopped
    };
    agent.wait_for_state(id, state).await
}

/// Sets the instance's hardware to its current one with `edit` applied.
async fn set_hardware(agent: &TestAgent, id: Uuid, edit: impl FnOnce(&mut Value)) -> ApiResponse {
    let mut config = json!(agent.instance(id).await.spec.hardware_config());
    edit(&mut config);
    agent
        .call(
            Method::PUT,
            &format!("/v1/instances/{id}/hardware"),
            config.to_string(),
        )
        .await
}

#[tokio::test]
async fn instance_without_image_boots_from_a_disk_image_that_may_then_be_deleted() {
    let agent = agent_with_boot_disk(AgentOptions::default()).await;
    let id = create(&agent, &request("own-disks", false, json!({}))).await.id;
    let deleted = agent.call(Method::DELETE, "/v1/images/by-itself", "").await;
    assert_eq!(deleted.status, StatusCode::NO_CONTENT);

    agent.start_instance(id).await;
    Console::open(&agent, id)
        .await
        .read_until("STARTED FROM THE DISK")
        .await;

    // Without its source, a reinstall would leave only blank disks.
    let reinstall = json!({"id": Uuid::now_v7()}).to_string();
    let refused = agent.post_action(id, "reset", &reinstall).await;
    refused.expect_error(StatusCode::NOT_FOUND, ErrorCode::ImageNotFound);
    assert_eq!(agent.instance(id).await.state, RunState::Running);
}

#[tokio::test]
async fn pending_change_survives_an_agent_crash_and_applies_at_restart() {
    let mut agent = agent_with_boot_disk(AgentOptions::default()).await;
    let before = create(&agent, &request("pending", true, json!({}))).await;
    let id = before.id;

    let changed = set_hardware(&agent, id, |config| {
        config["memory_mib"] = json!(192);
        config["hardware"]["nics"] = json!([{"mac": MAC.to_uppercase(), "disconnected": true}]);
    });
    let changed: Instance = changed.await.expect(StatusCode::OK);
    assert!(
        changed.spec.hardware().nic(0).disconnected,
        "the link changes at once"
    );
    assert_eq!((changed.spec.memory_mib, &changed.macs), (Mib(128), &before.macs));
    assert_eq!(changed.pending_hardware.as_ref().unwrap().memory_mib, Mib(192));

    agent.sigkill();
    agent.launch().await;
    let adopted = agent.wait_for_state(id, RunState::Running).await;
    assert_eq!(
        (adopted.spec, adopted.pending_hardware),
        (changed.spec, changed.pending_hardware)
    );

    agent
        .post_action(id, "restart", FORCE)
        .await
        .expect::<Instance>(StatusCode::ACCEPTED);
    let restarted = eventually("the guest has restarted", Duration::from_secs(60), async || {
        let current = agent.instance(id).await;
        (current.state == RunState::Running && current.started_at != before.started_at).then_some(current)
    });
    let restarted = restarted.await;
    assert_eq!(
        (restarted.spec.memory_mib, restarted.pending_hardware),
        (Mib(192), None)
    );
    assert_eq!(restarted.macs, [MAC]);
    assert!(
        restarted.generation > changed.generation,
        "stale updates must be rejected"
    );
}

#[tokio::test]
async fn restart_is_refused_if_the_pending_memory_is_not_free() {
    let options = AgentOptions {
        allocatable_memory_mib: Some(300),
        ..AgentOptions::default()
    };
    let agent = agent_with_boot_disk(options).await;
    let first = create(&agent, &request("first", true, json!({}))).await;
    create(&agent, &request("second", true, json!({}))).await;
    let grow = |mib: u32| set_hardware(&agent, first.id, move |config| config["memory_mib"] = json!(mib));

    grow(512)
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::InsufficientMemory);
    grow(256).await.expect::<Instance>(StatusCode::OK);
    let refused = agent.post_action(first.id, "restart", FORCE).await;
    refused.expect_error(StatusCode::CONFLICT, ErrorCode::InsufficientMemory);

    let path = format!("/v1/instances/{}/pending-hardware", first.id);
    let kept: Instance = agent.call(Method::DELETE, &path, "").await.expect(StatusCode::OK);
    assert_eq!(
        (kept.pending_hardware, kept.spec, kept.started_at),
        (None, first.spec, first.started_at)
    );
}

#[tokio::test]
async fn update_without_a_hardware_section_keeps_the_hardware() {
    let agent = agent_with_boot_disk(AgentOptions::default()).await;
    let mut body = request(
        "old-client",
        false,
        json!({"firmware": "bios", "nics": [{"mac": MAC}]}),
    );
    let created = create(&agent, &body).await;

    (body.generation, body.spec.hardware, body.spec.vcpus) = (2, None, 2);
    for attempt in ["update", "repeated update"] {
        let updated: Instance = agent.create(created.id, &body).await.expect(StatusCode::OK);
        assert_eq!(
            (updated.spec.vcpus, &updated.spec.hardware),
            (2, &created.spec.hardware),
            "{attempt}"
        );
        assert_eq!(updated.macs, [MAC], "{attempt}");
    }

    (body.generation, body.spec.hardware) = (3, Some(Box::default()));
    let reset: Instance = agent.create(created.id, &body).await.expect(StatusCode::OK);
    assert!(reset.spec.hardware().is_default());
    assert_ne!(reset.macs, [MAC]);
}

#[tokio::test]
async fn no_two_instances_share_a_requested_mac_address() {
    let agent = agent_with_boot_disk(AgentOptions::default()).await;
    let identity = json!({"firmware": "bios", "smbios_uuid": Uuid::now_v7(), "nics": [{"mac": MAC}]});
    let original = create(&agent, &request("original", false, identity.clone())).await;
    let twin = request("twin", false, identity);
    let refused = agent.create(Uuid::now_v7(), &twin).await;
    let error = refused.expect_error(StatusCode::CONFLICT, ErrorCode::ConflictingSpec);
    assert!(error.message.contains("original"), "{error}");

    let snapshot = take_snapshot(&agent, original.id, "base").await;
    let path = format!("snapshots/{}/clone", snapshot.id);
    let body = json!({"id": Uuid::now_v7(), "name": "clone", "start": false}).to_string();
    let clone: Instance = agent
        .post_action(original.id, &path, &body)
        .await
        .expect(StatusCode::CREATED);
    assert_ne!(clone.macs, [MAC]);
    let hardware = clone.spec.hardware();
    assert_eq!(
        (hardware.smbios_uuid, hardware.firmware),
        (None, Some(Firmware::Bios))
    );

    agent.delete(original.id).await;
    agent.wait_until_deleted(original.id).await;
    assert_eq!(create(&agent, &twin).await.macs, [MAC]);
    let path = format!("/v1/deleted-instances/{}/restore", original.id);
    assert!(agent.call(Method::POST, &path, "{}").await.status.is_success());
    let restored = agent.instance(original.id).await;
    assert_ne!(restored.macs, [MAC]);
    assert_eq!(restored.spec.hardware().nic(0).mac, None);
}

#[tokio::test]
async fn unsuitable_images_are_refused() {
    let agent = agent_with_boot_disk(AgentOptions::with_tiny_image()).await;
    let id = create(&agent, &request("media", false, json!({}))).await.id;
    let set = |field: &'static str, image: &'static str| {
        set_hardware(&agent, id, move |config| {
            config["hardware"][field] = json!([{"image": image}]);
        })
    };
    set("cd_drives", "missing")
        .await
        .expect_error(StatusCode::NOT_FOUND, ErrorCode::ImageNotFound);
    set("cd_drives", "by-itself")
        .await
        .expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    set("disks", "by-itself")
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::ConflictingSpec);

    let mut body = request("kernel-as-disk", false, json!({}));
    body.spec.hardware_mut().disks[1].image = Some("tiny-linux".to_owned());
    let refused = agent.create(Uuid::now_v7(), &body).await;
    refused.expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_show_set_and_discard_hardware() {
    let agent = agent_with_boot_disk(AgentOptions::default()).await;
    let id = create(&agent, &request("web", true, json!({"clock": "utc"})))
        .await
        .id;
    let clock_row = async || {
        let (_, table, _) = run_cli(&agent, &["hardware", "show", "web"]).await;
        let row = table
            .lines()
            .find(|row| row.starts_with("clock"))
            .unwrap_or_default();
        row.split_whitespace().collect::<Vec<_>>().join(" ")
    };

    let (succeeded, _, stderr) = run_cli(&agent, &["hardware", "set", "web", "clock=local"]).await;
    assert!(succeeded && stderr.contains("pending"), "{stderr}");
    assert_eq!(clock_row().await, "clock utc local");
    assert!(run_cli(&agent, &["hardware", "discard", "web"]).await.0);
    assert_eq!(clock_row().await, "clock utc");

    agent.stop_instance(id, &StopInstance::force()).await;
    assert!(
        run_cli(&agent, &["hardware", "set", "web", "clock=local"])
            .await
            .0
    );
    assert_eq!(clock_row().await, "clock local");
    let (succeeded, _, stderr) = run_cli(&agent, &["hardware", "set", "web", "firmware=ovmf"]).await;
    assert!(
        !succeeded && stderr.contains("bios, uefi, secure_boot"),
        "{stderr}"
    );
}
