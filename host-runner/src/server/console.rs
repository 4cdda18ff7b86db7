//! Serial console endpoint: upgrades the HTTP connection to a raw byte stream to the guest's serial port.

use std::time::Duration;

use api::{ApiError, CONSOLE_PROTOCOL, ErrorCode, RunState};
use axum::extract::{Request, State};
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use hyper::upgrade::Upgraded;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::PathId;
use super::upgrade;
use crate::compute::manager::state_name;
use crate::hypervisor::console::{BacklogReceiver, ConsoleViewer};

/// Time to wait for the console of a guest that is starting.
const CONSOLE_STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
/// A viewer is disconnected if one write to it takes longer than this.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval for checking whether a viewer that has closed its input is still connected.
const HANGUP_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Size limit for one read or write, in either direction.
const CHUNK_BYTES_MAX: usize = 4096;

pub async fn open(
    State(api): State<ApiState>,
    PathId(id): PathId,
    request: Request,
) -> Result<Response, ErrorResponse> {
    upgrade::require(request.headers(), CONSOLE_PROTOCOL, "the console")?;
    let instance = api.instances.get(id).await?;
    let not_running = || {
        let state = state_name(instance.state);
        ApiError::new(
            ErrorCode::WrongState,
            format!("cannot open the console: the instance is {state}, not running"),
        )
        .with("state", state)
        .with("action", "console")
    };
    let wait = match instance.state {
        RunState::Creating | RunState::Starting if instance.wanted_running => CONSOLE_STARTUP_TIMEOUT,
        RunState::Running | RunState::Paused | RunState::Stopping => Duration::from_secs(2),
        _ => return Err(not_running().into()),
    };
    let hub = tokio::time::timeout(wait, api.instances.reconciler.consoles().wait_for(id))
        .await
        .ok()
        .flatten()
        .ok_or_else(not_running)?;
    let viewer = hub.join().await.ok_or_else(not_running)?;
    Ok(upgrade::accept(&api, request, CONSOLE_PROTOCOL, |upgraded| {
        run_session(upgraded, viewer)
    }))
}

/// Connects a viewer to the console until either side closes.
async fn run_session(upgraded: Upgraded, viewer: ConsoleViewer) {
    let Some((connection, buffered)) = upgrade::into_unix_stream(upgraded) else {
        return;
    };
    let (read, write) = connection.into_split();
    let ConsoleViewer {
        replay,
        output,
        input,
    } = viewer;
    tokio::select! {
        () = forward_output(write, replay, output) => {}
        () = forward_input(read, buffered, input) => {}
    }
}

async fn forward_output(mut write: OwnedWriteHalf, replay: Bytes, mut output: BacklogReceiver) {
    let mut next = Some(replay);
    while let Some(mut rest) = next {
        while !rest.is_empty() {
            let chunk = rest.split_to(rest.len().min(CHUNK_BYTES_MAX));
            match tokio::time::timeout(WRITE_TIMEOUT, write.write_all(&chunk)).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) | Err(_) => return,
            }
        }
        next = output.recv().await;
    }
    // Shutting down fails only if the viewer is already gone.
    let _ = write.shutdown().await;
}

/// Forwards the viewer's input until the viewer disconnects or the console closes.
async fn forward_input(mut read: OwnedReadHalf, buffered: Bytes, input: mpsc::Sender<Bytes>) {
    if !buffered.is_empty() && input.send(buffered).await.is_err() {
        return;
    }
    let mut buffer = BytesMut::with_capacity(CHUNK_BYTES_MAX);
    loop {
        match read.read_buf(&mut buffer).await {
            Ok(0) => break,
            Ok(_) => {
                if input.send(buffer.split().freeze()).await.is_err() {
                    return;
                }
                buffer.reserve(CHUNK_BYTES_MAX);
            }
            Err(_) => return,
        }
    }
    // A viewer that has closed its input may still be watching. Poll for a full disconnect, which would
    // otherwise go unnoticed on an idle console and occupy a viewer slot.
    while !has_hung_up(&read) {
        tokio::time::sleep(HANGUP_POLL_INTERVAL).await;
    }
}

/// Returns whether the peer has closed both directions. EOF on its input alone does not show that.
fn has_hung_up(read: &OwnedReadHalf) -> bool {
    let stream: &UnixStream = read.as_ref();
    // `POLLHUP` is reported regardless of the requested events.
    let mut fds = [PollFd::new(stream, PollFlags::empty())];
    let no_wait = Timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    let polled = poll(&mut fds, Some(&no_wait));
    polled.is_err() || fds[0].revents().intersects(PollFlags::HUP | PollFlags::ERR)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
        tokio::time::timeout(Duration::from_secs(10), work)
            .await
            .expect("timed out after ten seconds")
    }

    #[tokio::test]
    async fn half_closed_viewer_still_receives_output() {
        let (ours, mut peer) = UnixStream::pair().unwrap();
        let (read, mut write) = ours.into_split();
        peer.shutdown().await.unwrap();
        assert!(!has_hung_up(&read));
        write.write_all(b"shown").await.unwrap();
        let mut output = [0; 5];
        with_timeout(peer.read_exact(&mut output)).await.unwrap();
        drop(peer);
        assert!(has_hung_up(&read));
    }

    #[tokio::test]
    async fn disconnect_is_detected_on_idle_console() {
        let (ours, mut peer) = UnixStream::pair().unwrap();
        let (read, _write) = ours.into_split();
        let (input, mut typed) = mpsc::channel(1);
        let forwarding = tokio::spawn(forward_input(read, Bytes::from_static(b"early"), input));
        assert_eq!(with_timeout(typed.recv()).await.unwrap(), b"early"[..]);
        peer.write_all(b"final input").await.unwrap();
        peer.shutdown().await.unwrap();
        assert_eq!(with_timeout(typed.recv()).await.unwrap(), b"final input"[..]);
        drop(peer);
        with_timeout(forwarding).await.unwrap();
    }
}
