//! Sends the pool's backup jobs to the connected hosts.

use api::client::RequestContext;
use api::{ApiError, BackupJob, BackupJobSet, BackupStatus, RestoreTestScheduleSet};
use futures::future::join_all;
use uuid::Uuid;

use super::backup_targets;
use crate::app::App;
use crate::cluster::relay::sync_quietly;
use crate::contract::HostOutcome;
use crate::error::AppError;

/// Updates the hosts whose jobs, remote targets or restore test schedules are out of date.
pub(crate) async fn sync(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    // The targets go first, because the jobs refer to them.
    Box::pin(backup_targets::sync(app, context, hosts)).await;
    sync_quietly::<RestoreTestScheduleSet>(app, context, hosts).await;
    sync_quietly::<BackupJobSet>(app, context, hosts).await;
}

/// Sends `jobs` to all `hosts`. A host's outcome is an error if it did not accept them, or cannot use the
/// target of a relevant job.
pub(super) async fn push_to_all(
    app: &App,
    context: &RequestContext,
    hosts: &[Uuid],
    jobs: &BackupJobSet,
    is_relevant: impl Fn(&BackupJob) -> bool,
) -> Vec<HostOutcome> {
    let results = join_all(hosts.iter().map(|host| push(app, context, *host, jobs))).await;
    let target_problem = |status: BackupStatus| -> Option<ApiError> {
        let mut relevant = status.jobs?.into_iter().filter(|status| is_relevant(&status.job));
        relevant.find_map(|status| status.problem)
    };
    let outcomes = hosts
        .iter()
        .copied()
        .zip(results)
        .map(|(host, result)| HostOutcome {
            host,
            error: result.map_or_else(|error| Some(error.to_api()), target_problem),
        });
    outcomes.collect()
}

async fn push(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    jobs: &BackupJobSet,
) -> Result<BackupStatus, AppError> {
    let client = app.hosts().client(host)?;
    let agent_error = |err| app.agent_error(host, err);

    let jobs = client
        .mergeable_backup_jobs(context, jobs)
        .await
        .map_err(agent_error)?;
    client
        .merge_backup_jobs(context, &jobs)
        .await
        .map_err(agent_error)
}
