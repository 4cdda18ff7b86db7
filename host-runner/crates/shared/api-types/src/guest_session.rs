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
use serde::{Deserialize, Serialize};

use crate::ApiError;
pub use crate::types::{GUEST_SESSION_PROTOCOL as PROTOCOL, is_variable_name};

/// Size limit of a frame's payload.
pub const PAYLOAD_BYTES_MAX: usize = 256 * 1024;
/// The host sends an empty [`Frame::Stdout`] after this long without output.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
pub(crate) const HEADER_BYTES: usize = 5;

/// Size of a terminal, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// Number of columns.
    pub cols: u32,
    /// Number of rows.
    pub rows: u32,
}

impl Default for TerminalSize {
    fn default() -> Self {
        Self { cols: 80, rows: 24 }
    }
}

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
    /// Appends the frame to `buffer`.
    pub fn encode(self, buffer: &mut BytesMut) -> io::Result<()> {
        buffer.extend(self.into_parts()?);
        Ok(())
    }

    /// Returns the frame's header and its payload, which is not copied.
    pub fn into_parts(self) -> io::Result<[Bytes; 2]> {
        let (kind, payload) = match self {
            Self::Stdin(data) => (0, data),
            Self::Stdout(data) => (1, data),
            Self::Stderr(data) => (2, data),
            Self::Request(request) => (3, serde_json::to_vec(&request)?.into()),
            Self::Resize(size) => (4, serde_json::to_vec(&size)?.into()),
            Self::Exit(status) => (5, status.to_string().into()),
            Self::Error(error) => (6, serde_json::to_vec(&error)?.into()),
        };
        let length = check_length(payload.len())?;

        let mut header = BytesMut::with_capacity(HEADER_BYTES);
        header.put_u8(kind);
        header.put_u32(length);
        Ok([header.freeze(), payload])
    }

    /// Takes the first frame out of `buffer`. Returns `None` until all of it has arrived.
    pub fn decode(buffer: &mut BytesMut) -> io::Result<Option<Self>> {
        let Some(mut header) = buffer.get(..HEADER_BYTES) else {
            return Ok(None);
        };
        let kind = header.get_u8();
        let length = header.get_u32() as usize;

        // Checked before the payload arrives, so that a peer cannot make the buffer grow.
        check_length(length)?;
        if buffer.len() < HEADER_BYTES + length {
            return Ok(None);
        }

        buffer.advance(HEADER_BYTES);
        let payload = buffer.split_to(length).freeze();
        Ok(Some(match kind {
            0 => Self::Stdin(payload),
            1 => Self::Stdout(payload),
            2 => Self::Stderr(payload),
            3 => Self::Request(serde_json::from_slice(&payload)?),
            4 => Self::Resize(serde_json::from_slice(&payload)?),
            5 => Self::Exit(serde_json::from_slice(&payload)?),
            6 => Self::Error(serde_json::from_slice(&payload)?),
            _ => return Err(io::Error::other(format!("unknown frame kind {kind}"))),
        }))
    }

    /// Encodes the frame for a channel that carries JSON.
    pub fn into_base64(self) -> io::Result<String> {
        let mut bytes = BytesMut::new();
        self.encode(&mut bytes)?;
        Ok(STANDARD.encode(bytes))
    }

    /// Reverses [`into_base64`](Self::into_base64).
    pub fn from_base64(text: &str) -> io::Result<Self> {
        let bytes = STANDARD.decode(text).map_err(io::Error::other)?;
        Self::decode(&mut bytes.as_slice().into())?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

fn check_length(length: usize) -> io::Result<u32> {
    let allowed = u32::try_from(length).ok().filter(|_| length <= PAYLOAD_BYTES_MAX);
    allowed.ok_or_else(|| io::Error::other(format!("a frame exceeds {PAYLOAD_BYTES_MAX} bytes")))
}
