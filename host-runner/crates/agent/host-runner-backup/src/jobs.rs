//! The pool's backup jobs on this host: their changes and their gossip.
//!
//! Every host stores all jobs and backs up the selected instances that it has at the time. There is no
//! coordinator, so a job needs no quorum and follows its instances through migration and failover.

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{
    ApiError, BackupJob, BackupJobSet, BackupJobStatus, BackupRun, ClusterConfig, MergedByField as _,
    OverruledChange, SetBackupJob,
};
use futures::future::join_all;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{BackupError, BackupManager, job_rules};
use crate::cluster::mesh::gossip::Gossip;
use crate::cluster::replicated::ReplicatedState as _;
use crate::sys::clock::now;

/// How long a request waits for the jobs and targets of the peers.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether a pool has a job. That of a single host leaves with the host, and returns with it.
fn is_in_pool(job: &BackupJob, pool: &ClusterConfig, this_host: Uuid) -> bool {
    job.spec
        .host
        .is_none_or(|host| host == this_host || pool.member(host).is_some())
}

impl BackupManager {
    /// Returns this host's copy of the jobs.
    pub fn jobs(&self) -> BackupJobSet {
        self.job_registry.shared()
    }

    /// Returns this host's part of a job's runs, newest first.
    pub async fn runs(&self, job: Uuid) -> Vec<BackupRun> {
        self.runs_of(job, &self.local_instances().await)
    }

    /// Creates or changes a job.
    ///
    /// # Errors
    /// Fails if the job is invalid or was deleted, if its name is taken, or if it names a new target that this host cannot set up.
    pub async fn set_job(&self, id: Uuid, request: SetBackupJob) -> Result<(), BackupError> {
        job_rules::validate(&request.spec, &request.recovery_key)?;
        if self.job_registry.tombstones().contains(id) {
            return Err(BackupError::NoSuchJob { id });
        }
        self.ensure_target_is_known(&request.spec.target)?;
        Box::pin(self.ensure_hosts_apply(request.spec.retention)).await?;

        let target_guard = self.target_lock.lock().await;
        let mut jobs = self.jobs();
        job_rules::check_host(&jobs, id, &request.spec, self.replication.host_id())?;

        // A job keeps its name even if another has it too.
        let name = &request.spec.name;
        let namesakes: Vec<_> = jobs.jobs.iter().filter(|job| job.spec.name == *name).collect();
        if !namesakes.is_empty() && namesakes.iter().all(|job| job.id != id) {
            return Err(BackupError::JobNameTaken { name: name.clone() });
        }

        let job = job_rules::edit(&jobs, id, request, self.host_info.person())?;
        self.ensure_target_is_not_copy(&job)?;
        let target = job.spec.target.clone();
        let changed = BackupJobSet::from(vec![job]);

        // An outage of a known target must not prevent pausing or editing its jobs.
        if jobs.jobs.iter().all(|job| job.spec.target != target) {
            jobs.merge(changed.clone());
            let wanted = self.wanted_targets(jobs.jobs).await;
            if let Some(config) = wanted.iter().find(|config| config.destination == target) {
                Box::pin(self.set_up_mounted_target(config)).await?;
            }
        }
        self.store_jobs(changed).await?;
        drop(target_guard);
        self.reconcile_targets().await;
        Ok(())
    }

    /// Fails if a job's target is its off-site copy. Its retention would prune the copies, which may be kept for longer.
    pub(super) fn ensure_target_is_not_copy(&self, job: &BackupJob) -> Result<(), BackupError> {
        let copy = self.targets.offsite_copy(job.id);
        if copy.is_some_and(|copy| copy.target == job.spec.target) {
            let job = job.spec.name.clone();
            return Err(BackupError::PrimaryIsOffsite { job });
        }
        Ok(())
    }

    /// Deletes a job, including one that has not reached this host yet. Its backups expire by the pool's rule.
    pub async fn delete_job(&self, id: Uuid) -> Result<(), BackupError> {
        let deleted = vec![self.jobs().deletion(id, now())];
        self.merge_jobs(BackupJobSet {
            deleted,
            ..BackupJobSet::default()
        })
        .await
    }

    /// Requests a manual run, which reaches the other hosts with the job.
    pub async fn run_job(&self, id: Uuid) -> Result<(), BackupError> {
        let job = self.jobs().jobs.into_iter().find(|job| job.id == id);
        let mut job = job.ok_or(BackupError::NoSuchJob { id })?;
        job.requested_at = Some(job.requested_at.map_or_else(now, |last| last.next().max(now())));
        self.store_jobs(vec![job].into()).await
    }

    /// Merges another copy of the jobs, and sets up their targets. The status reports if that fails.
    pub async fn merge_jobs(&self, mut jobs: BackupJobSet) -> Result<(), BackupError> {
        self.replace_listed_keys(&mut jobs);
        self.store_jobs(jobs).await?;
        self.reconcile_targets().await;
        Ok(())
    }

    pub(super) async fn store_jobs(&self, mut jobs: BackupJobSet) -> Result<(), BackupError> {
        if let Ok(pool) = self.host_info.cluster_config() {
            jobs.jobs
                .retain(|job| is_in_pool(job, &pool, self.replication.host_id()));
        }

        if self.job_registry.merge(jobs)? {
            // The worker may be busy for hours, so a request is queued here, with the instances of this moment.
            self.enqueue_manual_runs().await;
            self.cancel_retry_delays();
        }
        Ok(())
    }

    /// Keeps the jobs of a pool that this host has left from spreading to another one.
    pub fn follow_pool(&self) {
        let Ok(pool) = self.host_info.cluster_config() else {
            return;
        };
        self.follow_pool_with_catalog(&pool);
        let is_alone = pool.is_alone(self.replication.host_id());
        let targets = self.targets.follow_pool(pool.id, is_alone);
        if let Err(error) = targets.and(self.restore_tests.schedules.follow_pool(pool.id, is_alone)) {
            tracing::warn!(%error, "cannot record the pool of the backup targets and test schedules");
        }

        let followed = self.job_registry.update(|stored| {
            stored.follow_pool(pool.id, is_alone);
            stored.retain(|job| is_in_pool(job, &pool, self.replication.host_id()));
            Ok(())
        });
        match followed {
            Ok(true) => self.wake_backups.notify_one(),
            Ok(false) => {}
            Err(error) => tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot record the pool of the backup jobs"
            ),
        }
    }

    /// Lists the changes of jobs and targets that simultaneous ones have overruled.
    pub fn overruled_changes(&self) -> Vec<OverruledChange> {
        let mut changes = self.job_registry.overruled_changes();
        changes.extend(self.targets.overruled_changes());
        changes.extend(self.restore_tests.schedules.overruled_changes());

        // An off-site copy and a schedule of tests know only the ID of their job.
        let jobs = self.jobs().jobs;
        for change in &mut changes {
            if let Some(job) = jobs.iter().find(|job| job.id.to_string() == change.name) {
                change.name.clone_from(&job.spec.name);
            }
        }
        changes
    }

    pub fn dismiss_overruled(&self) -> Result<(), ApiError> {
        self.job_registry.dismiss_overruled()?;
        self.targets.dismiss_overruled()?;
        self.restore_tests.schedules.dismiss_overruled()
    }

    /// Replaces instance `old_id` with `new_id` in the selections of all jobs.
    pub fn replace_in_selection(&self, old_id: Uuid, new_id: Uuid) {
        let mut jobs = self.jobs().jobs;
        for job in &mut jobs {
            let previous = job.clone();
            let mut selected = job
                .spec
                .selection
                .iter_mut()
                .flat_map(|selection| &mut selection.instances);
            if let Some(id) = selected.find(|id| **id == old_id) {
                *id = new_id;
                job.mark_changed(now());
                job.record_edit(&previous, self.host_info.automatic());
            }
        }
        if let Err(error) = self.job_registry.merge(jobs.into()) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot update the selections of the backup jobs"
            );
        }
    }

    /// Returns the jobs that select instances on this host, including those that cannot run because it is their target.
    pub(super) fn jobs_for_this_host(&self) -> Vec<BackupJob> {
        let mut jobs = self.jobs().jobs;
        jobs.retain(|job| job.spec.covers_host(self.replication.host_id()));
        jobs
    }

    /// Returns the jobs that apply to this host.
    pub(super) fn local_jobs(&self) -> Vec<BackupJob> {
        let (mut jobs, host) = (self.jobs().jobs, self.replication.host_id());
        jobs.retain(|job| job_rules::applies_to(job, host));
        jobs
    }

    pub(super) fn job_statuses(&self, instances: &BTreeSet<Uuid>) -> Vec<BackupJobStatus> {
        let status = |job: BackupJob| BackupJobStatus {
            next_run_at: job
                .spec
                .schedule
                .next_after(now())
                .filter(|_| !job.spec.is_paused),
            last_run: self.runs_of(job.id, instances).into_iter().next(),
            restore_tests: self.job_restore_tests(&job),
            problem: self.target_problem(&job),
            offsite: self.offsite_status(job.id),
            job: BackupJob {
                field_versions: None,
                ..job
            },
        };
        self.jobs().jobs.into_iter().map(status).collect()
    }

    pub(super) fn gossip(&self) -> &Gossip {
        &self.replication.cluster_network().gossip
    }

    /// Fetches the peers' remote targets and jobs until `cancel` is triggered.
    pub(super) async fn run_job_gossip(&self, cancel: &CancellationToken) {
        // One store for the gossip, because a job must not arrive without its target.
        let digest = || self.targets.digest() + &self.job_registry.digest();
        let mut gossip = self.gossip().join("backup-jobs", digest, cancel);

        while let Some(round) = gossip.next_round().await {
            let copies = round
                .fetch(|client, context| self.fetch_jobs_of(client, context))
                .await;
            self.merge_fetched_jobs(copies).await;
        }
    }

    /// Returns the other hosts on the cluster network.
    pub(super) fn peers(&self) -> Vec<Uuid> {
        let pool = self.host_info.cluster_config().ok();
        let members = pool.iter().flat_map(ClusterConfig::active_members);
        members
            .map(|member| member.machine)
            .filter(|host| self.replication.client(*host).is_ok())
            .collect()
    }

    /// Merges the remote targets, the jobs and the catalogs of those peers that respond.
    pub(super) async fn fetch_jobs(&self, peers: Vec<Uuid>) {
        let clients = peers
            .iter()
            .filter_map(|peer| self.replication.client(*peer).ok());
        let requests: Vec<_> = clients
            .map(|client| self.fetch_jobs_of(client, RequestContext::generate()))
            .collect();
        let (fetched, ()) = tokio::join!(join_all(requests), Box::pin(self.fetch_catalogs(&peers)));
        self.merge_fetched_jobs(fetched.into_iter().flatten().collect())
            .await;
    }

    /// Merges the remote targets and the jobs of the peers that answer at once, without waiting for the gossip.
    pub async fn fetch_jobs_and_targets(&self) {
        let fetch = |client, context| async move {
            self.merge_fetched_jobs(vec![self.fetch_jobs_of(client, context).await?])
                .await;
            Ok(())
        };
        self.replication
            .cluster_network()
            .announce(FETCH_TIMEOUT, fetch)
            .await;
    }

    async fn fetch_jobs_of(
        &self,
        client: Client,
        context: RequestContext,
    ) -> Result<BackupJobSet, ClientError> {
        // The targets go first, because the jobs refer to them.
        Box::pin(self.gossip_targets(&client, &context)).await;
        client.backup_jobs(&context).await
    }

    async fn merge_fetched_jobs(&self, copies: Vec<BackupJobSet>) {
        self.follow_pool();
        for jobs in copies {
            if let Err(error) = self.store_jobs(jobs).await {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot store the backup jobs of a peer"
                );
            }
        }
    }
}
