//! Client methods for exporting instances.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::fs;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::Instant;
use uuid::Uuid;

use super::call::ApiCall;
use super::{Client, ClientError, RequestContext, Retry};
use crate::{
    ApiError, ErrorCode, ExportChunk, ExportFile, ExportProgress, ExportStage, InstanceExport, StartExport,
    TaskState, operations,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which a step of a download starts no further chunk.
pub(super) const STEP_DURATION: Duration = Duration::from_secs(1);
const ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// An export, and the local folder that it is saved to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportDownload {
    /// Instance ID.
    pub instance: Uuid,
    /// Export ID, chosen by the client.
    pub export: Uuid,
    /// The local folder.
    pub folder: PathBuf,
}

impl Client {
    /// Returns one chunk of an exported file: `GET /v1/instances/{id}/exports/{export}/content`.
    pub async fn export_chunk(
        &self,
        context: &RequestContext,
        instance: Uuid,
        export: Uuid,
        chunk: &ExportChunk,
    ) -> Result<Bytes, ClientError> {
        let call = ApiCall::new(
            &operations::READ_EXPORT_CHUNK,
            "download an exported file",
            &[&instance, &export],
        )
        .with_query("file", Some(&chunk.file))
        .with_query("at", Some(chunk.at));
        self.http.call(context, call).await
    }
}

impl ExportDownload {
    /// Creates the folder and starts the export.
    ///
    /// # Errors
    /// Fails with [`BadLocalFile`](ErrorCode::BadLocalFile) if the folder cannot be written to.
    pub async fn start(
        &self,
        client: &Client,
        context: &RequestContext,
        request: &StartExport,
    ) -> Result<(), ApiError> {
        fs::create_dir_all(self.partial_dir())
            .await
            .map_err(local_error(&self.folder))?;
        let started = client
            .start_export(context, self.instance, self.export, request)
            .await;
        if started.is_err() {
            // It is empty, so a failure leaves nothing that matters.
            let _removed = fs::remove_dir(self.partial_dir()).await;
        }
        Ok(started.map(drop)?)
    }

    /// Waits for the host, or downloads, for about a second. Repeat it until the stage is
    /// [`Saved`](ExportStage::Saved); after a failure, it resumes. The files appear in the folder only once all are
    /// complete, and never replace others.
    pub async fn step(&self, client: &Client, context: &RequestContext) -> Result<ExportProgress, ApiError> {
        let fetch = || client.export(context, self.instance, self.export);
        let InstanceExport { task, files, caveats } = retry().run(fetch, is_transient).await?;
        let (stage, percent) = match task.state {
            TaskState::Running => {
                tokio::time::sleep(POLL_INTERVAL).await;
                (ExportStage::Converting, task.percent.unwrap_or(0))
            }
            TaskState::Succeeded => self.download(client, context, &files).await?,
            _ => {
                return Err(task
                    .error
                    .unwrap_or_else(|| ApiError::new(ErrorCode::Cancelled, "the export was cancelled")));
            }
        };
        Ok(ExportProgress {
            stage,
            percent,
            files: files.into_iter().map(|file| file.name).collect(),
            caveats,
        })
    }

    /// Deletes the unfinished local files, and the export on the host.
    pub async fn discard(&self, client: &Client, context: &RequestContext) -> Result<(), ApiError> {
        let removed = fs::remove_dir_all(self.partial_dir()).await;
        client.delete_export(context, self.instance, self.export).await?;
        match removed {
            Err(err) if err.kind() != io::ErrorKind::NotFound => Err(local_error(&self.partial_dir())(err)),
            _ => Ok(()),
        }
    }

    fn partial_dir(&self) -> PathBuf {
        self.folder.join(format!("export-{}.part", self.export))
    }

    async fn download(
        &self,
        client: &Client,
        context: &RequestContext,
        files: &[ExportFile],
    ) -> Result<(ExportStage, u8), ApiError> {
        for file in files {
            self.check_name(&file.name).await?;
        }
        let deadline = Instant::now() + STEP_DURATION;
        let (mut received, mut total) = (0_u128, 0_u128);
        for file in files {
            received += u128::from(self.download_file(client, context, file, deadline).await?);
            total += u128::from(file.size_bytes);
        }
        if received < total {
            return Ok((
                ExportStage::Downloading,
                u8::try_from(received * 100 / total).unwrap_or(0),
            ));
        }
        for file in files {
            let path = self.folder.join(&file.name);
            fs::rename(self.partial_dir().join(&file.name), &path)
                .await
                .map_err(local_error(&path))?;
        }
        if let Err(error) = self.discard(client, context).await {
            tracing::warn!(%error, "cannot delete a saved export; it expires by itself");
        }
        Ok((ExportStage::Saved, 100))
    }

    /// Checks that a name from the host, which is not trusted, is that of a new file in the folder.
    async fn check_name(&self, name: &str) -> Result<(), ApiError> {
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
        if !name.starts_with(|first: char| first.is_ascii_alphanumeric()) || !name.bytes().all(is_allowed) {
            return Err(ApiError::new(
                ErrorCode::ProtocolViolation,
                "the host sent an invalid file name",
            ));
        }
        let path = self.folder.join(name);
        if fs::symlink_metadata(&path).await.is_ok() {
            let err = io::Error::other("it already exists; move it away, or choose another folder");
            return Err(local_error(&path)(err));
        }
        Ok(())
    }

    /// Appends to a file until it is complete or the deadline has passed, and returns its length.
    async fn download_file(
        &self,
        client: &Client,
        context: &RequestContext,
        file: &ExportFile,
        deadline: Instant,
    ) -> Result<u64, ApiError> {
        let path = self.partial_dir().join(&file.name);
        let mut local = PartialFile::open(&path).await.map_err(local_error(&path))?;
        let mut chunk = ExportChunk {
            file: file.name.clone(),
            at: local.length,
        };

        let receive = async {
            while chunk.at < file.size_bytes && Instant::now() < deadline {
                let fetch = || client.export_chunk(context, self.instance, self.export, &chunk);
                let bytes = retry().run(fetch, is_transient).await?;
                if !(1..=file.size_bytes - chunk.at).contains(&(bytes.len() as u64)) {
                    return Err(ApiError::new(
                        ErrorCode::ProtocolViolation,
                        "the host sent a file of the wrong size",
                    ));
                }

                local.append(bytes).await.map_err(local_error(&path))?;
                chunk.at = local.length;
            }
            Ok(())
        };
        let received = receive.await;

        // Also after a failure: the next step continues at the file's length.
        let is_complete = chunk.at == file.size_bytes;
        local.close(is_complete).await.map_err(local_error(&path))?;
        received.map(|()| chunk.at)
    }
}

/// A file that is written and flushed in the background, while its next chunk arrives.
struct PartialFile {
    file: Arc<std::fs::File>,
    /// Includes the chunk that is being written.
    length: u64,
    write: Option<JoinHandle<io::Result<()>>>,
    flush: Option<JoinHandle<io::Result<()>>>,
}

impl PartialFile {
    async fn open(path: &Path) -> io::Result<Self> {
        let mut options = fs::OpenOptions::new();
        options.append(true).create(true);
        // The files contain the guest's secrets.
        #[cfg(unix)]
        options.mode(0o600);
        let file = options.open(path).await?;

        Ok(Self {
            length: file.metadata().await?.len(),
            file: Arc::new(file.into_std().await),
            write: None,
            flush: None,
        })
    }

    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        finish(self.write.take()).await?;

        if self.flush.as_ref().is_none_or(JoinHandle::is_finished) {
            finish(self.flush.take()).await?;
            let file = Arc::clone(&self.file);
            self.flush = Some(spawn_blocking(move || file.sync_data()));
        }

        self.length += bytes.len() as u64;
        let file = Arc::clone(&self.file);
        self.write = Some(spawn_blocking(move || file.as_ref().write_all(&bytes)));
        Ok(())
    }

    /// Waits for the background work, whose errors the system reports only once. A complete file becomes durable.
    async fn close(self, is_complete: bool) -> io::Result<()> {
        let has_grown = self.write.is_some();
        finish(self.write).await.and(finish(self.flush).await)?;

        if has_grown && is_complete {
            spawn_blocking(move || self.file.sync_all()).await??;
        }
        Ok(())
    }
}

async fn finish(work: Option<JoinHandle<io::Result<()>>>) -> io::Result<()> {
    match work {
        Some(work) => work.await?,
        None => Ok(()),
    }
}

pub(super) fn retry() -> Retry {
    Retry::attempts(ATTEMPTS, RETRY_DELAY)
}

pub(super) fn is_transient(error: &ClientError) -> bool {
    error.is_timeout() || matches!(error, ClientError::Broken { .. })
}

pub(super) fn local_error(path: &Path) -> impl FnOnce(io::Error) -> ApiError + use<> {
    let path = path.display().to_string();
    move |err| {
        ApiError::new(ErrorCode::BadLocalFile, format!("cannot write {path}: {err}")).with("path", path)
    }
}
