//! Restore tests: their outcomes, the guest's isolation, admission, schedules, and cleanup.

use api::{
    CreateInstance, DeletedInstance, RestoreTest, RestoreTestOutcome, RestoreTestScheduleSet,
    RestoreTestStatus, StopInstance, TaskStepKind,
};

use super::*;
use crate::management_cli::run_cli;
use crate::support::{DEFAULT_TIMEOUT, corrupt_files, guest_cgroups, guest_pids};

const LOGIN_PROMPT: &str = "shop login: ";
const LONG_AGO: &str = "2020-01-01T00:00:00Z";
const WITH_NIC_OFFSET: usize = 0x40;
const WITHOUT_NIC_OFFSET: usize = 0x80;
/// Real-mode code, loaded at 0x7c00, that asks the PCI BIOS for an Ethernet controller, writes one of two texts to the
/// first serial port, and halts.
const BOOT_CODE: [u8; 40] = [
    0xfc, // cld
    0x31, 0xc0, // xor ax, ax
    0x8e, 0xd8, // mov ds, ax
    0xb8, 0x03, 0xb1, // mov ax, 0xb103 (find a device by its class)
    0x66, 0xb9, 0x00, 0x00, 0x02, 0x00, // mov ecx, 0x020000
    0x31, 0xf6, // xor si, si
    0xcd, 0x1a, // int 0x1a
    0xbe, 0x80, 0x7c, // mov si, without_nic
    0x72, 0x03, // jc print
    0xbe, 0x40, 0x7c, // mov si, with_nic
    0xba, 0xf8, 0x03, // print: mov dx, 0x3f8
    0xac, // next: lodsb
    0x84, 0xc0, // test al, al
    0x74, 0x03, // jz end
    0xee, // out dx, al
    0xeb, 0xf8, // jmp next
    0xf4, // end: hlt
    0xeb, 0xfd, // jmp end
];

fn boot_sector(with_nic: &str, without_nic: &str) -> Vec<u8> {
    let mut sector = BOOT_CODE.to_vec();
    for (offset, bytes) in [
        (WITH_NIC_OFFSET, with_nic.as_bytes()),
        (WITHOUT_NIC_OFFSET, without_nic.as_bytes()),
        (510, [0x55, 0xaa].as_slice()),
    ] {
        sector.resize(offset, 0);
        sector.extend(bytes);
    }
    sector
}

fn boot_sector_request(name: &str) -> CreateInstance {
    let mut body = tiny_request(name);
    body.spec.image.clear();
    body.spec.hardware_mut().firmware = Some(api::Firmware::Bios);
    body.spec.disks = vec![DiskSpec::new(Mib(4))];
    body
}

impl BackupHost {
    /// Returns a host with the backup of a stopped instance that prints one of two texts when it boots.
    async fn with_boot_sector(options: AgentOptions, with_nic: &str, without_nic: &str) -> Self {
        let mut data = boot_sector(with_nic, without_nic);
        data.extend(std::iter::repeat_with(rand::random::<u8>).take(1 << 20));
        let host = Self {
            agent: TestAgent::start(options).await,
            target: tempfile::tempdir().unwrap(),
            instance: Uuid::now_v7(),
            data,
        };
        let body = CreateInstance {
            start: false,
            ..boot_sector_request("shop")
        };
        let created = host.agent.create(host.instance, &body).await;
        created.expect::<Instance>(StatusCode::CREATED);
        host.agent.wait_for_state(host.instance, RunState::Stopped).await;
        let disk = format!("instances/{}/disk.raw", host.instance);
        overwrite(&host.agent.state_dir().join(disk), 0, &host.data);
        let refused = host.request_test(json!({})).await;
        refused.expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        host.enable_backups().await.expect::<BackupStatus>(StatusCode::OK);
        host.wait_for_status("the first backup exists", |backups| {
            last_backup_time(backups).is_some()
        })
        .await;
        host
    }

    async fn request_test(&self, body: Value) -> ApiResponse {
        self.post(&format!("restore-tests/{}", self.instance), body).await
    }

    async fn results(&self) -> Vec<RestoreTest> {
        let path = format!("/v1/backups/restore-tests/{}", self.instance);
        self.agent.get(&path).await
    }

    async fn wait_for_tests(&self, condition: impl Fn(&RestoreTestStatus) -> bool) -> RestoreTestStatus {
        eventually(
            "the restore tests have the expected state",
            BOOT_TIMEOUT,
            async || {
                let backups: BackupStatus = self.agent.get("/v1/backups").await;
                let mut instances = backups.instances.into_iter();
                let backup = instances.find(|backup| backup.instance == self.instance)?;
                backup.restore_test.filter(&condition)
            },
        )
        .await
    }

    /// Runs a test to its end, and checks that it has left nothing.
    async fn run_test(&self, body: Value) -> RestoreTest {
        self.request_test(body).await.expect::<Task>(StatusCode::ACCEPTED);
        let status = self.wait_for_tests(|status| !status.is_running).await;
        assert_eq!(status.postponed, None);
        self.wait_until_clean().await;
        self.results().await.remove(0)
    }

    /// Returns the ID of the test's guest once it runs.
    async fn wait_for_guest(&self) -> Uuid {
        eventually("the test's guest runs", BOOT_TIMEOUT, async || {
            let mut entries = fs::read_dir(self.agent.state_dir().join("backups-sandbox")).ok()?;
            let id: Uuid = entries.next()?.ok()?.file_name().to_str()?.parse().ok()?;
            (!guest_pids(id).is_empty()).then_some(id)
        })
        .await
    }

    async fn wait_until_clean(&self) {
        let (state, runtime) = (self.agent.state_dir(), self.agent.runtime_dir());
        let dirs = [
            state.join("backups-sandbox"),
            state.join("backups-scratch"),
            runtime.join("sandbox"),
        ];
        let is_empty = |dir: &PathBuf| fs::read_dir(dir).into_iter().flatten().next().is_none();
        eventually("the test's files are removed", DEFAULT_TIMEOUT, async || {
            dirs.iter().all(is_empty).then_some(())
        })
        .await;
        let recycle_bin: Vec<DeletedInstance> = self.agent.get("/v1/deleted-instances").await;
        assert!(recycle_bin.is_empty());
    }
}

#[tokio::test]
async fn scheduled_test_boots_the_backup_without_a_nic() {
    let host = BackupHost::with_boot_sector(AgentOptions::default(), "found a NIC", LOGIN_PROMPT).await;
    let (job, daily) = (
        Uuid::now_v7(),
        json!({"start": "00:00", "time_zone": "UTC", "every_hours": 24}),
    );
    let jobs = json!({"deleted": [], "jobs": [{
        "id": job, "recovery_key": host.public_key(),
        "changed_at": jiff::Timestamp::now(), "scheduled_since": jiff::Timestamp::now(),
        "spec": {
            "name": "Nightly", "schedule": daily, "target": {"folder": host.target.path()},
            "retention": {"daily": 1, "weekly": 0, "monthly": 0},
        },
    }]});
    let merged = host
        .agent
        .call(Method::PATCH, "/v1/backup-jobs", jobs.to_string())
        .await;
    merged.expect::<BackupStatus>(StatusCode::OK);
    let missed = json!({"schedules": [{"job": job, "schedule": daily, "changed_at": LONG_AGO}]});
    let merged = (host.agent)
        .call(Method::PATCH, "/v1/restore-test-schedules", missed.to_string())
        .await;
    merged.expect::<RestoreTestScheduleSet>(StatusCode::OK);

    let status = host.wait_for_tests(|status| status.last.is_some()).await;
    let result = status.last.unwrap();
    assert_eq!(result.outcome, RestoreTestOutcome::Passed, "{result:?}");
    assert!(result.backup_taken_at.is_some() && result.restore_ms.is_some() && result.boot_ms.is_some());
    assert!(status.is_scheduled && !status.is_overdue);
    let task = host
        .agent
        .wait_for_task(TaskKind::RestoreTest, TaskState::Succeeded)
        .await;
    let steps: Vec<TaskStepKind> = task.steps.iter().map(|step| step.kind).collect();
    assert_eq!(
        steps,
        [TaskStepKind::Wait, TaskStepKind::CopyDisks, TaskStepKind::Boot]
    );
    host.wait_until_clean().await;

    // An agent that predates restore tests passes the job on unchanged, because it has no member for them.
    let copy: Value = host.agent.get("/v1/backup-jobs").await;
    assert!(!copy.to_string().contains("restore"), "{copy}");
    let path = format!("/v1/backup-jobs/{job}/restore-test");
    let invalid = json!({"start": "25:00", "time_zone": "UTC", "every_hours": 24}).to_string();
    let refused = host.agent.call(Method::PUT, &path, invalid).await;
    refused.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
    for (action, is_scheduled) in [("disable", false), ("schedule", true)] {
        let (succeeded, _, errors) = run_cli(&host.agent, &["backup", "test", action, "Nightly"]).await;
        assert!(succeeded, "{errors}");
        host.wait_for_tests(|status| status.is_scheduled == is_scheduled)
            .await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn tiny_linux_comes_up_from_the_backups_own_image() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let host = BackupHost::start_with(agent, DiskSpec::new(Mib(16))).await;
        corrupt_files(&host.agent.state_dir().join("images/blobs"));
        let result = host.run_test(json!({})).await;
        assert_eq!(result.outcome, RestoreTestOutcome::Passed, "{result:?}");
        assert!(read_guest_disk(&host.agent, host.instance).starts_with(&host.data));
        assert_eq!(host.agent.instance(host.instance).await.state, RunState::Stopped);
    }

    #[tokio::test]
    async fn silence_fails_the_test_only_if_the_instance_is_known_to_signal_readiness() {
        let waiting = "waiting for the network";
        let mut host = BackupHost::with_boot_sector(AgentOptions::default(), LOGIN_PROMPT, waiting).await;
        let refused = host.request_test(json!({"boot_timeout_s": 0})).await;
        refused.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
        let result = host.run_test(json!({"boot_timeout_s": 1})).await;
        assert_eq!(
            (result.outcome, result.problem),
            (RestoreTestOutcome::Inconclusive, None)
        );

        // The instance itself has a NIC, and so shows its prompt.
        host.agent.start_instance(host.instance).await;
        host.agent.wait_until_ready(host.instance).await;
        let result = host.run_test(json!({"boot_timeout_s": 10})).await;
        assert_eq!(result.outcome, RestoreTestOutcome::BootFailed);
        assert!(result.problem.unwrap().message.contains("within 10 s"));
        assert!(result.console_tail.unwrap().ends_with(waiting));
        assert_eq!(host.agent.instance(host.instance).await.state, RunState::Running);

        // Health is evaluated at startup, and then only once a minute.
        host.agent.sigterm().await;
        host.agent.launch().await;
        host.wait_for_problem(|problem| matches!(problem, Problem::RestoreTestFailed { .. }))
            .await;
        assert_eq!(host.results().await.len(), 2);
    }

    #[tokio::test]
    async fn kernel_panic_fails_the_boot_and_damage_fails_the_restore() {
        let panic = "Kernel panic - not syncing: no root";
        let host = BackupHost::with_boot_sector(AgentOptions::default(), panic, panic).await;
        let (has_passed, output, _) = run_cli(&host.agent, &["backup", "test", "run", "shop"]).await;
        assert!(
            !has_passed && output.contains("boot_failed") && output.contains("Kernel panic"),
            "{output}"
        );
        let result = host.results().await.remove(0);
        assert_eq!(result.problem.unwrap().code, ErrorCode::GuestPanicked);
        assert!(result.console_tail.unwrap().contains("Kernel panic"));

        // The instance's own layers are intact, so only a test that reads the repository notices.
        corrupt(&host.largest_pack());
        let result = host.run_test(json!({})).await;
        assert_eq!(
            (result.outcome, result.restore_ms),
            (RestoreTestOutcome::RestoreFailed, None)
        );
        assert_eq!(result.problem.unwrap().code, ErrorCode::BackupFailed);
        host.wait_for_status("a check has found the damage", |backups| {
            backups.check.as_ref().is_some_and(|check| check.damage.is_some())
        })
        .await;
    }

    #[tokio::test]
    async fn guest_is_invisible_and_is_removed_after_a_kill_a_cancel_and_a_stop_of_the_agent() {
        let mut host = BackupHost::with_boot_sector(AgentOptions::default(), "", "").await;
        let task: Task = host.request_test(json!({})).await.expect(StatusCode::ACCEPTED);
        let guest = host.wait_for_guest().await;
        let repeated: Task = host.request_test(json!({})).await.expect(StatusCode::ACCEPTED);
        assert_eq!(repeated.id, task.id);
        assert_eq!(host.agent.get::<Vec<Instance>>("/v1/instances").await.len(), 1);
        let process = PathBuf::from(format!("/proc/{}", guest_pids(guest)[0]));
        let arguments = fs::read_to_string(process.join("cmdline")).unwrap();
        assert!(arguments.contains("-nodefaults") && !arguments.contains("-netdev"));
        assert!(!arguments.contains("/instances/"), "{arguments}");

        host.agent.sigkill();
        host.agent.launch().await;
        host.wait_until_clean().await;
        assert!(guest_pids(guest).is_empty());
        assert!(guest_cgroups(&guest.to_string()).is_empty());

        let task: Task = host.request_test(json!({})).await.expect(StatusCode::ACCEPTED);
        let guest = host.wait_for_guest().await;
        let cancelled = (host.agent)
            .call(Method::DELETE, &format!("/v1/tasks/{}", task.id), "")
            .await;
        assert_eq!(cancelled.status, StatusCode::NO_CONTENT);
        host.agent
            .wait_for_task(TaskKind::RestoreTest, TaskState::Cancelled)
            .await;
        assert!(guest_pids(guest).is_empty());
        host.wait_until_clean().await;

        assert_eq!(
            host.agent.retry_task(task.id).await.status,
            StatusCode::NO_CONTENT
        );
        let guest = host.wait_for_guest().await;
        host.agent.sigterm().await;
        assert!(guest_pids(guest).is_empty());
        host.agent.launch().await;
        host.agent
            .wait_for_task(TaskKind::RestoreTest, TaskState::Interrupted)
            .await;
        assert!(host.results().await.is_empty());
    }

    #[tokio::test]
    async fn test_gives_way_to_an_instance_and_runs_once_there_is_room() {
        let options = AgentOptions {
            allocatable_memory_mib: Some(200),
            ..AgentOptions::default()
        };
        let host = BackupHost::with_boot_sector(options, "", "").await;
        let task: Task = host.request_test(json!({})).await.expect(StatusCode::ACCEPTED);
        let guest = host.wait_for_guest().await;

        host.agent.start_instance(host.instance).await;
        let status = host.wait_for_tests(|status| status.postponed.is_some()).await;
        assert_eq!(status.postponed.unwrap().code, ErrorCode::InsufficientMemory);
        assert!(guest_pids(guest).is_empty() && status.last.is_none());

        let power_off: StopInstance = serde_json::from_value(json!({"mode": "force"})).unwrap();
        host.agent.stop_instance(host.instance, &power_off).await;
        let resumed: Task = host.request_test(json!({})).await.expect(StatusCode::ACCEPTED);
        assert_eq!(resumed.id, task.id);
        host.wait_for_guest().await;
        host.agent
            .call(Method::DELETE, &format!("/v1/tasks/{}", task.id), "")
            .await;
        host.wait_until_clean().await;
    }
}

#[tokio::test]
async fn backup_that_is_replaced_during_its_test_does_not_fail_it() {
    // Changing a snapshot's tags replaces it with one of another ID, here just after it has been listed.
    const RESTIC: &str = r#"#!/bin/sh
PATH=${PATH#*:}
if [ "$1" = snapshots ] && rm "$0.replace" 2>/dev/null; then
    restic "$@"
    exec restic tag --add replaced >&2
fi
exec restic "$@"
"#;
    let bin = tempfile::tempdir().unwrap();
    let (restic, trigger) = (bin.path().join("restic"), bin.path().join("restic.replace"));
    fs::write(&restic, RESTIC).unwrap();
    fs::set_permissions(&restic, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", bin.path().display(), std::env::var("PATH").unwrap());
    let options = AgentOptions {
        environment: vec![("PATH".to_owned(), path.into())],
        ..AgentOptions::default()
    };
    let host = BackupHost::with_boot_sector(options, "", LOGIN_PROMPT).await;
    host.wait_for_status("the repository is idle", |backups| {
        backups.check.is_some() && backups.work.is_none()
    })
    .await;
    fs::write(&trigger, "").unwrap();
    let result = host.run_test(json!({})).await;
    assert!(!trigger.exists(), "the backup was not replaced");
    assert_eq!(result.outcome, RestoreTestOutcome::Passed, "{result:?}");
}
