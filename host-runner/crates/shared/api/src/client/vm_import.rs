//! Client methods for importing VMs.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use uuid::Uuid;

use super::call::ApiCall;
use super::{Client, ClientError, RequestContext, Retry};
use crate::{ApiError, ErrorCode, ImportChunk, UploadedFile, operations};

/// Small enough to be sent within the operation's time limit at 1 Mbit/s.
const UPLOAD_CHUNK_BYTES: u64 = 4 << 20;
const UPLOAD_ATTEMPTS: u32 = 5;
const UPLOAD_RETRY_DELAY: Duration = Duration::from_secs(2);

impl Client {
    /// Uploads one chunk of a file: `POST /v1/imports/uploads/{upload}/{file}`. Idempotent. Chunks are sent in
    /// order; a range that is skipped reads as zeros.
    pub async fn upload_import_chunk(
        &self,
        context: &RequestContext,
        upload: Uuid,
        name: &str,
        chunk: ImportChunk,
        bytes: Bytes,
    ) -> Result<UploadedFile, ClientError> {
        let call = ApiCall::new(
            &operations::UPLOAD_IMPORT_CHUNK,
            "upload a file",
            &[&upload, &name],
        )
        .with_query("at", Some(chunk.at))
        .with_query("total", Some(chunk.total))
        .with_bytes(bytes);
        self.call_json(context, call).await
    }

    /// Uploads a local file under its own name, continuing after the part that the host already has. Chunks
    /// of zeros are not sent. Calls `on_progress` after each chunk; drop the future to stop.
    ///
    /// # Errors
    /// Fails with [`BadLocalFile`](ErrorCode::BadLocalFile) if the file cannot be read.
    pub async fn upload_import_file(
        &self,
        context: &RequestContext,
        upload: Uuid,
        path: &Path,
        mut on_progress: impl FnMut(&UploadedFile) + Send,
    ) -> Result<(), ApiError> {
        let unreadable = |err: std::io::Error| {
            let path = path.display().to_string();
            ApiError::new(ErrorCode::BadLocalFile, format!("cannot read {path}: {err}")).with("path", path)
        };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut file = tokio::fs::File::open(path).await.map_err(unreadable)?;
        let total = file.metadata().await.map_err(unreadable)?.len();
        let present = self.uploaded_files(context, upload).await?;
        let present = present
            .iter()
            .find(|file| file.name == name && file.total == total);
        let mut at = present.map_or(0, |file| file.received.min(total));
        let start = std::io::SeekFrom::Start(at);
        file.seek(start).await.map_err(unreadable)?;
        loop {
            let length = UPLOAD_CHUNK_BYTES.min(total - at);
            let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
            file.read_exact(&mut bytes).await.map_err(unreadable)?;
            let (bytes, chunk) = (Bytes::from(bytes), ImportChunk { at, total });
            at += length;
            if at == total || !is_zero(&bytes) {
                let send = || self.upload_import_chunk(context, upload, &name, chunk, bytes.clone());
                let is_transient =
                    |error: &ClientError| error.is_timeout() || matches!(error, ClientError::Broken { .. });
                let retry = Retry::attempts(UPLOAD_ATTEMPTS, UPLOAD_RETRY_DELAY);
                retry.run(send, is_transient).await?;
            }
            on_progress(&UploadedFile {
                name: name.to_string(),
                received: at,
                total,
            });
            if at == total {
                return Ok(());
            }
        }
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes
        .chunks(ZEROS.len())
        .all(|block| block == &ZEROS[..block.len()])
}
