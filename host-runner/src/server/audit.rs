//! Audit middleware and the endpoint that reads the audit log. Requests that change something or give access
//! to a guest are recorded with their caller and outcome.

use api::operations::Operation;
use api::{ApiError, AuditAction, AuditEntry, AuditPage, AuditQuery, ErrorCode, ON_BEHALF_HEADER, TaskKind};
use axum::Json;
use axum::body::Body;
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{RawPathParams, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use serde_json::Value;
use uuid::Uuid;

use super::ApiState;
use super::caller::{Caller, OnBehalfOf};
use super::error::ErrorResponse;
use super::extract::{QueryParams, read_body};
use super::request_id::RequestId;
use crate::server::audit_log::AuditLog;
use crate::state::tasks::{TaskKey, requester};
use crate::sys::clock::now;

/// Longer names of a caller or a subject are cut.
const NAME_CHARS_MAX: usize = 200;

pub async fn page(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<AuditQuery>,
) -> Result<Json<AuditPage>, ErrorResponse> {
    let before = query.before.as_deref().map(parse_position).transpose()?;
    Ok(Json(with_log(move || api.audit.read_page(before)).await?))
}

pub(super) fn parse_position(cursor: &str) -> Result<u64, ApiError> {
    cursor.parse().map_err(|_| malformed_cursor())
}

pub(super) fn malformed_cursor() -> ApiError {
    let message = "`before` must be the `earlier` value of a previous page";
    ApiError::new(ErrorCode::MalformedRequest, message).with("field", "before")
}

/// Runs `access`, which blocks on the files of an audit log.
pub(super) async fn with_log<T: Send + 'static>(
    access: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, ApiError> {
    let finished = tokio::task::spawn_blocking(access)
        .await
        .map_err(std::io::Error::other);
    finished.and_then(|result| result).map_err(|error| {
        ApiError::new(
            ErrorCode::Internal,
            format!("cannot access the audit log: {error}"),
        )
    })
}

/// Middleware of the agent's socket for a client that acts for someone else, as `millpond serve` does for a signed-in user.
/// The log names both, because only the client's own account is proven.
pub async fn identify_delegate(mut request: Request, next: Next) -> Response {
    let named = request
        .headers()
        .get(ON_BEHALF_HEADER)
        .and_then(|name| name.to_str().ok());
    if let (Some(named), Some(caller)) = (named.map(shorten), request.extensions().get::<Caller>().copied()) {
        let own = caller.login().await;
        let login = if named == own {
            own
        } else {
            format!("{named} (via {own})")
        };
        request.extensions_mut().insert(OnBehalfOf(login));
    }
    next.run(request).await
}

fn shorten(name: &str) -> String {
    name.chars()
        .filter(|c| !c.is_control())
        .take(NAME_CHARS_MAX)
        .collect()
}

/// Records a request that the pool API has refused before it reached a host.
pub async fn record_refusal(
    api: &ApiState,
    login: String,
    (route, action): (&str, AuditAction),
    path: &str,
    request_id: String,
) {
    let mut segments = route.split('/').zip(path.split('/'));
    let parameter = segments.find_map(|(pattern, segment)| pattern.starts_with('{').then_some(segment));
    let segment = shorten(parameter.unwrap_or_default());
    let subject = subject_name(api, &segment).await;
    let entry = AuditEntry {
        at: now(),
        login,
        action,
        subject: subject.or(Some(segment)).filter(|subject| !subject.is_empty()),
        accepted: false,
        request_id,
    };
    write(&api.audit, entry).await;
}

/// Returns the subject of a request whose path names none.
async fn subject_in_body(api: &ApiState, action: AuditAction, body: &[u8]) -> Option<String> {
    let body: Value = serde_json::from_slice(body).ok()?;
    if action != AuditAction::BackupsRestore {
        return names_in_body(&body);
    }

    if let Some(new_name) = body["new_name"].as_str() {
        return Some(shorten(new_name));
    }
    let instance = body["instance"].as_str()?;
    match subject_name(api, instance).await {
        Some(name) => Some(name),
        None => absent_instance_name(api, instance),
    }
}

/// Returns the names in a request's body. Users are named with their roles.
fn names_in_body(body: &Value) -> Option<String> {
    let describe = |item: &Value| {
        let name = item.get("name").or(item.pointer("/spec/name"))?.as_str()?;
        Some(match item.get("role").and_then(Value::as_str) {
            Some(role) => format!("{name} ({role})"),
            None => name.to_owned(),
        })
    };
    let items = body
        .get("users")
        .and_then(Value::as_array)
        .map_or(std::slice::from_ref(body), Vec::as_slice);
    let names: Vec<String> = items.iter().filter_map(describe).collect();
    let count = if names.len() > 1 {
        format!("{} users: ", names.len())
    } else {
        String::new()
    };
    (!names.is_empty()).then(|| shorten(&format!("{count}{}", names.join(", "))))
}

/// Middleware that records audited requests after they complete. The first parameter of the path names the subject.
pub async fn record_request(
    State(api): State<ApiState>,
    parameters: Result<RawPathParams, RawPathParamsRejection>,
    request: Request,
    next: Next,
) -> Response {
    let operation = request.extensions().get::<&Operation>();
    let Some((action, body_bytes_max)) =
        operation.and_then(|operation| Some((operation.audit?, operation.body_bytes_max)))
    else {
        return next.run(request).await;
    };
    let caller = request.extensions().get::<Caller>().copied();
    let on_behalf = request.extensions().get::<OnBehalfOf>().cloned();
    let request_id = request
        .extensions()
        .get::<RequestId>()
        .map(|id| id.0.clone())
        .unwrap_or_default();

    let first_parameter = parameters
        .ok()
        .and_then(|all| all.iter().next().map(|(_, value)| shorten(value)));
    let name_or_id = first_parameter.unwrap_or_default();
    let name_before = subject_name(&api, &name_or_id).await;
    let absent_name = name_before
        .is_none()
        .then(|| absent_instance_name(&api, &name_or_id));

    let login = match (on_behalf, caller) {
        (Some(OnBehalfOf(name_or_id)), _) => name_or_id,
        (None, Some(caller)) => caller.login().await,
        (None, None) => String::new(),
    };
    let started_by = Some(login.clone()).filter(|login| !login.is_empty());
    let names_its_subject = matches!(
        action,
        AuditAction::UsersSet
            | AuditAction::TokenCreate
            | AuditAction::StorageAdd
            | AuditAction::InstanceSet
            | AuditAction::BackupsRestore
            | AuditAction::RehearsalCopy
    );
    let mut name_in_body = None;
    let response = if name_before.is_none() && names_its_subject {
        let (parts, body) = request.into_parts();
        match read_body(Request::from_parts(parts.clone(), body), body_bytes_max).await {
            Ok(body) => {
                name_in_body = subject_in_body(&api, action, &body).await;
                requester::scope(started_by, next.run(Request::from_parts(parts, Body::from(body)))).await
            }
            Err(refusal) => refusal.into_response(),
        }
    } else {
        requester::scope(started_by, next.run(request)).await
    };
    let subject = match name_before {
        Some(name) => Some(name),
        // A newly created object has a name only after the request.
        None => subject_name(&api, &name_or_id)
            .await
            .or(name_in_body)
            .or(absent_name.flatten()),
    };
    let entry = AuditEntry {
        at: now(),
        login,
        action,
        subject,
        accepted: !response.status().is_client_error() && !response.status().is_server_error(),
        request_id,
    };
    write(&api.audit, entry).await;
    response
}

async fn write(log: &AuditLog, entry: AuditEntry) {
    let log = log.clone();
    if let Err(error) = with_log(move || log.append(&entry)).await {
        // The request has already taken effect, and a full disk must not block deletions.
        tracing::warn!(%error, "cannot write an audit log entry");
    }
}

/// Returns the name of an instance that is deleted, lost, or on another host.
fn absent_instance_name(api: &ApiState, id: &str) -> Option<String> {
    let id = Uuid::parse_str(id).ok()?;
    if let Some(deleted) = api.instances.recycle_bin.get(id) {
        return Some(deleted.spec.name);
    }

    let pool = api.instances.admission.facts.cluster_config().ok()?;
    Some(api.cluster_network.instance_register.get(id, &pool)?.name)
}

/// Returns the name of the instance, task target, service, user, host or token that a path segment refers to. A segment
/// that is not a UUID is already a name.
async fn subject_name(api: &ApiState, name_or_id: &str) -> Option<String> {
    let Ok(id) = Uuid::parse_str(name_or_id) else {
        return Some(name_or_id.to_owned()).filter(|name| !name.is_empty());
    };
    if let Some(record) = api.instances.registry.get(id).await {
        return Some(record.spec.name);
    }
    if let Some(entry) = api.instances.task_log.get(id) {
        return Some(entry.task.target.name);
    }
    let latest_task = |kind| api.instances.task_log.latest(&TaskKey::for_id(kind, id));
    let kinds = [TaskKind::VmImport, TaskKind::BackupBrowse, TaskKind::Batch];
    if let Some(task) = kinds.into_iter().find_map(latest_task) {
        return Some(task.target.name);
    }
    if let Ok(arrival) = api.replication.arrival(id) {
        return Some(arrival.name);
    }
    if let Some(service) = api.services.list().into_iter().find(|service| service.id == id) {
        return Some(service.spec.name);
    }
    if let Some(job) = api.backups.jobs().jobs.into_iter().find(|job| job.id == id) {
        return Some(job.spec.name);
    }
    if let Some(target) = (api.backups.remote_targets().targets.into_iter()).find(|target| target.id == id) {
        return Some(target.spec.name);
    }
    if let Some(user) = api.users.registry.filter(|user| user.id == id).pop() {
        return Some(user.spec.name);
    }
    let pool = api.instances.admission.facts.cluster_config().ok()?;
    if let Some(member) = pool.member(id) {
        return Some(member.name.clone());
    }
    let token = pool.tokens.into_iter().find(|token| token.id == id)?;
    Some(token.name)
}
