//! Endpoints for moving an instance to another pool. Those from [`own_arrival`] onwards are all that the source
//! host can reach on the destination.

use api::{
    ARRIVAL_PROTOCOL, ApiError, CommitArrival, MissingFiles, OpenArrival, PoolArrival, ReplicaChunk,
    StartPoolMove, Task,
};
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post, put};
use axum::{Extension, Router};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use uuid::Uuid;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, QueryParams, RawBody};
use super::handlers::InstanceResult;
use super::replication::{parse_offer, run_detached};
use super::upgrade;
use crate::sys::http_server;

type ArrivalResult = Result<JsonResponse<PoolArrival>, ErrorResponse>;

/// Request extension with the one arrival that a connection may reach.
#[derive(Debug, Clone, Copy)]
struct ArrivalId(Uuid);

/// Moves an instance to a host of another pool, over SSH.
///
/// The disks are copied while the instance runs. It is then shut down, started on the destination, and kept in this
/// host's recycle bin. The destination needs an open arrival and the key's public half: `host-runner pool-move
/// start` does all three. Idempotent for the same arrival.
#[utoipa::path(
    put, path = "/v1/instances/{id}/pool-move",
    operation_id = "start_pool_move",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = StartPoolMove,
    responses(
        (status = 202, body = Task),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The instance cannot leave the pool, or this host cannot log in to the destination"),
    )
)]
pub async fn start(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StartPoolMove>,
) -> Result<(StatusCode, JsonResponse<Task>), ErrorResponse> {
    let task = run_detached(&api, |replication| async move {
        replication.start_pool_move(id, request).await
    });
    Ok((StatusCode::ACCEPTED, JsonResponse(task.await?)))
}

/// Abandons a move whose destination does not say whether it has taken the instance over.
///
/// The instance stays stopped on this host. Do not start it unless the other pool does not have it. To cancel a move
/// at any earlier point, cancel its task.
#[utoipa::path(
    delete, path = "/v1/instances/{id}/pool-move",
    operation_id = "abandon_pool_move",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses(
        (status = 202, body = api::Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The instance is not waiting for such an answer"),
    )
)]
pub async fn abandon(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.abandon_pool_move(id).await
    });
    Ok((StatusCode::ACCEPTED, JsonResponse(instance.await?)))
}

/// Lists the arrivals whose source host may still log in.
#[utoipa::path(
    get, path = "/v1/pool-arrivals",
    operation_id = "list_pool_arrivals",
    responses((status = 200, body = [PoolArrival]))
)]
pub async fn arrivals(State(api): State<ApiState>) -> JsonResponse<Vec<PoolArrival>> {
    JsonResponse(api.replication.arrivals())
}

/// Lets a host of another pool deliver one instance to this host. Idempotent.
#[utoipa::path(
    put, path = "/v1/pool-arrivals/{id}",
    operation_id = "open_pool_arrival",
    params(("id" = uuid::Uuid, Path, description = "Arrival ID, chosen by the client")),
    request_body = OpenArrival,
    responses(
        (status = 200, body = PoolArrival),
        (status = 409, body = ApiError, description = "The host is draining, or the pool already has the instance"),
    )
)]
pub async fn open_arrival(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<OpenArrival>,
) -> ArrivalResult {
    let arrival = run_detached(&api, |replication| async move {
        replication.open_arrival(id, request).await
    });
    Ok(JsonResponse(arrival.await?))
}

/// Aborts an arrival and discards its disks, unless this host has already taken the instance over.
#[utoipa::path(
    delete, path = "/v1/pool-arrivals/{id}",
    operation_id = "abort_pool_arrival",
    params(("id" = uuid::Uuid, Path, description = "Arrival ID")),
    responses((status = 200, body = PoolArrival), (status = 404, body = ApiError))
)]
pub async fn abort_arrival(State(api): State<ApiState>, PathId(id): PathId) -> ArrivalResult {
    let arrival = run_detached(
        &api,
        |replication| async move { replication.abort_arrival(id).await },
    );
    Ok(JsonResponse(arrival.await?))
}

/// Upgrades the connection to one that can only deliver the instance of this arrival.
///
/// `host-runner receive` connects the source host's SSH session to it.
#[utoipa::path(
    get, path = "/v1/pool-arrivals/{id}/connection",
    operation_id = "connect_to_pool_arrival",
    params(("id" = uuid::Uuid, Path, description = "Arrival ID")),
    responses((status = 101, description = "The connection is upgraded"), (status = 404, body = ApiError))
)]
pub async fn connect(
    State(api): State<ApiState>,
    PathId(id): PathId,
    request: Request,
) -> Result<Response, ErrorResponse> {
    upgrade::require(request.headers(), ARRIVAL_PROTOCOL, "an arrival's connection")?;
    api.replication.arrival(id).map_err(|error| error.to_api())?;
    let (router, cancel) = (arrival_router(api.clone()), api.cancel.clone());
    Ok(upgrade::accept(
        &api,
        request,
        ARRIVAL_PROTOCOL,
        move |upgraded| {
            let confine = move |request: &mut hyper::Request<Incoming>| {
                request.extensions_mut().insert(ArrivalId(id));
            };
            http_server::serve(TokioIo::new(upgraded), router, confine, cancel)
        },
    ))
}

/// Returns the router for a host of another pool. The disks arrive on the same paths as a replica.
fn arrival_router(api: ApiState) -> Router {
    Router::new()
        .route("/v1/arrival", get(own_arrival).post(commit).delete(release))
        .route("/v1/copies/{id}", put(handle_offer))
        .route("/v1/copies/{id}/files/{file}", post(write_chunk))
        .with_state(api)
}

async fn own_arrival(
    State(api): State<ApiState>,
    Extension(ArrivalId(id)): Extension<ArrivalId>,
) -> ArrivalResult {
    Ok(JsonResponse(
        api.replication.arrival(id).map_err(|error| error.to_api())?,
    ))
}

async fn handle_offer(
    State(api): State<ApiState>,
    Extension(ArrivalId(id)): Extension<ArrivalId>,
    PathId(instance): PathId,
    body: RawBody,
) -> Result<JsonResponse<MissingFiles>, ErrorResponse> {
    let offer = parse_offer(&body)?;
    let missing = run_detached(&api, |replication| async move {
        replication.handle_arrival_offer(id, instance, offer).await
    });
    Ok(JsonResponse(missing.await?))
}

async fn write_chunk(
    State(api): State<ApiState>,
    Extension(ArrivalId(id)): Extension<ArrivalId>,
    Path((instance, file)): Path<(Uuid, String)>,
    QueryParams(chunk): QueryParams<ReplicaChunk>,
    body: RawBody,
) -> Result<StatusCode, ErrorResponse> {
    run_detached(&api, |replication| async move {
        (replication.write_arrival_chunk((id, instance), &file, chunk, body.0)).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn commit(
    State(api): State<ApiState>,
    Extension(ArrivalId(id)): Extension<ArrivalId>,
    JsonBody(request): JsonBody<CommitArrival>,
) -> ArrivalResult {
    let arrival = run_detached(&api, |replication| async move {
        replication.commit_arrival(id, request).await
    });
    Ok(JsonResponse(arrival.await?))
}

async fn release(
    State(api): State<ApiState>,
    Extension(ArrivalId(id)): Extension<ArrivalId>,
) -> ArrivalResult {
    let arrival = run_detached(&api, |replication| async move {
        replication.release_arrival(id).await
    });
    Ok(JsonResponse(arrival.await?))
}
