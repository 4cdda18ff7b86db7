//! What each host announces to every other: its instances, and its copy of the cluster configuration, the services and
//! the address reservations.
//!
//! A host watches each peer's digest, and fetches the announcement only if that shows something new. The announcement
//! grows with the pool and the digest does not, which matters because every pair of hosts exchanges it. While
//! changes follow each other, as when a class starts, only the difference from the previous announcement is fetched.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::{Backoff, Client, ClientError, RequestContext};
use api::{
    AnnouncementChanges, AnnouncementDigest, ApiError, ClusterConfig, ErrorCode, PeerAnnouncement,
    RemoteInstance, Timestamp,
};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::ClusterNetwork;
use super::peer_api::PeerConnector;
use super::standing::PeerVerdict;
use crate::host::{HostError, revision};
use crate::network::HostSubnet;
use crate::state::db::InstanceRecord;
use crate::state::validation::is_valid_name;
use crate::sys::clock::now;

/// Longest time that a peer's request waits for a change.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for a peer to send its services, while a request waits.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(2);
/// Changes within this interval are combined into one announcement.
const ANNOUNCEMENT_DEBOUNCE: Duration = Duration::from_millis(300);
/// How many announcements a peer may have skipped, and still get only the difference.
const RECENT_ANNOUNCEMENTS_MAX: usize = 16;
/// Joins the two halves of a revision: the digest of what belongs to the host, and that of its copy of the pool's state.
const REVISION_SEPARATOR: char = '-';

/// Peers ignore the announcement of an instance with more, and then cannot reach it.
pub(super) const PORTS_PER_INSTANCE_MAX: usize = 16;

/// This host's announcement, and what it knows of its peers'.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// `None` until this host has joined.
    pub(super) own: watch::Sender<Option<PeerAnnouncement>>,
    own_digest: watch::Sender<AnnouncementDigest>,
    /// The latest of its own, oldest first.
    recent: Mutex<VecDeque<PeerAnnouncement>>,
    peers: Mutex<BTreeMap<Uuid, LastResponse>>,
    /// The revision of the announcement that was merged last, whichever peer sent it.
    last_merged: Mutex<String>,
}

#[derive(Debug)]
struct LastResponse {
    at: Timestamp,
    /// `None` if the peer has not announced the digest of its charges.
    charges: Option<String>,
}

/// How far this host has followed one peer.
#[derive(Debug, Default)]
struct Follower {
    /// The revision of the last announcement that was fetched.
    fetched: Option<String>,
    /// The last digest on the current connection.
    seen: AnnouncementDigest,
    /// The last announcement, until the peer has been quiet for one long poll.
    latest: Option<PeerAnnouncement>,
}

impl Follower {
    async fn fetch(
        &mut self,
        client: &Client,
        context: &RequestContext,
    ) -> Result<PeerAnnouncement, ClientError> {
        let announcement = match self.fetch_changes(client, context).await {
            Some(announcement) => announcement,
            None => client.peer_announcement(context, self.fetched.as_deref()).await?,
        };
        Ok(self.latest.insert(announcement).clone())
    }

    /// Returns `None` unless the peer tells what has changed. The request for the whole announcement then waits for a
    /// change, or reports why the peer does not answer.
    async fn fetch_changes(&self, client: &Client, context: &RequestContext) -> Option<PeerAnnouncement> {
        let earlier = self.latest.as_ref()?;
        let changes = client
            .announcement_changes(context, &earlier.revision)
            .await
            .ok()??;

        changes
            .apply(earlier)
            .filter(|later| later.revision != earlier.revision)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the form in which a peer states the digest that it has.
fn to_path_segment(digest: &AnnouncementDigest) -> String {
    format!("{}_{}", digest.revision, digest.charges)
}

/// Returns whether a peer's announcement of revision `offered` may have something new, given the one that was `fetched`
/// from that peer, and the revisions of any host whose copy of the pool's state is `merged` here.
///
/// After one change, every host merges it and then announces it too. Without this test, each would fetch it from all.
fn has_news(offered: &str, fetched: &str, merged: &[&str]) -> bool {
    fn halves(revision: &str) -> (&str, &str) {
        revision
            .split_once(REVISION_SEPARATOR)
            .unwrap_or((revision, revision))
    }

    let (host, pool) = halves(offered);
    let is_pool_known = merged
        .iter()
        .chain([&fetched])
        .any(|known| halves(known).1 == pool);
    host != halves(fetched).0 || !is_pool_known
}

impl ClusterNetwork {
    /// Returns this host's announcement. If the caller passes the revision it has, first waits up to
    /// [`LONG_POLL_TIMEOUT`] for a different one (long polling).
    ///
    /// # Errors
    /// Fails if the cluster configuration cannot be read.
    pub async fn poll_announcement(
        &self,
        known_revision: Option<&str>,
    ) -> Result<PeerAnnouncement, HostError> {
        if let Some(known_revision) = known_revision {
            let mut updates = self.announcements.own.subscribe();
            let is_changed = |current: &Option<PeerAnnouncement>| {
                current
                    .as_ref()
                    .is_some_and(|current| current.revision != known_revision)
            };
            let updated = timeout(LONG_POLL_TIMEOUT, updates.wait_for(is_changed)).await;
            if let Ok(Ok(updated)) = updated
                && let Some(updated) = updated.clone()
            {
                return Ok(updated);
            }
        }
        self.build_announcement().await
    }

    /// Returns this host's digest, after waiting up to [`LONG_POLL_TIMEOUT`] for one that is not `known`.
    pub async fn watch_announcement(&self, known: &str) -> AnnouncementDigest {
        let mut updates = self.announcements.own_digest.subscribe();
        let is_news =
            |digest: &AnnouncementDigest| !digest.revision.is_empty() && to_path_segment(digest) != known;

        drop(timeout(LONG_POLL_TIMEOUT, updates.wait_for(is_news)).await);
        updates.borrow().clone()
    }

    /// Returns how this host's announcement differs from the revision `known`, if that is a recent one.
    pub fn announcement_changes(&self, known: &str) -> Option<AnnouncementChanges> {
        let recent = lock(&self.announcements.recent);
        let earlier = recent.iter().find(|earlier| earlier.revision == known)?;

        Some(AnnouncementChanges::between(earlier, recent.back()?.clone()))
    }

    /// Tells the peers the digest of this host's quota charges.
    pub fn announce_charges(&self, charges: String) {
        let replace = |digest: &mut AnnouncementDigest| {
            std::mem::replace(&mut digest.charges, charges) != digest.charges
        };
        self.announcements.own_digest.send_if_modified(replace);
    }

    /// Returns the digest that a peer has announced of its quota charges.
    pub fn announced_charges(&self, host: Uuid) -> Option<String> {
        lock(&self.announcements.peers).get(&host)?.charges.clone()
    }

    /// Returns when a peer's agent has last responded, which a running one does every [`LONG_POLL_TIMEOUT`].
    pub fn last_response(&self, host: Uuid) -> Option<Timestamp> {
        Some(lock(&self.announcements.peers).get(&host)?.at)
    }

    /// Returns the latest time at which an unreachable host may still have been up, or `None` if it has not
    /// responded since this agent started.
    pub fn last_alive(&self, host: Uuid) -> Option<Timestamp> {
        let responded_at = self.last_response(host)?;
        // A running host would have completed the next long poll within this time.
        Timestamp::from_unix_ms(responded_at.unix_ms() + i64::try_from(LONG_POLL_TIMEOUT.as_millis()).ok()?)
    }

    /// Rebuilds the announcement after every change, once for all peers.
    pub(super) async fn run_announcer(&self) {
        let mut events = self.events.subscribe();
        let mut addresses = self.network.addresses().subscribe();
        let mut storage_servers = self.network.own_storage_servers();
        let mut wired_addresses = self.links.own.subscribe();
        loop {
            match self.build_announcement().await {
                Ok(current) => self.publish_announcement(current),
                Err(error) => tracing::warn!(%error, "cannot build the announcement for peers"),
            }

            sleep(ANNOUNCEMENT_DEBOUNCE).await;
            tokio::select! {
                changed = events.changed() => if changed.is_err() {
                    return;
                },
                () = self.network.joined_isolated_network() => {}
                Ok(()) = addresses.changed() => {}
                Ok(()) = storage_servers.changed() => {}
                Ok(()) = wired_addresses.changed() => {}
            }
        }
    }

    fn publish_announcement(&self, current: PeerAnnouncement) {
        let revision = current.revision.clone();
        if self.announcements.own_digest.borrow().revision == revision {
            return;
        }

        let mut recent = lock(&self.announcements.recent);
        if recent.len() == RECENT_ANNOUNCEMENTS_MAX {
            recent.pop_front();
        }
        recent.push_back(current.clone());
        drop(recent);

        // The announcement comes first, because a peer that sees the digest fetches it.
        self.announcements.own.send_replace(Some(current));
        self.announcements
            .own_digest
            .send_modify(|digest| digest.revision = revision);
    }

    async fn build_announcement(&self) -> Result<PeerAnnouncement, HostError> {
        let host = self.host_info.current().id;
        let pool = self.host_info.cluster_config()?;
        let read = self.registry.read(|records| {
            self.network.addresses().update(&pool, host, records);
            let reachable = records.values().filter_map(to_remote_instance);
            (reachable.collect::<Vec<_>>(), self.network.addresses().list())
        });
        let (instances, addresses) = read.await;

        let services = self.services.list();
        let cpu_models = self.host_info.announced_cpu_models();
        let networks = self.network.isolated_networks().await;
        let isolated_networks: Vec<String> = networks.iter().map(ToString::to_string).collect();
        let storage_servers = Vec::from_iter(self.network.own_storage_servers().borrow().clone());
        let wired_addresses = self.links.own.borrow().clone();

        let of_host = (
            host,
            &instances,
            &cpu_models,
            &isolated_networks,
            &storage_servers,
            &wired_addresses,
        );
        let of_host = revision(&of_host).unwrap_or_default();
        let of_pool = revision(&(&pool, &services, &addresses)).unwrap_or_default();
        Ok(PeerAnnouncement {
            revision: format!("{of_host}{REVISION_SEPARATOR}{of_pool}"),
            machine: host,
            pool,
            instances,
            services,
            cpu_models,
            isolated_networks,
            storage_servers,
            wired_addresses,
            addresses: Some(addresses),
        })
    }

    /// Applies a peer's announcements until the future is dropped.
    pub(super) async fn follow_announcements(&self, host: Uuid, connector: PeerConnector) {
        let connect = || Client::new(Arc::new(connector.clone()));
        let mut client = connect();
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
        let mut follower = Follower::default();

        loop {
            let Err(error) = self.poll_peer(host, &client, &mut follower).await else {
                backoff.after_success();
                continue;
            };
            tracing::debug!(address = %connector.address, %error, "cannot fetch the peer's announcement");

            // Agents of every version serve the announcement to members, and withhold it from removed hosts.
            if error.to_api().code == ErrorCode::NoSuchEndpoint {
                self.record_verdict(host, PeerVerdict::Refused);
                // The peer decides once per connection, and this host may be added again.
                client = connect();
            }

            // The peer may return with another version of the agent.
            follower = Follower {
                fetched: follower.fetched,
                ..Follower::default()
            };
            sleep(backoff.after_failure(rand::random())).await;
        }
    }

    /// Waits for one response of a peer, and applies what is new.
    async fn poll_peer(
        &self,
        host: Uuid,
        client: &Client,
        follower: &mut Follower,
    ) -> Result<(), ClientError> {
        let context = RequestContext::generate();

        if follower.fetched.is_some() {
            match client
                .watch_announcement(&context, &to_path_segment(&follower.seen))
                .await
            {
                Ok(digest) => {
                    self.record_response(host, &digest.charges);
                    let is_wanted = self.wants_announcement(&digest.revision, follower);
                    if follower.seen == digest {
                        follower.latest = None;
                    }
                    follower.seen = digest;
                    if !is_wanted {
                        return Ok(());
                    }
                }
                // Only a refusal of the announcement itself may count as this host's removal.
                Err(error) if error.to_api().code == ErrorCode::NoSuchEndpoint => {}
                Err(error) => return Err(error),
            }
        }

        let announcement = follower.fetch(client, &context).await?;
        self.record_response(host, &follower.seen.charges);
        follower.seen.revision.clone_from(&announcement.revision);

        let previous = follower.fetched.replace(announcement.revision.clone());
        if previous != follower.fetched {
            lock(&self.announcements.last_merged).clone_from(&announcement.revision);
            self.apply_announcement(host, announcement);
        }
        Ok(())
    }

    fn wants_announcement(&self, offered: &str, follower: &Follower) -> bool {
        let fetched = follower.fetched.as_deref().unwrap_or_default();
        let own = self.announcements.own_digest.borrow().revision.clone();
        let last_merged = lock(&self.announcements.last_merged).clone();

        // This host's own revision trails a merge by a moment. If it still differs when the peer repeats its digest, the
        // merge has left out something that only this peer may announce.
        if offered == follower.seen.revision {
            has_news(offered, fetched, &[&own])
        } else {
            has_news(offered, fetched, &[&own, &last_merged])
        }
    }

    /// Returns the names of the pool's services.
    pub fn service_names(&self) -> Vec<String> {
        let services = self.services.list().into_iter().filter(|service| !service.ended);
        services.map(|service| service.spec.name).collect()
    }

    /// Returns whether this is the reachable host with the lowest ID, which alone reports what concerns the whole pool.
    pub fn reports_for_pool(&self) -> bool {
        let this_host = self.host_info.current().id;
        let peers = self.peers_in_state(api::PeerState::Up);
        peers.iter().all(|peer| *peer >= this_host)
    }

    /// Merges the services of the peers that answer at once, without waiting for their announcements.
    pub async fn fetch_services(&self) {
        let fetch = |client: Client, context| async move {
            let services = client.peer_announcement(&context, None).await?.services;
            if let Err(error) = self.services.merge_gossip(services) {
                tracing::warn!(%error, "cannot persist the services of a peer");
            }
            Ok(())
        };
        self.announce(SERVICES_TIMEOUT, fetch).await;
    }

    fn record_response(&self, host: Uuid, charges: &str) {
        self.record_verdict(host, PeerVerdict::Accepted);

        let response = LastResponse {
            at: now(),
            charges: (!charges.is_empty()).then(|| charges.to_owned()),
        };
        lock(&self.announcements.peers).insert(host, response);
    }

    fn record_verdict(&self, host: Uuid, verdict: PeerVerdict) {
        if let Ok(pool) = self.host_info.cluster_config() {
            self.standing.record(&pool, host, verdict, Instant::now());
        }
    }

    /// Applies a peer's announcement, ignoring anything that the peer has no authority over.
    fn apply_announcement(&self, sender: Uuid, announcement: PeerAnnouncement) {
        let config = match self.host_info.cluster_config() {
            Ok(config) if config.id == announcement.pool.id && announcement.machine == sender => config,
            _ => return,
        };
        self.host_info
            .set_peer_cpu_models(sender, announcement.cpu_models);
        let subnet = HostSubnet::for_host(&config, sender);
        let mut instances = announcement.instances;
        let mut addresses = BTreeSet::new();
        instances.retain(|instance| {
            let has_valid_address = |subnet: HostSubnet| {
                let is_in_subnet = subnet.contains(instance.address);
                (is_in_subnet || (instance.moves > 0 && subnet.is_instance_address(instance.address)))
                    && (instance.ipv6.is_none() || instance.ipv6 == subnet.ipv6(instance.address))
            };
            is_valid_name(&instance.name)
                && instance.ports.len() <= PORTS_PER_INSTANCE_MAX
                && subnet.is_some_and(has_valid_address)
                && addresses.insert(instance.address)
        });
        let (host, reservations) = (self.host_info.current().id, self.network.addresses());
        if let Some(received) = announcement.addresses {
            reservations.merge(&config, host, sender, received);
        }
        self.peer_networks.set(sender, announcement.isolated_networks);
        self.links.set_announced(sender, announcement.wired_addresses);
        self.network
            .set_peer_storage_servers(sender, announcement.storage_servers);
        if let Err(error) = self.services.merge_gossip(announcement.services) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot persist the services announced by a peer"
            );
        }
        let mut announced = self.announced();
        announced.insert(sender, instances);
        let saved = self.announced_file.save(&announced);
        drop(announced);
        if let Err(error) = saved {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot persist the remote instance cache"
            );
        }
        if let Err(error) = self.merge_peer_config(announcement.pool) {
            tracing::warn!(%error, "rejected a peer's cluster configuration");
        }
    }

    /// Merges the membership, the cluster store, the rebalancing and virtual IP settings, and the API tokens of a peer's
    /// configuration. The pool's address ranges are never taken from a peer.
    pub fn merge_peer_config(&self, received: ClusterConfig) -> Result<(), ApiError> {
        let failure = |error: &dyn std::error::Error| ApiError::new(ErrorCode::Internal, error.to_string());
        let config = self.host_info.cluster_config().map_err(|error| failure(&error))?;
        if config.id != received.id {
            return Err(ApiError::new(
                ErrorCode::ConflictingSpec,
                "the host is in another pool",
            ));
        }

        let merged = self.host_info.merge_cluster_config(&ClusterConfig {
            members: received.members,
            store: received.store,
            upkeep: received.upkeep,
            tokens: received.tokens,
            ..config
        });
        self.wake.notify_one();
        merged.map(drop).map_err(|error| failure(&error))
    }
}

/// Describes a local instance for peers, or returns `None` if they cannot reach it.
pub(super) fn to_remote_instance(record: &InstanceRecord) -> Option<RemoteInstance> {
    if record.intent.superseded_by.is_some() || record.is_incoming() {
        return None;
    }
    Some(RemoteInstance {
        created_at: record.created_at,
        id: record.id,
        name: record.spec.name.clone(),
        group: record.spec.placement.group.clone(),
        address: record.launch.as_ref()?.address?,
        ipv6: record.launch.as_ref()?.ipv6,
        moves: record.intent.epoch,
        service: record.spec.placement.service.filter(|_| record.is_serving()),
        revision: record.spec.placement.revision,
        ports: record.launch.as_ref()?.pool_ports(&record.spec),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcement_is_fetched_only_for_what_no_other_host_has_sent() {
        let fetched = "instances1-pool1";

        assert!(!has_news(fetched, fetched, &[]));
        assert!(!has_news("instances1-pool2", fetched, &["other-pool2"]));
        assert!(has_news("instances1-pool3", fetched, &["other-pool2"]));
        assert!(has_news("instances2-pool2", fetched, &["instances2-pool2"]));
    }

    #[test]
    fn revision_of_another_form_is_compared_as_a_whole() {
        assert!(!has_news("old", "old", &[]));
        assert!(has_news("instances1-pool1", "old", &["other-pool1"]));
        assert!(has_news("", "instances1-pool1", &[""]));
    }
}
