//! Edits that restart a guest of this host.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::{ApiError, ErrorCode, InstanceSpec, TaskKind};
use pool_ops::edit::{self, RestartingEdit};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::records::Records;
use super::{Environment, context_for};
use crate::state::tasks::{TaskSpec, requester};

#[derive(Debug, Clone, Serialize, Deserialize)]
struct EditRecord {
    edit: RestartingEdit,
    requester: Option<String>,
}

/// Runs at most one edit per instance.
#[derive(Debug)]
pub struct EditRunner {
    environment: Environment,
    records: Records<EditRecord>,
    /// The spec that each running edit was asked for, by instance.
    running: Mutex<HashMap<Uuid, InstanceSpec>>,
}

impl EditRunner {
    /// Resumes the edits that the previous agent has left, whose instances may be off.
    pub fn open(state_dir: &Path, environment: Environment) -> Arc<Self> {
        let runner = Arc::new(Self {
            environment,
            records: Records::new(state_dir, "edits"),
            running: Mutex::default(),
        });

        for (instance, record) in runner.records.load_all() {
            runner.running().insert(instance, record.edit.after.clone());
            runner.spawn(record);
        }
        runner
    }

    /// Returns whether the instance is being restarted for exactly this spec.
    ///
    /// # Errors
    /// Fails if it is being restarted for another.
    pub fn is_running(&self, instance: Uuid, requested: &InstanceSpec) -> Result<bool, ApiError> {
        let running = self.running();
        running
            .get(&instance)
            .map_or(Ok(false), |spec| check_same(spec, requested).map(|()| true))
    }

    /// Starts an edit that the host has checked, unless it is running. `requested` is its spec as the client sent it.
    pub fn start(self: &Arc<Self>, edit: RestartingEdit, requested: InstanceSpec) -> Result<(), ApiError> {
        match self.running().entry(edit.instance) {
            Entry::Occupied(running) => return check_same(running.get(), &requested),
            Entry::Vacant(free) => free.insert(requested),
        };

        let requester = requester::current();
        self.spawn(EditRecord { edit, requester });
        Ok(())
    }

    fn spawn(self: &Arc<Self>, record: EditRecord) {
        let instance = record.edit.instance;
        let mut task = TaskSpec::for_instance(TaskKind::InstanceEdit, instance, &record.edit.before.name);
        task.started_by.clone_from(&record.requester);
        let key = task.key.clone();

        // Before the request is answered, so that the client finds this task and not that of an earlier edit.
        let cancel = self.environment.task_log.start(task);

        let runner = Arc::clone(self);
        self.environment.spawn(async move {
            let Environment {
                local_client,
                task_log,
                ..
            } = &runner.environment;
            let context = context_for(record.requester.as_deref());

            // Before the shutdown, so that no crash leaves the instance off without a reason to start it.
            runner.records.save(instance, record.clone()).await;
            let on_step = |step| task_log.progress(&key, step, None, None);
            let result = edit::run(local_client, &context, &record.edit, &cancel, on_step).await;
            runner.records.remove(instance).await;

            // Together, or the next edit could take this task for its own.
            let mut running = runner.running();
            task_log.finish(&key, result.into());
            running.remove(&instance);
        });
    }

    fn running(&self) -> MutexGuard<'_, HashMap<Uuid, InstanceSpec>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn check_same(running: &InstanceSpec, requested: &InstanceSpec) -> Result<(), ApiError> {
    if running == requested {
        return Ok(());
    }

    let message = "the instance is being restarted for another change; wait until that has ended";
    Err(ApiError::new(ErrorCode::WrongState, message).with("why", "busy"))
}
