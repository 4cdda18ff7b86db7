//! Pauses a guest briefly, for commands that QEMU cannot safely run while the guest uses its disks.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::client::Retry;
use serde_json::json;

use super::qmp::{DISK_COMMAND_TIMEOUT, QemuRunState, Qmp};
use crate::hypervisor::{GuestStatus, HypervisorError};
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, write_private};
use crate::sys::lockfile;

/// Waits a second for the lock. Callers retry the whole operation later.
const LOCK_RETRY: Retry = Retry::attempts(100, Duration::from_millis(10));

/// Coordinates [`Qmp::with_guest_paused`] with the reconciler, which has its own QMP connection.
#[derive(Debug)]
pub struct PauseMarker {
    /// Exists while the guest may be paused by `with_guest_paused`, or after its memory was restored. Without the
    /// lock, no task will end that pause, for example because the agent was killed, so the reconciler does.
    marker: PathBuf,
    /// Locked while commands rely on a paused guest, and while the reconciler resumes one.
    lock: PathBuf,
}

impl PauseMarker {
    pub fn new(runtime_dir: &Path) -> Self {
        Self {
            // The name is kept for compatibility with earlier agents.
            marker: runtime_dir.join("paused-for-mirror"),
            lock: runtime_dir.join("pause.lock"),
        }
    }

    /// Returns whether a task has paused the guest, and will resume it.
    pub fn is_held(&self) -> bool {
        self.marker.exists() && lockfile::is_held(&self.lock).unwrap_or(false)
    }

    /// Returns the status to report for a guest that QEMU says is paused. `was_held` is the result of
    /// [`is_held`](Self::is_held) before that query, because the pause may have ended since.
    pub fn classify_pause(&self, was_held: bool) -> GuestStatus {
        if was_held || self.is_held() {
            GuestStatus::Running
        } else if self.marker.exists() {
            // The reconciler resumes such a guest unless its migration is still in progress.
            GuestStatus::Migrating
        } else {
            GuestStatus::Paused
        }
    }

    /// Keeps other tasks from resuming the guest for as long as the returned file is open. The file stays empty,
    /// so that this works on a full disk.
    pub async fn lock(&self) -> Result<File, FileError> {
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).mode(0o600);
        let file = (options.open(&self.lock)).map_err(file_error("create", &self.lock))?;
        let locked = LOCK_RETRY.run(|| std::future::ready(file.try_lock()), |_| true);
        (locked.await).map_err(|error| file_error("lock", &self.lock)(error.into()))?;
        Ok(file)
    }

    pub fn set(&self) -> Result<(), FileError> {
        write_private(&self.marker, b"")
    }

    pub fn clear(&self) -> Result<(), FileError> {
        remove_file_if_exists(&self.marker)
    }
}

impl Qmp {
    /// Runs `commands` while the guest is paused and has no disk request in flight, and then resumes it if it was
    /// running. `timeout` applies to pausing, and to each of the commands.
    pub(super) async fn with_guest_paused(
        &mut self,
        purpose: &'static str,
        (marker, timeout): (&PauseMarker, Duration),
        commands: impl AsyncFnOnce(&mut Self) -> Result<(), HypervisorError>,
    ) -> Result<(), HypervisorError> {
        let _lock = marker.lock().await?;
        if self.status().await? != QemuRunState::Healthy(GuestStatus::Running) {
            return self.with_timeout(timeout, commands).await;
        }
        marker.set()?;
        tracing::info!(purpose, "pausing the guest briefly");
        let outcome = self.with_timeout(timeout, async |qmp| {
            // `stop` returns only after all requests in flight have completed.
            qmp.execute("pause the guest", "stop", json!({})).await?;
            commands(qmp).await
        });
        let outcome = outcome.await;
        // `cont` waits for the requests that a job has started meanwhile.
        (self.with_timeout(DISK_COMMAND_TIMEOUT, async |qmp| qmp.cont().await)).await?;
        marker.clear()?;
        outcome
    }

    /// Runs `commands` that attach a new parent to a disk's nodes, as a filter and `block_resize` do.
    ///
    /// After a snapshot or any other reopen, QEMU has forgotten the flags of the layer's descriptor
    /// (`raw_reopen_commit` in `block/file-posix.c`). At the next change of permissions it therefore replaces the
    /// descriptor, and probes its alignment again. Before 8.2 it does so without waiting for the guest's requests,
    /// which then fail with `EBADF` or `EINVAL`, or crash QEMU with a division by zero.
    pub(super) async fn change_node_permissions(
        &mut self,
        purpose: &'static str,
        marker: &PauseMarker,
        commands: impl AsyncFnOnce(&mut Self) -> Result<(), HypervisorError>,
    ) -> Result<(), HypervisorError> {
        let version = self.version().await?;
        if (version.major, version.minor) < (8, 2) {
            (self.with_guest_paused(purpose, (marker, DISK_COMMAND_TIMEOUT), commands)).await
        } else {
            self.with_timeout(DISK_COMMAND_TIMEOUT, commands).await
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::Value;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, duplex, split};

    use super::*;

    /// A scripted QEMU, whose mirror jobs scan for two polls.
    #[derive(Debug, Clone, Copy)]
    pub struct FakeQemu {
        pub version: [u32; 3],
        pub status: &'static str,
        /// A command that fails.
        pub refused: &'static str,
    }

    impl FakeQemu {
        pub fn running(version: [u32; 3]) -> Self {
            Self {
                version,
                status: "running",
                refused: "",
            }
        }

        /// Runs `agent`. Returns its result, the status that a paused guest would have afterwards, and the
        /// commands other than queries of the version and the status, with `*` where the marker was held.
        pub async fn run(
            self,
            agent: impl AsyncFnOnce(&mut Qmp, &PauseMarker) -> Result<(), HypervisorError>,
        ) -> (Result<(), HypervisorError>, GuestStatus, String) {
            let dir = tempfile::tempdir().unwrap();
            let marker = PauseMarker::new(dir.path());
            let (agent_end, qemu_end) = duplex(64 * 1024);
            let qemu = async {
                let (read, mut write) = split(qemu_end);
                let (mut lines, mut commands, mut polls) = (BufReader::new(read).lines(), Vec::new(), 0);
                while let Some(line) = lines.next_line().await.unwrap() {
                    let command: Value = serde_json::from_str(&line).unwrap();
                    let command = command["execute"].as_str().unwrap();
                    polls += u32::from(command == "query-jobs");
                    let is_about_state = matches!(command, "query-status" | "query-block");
                    if !is_about_state && !matches!(command, "qmp_capabilities" | "query-version") {
                        commands.push(format!("{command}{}", if marker.is_held() { "*" } else { "" }));
                    }
                    let response = format!("{}\n", self.respond(command, polls));
                    write.write_all(response.as_bytes()).await.unwrap();
                }
                commands.join(" ")
            };
            let agent = async {
                let (read, write) = split(agent_end);
                let mut qmp = Qmp::negotiate(read, write, DISK_COMMAND_TIMEOUT).await.unwrap();
                agent(&mut qmp, &marker).await
            };
            let (result, commands) = tokio::join!(agent, qemu);
            (result, marker.classify_pause(false), commands)
        }

        fn respond(self, command: &str, polls: u32) -> Value {
            let [major, minor, micro] = self.version;
            let total = if polls > 2 { 65536 } else { 0 };
            let result = match command {
                _ if command == self.refused => return json!({ "error": { "desc": "refused" } }),
                "query-version" => json!({ "qemu": { "major": major, "minor": minor, "micro": micro } }),
                "query-status" => json!({ "status": self.status }),
                "query-block" => json!([{ "io-status": "nospace" }]),
                "query-jobs" => json!([{ "id": "job", "status": "running", "total-progress": total }]),
                _ => json!({}),
            };
            json!({ "return": result })
        }
    }

    async fn resize(qmp: &mut Qmp, marker: &PauseMarker) -> Result<(), HypervisorError> {
        let resize = async |qmp: &mut Qmp| qmp.execute("resize", "block_resize", json!({})).await;
        qmp.change_node_permissions("resize", marker, resize).await
    }

    #[tokio::test]
    async fn only_a_running_guest_of_an_old_release_is_paused_for_a_change_of_permissions() {
        for (version, status, expected) in [
            ([7, 2, 22], "running", "stop* block_resize* cont*"),
            ([8, 1, 5], "running", "stop* block_resize* cont*"),
            ([8, 2, 0], "running", "block_resize"),
            ([7, 2, 22], "paused", "block_resize"),
            ([7, 2, 22], "io-error", "block_resize"),
        ] {
            let qemu = FakeQemu {
                status,
                ..FakeQemu::running(version)
            };
            let (result, later_pause, commands) = qemu.run(resize).await;
            result.unwrap();
            assert_eq!((later_pause, commands.as_str()), (GuestStatus::Paused, expected));
        }
    }

    #[tokio::test]
    async fn guest_resumes_after_any_failure_or_is_left_to_the_reconciler() {
        for (refused, expected_pause, expected) in [
            ("stop", GuestStatus::Paused, "stop* cont*"),
            ("block_resize", GuestStatus::Paused, "stop* block_resize* cont*"),
            ("cont", GuestStatus::Migrating, "stop* block_resize* cont*"),
        ] {
            let qemu = FakeQemu {
                refused,
                ..FakeQemu::running([7, 2, 22])
            };
            let (result, later_pause, commands) = qemu.run(resize).await;
            assert!(result.is_err(), "{refused}");
            assert_eq!((later_pause, commands.as_str()), (expected_pause, expected));
        }
    }

    #[tokio::test]
    async fn reconciler_ends_only_a_pause_that_was_abandoned() {
        let dir = tempfile::tempdir().unwrap();
        let marker = PauseMarker::new(dir.path());
        let lock = marker.lock().await.unwrap();
        assert_eq!(marker.classify_pause(false), GuestStatus::Paused);
        write_private(&marker.marker, b"").unwrap();
        assert_eq!(marker.classify_pause(false), GuestStatus::Running);
        drop(lock);
        assert_eq!(marker.classify_pause(false), GuestStatus::Migrating);
        marker.clear().unwrap();
        assert_eq!(marker.classify_pause(true), GuestStatus::Running);
        assert_eq!(marker.classify_pause(false), GuestStatus::Paused);
    }

    #[tokio::test]
    async fn guest_that_was_paused_already_cannot_be_resumed_during_the_commands() {
        let qemu = FakeQemu {
            status: "io-error",
            ..FakeQemu::running([7, 2, 22])
        };
        let (result, ..) = qemu
            .run(async |qmp, marker| {
                let resume = async |_: &mut Qmp| Ok(marker.lock().await.map(drop)?);
                qmp.change_node_permissions("resize", marker, resume).await
            })
            .await;
        assert!(matches!(result, Err(HypervisorError::File(_))), "{result:?}");
    }
}
