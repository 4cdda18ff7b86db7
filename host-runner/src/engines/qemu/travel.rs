//! A guest that goes to another machine while it runs: what its QEMU is told there and here.
//!
//! ```text
//! there   waits for the guest, and has the tops of its disks written to from here
//! here    copies what those tops hold, and goes on copying what the guest writes
//!         sends its memory, and has it stand still once little of that is left
//!         ends the copying, and sends the rest
//! there   goes on
//! ```
//!
//! QEMU is handed sockets whose other ends are the agent's: whatever becomes of the link, closing those ends all that QEMU would wait for. Nothing in QEMU
//! keeps a guest from running on both sides; who has it is written down before it goes on there.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::{UnixListener as StdListener, UnixStream as StdStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::{EngineKind, Mib};
use serde::Deserialize;
use serde_json::json;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::block_nodes::written;
use super::command_line::TRAVEL_SOCKET;
use super::identify;
use super::mirror_start::PauseMarker;
use super::passes::Passes;
use super::qmp::{Qmp, found};
use crate::apart::apart;
use crate::device_name::device_name;
use crate::disks::DiskFile;
use crate::engines::EngineError;
use crate::engines::sockets::Sockets;
use crate::files::{failed, remove_if_there};
use crate::instance_files::InstanceFiles;

/// Where a waiting QEMU takes what the disks hold, in the folder of what a running guest needs.
const DISKS_SOCKET: &str = "disks.sock";
/// No link is faster, in bytes a second: nobody else is to be left room on it.
const FASTEST: u64 = 16 << 30;
/// How long QEMU may take to let go of something.
const LET_GO: Duration = Duration::from_secs(5);
/// How often it is asked whether it has.
const POLL: Duration = Duration::from_millis(2);
/// How often it is looked how far something is that takes its time.
const LOOK: Duration = Duration::from_millis(20);
/// How long a file may take nothing more before that is given up.
const STALLED: Duration = Duration::from_secs(30);
/// Begins the names of the jobs that copy disks.
const COPYING: &str = "travel-";
/// Begins the names of the disks' nodes on the other side.
const FAR: &str = "far-";

/// A job of QEMU's.
#[derive(Debug, Deserialize)]
struct Job {
    id: String,
    status: String,
    #[serde(rename = "current-progress", default)]
    done: u64,
    #[serde(rename = "total-progress", default)]
    total: u64,
    error: Option<String>,
}

/// How far the guest's memory is.
#[derive(Debug, Default, Deserialize)]
struct Migration {
    /// Absent where there was none.
    #[serde(default)]
    status: String,
    #[serde(default)]
    ram: Ram,
    #[serde(rename = "error-desc")]
    error: Option<String>,
    /// Why there can be none.
    #[serde(rename = "blocked-reasons", default)]
    blocked: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
struct Ram {
    #[serde(default)]
    transferred: u64,
    #[serde(default)]
    remaining: u64,
    #[serde(default)]
    total: u64,
}

/// How much of something is on the other side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// Changes as long as anything is sent.
    pub bytes: u64,
    /// How much of it is there, in hundredths.
    pub percent: u8,
    /// Whether only what changes now has to follow.
    pub is_level: bool,
}

fn percent(done: u64, total: u64) -> u8 {
    u8::try_from(done.saturating_mul(100) / total.max(1)).map_or(100, |percent| percent.min(100))
}

pub(super) fn said(operation: &'static str, said: impl Into<String>) -> EngineError {
    EngineError::Refused {
        engine: EngineKind::Qemu,
        operation,
        said: said.into(),
    }
}

impl Qmp {
    /// Gives QEMU an open socket under a name.
    async fn name_socket(&mut self, name: &str, socket: BorrowedFd<'_>) -> Result<(), EngineError> {
        let command = json!({ "execute": "getfd", "arguments": { "fdname": name } });
        let _nothing: serde::de::IgnoredAny = self.call("hand it a socket", &command, Some(socket)).await?;
        Ok(())
    }

    async fn copying(&mut self) -> Result<Vec<Job>, EngineError> {
        let mut jobs: Vec<Job> = self.ask("tell how far its disks are", "query-jobs").await?;
        jobs.retain(|job| job.id.starts_with(COPYING));
        Ok(jobs)
    }

    /// Whether a mirror is still scanning its disk. A job reports a total only after that, or becomes ready if there is nothing to copy.
    pub(super) async fn is_any_mirror_scanning(&mut self) -> Result<bool, EngineError> {
        let is_scanning =
            |job: &Job| job.total == 0 && !matches!(job.status.as_str(), "ready" | "standby" | "concluded");
        Ok(self.copying().await?.iter().any(is_scanning))
    }

    async fn migration(&mut self) -> Result<Migration, EngineError> {
        self.ask("tell how far the guest is", "query-migrate").await
    }

    /// Ends jobs, and waits until they are gone. Those that are level end with both sides equal, unless `by_force`.
    async fn end_copying(&mut self, by_force: bool) -> Result<(), EngineError> {
        const OPERATION: &str = "end the copying of its disks";
        for job in self.copying().await? {
            if job.status != "concluded" {
                let end = json!({ "device": job.id, "force": by_force });
                self.do_it(OPERATION, "block-job-cancel", end).await?;
            }
        }
        let (began, mut failed) = (Instant::now(), None);
        loop {
            let jobs = self.copying().await?;
            if jobs.is_empty() {
                break;
            }
            for job in jobs.into_iter().filter(|job| job.status == "concluded") {
                failed = failed.or(job.error.filter(|_| !by_force));
                self.do_it(OPERATION, "job-dismiss", json!({ "id": job.id }))
                    .await?;
            }
            if began.elapsed() > LET_GO {
                return Err(said(OPERATION, "it does not end"));
            }
            sleep(POLL).await;
        }
        // Also those without a job, which an agent has left that died between the two: their names are needed for the next move.
        let nodes = self.nodes(OPERATION).await?;
        for far in nodes.iter().filter(|node| node.name.starts_with(FAR)) {
            self.do_it(OPERATION, "blockdev-del", json!({ "node-name": far.name }))
                .await?;
        }
        failed.map_or(Ok(()), |error: String| Err(said(OPERATION, error)))
    }

    /// Ends whatever was to bring the guest elsewhere, or has brought it here, and has it run.
    pub async fn go_on(&mut self) -> Result<(), EngineError> {
        const OPERATION: &str = "have the guest go on";
        // Its disks are the guest's alone from now on. Where nobody else had them there is nothing to stop.
        match self.do_it(OPERATION, "nbd-server-stop", json!({})).await {
            Ok(()) | Err(EngineError::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        let began = Instant::now();
        loop {
            match self.migration().await?.status.as_str() {
                "" | "none" | "completed" | "failed" | "cancelled" => break,
                "cancelling" => {}
                _ => self.do_it(OPERATION, "migrate_cancel", json!({})).await?,
            }
            if began.elapsed() > LET_GO {
                return Err(said(OPERATION, "its memory is still sent"));
            }
            sleep(POLL).await;
        }
        self.end_copying(true).await?;
        self.cont().await
    }
}

/// Both ends of a connection between the agent and QEMU: the one that is handed over comes last.
fn pair(operation: &'static str) -> Result<(StdStream, StdStream), EngineError> {
    StdStream::pair().map_err(|err| failed_to(operation, err))
}

fn failed_to(operation: &'static str, err: io::Error) -> EngineError {
    EngineError::Control {
        engine: EngineKind::Qemu,
        operation,
        err,
    }
}

impl Qmp {
    /// Begins to send the guest's memory into a socket. The guest stands still once little of it is left.
    async fn send_memory(&mut self, socket: &StdStream, passes: Passes) -> Result<(), EngineError> {
        const OPERATION: &str = "send the guest's memory";
        let on = |name: &str| json!({ "capability": name, "state": true });
        let wanted = json!({ "capabilities": [on("auto-converge"), on("pause-before-switchover")] });
        self.do_it(OPERATION, "migrate-set-capabilities", wanted).await?;
        let pace = json!({ "max-bandwidth": FASTEST, "downtime-limit": passes.downtime_limit_ms() });
        self.do_it(OPERATION, "migrate-set-parameters", pace).await?;
        self.name_socket("memory", socket.as_fd()).await?;
        self.do_it(OPERATION, "migrate", json!({ "uri": "fd:memory" }))
            .await
    }

    /// How much of the memory was sent. Once that is level the guest stands still.
    async fn memory_sent(&mut self) -> Result<Sent, EngineError> {
        let Migration {
            status, ram, error, ..
        } = self.migration().await?;
        if matches!(
            status.as_str(),
            "failed" | "cancelled" | "cancelling" | "completed"
        ) {
            let ended = || format!("its sending is {status}");
            return Err(said("send the guest's memory", error.unwrap_or_else(ended)));
        }
        Ok(Sent {
            bytes: ram.transferred,
            percent: percent(ram.total.saturating_sub(ram.remaining), ram.total),
            is_level: status == "pre-switchover",
        })
    }

    /// Sends the last of a guest that stands still.
    async fn send_rest(&mut self, passes: Passes) -> Result<(), EngineError> {
        const OPERATION: &str = "send the last of the guest";
        let go = json!({ "state": "pre-switchover" });
        self.do_it(OPERATION, "migrate-continue", go).await?;
        let (began, deadline) = (Instant::now(), passes.rest_deadline());
        loop {
            // QEMU answers nothing while it sends.
            let asked = self.patiently(deadline, async |qmp| qmp.migration().await);
            let Migration { status, error, .. } = asked.await?;
            match status.as_str() {
                "completed" => return Ok(()),
                "failed" | "cancelled" => return Err(said(OPERATION, error.unwrap_or(status))),
                _ if began.elapsed() > deadline => return Err(said(OPERATION, "it does not end")),
                _ => sleep(POLL).await,
            }
        }
    }

    /// Has the guest write to new files, and writes its memory at that moment into a file. Returns what that takes, or `None` where it was not to be had.
    pub async fn keep_memory(
        &mut self,
        disks: &[(String, DiskFile)],
        path: &Path,
    ) -> Result<Option<Mib>, EngineError> {
        const OPERATION: &str = "keep the guest's memory";
        let passes = self.safe_passes().await?;
        let (ours, theirs) = pair(OPERATION)?;
        let into = path.to_owned();
        let writing = apart(move || {
            let file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&into)?;
            io::copy(&mut &ours, &mut &file)?;
            file.sync_all()?;
            Ok(Mib::ceil_from_bytes(file.metadata()?.len()))
        });
        let stands_still = async {
            self.send_memory(&theirs, passes).await?;
            let (mut last, mut since) = (0, Instant::now());
            loop {
                let sent = self.memory_sent().await?;
                if sent.is_level {
                    return Ok(());
                }
                if sent.bytes != last {
                    (last, since) = (sent.bytes, Instant::now());
                } else if since.elapsed() > STALLED {
                    return Err(said(OPERATION, "the disk takes nothing more"));
                }
                sleep(LOOK).await;
            }
        };
        let still: Result<(), EngineError> = stands_still.await;
        // With its memory or without, the disks are as they are now.
        let changed = self.change_tops(disks).await;
        let sent = match (&still, &changed) {
            (Ok(()), Ok(())) => self.send_rest(passes).await,
            _ => still,
        };
        if sent.is_err() {
            // A QEMU that has refused keeps its end open, and the file would be waited for as long as the guest runs.
            let _closed = theirs.shutdown(std::net::Shutdown::Both);
        }
        drop(theirs);
        let went_on = self.go_on().await;
        let written = writing
            .await
            .map_err(io::Error::other)
            .and_then(|written| written);
        changed?;
        went_on?;
        let kept = sent.and_then(|()| written.map_err(|err| failed_to(OPERATION, err)));
        if let Err(error) = &kept {
            tracing::warn!(%error, "a snapshot is without its guest's memory");
            remove_if_there(path)?;
        }
        Ok(kept.ok())
    }

    /// Gives a guest that was made to go on the memory in a file. It stands still afterwards.
    pub async fn remember(&mut self, path: &Path) -> Result<(), EngineError> {
        const OPERATION: &str = "give the guest its memory";
        let file = File::open(path).map_err(failed("open", path))?;
        let (ours, theirs) = pair(OPERATION)?;
        self.name_socket("memory", theirs.as_fd()).await?;
        drop(theirs);
        self.do_it(OPERATION, "migrate-incoming", json!({ "uri": "fd:memory" }))
            .await?;
        let read = apart(move || io::copy(&mut &file, &mut &ours)).await;
        read.map_err(io::Error::other)
            .and_then(|read| read)
            .map_err(|err| failed_to(OPERATION, err))?;
        if self.has_come().await? {
            Ok(())
        } else {
            Err(said(OPERATION, "it does not take it"))
        }
    }

    /// Whether all of a guest is here, which may take a moment after its last byte was sent.
    async fn has_come(&mut self) -> Result<bool, EngineError> {
        let began = Instant::now();
        loop {
            match self.migration().await?.status.as_str() {
                "completed" => return Ok(true),
                "active" | "setup" | "device" if began.elapsed() < LET_GO => sleep(POLL).await,
                _ => return Ok(false),
            }
        }
    }
}

/// A second connection to the QEMU of an instance's live guest; `None` where it was started by a version that left no way for one.
async fn connect(files: &InstanceFiles, id: Uuid) -> Result<Option<(Qmp, u32)>, EngineError> {
    let socket = Sockets::of(files, id).path(TRAVEL_SOCKET);
    if !socket.exists() {
        return Ok(None);
    }
    let (mut qmp, pid) = Qmp::connect(&socket).await?;
    identify(&mut qmp, &socket, id).await?;
    Ok(Some((qmp, pid)))
}

/// A guest that leaves this machine.
#[derive(Debug)]
pub struct Departure {
    qmp: Qmp,
    passes: Passes,
    pause_marker: PauseMarker,
    /// QEMU's process: nobody else is let through to the other machine.
    pub pid: u32,
}

impl Departure {
    /// Takes hold of an instance's live guest; `None` where that cannot leave while it runs. What an earlier agent had begun with it ends.
    pub async fn begin(files: &InstanceFiles, id: Uuid) -> Result<Option<Self>, EngineError> {
        #[derive(Deserialize)]
        struct Device {
            name: String,
        }
        let Some((mut qmp, pid)) = connect(files, id).await? else {
            return Ok(None);
        };
        let list = json!({ "execute": "qom-list", "arguments": { "path": "/machine/peripheral" } });
        let devices: Vec<Device> = qmp.call("tell its devices", &list, None).await?;
        // There they would be at other places.
        if devices.iter().any(|device| device.name.ends_with("-plugged")) {
            return Ok(None);
        }
        qmp.go_on().await?;
        let passes = qmp.safe_passes().await?;
        Ok(Some(Self {
            qmp,
            passes,
            pause_marker: PauseMarker::new(&files.runtime_dir(id)),
            pid,
        }))
    }

    /// Why QEMU would not send this guest, in its own words.
    pub async fn obstacle(&mut self) -> Result<Option<String>, EngineError> {
        Ok(self.qmp.migration().await?.blocked.into_iter().next())
    }

    /// Begins to copy a disk's top to who listens at an abstract socket.
    pub async fn copy_disk(&mut self, index: usize, socket: &str) -> Result<(), EngineError> {
        const OPERATION: &str = "copy the guest's disk";
        let disk = device_name("disk", index);
        let nodes = self.qmp.nodes_in_use(OPERATION, &[&disk]).await?;
        let (top, _) = found(OPERATION, &disk, written(&nodes, &disk))?;
        let far = format!("{FAR}{disk}");
        let node = json!({
            "driver": "nbd", "node-name": far, "export": disk, "discard": "unmap",
            "server": { "type": "unix", "path": socket, "abstract": true },
        });
        self.qmp.do_it(OPERATION, "blockdev-add", node).await?;
        // In the background: else a link that is cut would hold the guest's writes.
        let copy = json!({
            "job-id": format!("{COPYING}{disk}"), "device": top.name, "target": far, "sync": "top",
            "copy-mode": "background", "on-source-error": "report", "on-target-error": "report", "auto-dismiss": false,
        });
        self.qmp.start_mirror(copy, &self.pause_marker).await
    }

    /// How much of the disks is there.
    pub async fn disks(&mut self) -> Result<Sent, EngineError> {
        let jobs = self.qmp.copying().await?;
        if let Some(error) = jobs.iter().find_map(|job| job.error.clone()) {
            return Err(said("copy the guest's disk", error));
        }
        if jobs.iter().any(|job| job.status == "concluded") {
            return Err(said("copy the guest's disk", "the copying has ended"));
        }
        let sum = |of: fn(&Job) -> u64| jobs.iter().map(of).fold(0, u64::saturating_add);
        Ok(Sent {
            bytes: sum(|job| job.done),
            percent: percent(sum(|job| job.done), sum(|job| job.total)),
            is_level: jobs.iter().all(|job| job.status == "ready"),
        })
    }

    /// Begins to send the guest's memory into a socket.
    pub async fn send_memory(&mut self, socket: &StdStream) -> Result<(), EngineError> {
        self.qmp.send_memory(socket, self.passes).await
    }

    /// How much of the memory is there. Once that is level the guest stands still.
    pub async fn memory(&mut self) -> Result<Sent, EngineError> {
        self.qmp.memory_sent().await
    }

    /// Ends the copying of the disks of a guest that stands still: both sides are equal then.
    pub async fn end_disks(&mut self) -> Result<(), EngineError> {
        self.qmp.end_copying(false).await
    }

    /// Sends the last of a guest that stands still. It never runs here again by itself.
    pub async fn finish(&mut self) -> Result<(), EngineError> {
        self.qmp.send_rest(self.passes).await
    }

    /// Returns after any event of QEMU's. Safe to cancel.
    pub async fn rang(&self) {
        self.qmp.rang().await;
    }

    /// Has it stay.
    pub async fn stay(mut self) -> Result<(), EngineError> {
        self.qmp.go_on().await
    }
}

/// A guest that comes to this machine.
#[derive(Debug)]
pub struct Coming {
    qmp: Qmp,
    disks: PathBuf,
    memory: Option<UnixStream>,
}

impl Coming {
    /// Has the QEMU of an instance, which was made for it, take its guest from another machine.
    pub async fn expect(files: &InstanceFiles, id: Uuid, disks: usize) -> Result<Self, EngineError> {
        const OPERATION: &str = "wait for a guest";
        let Some((mut qmp, _)) = connect(files, id).await? else {
            return Err(said(OPERATION, "it was made by another version"));
        };
        let path = files.runtime_dir(id).join(DISKS_SOCKET);
        remove_if_there(&path)?;
        let listener = StdListener::bind(&path).map_err(failed("listen at", &path))?;
        qmp.name_socket("disks", listener.as_fd()).await?;
        let server = json!({ "addr": { "type": "fd", "data": { "str": "disks" } } });
        qmp.do_it(OPERATION, "nbd-server-start", server).await?;
        for disk in (0..disks).map(|index| device_name("disk", index)) {
            let nodes = qmp.nodes_in_use(OPERATION, &[&disk]).await?;
            let (top, _) = found(OPERATION, &disk, written(&nodes, &disk))?;
            let export =
                json!({ "type": "nbd", "id": disk, "node-name": top.name, "name": disk, "writable": true });
            qmp.do_it(OPERATION, "block-export-add", export).await?;
        }
        let (ours, theirs) = pair(OPERATION)?;
        let ours = ours
            .set_nonblocking(true)
            .and_then(|()| UnixStream::from_std(ours));
        let ours = ours.map_err(|err| failed_to(OPERATION, err))?;
        qmp.name_socket("memory", theirs.as_fd()).await?;
        qmp.do_it(OPERATION, "migrate-incoming", json!({ "uri": "fd:memory" }))
            .await?;
        Ok(Self {
            qmp,
            disks: path,
            memory: Some(ours),
        })
    }

    /// Where QEMU takes what a disk holds: one connection for each.
    pub fn disks(&self) -> PathBuf {
        self.disks.clone()
    }

    /// Where it takes the memory; there is one such connection.
    pub fn memory(&mut self) -> Option<UnixStream> {
        self.memory.take()
    }

    /// Whether all of the guest is here.
    pub async fn is_whole(&mut self) -> Result<bool, EngineError> {
        self.qmp.has_come().await
    }
}
