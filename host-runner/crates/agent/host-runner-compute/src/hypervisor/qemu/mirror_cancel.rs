//! Ends a write-blocking mirror job without crashing QEMU.
//!
//! A job that fails or is cancelled by force frees its `in_flight_bitmap` without waiting for the guest's
//! writes, and each write still in flight then modifies the freed memory (`mirror_run` and
//! `active_write_settle` in `block/mirror.c` of QEMU 7.2 and 10.0). Such a job must therefore stop on errors
//! instead of failing, and end only while its disk is drained.
//!
//! The guest must be neither paused nor resumed while a job is ending. Either moves the disk between QEMU's main
//! loop and its I/O thread, and QEMU 7.2 then aborts in `job_set_aio_context`.

use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::guest_pause::PauseMarker;
use super::migration::command_error;
use super::qmp::{DISK_COMMAND_TIMEOUT, Qmp};
use crate::hypervisor::HypervisorError;

const OPERATION: &str = "stop synchronous replication";
/// The value of `on-source-error` and `on-target-error` with which a job never ends by itself.
pub const ON_ERROR: &str = "stop";
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// An entry of `query-block-jobs`.
#[derive(Debug, Deserialize)]
pub struct BlockJob {
    #[serde(rename = "device")]
    pub id: String,
    pub status: String,
    pub ready: bool,
    pub offset: u64,
    pub len: u64,
    /// Reported since QEMU 8.2. Before that, a ready write-blocking job always is.
    #[serde(rename = "actively-synced")]
    pub is_synchronous: Option<bool>,
    #[serde(rename = "io-status")]
    io_status: String,
    pub error: Option<String>,
}

impl BlockJob {
    pub fn has_stopped_on_error(&self) -> bool {
        self.io_status != "ok"
    }
}

impl Qmp {
    /// Cancels `job`, waits for its end and dismisses it. Its target must be completing requests.
    ///
    /// # Errors
    /// `CommandFailed` if the job has moved on since it was queried, or takes too long to end. Try again then.
    pub(super) async fn remove_write_blocking_mirror(
        &mut self,
        job: &BlockJob,
        marker: &PauseMarker,
    ) -> Result<(), HypervisorError> {
        if matches!(
            job.status.as_str(),
            "waiting" | "pending" | "aborting" | "concluded"
        ) {
            self.wait_until_concluded(&job.id).await?;
        } else if job.ready && !job.has_stopped_on_error() {
            // The job drains the disk before it exits.
            self.cancel_and_wait(&job.id, false).await?;
        } else {
            // Any other job can only be cancelled by force. Once paused, it starts no more requests that would
            // prolong the guest's pause. QEMU refuses if an error has paused it already.
            let _refused = self
                .execute(OPERATION, "job-pause", json!({ "id": job.id }))
                .await;
            let force = async |qmp: &mut Self| qmp.cancel_and_wait(&job.id, true).await;
            (self.with_guest_paused(OPERATION, (marker, DISK_COMMAND_TIMEOUT), force)).await?;
        }
        self.execute(OPERATION, "job-dismiss", json!({ "id": job.id }))
            .await
    }

    pub(super) async fn cancel_and_wait(&mut self, id: &str, force: bool) -> Result<(), HypervisorError> {
        let cancel = json!({ "device": id, "force": force });
        self.execute(OPERATION, "block-job-cancel", cancel).await?;
        self.wait_until_concluded(id).await
    }

    async fn wait_until_concluded(&mut self, id: &str) -> Result<(), HypervisorError> {
        let deadline = Instant::now() + DISK_COMMAND_TIMEOUT;
        loop {
            let jobs: Vec<BlockJob> = self.query(OPERATION, "query-block-jobs").await?;
            if jobs.iter().all(|job| job.id != id || job.status == "concluded") {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(command_error(OPERATION, "timed out"));
            }
            sleep(CANCEL_POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    mod long {
        use std::process::Stdio;

        use tokio::process::Command;

        use super::super::*;
        use crate::hypervisor::GuestStatus;
        use crate::hypervisor::qemu::qmp::QemuRunState;

        /// QEMU is slow under Valgrind.
        const TIMEOUT: Duration = Duration::from_secs(120);
        const DISK_BYTES: u64 = 1 << 20;

        async fn jobs(qmp: &mut Qmp) -> Vec<BlockJob> {
            qmp.query(OPERATION, "query-block-jobs").await.unwrap()
        }

        /// Starts a write, and returns while it is in flight.
        async fn start_write(qmp: &mut Qmp, offset: u64) {
            let arguments = json!({ "command-line": format!("qemu-io disk \"aio_write -q {offset} 64k\"") });
            let command = json!({ "execute": "human-monitor-command", "arguments": arguments });
            let _output: String = qmp.call(OPERATION, &command, None).await.unwrap();
        }

        /// Cancels a job while a write waits for its slow target, and returns Valgrind's report.
        async fn cancel_during_write(
            sync: &str,
            has_target_error: bool,
            is_prepared: fn(&BlockJob) -> bool,
        ) -> String {
            let dir = tempfile::tempdir().unwrap();
            let report = dir.path().join("report");
            let slow = json!({ "driver": "null-co", "size": DISK_BYTES, "latency-ns": 2_000_000_000 });
            let mut target = json!({ "driver": "blkdebug", "node-name": "target", "image": slow });
            if has_target_error {
                target["inject-error"] = json!([{ "event": "none", "iotype": "write", "once": true }]);
            }
            let mut qemu = Command::new("valgrind");
            qemu.args([
                "--undef-value-errors=no",
                &format!("--log-file={}", report.display()),
            ])
            .args("qemu-system-x86_64 -M none -nodefaults -display none -qmp stdio".split(' '))
            .args([
                "-drive",
                &format!("if=none,id=disk,driver=null-co,size={DISK_BYTES}"),
            ])
            .args(["-blockdev", &target.to_string()]);
            let qemu = qemu.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut qemu = qemu.kill_on_drop(true).spawn().unwrap();
            let (read, write) = (qemu.stdout.take().unwrap(), qemu.stdin.take().unwrap());
            let mut qmp = Qmp::negotiate(read, write, TIMEOUT).await.unwrap();
            // At one byte per second, a full copy never becomes ready.
            let mirror = json!({
                "job-id": "job", "device": "disk", "target": "target", "sync": sync, "speed": 1, "buf-size": 65536,
                "copy-mode": "write-blocking", "on-source-error": ON_ERROR, "on-target-error": ON_ERROR,
                "auto-dismiss": false,
            });
            qmp.execute(OPERATION, "blockdev-mirror", mirror).await.unwrap();
            let deadline = Instant::now() + TIMEOUT;
            while !jobs(&mut qmp).await.iter().all(is_prepared) {
                assert!(Instant::now() < deadline, "the job makes no progress");
            }

            start_write(&mut qmp, DISK_BYTES / 2).await;
            let marker = PauseMarker::new(dir.path());
            let deadline = Instant::now() + TIMEOUT;
            while let [job] = &jobs(&mut qmp).await[..] {
                assert!(Instant::now() < deadline, "the job does not end: {job:?}");
                // QEMU refuses if the job has moved on since the query.
                let _refused = qmp.remove_write_blocking_mirror(job, &marker).await;
            }
            assert_eq!(
                qmp.status().await.unwrap(),
                QemuRunState::Healthy(GuestStatus::Running)
            );
            assert_eq!(marker.classify_pause(false), GuestStatus::Paused);
            qmp.quit().await.unwrap();
            qemu.wait().await.unwrap();
            std::fs::read_to_string(report).unwrap()
        }

        #[tokio::test]
        #[ignore = "long; run `make test-long`"]
        async fn no_write_touches_freed_memory_in_any_state_of_the_job() {
            for report in [
                cancel_during_write("none", false, |job| job.ready).await,
                cancel_during_write("full", false, |job| job.offset > 0).await,
                cancel_during_write("full", true, |job| job.offset > 0).await,
            ] {
                assert!(report.contains("ERROR SUMMARY"), "{report}");
                assert!(!report.contains("bitmap_"), "{report}");
            }
        }
    }
}
