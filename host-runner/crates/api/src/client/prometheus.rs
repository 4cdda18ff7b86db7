//! Client methods for the Prometheus metrics and their TCP listener.

use std::net::SocketAddr;

use hyper::Method;

use super::{Client, ClientError, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::{EnableMetricsListener, MetricsListenerStatus};

const LISTENER_PATH: &str = "/v1/metrics-listener";

impl Client {
    /// Returns the host's current metrics in Prometheus's text format: `GET /metrics`.
    pub async fn prometheus_metrics(&self, context: &RequestContext) -> Result<String, ClientError> {
        let call = get("scrape the metrics", "/metrics".into(), LIST_BYTES_MAX);
        let body = self.http.call(context, call).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Returns the status of the metrics listener: `GET /v1/metrics-listener`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent predates the listener.
    pub async fn metrics_listener(
        &self,
        context: &RequestContext,
    ) -> Result<MetricsListenerStatus, ClientError> {
        let call = get("get the metrics listener", LISTENER_PATH.into(), ITEM_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Enables the metrics listener, or changes its address: `PUT /v1/metrics-listener`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`PortTaken`](crate::ErrorCode::PortTaken) if the port is in use, or with
    /// [`OutOfRange`](crate::ErrorCode::OutOfRange) if the host cannot listen on the address.
    pub async fn enable_metrics_listener(
        &self,
        context: &RequestContext,
        address: SocketAddr,
    ) -> Result<MetricsListenerStatus, ClientError> {
        let call = build_call(
            "enable the metrics listener",
            Method::PUT,
            LISTENER_PATH.into(),
            Some(&EnableMetricsListener { address }),
        )?;
        self.call_json(context, call).await
    }

    /// Disables the metrics listener: `DELETE /v1/metrics-listener`. Idempotent.
    pub async fn disable_metrics_listener(
        &self,
        context: &RequestContext,
    ) -> Result<MetricsListenerStatus, ClientError> {
        let call = build_call(
            "disable the metrics listener",
            Method::DELETE,
            LISTENER_PATH.into(),
            None::<&()>,
        )?;
        self.call_json(context, call).await
    }
}
