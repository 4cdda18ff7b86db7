//! The requests of each action of a batch. One that is interrupted can be performed again, if it [`is_repeatable`].

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{
    ApiRevision, AppSettings, BatchAction, BatchStep, CreateInstance, DeployApp, DrainPlan, ErrorCode,
    Instance, InstanceSpec, LabAction, ObjectOnHost, Presence, RestoreInstance, RunState, StopInstance,
    UpdateHost,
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
        | BatchAction::Purge { .. }
        | BatchAction::Replicate { .. }
        | BatchAction::ResetLab { .. } => true,
        BatchAction::Restore { start, .. } => !start,
        BatchAction::RemoveUser { instances, .. } => instances.is_empty(),
        BatchAction::ExitMaintenance { drain } => drain.is_none(),
        BatchAction::Clone { .. }
        | BatchAction::Rehearse { .. }
        | BatchAction::SaveImage { .. }
        | BatchAction::DeleteImage { .. }
        | BatchAction::DeployApp(_)
        | BatchAction::EnterMaintenance { .. }
        | BatchAction::UndoDrain { .. } => false,
    }
}

/// Returns whether performing an action twice has the same effect as once. Each restart or deployment interrupts the
/// guest, each reset discards the student's work, and the name of a deleted image may be another's by now.
pub fn is_repeatable(action: &BatchAction) -> bool {
    !matches!(
        action,
        BatchAction::Restart { .. }
            | BatchAction::DeployApp(_)
            | BatchAction::ResetLab { .. }
            | BatchAction::DeleteImage { .. }
    )
}

/// Returns the hosts to which a step sends requests.
pub fn hosts_of(step: &BatchStep) -> Vec<Uuid> {
    let mut hosts = vec![step.machine];

    match &step.action {
        BatchAction::RemoveUser { instances, .. } => {
            hosts.extend(instances.iter().map(|instance| instance.machine));
        }
        BatchAction::DeleteImage { holders, .. } => hosts.extend(holders),
        BatchAction::EnterMaintenance { drain: Some(plan) } | BatchAction::UndoDrain { plan } => {
            hosts.push(plan.execution.machine);
        }
        BatchAction::ExitMaintenance { drain: Some(drain) } => hosts.push(drain.machine),
        _ => {}
    }
    hosts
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
        } => create(hosts, context, host, *instance, spec, *start)
            .await
            .map(drop),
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
        BatchAction::Purge { instance } => purge(hosts, context, host, *instance).await,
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
            let client = hosts.client(host)?;
            Box::pin(snapshots::clone_instance(&client, context, snapshot, request)).await
        }
        BatchAction::Rehearse { rehearsal, request } => {
            let client = hosts.client(host)?;
            Box::pin(snapshots::add_rehearsal_copy(
                &client, context, *rehearsal, request,
            ))
            .await
        }
        BatchAction::SaveImage {
            snapshot,
            image,
            request,
        } => {
            let client = hosts.client(host)?;
            Box::pin(snapshots::save_image(&client, context, snapshot, image, request)).await
        }
        BatchAction::DeleteImage { image, holders } => {
            delete_image(hosts, context, host, image, holders).await
        }
        BatchAction::DeployApp(app) => Box::pin(deploy_app(hosts, context, host, app)).await,
        BatchAction::RemoveUser { user, instances } => {
            remove_user(hosts, context, host, *user, instances).await
        }
        BatchAction::EnterMaintenance { drain } => {
            enter_maintenance(hosts, context, host, drain.as_deref()).await
        }
        BatchAction::UndoDrain { plan } => {
            set_draining_and_execute(hosts, context, host, false, Some(plan.as_ref())).await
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
    delete_and_wait(hosts, context, step.machine, instance).await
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

/// Sends the request that creates an instance.
pub async fn create(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    spec: &InstanceSpec,
    start: bool,
) -> Result<Instance, ClientError> {
    let request = &CreateInstance {
        generation: 1,
        spec: spec.clone(),
        start,
    };

    let create = |client: Client| async move { client.create(context, id, request).await };
    send_repeatedly(hosts, host, create).await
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

async fn delete_and_wait(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
) -> Result<(), ClientError> {
    delete(hosts, context, host, id).await?;

    // The poll ends with the error that the instance is not found. If it is slow, it is deleted nevertheless.
    let client = hosts.client(host)?;
    let _gone = timeout(RELEASE_TIMEOUT, poll(|| client.instance(context, id), |_| false)).await;
    Ok(())
}

async fn purge(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
) -> Result<(), ClientError> {
    let purge = |client: Client| async move { client.remove_deleted(context, id).await };
    send_repeatedly(hosts, host, purge).await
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

async fn delete_image(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    image: &str,
    holders: &[Uuid],
) -> Result<(), ClientError> {
    let is_absent = |error: &ClientError| error.to_api().code == ErrorCode::ImageNotFound;

    // First, because it refuses while any instance needs the image, and keeps the hosts from copying it back.
    let mut deleted = hosts.client(host)?.remove_pool_image(context, image).await;
    if deleted.as_ref().is_err_and(|error| !is_absent(error)) {
        return deleted;
    }

    // The pool's decision covers neither damaged copies nor the hosts outside the cluster network.
    let mut failure = None;
    for holder in holders {
        let remove = async { hosts.client(*holder)?.remove_image(context, image).await };
        match remove.await {
            Ok(()) => deleted = Ok(()),
            Err(error) if is_absent(&error) => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    failure.map_or(deleted, Err)
}

async fn deploy_app(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    app: &DeployApp,
) -> Result<(), ClientError> {
    let client = hosts.client(host)?;
    let Some(spec) = &app.create else {
        return fit_and_deploy(&client, context, app).await;
    };

    create(hosts, context, host, app.instance, spec, true).await?;
    let deployed = fit_and_deploy(&client, context, app).await;
    if deployed.is_err()
        && let Err(error) = discard_unless_app(hosts, context, host, app.instance).await
    {
        tracing::warn!(instance = %app.instance, %error, "cannot remove an instance that did not get its project");
    }
    deployed
}

async fn fit_and_deploy(
    client: &Client,
    context: &RequestContext,
    app: &DeployApp,
) -> Result<(), ClientError> {
    let id = app.instance;

    // First, because the project has been told these names, and a refusal must leave the instance as it was.
    for (label, name) in &app.publish {
        client.publish_name(context, label, name).await?;
    }

    if let Some(update) = &app.update {
        client.create(context, id, update).await?;
    }
    if let Some(hardware) = &app.hardware {
        client.set_hardware(context, id, hardware).await?;
    }
    if app.restart {
        client.restart(context, id, &StopInstance::graceful()).await?;
    }

    // The deployment takes the ports and the devices from the instance, and only an app has settings.
    let deployed = client.deploy_app_definition(context, id, &app.definition).await?;
    if let Some((health_timeout_s, status)) = app.health_timeout_s.zip(deployed.app) {
        let settings = AppSettings {
            health_timeout_s,
            ..status.settings
        };
        client.configure_app(context, id, &settings).await?;
    }
    Ok(())
}

/// Removes a new instance for good, unless an earlier attempt or an unanswered request has given it a project.
async fn discard_unless_app(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
) -> Result<(), ClientError> {
    if hosts.client(host)?.instance(context, id).await?.app.is_some() {
        return Ok(());
    }

    delete_and_wait(hosts, context, host, id).await?;
    purge(hosts, context, host, id).await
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

/// Closes a host, starts its drain, and has the owners of its replicas move them.
async fn enter_maintenance(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    drain: Option<&DrainPlan>,
) -> Result<(), ClientError> {
    set_draining_and_execute(hosts, context, host, true, drain).await?;

    // The preview has said that the replicas stay on a host of 0.4.0.
    let client = hosts.client(host)?;
    if client.host(context).await?.revision() >= ApiRevision::V0_5 {
        let request = UpdateHost {
            draining: Some(true),
            moves_replicas: Some(true),
        };
        client.update_host(context, &request).await?;
    }
    Ok(())
}

/// Closes or opens a host to new instances, and starts a plan that relies on that. If the plan does not start, the host
/// is as it was.
async fn set_draining_and_execute(
    hosts: &impl Hosts,
    context: &RequestContext,
    host: Uuid,
    draining: bool,
    plan: Option<&DrainPlan>,
) -> Result<(), ClientError> {
    let client = hosts.client(host)?;
    let Some(DrainPlan { execution, plan }) = plan else {
        return client.set_draining(context, draining).await.map(drop);
    };

    // First, so that nothing is placed on a host while it empties, and one that refills takes its instances.
    let was_draining = client.host(context).await?.draining == Some(true);
    client.set_draining(context, draining).await?;

    let execute = |executor: Client| async move { executor.execute_plan(context, execution.id, plan).await };
    let started = send_repeatedly(hosts, execution.machine, execute).await;
    if started.is_err()
        && was_draining != draining
        && let Err(error) = client.set_draining(context, was_draining).await
    {
        tracing::warn!(%error, was_draining, "cannot restore the maintenance mode of a host");
    }
    started.map(drop)
}
