//! The pool API: the per-host API extended to all hosts, with bearer token authentication.
//!
//! Its socket is open to every local user, and every request needs a token. A request about one instance is
//! forwarded to that instance's host, and the response is relayed.

mod events;
mod group_limits;
mod openapi;
mod secrets;
mod tasks;

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::{Client, ForwardedRequest, RequestContext};
use api::{
    ApiError, CONSOLE_PROTOCOL, CONTRACT, CONTRACT_HEADER, CreateInstance, ErrorCode, HostSnapshot, Instance,
    InstanceSpec, ON_BEHALF_HEADER, PoolToken, PooledHost, PooledInstance, SCREEN_PROTOCOL, TokenRight,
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
use tower::ServiceExt as _;
use uuid::Uuid;

use super::ApiState;
use super::caller::Caller;
use super::error::ErrorResponse;
use super::extract::{InstanceFilter, parse_json};
use super::query::check_parameters;
use super::tokens::hash_secret;
use super::upgrade::{self, AccessEnd};
use crate::cluster::view::{deduplicate_instances, place_instance};
use crate::cluster::wake_on_lan;
use crate::compute::error::InstanceError;
use crate::sys::clock::now;

/// Instance endpoints that upgrade the connection, with their protocols.
const UPGRADE_ENDPOINTS: [(&str, &str); 2] = [("console", CONSOLE_PROTOCOL), ("screen", SCREEN_PROTOCOL)];
/// How soon an open console notices that its token is revoked or has expired.
const TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(1);
const FORWARDED_HEADERS: [header::HeaderName; 2] = [header::IF_MATCH, header::IF_NONE_MATCH];

/// Request extension that names the original caller of a forwarded request, for the audit log.
#[derive(Debug, Clone)]
pub struct OnBehalfOf(pub String);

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
}

/// Returns the pool API's router.
pub fn router(api: ApiState, local_router: Router) -> Router {
    Router::new()
        .fallback(handle_request)
        .layer(extract::DefaultBodyLimit::disable())
        .layer(from_fn(super::enforce_timeout))
        .layer(from_fn(super::request_id::trace))
        .with_state(PoolApi { api, local_router })
}

async fn handle_request(State(pool_api): State<PoolApi>, request: Request) -> Response {
    // No contract conversion is needed: this API was introduced with the newest contract.
    match Box::pin(pool_api.dispatch(request)).await {
        Ok(response) => response,
        Err(failure) => failure.into_response(),
    }
}

impl PoolApi {
    async fn dispatch(&self, request: Request) -> Result<Response, ErrorResponse> {
        let token = self.authenticate(request.headers())?;
        let path = request.uri().path().trim_matches('/').to_owned();
        let path: Vec<&str> = path.split('/').collect();
        let right = required_right(request.method(), &path);
        if !token.rights.contains(&right) {
            let message = format!("this token lacks the {} permission", right_name(right));
            return Err(ApiError::new(ErrorCode::NotAllowed, message)
                .with("right", right_name(right))
                .into());
        }
        if let (&Method::GET, ["v1", "instances", id, endpoint]) = (request.method(), path.as_slice())
            && let Some((_, protocol)) = UPGRADE_ENDPOINTS.iter().find(|(name, _)| name == endpoint)
        {
            return self.open_session(&token, id, protocol, request).await;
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
        let may_see_secrets = secrets::are_visible_to(&token);
        let response = match (&parts.method, path.as_slice()) {
            (&Method::GET, ["v1", "machines"]) => {
                check_parameters(&parts.uri, &[])?;
                Ok(Json(self.list_hosts(&token).await).into_response())
            }
            (&Method::GET, ["v1", "instances"]) => {
                check_parameters(&parts.uri, &["name", "state", "group"])?;
                let filter = InstanceFilter::from_request_parts(&mut parts, &()).await?;
                Ok(Json(self.list_instances(&token, &filter).await).into_response())
            }
            (&Method::GET, ["v1", "events"]) => {
                check_parameters(&parts.uri, &[])?;
                self.stream_events(token, parts.headers)
            }
            (&Method::GET, ["v1", "openapi.json"]) => return Ok(Json(openapi::document()).into_response()),
            (&Method::PUT, ["v1", "instances", id]) => {
                // Parse exactly as the target host will, or it could accept something that was not checked
                // here.
                let create: CreateInstance = parse_json(&body)?;
                check_group(&token, create.spec.placement.group.as_deref())?;
                if create.spec.placement.service.is_some() {
                    check_service_access(&token)?;
                }
                self.forward_instance_request(&token, id, Some(&create), parts, body)
                    .await
            }
            (_, ["v1", "instances", id, ..]) => {
                self.forward_instance_request(&token, id, None, parts, body).await
            }
            (_, ["v1", "tasks", rest @ ..]) => self.handle_tasks(&token, rest, parts, body).await,
            (_, ["v1", "services" | "stacks", ..]) => {
                check_service_access(&token)?;
                self.forward_local(&token, parts, body).await
            }
            _ => {
                let message = format!(
                    "the pool API has no endpoint at {}; it serves /v1/machines, /v1/instances, /v1/services, /v1/stacks, /v1/tasks, /v1/events and /v1/openapi.json",
                    parts.uri.path()
                );
                Err(ApiError::new(ErrorCode::NoSuchEndpoint, message).into())
            }
        };
        match response {
            Ok(response) if !may_see_secrets => Ok(secrets::redact_response(response).await),
            response => response,
        }
    }

    /// Returns the request's bearer token if it is known, not revoked and not expired.
    fn authenticate(&self, headers: &HeaderMap) -> Result<PoolToken, ErrorResponse> {
        let secret = headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.to_str().ok());
        let secret = secret
            .and_then(|value| value.strip_prefix("Bearer "))
            .map(str::trim);
        let Some(secret) = secret else {
            let message = "missing token: send `Authorization: Bearer TOKEN`; create one with `host-runner token create`";
            return Err(unauthorized(message));
        };
        let digest = hash_secret(secret);
        let tokens = self.api.instances.admission.facts.cluster_config()?.tokens;
        let found = tokens
            .into_iter()
            .find(|token| !token.revoked && token.digest == digest);
        let Some(found) = found else {
            return Err(unauthorized("the token is unknown or has been revoked"));
        };
        if found.ends_at.is_some_and(|end| end <= now()) {
            return Err(unauthorized("the token has expired"));
        }
        Ok(found)
    }

    /// Lists all hosts. A token that is restricted to groups sees only their IDs and names.
    async fn list_hosts(&self, token: &PoolToken) -> Vec<PooledHost> {
        let mut snapshots = self.api.pool_view.snapshots().await;
        let pool = self.api.instances.admission.facts.cluster_config().ok();
        let members = pool.iter().flat_map(api::ClusterConfig::active_members);
        members
            .map(|member| {
                let index = snapshots
                    .iter()
                    .position(|snapshot| snapshot.host.id == member.machine);
                let snapshot = index.map(|index| snapshots.swap_remove(index));
                let snapshot = snapshot.filter(|_| token.groups.is_empty());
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

    async fn list_instances(&self, token: &PoolToken, filter: &InstanceFilter) -> Vec<PooledInstance> {
        let pool = self.api.instances.admission.facts.cluster_config().ok();
        let name = |host| {
            let member = pool.as_ref()?.member(host)?;
            Some(member.name.clone())
        };
        let snapshots = self.api.pool_view.snapshots().await;
        let reported = (snapshots.iter()).flat_map(|snapshot| {
            snapshot
                .instances
                .iter()
                .map(|instance| (&snapshot.host, instance))
        });
        let mut instances: Vec<_> = deduplicate_instances(reported)
            .filter(|(_, instance)| covers_group(token, group_of(instance)) && filter.matches(instance))
            .map(|(host, instance)| PooledInstance {
                machine: host.id,
                machine_name: name(host.id).unwrap_or_else(|| host.hostname.clone()),
                instance: instance.clone(),
            })
            .collect();
        instances.sort_by_key(|pooled| (pooled.instance.created_at, pooled.instance.id));
        instances
    }

    /// Connects the client to an instance's console or screen, on whichever host it runs.
    async fn open_session(
        &self,
        token: &PoolToken,
        id: &str,
        protocol: &'static str,
        mut request: Request,
    ) -> Result<Response, ErrorResponse> {
        upgrade::require(request.headers(), protocol, "a console or screen")?;
        let id = parse_id(id)?;
        let snapshots = self.api.pool_view.snapshots().await;
        if find_instance(&snapshots, id).is_none() {
            self.check_host_reachable(token, id, &snapshots)?;
        }
        let (host, instance) = find_instance(&snapshots, id)
            .ok_or_else(|| ErrorResponse::from(InstanceError::NotFound { id }))?;
        check_group(token, group_of(instance))?;
        let access_end = self.access_end(request.headers().clone());
        request.extensions_mut().insert(access_end);
        let headers = forwarded_headers(token, request.headers());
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

    /// Resolves once the token in these headers is revoked or has expired.
    fn access_end(&self, headers: HeaderMap) -> AccessEnd {
        let pool_api = self.clone();
        AccessEnd::new(async move {
            while pool_api.authenticate(&headers).is_ok() {
                tokio::time::sleep(TOKEN_POLL_INTERVAL).await;
            }
        })
    }

    /// Fails if the instance is on an unreachable host. Such an instance still exists, and its ID must not be
    /// reused.
    fn check_host_reachable(
        &self,
        token: &PoolToken,
        id: Uuid,
        snapshots: &[HostSnapshot],
    ) -> Result<(), ErrorResponse> {
        let is_unreachable = |host| snapshots.iter().all(|snapshot| snapshot.host.id != host);
        let mut remote_instances = self.api.cluster_network.remote_instances().into_iter();
        let Some((host, remote)) =
            remote_instances.find(|(host, remote)| remote.id == id && is_unreachable(*host))
        else {
            return Ok(());
        };
        check_group(token, remote.group.as_deref())?;
        let message = format!(
            "instance {} is on an unreachable host; try again when the host is back",
            remote.name
        );
        Err(ApiError::new(ErrorCode::Unreachable, message)
            .with("machine", host.to_string())
            .into())
    }

    /// Returns the ports of services, and the virtual IP's ports of all instances but the token's own. These
    /// include stopped instances and unreachable hosts.
    fn reserved_ports(&self, token: &PoolToken, snapshots: &[HostSnapshot]) -> BTreeSet<u16> {
        let instances = || snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        let mut virtual_ip = self.api.cluster_network.virtual_ip_ports();
        virtual_ip.retain(|_, name| {
            !instances()
                .any(|instance| instance.spec.name == *name && covers_group(token, group_of(instance)))
        });
        let services = self
            .api
            .services
            .list()
            .into_iter()
            .filter_map(|service| service.spec.port);
        services.chain(virtual_ip.into_keys()).collect()
    }

    fn client(&self, host: Uuid) -> Result<Client, ErrorResponse> {
        let client = self.api.cluster_network.client(host);
        client
            .ok_or_else(|| ApiError::new(ErrorCode::Unreachable, "the instance's host is unreachable").into())
    }

    /// Chooses a host for a new instance. Waking a suspended host takes longer than clients wait, so in that
    /// case the error asks them to retry.
    async fn choose_host(&self, spec: &InstanceSpec, snapshots: &[HostSnapshot]) -> Result<Uuid, ApiError> {
        // Each host enforces unique names only among its own instances.
        if (snapshots.iter().flat_map(|snapshot| &snapshot.instances))
            .any(|other| other.spec.name == spec.name)
        {
            let name = spec.name.clone();
            return Err(InstanceError::NameTaken { name }.to_api());
        }
        match place_instance(spec, snapshots, |_| true, &spec.name) {
            Err(mut refusal)
                if wake_on_lan::wake_host_for(&self.api.instances.admission.facts, &refusal).await =>
            {
                refusal
                    .message
                    .push_str("; a suspended host is waking up, try again in a minute");
                Err(refusal.with("why", "waking"))
            }
            placed => placed,
        }
    }

    /// Forwards a request to the instance's host. A new instance goes to the host that the planner chooses.
    async fn forward_instance_request(
        &self,
        token: &PoolToken,
        id: &str,
        create: Option<&CreateInstance>,
        parts: Parts,
        body: Bytes,
    ) -> Result<Response, ErrorResponse> {
        let id = parse_id(id)?;
        let snapshots = self.api.pool_view.snapshots().await;
        let found = find_instance(&snapshots, id);
        if let Some((_, instance)) = found {
            check_group(token, group_of(instance))?;
        } else {
            self.check_host_reachable(token, id, &snapshots)?;
        }
        if !token.groups.is_empty() {
            let action = group_limits::Action::from_request(&parts, &body, create)?;
            let reserved = self.reserved_ports(token, &snapshots);
            group_limits::check(token, &action, id, &snapshots, &reserved)?;
        }
        let host = match (found, create) {
            (Some((host, _)), _) => host,
            (None, Some(create)) => self.choose_host(&create.spec, &snapshots).await?,
            (None, None) => return Err(InstanceError::NotFound { id }.into()),
        };
        let response = if host == self.api.instances.admission.facts.current().id {
            self.forward_local(token, parts, body).await?
        } else {
            forward_remote(&self.client(host)?, token, parts, body).await?
        };
        let pool = self.api.instances.admission.facts.cluster_config().ok();
        let hostname = |snapshots: &api::HostSnapshot| {
            (snapshots.host.id == host).then(|| snapshots.host.hostname.clone())
        };
        let name = pool
            .and_then(|pool| Some(pool.member(host)?.name.clone()))
            .or_else(|| snapshots.iter().find_map(hostname));
        Ok(add_host_fields(response, host, &name.unwrap_or_default()).await)
    }

    async fn forward_local(
        &self,
        token: &PoolToken,
        parts: Parts,
        body: Bytes,
    ) -> Result<Response, ErrorResponse> {
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = parts.method;
        *request.uri_mut() = parts.uri;
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(CONTRACT_HEADER, HeaderValue::from(CONTRACT));
        headers.extend(
            forwarded_headers(token, &parts.headers)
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
    token: &PoolToken,
    parts: Parts,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let forwarded = ForwardedRequest {
        method: parts.method,
        path: path_and_query(&parts.uri),
        body,
        headers: forwarded_headers(token, &parts.headers),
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

fn forwarded_headers(token: &PoolToken, headers: &HeaderMap) -> Vec<(header::HeaderName, HeaderValue)> {
    let name: String = token.name.chars().filter(char::is_ascii).collect();
    let on_behalf_of = HeaderValue::from_str(&format!("token {name}"));
    let on_behalf_of = on_behalf_of.map(|value| (header::HeaderName::from_static(ON_BEHALF_HEADER), value));
    let forwarded = FORWARDED_HEADERS.into_iter().filter_map(|name| {
        let value = headers.get(&name)?.clone();
        Some((name, value))
    });
    on_behalf_of.into_iter().chain(forwarded).collect()
}

fn unauthorized(message: &str) -> ErrorResponse {
    ErrorResponse::with_status(
        StatusCode::UNAUTHORIZED,
        ApiError::new(ErrorCode::NotAllowed, message),
    )
}

fn parse_id(id: &str) -> Result<Uuid, ErrorResponse> {
    Uuid::parse_str(id).map_err(|_| {
        let message = "the path must contain an instance ID; list the IDs with GET /v1/instances";
        ApiError::new(ErrorCode::MalformedRequest, message)
            .with("field", "id")
            .into()
    })
}

/// Finds an instance and the ID of its host.
fn find_instance(snapshots: &[HostSnapshot], id: Uuid) -> Option<(Uuid, &Instance)> {
    let all = snapshots.iter().flat_map(|snapshot| {
        snapshot
            .instances
            .iter()
            .map(move |instance| (snapshot.host.id, instance))
    });
    deduplicate_instances(all.filter(|(_, instance)| instance.id == id)).next()
}

fn check_group(token: &PoolToken, group: Option<&str>) -> Result<(), ErrorResponse> {
    if covers_group(token, group) {
        return Ok(());
    }
    let message = format!(
        "this token is restricted to instances in these groups: {}",
        token.groups.join(", ")
    );
    Err(ApiError::new(ErrorCode::NotAllowed, message).into())
}

fn check_service_access(token: &PoolToken) -> Result<(), ErrorResponse> {
    if token.groups.is_empty() {
        return Ok(());
    }
    let message = "a token that is restricted to groups cannot access services";
    Err(ApiError::new(ErrorCode::NotAllowed, message).into())
}

fn group_of(instance: &Instance) -> Option<&str> {
    instance.spec.placement.group.as_deref()
}

fn covers_group(token: &PoolToken, group: Option<&str>) -> bool {
    token.groups.is_empty() || group.is_some_and(|group| token.groups.iter().any(|allowed| allowed == group))
}

/// Returns the permission that a request requires.
fn required_right(method: &Method, path: &[&str]) -> TokenRight {
    match (method, path) {
        // Access to the console or its password gives full control of the guest, and an export has its secrets.
        (&Method::GET, ["v1", "instances", _, "console-login" | "console" | "screen"])
        | (_, ["v1", "instances", _, "exports", ..]) => TokenRight::Change,
        (&Method::GET | &Method::HEAD, _) => TokenRight::Look,
        (&Method::POST, ["v1", "instances", _, "start" | "stop" | "restart"]) => TokenRight::Switch,
        _ => TokenRight::Change,
    }
}

fn right_name(right: TokenRight) -> &'static str {
    match right {
        TokenRight::Look => "look",
        TokenRight::Switch => "switch",
        TokenRight::Change | TokenRight::Unknown => "change",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_requires_least_sufficient_right() {
        let right = |method, path: &str| required_right(&method, &path.split('/').collect::<Vec<_>>());
        for (method, path, needed) in [
            (Method::GET, "v1/machines", TokenRight::Look),
            (Method::GET, "v1/instances/7/console-login", TokenRight::Change),
            (Method::GET, "v1/instances/7/console", TokenRight::Change),
            (
                Method::GET,
                "v1/instances/7/exports/8/content",
                TokenRight::Change,
            ),
            (Method::HEAD, "v1/instances/7/exports/8", TokenRight::Change),
            (Method::POST, "v1/instances/7/restart", TokenRight::Switch),
            (
                Method::POST,
                "v1/instances/7/snapshots/8/revert",
                TokenRight::Change,
            ),
            (Method::PUT, "v1/instances/7", TokenRight::Change),
            (Method::DELETE, "v1/instances/7", TokenRight::Change),
            (Method::PATCH, "v1/services/7", TokenRight::Change),
        ] {
            assert_eq!(right(method.clone(), path), needed, "{method} {path}");
        }
    }
}
