//! Client methods for API tokens, pool automation settings, and forwarding requests between hosts.

use bytes::Bytes;
use hyper::Method;
use hyper::header::{HeaderName, HeaderValue};
use uuid::Uuid;

use super::http::ApiCall;
use super::{
    CONSOLE_TIMEOUT, CREATE_TIMEOUT, Client, ClientError, GuestStream, ITEM_BYTES_MAX, LIST_BYTES_MAX,
    RequestContext, build_call, get,
};
use crate::{ClusterConfig, CreateToken, CreatedToken, PoolToken, SetPoolAutomation};

/// A client's request that one host forwards to another.
#[derive(Debug, Clone)]
pub struct ForwardedRequest {
    /// The HTTP method.
    pub method: Method,
    /// The path, including the query string.
    pub path: String,
    /// The JSON body; empty if there is none.
    pub body: Bytes,
    /// Additional request headers.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl Client {
    /// Lists the pool's unrevoked API tokens: `GET /v1/tokens`.
    pub async fn tokens(&self, context: &RequestContext) -> Result<Vec<PoolToken>, ClientError> {
        let call = get("list tokens", "/v1/tokens".into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Creates an API token: `POST /v1/tokens`. Only this response contains the token's secret.
    ///
    /// # Errors
    /// Fails if the request is invalid.
    pub async fn create_token(
        &self,
        context: &RequestContext,
        request: &CreateToken,
    ) -> Result<CreatedToken, ClientError> {
        let call = build_call("create a token", Method::POST, "/v1/tokens".into(), Some(request))?;
        self.call_json(context, call).await
    }

    /// Revokes an API token: `DELETE /v1/tokens/{id}`.
    pub async fn revoke_token(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let call = build_call(
            "revoke a token",
            Method::DELETE,
            format!("/v1/tokens/{id}"),
            None::<&()>,
        )?;
        self.http.call(context, call).await.map(drop)
    }

    /// Configures the pool's automatic rebalancing, power saving and virtual IP: `PUT /v1/upkeep`.
    pub async fn set_pool_automation(
        &self,
        context: &RequestContext,
        settings: &SetPoolAutomation,
    ) -> Result<ClusterConfig, ClientError> {
        let path = "/v1/upkeep".to_owned();
        let call = build_call("configure pool automation", Method::PUT, path, Some(&settings))?;
        self.call_json(context, call).await
    }

    /// Forwards a request and returns the response's status and body, even for an error status.
    ///
    /// # Errors
    /// Fails if no response is received.
    pub async fn forward(
        &self,
        context: &RequestContext,
        request: ForwardedRequest,
    ) -> Result<(u16, Bytes), ClientError> {
        let call = ApiCall {
            method: request.method,
            body: request.body,
            headers: request.headers,
            timeout: CREATE_TIMEOUT,
            ..get("forward a request", request.path, LIST_BYTES_MAX)
        };
        self.http.call_raw(context, call).await
    }

    /// Forwards a request to upgrade to another protocol, such as
    /// [`CONSOLE_PROTOCOL`](crate::CONSOLE_PROTOCOL).
    ///
    /// # Errors
    /// Fails if the agent rejects the upgrade or is unreachable.
    pub async fn forward_upgrade(
        &self,
        context: &RequestContext,
        request: ForwardedRequest,
        protocol: &'static str,
    ) -> Result<GuestStream, ClientError> {
        let call = ApiCall {
            headers: request.headers,
            timeout: CONSOLE_TIMEOUT,
            ..get("connect to a guest", request.path, ITEM_BYTES_MAX)
        };
        self.http.upgrade(context, call, protocol).await
    }
}
