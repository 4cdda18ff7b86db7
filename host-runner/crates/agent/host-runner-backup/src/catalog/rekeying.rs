//! Carries a replaced recovery key over to the repositories that no host backs up to any more: those in an earlier
//! target, and those of a failed or removed host. The catalog has their passwords, so this needs no private key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use api::{BackupJobSet, Problem, RecoveryKeyRotation};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::store::StoredCatalog;
use super::tables::Listing;
use crate::recovery_files::key_file_name;
use crate::settings::TargetConfig;
use crate::sys::clock::now;
use crate::sys::periodic::Periodic;
use crate::target::{BackupTarget, PASSWORD_FILE};
use crate::{BackupError, BackupManager, lock, recovery_key};

const RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Rekeying {
    pub(super) wake: Notify,
    /// For each repository that still needs an earlier key, the number of passes that it has outlasted.
    passes: Mutex<BTreeMap<String, u32>>,
}

/// Returns whether the new key of a `rotation` does not open a repository yet.
pub(super) fn needs_earlier_key(
    catalog: &StoredCatalog,
    listing: &Listing,
    rotation: &RecoveryKeyRotation,
) -> bool {
    if listing.recovery_key.is_empty() {
        // A repository that was adopted with a private key does not record the public one. So its password cannot be
        // stored anew without locking out the pool that it comes from.
        return listing.password.is_some()
            && catalog.removed_hosts.contains(&listing.owner)
            && !catalog.shared.awaits_confirmation(listing);
    }
    listing.recovery_key != rotation.recovery_key && rotation.replaced_keys.contains(&listing.recovery_key)
}

/// Returns the key that must go on opening an adopted repository, because the pool that it comes from may still exist.
fn key_to_keep(catalog: &StoredCatalog, listing: &Listing) -> Option<String> {
    let first = listing.adopted_key.as_ref().unwrap_or(&listing.recovery_key);
    catalog.shared.awaits_confirmation(listing).then(|| first.clone())
}

impl BackupManager {
    /// Returns the latest replacement, unless backups were set up with another key since. Nobody may have kept its key then.
    pub(super) fn current_rotation(&self) -> Option<RecoveryKeyRotation> {
        let set = self.jobs();
        let own = self.target_configs();

        let of_jobs = set.jobs.iter().map(|job| &job.recovery_key);
        let in_use: Vec<&String> = of_jobs.chain(own.iter().map(|own| &own.recovery_key)).collect();
        set.key_rotation
            .filter(|rotation| in_use.is_empty() || in_use.contains(&&rotation.recovery_key))
    }

    /// Extends a replacement that is new to this host to the keys of all listed backups. A client knows only the keys
    /// of the jobs that still exist.
    pub(crate) fn replace_listed_keys(&self, incoming: &mut BackupJobSet) {
        let known = self.jobs();
        let known_at = known.key_rotation.as_ref().map(|rotation| rotation.rotated_at);
        let Some(rotation) = &mut incoming.key_rotation else {
            return;
        };
        if Some(rotation.rotated_at) <= known_at {
            return;
        }

        // A job whose key the replacement does not name is newer than it.
        let jobs = incoming.jobs.iter().chain(&known.jobs);
        let mut kept: BTreeSet<&str> = jobs.map(|job| job.recovery_key.as_str()).collect();
        kept.extend(["", rotation.recovery_key.as_str()]);

        let catalog = self.catalog.store.get();
        let listings = catalog.shared.repositories.values();
        let listed: Vec<String> = listings
            .map(|listing| listing.recovery_key.clone())
            .filter(|key| !kept.contains(key.as_str()))
            .collect();
        rotation.replaced_keys.extend(listed);
    }

    /// Stores the repositories' passwords for the latest key, until `cancel` is triggered.
    pub(crate) async fn run_rekeying(&self, cancel: &CancellationToken) {
        let state = &self.catalog.rekeying;
        let mut schedule = Periodic::fixed_delay(RETRY_INTERVAL, cancel);

        while schedule.next_pass_or(state.wake.notified()).await {
            for listing in self.repositories_with_earlier_key() {
                if let Err(error) = Box::pin(self.rekey(&listing)).await {
                    tracing::debug!(owner = %listing.owner, %error, "cannot give a repository the new recovery key");
                }
            }

            let remaining = self.repositories_with_earlier_key();
            let mut passes = lock(&state.passes);
            let before = std::mem::take(&mut *passes);
            for key in remaining.iter().map(Listing::key) {
                let count = before.get(&key).map_or(1, |count| count.saturating_add(1));
                passes.insert(key, count);
            }
        }
    }

    fn repositories_with_earlier_key(&self) -> Vec<Listing> {
        let Some(rotation) = self.current_rotation() else {
            return Vec::new();
        };
        let catalog = self.catalog.store.get();
        let is_due = |listing: &&Listing| needs_earlier_key(&catalog, listing, &rotation);
        if !catalog
            .shared
            .repositories
            .values()
            .any(|listing| is_due(&listing))
        {
            return Vec::new();
        }

        let listings = catalog
            .restore_points(None)
            .into_iter()
            .map(|(_, listing)| listing);
        let by_key: BTreeMap<String, &Listing> = listings
            .filter(is_due)
            .map(|listing| (listing.key(), listing))
            .collect();
        by_key.into_values().map(Listing::without_backups).collect()
    }

    async fn rekey(&self, listing: &Listing) -> Result<(), BackupError> {
        let host = self.replication.host_id();
        let (target, repository) = self.open_listing(listing)?;

        // A host that stores backups lets each of the others write only beside its own, so it does this itself.
        let is_task_of_this_host = match target {
            BackupTarget::Host { owner, .. } => owner == host,
            _ => self.maintains(listing),
        };
        if !is_task_of_this_host || self.is_own_current(listing) || !self.can_write(listing).await {
            return Ok(());
        }

        // The folder may hold another repository by now, whose only stored password this would overwrite.
        repository.verify_password().await?;

        // A job may return to this target meanwhile, or the key be replaced again.
        let _target_guard = self.target_lock.lock().await;
        let Some(rotation) = self.current_rotation().filter(|_| !self.is_own_current(listing)) else {
            return Ok(());
        };
        let kept = key_to_keep(&self.catalog.store.get(), listing);
        Box::pin(self.write_recovery_files(
            listing,
            &repository.password,
            &rotation.recovery_key,
            kept.as_deref(),
        ))
        .await?;

        self.catalog.store.update(|catalog| {
            if let Some(mut known) = catalog.shared.repositories.get(&listing.key()).cloned() {
                known.recovery_key = rotation.recovery_key;
                known.adopted_key = kept;
                catalog.shared.repositories.set(listing.key(), known, now());
            }
        })?;
        Ok(())
    }

    /// Writes the files with which `public_key` and `kept_key` open a repository and its off-site copies.
    async fn write_recovery_files(
        &self,
        listing: &Listing,
        password: &str,
        public_key: &str,
        kept_key: Option<&str>,
    ) -> Result<(), BackupError> {
        self.store_password(listing, password, public_key, kept_key)
            .await?;

        if listing.owner == self.replication.host_id() {
            let config = TargetConfig {
                destination: listing.destination.clone(),
                recovery_key: public_key.to_owned(),
            };
            return self.write_pool_backup(&config, None).await.map(drop);
        }

        // This host updates its own off-site copies with each pass, but nobody does those of an absent host.
        for job in self.jobs().jobs {
            let Some(offsite) = self.targets.offsite_copy(job.id) else {
                continue;
            };
            let place = Listing {
                destination: offsite.target,
                ..listing.clone()
            };
            let (target, copy) = self.open_listing(&place)?;
            let is_writable = !matches!(target, BackupTarget::Host { .. })
                && self.ensure_repository_exists(&target).await.is_ok();
            if is_writable && copy.verify_password().await.is_ok() {
                self.store_password(&place, password, public_key, kept_key)
                    .await?;
            }
        }
        Ok(())
    }

    /// Stores the password beside one repository for `public_key` and `kept_key`, and for no replaced key.
    async fn store_password(
        &self,
        listing: &Listing,
        password: &str,
        public_key: &str,
        kept_key: Option<&str>,
    ) -> Result<(), BackupError> {
        let key = recovery_key::parse_public(public_key)?;
        let mut keys = vec![key.clone()];
        keys.extend(kept_key.map(recovery_key::parse_public).transpose()?);
        let mut files = vec![(
            PASSWORD_FILE,
            recovery_key::encrypt_for_all(password.as_bytes(), &keys)?,
        )];

        // The owner may come back outside the pool and write the first file for its own key again. It then reaches
        // every target but a host of the pool.
        let key_file = key_file_name(&key);
        if listing.owner != self.replication.host_id() && listing.destination.machine.is_none() {
            files.push((
                key_file.as_str(),
                recovery_key::encrypt(password.as_bytes(), &key)?,
            ));
        }

        let target = self.target_of(listing);
        self.write_metadata_files(&target, files).await?;
        self.remove_replaced_key_files(&target).await
    }

    /// Reports the repositories that the latest key does not open, once every host has had its chance to change that.
    pub(crate) fn earlier_key_problems(&self) -> Vec<Problem> {
        let passes = lock(&self.catalog.rekeying.passes).clone();
        let mut listings = self.repositories_with_earlier_key();
        listings.retain(|listing| {
            self.maintains(listing) && passes.get(&listing.key()).is_some_and(|count| *count > 2)
        });

        let problem = |listing: &Listing| Problem::BackupsNeedEarlierKey {
            folder: format!(
                "{} ({})",
                self.target_name(&listing.destination),
                listing.owner_name
            ),
        };
        listings.iter().map(problem).collect()
    }
}

#[cfg(test)]
mod tests {
    use api::{BackupDestination, Timestamp};
    use uuid::Uuid;

    use super::*;
    use crate::catalog::tables::{Adoption, Password};

    #[test]
    fn pool_that_a_repository_comes_from_keeps_its_way_in() {
        let (owner, at) = (Uuid::from_u128(1), Timestamp::default());
        let destination = BackupDestination {
            folder: "/backups".to_owned(),
            machine: None,
        };
        let mut listing = Listing::without_password(owner, "atlas", destination, Vec::new());
        listing.password = Some(Password("secret".to_owned()));
        let rotation = RecoveryKeyRotation {
            recovery_key: "third".to_owned(),
            rotated_at: at,
            replaced_keys: Vec::new(),
        };

        for (adoption, is_held) in [(Adoption::Unconfirmed, true), (Adoption::Confirmed, false)] {
            let mut catalog = StoredCatalog::default();
            catalog.removed_hosts.insert(owner);
            catalog.shared.adoptions.set(owner.to_string(), adoption, at);
            assert_eq!(needs_earlier_key(&catalog, &listing, &rotation), !is_held);

            let rekeyed = Listing {
                recovery_key: "second".to_owned(),
                adopted_key: Some("first".to_owned()),
                ..listing.clone()
            };
            assert_eq!(
                key_to_keep(&catalog, &rekeyed).as_deref(),
                is_held.then_some("first")
            );
        }
    }
}
