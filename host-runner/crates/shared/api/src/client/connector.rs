//! Transport abstraction: opens byte streams to the agent's HTTP socket.

use std::fmt::Debug;
#[cfg(unix)]
use std::path::PathBuf;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};

use super::ClientError;

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A bidirectional byte stream over any transport.
pub type BoxedStream = Box<dyn Duplex>;

/// Opens byte streams to one agent's HTTP socket.
#[async_trait]
pub trait Connector: Send + Sync + Debug {
    /// Opens a new stream to the agent. The caller applies the timeout; dropping the future cancels the
    /// attempt.
    ///
    /// # Errors
    /// Returns [`ClientError::OpenSocket`] (local) or [`ClientError::Transport`] (remote) if the socket is
    /// unreachable.
    async fn open(&self) -> Result<BoxedStream, ClientError>;

    /// Opens a stream to a TCP port on the host's 127.0.0.1, where port forwards to guests listen.
    ///
    /// # Errors
    /// Returns [`ClientError::OpenPort`] if nothing listens on the port or the host prohibits forwarding, and
    /// [`ClientError::Transport`] if the SSH connection has closed.
    async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError>;
}

/// Connects to the agent on the local host through its Unix socket.
#[cfg(unix)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalConnector {
    /// The agent's Unix socket, such as `/run/host-runner/api.sock`.
    pub socket: PathBuf,
}

#[cfg(unix)]
#[async_trait]
impl Connector for LocalConnector {
    async fn open(&self) -> Result<BoxedStream, ClientError> {
        let stream = tokio::net::UnixStream::connect(&self.socket)
            .await
            .map_err(|err| ClientError::OpenSocket {
                path: self.socket.clone(),
                err,
            })?;
        Ok(Box::new(stream))
    }

    async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        let stream = tokio::net::TcpStream::connect((std::net::Ipv4Addr::LOCALHOST, port))
            .await
            .map_err(|err| ClientError::OpenPort {
                port,
                reason: err.to_string(),
            })?;
        Ok(Box::new(stream))
    }
}
