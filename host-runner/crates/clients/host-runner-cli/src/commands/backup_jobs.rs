//! Reads the pool's backup jobs, and sends them to every host.

use api::{BackupJobSet, BackupStatus};

use super::client::{AgentClient, RequestError};
use super::print_notice;

/// Returns the host's copy of the jobs.
pub(super) async fn fetch_jobs(agent: &AgentClient) -> Result<BackupJobSet, RequestError> {
    let jobs = agent.client.backup_jobs(&agent.context).await;
    jobs.map_err(|err| agent.wrap_error(err))
}

/// Sends the jobs to every host now, although gossip would deliver them too, so that the next command finds
/// them. Returns the status of the hosts that took them, and reports the others.
pub(super) async fn publish_jobs(
    agent: &AgentClient,
    jobs: &BackupJobSet,
) -> Result<Vec<(AgentClient, BackupStatus)>, RequestError> {
    let requests = agent.hosts().into_iter().map(async |host: AgentClient| {
        let result = match host.client.mergeable_backup_jobs(&host.context, jobs).await {
            Ok(jobs) => host.client.merge_backup_jobs(&host.context, &jobs).await,
            Err(err) => Err(err),
        };
        (host, result)
    });
    let mut statuses = Vec::new();
    for (host, result) in futures::future::join_all(requests).await {
        match result {
            Ok(status) => statuses.push((host, status)),
            Err(err) if host.host_id() == agent.host_id() => return Err(host.wrap_error(err)),
            Err(err) => print_notice(&format!(
                "{} has not received the jobs yet: {err}",
                host.host_name()
            )),
        }
    }
    Ok(statuses)
}
