//! Backups with the real restic: repository damage and repair, unreadable settings, and restores to a storage
//! pool.

mod files;
mod host_job;
mod instant_restore;
mod jobs;
mod recovery_key;
mod remote_targets;
mod restore_points;
mod restore_tests;

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use api::{
    ApiError, BackupInfo, BackupStatus, DiskSpec, ErrorCode, HostInfo, Instance, Mib, Problem, RecoveryKey,
    RepositoryDamage, RunState, Storage, Task, TaskKind, TaskState, Timestamp,
};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use tempfile::TempDir;
use uuid::Uuid;

use crate::support::{
    AgentOptions, ApiResponse, BOOT_TIMEOUT, TestAgent, eventually, read_guest_disk, tiny_request,
};

/// QEMU wrapper that fails to launch guests, so that no guest modifies a restored disk.
const QEMU_WITHOUT_GUESTS: &str =
    "#!/bin/sh\ncase \"$*\" in *-uuid*) exit 3;; esac\nexec /usr/bin/qemu-system-x86_64 \"$@\"\n";

/// An agent that backs up one stopped instance. If the instance's disk is local, it starts with the random
/// bytes in `data`.
struct BackupHost {
    agent: TestAgent,
    target: TempDir,
    instance: Uuid,
    data: Vec<u8>,
}

impl BackupHost {
    async fn start() -> Self {
        let options = AgentOptions {
            qemu_script: Some(QEMU_WITHOUT_GUESTS),
            ..AgentOptions::with_tiny_image()
        };
        Self::start_with(TestAgent::start(options).await, DiskSpec::new(Mib(16))).await
    }

    async fn start_with(agent: TestAgent, disk: DiskSpec) -> Self {
        let host = Self::without_backups(agent, disk).await;
        host.enable_backups().await.expect::<BackupStatus>(StatusCode::OK);
        host.wait_for_status("the first backup exists", |backups| {
            last_backup_time(backups).is_some()
        })
        .await;
        host
    }

    async fn without_backups(agent: TestAgent, disk: DiskSpec) -> Self {
        let (instance, mut body) = (Uuid::now_v7(), tiny_request("shop"));
        let is_local = disk.storage.is_none();
        (body.start, body.spec.disks) = (false, vec![disk]);
        agent
            .create(instance, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        agent.wait_for_state(instance, RunState::Stopped).await;
        let host = Self {
            agent,
            target: tempfile::tempdir().unwrap(),
            instance,
            data: std::iter::repeat_with(rand::random).take(2 << 20).collect(),
        };
        if is_local {
            let disk = host
                .agent
                .state_dir()
                .join(format!("instances/{instance}/disk.raw"));
            overwrite(&disk, 0, &host.data);
        }
        host
    }

    async fn enable_backups(&self) -> ApiResponse {
        let key: RecoveryKey = self.post("key", json!({})).await.expect(StatusCode::OK);
        self.enable_backups_with(&key).await
    }

    async fn enable_backups_with(&self, key: &RecoveryKey) -> ApiResponse {
        let config = json!({
            "folder": self.target.path(), "every_hours": 24, "daily": 7, "weekly": 0, "monthly": 0, "recovery_key": key.public,
        });
        self.agent
            .call(Method::PUT, "/v1/backups", config.to_string())
            .await
    }

    async fn post(&self, action: &str, body: Value) -> ApiResponse {
        self.agent
            .call(Method::POST, &format!("/v1/backups/{action}"), body.to_string())
            .await
    }

    async fn wait_for_status(
        &self,
        description: &str,
        condition: impl Fn(&BackupStatus) -> bool,
    ) -> BackupStatus {
        eventually(description, BOOT_TIMEOUT, async || {
            Some(self.agent.get("/v1/backups").await).filter(&condition)
        })
        .await
    }

    async fn wait_for_problem(&self, condition: impl Fn(&Problem) -> bool) {
        eventually("the health problem is reported", BOOT_TIMEOUT, async || {
            let info: HostInfo = self.agent.get("/v1/host").await;
            info.health?.problems.iter().any(&condition).then_some(())
        })
        .await;
    }

    /// Waits for a repository check newer than `previous` to finish, and returns the damage it found.
    async fn wait_for_check(&self, previous: Option<Timestamp>) -> Option<RepositoryDamage> {
        let is_done = |backups: &BackupStatus| {
            let check = backups.check.as_ref().unwrap();
            assert_eq!(check.problem, None, "{}", self.agent.log());
            !check.is_running && check.checked_at != previous
        };
        self.wait_for_status("the check has finished", is_done)
            .await
            .check
            .unwrap()
            .damage
    }

    async fn run_check(&self) -> Option<RepositoryDamage> {
        let before: BackupStatus = self.agent.get("/v1/backups").await;
        self.post("check", json!({}))
            .await
            .expect::<BackupStatus>(StatusCode::ACCEPTED);
        self.wait_for_check(before.check.unwrap().checked_at).await
    }

    async fn list_backups(&self) -> Vec<BackupInfo> {
        self.post("find", json!({})).await.expect(StatusCode::OK)
    }

    async fn request_restore(&self, name: &str, storage: Option<&str>) -> ApiResponse {
        let backups = self.list_backups().await;
        let newest = backups
            .iter()
            .find(|backup| backup.instance == self.instance)
            .unwrap();
        let request = json!({
            "backup": newest.backup, "machine": newest.machine, "instance": newest.instance, "new_name": name, "storage": storage,
        });
        self.post("restore", request).await
    }

    /// Restores the newest backup as a new instance.
    async fn restore(&self, name: &str, storage: Option<&str>) -> Result<Instance, ApiError> {
        self.request_restore(name, storage)
            .await
            .expect::<BackupStatus>(StatusCode::ACCEPTED);
        let is_done = |backups: &BackupStatus| !backups.work.as_ref().is_some_and(|work| work.is_restore);
        if let Some(problem) = self
            .wait_for_status("the restore has finished", is_done)
            .await
            .problem
        {
            return Err(problem);
        }
        let mut instances: Vec<Instance> = self.agent.get(&format!("/v1/instances?name={name}")).await;
        Ok(instances.remove(0))
    }

    async fn assert_restores_data(&self) {
        let restored = self.restore("restored", None).await.unwrap();
        assert!(read_guest_disk(&self.agent, restored.id).starts_with(&self.data));
    }

    fn repository_files(&self, kind: &str) -> Vec<PathBuf> {
        let is_of_kind = |file: &PathBuf| file.to_str().unwrap().contains(&format!("/repository/{kind}/"));
        list_files_recursively(self.target.path())
            .into_iter()
            .filter(is_of_kind)
            .collect()
    }

    fn largest_pack(&self) -> PathBuf {
        let packs = self.repository_files("data").into_iter();
        packs.max_by_key(|pack| pack.metadata().unwrap().len()).unwrap()
    }

    fn settings_path(&self) -> PathBuf {
        self.agent.state_dir().join("backups.json")
    }

    fn settings(&self) -> Value {
        serde_json::from_slice(&fs::read(self.settings_path()).unwrap()).unwrap()
    }

    fn public_key(&self) -> Value {
        self.settings()["job_target"]["recovery_key"].clone()
    }

    async fn restart_with_settings(&mut self, text: &str) {
        self.agent.sigterm().await;
        fs::write(self.settings_path(), text).unwrap();
        self.agent.launch().await;
    }
}

fn last_backup_time(backups: &BackupStatus) -> Option<Timestamp> {
    backups.instances.first()?.taken_at
}

fn list_files_recursively(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| {
            if path.is_dir() {
                list_files_recursively(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

fn overwrite(file: &Path, offset: u64, bytes: &[u8]) {
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    File::options()
        .write(true)
        .open(file)
        .unwrap()
        .write_all_at(bytes, offset)
        .unwrap();
}

fn corrupt(file: &Path) {
    overwrite(file, file.metadata().unwrap().len() / 2, &[0; 16]);
}

#[tokio::test]
async fn unreadable_settings_suspend_backups_and_preserve_password() {
    let mut host = BackupHost::start().await;
    let password = host.settings()["password"].clone();
    for text in ["{\"version\": 1, \"ke", "{\"version\": 99}"] {
        host.restart_with_settings(text).await;
        host.wait_for_problem(|problem| matches!(problem, Problem::BackupSettingsUnreadable { .. }))
            .await;
        let backups: BackupStatus = host.agent.get("/v1/backups").await;
        assert!(backups.settings_problem.unwrap().message.contains("backups.json"));
        host.enable_backups()
            .await
            .expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        assert_eq!(fs::read_to_string(host.settings_path()).unwrap(), text);
    }

    host.agent.sigterm().await;
    fs::remove_file(host.settings_path()).unwrap();
    host.agent.launch().await;
    host.wait_for_status("backups resume", |backups| last_backup_time(backups).is_some())
        .await;
    assert_eq!(host.settings()["password"], password);
}

mod long {
    use super::*;

    async fn assert_is_repaired(damage: impl FnOnce(&BackupHost)) {
        let host = BackupHost::start().await;
        assert_eq!(host.run_check().await, None);
        damage(&host);
        assert!(host.run_check().await.unwrap().is_repaired);
        host.assert_restores_data().await;
    }

    fn corrupt_all(host: &BackupHost, kind: &str) {
        for file in host.repository_files(kind) {
            corrupt(&file);
        }
    }

    #[tokio::test]
    async fn missing_pack_is_repaired() {
        assert_is_repaired(|host| fs::remove_file(host.largest_pack()).unwrap()).await;
    }

    #[tokio::test]
    async fn truncated_pack_is_repaired() {
        assert_is_repaired(|host| {
            let pack = host.largest_pack();
            let bytes = fs::read(&pack).unwrap();
            fs::remove_file(&pack).unwrap();
            fs::write(&pack, &bytes[..1 << 20]).unwrap();
        })
        .await;
    }

    #[tokio::test]
    async fn corrupt_index_is_repaired() {
        assert_is_repaired(|host| corrupt_all(host, "index")).await;
    }

    #[tokio::test]
    async fn corrupt_snapshot_file_is_repaired() {
        assert_is_repaired(|host| corrupt_all(host, "snapshots")).await;
    }

    #[tokio::test]
    async fn corrupt_data_and_tree_packs_are_repaired() {
        assert_is_repaired(|host| corrupt_all(host, "data")).await;
    }

    #[tokio::test]
    async fn damaged_backup_is_reported_and_kept_until_removed() {
        let host = BackupHost::start().await;
        let damaged = host.list_backups().await;
        host.agent.delete(host.instance).await;
        host.agent.wait_until_deleted(host.instance).await;

        // A restore does not read the image, which this host has, so the damage has to reach the guest's 2 MiB.
        for pack in host.repository_files("data") {
            for offset in (0..pack.metadata().unwrap().len()).step_by(256 << 10).skip(1) {
                overwrite(&pack, offset, &[0; 16]);
            }
        }

        let error = host.restore("restored", None).await.unwrap_err();
        assert!(error.message.contains("repository is damaged"), "{error:?}");
        // The failed restore starts a check.
        assert_eq!(host.wait_for_check(None).await.unwrap().damaged_backups, damaged);
        assert_eq!(host.run_check().await.unwrap().damaged_backups, damaged);
        assert_eq!(
            (
                host.list_backups().await.len(),
                host.repository_files("snapshots").len()
            ),
            (0, 1)
        );

        let removal = host.agent.call(Method::DELETE, "/v1/backups/damaged", "").await;
        removal.expect::<BackupStatus>(StatusCode::ACCEPTED);
        host.wait_for_status("no damage is reported", |backups| {
            backups.check.as_ref().unwrap().damage.is_none()
        })
        .await;
        assert!(host.repository_files("snapshots").is_empty());
        assert_eq!(host.run_check().await, None);
    }

    #[tokio::test]
    async fn daily_check_repairs_corrupt_pack_and_next_backup_restores() {
        let mut host = BackupHost::start().await;
        let pack = host.largest_pack();
        corrupt(&pack);
        let mut settings = host.settings();
        settings["tidied_at"] = json!("2020-01-01T00:00:00Z");
        host.restart_with_settings(&settings.to_string()).await;

        let damage = host.wait_for_check(None).await.unwrap();
        let name = pack.file_name().unwrap().to_str().unwrap();
        assert!(
            damage.is_repaired && damage.reason.contains(&name[..8]),
            "{damage:?}"
        );
        assert_eq!(host.list_backups().await.len() + damage.damaged_backups.len(), 2);
        assert!(
            list_files_recursively(host.target.path())
                .iter()
                .any(|file| file.ends_with(format!("damaged/{name}")))
        );
        host.assert_restores_data().await;

        // Health is evaluated at startup, and then only once a minute.
        host.agent.sigterm().await;
        host.agent.launch().await;
        host.wait_for_problem(|problem| matches!(problem, Problem::BackupsDamaged { .. }))
            .await;
    }

    #[tokio::test]
    async fn restore_uses_chosen_storage_and_keeps_disks_sparse() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let storage_dir = tempfile::tempdir().unwrap();
        let storage = json!({"path": storage_dir.path(), "name": "large"}).to_string();
        agent
            .call(Method::POST, "/v1/storages", storage)
            .await
            .expect::<Storage>(StatusCode::OK);
        let disk = DiskSpec {
            storage: Some("large".to_owned()),
            ..DiskSpec::new(Mib(256))
        };
        let host = BackupHost::start_with(agent, disk).await;
        let backups: BackupStatus = host.agent.get("/v1/backups").await;
        assert!(backups.instances[0].size_mib < Mib(128), "{backups:?}");

        let response = host.request_restore("nowhere", Some("missing")).await;
        response.expect_error(StatusCode::CONFLICT, ErrorCode::StorageLost);
        for (name, requested, expected) in [
            ("as-before", None, Some("large")),
            ("local", Some("default"), None),
        ] {
            let restored = host.restore(name, requested).await.unwrap();
            assert_eq!(restored.spec.disks[0].storage.as_deref(), expected);
            host.agent.wait_for_state(restored.id, RunState::Running).await;
        }
        let allocated_bytes =
            |file: &PathBuf| std::os::unix::fs::MetadataExt::blocks(&file.metadata().unwrap()) * 512;
        assert!(
            list_files_recursively(storage_dir.path())
                .iter()
                .map(allocated_bytes)
                .sum::<u64>()
                < 128 << 20
        );
    }

    #[tokio::test]
    async fn restore_needs_space_for_data_only() {
        let options = AgentOptions {
            allocatable_disk_mib: Some(300),
            ..AgentOptions::with_tiny_image()
        };
        let host = BackupHost::start_with(TestAgent::start(options).await, DiskSpec::new(Mib(256))).await;
        let restored = host.restore("restored", None).await.unwrap();
        assert_eq!(restored.spec.disks[0].size_mib, Mib(256));
        host.agent.wait_for_state(restored.id, RunState::Running).await;
    }
}

#[tokio::test]
async fn failed_backup_is_one_task_until_a_retry_succeeds() {
    let host = BackupHost::start().await;
    let agent = &host.agent;
    let first = agent.wait_for_task(TaskKind::Backup, TaskState::Succeeded).await;
    assert_eq!(
        (first.target.instance, first.started_by),
        (Some(host.instance), None)
    );

    let key = host.repository_files("keys").remove(0);
    let hidden_key = host.target.path().join("key");
    fs::rename(&key, &hidden_key).unwrap();
    host.post("run", json!({}))
        .await
        .expect::<BackupStatus>(StatusCode::ACCEPTED);
    let failed = agent.wait_for_task(TaskKind::Backup, TaskState::Failed).await;
    assert_eq!(failed.error.unwrap().code, ErrorCode::BackupFailed);
    assert!(failed.can_retry && failed.started_by.is_some());
    // A result that is recorded after its task has ended would undo the retry.
    let status: BackupStatus = agent.get("/v1/backups").await;
    assert!(status.instances[0].problem.is_some(), "{status:?}");

    fs::rename(&hidden_key, &key).unwrap();
    assert_eq!(agent.retry_task(failed.id).await.status, StatusCode::NO_CONTENT);
    let retried = agent.wait_for_task(TaskKind::Backup, TaskState::Succeeded).await;
    assert_eq!((retried.id, retried.error), (failed.id, None));

    let restored = host.restore("restored", None).await.unwrap();
    let restore = agent.wait_for_task(TaskKind::Restore, TaskState::Succeeded).await;
    assert_eq!(restore.target.instance, Some(restored.id));
    let source = restored.restored.map(|restoration| restoration.source);
    assert_eq!(source, Some(api::RestorationSource::Backup));
    assert!(
        !agent
            .get::<Vec<Task>>("/v1/tasks")
            .await
            .iter()
            .any(Task::needs_attention)
    );
}
