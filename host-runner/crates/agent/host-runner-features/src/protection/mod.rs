//! Gathers what the [`PoolModel`] needs: for this host's alerts, and to preview a change to the pool, such as the removal
//! or replacement of a host, a drain, a shutdown, or another backup target.

use std::time::Duration;

use api::client::RequestContext;
use api::{
    ApiError, Architecture, ErrorCode, HostSnapshot, Mib, PoolChange, Presence, Problem, ProtectionPreview,
};
use futures::future::join_all;
use pool_ops::recovery::{BackupObstacle, InstanceRecovery, ModelInstance, ObservedHost, PoolModel};
use uuid::Uuid;

use crate::backup::BackupManager;
use crate::cluster::mesh::ClusterNetwork;
use crate::replication::ReplicationManager;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;

const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the name of each of this host's instances, and what a failure would cost it. Asks no other host.
pub async fn assess_own_instances(
    replication: &ReplicationManager,
    backups: &BackupManager,
) -> Vec<(String, InstanceRecovery)> {
    let hosts = [ObservedHost {
        backups: Some(backups.status().await),
        ..replication.observe_host().await
    }];
    let mut model = PoolModel::observe(&hosts);

    // An agent that has just started lists no peers yet.
    let targets = model.jobs.values().filter_map(|job| job.target.machine);
    (model.members).extend(targets.filter(|host| replication.is_configured_peer(*host)));

    model
        .forecast_instances(now())
        .filter_map(|recovery| Some((model.instances.get(&recovery.instance)?.name.clone(), recovery)))
        .collect()
}

/// Returns the health problems of instances that backups should cover and do not, or that only they can bring back.
pub async fn coverage_problems(replication: &ReplicationManager, backups: &BackupManager) -> Vec<Problem> {
    let mut problems = Vec::new();

    // The other obstacles are the user's choice, or make the backups late.
    let mut assessed = assess_own_instances(replication, backups).await;
    assessed.retain(|(_, recovery)| recovery.backup_obstacle == Some(BackupObstacle::TargetUnusable));
    if !assessed.is_empty() {
        let instances = assessed.into_iter().map(|(name, _)| name).collect();
        problems.push(Problem::InstancesNotBackedUp { instances });
    }

    let instances = lost_instances_to_report(replication);
    if !instances.is_empty() {
        problems.push(Problem::InstancesLost { instances });
    }
    problems
}

fn lost_instances_to_report(replication: &ReplicationManager) -> Vec<String> {
    let network = replication.cluster_network();
    if !network.reports_for_pool() {
        return Vec::new();
    }

    let entries = network.registered_instances().into_iter();
    let lost = entries.filter(|entry| entry.presence == Presence::Lost);
    lost.map(|entry| entry.name).collect()
}

/// Previews a change. `snapshots` are those of the hosts that respond.
pub async fn preview(
    replication: &ReplicationManager,
    backups: &BackupManager,
    snapshots: &[HostSnapshot],
    change: &PoolChange,
) -> Result<ProtectionPreview, ApiError> {
    let network = replication.cluster_network();
    let pool = network.host_info().cluster_config();
    let pool = pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;

    let responding: Vec<Uuid> = snapshots.iter().map(|snapshot| snapshot.host.id).collect();
    let (restore_points, hosts) = tokio::join!(
        Box::pin(backups.survey_restore_points(&responding)),
        join_all(
            snapshots
                .iter()
                .map(|snapshot| observe(network, backups, snapshot))
        )
    );

    let mut model = PoolModel {
        members: pool.active_members().map(|member| member.machine).collect(),
        restore_points,
        ..PoolModel::observe(&hosts)
    };
    add_unreported_instances(&mut model, network);

    // An instance whose host does not respond reports no replica, and yet that may be all that is left of it.
    if let Some(host) = change.removed_host.filter(|host| model.responding.contains(host)) {
        for id in replicas_on(replication, host).await? {
            model.add_unreported_replica(id, host);
        }
        model.copied_only_to_removed_host =
            Box::pin(backups.instances_copied_only_to(host, &model.responding)).await;
    }
    Ok(model.preview(change))
}

/// Returns the IDs of the instances of which a host has a replica.
async fn replicas_on(replication: &ReplicationManager, host: Uuid) -> Result<Vec<Uuid>, ApiError> {
    let replicas = if host == replication.host_id() {
        let store = replication.replicas.clone();
        let listed = spawn_blocking_thread(move || store.list()).await;
        listed.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?
    } else {
        let client = replication.client(host).map_err(|error| error.to_api())?;
        client
            .for_host(host)
            .replicas(&RequestContext::generate())
            .await?
    };

    let stored = replicas.into_iter().filter(|replica| !replica.is_shared);
    Ok(stored.map(|replica| replica.id).collect())
}

/// Adds a host's backups to its snapshot.
async fn observe(network: &ClusterNetwork, backups: &BackupManager, snapshot: &HostSnapshot) -> ObservedHost {
    let mut host = ObservedHost::from(snapshot.clone());

    if host.id == network.host_info().current().id {
        host.backups = Some(backups.status().await);
    } else if let Some(client) = network.client(host.id) {
        let (client, context) = (client.for_host(host.id), RequestContext::generate());
        let status = tokio::time::timeout(PEER_TIMEOUT, client.backups(&context)).await;
        host.backups = status.ok().and_then(Result::ok);
    }
    host
}

/// Takes the instances of the hosts that do not respond from the register.
fn add_unreported_instances(model: &mut PoolModel<'_>, network: &ClusterNetwork) {
    for entry in network.registered_instances() {
        if entry.presence == Presence::Deleted
            || entry.is_disposable
            || model.responding.contains(&entry.host)
        {
            continue;
        }

        // Its size would matter only for a new replica, which its host cannot make.
        model.instances.entry(entry.id).or_insert(ModelInstance {
            name: entry.name,
            group: entry.group,
            host: entry.host,
            replica_host: None,
            architecture: Architecture::default(),
            memory: Mib::ZERO,
        });
    }
}
