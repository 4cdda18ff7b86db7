//! Machine types, disk buses, the boot order and CD drives, as a guest on QEMU sees them.

use api::{DiskSpec, ErrorCode, Instance, Mib, RunState, StopInstance};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use support::label_reader::{cd_image, cd_key, disk_image, disk_key};
use uuid::Uuid;

use crate::console::Console;
use crate::snapshots::{call_snapshot_api, take_snapshot_with};
use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually, guest_pid, tiny_request};

/// Starts an agent with the images `disk-0`, `disk-1`, … and `cd-0`, `cd-1`, …, each labelled with its name.
async fn agent_with_images(disks: u8, cds: u8) -> TestAgent {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let import_labelled = |name: String, build: fn(&str) -> Vec<u8>| import(&agent, &name, &build(&name));
    (0..disks).for_each(|index| import_labelled(format!("disk-{index}"), disk_image));
    (0..cds).for_each(|index| import_labelled(format!("cd-{index}"), cd_image));
    agent
}

fn import(agent: &TestAgent, name: &str, content: &[u8]) {
    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    std::fs::write(&file, content).unwrap();

    let path = file.to_str().unwrap();
    let mut command = agent.command(&["image", "import", "--name", name, "--disk", path, "--replace"]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Starts an instance without an image, and returns its console and the label of the drive it booted from.
async fn boot(agent: &TestAgent, hardware: Value) -> (Uuid, Console, String) {
    let id = Uuid::now_v7();
    let mut body = tiny_request(&format!("guest-{}", id.simple()));
    body.spec.image.clear();
    body.spec.hardware = Some(serde_json::from_value(hardware).unwrap());
    body.spec.disks = vec![DiskSpec::new(Mib(1)); body.spec.hardware().disks.len()];
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Running).await;
    let mut console = Console::open(agent, id).await;
    let label = next_label(&mut console).await;
    (id, console, label)
}

async fn next_label(console: &mut Console) -> String {
    console.read_until("\0").await.replace('\0', "")
}

async fn read_label(console: &mut Console, key: &str) -> String {
    console.send_input(key).await;
    next_label(console).await
}

async fn wait_for_cd(console: &mut Console, drive: u8, label: &str) {
    eventually(
        &format!("drive {drive} has {label}"),
        DEFAULT_TIMEOUT,
        async || (read_label(console, &cd_key(drive)).await == label).then_some(()),
    )
    .await;
}

async fn set_cds(agent: &TestAgent, id: Uuid, drives: Value) {
    let mut config = json!(agent.instance(id).await.spec.hardware_config());
    config["hardware"]["cd_drives"] = drives;
    let path = format!("/v1/instances/{id}/hardware");
    let response = agent.call(Method::PUT, &path, config.to_string()).await;
    assert_eq!(response.expect::<Instance>(StatusCode::OK).pending_hardware, None);
}

fn count_open_images(agent: &TestAgent, id: Uuid) -> usize {
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", guest_pid(id).unwrap())).unwrap();
    let files = descriptors
        .flatten()
        .filter_map(|entry| std::fs::read_link(entry.path()).ok());
    files
        .filter(|file| file.starts_with(agent.state_dir().join("images")))
        .count()
}

#[tokio::test]
async fn every_bus_and_machine_type_boots_and_has_all_drives() {
    let agent = agent_with_images(8, 4).await;
    for (machine_type, bus, scsi_controller, disk_count, cd_count) in [
        ("q35", "virtio", "virtio", 8_u8, 0_u8),
        ("q35", "sata", "virtio", 8, 4),
        ("q35", "scsi", "virtio", 8, 1),
        ("q35", "scsi", "pvscsi", 2, 0),
        ("pc-q35-6.2", "scsi", "megasas", 2, 0),
        ("i440fx", "scsi", "lsi", 8, 0),
        ("i440fx", "sata", "virtio", 8, 4),
        ("pc-i440fx-4.2", "ide", "virtio", 3, 1),
    ] {
        let disks = (0..disk_count).map(|index| json!({ "bus": bus, "image": format!("disk-{index}") }));
        let cds = (0..cd_count).map(|index| json!({ "image": format!("cd-{index}") }));
        let hardware = json!({
            "machine_type": machine_type, "scsi_controller": scsi_controller,
            "disks": disks.collect::<Vec<_>>(), "cd_drives": cds.collect::<Vec<_>>(),
        });
        let (id, mut console, booted) = boot(&agent, hardware.clone()).await;
        assert_eq!(booted, "disk-0", "{hardware}");
        for index in 0..disk_count {
            let label = read_label(&mut console, &disk_key(index)).await;
            assert_eq!(label, format!("disk-{index}"), "{hardware}");
        }
        for index in 0..cd_count {
            wait_for_cd(&mut console, index, &format!("cd-{index}")).await;
        }
        let pinned = agent.instance(id).await.machine_type.unwrap();
        assert!(pinned.contains(machine_type), "{pinned}");
        agent.stop_instance(id, &StopInstance::force()).await;
    }
}

#[tokio::test]
async fn boot_order_follows_the_spec_rather_than_the_buses() {
    let agent = agent_with_images(2, 1).await;
    for (order, expected) in [
        (json!([]), "disk-0"),
        (json!([{ "kind": "disk", "index": 1 }]), "disk-1"),
        (
            json!([{ "kind": "cd", "index": 0 }, { "kind": "disk", "index": 0 }]),
            "cd-0",
        ),
    ] {
        let hardware = json!({
            "os": "windows", "cpu_model": "x86-64-v2-AES", "boot_order": order,
            "disks": [{ "image": "disk-0" }, { "bus": "virtio", "image": "disk-1" }],
            "cd_drives": [{ "image": "cd-0" }],
        });
        let (id, _, booted) = boot(&agent, hardware).await;
        assert_eq!(booted, expected);
        assert_eq!(agent.instance(id).await.cpu_model.unwrap(), "x86-64-v2-AES");
        agent.stop_instance(id, &StopInstance::force()).await;
    }
}

#[tokio::test]
async fn cpu_model_that_the_host_lacks_is_refused() {
    let agent = agent_with_images(1, 0).await;
    let mut body = tiny_request("knights");
    (body.spec.image, body.spec.memory_mib) = ("disk-0".to_owned(), Mib(256));
    body.spec.disks = vec![DiskSpec::new(Mib(1))];
    body.spec.hardware_mut().cpu_model = Some("KnightsMill".to_owned());
    let refused = agent.create(Uuid::now_v7(), &body).await;
    let error = refused.expect_error(StatusCode::CONFLICT, ErrorCode::PlacementRule);
    assert!(error.message.contains("KnightsMill"), "{error}");
}

#[tokio::test]
async fn cds_change_while_the_guest_runs_and_outlast_the_agent_and_a_rollback() {
    let mut agent = agent_with_images(0, 4).await;
    // With an SMBIOS UUID of its own, the guest must be adopted by its name.
    let hardware = json!({
        "machine_type": "i440fx", "smbios_uuid": Uuid::now_v7(), "cd_drives": [{ "image": "cd-0" }, {}],
        "disks": [{ "bus": "scsi" }],
    });
    let (id, mut console, booted) = boot(&agent, hardware).await;
    assert_eq!(booted, "cd-0");
    let pid = guest_pid(id);

    set_cds(&agent, id, json!([{}, { "image": "cd-1" }])).await;
    wait_for_cd(&mut console, 1, "cd-1").await;
    wait_for_cd(&mut console, 0, "?").await;

    agent.sigkill();
    agent.launch().await;
    agent.wait_for_state(id, RunState::Running).await;
    set_cds(&agent, id, json!([{ "image": "cd-3" }, { "image": "cd-2" }])).await;
    let mut console = Console::open(&agent, id).await;
    wait_for_cd(&mut console, 1, "cd-2").await;
    assert_eq!(guest_pid(id), pid);
    eventually("the ejected CDs are closed", DEFAULT_TIMEOUT, async || {
        (count_open_images(&agent, id) == 2).then_some(())
    })
    .await;

    let snapshot = take_snapshot_with(&agent, id, json!({ "name": "then", "memory": true })).await;
    assert!(snapshot.memory_mib.is_some(), "{}", agent.log());
    let response = call_snapshot_api(&agent, Method::POST, id, snapshot.id, "/revert", "").await;
    response.expect::<Instance>(StatusCode::ACCEPTED);
    eventually("the guest has a new process", DEFAULT_TIMEOUT, async || {
        guest_pid(id).filter(|current| Some(*current) != pid)
    })
    .await;
    agent.wait_for_state(id, RunState::Running).await;
    let mut console = Console::open(&agent, id).await;
    // The console replays earlier labels, but the guest has not printed this one yet.
    wait_for_cd(&mut console, 0, "cd-3").await;
}

#[tokio::test]
async fn cd_keeps_its_version_until_it_is_inserted_again() {
    let mut agent = agent_with_images(1, 1).await;
    let cds = json!([{ "image": "cd-0" }]);
    let hardware = json!({ "machine_type": "i440fx", "disks": [{ "image": "disk-0" }], "cd_drives": cds });
    let (original, ..) = boot(&agent, hardware).await;

    import(&agent, "cd-0", &cd_image("private"));
    agent.sigkill();
    agent.launch().await;

    let snapshot = take_snapshot_with(&agent, original, json!({ "name": "then" })).await;
    let clone = Uuid::now_v7();
    let body = json!({ "id": clone, "name": "clone", "start": true }).to_string();
    let response = call_snapshot_api(&agent, Method::POST, original, snapshot.id, "/clone", &body).await;
    response.expect::<Instance>(StatusCode::CREATED);

    let reinstalled = Uuid::now_v7();
    let body = json!({ "id": reinstalled }).to_string();
    let response = agent.post_action(original, "reset", &body).await;
    response.expect::<Instance>(StatusCode::ACCEPTED);

    for id in [clone, reinstalled] {
        agent.wait_for_state(id, RunState::Running).await;
        wait_for_cd(&mut Console::open(&agent, id).await, 0, "cd-0").await;
    }

    let mut console = Console::open(&agent, clone).await;
    set_cds(&agent, clone, json!([{}])).await;
    wait_for_cd(&mut console, 0, "?").await;
    set_cds(&agent, clone, cds).await;
    wait_for_cd(&mut console, 0, "private").await;
}
