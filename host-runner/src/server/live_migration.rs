//! Endpoints for the destination side of a live migration. Only other hosts call them.

use api::{Instance, MIGRATION_PROTOCOL, MigrationChannel, MigrationReadiness, PrepareMigration};
use axum::Json;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional_with_sizes;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};
use super::replication::run_detached;
use super::upgrade;
use crate::sys::spawn::SpawnBoxed as _;

/// Buffer size for each direction of a migration stream.
const STREAM_BUFFER_BYTES: usize = 1 << 20;

pub async fn prepare(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<PrepareMigration>,
) -> Result<Json<MigrationReadiness>, ErrorResponse> {
    let readiness = run_detached(&api, |replication| async move {
        Box::pin(replication.prepare_incoming(id, request, None)).await
    });
    Ok(Json(readiness.await?))
}

pub async fn open_stream(
    State(api): State<ApiState>,
    Path((id, channel)): Path<(Uuid, MigrationChannel)>,
    mut request: Request,
) -> Result<Response, ErrorResponse> {
    upgrade::require(request.headers(), MIGRATION_PROTOCOL, "a migration stream")?;
    let mut hypervisor = run_detached(&api, |replication| async move {
        replication.open_migration_stream(id, channel).await
    })
    .await?;
    let upgraded = hyper::upgrade::on(&mut request);
    let cancel = api.cancel.clone();
    api.tasks.spawn_boxed(async move {
        let proxy = async {
            let mut source = TokioIo::new(upgraded.await.map_err(std::io::Error::other)?);
            copy_bidirectional_with_sizes(
                &mut source,
                &mut hypervisor,
                STREAM_BUFFER_BYTES,
                STREAM_BUFFER_BYTES,
            )
            .await
        };
        if let Some(Err(error)) = cancel.run_until_cancelled(proxy).await {
            tracing::debug!(%error, ?channel, "migration stream closed with an error");
        }
    });
    Ok(upgrade::switching_protocols(MIGRATION_PROTOCOL))
}

pub async fn complete(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<Instance>, ErrorResponse> {
    let instance = run_detached(&api, |replication| async move {
        replication.complete_incoming(id).await
    });
    Ok(Json(instance.await?))
}
