//! The files of the instances' histories.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use api::{HistoryTransfer, InstanceHistory, Timestamp};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use uuid::Uuid;

use super::journal::{self, Journal};
use crate::monitoring::metrics::{MetricsArchive, histories_dir};
use crate::sys::fs::{FileError, create_private_dir, file_error, remove_dir_if_exists};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const JOURNAL_FILE: &str = "journal.json";
const FORMAT_VERSION: u32 = 1;

/// All methods block.
#[derive(Debug)]
pub(super) struct HistoryStore {
    state_dir: PathBuf,
    /// Held while a journal is read and written back.
    update_lock: Mutex<()>,
}

impl HistoryStore {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self {
            state_dir: state_dir.to_owned(),
            update_lock: Mutex::default(),
        }
    }

    /// Lists the instances that have a history on this host.
    pub(super) fn ids(&self) -> Vec<Uuid> {
        let entries = fs::read_dir(histories_dir(&self.state_dir))
            .into_iter()
            .flatten()
            .flatten();
        entries
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .collect()
    }

    fn dir(&self, id: Uuid) -> PathBuf {
        histories_dir(&self.state_dir).join(id.to_string())
    }

    fn file(&self, id: Uuid) -> StateFile<Journal> {
        StateFile::declare(
            self.dir(id).join(JOURNAL_FILE),
            FORMAT_VERSION,
            OnCorruption::Discard,
            BackupClass::History,
        )
    }

    pub(super) fn archive(&self, id: Uuid) -> MetricsArchive {
        MetricsArchive::in_dir(&self.dir(id))
    }

    pub(super) fn journal(&self, id: Uuid) -> Result<Journal, FileError> {
        Ok(self.file(id).load()?.unwrap_or_default())
    }

    /// Changes the journal of the instance that was created at `created_at`. The history of another instance with
    /// that ID is removed first.
    pub(super) fn update(
        &self,
        id: Uuid,
        created_at: Timestamp,
        change: impl FnOnce(&mut Journal),
    ) -> Result<(), FileError> {
        let _lock = self.update_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = self.journal(id)?;
        if before.created_at.is_some_and(|other| other != created_at) {
            self.remove(id)?;
            before = Journal::default();
        }
        let mut journal = before.clone();
        (journal.version, journal.created_at) = (FORMAT_VERSION, Some(created_at));
        change(&mut journal);
        if journal == before {
            return Ok(());
        }
        create_private_dir(&self.dir(id))?;
        self.file(id).save(&journal)
    }

    /// Packs `history` with the metrics since the given time, or with all of them.
    pub(super) fn pack(
        &self,
        (id, created_at): (Uuid, Timestamp),
        history: InstanceHistory,
        metrics_since: Option<Timestamp>,
    ) -> Result<HistoryTransfer, FileError> {
        let demand = MetricsArchive::of_demand(&self.dir(id)).export(metrics_since)?;
        Ok(HistoryTransfer {
            created_at,
            history,
            metrics: BASE64_STANDARD.encode([self.archive(id).export(metrics_since)?, demand].concat()),
        })
    }

    /// Merges what another host has sent.
    pub(super) fn unpack(
        &self,
        id: Uuid,
        transfer: HistoryTransfer,
        now: Timestamp,
    ) -> Result<(), FileError> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let metrics = BASE64_STANDARD.decode(&transfer.metrics).map_err(invalid);
        let metrics = metrics.map_err(file_error("add metrics to", &self.dir(id)))?;
        let add = |journal: &mut Journal| journal::merge(&mut journal.history, transfer.history);
        self.update(id, transfer.created_at, add)?;
        MetricsArchive::of_demand(&self.dir(id)).import(&metrics, now)?;
        self.archive(id).import(&metrics, now)
    }

    pub(super) fn remove(&self, id: Uuid) -> Result<(), FileError> {
        remove_dir_if_exists(&self.dir(id))
    }
}
