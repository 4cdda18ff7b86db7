//! The owner's side of disks on shared storage: keeps the instance's present state beside them, and notices when
//! another host has taken them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use api::{OwnershipClaim, RunState};
use futures::FutureExt;
use uuid::Uuid;

use super::ReplicationManager;
use super::shared_replica::{self, has_shared_replica};
use crate::hypervisor::firmware_state;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::images::ImageStore;
use crate::state::db::InstanceRecord;
use crate::state::manifest::InstanceManifest;
use crate::storage::pools::write_heartbeat;
use crate::sys::blocking::{BlockingTask, spawn_blocking_thread};
use crate::sys::fs::{FileError, file_error};

/// A failed attempt may have copied most of an image.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// What has been published of this host's instances.
#[derive(Debug, Default)]
pub struct Publications(BTreeMap<Uuid, Publication>);

#[derive(Debug, Default)]
struct Publication {
    /// What the storage has once `task` has succeeded.
    version: Option<Version>,
    /// On a thread of its own, because the storage may hang.
    task: Option<BlockingTask<Result<Option<OwnershipClaim>, FileError>>>,
    failed_at: Option<Instant>,
}

#[derive(Debug, PartialEq)]
struct Version {
    manifest: InstanceManifest,
    firmware: [Option<SystemTime>; 2],
    has_shared_replica: bool,
}

impl ReplicationManager {
    /// Publishes what has changed since the last call.
    pub(super) async fn publish(&self, records: &[InstanceRecord], publications: &mut Publications) {
        let mut previous = std::mem::take(&mut publications.0);
        let peers = self.peers();
        if peers.is_empty() {
            return;
        }

        // A host that hears all its peers learns of a takeover from them.
        let is_cut_off = self.mesh.reachable_peers().len() < peers.len();
        let (files, storages) = (&self.instances.files, self.instances.files.storages().list());

        for record in records.iter().filter(|record| has_disks_on_storage(record)) {
            let mut publication = previous.remove(&record.id).unwrap_or_default();
            let is_shared = has_shared_replica(record, &storages);

            if is_shared && record.intent.lineage.sequence == 0 {
                self.require_ownership_checks(record).await;
            } else if self.finish(&mut publication) {
                let version = Version {
                    manifest: InstanceManifest::from_record(record),
                    firmware: firmware_state::modification_times(&files.state_dir(record.id)),
                    has_shared_replica: is_shared,
                };
                let has_changed = publication.version.as_ref() != Some(&version);

                if has_changed || (is_shared && is_cut_off) {
                    publication.version = Some(version);
                    publication.task = Some(self.spawn_publication(record.clone(), is_shared, has_changed));
                }
            }
            publications.0.insert(record.id, publication);
        }
    }

    /// From its first publication on, an instance can be taken over while this host is down.
    async fn require_ownership_checks(&self, record: &InstanceRecord) {
        let is_owner = !self.must_check_ownership(record);
        let require = |record: &mut InstanceRecord| {
            record.intent.lineage.sequence = record.intent.lineage.sequence.max(1);
            record.runtime.is_ownership_confirmed |= is_owner;
        };
        self.update_record(record.id, require).await;
    }

    /// Takes the result of the last task, and returns whether another may start.
    fn finish(&self, publication: &mut Publication) -> bool {
        match publication.task.as_mut().map(FutureExt::now_or_never) {
            None => {}
            Some(None) => return false,
            Some(Some(Ok(Ok(successor)))) => {
                self.claims.merge(successor);
                publication.failed_at = None;
            }
            Some(Some(failure)) => {
                if publication.failed_at.replace(Instant::now()).is_none() {
                    tracing::warn!(?failure, "cannot publish an instance on its storage; retrying");
                }
                publication.version = None;
            }
        }

        publication.task = None;
        publication.failed_at.is_none_or(|at| at.elapsed() >= RETRY_DELAY)
    }

    fn spawn_publication(
        &self,
        record: InstanceRecord,
        is_shared: bool,
        has_changed: bool,
    ) -> BlockingTask<Result<Option<OwnershipClaim>, FileError>> {
        let (files, host) = (self.instances.files.clone(), self.host_id());
        let images = Arc::clone(&self.instances.admission.images);

        spawn_blocking_thread(move || {
            if has_changed {
                write_state((&files, &images), &record, host, is_shared)?;
            }
            find_successor(&files, &record)
        })
    }

    /// Learns from the storage whether another host has taken the instance's disks, before a start.
    ///
    /// # Errors
    /// Fails if the storage is unavailable.
    pub(super) async fn check_shared_disks(
        &self,
        record: &InstanceRecord,
    ) -> Result<(), super::ReplicationError> {
        let (files, host) = (self.instances.files.clone(), self.host_id());
        if !has_disks_on_storage(record) || !has_shared_replica(record, &files.storages().list()) {
            return Ok(());
        }

        // The other host writes its claim and then reads the heartbeat, so at least one of the two sees the other.
        let record = record.clone();
        let check = move || {
            files.check_pools_available(&record.spec.disks)?;
            for storage in record.spec.disks.iter().filter_map(|disk| disk.storage.as_ref()) {
                let dir = files.storages().data_dir(storage)?;
                // A full storage could not take the other host's claim either.
                match write_heartbeat(&dir, host).map_err(file_error("write to", &dir)) {
                    Err(error) if !error.is_disk_full() => return Err(error),
                    _ => {}
                }
            }
            find_successor(&files, &record)
        };

        self.claims.merge(spawn_blocking_thread(check).await??);
        Ok(())
    }
}

fn has_disks_on_storage(record: &InstanceRecord) -> bool {
    let has_disks = record.status.state != RunState::Creating && !record.is_incoming();
    has_disks && record.spec.disks.iter().any(|disk| disk.storage.is_some())
}

/// Returns the name of the storage with the instance's first disk, and its directory there.
fn first_disk_dir<'a>(files: &InstanceFiles, record: &'a InstanceRecord) -> Option<(&'a str, PathBuf)> {
    let disk = record.spec.disks.first()?;
    let (_, _, dir) = files.locate_on_storage(record.id, disk)?;
    Some((disk.storage.as_deref()?, dir))
}

fn find_successor(
    files: &InstanceFiles,
    record: &InstanceRecord,
) -> Result<Option<OwnershipClaim>, FileError> {
    first_disk_dir(files, record).map_or(Ok(None), |(_, dir)| shared_replica::read_successor(&dir))
}

fn write_state(
    (files, images): (&InstanceFiles, &ImageStore),
    record: &InstanceRecord,
    host: Uuid,
    is_shared: bool,
) -> Result<(), FileError> {
    files.check_pools_available(&record.spec.disks)?;
    let first = first_disk_dir(files, record);

    if is_shared || record.intent.replication.is_some() {
        if let Some((_, dir)) = &first {
            let snapshots = record
                .snapshots
                .iter()
                .filter(|snapshot| snapshot.is_user_snapshot());
            let snapshots: Vec<Uuid> = snapshots.map(|snapshot| snapshot.info.id).collect();
            firmware_state::publish(&files.state_dir(record.id), dir, &snapshots)?;
        }

        let disks = record.spec.disks.iter();
        let located = disks.filter_map(|disk| files.locate_on_storage(record.id, disk));
        let dirs: BTreeSet<PathBuf> = located.map(|(_, _, dir)| dir).collect();
        let manifest = InstanceManifest::from_record(record);
        dirs.iter().try_for_each(|dir| manifest.write(dir))?;
    }

    match first {
        Some((storage, dir)) if is_shared => {
            shared_replica::publish((files, images), record, host, (storage, &dir))
        }
        Some((_, dir)) => shared_replica::withdraw(&dir),
        None => Ok(()),
    }
}
