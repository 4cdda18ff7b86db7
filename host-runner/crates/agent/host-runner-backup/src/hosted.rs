//! Storage for the backup repositories of other hosts, behind restic's REST protocol. Source: restic's
//! manual, "REST backend", version 2.
//!
//! ```text
//! STATE/backups-held/millpond-backups/HOST/             same layout as any target directory
//!                                          arriving/    uploads in progress
//! ```
//!
//! A host can do everything that restic does in its own repository, and in those whose password it has.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::{ApiError, ErrorCode, HostedRepository, Mib};
use axum::body::{Body, Bytes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use sha2::{Digest as _, Sha256};
use tempfile::TempPath;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;
use uuid::Uuid;

use super::proxy::hash_read_token;
use super::quarantine::move_to_quarantine;
use super::rest_protocol::{FILE_KINDS, ResticFile};
use super::target::{CLUSTER_METADATA_FILE, OWNER_FILE, PASSWORD_FILE, RepositoryOwner};
use crate::BACKUPS_DIR;
use crate::host::{fs_usage, hex};
use crate::sys::blocking::{BlockingTaskError, spawn_blocking_thread};
use crate::sys::fs::{
    FileError, create_private_dir, file_error, remove_dir_if_exists, remove_file_if_exists, sync_dir,
    write_atomic,
};

/// Subdirectory of the state directory.
const HOSTED_DIR: &str = "backups-held";
/// Staging directory for incomplete uploads.
const UPLOADS_DIR: &str = "arriving";
/// Disk space reserved for this host's own instances.
const RESERVED_SPACE: Mib = Mib(8 * 1024);
/// How long an upload may go without delivering data.
const UPLOAD_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of chunks of a file listing that are buffered ahead of the reader.
const LISTING_BUFFER_CHUNKS: usize = 2;

/// Why an operation on a hosted repository failed.
#[derive(Debug, thiserror::Error)]
pub enum HostedRepositoryError {
    #[error("the file exceeds the limit of {max} bytes")]
    TooLarge { max: u64 },
    #[error("not enough disk space: {RESERVED_SPACE} is reserved for this host's own instances")]
    InsufficientSpace,
    #[error("the upload was interrupted or corrupted")]
    BadUpload,
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    BlockingTask(#[from] BlockingTaskError),
}

impl HostedRepositoryError {
    pub fn to_api(&self) -> ApiError {
        let code = match self {
            Self::TooLarge { .. } => ErrorCode::BodyTooLarge,
            Self::InsufficientSpace => ErrorCode::DiskFull,
            Self::BadUpload => ErrorCode::MalformedRequest,
            Self::File(error) => return error.to_api(),
            Self::BlockingTask(_) => ErrorCode::Internal,
        };
        ApiError::new(code, self.to_string())
    }
}

/// A byte range of a file, as a response body.
#[derive(Debug)]
pub struct FileRange {
    /// Size of the entire file.
    pub total: u64,
    pub range: Range<u64>,
    pub content: Body,
}

/// The repositories that this host stores for other hosts.
#[derive(Debug, Clone)]
pub struct HostedRepositories {
    root: PathBuf,
}

impl HostedRepositories {
    /// Opens the store and removes uploads that the previous agent left incomplete.
    pub fn open(state_dir: &Path) -> Self {
        let store = Self {
            root: state_dir.join(HOSTED_DIR),
        };
        for owner in store.owners() {
            if let Err(error) = remove_dir_if_exists(&store.owner_dir(owner).join(UPLOADS_DIR)) {
                tracing::warn!(%error, "cannot remove incomplete uploads");
            }
        }
        store
    }

    /// Returns the root of the store, which has the layout of a target directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    fn owner_dir(&self, owner: Uuid) -> PathBuf {
        self.root.join(BACKUPS_DIR).join(owner.to_string())
    }

    fn owners(&self) -> Vec<Uuid> {
        let entries = fs::read_dir(self.root.join(BACKUPS_DIR))
            .into_iter()
            .flatten()
            .flatten();
        let ids = entries.filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok());
        ids.collect()
    }

    /// Lists the hosted repositories, each with its owner file and encrypted password.
    pub fn list(&self) -> Vec<HostedRepository> {
        let describe = |owner| {
            let dir = self.owner_dir(owner);
            let metadata = |name: &str| {
                fs::read(dir.join(name))
                    .ok()
                    .map(|metadata| STANDARD.encode(metadata))
            };
            HostedRepository {
                machine: owner,
                has_begun: dir.join("repository/config").exists(),
                owner: metadata(OWNER_FILE),
                password: metadata(PASSWORD_FILE),
            }
        };
        self.owners().into_iter().map(describe).collect()
    }

    /// Returns whether a repository has a file.
    pub(super) async fn contains(&self, owner: Uuid, file: &ResticFile) -> bool {
        let path = self.owner_dir(owner).join("repository").join(&file.path);
        tokio::fs::try_exists(path).await.unwrap_or(false)
    }

    /// Reads the encrypted cluster metadata that host `owner` stored next to its repository.
    pub fn read_cluster_metadata(&self, owner: Uuid) -> Option<Vec<u8>> {
        fs::read(self.owner_dir(owner).join(CLUSTER_METADATA_FILE)).ok()
    }

    /// Stores a metadata file next to a host's repository. Returns `None` if `name` is not one of the known
    /// files.
    pub fn write_metadata_file(
        &self,
        owner: Uuid,
        name: &str,
        content: &[u8],
    ) -> Option<Result<(), HostedRepositoryError>> {
        let name = [OWNER_FILE, PASSWORD_FILE, CLUSTER_METADATA_FILE]
            .into_iter()
            .find(|known| *known == name)?;
        let write = || {
            self.ensure_free_space(content.len() as u64)?;
            let dir = self.owner_dir(owner);
            create_private_dir(&dir)?;
            write_atomic(&dir.join(name), content)?;
            Ok(())
        };
        Some(write())
    }

    /// Returns whether `token` is the repository's [read token](super::proxy::read_token), which proves that
    /// the caller knows its password.
    pub async fn is_valid_read_token(&self, owner: Uuid, token: &str) -> bool {
        let text = tokio::fs::read(self.owner_dir(owner).join(OWNER_FILE)).await;
        let owner = text
            .ok()
            .and_then(|text| serde_json::from_slice::<RepositoryOwner>(&text).ok());
        owner.is_some_and(|owner| {
            !owner.read_token_hash.is_empty() && owner.read_token_hash == hash_read_token(token)
        })
    }

    fn ensure_free_space(&self, bytes: u64) -> Result<(), HostedRepositoryError> {
        let state_dir = self.root.parent().unwrap_or(&self.root);
        let free = fs_usage(state_dir).map_or(Mib::ZERO, |disk| disk.available);
        if free < RESERVED_SPACE.saturating_add(Mib::ceil_from_bytes(bytes)) {
            return Err(HostedRepositoryError::InsufficientSpace);
        }
        Ok(())
    }

    /// Creates the directories of an empty repository. Existing ones are left unchanged.
    pub async fn init(&self, owner: Uuid) -> Result<(), HostedRepositoryError> {
        let repository = self.owner_dir(owner).join("repository");
        let created = spawn_blocking_thread(move || {
            FILE_KINDS
                .iter()
                .try_for_each(|kind| create_private_dir(&repository.join(kind)))
        });
        Ok(created.await??)
    }

    /// Streams the names and sizes of all files of one kind as JSON, without buffering the listing of a large
    /// repository.
    pub fn list_files(&self, owner: Uuid, kind: &'static str) -> Body {
        let (sender, receiver) = mpsc::channel::<io::Result<Bytes>>(LISTING_BUFFER_CHUNKS);
        let dir = self.owner_dir(owner).join("repository").join(kind);
        drop(spawn_blocking_thread(move || {
            let mut dirs = vec![dir];
            let mut separator = "[";
            while let Some(dir) = dirs.pop() {
                let mut text = String::new();
                for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
                    let Ok(metadata) = entry.metadata() else { continue };
                    if metadata.is_dir() {
                        dirs.push(entry.path());
                        continue;
                    }
                    let name = entry.file_name();
                    let file = serde_json::json!({"name": name.to_string_lossy(), "size": metadata.len()});
                    text.extend([separator, &file.to_string()]);
                    separator = ",";
                }
                if !text.is_empty() && sender.blocking_send(Ok(text.into())).is_err() {
                    return;
                }
            }
            let end = if separator == "[" { "[]" } else { "]" };
            // The client may have disconnected.
            let _sent = sender.blocking_send(Ok(end.into()));
        }));
        Body::from_stream(ReceiverStream::new(receiver))
    }

    /// Reads `length` bytes of a file starting at `offset`, or the rest of it. Returns `None` if the file
    /// does not exist.
    pub async fn read(
        &self,
        owner: Uuid,
        file: &ResticFile,
        offset: u64,
        length: Option<u64>,
    ) -> Result<Option<FileRange>, HostedRepositoryError> {
        let path = self.owner_dir(owner).join("repository").join(&file.path);
        let mut handle = match File::open(&path).await {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            handle => handle.map_err(file_error("open", &path))?,
        };
        let total = handle
            .metadata()
            .await
            .map_err(file_error("read the size of", &path))?
            .len();
        let offset = offset.min(total);
        let end = length.map_or(total, |length| offset.saturating_add(length).min(total));
        handle
            .seek(io::SeekFrom::Start(offset))
            .await
            .map_err(file_error("read", &path))?;
        Ok(Some(FileRange {
            total,
            range: offset..end,
            content: Body::from_stream(ReaderStream::new(handle.take(end - offset))),
        }))
    }

    /// Stores an uploaded file atomically.
    ///
    /// # Errors
    /// Fails if disk space is low, the file is too large, or its SHA-256 does not match its name.
    pub async fn write(
        &self,
        owner: Uuid,
        file: &ResticFile,
        body: Body,
    ) -> Result<(), HostedRepositoryError> {
        let dir = self.owner_dir(owner);
        let (uploads_dir, path) = (dir.join(UPLOADS_DIR), dir.join("repository").join(&file.path));
        let store = self.clone();
        let bytes_max = file.bytes_max;
        let staging = spawn_blocking_thread(move || {
            store.ensure_free_space(bytes_max)?;
            create_private_dir(&uploads_dir)?;
            let staged = tempfile::NamedTempFile::new_in(&uploads_dir)
                .map_err(file_error("create a file in", &uploads_dir))?;
            Ok::<_, HostedRepositoryError>(staged.into_parts())
        });
        let (staged, temp_path): (fs::File, TempPath) = staging.await??;
        let digest = receive(File::from_std(staged), &temp_path, body, bytes_max).await?;
        if file.digest.as_ref().is_some_and(|expected| *expected != digest) {
            return Err(HostedRepositoryError::BadUpload);
        }
        let persisted = spawn_blocking_thread(move || {
            let parent = path.parent().unwrap_or(&path);
            create_private_dir(parent)?;
            temp_path
                .persist(&path)
                .map_err(|error| file_error("rename an upload to", &path)(error.error))?;
            sync_dir(parent)
        });
        Ok(persisted.await??)
    }

    /// Quarantines a damaged file, keeping it for manual salvage.
    pub async fn quarantine(&self, owner: Uuid, file: &ResticFile) -> Result<(), HostedRepositoryError> {
        let repository = self.owner_dir(owner).join("repository");
        let path = repository.join(&file.path);
        Ok(spawn_blocking_thread(move || move_to_quarantine(&repository, &path)).await??)
    }

    /// Removes a file if it exists.
    pub async fn remove(&self, owner: Uuid, file: &ResticFile) -> Result<(), HostedRepositoryError> {
        let path = self.owner_dir(owner).join("repository").join(&file.path);
        Ok(spawn_blocking_thread(move || remove_file_if_exists(&path)).await??)
    }
}

/// Writes a request body to a file and returns its SHA-256.
async fn receive(
    mut file: File,
    path: &Path,
    body: Body,
    bytes_max: u64,
) -> Result<String, HostedRepositoryError> {
    let (mut digest, mut received) = (Sha256::new(), 0_u64);
    let mut chunks = body.into_data_stream();
    loop {
        let chunk = tokio::time::timeout(UPLOAD_STALL_TIMEOUT, chunks.next()).await;
        let Some(chunk) = chunk.map_err(|_| HostedRepositoryError::BadUpload)? else {
            break;
        };
        let chunk = chunk.map_err(|_| HostedRepositoryError::BadUpload)?;
        received += chunk.len() as u64;
        if received > bytes_max {
            return Err(HostedRepositoryError::TooLarge { max: bytes_max });
        }
        digest.update(&chunk);
        file.write_all(&chunk).await.map_err(file_error("write", path))?;
    }
    file.sync_all().await.map_err(file_error("write", path))?;
    Ok(hex(&digest.finalize()))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;
    use crate::ResticResource;

    async fn text(body: Body) -> String {
        String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap()
    }

    fn file(path: &str) -> ResticFile {
        match ResticResource::parse(path) {
            Some(ResticResource::File(file)) => file,
            other => panic!("{path}: {other:?}"),
        }
    }

    #[test]
    fn only_repository_paths_are_accepted() {
        let name = "a0".repeat(32);
        assert_eq!(ResticResource::parse(""), Some(ResticResource::Repository));
        assert_eq!(
            ResticResource::parse("locks/"),
            Some(ResticResource::List("locks"))
        );
        assert_eq!(file(&format!("data/{name}")).path, format!("data/a0/{name}"));
        assert_eq!(file("config").digest, None);
        let upper = name.to_uppercase();
        for hostile in [
            "..",
            "../machine.json",
            "data/../../../x",
            "data",
            "data/a0",
            "other/",
            "//",
            "config/",
            "keys/%2e%2e",
            &format!("keys/{upper}"),
            &format!("keys/{name}/"),
            &format!("keys/{name}/{name}"),
            &format!("/keys/{name}"),
        ] {
            assert_eq!(ResticResource::parse(hostile), None, "{hostile}");
        }
    }

    #[tokio::test]
    async fn upload_is_atomic_and_verified() {
        let dir = tempfile::tempdir().unwrap();
        let (store, owner) = (HostedRepositories::open(dir.path()), Uuid::now_v7());
        store.init(owner).await.unwrap();
        assert_eq!(text(store.list_files(owner, "data")).await, "[]");
        let name = hex(&Sha256::digest(b"backup"));
        let file = file(&format!("data/{name}"));
        let mismatch = store.write(owner, &file, Body::from("something else")).await;
        assert!(
            matches!(mismatch, Err(HostedRepositoryError::BadUpload)),
            "{mismatch:?}"
        );
        assert!(store.read(owner, &file, 0, None).await.unwrap().is_none());

        store.write(owner, &file, Body::from("backup")).await.unwrap();
        let listed = format!(r#"[{{"name":"{name}","size":6}}]"#);
        assert_eq!(text(store.list_files(owner, "data")).await, listed);
        for (offset, length, expected) in [
            (0, None, "backup"),
            (2, Some(2), "ck"),
            (4, Some(9), "up"),
            (9, None, ""),
        ] {
            let part = store.read(owner, &file, offset, length).await.unwrap().unwrap();
            assert_eq!((part.total, text(part.content).await.as_str()), (6, expected));
        }
        assert!(
            store
                .read(Uuid::now_v7(), &file, 0, None)
                .await
                .unwrap()
                .is_none()
        );
        store.remove(owner, &file).await.unwrap();
        assert!(store.read(owner, &file, 0, None).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn oversized_upload_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let staged = tempfile::NamedTempFile::new_in(dir.path()).unwrap();
        let handle = File::from_std(staged.reopen().unwrap());
        let received = receive(handle, staged.path(), Body::from(vec![0; 11]), 10).await;
        assert!(
            matches!(received, Err(HostedRepositoryError::TooLarge { max: 10 })),
            "{received:?}"
        );
    }

    #[test]
    fn only_known_metadata_files_are_stored() {
        let dir = tempfile::tempdir().unwrap();
        let (store, owner) = (HostedRepositories::open(dir.path()), Uuid::now_v7());
        assert!(
            store
                .write_metadata_file(owner, "../machine.json", b"x")
                .is_none()
        );
        store
            .write_metadata_file(owner, PASSWORD_FILE, b"sealed")
            .unwrap()
            .unwrap();
        let repositories = store.list();
        assert_eq!(
            (
                repositories.len(),
                repositories[0].machine,
                repositories[0].has_begun
            ),
            (1, owner, false)
        );
        assert_eq!(repositories[0].password, Some(STANDARD.encode("sealed")));
    }
}
