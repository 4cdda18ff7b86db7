//! Copies one version of an image from whichever host has it. The files are verified against the digest, so any host
//! will do, and an interrupted copy continues from another.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, RequestContext};
use api::{ApiError, DownloadStep, ErrorCode, ImageVersion};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio_util::sync::CancellationToken;

use super::{DownloadManager, DownloadResult, cancelled_error, io_api_error, remove_temp_file};
use crate::images::manifest::{BlobRef, ImageManifest};
use crate::images::sharing::decode_extents;
use crate::images::transfer::{Listing, parse_received};
use crate::images::{ImageRef, ImageStore, check_free_space, locations};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::sparse::write_data;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Attempts in a row that bring no data. Together they outlast the restart of an agent.
const ATTEMPTS_MAX: u32 = 6;
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// A version to copy.
#[derive(Debug, Clone)]
pub(super) struct VersionRequest {
    /// Bound to the version.
    pub image: ImageRef,
    pub listing: Listing,
}

pub(super) struct PeerCopy<'a> {
    pub downloads: &'a Arc<DownloadManager>,
    pub store: &'a ImageStore,
    /// The download that shows the progress.
    pub key: &'a str,
    pub cancel: &'a CancellationToken,
    pub request: &'a VersionRequest,
}

/// A host that has the version.
struct Source {
    client: Client,
    manifest: ImageManifest,
    version: ImageVersion,
}

/// A file that this host lacks.
struct MissingFile {
    /// Its position in the manifest.
    index: usize,
    blob: BlobRef,
    data_bytes: u64,
    partial: PathBuf,
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let finished = spawn_blocking_thread(work).await;
    finished.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?
}

impl PeerCopy<'_> {
    fn name_and_digest(&self) -> (&str, &str) {
        let image = &self.request.image;
        (image.name(), image.digest().unwrap_or_default())
    }

    pub async fn run(&self) -> DownloadResult {
        let mut failures = 0;
        let mut best = 0;

        loop {
            let mut done = 0;
            let Err(error) = Box::pin(self.attempt(&mut done)).await else {
                return Ok(());
            };

            failures = if done > best { 1 } else { failures + 1 };
            best = best.max(done);
            let is_final = matches!(
                error.code,
                ErrorCode::Cancelled | ErrorCode::DiskFull | ErrorCode::StorageLost
            );
            if is_final || failures >= ATTEMPTS_MAX {
                return Err(error);
            }

            tracing::info!(image = self.request.image.name(), %error, "cannot copy an image; retrying");
            self.downloads
                .update_status(self.key, |status| status.set_step(DownloadStep::Waiting));
            let pause = self.cancel.run_until_cancelled(tokio::time::sleep(RETRY_DELAY));
            pause.await.ok_or_else(cancelled_error)?;
        }
    }

    async fn attempt(&self, done: &mut u64) -> DownloadResult {
        let received = self.cancel.run_until_cancelled(self.receive(done)).await;
        let (source, files) = received.ok_or_else(cancelled_error)??;
        self.downloads
            .update_status(self.key, |status| status.set_step(DownloadStep::Checking));

        let store = self.store.clone();
        let listing = self.request.listing.clone();
        run_blocking(move || {
            let Source {
                manifest, version, ..
            } = source;
            let received_path = |stored: &Path| {
                let file = files
                    .iter()
                    .find(|file| stored.ends_with(file.blob.digest.blob_name()));
                file.map(|file| file.partial.clone()).unwrap_or_default()
            };
            let added = store.receive(&manifest, &listing, &received_path);

            // Also after a failure: a file may be damaged, or the store may already have linked it.
            for file in &files {
                remove_temp_file(&file.partial);
            }
            added.map_err(|error| error.to_api())?;

            if let Some(origin) = version.origin.filter(|_| store.is_current(&manifest)) {
                store.record_origin(&manifest.name, origin);
            }
            Ok(())
        })
        .await
    }

    async fn receive(&self, done: &mut u64) -> Result<(Source, Vec<MissingFile>), ApiError> {
        self.downloads
            .update_status(self.key, |status| status.set_step(DownloadStep::Finding));
        let source = self.find_source().await?;
        let files = self.missing_files(&source).await?;

        let total = files
            .iter()
            .map(|file| file.data_bytes)
            .fold(0, u64::saturating_add);
        self.downloads
            .update_status(self.key, |status| status.set_step(DownloadStep::Receiving));
        for file in &files {
            let mut on_data = |bytes| {
                *done += bytes;
                self.downloads.update_status(self.key, |status| {
                    status.set_progress(total.min(*done), Some(total));
                });
            };
            self.receive_file(&source.client, file, &mut on_data).await?;
        }
        Ok((source, files))
    }

    /// Returns the host that answers first, which is likely to be near and idle.
    async fn find_source(&self) -> Result<Source, ApiError> {
        let (name, digest) = self.name_and_digest();
        let ask = async |client: Client| {
            let context = RequestContext::generate();
            let lookup = client.image_version(&context, name, digest);
            let version = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok()?.ok()?;

            let manifest = parse_received(&version.manifest).ok()?;
            let is_requested = manifest.name == name && manifest.digest().as_str() == digest;
            is_requested.then_some(Source {
                client,
                manifest,
                version,
            })
        };

        let mut lookups = FuturesUnordered::new();
        for (_, client) in self
            .downloads
            .peers()
            .map(|peers| peers.reachable())
            .unwrap_or_default()
        {
            lookups.push(ask(client));
        }
        while let Some(answer) = lookups.next().await {
            if let Some(source) = answer {
                return Ok(source);
            }
        }

        let message = format!(
            "cannot copy image {name}: no host that is up has this version; start one that has it (`millpondctl image list --all`), or add the image again"
        );
        Err(ApiError::new(ErrorCode::ImageNotFound, message)
            .with("image", name)
            .with("why", "no_peer"))
    }

    async fn missing_files(&self, source: &Source) -> Result<Vec<MissingFile>, ApiError> {
        let downloads = Arc::clone(self.downloads);
        let key = self.key.to_owned();
        let blobs: Vec<_> = source
            .manifest
            .blobs()
            .cloned()
            .zip(source.version.data_bytes.clone())
            .collect();

        run_blocking(move || {
            let total = blobs.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);

            let mut files = Vec::<MissingFile>::new();
            for (index, (blob, data_bytes)) in blobs.into_iter().enumerate() {
                let store = &downloads.images;
                let is_stored =
                    store.has_blob(&blob).unwrap_or(false) || store.retained_file(&blob).is_some();
                if is_stored || files.iter().any(|file| file.blob == blob) {
                    continue;
                }

                let partial =
                    downloads.temporary_path(&key, &format!("{:.24}", blob.digest.blob_name()), total)?;
                files.push(MissingFile {
                    index,
                    blob,
                    data_bytes,
                    partial,
                });
            }
            Ok(files)
        })
        .await
    }

    /// Completes a file. Its length is how far an earlier attempt came.
    async fn receive_file(
        &self,
        client: &Client,
        file: &MissingFile,
        on_data: &mut (dyn FnMut(u64) + Send),
    ) -> DownloadResult {
        let path = &file.partial;
        let io_error = |err| io_api_error(path, err);
        let target = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path);
        let target = Arc::new(target.map_err(io_error)?);

        let mut offset = target.metadata().map_err(io_error)?.len();
        let present = locations::data_bytes(path);
        check_free_space(path, file.data_bytes.saturating_sub(present)).map_err(io_error)?;
        on_data(present);

        let context = RequestContext::generate();
        let fetch = |offset| client.image_chunk(&context, self.name_and_digest(), file.index, offset);
        let mut chunk = fetch(offset).await?;

        while !chunk.is_empty() {
            let range = offset..file.blob.size;
            let last = decode_extents(&chunk, range.clone()).and_then(|mut extents| extents.pop());
            let (start, data) = last.ok_or_else(|| {
                ApiError::new(
                    ErrorCode::ProtocolViolation,
                    "the other host sent a malformed part of an image",
                )
            })?;
            offset = start + data.len() as u64;
            on_data(chunk.len() as u64);

            // The next chunk is on its way while this one is written.
            let writer = Arc::clone(&target);
            let written_path = path.clone();
            let write = run_blocking(move || {
                let mut extents = decode_extents(&chunk, range).into_iter().flatten();
                let written =
                    extents.try_for_each(|(offset, data)| write_data(&writer, data, offset).map(drop));
                (written.and_then(|()| check_free_space(&written_path, 0)))
                    .map_err(|err| io_api_error(&written_path, err))
            });
            let (written, next) = tokio::join!(write, fetch(offset));
            written?;
            chunk = next?;
        }

        target.set_len(file.blob.size).map_err(io_error)
    }
}
