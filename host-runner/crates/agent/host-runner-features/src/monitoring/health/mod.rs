//! Host health monitoring: periodically looks for conditions that need an administrator's attention,
//! publishes them and sends notifications.
//!
//! The submodules collect the observations, and a [pure function](problems::evaluate) turns them into
//! problems.

mod clock;
mod cluster_links;
mod disks;
mod failing_disks;
mod kernel;
mod peer_clocks;
mod problems;
mod reboot;
mod shutdowns;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{ContainerState, ErrorCode, Health, Problem, RunState, Timestamp};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::disks::DiskUsageTracker;
pub use self::failing_disks::DiskMonitor;
use self::problems::{HealthObservations, ceph_problem, evaluate};
use super::overruled_changes::EditedStores;
use super::upgrade_notice::{AffectedObjects, UpgradeNotice};
use crate::backup::BackupManager;
use crate::certificates::CertificateManager;
use crate::cluster::images::PoolImages;
use crate::cluster::mesh::ClusterNetwork;
use crate::compute::start_checks::AdmissionController;
use crate::ha::HaManager;
use crate::host::{FsUsage, HostInfoCache, fs_usage};
use crate::network::PoolNetwork;
use crate::notifications::Notifier;
use crate::replication::ReplicationManager;
use crate::state::db::InstanceRecord;
use crate::state::registry::{InstanceRecords, InstanceRegistry};
use crate::storage::pools::{StoragePools, StorageStatus};
use crate::sys::clock::now;
use crate::sys::interface_hangs::InterfaceHangs;
use crate::sys::log_buffer::errors_in_last_day;
use crate::sys::periodic::Periodic;
use crate::sys::spawn::SpawnBoxed as _;
use crate::sys::state_file::set_aside_files;
use crate::ups::UpsMonitor;
use crate::users::UserManager;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a storage pool must be unavailable before it is reported.
const STORAGE_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// How long a container must keep crashing before it is reported. The failure of a single crash ends sooner.
const CRASH_GRACE_PERIOD_MS: i64 = 60_000;

/// Background task that checks the host's health.
pub struct HealthMonitor {
    admission: Arc<AdmissionController>,
    host_info: Arc<HostInfoCache>,
    registry: Arc<InstanceRegistry>,
    pools: Arc<StoragePools>,
    notifier: Arc<Notifier>,
    network: Option<watch::Receiver<Vec<Problem>>>,
    backups: Option<(Arc<BackupManager>, Arc<ReplicationManager>)>,
    failover: Option<Arc<HaManager>>,
    replication: Option<watch::Receiver<Vec<Problem>>>,
    ups: Option<watch::Receiver<Vec<Problem>>>,
    revocations: Option<watch::Receiver<Vec<Problem>>>,
    certificates: Option<Arc<CertificateManager>>,
    images: Option<Arc<PoolImages>>,
    clock: Option<watch::Receiver<Vec<Problem>>>,
    failing_disks: Option<watch::Receiver<Vec<Problem>>>,
    upgrade_notice: Option<watch::Receiver<Vec<Problem>>>,
    overruled_changes: Option<watch::Receiver<Vec<Problem>>>,
    state_dir: PathBuf,
}

impl HealthMonitor {
    pub fn new(
        admission: &Arc<AdmissionController>,
        pools: &Arc<StoragePools>,
        notifier: &Arc<Notifier>,
        state_dir: &Path,
    ) -> Self {
        Self {
            admission: Arc::clone(admission),
            host_info: Arc::clone(&admission.facts),
            registry: Arc::clone(&admission.registry),
            pools: Arc::clone(pools),
            notifier: Arc::clone(notifier),
            network: None,
            backups: None,
            failover: None,
            replication: None,
            ups: None,
            revocations: None,
            certificates: None,
            images: None,
            clock: None,
            failing_disks: None,
            upgrade_notice: None,
            overruled_changes: None,
            state_dir: state_dir.to_owned(),
        }
    }

    /// Also monitors backups, the reachability of other hosts, and replication.
    #[must_use]
    pub fn with_sources(
        self,
        backups: &Arc<BackupManager>,
        failover: &Arc<HaManager>,
        replication: &Arc<ReplicationManager>,
    ) -> Self {
        Self {
            backups: Some((Arc::clone(backups), Arc::clone(replication))),
            failover: Some(Arc::clone(failover)),
            replication: Some(replication.problems()),
            ..self
        }
    }

    /// Also reports duplicate addresses.
    #[must_use]
    pub fn with_network(self, network: &PoolNetwork) -> Self {
        Self {
            network: Some(network.addresses().problems()),
            ..self
        }
    }

    /// Also reports the pool's certificates that are not renewed.
    #[must_use]
    pub fn with_certificates(self, certificates: &Arc<CertificateManager>) -> Self {
        Self {
            certificates: Some(Arc::clone(certificates)),
            ..self
        }
    }

    /// Also reports images that lack their second copy.
    #[must_use]
    pub fn with_images(self, images: &Arc<PoolImages>) -> Self {
        Self {
            images: Some(Arc::clone(images)),
            ..self
        }
    }

    /// Also reports the problems of the host's UPS.
    #[must_use]
    pub fn with_ups(self, ups: &UpsMonitor) -> Self {
        Self {
            ups: Some(ups.problems()),
            ..self
        }
    }

    /// Also reports the hosts that have not confirmed a revocation.
    #[must_use]
    pub fn with_revocations(self, users: &UserManager) -> Self {
        Self {
            revocations: Some(users.revocation_problems()),
            ..self
        }
    }

    /// Also reports a clock that has jumped or differs from those of the peers. Spawns the task that compares them.
    #[must_use]
    pub fn with_peer_clocks(
        self,
        network: &Arc<ClusterNetwork>,
        tasks: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Self {
        let (problems, clock) = watch::channel(Vec::new());
        tasks.spawn_boxed(peer_clocks::run(Arc::clone(network), problems, cancel.clone()));
        Self {
            clock: Some(clock),
            ..self
        }
    }

    /// Also reports failing disks. Spawns the task that reads their health.
    #[must_use]
    pub fn with_disks(self, monitor: DiskMonitor, tasks: &TaskTracker, cancel: &CancellationToken) -> Self {
        let (problems, failing_disks) = watch::channel(Vec::new());
        tasks.spawn_boxed(monitor.run(problems, cancel.clone()));
        Self {
            failing_disks: Some(failing_disks),
            ..self
        }
    }

    /// Also reports the defaults that an upgrade has changed. Spawns the task that finds what they affect.
    #[must_use]
    pub fn with_upgrade_notice(
        self,
        notice: &Arc<UpgradeNotice>,
        objects: AffectedObjects,
        tasks: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Self {
        let (problems, upgrade_notice) = watch::channel(Vec::new());
        tasks.spawn_boxed(Arc::clone(notice).run(objects, problems, cancel.clone()));
        Self {
            upgrade_notice: Some(upgrade_notice),
            ..self
        }
    }

    /// Also reports the confirmed changes that are not in effect. Spawns the task that finds them.
    #[must_use]
    pub fn with_overruled_changes(
        self,
        stores: EditedStores,
        tasks: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Self {
        let (problems, overruled_changes) = watch::channel(Vec::new());
        let reporting = cancel.clone().run_until_cancelled_owned(stores.report(problems));
        tasks.spawn_boxed(reporting);
        Self {
            overruled_changes: Some(overruled_changes),
            ..self
        }
    }

    /// Runs health checks until `cancel` is triggered.
    pub async fn run(self, cancel: CancellationToken) {
        let started_at = Instant::now();
        let mut disk_usage = DiskUsageTracker::open(&self.state_dir);
        let mut unavailable_since = BTreeMap::new();
        let mut unreachable_hosts = self
            .failover
            .as_ref()
            .map(|failover| failover.unreachable_hosts());
        let mut network = self.network.clone();
        let mut hangs = InterfaceHangs::open();
        let mut replication = self.replication.clone();
        let mut voters = self.failover.as_ref().map(|failover| failover.problems());
        let mut ups = self.ups.clone();
        let mut revocations = self.revocations.clone();
        let mut clock = self.clock.clone();
        let mut failing_disks = self.failing_disks.clone();
        let mut upgrade_notice = self.upgrade_notice.clone();
        let mut overruled_changes = self.overruled_changes.clone();
        let mut schedule = Periodic::fixed_rate(CHECK_INTERVAL, &cancel);
        loop {
            let source_changed = async {
                tokio::select! {
                    () = self.notifier.target_changed() => {}
                    () = changed(&mut unreachable_hosts) => {}
                    () = changed(&mut network) => {}
                    () = changed(&mut replication) => {}
                    () = changed(&mut voters) => {}
                    () = changed(&mut ups) => {}
                    () = changed(&mut revocations) => {}
                    () = changed(&mut clock) => {}
                    () = changed(&mut failing_disks) => {}
                    () = changed(&mut upgrade_notice) => {}
                    () = changed(&mut overruled_changes) => {}
                }
            };
            if !schedule.next_pass_or(source_changed).await {
                return;
            }
            let pools = self.pools.list();
            let disks = self.file_systems(&pools);
            let unavailable = pools.iter().filter(|storage| storage.problem.is_some());
            let unavailable_paths = unavailable
                .map(|storage| storage.path.display().to_string())
                .collect();
            // Reading the kernel's files and updating the usage history can block.
            let state_dir = self.state_dir.clone();
            let collected = tokio::task::spawn_blocking(move || {
                let forecasts = disk_usage.update(now(), disks, &unavailable_paths);
                (
                    disk_usage,
                    forecasts,
                    kernel::collect(Path::new("/")),
                    set_aside_files(&state_dir),
                )
            });
            let Ok((updated_usage, forecasts, kernel, damaged_state_files)) = collected.await else {
                tracing::error!("the health check task failed");
                return;
            };
            disk_usage = updated_usage;
            let host_info = self.host_info.current();
            let failed_links = cluster_links::problems(host_info.links.as_ref());
            let detected = evaluate(&HealthObservations {
                capabilities: &host_info.capabilities,
                hypervisors: &host_info.engines,
                disks: forecasts,
                kernel,
                unavailable_pools: unavailable_pools(&pools, &mut unavailable_since, Instant::now()),
                ceph: pools.iter().filter_map(ceph_problem).collect(),
                failed_instances: self.failed_instances().await,
                shutdowns: self.shutdown_problems(started_at).await,
                failing_disks: latest(&mut failing_disks),
                apps: self.registry.read(crate::apps::problems).await,
                memory_shortages: self.memory_problems().await,
                network: [hangs.problems(), failed_links, latest(&mut network)].concat(),
                backups: self.backup_problems().await,
                unreachable_hosts: latest(&mut unreachable_hosts),
                replication: [latest(&mut replication), latest(&mut voters)].concat(),
                images: self.images.as_ref().and_then(|images| images.problem()),
                ups: latest(&mut ups),
                revocations: latest(&mut revocations),
                certificates: self
                    .certificates
                    .iter()
                    .flat_map(|manager| manager.problems())
                    .collect(),
                clock: latest(&mut clock),
                notices: [latest(&mut overruled_changes), latest(&mut upgrade_notice)].concat(),
                unreadable_instances: self.registry.quarantined_rows().len(),
                damaged_state_files,
                agent_errors: errors_in_last_day(),
            });
            self.publish(detected.clone());
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.notifier.notify(&host_info.hostname, &detected, now()) => {}
            }
            // Publish again to include the delivery result.
            self.publish(detected);
        }
    }

    /// Finds the guests whose end is overdue, was forced, or is near.
    async fn shutdown_problems(&self, started_at: Instant) -> Vec<Problem> {
        let find = |records: &InstanceRecords| -> Vec<Problem> {
            records
                .values()
                .filter_map(|record| shutdowns::problem(record, started_at.elapsed(), now()))
                .chain(crate::compute::rehearsal::expiry_warnings(records))
                .collect()
        };
        self.registry.read(find).await
    }

    async fn memory_problems(&self) -> Vec<Problem> {
        let mut problems = self.registry.read(memory_shortages).await;

        let neighbours = self.admission.find_memory_overcommitment().await;
        problems.extend(neighbours.map(|used| Problem::MemoryOvercommitted {
            others_gib: used.0.div_ceil(1024),
        }));
        problems
    }

    async fn backup_problems(&self) -> Vec<Problem> {
        let Some((backups, replication)) = &self.backups else {
            return Vec::new();
        };
        [
            backups.stalled_restores().await,
            Box::pin(crate::protection::coverage_problems(replication, backups)).await,
            backups.problems(),
            backups.restore_test_problems(),
        ]
        .concat()
    }

    fn publish(&self, problems: Vec<Problem>) {
        self.host_info.set_health(Health {
            problems,
            notifications: self.notifier.status(),
        });
    }

    /// Returns the usage of the file systems that the host and its instances use, keyed by one directory on
    /// each.
    fn file_systems(&self, pools: &[StorageStatus]) -> BTreeMap<String, FsUsage> {
        let system = [Path::new("/"), &self.state_dir].into_iter().filter_map(|dir| {
            let usage = fs_usage(dir).ok()?;
            Some((dir.display().to_string(), usage))
        });
        let available = pools.iter().filter(|storage| storage.problem.is_none());
        let pool_usage = available.map(|storage| {
            let space = FsUsage {
                total: storage.space.total,
                available: storage.space.available,
            };
            (storage.path.display().to_string(), space)
        });
        let mut disks: BTreeMap<String, FsUsage> = BTreeMap::new();
        for (dir, usage) in system.chain(pool_usage) {
            // Count each file system once. Device numbers cannot be used, because subvolumes of one file
            // system have different ones.
            if !disks.values().any(|known| is_same_file_system(*known, usage)) {
                disks.insert(dir, usage);
            }
        }
        disks
    }

    async fn failed_instances(&self) -> Vec<(uuid::Uuid, String)> {
        self.registry
            .read(|records| {
                let failed = records.values().filter(|record| {
                    record.status.state == RunState::Failed || keeps_crashing(record, now())
                });
                failed
                    .map(|record| (record.id, record.spec.name.clone()))
                    .collect()
            })
            .await
    }
}

/// Returns whether the guest runs, but its container's process fails again and again.
fn keeps_crashing(record: &InstanceRecord, now: Timestamp) -> bool {
    let container = record
        .launch
        .as_ref()
        .and_then(|launch| launch.container.as_deref());
    let (Some(container), Some(failure)) = (container, &record.status.failure) else {
        return false;
    };

    // A failing health check has the same code, and is only a warning.
    let has_crashed =
        failure.code == ErrorCode::ContainerFailed && container.state != ContainerState::Unhealthy;
    has_crashed && now.unix_ms().saturating_sub(failure.at.unix_ms()) >= CRASH_GRACE_PERIOD_MS
}

fn memory_shortages(records: &InstanceRecords) -> Vec<Problem> {
    let short = records
        .values()
        .filter(|record| record.loan().is_some_and(|loan| loan.is_short));
    short
        .map(|record| Problem::MemoryShortage {
            id: record.id,
            name: record.spec.name.clone(),
        })
        .collect()
}

/// Returns whether two readings appear to be of the same file system, allowing for small writes between them.
fn is_same_file_system(left: FsUsage, right: FsUsage) -> bool {
    left.total == right.total && left.available.0.abs_diff(right.available.0) < 64
}

/// Returns the storage pools that have been unavailable for longer than a disk takes to spin up.
fn unavailable_pools(
    pools: &[StorageStatus],
    since: &mut BTreeMap<String, Instant>,
    now: Instant,
) -> Vec<String> {
    let unavailable: Vec<&StorageStatus> = pools.iter().filter(|storage| storage.problem.is_some()).collect();
    since.retain(|name, _| unavailable.iter().any(|storage| storage.name == *name));
    let names = unavailable.into_iter().map(|storage| storage.name.clone());
    names
        .filter(|name| now.duration_since(*since.entry(name.clone()).or_insert(now)) >= STORAGE_GRACE_PERIOD)
        .collect()
}

fn latest<T: Clone>(source: &mut Option<watch::Receiver<Vec<T>>>) -> Vec<T> {
    source
        .as_mut()
        .map_or(Vec::new(), |source| source.borrow_and_update().clone())
}

/// Waits until a source has a new value. Never returns if there is no source.
async fn changed<T>(source: &mut Option<watch::Receiver<T>>) {
    let is_changed = match source {
        Some(source) => source.changed().await.is_ok(),
        None => false,
    };
    if !is_changed {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_is_reported_once_it_has_kept_crashing() {
        let second = |second: i64| Timestamp::from_unix_ms(1_800_000_000_000 + second * 1000).unwrap();
        let is_reported = |state, code, after| {
            let mut launch = crate::state::testing::launch(1, false);
            launch.container = Some(Box::new(api::ContainerStatus {
                state,
                ..api::ContainerStatus::default()
            }));
            let mut record = crate::state::testing::record(128, 16);
            record.launch = Some(launch);
            record.status.failure = Some(api::Failure {
                code,
                message: String::new(),
                log: String::new(),
                at: second(0),
            });
            keeps_crashing(&record, second(after))
        };

        assert!(is_reported(
            ContainerState::Restarting,
            ErrorCode::ContainerFailed,
            60
        ));
        assert!(is_reported(
            ContainerState::Running,
            ErrorCode::ContainerFailed,
            60
        ));
        assert!(!is_reported(
            ContainerState::Running,
            ErrorCode::ContainerFailed,
            35
        ));
        assert!(!is_reported(
            ContainerState::Unhealthy,
            ErrorCode::ContainerFailed,
            60
        ));
        assert!(!is_reported(ContainerState::Running, ErrorCode::NoNetwork, 60));
    }

    #[test]
    fn storage_is_reported_only_after_grace_period() {
        let nas = StorageStatus {
            is_default: false,
            is_local: false,
            is_evacuated: false,
            id: uuid::Uuid::nil(),
            name: "nas".to_owned(),
            path: PathBuf::from("/mnt/nas"),
            backend: crate::storage::pools::StorageBackend::Directory,
            problem: Some("it has not responded yet".to_owned()),
            space: crate::storage::pools::StorageSpace::default(),
        };
        let recovered = StorageStatus {
            problem: None,
            ..nas.clone()
        };
        let (start, mut since) = (Instant::now(), BTreeMap::new());
        let mut is_reported = |storage: &StorageStatus, after: u64| {
            let now = start + Duration::from_secs(after);
            !unavailable_pools(std::slice::from_ref(storage), &mut since, now).is_empty()
        };
        assert!(!is_reported(&nas, 0), "the disk may be spinning up");
        assert!(is_reported(&nas, 60));
        assert!(!is_reported(&recovered, 120));
        assert!(!is_reported(&nas, 180));
    }
}
