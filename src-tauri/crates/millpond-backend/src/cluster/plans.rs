//! Creates plans (drain, rebalance, consolidate, failure and what-if analysis) for the current pool, checks
//! whether they are still valid, and submits them to a host for execution.

use std::collections::BTreeSet;
use std::time::Instant;

use api::client::RequestContext;
use api::migration_rules::{MigrationMethod, guest_obstacle};
use api::plan_execution::execution_request;
use api::{ExecutePlan, PlanStep, PlannedMigration, PlannedMigrationState};
use planner::inventory::{Inventory, Mobility};
use planner::placement::RecoveryStatus;
use planner::plans::request::{self, RequestError};
use planner::plans::{Move, Plan, PlanError, PlanKind, PlanReport, PowerChange};
use pool_ops::drain::{fetch_backup_target_hosts, plan_avoiding};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::power;
use crate::cluster::scheduling::{current_inventory, placement_policy};
use crate::contract::{
    ConnectionState, GeneratedPlan, HostFailureReport, InstanceRequest, ManualMigration, PlanRequest,
    PlanValidity, PoolHost, ReserveViolation,
};
use crate::error::AppError;
use crate::pool::{HistoryDepth, LivePoolView};
use crate::recovery::{self, PoolModel};

/// Creates a plan. Runs on a blocking thread, because a large pool can take seconds.
pub(crate) async fn create(
    app: &App,
    context: &RequestContext,
    request: PlanRequest,
) -> Result<GeneratedPlan, AppError> {
    let avoided = match request {
        PlanRequest::Drain { host, .. } => hosts_to_avoid(app, context, host).await,
        _ => BTreeSet::new(),
    };

    let (inventory, required_awake) = planning_input(app, HistoryDepth::Full, &request.kind());
    let (requested, took) = tokio::task::spawn_blocking(move || {
        let started_at = Instant::now();
        plan_avoiding(inventory, &request, &required_awake, &avoided)
            .map(|requested| (requested, started_at.elapsed()))
    })
    .await??;

    // The planner knows nothing of the obstacles between two hosts.
    let mut shown = requested.plan.clone();
    app.pool().read(|view| {
        for planned in shown.steps.iter_mut().flat_map(|step| &mut step.moves) {
            if announces_restart(view, planned) {
                planned.how = Mobility::Cold;
            }
        }
    });

    Ok(GeneratedPlan {
        report: PlanReport {
            plan: shown,
            took_ms: took.as_secs_f64() * 1000.0,
        },
        added: requested.added.clone(),
        id: app.plans().insert(requested),
    })
}

/// Returns whether a migration restarts its guest, and the plan's preview says so.
fn announces_restart(view: &LivePoolView, planned: &Move) -> bool {
    let Some(placed) = view.instance(planned.instance) else {
        return false;
    };
    let info = |id| view.host(id).and_then(|host| host.info.as_ref());
    let hosts = info(placed.host).zip(info(planned.to));

    let is_obstacle_new = planned.how == Mobility::Live && guest_obstacle(&placed.instance).is_some();
    !is_obstacle_new && MigrationMethod::choose(&placed.instance, hosts).is_restart()
}

/// Returns the hosts on which the instances of the `drained` host would no longer be backed up.
async fn hosts_to_avoid(app: &App, context: &RequestContext, drained: Uuid) -> BTreeSet<Uuid> {
    let Ok(client) = app.hosts().client(drained) else {
        return BTreeSet::new();
    };
    let agents = fetch_backup_target_hosts(&client, context).await;

    let host_ids = app.pool().read(LivePoolView::host_ids_by_agent);
    let hosts = agents.iter().filter_map(|agent| host_ids.get(agent).copied());
    hosts.filter(|host| *host != drained).collect()
}

/// Returns the inventory, which for an executable plan is restricted to the cluster network, and the hosts
/// that cannot be woken or that others depend on.
fn planning_input(app: &App, depth: HistoryDepth, kind: &PlanKind) -> (Inventory, BTreeSet<Uuid>) {
    let mut inventory = current_inventory(app, depth);
    let drained = match kind {
        PlanKind::Drain { machine: host } => Some(*host),
        PlanKind::Balance | PlanKind::Consolidate => None,
        PlanKind::Recover { .. } | PlanKind::WhatIf => return (inventory, BTreeSet::new()),
    };
    app.pool()
        .read(|view| view.restrict_to_cluster_network(&mut inventory, drained));
    (inventory, app.pool().read(LivePoolView::hosts_required_awake))
}

/// Checks whether a plan is still valid for the current pool.
pub(crate) async fn validity(app: &App, id: Uuid) -> Result<PlanValidity, AppError> {
    let Some(requested) = app.plans().get(id) else {
        return Ok(PlanValidity::Expired);
    };
    let (inventory, required_awake) = planning_input(app, HistoryDepth::LastHour, &requested.plan.kind);
    Ok(tokio::task::spawn_blocking(move || requested.validity(inventory, &required_awake)).await??)
}

/// Returns a recently created plan, provided that it is still valid.
pub(crate) async fn valid_plan(app: &App, id: Uuid) -> Result<Plan, AppError> {
    if validity(app, id).await? != PlanValidity::Valid {
        return Err(AppError::StalePlan);
    }
    Ok(app.plans().get(id).ok_or(AppError::StalePlan)?.plan)
}

/// Submits a plan to a host that stays awake, so that execution does not depend on the desktop app. Returns
/// that host's id.
pub(crate) async fn apply(app: &App, context: &RequestContext, id: Uuid) -> Result<Uuid, AppError> {
    let plan = valid_plan(app, id).await?;
    let (request, executor) = prepare(app, &plan).await?;

    submit(app, context, id, &request, executor).await
}

/// Wakes the hosts that a plan needs, and returns its request with the host that is to execute it.
pub(crate) async fn prepare(app: &App, plan: &Plan) -> Result<(ExecutePlan, Uuid), AppError> {
    let (request, executor) = app
        .pool()
        .read(|view| {
            let mut request = execution_request(plan, |host| agent_id_of(view, host))?;
            let planned = plan.steps.iter().flat_map(|step| &step.moves);
            for (migration, planned) in
                (request.steps.iter_mut().flat_map(|step| &mut step.moves)).zip(planned)
            {
                migration.allow_restart = announces_restart(view, planned);
            }
            Some((
                request,
                select_executor(view, |host| plan_drains_host(plan, host))?,
            ))
        })
        .ok_or(AppError::NoPlanExecutor)?;
    for change in &plan.power {
        if let PowerChange::Wake { machine: host } = change {
            power::wake(app, *host).await?;
        }
    }
    Ok((request, executor))
}

/// Executes user-selected migrations as one plan, which runs in steps and can be paused and undone like any
/// other.
pub(crate) async fn apply_migrations(
    app: &App,
    context: &RequestContext,
    steps: &[Vec<ManualMigration>],
) -> Result<Uuid, AppError> {
    let (request, executor) = app.pool().read(|view| {
        let steps = steps.iter().map(|step| {
            let migrations = step.iter().map(|migration| planned_migration(view, *migration));
            Ok(PlanStep {
                moves: migrations.collect::<Result<_, AppError>>()?,
            })
        });
        let request = ExecutePlan {
            purpose: "chosen".to_owned(),
            steps: steps.collect::<Result<_, AppError>>()?,
            sleep: Vec::new(),
            by_itself: false,
        };
        let executor = select_executor(view, |_| false).ok_or(AppError::NoPlanExecutor)?;
        Ok::<_, AppError>((request, executor))
    })?;
    submit(app, context, Uuid::now_v7(), &request, executor).await
}

fn planned_migration(view: &LivePoolView, migration: ManualMigration) -> Result<PlannedMigration, AppError> {
    let ManualMigration {
        instance,
        to,
        allow_restart,
    } = migration;
    let placed = view
        .instance(instance)
        .ok_or(AppError::UnknownInstance { id: instance })?;
    let agent_id = |host| agent_id_of(view, host).ok_or(AppError::UnknownHost { id: host });
    Ok(PlannedMigration {
        instance,
        name: placed.instance.spec.name.clone(),
        from: agent_id(placed.host)?,
        to: agent_id(to)?,
        state: PlannedMigrationState::Waiting,
        problem: None,
        why: None,
        allow_restart,
    })
}

async fn submit(
    app: &App,
    context: &RequestContext,
    id: Uuid,
    request: &ExecutePlan,
    executor: Uuid,
) -> Result<Uuid, AppError> {
    let client = app.hosts().client(executor)?;
    let result = client.execute_plan(context, id, request).await;
    result.map_err(|err| app.agent_error(executor, err))?;
    Ok(executor)
}

/// Returns a host's agent id, by which the other hosts refer to it.
fn agent_id_of(view: &LivePoolView, host: Uuid) -> Option<Uuid> {
    Some(view.host(host)?.info.as_ref()?.id)
}

fn plan_drains_host(plan: &Plan, host: Uuid) -> bool {
    let suspends_host = |change: &PowerChange| *change == PowerChange::Sleep { machine: host };
    plan.power.iter().any(suspends_host) || plan.kind == PlanKind::Drain { machine: host }
}

/// Selects the host that executes a plan: a connected host on the cluster network, preferably one that the
/// plan does not drain.
fn select_executor(view: &LivePoolView, is_drained: impl Fn(Uuid) -> bool) -> Option<Uuid> {
    let is_connected_peer = |host: &&PoolHost| {
        let cluster_network = host.info.as_ref().and_then(|info| info.links.as_ref());
        matches!(host.connection, ConnectionState::Connected { .. }) && cluster_network.is_some()
    };
    let candidates = view.hosts().filter(is_connected_peer).map(|host| host.id);
    candidates.min_by_key(|host| is_drained(*host))
}

/// Runs the N+1 check: whether the remaining hosts could absorb the failure of any one host, and which disks
/// would be at risk.
pub(crate) async fn check_failure_tolerance(app: &App) -> Result<HostFailureReport, AppError> {
    let inventory = current_inventory(app, HistoryDepth::Omitted);
    let policy = placement_policy(app).await?;
    let hosts = recovery::observed_hosts(app.pool().snapshot());

    let check = move || {
        request::host_failure_report(&inventory, &policy).map(|mut report| {
            // The planner finds room on any host, but an instance fails over only to that of its replica.
            if report.recovery == RecoveryStatus::Recoverable {
                report.recovery = PoolModel::observe(&hosts).failover_capacity(crate::clock::now());
            }
            report
        })
    };
    Ok(tokio::task::spawn_blocking(check).await??)
}

/// Returns those of the best hosts on which a new instance would use capacity reserved for failover.
pub(crate) async fn reserve_violations(
    app: &App,
    request: &InstanceRequest,
) -> Result<Vec<ReserveViolation>, AppError> {
    let inventory = current_inventory(app, HistoryDepth::Omitted);
    let host_ids = app.pool().read(LivePoolView::host_ids_by_agent);
    let needs = api::planner_input::needs_of(&request.spec, &host_ids);
    let policy = placement_policy(app).await?;
    Ok(
        tokio::task::spawn_blocking(move || request::reserve_violations(&inventory, &needs, &policy))
            .await??,
    )
}

impl From<RequestError> for AppError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::OutOfRange {
                field,
                value,
                min,
                max,
            } => Self::OutOfRange {
                field,
                value,
                min,
                max,
            },
            RequestError::Inventory(error) => error.into(),
            RequestError::Plan(error) => error.into(),
        }
    }
}

impl From<PlanError> for AppError {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::UnknownMachine { machine: host } => Self::UnknownHost { id: host },
            other => Self::Plan(other),
        }
    }
}
