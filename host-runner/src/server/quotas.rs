//! Applies users' quotas to requests, on the host that receives them. A request that a peer forwards has already
//! been checked there.

use api::{ApiError, Instance, QuotaCharge};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{parse_canonical_uuid, parse_json, read_body};
use super::instance_change::InstanceChange;
use crate::users::Reservation;
use crate::users::quota::{charge_for_instance, charge_for_manifest, charge_for_spec};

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
    api.users.admit(charge).await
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
            let change = InstanceChange::parse(&method, below, &body)?;
            let current = api.instances.get(id).await.ok();
            let reservation = admit(&api, id, &change, current.as_ref()).await?;
            (reservation, Request::from_parts(parts, Body::from(body)))
        }
        (&Method::POST, ["v1", "deleted-instances", id, "restore"]) => {
            let id = parse_canonical_uuid(id)?;
            let deleted = api.instances.recycle_bin.get(id);
            let charge = deleted.and_then(|deleted| charge_for_manifest(id, &deleted));
            (api.users.admit(charge).await?, request)
        }
        (&Method::PUT, ["v1", "imports", id]) => {
            let id = parse_canonical_uuid(id)?;
            let (parts, body) = request.into_parts();
            let body = read_body(Request::from_parts(parts.clone(), body), api::BODY_BYTES_MAX).await?;
            let charge = parse_json::<api::StartImport>(&body)?
                .spec
                .and_then(|spec| charge_for_spec(id, &spec));
            (
                api.users.admit(charge).await?,
                Request::from_parts(parts, Body::from(body)),
            )
        }
        _ => (None, request),
    };
    let response = next.run(request).await;
    api.users.settle(reservation, None);
    Ok(response)
}
