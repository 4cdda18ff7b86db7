//! The requests of each action of a batch. One that is interrupted can be performed again, if it [`is_repeatable`].

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{
    BatchAction, BatchStep, CreateInstance, DrainPlan, ErrorCode, Instance, LabAction, ObjectOnHost,
    Presence, RestoreInstance, RunState,
};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::Hosts;
use crate::polling::poll;
use crate::snapshots;

/// How long a request is repeated after its connection has first failed.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// How long a step waits for a deletion to release the instance's ID, name and capacity.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns whether an action is a single request, which its host completes whatever becomes of the client.
pub fn is_one_request(action: &BatchAction) -> bool {
    match action {
        BatchAction::Create { .. }
        | BatchAction::Start { .. }
        | BatchAction::Stop { .. }
        | BatchAction::Restart { .. }
        | BatchAction::Delete { .. }
        | BatchAction::Reinstall { .. }
        | BatchAction::Replicate { .. }
        | BatchAction::ResetLab { .. } => true,
        BatchAction::Restore { start, .. } => !start,
        BatchAction::RemoveUser { instances, .. } => instances.is_empty(),
        BatchAction::EnterMaintenance { drain } => drain.is_none(),
        BatchAction::ExitMaintenance { drain } => drain.is_none(),
        BatchAction::Clone { .. } | BatchAction::SaveImage { .. } => false,
    }
}

/// Returns whether performing an action twice has the same effect as once. Each restart interrupts the guest, and each
/// reset discards the student's work.
pub fn is_repeatable(action: &BatchAction) -> bool {
    !matches!(action, BatchAction::Restart { .. } | BatchAction::ResetLab { .. })
}

/// Returns the hosts to which a step sends requests.
pub fn hosts_of(step: &BatchStep) -> Vec<Uuid> {
    let others = match &step.action {
        BatchAction::RemoveUser { instances, .. } => instances.as_slice(),
        BatchAction::EnterMaintenance { drain: Some(drain) } => std::slice::from_ref(&drain.execution),
        BatchAction::ExitMaintenance { drain } => drain.as_slice(),
        _ => &[],
    };

    let others = others.iter().map(|object| object.machine);
    [step.machine].into_iter().chain(others).collect()
}

pub async fn perform(
    hosts: &impl Hosts,
    context: &RequestContext,
    step: &BatchStep,
) -> Result<(), ClientError> {
    let host = step.machine;

    match &step.action {
        BatchAction::Create {
            instance,
            spec,
            start,
        } => {
            let request = &CreateInstance {
                generation: 1,
                spec: spec.as_ref().clone(),
                start: *start,
            };
            let create = |client: Client| async move { client.create(context, *instance, request).await };
            send_repeatedly(hosts, host, create).await.map(drop)
        }
        BatchAction::Start { instance } => {
            let start = |client: Client| async move { client.start(context, *instance).await };
            send_repeatedly(hosts, host, start).await.map(drop)
        }
        BatchAction::Stop { instance, request } => {
            let stop = |client: Client| async move { client.stop(context, *instance, request).await };
            send_repeatedly(hosts, host, stop).await.map(drop)
        }
        // Sent only once, because each request restarts the guest.
        BatchAction::Restart { instance, request } => hosts
            .client(host)?
            .restart(context, *instance, request)
            .await
            .map(drop),
        BatchAction::Delete { instance } => delete(hosts, context, host, *instance).await,
        BatchAction::Reinstall { instance, new_id } => {
            let reinstall =
                |client: Client| async move { client.reinstall(context, *instance, *new_id).await };
            send_repeatedly(hosts, host, reinstall).await.map(drop)
        }
        BatchAction::Restore {
            instance,
            name,
            start,
        } => restore(&hosts.client(host)?, context, *instance, name.clone(), *start).await,
        BatchAction::Replicate { instance, request } => {
            let enable =
                |client: Client| async move { client.enable_replication(context, *instance, request).await };
            send_repeatedly(hosts, host, enable).await.map(drop)
        }
        // Sent only once, because each request discards the student's work.
        BatchAction::ResetLab { user } => {
            hosts
                .client(host)?
                .act_on_student_lab(context, *user, &LabAction::Reset)
                .await
        }
        BatchAction::Clone { snapshot, request } => {
            Box::pin(snapshots::clone_instance(
                &hosts.client(host)?,
                context,
                snapshot,
                request,
            ))
            .await
        }
        BatchAction::SaveImage {
            snapshot,
            image,
            request,
        } => {
            Box::pin(snapshots::save_image(
                &hosts.client(host)?,
                context,
                snapshot,
                image,
                request,
            ))
            .await
        }
        BatchAction::RemoveUser { user, instances } => {
            remove_user(hosts, context, host, *user, instances).await
        }
        BatchAction::EnterMaintenance { drain } => {
            enter_maintenance(hosts, context, host, drain.as_deref()).await
        }
        BatchAction::ExitMaintenance { drain } => {
            if let Some(drain) = drain {
                hosts
                    .client(drain.machine)?
                    .cancel_plan(context, drain.id)
                    .await?;
            }
            hosts.client(host)?.set_draining(context, false).await.map(drop)
        }
    }
}

/// Deletes the instance that a step has created, if it exists.
pub async fn undo(hosts: &impl Hosts, context: &RequestContext, step: &BatchStep) -> Result<(), ClientError> {
    let BatchAction::Create { instance, .. } = step.action else {
        return Ok(());
    };
    delete(hosts, context, step.machine, instance).await?;

    // The poll ends with the error that the instance is not found. If it is slow, it is deleted nevertheless.
    let client = hosts.client(step.machine)?;
    let _gone = timeout(
        RELEASE_TIMEOUT,
        poll(|| client.instance(context, instance), |_| false),
    )
    .await;
    Ok(())
}

/// Sends an idempotent request, and repeats it for a while if the connection fails.
pub async fn send_repeatedly<T, F: Future<Output = Result<T, ClientError>>>(
    hosts: &impl Hosts,
    host: Uuid,
    send: impl Fn(Client) -> F,
) -> Result<T, ClientError> {
    // Nothing is sent to a host that is out of reach already, so there is no doubt to clear up.
    let mut result = send(hosts.client(host)?).await;

    let deadline = Instant::now() + RECONNECT_TIMEOUT;
    while result.as_ref().is_err_and(ClientError::is_connection_error) && Instant::now() < deadline {
        sleep(RECONNECT_DELAY).await;
        if let Ok(client) = hosts.client(host) {
            result = send(client).await;
        }
    }
    result
}

async fn delete(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
) -> Result<(), ClientError> {
    let delete = |client: Client| async move { client.delete(context, id).await };
    let Err(error) = send_repeatedly(hosts, host, delete).await else {
        return Ok(());
    };
    if error.to_api().code != ErrorCode::InstanceNotFound {
        return Err(error);
    }

    // An instance that has migrated since the batch was made is not found either, but is not deleted.
    let register = hosts
        .client(host)?
        .registered_instances(context)
        .await
        .unwrap_or_default();
    let lives_elsewhere = register
        .iter()
        .any(|entry| entry.id == id && entry.host != host && entry.presence == Presence::Existing);
    if lives_elsewhere { Err(error) } else { Ok(()) }
}

async fn restore(
    client: &Client,
    context: &RequestContext,
    id: Uuid,
    name: Option<String>,
    start: bool,
) -> Result<(), ClientError> {
    // An immediate undo can arrive while the deletion is still in progress.
    let has_settled = |current: &Instance| current.state != RunState::Deleting;
    let existing = timeout(
        RELEASE_TIMEOUT,
        poll(|| client.instance(context, id), has_settled),
    )
    .await;

    // One that exists has been restored by an earlier attempt.
    if !matches!(existing, Ok(Ok(_))) {
        client.restore(context, id, &RestoreInstance { name }).await?;
    }
    if start {
        client.start(context, id).await?;
    }
    Ok(())
}

async fn remove_user(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    user: Uuid,
    instances: &[ObjectOnHost],
) -> Result<(), ClientError> {
    let client = hosts.client(host)?;

    if !instances.is_empty() {
        // A secret that nobody is given ends the access now, even if an instance cannot be deleted.
        client.issue_user_secret(context, user).await?;
    }
    for instance in instances {
        delete(hosts, context, instance.machine, instance.id).await?;
    }

    // Last, because the user's group is what tells whose the instances are.
    client.remove_user(context, user).await
}

async fn enter_maintenance(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    drain: Option<&DrainPlan>,
) -> Result<(), ClientError> {
    let client = hosts.client(host)?;
    let Some(DrainPlan { execution, plan }) = drain else {
        return client.set_draining(context, true).await.map(drop);
    };

    // First, so that nothing is placed on the host while it empties.
    let was_draining = client.host(context).await?.draining == Some(true);
    client.set_draining(context, true).await?;

    let execute = |executor: Client| async move { executor.execute_plan(context, execution.id, plan).await };
    let started = send_repeatedly(hosts, execution.machine, execute).await;
    if started.is_err()
        && !was_draining
        && let Err(error) = client.set_draining(context, false).await
    {
        tracing::warn!(%error, "cannot exit maintenance again");
    }
    started.map(drop)
}
