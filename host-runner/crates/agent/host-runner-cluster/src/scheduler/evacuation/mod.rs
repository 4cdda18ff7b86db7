//! Empties the storages on a physical disk, with disk moves and migrations, one instance at a time.
//!
//! The only state is that the storages are closed to new data. Each step is planned from where things are, so a
//! restarted agent continues.

mod plan;

use std::collections::{BTreeMap, HashSet};
use std::mem::{Discriminant, discriminant};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::planner_input::DEFAULT_STORAGE;
use api::storage_choice::parse_name;
use api::{
    ApiError, DataLocations, ErrorCode, EvacuationAction, EvacuationPlan, EvacuationStep, MigrateInstance,
    MoveDisk, TaskKind, TaskState, TaskStepKind,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::cluster::view::PoolView;
use crate::compute::error::InstanceError;
use crate::replication::ReplicationManager;
use crate::state::db::InstanceRecord;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::storage::pools::{StorageError, StoragePools};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::periodic::BackgroundTask;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a replica may go without growing before its move counts as failed. Its owner notices within a minute.
const REPLICA_STALL_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Time for a restarted agent to find its peers, without which every migration would be impossible.
const RESUME_DELAY: Duration = Duration::from_secs(30);

/// Plans and runs the evacuation of this host's storages.
#[derive(Debug)]
pub struct StorageEvacuator {
    replication: Arc<ReplicationManager>,
    view: Arc<PoolView>,
    requested: Notify,
}

fn internal(error: &dyn std::error::Error) -> ApiError {
    ApiError::new(ErrorCode::Internal, error.to_string())
}

impl StorageEvacuator {
    pub fn new(replication: &Arc<ReplicationManager>, view: &Arc<PoolView>) -> Arc<Self> {
        Arc::new(Self {
            replication: Arc::clone(replication),
            view: Arc::clone(view),
            requested: Notify::new(),
        })
    }

    fn pools(&self) -> &StoragePools {
        self.replication.instances().files.storages()
    }

    fn task_key(&self) -> TaskKey {
        TaskKey::for_id(TaskKind::StorageEvacuation, self.replication.host_id())
    }

    /// Returns a storage and the others that share a physical disk with it.
    fn with_neighbours(&self, name: &str) -> Result<Vec<String>, ApiError> {
        let refusal = |reason: &str| {
            ApiError::new(
                ErrorCode::InvalidName,
                format!("cannot evacuate {name}: {reason}"),
            )
            .with("field", "storage")
        };
        if name != DEFAULT_STORAGE && !self.pools().contains(name) {
            return Err(StorageError::Unknown {
                name: name.to_owned(),
            }
            .to_api());
        }

        let host = self.pools().on_disks();
        let disks = host.mounted.get(name);
        let Some(disks) = disks else {
            let storage = self
                .pools()
                .list()
                .into_iter()
                .find(|storage| storage.name == name);
            let available = storage.map_or(Ok(()), |storage| storage.ensure_available());
            available.map_err(|error| error.to_api())?;
            return Err(refusal(
                "it is not on a disk of this host; use `millpondctl hardware move-disk`",
            ));
        };
        if !disks.is_disjoint(&host.system) {
            return Err(
                refusal("it is on the host's system disk; drain the host instead").with("why", "system_disk")
            );
        }

        let neighbours = host.mounted.iter().filter(|(_, other)| !other.is_disjoint(disks));
        Ok(neighbours.map(|(name, _)| name.clone()).collect())
    }

    /// Returns where the host's replicas and images are.
    pub async fn locate_data(&self) -> Result<DataLocations, ApiError> {
        let replicas = self.replication.replicas.clone();
        let images = Arc::clone(&self.replication.instances().admission.images);
        let located = spawn_blocking_thread(move || (replicas.list(), images.list_storages())).await;

        let (replicas, images) = located.map_err(|error| internal(&error))?;
        Ok(DataLocations {
            replicas: replicas
                .into_iter()
                .map(|replica| (replica.id, replica.storages))
                .collect(),
            images: images.map_err(|error| error.to_api())?,
        })
    }

    /// Returns what evacuating a storage would do now.
    pub async fn preview(&self, name: &str) -> Result<EvacuationPlan, ApiError> {
        self.plan(self.with_neighbours(name)?).await
    }

    async fn plan(&self, storages: Vec<String>) -> Result<EvacuationPlan, ApiError> {
        let store = self.replication.replicas.clone();
        let mut replicas = spawn_blocking_thread(move || store.list())
            .await
            .map_err(|error| internal(&error))?;

        // The recycle bin of its owner still has a deleted instance.
        replicas.retain(|replica| !replica.is_deleted);

        let snapshots = self.view.snapshots().await;
        let host = snapshots
            .iter()
            .find(|snapshot| snapshot.host.id == self.replication.host_id());
        let host =
            host.ok_or_else(|| ApiError::new(ErrorCode::Internal, "cannot measure this host's storages"))?;

        let images = Arc::clone(&self.replication.instances().admission.images);
        let names = storages.clone();
        let images_mib = spawn_blocking_thread(move || images.usage_on(&names))
            .await
            .map_err(|error| internal(&error))?;

        let recycle_bin = Arc::clone(&self.replication.instances().recycle_bin);
        let listed = spawn_blocking_thread(move || recycle_bin.list()).await;
        let mut deleted = listed
            .map_err(|error| internal(&error))?
            .map_err(|error| error.to_api())?;
        deleted.retain(|entry| !plan::disks_on(&entry.spec, &storages).is_empty());

        let steps = plan::plan(host, &replicas, &deleted, &storages, &snapshots);
        deleted.retain(|entry| steps.iter().all(|step| step.instance != entry.id));

        Ok(EvacuationPlan {
            storages,
            steps,
            images_mib,
            deleted: deleted.into_iter().map(|entry| entry.spec.name).collect(),
        })
    }

    /// Closes a storage and its neighbours to new data, and starts emptying them. Repeats what has failed before.
    pub async fn start(&self, name: &str) -> Result<EvacuationPlan, ApiError> {
        let plan = self.preview(name).await?;
        self.pools()
            .set_evacuated(&plan.storages, true)
            .map_err(|error| error.to_api())?;

        self.start_task(&self.evacuated_storages());
        self.requested.notify_one();
        Ok(plan)
    }

    /// Opens a storage and its neighbours to new data. A move that has begun is finished.
    pub fn reopen(&self, name: &str) -> Result<(), ApiError> {
        // A storage that has become unavailable since has no known neighbours.
        let storages = match self.with_neighbours(name) {
            Err(_) if self.pools().contains(name) => vec![name.to_owned()],
            storages => storages?,
        };
        self.pools()
            .set_evacuated(&storages, false)
            .map_err(|error| error.to_api())
    }

    fn evacuated_storages(&self) -> Vec<String> {
        let storages = self.pools().list().into_iter();
        storages
            .filter(|storage| storage.is_evacuated)
            .map(|storage| storage.name)
            .collect()
    }

    fn start_task(&self, storages: &[String]) -> CancellationToken {
        let spec = TaskSpec::new(self.task_key(), &storages.join(", "));
        self.replication.instances().task_log.start(spec)
    }

    /// Carries out evacuations until cancelled.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let serve = async {
                self.resume().await;
                loop {
                    self.requested.notified().await;
                    self.evacuate(Duration::ZERO).await;
                }
            };
            cancel.run_until_cancelled(Box::pin(serve)).await;
        })
    }

    /// Continues what the previous agent was at, and ends its task even if nothing is left to move.
    async fn resume(&self) {
        let latest = self.replication.instances().task_log.latest(&self.task_key());
        let is_interrupted = latest.is_some_and(|task| task.state == TaskState::Interrupted);

        let storages = self.evacuated_storages();
        let is_empty = |plan: EvacuationPlan| plan.steps.is_empty() && plan.images_mib == api::Mib::ZERO;
        if storages.is_empty() || (!is_interrupted && self.plan(storages).await.is_ok_and(is_empty)) {
            return;
        }

        self.evacuate(RESUME_DELAY).await;
    }

    async fn evacuate(&self, delay: Duration) {
        let task_log = &self.replication.instances().task_log;
        let cancelled = self.start_task(&self.evacuated_storages());

        let work = async {
            // A user who repeats the request need not wait.
            let _elapsed = tokio::time::timeout(delay, self.requested.notified()).await;
            self.run_steps().await
        };
        let outcome = match cancelled.run_until_cancelled(Box::pin(work)).await {
            Some(outcome) => outcome,
            None => match self.pools().set_evacuated(&self.evacuated_storages(), false) {
                Ok(()) => TaskOutcome::Cancelled,
                Err(error) => TaskOutcome::Failed(error.to_api()),
            },
        };
        task_log.finish(&self.task_key(), outcome);
    }

    async fn run_steps(&self) -> TaskOutcome {
        // Each step gets one attempt, because a failing disk will not read better the next time.
        let mut attempted = HashSet::new();
        let mut failures = BTreeMap::new();

        loop {
            let storages = self.evacuated_storages();
            if storages.is_empty() {
                return TaskOutcome::Cancelled;
            }
            let plan = match self.plan(storages).await {
                Ok(plan) => plan,
                Err(error) => return TaskOutcome::Failed(error),
            };

            let mut remaining = plan
                .steps
                .iter()
                .filter(|step| !attempted.contains(&attempt_key(step)));
            let Some(step) = remaining.next() else {
                let moved = self
                    .replication
                    .instances()
                    .move_images_off(plan.storages.clone())
                    .await;
                return outcome(&plan, &failures, moved.err().map(|error| error.to_api()));
            };
            let percent = attempted.len() * 100 / (attempted.len() + 1 + remaining.count());
            let task_log = &self.replication.instances().task_log;
            task_log.progress(
                &self.task_key(),
                TaskStepKind::CopyDisks,
                percent.try_into().ok(),
                None,
            );

            attempted.insert(attempt_key(step));
            // The first cause is the real one: a later step only finds that the data is still there.
            if let Err(reason) = Box::pin(self.run_step(step, &plan.storages)).await {
                failures.entry(step.instance).or_insert(reason);
            }
        }
    }

    async fn run_step(&self, step: &EvacuationStep, storages: &[String]) -> Result<(), String> {
        let id = step.instance;
        match &step.action {
            EvacuationAction::MoveDisks { storages: targets } => {
                // A restarted agent may still be at the move that the previous one began.
                self.wait_while(id, InstanceRecord::is_moving_disk).await;
                let Some(instance) = self.replication.instance(id).await else {
                    return Ok(());
                };

                for ((disk, _), target) in plan::disks_on(&instance.spec, storages).into_iter().zip(targets) {
                    self.move_disk(id, disk, target).await?;
                }
                Ok(())
            }
            EvacuationAction::Migrate { host } => {
                let started = self
                    .replication
                    .start_migration(id, MigrateInstance { machine: *host })
                    .await;
                started.map_err(|error| error.to_api().message)?;

                let stayed = self
                    .wait_while(id, |record| {
                        record.active_migration().is_some() || record.intent.deleting
                    })
                    .await;
                let problem = stayed.and_then(|record| record.intent.migration?.problem);
                problem.map_or(Ok(()), |problem| Err(problem.message))
            }
            EvacuationAction::MoveReplica { .. } => self.wait_for_replica(id, storages).await,
            EvacuationAction::MoveDeleted { storages: targets } => {
                let moved = self.move_deleted(id, storages.to_vec(), targets.clone()).await;
                moved.map_err(|error| error.to_api().message)
            }
            EvacuationAction::Stranded { reason } => Err(reason.clone()),
            EvacuationAction::Unknown => Ok(()),
        }
    }

    async fn move_disk(&self, id: Uuid, disk: u32, target: &str) -> Result<(), String> {
        let request = MoveDisk {
            disk,
            storage: parse_name(target).map(str::to_owned),
            delete_snapshots: false,
        };
        let started = self.replication.move_disk(id, request).await;
        started.map_err(|error| error.to_api().message)?;

        self.wait_while(id, InstanceRecord::is_moving_disk).await;
        let task = (self.replication.instances().task_log).latest(&TaskKey::for_id(TaskKind::DiskMove, id));
        task.and_then(|task| task.error)
            .map_or(Ok(()), |error| Err(error.message))
    }

    async fn move_deleted(
        &self,
        id: Uuid,
        storages: Vec<String>,
        targets: Vec<String>,
    ) -> Result<(), InstanceError> {
        let recycle_bin = Arc::clone(&self.replication.instances().recycle_bin);

        // Cancelling the task drops this future, and the copy must not keep the entry from being restored.
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();

        let copy = move || -> Result<(), InstanceError> {
            let entry = recycle_bin.get(id).ok_or(InstanceError::NotInRecycleBin { id })?;
            let mut on_progress = |_| {
                if cancel.is_cancelled() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };
            for ((disk, _), target) in plan::disks_on(&entry.spec, &storages).into_iter().zip(&targets) {
                recycle_bin.move_disk(id, disk as usize, parse_name(target), &mut on_progress)?;
            }
            Ok(())
        };
        spawn_blocking_thread(copy).await?
    }

    /// Returns the instance once `is_busy` no longer holds, or `None` once it has left this host.
    async fn wait_while(
        &self,
        id: Uuid,
        is_busy: impl Fn(&InstanceRecord) -> bool,
    ) -> Option<InstanceRecord> {
        loop {
            let record = self.replication.instances().registry.get(id).await?;
            if !is_busy(&record) {
                return Some(record);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for a replica's owner, which learns from its periodic check that it must send the replica again.
    async fn wait_for_replica(&self, id: Uuid, storages: &[String]) -> Result<(), String> {
        let mut progress = (api::Mib::ZERO, Instant::now());
        while progress.1.elapsed() < REPLICA_STALL_TIMEOUT {
            let store = self.replication.replicas.clone();
            let replicas = spawn_blocking_thread(move || store.list())
                .await
                .map_err(|error| error.to_string())?;

            let is_closed = |name: &String| storages.contains(name) && self.pools().is_evacuated(name);
            let Some(replica) =
                (replicas.iter()).find(|replica| replica.id == id && replica.storages.iter().any(is_closed))
            else {
                return Ok(());
            };
            if replica.occupied_mib > progress.0 {
                progress = (replica.occupied_mib, Instant::now());
            }
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
        Err(
            "its host has not sent the replica again; check its replication, and that its agent is current"
                .to_owned(),
        )
    }
}

/// An instance can need a second step: its migration may leave a replica behind, or make room for a stranded one.
fn attempt_key(step: &EvacuationStep) -> (Uuid, Discriminant<EvacuationAction>) {
    (step.instance, discriminant(&step.action))
}

/// Judges by what is still on the storages, so that a move that someone cancelled is not taken for done.
fn outcome(
    left: &EvacuationPlan,
    failures: &BTreeMap<Uuid, String>,
    images: Option<ApiError>,
) -> TaskOutcome {
    if left.steps.is_empty() && left.deleted.is_empty() && images.is_none() {
        return TaskOutcome::Succeeded;
    }

    let describe = |step: &EvacuationStep| {
        let reason = failures
            .get(&step.instance)
            .map_or("its move was cancelled", String::as_str);
        format!("{}: {reason}", step.name)
    };
    let describe_deleted = |name: &String| {
        format!(
            "{name}: it is in the recycle bin, and no other storage of this host has room; add one, or restore or purge the instance"
        )
    };
    let causes: Vec<_> = left
        .steps
        .iter()
        .map(describe)
        .chain(left.deleted.iter().map(describe_deleted))
        .chain(images.map(|error| format!("Images: {}", error.message)))
        .collect();
    let message = format!(
        "data is left on {}. {}",
        left.storages.join(", "),
        causes.join(". ")
    );
    TaskOutcome::Failed(ApiError::new(ErrorCode::WrongState, message).with("why", "evacuation_incomplete"))
}
