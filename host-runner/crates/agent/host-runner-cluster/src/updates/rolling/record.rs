//! The persistent state of a rolling update, and its presentation.

use std::collections::BTreeSet;

use api::{
    ApiError, HostUpdateProgress, RollingUpdate, RollingUpdateOptions, TASK_STEPS_MAX, TaskKind, TaskState,
    TaskStep, TaskStepKind, Timestamp, UpdatePreview, UpdateStep,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::survey::list_names;
use crate::state::tasks::{TaskKey, TaskLog, TaskOutcome, TaskSpec};

pub const FORMAT_VERSION: u32 = 1;

/// Contents of the state file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateRecord {
    version: u32,
    pub id: Uuid,
    pub options: RollingUpdateOptions,
    pub state: TaskState,
    pub is_cancelling: bool,
    started_at: Timestamp,
    hosts: Vec<HostRecord>,
    /// Why the update has failed, or is waiting.
    pub error: Option<ApiError>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    pub id: Uuid,
    pub name: String,
    steps: Vec<UpdateStep>,
    /// The number of steps that are done or skipped.
    completed: usize,
    /// Whether a cancellation has skipped steps.
    is_cut_short: bool,
    /// Whether the host was in maintenance mode before its drain.
    pub was_draining: Option<bool>,
    /// The instances to migrate back.
    pub displaced: BTreeSet<Uuid>,
    /// The running instances that stay on the host.
    pub stranded: BTreeSet<Uuid>,
    /// The plan that the current step is waiting for.
    pub plan: Option<Uuid>,
    /// The host's operation that the current step is waiting for.
    pub operation: Option<Uuid>,
    /// How often the current step has requested an operation.
    pub attempts: u32,
}

impl HostRecord {
    pub fn step(&self) -> Option<UpdateStep> {
        self.steps.get(self.completed).copied()
    }

    /// Returns whether a cancellation can skip the current step. A running operation must finish first.
    pub fn can_skip_step(&self) -> bool {
        use UpdateStep::{Agent, Drain, Packages, Reboot};
        self.operation.is_none() && matches!(self.step(), Some(Drain | Packages | Agent | Reboot))
    }

    /// Skips ahead to the steps that return the host to service.
    pub fn cut_short(&mut self) {
        let rejoin = self.steps.iter().position(|step| *step == UpdateStep::Rejoin);
        self.completed = rejoin.unwrap_or(self.steps.len());
        (self.is_cut_short, self.plan) = (true, None);
    }
}

impl UpdateRecord {
    pub fn new(id: Uuid, options: RollingUpdateOptions, preview: UpdatePreview, now: Timestamp) -> Self {
        let with_work = preview.hosts.into_iter().filter(|host| !host.steps.is_empty());
        let hosts = with_work.map(|host| HostRecord {
            id: host.host,
            name: host.name,
            steps: host.steps,
            ..HostRecord::default()
        });
        Self {
            version: FORMAT_VERSION,
            id,
            options,
            state: TaskState::Running,
            is_cancelling: false,
            started_at: now,
            hosts: hosts.collect(),
            error: None,
        }
    }

    pub fn is_running(&self) -> bool {
        self.state == TaskState::Running
    }

    pub fn current_host(&self) -> Option<&HostRecord> {
        self.hosts.iter().find(|host| host.step().is_some())
    }

    pub fn update_current_host(&mut self, change: impl FnOnce(&mut HostRecord)) {
        if let Some(host) = self.hosts.iter_mut().find(|host| host.step().is_some()) {
            change(host);
        }
    }

    pub fn complete_step(&mut self) {
        self.update_current_host(|host| {
            host.completed += 1;
            (host.plan, host.operation, host.attempts) = (None, None, 0);
        });
        self.error = None;
        if self.current_host().is_none() {
            let is_cut_short = self.hosts.iter().any(|host| host.is_cut_short);
            self.finish(if is_cut_short {
                TaskState::Cancelled
            } else {
                TaskState::Succeeded
            });
        }
    }

    pub fn finish(&mut self, state: TaskState) {
        (self.state, self.is_cancelling, self.error) = (state, false, None);
    }

    /// Stops at the current step. A retry makes a new plan, but still waits for an operation that may be running.
    pub fn fail(&mut self, error: ApiError) {
        self.update_current_host(|host| (host.plan, host.attempts) = (None, 0));
        (self.state, self.error) = (TaskState::Failed, Some(error));
    }

    fn task_key(&self) -> TaskKey {
        TaskKey::for_id(TaskKind::RollingUpdate, self.id)
    }

    fn progress(&self) -> Vec<HostUpdateProgress> {
        let current = self.current_host().map(|host| host.id);
        let progress = |host: &HostRecord| {
            let is_current = current == Some(host.id);
            let state = match host.step() {
                None if host.is_cut_short => TaskState::Cancelled,
                None => TaskState::Succeeded,
                Some(_) if is_current || self.state == TaskState::Cancelled => self.state,
                Some(_) => TaskState::Pending,
            };
            HostUpdateProgress {
                host: host.id,
                name: host.name.clone(),
                state,
                steps: host.steps.clone(),
                step: host
                    .step()
                    .filter(|_| is_current && state != TaskState::Cancelled),
            }
        };
        self.hosts.iter().map(progress).collect()
    }

    pub fn to_api(&self, log: &TaskLog) -> RollingUpdate {
        RollingUpdate {
            id: self.id,
            task: log.latest(&self.task_key()).map(|task| task.id),
            options: self.options.clone(),
            state: self.state,
            is_cancelling: self.is_cancelling,
            started_at: self.started_at,
            hosts: self.progress(),
            error: self.error.clone(),
        }
    }

    /// Reports the update as a task with one step per host.
    pub fn report(&self, log: &TaskLog) {
        let key = self.task_key();
        if self.is_running() {
            let names = list_names(self.hosts.iter().map(|host| host.name.as_str()));
            log.start(TaskSpec::new(key.clone(), &names.unwrap_or_default()));
        }
        let total: usize = self.hosts.iter().map(|host| host.steps.len()).sum();
        let completed: usize = self.hosts.iter().map(|host| host.completed).sum();
        let percent = (completed * 100)
            .checked_div(total)
            .and_then(|percent| u8::try_from(percent).ok());
        // A long list starts no later than at the current host.
        let finished = self.hosts.iter().take_while(|host| host.step().is_none()).count();
        let skipped = finished.min(self.hosts.len().saturating_sub(TASK_STEPS_MAX));
        let listed = self.progress().into_iter().skip(skipped).take(TASK_STEPS_MAX);
        let steps = listed.map(|host| TaskStep {
            kind: TaskStepKind::UpdateHost,
            subject: Some(host.name),
            state: host.state,
        });
        log.set_steps(&key, steps.collect(), percent, self.error.clone());
        match (self.state, &self.error) {
            (TaskState::Running, _) => {}
            (TaskState::Succeeded, _) => log.finish(&key, TaskOutcome::Succeeded),
            (_, Some(error)) => log.finish(&key, TaskOutcome::Failed(error.clone())),
            (_, None) => log.finish(&key, TaskOutcome::Cancelled),
        }
    }

    /// Dismisses the task of an update that another has replaced, and that can therefore no longer be retried.
    pub fn report_replaced(&self, log: &TaskLog) {
        log.finish(&self.task_key(), TaskOutcome::Cancelled);
    }
}
