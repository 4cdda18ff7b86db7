//! Keeps an agent of release 0.3.0 from deleting the backups of a lost instance.
//!
//! That agent has no instance register, so it takes a lost instance for a deleted one. It does honour pins. They are
//! never removed automatically, because a user who sees one relies on it.

use std::collections::BTreeSet;

use api::{Presence, Timestamp};
use futures::future::join_all;
use uuid::Uuid;

use super::store::StoredCatalog;
use super::tables::Mark;
use crate::BackupManager;
use crate::coverage::predates_register;
use crate::sys::clock::now;

impl BackupManager {
    /// Pins the backups of the lost instances if an agent of the pool would let them expire.
    pub(super) async fn pin_for_older_agents(&self) {
        let network = self.replication.cluster_network();
        let entries = network.registered_instances().into_iter();
        let lost = entries.filter(|entry| entry.presence == Presence::Lost);
        let lost: BTreeSet<Uuid> = lost.map(|entry| entry.id).collect();
        if undecided_backups(&self.catalog.store.get(), &lost).is_empty() {
            return;
        }

        let digest = network.instance_register.digest();
        let peers = network.reachable_peers();
        let answers = join_all(peers.iter().map(|(_, client)| predates_register(client, &digest))).await;
        if answers.contains(&true) {
            tracing::info!("pinning the backups of lost instances, which an older agent would let expire");
            self.catalog
                .store
                .update_or_log(|catalog| pin_undecided(catalog, &lost, now()));
        }
    }
}

/// Returns the identities of the backups of `instances` that no user has pinned, unpinned or deleted.
fn undecided_backups(catalog: &StoredCatalog, instances: &BTreeSet<Uuid>) -> Vec<String> {
    let points = instances.iter().flat_map(|id| catalog.restore_points(Some(*id)));
    points
        .map(|(backup, _)| backup.identity().to_owned())
        .filter(|identity| catalog.shared.marks.get(identity).is_none())
        .collect()
}

fn pin_undecided(catalog: &mut StoredCatalog, instances: &BTreeSet<Uuid>, now: Timestamp) {
    for identity in undecided_backups(catalog, instances) {
        catalog.shared.marks.set(identity, Mark::Pinned, now);
    }
}
