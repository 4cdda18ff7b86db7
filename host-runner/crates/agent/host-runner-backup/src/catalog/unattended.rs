//! The repositories whose owner is down or removed, and the host that stands in for those owners.

use api::BackupDestination;
use uuid::Uuid;

use crate::BackupManager;
use crate::restic::ResticRepository;
use crate::target::BackupTarget;

/// A sound repository of another host that does not answer.
pub struct UnattendedRepository {
    pub owner: Uuid,
    pub target: BackupTarget,
    pub repository: ResticRepository,
}

impl BackupManager {
    pub(crate) fn unattended_repositories(
        &self,
        destination: &BackupDestination,
    ) -> Vec<UnattendedRepository> {
        let catalog = self.catalog.store.get();
        let is_absent = |owner: Uuid| {
            // Until this host has heard from its peers, they all look down.
            let is_down = !self.is_answering(owner) && !self.is_discovering_peers();
            owner != self.replication.host_id() && (is_down || catalog.removed_hosts.contains(&owner))
        };

        let listings = catalog.shared.repositories.values();
        listings
            .filter(|listing| listing.destination == *destination && listing.is_sound)
            .filter(|listing| is_absent(listing.owner))
            .filter(|listing| !catalog.shared.has_lost(listing, &catalog.removed_hosts))
            .filter_map(|listing| {
                let (target, repository) = self.open_listing(listing).ok()?;
                Some(UnattendedRepository {
                    owner: listing.owner,
                    target,
                    repository,
                })
            })
            .collect()
    }

    /// Returns whether this host stands in: of the answering hosts with a repository there, it has the lowest ID.
    ///
    /// Hosts that cannot reach each other both do, which costs only a second upload.
    pub(crate) fn stands_in_at(&self, destination: &BackupDestination) -> bool {
        let catalog = self.catalog.store.get();
        let listings = catalog.shared.repositories.values();

        !listings
            .filter(|listing| listing.destination == *destination)
            .any(|listing| listing.owner < self.replication.host_id() && self.is_answering(listing.owner))
    }
}
