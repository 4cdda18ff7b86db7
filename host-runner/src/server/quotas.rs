//! Applies users' quotas to requests, on the host that receives them. A request that a peer forwards has already
//! been checked there.

use api::{ApiError, CHARGED_GROUP_HEADER, HostCharges, Instance, InstanceSpec, QuotaCharge};
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method};
use axum::middleware::Next;
use axum::response::Response;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{parse_canonical_uuid, parse_json, read_body};
use super::instance_change::InstanceChange;
use crate::users::Reservation;
use crate::users::quota::{charge_for_instance, charge_for_manifest, charge_for_spec};

pub async fn charges(State(api): State<ApiState>, headers: HeaderMap) -> Json<HostCharges> {
    let group = headers
        .get(CHARGED_GROUP_HEADER)
        .and_then(|group| group.to_str().ok());
    Json(api.users.host_charges(group).await)
}

/// Checks a change to the instance `id` against the quota of its owner, and reserves what it needs.
pub async fn admit(
    api: &ApiState,
    id: Uuid,
    change: &InstanceChange,
    current: Option<&Instance>,
) -> Result<Option<Reservation>, ApiError> {
    let charge = match change {
        InstanceChange::Reinstall(new_id) => {
            // Between the deletion and its replacement, no instance holds this part of the quota.
            let charge = current.and_then(charge_for_instance).map(|charge| QuotaCharge {
                instance: *new_id,
                snapshots: Vec::new(),
                ..charge
            });
            return Ok(charge.and_then(|charge| api.users.hold(charge)));
        }
        InstanceChange::Snapshot(snapshot) => {
            current.and_then(charge_for_instance).map(|charge| QuotaCharge {
                snapshots: vec![*snapshot],
                ..charge
            })
        }
        _ => match (
            change.requested_spec(current.map(|instance| &instance.spec)),
            current,
        ) {
            // A new owner also gets the instance's snapshots and its pending hardware.
            (Some(spec), Some(current)) if spec.placement.group != current.spec.placement.group => {
                charge_for_instance(&Instance {
                    spec,
                    ..current.clone()
                })
            }
            (spec, _) => spec.and_then(|spec| charge_for_spec(change.derived_id().unwrap_or(id), &spec)),
        },
    };

    let spec = match (current, change) {
        (Some(current), _) => Some(&current.spec),
        (None, InstanceChange::Put(spec)) => Some(spec.as_ref()),
        (None, _) => None,
    };
    admit_charge(api, charge, spec).await
}

/// Checks that this host may create `new_id` as a clone or a reinstall of its instance `source`. Only the host of an
/// instance sees its recycle bin, so this also applies to a forwarded request.
pub async fn check_recycle_bin_for(api: &ApiState, source: Uuid, new_id: Uuid) -> Result<(), ApiError> {
    let registry = &api.instances.registry;
    // A repeated request must not fail on what its first attempt has deleted.
    let source = registry
        .get(source)
        .await
        .filter(|source| !source.intent.deleting);
    match (source, registry.get(new_id).await) {
        (Some(source), None) => {
            api.users
                .check_recycle_bin(source.spec.placement.group.as_deref())
                .await
        }
        _ => Ok(()),
    }
}

/// Keeps what a lab has added to a quota for the lab's instances, because any other would outlast the lab.
async fn admit_charge(
    api: &ApiState,
    charge: Option<QuotaCharge>,
    spec: Option<&InstanceSpec>,
) -> Result<Option<Reservation>, ApiError> {
    let is_for_lab = spec.is_some_and(|spec| spec.lab().is_some());
    let earmark = match &charge {
        Some(charge) if !is_for_lab => api.labs.earmark(&charge.group).await,
        _ => None,
    };
    api.users.admit_outside(earmark, charge).await
}

/// Middleware that applies quotas to administrators, who create instances for users and restore them.
pub async fn enforce(
    State(api): State<ApiState>,
    request: Request,
    next: Next,
) -> Result<Response, ErrorResponse> {
    let path = request.uri().path().trim_matches('/').to_owned();
    let path: Vec<&str> = path.split('/').collect();
    let method = request.method().clone();
    let (reservation, request) = match (&method, path.as_slice()) {
        (&Method::PUT | &Method::POST, ["v1", "instances", id, below @ ..]) => {
            let id = parse_canonical_uuid(id)?;
            let (parts, body) = request.into_parts();
            let body = read_body(Request::from_parts(parts.clone(), body), api::BODY_BYTES_MAX).await?;
            let current = api.instances.get(id).await.ok();
            let change = InstanceChange::parse(&method, below, &body, current.as_ref())?;
            let reservation = admit(&api, id, &change, current.as_ref()).await?;
            (reservation, Request::from_parts(parts, Body::from(body)))
        }
        (&Method::POST, ["v1", "deleted-instances", id, "restore"]) => {
            let id = parse_canonical_uuid(id)?;
            let deleted = api.instances.recycle_bin.get(id);
            let charge = deleted
                .as_ref()
                .and_then(|deleted| charge_for_manifest(id, deleted));
            let spec = deleted.as_ref().map(|deleted| &deleted.spec);
            (admit_charge(&api, charge, spec).await?, request)
        }
        (&Method::PUT, ["v1", "imports", id]) => {
            let id = parse_canonical_uuid(id)?;
            let (parts, body) = request.into_parts();
            let body = read_body(Request::from_parts(parts.clone(), body), api::BODY_BYTES_MAX).await?;
            let spec = parse_json::<api::StartImport>(&body)?.spec;
            let charge = spec.as_ref().and_then(|spec| charge_for_spec(id, spec));
            (
                admit_charge(&api, charge, spec.as_ref()).await?,
                Request::from_parts(parts, Body::from(body)),
            )
        }
        _ => (None, request),
    };
    let response = next.run(request).await;
    api.users.settle(reservation, None);
    Ok(response)
}
