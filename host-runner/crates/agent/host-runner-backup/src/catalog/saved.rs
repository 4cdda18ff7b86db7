//! The catalog in the pool's backup: what the repositories themselves do not say.

use std::collections::BTreeSet;

use api::BackupDestination;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::tables::{Catalog, Listing, Mark, Password, SealedSettings, Table};
use crate::restic::StoredBackup;
use crate::sys::clock::now;
use crate::target::RepositoryOwner;
use crate::{BackupError, BackupManager};

/// The users' decisions, and the repositories with their passwords.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SavedCatalog {
    /// Only the marks, the expiry rule and the hosts' sealed settings.
    decisions: Catalog,
    /// Of two listings that have the same backup, the first keeps it.
    repositories: Vec<Listing>,
}

impl SavedCatalog {
    /// Merges the copies of several hosts, which must be newest first.
    pub fn merged(copies: Vec<Self>) -> Self {
        let mut merged = Self::default();
        for copy in copies {
            merged.decisions.merge(copy.decisions);
            merged.repositories.extend(copy.repositories);
        }
        merged.keep_first_listings();
        merged
    }

    fn keep_first_listings(&mut self) {
        let mut seen = BTreeSet::new();
        self.repositories.retain(|listing| seen.insert(listing.key()));
    }

    pub fn relocate(&mut self, change: impl Fn(&mut BackupDestination)) {
        for listing in &mut self.repositories {
            change(&mut listing.destination);
        }
        self.keep_first_listings();
    }

    pub fn sealed_settings(&self, host: Uuid) -> Option<&SealedSettings> {
        self.decisions.host_settings.get(&host.to_string())
    }

    /// Returns the hosts that have a repository anywhere.
    pub fn owners(&self) -> BTreeSet<Uuid> {
        self.repositories.iter().map(|listing| listing.owner).collect()
    }

    /// Returns the hosts that have a repository at a target.
    pub fn owners_at(&self, destination: &BackupDestination) -> BTreeSet<Uuid> {
        let listings = self
            .repositories
            .iter()
            .filter(|listing| listing.destination == *destination);
        listings.map(|listing| listing.owner).collect()
    }

    /// Records the backups that a repository has now.
    pub fn list(
        &mut self,
        owner: &RepositoryOwner,
        destination: &BackupDestination,
        password: &str,
        backups: Vec<StoredBackup>,
    ) {
        let unknown = Listing::without_password(owner.id, &owner.name, destination.clone(), Vec::new());
        let saved = self
            .repositories
            .iter()
            .find(|saved| saved.key() == unknown.key());
        let listing = Listing {
            password: Some(Password(password.to_owned())),
            backups,
            ..saved.cloned().unwrap_or(unknown)
        };

        self.repositories.insert(0, listing);
        self.keep_first_listings();
    }

    /// Returns false for a backup that a user has deleted or a check has found damaged.
    pub fn is_restorable(&self, backup: &StoredBackup) -> bool {
        self.decisions.marks.get(&backup.id) != Some(&Mark::Deleted)
            && self
                .repositories
                .iter()
                .all(|listing| !listing.damaged.contains(&backup.id))
    }
}

impl BackupManager {
    pub(crate) fn has_sealed_settings(&self) -> bool {
        let host = self.replication.host_id().to_string();
        self.catalog.store.get().shared.host_settings.get(&host).is_some()
    }

    pub(crate) fn set_sealed_settings(&self, sealed: SealedSettings) -> Result<(), BackupError> {
        let host = self.replication.host_id().to_string();
        self.catalog
            .store
            .update(|catalog| catalog.shared.host_settings.set(host, sealed, now()))?;
        Ok(())
    }

    pub(crate) fn save_catalog(&self) -> SavedCatalog {
        let catalog = self.catalog.store.get();
        let Catalog {
            repositories,
            marks,
            expiry,
            host_settings,
            // Results of hosts that a restored pool does not have.
            histories: _,
            // A restored pool asks its user again, and looks for itself.
            adoptions: _,
            whereabouts: _,
        } = &catalog.shared;

        // A restore lists what the key opens at its location. Saving that would rewrite every host's copy after
        // every backup. With several targets, though, each copy has to tell of the backups at the others.
        let targets = self.target_configs();
        let is_listed_by_restore = |listing: &Listing| match targets.as_slice() {
            [only] => only.destination == listing.destination && only.recovery_key == listing.recovery_key,
            _ => false,
        };
        let save = |listing: &Listing| {
            if is_listed_by_restore(listing) {
                listing.without_backups()
            } else {
                listing.clone()
            }
        };

        SavedCatalog {
            decisions: Catalog {
                marks: marks.clone(),
                expiry: expiry.clone(),
                host_settings: host_settings.clone(),
                ..Catalog::default()
            },
            repositories: repositories.values().map(save).collect(),
        }
    }

    /// Adopts the repositories that this pool does not list yet, with their pins.
    pub(crate) fn restore_catalog(&self, saved: SavedCatalog) -> Result<(), BackupError> {
        let SavedCatalog {
            mut decisions,
            mut repositories,
        } = saved;
        let current = self.catalog.store.get();
        repositories.retain(|listing| {
            let known = current.shared.repositories.get(&listing.key());
            known.is_none_or(|known| {
                (known.backups.is_empty() || known.password.is_none()) && !listing.backups.is_empty()
            })
        });
        // They are restored as parts of their own, which each new host then seals for itself.
        decisions.host_settings = Table::default();
        // A shorter rule must not expire the backups that this pool already has.
        if current.shared.expiry.get("").is_some() {
            decisions.expiry = Table::default();
        }

        // The hold comes first, because the last pin may not have reached any saved copy.
        let owners: Vec<Uuid> = repositories.iter().map(|listing| listing.owner).collect();
        self.hold_adopted_repositories(&owners)?;

        // One update, because the catalog drops the marks of backups that it does not list.
        self.catalog.store.update(|catalog| {
            catalog.shared.merge(decisions);
            for listing in repositories {
                catalog.shared.record(listing, false, now());
            }
        })?;
        self.follow_pool();
        Ok(())
    }
}
