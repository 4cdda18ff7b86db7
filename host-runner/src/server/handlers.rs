//! Endpoints for the host, images, the instance lifecycle and the recycle bin.

use std::sync::Arc;

use api::{
    ApiError, ConsoleLogin, CreateInstance, DeletedInstance, ErrorCode, HostInfo, HostSnapshot, HostUsage,
    Image, Instance, ReinstallInstance, RestoreInstance, StopInstance, UpdateHost,
};
use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use super::ApiState;
use super::caller::Caller;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{InstanceFilter, JsonBody, PathId, PathText};
use super::preconditions::RequestPrecondition;
use crate::compute::manager::{CreateOutcome, InstanceError, InstanceManager};
use crate::host::{HostError, MergeConfigError};
use crate::images::ImageError;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::FileError;

type JsonResult<T> = Result<JsonResponse<T>, ErrorResponse>;
pub(super) type InstanceResult = Result<(StatusCode, JsonResponse<Instance>), ErrorResponse>;

/// Runs a write in its own task, so that a client disconnect or a request timeout cannot leave it half done.
pub(super) async fn run_write<T, Work>(
    api: &ApiState,
    work: impl FnOnce(Arc<InstanceManager>) -> Work,
) -> Result<T, InstanceError>
where
    T: Send + 'static,
    Work: Future<Output = Result<T, InstanceError>> + Send + 'static,
{
    let work = work(Arc::clone(&api.instances)).instrument(tracing::Span::current());
    spawn_with_permit(&api.tasks, &api.instances.write_permits, work).await?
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
    tasks.spawn(task).await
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

/// Returns the host's properties and status.
#[utoipa::path(get, path = "/v1/host", responses((status = 200, body = HostInfo)))]
pub async fn host(State(api): State<ApiState>) -> JsonResponse<HostInfo> {
    JsonResponse(HostInfo::clone(&api.instances.admission.facts.current()))
}

/// Updates the host's settings: whether it accepts new instances.
#[utoipa::path(
    patch, path = "/v1/host",
    operation_id = "change_host",
    request_body = UpdateHost,
    responses((status = 200, body = HostInfo), (status = 400, body = ApiError, description = "Malformed request"))
)]
pub async fn update_host(
    State(api): State<ApiState>,
    JsonBody(update): JsonBody<UpdateHost>,
) -> JsonResult<HostInfo> {
    let host_info = &api.instances.admission.facts;
    let info = match update.draining {
        Some(draining) => host_info.set_draining(draining)?,
        None => host_info.current(),
    };
    Ok(JsonResponse(HostInfo::clone(&info)))
}

/// Returns the host's resource usage.
#[utoipa::path(get, path = "/v1/usage", responses((status = 200, body = HostUsage)))]
pub async fn usage(State(api): State<ApiState>) -> JsonResult<HostUsage> {
    Ok(JsonResponse(api.usage.current(&api.instances).await?))
}

/// Returns the host's complete state and the matching cursor in the event stream.
#[utoipa::path(get, path = "/v1/snapshot", responses((status = 200, body = HostSnapshot)))]
pub async fn snapshot(State(api): State<ApiState>) -> JsonResult<HostSnapshot> {
    // Take the cursor first, together with the instances. Anything that changes afterwards is also delivered
    // as an event.
    let (instances, cursor) = api.instances.registry.snapshot().await;
    Ok(JsonResponse(HostSnapshot {
        host: HostInfo::clone(&api.instances.admission.facts.current()),
        usage: api.usage.current(&api.instances).await?,
        images: api.images.list().await?,
        catalogue: api.downloads.catalogue().to_api(),
        makes: api.downloads.buildable_images(),
        downloads: api.downloads.list(),
        plans: api.plan_executor.list(),
        instances,
        cursor,
    }))
}

/// Lists the images.
#[utoipa::path(get, path = "/v1/images", responses((status = 200, body = [Image])))]
pub async fn images(State(api): State<ApiState>) -> JsonResult<Vec<Image>> {
    Ok(JsonResponse(api.images.list().await?))
}

/// Returns an image.
#[utoipa::path(
    get, path = "/v1/images/{name}",
    params(("name" = String, Path, description = "Image name")),
    responses((status = 200, body = Image), (status = 404, body = ApiError))
)]
pub async fn image(State(api): State<ApiState>, PathText(name): PathText) -> JsonResult<Image> {
    let found = api
        .images
        .list()
        .await?
        .into_iter()
        .find(|image| image.name == name);
    found.map(JsonResponse).ok_or_else(|| {
        let truncated: String = name.chars().take(80).collect();
        ApiError::new(
            ErrorCode::ImageNotFound,
            format!("image {truncated:?} not found on this host"),
        )
        .with("image", truncated)
        .into()
    })
}

/// Lists the instances that match the filter, oldest first.
#[utoipa::path(
    get, path = "/v1/instances", params(InstanceFilter),
    responses((status = 200, body = [Instance]), (status = 400, body = ApiError, description = "Unknown parameter or state"))
)]
pub async fn instances(State(api): State<ApiState>, filter: InstanceFilter) -> JsonResponse<Vec<Instance>> {
    let (mut instances, _) = api.instances.registry.snapshot().await;
    instances.retain(|instance| filter.matches(instance));
    JsonResponse(instances)
}

/// Returns an instance.
#[utoipa::path(
    get, path = "/v1/instances/{id}",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses((status = 200, body = Instance), (status = 404, body = ApiError))
)]
pub async fn instance(State(api): State<ApiState>, PathId(id): PathId) -> JsonResult<Instance> {
    Ok(JsonResponse(api.instances.get(id).await?))
}

/// Returns the user name and password for an instance's console.
///
/// The result is `null` if the image has its own users, and before the first start. No other response
/// contains these credentials.
#[utoipa::path(
    get, path = "/v1/instances/{id}/console-login",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses((status = 200, body = Option<ConsoleLogin>), (status = 404, body = ApiError))
)]
pub async fn console_login(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> JsonResult<Option<ConsoleLogin>> {
    Ok(JsonResponse(api.instances.console_login(id).await?))
}

/// Creates an instance, or updates it to a newer generation. Idempotent.
#[utoipa::path(
    put, path = "/v1/instances/{id}",
    params(
        ("id" = uuid::Uuid, Path, description = "A UUID of any version, chosen by the client"),
        ("If-None-Match" = Option<String>, Header, description = "`*`: only if the instance does not exist"),
        ("If-Match" = Option<String>, Header, description = "`*`: only if the instance exists"),
    ),
    request_body = CreateInstance,
    responses(
        (status = 201, body = Instance, description = "The instance was created"),
        (status = 200, body = Instance, description = "The instance already existed and now matches the request"),
        (status = 400, body = ApiError, description = "Malformed request"),
        (status = 409, body = ApiError, description = "The host cannot admit the instance, or the request conflicts with an existing one"),
        (status = 412, body = ApiError, description = "The precondition failed"),
        (status = 413, body = ApiError, description = "The body is too large"),
        (status = 422, body = ApiError, description = "A name or number is invalid"),
        (status = 507, body = ApiError, description = "The disk is full"),
    )
)]
pub async fn create(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    PathId(id): PathId,
    RequestPrecondition(precondition): RequestPrecondition,
    JsonBody(body): JsonBody<CreateInstance>,
) -> InstanceResult {
    let login = caller.resolve_user().await;
    let work = |instances: Arc<InstanceManager>| async move {
        instances.create(id, body, precondition, login).await
    };
    let (outcome, instance) = Box::pin(run_write(&api, work)).await?;
    let status = match outcome {
        CreateOutcome::Created => StatusCode::CREATED,
        CreateOutcome::Existing => StatusCode::OK,
    };
    Ok((status, JsonResponse(instance)))
}

/// Deletes an instance, killing its guest if it is running.
///
/// The instance can be restored for seven days, unless its disk space is needed sooner.
#[utoipa::path(
    delete, path = "/v1/instances/{id}",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses((status = 202, body = Instance), (status = 404, body = ApiError))
)]
pub async fn delete(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.delete(id).await };
    Ok((
        StatusCode::ACCEPTED,
        JsonResponse(Box::pin(run_write(&api, work)).await?),
    ))
}

/// Reinstalls an instance from its image.
///
/// Deletes the instance and starts a new one that inherits its name, addresses, port forwards, replication
/// and backups. Idempotent.
#[utoipa::path(
    post, path = "/v1/instances/{id}/reset",
    operation_id = "reset",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = ReinstallInstance,
    responses(
        (status = 202, body = Instance, description = "The new instance"),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The new instance could not start, or the original is being removed"),
        (status = 412, body = ApiError, description = "Another instance has the new ID"),
    )
)]
pub async fn reinstall(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<ReinstallInstance>,
) -> InstanceResult {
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
    Ok((
        StatusCode::ACCEPTED,
        JsonResponse(Box::pin(run_write(&api, work)).await?),
    ))
}

/// Lists the deleted instances that can be restored, most recently deleted first.
#[utoipa::path(get, path = "/v1/deleted-instances", responses((status = 200, body = [DeletedInstance])))]
pub async fn deleted_instances(State(api): State<ApiState>) -> JsonResult<Vec<DeletedInstance>> {
    let recycle_bin = Arc::clone(&api.instances.recycle_bin);
    let listed = tokio::task::spawn_blocking(move || recycle_bin.list()).await;
    Ok(JsonResponse(
        listed
            .map_err(InstanceError::from)?
            .map_err(InstanceError::from)?,
    ))
}

/// Restores a deleted instance with its disks, in the stopped state.
#[utoipa::path(
    post, path = "/v1/deleted-instances/{id}/restore",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = RestoreInstance,
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError, description = "The instance is not in this host's recycle bin"),
        (status = 409, body = ApiError, description = "The name is in use, or there is no longer enough space for the disks"),
    )
)]
pub async fn restore(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<RestoreInstance>,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.restore(id, request.name).await };
    Ok((
        StatusCode::ACCEPTED,
        JsonResponse(Box::pin(run_write(&api, work)).await?),
    ))
}

/// Permanently removes a deleted instance and its disks. Succeeds if it is already gone.
#[utoipa::path(
    delete, path = "/v1/deleted-instances/{id}",
    operation_id = "remove_deleted",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses((status = 204, description = "The instance is permanently removed"))
)]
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

/// Starts an instance.
#[utoipa::path(
    post, path = "/v1/instances/{id}/start",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The host has insufficient capacity, or the instance is being deleted"),
        (status = 422, body = ApiError, description = "The instance has less memory than its image needs"),
    )
)]
pub async fn start(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.start(id).await };
    Ok((
        StatusCode::ACCEPTED,
        JsonResponse(Box::pin(run_write(&api, work)).await?),
    ))
}

/// Stops an instance.
#[utoipa::path(
    post, path = "/v1/instances/{id}/stop",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = StopInstance,
    responses((status = 202, body = Instance), (status = 404, body = ApiError), (status = 409, body = ApiError))
)]
pub async fn stop(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StopInstance>,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.stop(id, request).await };
    Ok((
        StatusCode::ACCEPTED,
        JsonResponse(Box::pin(run_write(&api, work)).await?),
    ))
}

/// Stops an instance and starts it again.
#[utoipa::path(
    post, path = "/v1/instances/{id}/restart",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = StopInstance,
    responses((status = 202, body = Instance), (status = 404, body = ApiError), (status = 409, body = ApiError))
)]
pub async fn restart(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StopInstance>,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.restart(id, request).await };
    Ok((
        StatusCode::ACCEPTED,
        JsonResponse(Box::pin(run_write(&api, work)).await?),
    ))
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
