//! Errors from the SSH transport.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use api::client::error_text::format_chain;
use api::client::{ClientError, TransportError};
use api::{ApiError, DetailValue, ErrorCode};

use super::CloseReason;

/// Error from establishing or using an SSH connection.
///
/// An `address` field identifies the hop that failed, which with `ProxyJump` may be a jump host.
#[derive(Debug, thiserror::Error)]
pub enum SshError {
    /// A local file cannot be read.
    #[error("cannot read {}", path.display())]
    ReadFile {
        /// Path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// The SSH configuration has an invalid line.
    #[error("{}:{line}: {reason}", path.display())]
    BadConfig {
        /// Path of the configuration file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: u32,
        /// Why the line is invalid.
        reason: String,
    },
    /// The `ssh` binary rejects the configuration.
    #[error("ssh rejected the SSH configuration: {words}")]
    ConfigRefused {
        /// Path of the user's configuration file.
        path: PathBuf,
        /// The error output of `ssh`.
        words: String,
    },
    /// There is an SSH configuration, but no `ssh` binary that can evaluate it.
    #[error("cannot use the SSH configuration {} without OpenSSH's `ssh`; install the OpenSSH client", path.display())]
    OpenSshMissing {
        /// Path of the user's configuration file.
        path: PathBuf,
    },
    /// The destination, or the route to it, is invalid.
    #[error("cannot connect to \"{host}\": {reason}")]
    BadTarget {
        /// The requested host.
        host: String,
        /// Why it is invalid.
        reason: String,
    },
    /// An identity file contains no usable key.
    #[error("{} contains no usable private key", path.display())]
    BadKey {
        /// Path of the identity file.
        path: PathBuf,
        /// The decoding error.
        #[source]
        err: russh::keys::Error,
    },
    /// The host name does not resolve, or the connection attempt failed.
    #[error("cannot reach {address}")]
    Unreachable {
        /// Host and port.
        address: String,
        /// The underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// A step timed out.
    #[error("{address}: timed out after {} ms while {step}", deadline.as_millis())]
    DeadlineExceeded {
        /// Host and port.
        address: String,
        /// The step, such as `connecting`.
        step: &'static str,
        /// The timeout that expired.
        deadline: Duration,
    },
    /// The server's host key is not in `known_hosts` and the user has not accepted it.
    #[error("{address} presented an unknown host key: {key_type} {fingerprint}")]
    HostKeyUnknown {
        /// Host and port.
        address: String,
        /// The key type, such as `ssh-ed25519`.
        key_type: String,
        /// `SHA256:` followed by the digest in unpadded Base64, as printed by `ssh-keygen -lf`.
        fingerprint: String,
    },
    /// The server's host key differs from the one in `known_hosts`, which may indicate a man-in-the-middle
    /// attack.
    #[error(
        "the host key of {address} has changed: {key_type} {fingerprint} does not match {}:{line}. Either the host was \
         reinstalled, or this is a man-in-the-middle attack. If you trust the new key, remove that line and reconnect",
        known_hosts.display()
    )]
    HostKeyChanged {
        /// Host and port.
        address: String,
        /// Type of the presented key.
        key_type: String,
        /// Fingerprint of the presented key.
        fingerprint: String,
        /// The file that contains the expected key.
        known_hosts: PathBuf,
        /// Line number of the expected key, starting at 1.
        line: u32,
    },
    /// The server's host key is marked `@revoked`.
    #[error("{address} presented a host key that is revoked in {}:{line}: {key_type} {fingerprint}", known_hosts.display())]
    HostKeyRevoked {
        /// Host and port.
        address: String,
        /// Type of the presented key.
        key_type: String,
        /// Fingerprint of the presented key.
        fingerprint: String,
        /// The file that contains the revocation.
        known_hosts: PathBuf,
        /// Line number of the revocation, starting at 1.
        line: u32,
    },
    /// An identity file is encrypted and its passphrase is missing or wrong.
    #[error("{} is encrypted and {}", path.display(), if *refused { "the passphrase is wrong" } else { "requires a passphrase" })]
    PassphraseNeeded {
        /// Path of the identity file.
        path: PathBuf,
        /// Whether a wrong passphrase was supplied.
        refused: bool,
    },
    /// The server accepted none of the available credentials.
    #[error(
        "authentication to {address} as {user} failed; tried: {}{}",
        if tried.is_empty() { "nothing".into() } else { tried.join(", ") },
        if left.is_empty() { String::new() } else { format!("; skipped: {}", left.join(", ")) }
    )]
    AuthenticationFailed {
        /// Host and port.
        address: String,
        /// The remote user name.
        user: String,
        /// The credentials tried, in order, such as `key ~/.ssh/id_ed25519` or `password`.
        tried: Vec<String>,
        /// The credentials that could not be tried, each with the reason and the remedy.
        left: Vec<String>,
        /// Whether the server allows authentication by password.
        password_possible: bool,
        /// Whether a password was supplied and rejected.
        password_refused: bool,
        /// Whether the server sent keyboard-interactive prompts and no [`AuthPrompter`](super::AuthPrompter)
        /// was available to answer them.
        person_needed: bool,
    },
    /// An SSH protocol error occurred.
    #[error("{address}: the SSH connection failed")]
    Protocol {
        /// Host and port.
        address: String,
        /// The underlying error.
        #[source]
        err: russh::Error,
    },
    /// The connection is closed.
    #[error("the SSH connection to {address} is closed: {reason}")]
    Closed {
        /// Host and port.
        address: String,
        /// Why the connection closed.
        reason: CloseReason,
    },
    /// The server refused to open a channel, or rejected a request on it.
    #[error("{address} refused the SSH channel: {reason}")]
    ChannelRefused {
        /// Host and port.
        address: String,
        /// Description of the cause.
        reason: String,
    },
    /// The SSH connection works, but the agent on the host is unreachable.
    #[error("connected to {address} over SSH, but host-runner is not responding ({tried}). {remedy}")]
    AgentMissing {
        /// Host and port.
        address: String,
        /// The ways of reaching the agent that were tried, with their results.
        tried: String,
        /// How the user can fix the problem.
        remedy: String,
    },
}

impl SshError {
    /// Returns the SSH error that a call failed with, if it failed with one.
    pub fn behind(error: &ClientError) -> Option<&Self> {
        let ClientError::Transport(cause) = error else {
            return None;
        };
        (cause.as_ref() as &dyn std::error::Error).downcast_ref()
    }

    fn code(&self) -> ErrorCode {
        match self {
            Self::ReadFile { .. }
            | Self::BadConfig { .. }
            | Self::ConfigRefused { .. }
            | Self::OpenSshMissing { .. }
            | Self::BadKey { .. } => ErrorCode::BadLocalFile,
            Self::BadTarget { .. }
            | Self::Unreachable { .. }
            | Self::Protocol { .. }
            | Self::Closed { .. }
            | Self::ChannelRefused { .. } => ErrorCode::Unreachable,
            Self::DeadlineExceeded { .. } => ErrorCode::TimedOut,
            Self::HostKeyUnknown { .. } => ErrorCode::HostKeyUnknown,
            Self::HostKeyChanged { .. } | Self::HostKeyRevoked { .. } => ErrorCode::HostKeyChanged,
            Self::PassphraseNeeded { .. } => ErrorCode::PassphraseNeeded,
            Self::AuthenticationFailed { .. } => ErrorCode::AuthenticationFailed,
            Self::AgentMissing { .. } => ErrorCode::AgentMissing,
        }
    }
}

impl From<SshError> for ClientError {
    fn from(error: SshError) -> Self {
        Self::Transport(std::sync::Arc::new(error))
    }
}

impl TransportError for SshError {
    fn is_connection_error(&self) -> bool {
        match self {
            Self::ReadFile { .. }
            | Self::BadConfig { .. }
            | Self::ConfigRefused { .. }
            | Self::OpenSshMissing { .. }
            | Self::BadTarget { .. }
            | Self::BadKey { .. }
            | Self::Unreachable { .. }
            | Self::DeadlineExceeded { .. }
            | Self::HostKeyUnknown { .. }
            | Self::HostKeyChanged { .. }
            | Self::HostKeyRevoked { .. }
            | Self::PassphraseNeeded { .. }
            | Self::AuthenticationFailed { .. }
            | Self::Protocol { .. }
            | Self::Closed { .. }
            | Self::AgentMissing { .. } => true,
            Self::ChannelRefused { .. } => false,
        }
    }

    fn needs_user_action(&self) -> bool {
        match self {
            Self::ReadFile { .. }
            | Self::BadConfig { .. }
            | Self::ConfigRefused { .. }
            | Self::OpenSshMissing { .. }
            | Self::BadTarget { .. }
            | Self::BadKey { .. }
            | Self::HostKeyUnknown { .. }
            | Self::HostKeyChanged { .. }
            | Self::HostKeyRevoked { .. }
            | Self::PassphraseNeeded { .. }
            | Self::AuthenticationFailed { .. } => true,
            Self::Unreachable { .. }
            | Self::DeadlineExceeded { .. }
            | Self::Protocol { .. }
            | Self::Closed { .. }
            | Self::ChannelRefused { .. }
            // The agent is briefly unavailable during an upgrade.
            | Self::AgentMissing { .. } => false,
        }
    }

    fn to_api(&self) -> ApiError {
        let error = ApiError::new(self.code(), format_chain(self));
        let path_detail = |path: &PathBuf| DetailValue::from(path.display().to_string());
        match self {
            Self::ReadFile { path, .. }
            | Self::BadConfig { path, .. }
            | Self::ConfigRefused { path, .. }
            | Self::OpenSshMissing { path }
            | Self::BadKey { path, .. }
            | Self::PassphraseNeeded { path, .. } => error.with("path", path_detail(path)),
            Self::BadTarget { host, .. } => error.with("address", host.as_str()),
            Self::HostKeyUnknown {
                address,
                key_type,
                fingerprint,
            } => error
                .with("address", address.as_str())
                .with("key_type", key_type.as_str())
                .with("fingerprint", fingerprint.as_str()),
            Self::HostKeyChanged {
                address,
                key_type,
                fingerprint,
                known_hosts,
                line,
            }
            | Self::HostKeyRevoked {
                address,
                key_type,
                fingerprint,
                known_hosts,
                line,
            } => error
                .with("address", address.as_str())
                .with("key_type", key_type.as_str())
                .with("fingerprint", fingerprint.as_str())
                .with("known_hosts_line", format!("{}:{line}", known_hosts.display())),
            Self::AuthenticationFailed {
                address,
                user,
                tried,
                person_needed,
                ..
            } => {
                let error = error
                    .with("user", user.as_str())
                    .with("login", login_id(user, address))
                    .with("tried", tried.join(", "));
                if *person_needed {
                    error.with("why", "questions")
                } else {
                    error
                }
            }
            Self::AgentMissing { remedy, .. } => error.with("remedy", remedy.as_str()),
            Self::DeadlineExceeded {
                address, deadline, ..
            } => error.with("address", address.as_str()).with(
                "deadline_ms",
                u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX),
            ),
            Self::Unreachable { address, err } => {
                let error = error.with("address", address.as_str());
                match unreachable_reason(err.kind()) {
                    Some(reason) => error.with("why", reason),
                    None => error,
                }
            }
            Self::Protocol { address, .. }
            | Self::Closed { address, .. }
            | Self::ChannelRefused { address, .. } => error.with("address", address.as_str()),
        }
    }
}

/// Returns `user@host:port`, the key under which a login's password is stored in [`Secrets`](super::Secrets).
pub fn login_id(user: &str, address: &str) -> String {
    format!("{user}@{address}")
}

/// Returns a stable code for a connection failure, or `None` if only the OS error message describes it.
fn unreachable_reason(kind: io::ErrorKind) -> Option<&'static str> {
    match kind {
        io::ErrorKind::ConnectionRefused => Some("refused"),
        io::ErrorKind::TimedOut => Some("silent"),
        io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => Some("no_route"),
        io::ErrorKind::NotFound => Some("unknown_name"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address() -> String {
        "atlas.lan:22".into()
    }

    #[test]
    fn distinguishes_transient_errors_from_those_needing_user_action() {
        let path = || PathBuf::from("/home/me/.ssh/known_hosts");
        let changed = SshError::HostKeyChanged {
            address: address(),
            key_type: "ssh-ed25519".into(),
            fingerprint: "SHA256:x".into(),
            known_hosts: path(),
            line: 7,
        };
        let auth_failed = SshError::AuthenticationFailed {
            address: address(),
            user: "me".into(),
            tried: vec!["key a".into(), "password".into()],
            left: Vec::new(),
            person_needed: false,
            password_possible: true,
            password_refused: true,
        };
        let unreachable = SshError::Unreachable {
            address: address(),
            err: io::Error::other("no route"),
        };
        for (error, code, needs_user) in [
            (&changed, ErrorCode::HostKeyChanged, true),
            (&auth_failed, ErrorCode::AuthenticationFailed, true),
            (&unreachable, ErrorCode::Unreachable, false),
        ] {
            assert_eq!(error.to_api().code, code);
            assert_eq!(error.needs_user_action(), needs_user, "{error}");
            assert!(error.is_connection_error());
        }
        assert_eq!(
            changed.to_api().details["known_hosts_line"],
            DetailValue::from("/home/me/.ssh/known_hosts:7")
        );
        assert_eq!(
            auth_failed.to_api().details["tried"],
            DetailValue::from("key a, password")
        );
        assert_eq!(
            unreachable.to_api().message,
            "cannot reach atlas.lan:22: no route"
        );
        assert_eq!(unreachable.to_api().details.get("why"), None);
        let connection_refused = SshError::Unreachable {
            address: address(),
            err: io::ErrorKind::ConnectionRefused.into(),
        };
        assert_eq!(
            connection_refused.to_api().details["why"],
            DetailValue::from("refused")
        );
    }

    #[test]
    fn refused_channel_is_not_a_connection_error() {
        let error = SshError::ChannelRefused {
            address: address(),
            reason: "MaxSessions".into(),
        };
        assert!(!error.is_connection_error() && !error.needs_user_action());
    }
}
