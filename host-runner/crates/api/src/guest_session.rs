//! The protocol of a guest session, which runs one command in a guest or copies one file.
//!
//! Both sides send [`Frame`]s: one byte for the kind, the payload's length as a big-endian `u32`, and the payload.
//! The client starts with [`Frame::Request`]. The host ends with [`Frame::Exit`] or [`Frame::Error`].

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::{SinkExt as _, Stream, StreamExt as _};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_util::codec::{Decoder, Encoder, Framed};
use tokio_util::io::ReaderStream;

use crate::client::BoxedStream;
use crate::client::ssh::TerminalSize;
pub use crate::types::{GUEST_SESSION_PROTOCOL as PROTOCOL, is_variable_name};
use crate::{ApiError, ErrorCode};

/// Size limit of a frame's payload.
pub const PAYLOAD_BYTES_MAX: usize = 256 * 1024;
/// The host sends an empty [`Frame::Stdout`] after this long without output.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
const HEADER_BYTES: usize = 5;

/// What a session does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum GuestRequest {
    /// Runs a command.
    Exec(GuestCommand),
    /// Sends a file as the session's output.
    Pull {
        /// Path in the guest.
        path: String,
    },
    /// Replaces a file with the session's input.
    Push {
        /// Path in the guest.
        path: String,
        /// Permissions of a new file. An existing one keeps its owner and permissions.
        mode: u16,
    },
}

/// A command to run in a guest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GuestCommand {
    /// The program and its arguments, which no shell interprets.
    pub arguments: Vec<String>,
    /// Additional environment variables.
    pub environment: BTreeMap<String, String>,
    /// Defaults to root.
    pub user: Option<String>,
    /// Working directory. Defaults to the user's home.
    pub directory: Option<String>,
    /// Runs the command on a pseudo-terminal of this size, which merges stderr into stdout.
    pub terminal: Option<TerminalSize>,
}

impl GuestCommand {
    /// Returns a command with the default settings.
    pub fn new(arguments: &[&str]) -> Self {
        Self {
            arguments: arguments.iter().map(|&word| word.to_owned()).collect(),
            ..Self::default()
        }
    }
}

/// Returns `arguments`, or if there are none, those that start the best shell that is installed.
pub fn or_shell(arguments: Vec<String>) -> Vec<String> {
    if !arguments.is_empty() {
        return arguments;
    }
    GuestCommand::new(&["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"]).arguments
}

/// One message of a session. Kinds 3 to 6 carry JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Kind 0. An empty one ends the input.
    Stdin(Bytes),
    /// Kind 1.
    Stdout(Bytes),
    /// Kind 2.
    Stderr(Bytes),
    /// Kind 3.
    Request(GuestRequest),
    /// Kind 4.
    Resize(TerminalSize),
    /// Kind 5: the exit status, or 128 plus the number of the signal that ended the command.
    Exit(u8),
    /// Kind 6.
    Error(ApiError),
}

impl Frame {
    /// Encodes the frame for a channel that carries JSON.
    pub fn into_base64(self) -> io::Result<String> {
        let mut bytes = BytesMut::new();
        FrameCodec
            .encode(self, &mut bytes)
            .map(|()| STANDARD.encode(bytes))
    }

    /// Reverses [`into_base64`](Self::into_base64).
    pub fn from_base64(text: &str) -> io::Result<Self> {
        let bytes = STANDARD.decode(text).map_err(io::Error::other)?;
        FrameCodec
            .decode(&mut bytes.as_slice().into())?
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

/// Reads and writes [`Frame`]s.
#[derive(Debug, Clone, Copy)]
pub struct FrameCodec;

fn check_length(length: usize) -> io::Result<u32> {
    let allowed = u32::try_from(length).ok().filter(|_| length <= PAYLOAD_BYTES_MAX);
    allowed.ok_or_else(|| io::Error::other(format!("a frame exceeds {PAYLOAD_BYTES_MAX} bytes")))
}

impl Decoder for FrameCodec {
    type Item = Frame;
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<Frame>> {
        let Some(mut header) = buffer.get(..HEADER_BYTES) else {
            return Ok(None);
        };
        let (kind, length) = (header.get_u8(), header.get_u32() as usize);
        check_length(length)?;
        if buffer.len() < HEADER_BYTES + length {
            return Ok(None);
        }
        buffer.advance(HEADER_BYTES);
        let payload = buffer.split_to(length).freeze();
        Ok(Some(match kind {
            0 => Frame::Stdin(payload),
            1 => Frame::Stdout(payload),
            2 => Frame::Stderr(payload),
            3 => Frame::Request(serde_json::from_slice(&payload)?),
            4 => Frame::Resize(serde_json::from_slice(&payload)?),
            5 => Frame::Exit(serde_json::from_slice(&payload)?),
            6 => Frame::Error(serde_json::from_slice(&payload)?),
            _ => return Err(io::Error::other(format!("unknown frame kind {kind}"))),
        }))
    }
}

impl Encoder<Frame> for FrameCodec {
    type Error = io::Error;

    fn encode(&mut self, frame: Frame, buffer: &mut BytesMut) -> io::Result<()> {
        let (kind, payload) = match frame {
            Frame::Stdin(data) => (0, data),
            Frame::Stdout(data) => (1, data),
            Frame::Stderr(data) => (2, data),
            Frame::Request(request) => (3, serde_json::to_vec(&request)?.into()),
            Frame::Resize(size) => (4, serde_json::to_vec(&size)?.into()),
            Frame::Exit(status) => (5, status.to_string().into()),
            Frame::Error(error) => (6, serde_json::to_vec(&error)?.into()),
        };
        let length = check_length(payload.len())?;
        buffer.put_u8(kind);
        buffer.put_u32(length);
        buffer.put(payload);
        Ok(())
    }
}

/// Returns the frames that send all of `reader` as a session's input.
pub fn input_frames(reader: impl AsyncRead + Unpin) -> impl Stream<Item = io::Result<Frame>> + Unpin {
    let end = futures::stream::iter([Ok(Bytes::new())]);
    let chunks = ReaderStream::with_capacity(reader, PAYLOAD_BYTES_MAX).chain(end);
    chunks.map(|chunk| chunk.map(Frame::Stdin))
}

/// Runs the client's side of a session, and returns the exit status. Dropping the future hangs up on the command.
///
/// # Errors
/// `BadLocalFile` if the input or an output fails, `Unreachable` if the connection does, or the host's error.
pub async fn run(
    connection: BoxedStream,
    request: GuestRequest,
    input: &mut (dyn Stream<Item = io::Result<Frame>> + Send + Unpin),
    stdout: &mut (dyn AsyncWrite + Send + Unpin),
    stderr: &mut (dyn AsyncWrite + Send + Unpin),
) -> Result<u8, ApiError> {
    let lost = |cause: &dyn std::fmt::Display| {
        ApiError::new(ErrorCode::Unreachable, format!("lost the session: {cause}"))
    };
    let local = |action, error: io::Error| {
        ApiError::new(ErrorCode::BadLocalFile, format!("cannot {action}: {error}"))
    };
    let (mut to_host, mut from_host) = Framed::new(connection, FrameCodec).split();
    to_host
        .send(Frame::Request(request))
        .await
        .map_err(|error| lost(&error))?;
    let send = async {
        while let Some(frame) = input.next().await {
            let frame = frame.map_err(|error| local("read the input", error))?;
            // The host's last frame says why it has stopped reading.
            if to_host.send(frame).await.is_err() {
                break;
            }
        }
        std::future::pending().await
    };
    let receive = async {
        loop {
            let frame = tokio::time::timeout(SILENCE_TIMEOUT, from_host.next()).await;
            let frame = frame.map_err(|_| lost(&"the host has stopped responding"))?;
            let frame = frame.ok_or_else(|| lost(&"the host closed the connection"))?;
            let written = match frame.map_err(|error| lost(&error))? {
                Frame::Stdout(data) => write_flushed(stdout, &data).await,
                Frame::Stderr(data) => write_flushed(stderr, &data).await,
                Frame::Exit(status) => return Ok(status),
                Frame::Error(error) => return Err(error),
                Frame::Stdin(_) | Frame::Request(_) | Frame::Resize(_) => {
                    return Err(lost(&"unexpected frame"));
                }
            };
            written.map_err(|error| local("write the output", error))?;
        }
    };
    tokio::select! {
        result = send => result,
        result = receive => result,
    }
}

async fn write_flushed(output: &mut (dyn AsyncWrite + Send + Unpin), data: &[u8]) -> io::Result<()> {
    output.write_all(data).await?;
    output.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_have_the_documented_bytes_and_may_arrive_in_pieces() {
        let pull = GuestRequest::Pull { path: "/a".into() };
        for (frame, bytes) in [
            (Frame::Stdin(Bytes::new()), &b"\0\0\0\0\0"[..]),
            (Frame::Stderr("no".into()), b"\x02\0\0\0\x02no"),
            (
                Frame::Request(pull),
                b"\x03\0\0\0\x16{\"pull\":{\"path\":\"/a\"}}",
            ),
            (Frame::Exit(127), b"\x05\0\0\0\x03127"),
        ] {
            let mut buffer = BytesMut::new();
            FrameCodec.encode(frame.clone(), &mut buffer).unwrap();
            assert_eq!(buffer.split(), bytes);
            for byte in bytes {
                assert_eq!(FrameCodec.decode(&mut buffer).unwrap(), None);
                buffer.put_u8(*byte);
            }
            assert_eq!(FrameCodec.decode(&mut buffer).unwrap(), Some(frame));
        }
    }

    #[test]
    fn oversized_frame_is_refused_before_its_payload_arrives() {
        assert!(
            FrameCodec
                .decode(&mut BytesMut::from(&b"\0\0\x04\0\x01"[..]))
                .is_err()
        );
    }
}
