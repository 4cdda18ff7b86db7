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

use api::HypervisorKind;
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

use super::version::QemuVersion;
use crate::hypervisor::{GuestStatus, HypervisorError};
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
    /// Paused on `ENOSPC`.
    DiskFull,
    /// Paused on another I/O error, as only a guest that was launched during a restore is.
    DiskFailed,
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

    pub(super) async fn version(&mut self) -> Result<QemuVersion, HypervisorError> {
        #[derive(Deserialize)]
        struct VersionInfo {
            qemu: QemuVersion,
        }
        let info: VersionInfo = self.query("query the version", "query-version").await?;
        Ok(info.qemu)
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

    async fn has_failed_disk(&mut self) -> Result<bool, HypervisorError> {
        #[derive(Deserialize)]
        struct BlockInfo {
            #[serde(rename = "io-status")]
            io_status: Option<String>,
        }
        let drives: Vec<BlockInfo> = self.query("query the disks' state", "query-block").await?;
        Ok(drives
            .iter()
            .any(|drive| drive.io_status.as_deref() == Some("failed")))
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
            "io-error" if self.has_failed_disk().await? => QemuRunState::DiskFailed,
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
