//! Spreads the [lasting record of deletions](crate::state::tombstones), and applies it to the services and the
//! cluster configuration. The other stores apply it in their own gossip.

use std::sync::Arc;

use api::client::Client;
use api::{ApiError, ClusterConfig, TombstoneSet};
use tokio_util::sync::CancellationToken;

use super::ClusterNetwork;
use crate::sys::periodic::BackgroundTask;

impl ClusterNetwork {
    /// Fetches the peers' tombstones until `cancel` fires.
    pub fn run_tombstone_gossip(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let tombstones = self.host_info.tombstones();
            let mut gossip = self.gossip.join("tombstones", || tombstones.revision(), &cancel);
            let fetch = |client: Client, context| async move {
                client.tombstones(&context, &tombstones.revision()).await
            };

            let mut applied_revision = String::new();
            while let Some(round) = gossip.next_round().await {
                let copies = round.fetch(fetch).await;
                if let Err(error) = self.merge_tombstones(copies, &mut applied_revision) {
                    tracing::warn!(%error, "cannot store the pool's deletions");
                }
            }
        })
    }

    fn merge_tombstones(
        &self,
        copies: Vec<TombstoneSet>,
        applied_revision: &mut String,
    ) -> Result<(), ApiError> {
        let tombstones = self.host_info.tombstones();
        for set in copies {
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
