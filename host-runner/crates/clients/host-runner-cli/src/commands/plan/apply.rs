//! `plan --apply`: submits a plan to the local agent and reports the progress of its execution.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, LocalConnector, RequestContext};
use api::plan_execution::execution_request;
use api::{PlanExecution, PlanExecutionState, PlannedMigration, PlannedMigrationState};
use planner::plans::{Plan, PowerChange};
use tokio::time::Instant;
use uuid::Uuid;

use super::PlanCommandError;
use super::inputs::DisplayNames;
use crate::args::CommonArgs;
use crate::commands::{CommandError, connect, print_notice};

const PROGRESS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for an agent that has stopped responding.
pub(super) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);

/// Submits the plan to the local agent and reports each migration until the execution finishes.
pub(super) async fn apply(
    common: &CommonArgs,
    plan: &Plan,
    names: &DisplayNames,
    allow_restart: bool,
) -> Result<ExitCode, CommandError> {
    let host_to_wake = plan.power.iter().find_map(|change| match change {
        PowerChange::Wake { machine: host } => Some(names.name_of(*host)),
        PowerChange::Sleep { .. } => None,
    });
    if let Some(host) = host_to_wake {
        return Err(PlanCommandError::HostSuspended { host }.into());
    }
    // A pool dump uses the agents' own host IDs, so no mapping is needed.
    let mut request = execution_request(plan, Some).ok_or(PlanCommandError::NotExecutable)?;
    // Also those that the plan shows as live: an inventory says nothing of the obstacles between two hosts.
    for migration in request.steps.iter_mut().flat_map(|step| &mut step.moves) {
        migration.allow_restart = allow_restart;
    }

    if request.steps.is_empty() && request.sleep.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let socket = connect::find_socket(common).await?;
    let client = Client::new(Arc::new(LocalConnector { socket }));
    let (context, id) = (RequestContext::generate(), Uuid::now_v7());
    let started = client.execute_plan(&context, id, &request).await;
    let mut execution = started.map_err(|err| PlanCommandError::StartFailed { err })?;
    print_notice("executing the plan; it continues even if this command is interrupted");
    let mut reported = BTreeMap::new();
    loop {
        report_changes(&execution, &mut reported, names);
        match execution.progress {
            PlanExecutionState::Running | PlanExecutionState::Paused | PlanExecutionState::Unknown => {}
            PlanExecutionState::Done => return Ok(ExitCode::SUCCESS),
            PlanExecutionState::Stopped => return Err(PlanCommandError::Stopped.into()),
        }
        tokio::time::sleep(PROGRESS_POLL_INTERVAL).await;
        let executions = retry_until_timeout(|| client.plans(&context))
            .await
            .map_err(|err| PlanCommandError::AgentUnreachable { err })?;
        let current = executions.into_iter().find(|plan| plan.id == id);
        execution = current.ok_or(PlanCommandError::Stopped)?;
    }
}

/// Retries a failed request for up to [`RECONNECT_TIMEOUT`], then returns the last error.
///
/// The agent may be restarting for an upgrade, after which it resumes the plan.
async fn retry_until_timeout<T, E, F>(mut request: impl FnMut() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    if let Ok(response) = request().await {
        return Ok(response);
    }
    print_notice(&format!(
        "the agent does not respond; retrying for up to {} s",
        RECONNECT_TIMEOUT.as_secs()
    ));
    let deadline = Instant::now() + RECONNECT_TIMEOUT;
    loop {
        tokio::time::sleep(PROGRESS_POLL_INTERVAL).await;
        let result = request().await;
        if result.is_ok() {
            print_notice("reconnected to the agent");
            return result;
        }
        if Instant::now() >= deadline {
            return result;
        }
    }
}

/// Prints the status of each migration that has changed since the last call.
fn report_changes(execution: &PlanExecution, reported: &mut BTreeMap<Uuid, String>, names: &DisplayNames) {
    for migration in execution.steps.iter().flat_map(|step| &step.moves) {
        if let Some(status) = status_line(migration, &names.name_of(migration.to))
            && reported.get(&migration.instance) != Some(&status)
        {
            print_notice(&status);
            reported.insert(migration.instance, status);
        }
    }
}

fn status_line(migration: &PlannedMigration, to: &str) -> Option<String> {
    let name = &migration.name;
    Some(match migration.state {
        PlannedMigrationState::Unknown => return None,
        PlannedMigrationState::Waiting => {
            format!("{name} is waiting: {}", migration.problem.as_ref()?.message)
        }
        PlannedMigrationState::Moving => format!("migrating {name} to {to}"),
        PlannedMigrationState::Done => format!("migrated {name} to {to}"),
        PlannedMigrationState::Failed => {
            let cause = migration.problem.as_ref().map_or("", |error| &error.message);
            format!("cannot migrate {name} to {to}: {cause}")
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Polls an agent that responds only after `outage`. Returns the result and the time taken.
    async fn poll_during_outage(outage: Duration) -> (Result<(), &'static str>, Duration) {
        let started = Instant::now();
        let request = || {
            std::future::ready(if started.elapsed() < outage {
                Err("refused")
            } else {
                Ok(())
            })
        };
        let result = retry_until_timeout(request).await;
        (result, started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn polling_survives_agent_restart() {
        let (result, _) = poll_during_outage(RECONNECT_TIMEOUT / 2).await;
        assert_eq!(result, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn polling_fails_after_reconnect_timeout() {
        let (result, elapsed) = poll_during_outage(RECONNECT_TIMEOUT * 2).await;
        assert_eq!(result, Err("refused"));
        assert!(elapsed >= RECONNECT_TIMEOUT, "{elapsed:?}");
    }

    #[test]
    fn waiting_migration_is_reported_only_if_blocked() {
        let mut migration = json!({"instance": Uuid::nil(), "name": "web", "from": Uuid::nil(), "to": Uuid::max(), "state": "waiting"});
        let status_of = |migration: &serde_json::Value| {
            status_line(&serde_json::from_value(migration.clone()).unwrap(), "borea")
        };
        assert_eq!(status_of(&migration), None);
        migration["problem"] =
            json!({"code": "unreachable", "message": "borea is unreachable", "details": {}});
        assert_eq!(
            status_of(&migration).unwrap(),
            "web is waiting: borea is unreachable"
        );
    }
}
