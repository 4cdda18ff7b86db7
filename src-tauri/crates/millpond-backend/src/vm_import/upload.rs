//! Uploads VM files from this computer to a host.
//!
//! The UI repeats a short step until the upload is complete. Each step asks the host how much it has, so the
//! backend keeps no progress: stopping pauses the upload, and the next step resumes it, even after a restart.

use std::io::{self, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use api::client::{Client, RequestContext};
use api::{CHECKPOINT_REFUSAL, ImportChunk, Mib, is_checkpoint_of};
use sha2::{Digest as _, Sha256};
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio::time::Instant;
use uuid::Uuid;

use super::local_files::FILES_MAX;
use crate::app::App;
use crate::contract::ImportUpload;
use crate::error::AppError;
use crate::user_path::expand_tilde;

/// Large enough for throughput on a fast connection, and small enough not to time out on a slow one.
const CHUNK_BYTES: usize = 2 << 20;
/// Time after which a step starts no further chunk, so that the UI can show progress or stop.
const STEP_DURATION: Duration = Duration::from_secs(1);
/// Attempts per step if the connection fails.
const STEP_ATTEMPTS_MAX: u32 = 5;
/// Time for which a retry waits for the host to reconnect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

struct LocalFile {
    name: String,
    path: PathBuf,
    size: u64,
    modified: Option<SystemTime>,
}

/// Sends the next part of the named files in `folder`.
pub(crate) async fn step(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    folder: &str,
    names: &[String],
) -> Result<ImportUpload, AppError> {
    let mut client = app.hosts().client(host)?;
    let files = inspect(&expand_tilde(folder), names).await?;
    let mut attempts = 0;
    loop {
        attempts += 1;
        match send_some(app, context, host, &client, &files).await {
            Err(AppError::Agent { err, .. }) if err.is_connection_error() && attempts < STEP_ATTEMPTS_MAX => {
                tracing::info!(%host, attempts, error = %err, "retrying upload of VM files");
                client = app.hosts().client_within(host, RECONNECT_TIMEOUT).await?;
            }
            result => return result,
        }
    }
}

/// Deletes an upload from the host.
pub(crate) async fn discard(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    upload: Uuid,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let _turn = app.import_upload_turn().0.acquire().await;
    let result = client.delete_upload(context, upload).await;
    result.map_err(|err| app.agent_error(host, err))
}

async fn inspect(folder: &Path, names: &[String]) -> Result<Vec<LocalFile>, AppError> {
    let count = u32::try_from(names.len()).unwrap_or(u32::MAX);
    AppError::check_range("files", count, 1, FILES_MAX)?;
    let mut files = Vec::with_capacity(names.len());
    for name in names {
        if Path::new(name)
            .file_name()
            .is_none_or(|last| last != name.as_str())
        {
            return Err(AppError::InvalidText {
                field: "files",
                rule: "must be file names without a folder",
            });
        }
        let path = folder.join(name);
        let read_error = |err| AppError::file("read", &path, err);
        let metadata = tokio::fs::metadata(&path).await.map_err(read_error)?;
        if !metadata.is_file() {
            return Err(read_error(io::Error::other("not a regular file")));
        }
        files.push(LocalFile {
            name: name.clone(),
            size: metadata.len(),
            modified: metadata.modified().ok(),
            path,
        });
    }
    check_no_checkpoints(folder, names).await?;
    Ok(files)
}

/// Refuses a Hyper-V disk that has a checkpoint, which the host cannot see because it stays on this computer.
async fn check_no_checkpoints(folder: &Path, names: &[String]) -> Result<(), AppError> {
    let read_error = |err| AppError::file("read", folder, err);
    let mut entries = tokio::fs::read_dir(folder).await.map_err(read_error)?;
    while let Some(entry) = entries.next_entry().await.map_err(read_error)? {
        let other = entry.file_name().to_string_lossy().into_owned();
        if let Some(disk) = names.iter().find(|disk| is_checkpoint_of(&other, disk)) {
            return Err(AppError::file(
                "upload",
                folder.join(disk),
                io::Error::other(CHECKPOINT_REFUSAL),
            ));
        }
    }
    Ok(())
}

/// Derives the upload's ID from the files, so that unchanged files resume and changed ones start afresh.
fn upload_id(files: &[LocalFile]) -> Uuid {
    let mut hash = Sha256::new();
    for file in files {
        let modified = file
            .modified
            .and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok());
        hash.update(file.path.as_os_str().as_encoded_bytes());
        hash.update([0]);
        hash.update(file.size.to_le_bytes());
        hash.update(modified.unwrap_or_default().as_nanos().to_le_bytes());
    }
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash.finalize()[..16]);
    uuid::Builder::from_custom_bytes(bytes).into_uuid()
}

async fn send_some(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    client: &Client,
    files: &[LocalFile],
) -> Result<ImportUpload, AppError> {
    let agent_error = |err| app.agent_error(host, err);
    let id = upload_id(files);
    let _turn = app.import_upload_turn().0.acquire().await;
    let uploaded = client.uploaded_files(context, id).await.map_err(agent_error)?;
    let deadline = Instant::now() + STEP_DURATION;
    let zeros = vec![0; CHUNK_BYTES];
    let (mut sent, mut total, mut is_due) = (0, 0, false);
    for file in files {
        let known = uploaded.iter().find(|known| known.name == file.name);
        let mut chunk = ImportChunk {
            at: known.map_or(0, |known| known.received.min(file.size)),
            total: file.size,
        };
        while chunk.at < chunk.total && !is_due {
            let length = (CHUNK_BYTES as u64).min(chunk.total - chunk.at);
            let read = read_chunk(&file.path, chunk.at, length).await;
            let bytes = read.map_err(|err| AppError::file("read", &file.path, err))?;
            // The host fills gaps with zeros. It learns the position only from a chunk, so the last one of a
            // file or of a step is always sent.
            is_due = Instant::now() >= deadline;
            if is_due || chunk.at + length == chunk.total || bytes != zeros {
                client
                    .upload_import_chunk(context, id, &file.name, chunk, bytes.into())
                    .await
                    .map_err(agent_error)?;
            }
            chunk.at += length;
        }
        sent += chunk.at;
        total += chunk.total;
    }
    Ok(ImportUpload {
        id,
        sent_mib: Mib::floor_from_bytes(sent),
        total_mib: Mib::ceil_from_bytes(total),
        is_complete: sent == total,
    })
}

async fn read_chunk(path: &Path, at: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path).await?;
    file.seek(SeekFrom::Start(at)).await?;
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    file.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn disk_with_a_checkpoint_is_refused() {
        let (folder, names) = (tempfile::tempdir().unwrap(), ["dc.vhdx".to_owned()]);
        std::fs::write(folder.path().join("dc.vhdx"), "").unwrap();
        assert!(inspect(folder.path(), &names).await.is_ok());
        std::fs::write(
            folder
                .path()
                .join("dc_0A1B2C3D-0000-4000-8000-0123456789AB.avhdx"),
            "",
        )
        .unwrap();
        let error = inspect(folder.path(), &names).await.err().unwrap().to_api();
        assert!(error.message.contains("has a checkpoint"), "{error}");
    }
}
