//! Reads what a location has: the backups of instances, and the copies of the pool's backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use api::{BackupDestination, BackupLocation, PoolBackupPart};
use futures::StreamExt as _;
use futures::future::join_all;
use rustix::fs::Access;
use uuid::Uuid;

use crate::catalog::SavedCatalog;
use crate::pool_backup::{PoolCopy, RecoveredPool, RecoveredSettings, Relocation};
use crate::restic::StoredBackup;
use crate::restore::OpenRepository;
use crate::sys::clock::now;
use crate::target::BackupTarget;
use crate::{
    BACKUPS_DIR, BackupError, BackupManager, TARGET_IO_TIMEOUT, location_destination, with_io_timeout,
};

/// Number of restic processes that a plan runs at once.
pub const CONCURRENT_READS_MAX: usize = 4;

/// The contents of a location.
#[derive(Default)]
pub struct SourceContents {
    /// The readable repositories, by owner.
    pub repositories: BTreeMap<Uuid, OpenRepository>,
    /// The newest restorable backup of each instance and the owner of its repository, newest first.
    pub backups: Vec<(StoredBackup, Uuid)>,
    pub pool: Option<RecoveredPool>,
    pub settings: RecoveredSettings,
    /// Names of the hosts whose repository is unreadable or missing.
    pub missing_repositories: BTreeSet<String>,
    /// Names of the hosts whose copy of the pool's backup is.
    pub missing_copies: BTreeSet<String>,
    /// Names of the jobs that continue at this location instead of their former target.
    pub moved_jobs: Vec<String>,
}

impl BackupManager {
    /// Reads a location. An unreadable repository does not hide the others.
    pub(super) async fn read_source(&self, location: &BackupLocation) -> Result<SourceContents, BackupError> {
        let repositories = self.open_repositories(location).await?;
        let mut contents = SourceContents::default();

        if let Some(key) = &location.key {
            let mut copies = Vec::new();
            for opened in &repositories {
                let encrypted = self.read_cluster_metadata(&opened.target).await.ok().flatten();
                match encrypted.and_then(|encrypted| PoolCopy::decrypt(&encrypted, key)) {
                    Some(copy) => copies.push((opened.owner.id, copy)),
                    None => _ = contents.missing_copies.insert(opened.owner.name.clone()),
                }
            }

            let current = self.host_info.cluster_config()?.id;
            let peers = self.replication.cluster_network().reachable_peers();
            let mut responding: BTreeSet<Uuid> = peers.into_iter().map(|(host, _)| host).collect();
            responding.insert(self.replication.host_id());
            if let Some((pool, mut settings)) = RecoveredPool::combine(copies, current, &responding, now()) {
                contents.missing_copies.extend(settings.add_sealed(&pool, key));
                contents.pool = Some(pool);
                contents.settings = settings;
            }
        }

        let list =
            |opened: OpenRepository| async move { (self.list_restorable(&opened.repository).await, opened) };
        let listings: Vec<_> = futures::stream::iter(repositories)
            .map(list)
            .buffered(CONCURRENT_READS_MAX)
            .collect()
            .await;
        let mut last_error = None;
        for (listed, opened) in listings {
            let owner = opened.owner.id;
            match listed {
                Ok(backups) => {
                    contents
                        .backups
                        .extend(backups.into_iter().map(|backup| (backup, owner)));
                    contents.repositories.insert(owner, opened);
                }
                Err(error) => {
                    contents.missing_repositories.insert(opened.owner.name);
                    last_error = Some(error);
                }
            }
        }
        if let Some(error) = last_error.filter(|_| contents.backups.is_empty()) {
            return Err(error);
        }

        if let Some(destination) = location_destination(location) {
            let mut relocation = self.relocation(contents.pool.as_ref(), &destination);
            if is_read_only(&contents).await {
                relocation.from.clear();
            }
            contents.moved_jobs = contents.settings.relocate(&relocation, now());

            // The copy's target may have another ID or mount point now, so only its backups tell what it is.
            if contents
                .backups
                .iter()
                .any(|(backup, _)| backup.original.is_some())
            {
                contents.settings.adopt_offsite_retention();
            }

            let remaining = Box::pin(self.remaining_backups(&contents)).await;
            contents.reconcile_with_catalog(&relocation, remaining);
        }

        let mut seen = BTreeSet::new();
        api::sort_backups(&mut contents.backups, |(backup, _)| backup.order());
        contents
            .backups
            .retain(|(backup, _)| seen.insert(backup.instance));
        Ok(contents)
    }

    /// Returns the backups that each repository has today, which alone can become restore points of the pool.
    async fn remaining_backups(&self, contents: &SourceContents) -> BTreeMap<Uuid, Vec<StoredBackup>> {
        let mut remaining = BTreeMap::<Uuid, Vec<StoredBackup>>::new();
        for (backup, owner) in &contents.backups {
            remaining.entry(*owner).or_default().push(backup.clone());
        }

        let mut listings = Vec::new();
        for (&owner, opened) in &contents.repositories {
            let BackupTarget::Locked { target, .. } = opened.target else {
                continue;
            };
            listings.push(async move {
                let current = BackupTarget::Remote { target, owner };
                let repository = self.repository(&current, opened.repository.password.clone());
                let list = async {
                    self.ensure_repository_exists(&current).await?;
                    repository.stored_backups().await
                };

                // restic retries for minutes on files that were overwritten.
                let listed = tokio::time::timeout(TARGET_IO_TIMEOUT, list).await;
                (owner, listed.ok().and_then(Result::ok).unwrap_or_default())
            });
        }
        remaining.extend(join_all(listings).await);
        remaining
    }

    /// Compares where a pool wrote its backups with where they were found.
    fn relocation(&self, pool: Option<&RecoveredPool>, found_at: &BackupDestination) -> Relocation {
        let mut from = pool.map(|pool| pool.destinations.clone()).unwrap_or_default();
        let found_at = normalized(found_at);
        let known_as = from.iter().find(|former| normalized(former) == found_at);
        let to = known_as.cloned().unwrap_or(found_at);

        // A target that this pool still uses was copied, not moved.
        let jobs = self.jobs().jobs;
        let is_in_use = |former: &BackupDestination| {
            self.is_offsite_target(former) || jobs.iter().any(|job| job.spec.target == *former)
        };
        from.retain(|former| *former != to && !is_in_use(former));
        Relocation { from, to }
    }
}

impl SourceContents {
    /// Lists the `remaining` backups in the saved catalog, and drops those that it knows to be deleted or damaged.
    fn reconcile_with_catalog(
        &mut self,
        relocation: &Relocation,
        mut remaining: BTreeMap<Uuid, Vec<StoredBackup>>,
    ) {
        let mut catalog = SavedCatalog::merged(self.settings.copies(PoolBackupPart::BackupCatalog));
        catalog.relocate(|destination| _ = relocation.apply(destination));

        let expected = catalog.owners_at(&relocation.to);
        // A removed host counts too: its repository may have the only backups of a lost instance.
        for member in self.pool.iter().flat_map(|pool| &pool.config.members) {
            if expected.contains(&member.machine) && !self.repositories.contains_key(&member.machine) {
                self.missing_repositories.insert(member.name.clone());
            }
        }

        for (owner, opened) in &self.repositories {
            // Another pool prunes its own repositories.
            let is_foreign = self
                .pool
                .as_ref()
                .is_some_and(|pool| pool.foreign_hosts.contains(owner));
            if is_foreign && !expected.contains(owner) {
                continue;
            }
            let backups = remaining.remove(owner).unwrap_or_default();
            catalog.list(
                &opened.owner,
                &relocation.to,
                &opened.repository.password,
                backups,
            );
        }

        self.backups.retain(|(backup, _)| catalog.is_restorable(backup));
        self.settings.replace(PoolBackupPart::BackupCatalog, [catalog]);
    }
}

/// Returns whether the backups are in a folder where no job could continue, such as the snapshot of a NAS.
async fn is_read_only(contents: &SourceContents) -> bool {
    let Some(BackupTarget::Directory(dir)) =
        contents.repositories.values().next().map(|opened| &opened.target)
    else {
        return false;
    };

    // A new host makes its folder beside those of the old ones.
    let parent = dir.parent().unwrap_or(dir).to_owned();
    let access = with_io_timeout(move || rustix::fs::access(parent, Access::WRITE_OK)).await;
    matches!(access, Ok(Err(_)))
}

/// Returns one spelling for a target, which users also name by the `millpond-backups` directory inside it.
fn normalized(destination: &BackupDestination) -> BackupDestination {
    let mut path: PathBuf = Path::new(&destination.folder).components().collect();
    if path.ends_with(BACKUPS_DIR) {
        path.pop();
    }
    BackupDestination {
        folder: path.display().to_string(),
        machine: destination.machine,
    }
}
