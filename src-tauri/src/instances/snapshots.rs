//! Snapshot commands: take, roll back, clone and delete.

use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::generalize::IdentityStash;
use api::{CloneInstance, Instance, TakeSnapshot};
use uuid::Uuid;

use crate::app::App;
use crate::contract::SnapshotAction;
use crate::error::AppError;
use crate::ssh::guest_ssh::GuestSsh;

/// Maximum time to wait for a snapshot to complete.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until the instance's latest snapshot has completed or failed.
async fn wait_for_snapshot(
    client: &Client,
    context: &RequestContext,
    instance: Instance,
) -> Result<Instance, ClientError> {
    let mut current = instance;
    let completion = async {
        while current
            .snapshots
            .last()
            .is_some_and(|last| last.consistency.is_none() && last.failure.is_none())
        {
            tokio::time::sleep(Duration::from_millis(200)).await;
            current = client.instance(context, current.id).await?;
        }
        Ok(current.clone())
    };
    match tokio::time::timeout(SNAPSHOT_TIMEOUT, completion).await {
        Ok(completion) => completion,
        // The UI follows any further progress through events.
        Err(_) => client.instance(context, current.id).await,
    }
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
    let take = async |name: String, without_identity: bool, memory: bool| {
        let request = TakeSnapshot {
            name,
            without_identity,
            memory,
        };
        client
            .take_snapshot(context, instance, Uuid::now_v7(), &request)
            .await
    };
    match action {
        SnapshotAction::Take {
            name,
            generalize: false,
            memory,
        } => take(name, false, memory).await.map_err(agent_error),
        SnapshotAction::Take { name, .. } => {
            let ssh = GuestSsh::for_instance(app, instance).await?;
            let stash = IdentityStash::create(ssh.command()).await?;
            let result = match take(name, true, false).await {
                Ok(pending) => wait_for_snapshot(&client, context, pending).await,
                Err(error) => Err(error),
            };
            stash.restore().await?;
            result.map_err(agent_error)
        }
        SnapshotAction::Revert {
            snapshot,
            save_current_as: safety_snapshot_name,
        } => {
            // The host processes the snapshot and the rollback in order.
            if let Some(name) = safety_snapshot_name {
                take(name, false, false).await.map_err(agent_error)?;
            }
            client
                .revert(context, instance, snapshot)
                .await
                .map_err(agent_error)
        }
        SnapshotAction::Clone { snapshot, name } => {
            let id = Uuid::now_v7();
            app.recorder().track_request(id, context.request_id());
            let request = CloneInstance {
                id,
                name,
                start: true,
            };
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
