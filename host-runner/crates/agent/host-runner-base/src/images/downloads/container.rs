//! The steps of a download that are specific to container images.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::client::Backoff;
use api::{ApiError, DownloadStep, ErrorCode};
use container_image::{ContainerImageError, ResolvedImage};
use tokio_util::sync::CancellationToken;

use super::{
    DownloadManager, DownloadResult, RETRY_BACKOFF, SPACE_CHECK_INTERVAL_BYTES, STORE_BUSY_RETRY_INTERVAL,
    cancelled_error,
};
use crate::images::import::{ContainerSource, import_container};
use crate::images::locations::work_space;
use crate::images::tiny::ContainerRuntime;
use crate::images::{ImageError, ImageStore, check_free_space};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{create_private_dir, remove_dir_if_exists};

/// With the backoff, these take 30 seconds. A quota of pulls lasts for hours, and the user should hear of that.
const PASSING_ERROR_RETRIES_MAX: u32 = 4;

pub(super) struct ContainerJob<'a> {
    pub downloads: &'a Arc<DownloadManager>,
    pub store: &'a ImageStore,
    pub image: &'a str,
    pub title: &'a str,
    pub cancel: &'a CancellationToken,
}

impl ContainerJob<'_> {
    /// Pulls and imports the image. One that the host already has is imported again too, which renews its kernel.
    pub async fn pull(&self) -> DownloadResult {
        let store = self.store.clone();
        let roots = spawn_blocking_thread(move || store.pulled_roots()).await;
        let known: Vec<String> = roots.unwrap_or_default().into_keys().collect();

        match Box::pin(self.pull_unless(&known)).await {
            // The image with the same layers was deleted meanwhile.
            Err(error) if error.code == ErrorCode::ImageNotFound => Box::pin(self.pull_unless(&[])).await,
            result => result,
        }
    }

    /// Omits the layers of the `known` digests. Blobs stay for the next attempt, unless they are the cause of the failure.
    async fn pull_unless(&self, known: &[String]) -> DownloadResult {
        let dir = self
            .downloads
            .temporary_path(self.image, "layers", work_space(None))?;
        create_private_dir(&dir).map_err(|error| error.to_api())?;
        let fetched = self
            .cancel
            .run_until_cancelled(Box::pin(self.fetch(&dir, known)))
            .await;
        let result = match fetched.ok_or_else(cancelled_error)? {
            Ok(image) if known.contains(&image.digest.to_string()) => {
                self.import(ContainerSource::Known(Box::new(image))).await
            }
            Ok(image) => self.import(ContainerSource::Pulled(Box::new(image))).await,
            Err(error) => Err(error),
        };
        if result
            .as_ref()
            .err()
            .is_none_or(|error| matches!(error.code, ErrorCode::NoImage | ErrorCode::DiskFull))
            && let Err(error) = remove_dir_if_exists(&dir)
        {
            tracing::warn!(%error, "cannot remove the layers of a container image");
        }
        result
    }

    /// Retries as [`PullRetry`] decides.
    async fn fetch(&self, dir: &Path, known: &[String]) -> Result<ResolvedImage<PathBuf>, ApiError> {
        let (downloads, image) = (self.downloads, self.image);
        let mut retry = PullRetry::new();
        loop {
            let slot = downloads.transfer_slots.acquire().await;
            downloads.update_status(image, |status| status.set_step(DownloadStep::Finding));
            let mut next_space_check = 0;
            let mut on_progress = |done, total: u64| {
                retry.record_progress(done);
                if next_space_check == 0 {
                    downloads.update_status(image, |status| status.set_step(DownloadStep::Receiving));
                }
                if done >= next_space_check {
                    next_space_check = done + SPACE_CHECK_INTERVAL_BYTES;
                    check_free_space(dir, total.saturating_sub(done))?;
                }
                downloads.update_status(image, |status| status.set_progress(done, Some(total)));
                Ok(())
            };

            let access = self.store.registries().access()?;
            let error = match access.pull_unless(image, known, dir, &mut on_progress).await {
                Ok(pulled) => return Ok(pulled),
                Err(error) => error,
            };

            let delay = retry.delay_after(&error).ok_or_else(|| error.to_api())?;
            downloads.update_status(image, |status| status.set_waiting(error.to_api()));
            drop(slot);
            tokio::time::sleep(delay).await;
        }
    }

    pub async fn import(&self, source: ContainerSource) -> DownloadResult {
        let (downloads, image, cancel) = (
            Arc::clone(self.downloads),
            self.image.to_owned(),
            self.cancel.clone(),
        );
        downloads.update_status(&image, |status| status.set_step(DownloadStep::Importing));
        let prepare = Box::pin(async {
            let staging = loop {
                match self.store.try_stage() {
                    Err(ImageError::Busy) => tokio::time::sleep(STORE_BUSY_RETRY_INTERVAL).await,
                    staging => break staging.map_err(|error| error.to_api())?,
                }
            };
            let runtime = ContainerRuntime::stage(&downloads.images, staging.dir()).await;
            Ok::<_, ApiError>((
                staging,
                runtime.map_err(|error| error.to_api_for("the kernel for containers"))?,
            ))
        });
        let (staging, runtime) = cancel
            .run_until_cancelled(prepare)
            .await
            .ok_or_else(cancelled_error)??;
        let names = (image.clone(), self.title.to_owned());
        let importing = spawn_blocking_thread(move || {
            import_container(staging, names, source, runtime, &mut |progress| {
                downloads.update_status(&image, |status| {
                    status.set_progress(progress.done, progress.total);
                });
                if cancel.is_cancelled() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
        });
        let imported = importing
            .await
            .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        imported.map_err(|error| error.to_api())
    }
}

/// Retries for as long as the registry cannot be reached, and a few times after an error that may pass.
struct PullRetry {
    unreachable: Backoff,
    passing: Backoff,
    bytes_done: u64,
}

impl PullRetry {
    fn new() -> Self {
        let backoff = || Backoff::new(RETRY_BACKOFF.0, RETRY_BACKOFF.1);
        Self {
            unreachable: backoff(),
            passing: backoff(),
            bytes_done: 0,
        }
    }

    /// A registry may throttle each of many layers, so only failures without progress count.
    fn record_progress(&mut self, bytes_done: u64) {
        if bytes_done > self.bytes_done {
            self.bytes_done = bytes_done;
            self.passing.after_success();
        }
    }

    /// Returns `None` to give up.
    fn delay_after(&mut self, error: &ContainerImageError) -> Option<Duration> {
        if error.is_retryable() {
            return Some(self.unreachable.after_failure(rand::random()));
        }

        // The client does not reveal `Retry-After`, so no jitter may shorten the wait.
        let may_retry = error.may_pass() && self.passing.failures() < PASSING_ERROR_RETRIES_MAX;
        may_retry.then(|| self.passing.after_failure(Backoff::NO_JITTER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_is_retried_for_half_a_minute_after_the_last_progress() {
        let limited = ContainerImageError::RateLimited(String::new());
        let mut retry = PullRetry::new();
        assert_eq!(
            retry.delay_after(&ContainerImageError::Denied(String::new())),
            None
        );

        for (bytes_done, seconds) in [(0, 30), (7, 30), (7, 0)] {
            retry.record_progress(bytes_done);
            let delays = std::iter::from_fn(|| retry.delay_after(&limited)).take(99);
            assert_eq!(delays.sum::<Duration>().as_secs(), seconds);
        }
    }
}
