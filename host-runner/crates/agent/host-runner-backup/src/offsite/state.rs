//! What this host remembers about the off-site copy of each job. It serves the status and the alerts; what to copy
//! is always read from the two repositories.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;

use api::{ApiError, BackupDestination, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::lock;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE: &str = "backups-offsite.json";
const VERSION: u32 = 1;
/// How long a backup may wait for its copy.
const LATE_AFTER_MS: i64 = 24 * 3_600_000;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CopyState {
    pub target: BackupDestination,
    /// Whether the target has had a repository. If that disappears, a disk may not be mounted.
    pub has_repository: bool,
    pub copied_at: Option<Timestamp>,
    pub pending_since: Option<Timestamp>,
    pub pruned_at: Timestamp,
    /// Number of consecutive failures.
    pub failures: u32,
    pub problem: Option<ApiError>,
}

impl CopyState {
    pub fn new(target: BackupDestination, now: Timestamp) -> Self {
        Self {
            target,
            has_repository: false,
            copied_at: None,
            pending_since: Some(now),
            pruned_at: now,
            failures: 0,
            problem: None,
        }
    }

    pub fn is_late(&self, now: Timestamp) -> bool {
        (self.pending_since).is_some_and(|since| now.unix_ms() - since.unix_ms() > LATE_AFTER_MS)
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct StoredStates {
    version: u32,
    jobs: BTreeMap<Uuid, CopyState>,
}

#[derive(Debug)]
pub struct CopyStates {
    file: StateFile<StoredStates>,
    stored: Mutex<StoredStates>,
}

impl CopyStates {
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::<StoredStates>::declare(
            state_dir.join(FILE),
            VERSION,
            OnCorruption::Discard,
            BackupClass::Derived,
        );
        Self {
            stored: Mutex::new(file.load_or_log().unwrap_or_default()),
            file,
        }
    }

    pub fn get(&self, job: Uuid) -> Option<CopyState> {
        lock(&self.stored).jobs.get(&job).cloned()
    }

    /// Changes the state of a job, if it has one.
    pub fn update(&self, job: Uuid, change: impl FnOnce(&mut CopyState)) {
        self.update_all(|jobs| {
            if let Some(state) = jobs.get_mut(&job) {
                change(state);
            }
        });
    }

    /// Changes the states. If they cannot be persisted, the change stays in memory.
    pub fn update_all(&self, change: impl FnOnce(&mut BTreeMap<Uuid, CopyState>)) {
        let mut stored = lock(&self.stored);
        let before = stored.jobs.clone();
        change(&mut stored.jobs);
        stored.version = VERSION;
        if stored.jobs != before
            && let Err(error) = self.file.save(&stored)
        {
            tracing::warn!(%error, "cannot save the state of the off-site copies");
        }
    }
}
