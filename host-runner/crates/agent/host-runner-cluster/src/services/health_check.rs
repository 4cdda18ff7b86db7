//! Health checks that the agent itself runs against service members, and the causes of a failed check.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

/// Short, so that members on a failed host are noticed quickly. A busy application does not delay the handshake.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a member may take to respond once it is connected.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long [`Prober::poll`] waits for new probes.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: u64 = 16 << 10;

/// Why a health check failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CheckFailure {
    /// Nothing listens on the port, or the member closed the connection.
    #[error("the connection was refused or closed")]
    ConnectionFailed,
    /// The member cannot be reached.
    #[error("no connection within {} s", CONNECT_TIMEOUT.as_secs())]
    ConnectTimeout,
    /// The member is too slow, or hangs.
    #[error("no response within {} s", RESPONSE_TIMEOUT.as_secs())]
    ResponseTimeout,
    /// The member speaks another protocol, or TLS.
    #[error("the response is not plain HTTP")]
    InvalidResponse,
    /// The member responded with an error.
    #[error("HTTP status {0}, expected 2xx or 3xx")]
    Status(u16),
}

impl CheckFailure {
    /// Parses the `check_status` and `check_code` columns of HAProxy's statistics. Returns `None` unless the
    /// last check failed.
    pub fn from_haproxy(status: &str, code: &str) -> Option<Self> {
        // An asterisk means that the next check is in progress.
        match status.trim_start_matches("* ") {
            "L4CON" | "SOCKERR" => Some(Self::ConnectionFailed),
            "L4TOUT" => Some(Self::ConnectTimeout),
            "L7TOUT" => Some(Self::ResponseTimeout),
            "L7RSP" => Some(Self::InvalidResponse),
            "L7STS" => Some(code.parse().map_or(Self::InvalidResponse, Self::Status)),
            _ => None,
        }
    }

    /// Returns the stable name of the cause in the API.
    pub fn code(self) -> &'static str {
        match self {
            Self::ConnectionFailed => "connection_failed",
            Self::ConnectTimeout => "connect_timeout",
            Self::ResponseTimeout => "response_timeout",
            Self::InvalidResponse => "invalid_response",
            Self::Status(_) => "status",
        }
    }
}

/// Outcome of one health check.
pub type CheckResult = Result<(), CheckFailure>;

/// Checks a member as HAProxy does: with an HTTP request for `path`, or only by connecting.
pub async fn probe(address: SocketAddr, path: Option<&str>) -> CheckResult {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let stream = stream.map_err(|_| CheckFailure::ConnectTimeout)?;
    let mut stream = stream.map_err(|_| CheckFailure::ConnectionFailed)?;
    let Some(path) = path else { return Ok(()) };
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n",
        address.ip()
    );
    let exchange = async {
        let sent = stream.write_all(request.as_bytes()).await;
        sent.map_err(|_| CheckFailure::ConnectionFailed)?;
        read_status(stream).await
    };
    let status = timeout(RESPONSE_TIMEOUT, exchange).await;
    match status.map_err(|_| CheckFailure::ResponseTimeout)?? {
        200..400 => Ok(()),
        status => Err(CheckFailure::Status(status)),
    }
}

/// Reads the final status of a response, skipping interim responses such as 103 Early Hints.
async fn read_status(stream: TcpStream) -> Result<u16, CheckFailure> {
    let mut lines = BufReader::new(stream.take(RESPONSE_BYTES_MAX)).split(b'\n');
    let mut next_line = async || {
        let line = lines.next_segment().await.ok().flatten();
        line.ok_or(CheckFailure::ConnectionFailed)
    };
    loop {
        let status = parse_status_line(&next_line().await?).ok_or(CheckFailure::InvalidResponse)?;
        if status >= 200 {
            return Ok(status);
        }
        while !next_line().await?.trim_ascii().is_empty() {}
    }
}

fn parse_status_line(line: &[u8]) -> Option<u16> {
    let line = String::from_utf8_lossy(line.strip_prefix(b"HTTP/")?);
    line.split_whitespace().nth(1)?.parse().ok()
}

/// An address, and the path to request there.
pub type ProbeTarget = (SocketAddr, Option<String>);

/// Runs probes in the background, so that a slow member does not delay other services.
#[derive(Debug, Default)]
pub struct Prober {
    running: BTreeMap<ProbeTarget, AbortOnDropHandle<CheckResult>>,
    has_polled: bool,
}

impl Prober {
    /// Probes the targets and returns the results that are ready. A later call returns the others.
    pub async fn poll(&mut self, targets: BTreeSet<ProbeTarget>) -> BTreeMap<ProbeTarget, CheckResult> {
        // A restarted agent waits for all results. Otherwise it would remove slow but healthy members from
        // the running HAProxy.
        let wait = if self.has_polled {
            POLL_TIMEOUT
        } else {
            CONNECT_TIMEOUT + RESPONSE_TIMEOUT
        };
        let now = Instant::now();
        let mut earlier = std::mem::take(&mut self.running);
        let mut probes = Vec::new();
        for target in targets {
            let (task, deadline) = earlier
                .remove(&target)
                .map_or_else(|| (spawn_probe(target.clone()), now + wait), |task| (task, now));
            probes.push((target, task, deadline));
        }
        let mut results = BTreeMap::new();
        for (target, mut task, deadline) in probes {
            match timeout_at(deadline, &mut task).await {
                Ok(result) => results.extend(result.ok().map(|result| (target, result))),
                Err(_still_running) => {
                    self.running.insert(target, task);
                }
            }
        }
        self.has_polled = true;
        results
    }
}

fn spawn_probe((address, path): ProbeTarget) -> AbortOnDropHandle<CheckResult> {
    AbortOnDropHandle::new(tokio::spawn(async move { probe(address, path.as_deref()).await }))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    async fn respond(listener: &TcpListener, response: &str) {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(response.as_bytes()).await.unwrap();
    }

    #[tokio::test]
    async fn probe_reports_the_cause_of_a_failure() {
        let (listener, address) = listen().await;
        for (response, expected) in [
            ("HTTP/1.0 200 OK\r\n\r\n", Ok(())),
            ("HTTP/1.1 302\n\n", Ok(())),
            (
                "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\n\r\n",
                Ok(()),
            ),
            ("HTTP/1.1 400 Bad Request\r\n\r\n", Err(CheckFailure::Status(400))),
            ("SSH-2.0-O200\r\n", Err(CheckFailure::InvalidResponse)),
            ("", Err(CheckFailure::ConnectionFailed)),
        ] {
            let (result, ()) = tokio::join!(probe(address, Some("/")), respond(&listener, response));
            assert_eq!(result, expected, "{response:?}");
        }
        assert_eq!(
            probe(address, Some("/")).await,
            Err(CheckFailure::ResponseTimeout)
        );
        assert_eq!(probe(address, None).await, Ok(()));
        drop(listener);
        assert_eq!(probe(address, None).await, Err(CheckFailure::ConnectionFailed));
    }

    #[tokio::test]
    async fn slow_probe_is_returned_by_a_later_poll() {
        let (listener, address) = listen().await;
        let target = (address, Some("/".to_owned()));
        let mut prober = Prober::default();
        prober.poll(BTreeSet::new()).await;
        assert!(prober.poll([target.clone()].into()).await.is_empty());
        respond(&listener, "HTTP/1.1 200 OK\r\n\r\n").await;
        let result = loop {
            if let Some(result) = prober.poll([target.clone()].into()).await.remove(&target) {
                break result;
            }
        };
        assert_eq!(result, Ok(()));
    }
}
