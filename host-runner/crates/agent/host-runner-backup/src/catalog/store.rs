//! This host's persistent copy of the backup catalog.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::tables::{Catalog, Listing};
use crate::cluster::pool_scope::PoolScope;
use crate::host::revision;
use crate::lock;
use crate::restic::StoredBackup;
use crate::retention::ClockReadings;
use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE: &str = "backups-catalog.json";
const VERSION: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredCatalog {
    version: u32,
    pub scope: PoolScope,
    pub removed_hosts: BTreeSet<Uuid>,
    pub clock: ClockReadings,
    pub shared: Catalog,
}

impl StoredCatalog {
    /// Returns the restorable backups of one instance or of all, newest first.
    pub fn restore_points(&self, instance: Option<Uuid>) -> Vec<(&StoredBackup, &Listing)> {
        self.shared.restore_points(instance, &self.removed_hosts)
    }
}

#[derive(Debug)]
pub struct CatalogStore {
    file: StateFile<StoredCatalog>,
    stored: Mutex<Arc<StoredCatalog>>,
    /// Computed on demand. Locked after `stored`.
    digest: Mutex<Option<String>>,
}

impl CatalogStore {
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::<StoredCatalog>::declare(
            state_dir.join(FILE),
            VERSION,
            OnCorruption::SetAside,
            BackupClass::Saved(api::PoolBackupPart::BackupCatalog),
        );
        Self {
            stored: Mutex::new(Arc::new(file.load_or_log().unwrap_or_default())),
            digest: Mutex::default(),
            file,
        }
    }

    pub fn get(&self) -> Arc<StoredCatalog> {
        Arc::clone(&lock(&self.stored))
    }

    /// Returns a value that is equal on two hosts if they have the same versions of all entries.
    pub fn digest(&self) -> String {
        let stored = lock(&self.stored);
        let compute = || revision(&stored.shared.versions()).unwrap_or_default();
        lock(&self.digest).get_or_insert_with(compute).clone()
    }

    /// Changes the catalog and persists it. If that fails, it is left unchanged.
    pub fn update(&self, change: impl FnOnce(&mut StoredCatalog)) -> Result<(), FileError> {
        let mut stored = lock(&self.stored);
        let mut changed = StoredCatalog::clone(&stored);
        change(&mut changed);
        changed.shared.collect_garbage(&changed.removed_hosts);
        if changed != **stored {
            changed.version = VERSION;
            self.file.save(&changed)?;
            *stored = Arc::new(changed);
            *lock(&self.digest) = None;
        }
        Ok(())
    }

    pub fn update_or_log(&self, change: impl FnOnce(&mut StoredCatalog)) {
        if let Err(error) = self.update(change) {
            tracing::warn!(%error, "cannot save the backup catalog");
        }
    }
}
