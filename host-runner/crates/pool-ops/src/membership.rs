//! Changes the pool's members, and joins them to the cluster network.

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext, Retry};
use api::{ClusterConfig, JoinClusterNetwork, PoolMember};
use uuid::Uuid;

/// For requests that time out while the host installs wireguard-go.
pub const WIREGUARD_RETRY: Retry = Retry::attempts(6, Duration::ZERO);

/// Returns the configuration with the next generation of a member's entry, or `None` if the host is no member.
pub fn change_member(
    pool: &ClusterConfig,
    host: Uuid,
    change: impl FnOnce(&mut PoolMember),
) -> Option<ClusterConfig> {
    let mut member = pool.member(host)?.clone();
    member.generation = member.generation.saturating_add(1);
    change(&mut member);
    Some(pool.clone().with_member(member))
}

/// Joins a host to the cluster network. Peers try `endpoints` besides the host's own addresses.
pub async fn join_cluster_network(
    agent: &Client,
    context: &RequestContext,
    endpoints: Vec<String>,
) -> Result<ClusterConfig, ClientError> {
    let request = JoinClusterNetwork { hosts: endpoints };
    let join = || agent.join_cluster_network(context, &request);
    WIREGUARD_RETRY.run(join, ClientError::is_timeout).await
}
