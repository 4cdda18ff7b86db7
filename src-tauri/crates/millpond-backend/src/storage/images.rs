//! Image commands, and relaying of images through this computer.
//!
//! An image is relayed if its host cannot reach the download server, or if the user imports a local file.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::client::{Backoff, ClientError, RequestContext};
use api::{ApiError, BatchAction, BatchStep, DownloadStep, ErrorCode, ImageDownload, Mib, UploadChunk};
use catalogue::{Build, Catalogue, Downloader, FetchError, newest};
use pool_ops::upload::{UploadError, check_file, upload_image};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::app::image_relays::RelayKey;
use crate::app::{App, batches};
use crate::contract::{ConnectionState, HostAddress, PoolHost};
use crate::error::AppError;
use crate::user_path::expand_tilde;

/// Interval between checks for hosts whose downloads are failing.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Time for which a host retries a download itself before the relay starts.
const RELAY_DELAY: Duration = Duration::from_secs(6);
/// Time for which a chunk waits for the host to reconnect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Retries of a download to this computer.
const DOWNLOAD_RETRIES_MAX: u32 = 20;
/// Minimum interval between progress updates to the UI.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Cancels a download on the host, and any relay for it.
pub(crate) async fn cancel_download(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    image: &str,
) -> Result<(), AppError> {
    cancel_relay(app, host, image);
    let client = app.hosts().client(host)?;
    let result = client.cancel_download(context, image).await;
    result.map_err(|err| app.agent_error(host, err))
}

/// Deletes an image from the pool of `host`, and from every connected host that has a copy.
pub(crate) async fn delete_everywhere(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    image: String,
) -> Result<(), AppError> {
    let holders = app.pool().read(|view| {
        view.hosts()
            .filter(|holder| matches!(holder.connection, ConnectionState::Connected { .. }))
            .filter(|holder| holder.images.iter().any(|copy| copy.name == image))
            .filter_map(|holder| Some(holder.info.as_ref()?.id))
            .collect()
    });

    let step = BatchStep {
        machine: app.agent_of_host(host)?,
        name: image.clone(),
        action: BatchAction::DeleteImage { image, holders },
    };
    batches::run_one(app, context, step).await
}

fn cancel_relay(app: &App, host: Uuid, image: &str) {
    if let Some(token) = app.image_relays().active().get(&(host, image.to_owned())) {
        token.cancel();
    }
}

/// Relays images to hosts that cannot download them, until `stop` is cancelled.
pub(crate) async fn run_relay_loop(app: Weak<App>, stop: CancellationToken) {
    let mut stalled_since: BTreeMap<RelayKey, Instant> = BTreeMap::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        let Some(app) = app.upgrade() else { return };
        let stalled: Vec<RelayKey> = app
            .pool()
            .read(|view| view.hosts().flat_map(stalled_downloads).collect());
        stalled_since.retain(|key, _| stalled.contains(key));
        for key in stalled {
            let stalled_at = *stalled_since.entry(key.clone()).or_insert_with(Instant::now);
            let has_failed = app.image_relays().failed().contains(&key);
            if stalled_at.elapsed() >= RELAY_DELAY && !has_failed {
                spawn_relay(&app, key, RelaySource::Catalogue);
            }
        }
    }
}

/// Returns the images for which a host cannot reach the download server. The local host is excluded, because
/// a relay would use the same network.
fn stalled_downloads(host: &PoolHost) -> impl Iterator<Item = RelayKey> {
    let can_relay = matches!(host.connection, ConnectionState::Connected { .. })
        && !matches!(host.address, HostAddress::Local);
    let id = host.id;
    let is_stalled = |download: &&ImageDownload| {
        let problem = download.problem.as_ref().map(|problem| problem.code);
        download.step == DownloadStep::Waiting && problem == Some(ErrorCode::DownloadFailed)
    };
    let stalled = host.downloads.iter().filter(is_stalled);
    let images: Vec<RelayKey> = stalled.map(|download| (id, download.image.clone())).collect();
    images.into_iter().filter(move |_| can_relay)
}

/// Origin of a relayed image.
enum RelaySource {
    /// Download a catalogue image to this computer first.
    Catalogue,
    /// Use a file that the user selected.
    LocalFile { path: PathBuf, replace: bool },
}

/// Starts a relay in a background task, unless one is already running for this host and image.
fn spawn_relay(app: &Arc<App>, key: RelayKey, source: RelaySource) {
    let cancel = app.shutdown_token().child_token();
    let mut active = app.image_relays().active();
    if active.contains_key(&key) {
        return;
    }
    active.insert(key.clone(), cancel.clone());
    drop(active);
    let task_app = Arc::clone(app);
    app.spawn(async move {
        let result = tokio::select! {
            () = cancel.cancelled() => None,
            result = relay_image(&task_app, &key, source) => Some(result),
        };
        task_app.image_relays().active().remove(&key);
        let (host, image) = &key;
        let failure = match result {
            Some(Err(error)) => {
                tracing::warn!(%host, image, %error, "cannot relay the image through this computer");
                task_app.image_relays().failed().insert(key.clone());
                let mut status = download_status(image, DownloadStep::Failed);
                status.problem = Some(error);
                Some(status)
            }
            Some(Ok(())) | None => None,
        };
        task_app
            .pool()
            .modify(|view| view.set_relay_progress(*host, image, failure));
    });
}

/// Starts uploading a local disk image to a host.
pub(crate) async fn upload_local_file(
    app: &Arc<App>,
    host: Uuid,
    image: &str,
    path: &str,
    replace: bool,
) -> Result<(), AppError> {
    app.hosts().client(host)?;
    app.check_agent(host, api::HostInfo::check_image_write)?;

    let path = expand_tilde(path);
    let read_error = |err| AppError::file("read", &path, err);
    check_file(&path).await.map_err(read_error)?;

    let key = (host, image.to_owned());
    if app.image_relays().active().contains_key(&key) {
        return Err(read_error(io::Error::other(format!(
            "another file is being uploaded as {image}; wait for that, or choose another name"
        ))));
    }
    spawn_relay(app, key, RelaySource::LocalFile { path, replace });
    Ok(())
}

async fn relay_image(app: &App, key: &RelayKey, source: RelaySource) -> Result<(), ApiError> {
    let mut chunk = UploadChunk::default();
    let file = match source {
        RelaySource::LocalFile { path, replace } => {
            chunk.replace = replace;
            path
        }
        RelaySource::Catalogue => {
            let checked = app.check_agent(key.0, api::HostInfo::check_image_write);
            checked.map_err(|error| error.to_api())?;

            let progress = RelayProgress { app, key };
            let fetched = download_locally(app, &key.1, &progress).await;
            let (file, build) = fetched.map_err(|error| error.to_api())?;
            chunk.digest = build.digest.as_ref().map(ToString::to_string);
            chunk.build = Some(build.version);
            file
        }
    };

    let result = upload(app, key, &file, chunk).await;
    result.map_err(|error| error.to_api())
}

/// Reports a relay's progress to the UI.
struct RelayProgress<'a> {
    app: &'a App,
    key: &'a RelayKey,
}

impl RelayProgress<'_> {
    fn report(&self, step: DownloadStep, done: u64, total: Option<u64>) {
        let (host, image) = self.key;
        let percent_of = |total: u64| u8::try_from(done.saturating_mul(100) / total.max(1)).unwrap_or(100);
        let status = ImageDownload {
            percent: total.map(percent_of),
            received_mib: Mib::floor_from_bytes(done),
            total_mib: total.map(Mib::ceil_from_bytes),
            ..download_status(image, step)
        };
        self.app
            .pool()
            .modify(|view| view.set_relay_progress(*host, image, Some(status)));
    }
}

fn download_status(image: &str, step: DownloadStep) -> ImageDownload {
    ImageDownload {
        image: image.to_owned(),
        title: image.to_owned(),
        step,
        percent: None,
        received_mib: Mib::ZERO,
        total_mib: None,
        kib_per_second: None,
        seconds_left: None,
        problem: None,
    }
}

/// Downloads a catalogue image to this computer. The file is kept, because another host may need it too.
async fn download_locally(
    app: &App,
    image: &str,
    progress: &RelayProgress<'_>,
) -> Result<(PathBuf, Build), FetchError> {
    let architecture = app
        .pool()
        .read(|view| Some(view.host(progress.key.0)?.info.as_ref()?.architecture()));
    let architecture = architecture.unwrap_or_default();
    let catalogue = Catalogue::built_in(architecture);
    let Some(entry) = catalogue.entry(image) else {
        return Err(FetchError::InvalidUrl {
            address: image.to_owned(),
            reason: "only the host knows this image's source".to_owned(),
        });
    };
    let dir = app.data_dir().join("images");
    let file = dir.join(if architecture.is_default() {
        image.to_owned()
    } else {
        format!("{image}_{}", architecture.name())
    });
    let file_error = |err| FetchError::File {
        path: dir.clone(),
        err,
    };
    tokio::fs::create_dir_all(&dir).await.map_err(file_error)?;
    let mut backoff = Backoff::default();
    loop {
        let error = match try_download(&entry.source, &file, progress).await {
            Ok(build) => return Ok((file, build)),
            Err(error) => error,
        };
        if !error.is_retryable() || backoff.failures() >= DOWNLOAD_RETRIES_MAX {
            return Err(error);
        }
        tokio::time::sleep(backoff.after_failure(rand::random())).await;
    }
}

async fn try_download(
    source: &catalogue::BuildSource,
    file: &Path,
    progress: &RelayProgress<'_>,
) -> Result<Build, FetchError> {
    progress.report(DownloadStep::Finding, 0, None);
    let downloader = Downloader::new()?;
    let build = newest(&downloader, source).await?;
    let mut last_report = None::<Instant>;
    let on_progress: catalogue::ProgressCallback<'_> = &mut |done, total| {
        if last_report.is_none_or(|last_report| last_report.elapsed() >= PROGRESS_INTERVAL) {
            last_report = Some(Instant::now());
            progress.report(DownloadStep::Receiving, done, total);
        }
        Ok(())
    };
    downloader.download(&build, file, on_progress).await?;
    if let Some(expected_digest) = build.digest.clone() {
        progress.report(DownloadStep::Checking, 0, None);
        let (path, hostname) = (
            file.to_owned(),
            build.address.host_str().unwrap_or_default().to_owned(),
        );
        let checked = tokio::task::spawn_blocking(move || {
            let checked = expected_digest.verify(&path, &hostname, &mut |_, _| Ok(()));
            if matches!(checked, Err(FetchError::DigestMismatch { .. })) {
                // Delete the corrupt file, so that the next attempt starts from scratch.
                let _best_effort = std::fs::remove_file(&path);
            }
            checked
        });
        checked.await.unwrap_or_else(|error| {
            Err(FetchError::File {
                path: file.to_owned(),
                err: io::Error::other(error),
            })
        })?;
    }
    Ok(build)
}

/// Uploads a file in chunks. The agent reports the progress and imports the file as an image.
async fn upload(app: &App, key: &RelayKey, path: &Path, description: UploadChunk) -> Result<(), AppError> {
    let (host, image) = key;
    app.pool()
        .modify(|view| view.set_relay_progress(*host, image, None));

    let connect = || async {
        let client = app.hosts().client_within(*host, RECONNECT_TIMEOUT).await;
        client.map_err(|error| ClientError::refused("upload an image", error.to_api()))
    };
    match upload_image(
        connect,
        &RequestContext::generate(),
        path,
        image,
        description,
        |_| {},
    )
    .await
    {
        Ok(_) => Ok(()),
        Err(UploadError::File(err)) => Err(AppError::file("read", path, err)),
        Err(UploadError::Host(err)) => Err(app.agent_error(*host, err)),
    }
}
