//! Restores one instance: unpacks a backup into a replica, then promotes the replica. The disks of a QEMU instance are
//! [streamed](super::stream) afterwards.
//!
//! An in-place restore first displaces the existing instance, whose disks are kept as a separate instance. A
//! failure rolls this back.

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use api::storage_choice::{StorageWish, parse_name};
use api::{
    ApiError, BackupDestination, BackupLocation, ErrorCode, InstanceSpec, PromoteReplica, ReplicaOffer,
    RestoreOptions,
};
use uuid::Uuid;

use super::placement;
use super::reading::BackupContents;
use super::restic::ResticRepository;
use super::restore_queue::{DisplacedInstance, PendingRestore, RestoreSource};
use super::restored_epoch::raise_epoch;
use super::stream::{UnpackRequest, runs_on_qemu};
use super::target::{BackupTarget, RepositoryOwner, SearchLocation};
use super::{BackupError, BackupManager, ceph_placement, location_destination, lock, recovery_key};
use crate::cluster::instance_register::names::name_for_recovery;
use crate::compute::rehearsal::CopyOrder;
use crate::compute::spec_copy::{can_disconnect, restored_copy};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::replication::check_kind_of_host;
use crate::state::manifest::InstanceManifest;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::sys::fs::{create_private_dir, remove_dir_if_exists};
use crate::sys::steady_clock::trusted_now;
use crate::users::quota::charge_for_manifest;

/// Contains an empty marker directory for each instance being unpacked, so that the next agent can clean up
/// after a crash.
const UNPACK_MARKERS_DIR: &str = "backups-unpacked";

/// Removes the partial replicas of restores that were interrupted while unpacking.
pub fn remove_partial_restores(state_dir: &Path, files: &InstanceFiles) {
    let markers_dir = state_dir.join(UNPACK_MARKERS_DIR);
    let markers = fs::read_dir(&markers_dir).into_iter().flatten().flatten();
    let mut ids = markers.filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok());
    let removed = ids.try_for_each(|id| files.remove_instance_dir(&files.replica_dir(id)));
    if let Err(error) = removed.and_then(|()| remove_dir_if_exists(&markers_dir)) {
        tracing::warn!(%error, "cannot remove a partially unpacked backup");
    }
}

/// A repository whose password is known.
#[derive(Debug)]
pub struct OpenRepository {
    pub owner: RepositoryOwner,
    pub target: BackupTarget,
    pub repository: ResticRepository,
}

impl OpenRepository {
    /// Returns what is needed to open it again.
    pub fn source(&self) -> RestoreSource {
        RestoreSource {
            target: self.target.clone(),
            password: self.repository.password.clone(),
        }
    }
}

impl BackupManager {
    /// Opens the repositories at a location, decrypting their passwords with the recovery key. This host's own
    /// repository and its off-site copies need no key.
    ///
    /// # Errors
    /// Fails if none can be opened, or if the location is unreachable.
    pub(super) async fn open_repositories(
        &self,
        location: &BackupLocation,
    ) -> Result<Vec<OpenRepository>, BackupError> {
        if let Some((target, time)) = location.as_of() {
            let private_key = location.key.as_deref().unwrap_or_default();
            return Box::pin(self.open_repositories_as_of(target, time, private_key)).await;
        }

        let destination = location_destination(location);
        let search = match (location.machine, &location.folder) {
            (Some(host), _) => SearchLocation::Host(host),
            (None, Some(dir)) => (destination.as_ref().and_then(BackupDestination::remote_target))
                .map_or_else(|| SearchLocation::Directory(dir.into()), SearchLocation::Remote),
            (None, None) => return self.open_own_repositories().await,
        };
        let remote_target = destination.as_ref().and_then(BackupDestination::remote_target);
        let private_key = location.key.clone().unwrap_or_default();
        let opens_own_copy = private_key.is_empty()
            && destination.is_some_and(|destination| self.is_offsite_target(&destination));
        let (mut repositories, mut last_error) = (Vec::new(), BackupError::NoBackups);
        for discovered in self.discover_repositories(search).await? {
            let password = if opens_own_copy && discovered.owner.id == self.replication.host_id() {
                Ok(lock(&self.settings).password.clone().into_bytes())
            } else {
                match recovery_key::decrypt(&discovered.encrypted_password, &private_key) {
                    Ok(password) => Ok(password),
                    Err(error) => {
                        let stored = self
                            .password_in_key_file(&discovered.target, &private_key)
                            .await?;
                        stored.ok_or(error)
                    }
                }
            };
            let password = match password {
                Ok(password) => String::from_utf8_lossy(&password).into_owned(),
                // The location may also contain backups of another pool.
                Err(error) => {
                    last_error = error;
                    continue;
                }
            };
            repositories.push(OpenRepository {
                owner: discovered.owner,
                repository: self.repository(&discovered.target, password),
                target: discovered.target,
            });
        }
        if repositories.is_empty() {
            if let (BackupError::NoBackups, Some(target)) = (&last_error, remote_target)
                && let Ok(list) = Box::pin(self.lock_points(target)).await
                && !list.points.is_empty()
            {
                return Err(BackupError::OnlyLockedBackups);
            }
            return Err(last_error);
        }
        Ok(repositories)
    }

    /// Opens the repository of host `owner` that has a backup. The default location needs no recovery key for any
    /// repository in the catalog.
    pub(super) async fn open_repository_of(
        &self,
        location: &BackupLocation,
        owner: Uuid,
        backup: &str,
    ) -> Result<(ResticRepository, RestoreSource), BackupError> {
        if location_destination(location).is_none() {
            self.fetch_unknown_restore_point(backup).await;
            if let Some((target, password)) = self.source_of(backup)? {
                self.ensure_repository_exists(&target).await?;
                let repository = self.repository(&target, password.clone());
                return Ok((repository, RestoreSource { target, password }));
            }
        }
        let mut opened = self.open_repositories(location).await?.into_iter();
        let opened = opened.find(|opened| opened.owner.id == owner);
        let opened = opened.ok_or(BackupError::NoBackups)?;
        Ok((opened.repository.clone(), opened.source()))
    }

    /// Reports an unusable remote target with its cause. restic would retry for up to 15 minutes.
    pub(super) async fn ensure_remote_is_reachable(&self, target: &BackupTarget) -> Result<(), BackupError> {
        match target {
            BackupTarget::Remote { .. } | BackupTarget::Locked { .. } => {
                self.ensure_repository_exists(target).await
            }
            BackupTarget::Directory(_) | BackupTarget::Host { .. } => Ok(()),
        }
    }

    /// Turns a restore request into a queue entry, without side effects.
    pub(super) async fn prepare_restore(
        &self,
        request: RestoreOptions,
    ) -> Result<PendingRestore, BackupError> {
        if request.new_name.is_none() {
            self.check_replica_is_not_last_copy(request.instance).await?;
        }

        let opened = self.open_repository_of(&request.place, request.machine, &request.backup);
        let (_, source) = opened.await?;
        let epoch_floor = match request.new_name {
            Some(_) => 0,
            None => {
                self.highest_backup_epoch(request.instance, &request.place)
                    .await?
            }
        };

        // The name may have changed since the backup, or have gone to another instance.
        let name = match (
            &request.new_name,
            self.instances.registry.get(request.instance).await,
        ) {
            (Some(new_name), _) => Some(new_name.clone()),
            (None, Some(current)) => Some(current.spec.name),
            (None, None) => {
                let register = self.replication.cluster_network().registered_instances();
                name_for_recovery(&register, request.instance)
            }
        };

        Ok(PendingRestore {
            id: match request.new_name {
                Some(_) => Uuid::now_v7(),
                None => request.instance,
            },
            name: name.unwrap_or_default(),
            backup: request.backup,
            source: Some(source),
            new_name: request.new_name,
            rehearsal: None,
            storage: request.storage,
            storages: request.storages,
            preserve_run_state: false,
            epoch_floor,
            requested_at: now(),
            interruptions: 0,
            displaced: None,
            is_id_released: false,
            error: None,
        })
    }

    /// Queues the restore of a backup as a copy in a rehearsal. Does nothing if it is queued already.
    pub async fn rehearse_backup(
        &self,
        order: CopyOrder,
        backup: String,
        machine: Uuid,
    ) -> Result<(), BackupError> {
        let request = RestoreOptions {
            backup,
            machine,
            instance: order.request.instance,
            place: BackupLocation::default(),
            new_name: Some(order.request.name.clone()),
            storage: None,
            storages: Vec::new(),
        };
        self.check_restore(&request).await?;

        let restore = PendingRestore {
            id: order.copy_id(),
            rehearsal: Some(Box::new(order)),
            ..self.prepare_restore(request).await?
        };
        let is_queued = |queued: &PendingRestore| queued.id == restore.id && queued.is_active();
        if lock(&self.settings).restore_queue.iter().any(is_queued) {
            return Ok(());
        }
        self.enqueue_restores(vec![restore])
    }

    /// A restored instance overwrites the replica of the one that it replaces, which normally keeps its own disks.
    async fn check_replica_is_not_last_copy(&self, id: Uuid) -> Result<(), BackupError> {
        let Some(record) = self.instances.registry.get(id).await else {
            return Ok(());
        };
        let Some(host) = record.replica_hosts().first().copied() else {
            return Ok(());
        };

        let mut lost = self.instances.files.storages().list();
        lost.retain(|storage| storage.problem.is_some() && storage.ceph().is_none());
        let is_on_lost_storage = |disk: &api::DiskSpec| {
            lost.iter()
                .any(|storage| disk.storage.as_ref() == Some(&storage.name))
        };
        if !record.spec.disks.iter().any(is_on_lost_storage) {
            return Ok(());
        }

        let (name, host) = (&record.spec.name, self.replication.host_name(host));
        let message = format!(
            "cannot replace {name}: its storage is unavailable, and the restore would overwrite its replica on {host}; \
             start that with `millpondctl replica promote {name} --force`, or restore the backup as a new instance"
        );
        let refusal = ApiError::new(ErrorCode::WrongState, message);
        Err(refusal
            .with("why", "replica_is_last_copy")
            .with("host", host)
            .into())
    }

    /// Creates an instance from a backup, and rolls back on failure.
    pub(super) async fn restore_instance(&self, restore: &PendingRestore) -> Result<(), BackupError> {
        let _restore_guard = self.restore_lock.lock().await;
        let id = restore.id;
        let existing = self.instances.registry.get(id).await;
        let exists = existing.is_some_and(|existing| existing.intent.superseded_by.is_none());
        if exists && (restore.new_name.is_some() || restore.is_id_released) {
            // The restore completed just before the previous agent exited.
            return Ok(());
        }
        let marker = self.state_dir.join(UNPACK_MARKERS_DIR).join(id.to_string());
        let result = self.unpack_and_promote(restore, &marker).await;
        let removed = spawn_blocking_thread(move || remove_dir_if_exists(&marker)).await;
        self.restore_progress.reset(0);
        if let Err(BackupError::Unreadable { .. } | BackupError::Damaged { .. }) = result
            && let Ok(source) = self.source_for(restore)
        {
            self.suspect_damage(&source.target);
        }
        self.streams.wake.notify_one();
        if result.is_err() {
            self.streams.hand_over(None);
            self.instances.reconciler.boot_order().withdraw(id);
            self.roll_back_displacement(id).await;
            self.replication.replicas.remove(id).await?;
        }
        result?;
        Ok(removed??)
    }

    async fn unpack_and_promote(
        &self,
        restore: &PendingRestore,
        marker_dir: &Path,
    ) -> Result<(), BackupError> {
        let (id, backup) = (restore.id, &restore.backup);
        let source = self.source_for(restore)?;
        self.wait_for_repository(&source.target).await;
        self.ensure_remote_is_reachable(&source.target).await?;
        let repository = self.repository(&source.target, source.password.clone());
        let contents = Arc::new(BackupContents::read(&repository, backup).await?);

        let manifest = parse_manifest(&contents.offer)?;
        check_kind_of_host(&self.instances, &manifest)?;
        // A copy has no fixed address on a real network.
        if restore.new_name.is_none() && restore.rehearsal.is_none() {
            self.replication
                .cluster_network()
                .check_arriving_addresses(id, &manifest.spec)?;
        }
        let name = self.claim_name(restore, &manifest.spec).await?;
        let on_ceph = self.choose_ceph_storages(restore, &contents.offer)?;
        let storages = self.choose_storages(restore, &contents.offer).await?;

        // A copy in a rehearsal leaves the original's group, and with it its owner and its rules.
        if restore.rehearsal.is_none() {
            self.check_quota(restore, &contents.offer).await?;
            self.restore_group_firewall(id, &contents.offer).await?;
        }
        let replica_guard = self.replication.replicas.lock_replica(id).await;

        let (store, marker, chosen) = (
            self.replication.replicas.clone(),
            marker_dir.to_owned(),
            storages.clone(),
        );
        let prepare = move || create_private_dir(&marker).and_then(|()| store.create_empty(id, &chosen));
        let layout = spawn_blocking_thread(prepare).await??;

        let local = self.replication.local_image_files().await?;
        let request = UnpackRequest {
            source: &source,
            backup,
            contents: &contents,
            manifest: &manifest,
            layout: &layout,
            local: &local,
            // A disk goes to Ceph as a whole.
            may_stream: runs_on_qemu(&manifest) && on_ceph.is_empty(),
        };
        let stream = Box::pin(self.unpack_for_start(request)).await?;

        // With `shared`, the instance would start from its current disks on that storage instead of from the backup.
        let mut offer = ReplicaOffer {
            shared: None,
            ..contents.offer.clone()
        };
        if stream.is_some() {
            offer.retain_images(|_| false);
        }
        raise_epoch(&mut offer, restore.epoch_floor);
        set_identity(&mut offer, restore, name)?;

        let (store, backup) = (self.replication.replicas.clone(), backup.clone());
        let import = move || store.import_backup(id, (&backup, stream), offer, storages, &local);
        spawn_blocking_thread(import).await??;
        self.upload_to_ceph(id, on_ceph).await?;
        drop(replica_guard);

        self.streams.hand_over(stream.map(|stream| (stream, contents)));
        self.promote_restored(restore, &manifest.spec).await
    }

    /// Makes an instance of the restored replica, in place of the existing one.
    async fn promote_restored(
        &self,
        restore: &PendingRestore,
        spec: &InstanceSpec,
    ) -> Result<(), BackupError> {
        let id = restore.id;
        if restore.new_name.is_none() {
            self.displace_existing(id).await?;
        }

        let start = match restore.new_name {
            Some(_) => restore.rehearsal.is_some() || can_disconnect(spec),
            None => !restore.preserve_run_state || self.was_running(id),
        };
        if restore.preserve_run_state && start {
            self.instances.reconciler.boot_order().join(id, spec.autostart);
        }

        let promoted = self
            .replication
            .promote_replica(id, PromoteReplica::for_failover(start))
            .await;
        if restore.preserve_run_state
            && start
            && let Err(error) = &promoted
        {
            // A new host may lack the memory, a device or a network. The data comes back regardless.
            tracing::warn!(instance = %id, %error, "cannot start a restored instance; leaving it stopped");
            self.replication
                .promote_replica(id, PromoteReplica::for_failover(false))
                .await?;
            return Ok(());
        }
        promoted?;
        Ok(())
    }

    fn source_for(&self, restore: &PendingRestore) -> Result<RestoreSource, BackupError> {
        if let Some(source) = &restore.source {
            return Ok(source.clone());
        }

        let setup = self.setups().into_iter().next().ok_or(BackupError::NoBackups)?;
        Ok(RestoreSource {
            target: setup.target,
            password: setup.repository.password,
        })
    }

    /// Checks the quota of the instance's owner. Unpacking can take hours, so nothing stays reserved. The recovery of
    /// a whole pool is exempt, because it must bring back whatever existed.
    async fn check_quota(&self, restore: &PendingRestore, offer: &ReplicaOffer) -> Result<(), BackupError> {
        let charge = charge_for_manifest(restore.id, &parse_manifest(offer)?);
        let admitted = self
            .users
            .admit(charge.filter(|_| !restore.preserve_run_state))
            .await;
        self.users.settle(admitted?, None);
        Ok(())
    }

    /// Returns the Ceph storage for each disk that goes to one. Fails if the chosen one is unavailable.
    fn choose_ceph_storages(
        &self,
        restore: &PendingRestore,
        offer: &ReplicaOffer,
    ) -> Result<BTreeMap<usize, String>, BackupError> {
        let files = &self.instances.files;
        for name in restore.storages.iter().chain([&restore.storage]).flatten() {
            files.storages().ceph(name)?;
        }

        let available = files
            .rbd_storages()
            .into_iter()
            .filter(|storage| storage.problem.is_none());
        let available: Vec<String> = available.map(|storage| storage.name).collect();
        Ok(ceph_placement::choose(
            &parse_manifest(offer)?.spec.disks,
            |index| restore.storage_of(index),
            &available,
        ))
    }

    /// Moves unpacked disks to their Ceph `storages`. The caller must hold the replica's lock.
    async fn upload_to_ceph(&self, id: Uuid, storages: BTreeMap<usize, String>) -> Result<(), BackupError> {
        if storages.is_empty() {
            return Ok(());
        }
        let (store, files) = (self.replication.replicas.clone(), self.instances.files.clone());
        let progress = Arc::clone(&self.restore_progress);
        let upload = move || {
            store.upload_to_ceph(&files, id, &storages, &mut |percent| {
                progress.set_percent(percent);
                ControlFlow::Continue(())
            })
        };
        Ok(spawn_blocking_thread(upload).await??)
    }

    /// Chooses the storage for the files of each disk. Disks that go to Ceph pass through theirs.
    async fn choose_storages(
        &self,
        restore: &PendingRestore,
        offer: &ReplicaOffer,
    ) -> Result<Vec<Option<String>>, BackupError> {
        let pools = self.instances.files.storages();
        let disks = parse_manifest(offer)?.spec.disks;
        if let Some(index) = restore
            .storages
            .iter()
            .rposition(Option::is_some)
            .filter(|index| *index >= disks.len())
        {
            let message = format!(
                "cannot choose a storage for disk {index}: the backup has no such disk, and the first is 0"
            );
            return Err(ApiError::new(ErrorCode::InvalidName, message)
                .with("field", "storages")
                .into());
        }

        let mut space = self.restore_space().await?;
        let mut storages = Vec::new();
        for (index, (disk, data)) in disks.iter().zip(placement::data_by_disk(offer)).enumerate() {
            let wish = match restore.storage_of(index).filter(|name| !pools.is_ceph(name)) {
                Some(name) => {
                    // Fails if the storage was removed or became unavailable since the request.
                    parse_name(name).map(|name| pools.data_dir(name)).transpose()?;
                    StorageWish::Required(parse_name(name))
                }
                None => StorageWish::Preferred(disk.storage.as_deref()),
            };
            storages.push(space.take(disk.size_mib, data, wish)?);
        }
        Ok(storages)
    }

    /// Returns whether the instance was meant to be running when the backup was taken.
    fn was_running(&self, id: Uuid) -> bool {
        let replica = self.replication.replicas.get(id);
        let record = replica.and_then(|replica| replica.manifest()?.into_record());
        record.is_some_and(|record| record.intent.wanted_running)
    }

    /// Displaces the existing instance to free its ID. Its manifest is persisted before this step and the
    /// completion after it, so that a restarted agent can tell whether the ID refers to the old instance or
    /// the restored one.
    async fn displace_existing(&self, id: Uuid) -> Result<(), BackupError> {
        let existing = self.instances.registry.get(id).await;
        if let Some(existing) = existing.filter(|_| self.displaced_instance(id).is_none()) {
            let displaced = DisplacedInstance {
                orphan_id: Uuid::now_v7(),
                manifest: InstanceManifest::from_record(&existing),
            };
            self.update_restore(id, |pending| pending.displaced = Some(displaced))?;
        }
        let orphan_id = self
            .displaced_instance(id)
            .map_or_else(Uuid::now_v7, |displaced| displaced.orphan_id);
        self.replication.displace_for_restore(id, orphan_id).await?;
        self.update_restore(id, |pending| pending.is_id_released = true)
    }

    fn displaced_instance(&self, id: Uuid) -> Option<DisplacedInstance> {
        let settings = lock(&self.settings);
        let mut restores = settings.restore_queue.iter();
        restores.find(|pending| pending.id == id)?.displaced.clone()
    }

    /// Reinstates the displaced instance after a failed restore.
    async fn roll_back_displacement(&self, id: Uuid) {
        let Some(DisplacedInstance { orphan_id, manifest }) = self.displaced_instance(id) else {
            return;
        };
        if let Err(error) = self.replication.undo_displacement(id, orphan_id, &manifest).await {
            tracing::error!(
                instance = %id, orphan = %orphan_id, error = &error as &dyn std::error::Error,
                "cannot reinstate the original instance after a failed restore; its disks remain with the orphaned instance"
            );
        }
    }
}

/// Gives the instance in `offer` its `name`, and makes it the copy that `restore` asks for, if any.
fn set_identity(offer: &mut ReplicaOffer, restore: &PendingRestore, name: String) -> Result<(), BackupError> {
    if restore.new_name.is_none() {
        if let Some(stored) = offer.instance.pointer_mut("/spec/name") {
            *stored = name.into();
        }
        return Ok(());
    }

    let original = parse_manifest(offer)?
        .into_record()
        .ok_or_else(|| BackupError::Damaged {
            reason: "the instance manifest is invalid".to_owned(),
        })?;
    let copy = match &restore.rehearsal {
        Some(order) => order.restored_copy(original, offer.taken_at, trusted_now()),
        None => restored_copy(original, restore.id, name, now()),
    };
    offer.instance = serde_json::json!(InstanceManifest::from_record(&copy));
    Ok(())
}

pub fn parse_manifest(offer: &ReplicaOffer) -> Result<InstanceManifest, BackupError> {
    serde_json::from_value(offer.instance.clone()).map_err(|error| BackupError::Damaged {
        reason: format!("cannot parse the instance manifest: {error}"),
    })
}
