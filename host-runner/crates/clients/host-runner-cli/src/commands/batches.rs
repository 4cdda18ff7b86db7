//! The command line's side of [batches](pool_ops::batch).

use api::client::{Client, ClientError};
use api::{ApiError, BatchAction, BatchStep, BatchStepStatus, StartBatch, TaskState};
use pool_ops::batch::{Hosts, Submission, outcome, submit};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::print_notice;
use super::progress::Progress;

/// The status that a shell reports for a command that Ctrl+C has ended.
const INTERRUPTED_STATUS: i32 = 130;

impl Hosts for AgentClient {
    fn client(&self, host: Uuid) -> Result<Client, ClientError> {
        Ok(self.for_host(host).client)
    }
}

impl AgentClient {
    /// Returns the step of a batch that makes a change on this host.
    pub(super) fn step(&self, name: &str, action: BatchAction) -> BatchStep {
        BatchStep {
            machine: self.host_id(),
            name: name.to_owned(),
            action,
        }
    }

    /// Has one change on this host carried out, to its end even if the command is interrupted.
    pub(super) async fn run_step(&self, name: &str, action: BatchAction) -> Result<(), RequestError> {
        let batch = StartBatch::of([self.step(name, action)]);
        let ended = self.submit(&batch, &|_| {}).await?;

        outcome(&ended).map_err(|error| self.step_error(&batch.steps[0], error))
    }

    /// Has a batch carried out, and shows its progress after `label`. Returns how each step has ended.
    pub(super) async fn run_batch(
        &self,
        label: &str,
        batch: &StartBatch,
    ) -> Result<Vec<BatchStepStatus>, RequestError> {
        let progress = std::sync::Mutex::new(Progress::new());
        let on_progress = |steps: &[BatchStepStatus]| {
            let ended = steps.iter().filter(|step| step.state != TaskState::Pending);

            if let (Ok(mut progress), 2..) = (progress.lock(), steps.len()) {
                progress.show(label, u8::try_from(ended.count() * 100 / steps.len()).ok());
            }
        };
        self.submit(batch, &on_progress).await
    }

    async fn submit(
        &self,
        batch: &StartBatch,
        on_progress: &(dyn Fn(&[BatchStepStatus]) + Sync),
    ) -> Result<Vec<BatchStepStatus>, RequestError> {
        let has_ended = CancellationToken::new();
        let _ends_on_return = has_ended.clone().drop_guard();

        let on_hand_over = |task| explain_interruption(task, batch.all_or_none, has_ended.clone());
        let submission = Submission {
            on_progress,
            on_hand_over: &on_hand_over,
            ..Submission::new(batch)
        };

        let ended = Box::pin(submit(self, &self.context, &submission)).await;
        ended.map_err(|err| self.wrap_error(err))
    }

    /// Names the host in the error of a step.
    pub(super) fn step_error(&self, step: &BatchStep, error: ApiError) -> RequestError {
        let host = self.for_host(step.machine);
        host.wrap_error(ClientError::refused("carry out a batch", error))
    }
}

/// Makes Ctrl+C say that the batch of `task` goes on, unless it `has_ended`.
fn explain_interruption(task: Uuid, all_or_none: bool, has_ended: CancellationToken) {
    let effect = if all_or_none {
        "stops it, and moves the instances that it has created to the recycle bin"
    } else {
        "skips the steps that have not started"
    };
    let Ok(mut interrupt) = signal(SignalKind::interrupt()) else {
        return;
    };

    // A signal stays caught for the life of the process, so this must end the command also after the batch.
    tokio::spawn(async move {
        if interrupt.recv().await.is_none() {
            return;
        }
        if !has_ended.is_cancelled() {
            // The cursor is behind the progress, or behind the terminal's `^C`.
            eprintln!();
            print_notice(&format!(
                "the host goes on without this command; `millpondctl task wait {task}` follows it, and \
                 `millpondctl task cancel {task}` {effect}"
            ));
        }
        std::process::exit(INTERRUPTED_STATUS);
    });
}
