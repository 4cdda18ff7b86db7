//! Second copies of instances, and moves to other machines. The last ones are what linked machines ask of each other.

use std::sync::Arc;

use api::{
    ApiError, BODY_BYTES_MAX, CopyLacks, CopyOffer, CopyPiece, ErrorCode, HeldCopy, Instance, InstanceHere,
    KeepCopy, MoveInstance, StartReplica, strict,
};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use uuid::Uuid;

use super::Api;
use super::answer::Failure;
use super::contract::Answer;
use super::extract::{FileBytes, InstanceId, JsonBody, QueryOf};
use super::handlers::Accepted;
use crate::copies::{Copies, CopyError};

/// An offer names up to a thousand files, and says all that a spec may.
const OFFER_BYTES_MAX: usize = 4 * BODY_BYTES_MAX;

/// Does something that goes on where its caller hangs up.
pub async fn done<T: Send + 'static, Work>(
    api: &Api,
    work: impl FnOnce(Arc<Copies>) -> Work,
) -> Result<T, Failure>
where
    Work: Future<Output = Result<T, CopyError>> + Send + 'static,
{
    let work = work(Arc::clone(&api.copies));
    let done = api.tasks.spawn(work).await;
    let done = done.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    done.map_err(|error| Failure::from(error.to_api()))
}

/// Has a second copy of an instance's disks kept on a linked machine, and one made at once, whether or not the instance runs. Safe to repeat.
#[utoipa::path(
    put, path = "/v1/instances/{id}/copy",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    request_body = KeepCopy,
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The machine is not linked with this one, or the instance moves"),
        (status = 422, body = ApiError, description = "Nobody waits so long between two copies"),
    )
)]
pub async fn keep(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(keep): JsonBody<KeepCopy>,
) -> Accepted {
    let kept = done(&api, |copies| async move { copies.keep(id, keep).await });
    Ok((StatusCode::ACCEPTED, Answer(kept.await?)))
}

/// Has no second copy kept any more; the one that there is goes, where its machine answers.
#[utoipa::path(
    delete, path = "/v1/instances/{id}/copy",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    responses((status = 202, body = Instance), (status = 404, body = ApiError))
)]
pub async fn end(State(api): State<Api>, InstanceId(id): InstanceId) -> Accepted {
    let ended = done(&api, |copies| async move { copies.end(id).await });
    Ok((StatusCode::ACCEPTED, Answer(ended.await?)))
}

/// Moves an instance to a linked machine, with its disks and its addresses. One that runs goes on there; one that cannot is shut down for the last part of the way, and started there.
#[utoipa::path(
    put, path = "/v1/instances/{id}/move",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    request_body = MoveInstance,
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The machine is not linked with this one, or the instance moves already"),
    )
)]
pub async fn begin_move(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(order): JsonBody<MoveInstance>,
) -> Accepted {
    let begun = done(&api, |copies| async move { copies.begin_move(id, order).await });
    Ok((StatusCode::ACCEPTED, Answer(begun.await?)))
}

/// Calls a move off, or forgets how it failed. An instance that was shut down for it is started again.
#[utoipa::path(
    delete, path = "/v1/instances/{id}/move",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The other machine takes it over already"),
    )
)]
pub async fn cancel_move(State(api): State<Api>, InstanceId(id): InstanceId) -> Accepted {
    let cancelled = done(&api, |copies| async move { copies.cancel_move(id).await });
    Ok((StatusCode::ACCEPTED, Answer(cancelled.await?)))
}

/// The copies that this machine has of others' instances.
#[utoipa::path(get, path = "/v1/copies", responses((status = 200, body = [HeldCopy])))]
pub async fn list(State(api): State<Api>) -> Result<Answer<Vec<HeldCopy>>, Failure> {
    let held = done(&api, |copies| async move {
        Ok(crate::apart::apart(move || copies.held.list()).await?)
    });
    Ok(Answer(held.await?))
}

/// Makes a copy the instance itself, on this machine, with its name and its addresses: where its own machine is lost. Safe to repeat. If that machine only lost its
/// network, it ends the instance there as soon as it hears of this one, and keeps what was on its disks.
///
/// Needs `force` while the owner is known to be up, or another host has a newer replica.
#[utoipa::path(
    post, path = "/v1/copies/{id}/start",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    request_body = StartReplica,
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError, description = "There is no copy of it here"),
        (status = 409, body = ApiError, description = "The host cannot take it, something else has its name, or it needs `force` (`may_run_elsewhere`)"),
    )
)]
pub async fn start(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(order): JsonBody<StartReplica>,
) -> Accepted {
    let started = done(&api, |copies| async move { copies.take_over(id, order).await });
    Ok((StatusCode::ACCEPTED, Answer(started.await?)))
}

/// Removes a copy; none there is no error. Its instance stays, and another copy comes for as long as that is asked to keep one here.
#[utoipa::path(
    delete, path = "/v1/copies/{id}",
    params(("id" = uuid::Uuid, Path, description = "The instance's id")),
    responses((status = 204, description = "It is gone"))
)]
pub async fn remove(State(api): State<Api>, InstanceId(id): InstanceId) -> Result<StatusCode, Failure> {
    done(&api, |copies| async move {
        copies.expect_no_more(id).await?;
        copies.held.remove(id).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Lets another host release this host's replica. It is removed only if the instance's current owner has its data and does not need it.
#[utoipa::path(delete, path = "/v1/copies/{id}", params(("id" = uuid::Uuid, Path)), responses((status = 204)))]
pub async fn release(State(api): State<Api>, InstanceId(id): InstanceId) -> Result<StatusCode, Failure> {
    done(&api, |copies| async move { copies.release_replica(id).await }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Hears what another machine offers, and says what is missing of it.
#[utoipa::path(put, path = "/v1/copies/{id}", params(("id" = uuid::Uuid, Path)), responses((status = 200)))]
pub async fn offer(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    body: FileBytes,
) -> Result<Answer<CopyLacks>, Failure> {
    let malformed = |reason: String| ApiError::new(ErrorCode::MalformedRequest, reason);
    if body.0.len() > OFFER_BYTES_MAX {
        return Err(malformed("the offer is too long".to_owned()).into());
    }
    let offer: CopyOffer = strict::from_slice(&body.0).map_err(|error| malformed(error.reason))?;
    let lacks = done(&api, |copies| async move { copies.offered(id, offer).await });
    Ok(Answer(lacks.await?))
}

/// Takes a piece of a file.
#[utoipa::path(
    post, path = "/v1/copies/{id}/files/{file}",
    params(("id" = uuid::Uuid, Path), ("file" = String, Path), CopyPiece),
    responses((status = 204))
)]
pub async fn take(
    State(api): State<Api>,
    Path((id, file)): Path<(Uuid, String)>,
    QueryOf(piece): QueryOf<CopyPiece>,
    body: FileBytes,
) -> Result<StatusCode, Failure> {
    done(&api, |copies| async move {
        copies.held.write(id, &file, piece, body.0).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Says whether this machine has an instance of its own whose copy it held.
#[utoipa::path(get, path = "/v1/copies/{id}", params(("id" = uuid::Uuid, Path)), responses((status = 200)))]
pub async fn here(State(api): State<Api>, InstanceId(id): InstanceId) -> Answer<InstanceHere> {
    Answer(api.copies.here(id).await)
}
