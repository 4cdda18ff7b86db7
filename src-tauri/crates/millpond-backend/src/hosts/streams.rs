//! Proxies serial consoles, VNC screens and host shells between a host and the UI, as raw byte streams with
//! bounded buffers.

use std::sync::Arc;
use std::time::Duration;

use api::client::{BoxedStream, ClientError, GuestStream, RequestContext};
use api::guest_session::TerminalSize;
use bytes::{Bytes, BytesMut};
use serde::Deserialize;
use ssh_client::Shell;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use crate::app::App;
use crate::dial::ConnectionError;
use crate::error::AppError;
use crate::hosts::container_terminal::{self, ContainerView};

/// Maximum size of a chunk in either direction.
pub const CHUNK_BYTES_MAX: usize = 16 * 1024;

/// Queue capacity in each direction. If the UI stops reading, the guest blocks and memory use stays bounded.
const QUEUED_CHUNKS_MAX: usize = 16;

/// Time allowed for the guest to read pending input after the stream is closed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The console, screen or shell that a stream connects to.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum StreamTarget {
    /// An instance's serial console, starting with a replay of the last 64 KiB.
    Console { instance: Uuid },
    /// An instance's screen, keyboard and pointer, over the RFB (VNC) protocol.
    Screen { instance: Uuid },
    /// A shell on the host, as the user that this app logs in as.
    Shell,
    /// The log of an app's container, or a shell in it.
    Container {
        instance: Uuid,
        container: String,
        view: ContainerView,
    },
}

/// An open console, screen or shell. Several can be open concurrently. Dropping [`StreamOutput`] or the last
/// [`StreamInput`] closes it.
#[derive(Debug)]
pub struct ConsoleStream {
    pub output: StreamOutput,
    pub input: StreamInput,
}

/// Receives the guest's output.
#[derive(Debug)]
pub struct StreamOutput {
    chunks: mpsc::Receiver<Bytes>,
    /// Closes both directions when dropped.
    _close: DropGuard,
}

impl StreamOutput {
    /// Returns the next chunk, or `None` once the stream is closed. Cancel-safe.
    pub async fn next(&mut self) -> Option<Bytes> {
        self.chunks.recv().await
    }
}

/// Sends input to the guest. Cheap to clone.
#[derive(Debug, Clone)]
pub struct StreamInput {
    chunks: mpsc::Sender<Bytes>,
    /// Only set for a shell; guest consoles have no terminal size.
    size: Option<Arc<watch::Sender<TerminalSize>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the stream is closed")]
pub struct StreamClosed;

impl StreamInput {
    /// Sends input, waiting while the queue is full.
    pub async fn send(&self, data: Bytes) -> Result<(), StreamClosed> {
        self.chunks.send(data).await.map_err(|_| StreamClosed)
    }

    /// Sets the terminal size of a shell. Has no effect on other streams.
    pub fn resize(&self, size: TerminalSize) {
        if let Some(sender) = &self.size {
            sender.send_replace(size);
        }
    }
}

/// Opens a console, a screen or a shell.
pub async fn open(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    target: StreamTarget,
) -> Result<ConsoleStream, AppError> {
    let client = app.hosts().client(host)?;
    let box_guest_stream = |opened: Result<GuestStream, ClientError>| -> Result<BoxedStream, AppError> {
        Ok(Box::new(opened.map_err(|err| app.agent_error(host, err))?))
    };
    let (stream, size) = match target {
        StreamTarget::Console { instance } => {
            (box_guest_stream(client.console(context, instance).await)?, None)
        }
        StreamTarget::Screen { instance } => {
            (box_guest_stream(client.screen(context, instance).await)?, None)
        }
        StreamTarget::Container {
            instance,
            container,
            view,
        } => {
            let session = client
                .guest_session(context, instance)
                .await
                .map_err(|err| app.agent_error(host, err))?;
            let Shell { stream, size } = container_terminal::open(app, session, &container, view);
            (stream, Some(Arc::new(size)))
        }
        StreamTarget::Shell => {
            let Shell { stream, size } =
                (app.hosts().ssh_access(host)?.ssh.shell().await).map_err(ConnectionError::from)?;
            (stream, Some(Arc::new(size)))
        }
    };
    Ok(relay(app, stream, size))
}

/// Starts copying an open stream to and from bounded queues. `size` sets the terminal size of a shell.
#[doc(hidden)]
pub fn relay(
    app: &App,
    stream: BoxedStream,
    size: Option<Arc<watch::Sender<TerminalSize>>>,
) -> ConsoleStream {
    let (output_tx, output_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let (input_tx, input_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let close = app.shutdown_token().child_token();
    app.spawn(proxy(stream, output_tx, input_rx, close.clone()));
    ConsoleStream {
        output: StreamOutput {
            chunks: output_rx,
            _close: close.drop_guard(),
        },
        input: StreamInput {
            chunks: input_tx,
            size,
        },
    }
}

/// Copies bytes in both directions until either side closes. Input queued before `closed` is cancelled is
/// still delivered to the guest.
async fn proxy(
    stream: BoxedStream,
    output_tx: mpsc::Sender<Bytes>,
    mut input_rx: mpsc::Receiver<Bytes>,
    closed: CancellationToken,
) {
    let (mut from_guest, mut to_guest) = tokio::io::split(stream);
    let reading = async {
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES_MAX);
            match from_guest.read_buf(&mut chunk).await {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            }
            // If the receiver was dropped, the stream is closing; continue until the pending input is
            // delivered.
            let _ = output_tx.send(chunk.freeze()).await;
        }
    };
    let writing = async {
        loop {
            let chunk = tokio::select! {
                chunk = input_rx.recv() => chunk,
                () = closed.cancelled() => input_rx.try_recv().ok(),
            };
            let Some(chunk) = chunk else { return };
            let written = async {
                to_guest.write_all(&chunk).await?;
                to_guest.flush().await
            };
            if written.await.is_err() {
                return;
            }
        }
    };
    let drain_deadline = async {
        closed.cancelled().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        () = reading => {}
        () = writing => {}
        () = drain_deadline => {}
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;

    use super::*;

    const LINE: &str = "echo done > /data/homework\n";

    /// Returns the proxy future and the guest's end of a console with a four-byte buffer, closed with one
    /// line of input pending.
    fn closed_with_pending_input() -> (impl Future<Output = ()>, DuplexStream) {
        let (stream, guest) = tokio::io::duplex(4);
        let (output_tx, _) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let (input_tx, input_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
        for word in LINE.split_inclusive(' ') {
            input_tx.try_send(Bytes::from(word)).unwrap();
        }
        let closed = CancellationToken::new();
        closed.cancel();
        (proxy(Box::new(stream), output_tx, input_rx, closed), guest)
    }

    #[tokio::test]
    async fn pending_input_reaches_guest_after_close() {
        let (proxying, mut guest) = closed_with_pending_input();
        guest.write_all(b"# ").await.unwrap();
        let mut read = String::new();
        let ((), result) = tokio::join!(proxying, guest.read_to_string(&mut read));
        result.unwrap();
        assert_eq!(read, LINE);
    }

    #[tokio::test(start_paused = true)]
    async fn closed_stream_times_out_if_guest_stops_reading() {
        let (proxying, _guest) = closed_with_pending_input();
        let result = tokio::time::timeout(DRAIN_TIMEOUT * 2, proxying).await;
        assert!(result.is_ok());
    }
}
