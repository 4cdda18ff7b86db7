//! Client methods for pool (cluster) membership, the cluster network and the ingress gateway.

use std::time::Duration;

use hyper::Method;
use uuid::Uuid;

use super::http::ApiCall;
use super::{
    Client, ClientError, ITEM_BYTES_MAX, LIST_BYTES_MAX, RequestContext, build_call, get, percent_encode,
};
use crate::{
    ClockReading, ClusterConfig, EnterPool, IngressConfig, IngressStatus, JoinClusterNetwork, JoinPool,
    NewMember, PeerAnnouncement, TombstoneSet,
};

/// Longer than the agent holds a long poll for instance changes.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the agent's own time limit. It may install WireGuard, or wait for other hosts.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(35);

impl Client {
    /// Returns the host's cluster configuration: `GET /v1/pool`.
    pub async fn pool(&self, context: &RequestContext) -> Result<ClusterConfig, ClientError> {
        self.call_json(
            context,
            get("get the cluster configuration", "/v1/pool".into(), LIST_BYTES_MAX),
        )
        .await
    }

    /// Sends the host an updated cluster configuration, or joins it to another pool: `PUT /v1/pool`. Returns
    /// the resulting configuration. Idempotent.
    ///
    /// # Errors
    /// Fails with [`ConflictingSpec`](crate::ErrorCode::ConflictingSpec) if the host belongs to a different
    /// pool that has other members.
    pub async fn join_pool(
        &self,
        context: &RequestContext,
        pool: ClusterConfig,
    ) -> Result<ClusterConfig, ClientError> {
        let body = JoinPool { pool };
        let call = build_call(
            "update the cluster configuration",
            Method::PUT,
            "/v1/pool".into(),
            Some(&body),
        )?;
        self.call_json(context, call).await
    }

    /// Joins the host to a pool and its cluster network: `POST /v1/pool/join`. Pass the result to
    /// [`add_pool_member`](Self::add_member) on a member of that pool. Idempotent.
    ///
    /// # Errors
    /// Fails with [`ConflictingSpec`](crate::ErrorCode::ConflictingSpec) if the host belongs to a different
    /// pool that has other members, and with [`LinkFailed`](crate::ErrorCode::LinkFailed) if it cannot join the
    /// cluster network.
    pub async fn enter_pool(
        &self,
        context: &RequestContext,
        request: &EnterPool,
    ) -> Result<NewMember, ClientError> {
        let call = ApiCall {
            timeout: MEMBERSHIP_TIMEOUT,
            ..build_call("join a pool", Method::POST, "/v1/pool/join".into(), Some(request))?
        };
        self.call_json(context, call).await
    }

    /// Admits a host that has [joined](Self::enter_pool) the pool: `PUT /v1/pool/members/{id}`. Returns the resulting
    /// cluster configuration. Idempotent.
    pub async fn add_pool_member(
        &self,
        context: &RequestContext,
        new: &NewMember,
    ) -> Result<ClusterConfig, ClientError> {
        let path = format!("/v1/pool/members/{}", new.member.machine);
        self.call_json(context, build_call("add a host", Method::PUT, path, Some(new))?)
            .await
    }

    /// Removes a host from the pool: `DELETE /v1/pool/members/{id}`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the pool depends on the host, or if the host is
    /// unreachable and `force` is not set.
    pub async fn remove_pool_member(
        &self,
        context: &RequestContext,
        host: Uuid,
        force: bool,
    ) -> Result<(), ClientError> {
        let path = format!("/v1/pool/members/{host}?force={force}");
        let call = ApiCall {
            timeout: MEMBERSHIP_TIMEOUT,
            ..build_call("remove a host", Method::DELETE, path, None::<&()>)?
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Joins the host to its pool's cluster network: `PUT /v1/link`. Returns the resulting cluster
    /// configuration, which the caller must send to the other hosts. Idempotent.
    ///
    /// # Errors
    /// Fails with [`LinkFailed`](crate::ErrorCode::LinkFailed) if the host lacks a prerequisite.
    pub async fn join_cluster_network(
        &self,
        context: &RequestContext,
        request: &JoinClusterNetwork,
    ) -> Result<ClusterConfig, ClientError> {
        let call = build_call(
            "join the cluster network",
            Method::PUT,
            "/v1/link".into(),
            Some(request),
        )?;
        self.call_json(context, call).await
    }

    /// Removes the host from the cluster network: `DELETE /v1/link`. Returns the resulting cluster
    /// configuration. Idempotent.
    pub async fn leave_cluster_network(
        &self,
        context: &RequestContext,
    ) -> Result<ClusterConfig, ClientError> {
        let call = build_call(
            "leave the cluster network",
            Method::DELETE,
            "/v1/link".into(),
            None::<&()>,
        )?;
        self.call_json(context, call).await
    }

    /// Makes the host an Internet ingress gateway for a pool of which it is not a member: `PUT /v1/door`.
    /// Idempotent.
    ///
    /// # Errors
    /// Fails if the host has instances, is on a cluster network or lacks a prerequisite.
    pub async fn enable_ingress_gateway(
        &self,
        context: &RequestContext,
        gateway: &IngressConfig,
    ) -> Result<IngressStatus, ClientError> {
        let call = build_call(
            "enable the ingress gateway",
            Method::PUT,
            "/v1/door".into(),
            Some(gateway),
        )?;
        self.call_json(context, call).await
    }

    /// Disables the host's ingress gateway: `DELETE /v1/door`. Idempotent.
    pub async fn disable_ingress_gateway(&self, context: &RequestContext) -> Result<(), ClientError> {
        let call = build_call(
            "disable the ingress gateway",
            Method::DELETE,
            "/v1/door".into(),
            None::<&()>,
        )?;
        self.http.call(context, call).await.map(drop)
    }

    /// Returns what the host announces to its peers about its instances: `GET /v1/neighbours`. With
    /// `known_revision`, this is a long poll that returns when the revision changes or after several seconds.
    pub async fn peer_announcement(
        &self,
        context: &RequestContext,
        known_revision: Option<&str>,
    ) -> Result<PeerAnnouncement, ClientError> {
        let mut path = "/v1/neighbours".to_owned();
        if let Some(known_revision) = known_revision {
            path.extend(["?known=", &percent_encode(known_revision)]);
        }
        let call = ApiCall {
            timeout: LONG_POLL_TIMEOUT,
            ..get("get the peer announcement", path, LIST_BYTES_MAX)
        };
        self.call_json(context, call).await
    }

    /// Reads a peer's clock: `GET /v1/clock`.
    pub async fn clock(&self, context: &RequestContext) -> Result<ClockReading, ClientError> {
        let call = get("read the clock", "/v1/clock".into(), ITEM_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Returns the deletions that a peer has recorded, unless it has `known_revision`: `GET /v1/tombstones`.
    pub async fn tombstones(
        &self,
        context: &RequestContext,
        known_revision: &str,
    ) -> Result<TombstoneSet, ClientError> {
        let path = format!("/v1/tombstones?known={}", percent_encode(known_revision));
        self.call_json(context, get("list deletions", path, LIST_BYTES_MAX))
            .await
    }
}
