//! Agent startup and shutdown: builds the components, starts their background tasks and serves the REST API
//! until a signal arrives.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::backup::{BackupBrowser, BackupManager, PoolComponents};
use crate::certificates::CertificateManager;
use crate::cluster::etcd::ClusterStore;
use crate::cluster::images::PoolImages;
use crate::cluster::mesh::ClusterNetwork;
use crate::cluster::service_registry::ServiceRegistry;
use crate::cluster::view::PoolView;
use crate::compute::export::ExportManager;
use crate::compute::fencing::{LeaseManager, watchdog};
use crate::compute::image_watch::watch_images;
use crate::compute::lending::MemoryLender;
use crate::compute::manager::{CONCURRENT_WRITES_MAX, InstanceManager};
use crate::compute::metrics::{UsageMonitor, run_sampling_loop};
use crate::compute::neighbour_memory::NeighbourMemory;
use crate::compute::rbd_upkeep::run_rbd_upkeep;
use crate::compute::reconciler::{
    BootOrder, IoReadings, MAX_CONCURRENT_DISK_COPIES, MAX_CONCURRENT_LAUNCHES, Reconciler,
    ReconcilerContext, ReleasedPorts,
};
use crate::compute::recycle_bin::{RecycleBin, run_purge_loop};
use crate::compute::shutdown::shut_down_guests_in_order;
use crate::compute::start_checks::AdmissionController;
pub use crate::compute::startup::{AgentConfig, AgentError};
use crate::ha::HaManager;
use crate::host::{self, HostInfoCache, HostProbe, HostProbeSettings};
use crate::host_interfaces::InterfaceChanger;
use crate::hypervisor::Hypervisors;
use crate::hypervisor::cgroups::CgroupManager;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::hypervisor::microvm::SavedStateCache;
use crate::images::ImageStore;
use crate::images::downloads::DownloadManager;
use crate::labs::LabManager;
use crate::monitoring::health::{DiskMonitor, HealthMonitor};
use crate::monitoring::history::HistoryKeeper;
use crate::monitoring::incidents::{IncidentLog, IncidentRecorder};
use crate::monitoring::metrics::run_recorder;
use crate::monitoring::prometheus::listener::MetricsListener;
use crate::monitoring::upgrade_notice::{AffectedObjects, OpenPorts, UpgradeNotice};
use crate::names::NameManager;
use crate::network::PoolNetwork;
use crate::notifications::{Notifier, PoolNotifier};
use crate::operations::{self, BatchRunner, EditRunner};
use crate::power::PowerManager;
use crate::replacement::ReplacementCoordinator;
use crate::replication::registrar::Registrar;
use crate::replication::{ReplicaStore, ReplicationManager};
use crate::scheduler::auto_balance::AutoBalancer;
use crate::scheduler::evacuation::StorageEvacuator;
use crate::scheduler::executor::PlanExecutor;
use crate::self_test::SelfTester;
use crate::server::audit_copies::{self, AuditCopies};
use crate::server::audit_log::AuditLog;
use crate::server::{self, AgentSocket, SocketAccess};
use crate::services::ServiceManager;
use crate::state::db::{InstanceDb, InstanceRecord};
use crate::state::events::EventLog;
use crate::state::manifest::InstanceManifest;
use crate::state::registry::InstanceRegistry;
use crate::state::tasks::TaskLog;
use crate::storage::pools::StoragePools;
use crate::sys::clock::now;
use crate::sys::fs::FileError;
use crate::sys::lockfile;
use crate::sys::paths::AgentPaths;
use crate::sys::runtime_dir::RuntimeDir;
use crate::sys::spawn::SpawnBoxed as _;
use crate::sys::steady_clock;
use crate::sys::unsaved_state;
use crate::updates::{HostUpdater, UpdateCoordinator};
use crate::ups::UpsMonitor;
use crate::users::UserManager;
use crate::vm_import::VmImporter;
use crate::web_console::WebConsole;

/// Time that background tasks get at shutdown to finish their current step.
const TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for recording in the cluster store that this host's instances must not fail over.
const HA_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// File name of the pool API's socket in the runtime directory.
const POOL_SOCKET: &str = "pool.sock";
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// Runs the agent until SIGTERM, SIGINT or SIGHUP.
///
/// Guests outlive the agent, unless systemd is about to kill them too. In that case they are shut down
/// gracefully first.
pub async fn run(config: AgentConfig) -> Result<(), AgentError> {
    let files_max = raise_file_limit();
    let stop = CancellationToken::new();
    let signals = cancel_on_signal(stop.clone())?;
    let paths = &config.paths;
    paths.create_dirs()?;
    // Three locks, counting the socket's: two agents must never share an instance database, guest sockets or
    // the API socket.
    let state_lock = lockfile::acquire(&paths.state_lock()).await?;
    let runtime_dir = RuntimeDir::acquire(paths).await?;
    let socket = AgentSocket::open(&paths.socket, SocketAccess::Administrators).await?;
    let (router, agent) = start(&config, state_lock.follows_requested_shutdown(), &stop).await?;
    state_lock.set_shutdown_requested(false);
    tracing::info!(socket = %paths.socket.display(), state = %paths.state_dir.display(), files_max, "listening");
    let on_stop = async {
        stop.cancelled().await;
        state_lock.set_shutdown_requested(true);
        let release = tokio::time::timeout(HA_RELEASE_TIMEOUT, agent.ha.release_instances_on_exit());
        let (released, is_shutting_down) = tokio::join!(release, host::is_shutting_down());
        if released.is_err() {
            tracing::warn!(
                "timed out releasing HA-protected instances; they may fail over unless the agent restarts soon"
            );
        }
        is_shutting_down
    };
    // Not `stop`: the directory must stay locked until the guests have been dealt with.
    let release_runtime_dir = CancellationToken::new();
    tokio::spawn(runtime_dir.maintain(release_runtime_dir.clone()));
    let ((), must_stop_guests) = tokio::join!(server::serve(socket, router, stop.clone()), on_stop);
    if must_stop_guests {
        tracing::info!("stopping the agent and its guests: systemd is shutting down");
        agent.stop_with_guests(config.shutdown_deadline).await?;
    } else {
        tracing::info!("stopping the agent; guests keep running");
        agent.stop().await;
    }
    release_runtime_dir.cancel();
    signals.abort();
    Ok(())
}

/// Components that need an orderly shutdown.
struct RunningAgent {
    reconciler: Arc<Reconciler>,
    registry: Arc<InstanceRegistry>,
    hypervisors: Arc<Hypervisors>,
    files: InstanceFiles,
    ha: Arc<HaManager>,
    task_log: Arc<TaskLog>,
    /// Background tasks, console sessions, and writes whose clients have disconnected.
    tasks: TaskTracker,
}

impl RunningAgent {
    fn new(api: &server::ApiState) -> Self {
        let instances = &api.instances;
        Self {
            reconciler: Arc::clone(&instances.reconciler),
            registry: Arc::clone(&instances.registry),
            hypervisors: Arc::clone(&instances.admission.hypervisors),
            files: instances.files.clone(),
            ha: Arc::clone(&api.ha),
            task_log: Arc::clone(&instances.task_log),
            tasks: api.tasks.clone(),
        }
    }

    async fn stop(self) {
        if tokio::time::timeout(HA_RELEASE_TIMEOUT, self.ha.release_instances())
            .await
            .is_err()
        {
            tracing::warn!(
                "timed out releasing HA-protected instances; they may fail over unless the agent restarts soon"
            );
        }
        self.tasks.close();
        let tasks = async {
            self.reconciler.join().await;
            self.tasks.wait().await;
        };
        if tokio::time::timeout(TASK_SHUTDOWN_TIMEOUT, tasks).await.is_err() {
            tracing::warn!("some tasks did not stop in time; their work resumes at the next start");
        }
        self.task_log.save().await;
        self.registry.close().await;
    }

    async fn stop_with_guests(self, deadline: Duration) -> Result<(), FileError> {
        let (hypervisors, files) = (Arc::clone(&self.hypervisors), self.files.clone());
        let name = |(id, record): (&Uuid, &InstanceRecord)| (*id, record.spec.name.clone());
        let names: BTreeMap<Uuid, String> =
            (self.registry.read(|records| records.iter().map(name).collect())).await;
        let priority = |(id, record): (&Uuid, &InstanceRecord)| (*id, record.spec.autostart.priority);
        let priorities: BTreeMap<Uuid, u32> = (self
            .registry
            .read(|records| records.iter().map(priority).collect()))
        .await;
        self.stop().await;
        shut_down_guests_in_order(&hypervisors, &files, &names, &priorities, deadline)
            .await
            .map(|_| ())
    }
}

/// Builds all components and starts their background tasks. Returns the router for the API socket.
async fn start(
    config: &AgentConfig,
    previous_exit_was_requested: bool,
    stop: &CancellationToken,
) -> Result<(axum::Router, RunningAgent), AgentError> {
    let paths = &config.paths;
    let (tasks, boot_id) = (TaskTracker::new(), boot_id()?);
    tasks.spawn_boxed(unsaved_state::open(&paths.state_dir, &paths.runtime_dir, stop));
    tasks.spawn_boxed(steady_clock::open(&paths.state_dir, &boot_id, stop));
    let (storage_pools, files) = open_storage(paths).await?;
    let images = Arc::new(ImageStore::open(&paths.state_dir)?);
    host::load_kvm_module().await;
    let events = Arc::new(EventLog::new(random_epoch()));
    let host_info =
        Arc::new(HostInfoCache::init(host_probe(config), Arc::clone(&images), Arc::clone(&events)).await?);
    let task_log = TaskLog::open(&paths.state_dir, &events);
    let downloads = open_downloads(paths, &images, &events, &task_log, &tasks, stop);
    let upgrade_notice = Arc::new(UpgradeNotice::open(&paths.state_dir, now()));
    let db = InstanceDb::open(&paths.state_dir).await?;
    let registry = Arc::new(InstanceRegistry::load(db, Arc::clone(&events)).await?);
    let recycle_bin = Arc::new(RecycleBin::open(&files)?);
    recover_stray_dirs(&registry, &files, &recycle_bin).await?;
    let hypervisors = Arc::new(Hypervisors::new(
        &files,
        &host_info.current().hardware_virtualization,
    ));
    let admission = Arc::new(AdmissionController {
        registry: Arc::clone(&registry),
        hypervisors: Arc::clone(&hypervisors),
        images: Arc::clone(&images),
        downloads: Arc::clone(&downloads),
        facts: Arc::clone(&host_info),
        files: files.clone(),
        allocatable_disk: config.disk_cap,
        neighbours: NeighbourMemory::default(),
        occupancy: Arc::default(),
    });
    tasks.spawn_boxed(Arc::clone(&admission).bind_stored_instances());
    let network = start_network(config, &registry, &storage_pools, &tasks, stop);
    let services = Arc::new(ServiceRegistry::open(&paths.state_dir, host_info.tombstones()));
    let mesh = ClusterNetwork::new(paths, &host_info, &registry, &events, &network, &services)?;
    let mesh = Arc::new(mesh.with_pool_networking(config.wants_pool_network));
    let watchdog = watchdog::WatchdogSupervisor::new(config.watchdog.clone(), paths);
    let leases = Arc::new(LeaseManager::new(&paths.runtime_dir, &files, watchdog));
    let replicas = ReplicaStore::new(&files, &boot_id);
    let boot_order = registry
        .read(|records| BootOrder::after_boot(records, &boot_id))
        .await;
    let context = ReconcilerContext {
        registry: Arc::clone(&registry),
        start_checks: Arc::clone(&admission),
        hypervisors: Arc::clone(&hypervisors),
        images: Arc::clone(&images),
        downloads: Arc::clone(&downloads),
        files: files.clone(),
        recycle_bin: Arc::clone(&recycle_bin),
        network: Arc::clone(&network),
        task_log: Arc::clone(&task_log),
        released_ports: ReleasedPorts::default(),
        io_readings: IoReadings::default(),
        lender: MemoryLender::default(),
        permits: Arc::clone(&leases),
        limits: CgroupManager::detect(),
        boot_id,
        boot_order,
        previous_exit_was_requested,
        local_copy_slots: Semaphore::new(MAX_CONCURRENT_DISK_COPIES),
        storage_copy_slots: Semaphore::new(MAX_CONCURRENT_DISK_COPIES),
        launch_slots: Semaphore::new(MAX_CONCURRENT_LAUNCHES),
    };
    let reconciler = Arc::new(Reconciler::new(context, stop.clone()));
    let instances = Arc::new(InstanceManager {
        registry: Arc::clone(&registry),
        reconciler: Arc::clone(&reconciler),
        admission: Arc::clone(&admission),
        files: files.clone(),
        recycle_bin: Arc::clone(&recycle_bin),
        task_log,
        write_permits: Arc::new(Semaphore::new(CONCURRENT_WRITES_MAX)),
    });
    (instance_ids(&registry).await.into_iter()).for_each(|id| reconciler.wake(id));
    let replication = ReplicationManager::new(&mesh, &instances, &network, replicas);
    let api = build_api_state(
        config,
        CoreComponents {
            instances,
            images,
            downloads,
            events,
            mesh,
            replication: Arc::new(replication),
            leases,
            service_registry: services,
            upgrade_notice,
        },
        (&tasks, stop),
    )?;
    spawn_background_tasks(config, &api, &storage_pools, recycle_bin);
    let agent = RunningAgent::new(&api);
    Ok((server::router(api), agent))
}

/// Opens and probes the storage pools, then opens the instance directories.
async fn open_storage(paths: &AgentPaths) -> Result<(Arc<StoragePools>, InstanceFiles), AgentError> {
    let storage_pools = Arc::new(StoragePools::open(&paths.state_dir)?);
    storage_pools.probe_at_startup().await;
    let files = InstanceFiles::open(&paths.state_dir, &paths.runtime_dir)?;
    let files = files.with_storages(Arc::clone(&storage_pools));
    Ok((storage_pools, files))
}

fn open_downloads(
    paths: &AgentPaths,
    images: &Arc<ImageStore>,
    events: &Arc<EventLog>,
    task_log: &Arc<TaskLog>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> Arc<DownloadManager> {
    DownloadManager::open(
        Arc::clone(images),
        Arc::clone(events),
        Arc::clone(task_log),
        paths.state_dir.join("catalogue.json"),
        tasks.clone(),
        stop.clone(),
    )
}

/// Components from which the rest of the API state is built.
struct CoreComponents {
    instances: Arc<InstanceManager>,
    images: Arc<ImageStore>,
    downloads: Arc<DownloadManager>,
    events: Arc<EventLog>,
    mesh: Arc<ClusterNetwork>,
    replication: Arc<ReplicationManager>,
    leases: Arc<LeaseManager>,
    service_registry: Arc<ServiceRegistry>,
    upgrade_notice: Arc<UpgradeNotice>,
}

/// Builds the state shared by the REST handlers, and starts the metrics listener.
fn build_api_state(
    config: &AgentConfig,
    core: CoreComponents,
    (tasks, stop): (&TaskTracker, &CancellationToken),
) -> Result<server::ApiState, AgentError> {
    let (state_dir, runtime_dir) = (&config.paths.state_dir, &config.paths.runtime_dir);
    let CoreComponents {
        instances,
        images,
        downloads,
        events,
        mesh,
        replication,
        leases,
        service_registry,
        upgrade_notice,
    } = core;
    let usage = Arc::new(UsageMonitor::new(state_dir)?);
    let pool_view = Arc::new(PoolView::new(&mesh, &instances, &usage));
    let services = ServiceManager::new(
        state_dir,
        runtime_dir,
        &service_registry,
        &mesh,
        &instances,
        &pool_view,
    );
    let plan_executor = Arc::new(PlanExecutor::open(state_dir, &replication, &events));
    let facts = &instances.admission.facts;
    let auto_balancer = AutoBalancer::new(&pool_view, &plan_executor, facts);
    let users = Arc::new(UserManager::open(state_dir, &instances, &mesh));
    let notifier = Arc::new(Notifier::open(state_dir));
    let pool = PoolComponents {
        services: Arc::clone(&service_registry),
        notifier: Arc::clone(&notifier),
        view: Arc::clone(&pool_view),
    };
    let backups = BackupManager::open(state_dir, &instances, &replication, &leases, &users, pool);
    let backups = Arc::new(backups);
    let (metrics_listener, listener_task) = MetricsListener::open(state_dir);
    let ha = start_ha(config, &mesh, &replication, &leases, (tasks, stop));
    let updater = HostUpdater::open(state_dir, &boot_id()?, facts, &mesh, &ha, &events);
    let certificates = CertificateManager::new(&mesh, service_registry);
    let updates = UpdateCoordinator::open(state_dir, updater, &pool_view, &replication, &plan_executor);
    let operations = operations::Environment::new(&config.paths, &mesh, &instances.task_log, (tasks, stop));
    let api = server::ApiState {
        batches: BatchRunner::open(state_dir, operations.clone()),
        edits: EditRunner::open(state_dir, operations.clone()),
        onboarding: operations::Onboarding::new(state_dir, operations),
        audit: AuditLog::new(state_dir),
        audit_copies: AuditCopies::new(state_dir),
        interfaces: InterfaceChanger::open(state_dir, &replication, &ha, &pool_view, (tasks, stop)),
        power: PowerManager::new(runtime_dir, &mesh, &ha, &updates, &events),
        updates,
        replacements: ReplacementCoordinator::open(
            &config.paths,
            &replication,
            &pool_view,
            &plan_executor,
            &ha,
            &backups,
        ),
        self_tester: SelfTester::open(&config.paths, &replication),
        ups: UpsMonitor::open(state_dir, &ha, &events),
        exports: ExportManager::open(state_dir, &instances, &images, (tasks, stop)),
        backup_browser: BackupBrowser::new(&config.paths, &backups, tasks, stop),
        backups,
        labs: LabManager::new(&config.paths, &mesh, &pool_view, &users, &instances),
        users,
        web_console: WebConsole::new(&mesh),
        names: NameManager::new(&certificates, &instances, &pool_view),
        certificates,
        vm_imports: VmImporter::open(&instances, tasks, stop),
        evacuator: StorageEvacuator::new(&replication, &pool_view),
        disk_health: Arc::default(),
        pool_images: PoolImages::new(&mesh, &instances, &events),
        plan_executor,
        auto_balancer: Arc::new(auto_balancer),
        pool_view,
        ha,
        pool_notifier: PoolNotifier::new(&notifier, &mesh),
        notifier,
        incidents: Arc::new(IncidentLog::open(state_dir)),
        history: HistoryKeeper::new(&replication),
        services: Arc::new(services),
        name_claims: Arc::default(),
        edit_locks: Arc::default(),
        stream_permits: Arc::new(Semaphore::new(usize::from(server::EVENT_STREAMS_MAX))),
        tasks: tasks.clone(),
        cancel: stop.clone(),
        instances,
        images,
        downloads,
        events,
        cluster_network: mesh,
        replication,
        usage,
        upgrade_notice,
        usage_counters: watch::Sender::default(),
        metrics_listener,
    };

    let network = Arc::clone(&api.cluster_network);
    let metrics = server::metrics_router(api.clone());
    tasks.spawn_boxed(listener_task.run(metrics, move || network.lan(), stop.clone()));
    Ok(api)
}

/// Spawns the periodic background tasks and, if this agent manages the pool network, the pool API and the
/// cluster network.
fn spawn_background_tasks(
    config: &AgentConfig,
    api: &server::ApiState,
    storage_pools: &Arc<StoragePools>,
    recycle_bin: Arc<RecycleBin>,
) {
    let (tasks, stop, admission) = (&api.tasks, &api.cancel, &api.instances.admission);
    tasks.spawn_boxed(Arc::clone(&api.instances.task_log).run(stop.clone()));
    spawn_health_monitor(config, api, storage_pools);
    if config.manages_pool_network() {
        tasks.spawn_boxed(crate::network::set_up_interfaces(
            config.keeps_offloads,
            stop.clone(),
        ));
    }
    tasks.spawn_boxed(Arc::clone(&api.history).run(stop.clone()));
    tasks.spawn_boxed(audit_copies::run(
        api.audit.clone(),
        Arc::clone(&api.audit_copies),
        Arc::clone(&api.cluster_network),
        stop.clone(),
    ));
    let incidents = IncidentRecorder {
        log: Arc::clone(&api.incidents),
        mesh: Arc::clone(&api.cluster_network),
        ha: Arc::clone(&api.ha),
        registry: Arc::clone(&api.instances.registry),
        backups: Arc::clone(&api.backups),
        notifier: Arc::clone(&api.notifier),
    };
    tasks.spawn_boxed(incidents.run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.pool_notifier).run(stop.clone()));
    tasks.spawn_boxed(run_sampling_loop(
        Arc::clone(&api.usage),
        Arc::clone(&api.instances),
        Arc::clone(&api.events),
        stop.clone(),
    ));
    tasks.spawn_boxed(watch_images(
        Arc::clone(&api.images),
        Arc::clone(&api.events),
        stop.clone(),
    ));
    tasks.spawn_boxed(run_recorder(
        Arc::clone(&api.instances),
        api.usage_counters.clone(),
        stop.clone(),
    ));
    tasks.spawn_boxed(Arc::clone(&api.instances).run_snapshot_schedules(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.instances).run_rehearsal_expiry(stop.clone()));
    tasks.spawn_boxed(crate::apps::run(
        Arc::clone(&api.instances),
        Arc::clone(&api.users),
        Arc::clone(api.cluster_network.network()),
        Arc::clone(&api.vm_imports),
        stop.clone(),
    ));
    tasks.spawn_boxed(crate::apps::ImagePreparer::new(&config.paths, &api.instances).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.names).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.labs).run(stop.clone()));
    tasks.spawn_boxed(crate::apps::watch(Arc::clone(&api.instances), stop.clone()));
    tasks.spawn_boxed(Arc::clone(&admission.facts).run(stop.clone()));
    tasks.spawn_boxed(run_purge_loop(recycle_bin, stop.clone()));
    tasks.spawn_boxed(run_rbd_upkeep(admission.files.clone(), stop.clone()));
    tasks.spawn_boxed(SavedStateCache::new(&config.paths.state_dir).prune_periodically(stop.clone()));
    tasks.spawn_boxed(Arc::clone(storage_pools).run(
        Arc::clone(&admission.registry),
        admission.facts.current().id,
        stop.clone(),
    ));
    tasks.spawn_boxed(Arc::clone(&api.replication).run(stop.clone()));
    tasks.spawn_boxed(Registrar::start(
        Arc::clone(&api.replication),
        &api.events,
        stop.clone(),
    ));
    tasks.spawn_boxed(Arc::clone(&api.replication).run_replica_gc(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.replication).run_image_gc(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.plan_executor).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.pool_images).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.evacuator).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.updates).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.replacements).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.self_tester).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.ups).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.power).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.services).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.backups).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.backups).run_restore_tests(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.users).run_expiry(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.certificates).run(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.web_console).run(config.paths.clone(), stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.vm_imports).run());
    tasks.spawn_boxed(Arc::clone(&api.auto_balancer).run(stop.clone()));
    if config.manages_pool_network() || rustix::process::geteuid().is_root() {
        let path = config.paths.runtime_dir.join(POOL_SOCKET);
        tasks.spawn_boxed(serve_pool_api(
            path,
            server::pool_api_router(api.clone()),
            stop.clone(),
        ));
    }
    spawn_cluster_tasks(config, api);
}

/// Spawns the health checks, and the tasks that feed them.
fn spawn_health_monitor(config: &AgentConfig, api: &server::ApiState, storage_pools: &Arc<StoragePools>) {
    let (tasks, stop, admission) = (&api.tasks, &api.cancel, &api.instances.admission);
    let health = HealthMonitor::new(admission, storage_pools, &api.notifier, &config.paths.state_dir);
    let health = health.with_network(api.cluster_network.network());
    let health = health.with_sources(&api.backups, &api.ha, &api.replication);
    let disk_monitor = DiskMonitor {
        instances: Arc::clone(&api.instances),
        backups: Arc::clone(&api.backups),
        replication: Arc::clone(&api.replication),
        readings: Arc::clone(&api.disk_health),
    };
    let health = health.with_disks(disk_monitor, tasks, stop);
    let affected = AffectedObjects {
        instances: Arc::clone(&api.instances),
        network: Arc::clone(api.cluster_network.network()),
        images: Arc::clone(&api.pool_images),
        users: Arc::clone(&api.users),
        open_ports: OpenPorts {
            network: Arc::clone(&api.cluster_network),
            services: Arc::clone(&api.services),
            metrics_listener: api.metrics_listener.clone(),
        },
    };
    let health = health.with_upgrade_notice(&api.upgrade_notice, affected, tasks, stop);
    let health = health.with_overruled_changes(api.edited_stores(), tasks, stop);
    let health = health.with_peer_clocks(&api.cluster_network, tasks, stop);
    tasks.spawn_boxed(
        health
            .with_images(&api.pool_images)
            .with_ups(&api.ups)
            .with_revocations(&api.users)
            .with_certificates(&api.certificates)
            .run(stop.clone()),
    );
}

/// Spawns the gossip and, if this agent manages the pool network, the cluster network.
fn spawn_cluster_tasks(config: &AgentConfig, api: &server::ApiState) {
    let (tasks, stop, mesh) = (&api.tasks, &api.cancel, &api.cluster_network);

    // The stores also follow the pool and apply its deletions in their rounds, so a host without peers needs them too.
    tasks.spawn_boxed(Arc::clone(mesh).run_gossip(stop.clone()));
    tasks.spawn_boxed(Arc::clone(mesh).run_record_gossip(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.users).run_gossip(stop.clone()));
    tasks.spawn_boxed(Arc::clone(&api.users).run_revocations(stop.clone()));

    if config.manages_pool_network() {
        tasks.spawn_boxed(Arc::clone(mesh).run_firewall_gossip(stop.clone()));
        tasks.spawn_boxed(Arc::clone(mesh).run_tombstone_gossip(stop.clone()));
        tasks.spawn_boxed(Arc::clone(mesh).run(server::peer_routers(api), stop.clone()));
    }
}

/// Serves the token-authenticated pool API at `path` until `stop` is cancelled.
async fn serve_pool_api(path: PathBuf, router: axum::Router, stop: CancellationToken) {
    match AgentSocket::open(&path, SocketAccess::AllUsers).await {
        Ok(socket) => server::serve(socket, router, stop).await,
        Err(error) => tracing::warn!(
            error = &error as &dyn std::error::Error,
            "cannot open the pool API socket; the pool API is unavailable on this host"
        ),
    }
}

/// Creates the HA manager. Its tasks run only with pool networking, which the cluster network requires.
fn start_ha(
    config: &AgentConfig,
    mesh: &Arc<ClusterNetwork>,
    replication: &Arc<ReplicationManager>,
    leases: &Arc<LeaseManager>,
    (tasks, stop): (&TaskTracker, &CancellationToken),
) -> Arc<HaManager> {
    let store = Arc::new(ClusterStore::new(&config.paths.state_dir, mesh));
    let ha = Arc::new(HaManager::new(&store, replication, leases));
    replication.set_ha_coordinator(Arc::<HaManager>::downgrade(&ha));
    if config.wants_pool_network {
        tasks.spawn_boxed(store.run(stop.clone()));
        tasks.spawn_boxed(Arc::clone(&ha).run_heartbeat(stop.clone()));
        tasks.spawn_boxed(Arc::clone(&ha).run(stop.clone()));
    } else {
        ha.skip_heartbeats();
    }
    ha
}

/// Creates the pool network, and starts maintaining it if this agent manages it.
fn start_network(
    config: &AgentConfig,
    registry: &Arc<InstanceRegistry>,
    storage_pools: &Arc<StoragePools>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> Arc<PoolNetwork> {
    let network = Arc::new(
        PoolNetwork::new(&config.paths.runtime_dir, registry)
            .with_stored_addresses(&config.paths.state_dir)
            .with_storage_pools(storage_pools, &config.paths.state_dir)
            .with_allowed_interfaces(&config.allowed_interfaces),
    );
    if config.manages_pool_network() {
        tasks.spawn_boxed(Arc::clone(&network).run(stop.clone()));
    }
    network
}

fn host_probe(config: &AgentConfig) -> HostProbe {
    HostProbe::new(HostProbeSettings {
        state_dir: config.paths.state_dir.clone(),
        runtime_dir: config.paths.runtime_dir.clone(),
        memory_cap: config.memory_cap,
        wants_pool_network: config.wants_pool_network,
    })
}

async fn instance_ids(registry: &InstanceRegistry) -> Vec<Uuid> {
    registry.read(|records| records.keys().copied().collect()).await
}

/// Recovers instance directories that have no database row. Each is registered again if possible, or else put
/// in the recycle bin. If both fail, it is only logged.
async fn recover_stray_dirs(
    registry: &InstanceRegistry,
    files: &InstanceFiles,
    recycle_bin: &RecycleBin,
) -> Result<(), FileError> {
    let ids = instance_ids(registry).await;
    let has_row = |id: Uuid| {
        let quarantined = registry.quarantined_rows();
        ids.contains(&id) || quarantined.iter().any(|row| row.uuid() == Some(id))
    };
    for stray in files.scan_for_strays(has_row)? {
        if !adopt_stray_dir(registry, files, &stray).await && !recycle_bin.adopt_stray(&stray) {
            tracing::warn!(
                path = %stray.display(),
                remedy = "to reuse a disk in this directory, create an instance with a disk of the same size, stop it, and \
                    replace its disk with this one",
                "directory belongs to no instance in the database; leaving it untouched"
            );
        }
    }
    Ok(())
}

/// Registers an instance from the manifest in its directory. Returns whether that succeeded.
async fn adopt_stray_dir(registry: &InstanceRegistry, files: &InstanceFiles, stray: &Path) -> bool {
    let record = InstanceManifest::read(stray).and_then(InstanceManifest::into_record);
    // A previous agent may have reassigned the disks to another instance and exited before renaming the
    // directory.
    let ensure_in_place = |record: &InstanceRecord| {
        let expected = files.state_dir(record.id);
        expected == stray || (!expected.exists() && std::fs::rename(stray, &expected).is_ok())
    };
    let Some(record) = record.filter(ensure_in_place) else {
        return false;
    };
    let (id, name) = (record.id, record.spec.name.clone());
    match registry.adopt(record).await {
        Ok(()) => {
            tracing::warn!(instance = %id, name, "instance was missing from the database; registered it again with its disks");
            true
        }
        Err(error) => {
            tracing::warn!(
                instance = %id, name, error = &error as &dyn std::error::Error,
                "instance was missing from the database and cannot be registered again; restore it from the recycle bin"
            );
            false
        }
    }
}

/// Raises the soft limit on open files to the hard limit, and returns the resulting limit. The default of
/// 1024 is too low: every connection, console and guest needs file descriptors.
fn raise_file_limit() -> Option<u64> {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    getrlimit(Resource::Nofile).current
}

/// Returns a number that identifies this run of the agent: the random half of a `UUIDv7`.
fn random_epoch() -> u64 {
    Uuid::now_v7().as_u64_pair().1
}

fn boot_id() -> Result<String, AgentError> {
    let text = std::fs::read_to_string(BOOT_ID_PATH).map_err(|err| AgentError::System {
        operation: "read the kernel's boot ID",
        err,
    })?;
    Ok(text.trim().to_owned())
}

fn cancel_on_signal(stop: CancellationToken) -> Result<tokio::task::AbortHandle, AgentError> {
    let catch = |kind| {
        signal(kind).map_err(|err| AgentError::System {
            operation: "install signal handlers",
            err,
        })
    };
    let (mut terminate, mut interrupt) = (catch(SignalKind::terminate())?, catch(SignalKind::interrupt())?);
    // SIGHUP comes from a closing terminal, and from systemd right after SIGTERM when a login session ends.
    // Without a handler it would kill the agent in mid-shutdown. If it is already ignored, as under nohup(1),
    // it stays ignored.
    let mut hangup = if is_sighup_ignored() {
        None
    } else {
        Some(catch(SignalKind::hangup())?)
    };
    let task = tokio::spawn(async move {
        let hung_up = async {
            match &mut hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM"),
            _ = interrupt.recv() => tracing::info!("SIGINT"),
            _ = hung_up => tracing::info!("SIGHUP"),
        }
        stop.cancel();
    });
    Ok(task.abort_handle())
}

/// Returns whether this process was started with SIGHUP ignored.
///
/// Source: proc(5). `SigIgn` in `/proc/pid/status` is a mask in which bit 0 is signal 1.
fn is_sighup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}
