//! Maintenance mode: cordons a host (closes it to new instances) and drains it.

use api::client::RequestContext;
use api::{BatchAction, BatchStep, DrainPlan, ObjectOnHost, PlanExecution};
use planner::plans::PlanKind;
use pool_ops::host::is_draining;
use uuid::Uuid;

use crate::app::{App, batches};
use crate::cluster::plans;
use crate::contract::{ConnectionState, PoolHost};
use crate::error::AppError;
use crate::pool::LivePoolView;

/// Cordons a host and executes its drain plan.
pub(crate) async fn enter(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    plan_id: Uuid,
) -> Result<(), AppError> {
    app.agent_of_host(host)?;
    let plan = plans::valid_plan(app, plan_id).await?;
    if plan.kind != (PlanKind::Drain { machine: host }) || !plan.stranded.is_empty() {
        return Err(AppError::IncompleteDrain);
    }

    let mut drain = None;
    if !plan.steps.is_empty() {
        let (request, executor) = plans::prepare(app, &plan).await?;
        let execution = ObjectOnHost {
            machine: app.agent_of_host(executor)?,
            id: plan_id,
        };
        drain = Some(Box::new(DrainPlan {
            execution,
            plan: request,
        }));
    }

    run(app, context, host, BatchAction::EnterMaintenance { drain }).await?;
    record_draining(app, host, true).await.map(drop)
}

/// Cancels the host's unfinished drain, if any, and lifts the cordon.
pub(crate) async fn exit(app: &App, context: &RequestContext, host: Uuid) -> Result<(), AppError> {
    let drain = app.pool().read(|view| find_active_drain(view, host));

    run(app, context, host, BatchAction::ExitMaintenance { drain }).await?;
    record_draining(app, host, false).await.map(drop)
}

async fn run(app: &App, context: &RequestContext, host: Uuid, action: BatchAction) -> Result<(), AppError> {
    let step = BatchStep {
        machine: app.agent_of_host(host)?,
        name: app.host_name(host).unwrap_or_default(),
        action,
    };
    batches::run_one(app, context, step).await
}

/// Returns the drain of `host` that a connected host is executing.
fn find_active_drain(view: &LivePoolView, host: Uuid) -> Option<ObjectOnHost> {
    let agent_id = view.host(host)?.info.as_ref()?.id;
    let drains_host = |plan: &&PlanExecution| is_draining(plan, agent_id);
    view.hosts()
        .filter(|executor| matches!(executor.connection, ConnectionState::Connected { .. }))
        .find_map(|executor| {
            Some(ObjectOnHost {
                machine: executor.info.as_ref()?.id,
                id: executor.plans.iter().find(drains_host)?.id,
            })
        })
}

/// Sets the drain flag on the agent, so that every desktop app sees it.
pub(crate) async fn set_draining(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    draining: bool,
) -> Result<PoolHost, AppError> {
    let client = app.hosts().client(host)?;
    let info = client.set_draining(context, draining).await;
    let info = info.map_err(|err| app.agent_error(host, err))?;
    app.pool().modify(|view| view.set_host_info(host, info));

    record_draining(app, host, draining).await
}

/// Stores the flag locally too, so that it can be shown before the host has connected.
pub(super) async fn record_draining(app: &App, host: Uuid, draining: bool) -> Result<PoolHost, AppError> {
    app.history().set_draining(host, draining).await?;
    app.pool()
        .modify(|view| view.set_draining(host, draining).cloned())
        .ok_or(AppError::UnknownHost { id: host })
}
