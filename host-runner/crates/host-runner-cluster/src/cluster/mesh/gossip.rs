//! The exchange of [replicated state](crate::cluster::replicated) with the other hosts.

use std::collections::BTreeSet;
use std::time::Duration;

use api::PeerState;
use api::client::{Client, ClientError, RequestContext};
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::ClusterNetwork;
use crate::sys::periodic::Periodic;

/// The usual time between two rounds.
pub const GOSSIP_INTERVAL: Duration = Duration::from_secs(5);
/// Number of peers that are asked in each round.
const FANOUT: usize = 3;
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Picks the peers for one round.
pub fn sample_peers<T>(mut peers: Vec<T>) -> Vec<T> {
    peers.shuffle(&mut rand::rng());
    peers.truncate(FANOUT);
    peers
}

/// Returns the responses that arrive in time. A peer may be down, or predate the request.
async fn ask<T, F: Future<Output = Result<T, ClientError>>>(
    peers: Vec<(Uuid, Client)>,
    limit: Duration,
    request: impl Fn(Client, RequestContext) -> F,
) -> Vec<(Uuid, T)> {
    let mut requests = Vec::new();
    for (host, client) in peers {
        let response = timeout(limit, request(client, RequestContext::generate()));
        requests.push(async move { Some((host, response.await.ok()?.ok()?)) });
    }
    join_all(requests).await.into_iter().flatten().collect()
}

impl ClusterNetwork {
    /// Fetches the copies of a few random peers and passes them to `merge`, round after round until `cancel` fires.
    /// A host without peers runs its rounds too.
    pub async fn run_gossip<T, F: Future<Output = Result<T, ClientError>>, M: Future<Output = ()>>(
        &self,
        interval: Duration,
        cancel: &CancellationToken,
        fetch: impl Fn(Client, RequestContext) -> F,
        merge: impl Fn(Vec<T>) -> M,
    ) {
        let mut schedule = Periodic::fixed_delay(interval, cancel);
        while schedule.next_pass().await {
            let round = ask(sample_peers(self.reachable_peers()), FETCH_TIMEOUT, &fetch);
            if let Some(responses) = cancel.run_until_cancelled(round).await {
                merge(responses.into_iter().map(|(_, copy)| copy).collect()).await;
            }
        }
    }

    /// Sends a change to all peers that are up, so that it takes effect at once. Returns those that have confirmed
    /// it within `limit`. The others fetch it later.
    pub async fn announce<F: Future<Output = Result<(), ClientError>>>(
        &self,
        limit: Duration,
        send: impl Fn(Client, RequestContext) -> F,
    ) -> BTreeSet<Uuid> {
        let confirmed = ask(self.reachable_peers(), limit, send).await;
        confirmed.into_iter().map(|(host, ())| host).collect()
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
