//! The contract between the agent and `millpond-init`, the first process of a container's guest.
//!
//! The init speaks the wire protocol of `qemu-guest-agent`, with the commands below. An image keeps the init that it
//! was built with, also in backups, so an agent must work with every earlier one.

use serde::{Deserialize, Serialize};

use crate::ContainerSettings;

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
/// Takes a session's ID, and hangs up on its command.
pub const CLOSE_SESSION: &str = "millpond-close-session";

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

/// One turn of a [guest session](crate::guest_session). Each side holds back at most one frame.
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
}
