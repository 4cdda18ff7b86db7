//! Errors returned by the API client.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::error_text::format_chain;
use crate::{API_VERSION, ApiError, ErrorCode};

/// Error from a call to the agent.
///
/// Messages are written for users and never repeat their source error; [`ClientError::to_api`] provides a
/// stable code for programs.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The agent rejected the request with an API error.
    #[error("{error}")]
    Refused {
        /// The operation that was attempted.
        operation: &'static str,
        /// The HTTP status code.
        status: u16,
        /// The error that the agent returned.
        error: ApiError,
    },
    /// Connecting to the local socket failed.
    #[error("cannot connect to the host-runner socket {}", path.display())]
    OpenSocket {
        /// Path of the socket.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// A TCP port on the host is unreachable.
    #[error("cannot connect to port {port} on the host's 127.0.0.1: {reason}")]
    OpenPort {
        /// The TCP port.
        port: u16,
        /// Description of the cause.
        reason: String,
    },
    /// The connection that carries the streams failed, such as an SSH session. The error is shared by all streams on that connection.
    #[error(transparent)]
    Transport(Arc<dyn TransportError>),
    /// The connection failed during a call; the operation may or may not have been performed.
    #[error("lost the connection to host-runner during request \"{operation}\"")]
    Broken {
        /// The operation that was attempted.
        operation: &'static str,
        /// How the connection failed.
        #[source]
        err: BrokenConnection,
    },
    /// The agent did not respond in time; the operation may or may not have been performed.
    #[error("request \"{operation}\" timed out after {} ms", deadline.as_millis())]
    DeadlineExceeded {
        /// The operation that was attempted.
        operation: &'static str,
        /// The timeout that expired.
        deadline: Duration,
    },
    /// The response violates the API contract.
    #[error("invalid response from host-runner to request \"{operation}\": {reason}")]
    BadAnswer {
        /// The operation that was attempted.
        operation: &'static str,
        /// Why the response is invalid.
        reason: String,
    },
    /// The response is larger than any legitimate one.
    #[error("response from host-runner to request \"{operation}\" exceeds {limit_bytes} bytes")]
    AnswerTooLarge {
        /// The operation that was attempted.
        operation: &'static str,
        /// The size limit that was exceeded.
        limit_bytes: usize,
    },
    /// The agent has a different major API version.
    #[error(
        "host-runner uses API version {host}, but this client uses {API_VERSION}; upgrade the older of the two"
    )]
    VersionMismatch {
        /// The agent's API version.
        host: String,
    },
}

impl ClientError {
    /// Returns whether the call timed out, in which case the agent may still be working on it.
    pub fn is_timeout(&self) -> bool {
        match self {
            Self::DeadlineExceeded { .. } => true,
            Self::Refused { error, .. } => error.code == ErrorCode::TimedOut,
            _ => false,
        }
    }
}

/// An error of the connection over which a [`Connector`](super::Connector) opens its streams.
///
/// If the connection fails under an open stream, the stream's I/O error wraps a [`ClientError::Transport`], and the
/// client reports that instead of the HTTP error that it causes.
pub trait TransportError: std::error::Error + Send + Sync + 'static {
    /// Returns whether the connection is unusable, so that the caller must open a new session before retrying.
    fn is_connection_error(&self) -> bool;

    /// Returns whether retrying is pointless until the user intervenes.
    fn needs_user_action(&self) -> bool;

    /// Converts to an [`ApiError`] for programs and the UI.
    fn to_api(&self) -> ApiError;
}

/// The way in which a connection failed.
#[derive(Debug, thiserror::Error)]
pub enum BrokenConnection {
    /// The HTTP layer failed.
    #[error("HTTP error")]
    Http(#[from] hyper::Error),
    /// The underlying byte stream failed.
    #[error("I/O error")]
    Stream(#[from] io::Error),
    /// The event stream ended, for example because the agent restarted.
    #[error("the event stream ended")]
    Ended,
}

impl ClientError {
    /// Returns whether the connection is unusable, so that the caller must open a new session before
    /// retrying.
    ///
    /// False if the agent responded, even with an error.
    pub fn is_connection_error(&self) -> bool {
        match self {
            Self::OpenSocket { .. } | Self::Broken { .. } | Self::DeadlineExceeded { .. } => true,
            Self::Transport(error) => error.is_connection_error(),
            Self::Refused { .. }
            | Self::OpenPort { .. }
            | Self::BadAnswer { .. }
            | Self::AnswerTooLarge { .. }
            | Self::VersionMismatch { .. } => false,
        }
    }

    /// Returns whether retrying is pointless until the user intervenes, as with a changed host key, a wrong
    /// password or an incompatible agent version.
    pub fn needs_user_action(&self) -> bool {
        match self {
            Self::VersionMismatch { .. } => true,
            Self::Transport(error) => error.needs_user_action(),
            Self::Refused { .. }
            | Self::OpenSocket { .. }
            | Self::OpenPort { .. }
            | Self::Broken { .. }
            | Self::DeadlineExceeded { .. }
            | Self::BadAnswer { .. }
            | Self::AnswerTooLarge { .. } => false,
        }
    }

    /// Converts to an [`ApiError`] for programs and the UI: a code, the message with all its causes, and
    /// structured details.
    pub fn to_api(&self) -> ApiError {
        let message = format_chain(self);
        match self {
            Self::Refused { error, .. } => error.clone(),
            Self::OpenSocket { path, .. } => {
                ApiError::new(ErrorCode::Unreachable, message).with("address", path.display().to_string())
            }
            Self::OpenPort { port, .. } => {
                ApiError::new(ErrorCode::Unreachable, message).with("port", u32::from(*port))
            }
            Self::Transport(error) => error.to_api(),
            Self::Broken { .. } => ApiError::new(ErrorCode::Unreachable, message).with("why", "broken"),
            Self::DeadlineExceeded { deadline, .. } => ApiError::new(ErrorCode::TimedOut, message).with(
                "deadline_ms",
                u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX),
            ),
            Self::BadAnswer { .. } | Self::AnswerTooLarge { .. } => {
                ApiError::new(ErrorCode::ProtocolViolation, message)
            }
            Self::VersionMismatch { host } => ApiError::new(ErrorCode::VersionMismatch, message)
                .with("desktop", API_VERSION)
                .with("host", host.as_str()),
        }
    }
}

impl From<&ClientError> for ApiError {
    fn from(error: &ClientError) -> Self {
        error.to_api()
    }
}

impl ClientError {
    /// Wraps an error that did not arrive as the response to a request, such as that of a task.
    pub fn refused(operation: &'static str, error: ApiError) -> Self {
        Self::Refused {
            operation,
            status: error.code.http_status(),
            error,
        }
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        error.to_api()
    }
}
