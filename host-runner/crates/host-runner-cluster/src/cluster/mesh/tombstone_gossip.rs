//! Spreads the [lasting record of deletions](crate::state::tombstones), and applies it to the services and the
//! cluster configuration. The users and the firewall rules apply it in their own gossip.

use std::sync::Arc;
use std::time::Duration;

use api::client::RequestContext;
use api::{ApiError, ClusterConfig};
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tokio_util::sync::CancellationToken;

use super::ClusterNetwork;
use crate::sys::periodic::Periodic;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Number of peers that are polled in each pass.
const POLL_FANOUT: usize = 2;

impl ClusterNetwork {
    /// Polls the peers' tombstones until `cancel` fires.
    pub async fn run_tombstone_gossip(self: Arc<Self>, cancel: CancellationToken) {
        let mut schedule = Periodic::fixed_delay(POLL_INTERVAL, &cancel);
        let mut applied_revision = String::new();
        while schedule.next_pass().await {
            let exchange = self.exchange_tombstones(&mut applied_revision);
            if let Some(Err(error)) = cancel.run_until_cancelled(exchange).await {
                tracing::warn!(%error, "cannot store the pool's deletions");
            }
        }
    }

    async fn exchange_tombstones(&self, applied_revision: &mut String) -> Result<(), ApiError> {
        let tombstones = self.host_info.tombstones();
        let (known, mut peers) = (&tombstones.revision(), self.reachable_peers());
        peers.shuffle(&mut rand::rng());
        peers.truncate(POLL_FANOUT);
        let requests = (peers.into_iter())
            .map(|(_, client)| async move { client.tombstones(&RequestContext::generate(), known).await });
        // An older agent has no such endpoint.
        for set in join_all(requests).await.into_iter().flatten() {
            tombstones.record(set.deleted).map_err(|error| error.to_api())?;
        }
        let revision = tombstones.revision();
        if revision != *applied_revision {
            self.services.merge(Vec::new()).map_err(|error| error.to_api())?;
            let settled = self.host_info.update_cluster_config(ClusterConfig::clone);
            settled.map_err(|error| ApiError::new(api::ErrorCode::Internal, error.to_string()))?;
            *applied_revision = revision;
        }
        Ok(())
    }
}
