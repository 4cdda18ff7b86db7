//! Gathers the hosts' state for the recovery report.

use std::collections::{BTreeMap, BTreeSet};

use api::client::RequestContext;
use api::{BackupStatus, Instance, PoolRecord};
pub use pool_ops::recovery::{ObservedHost, PoolModel};
use uuid::Uuid;

use crate::app::App;
use crate::clock;
use crate::contract::{BackupObstacle, ConnectionState, HostRecovery, PoolHost, PoolSnapshot};
use crate::error::AppError;

/// The pool record of the public recovery keys whose private halves someone has saved.
pub(crate) const SAVED_KEYS_RECORD: &str = "shared/checklist/recovery-keys";

/// Returns the recovery report for the pool's current state.
pub(crate) async fn report(app: &App, context: &RequestContext) -> Result<Vec<HostRecovery>, AppError> {
    report_on(app, observe(app, context).await).await
}

/// Returns the state of each host that has ever reported it.
pub(crate) async fn observe(app: &App, context: &RequestContext) -> Vec<ObservedHost> {
    let mut hosts = observed_hosts(app.pool().snapshot());
    futures::future::join_all(hosts.iter_mut().map(|host| query_copies(app, context, host))).await;
    hosts
}

pub(crate) async fn report_on(app: &App, hosts: Vec<ObservedHost>) -> Result<Vec<HostRecovery>, AppError> {
    let records = app.history().shared_records(SAVED_KEYS_RECORD).await?;
    let saved_keys: BTreeSet<String> = records.first().and_then(PoolRecord::parse).unwrap_or_default();

    let forecast = move || {
        let mut model = PoolModel::observe(&hosts);
        model.saved_keys = Some(saved_keys);
        model.forecast(clock::now())
    };
    Ok(tokio::task::spawn_blocking(forecast).await?)
}

/// Returns why instances of a host with this status get no backups that would outlive it.
pub(crate) fn backup_obstacles(app: &App, id: Uuid, status: &BackupStatus) -> BTreeMap<Uuid, BackupObstacle> {
    let host = app.pool().read(|view| {
        let own = view.instances_by_id().filter(|placed| placed.host == id);
        observed_host(
            view.host(id)?.clone(),
            own.map(|placed| placed.instance.clone()).collect(),
        )
    });
    let host = host.map(|host| ObservedHost {
        backups: Some(status.clone()),
        ..host
    });

    PoolModel::observe(host.as_slice())
        .forecast_instances(clock::now())
        .filter_map(|recovery| Some((recovery.instance, recovery.backup_obstacle?)))
        .collect()
}

/// Returns the hosts as the pool view has them: without their replicas and backups.
pub(crate) fn observed_hosts(snapshot: PoolSnapshot) -> Vec<ObservedHost> {
    let mut instances: BTreeMap<Uuid, Vec<Instance>> = BTreeMap::new();
    for placed in snapshot.instances {
        instances.entry(placed.host).or_default().push(placed.instance);
    }
    let hosts = snapshot.hosts.into_iter().filter_map(|host| {
        let instances = instances.remove(&host.id).unwrap_or_default();
        observed_host(host, instances)
    });
    hosts.collect()
}

/// Returns `None` for a host that has never reported its state.
fn observed_host(host: PoolHost, instances: Vec<Instance>) -> Option<ObservedHost> {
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
        refused_replicas: None,
    })
}

/// Adds the host's replicas and backups, which the pool view does not hold.
async fn query_copies(app: &App, context: &RequestContext, host: &mut ObservedHost) {
    let Ok(client) = app.hosts().client(host.id) else {
        return;
    };
    host.query_copies(&client, context).await;
}
