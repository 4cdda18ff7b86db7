//! Changes to the cluster configuration that several commands make.

use std::time::Duration;

use api::client::{ClientError, Retry};
use api::{ApiError, ClusterConfig, ErrorCode, JoinClusterNetwork, PoolMember};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use crate::args::SshAddress;

/// For requests that time out while the host installs wireguard-go.
pub(super) const WIREGUARD_RETRY: Retry = Retry::attempts(6, Duration::ZERO);

impl AgentClient {
    /// Merges a cluster configuration into this host's copy, and returns the result.
    pub(super) async fn push_pool(&self, pool: ClusterConfig) -> Result<ClusterConfig, RequestError> {
        let merged = self.client.join_pool(&self.context, pool).await;
        merged.map_err(|err| self.wrap_error(err))
    }

    /// Changes a member's entry in this host's copy of the cluster configuration, from where it is gossiped.
    pub(super) async fn update_member(
        &self,
        host: Uuid,
        change: impl FnOnce(&mut PoolMember),
    ) -> Result<(), RequestError> {
        let pool = self.fetch_pool().await?;
        let Some(mut member) = pool.member(host).cloned() else {
            let message = format!("host {} has left the pool", self.name_of(host));
            return Err(RequestError::Failed(ApiError::new(
                ErrorCode::MachineNotFound,
                message,
            )));
        };
        member.generation = member.generation.saturating_add(1);
        change(&mut member);
        self.push_pool(pool.with_member(member)).await.map(drop)
    }

    /// Joins this host to the cluster network.
    pub(super) async fn join_cluster_network(
        &self,
        endpoints: Vec<String>,
    ) -> Result<ClusterConfig, RequestError> {
        let request = JoinClusterNetwork {
            hosts: self.endpoints(endpoints, &self.fetch_pool().await?),
        };
        let join = || self.client.join_cluster_network(&self.context, &request);
        let joined = WIREGUARD_RETRY.run(join, ClientError::is_timeout).await;
        joined.map_err(|err| self.wrap_error(err))
    }

    /// Returns the addresses at which peers can reach this host, besides its own: the `given` ones, or else those
    /// that it has in `pool`, or else the one that this command has connected to.
    pub(super) fn endpoints(&self, given: Vec<String>, pool: &ClusterConfig) -> Vec<String> {
        if !given.is_empty() {
            return given;
        }
        if let Some(link) = pool
            .member(self.host_id())
            .and_then(|member| member.link.as_ref())
        {
            return link.hosts.clone();
        }
        let address = self.entry_address().filter(|_| self.is_entry_host());
        let endpoint = address.and_then(|address| SshAddress::shareable_endpoint(&address.host));
        endpoint.into_iter().collect()
    }
}
