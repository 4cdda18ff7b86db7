//! The commands for instances, snapshots, the recycle bin, images, backups and services, on one host.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use api::{BackupInfo, BackupJobSet, BackupStatus, DeletedInstance, Image, Instance, Mib, RunState, Service};
use serde::de::DeserializeOwned;

use crate::support::{AgentOptions, BOOT_TIMEOUT, TestAgent, eventually};

pub const USAGE: i32 = 2;
pub const NOT_FOUND: i32 = 4;
pub const REFUSED: i32 = 5;

/// Runs a command line, whose words are separated by spaces. Returns its exit status, stdout and stderr.
async fn run(agent: &TestAgent, line: &str) -> (i32, String, String) {
    let words: Vec<&str> = line.split(' ').collect();
    let mut command = tokio::process::Command::from(agent.command(&words));
    command.env("HOST_RUNNER_DETAILED_EXIT_STATUS", "1");
    let output = command.output().await.expect("cannot run host-runner");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let status = output.status.code().expect("host-runner was killed");
    (status, text(&output.stdout), text(&output.stderr))
}

pub async fn succeed(agent: &TestAgent, line: &str) -> String {
    let (status, stdout, stderr) = run(agent, line).await;
    assert_eq!(status, 0, "{line}: {stderr}\n{}", agent.log());
    stdout
}

pub async fn json<T: DeserializeOwned>(agent: &TestAgent, line: &str) -> T {
    serde_json::from_str(&succeed(agent, &format!("{line} --json")).await).expect(line)
}

pub async fn fail(agent: &TestAgent, line: &str, expected_status: i32, expected_text: &str) {
    let (status, _, stderr) = run(agent, line).await;
    assert_eq!(status, expected_status, "{line}: {stderr}");
    assert!(stderr.contains(expected_text), "{line}: {stderr}");
}

/// Starts an agent with a stopped instance `web`, whose image is a disk with only a boot sector.
pub async fn agent_with_instance() -> TestAgent {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let disk = crate::boot_loader::create_disk();
    // Three chunks, of which the last is short.
    let file = std::fs::File::options().write(true).open(&disk);
    file.and_then(|file| file.set_len(5 << 20))
        .expect("cannot grow the disk");
    let image: Image = json(
        &agent,
        &format!("image upload boot {} --timeout 60", disk.display()),
    )
    .await;
    assert_eq!(image.disk_min_mib, Mib(5));
    succeed(
        &agent,
        "instance create web --image boot --disk 8 --port 80 --stopped",
    )
    .await;
    succeed(&agent, "instance wait web --until stopped --timeout 60").await;
    agent
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_change_only_as_requested() {
    let agent = agent_with_instance().await;
    let before: Instance = json(&agent, "instance show web").await;
    for line in [
        "instance edit web --memory 320MiB --grow-disk 0=12 --add-disk 4 --note shop",
        "instance port add web 18443:443 --open",
        "instance port add web 53/udp",
        "instance port remove web 80",
        "instance rename web shop",
    ] {
        succeed(&agent, line).await;
    }
    let after = agent.instance(before.id).await;
    let spec = &after.spec;
    assert_eq!((&*spec.name, spec.memory_mib, spec.vcpus), ("shop", Mib(320), 1));
    assert_eq!(
        spec.disks.iter().map(|disk| disk.size_mib.0).collect::<Vec<_>>(),
        [12, 4]
    );
    let ports = succeed(&agent, "instance port list shop").await;
    let ports: Vec<&str> = ports.lines().skip(1).flat_map(str::split_whitespace).collect();
    assert_eq!(
        ports.join(" "),
        "443/tcp 18443 - network (LAN) 53/udp - - 127.0.0.1 (host)"
    );
    assert!(!after.wanted_running);
    let hardware: serde_json::Value = json(&agent, "hardware show shop").await;
    assert_eq!(hardware["current"]["memory_mib"], 320);
    fail(&agent, "instance edit shop", USAGE, "--memory").await;
    fail(
        &agent,
        "instance edit shop --grow-disk 2=16",
        USAGE,
        "has no disk 2",
    )
    .await;
    fail(&agent, "instance port remove shop 53", USAGE, "is not forwarded").await;
    fail(&agent, "instance ssh shop", REFUSED, "not running").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn running_instance_restarts_only_on_request_and_survives_a_refused_change() {
    let agent = agent_with_instance().await;
    succeed(&agent, "instance start web").await;
    let before: Instance = json(&agent, "instance show web").await;
    fail(&agent, "instance edit web --memory 320", REFUSED, "--restart").await;
    let after: Instance = json(&agent, "instance edit web --note live").await;
    assert_eq!(
        (after.state, after.started_at),
        (RunState::Running, before.started_at)
    );
    // The guest ignores its power button, so the wait ends before it has stopped.
    let (status, _, stderr) = run(&agent, "instance edit web --memory 320 --restart --timeout 0").await;
    assert_ne!(status, 0, "{stderr}");
    let after = agent.instance(before.id).await;
    assert!(after.wanted_running && after.spec.memory_mib == before.spec.memory_mib);
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_clones_and_deleted_instances_are_addressed_by_name() {
    let agent = agent_with_instance().await;
    succeed(&agent, "snapshot create web one").await;
    fail(&agent, "snapshot create web one", REFUSED, "already has").await;
    fail(&agent, "snapshot rollback web one --discard", USAGE, "--yes").await;
    fail(
        &agent,
        "snapshot delete web on --yes",
        NOT_FOUND,
        "known names include one",
    )
    .await;
    let clone: Instance = json(&agent, "instance clone web twin").await;
    assert_eq!((&*clone.spec.name, clone.wanted_running), ("twin", false));
    succeed(
        &agent,
        "image save saved --instance web --snapshot one --timeout 60",
    )
    .await;
    for option in ["--save-as two", "", "--discard --yes"] {
        succeed(&agent, format!("snapshot rollback web one {option}").trim_end()).await;
    }
    let web: Instance = json(&agent, "instance show web").await;
    let names: Vec<&str> = web.snapshots.iter().map(|snapshot| &*snapshot.name).collect();
    assert_eq!(
        names,
        ["one", "two", "before-rollback-1"],
        "the clone's snapshot is gone"
    );

    succeed(&agent, "instance delete twin --timeout 60").await;
    let restored: Instance = json(&agent, "recycle-bin restore twin --as back").await;
    assert_eq!((restored.id, &*restored.spec.name), (clone.id, "back"));
    succeed(&agent, "instance delete back --timeout 60").await;
    fail(&agent, "recycle-bin purge back", USAGE, "--yes").await;
    assert_eq!(
        json::<Vec<DeletedInstance>>(&agent, "recycle-bin list")
            .await
            .len(),
        1
    );
    succeed(&agent, "recycle-bin purge back --yes").await;
    assert_eq!(json::<Vec<DeletedInstance>>(&agent, "recycle-bin list").await, []);

    succeed(&agent, "image delete saved --yes").await;
    fail(&agent, "image delete saved --yes", NOT_FOUND, "no image saved").await;
    assert_eq!(json::<Vec<Image>>(&agent, "image list --all").await.len(), 1);
}

mod long {
    use super::*;

    fn read_key(path: &Path) -> String {
        let mode = std::fs::metadata(path).expect("no key file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        std::fs::read_to_string(path).expect("cannot read the key file")
    }

    async fn restore_and_connect_a_copy(agent: &TestAgent, source: &str) {
        succeed(
            agent,
            &format!("backup restore web --as copy {source} --timeout 120"),
        )
        .await;
        succeed(agent, "instance wait copy --until running --timeout 120").await;
        let copy: Instance = json(agent, "instance show copy").await;
        assert!(copy.spec.is_disconnected());

        succeed(agent, "instance connect copy").await;
        let copy: Instance = json(agent, "instance show copy").await;
        assert!(!copy.spec.is_disconnected());
    }

    async fn job_with_a_second_target_fails(agent: &TestAgent, dir: &Path) {
        let set = format!("backup job set hourly --to {}/other", dir.display());
        succeed(agent, &format!("{set} --group empty")).await;
        assert!(!succeed(agent, "backup job list").await.contains("will fail"));

        fail(
            agent,
            &format!("{set} --instance web"),
            REFUSED,
            "cannot back up web",
        )
        .await;
        assert!(succeed(agent, "backup job list").await.contains("will fail"));

        succeed(agent, "backup job pause hourly").await;
        fail(agent, "backup job resume hourly", REFUSED, "cannot back up web").await;
        succeed(agent, "backup job delete hourly --yes").await;
    }

    /// Replaces the key `old` in `dir` with `new`, after the job has left its backups behind in `target`.
    async fn replace_key_after_a_change_of_target(agent: &TestAgent, dir: &Path) {
        let root = dir.display();
        let set = format!("backup job set nightly --to {root}/later --instance web");
        succeed(agent, &set).await;
        succeed(agent, "backup job run nightly --timeout 120").await;

        let replace = format!("backup replace-key --yes --key-file {root}");
        fail(agent, &format!("{replace}/old"), REFUSED, "current recovery key").await;
        succeed(agent, &format!("{replace}/new")).await;

        for target in ["target", "later"] {
            let list = format!("backup list --from {root}/{target} --key-file {root}");
            assert!(succeed(agent, &format!("{list}/new")).await.contains("web"));
            let (status, ..) = run(agent, &format!("{list}/old")).await;
            assert_ne!(status, 0, "the old key still opens {target}");
        }

        // As a pool does to the repository of a host that has left it, when it replaces its own key.
        let host = agent.get::<api::HostInfo>("/v1/host").await.id;
        let password = dir.join(format!("later/millpond-backups/{host}/password.age"));
        std::fs::write(password, "for another key").unwrap();

        succeed(agent, "backup job run nightly --timeout 120").await;
        let list = format!("backup list --from {root}/later --key-file {root}/new");
        assert!(succeed(agent, &list).await.contains("web"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn backups_are_made_restored_and_read_with_a_replaced_key() {
        let agent = agent_with_instance().await;
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().display();
        let set = format!("backup job set nightly --to {root}/target --instance web");
        fail(&agent, &format!("{set} --json"), USAGE, "--key-file").await;
        // A refused job leaves its key behind, and the next attempt uses it.
        fail(
            &agent,
            &format!("{set} --key-file {root}/old --at 25:00"),
            USAGE,
            "",
        )
        .await;
        let old_key = read_key(&dir.path().join("old"));
        for _ in 0..2 {
            assert_eq!(succeed(&agent, &format!("{set} --key-file {root}/old")).await, "");
        }
        assert_eq!(read_key(&dir.path().join("old")), old_key);
        fail(
            &agent,
            &format!("{set} --key-file {root}/other"),
            REFUSED,
            "already uses",
        )
        .await;
        succeed(&agent, "backup job pause nightly").await;
        let jobs: BackupJobSet = agent.get("/v1/backup-jobs").await;
        assert!(matches!(&jobs.jobs[..], [job] if job.spec.is_paused), "{jobs:?}");
        succeed(&agent, "backup job resume nightly").await;
        job_with_a_second_target_fails(&agent, dir.path()).await;

        let results = succeed(&agent, "backup job run nightly --timeout 120").await;
        assert!(results.contains("succeeded"), "{results}");
        succeed(&agent, "backup run --timeout 120").await;
        assert!(json::<Vec<BackupInfo>>(&agent, "backup list").await.len() >= 2);
        succeed(&agent, "backup check --timeout 120").await;
        assert!(succeed(&agent, "backup status").await.contains("up to date"));
        assert!(
            succeed(&agent, "backup job history nightly")
                .await
                .contains("manual")
        );

        succeed(&agent, "backup pin web").await;
        assert!(succeed(&agent, "backup list").await.contains("pinned"));
        let newest = json::<Vec<BackupInfo>>(&agent, "backup list")
            .await
            .remove(0)
            .backup;
        fail(&agent, "backup delete web --yes", USAGE, "give a backup ID").await;
        fail(
            &agent,
            &format!("backup delete {newest} --yes"),
            REFUSED,
            "pinned",
        )
        .await;
        succeed(&agent, &format!("backup unpin {newest}")).await;
        succeed(&agent, &format!("backup delete {newest} --yes")).await;
        assert!(
            succeed(&agent, "backup expiry --manual-days 7")
                .await
                .contains("7 days")
        );

        replace_key_after_a_change_of_target(&agent, dir.path()).await;
        assert_ne!(read_key(&dir.path().join("new")), old_key);
        let source = format!("--from {root}/target --key-file {root}");
        restore_and_connect_a_copy(&agent, &format!("{source}/new")).await;
        succeed(&agent, "backup job delete nightly --yes").await;

        // Only the job's last target has learned of the deletion.
        let source = format!("--from {root}/later --key-file {root}");
        let other = TestAgent::start(AgentOptions::default()).await;
        succeed(
            &other,
            &format!("backup restore-all {source}/new --yes --timeout 120"),
        )
        .await;
        succeed(&other, "instance show web").await;
        let key = succeed(&other, &format!("backup enable --to {root}/second")).await;
        assert!(key.starts_with("AGE-SECRET-KEY-1"), "no key was printed");
        assert!(other.get::<BackupStatus>("/v1/backups").await.keep.is_some());
        succeed(&other, "backup disable").await;
        assert!(other.get::<BackupStatus>("/v1/backups").await.keep.is_none());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn guest_is_resized_reinstalled_and_used_as_a_model() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let first = agent.boot("web").await;
        let resized: Instance = json(&agent, "instance edit web --memory 192 --restart").await;
        assert_eq!(
            (resized.state, resized.spec.memory_mib),
            (RunState::Running, Mib(192))
        );
        succeed(&agent, "instance wait web --timeout 180").await;
        assert!(succeed(&agent, "instance console web").await.contains("login:"));
        succeed(&agent, "instance reinstall web --yes").await;
        assert_ne!(json::<Instance>(&agent, "instance show web").await.id, first.id);

        succeed(
            &agent,
            "service create shop --like web --member-port 80 --members 1",
        )
        .await;
        fail(&agent, "service rollback shop", REFUSED, "no update").await;
        for (line, memory) in [
            ("service update shop --memory 256", 256),
            ("service rollback shop", 192),
        ] {
            succeed(&agent, line).await;
            let services: Vec<Service> = agent.get("/v1/services").await;
            assert_eq!(services[0].spec.member.memory_mib, Mib(memory));
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, succeed(&agent, "service export shop").await).unwrap();
        let (_, _, notices) = run(&agent, &format!("service apply {}", file.path().display())).await;
        assert!(notices.contains("up to date"), "{notices}");
        succeed(&agent, "service delete shop").await;
        // The service is listed until its HAProxy has exited, which would otherwise outlive the agent.
        eventually("the service is gone", BOOT_TIMEOUT, async || {
            let listing = succeed(&agent, "service list").await;
            listing.contains("no services").then_some(())
        })
        .await;
    }
}
