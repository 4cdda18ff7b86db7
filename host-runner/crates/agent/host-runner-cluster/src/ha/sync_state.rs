//! Records in an instance's HA entry whether its synchronous replica is in sync.
//!
//! Each write is conditional on the entry's revision and on the epoch under which this host owns it. It
//! therefore either precedes this host's fencing or fails, and a failover always sees the final state.

use std::sync::Arc;

use planner::ha::Versioned;
use uuid::Uuid;

use super::HaManager;
use super::cluster_state::{HaInstance, epoch_key, instance_key, parse_cluster_state};
use super::quorum_heartbeat::HeartbeatStatus;
use crate::cluster::etcd::{EtcdClient, StoreError, StoreStatus, TxnCondition, TxnWrite};
use crate::replication::ReplicationError;
use crate::state::db::Mirror;

fn not_recorded(reason: impl Into<String>) -> ReplicationError {
    ReplicationError::SyncStateNotRecorded {
        reason: reason.into(),
    }
}

impl From<StoreError> for ReplicationError {
    fn from(error: StoreError) -> Self {
        not_recorded(error.to_api().message)
    }
}

impl HaManager {
    /// Records that `mirror` has every acknowledged write. Does nothing if the pool has no HA.
    pub(super) async fn put_in_sync(&self, id: Uuid, mirror: Mirror) -> Result<(), ReplicationError> {
        let ack = match &*self.heartbeat.borrow() {
            HeartbeatStatus::Acknowledged(ack) => ack.clone(),
            HeartbeatStatus::Disabled { .. } => return Ok(()),
            HeartbeatStatus::Connecting(_) | HeartbeatStatus::NoQuorum(_) => {
                return Err(not_recorded("no quorum"));
            }
        };

        if (ack.state.instances.get(&id)).is_some_and(|entry| entry.value.in_sync == Some(mirror.id)) {
            return Ok(());
        }

        // The entry must describe this mirror's replica, and a failover that is not settled yet must keep the
        // mirror that it has used.
        let is_current = |entry: &Versioned<HaInstance>| {
            entry.value.is_synchronous()
                && entry.value.replica_host == mirror.host
                && entry.value.failed_host.is_none()
        };
        let entry = read_entry(&ack.gateway, id).await?.filter(is_current);
        let entry = entry.ok_or_else(|| not_recorded("HA does not protect the instance yet"))?;
        self.write_in_sync(&ack.gateway, id, entry, Some(mirror.id)).await
    }

    /// Records that the replica is stale.
    pub(super) async fn put_stale(&self, id: Uuid) -> Result<(), ReplicationError> {
        // The mirror has ended because the guest was killed, and so still has every acknowledged write.
        if self.is_surrendered(id) {
            return Err(not_recorded("the instance is failing over"));
        }

        let gateway: Arc<EtcdClient> = match self.store.current_status() {
            StoreStatus::Enabled(gateway) => gateway,
            // Other hosts may not have learned yet that HA is disabled. This host's protection ends separately.
            StoreStatus::None | StoreStatus::Unknown(_) => return Err(not_recorded("no quorum")),
        };
        match read_entry(&gateway, id).await? {
            // Also rewrite an entry that says stale: the new revision voids an "in sync" that is still in transit.
            Some(entry) => self.write_in_sync(&gateway, id, entry, None).await,
            None => Ok(()),
        }
    }

    async fn write_in_sync(
        &self,
        gateway: &EtcdClient,
        id: Uuid,
        entry: Versioned<HaInstance>,
        in_sync: Option<Uuid>,
    ) -> Result<(), ReplicationError> {
        let owner = entry.value.owner;
        if owner.host != self.replication.host_id() {
            return Err(not_recorded("HA has assigned the instance to another host"));
        }

        // The epoch is the entry's, not the latest heartbeat's: a host that has been fenced since must fail
        // here.
        let (key, epoch_key, epoch) = (instance_key(id), epoch_key(owner.host), owner.epoch.to_string());
        let conditions = [
            TxnCondition::Unchanged(&key, entry.revision),
            TxnCondition::Equals(&epoch_key, &epoch),
        ];

        let value = serde_json::to_string(&HaInstance {
            in_sync,
            ..entry.value
        })
        .map_err(StoreError::from)?;
        let (is_written, _) = gateway
            .transact(&conditions, &[TxnWrite::Put(&key, value)])
            .await?;
        is_written
            .then_some(())
            .ok_or_else(|| not_recorded("the HA entry has changed, or this host was fenced"))
    }
}

async fn read_entry(
    gateway: &EtcdClient,
    id: Uuid,
) -> Result<Option<Versioned<HaInstance>>, ReplicationError> {
    let mut state = parse_cluster_state(&gateway.transact(&[], &[]).await?.1);
    if state.unparsable.contains(&id) {
        return Err(not_recorded("a newer agent wrote the HA entry"));
    }
    Ok(state.instances.remove(&id))
}
