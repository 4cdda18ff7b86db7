//! Spreads the groups' firewall rules: a change is sent to all peers at once, and each host also polls some peers
//! for what it has missed.

use std::sync::Arc;
use std::time::Duration;

use api::client::Client;
use api::{ApiError, GroupFirewall};
use tokio_util::sync::CancellationToken;

use super::ClusterNetwork;
use crate::sys::periodic::BackgroundTask;

/// Time limit for a request to a peer, which loads the rules before it responds.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

impl ClusterNetwork {
    /// Fetches the peers' group rules until `cancel` fires.
    pub fn run_firewall_gossip(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut gossip = self
                .gossip
                .join("firewalls", || self.group_firewalls.digest(), &cancel);
            let fetch = |client: Client, context| async move { client.group_firewalls(&context).await };

            while let Some(round) = gossip.next_round().await {
                let copies = round.fetch(fetch).await;
                log_failure(self.scope_group_firewalls().await);
                for groups in copies {
                    log_failure(self.group_firewalls.merge(groups));
                }
            }
        })
    }

    /// Discards the group rules of a pool that this host has left for another. Call it before they are exchanged.
    pub async fn scope_group_firewalls(&self) -> Result<(), ApiError> {
        let in_use = self.network().groups_in_use().await;
        let Ok(pool) = self.host_info.cluster_config() else {
            return Ok(());
        };
        let is_alone = pool.is_alone(self.host_info.current().id);
        self.group_firewalls.follow_pool(pool.id, is_alone, &in_use)
    }

    /// Sends a group's rules to all reachable peers. Returns the names of the pool's other hosts that have not
    /// confirmed them.
    pub async fn announce_group_firewall(&self, group: &GroupFirewall) -> Vec<String> {
        let send =
            |client: Client, context| async move { client.merge_group_firewall(&context, group).await };
        let mut confirmed = self.announce(PEER_TIMEOUT, send).await;
        confirmed.insert(self.host_info.current().id);
        let Ok(pool) = self.host_info.cluster_config() else {
            return Vec::new();
        };
        let others = pool
            .active_members()
            .filter(|member| !confirmed.contains(&member.machine));
        others.map(|member| member.name.clone()).collect()
    }
}

fn log_failure(result: Result<(), ApiError>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot store the groups' firewall rules");
    }
}
