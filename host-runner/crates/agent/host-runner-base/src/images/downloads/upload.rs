//! Chunked upload of an image file, for files that the host cannot fetch or that only the user has.
//!
//! Two uploads under one name never mix. One that has lost the name to another is told apart by its ID. Within one
//! upload the file only grows and a repeated chunk must equal what is stored, which also separates clients without IDs.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use api::{ApiError, CHUNK_BYTES_MAX, ErrorCode, Mib, UploadChunk};
use tokio::sync::watch;

use super::io_api_error;
use crate::images::check_free_space;
use crate::images::digest::Sha256Hex;
use crate::sys::sparse;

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

/// The upload that owns a download's file.
#[derive(Debug)]
pub(super) struct UploadSession {
    /// Its last chunk.
    pub(super) chunk: UploadChunk,
    received_at: Instant,
    /// The digest of that chunk, if it has completed the file. The import then takes the file away.
    end: Option<Sha256Hex>,
}

impl UploadSession {
    pub(super) fn after(chunk: &UploadChunk, bytes: &[u8]) -> Self {
        let is_complete = chunk.at + bytes.len() as u64 == chunk.total;
        Self {
            chunk: chunk.clone(),
            received_at: Instant::now(),
            end: is_complete.then(|| Sha256Hex::compute(bytes)),
        }
    }
}

/// What a chunk does to the received file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChunkRole {
    /// It discards whatever has been received.
    Begins,
    Continues,
    /// It is sent again after it has completed the file.
    RepeatsEnd,
}

/// Decides whether a chunk belongs to the upload in progress, or may begin another.
pub(super) fn classify(
    chunk: &UploadChunk,
    bytes: &[u8],
    session: Option<&UploadSession>,
) -> Result<ChunkRole, ApiError> {
    let Some(UploadSession {
        chunk: last,
        received_at,
        end,
    }) = session
    else {
        let message = "the upload is no longer in progress; restart it from the beginning";
        return (chunk.at == 0)
            .then_some(ChunkRole::Begins)
            .ok_or_else(|| ApiError::new(ErrorCode::ConflictingSpec, message));
    };

    // If neither has an ID, the earlier client's next chunk could pass for one of the later.
    let can_tell_apart = chunk.upload != last.upload || received_at.elapsed() > STALL_TIMEOUT;
    if chunk.at == 0 && can_tell_apart {
        return Ok(ChunkRole::Begins);
    }

    let is_same_upload = chunk.upload == last.upload && chunk.total == last.total;
    match end {
        None if is_same_upload => Ok(ChunkRole::Continues),
        Some(end) if chunk == last && *end == Sha256Hex::compute(bytes) => Ok(ChunkRole::RepeatsEnd),
        _ => Err(other_upload_error()),
    }
}

fn other_upload_error() -> ApiError {
    let message =
        "another file is being uploaded under this name; choose another name, or cancel that upload";
    ApiError::new(ErrorCode::ConflictingSpec, message).with("why", "other_upload")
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

pub(super) fn check_chunk(chunk: &UploadChunk, bytes: &[u8]) -> Result<(), ApiError> {
    let end = chunk.at.saturating_add(bytes.len() as u64);
    if bytes.is_empty() || bytes.len() > CHUNK_BYTES_MAX || end > chunk.total {
        let max_mib = CHUNK_BYTES_MAX >> 20;
        let message =
            format!("a chunk must be between 1 byte and {max_mib} MiB long and must end within the file");
        return Err(ApiError::new(ErrorCode::MalformedRequest, message));
    }
    Ok(())
}

/// Writes a [checked](check_chunk) chunk at its offset. Chunks must arrive in order, but may be repeated.
///
/// Zeroes become holes, so that a raw disk can enter the store as it is.
pub(super) fn write_chunk(
    path: &Path,
    chunk: &UploadChunk,
    bytes: &[u8],
    role: ChunkRole,
) -> Result<UploadState, ApiError> {
    if role == ChunkRole::RepeatsEnd {
        return Ok(UploadState::Complete);
    }

    let end = chunk.at + bytes.len() as u64;
    let io_error = |err| io_api_error(path, err);
    let mut options = File::options();
    let opened = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(role == ChunkRole::Begins)
        .open(path);
    let file = opened.map_err(io_error)?;
    let received = file.metadata().map_err(io_error)?.len();
    if chunk.at > received {
        let message =
            format!("{received} bytes have been received; the next chunk must start at that offset or at 0");
        let error = ApiError::new(ErrorCode::ConflictingSpec, message);
        return Err(error.with("received_mib", Mib::floor_from_bytes(received)));
    }
    if role == ChunkRole::Begins {
        check_free_space(path, chunk.total).map_err(io_error)?;
    }

    let overlap = usize::try_from(received - chunk.at).map_or(bytes.len(), |stored| stored.min(bytes.len()));
    let (repeated, fresh) = bytes.split_at(overlap);
    let mut stored = vec![0; overlap];
    file.read_exact_at(&mut stored, chunk.at).map_err(io_error)?;
    if stored != repeated {
        return Err(other_upload_error());
    }

    sparse::write_data(&file, fresh, received).map_err(io_error)?;
    sparse::start_writeback(&file, received, fresh.len());
    file.set_len(end.max(received)).map_err(io_error)?;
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

    fn chunk(offset: u64, upload: Option<u128>) -> UploadChunk {
        UploadChunk {
            at: offset,
            total: 6,
            upload: upload.map(uuid::Uuid::from_u128),
            ..UploadChunk::default()
        }
    }

    /// Sends chunks as (upload, offset, bytes), and returns which were accepted and the file.
    fn receive(chunks: &[(Option<u128>, u64, &str)]) -> (Vec<bool>, String) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");

        let mut session = None;
        let mut accept = |&(upload, offset, bytes): &(Option<u128>, u64, &str)| {
            let chunk = chunk(offset, upload);
            check_chunk(&chunk, bytes.as_bytes())?;
            write_chunk(
                &file,
                &chunk,
                bytes.as_bytes(),
                classify(&chunk, bytes.as_bytes(), session.as_ref())?,
            )?;
            session = Some(UploadSession::after(&chunk, bytes.as_bytes()));
            Ok::<_, ApiError>(())
        };
        let accepted = chunks.iter().map(|chunk| accept(chunk).is_ok()).collect();
        (accepted, std::fs::read_to_string(&file).unwrap())
    }

    #[test]
    fn chunks_must_be_in_order_but_may_repeat() {
        let chunks = [(0, "ab"), (3, "d"), (0, "ab"), (1, "bcd"), (4, "efg"), (4, "ef")];
        let (accepted, file) = receive(&chunks.map(|(offset, bytes)| (None, offset, bytes)));

        assert_eq!(accepted, [true, false, true, true, false, true]);
        assert_eq!(file, "abcdef");
    }

    #[test]
    fn complete_upload_accepts_only_its_last_chunk_again() {
        let chunks = [
            (0, "aa"),
            (2, "aaaa"),
            (2, "aaaa"),
            (2, "bbbb"),
            (4, "aa"),
            (2, "aaaa"),
        ];
        let (accepted, file) = receive(&chunks.map(|(offset, bytes)| (None, offset, bytes)));

        assert_eq!(accepted, [true, true, true, false, false, true]);
        assert_eq!(file, "aaaaaa");
    }

    #[test]
    fn zeroes_take_no_space_but_count_as_received() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let zeroes = vec![0; 1 << 20];

        for (at, role) in [(0, ChunkRole::Begins), (1 << 20, ChunkRole::Continues)] {
            let chunk = UploadChunk {
                total: 2 << 20,
                ..chunk(at, None)
            };
            write_chunk(&file, &chunk, &zeroes, role).unwrap();
        }

        assert_eq!(file.metadata().unwrap().len(), 2 << 20);
        assert_eq!(crate::images::locations::data_bytes(&file), 0);
    }

    #[test]
    fn upload_that_was_taken_over_writes_nothing_more() {
        for (first, second) in [(Some(1), Some(2)), (None, Some(2)), (Some(1), None)] {
            let (accepted, file) = receive(&[
                (first, 0, "aa"),
                (second, 0, "bb"),
                (first, 2, "aaaa"),
                (second, 2, "bbbb"),
            ]);

            assert_eq!(accepted, [true, true, false, true]);
            assert_eq!(file, "bbbbbb");
        }
    }

    #[test]
    fn uploads_without_ids_part_where_their_files_differ() {
        let chunks = [(0, "00"), (0, "bb"), (0, "00"), (2, "aa"), (2, "bb"), (4, "aa")];
        let (accepted, file) = receive(&chunks.map(|(offset, bytes)| (None, offset, bytes)));

        assert_eq!(accepted, [true, false, true, true, false, true]);
        assert_eq!(file, "00aaaa");
    }
}
