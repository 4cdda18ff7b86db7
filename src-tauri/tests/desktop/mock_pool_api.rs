//! The mock agent's pool API: it identifies a user by their key, and shows an owner only their own instances.

use std::sync::Arc;

use api::{
    ApiError, ErrorCode, Instance, POOL_API_PREFIX, PooledInstance, QuotaUsage, User, UserRole, UserStatus,
};
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use axum::{Json, Router};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;

use crate::mock_agent::{AgentState, SharedState, now};

/// Adds the pool API to `routes`, to which it passes the requests that it allows.
pub fn extend(routes: Router, shared: Arc<SharedState>) -> Router {
    let handler = any(handle).with_state((routes.clone(), shared));
    routes.route(&format!("{POOL_API_PREFIX}/{{*path}}"), handler)
}

async fn handle(
    State((routes, shared)): State<(Router, Arc<SharedState>)>,
    mut request: Request,
) -> Response {
    let path = request.uri().path().replacen(POOL_API_PREFIX, "", 1);
    let authorization = request.headers().get(header::AUTHORIZATION);
    let key = authorization.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let response = intercept(
        &shared.state.lock().expect("lock agent state"),
        key.unwrap_or_default(),
        &path,
    );
    if let Some(response) = response {
        return response;
    }
    *request.uri_mut() = path.parse().expect("valid path");
    // The extensions contain this route's path parameter, which `routes` would count with its own.
    let upgrade = hyper::upgrade::on(&mut request);
    request.extensions_mut().clear();
    request.extensions_mut().insert(upgrade);
    let Ok(response) = TowerToHyperService::new(routes).call(request).await;
    response
}

fn intercept(state: &AgentState, key: &str, path: &str) -> Option<Response> {
    let refuse = |status: StatusCode, error: ApiError| Some((status, Json(error)).into_response());
    let not_allowed = ApiError::new(ErrorCode::NotAllowed, "not allowed");
    let mut records = state.users.iter().flat_map(|set| &set.users);
    let user = match records.find(|record| record.digest.sha256 == api::user_secret::digest(key)) {
        None => return refuse(StatusCode::UNAUTHORIZED, not_allowed),
        Some(record) if record.user.has_expired(now()) => {
            return refuse(StatusCode::UNAUTHORIZED, not_allowed.with("why", "expired"));
        }
        Some(record) => &record.user,
    };
    let mut visible = state
        .instances
        .values()
        .filter(|instance| is_visible(user, instance));
    match path.split('/').collect::<Vec<_>>()[..] {
        ["", "v1", "me"] => {
            let usage = QuotaUsage {
                instances: visible.count().try_into().expect("count fits"),
                ..QuotaUsage::default()
            };
            let user = user.clone();
            Some(Json(UserStatus { user, usage }).into_response())
        }
        ["", "v1", "instances"] => {
            let pooled = visible.map(|instance| PooledInstance {
                machine: state.host.id,
                machine_name: state.host.hostname.clone(),
                instance: instance.clone(),
            });
            Some(Json(pooled.collect::<Vec<_>>()).into_response())
        }
        ["", "v1", "instances", id, ..] if visible.any(|instance| instance.id.to_string() == id) => None,
        _ => refuse(
            StatusCode::NOT_FOUND,
            ApiError::new(ErrorCode::InstanceNotFound, "no such instance"),
        ),
    }
}

fn is_visible(user: &User, instance: &Instance) -> bool {
    user.spec.role != UserRole::Owner || instance.spec.placement.group.as_ref() == Some(&user.group)
}
