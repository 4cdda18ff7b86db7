//! The russh handler for one connection: verifies the server's host key and records why the connection
//! closed.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

use api::client::error_text::{self, format_chain};
use russh::client::{DisconnectReason, Handler};
use russh::keys::{PublicKey, PublicKeyOrCertificate};
use tokio::sync::watch;
use tracing::{info, warn};

use super::known_hosts::{self, HostKeyStatus, KnownHosts};
use super::{CloseReason, SshError};

/// Text from a server is truncated to this length.
const SERVER_TEXT_CHARS_MAX: usize = 300;

/// Publishes the close reason once the connection has closed.
pub(super) type CloseSignal = Arc<watch::Sender<Option<CloseReason>>>;

/// Receives the server's host key once it is verified.
pub(super) type VerifiedKey = Arc<OnceLock<PublicKey>>;

/// Trust settings for verifying one server's host key.
#[derive(Debug)]
pub(super) struct HostKeyVerifier {
    pub address: String,
    pub known_hosts: KnownHosts,
    /// The `known_hosts` file to which an accepted key is added.
    pub append_to: Option<PathBuf>,
    pub accepted_fingerprints: Vec<String>,
    /// Whether to accept any key from an unknown host (`StrictHostKeyChecking accept-new` or `no`).
    pub accept_new_keys: bool,
}

#[derive(Debug)]
pub(super) struct ConnectionHandler {
    verifier: HostKeyVerifier,
    /// The key from the initial key exchange. A key re-exchange must present the same one.
    verified_key: VerifiedKey,
    close_signal: CloseSignal,
}

/// Error that terminates a connection.
#[derive(Debug)]
pub(super) enum HandlerError {
    Protocol(russh::Error),
    HostKeyRejected(SshError),
}

impl From<russh::Error> for HandlerError {
    fn from(err: russh::Error) -> Self {
        Self::Protocol(err)
    }
}

impl ConnectionHandler {
    pub(super) fn new(
        verifier: HostKeyVerifier,
        verified_key: VerifiedKey,
        close_signal: CloseSignal,
    ) -> Self {
        Self {
            verifier,
            verified_key,
            close_signal,
        }
    }
}

impl HostKeyVerifier {
    /// Verifies a host key, and appends a newly accepted one to `known_hosts`. Performs blocking I/O.
    fn verify(&self, presented: &PublicKeyOrCertificate, now: u64) -> Result<(), SshError> {
        let key = presented.public_key();
        let fingerprint = known_hosts::fingerprint(&key);
        let key_type = key.algorithm().to_string();
        let address = self.address.clone();
        match self.known_hosts.check(presented, now) {
            HostKeyStatus::Known => Ok(()),
            HostKeyStatus::Unknown
                if self.accept_new_keys || self.accepted_fingerprints.contains(&fingerprint) =>
            {
                if let Some(path) = &self.append_to {
                    info!(address, fingerprint, file = %path.display(), "adding accepted host key to known_hosts");
                    // Not fatal, as in OpenSSH: the user is asked again next time.
                    if let Err(error) = self.known_hosts.append(path, &key) {
                        warn!(%error, file = %path.display(), "cannot add host key to known_hosts");
                    }
                }
                Ok(())
            }
            HostKeyStatus::Unknown => Err(SshError::HostKeyUnknown {
                address,
                key_type,
                fingerprint,
            }),
            HostKeyStatus::Changed(location) => {
                warn!(address, fingerprint, "host key has changed");
                Err(SshError::HostKeyChanged {
                    address,
                    key_type,
                    fingerprint,
                    known_hosts: location.file,
                    line: location.line,
                })
            }
            HostKeyStatus::Revoked(location) => {
                warn!(address, fingerprint, "host key is revoked");
                Err(SshError::HostKeyRevoked {
                    address,
                    key_type,
                    fingerprint,
                    known_hosts: location.file,
                    line: location.line,
                })
            }
        }
    }
}

impl Handler for ConnectionHandler {
    type Error = HandlerError;

    /// Called after the server has proved possession of the private key.
    async fn check_server_key(&mut self, presented: &PublicKeyOrCertificate) -> Result<bool, HandlerError> {
        let key = presented.public_key();
        if let Some(verified_key) = self.verified_key.get() {
            return Ok(verified_key.key_data() == key.key_data());
        }
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |elapsed| elapsed.as_secs());
        self.verifier
            .verify(presented, now)
            .map_err(HandlerError::HostKeyRejected)?;
        self.verified_key.get_or_init(|| key);
        Ok(true)
    }

    async fn disconnected(&mut self, reason: DisconnectReason<HandlerError>) -> Result<(), HandlerError> {
        let reason = match reason {
            DisconnectReason::ReceivedDisconnect(info) => CloseReason::Remote(sanitize(&info.message)),
            DisconnectReason::Error(HandlerError::Protocol(
                russh::Error::KeepaliveTimeout | russh::Error::InactivityTimeout,
            )) => CloseReason::Silent,
            DisconnectReason::Error(HandlerError::Protocol(err)) => {
                CloseReason::Broken(sanitize(&format_chain(&err)))
            }
            DisconnectReason::Error(HandlerError::HostKeyRejected(err)) => {
                CloseReason::Broken(format_chain(&err))
            }
        };
        record_close(&self.close_signal, reason);
        Ok(())
    }
}

impl Drop for ConnectionHandler {
    /// Records a fallback reason in case the connection's task exited without reporting one.
    fn drop(&mut self) {
        record_close(&self.close_signal, CloseReason::Broken("connection lost".into()));
    }
}

/// Records why a connection closed. The first reason recorded wins.
pub(super) fn record_close(close_signal: &CloseSignal, reason: CloseReason) {
    close_signal.send_if_modified(|current| {
        let is_first = current.is_none();
        current.get_or_insert(reason);
        is_first
    });
}

/// Sanitizes and truncates text from a server for display.
pub(super) fn sanitize(text: &str) -> String {
    error_text::sanitize(text, SERVER_TEXT_CHARS_MAX)
}
