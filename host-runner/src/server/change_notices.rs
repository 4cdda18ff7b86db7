//! Middleware that notifies the pool's targets when a request deletes backups, weakens their settings, or changes where
//! notifications go.
//!
//! It compares the settings before and after the request, so it does not matter which route has changed them.

use api::operations::{self, Operation};
use api::{ApiError, AuditAction, ErrorCode};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::ApiState;
use super::error::ErrorResponse;
use crate::cluster::mesh::PeerIdentity;
use crate::monitoring::backup_changes::{BackupSettings, describe_weakened_locks};
use crate::notifications::sanitize;
use crate::state::tasks::requester;
use crate::sys::spawn::SpawnBoxed as _;

/// What a request may change, besides the notification settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subject {
    /// The notification settings and the locks of backup targets.
    Records,
    BackupSettings,
    RestorePoint {
        is_deleted: bool,
    },
}

fn subject_of(operation: &Operation) -> Option<Subject> {
    match operation.audit {
        Some(AuditAction::NotificationsSet | AuditAction::BackupTargetLock) => Some(Subject::Records),
        None if operation.name == operations::MERGE_RECORDS.name => Some(Subject::Records),
        Some(
            AuditAction::BackupsKeep
            | AuditAction::BackupsEnd
            | AuditAction::BackupExpirySet
            | AuditAction::BackupJobSet
            | AuditAction::BackupJobDelete
            | AuditAction::BackupJobsMerge
            | AuditAction::BackupTargetSet
            | AuditAction::BackupTargetDelete
            | AuditAction::BackupTargetsExchange
            | AuditAction::OffsiteCopySet,
        ) => Some(Subject::BackupSettings),
        Some(AuditAction::RestorePointPin) => Some(Subject::RestorePoint { is_deleted: false }),
        Some(AuditAction::RestorePointDelete) => Some(Subject::RestorePoint { is_deleted: true }),
        _ => None,
    }
}

pub async fn notify_of_changes(State(api): State<ApiState>, request: Request, next: Next) -> Response {
    let subject = request
        .extensions()
        .get::<&Operation>()
        .and_then(|operation| subject_of(operation));

    // A peer only passes on a change that its own host reports, unless it forwards a user's request.
    let is_gossip = request.extensions().get::<PeerIdentity>().is_some()
        && request.extensions().get::<super::caller::OnBehalfOf>().is_none();
    let Some(subject) = subject.filter(|_| !is_gossip) else {
        return next.run(request).await;
    };

    // In a task of its own, so that a client cannot avoid the notice by disconnecting.
    let watched = requester::scope(
        requester::current(),
        Box::pin(watch(api.clone(), subject, request, next)),
    );
    api.tasks.spawn_boxed(watched).await.unwrap_or_else(|error| {
        ErrorResponse::from(ApiError::new(ErrorCode::Internal, error.to_string())).into_response()
    })
}

async fn watch(api: ApiState, subject: Subject, request: Request, next: Next) -> Response {
    // A pool's first target has no use for the news that it exists.
    let before = api.pool_notifier.settings();
    if !before.has_targets() {
        return next.run(request).await;
    }

    let (response, mut changes) = match subject {
        Subject::Records => watch_locks(&api, request, next).await,
        Subject::BackupSettings => watch_backup_settings(&api, request, next).await,
        Subject::RestorePoint { is_deleted } => watch_restore_point(&api, is_deleted, request, next).await,
    };
    changes.extend(before.describe_changes(&api.pool_notifier.settings()));

    let requester = requester::current().unwrap_or_else(|| "An administrator".to_owned());
    api.pool_notifier
        .report_changes(&requester, &changes, &before)
        .await;
    response
}

async fn watch_locks(api: &ApiState, request: Request, next: Next) -> (Response, Vec<String>) {
    let before = api.backups.lock_days();
    let response = next.run(request).await;

    let targets = api.backups.remote_targets().targets;
    (
        response,
        describe_weakened_locks(&targets, &before, &api.backups.lock_days()),
    )
}

async fn watch_backup_settings(api: &ApiState, request: Request, next: Next) -> (Response, Vec<String>) {
    let before = read_backup_settings(api).await;
    let response = next.run(request).await;

    let changes = before.describe_weakening(&read_backup_settings(api).await);
    (response, changes)
}

async fn read_backup_settings(api: &ApiState) -> BackupSettings {
    let status = api.backups.status().await;
    let copies = status.jobs.into_iter().flatten();

    BackupSettings {
        jobs: api.backups.jobs().jobs,
        offsite_copies: copies
            .filter_map(|job| Some((job.job.id, job.offsite?.copy)))
            .collect(),
        targets: api.backups.remote_targets().targets,
        expiry: api.backups.restore_points().await.expiry,
    }
}

/// Looks only at the restore point in the path, because retention removes others at any time.
async fn watch_restore_point(
    api: &ApiState,
    is_deleted: bool,
    request: Request,
    next: Next,
) -> (Response, Vec<String>) {
    let id = request
        .uri()
        .path()
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .to_owned();
    let find = async || {
        let points = api.backups.restore_points().await.points;
        points.into_iter().find(|point| point.info.backup == id)
    };
    let is_pinned = |point: &api::RestorePoint| point.retention == api::RetentionReason::Pinned;

    let before = find().await;
    let response = next.run(request).await;

    let name = match &before {
        Some(point) => format!(
            "the backup of {} from {:.0}",
            sanitize(&point.info.name),
            point.info.taken_at.0
        ),
        None => format!("the backup {}", sanitize(&id)),
    };
    // The self-test deletes the backups of its own instances.
    let is_of_self_test = before
        .as_ref()
        .is_some_and(|point| api::is_throwaway(point.info.instance));
    let change = if is_of_self_test || !response.status().is_success() {
        None
    } else if is_deleted {
        Some(format!("deleted {name}"))
    } else {
        let was_unpinned =
            before.as_ref().is_some_and(is_pinned) && !find().await.as_ref().is_some_and(is_pinned);
        was_unpinned.then(|| format!("unpinned {name}"))
    };
    (response, Vec::from_iter(change))
}
