//! TCP readiness probe for guests that print no login prompt on the serial console, such as appliances and
//! Windows.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use api::{BootProgress, Timestamp};
use futures::future::join_all;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpSocket, TcpStream};

use crate::network::PROBE_MARK;
use crate::state::db::LaunchRecord;

/// Time after power-on during which only the console signals readiness, because a port may accept connections
/// before logins work.
const PROBE_DELAY_MS: u64 = 60_000;
/// Short, because the guest is on this host.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns whether a guest that is not yet marked ready accepts a connection on any forwarded port.
///
/// Only guests on the pool network are probed. In user-mode networking, the hypervisor accepts connections
/// whether or not the guest is listening.
pub async fn accepts_connections(launch: &LaunchRecord, now: Timestamp) -> bool {
    let is_past_delay = |since: Timestamp| now.unix_ms().abs_diff(since.unix_ms()) >= PROBE_DELAY_MS;
    let should_probe = launch.has_port
        && launch.progress < BootProgress::Ready
        && launch.started_at.is_some_and(is_past_delay);
    let Some(address) = launch.address.filter(|_| should_probe) else {
        return false;
    };
    let probes = launch
        .ports
        .iter()
        .map(|port| tokio::time::timeout(CONNECT_TIMEOUT, connect(SocketAddr::from((address, port.guest)))));
    let results = join_all(probes).await;
    results.iter().any(|result| matches!(result, Ok(Ok(_))))
}

/// Connects past the instance's firewall rules, which may admit only its real clients.
async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    if let Err(error) = setsockopt(&socket, sockopt::Mark, &PROBE_MARK) {
        tracing::debug!(%error, "cannot exempt the readiness probe from firewall rules");
    }
    socket.connect(address).await
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use api::PortForward;

    use super::*;
    use crate::state::testing::launch;

    #[tokio::test]
    async fn one_open_port_signals_readiness_after_delay() {
        let at = |second: i64| Timestamp::from_unix_ms(second * 1000).unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = |guest| PortForward {
            guest,
            host: 1,
            open: false,
            pool: None,
        };
        // Nothing can listen on port 0.
        let closed = LaunchRecord {
            address: Some(Ipv4Addr::LOCALHOST),
            has_port: true,
            started_at: Some(at(0)),
            ports: vec![port(0)],
            ..launch(1, false)
        };
        let mut listening = closed.clone();
        listening.ports.push(port(listener.local_addr().unwrap().port()));
        assert!(accepts_connections(&listening, at(60)).await);
        assert!(!accepts_connections(&listening, at(59)).await);
        assert!(!accepts_connections(&closed, at(60)).await);
        listening.has_port = false;
        assert!(!accepts_connections(&listening, at(60)).await);
    }
}
