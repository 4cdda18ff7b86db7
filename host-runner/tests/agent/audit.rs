//! The audit log, which records who requested each change.

use api::{AuditAction, AuditPage, CreateInstance, ErrorCode, Instance, RunState};
use hyper::{Method, StatusCode};
use uuid::Uuid;

use crate::support::{AgentOptions, TestAgent, tiny_request};

#[tokio::test]
async fn audit_log_keeps_login_and_name_of_deleted_instance() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = Uuid::now_v7();
    let body = CreateInstance {
        start: false,
        ..tiny_request("shop")
    };
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.post_action(id, "stop", r#"{"mode":"force"}"#).await;
    agent.delete(id).await;
    agent.wait_until_deleted(id).await;
    agent
        .call(Method::DELETE, "/v1/images/none", "")
        .await
        .expect_error(StatusCode::NOT_FOUND, ErrorCode::ImageNotFound);

    let page: AuditPage = agent.get("/v1/audit").await;
    let entries: Vec<_> = page
        .entries
        .iter()
        .map(|entry| (entry.action, entry.subject.as_deref(), entry.accepted))
        .collect();
    assert_eq!(
        (entries.first(), entries.last()),
        (
            Some(&(AuditAction::ImageRemove, Some("none"), false)),
            Some(&(AuditAction::InstanceSet, Some("shop"), true))
        )
    );
    assert!(
        entries.contains(&(AuditAction::InstanceDelete, Some("shop"), true)),
        "{entries:?}"
    );
    let is_root = rustix::process::geteuid().is_root();
    assert!(
        !is_root || page.entries.iter().all(|entry| entry.login == "root"),
        "{page:?}"
    );
    assert!(page.entries.iter().all(|entry| !entry.request_id.is_empty()));
}

#[tokio::test]
async fn restores_and_removals_name_their_subject() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = Uuid::now_v7();
    let body = CreateInstance {
        start: false,
        ..tiny_request("shop")
    };
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;
    agent.delete(id).await;
    agent.wait_until_deleted(id).await;

    // The log names the subject of a refused request too.
    let restore = serde_json::json!({ "backup": "0123abcd", "machine": Uuid::nil(), "instance": id });
    agent
        .call(Method::POST, "/v1/backups/restore", restore.to_string())
        .await;
    for path in [
        &format!("/v1/deleted-instances/{id}"),
        "/v1/registries/registry.lan%3A5000",
        "/v1/pool-images/tiny-linux",
        "/v1/images/tiny-linux",
    ] {
        agent.call(Method::DELETE, path, "").await;
    }

    let page: AuditPage = agent.get("/v1/audit").await;
    let latest = page.entries.iter().take(5).rev();
    let subjects: Vec<_> = latest
        .map(|entry| (entry.action, entry.subject.as_deref()))
        .collect();
    let expected = [
        (AuditAction::BackupsRestore, Some("shop")),
        (AuditAction::DeletedRemove, Some("shop")),
        (AuditAction::RegistryRemove, Some("registry.lan:5000")),
        (AuditAction::ImageRemove, Some("tiny-linux")),
        (AuditAction::ImageRemove, Some("tiny-linux")),
    ];
    assert_eq!(subjects, expected);
    assert!(
        page.entries[0].accepted,
        "the copy of a deleted image is gone already"
    );
}
