//! Uploads a file of the client's computer as an image.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext, Retry};
use api::{ImageDownload, UploadChunk};
use bytes::Bytes;
use uuid::Uuid;

/// Large enough for throughput on a fast connection, and small enough not to time out on a slow one.
const CHUNK_BYTES: u64 = 2 << 20;
/// For a chunk whose connection fails. The host accepts a chunk twice.
const CHUNK_RETRY: Retry = Retry::attempts(10, Duration::from_secs(1));

/// Why an upload has failed.
#[derive(Debug)]
pub enum UploadError {
    /// The file cannot be read.
    File(io::Error),
    /// The host has refused the file, or is out of reach.
    Host(ClientError),
}

/// Returns the size of a file that can be uploaded.
pub async fn check_file(path: &Path) -> io::Result<u64> {
    // Before the file is opened, which would block on a FIFO.
    let metadata = tokio::fs::metadata(path).await?;

    if !metadata.is_file() || metadata.len() == 0 {
        return Err(io::Error::other("it is empty or not a regular file"));
    }
    Ok(metadata.len())
}

/// Sends a file in chunks, and returns the state of the import after the last one.
///
/// `connect` returns the current connection to the host. `description` is what each chunk says about the image.
/// `on_progress` gets the percentage that the host has.
pub async fn upload_image<C: Future<Output = Result<Client, ClientError>>>(
    connect: impl Fn() -> C,
    context: &RequestContext,
    path: &Path,
    image: &str,
    description: UploadChunk,
    mut on_progress: impl FnMut(u8),
) -> Result<ImageDownload, UploadError> {
    let mut chunk = UploadChunk {
        at: 0,
        total: check_file(path).await.map_err(UploadError::File)?,
        upload: Some(Uuid::now_v7()),
        ..description
    };
    let file = tokio::fs::File::open(path).await.map_err(UploadError::File)?;
    let file = Arc::new(file.into_std().await);
    let mut next = read_chunk(&file, chunk.total).await;

    loop {
        let bytes = next.map_err(UploadError::File)?;
        let end = chunk.at + bytes.len() as u64;

        let send = || async {
            let client = connect().await?;
            client
                .upload_image_chunk(context, image, &chunk, bytes.clone())
                .await
        };
        let sent;
        (next, sent) = futures::join!(
            read_chunk(&file, chunk.total - end),
            CHUNK_RETRY.run(send, ClientError::is_connection_error)
        );
        let state = sent.map_err(UploadError::Host)?;

        chunk.at = end;
        on_progress(u8::try_from(chunk.at * 100 / chunk.total).unwrap_or(100));
        if chunk.at == chunk.total {
            return Ok(state);
        }
    }
}

/// Reads the next chunk of a file that has `remaining` bytes left.
async fn read_chunk(file: &Arc<File>, remaining: u64) -> io::Result<Bytes> {
    let file = Arc::clone(file);
    let length = CHUNK_BYTES.min(remaining);

    let read = move || {
        let mut bytes = Vec::with_capacity(length.try_into().unwrap_or_default());
        if (file.as_ref().take(length).read_to_end(&mut bytes)? as u64) < length {
            return Err(io::Error::other("it was truncated during the upload"));
        }
        Ok(bytes.into())
    };
    tokio::task::spawn_blocking(read).await?
}
