//! The life cycle of tasks: which report opens, reopens or ends which task, and which tasks are kept.
//!
//! Reads no clock and performs no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use api::{
    ApiError, DownloadImage, ErrorCode, TASK_RETENTION_DAYS, TASKS_MAX, Task, TaskKind, TaskState, TaskStep,
    TaskStepKind, TaskTarget, Timestamp,
};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Minimum interval between events that report only a new percentage.
const PROGRESS_EVENT_INTERVAL_MS: u64 = 1_000;
const RETENTION_MS: i64 = TASK_RETENTION_DAYS * 24 * 60 * 60 * 1_000;
/// How often the file is written for the tasks' age alone.
const AGE_SAVE_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// A time that is further in the future was read from a wrong clock.
const CLOCK_TOLERANCE_MS: i64 = 60_000;

/// Identifies an operation across attempts and agent restarts. At most one task per key is open.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskKey {
    pub kind: TaskKind,
    /// The instance ID, image name or plan ID.
    pub subject: String,
}

impl TaskKey {
    /// Returns the key of an operation on the instance or plan `id`.
    pub fn for_id(kind: TaskKind, id: Uuid) -> Self {
        Self {
            kind,
            subject: id.to_string(),
        }
    }

    /// Returns whether the agent repeats the operation after a failure. All attempts then share one task.
    fn is_periodic(&self) -> bool {
        matches!(
            self.kind,
            TaskKind::Replication | TaskKind::Backup | TaskKind::OffsiteCopy | TaskKind::Snapshot
        )
    }
}

/// Describes an operation that is starting.
#[derive(Debug, Clone)]
pub struct TaskSpec {
    pub key: TaskKey,
    pub target: TaskTarget,
    /// The requester, if the owner has recorded one.
    pub started_by: Option<String>,
    /// The request of an image download, which a retry repeats.
    pub download: Option<DownloadImage>,
}

impl TaskSpec {
    /// Describes an operation on an image or a plan.
    pub fn new(key: TaskKey, name: &str) -> Self {
        Self {
            key,
            target: TaskTarget {
                name: name.to_owned(),
                instance: None,
                destination: None,
            },
            started_by: None,
            download: None,
        }
    }

    /// Describes an operation on an instance.
    pub fn for_instance(kind: TaskKind, id: Uuid, name: &str) -> Self {
        let mut spec = Self::new(TaskKey::for_id(kind, id), name);
        spec.target.instance = Some(id);
        spec
    }

    /// Sets the host that receives the instance's data.
    #[must_use]
    pub fn with_destination(mut self, host: Uuid) -> Self {
        self.target.destination = Some(host);
        self
    }
}

/// How an operation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskOutcome {
    Succeeded,
    Failed(ApiError),
    /// The operation is no longer wanted. This also dismisses its failure.
    Cancelled,
}

impl From<Result<(), ApiError>> for TaskOutcome {
    fn from(result: Result<(), ApiError>) -> Self {
        match result {
            Ok(()) => Self::Succeeded,
            Err(error) if error.code == ErrorCode::Cancelled => Self::Cancelled,
            Err(error) => Self::Failed(error),
        }
    }
}

/// A task, with the data that the API does not expose.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TaskEntry {
    pub task: Task,
    pub key: TaskKey,
    /// See [`TaskSpec::download`]. Its URL may contain credentials, so it is kept only while a retry is
    /// possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub download: Option<DownloadImage>,
    /// How long the agent has been running since the task last changed. Tasks expire by this, because the wall
    /// clock can jump.
    #[serde(default)]
    idle_ms: i64,
    /// Tells the owner that a user has cancelled the task.
    #[serde(skip)]
    pub cancel: CancellationToken,
    /// Time of the last event.
    #[serde(skip)]
    published_at: Timestamp,
}

impl TaskEntry {
    fn new(id: Uuid, spec: TaskSpec, now: Timestamp) -> Self {
        Self {
            task: Task {
                id,
                kind: spec.key.kind,
                target: spec.target,
                started_by: spec.started_by,
                state: TaskState::Running,
                percent: None,
                steps: Vec::new(),
                error: None,
                started_at: now,
                updated_at: now,
                finished_at: None,
                dismissed: false,
                can_cancel: false,
                can_retry: false,
            },
            key: spec.key,
            download: spec.download,
            idle_ms: 0,
            cancel: CancellationToken::new(),
            published_at: now,
        }
    }

    /// Returns the task, with the times that lie in the future estimated from its age. The stored times stay,
    /// because it may be the present reading that is wrong.
    pub(super) fn dated(&self, now: Timestamp) -> Task {
        let mut task = self.task.clone();
        let is_future = |time: Timestamp| time.unix_ms() > now.unix_ms() + CLOCK_TOLERANCE_MS;
        let before = |time: Timestamp, ms: i64| Timestamp::from_unix_ms(time.unix_ms() - ms).unwrap_or(time);
        let last = task.finished_at.unwrap_or(task.started_at);
        let duration_ms = (last.unix_ms() - task.started_at.unix_ms()).max(0);
        let last = if is_future(last) {
            before(now, self.idle_ms.clamp(0, RETENTION_MS))
        } else {
            last
        };
        task.finished_at = task.finished_at.map(|_| last);
        if is_future(task.started_at) {
            task.started_at = before(last, duration_ms);
        }
        task
    }

    /// Begins another attempt. A dismissed failure stays dismissed, unless a user has requested the attempt.
    fn reopen(&mut self, spec: TaskSpec) {
        let task = &mut self.task;
        (task.state, task.error, task.finished_at) = (TaskState::Running, None, None);
        task.steps.clear();
        task.target = spec.target;
        if spec.started_by.is_some() {
            (task.started_by, task.dismissed) = (spec.started_by, false);
        }
        (self.download, self.cancel) = (spec.download, CancellationToken::new());
    }

    fn end(&mut self, state: TaskState, error: Option<ApiError>, now: Timestamp) {
        let task = &mut self.task;
        let was_running = task.state == TaskState::Running;
        (task.state, task.error, task.percent) = (state, error, None);
        task.finished_at = Some(now);
        task.dismissed &= state.is_failure();
        for step in &mut task.steps {
            if step.state == TaskState::Running || (!was_running && step.state.is_failure()) {
                step.state = state;
            }
        }
    }

    /// Updates the members that derive from a change.
    fn touch(&mut self, now: Timestamp) {
        use TaskKind::{
            Backup, ImageDownload, ImageSave, ImageUpload, Migration, Plan, Replication, Restore, Snapshot,
        };
        self.idle_ms = 0;
        let task = &mut self.task;
        task.updated_at = now.max(task.updated_at.next());
        let is_handing_over = (task.steps.last()).is_some_and(|step| step.kind == TaskStepKind::HandOver);
        task.can_cancel = task.state == TaskState::Running
            && match task.kind {
                ImageDownload
                | ImageUpload
                | ImageSave
                | TaskKind::ImageCopy
                | Backup
                | Plan
                | TaskKind::OffsiteCopy
                | TaskKind::BackupBrowse
                | TaskKind::RollingUpdate
                | TaskKind::HostReplacement
                | TaskKind::QuorumRecovery
                | TaskKind::RestoreTest
                | TaskKind::PoolArrival
                | TaskKind::StorageEvacuation
                | TaskKind::SelfTest
                | TaskKind::Batch
                | TaskKind::VmExport => true,
                TaskKind::InstanceEdit => {
                    (task.steps.last()).is_none_or(|step| step.kind != TaskStepKind::ApplyEdit)
                }
                TaskKind::FileRestore => {
                    (task.steps.last()).is_none_or(|step| step.kind != TaskStepKind::PlaceFiles)
                }
                TaskKind::PoolMove => !is_handing_over,
                // A handover can be abandoned only while the destination does not respond.
                Migration => !is_handing_over || task.error.is_some(),
                TaskKind::DiskMove => (task.steps.last())
                    .is_some_and(|step| matches!(step.kind, TaskStepKind::Wait | TaskStepKind::CopyDisks)),
                TaskKind::AppDeployment => (task.steps.last()).is_none_or(|step| {
                    matches!(step.kind, TaskStepKind::PrepareDocker | TaskStepKind::PullImages)
                }),
                // Once the instance is being created, there is nothing left to undo.
                TaskKind::VmImport => !task.steps.iter().any(|step| step.kind == TaskStepKind::Import),
                _ => false,
            };
        // An import stays interrupted only if it needs its password again.
        let can_retry_import = task.kind == TaskKind::VmImport && task.state != TaskState::Interrupted;
        // A cancelled update has returned its host to service, so there is no step to continue at.
        let can_retry_update = task.kind == TaskKind::RollingUpdate && task.state == TaskState::Failed;
        task.can_retry = (task.state.is_failure() || task.state == TaskState::Cancelled)
            && !task.dismissed
            && (matches!(
                task.kind,
                ImageDownload
                    | Replication
                    | Migration
                    | Backup
                    | Restore
                    | TaskKind::OffsiteCopy
                    | TaskKind::RestoreTest
                    | TaskKind::HostReplacement
                    | TaskKind::QuorumRecovery
                    | Snapshot
                    | Plan
            ) || can_retry_import
                || can_retry_update);
        if task.state != TaskState::Running && !task.can_retry {
            self.download = None;
        }
    }
}

/// All tasks of the host, and the changes that have yet to be published or saved.
#[derive(Debug, Default)]
pub(super) struct TaskTable {
    /// Oldest first: each ID is greater than those before it, whatever the clock says.
    entries: BTreeMap<Uuid, TaskEntry>,
    /// The newest task of each key.
    latest: HashMap<TaskKey, Uuid>,
    /// Requesters of operations that have not started yet.
    expected: HashMap<TaskKey, String>,
    /// Number of tasks that have ended since the table was loaded, by kind and final state.
    finished: HashMap<(TaskKind, TaskState), u64>,
    /// The instances whose finished tasks have changed.
    finished_instances: BTreeSet<Uuid>,
    events: Vec<Task>,
    is_unsaved: bool,
    unsaved_age: Duration,
}

impl TaskTable {
    /// Builds the table from stored entries. Those that were running become interrupted.
    pub(super) fn load(stored: Vec<TaskEntry>, now: Timestamp) -> Self {
        let mut table = Self::default();
        for mut entry in stored {
            if entry.task.state == TaskState::Running {
                entry.end(TaskState::Interrupted, None, now);
                entry.touch(now);
                table.is_unsaved = true;
            }
            table.insert(entry);
        }
        table.prune();
        table
    }

    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = &TaskEntry> {
        self.entries.values()
    }

    pub(super) fn get(&self, id: Uuid) -> Option<&TaskEntry> {
        self.entries.get(&id)
    }

    pub(super) fn expect_start(&mut self, key: TaskKey, requester: String) {
        if self.expected.len() >= TASKS_MAX {
            // Operations that never started would otherwise accumulate.
            self.expected.clear();
        }
        self.expected.insert(key, requester);
    }

    /// Opens a task, or reopens the one that was interrupted or whose periodic operation keeps failing.
    pub(super) fn start(
        &mut self,
        mut spec: TaskSpec,
        requester: Option<String>,
        now: Timestamp,
    ) -> CancellationToken {
        let expected = self.expected.remove(&spec.key);
        spec.started_by = spec.started_by.or(expected).or(requester);
        let latest = self.latest.get(&spec.key).and_then(|id| self.entries.get_mut(id));
        if let Some(entry) = latest {
            let (id, state) = (entry.task.id, entry.task.state);
            let has_same_destination = entry.task.target.destination == spec.target.destination;
            if has_same_destination && state == TaskState::Running {
                return entry.cancel.clone();
            }
            let is_resumed = state == TaskState::Interrupted && !entry.task.dismissed;
            if has_same_destination && (is_resumed || (state.is_failure() && spec.key.is_periodic())) {
                entry.reopen(spec);
                let cancel = entry.cancel.clone();
                self.record_change(id, now);
                return cancel;
            }
            if state == TaskState::Running {
                entry.end(TaskState::Cancelled, None, now);
            }
            if state != TaskState::Succeeded {
                self.dismiss(id, now);
            }
        }
        let newest = self.entries.last_key_value().map_or(0, |(id, _)| id.as_u128());
        let id = Uuid::now_v7().max(Uuid::from_u128(newest.saturating_add(1)));
        let entry = TaskEntry::new(id, spec, now);
        let cancel = entry.cancel.clone();
        self.insert(entry);
        self.record_change(id, now);
        self.prune();
        cancel
    }

    /// Makes `step` the current step. Returning to an earlier step drops the ones after it, which bounds the
    /// list of an operation that retries forever.
    pub(super) fn progress(
        &mut self,
        key: &TaskKey,
        step: TaskStepKind,
        percent: Option<u8>,
        wait: Option<ApiError>,
        now: Timestamp,
    ) {
        let Some(entry) = self.latest_mut(key) else { return };
        let kinds = entry.task.steps.iter().map(|earlier| earlier.kind);
        let completed = kinds.take_while(|kind| *kind != step);
        let steps = completed
            .map(|kind| (kind, TaskState::Succeeded))
            .chain([(step, TaskState::Running)])
            .map(|(kind, state)| TaskStep {
                kind,
                subject: None,
                state,
            })
            .collect();
        self.set_steps(key, steps, percent, wait, now);
    }

    pub(super) fn set_steps(
        &mut self,
        key: &TaskKey,
        steps: Vec<TaskStep>,
        percent: Option<u8>,
        wait: Option<ApiError>,
        now: Timestamp,
    ) {
        let running = self.latest_mut(key);
        let Some(entry) = running.filter(|entry| entry.task.state == TaskState::Running) else {
            return;
        };
        let id = entry.task.id;
        if entry.task.steps != steps || entry.task.error != wait {
            (entry.task.steps, entry.task.error, entry.task.percent) = (steps, wait, percent);
            self.record_change(id, now);
        } else if entry.task.percent != percent {
            entry.task.percent = percent;
            entry.touch(now);
            if now.unix_ms().abs_diff(entry.published_at.unix_ms()) >= PROGRESS_EVENT_INTERVAL_MS {
                entry.published_at = now;
                let task = entry.dated(now);
                self.events.push(task);
            }
        }
    }

    pub(super) fn finish(&mut self, key: &TaskKey, outcome: TaskOutcome, now: Timestamp) {
        let Some(entry) = self.latest_mut(key) else { return };
        let (id, state) = (entry.task.id, entry.task.state);
        let is_unfinished = matches!(state, TaskState::Running | TaskState::Interrupted)
            || (state == TaskState::Failed && key.is_periodic());
        match outcome {
            TaskOutcome::Cancelled if state.is_failure() => return self.dismiss(id, now),
            _ if !is_unfinished => return,
            TaskOutcome::Failed(error) if state == TaskState::Failed => {
                if entry.task.error.as_ref() == Some(&error) {
                    return;
                }
                entry.task.error = Some(error);
            }
            TaskOutcome::Failed(error) => entry.end(TaskState::Failed, Some(error), now),
            TaskOutcome::Succeeded => entry.end(TaskState::Succeeded, None, now),
            TaskOutcome::Cancelled => entry.end(TaskState::Cancelled, None, now),
        }
        let (kind, new_state) = (entry.task.kind, entry.task.state);
        if new_state != state {
            *self.finished.entry((kind, new_state)).or_default() += 1;
        }
        self.record_change(id, now);
    }

    pub(super) fn finished_counts(&self) -> &HashMap<(TaskKind, TaskState), u64> {
        &self.finished
    }

    pub(super) fn fail(&mut self, spec: TaskSpec, error: ApiError, now: Timestamp) {
        let key = spec.key.clone();
        let is_repeat = (self.latest_mut(&key)).is_some_and(|entry| entry.task.state == TaskState::Failed);
        if !is_repeat || self.expected.contains_key(&key) {
            self.start(spec, None, now);
        }
        self.finish(&key, TaskOutcome::Failed(error), now);
    }

    pub(super) fn dismiss(&mut self, id: Uuid, now: Timestamp) {
        if let Some(entry) = self.entries.get_mut(&id)
            && entry.task.state != TaskState::Running
            && !entry.task.dismissed
        {
            entry.task.dismissed = true;
            self.record_change(id, now);
        }
    }

    /// Adds running time of the agent to the age of all tasks.
    pub(super) fn age(&mut self, elapsed: Duration) {
        let elapsed_ms = i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX);
        for entry in self.entries.values_mut() {
            entry.idle_ms = entry.idle_ms.saturating_add(elapsed_ms);
        }
        self.unsaved_age += elapsed;
        if self.unsaved_age >= AGE_SAVE_INTERVAL {
            self.mark_age_unsaved();
        }
        self.prune();
    }

    pub(super) fn mark_age_unsaved(&mut self) {
        self.unsaved_age = Duration::ZERO;
        self.is_unsaved |= !self.entries.is_empty();
    }

    /// Drops expired tasks, and the oldest ones beyond [`TASKS_MAX`]. Scheduled backups and snapshots go
    /// first, because they would crowd out everything else. Failures that need attention go last, and running
    /// tasks never.
    fn prune(&mut self) {
        let count_before = self.entries.len();
        (self.entries)
            .retain(|_, entry| entry.task.state == TaskState::Running || entry.idle_ms < RETENTION_MS);
        let excess = self.entries.len().saturating_sub(TASKS_MAX);
        if excess > 0 {
            let tasks = self.entries.values().map(|entry| &entry.task);
            let mut finished: Vec<(bool, bool, Uuid)> = tasks
                .filter(|task| task.state != TaskState::Running)
                .map(|task| (task.needs_attention(), !is_routine(task), task.id))
                .collect();
            finished.sort_unstable();
            for (.., id) in finished.into_iter().take(excess) {
                self.entries.remove(&id);
            }
        }
        if self.entries.len() != count_before {
            self.latest.retain(|_, id| self.entries.contains_key(id));
            self.is_unsaved = true;
        }
    }

    /// Returns the changed tasks that have yet to be published.
    pub(super) fn take_events(&mut self) -> Vec<Task> {
        std::mem::take(&mut self.events)
    }

    pub(super) fn take_finished_instances(&mut self) -> BTreeSet<Uuid> {
        std::mem::take(&mut self.finished_instances)
    }

    pub(super) fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    pub(super) fn mark_unsaved(&mut self) {
        self.is_unsaved = true;
    }

    /// Returns all entries if anything but a percentage has changed since the last call.
    pub(super) fn take_unsaved(&mut self) -> Option<Vec<TaskEntry>> {
        std::mem::take(&mut self.is_unsaved).then(|| self.entries.values().cloned().collect())
    }

    fn insert(&mut self, entry: TaskEntry) {
        self.latest.insert(entry.key.clone(), entry.task.id);
        self.entries.insert(entry.task.id, entry);
    }

    pub(super) fn latest_mut(&mut self, key: &TaskKey) -> Option<&mut TaskEntry> {
        self.entries.get_mut(self.latest.get(key)?)
    }

    /// Queues an event and a write for a task that has changed.
    fn record_change(&mut self, id: Uuid, now: Timestamp) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.touch(now);
            entry.published_at = now;
            self.events.push(entry.dated(now));
            if entry.task.state != TaskState::Running {
                self.finished_instances.extend(entry.task.target.instance);
            }
            self.is_unsaved = true;
        }
    }
}

/// Returns whether the task is a scheduled backup, off-site copy, restore test or snapshot that succeeded.
fn is_routine(task: &Task) -> bool {
    matches!(
        task.kind,
        TaskKind::Backup | TaskKind::OffsiteCopy | TaskKind::RestoreTest | TaskKind::Snapshot
    ) && task.state == TaskState::Succeeded
        && task.started_by.is_none()
}
