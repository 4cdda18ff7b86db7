//! Endpoints for the replica's side of synchronous replication. Only other hosts call them.

use api::{MIGRATION_PROTOCOL, MigrationReadiness, PrepareMigration, StartMirror};
use axum::Json;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional_with_sizes;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::JsonBody;
use super::replication::run_detached;
use super::upgrade;

/// Buffer sizes of a mirror stream. The replies are small.
const REQUEST_BUFFER_BYTES: usize = 256 << 10;
const REPLY_BUFFER_BYTES: usize = 4 << 10;

pub async fn check_support(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    run_detached(&api, |replication| async move {
        replication.check_mirror_support().await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn start(
    State(api): State<ApiState>,
    Path((id, mirror)): Path<(Uuid, Uuid)>,
    JsonBody(request): JsonBody<StartMirror>,
) -> Result<StatusCode, ErrorResponse> {
    run_detached(&api, |replication| async move {
        replication.accept_mirror(id, mirror, request).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn complete(
    State(api): State<ApiState>,
    Path((id, mirror)): Path<(Uuid, Uuid)>,
) -> Result<StatusCode, ErrorResponse> {
    run_detached(&api, |replication| async move {
        replication.complete_mirror(id, mirror).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn open_stream(
    State(api): State<ApiState>,
    Path((id, mirror, disk)): Path<(Uuid, Uuid, usize)>,
    request: Request,
) -> Result<Response, ErrorResponse> {
    upgrade::require(request.headers(), MIGRATION_PROTOCOL, "a mirror stream")?;
    let open = run_detached(&api, |replication| async move {
        replication.open_mirror_stream(id, mirror, disk).await
    });
    let (mut export, replication) = (open.await?, api.replication.clone());
    Ok(upgrade::accept(
        &api,
        request,
        MIGRATION_PROTOCOL,
        async move |upgraded| {
            let mut owner = TokioIo::new(upgraded);
            let relayed = copy_bidirectional_with_sizes(
                &mut owner,
                &mut export,
                REQUEST_BUFFER_BYTES,
                REPLY_BUFFER_BYTES,
            );
            if let Err(error) = relayed.await {
                tracing::debug!(%error, "mirror stream closed with an error");
            }
            drop(owner);
            replication.close_mirror(id, mirror).await;
        },
    ))
}

pub async fn prepare_migration(
    State(api): State<ApiState>,
    Path((id, mirror)): Path<(Uuid, Uuid)>,
    JsonBody(request): JsonBody<PrepareMigration>,
) -> Result<Json<MigrationReadiness>, ErrorResponse> {
    let readiness = run_detached(&api, |replication| async move {
        Box::pin(replication.prepare_incoming(id, request, Some(mirror))).await
    });
    Ok(Json(readiness.await?))
}
