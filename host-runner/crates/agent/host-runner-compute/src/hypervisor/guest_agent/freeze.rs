//! Freezes a guest's file systems during a snapshot.
//!
//! A frozen guest cannot write and never thaws on its own. Two safeguards cover a host-runner crash: a
//! watchdog process that shares the connection and, if that dies too, a marker file that makes the next
//! host-runner thaw the guest.

use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use super::connection::{GuestAgent, Turn, within};
use super::error::GuestAgentError;
use crate::sys::fs::{remove_file_if_exists, write_private};

/// Timeout for the initial sync and for a thaw.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a freeze, which first flushes all pending writes.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(20);
/// Exists in the instance's runtime directory from before a freeze until the guest confirms the thaw.
const FROZEN_MARKER: &str = "frozen";
/// How long to wait before asking an unresponsive guest to thaw again.
const THAW_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Waits for its standard input to close, then sends the thaw command. It lingers because QEMU drops unread input when a connection closes.
const WATCHDOG_SCRIPT: &str =
    r#"trap '' HUP INT TERM; read -r _; echo '{"execute": "guest-fsfreeze-thaw"}'; exec sleep 1"#;

/// Freezes and thaws one guest.
#[derive(Debug)]
pub struct Freezer {
    socket: PathBuf,
    marker: PathBuf,
    last_thaw_attempt: Option<Instant>,
}

/// Frozen file systems. Dropping this without [`thaw`](Self::thaw) leaves the thaw to the watchdog process.
#[derive(Debug)]
pub struct FrozenFileSystems {
    /// Makes guest sessions wait: a frozen guest agent would refuse their commands.
    turn: Turn,
    watchdog: Child,
    marker: PathBuf,
}

impl Freezer {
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
        let turn = self.take_turn().await?;
        write_private(&self.marker, b"").map_err(io::Error::other)?;
        let mut frozen = FrozenFileSystems {
            watchdog: spawn_watchdog(turn.socket())?,
            turn,
            marker: self.marker.clone(),
        };
        match within(FREEZE_TIMEOUT, frozen.turn.call("guest-fsfreeze-freeze")).await {
            Ok(count) if count.as_u64() > Some(0) => Ok(frozen),
            // The next response would be the late one to the freeze, so it could not confirm a thaw.
            Err(error @ GuestAgentError::NotResponding) => Err(io::Error::other(error)),
            failure => {
                frozen.thaw().await;
                Err(failure.map_or_else(io::Error::other, |_| {
                    io::Error::other("no file system was frozen")
                }))
            }
        }
    }

    async fn take_turn(&self) -> io::Result<Turn> {
        let agent = GuestAgent::at(&self.socket);
        within(FREEZE_TIMEOUT, agent.take_turn(RESPONSE_TIMEOUT))
            .await
            .map_err(io::Error::other)
    }

    /// Thaws the guest if an earlier freeze has no confirmed thaw.
    pub async fn thaw_if_left_frozen(&mut self) {
        let is_too_soon = (self.last_thaw_attempt).is_some_and(|at| at.elapsed() < THAW_RETRY_INTERVAL);
        if is_too_soon || !self.marker.exists() {
            return;
        }
        self.last_thaw_attempt = Some(Instant::now());
        let thawed = async { thaw(&mut self.take_turn().await?, &self.marker).await };
        match thawed.await {
            Ok(()) => tracing::info!("thawed a guest after an interrupted snapshot"),
            Err(error) => tracing::warn!(%error, "cannot thaw a guest that may still be frozen; will retry"),
        }
    }
}

impl FrozenFileSystems {
    /// Thaws the file systems.
    pub async fn thaw(mut self) {
        let thawed = thaw(&mut self.turn, &self.marker).await;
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

async fn thaw(turn: &mut Turn, marker: &Path) -> io::Result<()> {
    match within(RESPONSE_TIMEOUT, turn.call("guest-fsfreeze-thaw")).await {
        Ok(_) => {}
        // An error response is final: it usually means that the guest has disabled the freeze commands.
        Err(error @ (GuestAgentError::Refused(_) | GuestAgentError::Disabled { .. })) => {
            tracing::warn!(%error, "guest agent rejected the thaw command");
        }
        Err(error) => return Err(io::Error::other(error)),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hypervisor::guest_agent::tests::fake_agent;
    use tokio::net::UnixListener;

    async fn freeze_and_thaw(responses: [&str; 2]) -> (bool, Vec<String>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let (frozen, commands) = tokio::join!(
            async {
                let frozen = Freezer::new(path.clone(), dir.path()).freeze().await;
                let is_frozen = frozen.is_ok();
                if let Ok(frozen) = frozen {
                    frozen.thaw().await;
                }
                is_frozen
            },
            fake_agent(listener, responses.to_vec())
        );
        assert!(!dir.path().join(FROZEN_MARKER).exists());
        (frozen, commands)
    }

    #[tokio::test]
    async fn cancelled_snapshot_thaws_the_guest() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let abandon = async { drop(Freezer::new(path, dir.path()).freeze().await.unwrap()) };
        let responses = [r#"{"return": 2}"#, r#"{"return": 2}"#];
        let ((), commands) = tokio::join!(abandon, fake_agent(listener, responses.to_vec()));
        assert!(commands[1].contains("fsfreeze-thaw"), "{commands:?}");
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
            let (frozen, commands) = freeze_and_thaw([response, r#"{"return": 2}"#]).await;
            assert_eq!(frozen, expect_frozen, "{response}");
            assert!(
                commands[0].contains("fsfreeze-freeze") && commands[1].contains("fsfreeze-thaw"),
                "{commands:?}"
            );
        }
    }
}
