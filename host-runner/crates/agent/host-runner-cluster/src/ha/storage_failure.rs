//! Fails an instance over while its host is up, because the storage of one of its disks is dead.
//!
//! The owner does this itself: it kills the guest, and then assigns the instance to the replica's host. No lease has to
//! run out, so that host starts it at once.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};

use planner::ha::assign_to_replica;
use uuid::Uuid;

use super::HaManager;
use super::cluster_state::HaInstance;
use super::quorum_heartbeat::HeartbeatAck;
use crate::cluster::etcd::StoreError;
use crate::state::db::InstanceRecord;

impl HaManager {
    fn surrendered(&self) -> MutexGuard<'_, BTreeMap<Uuid, i64>> {
        self.surrendered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_surrendered(&self, id: Uuid) -> bool {
        self.surrendered().contains_key(&id)
    }

    /// Hands over each HA-protected instance that has lost a storage and has a good replica.
    pub(super) async fn surrender_instances_on_failed_storage(
        &self,
        ack: &HeartbeatAck,
        reachable: &[Uuid],
    ) -> Result<(), StoreError> {
        let successor_of = |id: Uuid| {
            let entry = ack.state.instances.get(&id)?;
            let is_settled_here = entry.value.owner == ack.local && entry.value.failed_host.is_none();

            let next = assign_to_replica(&entry.value, &ack.state, reachable).filter(|_| is_settled_here)?;
            let next = HaInstance {
                has_storage_failed: true,
                ..next
            };
            Some((entry.revision, next))
        };

        // The usual rules apply again once the entry shows whether the handover has taken effect, and no other is due.
        self.surrendered().retain(|id, revision| {
            let entry = ack.state.instances.get(id);
            let is_undecided =
                entry.is_some_and(|entry| entry.revision == *revision && entry.value.owner == ack.local);
            is_undecided || successor_of(*id).is_some()
        });

        for record in self.protected_records().await {
            let Some((revision, next)) = successor_of(record.id) else {
                continue;
            };
            if self.is_surrendered(record.id) || self.kill_if_storage_failed(&record, revision).await {
                self.surrendered().insert(record.id, revision);
                ack.put_entry(record.id, Some(revision), &next).await?;
            }
        }
        Ok(())
    }

    /// Returns whether the guest has been killed, and cannot start again.
    async fn kill_if_storage_failed(&self, record: &InstanceRecord, revision: i64) -> bool {
        // A guest with disk errors may still be of some use, so it is not ended for a replica that cannot start.
        let can_fail_over =
            record.active_migration().is_none() && !self.replication.refused_replicas().contains(&record.id);
        let Some(pid) = record.runtime.pid.filter(|_| can_fail_over) else {
            return false;
        };
        let Some(storage) = self.instances.find_failed_storage(record).await else {
            return false;
        };

        // Before the kill, which ends the mirror and would have its replica recorded as stale.
        self.surrendered().insert(record.id, revision);
        if let Err(error) = self.leases.revoke(record.id, pid) {
            tracing::warn!(instance = %record.id, %error, "cannot kill a guest whose storage has failed");
            self.surrendered().remove(&record.id);
            return false;
        }

        tracing::error!(instance = %record.id, storage, "the storage has failed; failing the instance over");
        true
    }
}
