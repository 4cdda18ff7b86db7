//! Exporting instances, checked with `qemu-img`, `tar`, libvirt and the project's own readers.

use std::fs;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::Command;

use api::{
    CreateInstance, DiskSpec, ErrorCode, Firmware, Instance, InstanceExport, Mib, RunState, TaskKind,
    TaskState,
};
use host_runner_base::storage::disks::Disk;
use hyper::{Method, StatusCode};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use vm_formats::{libvirt, ovf};

use crate::cli_verbs::succeed;
use crate::management_cli::run_cli;
use crate::snapshots::take_snapshot;
use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually, read_guest_disk, tiny_request};

const MAC: &str = "bc:24:11:00:00:07";

/// Creates a stopped UEFI instance with a TPM, whose first disk has data in two grain tables of a VMDK.
async fn create(agent: &TestAgent) -> Uuid {
    let mut body = CreateInstance {
        start: false,
        ..tiny_request("shop")
    };
    let hardware = json!({
        "firmware": "secure_boot", "tpm": true, "cd_drives": [{}],
        "disks": [{}, {"bus": "scsi"}], "nics": [{"mac": MAC}],
    });
    body.spec.image.clear();
    body.spec.disks = vec![DiskSpec::new(Mib(40)), DiskSpec::new(Mib(1))];
    body.spec.hardware = Some(serde_json::from_value(hardware).unwrap());
    let id = Uuid::now_v7();
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;
    write_to_disk(agent, id, 100, b"first");
    write_to_disk(agent, id, (34 << 20) - 3, b"across two grains");
    id
}

fn write_to_disk(agent: &TestAgent, id: Uuid, offset: u64, bytes: &[u8]) {
    let top = Disk::in_dir(&agent.state_dir().join(format!("instances/{id}")), 0)
        .top()
        .unwrap();
    fs::File::options()
        .write(true)
        .open(top.path)
        .unwrap()
        .write_all_at(bytes, offset)
        .unwrap();
}

/// Runs a program in `dir`, and returns its output.
fn run(dir: &Path, command_line: &[&str]) -> String {
    let output = Command::new(command_line[0])
        .args(&command_line[1..])
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(output.status.success(), "{command_line:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn assert_disk(dir: &Path, name: &str, format: &str, expected: &[u8]) {
    run(dir, &["qemu-img", "check", "-f", format, name]);
    run(
        dir,
        &[
            "qemu-img",
            "convert",
            "-f",
            format,
            "-O",
            "raw",
            name,
            "converted.raw",
        ],
    );
    let is_equal = fs::read(dir.join("converted.raw")).unwrap() == expected;
    assert!(is_equal, "{name} differs from the guest's disk");
}

async fn export(agent: &TestAgent, dir: &Path, options: &[&str]) -> (bool, String, String) {
    let arguments = ["instance", "export", "shop", "--to", dir.to_str().unwrap()];
    run_cli(agent, &[arguments.as_slice(), options].concat()).await
}

async fn wait_until_host_has_no_export(agent: &TestAgent) {
    eventually("the host has deleted the files", DEFAULT_TIMEOUT, async || {
        let mut entries = fs::read_dir(agent.state_dir().join("exports"))
            .into_iter()
            .flatten();
        entries.next().is_none().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ova_of_a_snapshot_has_its_disks_and_a_matching_manifest() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let id = create(&agent).await;
    take_snapshot(&agent, id, "before").await;
    let expected = read_guest_disk(&agent, id);
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    run(
        &agent.state_dir().join(format!("instances/{id}")),
        &["qemu-io", "-c", "write 0 4k", "disk.qcow2"],
    );

    let (succeeded, _, stderr) = export(&agent, dir, &["--format", "ova", "--snapshot", "before"]).await;
    assert!(succeeded && stderr.contains("no TPM state"), "{stderr}");
    assert_eq!(
        run(dir, &["tar", "-xvf", "shop.ova"]),
        "shop.ovf\nshop.mf\nshop-disk1.vmdk\nshop-disk2.vmdk\n"
    );
    let digests = ovf::read_manifest(&fs::read(dir.join("shop.mf")).unwrap()).unwrap();
    assert_eq!(digests.len(), 3);
    for digest in digests {
        let actual = Sha256::digest(fs::read(dir.join(&digest.name)).unwrap());
        assert_eq!(
            host_runner_compute::host::hex(&actual),
            digest.hex,
            "{}",
            digest.name
        );
    }
    assert_disk(dir, "shop-disk1.vmdk", "vmdk", &expected);
    assert_disk(dir, "shop-disk2.vmdk", "vmdk", &vec![0; 1 << 20]);
    let spec = ovf::read(&fs::read(dir.join("shop.ovf")).unwrap(), "")
        .unwrap()
        .remove(0)
        .spec;
    assert_eq!(
        (spec.hardware().smbios_uuid, spec.hardware().nic(0).mac.as_deref()),
        (Some(id), Some(MAC))
    );
    wait_until_host_has_no_export(&agent).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn libvirt_export_has_the_firmware_state_and_replaces_no_file() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let id = create(&agent).await;
    let instance_dir = agent.state_dir().join(format!("instances/{id}"));
    fs::create_dir_all(instance_dir.join("tpm")).unwrap();
    // The state starts with swtpm's header, which ends with its length.
    let tpm_state = b"\x02\x01\0\x0a\0\0\0\0\0\x10sealed";
    fs::write(instance_dir.join("tpm/tpm2-00.permall"), tpm_state).unwrap();
    fs::write(instance_dir.join("uefi-variables.raw"), "variables").unwrap();
    // More than one chunk of the download, in an overlay above a hole.
    take_snapshot(&agent, id, "base").await;
    run(
        &instance_dir,
        &["qemu-io", "-c", "write -P 7 8200k 5M", "disk.qcow2"],
    );
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();

    let (succeeded, stdout, stderr) = export(&agent, dir, &["--format", "libvirt"]).await;
    assert!(succeeded, "{stderr}");
    assert_eq!(
        (stdout.lines().count(), fs::read_dir(dir).unwrap().count()),
        (5, 5),
        "{stdout}"
    );
    assert_disk(dir, "shop-disk1.qcow2", "qcow2", &read_guest_disk(&agent, id));
    assert_eq!(fs::read(dir.join("shop-vars.fd")).unwrap(), b"variables");
    assert_eq!(fs::read(dir.join("tpm2-00.permall")).unwrap(), tpm_state);
    assert_eq!(
        dir.join("tpm2-00.permall")
            .metadata()
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    run(dir, &["virt-xml-validate", "shop.xml", "domain"]);
    let spec = libvirt::read(&fs::read(dir.join("shop.xml")).unwrap(), "")
        .unwrap()
        .spec;
    assert_eq!(
        (spec.hardware().firmware, spec.hardware().nic(0).mac.as_deref()),
        (Some(Firmware::SecureBoot), Some(MAC))
    );

    fs::write(dir.join("shop-vars.fd"), "mine").unwrap();
    let (succeeded, _, stderr) = export(&agent, dir, &["--format", "libvirt"]).await;
    assert!(!succeeded && stderr.contains("already exists"), "{stderr}");
    assert_eq!(fs::read(dir.join("shop-vars.fd")).unwrap(), b"mine");
    wait_until_host_has_no_export(&agent).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn export_can_be_cancelled_and_fails_if_the_disk_changes() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let id = create(&agent).await;
    // Each byte makes the export read the megabytes after it, which outlasts the test.
    let disk = Disk::in_dir(&agent.state_dir().join(format!("instances/{id}")), 0);
    disk.grow(64 << 30).unwrap();
    let file = fs::File::options()
        .write(true)
        .open(disk.top().unwrap().path)
        .unwrap();
    for offset in (0..64_u64 << 30).step_by(8 << 20) {
        file.write_all_at(&[1], offset).unwrap();
    }
    let start = async |export: Uuid| {
        agent
            .call(
                Method::PUT,
                &format!("/v1/instances/{id}/exports/{export}"),
                r#"{"format": "ova"}"#,
            )
            .await
    };
    let first = Uuid::now_v7();
    let task = start(first)
        .await
        .expect::<InstanceExport>(StatusCode::ACCEPTED)
        .task;
    assert_eq!(
        start(first)
            .await
            .expect::<InstanceExport>(StatusCode::ACCEPTED)
            .task
            .id,
        task.id
    );
    start(Uuid::now_v7())
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::ExportFailed);
    assert_eq!(agent.delete_task(task.id).await.status, StatusCode::NO_CONTENT);
    agent
        .wait_for_task(TaskKind::VmExport, TaskState::Cancelled)
        .await;

    start(Uuid::now_v7())
        .await
        .expect::<InstanceExport>(StatusCode::ACCEPTED);
    write_to_disk(&agent, id, 0, b"written by a started guest");
    let failed = agent.wait_for_task(TaskKind::VmExport, TaskState::Failed).await;
    assert!(failed.error.unwrap().message.contains("started or changed"));
    wait_until_host_has_no_export(&agent).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_export_writes_no_disk_and_only_a_stored_one_outlasts_a_change() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let id = create(&agent).await;
    let folder = tempfile::tempdir().unwrap();

    for is_direct in [true, false] {
        let path = format!("/v1/instances/{id}/exports/{}", Uuid::now_v7());
        let request = json!({"format": "libvirt", "direct": is_direct}).to_string();
        let started = agent.call(Method::PUT, &path, request).await;
        started.expect::<InstanceExport>(StatusCode::ACCEPTED);
        eventually("the export is ready", DEFAULT_TIMEOUT, async || {
            let export: InstanceExport = agent.get(&path).await;
            (export.task.state == TaskState::Succeeded).then_some(())
        })
        .await;

        let expected = read_guest_disk(&agent, id);
        let content = format!("{path}/content?file=shop-disk1.qcow2&at=0");
        let download = async || agent.call(Method::GET, &content, "").await;
        let before = download().await;
        fs::write(folder.path().join("disk"), &before.body).unwrap();
        assert_disk(folder.path(), "disk", "qcow2", &expected);

        write_to_disk(&agent, id, 0, path.as_bytes());
        let after = download().await;
        if is_direct {
            assert_eq!(
                run(&agent.state_dir(), &["find", "exports", "-name", "*.qcow2"]),
                ""
            );
            after.expect_error(StatusCode::CONFLICT, ErrorCode::ExportFailed);
        } else {
            assert!(after.body == before.body);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kernel_image_is_exported_only_for_libvirt_and_only_while_stopped() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = agent.create_stopped("shop").await;
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let (succeeded, _, stderr) = export(&agent, dir, &["--format", "ova"]).await;
    assert!(!succeeded && stderr.contains("export it for libvirt"), "{stderr}");
    assert_eq!(fs::read_dir(dir).unwrap().count(), 0);

    let (succeeded, _, stderr) = export(
        &agent,
        dir,
        &["--format", "libvirt", "--libvirt-dir", "/srv/vms/"],
    )
    .await;
    assert!(succeeded, "{stderr}");
    assert!(dir.join("shop.kernel").exists());
    assert!(
        fs::read_to_string(dir.join("shop.xml"))
            .unwrap()
            .contains("<kernel>/srv/vms/shop.kernel</kernel>")
    );
    run(dir, &["virt-xml-validate", "shop.xml", "domain"]);

    agent.start_instance(id).await;
    let path = format!("/v1/instances/{id}/exports/{}", Uuid::now_v7());
    let response = agent.call(Method::PUT, &path, r#"{"format": "libvirt"}"#).await;
    response.expect_error(StatusCode::CONFLICT, ErrorCode::WrongState);
}

#[tokio::test(flavor = "multi_thread")]
async fn detached_disk_is_a_separate_file_and_a_deleted_one_is_left_out() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let id = create(&agent).await;
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    succeed(&agent, "hardware set shop disks.0.detached=true").await;

    for format in ["libvirt", "ova"] {
        let (is_ok, _, notices) = export(&agent, dir, &["--format", format]).await;
        assert!(is_ok && notices.contains("detached disks"), "{notices}");
    }
    run(
        dir,
        &["qemu-img", "compare", "shop-disk1.qcow2", "shop-disk1.vmdk"],
    );
    let domain = fs::read_to_string(dir.join("shop.xml")).unwrap();
    for definition in [domain, run(dir, &["tar", "-xOf", "shop.ova", "shop.ovf"])] {
        assert!(
            definition.contains("shop-disk2") && !definition.contains("shop-disk1"),
            "{definition}"
        );
    }

    succeed(&agent, "hardware delete-disk shop --disk 0 --yes").await;
    take_snapshot(&agent, id, "after").await;
    let dir = tempfile::tempdir().unwrap();
    assert!(export(&agent, dir.path(), &["--format", "libvirt"]).await.0);
    assert_eq!(run(dir.path(), &["ls"]), "shop-disk2.qcow2\nshop.xml\n");
}
