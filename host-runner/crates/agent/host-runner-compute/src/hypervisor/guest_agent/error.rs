//! Errors of the guest agent's client.

use api::{ApiError, ErrorCode};

/// A request to a guest agent has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GuestAgentError {
    #[error(
        "the instance has no channel for a guest agent, which needs a container image, or QEMU and an image with a boot loader; use SSH or the console"
    )]
    NoChannel,
    #[error(
        "the guest agent does not respond; wait until the guest has booted, or install qemu-guest-agent in it"
    )]
    NotResponding,
    #[error("lost the guest agent: the instance has stopped or changed hosts")]
    Disconnected,
    #[error(
        "the guest agent does not allow {command}; enable it in /etc/sysconfig/qemu-ga or /etc/qemu/qemu-ga.conf"
    )]
    Disabled { command: &'static str },
    #[error("the guest reports: {0}")]
    Refused(String),
    #[error("the guest agent's response is malformed or too large")]
    BadResponse,
    #[error("output was lost, because /dev/shm in the guest is full")]
    OutOfMemory,
    #[error(
        "the input was damaged on its way into the guest; check what it has changed there, and send it over SSH"
    )]
    DamagedInput,
    #[error("the output was damaged on its way from the guest; discard it, and fetch it over SSH")]
    DamagedOutput,
    #[error(
        "the copy differs from {path} in the guest; stop the program that changes the file, and copy it again"
    )]
    CopyDiffers { path: String },
    #[error("the instance already has {limit} sessions; close one of them")]
    TooManySessions { limit: usize },
    #[error("cannot run the command: {0}")]
    InvalidRequest(&'static str),
    #[error("the client has disconnected")]
    ClientGone,
}

impl From<GuestAgentError> for ApiError {
    fn from(error: GuestAgentError) -> Self {
        let why = match error {
            GuestAgentError::NoChannel => "no_channel",
            GuestAgentError::NotResponding | GuestAgentError::Disconnected => "not_responding",
            GuestAgentError::Disabled { .. } => "disabled",
            GuestAgentError::Refused(_)
            | GuestAgentError::BadResponse
            | GuestAgentError::OutOfMemory
            | GuestAgentError::DamagedInput
            | GuestAgentError::DamagedOutput
            | GuestAgentError::CopyDiffers { .. } => "refused",
            GuestAgentError::TooManySessions { .. } => "busy",
            GuestAgentError::InvalidRequest(_) => {
                return Self::new(ErrorCode::MalformedRequest, error.to_string());
            }
            GuestAgentError::ClientGone => return Self::new(ErrorCode::Cancelled, error.to_string()),
        };
        Self::new(ErrorCode::GuestAgentFailed, error.to_string()).with("why", why)
    }
}

impl<T> From<tokio::sync::mpsc::error::SendError<T>> for GuestAgentError {
    fn from(_: tokio::sync::mpsc::error::SendError<T>) -> Self {
        Self::ClientGone
    }
}

impl From<std::io::Error> for GuestAgentError {
    fn from(error: std::io::Error) -> Self {
        tracing::debug!(%error, "connection to a guest agent failed");
        Self::Disconnected
    }
}
