//! Chunked upload of an image file, for files that the host cannot fetch or that only the user has.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use api::{ApiError, CHUNK_BYTES_MAX, ErrorCode, Mib, UploadChunk};
use tokio::sync::watch;

use super::io_api_error;
use crate::images::check_free_space;

/// An upload is abandoned if no chunk arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Stands in for a server's address in errors about an uploaded file.
pub(super) const UPLOADER: &str = "the uploader";

/// Progress of an upload.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) enum UploadState {
    #[default]
    NotStarted,
    /// Number of bytes received so far.
    InProgress(u64),
    Complete,
}

/// Waits until the first chunk has arrived.
pub(super) async fn wait_for_start(upload: &mut watch::Receiver<UploadState>) {
    if upload
        .wait_for(|upload| *upload != UploadState::NotStarted)
        .await
        .is_err()
    {
        // The sender is gone, so no upload can start.
        std::future::pending::<()>().await;
    }
}

/// Waits until the upload is complete. Returns `false` if it stalls.
pub(super) async fn wait_for_completion(upload: &mut watch::Receiver<UploadState>) -> bool {
    loop {
        if *upload.borrow_and_update() == UploadState::Complete {
            return true;
        }
        if !matches!(
            tokio::time::timeout(STALL_TIMEOUT, upload.changed()).await,
            Ok(Ok(()))
        ) {
            return false;
        }
    }
}

/// Writes a chunk at its offset. Chunks must arrive in order, but may be repeated; a chunk at offset 0
/// restarts the upload.
pub(super) fn write_chunk(path: &Path, chunk: &UploadChunk, bytes: &[u8]) -> Result<UploadState, ApiError> {
    let end = chunk.at.saturating_add(bytes.len() as u64);
    let malformed = |message| ApiError::new(ErrorCode::MalformedRequest, message);
    if bytes.is_empty() || bytes.len() > CHUNK_BYTES_MAX || end > chunk.total {
        let max_mib = CHUNK_BYTES_MAX >> 20;
        return Err(malformed(format!(
            "a chunk must be between 1 byte and {max_mib} MiB long and must end within the file"
        )));
    }
    let io_error = |err| io_api_error(path, err);
    let mut options = File::options();
    let opened = options
        .write(true)
        .create(true)
        .truncate(chunk.at == 0)
        .open(path);
    let file = opened.map_err(io_error)?;
    let received = file.metadata().map_err(io_error)?.len();
    if chunk.at > received {
        let message =
            format!("{received} bytes have been received; the next chunk must start at that offset or at 0");
        let error = ApiError::new(ErrorCode::ConflictingSpec, message);
        return Err(error.with("received_mib", Mib::floor_from_bytes(received)));
    }
    if chunk.at == 0 {
        check_free_space(path, chunk.total).map_err(io_error)?;
    }
    file.write_all_at(bytes, chunk.at).map_err(io_error)?;
    Ok(if end == chunk.total {
        UploadState::Complete
    } else {
        UploadState::InProgress(end)
    })
}

/// Returns the error for an uploaded file that does not have the digest that the uploader supplied.
pub(super) fn checksum_error(expected: &str, actual: &str) -> ApiError {
    let message = format!(
        "the upload was rejected because of a checksum mismatch: expected {expected}, got {actual}; check the \
         file and its checksum, then upload it again"
    );
    ApiError::new(ErrorCode::DownloadFailed, message)
        .with("address", UPLOADER)
        .with("why", "upload_checksum")
}

/// Returns the error for an upload that has stalled.
pub(super) fn incomplete_error() -> ApiError {
    let message = "the upload is incomplete; upload the file again";
    ApiError::new(ErrorCode::DownloadFailed, message).with("why", "upload_incomplete")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(offset: u64) -> UploadChunk {
        UploadChunk {
            at: offset,
            total: 6,
            digest: None,
            title: None,
        }
    }

    #[test]
    fn chunks_must_be_in_order_but_may_repeat() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let write = |offset, bytes: &str| write_chunk(&file, &chunk(offset), bytes.as_bytes());
        assert_eq!(write(0, "ab"), Ok(UploadState::InProgress(2)));
        assert_eq!(write(3, "d").unwrap_err().code, ErrorCode::ConflictingSpec);
        assert_eq!(write(0, "AB"), Ok(UploadState::InProgress(2)));
        assert_eq!(write(2, "cd"), Ok(UploadState::InProgress(4)));
        assert_eq!(write(2, "CD"), Ok(UploadState::InProgress(4)));
        assert_eq!(write(4, "efg").unwrap_err().code, ErrorCode::MalformedRequest);
        assert_eq!(write(4, "ef"), Ok(UploadState::Complete));
        assert_eq!(std::fs::read(&file).unwrap(), b"ABCDef");
    }
}
