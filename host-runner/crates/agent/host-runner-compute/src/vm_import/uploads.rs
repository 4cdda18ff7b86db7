//! Files that a client uploads in order to import the VMs in them.
//!
//! ```text
//! UPLOAD/files/NAME           a complete file
//!        partial/SIZE-NAME    an incomplete one; its length is the part received
//!        released             present once the client has deleted the upload
//! ```
//!
//! `UPLOAD` is a symbolic link if the upload is on a storage.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use api::{ImportChunk, UploadedFile};
use uuid::Uuid;

use super::error::VmImportError;
use crate::images::{ImageStore, ImportError, StagingFile, check_free_space};
use crate::sys::fs::{
    FileError, create_private_dir, file_error, remove_dir_if_exists, remove_file_if_exists, rename,
    write_private,
};

/// Time after its last chunk at which an upload that no import uses is deleted.
pub const RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
/// A 2 TiB disk that is split into 2 GiB extents has a quarter of this.
const FILES_MAX: usize = 4096;
/// Leaves room for the size within the file system's limit of 255.
const NAME_BYTES_MAX: usize = 230;
const COMPLETE_DIR: &str = "files";
const PARTIAL_DIR: &str = "partial";
const RELEASED_MARKER: &str = "released";
/// Rewritten for every chunk, so that its modification time is that of the upload.
const ACTIVITY_MARKER: &str = "active";

/// The uploads of this host.
#[derive(Debug)]
pub struct UploadStore {
    dir: PathBuf,
    /// Chooses the storage, as it does for its own uploads.
    images: Option<ImageStore>,
    /// Serializes changes: a chunk that timed out may still be in progress when it is repeated.
    lock: Mutex<()>,
}

fn entries(dir: &Path) -> impl Iterator<Item = (String, u64)> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        Some((
            entry.file_name().into_string().ok()?,
            entry.metadata().ok()?.len(),
        ))
    })
}

impl UploadStore {
    pub fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            images: None,
            lock: Mutex::new(()),
        }
    }

    /// Lets uploads go to the storages of the host that has this state directory.
    #[must_use]
    pub fn with_storages(self, state_dir: &Path) -> Self {
        let images = Some(ImageStore::open_read_only(state_dir));
        Self { images, ..self }
    }

    /// Puts a new upload on the storage that the host chooses.
    fn place(&self, upload: Uuid, bytes: u64) -> Result<(), VmImportError> {
        let link = self.upload_dir(upload);
        let Some(images) = self.images.as_ref().filter(|_| !link.exists()) else {
            return Ok(());
        };

        // Its storage has gone, and the client starts again.
        remove_file_if_exists(&link)?;
        let chosen = images.upload_dir_on_storage(bytes);
        let Some(parent) = chosen.map_err(ImportError::Store)? else {
            return Ok(());
        };

        let target = parent.join(upload.to_string());
        create_private_dir(&target)?;
        create_private_dir(&self.dir)?;
        Ok(std::os::unix::fs::symlink(&target, &link).map_err(file_error("create", &link))?)
    }

    fn upload_dir(&self, upload: Uuid) -> PathBuf {
        self.dir.join(upload.to_string())
    }

    /// Returns the folder with the complete files of an upload.
    pub fn folder(&self, upload: Uuid) -> PathBuf {
        self.upload_dir(upload).join(COMPLETE_DIR)
    }

    /// Lists the files of an upload, sorted by name.
    pub fn list(&self, upload: Uuid) -> Vec<UploadedFile> {
        let complete = entries(&self.folder(upload)).map(|(name, total)| UploadedFile {
            name,
            received: total,
            total,
        });
        let partial = entries(&self.upload_dir(upload).join(PARTIAL_DIR)).filter_map(|(name, received)| {
            let (total, name) = name.split_once('-')?;
            Some(UploadedFile {
                name: name.to_owned(),
                received,
                total: total.parse().ok()?,
            })
        });
        let mut files: Vec<_> = complete.chain(partial).collect();
        files.sort_by(|left, right| left.name.cmp(&right.name));
        files
    }

    /// Durably stores a chunk. A file of the same name and another size is replaced.
    pub fn receive(
        &self,
        upload: Uuid,
        name: &str,
        chunk: ImportChunk,
        bytes: &[u8],
    ) -> Result<UploadedFile, VmImportError> {
        let is_plain =
            !name.starts_with('.') && !name.contains(|c: char| c == '/' || c == '\\' || c.is_control());
        if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            let reason =
                format!("a file name must have 1 to {NAME_BYTES_MAX} bytes, no slash and no leading dot");
            return Err(VmImportError::invalid("file", reason));
        }
        let ImportChunk { at, total } = chunk;
        let end = at.checked_add(bytes.len() as u64).filter(|end| *end <= total);
        let end =
            end.ok_or_else(|| VmImportError::invalid("at", "the chunk extends beyond the end of the file"))?;
        let _lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        let (dir, files) = (self.upload_dir(upload), self.list(upload));
        let partial_path = |total: u64| dir.join(PARTIAL_DIR).join(format!("{total}-{name}"));
        let complete_path = self.folder(upload).join(name);
        let earlier = files.iter().find(|file| file.name == name);
        if earlier.is_none() && files.len() >= FILES_MAX {
            return Err(VmImportError::invalid(
                "file",
                format!("an upload has at most {FILES_MAX} files"),
            ));
        }
        self.place(upload, total)?;
        create_private_dir(&dir.join(PARTIAL_DIR))?;
        create_private_dir(&self.folder(upload))?;
        write_private(&dir.join(ACTIVITY_MARKER), b"\n")?;
        remove_file_if_exists(&dir.join(RELEASED_MARKER))?;
        let mut received = 0;
        match earlier {
            Some(file) if file.total == total && complete_path.exists() => return Ok(file.clone()),
            Some(file) if file.total == total => received = file.received,
            Some(file) => {
                remove_file_if_exists(&partial_path(file.total))?;
                remove_file_if_exists(&complete_path)?;
            }
            None => {}
        }
        check_free_space(&dir, total - end.min(received.max(at)))
            .map_err(file_error("write", &complete_path))?;
        if end > received || total == 0 {
            // The length grows only behind the data, since it tells a client where to continue.
            let target = StagingFile::open(partial_path(total), received)?;
            let written = (target.write(bytes, at))
                .and_then(|()| target.file().set_len(end))
                .and_then(|()| target.file().sync_data());
            written.map_err(|err| target.write_error(err))?;
            received = end;
        }
        if received == total {
            rename(&partial_path(total), &complete_path)?;
        }
        Ok(UploadedFile {
            name: name.to_owned(),
            received,
            total,
        })
    }

    /// Marks an upload for [`prune`](Self::prune).
    pub fn release(&self, upload: Uuid) -> Result<(), FileError> {
        let _lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        let dir = self.upload_dir(upload);
        if !dir.exists() {
            return Ok(());
        }
        write_private(&dir.join(RELEASED_MARKER), b"")
    }

    /// Deletes the uploads that are released or expired, except those `in_use`.
    pub fn prune(&self, in_use: &BTreeSet<Uuid>, now: SystemTime) -> Result<(), FileError> {
        let _lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        let uploads = entries(&self.dir).filter_map(|(name, _)| Uuid::parse_str(&name).ok());
        for dir in uploads
            .filter(|upload| !in_use.contains(upload))
            .map(|upload| self.upload_dir(upload))
        {
            let active_at = fs::metadata(dir.join(ACTIVITY_MARKER)).and_then(|marker| marker.modified());
            let is_recent = active_at.is_ok_and(|at| now.duration_since(at).unwrap_or_default() < RETENTION);
            if !is_recent || dir.join(RELEASED_MARKER).exists() {
                if let Ok(target) = fs::read_link(&dir) {
                    remove_dir_if_exists(&target)?;
                }
                remove_dir_if_exists(&dir)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UPLOAD: Uuid = Uuid::from_u128(7);

    fn send(store: &UploadStore, name: &str, at: u64, total: u64, bytes: &[u8]) -> Option<u64> {
        let received = store.receive(UPLOAD, name, ImportChunk { at, total }, bytes);
        received.ok().map(|file| file.received)
    }

    #[test]
    fn file_appears_when_complete_with_zeroes_in_the_gaps() {
        let dir = tempfile::tempdir().unwrap();
        let store = UploadStore::new(dir.path().to_owned());
        let path = store.folder(UPLOAD).join("a-b.ova");
        assert_eq!(send(&store, "a-b.ova", 0, 6, b"ab"), Some(2));
        assert_eq!(send(&store, "a-b.ova", 0, 6, b"ab"), Some(2));
        assert_eq!(
            store.list(UPLOAD),
            [UploadedFile {
                name: "a-b.ova".into(),
                received: 2,
                total: 6
            }]
        );
        assert!(!path.exists());
        for _ in 0..2 {
            assert_eq!(send(&store, "a-b.ova", 4, 6, b"e\0"), Some(6));
            assert_eq!(fs::read(&path).unwrap(), b"ab\0\0e\0");
        }
        assert_eq!(send(&store, "a-b.ova", 0, 1, b"x"), Some(1));
        assert_eq!(fs::read(&path).unwrap(), b"x");
    }

    #[test]
    fn refuses_paths_overruns_and_files_that_cannot_fit() {
        let dir = tempfile::tempdir().unwrap();
        let store = UploadStore::new(dir.path().to_owned());
        for name in ["", "..", "../x", "a/b", "a\nb", &"x".repeat(231)] {
            assert_eq!(send(&store, name, 0, 1, b"x"), None, "{name:?}");
        }
        assert_eq!(send(&store, "a", 1, 1, b"x"), None);
        assert_eq!(send(&store, "a", u64::MAX, u64::MAX, b"x"), None);
        let too_large = store.receive(
            UPLOAD,
            "a",
            ImportChunk {
                at: 0,
                total: 1 << 60,
            },
            b"x",
        );
        assert_eq!(too_large.unwrap_err().to_api().code, api::ErrorCode::DiskFull);
        assert_eq!(store.list(UPLOAD), []);
    }

    #[test]
    fn prunes_released_and_expired_uploads_unless_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let store = UploadStore::new(dir.path().to_owned());
        let survives = |in_use: &[Uuid], age: Duration| {
            store
                .prune(&in_use.iter().copied().collect(), SystemTime::now() + age)
                .unwrap();
            !store.list(UPLOAD).is_empty()
        };
        send(&store, "a", 0, 2, b"x");
        assert!(survives(&[], RETENTION / 2) && survives(&[UPLOAD], RETENTION * 2));
        assert!(!survives(&[], RETENTION * 2));
        send(&store, "a", 0, 2, b"x");
        store.release(UPLOAD).unwrap();
        assert!(survives(&[UPLOAD], Duration::ZERO));
        assert!(!survives(&[], Duration::ZERO));
    }
}
