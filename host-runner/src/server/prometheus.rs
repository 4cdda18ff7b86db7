//! The Prometheus endpoint, the router of its TCP listener, and the endpoints that configure that listener.

use std::sync::Arc;

use api::{ApiError, EnableMetricsListener, ErrorCode, MetricsListenerStatus, PoolToken, TokenRight};
use axum::Json;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::map_response;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::tokens::{bearer_secret, find_token};
use crate::monitoring::prometheus::listener::scrape_target;
use crate::monitoring::prometheus::{CONTENT_TYPE, ScrapeInputs, render};
use crate::sys::clock::now;
use crate::sys::steady_clock::trusted_now;

type StatusResult = Result<Json<MetricsListenerStatus>, ErrorResponse>;

pub async fn scrape(State(api): State<ApiState>) -> Result<Response, ErrorResponse> {
    let (instances, _) = api.instances.registry.snapshot().await;
    let backups = api.backups.status().await;
    let inputs = ScrapeInputs {
        now: now(),
        host: api.instances.admission.facts.current(),
        usage: api.usage.last_published(),
        counters: Arc::clone(&api.usage_counters.borrow()),
        instances,
        refused_replicas: api.replication.refused_replicas(),
        backups,
        tasks: api.instances.task_log.list(),
        finished_tasks: api.instances.task_log.finished_counts(),
    };
    let text = render(&inputs)
        .map_err(|error| ApiError::new(ErrorCode::Internal, format!("cannot encode the metrics: {error}")))?;
    Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response())
}

pub async fn status(State(api): State<ApiState>) -> StatusResult {
    let facts = &api.instances.admission.facts;
    let (host, pool, state) = (
        facts.current(),
        facts.cluster_config()?,
        api.metrics_listener.state(),
    );
    let name = pool.member(host.id).map_or(&host.hostname, |member| &member.name);
    Ok(Json(MetricsListenerStatus {
        host_name: name.clone(),
        address: state.address,
        public: state.is_public,
        target: state.address.map(|address| scrape_target(address, &host)),
        problem: state.problem,
    }))
}

pub async fn enable(State(api): State<ApiState>, changes: Changes<EnableMetricsListener>) -> StatusResult {
    let state = api.metrics_listener.state();
    let request = changes.apply_to(state.address.map(|address| EnableMetricsListener {
        address,
        public: Some(state.is_public),
    }))?;

    let changed = api
        .metrics_listener
        .set_address(Some(request.address), request.public == Some(true))
        .await;
    changed.map_err(|error| error.to_api())?;
    status(State(api)).await
}

pub async fn disable(State(api): State<ApiState>) -> StatusResult {
    let changed = api.metrics_listener.set_address(None, false).await;
    changed.map_err(|error| error.to_api())?;
    status(State(api)).await
}

/// Returns the router of the TCP listener.
///
/// Anyone on the network can reach it, so it shares no route with the other routers, and its refusals bypass
/// [`ErrorResponse`], which would let a stranger fill the log.
pub fn metrics_router(api: ApiState) -> Router {
    Router::new()
        .route("/metrics", get(scrape_with_token))
        .layer(map_response(close_connection))
        .with_state(api)
}

async fn scrape_with_token(State(api): State<ApiState>, headers: HeaderMap) -> Response {
    api.users.wait_until_caught_up().await;
    if api.users.check_membership().is_err() {
        return (StatusCode::FORBIDDEN, "this host was removed from the pool\n").into_response();
    }

    let Ok(pool) = api.instances.admission.facts.cluster_config() else {
        return (
            StatusCode::INTERNAL_SERVER_ERROR,
            "cannot read the pool's tokens\n",
        )
            .into_response();
    };
    match bearer_secret(&headers).and_then(|secret| find_token(pool.tokens, secret, trusted_now())) {
        Ok(token) if may_scrape(&token) => scrape(State(api)).await.into_response(),
        Ok(_) => {
            let reason = "use a token that has only the read permission and is not restricted to groups\n";
            (StatusCode::FORBIDDEN, reason).into_response()
        }
        Err(error) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
            (StatusCode::UNAUTHORIZED, challenge, format!("{error}\n")).into_response()
        }
    }
}

/// The metrics name every instance, so the token must cover all groups. It travels unencrypted, so it must not
/// be able to change anything.
fn may_scrape(token: &PoolToken) -> bool {
    let is_read_only = token.rights.iter().all(|right| *right == TokenRight::Look);
    token.groups.is_empty() && token.rights.contains(&TokenRight::Look) && is_read_only
}

/// Allows one request per connection, so that the connection's time limit never cuts a later scrape short.
async fn close_connection(mut response: Response) -> Response {
    (response.headers_mut()).insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
