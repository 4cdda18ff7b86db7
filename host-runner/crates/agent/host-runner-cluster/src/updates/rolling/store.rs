//! Keeps the update's record, its state file and its task in step.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::{ApiError, ErrorCode, RollingUpdate};
use uuid::Uuid;

use super::record::{FORMAT_VERSION, UpdateRecord};
use crate::state::tasks::TaskLog;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

#[derive(Debug)]
pub struct UpdateStore {
    file: StateFile<UpdateRecord>,
    task_log: Arc<TaskLog>,
    record: Mutex<Option<UpdateRecord>>,
}

impl UpdateStore {
    pub fn open(state_dir: &Path, task_log: &Arc<TaskLog>) -> Self {
        let file = StateFile::declare(
            state_dir.join("rolling-update.json"),
            FORMAT_VERSION,
            OnCorruption::SetAside,
            BackupClass::Operation,
        );
        let record: Option<UpdateRecord> = file.load_or_log();
        if let Some(record) = &record {
            record.report(task_log);
        }
        Self {
            file,
            task_log: Arc::clone(task_log),
            record: Mutex::new(record),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<UpdateRecord>> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn running(&self) -> Option<UpdateRecord> {
        self.lock().clone().filter(UpdateRecord::is_running)
    }

    pub fn latest(&self) -> Option<RollingUpdate> {
        self.lock().as_ref().map(|record| record.to_api(&self.task_log))
    }

    /// Replaces a finished update. Returns `None` if another one is running.
    pub fn insert(&self, record: UpdateRecord) -> Result<Option<RollingUpdate>, ApiError> {
        let mut stored = self.lock();
        if let Some(running) = stored.as_ref().filter(|stored| stored.is_running()) {
            return Ok((running.id == record.id).then(|| running.to_api(&self.task_log)));
        }
        self.file.save(&record).map_err(|error| error.to_api())?;
        if let Some(previous) = stored.as_ref() {
            previous.report_replaced(&self.task_log);
        }
        record.report(&self.task_log);
        Ok(Some(stored.insert(record).to_api(&self.task_log)))
    }

    /// Changes the update `id` if `is_expected` holds for it. The change takes effect only once it is on disk, so
    /// that nothing is done to a host that a restarted agent would not know of.
    pub fn change_if(
        &self,
        id: Uuid,
        is_expected: impl FnOnce(&UpdateRecord) -> bool,
        change: impl FnOnce(&mut UpdateRecord),
    ) -> Result<(), ApiError> {
        let mut stored = self.lock();
        let expected = stored
            .as_mut()
            .filter(|record| record.id == id && is_expected(record));
        let record = expected.ok_or_else(|| {
            ApiError::new(
                ErrorCode::WrongState,
                "the rolling update has ended, or another has replaced it",
            )
        })?;
        let mut changed = record.clone();
        change(&mut changed);
        if changed != *record {
            self.file.save(&changed).map_err(|error| error.to_api())?;
            *record = changed;
            record.report(&self.task_log);
        }
        Ok(())
    }

    /// Changes the update `id` if it is still running.
    pub fn change(&self, id: Uuid, change: impl FnOnce(&mut UpdateRecord)) -> Result<(), ApiError> {
        self.change_if(id, UpdateRecord::is_running, change)
    }

    /// Stops a running update, even if the disk is full. The next agent would then try its step again.
    pub fn fail(&self, id: Uuid, error: ApiError) {
        let mut stored = self.lock();
        let Some(record) = stored
            .as_mut()
            .filter(|record| record.id == id && record.is_running())
        else {
            return;
        };
        tracing::warn!(%error, "the rolling update has failed");
        record.fail(error);
        if let Err(error) = self.file.save(record) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot persist the rolling update"
            );
        }
        record.report(&self.task_log);
    }
}
