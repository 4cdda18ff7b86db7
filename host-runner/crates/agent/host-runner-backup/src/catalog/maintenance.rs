//! Removes expired and deleted backups from the pool's repositories.
//!
//! [Retention](crate::retention) says when a backup expires. This module decides whether this host knows enough to act
//! on that. A repository is maintained by its owner, and by any other host while the owner does not answer.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::{BackupDestination, Timestamp};
use uuid::Uuid;

use super::managed;
use super::tables::{Listing, Mark};
use crate::reading::has_hold_expired;
use crate::restic::{ResticRepository, StoredBackup};
use crate::retention::{self, ClockReadings, Policy};
use crate::sys::clock::now;
use crate::{BackupError, BackupManager, BackupSetup, RETRY_DELAY, STARTUP_GRACE_PERIOD, lock};

const SWEEP_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// What a sweep may remove from a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SweepScope {
    /// The backups that a user has deleted.
    DeletedOnly,
    DeletedAndExpired,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SweepOutcome {
    Done,
    RetrySoon,
}

impl BackupManager {
    /// Does the upkeep that is due outside of this host's own daily check and prune.
    pub(crate) async fn maintain_repositories(&self) {
        self.update_listings().await;
        self.follow_moved_repositories().await;
        if lock(&self.catalog.sweep_at).is_some_and(|at| at > Instant::now()) {
            return;
        }

        // Set first, so that a request that arrives during the sweep leads to another.
        *lock(&self.catalog.sweep_at) = Some(Instant::now() + SWEEP_INTERVAL);
        self.trim_cache().await;
        let outcome = Box::pin(self.sweep()).await;

        // The delay grows with the agent's uptime, because just after a start the peers and shares are about to come up.
        if outcome == SweepOutcome::RetrySoon
            && let Some(at) = lock(&self.catalog.sweep_at).as_mut()
        {
            *at = Instant::now() + self.started_at.elapsed().min(RETRY_DELAY);
        }
    }

    async fn sweep(&self) -> SweepOutcome {
        let listings = self.repositories_to_sweep();
        if listings.is_empty() {
            return SweepOutcome::Done;
        }

        // The peers may know of a pin or a longer retention. Their answers also show whose repositories are unattended.
        Box::pin(self.fetch_jobs(self.peers())).await;
        let expired = self.all_expired().await;

        // While the peers are being discovered, only deleted backups go, so the expired ones need another sweep.
        let mut outcome = if self.is_discovering_peers() {
            SweepOutcome::RetrySoon
        } else {
            SweepOutcome::Done
        };

        // One unreachable or damaged repository must not keep the others from being swept.
        for listing in listings.iter().filter(|listing| self.maintains(listing)) {
            match self.sweep_repository(listing, &expired).await {
                Ok(SweepOutcome::Done) => {}
                Ok(SweepOutcome::RetrySoon) => outcome = SweepOutcome::RetrySoon,
                Err(error) => {
                    tracing::warn!(owner = %listing.owner, %error, "cannot remove old backups from a repository");
                    outcome = SweepOutcome::RetrySoon;
                }
            }
        }
        outcome
    }

    fn repositories_to_sweep(&self) -> Vec<Listing> {
        let catalog = self.catalog.store.get();
        let listings = catalog.shared.repositories.values();

        listings
            .filter(|listing| listing.password.is_some())
            // A repository that has left with a removed host is that host's to prune.
            .filter(|listing| !catalog.shared.has_lost(listing, &catalog.removed_hosts))
            // A current one has its daily prune, but a user's deletion does not wait for that.
            .filter(|listing| !self.is_own_current(listing) || !self.deleted_in(listing).is_empty())
            .cloned()
            .collect()
    }

    /// `expired` only tells whether the repository is worth a visit. What goes is decided again, on a fresh listing.
    async fn sweep_repository(
        &self,
        listing: &Listing,
        expired: &BTreeSet<String>,
    ) -> Result<SweepOutcome, BackupError> {
        let scope = self.sweep_scope(listing);
        let has_work = match scope {
            SweepScope::DeletedOnly => !self.deleted_in(listing).is_empty(),
            // Only another check can clear a finding of damage.
            SweepScope::DeletedAndExpired => {
                !self.unwanted_in(listing, expired).is_empty() || !listing.is_sound
            }
        };
        if !has_work {
            return Ok(SweepOutcome::Done);
        }

        // A restore may be reading the very backup that would go.
        let Ok(_no_restore) = self.restore_lock.try_lock() else {
            return Ok(SweepOutcome::RetrySoon);
        };

        // restic would retry an unreachable or read-only target for minutes, while this host's backups wait.
        if !self.can_write(listing).await {
            return Ok(SweepOutcome::RetrySoon);
        }

        // A user's deletion needs no check: it does not count on any other backup.
        self.forget(listing, &BTreeSet::new()).await?;

        // In a damaged repository, an expired backup may be the only one that can be restored.
        if scope == SweepScope::DeletedAndExpired && self.check_unattended(listing).await? {
            self.prune(listing).await?;
        }
        Ok(SweepOutcome::Done)
    }

    fn sweep_scope(&self, listing: &Listing) -> SweepScope {
        // This host's current repositories are pruned after their daily checks.
        if self.is_own_current(listing) {
            return SweepScope::DeletedOnly;
        }

        // Until this host has heard from its peers, it may not know of a pin.
        if self.is_discovering_peers() {
            return SweepScope::DeletedOnly;
        }

        // A host that is cut off takes every other repository for unattended.
        if listing.owner != self.replication.host_id() && !self.hears_majority() {
            return SweepScope::DeletedOnly;
        }

        SweepScope::DeletedAndExpired
    }

    /// Applies retention to this host's repository, which the caller has checked.
    pub(crate) async fn prune_own(&self, setup: &BackupSetup) -> Result<(), BackupError> {
        let is_cut_off = self.is_cut_off();
        self.prune(&self.own_listing(setup)).await?;

        self.activity_at(setup.destination(), |activity| {
            activity.is_expiry_postponed = is_cut_off;
        });
        Ok(())
    }

    /// Returns whether the last prune let nothing expire, and another one now would. A peer that is off every night
    /// would otherwise keep all backups for ever.
    pub(crate) fn can_resume_expiry(&self, target: &BackupDestination) -> bool {
        self.activity_at(target, |activity| activity.is_expiry_postponed) && !self.is_cut_off()
    }

    async fn prune(&self, listing: &Listing) -> Result<(), BackupError> {
        // A backup that is only in an outdated listing must not replace one that exists.
        self.relist(listing.clone()).await?;
        let expired = self.all_expired().await;
        self.forget(listing, &expired).await?;

        // Even if nothing was forgotten now: deletions, killed backups and a killed prune leave unused data too.
        let (_, repository) = self.open_listing(listing)?;
        self.remove_stale_locks(listing, &repository).await?;
        self.free_unused_data(&repository).await
    }

    /// Removes the holds that have expired, and then the data that nothing refers to.
    pub(crate) async fn free_unused_data(&self, repository: &ResticRepository) -> Result<(), BackupError> {
        let time = self.agreed_time(&self.catalog.store.get().clock);
        let holds = repository.holds().await?.into_iter();
        let expired =
            holds.filter(|(_, taken_at)| time.is_some_and(|time| has_hold_expired(*taken_at, time)));
        let expired: Vec<String> = expired.map(|(id, _)| id).collect();

        self.locks.note_removal(&expired);
        repository.forget(&expired).await?;
        repository.prune().await
    }

    /// Removes the backups that a user has deleted, and those in `expired`.
    async fn forget(&self, listing: &Listing, expired: &BTreeSet<String>) -> Result<(), BackupError> {
        let unwanted = self.unwanted_in(listing, expired);
        if unwanted.is_empty() {
            return Ok(());
        }

        let (_, repository) = self.open_listing(listing)?;
        self.remove_stale_locks(listing, &repository).await?;

        // Announced first, or the watch over a locked target would take the removal for an attack.
        self.locks.note_removal(&unwanted);
        repository.forget(&unwanted).await?;

        // The catalog must not go on offering these backups, or counting on them in the next verdict.
        self.relist(listing.clone()).await
    }

    fn deleted_in(&self, listing: &Listing) -> Vec<String> {
        self.unwanted_in(listing, &BTreeSet::new())
    }

    /// Returns the IDs of a repository's backups that a user has deleted, or that are in `expired`.
    fn unwanted_in(&self, listing: &Listing, expired: &BTreeSet<String>) -> Vec<String> {
        let catalog = self.catalog.store.get();
        let Some(current) = catalog.shared.repositories.get(&listing.key()) else {
            return Vec::new();
        };

        // The marks are read again, so that a pin also wins if it arrived after the verdict.
        let is_unwanted = |backup: &&StoredBackup| match catalog.shared.marks.get(backup.identity()) {
            Some(Mark::Pinned) => false,
            Some(Mark::Deleted) => true,
            Some(Mark::Unpinned) | None => expired.contains(&backup.id),
        };
        current
            .backups
            .iter()
            .filter(is_unwanted)
            .map(|backup| backup.id.clone())
            .collect()
    }

    /// Returns the IDs of the expired backups in all repositories.
    async fn all_expired(&self) -> BTreeSet<String> {
        // In this order, the policy covers every listed backup, also of a repository that was adopted just now.
        let catalog = self.catalog.store.get();
        let policy = self.retention_policy().await;

        self.expired(&managed(&catalog.restore_points(None)), &policy)
            .await
    }

    /// Returns the IDs of those `backups` that have expired. They must be intact, and newest first.
    pub(crate) async fn expired(&self, backups: &[&StoredBackup], policy: &Policy) -> BTreeSet<String> {
        // A job's retention counts backups by their dates, so a wrong clock would affect more than the expiry by age.
        self.observe_clock();
        let clock = self.catalog.store.get().clock.clone();
        if clock.has_just_jumped() {
            tracing::info!(
                "the clock has jumped, or the host was off for days; old backups stay for another day"
            );
            return BTreeSet::new();
        }

        if self.is_cut_off() {
            tracing::info!("too few hosts answer to know of all pins; old backups stay until more do");
            return BTreeSet::new();
        }

        // Beside suspended hosts, or after it has left the pool, this host knows the fate of its own instances only.
        let mut backups = backups.to_vec();
        if !self.hears_majority() {
            let local = self.local_instances().await;
            backups.retain(|backup| local.contains(&backup.instance));
        }

        let time = self.agreed_time(&clock);
        retention::assess(&backups, policy)
            .into_iter()
            .filter(|(_, verdict)| verdict.has_expired(time))
            .map(|(id, _)| id.to_owned())
            .collect()
    }

    /// Returns the time that has passed by this host's daily readings, and by the clock of every peer that answers.
    fn agreed_time(&self, clock: &ClockReadings) -> Option<Timestamp> {
        // A clock that is steadily ahead passes its own daily readings. The slowest one can only keep backups longer.
        let slowest_offset_ms = lock(&self.catalog.answering).values().copied().fold(0, i64::min);
        let slowest_peer = Timestamp::from_unix_ms(now().unix_ms() + slowest_offset_ms)?;

        Some(clock.confirmed_time()?.min(slowest_peer))
    }

    /// Takes the daily reading of the clock.
    pub(crate) fn observe_clock(&self) {
        let catalog = self.catalog.store.get();
        let has_repositories = catalog.shared.repositories.values().next().is_some();

        // The readings are stored, so that a restart neither confirms a wrong clock nor starts the count again. A new
        // one can let backups expire, so it also starts a sweep.
        let mut clock = catalog.clock.clone();
        clock.observe(now());
        if has_repositories && clock != catalog.clock {
            self.catalog.store.update_or_log(|catalog| catalog.clock = clock);
            self.catalog.cancel_delays();
        }
    }

    /// Returns whether this host looks after a repository. Several hosts may do so for an absent owner, and restic's
    /// lock keeps them apart.
    pub(super) fn maintains(&self, listing: &Listing) -> bool {
        listing.owner == self.replication.host_id() || !self.is_answering(listing.owner)
    }

    pub(crate) fn is_discovering_peers(&self) -> bool {
        self.started_at.elapsed() < STARTUP_GRACE_PERIOD && !self.peers().is_empty()
    }

    /// Returns whether the pool may be in use, and backups be pinned, without this host learning of it.
    fn is_cut_off(&self) -> bool {
        let Ok(pool) = self.host_info.cluster_config() else {
            return true;
        };

        let is_suspended = |peer: Uuid| pool.member(peer).is_some_and(|member| member.asleep.is_some());
        let awake = self.peers().into_iter().filter(|peer| !is_suspended(*peer));
        is_minority(awake.map(|peer| self.is_answering(peer)))
    }

    /// Returns whether this host and the peers that answer are most of the pool.
    fn hears_majority(&self) -> bool {
        let heard = lock(&self.catalog.answering).len() + 1;
        let hosts = self.peers().len() + 1;

        // A host that has left is alone, but the pool still uses its backups.
        2 * heard > hosts && !self.catalog.store.get().scope.has_left()
    }
}

/// Returns whether a host and those of its peers that answer are at most half of them all.
fn is_minority(answers: impl Iterator<Item = bool>) -> bool {
    let lead: i64 = answers
        .map(|has_answered| if has_answered { 1 } else { -1 })
        .sum();
    lead < 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_cut_off_unless_it_hears_most_of_the_pool() {
        for (answers, expected) in [
            (&[][..], false),
            (&[true], false),
            (&[false], true),
            (&[true, false], false),
            (&[true, false, false], true),
        ] {
            assert_eq!(is_minority(answers.iter().copied()), expected, "{answers:?}");
        }
    }
}
