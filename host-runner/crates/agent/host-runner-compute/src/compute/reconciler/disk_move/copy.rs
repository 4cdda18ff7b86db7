//! The file and RBD operations of a disk move. They block, unless they only read the storage pools' status.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, DiskSpec, Mib};
use futures::FutureExt as _;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::{DiskMove, InstanceRecord};
use crate::storage::disks::{self, Disk, DiskFile};
use crate::storage::rbd::RbdVolume;
use crate::storage::volume::{DiskBackend, RunningGuest, Volume, VolumeContents};
use crate::sys::blocking::{BlockingTaskError, spawn_blocking_thread};
use crate::sys::fs::{FileError, file_error};
use crate::sys::sparse::ProgressCallback;

/// Time that a cancelled copy gets to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// What to copy to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyKind {
    /// The whole disk, which must have no writer.
    Everything,
    /// The immutable layers, if the target can hold them. Its top layer is left empty.
    Layers,
}

/// The source and the target of a move.
#[derive(Debug, Clone)]
pub struct DiskCopies {
    files: InstanceFiles,
    id: Uuid,
    index: usize,
    source: Option<String>,
    target: Option<String>,
    /// All of the instance's disks, each with the layers of its snapshots.
    disks: Vec<(DiskSpec, BTreeSet<String>)>,
}

impl DiskCopies {
    pub fn new(files: &InstanceFiles, record: &InstanceRecord, disk_move: &DiskMove) -> Self {
        let disks = record.spec.disks.iter().enumerate();
        let with_snapshots =
            |(index, disk): (usize, &DiskSpec)| (disk.clone(), record.snapshot_layers_of(index));
        Self {
            files: files.clone(),
            id: record.id,
            index: disk_move.index,
            source: disk_move.source.clone(),
            target: disk_move.target.clone(),
            disks: disks.map(with_snapshots).collect(),
        }
    }

    /// Returns whether both copies consist of files, so that the layers and snapshots are moved too.
    pub fn keep_layers(&self) -> bool {
        !self.is_ceph(self.source.as_deref()) && !self.is_ceph(self.target.as_deref())
    }

    fn is_ceph(&self, storage: Option<&str>) -> bool {
        storage.is_some_and(|name| self.files.storages().is_ceph(name))
    }

    /// Fails if the storage pool is unavailable. One that was removed from the host is not waited for.
    pub fn check_available(&self, storage: Option<&str>) -> Result<(), FileError> {
        self.files.check_pools_available(&[self.spec_on(storage)])
    }

    fn spec_on(&self, storage: Option<&str>) -> DiskSpec {
        let size = self
            .disks
            .get(self.index)
            .map_or(Mib::ZERO, |(disk, _)| disk.size_mib);
        DiskSpec {
            storage: storage.map(str::to_owned),
            ..DiskSpec::new(size)
        }
    }

    fn volume_on(&self, storage: Option<&str>) -> Result<Arc<dyn Volume>, FileError> {
        self.files.volume(self.id, self.index, &self.spec_on(storage))
    }

    fn disk_on(&self, storage: Option<&str>) -> Result<Disk, FileError> {
        self.files.disk(self.id, self.index, &self.spec_on(storage))
    }

    fn image_on(&self, storage: Option<&str>) -> Option<RbdVolume> {
        self.files
            .rbd_volume(&self.files.state_dir(self.id), self.index, storage?)
    }

    /// Returns whether the guest uses the disk. One that was added after its start may not be attached.
    pub fn is_source_open_in(&self, guest: RunningGuest) -> Result<bool, FileError> {
        let source = self.volume_on(self.source.as_deref())?;
        // An unreadable disk must not pass for a detached one.
        Ok(guest.has_block_node || source.size().map(|_| source.is_open_in(guest))?)
    }

    /// Returns the length of the source's chain, and the space used by its top layer.
    pub fn measure_source(&self) -> Result<(usize, u64), FileError> {
        let source = self.disk_on(self.source.as_deref())?;
        Ok((source.chain()?.len(), source.top_bytes()?))
    }

    pub fn target_backend(&self) -> Result<DiskBackend, FileError> {
        self.volume_on(self.target.as_deref())?.backend()
    }

    /// Removes whatever an earlier move left on the target. Returns `false` instead while the source is being read.
    pub fn prepare_target(&self) -> Result<bool, FileError> {
        if disks::has_pins(self.volume_on(self.source.as_deref())?.dir()) {
            return Ok(false);
        }
        self.remove(self.target.as_deref())?;
        let spec = self.spec_on(self.target.as_deref());
        self.files.ensure_volume(self.id, self.index, &spec).map(|_| true)
    }

    /// Replaces the target's top layer with an empty one. Returns that and the layers below it.
    pub fn renew_target_top(&self) -> Result<(DiskFile, Vec<DiskFile>), FileError> {
        let target = self.disk_on(self.target.as_deref())?;
        let backing: Vec<DiskFile> = target.chain()?.into_iter().skip(1).collect();
        target.reset_to_layer(&backing.first().map(DiskFile::name).unwrap_or_default())?;
        Ok((target.top()?, backing))
    }

    fn copy_files(&self, kind: CopyKind, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
        let (source, target) = (
            self.disk_on(self.source.as_deref())?,
            self.disk_on(self.target.as_deref())?,
        );
        let snapshots = self.disks.get(self.index).map(|(_, layers)| layers.clone());
        let snapshots = snapshots.unwrap_or_default();
        match kind {
            CopyKind::Everything => source.copy_to(&target, &snapshots, on_progress),
            CopyKind::Layers => source.copy_layers_to(&target, &snapshots, on_progress),
        }
    }

    fn copy(&self, kind: CopyKind, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
        let (from, to) = (self.source.as_deref(), self.target.as_deref());
        let (source, target) = (self.volume_on(from)?, self.volume_on(to)?);
        let size = source.size()?;
        match (kind, self.image_on(from), self.image_on(to)) {
            (_, None, None) => self.copy_files(kind, on_progress)?,
            (CopyKind::Layers, ..) => {
                target.remove(&BTreeSet::new())?;
                target.create(size, &VolumeContents::Blank, on_progress)?;
            }
            (CopyKind::Everything, Some(image), None) => {
                self.disk_on(to)?
                    .create_raw_with(|raw| image.export_to(raw, on_progress))?;
            }
            (CopyKind::Everything, Some(image), Some(copy)) => copy.import_volume(&image, on_progress)?,
            (CopyKind::Everything, None, Some(copy)) => {
                copy.import_chain(&self.disk_on(from)?.chain()?, on_progress)?;
            }
        }

        if target.size()? == size {
            return Ok(());
        }
        Err(file_error("use", target.dir())(io::Error::other(
            "the copy of the disk has the wrong size",
        )))
    }

    /// Removes the disk's copy on a storage pool, unless the spec names that one.
    pub fn remove(&self, storage: Option<&str>) -> Result<(), FileError> {
        let (mut others, mut snapshots) = (Vec::new(), BTreeSet::new());
        for (index, (disk, layers)) in self.disks.iter().enumerate() {
            if disk.storage.as_deref() != storage {
                continue;
            }
            if index == self.index {
                return Ok(());
            }
            others.push(index);
            snapshots.extend(layers.iter().cloned());
        }

        match storage {
            _ if self.is_ceph(storage) => self.volume_on(storage)?.remove(&BTreeSet::new()),
            Some(name) if others.is_empty() => {
                self.files.remove_disk_dir(&self.files.state_dir(self.id), name)
            }
            _ => {
                let volume = self.volume_on(storage)?;
                let others: Vec<Disk> = others
                    .into_iter()
                    .map(|index| Disk::in_dir(volume.dir(), index))
                    .collect();
                Disk::in_dir(volume.dir(), self.index).evict(&others, &snapshots)
            }
        }
    }
}

/// What a copy has produced; `None` if it was cancelled.
type CopyResult = Result<Option<CopyKind>, ApiError>;

/// A copy on its own thread. Dropping it cancels the copy.
#[derive(Debug)]
pub struct BackgroundCopy {
    kind: CopyKind,
    /// `None` once the thread's work has ended.
    result: Option<oneshot::Receiver<Result<(), FileError>>>,
    cancel: CancellationToken,
}

impl BackgroundCopy {
    /// Starts the copy. `report` receives its percentage, and `done` is notified when it has ended.
    pub fn start(
        copies: DiskCopies,
        kind: CopyKind,
        report: impl Fn(u8) + Send + 'static,
        done: Arc<Notify>,
    ) -> Self {
        let ((sender, receiver), cancel) = (oneshot::channel(), CancellationToken::new());
        let token = cancel.clone();
        drop(spawn_blocking_thread(move || {
            let result = copies.copy(kind, &mut |percent| {
                if token.is_cancelled() {
                    return ControlFlow::Break(());
                }
                report(percent);
                ControlFlow::Continue(())
            });
            let _sent = sender.send(result);
            done.notify_one();
        }));
        Self {
            kind,
            result: Some(receiver),
            cancel,
        }
    }

    pub fn cancel(&self) {
        self.cancel.cancel();
    }

    /// Waits for the thread, which an unresponsive storage pool can block indefinitely. Cancel-safe.
    async fn join(&mut self) -> CopyResult {
        let Some(receiver) = &mut self.result else {
            return Ok(None);
        };
        let result = receiver.await;
        self.result = None;
        match result {
            // A copy that was cancelled does not count even if it has finished: a guest may have started
            // since.
            _ if self.cancel.is_cancelled() => Ok(None),
            Ok(Ok(())) => Ok(Some(self.kind)),
            Ok(Err(error)) => Err(error.to_api()),
            Err(_) => Err(InstanceError::from(BlockingTaskError).to_api()),
        }
    }

    /// Returns the result if the copy has ended.
    pub fn poll(&mut self) -> Option<CopyResult> {
        self.join().now_or_never()
    }

    /// Returns the result if the copy ends within `timeout`.
    pub async fn wait(&mut self, timeout: Duration) -> Option<CopyResult> {
        tokio::time::timeout(timeout, self.join()).await.ok()
    }

    /// Cancels the copy, and returns whether it has ended.
    pub async fn stop(&mut self) -> bool {
        self.cancel();
        self.wait(STOP_TIMEOUT).await.is_some()
    }
}

impl Drop for BackgroundCopy {
    fn drop(&mut self) {
        self.cancel();
    }
}
