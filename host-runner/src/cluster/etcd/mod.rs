//! Cluster store: an etcd cluster on some of the pool's hosts, holding the state that needs a quorum.
//!
//! ```text
//! STATE/store/lock     locked by this host's etcd while it runs
//!            log      etcd's log
//!            N/       data and certificates for generation N of the store
//! ```
//!
//! Hosts authenticate with self-signed certificates, as in the cluster network; etcd trusts each one
//! individually.
//!
//! A permanently failed member is [replaced](members) by another host while the store stays available. A
//! member whose data is missing or corrupt rejoins and copies it from the others.

mod client;
mod error;
mod members;
mod server;
mod version;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{ClusterConfig, ClusterStoreConfig, PoolMember};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::client::{EtcdClient, StoreContents, TxnCondition, TxnWrite};
pub use self::error::StoreError;
pub use self::version::check_installed_etcd;

use self::client::EtcdMember;
use self::members::{next_change, removal_change, with_rejoined_member, with_replaced_member};
use self::server::{EtcdConfig, EtcdStatus};
use crate::cluster::mesh::{ClusterNetwork, EtcdCredentials};
use crate::host::HostInfoCache;
use crate::network::HostSubnet;
use crate::sys::periodic::Periodic;

/// Subdirectory of the state directory.
const STORE_DIR: &str = "store";
const RECONCILE_INTERVAL: Duration = Duration::from_secs(2);
/// Delay between members' restarts when the trusted certificates change. Restarting all of them together
/// would lose the quorum.
const RESTART_STAGGER: Duration = Duration::from_secs(15);
/// Consecutive exits of the local etcd, while the store is healthy, after which its data is considered
/// corrupt.
const EXITS_BEFORE_REJOIN: u32 = 3;
/// Further exits (about ten minutes) before rejoining again, if the data was not the cause.
const EXITS_BETWEEN_REJOINS: u32 = 300;

/// How long etcd keeps running after the store is disabled, so that every host receives that change first.
const DISABLE_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// This host's view of the cluster store.
#[derive(Debug, Clone)]
pub enum StoreStatus {
    /// Not checked yet, or blocked by the given error.
    Unknown(Option<String>),
    /// The pool has no cluster store.
    None,
    /// The store is configured, and this client connects to it.
    Enabled(Arc<EtcdClient>),
}

/// Manages this host's etcd member, if any, and its client for the cluster store.
#[derive(Debug)]
pub struct ClusterStore {
    dir: PathBuf,
    host_info: Arc<HostInfoCache>,
    cluster_network: Arc<ClusterNetwork>,
    status: Mutex<StoreStatus>,
    /// When the local etcd's arguments became outdated, or when it was last started.
    pending_since: Mutex<Option<Instant>>,
    last_error: Mutex<Option<String>>,
    /// When this host first found the store disabled.
    disabled_at: Mutex<Option<Instant>>,
    /// The last generation whose member list etcd has fully applied.
    applied_generation: AtomicU32,
    /// Consecutive exits of the local etcd while the store was healthy.
    exit_count: AtomicU32,
    /// Whether this host's etcd was found to be too old to be a member.
    is_too_old: AtomicBool,
    /// Whether this host's etcd was found to be at least the minimum version.
    is_supported: AtomicBool,
    wake: Notify,
}

impl ClusterStore {
    /// Creates the manager without starting etcd.
    pub fn new(state_dir: &Path, cluster_network: &Arc<ClusterNetwork>) -> Self {
        Self {
            dir: state_dir.join(STORE_DIR),
            host_info: Arc::clone(cluster_network.host_info()),
            cluster_network: Arc::clone(cluster_network),
            status: Mutex::new(StoreStatus::Unknown(None)),
            pending_since: Mutex::default(),
            last_error: Mutex::default(),
            disabled_at: Mutex::default(),
            applied_generation: AtomicU32::new(0),
            exit_count: AtomicU32::new(0),
            is_too_old: AtomicBool::new(false),
            is_supported: AtomicBool::new(false),
            wake: Notify::new(),
        }
    }

    fn lock_status(&self) -> MutexGuard<'_, StoreStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the status as of the last pass.
    pub fn current_status(&self) -> StoreStatus {
        self.lock_status().clone()
    }

    /// Sets the hosts that run etcd. An empty list disables the store.
    ///
    /// # Errors
    /// Fails unless there are 0, 3, 5 or 7 distinct hosts, all in the cluster network, or if the store
    /// already runs on other hosts.
    pub fn set_members(&self, hosts: Vec<Uuid>) -> Result<ClusterConfig, StoreError> {
        let pool = self.host_info.cluster_config()?;
        for host in &hosts {
            to_etcd_member(&pool, *host)?;
        }
        let count = hosts.iter().collect::<BTreeSet<_>>().len();
        if count != hosts.len() || !matches!(count, 0 | 3 | 5 | 7) {
            return Err(StoreError::InvalidMemberCount { count });
        }
        // Two stores could each have a quorum, causing split brain.
        let runs_on_other_hosts =
            |store: &ClusterStoreConfig| !store.machines.is_empty() && store.machines != hosts;
        if count > 0 && pool.store.as_ref().is_some_and(runs_on_other_hosts) {
            return Err(StoreError::AlreadyEnabled);
        }
        let pool = self.update_config(|before| {
            if before.machines == hosts {
                return before.clone();
            }
            ClusterStoreConfig {
                generation: before.generation.saturating_add(1),
                machines: hosts,
                ..ClusterStoreConfig::default()
            }
        })?;
        self.wake.notify_one();
        Ok(pool)
    }

    fn update_config(
        &self,
        change: impl FnOnce(&ClusterStoreConfig) -> ClusterStoreConfig,
    ) -> Result<ClusterConfig, StoreError> {
        let changed = self.host_info.update_cluster_config(|current| {
            let before = current.store.clone().unwrap_or_default();
            let store = change(&before);
            if store == before {
                return current.clone();
            }
            ClusterConfig {
                store: Some(store),
                ..current.clone()
            }
        });
        Ok(changed?)
    }

    /// Replaces a failed member with another host.
    ///
    /// # Errors
    /// Fails if the replacement has not joined the cluster network.
    pub fn replace_member(&self, failed: Uuid, replacement: Uuid) -> Result<(), StoreError> {
        to_etcd_member(&self.host_info.cluster_config()?, replacement)?;
        self.update_config(|before| with_replaced_member(before, failed, replacement))?;
        self.wake.notify_one();
        Ok(())
    }

    /// Brings etcd's member list in line with the configuration. Makes one change per call, because each
    /// needs a quorum.
    ///
    /// # Errors
    /// Fails if etcd is unreachable or not ready for the next change.
    pub async fn reconcile_members(&self) -> Result<(), StoreError> {
        let pool = self.host_info.cluster_config()?;
        let changed = pool.store.as_ref().filter(|store| store.since.is_some());
        let (Some(store), StoreStatus::Enabled(client)) = (changed, self.current_status()) else {
            return Ok(());
        };
        if self.applied_generation.load(Ordering::Relaxed) == store.generation {
            return Ok(());
        }
        let wanted: Result<Vec<EtcdMember>, StoreError> = (store.machines.iter())
            .map(|host| to_etcd_member(&pool, *host))
            .collect();
        if let Some(change) = next_change(&wanted?, &client.list_members().await?) {
            return client.change_members(&change).await;
        }
        self.applied_generation.store(store.generation, Ordering::Relaxed);
        Ok(())
    }

    /// Reconciles this host's etcd until `cancel` fires. The etcd process outlives the agent.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut schedule = Periodic::fixed_delay(RECONCILE_INTERVAL, &cancel);
        while schedule.next_pass_or(self.wake.notified()).await
            && let Some(result) = cancel.run_until_cancelled(self.reconcile()).await
        {
            let status = result.unwrap_or_else(|error| StoreStatus::Unknown(Some(error.to_api().message)));
            if let StoreStatus::Unknown(Some(reason)) = &status {
                tracing::debug!(reason, "cluster store is not available yet");
            }
            *self.lock_status() = status;
        }
    }

    fn disabled_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.disabled_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn reconcile(&self) -> Result<StoreStatus, StoreError> {
        let (local_host, pool) = (self.host_info.current().id, self.host_info.cluster_config()?);
        let wanted = pool.store.as_ref().filter(|store| !store.machines.is_empty());
        let Some(wanted) = wanted else {
            self.is_too_old.store(false, Ordering::Relaxed);
            self.is_supported.store(false, Ordering::Relaxed);
            *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = None;
            let disabled_at = *self.disabled_at().get_or_insert_with(Instant::now);
            // A host that has not received the change yet would lose its quorum and fence its instances.
            let is_in_grace_period =
                pool.active_members().count() > 1 && disabled_at.elapsed() < DISABLE_GRACE_PERIOD;
            if !is_in_grace_period {
                server::remove(&self.dir).await?;
            }
            return Ok(StoreStatus::None);
        };
        *self.disabled_at() = None;
        let host_name = pool
            .member(local_host)
            .map_or_else(String::new, |member| member.name.clone());
        let credentials = (self.cluster_network.etcd_credentials()).ok_or_else(|| StoreError::NotJoined {
            host: host_name.clone(),
        })?;
        // Skip members that have left the pool; the rest may still form a quorum.
        let resolved = wanted
            .machines
            .iter()
            .filter_map(|host| to_etcd_member(&pool, *host).ok());
        let etcd_members: Vec<EtcdMember> = resolved.collect();
        let all_resolved = etcd_members.len() == wanted.machines.len();
        if !wanted.machines.contains(&local_host) {
            *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = None;
            server::remove(&self.dir).await?;
        } else if all_resolved {
            // A local failure is only recorded, because the other members may still respond.
            let local_result = async {
                self.require_supported_etcd(&host_name).await?;
                let is_new = wanted.joined.contains(&local_host)
                    && !server::has_data(&self.dir, wanted.initial_generation());
                let initial_cluster = if is_new {
                    self.initial_cluster(&credentials, &etcd_members).await?
                } else {
                    Vec::new()
                };
                let config = EtcdConfig {
                    generation: wanted.initial_generation(),
                    pool_id: pool.id.to_string(),
                    credentials: &credentials,
                    members: &etcd_members,
                    initial_cluster,
                    trusted_certificates: pool.active_members().filter_map(decode_certificate).collect(),
                };
                self.ensure_running(&config).await
            };
            *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = match local_result.await {
                Ok(problem) => problem,
                Err(error) => Some(error.to_api().message),
            };
        }
        self.status_with_client(&credentials, etcd_members)
    }

    /// Installs etcd and rejects an unsupported version before this host bootstraps or joins the store.
    async fn require_supported_etcd(&self, host: &str) -> Result<(), StoreError> {
        if self.is_supported.load(Ordering::Relaxed) {
            return Ok(());
        }
        server::install().await?;
        let checked = check_installed_etcd(host).await;
        self.is_supported.store(checked.is_ok(), Ordering::Relaxed);
        self.is_too_old.store(checked.is_err(), Ordering::Relaxed);
        checked
    }

    /// Returns the initial cluster for joining the existing store. Fails until the other members have added
    /// this host.
    async fn initial_cluster(
        &self,
        credentials: &EtcdCredentials,
        etcd_members: &[EtcdMember],
    ) -> Result<Vec<String>, StoreError> {
        let client = EtcdClient::new(credentials, etcd_members.to_vec())?;
        let versions = version::installed().await.zip(client.cluster_version().await?);
        let outdated = versions.filter(|(local, cluster)| local < cluster);
        self.is_too_old.store(outdated.is_some(), Ordering::Relaxed);
        if let Some((local, cluster)) = outdated {
            return Err(StoreError::OlderThanCluster { local, cluster });
        }
        let members = client.list_members().await?;
        let local = etcd_members
            .iter()
            .find(|etcd_member| etcd_member.address == credentials.address);
        local
            .and_then(|local| members::initial_cluster(local, &members))
            .ok_or(StoreError::NotAdded)
    }

    /// Returns whether this host's etcd is too old to be a member, so that the host can only be a client.
    pub fn is_client_only(&self) -> bool {
        self.is_too_old.load(Ordering::Relaxed)
    }

    /// Leaves and rejoins the store if the local etcd keeps exiting. Returns whether this host has left.
    ///
    /// The local data is deleted only after a quorum has agreed, and that quorum holds everything this member
    /// had.
    async fn rejoin(&self, config: &EtcdConfig<'_>) -> Result<bool, StoreError> {
        let local =
            (config.members.iter()).find(|etcd_member| etcd_member.address == config.credentials.address);
        let (Some(local), StoreStatus::Enabled(client)) = (local, self.current_status()) else {
            return Ok(false);
        };
        if client.transact(&[], &[]).await.is_err() {
            return Ok(false);
        }
        let exit_count = self.exit_count.load(Ordering::Relaxed).wrapping_add(1);
        let is_due = exit_count % EXITS_BETWEEN_REJOINS == EXITS_BEFORE_REJOIN;
        if is_due {
            tracing::warn!(
                output = server::log_tail(&self.dir),
                "etcd keeps exiting; rejoining the cluster store to copy its data from the other members"
            );
            if let Some(change) = removal_change(local, &client.list_members().await?) {
                client.change_members(&change).await?;
            }
            self.update_config(|before| with_rejoined_member(before, self.host_info.current().id))?;
            server::remove(&self.dir).await?;
        }
        self.exit_count.store(exit_count, Ordering::Relaxed);
        Ok(is_due)
    }

    /// Returns the current problem with this host's etcd, if any.
    pub fn last_error(&self) -> Option<String> {
        self.last_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Starts or restarts the local etcd as needed. Returns a description of the problem if it has exited.
    async fn ensure_running(&self, config: &EtcdConfig<'_>) -> Result<Option<String>, StoreError> {
        match server::status(&self.dir, config) {
            EtcdStatus::UpToDate => {
                *self.pending_since() = None;
                self.exit_count.store(0, Ordering::Relaxed);
                return Ok(None);
            }
            EtcdStatus::Outdated => {
                let outdated_at = *self.pending_since().get_or_insert_with(Instant::now);
                let index = (config.members.iter())
                    .position(|etcd_member| etcd_member.address == config.credentials.address);
                let position = u32::try_from(index.unwrap_or_default()).unwrap_or_default();
                if outdated_at.elapsed() < RESTART_STAGGER * position {
                    return Ok(None);
                }
            }
            EtcdStatus::Stopped => {}
        }
        // If the previous pass started etcd, it has exited since.
        let started_at = self.pending_since().replace(Instant::now());
        let has_exited = started_at.is_some_and(|at| at.elapsed() < RECONCILE_INTERVAL * 3);
        let problem =
            has_exited.then(|| format!("etcd exited unexpectedly: {}", server::log_tail(&self.dir)));
        if has_exited && self.rejoin(config).await? {
            return Ok(problem);
        }
        tracing::info!(dir = %self.dir.display(), "starting etcd");
        server::start(&self.dir, config).await?;
        Ok(problem)
    }

    fn pending_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.pending_since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a status with a client for these members, reusing the current client if members and
    /// credentials are unchanged.
    fn status_with_client(
        &self,
        credentials: &EtcdCredentials,
        etcd_members: Vec<EtcdMember>,
    ) -> Result<StoreStatus, StoreError> {
        if let StoreStatus::Enabled(client) = &*self.lock_status()
            && client.matches(credentials, &etcd_members)
        {
            return Ok(StoreStatus::Enabled(Arc::clone(client)));
        }
        Ok(StoreStatus::Enabled(Arc::new(EtcdClient::new(
            credentials,
            etcd_members,
        )?)))
    }
}

/// Decodes a member's etcd certificate, or returns `None` if it is missing or malformed.
fn decode_certificate(member: &PoolMember) -> Option<Vec<u8>> {
    let text = member.link.as_ref()?.store_certificate.as_ref()?;
    let der = STANDARD.decode(text).ok()?;
    // A malformed certificate would keep etcd from starting.
    let is_sequence = der.starts_with(&[0x30, 0x82]) && der.len() > 4;
    let length = der.get(2..4).map_or(0, |bytes| {
        bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    });
    (is_sequence && length + 4 == der.len()).then_some(der)
}

/// Describes a host as an etcd member.
fn to_etcd_member(pool: &ClusterConfig, host: Uuid) -> Result<EtcdMember, StoreError> {
    let member = pool.member(host);
    let not_joined = || StoreError::NotJoined {
        host: member.map_or_else(|| "a host".to_owned(), |member| member.name.clone()),
    };
    Ok(EtcdMember {
        number: member.ok_or_else(not_joined)?.number,
        address: HostSubnet::for_host(pool, host)
            .ok_or_else(not_joined)?
            .mesh_address(),
        certificate: member.and_then(decode_certificate).ok_or_else(not_joined)?,
    })
}
