//! HTTP client for the VMM's control socket. Each request has its own connection and a timeout.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::time::Duration;

use api::HypervisorKind;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::Request;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use microvm_api::{BACKING_FILES_MAX, ErrorResponse, IoStats, Route, VmInfo};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, Interest};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::hypervisor::HypervisorError;

/// Timeout for an ordinary request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a request that waits for in-flight disk writes.
const DISK_REQUEST_TIMEOUT: Duration = Duration::from_secs(70);
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Queries the VM's identity and status. Also returns the VMM's PID, taken from the socket's peer
/// credentials.
pub async fn query_vm(socket: &Path) -> Result<(VmInfo, u32), HypervisorError> {
    let operation = "query the VM status";
    let (body, pid) = with_timeout(operation, request(socket, Route::Machine)).await??;
    let vm = serde_json::from_slice(&body).map_err(|err| control_error(operation, err.into()))?;
    Ok((vm, pid))
}

/// Queries the counters of the VM's disks and network interfaces.
pub async fn query_io_stats(socket: &Path) -> Result<IoStats, HypervisorError> {
    let operation = "query the device statistics";
    let (body, _) = with_timeout(operation, request(socket, Route::Stats)).await??;
    serde_json::from_slice(&body).map_err(|err| control_error(operation, err.into()))
}

/// Sends a command without a body.
pub async fn send_command(
    socket: &Path,
    operation: &'static str,
    route: Route,
) -> Result<(), HypervisorError> {
    match with_timeout(operation, request(socket, route)).await? {
        Ok(_) => Ok(()),
        Err(HypervisorError::CommandFailed {
            hypervisor, reason, ..
        }) => Err(HypervisorError::CommandFailed {
            hypervisor,
            operation,
            reason,
        }),
        Err(error) => Err(error),
    }
}

/// Sends a command with a JSON body and any file descriptors, since the sandboxed VMM cannot open files.
///
/// The request is formatted by hand because HTTP clients cannot pass descriptors.
pub async fn send_json(
    socket: &Path,
    operation: &'static str,
    route: Route,
    payload: &impl Serialize,
    files: &[BorrowedFd<'_>],
) -> Result<(), HypervisorError> {
    let body = serde_json::to_string(payload).map_err(|err| control_error(operation, err.into()))?;
    let request = format!(
        "{} {} HTTP/1.1\r\nhost: microvm\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        route.method(),
        route.path(),
        body.len()
    );
    let exchange = async {
        let stream = UnixStream::connect(socket).await?;
        stream.writable().await?;
        stream.try_io(Interest::WRITABLE, || {
            send_with_fds(&stream, request.as_bytes(), files)
        })?;
        let mut response = Vec::new();
        let limit = u64::try_from(RESPONSE_BYTES_MAX).unwrap_or(u64::MAX);
        stream.take(limit).read_to_end(&mut response).await?;
        io::Result::Ok(response)
    };
    let response = timeout(DISK_REQUEST_TIMEOUT, exchange)
        .await
        .map_err(|_| timeout_error(operation, DISK_REQUEST_TIMEOUT))?;
    let response = response.map_err(|err| control_error(operation, err))?;
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let status = head.split(' ').nth(1).unwrap_or_default();
    if status.starts_with('2') {
        return Ok(());
    }
    let reason = serde_json::from_str::<ErrorResponse>(body).map(|refusal| refusal.message);
    Err(HypervisorError::CommandFailed {
        hypervisor: HypervisorKind::Microvm,
        operation,
        reason: reason.unwrap_or_else(|_| status.to_owned()),
    })
}

/// Sends the request in one `sendmsg` call; it always fits in a new connection's buffer.
fn send_with_fds(stream: &UnixStream, request: &[u8], files: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(BACKING_FILES_MAX))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if !files.is_empty() && !ancillary.push(SendAncillaryMessage::ScmRights(files)) {
        return Err(io::Error::other("too many files for one request"));
    }
    let sent = sendmsg(
        stream,
        &[IoSlice::new(request)],
        &mut ancillary,
        SendFlags::NOSIGNAL,
    )?;
    if sent == request.len() {
        Ok(())
    } else {
        Err(io::ErrorKind::WriteZero.into())
    }
}

/// Opens a streaming response. Returns the body and the connection future that drives it.
pub(super) async fn open_stream(
    socket: &Path,
    route: Route,
) -> Result<(Incoming, impl Future<Output = hyper::Result<()>> + use<>), HypervisorError> {
    let (mut sender, mut connection, _) = connect(socket).await?;
    let pending = sender.send_request(build_request(route)?);
    let response = tokio::select! {
        response = pending => response.map_err(http_error)?,
        closed = &mut connection => {
            closed.map_err(http_error)?;
            return Err(control_error("subscribe to VM events", io::ErrorKind::UnexpectedEof.into()));
        }
    };
    if response.status().is_success() {
        return Ok((response.into_body(), connection));
    }
    Err(HypervisorError::CommandFailed {
        hypervisor: HypervisorKind::Microvm,
        operation: "subscribe to VM events",
        reason: response.status().to_string(),
    })
}

async fn with_timeout<T>(
    operation: &'static str,
    work: impl Future<Output = T>,
) -> Result<T, HypervisorError> {
    timeout(REQUEST_TIMEOUT, work)
        .await
        .map_err(|_| timeout_error(operation, REQUEST_TIMEOUT))
}

pub(super) fn timeout_error(operation: &'static str, duration: Duration) -> HypervisorError {
    HypervisorError::TimedOut {
        hypervisor: HypervisorKind::Microvm,
        operation,
        timeout_ms: u32::try_from(duration.as_millis()).unwrap_or(u32::MAX),
    }
}

pub(super) fn control_error(operation: &'static str, err: io::Error) -> HypervisorError {
    HypervisorError::Control {
        hypervisor: HypervisorKind::Microvm,
        operation,
        err,
    }
}

/// Connects to the control socket. Also returns the peer's PID.
async fn connect(
    socket: &Path,
) -> Result<
    (
        http1::SendRequest<Empty<Bytes>>,
        http1::Connection<TokioIo<UnixStream>, Empty<Bytes>>,
        u32,
    ),
    HypervisorError,
> {
    let failed = |err: io::Error| control_error("connect to the control socket", err);
    let stream = UnixStream::connect(socket).await.map_err(failed)?;
    let pid = stream
        .peer_cred()
        .and_then(|peer| peer.pid().ok_or_else(|| io::ErrorKind::NotFound.into()))
        .and_then(|pid| u32::try_from(pid).map_err(|_| io::ErrorKind::InvalidData.into()))
        .map_err(failed)?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(http_error)?;
    Ok((sender, connection, pid))
}

fn http_error(err: hyper::Error) -> HypervisorError {
    control_error("communicate over the control socket", io::Error::other(err))
}

fn build_request(route: Route) -> Result<Request<Empty<Bytes>>, HypervisorError> {
    Request::builder()
        .method(route.method())
        .uri(route.path())
        .header(hyper::header::HOST, "microvm")
        .body(Empty::new())
        .map_err(|err| control_error("build a control request", io::Error::other(err)))
}

async fn request(socket: &Path, route: Route) -> Result<(Bytes, u32), HypervisorError> {
    let failed = |err: io::Error| control_error("read from the control socket", err);
    let (mut sender, connection, pid) = connect(socket).await?;
    let request = build_request(route)?;
    let answered = async {
        let response = sender.send_request(request).await.map_err(http_error)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
            .collect()
            .await;
        let body = body.map_err(|err| failed(io::Error::other(err)))?.to_bytes();
        if status.is_success() {
            return Ok((body, pid));
        }
        let reason = serde_json::from_slice::<ErrorResponse>(&body).map(|refusal| refusal.message);
        Err(HypervisorError::CommandFailed {
            hypervisor: HypervisorKind::Microvm,
            operation: "complete a control request",
            reason: reason.unwrap_or_else(|_| status.to_string()),
        })
    };
    // Drive the connection while waiting for the response; it is dropped afterwards.
    tokio::pin!(connection);
    tokio::pin!(answered);
    tokio::select! {
        response = &mut answered => response,
        closed = &mut connection => match closed {
            Ok(()) => answered.await,
            Err(err) => Err(http_error(err)),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;

    use microvm_api::RunState;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixListener;

    use super::*;

    /// Serves one request and returns it as text.
    async fn serve_once(listener: UnixListener, status: &str, body: &str) -> String {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut received = vec![0; 1024];
        let length = stream.read(&mut received).await.unwrap();
        let response = format!(
            "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(response.as_bytes()).await.unwrap();
        String::from_utf8_lossy(&received[..length]).into_owned()
    }

    fn bind_socket() -> (tempfile::TempDir, std::path::PathBuf, UnixListener) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("api.sock");
        let listener = UnixListener::bind(&path).unwrap();
        (dir, path, listener)
    }

    #[tokio::test]
    async fn query_returns_vm_identity_status_and_pid() {
        let (_dir, path, listener) = bind_socket();
        let body =
            r#"{"id":"x","vcpus":1,"memory_mib":64,"version":"1","state":"paused","full_disk":"disk"}"#;
        let server = tokio::spawn(serve_once(listener, "200 OK", body));
        let (vm, pid) = query_vm(&path).await.unwrap();
        assert_eq!(vm.identity.id, "x");
        assert_eq!(vm.status.state, RunState::Paused);
        assert_eq!(vm.status.full_disk.as_deref(), Some("disk"));
        assert_eq!(pid, std::process::id());
        assert!(server.await.unwrap().starts_with("GET /v1/machine HTTP/1.1"));
    }

    #[tokio::test]
    async fn error_names_operation_and_cause() {
        let (_dir, path, listener) = bind_socket();
        let body = r#"{"code":"wrong_state","message":"the VM is already running"}"#;
        let server = tokio::spawn(serve_once(listener, "409 Conflict", body));
        let error = send_command(&path, "resume the guest", Route::Resume)
            .await
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "cannot resume the guest (the microVM hypervisor): the VM is already running"
        );
        assert!(server.await.unwrap().starts_with("POST /v1/resume"));
    }

    #[tokio::test]
    async fn request_with_body_and_fd_is_valid_http() {
        let (_dir, path, listener) = bind_socket();
        let body = r#"{"code":"no_disk","message":"there is no such disk"}"#;
        let server = tokio::spawn(serve_once(listener, "409 Conflict", body));
        let payload = serde_json::json!({ "id": "disk" });
        let file = tempfile::tempfile().unwrap();
        let result = send_json(&path, "grow", Route::Disks, &payload, &[file.as_fd()]).await;
        let error = result.unwrap_err().to_string();
        assert!(
            error.ends_with("cannot grow (the microVM hypervisor): there is no such disk"),
            "{error}"
        );
        let received = server.await.unwrap();
        assert!(received.starts_with("PUT /v1/disks HTTP/1.1\r\n"), "{received}");
        assert!(
            received.ends_with("content-length: 13\r\nconnection: close\r\n\r\n{\"id\":\"disk\"}"),
            "{received}"
        );
    }

    #[tokio::test]
    async fn missing_socket_fails_immediately() {
        let dir = tempfile::tempdir().unwrap();
        let error = query_vm(&dir.path().join("api.sock")).await.unwrap_err();
        assert!(matches!(error, HypervisorError::Control { .. }), "{error}");
    }
}
