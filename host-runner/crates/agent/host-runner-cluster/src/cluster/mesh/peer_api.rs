//! Transport for the API between agents: HTTP over mutual TLS on their cluster network addresses.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::client::{BoxedStream, BrokenConnection, ClientError, Connector};
use async_trait::async_trait;
use axum::Router;
use hyper::Request;
use hyper::body::Incoming;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::CancellationToken;

use super::keys::fingerprint;
use super::removed_hosts::MemberStream;
use super::tls::PinnedCertificates;
use crate::sys::http_server;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit on concurrent connections. Each peer holds one, and a second while it reconnects.
const CONNECTIONS_MAX: usize = 512;
/// Delay after a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Identifies a calling agent by its certificate fingerprint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity(pub String);

/// The routes that other agents may call.
#[derive(Debug, Clone)]
pub struct PeerRouters {
    /// For members of the pool.
    pub members: Router,
    /// For hosts that were removed from it.
    pub removed_hosts: Router,
}

/// Serves other agents until the future is dropped. A caller that `tls` accepts but that is not among
/// `members` is a removed host.
pub async fn serve_peers(
    listener: TcpListener,
    tls: Arc<ServerConfig>,
    routers: PeerRouters,
    members: Arc<PinnedCertificates>,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let acceptor = TlsAcceptor::from(tls);
    // Dropping this future closes all accepted connections.
    let cancel = CancellationToken::new();
    let _cancel_on_drop = cancel.clone().drop_guard();
    loop {
        // The semaphore is never closed.
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else {
            return;
        };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        disable_nagle(&stream);
        let (handshake, routers, cancel) = (acceptor.accept(stream), routers.clone(), cancel.clone());
        let members = Arc::clone(&members);
        tokio::spawn(async move {
            match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
                Ok(Ok(stream)) => {
                    let presented = stream.get_ref().1.peer_certificates();
                    let caller = presented.and_then(|presented| presented.first());
                    let Some(caller) = caller.map(|presented| PeerIdentity(fingerprint(presented))) else {
                        return;
                    };
                    let fingerprint = caller.0.clone();
                    let attach_identity = move |request: &mut Request<Incoming>| {
                        request.extensions_mut().insert(caller.clone());
                    };
                    if members.contains(&fingerprint) {
                        let stream = MemberStream::new(stream, fingerprint, members);
                        http_server::serve(stream, routers.members, attach_identity, cancel).await;
                    } else {
                        http_server::serve(stream, routers.removed_hosts, attach_identity, cancel).await;
                    }
                }
                // A peer that probes whether this host is on closes the connection at once.
                Ok(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, "TLS handshake failed; the caller is not an agent of this pool");
                }
                Err(_) => {}
            }
            drop(slot);
        });
    }
}

/// Sends small messages without waiting for earlier ones to be acknowledged. A synchronously replicated write
/// would otherwise wait for the peer's delayed ACK.
fn disable_nagle(stream: &TcpStream) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY on a peer connection");
    }
}

/// Connects to another agent over the cluster network.
#[derive(Debug, Clone)]
pub struct PeerConnector {
    /// The address of the agent's peer API.
    pub address: SocketAddr,
    /// This host's certificate and the peer's pinned one.
    pub tls: Arc<ClientConfig>,
}

#[async_trait]
impl Connector for PeerConnector {
    async fn open(&self) -> Result<BoxedStream, ClientError> {
        let connected = async {
            let stream = TcpStream::connect(self.address).await?;
            disable_nagle(&stream);
            let name = ServerName::from(self.address.ip());
            TlsConnector::from(Arc::clone(&self.tls))
                .connect(name, stream)
                .await
        };
        match connected.await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(err) => Err(ClientError::Broken {
                operation: "connect to peer agent",
                err: BrokenConnection::Stream(err),
            }),
        }
    }

    async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        Err(ClientError::OpenPort {
            port,
            reason: "a cluster network connection reaches only the agent".to_owned(),
        })
    }
}
