//! Changes to the cluster configuration that several commands make.

use api::{ApiError, Author, ClusterConfig, ErrorCode, PoolMember};
use pool_ops::membership::{change_member, join_cluster_network};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use crate::args::SshAddress;
use crate::sys::clock::now;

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
        let author = Author::person(self.host_id(), now());
        let changed = change_member(&pool, host, change);
        let Some(changed) = changed.map(|changed| changed.with_member_edits(&pool, author)) else {
            let message = format!("host {} has left the pool", self.name_of(host));
            return Err(RequestError::Failed(ApiError::new(
                ErrorCode::MachineNotFound,
                message,
            )));
        };
        self.push_pool(changed).await.map(drop)
    }

    /// Joins this host to the cluster network.
    pub(super) async fn join_cluster_network(
        &self,
        endpoints: Vec<String>,
    ) -> Result<ClusterConfig, RequestError> {
        let endpoints = self.endpoints(endpoints, &self.fetch_pool().await?);
        let joined = join_cluster_network(&self.client, &self.context, endpoints).await;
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
