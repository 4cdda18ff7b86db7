//! Opens the TCP connection to the first hop, racing the host's addresses (Happy Eyeballs).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;

use super::quickack::QuickAckStream;

/// Delay before the next address is tried in parallel. Source: RFC 8305, "Connection Attempt Delay".
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Limit on the resolved addresses that are tried.
const ADDRESSES_MAX: usize = 8;

/// Resolves `host` and returns the first connection that succeeds. The caller applies the timeout.
pub(super) async fn connect_tcp(host: &str, port: u16) -> io::Result<QuickAckStream> {
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host((host, port))
        .await
        .map_err(|err| io::Error::new(io::ErrorKind::NotFound, err))?
        .take(ADDRESSES_MAX)
        .collect();
    if addresses.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            "the host name resolves to no address",
        ));
    }
    let mut attempts: FuturesUnordered<_> = (0_u32..)
        .zip(addresses)
        .map(|(index, address)| async move {
            tokio::time::sleep(CONNECTION_ATTEMPT_DELAY * index).await;
            TcpStream::connect(address).await
        })
        .collect();
    let mut first_error = None;
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(QuickAckStream(stream));
            }
            Err(err) => first_error = Some(first_error.unwrap_or(err)),
        }
    }
    Err(first_error.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
}
