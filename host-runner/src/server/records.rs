//! Endpoints for the pool records, and for the certificates that are stored in them.

use api::{CertificateStatus, CertificateWarning, RecordQuery, RecordSet, SetCertificate};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{PathId, QueryParams, RawBody};
use super::peer_json::parse_from_peer;
use crate::cluster::certificates::is_reserved_id;
use crate::cluster::mesh::PeerIdentity;

pub async fn list(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<RecordQuery>,
) -> Result<Json<RecordSet>, ErrorResponse> {
    // The web console reads a user's credentials to sign them in.
    let is_for_sign_in = query
        .prefix
        .as_deref()
        .is_some_and(|prefix| prefix.starts_with("accounts/"));
    if is_for_sign_in {
        api.users.wait_until_caught_up().await;
    }

    // The host may have changed pools since the last merge.
    api.cluster_network.merge_records(Vec::new())?;
    let prefix = query.prefix.as_deref().unwrap_or_default();
    Ok(Json(
        api.cluster_network.records.query(prefix, query.known.as_deref()),
    ))
}

pub async fn merge(
    State(api): State<ApiState>,
    peer: Option<Extension<PeerIdentity>>,
    body: RawBody,
) -> Result<StatusCode, ErrorResponse> {
    // Several templates exceed the size limit of an ordinary request, whose parser also takes a `null` for a missing
    // member. Here it is a deletion.
    let RecordSet { records, .. } = parse_from_peer(&body)?;
    if peer.is_some() {
        api.cluster_network.merge_records(records)?;
    } else {
        api.cluster_network.publish(records).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

pub async fn dismiss_overruled(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.edited_stores().dismiss_overruled()?;
    Ok(StatusCode::NO_CONTENT)
}

fn stored_order(api: &ApiState, id: uuid::Uuid) -> Option<SetCertificate> {
    let status = api
        .certificates
        .list()
        .into_iter()
        .find(|status| status.id == id)?;
    Some(SetCertificate {
        acme: status.acme,
        ..SetCertificate::default()
    })
}

pub async fn certificates(State(api): State<ApiState>) -> Json<Vec<CertificateStatus>> {
    Json(api.certificates.list())
}

pub async fn set_certificate(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<SetCertificate>,
) -> Result<StatusCode, ErrorResponse> {
    let request = changes.apply_to(stored_order(&api, id))?;

    // The load balancer would close the port of a service whose certificate it rejects.
    if let Some(text) = request.pem.as_ref().filter(|_| !is_reserved_id(id)) {
        api.certificates.preview(id, &request)?;
        let validated = api.services.validate_certificate(text).await;
        validated.map_err(|error| error.to_api())?;
    }
    api.certificates.set(id, request).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn preview_certificate(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<SetCertificate>,
) -> Result<Json<Vec<CertificateWarning>>, ErrorResponse> {
    let request = changes.apply_to(stored_order(&api, id))?;

    Ok(Json(api.certificates.preview(id, &request)?))
}

pub async fn remove_certificate(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<StatusCode, ErrorResponse> {
    api.certificates.remove(id).await?;
    api.web_console.provide_certificate().await?;
    Ok(StatusCode::NO_CONTENT)
}
