//! Snapshot commands: take, roll back, clone and delete.

use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::generalize::IdentityStash;
use api::{CloneInstance, Instance, RollBack, TakeSnapshot};
use uuid::Uuid;

use crate::app::App;
use crate::contract::SnapshotAction;
use crate::error::AppError;
use crate::instances::names::ensure_name_is_free;
use crate::ssh::guest_ssh::GuestSsh;

/// Maximum time that a guest goes without its identity while a snapshot is taken.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until a snapshot has completed or failed.
async fn wait_for_snapshot(
    client: &Client,
    context: &RequestContext,
    mut instance: Instance,
    id: Uuid,
) -> Result<Instance, ClientError> {
    while (instance.snapshots.iter())
        .any(|snapshot| snapshot.id == id && snapshot.consistency.is_none() && snapshot.failure.is_none())
    {
        tokio::time::sleep(POLL_INTERVAL).await;
        instance = client.instance(context, instance.id).await?;
    }
    Ok(instance)
}

/// Takes a snapshot of a guest whose identity is stashed, and then restores the identity.
///
/// Discards the snapshot unless it is known to have completed before the identity came back. Otherwise an
/// image made from it could hand the guest's private keys to other instances.
async fn take_while_stashed<T>(
    take: impl Future<Output = Result<T, AppError>>,
    restore: impl Future<Output = Result<(), AppError>>,
    discard: impl Future<Output = ()>,
) -> Result<T, AppError> {
    let taken = tokio::time::timeout(SNAPSHOT_TIMEOUT, take).await;
    let result = (restore.await).and(taken.unwrap_or(Err(AppError::GeneralizeTimedOut)));
    if result.is_err() {
        discard.await;
    }
    result
}

/// Performs a snapshot action. Returns the updated instance, or the new instance for a clone.
pub(crate) async fn perform(
    app: &Arc<App>,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
    action: SnapshotAction,
) -> Result<Instance, AppError> {
    let client = app.hosts().client(host)?;
    let agent_error = |err| app.agent_error(host, err);
    app.recorder().track_request(instance, context.request_id());
    let take = async |id: Uuid, name: String, without_identity: bool, memory: bool| {
        let request = TakeSnapshot {
            name,
            without_identity,
            memory,
        };
        client.take_snapshot(context, instance, id, &request).await
    };
    match action {
        SnapshotAction::Take {
            name,
            generalize: false,
            memory,
        } => take(Uuid::now_v7(), name, false, memory)
            .await
            .map_err(agent_error),
        SnapshotAction::Take { name, .. } => {
            let ssh = GuestSsh::for_instance(app, instance).await?;
            let stash = IdentityStash::create(ssh.command()).await?;
            let id = Uuid::now_v7();
            let take_and_wait = async {
                let pending = take(id, name, true, false).await.map_err(agent_error)?;
                let completed = wait_for_snapshot(&client, context, pending, id).await;
                completed.map_err(agent_error)
            };
            let restore = async { stash.restore().await.map_err(AppError::from) };
            let discard = async {
                if let Err(error) = client.delete_snapshot(context, instance, id).await {
                    tracing::warn!(%instance, snapshot = %id, %error, "cannot delete a snapshot that may contain the guest's keys");
                }
            };
            Box::pin(take_while_stashed(take_and_wait, restore, discard)).await
        }
        SnapshotAction::Revert { snapshot, discard } => {
            let options = RollBack {
                save_as: None,
                discard,
            };
            app.check_agent(host, |info, name| info.check_rollback(name, &options))?;

            let requested = client
                .revert_with_options(context, instance, snapshot, &options)
                .await;
            requested.map_err(agent_error)
        }
        SnapshotAction::Clone {
            snapshot,
            name,
            start,
        } => {
            ensure_name_is_free(app, context, host, None, &name).await?;

            let id = Uuid::now_v7();
            app.recorder().track_request(id, context.request_id());
            let request = CloneInstance { id, name, start };
            let cloned = client.clone_instance(context, instance, snapshot, &request).await;
            let cloned = cloned.map_err(agent_error)?;
            app.add_created_instance(host, &cloned).await;
            Ok(cloned)
        }
        SnapshotAction::Delete { snapshot } => client
            .delete_snapshot(context, instance, snapshot)
            .await
            .map_err(agent_error),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use api::generalize::GeneralizeError;

    use super::*;

    /// Returns the result, and the steps that ran to their end in order.
    async fn run_steps(
        duration: Duration,
        taken: Result<(), AppError>,
        restored: Result<(), AppError>,
    ) -> (Result<(), AppError>, Vec<&'static str>) {
        let steps = RefCell::new(Vec::new());
        let take = async {
            tokio::time::sleep(duration).await;
            steps.borrow_mut().push("take");
            taken
        };
        let restore = async {
            steps.borrow_mut().push("restore");
            restored
        };
        let discard = async { steps.borrow_mut().push("discard") };
        let result = take_while_stashed(take, restore, discard).await;
        (result, steps.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn snapshot_is_kept_only_if_it_completed_without_the_identity() {
        let (result, steps) = run_steps(SNAPSHOT_TIMEOUT / 2, Ok(()), Ok(())).await;
        assert!(result.is_ok());
        assert_eq!(steps, ["take", "restore"]);

        let (result, steps) = run_steps(SNAPSHOT_TIMEOUT * 2, Ok(()), Ok(())).await;
        assert!(matches!(result, Err(AppError::GeneralizeTimedOut)));
        assert_eq!(steps, ["restore", "discard"]);

        let failure = || Err(GeneralizeError::Restore("connection closed".to_owned()).into());
        for (taken, restored) in [(failure(), Ok(())), (Ok(()), failure())] {
            let (result, steps) = run_steps(Duration::ZERO, taken, restored).await;
            assert!(matches!(result, Err(AppError::GeneralizeFailed(_))));
            assert_eq!(steps, ["take", "restore", "discard"]);
        }
    }
}
