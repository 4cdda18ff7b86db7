//! Asks the other hosts before a change that this host's own records cannot vouch for.

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{ApiError, BackupDestination, BackupRetention, ErrorCode, Instance};
use futures::future::join_all;
use uuid::Uuid;

use super::{BackupError, BackupManager};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

impl BackupManager {
    /// Fails unless every host on the cluster network would apply a retention in full. Any of them may prune any
    /// repository, so one that does not answer counts as too old.
    pub async fn ensure_hosts_apply(&self, retention: BackupRetention) -> Result<(), BackupError> {
        // The hosts have been asked for the first such retention, and an outage must not prevent every later edit.
        let is_in_use = self.jobs().jobs.iter().any(|job| {
            let copy = self.targets.offsite_copy(job.id);
            job.spec.retention.counts_within_a_day()
                || copy.is_some_and(|copy| copy.retention.counts_within_a_day())
        });
        if is_in_use || !retention.counts_within_a_day() {
            return Ok(());
        }

        let ask = |client: Client| async move { client.host(&RequestContext::generate()).await };
        for (host, info) in self.ask_hosts(self.peers(), ask).await {
            let Some(info) = info else {
                return Err(BackupError::RetentionUnconfirmed { host });
            };
            info.check_retention(&host, retention)?;
        }
        Ok(())
    }

    /// Fails if a job that this host has not heard of uses a remote target, or the own settings of a 0.4.0 agent do.
    /// Of a host that is down, the jobs that it has passed on count.
    pub async fn ensure_hosts_can_spare(&self, target: Uuid) -> Result<(), BackupError> {
        // This merges the jobs, among which the deletion itself looks.
        self.fetch_jobs_and_targets().await;

        let destination = BackupDestination::remote(target);
        let reachable = self.replication.cluster_network().reachable_peers();
        let hosts: Vec<Uuid> = reachable.into_iter().map(|(host, _)| host).collect();
        self.ensure_no_restore_reads(&destination, hosts.clone()).await?;

        let ask = |client: Client| async move { client.backups(&RequestContext::generate()).await };

        for (host, status) in self.ask_hosts(hosts, ask).await {
            let settings = status.as_ref().and_then(|status| status.settings_outside_jobs());
            if settings.is_some_and(|settings| settings.destination() == destination) {
                return Err(BackupError::TargetInUse {
                    operation: "delete",
                    target: self.target_name(&destination),
                    user: format!("host {host}"),
                });
            }
        }
        Ok(())
    }

    /// Fails if an instance here or on one of `hosts` is being restored from a target. It would stall until the target is
    /// added again.
    async fn ensure_no_restore_reads(
        &self,
        destination: &BackupDestination,
        hosts: Vec<Uuid>,
    ) -> Result<(), BackupError> {
        let ask = |client: Client| async move { client.instances(&RequestContext::generate()).await };
        let elsewhere = self
            .ask_hosts(hosts, ask)
            .await
            .into_iter()
            .filter_map(|(_, instances)| instances);
        let (here, _) = self.instances.registry.snapshot().await;

        let target = self.target_name(destination);
        let reads_target = |instance: &Instance| {
            instance
                .restoring
                .as_ref()
                .is_some_and(|restore| restore.remote_target == destination.remote_target())
        };
        let Some(instance) = here.into_iter().chain(elsewhere.flatten()).find(reads_target) else {
            return Ok(());
        };

        let name = instance.spec.name;
        let message = format!(
            "cannot delete backup target {target}: {name} is still being restored from it; wait until that has ended"
        );
        Err(ApiError::new(ErrorCode::RestoreIncomplete, message).into())
    }

    /// Returns the name of each host, with its answer if it has given one.
    async fn ask_hosts<T, F>(&self, hosts: Vec<Uuid>, ask: impl Fn(Client) -> F) -> Vec<(String, Option<T>)>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut answers = Vec::new();
        for host in hosts {
            let name = self.replication.host_name(host);
            let request = self
                .replication
                .cluster_network()
                .admin_client(host)
                .map(&ask)
                .ok();

            answers.push(async move {
                let Some(request) = request else {
                    return (name, None);
                };
                let answer = tokio::time::timeout(ANSWER_TIMEOUT, request).await;
                (name, answer.ok().and_then(Result::ok))
            });
        }
        join_all(answers).await
    }
}
