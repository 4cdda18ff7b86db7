//! Endpoints through which agents exchange ownership claims for instances.

use api::{OwnershipClaim, OwnershipReport};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};

pub async fn list_claims(State(api): State<ApiState>) -> Json<Vec<OwnershipClaim>> {
    Json(api.replication.claims.list())
}

pub async fn accept_claims(
    State(api): State<ApiState>,
    JsonBody(claims): JsonBody<Vec<OwnershipClaim>>,
) -> StatusCode {
    api.replication.accept_claims(claims).await;
    StatusCode::NO_CONTENT
}

pub async fn report(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<OwnershipReport>, ErrorResponse> {
    let backup_targets = pool_ops::drain::backup_target_hosts(&api.backups.jobs());
    let report = api.replication.ownership_report(id, &backup_targets).await;
    report.map(Json).map_err(|error| error.to_api().into())
}

pub async fn report_claim(State(api): State<ApiState>, PathId(id): PathId) -> Json<OwnershipReport> {
    Json(OwnershipReport {
        latest: api.replication.claims.latest(id),
        ..OwnershipReport::default()
    })
}
