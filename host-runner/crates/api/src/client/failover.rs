//! Client methods that enable and disable high availability (HA).

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, RequestContext, build_call};
use crate::{ClusterConfig, EnableHa};

impl Client {
    /// Enables high availability (HA), so that the pool automatically restarts instances on another host when
    /// theirs fails: `PUT /v1/failover`. The given hosts run the cluster store (etcd). Idempotent.
    ///
    /// # Errors
    /// Fails with [`LinkFailed`](crate::ErrorCode::LinkFailed) if one of the hosts is not on the cluster
    /// network.
    pub async fn enable_ha(
        &self,
        context: &RequestContext,
        hosts: Vec<Uuid>,
    ) -> Result<ClusterConfig, ClientError> {
        let body = EnableHa { machines: hosts };
        let path = "/v1/failover".to_owned();
        let call = build_call("enable high availability", Method::PUT, path, Some(&body))?;
        self.call_json(context, call).await
    }

    /// Disables high availability: `DELETE /v1/failover`. Instances keep running.
    pub async fn disable_ha(&self, context: &RequestContext) -> Result<ClusterConfig, ClientError> {
        let path = "/v1/failover".to_owned();
        let call = build_call("disable high availability", Method::DELETE, path, None::<&()>)?;
        self.call_json(context, call).await
    }
}
