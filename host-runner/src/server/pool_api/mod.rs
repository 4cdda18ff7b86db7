//! The pool API: the per-host API extended to all hosts, with bearer token authentication.
//!
//! Its socket is open to every local user, and every request needs an API token or a user's personal secret. A
//! request about one instance is forwarded to that instance's host, and the response is relayed.

mod access;
mod events;
mod fair_share;
mod group_limits;
mod image_limits;
mod instances;
pub(super) mod openapi;
mod owner_limits;
mod principal;
mod redaction;
mod tasks;

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::{Client, ForwardedRequest, RequestContext};
use api::operations::InstanceFilter;
use api::{
    ApiError, CONSOLE_PROTOCOL, ErrorCode, ON_BEHALF_HEADER, POOL_API_PREFIX, PooledHost, PooledInstance,
    SCREEN_PROTOCOL,
};
use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts as _, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use axum::{Router, extract};
use hyper_util::rt::TokioIo;
use pool_ops::inventory::deduplicate_instances;
use tower::ServiceExt as _;
use uuid::Uuid;

use self::fair_share::{FairShare, Resource};
use self::principal::Principal;
use super::caller::{Caller, OnBehalfOf};
use super::error::ErrorResponse;
use super::extract::Filter;
use super::query::check_parameters;
use super::request_id::RequestId;
use super::tokens::{bearer_secret, find_token};
use super::upgrade::{self, AccessEnd};
use super::{ApiState, audit};
use crate::compute::error::InstanceError;
use crate::firewall_authors::BY_OWNER_HEADER;
use crate::sys::steady_clock::trusted_now;

/// Instance endpoints that upgrade the connection, with their protocols.
const UPGRADE_ENDPOINTS: [(&str, &str); 3] = [
    ("console", CONSOLE_PROTOCOL),
    ("screen", SCREEN_PROTOCOL),
    ("guest-session", api::guest_session::PROTOCOL),
];
/// How soon an open console or event stream notices that its caller's access has ended.
const ACCESS_POLL_INTERVAL: Duration = Duration::from_secs(1);
const FORWARDED_HEADERS: [header::HeaderName; 2] = [header::IF_MATCH, header::IF_NONE_MATCH];

/// Middleware that takes the original caller from the on-behalf-of header. Use it only for callers that are
/// trusted to set that header.
pub async fn identify_caller(mut request: Request, next: Next) -> Response {
    let name = request.headers().get(ON_BEHALF_HEADER);
    let name = name.and_then(|value| value.to_str().ok()).map(str::to_owned);
    if let Some(name) = name {
        request.extensions_mut().insert(OnBehalfOf(name));
    }
    // Such callers have full control of the host.
    if request.extensions().get::<Caller>().is_none() {
        request.extensions_mut().insert(Caller::root());
    }
    next.run(request).await
}

/// State of the pool API's handler.
#[derive(Clone)]
struct PoolApi {
    api: ApiState,
    /// This host's router for pool members, which handles the requests that stay local.
    local_router: Router,
    fair_share: Arc<FairShare>,
}

/// Returns the pool API's router.
pub fn router(api: ApiState, local_router: Router) -> Router {
    Router::new()
        .fallback(handle_request)
        .layer(extract::DefaultBodyLimit::disable())
        .layer(from_fn(super::enforce_timeout))
        .layer(from_fn(super::request_id::trace))
        .with_state(PoolApi {
            api,
            local_router,
            fair_share: Arc::default(),
        })
}

/// Middleware of the agent's socket that hands requests below [`POOL_API_PREFIX`] to the pool API's router. There
/// they have only the rights of their credential, which lets an administrator's connection carry users' requests.
pub async fn serve_below_prefix(
    State(pool_router): State<Router>,
    mut request: Request,
    next: Next,
) -> Response {
    let target = path_and_query(request.uri());
    let inner = target
        .strip_prefix(POOL_API_PREFIX)
        .filter(|inner| inner.starts_with('/'));
    let Some(uri) = inner.and_then(|inner| inner.parse::<Uri>().ok()) else {
        return next.run(request).await;
    };
    *request.uri_mut() = uri;
    let Ok(response) = pool_router.oneshot(request).await;
    response
}

async fn handle_request(State(pool_api): State<PoolApi>, request: Request) -> Response {
    pool_api.api.users.wait_until_caught_up().await;
    let principal = match pool_api.authenticate(request.headers()) {
        Ok(principal) => principal,
        Err(failure) => return failure.into_response(),
    };
    let _turn = pool_api.fair_share.begin_request(principal.id()).await;
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let request_id = request.extensions().get::<RequestId>().map(|id| id.0.clone());
    let response = Box::pin(pool_api.dispatch(&principal, request)).await;
    // A request that reaches a host is recorded there.
    let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
    let audited = access::matching_operations(&method, &segments)
        .find_map(|operation| Some((operation.path, operation.audit?)));
    if let (Err(_), Some(audited)) = (&response, audited)
        && pool_api.fair_share.count_refusal(principal.id(), Instant::now())
    {
        audit::record_refusal(
            &pool_api.api,
            principal.audit_name(),
            audited,
            &path,
            request_id.unwrap_or_default(),
        )
        .await;
    }
    redaction::redact_response(&principal, response.into_response()).await
}

impl PoolApi {
    async fn dispatch(&self, principal: &Principal, request: Request) -> Result<Response, ErrorResponse> {
        let path = request.uri().path().trim_matches('/').to_owned();
        let path: Vec<&str> = path.split('/').collect();
        match principal {
            Principal::Token(token) => access::check_token(token, request.method(), &path)?,
            Principal::User(user) => access::check_role(user.spec.role, request.method(), &path)?,
        }
        if let (&Method::GET, ["v1", "instances", id, endpoint]) = (request.method(), path.as_slice())
            && let Some((_, protocol)) = UPGRADE_ENDPOINTS.iter().find(|(name, _)| name == endpoint)
        {
            return self.open_session(principal, id, protocol, request).await;
        }
        let (mut parts, body) = request.into_parts();
        let body = axum::body::to_bytes(body, api::BODY_BYTES_MAX)
            .await
            .map_err(|_| {
                let limit_kib = u32::try_from(api::BODY_BYTES_MAX / 1024).unwrap_or(u32::MAX);
                let message = format!("the request body is larger than {limit_kib} KiB");
                ErrorResponse::from(
                    ApiError::new(ErrorCode::BodyTooLarge, message).with("limit_kib", limit_kib),
                )
            })?;
        match (&parts.method, path.as_slice(), principal) {
            (&Method::GET, ["v1", "machines"], _) => {
                check_parameters(&parts.uri, &[])?;
                Ok(Json(self.list_hosts(principal).await).into_response())
            }
            (&Method::GET, ["v1", "instances"], _) => {
                check_parameters(&parts.uri, &["name", "state", "group"])?;
                let Filter(filter) = Filter::from_request_parts(&mut parts, &()).await?;
                Ok(Json(self.list_instances(principal, &filter).await).into_response())
            }
            (&Method::GET, ["v1", "events"], _) => {
                check_parameters(&parts.uri, &[])?;
                self.stream_events(principal.clone(), parts.headers)
            }
            (&Method::GET, ["v1", "openapi.json"], _) => Ok(Json(openapi::document()).into_response()),
            (_, ["v1", "instances", id, below @ ..], _) => {
                self.forward_instance_request(principal, id, below, parts, body)
                    .await
            }
            (_, ["v1", "tasks", rest @ ..], _) => self.handle_tasks(principal, rest, parts, body).await,
            (_, ["v1", "services" | "stacks", ..], _) => {
                check_service_access(principal)?;
                self.forward_local(principal, parts, body).await
            }
            (&Method::GET, ["v1", "me"], Principal::User(user)) => {
                check_parameters(&parts.uri, &[])?;
                let mut statuses = self.api.users.with_usage(vec![user.clone()]).await;
                Ok(Json(statuses.pop()).into_response())
            }
            (_, ["v1", "me", "lab", below @ ..], Principal::User(user)) => {
                check_parameters(&parts.uri, &[])?;
                let own_lab = format!("/v1/users/{}/lab/{}", user.id, below.join("/"));
                parts.uri = own_lab.parse().map_err(|_| no_endpoint(&parts.uri))?;
                self.forward_local(principal, parts, body).await
            }
            (_, ["v1", "users", ..], Principal::User(_)) => self.forward_local(principal, parts, body).await,
            _ => Err(no_endpoint(&parts.uri)),
        }
    }

    /// Identifies the caller by a bearer credential that is known, not revoked and not expired.
    fn authenticate(&self, headers: &HeaderMap) -> Result<Principal, ErrorResponse> {
        let secret = bearer_secret(headers)?;
        let users = &self.api.users;
        users.check_membership()?;

        if let Some(user) = users
            .find_by_session(secret, trusted_now())
            .or_else(|| users.registry.find_by_secret(secret))
        {
            if user.has_expired(trusted_now()) {
                let error =
                    ApiError::new(ErrorCode::NotAllowed, "your access has ended").with("why", "expired");
                return Err(ErrorResponse::with_status(StatusCode::UNAUTHORIZED, error));
            }
            let has_other_sign_in = || users.has_credentials(user.id) || users.is_ldap_user(user.id);
            if !secret.starts_with(api::SESSION_TOKEN_PREFIX) && has_other_sign_in() {
                let error = ApiError::new(
                    ErrorCode::NotAllowed,
                    "your passkey or password has replaced this secret; programs need an API token",
                )
                .with("why", "key_retired");
                return Err(ErrorResponse::with_status(StatusCode::UNAUTHORIZED, error));
            }
            return Ok(Principal::User(user));
        }
        let tokens = self.api.instances.admission.facts.cluster_config()?.tokens;
        Ok(Principal::Token(find_token(tokens, secret, trusted_now())?))
    }

    /// Lists all hosts. A token that is restricted to groups sees only their IDs and names.
    async fn list_hosts(&self, principal: &Principal) -> Vec<PooledHost> {
        let mut snapshots = self.api.pool_view.prompt_snapshots().await;
        let pool = self.api.instances.admission.facts.cluster_config().ok();
        let members = pool.iter().flat_map(api::ClusterConfig::active_members);
        members
            .map(|member| {
                let index = snapshots
                    .iter()
                    .position(|snapshot| snapshot.host.id == member.machine);
                let snapshot = index.map(|index| snapshots.swap_remove(index));
                let snapshot = snapshot.filter(|_| !principal.is_restricted());
                let (host, usage) = snapshot
                    .map(|snapshot| (Box::new(snapshot.host), snapshot.usage))
                    .unzip();
                PooledHost {
                    id: member.machine,
                    name: member.name.clone(),
                    host,
                    usage,
                }
            })
            .collect()
    }

    async fn list_instances(&self, principal: &Principal, filter: &InstanceFilter) -> Vec<PooledInstance> {
        let pool = self.api.instances.admission.facts.cluster_config().ok();
        let name = |host| {
            let member = pool.as_ref()?.member(host)?;
            Some(member.name.clone())
        };
        let hostname = self.api.instances.admission.facts.current().hostname.clone();

        let snapshots = self.api.pool_view.prompt_snapshots().await;
        let answered: Vec<Uuid> = snapshots.iter().map(|snapshot| snapshot.host.id).collect();
        let unreachable: Vec<_> = (self.instances_out_of_reach(&answered))
            .map(|entry| (entry.host, entry.to_unreachable()))
            .collect();

        let reported = snapshots.iter().flat_map(|snapshot| {
            let instances = snapshot.instances.iter();
            instances.map(|instance| (snapshot.host.id, instance))
        });
        let listed = reported.chain(unreachable.iter().map(|(host, instance)| (*host, instance)));

        let mut instances: Vec<_> = deduplicate_instances(listed)
            .filter(|(_, instance)| principal.covers(instance) && filter.matches(instance))
            .map(|(host, instance)| PooledInstance {
                machine: host,
                machine_name: name(host).unwrap_or_else(|| hostname.clone()),
                instance: instance.clone(),
            })
            .collect();
        instances.sort_by_key(|pooled| (pooled.instance.created_at, pooled.instance.id));
        instances
    }

    /// Connects the client to an instance's console, screen or guest agent, on whichever host it runs.
    async fn open_session(
        &self,
        principal: &Principal,
        id: &str,
        protocol: &'static str,
        mut request: Request,
    ) -> Result<Response, ErrorResponse> {
        upgrade::require(request.headers(), protocol, "this endpoint")?;
        let id = parse_id(id)?;
        let (host, _) = self
            .locate(principal, id)
            .await?
            .ok_or(InstanceError::NotFound { id })?;
        let is_owner = principal.owner().is_some();
        let permit = self
            .fair_share
            .open(principal.id(), Resource::Sessions { is_owner })?;
        let (pool_api, caller, credential) = (self.clone(), principal.clone(), request.headers().clone());
        let access_end = AccessEnd::new(async move {
            let _permit = permit;
            tokio::select! {
                () = pool_api.wait_for_access_end(&caller, &credential) => {}
                () = pool_api.wait_for_reassignment(&caller, host, id), if caller.is_restricted() => {}
            }
        });
        request.extensions_mut().insert(access_end);
        let headers = forwarded_headers(principal, request.headers());
        if host == self.api.instances.admission.facts.current().id {
            request.headers_mut().remove(header::AUTHORIZATION);
            request
                .headers_mut()
                .extend(headers.into_iter().map(|(name, value)| (Some(name), value)));
            let Ok(response) = self.local_router.clone().oneshot(request).await;
            return Ok(response);
        }
        let forwarded = ForwardedRequest {
            method: Method::GET,
            path: path_and_query(request.uri()),
            body: Bytes::new(),
            headers,
        };
        let context = RequestContext::generate();
        let upstream = self
            .client(host)?
            .forward_upgrade(&context, forwarded, protocol)
            .await;
        let upstream = upstream.map_err(ApiError::from)?;
        Ok(upgrade::accept(&self.api, request, protocol, |downstream| {
            upgrade::proxy(TokioIo::new(downstream), upstream)
        }))
    }

    /// Resolves once the credential in `headers` is no longer valid, or grants other access.
    async fn wait_for_access_end(&self, principal: &Principal, headers: &HeaderMap) {
        while self
            .authenticate(headers)
            .is_ok_and(|current| current.has_same_access(principal))
        {
            tokio::time::sleep(ACCESS_POLL_INTERVAL).await;
        }
    }

    /// Resolves once `host` reports the instance in a group that the caller does not cover.
    async fn wait_for_reassignment(&self, principal: &Principal, host: Uuid, id: Uuid) {
        loop {
            tokio::time::sleep(ACCESS_POLL_INTERVAL).await;
            let instance = match self.api.cluster_network.client(host) {
                Some(client) => client.instance(&RequestContext::generate(), id).await.ok(),
                None => self.api.instances.get(id).await.ok(),
            };
            if instance.is_some_and(|instance| !principal.covers(&instance)) {
                return;
            }
        }
    }

    fn client(&self, host: Uuid) -> Result<Client, ErrorResponse> {
        let client = self.api.cluster_network.client(host);
        client
            .ok_or_else(|| ApiError::new(ErrorCode::Unreachable, "the instance's host is unreachable").into())
    }

    async fn forward_local(
        &self,
        principal: &Principal,
        parts: Parts,
        body: Bytes,
    ) -> Result<Response, ErrorResponse> {
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = parts.method;
        *request.uri_mut() = parts.uri;
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.extend(
            forwarded_headers(principal, &parts.headers)
                .into_iter()
                .map(|(name, value)| (Some(name), value)),
        );
        let Ok(response) = self.local_router.clone().oneshot(request).await;
        Ok(response)
    }
}

/// Forwards a request to another host.
async fn forward_remote(
    client: &Client,
    principal: &Principal,
    parts: Parts,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let forwarded = ForwardedRequest {
        method: parts.method,
        path: path_and_query(&parts.uri),
        body,
        headers: forwarded_headers(principal, &parts.headers),
    };
    let result = client.forward(&RequestContext::generate(), forwarded).await;
    let (status, body) = result.map_err(ApiError::from)?;
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    let is_file = status.is_success() && parts.uri.path().trim_end_matches('/').ends_with("/content");
    let content_type = if is_file {
        "application/octet-stream"
    } else {
        "application/json"
    };
    Ok(if body.is_empty() {
        status.into_response()
    } else {
        (status, [(header::CONTENT_TYPE, content_type)], body).into_response()
    })
}

/// Adds the host's ID and name to a response that contains an instance. The host itself does not include
/// them.
async fn add_host_fields(response: Response, host: Uuid, name: &str) -> Response {
    let (mut parts, body) = response.into_parts();
    let is_json = parts
        .headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind == "application/json");
    if !parts.status.is_success() || !is_json {
        return Response::from_parts(parts, body);
    }
    let body = match axum::body::to_bytes(body, usize::MAX).await {
        Ok(body) => body,
        Err(error) => {
            let error = ApiError::new(ErrorCode::Internal, error.to_string());
            return ErrorResponse::from(error).into_response();
        }
    };
    // Use untyped JSON to preserve fields from a newer host.
    let object: Option<serde_json::Map<String, serde_json::Value>> = serde_json::from_slice(&body).ok();
    let instance =
        object.filter(|object| object.contains_key("spec") && object.contains_key("wanted_running"));
    let Some(mut instance) = instance else {
        return Response::from_parts(parts, Body::from(body));
    };
    instance.insert("machine".to_owned(), host.to_string().into());
    instance.insert("machine_name".to_owned(), name.into());
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, Body::from(serde_json::Value::from(instance).to_string()))
}

fn path_and_query(uri: &Uri) -> String {
    uri.path_and_query().map_or("/", |path| path.as_str()).to_owned()
}

fn forwarded_headers(principal: &Principal, headers: &HeaderMap) -> Vec<(header::HeaderName, HeaderValue)> {
    let on_behalf_of = HeaderValue::from_str(&principal.audit_name());
    let on_behalf_of = on_behalf_of.map(|value| (header::HeaderName::from_static(ON_BEHALF_HEADER), value));
    let forwarded = FORWARDED_HEADERS.into_iter().filter_map(|name| {
        let value = headers.get(&name)?.clone();
        Some((name, value))
    });
    let by_owner = principal
        .owner()
        .map(|_| (BY_OWNER_HEADER, HeaderValue::from_static("1")));
    on_behalf_of
        .into_iter()
        .chain(by_owner)
        .chain(forwarded)
        .collect()
}

fn parse_id(id: &str) -> Result<Uuid, ErrorResponse> {
    Uuid::parse_str(id).map_err(|_| {
        let message = "the path must contain an instance ID; list the IDs with GET /v1/instances";
        ApiError::new(ErrorCode::MalformedRequest, message)
            .with("field", "id")
            .into()
    })
}

fn check_service_access(principal: &Principal) -> Result<(), ErrorResponse> {
    if principal.is_restricted() {
        return Err(principal.denial("access services").into());
    }
    Ok(())
}

fn no_endpoint(uri: &Uri) -> ErrorResponse {
    let message = format!(
        "the pool API has no endpoint at {}; it serves /v1/machines, /v1/instances, /v1/services, /v1/stacks, /v1/tasks, /v1/events and /v1/openapi.json",
        uri.path()
    );
    ApiError::new(ErrorCode::NoSuchEndpoint, message).into()
}
