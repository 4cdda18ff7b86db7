//! The batches that this host carries out.

use std::collections::{HashMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::Retry;
use api::{
    ApiError, Batch, BatchStepStatus, ErrorCode, StartBatch, TASK_STEPS_MAX, TaskKind, TaskState, TaskStep,
    TaskStepKind, Timestamp,
};
use pool_ops::batch::{self, Hosts as _, Journal};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::records::Records;
use super::{Environment, context_for};
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec, requester};
use crate::sys::clock::now;

/// Maximum number of batches that run at the same time.
const RUNNING_MAX: usize = 64;
/// How many batches that have ended remain for their clients to read.
const ENDED_MAX: usize = 64;
/// A batch that began longer ago is not resumed: its user may have done the rest, or changed their mind.
const RESUME_AGE_MAX: Duration = Duration::from_secs(60 * 60);
/// How long a resumed batch waits for the cluster network to come up.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);
const PEER_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A longer name of a step is cut in the task.
const SUBJECT_CHARS_MAX: usize = 200;
/// Minimum interval between writes of the progress of independent steps. A resumed batch allows for the lag.
const SAVE_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct BatchRecord {
    batch: StartBatch,
    requester: Option<String>,
    started_at: Timestamp,
}

/// Apart from the record, which is large and never changes.
#[derive(Debug, Serialize, Deserialize)]
struct BatchProgress {
    steps: Vec<BatchStepStatus>,
}

#[derive(Debug, Default)]
struct Batches {
    running: HashMap<Uuid, Batch>,
    /// Oldest first.
    ended: VecDeque<(Uuid, Batch)>,
}

impl Batches {
    fn get(&self, id: Uuid) -> Option<&Batch> {
        let ended = || self.ended.iter().find(|(other, _)| *other == id);
        self.running.get(&id).or_else(|| Some(&ended()?.1))
    }
}

/// Runs batches, and resumes them after a restart.
#[derive(Debug)]
pub struct BatchRunner {
    environment: Environment,
    records: Records<BatchRecord>,
    progress: Records<BatchProgress>,
    batches: Mutex<Batches>,
}

impl BatchRunner {
    pub fn open(state_dir: &Path, environment: Environment) -> Arc<Self> {
        let runner = Arc::new(Self {
            environment,
            records: Records::new(state_dir, "batches"),
            progress: Records::new(state_dir, "batch-progress"),
            batches: Mutex::default(),
        });

        for (id, record) in runner.records.load_all() {
            runner.resume(id, record);
        }
        runner
    }

    pub fn get(&self, id: Uuid) -> Option<Batch> {
        self.batches().get(id).cloned()
    }

    /// Starts a batch, unless one with this ID is known.
    pub fn start(self: &Arc<Self>, id: Uuid, batch: StartBatch) -> Result<Batch, ApiError> {
        batch.validate()?;

        let mut batches = self.batches();
        if let Some(known) = batches.get(id) {
            return Ok(known.clone());
        }
        if batches.running.len() >= RUNNING_MAX {
            let message = format!("this host is running {RUNNING_MAX} batches; wait for one of them to end");
            return Err(ApiError::new(ErrorCode::WrongState, message).with("why", "busy"));
        }

        let record = BatchRecord {
            batch,
            requester: requester::current(),
            started_at: now(),
        };
        let (status, cancel) = self.open_task(id, &record, None);
        batches.running.insert(id, status.clone());

        let (runner, steps) = (Arc::clone(self), status.steps.clone());
        self.environment.spawn(async move {
            if !record.batch.has_secrets() {
                runner.records.save(id, record.clone()).await;
            }
            runner.run(id, &record, steps, &cancel).await;
        });
        Ok(status)
    }

    fn resume(self: &Arc<Self>, id: Uuid, record: BatchRecord) {
        let runner = Arc::clone(self);

        // A clock that is wrong in either direction errs on the side of changing nothing. The task stays interrupted.
        let age = Duration::from_millis(now().unix_ms().abs_diff(record.started_at.unix_ms()));
        if age > RESUME_AGE_MAX || record.batch.validate().is_err() {
            return self.environment.spawn(async move { runner.forget(id).await });
        }

        let saved = self.progress.load(id).map(|progress| progress.steps);
        let (mut status, cancel) = self.open_task(id, &record, saved);
        batch::fail_unrepeatable_steps(&record.batch, &mut status.steps);
        let steps = status.steps.clone();
        self.batches().running.insert(id, status);

        self.environment.spawn(async move {
            runner.wait_for_hosts(&record.batch).await;
            runner.run(id, &record, steps, &cancel).await;
        });
    }

    fn open_task(
        &self,
        id: Uuid,
        record: &BatchRecord,
        saved: Option<Vec<BatchStepStatus>>,
    ) -> (Batch, CancellationToken) {
        let steps = &record.batch.steps;
        let key = TaskKey::for_id(TaskKind::Batch, id);
        let mut task = TaskSpec::new(
            key.clone(),
            steps.first().map_or("", |step| step.action.purpose()),
        );
        task.started_by.clone_from(&record.requester);

        let task_log = &self.environment.task_log;
        let cancel = task_log.start(task);

        let all_pending = || vec![BatchStepStatus::new(TaskState::Pending); steps.len()];
        let status = Batch {
            task: task_log.latest(&key).map(|task| task.id).unwrap_or_default(),
            state: TaskState::Running,
            steps: saved
                .filter(|saved| saved.len() == steps.len())
                .unwrap_or_else(all_pending),
        };
        (status, cancel)
    }

    /// An agent that has just started reaches no peer yet. That must not fail the batch, and undo it.
    async fn wait_for_hosts(&self, batch: &StartBatch) {
        let retry = Retry::until(tokio::time::Instant::now() + PEER_TIMEOUT, PEER_POLL_INTERVAL);
        let context = &context_for(None);

        for host in batch::involved_hosts(batch) {
            let ask = || async move { self.environment.client(host)?.host(context).await };
            let _fails_its_steps = retry.run(ask, |_| true).await;
        }
    }

    async fn run(
        &self,
        id: Uuid,
        record: &BatchRecord,
        steps: Vec<BatchStepStatus>,
        cancel: &CancellationToken,
    ) {
        let context = context_for(record.requester.as_deref());
        let journal = BatchJournal {
            runner: self,
            id,
            batch: &record.batch,
            saved_at: Mutex::new(Instant::now()),
        };
        journal.publish(&steps);
        let steps = batch::run(
            &self.environment,
            &context,
            &record.batch,
            steps,
            cancel,
            &journal,
        )
        .await;

        // Before anyone learns of the end, so that a batch that was reported is never resumed.
        self.forget(id).await;

        journal.publish(&steps);
        let outcome = TaskOutcome::from(batch::outcome(&steps));
        let state = match outcome {
            TaskOutcome::Succeeded => TaskState::Succeeded,
            TaskOutcome::Failed(_) => TaskState::Failed,
            TaskOutcome::Cancelled => TaskState::Cancelled,
        };
        let key = TaskKey::for_id(TaskKind::Batch, id);
        self.environment.task_log.finish(&key, outcome);

        let mut batches = self.batches();
        if let Some(batch) = batches.running.remove(&id) {
            batches.ended.push_back((id, Batch { state, ..batch }));
        }
        if batches.ended.len() > ENDED_MAX {
            batches.ended.pop_front();
        }
    }

    async fn forget(&self, id: Uuid) {
        // The record first: without its progress, it would start from the beginning.
        self.records.remove(id).await;
        self.progress.remove(id).await;
    }

    fn batches(&self) -> MutexGuard<'_, Batches> {
        self.batches.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Saves the progress of one batch, and shows it to its client and in its task.
struct BatchJournal<'a> {
    runner: &'a BatchRunner,
    id: Uuid,
    batch: &'a StartBatch,
    saved_at: Mutex<Instant>,
}

impl BatchJournal<'_> {
    fn publish(&self, steps: &[BatchStepStatus]) {
        if let Some(batch) = self.runner.batches().running.get_mut(&self.id) {
            batch.steps = steps.to_vec();
        }

        let listed = self.batch.steps.iter().zip(steps).take(TASK_STEPS_MAX);
        let listed = listed.map(|(step, status)| TaskStep {
            kind: TaskStepKind::Change,
            subject: Some(step.name.chars().take(SUBJECT_CHARS_MAX).collect()),
            state: status.state,
        });
        let ended = steps.iter().filter(|step| step.state != TaskState::Pending);
        let percent = u8::try_from(ended.count() * 100 / steps.len().max(1)).ok();

        let key = TaskKey::for_id(TaskKind::Batch, self.id);
        let task_log = &self.runner.environment.task_log;
        task_log.set_steps(&key, listed.collect(), percent, None);
    }

    fn is_save_due(&self) -> bool {
        let mut saved_at = self.saved_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = self.batch.all_or_none || saved_at.elapsed() >= SAVE_INTERVAL;

        if is_due {
            *saved_at = Instant::now();
        }
        is_due
    }
}

impl Journal for BatchJournal<'_> {
    async fn record(&self, steps: &[BatchStepStatus]) {
        if self.is_save_due() && !self.batch.has_secrets() {
            let progress = BatchProgress {
                steps: steps.to_vec(),
            };

            // Progress that is out of date would be worse than none.
            if !self.runner.progress.save(self.id, progress).await {
                self.runner.forget(self.id).await;
            }
        }
        self.publish(steps);
    }
}
