//! Guests that run while their data is still being restored.

use std::process::Command;

use api::{HypervisorRequest, StopInstance};
use rustix::process::Signal;

use super::*;
use crate::console::Console;
use crate::snapshots::take_snapshot;
use crate::support::{guest_pid, read_disk, send_signal};

const MIB: usize = 1 << 20;
const DATA_AT: usize = 4 * MIB;

/// A host that has lost the part of a backup with the data on its instance's second disk.
struct Scene {
    host: BackupHost,
    /// The agent's, as the test reaches it.
    state_dir: PathBuf,
    key: RecoveryKey,
    /// What that disk must contain in the end.
    expected: Vec<u8>,
    lost_packs: Vec<PathBuf>,
}

impl Scene {
    async fn start() -> Self {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let state_dir = agent.state_dir().clone();
        Self::start_on(agent, state_dir).await
    }

    async fn start_on(agent: TestAgent, state_dir: PathBuf) -> Self {
        let (instance, mut body) = (Uuid::now_v7(), tiny_request("shop"));
        (body.start, body.spec.engine) = (false, HypervisorRequest::Qemu);
        body.spec.disks = vec![DiskSpec::new(Mib(16)); 2];
        agent
            .create(instance, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        agent.wait_for_state(instance, RunState::Stopped).await;

        let data: Vec<u8> = std::iter::repeat_with(rand::random).take(6 * MIB).collect();
        let mut expected = vec![0; 16 * MIB];
        expected[DATA_AT..][..data.len()].copy_from_slice(&data);
        let disk = state_dir.join(format!("instances/{instance}/disk-2.raw"));
        overwrite(&disk, DATA_AT as u64, &data);

        let target = tempfile::tempdir().unwrap();
        let host = BackupHost {
            agent,
            target,
            instance,
            data,
        };
        let key: RecoveryKey = host.post("key", json!({})).await.expect(StatusCode::OK);
        (host.enable_backups_with(&key).await).expect::<BackupStatus>(StatusCode::OK);
        let first = host.wait_for_status("the first backup exists", |status| {
            last_backup_time(status).is_some()
        });
        let first = last_backup_time(&first.await);

        // The second backup has its small files, which a start needs, in packs of its own.
        let mut lost_packs = host.repository_files("data");
        lost_packs.retain(|pack| pack.metadata().unwrap().len() > MIB as u64);
        host.post("run", json!({}))
            .await
            .expect::<BackupStatus>(StatusCode::ACCEPTED);
        host.wait_for_status("the second backup exists", |status| {
            last_backup_time(status) != first
        })
        .await;

        let scene = Self {
            host,
            state_dir,
            key,
            expected,
            lost_packs,
        };
        scene.set_data_available(false);
        scene
    }

    fn set_data_available(&self, is_available: bool) {
        for pack in &self.lost_packs {
            let hidden = self.host.target.path().join(pack.file_name().unwrap());
            let (from, to) = if is_available {
                (&hidden, pack)
            } else {
                (pack, &hidden)
            };
            fs::rename(from, to).unwrap();
        }
    }

    /// Restores the newest backup, and returns the new instance once its guest is up.
    async fn restore(&self) -> Uuid {
        let requested = self.host.request_restore("copy", None).await;
        requested.expect::<BackupStatus>(StatusCode::ACCEPTED);
        self.wait_for_guest().await
    }

    async fn wait_for_guest(&self) -> Uuid {
        let id = eventually("the instance exists", BOOT_TIMEOUT, async || {
            let status: BackupStatus = self.host.agent.get("/v1/backups").await;
            assert_eq!(status.problem, None);
            let found: Vec<Instance> = self.host.agent.get("/v1/instances?name=copy").await;
            found.first().map(|instance| instance.id)
        });
        self.host.agent.wait_until_ready(id.await).await.id
    }

    /// Has the guest write `length` bytes at `offset`, and then say "written".
    async fn begin_write(&mut self, console: &mut Console, offset: usize, length: usize) {
        self.expected[offset..][..length].fill(b'x');
        let write = format!(
            "dd of=/dev/vdb bs={length} seek={} count=1 iflag=fullblock conv=fsync",
            offset / length
        );
        console
            .send_input(&format!("tr '\\0' x </dev/zero | {write} && echo wri''tten\n"))
            .await;
    }

    async fn wait_until_restored(&self, id: Uuid) {
        eventually("the restore has ended", BOOT_TIMEOUT, async || {
            self.host
                .agent
                .instance(id)
                .await
                .restoring
                .is_none()
                .then_some(())
        })
        .await;
        self.host
            .agent
            .wait_for_task(TaskKind::Restore, TaskState::Succeeded)
            .await;
    }

    async fn assert_disk_is_backup_with_writes(&self, id: Uuid) {
        let agent = &self.host.agent;
        agent.stop_instance(id, &StopInstance::graceful()).await;
        agent.wait_for_state(id, RunState::Stopped).await;

        let dir = self.state_dir.join(format!("instances/{id}"));
        assert!(read_disk(&dir, 1) == self.expected);
        let mut names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
        assert_eq!(
            names.find(|name| name.to_string_lossy().starts_with("restor")),
            None
        );
    }

    fn restic(&self, arguments: &[&str]) {
        let key = self.host.repository_files("keys").remove(0);
        let mut restic = Command::new("restic");
        restic.env(
            "RESTIC_PASSWORD",
            self.host.settings()["password"].as_str().unwrap(),
        );
        restic
            .args(["--no-cache", "--repo"])
            .arg(key.ancestors().nth(2).unwrap());

        let output = restic.args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

#[tokio::test]
async fn guest_runs_before_its_data_is_back_and_waits_for_what_it_needs() {
    let mut scene = Scene::start().await;
    let id = scene.restore().await;
    let mut console = Console::open_shell(&scene.host.agent, id).await;

    // Whole clusters replace data that has not arrived.
    scene.begin_write(&mut console, DATA_AT + MIB, 64 << 10).await;
    console.read_until("written").await;

    let agent = &scene.host.agent;
    let restoring = agent.instance(id).await.restoring.unwrap();
    assert_eq!(Path::new(&restoring.target), scene.host.target.path());
    assert!(
        restoring.percent < Some(100) && restoring.problem.is_some(),
        "{restoring:?}"
    );
    let snapshot = format!("/v1/instances/{id}/snapshots/{}", Uuid::now_v7());
    let refused = agent
        .call(Method::PUT, &snapshot, json!({ "name": "early" }).to_string())
        .await;
    refused.expect_error(StatusCode::CONFLICT, ErrorCode::RestoreIncomplete);

    // A part of a cluster needs the rest of it.
    scene.begin_write(&mut console, DATA_AT + 2 * MIB, 4096).await;
    let paused = scene.host.agent.wait_for_state(id, RunState::Paused).await;
    assert_eq!(paused.failure.unwrap().code, ErrorCode::RestoreIncomplete);

    let guest = guest_pid(id);
    scene.set_data_available(true);
    console.read_until("written").await;
    scene.wait_until_restored(id).await;

    // The same guest now needs neither the backup nor the agent's server.
    scene.set_data_available(false);
    scene.begin_write(&mut console, DATA_AT + 3 * MIB, 4096).await;
    console.read_until("written").await;
    take_snapshot(&scene.host.agent, id, "late").await;
    scene.begin_write(&mut console, DATA_AT + 4 * MIB, 4096).await;
    console.read_until("written").await;

    assert_eq!(guest_pid(id), guest);
    scene.assert_disk_is_backup_with_writes(id).await;
}

mod long {
    use super::super::remote_targets::SftpSite;
    use super::*;
    use crate::full_disk::{agent_on_small_disk, fill_disk};

    impl Scene {
        /// Restores the newest backup from a place, and has the guest write to its disk.
        async fn restore_and_write(&mut self, place: Value) -> Uuid {
            let newest = self.host.list_backups().await.remove(0);
            let request = json!({
                "backup": newest.backup, "machine": newest.machine, "instance": newest.instance, "new_name": "copy",
                "place": place,
            });
            (self.host.post("restore", request).await).expect::<BackupStatus>(StatusCode::ACCEPTED);
            let id = self.wait_for_guest().await;

            let mut console = Console::open_shell(&self.host.agent, id).await;
            self.begin_write(&mut console, DATA_AT + MIB, 64 << 10).await;
            console.read_until("written").await;
            id
        }

        async fn wait_for_restore(&self, id: Uuid, condition: impl Fn(&api::RestoreStatus) -> bool) {
            eventually("the restore has the expected state", BOOT_TIMEOUT, async || {
                let restoring = self.host.agent.instance(id).await.restoring;
                restoring.is_none_or(|status| condition(&status)).then_some(())
            })
            .await;
        }
    }

    #[tokio::test]
    async fn data_arrives_in_its_reserved_space_although_the_disk_has_filled_up() {
        let (agent, state_dir) = agent_on_small_disk().await;
        let mut scene = Scene::start_on(agent, state_dir).await;
        let id = scene.restore_and_write(json!({})).await;

        let filler = scene.state_dir.join("ballast");
        fill_disk(&filler);
        scene.set_data_available(true);
        scene
            .wait_for_restore(id, |status| status.percent == Some(100))
            .await;

        fs::remove_file(filler).unwrap();
        scene.wait_until_restored(id).await;
        scene.assert_disk_is_backup_with_writes(id).await;
    }

    #[tokio::test]
    async fn restore_from_an_sftp_server_outlasts_its_outage_and_keeps_its_target() {
        let (mut scene, mut nas) = (Scene::start().await, SftpSite::start());
        let backups = scene.host.target.path().join("millpond-backups");
        std::os::unix::fs::symlink(backups, nas.dir.path().join("millpond-backups")).unwrap();
        let folder = nas.add_to(&scene.host.agent).await;
        let place = json!({"folder": folder, "key": scene.key.private});
        let id = scene.restore_and_write(place).await;

        let path = folder.replace("target:", "/v1/backup-targets/");
        let refused = scene.host.agent.call(Method::DELETE, &path, "").await;
        refused.expect_error(StatusCode::CONFLICT, ErrorCode::RestoreIncomplete);

        let lacks_a_pack = scene.host.agent.instance(id).await.restoring.unwrap().problem;
        nas.lock_out();
        scene
            .wait_for_restore(id, |status| status.problem != lacks_a_pack)
            .await;
        scene.set_data_available(true);
        nas.install_key_of(&scene.host.agent).await;

        scene.wait_until_restored(id).await;
        scene.assert_disk_is_backup_with_writes(id).await;
    }

    #[tokio::test]
    async fn damaged_backup_is_completed_from_a_copy_at_another_target() {
        let (mut scene, mut nas) = (Scene::start().await, SftpSite::start());
        scene.set_data_available(true);
        let mut copy = Command::new("cp");
        copy.arg("-r")
            .arg(scene.host.target.path().join("millpond-backups"));
        assert!(copy.arg(nas.dir.path()).status().unwrap().success());

        for pack in &scene.lost_packs {
            overwrite(pack, MIB as u64, b"damaged");
        }
        let id = scene.restore().await;
        let guest = guest_pid(id);
        scene
            .wait_for_restore(id, |status| status.problem.is_some())
            .await;
        assert!(scene.host.agent.instance(id).await.restoring.is_some());

        let mut console = Console::open_shell(&scene.host.agent, id).await;
        scene.begin_write(&mut console, DATA_AT + 5 * MIB, 64 << 10).await;
        console.read_until("written").await;

        nas.add_to(&scene.host.agent).await;
        scene.wait_until_restored(id).await;
        assert_eq!(guest_pid(id), guest);
        scene.assert_disk_is_backup_with_writes(id).await;
    }

    #[tokio::test]
    async fn guest_reads_through_a_new_agent_after_the_old_one_was_killed() {
        let mut scene = Scene::start().await;
        let id = scene.restore().await;
        let guest = guest_pid(id);

        scene.host.agent.sigkill();
        scene.host.agent.launch().await;

        let is_stalled = |problem: &Problem| matches!(problem, Problem::RestoreStalled { .. });
        scene.host.wait_for_problem(is_stalled).await;

        // The data is still missing, so this part of a cluster can come only from the new agent's server.
        let mut console = Console::open(&scene.host.agent, id).await;
        console.send_input("\n").await;
        console.log_in().await;
        scene.begin_write(&mut console, MIB, 4096).await;
        console.read_until("written").await;
        assert!(scene.host.agent.instance(id).await.restoring.is_some());

        scene.set_data_available(true);
        scene.wait_until_restored(id).await;
        assert_eq!(guest_pid(id), guest);
        scene.assert_disk_is_backup_with_writes(id).await;
    }

    #[tokio::test]
    async fn writes_survive_a_power_cut_and_the_pruning_of_every_backup() {
        let mut scene = Scene::start().await;
        let backups = scene.host.list_backups().await;
        let id = scene.restore().await;
        let mut console = Console::open_shell(&scene.host.agent, id).await;
        scene.begin_write(&mut console, DATA_AT + MIB, 64 << 10).await;
        console.read_until("written").await;

        scene.host.agent.sigkill();
        send_signal(guest_pid(id).unwrap(), Signal::KILL);

        scene.set_data_available(true);
        scene.restic(&["unlock", "--remove-all"]);
        for backup in &backups {
            scene.restic(&["forget", &backup.backup]);
        }
        scene.restic(&["prune", "--max-unused", "0"]);
        scene.restic(&["check", "--read-data"]);

        scene.host.agent.launch().await;
        scene.wait_until_restored(id).await;

        // The host has not really rebooted, so its agent takes the guest for crashed.
        scene.host.agent.wait_for_state(id, RunState::Failed).await;
        scene.host.agent.start_instance(id).await;
        scene.host.agent.wait_until_ready(id).await;
        scene.assert_disk_is_backup_with_writes(id).await;
    }

    #[tokio::test]
    async fn restore_rests_in_the_recycle_bin_and_continues_after_it() {
        let mut scene = Scene::start().await;
        let id = scene.restore().await;
        let mut console = Console::open_shell(&scene.host.agent, id).await;
        scene.begin_write(&mut console, DATA_AT + MIB, 64 << 10).await;
        console.read_until("written").await;

        let agent = &scene.host.agent;
        agent.delete(id).await;
        agent.wait_until_deleted(id).await;
        agent.wait_for_task(TaskKind::Restore, TaskState::Cancelled).await;

        let path = format!("/v1/deleted-instances/{id}/restore");
        assert!(agent.call(Method::POST, &path, "{}").await.status.is_success());
        assert!(agent.instance(id).await.restoring.is_some());

        scene.set_data_available(true);
        scene.wait_until_restored(id).await;
        scene.assert_disk_is_backup_with_writes(id).await;
    }
}
