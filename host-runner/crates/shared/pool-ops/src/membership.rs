//! Changes the pool's members, and joins them to the cluster network.

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext, Retry};
use api::{ApiRevision, ClusterConfig, EnterPool, JoinClusterNetwork, NewMember, PoolMember};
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

/// A member of a pool, and a host that is to join it. The two need no connection to each other yet.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct HostAdmission<'a> {
    pub member: &'a Client,
    pub joiner: &'a Client,
    pub context: &'a RequestContext,
}

/// Which request of a [`HostAdmission`] has failed.
#[doc(hidden)]
#[derive(Debug)]
pub enum AdmissionError {
    Member(ClientError),
    Joiner(ClientError),
}

impl HostAdmission<'_> {
    /// Makes the joiner enter the pool. Until [`admit`](Self::admit) succeeds, the pool does not know of it.
    pub async fn enter(&self, request: &EnterPool) -> Result<NewMember, AdmissionError> {
        self.check_joiner_revision(&request.pool).await?;

        let enter = || self.joiner.enter_pool(self.context, request);
        let entered = WIREGUARD_RETRY.run(enter, ClientError::is_timeout).await;
        entered.map_err(AdmissionError::Joiner)
    }

    /// Refuses an older agent that would disregard settings of the pool.
    async fn check_joiner_revision(&self, pool: &ClusterConfig) -> Result<(), AdmissionError> {
        let joiner = self.joiner.host(self.context).await;
        let joiner = joiner.map_err(AdmissionError::Joiner)?;
        if joiner.revision() >= ApiRevision::CURRENT {
            return Ok(());
        }

        let refused = |error| AdmissionError::Joiner(ClientError::refused("join a pool", error));

        if pool.witness_container().is_some() {
            joiner
                .check_witness_container(&joiner.hostname)
                .map_err(refused)?;
        }

        // Any host may prune any repository, so each must know all of the retentions.
        let backups = self.member.backups(self.context).await;
        for status in backups.map_err(AdmissionError::Member)?.jobs.unwrap_or_default() {
            let offsite = status.offsite.map(|offsite| offsite.copy.retention);
            for retention in offsite.into_iter().chain([status.job.spec.retention]) {
                joiner
                    .check_retention(&joiner.hostname, retention)
                    .map_err(refused)?;
            }
        }

        let console = self.member.web_console(self.context).await;
        if console.map_err(AdmissionError::Member)?.ldap.is_some() {
            joiner.check_ldap(&joiner.hostname).map_err(refused)?;
        }
        Ok(())
    }

    /// Makes the pool accept the joiner, and returns the cluster configuration.
    pub async fn admit(&self, new: &NewMember) -> Result<ClusterConfig, AdmissionError> {
        let pool = self.member.add_pool_member(self.context, new).await;
        let pool = pool.map_err(AdmissionError::Member)?;

        // If another host joined at the same time, this one was renumbered and cannot learn that over the network.
        let merged = self.joiner.join_pool(self.context, pool).await;
        merged.map_err(AdmissionError::Joiner)
    }
}
