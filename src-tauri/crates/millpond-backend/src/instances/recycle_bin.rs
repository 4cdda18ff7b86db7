//! The recycle bin: deleted instances that their hosts retain for a limited time.

use std::time::Duration;

use api::client::RequestContext;
use api::{Instance, RestoreInstance};
use futures::future::join_all;
use uuid::Uuid;

use crate::app::App;
use crate::contract::RecycleBinItem;
use crate::error::AppError;
use crate::instances::names::ensure_name_is_free;

const DELETE_TIMEOUT: Duration = Duration::from_secs(15);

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

/// Restores an instance in the stopped state.
pub(crate) async fn restore(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
    name: Option<String>,
) -> Result<Instance, AppError> {
    let client = app.hosts().client(host)?;
    // An immediate undo can arrive while the deletion is still in progress.
    wait_for_deletion(app, instance).await;

    // The host reports an instance that is not in its recycle bin.
    let deleted = client.deleted_instances(context).await.unwrap_or_default();
    let former = deleted.iter().find(|deleted| deleted.id == instance);
    if let Some(name) = name.as_ref().or(former.map(|former| &former.spec.name)) {
        ensure_name_is_free(app, host, Some(instance), name)?;
    }

    app.recorder().track_request(instance, context.request_id());
    let result = client.restore(context, instance, &RestoreInstance { name }).await;
    result.map_err(|err| app.agent_error(host, err))
}

/// Waits until the instance has left the pool view. A timeout is ignored, because the host reports the
/// problem on the next request.
async fn wait_for_deletion(app: &App, instance: Uuid) {
    let _ignored_timeout = tokio::time::timeout(DELETE_TIMEOUT, wait_until_absent(app, instance)).await;
}

async fn wait_until_absent(app: &App, instance: Uuid) {
    let mut events = app.pool().subscribe();
    while app.pool().read(|view| view.instance(instance).is_some()) {
        if events.next().await.is_none() {
            return;
        }
    }
}
