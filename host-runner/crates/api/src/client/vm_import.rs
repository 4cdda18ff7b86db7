//! Client methods for importing VMs.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use uuid::Uuid;

use super::http::ApiCall;
use super::{
    Client, ClientError, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, Retry, TRANSFER_TIMEOUT, build_call,
    get, percent_encode,
};
use crate::{
    ApiError, ErrorCode, ImportChunk, ImportKey, ImportSource, SourceVm, StartImport, Task, UploadedFile,
};

/// A scan logs in to another server and runs its management tools.
const SCAN_TIMEOUT: Duration = Duration::from_secs(180);
/// Small enough to be sent within [`TRANSFER_TIMEOUT`] at 1 Mbit/s.
const UPLOAD_CHUNK_BYTES: u64 = 4 << 20;
const UPLOAD_ATTEMPTS: u32 = 5;
const UPLOAD_RETRY_DELAY: Duration = Duration::from_secs(2);

impl Client {
    /// Lists the VMs of a source without changing it: `POST /v1/imports/scan`.
    ///
    /// # Errors
    /// Fails with [`HostKeyUnknown`](ErrorCode::HostKeyUnknown) or
    /// [`HostKeyChanged`](ErrorCode::HostKeyChanged) until the request has the server's fingerprint, and with
    /// [`NoSuchEndpoint`](ErrorCode::NoSuchEndpoint) if the agent cannot import VMs.
    pub async fn scan_import_source(
        &self,
        context: &RequestContext,
        source: &ImportSource,
    ) -> Result<Vec<SourceVm>, ClientError> {
        let path = "/v1/imports/scan".into();
        let call = ApiCall {
            timeout: SCAN_TIMEOUT,
            response_bytes_max: LIST_BYTES_MAX,
            ..build_call("list the VMs of a source", Method::POST, path, Some(source))?
        };
        self.call_json(context, call).await
    }

    /// Returns the key with which the host logs in to sources: `GET /v1/imports/key`.
    pub async fn import_key(&self, context: &RequestContext) -> Result<ImportKey, ClientError> {
        let call = get("get the import key", "/v1/imports/key".into(), ITEM_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Starts or resumes importing a VM as the instance `id`, and returns the task: `PUT /v1/imports/{id}`.
    ///
    /// # Errors
    /// Fails like [`scan_import_source`](Self::scan_import_source) and [`create`](Self::create), and with
    /// [`ImportFailed`](ErrorCode::ImportFailed) if something prevents the import.
    pub async fn start_import(
        &self,
        context: &RequestContext,
        id: Uuid,
        request: &StartImport,
    ) -> Result<Task, ClientError> {
        let path = format!("/v1/imports/{id}");
        let call = ApiCall {
            timeout: SCAN_TIMEOUT,
            ..build_call("import a VM", Method::PUT, path, Some(request))?
        };
        self.call_json(context, call).await
    }

    /// Lists the files of an upload: `GET /v1/imports/uploads/{upload}`. An unknown upload has none.
    pub async fn uploaded_files(
        &self,
        context: &RequestContext,
        upload: Uuid,
    ) -> Result<Vec<UploadedFile>, ClientError> {
        let path = format!("/v1/imports/uploads/{upload}");
        self.call_json(context, get("list uploaded files", path, ITEM_BYTES_MAX))
            .await
    }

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
        let (name, ImportChunk { at, total }) = (percent_encode(name), chunk);
        let path = format!("/v1/imports/uploads/{upload}/{name}?at={at}&total={total}");
        let content_type = HeaderValue::from_static("application/octet-stream");
        let call = ApiCall {
            method: Method::POST,
            body: bytes,
            headers: vec![(CONTENT_TYPE, content_type)],
            timeout: TRANSFER_TIMEOUT,
            ..get("upload a file", path, ITEM_BYTES_MAX)
        };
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

    /// Deletes an upload: `DELETE /v1/imports/uploads/{upload}`. Files that an import is reading are deleted
    /// when it ends.
    pub async fn delete_upload(&self, context: &RequestContext, upload: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/imports/uploads/{upload}");
        let call = build_call("delete an upload", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes
        .chunks(ZEROS.len())
        .all(|block| block == &ZEROS[..block.len()])
}
