//! Pauses, resumes, cancels and undoes the plans that hosts execute.

use api::client::RequestContext;
use api::{
    BatchAction, BatchStep, DrainPlan, ExecutePlan, MigrationReason, ObjectOnHost, PlanExecution, PlanStep,
    PlannedMigration, PlannedMigrationState, SetPlanPaused,
};
use uuid::Uuid;

use crate::app::{App, batches};
use crate::cluster::{maintenance, power};
use crate::contract::{ConnectionState, PlanAction};
use crate::error::AppError;
use crate::pool::LivePoolView;

/// Applies an action to a plan that `host` is executing, or has executed.
pub(crate) async fn control(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    plan: Uuid,
    action: PlanAction,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let result = match action {
        PlanAction::Pause | PlanAction::Resume => {
            let paused = action == PlanAction::Pause;
            let result = client
                .set_plan_paused(context, plan, SetPlanPaused { paused })
                .await;
            result.map(drop)
        }
        PlanAction::Cancel => client.cancel_plan(context, plan).await,
        PlanAction::Undo => return Box::pin(undo(app, context, host, plan)).await,
    };
    result.map_err(|err| app.agent_error(host, err))
}

async fn undo(app: &App, context: &RequestContext, executor: Uuid, plan: Uuid) -> Result<(), AppError> {
    // A second click must not start a second plan.
    let _running = app.batches().begin(plan)?;

    let execution = app.pool().read(|view| {
        let plans = &view.host(executor)?.plans;
        plans.iter().find(|execution| execution.id == plan).cloned()
    });
    let execution = execution.ok_or(AppError::StalePlan)?;
    let (id, request) = (Uuid::now_v7(), undo_request(&execution));

    for host in app.pool().read(|view| suspended_by(view, &execution)) {
        power::wake(app, host).await?;
    }

    let Some(drained) = app.pool().read(|view| closed_by(view, &execution)) else {
        let client = app.hosts().client(executor)?;
        let started = client.execute_plan(context, id, &request).await;
        return started.map(drop).map_err(|err| app.agent_error(executor, err));
    };

    let plan = Box::new(DrainPlan {
        execution: ObjectOnHost {
            machine: app.agent_of_host(executor)?,
            id,
        },
        plan: request,
    });
    let step = BatchStep {
        machine: app.agent_of_host(drained)?,
        name: app.host_name(drained).unwrap_or_default(),
        action: BatchAction::UndoDrain { plan },
    };
    batches::run_one(app, context, step).await?;
    maintenance::record_draining(app, drained, false).await.map(drop)
}

/// Returns the hosts that a plan has suspended, and that have not returned.
fn suspended_by(view: &LivePoolView, plan: &PlanExecution) -> Vec<Uuid> {
    view.hosts()
        .filter(|host| !matches!(host.connection, ConnectionState::Connected { .. }))
        .filter(|host| (host.info.as_ref()).is_some_and(|info| plan.sleep.contains(&info.id)))
        .map(|host| host.id)
        .collect()
}

/// Returns the host that a plan has drained, if it is still closed to new instances.
fn closed_by(view: &LivePoolView, plan: &PlanExecution) -> Option<Uuid> {
    if plan.purpose != "drain" {
        return None;
    }

    // A drain may also migrate the instances of other hosts, to make room.
    let mut migrations = plan.steps.iter().flat_map(|step| &step.moves);
    let emptying =
        |migration: &&PlannedMigration| migration.why.is_none_or(|why| why == MigrationReason::Emptied);
    let agent = migrations.find(emptying)?.from;

    let host = view.host(*view.host_ids_by_agent().get(&agent)?)?;
    host.draining.then_some(host.id)
}

/// Builds a plan that reverses the completed migrations of `plan`, last step first.
fn undo_request(plan: &PlanExecution) -> ExecutePlan {
    let reversed = |migration: &PlannedMigration| PlannedMigration {
        from: migration.to,
        to: migration.from,
        state: PlannedMigrationState::Waiting,
        problem: None,
        why: None,
        ..migration.clone()
    };
    let step = |step: &PlanStep| {
        let completed = step
            .moves
            .iter()
            .filter(|migration| migration.state == PlannedMigrationState::Done);
        PlanStep {
            moves: completed.map(reversed).collect(),
        }
    };
    ExecutePlan {
        purpose: "undo".to_owned(),
        steps: plan.steps.iter().rev().map(step).collect(),
        sleep: Vec::new(),
        by_itself: false,
    }
}
