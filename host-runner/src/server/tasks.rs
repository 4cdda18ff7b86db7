//! Endpoints for tasks. Cancelling and retrying are delegated to the component that owns the operation.

use api::{ApiError, ErrorCode, ReplicationConfig, Task, TaskKind, TaskState};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::PathId;
use super::handlers::run_write;
use super::replication::run_detached;
use crate::compute::error::InstanceError;
use crate::state::tasks::TaskEntry;

pub async fn list(State(api): State<ApiState>) -> Json<Vec<Task>> {
    Json(api.history.tasks().await)
}

pub async fn show(State(api): State<ApiState>, PathId(id): PathId) -> Result<Json<Task>, ErrorResponse> {
    let task = match api.instances.task_log.get(id) {
        Some(entry) => Some(entry.task),
        None => api.history.tasks().await.into_iter().find(|task| task.id == id),
    };
    task.map(Json).ok_or_else(|| not_found(id))
}

pub async fn delete(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    let entry = find(&api, id)?;
    if entry.task.state == TaskState::Running {
        cancel(&api, &entry).await?;
    } else {
        dismiss(&api, &entry).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

pub async fn retry(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    let TaskEntry {
        task, key, download, ..
    } = find(&api, id)?;
    let refusal = || {
        let reason = "only a failed, interrupted or cancelled download, replication, migration, backup, restore, \
            restore test, snapshot, import, rolling update, host replacement, quorum recovery or plan that has not been dismissed can be retried";
        wrong_state("retry", reason)
    };
    let subject = Uuid::parse_str(&key.subject).ok();
    match (task.kind, subject, task.target.destination) {
        _ if !task.can_retry => return Err(refusal()),
        (TaskKind::ImageDownload, ..) => {
            (api.downloads).request_download(&key.subject, &download.unwrap_or_default())?;
        }
        (TaskKind::Migration, Some(instance), Some(machine)) => {
            run_detached(&api, |replication| async move {
                replication.retry_migration(instance, machine).await
            })
            .await?;
        }
        (TaskKind::Replication, Some(instance), _) => {
            let settings = replication_settings(&api, instance).await?;
            run_detached(&api, |replication| async move {
                replication.enable_replication(instance, settings).await
            })
            .await?;
        }
        (TaskKind::Backup, Some(instance), _) => api.backups.retry_backup(instance).await?,
        (TaskKind::Restore, Some(instance), _) => api.backups.retry_restore(instance)?,
        (TaskKind::RestoreTest, Some(instance), _) => {
            let request = api::StartRestoreTest::default();
            api.backups.start_restore_test(instance, request).await?;
        }
        (TaskKind::OffsiteCopy, Some(job), _) => {
            (api.backups.retry_offsite_copy(job)).map_err(|error| error.to_api())?;
        }
        (TaskKind::Snapshot, Some(instance), _) => {
            run_write(&api, |instances| async move {
                instances.retry_scheduled_snapshot(instance).await
            })
            .await?;
        }
        (TaskKind::VmImport, Some(instance), _) => api.vm_imports.retry(instance).await?,
        (TaskKind::RollingUpdate, Some(update), _) => api.updates.retry(update)?,
        (TaskKind::HostReplacement | TaskKind::QuorumRecovery, ..) => api.replacements.retry(&key)?,
        (TaskKind::Plan, Some(plan), _) => {
            api.plan_executor.retry(plan)?;
            api.instances.task_log.dismiss(id);
        }
        _ => return Err(refusal()),
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn cancel(api: &ApiState, entry: &TaskEntry) -> Result<(), ErrorResponse> {
    let subject = &entry.key.subject;
    match (entry.task.kind, Uuid::parse_str(subject)) {
        (kind, _) if !entry.task.can_cancel => {
            let reason = match kind {
                TaskKind::Replication => "disable replication for the instance instead",
                TaskKind::DiskCopy => "delete the instance instead",
                _ => "it cannot be stopped safely at this point; wait for it to finish",
            };
            return Err(wrong_state("cancel", reason));
        }
        (TaskKind::ImageDownload | TaskKind::ImageUpload | TaskKind::ImageSave, _) => {
            api.downloads.cancel(subject);
        }
        (TaskKind::ImageCopy, _) => {
            api.downloads.cancel_copy(subject);
        }
        (TaskKind::Migration | TaskKind::PoolMove, Ok(instance)) => cancel_migration(api, instance).await?,
        (TaskKind::PoolArrival, Ok(arrival)) => {
            run_detached(api, |replication| async move {
                replication.abort_arrival(arrival).await
            })
            .await?;
        }
        (TaskKind::DiskMove, Ok(instance)) => {
            run_write(api, |instances| async move {
                instances.cancel_disk_move(instance).await
            })
            .await?;
        }
        (TaskKind::RollingUpdate, Ok(update)) => api.updates.cancel(update)?,
        (TaskKind::Plan, Ok(plan)) => api.plan_executor.cancel_or_delete(plan).await,
        _ => entry.cancel.cancel(),
    }
    Ok(())
}

/// Dismisses a task, and clears the failure that its download or instance still shows.
async fn dismiss(api: &ApiState, entry: &TaskEntry) -> Result<(), ErrorResponse> {
    let task = &entry.task;
    match (task.kind, task.target.instance) {
        _ if !task.needs_attention() => {}
        (TaskKind::ImageDownload | TaskKind::ImageUpload | TaskKind::ImageSave | TaskKind::ImageCopy, _) => {
            api.downloads.clear_failure(&entry.key.subject);
        }
        (TaskKind::Migration | TaskKind::PoolMove, Some(instance)) => {
            let record = api.instances.registry.get(instance).await;
            let migration = record.and_then(|record| record.intent.migration);
            if migration.is_some_and(|migration| !migration.is_active()) {
                cancel_migration(api, instance).await?;
            }
        }
        _ => {}
    }
    api.instances.task_log.dismiss(task.id);
    if task.kind == TaskKind::VmImport {
        api.vm_imports.prune().await;
    }
    Ok(())
}

async fn cancel_migration(api: &ApiState, instance: Uuid) -> Result<(), ErrorResponse> {
    let cancelled = run_detached(api, |replication| async move {
        replication.cancel_migration(instance).await
    });
    cancelled.await.map(drop)
}

async fn replication_settings(api: &ApiState, id: Uuid) -> Result<ReplicationConfig, ErrorResponse> {
    let record = api.instances.registry.get(id).await;
    let job = record.ok_or(InstanceError::NotFound { id })?.intent.replication;
    job.map(|job| job.settings)
        .ok_or_else(|| wrong_state("retry", "replication is disabled for the instance"))
}

fn find(api: &ApiState, id: Uuid) -> Result<TaskEntry, ErrorResponse> {
    api.instances.task_log.get(id).ok_or_else(|| not_found(id))
}

/// Returns the error for an unknown task ID.
pub(super) fn not_found(id: Uuid) -> ErrorResponse {
    let message = format!("task {id} not found; it may have expired");
    ApiError::new(ErrorCode::TaskNotFound, message)
        .with("id", id.to_string())
        .into()
}

fn wrong_state(action: &str, reason: &str) -> ErrorResponse {
    ApiError::new(
        ErrorCode::WrongState,
        format!("cannot {action} the task: {reason}"),
    )
    .with("action", action)
    .into()
}
