//! Snapshot commands: take, roll back, clone, delete, and save as an image.

use std::sync::Arc;
use std::time::Duration;

use api::client::RequestContext;
use api::generalize::IdentityStash;
use api::{BatchAction, BatchStep, CloneInstance, DownloadImage, Instance, RollBack, TakeSnapshot};
use pool_ops::snapshots::{check_image_name, wait_until_taken};
use uuid::Uuid;

use crate::app::{App, batches};
use crate::contract::SnapshotAction;
use crate::error::AppError;
use crate::instances::names::ensure_name_is_free;
use crate::ssh::guest_ssh::GuestSsh;

/// Maximum time that a guest goes without its identity while a snapshot is taken.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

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

/// Takes a snapshot while the guest lacks its identity, which only this computer's SSH login can remove.
async fn take_without_identity(
    app: &Arc<App>,
    context: &RequestContext,
    (host, instance): (Uuid, Uuid),
    id: Uuid,
    name: String,
) -> Result<Instance, AppError> {
    let client = app.hosts().client(host)?;
    let ssh = GuestSsh::for_instance(app, instance).await?;
    let stash = IdentityStash::create(ssh.command()).await?;

    let request = TakeSnapshot {
        name,
        without_identity: true,
        memory: false,
    };
    let take = app.call(host, async |agent| {
        agent.take_snapshot(context, instance, id, &request).await?;
        wait_until_taken(&agent, context, instance, id).await
    });
    let restore = async { stash.restore().await.map_err(AppError::from) };
    let discard = async {
        if let Err(error) = client.delete_snapshot(context, instance, id).await {
            tracing::warn!(%instance, snapshot = %id, %error, "cannot delete a snapshot that may contain the guest's keys");
        }
    };
    Box::pin(take_while_stashed(take, restore, discard)).await
}

/// Starts saving an instance as an image. A running one is saved from a snapshot, which its host deletes afterwards.
pub(crate) async fn save_image(
    app: &Arc<App>,
    context: &RequestContext,
    (host, instance): (Uuid, Uuid),
    image: String,
    request: DownloadImage,
    without_identity: bool,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let agent_error = |err| app.agent_error(host, err);
    if request.replace {
        app.check_agent(host, api::HostInfo::check_image_write)?;
    }

    let current = client.instance(context, instance).await.map_err(agent_error)?;
    if request.snapshot.is_some() || !pool_ops::snapshots::is_needed_for_image(&current) {
        let started = client.download_image(context, &image, &request).await;
        return started.map(drop).map_err(agent_error);
    }

    let checked = check_image_name(&client, context, &image, request.replace).await;
    checked.map_err(agent_error)?;
    let mut snapshot = pool_ops::snapshots::temporary(instance, &image);
    if without_identity && let Some(name) = snapshot.take_as.take() {
        take_without_identity(app, context, (host, instance), snapshot.id, name).await?;
    }

    let step = BatchStep {
        machine: app.agent_of_host(host)?,
        name: image.clone(),
        action: BatchAction::SaveImage {
            snapshot,
            image,
            request,
        },
    };
    batches::start_one(app, context, step).await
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
    match action {
        SnapshotAction::Take {
            name,
            generalize: false,
            memory,
        } => {
            let request = TakeSnapshot {
                name,
                without_identity: false,
                memory,
            };
            let requested = client
                .take_snapshot(context, instance, Uuid::now_v7(), &request)
                .await;
            requested.map_err(agent_error)
        }
        SnapshotAction::Take { name, .. } => {
            take_without_identity(app, context, (host, instance), Uuid::now_v7(), name).await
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
            ensure_name_is_free(app, host, None, &name)?;

            let id = Uuid::now_v7();
            app.recorder().track_request(id, context.request_id());
            let request = CloneInstance { id, name, start };
            let cloned = if let Some(snapshot) = snapshot {
                client.clone_instance(context, instance, snapshot, &request).await
            } else {
                let step = BatchStep {
                    machine: app.agent_of_host(host)?,
                    name: request.name.clone(),
                    action: BatchAction::Clone {
                        snapshot: pool_ops::snapshots::temporary(instance, &request.name),
                        request,
                    },
                };
                batches::run_one(app, context, step).await?;
                client.instance(context, id).await
            };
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
