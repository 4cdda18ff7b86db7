//! Gathers what the [`PoolModel`] needs to preview a change to the pool: the removal or replacement of a host, a drain,
//! a shutdown, or another backup target.

use std::time::Duration;

use api::client::RequestContext;
use api::{ApiError, Architecture, ErrorCode, HostSnapshot, Mib, PoolChange, Presence, ProtectionPreview};
use futures::future::join_all;
use pool_ops::recovery::{ModelInstance, ObservedHost, PoolModel};
use uuid::Uuid;

use crate::backup::BackupManager;
use crate::cluster::mesh::ClusterNetwork;
use crate::replication::ReplicationManager;
use crate::sys::blocking::spawn_blocking_thread;

const PEER_TIMEOUT: Duration = Duration::from_secs(5);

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
    Ok(replicas.into_iter().map(|replica| replica.id).collect())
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
