//! The protocol between a host and the witness container.
//!
//! 1. The host connects, and the container sends its certificate.
//! 2. Both prove their etcd certificates in a TLS handshake.
//! 3. The host sends one [`Request`].
//!
//! A message is its length in four bytes, followed by JSON. The container is upgraded apart from the hosts, so
//! messages may only gain optional members.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::cluster::etcd::server::InitialCluster;

/// Bounds each step up to a request's reply.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The certificates of the largest pool take a sixth of this.
const MESSAGE_BYTES_MAX: u32 = 1 << 20;
/// Connections that one listener serves at once. A voting host needs about ten, and any other host two.
pub const CONNECTIONS_MAX: usize = 512;
/// Delay after a failure to connect or to accept.
pub const RETRY_DELAY: Duration = Duration::from_secs(1);

/// What a connection is for.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Asks for the join code. The reply is its text.
    Join,
    /// Tells the container what to run. The reply is a [`Report`].
    Assign {
        assignment: Assignment,
        /// Present if the container has reported that it lacks data, and may now start.
        initial_cluster: Option<InitialCluster>,
    },
    /// The rest of the connection leads to one of the two ports of the container's etcd.
    Connect { port: u16 },
    /// Waits until the container's etcd connects to the host with this cluster network address. The reply is `null`,
    /// and the rest of the connection leads to that host's etcd.
    Offer { address: Ipv4Addr },
}

/// All that the container knows of its pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The generation of the store's configuration. A host that is behind cannot undo a later assignment.
    pub generation: u32,
    pub pool_id: String,
    /// The hosts' etcd certificates, as Base64-encoded DER.
    pub host_certificates: Vec<String>,
    /// Absent while the witness is not a voter.
    pub vote: Option<Vote>,
}

/// The settings of the container's etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The generation in which the store was created.
    pub initial_generation: u32,
    pub elects_quickly: bool,
    /// How many members restart before this one.
    pub restart_turn: u32,
}

/// The state of the container's etcd.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// Whether it should vote, but has no data to start from.
    pub lacks_data: bool,
    /// Why it has last exited or failed to start.
    pub error: Option<String>,
}

pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    let frame = [length.to_be_bytes().as_slice(), json.as_slice()].concat();

    stream.write_all(&frame).await?;
    stream.flush().await
}

pub async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let length = stream.read_u32().await?;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::other(
            "the other side does not speak the witness's protocol",
        ));
    }

    let mut json = Vec::new();
    stream.take(length.into()).read_to_end(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

/// Fails a step that takes too long.
pub async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(STEP_TIMEOUT, Box::pin(step)).await?
}

/// Copies in both directions until either ends. etcd gives up on a silent member, which thus also ends the relay to
/// a computer that has lost its power.
pub async fn relay(mut local: TcpStream, tunnel: impl AsyncRead + AsyncWrite) -> io::Result<()> {
    local.set_nodelay(true)?;
    let (mut from_local, mut to_local) = local.split();
    let (mut from_tunnel, mut to_tunnel) = tokio::io::split(tunnel);

    tokio::select! {
        copied = tokio::io::copy(&mut from_local, &mut to_tunnel) => copied.map(drop),
        copied = tokio::io::copy(&mut from_tunnel, &mut to_local) => copied.map(drop),
    }
}

/// Serves each connection in a task. Dropping the future ends them all.
pub async fn serve<Handler>(listener: TcpListener, handle: impl Fn(TcpStream) -> Handler)
where
    Handler: Future<Output = io::Result<()>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };

        while connections.try_join_next().is_some() {}
        if connections.len() < CONNECTIONS_MAX {
            connections.spawn(Box::pin(handle(stream)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn message_leaves_the_relayed_bytes_unread() {
        let mut wire = Vec::new();
        send(&mut wire, &Request::Connect { port: 7776 }).await.unwrap();
        wire.extend(b"relayed");

        let mut unread = wire.as_slice();
        let request: Request = receive(&mut unread).await.unwrap();
        assert!(matches!(request, Request::Connect { port: 7776 }));
        assert_eq!(unread, b"relayed");
    }

    #[tokio::test]
    async fn other_service_on_the_port_is_recognized() {
        let mut greeting = b"SSH-2.0-OpenSSH_9.2\r\n".as_slice();
        let error = receive::<String>(&mut greeting).await.unwrap_err();
        assert!(error.to_string().contains("does not speak"), "{error}");
    }
}
