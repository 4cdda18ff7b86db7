//! Adapts an SSH channel to an async byte stream.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::client::ClientError;
use api::guest_session::TerminalSize;
use bytes::{Bytes, BytesMut};
use russh::client::Msg;
use russh::{Channel, ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, ReadHalf, WriteHalf, duplex,
    split,
};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::SshError;
use super::connection::SshConnection;
use super::handler::sanitize;

/// Buffer size per stream and direction.
const PIPE_BUFFER_BYTES: usize = 256 * 1024;
/// How long a reader may leave the buffer full before its stream is closed. russh serves all channels of a
/// connection from one loop, so a stalled reader would block the host's other streams and the keepalive
/// replies.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of a command's stderr is captured.
const STDERR_BYTES_MAX: usize = 1024;

/// First line that the remote command prints. It separates the agent's data from earlier output of shell
/// startup files, such as `echo Welcome` in `.bashrc`.
pub const START_MARKER: &str = "host-runner-connect begins";
/// Limit on the output that may precede the start marker.
const PREAMBLE_BYTES_MAX: usize = 64 * 1024;

/// Discards the login shell's output up to the start marker.
#[derive(Debug, Default)]
struct PreambleFilter {
    buffer: Vec<u8>,
    done: bool,
}

impl PreambleFilter {
    /// Returns the part of `chunk` that follows the preamble, or `None` if the preamble exceeds its size
    /// limit.
    fn strip(&mut self, chunk: Bytes) -> Option<Bytes> {
        if self.done {
            return Some(chunk);
        }
        self.buffer.extend_from_slice(&chunk);
        let marker = format!("{START_MARKER}\n");
        let found = self
            .buffer
            .windows(marker.len())
            .position(|part| part == marker.as_bytes());
        let start = match found {
            Some(index) => index + marker.len(),
            // A forced command in `authorized_keys` runs instead of ours and prints no marker.
            None if self.buffer.starts_with(b"HTTP/1.") => 0,
            None => return (self.buffer.len() <= PREAMBLE_BYTES_MAX).then(Bytes::new),
        };
        self.done = true;
        Some(Bytes::from(std::mem::take(&mut self.buffer)).slice(start..))
    }
}

/// Builds the error for a command that produced no output, from its exit status and stderr.
pub(super) type AgentMissingErrorFn = Box<dyn FnOnce(Option<u32>, &str) -> SshError + Send>;

/// The remote end of a channel.
pub(super) enum ChannelTarget {
    /// The agent's Unix socket, or a forwarded TCP port.
    Socket,
    /// A command that relays its stdin and stdout to the agent's socket.
    Command {
        /// Set when the first byte arrives, which proves that the command exists and works.
        responded: Arc<OnceLock<()>>,
        /// Called if the command exits without any output.
        make_error: AgentMissingErrorFn,
    },
    /// An interactive shell on a pseudo-terminal.
    Shell {
        /// Updates of the terminal size.
        sizes: watch::Receiver<TerminalSize>,
    },
}

/// A byte stream over one channel. Dropping it closes the channel.
pub(super) struct ChannelStream {
    pipe: DuplexStream,
    failure: Arc<OnceLock<Arc<SshError>>>,
    _close: DropGuard,
}

impl ChannelStream {
    /// Wraps a channel. The stream keeps the connection alive.
    pub(super) fn new(channel: Channel<Msg>, connection: Arc<SshConnection>, target: ChannelTarget) -> Self {
        let (pipe, inner) = duplex(PIPE_BUFFER_BYTES);
        let failure = Arc::new(OnceLock::new());
        let dropped = CancellationToken::new();
        let pump = ChannelPump {
            connection,
            target,
            failure: failure.clone(),
        };
        // The task exits when the stream is dropped (through the guard below) or the connection closes (the
        // channel then yields no more messages).
        tokio::spawn(pump.run(channel, inner, dropped.clone()));
        Self {
            pipe,
            failure,
            _close: dropped.drop_guard(),
        }
    }

    fn io_error(&self) -> Option<io::Error> {
        self.failure
            .get()
            .map(|err| io::Error::other(ClientError::Transport(err.clone())))
    }
}

impl AsyncRead for ChannelStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.pipe).poll_read(cx, buffer));
        let at_end = result.is_err() || (buffer.filled().len() == filled_before && buffer.remaining() > 0);
        Poll::Ready(match self.io_error().filter(|_| at_end) {
            Some(err) => Err(err),
            None => result,
        })
    }
}

impl AsyncWrite for ChannelStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.pipe).poll_write(cx, bytes));
        Poll::Ready(result.map_err(|err| self.io_error().unwrap_or(err)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(cx)
    }
}

/// Copies bytes between a channel and a pipe in both directions.
struct ChannelPump {
    connection: Arc<SshConnection>,
    target: ChannelTarget,
    failure: Arc<OnceLock<Arc<SshError>>>,
}

impl ChannelPump {
    async fn run(mut self, channel: Channel<Msg>, inner: DuplexStream, dropped: CancellationToken) {
        let (channel_reader, channel_writer) = channel.split();
        let (pipe_reader, pipe_writer) = split(inner);
        let sizes = match &self.target {
            ChannelTarget::Shell { sizes } => Some(sizes.clone()),
            ChannelTarget::Socket | ChannelTarget::Command { .. } => None,
        };
        {
            let resizing = forward_window_changes(sizes, &channel_writer);
            let inbound = self.copy_inbound(channel_reader, pipe_writer);
            let outbound = copy_outbound(pipe_reader, &channel_writer);
            tokio::pin!(inbound, outbound, resizing);
            let mut sending = true;
            loop {
                tokio::select! {
                    () = &mut inbound => break,
                    () = &mut outbound, if sending => sending = false,
                    never = &mut resizing => match never {},
                    () = dropped.cancelled() => break,
                }
            }
        }
        // A failure means that the channel is already closed.
        let _ = channel_writer.close().await;
    }

    /// Copies from the channel to the pipe until the channel closes or the local reader stalls or is dropped.
    async fn copy_inbound(
        &mut self,
        mut channel_reader: ChannelReadHalf,
        mut pipe_writer: WriteHalf<DuplexStream>,
    ) {
        let mut received = false;
        let mut exit_status = None;
        let mut stderr = Vec::new();
        let mut preamble = PreambleFilter {
            done: !matches!(self.target, ChannelTarget::Command { .. }),
            ..PreambleFilter::default()
        };
        loop {
            match channel_reader.wait().await {
                Some(ChannelMsg::Data { data }) => {
                    let Some(data) = preamble.strip(data) else {
                        stderr = b"the login shell prints too much output on startup".to_vec();
                        break;
                    };
                    if data.is_empty() {
                        continue;
                    }
                    received = true;
                    if let ChannelTarget::Command { responded, .. } = &self.target {
                        responded.get_or_init(|| ());
                    }
                    if !matches!(
                        tokio::time::timeout(STALL_TIMEOUT, pipe_writer.write_all(&data)).await,
                        Ok(Ok(()))
                    ) {
                        return;
                    }
                }
                Some(ChannelMsg::ExtendedData { data, .. }) => {
                    let remaining = STDERR_BYTES_MAX.saturating_sub(stderr.len());
                    stderr.extend_from_slice(&data[..data.len().min(remaining)]);
                }
                Some(ChannelMsg::ExitStatus { exit_status: status }) => exit_status = Some(status),
                // For a command, EOF is deferred so that the reader gets it together with the cause of the
                // exit.
                Some(ChannelMsg::Eof) if !matches!(self.target, ChannelTarget::Command { .. }) => {
                    let _ = pipe_writer.shutdown().await;
                }
                Some(ChannelMsg::Close) => break,
                Some(_) => {}
                None => {
                    // The channel ended without a close message: the connection has dropped.
                    if self.connection.handle.is_closed() {
                        self.fail(self.connection.closed_error());
                    }
                    break;
                }
            }
        }
        if let ChannelTarget::Command { make_error, .. } =
            std::mem::replace(&mut self.target, ChannelTarget::Socket)
            && !received
        {
            self.fail(make_error(
                exit_status,
                &sanitize(&String::from_utf8_lossy(&stderr)),
            ));
        }
        // Dropping `pipe_writer` is not enough to signal EOF while the other half of the pipe exists.
        let _ = pipe_writer.shutdown().await;
    }

    fn fail(&self, err: SshError) {
        // Keep the first failure; later ones are its consequences.
        let _ = self.failure.set(Arc::new(err));
    }
}

/// Sends a `window-change` request whenever the terminal size changes.
async fn forward_window_changes(
    sizes: Option<watch::Receiver<TerminalSize>>,
    channel_writer: &ChannelWriteHalf<Msg>,
) -> Infallible {
    if let Some(mut sizes) = sizes {
        while sizes.changed().await.is_ok() {
            let TerminalSize { cols, rows } = *sizes.borrow_and_update();
            // The reading side detects a closed connection.
            let _ = channel_writer.window_change(cols, rows, 0, 0).await;
        }
    }
    std::future::pending().await
}

/// Copies from the pipe to the channel until EOF, which it forwards.
async fn copy_outbound(mut pipe_reader: ReadHalf<DuplexStream>, channel_writer: &ChannelWriteHalf<Msg>) {
    let mut buffer = BytesMut::with_capacity(32 * 1024);
    loop {
        match pipe_reader.read_buf(&mut buffer).await {
            Ok(0) | Err(_) => break,
            Ok(_) => {
                if channel_writer.data_bytes(buffer.split().freeze()).await.is_err() {
                    return;
                }
                buffer.reserve(32 * 1024);
            }
        }
    }
    let _ = channel_writer.eof().await;
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn strip_in_chunks(text: &[u8], pieces: usize) -> Vec<u8> {
        let mut preamble = PreambleFilter::default();
        let pieces = text.chunks(pieces.max(1));
        pieces
            .map(|chunk| {
                preamble
                    .strip(Bytes::copy_from_slice(chunk))
                    .expect("preamble within the size limit")
            })
            .collect::<Vec<_>>()
            .concat()
    }

    proptest! {
        #[test]
        fn strips_preamble_for_any_chunk_size(
            preamble in "(Welcome|\\n|HTTP|host-runner){0,5}", response in "[a-z\\n]{0,40}", chunk_size in 1_usize..60,
        ) {
            let text = format!("{preamble}{START_MARKER}\n{response}");
            prop_assert_eq!(strip_in_chunks(text.as_bytes(), chunk_size), response.as_bytes());
        }
    }

    #[test]
    fn passes_http_response_without_marker_unchanged() {
        assert_eq!(strip_in_chunks(b"HTTP/1.1 200 OK", 20), b"HTTP/1.1 200 OK");
    }

    #[test]
    fn rejects_oversized_preamble() {
        let mut preamble = PreambleFilter::default();
        let chunk = Bytes::from(vec![b'x'; PREAMBLE_BYTES_MAX]);
        assert!(preamble.strip(chunk.clone()).is_some());
        assert!(preamble.strip(chunk).is_none());
    }
}
