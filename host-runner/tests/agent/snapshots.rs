//! Instance snapshots with real guests: disk and memory snapshots, rollback and cloning.

use std::collections::{BTreeSet, VecDeque};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use api::{
    CloneInstance, Consistency, DiskSnapshot, DiskSpec, ErrorCode, Instance, Mib, RunState, StopInstance,
};
use hyper::{Method, StatusCode};
use serde_json::json;
use uuid::Uuid;

use crate::console::Console;
use crate::support::{
    AgentOptions, ApiResponse, BOOT_TIMEOUT, DEFAULT_TIMEOUT, TestAgent, eventually, tiny_request,
};

/// Boots a guest with a persistent disk and logs in.
pub async fn boot_with_disk(agent: &TestAgent, name: &str) -> (Uuid, Console) {
    boot_with_disks(agent, name, vec![DiskSpec::new(Mib(64))]).await
}

async fn boot_with_disks(agent: &TestAgent, name: &str, disks: Vec<DiskSpec>) -> (Uuid, Console) {
    let id = Uuid::now_v7();
    let mut body = tiny_request(name);
    body.spec.disks = disks;
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_until_ready(id).await;
    (id, Console::open_shell(agent, id).await)
}

pub async fn call_snapshot_api(
    agent: &TestAgent,
    method: Method,
    id: Uuid,
    snapshot: Uuid,
    action: &str,
    body: &str,
) -> ApiResponse {
    let path = format!("/v1/instances/{id}/snapshots/{snapshot}{action}");
    agent.call(method, &path, body.to_owned()).await
}

/// Takes a disk snapshot and waits until it is complete.
pub async fn take_snapshot(agent: &TestAgent, id: Uuid, name: &str) -> DiskSnapshot {
    take_snapshot_with(agent, id, json!({ "name": name })).await
}

pub async fn take_snapshot_with(agent: &TestAgent, id: Uuid, body: serde_json::Value) -> DiskSnapshot {
    let (snapshot, body) = (Uuid::now_v7(), body.to_string());
    // The request is idempotent: sending it twice creates one snapshot.
    for _ in 0..2 {
        let response = call_snapshot_api(agent, Method::PUT, id, snapshot, "", &body).await;
        response.expect::<Instance>(StatusCode::ACCEPTED);
    }
    eventually("the snapshot is taken", DEFAULT_TIMEOUT, async || {
        let snapshots = agent.instance(id).await.snapshots;
        let taken = snapshots.into_iter().find(|candidate| candidate.id == snapshot)?;
        assert_eq!(taken.failure, None);
        taken.consistency.is_some().then_some(taken)
    })
    .await
}

pub async fn roll_back(agent: &TestAgent, id: Uuid, snapshot: &DiskSnapshot) {
    let before = agent.instance(id).await.started_at;
    let response = call_snapshot_api(agent, Method::POST, id, snapshot.id, "/revert", "").await;
    response.expect::<Instance>(StatusCode::ACCEPTED);
    if before.is_some() {
        eventually("the guest has restarted", BOOT_TIMEOUT, async || {
            let started_at = agent.instance(id).await.started_at;
            (started_at.is_some() && started_at != before).then_some(())
        })
        .await;
        agent.wait_until_ready(id).await;
    }
}

/// Logs in to a freshly booted guest and returns the contents of `/data/note`.
async fn read_note(agent: &TestAgent, id: Uuid) -> String {
    let mut console = Console::open_shell(agent, id).await;
    console.run("cat /data/note").await
}

/// Returns the number of the instance's disk files that any process has open, including deleted ones.
fn count_open_disk_files(agent: &TestAgent, id: Uuid) -> usize {
    let instance_dir = agent.state_dir().join("instances").join(id.to_string());
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let descriptors = processes.filter_map(|process| std::fs::read_dir(process.path().join("fd")).ok());
    let is_disk_file = |path: PathBuf| {
        let name = path
            .strip_prefix(&instance_dir)
            .ok()
            .and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with("disk") || name.starts_with("layer-"))
    };
    let inodes: BTreeSet<u64> = descriptors
        .flatten()
        .flatten()
        .filter(|descriptor| std::fs::read_link(descriptor.path()).is_ok_and(is_disk_file))
        .filter_map(|descriptor| Some(std::fs::metadata(descriptor.path()).ok()?.ino()))
        .collect();
    inodes.len()
}

/// Takes and deletes snapshots of a writing guest, as backups, replication and snapshot schedules do for as
/// long as it runs. Checks that its open chain stays short and its data intact.
async fn check_snapshot_rotation(disks: Vec<DiskSpec>, rounds: usize) {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let disk_count = disks.len();
    let (id, mut console) = boot_with_disks(&agent, "server", disks).await;
    let mut retained = VecDeque::new();
    for round in 1..=rounds {
        console
            .run(&format!("echo {round} >/data/round-{round}; sync"))
            .await;
        retained.push_back(take_snapshot(&agent, id, &format!("round-{round}")).await);
        if retained.len() > 2 {
            let oldest = retained.pop_front().unwrap();
            let deleted = call_snapshot_api(&agent, Method::DELETE, id, oldest.id, "", "").await;
            deleted.expect::<Instance>(StatusCode::ACCEPTED);
        }
    }
    let open_files = count_open_disk_files(&agent, id);
    assert!(
        (3..=16 * disk_count).contains(&open_files),
        "{open_files} disk files are open"
    );

    let sum_rounds = "echo 3 >/proc/sys/vm/drop_caches; echo sum=$(($(cat /data/round-* | tr '\\n' +)0))";
    let expected = format!("sum={}", (1..=rounds).sum::<usize>());
    let while_running = console.run(sum_rounds).await;
    assert!(while_running.contains(&expected), "{while_running}");
    roll_back(&agent, id, retained.back().unwrap()).await;
    let after_rollback = Console::open_shell(&agent, id).await.run(sum_rounds).await;
    assert!(after_rollback.contains(&expected), "{after_rollback}");
}

/// Each request interrupts compaction, which therefore never reaches the last disk by itself.
#[tokio::test]
async fn snapshots_that_outpace_compaction_never_run_out_of_layers() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = Uuid::now_v7();
    let mut request = tiny_request("busy");
    request.start = false;
    request.spec.disks = vec![DiskSpec::new(Mib(64)); 4];
    agent
        .create(id, &request)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;

    // Five requests are under way at any time, so that the worker is never idle.
    let rotate = async |lane: usize| {
        for round in 0..8 {
            let snapshot = take_snapshot(&agent, id, &format!("lane-{lane}-{round}")).await;
            let deleted = call_snapshot_api(&agent, Method::DELETE, id, snapshot.id, "", "").await;
            deleted.expect::<Instance>(StatusCode::ACCEPTED);
        }
    };
    futures::future::join_all((0..5).map(rotate)).await;
}

#[tokio::test]
async fn clone_starts_from_snapshot_and_outlives_its_source() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let (id, mut console) = boot_with_disk(&agent, "original").await;
    console.run("echo common past >/data/note; sync").await;
    let snapshot = take_snapshot(&agent, id, "now").await;
    console.run("echo its own way >/data/note; sync").await;

    let clone = CloneInstance {
        id: Uuid::now_v7(),
        name: "copy".into(),
        start: false,
    };
    let body = serde_json::to_string(&clone).unwrap();
    let created = call_snapshot_api(&agent, Method::POST, id, snapshot.id, "/clone", &body).await;
    let created: Instance = created.expect(StatusCode::CREATED);
    assert_eq!((&*created.spec.name, created.snapshots.len()), ("copy", 0));
    let repeated = call_snapshot_api(&agent, Method::POST, id, snapshot.id, "/clone", &body).await;
    repeated.expect::<Instance>(StatusCode::OK);

    agent.delete(id).await.expect::<Instance>(StatusCode::ACCEPTED);
    agent.wait_until_deleted(id).await;
    let purged = agent
        .call(Method::DELETE, &format!("/v1/deleted-instances/{id}"), "")
        .await;
    assert_eq!(purged.status, StatusCode::NO_CONTENT);
    agent.wait_for_state(clone.id, RunState::Stopped).await;
    agent.start_instance(clone.id).await;
    agent.wait_until_ready(clone.id).await;
    let note = read_note(&agent, clone.id).await;
    assert!(note.contains("common past"), "{note}");
}

#[tokio::test]
async fn invalid_snapshot_requests_are_rejected_with_reason() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = agent.create_stopped("still").await;
    let (snapshot, valid_body) = (Uuid::now_v7(), r#"{"name": "x"}"#);
    let response = call_snapshot_api(&agent, Method::PUT, id, snapshot, "", valid_body).await;
    let error = response.expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    assert!(error.message.contains("no persistent disk"), "{error}");
    for (method, action) in [(Method::POST, "/revert"), (Method::POST, "/clone")] {
        let body = if action == "/clone" {
            json!({ "id": Uuid::now_v7(), "name": "copy" }).to_string()
        } else {
            String::new()
        };
        let response = call_snapshot_api(&agent, method, id, snapshot, action, &body).await;
        response.expect_error(StatusCode::NOT_FOUND, ErrorCode::SnapshotNotFound);
    }
    for name in ["", "two\nlines", &"x".repeat(101)] {
        let body = json!({ "name": name }).to_string();
        let response = call_snapshot_api(&agent, Method::PUT, id, snapshot, "", &body).await;
        response.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::InvalidName);
    }
}

#[tokio::test]
async fn snapshots_of_stopped_instance_survive_agent_crash() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = Uuid::now_v7();
    let mut body = tiny_request("resting");
    (body.start, body.spec.disks) = (false, vec![DiskSpec::new(Mib(8))]);
    let created = agent.create(id, &body).await;
    created.expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;
    let instance_dir = agent.state_dir().join("instances").join(id.to_string());
    std::fs::write(instance_dir.join("disk.raw"), vec![7; 8 << 20]).unwrap();
    let snapshot = take_snapshot(&agent, id, "sevens").await;
    assert_eq!(snapshot.consistency, Some(Consistency::AtRest));
    assert!(
        !instance_dir.join("disk.raw").exists(),
        "the immutable layer must be renamed, or an older agent would write to it"
    );

    agent.sigkill();
    agent.launch().await;
    assert_eq!(
        agent.instance(id).await.snapshots,
        std::slice::from_ref(&snapshot)
    );
    for (method, target, action, body) in [
        (Method::PUT, Uuid::now_v7(), "", r#"{"name": "sevens"}"#),
        (Method::POST, snapshot.id, "/revert", r#"{"save_as": "sevens"}"#),
    ] {
        let namesake = call_snapshot_api(&agent, method, id, target, action, body).await;
        namesake.expect_error(StatusCode::CONFLICT, ErrorCode::NameTaken);
    }

    body.generation += 1;
    body.spec.disks.push(DiskSpec::new(Mib(8)));
    let with_second_disk = agent.create(id, &body).await.expect::<Instance>(StatusCode::OK);
    assert_eq!(with_second_disk.snapshots[0].added_disks, [1]);

    roll_back(&agent, id, &snapshot).await;
    // Take the maximum number of snapshots; one more is rejected.
    for number in 1..api::DISK_SNAPSHOTS_MAX {
        take_snapshot(&agent, id, &number.to_string()).await;
    }
    let one_more = call_snapshot_api(&agent, Method::PUT, id, Uuid::now_v7(), "", r#"{"name": "x"}"#).await;
    let error = one_more.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
    assert!(error.message.contains("12 snapshots"), "{error}");

    // The reserve has room for one more state. After that, a rollback needs the request to discard it.
    for (body, status) in [
        (r#"{"save_as": "x"}"#, StatusCode::UNPROCESSABLE_ENTITY),
        (r#"{"save_as": "x", "discard": true}"#, StatusCode::BAD_REQUEST),
        ("", StatusCode::ACCEPTED),
    ] {
        let response = call_snapshot_api(&agent, Method::POST, id, snapshot.id, "/revert", body).await;
        assert_eq!(response.status, status, "{body}");
    }
    eventually("a further rollback is refused", DEFAULT_TIMEOUT, async || {
        let response = call_snapshot_api(&agent, Method::POST, id, snapshot.id, "/revert", "").await;
        (response.status == StatusCode::UNPROCESSABLE_ENTITY).then_some(())
    })
    .await;
    let discarded = call_snapshot_api(
        &agent,
        Method::POST,
        id,
        snapshot.id,
        "/revert",
        r#"{"discard": true}"#,
    )
    .await;
    let snapshots = discarded.expect::<Instance>(StatusCode::ACCEPTED).snapshots;
    assert_eq!(snapshots.iter().filter(|snapshot| snapshot.safety).count(), 2);
}

#[tokio::test]
async fn start_waits_for_a_rollback_behind_a_failing_deletion() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let (id, mut console) = boot_with_disk(&agent, "notes").await;
    console.run("echo kept >/data/note; sync").await;
    let target = take_snapshot(&agent, id, "target").await;
    console.run("echo discarded >/data/note; sync").await;
    let stuck = take_snapshot(&agent, id, "stuck").await;

    // A directory in place of its memory file keeps the snapshot from being deleted.
    let instance_dir = agent.state_dir().join("instances").join(id.to_string());
    let obstacle = instance_dir.join(format!("memory-{}", stuck.id));
    std::fs::create_dir(&obstacle).unwrap();
    let deleted = call_snapshot_api(&agent, Method::DELETE, id, stuck.id, "", "").await;
    deleted.expect::<Instance>(StatusCode::ACCEPTED);

    let discard = r#"{"discard": true}"#;
    let reverted = call_snapshot_api(&agent, Method::POST, id, target.id, "/revert", discard).await;
    reverted.expect::<Instance>(StatusCode::ACCEPTED);
    eventually("the start waits for the deletion", DEFAULT_TIMEOUT, async || {
        let failure = agent.instance(id).await.failure?;
        failure.message.contains("will start as soon as").then_some(())
    })
    .await;

    std::fs::remove_dir(&obstacle).unwrap();
    agent.wait_until_ready(id).await;
    assert!(read_note(&agent, id).await.contains("kept"));
}

mod long {
    use super::*;

    /// A rate limit puts a filter node above the disk's layers.
    #[tokio::test]
    async fn guest_with_a_throttled_and_a_plain_disk_survives_many_snapshots() {
        let mut throttled = DiskSpec::new(Mib(64));
        throttled.limit.mib_per_second = Some(100);
        check_snapshot_rotation(vec![throttled, DiskSpec::new(Mib(64))], 120).await;
    }

    /// After a snapshot, a write to part of a qcow2 cluster must preserve the rest of the cluster from the
    /// backing layer.
    #[tokio::test]
    async fn partial_cluster_writes_preserve_data_from_backing_layer() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let (id, _console) = boot_with_disk(&agent, "mixer").await;
        take_snapshot(&agent, id, "first").await;
        // After this restart, the guest is launched with a disk that already has several layers.
        agent.stop_instance(id, &StopInstance::graceful()).await;
        agent.start_instance(id).await;
        agent.wait_until_ready(id).await;
        let mut console = Console::open_shell(&agent, id).await;
        console
            .run("dd if=/dev/urandom of=/data/mixed bs=64k count=64 2>/dev/null; sync")
            .await;
        take_snapshot(&agent, id, "second").await;
        let write = "for at in $(seq 0 4 1020); do dd if=/dev/urandom of=/data/mixed bs=4k count=1 seek=$at conv=notrunc 2>/dev/null; done; \
                     sync; echo 3 >/proc/sys/vm/drop_caches; md5sum </data/mixed | cut -c1-32";
        let parse_checksum = |output: &str| -> String {
            let words = output.split_whitespace().rev();
            let mut checksums = words.filter(|word| word.len() == 32);
            checksums.next().expect("the output has no checksum").to_owned()
        };
        let written = parse_checksum(&console.run(write).await);
        let third = take_snapshot(&agent, id, "third").await;
        roll_back(&agent, id, &third).await;
        let mut console = Console::open_shell(&agent, id).await;
        assert_eq!(
            parse_checksum(&console.run("md5sum </data/mixed | cut -c1-32").await),
            written
        );
    }

    #[tokio::test]
    async fn rotating_snapshots_keep_the_open_chain_short_and_the_data_intact() {
        check_snapshot_rotation(vec![DiskSpec::new(Mib(64))], 24).await;
    }

    #[tokio::test]
    async fn running_guest_can_be_snapshotted_and_rolled_back() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let (id, mut console) = boot_with_disk(&agent, "traveller").await;
        let mut snapshots = Vec::new();
        for word in ["first", "second"] {
            // Without `sync`: Tiny Linux keeps no writes in its cache.
            console.run(&format!("echo {word} moment >/data/note")).await;
            snapshots.push(take_snapshot(&agent, id, word).await);
            assert_eq!(snapshots.last().unwrap().consistency, Some(Consistency::PowerCut));
        }
        let written = console
            .run("echo a third moment >/data/note; cat /data/note")
            .await;
        assert!(
            written.contains("a third moment"),
            "the disk should remain writable: {written}"
        );
        // Writes since the last snapshot survive a restart.
        agent.stop_instance(id, &StopInstance::graceful()).await;
        agent.start_instance(id).await;
        agent.wait_until_ready(id).await;
        assert!(read_note(&agent, id).await.contains("a third moment"));

        // Roll back to the older snapshot, undo that, and go to the newer one.
        roll_back(&agent, id, &snapshots[0]).await;
        assert!(read_note(&agent, id).await.contains("first moment"));
        let kept = agent.instance(id).await.snapshots.pop().unwrap();
        for (snapshot, word) in [(&kept, "a third moment"), (&snapshots[1], "second moment")] {
            roll_back(&agent, id, snapshot).await;
            let note = read_note(&agent, id).await;
            assert!(note.contains(word), "{note}");
        }

        for snapshot in agent.instance(id).await.snapshots {
            let deleted = call_snapshot_api(&agent, Method::DELETE, id, snapshot.id, "", "").await;
            deleted.expect::<Instance>(StatusCode::ACCEPTED);
        }
        agent.stop_instance(id, &StopInstance::graceful()).await;
        let instance_dir = agent.state_dir().join("instances").join(id.to_string());
        eventually(
            "the disk layers are merged into one file",
            DEFAULT_TIMEOUT,
            async || {
                let names = std::fs::read_dir(&instance_dir).unwrap();
                let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
                let disks: Vec<String> = names
                    .filter(|name| ["disk", "layer"].iter().any(|kind| name.starts_with(kind)))
                    .collect();
                (disks == ["disk.raw"]).then_some(())
            },
        )
        .await;
        agent.start_instance(id).await;
        agent.wait_until_ready(id).await;
        assert!(read_note(&agent, id).await.contains("second moment"));
    }

    /// Otherwise a power cut just after the start would load the same memory over newer disks.
    #[tokio::test]
    async fn guest_runs_from_saved_memory_only_once_that_is_recorded_as_spent() {
        let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let (id, mut console) = boot_with_disk(&agent, "thinker").await;
        console.run("echo in mind >/thought").await;
        let snapshot = take_snapshot_with(&agent, id, json!({ "name": "then", "memory": true })).await;
        drop(console);

        let hold = "CREATE TRIGGER hold BEFORE UPDATE ON instances \
                    WHEN json_extract(OLD.intent, '$.remember') IS NOT NULL \
                    AND json_extract(NEW.intent, '$.remember') IS NULL \
                    BEGIN SELECT RAISE(ABORT, 'held'); END";
        agent.execute_sql(hold).await;
        let log_start = agent.log().len();
        let response = call_snapshot_api(&agent, Method::POST, id, snapshot.id, "/revert", "").await;
        response.expect::<Instance>(StatusCode::ACCEPTED);
        let log = eventually("the record is held", BOOT_TIMEOUT, async || {
            let log = agent.log().split_off(log_start);
            log.contains("reconcile step failed").then_some(log)
        });
        let log = log.await;
        assert!(!log.contains("resumed the guest"), "{log}");

        // An agent that dies between the record and the start leaves a paused guest, which the next one resumes.
        agent.sigkill();
        agent.execute_sql("DROP TRIGGER hold").await;
        let spend = "UPDATE instances SET intent = json_remove(intent, '$.remember')";
        agent.execute_sql(spend).await;
        agent.launch().await;

        agent.wait_until_ready(id).await;
        let mut console = Console::open_shell(&agent, id).await;
        assert!(console.run("cat /thought").await.contains("in mind"));
    }

    #[tokio::test]
    async fn memory_snapshot_can_be_resumed_repeatedly() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let (id, mut console) = boot_with_disk(&agent, "thinker").await;
        // `/thought` exists only in memory, so it would not survive a boot.
        let output = console
            .run("echo in mind >/thought; echo on paper >/data/note; sync")
            .await;
        let snapshot = take_snapshot_with(&agent, id, json!({ "name": "then", "memory": true })).await;
        assert!(snapshot.memory_mib > Some(Mib::ZERO), "{snapshot:?}: {output}");
        let second = take_snapshot_with(&agent, id, json!({ "name": "again", "memory": true })).await;
        assert!(second.memory_mib > Some(Mib::ZERO), "{second:?}");
        assert!(
            console.run("cat /thought").await.contains("in mind"),
            "the guest should keep running"
        );
        for _ in 0..2 {
            let mut console = Console::open_shell(&agent, id).await;
            let contents = console.run("cat /thought /data/note").await;
            assert!(
                contents.contains("in mind") && contents.contains("on paper"),
                "{contents}"
            );
            console.run("rm /thought; echo burnt >/data/note; sync").await;
            roll_back(&agent, id, &snapshot).await;
        }
        // If the memory file is missing, the rollback fails with a remedy, and the next start boots from the
        // snapshot's disk.
        let instance_dir = agent.state_dir().join("instances").join(id.to_string());
        std::fs::remove_file(instance_dir.join(format!("memory-{}", snapshot.id))).unwrap();
        let response = call_snapshot_api(&agent, Method::POST, id, snapshot.id, "/revert", "").await;
        response.expect::<Instance>(StatusCode::ACCEPTED);
        agent.wait_for_state(id, RunState::Failed).await;
        let failure = agent.instance(id).await.failure.unwrap();
        assert!(failure.message.contains("start it again"), "{failure:?}");
        agent.start_instance(id).await;
        agent.wait_until_ready(id).await;
        assert!(read_note(&agent, id).await.contains("on paper"));
    }
}
