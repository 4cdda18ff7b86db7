//! Client methods for the metrics history.

use uuid::Uuid;

use super::{Client, ClientError, ITEM_BYTES_MAX, RequestContext, get};
use crate::{MetricsHistory, MetricsRange};

impl Client {
    /// Returns the host's recorded resource usage: `GET /v1/metrics`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent does not record metrics.
    pub async fn host_metrics(
        &self,
        context: &RequestContext,
        range: MetricsRange,
    ) -> Result<MetricsHistory, ClientError> {
        let path = format!("/v1/metrics?range={}", range.as_str());
        self.call_json(context, get("get the host's metrics", path, ITEM_BYTES_MAX))
            .await
    }

    /// Returns an instance's recorded resource usage: `GET /v1/instances/{id}/metrics`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent does not record metrics.
    pub async fn instance_metrics(
        &self,
        context: &RequestContext,
        id: Uuid,
        range: MetricsRange,
    ) -> Result<MetricsHistory, ClientError> {
        let path = format!("/v1/instances/{id}/metrics?range={}", range.as_str());
        self.call_json(context, get("get an instance's metrics", path, ITEM_BYTES_MAX))
            .await
    }
}
