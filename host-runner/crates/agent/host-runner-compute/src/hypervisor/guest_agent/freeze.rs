//! Freezes a guest's file systems during a snapshot.
//!
//! A frozen guest cannot write and never thaws on its own. Two safeguards cover a host-runner crash: a
//! watchdog process that shares the connection and, if that dies too, a marker file that makes the next
//! host-runner thaw the guest.
//!
//! Windows does thaw on its own, after 10 seconds, and says so only in its response to the thaw command. A snapshot is
//! therefore consistent only once the guest has confirmed that the freeze lasted.
//!
//! Source: QEMU's `qga/qapi-schema.json` and `qga/vss-win32/requester.cpp`.

use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use api::{Consistency, GuestOs, Hardware};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use super::connection::{GuestAgent, Turn, within};
use super::error::GuestAgentError;
use crate::sys::fs::{remove_file_if_exists, write_private};

/// Timeout for the initial sync, and for a thaw that is repeated until it succeeds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a freeze waits for the guest's sessions to finish their commands.
const TURN_TIMEOUT: Duration = Duration::from_secs(20);
/// Exists in the instance's runtime directory from before a freeze until the guest confirms the thaw.
const FROZEN_MARKER: &str = "frozen";
/// How long to wait before asking an unresponsive guest to thaw again.
const THAW_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Waits for its standard input to close, then sends the thaw command. It lingers because QEMU drops unread input when a connection closes.
const WATCHDOG_SCRIPT: &str =
    r#"trap '' HUP INT TERM; read -r _; echo '{"execute": "guest-fsfreeze-thaw"}'; exec sleep 1"#;

/// How a guest agent makes the disks consistent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FreezeMethod {
    /// The kernel flushes the file systems, and blocks writes to them.
    FileSystems,
    /// Windows' Volume Shadow Copy Service takes every application through a backup, and holds all writes.
    Vss,
}

impl FreezeMethod {
    /// Returns the method for a snapshot or a backup of a guest.
    pub fn for_snapshot(hardware: &Hardware) -> Self {
        match hardware.os {
            Some(GuestOs::Windows) => Self::Vss,
            _ => Self::FileSystems,
        }
    }

    /// Returns the method, if any, for a checkpoint of a replication, a migration or a disk move.
    ///
    /// By default, applications take each use of VSS for a full backup: SQL Server bases its next differential backup on
    /// it, and Exchange deletes its logs. That must not happen every few minutes, for data that nobody keeps.
    pub fn for_checkpoint(hardware: &Hardware) -> Option<Self> {
        Some(Self::for_snapshot(hardware)).filter(|method| *method != Self::Vss)
    }

    /// Returns the longest that a freeze and its thaw take together.
    pub fn duration_max(self) -> Duration {
        self.freeze_timeout() + self.thaw_timeout()
    }

    fn freeze_timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::FileSystems => 20,
            // The guest agent prepares the applications, and then gives them 60 seconds to freeze.
            Self::Vss => 90,
        })
    }

    fn thaw_timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::FileSystems => 10,
            // The response comes only when every application has completed its backup.
            Self::Vss => 30,
        })
    }
}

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
    method: FreezeMethod,
    /// The number of file systems that the guest has frozen.
    count: u64,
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
    pub async fn freeze(&self, method: FreezeMethod) -> io::Result<FrozenFileSystems> {
        let turn = self.take_turn().await?;
        write_private(&self.marker, b"").map_err(io::Error::other)?;
        let mut frozen = FrozenFileSystems {
            watchdog: spawn_watchdog(turn.socket())?,
            turn,
            marker: self.marker.clone(),
            method,
            count: 0,
        };

        let response = within(method.freeze_timeout(), frozen.turn.call("guest-fsfreeze-freeze")).await;
        match response.map(|count| count.as_u64()) {
            Ok(Some(count @ 1..)) => Ok(FrozenFileSystems { count, ..frozen }),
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
        within(TURN_TIMEOUT, agent.take_turn(RESPONSE_TIMEOUT))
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
        let thawed = async { thaw(&mut self.take_turn().await?, &self.marker, RESPONSE_TIMEOUT).await };
        match thawed.await {
            Ok(_) => tracing::info!("thawed a guest after an interrupted snapshot"),
            Err(error) => tracing::warn!(%error, "cannot thaw a guest that may still be frozen; will retry"),
        }
    }
}

impl FrozenFileSystems {
    /// Thaws the file systems, and returns the consistency of a snapshot that was taken since the freeze.
    pub async fn thaw(mut self) -> Consistency {
        let thawed = match thaw(&mut self.turn, &self.marker, self.method.thaw_timeout()).await {
            Ok(thawed) => thawed,
            Err(error) => {
                tracing::warn!(%error, "guest has not confirmed the thaw; will retry");
                return Consistency::PowerCut;
            }
        };

        // The watchdog must not send a thaw during a later freeze.
        if let Err(error) = self.watchdog.kill().await {
            tracing::warn!(%error, "cannot end the process that would thaw the guest");
        }

        if thawed < self.count {
            tracing::warn!(
                frozen = self.count,
                thawed,
                "the freeze did not last; the snapshot is crash-consistent"
            );
            return Consistency::PowerCut;
        }
        Consistency::Frozen
    }
}

/// Returns the number of file systems that are known to have been frozen until now.
async fn thaw(turn: &mut Turn, marker: &Path, timeout: Duration) -> io::Result<u64> {
    let thawed = match within(timeout, turn.call("guest-fsfreeze-thaw")).await {
        Ok(count) => count.as_u64().unwrap_or(0),
        // An error response is final: Windows has ended the freeze by itself, or the guest has disabled the commands.
        Err(error @ (GuestAgentError::Refused(_) | GuestAgentError::Disabled { .. })) => {
            tracing::warn!(%error, "guest agent rejected the thaw command");
            0
        }
        Err(error) => return Err(io::Error::other(error)),
    };

    remove_file_if_exists(marker).map_err(io::Error::other)?;
    Ok(thawed)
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
    use crate::hypervisor::guest_agent::connection;
    use crate::hypervisor::guest_agent::tests::fake_agent;
    use tokio::net::UnixListener;

    /// What a freeze and its thaw have led to.
    struct Outcome {
        /// `None` if the freeze has failed.
        consistency: Option<Consistency>,
        commands: Vec<String>,
        will_thaw_again: bool,
    }

    async fn freeze_and_thaw(responses: &[&str]) -> Outcome {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.sock");
        let listener = UnixListener::bind(&path).unwrap();

        let freezer = Freezer::new(path, dir.path());
        let snapshot = async { Some(freezer.freeze(FreezeMethod::Vss).await.ok()?.thaw().await) };
        let (consistency, commands) = tokio::join!(snapshot, fake_agent(listener, responses.to_vec()));
        Outcome {
            consistency,
            commands,
            will_thaw_again: dir.path().join(FROZEN_MARKER).exists(),
        }
    }

    #[tokio::test]
    async fn cancelled_snapshot_thaws_the_guest() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let freezer = Freezer::new(path, dir.path());
        let abandon = async { drop(freezer.freeze(FreezeMethod::FileSystems).await.unwrap()) };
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
            let outcome = freeze_and_thaw(&[response, r#"{"return": 2}"#]).await;
            let expected = expect_frozen.then_some(Consistency::Frozen);
            assert_eq!(outcome.consistency, expected, "{response}");
            assert!(!outcome.will_thaw_again, "{response}");

            let commands = outcome.commands;
            assert!(
                commands[0].contains("fsfreeze-freeze") && commands[1].contains("fsfreeze-thaw"),
                "{commands:?}"
            );
        }
    }

    #[tokio::test]
    async fn freeze_that_ended_before_the_thaw_is_not_consistent() {
        let timed_out = r#"{"error": {"class": "GenericError", "desc": "couldn't hold writes: fsfreeze is limited up to 10 seconds"}}"#;
        for response in [
            timed_out,
            r#"{"return": 0}"#,
            r#"{"return": 1}"#,
            r#"{"return": {}}"#,
        ] {
            let outcome = freeze_and_thaw(&[r#"{"return": 2}"#, response]).await;
            assert_eq!(outcome.consistency, Some(Consistency::PowerCut), "{response}");
            assert!(!outcome.will_thaw_again, "{response}");
        }
    }

    #[tokio::test]
    async fn unconfirmed_thaw_is_not_consistent_and_is_repeated() {
        let outcome = freeze_and_thaw(&[r#"{"return": 2}"#]).await;
        assert_eq!(outcome.consistency, Some(Consistency::PowerCut));
        assert!(outcome.will_thaw_again);
    }

    #[test]
    fn windows_is_frozen_for_snapshots_but_not_for_checkpoints() {
        let methods = |os| {
            let hardware = Hardware {
                os,
                ..Hardware::default()
            };
            (
                FreezeMethod::for_snapshot(&hardware),
                FreezeMethod::for_checkpoint(&hardware),
            )
        };

        assert_eq!(methods(Some(GuestOs::Windows)), (FreezeMethod::Vss, None));
        assert_eq!(
            methods(None),
            (FreezeMethod::FileSystems, Some(FreezeMethod::FileSystems))
        );
    }

    #[test]
    fn sessions_outwait_the_longest_freeze() {
        assert!(FreezeMethod::Vss.duration_max() < connection::TURN_TIMEOUT);
    }
}
