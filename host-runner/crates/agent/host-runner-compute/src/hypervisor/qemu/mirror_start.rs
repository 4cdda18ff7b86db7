//! Starts a disk mirror safely while the guest writes. Releases with either of these bugs get a pause of the guest
//! until the job has scanned which blocks are allocated:
//!
//! - Since QEMU 8.2 (commit 058cfca5645a) nothing tracks writes during the scan, so a write to a block that was
//!   already scanned as unallocated never reaches the destination. Commit 0f51f9c3420b, "mirror: Fix missed dirty
//!   bitmap writes during startup", fixes this in 10.0.9, 10.1.5, 10.2.2 and 11.0.
//! - Before 8.2, a write that reaches a write-blocking job before `mirror_run` has allocated its
//!   `in_flight_bitmap` crashes QEMU.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::block_nodes::mirror_filter_name;
use super::guest_pause::PauseMarker;
use super::migration::command_error;
use super::qmp::Qmp;
use super::version::QemuVersion;
use crate::hypervisor::HypervisorError;

const OPERATION: &str = "start mirroring the guest's disk";
/// How long flushing the disks, and then the scan, may each keep the guest paused.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(15);
const SCAN_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Returns whether the release has one of the bugs. A build with a backported fix pauses the guest needlessly,
/// but safely.
fn needs_pause(version: QemuVersion, is_write_blocking: bool) -> bool {
    match (version.major, version.minor) {
        (..=7, _) | (8, ..=1) => is_write_blocking,
        (8 | 9, _) => true,
        (10, 0) => version.micro < 9,
        (10, 1) => version.micro < 5,
        (10, 2) => version.micro < 2,
        _ => false,
    }
}

impl Qmp {
    /// Runs `blockdev-mirror` on `disk` with `arguments`.
    pub(super) async fn start_mirror(
        &mut self,
        disk: &str,
        mut arguments: Value,
        marker: &PauseMarker,
    ) -> Result<(), HypervisorError> {
        // The guest's I/O errors carry this name, and one that QEMU generates would not tell their disk.
        let job = arguments["job-id"].as_str().unwrap_or_default();
        arguments["filter-node-name"] = mirror_filter_name(disk, job).into();

        if !needs_pause(self.version().await?, arguments["copy-mode"] == "write-blocking") {
            return self.execute(OPERATION, "blockdev-mirror", arguments).await;
        }
        let start = async |qmp: &mut Self| qmp.start_mirror_and_scan(arguments).await;
        (self.with_guest_paused(OPERATION, (marker, PAUSE_TIMEOUT), start)).await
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
    use serde_json::json;

    use super::super::guest_pause::tests::FakeQemu;
    use super::*;

    const PAUSED: &str = "stop* blockdev-mirror* query-jobs* query-jobs* query-jobs* cont*";
    const DIRECT: &str = "blockdev-mirror";

    /// Returns the commands that start a background mirror, and those that start a write-blocking one.
    async fn commands_on(version: [u32; 3]) -> Vec<String> {
        let mut sequences = Vec::new();
        for mode in ["background", "write-blocking"] {
            let start = async |qmp: &mut Qmp, marker: &PauseMarker| {
                qmp.start_mirror("disk", json!({ "copy-mode": mode }), marker)
                    .await
            };
            let (result, _, commands) = FakeQemu::running(version).run(start).await;
            result.unwrap();
            sequences.push(commands);
        }
        sequences
    }

    #[tokio::test]
    async fn releases_that_miss_writes_pause_the_guest_until_the_scan_is_over() {
        for version in [[8, 2, 0], [9, 2, 4], [10, 0, 8], [10, 1, 4], [10, 2, 1]] {
            assert_eq!(commands_on(version).await, [PAUSED, PAUSED]);
        }
    }

    #[tokio::test]
    async fn older_releases_pause_the_guest_only_for_a_write_blocking_mirror() {
        for version in [[6, 2, 0], [7, 2, 22], [8, 1, 5]] {
            assert_eq!(commands_on(version).await, [DIRECT, PAUSED]);
        }
    }

    #[tokio::test]
    async fn fixed_releases_never_pause_the_guest() {
        for version in [[10, 0, 9], [10, 1, 5], [10, 2, 2], [11, 0, 0]] {
            assert_eq!(commands_on(version).await, [DIRECT, DIRECT]);
        }
    }
}
