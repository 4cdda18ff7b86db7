//! Image download manager: fetches, uploads, copies from other hosts, Tiny Linux builds and images created from
//! instance disks.
//!
//! Each image has at most one download, shared by all callers. A download started for an instance runs only
//! while an instance is waiting for it. A fetch requested by a user runs to completion and resumes after an
//! agent restart. Received data stays on disk until it has been imported, so nothing is fetched twice.

mod container;
mod job;
mod naming;
mod origin_turn;
mod peer_copy;
mod peers;
mod pending;
mod pinned_file;
mod status;
mod task;
mod upload;
mod virtio_win;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use api::{ApiError, DownloadImage, DownloadStep, ErrorCode, EventBody, ImageDownload, UploadChunk};
use catalogue::Catalogue;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::job::InstanceDisk;
use self::job::{DownloadJob, DownloadRequest};
use self::origin_turn::FetchRecord;
pub use self::peers::ImagePeers;
pub use self::pinned_file::fetch_pinned;
use self::status::DownloadStatus;
use self::upload::{ChunkRole, UploadSession, UploadState};
use crate::images::locations::{Location, move_or_copy, work_space};
use crate::images::manifest::to_file_stem;
use crate::images::{ImageStore, tiny};
use crate::state::events::EventLog;
use crate::state::tasks::{TaskKey, TaskLog, TaskOutcome};
use crate::sys::steady_clock::file_expiry_time;

/// Further downloads queue until a transfer slot is free.
const CONCURRENT_TRANSFERS_MAX: usize = 2;
/// Maximum number of tracked downloads, including queued and failed ones.
const DOWNLOADS_MAX: usize = 64;
/// Initial and maximum delay before retrying after a network error.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));
/// Retry interval while another build holds the image store's lock.
const STORE_BUSY_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Number of bytes received between free-space checks.
const SPACE_CHECK_INTERVAL_BYTES: u64 = 64 << 20;

type DownloadResult = Result<(), ApiError>;

/// Starts, tracks and cancels the image downloads of this host.
#[derive(Debug)]
pub struct DownloadManager {
    images: Arc<ImageStore>,
    events: Arc<EventLog>,
    task_log: Arc<TaskLog>,
    /// Path of the administrator's additions to the catalogue.
    local_catalogue: PathBuf,
    /// By image name, or by [`copy_key`].
    entries: Mutex<BTreeMap<String, DownloadEntry>>,
    fetches: Mutex<BTreeMap<String, FetchRecord>>,
    peers: OnceLock<Weak<dyn ImagePeers>>,
    /// Held from accepting a part of an upload until it is written. Taken before `entries`.
    upload_writer: Mutex<()>,
    transfer_slots: Semaphore,
    tasks: TaskTracker,
    /// Cancelled when the agent shuts down.
    cancel: CancellationToken,
}

/// State of one active or failed download.
#[derive(Debug)]
struct DownloadEntry {
    task: TaskKey,
    status: DownloadStatus,
    /// Number of live [`DownloadWaiter`] guards.
    waiters: usize,
    /// Whether a user requested the download. If so, it continues without waiters.
    is_requested: bool,
    /// Cancels this download only.
    cancel: CancellationToken,
    result: watch::Receiver<Option<DownloadResult>>,
    /// Reports upload progress to the job.
    upload: watch::Sender<UploadState>,
    /// The upload that the received file belongs to.
    session: Option<UploadSession>,
    source: EntrySource,
}

/// Where a download gets its file, which decides who may join it.
#[derive(Debug, PartialEq, Eq)]
enum EntrySource {
    /// A URL, or for `None` the catalogue or a registry.
    Fetch(Option<String>),
    Upload,
    /// An instance's disk, a complete file or another host.
    Other,
}

impl From<&DownloadRequest> for EntrySource {
    fn from(request: &DownloadRequest) -> Self {
        match request {
            DownloadRequest::Fetch(fetch) => Self::Fetch(fetch.address.clone()),
            DownloadRequest::OnDemand | DownloadRequest::BuildTiny => Self::Fetch(None),
            DownloadRequest::Upload { .. } => Self::Upload,
            DownloadRequest::Copy(..) | DownloadRequest::CopyDisk { .. } => Self::Other,
        }
    }
}

impl DownloadEntry {
    /// Returns whether an upload can still become the image.
    fn awaits_file(&self) -> bool {
        let has_file = matches!(
            self.status.to_api().step,
            DownloadStep::Checking | DownloadStep::Importing
        ) || *self.upload.borrow() == UploadState::Complete;
        self.source != EntrySource::Other && !has_file
    }

    fn is_active(&self) -> bool {
        self.result.borrow().is_none()
    }
}

impl DownloadManager {
    /// Creates the manager and resumes the downloads requested before the last agent restart.
    pub fn open(
        images: Arc<ImageStore>,
        events: Arc<EventLog>,
        task_log: Arc<TaskLog>,
        local_catalogue: PathBuf,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            images,
            events,
            task_log,
            local_catalogue,
            entries: Mutex::default(),
            fetches: Mutex::default(),
            peers: OnceLock::new(),
            upload_writer: Mutex::default(),
            transfer_slots: Semaphore::new(CONCURRENT_TRANSFERS_MAX),
            tasks,
            cancel,
        });
        for location in this.images.paths().locations() {
            pending::prune_stale(&location.downloads(), file_expiry_time(pending::RETENTION_PERIOD));
        }
        for (image, request) in pending::load_all(&this.images.downloads_dir()) {
            if let Err(error) = this.request_download(&image, &request) {
                tracing::warn!(image, %error, "cannot resume a download");
                if error.code == ErrorCode::NameTaken {
                    pending::remove(&this.images.downloads_dir(), &image);
                }
            }
        }
        this
    }

    /// Loads the catalogue. Local additions that cannot be read are logged and ignored.
    pub fn catalogue(&self) -> Catalogue {
        Catalogue::load(&self.local_catalogue).unwrap_or_else(|error| {
            tracing::warn!(path = %self.local_catalogue.display(), error, "ignoring invalid catalogue additions");
            Catalogue::default()
        })
    }

    /// Returns the images that this host can build on demand.
    pub fn buildable_images(&self) -> Vec<String> {
        let can_build = tiny::can_build();
        can_build.then(|| tiny::NAME.to_owned()).into_iter().collect()
    }

    /// Returns whether a missing image can be downloaded or built on demand.
    pub fn can_provide(&self, image: &str) -> bool {
        api::is_pullable_image(image)
            || self.catalogue().entry(image).is_some()
            || self.buildable_images().iter().any(|name| name == image)
    }

    /// Returns all downloads, sorted by image name.
    pub fn list(&self) -> Vec<ImageDownload> {
        self.lock_entries()
            .values()
            .map(|entry| entry.status.to_api())
            .collect()
    }

    /// Starts or joins the download of `image` and waits for its result.
    ///
    /// Dropping the future cancels the download, unless it has other waiters or was requested by a user.
    pub async fn download_and_wait(self: &Arc<Self>, image: &str) -> DownloadResult {
        self.add_waiter(image, &DownloadRequest::OnDemand)?.wait().await
    }

    fn add_waiter(
        self: &Arc<Self>,
        image: &str,
        request: &DownloadRequest,
    ) -> Result<DownloadWaiter, ApiError> {
        let key = request.key(image);
        let mut entries = self.lock_entries();
        let has_started = !entries.get(&key).is_some_and(DownloadEntry::is_active);

        let download = self.get_or_start(&mut entries, image, request)?;
        download.waiters += 1;
        Ok(DownloadWaiter {
            downloads: Arc::clone(self),
            image: key,
            has_started,
            result: download.result.clone(),
        })
    }

    /// Starts a download requested by a user, or joins an active one from the same source.
    pub fn request_download(
        self: &Arc<Self>,
        image: &str,
        request: &DownloadImage,
    ) -> Result<ImageDownload, ApiError> {
        let mut entries = self.lock_entries();
        let source = EntrySource::Fetch(request.address.clone());
        // Without an address, the caller takes the image from whichever source.
        let is_other_file = |entry: &DownloadEntry| entry.is_active() && entry.source != source;
        if request.address.is_some() && entries.get(image).is_some_and(is_other_file) {
            return Err(in_progress_error(image));
        }

        let download = self.get_or_start(&mut entries, image, &DownloadRequest::Fetch(request.clone()))?;
        download.is_requested = true;
        let status = download.status.to_api();
        drop(entries);
        pending::save(&self.images.downloads_dir(), image, request);
        Ok(status)
    }

    /// Starts creating an image from an instance's disk. The job is not resumed after an agent restart,
    /// because the instance may be running by then.
    pub fn create_from_disk(
        self: &Arc<Self>,
        image: &str,
        DownloadImage { title, replace, .. }: DownloadImage,
        disk: InstanceDisk,
    ) -> Result<ImageDownload, ApiError> {
        let mut entries = self.lock_entries();
        if entries.get(image).is_some_and(DownloadEntry::is_active) {
            return Err(in_progress_error(image));
        }
        let request = DownloadRequest::CopyDisk { disk, title, replace };
        let download = self.get_or_start(&mut entries, image, &request)?;
        download.is_requested = true;
        Ok(download.status.to_api())
    }

    /// Stores one chunk of an uploaded image file. Blocks.
    ///
    /// An active download of the image pauses during the upload. If there is none, a job is started that
    /// imports the upload.
    pub fn receive_chunk(
        self: &Arc<Self>,
        image: &str,
        chunk: &UploadChunk,
        bytes: &[u8],
    ) -> Result<ImageDownload, ApiError> {
        crate::images::check_name(image).map_err(|error| error.to_api())?;
        upload::check_chunk(chunk, bytes)?;
        let file = self.temporary_path(image, "handed", work_space(Some(chunk.total)))?;

        let _writer = self.upload_writer.lock().unwrap_or_else(PoisonError::into_inner);
        let role = self.accept_chunk(image, chunk, bytes)?;
        let received = upload::write_chunk(&file, chunk, bytes, role)?;

        let mut entries = self.lock_entries();
        let download = entries.get_mut(image).ok_or_else(cancelled_error)?;
        if role == ChunkRole::RepeatsEnd {
            return Ok(download.status.to_api());
        }

        download.session = Some(UploadSession::after(chunk, bytes));
        if chunk.at == 0 {
            download.status.set_step(DownloadStep::Receiving);
        }
        download
            .status
            .set_progress(chunk.at + bytes.len() as u64, Some(chunk.total));
        task::report_progress(&self.task_log, &download.task, download.status.to_api());
        download.upload.send_replace(received);
        let status = download.status.to_api();
        if download.status.should_publish() {
            self.publish(&entries);
        }
        Ok(status)
    }

    /// Finds or starts the download that a chunk belongs to.
    fn accept_chunk(
        self: &Arc<Self>,
        image: &str,
        chunk: &UploadChunk,
        bytes: &[u8],
    ) -> Result<ChunkRole, ApiError> {
        let mut entries = self.lock_entries();
        let active = entries.get(image).filter(|entry| entry.is_active());
        let session = active.and_then(|entry| entry.session.as_ref());

        let role = upload::classify(chunk, bytes, session)?;
        if role != ChunkRole::Begins {
            return Ok(role);
        }

        let request = DownloadRequest::Upload {
            title: chunk.title.clone(),
            replace: chunk.replace,
            build: chunk.build.clone(),
        };
        if let Some(active) = active {
            if !active.awaits_file() {
                return Err(in_progress_error(image));
            }
            // The job may have leave to replace the image, which must not pass to this upload.
            self.admit(image, &request)?;
        }

        let download = self.get_or_start(&mut entries, image, &request)?;
        download.is_requested = true;
        // The earlier upload ends here, even if this chunk cannot be written.
        download.session = None;
        Ok(role)
    }

    /// Starts importing a complete file in the state directory, which is moved. Blocks.
    pub fn receive_file(
        self: &Arc<Self>,
        image: &str,
        file: &std::path::Path,
        replace: bool,
    ) -> Result<ImageDownload, ApiError> {
        crate::images::check_name(image).map_err(|error| error.to_api())?;
        let size = file.metadata().ok().map(|metadata| metadata.len());
        let target = self.temporary_path(image, "handed", work_space(size))?;

        let upload = {
            let _writer = self.upload_writer.lock().unwrap_or_else(PoisonError::into_inner);
            let mut entries = self.lock_entries();
            if entries.get(image).is_some_and(DownloadEntry::is_active) {
                return Err(in_progress_error(image));
            }
            let request = DownloadRequest::Upload {
                title: None,
                replace,
                build: None,
            };
            let download = self.get_or_start(&mut entries, image, &request)?;
            download.is_requested = true;
            download.source = EntrySource::Other;
            download.upload.clone()
        };
        // The images can be on a file system of their own.
        if let Err(err) = move_or_copy(file, &target) {
            self.cancel(image);
            return Err(io_api_error(&target, err));
        }
        let entries = self.lock_entries();
        upload.send_replace(upload::UploadState::Complete);
        self.publish(&entries);
        Ok(entries.get(image).ok_or_else(cancelled_error)?.status.to_api())
    }

    /// Cancels an active download or copy regardless of waiters, or clears a failed one. Returns whether one
    /// existed.
    pub fn cancel(&self, image: &str) -> bool {
        pending::remove(&self.images.downloads_dir(), image);
        self.cancel_entry(image) | self.cancel_copy(image)
    }

    /// Like [`cancel`](Self::cancel), but only for a copy from another host.
    pub fn cancel_copy(&self, image: &str) -> bool {
        self.cancel_entry(&copy_key(image))
    }

    fn cancel_entry(&self, image: &str) -> bool {
        let mut entries = self.lock_entries();
        let Some(download) = entries.get(image) else {
            return false;
        };
        if download.is_active() {
            download.cancel.cancel();
        } else {
            self.task_log.finish(&download.task, TaskOutcome::Cancelled);
            entries.remove(image);
            self.publish(&entries);
        }
        true
    }

    /// Removes a failed download from the list. An active one is left alone.
    pub fn clear_failure(&self, image: &str) {
        let mut entries = self.lock_entries();
        for key in [image, &copy_key(image)] {
            if entries.get(key).is_some_and(|download| !download.is_active()) {
                entries.remove(key);
                self.publish(&entries);
            }
        }
    }

    /// Returns the active download of `image`, starting one if necessary.
    fn get_or_start<'a>(
        self: &Arc<Self>,
        entries: &'a mut BTreeMap<String, DownloadEntry>,
        image: &str,
        request: &DownloadRequest,
    ) -> Result<&'a mut DownloadEntry, ApiError> {
        let key = request.key(image);
        let is_active = entries.get(&key).is_some_and(DownloadEntry::is_active);
        if !is_active {
            if entries.len() >= DOWNLOADS_MAX {
                // Every mistyped container image leaves a failure behind. The task log still has them.
                entries.retain(|_, download| download.is_active());
            }
            if entries.len() >= DOWNLOADS_MAX {
                let message = format!(
                    "this host has reached its limit of {DOWNLOADS_MAX} image downloads; wait for some to finish"
                );
                return Err(ApiError::new(ErrorCode::DownloadFailed, message));
            }
            let (result_tx, result) = watch::channel(None);
            let cancel = self.cancel.child_token();
            let upload = watch::Sender::default();
            let job = DownloadJob::new(
                Arc::clone(self),
                image,
                request,
                cancel.clone(),
                upload.subscribe(),
            )?;
            let download = DownloadEntry {
                task: task::start(&self.task_log, image, request),
                status: DownloadStatus::new(image, job.title()),
                waiters: 0,
                is_requested: false,
                cancel,
                result,
                upload,
                session: None,
                source: request.into(),
            };
            // A new attempt, by whatever means, ends the failure of an earlier one.
            entries.retain(|_, other| other.is_active() || other.status.to_api().image != image);
            entries.insert(key.clone(), download);
            self.publish(entries);

            let (this, key) = (Arc::clone(self), key.clone());
            self.tasks.spawn(async move {
                let result = Box::pin(job.run()).await;
                // Whoever waits for the image can then use it on any host.
                if let Some(peers) = this.peers().filter(|_| result.is_ok()) {
                    peers.announce().await;
                }
                this.finish(&key, &result);
                result_tx.send_replace(Some(result));
            });
        }
        entries.get_mut(&key).ok_or_else(cancelled_error)
    }

    /// Records the result of a download. Only failed downloads stay in the list.
    fn finish(&self, image: &str, result: &DownloadResult) {
        if !self.cancel.is_cancelled() {
            pending::remove(&self.images.downloads_dir(), image);
        }
        let mut entries = self.lock_entries();
        // A download that the agent's shutdown stopped is resumed, or ends as interrupted.
        if let Some(download) = entries.get(image)
            && (result.is_ok() || !self.cancel.is_cancelled())
        {
            self.task_log.finish(&download.task, result.clone().into());
        }
        match result {
            Err(error) if error.code != ErrorCode::Cancelled => {
                tracing::warn!(image, %error, "image download failed");
                if let Some(download) = entries.get_mut(image) {
                    download.status.set_failed(error.clone());
                }
            }
            other => {
                tracing::info!(image, succeeded = other.is_ok(), "image download finished");
                entries.remove(image);
            }
        }
        self.publish(&entries);
    }

    /// Updates the status of a download. A new step or problem is published immediately; progress events are
    /// rate-limited.
    fn update_status(&self, image: &str, update: impl FnOnce(&mut DownloadStatus)) {
        let mut entries = self.lock_entries();
        let Some(download) = entries.get_mut(image) else {
            return;
        };
        update(&mut download.status);
        task::report_progress(&self.task_log, &download.task, download.status.to_api());
        if download.status.should_publish() {
            self.publish(&entries);
        }
    }

    /// Returns the parameters of the last chunk that was uploaded, if any.
    fn last_chunk(&self, image: &str) -> Option<UploadChunk> {
        Some(self.lock_entries().get(image)?.session.as_ref()?.chunk.clone())
    }

    /// Returns the path of a download's file: where it already is, or else where there is room for `bytes`.
    fn temporary_path(&self, image: &str, extension: &str, bytes: u64) -> Result<PathBuf, ApiError> {
        let paths = self.images.paths();
        let path_in = |location: Location| {
            location
                .downloads()
                .join(format!("{}.{extension}", to_file_stem(image)))
        };

        let existing = paths
            .locations()
            .into_iter()
            .map(path_in)
            .find(|path| path.exists());
        let chosen = existing.map_or_else(|| paths.choose_location(bytes, &[]).map(path_in), Ok);
        chosen.map_err(|error| error.to_api())
    }

    fn lock_entries(&self) -> MutexGuard<'_, BTreeMap<String, DownloadEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes the download list. Must be called with the lock held, so that events follow the order of the
    /// changes.
    fn publish(&self, tracked: &BTreeMap<String, DownloadEntry>) {
        let downloads = tracked.values().map(|tracked| tracked.status.to_api()).collect();
        self.events.publish(&EventBody::DownloadsChanged { downloads });
    }
}

/// Guard that counts as one waiter of a download. Dropping the last one cancels the download, unless a user
/// requested it.
struct DownloadWaiter {
    downloads: Arc<DownloadManager>,
    image: String,
    /// Whether it has started the download, rather than joined it.
    has_started: bool,
    result: watch::Receiver<Option<DownloadResult>>,
}

impl DownloadWaiter {
    async fn wait(mut self) -> DownloadResult {
        let finished = self.result.wait_for(Option::is_some).await;
        // The channel closes without a result only if agent shutdown killed the job.
        finished.map_or_else(
            |_| Err(cancelled_error()),
            |finished| finished.clone().unwrap_or(Ok(())),
        )
    }
}

impl Drop for DownloadWaiter {
    fn drop(&mut self) {
        let mut entries = self.downloads.lock_entries();
        let Some(download) = entries.get_mut(&self.image) else {
            return;
        };
        // The entry may belong to a later download of the same image by now.
        if !download.result.same_channel(&self.result) {
            return;
        }
        download.waiters = download.waiters.saturating_sub(1);
        if download.waiters == 0 && !download.is_requested {
            download.cancel.cancel();
        }
    }
}

fn remove_temp_file(file: &std::path::Path) {
    if let Err(error) = std::fs::remove_file(file)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %file.display(), %error, "cannot remove a temporary download file");
    }
}

/// Returns the key of an image's copy among the downloads. A user can add an image while its old version is copied.
fn copy_key(image: &str) -> String {
    format!("{image} copy")
}

fn in_progress_error(image: &str) -> ApiError {
    let message = format!(
        "this host is already creating image {image}; wait for that, choose another name, or run `millpondctl image cancel {image}`"
    );
    ApiError::new(ErrorCode::NameTaken, message)
        .with("name", image)
        .with("why", "image_in_progress")
}

fn cancelled_error() -> ApiError {
    ApiError::new(ErrorCode::Cancelled, "the download was cancelled")
}

/// Converts an I/O error on a download's file to an API error.
fn io_api_error(path: &std::path::Path, err: io::Error) -> ApiError {
    catalogue::FetchError::File {
        path: path.to_owned(),
        err,
    }
    .to_api()
}
