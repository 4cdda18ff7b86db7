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
//! The cluster configuration says which hosts are members. Each of them [runs its own etcd](local_member)
//! whatever has become of the others, and the HA leader brings etcd's [member list](members) in line.
//! One member may be the [witness] container instead of a host.

mod client;
mod error;
mod exit_reason;
mod local_member;
mod members;
mod server;
mod version;
mod witness;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::{ClusterConfig, ClusterStoreConfig, PoolMember};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::sync::Notify;
use uuid::Uuid;

pub use self::client::{EtcdClient, StoreContents, TxnCondition, TxnWrite};
pub use self::error::StoreError;
pub use self::version::check_installed_etcd;
pub use self::witness::container::run as run_witness_container;

use self::client::MemberStatus;
use self::members::{
    EtcdMember, next_change, recovered_store, recreated_store, with_added_members, with_replaced_member,
};
use self::server::{InitialCluster, member_name, peer_url};
use self::witness::link::WitnessLink;
use crate::cluster::mesh::ClusterNetwork;
use crate::host::HostInfoCache;
use crate::network::HostSubnet;

/// Subdirectory of the state directory.
const STORE_DIR: &str = "store";
/// Holds the latest generation of the configuration from which etcd's member list was changed.
const GENERATION_KEY: &str = "generation";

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

/// The state of the store's members, as last checked by this host.
#[derive(Debug, Clone, Default)]
pub struct StoreHealth {
    /// The members that respond and vote. `None` until they have been checked.
    pub voting: Option<Vec<Uuid>>,
    /// The current problem with this host's etcd.
    pub error: Option<String>,
    /// Whether this host has been a member without a vote for longer than joining takes, while others vote.
    pub is_failing: bool,
}

/// Manages this host's etcd member, if any, and its client for the cluster store.
#[derive(Debug)]
pub struct ClusterStore {
    dir: PathBuf,
    host_info: Arc<HostInfoCache>,
    cluster_network: Arc<ClusterNetwork>,
    status: Mutex<StoreStatus>,
    health: Mutex<StoreHealth>,
    /// The members that etcd listed when this host last found nothing to change.
    applied: Mutex<Vec<EtcdMember>>,
    /// Whether this host's etcd was found to be too old to be a member.
    is_too_old: AtomicBool,
    witness_link: Mutex<WitnessLink>,
    wake: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ClusterStore {
    /// Creates the manager without starting etcd.
    pub fn new(state_dir: &Path, cluster_network: &Arc<ClusterNetwork>) -> Self {
        Self {
            dir: state_dir.join(STORE_DIR),
            host_info: Arc::clone(cluster_network.host_info()),
            cluster_network: Arc::clone(cluster_network),
            status: Mutex::new(StoreStatus::Unknown(None)),
            health: Mutex::default(),
            applied: Mutex::default(),
            is_too_old: AtomicBool::new(false),
            witness_link: Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// Returns the status as of the last pass.
    pub fn current_status(&self) -> StoreStatus {
        lock(&self.status).clone()
    }

    pub fn health(&self) -> StoreHealth {
        lock(&self.health).clone()
    }

    /// Returns whether this host's etcd is too old to be a member, so that the host can only be a client.
    pub fn is_client_only(&self) -> bool {
        self.is_too_old.load(Ordering::Relaxed)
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
                witness: before.witness.clone(),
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

    /// Adds some of the `candidates` to a store that a recovery has left with too few members.
    pub fn add_members(&self, candidates: &[Uuid]) -> Result<(), StoreError> {
        let pool = self.host_info.cluster_config()?;
        let mut candidates = candidates.to_vec();
        candidates.retain(|host| to_etcd_member(&pool, *host).is_ok());
        self.update_config(|before| with_added_members(before, &candidates))
            .map(drop)
    }

    /// Removes the `failed` hosts from the pool, and replaces the store with an empty one on the `survivors`.
    /// The caller must have made sure that the old store can no longer reach a quorum.
    ///
    /// # Errors
    /// Fails if no survivor is on the cluster network.
    pub fn recover(&self, failed: &[Uuid], mut survivors: Vec<Uuid>) -> Result<(), StoreError> {
        let pool = self.host_info.cluster_config()?;
        to_etcd_member(&pool, self.host_info.current().id)?;
        survivors.retain(|host| to_etcd_member(&pool, *host).is_ok());
        self.host_info.update_cluster_config(|current| {
            let mut pool = current.clone();
            for member in pool
                .members
                .iter_mut()
                .filter(|member| !member.left && failed.contains(&member.machine))
            {
                (member.left, member.generation) = (true, member.generation.saturating_add(1));
            }
            pool.store = pool.store.map(|lost| recovered_store(&lost, survivors));
            pool
        })?;
        self.wake.notify_one();
        Ok(())
    }

    /// Returns whether this host, whose etcd is too old to join `store`, could vote in a new store on the same hosts.
    /// That takes all of the other members, so each must vote now.
    pub async fn could_vote_in_new_store(&self, client: &EtcdClient, pool: &ClusterConfig) -> bool {
        let (Some(store), Some(installed)) = (&pool.store, version::installed().await) else {
            return false;
        };
        let local_host = self.host_info.current().id;

        for host in store.machines.iter().filter(|host| **host != local_host) {
            let Ok(member) = to_etcd_member(pool, *host) else {
                return false;
            };
            let status = client
                .member_status(&member)
                .await
                .filter(MemberStatus::is_voting);
            let version = status.and_then(|status| status.version());
            if !version.is_some_and(|version| installed.can_run_beside(version)) {
                return false;
            }
        }
        true
    }

    /// Replaces `old` with an empty store on the same hosts, unless the configuration has changed since. The pool has no
    /// quorum for some seconds, so no instance may depend on a lease.
    pub fn recreate(&self, old: &ClusterStoreConfig) -> Result<(), StoreError> {
        self.update_config(|current| {
            if current == old {
                recreated_store(old)
            } else {
                current.clone()
            }
        })?;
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
        let store = pool.store.as_ref().filter(|store| !store.machines.is_empty());
        let (Some(store), StoreStatus::Enabled(client)) = (store, self.current_status()) else {
            return Ok(());
        };
        let wanted = etcd_members(&pool, store);
        let do_all_vote = self
            .health()
            .voting
            .is_some_and(|voting| voting.len() == wanted.len());
        if do_all_vote && *lock(&self.applied) == wanted {
            return Ok(());
        }
        match next_change(&wanted, &client.list_members().await?) {
            Some(change) if claim_generation(&client, store.generation).await? => {
                client.change_members(&change).await?;
            }
            Some(_) => {}
            None => *lock(&self.applied) = wanted,
        }
        Ok(())
    }
}

/// Records that the member list follows this generation of the configuration. Returns false if it already follows
/// a later one: a host that has been away would otherwise remove the members that have joined since.
async fn claim_generation(client: &EtcdClient, generation: u32) -> Result<bool, StoreError> {
    let (_, contents) = client.transact(&[], &[]).await?;
    let condition = match contents.get(GENERATION_KEY) {
        Some(entry) if entry.value.parse().is_ok_and(|latest: u32| latest > generation) => return Ok(false),
        Some(entry) => TxnCondition::Unchanged(GENERATION_KEY, entry.revision),
        None => TxnCondition::Absent(GENERATION_KEY),
    };
    let write = TxnWrite::Put(GENERATION_KEY, generation.to_string());
    Ok(client.transact(&[condition], &[write]).await?.0)
}

/// Returns the store's members that are still on the cluster network. The others are vacancies.
fn etcd_members(pool: &ClusterConfig, store: &ClusterStoreConfig) -> Vec<EtcdMember> {
    let hosts = store.machines.iter();
    hosts
        .filter_map(|host| to_etcd_member(pool, *host).ok())
        .collect()
}

/// Decodes a member's etcd certificate, or returns `None` if it is missing or malformed.
fn decode_certificate(member: &PoolMember) -> Option<Vec<u8>> {
    decode_der(member.link.as_ref()?.store_certificate.as_ref()?)
}

/// Decodes a Base64-encoded certificate, or returns `None` if it is malformed.
fn decode_der(text: &str) -> Option<Vec<u8>> {
    let der = STANDARD.decode(text).ok()?;
    // A malformed certificate would keep etcd from starting.
    let is_sequence = der.starts_with(&[0x30, 0x82]) && der.len() > 4;
    let length = der.get(2..4).map_or(0, |bytes| {
        bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    });
    (is_sequence && length + 4 == der.len()).then_some(der)
}

/// Returns the certificates of all that may connect to a host's etcd.
fn trusted_certificates(pool: &ClusterConfig) -> Vec<Vec<u8>> {
    let of_hosts = pool.active_members().filter_map(decode_certificate);
    let witness = pool.witness_container().and_then(witness::to_member);
    of_hosts.chain(witness.map(|member| member.certificate)).collect()
}

fn elects_quickly(pool: &ClusterConfig) -> bool {
    pool.upkeep
        .as_ref()
        .is_some_and(|settings| settings.fast_failover)
}

/// Lists the initial members, including those that have left the pool since: the others started with them.
fn bootstrap_cluster(pool: &ClusterConfig, store: &ClusterStoreConfig) -> InitialCluster {
    let mut pool = pool.clone();
    for member in &mut pool.members {
        member.left = false;
    }
    let entries = store.machines.iter().filter_map(|host| {
        let (number, address) = if pool.joined_witness() == Some(*host) {
            (witness::MEMBER_NUMBER, witness::etcd_address(*host))
        } else {
            (
                pool.member(*host)?.number,
                HostSubnet::for_host(&pool, *host)?.mesh_address(),
            )
        };
        Some(format!("{}={}", member_name(number), peer_url(address)))
    });
    InitialCluster::New(entries.collect())
}

fn host_name(pool: &ClusterConfig, host: Uuid) -> String {
    pool.member(host)
        .map(|member| member.name.clone())
        .unwrap_or_default()
}

/// Describes a host or the witness container as an etcd member.
fn to_etcd_member(pool: &ClusterConfig, host: Uuid) -> Result<EtcdMember, StoreError> {
    let witness = pool.witness_container().and_then(witness::to_member);
    if let Some(witness) = witness.filter(|witness| witness.host == host) {
        return Ok(witness);
    }

    let member = pool.member(host);
    let not_joined = || StoreError::NotJoined {
        host: member.map_or_else(|| "a host".to_owned(), |member| member.name.clone()),
    };
    Ok(EtcdMember {
        host,
        number: member.ok_or_else(not_joined)?.number,
        address: HostSubnet::for_host(pool, host)
            .ok_or_else(not_joined)?
            .mesh_address(),
        certificate: member.and_then(decode_certificate).ok_or_else(not_joined)?,
    })
}
