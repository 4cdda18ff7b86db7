//! Properties that are fixed for an instance's lifetime: its MAC addresses, its virtual hardware and its
//! creator.

use api::{Instance, RunState, StopInstance};
use host_runner_base::state::db::{InstanceDb, InstanceRecord};
use uuid::Uuid;

use crate::support::{AgentOptions, BOOT_TIMEOUT, TestAgent, eventually, guest_pid};

/// Returns the `-machine`, `-cpu` and `-device` values on the guest's QEMU command line.
fn hardware_args(id: Uuid) -> Vec<String> {
    let cmdline = std::fs::read(format!("/proc/{}/cmdline", guest_pid(id).unwrap())).unwrap();
    let cmdline = String::from_utf8(cmdline).unwrap();
    let arguments: Vec<&str> = cmdline.split('\0').collect();
    let options = arguments
        .windows(2)
        .filter(|pair| ["-machine", "-cpu", "-device"].contains(&pair[0]));
    options.map(|pair| pair[1].to_owned()).collect()
}

async fn start_and_wait(agent: &TestAgent, id: Uuid) -> Instance {
    agent.start_instance(id).await;
    eventually("the guest is running", BOOT_TIMEOUT, async || {
        let instance = agent.instance(id).await;
        (instance.state == RunState::Running && instance.started_at.is_some()).then_some(instance)
    })
    .await
}

/// Applies `change` to the only record in the instance database, saves it and returns it. The agent must be
/// stopped.
async fn update_record(agent: &TestAgent, change: impl FnOnce(&mut InstanceRecord)) -> InstanceRecord {
    let db = InstanceDb::open(&agent.state_dir()).await.unwrap();
    let mut record = db.load().await.unwrap().records.remove(0);
    change(&mut record);
    db.save(&record).await.unwrap();
    db.close().await;
    record
}

#[tokio::test]
async fn hardware_is_stable_across_starts_and_changes_are_reported() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = agent.create_stopped("lasting").await;
    start_and_wait(&agent, id).await;
    let original = hardware_args(id);
    agent.stop_instance(id, &StopInstance::force()).await;
    agent.sigterm().await;
    let record = update_record(&agent, |_| {}).await;
    let mac = record.macs[0].to_string();
    assert!(
        original
            .iter()
            .any(|device| device.contains(&format!("mac={mac}"))),
        "{original:?}"
    );
    let machine_type = record.hardware["qemu"]["machine"].as_str().unwrap();
    assert!(
        original[0].starts_with(machine_type) && machine_type.starts_with("pc-q35-"),
        "{original:?}"
    );
    let uid = rustix::process::geteuid().as_raw();
    assert_eq!(record.created_by.map(|login| login.uid), Some(uid));

    agent.launch().await;
    start_and_wait(&agent, id).await;
    assert_eq!(hardware_args(id), original);
    agent.stop_instance(id, &StopInstance::force()).await;
    agent.sigterm().await;
    // Simulate a QEMU that is older than the one the instance was created with.
    update_record(&agent, |record| {
        record.hardware.get_mut("qemu").unwrap()["machine"] = "pc-q35-99.0".into();
    })
    .await;
    agent.launch().await;
    let hypervisor = start_and_wait(&agent, id).await.engine.unwrap();
    assert!(
        hypervisor
            .reason
            .contains("does not support machine type pc-q35-99.0"),
        "{}",
        hypervisor.reason
    );
    assert_eq!(
        hardware_args(id)[1..],
        original[1..],
        "only the machine type should change"
    );
    agent.sigterm().await;
    let record = update_record(&agent, |_| {}).await;
    assert_ne!(
        record.hardware["qemu"]["machine"], "pc-q35-99.0",
        "the new machine type should be persisted"
    );
}
