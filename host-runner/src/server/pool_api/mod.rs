//! The pool API: the per-host API extended to all hosts, with bearer token authentication.
//!
//! Its socket is open to every local user, and every request needs an API token or a user's personal secret. A
//! request about one instance is forwarded to that instance's host, and the response is relayed.

mod access;
mod events;
mod group_limits;
mod openapi;
mod owner_limits;
mod principal;
mod redaction;
mod tasks;

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::{Client, ForwardedRequest, RequestContext};
use api::operations::InstanceFilter;
use api::{
    ApiError, CONSOLE_PROTOCOL, CONTRACT, CONTRACT_HEADER, ErrorCode, HostSnapshot, Instance, InstanceSpec,
    ON_BEHALF_HEADER, POOL_API_PREFIX, PooledHost, PooledInstance, SCREEN_PROTOCOL,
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

use self::principal::Principal;
use super::caller::Caller;
use super::error::ErrorResponse;
use super::extract::{Filter, parse_json};
use super::instance_change::InstanceChange;
use super::query::check_parameters;
use super::tokens::{bearer_secret, find_token};
use super::upgrade::{self, AccessEnd};
use super::{ApiState, quotas};
use crate::cluster::view::place_instance;
use crate::cluster::wake_on_lan;
use crate::compute::error::InstanceError;
use crate::sys::steady_clock::trusted_now;

/// Instance endpoints that upgrade the connection, with their protocols.
const UPGRADE_ENDPOINTS: [(&str, &str); 2] = [("console", CONSOLE_PROTOCOL), ("screen", SCREEN_PROTOCOL)];
/// How soon an open console or event stream notices that its caller's access has ended.
const ACCESS_POLL_INTERVAL: Duration = Duration::from_secs(1);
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
    let principal = match pool_api.authenticate(request.headers()) {
        Ok(principal) => principal,
        Err(failure) => return failure.into_response(),
    };
    // No contract conversion is needed: this API was introduced with the newest contract.
    let response = Box::pin(pool_api.dispatch(&principal, request)).await;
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
            (_, ["v1", "users", ..], Principal::User(_)) => self.forward_local(principal, parts, body).await,
            _ => Err(no_endpoint(&parts.uri)),
        }
    }

    /// Identifies the caller by a bearer credential that is known, not revoked and not expired.
    fn authenticate(&self, headers: &HeaderMap) -> Result<Principal, ErrorResponse> {
        let secret = bearer_secret(headers)?;
        if let Some(user) = self.api.users.registry.find_by_secret(secret) {
            if user.has_expired(trusted_now()) {
                let error =
                    ApiError::new(ErrorCode::NotAllowed, "your access has ended").with("why", "expired");
                return Err(ErrorResponse::with_status(StatusCode::UNAUTHORIZED, error));
            }
            return Ok(Principal::User(user));
        }
        let tokens = self.api.instances.admission.facts.cluster_config()?.tokens;
        Ok(Principal::Token(find_token(tokens, secret, trusted_now())?))
    }

    /// Lists all hosts. A token that is restricted to groups sees only their IDs and names.
    async fn list_hosts(&self, principal: &Principal) -> Vec<PooledHost> {
        let mut snapshots = self.api.pool_view.snapshots().await;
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
        let snapshots = self.api.pool_view.snapshots().await;
        let reported = (snapshots.iter()).flat_map(|snapshot| {
            snapshot
                .instances
                .iter()
                .map(|instance| (&snapshot.host, instance))
        });
        let mut instances: Vec<_> = deduplicate_instances(reported)
            .filter(|(_, instance)| principal.covers(instance) && filter.matches(instance))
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
        principal: &Principal,
        id: &str,
        protocol: &'static str,
        mut request: Request,
    ) -> Result<Response, ErrorResponse> {
        upgrade::require(request.headers(), protocol, "a console or screen")?;
        let id = parse_id(id)?;
        let snapshots = self.api.pool_view.snapshots().await;
        let (host, _) = self
            .locate(principal, id, &snapshots)?
            .ok_or(InstanceError::NotFound { id })?;
        let (pool_api, caller, credential) = (self.clone(), principal.clone(), request.headers().clone());
        let access_end = AccessEnd::new(async move {
            tokio::select! {
                () = pool_api.wait_for_access_end(&caller, &credential) => {}
                () = pool_api.wait_for_reassignment(&caller, host, id), if caller.owner().is_some() => {}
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

    /// Resolves once the credential in `headers` is no longer valid, or its user has another role.
    async fn wait_for_access_end(&self, principal: &Principal, headers: &HeaderMap) {
        while self
            .authenticate(headers)
            .is_ok_and(|current| current.role() == principal.role())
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

    /// Returns an instance that the caller covers and the ID of its host, or `None` if no host has it.
    fn locate<'a>(
        &self,
        principal: &Principal,
        id: Uuid,
        snapshots: &'a [HostSnapshot],
    ) -> Result<Option<(Uuid, &'a Instance)>, ErrorResponse> {
        let found = find_instance(snapshots, id);
        match found {
            Some((_, instance)) => principal.check_instance(id, instance.spec.placement.group.as_deref())?,
            None => self.check_host_reachable(principal, id, snapshots)?,
        }
        Ok(found)
    }

    /// Fails if the instance is on an unreachable host. Such an instance still exists, and its ID must not be
    /// reused.
    fn check_host_reachable(
        &self,
        principal: &Principal,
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
        principal.check_instance(id, remote.group.as_deref())?;
        let message = format!(
            "instance {} is on an unreachable host; try again when the host is back",
            remote.name
        );
        Err(ApiError::new(ErrorCode::Unreachable, message)
            .with("machine", host.to_string())
            .into())
    }

    /// Returns the ports of services, and the virtual IP's ports of all instances but the caller's own. These
    /// include stopped instances and unreachable hosts.
    fn reserved_ports(&self, principal: &Principal, snapshots: &[HostSnapshot]) -> BTreeSet<u16> {
        let instances = || snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        let mut virtual_ip = self.api.cluster_network.virtual_ip_ports();
        virtual_ip.retain(|_, name| {
            !instances().any(|instance| instance.spec.name == *name && principal.covers(instance))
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

    /// Checks the ID and the spec that a change asks for. `found` is the instance `id` and its host.
    fn check_change(
        &self,
        principal: &Principal,
        id: Uuid,
        change: &InstanceChange,
        found: Option<(Uuid, &Instance)>,
        snapshots: &[HostSnapshot],
    ) -> Result<(), ErrorResponse> {
        // The source's host cannot check the new ID against instances on other hosts.
        if let Some(new_id) = change.derived_id()
            && let Some((host, _)) = self.locate(principal, new_id, snapshots)?
            && found.is_some_and(|(source_host, _)| source_host != host)
        {
            let message =
                format!("an instance with the ID {new_id} exists on another host; choose another ID");
            return Err(ApiError::new(ErrorCode::ConflictingSpec, message)
                .with("field", "id")
                .into());
        }
        if let Some((_, instance)) = found.filter(|_| principal.is_restricted()) {
            group_limits::check_pending_kept(principal, instance, change)?;
        }
        let current = found.map(|(_, instance)| &instance.spec);
        let Some(spec) = change
            .requested_spec(current)
            .filter(|_| principal.is_restricted())
        else {
            return Ok(());
        };
        if matches!(change, InstanceChange::Put(_)) {
            principal.check_group(spec.placement.group.as_deref())?;
            if spec.placement.service.is_some() {
                check_service_access(principal)?;
            }
        }
        if let Some(owner) = principal.owner() {
            let is_clone = matches!(change, InstanceChange::Clone(_));
            owner_limits::check(&owner.spec.name, &spec, current, is_clone)
                .map_err(|denial| principal.denial(&denial).with("field", denial.field()))?;
        }
        let reserved = self.reserved_ports(principal, snapshots);
        let id = change.derived_id().unwrap_or(id);
        Ok(group_limits::check(principal, id, &spec, snapshots, &reserved)?)
    }

    /// Forwards a request to the instance's host. A new instance goes to the host that the planner chooses. `below`
    /// has the path segments after the ID.
    async fn forward_instance_request(
        &self,
        principal: &Principal,
        id: &str,
        below: &[&str],
        parts: Parts,
        body: Bytes,
    ) -> Result<Response, ErrorResponse> {
        let id = parse_id(id)?;
        if matches!(principal, Principal::Token(_)) {
            if principal.is_restricted() {
                access::check_group_token(&parts.method, below, parts.uri.path())?;
            } else if matches!(below, ["reset"]) {
                // No token was issued with the permission to reinstall.
                return Err(no_endpoint(&parts.uri));
            }
        }
        let change = InstanceChange::parse(&parts.method, below, &body)?;
        let snapshots = self.api.pool_view.snapshots().await;
        let found = self.locate(principal, id, &snapshots)?;
        if principal.owner().is_some() && matches!(change, InstanceChange::Put(_)) {
            let requested = parse_json::<api::CreateInstance>(&body)?.generation;
            owner_limits::check_generation(requested, found.map(|(_, instance)| instance.generation))
                .map_err(|denial| principal.denial(&denial).with("field", denial.field()))?;
        }
        let host = if let Some((host, _)) = found {
            self.check_change(principal, id, &change, found, &snapshots)?;
            host
        } else if let InstanceChange::Put(spec) = &change {
            self.check_change(principal, id, &change, None, &snapshots)?;
            self.choose_host(spec, &snapshots).await?
        } else {
            // A reinstall that is repeated finds only its replacement.
            let replacement = change
                .derived_id()
                .and_then(|new_id| find_instance(&snapshots, new_id));
            let replacement =
                replacement.filter(|(_, new)| new.reset_of == Some(id) && principal.covers(new));
            replacement.ok_or(InstanceError::NotFound { id })?.0
        };
        let is_local = host == self.api.instances.admission.facts.current().id;
        let remote = (!is_local).then(|| self.client(host)).transpose()?;
        let reservation = quotas::admit(&self.api, id, &change, found.map(|(_, instance)| instance)).await?;
        // If no response arrives, the change may still happen, so its reservation is left to time out.
        let response = match remote {
            None => self.forward_local(principal, parts, body).await?,
            Some(client) => forward_remote(&client, principal, parts, body).await?,
        };
        let changed_peer = (!is_local && response.status().is_success()).then_some(host);
        self.api.users.settle(reservation, changed_peer);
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
        principal: &Principal,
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
    on_behalf_of.into_iter().chain(forwarded).collect()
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
