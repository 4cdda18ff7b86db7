//! The contract between the agent and `millpond-init`, the first process of a container's guest.
//!
//! The init speaks the wire protocol of `qemu-guest-agent`, with the commands below. An image keeps the init that it
//! was built with, also in backups, so an agent must work with every earlier one.
//!
//! The line of a [`SESSION_BATCH`] and that of its response are each followed by an attachment: raw bytes, whose number
//! is in the line's member [`ATTACHMENT`]. In a guest, JSON and base64 would take most of the time of a copy.

use std::io;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::ContainerSettings;
use crate::guest_session::{Frame, HEADER_BYTES, PAYLOAD_BYTES_MAX};

/// File name of the program, which is installed next to the agent.
pub const PROGRAM: &str = "millpond-init";
/// Where the init listens in a microVM. On QEMU it uses the guest agent's serial port.
pub const VSOCK_PORT: u32 = 1025;
/// The directory of an image's disk that is the container's root.
pub const ROOT_DIRECTORY: &str = "rootfs";
/// The directory of a writable disk that has a subdirectory for each volume on that disk.
#[doc(hidden)]
pub const VOLUMES_DIRECTORY: &str = "volumes";
/// How much of a container's output the init keeps.
pub const LOG_BYTES_MAX: usize = 1 << 20;
/// The result of `guest-ping`, by which the agent tells the init from `qemu-guest-agent`.
pub const GREETING: &str = PROGRAM;

/// Takes the host's Unix time in milliseconds, and returns the [`ContainerStatus`](crate::ContainerStatus).
pub const STATUS: &str = "millpond-status";
/// Takes a position in the output, and returns a [`LogChunk`].
pub const LOG: &str = "millpond-log";
/// Lets the guest power off, once the host has the final status and log.
pub const RELEASE: &str = "millpond-release";
/// Takes a [`SessionPoll`], and returns a [`SessionReply`].
pub const SESSION: &str = "millpond-session";
/// Takes a [`BatchPoll`], and returns a [`BatchReply`]. Both have frames attached.
pub const SESSION_BATCH: &str = "millpond-session-batch";
/// Takes a session's ID, and hangs up on its command.
pub const CLOSE_SESSION: &str = "millpond-close-session";

/// The member of a command or a response that has the length of its attachment.
pub const ATTACHMENT: &str = "attachment";
/// Maximum number of frames in an attachment.
pub const BATCH_FRAMES_MAX: usize = 4;
/// Size limit of an attachment.
pub const ATTACHMENT_BYTES_MAX: usize = BATCH_FRAMES_MAX * (HEADER_BYTES + PAYLOAD_BYTES_MAX);

/// Returns the attachment that carries `frames`, in pieces.
pub fn encode_batch(frames: Vec<Frame>) -> io::Result<Vec<Bytes>> {
    let parts: io::Result<Vec<_>> = frames.into_iter().map(Frame::into_parts).collect();
    Ok(parts?.into_flattened())
}

/// Returns the frames in an attachment.
pub fn decode_batch(attachment: Vec<u8>) -> io::Result<Vec<Frame>> {
    let mut rest = BytesMut::from(Bytes::from(attachment));

    let mut frames = Vec::new();
    while frames.len() < BATCH_FRAMES_MAX
        && let Some(frame) = Frame::decode(&mut rest)?
    {
        frames.push(frame);
    }

    if !rest.is_empty() {
        return Err(io::Error::other(
            "a batch has too many frames, or a truncated one",
        ));
    }
    Ok(frames)
}

/// Returns the name in [`VOLUMES_DIRECTORY`] of the volume at this path in the container.
#[doc(hidden)]
pub fn volume_name(path: &str) -> String {
    path.trim_matches('/').replace('%', "%25").replace('/', "%2F")
}

/// The inverse of [`volume_name`].
#[doc(hidden)]
pub fn volume_path(name: &str) -> String {
    format!("/{name}").replace("%2F", "/").replace("%25", "%")
}

/// Content of the guest's seed disk, as JSON followed by zeros.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InitConfig {
    /// The instance's name.
    pub hostname: String,
    /// The writable layer is discarded when this changes.
    pub image_digest: String,
    /// Number of writable disks.
    pub disk_count: usize,
    /// The image's settings with the instance's overrides.
    pub settings: ContainerSettings,
}

/// The end of a container's output.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LogChunk {
    /// The bytes, in base64.
    pub data: String,
    /// Position after the last byte.
    pub next: u64,
}

/// One turn of a [guest session](crate::guest_session). It opens the session, and is the only kind of turn that the
/// agent and the init of release 0.4.0 know.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SessionPoll {
    /// Random. A request frame opens the session.
    pub id: u64,
    /// An encoded frame in base64, if the last reply wanted one.
    pub input: Option<String>,
    /// The digest of all standard input up to and including this frame. An older agent sends none.
    pub input_digest: Option<String>,
    /// Whether the reply may have a frame.
    pub wants_output: bool,
}

/// The response to a [`SessionPoll`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SessionReply {
    /// An encoded frame in base64.
    pub output: Option<String>,
    /// The digest of all output up to and including this frame. An older init sends none.
    pub output_digest: Option<String>,
    /// Whether the next poll may have a frame.
    pub wants_input: bool,
    /// Whether the init knows [`SESSION_BATCH`].
    #[serde(default)]
    pub takes_batches: bool,
}

/// A later turn of a session.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BatchPoll {
    /// The session's ID.
    pub id: u64,
    /// The XXH64 of the attachments of all polls up to and including this one.
    pub checksum: u64,
    /// How many frames the reply may have.
    pub room: usize,
}

/// The response to a [`BatchPoll`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BatchReply {
    /// The XXH64 of the attachments of all replies up to and including this one.
    pub checksum: u64,
    /// How many frames the next poll may have.
    pub room: usize,
}
