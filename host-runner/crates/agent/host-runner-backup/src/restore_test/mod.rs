//! Restore tests: restore an instance's newest backup, boot it without a network, record the result, and discard it.
//!
//! ```text
//! STATE/backups-test-schedules.json    when the instances of each job are tested
//!       backups-tests.json             the results on this host
//!       backups-sandbox/ID/            lock and firmware state of the running test's guest
//! RUNTIME/sandbox/ID/                  its sockets and logs
//! ```
//!
//! The guest is not an instance. It has a random ID, no record and directories of its own, so nothing that lists
//! instances can see it, and nothing that it can open belongs to the original.

mod attempt;
mod boot;
mod history;
mod sandbox;
mod schedules;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::{
    ApiError, ErrorCode, Problem, RESTORE_TEST_BOOT_TIMEOUT_S_MAX, RestoreTest, RestoreTestStatus,
    StartRestoreTest, Task, TaskKind, TaskStepKind,
};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use self::history::{HistoryStore, ScheduledInstance, TestHistory};
use self::sandbox::Sandbox;
use self::schedules::StoredSchedules;
use super::history::RecordedTest;
use super::restic::StoredBackup;
use super::{BackupError, BackupManager, RETRY_DELAY, lock, sequence};
use crate::cluster::replicated::Replicated;
use crate::compute::error::InstanceError;
use crate::compute::manager::InstanceManager;
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::clock::now;
use crate::sys::periodic::{BackgroundTask, Periodic};

const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The state of this host's restore tests.
#[derive(Debug)]
pub struct RestoreTests {
    pub(super) schedules: Replicated<StoredSchedules>,
    history: HistoryStore,
    sandbox: Sandbox,
    /// The single permit to use the sandbox.
    turn: Semaphore,
    /// The tests that are running or waiting, by instance.
    open: Mutex<BTreeMap<Uuid, OpenTest>>,
    workers: TaskTracker,
    stop: CancellationToken,
    wake: Notify,
}

#[derive(Debug, Default)]
struct OpenTest {
    /// Why the last attempt was skipped.
    postponed: Option<ApiError>,
    /// Ends the wait after a skipped attempt.
    retry: Arc<Notify>,
}

/// Why an attempt ended before the guest was ready.
#[derive(Debug)]
enum TestError {
    /// The host cannot run the test now, which says nothing about the backup.
    Postponed(ApiError),
    Failed(ApiError),
}

impl From<ApiError> for TestError {
    fn from(error: ApiError) -> Self {
        match error.code {
            ErrorCode::InsufficientMemory | ErrorCode::InsufficientDisk | ErrorCode::DiskFull => {
                Self::Postponed(error)
            }
            _ => Self::Failed(error),
        }
    }
}

impl RestoreTests {
    pub fn open(state_dir: &Path, instances: &InstanceManager) -> Self {
        Self {
            schedules: Replicated::open(state_dir, instances.admission.facts.tombstones()),
            history: HistoryStore::open(state_dir),
            sandbox: Sandbox::new(state_dir, instances),
            turn: Semaphore::new(1),
            open: Mutex::default(),
            workers: TaskTracker::new(),
            stop: CancellationToken::new(),
            wake: Notify::new(),
        }
    }
}

fn task_key(instance: Uuid) -> TaskKey {
    TaskKey::for_id(TaskKind::RestoreTest, instance)
}

impl BackupManager {
    /// Starts the scheduled tests and exchanges their schedules until `cancel` is triggered, and then discards the
    /// running test's guest.
    pub fn run_restore_tests(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let tests = &self.restore_tests;
            let scheduler = async {
                // The guest of a killed agent is still running.
                if let Ok(_turn) = tests.turn.acquire().await {
                    tests.sandbox.clear_or_log().await;
                }
                let mut schedule = Periodic::fixed_delay(POLL_INTERVAL, &cancel);
                while schedule.next_pass_or(tests.wake.notified()).await {
                    self.start_due_test().await;
                }
            };
            let gossip = cancel.run_until_cancelled(self.run_test_schedule_gossip(&cancel));
            tokio::join!(scheduler, gossip);
            tests.stop.cancel();
            tests.workers.close();
            tests.workers.wait().await;
        })
    }

    /// Queues a test of an instance's newest backup, and returns its task. If the instance has an open test already,
    /// that one stops waiting for its next attempt.
    ///
    /// # Errors
    /// Fails if the request is invalid, or if this host does not have the instance or a backup of it.
    pub async fn start_restore_test(
        self: &Arc<Self>,
        id: Uuid,
        request: StartRestoreTest,
    ) -> Result<Task, ApiError> {
        let allowed = 1..=RESTORE_TEST_BOOT_TIMEOUT_S_MAX;
        if request
            .boot_timeout_s
            .is_some_and(|seconds| !allowed.contains(&seconds))
        {
            let rule = format!("must be between 1 and {RESTORE_TEST_BOOT_TIMEOUT_S_MAX}");
            let field = "boot_timeout_s";
            return Err(BackupError::InvalidField { field, rule }.to_api());
        }
        let record = self.instances.registry.get(id).await;
        let record = record.ok_or_else(|| InstanceError::NotFound { id }.to_api())?;
        self.ensure_settings_are_readable()
            .map_err(|error| error.to_api())?;
        if !self.has_testable_backup(id) {
            let name = record.spec.name;
            return Err(BackupError::NothingToTest { name }.to_api());
        }
        self.open_test(id, &record.spec.name, request);
        let task = self.instances.task_log.latest(&task_key(id));
        task.ok_or_else(|| ApiError::new(ErrorCode::Internal, "the restore test has no task"))
    }

    /// Returns an instance's results on all hosts, newest first.
    pub fn restore_test_results(&self, id: Uuid) -> Vec<RestoreTest> {
        self.recorded_tests(id)
            .into_iter()
            .map(|recorded| recorded.test)
            .collect()
    }

    /// Returns an instance's results on this host, newest first.
    pub(super) fn own_tests(&self, id: Uuid) -> Vec<RecordedTest> {
        let mut results = self
            .restore_tests
            .history
            .read(|history| history.results(id).to_vec());
        let settings = lock(&self.settings);
        for recorded in &mut results {
            // An older agent did not record the target.
            if let Some(first) = settings.repositories.first()
                && recorded.sequence == 0
                && recorded.test.started_at >= first.state.enabled_at
            {
                recorded.destination = Some(first.config.destination.clone());
            }
        }
        results
    }

    pub(super) fn all_own_tests(&self) -> BTreeMap<Uuid, Vec<RecordedTest>> {
        let instances = self.restore_tests.history.read(TestHistory::instances);
        instances
            .into_iter()
            .map(|(id, _)| (id, self.own_tests(id)))
            .collect()
    }

    /// Tests of another target prove nothing about the current one, unless the tested backup has moved there.
    fn recorded_test_status(&self, id: Uuid) -> RestoreTestStatus {
        let (targets, mut results) = (self.current_targets(), self.recorded_tests(id));
        results.retain(|recorded| {
            let is_tested = |backup: &StoredBackup| Some(backup.identity()) == recorded.backup.as_deref();
            (recorded.destination.as_ref()).is_some_and(|destination| targets.contains(destination))
                || self.catalog.backups_at(id, &targets).iter().any(is_tested)
        });
        (self.restore_tests.history).read(|history| history.status(id, &results))
    }

    pub(super) fn restore_test_status(&self, record: &InstanceRecord) -> RestoreTestStatus {
        let tests = &self.restore_tests;
        let open = lock(&tests.open)
            .get(&record.id)
            .map(|open| open.postponed.clone());
        let is_scheduled = !self.test_schedules_of(record).is_empty();
        let recorded = self.recorded_test_status(record.id);
        RestoreTestStatus {
            is_scheduled,
            is_overdue: is_scheduled && recorded.is_overdue,
            is_running: matches!(open, Some(None)),
            postponed: open.flatten(),
            ..recorded
        }
    }

    /// Returns the failed and the overdue tests of the instances that this host has backed up.
    pub fn restore_test_problems(&self) -> Vec<Problem> {
        let instances = self.restore_tests.history.read(TestHistory::instances);
        let (mut problems, mut overdue) = (Vec::new(), Vec::new());
        for (id, name) in instances.into_iter().filter(|(id, _)| self.has_backup(*id)) {
            let status = self.recorded_test_status(id);
            // No later test would clear the failure of a single manual one, so dismissing its task does.
            let task = self.instances.task_log.latest(&task_key(id));
            let is_relevant = status.is_scheduled || task.is_some_and(|task| task.is_open());
            if status.is_overdue {
                overdue.push(name.clone());
            }
            if is_relevant && status.last.is_some_and(|last| last.outcome.is_failure()) {
                problems.push(Problem::RestoreTestFailed { id, name });
            }
        }
        if !overdue.is_empty() {
            problems.push(Problem::RestoreTestsOverdue { instances: overdue });
        }
        problems
    }

    fn has_testable_backup(&self, id: Uuid) -> bool {
        let targets: Vec<_> = self
            .target_configs()
            .into_iter()
            .map(|own| own.destination)
            .collect();
        self.has_backup(id) || !self.catalog.backups_at(id, &targets).is_empty()
    }

    /// Opens the next due test once no other is ready to run, so that a manual test waits for one at most.
    async fn start_due_test(self: &Arc<Self>) {
        let (tests, now) = (&self.restore_tests, now());
        let describe = |record: &InstanceRecord| {
            let is_testable = !record.intent.deleting && self.has_backup(record.id);
            let schedules = self.test_schedules_of(record);
            let starts = schedules
                .iter()
                .filter_map(|entry| schedules::latest_start(entry, now));
            let instance = ScheduledInstance {
                name: record.spec.name.clone(),
                latest_start: starts.max().filter(|_| is_testable),
            };
            (record.id, instance)
        };
        let describe_all = |records: &InstanceRecords| records.values().map(describe).collect();
        let instances: BTreeMap<Uuid, ScheduledInstance> = self.instances.registry.read(describe_all).await;
        let mut backed_up = self.catalog.instances();
        if self.catalog.is_behind() {
            backed_up.extend(
                tests
                    .history
                    .read(TestHistory::instances)
                    .into_iter()
                    .map(|(id, _)| id),
            );
        }
        let due = tests
            .history
            .update(|history| history.plan(&instances, &backed_up, now));
        let next = {
            let open = lock(&tests.open);
            let is_idle = open.values().all(|test| test.postponed.is_some());
            due.into_iter().find(|id| is_idle && !open.contains_key(id))
        };
        if let Some((id, instance)) = next.and_then(|id| instances.get_key_value(&id)) {
            self.open_test(*id, &instance.name, StartRestoreTest::default());
        }
    }

    fn open_test(self: &Arc<Self>, id: Uuid, name: &str, request: StartRestoreTest) {
        let (tests, log) = (&self.restore_tests, &self.instances.task_log);
        let mut open = lock(&tests.open);
        if let Some(test) = open.get(&id) {
            test.retry.notify_one();
            return;
        }
        let retry = Arc::clone(&open.entry(id).or_default().retry);
        let cancel = log.start(TaskSpec::for_instance(TaskKind::RestoreTest, id, name));
        log.progress(&task_key(id), TaskStepKind::Wait, None, None);
        let (this, name) = (Arc::clone(self), name.to_owned());
        tests.workers.spawn(async move {
            let result = Box::pin(this.test_until_decided(id, request, &retry, &cancel)).await;
            this.close_test(id, &name, result);
        });
    }

    /// Repeats attempts until one has a result. Returns `None` if the test is cancelled, the instance has left the
    /// host, or the agent stops.
    async fn test_until_decided(
        &self,
        id: Uuid,
        request: StartRestoreTest,
        retry: &Notify,
        cancel: &CancellationToken,
    ) -> Option<RecordedTest> {
        let tests = &self.restore_tests;
        loop {
            let turn = self.unless_cancelled(cancel, tests.turn.acquire()).await?.ok()?;
            let record = self.instances.registry.get(id).await?;
            self.set_postponed(id, None);
            let attempt = Box::pin(self.attempt_restore_test(&record, request));
            let attempt = self.unless_cancelled(cancel, attempt).await;
            tests.sandbox.clear_or_log().await;
            drop(turn);
            match attempt? {
                Ok(result) => return Some(result),
                Err(reason) => self.set_postponed(id, Some(reason)),
            }
            tests.wake.notify_one();
            let delay = tokio::time::timeout(RETRY_DELAY, retry.notified());
            let _requested_or_elapsed = self.unless_cancelled(cancel, delay).await?;
        }
    }

    async fn unless_cancelled<T>(
        &self,
        cancel: &CancellationToken,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let work = cancel.run_until_cancelled(work);
        self.restore_tests.stop.run_until_cancelled(work).await.flatten()
    }

    fn set_postponed(&self, id: Uuid, reason: Option<ApiError>) {
        if let Some(test) = lock(&self.restore_tests.open).get_mut(&id) {
            test.postponed.clone_from(&reason);
        }
        (self.instances.task_log).progress(&task_key(id), TaskStepKind::Wait, None, reason);
    }

    fn close_test(&self, id: Uuid, name: &str, mut result: Option<RecordedTest>) {
        let tests = &self.restore_tests;
        let outcome = match &result {
            // The next agent finds the task interrupted, and a scheduled test still due.
            None if tests.stop.is_cancelled() => return,
            None => TaskOutcome::Cancelled,
            Some(recorded) => (recorded.test.problem)
                .clone()
                .map_or(TaskOutcome::Succeeded, TaskOutcome::Failed),
        };
        if let Some(recorded) = &mut result {
            let last = self.recorded_tests(id).first().map_or(0, |last| last.sequence);
            recorded.sequence = sequence::next(last, now());
        }
        tests
            .history
            .update(|history| history.record(id, name, result, now()));
        // Under the lock, so that a new request finds either both the test and its task open, or neither.
        let mut open = lock(&tests.open);
        open.remove(&id);
        self.instances.task_log.finish(&task_key(id), outcome);
        tests.wake.notify_one();
    }
}
