//! Requests to move a disk to another storage pool. They only record the move; the reconciler performs it.

use std::collections::{BTreeMap, BTreeSet};

use api::{HypervisorKind, HypervisorRequest, Instance, Mib, MoveDisk, TaskKind};
use uuid::Uuid;

use crate::compute::disk_move_error::DiskMoveError;
use crate::compute::manager::{InstanceError, InstanceManager, wrong_state};
use crate::state::db::{DiskMove, DiskMovePhase, InstanceRecord};
use crate::state::tasks::TaskKey;
use crate::storage::pools::StoragePools;
use crate::sys::blocking::spawn_blocking_thread;

/// The IDs of each replica host's storage pools, by host.
pub type ReplicaHostStorages = BTreeMap<Uuid, BTreeSet<Uuid>>;

impl InstanceManager {
    /// Requests a disk move. Succeeds if the disk is on the target or on its way there.
    pub async fn move_disk(
        &self,
        id: Uuid,
        request: MoveDisk,
        replica_hosts: &ReplicaHostStorages,
    ) -> Result<Instance, InstanceError> {
        let before = self.registry.get(id).await;
        let before = before.ok_or(InstanceError::NotFound { id })?;
        let no_such_disk = || DiskMoveError::NoSuchDisk { index: request.disk };
        let index = usize::try_from(request.disk).map_err(|_| no_such_disk())?;
        let target = request.storage.as_deref();
        let layers_mib = self.measure_layers_to_copy(&before, index, target).await?;
        let inputs = self.admission.inputs_for_record(&before).await?;
        self.update_intent(id, |current, records| {
            let disk = current.spec.disks.get(index).ok_or_else(no_such_disk)?;
            let is_on_its_way = (current.active_disk_move()).is_some_and(|active| {
                active.is_undecided() && (active.index, active.target.as_deref()) == (index, target)
            });
            if is_on_its_way || (disk.storage.as_deref() == target && !current.is_moving_disk()) {
                return Ok(None);
            }
            if !self.files.is_provisioned(id) {
                return Err(wrong_state(current, "move a disk of"));
            }
            check_disks_idle(current, "move a disk of")?;
            let disk_move = DiskMove {
                index,
                source: disk.storage.clone(),
                target: request.storage.clone(),
                reserved_mib: disk.size_mib.saturating_add(layers_mib),
                phase: DiskMovePhase::Waiting,
                error: None,
            };
            inputs.check_pools_available(&current.spec)?;
            inputs.check_space_on(target, disk_move.reserved_mib, records)?;
            let pools = self.files.storages();
            check_ceph_limits(current, &disk_move, request.delete_snapshots, pools)?;
            check_hidden_from_replicas(current, &disk_move, replica_hosts, pools)?;
            self.task_log
                .expect_start(TaskKey::for_id(TaskKind::DiskMove, id));
            let mut record = current.clone();
            record.intent.disk_move = Some(Box::new(disk_move));
            Ok(Some(record))
        })
        .await
    }

    /// Cancels an instance's disk move, if it has one. Fails once the guest is being switched to the target.
    pub async fn cancel_disk_move(&self, id: Uuid) -> Result<Instance, InstanceError> {
        self.update_intent(id, |current, _| {
            let mut record = current.clone();
            match record.intent.disk_move.as_deref_mut() {
                Some(disk_move) if disk_move.is_cancellable() => {
                    disk_move.abort(DiskMoveError::Cancelled.to_api());
                    Ok(Some(record))
                }
                Some(disk_move) if disk_move.error.is_none() => {
                    Err(wrong_state(current, "cancel the last step of a disk move of"))
                }
                _ => Ok(None),
            }
        })
        .await
    }

    /// Returns the space that the disk's immutable layers take on the target. A move to or from Ceph has none.
    async fn measure_layers_to_copy(
        &self,
        record: &InstanceRecord,
        index: usize,
        target: Option<&str>,
    ) -> Result<Mib, InstanceError> {
        let pools = self.files.storages();
        let disk = record.spec.disks.get(index).filter(|disk| {
            let mut storages = [disk.storage.as_deref(), target].into_iter().flatten();
            self.files.is_provisioned(record.id) && !storages.any(|name| pools.is_ceph(name))
        });
        let Some(disk) = disk else { return Ok(Mib::ZERO) };
        let (disk, snapshots) = (
            self.files.disk(record.id, index, disk)?,
            record.snapshot_layers_of(index),
        );
        // A disk that was just added does not exist yet.
        let measure = move || {
            if disk.exists() {
                disk.layer_bytes(&snapshots)
            } else {
                Ok(0)
            }
        };
        Ok(Mib::ceil_from_bytes(spawn_blocking_thread(measure).await??))
    }
}

/// Checks that no other operation has a claim on the instance's disks.
pub(super) fn check_disks_idle(record: &InstanceRecord, action: &'static str) -> Result<(), InstanceError> {
    let intent = &record.intent;
    if intent.deleting || intent.superseded_by.is_some() {
        return Err(wrong_state(record, action));
    }
    if record.is_restoring() {
        return Err(InstanceError::Restoring);
    }
    if let Some(previous) = &intent.disk_move {
        let storage = previous
            .leftover()
            .filter(|_| !record.is_moving_disk())
            .map(str::to_owned);
        let error = storage.map_or(DiskMoveError::InProgress, |storage| {
            DiskMoveError::CleanupPending { storage }
        });
        return Err(error.into());
    }
    if record.active_migration().is_some() || intent.incoming_migration.is_some() {
        return Err(InstanceError::Migrating);
    }
    if intent.disks_before.is_some() || intent.rollback_to.is_some() {
        return Err(wrong_state(
            record,
            "change the disks during a resize or rollback of",
        ));
    }
    Ok(())
}

/// Checks that the hypervisor can use a target on Ceph, and that no snapshot is lost without consent.
fn check_ceph_limits(
    record: &InstanceRecord,
    disk_move: &DiskMove,
    may_delete_snapshots: bool,
    pools: &StoragePools,
) -> Result<(), DiskMoveError> {
    let runs_as_microvm = (record.launch.as_ref())
        .is_some_and(|launch| !launch.ended && launch.hypervisor.kind == HypervisorKind::Microvm);
    let mut specs = record.pending_spec().into_iter().chain([record.spec.clone()]);
    let needs_microvm =
        runs_as_microvm || specs.any(|spec| spec.hypervisor_needed() == HypervisorRequest::Microvm);
    if needs_microvm
        && disk_move
            .target
            .as_deref()
            .is_some_and(|name| pools.is_ceph(name))
    {
        return Err(DiskMoveError::NeedsQemu);
    }
    let snapshots = record.snapshots.iter();
    let count = snapshots
        .filter(|snapshot| snapshot.is_user_snapshot() || (snapshot.is_pending() && !snapshot.is_internal))
        .count();
    if count > 0 && !may_delete_snapshots && disk_move.storages().any(|name| pools.is_ceph(name)) {
        return Err(DiskMoveError::HasSnapshots { count });
    }
    Ok(())
}

/// Checks that no host with a replica can reach either copy of the disk. After a failure of this host, it would
/// start the instance from whichever copy it finds, without knowing how far the move had come.
fn check_hidden_from_replicas(
    record: &InstanceRecord,
    disk_move: &DiskMove,
    replica_hosts: &ReplicaHostStorages,
    pools: &StoragePools,
) -> Result<(), DiskMoveError> {
    let mut involved = pools.list();
    involved.retain(|pool| disk_move.storages().any(|name| name == pool.name));
    for host in record.replica_hosts() {
        // A disk on Ceph has no replica other than the image itself.
        let shared = involved.iter().find(|pool| {
            // Of a host that is down, it is only known that it would lose this host's own disks with this host.
            let reported = replica_hosts.get(&host);
            pools.is_ceph(&pool.name) || reported.map_or(!pool.is_local, |ids| ids.contains(&pool.id))
        });
        if let Some(pool) = shared {
            let storage = pool.name.clone();
            return Err(DiskMoveError::SharedWithReplica { storage });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::{AddStorage, ReplicationConfig};

    use super::*;
    use crate::state::db::ReplicationJob;
    use crate::state::testing::record;

    #[tokio::test]
    async fn replicated_disk_moves_only_between_storages_that_the_replica_host_lacks() {
        let dir = tempfile::tempdir().unwrap();
        let pools = StoragePools::default();
        let path = dir.path().display().to_string();
        let name = pools.add(AddStorage { path, name: None }).await.unwrap();
        let disk_move = DiskMove {
            index: 0,
            source: None,
            target: Some(name),
            reserved_mib: Mib(64),
            phase: DiskMovePhase::Waiting,
            error: None,
        };
        let (mut record, host) = (record(512, 64), Uuid::now_v7());
        let is_allowed = |record: &InstanceRecord, hosts: &ReplicaHostStorages| {
            check_hidden_from_replicas(record, &disk_move, hosts, &pools).is_ok()
        };
        assert!(is_allowed(&record, &BTreeMap::new()));
        record.intent.replication = Some(ReplicationJob::new(ReplicationConfig {
            machine: host,
            every_minutes: 60,
            failover: true,
        }));
        let having = |storage| BTreeMap::from([(host, BTreeSet::from([storage]))]);
        assert!(is_allowed(&record, &having(Uuid::now_v7())));
        assert!(!is_allowed(&record, &having(pools.list()[0].id)));
        assert!(
            is_allowed(&record, &BTreeMap::new()),
            "the host is down, and the folder is local"
        );
    }
}
