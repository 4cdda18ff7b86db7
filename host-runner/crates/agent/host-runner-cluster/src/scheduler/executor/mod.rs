//! Plan execution: runs the migrations of a drain, rebalancing or consolidation plan.
//!
//! One agent works through the steps and asks each source host to migrate its instances. The desktop app does
//! not need to stay open.
//!
//! ```text
//! STATE/plans.json    the plans and the state of each migration
//! ```
//!
//! There is no other state: every pass asks the hosts where the instances are. A restarted agent therefore
//! resumes the plan, and notices migrations that others have made in the meantime.

mod host_handle;
mod task;

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{
    ApiError, ErrorCode, EventBody, ExecutePlan, MigrationPhase, PlanExecution, PlanExecutionState,
    PlannedMigration, PlannedMigrationState,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::host_handle::{HostHandle, InstanceOnHost};
use crate::cluster::wake_on_lan;
use crate::replication::ReplicationManager;
use crate::state::events::EventLog;
use crate::sys::clock::now;
use crate::sys::periodic::BackgroundTask;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const STATE_FILE_NAME: &str = "plans.json";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for this host's Wake-on-LAN addresses to reach its peers before it suspends.
const GOSSIP_DELAY: Duration = Duration::from_secs(10);
/// More migrations would only compete for the same disks and network links.
const CONCURRENT_MIGRATIONS_MAX: usize = 2;
/// Number of plans retained, including finished ones.
const PLANS_MAX: usize = 10;
const PLAN_MIGRATIONS_MAX: usize = 1_000;
/// Maximum length of a plan's purpose and of each instance name in it.
const LABEL_BYTES_MAX: usize = 64;

/// Contents of the state file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct StoredPlans {
    version: u32,
    /// Oldest first.
    plans: Vec<PlanExecution>,
}

/// Executes migration plans, one at a time.
#[derive(Debug)]
pub struct PlanExecutor {
    file: StateFile<StoredPlans>,
    replication: Arc<ReplicationManager>,
    events: Arc<EventLog>,
    plans: Mutex<StoredPlans>,
    wakeup: Notify,
}

impl PlanExecutor {
    /// Loads the plans stored in `state_dir`.
    pub fn open(state_dir: &Path, replication: &Arc<ReplicationManager>, events: &Arc<EventLog>) -> Self {
        let file = StateFile::declare(
            state_dir.join(STATE_FILE_NAME),
            1,
            OnCorruption::SetAside,
            BackupClass::Operation,
        );
        let plans: Option<StoredPlans> = file.load_or_log();
        for plan in plans.iter().flat_map(|stored| &stored.plans) {
            task::report(&replication.instances().task_log, plan);
        }
        Self {
            file,
            replication: Arc::clone(replication),
            events: Arc::clone(events),
            plans: Mutex::new(plans.unwrap_or_default()),
            wakeup: Notify::new(),
        }
    }

    fn plans(&self) -> MutexGuard<'_, StoredPlans> {
        self.plans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all retained plans, oldest first.
    pub fn list(&self) -> Vec<PlanExecution> {
        self.plans().plans.clone()
    }

    /// Applies `change`. If that modifies the plans, persists them and publishes an event.
    fn update<T>(&self, change: impl FnOnce(&mut Vec<PlanExecution>) -> T) -> T {
        let (result, updated_plans) = {
            let mut plans = self.plans();
            let before = plans.plans.clone();
            let result = change(&mut plans.plans);
            plans.version = 1;
            let is_modified = before != plans.plans;
            if is_modified && let Err(error) = self.file.save(&plans) {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot persist plan progress"
                );
            }
            for plan in plans.plans.iter().filter(|plan| !before.contains(plan)) {
                task::report(&self.replication.instances().task_log, plan);
            }
            (result, is_modified.then(|| plans.plans.clone()))
        };
        if let Some(plans) = updated_plans {
            self.events.publish(&EventBody::PlansChanged { plans });
        }
        result
    }

    /// Starts executing a plan. If `id` already exists, returns that plan unchanged.
    ///
    /// # Errors
    /// Fails if the plan exceeds a limit, involves a host that this one cannot reach over the cluster
    /// network, or another plan is active.
    pub fn execute(&self, id: Uuid, request: ExecutePlan) -> Result<PlanExecution, ApiError> {
        let migration_count = request.steps.iter().map(|step| step.moves.len()).sum::<usize>();
        let is_valid_label = |label: &str| {
            !label.is_empty() && label.len() <= LABEL_BYTES_MAX && !label.chars().any(char::is_control)
        };
        let mut names = request
            .steps
            .iter()
            .flat_map(|step| &step.moves)
            .map(|migration| migration.name.as_str());
        if migration_count > PLAN_MIGRATIONS_MAX
            || request.sleep.len() > PLAN_MIGRATIONS_MAX
            || !is_valid_label(&request.purpose)
            || !names.all(is_valid_label)
        {
            let message = format!(
                "a plan can have at most {PLAN_MIGRATIONS_MAX} migrations, and its purpose and instance names must be 1 to {LABEL_BYTES_MAX} bytes without control characters"
            );
            return Err(ApiError::new(ErrorCode::OutOfRange, message).with("field", "steps"));
        }
        let disconnected_host = self.find_disconnected_host(&request);
        let execution = self.update(|plans| {
            if let Some(existing) = plans.iter().find(|plan| plan.id == id) {
                return Ok(existing.clone());
            }
            if let Some(host) = disconnected_host {
                let message = format!(
                    "cannot execute the plan: {host} is not connected to this host by the cluster network; submit the plan to a host that is connected to every host involved"
                );
                return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "carry out"));
            }
            if let Some(other) = plans.iter().find(|plan| is_active(plan)) {
                let message = format!(
                    "another plan is being executed ({}); cancel it or wait for it to finish",
                    other.purpose
                );
                return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "carry out"));
            }
            let mut steps = request.steps;
            for migration in steps.iter_mut().flat_map(|step| &mut step.moves) {
                (migration.state, migration.problem) = (PlannedMigrationState::Waiting, None);
            }
            let plan = PlanExecution {
                id,
                purpose: request.purpose,
                begun_at: now(),
                progress: PlanExecutionState::Running,
                steps,
                sleep: request.sleep,
                by_itself: request.by_itself,
            };
            let excess = plans.len().saturating_sub(PLANS_MAX - 1);
            plans.drain(..excess);
            plans.push(plan.clone());
            Ok(plan)
        });
        self.wakeup.notify_one();
        execution
    }

    /// Executes the unfinished migrations of a stopped plan as a new plan.
    ///
    /// # Errors
    /// Fails if the plan is no longer retained, or as [`execute`](Self::execute) does.
    pub fn retry(&self, id: Uuid) -> Result<(), ApiError> {
        let Some(plan) = self.list().into_iter().find(|plan| plan.id == id) else {
            let message = "cannot retry the plan: this host no longer has it; create a new plan";
            return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "retry"));
        };
        self.execute(Uuid::now_v7(), task::remainder(plan)).map(drop)
    }

    /// Returns the name of a host in the plan that has no cluster network connection to this one. The plan
    /// would wait for that host forever.
    fn find_disconnected_host(&self, request: &ExecutePlan) -> Option<String> {
        let local_host = self.replication.host_id();
        let is_joined = |host| self.replication.is_configured_peer(host);
        let migrations = request.steps.iter().flat_map(|step| &step.moves);
        let mut remote_hosts = migrations
            .flat_map(|migration| [migration.from, migration.to])
            .filter(|host| *host != local_host);
        let disconnected = if is_joined(local_host) {
            remote_hosts.find(|host| !is_joined(*host))
        } else {
            remote_hosts.next()
        };
        disconnected.map(|host| self.replication.host_name(host))
    }

    /// Pauses or resumes an active plan. Returns `None` if the plan does not exist.
    pub fn set_paused(&self, id: Uuid, paused: bool) -> Option<PlanExecution> {
        let updated = self.update(|plans| {
            let plan = plans.iter_mut().find(|plan| plan.id == id)?;
            if is_active(plan) {
                plan.progress = if paused {
                    PlanExecutionState::Paused
                } else {
                    PlanExecutionState::Running
                };
            }
            Some(plan.clone())
        });
        self.wakeup.notify_one();
        updated
    }

    /// Cancels an active plan, or deletes a finished one. Migrations in progress are cancelled if possible.
    pub async fn cancel_or_delete(&self, id: Uuid) {
        let in_progress = self.update(|plans| {
            let Some(index) = plans.iter().position(|plan| plan.id == id) else {
                return Vec::new();
            };
            if let Some(plan) = plans.get_mut(index).filter(|plan| is_active(plan)) {
                plan.progress = PlanExecutionState::Stopped;
                let migrations = plan.steps.iter().flat_map(|step| &step.moves);
                return migrations
                    .filter(|migration| migration.state == PlannedMigrationState::Moving)
                    .cloned()
                    .collect();
            }
            plans.remove(index);
            task::report_deleted(&self.replication.instances().task_log, id);
            Vec::new()
        });
        for migration in in_progress {
            if let Err(error) = self
                .host_handle(migration.from)
                .cancel_migration(migration.instance)
                .await
            {
                tracing::info!(instance = %migration.instance, %error, "cannot cancel the migration; it will run to completion");
            }
        }
        self.wakeup.notify_one();
    }

    fn host_handle(&self, id: Uuid) -> HostHandle {
        HostHandle::new(id, &self.replication)
    }

    /// Executes plans until `cancel` is triggered.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            loop {
                tokio::select! {
                    () = cancel.cancelled() => return,
                    () = self.advance_plans() => {}
                }
                let has_work = self
                    .list()
                    .iter()
                    .any(|plan| is_active(plan) || has_running_migration(plan));
                tokio::select! {
                    () = cancel.cancelled() => return,
                    () = self.wakeup.notified() => {}
                    () = tokio::time::sleep(POLL_INTERVAL), if has_work => {}
                }
            }
        })
    }

    async fn advance_plans(&self) {
        let unfinished = self
            .list()
            .into_iter()
            .filter(|plan| is_active(plan) || has_running_migration(plan));
        for mut plan in unfinished.collect::<Vec<_>>() {
            let before = plan.clone();
            self.advance(&mut plan).await;
            if plan == before {
                continue;
            }
            let is_done = self.update(|plans| {
                let Some(current) = plans.iter_mut().find(|current| current.id == plan.id) else {
                    return false;
                };
                // A user may have paused or cancelled the plan in the meantime.
                let progress = if current.progress == before.progress {
                    plan.progress
                } else {
                    current.progress
                };
                *current = PlanExecution {
                    progress,
                    ..plan.clone()
                };
                progress == PlanExecutionState::Done
            });
            if is_done {
                self.suspend_drained_hosts(&plan).await;
            }
        }
    }

    /// Polls the plan's running migrations and starts those that are due.
    async fn advance(&self, plan: &mut PlanExecution) {
        for migration in plan.steps.iter_mut().flat_map(|step| &mut step.moves) {
            if migration.state == PlannedMigrationState::Moving {
                self.poll_migration(migration).await;
            }
        }
        match next_action(plan) {
            PlanAction::Wait => {}
            PlanAction::Finish(progress) => plan.progress = progress,
            PlanAction::Start(positions) => {
                for (step, index) in positions {
                    let migration = plan
                        .steps
                        .get_mut(step)
                        .and_then(|step| step.moves.get_mut(index));
                    if let Some(migration) = migration {
                        self.start_migration(migration).await;
                    }
                }
            }
        }
    }

    async fn start_migration(&self, migration: &mut PlannedMigration) {
        // A destination that was woken for this plan takes a while to respond.
        if let Err(error) = self
            .host_handle(migration.to)
            .locate_instance(migration.instance)
            .await
            && is_transient(&error)
        {
            migration.problem = Some(error);
            return;
        }
        match self.host_handle(migration.from).start_migration(migration).await {
            Ok(()) => (migration.state, migration.problem) = (PlannedMigrationState::Moving, None),
            // The instance may already have been migrated outside this plan.
            Err(error) if error.code == ErrorCode::InstanceNotFound => self.poll_migration(migration).await,
            Err(error) if is_transient(&error) => migration.problem = Some(error),
            Err(error) => (migration.state, migration.problem) = (PlannedMigrationState::Failed, Some(error)),
        }
    }

    /// Updates the state of a migration from the instance's current location.
    async fn poll_migration(&self, migration: &mut PlannedMigration) {
        let location = match self
            .host_handle(migration.from)
            .locate_instance(migration.instance)
            .await
        {
            Ok(InstanceOnHost::Absent) => self
                .host_handle(migration.to)
                .locate_instance(migration.instance)
                .await
                .map(|on_destination| match on_destination {
                    InstanceOnHost::Absent => InstanceOnHost::Absent,
                    _ => InstanceOnHost::Resident,
                }),
            Ok(InstanceOnHost::Resident) => Ok(InstanceOnHost::Migrating(None)),
            location => location,
        };
        match location {
            Ok(InstanceOnHost::Resident) => {
                (migration.state, migration.problem) = (PlannedMigrationState::Done, None);
            }
            Ok(InstanceOnHost::Absent) => {
                let error = ApiError::new(
                    ErrorCode::InstanceNotFound,
                    "the instance is on neither the source nor the destination host",
                );
                (migration.state, migration.problem) = (PlannedMigrationState::Failed, Some(error));
            }
            Ok(InstanceOnHost::Migrating(Some(status))) if status.step == MigrationPhase::Failed => {
                (migration.state, migration.problem) = (PlannedMigrationState::Failed, status.problem);
            }
            Ok(InstanceOnHost::Migrating(Some(status))) => migration.problem = status.problem,
            Ok(InstanceOnHost::Migrating(None)) => {
                let error = ApiError::new(
                    ErrorCode::Cancelled,
                    "the migration was cancelled outside this plan",
                );
                (migration.state, migration.problem) = (PlannedMigrationState::Failed, Some(error));
            }
            Err(error) => migration.problem = Some(error),
        }
    }

    /// Suspends the hosts that the plan has drained, the local host last. A host that runs an instance again
    /// stays awake.
    async fn suspend_drained_hosts(&self, plan: &PlanExecution) {
        let local_host = self.replication.host_id();
        let (local, remote): (Vec<Uuid>, Vec<Uuid>) =
            plan.sleep.iter().partition(|host_id| **host_id == local_host);
        let host_info = self.replication.host_info();
        for host_id in remote.into_iter().chain(local) {
            let handle = self.host_handle(host_id);
            let result = match handle.wake_on_lan_addresses().await {
                Ok(mac_addresses) => {
                    wake_on_lan::mark_suspended(host_info, host_id, mac_addresses);
                    if host_id == local_host {
                        // The peers need these addresses to wake this host.
                        tokio::time::sleep(GOSSIP_DELAY).await;
                    }
                    handle.suspend_if_idle().await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                tracing::warn!(%error, "cannot suspend the host; it stays awake");
                wake_on_lan::mark_awake(host_info, host_id);
            }
        }
    }
}

/// Returns whether the plan may still start migrations.
fn is_active(plan: &PlanExecution) -> bool {
    matches!(
        plan.progress,
        PlanExecutionState::Running | PlanExecutionState::Paused
    )
}

fn has_running_migration(plan: &PlanExecution) -> bool {
    let mut migrations = plan.steps.iter().flat_map(|step| &step.moves);
    migrations.any(|migration| migration.state == PlannedMigrationState::Moving)
}

/// Returns whether a retry may succeed.
fn is_transient(error: &ApiError) -> bool {
    matches!(
        error.code,
        ErrorCode::Unreachable | ErrorCode::TimedOut | ErrorCode::CopyFailed | ErrorCode::Internal
    )
}

#[derive(Debug, PartialEq, Eq)]
enum PlanAction {
    Wait,
    /// End the plan in this state.
    Finish(PlanExecutionState),
    /// Start these migrations, each given as (step index, index within the step).
    Start(Vec<(usize, usize)>),
}

/// Decides the next action for a plan, without side effects.
///
/// A step starts only after the previous one has finished. Nothing starts after a failed migration, because
/// later ones may depend on the capacity it would have freed.
fn next_action(plan: &PlanExecution) -> PlanAction {
    let states = |step: usize| {
        let migrations = plan.steps.get(step).map_or(&[][..], |step| step.moves.as_slice());
        migrations.iter().map(|migration| migration.state)
    };
    let is_finished = |state: PlannedMigrationState| {
        matches!(state, PlannedMigrationState::Done | PlannedMigrationState::Failed)
    };
    let index = (0..plan.steps.len()).find(|step| !states(*step).all(is_finished));
    let has_failed =
        (0..plan.steps.len()).any(|step| states(step).any(|state| state == PlannedMigrationState::Failed));
    let running = (0..plan.steps.len())
        .flat_map(states)
        .filter(|state| *state == PlannedMigrationState::Moving);
    let running = running.count();
    match index {
        _ if !is_active(plan) => PlanAction::Wait,
        _ if has_failed && running == 0 => PlanAction::Finish(PlanExecutionState::Stopped),
        None => PlanAction::Finish(PlanExecutionState::Done),
        Some(_) if has_failed || plan.progress == PlanExecutionState::Paused => PlanAction::Wait,
        Some(step) => {
            let waiting = states(step).enumerate();
            let waiting = waiting.filter(|(_, state)| *state == PlannedMigrationState::Waiting);
            let to_start: Vec<_> = waiting
                .map(|(index, _)| (step, index))
                .take(CONCURRENT_MIGRATIONS_MAX.saturating_sub(running))
                .collect();
            if to_start.is_empty() {
                PlanAction::Wait
            } else {
                PlanAction::Start(to_start)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use api::PlanStep;
    use proptest::prelude::*;

    use super::PlannedMigrationState::{Done, Failed, Moving, Waiting};
    use super::*;

    fn plan(steps: &[&[PlannedMigrationState]], progress: PlanExecutionState) -> PlanExecution {
        let migration = |state: &PlannedMigrationState| PlannedMigration {
            instance: Uuid::nil(),
            name: "web".to_owned(),
            from: Uuid::from_u128(1),
            to: Uuid::from_u128(2),
            state: *state,
            problem: None,
            why: None,
            allow_restart: false,
        };
        PlanExecution {
            id: Uuid::nil(),
            purpose: "drain".to_owned(),
            begun_at: api::Timestamp::default(),
            progress,
            steps: (steps.iter())
                .map(|states| PlanStep {
                    moves: states.iter().map(migration).collect(),
                })
                .collect(),
            sleep: Vec::new(),
            by_itself: false,
        }
    }

    #[test]
    fn steps_run_in_order_with_limited_concurrency() {
        let next =
            |steps: &[&[PlannedMigrationState]]| next_action(&plan(steps, PlanExecutionState::Running));
        assert_eq!(
            next(&[&[Waiting, Waiting, Waiting], &[Waiting]]),
            PlanAction::Start(vec![(0, 0), (0, 1)])
        );
        assert_eq!(
            next(&[&[Done, Moving, Waiting], &[Waiting]]),
            PlanAction::Start(vec![(0, 2)])
        );
        assert_eq!(next(&[&[Done, Moving], &[Waiting]]), PlanAction::Wait);
        assert_eq!(
            next(&[&[Done, Done], &[Waiting]]),
            PlanAction::Start(vec![(1, 0)])
        );
        assert_eq!(
            next(&[&[Done], &[Done]]),
            PlanAction::Finish(PlanExecutionState::Done)
        );
        assert_eq!(next(&[]), PlanAction::Finish(PlanExecutionState::Done));
    }

    #[test]
    fn nothing_starts_after_failure_or_while_paused() {
        let next =
            |steps: &[&[PlannedMigrationState]]| next_action(&plan(steps, PlanExecutionState::Running));
        assert_eq!(next(&[&[Failed, Moving, Waiting]]), PlanAction::Wait);
        assert_eq!(
            next(&[&[Failed, Done, Waiting]]),
            PlanAction::Finish(PlanExecutionState::Stopped)
        );
        assert_eq!(
            next_action(&plan(&[&[Waiting]], PlanExecutionState::Paused)),
            PlanAction::Wait
        );
        assert_eq!(
            next_action(&plan(&[&[Waiting]], PlanExecutionState::Stopped)),
            PlanAction::Wait
        );
    }

    proptest! {
        #[test]
        fn every_plan_terminates(states in prop::collection::vec(prop::collection::vec(any::<bool>(), 0..5), 0..5)) {
            let steps: Vec<Vec<PlannedMigrationState>> = states.iter().map(|step| vec![Waiting; step.len()]).collect();
            let steps: Vec<&[PlannedMigrationState]> = steps.iter().map(Vec::as_slice).collect();
            let mut plan = plan(&steps, PlanExecutionState::Running);
            for _ in 0..100 {
                // Finish every running migration with its generated outcome.
                for (step, outcomes) in plan.steps.iter_mut().zip(&states) {
                    for (migration, succeeds) in step.moves.iter_mut().zip(outcomes) {
                        if migration.state == Moving {
                            migration.state = if *succeeds { Done } else { Failed };
                        }
                    }
                }
                match next_action(&plan) {
                    PlanAction::Finish(progress) => {
                        let all_succeed = states.iter().flatten().all(|succeeds| *succeeds);
                        prop_assert_eq!(progress == PlanExecutionState::Done, all_succeed);
                        return Ok(());
                    }
                    PlanAction::Start(positions) => {
                        for (step, index) in positions {
                            plan.steps[step].moves[index].state = Moving;
                        }
                    }
                    PlanAction::Wait => prop_assert!(false, "the plan is stuck"),
                }
            }
            prop_assert!(false, "the plan did not terminate");
        }
    }
}
