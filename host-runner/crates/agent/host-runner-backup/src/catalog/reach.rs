//! Which hosts can open each repository. A target's folder may be one share, or a different disk on each host.

use std::collections::{BTreeMap, BTreeSet};

use api::BackupInfo;
use api::client::RequestContext;
use api::protection_rules::RepositoryReach;
use futures::future::join_all;
use uuid::Uuid;

use super::tables::{Listing, Whereabouts};
use crate::BackupManager;
use crate::sys::clock::now;

impl BackupManager {
    /// Returns the keys of the repositories and off-site copies that this host finds in their folders.
    pub async fn repositories_in_reach(&self) -> Vec<String> {
        let catalog = self.catalog.store.get();
        let listings: Vec<&Listing> = catalog.shared.repositories.values().collect();

        let mut repositories = BTreeMap::new();
        for listing in listings.into_iter().filter(|listing| !listing.backups.is_empty()) {
            if listing.is_in_folder() {
                repositories.insert(listing.key(), self.target_of(listing));
            }
            for copy in self.offsite_folders_of(listing) {
                repositories.insert(copy.key(), self.target_of(&copy));
            }
        }

        let probes = repositories.into_iter().map(|(key, target)| async move {
            self.ensure_repository_exists(&target).await.ok().map(|()| key)
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Returns the hosts that have a repository, each with its password if the pool knows it.
    pub(crate) fn repository_owners(&self) -> BTreeMap<Uuid, Option<String>> {
        let mut owners = BTreeMap::<Uuid, Option<String>>::new();

        for listing in self.catalog.store.get().shared.repositories.values() {
            let known = owners.entry(listing.owner).or_default();
            if let Some(password) = &listing.password {
                *known = Some(password.0.clone());
            }
        }
        owners
    }

    /// Returns whether the pool counts on backups in a host's repository at a target.
    pub(crate) fn has_restore_points(&self, owner: Uuid, destination: &api::BackupDestination) -> bool {
        let catalog = self.catalog.store.get();
        let mut points = catalog.restore_points(None).into_iter();
        points.any(|(_, listing)| listing.owner == owner && listing.destination == *destination)
    }

    /// Returns the places in folders where the jobs put the off-site copies of a repository.
    fn offsite_folders_of(&self, listing: &Listing) -> Vec<Listing> {
        let jobs = self.jobs().jobs.into_iter();
        let copies = jobs.filter_map(|job| self.targets.offsite_copy(job.id));

        let places = copies.map(|copy| {
            Listing::without_password(listing.owner, &listing.owner_name, copy.target, Vec::new())
        });
        places.filter(Listing::is_in_folder).collect()
    }

    /// Returns the instances with backups in a repository whose off-site copy is in a folder that only `host` has.
    pub async fn instances_copied_only_to(&self, host: Uuid, responding: &[Uuid]) -> BTreeSet<Uuid> {
        let catalog = self.catalog.store.get();
        let mut copies = Vec::new();
        for listing in catalog.shared.repositories.values() {
            copies.extend(
                self.offsite_folders_of(listing)
                    .iter()
                    .map(|copy| (listing, copy.key())),
            );
        }
        if copies.is_empty() {
            return BTreeSet::new();
        }

        let finders = self.survey_folders(responding).await;
        copies.retain(|(_, key)| finders.get(key) == Some(&BTreeSet::from([host])));

        let backups = copies.iter().flat_map(|(listing, _)| &listing.backups);
        backups.map(|backup| backup.instance).collect()
    }

    /// Asks this host and `hosts`, and returns those that find each repository, by its key.
    async fn survey_folders(&self, hosts: &[Uuid]) -> BTreeMap<String, BTreeSet<Uuid>> {
        let mut peers = self.replication.cluster_network().reachable_peers();
        peers.retain(|(host, _)| hosts.contains(host));

        let requests = peers.into_iter().map(|(host, client)| async move {
            let keys = client.repositories_in_reach(&RequestContext::generate()).await;
            (host, keys.unwrap_or_default())
        });
        let (own, mut answers) = tokio::join!(self.repositories_in_reach(), join_all(requests));
        answers.push((self.replication.host_id(), own));

        let mut finders = BTreeMap::<String, BTreeSet<Uuid>>::new();
        for (host, keys) in answers {
            for key in keys {
                finders.entry(key).or_default().insert(host);
            }
        }
        finders
    }

    /// Lists the restore points, newest first, each with the hosts that it depends on.
    pub async fn survey_restore_points(&self, responding: &[Uuid]) -> Vec<(BackupInfo, RepositoryReach)> {
        Box::pin(self.fetch_catalogs(responding)).await;
        let finders = self.survey_folders(responding).await;
        let reach = |listing: &Listing| match listing.destination.machine {
            Some(host) => RepositoryReach::Hosted(host),
            // What nobody finds now is with its owner, which may be down.
            None if listing.is_in_folder() => RepositoryReach::Folder(
                finders
                    .get(&listing.key())
                    .cloned()
                    .unwrap_or_else(|| [listing.owner].into()),
            ),
            None => RepositoryReach::Remote,
        };

        let catalog = self.catalog.store.get();
        let points = catalog.restore_points(None).into_iter();
        points
            .map(|(backup, listing)| (backup.to_api(listing.owner, &listing.owner_name), reach(listing)))
            .collect()
    }

    /// Lists the repositories that this host has copied from `source` at their new place. Their owners do that too,
    /// but only while they are up, and only for a target that is in use.
    pub async fn list_copied_repositories(&self, source: Uuid) {
        let catalog = self.catalog.store.get();
        let mut copies: Vec<Listing> = catalog.shared.repositories.values().cloned().collect();
        copies.retain(|listing| listing.destination.machine == Some(source));

        for mut copy in copies {
            copy.destination.machine = Some(self.replication.host_id());
            if self
                .ensure_repository_exists(&self.target_of(&copy))
                .await
                .is_err()
            {
                continue;
            }

            self.catalog.store.update_or_log(|catalog| {
                // A listing by the owner is the more recent one.
                if catalog.shared.repositories.get(&copy.key()).is_none() {
                    catalog.shared.record(copy, true, now());
                }
            });
        }
    }

    /// Records which repositories have stayed behind with a removed host, and which of those have turned up again.
    pub(super) async fn locate_repositories_of_removed_hosts(&self) {
        let catalog = self.catalog.store.get();

        // One that has been found stays listed, so that an outage of its share hides no backups.
        let in_doubt: Vec<String> = catalog
            .shared
            .repositories
            .values()
            .filter(|listing| listing.is_in_folder() && !listing.backups.is_empty())
            .filter(|listing| catalog.removed_hosts.contains(&listing.owner))
            .map(Listing::key)
            .filter(|key| catalog.shared.whereabouts.get(key) != Some(&Whereabouts::Reachable))
            .collect();
        if in_doubt.is_empty() {
            return;
        }

        let finders = self.survey_folders(&self.peers()).await;
        self.catalog.store.update_or_log(|catalog| {
            for key in in_doubt {
                let whereabouts = if finders.contains_key(&key) {
                    Whereabouts::Reachable
                } else {
                    Whereabouts::LeftBehind
                };
                catalog.shared.whereabouts.set(key, whereabouts, now());
            }
        });
    }
}
