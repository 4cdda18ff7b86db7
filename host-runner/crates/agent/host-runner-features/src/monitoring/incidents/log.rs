//! This host's copy of the pool's incidents.

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::{INCIDENTS_MAX, Incident};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::cluster::pool_scope::PoolScope;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "incidents.json";
const FORMAT_VERSION: u32 = 1;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct StoredIncidents {
    version: u32,
    scope: PoolScope,
    /// Newest first.
    incidents: Vec<Incident>,
}

#[derive(Debug, Default)]
struct LogState {
    stored: StoredIncidents,
    is_unsaved: bool,
}

/// The incidents that this host has recorded or has learned from its peers.
#[derive(Debug)]
pub struct IncidentLog {
    file: StateFile<StoredIncidents>,
    state: Mutex<LogState>,
}

impl IncidentLog {
    /// Loads the log. A corrupt file is discarded and refilled from the other hosts.
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::declare(
            state_dir.join(FILE_NAME),
            FORMAT_VERSION,
            OnCorruption::Discard,
            BackupClass::History,
        );
        let state = LogState {
            stored: file.load_or_log().unwrap_or_default(),
            is_unsaved: false,
        };
        Self {
            file,
            state: Mutex::new(state),
        }
    }

    /// Lists the incidents, newest first. Those that were open when this host left their pool are left out,
    /// because it cannot learn how they ended.
    pub fn list(&self, only_open: bool) -> Vec<Incident> {
        let stored = &self.lock().stored;
        let is_listed = |incident: &&Incident| {
            if incident.is_open() {
                !stored.scope.has_left()
            } else {
                !only_open
            }
        };
        stored.incidents.iter().filter(is_listed).cloned().collect()
    }

    /// Returns whether `condition` holds for any incident.
    pub(super) fn any(&self, condition: impl Fn(&Incident) -> bool) -> bool {
        self.lock().stored.incidents.iter().any(condition)
    }

    /// Returns a value that is equal on hosts that have the same revisions.
    pub fn digest(&self) -> Uuid {
        let state = self.lock();
        let revisions = (state.stored.incidents.iter()).map(|incident| (incident.id, incident.revision));
        derive_id(&format!("{:?}", revisions.collect::<Vec<_>>()))
    }

    /// Adds incidents and newer revisions. At the limit, the oldest resolved incidents go first.
    pub(super) fn merge(&self, copies: Vec<Incident>) {
        if copies.is_empty() {
            return;
        }
        let mut state = self.lock();
        let mut merged = Incident::merge(state.stored.incidents.iter().cloned().chain(copies));
        merged.sort_by_key(|incident| !incident.is_open());
        merged.truncate(INCIDENTS_MAX);
        let merged = Incident::merge(merged);
        state.is_unsaved |= merged != state.stored.incidents;
        state.stored.incidents = merged;
    }

    /// Discards the incidents of a pool that this host has left for another. Call it before they are exchanged.
    pub fn follow_pool(&self, pool: Uuid, is_alone: bool) {
        let mut state = self.lock();
        let before = state.stored.scope;
        if state.stored.scope.follow(pool, is_alone) {
            state.stored.incidents.clear();
            state.is_unsaved = true;
        }
        state.is_unsaved |= state.stored.scope != before && !state.stored.incidents.is_empty();
    }

    pub(super) fn is_unsaved(&self) -> bool {
        self.lock().is_unsaved
    }

    /// Writes the log. Blocks.
    pub(super) fn save(&self) {
        let stored = {
            let mut state = self.lock();
            (state.stored.version, state.is_unsaved) = (FORMAT_VERSION, false);
            state.stored.clone()
        };
        if let Err(error) = self.file.save(&stored) {
            // The next change writes the file again, and the other hosts have a copy.
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot save the incidents"
            );
        }
    }

    fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns a UUID that depends only on `text`.
pub(super) fn derive_id(text: &str) -> Uuid {
    let bytes = Sha256::digest(text).first_chunk().copied();
    uuid::Builder::from_custom_bytes(bytes.unwrap_or_default()).into_uuid()
}
