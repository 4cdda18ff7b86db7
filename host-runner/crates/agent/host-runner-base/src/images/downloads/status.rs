//! Download status as reported by the API: step, progress, transfer rate and estimated time remaining.

use std::time::Duration;

use api::{ApiError, DownloadStep, ImageDownload, Mib};
use tokio::time::Instant;

/// Minimum interval between progress events.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(500);
/// Period over which the transfer rate is averaged.
const RATE_WINDOW: Duration = Duration::from_secs(5);

/// Tracks the progress of a download and rate-limits its events.
#[derive(Debug)]
pub(super) struct DownloadStatus {
    current: ImageDownload,
    /// The last published event: its step, whether it had a problem, and its time.
    last_published: Option<(DownloadStep, bool, Instant)>,
    /// Start of the current rate window and the byte count at that time.
    rate_window_start: Option<(Instant, u64)>,
}

impl DownloadStatus {
    pub(super) fn new(image: &str, title: &str) -> Self {
        Self {
            current: ImageDownload {
                image: image.to_owned(),
                title: title.to_owned(),
                step: DownloadStep::Waiting,
                percent: None,
                received_mib: Mib::ZERO,
                total_mib: None,
                kib_per_second: None,
                seconds_left: None,
                problem: None,
            },
            last_published: None,
            rate_window_start: None,
        }
    }

    pub(super) fn to_api(&self) -> ImageDownload {
        self.current.clone()
    }

    /// Enters a new step and resets the progress.
    pub(super) fn set_step(&mut self, step: DownloadStep) {
        self.current.step = step;
        self.current.percent = None;
        self.current.kib_per_second = None;
        self.current.seconds_left = None;
        self.rate_window_start = None;
    }

    /// Records the progress of the current step, in bytes.
    pub(super) fn set_progress(&mut self, done: u64, total: Option<u64>) {
        let percent_of = |total: u64| done.saturating_mul(100) / total.max(1);
        self.current.percent = total.map(|total| u8::try_from(percent_of(total).min(100)).unwrap_or(100));
        if self.current.step != DownloadStep::Receiving {
            return;
        }
        self.current.problem = None;
        self.current.received_mib = Mib::floor_from_bytes(done);
        self.current.total_mib = total.map(Mib::ceil_from_bytes);
        let now = Instant::now();
        let Some((window_start, start_bytes)) = self.rate_window_start else {
            self.rate_window_start = Some((now, done));
            return;
        };
        let elapsed = now.duration_since(window_start);
        if elapsed < PUBLISH_INTERVAL {
            return;
        }
        let per_second = u128::from(done.saturating_sub(start_bytes)) * 1000 / elapsed.as_millis().max(1);
        let left = total.map(|total| u128::from(total.saturating_sub(done)) / per_second.max(1));
        self.current.kib_per_second = u32::try_from(per_second >> 10).ok();
        self.current.seconds_left = left
            .filter(|_| per_second > 0)
            .and_then(|left| u32::try_from(left).ok());
        if elapsed >= RATE_WINDOW {
            self.rate_window_start = Some((now, done));
        }
    }

    /// Marks the download as waiting to retry after `problem`.
    pub(super) fn set_waiting(&mut self, problem: ApiError) {
        self.set_step(DownloadStep::Waiting);
        self.current.problem = Some(problem);
    }

    pub(super) fn set_failed(&mut self, problem: ApiError) {
        self.set_step(DownloadStep::Failed);
        self.current.problem = Some(problem);
    }

    /// Returns whether an event is due and, if so, records it as published.
    pub(super) fn should_publish(&mut self) -> bool {
        let (step, has_problem) = (self.current.step, self.current.problem.is_some());
        let is_due = self.last_published.is_none_or(|(last_step, had_problem, at)| {
            (last_step, had_problem) != (step, has_problem) || at.elapsed() >= PUBLISH_INTERVAL
        });
        if is_due {
            self.last_published = Some((step, has_problem, Instant::now()));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reports_rate_and_eta_with_throttled_events() {
        let mut status = DownloadStatus::new("debian-13", "Debian 13");
        status.set_step(DownloadStep::Receiving);
        assert!(status.should_publish(), "a new step is published immediately");
        status.set_progress(0, Some(100 << 20));
        assert!(!status.should_publish());
        tokio::time::advance(Duration::from_secs(2)).await;
        status.set_progress(20 << 20, Some(100 << 20));
        assert!(status.should_publish());
        let download = status.to_api();
        assert_eq!(
            (download.kib_per_second, download.seconds_left),
            (Some(10 << 10), Some(8))
        );
        assert_eq!((download.percent, download.received_mib), (Some(20), Mib(20)));
        status.set_waiting(ApiError::new(api::ErrorCode::DownloadFailed, "cut"));
        assert!(status.should_publish(), "a problem is published immediately");
        assert_eq!(status.to_api().seconds_left, None);
    }
}
