//! Compares each instance's protection before and after a change to the pool: the removal or replacement of a host, a
//! drain, or another backup target.

mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::client::RequestContext;
use api::{
    ApiError, BackupJobStatus, BackupStatus, ErrorCode, HostSnapshot, PoolChange, Presence, ProtectionPreview,
};
use futures::future::join_all;
use pool_ops::inventory::deduplicate_instances;
use uuid::Uuid;

use self::model::{BackupPlan, ModelInstance, PoolModel};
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
    let mut model = Box::pin(observe(replication.cluster_network(), backups, snapshots)).await?;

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

async fn observe(
    network: &ClusterNetwork,
    backups: &BackupManager,
    snapshots: &[HostSnapshot],
) -> Result<PoolModel, ApiError> {
    let pool = network.host_info().cluster_config();
    let pool = pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    let responding: Vec<Uuid> = snapshots.iter().map(|snapshot| snapshot.host.id).collect();

    let (restore_points, mut statuses) = tokio::join!(
        backups.survey_restore_points(&responding),
        backup_statuses_of_peers(network, &responding)
    );
    let own_status = backups.status().await;
    let jobs = own_status.jobs.clone().unwrap_or_default();
    statuses.push((network.host_info().current().id, own_status));

    Ok(PoolModel {
        members: pool.active_members().map(|member| member.machine).collect(),
        responding,
        instances: instances(network, snapshots),
        jobs: jobs
            .into_iter()
            .map(|status| (status.job.id, job_plan(status, &statuses)))
            .chain(
                statuses
                    .iter()
                    .filter_map(|(host, status)| Some((*host, older_agent_plan(*host, status)?))),
            )
            .collect(),
        restore_points,
        copied_only_to_removed_host: BTreeSet::new(),
    })
}

/// Takes the instances from the register, and what a host reports itself in preference to that.
fn instances(network: &ClusterNetwork, snapshots: &[HostSnapshot]) -> BTreeMap<Uuid, ModelInstance> {
    let mut instances = BTreeMap::new();

    for entry in network.registered_instances() {
        let is_reported = snapshots.iter().any(|snapshot| snapshot.host.id == entry.host);
        if entry.presence != Presence::Deleted && !entry.is_disposable && !is_reported {
            let instance = ModelInstance {
                name: entry.name,
                group: entry.group,
                host: entry.host,
                replica_host: None,
            };
            instances.insert(entry.id, instance);
        }
    }

    let reported = snapshots.iter().flat_map(|snapshot| {
        snapshot
            .instances
            .iter()
            .map(|instance| (snapshot.host.id, instance))
    });
    for (host, instance) in deduplicate_instances(reported) {
        let spec = &instance.spec;
        let has_data = !spec.disks.is_empty() && !spec.placement.is_stateless_member();
        if has_data && !api::is_throwaway(instance.id) {
            let described = ModelInstance {
                name: spec.name.clone(),
                group: spec.placement.group.clone(),
                host,
                replica_host: instance.copy.as_ref().map(|copy| copy.machine),
            };
            instances.insert(instance.id, described);
        }
    }
    instances
}

async fn backup_statuses_of_peers(network: &ClusterNetwork, hosts: &[Uuid]) -> Vec<(Uuid, BackupStatus)> {
    let fetch = |host: Uuid| async move {
        let client = network.client(host)?.for_host(host);
        let context = RequestContext::generate();
        let status = tokio::time::timeout(PEER_TIMEOUT, client.backups(&context)).await;
        Some((host, status.ok()?.ok()?))
    };
    join_all(hosts.iter().copied().map(fetch))
        .await
        .into_iter()
        .flatten()
        .collect()
}

fn job_plan(status: BackupJobStatus, hosts: &[(Uuid, BackupStatus)]) -> BackupPlan {
    let is_failing = |other: &BackupJobStatus| other.job.id == status.job.id && other.problem.is_some();
    let failing = hosts
        .iter()
        .filter(|(_, backups)| backups.jobs.iter().flatten().any(is_failing));
    let failing_hosts = failing.map(|(host, _)| *host).collect();

    let spec = status.job.spec;
    BackupPlan {
        host: spec.host,
        selection: spec.selection,
        target: spec.target,
        offsite: status.offsite.map(|offsite| offsite.copy.target),
        is_paused: spec.is_paused,
        failing_hosts,
    }
}

/// Returns the job that the own settings of a 0.4.0 agent will become.
fn older_agent_plan(host: Uuid, status: &BackupStatus) -> Option<BackupPlan> {
    let config = status.settings_outside_jobs()?;
    Some(BackupPlan {
        host: Some(host),
        target: config.destination(),
        selection: config.only.clone(),
        offsite: None,
        is_paused: false,
        failing_hosts: BTreeSet::new(),
    })
}
