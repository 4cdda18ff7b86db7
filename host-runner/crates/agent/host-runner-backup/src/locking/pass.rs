//! One pass over a locked target: probes it, locks the folders that need it, and frees space.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::{RemoteTarget, Timestamp};
use uuid::Uuid;

use super::cleanup::clean_up;
use super::period::{HOUR_MS, checked_time, lock_end};
use super::probe::prove_lock;
use super::progress::LockProgress;
use crate::remote::VersionedBucket;
use crate::{BackupError, BackupManager};

const UPKEEP_INTERVAL: Duration = Duration::from_secs(3_600);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
const PROBE_INTERVAL_MS: i64 = 24 * HOUR_MS;
/// A host renews its folder's lock point daily. After this time, the others do it.
const STAND_IN_AFTER_MS: i64 = 26 * HOUR_MS;

impl BackupManager {
    /// Runs one pass over a target that has been locked for `days` since `changed_at`.
    pub(super) async fn lock_folders(
        &self,
        target: &RemoteTarget,
        days: u16,
        changed_at: Timestamp,
        progress: &mut LockProgress,
    ) -> Result<(), BackupError> {
        let bucket = self.targets.bucket(target.id)?;
        let time = checked_time(&bucket, days).await?;
        let host = self.replication.host_id();

        // Before the cleanup, which relies on the storage to refuse.
        let proof_age_ms = progress.proven_at.map(|at| time.unix_ms() - at.unix_ms());
        if !proof_age_ms.is_some_and(|age| (0..PROBE_INTERVAL_MS).contains(&age)) {
            prove_lock(&bucket, host, time).await?;
            progress.proven_at = Some(time);
        }

        let mut owners = progress.written.clone();
        if progress.is_upkeep_due(Instant::now()) {
            owners.insert(host);
            owners.extend(&progress.absent);
            owners.extend(self.neglected_folders(&bucket, changed_at, time).await?);
            progress.upkeep_at = Some(Instant::now() + UPKEEP_INTERVAL);
        }

        // One folder's failure must not leave the others unlocked.
        let mut result = Ok(());
        for owner in owners {
            let locked = self
                .lock_folder(target, &bucket, owner, (time, lock_end(time, days)), progress)
                .await;
            let cleaned = match locked {
                Ok(()) => clean_up_if_due(&bucket, owner, time, progress).await,
                Err(error) => Err(error),
            };
            result = result.and(cleaned);
        }
        result
    }

    /// Returns the hosts that are down or removed, unless one with a lower ID than this one's answers.
    pub(super) fn absent_owners(&self) -> BTreeSet<Uuid> {
        let host = self.replication.host_id();
        let mut owners = self.folder_owners();

        // Until this host has heard from its peers, they all look down.
        if self.is_discovering_peers() || owners.range(..host).any(|owner| self.is_answering(*owner)) {
            return BTreeSet::new();
        }
        owners.retain(|owner| *owner != host && !self.is_answering(*owner));
        owners
    }

    /// Returns the hosts whose folders nobody has locked in time.
    async fn neglected_folders(
        &self,
        bucket: &VersionedBucket,
        changed_at: Timestamp,
        time: Timestamp,
    ) -> Result<Vec<Uuid>, BackupError> {
        let points = bucket.lock_points().await?.into_iter();
        let confirmed = points.filter(|point| point.info.is_date_confirmed);
        let newest: BTreeMap<Uuid, Timestamp> = confirmed
            .map(|point| (point.info.host, point.info.taken_at))
            .collect();

        let is_neglected = |owner: &Uuid| match newest.get(owner) {
            Some(taken_at) => time.unix_ms() - taken_at.unix_ms() > STAND_IN_AFTER_MS,
            // The owner gets some time to learn of a new lock.
            None => time.unix_ms() - changed_at.unix_ms() > HOUR_MS / 2,
        };
        Ok(self.folder_owners().into_iter().filter(is_neglected).collect())
    }

    /// Returns the hosts whose folders belong to this pool. Another pool may use the same target.
    fn folder_owners(&self) -> BTreeSet<Uuid> {
        let mut owners: BTreeSet<Uuid> = self.repository_owners().into_keys().collect();
        if let Ok(pool) = self.host_info.cluster_config() {
            owners.extend(pool.active_members().map(|member| member.machine));
        }
        owners
    }

    /// Runs one pass over a target that is no longer locked.
    pub(super) async fn clean_up_after_lock(
        &self,
        target: Uuid,
        progress: &mut LockProgress,
    ) -> Result<(), BackupError> {
        let bucket = self.targets.bucket(target)?;
        let time = bucket.time().await?;
        progress.upkeep_at = Some(Instant::now() + CLEANUP_INTERVAL);

        for owner in self.folder_owners() {
            clean_up_if_due(&bucket, owner, time, progress).await?;
        }
        Ok(())
    }
}

async fn clean_up_if_due(
    bucket: &VersionedBucket,
    owner: Uuid,
    time: Timestamp,
    progress: &mut LockProgress,
) -> Result<(), BackupError> {
    if progress
        .cleaned_at
        .get(&owner)
        .is_none_or(|at| at.elapsed() >= CLEANUP_INTERVAL)
    {
        clean_up(bucket, owner, time).await?;
        progress.cleaned_at.insert(owner, Instant::now());
    }
    Ok(())
}
