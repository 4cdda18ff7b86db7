//! `pool plans`: the plans that hosts are executing.

use api::{
    ApiError, ErrorCode, PlanExecution, PlanExecutionState, PlannedMigration, PlannedMigrationState,
    SetPlanPaused,
};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::wire_name;
use super::hosts::{flatten, partition, warn_skipped};
use super::output::{OnHost, print_json};
use super::progress::Progress;
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, error_chain, print, print_notice, refusal};
use crate::args::{CommonArgs, PlanIdArgs, PlansCommand, PoolQueryArgs};

/// Runs a `pool plans` subcommand.
pub(super) async fn run(common: &CommonArgs, command: PlansCommand) -> Result<(), CommandError> {
    match command {
        PlansCommand::List(args) => list(common, &args).await,
        PlansCommand::Pause(args) => set_paused(common, &args, true).await,
        PlansCommand::Resume(args) => set_paused(common, &args, false).await,
        PlansCommand::Cancel(args) => {
            let (host, plan) = find(common, &args).await?;
            // The same request deletes a finished plan, and with it the cause of a failure.
            if plan.progress == PlanExecutionState::Stopped {
                print_notice(&format!("plan {} has already stopped", plan.id));
                return Ok(());
            }
            require_unfinished(&plan, "cancel")?;
            let cancelled = host.client.cancel_plan(&host.context, plan.id).await;
            cancelled.map_err(|err| host.wrap_error(err))?;
            print_notice(&format!("cancelled plan {}", plan.id));
            Ok(())
        }
    }
}

/// Lists the plans of all hosts, each with the host that executes it.
pub(super) async fn all(agent: &AgentClient) -> Result<Vec<(AgentClient, PlanExecution)>, RequestError> {
    let hosts = agent.on_each_host(async |host| host.client.plans(&host.context).await);
    let hosts = hosts.await?.into_iter();
    Ok(hosts
        .flat_map(|(host, plans)| plans.into_iter().map(move |plan| (host.clone(), plan)))
        .collect())
}

pub(super) fn is_unfinished(plan: &PlanExecution) -> bool {
    !matches!(
        plan.progress,
        PlanExecutionState::Done | PlanExecutionState::Stopped
    )
}

fn require_unfinished(plan: &PlanExecution, action: &str) -> Result<(), RequestError> {
    if is_unfinished(plan) {
        return Ok(());
    }
    let message = format!(
        "cannot {action} plan {}: it is {}",
        plan.id,
        wire_name(plan.progress)
    );
    Err(refusal(ErrorCode::WrongState, message))
}

pub(super) fn migrations(plan: &PlanExecution) -> impl Iterator<Item = &PlannedMigration> {
    plan.steps.iter().flat_map(|step| &step.moves)
}

/// Returns how many migrations have completed, and how many there are.
fn count_done(plan: &PlanExecution) -> (usize, usize) {
    let done = migrations(plan).filter(|migration| migration.state == PlannedMigrationState::Done);
    (done.count(), migrations(plan).count())
}

/// Shows the progress of a plan until it has finished. Fails unless it completes.
pub(super) async fn follow(waiter: Waiter, executor: &AgentClient, id: Uuid) -> Result<(), RequestError> {
    let mut progress = Progress::new();
    let stopped = |cause| RequestError::TaskFailed {
        outcome: format!("plan {id} has stopped"),
        cause,
    };
    let poll = async || {
        let plans = executor.client.plans(&executor.context).await;
        let plans = plans.map_err(|err| executor.wrap_error(err))?;
        let plan = plans
            .iter()
            .find(|plan| plan.id == id)
            .ok_or_else(|| stopped(None))?;
        match plan.progress {
            PlanExecutionState::Done => Ok(Some(())),
            PlanExecutionState::Stopped => Err(stopped(
                migrations(plan).find_map(|migration| migration.problem.clone()),
            )),
            state => {
                let (done, total) = count_done(plan);
                let percent = (done * 100)
                    .checked_div(total)
                    .and_then(|percent| u8::try_from(percent).ok());
                let label = format!(
                    "{} {}, {done} of {total} migrated",
                    plan.purpose,
                    wire_name(state)
                );
                progress.show(&label, percent);
                Ok(None)
            }
        }
    };
    waiter.until(&format!("plan {id}"), poll).await
}

async fn list(common: &CommonArgs, args: &PoolQueryArgs) -> Result<(), CommandError> {
    let plans = all(&AgentClient::connect(common, &args.target).await?).await?;
    if args.output.json {
        let items = plans.iter().map(|(host, plan)| OnHost::new(host, plan));
        return print_json(&items.collect::<Vec<_>>());
    }
    if plans.is_empty() {
        return Ok(print("no running or recent plans")?);
    }
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row(["ID", "PURPOSE", "STATE", "MIGRATED", "STARTED", "HOST"]);
    for (host, plan) in &plans {
        let (done, total) = count_done(plan);
        table.row([
            plan.id.to_string(),
            plan.purpose.clone(),
            wire_name(plan.progress),
            format!("{done} of {total}"),
            format!("{:.0}", plan.begun_at.0),
            host.host_name().to_owned(),
        ]);
    }
    Ok(print(&table.to_string())?)
}

async fn set_paused(common: &CommonArgs, args: &PlanIdArgs, paused: bool) -> Result<(), CommandError> {
    let (host, plan) = find(common, args).await?;
    let changed = host
        .client
        .set_plan_paused(&host.context, plan.id, SetPlanPaused { paused })
        .await;
    let plan = changed.map_err(|err| host.wrap_error(err))?;
    require_unfinished(&plan, if paused { "pause" } else { "resume" })?;
    print_notice(&format!("plan {} is {}", plan.id, wire_name(plan.progress)));
    Ok(())
}

async fn find(common: &CommonArgs, args: &PlanIdArgs) -> Result<(AgentClient, PlanExecution), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let results = agent.try_each_host(async |host| host.client.plans(&host.context).await);
    let (lists, failures) = partition(results.await?);
    let is_meant = |plan: &PlanExecution| args.id.map_or_else(|| is_unfinished(plan), |id| id == plan.id);
    let mut plans = flatten(lists).into_iter().filter(|(_, plan)| is_meant(plan));
    let found = plans.next();
    // A script must not conclude that no plan is running.
    if let Some(failure) = (failures.iter()).find(|failure| found.is_none() && failure.is_outage()) {
        let message = format!(
            "the plan is not on any host that responds ({})",
            error_chain(failure)
        );
        return Err(refusal(ErrorCode::Unreachable, message).into());
    }
    failures.iter().for_each(warn_skipped);
    let (code, problem) = match (found, plans.next(), args.id) {
        (Some(only), None, _) => return Ok(only),
        (Some(_), Some(_), _) => (
            ErrorCode::MalformedRequest,
            "several plans are unfinished, so specify an ID",
        ),
        (None, _, Some(_)) => (ErrorCode::TaskNotFound, "no plan has this ID"),
        (None, _, None) => (ErrorCode::TaskNotFound, "no plan is unfinished"),
    };
    let message = format!("{problem}; see `millpondctl pool plans list`");
    Err(RequestError::Failed(ApiError::new(code, message)).into())
}
