//! Client methods for rolling updates and for a host's update operations.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use uuid::Uuid;

use super::http::ApiCall;
use super::{Client, ClientError, ITEM_BYTES_MAX, RequestContext, build_call, get};
use crate::{
    AgentPackageFormat, HostUpdateStatus, RollingUpdate, RollingUpdateOptions, StartUpdateOperation,
    UpdatePreview,
};

const HOST_UPDATE_PATH: &str = "/v1/host/update";
/// For calls in which the agent asks every host of the pool; longer than the agent's own timeout.
pub(super) const SURVEY_TIMEOUT: Duration = Duration::from_secs(35);
/// Covers building the package and sending it over a slow link.
const PACKAGE_TIMEOUT: Duration = Duration::from_secs(900);
const PACKAGE_BYTES_MAX: usize = 256 * 1024 * 1024;

impl Client {
    /// Returns what a rolling update would do, and changes nothing: `POST /v1/rolling-updates/preview`.
    pub async fn preview_rolling_update(
        &self,
        context: &RequestContext,
        options: &RollingUpdateOptions,
    ) -> Result<UpdatePreview, ClientError> {
        let path = "/v1/rolling-updates/preview".to_owned();
        let call = ApiCall {
            timeout: SURVEY_TIMEOUT,
            ..build_call("preview a rolling update", Method::POST, path, Some(options))?
        };
        self.call_json(context, call).await
    }

    /// Starts a rolling update that this host coordinates: `PUT /v1/rolling-updates/{id}`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`UpdateFailed`](crate::ErrorCode::UpdateFailed) if the preview has an obstacle.
    pub async fn start_rolling_update(
        &self,
        context: &RequestContext,
        id: Uuid,
        options: &RollingUpdateOptions,
    ) -> Result<RollingUpdate, ClientError> {
        let path = format!("/v1/rolling-updates/{id}");
        let call = ApiCall {
            timeout: SURVEY_TIMEOUT,
            ..build_call("start a rolling update", Method::PUT, path, Some(options))?
        };
        self.call_json(context, call).await
    }

    /// Lists the latest rolling update that this host has coordinated, if any: `GET /v1/rolling-updates`.
    pub async fn rolling_updates(&self, context: &RequestContext) -> Result<Vec<RollingUpdate>, ClientError> {
        let path = "/v1/rolling-updates".to_owned();
        self.call_json(context, get("list rolling updates", path, ITEM_BYTES_MAX))
            .await
    }

    /// Returns what the host can update, and its latest operation: `GET /v1/host/update`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent predates rolling updates.
    pub async fn host_update_status(
        &self,
        context: &RequestContext,
    ) -> Result<HostUpdateStatus, ClientError> {
        let call = get("get the update status", HOST_UPDATE_PATH.into(), ITEM_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Starts an update operation on the host: `PUT /v1/host/update`. Repeating the request restarts an
    /// interrupted operation, and otherwise changes nothing.
    pub async fn start_update_operation(
        &self,
        context: &RequestContext,
        request: &StartUpdateOperation,
    ) -> Result<HostUpdateStatus, ClientError> {
        let path = HOST_UPDATE_PATH.to_owned();
        let call = build_call("start an update operation", Method::PUT, path, Some(request))?;
        self.call_json(context, call).await
    }

    /// Fetches a peer's installed agent as a package: `GET /v1/agent-packages/{format}`.
    pub async fn agent_package(
        &self,
        context: &RequestContext,
        format: AgentPackageFormat,
    ) -> Result<Bytes, ClientError> {
        let format = match format {
            AgentPackageFormat::Deb => "deb",
            AgentPackageFormat::Archive => "archive",
            AgentPackageFormat::Unknown => "unknown",
        };
        let path = format!("/v1/agent-packages/{format}");
        let call = ApiCall {
            timeout: PACKAGE_TIMEOUT,
            ..get("fetch the agent package", path, PACKAGE_BYTES_MAX)
        };
        self.http.call(context, call).await
    }
}
