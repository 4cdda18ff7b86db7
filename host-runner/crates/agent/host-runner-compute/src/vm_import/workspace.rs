//! The directories of imports, and access to their sources.
//!
//! ```text
//! STATE/imports/.ssh/id_ecdsa           the key for logging in to sources
//!               uploads/UPLOAD/         see `uploads`
//!               jobs/ID/import.json     the request, while the import can be resumed
//!                       instance/       the future instance directory, with checkpoint.json
//! ```
//!
//! An instance exists only once `instance/` is complete and has been moved, so a partial copy cannot boot.

use std::path::PathBuf;

use api::ImportSource;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::error::VmImportError;
use super::host::{LocalHost, SourceHost, SshHost};
use super::inventory::OpenSource;
use super::request::ImportRequest;
use super::uploads::UploadStore;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::sys::fs::{FileError, remove_dir_if_exists};

/// What the threads of all imports share.
#[derive(Debug)]
pub struct Workspace {
    pub root: PathBuf,
    pub files: InstanceFiles,
    pub uploads: UploadStore,
    runtime: Handle,
}

impl Workspace {
    /// Must be called within the async runtime.
    pub fn new(files: InstanceFiles) -> Self {
        let root = files.agent_state_dir().join("imports");
        Self {
            uploads: UploadStore::new(root.join("uploads")).with_storages(files.agent_state_dir()),
            root,
            files,
            runtime: Handle::current(),
        }
    }

    pub fn job_dir(&self, id: Uuid) -> PathBuf {
        self.root.join("jobs").join(id.to_string())
    }

    pub fn instance_dir(&self, id: Uuid) -> PathBuf {
        self.job_dir(id).join("instance")
    }

    /// Lists the imports that have a directory.
    pub fn job_ids(&self) -> Vec<Uuid> {
        let entries = std::fs::read_dir(self.root.join("jobs"))
            .into_iter()
            .flatten()
            .flatten();
        entries
            .filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok())
            .collect()
    }

    /// Removes everything that an import has stored, including its disks on storage pools.
    pub fn discard(&self, id: Uuid) -> Result<(), FileError> {
        ImportRequest::remove(&self.job_dir(id))?;
        self.files.remove_instance_dir(&self.instance_dir(id))?;
        remove_dir_if_exists(&self.job_dir(id))
    }

    /// Connects to a source on behalf of the user `uid`. Blocks.
    pub fn open_source(
        &self,
        source: &ImportSource,
        uid: u32,
        cancel: &CancellationToken,
    ) -> Result<OpenSource, VmImportError> {
        let (runtime, cancel) = (self.runtime.clone(), cancel.clone());
        let mut path = source.path.clone().unwrap_or_default();
        let host: Box<dyn SourceHost> = match (&source.server, source.upload) {
            (Some(server), _) => Box::new(SshHost::connect(server, &self.root, runtime, cancel)?),
            (None, None) => Box::new(LocalHost::new(Some(uid), runtime, cancel)),
            (None, Some(upload)) => {
                let folder = self.uploads.folder(upload).canonicalize().map_err(|_| {
                    VmImportError::Source(
                        "the upload has expired or was deleted; upload the files again".to_owned(),
                    )
                })?;
                path = folder.to_string_lossy().into_owned();
                Box::new(LocalHost::new(None, runtime, cancel))
            }
        };
        Ok(OpenSource {
            kind: source.kind,
            path,
            host,
        })
    }
}
