//! Storage for replicas of other hosts' instances: the receiving side of replication.
//!
//! A replica is laid out like an instance, with each disk's immutable layers under an empty top layer, so
//! promoting it is a rename.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{
    Mib, MissingFile, MissingFiles, ReplicaChunk, ReplicaOffer, Restoration, RestorationSource,
    StoredReplica, Timestamp,
};
use bytes::Bytes;
use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

use super::ceph_disks::set_offered_ceph_disks;
use super::replica_layout::{PARTIAL_FILE_MARKER, ReplicaLayout};
use super::replica_metadata::MEMORY_SIDECAR;
use super::replica_metadata::{FORMAT_VERSION, ReplicaMetadata, StoredMirror};
use super::replica_placement::shared_storages;
use super::replica_slots::ReplicaSlots;
use super::shared_storage::{find_owner_dir, offered_shared_disks, set_offered_shared_disks};
use super::{LocalFiles, ReplicationError, snapshot_memory};
use crate::hypervisor::instance_dir::{
    CONSOLE_PASSWORD_FILE, InstanceFiles, SIDECAR_PREFIX, replica_storage_pool,
};
use crate::hypervisor::{cloud_init, firmware_state};
use crate::storage::disks::{self, PIN_DIR_PREFIX};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{FileError, file_error, remove_dir_if_exists, remove_file_if_exists, rename, sync_dir};
use crate::sys::sparse;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// Holds a replica's [`ReplicaMetadata`].
const METADATA_FILE: &str = "copy.json";
/// Identifies the checkpoint in a backup, as `copy.json` does in a replica.
pub const BACKUP_METADATA_FILE: &str = "moment.json";
/// Sidecar files that are replicated along with an instance's disks, apart from its firmware state.
pub const SIDECAR_FILES: [&str; 2] = [cloud_init::SEED_DISK_FILE, CONSOLE_PASSWORD_FILE];
/// Disk space that must remain free after accepting an offer.
const OFFER_SPACE_RESERVE: Mib = Mib(2048);
/// Disk space that must remain free while receiving, because running guests take priority.
const TRANSFER_SPACE_RESERVE: Mib = Mib(1024);

/// The replicas stored on this host.
#[derive(Debug, Clone)]
pub struct ReplicaStore {
    pub(super) files: InstanceFiles,
    /// The host's current boot ID.
    pub boot_id: String,
    slots: Arc<ReplicaSlots>,
}

impl ReplicaStore {
    /// Creates a store for the replicas in the agent's state directory.
    pub fn new(files: &InstanceFiles, boot_id: &str) -> Self {
        Self {
            files: files.clone(),
            boot_id: boot_id.to_owned(),
            slots: Arc::default(),
        }
    }

    /// Returns a replica's directory.
    pub fn dir(&self, id: Uuid) -> PathBuf {
        self.files.replica_dir(id)
    }

    fn metadata_file(&self, id: Uuid) -> StateFile<ReplicaMetadata> {
        let remedy = "the replica cannot be started until its owner has replicated again";
        StateFile::declare(
            self.dir(id).join(METADATA_FILE),
            FORMAT_VERSION,
            OnCorruption::Fail { remedy },
            BackupClass::InstanceData,
        )
    }

    /// Returns whether a storage that only this host has for the replica is unavailable or was removed.
    pub fn has_lost_storage(&self, metadata: &ReplicaMetadata) -> bool {
        let Ok(shared) = shared_storages(&self.files, &metadata.offer) else {
            return false;
        };

        let own = (metadata.storages.iter().enumerate()).filter(|(index, _)| !shared.contains_key(index));
        let mut names = own.filter_map(|(_, storage)| storage.as_deref());
        names.any(|name| self.files.storages().data_dir(name).is_err())
    }

    /// Creates a replica's directories empty, in place of any that it has. Blocks.
    pub fn create_empty(&self, id: Uuid, storages: &[Option<String>]) -> Result<ReplicaLayout, FileError> {
        self.files.remove_instance_dir(&self.dir(id))?;
        ReplicaLayout::create(&self.files, id, storages)
    }

    /// Replaces a replica's metadata. The caller must hold its [lock](Self::lock_replica).
    pub fn save(&self, id: Uuid, metadata: &ReplicaMetadata) -> Result<(), FileError> {
        self.metadata_file(id).save(metadata)
    }

    /// Acquires exclusive access to a replica's files.
    pub async fn lock_replica(&self, id: Uuid) -> OwnedMutexGuard<()> {
        self.slots.get(id).lock().await
    }

    /// Loads a replica's metadata, or returns `None` if there is no complete replica.
    pub fn get(&self, id: Uuid) -> Option<ReplicaMetadata> {
        let loaded = self.metadata_file(id).load();
        let loaded = loaded.inspect_err(|error| {
            tracing::warn!(instance = %id, error = error as &dyn std::error::Error, "cannot read a replica");
        });
        let mut metadata = loaded.ok()??;
        if metadata.version < FORMAT_VERSION {
            metadata.storages = vec![replica_storage_pool(&self.dir(id)); metadata.offer.sealed.len()];
            metadata.version = FORMAT_VERSION;
        }
        Some(metadata)
    }

    /// Checks that a mirror may keep writing to a replica. It must leave space for this host's own guests.
    pub fn check_mirror_space(&self, id: Uuid, metadata: &ReplicaMetadata) -> Result<(), ReplicationError> {
        let layout = ReplicaLayout::create(&self.files, id, &metadata.storages)?;
        for index in 0..metadata.offer.sealed.len() {
            let (needed, free) = (TRANSFER_SPACE_RESERVE, free_space(layout.disk_dir(index))?);
            if free < needed {
                return Err(ReplicationError::InsufficientSpace { needed, free });
            }
        }
        Ok(())
    }

    /// Returns the point in time of a replica's newest data: its mirror's last write, or else its checkpoint.
    pub fn data_time(&self, id: Uuid, metadata: &ReplicaMetadata) -> Timestamp {
        let last_write = || {
            metadata.complete_mirror()?;
            let layout = ReplicaLayout::create(&self.files, id, &metadata.storages).ok()?;
            let disks = (0..metadata.offer.sealed.len()).map(|index| layout.disk(index));
            let written_at = disks.filter_map(|disk| disk.mirror_modified_at()).max()?;
            let since_epoch = written_at.duration_since(std::time::UNIX_EPOCH).ok()?;
            Timestamp::from_unix_ms(i64::try_from(since_epoch.as_millis()).ok()?)
        };
        last_write().unwrap_or_default().max(metadata.offer.taken_at)
    }

    /// Returns when a replica last received a checkpoint or a mirror. Unlike the time of its data, this is by the
    /// local clock.
    pub fn received_at(&self, id: Uuid) -> Option<Timestamp> {
        let modified = fs::metadata(self.dir(id).join(METADATA_FILE))
            .ok()?
            .modified()
            .ok()?;
        modified.try_into().ok().map(Timestamp)
    }

    /// Lists the complete replicas, sorted by name.
    pub fn list(&self) -> Vec<StoredReplica> {
        let entries = fs::read_dir(self.files.replicas_dir())
            .into_iter()
            .flatten()
            .flatten();
        let ids = entries.filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok());
        let mut replicas: Vec<StoredReplica> = ids
            .filter_map(|id| {
                let metadata = self.get(id)?;
                Some(StoredReplica {
                    taken_at: self.data_time(id, &metadata),
                    occupied_mib: self.occupied(id).into_values().sum(),
                    ..metadata.to_api()?
                })
            })
            .collect();
        replicas.sort_by(|a, b| (&a.spec.name, a.id).cmp(&(&b.spec.name, b.id)));
        replicas
    }

    /// Registers the unpacked `backup` as a replica. `restore` is the ID of the restore that has yet to fill its layers,
    /// if any.
    ///
    /// # Errors
    /// Fails if an offered file is missing from the replica's directory.
    pub fn import_backup(
        &self,
        id: Uuid,
        (backup, restore): (&str, Option<Uuid>),
        mut offer: ReplicaOffer,
        storages: Vec<Option<String>>,
        local_files: &LocalFiles,
    ) -> Result<(), ReplicationError> {
        // Edited in place, because the offer has members beside those of the manifest.
        if let Some(serde_json::Value::Object(intent)) = offer.instance.get_mut("intent") {
            let restoration = Restoration {
                at: crate::sys::clock::now(),
                source: RestorationSource::Backup,
                name: Some(backup.to_owned()),
                data_at: offer.taken_at,
            };
            intent.insert("restored".to_owned(), serde_json::json!(restoration));
            intent.insert("restore".to_owned(), serde_json::json!(restore));
        }

        // Ignore the former host's disks on shared storage: they are newer than the requested backup.
        set_offered_shared_disks(&mut offer, &[]);
        set_offered_ceph_disks(&mut offer, &[]);
        let metadata = ReplicaMetadata {
            is_backup: true,
            ..ReplicaMetadata::new(offer, storages)
        };
        let layout = ReplicaLayout::create(&self.files, id, &metadata.storages)?;
        self.commit(id, metadata, &layout, local_files)
    }

    /// Makes `metadata` the current replica; all its files must be present. The previous replica stays
    /// complete until its metadata is replaced.
    fn commit(
        &self,
        id: Uuid,
        mut metadata: ReplicaMetadata,
        layout: &ReplicaLayout,
        local_files: &LocalFiles,
    ) -> Result<(), ReplicationError> {
        local_files.import_image(&metadata.offer, layout.disk_dir(0))?;
        metadata.offer.retain_images(|_| false);

        // A mirror is at least as new as any checkpoint that was taken while it ran.
        let current = self
            .get(id)
            .filter(|current| current.keeps_storages_in(&metadata));
        let mirror = current.and_then(|current| current.mirror);
        let offered = metadata.offered_mirror().filter(|_| !metadata.is_backup);
        // The offer of its own base names no mirror, and may arrive again after a timeout.
        let is_base = |mirror: &StoredMirror| !metadata.is_backup && mirror.layers == metadata.offer.sealed;
        metadata.mirror = mirror.filter(|mirror| Some(mirror.id) == offered || is_base(mirror));

        // Fails if a layer is missing, so no metadata ever describes an incomplete replica. If a crash leaves
        // these top layers under the old metadata, a promotion resets them.
        layout.reset_top_layers(&metadata)?;

        // This write is the commit. Only after it may the files of the previous replica go.
        self.save(id, &metadata)?;
        if metadata.mirror.is_none() {
            (0..metadata.offer.sealed.len()).try_for_each(|index| layout.disk(index).remove_mirror())?;
        }
        Ok(layout.prune(&metadata, self.files.pool_dirs(&layout.dir).into_values())?)
    }

    /// Removes a replica if it exists.
    pub async fn remove(&self, id: Uuid) -> Result<(), ReplicationError> {
        self.remove_locked(id, self.lock_replica(id).await).await
    }

    /// Like [`remove`](Self::remove), for a caller that already holds the replica's
    /// [lock](Self::lock_replica).
    pub async fn remove_locked(&self, id: Uuid, lock: OwnedMutexGuard<()>) -> Result<(), ReplicationError> {
        self.remove_holding(id, Some(lock)).await
    }

    /// Like [`remove`](Self::remove), for a caller that holds the replica's lock and needs it afterwards.
    pub async fn remove_files(&self, id: Uuid) -> Result<(), ReplicationError> {
        self.remove_holding(id, None).await
    }

    async fn remove_holding(
        &self,
        id: Uuid,
        lock: Option<OwnedMutexGuard<()>>,
    ) -> Result<(), ReplicationError> {
        self.slots.get(id).destinations().clear();
        let (dir, files) = (self.dir(id), self.files.clone());
        let removed = spawn_blocking_thread(move || {
            let _lock = lock;
            match files.remove_instance_dir(&dir) {
                // The storage pool is unavailable. The files left on it are unreferenced.
                Err(error) if error.unavailable_storage().is_some() => remove_dir_if_exists(&dir),
                removed => removed,
            }
        });
        Ok(removed.await??)
    }

    /// Returns the offered files that are still missing; if there are none, the offer replaces the replica.
    /// Files found in `local_files` are hard-linked instead of requested.
    ///
    /// The caller must have checked, while holding `lock`, that the offer may replace the replica.
    ///
    /// # Errors
    /// Fails if disk space is insufficient or the offer is malformed.
    pub async fn accept_offer(
        &self,
        id: Uuid,
        offered: ReplicaMetadata,
        local_files: LocalFiles,
        lock: OwnedMutexGuard<()>,
    ) -> Result<MissingFiles, ReplicationError> {
        let this = self.clone();
        let task = spawn_blocking_thread(move || {
            // The thread holds the lock, so that it lasts even if the request is cancelled.
            let _lock = lock;
            this.accept_offer_blocking(id, offered, &local_files)
        });
        let remaining = task.await??;

        if remaining.missing.is_empty() {
            self.spawn_compaction(id);
        }
        Ok(remaining)
    }

    fn accept_offer_blocking(
        &self,
        id: Uuid,
        mut metadata: ReplicaMetadata,
        local_files: &LocalFiles,
    ) -> Result<MissingFiles, ReplicationError> {
        let offer = &mut metadata.offer;

        // The names come from another host, and become paths below.
        let names = offer.files.iter().map(|file| &file.name);
        check_names(names.chain(offer.chains.iter().flatten()).chain(&offer.sealed))?;
        check_names(offer.beside.values())?;
        if !offer.beside.keys().all(|name| {
            name == MEMORY_SIDECAR
                || SIDECAR_FILES.contains(&name.as_str())
                || firmware_state::is_sidecar(name)
                || snapshot_memory::snapshot_of_sidecar(name).is_some()
        }) {
            return Err(malformed_offer("unknown sidecar file"));
        }
        // The previous lock holder may have imported the image.
        offer.retain_images(|image| !local_files.has_image(&image.manifest));

        let layout = ReplicaLayout::create(&self.files, id, &metadata.storages)?;
        let mut groups = offered_shared_disks(&metadata.offer);
        for group in &mut groups {
            // The paths are valid only during this transfer, so they are not stored.
            let paths = std::mem::take(&mut group.files.paths);
            if let Some((owner_dir, index)) =
                find_owner_dir(&self.files, &group.files).zip(group.indexes.first())
            {
                link_shared_layers(&owner_dir, &paths, layout.disk_dir(*index));
            }
        }
        set_offered_shared_disks(&mut metadata.offer, &groups);

        // The stored replica stays as it is until a later offer finds that nothing is missing.
        let missing = self.request_missing(id, &metadata.offer, &layout, local_files)?;
        if missing.is_empty() {
            self.commit(id, metadata, &layout, local_files)?;
        }
        Ok(MissingFiles { missing })
    }

    /// Lists the missing files, checks that they fit, and records the target directory of each.
    fn request_missing(
        &self,
        id: Uuid,
        offer: &ReplicaOffer,
        layout: &ReplicaLayout,
        local_files: &LocalFiles,
    ) -> Result<Vec<MissingFile>, ReplicationError> {
        let (mut missing, mut destinations) = (Vec::new(), BTreeMap::new());
        let mut needed_in: BTreeMap<&Path, Mib> = BTreeMap::new();
        for (name, dir) in layout.find_missing(offer, &local_files.files) {
            let file = offer.files.iter().find(|file| file.name == name);
            let file =
                file.ok_or_else(|| malformed_offer("a disk references a file that is not in the offer"))?;
            let partial = self.partial_path(&dir.join(name), &file.stamp);
            let received_mib =
                fs::metadata(partial).map_or(Mib::ZERO, |partial| Mib::floor_from_bytes(partial.len()));
            let needed = needed_in.entry(dir).or_insert(Mib::ZERO);
            *needed = needed.saturating_add(file.size_mib.saturating_sub(received_mib));
            destinations.insert(file.name.clone(), dir.to_owned());
            missing.push(MissingFile {
                name: file.name.clone(),
                received_mib,
            });
        }

        for (dir, needed) in needed_in {
            let free = free_space(dir)?.saturating_sub(OFFER_SPACE_RESERVE);
            if needed > free {
                return Err(ReplicationError::InsufficientSpace { needed, free });
            }
        }

        // A chunk is accepted only for a file that the latest offer has asked for.
        *self.slots.get(id).destinations() = destinations;
        Ok(missing)
    }

    fn partial_path(&self, path: &Path, stamp: &str) -> PathBuf {
        let mut partial = path.as_os_str().to_owned();
        for suffix in [PARTIAL_FILE_MARKER, &self.boot_id, "-", stamp] {
            partial.push(suffix);
        }
        partial.into()
    }

    /// Writes a chunk of a file. An empty chunk at the end of the file completes it.
    ///
    /// # Errors
    /// Fails if the chunk is invalid, earlier data is missing, or disk space runs low.
    pub async fn write_chunk(
        &self,
        id: Uuid,
        name: &str,
        chunk: ReplicaChunk,
        bytes: Bytes,
    ) -> Result<(), ReplicationError> {
        check_names([name])?;
        let is_valid_stamp =
            !chunk.stamp.is_empty() && chunk.stamp.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_valid_stamp || chunk.stamp.len() > 32 {
            return Err(malformed_offer("invalid file stamp"));
        }
        if chunk.at.saturating_add(bytes.len() as u64) > chunk.total {
            return Err(malformed_offer("a chunk extends past the end of its file"));
        }

        let (this, name, lock) = (self.clone(), name.to_owned(), self.lock_replica(id).await);
        let written = spawn_blocking_thread(move || {
            let _lock = lock;

            // After an agent restart, the sender must repeat its offer.
            let dir = this.slots.get(id).destinations().get(&name).cloned();
            let path = dir.ok_or(ReplicationError::ChunkGap)?.join(&name);
            write_chunk_blocking(&path, &this.partial_path(&path, &chunk.stamp), &chunk, &bytes)
        });
        written.await?
    }

    /// Merges a replica's intermediate layers in the background, stopping when another task waits for the
    /// lock.
    fn spawn_compaction(&self, id: Uuid) {
        let (this, slot) = (self.clone(), self.slots.get(id));
        let task = spawn_blocking_thread(move || {
            let _lock = slot.blocking_lock();
            let Some(metadata) = this.get(id) else { return };
            let Ok(layout) = ReplicaLayout::create(&this.files, id, &metadata.storages) else {
                return;
            };
            let mut yield_to_waiters = |_percent: u8| {
                if slot.has_waiters() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };

            // The owner's next offer builds on the checkpoint's layers by name, so these must survive.
            let retained: BTreeSet<String> = metadata.retained_layers().into_iter().flatten().collect();
            for (index, _) in metadata.file_layers() {
                let disk = layout.disk(index);
                while disk
                    .compact(&retained, false, &mut yield_to_waiters)
                    .unwrap_or(false)
                {}
            }
        });
        // The task runs detached. If interrupted, compaction continues after the next replication.
        drop(task);
    }
}

/// Hard-links layers from the owner's directory on shared storage into `replica_dir`. Files that cannot be
/// linked are transferred as usual.
fn link_shared_layers(owner_dir: &Path, paths: &BTreeMap<String, String>, replica_dir: &Path) {
    for (name, path) in paths {
        let is_plain = |component: &str| !component.starts_with('.') && !component.contains(['/', '\0']);
        let is_valid_path = match path.split_once('/') {
            Some((dir, file)) => dir.starts_with(PIN_DIR_PREFIX) && is_plain(dir) && file == name,
            None => path == name,
        };
        if is_valid_path && check_names([name]).is_ok() && disks::is_immutable_layer(name) {
            disks::try_hard_link(&owner_dir.join(path), &replica_dir.join(name));
        }
    }
}

fn malformed_offer(problem: &str) -> ReplicationError {
    ReplicationError::MalformedOffer {
        problem: problem.to_owned(),
    }
}

/// Validates file names supplied by another host, so that they cannot escape the replica's directory.
pub(super) fn check_names(names: impl IntoIterator<Item = impl AsRef<str>>) -> Result<(), ReplicationError> {
    for name in names {
        let name = name.as_ref();
        let is_plain = |character: char| character.is_ascii_alphanumeric() || "-.".contains(character);
        let has_known_prefix = disks::is_immutable_layer(name) || name.starts_with(SIDECAR_PREFIX);
        if !has_known_prefix
            || name.len() > 200
            || !name.chars().all(is_plain)
            || name.contains(PARTIAL_FILE_MARKER)
        {
            return Err(malformed_offer("invalid file name"));
        }
    }
    Ok(())
}

fn free_space(path: &Path) -> Result<Mib, FileError> {
    let stats =
        rustix::fs::statvfs(path).map_err(|err| file_error("check the free space of", path)(err.into()))?;
    Ok(Mib::floor_from_bytes(
        stats.f_bavail.saturating_mul(stats.f_frsize),
    ))
}

fn write_chunk_blocking(
    path: &Path,
    partial: &Path,
    chunk: &ReplicaChunk,
    bytes: &[u8],
) -> Result<(), ReplicationError> {
    if path.exists() {
        // A retry: the file is already complete.
        return Ok(());
    }

    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(partial);
    let file = file.map_err(file_error("open", partial))?;

    let free = free_space(partial)?;
    if free < TRANSFER_SPACE_RESERVE {
        // Free the space for this host's own instances.
        remove_file_if_exists(partial)?;
        let needed = Mib::ceil_from_bytes(chunk.total.saturating_sub(chunk.before));
        return Err(ReplicationError::InsufficientSpace {
            needed,
            free: Mib::ZERO,
        });
    }

    let received = file.metadata().map_err(file_error("stat", partial))?.len();
    if received < chunk.before {
        // The host rebooted or the partial file was pruned since the last chunk.
        return Err(ReplicationError::ChunkGap);
    }

    let is_complete = bytes.is_empty() && chunk.at == chunk.total;
    let write_data = || -> io::Result<()> {
        file.write_all_at(bytes, chunk.at)?;
        sparse::start_writeback(&file, chunk.at, bytes.len());
        if is_complete {
            file.set_len(chunk.total)?;
            file.sync_all()?;
        }
        Ok(())
    };
    write_data().map_err(file_error("write", partial))?;

    // The data is durable before it gets its name, because an offer takes any file with that name for
    // complete.
    if is_complete {
        rename(partial, path)?;
        if let Some(dir) = path.parent() {
            sync_dir(dir)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_cannot_escape_replica_directory() {
        assert!(check_names(["layer-1.qcow2", "image-sha256-ab", "beside-00ff"]).is_ok());
        for name in [
            "../layer-1",
            "layer-/../x",
            "disk.raw",
            "copy.json",
            "",
            "layer-1.part-ab",
        ] {
            assert!(check_names([name]).is_err(), "{name}");
        }
    }

    #[tokio::test]
    async fn sparse_chunked_transfer_resumes_and_completes() {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(dir.path(), dir.path()).unwrap();
        let store = ReplicaStore::new(&files, "0123456789");
        let id = Uuid::from_u128(7);
        let name = "layer-1.raw";
        let total = 4 << 20;
        let write = async |at, before, bytes: &'static [u8]| {
            let chunk = ReplicaChunk {
                at,
                before,
                total,
                stamp: "aa".to_owned(),
            };
            store
                .write_chunk(id, name, chunk, Bytes::from_static(bytes))
                .await
        };
        let offer = ReplicaOffer {
            from: Uuid::nil(),
            taken_at: api::Timestamp::default(),
            instance: serde_json::Value::Null,
            sealed: vec![name.to_owned()],
            chains: vec![vec![name.to_owned()]],
            files: vec![api::OfferedFile {
                name: name.to_owned(),
                size_mib: Mib(1),
                stamp: "aa".to_owned(),
            }],
            beside: BTreeMap::new(),
            image: None,
            snapshot_images: Vec::new(),
            runs_there: false,
            shared: None,
        };
        let send_offer = async || {
            let lock = store.lock_replica(id).await;
            store
                .accept_offer(
                    id,
                    ReplicaMetadata::new(offer.clone(), vec![None]),
                    LocalFiles::default(),
                    lock,
                )
                .await
                .unwrap()
        };
        assert!(matches!(
            write(0, 0, b"early").await,
            Err(ReplicationError::ChunkGap)
        ));
        assert_eq!(send_offer().await.missing[0].received_mib, Mib::ZERO);
        write(1 << 20, 0, b"some").await.unwrap();
        assert_eq!(send_offer().await.missing[0].received_mib, Mib(1));
        assert!(write(total, 0, b"more").await.is_err());
        // The data preceding this chunk is missing.
        let gap = write(3 << 20, 2 << 20, b"more").await;
        assert!(matches!(gap, Err(ReplicationError::ChunkGap)));
        let end = (1 << 20) + 4;
        write(total, end, b"").await.unwrap();
        write(total, end, b"").await.unwrap();
        assert_eq!(send_offer().await, MissingFiles::default());
        let bytes = fs::read(store.dir(id).join(name)).unwrap();
        assert!(bytes.len() == 4 << 20 && bytes[1 << 20..].starts_with(b"some\0"));
        assert!(
            store.dir(id).join("disk.qcow2").exists(),
            "the replica has a top layer to start from"
        );
        store.remove(id).await.unwrap();
        assert!(store.get(id).is_none());
    }

    #[test]
    fn version_1_replica_has_all_disks_in_one_pool() {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(dir.path(), dir.path()).unwrap();
        let (store, id) = (ReplicaStore::new(&files, "boot"), Uuid::from_u128(7));
        fs::create_dir_all(store.dir(id)).unwrap();
        let version_1 = r#"{"version": 1, "from": "00000000-0000-0000-0000-000000000001", "taken_at": "2026-12-01T08:00:00Z",
            "instance": {}, "sealed": ["layer-1.raw", "layer-2.raw"], "chains": [], "files": [], "beside": {}}"#;
        fs::write(store.dir(id).join(METADATA_FILE), version_1).unwrap();
        assert_eq!(store.get(id).unwrap().storages, [None, None]);
        fs::write(store.dir(id).join("elsewhere.json"), r#"{"nas": "folder"}"#).unwrap();
        assert_eq!(store.get(id).unwrap().storages, vec![Some("nas".to_owned()); 2]);
    }

    #[test]
    fn age_of_a_replica_is_not_that_of_its_senders_clock() {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(dir.path(), dir.path()).unwrap();
        let (store, id) = (ReplicaStore::new(&files, "boot"), Uuid::from_u128(7));
        fs::create_dir_all(store.dir(id)).unwrap();
        assert_eq!(store.received_at(id), None);
        fs::write(
            store.dir(id).join(METADATA_FILE),
            r#"{"taken_at": "2001-01-01T00:00:00Z"}"#,
        )
        .unwrap();
        let age_ms = crate::sys::clock::now().unix_ms() - store.received_at(id).unwrap().unix_ms();
        assert!(age_ms.abs() < 60_000, "{age_ms}");
    }
}
