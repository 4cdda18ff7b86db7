//! Writes a backup into the repository that has the instance's last one, so that a migration costs no full upload.
//!
//! Several hosts may therefore use one repository. restic's locks keep a check or a prune apart from their backups.

use std::time::{Duration, Instant};

use api::{Mib, Presence};
use rustix::fs::Access;
use uuid::Uuid;

use super::tables::Listing;
use crate::restic::{BackupRequest, ResticRepository};
use crate::target::BackupTarget;
use crate::{BackupError, BackupManager, BackupSetup, lock, with_io_timeout};

/// How long a backup waits for another host's check or prune.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(60 * 60);
const LOCK_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// restic's own limit, which it measures with the clocks of two hosts.
const LOCK_LIFETIME: Duration = Duration::from_secs(30 * 60);

impl BackupManager {
    /// Stores a backup and lists it. Returns the amount of new data.
    pub(crate) async fn write_backup(
        &self,
        request: &BackupRequest<'_>,
        setup: &BackupSetup,
        on_progress: &(impl Fn(u8) + Sync),
    ) -> Result<Mib, BackupError> {
        if let Some(listing) = self.repository_to_continue(request.instance, setup).await {
            match self.write_to(listing, request, on_progress).await {
                Err(error @ BackupError::Restic { .. }) if !error.is_locked() => {
                    tracing::warn!(instance = %request.instance, %error, "cannot continue in another host's repository");
                }
                result => return result,
            }
        }
        self.write_to(self.own_listing(setup), request, on_progress).await
    }

    /// Returns the repository of another host that has an instance's last backup, if a backup there is as safe as one
    /// in this host's own.
    async fn repository_to_continue(&self, instance: Uuid, setup: &BackupSetup) -> Option<Listing> {
        let (catalog, own) = (self.catalog.store.get(), self.own_listing(setup));
        let mut points = catalog.restore_points(Some(instance)).into_iter();
        let (_, listing) = points.find(|(_, listing)| listing.destination == own.destination)?;
        let mut copied_jobs = setup
            .jobs()
            .filter(|job| self.targets.offsite_copy(job.id).is_some());
        // Only the owner makes the off-site copies, and it does not run the job of this host alone.
        let makes_copies = copied_jobs.all(|job| job.spec.host.is_none() && self.is_answering(listing.owner));

        let is_suitable = listing.owner != own.owner
            && listing.password.is_some()
            && listing.is_sound
            && listing.damaged.is_empty()
            && !catalog.shared.awaits_confirmation(listing)
            // Only the owner stores the password for a new key.
            && listing.recovery_key == own.recovery_key
            && makes_copies
            // A removed host may still use its repository, and knows the password.
            && !catalog.removed_hosts.contains(&listing.owner);
        (is_suitable && self.can_write(listing).await).then(|| listing.clone())
    }

    /// Returns whether this host reaches a repository and may change it. restic would retry for minutes.
    pub(super) async fn can_write(&self, listing: &Listing) -> bool {
        let Ok((target, repository)) = self.open_listing(listing) else {
            return false;
        };
        if self.ensure_repository_exists(&target).await.is_err() {
            return false;
        }
        match target {
            BackupTarget::Directory(dir) => {
                let access = move || rustix::fs::access(dir.join("repository/snapshots"), Access::WRITE_OK);
                matches!(with_io_timeout(access).await, Ok(Ok(())))
            }
            BackupTarget::Host { target_host, owner } => {
                let remote = self.remote_repository(target_host, owner, &repository.password);
                remote.is_writable().await
            }
            BackupTarget::Remote { .. } => true,
            BackupTarget::Locked { .. } => false,
        }
    }

    async fn write_to(
        &self,
        listing: Listing,
        request: &BackupRequest<'_>,
        on_progress: &(impl Fn(u8) + Sync),
    ) -> Result<Mib, BackupError> {
        let (_, repository) = self.open_listing(&listing)?;
        let started = Instant::now();

        // Only the lock of a check or a prune is in a backup's way, so looking for stale ones first would rarely pay.
        let mut delay = Duration::ZERO;
        let written = loop {
            match repository.back_up(request, on_progress).await {
                Err(error) if error.is_locked() && started.elapsed() < LOCK_WAIT_MAX => {
                    tokio::time::sleep(delay).await;
                    delay = LOCK_POLL_INTERVAL;
                    self.remove_stale_locks(&listing, &repository).await?;
                }
                result => break result?,
            }
        };

        if let Some(target) = listing.destination.remote_target() {
            self.locks.note_write(target, listing.owner);
        }
        if let Err(error) = self.relist_after(listing, Some(written.backup)).await {
            tracing::warn!(%error, "cannot list a repository after a backup");
        }
        Ok(written.added)
    }

    /// Removes the locks that killed processes have left in this host's repository.
    pub(crate) async fn unlock_own(&self, setup: &BackupSetup) -> Result<(), BackupError> {
        self.remove_stale_locks(&self.own_listing(setup), &setup.repository)
            .await
    }

    /// `restic unlock` takes a live lock for stale if its host has the same name or another time, and a prune would
    /// then delete the data of a running backup. Where another host may be at work, locks are therefore removed only
    /// after this host has seen that nobody renews them.
    pub(super) async fn remove_stale_locks(
        &self,
        listing: &Listing,
        repository: &ResticRepository,
    ) -> Result<(), BackupError> {
        let (key, catalog) = (listing.key(), self.catalog.store.get());
        let host = self.replication.host_id();

        // A host writes into another's repository only for an instance that has a backup there.
        let mut remote = self.replication.cluster_network().registered_instances();
        remote.retain(|entry| entry.presence == Presence::Existing && entry.host != host);
        let mut backups = catalog
            .shared
            .repositories
            .get(&key)
            .into_iter()
            .flat_map(|known| &known.backups);
        let is_shared = listing.owner != host
            || backups.any(|backup| remote.iter().any(|instance| instance.id == backup.instance));
        if !is_shared {
            return repository.unlock().await;
        }

        // A running restic replaces its lock every five minutes, so the same IDs for half an hour belong to dead ones.
        let ids = repository.lock_ids().await?;
        let is_stale = {
            let mut locks = lock(&self.catalog.locks);
            let seen = locks.entry(key).or_insert_with(|| (Vec::new(), Instant::now()));
            if seen.0 != ids {
                *seen = (ids, Instant::now());
            }
            !seen.0.is_empty() && seen.1.elapsed() >= LOCK_LIFETIME
        };
        if is_stale {
            repository.remove_all_locks().await?;
        }
        Ok(())
    }
}
