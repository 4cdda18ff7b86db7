//! Commands for the pool's incidents and for the history of instances.

use std::time::Duration;

use api::client::RequestContext;
use api::{Incident, InstanceHistory};
use futures::stream::{FuturesUnordered, StreamExt as _};
use uuid::Uuid;

use crate::app::App;
use crate::contract::{ConnectionState, PoolHost};
use crate::error::AppError;

/// Number of hosts that are asked for the incidents. Each has them all, but one may have just failed.
const SOURCES_MAX: usize = 3;
/// How long the others' responses wait for a host whose failure the app has not noticed yet.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);

/// Lists the pool's incidents, newest first.
pub(crate) async fn incidents(
    app: &App,
    context: &RequestContext,
    only_open: bool,
) -> Result<Vec<Incident>, AppError> {
    let mut sources: Vec<_> = app.pool().read(|view| {
        let connected = view
            .hosts()
            .filter(|host| matches!(host.connection, ConnectionState::Connected { .. }));
        connected.map(|host| (source_rank(host), host.id)).collect()
    });
    sources.sort_unstable();
    sources.truncate(SOURCES_MAX);
    let requests = sources.into_iter().map(|(_, host)| async move {
        let result = app.hosts().client(host)?.incidents(context, only_open).await;
        result.map_err(|err| app.agent_error(host, err))
    });
    let mut responses: FuturesUnordered<_> = requests.collect();
    let mut first = Ok(Vec::new());
    while let Some(response) = responses.next().await {
        first = response;
        if first.is_ok() {
            break;
        }
    }
    let mut copies = first?;
    while let Ok(Some(response)) = tokio::time::timeout(STRAGGLER_TIMEOUT, responses.next()).await {
        copies.extend(response.unwrap_or_default());
    }
    Ok(Incident::merge(copies))
}

/// Puts the HA leader first, which records the incidents, and then the other hosts of the cluster network.
fn source_rank(host: &PoolHost) -> u8 {
    match &host.info {
        Some(info)
            if info
                .failover
                .as_ref()
                .is_some_and(|ha| ha.decides == Some(info.id)) =>
        {
            0
        }
        Some(info) if info.links.is_some() => 1,
        _ => 2,
    }
}

/// Returns an instance's events and finished tasks. They are empty if its agent keeps none.
pub(crate) async fn instance_history(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
) -> Result<InstanceHistory, AppError> {
    let client = app.hosts().client(host)?;
    let result = client.instance_history(context, instance).await;
    result.map_err(|err| app.agent_error(host, err))
}
