//! Creating and growing instance disks.
//!
//! Copying the image to a new disk can take longer than a request may, so it happens in the background while
//! the instance is `creating`, without blocking other requests.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use api::{CreateInstance, DiskSpec, ErrorCode, Instance, Mib, RunState, StopInstance};
use hyper::{Method, StatusCode};
use uuid::Uuid;

use crate::boot_loader;
use crate::console::Console;
use crate::full_disk::{agent_on_small_disk, create_when_space_is_free, fill_disk};
use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually, read_guest_disk, tiny_request};

/// A write lease (fcntl(2)) on an image's disk, which blocks any process that opens the file. The kernel
/// breaks the lease after 45 s; dropping this value releases it.
struct DiskLease(Child);

impl DiskLease {
    fn acquire(disk: &Path) -> Self {
        const LEASE_SCRIPT: &str = r#"$SIG{IO} = "IGNORE"; open(my $disk, "+<", $ARGV[0]) or die "open: $!";
            fcntl($disk, 1024, 1) or die "lease: $!"; $| = 1; print "held\n"; <STDIN>;"#;
        let mut child = Command::new("perl")
            .args(["-e", LEASE_SCRIPT])
            .arg(disk)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot run perl");
        let mut line = String::new();
        let stdout = child.stdout.take().expect("stdout is not piped");
        BufReader::new(stdout)
            .read_line(&mut line)
            .expect("cannot read from perl");
        assert_eq!(
            line, "held\n",
            "cannot take the lease; another process may have the disk open"
        );
        Self(child)
    }
}

impl Drop for DiskLease {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts an agent that has one disk image, and returns it with the path of the image's blob.
async fn agent_with_disk_image() -> (TestAgent, PathBuf) {
    let agent = TestAgent::start(AgentOptions::default()).await;
    boot_loader::import_image(&boot_loader::create_disk(), &agent.state_dir());
    // Listing the images verifies them, so the agent need not read the disk again during admission.
    let images: Vec<api::Image> = agent.get("/v1/images").await;
    let [image] = images.as_slice() else {
        panic!("{images:?}")
    };
    assert_eq!((image.has_kernel, image.disk_min_mib), (false, Mib(1)));
    let blobs = std::fs::read_dir(agent.state_dir().join("images/blobs")).unwrap();
    let [blob] = blobs
        .map(|entry| entry.unwrap().path())
        .collect::<Vec<_>>()
        .try_into()
        .unwrap();
    (agent, blob)
}

fn disk_image_request(name: &str) -> CreateInstance {
    let mut body = tiny_request(name);
    body.start = false;
    body.spec.image = "by-itself".into();
    body.spec.memory_mib = Mib(256);
    body.spec.disks = vec![DiskSpec::new(Mib(2))];
    body
}

async fn begin_create(agent: &TestAgent, body: &CreateInstance) -> Uuid {
    let id = Uuid::now_v7();
    let created: Instance = agent.create(id, body).await.expect(StatusCode::CREATED);
    assert_eq!(created.state, RunState::Creating);
    id
}

fn assert_disk_is_complete(agent: &TestAgent, id: Uuid) {
    let disk = read_guest_disk(agent, id);
    assert_eq!(disk.len(), 2 << 20);
    assert_eq!(
        &disk[510..512],
        [0x55, 0xaa],
        "the disk should start with the image's boot sector"
    );
}

#[tokio::test]
async fn disk_copy_does_not_block_requests() {
    let (agent, blob) = agent_with_disk_image().await;
    let lease = DiskLease::acquire(&blob);
    let first = begin_create(&agent, &disk_image_request("first")).await;
    let second = begin_create(&agent, &disk_image_request("second")).await;
    let instances: Vec<Instance> = agent.get("/v1/instances").await;
    assert!(
        instances
            .iter()
            .all(|instance| instance.state == RunState::Creating),
        "{instances:?}"
    );
    drop(lease);
    for id in [first, second] {
        let created = agent.wait_for_state(id, RunState::Stopped).await;
        assert_eq!(created.copied_percent, None, "the copy should be finished");
        assert_disk_is_complete(&agent, id);
    }
}

#[tokio::test]
async fn instance_can_be_deleted_during_disk_copy() {
    let (agent, blob) = agent_with_disk_image().await;
    let lease = DiskLease::acquire(&blob);
    let id = begin_create(&agent, &disk_image_request("gone")).await;
    agent.delete(id).await.expect::<Instance>(StatusCode::ACCEPTED);
    drop(lease);
    agent.wait_until_deleted(id).await;
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn disk_copy_completes_after_agent_crash() {
    let (mut agent, blob) = agent_with_disk_image().await;
    let lease = DiskLease::acquire(&blob);
    let id = begin_create(&agent, &disk_image_request("survivor")).await;
    agent.sigkill();
    drop(lease);
    agent.launch().await;
    agent.wait_for_state(id, RunState::Stopped).await;
    assert_disk_is_complete(&agent, id);
}

/// Imports a 4 MiB disk without holes into the state directory, and returns the path of its blob.
fn import_dense_disk(state_dir: &Path) -> PathBuf {
    const DISK_BYTES: u64 = 4 << 20;
    let disk = boot_loader::create_disk();
    let padding = vec![7; usize::try_from(DISK_BYTES).unwrap() - 512];
    let file = std::fs::File::options().write(true).open(&disk).unwrap();
    file.write_all_at(&padding, 512).unwrap();
    drop(file);
    boot_loader::import_image(&disk, state_dir);
    let blobs = std::fs::read_dir(state_dir.join("images/blobs")).unwrap();
    let mut paths = blobs.map(|entry| entry.unwrap().path());
    let is_disk = |path: &PathBuf| path.metadata().unwrap().len() == DISK_BYTES;
    paths.find(is_disk).expect("the image has no disk blob")
}

#[tokio::test]
async fn full_disk_during_copy_fails_instance_and_space_is_reclaimed() {
    let (agent, state_dir) = agent_on_small_disk().await;
    let blob = import_dense_disk(&state_dir);
    let _verified: Vec<api::Image> = agent.get("/v1/images").await;
    let mut body = disk_image_request("first");
    body.spec.disks = vec![DiskSpec::new(Mib(4))];

    let lease = DiskLease::acquire(&blob);
    let id = begin_create(&agent, &body).await;
    let filler = state_dir.join("filler");
    fill_disk(&filler);
    // Free enough space for half of the disk, and for the agent's records.
    let filler_file = std::fs::File::options().write(true).open(&filler).unwrap();
    filler_file
        .set_len(filler_file.metadata().unwrap().len() - (2 << 20))
        .unwrap();
    drop((filler_file, lease));
    let failed = agent.wait_for_state(id, RunState::Failed).await;
    let failure = failed.failure.expect("the instance has no failure reason");
    assert_eq!(failure.code, ErrorCode::DiskFull, "{failure:?}");
    assert!(failure.message.contains("free some space"), "{failure:?}");

    std::fs::remove_file(&filler).unwrap();
    agent.delete(id).await.expect::<Instance>(StatusCode::ACCEPTED);
    agent.wait_until_deleted(id).await;
    let remaining = std::fs::read_dir(state_dir.join("instances")).unwrap().count();
    assert_eq!(remaining, 0, "the partial disk should be removed");
    let retried = create_when_space_is_free(&agent, &body).await;
    agent.wait_for_state(retried, RunState::Stopped).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn disks_grow_and_are_added_online_but_never_shrink() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let id = Uuid::now_v7();
        let mut body = tiny_request("grows");
        let disks = |sizes: &[u32]| sizes.iter().map(|mib| DiskSpec::new(Mib(*mib))).collect();
        (body.start, body.spec.disks) = (false, disks(&[8]));
        agent
            .create(id, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        agent.wait_for_state(id, RunState::Stopped).await;
        (body.generation, body.spec.disks) = (2, disks(&[16, 4]));
        let grown: Instance = agent.create(id, &body).await.expect(StatusCode::OK);
        assert_eq!(grown.spec.disk_mib(), Mib(20));
        for smaller in [&[15, 4][..], &[16], &[]] {
            (body.generation, body.spec.disks) = (3, disks(smaller));
            let response = agent.create(id, &body).await;
            response.expect_error(StatusCode::CONFLICT, ErrorCode::ConflictingSpec);
        }

        agent.start_instance(id).await;
        agent.wait_until_ready(id).await;
        let mut console = Console::open_shell(&agent, id).await;
        let partitions = console.run("cat /proc/partitions").await;
        assert!(
            partitions.contains("16384 vda") && partitions.contains("4096 vdb"),
            "{partitions}"
        );
        // The guest sees the third disk only after its next start.
        body.spec.disks = disks(&[24, 6, 2]);
        let grown: Instance = agent.create(id, &body).await.expect(StatusCode::OK);
        assert_eq!(grown.state, RunState::Running);
        eventually("the guest sees the larger disks", DEFAULT_TIMEOUT, async || {
            let partitions = console.run("cat /proc/partitions").await;
            let is_resized = partitions.contains("24576 vda")
                && partitions.contains("6144 vdb")
                && !partitions.contains("vdc");
            is_resized.then_some(())
        })
        .await;
        // A disk that is not attached yet can be snapshotted and grown like the others.
        let snapshot = format!("/v1/instances/{id}/snapshots/{id}");
        let response = agent.call(Method::PUT, &snapshot, r#"{"name": "x"}"#).await;
        response.expect::<Instance>(StatusCode::ACCEPTED);
        eventually("the snapshot is taken", DEFAULT_TIMEOUT, async || {
            let taken = agent.instance(id).await.snapshots.remove(0);
            assert_eq!(taken.failure, None);
            taken.consistency
        })
        .await;
        (body.generation, body.spec.disks) = (4, disks(&[24, 6, 3]));
        let grown: Instance = agent.create(id, &body).await.expect(StatusCode::OK);
        assert_eq!(grown.spec.disk_mib(), Mib(33));
        agent.stop_instance(id, &StopInstance::force()).await;
        agent.start_instance(id).await;
        agent.wait_until_ready(id).await;
        let mut console = Console::open_shell(&agent, id).await;
        let partitions = console.run("cat /proc/partitions").await;
        assert!(
            partitions.contains("24576 vda") && partitions.contains("3072 vdc"),
            "{partitions}"
        );
    }
}
