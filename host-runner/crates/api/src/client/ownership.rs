//! Client methods with which agents exchange instance ownership claims over the cluster network.

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::{OwnershipClaim, OwnershipReport};

const OWNERSHIP_PATH: &str = "/v1/ownership";

impl Client {
    /// Lists the ownership claims that a peer has recorded: `GET /v1/ownership`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent predates ownership
    /// claims.
    pub async fn ownership_claims(
        &self,
        context: &RequestContext,
    ) -> Result<Vec<OwnershipClaim>, ClientError> {
        let call = get("list ownership claims", OWNERSHIP_PATH.into(), LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Sends ownership claims to a peer: `POST /v1/ownership`. Idempotent.
    ///
    /// # Errors
    /// See [`ownership_claims`](Self::ownership_claims).
    pub async fn announce_claims(
        &self,
        context: &RequestContext,
        claims: &[OwnershipClaim],
    ) -> Result<(), ClientError> {
        let call = build_call(
            "announce ownership",
            Method::POST,
            OWNERSHIP_PATH.into(),
            Some(&claims),
        )?;
        self.http.call(context, call).await.map(drop)
    }

    /// Returns a peer's view of an instance's ownership: `GET /v1/ownership/{id}`.
    ///
    /// # Errors
    /// See [`ownership_claims`](Self::ownership_claims).
    pub async fn ownership_report(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<OwnershipReport, ClientError> {
        let call = get(
            "check ownership",
            format!("{OWNERSHIP_PATH}/{instance}"),
            ITEM_BYTES_MAX,
        );
        self.call_json(context, call).await
    }
}
