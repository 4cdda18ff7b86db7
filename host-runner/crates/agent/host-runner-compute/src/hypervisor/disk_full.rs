//! Automatically resumes a guest that was paused on a full disk (`ENOSPC`) once space is available.

use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::HypervisorError;
use crate::hypervisor::GuestStatus;
use crate::hypervisor::instance_dir::InstanceFiles;

/// Minimum time before each attempt to resume.
const RESUME_DELAY: Duration = Duration::from_secs(3);
/// Free space required to resume.
const RESUME_FREE_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// Tracks whether a guest is paused on a full disk.
#[derive(Debug)]
pub struct DiskFullTracker {
    files: InstanceFiles,
    id: Uuid,
    /// When the pause was detected, or when the last resume was attempted.
    since: Option<Instant>,
}

impl DiskFullTracker {
    /// Creates a tracker for a guest that is not known to be paused.
    pub fn new(files: &InstanceFiles, id: Uuid) -> Self {
        Self {
            files: files.clone(),
            id,
            since: None,
        }
    }

    /// Records that the guest is paused on a full disk. Returns whether to resume it now; the guest has lost
    /// no writes.
    pub fn should_resume(&mut self, now: Instant) -> bool {
        let (path, free_bytes) = self.files.least_free_space(self.id);
        let Some(since) = self.since else {
            tracing::warn!(instance = %self.id, path = %path.display(), "disk is full; guest paused");
            self.since = Some(now);
            return false;
        };
        let can_resume =
            now.saturating_duration_since(since) >= RESUME_DELAY && free_bytes >= RESUME_FREE_BYTES_MIN;
        if can_resume {
            tracing::info!(instance = %self.id, path = %path.display(), "disk space is available again; resuming guest");
            self.since = Some(now);
        }
        can_resume
    }

    /// Records the result of a resume attempt and returns the guest's new status.
    pub fn record_resume(&mut self, result: Result<(), HypervisorError>) -> GuestStatus {
        match result {
            Ok(()) => {
                self.clear();
                GuestStatus::Running
            }
            Err(error) => {
                tracing::warn!(instance = %self.id, %error, "cannot resume guest after full disk");
                GuestStatus::Paused
            }
        }
    }

    /// Records that the guest is not paused on a full disk.
    pub fn clear(&mut self) {
        self.since = None;
    }

    /// Returns the error to report while the guest is paused on a full disk.
    pub fn fault(&self) -> Option<HypervisorError> {
        self.since.map(|_| HypervisorError::DiskFull {
            path: self.files.least_free_space(self.id).0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_tracker() -> (tempfile::TempDir, DiskFullTracker) {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(&dir.path().join("state"), &dir.path().join("run")).unwrap();
        let id = Uuid::now_v7();
        std::fs::create_dir(files.state_dir(id)).unwrap();
        (dir, DiskFullTracker::new(&files, id))
    }

    #[test]
    fn resume_attempts_are_rate_limited() {
        let (_dir, mut tracker) = new_tracker();
        let mut now = Instant::now();
        assert!(!tracker.should_resume(now) && tracker.fault().is_some());
        for _round in 0..2 {
            now += RESUME_DELAY;
            assert!(tracker.should_resume(now));
            assert!(
                !tracker.should_resume(now + RESUME_DELAY / 2),
                "resumed again too soon"
            );
        }
        tracker.clear();
        assert!(tracker.fault().is_none());
    }

    #[test]
    fn guest_stays_paused_if_resume_fails() {
        let (_dir, mut tracker) = new_tracker();
        tracker.should_resume(Instant::now());
        let after_failure = tracker.record_resume(Err(HypervisorError::NetworkDown));
        assert!(after_failure == GuestStatus::Paused && tracker.fault().is_some());
        let after_success = tracker.record_resume(Ok(()));
        assert!(after_success == GuestStatus::Running && tracker.fault().is_none());
    }

    #[test]
    fn guest_stays_paused_if_free_space_is_unknown() {
        let (dir, mut tracker) = new_tracker();
        drop(dir);
        let now = Instant::now();
        assert!(!tracker.should_resume(now));
        assert!(!tracker.should_resume(now + RESUME_DELAY * 9));
    }
}
