//! Gathers the hosts' state for the recovery report.

use std::collections::BTreeMap;

use api::Instance;
use api::client::RequestContext;
pub use pool_ops::recovery::{ObservedHost, PoolModel, forecast};
use uuid::Uuid;

use crate::app::App;
use crate::clock;
use crate::contract::{ConnectionState, HostRecovery, PoolSnapshot};
use crate::error::AppError;

/// Returns the recovery report for the pool's current state.
pub(crate) async fn report(app: &App, context: &RequestContext) -> Result<Vec<HostRecovery>, AppError> {
    report_on(observe(app, context).await).await
}

/// Returns the state of each host that has ever reported it.
pub(crate) async fn observe(app: &App, context: &RequestContext) -> Vec<ObservedHost> {
    let mut hosts = observed_hosts(app.pool().snapshot());
    futures::future::join_all(hosts.iter_mut().map(|host| query_copies(app, context, host))).await;
    hosts
}

pub(crate) async fn report_on(hosts: Vec<ObservedHost>) -> Result<Vec<HostRecovery>, AppError> {
    Ok(tokio::task::spawn_blocking(move || forecast(&hosts, clock::now())).await?)
}

fn observed_hosts(snapshot: PoolSnapshot) -> Vec<ObservedHost> {
    let mut instances: BTreeMap<Uuid, Vec<Instance>> = BTreeMap::new();
    for placed in snapshot.instances {
        instances.entry(placed.host).or_default().push(placed.instance);
    }
    let hosts = snapshot.hosts.into_iter().filter_map(|host| {
        let instances = instances.remove(&host.id).unwrap_or_default();
        // A host that has never reported its state is left out.
        Some(ObservedHost {
            id: host.id,
            is_connected: matches!(host.connection, ConnectionState::Connected { .. }),
            clock_ahead_s: host.clock_ahead_s,
            info: host.info?,
            usage: host.usage?,
            images: host.images,
            on_demand_images: host.on_demand_images,
            instances,
            replicas: None,
            backups: None,
        })
    });
    hosts.collect()
}

/// Adds the host's replicas and backups, which the pool view does not hold.
async fn query_copies(app: &App, context: &RequestContext, host: &mut ObservedHost) {
    let Ok(client) = app.hosts().client(host.id) else {
        return;
    };
    host.query_copies(&client, context).await;
}
