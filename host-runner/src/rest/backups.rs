//! Backups of the machine's instances.

use std::sync::Arc;

use api::{
    ApiError, BackupPlace, Backups, BroughtBack, ErrorCode, FoundBackup, KeepBackups, KeptTemplates,
    RecoveryKey, RestoreRequest, strict,
};
use axum::extract::State;
use axum::http::StatusCode;

use super::Api;
use super::answer::Failure;
use super::contract::Answer;
use super::extract::{FileBytes, JsonBody};
use crate::apart::apart;
use crate::backups::{self, BackupError};

fn refused(error: &BackupError) -> Failure {
    error.to_api().into()
}

/// How the backups of the machine's instances stand.
#[utoipa::path(get, path = "/v1/backups", responses((status = 200, body = Backups)))]
pub async fn state(State(api): State<Api>) -> Answer<Backups> {
    Answer(api.backups.shown().await)
}

/// Has all instances with disks backed up to a folder, and the first backups made at once. The machine needs restic for that. Safe to repeat.
#[utoipa::path(
    put, path = "/v1/backups",
    request_body = KeepBackups,
    responses(
        (status = 200, body = Backups),
        (status = 409, body = ApiError, description = "Nothing can be kept there"),
        (status = 422, body = ApiError, description = "A number or the folder breaks its rule"),
    )
)]
pub async fn keep(
    State(api): State<Api>,
    JsonBody(keep): JsonBody<KeepBackups>,
) -> Result<Answer<Backups>, Failure> {
    let backups = Arc::clone(&api.backups);
    let kept = api.tasks.spawn(async move { backups.keep(keep).await }).await;
    let kept = kept.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    kept.map_err(|error| refused(&error))?;
    Ok(Answer(api.backups.shown().await))
}

/// Has none made any more. Those that there are stay.
#[utoipa::path(delete, path = "/v1/backups", responses((status = 200, body = Backups)))]
pub async fn end(State(api): State<Api>) -> Result<Answer<Backups>, Failure> {
    api.backups.end().map_err(|error| refused(&error))?;
    Ok(Answer(api.backups.shown().await))
}

/// Has one made of each instance now.
#[utoipa::path(
    post, path = "/v1/backups/run",
    responses(
        (status = 202, body = Backups),
        (status = 409, body = ApiError, description = "Every instance to back up is migrating"),
    )
)]
pub async fn run(State(api): State<Api>) -> Result<(StatusCode, Answer<Backups>), Failure> {
    api.backups.run().await.map_err(|error| refused(&error))?;
    Ok((StatusCode::ACCEPTED, Answer(api.backups.shown().await)))
}

/// Starts a check of all data in the repository, and a repair if it is damaged. `check` in `GET /v1/backups` has the result.
#[utoipa::path(
    post, path = "/v1/backups/check",
    responses(
        (status = 202, body = Backups),
        (status = 409, body = ApiError, description = "Backups are disabled"),
    )
)]
pub async fn check(State(api): State<Api>) -> Result<(StatusCode, Answer<Backups>), Failure> {
    api.backups.request_check().map_err(|error| refused(&error))?;
    Ok((StatusCode::ACCEPTED, Answer(api.backups.shown().await)))
}

/// Starts removing the backups that a check found damaged. Old backups are not pruned while damaged ones exist.
#[utoipa::path(
    delete, path = "/v1/backups/damaged",
    responses(
        (status = 202, body = Backups),
        (status = 409, body = ApiError, description = "Backups are disabled"),
    )
)]
pub async fn remove_damaged(State(api): State<Api>) -> Result<(StatusCode, Answer<Backups>), Failure> {
    api.backups
        .request_removal_of_damaged()
        .map_err(|error| refused(&error))?;
    Ok((StatusCode::ACCEPTED, Answer(api.backups.shown().await)))
}

/// Makes a recovery key. The machine does not keep it: who loses the private half cannot open the backups without the machines that made them.
#[utoipa::path(post, path = "/v1/backups/key", responses((status = 200, body = RecoveryKey)))]
pub async fn key(State(_): State<Api>) -> Answer<RecoveryKey> {
    Answer(backups::Backups::new_key())
}

/// The backups that there are, the newest first: this machine's own, or all in a folder that a recovery key opens.
#[utoipa::path(
    post, path = "/v1/backups/find",
    request_body = BackupPlace,
    responses(
        (status = 200, body = [FoundBackup]),
        (status = 409, body = ApiError, description = "There are none, or the key does not open them"),
    )
)]
pub async fn find(
    State(api): State<Api>,
    JsonBody(place): JsonBody<BackupPlace>,
) -> Result<Answer<Vec<FoundBackup>>, Failure> {
    let found = api.backups.find(&place).await;
    found.map(Answer).map_err(|error| refused(&error))
}

/// Brings an instance back from a backup and starts it: as a new one, or in the place of the one that there is, which stays under another name.
#[utoipa::path(
    post, path = "/v1/backups/restore",
    request_body = RestoreRequest,
    responses(
        (status = 202, body = Backups),
        (status = 409, body = ApiError, description = "Another restore is running, or the storage cannot be used"),
    )
)]
pub async fn restore(
    State(api): State<Api>,
    JsonBody(order): JsonBody<RestoreRequest>,
) -> Result<(StatusCode, Answer<Backups>), Failure> {
    api.backups
        .restore(order)
        .await
        .map_err(|error| refused(&error))?;
    Ok((StatusCode::ACCEPTED, Answer(api.backups.shown().await)))
}

/// Brings back what did not come back the last time. It can be asked for again for a day.
#[utoipa::path(
    post, path = "/v1/backups/restore/again",
    responses(
        (status = 202, body = Backups),
        (status = 409, body = ApiError, description = "There is nothing of the kind"),
    )
)]
pub async fn restore_again(State(api): State<Api>) -> Result<(StatusCode, Answer<Backups>), Failure> {
    api.backups.restore_again().map_err(|error| refused(&error))?;
    Ok((StatusCode::ACCEPTED, Answer(api.backups.shown().await)))
}

/// Brings all instances back that are in a place and not in the pool, as they were last, one after the other. A machine that is in no pool with others takes up theirs, as
/// it was: its name, its addresses, and where its machines stood. For the time after all of them are lost; of two machines that run one instance, both answer to its address.
#[utoipa::path(
    post, path = "/v1/backups/restore/all",
    request_body = BackupPlace,
    responses(
        (status = 202, body = BroughtBack),
        (status = 409, body = ApiError, description = "There are none, the key does not open them, or others are being brought back"),
    )
)]
pub async fn restore_all(
    State(api): State<Api>,
    JsonBody(place): JsonBody<BackupPlace>,
) -> Result<(StatusCode, Answer<BroughtBack>), Failure> {
    let brought = api.backups.restore_all(&place).await;
    Ok((
        StatusCode::ACCEPTED,
        Answer(brought.map_err(|error| refused(&error))?),
    ))
}

/// Keeps the templates of a desktop, which has them in its own memory alone, beside the backups: whoever restores them has the templates, too. Safe to repeat.
#[utoipa::path(
    put, path = "/v1/backups/templates",
    request_body = KeptTemplates,
    responses(
        (status = 204, description = "They are kept"),
        (status = 422, body = ApiError, description = "They are too many"),
    )
)]
pub async fn keep_templates(State(api): State<Api>, body: FileBytes) -> Result<StatusCode, Failure> {
    let malformed = |reason: String| ApiError::new(ErrorCode::MalformedRequest, reason);
    let told: KeptTemplates = strict::from_slice(&body.0).map_err(|error| malformed(error.reason))?;
    let backups = Arc::clone(&api.backups);
    let kept = apart(move || backups.take_templates(told)).await;
    let kept = kept.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    kept.map_err(|error| refused(&error))?;
    Ok(StatusCode::NO_CONTENT)
}
