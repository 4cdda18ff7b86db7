//! The task log: one record for every long-running operation of this host.
//!
//! ```text
//! STATE/tasks.json    the tasks of the last 30 days
//! ```
//!
//! The log only records. Each operation's owner keeps its own state machine and crash recovery, and reports
//! under a [`TaskKey`], which it can derive again after a restart. Loading the log marks every running task as
//! interrupted, and an owner that resumes the operation reopens that task.
//!
//! Reporting never blocks on the disk, so owners may report while they hold their own locks.

pub mod requester;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::{ApiError, EventBody, Task, TaskKind, TaskState, TaskStep, TaskStepKind, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::table::{TaskEntry, TaskKey, TaskOutcome, TaskSpec};

use self::table::TaskTable;
use crate::state::events::EventLog;
use crate::sys::clock::now;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const STATE_FILE_NAME: &str = "tasks.json";
const FORMAT_VERSION: u32 = 1;
/// Minimum interval between writes, which merges a burst of changes into one.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How often an idle agent drops expired tasks and repeats a failed write.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Contents of the state file.
#[derive(Debug, Serialize, Deserialize)]
struct StoredTasks {
    version: u32,
    /// Oldest first.
    tasks: Vec<TaskEntry>,
}

/// Records tasks, publishes their changes and persists them.
#[derive(Debug)]
pub struct TaskLog {
    file: StateFile<StoredTasks>,
    events: Arc<EventLog>,
    table: Mutex<TaskTable>,
    /// The time up to which the tasks have been aged.
    aged_at: Mutex<Instant>,
    save_requested: Notify,
}

impl TaskLog {
    /// Loads the tasks stored in `state_dir`. Nothing is written until [`run`](Self::run) is called.
    pub fn open(state_dir: &Path, events: &Arc<EventLog>) -> Arc<Self> {
        let file: StateFile<StoredTasks> = StateFile::declare(
            state_dir.join(STATE_FILE_NAME),
            FORMAT_VERSION,
            OnCorruption::SetAside,
            BackupClass::History,
        );
        let stored = file.load_or_log().map(|stored| stored.tasks);
        Arc::new(Self {
            file,
            events: Arc::clone(events),
            table: Mutex::new(TaskTable::load(stored.unwrap_or_default(), now())),
            aged_at: Mutex::new(Instant::now()),
            save_requested: Notify::new(),
        })
    }

    /// Returns all tasks, newest first.
    pub fn list(&self) -> Vec<Task> {
        let (table, now) = (self.table(), now());
        table.entries().rev().map(|entry| entry.dated(now)).collect()
    }

    /// Returns the tasks of one instance, newest first.
    pub fn of_instance(&self, id: Uuid) -> Vec<Task> {
        let (table, now) = (self.table(), now());
        let entries = table
            .entries()
            .rev()
            .filter(|entry| entry.task.target.instance == Some(id));
        entries.map(|entry| entry.dated(now)).collect()
    }

    /// Returns the instances of which a task has ended or was dismissed since the last call.
    pub fn take_finished_instances(&self) -> BTreeSet<Uuid> {
        self.table().take_finished_instances()
    }

    /// Returns how many tasks have ended since the agent started, by kind and final state.
    pub fn finished_counts(&self) -> HashMap<(TaskKind, TaskState), u64> {
        self.table().finished_counts().clone()
    }

    /// Looks up a task by ID.
    pub fn get(&self, id: Uuid) -> Option<TaskEntry> {
        let mut entry = self.table().get(id).cloned()?;
        entry.task = entry.dated(now());
        Some(entry)
    }

    /// Returns the newest task of an operation, even if it is finished or dismissed.
    pub fn latest(&self, key: &TaskKey) -> Option<Task> {
        self.table().latest_mut(key).map(|entry| entry.dated(now()))
    }

    /// Returns the tasks of one kind that are running or need attention.
    pub fn open_tasks(&self, kind: TaskKind) -> Vec<Task> {
        let table = self.table();
        let tasks = table.entries().map(|entry| &entry.task);
        tasks
            .filter(|task| task.kind == kind && task.is_open())
            .cloned()
            .collect()
    }

    /// Credits the next start of `key` to the current requester. For operations that a background loop starts.
    pub fn expect_start(&self, key: TaskKey) {
        if let Some(requester) = requester::current() {
            self.table().expect_start(key, requester);
        }
    }

    /// Reports that an operation is running. Does nothing if its task is running already.
    ///
    /// Returns a token that fires when a user cancels the task.
    pub fn start(&self, spec: TaskSpec) -> CancellationToken {
        self.update(|table, now| table.start(spec, requester::current(), now))
    }

    /// Reports the current step of a running task, and why it is waiting, if it is. Cheap enough to call for
    /// every chunk of data.
    pub fn progress(&self, key: &TaskKey, step: TaskStepKind, percent: Option<u8>, wait: Option<ApiError>) {
        self.update(|table, now| table.progress(key, step, percent, wait, now));
    }

    /// Like [`progress`](Self::progress), for an operation whose steps are known in advance.
    pub fn set_steps(
        &self,
        key: &TaskKey,
        steps: Vec<TaskStep>,
        percent: Option<u8>,
        wait: Option<ApiError>,
    ) {
        self.update(|table, now| table.set_steps(key, steps, percent, wait, now));
    }

    /// Reports the end of an operation. Does nothing if its task has already ended that way.
    pub fn finish(&self, key: &TaskKey, outcome: TaskOutcome) {
        self.update(|table, now| table.finish(key, outcome, now));
    }

    /// Reports a failure of a periodic operation, whether or not its start was reported.
    pub fn fail(&self, spec: TaskSpec, error: ApiError) {
        self.update(|table, now| table.fail(spec, error, now));
    }

    /// Dismisses a finished task.
    pub fn dismiss(&self, id: Uuid) {
        self.update(|table, now| table.dismiss(id, now));
    }

    /// Persists changes and drops expired tasks until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.save().await;
            let next_change = async {
                tokio::time::sleep(SAVE_INTERVAL).await;
                tokio::select! {
                    () = self.save_requested.notified() => {}
                    () = tokio::time::sleep(MAINTENANCE_INTERVAL) => {}
                }
            };
            stop.run_until_cancelled(next_change).await;
        }
        // The last save keeps the tasks' age.
        self.table().mark_age_unsaved();
    }

    /// Writes the state file if it is out of date. Must not be called concurrently with [`run`](Self::run).
    pub async fn save(self: &Arc<Self>) {
        let Some(tasks) = self.table().take_unsaved() else {
            return;
        };
        let (log, version) = (Arc::clone(self), FORMAT_VERSION);
        let saved = tokio::task::spawn_blocking(move || log.file.save(&StoredTasks { version, tasks }));
        if let Ok(Err(error)) = saved.await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot save the task log"
            );
            self.table().mark_unsaved();
        }
    }

    /// Applies `change` and publishes its events under the lock, so that they are in order.
    fn update<T>(&self, change: impl FnOnce(&mut TaskTable, Timestamp) -> T) -> T {
        let mut table = self.table();
        let result = change(&mut table, now());
        for task in table.take_events() {
            self.events.publish(&EventBody::TaskChanged { task });
            if table.is_unsaved() {
                self.save_requested.notify_one();
            }
        }
        result
    }

    /// Locks the table, and brings the tasks' age up to date.
    fn table(&self) -> MutexGuard<'_, TaskTable> {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        let mut aged_at = self.aged_at.lock().unwrap_or_else(PoisonError::into_inner);
        let elapsed = Duration::from_secs(aged_at.elapsed().as_secs());
        if !elapsed.is_zero() {
            *aged_at += elapsed;
            table.age(elapsed);
        }
        table
    }
}
