//! Disk replication and instance migration (live and offline) between hosts.
//!
//! Both use the same transfer: the owner sends a disk's immutable layers over the cluster network, along with
//! an offer that names the checkpoint they form. The receiving host stores them as a replica, which a
//! migration, an HA failover or a restore later promotes to the instance.
//!
//! ```text
//! STATE/copies/ID/             replica of another host's instance, laid out like an instance directory
//!                 copy.json    its source host and checkpoint
//! ```
//!
//! Every takeover increments the instance's ownership epoch, and every offer, start and restore checks it:
//! see [`ownership`]. The source of a migration persists the handover before the destination acts, so either
//! agent can be killed at any point:
//!
//! | An agent exits | Recovery |
//! |---|---|
//! | during the disk transfer | the instance keeps running; data already sent is not resent |
//! | during a live migration | the guest keeps running on the source, and the migration restarts |
//! | after the shutdown for an offline migration | the remaining data is sent |
//! | after the source has persisted the handover | the source retries until the destination responds |
//! | after the destination has taken over | the source deletes its instance |

mod adoption;
mod alerts;
mod ceph_backup;
mod ceph_disks;
mod ceph_failover;
mod claims;
mod compatibility;
mod disk_move;
mod error;
mod firewall;
mod gc;
mod guest_socket;
mod ha_gap;
mod images;
mod jobs;
mod live_migration_destination;
mod live_migration_source;
mod manual_claim;
mod metadata_version;
mod migration;
mod migration_handover;
mod mirror;
mod ownership;
mod ownership_exchange;
mod pool_move;
mod promotion;
mod publisher;
pub mod registrar;
mod replica_host;
mod replica_layout;
mod replica_metadata;
mod replica_placement;
mod replica_slots;
mod replica_store;
mod shared_failover;
mod shared_replica;
mod shared_storage;
mod snapshot_memory;
mod start_check;
mod suspend_migration;
mod tasks;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use api::client::Client;
use api::{
    ApiError, ErrorCode, HaObstacle, Instance, InstancePresence, MissingFiles, PowerAction, Problem,
    ReplicaOffer, StopInstance,
};
use pool_ops::recovery::{ObservedHost, PoolModel};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::adoption::check_kind_of_host;
pub use self::error::ReplicationError;
pub use self::images::LocalFiles;
pub use self::promotion::{AssignedFailover, HaCoordinator};
pub use self::replica_layout::{ReplicaLayout, disks_with_file};
pub use self::replica_store::{BACKUP_METADATA_FILE, ReplicaStore};
pub use self::transfer::PinnedCheckpoint;

use self::alerts::{AlertContext, QUORUM_GRACE, find_problems};
use self::claims::ClaimTable;
use self::ha_gap::{HaGap, LastForecast};
use self::jobs::ReplicationStatus;
use self::mirror::{ActiveExports, ActiveMirrors};
use self::ownership::{OfferVerdict, evaluate_offer};
use self::pool_move::PoolMoves;
use self::publisher::Publications;
use self::replica_metadata::ReplicaMetadata;
use self::shared_failover::PeerStorages;

use crate::cluster::mesh::ClusterNetwork;
use crate::compute::error::InstanceError;
use crate::compute::manager::InstanceManager;
use crate::host::HostInfoCache;
use crate::hypervisor::qemu::MigrationDestination;
use crate::network::PoolNetwork;
use crate::state::db::{DiskDisposition, InstanceRecord};
use crate::state::manifest::InstanceManifest;
use crate::state::registry::InstanceRecords;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::sys::magic_wake::enable_wake_on_lan;
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::power::request_action;

const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// How long an offer waits for this host to retire its superseded instance.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay before retrying a request to an unreachable host.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// How long to wait for a displaced instance to be removed. Its guest has one minute to shut down.
const DISPLACEMENT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long after agent startup a migration waits for its destination to be discovered.
const DESTINATION_DISCOVERY_TIMEOUT: Duration = Duration::from_secs(180);
/// Consecutive polls that must find a reinstated instance in place before it counts as stable.
const REINSTATE_CONFIRMATIONS: u32 = 5;
/// Replicates and migrates this host's instances, and stores replicas for other hosts.
#[derive(Debug)]
pub struct ReplicationManager {
    mesh: Arc<ClusterNetwork>,
    instances: Arc<InstanceManager>,
    host_info: Arc<HostInfoCache>,
    network: Arc<PoolNetwork>,
    /// Replicas of other hosts' instances.
    pub replicas: ReplicaStore,
    /// QEMU processes waiting for an incoming live migration, by instance.
    incoming_migrations: Mutex<BTreeMap<Uuid, MigrationDestination>>,
    /// The mirrors of this host's synchronously replicated instances.
    mirrors: ActiveMirrors,
    /// The exports through which other hosts' mirrors write to their replicas.
    exports: ActiveExports,
    /// Instances for which a replication or migration task is running.
    busy_instances: Mutex<BTreeSet<Uuid>>,
    /// The latest known owner of each instance.
    pub claims: Arc<ClaimTable>,
    pool_moves: PoolMoves,
    peer_storages: Mutex<PeerStorages>,
    statuses: Mutex<BTreeMap<Uuid, ReplicationStatus>>,
    /// Snapshots that a backup is about to read. Dropping the backup's `Arc` releases the pin.
    pins: Mutex<Vec<Weak<Uuid>>>,
    ha: OnceLock<Weak<dyn HaCoordinator>>,
    problems: watch::Sender<Vec<Problem>>,
    wake: Notify,
    started_at: Instant,
}

impl ReplicationManager {
    /// Returns the cluster network over which replicas travel.
    pub fn cluster_network(&self) -> &ClusterNetwork {
        &self.mesh
    }

    /// Creates the manager. No background work starts until [`run`](Self::run) is called.
    pub fn new(
        mesh: &Arc<ClusterNetwork>,
        instances: &Arc<InstanceManager>,
        network: &Arc<PoolNetwork>,
        replicas: ReplicaStore,
    ) -> Self {
        Self {
            mesh: Arc::clone(mesh),
            instances: Arc::clone(instances),
            host_info: Arc::clone(&instances.admission.facts),
            network: Arc::clone(network),
            replicas,
            incoming_migrations: Mutex::default(),
            mirrors: ActiveMirrors::default(),
            exports: ActiveExports::default(),
            busy_instances: Mutex::default(),
            claims: Arc::new(ClaimTable::open(instances.files.agent_state_dir())),
            pool_moves: PoolMoves::open(instances.files.agent_state_dir()),
            peer_storages: Mutex::default(),
            statuses: Mutex::default(),
            pins: Mutex::default(),
            ha: OnceLock::new(),
            problems: watch::Sender::default(),
            wake: Notify::new(),
            started_at: Instant::now(),
        }
    }

    fn busy_instances(&self) -> MutexGuard<'_, BTreeSet<Uuid>> {
        self.busy_instances.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Subscribes to replication and HA health problems.
    pub fn problems(&self) -> watch::Receiver<Vec<Problem>> {
        self.problems.subscribe()
    }

    /// Returns this host's ID.
    pub fn host_id(&self) -> Uuid {
        self.host_info.current().id
    }

    /// Returns this host's instance manager.
    pub fn instances(&self) -> &Arc<InstanceManager> {
        &self.instances
    }

    /// Looks up an instance on this host.
    pub async fn instance(&self, id: Uuid) -> Option<Instance> {
        self.instances.get(id).await.ok()
    }

    /// Suspends this host.
    ///
    /// # Errors
    /// Fails if an instance should be running here, if this host is a voting member of the cluster store, if
    /// nothing could wake it, or if the suspend request fails.
    pub async fn suspend_if_idle(&self) -> Result<(), ApiError> {
        let first_running = |records: &InstanceRecords| {
            let mut running = records
                .values()
                .filter(|record| record.intent.wanted_running || record.is_shutdown_overdue());
            running.next().map(|record| record.spec.name.clone())
        };
        if let Some(name) = self.instances.registry.read(first_running).await {
            let message = format!("cannot suspend this host: {name} is running on it");
            return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "sleep"));
        }
        let store = self.host_info.cluster_config().ok().and_then(|pool| pool.store);
        if store.is_some_and(|store| store.machines.contains(&self.host_id())) {
            let message = "cannot suspend this host: it is a voting member of the cluster store";
            return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "sleep"));
        }
        if !enable_wake_on_lan().await {
            let message = "cannot suspend this host: none of its interfaces confirms Wake-on-LAN, so the pool could not \
                           wake it; check `Wake-on` with `sudo ethtool INTERFACE`";
            return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "sleep"));
        }
        request_action(PowerAction::Sleep)
            .await
            .map_err(|error| error.to_api())
    }

    /// Returns the cached host information and cluster configuration.
    pub fn host_info(&self) -> &Arc<HostInfoCache> {
        &self.host_info
    }

    /// Returns an API client for another host's agent.
    ///
    /// # Errors
    /// Fails if that host is not a peer on the cluster network.
    pub fn client(&self, host: Uuid) -> Result<Client, ReplicationError> {
        self.mesh.client(host).ok_or_else(|| ReplicationError::NotAPeer {
            host: self.host_name(host),
        })
    }

    /// Checks that `host` is a peer that can receive replicas and migrations.
    fn check_destination(&self, host: Uuid) -> Result<(), ReplicationError> {
        if host == self.host_id() {
            return Err(ReplicationError::SameHost);
        }
        self.client(host).map(drop)
    }

    /// Returns whether a peer on the cluster network reports the instance.
    pub fn is_on_other_host(&self, id: Uuid) -> bool {
        self.mesh.max_migration_count(id).is_some()
    }

    /// Returns whether the cluster configuration lists a host on the cluster network, reachable or not.
    pub fn is_configured_peer(&self, host: Uuid) -> bool {
        // An unreadable configuration is no evidence that the host has left.
        let pool = self.host_info.cluster_config();
        pool.map_or(true, |pool| {
            pool.member(host).is_some_and(|member| member.link.is_some())
        })
    }

    /// Returns a host's display name.
    pub fn host_name(&self, host: Uuid) -> String {
        let pool = self.host_info.cluster_config().ok();
        let name = pool.and_then(|pool| Some(pool.member(host)?.name.clone()));
        name.unwrap_or_else(|| "the other host".to_owned())
    }

    /// Reports whether this host owns the instance or stores a replica of it.
    pub async fn presence(&self, id: Uuid) -> InstancePresence {
        let record = self.instances.registry.get(id).await;
        let is_incoming = record.as_ref().is_some_and(InstanceRecord::is_incoming);
        let owned = record.filter(|record| record.intent.superseded_by.is_none() && !record.is_incoming());
        let has_replica = is_incoming || self.replicas.get(id).is_some();
        // If there is a replica, ignore the recycle bin: any entry there predates it.
        let deleted_epoch = || {
            Some(
                self.instances
                    .recycle_bin
                    .get(id)
                    .filter(|_| !has_replica)?
                    .epoch(),
            )
        };
        InstancePresence {
            moves: owned.map(|record| record.intent.epoch).or_else(deleted_epoch),
            has_copy: has_replica,
        }
    }

    /// Handles a replica offer and returns the files still missing. An empty list means the replica is
    /// stored.
    ///
    /// # Errors
    /// Fails if the sender no longer owns the instance, or if this host lacks the disk space or could not run
    /// it.
    pub async fn handle_offer(
        &self,
        id: Uuid,
        mut offer: ReplicaOffer,
    ) -> Result<MissingFiles, ReplicationError> {
        // An incoming live migration has the replica's directory, and must give it back first.
        self.abort_incoming(id).await?;

        let admission = &self.instances.admission;
        if let Some(image) = &offer.image
            && admission.images.has_version(&image.manifest)
        {
            offer.image = None;
        }
        let local_files = self.local_image_files().await?;
        self.store_offer(id, &offer, local_files).await
    }

    async fn store_offer(
        &self,
        id: Uuid,
        offer: &ReplicaOffer,
        local_files: LocalFiles,
    ) -> Result<MissingFiles, ReplicationError> {
        let version = ReplicaMetadata::new(offer.clone(), Vec::new())
            .data_version()
            .filter(|version| version.claim.instance == id);
        let version = version.ok_or_else(invalid_manifest)?;

        // An offer is news of its sender's claim. If this host has the instance under an earlier one, it now
        // yields.
        self.accept_claims(vec![version.claim]).await;

        loop {
            self.wait_until_retired(id).await;

            // The verdict holds only under the lock, which therefore lasts until the offer is stored.
            let lock = self.replicas.lock_replica(id).await;
            let stored = self.replicas.get(id).filter(ReplicaMetadata::holds_data);
            let stored_version = stored.as_ref().and_then(ReplicaMetadata::data_version);
            let verdict = evaluate_offer(&version, stored_version.as_ref(), self.claims.latest(id));
            if let OfferVerdict::StaleOwner(claim) = verdict {
                return Err(self.stale_owner_error(claim));
            }

            // Checked before the stored replica is touched, so that an offer which is refused anyway
            // displaces nothing.
            let offered = self.place_replica(id, offer.clone()).await?;
            adoption::check_can_run(&self.instances, &self.replicas, id, &offered).await?;

            match stored {
                // The replica leaves the store as a stopped instance, and the next round finds its place
                // empty.
                Some(stored) if verdict == OfferVerdict::Diverged => {
                    self.keep_as_instance(&stored, offer.from, lock).await?;
                    continue;
                }
                // The mirror's files stay behind, so its owner must stop counting on it before they go.
                Some(stored) if !stored.keeps_storages_in(&offered) => self.exports.stop(id).await?,
                _ => {}
            }
            return self.replicas.accept_offer(id, offered, local_files, lock).await;
        }
    }

    /// Waits briefly for this host to retire the instance, because a new owner replicates back immediately.
    async fn wait_until_retired(&self, id: Uuid) {
        let is_retiring = |record: InstanceRecord| {
            let is_superseded = self.claims.superseding(&record.claim(self.host_id())).is_some();
            record.intent.deleting || record.intent.superseded_by.is_some() || is_superseded
        };

        // The instance directory is released last.
        let dir = self.instances.files.state_dir(id);
        let deadline = Instant::now() + RETIRE_TIMEOUT;
        while Instant::now() < deadline
            && (self.instances.registry.get(id).await).map_or(dir.exists(), is_retiring)
        {
            tokio::time::sleep(RECONCILE_INTERVAL / 10).await;
        }
    }

    /// Drives replication, migration and ownership tracking until cancelled.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let reconcile = async {
                let mut publications = Publications::default();
                let mut had_quorum_at = Instant::now();
                let mut forecast = LastForecast::default();
                let mut schedule = Periodic::fixed_delay(RECONCILE_INTERVAL, &cancel);
                while schedule.next_pass_or(self.wake.notified()).await {
                    let clone_all = |records: &InstanceRecords| {
                        self.report_tasks(records);
                        records.values().cloned().collect::<Vec<_>>()
                    };
                    let records = self.instances.registry.read(clone_all).await;
                    self.supervise_mirrors(&records, &cancel);
                    self.reconcile_all(&records, &cancel).await;
                    self.publish(&records, &mut publications).await;
                    if self.has_quorum() || !self.is_ha_enabled() {
                        had_quorum_at = Instant::now();
                    }
                    self.update_ha_gaps(&records, &mut forecast).await;
                    self.update_problems(&records, had_quorum_at.elapsed());
                }
            };
            tokio::join!(
                cancel.run_until_cancelled(reconcile),
                self.sync_claims(&cancel),
                self.run_standby_upkeep(&cancel),
                Box::pin(self.run_pool_move_upkeep(&cancel))
            );

            self.mirrors.wait_until_ended().await;
        })
    }

    /// Publishes ownership claims, yields superseded instances, and spawns one task per instance with pending
    /// work.
    async fn reconcile_all(self: &Arc<Self>, records: &[InstanceRecord], cancel: &CancellationToken) {
        let this_host = self.host_id();
        let active = || {
            records
                .iter()
                .filter(|record| !record.intent.deleting && record.intent.superseded_by.is_none())
        };
        let owned = active().filter(|record| !record.is_incoming());

        let announced = self.mesh.ownership_claims();
        let remote = announced.iter().map(|claim| claim.instance);
        (self.claims).set_existing(records.iter().map(|record| record.id).chain(remote).collect());
        self.publish_claims(owned.map(|record| record.claim(this_host)).collect());
        self.claims.merge(announced);
        self.save_claims().await;

        // The claims are merged first, so that no work starts for an instance that is known to be superseded.
        for record in active() {
            // A handover determines its own outcome.
            let is_settled = !record.is_incoming() && !record.is_in_handover();
            if is_settled && self.claims.superseding(&record.claim(this_host)).is_some() {
                self.yield_if_superseded(record.id).await;
                continue;
            }

            let has_work = record.intent.replication.is_some()
                || record.intent.migration.is_some()
                || record.is_incoming()
                || self.must_check_ownership(record);
            // One task per instance, so that its replications and migrations never overlap.
            if !has_work || !self.busy_instances().insert(record.id) {
                continue;
            }

            let (busy, cancel) = (BusyMarker(Arc::clone(self), record.id), cancel.clone());
            tokio::spawn(async move {
                // The next agent resumes interrupted work.
                let _result = cancel
                    .run_until_cancelled(Box::pin(busy.0.reconcile_instance(busy.1)))
                    .await;
                drop(busy);
            });
        }
    }

    /// Yields the instance if a later claim supersedes this host's. Rereads the record, because a handover
    /// may have started and finished since the caller read it.
    async fn yield_if_superseded(&self, id: Uuid) {
        let record = self.instances.registry.get(id).await;
        let record = record.filter(|record| !record.is_in_handover());
        if let Some(claim) = record.and_then(|record| self.claims.superseding(&record.claim(self.host_id())))
        {
            self.yield_ownership(id, claim.host).await;
        }
    }

    async fn reconcile_instance(&self, id: Uuid) {
        let Some(record) = self.instances.registry.get(id).await else {
            return;
        };

        // In order of precedence. Until its ownership is confirmed, an instance may be outdated, and must not
        // be sent anywhere.
        if let Some(incoming) = record.intent.incoming_migration {
            if !incoming.is_committed {
                self.monitor_incoming(id, incoming).await;
            }
        } else if self.must_check_ownership(&record) {
            self.check_ownership(&record).await;
        } else if record.active_migration().is_some() {
            self.run_migration(id).await;
        } else if let Some(job) = record
            .intent
            .replication
            .as_ref()
            .filter(|_| !record.intent.deleting && !record.has_reserved_disks())
        {
            self.maintain_replica(&record, job).await;
        }
    }

    fn must_check_ownership(&self, record: &InstanceRecord) -> bool {
        record.needs_ownership_check(&self.replicas.boot_id) && !record.is_in_handover()
    }

    fn is_ha_enabled(&self) -> bool {
        let store = self.host_info.cluster_config().ok().and_then(|pool| pool.store);
        store.is_some_and(|store| !store.machines.is_empty())
    }

    /// Returns the instances whose replicas' hosts have said that they could not start them.
    pub fn refused_replicas(&self) -> BTreeSet<Uuid> {
        let statuses = self.statuses();
        let refused = statuses.iter().filter(|(_, status)| status.ha_obstacle.is_some());
        refused.map(|(id, _)| *id).collect()
    }

    /// Returns this host without its backups, as the input to a [`PoolModel`].
    pub async fn observe_host(&self) -> ObservedHost {
        let (instances, _) = self.instances.registry.snapshot().await;
        let info = api::HostInfo::clone(&self.host_info.current());
        ObservedHost::own(info, instances, self.refused_replicas())
    }

    async fn update_ha_gaps(&self, records: &[InstanceRecord], forecast: &mut LastForecast) {
        let mut jobs = records.iter().flat_map(|record| &record.intent.replication);
        if !jobs.any(|job| job.settings.failover) {
            self.statuses()
                .values_mut()
                .for_each(|status| status.ha_gap = None);
            return;
        }

        if forecast.update_inputs(self.host_info.current(), records, self.refused_replicas()) {
            let hosts = [self.observe_host().await];
            forecast.recoveries = PoolModel::observe(&hosts).forecast_instances(now()).collect();
        }

        let mut statuses = self.statuses();
        for recovery in &forecast.recoveries {
            if let Some(status) = statuses.get_mut(&recovery.instance) {
                status.ha_gap = HaGap::after(status.ha_gap.as_ref(), recovery, Instant::now());
            }
        }
    }

    fn update_problems(&self, records: &[InstanceRecord], without_quorum_for: Duration) {
        let pool_obstacle = if self.is_ha_enabled() {
            (without_quorum_for >= QUORUM_GRACE).then_some(HaObstacle::NoQuorum)
        } else {
            Some(HaObstacle::NotEnabled)
        };
        let replicated = records
            .iter()
            .filter(|record| record.intent.replication.is_some());
        let replicated: BTreeSet<Uuid> = replicated.map(|record| record.id).collect();
        let mut statuses = self.statuses();
        statuses.retain(|id, _| replicated.contains(id));
        for record in records.iter().filter(|record| replicated.contains(&record.id)) {
            let since = &mut statuses.entry(record.id).or_default().stalled_since;
            *since = record
                .is_sync_stalled()
                .then(|| since.unwrap_or_else(Instant::now));
        }
        let context = AlertContext {
            statuses: &statuses,
            pool_obstacle,
            host_name: &|host| self.host_name(host),
            now: (now(), Instant::now()),
        };
        let found = find_problems(records, &context);
        self.problems
            .send_if_modified(|current| std::mem::replace(current, found) != *current);
    }

    /// Frees an instance's ID for a restored backup. Its current disks become the stopped instance
    /// `orphan_id`. Does nothing if the instance does not exist.
    ///
    /// # Errors
    /// Fails if both do not fit on this host, or if the instance does not stop in time.
    pub async fn displace_for_restore(&self, id: Uuid, orphan_id: Uuid) -> Result<(), ReplicationError> {
        let Some(replaced) = self.instances.registry.get(id).await else {
            return Ok(());
        };

        // The backup must be complete, and fit, before the instance is touched.
        let metadata = self.replicas.get(id).ok_or(ReplicationError::NoReplica { id })?;
        adoption::check_can_replace(&self.instances, &self.replicas, id, &metadata).await?;

        // The inheritance is saved first, because the record that it comes from is about to go.
        let (store, metadata) = (
            self.replicas.clone(),
            adoption::inherit_from_replaced(metadata, &replaced)?,
        );
        let lock = self.replicas.lock_replica(id).await;
        spawn_blocking_thread(move || store.save(id, &metadata)).await??;
        drop(lock);

        let keep_as_orphan = |record: &mut InstanceRecord| {
            record.intent.disk_disposition = Some(Box::new(DiskDisposition::KeepAsOrphan(orphan_id)));
            record.clear_overdue_shutdown();
        };
        self.update_record(id, keep_as_orphan).await;
        self.yield_ownership(id, self.host_id()).await;

        // The instance directory is released last.
        let dir = self.instances.files.state_dir(id);
        let removed = async {
            loop {
                match self.instances.registry.get(id).await {
                    None if !dir.exists() => return Ok(()),
                    Some(record) if record.is_shutdown_overdue() => {
                        let message = format!(
                            "cannot replace {}: its guest did not shut down in time and is still on; shut it down from inside, or power it off, and restore it again",
                            record.spec.name
                        );
                        let error = ApiError::new(ErrorCode::ShutdownTimedOut, message);
                        return Err(ReplicationError::Refused(error));
                    }
                    _ => {}
                }
                tokio::time::sleep(RECONCILE_INTERVAL / 5).await;
            }
        };

        let removed = tokio::time::timeout(DISPLACEMENT_TIMEOUT, removed).await;
        removed.map_err(|_| ReplicationError::StopTimeout)?
    }

    /// Reverts [`displace_for_restore`](Self::displace_for_restore) after a failed restore, returning the
    /// instance to the manifest `original`.
    ///
    /// # Errors
    /// Fails if the instance is not back within `DISPLACEMENT_TIMEOUT`.
    pub async fn undo_displacement(
        &self,
        id: Uuid,
        orphan_id: Uuid,
        original: &InstanceManifest,
    ) -> Result<(), ReplicationError> {
        let registry = &self.instances.registry;
        let reinstated = async {
            // A removal already under way may still complete, so require several confirmations.
            let mut confirmations = 0;
            while confirmations < REINSTATE_CONFIRMATIONS {
                let read_state = |records: &InstanceRecords| {
                    let is_superseded = records
                        .get(&id)
                        .map(|record| record.intent.superseded_by.is_some());
                    (is_superseded, records.contains_key(&orphan_id))
                };
                match registry.read(read_state).await {
                    (Some(false), _) => confirmations += 1,
                    (Some(true), _) => {
                        confirmations = 0;
                        self.cancel_displacement(id, original).await;
                    }
                    (None, true) => {
                        confirmations = 0;
                        self.reinstate_orphan(orphan_id, original).await;
                    }
                    (None, false) => confirmations = 0,
                }
                tokio::time::sleep(RECONCILE_INTERVAL / 5).await;
            }
        };
        let reinstated = tokio::time::timeout(DISPLACEMENT_TIMEOUT, reinstated).await;
        self.network.request_reconcile();
        self.instances.reconciler.wake(id);
        reinstated.map_err(|_| ReplicationError::StopTimeout)
    }

    /// Cancels the displacement of an instance that has not been removed yet.
    async fn cancel_displacement(&self, id: Uuid, original: &InstanceManifest) {
        let original = original.clone().into_record();
        let revert = |record: &mut InstanceRecord| {
            (record.intent.superseded_by, record.intent.disk_disposition) = (None, None);
            if let Some(original) = original {
                record.intent.replication = original.intent.replication;
                if original.intent.wanted_running {
                    record.intent.power_on();
                }
            }
        };
        self.update_record(id, revert).await;
    }

    /// Turns the stopped instance `orphan_id` back into the instance its disks came from.
    async fn reinstate_orphan(&self, orphan_id: Uuid, original: &InstanceManifest) {
        let Ok(original) = serde_json::to_value(original) else {
            return;
        };
        let host = self.host_id();
        let reinstate = |record: &mut InstanceRecord| {
            record.intent.superseded_by = Some(host);
            record.intent.disk_disposition = Some(Box::new(DiskDisposition::RestoreOriginal(original)));
        };
        self.update_record(orphan_id, reinstate).await;
    }

    /// Yields the instance to its new owner `host`: disconnects the local guest from the network immediately
    /// and shuts it down. Its disks are preserved.
    pub async fn yield_ownership(&self, id: Uuid, host: Uuid) {
        tracing::warn!(instance = %id, %host, "instance was taken over; stopping it on this host");
        // One write, so that no crash leaves an instance that is superseded but should still run or
        // replicate.
        let supersede = |record: &mut InstanceRecord| {
            record.intent.superseded_by = Some(host);
            record.intent.wanted_running = false;
            // A graceful stop would resume a guest that was paused for the handover, with outdated caches.
            let shares_images = !self
                .instances
                .files
                .rbd_volumes(id, &record.spec.disks)
                .is_empty();
            record.intent.stop =
                if record.runtime.is_unreachable || (record.is_in_handover() && shares_images) {
                    StopInstance::force()
                } else {
                    StopInstance::graceful()
                };

            (record.intent.replication, record.intent.migration) = (None, None);
            record.intent.ha_protected = false;
            release_internal_snapshots(record, |_| false);
        };

        if let Err(error) = self.instances.registry.update(id, supersede).await {
            tracing::error!(instance = %id, %error, "cannot record the takeover; the instance now exists on two hosts");
        }

        self.network.request_reconcile();
        self.instances.reconciler.wake(id);
    }

    /// Updates an instance's record and wakes its reconciler. On a database error, logs it and delays the
    /// caller's retry.
    async fn update_record(&self, id: Uuid, change: impl FnOnce(&mut InstanceRecord)) {
        if let Err(error) = self.instances.registry.update(id, change).await {
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot update the instance database");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        self.instances.reconciler.wake(id);
    }
}

/// Removes an instance from the busy set when dropped.
struct BusyMarker(Arc<ReplicationManager>, Uuid);

impl Drop for BusyMarker {
    fn drop(&mut self) {
        self.0.busy_instances().remove(&self.1);
    }
}

/// Checks that the instance is not being deleted, superseded or migrated, and that no disk is being moved.
fn check_transferable(record: &InstanceRecord) -> Result<(), InstanceError> {
    if record.intent.deleting || record.intent.superseded_by.is_some() {
        return Err(crate::compute::manager::wrong_state(record, "copy"));
    }
    if record.active_migration().is_some() {
        return Err(InstanceError::Migrating);
    }
    crate::compute::manager::check_disks_not_reserved(record)?;
    (record.pending_spec().iter().chain([&record.spec]))
        .try_for_each(crate::compute::hardware_rules::check_not_tied_to_host)
}

/// Marks internal snapshots for deletion, except those for which `should_retain` returns true.
fn release_internal_snapshots(record: &mut InstanceRecord, should_retain: impl Fn(Uuid) -> bool) {
    for snapshot in &mut record.snapshots {
        snapshot.deleting |= snapshot.is_internal && !should_retain(snapshot.info.id);
    }
}

fn invalid_manifest() -> ReplicationError {
    ReplicationError::MalformedOffer {
        problem: "invalid instance manifest".to_owned(),
    }
}
