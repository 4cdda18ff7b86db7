//! Client methods for browsing a backup and saving its files.

use std::io::{self, SeekFrom};
use std::path::PathBuf;

use bytes::Bytes;
use tokio::fs;
use tokio::io::{AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::time::Instant;
use uuid::Uuid;

use super::call::ApiCall;
use super::vm_export::{STEP_DURATION, is_transient, local_error, retry};
use super::{Client, ClientError, RequestContext};
use crate::{ApiError, BackupDownload, BackupListing, BackupListingQuery, BackupSaveProgress, operations};

/// Highest number that is appended to a file name that is taken.
const NAME_SUFFIX_MAX: u32 = 1000;

impl Client {
    /// Returns a page of a directory: `GET /v1/backup-sessions/{id}/entries`.
    pub async fn list_backup_directory(
        &self,
        context: &RequestContext,
        session: Uuid,
        query: &BackupListingQuery,
    ) -> Result<BackupListing, ClientError> {
        let call = ApiCall::new(
            &operations::LIST_BACKUP_DIRECTORY,
            "list a folder of a backup",
            &[&session],
        )
        .with_query("volume", Some(&query.volume))
        .with_query("path", Some(&query.path))
        .with_query("offset", Some(query.offset));
        self.call_json(context, call).await
    }

    /// Returns the chunk of a download that starts at byte `at`, which is empty at the end:
    /// `GET /v1/backup-sessions/{id}/downloads/{download}`. Retries after a timeout or a broken connection.
    pub async fn backup_chunk(
        &self,
        context: &RequestContext,
        session: Uuid,
        download: &BackupDownload,
        at: u64,
    ) -> Result<Bytes, ClientError> {
        let operation = "download from a backup";
        let fetch = || {
            let call = ApiCall::new(
                &operations::READ_BACKUP_CHUNK,
                operation,
                &[&session, &download.id],
            );
            self.http.call(context, call.with_query("at", Some(at)))
        };
        let bytes = retry().run(fetch, is_transient).await?;
        let remaining = download.size_bytes.map(|size| size.saturating_sub(at));
        if remaining.is_some_and(|remaining| !(remaining.min(1)..=remaining).contains(&(bytes.len() as u64)))
        {
            return Err(ClientError::BadAnswer {
                operation,
                reason: "the file has another size than announced".to_owned(),
            });
        }
        Ok(bytes)
    }
}

/// A download from a backup, and the local folder that it is saved to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSave {
    /// Session ID.
    pub session: Uuid,
    /// The download, as the host returned it.
    pub download: BackupDownload,
    /// The local folder.
    pub folder: PathBuf,
}

impl BackupSave {
    /// Downloads for about a second. Repeat it until the result has a path. The file appears in the folder only once
    /// it is complete, and never replaces another.
    pub async fn step(
        &self,
        client: &Client,
        context: &RequestContext,
    ) -> Result<BackupSaveProgress, ApiError> {
        let partial = self.partial_path();
        let (mut file, mut received_bytes) = self.open_partial().await.map_err(local_error(&self.folder))?;
        let deadline = Instant::now() + STEP_DURATION;
        while Instant::now() < deadline {
            let bytes = client
                .backup_chunk(context, self.session, &self.download, received_bytes)
                .await?;
            if bytes.is_empty() {
                file.sync_all().await.map_err(local_error(&partial))?;
                drop(file);
                let path = self.publish().await.map_err(local_error(&self.folder))?;
                return Ok(BackupSaveProgress {
                    received_bytes,
                    path: Some(path.display().to_string()),
                });
            }
            append_sparse(&mut file, &bytes, received_bytes)
                .await
                .map_err(local_error(&partial))?;
            received_bytes += bytes.len() as u64;
        }
        Ok(BackupSaveProgress {
            received_bytes,
            path: None,
        })
    }

    /// Deletes the unfinished local file, and ends the download on the host.
    pub async fn discard(&self, client: &Client, context: &RequestContext) -> Result<(), ApiError> {
        let removed = fs::remove_file(self.partial_path()).await;
        client
            .end_backup_download(context, self.session, self.download.id)
            .await?;
        match removed {
            Err(err) if err.kind() != io::ErrorKind::NotFound => Err(local_error(&self.partial_path())(err)),
            _ => Ok(()),
        }
    }

    fn partial_path(&self) -> PathBuf {
        self.folder.join(format!("download-{}.part", self.download.id))
    }

    async fn open_partial(&self) -> io::Result<(fs::File, u64)> {
        fs::create_dir_all(&self.folder).await?;
        let mut options = fs::OpenOptions::new();
        options.write(true).create(true).truncate(false);
        // The file may contain the guest's secrets.
        #[cfg(unix)]
        options.mode(0o600);
        let file = options.open(self.partial_path()).await?;
        let length = file.metadata().await?.len();
        Ok((file, length))
    }

    /// Gives the complete file the first free name among `a.txt`, `a (2).txt` and so on.
    async fn publish(&self) -> io::Result<PathBuf> {
        let name = self.download.local_name();
        for number in 1..=NAME_SUFFIX_MAX {
            let path = self.folder.join(numbered_name(&name, number));
            // Creating the file claims the name, which a rename alone would take from its owner.
            match fs::File::create_new(&path).await.map(drop) {
                Ok(()) => return fs::rename(self.partial_path(), &path).await.map(|()| path),
                Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {}
                Err(err) => return Err(err),
            }
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }
}

fn numbered_name(name: &str, number: u32) -> String {
    match name.rsplit_once('.') {
        _ if number == 1 => name.to_owned(),
        Some((stem, extension)) if !stem.is_empty() => format!("{stem} ({number}).{extension}"),
        _ => format!("{name} ({number})"),
    }
}

/// Appends to a file of `length` bytes, leaving a hole for a chunk of zeroes.
async fn append_sparse(file: &mut fs::File, bytes: &[u8], length: u64) -> io::Result<()> {
    if bytes.iter().all(|byte| *byte == 0) {
        return file.set_len(length + bytes.len() as u64).await;
    }
    file.seek(SeekFrom::Start(length)).await?;
    file.write_all(bytes).await?;
    file.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn saved_file_keeps_holes_and_replaces_nothing() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.txt"), "mine").unwrap();
        let save = BackupSave {
            session: Uuid::nil(),
            download: BackupDownload {
                id: Uuid::nil(),
                name: "a.txt".to_owned(),
                size_bytes: None,
            },
            folder: dir.path().to_owned(),
        };
        for chunk in [b"ab", b"\0\0", b"cd", b"\0\0"] {
            let (mut file, length) = save.open_partial().await.unwrap();
            append_sparse(&mut file, chunk, length).await.unwrap();
        }
        let path = save.publish().await.unwrap();
        assert_eq!(path, dir.path().join("a (2).txt"));
        assert_eq!(std::fs::read(path).unwrap(), b"ab\0\0cd\0\0");
        assert_eq!(std::fs::read(dir.path().join("a.txt")).unwrap(), b"mine");
    }
}
