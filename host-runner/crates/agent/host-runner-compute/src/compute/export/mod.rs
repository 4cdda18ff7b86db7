//! Exports instances to the formats of other hypervisors.
//!
//! ```text
//! STATE/exports/RANDOM/    the files of one export, until they are deleted or expire
//! ```
//!
//! An instance has at most one export. Its files are a copy that can be made again, so nothing is persisted, and
//! a restarted agent deletes them. A direct export has no qcow2 files there: it reads them from the instance's disks.

mod error;
mod libvirt;
mod output;
mod ova;
mod source;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use api::{
    EXPORT_RETENTION_HOURS, ExportCaveat, ExportChunk, ExportFormat, InstanceExport, StartExport, TaskKind,
    TaskStepKind,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use self::error::ExportError;
use self::output::{Content, ExportOutput};
use self::source::{ExportSource, ProgressFn};
use crate::compute::manager::InstanceManager;
use crate::images::ImageStore;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::architecture::is_arm;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{create_private_dir, file_error};

const RETENTION: Duration = Duration::from_secs(EXPORT_RETENTION_HOURS * 60 * 60);
/// Pinned disks can be neither compacted nor moved, so an export whose client has gone must let go of them soon.
const PINNED_RETENTION: Duration = Duration::from_secs(60 * 60);

/// Runs exports and serves their files.
#[derive(Debug)]
pub struct ExportManager {
    dir: PathBuf,
    instances: Arc<InstanceManager>,
    images: Arc<ImageStore>,
    /// Keyed by instance ID.
    exports: Mutex<HashMap<Uuid, Arc<Export>>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

#[derive(Debug)]
struct Export {
    id: Uuid,
    instance: Uuid,
    caveats: Vec<ExportCaveat>,
    /// Set once the conversion has ended: `None` if it failed.
    output: OnceLock<Option<ExportOutput>>,
    /// Fires when the export is deleted or replaced, or the agent stops.
    discarded: CancellationToken,
    was_read: Notify,
}

impl Export {
    fn task_key(&self) -> TaskKey {
        TaskKey::for_id(TaskKind::VmExport, self.instance)
    }

    fn output(&self) -> Option<&ExportOutput> {
        self.output.get()?.as_ref()
    }

    /// Waits until the export is discarded, or has not been read for too long.
    async fn ended(&self) {
        let pins_disks = self.output().is_some_and(ExportOutput::pins_disks);
        let retention = if pins_disks { PINNED_RETENTION } else { RETENTION };

        let unused = async {
            while tokio::time::timeout(retention, self.was_read.notified())
                .await
                .is_ok()
            {}
        };
        self.discarded.run_until_cancelled(unused).await;
    }
}

impl ExportManager {
    /// Deletes the exports of the agent's previous run.
    pub fn open(
        state_dir: &Path,
        instances: &Arc<InstanceManager>,
        images: &Arc<ImageStore>,
        (tasks, stop): (&TaskTracker, &CancellationToken),
    ) -> Arc<Self> {
        let dir = state_dir.join("exports");
        if dir.exists()
            && let Err(error) = std::fs::remove_dir_all(&dir)
        {
            tracing::warn!(%error, path = %dir.display(), "cannot remove old exports");
        }
        Arc::new(Self {
            dir,
            instances: Arc::clone(instances),
            images: Arc::clone(images),
            exports: Mutex::default(),
            tasks: tasks.clone(),
            stop: stop.clone(),
        })
    }

    /// Starts an export, which replaces a finished one of the same instance. Idempotent.
    pub async fn start(
        self: &Arc<Self>,
        instance: Uuid,
        id: Uuid,
        request: StartExport,
    ) -> Result<InstanceExport, ExportError> {
        if let Ok(existing) = self.status(instance, id) {
            return Ok(existing);
        }
        check_request(&request)?;
        if request.format == ExportFormat::Ova && is_arm() {
            return Err(ExportError::ArmAsOva);
        }
        let source = ExportSource::pin(&self.instances, &self.images, instance, request.snapshot).await?;
        if request.format == ExportFormat::Ova && source.kernel.is_some() {
            return Err(ExportError::NoBootLoader);
        }
        let mut caveats = vm_formats::export::caveats(&source.spec, request.format);
        caveats.extend(source.has_snapshots.then_some(ExportCaveat::Snapshots));
        caveats.extend(source.has_detached_disks().then_some(ExportCaveat::DetachedDisks));
        let export = Arc::new(Export {
            id,
            instance,
            caveats,
            output: OnceLock::new(),
            discarded: self.stop.child_token(),
            was_read: Notify::new(),
        });
        let cancelled = self.register(&export, &source.spec.name)?;
        self.tasks
            .spawn(Arc::clone(self).run(export, source, request, cancelled));
        self.status(instance, id)
    }

    /// Returns the state of an export.
    pub fn status(&self, instance: Uuid, id: Uuid) -> Result<InstanceExport, ExportError> {
        let export = self.find(instance, id)?;
        // Read the task first: the files exist by the time it has succeeded.
        let task = self.instances.task_log.latest(&export.task_key());
        Ok(InstanceExport {
            task: task.ok_or(ExportError::NotFound { id })?,
            files: export.output().map(ExportOutput::files).unwrap_or_default(),
            caveats: export.caveats.clone(),
        })
    }

    /// Returns a chunk of a file. It is empty at the file's end.
    pub async fn read(&self, instance: Uuid, id: Uuid, chunk: ExportChunk) -> Result<Vec<u8>, ExportError> {
        let export = self.find(instance, id)?;
        export.was_read.notify_one();

        let read = move || export.output().ok_or(ExportError::NoSuchFile)?.read(&chunk);
        spawn_blocking_thread(read).await?
    }

    /// Cancels an export and deletes its files. Does nothing if it does not exist.
    pub fn delete(&self, instance: Uuid, id: Uuid) {
        if let Ok(export) = self.find(instance, id) {
            export.discarded.cancel();
        }
    }

    fn find(&self, instance: Uuid, id: Uuid) -> Result<Arc<Export>, ExportError> {
        let export = self.exports().get(&instance).cloned();
        export
            .filter(|export| export.id == id && !export.discarded.is_cancelled())
            .ok_or(ExportError::NotFound { id })
    }

    /// Makes this the instance's export and starts its task. Returns the task's cancellation token.
    fn register(&self, export: &Arc<Export>, name: &str) -> Result<CancellationToken, ExportError> {
        let mut exports = self.exports();
        if let Some(previous) = exports.get(&export.instance) {
            if previous.output.get().is_none() {
                return Err(ExportError::InProgress);
            }
            previous.discarded.cancel();
        }
        exports.insert(export.instance, Arc::clone(export));
        Ok(self
            .instances
            .task_log
            .start(TaskSpec::for_instance(TaskKind::VmExport, export.instance, name)))
    }

    /// Writes the files, and keeps them until the export is discarded or expires.
    async fn run(
        self: Arc<Self>,
        export: Arc<Export>,
        source: ExportSource,
        request: StartExport,
        cancelled: CancellationToken,
    ) {
        let (manager, running) = (Arc::clone(&self), Arc::clone(&export));
        let converted = spawn_blocking_thread(move || {
            let key = running.task_key();
            let mut on_progress = |percent| {
                if cancelled.is_cancelled() || running.discarded.is_cancelled() {
                    return Err(ExportError::Cancelled);
                }
                manager
                    .instances
                    .task_log
                    .progress(&key, TaskStepKind::CopyDisks, Some(percent), None);
                Ok(())
            };
            write_files(&manager.dir, source, &request, &mut on_progress)
        });
        let converted = converted.await.unwrap_or_else(|error| Err(error.into()));
        self.finish(&export, converted);
        export.ended().await;
        self.exports().retain(|_, other| !Arc::ptr_eq(other, &export));
        // Dropping the last reference deletes the files, which can take seconds.
        let _deleted = spawn_blocking_thread(move || drop(export)).await;
    }

    fn finish(&self, export: &Export, converted: Result<ExportOutput, ExportError>) {
        let outcome = TaskOutcome::from(converted.as_ref().map(|_| ()).map_err(ExportError::to_api));
        // The next export has the same task key, so it must not start before this task has ended.
        let _exports = self.exports();
        export.output.get_or_init(|| converted.ok());
        self.instances.task_log.finish(&export.task_key(), outcome);
    }

    fn exports(&self) -> MutexGuard<'_, HashMap<Uuid, Arc<Export>>> {
        self.exports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn check_request(request: &StartExport) -> Result<(), ExportError> {
    let invalid = |field, rule| Err(ExportError::Invalid { field, rule });
    if request.format == ExportFormat::Unknown {
        return invalid("format", "must be ova or libvirt");
    }
    match request.libvirt_dir.as_deref() {
        Some(dir) if !dir.starts_with('/') || dir.contains(char::is_control) => {
            invalid("libvirt_dir", "must be an absolute path")
        }
        _ => Ok(()),
    }
}

/// Writes an export to a new directory below `parent`.
fn write_files(
    parent: &Path,
    source: ExportSource,
    request: &StartExport,
    on_progress: ProgressFn<'_>,
) -> Result<ExportOutput, ExportError> {
    create_private_dir(parent)?;
    let dir = tempfile::tempdir_in(parent).map_err(file_error("create a directory in", parent))?;
    let done = source.fetch_disks(on_progress)?;
    let on_progress = &mut |percent: u8| {
        let rest = u16::from(percent) * u16::from(100 - done) / 100;
        on_progress(done.saturating_add(u8::try_from(rest).unwrap_or(100)))
    };

    let contents = if request.format == ExportFormat::Ova {
        let names = ova::write(&source, dir.path(), on_progress)?;
        names.into_iter().map(|name| (name, Content::Written)).collect()
    } else {
        libvirt::write(&source, dir.path(), request, on_progress)?
    };
    source.check_unchanged()?;

    ExportOutput::new(dir, contents, source)
}
