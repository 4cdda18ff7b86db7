//! Performs the current step of a rolling update. Each pass observes the pool, does what is missing, and returns.

use api::{
    ApiError, ErrorCode, ExecutePlan, PlanExecutionState, PlanStep, PlannedMigrationState, RunState,
    StartUpdateOperation, TaskState, UpdateAction, UpdateStep,
};
use uuid::Uuid;

use super::drain::{is_restart, plan_drain, plan_refill};
use super::hosts::PoolHosts;
use super::preview::{agent_source, check_downtime};
use super::record::{HostRecord, UpdateRecord};
use super::store::UpdateStore;
use super::survey::{PoolSurvey, is_active, list_names};
use crate::updates::error::UpdateError;

/// How often one step requests an operation that a crash or a lost connection keeps interrupting.
const OPERATION_ATTEMPTS_MAX: u32 = 3;

/// Why a step is not done after a pass.
#[derive(Debug)]
pub enum Unfinished {
    /// Work is under way, with its own time limits. The error, if any, says what is being waited for.
    Working(Option<ApiError>),
    /// An obstacle that may pass.
    Blocked(ApiError),
    Failed(ApiError),
}

type StepResult = Result<(), Unfinished>;

fn blocked(error: impl Into<ApiError>) -> Unfinished {
    Unfinished::Blocked(error.into())
}

fn failed(error: impl Into<ApiError>) -> Unfinished {
    Unfinished::Failed(error.into())
}

/// One pass over the current step of one host.
pub struct StepRunner<'a> {
    pub hosts: &'a PoolHosts,
    pub store: &'a UpdateStore,
    pub update: &'a UpdateRecord,
    pub host: &'a HostRecord,
}

impl StepRunner<'_> {
    pub async fn run(&self, step: UpdateStep) -> StepResult {
        if let Some(plan) = self.host.plan {
            return self.follow_plan(plan).await;
        }
        if let Some(operation) = self.host.operation {
            return self.follow_operation(operation, step).await;
        }
        let survey = self.hosts.survey().await.map_err(blocked)?;
        match step {
            UpdateStep::Check => self.check(&survey),
            UpdateStep::Drain => self.drain(&survey).await,
            UpdateStep::Packages => {
                survey.check_hosts().map_err(blocked)?;
                self.start_operation(UpdateAction::Packages).await
            }
            UpdateStep::Agent => self.update_agent(&survey).await,
            UpdateStep::Reboot => {
                // Hours may have passed since the first check, and instances may have been started.
                self.drain(&survey).await?;
                self.check(&survey)?;
                self.start_operation(UpdateAction::Reboot).await
            }
            UpdateStep::Rejoin => survey.check_rejoined(self.host.id).map_err(blocked),
            UpdateStep::Refill => self.refill(&survey).await,
            UpdateStep::Verify => self.verify(&survey),
            UpdateStep::Unknown => {
                let message = "a newer agent started this update; cancel it and start another";
                Err(failed(ApiError::new(ErrorCode::VersionMismatch, message)))
            }
        }
    }

    fn record(&self, change: impl FnOnce(&mut HostRecord)) -> StepResult {
        let recorded = (self.store).change(self.update.id, |update| update.update_current_host(change));
        recorded.map_err(failed)
    }

    fn unreachable(&self) -> Unfinished {
        blocked(UpdateError::Unreachable {
            host: self.host.name.clone(),
        })
    }

    fn check(&self, survey: &PoolSurvey) -> StepResult {
        let host = survey.host(self.host.id).ok_or_else(|| self.unreachable())?;
        host.status().map_err(blocked)?;
        survey
            .check_all(Some(self.update.id))
            .map_err(|error| match error {
                // A large replica may need longer than an obstacle is tolerated.
                UpdateError::ReplicasBehind { .. } if survey.is_replica_catching_up() => {
                    Unfinished::Working(Some(error.into()))
                }
                _ => blocked(error),
            })
    }

    async fn drain(&self, survey: &PoolSurvey) -> StepResult {
        survey
            .check_hosts()
            .and_then(|()| survey.check_no_migration())
            .map_err(blocked)?;
        let snapshot = survey.snapshot(self.host.id).ok_or_else(|| self.unreachable())?;
        let drain = plan_drain(survey, self.host.id).map_err(blocked)?;
        check_downtime(&self.host.name, &drain, &survey.snapshots, &self.update.options).map_err(failed)?;
        let is_draining = snapshot.host.draining == Some(true);
        self.record(|host| {
            host.was_draining = host.was_draining.or(Some(is_draining));
            host.stranded = drain.stranded.iter().map(|(id, _)| *id).collect();
            let migrations = drain.steps.iter().flat_map(|step| &step.moves);
            host.displaced
                .extend(migrations.map(|migration| migration.instance));
        })?;
        if !is_draining {
            self.hosts
                .set_draining(self.host.id, true)
                .await
                .map_err(blocked)?;
            // An instance may have arrived since the survey.
            return Err(Unfinished::Working(None));
        }
        if drain.steps.is_empty() {
            return Ok(());
        }
        self.start_plan("drain", self.with_restarts(drain.steps, survey))
    }

    async fn refill(&self, survey: &PoolSurvey) -> StepResult {
        // A host that was already in maintenance mode stays in it, and so accepts no instances.
        if self.host.was_draining != Some(false) {
            return Ok(());
        }
        let snapshot = survey.snapshot(self.host.id).ok_or_else(|| self.unreachable())?;
        if snapshot.host.draining == Some(true) {
            self.hosts
                .set_draining(self.host.id, false)
                .await
                .map_err(blocked)?;
        }
        // Instances on a host that does not respond would be overlooked. A cancellation accepts that.
        if !self.update.is_cancelling {
            survey.check_hosts().map_err(blocked)?;
        }
        survey.check_no_migration().map_err(blocked)?;
        let mut moves = plan_refill(&survey.snapshots, self.host.id, &self.host.displaced);
        // Its place is not worth a restart that nobody has allowed, nor the failure of the update.
        moves.retain(|back| self.update.options.allow_downtime || !is_restart(back, &survey.snapshots));
        if moves.is_empty() {
            return Ok(());
        }
        self.start_plan("refill", self.with_restarts(vec![PlanStep { moves }], survey))
    }

    /// Permits the restarts that the preview shows, if the update allows downtime. No other migration may turn into one.
    fn with_restarts(&self, mut steps: Vec<PlanStep>, survey: &PoolSurvey) -> Vec<PlanStep> {
        for migration in steps.iter_mut().flat_map(|step| &mut step.moves) {
            migration.allow_restart =
                self.update.options.allow_downtime && is_restart(migration, &survey.snapshots);
        }
        steps
    }

    fn verify(&self, survey: &PoolSurvey) -> StepResult {
        if self.update.is_cancelling {
            return Ok(());
        }
        let snapshot = survey.snapshot(self.host.id).ok_or_else(|| self.unreachable())?;
        let down = snapshot.instances.iter().filter(|instance| {
            let was_running =
                self.host.stranded.contains(&instance.id) || self.host.displaced.contains(&instance.id);
            let should_run = instance.wanted_running || instance.state == RunState::Failed;
            was_running && should_run && instance.state != RunState::Running
        });
        if let Some(instances) = list_names(down.map(|instance| instance.spec.name.as_str())) {
            let host = self.host.name.clone();
            return Err(blocked(UpdateError::NotRestarted { host, instances }));
        }
        self.check(survey)
    }

    async fn update_agent(&self, survey: &PoolSurvey) -> StepResult {
        survey.check_hosts().map_err(blocked)?;
        let host = survey.host(self.host.id).ok_or_else(|| self.unreachable())?;
        match agent_source(survey, host, host.status().map_err(blocked)?).map_err(failed)? {
            Some(source) => self.start_operation(UpdateAction::Agent { source }).await,
            // The distribution's packages, or an interrupted attempt, have brought the new agent.
            None => Ok(()),
        }
    }

    fn start_plan(&self, purpose: &str, steps: Vec<PlanStep>) -> StepResult {
        let id = Uuid::now_v7();
        self.record(|host| host.plan = Some(id))?;
        let request = ExecutePlan {
            purpose: purpose.to_owned(),
            steps,
            sleep: Vec::new(),
            by_itself: false,
        };
        if let Err(error) = self.hosts.executor.execute(id, request) {
            self.record(|host| host.plan = None)?;
            return Err(blocked(error));
        }
        Err(Unfinished::Working(None))
    }

    /// Waits for a plan. Once it is done, is lost in a crash, or has failed only because an instance was deleted, the
    /// next pass plans whatever is left.
    async fn follow_plan(&self, id: Uuid) -> StepResult {
        let plan = self.hosts.executor.list().into_iter().find(|plan| plan.id == id);
        let Some(plan) = plan.filter(|plan| plan.progress != PlanExecutionState::Done) else {
            self.record(|host| host.plan = None)?;
            return Err(Unfinished::Working(None));
        };
        let migrations = || plan.steps.iter().flat_map(|step| &step.moves);
        if is_active(&plan) {
            let problem = migrations().find_map(|migration| migration.problem.clone());
            return Err(problem.map_or(Unfinished::Working(None), Unfinished::Blocked));
        }
        let in_state = |state| migrations().find(|migration| migration.state == state);
        let culprit = in_state(PlannedMigrationState::Failed)
            .or_else(|| migrations().find(|migration| migration.state != PlannedMigrationState::Done));
        // The update reports the failure, and its retry makes a new plan.
        self.hosts.executor.cancel_or_delete(id).await;
        if let Some(migration) = in_state(PlannedMigrationState::Failed)
            && (self.hosts.survey().await).is_ok_and(|survey| survey.is_deleted(migration.instance))
        {
            self.record(|host| host.plan = None)?;
            return Err(Unfinished::Working(None));
        }
        let problem = culprit.and_then(|migration| migration.problem.as_ref());
        Err(failed(UpdateError::MigrationFailed {
            instances: culprit.map_or_else(|| "the instances".to_owned(), |migration| migration.name.clone()),
            reason: problem.map_or_else(|| "the plan was cancelled".to_owned(), ToString::to_string),
        }))
    }

    async fn start_operation(&self, action: UpdateAction) -> StepResult {
        let id = Uuid::now_v7();
        self.record(|host| (host.operation, host.attempts) = (Some(id), host.attempts + 1))?;
        match self
            .hosts
            .start_operation(self.host.id, StartUpdateOperation { id, action })
            .await
        {
            Err(error) if matches!(error.code, ErrorCode::UpdateFailed | ErrorCode::DiskFull) => {
                self.record(|host| host.operation = None)?;
                Err(failed(error))
            }
            // Without a response, the next pass finds out whether the request has arrived.
            _ => Err(Unfinished::Working(None)),
        }
    }

    async fn follow_operation(&self, id: Uuid, step: UpdateStep) -> StepResult {
        let status = self.hosts.status(self.host.id).await.map_err(|_| match step {
            UpdateStep::Reboot => blocked(UpdateError::Rebooting {
                host: self.host.name.clone(),
            }),
            _ => self.unreachable(),
        })?;
        let operation = status.operation.filter(|operation| operation.id == id);
        match operation.as_ref().map(|operation| operation.state) {
            Some(TaskState::Succeeded) => return Ok(()),
            Some(TaskState::Running) => return Err(Unfinished::Working(None)),
            _ => self.record(|host| host.operation = None)?,
        }
        match operation.and_then(|operation| operation.error) {
            Some(error) => Err(failed(error)),
            // The next pass repeats the step's checks before it asks again.
            None if self.host.attempts < OPERATION_ATTEMPTS_MAX => Err(Unfinished::Working(None)),
            None => {
                let (name, attempts) = (&self.host.name, self.host.attempts);
                let message =
                    format!("the update of {name} was interrupted {attempts} times; see its agent's log");
                Err(failed(ApiError::new(ErrorCode::UpdateFailed, message)))
            }
        }
    }
}
