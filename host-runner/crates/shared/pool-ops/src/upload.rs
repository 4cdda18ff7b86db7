//! Uploads a file of the client's computer as an image.

use std::io;
use std::path::Path;
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext, Retry};
use api::{ImageDownload, UploadChunk};
use tokio::io::AsyncReadExt as _;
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
    let mut file = tokio::fs::File::open(path).await.map_err(UploadError::File)?;

    loop {
        let length = CHUNK_BYTES.min(chunk.total - chunk.at);
        let mut bytes = Vec::new();
        let read = (&mut file).take(length).read_to_end(&mut bytes).await;
        if (read.map_err(UploadError::File)? as u64) < length {
            return Err(UploadError::File(io::Error::other(
                "it was truncated during the upload",
            )));
        }

        let send = || async {
            let client = connect().await?;
            client
                .upload_image_chunk(context, image, &chunk, bytes.clone().into())
                .await
        };
        let sent = CHUNK_RETRY.run(send, ClientError::is_connection_error).await;
        let state = sent.map_err(UploadError::Host)?;

        chunk.at += length;
        on_progress(u8::try_from(chunk.at * 100 / chunk.total).unwrap_or(100));
        if chunk.at == chunk.total {
            return Ok(state);
        }
    }
}
