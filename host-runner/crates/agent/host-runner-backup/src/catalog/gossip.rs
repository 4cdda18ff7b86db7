//! Exchanges the catalog with the other hosts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::client::RequestContext;
use api::{BACKUP_RETENTION_MAX, BackupJob, BackupRetention, ClusterConfig, PeerState, Timestamp};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::tables::{Catalog, CatalogVersions, Listing, Mark};
use crate::cluster::mesh::gossip::GossipRound;
use crate::history::HostHistory;
use crate::restic::{RetentionOwner, StoredBackup};
use crate::run_history::RunHistory;
use crate::sys::clock::now;
use crate::{BackupManager, lock};

/// How long a request waits for silent peers that may know its restore point.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The entries of a host's catalog that the asking host lacks, and the time on its clock.
#[derive(Debug, Serialize, Deserialize)]
pub struct CatalogChanges {
    now: Timestamp,
    entries: Catalog,
}

/// Returns the retention with which a 0.4.0 agent prunes the backups of a host's job. It knows of no pause there.
fn published_retention(job: &BackupJob) -> BackupRetention {
    if job.spec.is_paused {
        return BackupRetention {
            daily: BACKUP_RETENTION_MAX,
            weekly: BACKUP_RETENTION_MAX,
            monthly: BACKUP_RETENTION_MAX,
            ..job.spec.retention
        };
    }
    job.spec.retention
}

impl BackupManager {
    /// Answers a peer. The result has repository passwords.
    pub fn catalog_changes(&self, known: &CatalogVersions) -> CatalogChanges {
        self.publish_history();
        CatalogChanges {
            now: now(),
            entries: self.catalog.store.get().shared.newer_than(known),
        }
    }

    fn publish_history(&self) {
        if self.ensure_settings_are_readable().is_err() {
            return;
        }

        let jobs = self.jobs();
        let own_job = jobs.job_of_host(self.replication.host_id());
        let history = HostHistory {
            own_retention: own_job.map(published_retention),
            own_interval_hours: own_job.map_or(0, |job| job.spec.schedule.every_hours),
            runs: self.run_store.read(RunHistory::finished),
            tests: self.all_own_tests(),
        };
        let (host, catalog) = (self.replication.host_id().to_string(), self.catalog.store.get());
        if *catalog
            .shared
            .histories
            .get(&host)
            .unwrap_or(&HostHistory::default())
            != history
        {
            (self.catalog.store).update_or_log(|catalog| catalog.shared.histories.set(host, history, now()));
        }
    }

    /// Records the pool and the hosts that it has removed. A host that has left keeps only its own repositories.
    pub(crate) fn follow_pool_with_catalog(&self, pool: &ClusterConfig) {
        let (host, before) = (self.replication.host_id(), self.catalog.store.get());
        let mut scope = before.scope;
        let has_changed_pools =
            scope.follow(pool.id, pool.is_alone(host)) || (scope.has_left() && !before.scope.has_left());
        // A pool's configuration drops its earliest former members, so the catalog's own hosts count too.
        let listed = (before.shared.repositories.values())
            .flat_map(|listing| [Some(listing.owner), listing.destination.machine]);
        let known = pool
            .members
            .iter()
            .map(|member| member.machine)
            .chain(listed.flatten());
        let removed: BTreeSet<Uuid> = known
            .filter(|other| *other != host && pool.member(*other).is_none())
            .collect();
        lock(&self.catalog.answering).retain(|peer, _| pool.member(*peer).is_some());
        if scope == before.scope && removed == before.removed_hosts {
            return;
        }
        self.catalog.store.update_or_log(|catalog| {
            (catalog.scope, catalog.removed_hosts) = (scope, removed);
            if has_changed_pools {
                catalog.shared = catalog.shared.of_host(host);
                catalog.removed_hosts.clear();
            }
        });
        self.catalog.cancel_delays();
    }

    /// Fetches the peers' catalogs, and notes which peers answer, until `cancel` is triggered.
    pub(crate) async fn run_catalog_gossip(&self, cancel: &CancellationToken) {
        let mut gossip = self
            .gossip()
            .join("backup-catalog", || self.catalog.store.digest(), cancel);

        while let Some(round) = gossip.next_round().await {
            // A peer whose digest agrees does not ask, so the history cannot wait for its request.
            if !self.peers().is_empty() {
                self.publish_history();
            }
            self.note_answers(&round);

            let differing: Vec<Uuid> = round.differing.iter().map(|(peer, _)| *peer).collect();
            if !differing.is_empty() {
                self.fetch_catalogs(&differing).await;
            }
        }
    }

    fn note_answers(&self, round: &GossipRound) {
        // The rounds leave out the hosts that are known to be down.
        let silent = self
            .replication
            .cluster_network()
            .peers_in_state(PeerState::Silent);

        let mut answering = lock(&self.catalog.answering);
        answering.retain(|peer, _| !silent.contains(peer) && !round.unanswered.contains(peer));
        answering.extend(
            round
                .agreeing
                .iter()
                .map(|(peer, clock)| (*peer, -clock.ahead_ms)),
        );
    }

    /// Merges the catalogs of those peers that respond.
    pub async fn fetch_catalogs(&self, peers: &[Uuid]) {
        let known = &self.catalog.store.get().shared.versions();
        let requests = peers.iter().map(|&peer| async move {
            let Ok(client) = self.replication.client(peer) else {
                return;
            };
            let result = client
                .backup_catalog_changes(&RequestContext::generate(), known)
                .await;
            match result {
                Ok(changes) => self.merge_catalog(peer, changes),
                Err(error) => {
                    lock(&self.catalog.answering).remove(&peer);
                    tracing::debug!(%peer, %error, "cannot fetch the backup catalog of a peer");
                }
            }
        });
        join_all(requests).await;
    }

    /// Asks the peers for a restore point that a client has learned of sooner than this host.
    pub(crate) async fn fetch_unknown_restore_point(&self, id: &str) {
        let is_known = || {
            let catalog = self.catalog.store.get();
            let mut listings = catalog.shared.repositories.values();
            listings.any(|listing| listing.backups.iter().any(|backup| backup.id == id))
        };
        let fetch = |peer| async move { self.fetch_catalogs(&[peer]).await };
        let mut answers: FuturesUnordered<_> = self.peers().into_iter().map(fetch).collect();
        let lookup = async { while !is_known() && answers.next().await.is_some() {} };
        let _still_unknown = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
    }

    fn merge_catalog(&self, peer: Uuid, changes: CatalogChanges) {
        let before = self.catalog.store.get();
        if changes.entries != Catalog::default()
            && let Err(error) = self
                .catalog
                .store
                .update(|catalog| catalog.shared.merge(changes.entries))
        {
            // Without the peer's pins, this host must not count as informed.
            lock(&self.catalog.answering).remove(&peer);
            tracing::warn!(%error, "cannot store the backup catalog of a peer");
            return;
        }
        lock(&self.catalog.answering).insert(peer, changes.now.unix_ms() - now().unix_ms());
        let after = self.catalog.store.get();
        if Arc::ptr_eq(&before, &after) {
            return;
        }
        for (key, old) in before.shared.repositories.iter() {
            if let Some(new) = after.shared.repositories.get(key).filter(|new| *new != old) {
                self.react_to_listing(old, new, &after.shared);
            }
        }
        let is_new_deletion = |(id, mark): (&String, &Mark)| {
            *mark == Mark::Deleted && before.shared.marks.get(id) != Some(mark)
        };
        if after.shared.marks.iter().any(is_new_deletion) {
            self.catalog.cancel_delays();
            self.wake_backups.notify_one();
        }
        let last = self.catalog.last_result_sequence();
        self.run_store.update(|history| history.continue_after(last));
    }

    fn react_to_listing(&self, old: &Listing, new: &Listing, catalog: &Catalog) {
        let host = self.replication.host_id();
        let ids = |listing: &Listing| -> BTreeSet<String> {
            listing.backups.iter().map(|backup| backup.id.clone()).collect()
        };
        let old_ids = ids(old);

        // Of two simultaneous listings, the earlier one may have won. A backup that is now listed in a copy of the
        // repository is not missing: if both are in use, two hosts would take it from each other for ever.
        let of_owner = catalog
            .repositories
            .values()
            .filter(|listing| listing.owner == new.owner);
        let new_ids: BTreeSet<String> = of_owner.flat_map(ids).collect();
        let is_own = |backup: &&StoredBackup| backup.stamp.map_or(old.owner, |stamp| stamp.host) == host;
        if old
            .backups
            .iter()
            .filter(is_own)
            .any(|backup| !new_ids.contains(&backup.id))
        {
            self.catalog.relist_soon(new.key());
        }
        if self.is_own_current(new) {
            for backup in new.backups.iter().filter(|backup| !old_ids.contains(&backup.id)) {
                self.offsite.note_backup(match backup.owner {
                    RetentionOwner::Job(job) => Some(job),
                    RetentionOwner::HostJob | RetentionOwner::Manual => None,
                });
            }
        }
    }
}
