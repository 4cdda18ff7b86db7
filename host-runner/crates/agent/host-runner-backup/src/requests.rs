//! The backups that a user requests outside of a job's runs. They go ahead of those that the jobs have queued.

use api::{ApiError, BackupDestination, StartBackup, Task, TaskKind, TaskState, TaskStepKind};
use uuid::Uuid;

use super::settings::BackupSettings;
use super::tasks::backup_task;
use super::{BackupError, BackupManager, job_rules, lock, migration_conflict};
use crate::compute::error::InstanceError;
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::state::tasks::{TaskKey, TaskOutcome};

/// The target and the instance of a requested backup.
type Request = (BackupDestination, Uuid);

impl BackupManager {
    /// Queues a backup of every selected instance, to the target of each job that selects it.
    ///
    /// # Errors
    /// Fails if every selected instance is migrating, or if the request cannot be persisted.
    pub async fn back_up_now(&self) -> Result<(), BackupError> {
        let schedules = self.schedules();
        let list_selected = |records: &InstanceRecords| -> Vec<InstanceRecord> {
            let selected = records.values().filter(|record| schedules.covers(record));
            selected.cloned().collect()
        };
        let selected = self.instances.registry.read(list_selected).await;
        let conflicts: Option<Vec<BackupError>> = selected.iter().map(migration_conflict).collect();
        if let Some(conflict) = conflicts.into_iter().flatten().next() {
            return Err(conflict);
        }

        let mut requests = Vec::new();
        for record in &selected {
            self.instances.task_log.expect_start(backup_task(record).key);
            let jobs = schedules.active_jobs(record);
            requests.extend(jobs.map(|job| (job.spec.target.clone(), record.id)));
        }
        self.queue_requests(&requests, || {})?;
        self.cancel_retry_delays();
        Ok(())
    }

    /// Queues a backup of one instance, whether or not a job selects it.
    ///
    /// # Errors
    /// Fails if the target is ambiguous or cannot be set up, or if the instance is migrating or being backed up.
    pub async fn start_backup(&self, id: Uuid, request: StartBackup) -> Result<Task, ApiError> {
        let record = self
            .instances
            .registry
            .get(id)
            .await
            .filter(InstanceRecord::is_resident);
        let record = record.ok_or_else(|| InstanceError::NotFound { id }.to_api())?;

        if record.intent.rehearsal.is_some() {
            return Err(crate::compute::seal::sealed(&record).to_api());
        }

        let queued = Box::pin(self.queue_backup_of(&record, request.target)).await;
        queued.map_err(|error| error.to_api())?;

        let task = self.instances.task_log.latest(&backup_task(&record).key);
        task.ok_or_else(|| ApiError::new(api::ErrorCode::Internal, "the backup has no task"))
    }

    async fn queue_backup_of(
        &self,
        record: &InstanceRecord,
        target: Option<BackupDestination>,
    ) -> Result<(), BackupError> {
        let name = record.spec.name.clone();
        self.ensure_settings_are_readable()?;
        if record.spec.disks.is_empty() {
            return Err(BackupError::NoDisks { name });
        }
        if let Some(conflict) = migration_conflict(record) {
            return Err(conflict);
        }

        let _target_guard = self.target_lock.lock().await;
        let jobs = self.local_jobs();
        let target = match (target, job_rules::default_targets(&jobs, record).as_slice()) {
            (_, []) => return Err(BackupError::NoTarget { name }),
            (Some(chosen), _) => chosen,
            (None, [only]) => only.clone(),
            (None, _) => return Err(self.target_choice_error()),
        };
        let config = job_rules::config_for(&jobs, &target, &[]).ok_or_else(|| self.target_choice_error())?;
        if !self.has_repository_at(&target) {
            Box::pin(self.set_up_mounted_target(&config)).await?;
        }

        // The caller would follow that task, whose backup may lack the latest writes.
        let log = &self.instances.task_log;
        let key = backup_task(record).key;
        if log
            .latest(&key)
            .is_some_and(|task| task.state == TaskState::Running)
        {
            return Err(BackupError::BackupInProgress { name });
        }

        self.queue_requests(&[(target, record.id)], || {
            log.start(backup_task(record));
            log.progress(&key, TaskStepKind::Wait, None, None);
        })
    }

    fn target_choice_error(&self) -> BackupError {
        let targets = self.current_targets();
        let names: Vec<String> = targets.iter().map(|target| self.target_name(target)).collect();

        BackupError::InvalidField {
            field: "target",
            rule: format!(
                "must be chosen, as with `--to`, from those of the jobs: {}",
                names.join(", ")
            ),
        }
    }

    /// Retries all failed backups without waiting for the retry delay.
    pub fn retry_failed_backups(&self) -> Result<(), BackupError> {
        let failed = failed_backups(&lock(&self.settings));
        self.queue_requests(&failed, || {})?;
        self.cancel_retry_delays();
        Ok(())
    }

    /// Repeats the backup of an instance whose task has failed or was interrupted.
    ///
    /// # Errors
    /// Fails like [`start_backup`](Self::start_backup) if it is not known where that backup was to go.
    pub async fn retry_backup(&self, id: Uuid) -> Result<(), ApiError> {
        let mut requests = failed_backups(&lock(&self.settings));
        requests.retain(|(_, instance)| *instance == id);

        let schedules = self.schedules();
        let record = self.instances.registry.get(id).await;
        if let Some(record) = record.filter(|_| requests.is_empty()) {
            let jobs = schedules.active_jobs(&record);
            requests.extend(jobs.map(|job| (job.spec.target.clone(), id)));
        }
        if requests.is_empty() {
            return self.start_backup(id, StartBackup::default()).await.map(drop);
        }

        (self.instances.task_log).expect_start(TaskKey::for_id(TaskKind::Backup, id));
        self.cancel_target_retry_delay();
        self.queue_requests(&requests, || {})
            .map_err(|error| error.to_api())
    }

    /// Records requests. The worker sees none of them before `announce` has returned, nor its effect without them.
    fn queue_requests(&self, requests: &[Request], announce: impl FnOnce()) -> Result<(), BackupError> {
        for (target, id) in requests {
            self.activity_at(target, |activity| {
                activity.new_requests.insert(*id);
                activity.backup_failed_at.remove(id);
            });
        }

        self.update_settings(|settings| {
            for (target, id) in requests {
                if let Some(repository) = settings.repository_at_mut(target) {
                    repository.state.instances.entry(*id).or_default().is_due = true;
                }
            }
            announce();
        })?;
        self.wake_backups.notify_one();
        Ok(())
    }

    /// Ends the waiting tasks whose instance or target has gone. Only the worker calls this, between backups.
    pub(super) async fn end_withdrawn_requests(&self) {
        let log = &self.instances.task_log;
        let tasks = log.open_tasks(TaskKind::Backup).into_iter();
        let waiting = tasks.filter(|task| task.state == TaskState::Running);

        for id in waiting
            .filter_map(|task| task.target.instance)
            .collect::<Vec<_>>()
        {
            let record = self.instances.registry.get(id).await;
            let is_due = lock(&self.settings).states_of(id).any(|state| state.is_due);
            if !(is_due && record.is_some_and(|record| record.is_resident())) {
                log.finish(&TaskKey::for_id(TaskKind::Backup, id), TaskOutcome::Cancelled);
            }
        }
    }
}

fn failed_backups(settings: &BackupSettings) -> Vec<Request> {
    let mut failed = Vec::new();
    for repository in &settings.repositories {
        let states = repository.state.instances.iter();
        let ids = states.filter_map(|(id, state)| state.last_error.as_ref().map(|_| *id));
        failed.extend(ids.map(|id| (repository.config.destination.clone(), id)));
    }
    failed
}
