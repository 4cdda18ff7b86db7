//! Endpoints for labs, and for the students' copies of them.

use api::{AssignLab, CaptureLab, ClassLab, Lab, LabAction, LabCapacity, LabFile, StudentLab, WithdrawLab};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, PathText};

pub async fn list(State(api): State<ApiState>) -> Json<Vec<Lab>> {
    Json(api.labs.list())
}

pub async fn save(
    State(api): State<ApiState>,
    JsonBody(file): JsonBody<LabFile>,
) -> Result<Json<Lab>, ErrorResponse> {
    Ok(Json(api.labs.save(&file).await?))
}

pub async fn file(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<Json<LabFile>, ErrorResponse> {
    Ok(Json(api.labs.file(&name)?))
}

pub async fn delete(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<StatusCode, ErrorResponse> {
    api.labs.delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn capture(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(request): JsonBody<CaptureLab>,
) -> Result<Json<Lab>, ErrorResponse> {
    Ok(Json(Box::pin(api.labs.capture(&name, &request)).await?))
}

pub async fn capacity(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(request): JsonBody<AssignLab>,
) -> Result<Json<LabCapacity>, ErrorResponse> {
    Ok(Json(api.labs.capacity(&name, &request).await?))
}

pub async fn assign(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(request): JsonBody<AssignLab>,
) -> Result<StatusCode, ErrorResponse> {
    api.labs.assign(&name, &request).await?;
    Ok(StatusCode::ACCEPTED)
}

pub async fn withdraw(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(request): JsonBody<WithdrawLab>,
) -> Result<StatusCode, ErrorResponse> {
    api.labs.withdraw(&name, &request.class).await?;
    Ok(StatusCode::ACCEPTED)
}

pub async fn class_labs(State(api): State<ApiState>) -> Json<Vec<ClassLab>> {
    Json(api.labs.class_labs().await)
}

pub async fn student_lab(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<Option<StudentLab>>, ErrorResponse> {
    Ok(Json(api.labs.student_lab(id).await?))
}

pub async fn act(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(action): JsonBody<LabAction>,
) -> Result<StatusCode, ErrorResponse> {
    api.labs.act(id, action).await?;
    Ok(StatusCode::ACCEPTED)
}

pub async fn run_script(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(script): JsonBody<String>,
) -> Result<Json<String>, ErrorResponse> {
    Ok(Json(api.labs.run_script(id, &script).await?))
}
