//! Endpoints for the pool's restore points and their expiry rule.

use api::{ApiError, BackupExpiry, ErrorCode, PinRestorePoint, RestorePointList};
use axum::extract::State;
use axum::{Extension, Json};

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText, RawBody};
use crate::backup::{BackupError, CatalogChanges};
use crate::cluster::mesh::PeerIdentity;

type ListResult = Result<JsonResponse<RestorePointList>, ErrorResponse>;

async fn list_after(api: &ApiState, change: Result<(), BackupError>) -> ListResult {
    change.map_err(|error| error.to_api())?;
    Ok(JsonResponse(api.backups.restore_points().await))
}

/// Lists the restore points of all instances, newest first.
///
/// Every host on the cluster network has the whole list, including the backups of failed and removed hosts. It needs
/// neither the backup target nor the recovery key.
#[utoipa::path(get, path = "/v1/restore-points",
    operation_id = "list_restore_points", responses((status = 200, body = RestorePointList)))]
pub async fn list(State(api): State<ApiState>) -> JsonResponse<RestorePointList> {
    JsonResponse(api.backups.restore_points().await)
}

/// Pins or unpins a restore point. Idempotent.
#[utoipa::path(
    patch, path = "/v1/restore-points/{backup}",
    operation_id = "pin_restore_point",
    params(("backup" = String, Path, description = "Backup ID")),
    request_body = PinRestorePoint,
    responses(
        (status = 200, body = RestorePointList),
        (status = 409, body = ApiError, description = "There is no such restore point"),
    )
)]
pub async fn pin(
    State(api): State<ApiState>,
    PathText(backup): PathText,
    JsonBody(request): JsonBody<PinRestorePoint>,
) -> ListResult {
    list_after(&api, api.backups.pin_restore_point(&backup, request.is_pinned)).await
}

/// Deletes a restore point.
///
/// It leaves the list at once, and its repository as soon as a host reaches that. An off-site copy is kept.
#[utoipa::path(
    delete, path = "/v1/restore-points/{backup}",
    operation_id = "delete_restore_point",
    params(("backup" = String, Path, description = "Backup ID")),
    responses(
        (status = 200, body = RestorePointList),
        (status = 409, body = ApiError, description = "There is no such restore point, it is pinned, or it needs the recovery key"),
    )
)]
pub async fn delete(State(api): State<ApiState>, PathText(backup): PathText) -> ListResult {
    list_after(&api, api.backups.delete_restore_point(&backup)).await
}

/// Sets the pool's expiry rule.
///
/// This also confirms retention for the backups that predate the rule, so the next pruning may delete them.
#[utoipa::path(
    put, path = "/v1/backups/expiry",
    operation_id = "set_backup_expiry",
    request_body = BackupExpiry,
    responses(
        (status = 200, body = RestorePointList),
        (status = 422, body = ApiError, description = "A number is out of range"),
    )
)]
pub async fn set_expiry(State(api): State<ApiState>, JsonBody(expiry): JsonBody<BackupExpiry>) -> ListResult {
    list_after(&api, api.backups.set_expiry(expiry)).await
}

/// Returns the entries of the backup catalog that the calling host lacks.
#[utoipa::path(post, path = "/v1/backup-catalog/changes", responses((status = 200)))]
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
    let known = serde_json::from_slice(&body.0);
    let known = known.map_err(|error| ApiError::new(ErrorCode::MalformedRequest, error.to_string()))?;
    Ok(Json(api.backups.catalog_changes(&known)))
}
