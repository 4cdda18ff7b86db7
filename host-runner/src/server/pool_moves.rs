//! Endpoints for moving an instance to another pool. Those from [`own_arrival`] onwards are all that the source
//! host can reach on the destination.

use api::{
    ARRIVAL_PROTOCOL, CommitArrival, MissingFiles, OpenArrival, PoolArrival, ReplicaChunk, StartPoolMove,
    Task,
};
use axum::Json;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post, put};
use axum::{Extension, Router};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, QueryParams, RawBody};
use super::handlers::InstanceResult;
use super::replication::{parse_offer, run_detached};
use super::upgrade;
use crate::sys::http_server;

type ArrivalResult = Result<Json<PoolArrival>, ErrorResponse>;

/// Request extension with the one arrival that a connection may reach.
#[derive(Debug, Clone, Copy)]
struct ArrivalId(Uuid);

pub async fn start(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StartPoolMove>,
) -> Result<(StatusCode, Json<Task>), ErrorResponse> {
    let task = run_detached(&api, |replication| async move {
        replication.start_pool_move(id, request).await
    });
    Ok((StatusCode::ACCEPTED, Json(task.await?)))
}

pub async fn abandon(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.abandon_pool_move(id).await
    });
    Ok((StatusCode::ACCEPTED, Json(instance.await?)))
}

pub async fn arrivals(State(api): State<ApiState>) -> Json<Vec<PoolArrival>> {
    Json(api.replication.arrivals())
}

pub async fn open_arrival(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<OpenArrival>,
) -> ArrivalResult {
    let arrival = run_detached(&api, |replication| async move {
        replication.open_arrival(id, request).await
    });
    Ok(Json(arrival.await?))
}

pub async fn abort_arrival(State(api): State<ApiState>, PathId(id): PathId) -> ArrivalResult {
    let arrival = run_detached(
        &api,
        |replication| async move { replication.abort_arrival(id).await },
    );
    Ok(Json(arrival.await?))
}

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
    Ok(Json(api.replication.arrival(id).map_err(|error| error.to_api())?))
}

async fn handle_offer(
    State(api): State<ApiState>,
    Extension(ArrivalId(id)): Extension<ArrivalId>,
    PathId(instance): PathId,
    body: RawBody,
) -> Result<Json<MissingFiles>, ErrorResponse> {
    let offer = parse_offer(&body)?;
    let missing = run_detached(&api, |replication| async move {
        replication.handle_arrival_offer(id, instance, offer).await
    });
    Ok(Json(missing.await?))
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
    Ok(Json(arrival.await?))
}

async fn release(
    State(api): State<ApiState>,
    Extension(ArrivalId(id)): Extension<ArrivalId>,
) -> ArrivalResult {
    let arrival = run_detached(&api, |replication| async move {
        replication.release_arrival(id).await
    });
    Ok(Json(arrival.await?))
}
