//! Client for the QEMU guest agent (`qemu-guest-agent`), used to freeze file systems during a snapshot.
//!
//! The guest agent runs inside the guest, so its responses are untrusted and subject to short timeouts.
//!
//! A frozen guest cannot write and never thaws on its own. Two safeguards cover a host-runner crash: a
//! watchdog process that shares the connection and, if that dies too, a marker file that makes the next
//! host-runner thaw the guest.
//!
//! Source: QEMU's `docs/interop/qemu-ga-ref`, `guest-sync-delimited` and `guest-fsfreeze-freeze`.

use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use crate::sys::fs::{remove_file_if_exists, write_private};

/// Timeout for the initial sync and for a thaw.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a freeze, which first flushes all pending writes.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: u64 = 64 * 1024;
/// Precedes the sync response, so that output left unread by an earlier client can be skipped.
const SYNC_DELIMITER: u8 = 0xff;
/// Exists in the instance's runtime directory from before a freeze until the guest confirms the thaw.
const FROZEN_MARKER: &str = "frozen";
/// How long to wait before asking an unresponsive guest to thaw again.
const THAW_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Waits for its standard input to close, then sends the thaw command. It lingers because QEMU drops unread input when a connection closes.
const WATCHDOG_SCRIPT: &str =
    r#"trap '' HUP INT TERM; read -r _; echo '{"execute": "guest-fsfreeze-thaw"}'; exec sleep 1"#;

/// The `qemu-guest-agent` of one guest.
#[derive(Debug)]
pub struct GuestAgent {
    socket: PathBuf,
    marker: PathBuf,
    last_thaw_attempt: Option<Instant>,
}

/// Frozen file systems. Dropping this without [`thaw`](Self::thaw) leaves the thaw to the watchdog process.
#[derive(Debug)]
pub struct FrozenFileSystems {
    connection: BufReader<UnixStream>,
    watchdog: Child,
    marker: PathBuf,
}

impl GuestAgent {
    pub fn new(socket: PathBuf, runtime_dir: &Path) -> Self {
        Self {
            socket,
            marker: runtime_dir.join(FROZEN_MARKER),
            last_thaw_attempt: None,
        }
    }

    /// Freezes all of the guest's file systems.
    ///
    /// # Errors
    /// Fails if the guest agent returns an error or times out. The guest is then thawed.
    pub async fn freeze(&self) -> io::Result<FrozenFileSystems> {
        let connection = with_timeout(RESPONSE_TIMEOUT, connect_and_sync(&self.socket)).await?;
        write_private(&self.marker, b"").map_err(io::Error::other)?;
        let mut frozen = FrozenFileSystems {
            watchdog: spawn_watchdog(connection.get_ref())?,
            connection,
            marker: self.marker.clone(),
        };
        let count = with_timeout(
            FREEZE_TIMEOUT,
            execute(&mut frozen.connection, "guest-fsfreeze-freeze"),
        )
        .await;
        match count {
            Ok(1..) => Ok(frozen),
            // The next response would be the late one to the freeze, so it could not confirm a thaw.
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error),
            failure => {
                frozen.thaw().await;
                Err((failure.err()).unwrap_or_else(|| io::Error::other("no file system was frozen")))
            }
        }
    }

    /// Thaws the guest if an earlier freeze has no confirmed thaw.
    pub async fn thaw_if_left_frozen(&mut self) {
        let is_too_soon = (self.last_thaw_attempt).is_some_and(|at| at.elapsed() < THAW_RETRY_INTERVAL);
        if is_too_soon || !self.marker.exists() {
            return;
        }
        self.last_thaw_attempt = Some(Instant::now());
        let thawed = async {
            let mut connection = with_timeout(RESPONSE_TIMEOUT, connect_and_sync(&self.socket)).await?;
            thaw(&mut connection, &self.marker).await
        };
        match thawed.await {
            Ok(()) => tracing::info!("thawed a guest after an interrupted snapshot"),
            Err(error) => tracing::warn!(%error, "cannot thaw a guest that may still be frozen; will retry"),
        }
    }
}

impl FrozenFileSystems {
    /// Thaws the file systems.
    pub async fn thaw(mut self) {
        let thawed = thaw(&mut self.connection, &self.marker).await;
        // The watchdog must not send a thaw during a later freeze.
        let finished = match thawed {
            Ok(()) => self.watchdog.kill().await,
            failed => failed,
        };
        if let Err(error) = finished {
            tracing::warn!(%error, "guest has not confirmed the thaw; will retry");
        }
    }
}

async fn thaw(connection: &mut BufReader<UnixStream>, marker: &Path) -> io::Result<()> {
    match with_timeout(RESPONSE_TIMEOUT, execute(connection, "guest-fsfreeze-thaw")).await {
        Ok(_) => {}
        // An error response is final: it usually means that the guest has disabled the freeze commands.
        Err(error) if error.kind() == io::ErrorKind::Other => {
            tracing::warn!(%error, "guest agent rejected the thaw command");
        }
        Err(error) => return Err(error),
    }
    remove_file_if_exists(marker).map_err(io::Error::other)
}

/// Starts a process that outlives host-runner, and sends a thaw over `connection` when host-runner's end of its pipe closes.
fn spawn_watchdog(connection: &UnixStream) -> io::Result<Child> {
    Command::new("/bin/sh")
        .args(["-c", WATCHDOG_SCRIPT, "thaw-guard"])
        .stdin(Stdio::piped())
        .stdout(connection.as_fd().try_clone_to_owned()?)
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
}

async fn with_timeout<T>(duration: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(duration, work)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Connects and synchronizes with the guest agent.
async fn connect_and_sync(socket: &Path) -> io::Result<BufReader<UnixStream>> {
    let mut agent = BufReader::new(UnixStream::connect(socket).await?);
    let sync = json!({ "execute": "guest-sync-delimited", "arguments": { "id": 1 } });
    agent.write_u8(SYNC_DELIMITER).await?;
    agent.write_all(format!("{sync}\n").as_bytes()).await?;
    let mut skipped = Vec::new();
    (&mut agent)
        .take(RESPONSE_BYTES_MAX)
        .read_until(SYNC_DELIMITER, &mut skipped)
        .await?;
    read_response(&mut agent).await?;
    Ok(agent)
}

/// Executes a command that returns an integer.
async fn execute(agent: &mut BufReader<UnixStream>, command: &str) -> io::Result<u64> {
    let line = format!("{}\n", json!({ "execute": command }));
    agent.write_all(line.as_bytes()).await?;
    read_response(agent).await
}

async fn read_response(agent: &mut BufReader<UnixStream>) -> io::Result<u64> {
    #[derive(Deserialize)]
    struct GuestAgentResponse {
        #[serde(rename = "return")]
        value: Option<u64>,
        error: Option<GuestAgentError>,
    }
    #[derive(Deserialize)]
    struct GuestAgentError {
        desc: String,
    }
    let mut line = String::new();
    agent.take(RESPONSE_BYTES_MAX).read_line(&mut line).await?;
    let response: GuestAgentResponse = serde_json::from_str(&line)?;
    match response.error {
        Some(GuestAgentError { desc }) => Err(io::Error::other(desc)),
        None => response.value.ok_or_else(|| io::ErrorKind::InvalidData.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::UnixListener;

    /// Simulates a guest agent that sends `responses` in order. Returns the commands it received.
    async fn fake_agent(listener: UnixListener, responses: &[&[u8]]) -> Vec<String> {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = BufReader::new(stream);
        let mut commands = Vec::new();
        for response in responses {
            let mut line = Vec::new();
            stream.read_until(b'\n', &mut line).await.unwrap();
            commands.push(String::from_utf8_lossy(&line).into_owned());
            stream.write_all(response).await.unwrap();
            stream.write_all(b"\n").await.unwrap();
        }
        commands
    }

    async fn freeze_and_thaw(responses: [&[u8]; 3]) -> (bool, Vec<String>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let (frozen, commands) = tokio::join!(
            async {
                let frozen = GuestAgent::new(path.clone(), dir.path()).freeze().await;
                let is_frozen = frozen.is_ok();
                if let Ok(frozen) = frozen {
                    frozen.thaw().await;
                }
                is_frozen
            },
            fake_agent(listener, &responses)
        );
        assert!(!dir.path().join(FROZEN_MARKER).exists());
        (frozen, commands)
    }

    /// Stale output from an earlier client, then the delimiter and the sync response.
    const SYNC_RESPONSE: &[u8] = b"{\"return\": {}}\n\xff{\"return\": 1}";

    #[tokio::test]
    async fn cancelled_snapshot_thaws_the_guest() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let abandon = async { drop(GuestAgent::new(path, dir.path()).freeze().await.unwrap()) };
        let responses = [SYNC_RESPONSE, br#"{"return": 2}"#, br#"{"return": 2}"#];
        let ((), commands) = tokio::join!(abandon, fake_agent(listener, &responses));
        assert!(commands[2].contains("fsfreeze-thaw"), "{commands:?}");
    }

    #[tokio::test]
    async fn every_freeze_attempt_is_followed_by_thaw() {
        for (response, expect_frozen) in [
            (r#"{"return": 2}"#, true),
            (r#"{"return": 0}"#, false),
            (
                r#"{"error": {"class": "GenericError", "desc": "disabled"}}"#,
                false,
            ),
            ("no JSON", false),
        ] {
            let (frozen, commands) =
                freeze_and_thaw([SYNC_RESPONSE, response.as_bytes(), br#"{"return": 2}"#]).await;
            assert_eq!(frozen, expect_frozen, "{response}");
            assert!(
                commands[1].contains("fsfreeze-freeze") && commands[2].contains("fsfreeze-thaw"),
                "{commands:?}"
            );
        }
    }
}
