//! Sending side of replication: takes a checkpoint of an instance's disks and uploads it to another host.
//!
//! The sender offers a list of files, the receiver replies with those it lacks, and the sender uploads them
//! in resumable chunks, skipping holes. Migrations use the same transfer, and backups the same checkpoints.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use api::client::{Client, ClientError, RequestContext, Retry};
use api::{CHUNK_BYTES_MAX, ErrorCode, Mib, MissingFile, OfferedFile, ReplicaChunk, ReplicaOffer, Timestamp};
use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::ceph_disks::{find_ceph_disks, set_offered_ceph_disks};
use super::images::CheckpointImages;
use super::replica_metadata::MEMORY_SIDECAR;
use super::replica_store::SIDECAR_FILES;
use super::shared_storage::{find_shared_disks, set_offered_shared_disks};
use super::{ReplicationError, ReplicationManager, release_internal_snapshots, snapshot_memory};
use crate::compute::error::InstanceError;
use crate::host::hex;
use crate::hypervisor::firmware_state::FirmwareState;
use crate::hypervisor::guest_agent::FreezeMethod;
use crate::hypervisor::instance_dir::{
    InstanceFiles, SIDECAR_PREFIX, memory_file_name, replica_memory_file_name,
};
use crate::state::db::{InstanceRecord, SnapshotRecord};
use crate::state::manifest::InstanceManifest;
use crate::storage::disks::{DiskFile, PIN_DIR_PREFIX, PinnedChain};
use crate::storage::volume::PinnedVolume;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::sys::fs::{FileError, file_error};
use crate::sys::sparse::{SparseCopyError as ReadError, read_data};

/// How long taking a checkpoint may take.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(60);
/// Additional time for each MiB of guest memory saved with a checkpoint.
const MEMORY_SAVE_TIME_PER_MIB: Duration = Duration::from_millis(20);
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum payload of one upload request.
const CHUNK_BYTES: usize = 4 << 20;
const READ_AHEAD_CHUNKS: usize = 2;
/// Maximum rounds of offering and uploading in one transfer.
const OFFERS_MAX: u32 = 5;
/// How long the receiver may take to verify what it has received.
const OFFER_PROCESSING_TIMEOUT: Duration = Duration::from_secs(900);
/// Limit on attempts at a request that fails with a transient error.
const ATTEMPTS_MAX: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(2);

const _: () = assert!(
    CHUNK_BYTES <= CHUNK_BYTES_MAX,
    "a chunk must fit the API's size limit"
);

/// A checkpoint of an instance's disks. Its files stay unchanged until this value is dropped.
#[derive(Debug)]
pub struct PinnedCheckpoint {
    /// The offer that describes the checkpoint.
    pub offer: ReplicaOffer,
    /// Local paths, keyed by offered name.
    pub files: BTreeMap<String, PathBuf>,
    /// Local copies of disks on Ceph, for a backup.
    pub(super) exports: Vec<PinnedVolume>,
    _pinned_chains: Vec<PinnedChain>,
    _sidecar_dir: TempDir,
}

impl ReplicationManager {
    /// Sends a new checkpoint of an instance's disks to another host, and returns its time.
    ///
    /// # Errors
    /// Fails if the host is unreachable or refuses. The checkpoint then remains as the [unsent
    /// snapshot](Self::unsent_snapshot).
    pub(super) async fn send_checkpoint(
        &self,
        id: Uuid,
        destination: Uuid,
    ) -> Result<Timestamp, ReplicationError> {
        self.send_checkpoint_through(&self.client(destination)?, id).await
    }

    /// Like [`send_checkpoint`](Self::send_checkpoint), to the host that `client` reaches.
    pub(super) async fn send_checkpoint_through(
        &self,
        client: &Client,
        id: Uuid,
    ) -> Result<Timestamp, ReplicationError> {
        let record = self.get_record(id).await?;
        if record.spec.disks.is_empty() {
            // A diskless instance consists of its manifest only.
            let checkpoint = self.pin_checkpoint(record, None).await?;
            self.upload_checkpoint(client, id, &checkpoint).await?;
            return Ok(checkpoint.offer.taken_at);
        }

        // Retry an unsent snapshot first: part of it may have arrived, and a host that keeps refusing must
        // not cost one new layer per attempt.
        if let Some(unsent) = self.unsent_snapshot(&record) {
            self.send_snapshot(client, id, unsent).await?;
        }

        let snapshot_id = Uuid::now_v7();
        self.take_checkpoint(id, snapshot_id, false).await?;
        self.send_snapshot(client, id, snapshot_id).await
    }

    /// Returns the snapshot of an earlier failed transfer, unless a disk has been added since.
    fn unsent_snapshot(&self, record: &InstanceRecord) -> Option<Uuid> {
        let is_usable = |snapshot: &&SnapshotRecord| {
            snapshot.is_internal
                && !snapshot.is_replicated
                && !snapshot.is_for_backup
                && !snapshot.deleting
                && !snapshot.with_memory
                && snapshot.layers.len() == record.spec.disks.len()
                && !self.is_pinned(snapshot.info.id)
        };
        record
            .snapshots
            .iter()
            .find(is_usable)
            .map(|snapshot| snapshot.info.id)
    }

    pub(super) async fn send_snapshot(
        &self,
        client: &Client,
        id: Uuid,
        snapshot_id: Uuid,
    ) -> Result<Timestamp, ReplicationError> {
        // The pin keeps compaction from changing the files during the upload.
        let checkpoint = self
            .pin_for_transfer(self.get_record(id).await?, snapshot_id)
            .await?;
        self.upload_checkpoint(client, id, &checkpoint).await?;

        // Older layers may be merged now; the next transfer starts from this one.
        let mark_replicated = |record: &mut InstanceRecord| {
            release_internal_snapshots(record, |other| other == snapshot_id || self.is_pinned(other));
            let mut snapshots = record.snapshots.iter_mut();
            if let Some(snapshot) = snapshots.find(|snapshot| snapshot.info.id == snapshot_id) {
                snapshot.is_replicated = true;
            }
        };
        self.update_record(id, mark_replicated).await;
        Ok(checkpoint.offer.taken_at)
    }

    async fn get_record(&self, id: Uuid) -> Result<InstanceRecord, InstanceError> {
        let record = self.instances.registry.get(id).await;
        record.ok_or(InstanceError::NotFound { id })
    }

    /// Takes a checkpoint of an instance's disks and pins its files for reading. Disks on Ceph are copied to
    /// local files; `on_progress` follows that copy and can cancel it.
    pub async fn take_pinned_checkpoint(
        &self,
        id: Uuid,
        on_progress: impl FnMut(u8) -> ControlFlow<()> + Send + 'static,
    ) -> Result<PinnedCheckpoint, ReplicationError> {
        let snapshot_id = Arc::new(Uuid::now_v7());
        // Registered before the snapshot exists, so that a replication which ends meanwhile cannot release
        // it.
        self.pins().push(Arc::downgrade(&snapshot_id));
        self.take_checkpoint(id, *snapshot_id, false).await?;
        let checkpoint = self.pin_for_backup(id, *snapshot_id, on_progress).await;
        // The files are hard-linked while they are read, so the snapshot can be released.
        self.release_snapshot(id, *snapshot_id).await;
        checkpoint
    }

    async fn pin_for_backup(
        &self,
        id: Uuid,
        snapshot_id: Uuid,
        mut on_progress: impl FnMut(u8) -> ControlFlow<()> + Send + 'static,
    ) -> Result<PinnedCheckpoint, ReplicationError> {
        let mut record = self.get_record(id).await?;
        let volumes = self.instances.files.rbd_volumes(id, &record.spec.disks);
        if volumes.is_empty() {
            return self.pin_checkpoint(record, Some(snapshot_id)).await;
        }
        // Each of the user's snapshots would take another full copy.
        record
            .snapshots
            .retain(|snapshot| snapshot.info.id == snapshot_id);
        let mut checkpoint = self.pin_checkpoint(record, Some(snapshot_id)).await?;
        let export = move || {
            let exported = checkpoint.export_ceph_disks(&volumes, &mut on_progress);
            exported.map(|()| checkpoint)
        };
        spawn_blocking_thread(export).await?
    }

    fn pins(&self) -> MutexGuard<'_, Vec<Weak<Uuid>>> {
        let mut pins = self.pins.lock().unwrap_or_else(PoisonError::into_inner);
        pins.retain(|pin| pin.strong_count() > 0);
        pins
    }

    /// Returns whether a backup is about to read this snapshot, in which case replication must not release
    /// it.
    pub(super) fn is_pinned(&self, snapshot_id: Uuid) -> bool {
        self.pins()
            .iter()
            .filter_map(Weak::upgrade)
            .any(|pin| *pin == snapshot_id)
    }

    /// Like [`pin_checkpoint`](Self::pin_checkpoint), but with the saved memory if the instance is migrating.
    pub(super) async fn pin_for_transfer(
        &self,
        mut record: InstanceRecord,
        snapshot_id: Uuid,
    ) -> Result<PinnedCheckpoint, ReplicationError> {
        if record.active_migration().is_none() {
            return self.pin_checkpoint(record, Some(snapshot_id)).await;
        }

        snapshot_memory::record_origin(&mut record, &self.host_info.current());
        self.pin_files(record, Some(snapshot_id)).await
    }

    /// Pins the files of a snapshot and builds its offer, without the saved memory of the user's snapshots. `None` is
    /// for an instance without disks.
    pub(super) async fn pin_checkpoint(
        &self,
        mut record: InstanceRecord,
        snapshot_id: Option<Uuid>,
    ) -> Result<PinnedCheckpoint, ReplicationError> {
        snapshot_memory::omit(&mut record);
        self.pin_files(record, snapshot_id).await
    }

    async fn pin_files(
        &self,
        record: InstanceRecord,
        snapshot_id: Option<Uuid>,
    ) -> Result<PinnedCheckpoint, ReplicationError> {
        let (files, from) = (self.instances.files.clone(), self.host_info.current().id);
        let images = Arc::clone(&self.instances.admission.images);
        let task = spawn_blocking_thread(move || {
            let images = CheckpointImages::collect(&images, &record);
            PinnedCheckpoint::collect(&files, &record, snapshot_id, from, images)
        });
        Ok(task.await??)
    }

    /// Takes an internal snapshot of the disks and waits for it. With `suspend`, also saves the guest's
    /// memory and leaves the guest paused.
    pub(super) async fn take_checkpoint(
        &self,
        id: Uuid,
        snapshot_id: Uuid,
        suspend: bool,
    ) -> Result<(), ReplicationError> {
        let mut timeout = CHECKPOINT_TIMEOUT;
        let request_snapshot = |record: &mut InstanceRecord| {
            // The guest is frozen for this snapshot, or may be for one that is ahead of it.
            timeout += FreezeMethod::for_snapshot(record.spec.hardware()).duration_max();
            if suspend {
                record.intent.suspended_to = Some(snapshot_id);
                timeout += MEMORY_SAVE_TIME_PER_MIB * record.spec.memory_mib.0;
            }

            // The sequence rises in the same write as the request, so no checkpoint is ever sent under an
            // earlier one's number.
            record.intent.lineage.sequence = record.intent.lineage.sequence.saturating_add(1);

            // An agent that exited while it copied from Ceph has left its snapshot behind.
            for snapshot in &mut record.snapshots {
                snapshot.deleting |= snapshot.is_for_backup && !self.is_pinned(snapshot.info.id);
            }

            record.snapshots.push(SnapshotRecord {
                with_memory: suspend,
                is_for_backup: self.is_pinned(snapshot_id),
                ..SnapshotRecord::for_checkpoint(snapshot_id, now())
            });
        };
        self.update_record(id, request_snapshot).await;

        // The reconciler takes the snapshot, because only it may change the disks.
        let result = async {
            loop {
                let record = self.get_record(id).await?;
                let found = record
                    .snapshots
                    .iter()
                    .find(|snapshot| snapshot.info.id == snapshot_id);
                match found {
                    Some(SnapshotRecord { info, .. }) if info.consistency.is_some() => return Ok(()),
                    Some(SnapshotRecord { info, .. }) if info.failure.is_some() => {
                        let reason = info.failure.as_ref().map(|failure| failure.message.clone());
                        return Err(ReplicationError::CheckpointFailed {
                            reason: reason.unwrap_or_default(),
                        });
                    }
                    Some(_) => tokio::time::sleep(CHECKPOINT_POLL_INTERVAL).await,
                    None => {
                        let reason = "the instance changed in the meantime; try again".to_owned();
                        return Err(ReplicationError::CheckpointFailed { reason });
                    }
                }
            }
        };

        let result = tokio::time::timeout(timeout, result).await;
        let result = result.unwrap_or_else(|_| {
            Err(ReplicationError::CheckpointFailed {
                reason: format!("timed out after {} s", timeout.as_secs()),
            })
        });

        // A snapshot that has timed out may still be taken, and nothing else would release it.
        if result.is_err() {
            self.release_snapshot(id, snapshot_id).await;
        }
        result
    }

    pub(super) async fn release_snapshot(&self, id: Uuid, snapshot_id: Uuid) {
        let mark_deleting = |record: &mut InstanceRecord| {
            let mut snapshots = record.snapshots.iter_mut();
            if let Some(snapshot) = snapshots.find(|snapshot| snapshot.info.id == snapshot_id) {
                snapshot.deleting = true;
            }
        };
        self.update_record(id, mark_deleting).await;
    }

    /// Offers the checkpoint and uploads missing files until the receiver has them all.
    pub(super) async fn upload_checkpoint(
        &self,
        client: &Client,
        id: Uuid,
        checkpoint: &PinnedCheckpoint,
    ) -> Result<(), ReplicationError> {
        // A receiver that would drop a setting must refuse before it gets any data.
        let record = self.get_record(id).await?;
        self.check_receiver_keeps(client, &record).await?;
        self.prepare_firewall(client, &record).await?;

        let context = RequestContext::generate();
        let started_at = Instant::now();
        let (mut offers, mut retries) = (0, 0);
        while offers < OFFERS_MAX {
            let response = match client.offer_replica(&context, id, &checkpoint.offer).await {
                // The receiver is still verifying the files; an image can be large.
                Err(error) if error.is_timeout() && started_at.elapsed() < OFFER_PROCESSING_TIMEOUT => {
                    continue;
                }
                Err(error) if is_transient(&error) && retries < ATTEMPTS_MAX => {
                    retries += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
                response => response?,
            };

            offers += 1;
            // Uploads alone change nothing. The offer that finds no file missing is the one that replaces the
            // replica.
            if response.missing.is_empty() {
                return Ok(());
            }

            match self
                .upload_files(client, &context, id, checkpoint, &response.missing)
                .await
            {
                // The receiver restarted; offer again.
                Err(ReplicationError::Refused(error)) if error.code == ErrorCode::ConflictingSpec => {}
                result => result?,
            }
        }

        Err(ReplicationError::MalformedOffer {
            problem: "the other host still reports missing files after receiving all of them".to_owned(),
        })
    }

    async fn upload_files(
        &self,
        client: &Client,
        context: &RequestContext,
        id: Uuid,
        checkpoint: &PinnedCheckpoint,
        missing: &[MissingFile],
    ) -> Result<(), ReplicationError> {
        let resolve = |file: &MissingFile| {
            let offered = checkpoint
                .offer
                .files
                .iter()
                .find(|offered| offered.name == file.name);
            let path = checkpoint.files.get(&file.name);
            offered.zip(path).ok_or_else(|| ReplicationError::MalformedOffer {
                problem: format!("the other host requested the unknown file {:?}", file.name),
            })
        };
        let files: Vec<_> = missing.iter().map(resolve).collect::<Result<_, _>>()?;
        let total: Mib = files.iter().map(|(offered, _)| offered.size_mib).sum();
        let mut sent = Mib::ZERO;
        for (file, (offered, path)) in missing.iter().zip(files) {
            let progress = TransferProgress {
                manager: self,
                id,
                sent_before: sent,
                total,
            };
            upload_file(client, context, file, offered, path, &progress).await?;
            sent = sent.saturating_add(offered.size_mib);
        }
        Ok(())
    }
}

/// Publishes a transfer's progress on the instance record.
struct TransferProgress<'a> {
    manager: &'a ReplicationManager,
    id: Uuid,
    sent_before: Mib,
    total: Mib,
}

impl TransferProgress<'_> {
    async fn report(&self, sent: u64) {
        let sent = self.sent_before.saturating_add(Mib::floor_from_bytes(sent));
        let percent = u64::from(sent.0) * 100 / u64::from(self.total.0.max(1));
        let percent = u8::try_from(percent.min(100)).unwrap_or(100);
        let set_percent = |record: &mut InstanceRecord| record.runtime.sent_percent = Some(percent);
        self.manager
            .instances
            .registry
            .record_observed(self.id, set_percent)
            .await;
    }
}

async fn upload_file(
    client: &Client,
    context: &RequestContext,
    file: &MissingFile,
    offered: &OfferedFile,
    path: &Path,
    progress: &TransferProgress<'_>,
) -> Result<(), ReplicationError> {
    let open = || File::open(path).and_then(|open| Ok((open.metadata()?.len(), open)));
    let (total, open) = open().map_err(file_error("read", path))?;
    let (sender, mut chunks) = mpsc::channel::<(u64, Bytes)>(READ_AHEAD_CHUNKS);
    let offset = file.received_mib.bytes().min(total);
    let reader = spawn_blocking_thread(move || read_chunks(&open, offset, total, &sender));

    let mut chunk = ReplicaChunk {
        at: offset,
        before: offset,
        total,
        stamp: offered.stamp.clone(),
    };
    let mut sent = 0;
    while let Some((at, bytes)) = chunks.recv().await {
        chunk.at = at;
        let length = bytes.len() as u64;
        upload_chunk(client, context, progress.id, &file.name, &chunk, bytes).await?;
        chunk.before = at + length;
        sent += length;
        progress.report(sent).await;
    }

    reader.await?.map_err(|error| match error {
        ReadError::Read(err) | ReadError::Write(err) => file_error("read", path)(err),
        ReadError::Cancelled => file_error("read", path)(std::io::ErrorKind::Interrupted.into()),
    })?;

    // The empty chunk completes the file, so it is sent only once the reader is known to have reached the
    // end.
    chunk.at = total;
    upload_chunk(client, context, progress.id, &file.name, &chunk, Bytes::new()).await
}

/// Reads a file's data extents and coalesces adjacent ones into chunks of up to [`CHUNK_BYTES`].
fn read_chunks(
    file: &File,
    offset: u64,
    total: u64,
    sender: &mpsc::Sender<(u64, Bytes)>,
) -> Result<(), ReadError> {
    let (mut chunk_start, mut chunk) = (offset, Vec::new());
    let flush = |chunk_start: u64, chunk: &mut Vec<u8>| {
        if chunk.is_empty() {
            return Ok(());
        }
        let bytes = Bytes::from(std::mem::take(chunk));
        sender
            .blocking_send((chunk_start, bytes))
            .map_err(|_| ReadError::Cancelled)
    };
    read_data(file, offset..total, &mut |bytes, at| {
        if at != chunk_start + chunk.len() as u64 || chunk.len() + bytes.len() > CHUNK_BYTES {
            flush(chunk_start, &mut chunk)?;
            chunk_start = at;
        }
        chunk.extend_from_slice(bytes);
        Ok::<_, ReadError>(())
    })?;
    flush(chunk_start, &mut chunk)
}

/// Returns whether a request is worth retrying, because the receiver did not explicitly refuse it.
fn is_transient(error: &ClientError) -> bool {
    !matches!(error, ClientError::Refused { error, .. } if error.code != ErrorCode::Internal)
}

/// Uploads a chunk, retrying on transient errors.
async fn upload_chunk(
    client: &Client,
    context: &RequestContext,
    id: Uuid,
    file: &str,
    chunk: &ReplicaChunk,
    bytes: Bytes,
) -> Result<(), ReplicationError> {
    let upload = || client.upload_replica_chunk(context, id, file, chunk, bytes.clone());
    Ok(Retry::attempts(ATTEMPTS_MAX, RETRY_DELAY)
        .run(upload, is_transient)
        .await?)
}

/// Reads the small files that travel with a checkpoint of `record`, whose snapshots are those to be sent.
fn read_sidecars(
    dir: &Path,
    record: &InstanceRecord,
    checkpoint: Option<Uuid>,
) -> Result<BTreeMap<String, Vec<u8>>, FileError> {
    let read = |name: &str| Some((name.to_owned(), fs::read(dir.join(name)).ok()?));
    let mut sidecars: BTreeMap<_, _> = SIDECAR_FILES.into_iter().filter_map(read).collect();
    let mut add = |state: &FirmwareState, snapshot| {
        sidecars.extend(
            state
                .sidecars(snapshot)
                .map(|(name, bytes)| (name, bytes.to_vec())),
        );
    };
    let current = match checkpoint {
        Some(checkpoint) => FirmwareState::read_for_snapshot(dir, checkpoint)?,
        None => FirmwareState::read(dir)?,
    };
    add(&current, None);
    for snapshot in &record.snapshots {
        let id = snapshot.info.id;
        add(&FirmwareState::read_snapshot(dir, id)?, Some(id));
    }
    Ok(sidecars)
}

/// Names a sidecar by its content, so that the receiver never takes an earlier version for this one.
pub(super) fn sidecar_file_name(bytes: &[u8]) -> String {
    let digest = hex(Sha256::digest(bytes).get(..16).unwrap_or_default());
    format!("{SIDECAR_PREFIX}{digest}")
}

/// Lists files for an offer.
fn describe_files(paths: &BTreeMap<String, PathBuf>) -> Result<Vec<OfferedFile>, FileError> {
    let mut offered = Vec::new();
    for (name, path) in paths {
        let metadata = fs::metadata(path).map_err(file_error("stat", path))?;
        offered.push(OfferedFile {
            name: name.clone(),
            size_mib: Mib::ceil_from_bytes(metadata.blocks().saturating_mul(512)),
            // A merge replaces a layer's file under the same name. The stamp keeps an upload from resuming across
            // that.
            stamp: format!("{:x}{:08x}", metadata.mtime(), metadata.mtime_nsec()),
        });
    }
    Ok(offered)
}

impl PinnedCheckpoint {
    /// Pins the files of an internal snapshot and of the user's snapshots, and builds their offer.
    fn collect(
        files: &InstanceFiles,
        record: &InstanceRecord,
        snapshot_id: Option<Uuid>,
        from: Uuid,
        images: CheckpointImages,
    ) -> Result<Self, FileError> {
        let mut snapshots = record.snapshots.iter();
        let checkpoint =
            snapshots.find(|snapshot| Some(snapshot.info.id) == snapshot_id && !snapshot.deleting);
        let memory = checkpoint.filter(|snapshot| snapshot.info.memory_mib.is_some());
        let memory = memory.map(|snapshot| snapshot.info.id);
        // Cancelling replication releases the snapshot, and a disk may have been added since it was taken.
        let checkpoint = match checkpoint {
            None if snapshot_id.is_none() => Some((Vec::new(), now())),
            checkpoint => checkpoint
                .filter(|snapshot| snapshot.layers.len() == record.spec.disks.len())
                .map(|snapshot| (snapshot.layers.clone(), snapshot.info.taken_at)),
        };
        let (layers, taken_at) = checkpoint.ok_or_else(|| {
            let changed = "the instance changed in the meantime; try again";
            file_error("replicate the disks in", &files.state_dir(record.id))(std::io::Error::other(changed))
        })?;

        let mut exported = record.clone();
        (exported.snapshots)
            .retain(|snapshot| snapshot.is_user_snapshot() && snapshot.layers.len() <= layers.len());

        let ceph_disks = find_ceph_disks(files, record)?;
        let (mut pinned_chains, mut paths, mut chains) = (Vec::new(), BTreeMap::new(), Vec::new());
        for (index, spec) in exported.spec.disks.iter().enumerate() {
            if ceph_disks.iter().any(|disk| disk.index == index) {
                continue;
            }
            let disk = files.disk(record.id, index, spec)?;
            let snapshot_layers = exported
                .snapshots
                .iter()
                .filter_map(|snapshot| snapshot.layers.get(index));
            for layer in snapshot_layers.chain(layers.get(index)) {
                let files = disk.pin(Some(layer))?;
                paths.extend(files.files.iter().map(|file| (file.name(), file.path.clone())));
                chains.push(files.files.iter().map(DiskFile::name).collect());
                pinned_chains.push(files);
            }
        }

        let dir = files.state_dir(record.id);
        // The prefix ensures that the directory is cleaned up if the agent exits in the meantime.
        let sidecar_dir = tempfile::Builder::new().prefix(PIN_DIR_PREFIX).tempdir_in(&dir);
        let sidecar_dir = sidecar_dir.map_err(file_error("create a directory in", &dir))?;
        let mut sidecars = BTreeMap::new();
        for (name, bytes) in read_sidecars(&dir, &exported, snapshot_id)? {
            let file = sidecar_file_name(&bytes);
            let path = sidecar_dir.path().join(&file);
            fs::write(&path, bytes).map_err(file_error("write", &path))?;
            paths.insert(file.clone(), path);
            sidecars.insert(name, file);
        }

        if let Some(memory) = memory {
            let name = replica_memory_file_name(memory);
            sidecars.insert(MEMORY_SIDECAR.to_owned(), name.clone());
            paths.insert(name, files.memory_path(record.id, memory));
        }

        for (snapshot, path) in snapshot_memory::pin(&mut exported.snapshots, &dir, sidecar_dir.path())? {
            let name = replica_memory_file_name(snapshot);
            sidecars.insert(memory_file_name(snapshot), name.clone());
            paths.insert(name, path);
        }

        for (name, stored) in &images.files {
            // Most image files are already in the disk's backing chain.
            if let Entry::Vacant(entry) = paths.entry(name.clone()) {
                let path = sidecar_dir.path().join(name);
                fs::hard_link(stored, &path)
                    .or_else(|_| fs::copy(stored, &path).map(drop))
                    .map_err(file_error("copy", stored))?;
                entry.insert(path);
            }
        }

        let exported = serde_json::to_value(InstanceManifest::from_record(&exported));
        let mut offer = ReplicaOffer {
            from,
            taken_at,
            instance: exported.map_err(|err| file_error("serialize the manifest in", &dir)(err.into()))?,
            sealed: layers,
            chains,
            files: describe_files(&paths)?,
            beside: sidecars,

            image: images.current,
            snapshot_images: images.of_snapshots,
            runs_there: record.active_migration().is_some_and(|migration| migration.start),
            shared: None,
        };
        set_offered_ceph_disks(&mut offer, &ceph_disks);
        set_offered_shared_disks(&mut offer, &find_shared_disks(files, record, &paths));
        Ok(Self {
            offer,
            files: paths,
            exports: Vec::new(),
            _pinned_chains: pinned_chains,
            _sidecar_dir: sidecar_dir,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn adjacent_data_is_coalesced_and_holes_are_skipped() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(64 << 20).unwrap();
        file.write_all_at(&vec![7; 6 << 20], 0).unwrap();
        file.write_all_at(b"end", 40 << 20).unwrap();
        let read = |offset: u64| {
            let (sender, mut chunks) = mpsc::channel(99);
            read_chunks(&file, offset, 64 << 20, &sender).unwrap();
            drop(sender);
            let mut extents = Vec::new();
            while let Ok((at, bytes)) = chunks.try_recv() {
                extents.push((at >> 20, bytes.len() >> 20));
            }
            extents
        };
        assert_eq!(read(0), [(0, 4), (4, 2), (40, 0)]);
        assert_eq!(read(5 << 20), [(5, 1), (40, 0)]);
    }
}
