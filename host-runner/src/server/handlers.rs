//! Endpoints for the host, images, the instance lifecycle and the recycle bin.

use std::sync::Arc;

use api::operations::EditOptions;
use api::{
    ApiError, ConsoleLogin, CreateInstance, DeletedInstance, ErrorCode, HostInfo, HostSnapshot, HostUsage,
    Image, Instance, ReinstallInstance, RestoreInstance, RunState, StopInstance, UpdateHost,
};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use pool_ops::edit::RestartingEdit;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use super::ApiState;
use super::caller::Caller;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{Filter, JsonBody, PathId, PathText, QueryParams};
use super::instance_change::edit_spec;
use super::lan_networks::claim_addresses;
use super::preconditions::RequestPrecondition;
use crate::compute::manager::{CreateOutcome, InstanceError, InstanceManager, Precondition};
use crate::firewall_authors::Author;
use crate::host::{HostError, MergeConfigError};
use crate::images::ImageError;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::FileError;
use crate::sys::spawn::SpawnBoxed as _;

type JsonResult<T> = Result<Json<T>, ErrorResponse>;
pub(super) type InstanceResult = Result<(StatusCode, Json<Instance>), ErrorResponse>;

/// Runs a write in its own task, so that a client disconnect or a request timeout cannot leave it half done.
pub(super) async fn run_write<T, Work>(
    api: &ApiState,
    work: impl FnOnce(Arc<InstanceManager>) -> Work,
) -> Result<T, InstanceError>
where
    T: Send + 'static,
    Work: Future<Output = Result<T, InstanceError>> + Send + 'static,
{
    let work = Box::pin(work(Arc::clone(&api.instances))).instrument(tracing::Span::current());
    spawn_with_permit(&api.tasks, &api.instances.write_permits, work).await?
}

/// Loads changed rules before the response is sent. A failure is retried, and shown on each affected instance.
pub(super) async fn apply_firewall(api: &ApiState) {
    if let Err(error) = Box::pin(api.cluster_network.network().apply_changes()).await {
        tracing::warn!(%error, "cannot apply the changed firewall rules");
    }
}

/// Waits for a permit, then runs `work` in a task that outlives the caller.
async fn spawn_with_permit<Work>(
    tasks: &TaskTracker,
    permits: &Arc<Semaphore>,
    work: Work,
) -> Result<Work::Output, JoinError>
where
    Work: Future<Output: Send> + Send + 'static,
{
    // Cancellation is safe here because the work has not started. The semaphore is never closed.
    let permit = Arc::clone(permits).acquire_owned().await.ok();
    let task = async move {
        let output = work.await;
        drop(permit);
        output
    };
    tasks.spawn_boxed(task).await
}

impl From<HostError> for ErrorResponse {
    fn from(error: HostError) -> Self {
        let message = error.to_string();
        match error {
            HostError::File(FileError { err, path, .. }) if err.kind() == std::io::ErrorKind::StorageFull => {
                ApiError::new(ErrorCode::DiskFull, message).with("path", path.display().to_string())
            }
            _ => ApiError::new(ErrorCode::Internal, message),
        }
        .into()
    }
}

impl From<MergeConfigError> for ErrorResponse {
    fn from(error: MergeConfigError) -> Self {
        match error {
            MergeConfigError::Refused(error) => error.into(),
            MergeConfigError::Host(error) => error.into(),
        }
    }
}

impl From<FileError> for ErrorResponse {
    fn from(error: FileError) -> Self {
        error.to_api().into()
    }
}

impl From<ImageError> for ErrorResponse {
    fn from(error: ImageError) -> Self {
        error.to_api().into()
    }
}

pub async fn host(State(api): State<ApiState>) -> Json<HostInfo> {
    Json(HostInfo::clone(&api.instances.admission.facts.current()))
}

pub async fn update_host(
    State(api): State<ApiState>,
    JsonBody(update): JsonBody<UpdateHost>,
) -> JsonResult<HostInfo> {
    let host_info = &api.instances.admission.facts;
    if let Some(moves_replicas) = update.moves_replicas {
        host_info.set_moves_replicas(moves_replicas)?;
    }

    let info = match update.draining {
        Some(draining) => host_info.set_draining(draining)?,
        None => host_info.current(),
    };
    Ok(Json(HostInfo::clone(&info)))
}

pub async fn allow_guest_traffic(State(api): State<ApiState>) -> JsonResult<HostInfo> {
    // A client that disconnects must not leave half of the rules, which would look like all of them.
    let allowed = run_write(&api, |instances| async move {
        Ok(Box::pin(instances.admission.facts.allow_guest_traffic()).await)
    });
    let info = allowed.await??;
    Ok(Json(HostInfo::clone(&info)))
}

pub async fn dismiss_upgrade_notice(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.upgrade_notice.dismiss().map_err(|error| error.to_api())?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn enable_witness(State(api): State<ApiState>) -> JsonResult<HostInfo> {
    let instances = api.instances.registry.read(std::collections::BTreeMap::len).await;
    let replicas = api.replication.replicas.list().len();
    if instances + replicas > 0 {
        let message = format!(
            "cannot make the host a witness: it has {instances} instances and {replicas} replicas; move them to other hosts"
        );
        return Err(ApiError::new(ErrorCode::WrongState, message)
            .with("why", "witness_not_empty")
            .into());
    }
    let info = api.instances.admission.facts.set_witness(true).await?;
    Ok(Json(HostInfo::clone(&info)))
}

pub async fn disable_witness(State(api): State<ApiState>) -> JsonResult<HostInfo> {
    let info = api.instances.admission.facts.set_witness(false).await?;
    Ok(Json(HostInfo::clone(&info)))
}

pub async fn usage(State(api): State<ApiState>) -> JsonResult<HostUsage> {
    Ok(Json(api.usage.current(&api.instances).await?))
}

pub async fn snapshot(State(api): State<ApiState>) -> JsonResult<HostSnapshot> {
    // Take the cursor first, together with the instances. Anything that changes afterwards is also delivered
    // as an event.
    let (instances, cursor) = api.instances.registry.snapshot().await;
    let images = api.images.list().await?;
    Ok(Json(HostSnapshot {
        host: HostInfo::clone(&api.instances.admission.facts.current()),
        usage: api.usage.current(&api.instances).await?,
        peer_images: api.downloads.offers(&images),
        images,
        catalogue: api.downloads.catalogue().to_api(),
        makes: api.downloads.buildable_images(),
        downloads: api.downloads.list(),
        plans: api.plan_executor.list(),
        instances,
        cursor,
    }))
}

pub async fn images(State(api): State<ApiState>) -> JsonResult<Vec<Image>> {
    Ok(Json(api.images.list().await?))
}

pub async fn image(State(api): State<ApiState>, PathText(name): PathText) -> JsonResult<Image> {
    let found = api
        .images
        .list()
        .await?
        .into_iter()
        .find(|image| image.name == name);
    found.map(Json).ok_or_else(|| {
        let truncated: String = name.chars().take(80).collect();
        ApiError::new(
            ErrorCode::ImageNotFound,
            format!("image {truncated:?} not found on this host"),
        )
        .with("image", truncated)
        .into()
    })
}

pub async fn instances(State(api): State<ApiState>, Filter(filter): Filter) -> Json<Vec<Instance>> {
    let mut instances = api
        .instances
        .registry
        .filter(|spec| filter.matches_spec(spec))
        .await;
    instances.retain(|instance| filter.matches(instance));
    Json(instances)
}

pub async fn instance(State(api): State<ApiState>, PathId(id): PathId) -> JsonResult<Instance> {
    Ok(Json(api.instances.get(id).await?))
}

pub async fn console_login(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> JsonResult<Option<ConsoleLogin>> {
    Ok(Json(api.instances.console_login(id).await?))
}

pub async fn create(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    PathId(id): PathId,
    RequestPrecondition(precondition): RequestPrecondition,
    QueryParams(options): QueryParams<EditOptions>,
    headers: axum::http::HeaderMap,
    changes: Changes<CreateInstance>,
) -> InstanceResult {
    // Should the instance change before the write, its generation refuses the request.
    let current = api.instances.get(id).await.ok();
    let mut body = edit_spec(&changes, current.as_ref())?;
    if current.is_none() {
        (api.users.check_recycle_bin(body.spec.placement.group.as_deref())).await?;
    }
    let author = Author::of(&headers);
    author
        .attribute_spec(&mut body.spec, current.as_ref().map(|current| &current.spec))
        .map_err(|denial| denial.to_api())?;
    let _addresses = claim_addresses(&api, id, &body.spec, current.as_ref()).await?;

    if let Some(current) = current.filter(|_| options.restart && precondition != Precondition::MustNotExist)
        && Box::pin(restart_for_edit(&api, &current, &body, author)).await?
    {
        return Ok((StatusCode::ACCEPTED, Json(current)));
    }

    let login = caller.resolve_user().await;
    let work = |instances: Arc<InstanceManager>| async move {
        instances.create(id, body, precondition, login).await
    };
    let (outcome, instance) = Box::pin(run_write(&api, work)).await?;
    if outcome == CreateOutcome::Existing && instance.state != RunState::Stopped {
        // Whoever an edit of the ports, the rules or the group shuts out is shut out when the request returns.
        apply_firewall(&api).await;
    }

    let status = match outcome {
        CreateOutcome::Created => StatusCode::CREATED,
        CreateOutcome::Existing => StatusCode::OK,
    };
    Ok((status, Json(instance)))
}

/// Starts the task that restarts an instance for an edit. Returns false if the edit needs no restart.
async fn restart_for_edit(
    api: &ApiState,
    current: &Instance,
    body: &CreateInstance,
    author: Author,
) -> Result<bool, ErrorResponse> {
    if api.edits.is_running(current.id, &body.spec)? {
        return Ok(true);
    }
    let checked = api.instances.check_edit_with_restart(current.id, body.clone());
    let Some(after) = checked.await? else {
        return Ok(false);
    };

    // The task applies the edit with the agent's rights, which would make an owner's rules an administrator's.
    if matches!(author, Author::Owner) && after.firewall != current.spec.firewall {
        let message = "an owner cannot change firewall rules together with a restart; change them separately";
        return Err(ApiError::new(ErrorCode::NotAllowed, message)
            .with("field", "firewall")
            .into());
    }

    let edit = RestartingEdit {
        instance: current.id,
        before: current.spec.clone(),
        after,
    };
    api.edits.start(edit, body.spec.clone())?;
    Ok(true)
}

pub async fn delete(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.delete(id).await };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn reinstall(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<ReinstallInstance>,
) -> InstanceResult {
    super::quotas::check_recycle_bin_for(&api, id, request.id).await?;

    let (login, backups) = (caller.resolve_user().await, Arc::clone(&api.backups));
    let work = |instances: Arc<InstanceManager>| async move {
        let instance = Box::pin(instances.reinstall(id, request.id, login)).await?;
        backups.replace_in_selection(id, request.id);
        let host_info = &instances.admission.facts;
        if let Err(error) =
            host_info.update_cluster_config(|pool| pool.with_ingress_retargeted(id, request.id))
        {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(
                error,
                "cannot redirect the ingress gateways' ports to the new instance"
            );
        }
        Ok(instance)
    };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn deleted_instances(State(api): State<ApiState>) -> JsonResult<Vec<DeletedInstance>> {
    let recycle_bin = Arc::clone(&api.instances.recycle_bin);
    let listed = tokio::task::spawn_blocking(move || recycle_bin.list()).await;
    Ok(Json(
        listed
            .map_err(InstanceError::from)?
            .map_err(InstanceError::from)?,
    ))
}

pub async fn restore(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<RestoreInstance>,
) -> InstanceResult {
    // Another instance may have been given its address since.
    let _addresses = match api.instances.recycle_bin.get(id) {
        Some(deleted) => claim_addresses(&api, id, &deleted.spec, None).await?,
        None => None,
    };

    let work = |instances: Arc<InstanceManager>| async move { instances.restore(id, request.name).await };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn purge_deleted(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<StatusCode, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move {
        let recycle_bin = Arc::clone(&instances.recycle_bin);
        Ok(spawn_blocking_thread(move || recycle_bin.purge(id)).await??)
    };
    run_write(&api, work).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn start(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.start(id).await };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn stop(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StopInstance>,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.stop(id, request).await };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn restart(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StopInstance>,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.restart(id, request).await };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn abandoned_write_completes_and_holds_its_permit() {
        let (tasks, permits) = (TaskTracker::new(), Arc::new(Semaphore::new(1)));
        let (open_gate, gate) = oneshot::channel::<()>();
        let (sender, receiver) = oneshot::channel();
        let write = spawn_with_permit(&tasks, &permits, async move {
            gate.await.unwrap();
            sender.send("finished").unwrap();
        });
        assert!(write.now_or_never().is_none(), "the caller disconnects");
        let second = spawn_with_permit(&tasks, &permits, std::future::ready("second"));
        assert!(second.now_or_never().is_none(), "the only permit is in use");
        open_gate.send(()).unwrap();
        assert_eq!(receiver.await, Ok("finished"));
        assert_eq!(
            spawn_with_permit(&tasks, &permits, async { "third" })
                .await
                .unwrap(),
            "third"
        );
    }
}
