//! The client's side of a batch: hands it to an agent and follows it.

use std::collections::BTreeSet;

use api::client::{Client, ClientError, RequestContext};
use api::{ApiError, Batch, BatchStep, BatchStepStatus, StartBatch, TaskState};
use futures::TryFutureExt as _;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Hosts, Journal, outcome, run, send_repeatedly, step};
use crate::polling::{is_unanswered, poll};

/// A batch, and the client's hold on it while it runs.
pub struct Submission<'a> {
    /// An agent carries out one batch per ID, so a request that is repeated has no further effect.
    pub id: Uuid,
    pub batch: &'a StartBatch,
    /// Skips the steps that have not started.
    pub cancel: CancellationToken,
    /// First called once the batch is under way.
    pub on_progress: &'a (dyn Fn(&[BatchStepStatus]) + Sync),
    /// Gets the ID of the batch's task once an agent has taken over, after which the batch needs no client.
    pub on_hand_over: &'a (dyn Fn(Uuid) + Sync),
}

impl<'a> Submission<'a> {
    /// Returns a submission that is neither watched nor cancelled.
    pub fn new(batch: &'a StartBatch) -> Self {
        Self {
            id: Uuid::now_v7(),
            batch,
            cancel: CancellationToken::new(),
            on_progress: &|_| {},
            on_hand_over: &|_| {},
        }
    }
}

/// A client keeps nothing, so a batch that it runs itself ends with it.
impl Journal for Submission<'_> {
    async fn record(&self, steps: &[BatchStepStatus]) {
        (self.on_progress)(steps);
    }
}

/// Has a batch carried out, and returns how each step has ended.
///
/// # Errors
/// Fails if the batch is refused as a whole, or if its agent stops answering. In that case it goes on.
pub async fn submit(
    hosts: &impl Hosts,
    context: &RequestContext,
    submission: &Submission<'_>,
) -> Result<Vec<BatchStepStatus>, ClientError> {
    let batch = submission.batch;
    if batch.steps.is_empty() {
        return Ok(Vec::new());
    }
    batch.validate().map_err(refused)?;

    if let Some(coordinator) = choose_coordinator(hosts, context, batch).await {
        return Box::pin(hand_over(hosts, context, coordinator, submission)).await;
    }

    let pending = vec![BatchStepStatus::new(TaskState::Pending); batch.steps.len()];
    (submission.on_progress)(&pending);
    Ok(run(hosts, context, batch, pending, &submission.cancel, submission).await)
}

/// Has a batch of one step carried out, and fails unless that succeeds.
pub async fn submit_one(
    hosts: &impl Hosts,
    context: &RequestContext,
    step: BatchStep,
) -> Result<(), ClientError> {
    let batch = StartBatch::of([step]);
    let ended = Box::pin(submit(hosts, context, &Submission::new(&batch))).await?;

    outcome(&ended).map_err(refused)
}

fn refused(error: ApiError) -> ClientError {
    ClientError::refused("carry out a batch", error)
}

/// The user must not take a batch for failed, and repeat it, only because its agent is out of reach.
fn lost_track(error: ClientError) -> ClientError {
    let mut cause = error.to_api();
    if !is_unanswered(&cause) {
        return error;
    }

    cause
        .message
        .push_str("; the batch goes on without this client, and its task says how it ends");
    refused(cause)
}

/// Returns the agent IDs of the hosts to which a batch sends requests.
pub fn involved_hosts(batch: &StartBatch) -> BTreeSet<Uuid> {
    batch.steps.iter().flat_map(step::hosts_of).collect()
}

/// Returns one of the batch's hosts whose agent reaches all the others, unless the batch needs no agent.
async fn choose_coordinator(
    hosts: &impl Hosts,
    context: &RequestContext,
    batch: &StartBatch,
) -> Option<Uuid> {
    if matches!(batch.steps.as_slice(), [only] if step::is_one_request(&only.action)) {
        return None;
    }

    // In the order of their IDs, so that a repeated request finds the agent that has the batch already.
    let involved = involved_hosts(batch);
    for host in &involved {
        if let Ok(client) = hosts.client(*host)
            && let Ok(info) = client.host(context).await
            && info.can_run_batch(involved.iter().copied())
        {
            return Some(*host);
        }
    }
    None
}

async fn hand_over(
    hosts: &impl Hosts,
    context: &RequestContext,
    coordinator: Uuid,
    submission: &Submission<'_>,
) -> Result<Vec<BatchStepStatus>, ClientError> {
    let id = submission.id;
    let start = |client: Client| async move { client.start_batch(context, id, submission.batch).await };
    let task = send_repeatedly(hosts, coordinator, start).await?.task;
    (submission.on_hand_over)(task);

    // The connection may be replaced while the batch runs, so each request asks for the current one.
    let read = || async move { hosts.client(coordinator)?.batch(context, id).await };
    let has_ended = |batch: &Batch| {
        (submission.on_progress)(&batch.steps);
        batch.state != TaskState::Running
    };
    let mut ended = std::pin::pin!(poll(read, has_ended).map_err(lost_track));

    if let Some(batch) = submission.cancel.run_until_cancelled(ended.as_mut()).await {
        return Ok(batch?.steps);
    }
    hosts.client(coordinator)?.delete_task(context, task).await?;
    Ok(ended.await?.steps)
}
