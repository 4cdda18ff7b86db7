//! Audit middleware and the endpoint that reads the audit log. Requests that change something or give access
//! to a guest are recorded with their caller and outcome.

use api::{ApiError, AuditAction, AuditEntry, AuditPage, AuditQuery, ErrorCode, TaskKind};
use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use uuid::Uuid;

use super::ApiState;
use super::caller::Caller;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::QueryParams;
use super::pool_api::OnBehalfOf;
use super::request_id::RequestId;
use crate::server::audit_log::AuditLog;
use crate::state::tasks::{TaskKey, requester};
use crate::sys::clock::now;

/// Returns a page of the host's audit log, newest entries first.
#[utoipa::path(get, path = "/v1/audit", params(AuditQuery), responses((status = 200, body = AuditPage)))]
pub async fn page(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<AuditQuery>,
) -> Result<JsonResponse<AuditPage>, ErrorResponse> {
    let before = query
        .before
        .map(|before| before.parse::<u64>())
        .transpose()
        .map_err(|_| {
            let message = "`before` must be the `earlier` value of a previous page";
            ApiError::new(ErrorCode::MalformedRequest, message).with("field", "before")
        })?;
    let log = api.audit.clone();
    let page = tokio::task::spawn_blocking(move || log.read_page(before)).await;
    let page = page.map_err(std::io::Error::other).and_then(|page| page);
    page.map(JsonResponse).map_err(|err| {
        ErrorResponse::from(ApiError::new(
            ErrorCode::Internal,
            format!("cannot read the audit log: {err}"),
        ))
    })
}

/// Middleware that records audited requests after they complete.
pub async fn record_request(State(api): State<ApiState>, request: Request, next: Next) -> Response {
    let route = request
        .extensions()
        .get::<MatchedPath>()
        .map(|path| path.as_str().to_owned());
    let Some(action) = route.and_then(|route| audit_action(request.method(), &route)) else {
        return next.run(request).await;
    };
    let caller = request.extensions().get::<Caller>().copied();
    let on_behalf = request.extensions().get::<OnBehalfOf>().cloned();
    let request_id = request
        .extensions()
        .get::<RequestId>()
        .map(|id| id.0.clone())
        .unwrap_or_default();
    let name_or_id = request
        .uri()
        .path()
        .split('/')
        .nth(subject_segment(action))
        .filter(|_| {
            !matches!(
                action,
                AuditAction::ImportScan
                    | AuditAction::BackupTargetsExchange
                    | AuditAction::HostUpdate
                    | AuditAction::QuorumRecover
            )
        })
        .unwrap_or_default()
        .to_owned();
    let name_before = subject_name(&api, &name_or_id).await;
    let login = match (on_behalf, caller) {
        (Some(OnBehalfOf(name_or_id)), _) => name_or_id,
        (None, Some(caller)) => caller.login().await,
        (None, None) => String::new(),
    };
    let started_by = Some(login.clone()).filter(|login| !login.is_empty());
    let response = requester::scope(started_by, next.run(request)).await;
    let subject = match name_before {
        Some(name) => Some(name),
        // A newly created object has a name only after the request.
        None => subject_name(&api, &name_or_id).await,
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

/// Returns the position of the segment that names the subject, as in `/v1/instances/{id}`.
fn subject_segment(action: AuditAction) -> usize {
    match action {
        AuditAction::PoolJoin | AuditAction::MemberAdd | AuditAction::MemberRemove => 4,
        _ => 3,
    }
}

async fn write(log: &AuditLog, entry: AuditEntry) {
    let log = log.clone();
    let written = tokio::task::spawn_blocking(move || log.append(&entry)).await;
    if let Err(error) = written.map_err(std::io::Error::other).and_then(|written| written) {
        // The request has already taken effect, and a full disk must not block deletions.
        tracing::warn!(%error, "cannot write an audit log entry");
    }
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
    if let Some(task) = latest_task(TaskKind::VmImport).or_else(|| latest_task(TaskKind::BackupBrowse)) {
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

/// Maps a route to its audit action. Returns `None` for ordinary reads and for requests that the desktop app
/// sends automatically.
#[expect(clippy::too_many_lines, reason = "a flat match with one arm per action")]
fn audit_action(method: &Method, route: &str) -> Option<AuditAction> {
    let action = match (method.as_str(), route.strip_prefix("/v1/")?) {
        ("PUT", "instances/{id}" | "instances/{id}/hardware")
        | ("POST", "instances/{id}/disk-move")
        | ("DELETE", "instances/{id}/pending-hardware") => AuditAction::InstanceSet,
        ("DELETE", "instances/{id}") => AuditAction::InstanceDelete,
        ("POST", "instances/{id}/start") => AuditAction::InstanceStart,
        ("POST", "instances/{id}/stop") => AuditAction::InstanceStop,
        ("POST", "instances/{id}/restart") => AuditAction::InstanceRestart,
        ("POST", "instances/{id}/reset") => AuditAction::InstanceReset,
        ("GET", "instances/{id}/console") => AuditAction::ConsoleOpen,
        ("GET", "instances/{id}/screen") => AuditAction::ScreenOpen,
        ("GET", "instances/{id}/console-login") => AuditAction::ConsoleLogin,
        ("PUT", "instances/{id}/snapshots/{snapshot}") => AuditAction::SnapshotTake,
        ("DELETE", "instances/{id}/snapshots/{snapshot}") => AuditAction::SnapshotDelete,
        ("POST", "instances/{id}/snapshots/{snapshot}/revert") => AuditAction::SnapshotRevert,
        ("POST", "instances/{id}/snapshots/{snapshot}/clone") => AuditAction::SnapshotClone,
        ("PUT", "instances/{id}/snapshot-schedule") => AuditAction::SnapshotScheduleSet,
        ("DELETE", "instances/{id}/snapshot-schedule") => AuditAction::SnapshotScheduleDisable,
        ("PUT", "instances/{id}/exports/{export}") => AuditAction::ExportStart,
        ("DELETE", "instances/{id}/exports/{export}") => AuditAction::ExportDelete,
        ("PUT", "instances/{id}/firewall" | "firewall-groups/{group}") => AuditAction::FirewallSet,
        ("PATCH", "firewall-groups") => AuditAction::FirewallMerge,
        ("PUT", "instances/{id}/copy") => AuditAction::CopyKeep,
        ("DELETE", "instances/{id}/copy") => AuditAction::CopyEnd,
        ("PUT", "instances/{id}/move") => AuditAction::InstanceMove,
        ("DELETE", "instances/{id}/move") => AuditAction::MoveCancel,
        ("PUT", "instances/{id}/pool-move") => AuditAction::PoolMoveStart,
        ("DELETE", "instances/{id}/pool-move") => AuditAction::PoolMoveAbandon,
        ("PUT", "pool-arrivals/{id}") => AuditAction::PoolArrivalOpen,
        ("DELETE", "pool-arrivals/{id}") => AuditAction::PoolArrivalAbort,
        ("POST", "copies/{id}/start") => AuditAction::CopyStart,
        ("DELETE", "copies/{id}") => AuditAction::CopyRemove,
        ("PUT", "backups") => AuditAction::BackupsKeep,
        ("DELETE", "backups") => AuditAction::BackupsEnd,
        ("PUT", "backup-jobs/{id}") => AuditAction::BackupJobSet,
        ("DELETE", "backup-jobs/{id}") => AuditAction::BackupJobDelete,
        ("POST", "backup-jobs/{id}/runs") => AuditAction::BackupJobRun,
        ("PATCH", "backup-jobs") => AuditAction::BackupJobsMerge,
        ("PUT", "backup-targets/{id}") => AuditAction::BackupTargetSet,
        ("DELETE", "backup-targets/{id}") => AuditAction::BackupTargetDelete,
        ("POST", "backup-targets/{id}/test") => AuditAction::BackupTargetTest,
        ("POST", "backup-targets/exchange") => AuditAction::BackupTargetsExchange,
        ("PUT" | "DELETE", "backup-jobs/{id}/offsite-copy") => AuditAction::OffsiteCopySet,
        ("POST", "backups/run" | "backups/run/again") => AuditAction::BackupsRun,
        ("POST", "backups/check") => AuditAction::BackupsCheck,
        ("DELETE", "backups/damaged") => AuditAction::BackupsRemoveDamaged,
        ("PUT", "backups/expiry") => AuditAction::BackupExpirySet,
        ("PATCH", "restore-points/{backup}") => AuditAction::RestorePointPin,
        ("DELETE", "restore-points/{backup}") => AuditAction::RestorePointDelete,
        ("POST", "backups/key") => AuditAction::BackupsKey,
        ("POST", "backups/find") => AuditAction::BackupsFind,
        ("POST", "backups/restore" | "backups/restore/again" | "backups/restore/all") => {
            AuditAction::BackupsRestore
        }
        ("PUT", "backup-sessions/{id}") => AuditAction::BackupBrowse,
        ("POST", "backup-sessions/{id}/downloads") => AuditAction::BackupDownload,
        ("POST", "backups/restore-tests/{id}") => AuditAction::RestoreTestStart,
        ("PUT" | "DELETE", "backup-jobs/{id}/restore-test") | ("PATCH", "restore-test-schedules") => {
            AuditAction::RestoreTestSchedule
        }
        ("PUT", "plans/{id}") => AuditAction::PlanBegin,
        ("PATCH", "plans/{id}") => AuditAction::PlanSteer,
        ("DELETE", "plans/{id}") => AuditAction::PlanEnd,
        ("POST", "deleted-instances/{id}/restore") => AuditAction::DeletedRestore,
        ("DELETE", "deleted-instances/{id}") => AuditAction::DeletedRemove,
        ("PUT", "downloads/{image}") => AuditAction::ImageFetch,
        ("DELETE", "downloads/{image}") => AuditAction::ImageCancel,
        ("DELETE", "images/{name}") => AuditAction::ImageRemove,
        ("POST", "storages" | "share-storages" | "ceph-storages") => AuditAction::StorageAdd,
        ("PUT", "storages/{name}/key") => AuditAction::StorageKeyReplace,
        ("DELETE", "storages/{name}") => AuditAction::StorageRemove,
        ("PATCH", "host") => AuditAction::HostChange,
        ("POST", "host/power") => AuditAction::HostPower,
        ("PUT", "rolling-updates/{id}") => AuditAction::RollingUpdateStart,
        ("PUT", "host/update") => AuditAction::HostUpdate,
        ("PUT", "ups") => AuditAction::UpsSet,
        ("DELETE", "ups") => AuditAction::UpsDisable,
        ("PUT", "failover") => AuditAction::FailoverBegin,
        ("DELETE", "failover") => AuditAction::FailoverEnd,
        ("PUT", "upkeep") => AuditAction::UpkeepSet,
        ("POST", "tokens") => AuditAction::TokenCreate,
        ("DELETE", "tokens/{id}") => AuditAction::TokenRevoke,
        ("POST", "users") => AuditAction::UsersSet,
        ("DELETE", "users/{id}") => AuditAction::UserRemove,
        ("POST", "users/{id}/secret") => AuditAction::UserSecret,
        ("PATCH", "user-set") => AuditAction::UsersMerge,
        ("PUT", "services/{id}") => AuditAction::ServiceSet,
        ("PATCH", "services/{id}") => AuditAction::ServiceScale,
        ("DELETE", "services/{id}") => AuditAction::ServiceEnd,
        ("PUT", "stacks/{name}") => AuditAction::StackSet,
        ("DELETE", "stacks/{name}") => AuditAction::StackEnd,
        ("DELETE", "tasks/{id}") => AuditAction::TaskDelete,
        ("POST", "tasks/{id}/retry") => AuditAction::TaskRetry,
        ("POST", "imports/scan") => AuditAction::ImportScan,
        ("PUT", "imports/{id}") => AuditAction::ImportStart,
        ("PUT", "door") => AuditAction::DoorOpen,
        ("DELETE", "door") => AuditAction::DoorClose,
        ("POST", "pool/join") => AuditAction::PoolJoin,
        ("PUT", "pool/members/{id}") => AuditAction::MemberAdd,
        ("DELETE", "pool/members/{id}") => AuditAction::MemberRemove,
        ("PUT", "host-replacement") => AuditAction::HostReplace,
        ("POST", "failover/recovery") => AuditAction::QuorumRecover,
        ("PUT", "link") => AuditAction::HostLink,
        ("DELETE", "link") => AuditAction::HostUnlink,
        ("PUT", "notifications") => AuditAction::NotificationsSet,
        ("POST", "notifications/test") => AuditAction::NotificationsTest,
        ("GET", "notifications") => AuditAction::NotificationsRead,
        ("PUT", "metrics-listener") => AuditAction::MetricsListenerEnable,
        ("DELETE", "metrics-listener") => AuditAction::MetricsListenerDisable,
        _ => return None,
    };
    Some(action)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutating_route_is_audited_unless_exempt() {
        // A dry run, upload chunks (the request that starts the upload is audited), the end of reading a
        // backup, and the desktop app's automatic updates.
        const EXEMPT: [(&str, &str); 10] = [
            ("delete", "/v1/backup-sessions/{id}"),
            ("delete", "/v1/backup-sessions/{id}/downloads/{download}"),
            ("post", "/v1/imports/uploads/{upload}/{file}"),
            ("delete", "/v1/imports/uploads/{upload}"),
            ("post", "/v1/stacks/{name}/plan"),
            ("post", "/v1/rolling-updates/preview"),
            ("post", "/v1/host-replacement/preview"),
            ("post", "/v1/downloads/{image}/file"),
            ("put", "/v1/pool"),
            ("put", "/v1/backups/templates"),
        ];
        let document: serde_json::Value = serde_json::from_str(&crate::server::document().unwrap()).unwrap();
        for (route, methods) in document["paths"].as_object().unwrap() {
            for method in methods
                .as_object()
                .unwrap()
                .keys()
                .filter(|method| *method != "get")
            {
                let is_audited = audit_action(&method.to_uppercase().parse().unwrap(), route).is_some();
                assert_eq!(
                    is_audited,
                    !EXEMPT.contains(&(method.as_str(), route.as_str())),
                    "{method} {route}"
                );
            }
        }
    }
}
