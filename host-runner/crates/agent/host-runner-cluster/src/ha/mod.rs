//! High availability (HA): restarts the instances of a failed host from their replicas, and never runs one
//! twice.
//!
//! Each host sends heartbeats to the cluster store (etcd), which accepts them only with quorum. HA-protected
//! instances run under a lease that expires soon after the last acknowledged heartbeat. Fencing enforces the
//! lease: a [guard](crate::compute::fencing::guard) process kills the guest on expiry, even if the agent is dead. The
//! [rules](planner::ha) determine when another host may start it.
//!
//! Two tasks share the work. The heartbeat task renews leases and waits only for the cluster store; the
//! manager task acts on each heartbeat's result.

mod cluster_state;
mod handover;
mod pace;
mod quorum_heartbeat;
mod storage_failure;
mod store_reset;
mod sync_state;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{
    ClusterConfig, ErrorCode, HaState, HaStatus, PoolMember, Problem, ReplicaLocation, ReplicationConfig,
    Timestamp,
};
use planner::ha::{
    FailoverDecision, HEARTBEAT_INTERVAL, HaAction, HaOwner, LocalHaState, Versioned, assess,
    assign_to_next_sharing, next_action,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::cluster_state::{HaInstance, epoch_key, heartbeat_key, instance_key, parse_cluster_state};
use self::quorum_heartbeat::{HeartbeatAck, HeartbeatStatus};
use self::store_reset::StoreReset;
use crate::cluster::etcd::{ClusterStore, StoreError, StoreStatus, TxnCondition, TxnWrite};
use crate::compute::fencing::{LeaseManager, clock};
use crate::compute::manager::InstanceManager;
use crate::host::HostInfoCache;
use crate::replication::{AssignedFailover, ReplicationManager};
use crate::state::db::{InstanceRecord, ReplicationJob};
use crate::state::registry::InstanceRecords;
use crate::sys::clock::now;
use crate::sys::fs::FileError;
use crate::sys::periodic::BackgroundTask;

/// How long HA stays paused on this host after its instances are released.
const RELEASE_PAUSE: Duration = Duration::from_secs(60);
/// With less of the lease left, an instance is protected after the next heartbeat. Its guard could otherwise kill it at once.
const FIRST_LEASE_MIN: Duration = Duration::from_secs(4);
/// How long a drill withholds heartbeats: well beyond the delay after which the other hosts fail over.
const DRILL_DURATION: Duration = Duration::from_secs(40);
/// Maximum writes, each with its condition, in one etcd transaction. Source: etcd.io, `--max-txn-ops`.
const TXN_WRITES_MAX: usize = 60;

/// This host's HA manager.
#[derive(Debug)]
pub struct HaManager {
    store: Arc<ClusterStore>,
    replication: Arc<ReplicationManager>,
    instances: Arc<InstanceManager>,
    host_info: Arc<HostInfoCache>,
    leases: Arc<LeaseManager>,
    /// The result of the latest heartbeat.
    heartbeat: watch::Sender<HeartbeatStatus>,
    /// Names of the unreachable hosts. Empty unless this host is the HA leader.
    unreachable_hosts: watch::Sender<Vec<String>>,
    /// Problems with the voting hosts.
    problems: watch::Sender<Vec<Problem>>,
    /// The time until which this host sends no heartbeats and protects no instances.
    paused_until: Mutex<Option<Duration>>,
    heartbeats_ended: CancellationToken,
    /// The time until which this host sends no heartbeats, as if it had lost its network.
    drill_until: Mutex<Option<Duration>>,
    store_reset: Mutex<StoreReset>,
    /// The instances whose guests this host has killed because their storage has failed, until another host owns them.
    /// Each has the revision of the HA entry that its handover replaces.
    surrendered: Mutex<BTreeMap<Uuid, i64>>,
    /// Serializes changes to the set of HA-protected instances.
    update_lock: tokio::sync::Mutex<()>,
}

type HaAssessment = planner::ha::HaAssessment<Timestamp>;

/// Start errors of the instances that failed over to this host.
type StartFailures = BTreeMap<Uuid, String>;

impl HaManager {
    /// Creates the manager without starting its tasks.
    pub fn new(
        store: &Arc<ClusterStore>,
        replication: &Arc<ReplicationManager>,
        leases: &Arc<LeaseManager>,
    ) -> Self {
        let instances = replication.instances();
        Self {
            store: Arc::clone(store),
            replication: Arc::clone(replication),
            instances: Arc::clone(instances),
            host_info: Arc::clone(&instances.admission.facts),
            leases: Arc::clone(leases),
            heartbeat: watch::Sender::new(HeartbeatStatus::Connecting(None)),
            unreachable_hosts: watch::Sender::default(),
            problems: watch::Sender::default(),
            paused_until: Mutex::default(),
            heartbeats_ended: CancellationToken::new(),
            drill_until: Mutex::default(),
            store_reset: Mutex::default(),
            surrendered: Mutex::default(),
            update_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Sets the voting members of the cluster store, enabling HA. An empty list disables HA.
    ///
    /// # Errors
    /// Fails if there are too few hosts, or one is not on the cluster network.
    pub fn set_voting_hosts(&self, hosts: Vec<Uuid>) -> Result<ClusterConfig, StoreError> {
        self.store.set_members(hosts)
    }

    pub fn store(&self) -> &ClusterStore {
        &self.store
    }

    /// Subscribes to the names of unreachable hosts. Only the HA leader reports them.
    pub fn unreachable_hosts(&self) -> watch::Receiver<Vec<String>> {
        self.unreachable_hosts.subscribe()
    }

    /// Returns the cluster store's content, the heartbeats observed in it and when it was read. `None` without
    /// quorum.
    pub fn latest_heartbeats(
        &self,
    ) -> Option<(
        cluster_state::ClusterState,
        planner::ha::HeartbeatTracker,
        Duration,
    )> {
        match &*self.heartbeat.borrow() {
            HeartbeatStatus::Acknowledged(ack) => {
                Some(((*ack.state).clone(), ack.tracker.clone(), ack.read_at))
            }
            _ => None,
        }
    }

    fn set_unreachable_hosts(&self, names: Vec<String>) {
        self.unreachable_hosts.send_if_modified(|current| {
            let has_changed = *current != names;
            *current = names;
            has_changed
        });
    }

    fn paused_until(&self) -> MutexGuard<'_, Option<Duration>> {
        self.paused_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_paused(&self) -> bool {
        let until = *self.paused_until();
        until.zip(clock::now()).is_some_and(|(until, now)| now < until)
    }

    /// Withholds this host's heartbeats for a while, so that its HA-protected instances are fenced and fail over.
    pub fn start_drill(&self) {
        tracing::warn!("withholding heartbeats for a failover drill");
        *self.drill_until.lock().unwrap_or_else(PoisonError::into_inner) =
            clock::now().map(|now| now + DRILL_DURATION);
    }

    fn is_in_drill(&self) -> bool {
        let until = *self.drill_until.lock().unwrap_or_else(PoisonError::into_inner);
        until.zip(clock::now()).is_some_and(|(until, now)| now < until)
    }

    /// Acts on each heartbeat result until cancelled.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut start_failures = StartFailures::new();
            let mut heartbeats = self.heartbeat.subscribe();
            loop {
                let latest = heartbeats.borrow_and_update().clone();
                tokio::select! {
                    () = cancel.cancelled() => return,
                    () = self.handle_heartbeat(&latest, &mut start_failures) => {}
                }
                tokio::select! {
                    () = cancel.cancelled() => return,
                    changed = heartbeats.changed() => if changed.is_err() { return },
                }
            }
        })
    }

    /// Runs one HA pass for the latest heartbeat result.
    async fn handle_heartbeat(&self, status: &HeartbeatStatus, start_failures: &mut StartFailures) {
        let _lock = self.update_lock.lock().await;

        // First, and whatever the status: a guest needs its guard most when this host has lost quorum.
        self.ensure_guards().await;
        let empty = HaAssessment::default();
        match status {
            HeartbeatStatus::Disabled { had_lost_quorum } => {
                self.drop_protection(*had_lost_quorum).await;
                self.host_info.set_ha_status(None);
            }
            HeartbeatStatus::Connecting(problem) => {
                // A problem with the local etcd, such as its version, is more informative than a connection
                // error.
                let problem = self.store.health().error.or_else(|| problem.clone());
                self.publish_status(HaState::Preparing, &empty, problem, start_failures);
            }
            HeartbeatStatus::NoQuorum(problem) => {
                self.publish_status(HaState::CutOff, &empty, Some(problem.clone()), start_failures);
            }
            HeartbeatStatus::Acknowledged(ack) => {
                if let Err(error) = self.reconcile(ack, start_failures).await {
                    let error = error.to_api();
                    tracing::warn!(%error, "cannot complete the HA pass; retrying after the next heartbeat");
                }
            }
        }
    }

    /// Ensures that every HA-protected guest has a guard process, with or without quorum.
    async fn ensure_guards(&self) {
        for record in self.protected_records().await {
            if let Some(pid) = record.runtime.pid {
                warn_on_fencing_error(self.leases.ensure_guard(record.id, pid).await);
            }
        }
    }

    async fn protected_records(&self) -> Vec<InstanceRecord> {
        let protected = |records: &InstanceRecords| {
            let protected = records.values().filter(|record| record.intent.ha_protected);
            protected.cloned().collect()
        };
        self.instances.registry.read(protected).await
    }

    /// Reconciles local instances with the cluster store, starts those assigned to this host, and applies
    /// failover decisions.
    async fn reconcile(
        &self,
        ack: &HeartbeatAck,
        start_failures: &mut StartFailures,
    ) -> Result<(), StoreError> {
        let pool = self.host_info.cluster_config()?;

        // A host that has left the cluster network would never learn of decisions about its instances.
        let peers: Vec<&PoolMember> = (pool.active_members())
            .filter(|member| member.link.is_some())
            .collect();
        let members: BTreeSet<Uuid> = peers.iter().map(|member| member.machine).collect();

        // A suspended host sends no heartbeats but has not failed. One that owns an HA instance must have
        // resumed since.
        let owns_instances = |host: Uuid| {
            let mut protected = ack.state.instances.values();
            protected.any(|protected| protected.value.owner.host == host)
        };
        let awake = peers
            .iter()
            .map(|member| (member.machine, member.asleep.is_some()));
        let awake = awake.filter(|(host, is_suspended)| !is_suspended || owns_instances(*host));
        let awake: BTreeSet<Uuid> = awake.map(|(host, _)| host).collect();

        // All decisions rest on one read of the store, as of its time. Each write to an entry is conditional
        // on that read, so a pass that has fallen behind cannot overwrite a later change.
        let assessment = assess(&ack.state, &ack.tracker, &awake, ack.local.host, ack.read_at);
        let is_reachable =
            |host: &Uuid| ack.state.heartbeats.contains_key(host) && !assessment.unreachable.contains(host);
        let reachable: Vec<Uuid> = members.iter().copied().filter(is_reachable).collect();

        self.surrender_instances_on_failed_storage(ack, &reachable)
            .await?;
        self.reconcile_local_instances(ack).await?;
        self.process_assigned_failovers(ack, &reachable, start_failures)
            .await?;
        for decision in &assessment.decisions {
            apply_decision(ack, decision).await?;
        }

        if assessment.leader == Some(ack.local.host) {
            prune_former_members(ack, &members).await?;
        }

        self.publish_assessment(&pool, &assessment, start_failures);
        self.advance_store_reset(ack, &assessment, &members, &pool)
            .await?;
        self.maintain_voters(ack, &assessment, &members, &pool).await
    }

    /// Determines and applies the HA action for each instance on this host.
    async fn reconcile_local_instances(&self, ack: &HeartbeatAck) -> Result<(), StoreError> {
        let awaits_new_store = self
            .store_reset()
            .suspends_protection(ack.reset_request, ack.read_at);
        let is_paused = awaits_new_store || self.is_paused();
        let clone_all =
            |records: &InstanceRecords| records.values().cloned().collect::<Vec<InstanceRecord>>();
        let records = self.instances.registry.read(clone_all).await;
        let is_protected = |id: &Uuid| {
            records
                .iter()
                .any(|record| record.id == *id && record.intent.ha_protected)
        };

        // A lease that is left over, for example from a crash between the steps of `Protect`, could end a
        // guest that HA does not protect.
        for id in self
            .leases
            .leased_instances()
            .into_iter()
            .filter(|id| !is_protected(id))
        {
            self.leases.remove(id).await;
        }

        // The source still owns an incoming instance, and a surrendered one must get no lease.
        let is_own = |record: &&InstanceRecord| !record.is_incoming() && !self.is_surrendered(record.id);
        for record in records.iter().filter(is_own) {
            let entry = ack.state.instances.get(&record.id);
            // The destination of a migration removes the entry at handover; the source must not add it again.
            let may_register = entry.is_some() || !record.is_in_cutover();
            let protection = desired_protection(record).filter(|_| !is_paused && may_register);
            let local = LocalHaState {
                wants_protection: protection.is_some(),
                is_protected: record.intent.ha_protected,
                may_be_running: record.may_be_running(),
                ownership_epoch: record.intent.epoch,
            };
            let action = next_action(local, entry.map(|entry| &entry.value), ack.local);
            self.apply_action(ack, record, protection, entry, action).await?;
        }

        // Unregister instances that were deleted here, so that no host restarts them.
        let local = (ack.state.instances.iter()).filter(|(_, entry)| {
            entry.value.owner.host == ack.local.host && entry.value.failed_host.is_none()
        });
        for (id, entry) in local {
            if !records.iter().any(|record| record.id == *id) {
                ack.delete_entry(*id, entry.revision).await?;
            }
        }
        Ok(())
    }

    async fn apply_action(
        &self,
        ack: &HeartbeatAck,
        record: &InstanceRecord,
        protection: Option<(&ReplicationJob, ReplicaLocation)>,
        entry: Option<&Versioned<HaInstance>>,
        action: HaAction,
    ) -> Result<(), StoreError> {
        let id = record.id;
        match action {
            HaAction::Idle => {}
            HaAction::Protect => {
                // Start the guard first: once the instance is registered, its guest must stop when the lease
                // expires.
                let has_time = clock::now().is_some_and(|now| now + FIRST_LEASE_MIN <= ack.lease_expiry);
                if let Some(pid) = record.runtime.pid.filter(|_| has_time) {
                    let guard_started = match self.leases.extend(id, ack.lease_expiry) {
                        Ok(()) => self.leases.ensure_guard(id, pid).await,
                        failure => failure,
                    };
                    match guard_started {
                        Ok(()) => self.set_protected(id, true).await,
                        failure => warn_on_fencing_error(failure),
                    }
                }
            }
            HaAction::Register | HaAction::Renew | HaAction::Reclaim => {
                if action == HaAction::Renew {
                    // The heartbeat task renews only the leases that exist. After a reboot, this grants the
                    // first.
                    warn_on_fencing_error(self.leases.extend(id, ack.lease_expiry));
                    self.sync_record_with_entry(record, entry).await;
                }

                let Some(protection) = protection else {
                    return Ok(());
                };
                let shared_hosts = self.replication.hosts_with_shared_replica(record);
                let desired = build_entry(record, protection, shared_hosts, ack.local, entry);

                if entry.map(|entry| &entry.value) != Some(&desired) {
                    let is_written = ack
                        .put_entry(id, entry.map(|entry| entry.revision), &desired)
                        .await?;
                    if is_written && action == HaAction::Reclaim {
                        // The heartbeat was already acknowledged under this epoch, and the next one may come
                        // too late.
                        warn_on_fencing_error(self.leases.extend(id, ack.lease_expiry));
                    }
                }
            }
            HaAction::Yield(host) => {
                // Until the instance has started on the new host, it may still be reassigned to this one.
                let has_started = entry.is_some_and(|entry| entry.value.failed_host.is_none());
                // A handover checks for itself whether the new owner has all writes.
                if has_started && record.intent.superseded_by.is_none() && !record.is_in_handover() {
                    self.replication.yield_ownership(id, host).await;
                }
            }
            HaAction::Unregister => {
                // The entry goes before the lease. In the other order, a failover could start a guest that
                // nothing fences here.
                if let Some(entry) = entry.filter(|entry| entry.value.failed_host.is_none())
                    && ack.delete_entry(id, entry.revision).await?
                {
                    self.set_protected(id, false).await;
                    self.leases.remove(id).await;
                }
            }
            HaAction::Unprotect => {
                self.set_protected(id, false).await;
                self.leases.remove(id).await;
            }
        }
        Ok(())
    }

    /// Marks the instance as registered, and adopts the ownership epoch and replica host from its HA entry.
    async fn sync_record_with_entry(&self, record: &InstanceRecord, entry: Option<&Versioned<HaInstance>>) {
        let ownership_epoch = entry.map_or(0, |entry| entry.value.ownership_epoch);
        let replica_host = entry.map(|entry| entry.value.replica_host);
        if record.intent.epoch < ownership_epoch
            || !record.runtime.is_ha_registered
            || record.runtime.ha_replica_host != replica_host
        {
            let update = |record: &mut InstanceRecord| {
                record.runtime.ha_replica_host = replica_host;
                record.runtime.is_ha_registered = true;
                record.intent.epoch = record.intent.epoch.max(ownership_epoch);
            };
            self.instances.registry.record_observed(record.id, update).await;
        }
    }

    /// Starts the instances that failover has assigned to this host, from their replicas.
    async fn process_assigned_failovers(
        &self,
        ack: &HeartbeatAck,
        reachable: &[Uuid],
        start_failures: &mut StartFailures,
    ) -> Result<(), StoreError> {
        // A failure is of interest until some host has started the instance.
        let is_pending = |entry: &Versioned<HaInstance>| entry.value.failed_host.is_some();
        start_failures.retain(|id, _| ack.state.instances.get(id).is_some_and(is_pending));

        for (id, entry) in &ack.state.instances {
            let (owner, Some(failed_host)) = (entry.value.owner, entry.value.failed_host) else {
                continue;
            };
            if owner.host != ack.local.host {
                continue;
            }

            // This host was fenced after the assignment. It must own the entry in its present epoch before it
            // acts on it.
            if owner != ack.local {
                let reclaimed = HaInstance {
                    owner: ack.local,
                    ..entry.value.clone()
                };
                ack.put_entry(*id, Some(entry.revision), &reclaimed).await?;
                continue;
            }

            // Once the promotion is done, clearing `failed_host` tells the failed host to yield. The instance
            // needs its replication job first, or the next pass would unregister it.
            let is_local =
                |record: &InstanceRecord| record.intent.superseded_by.is_none() && !record.is_incoming();
            if let Some(record) = self.instances.registry.get(*id).await.filter(is_local) {
                let others: Vec<Uuid> = (reachable.iter().copied())
                    .filter(|host| *host != ack.local.host)
                    .collect();
                if self
                    .resume_replication(&record, &entry.value, &others, failed_host)
                    .await
                {
                    let settled = HaInstance {
                        failed_host: None,
                        has_storage_failed: false,
                        in_sync: None,
                        ..entry.value.clone()
                    };
                    ack.put_entry(*id, Some(entry.revision), &settled).await?;
                }
                continue;
            }
            self.start_assigned_instance(ack, reachable, (*id, entry, failed_host), start_failures)
                .await?;
        }
        Ok(())
    }

    async fn start_assigned_instance(
        &self,
        ack: &HeartbeatAck,
        reachable: &[Uuid],
        (id, entry, failed_host): (Uuid, &Versioned<HaInstance>, Uuid),
        start_failures: &mut StartFailures,
    ) -> Result<(), StoreError> {
        // The promoted instance is HA-protected from the start, and cannot launch without a lease.
        warn_on_fencing_error(self.leases.extend(id, ack.lease_expiry));

        // The host failed before its next heartbeat was due.
        let down_for = ack
            .tracker
            .age(failed_host, ack.read_at)
            .saturating_sub(HEARTBEAT_INTERVAL);
        let failed_at_ms = now()
            .unix_ms()
            .saturating_sub(i64::try_from(down_for.as_millis()).unwrap_or_default());
        let failover = AssignedFailover {
            failed_host,
            failed_at: Timestamp::from_unix_ms(failed_at_ms).unwrap_or_else(now),
            epoch: entry.value.ownership_epoch,
            is_synchronous: entry.value.is_synchronous(),
            in_sync: entry.value.in_sync,
            has_storage_failed: entry.value.has_storage_failed,
        };

        tracing::warn!(instance = %id, name = entry.value.name, %failed_host, "host failed; starting the instance here from its replica");
        let Err(error) = self.replication.promote_for_failover(id, failover).await else {
            start_failures.remove(&id);
            return Ok(());
        };

        let error = error.to_api();
        tracing::warn!(instance = %id, %error, "cannot start the instance after failover");
        start_failures.insert(
            id,
            format!(
                "cannot start {} on this host: {}",
                entry.value.name, error.message
            ),
        );

        // A failed host that is back has all the data, unless its storage is what has failed.
        let is_back = reachable.contains(&failed_host) && !entry.value.has_storage_failed;
        let returned = (ack.state.epochs.get(&failed_host).filter(|_| is_back)).map(|epoch| HaInstance {
            owner: HaOwner {
                host: failed_host,
                epoch: *epoch,
            },
            failed_host: None,
            ..entry.value.clone()
        });
        if let Some(next) = returned.or_else(|| assign_to_next_sharing(&entry.value, &ack.state, reachable)) {
            ack.put_entry(id, Some(entry.revision), &next).await?;
        }
        Ok(())
    }

    /// Re-enables replication after a failover consumed the replica: to one of the `reachable` hosts, or else to
    /// the failed host when it returns. Returns whether replication is enabled.
    async fn resume_replication(
        &self,
        record: &InstanceRecord,
        entry: &HaInstance,
        reachable: &[Uuid],
        failed_host: Uuid,
    ) -> bool {
        if record.intent.replication.is_some() {
            return true;
        }
        let settings = ReplicationConfig {
            machine: failed_host,
            every_minutes: entry.every_minutes,
            failover: true,
        };
        let result = self
            .replication
            .resume_replication(record, reachable, settings)
            .await;
        if let Err(error) = &result {
            tracing::warn!(instance = %record.id, %error, "cannot re-enable replication after failover");
        }
        result.is_ok()
    }

    /// Publishes this host's view of the pool's HA status.
    fn publish_assessment(
        &self,
        pool: &ClusterConfig,
        assessment: &HaAssessment,
        start_failures: &StartFailures,
    ) {
        let is_leader = assessment.leader == Some(self.replication.host_id());
        let names = assessment.unreachable.iter().filter(|_| is_leader);
        let names = names.filter_map(|host| Some(pool.member(*host)?.name.clone()));
        self.set_unreachable_hosts(names.collect());
        let problem = if assessment.is_failover_suspended {
            Some(
                "most hosts are unreachable at the same time, which suggests a network failure; automatic failover is suspended"
                    .to_owned(),
            )
        } else {
            start_failures
                .values()
                .next()
                .cloned()
                .or_else(|| self.store.health().error)
        };
        self.publish_status(HaState::Ready, assessment, problem, start_failures);
    }

    fn publish_status(
        &self,
        state: HaState,
        assessment: &HaAssessment,
        problem: Option<String>,
        start_failures: &StartFailures,
    ) {
        let store = self.host_info.cluster_config().ok().and_then(|pool| pool.store);
        let hosts = store.map_or(Vec::new(), |store| store.machines);
        self.host_info
            .set_ha_status((!hosts.is_empty()).then(|| HaStatus {
                state,
                machines: hosts,
                voting: self.store.health().voting,
                decides: assessment.leader,
                silent: assessment.unreachable.clone(),
                trouble: problem,
                start_failures: start_failures.clone(),
            }));
    }

    async fn set_protected(&self, id: Uuid, is_protected: bool) {
        let update = |record: &mut InstanceRecord| {
            record.intent.ha_protected = is_protected;
            (record.runtime.is_ha_registered, record.runtime.ha_replica_host) = (false, None);
            let may_be_running = record.may_be_running();
            if let Some(launch) = record
                .launch
                .as_mut()
                .filter(|_| !is_protected && !may_be_running)
            {
                // The instance may have run on another host since, so require the ownership check, as after a
                // reboot.
                launch.boot_id.clear();
                record.runtime.is_ownership_confirmed = false;
            }
        };
        if let Err(error) = self.instances.registry.update(id, update).await {
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot update the instance database");
        }
        self.instances.reconciler.wake(id);
    }

    /// Removes HA protection after HA is disabled; running guests keep running. If this host had lost quorum,
    /// another may be about to start them, so their leases must expire first.
    async fn drop_protection(&self, had_lost_quorum: bool) {
        self.set_unreachable_hosts(Vec::new());
        self.set_problems(Vec::new());
        for record in self.protected_records().await {
            if !had_lost_quorum || !record.may_be_running() {
                self.set_protected(record.id, false).await;
                self.leases.remove(record.id).await;
            }
        }

        let protected = self.protected_records().await;
        let is_stale = |id: &Uuid| !protected.iter().any(|record| record.id == *id);
        for id in self.leases.leased_instances().into_iter().filter(is_stale) {
            self.leases.remove(id).await;
        }
    }

    /// Withdraws this host's instances from HA before it suspends, shuts down or leaves the cluster network,
    /// so that they are not failed over. Without quorum they stay protected.
    pub async fn release_instances(&self) {
        *self.paused_until() = clock::now().map(|now| now + RELEASE_PAUSE);
        let _lock = self.update_lock.lock().await;
        if let Err(error) = self.unregister_all().await {
            let error = error.to_api();
            if error.code != ErrorCode::LinkFailed {
                tracing::warn!(%error, "cannot release this host's instances from HA");
            }
        }
    }

    /// Returns the hosts that own an HA-protected instance, or none if the cluster store cannot be read.
    pub async fn protected_hosts(&self) -> Vec<Uuid> {
        let StoreStatus::Enabled(gateway) = self.store.current_status() else {
            return Vec::new();
        };
        let Ok((_, contents)) = gateway.transact(&[], &[]).await else {
            return Vec::new();
        };

        let instances = parse_cluster_state(&contents).instances;
        instances.values().map(|entry| entry.value.owner.host).collect()
    }

    async fn unregister_all(&self) -> Result<(), StoreError> {
        let StoreStatus::Enabled(gateway) = self.store.current_status() else {
            return Ok(());
        };
        let this_host = self.replication.host_id();
        let (_, contents) = gateway.transact(&[], &[]).await?;
        let state = parse_cluster_state(&contents);
        let owned = state
            .instances
            .iter()
            .filter(|(_, entry)| entry.value.owner.host == this_host);
        let owned: Vec<(String, i64)> = owned
            .map(|(id, entry)| (instance_key(*id), entry.revision))
            .collect();

        // Delete the heartbeat key, so that this host is not considered failed.
        gateway
            .transact(&[], &[TxnWrite::Delete(&heartbeat_key(this_host))])
            .await?;
        for batch in owned.chunks(TXN_WRITES_MAX) {
            let conditions: Vec<_> = batch
                .iter()
                .map(|(key, revision)| TxnCondition::Unchanged(key, *revision))
                .collect();
            let writes: Vec<_> = batch.iter().map(|(key, _)| TxnWrite::Delete(key)).collect();
            gateway.transact(&conditions, &writes).await?;
        }

        // A batch fails as a whole if one of its entries has changed. Only what a new read shows to be gone
        // loses its guard.
        let (_, contents) = gateway.transact(&[], &[]).await?;
        let state = parse_cluster_state(&contents);

        for record in self.protected_records().await {
            if !state.instances.contains_key(&record.id) && !state.unparsable.contains(&record.id) {
                self.set_protected(record.id, false).await;
                self.leases.remove(record.id).await;
            }
        }
        Ok(())
    }
}

async fn apply_decision(
    ack: &HeartbeatAck,
    decision: &FailoverDecision<Timestamp>,
) -> Result<(), StoreError> {
    match decision {
        FailoverDecision::Fence { host, epoch } => {
            tracing::warn!(%host, "host is unreachable; fencing it by incrementing its epoch");
            // Conditional, so that two hosts that decide at once fence it only once. Nothing is reassigned
            // until a later read shows the new epoch.
            let (key, epoch, next) = (epoch_key(*host), epoch.to_string(), epoch.saturating_add(1));
            let increment = TxnWrite::Put(&key, next.to_string());
            ack.gateway
                .transact(&[TxnCondition::Equals(&key, &epoch)], &[increment])
                .await?;
        }
        FailoverDecision::Reassign {
            instance,
            revision,
            next,
        } => {
            let new_owner = next.owner;
            let (key, epoch_key, epoch) = (
                instance_key(*instance),
                epoch_key(new_owner.host),
                new_owner.epoch.to_string(),
            );
            // The entry is unchanged only if the owner has not reclaimed it, and the epoch only if the new
            // owner has not been fenced itself.
            let conditions = [
                TxnCondition::Unchanged(&key, *revision),
                TxnCondition::Equals(&epoch_key, &epoch),
            ];
            let reassign = TxnWrite::Put(&key, serde_json::to_string(next)?);
            if ack.gateway.transact(&conditions, &[reassign]).await?.0 {
                tracing::warn!(%instance, name = next.name, to = %new_owner.host, "failing the instance over to another host");
            }
        }
    }
    Ok(())
}

/// Removes the heartbeats and HA entries of hosts that have left the pool. Those hosts manage their own
/// instances.
async fn prune_former_members(ack: &HeartbeatAck, members: &BTreeSet<Uuid>) -> Result<(), StoreError> {
    for host in ack.state.heartbeats.keys().filter(|host| !members.contains(host)) {
        ack.gateway
            .transact(&[], &[TxnWrite::Delete(&heartbeat_key(*host))])
            .await?;
    }
    let stale = (ack.state.instances.iter()).filter(|(_, entry)| !members.contains(&entry.value.owner.host));
    for (id, entry) in stale {
        ack.delete_entry(*id, entry.revision).await?;
    }
    Ok(())
}

/// Returns the replication job and failover replica of an instance that HA should currently protect.
fn desired_protection(record: &InstanceRecord) -> Option<(&ReplicationJob, ReplicaLocation)> {
    let intent = &record.intent;
    let job = intent.replication.as_ref().filter(|job| job.settings.failover)?;
    let migration = record.active_migration().filter(|_| record.is_in_cutover());
    // An offline migration stops an instance that should still be running.
    let should_run = migration.map_or(intent.wanted_running, |migration| {
        migration.keeps_ha && (intent.wanted_running || migration.start)
    });
    let is_owned = !intent.deleting && intent.superseded_by.is_none();
    Some((job, record.failover_replica()?)).filter(|_| should_run && is_owned)
}

/// Builds an instance's HA entry for the cluster store.
fn build_entry(
    record: &InstanceRecord,
    (job, replica): (&ReplicationJob, ReplicaLocation),
    shared_hosts: Vec<Uuid>,
    owner: HaOwner,
    entry: Option<&Versioned<HaInstance>>,
) -> HaInstance {
    let (ownership_epoch, failed_host) = entry.map_or((0, None), |entry| {
        (entry.value.ownership_epoch, entry.value.failed_host)
    });
    // Only the mirror's own task sets this. It is kept for as long as it describes that mirror.
    let mirror = (record.intent.mirror).filter(|mirror| mirror.host == replica.machine);
    let in_sync = entry.and_then(|entry| entry.value.in_sync);
    // Until a failover is settled, it also keeps the instance from returning to the failed host.
    let is_settled =
        entry.is_none_or(|entry| entry.value.failed_host.is_none() || entry.value.owner != owner);
    let in_sync = in_sync.filter(|id| !is_settled || mirror.is_some_and(|mirror| mirror.id == *id));
    HaInstance {
        name: record.spec.name.clone(),
        owner,
        replica_host: replica.machine,
        replicated_at: replica.taken_at,
        every_minutes: job.settings.every_minutes,
        in_sync,
        ownership_epoch: record.intent.epoch.max(ownership_epoch),
        failed_host: failed_host.filter(|_| entry.is_some_and(|entry| entry.value.owner == owner)),
        has_storage_failed: !is_settled && entry.is_some_and(|entry| entry.value.has_storage_failed),
        shared_hosts,
    }
}

fn warn_on_fencing_error(result: Result<(), FileError>) {
    if let Err(error) = result {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "cannot maintain a lease or its guard; an HA-protected guest may be fenced early"
        );
    }
}
