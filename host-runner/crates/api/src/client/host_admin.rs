//! Client methods for host administration: notifications, the agent log and power control.

use std::time::Duration;

use hyper::Method;

use super::http::ApiCall;
use super::{Client, ClientError, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::{LogLine, NotificationTarget, PowerAction, SetHostPower};

const NOTIFICATIONS_PATH: &str = "/v1/notifications";
/// For calls in which the agent waits on an external service; longer than the agent's own timeout.
const EXTERNAL_CALL_TIMEOUT: Duration = Duration::from_secs(35);

impl Client {
    /// Returns the full address to which the host sends notifications: `GET /v1/notifications`.
    pub async fn notification_target(
        &self,
        context: &RequestContext,
    ) -> Result<NotificationTarget, ClientError> {
        let call = get(
            "get the notification target",
            NOTIFICATIONS_PATH.into(),
            ITEM_BYTES_MAX,
        );
        self.call_json(context, call).await
    }

    /// Sets or clears the notification target: `PUT /v1/notifications`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`OutOfRange`](crate::ErrorCode::OutOfRange) if the address is invalid, or with
    /// [`StaleGeneration`](crate::ErrorCode::StaleGeneration) if the host has a newer one.
    pub async fn set_notification_target(
        &self,
        context: &RequestContext,
        target: &NotificationTarget,
    ) -> Result<NotificationTarget, ClientError> {
        let call = build_call(
            "set the notification target",
            Method::PUT,
            NOTIFICATIONS_PATH.into(),
            Some(target),
        )?;
        self.call_json(context, call).await
    }

    /// Sends a test notification: `POST /v1/notifications/test`.
    ///
    /// # Errors
    /// Fails with [`NotificationFailed`](crate::ErrorCode::NotificationFailed) if it cannot be delivered.
    pub async fn test_notifications(&self, context: &RequestContext) -> Result<(), ClientError> {
        let path = format!("{NOTIFICATIONS_PATH}/test");
        let call = ApiCall {
            timeout: EXTERNAL_CALL_TIMEOUT,
            ..build_call("send a test notification", Method::POST, path, None::<&()>)?
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Returns the agent's recent log lines numbered above `after`, oldest first: `GET /v1/log`.
    pub async fn log(&self, context: &RequestContext, after: u32) -> Result<Vec<LogLine>, ClientError> {
        let path = format!("/v1/log?after={after}");
        self.call_json(context, get("read the agent log", path, LIST_BYTES_MAX))
            .await
    }

    /// Suspends a peer, unless an instance is meant to run on it: `POST /v1/host/sleep`.
    ///
    /// # Errors
    /// Fails if the peer is in use or cannot be suspended.
    pub async fn sleep_if_unused(&self, context: &RequestContext) -> Result<(), ClientError> {
        let call = ApiCall {
            timeout: EXTERNAL_CALL_TIMEOUT,
            ..build_call(
                "suspend the host",
                Method::POST,
                "/v1/host/sleep".into(),
                None::<&()>,
            )?
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Powers off, suspends or reboots the host: `POST /v1/host/power`. The connection may close before the
    /// response arrives.
    ///
    /// # Errors
    /// Fails with [`PowerFailed`](crate::ErrorCode::PowerFailed) if the host cannot perform the action.
    pub async fn set_host_power(
        &self,
        context: &RequestContext,
        action: PowerAction,
    ) -> Result<(), ClientError> {
        let body = SetHostPower { action };
        let call = ApiCall {
            timeout: EXTERNAL_CALL_TIMEOUT,
            ..build_call(
                "change the host's power state",
                Method::POST,
                "/v1/host/power".into(),
                Some(&body),
            )?
        };
        self.http.call(context, call).await.map(drop)
    }
}
