//! Import of VMs from other hypervisors and from files.
//!
//! The `vm-formats` crate reads the definitions. This module reaches them and their disks (`host`, `inventory`,
//! `contents`), copies the disks (`transfer`) and creates the instance (`job`). [`VmImporter`] accepts the
//! requests and keeps the queue.

mod checkpoint;
mod contents;
mod digests;
mod error;
mod folder;
mod host;
mod inventory;
mod job;
mod request;
mod transfer;
mod uploads;
mod volumes;
mod workspace;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{
    ImportChunk, ImportKey, ImportSource, SourceVm, StartImport, Task, TaskKind, TaskStepKind, UploadedFile,
};
use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use self::error::VmImportError;
use self::host::SshHost;
use self::inventory::OpenSource;
use self::job::ImportJob;
use self::request::{ImportRequest, check_source};
use self::workspace::Workspace;
use crate::compute::manager::{InstanceError, InstanceManager};
use crate::state::db::UnixUser;
use crate::state::mac_assignment::requested_macs;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{create_private_dir, file_error, rename};
use crate::sys::periodic::Periodic;
use crate::sys::steady_clock::file_expiry_time;

/// More copies at once would only compete for the same link and drive.
const CONCURRENT_COPIES_MAX: usize = 2;
/// By default, sshd starts refusing connections when ten are logging in.
const CONCURRENT_SCANS_MAX: usize = 4;
const QUEUE_MAX: usize = 500;
const PRUNE_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Time for which a failed or cancelled import can be retried, and so keeps its password in memory.
const RETRY_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);
/// Time for which the partial disks of an import that waits for its password are kept.
const RESUME_PERIOD: Duration = Duration::from_secs(7 * 24 * 60 * 60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JobState {
    /// Queued or running.
    Active,
    /// Waiting for the password that an earlier agent had.
    Interrupted(Instant),
    /// Failed or cancelled, with nothing left on disk.
    Ended(Instant),
}

type Jobs = BTreeMap<Uuid, (ImportRequest, JobState)>;

/// Entry point for scanning sources and importing their VMs.
#[derive(Debug)]
pub struct VmImporter {
    instances: Arc<InstanceManager>,
    workspace: Arc<Workspace>,
    /// By instance ID.
    jobs: Mutex<Jobs>,
    copy_slots: Semaphore,
    scan_slots: Semaphore,
    /// Has one permit, which is held while the key is generated, an import is queued, or leftovers are removed.
    housekeeping: Semaphore,
    tasks: TaskTracker,
    stop: CancellationToken,
}

fn task_key(id: Uuid) -> TaskKey {
    TaskKey::for_id(TaskKind::VmImport, id)
}

impl VmImporter {
    /// Creates the importer, and resumes the imports of an earlier agent unless they need a password.
    pub fn open(
        instances: &Arc<InstanceManager>,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let importer = Arc::new(Self {
            instances: Arc::clone(instances),
            workspace: Arc::new(Workspace::new(instances.files.clone())),
            jobs: Mutex::default(),
            copy_slots: Semaphore::new(CONCURRENT_COPIES_MAX),
            scan_slots: Semaphore::new(CONCURRENT_SCANS_MAX),
            housekeeping: Semaphore::new(1),
            tasks: tasks.clone(),
            stop: stop.clone(),
        });
        for id in importer.workspace.job_ids() {
            let Ok(Some(request)) = ImportRequest::load(&importer.workspace.job_dir(id)) else {
                continue;
            };
            // An import that has created its instance no longer needs the source.
            if request.lacks_password() && !instances.files.is_provisioned(id) {
                importer
                    .jobs()
                    .insert(id, (request, JobState::Interrupted(Instant::now())));
            } else {
                importer.launch(id, request);
            }
        }
        importer
    }

    /// Removes expired uploads and imports until the agent shuts down.
    pub async fn run(self: Arc<Self>) {
        let mut schedule = Periodic::fixed_delay(PRUNE_INTERVAL, &self.stop);
        while schedule.next_pass().await {
            self.stop.run_until_cancelled(self.prune()).await;
        }
    }

    /// Returns the key with which this host logs in to sources.
    pub async fn key(&self) -> Result<ImportKey, VmImportError> {
        let _permit = self.housekeeping.acquire().await;
        create_private_dir(&self.workspace.root)?;
        let public_key = SshHost::public_key(&self.workspace.root);
        let public_key = public_key.map_err(|error| file_error(error.operation, &error.path)(error.err))?;
        Ok(ImportKey { public_key })
    }

    /// Lists the VMs of a source, reading this host's files as `caller`.
    pub async fn scan(
        &self,
        source: ImportSource,
        caller: &UnixUser,
    ) -> Result<Vec<SourceVm>, VmImportError> {
        self.read_source(source, caller, |source| {
            let listed = source.list()?.into_iter();
            listed
                .map(|vm| contents::describe(source.host.as_ref(), vm))
                .collect()
        })
        .await
    }

    /// Connects to a source and runs `read` on a thread, which stops soon after the future is dropped.
    async fn read_source<T: Send + 'static>(
        &self,
        source: ImportSource,
        caller: &UnixUser,
        read: impl FnOnce(&OpenSource) -> Result<T, VmImportError> + Send + 'static,
    ) -> Result<T, VmImportError> {
        check_source(&source)?;
        let _slot = self.scan_slots.acquire().await;
        let (workspace, uid, cancel) = (Arc::clone(&self.workspace), caller.uid, self.stop.child_token());
        let _cancel_on_drop = cancel.clone().drop_guard();
        spawn_blocking_thread(move || read(&workspace.open_source(&source, uid, &cancel)?)).await?
    }

    /// Queues the import of a VM as the instance `id`, and returns its task. Idempotent.
    pub async fn start(
        self: &Arc<Self>,
        id: Uuid,
        request: StartImport,
        caller: UnixUser,
    ) -> Result<Task, VmImportError> {
        if let Some(task) = self.existing_task(id, &request).await? {
            return Ok(task);
        }
        let vm = request.vm.clone();
        let found = self.read_source(request.source.clone(), &caller, move |source| {
            contents::describe(source.host.as_ref(), source.find(&vm)?)
        });
        let found = found.await?;
        transfer::check_not_blocked(&found.name, &found.notes)?;
        let mut accepted = ImportRequest::new(request.clone(), &found, caller)?;
        let _permit = self.housekeeping.acquire().await;
        if let Some(task) = self.existing_task(id, &request).await? {
            return Ok(task);
        }
        // A client that repeats an interrupted import need not know the ID that it had.
        let interrupted = self.jobs().iter().find_map(|(other, (earlier, state))| {
            let is_same =
                matches!(state, JobState::Interrupted(_)) && earlier.is_for(&request.source, &request.vm);
            is_same.then_some(*other)
        });
        let dir = self.workspace.instance_dir(interrupted.unwrap_or(id));
        let chosen = self
            .instances
            .choose_storages_for_dir(id, accepted.spec.clone(), &dir);
        accepted.spec.disks = chosen.await?;
        self.instances
            .check_can_create_from_dir(id, accepted.spec.clone(), &dir)
            .await?;
        self.check_queue(&accepted)?;
        if let Some(other) = interrupted.filter(|other| *other != id) {
            rename(&self.workspace.job_dir(other), &self.workspace.job_dir(id))?;
            self.jobs().remove(&other);
            self.instances
                .task_log
                .finish(&task_key(other), TaskOutcome::Cancelled);
        }
        self.enqueue(id, accepted).await
    }

    /// Returns the task of an import with this ID that is running or has created its instance.
    async fn existing_task(&self, id: Uuid, request: &StartImport) -> Result<Option<Task>, VmImportError> {
        let exists = self.instances.registry.get(id).await.is_some();
        let task = self.instances.task_log.latest(&task_key(id));
        let (is_active, is_same) = self.jobs().get(&id).map_or((false, true), |(earlier, state)| {
            (
                *state == JobState::Active,
                earlier.is_for(&request.source, &request.vm),
            )
        });
        let is_interrupted = matches!(self.jobs().get(&id), Some((_, JobState::Interrupted(_))));
        match task {
            Some(task) if (is_active || exists) && is_same => Ok(Some(task)),
            _ if is_active || exists || (is_interrupted && !is_same) => Err(VmImportError::WrongState(
                format!("the ID {id} belongs to another instance or import"),
            )),
            _ => Ok(None),
        }
    }

    /// Checks that an import has room in the queue and does not collide with those in it.
    fn check_queue(&self, request: &ImportRequest) -> Result<(), VmImportError> {
        let jobs = self.jobs();
        let queued = || {
            jobs.values()
                .filter(|(_, state)| *state == JobState::Active)
                .map(|(other, _)| &other.spec)
        };
        if queued().count() >= QUEUE_MAX {
            return Err(VmImportError::WrongState(format!(
                "{QUEUE_MAX} imports are queued; wait for some to finish"
            )));
        }
        let (name, macs) = (
            &request.spec.name,
            requested_macs(request.spec.hardware()).collect::<Vec<_>>(),
        );
        if queued().any(|other| other.name == *name) {
            return Err(InstanceError::NameTaken { name: name.clone() }.into());
        }
        match queued().find(|other| requested_macs(other.hardware()).any(|mac| macs.contains(&mac))) {
            Some(other) => Err(VmImportError::WrongState(format!(
                "{}, which is being imported, has the same MAC address; change or remove one of them",
                other.name
            ))),
            None => Ok(()),
        }
    }

    /// Starts a failed or cancelled import again.
    pub async fn retry(self: &Arc<Self>, id: Uuid) -> Result<(), VmImportError> {
        let _permit = self.housekeeping.acquire().await;
        let job = self.jobs().get(&id).cloned();
        let Some((request, JobState::Ended(_))) = job else {
            let reason = "the agent no longer has this import's settings; start the import again";
            return Err(VmImportError::WrongState(reason.to_owned()));
        };
        self.check_queue(&request)?;
        self.enqueue(id, request).await.map(drop)
    }

    async fn enqueue(self: &Arc<Self>, id: Uuid, request: ImportRequest) -> Result<Task, VmImportError> {
        let (stored, dir) = (request.clone(), self.workspace.job_dir(id));
        spawn_blocking_thread(move || stored.save(&dir)).await??;
        self.launch(id, request);
        self.instances
            .task_log
            .latest(&task_key(id))
            .ok_or(VmImportError::Cancelled)
    }

    fn launch(self: &Arc<Self>, id: Uuid, request: ImportRequest) {
        self.jobs().insert(id, (request.clone(), JobState::Active));
        let task_log = &self.instances.task_log;
        let cancelled_by_user = task_log.start(TaskSpec {
            started_by: request.caller.name.clone(),
            ..TaskSpec::for_instance(TaskKind::VmImport, id, &request.spec.name)
        });
        task_log.progress(&task_key(id), TaskStepKind::Wait, None, None);
        self.tasks.spawn(Box::pin(Arc::clone(self).supervise(
            id,
            request,
            cancelled_by_user,
        )));
    }

    /// Runs an import and cleans up after it.
    async fn supervise(
        self: Arc<Self>,
        id: Uuid,
        request: ImportRequest,
        cancelled_by_user: CancellationToken,
    ) {
        let cancel = self.stop.child_token();
        let job = ImportJob {
            id,
            request: &request,
            instances: &self.instances,
            workspace: &self.workspace,
            copy_slots: &self.copy_slots,
            cancel: &cancel,
        };
        let mut running = pin!(job.run());
        let result = tokio::select! {
            result = &mut running => result,
            () = cancelled_by_user.cancelled() => {
                cancel.cancel();
                running.await
            }
        };
        if result.is_err() && self.stop.is_cancelled() && !cancelled_by_user.is_cancelled() {
            // The next agent resumes the import.
            return;
        }
        let workspace = Arc::clone(&self.workspace);
        if let Ok(Err(error)) = spawn_blocking_thread(move || workspace.discard(id)).await {
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot remove the files of an import yet");
        }
        {
            let mut jobs = self.jobs();
            if let Err(error) = &result {
                tracing::info!(instance = %id, %error, "an import did not complete");
                jobs.insert(id, (request.clone(), JobState::Ended(Instant::now())));
            } else {
                jobs.remove(&id);
            }
            // Under the lock, so that a new attempt cannot start in between and be reported as finished.
            let outcome = result.map_err(|error| error.to_api());
            self.instances.task_log.finish(&task_key(id), outcome.into());
        }
        self.prune().await;
    }

    /// Forgets the imports that are dismissed or expired, and removes the files that nothing needs.
    pub async fn prune(&self) {
        let _permit = self.housekeeping.acquire().await;
        let (kept, uploads): (Vec<Uuid>, Vec<Option<Uuid>>) = {
            let mut jobs = self.jobs();
            jobs.retain(|id, (_, state)| {
                let is_dismissed = || {
                    self.instances
                        .task_log
                        .latest(&task_key(*id))
                        .is_some_and(|task| task.dismissed)
                };
                match state {
                    JobState::Active => true,
                    JobState::Interrupted(since) => since.elapsed() < RESUME_PERIOD && !is_dismissed(),
                    JobState::Ended(since) => since.elapsed() < RETRY_PERIOD && !is_dismissed(),
                }
            });
            let unfinished = jobs
                .iter()
                .filter(|(_, (_, state))| !matches!(state, JobState::Ended(_)));
            unfinished
                .map(|(id, (request, _))| (*id, request.source.upload))
                .unzip()
        };
        let workspace = Arc::clone(&self.workspace);
        let pruned = spawn_blocking_thread(move || {
            workspace.uploads.prune(
                &uploads.into_iter().flatten().collect(),
                file_expiry_time(uploads::RETENTION),
            )?;
            let mut leftovers = workspace.job_ids().into_iter().filter(|id| !kept.contains(id));
            leftovers.try_for_each(|id| workspace.discard(id))
        });
        if let Ok(Err(error)) = pruned.await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot remove the files of earlier imports"
            );
        }
    }

    /// Lists the files of an upload.
    pub async fn uploaded_files(&self, upload: Uuid) -> Result<Vec<UploadedFile>, VmImportError> {
        let workspace = Arc::clone(&self.workspace);
        Ok(spawn_blocking_thread(move || workspace.uploads.list(upload)).await?)
    }

    /// Returns the path of an uploaded file, if all of it has arrived.
    pub async fn complete_file(
        &self,
        upload: Uuid,
        name: &str,
    ) -> Result<Option<std::path::PathBuf>, VmImportError> {
        let files = self.uploaded_files(upload).await?;
        let file = files
            .iter()
            .find(|file| file.name == name && file.received == file.total);
        Ok(file.map(|file| self.workspace.uploads.folder(upload).join(&file.name)))
    }

    /// Stores one chunk of an uploaded file.
    pub async fn receive_chunk(
        &self,
        upload: Uuid,
        name: String,
        chunk: ImportChunk,
        bytes: Bytes,
    ) -> Result<UploadedFile, VmImportError> {
        let workspace = Arc::clone(&self.workspace);
        spawn_blocking_thread(move || workspace.uploads.receive(upload, &name, chunk, &bytes)).await?
    }

    /// Deletes an upload, as soon as no import reads it.
    pub async fn delete_upload(&self, upload: Uuid) -> Result<(), VmImportError> {
        let workspace = Arc::clone(&self.workspace);
        spawn_blocking_thread(move || workspace.uploads.release(upload)).await??;
        self.prune().await;
        Ok(())
    }

    fn jobs(&self) -> MutexGuard<'_, Jobs> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
