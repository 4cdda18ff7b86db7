//! Starts a disk mirror without losing the writes that the guest makes meanwhile.
//!
//! A mirror job first scans which blocks are allocated. Since QEMU 8.2 (commit 058cfca5645a) nothing tracks writes during that scan, so a write to a
//! block that was already scanned as unallocated never reaches the destination. Commit 0f51f9c3420b, "mirror: Fix missed dirty bitmap writes during
//! startup", fixes this in 10.0.9, 10.1.5, 10.2.2 and 11.0. On the releases in between, the guest is paused until the scan is over.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::migration::command_error;
use super::qmp::Qmp;
use super::version::QemuVersion;
use crate::hypervisor::HypervisorError;
use crate::sys::fs::{FileError, remove_file_if_exists, write_private};

const OPERATION: &str = "start mirroring the guest's disk";
/// How long flushing the disks, and then the scan, may each keep the guest paused.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(15);
const SCAN_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A file that exists while the guest may be paused for a mirror. If this agent is killed, the marker makes
/// the next one resume the guest.
#[derive(Debug)]
pub struct PauseMarker(PathBuf);

impl PauseMarker {
    pub fn new(runtime_dir: &Path) -> Self {
        Self(runtime_dir.join("paused-for-mirror"))
    }

    pub fn is_set(&self) -> bool {
        self.0.exists()
    }

    pub fn clear(&self) -> Result<(), FileError> {
        remove_file_if_exists(&self.0)
    }
}

/// Returns whether the release has the bug. A build with a backported fix pauses the guest needlessly, but
/// safely.
fn can_miss_writes(version: QemuVersion) -> bool {
    match (version.major, version.minor) {
        (8, 2..) | (9, _) => true,
        (10, 0) => version.micro < 9,
        (10, 1) => version.micro < 5,
        (10, 2) => version.micro < 2,
        _ => false,
    }
}

impl Qmp {
    /// Runs `blockdev-mirror` with `arguments`.
    pub(super) async fn start_mirror(
        &mut self,
        arguments: Value,
        marker: &PauseMarker,
    ) -> Result<(), HypervisorError> {
        if !can_miss_writes(self.version().await?) {
            return self.execute(OPERATION, "blockdev-mirror", arguments).await;
        }
        let start = async |qmp: &mut Self| qmp.start_mirror_and_scan(arguments).await;
        self.with_guest_paused(marker, PAUSE_TIMEOUT, start).await
    }

    /// Runs `commands` while the guest is paused and has no disk request in flight, and then resumes it.
    /// `timeout` applies to each command.
    pub(super) async fn with_guest_paused(
        &mut self,
        marker: &PauseMarker,
        timeout: Duration,
        commands: impl AsyncFnOnce(&mut Self) -> Result<(), HypervisorError>,
    ) -> Result<(), HypervisorError> {
        write_private(&marker.0, b"")?;
        let outcome = self.with_timeout(timeout, async |qmp| {
            // `stop` returns only after all requests in flight have completed.
            qmp.execute("pause the guest", "stop", json!({})).await?;
            commands(qmp).await
        });
        let outcome = outcome.await;
        self.cont().await?;
        marker.clear()?;
        outcome
    }

    async fn start_mirror_and_scan(&mut self, arguments: Value) -> Result<(), HypervisorError> {
        self.execute(OPERATION, "blockdev-mirror", arguments).await?;
        let deadline = Instant::now() + PAUSE_TIMEOUT;
        while self.is_any_mirror_scanning().await? {
            if Instant::now() > deadline {
                return Err(command_error(
                    OPERATION,
                    "the allocation scan takes too long to keep the guest paused",
                ));
            }
            sleep(SCAN_POLL_INTERVAL).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, duplex, split};

    use super::*;

    /// Starts a mirror on a scripted QEMU whose scan lasts for two polls. Returns the result and the commands, with `*` where the marker was set.
    async fn start_on(version: [u32; 3], refuses_mirror: bool) -> (Result<(), HypervisorError>, String) {
        let dir = tempfile::tempdir().unwrap();
        let marker = PauseMarker::new(dir.path());
        let (agent_end, qemu_end) = duplex(64 * 1024);
        let qemu = async {
            let (read, mut write) = split(qemu_end);
            let (mut lines, mut commands, mut polls) = (BufReader::new(read).lines(), Vec::new(), 0);
            while let Some(line) = lines.next_line().await.unwrap() {
                let command: Value = serde_json::from_str(&line).unwrap();
                let command = command["execute"].as_str().unwrap();
                let [major, minor, micro] = version;
                let response = match command {
                    "query-version" => {
                        json!({"return": {"qemu": {"major": major, "minor": minor, "micro": micro}}})
                    }
                    "blockdev-mirror" if refuses_mirror => json!({"error": {"desc": "no such node"}}),
                    "query-jobs" => {
                        polls += 1;
                        let total = if polls > 2 { 65536 } else { 0 };
                        json!({"return": [{"id": "travel-disk", "status": "running", "total-progress": total}]})
                    }
                    _ => json!({"return": {}}),
                };
                commands.push(format!("{command}{}", if marker.is_set() { "*" } else { "" }));
                write.write_all(format!("{response}\n").as_bytes()).await.unwrap();
            }
            commands[2..].join(" ")
        };
        let agent = async {
            let (read, write) = split(agent_end);
            let mut qmp = Qmp::negotiate(read, write, PAUSE_TIMEOUT).await.unwrap();
            qmp.start_mirror(json!({}), &marker).await
        };
        let outcome = tokio::join!(agent, qemu);
        assert!(!marker.is_set());
        outcome
    }

    #[tokio::test]
    async fn affected_releases_pause_the_guest_until_the_scan_is_over() {
        for version in [[8, 2, 0], [9, 2, 4], [10, 0, 8], [10, 1, 4], [10, 2, 1]] {
            let (result, commands) = start_on(version, false).await;
            result.unwrap();
            assert_eq!(
                commands,
                "stop* blockdev-mirror* query-jobs* query-jobs* query-jobs* cont*"
            );
        }
    }

    #[tokio::test]
    async fn other_releases_never_pause_the_guest() {
        for version in [
            [7, 2, 22],
            [8, 1, 5],
            [10, 0, 9],
            [10, 1, 5],
            [10, 2, 2],
            [11, 0, 0],
        ] {
            let (result, commands) = start_on(version, false).await;
            result.unwrap();
            assert_eq!(commands, "blockdev-mirror");
        }
    }

    #[tokio::test]
    async fn guest_resumes_when_the_mirror_is_refused() {
        let (result, commands) = start_on([9, 0, 0], true).await;
        assert!(result.is_err());
        assert_eq!(commands, "stop* blockdev-mirror* cont*");
    }
}
