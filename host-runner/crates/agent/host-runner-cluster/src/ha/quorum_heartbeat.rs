//! Host heartbeats, quorum detection and lease renewal.
//!
//! A heartbeat is an etcd write conditional on the host's epoch, so it succeeds only if the host has quorum
//! and has not been fenced. Each acknowledged heartbeat extends the leases of the host's HA-protected
//! instances.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use planner::ha::{
    FAST_HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL, HaOwner, HeartbeatTracker, fast_failover_delay,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::HaManager;
use super::cluster_state::{
    CLIENT_ONLY, ClusterState, HaInstance, RESET_KEY, delay_key, epoch_key, heartbeat_key, instance_key,
    parse_cluster_state,
};
use super::pace::{Pace, PaceWrite};
use crate::cluster::etcd::{EtcdClient, StoreError, StoreStatus, TxnCondition, TxnWrite};
use crate::compute::fencing::clock;
use crate::sys::periodic::BackgroundTask;

/// Delay before the next heartbeat after an error.
const HEARTBEAT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Delay between the steps towards an agent's first heartbeat, while the leases of its predecessor run out.
const STARTUP_DELAY: Duration = Duration::from_millis(200);

/// How long an exiting agent waits for its last heartbeat.
const LAST_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

/// Result of the latest heartbeat.
#[derive(Debug, Clone)]
pub enum HeartbeatStatus {
    /// HA is disabled: the pool has no cluster store.
    Disabled {
        /// Whether this host had lost quorum before HA was disabled.
        had_lost_quorum: bool,
    },
    /// The cluster store has not been reached yet. Holds the reason, if known.
    Connecting(Option<String>),
    /// The cluster store was reachable but no longer responds.
    NoQuorum(String),
    /// The cluster store accepted the heartbeat.
    Acknowledged(HeartbeatAck),
}

/// The cluster state at the time a heartbeat was accepted under this host's epoch.
#[derive(Debug, Clone)]
pub struct HeartbeatAck {
    /// Client for the cluster store.
    pub gateway: Arc<EtcdClient>,
    /// The contents of the cluster store.
    pub state: Arc<ClusterState>,
    /// The revision of the request for a new store, if there is one.
    pub reset_request: Option<i64>,
    /// The heartbeats observed so far.
    pub tracker: HeartbeatTracker,
    /// This host and its current epoch.
    pub local: HaOwner,
    /// Expiry of the leases that this heartbeat grants.
    pub lease_expiry: Duration,
    sent_at: Duration,
    /// When the response arrived.
    pub read_at: Duration,
}

impl HeartbeatAck {
    /// Returns whether this heartbeat renews the instance's lease.
    fn covers(&self, id: Uuid) -> bool {
        let owner = self.state.instances.get(&id).map(|entry| entry.value.owner);
        owner.is_none_or(|owner| owner == self.local) && !self.state.unparsable.contains(&id)
    }

    /// Returns whether another host owns an HA-protected instance.
    fn has_remote_instances(&self) -> bool {
        let mut entries = self.state.instances.values();
        entries.any(|entry| entry.value.owner.host != self.local.host)
    }

    /// Applies a conditional write, provided that this host's epoch is unchanged.
    async fn write_if(&self, condition: TxnCondition<'_>, write: TxnWrite<'_>) -> Result<bool, StoreError> {
        let (key, epoch) = (epoch_key(self.local.host), self.local.epoch.to_string());
        let conditions = [TxnCondition::Equals(&key, &epoch), condition];
        Ok(self.gateway.transact(&conditions, &[write]).await?.0)
    }

    /// Writes an instance's HA entry if it is still at `expected_revision`, or still absent if no revision is
    /// given. Returns whether it was written.
    pub async fn put_entry(
        &self,
        id: Uuid,
        expected_revision: Option<i64>,
        entry: &HaInstance,
    ) -> Result<bool, StoreError> {
        let key = instance_key(id);
        let condition = expected_revision.map_or(TxnCondition::Absent(&key), |revision| {
            TxnCondition::Unchanged(&key, revision)
        });
        let json = serde_json::to_string(entry)?;
        self.write_if(condition, TxnWrite::Put(&key, json)).await
    }

    /// Deletes an instance's HA entry if it is still at `expected_revision`. Returns whether it was deleted.
    pub async fn delete_entry(&self, id: Uuid, expected_revision: i64) -> Result<bool, StoreError> {
        let key = instance_key(id);
        self.write_if(
            TxnCondition::Unchanged(&key, expected_revision),
            TxnWrite::Delete(&key),
        )
        .await
    }
}

/// State carried from one heartbeat to the next.
#[derive(Debug, Default)]
struct HeartbeatSession {
    epoch: Option<u64>,
    epoch_revision: i64,
    pace: Pace,
    tracker: HeartbeatTracker,
    has_connected: bool,
    has_lost_quorum: bool,
}

impl HaManager {
    /// Sends heartbeats and renews leases until cancelled. Waits for nothing but the cluster store.
    pub fn run_heartbeat(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let _ended = self.heartbeats_ended.drop_guard_ref();
            let mut session = HeartbeatSession::default();
            loop {
                let delay = tokio::select! {
                    () = cancel.cancelled() => break,
                    delay = self.heartbeat_once(&mut session, self.is_fast()) => delay,
                };
                tokio::select! {
                    () = cancel.cancelled() => break,
                    () = tokio::time::sleep(delay) => {}
                    never = self.observe_between_heartbeats(&mut session.tracker) => match never {},
                }
            }

            if self.is_fast() {
                // A short lease may not outlast a restart of the agent.
                let _in_time =
                    tokio::time::timeout(LAST_HEARTBEAT_TIMEOUT, self.heartbeat_once(&mut session, false))
                        .await;
            }
        })
    }

    /// Takes the place of [`run_heartbeat`](Self::run_heartbeat) on an agent that cannot join a pool, whose exit would
    /// otherwise wait for a last heartbeat.
    pub fn skip_heartbeats(&self) {
        self.heartbeats_ended.cancel();
    }

    /// Releases the instances after the last heartbeat, whose long leases matter if the release fails.
    pub async fn release_instances_on_exit(&self) {
        self.heartbeats_ended.cancelled().await;
        self.release_instances().await;
    }

    fn is_fast(&self) -> bool {
        self.host_info.current().has_fast_failover()
    }

    fn heartbeat_interval(&self) -> Duration {
        if self.is_fast() {
            FAST_HEARTBEAT_INTERVAL
        } else {
            HEARTBEAT_INTERVAL
        }
    }

    /// Reads the other hosts' heartbeats halfway to this host's next one, if they have instances to fail over.
    ///
    /// The failover delay starts when a host's last heartbeat is observed. With one read per heartbeat, that
    /// could be a whole interval after the host had failed.
    async fn observe_between_heartbeats(&self, tracker: &mut HeartbeatTracker) -> Infallible {
        let latest = self.heartbeat.borrow().clone();
        match latest {
            HeartbeatStatus::Acknowledged(ack) if ack.has_remote_instances() => {
                observe_after(self.heartbeat_interval() / 2, &ack.gateway, tracker).await
            }
            _ => std::future::pending().await,
        }
    }

    /// Runs one heartbeat cycle and returns the delay until the next.
    async fn heartbeat_once(&self, session: &mut HeartbeatSession, is_fast: bool) -> Duration {
        if self.is_paused() || self.is_in_drill() {
            // Time in which this host has not looked must not count against the others.
            session.tracker = HeartbeatTracker::default();
            return HEARTBEAT_INTERVAL;
        }

        let gateway = match self.store.current_status() {
            StoreStatus::Enabled(gateway) => gateway,
            StoreStatus::None => {
                let had_lost_quorum = session.has_lost_quorum;
                *session = HeartbeatSession {
                    has_lost_quorum: had_lost_quorum,
                    ..HeartbeatSession::default()
                };
                self.heartbeat
                    .send_replace(HeartbeatStatus::Disabled { had_lost_quorum });
                return HEARTBEAT_INTERVAL;
            }
            StoreStatus::Unknown(problem) => {
                let delay = problem.as_ref().map_or(STARTUP_DELAY, |_| HEARTBEAT_INTERVAL);
                self.heartbeat.send_replace(HeartbeatStatus::Connecting(problem));
                return delay;
            }
        };

        match self.send_heartbeat(&gateway, session, is_fast).await {
            Ok(Some(ack)) => {
                // Measure from the send time, as the lease does, so that a slow response shortens the delay.
                let round_trip = ack.read_at.saturating_sub(ack.sent_at);
                let delay = session
                    .tracker
                    .next_read_delay(ack.read_at)
                    .min(self.heartbeat_interval())
                    .saturating_sub(round_trip);

                // The leases are renewed here, so that they never wait for the manager's task, which a
                // promotion can hold up.
                self.leases.renew(ack.lease_expiry, |id| ack.covers(id));
                (session.has_connected, session.has_lost_quorum) = (true, false);
                self.heartbeat.send_replace(HeartbeatStatus::Acknowledged(ack));
                delay
            }
            // This host has just learned its epoch.
            Ok(None) => STARTUP_DELAY,
            Err(error) => {
                let message = error.to_api().message;
                // Nothing is revoked: the leases just run out, and the guards act on them.
                session.has_lost_quorum = session.has_connected;
                self.heartbeat.send_replace(if session.has_connected {
                    HeartbeatStatus::NoQuorum(message)
                } else {
                    HeartbeatStatus::Connecting(Some(message))
                });
                HEARTBEAT_RETRY_DELAY
            }
        }
    }

    /// Sends a heartbeat. Returns no acknowledgement if this host's epoch was unknown or outdated; the next
    /// heartbeat uses the current one.
    async fn send_heartbeat(
        &self,
        gateway: &Arc<EtcdClient>,
        session: &mut HeartbeatSession,
        is_fast: bool,
    ) -> Result<Option<HeartbeatAck>, StoreError> {
        let host = self.replication.host_id();
        let (epoch_key, key, delay_key) = (epoch_key(host), heartbeat_key(host), delay_key(host));
        let value = if self.store.is_client_only() {
            CLIENT_ONLY
        } else {
            ""
        };
        let heartbeat = TxnWrite::Put(&key, value.to_owned());

        // The lease counts from before the request, and the others' failover delay from after they have seen
        // it. However slow the store is, the lease thus ends first.
        let sent_at = clock::now().ok_or(StoreError::NoClock)?;
        let (lease_expiry, pace_write) = session.pace.next(is_fast, sent_at);
        let (is_accepted, contents) = if let Some(epoch) = session.epoch.map(|epoch| epoch.to_string()) {
            let (mut conditions, mut writes) =
                (vec![TxnCondition::Equals(&epoch_key, &epoch)], vec![heartbeat]);
            match pace_write {
                PaceWrite::Nothing => {}
                PaceWrite::Retract => writes.push(TxnWrite::Put(&epoch_key, epoch.clone())),
                PaceWrite::Announce => {
                    let delay = fast_failover_delay(self.leases.has_watchdog());
                    conditions.push(TxnCondition::Unchanged(&epoch_key, session.epoch_revision));
                    writes.push(TxnWrite::Put(&delay_key, delay.as_secs().to_string()));
                }
            }
            tokio::select! {
                response = gateway.transact(&conditions, &writes) => response?,
                // If the etcd leader fails, its last heartbeat would otherwise be seen only after the election.
                never = observe_after(HEARTBEAT_RETRY_DELAY, gateway, &mut session.tracker) => match never {},
            }
        } else {
            // This only creates or reads the epoch. A lease takes a heartbeat that is conditional on it.
            let initial_epoch = TxnWrite::Put(&epoch_key, "1".to_owned());
            let joined = gateway
                .transact(&[TxnCondition::Absent(&epoch_key)], &[initial_epoch, heartbeat])
                .await?;
            (false, joined.1)
        };

        // The response has the store's contents even if the write was refused, which tells a fenced host its
        // new epoch.
        let read_at = clock::now().ok_or(StoreError::NoClock)?;
        let state = parse_cluster_state(&contents);
        session.tracker.observe(&state, read_at);
        let epoch = session.epoch.filter(|_| is_accepted);

        session.epoch = state.epochs.get(&host).copied();
        session.epoch_revision = contents.get(&epoch_key).map_or(0, |entry| entry.revision);
        if is_accepted {
            session.pace.acknowledge(pace_write);
        }

        Ok(epoch.map(|epoch| HeartbeatAck {
            gateway: Arc::clone(gateway),
            state: Arc::new(state),
            reset_request: contents.get(RESET_KEY).map(|entry| entry.revision),
            tracker: session.tracker.clone(),
            local: HaOwner { host, epoch },
            lease_expiry,
            sent_at,
            read_at,
        }))
    }
}

/// Reads the other hosts' heartbeats after `delay`, from one member's copy of the store. That needs neither a
/// leader nor a disk write.
async fn observe_after(delay: Duration, gateway: &EtcdClient, tracker: &mut HeartbeatTracker) -> Infallible {
    tokio::time::sleep(delay).await;
    if let Ok(contents) = gateway.read_stale().await
        && let Some(now) = clock::now()
    {
        tracker.observe_stale(&parse_cluster_state(&contents), now);
    }
    std::future::pending().await
}
