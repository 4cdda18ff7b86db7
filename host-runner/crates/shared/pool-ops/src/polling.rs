//! Waits for what a host does after it has accepted a request.

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{ApiError, ErrorCode, Task, TaskState};
use tokio::time::{Instant, sleep};

/// Polling starts at this interval, because many operations end at once, and slows down to the next one.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// How long a host may stay unreachable. Its agent may be restarting, after which it resumes its work.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads from a host until `is_done` accepts the response.
pub async fn poll<T, F: Future<Output = Result<T, ClientError>>>(
    mut read: impl FnMut() -> F,
    mut is_done: impl FnMut(&T) -> bool,
) -> Result<T, ClientError> {
    let mut interval = POLL_INTERVAL_MIN;
    let mut reached_at = Instant::now();

    loop {
        match read().await {
            Ok(response) if is_done(&response) => return Ok(response),
            Ok(_) => reached_at = Instant::now(),
            Err(error) if is_unanswered(&error.to_api()) && reached_at.elapsed() < OUTAGE_TIMEOUT => {}
            Err(error) => return Err(error),
        }

        sleep(interval).await;
        interval = POLL_INTERVAL_MAX.min(interval * 3 / 2);
    }
}

/// Returns whether the host has not said what became of a request, which may therefore have taken effect.
pub fn is_unanswered(error: &ApiError) -> bool {
    matches!(error.code, ErrorCode::Unreachable | ErrorCode::TimedOut)
}

/// Waits for the newest task that `matches`, and fails unless it succeeds.
pub async fn follow_task(
    client: &Client,
    context: &RequestContext,
    matches: impl Fn(&Task) -> bool,
) -> Result<(), ClientError> {
    let failure = |error| ClientError::refused("follow a task", error);

    // The pool API leaves out the tasks of a host that is slow to answer.
    let started_at = Instant::now();
    let is_listed = |tasks: &Vec<Task>| tasks.iter().any(&matches) || started_at.elapsed() >= OUTAGE_TIMEOUT;
    let tasks = poll(|| client.tasks(context), is_listed).await?;
    let Some(task) = tasks.into_iter().find(matches) else {
        let message = "the host has accepted the request, but lists no task for it";
        return Err(failure(ApiError::new(ErrorCode::TaskNotFound, message)));
    };

    let has_ended = |task: &Task| task.state != TaskState::Running;
    let task = poll(|| client.task(context, task.id), has_ended).await?;

    match (task.state, task.error) {
        (TaskState::Succeeded, _) => Ok(()),
        (_, Some(error)) => Err(failure(error)),
        (TaskState::Cancelled, None) => Err(failure(ApiError::new(
            ErrorCode::Cancelled,
            "the task was cancelled",
        ))),
        (_, None) => Err(failure(ApiError::new(
            ErrorCode::Internal,
            "the task was interrupted by a restart of the agent",
        ))),
    }
}
