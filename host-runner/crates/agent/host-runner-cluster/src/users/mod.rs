//! The pool's named users: their storage and gossip, their quotas, and their end dates.
//!
//! A user owns the instances of their placement group. The pool API decides what each role may do.

mod enforcement;
mod expiry;
mod identities;
mod ledger;
pub mod quota;
mod registry;
mod revocations;
mod sessions;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::client::Client;
use api::{ApiError, ClusterConfig, Quota};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::ledger::Reservation;
pub use self::sessions::SESSIONS_PREFIX;

use self::ledger::QuotaLedger;
use self::registry::UserRegistry;
use self::revocations::RevocationState;
use crate::cluster::mesh::ClusterNetwork;
use crate::compute::manager::InstanceManager;
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::steady_clock::trusted_now;

/// A change of the charges takes one interval to be announced, and another to be fetched.
const CHARGES_INTERVAL: Duration = Duration::from_secs(5);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for a request to a peer. A client's request can wait for three in a row.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps this host's copy of the users, and applies their quotas and end dates.
#[derive(Debug)]
pub struct UserManager {
    pub registry: UserRegistry,
    ledger: QuotaLedger,
    revocations: RevocationState,
    instances: Arc<InstanceManager>,
    cluster_network: Arc<ClusterNetwork>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl UserManager {
    /// Loads the users from `state_dir`.
    pub fn open(
        state_dir: &Path,
        instances: &Arc<InstanceManager>,
        cluster_network: &Arc<ClusterNetwork>,
    ) -> Self {
        Self {
            registry: UserRegistry::open(state_dir, instances.admission.facts.tombstones()),
            ledger: QuotaLedger::open(state_dir),
            revocations: RevocationState::default(),
            instances: Arc::clone(instances),
            cluster_network: Arc::clone(cluster_network),
        }
    }

    /// Enforces end dates until `cancel` is triggered.
    pub fn run_expiry(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut schedule = Periodic::fixed_delay(EXPIRY_INTERVAL, &cancel);
            while schedule.next_pass().await {
                log_failure(self.stop_expired_instances(trusted_now()).await);
            }
        })
    }

    /// Fetches the peers' users and quota charges until `cancel` is triggered.
    pub fn run_gossip(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            tokio::join!(self.exchange_users(&cancel), self.exchange_charges(&cancel));
        })
    }

    async fn exchange_users(&self, cancel: &CancellationToken) {
        let mut gossip = self
            .cluster_network
            .gossip
            .join("users", || self.registry.digest(), cancel);
        let fetch = |client: Client, context| async move { client.user_set(&context).await };

        while let Some(round) = gossip.next_round().await {
            let copies = round.fetch(fetch).await;
            self.follow_pool();
            for users in copies {
                log_failure(self.registry.merge(users));
            }
        }
    }

    async fn exchange_charges(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(CHARGES_INTERVAL, cancel);
        while schedule.next_pass().await {
            cancel.run_until_cancelled(self.refresh_charges()).await;
        }
    }

    /// Changes quotas on the pool's own account, so that what a person changes at the same time holds.
    pub async fn set_quotas(&self, quotas: &[(Uuid, Quota)]) -> Result<(), ApiError> {
        let author = self.cluster_network.host_info().automatic();
        let changed = self
            .registry
            .set_quotas(&quotas.iter().copied().collect(), author)?;

        self.announce(&changed).await;
        Ok(())
    }

    /// Sends users to all reachable peers, so that their change takes effect at once. The others fetch it later.
    pub async fn announce(&self, changed: &BTreeSet<Uuid>) {
        if changed.is_empty() {
            return;
        }

        let users = &self.registry.subset(changed);
        let send = |client: Client, context| async move { client.merge_users(&context, users).await };
        self.cluster_network.announce(PEER_TIMEOUT, send).await;
    }

    /// Removes the administrators that `millpondctl setup` has created for this host alone. The pool that it is joining
    /// has its own, who know nothing of those links and passwords.
    pub fn remove_setup_administrators(&self) -> Result<(), ApiError> {
        let host = self.instances.admission.facts.current().id;
        let key = api::UserRecord::setup_administrator_key(host);
        let users: Vec<Uuid> = self.cluster_network.records.get(&key).unwrap_or_default();

        users
            .into_iter()
            .try_for_each(|user| self.registry.remove(user, trusted_now()))
    }

    /// Keeps the users of a pool that this host has left from spreading to another one.
    pub fn follow_pool(&self) {
        let host_info = &self.instances.admission.facts;
        if let Ok(pool) = host_info.cluster_config() {
            log_failure(
                self.registry
                    .follow_pool(pool.id, pool.is_alone(host_info.current().id)),
            );
        }
    }

    /// Returns the other hosts on the cluster network, or none if this host is not on it.
    fn peers(&self) -> Vec<Uuid> {
        let host_info = &self.instances.admission.facts;
        let (pool, own_id) = (host_info.cluster_config().ok(), host_info.current().id);
        let members = pool.iter().flat_map(ClusterConfig::active_members);
        let linked = members.filter(|member| member.link.is_some());
        let (own, peers): (Vec<Uuid>, Vec<Uuid>) =
            linked.map(|member| member.machine).partition(|id| *id == own_id);
        if own.is_empty() { Vec::new() } else { peers }
    }
}

fn log_failure(result: Result<(), ApiError>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot store the users");
    }
}
