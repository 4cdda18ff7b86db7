//! The command line's side of [batches](pool_ops::batch).

use api::client::{Client, ClientError};
use api::{ApiError, BatchAction, BatchStep, BatchStepStatus, StartBatch, TaskState};
use pool_ops::batch::{Hosts, Submission, submit, submit_one};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::progress::Progress;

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
        let result = Box::pin(submit_one(self, &self.context, self.step(name, action))).await;
        result.map_err(|err| self.wrap_error(err))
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
        let submission = Submission {
            on_progress: &on_progress,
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
