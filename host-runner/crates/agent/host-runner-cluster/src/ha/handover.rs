//! HA's part in ownership changes that it does not initiate: releasing an instance for migration, and waiting
//! for fencing before a manual takeover.

use async_trait::async_trait;
use planner::ha::FAILOVER_DELAY;
use uuid::Uuid;

use super::HaManager;
use super::cluster_state::{instance_key, parse_cluster_state};
use super::quorum_heartbeat::HeartbeatStatus;
use crate::cluster::etcd::{StoreError, StoreStatus, TxnCondition, TxnWrite};
use crate::replication::{HaCoordinator, ReplicationError};
use crate::state::db::Mirror;

/// Attempts to delete an HA entry that the source is updating concurrently.
const RELEASE_ATTEMPTS: u32 = 3;

#[async_trait]
impl HaCoordinator for HaManager {
    async fn release_for_migration(&self, id: Uuid, source: Uuid) -> Result<(), ReplicationError> {
        let gateway = match self.store.current_status() {
            StoreStatus::None => return Ok(()),
            StoreStatus::Enabled(gateway) => gateway,
            StoreStatus::Unknown(problem) => {
                let reason = problem.unwrap_or_else(|| "the cluster store is starting".to_owned());
                return Err(ReplicationError::NoQuorum { reason });
            }
        };

        let no_quorum = |error: StoreError| ReplicationError::NoQuorum {
            reason: error.to_api().message,
        };
        let key = instance_key(id);
        for _ in 0..RELEASE_ATTEMPTS {
            let (_, contents) = gateway.transact(&[], &[]).await.map_err(no_quorum)?;
            let Some(entry) = parse_cluster_state(&contents).instances.remove(&id) else {
                return Ok(());
            };

            if entry.value.owner.host != source {
                // A failover won the race.
                break;
            }

            // A failover rewrites the entry, so either it or this deletion succeeds, and never both.
            let unchanged = [TxnCondition::Unchanged(&key, entry.revision)];
            if gateway
                .transact(&unchanged, &[TxnWrite::Delete(&key)])
                .await
                .map_err(no_quorum)?
                .0
            {
                return Ok(());
            }
        }

        Err(ReplicationError::HandoverWithdrawn)
    }

    async fn wait_until_fenced(&self, id: Uuid) -> Result<(), ReplicationError> {
        let mut heartbeats = self.heartbeat.subscribe();
        let mut first_heartbeat = None;
        loop {
            // Without quorum the lease state is unknown, so trust the caller.
            let HeartbeatStatus::Acknowledged(ack) = heartbeats.borrow_and_update().clone() else {
                return Ok(());
            };

            let this_host = ack.local.host;
            let entry = ack.state.instances.get(&id).map(|entry| &entry.value);
            let Some(entry) = entry.filter(|entry| entry.owner.host != this_host) else {
                return Ok(());
            };
            let owner = entry.owner.host;
            let heartbeat = ack
                .state
                .heartbeats
                .get(&owner)
                .map(|revision| (owner, *revision));
            // A heartbeat that differs from the first one seen means that the owner is up, or that the entry
            // has changed hands.
            if *first_heartbeat.get_or_insert(heartbeat) != heartbeat {
                let host = self.replication.host_name(owner);
                return Err(ReplicationError::OwnerAlive { host });
            }

            // The long delay covers the owner's lease with or without fast failover.
            if heartbeat.is_none() || ack.tracker.age(owner, ack.read_at) >= FAILOVER_DELAY {
                let is_up = |host| {
                    ack.state.heartbeats.contains_key(&host)
                        && ack.tracker.age(host, ack.read_at) < FAILOVER_DELAY
                };
                // HA is about to start the replica on another host, and a takeover here would make a second
                // guest.
                let will_fail_over =
                    heartbeat.is_some() && !entry.is_replica_stale() && is_up(entry.replica_host);
                if will_fail_over && entry.replica_host != this_host {
                    let host = self.replication.host_name(entry.replica_host);
                    return Err(ReplicationError::FailoverPending { host });
                }
                return Ok(());
            }

            if heartbeats.changed().await.is_err() {
                return Ok(());
            }
        }
    }

    async fn record_in_sync(&self, id: Uuid, mirror: Mirror) -> Result<(), ReplicationError> {
        self.put_in_sync(id, mirror).await
    }

    async fn record_stale(&self, id: Uuid) -> Result<(), ReplicationError> {
        self.put_stale(id).await
    }
}
