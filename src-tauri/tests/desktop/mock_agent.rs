//! An in-process mock of the host agent. It serves a subset of the REST API on a Unix socket, and lets tests
//! change its state, emit events and inject failures.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use api::{
    ApiError, BackupStatus, BootProgress, CONSOLE_PROTOCOL, ClusterConfig, CreateInstance, ErrorCode,
    EventBody, EventCursor, HardwareConfig, HardwareVirtualization, HostInfo, HostSnapshot, HostUsage,
    HypervisorKind, Image, ImageState, IngressConfig, IngressStatus, Instance, InstanceUsage, JoinPool, Mib,
    NetworkMode, PoolRecord, REQUEST_ID_HEADER, RecordSet, RunState, SnapshotPolicy, SnapshotScheduleStatus,
    StopInstance, Task, Timestamp, UpdateHost,
};
use axum::body::Body;
use axum::extract::{FromRequest, Path as UrlPath, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::Event as Line;
use axum::response::{IntoResponse, Response, Sse};
use axum::routing::{delete, get, post, put};
use axum::{Json, Router};
use futures::{Stream, StreamExt as _};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::mock_imports::MockImports;

/// A mock agent that serves requests until it is dropped or [stopped](Self::stop).
pub struct MockAgent {
    pub socket: PathBuf,
    pub imports: MockImports,
    shared: Arc<SharedState>,
    server: Option<JoinHandle<()>>,
}

/// State shared by the [`MockAgent`] handle and the request handlers.
pub struct SharedState {
    pub state: Mutex<AgentState>,
    /// Sequence number of the latest event. Event streams wait on this channel.
    sequence: watch::Sender<u64>,
}

/// The mock's data, the failures to inject and the requests received.
pub struct AgentState {
    pub host: HostInfo,
    pub usage: HostUsage,
    pub images: Vec<Image>,
    pub instances: BTreeMap<Uuid, Instance>,
    pub epoch: u64,
    events: Vec<EventBody>,
    /// Events up to and including this sequence number can no longer be replayed.
    pub discarded_up_to: u64,
    /// Errors to return for the next create requests, in order.
    pub create_errors: VecDeque<ApiError>,
    /// Once this many instances exist, create requests fail with this error.
    pub instance_limit: Option<(usize, ApiError)>,
    /// Number of upcoming create requests that succeed but get a truncated response.
    pub responses_to_drop: u32,
    pub records: Vec<PoolRecord>,
    /// The history of the host and of every instance. `None` makes the request fail.
    pub metrics: Option<api::MetricsHistory>,
    /// The cluster configuration, if the host is in a pool.
    pub pool: Option<ClusterConfig>,
    /// The most recent ingress gateway configuration received.
    pub ingress_config: Option<IngressConfig>,
    pub tasks: Vec<Task>,
    /// `None` makes the request fail.
    pub users: Option<api::UserSet>,
    /// `None` makes the request fail.
    pub backup_jobs: Option<api::BackupJobSet>,
    /// Every request received, as `METHOD path` and its request ID.
    pub requests: Vec<(String, String)>,
}

/// Returns the fixed instant that these tests use as the current time.
pub fn now() -> Timestamp {
    let ms = Timestamp("2026-01-31T08:05:00Z".parse().expect("valid timestamp")).unix_ms();
    Timestamp::from_unix_ms(ms).expect("valid timestamp")
}

pub fn host_info(name: &str, number: u128) -> HostInfo {
    HostInfo {
        id: Uuid::from_u128(number),
        hostname: name.into(),
        os: "Debian GNU/Linux 12 (bookworm)".into(),
        kernel: "6.1.0".into(),
        arch: "x86_64".into(),
        cpu_model: "Test CPU".into(),
        threads: 4,
        memory_total_mib: Mib(8192),
        memory_offered_mib: Mib(7168),
        memory_limit_mib: None,
        instance_overhead_mib: Mib::ZERO,
        hardware_virtualization: HardwareVirtualization {
            available: false,
            reason: "no svm, no vmx".into(),
        },
        engines: vec![HypervisorKind::Qemu],
        network: NetworkMode::User,
        blocking_firewall: None,
        privileged: false,
        portable: false,
        draining: Some(false),
        pool: None,
        links: None,
        failover: None,
        door: None,
        pool_address: None,
        services: Vec::new(),
        addresses: Vec::new(),
        health: None,
        wakes_on: Vec::new(),
        supports_firewall: true,
        api_revision: Some(api::ApiRevision::CURRENT),
        supports_containers: false,
        witness: false,
        overcommit: None,
        hardware: None,
        capabilities: Vec::new(),
        agent_version: "0.1.0".into(),
        api_version: api::API_VERSION.into(),
    }
}

pub fn host_usage(memory_free_mib: u32) -> HostUsage {
    HostUsage {
        sampled_at: now(),
        cpu_percent: 10.0,
        memory_used_mib: Mib(1024),
        memory_promised_mib: Mib(7168 - memory_free_mib),
        memory_free_mib: Mib(memory_free_mib),
        memory_shared_mib: None,
        disk_total_mib: Mib(100_000),
        disk_promised_mib: Mib::ZERO,
        disk_free_mib: Mib(100_000),
        disk_available_mib: None,
        storages: Vec::new(),
        uptime_s: 60,
    }
}

/// Returns the snapshot of a host that has the Tiny Linux image.
pub fn host_snapshot(host: HostInfo, usage: HostUsage, instances: Vec<Instance>) -> HostSnapshot {
    HostSnapshot {
        host,
        usage,
        images: vec![tiny_linux_image()],
        catalogue: catalogue::Catalogue::default().to_api(),
        makes: Vec::new(),
        peer_images: Vec::new(),
        downloads: Vec::new(),
        plans: Vec::new(),
        instances,
        cursor: EventCursor {
            epoch: 1,
            sequence: 0,
        },
    }
}

pub fn tiny_linux_image() -> Image {
    Image {
        name: "tiny-linux".into(),
        title: "Tiny Linux".into(),
        summary: "A prompt within seconds".into(),
        digest: "00".into(),
        size_mib: Mib(20),
        memory_min_mib: Mib(96),
        disk_min_mib: Mib::ZERO,
        has_kernel: true,
        has_lab_agent: false,
        is_installer: false,
        is_data_cd: false,
        container_digest: None,
        state: ImageState::Ready,
        problem: None,
        origin: None,
        created_at: now(),
    }
}

impl MockAgent {
    /// Starts an agent with the Tiny Linux image and 4 GiB of free memory. Its socket is created in `dir`.
    pub fn start(dir: &Path, name: &str, number: u128) -> Self {
        let state = AgentState {
            host: host_info(name, number),
            usage: host_usage(4096),
            images: vec![tiny_linux_image()],
            instances: BTreeMap::new(),
            epoch: 1,
            events: Vec::new(),
            discarded_up_to: 0,
            create_errors: VecDeque::new(),
            instance_limit: None,
            responses_to_drop: 0,
            records: Vec::new(),
            metrics: None,
            pool: None,
            ingress_config: None,
            tasks: Vec::new(),
            users: None,
            backup_jobs: None,
            requests: Vec::new(),
        };
        let mut agent = Self {
            socket: dir.join(format!("{name}.sock")),
            imports: MockImports::default(),
            shared: Arc::new(SharedState {
                state: Mutex::new(state),
                sequence: watch::Sender::new(0),
            }),
            server: None,
        };
        agent.listen();
        agent
    }

    pub fn state(&self) -> MutexGuard<'_, AgentState> {
        self.shared.state.lock().expect("lock agent state")
    }

    /// Stops immediately and drops all connections, as if the process had been killed.
    pub async fn stop(&mut self) {
        if let Some(server) = self.server.take() {
            server.abort();
            let _ = server.await;
        }
        let _ = std::fs::remove_file(&self.socket);
    }

    /// Starts serving again in a new event epoch. The host's state and instances are preserved.
    pub fn restart(&mut self) {
        {
            let mut state = self.state();
            state.epoch += 1;
            state.events.clear();
            state.discarded_up_to = 0;
        }
        self.shared.sequence.send_replace(0);
        self.listen();
    }

    fn listen(&mut self) {
        let listener = UnixListener::bind(&self.socket).expect("bind agent socket");
        let router = router(self.shared.clone(), &self.imports);
        let router = crate::mock_pool_api::extend(router, self.shared.clone());
        self.server = Some(tokio::spawn(serve(listener, router)));
    }

    /// Publishes an event to all subscribers.
    pub fn emit(&self, body: EventBody) {
        self.shared.emit(body);
    }

    /// Simulates an instance booting to its login prompt.
    pub fn boot(&self, id: Uuid) {
        for (state, progress) in [
            (RunState::Starting, None),
            (RunState::Running, Some(BootProgress::PoweredOn)),
            (RunState::Running, Some(BootProgress::Booting)),
            (RunState::Running, Some(BootProgress::Ready)),
        ] {
            self.update_instance(id, |instance| {
                instance.state = state;
                instance.progress = progress;
                instance.started_at = (state == RunState::Running).then(now);
                instance.boot_ms = (progress == Some(BootProgress::Ready)).then_some(4200);
            });
        }
    }

    /// Modifies an instance and publishes the change.
    pub fn update_instance(&self, id: Uuid, change: impl FnOnce(&mut Instance)) {
        let instance = {
            let mut state = self.state();
            let instance = state.instances.get_mut(&id).expect("instance exists");
            change(instance);
            instance.clone()
        };
        self.emit(EventBody::InstanceChanged { instance });
    }

    /// Publishes a usage sample for the host and all its instances.
    pub fn emit_usage(&self, cpu_percent: f64) {
        let body = {
            let mut state = self.state();
            state.usage.cpu_percent = cpu_percent;
            let instances = state.instances.keys().map(|id| {
                let usage = InstanceUsage {
                    cpu_percent,
                    memory_mib: Mib(100),
                    guest_memory_mib: None,
                    loan: None,
                };
                (*id, usage)
            });
            EventBody::UsageSampled {
                instances: instances.collect(),
                host: state.usage.clone(),
            }
        };
        self.emit(body);
    }
}

impl Drop for MockAgent {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            server.abort();
        }
    }
}

impl SharedState {
    fn emit(&self, body: EventBody) {
        let mut state = self.state.lock().expect("lock agent state");
        state.events.push(body);
        let sequence = state.discarded_up_to + u64::try_from(state.events.len()).expect("event count fits");
        self.sequence.send_replace(sequence);
    }
}

impl AgentState {
    fn cursor(&self) -> EventCursor {
        EventCursor {
            epoch: self.epoch,
            sequence: self.discarded_up_to + u64::try_from(self.events.len()).expect("event count fits"),
        }
    }

    /// Discards the event history, as a busy agent does when its buffer overflows.
    pub fn discard_events(&mut self) {
        self.discarded_up_to = self.cursor().sequence;
        self.events.clear();
    }
}

/// Serves each connection in a task that is aborted with the server. With `axum::serve`, connections would
/// outlive it.
async fn serve(listener: UnixListener, router: Router) {
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            return;
        };
        let service = hyper_util::service::TowerToHyperService::new(router.clone());
        connections.spawn(async move {
            let _ = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .with_upgrades()
                .await;
        });
    }
}

fn router(shared: Arc<SharedState>, imports: &MockImports) -> Router {
    Router::new()
        .merge(imports.router::<Arc<SharedState>>())
        .merge(crate::backup_files::router::<Arc<SharedState>>())
        .merge(crate::prometheus::router::<Arc<SharedState>>())
        .merge(crate::firewall::router::<Arc<SharedState>>())
        .route("/v1/snapshot", get(get_snapshot))
        .route("/v1/host", get(get_host).patch(update_host))
        .route("/v1/host/power", post(async || StatusCode::ACCEPTED))
        .route("/v1/records", get(get_records).patch(merge_records))
        .route("/v1/notifications/test", post(async || StatusCode::NO_CONTENT))
        .route("/v1/backups", get(get_backups))
        .route(
            "/v1/plans/{id}",
            put(execute_plan).delete(async || StatusCode::NO_CONTENT),
        )
        .route("/v1/pool", get(get_pool).put(join_pool))
        .route("/v1/door", put(enable_ingress).delete(disable_ingress))
        .route("/v1/backup-jobs", get(get_backup_jobs))
        .route("/v1/tasks", get(get_tasks))
        .route("/v1/user-set", get(get_users).patch(merge_users))
        .route(
            "/v1/tasks/{id}",
            get(get_task).delete(async || StatusCode::NO_CONTENT),
        )
        .route("/v1/downloads/{image}", put(start_download))
        .route("/v1/events", get(get_events))
        .route("/v1/metrics", get(get_metrics))
        .route("/v1/instances/{id}/metrics", get(get_metrics))
        .route(
            "/v1/instances/{id}",
            get(get_instance).put(create_instance).delete(delete_instance),
        )
        .route("/v1/instances/{id}/hardware", put(set_hardware))
        .route(
            "/v1/instances/{id}/pending-hardware",
            delete(discard_pending_hardware),
        )
        .route("/v1/instances/{id}/reset", post(reinstall_instance))
        .route("/v1/instances/{id}/snapshots/{snapshot}/revert", post(roll_back))
        .route("/v1/instances/{id}/start", post(start_instance))
        .route("/v1/instances/{id}/stop", post(stop_instance))
        .route("/v1/instances/{id}/restart", post(stop_instance))
        .route("/v1/instances/{id}/console", get(open_console))
        .route(
            "/v1/instances/{id}/snapshot-schedule",
            put(set_snapshot_schedule).delete(disable_snapshot_schedule),
        )
        .layer(axum::middleware::from_fn_with_state(
            shared.clone(),
            record_request,
        ))
        .with_state(shared)
}

async fn record_request(
    State(shared): State<Arc<SharedState>>,
    request: Request,
    next: axum::middleware::Next,
) -> Response {
    let id = request.headers().get(REQUEST_ID_HEADER);
    let id = id.map(|id| id.to_str().unwrap_or_default().to_owned());
    let line = format!("{} {}", request.method(), request.uri().path());
    {
        let mut state = shared.state.lock().expect("lock agent state");
        state.requests.push((line, id.unwrap_or_default()));
    }
    next.run(request).await
}

fn error_response(status: StatusCode, error: ApiError) -> Response {
    (status, Json(error)).into_response()
}

async fn get_tasks(State(shared): State<Arc<SharedState>>) -> Json<Vec<Task>> {
    Json(shared.state.lock().expect("lock agent state").tasks.clone())
}

async fn get_task(State(shared): State<Arc<SharedState>>, UrlPath(id): UrlPath<Uuid>) -> Json<Option<Task>> {
    let state = shared.state.lock().expect("lock agent state");
    Json(state.tasks.iter().find(|task| task.id == id).cloned())
}

async fn get_users(State(shared): State<Arc<SharedState>>) -> Response {
    let users = shared.state.lock().expect("lock agent state").users.clone();
    respond_if_set(users)
}

async fn get_backup_jobs(State(shared): State<Arc<SharedState>>) -> Response {
    let jobs = shared.state.lock().expect("lock agent state").backup_jobs.clone();
    respond_if_set(jobs)
}

/// Without a `body`, refuses the request.
fn respond_if_set(body: Option<impl serde::Serialize>) -> Response {
    let error = ApiError::new(ErrorCode::NoSuchEndpoint, "no such endpoint");
    body.map_or_else(
        || error_response(StatusCode::NOT_FOUND, error),
        |body| Json(body).into_response(),
    )
}

async fn merge_users(State(shared): State<Arc<SharedState>>, Json(users): Json<api::UserSet>) -> StatusCode {
    let mut state = shared.state.lock().expect("lock agent state");
    state.users.get_or_insert_default().merge(users);
    StatusCode::NO_CONTENT
}

/// The mock carries out no batches. It answers this as the previous release, so that the app runs them itself.
async fn get_host(State(shared): State<Arc<SharedState>>) -> Json<HostInfo> {
    Json(HostInfo {
        api_revision: Some(api::ApiRevision::V0_4),
        ..shared.state.lock().expect("lock agent state").host.clone()
    })
}

async fn update_host(
    State(shared): State<Arc<SharedState>>,
    Json(update): Json<UpdateHost>,
) -> Json<HostInfo> {
    let host = {
        let mut state = shared.state.lock().expect("lock agent state");
        state.host.draining = update.draining;
        state.host.clone()
    };
    shared.emit(EventBody::HostChanged { host: host.clone() });
    Json(host)
}

/// Accepts a plan and reports it as running, without migrating anything.
async fn execute_plan(
    State(shared): State<Arc<SharedState>>,
    UrlPath(id): UrlPath<Uuid>,
    Json(request): Json<api::ExecutePlan>,
) -> Json<api::PlanExecution> {
    let plan = api::PlanExecution {
        id,
        purpose: request.purpose,
        begun_at: now(),
        progress: api::PlanExecutionState::Running,
        steps: request.steps,
        sleep: request.sleep,
        by_itself: request.by_itself,
    };
    shared.emit(EventBody::PlansChanged {
        plans: vec![plan.clone()],
    });
    Json(plan)
}

/// Accepts a download and never completes it.
async fn start_download(UrlPath(image): UrlPath<String>) -> Json<api::ImageDownload> {
    Json(api::ImageDownload {
        title: image.clone(),
        image,
        step: api::DownloadStep::Finding,
        percent: None,
        received_mib: Mib::ZERO,
        total_mib: None,
        kib_per_second: None,
        seconds_left: None,
        problem: None,
    })
}

async fn get_metrics(State(shared): State<Arc<SharedState>>) -> Response {
    let Some(history) = shared.state.lock().expect("lock the state").metrics.clone() else {
        let error = ApiError::new(ErrorCode::NoSuchEndpoint, "no such endpoint");
        return (StatusCode::NOT_FOUND, Json(error)).into_response();
    };
    Json(history).into_response()
}

/// The subjects of the only pool records that this agent knows.
const RECORD_SUBJECTS: [&str; 3] = ["notifications", "registries", "proxy"];

async fn get_records(State(shared): State<Arc<SharedState>>, uri: axum::http::Uri) -> Response {
    let query = uri.query().unwrap_or_default();
    let Some(subject) = RECORD_SUBJECTS
        .into_iter()
        .find(|subject| query.contains(subject))
    else {
        return no_such_records();
    };

    let mut records = shared.state.lock().expect("lock agent state").records.clone();
    records.retain(|record| record.key.starts_with(subject));
    Json(RecordSet::from(records)).into_response()
}

async fn merge_records(State(shared): State<Arc<SharedState>>, Json(set): Json<RecordSet>) -> Response {
    let is_known = |record: &PoolRecord| {
        RECORD_SUBJECTS
            .iter()
            .any(|subject| record.key.starts_with(subject))
    };
    if !set.records.iter().all(is_known) {
        return no_such_records();
    }

    let mut state = shared.state.lock().expect("lock agent state");
    state
        .records
        .retain(|known| set.records.iter().all(|record| record.key != known.key));
    state.records.extend(set.records);
    StatusCode::NO_CONTENT.into_response()
}

fn no_such_records() -> Response {
    let error = ApiError::new(ErrorCode::NoSuchEndpoint, "no such endpoint");
    (StatusCode::NOT_FOUND, Json(error)).into_response()
}

async fn get_backups() -> Json<BackupStatus> {
    Json(BackupStatus::default())
}

async fn get_pool(State(shared): State<Arc<SharedState>>) -> Response {
    let state = shared.state.lock().expect("lock agent state");
    match &state.pool {
        Some(pool) => Json(pool).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn join_pool(
    State(shared): State<Arc<SharedState>>,
    Json(request): Json<JoinPool>,
) -> Json<ClusterConfig> {
    let (pool, host) = {
        let mut state = shared.state.lock().expect("lock agent state");
        let current = state.pool.as_ref().map(|current| current.merged(&request.pool));
        let pool = current.unwrap_or(request.pool);
        state.pool = Some(pool.clone());
        if let Some(membership) = &mut state.host.pool {
            membership.revision.push('+');
            membership.doors = pool.enabled_gateways().cloned().collect();
        }
        (pool, state.host.clone())
    };
    shared.emit(EventBody::HostChanged { host });
    Json(pool)
}

async fn enable_ingress(
    State(shared): State<Arc<SharedState>>,
    Json(config): Json<IngressConfig>,
) -> Json<IngressStatus> {
    let status = IngressStatus {
        key: "k".repeat(44),
        port: 7766,
        ports: Vec::new(),
        machines: Vec::new(),
        trouble: None,
    };
    set_ingress(&shared, Some(status.clone()), Some(config));
    Json(status)
}

async fn disable_ingress(State(shared): State<Arc<SharedState>>) -> StatusCode {
    set_ingress(&shared, None, None);
    StatusCode::NO_CONTENT
}

fn set_ingress(shared: &SharedState, status: Option<IngressStatus>, config: Option<IngressConfig>) {
    let host = {
        let mut state = shared.state.lock().expect("lock agent state");
        (state.host.door, state.ingress_config) = (status, config);
        state.host.clone()
    };
    shared.emit(EventBody::HostChanged { host });
}

async fn get_snapshot(State(shared): State<Arc<SharedState>>) -> Json<HostSnapshot> {
    let state = shared.state.lock().expect("lock agent state");
    Json(HostSnapshot {
        host: state.host.clone(),
        usage: state.usage.clone(),
        images: state.images.clone(),
        catalogue: catalogue::Catalogue::default().to_api(),
        makes: Vec::new(),
        peer_images: Vec::new(),
        downloads: Vec::new(),
        plans: Vec::new(),
        instances: state.instances.values().cloned().collect(),
        cursor: state.cursor(),
    })
}

async fn get_events(State(shared): State<Arc<SharedState>>, headers: HeaderMap) -> Response {
    let after = headers
        .get("last-event-id")
        .and_then(|id| id.to_str().ok()?.parse().ok());
    let after: EventCursor = after.expect("valid Last-Event-ID header");
    {
        let state = shared.state.lock().expect("lock agent state");
        if after.epoch != state.epoch || after.sequence < state.discarded_up_to {
            let error = ApiError::new(ErrorCode::EventsLost, "events were discarded");
            return error_response(StatusCode::GONE, error);
        }
    }
    Sse::new(event_stream(shared, after)).into_response()
}

fn event_stream(
    shared: Arc<SharedState>,
    after: EventCursor,
) -> impl Stream<Item = Result<Line, Infallible>> {
    let latest = shared.sequence.subscribe();
    futures::stream::unfold(
        (shared, latest, after),
        |(shared, mut latest, mut cursor)| async move {
            latest
                .wait_for(|sequence| *sequence > cursor.sequence)
                .await
                .ok()?;
            cursor.sequence += 1;
            let event = {
                let state = shared.state.lock().expect("lock agent state");
                if cursor.epoch != state.epoch || cursor.sequence <= state.discarded_up_to {
                    return None;
                }
                let index =
                    usize::try_from(cursor.sequence - state.discarded_up_to - 1).expect("event count fits");
                Line::default()
                    .id(cursor.to_string())
                    .json_data(&state.events[index])
            };
            Some((event.expect("serialize event"), (shared, latest, cursor)))
        },
    )
    .boxed()
    .map(Ok)
}

/// The body of an edit that names every setting, in which `null` stands for a default as it does for the agent.
pub struct Edit<T>(pub T);

impl<S: Send + Sync, T: serde::de::DeserializeOwned> FromRequest<S> for Edit<T> {
    type Rejection = Infallible;

    async fn from_request(request: Request, _: &S) -> Result<Self, Infallible> {
        let body = axum::body::to_bytes(request.into_body(), usize::MAX).await;
        let settings = api::strict::from_slice(&body.expect("read the request"));
        Ok(Self(settings.expect("the edit is valid")))
    }
}

async fn create_instance(
    State(shared): State<Arc<SharedState>>,
    UrlPath(id): UrlPath<Uuid>,
    Edit(request): Edit<CreateInstance>,
) -> Response {
    let (instance, is_new, drop_response) = {
        let mut state = shared.state.lock().expect("lock agent state");
        if let Some((limit, error)) = &state.instance_limit
            && state.instances.len() >= *limit
        {
            return error_response(StatusCode::CONFLICT, error.clone());
        }
        if let Some(error) = state.create_errors.pop_front() {
            return error_response(StatusCode::CONFLICT, error);
        }
        // A higher generation replaces the instance.
        let existing = state.instances.get(&id).cloned();
        let existing = existing.filter(|existing| existing.generation >= request.generation);
        if existing
            .as_ref()
            .is_some_and(|existing| existing.spec != request.spec)
        {
            return error_response(
                StatusCode::CONFLICT,
                ApiError::new(
                    ErrorCode::ConflictingSpec,
                    "an instance with this ID has a different spec",
                ),
            );
        }
        let name = &request.spec.name;
        if state
            .instances
            .values()
            .any(|other| other.id != id && other.spec.name == *name)
        {
            return error_response(
                StatusCode::CONFLICT,
                ApiError::new(ErrorCode::NameTaken, "the name is taken").with("name", name.as_str()),
            );
        }
        let is_new = existing.is_none();
        let instance = existing.unwrap_or_else(|| new_instance(id, request.clone()));
        state.instances.insert(id, instance.clone());
        let drop_response = state.responses_to_drop > 0;
        state.responses_to_drop = state.responses_to_drop.saturating_sub(1);
        (instance, is_new, drop_response)
    };
    if is_new {
        shared.emit(EventBody::InstanceChanged {
            instance: instance.clone(),
        });
    }
    if drop_response {
        // Abort the response body, so that the client cannot tell whether the request succeeded.
        let aborted_body = futures::stream::iter([Err::<&str, _>(std::io::Error::other("connection lost"))]);
        return Body::from_stream(aborted_body).into_response();
    }
    Json(instance).into_response()
}

async fn roll_back(
    State(shared): State<Arc<SharedState>>,
    UrlPath((id, _)): UrlPath<(Uuid, Uuid)>,
) -> Json<Instance> {
    Json(shared.state.lock().expect("lock agent state").instances[&id].clone())
}

pub fn new_instance(id: Uuid, request: CreateInstance) -> Instance {
    Instance {
        id,
        generation: request.generation,
        spec: request.spec,
        wanted_running: request.start,
        state: RunState::Creating,
        progress: None,
        failure: None,
        engine: None,
        ports: Vec::new(),
        ipv6: None,
        moves: 0,
        copy: None,
        moving: None,
        recovered: None,
        ports_given_up: Vec::new(),
        udp_ports: Vec::new(),
        left_of: None,
        reset_to: None,
        reset_of: None,
        architecture: api::Architecture::X86_64,
        snapshot_schedule: None,
        app: None,
        pending_hardware: None,
        disk_move: None,
        macs: Vec::new(),
        machine_type: None,
        cpu_model: None,
        cpu_features: Vec::new(),
        has_outdated_cpu: false,
        vm_generation_id: None,
        restored: None,
        restoring: None,
        rehearsal: None,
        lan_address: None,
        usage: None,
        copied_percent: None,
        image_digest: None,
        created_at: now(),
        started_at: None,
        boot_ms: None,
        address: None,
        has_screen: false,
        takes_disks: false,
        guest_status: None,
        container: None,
        first_boot: None,
        migration_blocker: None,
        power_cut_after_ms: None,
        snapshots: Vec::new(),
    }
}

async fn get_instance(State(shared): State<Arc<SharedState>>, UrlPath(id): UrlPath<Uuid>) -> Response {
    let state = shared.state.lock().expect("lock agent state");
    let instance = state.instances.get(&id);
    instance.map_or_else(|| not_found(id), |instance| Json(instance).into_response())
}

/// Keeps the whole change as pending until the instance stops.
async fn set_hardware(
    State(shared): State<Arc<SharedState>>,
    UrlPath(id): UrlPath<Uuid>,
    Edit(config): Edit<HardwareConfig>,
) -> Response {
    shared.change_instance(id, |instance| instance.pending_hardware = Some(Box::new(config)))
}

async fn discard_pending_hardware(
    State(shared): State<Arc<SharedState>>,
    UrlPath(id): UrlPath<Uuid>,
) -> Response {
    shared.change_instance(id, |instance| instance.pending_hardware = None)
}

async fn delete_instance(State(shared): State<Arc<SharedState>>, UrlPath(id): UrlPath<Uuid>) -> Response {
    let removed = {
        let mut state = shared.state.lock().expect("lock agent state");
        state.instances.remove(&id)
    };
    match removed {
        Some(_) => {
            shared.emit(EventBody::InstanceDeleted { id });
            StatusCode::NO_CONTENT.into_response()
        }
        None => not_found(id),
    }
}

async fn reinstall_instance(
    State(shared): State<Arc<SharedState>>,
    UrlPath(id): UrlPath<Uuid>,
    Json(request): Json<api::ReinstallInstance>,
) -> Response {
    let instance = {
        let mut state = shared.state.lock().expect("lock agent state");
        let Some(old) = state.instances.remove(&id) else {
            return not_found(id);
        };
        let instance = Instance {
            id: request.id,
            reset_of: Some(id),
            ..old
        };
        state.instances.insert(instance.id, instance.clone());
        instance
    };

    shared.emit(EventBody::InstanceDeleted { id });
    shared.emit(EventBody::InstanceChanged {
        instance: instance.clone(),
    });
    Json(instance).into_response()
}

async fn start_instance(State(shared): State<Arc<SharedState>>, UrlPath(id): UrlPath<Uuid>) -> Response {
    shared.set_run_state(id, RunState::Starting)
}

async fn stop_instance(
    State(shared): State<Arc<SharedState>>,
    UrlPath(id): UrlPath<Uuid>,
    Json(_): Json<StopInstance>,
) -> Response {
    shared.set_run_state(id, RunState::Stopped)
}

async fn set_snapshot_schedule(
    State(shared): State<Arc<SharedState>>,
    UrlPath(id): UrlPath<Uuid>,
    Edit(policy): Edit<SnapshotPolicy>,
) -> Response {
    let status = SnapshotScheduleStatus {
        policy,
        next_run_at: now(),
        error: None,
    };
    shared.change_instance(id, |instance| instance.snapshot_schedule = Some(Box::new(status)))
}

async fn disable_snapshot_schedule(
    State(shared): State<Arc<SharedState>>,
    UrlPath(id): UrlPath<Uuid>,
) -> Response {
    shared.change_instance(id, |instance| instance.snapshot_schedule = None)
}

impl SharedState {
    fn set_run_state(&self, id: Uuid, run_state: RunState) -> Response {
        self.change_instance(id, |instance| {
            if let Some(config) = instance.pending_hardware.take() {
                instance.spec = instance.spec.with_hardware_config(*config);
            }
            instance.state = run_state;
            instance.progress = None;
            instance.started_at = None;
            instance.boot_ms = None;
        })
    }

    /// Modifies an instance, publishes the change and responds with the instance.
    fn change_instance(&self, id: Uuid, change: impl FnOnce(&mut Instance)) -> Response {
        let updated = {
            let mut state = self.state.lock().expect("lock agent state");
            state.instances.get_mut(&id).map(|instance| {
                change(instance);
                instance.clone()
            })
        };
        match updated {
            Some(instance) => {
                self.emit(EventBody::InstanceChanged {
                    instance: instance.clone(),
                });
                Json(instance).into_response()
            }
            None => not_found(id),
        }
    }
}

fn not_found(id: Uuid) -> Response {
    error_response(
        StatusCode::NOT_FOUND,
        ApiError::new(ErrorCode::InstanceNotFound, "no such instance").with("id", id.to_string()),
    )
}

/// Serves a console that prints `login: ` and echoes its input.
async fn open_console(
    UrlPath(id): UrlPath<Uuid>,
    State(shared): State<Arc<SharedState>>,
    mut request: Request,
) -> Response {
    if !shared
        .state
        .lock()
        .expect("lock agent state")
        .instances
        .contains_key(&id)
    {
        return not_found(id);
    }
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        let Ok(stream) = upgrade.await else { return };
        let (mut reader, mut writer) = tokio::io::split(TokioIo::new(stream));
        let _ = writer.write_all(b"login: ").await;
        let mut buffer = [0; 1024];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            if writer.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    });
    Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header("connection", "upgrade")
        .header("upgrade", CONSOLE_PROTOCOL)
        .body(Body::empty())
        .expect("build upgrade response")
}
