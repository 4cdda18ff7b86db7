//! The app's side of [batches](pool_ops::batch): its connections by agent ID, and the progress that the UI shows.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::client::{Client, ClientError, RequestContext};
use api::{BatchStep, BatchStepStatus, StartBatch, TaskState};
use futures::FutureExt as _;
use pool_ops::batch::{Hosts, Submission, outcome, submit, submit_one};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::App;
use crate::error::AppError;

impl Hosts for App {
    fn client(&self, agent: Uuid) -> Result<Client, ClientError> {
        let client = self
            .host_of_agent(agent)
            .and_then(|host| self.hosts().client(host));
        client.map_err(|error| ClientError::refused("reach a host", error.to_api()))
    }
}

impl App {
    /// Returns the ID by which the other hosts know a host.
    pub(crate) fn agent_of_host(&self, host: Uuid) -> Result<Uuid, AppError> {
        if let Some(agent) = self.pool().read(|view| Some(view.host(host)?.info.as_ref()?.id)) {
            return Ok(agent);
        }

        // A host that has never reported is not connected, which says more.
        self.hosts().client(host)?;
        Err(AppError::UnknownHost { id: host })
    }

    /// Returns this app's ID of the host with an agent ID.
    pub(crate) fn host_of_agent(&self, agent: Uuid) -> Result<Uuid, AppError> {
        let host = self
            .pool()
            .read(|view| view.host_ids_by_agent().get(&agent).copied());
        host.ok_or(AppError::UnknownHost { id: agent })
    }

    /// Like [`agent_error`](Self::agent_error), by agent ID.
    pub(crate) fn error_of_agent(&self, agent: Uuid, err: ClientError) -> AppError {
        self.agent_error(self.host_of_agent(agent).unwrap_or(agent), err)
    }
}

/// Has a batch of one step carried out.
pub(crate) async fn run_one(app: &App, context: &RequestContext, step: BatchStep) -> Result<(), AppError> {
    let agent = step.machine;
    let result = Box::pin(submit_one(app, context, step)).await;
    result.map_err(|err| app.error_of_agent(agent, err))
}

/// Like [`run_one`], but returns once the step is under way. A later failure goes to the activity log.
pub(crate) async fn start_one(
    app: &Arc<App>,
    context: &RequestContext,
    step: BatchStep,
) -> Result<(), AppError> {
    let (report, mut reports) = mpsc::channel(1);
    let (owner, context) = (Arc::clone(app), context.clone());

    let follow = async move {
        let (app, agent, name) = (owner.as_ref(), step.machine, step.name.clone());
        let batch = StartBatch::of([step]);
        let on_progress = |_: &[BatchStepStatus]| drop(report.try_send(Ok(())));
        let submission = Submission {
            on_progress: &on_progress,
            ..Submission::new(&batch)
        };

        match Box::pin(submit(app, &context, &submission))
            .await
            .map(|ended| outcome(&ended))
        {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                let host = app.host_of_agent(agent).ok().and_then(|host| app.host_name(host));
                app.recorder()
                    .record_failed_command(host, Some(name), error, context.request_id())
                    .await;
            }
            Err(err) => drop(report.try_send(Err(app.error_of_agent(agent, err)))),
        }
    };
    app.spawn(
        app.shutdown_token()
            .clone()
            .run_until_cancelled_owned(follow)
            .map(drop),
    );

    reports.recv().await.unwrap_or(Ok(()))
}

#[derive(Debug, Default)]
struct Progress {
    steps: Option<Vec<BatchStepStatus>>,
    cancel: CancellationToken,
}

/// The batches that commands of this app are waiting for, by the ID that the UI has chosen.
#[derive(Debug, Default)]
pub(crate) struct RunningBatches(Mutex<HashMap<Uuid, Progress>>);

impl RunningBatches {
    /// Begins a batch, before its steps are decided: a second click would find the pool half changed.
    pub(crate) fn begin(&self, key: Uuid) -> Result<RunningBatch<'_>, AppError> {
        match self.lock().entry(key) {
            Entry::Occupied(_) => Err(AppError::BatchRunning),
            Entry::Vacant(free) => Ok(RunningBatch {
                all: self,
                key,
                cancel: free.insert(Progress::default()).cancel.clone(),
            }),
        }
    }

    pub(crate) fn progress(&self, key: Uuid) -> Option<Vec<BatchStepStatus>> {
        self.lock().get(&key)?.steps.clone()
    }

    pub(crate) fn cancel(&self, key: Uuid) {
        if let Some(progress) = self.lock().get(&key) {
            progress.cancel.cancel();
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, Progress>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A batch that the UI can watch and cancel, until this is dropped.
pub(crate) struct RunningBatch<'a> {
    all: &'a RunningBatches,
    key: Uuid,
    cancel: CancellationToken,
}

impl RunningBatch<'_> {
    /// Has the batch carried out under `id`, and records its failed steps in the activity log.
    pub(crate) async fn submit(
        &self,
        app: &App,
        context: &RequestContext,
        id: Uuid,
        batch: &StartBatch,
    ) -> Result<Vec<BatchStepStatus>, AppError> {
        let on_progress = |steps: &[BatchStepStatus]| {
            if let Some(progress) = self.all.lock().get_mut(&self.key) {
                progress.steps = Some(steps.to_vec());
            }
        };
        let submission = Submission {
            id,
            cancel: self.cancel.clone(),
            on_progress: &on_progress,
            ..Submission::new(batch)
        };
        let ended = Box::pin(submit(app, context, &submission)).await;
        let ended = ended.map_err(|err| AppError::Batch(err.to_api()))?;

        for (step, status) in batch.steps.iter().zip(&ended) {
            if let Some(error) = status.error.clone() {
                let host = app
                    .host_of_agent(step.machine)
                    .ok()
                    .and_then(|host| app.host_name(host));
                app.recorder()
                    .record_failed_command(host, Some(step.name.clone()), error, context.request_id())
                    .await;
            }
        }
        Ok(ended)
    }

    /// Has independent steps carried out, and returns a status for each. One that could not be decided has failed.
    pub(crate) async fn submit_each(
        &self,
        app: &App,
        context: &RequestContext,
        steps: Vec<Result<BatchStep, AppError>>,
    ) -> Result<Vec<BatchStepStatus>, AppError> {
        let batch = StartBatch::of(steps.iter().flatten().cloned());
        let mut ended = self.submit(app, context, self.key, &batch).await?.into_iter();

        let statuses = steps.iter().map(|step| match step {
            Ok(_) => ended.next().unwrap_or(BatchStepStatus::new(TaskState::Cancelled)),
            Err(error) => BatchStepStatus {
                state: TaskState::Failed,
                error: Some(error.to_api()),
            },
        });
        Ok(statuses.collect())
    }
}

impl Drop for RunningBatch<'_> {
    fn drop(&mut self) {
        self.all.lock().remove(&self.key);
    }
}
