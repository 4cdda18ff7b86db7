//! Cached [`HostInfo`], refreshed in the background: the host name, installed packages and memory size can
//! all change while the agent runs.
//!
//! Other components add their status to the facts here. Every change is published as an event.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use api::{
    ApiError, Author, ClusterConfig, ClusterNetworkStatus, ErrorCode, EventBody, HaStatus, Health, HostInfo,
    HostLanNetwork, IngressStatus, Notifications, Overcommit, PoolMember, ServiceState, VirtualIpStatus,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::hardware_support::with_lan_networks;
use super::peer_cpu_models::PeerCpuModels;
use super::{HostError, HostProbe, cluster_config, page_sharing};
use crate::images::ImageStore;
use crate::network::{self, NetworkStatus};
use crate::state::events::EventLog;
use crate::state::tombstones::Tombstones;
use crate::sys::periodic::Periodic;
use crate::sys::steady_clock::trusted_now;

/// Interval for refreshing the facts that are cheap to read.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// Every this many refreshes, a full inspection runs, which spawns other programs.
const REFRESHES_PER_FULL_INSPECTION: u32 = 20;

/// The latest facts about this host.
#[derive(Debug)]
pub struct HostInfoCache {
    probe: HostProbe,
    images: Arc<ImageStore>,
    events: Arc<EventLog>,
    latest: RwLock<Arc<HostInfo>>,
    peer_cpu_models: PeerCpuModels,
    tombstones: Arc<Tombstones>,
    /// Serializes updates to the cluster configuration and the host's settings.
    config_lock: Mutex<()>,
    /// When the stored inspection began. Held from reading the cheap facts until they are stored, so that no reading
    /// replaces a later one. Taken after `config_lock`.
    inspected_at: Mutex<Instant>,
    /// The pool's LAN networks that name an interface for this host. Taken after `inspected_at`.
    lan_networks: Mutex<Vec<HostLanNetwork>>,
}

/// The result of a full inspection, which takes too long to run under a lock.
struct Inspection {
    started_at: Instant,
    facts: HostInfo,
}

/// Failure to apply a received cluster configuration.
#[derive(Debug, thiserror::Error)]
pub enum MergeConfigError {
    /// The configuration is invalid, or this host cannot join that pool.
    #[error("{0}")]
    Refused(ApiError),
    /// The configuration file cannot be read or written.
    #[error(transparent)]
    Host(#[from] HostError),
}

impl HostInfoCache {
    /// Fills the cache with a full inspection. Fails like [`HostProbe::facts`].
    pub async fn init(
        probe: HostProbe,
        images: Arc<ImageStore>,
        events: Arc<EventLog>,
    ) -> Result<Self, HostError> {
        let started_at = Instant::now();
        let initial = probe.facts(&images).await?;
        if initial
            .overcommit
            .as_ref()
            .is_some_and(|settings| settings.page_sharing)
            && let Err(error) = page_sharing::set_running(true)
        {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "cannot start page sharing"
            );
        }
        Ok(Self {
            peer_cpu_models: PeerCpuModels::load(probe.state_dir()),
            tombstones: Arc::new(Tombstones::open(probe.state_dir())),
            probe,
            images,
            events,
            latest: RwLock::new(Arc::new(with_lan_networks(initial, Vec::new()))),
            config_lock: Mutex::default(),
            inspected_at: Mutex::new(started_at),
            lan_networks: Mutex::default(),
        })
    }

    /// Returns the cached facts.
    pub fn current(&self) -> Arc<HostInfo> {
        Arc::clone(&self.latest.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Persists whether the host refuses new instances, and returns the updated facts.
    pub fn set_draining(&self, draining: bool) -> Result<Arc<HostInfo>, HostError> {
        self.probe.set_draining(draining)?;
        self.refresh()?;
        Ok(self.current())
    }

    /// Persists whether the replicas that this host stores move to other hosts, until its drain ends.
    pub fn set_moves_replicas(&self, moves_replicas: bool) -> Result<(), HostError> {
        self.probe.set_moves_replicas(moves_replicas)
    }

    /// Returns whether this host asks the owners of its replicas to move them.
    pub fn moves_replicas(&self) -> bool {
        self.probe.moves_replicas()
    }

    /// Persists whether the host is a witness, and returns the updated facts.
    pub async fn set_witness(&self, is_witness: bool) -> Result<Arc<HostInfo>, HostError> {
        self.probe.set_witness(is_witness)?;
        self.refresh_all().await?;
        Ok(self.current())
    }

    /// Adds rules for guests to each firewall that blocks pool networking, and returns the updated facts.
    ///
    /// # Errors
    /// Fails if the rules cannot be added, or if pool networking stays unavailable.
    pub async fn allow_guest_traffic(&self) -> Result<Arc<HostInfo>, ApiError> {
        let failure = |cause: String| {
            let message = format!(
                "cannot allow guest traffic on {}: {cause}",
                self.current().hostname
            );
            ApiError::new(ErrorCode::NoNetwork, message).with("why", "blocked")
        };

        // The cached facts may predate the firewall, and a host can have both.
        let mut changed = Vec::new();
        loop {
            let refreshed = self.refresh_all().await;
            refreshed.map_err(|error| failure(error.to_string()))?;

            let blocking = self.current().blocking_firewall;
            let Some(firewall) = blocking.filter(|firewall| !changed.contains(firewall)) else {
                break;
            };
            let added = network::allow_guest_traffic(firewall).await;
            added.map_err(|error| failure(format!("{error}; `millpondctl doctor` has the rules to add")))?;
            changed.push(firewall);
        }

        let facts = self.current();
        if let Some(blocker) = facts.network_blocker() {
            let remedy = blocker.remedy.as_deref().unwrap_or_default();
            return Err(failure(format!("{}; {remedy}", blocker.finding)));
        }
        Ok(facts)
    }

    /// Persists the limit on the memory for instances, and returns the updated facts.
    pub async fn set_memory_limit(&self, limit_mib: Option<api::Mib>) -> Result<Arc<HostInfo>, HostError> {
        self.probe
            .memory_limit_file()
            .save(&api::SetMemoryLimit { limit_mib })?;
        self.refresh_all().await?;
        Ok(self.current())
    }

    /// Applies and persists a change of the settings for overcommitment, and returns the updated facts.
    pub fn update_overcommit(&self, change: impl FnOnce(&mut Overcommit)) -> Result<Arc<HostInfo>, ApiError> {
        let _guard = self.config_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = self.current().overcommit.clone().unwrap_or_default();
        let mut settings = previous.clone();
        change(&mut settings);
        if settings.page_sharing != previous.page_sharing {
            page_sharing::set_running(settings.page_sharing).map_err(|error| {
                let message =
                    format!("page sharing needs a kernel with KSM and an agent that runs as root: {error}");
                ApiError::new(ErrorCode::WrongState, message)
            })?;
        }
        if settings != previous {
            self.probe
                .overcommit_file()
                .save_with_version(&settings)
                .map_err(|error| error.to_api())?;
            self.update(|latest| HostInfo {
                overcommit: Some(settings),
                ..latest.clone()
            });
        }
        Ok(self.current())
    }

    /// Returns this host's copy of the cluster configuration.
    pub fn cluster_config(&self) -> Result<ClusterConfig, HostError> {
        self.probe.cluster_config(&self.current())
    }

    /// Returns the pool's lasting record of deletions.
    pub fn tombstones(&self) -> &Arc<Tombstones> {
        &self.tombstones
    }

    /// Returns the CPU models to announce to the other hosts. An emulated CPU must not restrict their guests,
    /// which cannot be live-migrated to it anyway.
    pub fn announced_cpu_models(&self) -> Vec<String> {
        let facts = self.current();
        let hardware = (facts.hardware.as_deref()).filter(|_| facts.hardware_virtualization.available);
        hardware.map_or_else(Vec::new, api::HardwareSupport::cpu_models_and_features)
    }

    /// Records the CPU models that another host has announced.
    pub fn set_peer_cpu_models(&self, host: Uuid, models: Vec<String>) {
        self.peer_cpu_models.record(host, models);
    }

    /// Returns the author of a change that someone makes through this host now.
    pub fn person(&self) -> Author {
        Author::person(self.current().id, trusted_now())
    }

    /// Returns the author of a change that this host makes by itself now.
    pub fn automatic(&self) -> Author {
        Author::pool(self.current().id, trusted_now())
    }

    /// Returns the CPU models of each other host of the pool that has announced any.
    pub fn peer_cpu_models(&self) -> Vec<Vec<String>> {
        let config = self.cluster_config().ok();
        let is_member = |host| config.as_ref().is_none_or(|config| config.member(host).is_some());
        self.peer_cpu_models.of_members(is_member)
    }

    /// Merges a received cluster configuration, persists the result and returns it.
    ///
    /// # Errors
    /// Returns `Refused` if it belongs to a different pool and this host's pool has other members.
    pub fn merge_cluster_config(&self, received: &ClusterConfig) -> Result<ClusterConfig, MergeConfigError> {
        let _guard = self.config_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let facts = self.current();
        let config = self.probe.cluster_config(&facts)?;
        if facts.door.is_some() && received.id != config.id {
            let error = ApiError::new(
                ErrorCode::WrongState,
                "this host is an ingress gateway and cannot join a pool",
            );
            return Err(MergeConfigError::Refused(error.with("action", "join")));
        }

        // Clients change a gateway by sending its next generation.
        let received = received.clone().with_gateway_edits(&config, self.person());
        let merged = cluster_config::merge_received(&config, &received, facts.id)
            .map_err(MergeConfigError::Refused)?;
        let merged = cluster_config::settle(merged, &config, &self.tombstones)?;
        // A host that was removed reverts to a single-host pool, so that it can join another one.
        let merged = if merged.member(facts.id).is_some() {
            merged
        } else {
            cluster_config::single_host_pool(facts.id, &facts.hostname)
        };
        if merged != config {
            self.probe.save_cluster_config(&merged)?;
            self.refresh()?;
        }
        Ok(merged)
    }

    /// Updates this host's entry in the cluster configuration and returns the configuration. Does nothing if
    /// the host has left the pool.
    pub fn update_own_member(
        &self,
        change: impl FnOnce(&mut PoolMember),
    ) -> Result<ClusterConfig, HostError> {
        let host_id = self.current().id;
        self.update_cluster_config(|config| {
            let Some(before) = config.member(host_id) else {
                return config.clone();
            };
            let mut member = before.clone();
            change(&mut member);
            if member == *before {
                return config.clone();
            }
            member.generation = member.generation.saturating_add(1);
            config.with_member(member)
        })
    }

    /// Applies `change` to the cluster configuration, persists the result and returns it.
    pub fn update_cluster_config(
        &self,
        change: impl FnOnce(&ClusterConfig) -> ClusterConfig,
    ) -> Result<ClusterConfig, HostError> {
        let _guard = self.config_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let facts = self.current();
        let config = self.probe.cluster_config(&facts)?;
        let changed = change(&config)
            .with_member_edits(&config, self.automatic())
            .with_gateway_edits(&config, self.automatic());
        let changed = cluster_config::settle(changed, &config, &self.tombstones)?;
        if changed != config {
            self.probe.save_cluster_config(&changed)?;
            self.refresh()?;
        }
        Ok(changed)
    }

    /// Records this host's addresses in the cluster configuration, so that other hosts can keep their
    /// instances from reaching them.
    fn advertise_addresses(&self) -> Result<(), HostError> {
        let addresses = self.current().addresses.clone();
        self.update_own_member(|member| member.addresses = addresses)
            .map(drop)
    }

    fn lan_networks(&self) -> MutexGuard<'_, Vec<HostLanNetwork>> {
        self.lan_networks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes the LAN networks that the pool assigns to this host. `read` runs under a lock, so that no reading
    /// replaces a later one.
    pub fn assign_lan_networks(&self, read: impl FnOnce() -> Vec<HostLanNetwork>) {
        let is_changed = {
            let mut assigned = self.lan_networks();
            let previous = std::mem::replace(&mut *assigned, read());
            *assigned != previous
        };

        if is_changed {
            let _guard = self.inspected_at.lock().unwrap_or_else(PoisonError::into_inner);
            self.store_probed(HostInfo::clone(&self.current()));
        }
    }

    /// Publishes the cluster network status.
    pub fn set_cluster_network_status(&self, status: Option<ClusterNetworkStatus>) {
        self.update(|latest| HostInfo {
            links: status,
            ..latest.clone()
        });
    }

    /// Publishes the HA status.
    pub fn set_ha_status(&self, status: Option<HaStatus>) {
        self.update(|latest| HostInfo {
            failover: status,
            ..latest.clone()
        });
    }

    /// Publishes the status of the pool's services.
    pub fn set_service_states(&self, services: Vec<ServiceState>) {
        self.update(|latest| HostInfo {
            services,
            ..latest.clone()
        });
    }

    /// Publishes this host's role in serving the virtual IP.
    pub fn set_virtual_ip_status(&self, status: Option<VirtualIpStatus>) {
        self.update(|latest| HostInfo {
            pool_address: status,
            ..latest.clone()
        });
    }

    /// Publishes the ingress gateway status.
    pub fn set_ingress_status(&self, status: Option<IngressStatus>) {
        self.update(|latest| HostInfo {
            door: status,
            ..latest.clone()
        });
    }

    /// Reverts this host to a single-host pool.
    pub fn leave_pool(&self) -> Result<(), HostError> {
        let _guard = self.config_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let facts = self.current();
        if !self.probe.cluster_config(&facts)?.is_alone(facts.id) {
            self.probe
                .save_cluster_config(&cluster_config::single_host_pool(facts.id, &facts.hostname))?;
            self.refresh()?;
        }
        Ok(())
    }

    /// Publishes the host's health.
    pub fn set_health(&self, health: Health) {
        self.update(|latest| HostInfo {
            health: Some(health),
            ..latest.clone()
        });
    }

    /// Publishes the notification settings, which are part of the host's health.
    pub fn set_notifications(&self, notifications: Notifications) {
        self.update(|latest| HostInfo {
            health: Some(Health {
                notifications,
                ..latest.health.clone().unwrap_or_default()
            }),
            ..latest.clone()
        });
    }

    /// Refreshes the facts that are cheap to read.
    fn refresh(&self) -> Result<(), HostError> {
        let _guard = self.inspected_at.lock().unwrap_or_else(PoisonError::into_inner);
        self.store_probed(self.probe.refresh(&self.current())?);
        Ok(())
    }

    /// Refreshes all facts. On return, the cache reflects every change that preceded the call.
    async fn refresh_all(&self) -> Result<(), HostError> {
        self.store_inspection(&self.inspect().await?)
    }

    async fn inspect(&self) -> Result<Inspection, HostError> {
        let started_at = Instant::now();
        let facts = self.probe.facts(&self.images).await?;
        Ok(Inspection { started_at, facts })
    }

    fn store_inspection(&self, inspection: &Inspection) -> Result<(), HostError> {
        let mut inspected_at = self.inspected_at.lock().unwrap_or_else(PoisonError::into_inner);

        // Inspections overlap, and only the one that began last has seen every setting that was saved before it.
        if inspection.started_at < *inspected_at {
            return Ok(());
        }

        // The cheap facts change without an inspection, so the cache may have newer ones than this.
        self.store_probed(self.probe.refresh(&inspection.facts)?);
        *inspected_at = inspection.started_at;
        Ok(())
    }

    /// Stores probed facts, preserving the fields that other components maintain. The caller holds `inspected_at`.
    fn store_probed(&self, probed: HostInfo) {
        let assigned = self.lan_networks().clone();
        let probed = with_lan_networks(probed, assigned);

        self.update(|latest| HostInfo {
            health: latest.health.clone(),
            overcommit: latest.overcommit.clone(),
            links: latest.links.clone(),
            failover: latest.failover.clone(),
            services: latest.services.clone(),
            door: latest.door.clone(),
            pool_address: latest.pool_address.clone(),
            ..probed
        });
    }

    fn update(&self, change: impl FnOnce(&HostInfo) -> HostInfo) {
        let mut latest = self.latest.write().unwrap_or_else(PoisonError::into_inner);
        let updated = change(&latest);
        if **latest == updated {
            return;
        }
        *latest = Arc::new(updated.clone());
        // Publish under the lock, so that events are in the same order as the changes.
        self.events.publish(&EventBody::HostChanged { host: updated });
    }

    /// Refreshes the cache periodically until cancelled.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut schedule = Periodic::fixed_rate(REFRESH_INTERVAL, &cancel);
        let mut refreshes = 0;
        while schedule.next_pass().await {
            refreshes = (refreshes + 1) % REFRESHES_PER_FULL_INSPECTION;

            // No guest starts while the network is blocked, so its repair must not wait for the next full inspection.
            let is_unblocked = self.current().network_blocker().is_some()
                && NetworkStatus::probe(true).await == NetworkStatus::Pool;
            let refreshed = if refreshes == 0 || is_unblocked {
                self.refresh_all().await
            } else {
                self.refresh()
            };
            match refreshed {
                Ok(()) => {
                    if let Err(error) = self.advertise_addresses() {
                        tracing::warn!(
                            error = &error as &dyn std::error::Error,
                            "cannot record this host's addresses in the cluster configuration"
                        );
                    }
                }
                Err(error) => tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot refresh the host facts"
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use api::Mib;
    use tempfile::TempDir;

    use super::*;
    use crate::host::HostProbeSettings;

    async fn cache_in(state: &TempDir) -> HostInfoCache {
        let probe = HostProbe::new(HostProbeSettings {
            state_dir: state.path().to_owned(),
            runtime_dir: state.path().join("run"),
            wants_pool_network: false,
            memory_cap: None,
        });
        let images = Arc::new(ImageStore::open(state.path()).unwrap());
        HostInfoCache::init(probe, images, Arc::new(EventLog::new(1)))
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn slow_inspection_does_not_undo_later_changes() {
        let state = TempDir::new().unwrap();
        let cache = cache_in(&state).await;

        cache.set_draining(true).unwrap();
        let slow = cache.inspect().await.unwrap();
        cache.set_draining(false).unwrap();
        cache.store_inspection(&slow).unwrap();
        assert_eq!(cache.current().draining, Some(false));

        let slow = cache.inspect().await.unwrap();
        cache.set_memory_limit(Some(Mib(64))).await.unwrap();
        cache.store_inspection(&slow).unwrap();
        assert_eq!(cache.current().memory_limit_mib, Some(Mib(64)));
    }

    #[tokio::test]
    async fn concurrent_refresh_does_not_undo_a_change() {
        let state = TempDir::new().unwrap();
        let cache = cache_in(&state).await;

        std::thread::scope(|scope| {
            let toggling = scope.spawn(|| {
                for draining in [true, false].repeat(100) {
                    assert_eq!(cache.current().draining, Some(!draining));
                    assert_eq!(cache.set_draining(draining).unwrap().draining, Some(draining));
                }
            });
            while !toggling.is_finished() {
                cache.refresh().unwrap();
                std::thread::yield_now();
            }
        });
    }
}
