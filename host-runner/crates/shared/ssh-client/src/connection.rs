//! An authenticated SSH connection to one hop: direct, through a `ProxyCommand`, or tunnelled through the
//! previous jump host.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use api::SshEndpoint;
use russh::client::{Config, Handle};
use russh::keys::{Algorithm, EcdsaCurve, HashAlg, PublicKey};
use russh::{Disconnect, Preferred, client};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

use super::credentials::PromptActivity;
use super::handler::{
    CloseSignal, ConnectionHandler, HandlerError, HostKeyVerifier, VerifiedKey, record_close,
};
use super::known_hosts::KnownHosts;
use super::route::Hop;
use super::{CloseReason, SshError, SshOptions, auth, dial, proxy};

/// Equivalent to `ServerAliveInterval`. Two unanswered keepalives close the connection, 12 s after the server
/// last sent data.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(4);
const KEEPALIVE_COUNT_MAX: usize = 2;
/// Fallback for when a full send buffer prevents even keepalives from being sent.
const INACTIVITY_TIMEOUT: Duration = Duration::from_secs(13);

/// Host key algorithms in order of preference, excluding SHA-1 signatures (`ssh-rsa`). Source: RFC 8332.
const HOST_KEY_ALGORITHMS: [Algorithm; 6] = [
    Algorithm::Ed25519,
    Algorithm::Ecdsa {
        curve: EcdsaCurve::NistP256,
    },
    Algorithm::Ecdsa {
        curve: EcdsaCurve::NistP384,
    },
    Algorithm::Ecdsa {
        curve: EcdsaCurve::NistP521,
    },
    Algorithm::Rsa {
        hash: Some(HashAlg::Sha512),
    },
    Algorithm::Rsa {
        hash: Some(HashAlg::Sha256),
    },
];

/// An authenticated SSH connection.
pub(super) struct SshConnection {
    pub handle: Handle<ConnectionHandler>,
    pub address: String,
    pub endpoint: SshEndpoint,
    close_signal: CloseSignal,
    /// The jump host connection through which this one is tunnelled.
    via: Option<Arc<SshConnection>>,
}

impl std::fmt::Debug for SshConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SshConnection")
            .field("address", &self.address)
            .field("via", &self.via)
            .finish_non_exhaustive()
    }
}

impl SshConnection {
    /// Connects to a hop, verifies its host key and authenticates.
    pub(super) async fn establish(
        hop: &Hop,
        options: &SshOptions,
        via: Option<Arc<SshConnection>>,
    ) -> Result<Arc<Self>, SshError> {
        let close_signal: CloseSignal = Arc::new(watch::Sender::new(None));
        let _permit = options.turns.acquire(&hop.address()).await;
        let verified_key = VerifiedKey::default();
        let connecting = Self::connect(
            hop,
            options,
            via.as_ref(),
            verified_key.clone(),
            close_signal.clone(),
        );
        // A `ProxyCommand` has its own timeout, which must expire first so that the error includes its
        // stderr.
        let deadline = match hop.proxy_command {
            Some(_) => options.deadlines.connect * 2,
            None => options.deadlines.connect,
        };
        let mut handle = tokio::time::timeout(deadline, connecting)
            .await
            .map_err(|_| timeout_error(hop, "connecting", deadline))??;
        let deadline = options.deadlines.authenticate;
        let prompt_activity = PromptActivity::default();
        {
            let mut authentication = std::pin::pin!(auth::authenticate(
                &mut handle,
                hop,
                options,
                &close_signal,
                &prompt_activity
            ));
            loop {
                match tokio::time::timeout(deadline, &mut authentication).await {
                    Ok(outcome) => break outcome?,
                    Err(_) if prompt_activity.active_since_last_check() => {}
                    Err(_) => return Err(timeout_error(hop, "authenticating", deadline)),
                }
            }
        }
        let host_key =
            (verified_key.get()).and_then(|key| PublicKey::from(key.key_data().clone()).to_openssh().ok());
        Ok(Arc::new(Self {
            handle,
            address: hop.address(),
            endpoint: SshEndpoint {
                address: hop.host.clone(),
                port: hop.port,
                user: hop.user.clone(),
                host_key: host_key.unwrap_or_default(),
            },
            close_signal,
            via,
        }))
    }

    async fn connect(
        hop: &Hop,
        options: &SshOptions,
        via: Option<&Arc<SshConnection>>,
        verified_key: VerifiedKey,
        close_signal: CloseSignal,
    ) -> Result<Handle<ConnectionHandler>, SshError> {
        let known_hosts = load_known_hosts(hop).await?;
        let config = Arc::new(client_config(&known_hosts));
        let verifier = HostKeyVerifier {
            address: hop.address(),
            known_hosts,
            append_to: hop.known_hosts.first().cloned(),
            accepted_fingerprints: options.accepted_fingerprints.clone(),
            accept_new_keys: hop.accept_new_keys,
        };
        let handler = ConnectionHandler::new(verifier, verified_key, close_signal);
        if let Some(command) = &hop.proxy_command {
            return connect_via_proxy_command(hop, command, config, handler, options.deadlines.connect).await;
        }
        match via {
            None => {
                let stream =
                    dial::connect_tcp(&hop.host, hop.port)
                        .await
                        .map_err(|err| SshError::Unreachable {
                            address: hop.address(),
                            err,
                        })?;
                handshake(hop, config, stream, handler).await
            }
            Some(via) => {
                let channel = via
                    .handle
                    .channel_open_direct_tcpip(hop.host.clone(), u32::from(hop.port), "127.0.0.1", 0)
                    .await
                    .map_err(|err| SshError::Unreachable {
                        address: hop.address(),
                        err: std::io::Error::other(format!("via jump host {}: {err}", via.address)),
                    })?;
                handshake(hop, config, channel.into_stream(), handler).await
            }
        }
    }

    /// Waits for the connection to close and returns the reason.
    pub(super) async fn closed(&self) -> CloseReason {
        match self
            .close_signal
            .subscribe()
            .wait_for(Option::is_some)
            .await
            .as_deref()
        {
            Ok(Some(reason)) => reason.clone(),
            Ok(None) | Err(_) => CloseReason::Local,
        }
    }

    /// Returns the error for an operation on a closed connection.
    pub(super) fn closed_error(&self) -> SshError {
        let reason = self.close_signal.borrow().clone();
        SshError::Closed {
            address: self.address.clone(),
            reason: reason.unwrap_or_else(|| CloseReason::Broken("connection lost".into())),
        }
    }

    /// Sends a disconnect message to the server, ignoring errors.
    pub(super) async fn close(&self) {
        record_close(&self.close_signal, CloseReason::Local);
        let _ = self
            .handle
            .disconnect(Disconnect::ByApplication, "goodbye", "")
            .await;
    }
}

async fn load_known_hosts(hop: &Hop) -> Result<KnownHosts, SshError> {
    let paths: Vec<_> = hop
        .known_hosts
        .iter()
        .chain(&hop.global_known_hosts)
        .cloned()
        .collect();
    let (name, port) = hop.host_key_name.clone();
    super::run_blocking(move || KnownHosts::load(&paths, &name, port)).await
}

/// Performs the handshake over a `ProxyCommand`. On failure, reports the command's stderr, which is more
/// informative than the protocol error.
async fn connect_via_proxy_command(
    hop: &Hop,
    command: &str,
    config: Arc<Config>,
    handler: ConnectionHandler,
    deadline: Duration,
) -> Result<Handle<ConnectionHandler>, SshError> {
    let unreachable = |reason: String| SshError::Unreachable {
        address: hop.address(),
        err: std::io::Error::other(format!("ProxyCommand \"{command}\": {reason}")),
    };
    let (stream, stderr) = proxy::spawn(command).map_err(|err| unreachable(err.to_string()))?;
    let proxy_error = |fallback: String| unreachable(stderr.last_line().unwrap_or(fallback));
    match tokio::time::timeout(deadline, handshake(hop, config, stream, handler)).await {
        Ok(Err(SshError::Protocol { err, .. })) => Err(proxy_error(format!("SSH handshake failed ({err})"))),
        Ok(other) => other,
        Err(_) => Err(proxy_error(format!(
            "no response within {} s",
            deadline.as_secs()
        ))),
    }
}

async fn handshake<S>(
    hop: &Hop,
    config: Arc<Config>,
    stream: S,
    handler: ConnectionHandler,
) -> Result<Handle<ConnectionHandler>, SshError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    client::connect_stream(config, stream, handler)
        .await
        .map_err(|err| match err {
            HandlerError::HostKeyRejected(err) => err,
            HandlerError::Protocol(err) => SshError::Protocol {
                address: hop.address(),
                err,
            },
        })
}

/// Builds the russh configuration. As in OpenSSH, algorithms with a known host key are proposed first, so
/// that a server with several keys presents one that can be verified.
fn client_config(known_hosts: &KnownHosts) -> Config {
    let mut key = known_hosts.algorithms();
    key.retain(|algorithm| HOST_KEY_ALGORITHMS.contains(algorithm));
    for algorithm in HOST_KEY_ALGORITHMS {
        if !key.contains(&algorithm) {
            key.push(algorithm);
        }
    }
    let host_key_certificates = if known_hosts.has_cert_authority() {
        HOST_KEY_ALGORITHMS.to_vec()
    } else {
        Vec::new()
    };
    Config {
        preferred: Preferred {
            key: Cow::Owned(key),
            host_key_certificates: Cow::Owned(host_key_certificates),
            ..Preferred::default()
        },
        keepalive_interval: Some(KEEPALIVE_INTERVAL),
        keepalive_max: KEEPALIVE_COUNT_MAX,
        inactivity_timeout: Some(INACTIVITY_TIMEOUT),
        ..Config::default()
    }
}

fn timeout_error(hop: &Hop, step: &'static str, deadline: Duration) -> SshError {
    SshError::DeadlineExceeded {
        address: hop.address(),
        step,
        deadline,
    }
}
