//! One short function for each endpoint.

use std::sync::Arc;

use api::{
    ApiError, ChangeHost, ConsoleLogin, CreateInstance, DeletedInstance, ErrorCode, HostFacts, HostUsage,
    Image, Instance, JoinPool, PoolIdentity, ResetInstance, RestoreInstance, Snapshot, StopInstance,
};
use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use super::Api;
use super::answer::Failure;
use super::caller::Caller;
use super::contract::Answer;
use super::extract::{Filter, InstanceId, JsonBody, PathText};
use crate::apart::apart;
use crate::files::FileError;
use crate::host::{HostError, TakePoolError};
use crate::images::ImageError;
use crate::instances::{Creation, InstanceError, Instances, OnlyIf};

type Answered<T> = Result<Answer<T>, Failure>;
pub(super) type Accepted = Result<(StatusCode, Answer<Instance>), Failure>;

/// Does a write as a task of its own: a caller that hangs up, or that waits too long, must not leave it half-done.
pub(super) async fn owned<T, Work>(
    api: &Api,
    work: impl FnOnce(Arc<Instances>) -> Work,
) -> Result<T, InstanceError>
where
    T: Send + 'static,
    Work: Future<Output = Result<T, InstanceError>> + Send + 'static,
{
    let work = work(Arc::clone(&api.instances)).instrument(tracing::Span::current());
    outliving(&api.tasks, &api.instances.writes, work).await?
}

/// Work that goes on without its caller. It begins when there is a place for it.
async fn outliving<Work>(
    tasks: &TaskTracker,
    places: &Arc<Semaphore>,
    work: Work,
) -> Result<Work::Output, JoinError>
where
    Work: Future<Output: Send> + Send + 'static,
{
    // Waiting for a place may be cut off: nothing has begun. The semaphore is never closed.
    let place = Arc::clone(places).acquire_owned().await.ok();
    let task = async move {
        let done = work.await;
        drop(place);
        done
    };
    tasks.spawn(task).await
}

impl From<HostError> for Failure {
    fn from(error: HostError) -> Self {
        let message = error.to_string();
        match error {
            HostError::Io { err, path, .. } if err.kind() == std::io::ErrorKind::StorageFull => {
                ApiError::new(ErrorCode::DiskFull, message).with("path", path.display().to_string())
            }
            _ => ApiError::new(ErrorCode::Internal, message),
        }
        .into()
    }
}

impl From<TakePoolError> for Failure {
    fn from(error: TakePoolError) -> Self {
        match error {
            TakePoolError::Refused(error) => error.into(),
            TakePoolError::Host(error) => error.into(),
        }
    }
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        error.to_api().into()
    }
}

impl From<ImageError> for Failure {
    fn from(error: ImageError) -> Self {
        error.to_api().into()
    }
}

/// What the machine is.
#[utoipa::path(get, path = "/v1/host", responses((status = 200, body = HostFacts)))]
pub async fn host(State(api): State<Api>) -> Answer<HostFacts> {
    Answer(HostFacts::clone(&api.instances.starts.facts.now()))
}

/// Changes what people decide about the machine: whether it takes new instances.
#[utoipa::path(
    patch, path = "/v1/host",
    request_body = ChangeHost,
    responses((status = 200, body = HostFacts), (status = 400, body = ApiError, description = "Malformed"))
)]
pub async fn change_host(
    State(api): State<Api>,
    JsonBody(change): JsonBody<ChangeHost>,
) -> Answered<HostFacts> {
    let facts = &api.instances.starts.facts;
    let now = match change.draining {
        Some(draining) => facts.set_draining(draining)?,
        None => facts.now(),
    };
    Ok(Answer(HostFacts::clone(&now)))
}

/// What the machine knows of its pool.
#[utoipa::path(get, path = "/v1/pool", responses((status = 200, body = PoolIdentity)))]
pub async fn pool(State(api): State<Api>) -> Answered<PoolIdentity> {
    Ok(Answer(api.instances.starts.facts.pool()?))
}

/// Tells the machine of its pool, or takes it into another one. What is told of the pool that it is in is merged with what it knows; it changes pools
/// only where no other machine is in its present one. Answers what it knows from now on. Safe to repeat.
#[utoipa::path(
    put, path = "/v1/pool",
    request_body = JoinPool,
    responses(
        (status = 200, body = PoolIdentity),
        (status = 409, body = ApiError, description = "The machine is in another pool, with others"),
        (status = 422, body = ApiError, description = "It is no pool, or the machine no member of it"),
    )
)]
pub async fn join_pool(State(api): State<Api>, JsonBody(join): JsonBody<JoinPool>) -> Answered<PoolIdentity> {
    let facts = &api.instances.starts.facts;
    let before = facts.pool()?.id;
    let taken = facts.take_pool(&join.pool)?;
    if taken.id != before {
        // Whom the new pool tells counts, however often the machine's own address was changed.
        api.notifier.forget_generation()?;
        api.show_notifications();
    }
    Ok(Answer(taken))
}

/// How loaded the machine is.
#[utoipa::path(get, path = "/v1/usage", responses((status = 200, body = HostUsage)))]
pub async fn usage(State(api): State<Api>) -> Answered<HostUsage> {
    Ok(Answer(api.usage.now(&api.instances).await?))
}

/// Everything at one moment, and the place in the event stream that it belongs to.
#[utoipa::path(get, path = "/v1/snapshot", responses((status = 200, body = Snapshot)))]
pub async fn snapshot(State(api): State<Api>) -> Answered<Snapshot> {
    // The cursor is read first or together with what it belongs to: what changes in between comes again as an event.
    let (instances, cursor) = api.instances.registry.snapshot().await;
    Ok(Answer(Snapshot {
        host: HostFacts::clone(&api.instances.starts.facts.now()),
        usage: api.usage.now(&api.instances).await?,
        images: api.images.list().await?,
        catalogue: api.downloads.catalogue().to_api(),
        makes: api.downloads.makes(),
        downloads: api.downloads.list(),
        plans: api.controller.list(),
        instances,
        cursor,
    }))
}

/// All images.
#[utoipa::path(get, path = "/v1/images", responses((status = 200, body = [Image])))]
pub async fn images(State(api): State<Api>) -> Answered<Vec<Image>> {
    Ok(Answer(api.images.list().await?))
}

/// One image.
#[utoipa::path(
    get, path = "/v1/images/{name}",
    params(("name" = String, Path, description = "The image's name")),
    responses((status = 200, body = Image), (status = 404, body = ApiError))
)]
pub async fn image(State(api): State<Api>, PathText(name): PathText) -> Answered<Image> {
    let found = api
        .images
        .list()
        .await?
        .into_iter()
        .find(|image| image.name == name);
    found.map(Answer).ok_or_else(|| {
        let shown: String = name.chars().take(80).collect();
        ApiError::new(
            ErrorCode::ImageNotFound,
            format!("this machine holds no image {shown:?}"),
        )
        .with("image", shown)
        .into()
    })
}

/// All instances, oldest first, or those that the parameters name.
#[utoipa::path(
    get, path = "/v1/instances", params(Filter),
    responses((status = 200, body = [Instance]), (status = 400, body = ApiError, description = "There is no such parameter or state"))
)]
pub async fn instances(State(api): State<Api>, filter: Filter) -> Answer<Vec<Instance>> {
    let (mut instances, _) = api.instances.registry.snapshot().await;
    instances.retain(|instance| filter.takes(instance));
    Answer(instances)
}

/// One instance.
#[utoipa::path(
    get, path = "/v1/instances/{id}",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    responses((status = 200, body = Instance), (status = 404, body = ApiError))
)]
pub async fn instance(State(api): State<Api>, InstanceId(id): InstanceId) -> Answered<Instance> {
    Ok(Answer(api.instances.get(id).await?))
}

/// The user and the password of an instance's console; `null` where its image has users of its own, and before its first start. They are in no
/// other answer.
#[utoipa::path(
    get, path = "/v1/instances/{id}/console-login",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    responses((status = 200, body = Option<ConsoleLogin>), (status = 404, body = ApiError))
)]
pub async fn console_login(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
) -> Answered<Option<ConsoleLogin>> {
    Ok(Answer(api.instances.console_login(id).await?))
}

/// Creates an instance, or changes it to a newer generation; safe to repeat.
#[utoipa::path(
    put, path = "/v1/instances/{id}",
    params(
        ("id" = uuid::Uuid, Path, description = "A UUID of any version, made by the caller"),
        ("If-None-Match" = Option<String>, Header, description = "`*`: only if there is no such instance yet"),
        ("If-Match" = Option<String>, Header, description = "`*`: only if there is one"),
    ),
    request_body = CreateInstance,
    responses(
        (status = 201, body = Instance, description = "It is new"),
        (status = 200, body = Instance, description = "It was there, and is as asked"),
        (status = 400, body = ApiError, description = "Malformed"),
        (status = 409, body = ApiError, description = "The machine cannot take it, or holds something else"),
        (status = 412, body = ApiError, description = "The condition does not hold"),
        (status = 413, body = ApiError, description = "The body is too large"),
        (status = 422, body = ApiError, description = "A name or a number breaks its rule"),
        (status = 507, body = ApiError, description = "The disk is full"),
    )
)]
pub async fn create(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    InstanceId(id): InstanceId,
    only_if: OnlyIf,
    JsonBody(body): JsonBody<CreateInstance>,
) -> Accepted {
    let login = caller.login().await;
    let work = |instances: Arc<Instances>| async move { instances.create(id, body, only_if, login).await };
    let (creation, instance) = Box::pin(owned(&api, work)).await?;
    let status = match creation {
        Creation::Created => StatusCode::CREATED,
        Creation::Kept => StatusCode::OK,
    };
    Ok((status, Answer(instance)))
}

/// Deletes an instance; a live guest is killed. It can be brought back for seven days, unless somebody needs the room of its disk.
#[utoipa::path(
    delete, path = "/v1/instances/{id}",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    responses((status = 202, body = Instance), (status = 404, body = ApiError))
)]
pub async fn delete(State(api): State<Api>, InstanceId(id): InstanceId) -> Accepted {
    let work = |instances: Arc<Instances>| async move { instances.delete(id).await };
    Ok((StatusCode::ACCEPTED, Answer(Box::pin(owned(&api, work)).await?)))
}

/// Deletes an instance, and starts a new one of its image in its place: with its name, addresses, ports, second copy and backups. Safe to repeat.
#[utoipa::path(
    post, path = "/v1/instances/{id}/reset",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    request_body = ResetInstance,
    responses(
        (status = 202, body = Instance, description = "The new one"),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The new one could not start, or the first is on its way out"),
        (status = 412, body = ApiError, description = "Another instance has the new id"),
    )
)]
pub async fn reset(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    InstanceId(id): InstanceId,
    JsonBody(anew): JsonBody<ResetInstance>,
) -> Accepted {
    let (login, backups) = (caller.login().await, Arc::clone(&api.backups));
    let work = |instances: Arc<Instances>| async move {
        let instance = Box::pin(instances.reset(id, anew.id, login)).await?;
        backups.choose_as(id, anew.id);
        let facts = &instances.starts.facts;
        if let Err(error) = facts.change_pool(|pool| pool.with_ports_handed_on(id, anew.id)) {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "the doors' ports do not lead to the new instance");
        }
        Ok(instance)
    };
    Ok((StatusCode::ACCEPTED, Answer(Box::pin(owned(&api, work)).await?)))
}

/// Deleted instances that can be brought back, the last deleted first.
#[utoipa::path(get, path = "/v1/deleted-instances", responses((status = 200, body = [DeletedInstance])))]
pub async fn deleted_instances(State(api): State<Api>) -> Answered<Vec<DeletedInstance>> {
    let deleted = Arc::clone(&api.instances.deleted);
    let listed = tokio::task::spawn_blocking(move || deleted.list()).await;
    Ok(Answer(
        listed
            .map_err(InstanceError::from)?
            .map_err(InstanceError::from)?,
    ))
}

/// Brings a deleted instance back, at rest, with its disk.
#[utoipa::path(
    post, path = "/v1/deleted-instances/{id}/restore",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    request_body = RestoreInstance,
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError, description = "It is not kept here, or not any more"),
        (status = 409, body = ApiError, description = "Another instance has its name, or there is no room for its disk by now"),
    )
)]
pub async fn restore(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(how): JsonBody<RestoreInstance>,
) -> Accepted {
    let work = |instances: Arc<Instances>| async move { instances.restore(id, how.name).await };
    Ok((StatusCode::ACCEPTED, Answer(Box::pin(owned(&api, work)).await?)))
}

/// Removes a deleted instance for good, with its disk; one that is gone already is no error.
#[utoipa::path(
    delete, path = "/v1/deleted-instances/{id}",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    responses((status = 204, description = "It is gone"))
)]
pub async fn remove_deleted(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
) -> Result<StatusCode, Failure> {
    let work = |instances: Arc<Instances>| async move {
        let deleted = Arc::clone(&instances.deleted);
        Ok(apart(move || deleted.remove(id)).await??)
    };
    owned(&api, work).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Powers an instance on.
#[utoipa::path(
    post, path = "/v1/instances/{id}/start",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The machine has no room for it, or it is being deleted"),
        (status = 422, body = ApiError, description = "It has less memory than its image needs"),
    )
)]
pub async fn start(State(api): State<Api>, InstanceId(id): InstanceId) -> Accepted {
    let work = |instances: Arc<Instances>| async move { instances.start(id).await };
    Ok((StatusCode::ACCEPTED, Answer(Box::pin(owned(&api, work)).await?)))
}

/// Stops an instance.
#[utoipa::path(
    post, path = "/v1/instances/{id}/stop",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    request_body = StopInstance,
    responses((status = 202, body = Instance), (status = 404, body = ApiError), (status = 409, body = ApiError))
)]
pub async fn stop(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(how): JsonBody<StopInstance>,
) -> Accepted {
    let work = |instances: Arc<Instances>| async move { instances.stop(id, how).await };
    Ok((StatusCode::ACCEPTED, Answer(Box::pin(owned(&api, work)).await?)))
}

/// Stops an instance and powers it on again.
#[utoipa::path(
    post, path = "/v1/instances/{id}/restart",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    request_body = StopInstance,
    responses((status = 202, body = Instance), (status = 404, body = ApiError), (status = 409, body = ApiError))
)]
pub async fn restart(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(how): JsonBody<StopInstance>,
) -> Accepted {
    let work = |instances: Arc<Instances>| async move { instances.restart(id, how).await };
    Ok((StatusCode::ACCEPTED, Answer(Box::pin(owned(&api, work)).await?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn a_write_whose_caller_hangs_up_is_finished_and_keeps_its_place_until_then() {
        let (tasks, places) = (TaskTracker::new(), Arc::new(Semaphore::new(1)));
        let (go, gate) = oneshot::channel::<()>();
        let (tell, told) = oneshot::channel();
        let write = outliving(&tasks, &places, async move {
            gate.await.unwrap();
            tell.send("finished").unwrap();
        });
        assert!(write.now_or_never().is_none(), "the caller hangs up");
        let second = outliving(&tasks, &places, std::future::ready("second"));
        assert!(second.now_or_never().is_none(), "there is one place");
        go.send(()).unwrap();
        assert_eq!(told.await, Ok("finished"));
        assert_eq!(
            outliving(&tasks, &places, async { "third" }).await.unwrap(),
            "third"
        );
    }
}
