//! Removes what self-tests have created.

use std::time::Duration;

use api::client::ClientError;
use api::{RunState, TaskState};
use futures::future::join_all;

use super::guest::{Agent, context};
use crate::compute::throwaways::is_from_self_test;

const PASSES_MAX: u32 = 60;
const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// A request of a cancelled test may still arrive, and a migrating instance is briefly on neither host's list.
const CLEAN_PASSES: u32 = 2;

/// Returns whether all hosts have responded and are clean.
pub async fn remove_throwaways(mut agents: Vec<&Agent>) -> bool {
    let (mut clean_passes, mut have_all_responded) = (0, true);
    for _ in 0..PASSES_MAX {
        let results = join_all(agents.iter().copied().map(remove_once)).await;
        let is_dirty = results.iter().any(|found| matches!(found, Ok(1..)));
        let mut results = results.into_iter();
        agents.retain(|agent| {
            let error = results.next().and_then(Result::err);
            if let Some(error) = &error {
                tracing::debug!(%error, host = agent.name, "cannot clean up after the self-test");
            }
            have_all_responded &= error.is_none();
            error.is_none()
        });
        clean_passes = if is_dirty { 0 } else { clean_passes + 1 };
        if clean_passes == CLEAN_PASSES {
            return have_all_responded;
        }
        tokio::time::sleep(PASS_INTERVAL).await;
    }
    false
}

/// Requests the removal of everything that a host lists, and returns how much that is. A refused request is repeated
/// in the next pass, because it has usually met a change in progress.
async fn remove_once(host: &Agent) -> Result<usize, ClientError> {
    let Some(client) = &host.client else { return Ok(0) };
    let (context, mut found) = (context(), 0);
    let mut count = |_result: Result<(), ClientError>| found += 1;
    for task in client.tasks(&context).await? {
        // Cancels a running task, and dismisses a failed one.
        if (task.target.instance).is_some_and(|id| is_from_self_test(id, &task.target.name))
            && (task.state == TaskState::Running || task.needs_attention())
        {
            count(client.delete_task(&context, task.id).await);
        }
    }
    for job in client.backup_jobs(&context).await?.jobs {
        if is_from_self_test(job.id, &job.spec.name) {
            count(client.delete_backup_job(&context, job.id).await.map(drop));
        }
    }
    for instance in client.instances(&context).await? {
        match instance.state {
            _ if !is_from_self_test(instance.id, &instance.spec.name) => {}
            RunState::Deleting => count(Ok(())),
            _ => count(client.delete(&context, instance.id).await),
        }
    }
    for instance in client.deleted_instances(&context).await? {
        if is_from_self_test(instance.id, &instance.spec.name) {
            count(client.remove_deleted(&context, instance.id).await);
        }
    }
    for replica in client.replicas(&context).await? {
        if is_from_self_test(replica.id, &replica.spec.name) {
            count(client.remove_replica(&context, replica.id).await);
        }
    }
    for point in client.restore_points(&context).await?.points {
        if is_from_self_test(point.info.instance, &point.info.name) && point.taken_by == host.id {
            count(
                client
                    .delete_restore_point(&context, &point.info.backup)
                    .await
                    .map(drop),
            );
        }
    }
    Ok(found)
}
