//! Presents plan executions as tasks.

use api::{
    ExecutePlan, PlanExecution, PlanExecutionState, PlanStep, PlannedMigration, PlannedMigrationState,
    TASK_STEPS_MAX, TaskKind, TaskState, TaskStep, TaskStepKind,
};
use uuid::Uuid;

use crate::state::tasks::{TaskKey, TaskLog, TaskOutcome, TaskSpec};

/// Reports the current state of a plan.
pub(super) fn report(log: &TaskLog, plan: &PlanExecution) {
    let key = TaskKey::for_id(TaskKind::Plan, plan.id);
    let migrations: Vec<&PlannedMigration> = plan.steps.iter().flat_map(|step| &step.moves).collect();
    let problem_in = |state: PlannedMigrationState| {
        let mut in_state = migrations.iter().filter(|migration| migration.state == state);
        in_state.find_map(|migration| migration.problem.clone())
    };
    let failure = problem_in(PlannedMigrationState::Failed);
    let problem = (failure.clone())
        .or_else(|| problem_in(PlannedMigrationState::Moving))
        .or_else(|| problem_in(PlannedMigrationState::Waiting));
    let outcome = match plan.progress {
        PlanExecutionState::Running | PlanExecutionState::Paused => None,
        PlanExecutionState::Done => Some(TaskOutcome::Succeeded),
        PlanExecutionState::Stopped | PlanExecutionState::Unknown => {
            Some(failure.map_or(TaskOutcome::Cancelled, TaskOutcome::Failed))
        }
    };
    if outcome.is_none() {
        log.start(TaskSpec::new(key.clone(), &plan.purpose));
    }
    let is_done = |migration: &PlannedMigration| migration.state == PlannedMigrationState::Done;
    let done = migrations.iter().filter(|migration| is_done(migration)).count();
    let percent = (done * 100).checked_div(migrations.len());
    // A long plan lists a window that starts no later than its first unfinished migration.
    let leading_done = migrations
        .iter()
        .take_while(|migration| is_done(migration))
        .count();
    let skipped = leading_done.min(migrations.len().saturating_sub(TASK_STEPS_MAX));
    let window = migrations.iter().copied().skip(skipped).take(TASK_STEPS_MAX);
    let percent = percent.and_then(|percent| u8::try_from(percent).ok());
    log.set_steps(&key, window.map(to_step).collect(), percent, problem);
    if let Some(outcome) = outcome {
        log.finish(&key, outcome);
    }
}

/// Dismisses the failure of a plan that a user has deleted, and that can therefore no longer be retried.
pub(super) fn report_deleted(log: &TaskLog, plan: Uuid) {
    log.finish(&TaskKey::for_id(TaskKind::Plan, plan), TaskOutcome::Cancelled);
}

fn to_step(migration: &PlannedMigration) -> TaskStep {
    TaskStep {
        kind: TaskStepKind::Migrate,
        subject: Some(migration.name.clone()),
        state: match migration.state {
            PlannedMigrationState::Waiting => TaskState::Pending,
            PlannedMigrationState::Moving => TaskState::Running,
            PlannedMigrationState::Done => TaskState::Succeeded,
            PlannedMigrationState::Failed => TaskState::Failed,
            PlannedMigrationState::Unknown => TaskState::Unknown,
        },
    }
}

/// Returns a request for the migrations that `plan` has not completed.
pub(super) fn remainder(plan: PlanExecution) -> ExecutePlan {
    let mut steps: Vec<PlanStep> = plan.steps;
    for step in &mut steps {
        step.moves
            .retain(|migration| migration.state != PlannedMigrationState::Done);
    }
    steps.retain(|step| !step.moves.is_empty());
    ExecutePlan {
        purpose: plan.purpose,
        steps,
        sleep: plan.sleep,
        by_itself: false,
    }
}
