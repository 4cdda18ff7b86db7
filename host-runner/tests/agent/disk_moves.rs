//! Moving disks between storages, under a guest that keeps writing numbered records.

use std::path::{Path, PathBuf};

use api::{
    DiskSpec, ErrorCode, HostUsage, Instance, Mib, RunState, StopInstance, Storage, StorageState, Task,
    TaskKind, TaskState,
};
use host_runner_base::storage::disks::{Disk, DiskReader};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::console::Console;
use crate::snapshots::{call_snapshot_api, take_snapshot};
use crate::support::{
    AgentOptions, ApiResponse, BOOT_TIMEOUT, TestAgent, eventually, guest_pid, tiny_request,
};

/// Index of the disk that is moved. Its sector N holds record N.
const RECORDS: usize = 1;
/// Index of the disk that stays. Its first sector holds the number of the last record that was acknowledged.
const ACKNOWLEDGED: usize = 2;
const DISK_SIZE: Mib = Mib(32);
const NAS: Option<&str> = Some("nas");

/// An agent with the storage `nas`, and one instance.
struct Fixture {
    agent: TestAgent,
    nas: tempfile::TempDir,
    id: Uuid,
}

impl Fixture {
    /// Creates a stopped instance. A disk with a rate limit is moved in layers, like that of a microVM.
    async fn new(has_limit: bool) -> Self {
        Self::with(
            AgentOptions::with_tiny_image(),
            tempfile::tempdir().unwrap(),
            has_limit,
        )
        .await
    }

    async fn with(options: AgentOptions, nas: tempfile::TempDir, has_limit: bool) -> Self {
        let (agent, id) = (TestAgent::start(options).await, Uuid::now_v7());
        let storage = json!({ "path": nas.path(), "name": NAS }).to_string();
        let added = agent.call(Method::POST, "/v1/storages", storage).await;
        added.expect::<Storage>(StatusCode::OK);
        let mut body = tiny_request("db");
        (body.start, body.spec.disks) = (false, vec![DiskSpec::new(DISK_SIZE); 3]);
        body.spec.disks[RECORDS].limit.mib_per_second = has_limit.then_some(50);
        agent
            .create(id, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        agent.wait_for_state(id, RunState::Stopped).await;
        Self { agent, nas, id }
    }

    /// Boots the guest and has it append records until it is killed.
    async fn start_writing(&self) {
        let last = self.read_number(None, ACKNOWLEDGED, 0).unwrap_or(0);
        self.agent.start_instance(self.id).await;
        self.agent.wait_until_ready(self.id).await;
        let write = "w() { printf '%512d' $n | dd of=/dev/$1 seek=$2 conv=fsync 2>/dev/null; }";
        let append = "while n=$((n+1)) && w vdb $n && w vdc 0; do usleep 20000; done";
        let mut console = Console::open_shell(&self.agent, self.id).await;
        console.run(&format!("{write}; n={last}; ({append} &)")).await;
        self.wait_for_writes().await;
    }

    async fn wait_for_writes(&self) {
        let mut first = None;
        eventually("the guest writes more records", BOOT_TIMEOUT, async || {
            let last = self.read_number(None, ACKNOWLEDGED, 0)?;
            (last >= *first.get_or_insert(last) + 3).then_some(())
        })
        .await;
    }

    /// Returns the instance's directory on a storage, if it has one.
    fn dir(&self, storage: Option<&str>) -> Option<PathBuf> {
        if storage.is_none() {
            return Some(self.agent.state_dir().join(format!("instances/{}", self.id)));
        }
        // The agent may have its own mount namespace.
        let instances = self.nas_as_seen_by_agent().join("millpond/instances");
        Some(std::fs::read_dir(instances).ok()?.next()?.ok()?.path())
    }

    fn nas_as_seen_by_agent(&self) -> PathBuf {
        format!("/proc/{}/root{}", self.agent.pid(), self.nas.path().display()).into()
    }

    fn read_number(&self, storage: Option<&str>, index: usize, sector: u64) -> Option<u64> {
        let chain = Disk::in_dir(&self.dir(storage)?, index).chain().ok()?;
        let mut text = [0; 512];
        DiskReader::open(&chain)
            .ok()?
            .read_at(&mut text, sector * 512)
            .ok()?;
        str::from_utf8(&text).ok()?.trim().parse().ok()
    }

    async fn request(&self, body: Value) -> ApiResponse {
        self.agent
            .post_action(self.id, "disk-move", &body.to_string())
            .await
    }

    async fn start_move(&self, storage: Option<&str>) {
        let accepted = self.request(json!({ "disk": RECORDS, "storage": storage })).await;
        assert!(
            accepted
                .expect::<Instance>(StatusCode::ACCEPTED)
                .disk_move
                .is_some()
        );
    }

    async fn wait_for_outcome(&self, state: TaskState) -> Task {
        eventually("the move has ended", BOOT_TIMEOUT, async || {
            self.agent
                .instance(self.id)
                .await
                .disk_move
                .is_none()
                .then_some(())
        })
        .await;
        self.agent.wait_for_task(TaskKind::DiskMove, state).await
    }

    async fn move_to(&self, storage: Option<&str>) {
        self.start_move(storage).await;
        self.wait_for_outcome(TaskState::Succeeded).await;
        self.assert_only_on(storage).await;
    }

    async fn assert_only_on(&self, storage: Option<&str>) {
        let spec = self.agent.instance(self.id).await.spec;
        assert_eq!(spec.disks[RECORDS].storage.as_deref(), storage);
        assert_eq!(self.dir(NAS).is_some(), storage == NAS);
        assert_eq!(
            Disk::in_dir(&self.dir(None).unwrap(), RECORDS).exists(),
            storage.is_none()
        );
    }

    /// Cuts the guest's power, and checks that the disk has every acknowledged record.
    async fn assert_no_record_lost(&self, storage: Option<&str>) {
        if guest_pid(self.id).is_some() {
            self.agent.stop_instance(self.id, &StopInstance::force()).await;
        }
        let last = eventually("the layers are readable", BOOT_TIMEOUT, async || {
            self.read_number(None, ACKNOWLEDGED, 0)
        });
        for number in 1..=last.await {
            // Compaction can remove a layer between two reads.
            let record = (0..3).find_map(|_| self.read_number(storage, RECORDS, number));
            assert_eq!(record, Some(number));
        }
    }

    /// Starts a move and returns when it has done the work of `phase`. The database then keeps the move from
    /// recording that, but not from being aborted.
    async fn start_move_and_hold(&self, storage: Option<&str>, phase: &str) {
        let phase_of = |row| format!("ifnull(json_extract({row}.intent, '$.disk_move.phase'), '')");
        let (old, new) = (phase_of("OLD"), phase_of("NEW"));
        self.agent.execute_sql(&format!(
            "CREATE TRIGGER hold BEFORE UPDATE ON instances WHEN {old} = '{phase}' AND {new} NOT IN ('{phase}', 'aborting') \
             BEGIN SELECT RAISE(ABORT, 'held'); END"
        ))
        .await;
        let failures = || self.agent.log().matches("disk move step failed").count();
        let before = failures();
        self.start_move(storage).await;
        eventually("the move is held", BOOT_TIMEOUT, async || {
            (failures() > before).then_some(())
        })
        .await;
    }

    async fn proceed(&self) {
        self.agent.execute_sql("DROP TRIGGER hold").await;
    }

    async fn nas_status(&self) -> Storage {
        self.agent.get::<HostUsage>("/v1/usage").await.storages.remove(0)
    }
}

/// Returns the files below `dir` that the instance's QEMU has open, including deleted ones.
fn open_files_below(id: Uuid, dir: &Path) -> Vec<PathBuf> {
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", guest_pid(id).unwrap())).unwrap();
    let paths = descriptors.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    paths.filter(|path| path.starts_with(dir)).collect()
}

async fn check_round_trip_while_writing(has_limit: bool) {
    let fixture = Fixture::new(has_limit).await;
    let (agent, id) = (&fixture.agent, fixture.id);
    fixture.start_writing().await;
    let pid = guest_pid(id);

    fixture.start_move_and_hold(NAS, "copying").await;
    let task = agent.wait_for_task(TaskKind::DiskMove, TaskState::Running).await;
    assert_eq!(agent.delete_task(task.id).await.status, StatusCode::NO_CONTENT);
    fixture.wait_for_outcome(TaskState::Cancelled).await;
    fixture.proceed().await;
    fixture.assert_only_on(None).await;

    fixture.move_to(NAS).await;
    fixture.wait_for_writes().await;
    let snapshot = take_snapshot(agent, id, "on the nas").await;
    fixture.wait_for_writes().await;
    fixture.move_to(None).await;
    assert_eq!(open_files_below(id, fixture.nas.path()), Vec::<PathBuf>::new());
    take_snapshot(agent, id, "back").await;
    fixture.wait_for_writes().await;
    assert_eq!(guest_pid(id), pid);
    fixture.assert_no_record_lost(None).await;

    let last = fixture.read_number(None, ACKNOWLEDGED, 0).unwrap();
    fixture.move_to(NAS).await;
    fixture.assert_no_record_lost(NAS).await;
    let rollback = call_snapshot_api(agent, Method::POST, id, snapshot.id, "/revert", "").await;
    rollback.expect::<Instance>(StatusCode::ACCEPTED);
    // Not by reading a disk: while its top layer is replaced, a read can return what an older layer has.
    eventually("the disks are rolled back", BOOT_TIMEOUT, async || {
        agent.log().contains("rolled the disks back").then_some(())
    })
    .await;
    assert!(fixture.read_number(None, ACKNOWLEDGED, 0).unwrap() < last);
    assert_eq!(fixture.read_number(NAS, RECORDS, last), None);
    fixture.assert_no_record_lost(NAS).await;
}

#[tokio::test]
async fn mirrored_disk_keeps_its_writes_and_snapshots() {
    check_round_trip_while_writing(false).await;
}

#[tokio::test]
async fn move_reserves_space_excludes_other_operations_and_ends_with_the_instance() {
    let fixture = Fixture::new(false).await;
    let (agent, id) = (&fixture.agent, fixture.id);
    for invalid in [
        json!({ "disk": 3, "storage": NAS }),
        json!({ "disk": 0, "storage": "san" }),
    ] {
        let response = fixture.request(invalid).await;
        response.expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    }
    fixture.start_move_and_hold(NAS, "copying").await;
    // The request is idempotent.
    fixture.start_move(NAS).await;
    assert_eq!(fixture.nas_status().await.promised_mib, DISK_SIZE);
    let mut resize = tiny_request("db");
    (resize.generation, resize.start, resize.spec) = (2, false, agent.instance(id).await.spec);
    resize.spec.disks[0].size_mib = Mib(64);
    for refused in [
        fixture.request(json!({ "disk": 0, "storage": NAS })).await,
        call_snapshot_api(agent, Method::PUT, id, Uuid::now_v7(), "", r#"{"name": "now"}"#).await,
        agent.create(id, &resize).await,
    ] {
        refused.expect_error(StatusCode::CONFLICT, ErrorCode::DiskMoveFailed);
    }
    let removal = agent.call(Method::DELETE, "/v1/storages/nas", "").await;
    removal.expect_error(StatusCode::CONFLICT, ErrorCode::StorageInUse);

    assert!(fixture.dir(NAS).is_some());
    agent.delete(id).await;
    agent.wait_until_deleted(id).await;
    agent
        .wait_for_task(TaskKind::DiskMove, TaskState::Cancelled)
        .await;
    assert_eq!(fixture.dir(NAS), None);
}

#[tokio::test]
async fn move_is_refused_without_space_on_the_target() {
    let options = AgentOptions {
        allocatable_disk_mib: Some(3 * DISK_SIZE.0),
        ..AgentOptions::with_tiny_image()
    };
    let fixture = Fixture::with(options, tempfile::tempdir().unwrap(), false).await;
    fixture.move_to(NAS).await;
    let mut other = tiny_request("other");
    (other.start, other.spec.disks) = (false, vec![DiskSpec::new(Mib(8))]);
    let created = fixture.agent.create(Uuid::now_v7(), &other).await;
    created.expect::<Instance>(StatusCode::CREATED);
    let refused = fixture.request(json!({ "disk": RECORDS })).await;
    refused.expect_error(StatusCode::CONFLICT, ErrorCode::InsufficientDisk);
}

mod long {
    use ::support::CephCluster;
    use rustix::process::Signal;

    use super::*;
    use crate::full_disk::fill_disk;
    use crate::support::send_signal;

    #[tokio::test]
    async fn layered_disk_keeps_its_writes_and_snapshots() {
        check_round_trip_while_writing(true).await;
    }

    /// Moves the disk back and forth. In each phase, kills first the agent alone and then QEMU as well.
    async fn check_crashes(has_limit: bool, phases: &[&str]) {
        let mut fixture = Fixture::new(has_limit).await;
        for phase in phases {
            fixture.start_writing().await;
            for (storage, kills_guest) in [(NAS, false), (None, true)] {
                fixture.start_move_and_hold(storage, phase).await;
                fixture.agent.sigkill();
                if kills_guest {
                    kill_guest(fixture.id).await;
                }
                fixture.proceed().await;
                fixture.agent.launch().await;
                fixture.wait_for_outcome(TaskState::Succeeded).await;
                fixture.assert_only_on(storage).await;
                if !kills_guest {
                    fixture.wait_for_writes().await;
                }
            }
            fixture.assert_no_record_lost(None).await;
            fixture.agent.wait_for_state(fixture.id, RunState::Failed).await;
        }
    }

    async fn kill_guest(id: Uuid) {
        send_signal(guest_pid(id).unwrap(), Signal::KILL);
        eventually("QEMU has exited", BOOT_TIMEOUT, async || {
            guest_pid(id).is_none().then_some(())
        })
        .await;
    }

    #[tokio::test]
    async fn mirrored_move_survives_a_crash_in_each_phase() {
        check_crashes(
            false,
            &["waiting", "copying", "switching", "resuming", "cleaning_up"],
        )
        .await;
    }

    #[tokio::test]
    async fn layered_move_survives_a_crash_in_each_phase() {
        check_crashes(true, &["copying", "switching", "attaching", "resuming"]).await;
    }

    #[tokio::test]
    async fn guest_that_starts_during_an_offline_copy_loses_nothing() {
        let fixture = Fixture::new(false).await;
        fixture.start_move_and_hold(NAS, "copying").await;
        fixture.start_writing().await;
        fixture.proceed().await;
        fixture.wait_for_outcome(TaskState::Succeeded).await;
        fixture.wait_for_writes().await;
        fixture.assert_no_record_lost(NAS).await;
    }

    #[tokio::test]
    async fn full_or_lost_target_leaves_the_guest_on_the_source() {
        let nas = tempfile::tempdir().unwrap();
        let script = format!(
            r#"mount -t tmpfs -o size=64m tmpfs {}; exec "$@""#,
            nas.path().display()
        );
        let options = AgentOptions {
            wrapper: ["unshare", "-rm", "sh", "-ec", &script, "sh"]
                .map(str::to_owned)
                .to_vec(),
            ..AgentOptions::with_tiny_image()
        };
        let fixture = Fixture::with(options, nas, false).await;
        let root = fixture.nas_as_seen_by_agent();
        fixture.start_writing().await;

        fixture.start_move_and_hold(NAS, "waiting").await;
        fill_disk(&root.join("ballast"));
        fixture.proceed().await;
        let error = fixture.wait_for_outcome(TaskState::Failed).await.error.unwrap();
        assert!(error.message.contains("space"), "{error}");
        fixture.assert_only_on(None).await;
        std::fs::remove_file(root.join("ballast")).unwrap();
        eventually("the space is free again", BOOT_TIMEOUT, async || {
            (fixture.nas_status().await.free_mib > DISK_SIZE).then_some(())
        })
        .await;

        fixture.start_move_and_hold(NAS, "copying").await;
        std::fs::rename(root.join("millpond"), root.join("away")).unwrap();
        let error = fixture.wait_for_outcome(TaskState::Failed).await.error.unwrap();
        assert_eq!(
            (error.code, fixture.nas_status().await.state),
            (ErrorCode::StorageLost, StorageState::Lost)
        );
        take_snapshot(&fixture.agent, fixture.id, "while the cleanup waits").await;
        std::fs::rename(root.join("away"), root.join("millpond")).unwrap();
        eventually("the partial copy is removed", BOOT_TIMEOUT, async || {
            fixture.dir(NAS).is_none().then_some(())
        })
        .await;
        fixture.wait_for_writes().await;
        fixture.assert_no_record_lost(None).await;
    }

    const CEPH: Option<&str> = Some(CephCluster::POOL);

    async fn attach(fixture: &Fixture, request: &api::AttachCeph) {
        let body = serde_json::to_string(request).unwrap();
        let attached = fixture.agent.call(Method::POST, "/v1/ceph-storages", body).await;
        assert!(attached.status.is_success(), "{attached:?}");
    }

    async fn wait_until_empty(ceph: &CephCluster, pool: &str) {
        eventually("the pool has no images", BOOT_TIMEOUT, async || {
            ceph.rbd(&["ls", pool]).unwrap().trim().is_empty().then_some(())
        })
        .await;
    }

    #[tokio::test]
    async fn running_disk_moves_to_ceph_and_back_across_crashes() {
        let ceph = CephCluster::start().unwrap();
        let mut fixture = Fixture::new(true).await;
        attach(&fixture, &ceph.attach_request()).await;
        fixture.start_writing().await;
        for storage in [CEPH, NAS] {
            take_snapshot(&fixture.agent, fixture.id, "doomed").await;
            let refused = fixture
                .request(json!({ "disk": RECORDS, "storage": storage }))
                .await;
            refused.expect_error(StatusCode::CONFLICT, ErrorCode::DiskMoveFailed);
            let consent = json!({ "disk": RECORDS, "storage": storage, "delete_snapshots": true });
            fixture
                .request(consent)
                .await
                .expect::<Instance>(StatusCode::ACCEPTED);
            fixture.wait_for_outcome(TaskState::Succeeded).await;
            fixture.assert_only_on(storage).await;
            assert!(fixture.agent.instance(fixture.id).await.snapshots.is_empty());
            fixture.wait_for_writes().await;
        }
        for (storage, phase) in [(CEPH, "copying"), (None, "switching")] {
            fixture.start_move_and_hold(storage, phase).await;
            fixture.agent.sigkill();
            fixture.proceed().await;
            fixture.agent.launch().await;
            fixture.wait_for_outcome(TaskState::Succeeded).await;
            fixture.wait_for_writes().await;
        }
        wait_until_empty(&ceph, CephCluster::POOL).await;
        fixture.assert_no_record_lost(None).await;
    }

    #[tokio::test]
    async fn stopped_disk_moves_to_ceph_between_pools_and_back() {
        let ceph = CephCluster::start().unwrap();
        ceph.ceph(&["osd", "pool", "create", "fast", "8"]).unwrap();
        ceph.rbd(&["pool", "init", "fast"]).unwrap();
        let key = ceph.add_user(
            "fast",
            &["mon", "profile rbd", "osd", "profile rbd", "mgr", "profile rbd"],
        );
        let mut fast = ceph.attach_request();
        (fast.pool, fast.user, fast.key) = ("fast".to_owned(), Some("fast".to_owned()), Some(key.unwrap()));
        let fixture = Fixture::new(false).await;
        attach(&fixture, &ceph.attach_request()).await;
        attach(&fixture, &fast).await;
        fixture.start_writing().await;
        fixture.assert_no_record_lost(None).await;
        for storage in [CEPH, Some("fast"), NAS] {
            fixture.move_to(storage).await;
        }
        fixture.assert_no_record_lost(NAS).await;
        wait_until_empty(&ceph, CephCluster::POOL).await;
        wait_until_empty(&ceph, "fast").await;
    }
}
