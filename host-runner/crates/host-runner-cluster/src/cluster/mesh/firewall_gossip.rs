//! Spreads the groups' firewall rules: a change is sent to all peers at once, and each host also polls some peers
//! for what it has missed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, RequestContext};
use api::{ApiError, GroupFirewall, PeerState};
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::ClusterNetwork;
use crate::sys::periodic::Periodic;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Number of peers that are polled in each pass.
const POLL_FANOUT: usize = 3;
/// Time limit for a request to a peer, which loads the rules before it responds.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

impl ClusterNetwork {
    /// Polls the peers' group rules until `cancel` fires.
    pub async fn run_firewall_gossip(self: Arc<Self>, cancel: CancellationToken) {
        let mut schedule = Periodic::fixed_delay(POLL_INTERVAL, &cancel);
        while schedule.next_pass().await {
            log_failure(self.scope_group_firewalls().await);
            let mut peers = self.reachable_peers();
            peers.shuffle(&mut rand::rng());
            peers.truncate(POLL_FANOUT);
            let requests = peers.into_iter().map(|(_, client)| async move {
                let context = RequestContext::generate();
                timeout(PEER_TIMEOUT, client.group_firewalls(&context))
                    .await
                    .ok()?
                    .ok()
            });
            let responses = cancel.run_until_cancelled(join_all(requests)).await;
            for groups in responses.into_iter().flatten().flatten() {
                log_failure(self.group_firewalls.merge(groups));
            }
        }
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
        let requests = self
            .reachable_peers()
            .into_iter()
            .map(|(host, client)| async move {
                let context = RequestContext::generate();
                let result = timeout(PEER_TIMEOUT, client.merge_group_firewall(&context, group)).await;
                matches!(result, Ok(Ok(()))).then_some(host)
            });
        let mut confirmed: BTreeSet<Uuid> = join_all(requests).await.into_iter().flatten().collect();
        confirmed.insert(self.host_info.current().id);
        let Ok(pool) = self.host_info.cluster_config() else {
            return Vec::new();
        };
        let others = pool
            .active_members()
            .filter(|member| !confirmed.contains(&member.machine));
        others.map(|member| member.name.clone()).collect()
    }

    /// Returns a client for each peer that is up.
    pub fn reachable_peers(&self) -> Vec<(Uuid, Client)> {
        let host = self.host_info.current();
        let peers = host.links.iter().flat_map(|status| &status.machines);
        peers
            .filter(|peer| peer.state == PeerState::Up)
            .filter_map(|peer| Some((peer.machine, self.client(peer.machine)?)))
            .collect()
    }
}

fn log_failure(result: Result<(), ApiError>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot store the groups' firewall rules");
    }
}
