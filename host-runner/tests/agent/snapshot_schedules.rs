//! Scheduled snapshots with a real guest: retention, agent crashes, failures and the `snapshot-schedule`
//! command.

use api::{DISK_SNAPSHOTS_MAX, DiskSpec, ErrorCode, Instance, Mib, RunState, TaskKind, TaskState};
use hyper::{Method, StatusCode};
use serde_json::json;
use uuid::Uuid;

use crate::management_cli::run_cli;
use crate::snapshots::{boot_with_disk, call_snapshot_api, take_snapshot};
use crate::support::{AgentOptions, ApiResponse, DEFAULT_TIMEOUT, TestAgent, eventually, tiny_request};

async fn set_schedule(agent: &TestAgent, id: Uuid, time_zone: &str, keep: u32) -> ApiResponse {
    let schedule = json!({ "start": "02:00", "time_zone": time_zone, "every_hours": 168 });
    let body = json!({ "schedule": schedule, "keep": keep });
    let path = format!("/v1/instances/{id}/snapshot-schedule");
    agent.call(Method::PUT, &path, body.to_string()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_rotates_its_own_snapshots_and_survives_a_crash() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let (id, _console) = boot_with_disk(&agent, "web").await;
    let manual = take_snapshot(&agent, id, "manual").await;
    let set = "snapshot-schedule set web --at 3:30 --time-zone Asia/Tokyo --days fri,mon --keep 1";
    let set: Vec<&str> = set.split(' ').collect();
    let (succeeded, _, stderr) = run_cli(&agent, &set).await;
    assert!(succeeded, "{stderr}");
    agent
        .wait_for_task(TaskKind::Snapshot, TaskState::Succeeded)
        .await;
    let first = agent.instance(id).await.snapshots[1].clone();
    assert!(first.scheduled && first.consistency.is_some(), "{first:?}");

    assert!(run_cli(&agent, &["snapshot-schedule", "disable", "web"]).await.0);
    let disabled = agent.instance(id).await;
    assert_eq!((disabled.snapshot_schedule, disabled.snapshots.len()), (None, 2));

    // A new schedule is due at once, so the crash interrupts or precedes its first run.
    assert!(run_cli(&agent, &set).await.0);
    agent.sigkill();
    agent.launch().await;
    let remaining = eventually("the first snapshot is replaced", DEFAULT_TIMEOUT, async || {
        let snapshots = agent.instance(id).await.snapshots;
        snapshots
            .iter()
            .all(|other| other.id != first.id)
            .then_some(snapshots)
    })
    .await;
    let [kept, second] = remaining.try_into().unwrap();
    assert_eq!(kept, manual);
    assert!(second.scheduled && second.consistency.is_some(), "{second:?}");
    let (_, listing, _) = run_cli(&agent, &["snapshot-schedule", "list"]).await;
    assert!(listing.contains("Mon, Fri at 03:30 (Asia/Tokyo)"), "{listing}");
}

#[tokio::test]
async fn invalid_schedule_is_rejected_and_failed_run_can_be_retried() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = Uuid::now_v7();
    let mut body = tiny_request("full");
    (body.start, body.spec.disks) = (false, vec![DiskSpec::new(Mib(8))]);
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;
    let unknown_zone = set_schedule(&agent, id, "Europe/Atlantis", 3).await;
    let error = unknown_zone.expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    assert!(error.message.starts_with("schedule.time_zone must be"), "{error}");
    for keep in [0, 11] {
        let response = set_schedule(&agent, id, "UTC", keep).await;
        response.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
    }

    for number in 0..DISK_SNAPSHOTS_MAX {
        take_snapshot(&agent, id, &number.to_string()).await;
    }
    let accepted: Instance = set_schedule(&agent, id, "UTC", 3)
        .await
        .expect(StatusCode::ACCEPTED);
    let failed = agent.wait_for_task(TaskKind::Snapshot, TaskState::Failed).await;
    let status = agent.instance(id).await.snapshot_schedule.unwrap();
    assert_eq!(status.error, failed.error);
    assert!(status.error.unwrap().message.contains("12 snapshots"));

    let oldest = accepted.snapshots[0].id;
    let deleted = call_snapshot_api(&agent, Method::DELETE, id, oldest, "", "").await;
    deleted.expect::<Instance>(StatusCode::ACCEPTED);
    assert_eq!(agent.retry_task(failed.id).await.status, StatusCode::NO_CONTENT);
    let retried = agent
        .wait_for_task(TaskKind::Snapshot, TaskState::Succeeded)
        .await;
    assert_eq!(retried.id, failed.id);
    assert_eq!(agent.instance(id).await.snapshot_schedule.unwrap().error, None);
}
