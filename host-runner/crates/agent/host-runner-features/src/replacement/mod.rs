//! Host replacement and quorum recovery: the pool continues without hosts that have failed or retire.
//!
//! ```text
//! STATE/host-replacement.json    the latest of these operations on this host
//! ```
//!
//! The new host coordinates its own replacement. Every [step](steps) observes the pool and does what is missing, so
//! a retry or a restarted agent begins again at the first.

mod error;
mod steps;
mod survey;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::client::{Client, LocalConnector, RequestContext};
use api::{
    ApiError, ErrorCode, PoolChange, Presence, ProtectionPreview, ReplaceHost, ReplacementPreview, Task,
    TaskKind,
};
use futures::future::join_all;
use pool_ops::failover::{self, Failover};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::error::ReplacementError;
use self::survey::{PlacedReplica, PoolSurvey};
use crate::backup::BackupManager;
use crate::cluster::view::PoolView;
use crate::ha::HaManager;
use crate::protection;
use crate::replication::ReplicationManager;
use crate::scheduler::executor::PlanExecutor;
use crate::state::tasks::{TaskKey, TaskLog, TaskOutcome, TaskSpec};
use crate::sys::paths::AgentPaths;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};
use crate::updates::list_names;

const FORMAT_VERSION: u32 = 1;

/// Contents of the state file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Operation {
    version: u32,
    key: TaskKey,
    /// The hosts that leave the pool. A replacement has one.
    hosts: Vec<Uuid>,
    /// Their names, as the task's target.
    names: String,
    /// Whether the user has confirmed that they are powered off.
    has_failed: bool,
    /// Once backups go to this host, its copy must not be merged with the original again.
    has_copied_backups: bool,
    /// The protection that the preview announced, against which the outcome is verified.
    #[serde(default)]
    announced: ProtectionPreview,
    is_running: bool,
}

impl Operation {
    fn new(key: TaskKey, hosts: Vec<Uuid>, survey: &PoolSurvey) -> Self {
        let names: Vec<String> = hosts.iter().map(|host| survey.name(*host)).collect();
        Self {
            version: FORMAT_VERSION,
            key,
            names: list_names(names.iter().map(String::as_str)).unwrap_or_else(|| survey.pool.name.clone()),
            has_failed: hosts.iter().all(|host| survey.snapshot(*host).is_none()),
            hosts,
            has_copied_backups: false,
            announced: ProtectionPreview::default(),
            is_running: true,
        }
    }

    fn task_spec(&self) -> TaskSpec {
        TaskSpec::new(self.key.clone(), &self.names)
    }
}

/// Runs one host replacement or quorum recovery at a time.
#[derive(Debug)]
pub struct ReplacementCoordinator {
    /// A client for this host's own socket, so that a step treats all hosts alike.
    local_client: Client,
    replication: Arc<ReplicationManager>,
    view: Arc<PoolView>,
    executor: Arc<PlanExecutor>,
    ha: Arc<HaManager>,
    backups: Arc<BackupManager>,
    file: StateFile<Operation>,
    operation: Mutex<Option<Operation>>,
    wakeup: Notify,
}

impl ReplacementCoordinator {
    /// Loads the latest operation. It continues once [`run`](Self::run) is called.
    pub fn open(
        paths: &AgentPaths,
        replication: &Arc<ReplicationManager>,
        view: &Arc<PoolView>,
        executor: &Arc<PlanExecutor>,
        ha: &Arc<HaManager>,
        backups: &Arc<BackupManager>,
    ) -> Arc<Self> {
        let file = StateFile::declare(
            paths.state_dir.join("host-replacement.json"),
            FORMAT_VERSION,
            OnCorruption::SetAside,
            BackupClass::Operation,
        );
        let socket = paths.socket.clone();
        Arc::new(Self {
            local_client: Client::new(Arc::new(LocalConnector { socket })),
            replication: Arc::clone(replication),
            view: Arc::clone(view),
            executor: Arc::clone(executor),
            ha: Arc::clone(ha),
            backups: Arc::clone(backups),
            operation: Mutex::new(file.load_or_log()),
            file,
            wakeup: Notify::new(),
        })
    }

    fn operation(&self) -> MutexGuard<'_, Option<Operation>> {
        self.operation.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn running(&self) -> Option<Operation> {
        self.operation().clone().filter(|operation| operation.is_running)
    }

    fn task_log(&self) -> &TaskLog {
        &self.replication.instances().task_log
    }

    /// Returns a client for a host's administrator routes.
    fn client(&self, host: Uuid) -> Result<Client, ApiError> {
        if host == self.replication.host_id() {
            return Ok(self.local_client.clone());
        }
        self.replication.cluster_network().admin_client(host)
    }

    async fn survey(&self) -> Result<PoolSurvey, ApiError> {
        let snapshots = self.view.snapshots().await;
        let pool = self.replication.host_info().cluster_config();
        Ok(PoolSurvey {
            local: self.replication.host_id(),
            pool: pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?,
            snapshots,
            voting: self.ha.store().health().voting.unwrap_or_default(),
            last_backups: self.backups.last_backup_times(),
            backup_targets: pool_ops::drain::backup_target_hosts(&self.backups.jobs()),
        })
    }

    /// Returns how the instances of the `failed` hosts can continue from their replicas.
    async fn plan_failovers(
        &self,
        survey: &PoolSurvey,
        failed: &[Uuid],
    ) -> Result<Vec<Failover<(Uuid, Client)>>, ApiError> {
        let hosts: Vec<Uuid> = survey.snapshots.iter().map(|snapshot| snapshot.host.id).collect();
        let list = |host: Uuid| async move {
            let replicas = self.client(host)?.replicas(&RequestContext::generate()).await?;
            Ok::<_, ApiError>((host, replicas))
        };
        let mut replicas = Vec::new();
        for listed in join_all(hosts.into_iter().map(list)).await {
            let (host, listed) = listed?;
            replicas.extend(listed.into_iter().map(|replica| (host, replica)));
        }
        survey.retain_ownerless(&mut replicas, failed);

        let network = self.replication.cluster_network();
        replicas.retain(|(_, replica)| network.presence_of(replica.id) != Some(Presence::Deleted));

        let connect = |(host, replica)| Ok(((host, self.client(host)?), replica));
        let listed: Result<_, ApiError> = replicas.into_iter().map(connect).collect();
        Ok(failover::plan(listed?))
    }

    /// Returns what a replacement would do now.
    pub async fn preview(&self, request: ReplaceHost) -> Result<ReplacementPreview, ApiError> {
        let (preview, _) = self.preview_in(&self.survey().await?, request).await?;
        Ok(preview)
    }

    async fn preview_in(
        &self,
        survey: &PoolSurvey,
        request: ReplaceHost,
    ) -> Result<(ReplacementPreview, ProtectionPreview), ApiError> {
        let failovers = self.plan_failovers(survey, &[request.host]).await?.into_iter();
        let ownerless: Vec<PlacedReplica> = failovers
            .map(|failover| (failover.host.0, failover.replica))
            .collect();
        let protection = self
            .preview_protection(survey, &survey.change(request.host, &ownerless)?)
            .await?;

        let jobs = self.backups.jobs().jobs.into_iter();
        let jobs = jobs.filter(|job| job.spec.target.machine == Some(request.host));
        let jobs = jobs.map(|job| job.spec.name).collect();

        let mut preview = survey.preview(request, &ownerless, jobs, &protection.losses)?;
        if self.running().is_some() {
            preview.obstacle = Some(self.busy());
        }
        Ok((preview, protection))
    }

    async fn preview_protection(
        &self,
        survey: &PoolSurvey,
        change: &PoolChange,
    ) -> Result<ProtectionPreview, ApiError> {
        protection::preview(&self.replication, &self.backups, &survey.snapshots, change).await
    }

    fn busy(&self) -> ApiError {
        let host = self.replication.host_name(self.replication.host_id());
        ReplacementError::Busy { host }.into()
    }

    /// Starts to replace a host with this one, unless that is under way.
    ///
    /// # Errors
    /// Fails with the preview's obstacle.
    pub async fn replace(&self, request: ReplaceHost) -> Result<Task, ApiError> {
        let key = TaskKey::for_id(TaskKind::HostReplacement, request.host);
        if self.running().is_some_and(|running| running.key == key) {
            return self.task(&key);
        }
        let survey = self.survey().await?;
        let (preview, protection) = self.preview_in(&survey, request).await?;
        if let Some(obstacle) = preview.obstacle {
            return Err(obstacle);
        }
        let mut operation = Operation::new(key, vec![request.host], &survey);
        operation.announced = protection;
        let previous = self.operation().clone();
        operation.has_copied_backups =
            previous.is_some_and(|previous| previous.key == operation.key && previous.has_copied_backups);
        self.start(operation)
    }

    /// Removes the `failed` hosts, starts a new cluster store, and starts to fail their instances over.
    ///
    /// # Errors
    /// Fails unless the old store is [lost for good](PoolSurvey::check_recovery).
    pub async fn recover_quorum(&self, mut failed: Vec<Uuid>) -> Result<Task, ApiError> {
        let survey = self.survey().await?;
        survey.check_recovery(&failed)?;
        if self.running().is_some() {
            return Err(self.busy());
        }
        let survivors = survey.snapshots.iter().map(|snapshot| snapshot.host.id).collect();
        self.ha
            .store()
            .recover(&failed, survivors)
            .map_err(|error| error.to_api())?;
        tracing::warn!(?failed, "started a new cluster store without the failed hosts");
        // Voting hosts that were removed before may have left instances behind too.
        failed.extend(
            survey
                .voters()
                .iter()
                .filter(|host| survey.pool.member(**host).is_none()),
        );
        // A witness container has no instances.
        failed.retain(|voter| survey.pool.members.iter().any(|member| member.machine == *voter));
        failed.sort_unstable();
        failed.dedup();
        self.start(Operation::new(
            TaskKey::for_id(TaskKind::QuorumRecovery, survey.local),
            failed,
            &survey,
        ))
    }

    /// Starts the latest operation again, if the task `key` belongs to it.
    pub fn retry(&self, key: &TaskKey) -> Result<(), ApiError> {
        let operation = self.operation().clone().filter(|operation| operation.key == *key);
        let operation = operation.ok_or_else(|| {
            let message =
                "cannot retry the task: this host has started another replacement since; request it again";
            ApiError::new(ErrorCode::WrongState, message).with("action", "retry")
        })?;
        self.start(Operation {
            is_running: true,
            ..operation
        })
        .map(drop)
    }

    fn start(&self, operation: Operation) -> Result<Task, ApiError> {
        let mut stored = self.operation();
        if stored.as_ref().is_some_and(|stored| stored.is_running) {
            return Err(self.busy());
        }
        self.file.save(&operation).map_err(|error| error.to_api())?;
        self.task_log().start(operation.task_spec());
        self.wakeup.notify_one();
        self.task(&stored.insert(operation).key)
    }

    fn task(&self, key: &TaskKey) -> Result<Task, ApiError> {
        let task = self.task_log().latest(key);
        task.ok_or_else(|| ApiError::new(ErrorCode::TaskNotFound, "the task has not been resumed yet"))
    }

    /// Changes the operation, even if that cannot be saved.
    fn update(&self, change: impl FnOnce(&mut Operation)) -> Result<(), ApiError> {
        let mut stored = self.operation();
        let Some(operation) = stored.as_mut() else {
            return Ok(());
        };
        change(operation);
        self.file.save(operation).map_err(|error| error.to_api())
    }

    /// Carries out operations until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let work = async {
            loop {
                match self.running() {
                    Some(operation) => self.carry_out(&operation).await,
                    None => self.wakeup.notified().await,
                }
            }
        };
        stop.run_until_cancelled(Box::pin(work)).await;
    }

    async fn carry_out(&self, operation: &Operation) {
        let cancel = self.task_log().start(operation.task_spec());
        let result = cancel.run_until_cancelled(self.run_steps(operation)).await;
        if result.is_none() {
            self.cancel_migrations().await;
        }
        let finish = |operation: &mut Operation| {
            operation.is_running = false;
            self.task_log().finish(
                &operation.key,
                result.map_or(TaskOutcome::Cancelled, TaskOutcome::from),
            );
        };
        if let Err(error) = self.update(finish) {
            tracing::warn!(%error, "cannot record the end of the replacement; the next agent repeats it");
        }
    }
}
