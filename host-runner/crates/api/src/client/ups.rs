//! Client methods for UPS monitoring.

use hyper::Method;

use super::{Client, ClientError, ITEM_BYTES_MAX, RequestContext, build_call, get};
use crate::{SetUps, UpsStatus};

const UPS_PATH: &str = "/v1/ups";

impl Client {
    /// Returns the settings and the latest reading of the host's UPS: `GET /v1/ups`.
    pub async fn ups(&self, context: &RequestContext) -> Result<UpsStatus, ClientError> {
        self.call_json(
            context,
            get("get the UPS status", UPS_PATH.into(), ITEM_BYTES_MAX),
        )
        .await
    }

    /// Makes the host monitor a UPS: `PUT /v1/ups`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`UpsFailed`](crate::ErrorCode::UpsFailed) if the UPS cannot be read, or if its current state
    /// would shut the host down.
    pub async fn set_ups(
        &self,
        context: &RequestContext,
        request: &SetUps,
    ) -> Result<UpsStatus, ClientError> {
        let call = build_call("set the UPS", Method::PUT, UPS_PATH.into(), Some(request))?;
        self.call_json(context, call).await
    }

    /// Stops monitoring the UPS: `DELETE /v1/ups`. Idempotent.
    pub async fn disable_ups(&self, context: &RequestContext) -> Result<(), ClientError> {
        let call = build_call(
            "disable UPS monitoring",
            Method::DELETE,
            UPS_PATH.into(),
            None::<&()>,
        )?;
        self.http.call(context, call).await.map(drop)
    }
}
