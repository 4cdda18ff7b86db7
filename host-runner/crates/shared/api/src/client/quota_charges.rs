//! Reads what a peer contributes to the users' usage.

use hyper::header::{HeaderName, HeaderValue};

use super::call::ApiCall;
use super::{Client, ClientError, RequestContext};
use crate::{CHARGED_GROUP_HEADER, HostCharges, operations};

impl Client {
    /// Returns a peer's charges, or at least those of `group`: `GET /v1/quota-charges`.
    ///
    /// # Errors
    /// Fails if the peer does not respond.
    pub async fn quota_charges(
        &self,
        context: &RequestContext,
        group: Option<&str>,
    ) -> Result<HostCharges, ClientError> {
        let mut call = ApiCall::new(&operations::GET_QUOTA_CHARGES, "read quota charges", &[]);
        if let Some(group) = group.and_then(|group| HeaderValue::from_str(group).ok()) {
            call.headers
                .push((HeaderName::from_static(CHARGED_GROUP_HEADER), group));
        }
        self.call_json(context, call).await
    }
}
