//! The files from which a restarted agent resumes its operations.

use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::sys::fs::{create_private_dir, remove_file_if_exists};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FORMAT_VERSION: u32 = 1;

/// A directory with one `T` for each operation that has not ended.
#[derive(Debug)]
pub struct Records<T> {
    dir: PathBuf,
    content: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Records<T> {
    pub fn new(state_dir: &Path, kind: &str) -> Self {
        Self {
            dir: state_dir.join("operations").join(kind),
            content: PhantomData,
        }
    }

    fn file(&self, id: Uuid) -> StateFile<T> {
        let path = self.dir.join(format!("{id}.json"));
        StateFile::declare(
            path,
            FORMAT_VERSION,
            OnCorruption::Discard,
            BackupClass::Operation,
        )
    }

    pub fn load(&self, id: Uuid) -> Option<T> {
        self.file(id).load_or_log()
    }

    pub fn load_all(&self) -> Vec<(Uuid, T)> {
        let entries = std::fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".json")?.parse().ok());

        ids.filter_map(|id| Some((id, self.load(id)?))).collect()
    }

    /// Returns whether the record is durable. An operation goes on without one, because it may be the deletion that
    /// makes room on a full disk.
    pub async fn save(&self, id: Uuid, content: T) -> bool {
        let (dir, file) = (self.dir.clone(), self.file(id));
        let saved =
            tokio::task::spawn_blocking(move || create_private_dir(&dir).and_then(|()| file.save(&content)));

        match saved.await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(
                    error,
                    "cannot record an operation; it will not resume after a restart"
                );
                false
            }
            Err(_) => false,
        }
    }

    pub async fn remove(&self, id: Uuid) {
        let (dir, file) = (self.dir.clone(), self.file(id));

        // Synchronized, or a power cut could bring back an operation that was reported as ended.
        let remove = move || {
            remove_file_if_exists(file.path())?;
            if dir.exists() {
                crate::sys::fs::sync_dir(&dir)
            } else {
                Ok(())
            }
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(remove).await {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "cannot remove the record of an operation");
        }
    }
}
