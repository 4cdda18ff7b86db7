//! The task behind one download: locate the image, receive it, verify its digest and import it.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use api::client::Backoff;
use api::{
    ApiError, DownloadImage, DownloadStep, ErrorCode, ImageOrigin, Mib, OriginFetchStage, UploadChunk,
    VIRTIO_WIN_IMAGE,
};
use catalogue::{
    Build, BuildSource, CatalogueEntry, Digest, Downloader, FetchError, ParseDigestError, check_url, newest,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::container::ContainerJob;
use super::origin_turn::OriginTurn;
use super::peer_copy::{PeerCopy, VersionRequest};
use super::upload::{self, UploadState};
use super::{
    DownloadManager, DownloadResult, RETRY_BACKOFF, SPACE_CHECK_INTERVAL_BYTES, STORE_BUSY_RETRY_INTERVAL,
    cancelled_error, copy_key, remove_temp_file, virtio_win,
};
use crate::images::import::ContainerSource;
use crate::images::locations::{data_bytes, work_space};
use crate::images::{
    BootFiles, DiskFormat, DiskImport, DiskSource, ImageError, ImageStore, ImportError, ImportRequest,
    check_free_space, check_name, import, tiny,
};
use crate::storage::disks::{Disk, DiskFile, LayerFormat};
use crate::storage::volume::PinnedVolume;

/// Minimum guest memory for an image that is not in the catalogue.
const DEFAULT_MEMORY_MIN: Mib = Mib(256);

/// Specifies how a download obtains its image.
#[derive(Debug, Clone)]
pub(super) enum DownloadRequest {
    /// Fetch the image from a URL or from the catalogue's source.
    Fetch(DownloadImage),
    /// Like the default fetch, for an instance that needs the image. The result replaces no other host's version.
    OnDemand,
    /// Copy a version from another host. The second field is its display name.
    Copy(VersionRequest, Option<String>),
    /// Receive the image from a client.
    Upload {
        /// Display name.
        title: Option<String>,
        replace: bool,
        /// Set if the client has downloaded the catalogue image for this host.
        build: Option<String>,
    },
    /// Build Tiny Linux on this host.
    BuildTiny,
    /// Copy the disk of a local instance.
    CopyDisk {
        disk: InstanceDisk,
        /// Display name.
        title: Option<String>,
        replace: bool,
    },
}

/// The disk of a stopped instance, or a snapshot of a disk. Must not change while it is copied.
#[derive(Debug, Clone)]
pub struct InstanceDisk {
    files: Arc<PinnedVolume>,
    /// Boot files of the instance's image, which the new image inherits.
    boot: BootFiles,
}

impl InstanceDisk {
    pub fn new(files: PinnedVolume, boot: BootFiles) -> Self {
        Self {
            files: Arc::new(files),
            boot,
        }
    }
}

impl DownloadRequest {
    /// Returns the key of the download that serves this request.
    pub(super) fn key(&self, image: &str) -> String {
        match self {
            Self::Copy(..) => copy_key(image),
            _ => image.to_owned(),
        }
    }
}

/// Task that produces one image.
pub(super) struct DownloadJob {
    downloads: Arc<DownloadManager>,
    store: ImageStore,
    image: String,
    /// Set if the image is to come from another host.
    copy: Option<VersionRequest>,
    /// Set if it comes from outside the pool, unless another host is already getting it.
    turn: Option<OriginTurn>,
    title: String,
    memory_min: Mib,
    /// `None` unless the image is fetched over the network.
    source: Option<BuildSource>,
    disk: Option<InstanceDisk>,
    builds_tiny: bool,
    pulls: bool,
    cancel: CancellationToken,
    upload: watch::Receiver<UploadState>,
}

/// A completely fetched or uploaded file, ready for import.
struct ReceivedFile {
    file: PathBuf,
    /// A fetched file stays, so that an interrupted import need not fetch it again. An uploaded one is disposable.
    as_source: fn(PathBuf) -> DiskSource,
    /// The distributor's version string; empty if unknown.
    version: String,
    /// Lets other hosts fetch the same file. Set only for a URL supplied by the user.
    origin: Option<ImageOrigin>,
}

impl DownloadJob {
    /// Validates the request and creates the job.
    pub(super) fn new(
        downloads: Arc<DownloadManager>,
        image: &str,
        request: &DownloadRequest,
        cancel: CancellationToken,
        upload: watch::Receiver<UploadState>,
    ) -> Result<Self, ApiError> {
        check_name(image).map_err(|error| error.to_api())?;
        let catalogue = downloads.catalogue();
        let entry = catalogue.entry(image);

        let is_on_demand = matches!(request, DownloadRequest::OnDemand);
        let store = match downloads.admit(image, request)? {
            Some(addition) => downloads.images.for_additions(addition),
            None => ImageStore::clone(&downloads.images),
        };
        let copy = match request {
            DownloadRequest::Copy(copy, _) => Some(copy.clone()),
            _ => None,
        };
        let request = if is_on_demand {
            &DownloadRequest::Fetch(DownloadImage::default())
        } else {
            request
        };
        let turn = match request {
            DownloadRequest::Fetch(fetch) => {
                // These names always stand for the same content.
                let is_fixed = image.contains('@') || (image == VIRTIO_WIN_IMAGE && fetch.address.is_none());
                Some(OriginTurn::new(
                    &downloads,
                    image,
                    fetch,
                    is_on_demand || is_fixed,
                ))
            }
            _ => None,
        };

        let request = match request {
            DownloadRequest::Fetch(fetch)
                if fetch.address.is_none() && entry.is_none() && image == tiny::NAME =>
            {
                &DownloadRequest::BuildTiny
            }
            DownloadRequest::Fetch(fetch) if fetch.address.is_none() && image == VIRTIO_WIN_IMAGE => {
                &DownloadRequest::Fetch(virtio_win::request())
            }
            request => request,
        };
        let pulls = api::is_pullable_image(image)
            && matches!(request, DownloadRequest::Fetch(fetch) if fetch.address.is_none());
        if image.contains('@') && !pulls && copy.is_none() {
            let rule = "a tag, because only a registry can vouch for a digest";
            return Err(ImageError::InvalidName {
                name: image.to_owned(),
                rule,
            }
            .to_api());
        }
        let (title, source, disk) = match request {
            DownloadRequest::Fetch(request) if pulls => (&request.title, None, None),
            DownloadRequest::BuildTiny => (&Some(tiny::TITLE.to_owned()), None, None),
            DownloadRequest::OnDemand => (&None, None, None),
            DownloadRequest::Upload { title, .. } | DownloadRequest::Copy(_, title) => (title, None, None),
            DownloadRequest::CopyDisk { disk, title, .. } => (title, None, Some(disk.clone())),
            DownloadRequest::Fetch(request) => {
                (&request.title, Some(resolve_source(image, request, entry)?), None)
            }
        };
        let catalogue_title = entry.map(|entry| entry.title.as_str());
        Ok(Self {
            store,
            copy,
            turn,
            image: image.to_owned(),
            title: title
                .clone()
                .unwrap_or_else(|| catalogue_title.unwrap_or(image).to_owned()),
            memory_min: entry.map_or(DEFAULT_MEMORY_MIN, |entry| entry.memory_min_mib),
            source,
            disk,
            builds_tiny: matches!(request, DownloadRequest::BuildTiny),
            pulls,
            cancel,
            upload,
            downloads,
        })
    }

    pub(super) fn title(&self) -> &str {
        &self.title
    }

    /// Runs the job to completion. Network errors are retried indefinitely.
    pub(super) async fn run(self) -> DownloadResult {
        match (&self.copy, &self.turn) {
            (Some(request), _) => self.copy_version(request, &copy_key(&self.image)).await,
            (None, Some(turn)) => self.fetch_in_turn(turn).await,
            (None, None) => Box::pin(self.produce()).await,
        }
    }

    async fn copy_version(&self, request: &VersionRequest, key: &str) -> DownloadResult {
        let copy = PeerCopy {
            downloads: &self.downloads,
            store: &self.store,
            key,
            cancel: &self.cancel,
            request,
        };
        copy.run().await
    }

    /// Copies what another host fetches at the same time, or else fetches it for all of them.
    async fn fetch_in_turn(&self, turn: &OriginTurn) -> DownloadResult {
        let mut upload = self.upload.clone();
        let mut elsewhere = tokio::select! {
            () = self.cancel.cancelled() => return Err(cancelled_error()),
            () = upload::wait_for_start(&mut upload) => None,
            digest = turn.wait() => digest,
        };

        loop {
            if let Some(digest) = elsewhere {
                let request = self.downloads.request_to_list(&self.image, &digest).await;
                match self.copy_version(&request, &self.image).await {
                    Err(error) if error.code != ErrorCode::Cancelled => {
                        tracing::warn!(image = self.image, %error, "cannot copy another host's download");
                    }
                    result => break result?,
                }
            }

            turn.set_stage(Some(OriginFetchStage::Running));
            elsewhere = tokio::select! {
                produced = Box::pin(self.produce()) => break produced?,
                digest = turn.wait_for_rescue() => Some(digest),
            };
        }

        let digest = self.downloads.local_digest(&self.image).await;
        turn.set_stage(digest.map(|digest| OriginFetchStage::Finished { digest, age_ms: 0 }));
        Ok(())
    }

    /// Makes the image on this host.
    async fn produce(&self) -> DownloadResult {
        if let Some(disk) = &self.disk {
            return self.import_instance_disk(disk).await;
        }
        if self.builds_tiny {
            return self.build_tiny().await;
        }
        let container = ContainerJob {
            downloads: &self.downloads,
            store: &self.store,
            image: &self.image,
            title: &self.title,
            cancel: &self.cancel,
        };
        if self.pulls {
            // An upload takes over, as it does from any fetch.
            let mut upload = self.upload.clone();
            tokio::select! {
                pulled = container.pull() => return pulled,
                () = upload::wait_for_start(&mut upload), if !self.image.contains('@') => {}
            }
        }
        let ReceivedFile {
            file,
            as_source,
            version,
            origin,
        } = tokio::select! {
            () = self.cancel.cancelled() => return Err(cancelled_error()),
            received = self.receive_file() => received?,
        };
        if api::is_container_image(&self.image) {
            let imported = container.import(ContainerSource::Archive(file.clone())).await;
            remove_temp_file(&file);
            return imported;
        }
        let request = || self.file_import_request(as_source(file.clone()), &version);
        let result = self.import(request).await;
        if let (Ok(()), Some(origin)) = (&result, origin) {
            self.downloads.images.record_origin(&self.image, origin);
        }
        // Retain the file only if importing it again could succeed.
        if result
            .as_ref()
            .map_or_else(|failure| failure.is_bad_file, |()| true)
        {
            remove_temp_file(&file);
        }
        result.map_err(|failure| failure.without_path(&file))
    }

    /// Builds Tiny Linux from the distribution's packages, retrying while the image store is busy.
    async fn build_tiny(&self) -> DownloadResult {
        self.update_status(|status| status.set_step(DownloadStep::Importing));
        loop {
            let log_step = &mut |step: &str| tracing::info!(image = self.image, step);
            let result = tokio::select! {
                () = self.cancel.cancelled() => return Err(cancelled_error()),
                result = tiny::build(&self.store, log_step) => result,
            };
            match result {
                Ok(_) => return Ok(()),
                Err(tiny::BuildTinyError::Store(ImageError::Busy)) => {
                    tokio::time::sleep(STORE_BUSY_RETRY_INTERVAL).await;
                }
                Err(error) => return Err(error.to_api()),
            }
        }
    }

    /// Returns the import request for a received file.
    fn file_import_request(&self, source: DiskSource, version: &str) -> ImportRequest {
        ImportRequest {
            name: self.image.clone(),
            title: self.title.clone(),
            summary: version
                .chars()
                .filter(|character| !character.is_control())
                .take(100)
                .collect(),
            kernel: None,
            initrd: None,
            disk: Some(DiskImport {
                source,
                format: DiskFormat::Auto,
                extra_files: Vec::new(),
            }),
            command_line: String::new(),
            memory_min: self.memory_min,
            boot_entries: None,
        }
    }

    /// Creates an image from an instance's disk. A disk with several layers is flattened first.
    async fn import_instance_disk(&self, InstanceDisk { files, boot }: &InstanceDisk) -> DownloadResult {
        self.fetch_disk(Arc::clone(files)).await?;
        let chain = &files.files;
        let raw_layer = chain.first().filter(|file| file.format == LayerFormat::Raw);
        let size = chain.iter().map(|file| data_bytes(&file.path)).sum();
        let flattened = self
            .downloads
            .temporary_path(&self.image, "whole", work_space(Some(size)))?;
        if raw_layer.is_none() {
            self.flatten(chain.clone(), &flattened).await?;
        }
        let source = || match raw_layer {
            Some(layer) => DiskSource::File(layer.path.clone()),
            None => DiskSource::Disposable(flattened.clone()),
        };
        let copied = self.import(|| self.disk_import_request(source(), boot)).await;
        remove_temp_file(&flattened);
        copied.map_err(|failure| failure.error)
    }

    /// Copies a disk that is not a local file to this host.
    async fn fetch_disk(&self, disk: Arc<PinnedVolume>) -> DownloadResult {
        self.update_status(|status| status.set_step(DownloadStep::Importing));
        let (downloads, image) = (Arc::clone(&self.downloads), self.image.clone());
        let cancel = self.cancel.clone();
        let total = disk.files.first().map_or(0, |top| top.virtual_size);
        let fetched = tokio::task::spawn_blocking(move || {
            disk.fetch(&mut |percent| {
                let done = total / 100 * u64::from(percent);
                downloads.update_status(&image, |status| status.set_progress(done, Some(total)));
                if cancel.is_cancelled() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
        });
        match fetched.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) if self.cancel.is_cancelled() => Err(cancelled_error()),
            Ok(Err(error)) => Err(error.to_api()),
            Err(error) => Err(ApiError::new(ErrorCode::Internal, error.to_string())),
        }
    }

    /// Merges the layers of `chain` into one raw file. Fails if the top layer is modified meanwhile.
    async fn flatten(&self, chain: Vec<DiskFile>, to: &Path) -> DownloadResult {
        self.update_status(|status| status.set_step(DownloadStep::Importing));
        let (downloads, image, cancel) = (
            Arc::clone(&self.downloads),
            self.image.clone(),
            self.cancel.clone(),
        );
        let path = to.to_owned();
        let total = chain.first().map_or(0, |top| top.virtual_size);
        let written = tokio::task::spawn_blocking(move || {
            let mtime_before = chain.first().and_then(modified_time);
            Disk::flatten(&chain, &path, &mut |percent| {
                let done = total / 100 * u64::from(percent);
                downloads.update_status(&image, |status| status.set_progress(done, Some(total)));
                if cancel.is_cancelled() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
            .map(|()| chain.first().and_then(modified_time) == mtime_before)
        })
        .await;
        let failure = match written {
            Ok(Ok(true)) => return Ok(()),
            Ok(Ok(false)) => {
                let message = "the instance was started while its disk was being read; take a snapshot and create the image from that";
                ApiError::new(ErrorCode::WrongState, message).with("state", "running")
            }
            Ok(Err(_)) if self.cancel.is_cancelled() => cancelled_error(),
            Ok(Err(error)) => error.to_api(),
            Err(error) => ApiError::new(ErrorCode::Internal, error.to_string()),
        };
        remove_temp_file(to);
        Err(failure)
    }

    /// Returns the import request for an instance's disk. The content is guest-controlled, so it is declared
    /// raw and never converted.
    fn disk_import_request(&self, source: DiskSource, boot: &BootFiles) -> ImportRequest {
        let kernel = boot.kernel.as_ref();
        let received = self.file_import_request(source, "");
        ImportRequest {
            kernel: kernel.map(|kernel| kernel.path.clone()),
            initrd: kernel.and_then(|kernel| kernel.initrd.clone()),
            command_line: kernel.map_or_else(String::new, |kernel| kernel.command_line.clone()),
            memory_min: boot.memory_min,
            boot_entries: boot.boot_entries.clone(),
            disk: received.disk.map(|disk| DiskImport {
                format: DiskFormat::Raw,
                ..disk
            }),
            ..received
        }
    }

    /// Obtains the file by fetching it or from an upload. An upload pauses the fetch, which resumes if the
    /// upload stalls.
    async fn receive_file(&self) -> Result<ReceivedFile, ApiError> {
        let mut upload = self.upload.clone();
        loop {
            tokio::select! {
                fetched = self.fetch() => return fetched,
                () = upload::wait_for_start(&mut upload) => {}
            }
            if upload::wait_for_completion(&mut upload).await {
                return self.verify_upload().await;
            }
            if self.source.is_none() {
                return Err(upload::incomplete_error());
            }
            tracing::info!(image = self.image, "upload stalled; resuming the download");
        }
    }

    /// Verifies the uploaded file against its digest, if one was supplied.
    async fn verify_upload(&self) -> Result<ReceivedFile, ApiError> {
        let file = self.downloads.temporary_path(&self.image, "handed", 0)?;
        let UploadChunk { digest, build, .. } = self.downloads.last_chunk(&self.image).unwrap_or_default();
        if let Some(digest) = digest {
            let digest: Digest = digest
                .parse()
                .map_err(|error: ParseDigestError| invalid_digest_error(error))?;
            let checked = self.verify_digest(digest, upload::UPLOADER, &file).await;
            if let Err(FetchError::DigestMismatch { expected, actual, .. }) = &checked {
                remove_temp_file(&file);
                return Err(upload::checksum_error(expected, actual));
            }
            checked.map_err(|error| error.to_api())?;
        }
        Ok(ReceivedFile {
            file,
            as_source: DiskSource::Disposable,
            version: build.unwrap_or_default(),
            origin: None,
        })
    }

    /// Fetches the file, with exponential backoff after network errors. Never returns if the job has no
    /// source.
    async fn fetch(&self) -> Result<ReceivedFile, ApiError> {
        let Some(source) = &self.source else {
            return std::future::pending().await;
        };
        let file = self
            .downloads
            .temporary_path(&self.image, "part", work_space(None))?;
        let (initial_delay, max_delay) = RETRY_BACKOFF;
        let mut backoff = Backoff::new(initial_delay, max_delay);
        let mut had_mismatch = false;
        loop {
            let size_before = file_size(&file);
            let error = match self.fetch_once(source, &file).await {
                Ok(build) => {
                    let origin = match source {
                        BuildSource::File { address, .. } => self.image_origin(address, &build, &file).await,
                        _ => None,
                    };
                    // Under a name of the catalogue, a version would pass a private file off as the distributor's.
                    let entry = self.downloads.catalogue().entry(&self.image).cloned();
                    let is_foreign = origin.is_none() && entry.is_some_and(|entry| entry.source != *source);
                    let version = if is_foreign { String::new() } else { build.version };
                    return Ok(ReceivedFile {
                        file,
                        as_source: DiskSource::File,
                        version,
                        origin,
                    });
                }
                Err(error) => error,
            };
            let is_mismatch = matches!(error, FetchError::DigestMismatch { .. });
            if is_mismatch {
                // A resumed file may mix two builds, so retry once from scratch. A second mismatch is final.
                remove_temp_file(&file);
            }
            if !error.is_retryable() && (!is_mismatch || had_mismatch) {
                return Err(error.to_api());
            }
            had_mismatch |= is_mismatch;
            if file_size(&file) > size_before {
                backoff.after_success();
            }
            tracing::info!(image = self.image, %error, "download failed; retrying");
            self.update_status(|status| status.set_waiting(error.to_api()));
            tokio::time::sleep(backoff.after_failure(rand::random())).await;
        }
    }

    /// Returns the URL and digest needed to fetch the same file again, computing the digest if none was
    /// given.
    ///
    /// Returns `None` if the URL may contain credentials, because origins end up in templates, which users
    /// share.
    async fn image_origin(&self, address: &str, build: &Build, file: &Path) -> Option<ImageOrigin> {
        if may_contain_credentials(address) {
            return None;
        }
        let digest = if let Some(published) = &build.digest {
            published.to_string()
        } else {
            self.update_status(|status| status.set_step(DownloadStep::Checking));
            let file = file.to_owned();
            let compute = move || Digest::compute(&file, &mut |_, _| Ok(()));
            let computed = tokio::task::spawn_blocking(compute).await;
            computed.ok()?.ok()?.to_string()
        };
        Some(ImageOrigin {
            address: address.to_owned(),
            digest,
        })
    }

    async fn fetch_once(&self, source: &BuildSource, file: &Path) -> Result<Build, FetchError> {
        // The semaphore is never closed.
        let _permit = self.downloads.transfer_slots.acquire().await.ok();
        self.update_status(|status| status.set_step(DownloadStep::Finding));
        let downloader = Downloader::with_proxy(self.store.registries().proxy_for_host().as_ref())?;
        let build = newest(&downloader, source).await?;
        if build.digest.is_none() {
            // Without a digest, a partial file left by an earlier agent cannot be trusted: its last writes
            // may never have reached the disk.
            remove_temp_file(file);
        }
        self.update_status(|status| status.set_step(DownloadStep::Receiving));
        let mut last_space_check = None;
        let on_progress: catalogue::ProgressCallback<'_> = &mut |done, total| {
            // First check that the remaining bytes fit. Then check periodically that other writers have not
            // used up the free space.
            let needed = match last_space_check {
                None => Some(total.map_or(0, |total| total.saturating_sub(done))),
                Some(at) => (done.saturating_sub(at) >= SPACE_CHECK_INTERVAL_BYTES).then_some(0),
            };
            if let Some(needed) = needed {
                check_free_space(file, needed)?;
                last_space_check = Some(done);
            }
            self.update_status(|status| status.set_progress(done, total));
            Ok(())
        };
        downloader.download(&build, file, on_progress).await?;
        if let Some(digest) = build.digest.clone() {
            let host = build.address.host_str().unwrap_or_default();
            self.verify_digest(digest, host, file).await?;
        }
        Ok(build)
    }

    async fn verify_digest(&self, digest: Digest, host: &str, file: &Path) -> Result<(), FetchError> {
        self.update_status(|status| status.set_step(DownloadStep::Checking));
        let host = host.to_owned();
        let (path, downloads, image) = (file.to_owned(), Arc::clone(&self.downloads), self.image.clone());
        let cancel = self.cancel.clone();
        let checking = tokio::task::spawn_blocking(move || {
            digest.verify(&path, &host, &mut |done, total| {
                downloads.update_status(&image, |status| status.set_progress(done, total));
                if cancel.is_cancelled() {
                    return Err(io::ErrorKind::Interrupted.into());
                }
                Ok(())
            })
        });
        checking.await.unwrap_or_else(|error| {
            Err(FetchError::File {
                path: file.to_owned(),
                err: io::Error::other(error),
            })
        })
    }

    /// Imports the image, waiting while another build in any process holds the store's lock.
    async fn import(&self, request: impl Fn() -> ImportRequest) -> Result<(), ImportFailure> {
        self.update_status(|status| status.set_step(DownloadStep::Importing));
        loop {
            let request = request();
            let (downloads, image, cancel) = (
                Arc::clone(&self.downloads),
                self.image.clone(),
                self.cancel.clone(),
            );
            let store = self.store.clone();
            let importing = tokio::task::spawn_blocking(move || {
                import(&store, request, &mut |progress| {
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
            match importing.await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(ImportError::Store(ImageError::Busy))) => {}
                Ok(Err(error)) => {
                    return Err(ImportFailure {
                        is_bad_file: !matches!(error, ImportError::Cancelled | ImportError::Store(_)),
                        error: error.to_api(),
                    });
                }
                Err(error) => return Err(ApiError::new(ErrorCode::Internal, error.to_string()).into()),
            }
            tokio::select! {
                () = self.cancel.cancelled() => return Err(cancelled_error().into()),
                () = tokio::time::sleep(STORE_BUSY_RETRY_INTERVAL) => {}
            }
        }
    }

    fn update_status(&self, update: impl FnOnce(&mut super::DownloadStatus)) {
        self.downloads.update_status(&self.image, update);
    }
}

/// A failed import.
struct ImportFailure {
    error: ApiError,
    /// Whether the file caused the failure, so that a retry would fail too.
    is_bad_file: bool,
}

impl ImportFailure {
    /// Returns the error without the path of a bad `file`, which is temporary and unknown to the user.
    fn without_path(self, file: &Path) -> ApiError {
        if !self.is_bad_file {
            return self.error;
        }
        let path = file.display().to_string();
        let message = self.error.message.replace(&path, "the received file");
        ApiError {
            message,
            ..self.error
        }
    }
}

impl From<ApiError> for ImportFailure {
    fn from(error: ApiError) -> Self {
        Self {
            error,
            is_bad_file: false,
        }
    }
}

/// Returns the source to fetch from: the URL in the request, or else the catalogue's source.
fn resolve_source(
    image: &str,
    request: &DownloadImage,
    entry: Option<&CatalogueEntry>,
) -> Result<BuildSource, ApiError> {
    let Some(address) = &request.address else {
        let missing = || ImageError::NotFound {
            name: image.to_owned(),
        };
        return Ok(entry.ok_or_else(|| missing().to_api())?.source.clone());
    };
    check_url(address, request.digest.is_some()).map_err(|error| error.to_api())?;
    if let Some(Err(error)) = request.digest.as_deref().map(str::parse::<Digest>) {
        return Err(invalid_digest_error(error));
    }
    Ok(BuildSource::File {
        address: address.clone(),
        digest: request.digest.clone(),
    })
}

fn invalid_digest_error(error: ParseDigestError) -> ApiError {
    ApiError::new(ErrorCode::MalformedRequest, error.to_string()).with("field", "digest")
}

fn modified_time(file: &DiskFile) -> Option<SystemTime> {
    std::fs::metadata(&file.path).ok()?.modified().ok()
}

fn file_size(file: &Path) -> u64 {
    std::fs::metadata(file).map_or(0, |metadata| metadata.len())
}

/// Returns whether a URL may grant access on its own, through a password or a signed query.
fn may_contain_credentials(address: &str) -> bool {
    address.contains(['@', '?'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_urls_with_credentials() {
        for (address, is_secret) in [
            ("https://example.com/shop.qcow2", false),
            ("https://ada:password@example.com/shop.qcow2", true),
            ("https://example.com/shop.qcow2?signature=0123", true),
        ] {
            assert_eq!(may_contain_credentials(address), is_secret, "{address}");
        }
    }
}
