//! Endpoints for the pool's restore points and their expiry rule.

use api::{ApiError, BackupExpiry, ErrorCode, PinRestorePoint, RestorePointList};
use axum::extract::State;
use axum::{Extension, Json};

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText, RawBody};
use super::peer_json::parse_from_peer;
use crate::backup::{BackupError, CatalogChanges};
use crate::cluster::mesh::PeerIdentity;

type ListResult = Result<Json<RestorePointList>, ErrorResponse>;

async fn list_after(api: &ApiState, change: Result<(), BackupError>) -> ListResult {
    change.map_err(|error| error.to_api())?;
    Ok(Json(api.backups.restore_points().await))
}

pub async fn list(State(api): State<ApiState>) -> Json<RestorePointList> {
    Json(api.backups.restore_points().await)
}

pub async fn pin(
    State(api): State<ApiState>,
    PathText(backup): PathText,
    JsonBody(request): JsonBody<PinRestorePoint>,
) -> ListResult {
    list_after(
        &api,
        api.backups.pin_restore_point(&backup, request.is_pinned).await,
    )
    .await
}

pub async fn delete(State(api): State<ApiState>, PathText(backup): PathText) -> ListResult {
    list_after(&api, api.backups.delete_restore_point(&backup).await).await
}

pub async fn set_expiry(State(api): State<ApiState>, changes: Changes<BackupExpiry>) -> ListResult {
    let expiry = changes.apply_to(Some(api.backups.restore_points().await.expiry))?;

    list_after(&api, api.backups.set_expiry(expiry)).await
}

pub async fn repositories_in_reach(State(api): State<ApiState>) -> Json<Vec<String>> {
    Json(api.backups.repositories_in_reach().await)
}

pub async fn catalog_changes(
    State(api): State<ApiState>,
    caller: Option<Extension<PeerIdentity>>,
    body: RawBody,
) -> Result<Json<CatalogChanges>, ErrorResponse> {
    // The response has the passwords of the repositories.
    if caller
        .and_then(|Extension(caller)| api.cluster_network.caller_host(&caller))
        .is_none()
    {
        let message = "only hosts on the cluster network can use this endpoint";
        return Err(ApiError::new(ErrorCode::AuthenticationFailed, message).into());
    }
    let known = parse_from_peer(&body)?;
    Ok(Json(api.backups.catalog_changes(&known)))
}
