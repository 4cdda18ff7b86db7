//! Endpoints for services, including those through which a service's managing host adds and removes members
//! on this host.

use api::compatibility::{AgentTooOld, parts_of_spec};
use api::{ApiError, CreateInstance, ErrorCode, Instance, Service, ServiceScale, ServiceSpec, SetService};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, PathParts};
use super::handlers::InstanceResult;
use super::name_claims::Namespace;

pub async fn list(State(api): State<ApiState>) -> Json<Vec<Service>> {
    Json(api.services.list())
}

pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<SetService>,
) -> Result<Json<Service>, ErrorResponse> {
    let find = || api.services.list().into_iter().find(|service| service.id == id);
    let stored = || find().map(|Service { generation, spec, .. }| SetService { generation, spec });
    let name_and_port = |request: &SetService| (request.spec.name.clone(), request.spec.port);
    let (request, _claim) = Namespace::Services
        .claim_for(&api, &changes, stored, name_and_port)
        .await?;

    // A stored certificate that has expired must not block other changes.
    let current = find();
    let stored_certificate = current
        .as_ref()
        .and_then(|current| current.spec.certificate.as_ref());
    if let Some(text) = request
        .spec
        .certificate
        .as_ref()
        .filter(|text| stored_certificate != Some(text))
    {
        api.certificates.check_declared(id, text)?;
    }
    check_agents_keep_member(&api, &request.spec, current.as_ref()).await?;

    let service = api.services.set(id, request).await;
    service
        .map(Json)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

/// Refuses new settings of the members that an agent of the pool would drop. Every agent has a copy of the service,
/// and may come to create its members.
async fn check_agents_keep_member(
    api: &ApiState,
    spec: &ServiceSpec,
    current: Option<&Service>,
) -> Result<(), ApiError> {
    // What the service has already must not block other changes, such as its scale.
    let present: Vec<_> = current
        .iter()
        .flat_map(|current| parts_of_spec(&current.spec.member))
        .collect();
    let mut added = parts_of_spec(&spec.member);
    added.retain(|part| !present.contains(part));
    if added.is_empty() {
        return Ok(());
    }

    for snapshot in api.pool_view.snapshots().await {
        let host = api.replication.host_name(snapshot.host.id);
        AgentTooOld::check(&spec.name, &added, &host, snapshot.host.revision()).map_err(|refusal| {
            ApiError {
                code: ErrorCode::PlacementRule,
                ..refusal.to_api()
            }
        })?;
    }
    Ok(())
}

pub async fn scale(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<ServiceScale>,
) -> Result<Json<Service>, ErrorResponse> {
    let current = api.services.list().into_iter().find(|service| service.id == id);
    let scale = changes.apply_to(current.map(|service| service.spec.scale))?;

    let scaled = api.services.set_scale(id, scale);
    scaled
        .map(Json)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn roll_out(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<Service>, ErrorResponse> {
    Ok(Json(
        api.services.roll_out(id).await.map_err(|error| error.to_api())?,
    ))
}

pub async fn delete(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    api.services
        .delete(id)
        .map_err(|error| ErrorResponse::from(error.to_api()))?;

    api.names.unpublish_deleted_services().await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn add_member(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(member): JsonBody<CreateInstance>,
) -> InstanceResult {
    let added: Instance = Box::pin(api.services.add_member(id, member, None)).await?;
    Ok((StatusCode::ACCEPTED, Json(added)))
}

pub async fn add_pinned_member(
    State(api): State<ApiState>,
    PathParts((id, digest)): PathParts<(uuid::Uuid, String)>,
    JsonBody(member): JsonBody<CreateInstance>,
) -> InstanceResult {
    let added: Instance = Box::pin(api.services.add_member(id, member, Some(digest))).await?;
    Ok((StatusCode::ACCEPTED, Json(added)))
}

pub async fn remove_member(State(api): State<ApiState>, PathId(id): PathId) -> StatusCode {
    api.services.remove_member(id).await;
    StatusCode::NO_CONTENT
}
