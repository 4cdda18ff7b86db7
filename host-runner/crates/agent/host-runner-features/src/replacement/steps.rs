//! The steps of a host replacement and of a quorum recovery.

use std::time::Duration;

use api::client::RequestContext;
use api::{
    ApiError, BackupConfig, BackupJobStatus, DownloadImage, ExecutePlan, PlanExecution, PlanExecutionState,
    PoolChange, PoolImage, PromoteReplica, ReplicationConfig, SetBackupJob, TaskKind, TaskState, TaskStep,
    TaskStepKind,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;
use uuid::Uuid;

use super::error::ReplacementError;
use super::survey::PoolSurvey;
use super::{Operation, ReplacementCoordinator};
use crate::sys::clock::now;
use crate::updates::{is_active, list_names};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a step may be blocked without a break. The new host may have to install etcd first.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(600);
const PLAN_PURPOSE: &str = "drain";
/// Passes over the stored backups. The second adds what was backed up during the first.
const BACKUP_COPY_PASSES: usize = 2;

const REPLACEMENT_STEPS: &[TaskStepKind] = &[
    TaskStepKind::Evacuate,
    TaskStepKind::MoveVote,
    TaskStepKind::MoveReplicas,
    TaskStepKind::MoveBackups,
    TaskStepKind::VerifyProtection,
    TaskStepKind::RemoveHost,
];
const RECOVERY_STEPS: &[TaskStepKind] = &[TaskStepKind::MoveVote, TaskStepKind::Evacuate];

/// The result of one attempt: `None` while work is under way, and an error for an obstacle that may pass.
type Attempt<T = ()> = Result<Option<T>, ApiError>;

/// The running step of an operation.
struct Step<'a> {
    coordinator: &'a ReplacementCoordinator,
    operation: &'a Operation,
    kinds: &'static [TaskStepKind],
    index: usize,
}

impl ReplacementCoordinator {
    pub(super) async fn run_steps(&self, operation: &Operation) -> Result<(), ApiError> {
        let is_recovery = operation.key.kind == TaskKind::QuorumRecovery;
        let kinds = if is_recovery {
            RECOVERY_STEPS
        } else {
            REPLACEMENT_STEPS
        };
        let old = operation.hosts.first().copied().unwrap_or_default();
        for (index, kind) in kinds.iter().enumerate() {
            let step = Step {
                coordinator: self,
                operation,
                kinds,
                index,
            };
            step.report(None, None);
            match kind {
                TaskStepKind::Evacuate => step.evacuate(old).await?,
                TaskStepKind::MoveVote => step.repeat(&|| step.move_vote(old).boxed()).await?,
                TaskStepKind::MoveReplicas => step.repeat(&|| step.move_replicas(old).boxed()).await?,
                TaskStepKind::MoveBackups => step.move_backups(old).await?,
                TaskStepKind::VerifyProtection => {
                    step.repeat(&|| step.verify(old).boxed()).await?;
                    step.repeat(&|| step.verify_outcome(old).boxed()).await?;
                }
                _ => {
                    step.copy_images(old).await?;
                    step.repeat(&|| step.remove(old).boxed()).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the plan that is migrating instances off the old host, if any.
    fn active_drain(&self) -> Option<PlanExecution> {
        let old = *self.running()?.hosts.first()?;
        let leaves_old = |plan: &PlanExecution| {
            plan.steps
                .iter()
                .flat_map(|step| &step.moves)
                .any(|migration| migration.from == old)
        };
        self.executor
            .list()
            .into_iter()
            .find(|plan| is_active(plan) && leaves_old(plan))
    }

    pub(super) async fn cancel_migrations(&self) {
        if let Some(plan) = self.active_drain() {
            self.executor.cancel_or_delete(plan.id).await;
        }
    }
}

impl Step<'_> {
    fn report(&self, percent: Option<u8>, wait: Option<ApiError>) {
        let steps = self.kinds.iter().enumerate().map(|(index, kind)| TaskStep {
            kind: *kind,
            subject: None,
            state: match index.cmp(&self.index) {
                std::cmp::Ordering::Less => TaskState::Succeeded,
                std::cmp::Ordering::Equal => TaskState::Running,
                std::cmp::Ordering::Greater => TaskState::Pending,
            },
        });
        self.coordinator
            .task_log()
            .set_steps(&self.operation.key, steps.collect(), percent, wait);
    }

    /// Repeats an attempt until it has a result, or has been blocked for [`BLOCKED_TIMEOUT`].
    async fn repeat<'a, T>(
        &'a self,
        attempt: &(dyn Fn() -> BoxFuture<'a, Attempt<T>> + Sync),
    ) -> Result<T, ApiError> {
        let mut blocked_since = None;
        loop {
            match attempt().await {
                Ok(Some(result)) => return Ok(result),
                Ok(None) => {
                    blocked_since = None;
                    self.report(None, None);
                }
                Err(error) if blocked_since.get_or_insert_with(Instant::now).elapsed() >= BLOCKED_TIMEOUT => {
                    return Err(error);
                }
                Err(obstacle) => self.report(None, Some(obstacle)),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Surveys the pool. Fails while a retiring host does not respond, because what it holds would be overlooked.
    async fn survey(&self, old: Uuid) -> Result<PoolSurvey, ApiError> {
        let survey = self.coordinator.survey().await?;
        if !self.operation.has_failed && survey.pool.member(old).is_some() && survey.snapshot(old).is_none() {
            return Err(ReplacementError::Unreachable {
                host: survey.name(old),
            }
            .into());
        }
        Ok(survey)
    }

    /// Migrates the instances of a host that responds, and fails over those of hosts that do not.
    async fn evacuate(&self, old: Uuid) -> Result<(), ApiError> {
        while let Some(id) = self.repeat(&|| self.start_evacuation(old).boxed()).await? {
            let ended = || {
                let plan = self
                    .coordinator
                    .executor
                    .list()
                    .into_iter()
                    .find(|plan| plan.id == id);
                let migrations = plan
                    .iter()
                    .flat_map(|plan| &plan.steps)
                    .flat_map(|step| &step.moves);
                let problem = migrations
                    .clone()
                    .find_map(|migration| Some((migration.name.clone(), migration.problem.clone()?)));
                let progress = plan
                    .as_ref()
                    .map(|plan| (is_active(plan), plan.progress == PlanExecutionState::Done));
                let attempt = match (progress, problem) {
                    (Some((true, _)), problem) => problem.map_or(Ok(None), |(_, problem)| Err(problem)),
                    (Some((_, true)), _) => Ok(Some(None)),
                    (_, problem) => Ok(Some(Some(problem))),
                };
                std::future::ready(attempt).boxed()
            };
            if let Some(problem) = self.repeat(&ended).await? {
                let cancelled = || ("the instances".to_owned(), "the plan was cancelled".to_owned());
                let (instances, reason) =
                    problem.map_or_else(cancelled, |(name, problem)| (name, problem.message));
                return Err(ReplacementError::MigrationFailed { instances, reason }.into());
            }
        }
        Ok(())
    }

    /// Results in the plan to wait for, or in none if no instance is left.
    async fn start_evacuation(&self, old: Uuid) -> Attempt<Option<Uuid>> {
        let (coordinator, survey) = (self.coordinator, self.survey(old).await?);
        let Some(snapshot) = survey.snapshot(old) else {
            return Ok(self.fail_over(&survey).await?.map(|()| None));
        };
        if snapshot.host.draining != Some(true) {
            coordinator
                .client(old)?
                .set_draining(&RequestContext::generate(), true)
                .await?;
            // An instance may have arrived since the survey.
            return Ok(None);
        }
        if let Some(plan) = coordinator.active_drain() {
            return Ok(Some(Some(plan.id)));
        }
        let Some(instances) = list_names(
            snapshot
                .instances
                .iter()
                .map(|instance| instance.spec.name.as_str()),
        ) else {
            return Ok(Some(None));
        };
        let mut drain = survey.drain_here(old)?;
        if drain.steps.is_empty() {
            drain = survey.drain_anywhere(old)?;
        }
        if drain.steps.is_empty() {
            return Err(ReplacementError::Stranded {
                host: survey.name(old),
                instances,
            }
            .into());
        }
        let request = ExecutePlan {
            purpose: PLAN_PURPOSE.to_owned(),
            steps: drain.steps,
            sleep: Vec::new(),
            by_itself: false,
        };
        Ok(Some(Some(
            coordinator.executor.execute(Uuid::now_v7(), request)?.id,
        )))
    }

    /// Promotes the replicas that HA has not. A promotion is refused while the instance may still be running, or
    /// if another host has a newer replica.
    async fn fail_over(&self, survey: &PoolSurvey) -> Attempt {
        // A removed host cannot be surveyed, but may have been retiring until then.
        if !self.operation.has_failed {
            return Ok(Some(()));
        }

        let mut result = Ok(Some(()));
        for failover in self
            .coordinator
            .plan_failovers(survey, &self.operation.hosts)
            .await?
        {
            let options = PromoteReplica::for_failover(!failover.replica.is_stopped).into();
            let context = RequestContext::generate();
            if let Err((_, error)) = failover
                .run(|(_, client)| client.clone(), &context, options)
                .await
            {
                let (instances, reason) = (failover.replica.spec.name.clone(), ApiError::from(error).message);
                result = Err(ReplacementError::FailoverFailed { instances, reason }.into());
            }
        }
        result
    }

    /// Makes this host a voting host in place of the old one, and waits until it votes if it is one.
    async fn move_vote(&self, old: Uuid) -> Attempt {
        let (store, survey) = (self.coordinator.ha.store(), self.survey(old).await?);
        let not_voting = || {
            let reason = store
                .health()
                .error
                .unwrap_or_else(|| "its etcd is catching up".to_owned());
            Err(ReplacementError::NotVoting {
                host: survey.name(survey.local),
                reason,
            }
            .into())
        };
        if survey.inherits_vote(old) {
            if store.is_client_only() {
                return not_voting();
            }
            survey.check_can_spare(old)?;
            store
                .replace_member(old, survey.local)
                .map_err(|error| error.to_api())?;
            return Ok(None);
        }
        if survey.voters().contains(&survey.local) && !survey.voting.contains(&survey.local) {
            return not_voting();
        }
        Ok(Some(()))
    }

    async fn move_replicas(&self, old: Uuid) -> Attempt {
        let (survey, mut result) = (self.survey(old).await?, Ok(Some(())));
        let replicated: Vec<_> = survey.replicated_to(old).collect();
        for (owner, instance) in replicated {
            let Some(copy) = &instance.copy else { continue };
            let mut moved = Err(ReplacementError::NoReplicaHost {
                instances: instance.spec.name.clone(),
            }
            .into());
            for machine in survey.replica_hosts(owner, instance, old) {
                let settings = ReplicationConfig {
                    machine,
                    every_minutes: copy.every_minutes,
                    failover: copy.failover,
                };
                let client = self.coordinator.client(owner)?;
                let enabled = client
                    .enable_replication(&RequestContext::generate(), instance.id, &settings)
                    .await;
                moved = enabled.map(|_| Some(())).map_err(ApiError::from);
                if moved.is_ok() {
                    break;
                }
            }
            result = result.and(moved);
        }
        result
    }

    async fn move_backups(&self, old: Uuid) -> Result<(), ApiError> {
        if !self.operation.has_copied_backups {
            for _ in 0..BACKUP_COPY_PASSES {
                self.repeat(&|| self.copy_backups(old).boxed()).await?;
            }
            self.coordinator
                .update(|operation| operation.has_copied_backups = true)?;
        }
        self.repeat(&|| self.change_backup_target(old).boxed()).await
    }

    async fn copy_backups(&self, old: Uuid) -> Attempt {
        if self.survey(old).await?.snapshot(old).is_some() {
            let peer = self.coordinator.replication.cluster_network().peer(old)?.client;
            let report = |percent| self.report(Some(percent), None);
            self.coordinator
                .backups
                .hosted
                .copy_from((old, &peer), &report)
                .await?;
        }
        Ok(Some(()))
    }

    /// Points everything that backs up to the old host at this one. A job then runs at once, because the backups
    /// on a failed host are lost.
    async fn change_backup_target(&self, old: Uuid) -> Attempt {
        let (survey, context) = (self.survey(old).await?, RequestContext::generate());
        let (client, new) = (&self.coordinator.local_client, Some(survey.local));
        for status in client.backups(&context).await?.jobs.unwrap_or_default() {
            let BackupJobStatus { mut job, offsite, .. } = status;
            if let Some(mut copy) = offsite
                .map(|offsite| offsite.copy)
                .filter(|copy| copy.target.machine == Some(old))
            {
                copy.target.machine = new;
                client.set_offsite_copy(&context, job.id, Some(&copy)).await?;
            }
            // This host cannot be the target of its own job.
            if job.spec.target.machine == Some(old) && job.spec.host != new {
                job.spec.target.machine = new;
                let is_paused = job.spec.is_paused;
                let request = SetBackupJob {
                    spec: job.spec,
                    recovery_key: job.recovery_key,
                };
                client.set_backup_job(&context, job.id, &request).await?;
                if !is_paused {
                    client.run_backup_job(&context, job.id).await?;
                }
            }
        }
        for host in other_hosts(&survey, old) {
            let client = self.coordinator.client(host)?;
            let status = client.backups(&context).await?;
            if let Some(config) = status
                .settings_outside_jobs()
                .filter(|config| config.machine == Some(old))
            {
                let config = BackupConfig {
                    machine: new,
                    ..config.clone()
                };
                client.enable_backups(&context, &config).await?;
            }
        }
        Ok(Some(()))
    }

    /// Waits until no instance and no backup depends on the old host any more.
    async fn verify(&self, old: Uuid) -> Attempt {
        // The host of a replica may not have answered during the evacuation, when this host had only just joined.
        let survey = self.survey(old).await?;
        if survey.snapshot(old).is_none() {
            self.fail_over(&survey).await?;
        }

        let survey = self.survey(old).await?;
        // A migration or a failover may have chosen the old host for a replica since the earlier step.
        if survey.replicated_to(old).next().is_some() {
            return Ok(self.move_replicas(old).await?.and(None));
        }
        if survey
            .unprotected(old)
            .any(|instance| instance.copy.as_ref().is_some_and(|copy| copy.percent.is_some()))
        {
            return Ok(None);
        }
        if let Some(instances) = list_names(
            survey
                .unprotected(old)
                .map(|instance| instance.spec.name.as_str()),
        ) {
            return Err(ReplacementError::Unprotected { instances }.into());
        }
        let jobs = self.coordinator.backups.jobs().jobs;
        let jobs: Vec<_> = jobs
            .iter()
            .filter(|job| job.spec.target.machine == Some(survey.local))
            .collect();
        for host in other_hosts(&survey, old) {
            let status = self
                .coordinator
                .client(host)?
                .backups(&RequestContext::generate())
                .await?;
            for theirs in status.jobs.unwrap_or_default() {
                let Some(job) = jobs.iter().find(|job| job.id == theirs.job.id) else {
                    continue;
                };
                let run = theirs
                    .last_run
                    .filter(|run| Some(run.scheduled_at) == job.requested_at);
                let results = run.map(|run| run.results).unwrap_or_default();
                if let Some(problem) = results.iter().find_map(|result| result.problem.clone()) {
                    return Err(problem);
                }
                if theirs.job != **job || results.iter().any(|result| result.finished_at.is_none()) {
                    return Ok(None);
                }
            }
        }
        Ok(Some(()))
    }

    /// Checks that the removal, which cannot be undone, would cost no instance more than the preview announced.
    async fn verify_outcome(&self, old: Uuid) -> Attempt {
        if !self.operation.has_failed {
            self.coordinator.backups.list_copied_repositories(old).await;
        }

        let survey = self.survey(old).await?;
        let removal = PoolChange {
            removed_host: Some(old),
            ..PoolChange::default()
        };
        let outcome = self.coordinator.preview_protection(&survey, &removal).await?;

        match self
            .operation
            .announced
            .unannounced_losses(&outcome.instances)
            .first()
        {
            Some(loss) => Err(ReplacementError::UnannouncedLoss {
                reason: loss.to_string(),
            }
            .into()),
            None => Ok(Some(())),
        }
    }

    /// Copies the irreplaceable images that only the old host has, without which it could not be removed.
    async fn copy_images(&self, old: Uuid) -> Result<(), ApiError> {
        if self.operation.has_failed {
            return Ok(());
        }

        let (client, context) = (&self.coordinator.local_client, RequestContext::generate());
        let offers = client.snapshot(&context).await?.peer_images;
        let mut versions = client.pool_images(&context).await?;
        versions.retain(|version| version.hosts == [old] && !version.is_reproducible);

        for PoolImage { image, .. } in versions {
            let is_offered = |offer: &api::PeerImage| {
                (&offer.image.name, &offer.image.digest) == (&image.name, &image.digest)
            };
            if offers.iter().any(is_offered) {
                client
                    .download_image(&context, &image.name, &DownloadImage::default())
                    .await?;
                self.repeat(&|| self.await_copy(&image.name).boxed()).await??;
            }
        }
        Ok(())
    }

    /// The result is the outcome of the copy. The removal notices one that was cancelled.
    async fn await_copy(&self, image: &str) -> Attempt<Result<(), ApiError>> {
        let snapshot = self
            .coordinator
            .local_client
            .snapshot(&RequestContext::generate())
            .await?;
        let mut downloads = snapshot.downloads.into_iter();

        Ok(match downloads.find(|download| download.image == image) {
            Some(download) => download.problem.map(Err),
            None => Some(Ok(())),
        })
    }

    async fn remove(&self, old: Uuid) -> Attempt {
        let (client, context) = (&self.coordinator.local_client, RequestContext::generate());
        let console = client.web_console(&context).await?.settings;
        if let Some(mut settings) = console.filter(|settings| settings.hosts.contains(&old)) {
            let new = self.coordinator.replication.host_id();
            settings.hosts.retain(|host| ![old, new].contains(host));
            settings.hosts.push(new);
            client.enable_web_console(&context, &settings).await?;
        }
        // Marked first, because the removal of an unmarked host is refused while it stores pinned backups.
        let mut pool = client.pool(&context).await?;
        if let Some(member) = pool
            .members
            .iter_mut()
            .find(|member| member.machine == old && member.replaced_at.is_none())
        {
            (member.replaced_at, member.generation) = (Some(now()), member.generation.saturating_add(1));
            client.join_pool(&context, pool).await?;
        }
        client
            .remove_pool_member(&context, old, self.operation.has_failed)
            .await?;
        Ok(Some(()))
    }
}

/// Returns the hosts that respond, other than this one and the old one.
fn other_hosts(survey: &PoolSurvey, old: Uuid) -> Vec<Uuid> {
    let hosts = survey.snapshots.iter().map(|snapshot| snapshot.host.id);
    hosts.filter(|host| ![old, survey.local].contains(host)).collect()
}
