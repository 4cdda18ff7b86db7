//! What a host does at the limits that `docs/limits.md` lists.

use std::time::Duration;

use api::{AddStorage, ErrorCode, PlanExecution, PlanExecutionState, STORAGES_MAX};
use hyper::{Method, StatusCode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::timeout;
use uuid::Uuid;

use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually};

#[tokio::test]
async fn storage_beyond_the_limit_is_refused() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let root = tempfile::tempdir_in("/dev/shm").unwrap();
    for number in 0..=STORAGES_MAX {
        let path = root.path().join(format!("disk{number}"));
        std::fs::create_dir(&path).unwrap();
        let request = AddStorage {
            path: path.display().to_string(),
            name: None,
        };
        let response = agent
            .call(
                Method::POST,
                "/v1/storages",
                serde_json::to_string(&request).unwrap(),
            )
            .await;
        if number < STORAGES_MAX {
            response.expect::<api::Storage>(StatusCode::OK);
        } else {
            let error = response.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
            assert!(error.message.contains("maximum of 16"), "{error:?}");
        }
    }
}

#[tokio::test]
async fn eleventh_plan_replaces_the_oldest() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let ids: Vec<Uuid> = (1..=11).map(Uuid::from_u128).collect();
    let list = async || agent.get::<Vec<PlanExecution>>("/v1/plans").await;
    for id in &ids {
        let empty_plan = r#"{"purpose": "drain", "steps": []}"#;
        let response = agent
            .call(Method::PUT, &format!("/v1/plans/{id}"), empty_plan)
            .await;
        response.expect::<PlanExecution>(StatusCode::ACCEPTED);
        eventually("the plan has finished", DEFAULT_TIMEOUT, async || {
            let is_running = |plan: &PlanExecution| plan.progress == PlanExecutionState::Running;
            (!list().await.iter().any(is_running)).then_some(())
        })
        .await;
    }
    let mut kept: Vec<Uuid> = list().await.iter().map(|plan| plan.id).collect();
    kept.sort();
    assert_eq!(kept, ids[1..]);
}

#[tokio::test]
async fn connection_beyond_the_limit_waits_for_a_free_one() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let mut open = Vec::new();
    for _ in 0..512 {
        open.push(UnixStream::connect(agent.socket()).await.unwrap());
    }
    let mut last = UnixStream::connect(agent.socket()).await.unwrap();
    last.write_all(b"GET /v1/host HTTP/1.1\r\nHost: agent\r\n\r\n")
        .await
        .unwrap();
    let mut status = [0; 12];
    assert!(
        timeout(Duration::from_millis(500), last.read_exact(&mut status))
            .await
            .is_err()
    );
    open.pop();
    timeout(DEFAULT_TIMEOUT, last.read_exact(&mut status))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
}
