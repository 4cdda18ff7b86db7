//! Client methods for incidents and for the history of instances.

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::{HistoryTransfer, Incident, InstanceHistory};

impl Client {
    /// Lists the pool's incidents, newest first: `GET /v1/incidents`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent predates incidents.
    pub async fn incidents(
        &self,
        context: &RequestContext,
        only_open: bool,
    ) -> Result<Vec<Incident>, ClientError> {
        let path = format!("/v1/incidents?open={only_open}");
        self.call_json(context, get("list incidents", path, LIST_BYTES_MAX))
            .await
    }

    /// Lists a peer's incidents, or none if they have the digest `known`: `GET /v1/incident-log/{known}`.
    #[doc(hidden)]
    pub async fn changed_incidents(
        &self,
        context: &RequestContext,
        known: Uuid,
    ) -> Result<Vec<Incident>, ClientError> {
        let path = format!("/v1/incident-log/{known}");
        self.call_json(context, get("exchange incidents", path, LIST_BYTES_MAX))
            .await
    }

    /// Returns an instance's events and finished tasks: `GET /v1/instances/{id}/history`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent keeps no history.
    pub async fn instance_history(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<InstanceHistory, ClientError> {
        let path = format!("/v1/instances/{id}/history");
        self.call_json(context, get("get an instance's history", path, LIST_BYTES_MAX))
            .await
    }

    /// Adds to a peer's copy of an instance's history: `PUT /v1/histories/{id}`. Idempotent.
    #[doc(hidden)]
    pub async fn send_history(
        &self,
        context: &RequestContext,
        id: Uuid,
        transfer: &HistoryTransfer,
    ) -> Result<(), ClientError> {
        let path = format!("/v1/histories/{id}");
        let call = build_call("send an instance's history", Method::PUT, path, Some(transfer))?;
        self.http.call(context, call).await.map(drop)
    }
}
