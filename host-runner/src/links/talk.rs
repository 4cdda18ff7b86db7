//! What linked agents tell each other: HTTP over TLS, at their own addresses on the link.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::Neighbours;
use api::client::{Backoff, BoxedStream, BrokenConnection, Client, ClientError, Connector, RequestContext};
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

use super::removed_hosts::MemberStream;
use super::tls::{Known, fingerprint};
use crate::http1;

/// How long the two ends may take to know each other.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// The most connections at a time: each of the others has one, and another while it begins anew.
const CONNECTIONS_MAX: usize = 512;
/// How long to wait after the system could not accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Another agent that asks for something: the fingerprint of its certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkedCaller(pub String);

/// The routes that other agents may call.
#[derive(Debug, Clone)]
pub struct PeerRouters {
    /// For members of the pool.
    pub members: Router,
    /// For hosts that were removed from it.
    pub removed_hosts: Router,
}

/// Answers the other agents until this is dropped. A caller that `tls` accepts and that is not among `members` is a removed host.
pub async fn answer(
    listener: TcpListener,
    tls: Arc<ServerConfig>,
    routers: PeerRouters,
    members: Arc<Known>,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let acceptor = TlsAcceptor::from(tls);
    // Connections end with who accepts them.
    let cancel = CancellationToken::new();
    let _ends_them = cancel.clone().drop_guard();
    loop {
        // The semaphore is never closed.
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else {
            return;
        };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "another agent's connection cannot be accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (handshake, routers, cancel) = (acceptor.accept(stream), routers.clone(), cancel.clone());
        let members = Arc::clone(&members);
        tokio::spawn(async move {
            match tokio::time::timeout(HANDSHAKE, handshake).await {
                Ok(Ok(stream)) => {
                    let shown = stream.get_ref().1.peer_certificates();
                    let caller = shown.and_then(|shown| shown.first());
                    let Some(caller) = caller.map(|shown| LinkedCaller(fingerprint(shown))) else {
                        return;
                    };
                    let fingerprint = caller.0.clone();
                    let introduce = move |request: &mut Request<Incoming>| {
                        request.extensions_mut().insert(caller.clone());
                    };
                    if members.contains(&fingerprint) {
                        let stream = MemberStream::new(stream, fingerprint, members);
                        http1::serve(stream, routers.members, introduce, cancel).await;
                    } else {
                        http1::serve(stream, routers.removed_hosts, introduce, cancel).await;
                    }
                }
                Ok(Err(error)) => tracing::warn!(%error, "somebody on the link is no agent of this pool"),
                Err(_) => {}
            }
            drop(slot);
        });
    }
}

/// The way to another agent.
#[derive(Debug, Clone)]
pub struct OverLink {
    /// Where it listens.
    pub place: SocketAddr,
    /// By what the two know each other.
    pub tls: Arc<ClientConfig>,
}

#[async_trait]
impl Connector for OverLink {
    async fn open(&self) -> Result<BoxedStream, ClientError> {
        let connected = async {
            let stream = TcpStream::connect(self.place).await?;
            let name = ServerName::from(self.place.ip());
            TlsConnector::from(Arc::clone(&self.tls))
                .connect(name, stream)
                .await
        };
        match connected.await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(err) => Err(ClientError::Broken {
                operation: "reach another agent",
                err: BrokenConnection::Stream(err),
            }),
        }
    }

    async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        Err(ClientError::OpenPort {
            port,
            reason: "a link leads to agents alone".to_owned(),
        })
    }
}

/// Polls another agent for its instances. Calls `on_answer` for each answer, with its content if that has changed.
pub async fn follow(way: OverLink, on_answer: impl Fn(Option<Neighbours>) + Send + 'static) {
    let place = way.place;
    let client = Client::new(Arc::new(way));
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
    let mut known: Option<String> = None;
    loop {
        let context = RequestContext::generate();
        match client.neighbours(&context, known.as_deref()).await {
            Ok(said) => {
                backoff.after_success();
                let has_changed = known.replace(said.revision.clone()).as_ref() != Some(&said.revision);
                on_answer(has_changed.then_some(said));
            }
            Err(error) => {
                tracing::debug!(%place, %error, "another agent does not say which instances it has");
                tokio::time::sleep(backoff.after_failure(rand::random())).await;
            }
        }
    }
}
