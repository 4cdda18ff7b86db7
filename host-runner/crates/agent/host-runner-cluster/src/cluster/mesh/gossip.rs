//! The exchange of [replicated state](crate::cluster::replicated) with the other hosts.
//!
//! In each round, a host sends one digest of all its stores to a few peers. Only a store whose own digest differs is
//! then fetched, so hosts that agree exchange the same few bytes however many hosts and records the pool has. A host
//! whose stores have changed tells a few peers, which start a round at once and then do the same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{ClockReading, ErrorCode, PeerState};
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::ClusterNetwork;
use crate::host::revision;
use crate::sys::clock::now;
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::state_file::subscribe_to_saved_state;

/// The time between two rounds, unless a peer reports a change.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// Number of peers that are asked in each round.
const ROUND_FANOUT: usize = 2;
/// Number of peers that are told of a change. As each passes it on, about 98% of a large pool hear of it before
/// their next round.
const NOTICE_FANOUT: usize = 4;
/// Changes within this interval share one digest and one notice.
const CHANGE_DEBOUNCE: Duration = Duration::from_millis(250);
/// Also bounds the error of a comparison of clocks.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(5);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The digest of each store, by the name under which it [takes part](Gossip::join).
type StoreDigests = BTreeMap<String, String>;

/// A peer's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerClock {
    /// How far this host's clock is ahead of it.
    pub ahead_ms: i64,
    pub is_steady: bool,
}

impl PeerClock {
    /// Compares a reading that has just arrived, and was requested at `sent_ms`, with this host's clock.
    pub fn compare(reading: ClockReading, sent_ms: i64) -> Self {
        Self {
            ahead_ms: sent_ms.midpoint(now().unix_ms()) - reading.now.unix_ms(),
            is_steady: reading.is_steady,
        }
    }
}

#[derive(Debug)]
enum Answer {
    Digests {
        clock: PeerClock,
        stores: StoreDigests,
    },
    /// The peer has removed this host from the pool, and may still serve it some stores.
    Withheld,
    Missing,
}

/// What the peers have answered in one round.
#[derive(Debug, Default)]
struct Answers {
    /// This host's digests when it asked.
    own: StoreDigests,
    peers: Vec<(Uuid, Client, Answer)>,
}

/// Connects the stores to the rounds that [`ClusterNetwork::run_gossip`] holds for all of them.
#[derive(Debug, Default)]
pub struct Gossip {
    digests: watch::Sender<StoreDigests>,
    answers: watch::Sender<Arc<Answers>>,
    /// The peers that have reported a change, each with its new digest of all stores.
    changed_peers: Mutex<BTreeMap<Uuid, String>>,
    wake: Notify,
}

impl Gossip {
    /// Adds a store. All agents must use the same `name` for it. `digest` must be equal on hosts whose copies are, and
    /// cheap while the store does not change.
    pub fn join<D: Fn() -> String>(
        &self,
        name: &'static str,
        digest: D,
        cancel: &CancellationToken,
    ) -> StoreGossip<'_, D> {
        // A store that joins late still gets its first round at once.
        let mut answers = self.answers.subscribe();
        answers.mark_changed();

        StoreGossip {
            gossip: self,
            name,
            digest,
            answers,
            saved_state: subscribe_to_saved_state(),
            cancel: cancel.clone(),
        }
    }

    /// Answers a peer: returns each store's digest, unless `known` is the digest of all of them.
    pub fn digests_unless(&self, known: &str) -> Option<StoreDigests> {
        let own = self.digests.borrow();
        (combine(&own) != known).then(|| own.clone())
    }

    /// Starts a round with a peer whose digest of all stores has become `digest`, unless this host has the same.
    pub fn note_change(&self, peer: Uuid, digest: String) {
        if combine(&self.digests.borrow()) != digest {
            self.changed_peers().insert(peer, digest);
            self.wake.notify_one();
        }
    }

    /// Returns the clocks that the last round has read, or `None` unless all its peers have sent theirs.
    pub fn peer_clocks(&self) -> Option<Vec<PeerClock>> {
        let answers = self.answers.borrow();
        let clocks = answers.peers.iter().map(|(_, _, answer)| match answer {
            Answer::Digests { clock, .. } => Some(*clock),
            Answer::Withheld | Answer::Missing => None,
        });
        clocks.collect()
    }

    fn changed_peers(&self) -> MutexGuard<'_, BTreeMap<Uuid, String>> {
        self.changed_peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the peers for one round from those that have reported a change which this host still lacks.
    fn take_changed_peers(&self, own: &str) -> Vec<Uuid> {
        let mut changed = self.changed_peers();
        changed.retain(|_, digest| digest != own);

        let taken = std::iter::from_fn(|| changed.pop_first()).take(ROUND_FANOUT);
        let peers = taken.map(|(peer, _)| peer).collect();
        if !changed.is_empty() {
            self.wake.notify_one();
        }
        peers
    }
}

/// One store's part in the gossip.
pub struct StoreGossip<'a, D> {
    gossip: &'a Gossip,
    name: &'static str,
    digest: D,
    answers: watch::Receiver<Arc<Answers>>,
    saved_state: watch::Receiver<()>,
    cancel: CancellationToken,
}

impl<D> std::fmt::Debug for StoreGossip<'_, D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("StoreGossip").field(&self.name).finish()
    }
}

impl<D: Fn() -> String> StoreGossip<'_, D> {
    /// Keeps the store's digest current until the next round. Returns `None` once the job is cancelled. A host without
    /// peers has its rounds too.
    pub async fn next_round(&mut self) -> Option<GossipRound> {
        loop {
            self.publish_digest();

            let saved = async {
                let _never_closed = self.saved_state.changed().await;
                sleep(CHANGE_DEBOUNCE).await;
            };
            tokio::select! {
                biased;
                () = self.cancel.cancelled() => return None,
                _ = self.answers.changed() => break,
                () = saved => {}
            }
        }

        let answers = Arc::clone(&self.answers.borrow_and_update());
        let current = self.publish_digest();
        Some(GossipRound::new(&answers, self.name, &current, &self.cancel))
    }

    fn publish_digest(&self) -> String {
        let current = (self.digest)();
        self.gossip.digests.send_if_modified(|digests| {
            let previous = digests.insert(self.name.to_owned(), current.clone());
            previous.as_ref() != Some(&current)
        });
        current
    }
}

/// What one round has found out about one store.
#[derive(Debug, Default)]
pub struct GossipRound {
    /// The peers whose copy may have something that this host's lacks.
    pub differing: Vec<(Uuid, Client)>,
    /// The peers whose copy has nothing new.
    pub agreeing: Vec<(Uuid, PeerClock)>,
    pub unanswered: Vec<Uuid>,
    cancel: CancellationToken,
}

impl GossipRound {
    fn new(answers: &Answers, store: &str, current: &str, cancel: &CancellationToken) -> Self {
        let mut round = Self {
            cancel: cancel.clone(),
            ..Self::default()
        };
        let is_known = |digest: &String| digest == current || answers.own.get(store) == Some(digest);

        for (peer, client, answer) in &answers.peers {
            match answer {
                Answer::Digests { clock, stores } if stores.get(store).is_some_and(is_known) => {
                    round.agreeing.push((*peer, *clock));
                }
                Answer::Digests { .. } | Answer::Withheld => round.differing.push((*peer, client.clone())),
                Answer::Missing => round.unanswered.push(*peer),
            }
        }
        round
    }

    /// Returns the copies of the [`differing`](Self::differing) peers that arrive in time.
    pub async fn fetch<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        request: impl Fn(Client, RequestContext) -> F,
    ) -> Vec<T> {
        let requests = ask(self.differing.clone(), FETCH_TIMEOUT, request);
        let responses = self.cancel.run_until_cancelled(requests).await;
        responses.into_iter().flatten().map(|(_, copy)| copy).collect()
    }
}

/// Returns the digest of all stores.
fn combine(digests: &StoreDigests) -> String {
    revision(digests).unwrap_or_default()
}

/// Returns the responses that arrive in time. A peer may be down.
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

async fn compare_digests(client: &Client, own: &StoreDigests) -> Answer {
    let context = RequestContext::generate();
    let digest = combine(own);
    let sent_ms = now().unix_ms();

    match timeout(DIGEST_TIMEOUT, client.gossip_digests(&context, &digest)).await {
        Ok(Ok(response)) => Answer::Digests {
            clock: PeerClock::compare(response.clock, sent_ms),
            stores: response.stores.unwrap_or_else(|| own.clone()),
        },
        Ok(Err(error)) if error.to_api().code == ErrorCode::NoSuchEndpoint => Answer::Withheld,
        Ok(Err(_)) | Err(_) => Answer::Missing,
    }
}

impl ClusterNetwork {
    /// Holds the rounds of all stores, and tells peers of changes, until `cancel` fires.
    pub fn run_gossip(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let both = async { tokio::join!(self.hold_rounds(&cancel), self.notify_of_changes()) };
            cancel.run_until_cancelled(both).await;
        })
    }

    async fn hold_rounds(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(ROUND_INTERVAL, cancel);

        while schedule.next_pass_or(self.gossip.wake.notified()).await {
            let own = self.gossip.digests.borrow().clone();
            let requests = self
                .choose_peers(&combine(&own))
                .into_iter()
                .map(|(peer, client)| {
                    let own = &own;
                    async move {
                        let answer = compare_digests(&client, own).await;
                        (peer, client, answer)
                    }
                });

            let peers = join_all(requests).await;
            self.gossip.answers.send_replace(Arc::new(Answers { own, peers }));
        }
    }

    /// Chooses the peers of one round: those that have reported a change, and then random ones.
    fn choose_peers(&self, own: &str) -> Vec<(Uuid, Client)> {
        let changed = self.gossip.take_changed_peers(own);
        let mut peers: Vec<_> = changed
            .iter()
            .filter_map(|peer| Some((*peer, self.client(*peer)?)))
            .collect();

        let others = self.shuffled_peers().into_iter();
        peers.extend(others.filter(|(peer, _)| !changed.contains(peer)));
        peers.truncate(ROUND_FANOUT);
        peers
    }

    async fn notify_of_changes(&self) {
        let mut digests = self.gossip.digests.subscribe();

        while digests.changed().await.is_ok() {
            let digest = &combine(&digests.borrow_and_update());
            let mut peers = self.shuffled_peers();
            peers.truncate(NOTICE_FANOUT);

            let send =
                |client: Client, context| async move { client.notify_of_gossip(&context, digest).await };
            tokio::join!(ask(peers, DIGEST_TIMEOUT, send), sleep(CHANGE_DEBOUNCE));
        }
    }

    fn shuffled_peers(&self) -> Vec<(Uuid, Client)> {
        let mut peers = self.reachable_peers();
        peers.shuffle(&mut rand::rng());
        peers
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
        let peers = self.peers_in_state(PeerState::Up).into_iter();
        peers
            .filter_map(|peer| Some((peer, self.client(peer)?)))
            .collect()
    }

    pub fn peers_in_state(&self, state: PeerState) -> Vec<Uuid> {
        let host = self.host_info.current();
        let peers = host.links.iter().flat_map(|status| &status.machines);
        peers
            .filter(|peer| peer.state == state)
            .map(|peer| peer.machine)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use api::client::LocalConnector;

    use super::*;

    const CLOCK: PeerClock = PeerClock {
        ahead_ms: 7,
        is_steady: true,
    };

    fn digests(entries: &[(&str, &str)]) -> StoreDigests {
        let entries = entries.iter();
        entries
            .map(|(store, digest)| ((*store).to_owned(), (*digest).to_owned()))
            .collect()
    }

    fn answers(own: StoreDigests, answers: Vec<Answer>) -> Answers {
        let client = Client::new(Arc::new(LocalConnector {
            socket: "/nonexistent".into(),
        }));
        let numbered = answers.into_iter().zip(1..);
        let peers = numbered.map(|(answer, number)| (Uuid::from_u128(number), client.clone(), answer));
        Answers {
            own,
            peers: peers.collect(),
        }
    }

    fn answer(entries: &[(&str, &str)]) -> Answer {
        Answer::Digests {
            clock: CLOCK,
            stores: digests(entries),
        }
    }

    #[test]
    fn store_is_fetched_only_from_peers_that_may_have_news() {
        let answers = answers(
            digests(&[("users", "asked"), ("records", "r")]),
            vec![
                answer(&[("users", "asked"), ("records", "other")]),
                answer(&[("users", "current")]),
                answer(&[("users", "other"), ("records", "r")]),
                answer(&[("records", "r")]),
                Answer::Withheld,
                Answer::Missing,
            ],
        );

        let round = GossipRound::new(&answers, "users", "current", &CancellationToken::new());

        let id = Uuid::from_u128;
        let differing: Vec<Uuid> = round.differing.iter().map(|(peer, _)| *peer).collect();
        assert_eq!(round.agreeing, [(id(1), CLOCK), (id(2), CLOCK)]);
        assert_eq!(differing, [id(3), id(4), id(5)]);
        assert_eq!(round.unanswered, [id(6)]);
    }

    #[tokio::test]
    async fn peer_that_agrees_gets_no_digests_and_starts_no_round() {
        let gossip = Gossip::default();
        let cancel = CancellationToken::new();
        let mut users = gossip.join("users", || "u".to_owned(), &cancel);
        users.next_round().await.unwrap();
        let own = combine(&digests(&[("users", "u")]));

        assert_eq!(gossip.digests_unless(&own), None);
        assert_eq!(gossip.digests_unless("other"), Some(digests(&[("users", "u")])));

        gossip.note_change(Uuid::max(), own);
        assert!(gossip.changed_peers().is_empty());

        cancel.cancel();
        assert!(users.next_round().await.is_none());
    }

    #[test]
    fn every_reported_change_gets_its_round_unless_it_has_arrived() {
        let gossip = Gossip::default();
        let id = Uuid::from_u128;
        for (peer, digest) in [(1, "a"), (2, "b"), (3, "a"), (4, "c")] {
            gossip.note_change(id(peer), digest.to_owned());
        }

        assert_eq!(gossip.take_changed_peers("old"), [id(1), id(2)]);
        assert_eq!(gossip.take_changed_peers("a"), [id(4)]);
        assert!(gossip.take_changed_peers("a").is_empty());
    }

    #[test]
    fn clocks_are_known_only_if_every_peer_of_the_round_has_sent_one() {
        let gossip = Gossip::default();
        let publish = |peers| {
            gossip
                .answers
                .send_replace(Arc::new(answers(digests(&[]), peers)))
        };

        publish(vec![answer(&[]), answer(&[])]);
        assert_eq!(gossip.peer_clocks(), Some(vec![CLOCK, CLOCK]));

        publish(vec![answer(&[]), Answer::Withheld]);
        assert_eq!(gossip.peer_clocks(), None);
    }
}
