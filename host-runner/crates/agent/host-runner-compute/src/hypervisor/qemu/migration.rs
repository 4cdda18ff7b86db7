//! QEMU live migration with storage (`blockdev-mirror` over NBD), and memory snapshots, which use the same
//! stream.
//!
//! ```text
//! destination   waits for the guest and exports the active layers of its disks over NBD
//! source        mirrors the active layers, including new guest writes
//!               pre-copies memory and pauses the guest once little remains (pre-switchover)
//!               completes the mirrors and sends the remaining state
//! destination   resumes the guest
//! ```
//!
//! QEMU gets sockets whose other ends belong to the agent, so closing them unblocks QEMU whatever happens to
//! the network. QEMU does not prevent a guest from running on both hosts; the agent persists the change of
//! ownership before the destination resumes it.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::{UnixListener as StdListener, UnixStream as StdStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::{HypervisorKind, Mib, MigrationBlocker};
use serde::Deserialize;
use serde_json::json;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::block_nodes::{active_layer, root_node};
use super::disk_commands::require_node;
use super::disk_tuning::DiskTuning;
use super::guest_pause::PauseMarker;
use super::precopy::PrecopyMode;
use super::qmp::Qmp;
use super::socket_names::MIGRATION_QMP_SOCKET;
use super::verify_identity;
use crate::hypervisor::HypervisorError;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::hypervisor::sockets::GuestSockets;
use crate::state::device_name::device_name;
use crate::storage::volume::LiveSnapshot;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{file_error, remove_file_if_exists};

/// The destination's NBD socket, in the runtime directory.
const NBD_SOCKET: &str = "disks.sock";
/// `max-bandwidth` in bytes per second. Faster than any link, so migration is not throttled.
const BANDWIDTH_MAX: u64 = 16 << 30;
/// Time allowed for a mirror or a migration to finish or be cancelled.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(5);
const COMPLETION_POLL_INTERVAL: Duration = Duration::from_millis(2);
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a memory snapshot may make no progress before it is aborted.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Prefix of mirror job IDs.
const MIRROR_JOB_PREFIX: &str = "travel-";
/// Prefix of the NBD client nodes that the mirrors write to.
const MIRROR_TARGET_PREFIX: &str = "far-";

/// An entry of `query-jobs`.
#[derive(Debug, Deserialize)]
pub(super) struct JobInfo {
    pub id: String,
    pub status: String,
    #[serde(rename = "current-progress", default)]
    pub done: u64,
    #[serde(rename = "total-progress", default)]
    pub total: u64,
    pub error: Option<String>,
}

/// Result of `query-migrate`.
#[derive(Debug, Default, Deserialize)]
struct MigrationInfo {
    /// Empty if no migration has been started.
    #[serde(default)]
    status: String,
    #[serde(default)]
    ram: RamStats,
    #[serde(rename = "error-desc")]
    error: Option<String>,
    /// Migration blockers.
    #[serde(rename = "blocked-reasons", default)]
    blocked_reasons: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
struct RamStats {
    #[serde(default)]
    transferred: u64,
    #[serde(default)]
    remaining: u64,
    #[serde(default)]
    total: u64,
}

/// Progress of the disk or memory phase of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PhaseProgress {
    /// Bytes transferred; used to detect a stall.
    pub bytes: u64,
    /// Percentage complete.
    pub percent: u8,
    /// Whether the bulk copy is done, so that only ongoing changes remain.
    pub is_converged: bool,
}

pub(super) fn percent(done: u64, total: u64) -> u8 {
    u8::try_from(done.saturating_mul(100) / total.max(1)).map_or(100, |percent| percent.min(100))
}

pub(super) fn command_error(operation: &'static str, reason: impl Into<String>) -> HypervisorError {
    HypervisorError::CommandFailed {
        hypervisor: HypervisorKind::Qemu,
        operation,
        reason: reason.into(),
    }
}

impl Qmp {
    /// Passes a socket to QEMU under `name`.
    pub(super) async fn pass_socket(
        &mut self,
        name: &str,
        socket: BorrowedFd<'_>,
    ) -> Result<(), HypervisorError> {
        let command = json!({ "execute": "getfd", "arguments": { "fdname": name } });
        let _ignored: serde::de::IgnoredAny = self
            .call("pass a socket descriptor", &command, Some(socket))
            .await?;
        Ok(())
    }

    /// Returns why the guest cannot migrate live, if it cannot.
    pub(super) async fn migration_blocker(&mut self) -> Result<Option<MigrationBlocker>, HypervisorError> {
        #[derive(Deserialize)]
        struct ObjectProperty {
            name: String,
        }

        let list = json!({ "execute": "qom-list", "arguments": { "path": "/machine/peripheral" } });
        let devices: Vec<ObjectProperty> = self.call("list the guest's devices", &list, None).await?;
        if devices.iter().any(|device| device.name.ends_with("-plugged")) {
            return Ok(Some(MigrationBlocker::HotpluggedDisk));
        }

        let reason = self.query_migrate().await?.blocked_reasons.into_iter().next();
        Ok(reason.map(|reason| {
            tracing::info!(reason, "QEMU cannot migrate the guest live");
            if reason.contains("vdagent") {
                MigrationBlocker::Clipboard
            } else {
                MigrationBlocker::Device
            }
        }))
    }

    /// Returns those of the disks with these indexes that the guest has.
    async fn attached_disks(&mut self, indexes: &[usize]) -> Result<Vec<usize>, HypervisorError> {
        let nodes = self.query_block_nodes("list the guest's disks").await?;
        let is_attached = |index: &usize| root_node(&nodes, &device_name("disk", *index)).is_some();
        Ok(indexes.iter().copied().filter(is_attached).collect())
    }

    async fn mirror_jobs(&mut self) -> Result<Vec<JobInfo>, HypervisorError> {
        let mut jobs: Vec<JobInfo> = self.query("query the disk mirror jobs", "query-jobs").await?;
        jobs.retain(|job| job.id.starts_with(MIRROR_JOB_PREFIX));
        Ok(jobs)
    }

    /// Returns whether a mirror is still scanning its disk. A job reports a total only after the scan, or
    /// becomes ready if there is nothing to copy.
    pub(super) async fn is_any_mirror_scanning(&mut self) -> Result<bool, HypervisorError> {
        let is_scanning = |job: &JobInfo| {
            job.total == 0 && !matches!(job.status.as_str(), "ready" | "standby" | "concluded")
        };
        let jobs: Vec<JobInfo> = self.query("query the disk mirror jobs", "query-jobs").await?;
        Ok(jobs.iter().any(is_scanning))
    }

    async fn query_migrate(&mut self) -> Result<MigrationInfo, HypervisorError> {
        self.query("query the migration status", "query-migrate").await
    }

    /// Stops the mirror jobs and waits until they are gone. Unless `force` is set, a ready mirror leaves
    /// source and target identical.
    async fn stop_mirrors(&mut self, force: bool) -> Result<(), HypervisorError> {
        const OPERATION: &str = "stop the disk mirrors";
        for job in self.mirror_jobs().await? {
            if job.status != "concluded" {
                let cancel = json!({ "device": job.id, "force": force });
                self.execute(OPERATION, "block-job-cancel", cancel).await?;
            }
        }
        let (started, mut first_error) = (Instant::now(), None);
        loop {
            let jobs = self.mirror_jobs().await?;
            if jobs.is_empty() {
                break;
            }
            for job in jobs.into_iter().filter(|job| job.status == "concluded") {
                first_error = first_error.or(job.error.filter(|_| !force));
                self.execute(OPERATION, "job-dismiss", json!({ "id": job.id }))
                    .await?;
            }
            if started.elapsed() > COMPLETION_TIMEOUT {
                return Err(command_error(OPERATION, "timed out"));
            }
            sleep(COMPLETION_POLL_INTERVAL).await;
        }
        // Also delete targets without a job, left by an agent that crashed before starting one. The next
        // migration needs their names.
        let nodes = self.query_block_nodes(OPERATION).await?;
        for target in nodes
            .iter()
            .filter(|node| node.name.starts_with(MIRROR_TARGET_PREFIX))
        {
            self.execute(OPERATION, "blockdev-del", json!({ "node-name": target.name }))
                .await?;
        }
        first_error.map_or(Ok(()), |error: String| Err(command_error(OPERATION, error)))
    }

    /// Resumes the guest after stopping the NBD server and cancelling any migration and mirrors.
    pub async fn clean_up_and_resume(&mut self) -> Result<(), HypervisorError> {
        const OPERATION: &str = "resume the guest";
        // From here on only the guest may write to its disks. The command fails harmlessly if no server is
        // running.
        match self.execute(OPERATION, "nbd-server-stop", json!({})).await {
            Ok(()) | Err(HypervisorError::CommandFailed { .. }) => {}
            Err(error) => return Err(error),
        }
        let started = Instant::now();
        loop {
            match self.query_migrate().await?.status.as_str() {
                "" | "none" | "completed" | "failed" | "cancelled" => break,
                "cancelling" => {}
                _ => self.execute(OPERATION, "migrate_cancel", json!({})).await?,
            }
            if started.elapsed() > COMPLETION_TIMEOUT {
                return Err(command_error(OPERATION, "timed out cancelling the migration"));
            }
            sleep(COMPLETION_POLL_INTERVAL).await;
        }
        self.stop_mirrors(true).await?;
        self.cont().await
    }
}

/// Creates a connected socket pair: the agent's end, then QEMU's.
fn socket_pair(operation: &'static str) -> Result<(StdStream, StdStream), HypervisorError> {
    StdStream::pair().map_err(|err| control_error(operation, err))
}

fn control_error(operation: &'static str, err: io::Error) -> HypervisorError {
    HypervisorError::Control {
        hypervisor: HypervisorKind::Qemu,
        operation,
        err,
    }
}

impl Qmp {
    /// Starts migrating memory into `socket`. QEMU pauses the guest once little remains.
    async fn start_memory_transfer(
        &mut self,
        socket: &StdStream,
        precopy: PrecopyMode,
    ) -> Result<(), HypervisorError> {
        const OPERATION: &str = "send the guest's memory";
        let enable = |name: &str| json!({ "capability": name, "state": true });
        let capabilities =
            json!({ "capabilities": [enable("auto-converge"), enable("pause-before-switchover")] });
        self.execute(OPERATION, "migrate-set-capabilities", capabilities)
            .await?;
        self.discard_proxmox_state().await?;

        let parameters =
            json!({ "max-bandwidth": BANDWIDTH_MAX, "downtime-limit": precopy.downtime_limit_ms() });
        self.execute(OPERATION, "migrate-set-parameters", parameters)
            .await?;
        self.pass_socket("memory", socket.as_fd()).await?;
        self.execute(OPERATION, "migrate", json!({ "uri": "fd:memory" }))
            .await
    }

    /// Returns the progress of the memory transfer. Once it has converged, the guest is paused.
    async fn memory_progress(&mut self) -> Result<PhaseProgress, HypervisorError> {
        let MigrationInfo {
            status, ram, error, ..
        } = self.query_migrate().await?;
        if matches!(
            status.as_str(),
            "failed" | "cancelled" | "cancelling" | "completed"
        ) {
            let status_message = || format!("migration status is {status}");
            return Err(command_error(
                "send the guest's memory",
                error.unwrap_or_else(status_message),
            ));
        }
        Ok(PhaseProgress {
            bytes: ram.transferred,
            percent: percent(ram.total.saturating_sub(ram.remaining), ram.total),
            is_converged: status == "pre-switchover",
        })
    }

    /// Continues from `pre-switchover` and waits until the remaining state is sent.
    async fn complete_switchover(&mut self, precopy: PrecopyMode) -> Result<(), HypervisorError> {
        const OPERATION: &str = "complete the migration switchover";
        let arguments = json!({ "state": "pre-switchover" });
        self.execute(OPERATION, "migrate-continue", arguments).await?;
        let (started, timeout) = (Instant::now(), precopy.switchover_timeout());
        loop {
            // QEMU does not respond to QMP while it sends the final state.
            let response = self.with_timeout(timeout, async |qmp| qmp.query_migrate().await);
            let MigrationInfo { status, error, .. } = response.await?;
            match status.as_str() {
                "completed" => return Ok(()),
                "failed" | "cancelled" => return Err(command_error(OPERATION, error.unwrap_or(status))),
                _ if started.elapsed() > timeout => return Err(command_error(OPERATION, "timed out")),
                _ => sleep(COMPLETION_POLL_INTERVAL).await,
            }
        }
    }

    /// Snapshots the disks and saves the memory at the same instant to `path`. Returns the file's size, or
    /// `None` if the memory could not be saved.
    pub async fn snapshot_with_memory(
        &mut self,
        disks: &[(String, LiveSnapshot)],
        path: &Path,
        tuning: DiskTuning,
    ) -> Result<Option<Mib>, HypervisorError> {
        const OPERATION: &str = "save the guest's memory";
        let precopy = self.precopy_mode().await?;
        let (agent_end, qemu_end) = socket_pair(OPERATION)?;
        let output_path = path.to_owned();
        let writing = spawn_blocking_thread(move || {
            let file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&output_path)?;
            io::copy(&mut &agent_end, &mut &file)?;
            file.sync_all()?;
            Ok(Mib::ceil_from_bytes(file.metadata()?.len()))
        });
        let pre_switchover = async {
            self.start_memory_transfer(&qemu_end, precopy).await?;
            let (mut last_bytes, mut last_progress) = (0, Instant::now());
            loop {
                let sent = self.memory_progress().await?;
                if sent.is_converged {
                    return Ok(());
                }
                if sent.bytes != last_bytes {
                    (last_bytes, last_progress) = (sent.bytes, Instant::now());
                } else if last_progress.elapsed() > STALL_TIMEOUT {
                    return Err(command_error(OPERATION, "writing the memory file has stalled"));
                }
                sleep(PROGRESS_POLL_INTERVAL).await;
            }
        };
        let paused: Result<(), HypervisorError> = pre_switchover.await;
        // Snapshot the disks even if the memory cannot be saved.
        let snapshotted = self.snapshot_disks(disks, tuning).await;
        let sent = match (&paused, &snapshotted) {
            (Ok(()), Ok(())) => self.complete_switchover(precopy).await,
            _ => paused,
        };
        if sent.is_err() {
            // After a rejected command QEMU keeps its end open, which would block the writer for as long as
            // the guest runs.
            let _closed = qemu_end.shutdown(std::net::Shutdown::Both);
        }
        drop(qemu_end);
        let resumed = self.clean_up_and_resume().await;
        let written = writing
            .await
            .map_err(io::Error::other)
            .and_then(|written| written);
        snapshotted?;
        resumed?;
        let saved = sent.and_then(|()| written.map_err(|err| control_error(OPERATION, err)));
        if let Err(error) = &saved {
            tracing::warn!(%error, "cannot save guest memory; snapshot has disks only");
            remove_file_if_exists(path)?;
        }
        Ok(saved.ok())
    }

    /// Loads saved memory into a guest started with `-incoming defer`. The guest stays paused.
    pub async fn restore_memory(&mut self, path: &Path) -> Result<(), HypervisorError> {
        const OPERATION: &str = "restore the guest's memory";
        let file = File::open(path).map_err(file_error("open", path))?;
        let (agent_end, qemu_end) = socket_pair(OPERATION)?;
        self.pass_socket("memory", qemu_end.as_fd()).await?;
        drop(qemu_end);
        self.execute(OPERATION, "migrate-incoming", json!({ "uri": "fd:memory" }))
            .await?;
        let read = spawn_blocking_thread(move || io::copy(&mut &file, &mut &agent_end)).await;
        read.map_err(io::Error::other)
            .and_then(|read| read)
            .map_err(|err| control_error(OPERATION, err))?;
        if self.wait_for_incoming().await? {
            Ok(())
        } else {
            Err(command_error(OPERATION, "the saved memory was not loaded"))
        }
    }

    /// Returns whether the incoming migration completed. Waits briefly, since loading continues after the
    /// last byte arrives.
    async fn wait_for_incoming(&mut self) -> Result<bool, HypervisorError> {
        let started = Instant::now();
        loop {
            match self.query_migrate().await?.status.as_str() {
                "completed" => return Ok(true),
                "active" | "setup" | "device" if started.elapsed() < COMPLETION_TIMEOUT => {
                    sleep(COMPLETION_POLL_INTERVAL).await;
                }
                _ => return Ok(false),
            }
        }
    }
}

/// Connects to a guest's migration QMP socket. Returns `None` if an older agent started the guest without
/// one.
pub(super) async fn connect(files: &InstanceFiles, id: Uuid) -> Result<Option<(Qmp, u32)>, HypervisorError> {
    let socket = GuestSockets::new(files, id).path(MIGRATION_QMP_SOCKET);
    if !socket.exists() {
        return Ok(None);
    }
    let (mut qmp, pid) = Qmp::connect(&socket).await?;
    verify_identity(&mut qmp, &socket, id).await?;
    Ok(Some((qmp, pid)))
}

/// Source side of a live migration.
#[derive(Debug)]
pub struct MigrationSource {
    qmp: Qmp,
    precopy: PrecopyMode,
    pause_marker: PauseMarker,
    /// QEMU's PID. Only connections from this process are relayed to the destination.
    pub pid: u32,
}

impl MigrationSource {
    /// Connects to the running guest and cancels any migration left by an earlier agent. Returns `None` if
    /// an older agent started the guest without a socket for this.
    pub async fn prepare(files: &InstanceFiles, id: Uuid) -> Result<Option<Self>, HypervisorError> {
        let Some((mut qmp, pid)) = connect(files, id).await? else {
            return Ok(None);
        };
        qmp.clean_up_and_resume().await?;
        let precopy = qmp.precopy_mode().await?;
        Ok(Some(Self {
            qmp,
            precopy,
            pause_marker: PauseMarker::new(&files.runtime_dir(id)),
            pid,
        }))
    }

    /// Returns why the guest cannot migrate live, if it cannot.
    pub async fn blocker(&mut self) -> Result<Option<MigrationBlocker>, HypervisorError> {
        self.qmp.migration_blocker().await
    }

    /// Returns those of the disks with these indexes that need a mirror. Nothing writes to one that is detached or
    /// waits for the next start, so the layers that the destination already has hold all of it.
    pub async fn disks_to_mirror(&mut self, indexes: &[usize]) -> Result<Vec<usize>, HypervisorError> {
        self.qmp.attached_disks(indexes).await
    }

    /// Starts mirroring a disk's active layer to the NBD server at the abstract Unix socket `socket`.
    pub async fn start_disk_mirror(&mut self, index: usize, socket: &str) -> Result<(), HypervisorError> {
        const OPERATION: &str = "mirror the guest's disk";
        let disk = device_name("disk", index);
        let nodes = self.qmp.nodes_in_use(OPERATION, &[&disk]).await?;
        // QEMU mirrors only root nodes, so the mirror of a throttled disk is subject to the disk's limit.
        let top = require_node(OPERATION, &disk, root_node(&nodes, &disk))?;
        let target = format!("{MIRROR_TARGET_PREFIX}{disk}");
        let node = json!({
            "driver": "nbd", "node-name": target, "export": disk, "discard": "unmap",
            "server": { "type": "unix", "path": socket, "abstract": true },
        });
        self.qmp.execute(OPERATION, "blockdev-add", node).await?;
        // Use background mode, so that a network outage does not block guest writes.
        let mirror = json!({
            "job-id": format!("{MIRROR_JOB_PREFIX}{disk}"), "device": top.name, "target": target, "sync": "top",
            "copy-mode": "background", "on-source-error": "report", "on-target-error": "report", "auto-dismiss": false,
        });
        self.qmp.start_mirror(&disk, mirror, &self.pause_marker).await
    }

    /// Returns the combined progress of the disk mirrors.
    pub async fn disk_progress(&mut self) -> Result<PhaseProgress, HypervisorError> {
        let jobs = self.qmp.mirror_jobs().await?;
        if let Some(error) = jobs.iter().find_map(|job| job.error.clone()) {
            return Err(command_error("mirror the guest's disk", error));
        }
        if jobs.iter().any(|job| job.status == "concluded") {
            return Err(command_error(
                "mirror the guest's disk",
                "the mirror job ended prematurely",
            ));
        }
        let sum = |field: fn(&JobInfo) -> u64| jobs.iter().map(field).fold(0, u64::saturating_add);
        Ok(PhaseProgress {
            bytes: sum(|job| job.done),
            percent: percent(sum(|job| job.done), sum(|job| job.total)),
            is_converged: jobs.iter().all(|job| job.status == "ready"),
        })
    }

    /// Starts migrating memory into `socket`.
    pub async fn start_memory_transfer(&mut self, socket: &StdStream) -> Result<(), HypervisorError> {
        self.qmp.start_memory_transfer(socket, self.precopy).await
    }

    /// Returns the progress of the memory transfer. Once it has converged, the guest is paused.
    pub async fn memory_progress(&mut self) -> Result<PhaseProgress, HypervisorError> {
        self.qmp.memory_progress().await
    }

    /// Completes the mirrors of the paused guest, leaving both sides identical.
    pub async fn complete_disk_mirrors(&mut self) -> Result<(), HypervisorError> {
        self.qmp.stop_mirrors(false).await
    }

    /// Sends the paused guest's remaining state. QEMU never resumes it on the source automatically.
    pub async fn finish(&mut self) -> Result<(), HypervisorError> {
        self.qmp.complete_switchover(self.precopy).await
    }

    /// Waits for any QMP event. Cancel-safe.
    pub async fn next_event(&self) {
        self.qmp.next_event().await;
    }

    /// Cancels the migration and resumes the guest on the source.
    pub async fn cancel(mut self) -> Result<(), HypervisorError> {
        self.qmp.clean_up_and_resume().await
    }
}

/// Destination side of a live migration.
#[derive(Debug)]
pub struct MigrationDestination {
    qmp: Qmp,
    nbd_socket: PathBuf,
    memory_stream: Option<UnixStream>,
}

impl MigrationDestination {
    /// Prepares a QEMU started with `-incoming defer` to receive the guest's memory and the disks with these
    /// indexes.
    pub async fn listen(files: &InstanceFiles, id: Uuid, disks: &[usize]) -> Result<Self, HypervisorError> {
        const OPERATION: &str = "prepare the incoming migration";
        let Some((mut qmp, _)) = connect(files, id).await? else {
            return Err(command_error(
                OPERATION,
                "QEMU was started by a different agent version",
            ));
        };
        let path = files.runtime_dir(id).join(NBD_SOCKET);
        remove_file_if_exists(&path)?;
        let listener = StdListener::bind(&path).map_err(file_error("listen on", &path))?;
        qmp.pass_socket("disks", listener.as_fd()).await?;
        let server = json!({ "addr": { "type": "fd", "data": { "str": "disks" } } });
        qmp.execute(OPERATION, "nbd-server-start", server).await?;
        let attached = qmp.attached_disks(disks).await?;
        for disk in attached.into_iter().map(|index| device_name("disk", index)) {
            let nodes = qmp.nodes_in_use(OPERATION, &[&disk]).await?;
            let (top, _) = require_node(OPERATION, &disk, active_layer(&nodes, &disk))?;
            let export =
                json!({ "type": "nbd", "id": disk, "node-name": top.name, "name": disk, "writable": true });
            qmp.execute(OPERATION, "block-export-add", export).await?;
        }
        let (agent_end, qemu_end) = socket_pair(OPERATION)?;
        let agent_end = agent_end
            .set_nonblocking(true)
            .and_then(|()| UnixStream::from_std(agent_end));
        let agent_end = agent_end.map_err(|err| control_error(OPERATION, err))?;
        qmp.pass_socket("memory", qemu_end.as_fd()).await?;
        qmp.execute(OPERATION, "migrate-incoming", json!({ "uri": "fd:memory" }))
            .await?;
        Ok(Self {
            qmp,
            nbd_socket: path,
            memory_stream: Some(agent_end),
        })
    }

    /// Returns the path of the NBD server's socket, which takes one connection per disk.
    pub fn nbd_socket(&self) -> PathBuf {
        self.nbd_socket.clone()
    }

    /// Takes the stream for the guest's memory. Returns `None` after the first call.
    pub fn take_memory_stream(&mut self) -> Option<UnixStream> {
        self.memory_stream.take()
    }

    /// Returns whether the guest's state has been fully received.
    pub async fn is_complete(&mut self) -> Result<bool, HypervisorError> {
        self.qmp.wait_for_incoming().await
    }
}
