//! The recovery report: for each host, which instances would come back if it failed now, how soon, how much
//! data they would lose, and which change would close each gap.
//!
//! This module gathers the hosts' state. The prediction itself, [`forecast`], is pure.

mod backup_proof;
mod capacity;
mod cluster_health;
mod observed_host;
mod prediction;

use std::collections::BTreeMap;
use std::time::Duration;

use api::client::RequestContext;
use api::{BackupStatus, ErrorCode, Instance};
use tokio::time::timeout;
use uuid::Uuid;

pub use self::observed_host::ObservedHost;
pub use self::prediction::forecast;
use crate::app::App;
use crate::clock;
use crate::contract::{HostRecovery, PoolSnapshot};
use crate::error::AppError;

/// How long the report waits for a host's replicas and backups before it treats them as unknown.
const HOST_QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the recovery report for the pool's current state.
pub(crate) async fn report(app: &App, context: &RequestContext) -> Result<Vec<HostRecovery>, AppError> {
    let mut hosts = observed_hosts(app.pool().snapshot());
    futures::future::join_all(hosts.iter_mut().map(|host| query_copies(app, context, host))).await;
    Ok(tokio::task::spawn_blocking(move || forecast(&hosts, clock::now())).await?)
}

fn observed_hosts(snapshot: PoolSnapshot) -> Vec<ObservedHost> {
    let mut instances: BTreeMap<Uuid, Vec<Instance>> = BTreeMap::new();
    for placed in snapshot.instances {
        instances.entry(placed.host).or_default().push(placed.instance);
    }
    let hosts = snapshot.hosts.into_iter().filter_map(|host| {
        let instances = instances.remove(&host.id).unwrap_or_default();
        ObservedHost::from_pool_host(host, instances)
    });
    hosts.collect()
}

/// Adds the host's replicas and backups, which the pool view does not hold.
async fn query_copies(app: &App, context: &RequestContext, host: &mut ObservedHost) {
    let Ok(client) = app.hosts().client(host.id) else {
        return;
    };
    let (replicas, backups) = tokio::join!(
        timeout(HOST_QUERY_TIMEOUT, client.replicas(context)),
        timeout(HOST_QUERY_TIMEOUT, client.backups(context)),
    );
    host.replicas = replicas.ok().and_then(Result::ok);
    host.backups = match backups {
        Ok(Ok(status)) => Some(status),
        // An agent that predates backups has none.
        Ok(Err(error)) if error.to_api().code == ErrorCode::NoSuchEndpoint => Some(BackupStatus::default()),
        Ok(Err(_)) | Err(_) => None,
    };
}
