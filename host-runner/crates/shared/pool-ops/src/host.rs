//! Recognizes the drain of a host, and changes its power state.

use api::client::{Client, ClientError, RequestContext};
use api::{ErrorCode, MigrationReason, PlanExecution, PlanExecutionState, PowerAction};
use uuid::Uuid;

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
