//! `instance start`, `stop`, `restart` and `delete`.
//!
//! Each is one batch, so that neither an interruption, a timeout nor one refusal skips an instance.

use api::{BatchAction, BatchStep, ErrorCode, Instance, RunState, StartBatch, StopInstance};

use super::selection::select;
use crate::args::{CommonArgs, ConfirmArgs, InstanceSelection, InstanceStopArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::Located;
use crate::commands::output::{OnHost, confirm, print_json};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, error_chain, print_notice};

#[derive(Clone, Copy)]
pub(super) enum Action {
    Start,
    Stop(StopInstance),
    Restart(StopInstance),
    Delete(ConfirmArgs),
}

/// Runs `stop` or `restart`.
pub(super) async fn stop(
    common: &CommonArgs,
    args: &InstanceStopArgs,
    action: fn(StopInstance) -> Action,
) -> Result<(), CommandError> {
    let request = if args.force {
        StopInstance::force()
    } else {
        StopInstance::graceful()
    };
    Box::pin(run(
        common,
        &args.instances,
        action(request),
        Some(Waiter::new(args.limit.timeout)),
    ))
    .await
}

pub(super) async fn run(
    common: &CommonArgs,
    selection: &InstanceSelection,
    action: Action,
    waiter: Option<Waiter>,
) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &selection.target).await?;
    let is_destructive = match action {
        Action::Start => false,
        // Forcing an instance off loses its unsaved data.
        Action::Stop(request) | Action::Restart(request) => request == StopInstance::force(),
        Action::Delete(_) => true,
    };
    let mut instances = select(&agent, selection, is_destructive).await?;
    if selection.all && matches!(action, Action::Restart(_)) {
        instances.retain(|located| located.instance.wanted_running);
    }
    if let Action::Delete(confirmation) = action
        && selection.all
        && !instances.is_empty()
    {
        let names: Vec<&str> = instances.iter().map(Located::name).collect();
        confirm(confirmation, &format!("delete {}", names.join(", ")))?;
    }
    let (mut accepted, mut failures, mut results) = (Vec::new(), Vec::new(), Vec::new());
    let batch = StartBatch::of(instances.iter().map(|located| step(located, action)));
    let ended = agent.run_batch("sending requests", &batch).await?;
    for ((located, step), status) in instances.iter().zip(&batch.steps).zip(ended) {
        match status.to_result() {
            Ok(()) => accepted.push(located),
            Err(error) => failures.push(agent.step_error(step, error)),
        }
    }
    for located in accepted {
        match Box::pin(finish(located, action, waiter)).await {
            Ok(instance) => results.push(OnHost::new(&located.agent, instance)),
            Err(error) => failures.push(error),
        }
    }
    if selection.output.json {
        print_json(&results)?;
    }
    let last = failures.pop();
    for failure in &failures {
        print_notice(&error_chain(failure));
    }
    last.map_or(Ok(()), |error| Err(error.into()))
}

fn step(located: &Located, action: Action) -> BatchStep {
    let instance = located.instance.id;
    let action = match action {
        Action::Start => BatchAction::Start { instance },
        Action::Stop(request) => BatchAction::Stop { instance, request },
        Action::Restart(request) => BatchAction::Restart { instance, request },
        Action::Delete(_) => BatchAction::Delete { instance },
    };

    located.agent.step(located.name(), action)
}

/// Waits for the action, and returns the instance's last known state.
async fn finish(located: &Located, action: Action, waiter: Option<Waiter>) -> Result<Instance, RequestError> {
    let before = &located.instance;
    match (action, &waiter) {
        (Action::Start, Some(waiter)) => located.wait_until_running(waiter).await,
        (Action::Restart(_), Some(waiter)) => {
            let has_restarted =
                |current: &Instance| current.started_at.is_some() && current.started_at != before.started_at;
            located
                .wait_for_shutdown(waiter, "restart", has_restarted)
                .await?;
            located.wait_until_running(waiter).await
        }
        (Action::Stop(_), Some(waiter)) => {
            let is_stopped = |current: &Instance| current.state == RunState::Stopped;
            let stopped = match located.wait_for_shutdown(waiter, "stop", is_stopped).await {
                // A service deletes a member as soon as it has stopped.
                Err(RequestError::Agent { err, .. }) if err.to_api().code == ErrorCode::InstanceNotFound => {
                    before.clone()
                }
                result => result?,
            };
            let cut = (stopped.power_cut_after_ms)
                .map(|after_ms| format!(": it was powered off after {} s", after_ms / 1000))
                .unwrap_or_default();
            print_notice(&format!("stopped instance {}{cut}", located.name()));
            Ok(stopped)
        }
        (Action::Delete(_), waiter) => {
            if let Some(waiter) = waiter {
                located.wait_until_gone(waiter).await?;
            }
            print_notice(&format!("deleted instance {}", located.name()));
            Ok(before.clone())
        }
        (_, None) => Ok(before.clone()),
    }
}
