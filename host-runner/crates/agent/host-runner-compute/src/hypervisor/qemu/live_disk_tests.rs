//! Changes the block graph of a real QEMU while its guest writes as fast as it can.
//!
//! QEMU's races with a guest's requests occur a few times in a hundred, and mostly right after a snapshot. Tests
//! through the agent make too few changes, under too few writes, to trigger them, so the long ones here make hundreds.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::Mib;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use super::block_nodes::{active_layer, filter_name};
use super::disk_tuning::DiskTuning;
use super::guest_pause::PauseMarker;
use super::io_error_log::failed_disk;
use super::mirror_cancel::{BlockJob, ON_ERROR};
use super::qmp::{DISK_COMMAND_TIMEOUT, Qmp};
use crate::storage::disks::{DiskFile, LayerFormat};
use crate::storage::volume::LiveSnapshot;

const OPERATION: &str = "test";
const DISK: &str = "disk";
const JOB: &str = "job";
/// The `speed` of a job without a limit.
const UNLIMITED: u64 = 0;
const ROUNDS: u32 = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A boot sector that writes the same 4 KiB through the BIOS, forever.
#[rustfmt::skip]
const WRITER: [u8; 36] = [
    0x31, 0xc0, 0x8e, 0xd8,             // xor ax, ax; mov ds, ax
    0xbe, 0x14, 0x7c,                   // again: mov si, packet
    0xc6, 0x44, 0x02, 0x08,             // mov byte [si + 2], 8, because a failed write clears the count
    0xb8, 0x00, 0x43,                   // mov ax, EXTENDED_WRITE
    0xb2, 0x80, 0xcd, 0x13, 0xeb, 0xf0, // mov dl, FIRST_DRIVE; int 0x13; jmp again
    16, 0, 8, 0, 0x00, 0x80, 0, 0,      // packet: its size, 8 sectors, their address,
    8, 0, 0, 0, 0, 0, 0, 0,             // and the first sector's number
];

struct WritingGuest {
    qmp: Qmp,
    marker: PauseMarker,
    tuning: DiskTuning,
    base: DiskFile,
    size: Mib,
    _qemu: Child,
    dir: tempfile::TempDir,
}

async fn create_overlay(path: PathBuf, size: Mib) -> DiskFile {
    let mut create = Command::new("qemu-img");
    create.args(["create", "-q", "-f", "qcow2"]).arg(&path);
    let status = create.arg(size.bytes().to_string()).status().await;
    assert!(status.unwrap().success());
    DiskFile {
        path,
        format: LayerFormat::Qcow2,
        virtual_size: size.bytes(),
    }
}

fn create_base(path: PathBuf, size: Mib) -> DiskFile {
    let mut contents = vec![0; usize::try_from(size.bytes()).unwrap()];
    contents[..WRITER.len()].copy_from_slice(&WRITER);
    contents[510..512].copy_from_slice(&[0x55, 0xaa]);
    std::fs::write(&path, contents).unwrap();
    DiskFile {
        path,
        format: LayerFormat::Raw,
        virtual_size: size.bytes(),
    }
}

async fn connect(socket: &Path) -> Qmp {
    let deadline = Instant::now() + DISK_COMMAND_TIMEOUT;
    loop {
        match Qmp::connect(socket).await {
            Ok((qmp, _)) => return qmp,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl WritingGuest {
    async fn start() -> Self {
        let mut guest = Self::start_with(&Value::Null).await;
        guest.assert_keeps_writing().await;
        guest
    }

    /// Starts a guest whose disk fails by these rules of `blkdebug`, unless they are null.
    async fn start_with(errors: &Value) -> Self {
        // Direct I/O needs a real file system, which `/tmp` may not be.
        let (dir, size) = (tempfile::tempdir_in("/var/tmp").unwrap(), Mib(1));
        let (base, socket) = (create_base(dir.path().join("base"), size), dir.path().join("qmp"));
        let mut file = json!({ "driver": "file", "filename": base.path, "locking": "off" });
        if !errors.is_null() {
            file = json!({ "driver": "blkdebug", "image": file, "inject-error": errors });
        }

        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args("-M q35 -accel tcg -m 32 -nodefaults -display none -object iothread,id=io".split(' '))
            .args(["-qmp", &format!("unix:{},server=on,wait=off", socket.display())])
            .arg("-blockdev")
            .arg(json!({ "driver": "raw", "node-name": DISK, "file": file }).to_string())
            .args(["-device", "virtio-blk-pci,id=device,drive=disk,iothread=io"]);
        Self {
            _qemu: qemu.kill_on_drop(true).spawn().unwrap(),
            qmp: connect(&socket).await,
            marker: PauseMarker::new(dir.path()),
            tuning: serde_json::from_value(json!({ "aio": "threads", "has_iothread": true })).unwrap(),
            base,
            size,
            dir,
        }
    }

    /// Waits for the next write to fail, and returns the disk that the agent would blame.
    async fn next_failed_disk(&mut self) -> Option<usize> {
        let deadline = Instant::now() + DISK_COMMAND_TIMEOUT;
        let _earlier = self.qmp.take_io_error();

        loop {
            if let Some(event) = self.qmp.take_io_error() {
                return failed_disk(&event);
            }
            assert!(Instant::now() < deadline, "no write fails");
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn execute(&mut self, command: &str, arguments: Value) {
        let execute = async |qmp: &mut Qmp| qmp.execute(OPERATION, command, arguments).await;
        (self.qmp.with_timeout(DISK_COMMAND_TIMEOUT, execute).await).unwrap();
    }

    async fn query<T: serde::de::DeserializeOwned>(&mut self, command: &str) -> T {
        let query = async |qmp: &mut Qmp| qmp.query(OPERATION, command).await;
        (self.qmp.with_timeout(DISK_COMMAND_TIMEOUT, query).await).unwrap()
    }

    /// Waits for another write, and asserts that none has failed.
    async fn assert_keeps_writing(&mut self) {
        let (deadline, mut first_count) = (Instant::now() + DISK_COMMAND_TIMEOUT, None);
        loop {
            let devices: Value = self.query("query-blockstats").await;
            let stats = &devices[0]["stats"];
            assert_eq!(stats["failed_wr_operations"], 0, "the guest got an I/O error");
            let count = stats["wr_operations"].as_u64().unwrap();
            if count > *first_count.get_or_insert(count) {
                return;
            }
            assert!(Instant::now() < deadline, "the guest has stopped writing");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Takes a snapshot and shortens the chain, as the reconciler does.
    async fn take_snapshot(&mut self) {
        let path = self.dir.path().join("top");
        crate::sys::fs::remove_file_if_exists(&path).unwrap();
        let overlay = LiveSnapshot::Overlay(create_overlay(path, self.size).await);
        let (disks, backing) = ([(DISK.to_owned(), overlay)], [self.base.clone()]);
        self.qmp.snapshot_disks(&disks, self.tuning).await.unwrap();
        self.qmp
            .reopen_backing_chain(DISK, &backing, self.tuning)
            .await
            .unwrap();
    }

    async fn active_layer(&mut self) -> String {
        let nodes = self.qmp.query_block_nodes(OPERATION).await.unwrap();
        active_layer(&nodes, DISK).unwrap().0.name.clone()
    }

    /// Starts a mirror of `node` with these additional options.
    async fn start_mirror(&mut self, node: &str, mut options: Value) {
        let target = json!({ "driver": "null-co", "node-name": "target", "size": self.size.bytes() });
        self.execute("blockdev-add", target).await;
        (options["job-id"], options["auto-dismiss"]) = (JOB.into(), false.into());
        (options["device"], options["target"]) = (node.into(), "target".into());
        self.qmp.start_mirror(DISK, options, &self.marker).await.unwrap();
    }

    /// Removes the write-blocking mirror, in whatever state it has reached.
    async fn remove_mirror(&mut self) {
        let deadline = Instant::now() + DISK_COMMAND_TIMEOUT;
        while let [job] = &self.query::<Vec<BlockJob>>("query-block-jobs").await[..] {
            let removed = self.qmp.remove_write_blocking_mirror(job, &self.marker).await;
            assert!(Instant::now() < deadline, "{job:?} does not end: {removed:?}");
        }
    }

    async fn delete_node(&mut self, name: &str) {
        self.execute("blockdev-del", json!({ "node-name": name })).await;
    }
}

#[tokio::test]
async fn io_errors_name_their_disk_whatever_lies_below_the_device() {
    // The guest writes zeroes, which the filter detects.
    let errors = ["write", "write-zeroes"].map(|kind| json!({ "event": "none", "iotype": kind }));
    let mut guest = WritingGuest::start_with(&json!(errors)).await;
    assert_eq!(guest.next_failed_disk().await, Some(0), "a plain disk");

    let filter = guest.qmp.ensure_filter(DISK, &guest.marker).await.unwrap();
    assert_eq!(
        guest.next_failed_disk().await,
        Some(0),
        "a disk that was replicated"
    );

    guest
        .start_mirror(&filter.unwrap(), json!({ "sync": "none" }))
        .await;
    assert_eq!(guest.next_failed_disk().await, Some(0), "a mirrored disk");
}

mod long {
    use super::*;

    async fn repeat_after_snapshots(mut change: impl AsyncFnMut(&mut WritingGuest)) {
        let mut guest = WritingGuest::start().await;
        for _ in 0..ROUNDS {
            guest.take_snapshot().await;
            guest.assert_keeps_writing().await;
            change(&mut guest).await;
            guest.assert_keeps_writing().await;
        }
    }

    #[tokio::test]
    #[ignore = "long; run `make test-long`"]
    async fn no_write_fails_while_the_disk_grows() {
        repeat_after_snapshots(async |guest| {
            guest.size.0 += 1;
            (guest.qmp.grow_disk(DISK, guest.size, &guest.marker).await).unwrap();
        })
        .await;
    }

    #[tokio::test]
    #[ignore = "long; run `make test-long`"]
    async fn no_write_fails_while_a_migration_or_move_starts() {
        repeat_after_snapshots(async |guest| {
            let layer = guest.active_layer().await;
            guest.start_mirror(&layer, json!({ "sync": "top" })).await;
            guest.qmp.cancel_and_wait(JOB, true).await.unwrap();
            guest.execute("job-dismiss", json!({ "id": JOB })).await;
            guest.delete_node("target").await;
        })
        .await;
    }

    /// Starts and ends synchronous replication with a job that copies the whole disk at `speed`.
    async fn replicate(guest: &mut WritingGuest, speed: u64) {
        let filter = guest.qmp.ensure_filter(DISK, &guest.marker).await.unwrap();
        let options = json!({
            "sync": "full", "speed": speed, "buf-size": 65536, "copy-mode": "write-blocking",
            "on-source-error": ON_ERROR, "on-target-error": ON_ERROR,
        });
        guest.start_mirror(&filter.unwrap(), options).await;
        guest.assert_keeps_writing().await;
        guest.remove_mirror().await;
        guest.delete_node("target").await;
        // The agent leaves the filter in place. Here, each round must add it anew.
        let (path, layer) = ("/machine/peripheral/device", guest.active_layer().await);
        let attach = json!({ "path": path, "property": "drive", "value": layer });
        guest.execute("qom-set", attach).await;
        guest.delete_node(&filter_name(DISK)).await;
    }

    #[tokio::test]
    #[ignore = "long; run `make test-long`"]
    async fn no_write_fails_while_synchronous_replication_starts_and_ends() {
        repeat_after_snapshots(async |guest| replicate(guest, UNLIMITED).await).await;
    }

    #[tokio::test]
    #[ignore = "long; run `make test-long`"]
    async fn no_write_fails_when_synchronous_replication_ends_before_it_is_in_sync() {
        repeat_after_snapshots(async |guest| replicate(guest, 1).await).await;
    }
}
