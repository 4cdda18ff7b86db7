//! Maintenance mode: cordons a host (closes it to new instances) and drains it.

use api::PlanExecution;
use api::client::RequestContext;
use planner::plans::PlanKind;
use pool_ops::host::{enter_maintenance, is_draining};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::plans;
use crate::contract::{ConnectionState, PlanAction, PoolHost};
use crate::error::AppError;
use crate::pool::LivePoolView;

/// Cordons a host and executes its drain plan.
pub(crate) async fn enter(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    plan_id: Uuid,
) -> Result<(), AppError> {
    let was_draining = app.pool().read(|view| Some(view.host(host)?.draining));
    let was_draining = was_draining.ok_or(AppError::UnknownHost { id: host })?;
    let plan = plans::valid_plan(app, plan_id).await?;
    if plan.kind != (PlanKind::Drain { machine: host }) || !plan.stranded.is_empty() {
        return Err(AppError::IncompleteDrain);
    }
    let cordon = |draining| async move { set_draining(app, context, host, draining).await.map(drop) };
    let start_drain = async {
        if !plan.steps.is_empty() {
            plans::apply(app, context, plan_id).await?;
        }
        Ok(())
    };
    enter_maintenance(was_draining, cordon, start_drain).await
}

/// Cancels the host's unfinished drain, if any, and lifts the cordon.
pub(crate) async fn exit(app: &App, context: &RequestContext, host: Uuid) -> Result<(), AppError> {
    if let Some((executor, plan)) = app.pool().read(|view| find_active_drain(view, host)) {
        plans::control(app, context, executor, plan, PlanAction::Cancel).await?;
    }
    set_draining(app, context, host, false).await.map(drop)
}

/// Returns the connected host that is executing a drain of `host`, and the id of that plan.
fn find_active_drain(view: &LivePoolView, host: Uuid) -> Option<(Uuid, Uuid)> {
    let agent_id = view.host(host)?.info.as_ref()?.id;
    let drains_host = |plan: &&PlanExecution| is_draining(plan, agent_id);
    view.hosts()
        .filter(|executor| matches!(executor.connection, ConnectionState::Connected { .. }))
        .find_map(|executor| Some((executor.id, executor.plans.iter().find(drains_host)?.id)))
}

/// Sets the drain flag on the agent, so that every desktop app sees it. Also stores it locally, so that it
/// can be shown before the host has connected.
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

    app.history().set_draining(host, draining).await?;
    app.pool()
        .modify(|view| view.set_draining(host, draining).cloned())
        .ok_or(AppError::UnknownHost { id: host })
}
