//! Restores a file or folder of an open backup into the running instance.
//!
//! The host that reads the backup streams a [tar archive](archive) to a [script](guest) in the guest, on whichever host
//! that runs. The script unpacks it beside the [destination], and renames the result once all of it is on the disk. So
//! a restore that ends early, for any reason, changes nothing, and needs no state on a host.

mod archive;
mod destination;
mod guest;
mod item;
#[cfg(test)]
mod tests;

use std::io;

use api::client::RequestContext;
use api::guest_session::{Frame, GuestCommand};
use api::{
    FileRestore, GuestOs, Mib, RestoreBackupFile, RunState, TaskKind, TaskState, TaskStep, TaskStepKind,
};
use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use uuid::Uuid;

use self::guest::{Guest, script_command};
use self::item::BackupItem;
use super::error::{BrowseError, FileRestoreError};
use super::path::GuestPath;
use super::reader::BackupReader;
use super::{BackupBrowser, Reply, Source, keeps_appliance, respond};
use crate::state::tasks::{TaskKey, TaskLog, TaskOutcome, TaskSpec};
use crate::sys::clock::now;

/// One chunk of the appliance, so that it reads the next while the guest writes.
const QUEUED_FRAMES_MAX: usize = 16;

/// A restore that has passed all quick checks.
#[derive(Debug)]
struct RestoreJob<'a> {
    item: BackupItem<'a>,
    guest: Guest,
    placement: Placement,
}

/// Where and how the guest puts the result.
#[derive(Debug)]
struct Placement {
    folder: GuestPath,
    name: Vec<u8>,
    command: GuestCommand,
    free_bytes: u64,
}

/// Reports the steps of a restore's task.
#[derive(Debug)]
struct Progress<'a> {
    task_log: &'a TaskLog,
    key: TaskKey,
    destination: String,
}

impl BackupBrowser {
    /// Checks a request, replies, and carries it out as a task. Returns whether the appliance is still usable.
    pub(super) async fn run_restore(
        &self,
        reader: &mut BackupReader,
        source: &Source,
        request: &RestoreBackupFile,
        requester: Option<String>,
        reply: Reply<FileRestore>,
    ) -> bool {
        let job = match self.prepare(reader, source, request, requester.as_deref()).await {
            Ok(job) => job,
            Err(error) => return respond(reply, Err(error)),
        };

        let task_log = &*self.backups.instances.task_log;
        let progress = Progress {
            task_log,
            key: TaskKey::for_id(TaskKind::FileRestore, Uuid::now_v7()),
            destination: job.placement.folder.join(&job.placement.name).to_string(),
        };
        let mut spec = TaskSpec::new(progress.key.clone(), &job.guest.instance.spec.name);
        spec.target.instance = Some(source.instance);
        spec.started_by = requester;
        let cancelled = task_log.start(spec);
        progress.copying(None);

        let started = task_log.latest(&progress.key).map(|task| FileRestore {
            task,
            destination: progress.destination.clone(),
        });
        respond(reply, started.ok_or(BrowseError::SessionNotFound));

        let result = cancelled.run_until_cancelled(Box::pin(job.run(&progress))).await;
        let outcome = match &result {
            Some(Ok(())) => TaskOutcome::Succeeded,
            Some(Err(error)) => TaskOutcome::Failed(error.to_api()),
            None => TaskOutcome::Cancelled,
        };
        task_log.finish(&progress.key, outcome);
        result.as_ref().is_none_or(keeps_appliance)
    }

    async fn prepare<'a>(
        &self,
        reader: &'a mut BackupReader,
        source: &Source,
        request: &RestoreBackupFile,
        requester: Option<&str>,
    ) -> Result<RestoreJob<'a>, BrowseError> {
        let path = GuestPath::parse(&request.path)?;
        let chosen_folder = request.folder.as_deref().map(GuestPath::parse).transpose()?;
        let own_name = path.name().ok_or(BrowseError::InvalidPath {
            rule: "must name a file or folder on the volume",
        })?;

        let item = BackupItem::find(reader, &request.volume, &path).await?;
        let guest = Box::pin(self.find_guest(source, requester)).await?;

        let target = match chosen_folder {
            Some(folder) => Some(folder.join(own_name)),
            None if guest.instance.spec.is_container() => {
                destination::in_container(&path, request.replace && item.is_folder())
            }
            None => destination::in_mounts(&path, &guest.mounts(&item.volume_uuid).await?),
        };
        let (folder, name) = (target.and_then(GuestPath::split_last)).ok_or(FileRestoreError::NotMounted)?;

        let dated_name = destination::backup_name(&name, item.is_folder(), source.taken_at);
        let probe = guest.probe(&folder, &name, &dated_name).await?;
        let name = match (request.replace, probe.free_name) {
            (true, _) | (false, Some(0)) => name,
            (false, Some(_)) => dated_name,
            (false, None) => {
                let folder = folder.to_string();
                return Err(FileRestoreError::NameTaken { folder }.into());
            }
        };

        let command = if request.replace {
            let replaced_name = destination::replaced_name(&name, now());
            script_command("replace", &[&folder.to_bytes(), &name, &replaced_name])
        } else {
            script_command("add", &[&folder.to_bytes(), &name])
        };
        let placement = Placement {
            folder,
            name,
            command,
            free_bytes: probe.free_bytes,
        };
        Ok(RestoreJob {
            item,
            guest,
            placement,
        })
    }

    /// Finds the host on which the backup's instance runs now.
    async fn find_guest(&self, source: &Source, requester: Option<&str>) -> Result<Guest, FileRestoreError> {
        let mut copies = Vec::new();
        for snapshot in self.backups.pool.view.prompt_snapshots().await {
            let mut instances = snapshot.instances.into_iter();
            if let Some(instance) = instances.find(|instance| instance.id == source.instance) {
                copies.push((snapshot.host, instance));
            }
        }

        // After a failover, the former host may still list the instance, as stopped.
        copies.sort_by_key(|(_, instance)| instance.state != RunState::Running);
        let Some((host, instance)) = copies.into_iter().next() else {
            let name = source.name.clone();
            return Err(FileRestoreError::InstanceAbsent { name });
        };

        let name = instance.spec.name.clone();
        let os = instance.spec.hardware.as_ref().and_then(|hardware| hardware.os);
        if os == Some(GuestOs::Windows) {
            return Err(FileRestoreError::Windows { name });
        }
        if instance.state != RunState::Running {
            return Err(FileRestoreError::NotRunning { name });
        }

        let replication = &self.backups.replication;
        let client = if host.id == replication.host_id() {
            Ok(self.local_client.clone())
        } else {
            let checked = host.check_file_restore(&replication.host_name(host.id));
            checked.and_then(|()| replication.cluster_network().admin_client(host.id))
        };
        Ok(Guest {
            client: client.map_err(FileRestoreError::Session)?,
            context: RequestContext::generate().for_requester(requester),
            instance,
        })
    }
}

impl RestoreJob<'_> {
    async fn run(self, progress: &Progress<'_>) -> Result<(), BrowseError> {
        let Self {
            mut item,
            guest,
            placement,
        } = self;

        // Filling the guest's disk would harm its programs, even if the space came back afterwards.
        let total_bytes = item.measure().await?;
        if total_bytes > placement.free_bytes {
            return Err(BrowseError::Restore(FileRestoreError::NoSpace {
                folder: placement.folder.to_string(),
                needed: Mib::ceil_from_bytes(total_bytes),
                free: Mib::floor_from_bytes(placement.free_bytes),
            }));
        }

        let (frames, queued) = mpsc::channel(QUEUED_FRAMES_MAX);
        let mut sent_bytes = 0_u64;
        let mut input = ReceiverStream::new(queued).map(move |frame: Frame| {
            match &frame {
                Frame::Stdin(data) if !data.is_empty() => {
                    sent_bytes += data.len() as u64;
                    let percent = sent_bytes.saturating_mul(100).checked_div(total_bytes);
                    progress.copying(percent.and_then(|percent| u8::try_from(percent.min(99)).ok()));
                }
                _ => progress.placing(),
            }
            Ok::<Frame, io::Error>(frame)
        });

        tokio::select! {
            Err(error) = item.send(&frames) => Err(error),
            result = guest.run(placement.command, &placement.folder, &mut input) => {
                result.map(drop).map_err(BrowseError::Restore)
            }
        }
    }
}

impl Progress<'_> {
    fn copying(&self, percent: Option<u8>) {
        let steps = vec![self.step(TaskStepKind::CopyFiles, TaskState::Running)];
        self.task_log.set_steps(&self.key, steps, percent, None);
    }

    /// From here on, the guest finishes by itself, so the task cannot be cancelled.
    fn placing(&self) {
        let steps = vec![
            self.step(TaskStepKind::CopyFiles, TaskState::Succeeded),
            self.step(TaskStepKind::PlaceFiles, TaskState::Running),
        ];
        self.task_log.set_steps(&self.key, steps, None, None);
    }

    fn step(&self, kind: TaskStepKind, state: TaskState) -> TaskStep {
        TaskStep {
            kind,
            subject: Some(self.destination.clone()),
            state,
        }
    }
}
