//! Keeps the listings current, and removes expired and deleted backups from the pool's repositories.
//!
//! A repository is maintained by its owner, and by any other host while the owner does not answer.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::{Problem, Timestamp};

use super::managed;
use super::tables::{Listing, Mark};
use crate::restic::{DataSubset, StoredBackup};
use crate::retention::{self, Policy};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::{BackupError, BackupManager, BackupSetup, RETRY_DELAY, STARTUP_GRACE_PERIOD, lock, restic_cache};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const FIRST_SEARCH_DELAY: Duration = Duration::from_secs(10);
/// Number of daily checks that read all data of a repository without an owner.
const CHECK_ROTATION_DAYS: u32 = 30;

impl BackupManager {
    /// Takes the daily reading of the clock.
    pub(crate) fn observe_clock(&self) {
        let catalog = self.catalog.store.get();
        let mut clock = catalog.clock.clone();
        clock.observe(now());
        if clock != catalog.clock && catalog.shared.repositories.values().next().is_some() {
            self.catalog.store.update_or_log(|catalog| catalog.clock = clock);
            self.catalog.cancel_delays();
        }
    }

    /// Lists this host's repository after a start or a change of its state, and any whose listing is in doubt.
    pub(crate) async fn update_listings(&self) {
        let catalog = self.catalog.store.get();
        let own = self.current_setup().map(|setup| self.own_listing(&setup));
        let mut due = Vec::new();
        {
            let mut relist_at = lock(&self.catalog.relist_at);
            if let Some(own) = &own {
                let known = catalog.shared.repositories.get(&own.key());
                let at = relist_at.entry(own.key()).or_insert(Some(Instant::now()));
                if at.is_none() && known.is_none_or(|known| known.without_backups() != *own) {
                    *at = Some(Instant::now());
                }
            }
            relist_at.retain(|key, at| {
                let own = own.as_ref().filter(|own| own.key() == *key);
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

    /// Returns whether this host has heard from most of its pool, and so knows the pins and the instances of others.
    fn is_informed(&self) -> bool {
        let (answering, peers) = (lock(&self.catalog.answering).len(), self.peers().len());
        !self.catalog.store.get().scope.has_left() && 2 * (answering + 1) > peers + 1
    }

    /// Returns the IDs of those `backups` that have expired. They must be intact, and newest first.
    pub(crate) async fn expired(&self, backups: &[&StoredBackup], policy: &Policy) -> BTreeSet<String> {
        let (local, is_informed) = (self.local_instances().await, self.is_informed());
        self.observe_clock();
        let clock = self.catalog.store.get().clock.clone();
        if clock.has_just_jumped() {
            tracing::info!(
                "the clock has jumped, or the host was off for days; old backups stay for another day"
            );
            return BTreeSet::new();
        }
        let slowest_peer_ms = lock(&self.catalog.answering).values().copied().fold(0, i64::min);
        let time = (clock.confirmed_time()).min(Timestamp::from_unix_ms(now().unix_ms() + slowest_peer_ms));
        let verdicts = retention::assess(backups, policy);
        let expired = backups.iter().filter(|backup| {
            (is_informed || local.contains(&backup.instance))
                && verdicts
                    .get(backup.id.as_str())
                    .is_some_and(|verdict| verdict.has_expired(time))
        });
        expired.map(|backup| backup.id.clone()).collect()
    }

    /// Returns the IDs of the expired backups in all repositories.
    async fn all_expired(&self) -> BTreeSet<String> {
        let (policy, catalog) = (self.retention_policy().await, self.catalog.store.get());
        self.expired(&managed(&catalog.restore_points(None)), &policy)
            .await
    }

    /// Returns the IDs of a repository's backups that are in `expired` or were deleted by a user.
    fn to_remove(&self, key: &str, expired: &BTreeSet<String>) -> Vec<String> {
        let catalog = self.catalog.store.get();
        let backups = catalog
            .shared
            .repositories
            .get(key)
            .into_iter()
            .flat_map(|listing| &listing.backups);
        let unwanted = backups.filter(|backup| match catalog.shared.marks.get(backup.identity()) {
            Some(Mark::Pinned) => false,
            Some(Mark::Deleted) => true,
            Some(Mark::Unpinned) | None => expired.contains(&backup.id),
        });
        unwanted.map(|backup| backup.id.clone()).collect()
    }

    /// Applies retention to this host's repository, which the caller has checked.
    pub(crate) async fn prune_own(&self, setup: &BackupSetup) -> Result<(), BackupError> {
        self.prune(&self.own_listing(setup)).await
    }

    async fn prune(&self, listing: &Listing) -> Result<(), BackupError> {
        self.relist(listing.clone()).await?;
        self.forget(listing, &self.all_expired().await).await?;
        self.open_listing(listing)?.1.prune().await
    }

    async fn forget(&self, listing: &Listing, expired: &BTreeSet<String>) -> Result<(), BackupError> {
        let (ids, (_, repository)) = (
            self.to_remove(&listing.key(), expired),
            self.open_listing(listing)?,
        );
        if ids.is_empty() {
            return Ok(());
        }
        self.remove_stale_locks(listing, &repository).await?;
        repository.forget(&ids).await?;
        self.relist(listing.clone()).await
    }

    fn maintains(&self, listing: &Listing) -> bool {
        listing.owner == self.replication.host_id() || !self.is_answering(listing.owner)
    }

    /// Does the upkeep that is due outside of this host's own daily check and prune.
    pub(crate) async fn maintain_repositories(&self) {
        self.update_listings().await;
        self.follow_moved_repositories().await;
        if lock(&self.catalog.sweep_at).is_some_and(|at| at > Instant::now()) {
            return;
        }
        // Set first, so that a request that arrives during the sweep leads to another.
        *lock(&self.catalog.sweep_at) = Some(Instant::now() + DAY);
        self.trim_cache().await;
        if !self.sweep().await
            && let Some(at) = lock(&self.catalog.sweep_at).as_mut()
        {
            *at = Instant::now() + self.started_at.elapsed().min(RETRY_DELAY);
        }
    }

    async fn trim_cache(&self) {
        let (catalog, dir) = (self.catalog.store.get(), self.state_dir.join(restic_cache::DIR));
        let backups = (catalog.shared.repositories.values()).flat_map(|listing| &listing.backups);
        let known = backups.map(|backup| backup.id.clone()).collect();
        let trim = move || restic_cache::remove_unknown_snapshots(&dir, &known);
        let _retried_tomorrow = spawn_blocking_thread(trim).await;
    }

    /// Returns whether nothing is left to do.
    async fn sweep(&self) -> bool {
        let (catalog, none) = (self.catalog.store.get(), BTreeSet::new());
        let has_work = |listing: &&Listing| {
            listing.password.is_some()
                && !listing.is_lost(&catalog.removed_hosts)
                && (!self.is_own_current(listing) || !self.to_remove(&listing.key(), &none).is_empty())
        };
        let listings: Vec<&Listing> = catalog.shared.repositories.values().filter(has_work).collect();
        if listings.is_empty() {
            return true;
        }
        let peers = self.peers();
        let is_starting = !peers.is_empty() && self.started_at.elapsed() < STARTUP_GRACE_PERIOD;
        Box::pin(self.fetch_jobs(peers)).await;
        let (expired, mut is_done) = (self.all_expired().await, !is_starting);
        for listing in listings.into_iter().filter(|listing| self.maintains(listing)) {
            let is_own = listing.owner == self.replication.host_id();
            let may_prune = !is_starting && !self.is_own_current(listing) && (is_own || self.is_informed());
            let unwanted = self.to_remove(&listing.key(), if may_prune { &expired } else { &none });
            if unwanted.is_empty() && (listing.is_sound || !may_prune) {
                continue;
            }
            let no_restore = self.restore_lock.try_lock();
            if no_restore.is_err() || !self.can_write(listing).await {
                is_done = false;
                continue;
            }
            let result = async {
                self.forget(listing, &none).await?;
                if may_prune && self.check_unattended(listing).await? {
                    self.prune(listing).await?;
                }
                Ok::<(), BackupError>(())
            };
            if let Err(error) = Box::pin(result).await {
                tracing::warn!(owner = %listing.owner, %error, "cannot remove old backups from a repository");
                is_done = false;
            }
        }
        is_done
    }

    /// Checks a repository that no host checks daily, and returns whether it is sound.
    async fn check_unattended(&self, listing: &Listing) -> Result<bool, BackupError> {
        let (_, repository) = self.open_listing(listing)?;
        self.remove_stale_locks(listing, &repository).await?;
        let day = u32::try_from(now().unix_ms() / 86_400_000).unwrap_or(0);
        let subset = DataSubset {
            number: day % CHECK_ROTATION_DAYS + 1,
            count: CHECK_ROTATION_DAYS,
        };
        // Damage is cleared only by reading all data. The metadata goes first, because restic retries a missing pack.
        let data = if listing.is_sound { subset } else { DataSubset::ALL };
        let is_sound = repository.check_integrity(None).await?.is_none()
            && repository.check_integrity(Some(data)).await?.is_none();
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
                && !listing.is_lost(&catalog.removed_hosts)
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

    /// Looks for the repositories of earlier targets at the jobs' target, to which they may have been copied.
    async fn follow_moved_repositories(&self) {
        {
            let mut last = lock(&self.catalog.last_search);
            if last.is_some_and(|(at, delay)| at.elapsed() < delay) {
                return;
            }
            let delay = last.map_or(FIRST_SEARCH_DELAY, |(_, delay)| (2 * delay).min(DAY));
            *last = Some((Instant::now(), delay));
        }
        let mut targets: Vec<_> = self.jobs().jobs.into_iter().map(|job| job.spec.target).collect();
        targets.dedup();
        let catalog = self.catalog.store.get();
        let stranded = (catalog.shared.repositories.values()).filter(|listing| {
            !listing.backups.is_empty() && !self.is_in_use(listing) && self.maintains(listing)
        });
        for listing in stranded.collect::<Vec<&Listing>>() {
            for destination in &targets {
                let moved = Listing {
                    destination: destination.clone(),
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
