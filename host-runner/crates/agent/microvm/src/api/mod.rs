//! The control API: HTTP/1.1 and JSON over a Unix socket, usable with `curl --unix-socket`.
//!
//! | Request | Effect |
//! |---|---|
//! | `GET /v1/machine` | Returns the VM's identity and status. `full_disk` names the disk that paused the VM by running out of space |
//! | `POST /v1/pause`, `/v1/resume` | Pauses or resumes the vCPUs |
//! | `POST /v1/stop` | Presses the ACPI power button |
//! | `POST /v1/kill` | Exits the process immediately. A snapshot in progress is left without its state, and is invalid |
//! | `POST /v1/snapshots` | `{"name": …, "incremental": false}`: writes a snapshot to the attached file descriptor, or else to a directory. A running VM is paused meanwhile |
//! | `GET /v1/stats` | Returns device and guest memory statistics |
//! | `PUT /v1/balloon` | `{"size_mib": …}`: sets the balloon's target size |
//! | `GET /v1/events` | Streams events, one object per line, until either side closes. Empty lines are keep-alives |
//! | `PUT /v1/disks` | `{"id": …, "size_mib": …}`: enlarges a disk; images can grow to 64 TiB |
//! | `POST /v1/overlays` | `{"id": …}` with an attached file descriptor: freezes the disk's top layer and adds the file as an overlay |
//! | `PUT /v1/backing-chains` | `{"id": …, "formats": ["qcow2", "raw"]}` with one attached file descriptor per format, uppermost first: replaces the files below the disk's top layer with files of the same contents |
//!
//! # Snapshots
//!
//! An incremental snapshot builds on the last snapshot written. If there is none, it builds on the snapshot
//! the VM was restored from, provided that `log_writes` is set. Otherwise the request is rejected.
//!
//! A snapshot can be restored on this host or another. A guest that keeps running after a snapshot
//! acknowledges data that its peers will not resend. To migrate a guest with its connections intact, pause
//! it, take the snapshot and then `kill` it. Disks are not part of a snapshot, but the guest's writes are
//! flushed to them first, and the snapshot fails if the flush does.
//!
//! # Ordering and timeouts
//!
//! Commands run one at a time, and a response arrives within about a minute. The error `busy` means that the
//! command did not run and never will; `unfinished` means that it is running and will take effect. A command
//! is not started if its client has disconnected.
//!
//! # Security
//!
//! Any process that can open the socket has full control, so access depends on the permissions of its
//! directory. Even so, a malformed or idle client must not be able to take down the VM: request size and
//! connection count are limited, and each connection has a deadline.

mod client;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod http;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, TrySendError};
use std::thread;
use std::time::Duration;

use microvm_api::{
    BACKING_FILES_MAX, BackingChainRequest, BalloonRequest, DiskRequest, ErrorCode, ErrorResponse,
    ExitReason, OverlayRequest, Route, SnapshotInfo, SnapshotRequest, VmEvent, VmIdentity, VmInfo, VmStatus,
};
use serde::{Deserialize, Serialize};

use self::client::ClientConnection;
use self::http::Request;
use crate::command::{CommandResponse, VmCommand};
use crate::devices::virtio::block::BackingFile;
use crate::error_chain::format_error_chain;
use crate::events::EventBroadcaster;
use crate::exit_recorder::ExitRecorder;
use crate::pending_command::{CommandResult, DisconnectCheck, WaitError, command_channel};
use crate::state_driver::DriverEvent;
use crate::vm::DeviceStats;

/// Maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 16;
/// Time allowed for a client to send its request, and again to read the response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying `accept` after a transient error, such as running out of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Time allowed for the state driver to execute a command. A pause waits for in-flight I/O, which a slow disk
/// can delay.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Stack size of a connection thread, in bytes.
const STACK_SIZE: usize = 128 << 10;

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum ResponseBody {
    Info(VmInfo),
    Status(VmStatus),
    Snapshot(SnapshotInfo),
    Stats(Box<DeviceStats>),
    Exited(ExitReason),
    Error(ErrorResponse),
}

/// Idle time after which an event stream sends an empty line to detect a disconnected client.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// State shared by all control API connections.
pub struct ApiServer {
    /// Fixed properties of the VM.
    pub identity: VmIdentity,
    /// Event queue of the state driver.
    pub events: SyncSender<DriverEvent>,
    /// Source of VM events for `GET /v1/events`.
    pub broadcaster: Arc<EventBroadcaster>,
    /// Records the exit reason for a kill request.
    pub exit_recorder: Arc<ExitRecorder>,
    /// Exits the process. Called after the exit reason has been recorded.
    pub exit_process: fn(&ExitReason),
}

impl ApiServer {
    /// Accepts and serves connections. Returns only if the listener fails.
    pub fn serve(self, listener: &UnixListener) -> io::Error {
        let api = Arc::new(self);
        let connections = Arc::new(AtomicUsize::new(0));
        loop {
            let mut stream = match listener.accept() {
                Ok((stream, _)) => stream,
                Err(err) if is_transient(&err) => {
                    // The pending connection keeps the listener ready, so an immediate retry would spin.
                    thread::sleep(ACCEPT_RETRY_DELAY);
                    continue;
                }
                Err(err) => return err,
            };
            if connections.fetch_add(1, Ordering::AcqRel) >= CONNECTIONS_MAX {
                connections.fetch_sub(1, Ordering::AcqRel);
                let _client_gone = http::write_response(
                    &mut stream,
                    503,
                    &error_body(ErrorCode::Busy, "too many connections"),
                );
                continue;
            }
            let (shared, count) = (Arc::clone(&api), Arc::clone(&connections));
            let spawned = thread::Builder::new()
                .name("api connection".to_owned())
                .stack_size(STACK_SIZE)
                .spawn(move || {
                    // A client that has disconnected needs no response.
                    let _client_gone = shared.handle_connection(stream);
                    count.fetch_sub(1, Ordering::AcqRel);
                });
            if spawned.is_err() {
                connections.fetch_sub(1, Ordering::AcqRel);
            }
        }
    }

    fn handle_connection(&self, stream: UnixStream) -> io::Result<()> {
        let mut client = ClientConnection::new(stream, CLIENT_TIMEOUT);
        let request = match http::read_request(&mut client) {
            Ok(request) => request,
            Err(error) => {
                let Some(status) = error.status() else {
                    return Ok(());
                };
                return http::write_response(
                    &mut client,
                    status,
                    &error_body(ErrorCode::BadRequest, &error.to_string()),
                );
            }
        };
        let (status, body) = match route_request(&request, client.take_files()) {
            Ok(ApiAction::StreamEvents) => return self.stream_events(&mut client),
            Ok(ApiAction::Kill) => self.kill(),
            Ok(ApiAction::Command(command)) => self.handle_command(command, client.disconnect_check()),
            Err(rejection) => rejection,
        };
        client.reset_deadline(CLIENT_TIMEOUT);
        let sent = http::write_response(&mut client, status, &body);
        if let ResponseBody::Exited(exit_reason) = &body {
            (self.exit_process)(exit_reason);
        }
        sent
    }

    /// Streams events until the client disconnects or falls behind.
    fn stream_events(&self, client: &mut ClientConnection) -> io::Result<()> {
        let subscription = self.broadcaster.subscribe();
        client.reset_deadline(CLIENT_TIMEOUT);
        let Some(subscription) = subscription else {
            return http::write_response(
                client,
                503,
                &error_body(ErrorCode::Busy, "too many event subscribers"),
            );
        };
        // Query the state after subscribing, so that a concurrent change is reported twice rather than
        // missed.
        let Ok(Ok(CommandResponse::Status(VmStatus { state, .. }))) =
            self.send_command(VmCommand::GetStatus, client.disconnect_check())
        else {
            return http::write_response(client, 503, &error_body(ErrorCode::Ended, "the VMM is exiting"));
        };
        http::start_stream(client)?;
        http::write_line(client, &VmEvent::Listening { state })?;
        loop {
            let next = subscription.recv_timeout(KEEPALIVE_INTERVAL);
            client.reset_deadline(CLIENT_TIMEOUT);
            match next {
                Ok(event) => http::write_line(client, &event)?,
                Err(RecvTimeoutError::Timeout) => client.write_all(b"\n")?,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    }

    fn handle_command(&self, command: VmCommand, is_disconnected: DisconnectCheck) -> (u16, ResponseBody) {
        let include_identity = matches!(command, VmCommand::GetStatus);
        match self.send_command(command, is_disconnected) {
            Ok(Ok(CommandResponse::Status(status))) if include_identity => {
                let identity = self.identity.clone();
                (200, ResponseBody::Info(VmInfo { identity, status }))
            }
            Ok(Ok(CommandResponse::Status(status))) => (200, ResponseBody::Status(status)),
            Ok(Ok(CommandResponse::Snapshot(snapshot))) => (200, ResponseBody::Snapshot(snapshot)),
            Ok(Ok(CommandResponse::Stats(stats))) => (200, ResponseBody::Stats(stats)),
            Ok(Err(error)) => (409, error_body(error.code(), &format_error_chain(&error))),
            Err(wait_error) => (503, error_body(error_code(wait_error), &wait_error.to_string())),
        }
    }

    /// Records the kill as the exit reason. The process exits once the response has been sent.
    fn kill(&self) -> (u16, ResponseBody) {
        match self.exit_recorder.record(&ExitReason::Killed) {
            Ok(()) => (200, ResponseBody::Exited(ExitReason::Killed)),
            Err(_already_recorded) => (
                503,
                error_body(
                    error_code(WaitError::DriverStopped),
                    &WaitError::DriverStopped.to_string(),
                ),
            ),
        }
    }

    fn send_command(
        &self,
        command: VmCommand,
        is_disconnected: DisconnectCheck,
    ) -> Result<CommandResult, WaitError> {
        let (pending, receiver) = command_channel(command, is_disconnected);
        match self.events.try_send(DriverEvent::Request(pending)) {
            Ok(()) => receiver.wait(COMMAND_TIMEOUT),
            Err(TrySendError::Full(_)) => Err(WaitError::NotStarted),
            Err(TrySendError::Disconnected(_)) => Err(WaitError::DriverStopped),
        }
    }
}

/// Returns the control API error code for `error`.
fn error_code(error: WaitError) -> ErrorCode {
    match error {
        WaitError::NotStarted => ErrorCode::Busy,
        WaitError::InProgress => ErrorCode::Unfinished,
        WaitError::DriverStopped => ErrorCode::Ended,
    }
}

/// Returns whether an `accept` error is temporary, such as an aborted connection or a resource shortage.
fn is_transient(err: &io::Error) -> bool {
    matches!(
        err.raw_os_error(),
        Some(libc::EINTR | libc::ECONNABORTED | libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM)
    )
}

/// The action that a request maps to.
enum ApiAction {
    /// Stream events.
    StreamEvents,
    /// Exit the process. Bypasses the state driver, which may be busy.
    Kill,
    /// Send a command to the state driver.
    Command(VmCommand),
}

/// Maps a request to an action or an error response. `files` are the attached descriptors; they are closed if
/// the route does not use them.
fn route_request(request: &Request, files: Vec<File>) -> Result<ApiAction, (u16, ResponseBody)> {
    let (method, path) = (request.method.as_str(), request.path.as_str());
    let Some(route) = Route::ALL.into_iter().find(|route| route.path() == path) else {
        return Err((
            404,
            error_body(ErrorCode::NotFound, &format!("no such endpoint: {path}")),
        ));
    };
    if route.method() != method {
        let message = format!("method {method} is not allowed for {path}");
        return Err((405, error_body(ErrorCode::MethodNotAllowed, &message)));
    }
    Ok(ApiAction::Command(match route {
        Route::Events => return Ok(ApiAction::StreamEvents),
        Route::Kill => return Ok(ApiAction::Kill),
        Route::Machine => VmCommand::GetStatus,
        Route::Pause => VmCommand::Pause,
        Route::Resume => VmCommand::Resume,
        Route::Stop => VmCommand::PressPowerButton,
        Route::Snapshots => {
            let SnapshotRequest { name, incremental } = parse_body(request)?;
            let file = only_file(files);
            if incremental && file.is_some() {
                let message = "an incremental snapshot cannot be written to an attached file";
                return Err((400, error_body(ErrorCode::BadRequest, message)));
            }
            VmCommand::Snapshot {
                name,
                incremental,
                file,
            }
        }
        Route::Stats => VmCommand::GetStats,
        Route::Balloon => {
            let BalloonRequest { size_mib } = parse_body(request)?;
            VmCommand::SetBalloon { size_mib }
        }
        Route::Disks => {
            let DiskRequest { id, size_mib } = parse_body(request)?;
            VmCommand::GrowDisk { id, size_mib }
        }
        Route::Overlays => {
            let OverlayRequest { id } = parse_body(request)?;
            let message =
                "the overlay must be attached to the request as its only file descriptor (SCM_RIGHTS)";
            let file =
                only_file(files).ok_or_else(|| (400, error_body(ErrorCode::CannotOverlay, message)))?;
            VmCommand::AddOverlay { id, file }
        }
        Route::BackingChains => {
            let BackingChainRequest { id, formats } = parse_body(request)?;
            if files.is_empty() || files.len() != formats.len() {
                let message = format!(
                    "1 to {BACKING_FILES_MAX} backing files must be attached to the request (SCM_RIGHTS), one per format"
                );
                return Err((400, error_body(ErrorCode::CannotReopen, &message)));
            }
            let files = std::iter::zip(files, formats)
                .map(|(file, format)| BackingFile { file, format })
                .collect();
            VmCommand::ReopenBackingChain { id, files }
        }
    }))
}

/// Returns the file if there is exactly one.
fn only_file(mut files: Vec<File>) -> Option<File> {
    files.pop().filter(|_| files.is_empty())
}

fn parse_body<T: for<'a> Deserialize<'a>>(request: &Request) -> Result<T, (u16, ResponseBody)> {
    serde_json::from_slice(&request.body).map_err(|err| {
        (
            400,
            error_body(ErrorCode::BadRequest, &format!("invalid request body: {err}")),
        )
    })
}

fn error_body(code: ErrorCode, message: &str) -> ResponseBody {
    ResponseBody::Error(ErrorResponse {
        code,
        message: message.to_owned(),
    })
}
