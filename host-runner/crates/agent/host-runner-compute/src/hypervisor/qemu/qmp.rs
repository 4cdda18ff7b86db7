//! QMP (QEMU Machine Protocol) client. Runs one command at a time, each with a timeout.
//!
//! Only the required members of a response are parsed. Other members and most events are ignored,
//! for compatibility with older and newer QEMU releases.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::{HypervisorKind, Mib};
use futures::StreamExt;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{Notify, mpsc};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_util::codec::{FramedRead, LinesCodec};

use super::block_nodes::{self, BlockNode};
use super::disk_tuning::{DiskTuning, IoMode};
use super::drives::IOTHREAD_ID;
use super::guest_pause::PauseMarker;
use super::{fd_sets, rbd_nodes};
use crate::hypervisor::{GuestDisk, GuestStatus, HypervisorError};
use crate::storage::disks::DiskFile;
use crate::storage::rbd_image::RbdImage;
use crate::storage::volume::{DiskBackend, LiveSnapshot};
use crate::sys::fs::file_error;
use crate::sys::io_counters::ByteCounters;

/// Default timeout for a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a command that waits for in-flight disk writes.
pub(super) const DISK_COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum length of a QMP line. A guest that compromises QEMU controls this connection and could exhaust the
/// agent's memory with an endless line. The longest expected response is about 50 KiB.
const LINE_BYTES_MAX: usize = 1024 * 1024;

/// QEMU's run state, classified by how the driver must react.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QemuRunState {
    /// A normal state that needs no recovery.
    Healthy(GuestStatus),
    /// Paused on `ENOSPC`, the only I/O error that pauses a guest under QEMU's default `werror=enospc`.
    DiskFull,
    /// The guest can never resume; contains the reason.
    Crashed(&'static str),
}

/// A message from QEMU: a command response or an event.
#[derive(Debug, Deserialize)]
struct QmpMessage {
    #[serde(rename = "return")]
    response: Option<Value>,
    error: Option<QmpError>,
    event: Option<String>,
    #[serde(default)]
    data: Value,
}

#[derive(Debug, Deserialize)]
struct QmpError {
    desc: String,
}

/// A negotiated QMP connection. QEMU serves one per socket at a time.
pub struct Qmp {
    writer: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    /// The underlying socket, for passing file descriptors.
    socket: Option<OwnedFd>,
    responses: mpsc::Receiver<Result<Value, QmpError>>,
    /// The data of the oldest `BLOCK_IO_ERROR` event that has not been taken.
    io_errors: mpsc::Receiver<Value>,
    /// Commands awaiting a response. More than one if a caller timed out or was cancelled.
    pending: u32,
    wake_up: Arc<Notify>,
    reader: AbortHandle,
    command_timeout: Duration,
}

impl std::fmt::Debug for Qmp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Qmp").finish_non_exhaustive()
    }
}

impl Drop for Qmp {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// Runs `work` with a timeout and attributes any error to `operation`.
async fn run_with_timeout<T>(
    duration: Duration,
    operation: &'static str,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, HypervisorError> {
    match timeout(duration, work).await {
        Ok(result) => result.map_err(|err| HypervisorError::Control {
            hypervisor: HypervisorKind::Qemu,
            operation,
            err,
        }),
        Err(_) => Err(HypervisorError::TimedOut {
            hypervisor: HypervisorKind::Qemu,
            operation,
            timeout_ms: u32::try_from(duration.as_millis()).unwrap_or(u32::MAX),
        }),
    }
}

impl Qmp {
    /// Connects and negotiates capabilities. Also returns QEMU's PID, taken from the socket's peer
    /// credentials.
    pub async fn connect(path: &Path) -> Result<(Self, u32), HypervisorError> {
        let stream = run_with_timeout(
            COMMAND_TIMEOUT,
            "connect to the QMP socket",
            UnixStream::connect(path),
        )
        .await?;
        let pid = stream
            .peer_cred()
            .and_then(|peer| peer.pid().ok_or_else(|| io::ErrorKind::NotFound.into()))
            .and_then(|pid| u32::try_from(pid).map_err(|_| io::ErrorKind::InvalidData.into()))
            .map_err(|err| HypervisorError::Control {
                hypervisor: HypervisorKind::Qemu,
                operation: "read the QMP socket's peer credentials",
                err,
            })?;
        let socket = stream.as_fd().try_clone_to_owned().ok();
        let (read, write) = stream.into_split();
        let mut qmp = Self::negotiate(read, write, COMMAND_TIMEOUT).await?;
        qmp.socket = socket;
        Ok((qmp, pid))
    }

    /// Negotiates capabilities over the given streams.
    pub async fn negotiate(
        read: impl AsyncRead + Send + Unpin + 'static,
        write: impl AsyncWrite + Send + Sync + Unpin + 'static,
        command_timeout: Duration,
    ) -> Result<Self, HypervisorError> {
        // Only one response is awaited at a time. Unsolicited ones block the reader until the connection
        // closes.
        let (sender, responses) = mpsc::channel(1);
        let (io_error_sender, io_errors) = mpsc::channel(1);
        let wake_up = Arc::new(Notify::new());
        let lines = FramedRead::new(read, LinesCodec::new_with_max_length(LINE_BYTES_MAX));
        let mut qmp = Self {
            writer: Box::new(write),
            socket: None,
            responses,
            io_errors,
            pending: 0,
            wake_up: Arc::clone(&wake_up),
            reader: tokio::spawn(read_messages(lines, sender, io_error_sender, wake_up)).abort_handle(),
            command_timeout,
        };
        qmp.execute_simple("negotiate QMP capabilities", "qmp_capabilities")
            .await?;
        Ok(qmp)
    }

    /// Waits for any event, or for the connection to close. Cancel-safe.
    pub async fn next_event(&self) {
        if self.reader.is_finished() {
            return;
        }
        self.wake_up.notified().await;
    }

    /// Returns the data of the first `BLOCK_IO_ERROR` event since the last call.
    pub fn take_io_error(&mut self) -> Option<Value> {
        self.io_errors.try_recv().ok()
    }

    /// Returns whether the connection is still open.
    pub fn is_open(&self) -> bool {
        !self.reader.is_finished()
    }

    /// Executes a command without arguments and parses the result.
    pub async fn query<T: DeserializeOwned>(
        &mut self,
        operation: &'static str,
        command: &str,
    ) -> Result<T, HypervisorError> {
        self.call(operation, &json!({ "execute": command }), None).await
    }

    /// Sends a complete command, optionally with a file descriptor, and parses the result.
    pub(super) async fn call<T: DeserializeOwned>(
        &mut self,
        operation: &'static str,
        command: &Value,
        file: Option<BorrowedFd<'_>>,
    ) -> Result<T, HypervisorError> {
        let line = format!("{command}\n");
        let response = run_with_timeout(self.command_timeout, operation, async {
            match file {
                None => self.writer.write_all(line.as_bytes()).await?,
                Some(file) => self.send_with_fd(line.as_bytes(), file)?,
            }
            self.pending = self.pending.saturating_add(1);
            self.writer.flush().await?;
            // Responses arrive in order, so discard late ones to earlier commands.
            loop {
                let response = self.responses.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?;
                self.pending -= 1;
                if self.pending == 0 {
                    return Ok(response);
                }
            }
        });
        let response = response.await?.map_err(|error| HypervisorError::CommandFailed {
            hypervisor: HypervisorKind::Qemu,
            operation,
            reason: error.desc,
        })?;
        serde_json::from_value(response).map_err(|err| HypervisorError::Control {
            hypervisor: HypervisorKind::Qemu,
            operation,
            err: err.into(),
        })
    }

    /// Runs `work` with a different command timeout.
    pub(super) async fn with_timeout<T>(
        &mut self,
        duration: Duration,
        work: impl AsyncFnOnce(&mut Self) -> T,
    ) -> T {
        let previous = std::mem::replace(&mut self.command_timeout, duration);
        let outcome = work(self).await;
        self.command_timeout = previous;
        outcome
    }

    /// Sends a command with a file descriptor. The previous command has completed, so the socket buffer has
    /// space.
    fn send_with_fd(&self, line: &[u8], file: BorrowedFd<'_>) -> io::Result<()> {
        let socket = self.socket.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        let rights = [file];
        ancillary.push(SendAncillaryMessage::ScmRights(&rights));
        let sent = sendmsg(socket, &[IoSlice::new(line)], &mut ancillary, SendFlags::NOSIGNAL)?;
        if sent == line.len() {
            Ok(())
        } else {
            Err(io::ErrorKind::WriteZero.into())
        }
    }

    /// Returns whether a process in the guest has opened the port behind this chardev.
    pub async fn is_frontend_open(&mut self, label: &str) -> Result<bool, HypervisorError> {
        #[derive(Deserialize)]
        struct ChardevInfo {
            label: String,
            #[serde(rename = "frontend-open")]
            is_open: bool,
        }
        let chardevs: Vec<ChardevInfo> = self.query("query the character devices", "query-chardev").await?;
        Ok(chardevs
            .iter()
            .any(|chardev| chardev.label == label && chardev.is_open))
    }

    /// Returns the bytes that the guest has read and written, or `None` if it has no block device. QEMU counts
    /// per device, so the totals survive snapshots and exclude its own mirroring.
    pub async fn disk_counters(&mut self) -> Result<Option<ByteCounters>, HypervisorError> {
        #[derive(Deserialize)]
        struct BlockStats {
            stats: DeviceStats,
        }
        #[derive(Deserialize)]
        struct DeviceStats {
            rd_bytes: u64,
            wr_bytes: u64,
        }
        let devices: Vec<BlockStats> = self
            .query("query the disk statistics", "query-blockstats")
            .await?;
        let counters =
            |device: &BlockStats| Some(ByteCounters::new(device.stats.rd_bytes, device.stats.wr_bytes));
        Ok(ByteCounters::total(devices.iter().map(counters)))
    }

    /// Snapshots the disks in one transaction. Overlays are passed as descriptors because QEMU has dropped its
    /// privileges.
    pub async fn snapshot_disks(
        &mut self,
        disks: &[(String, LiveSnapshot)],
        tuning: DiskTuning,
    ) -> Result<(), HypervisorError> {
        const OPERATION: &str = "snapshot the guest's disks";
        let names: Vec<&str> = disks.iter().map(|(disk, _)| disk.as_str()).collect();
        let nodes = self.nodes_in_use(OPERATION, &names).await?;
        let mut added = Vec::new();
        let mut actions = Vec::new();
        for (disk, snapshot) in disks {
            let overlay = match snapshot {
                LiveSnapshot::Overlay(overlay) => overlay,
                LiveSnapshot::Internal(name) => {
                    let root = require_node(OPERATION, disk, block_nodes::root_node(&nodes, disk))?;
                    let request = json!({ "device": root.name, "name": name });
                    actions.push(json!({ "type": "blockdev-snapshot-internal-sync", "data": request }));
                    continue;
                }
            };
            let (active, name) = require_node(OPERATION, disk, block_nodes::active_layer(&nodes, disk))?;
            match self.add_overlay(OPERATION, &name, overlay, tuning).await {
                Ok(fdset) => added.push((name.clone(), fdset)),
                Err(error) => {
                    self.remove_overlays(&added).await;
                    return Err(error);
                }
            }
            let request = json!({ "node": active.name, "overlay": name });
            actions.push(json!({ "type": "blockdev-snapshot", "data": request }));
        }
        let request = json!({ "execute": "transaction", "arguments": { "actions": actions } });
        let result = self.with_timeout(DISK_COMMAND_TIMEOUT, async |qmp| {
            qmp.call(OPERATION, &request, None).await
        });
        let result: Result<serde::de::IgnoredAny, _> = result.await;
        if matches!(result, Err(HypervisorError::CommandFailed { .. })) {
            self.remove_overlays(&added).await;
        }
        result.map(drop)
    }

    /// Returns the block nodes after deleting overlays left by an interrupted snapshot, which would be
    /// mistaken for the active layer.
    pub(super) async fn nodes_in_use(
        &mut self,
        operation: &'static str,
        disks: &[&str],
    ) -> Result<Vec<BlockNode>, HypervisorError> {
        let nodes = self.query_block_nodes(operation).await?;
        for disk in disks {
            // QEMU refuses to delete the layer that is in use.
            self.delete_nodes(block_nodes::writable_layers(&nodes, disk))
                .await;
        }
        self.query_block_nodes(operation).await
    }

    pub(super) async fn query_block_nodes(
        &mut self,
        operation: &'static str,
    ) -> Result<Vec<BlockNode>, HypervisorError> {
        let query = json!({ "execute": "query-named-block-nodes", "arguments": { "flat": true } });
        self.call(operation, &query, None).await
    }

    /// Grows a disk to `size` if it is smaller.
    pub async fn grow_disk(
        &mut self,
        disk: &str,
        size: Mib,
        marker: &PauseMarker,
    ) -> Result<(), HypervisorError> {
        const OPERATION: &str = "grow the guest's disk";
        let nodes = self.nodes_in_use(OPERATION, &[disk]).await?;
        let node = require_node(OPERATION, disk, block_nodes::root_node(&nodes, disk))?;
        if node.virtual_size() >= size.bytes() {
            return Ok(());
        }
        let resize = json!({ "node-name": node.name, "size": size.bytes() });
        let resized = async |qmp: &mut Self| qmp.execute(OPERATION, "block_resize", resize).await;
        self.change_node_permissions(OPERATION, marker, resized).await
    }

    /// Returns whether the disk has a writable block node.
    pub async fn has_block_node(&mut self, disk: &str) -> Result<bool, HypervisorError> {
        let nodes = self.query_block_nodes("list the guest's disks").await?;
        Ok(block_nodes::root_node(&nodes, disk).is_some())
    }

    /// Gives QEMU the key with which it opens an RBD image, in place of any from an earlier attempt.
    pub(super) async fn add_rbd_secret(
        &mut self,
        operation: &'static str,
        image: &RbdImage,
    ) -> Result<(), HypervisorError> {
        let path = &image.pool.key_file;
        let key = std::fs::read_to_string(path).map_err(file_error("read", path))?;
        let stale = json!({ "id": rbd_nodes::secret_id(image) });
        let _absent = self.execute(operation, "object-del", stale).await;
        let secret = rbd_nodes::secret_with_key(image, key.trim());
        self.execute(operation, "object-add", secret).await
    }

    /// Hot-plugs a disk without backing files into a PCIe root port.
    pub async fn hotplug_disk(
        &mut self,
        name: &str,
        disk: &GuestDisk,
        port: &str,
        tuning: DiskTuning,
    ) -> Result<(), HypervisorError> {
        const OPERATION: &str = "hot-plug a disk";
        let nodes = self.query_block_nodes(OPERATION).await?;
        // The node may exist already if an earlier agent was interrupted here.
        if block_nodes::root_node(&nodes, name).is_none() {
            if let DiskBackend::Rbd(image) = &disk.backend {
                self.add_rbd_secret(OPERATION, image).await?;
            }
            let (fdset, mode) = match disk.chain().first() {
                Some(file) => self.add_fdset(OPERATION, name, file, tuning).await?,
                None => (0, IoMode::default()),
            };
            let (nodes, limit) = block_nodes::disk_nodes(name, disk, fdset, mode, true);
            if let Some(group) = limit {
                self.execute(OPERATION, "object-add", group).await?;
            }
            for node in nodes {
                let added = async |qmp: &mut Self| qmp.execute(OPERATION, "blockdev-add", node).await;
                self.with_timeout(DISK_COMMAND_TIMEOUT, added).await?;
            }
        }
        let mut device = json!({ "driver": "virtio-blk-pci", "id": format!("{name}-plugged"), "drive": name, "bus": port });
        if tuning.has_iothread {
            device["iothread"] = IOTHREAD_ID.into();
        }
        self.execute(OPERATION, "device_add", device).await
    }

    pub(super) async fn execute(
        &mut self,
        operation: &'static str,
        command: &str,
        arguments: Value,
    ) -> Result<(), HypervisorError> {
        let command = json!({ "execute": command, "arguments": arguments });
        let _ignored: serde::de::IgnoredAny = self.call(operation, &command, None).await?;
        Ok(())
    }

    /// Adds an overlay node and returns its fd set ID.
    async fn add_overlay(
        &mut self,
        operation: &'static str,
        name: &str,
        overlay: &DiskFile,
        tuning: DiskTuning,
    ) -> Result<i64, HypervisorError> {
        let (fdset, mode) = self.add_fdset(operation, name, overlay, tuning).await?;
        let added = self.execute(
            operation,
            "blockdev-add",
            block_nodes::overlay_node(name, fdset, mode),
        );
        if let Err(error) = added.await {
            self.remove_fdset(fdset).await;
            return Err(error);
        }
        Ok(fdset)
    }

    /// Removes unused overlay nodes and their fd sets.
    async fn remove_overlays(&mut self, overlays: &[(String, i64)]) {
        for (name, fdset) in overlays {
            self.delete_nodes([name.as_str()]).await;
            self.remove_fdset(*fdset).await;
        }
    }

    /// Removes an fd set. Descriptors still in use stay open until QEMU exits.
    pub(super) async fn remove_fdset(&mut self, fdset: i64) {
        let removed = self.execute("remove an fd set", "remove-fd", json!({ "fdset-id": fdset }));
        if let Err(error) = removed.await {
            tracing::debug!(%error, fdset, "cannot remove fd set from QEMU");
        }
    }

    /// Passes a file to QEMU twice: read-write, and read-only for when it becomes a backing file. Returns the
    /// fd set ID and the mode that its node must have.
    pub(super) async fn add_fdset(
        &mut self,
        operation: &'static str,
        name: &str,
        file: &DiskFile,
        tuning: DiskTuning,
    ) -> Result<(i64, IoMode), HypervisorError> {
        let descriptors = fd_sets::open_rw_and_ro(&file.path)?;
        let mode = tuning.apply(&descriptors, file.format);
        let [read_write, read_only] = descriptors;
        let fdset = self.add_fd(operation, name, None, read_write.as_fd()).await?;
        self.add_fd(operation, name, Some(fdset), read_only.as_fd())
            .await?;
        Ok((fdset, mode))
    }

    /// Passes a descriptor for the node `name` to QEMU, in `fdset` or a new fd set. Returns the fd set ID.
    pub(super) async fn add_fd(
        &mut self,
        operation: &'static str,
        name: &str,
        fdset: Option<i64>,
        file: BorrowedFd<'_>,
    ) -> Result<i64, HypervisorError> {
        #[derive(Deserialize)]
        struct AddFdInfo {
            #[serde(rename = "fdset-id")]
            fdset: i64,
        }
        let mut add = json!({ "execute": "add-fd", "arguments": { "opaque": name } });
        if let Some(fdset) = fdset {
            add["arguments"]["fdset-id"] = fdset.into();
        }
        let added: AddFdInfo = self.call(operation, &add, Some(file)).await?;
        Ok(added.fdset)
    }

    /// Deletes the named nodes, except those in use, which QEMU refuses to delete.
    pub(super) async fn delete_nodes(&mut self, names: impl IntoIterator<Item = &str>) {
        for name in names {
            let command = json!({ "execute": "blockdev-del", "arguments": { "node-name": name } });
            let deleted: Result<serde::de::IgnoredAny, _> =
                self.call("delete a block node", &command, None).await;
            if let Err(error) = deleted {
                tracing::debug!(%error, node = name, "cannot delete block node");
            }
        }
    }

    /// Executes a command without arguments and discards the result.
    async fn execute_simple(
        &mut self,
        operation: &'static str,
        command: &str,
    ) -> Result<(), HypervisorError> {
        self.query::<serde::de::IgnoredAny>(operation, command)
            .await
            .map(drop)
    }

    /// Returns the UUID that QEMU was started with.
    pub async fn uuid(&mut self) -> Result<String, HypervisorError> {
        #[derive(Deserialize)]
        struct UuidInfo {
            #[serde(rename = "UUID")]
            uuid: String,
        }
        let info: UuidInfo = self.query("query the VM's UUID", "query-uuid").await?;
        Ok(info.uuid)
    }

    /// Returns the name that QEMU was started with, if any.
    pub async fn name(&mut self) -> Result<Option<String>, HypervisorError> {
        #[derive(Deserialize)]
        struct NameInfo {
            name: Option<String>,
        }
        let info: NameInfo = self.query("query the VM's name", "query-name").await?;
        Ok(info.name)
    }

    /// Queries the guest's run state.
    pub async fn status(&mut self) -> Result<QemuRunState, HypervisorError> {
        #[derive(Deserialize)]
        struct StatusInfo {
            status: String,
        }
        let info: StatusInfo = self.query("query the run state", "query-status").await?;
        Ok(match info.status.as_str() {
            "prelaunch" => QemuRunState::Healthy(GuestStatus::Prelaunch),
            "running" | "suspended" => QemuRunState::Healthy(GuestStatus::Running),
            "shutdown" => QemuRunState::Healthy(GuestStatus::PoweredOff),
            "inmigrate" | "finish-migrate" | "postmigrate" => QemuRunState::Healthy(GuestStatus::Migrating),
            "io-error" => QemuRunState::DiskFull,
            "internal-error" => QemuRunState::Crashed("its vCPUs stopped on an internal error"),
            "guest-panicked" => QemuRunState::Crashed("its kernel panicked"),
            // The vCPUs are stopped in all other states: `paused`, `debug`, `watchdog` and the snapshot
            // states.
            _ => QemuRunState::Healthy(GuestStatus::Paused),
        })
    }

    /// Pauses the vCPUs, and flushes the disks.
    pub async fn stop(&mut self) -> Result<(), HypervisorError> {
        let stop = async |qmp: &mut Self| qmp.execute_simple("pause the guest", "stop").await;
        self.with_timeout(DISK_COMMAND_TIMEOUT, stop).await
    }

    /// Starts or resumes the vCPUs.
    pub async fn cont(&mut self) -> Result<(), HypervisorError> {
        self.execute_simple("resume the guest", "cont").await
    }

    /// Presses the ACPI power button.
    pub async fn system_powerdown(&mut self) -> Result<(), HypervisorError> {
        self.execute_simple("press the power button", "system_powerdown")
            .await
    }

    /// Asks QEMU to exit.
    pub async fn quit(&mut self) -> Result<(), HypervisorError> {
        self.execute_simple("stop the process", "quit").await
    }
}

/// Turns a failed lookup of a disk's block node into an error.
pub(super) fn require_node<T>(
    operation: &'static str,
    disk: &str,
    node: Option<T>,
) -> Result<T, HypervisorError> {
    node.ok_or_else(|| HypervisorError::CommandFailed {
        hypervisor: HypervisorKind::Qemu,
        operation,
        reason: format!("disk {disk} has no writable block node"),
    })
}

/// Forwards responses and signals events until the connection closes or a line is not valid QMP.
async fn read_messages(
    mut lines: FramedRead<impl AsyncRead + Unpin, LinesCodec>,
    responses: mpsc::Sender<Result<Value, QmpError>>,
    io_errors: mpsc::Sender<Value>,
    wake_up: Arc<Notify>,
) {
    while let Some(line) = lines.next().await {
        let parsed = line
            .map_err(|error| error.to_string())
            .and_then(|line| serde_json::from_str::<QmpMessage>(&line).map_err(|error| error.to_string()));
        let response = match parsed {
            Ok(QmpMessage {
                error: Some(error), ..
            }) => Err(error),
            Ok(QmpMessage {
                response: Some(response),
                ..
            }) => Ok(response),
            Ok(QmpMessage { event, data, .. }) => {
                if event.as_deref() == Some("BLOCK_IO_ERROR") {
                    let _has_earlier_event = io_errors.try_send(data);
                }
                wake_up.notify_one();
                continue;
            }
            Err(error) => {
                tracing::debug!(error, "invalid QMP message; closing connection");
                break;
            }
        };
        if responses.send(response).await.is_err() {
            break;
        }
    }
    wake_up.notify_one();
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncBufReadExt, BufReader, duplex};

    /// Connects to a fake QEMU that sends a greeting and then the scripted responses, one per command.
    async fn connect_to_fake(script: &'static [&'static str]) -> Result<Qmp, HypervisorError> {
        let (ours, theirs) = duplex(64 * 1024);
        tokio::spawn(async move {
            let (read, mut write) = tokio::io::split(theirs);
            let greeting =
                b"{\"QMP\": {\"version\": {\"qemu\": {\"major\": 11}}, \"capabilities\": [\"new\"]}}\r\n";
            write.write_all(greeting).await.unwrap();
            let mut commands = BufReader::new(read).lines();
            for response in std::iter::once(&"{\"return\": {}}").chain(script) {
                commands.next_line().await.unwrap().unwrap();
                write
                    .write_all(format!("{response}\r\n").as_bytes())
                    .await
                    .unwrap();
            }
            // Keep the connection open.
            commands.next_line().await.unwrap();
        });
        let (read, write) = tokio::io::split(ours);
        Qmp::negotiate(read, write, COMMAND_TIMEOUT).await
    }

    #[tokio::test]
    async fn unknown_members_and_events_are_ignored() {
        let mut qmp = connect_to_fake(&[
            "{\"event\": \"OF_A_LATER_QEMU\", \"data\": {\"x\": 1}}\r\n{\"return\": {\"status\": \"running\", \"mood\": \"fine\"}}",
            "{\"return\": {\"status\": \"a-state-to-come\"}}",
        ])
        .await
        .unwrap();
        assert_eq!(
            qmp.status().await.unwrap(),
            QemuRunState::Healthy(GuestStatus::Running)
        );
        qmp.next_event().await;
        assert_eq!(
            qmp.status().await.unwrap(),
            QemuRunState::Healthy(GuestStatus::Paused)
        );
        assert!(qmp.is_open());
    }

    #[tokio::test]
    async fn late_response_is_not_matched_to_next_command() {
        let mut qmp = connect_to_fake(&[
            "{\"event\": \"NO_ANSWER_YET\"}",
            "{\"return\": {\"status\": \"running\"}}\r\n{\"return\": {\"status\": \"paused\"}}",
        ])
        .await
        .unwrap();
        let late = qmp.with_timeout(Duration::from_millis(10), async |qmp| qmp.status().await);
        assert!(matches!(late.await, Err(HypervisorError::TimedOut { .. })));
        assert_eq!(
            qmp.status().await.unwrap(),
            QemuRunState::Healthy(GuestStatus::Paused)
        );
    }

    #[tokio::test]
    async fn error_includes_qemu_description() {
        let script = &["{\"error\": {\"class\": \"GenericError\", \"desc\": \"not now\"}}"];
        let error = connect_to_fake(script).await.unwrap().cont().await.unwrap_err();
        assert!(
            error
                .to_string()
                .ends_with("cannot resume the guest (QEMU): not now"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn oversized_line_closes_connection() {
        let endless = Qmp::negotiate(tokio::io::repeat(b'x'), tokio::io::sink(), COMMAND_TIMEOUT);
        let error = endless.await.unwrap_err();
        assert!(matches!(error, HypervisorError::Control { .. }), "{error:?}");
    }
}
