//! Drains hosts, and changes their power state.

use std::fmt::Display;

use api::client::{Client, ClientError, RequestContext};
use api::{ErrorCode, MigrationReason, PlanExecution, PlanExecutionState, PowerAction};
use uuid::Uuid;

/// Closes a host to new instances, so that nothing is placed on it while it empties, and then runs `start_drain`.
/// Opens it again if that fails, unless it `was_draining` before.
pub async fn enter_maintenance<T, E: Display, F: Future<Output = Result<(), E>>>(
    was_draining: bool,
    set_draining: impl Fn(bool) -> F,
    start_drain: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    set_draining(true).await?;
    let started = start_drain.await;
    if started.is_err()
        && !was_draining
        && let Err(error) = set_draining(false).await
    {
        tracing::warn!(%error, "cannot exit maintenance again");
    }
    started
}

/// Returns whether a plan is an unfinished drain of the host with this agent ID.
pub fn is_draining(plan: &PlanExecution, host: Uuid) -> bool {
    let mut migrations = plan.steps.iter().flat_map(|step| &step.moves);
    plan.purpose == "drain"
        && !matches!(
            plan.progress,
            PlanExecutionState::Done | PlanExecutionState::Stopped
        )
        && migrations
            .any(|migration| migration.from == host && migration.why == Some(MigrationReason::Emptied))
}

/// Powers off, suspends or reboots a host that was reachable just now. Returns whether it has confirmed that: the
/// connection may close before the response arrives.
pub async fn set_power(
    agent: &Client,
    context: &RequestContext,
    action: PowerAction,
) -> Result<bool, ClientError> {
    match agent.set_host_power(context, action).await {
        Ok(()) => Ok(true),
        Err(error) if error.is_connection_error() || error.to_api().code == ErrorCode::Unreachable => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
