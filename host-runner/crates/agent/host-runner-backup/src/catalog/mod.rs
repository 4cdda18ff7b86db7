//! The backup catalog: one list of the restore points in all of the pool's repositories, which every host keeps.
//!
//! The repositories are the truth. A host that changes one lists it again, and the listing spreads by gossip, with
//! the repository's password, the pins and the hosts' results. The list therefore outlives every host.

mod gossip;
mod listings;
mod maintenance;
mod policy;
mod reach;
mod rekeying;
mod saved;
mod store;
mod tables;
mod unattended;
mod writing;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use api::{
    BackupDestination, BackupExpiry, BackupRun, RestorePoint, RestorePointList, RetentionReason, Timestamp,
};
use uuid::Uuid;

pub use self::gossip::CatalogChanges;
pub use self::saved::SavedCatalog;
pub use self::tables::SealedSettings;

use self::rekeying::{Rekeying, needs_earlier_key};
use self::store::{CatalogStore, StoredCatalog};
use self::tables::{Adoption, Listing, Mark, Password};
use super::history::{self, HostHistory, RecordedTest};
use super::restic::{ResticRepository, StoredBackup};
use super::retention::{self, Verdict};
use super::target::BackupTarget;
use super::{BackupError, BackupManager, BackupSetup, configured_target, job_rules, lock, validation};
use crate::state::registry::InstanceRecords;
use crate::sys::clock::now;

/// The catalog, and the state of its upkeep since the agent started.
#[derive(Debug)]
pub struct BackupCatalog {
    store: CatalogStore,
    /// The peers that answered the last request for their catalog, and by how many milliseconds their clock is ahead.
    answering: Mutex<BTreeMap<Uuid, i64>>,
    /// When to list a repository again. `None` once it has been listed.
    relist_at: Mutex<BTreeMap<String, Option<Instant>>>,
    /// The locks of each shared repository, and since when they have been the same.
    locks: Mutex<BTreeMap<String, (Vec<String>, Instant)>>,
    /// `None` means now.
    sweep_at: Mutex<Option<Instant>>,
    /// The last search for repositories at the jobs' target, and the delay after it.
    last_search: Mutex<Option<(Instant, Duration)>>,
    rekeying: Rekeying,
}

impl BackupCatalog {
    pub fn open(state_dir: &Path) -> Self {
        Self {
            store: CatalogStore::open(state_dir),
            answering: Mutex::default(),
            relist_at: Mutex::default(),
            locks: Mutex::default(),
            sweep_at: Mutex::default(),
            last_search: Mutex::default(),
            rekeying: Rekeying::default(),
        }
    }

    /// Makes the next pass of the worker do whatever is waiting.
    pub fn cancel_delays(&self) {
        for at in lock(&self.relist_at).values_mut().flatten() {
            *at = Instant::now();
        }
        *lock(&self.sweep_at) = None;
        *lock(&self.last_search) = None;
        self.rekeying.wake.notify_one();
    }

    fn relist_soon(&self, key: String) {
        lock(&self.relist_at).insert(key, Some(Instant::now()));
    }

    /// Returns whether a repository may have backups that its listing lacks.
    pub fn is_behind(&self) -> bool {
        let relist_at = lock(&self.relist_at);
        relist_at.is_empty() || relist_at.values().any(Option::is_some)
    }

    /// Returns whether a user has deleted a backup, or another host has found it damaged. Neither concerns its
    /// off-site copy.
    pub fn is_unrestorable(&self, backup: &StoredBackup, host: Uuid) -> bool {
        let catalog = self.store.get();
        let mut others = catalog
            .shared
            .repositories
            .values()
            .filter(|listing| listing.owner != host);
        catalog.shared.marks.get(&backup.id) == Some(&Mark::Deleted)
            || others.any(|listing| listing.damaged.contains(&backup.id))
    }

    /// Returns an instance's restorable backups at some targets, newest first.
    pub fn backups_at(&self, instance: Uuid, targets: &[BackupDestination]) -> Vec<StoredBackup> {
        let catalog = self.store.get();
        let points = catalog.restore_points(Some(instance)).into_iter();
        let at_targets = points.filter(|(_, listing)| targets.contains(&listing.destination));
        at_targets.map(|(backup, _)| backup.clone()).collect()
    }

    /// Returns the instance and the sequence number of each backup that another host has found damaged.
    pub fn damaged_elsewhere(&self, host: Uuid) -> BTreeSet<(Uuid, u64)> {
        let (catalog, mut damaged) = (self.store.get(), BTreeSet::new());
        for listing in catalog
            .shared
            .repositories
            .values()
            .filter(|listing| listing.owner != host)
        {
            let backups = listing
                .backups
                .iter()
                .filter(|backup| listing.damaged.contains(&backup.id));
            damaged.extend(backups.map(|backup| (backup.instance, backup.sequence())));
        }
        damaged
    }

    /// Returns the instances that have a restore point.
    pub fn instances(&self) -> BTreeSet<Uuid> {
        let catalog = self.store.get();
        let backups = catalog
            .shared
            .repositories
            .values()
            .flat_map(|listing| &listing.backups);
        backups.map(|backup| backup.instance).collect()
    }

    /// Returns the highest epoch among an instance's backups, including those that cannot be restored now.
    pub fn highest_epoch(&self, instance: Uuid) -> Option<u32> {
        let catalog = self.store.get();
        let backups = catalog
            .shared
            .repositories
            .values()
            .flat_map(|listing| &listing.backups);
        backups
            .filter(|backup| backup.instance == instance)
            .filter_map(StoredBackup::epoch)
            .max()
    }

    /// Returns the highest sequence number of any run or test.
    pub fn last_result_sequence(&self) -> u64 {
        let catalog = self.store.get();
        let histories = catalog.shared.histories.values();
        histories.map(HostHistory::last_sequence).max().unwrap_or(0)
    }

    /// Returns the highest sequence number of any backup.
    pub fn last_sequence(&self) -> u64 {
        let catalog = self.store.get();
        let backups = catalog
            .shared
            .repositories
            .values()
            .flat_map(|listing| &listing.backups);
        backups.map(StoredBackup::sequence).max().unwrap_or(0)
    }
}

/// Returns the restore points that retention counts on and may delete. One that may be damaged, or that the pool cannot
/// open, must not take the place of one that can be restored.
fn managed<'a>(points: &[(&'a StoredBackup, &Listing)]) -> Vec<&'a StoredBackup> {
    let points = points
        .iter()
        .filter(|(_, listing)| listing.is_sound && listing.password.is_some());
    points.map(|(backup, _)| *backup).collect()
}

/// Returns the histories of all hosts but `host`.
fn other_histories(catalog: &StoredCatalog, host: Uuid) -> impl Iterator<Item = (Uuid, &HostHistory)> {
    let histories = catalog.shared.histories.iter();
    let histories = histories.filter_map(|(other, history)| Some((other.parse().ok()?, history)));
    histories.filter(move |(other, _)| *other != host)
}

/// What stands between some instances and their newest backups.
#[derive(Default)]
pub(crate) struct NewestBackups {
    pub on_earlier_target: Vec<Uuid>,
    pub needs_earlier_key: bool,
}

impl BackupManager {
    pub(crate) fn locate_newest_backups(&self, mut instances: BTreeSet<Uuid>) -> NewestBackups {
        let catalog = self.catalog.store.get();
        let targets = self.current_targets();
        let rotation = self.current_rotation();

        let mut newest = NewestBackups::default();
        let points = catalog.restore_points(None).into_iter();
        for (backup, listing) in points.filter(|(backup, _)| instances.remove(&backup.instance)) {
            if !targets.contains(&listing.destination) {
                newest.on_earlier_target.push(backup.instance);
            }
            newest.needs_earlier_key |=
                (rotation.as_ref()).is_some_and(|rotation| needs_earlier_key(&catalog, listing, rotation));
        }
        newest
    }

    /// Lists the restore points of the pool, with their retention.
    pub async fn restore_points(&self) -> RestorePointList {
        let (policy, catalog) = (self.retention_policy().await, self.catalog.store.get());
        let points = catalog.restore_points(None);
        let verdicts = retention::assess(&managed(&points), &policy);
        let rotation = self.current_rotation();
        let describe = |&(backup, listing): &(&StoredBackup, &Listing)| {
            let verdict = verdicts.get(backup.id.as_str()).copied();
            let verdict = verdict.unwrap_or(Verdict::Keep(if policy.pinned.contains(backup.identity()) {
                RetentionReason::Pinned
            } else {
                RetentionReason::Unmanaged
            }));
            RestorePoint {
                info: backup.to_api(listing.owner, &listing.owner_name),
                taken_by: backup.stamp.map_or(listing.owner, |stamp| stamp.host),
                target: listing.destination.clone(),
                epoch: backup.stamp.map(|stamp| stamp.epoch),
                sequence: backup.sequence(),
                needs_key: listing.password.is_none(),
                needs_earlier_key: rotation
                    .as_ref()
                    .is_some_and(|rotation| needs_earlier_key(&catalog, listing, rotation)),
                retention: verdict.reason(),
                expires_at: verdict.expires_at(),
            }
        };
        let mut hosts: Vec<Uuid> = lock(&self.catalog.answering).keys().copied().collect();
        hosts.push(self.replication.host_id());
        RestorePointList {
            points: points.iter().map(describe).collect(),
            expiry: policy.expiry.unwrap_or_default(),
            hosts,
        }
    }

    /// Returns the time of the newest restore point that a host has made of each instance, by instance and host.
    pub fn last_backup_times(&self) -> BTreeMap<(Uuid, Uuid), Timestamp> {
        let catalog = self.catalog.store.get();

        let mut times = BTreeMap::new();
        for (backup, listing) in catalog.restore_points(None) {
            let host = backup.stamp.map_or(listing.owner, |stamp| stamp.host);
            times.entry((backup.instance, host)).or_insert(backup.taken_at);
        }
        times
    }

    /// Pins or unpins a restore point.
    pub async fn pin_restore_point(&self, id: &str, is_pinned: bool) -> Result<(), BackupError> {
        self.mark(id, if is_pinned { Mark::Pinned } else { Mark::Unpinned })
            .await
    }

    /// Hides a restore point at once, and removes it as soon as a host reaches its repository.
    ///
    /// # Errors
    /// Fails if it is unknown or pinned, or if the pool cannot open its repository.
    pub async fn delete_restore_point(&self, id: &str) -> Result<(), BackupError> {
        self.mark(id, Mark::Deleted).await?;
        self.catalog.cancel_delays();
        self.wake_backups.notify_one();
        Ok(())
    }

    async fn mark(&self, id: &str, mark: Mark) -> Result<(), BackupError> {
        self.fetch_unknown_restore_point(id).await;
        let catalog = self.catalog.store.get();
        let point = (catalog.restore_points(None).into_iter()).find(|(backup, _)| backup.id == id);
        let backup = id.chars().take(64).collect();
        let Some((point, listing)) = point else {
            return Err(BackupError::NoSuchRestorePoint { backup });
        };
        if mark == Mark::Deleted && catalog.shared.marks.get(point.identity()) == Some(&Mark::Pinned) {
            return Err(BackupError::Pinned { backup });
        }
        if mark == Mark::Deleted && listing.password.is_none() {
            let host = listing.owner_name.clone();
            return Err(BackupError::UnmanagedRepository { host });
        }
        let identity = point.identity().to_owned();
        Ok((self.catalog.store).update(|catalog| catalog.shared.marks.set(identity, mark, now()))?)
    }

    /// Sets the pool's expiry rule, which from then on also applies to older agents' backups and adopted repositories.
    pub fn set_expiry(&self, expiry: BackupExpiry) -> Result<(), BackupError> {
        validation::validate_expiry(expiry)?;
        Ok((self.catalog.store).update(|catalog| catalog.shared.set_expiry(expiry, now()))?)
    }

    pub(super) async fn local_instances(&self) -> BTreeSet<Uuid> {
        let ids = |records: &InstanceRecords| records.keys().copied().collect();
        self.instances.registry.read(ids).await
    }

    pub(crate) fn is_answering(&self, host: Uuid) -> bool {
        lock(&self.catalog.answering).contains_key(&host)
    }

    /// Returns this host's part of a job's runs, newest first. It includes the results that its `instances` had on
    /// hosts that no longer answer.
    pub(super) fn runs_of(&self, job: Uuid, instances: &BTreeSet<Uuid>) -> Vec<BackupRun> {
        let catalog = self.catalog.store.get();
        let silent = other_histories(&catalog, self.replication.host_id())
            .filter(|(host, _)| !self.is_answering(*host));
        let others = silent
            .flat_map(|(_, history)| &history.runs)
            .filter(|recorded| recorded.run.job == job);
        let own = self.run_store.read(|history| history.of_job(job));
        history::merge_runs(own, others.collect(), instances)
    }

    /// Returns the data that an instance's last backup on another host added.
    pub(super) fn added_elsewhere(&self, instance: Uuid) -> Option<api::Mib> {
        let catalog = self.catalog.store.get();
        let runs =
            other_histories(&catalog, self.replication.host_id()).flat_map(|(_, history)| &history.runs);
        let added = runs.filter_map(|recorded| {
            let mut results = recorded.run.results.iter();
            let result = results.find(|result| result.instance == instance && result.has_succeeded())?;
            Some((recorded.sequence, result.added_mib))
        });
        added
            .max_by_key(|(sequence, _)| *sequence)
            .map(|(_, added)| added)
    }

    /// Returns the restore tests of an instance on all hosts, newest first.
    pub(super) fn recorded_tests(&self, instance: Uuid) -> Vec<RecordedTest> {
        let (catalog, mut tests) = (self.catalog.store.get(), self.own_tests(instance));
        for (_, history) in other_histories(&catalog, self.replication.host_id()) {
            tests.extend(history.tests.get(&instance).into_iter().flatten().cloned());
        }
        tests.sort_by_key(|recorded| std::cmp::Reverse(recorded.sequence));
        tests
    }

    /// Returns the restorable backups of this host's instances in the repositories of other hosts, each with
    /// the owner of its repository.
    pub(super) async fn backups_of_local_instances(&self) -> Vec<(StoredBackup, Uuid, String)> {
        let (instances, catalog) = (self.local_instances().await, self.catalog.store.get());
        let points = catalog.restore_points(None).into_iter();
        let host = self.replication.host_id();
        let local =
            points.filter(|(backup, listing)| listing.owner != host && instances.contains(&backup.instance));
        local
            .map(|(backup, listing)| (backup.clone(), listing.owner, listing.owner_name.clone()))
            .collect()
    }

    /// Finds a backup in the catalog, and returns where its repository is and its password. Returns `None` if the
    /// backup is unknown or in this host's only repository.
    ///
    /// # Errors
    /// Fails if the pool does not have the password.
    pub(super) fn source_of(&self, backup: &str) -> Result<Option<(BackupTarget, String)>, BackupError> {
        let catalog = self.catalog.store.get();
        let point = (catalog.restore_points(None).into_iter()).find(|(known, _)| known.id == backup);
        let source = point.map(|(_, listing)| self.open_listing(listing)).transpose()?;
        Ok(source.map(|(target, repository)| (target, repository.password)))
    }

    fn is_own_current(&self, listing: &Listing) -> bool {
        listing.owner == self.replication.host_id() && self.has_repository_at(&listing.destination)
    }

    /// Describes one of this host's current repositories, without its backups.
    fn own_listing(&self, setup: &BackupSetup) -> Listing {
        let owner = self.owner();
        let integrity = self.state_at(setup.destination()).integrity;
        Listing {
            owner: owner.id,
            owner_name: owner.name,
            destination: setup.target_config.destination.clone(),
            password: Some(Password(setup.repository.password.clone())),
            recovery_key: setup.target_config.recovery_key.clone(),
            adopted_key: None,
            is_sound: integrity.unrepaired_damage().is_none() && !integrity.needs_assessment,
            damaged: (integrity.damaged_backups().iter())
                .map(|damaged| damaged.backup.clone())
                .collect(),
            backups: Vec::new(),
        }
    }

    fn target_of(&self, listing: &Listing) -> BackupTarget {
        if listing.destination.machine == Some(self.replication.host_id()) {
            BackupTarget::in_dir(self.hosted.root(), listing.owner)
        } else {
            configured_target(&listing.destination, listing.owner)
        }
    }

    fn open_listing(&self, listing: &Listing) -> Result<(BackupTarget, ResticRepository), BackupError> {
        let Some(Password(password)) = listing.password.clone() else {
            let host = listing.owner_name.clone();
            return Err(BackupError::NeedsRecoveryKey { host });
        };
        let target = self.target_of(listing);
        let repository = self.repository(&target, password);
        Ok((target, repository))
    }

    fn is_in_use(&self, listing: &Listing) -> bool {
        self.is_own_current(listing) || self.job_targets_of(listing.owner).contains(&listing.destination)
    }

    /// Returns the targets of the jobs that cover a host.
    fn job_targets_of(&self, host: Uuid) -> Vec<BackupDestination> {
        let jobs = self.jobs().jobs;
        job_rules::targets_of(jobs.iter().filter(|job| job.spec.covers_host(host)))
    }

    /// Reads a repository's backups into the catalog. Only the worker calls this, so no older listing can overtake it.
    async fn relist(&self, listing: Listing) -> Result<(), BackupError> {
        self.relist_after(listing, None).await
    }

    /// Like [`relist`](Self::relist), but faster if this host knows what it has just `written` there.
    async fn relist_after(
        &self,
        mut listing: Listing,
        written: Option<StoredBackup>,
    ) -> Result<(), BackupError> {
        let key = listing.key();
        let retry_at = Instant::now() + super::RETRY_DELAY;
        lock(&self.catalog.relist_at).insert(key.clone(), Some(retry_at));

        let (target, repository) = self.open_listing(&listing)?;
        self.ensure_repository_exists(&target).await?;
        let backups = match written {
            Some(written) => {
                let known = self.catalog.store.get().shared.repositories.get(&key).cloned();
                let known = known.map(|known| known.backups).unwrap_or_default();
                Box::pin(repository.stored_backups_after(known, written)).await?
            }
            None => repository.stored_backups().await?,
        };

        let own = self
            .setup_at(&listing.destination)
            .map(|setup| self.own_listing(&setup));
        // The rest of the description may have changed in the meantime.
        let known = self.catalog.store.get().shared.repositories.get(&key).cloned();
        listing = own.filter(|own| own.key() == key).or(known).unwrap_or(listing);
        listing.backups = backups;
        let is_in_use = self.is_in_use(&listing);
        (self.catalog.store).update(|catalog| catalog.shared.record(listing, is_in_use, now()))?;
        lock(&self.catalog.relist_at).insert(key, None);
        Ok(())
    }

    /// Keeps all backups in the repositories of these hosts until a user confirms the expiry rule. Call it before
    /// their listings enter the catalog, and again after merging a saved catalog, which may have confirmations.
    pub(super) fn hold_adopted_repositories(&self, owners: &[Uuid]) -> Result<(), BackupError> {
        Ok(self.catalog.store.update(|catalog| {
            for owner in owners {
                catalog
                    .shared
                    .adoptions
                    .set(owner.to_string(), Adoption::Unconfirmed, now());
            }
        })?)
    }

    /// Takes a removed host's repository into the catalog, now that the recovery key has opened it.
    pub(super) fn adopt_repository(
        &self,
        (owner, owner_name): (Uuid, &str),
        destination: BackupDestination,
        password: &str,
        backups: &[StoredBackup],
    ) {
        let listing = Listing {
            password: Some(Password(password.to_owned())),
            ..Listing::without_password(owner, owner_name, destination, backups.to_vec())
        };
        let catalog = self.catalog.store.get();
        let known = catalog.shared.repositories.get(&listing.key());
        if catalog.removed_hosts.contains(&owner)
            && known.map_or_else(|| self.is_in_use(&listing), |known| known.password.is_none())
            && self.hold_adopted_repositories(&[owner]).is_ok()
        {
            (self.catalog.store).update_or_log(|catalog| catalog.shared.record(listing, true, now()));
        }
    }
}
