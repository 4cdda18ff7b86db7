//! Detaching and deleting disks, as a guest sees it.

use api::{Instance, Mib, RunState};

use crate::cli_verbs::{REFUSED, USAGE, fail, json, succeed};
use crate::console::Console;
use crate::support::{AgentOptions, BOOT_TIMEOUT, TestAgent, eventually};

/// Boots `web`, runs a command in it, and forces it off.
async fn run_in_guest(agent: &TestAgent, command: &str) -> String {
    let started: Vec<Instance> = json(agent, "instance start web").await;
    agent.wait_until_ready(started[0].id).await;
    let output = Console::open_shell(agent, started[0].id).await.run(command).await;
    succeed(agent, "snapshot create web live").await;
    succeed(agent, "instance stop web --force").await;
    output
}

#[tokio::test(flavor = "multi_thread")]
async fn detached_disk_is_hidden_and_deleting_it_keeps_the_later_disks() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let web: Instance = json(
        &agent,
        "instance create web --image tiny-linux --disk 16 --disk 8 --disk 4 --disk 2 --stopped",
    )
    .await;
    agent.wait_for_state(web.id, RunState::Stopped).await;
    let delete = |disk: u32| format!("hardware delete-disk web --disk {disk} --yes");
    fail(&agent, &delete(1), REFUSED, "detach it first").await;
    fail(&agent, &delete(4), USAGE, "no disk at index 4").await;

    succeed(
        &agent,
        "hardware set web disks.1.detached=true disks.3.detached=true",
    )
    .await;
    let sectors = run_in_guest(
        &agent,
        "echo kept | dd of=/dev/vdb conv=fsync; echo sizes $(cat /sys/block/vd*/size).",
    )
    .await;
    assert!(sectors.contains("sizes 32768 8192."), "{sectors}");
    fail(&agent, &delete(1), REFUSED, "snapshots").await;
    succeed(&agent, "snapshot delete web live --yes").await;

    for disk in [1, 3] {
        let request = serde_json::json!({ "disk": disk }).to_string();
        eventually("the previous disk step has ended", BOOT_TIMEOUT, async || {
            let response = agent.post_action(web.id, "disk-deletion", &request).await;
            response.status.is_success().then_some(())
        })
        .await;
    }
    let disks = agent.instance(web.id).await.spec.disks;
    assert_eq!(
        disks.iter().map(|disk| disk.size_mib).collect::<Vec<_>>(),
        [Mib(16), Mib(1), Mib(4)]
    );

    // The slots are blank and have their new sizes, so the old volumes are gone.
    succeed(&agent, "instance edit web --add-disk 1").await;
    succeed(&agent, "hardware set web disks.1.detached=").await;
    let output = run_in_guest(
        &agent,
        "echo sizes $(cat /sys/block/vd*/size) $(head -c 4 /dev/vdc).",
    )
    .await;
    assert!(output.contains("sizes 32768 2048 8192 2048 kept."), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_starts_after_the_disk_of_its_image_is_deleted() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("system.raw");
    let mut disk = vec![0; 4 << 20];
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    std::fs::write(&file, disk).unwrap();
    succeed(&agent, &format!("image upload system {} --wait", file.display())).await;

    let create = "instance create web --image system --memory 256 --disk 4 --disk 4 --stopped";
    let web: Instance = json(&agent, create).await;
    agent.wait_for_state(web.id, RunState::Stopped).await;
    succeed(&agent, "hardware set web disks.0.detached=true").await;
    succeed(&agent, "hardware delete-disk web --disk 0 --yes").await;

    succeed(&agent, "instance start web").await;
    succeed(&agent, "instance stop web --force").await;
}
