//! Waits for tasks and other conditions, with a time limit and a progress display.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{ApiError, ErrorCode, Task, TaskState};
use tokio::time::Instant;
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::wire_name;
use super::progress::Progress;
use crate::args::WaitArgs;

/// Between these bounds, the interval is a tenth of the time waited so far, which is the most that polling adds to it.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);
const SURVEY_INTERVAL_MAX: Duration = Duration::from_secs(3);
/// How long a host may stay unreachable. Its agent may be restarting, after which it resumes its work.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The tasks of a host that had already finished at some time.
#[derive(Debug, Default)]
pub(super) struct KnownTasks(BTreeMap<Uuid, Task>);

impl KnownTasks {
    /// Records the finished tasks. Call it before a request that starts a task without returning it.
    pub(super) async fn fetch(agent: &AgentClient) -> Result<Self, RequestError> {
        let tasks = agent.client.tasks(&agent.context).await;
        let tasks = tasks.map_err(|err| agent.wrap_error(err))?.into_iter();
        Ok(Self(
            tasks
                .filter(|task| task.finished_at.is_some())
                .map(|task| (task.id, task))
                .collect(),
        ))
    }

    /// A retried task may keep its ID, so the time is compared too. After a clock was set back, that time is an
    /// estimate which differs between responses.
    fn contains(&self, task: &Task) -> bool {
        let known = self.0.get(&task.id).filter(|_| task.finished_at.is_some());
        known.is_some_and(|known| {
            known.finished_at == task.finished_at
                || known.updated_at == task.updated_at
                || (task.dismissed && !known.dismissed)
        })
    }
}

/// Waits on behalf of one command. All waits share its time limit. Giving up does not affect the operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waiter {
    started_at: Instant,
    timeout: Option<Duration>,
    poll_interval_max: Duration,
}

impl Waiter {
    pub(super) fn new(timeout: Option<Duration>) -> Self {
        Self {
            started_at: Instant::now(),
            timeout,
            poll_interval_max: POLL_INTERVAL_MAX,
        }
    }

    /// Lets the interval grow further, for a poll that makes the agent ask all other hosts.
    pub(super) fn for_pool_survey(self) -> Self {
        Self {
            poll_interval_max: SURVEY_INTERVAL_MAX,
            ..self
        }
    }

    /// Returns a waiter if `--wait` or `--timeout` was given.
    pub(super) fn if_requested(args: WaitArgs) -> Option<Self> {
        (args.wait || args.timeout.is_some()).then(|| Self::new(args.timeout))
    }

    pub(super) fn has_timeout(&self) -> bool {
        self.timeout.is_some()
    }

    /// Waits for an operation that an agent carries out. `what` is as for [`until`](Self::until).
    pub(super) async fn follow<T>(
        &self,
        what: &str,
        operation: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        let Some(timeout) = self.timeout else {
            return operation.await;
        };

        let ended = tokio::time::timeout_at(self.started_at + timeout, operation).await;
        ended.unwrap_or_else(|_| Err(timed_out(timeout, what)))
    }

    /// Polls until `poll` returns a value. `what` completes "waiting for", as in "instance web to stop".
    pub(super) async fn until<T>(
        &self,
        what: &str,
        mut poll: impl AsyncFnMut() -> Result<Option<T>, RequestError>,
    ) -> Result<T, RequestError> {
        let first_poll_at = Instant::now();
        let mut reached_at = first_poll_at;
        loop {
            match poll().await {
                Ok(Some(value)) => return Ok(value),
                Ok(None) => reached_at = Instant::now(),
                Err(error) if error.is_outage() && reached_at.elapsed() < RECONNECT_TIMEOUT => {}
                Err(error) => return Err(error),
            }
            if let Some(timeout) = self
                .timeout
                .filter(|timeout| self.started_at.elapsed() >= *timeout)
            {
                return Err(timed_out(timeout, what));
            }

            let interval = first_poll_at.elapsed() / 10;
            tokio::time::sleep(interval.clamp(POLL_INTERVAL_MIN, self.poll_interval_max)).await;
        }
    }

    /// Shows the progress of a task until it ends. Fails unless it succeeds.
    pub(super) async fn task(&self, agent: &AgentClient, id: Uuid) -> Result<Task, RequestError> {
        let (mut progress, mut reported) = (Progress::new(), None);
        let poll = async || {
            let task = agent.client.task(&agent.context, id).await;
            let task = task.map_err(|err| agent.wrap_error(err))?;
            if !matches!(task.state, TaskState::Running | TaskState::Pending) {
                return Ok(Some(task));
            }
            if task.error != reported {
                if let Some(reason) = &task.error {
                    progress.notice(&format!("waiting: {reason}"));
                }
                reported.clone_from(&task.error);
            }
            progress.show(&describe_activity(&task), task.percent);
            Ok(None)
        };
        let task = self.until(&format!("task {id}"), poll).await?;
        if task.state == TaskState::Succeeded {
            return Ok(task);
        }
        let outcome = format!("{}: {}", describe(&task), wire_name(task.state));
        Err(RequestError::TaskFailed {
            outcome,
            cause: task.error,
        })
    }

    /// Waits for a matching task that had not finished at the time of `before`, and follows it like
    /// [`task`](Self::task).
    pub(super) async fn new_task(
        &self,
        agent: &AgentClient,
        before: &KnownTasks,
        matches: impl Fn(&Task) -> bool,
    ) -> Result<Task, RequestError> {
        let poll = async || {
            let tasks = agent.client.tasks(&agent.context).await;
            let tasks = tasks.map_err(|err| agent.wrap_error(err))?.into_iter();
            let new_tasks = tasks.filter(|task| !before.contains(task) && matches(task));
            Ok(new_tasks.min_by_key(|task| task.started_at).map(|task| task.id))
        };
        let id = self.until("the task to start", poll).await?;
        self.task(agent, id).await
    }
}

fn timed_out(timeout: Duration, what: &str) -> RequestError {
    let message = format!(
        "timed out after {} s while waiting for {what}; the operation continues",
        timeout.as_secs()
    );
    RequestError::Failed(ApiError::new(ErrorCode::TimedOut, message))
}

fn describe(task: &Task) -> String {
    format!("{} {}", wire_name(task.kind).replace('_', " "), task.target.name)
}

fn describe_activity(task: &Task) -> String {
    let Some(step) = task.steps.iter().find(|step| step.state == TaskState::Running) else {
        return describe(task);
    };
    let action = wire_name(step.kind).replace('_', " ");
    let subject = step.subject.as_deref().unwrap_or_default();
    format!("{}, {action} {subject}", describe(task))
        .trim_end()
        .to_owned()
}

#[cfg(test)]
mod tests {
    use api::client::{BrokenConnection, ClientError};

    use super::*;

    fn outage() -> RequestError {
        RequestError::Agent {
            host: "atlas".to_owned(),
            hint: "",
            err: Box::new(ClientError::Broken {
                operation: "get a task",
                err: BrokenConnection::Ended,
            }),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn wait_ends_at_the_timeout() {
        let waiter = Waiter::new(Some(Duration::from_secs(5)));
        let error = waiter
            .until("nothing", async || Ok(None::<()>))
            .await
            .unwrap_err();
        assert!(matches!(error, RequestError::Failed(error) if error.code == ErrorCode::TimedOut));
    }

    #[tokio::test(start_paused = true)]
    async fn polling_prolongs_a_wait_by_at_most_a_tenth() {
        for length in [500, 800, 1_300, 60_000].map(Duration::from_millis) {
            let started_at = Instant::now();
            let poll = async || Ok((started_at.elapsed() >= length).then_some(()));
            Waiter::new(None).until("the task", poll).await.unwrap();
            assert!(started_at.elapsed() <= length + length / 10, "{length:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn wait_survives_a_short_outage_but_not_a_long_one() {
        for (length, survives) in [(RECONNECT_TIMEOUT / 2, true), (RECONNECT_TIMEOUT * 2, false)] {
            let started_at = Instant::now();
            let poll = async || {
                (started_at.elapsed() > length)
                    .then_some(Some(()))
                    .ok_or_else(outage)
            };
            assert_eq!(Waiter::new(None).until("the host", poll).await.is_ok(), survives);
        }
    }

    #[test]
    fn old_task_is_not_taken_for_a_new_one_when_its_time_is_an_estimate() {
        let at = |seconds: i64| api::Timestamp::from_unix_ms(seconds * 1000).unwrap();
        let old: Task = serde_json::from_value(serde_json::json!({
            "id": Uuid::nil(), "kind": "restore", "target": {"name": "db"}, "state": "failed", "steps": [],
            "started_at": at(1), "updated_at": at(900), "finished_at": at(2),
            "dismissed": false, "can_cancel": false, "can_retry": true,
        }))
        .unwrap();
        let known = KnownTasks([(old.id, old.clone())].into());
        let is_known = |finished: Option<i64>, updated, dismissed| {
            known.contains(&Task {
                finished_at: finished.map(at),
                updated_at: at(updated),
                dismissed,
                ..old.clone()
            })
        };
        assert!(is_known(Some(3), 900, false) && is_known(Some(3), 901, true));
        assert!(!is_known(None, 901, false), "a retry is running");
        assert!(!is_known(Some(3), 901, false), "a retry has ended");
    }
}
