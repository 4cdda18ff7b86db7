//! State of one pool's desktop backend, shared by the window and the HTTP server, with ordered startup and shutdown.

pub(crate) mod active_uploads;
pub(crate) mod batches;
pub(crate) mod image_relays;
pub(crate) mod installations;
pub(crate) mod opened_archive;
pub(crate) mod package_slot;
pub(crate) mod pending_creates;
pub mod pools;
pub(crate) mod port_tunnels;
pub(crate) mod recent_plans;
pub(crate) mod upload_turn;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::client::Client;
use api::client::ClientError;
use api::{Instance, Timestamp};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::clock;
use crate::contract::HostAddress;
use crate::dial::DialCredentials;
use crate::dial::serving_host::ServingHost;
use crate::error::AppError;
use crate::history::recorder::Recorder;
use crate::history::{History, HistoryError, SavedHost, USAGE_RETENTION};
use crate::pool::{LOAD_BUCKET_S, Pool};
use crate::sessions::HostSessions;
use active_uploads::ActiveUploads;
use batches::RunningBatches;
use image_relays::ImageRelays;
use installations::Installations;
use opened_archive::OpenedArchive;
use package_slot::PackageSlot;
use pending_creates::PendingCreates;
use pools::{FIRST_POOL, Pools};
use port_tunnels::PortTunnels;
use recent_plans::RecentPlans;
use upload_turn::UploadTurn;

/// The running desktop backend of one pool.
pub struct App {
    pools: Arc<Pools>,
    pool_id: Uuid,
    data_dir: PathBuf,
    pool: Arc<Pool>,
    history: History,
    recorder: Recorder,
    hosts: HostSessions,
    pending_creates: PendingCreates,
    batches: RunningBatches,
    opened_archive: OpenedArchive,
    port_tunnels: PortTunnels,
    plans: RecentPlans,
    image_relays: ImageRelays,
    uploads: ActiveUploads,
    import_upload_turn: UploadTurn,
    installations: Installations,
    uploaded_package: PackageSlot,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl App {
    /// Starts a session with each saved host of one pool. A desktop's first pool includes the local host, and lists
    /// it first.
    pub(crate) async fn start_pool(
        pools: &Arc<Pools>,
        pool_id: Uuid,
        history: History,
    ) -> Result<Arc<Self>, HistoryError> {
        let is_desktop = pools.serving_host.is_none();
        let saved = if is_desktop && pool_id == FIRST_POOL {
            load_saved_hosts(&history).await?
        } else {
            history.hosts().await?
        };
        let pool = Arc::new(Pool::new());
        let (recorder, recorder_task) = Recorder::new(history.clone(), Arc::clone(&pool));
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let app = Arc::new(Self {
            pools: Arc::clone(pools),
            pool_id,
            data_dir: pools.dir(pool_id),
            hosts: HostSessions::new(
                Arc::clone(&pool),
                recorder.clone(),
                Arc::clone(&pools.dialer),
                Arc::clone(&pools.boundaries),
            ),
            pool,
            history,
            recorder,
            pending_creates: PendingCreates::default(),
            batches: RunningBatches::default(),
            opened_archive: OpenedArchive::default(),
            port_tunnels: PortTunnels::default(),
            plans: RecentPlans::default(),
            image_relays: ImageRelays::default(),
            uploads: ActiveUploads::default(),
            import_upload_turn: UploadTurn::default(),
            installations: Installations::default(),
            uploaded_package: PackageSlot::default(),
            tasks,
            stop: stop.clone(),
        });
        app.tasks.spawn(recorder_task.run(stop));
        (pools.spawn_background)(&app);
        app.restore_load_history(&saved).await?;
        app.restore_instance_history().await?;
        for host in saved {
            let (id, last_seen) = (host.id, app.history.cached_host(host.id).await?);
            app.hosts.start_session(host, DialCredentials::default(), None);
            if let Some(last_seen) = last_seen {
                app.pool.modify(|view| view.restore_host(id, last_seen));
            }
        }
        Ok(app)
    }

    /// Restores the hosts' load history from earlier runs, so that placement has data from the start.
    async fn restore_load_history(&self, hosts: &[SavedHost]) -> Result<(), HistoryError> {
        let now = clock::now();
        let retention_ms = i64::try_from(USAGE_RETENTION.as_millis()).unwrap_or(i64::MAX);
        let since = Timestamp::from_unix_ms(now.unix_ms().saturating_sub(retention_ms)).unwrap_or(now);
        let loads = self.history.mean_cpu_loads(since, LOAD_BUCKET_S).await?;
        self.pool.modify(|view| {
            for (host, at, load) in loads {
                if hosts.iter().any(|saved| saved.id == host) {
                    view.record_host_load(host, at, load);
                }
            }
        });
        Ok(())
    }

    /// Restores instance locations and names from earlier runs, to detect migrations that happened while the
    /// app was closed and to avoid reusing the names of deleted instances.
    async fn restore_instance_history(&self) -> Result<(), HistoryError> {
        let (locations, names) = (
            self.history.locations().await?,
            self.history.instance_names().await?,
        );
        self.pool.modify(|view| {
            for name in names {
                view.restore_name(&name);
            }
            for location in locations {
                view.restore_location(location);
            }
        });
        Ok(())
    }

    /// Returns the registry of all pools.
    pub fn pools(&self) -> &Arc<Pools> {
        &self.pools
    }

    /// Returns the host that this backend runs on, if it is that of a web console.
    pub(crate) fn serving_host(&self) -> Option<&ServingHost> {
        self.pools.serving_host.as_deref()
    }

    pub(crate) fn pool_id(&self) -> Uuid {
        self.pool_id
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns the live pool view.
    pub fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }

    /// Returns the desktop app's database.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the host sessions.
    pub fn hosts(&self) -> &HostSessions {
        &self.hosts
    }

    pub(crate) fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    pub(crate) fn batches(&self) -> &RunningBatches {
        &self.batches
    }

    pub(crate) fn pending_creates(&self) -> &PendingCreates {
        &self.pending_creates
    }

    pub(crate) fn port_tunnels(&self) -> &PortTunnels {
        &self.port_tunnels
    }

    pub(crate) fn image_relays(&self) -> &ImageRelays {
        &self.image_relays
    }

    pub(crate) fn uploads(&self) -> &ActiveUploads {
        &self.uploads
    }

    pub(crate) fn import_upload_turn(&self) -> &UploadTurn {
        &self.import_upload_turn
    }

    pub(crate) fn installations(&self) -> &Installations {
        &self.installations
    }

    pub(crate) fn uploaded_package(&self) -> &PackageSlot {
        &self.uploaded_package
    }

    pub(crate) fn plans(&self) -> &RecentPlans {
        &self.plans
    }

    /// Returns a token that is cancelled at shutdown.
    pub fn shutdown_token(&self) -> &CancellationToken {
        &self.stop
    }

    /// Spawns a task that shutdown waits for. The task must exit when
    /// [`shutdown_token`](Self::shutdown_token) is cancelled.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Closes all sessions and consoles, flushes pending history and closes the databases, for this pool and all
    /// further ones. Guests and agents keep running.
    pub async fn shut_down(&self) {
        self.pools.shut_down_further().await;
        self.shut_down_pool().await;
    }

    pub(crate) async fn shut_down_pool(&self) {
        self.hosts.shut_down().await;
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.history.close().await;
    }

    /// Wraps an agent's error with the name of its host.
    pub(crate) fn agent_error(&self, host: Uuid, err: ClientError) -> AppError {
        AppError::Agent {
            host: self.host_name(host).unwrap_or_default(),
            err,
        }
    }

    /// Applies one of [`HostInfo`](api::HostInfo)'s checks of the agent's revision to a host and its name.
    #[doc(hidden)]
    pub fn check_agent(
        &self,
        host: Uuid,
        check: impl FnOnce(&api::HostInfo, &str) -> Result<(), api::ApiError>,
    ) -> Result<(), AppError> {
        let checked = self.pool().read(|view| {
            let host = view.host(host)?;
            Some(check(host.info.as_ref()?, &host.name))
        });
        let checked = checked.ok_or(AppError::UnknownHost { id: host })?;
        checked.map_err(AppError::AgentTooOld)
    }

    /// Sends requests to a host's agent. An error names the host.
    #[doc(hidden)]
    pub async fn call<T>(
        &self,
        host: Uuid,
        send: impl AsyncFnOnce(Client) -> Result<T, ClientError>,
    ) -> Result<T, AppError> {
        let result = send(self.hosts.client(host)?).await;
        result.map_err(|err| self.agent_error(host, err))
    }

    pub(crate) fn opened_archive(&self) -> &OpenedArchive {
        &self.opened_archive
    }

    /// Returns a host's display name.
    pub(crate) fn host_name(&self, host: Uuid) -> Option<String> {
        self.pool
            .read(|view| view.host(host).map(|host| host.name.clone()))
    }

    /// Adds a newly created instance to the pool view, unless its events arrived before the response.
    pub(crate) async fn add_created_instance(&self, host: Uuid, instance: &Instance) {
        let (events, locations) = self.pool.modify(|view| {
            let events = view.insert_created_instance(host, instance, clock::now());
            (events, view.take_unsaved_locations())
        });
        self.recorder.record_locations(locations).await;
        if let Some(name) = self.host_name(host) {
            self.recorder.record_events(&name, events).await;
        }
    }
}

/// Returns the saved hosts with the local host first, adding it on the first run.
async fn load_saved_hosts(history: &History) -> Result<Vec<SavedHost>, HistoryError> {
    let mut saved = history.hosts().await?;
    let is_local = |host: &SavedHost| host.address == HostAddress::Local;
    if let Some(position) = saved.iter().position(is_local) {
        // List the local host first, regardless of the stored order.
        saved[..=position].rotate_right(1);
        return Ok(saved);
    }
    let host = SavedHost {
        id: Uuid::now_v7(),
        name: local_hostname(),
        address: HostAddress::Local,
        draining: false,
    };
    history.add_host(&host, clock::now()).await?;
    saved.insert(0, host);
    Ok(saved)
}

fn local_hostname() -> String {
    #[cfg(unix)]
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    #[cfg(not(unix))]
    let name = std::env::var("COMPUTERNAME").unwrap_or_default();
    let name: String = name.chars().filter(|character| !character.is_control()).collect();
    if name.is_empty() {
        "this-computer".to_owned()
    } else {
        name
    }
}
