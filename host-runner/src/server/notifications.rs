//! Endpoints for the notification settings. The hosts send their alerts even if the desktop app is closed.

use api::{MailServer, NotificationSettings, NotificationTarget, SetHeartbeatUrl, SetPoolNotificationTarget};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};

pub async fn target(State(api): State<ApiState>) -> Json<NotificationTarget> {
    Json(api.pool_notifier.settings().default_target())
}

pub async fn set_target(
    State(api): State<ApiState>,
    changes: Changes<NotificationTarget>,
) -> Result<Json<NotificationTarget>, ErrorResponse> {
    let request = changes.apply_to(Some(api.pool_notifier.settings().default_target()))?;

    api.pool_notifier.set_default_target(&request).await?;
    api.publish_notification_status();
    Ok(Json(api.pool_notifier.settings().default_target()))
}

pub async fn settings(State(api): State<ApiState>) -> Json<NotificationSettings> {
    Json(api.pool_notifier.settings().redacted())
}

pub async fn set_pool_target(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<SetPoolNotificationTarget>,
) -> Result<StatusCode, ErrorResponse> {
    let targets = api.pool_notifier.settings().redacted().targets;
    let stored = targets.into_iter().find(|target| target.id == id);
    let request = changes.apply_to(stored.map(|target| SetPoolNotificationTarget {
        address: None,
        min_severity: target.min_severity,
    }))?;

    api.pool_notifier.set_target(id, request).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn remove_pool_target(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<StatusCode, ErrorResponse> {
    api.pool_notifier.remove_target(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn set_mail_server(
    State(api): State<ApiState>,
    changes: Changes<MailServer>,
) -> Result<StatusCode, ErrorResponse> {
    let server = changes.apply_to(api.pool_notifier.settings().redacted().mail_server)?;

    api.pool_notifier.set_mail_server(Some(server)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn remove_mail_server(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.pool_notifier.set_mail_server(None).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn set_heartbeat_url(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<SetHeartbeatUrl>,
) -> Result<StatusCode, ErrorResponse> {
    api.pool_notifier.set_heartbeat_url(Some(&request.url)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn remove_heartbeat_url(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.pool_notifier.set_heartbeat_url(None).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn test(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    let sent = api.pool_notifier.send_test().await;
    api.publish_notification_status();
    sent?;
    Ok(StatusCode::NO_CONTENT)
}

impl ApiState {
    /// Publishes the current notification status in the host information.
    fn publish_notification_status(&self) {
        let host_info = &self.instances.admission.facts;
        host_info.set_notifications(self.notifier.status());
    }
}
