//! Runs the steps of a batch, and undoes them if it is all or none.

use api::client::{ClientError, RequestContext};
use api::{ApiError, BatchStepStatus, ErrorCode, StartBatch, TaskState};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio_util::sync::CancellationToken;

use super::{Hosts, step};
use crate::polling::is_unanswered;

/// As many requests as a client sends to one host at a time.
const CONCURRENT_STEPS_MAX: usize = 4;

/// Receives the state of a batch after each change.
pub trait Journal: Sync {
    /// The batch goes on once this has returned.
    fn record(&self, steps: &[BatchStepStatus]) -> impl Future<Output = ()> + Send;
}

/// Runs the pending steps of a batch, and returns how all have ended.
///
/// To resume a batch, pass the `statuses` that were last recorded, after [`fail_unrepeatable_steps`]. A step that was
/// under way then runs again.
pub async fn run(
    hosts: &impl Hosts,
    context: &RequestContext,
    batch: &StartBatch,
    statuses: Vec<BatchStepStatus>,
    cancel: &CancellationToken,
    journal: &impl Journal,
) -> Vec<BatchStepStatus> {
    let perform = |index: usize| Box::pin(step::perform(hosts, context, &batch.steps[index]));
    let undo = |index: usize| Box::pin(step::undo(hosts, context, &batch.steps[index]));

    drive(batch.all_or_none, statuses, cancel, journal, perform, undo).await
}

/// Fails the pending steps of an interrupted batch that must not run twice, because they may have run unrecorded.
pub fn fail_unrepeatable_steps(batch: &StartBatch, statuses: &mut [BatchStepStatus]) {
    let message =
        "the agent restarted during the batch; check whether this change was made, and repeat it if not";
    for (step, status) in batch.steps.iter().zip(statuses) {
        if status.state == TaskState::Pending && !step::is_repeatable(&step.action) {
            status.state = TaskState::Failed;
            status.error = Some(ApiError::new(ErrorCode::Internal, message));
        }
    }
}

/// Returns how a batch with these steps has ended: with its first failure, or else with a cancellation.
pub fn outcome(steps: &[BatchStepStatus]) -> Result<(), ApiError> {
    let failed = steps.iter().filter(|step| step.state == TaskState::Failed);

    failed.chain(steps).try_for_each(BatchStepStatus::to_result)
}

async fn drive<P, U>(
    is_all_or_none: bool,
    mut statuses: Vec<BatchStepStatus>,
    cancel: &CancellationToken,
    journal: &impl Journal,
    perform: impl Fn(usize) -> P,
    undo: impl Fn(usize) -> U,
) -> Vec<BatchStepStatus>
where
    P: Future<Output = Result<(), ClientError>>,
    U: Future<Output = Result<(), ClientError>>,
{
    let must_undo = |statuses: &[BatchStepStatus]| {
        let is_not_done =
            |step: &BatchStepStatus| matches!(step.state, TaskState::Failed | TaskState::Cancelled);
        is_all_or_none && statuses.iter().any(is_not_done)
    };
    let concurrency = if is_all_or_none { 1 } else { CONCURRENT_STEPS_MAX };

    let pending: Vec<usize> = (0..statuses.len())
        .filter(|index| statuses[*index].state == TaskState::Pending)
        .collect();
    let mut pending = pending.into_iter();
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < concurrency
            && !cancel.is_cancelled()
            && !must_undo(&statuses)
            && let Some(index) = pending.next()
        {
            let performed = perform(index);
            running.push(async move { (index, performed.await) });
        }

        let Some((index, result)) = running.next().await else {
            break;
        };
        statuses[index] = match result {
            Ok(()) => BatchStepStatus::new(TaskState::Succeeded),
            Err(error) => BatchStepStatus {
                state: TaskState::Failed,
                error: Some(error.to_api()),
            },
        };
        journal.record(&statuses).await;
    }

    for index in pending {
        statuses[index].state = TaskState::Cancelled;
    }
    if !must_undo(&statuses) {
        return statuses;
    }

    // Recorded before the first deletion. A batch that is resumed would otherwise count on what is already gone.
    journal.record(&statuses).await;
    for index in 0..statuses.len() {
        let status = &mut statuses[index];
        if status.state == TaskState::Succeeded {
            match undo(index).await {
                Ok(()) => *status = BatchStepStatus::new(TaskState::Cancelled),
                Err(error) => status.error = Some(error.to_api()),
            }
            journal.record(&statuses).await;
        } else if status.error.as_ref().is_some_and(is_unanswered)
            && let Err(error) = undo(index).await
        {
            // After a refusal nothing is deleted: an instance with that ID would not be the batch's.
            tracing::warn!(%error, "cannot tell whether the failed step of a batch has taken effect");
        }
    }
    statuses
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Mutex;

    use api::{BatchAction, BatchStep, StopInstance};
    use uuid::Uuid;

    use super::*;

    const STEP_COUNT: usize = 4;

    /// A pool in which each step creates the instance with its number.
    #[derive(Default)]
    struct Model {
        instances: Mutex<BTreeSet<usize>>,
        /// A step that fails. Unless it is refused, it has taken effect nevertheless.
        failure: Option<(usize, ErrorCode)>,
        /// Each state in which an agent could be killed: what it had recorded, and the instances by then.
        crash_points: Mutex<Vec<(Vec<BatchStepStatus>, BTreeSet<usize>)>>,
        recorded: Mutex<Vec<BatchStepStatus>>,
    }

    impl Model {
        fn change(&self, change: impl FnOnce(&mut BTreeSet<usize>)) {
            let mut instances = self.instances.lock().unwrap();
            change(&mut instances);

            let recorded = self.recorded.lock().unwrap().clone();
            self.crash_points
                .lock()
                .unwrap()
                .push((recorded, instances.clone()));
        }

        async fn run(&self, is_all_or_none: bool, statuses: Vec<BatchStepStatus>) -> Vec<BatchStepStatus> {
            self.record(&statuses).await;

            let perform = |index| async move {
                let failure = self.failure.filter(|(failing, _)| *failing == index);
                if failure.is_none_or(|(_, code)| code == ErrorCode::Unreachable) {
                    self.change(|instances| _ = instances.insert(index));
                }
                failure.map_or(Ok(()), |(_, code)| {
                    Err(ClientError::refused("", ApiError::new(code, "")))
                })
            };
            let undo = |index| async move {
                self.change(|instances| _ = instances.remove(&index));
                Ok(())
            };
            drive(
                is_all_or_none,
                statuses,
                &CancellationToken::new(),
                self,
                perform,
                undo,
            )
            .await
        }

        fn instance_count(&self) -> usize {
            self.instances.lock().unwrap().len()
        }
    }

    impl Journal for Model {
        async fn record(&self, steps: &[BatchStepStatus]) {
            *self.recorded.lock().unwrap() = steps.to_vec();
            self.change(|_| {});
        }
    }

    fn all_pending() -> Vec<BatchStepStatus> {
        vec![BatchStepStatus::new(TaskState::Pending); STEP_COUNT]
    }

    #[tokio::test]
    async fn all_or_none_holds_for_a_failure_at_every_step_and_a_crash_at_every_point() {
        let codes = [ErrorCode::InsufficientMemory, ErrorCode::Unreachable];
        let failures = (0..STEP_COUNT).flat_map(|index| codes.map(|code| Some((index, code))));

        for failure in failures.chain([None]) {
            let first = Model {
                failure,
                ..Model::default()
            };
            let ended = first.run(true, all_pending()).await;
            assert_eq!(
                outcome(&ended).err().map(|error| error.code),
                failure.map(|(_, code)| code)
            );
            assert_eq!(
                first.instance_count(),
                if failure.is_some() { 0 } else { STEP_COUNT }
            );

            // The cause of the failure is gone by the time that the batch is resumed.
            for (recorded, instances) in first.crash_points.into_inner().unwrap() {
                let resumed = Model {
                    instances: Mutex::new(instances),
                    ..Model::default()
                };
                let is_complete = outcome(&resumed.run(true, recorded.clone()).await).is_ok();

                let expected = if is_complete { STEP_COUNT } else { 0 };
                assert_eq!(resumed.instance_count(), expected, "{failure:?} {recorded:?}");
            }
        }
    }

    #[test]
    fn resumed_batch_repeats_no_restart_lab_reset_or_deletion_by_name() {
        use TaskState::{Failed, Pending, Succeeded};
        let (instance, user, request) = (Uuid::nil(), Uuid::nil(), StopInstance::graceful());
        let actions = [
            BatchAction::ResetLab { user },
            BatchAction::ResetLab { user },
            BatchAction::Restart { instance, request },
            BatchAction::DeleteImage {
                image: "golden".to_owned(),
                holders: Vec::new(),
            },
            BatchAction::Start { instance },
        ];
        let batch = StartBatch::of(actions.map(|action| BatchStep {
            machine: Uuid::nil(),
            name: String::new(),
            action,
        }));
        let mut statuses = [Succeeded, Pending, Pending, Pending, Pending].map(BatchStepStatus::new);

        fail_unrepeatable_steps(&batch, &mut statuses);

        assert_eq!(
            statuses.map(|status| status.state),
            [Succeeded, Failed, Failed, Failed, Pending]
        );
    }

    #[tokio::test]
    async fn failed_step_does_not_affect_independent_ones() {
        let model = Model {
            failure: Some((1, ErrorCode::WrongState)),
            ..Model::default()
        };

        let ended = model.run(false, all_pending()).await;

        assert_eq!(outcome(&ended).unwrap_err().code, ErrorCode::WrongState);
        assert_eq!(*model.instances.lock().unwrap(), BTreeSet::from([0, 2, 3]));
    }

    #[tokio::test]
    async fn cancellation_skips_the_rest_and_reports_what_could_not_be_undone() {
        let cancel = CancellationToken::new();
        let perform = |index| {
            if index == 1 {
                cancel.cancel();
            }
            async { Ok(()) }
        };
        let undo = |index| async move {
            let error = ClientError::refused("", ApiError::new(ErrorCode::Unreachable, ""));
            if index == 0 { Ok(()) } else { Err(error) }
        };

        let ended = drive(true, all_pending(), &cancel, &Model::default(), perform, undo).await;

        let remaining: Vec<bool> = ended
            .iter()
            .map(|step| step.state == TaskState::Succeeded)
            .collect();
        assert_eq!(remaining, [false, true, false, false]);
        assert!(ended[1].error.is_some());
        assert_eq!(outcome(&ended).unwrap_err().code, ErrorCode::Cancelled);
    }
}
