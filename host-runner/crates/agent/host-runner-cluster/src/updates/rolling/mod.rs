//! Rolling updates: one agent drains, updates, reboots and refills each host in turn.
//!
//! ```text
//! STATE/rolling-update.json    the latest update that this host has coordinated
//! ```
//!
//! The coordinator records the ID of each plan and operation before it requests it, and learns the outcome by
//! polling. It therefore resumes after a crash exactly as after its own reboot.

mod drain;
mod hosts;
mod preview;
mod record;
mod steps;
mod store;
mod survey;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::{
    ApiError, DetailValue, ErrorCode, HostUpdateStatus, RollingUpdate, RollingUpdateOptions, TaskState,
    UpdatePreview, UpdateStep,
};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::hosts::PoolHosts;
use self::record::{HostRecord, UpdateRecord};
use self::steps::{StepRunner, Unfinished};
use self::store::UpdateStore;
pub use self::survey::{is_active, is_replica_behind, list_names};
use super::error::UpdateError;
use super::local::HostUpdater;
use crate::cluster::view::PoolView;
use crate::replication::ReplicationManager;
use crate::scheduler::executor::PlanExecutor;
use crate::sys::clock::now;
use crate::sys::periodic::BackgroundTask;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a step may be blocked without a break. A server's firmware alone can take ten minutes to boot.
const BLOCKED_MINUTES_MAX: u64 = 30;

/// Coordinates one rolling update at a time.
#[derive(Debug)]
pub struct UpdateCoordinator {
    hosts: PoolHosts,
    store: UpdateStore,
    wakeup: Notify,
}

impl UpdateCoordinator {
    /// Loads the latest update. It continues once [`run`](Self::run) is called.
    pub fn open(
        state_dir: &Path,
        updater: Arc<HostUpdater>,
        view: &Arc<PoolView>,
        replication: &Arc<ReplicationManager>,
        executor: &Arc<PlanExecutor>,
    ) -> Arc<Self> {
        Arc::new(Self {
            hosts: PoolHosts {
                updater,
                view: Arc::clone(view),
                replication: Arc::clone(replication),
                executor: Arc::clone(executor),
            },
            store: UpdateStore::open(state_dir, &replication.instances().task_log),
            wakeup: Notify::new(),
        })
    }

    /// Returns the component that updates this host.
    pub fn updater(&self) -> &Arc<HostUpdater> {
        &self.hosts.updater
    }

    /// Returns this host's update status.
    pub fn host_status(&self) -> HostUpdateStatus {
        HostUpdateStatus {
            coordinates: self.store.running().map(|update| update.id),
            ..self.hosts.updater.status()
        }
    }

    /// Returns the latest update.
    pub fn latest(&self) -> Option<RollingUpdate> {
        self.store.latest()
    }

    fn busy(&self) -> ApiError {
        let host = self.hosts.replication.host_name(self.hosts.local_id());
        UpdateError::Busy { host }.into()
    }

    /// Returns what an update would do now.
    pub async fn preview(&self, options: &RollingUpdateOptions) -> Result<UpdatePreview, ApiError> {
        let survey = self.hosts.survey().await?;
        let (options, local_id) = (options.clone(), self.hosts.local_id());
        let planned =
            tokio::task::spawn_blocking(move || preview::preview(&survey, &options, local_id)).await;
        let mut preview =
            planned.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))??;
        if self.store.running().is_some() {
            preview.obstacles = vec![self.busy()];
        }
        Ok(preview)
    }

    /// Starts an update. If `id` is the latest one, returns that unchanged.
    ///
    /// # Errors
    /// Fails with the preview's first obstacle.
    pub async fn start(&self, id: Uuid, options: RollingUpdateOptions) -> Result<RollingUpdate, ApiError> {
        if let Some(existing) = self.latest().filter(|update| update.id == id) {
            return Ok(existing);
        }
        let preview = self.preview(&options).await?;
        if let Some(obstacle) = preview.obstacles.first() {
            return Err(obstacle.clone());
        }
        let started = self
            .store
            .insert(UpdateRecord::new(id, options, preview, now()))?;
        self.wakeup.notify_one();
        started.ok_or_else(|| self.busy())
    }

    /// Cancels an update. It first returns its current host to service, unless it is cancelled again while it is
    /// waiting for something.
    pub fn cancel(&self, id: Uuid) -> Result<(), ApiError> {
        self.store.change(id, |update| {
            if update.is_cancelling && update.error.is_some() {
                update.finish(TaskState::Cancelled);
            } else {
                update.is_cancelling = true;
            }
        })
    }

    /// Continues a failed update at the step that failed.
    pub fn retry(&self, id: Uuid) -> Result<(), ApiError> {
        let has_failed = |update: &UpdateRecord| update.state == TaskState::Failed;
        (self.store).change_if(id, has_failed, |update| {
            (update.state, update.error) = (TaskState::Running, None);
        })?;
        self.wakeup.notify_one();
        Ok(())
    }

    /// Advances updates until `stop` is cancelled.
    pub fn run(self: Arc<Self>, stop: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            stop.run_until_cancelled(Box::pin(self.advance_forever())).await;
        })
    }

    async fn advance_forever(&self) {
        let mut blocked_since = None;
        loop {
            let Some(update) = self.store.running() else {
                blocked_since = None;
                self.wakeup.notified().await;
                continue;
            };
            let recorded = match self.advance(&update).await {
                Ok(()) => {
                    blocked_since = None;
                    continue;
                }
                Err(Unfinished::Working(wait)) => {
                    blocked_since = None;
                    self.store.change(update.id, |update| update.error = wait)
                }
                Err(Unfinished::Blocked(obstacle)) => {
                    let blocked_for = blocked_since.get_or_insert_with(Instant::now).elapsed();
                    tolerate(obstacle, blocked_for).and_then(|obstacle| {
                        self.store
                            .change(update.id, |update| update.error = Some(obstacle))
                    })
                }
                Err(Unfinished::Failed(error)) => Err(error),
            };
            if let Err(error) = recorded {
                if let Some(host) = update.current_host() {
                    self.cancel_plan(host).await;
                }
                self.store.fail(update.id, error);
                blocked_since = None;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs one pass. Succeeds if the update has moved on to another step, or has ended.
    async fn advance(&self, update: &UpdateRecord) -> Result<(), Unfinished> {
        let current = update.current_host().and_then(|host| Some((host, host.step()?)));
        let change: fn(&mut UpdateRecord) = match current {
            None => UpdateRecord::complete_step,
            Some((_, UpdateStep::Check)) if update.is_cancelling => {
                |update| update.finish(TaskState::Cancelled)
            }
            Some((host, _)) if update.is_cancelling && host.can_skip_step() => {
                self.cancel_plan(host).await;
                |update| update.update_current_host(HostRecord::cut_short)
            }
            Some((host, step)) => {
                let (hosts, store) = (&self.hosts, &self.store);
                let runner = StepRunner {
                    hosts,
                    store,
                    update,
                    host,
                };
                runner.run(step).await?;
                tracing::info!(host = host.name, ?step, "update step completed");
                UpdateRecord::complete_step
            }
        };
        self.store.change(update.id, change).map_err(Unfinished::Failed)
    }

    async fn cancel_plan(&self, host: &HostRecord) {
        let executor = &self.hosts.executor;
        let mut plans = executor.list().into_iter();
        if let Some(plan) = plans.find(|plan| Some(plan.id) == host.plan && is_active(plan)) {
            executor.cancel_or_delete(plan.id).await;
        }
    }
}

/// Returns an obstacle that is still worth waiting for, and otherwise the update's failure.
fn tolerate(obstacle: ApiError, blocked_for: Duration) -> Result<ApiError, ApiError> {
    if blocked_for < Duration::from_secs(BLOCKED_MINUTES_MAX * 60) {
        return Ok(obstacle);
    }
    let message = format!("gave up after {BLOCKED_MINUTES_MAX} minutes: {obstacle}");
    let mut failure = ApiError { message, ..obstacle };
    if let Some(why) = failure
        .details
        .get_mut("why")
        .filter(|why| **why == DetailValue::from("rebooting"))
    {
        *why = "not_rebooted".into();
    }
    Err(failure)
}
