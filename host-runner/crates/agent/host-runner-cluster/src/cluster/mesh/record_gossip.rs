//! Spreads the [pool records](crate::cluster::records).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::client::Client;
use api::{ApiError, ClusterConfig, PeerState, PoolRecord, RecordSet};
use tokio_util::sync::CancellationToken;

use super::{ClusterNetwork, PoolStanding};
use crate::sys::periodic::BackgroundTask;
use crate::sys::unsaved_state::has_unsaved_changes;

const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

impl ClusterNetwork {
    /// Fetches the peers' records until `cancel` fires.
    pub fn run_record_gossip(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let records = &self.records;
            let mut gossip = self.gossip.join("records", || records.digest(), &cancel);
            let fetch = |client: Client, context| async move {
                client.records(&context, "", Some(&records.digest())).await
            };

            while let Some(round) = gossip.next_round().await {
                let copies = round.fetch(fetch).await;
                let has_answer = !(copies.is_empty() && round.agreeing.is_empty());

                match self.merge_records(copies.into_iter().flat_map(|set| set.records).collect()) {
                    Ok(_) if has_answer => self.mark_fetched(),
                    Ok(_) => {}
                    Err(error) => tracing::warn!(%error, "cannot store the pool records"),
                }
            }
        })
    }

    fn mark_fetched(&self) {
        if !self.fetch_marker.exists()
            && let Err(error) = std::fs::write(&self.fetch_marker, "")
        {
            tracing::warn!(%error, "cannot note that the pool records are current");
        }
    }

    /// Returns whether this host has yet to learn what changed while it was off, and has peers that can tell it.
    pub fn awaits_records(&self, pool: &ClusterConfig) -> bool {
        let has_peers = pool.active_members().count() > 1 && self.standing() != PoolStanding::Unconfirmed;
        has_peers && !self.fetch_marker.exists()
    }

    /// Merges records from another host, and returns whether anything changed.
    pub fn merge_records(&self, records: Vec<PoolRecord>) -> Result<bool, ApiError> {
        if let Ok(pool) = self.host_info.cluster_config() {
            let followed = self
                .records
                .follow_pool(pool.id, pool.is_alone(self.host_info.current().id));
            followed.map_err(|error| error.to_api())?;
        }

        let merged = if records.is_empty() {
            Ok(false)
        } else {
            self.records.merge(records)
        };
        // Records take effect even if they cannot be saved.
        self.assign_lan_networks();
        merged.map_err(|error| error.to_api())
    }

    /// Sends stored records to the peers, and returns whether every host on the cluster network now has them.
    pub async fn confirm_records(&self, records: Vec<PoolRecord>) -> bool {
        let Ok(pool) = self.host_info.cluster_config() else {
            return false;
        };
        let linked = pool.active_members().filter(|member| member.link.is_some());
        let mut peers: BTreeSet<_> = linked.map(|member| member.machine).collect();
        if !peers.remove(&self.host_info.current().id) {
            // This host is outside the cluster network.
            peers.clear();
        }

        // Nothing is sent while the answer is known, since a host may be down for long.
        let up = self.peers_in_state(PeerState::Up);
        if has_unsaved_changes() || !peers.iter().all(|peer| up.contains(peer)) {
            return false;
        }

        let set = &RecordSet::from(records);
        let send = |client: Client, context| async move { client.merge_records(&context, set).await };
        peers.is_subset(&Box::pin(self.announce(ANNOUNCE_TIMEOUT, send)).await)
    }

    /// Stores records, and sends them to the peers that are up. The others fetch them later.
    pub async fn publish(&self, records: Vec<PoolRecord>) -> Result<(), ApiError> {
        self.records.admit(&records)?;
        if !records.is_empty() && self.merge_records(records.clone())? {
            let set = &RecordSet::from(records);
            let send = |client: Client, context| async move { client.merge_records(&context, set).await };
            Box::pin(self.announce(ANNOUNCE_TIMEOUT, send)).await;
        }
        Ok(())
    }
}
