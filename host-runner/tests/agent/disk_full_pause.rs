//! Guests that the hypervisor pauses because the host's disk is full.

use api::{DiskSpec, ErrorCode, Instance, Mib, RunState};
use hyper::StatusCode;
use uuid::Uuid;

use crate::console::Console;
use crate::full_disk::{agent_on_small_disk, fill_disk};
use crate::support::tiny_request;

#[tokio::test]
async fn guest_pauses_on_full_disk_and_resumes_when_space_is_freed() {
    let (agent, state_dir) = agent_on_small_disk().await;
    let id = Uuid::now_v7();
    let mut body = tiny_request("held");
    body.spec.disks = vec![DiskSpec::new(Mib(24))];
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_until_ready(id).await;
    let mut console = Console::open_shell(&agent, id).await;
    let filler = state_dir.join("ballast");
    fill_disk(&filler);
    console
        .send_input("dd if=/dev/urandom of=/data/big bs=64k count=128 && sync && echo wri''tten\n")
        .await;
    let paused = agent.wait_for_state(id, RunState::Paused).await;
    let failure = paused.failure.unwrap();
    assert_eq!(failure.code, ErrorCode::DiskFull);
    assert!(
        failure.message.contains("once space is available"),
        "{}",
        failure.message
    );
    let log = agent.log();
    assert!(log.contains(r#"reason="No space left on device""#), "{log}");

    std::fs::remove_file(&filler).unwrap();
    let running = agent.wait_for_state(id, RunState::Running).await;
    assert_eq!(running.failure, None);
    console.read_until("written").await;
}
