//! The recycle bin: deleted instances that their hosts retain for a limited time.

use api::client::RequestContext;
use api::{BatchAction, BatchStep, BatchStepStatus};
use futures::future::join_all;
use uuid::Uuid;

use crate::app::App;
use crate::contract::{PurgeTarget, RecycleBinItem, RestoreTarget};
use crate::error::AppError;
use crate::instances::names::ensure_name_is_free;

/// Lists the restorable instances, most recently deleted first. Unreachable hosts are skipped.
pub(crate) async fn list(app: &App, context: &RequestContext) -> Vec<RecycleBinItem> {
    let hosts: Vec<Uuid> = (app.pool()).read(|view| view.hosts().map(|host| host.id).collect());
    let requests = hosts.into_iter().map(async |host| {
        let recycled = match app.hosts().client(host) {
            Ok(client) => client.deleted_instances(context).await.unwrap_or_else(|error| {
                tracing::info!(%host, %error, "cannot list the host's recycle bin");
                Vec::new()
            }),
            Err(_) => Vec::new(),
        };
        recycled
            .into_iter()
            .map(move |deleted| RecycleBinItem { host, deleted })
    });
    let mut entries: Vec<RecycleBinItem> = join_all(requests).await.into_iter().flatten().collect();
    entries.sort_by_key(|recycled| std::cmp::Reverse(recycled.deleted.deleted_at.unix_ms()));
    entries
}

/// Restores instances as one batch.
pub(crate) async fn restore(
    app: &App,
    context: &RequestContext,
    batch: Uuid,
    targets: Vec<RestoreTarget>,
) -> Result<Vec<BatchStepStatus>, AppError> {
    let running = app.batches().begin(batch)?;

    let step = |RestoreTarget {
                    host,
                    instance,
                    name,
                    start,
                }| {
        ensure_name_is_free(app, host, Some(instance), &name)?;

        app.recorder().track_request(instance, context.request_id());
        Ok(BatchStep {
            machine: app.agent_of_host(host)?,
            name: name.clone(),
            action: BatchAction::Restore {
                instance,
                name: Some(name),
                start,
            },
        })
    };
    let steps = targets.into_iter().map(step).collect();
    running.submit_each(app, context, steps).await
}

/// Removes instances for good, as one batch.
pub(crate) async fn purge(
    app: &App,
    context: &RequestContext,
    batch: Uuid,
    targets: Vec<PurgeTarget>,
) -> Result<Vec<BatchStepStatus>, AppError> {
    let running = app.batches().begin(batch)?;

    let step = |PurgeTarget { host, instance, name }| {
        Ok(BatchStep {
            machine: app.agent_of_host(host)?,
            name,
            action: BatchAction::Purge { instance },
        })
    };
    let steps = targets.into_iter().map(step).collect();
    running.submit_each(app, context, steps).await
}
