//! Endpoints for the notification target, which receives the host's alerts even if the desktop app is closed.

use api::NotificationTarget;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::JsonBody;

pub async fn target(State(api): State<ApiState>) -> JsonResponse<NotificationTarget> {
    JsonResponse(api.notifier.target())
}

pub async fn set_target(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<NotificationTarget>,
) -> Result<JsonResponse<NotificationTarget>, ErrorResponse> {
    api.notifier
        .set_target(&request)
        .map_err(|error| ErrorResponse::from(error.to_api()))?;
    api.publish_notification_status();
    Ok(JsonResponse(api.notifier.target()))
}

pub async fn test(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    let sent = api
        .notifier
        .send_test(&api.instances.admission.facts.current().hostname)
        .await;
    api.publish_notification_status();
    sent.map_err(|error| ErrorResponse::from(error.to_api()))?;
    Ok(StatusCode::NO_CONTENT)
}

impl ApiState {
    /// Publishes the current notification status in the host information.
    pub(super) fn publish_notification_status(&self) {
        let host_info = &self.instances.admission.facts;
        host_info.set_notifications(self.notifier.status());
    }
}
