//! Keeps the listings of the repositories current, and checks those that no host checks daily. Deletes no backup.

use std::time::{Duration, Instant};

use api::Problem;

use super::tables::Listing;
use crate::restic::DataSubset;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::{BackupError, BackupManager, lock, restic_cache};

const FIRST_SEARCH_DELAY: Duration = Duration::from_secs(10);
const SEARCH_DELAY_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Number of daily checks that read all data of a repository without an owner.
const CHECK_ROTATION_DAYS: u32 = 30;

impl BackupManager {
    /// Lists this host's repositories after a start or a change of their state, and any whose listing is in doubt.
    pub(crate) async fn update_listings(&self) {
        let catalog = self.catalog.store.get();
        let own: Vec<Listing> = self
            .setups()
            .iter()
            .map(|setup| self.own_listing(setup))
            .collect();
        let mut due = Vec::new();
        {
            let mut relist_at = lock(&self.catalog.relist_at);
            for own in &own {
                let known = catalog.shared.repositories.get(&own.key());
                let at = relist_at.entry(own.key()).or_insert(Some(Instant::now()));
                if at.is_none() && known.is_none_or(|known| known.without_backups() != *own) {
                    *at = Some(Instant::now());
                }
            }
            relist_at.retain(|key, at| {
                let own = own.iter().find(|own| own.key() == *key);
                let listing = own.or_else(|| {
                    catalog
                        .shared
                        .repositories
                        .get(key)
                        .filter(|known| self.is_in_use(known))
                });
                due.extend(
                    listing
                        .filter(|_| at.is_some_and(|at| at <= Instant::now()))
                        .cloned(),
                );
                listing.is_some_and(|listing| listing.password.is_some())
            });
        }
        for listing in due {
            if let Err(error) = self.relist(listing).await {
                tracing::debug!(%error, "cannot list a backup repository");
            }
        }
    }

    pub(super) async fn trim_cache(&self) {
        let (catalog, dir) = (self.catalog.store.get(), self.state_dir.join(restic_cache::DIR));
        let backups = (catalog.shared.repositories.values()).flat_map(|listing| &listing.backups);
        let known = backups.map(|backup| backup.id.clone()).collect();
        let trim = move || restic_cache::remove_unknown_snapshots(&dir, &known);
        let _retried_tomorrow = spawn_blocking_thread(trim).await;
    }

    /// Checks a repository that no host checks daily, and returns whether it is sound.
    pub(super) async fn check_unattended(&self, listing: &Listing) -> Result<bool, BackupError> {
        let (_, repository) = self.open_listing(listing)?;
        self.remove_stale_locks(listing, &repository).await?;

        // The date chooses the part, so that whichever host checks continues the rotation without shared state.
        let day = u32::try_from(now().unix_ms() / 86_400_000).unwrap_or(0);
        let subset = DataSubset {
            number: day % CHECK_ROTATION_DAYS + 1,
            count: CHECK_ROTATION_DAYS,
        };

        // Damage is cleared only by reading all data. The metadata goes first, because restic retries a missing pack.
        let data = if listing.is_sound { subset } else { DataSubset::ALL };
        let is_sound = repository.check_integrity(None).await?.is_none()
            && repository.check_integrity(Some(data)).await?.is_none();

        // Through the catalog, no host's retention counts on these backups while they may be damaged.
        self.catalog.store.update(|catalog| {
            if let Some(known) = catalog.shared.repositories.get(&listing.key()).cloned() {
                (catalog.shared.repositories).set(listing.key(), Listing { is_sound, ..known }, now());
            }
        })?;
        Ok(is_sound)
    }

    /// Reports the damaged repositories that no owner repairs.
    pub(crate) fn unattended_damage(&self) -> Vec<Problem> {
        let catalog = self.catalog.store.get();
        let damaged = catalog.shared.repositories.values().filter(|listing| {
            !listing.is_sound
                && !listing.backups.is_empty()
                && !catalog.shared.has_lost(listing, &catalog.removed_hosts)
                && !self.is_own_current(listing)
                && self.maintains(listing)
        });
        let problem = |listing: &Listing| Problem::BackupsDamaged {
            folder: format!(
                "{} ({})",
                self.target_name(&listing.destination),
                listing.owner_name
            ),
            backups: 0,
        };
        damaged.map(problem).collect()
    }

    /// Looks for the repositories of earlier targets at the jobs' targets, to which they may have been copied.
    pub(super) async fn follow_moved_repositories(&self) {
        {
            let mut last = lock(&self.catalog.last_search);
            if last.is_some_and(|(at, delay)| at.elapsed() < delay) {
                return;
            }
            let delay = last.map_or(FIRST_SEARCH_DELAY, |(_, delay)| (2 * delay).min(SEARCH_DELAY_MAX));
            *last = Some((Instant::now(), delay));
        }
        Box::pin(self.locate_repositories_of_removed_hosts()).await;

        let catalog = self.catalog.store.get();
        let stranded = (catalog.shared.repositories.values()).filter(|listing| {
            !listing.backups.is_empty() && !self.is_in_use(listing) && self.maintains(listing)
        });
        for listing in stranded.collect::<Vec<&Listing>>() {
            for destination in self.job_targets_of(listing.owner) {
                let moved = Listing {
                    destination,
                    ..listing.clone()
                };
                if self
                    .ensure_repository_exists(&self.target_of(&moved))
                    .await
                    .is_err()
                {
                    continue;
                }
                if moved.password.is_some() {
                    if let Err(error) = self.relist(moved).await {
                        tracing::debug!(%error, "cannot list a moved backup repository");
                    }
                } else if catalog.shared.repositories.get(&moved.key()).is_none() {
                    (self.catalog.store).update_or_log(|catalog| catalog.shared.record(moved, true, now()));
                }
            }
        }
    }
}
