//! The agent's REST server: routers, middleware and shared handler state.
//!
//! The same handlers serve three kinds of client:
//!
//! - [`router`]: administrators, on the agent's Unix socket. Below [`HOSTS_PREFIX`](api::HOSTS_PREFIX), they reach
//!   the same routes on the other hosts.
//! - [`peer_routers`]: other agents, over the cluster network.
//! - [`pool_api_router`]: users and holders of an API token, on the pool API's socket, and below
//!   [`POOL_API_PREFIX`](api::POOL_API_PREFIX) on the agent's.
//!
//! [`metrics_router`] serves Prometheus, and nothing else, on an optional TCP listener.

mod apps;
mod audit;
pub(crate) mod audit_copies;
pub(crate) mod audit_log;
mod backup_files;
mod backup_jobs;
mod backup_targets;
mod backups;
mod batches;
mod caller;
mod change_notices;
mod changes;
mod cluster_network;
mod console;
mod containers;
mod contract;
mod downloads;
mod edit_locks;
mod error;
mod events;
mod exports;
mod extract;
mod firewall;
mod forwarding;
mod guest_session;
mod ha;
mod handlers;
mod hardware;
mod history;
mod host_interfaces;
mod host_replacement;
mod hosted_backups;
mod instance_change;
mod instance_register;
mod labs;
mod lan_networks;
mod listener;
mod live_migration;
mod log;
mod membership;
mod metrics;
mod mirrors;
mod name_claims;
mod names;
mod notifications;
mod openapi;
mod overcommit;
mod ownership;
mod peer_json;
mod physical_disks;
mod plans;
mod pool_api;
mod pool_images;
mod pool_moves;
mod pool_restores;
mod power;
mod preconditions;
mod prometheus;
mod protection;
mod query;
mod quotas;
mod records;
mod rehearsals;
mod replication;
mod request_id;
mod restore_points;
mod restore_tests;
mod revocations;
mod routes;
mod screen;
mod self_test;
mod services;
mod snapshots;
mod stacks;
mod storage_pools;
mod tasks;
mod tokens;
mod updates;
mod upgrade;
mod ups;
mod users;
mod vm_imports;
mod waiting_hosts;
mod web_console;

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ErrorCode};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::{Router, http::Uri};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::error::ErrorResponse;
use self::forwarding::ForwardingTarget;
use self::query::OperationIndex;
use self::routes::Route;
use crate::backup::{BackupBrowser, BackupManager};
use crate::certificates::CertificateManager;
use crate::cluster::mesh::{ClusterNetwork, PeerRouters};
use crate::cluster::view::PoolView;
use crate::compute::export::ExportManager;
use crate::compute::manager::InstanceManager;
use crate::compute::metrics::UsageMonitor;
use crate::ha::HaManager;
use crate::host_interfaces::InterfaceChanger;
use crate::images::ImageStore;
use crate::images::downloads::DownloadManager;
use crate::labs::LabManager;
use crate::monitoring::history::HistoryKeeper;
use crate::monitoring::incidents::IncidentLog;
use crate::monitoring::metrics::UsageCounters;
use crate::monitoring::overruled_changes::EditedStores;
use crate::monitoring::prometheus::listener::MetricsListener;
use crate::monitoring::upgrade_notice::UpgradeNotice;
use crate::names::NameManager;
use crate::notifications::{Notifier, PoolNotifier};
use crate::operations::{BatchRunner, EditRunner, Onboarding};
use crate::power::PowerManager;
use crate::replacement::ReplacementCoordinator;
use crate::replication::ReplicationManager;
use crate::scheduler::auto_balance::AutoBalancer;
use crate::scheduler::executor::PlanExecutor;
use crate::self_test::SelfTester;
use crate::server::audit_log::AuditLog;
use crate::services::ServiceManager;
use crate::state::events::EventLog;
use crate::updates::UpdateCoordinator;
use crate::ups::UpsMonitor;
use crate::users::UserManager;
use crate::vm_import::VmImporter;
use crate::web_console::WebConsole;

pub use self::prometheus::metrics_router;
pub use crate::sys::socket::{AgentSocket, SocketAccess, SocketError};
pub use listener::serve;
pub use name_claims::NameClaims;
pub use openapi::document;

/// Time limit from the start of a request to its response headers. It covers reading the request body, but
/// not event streams or console sessions.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for requests that wait for other programs, such as restic or the management tools of another hypervisor.
const SLOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(170);

/// Limit on concurrent event streams. It is far below the connection limit, so that open streams cannot
/// starve other requests.
pub const EVENT_STREAMS_MAX: u8 = 64;

/// State shared by all handlers.
#[derive(Debug, Clone)]
pub struct ApiState {
    pub instances: Arc<InstanceManager>,
    pub images: Arc<ImageStore>,
    pub downloads: Arc<DownloadManager>,
    pub events: Arc<EventLog>,
    pub exports: Arc<ExportManager>,
    pub audit: AuditLog,
    pub audit_copies: Arc<audit_copies::AuditCopies>,
    pub cluster_network: Arc<ClusterNetwork>,
    pub replication: Arc<ReplicationManager>,
    pub ha: Arc<HaManager>,
    pub services: Arc<ServiceManager>,
    pub backups: Arc<BackupManager>,
    pub backup_browser: Arc<BackupBrowser>,
    pub users: Arc<UserManager>,
    pub labs: Arc<LabManager>,
    pub web_console: Arc<WebConsole>,
    pub certificates: Arc<CertificateManager>,
    pub names: Arc<NameManager>,
    pub vm_imports: Arc<VmImporter>,
    pub evacuator: Arc<crate::scheduler::evacuation::StorageEvacuator>,
    pub pool_images: Arc<crate::cluster::images::PoolImages>,
    pub disk_health: Arc<crate::storage::physical::HealthReadings>,
    pub plan_executor: Arc<PlanExecutor>,
    pub batches: Arc<BatchRunner>,
    pub edits: Arc<EditRunner>,
    pub pool_view: Arc<PoolView>,
    pub auto_balancer: Arc<AutoBalancer>,
    pub updates: Arc<UpdateCoordinator>,
    pub replacements: Arc<ReplacementCoordinator>,
    pub self_tester: Arc<SelfTester>,
    pub ups: Arc<UpsMonitor>,
    pub upgrade_notice: Arc<UpgradeNotice>,
    pub power: Arc<PowerManager>,
    pub interfaces: Arc<InterfaceChanger>,
    pub onboarding: Arc<Onboarding>,
    pub notifier: Arc<Notifier>,
    pub pool_notifier: Arc<PoolNotifier>,
    pub incidents: Arc<IncidentLog>,
    pub history: Arc<HistoryKeeper>,
    pub usage: Arc<UsageMonitor>,
    /// The latest readings of the metrics recorder.
    pub usage_counters: watch::Sender<Arc<UsageCounters>>,
    pub metrics_listener: MetricsListener,
    pub name_claims: Arc<NameClaims>,
    pub edit_locks: Arc<edit_locks::EditLocks>,
    /// One permit per open event stream, [`EVENT_STREAMS_MAX`] in total.
    pub stream_permits: Arc<Semaphore>,
    /// Tasks that outlive their request: console sessions, and writes whose clients have disconnected.
    pub tasks: TaskTracker,
    /// Closes event streams and console sessions at shutdown.
    pub cancel: CancellationToken,
}

impl ApiState {
    pub fn edited_stores(&self) -> EditedStores {
        EditedStores {
            network: Arc::clone(&self.cluster_network),
            users: Arc::clone(&self.users),
            backups: Arc::clone(&self.backups),
        }
    }

    /// Returns a clone with its own event stream limit, so that peers and token holders cannot starve
    /// administrators.
    fn with_separate_stream_limit(&self) -> Self {
        Self {
            stream_permits: Arc::new(Semaphore::new(usize::from(EVENT_STREAMS_MAX))),
            ..self.clone()
        }
    }
}

/// Returns the router for the agent's own socket.
pub fn router(api: ApiState) -> Router {
    let pool_router = pool_api_router(api.clone());
    admin_router(api.clone())
        .layer(from_fn_with_state(api, forwarding::forward))
        .layer(from_fn(audit::identify_delegate))
        .layer(from_fn_with_state(pool_router, pool_api::serve_below_prefix))
}

/// Returns the administrator's routes of this host.
fn admin_router(api: ApiState) -> Router {
    with_middleware(routes::for_administrators(), true, api)
}

/// Returns the routers for other agents: one for pool members, and a minimal one for removed hosts.
pub fn peer_routers(api: &ApiState) -> PeerRouters {
    let serve_forwarded = |admin_router| {
        let target = ForwardingTarget {
            api: api.clone(),
            admin_router,
        };
        from_fn_with_state(target, forwarding::serve_forwarded)
    };
    let for_administrators = admin_router(api.with_separate_stream_limit());
    PeerRouters {
        members: member_router(api.clone()).layer(serve_forwarded(Some(for_administrators))),
        removed_hosts: with_middleware(routes::for_removed_hosts(), false, api.clone())
            .layer(serve_forwarded(None)),
    }
}

/// Returns the router for pool members.
fn member_router(api: ApiState) -> Router {
    // restic's transfers are slow and not JSON, so its routes bypass the middleware.
    let router = with_middleware(routes::for_members(), false, api.with_separate_stream_limit())
        .layer(from_fn(pool_api::identify_caller));
    hosted_backups::restic_router(api).fallback_service(router)
}

/// Returns the router for the pool API, which authenticates tokens and users.
pub fn pool_api_router(api: ApiState) -> Router {
    pool_api::router(api.with_separate_stream_limit(), member_router(api))
}

fn with_middleware(routes: Vec<Route>, enforces_pool_rules: bool, api: ApiState) -> Router {
    let operations = Arc::new(OperationIndex::new(
        routes.iter().map(|(operation, _)| *operation),
    ));
    let add = |router: Router<ApiState>, (operation, handler): Route| router.route(operation.path, handler);
    let router = routes.into_iter().fold(Router::new(), add);
    let mut router = router.route_layer(from_fn_with_state(api.clone(), edit_locks::take_turns));
    if enforces_pool_rules {
        router = router
            .route_layer(from_fn_with_state(api.clone(), quotas::enforce))
            .route_layer(from_fn_with_state(api.clone(), name_claims::enforce));
    }
    let router = router
        .route_layer(from_fn_with_state(api.clone(), change_notices::notify_of_changes))
        .route_layer(from_fn_with_state(api.clone(), audit::record_request))
        .route_layer(from_fn_with_state(api.clone(), revocations::spread))
        .route_layer(from_fn(preconditions::reject_unsupported))
        .route_layer(from_fn(enforce_timeout))
        .route_layer(from_fn_with_state(operations, query::identify_operation))
        .fallback(path_not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(map_response(contract::add_header))
        .layer(from_fn(request_id::trace))
        .with_state(api);
    // This must run before routing, which a layer on the inner router would not.
    Router::new()
        .fallback_service(router)
        .layer(from_fn(strip_trailing_slash))
}

/// Treats `/v1/instances/` as `/v1/instances`. Users and tools that build URLs produce both.
async fn strip_trailing_slash(mut request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if path.len() > 1 && path.ends_with('/') {
        let path = path.trim_end_matches('/');
        let query = request.uri().query().map(|query| format!("?{query}"));
        if let Ok(uri) = format!("/{}{}", path.trim_start_matches('/'), query.unwrap_or_default()).parse() {
            *request.uri_mut() = uri;
        }
    }
    next.run(request).await
}

async fn path_not_found(uri: Uri) -> ErrorResponse {
    let message = format!("no endpoint at {}", uri.path());
    ApiError::new(ErrorCode::NoSuchEndpoint, message).into()
}

async fn method_not_allowed(request: Request) -> ErrorResponse {
    let message = format!(
        "{} does not support the {} method",
        request.uri().path(),
        request.method()
    );
    ErrorResponse::with_status(
        StatusCode::METHOD_NOT_ALLOWED,
        ApiError::new(ErrorCode::NoSuchEndpoint, message),
    )
}

async fn enforce_timeout(request: Request, next: Next) -> Response {
    let operation = request.extensions().get::<&api::operations::Operation>();
    // A chunk of an upload can take long on a slow link.
    let is_import = request.uri().path().starts_with("/v1/imports/");
    let timeout = if is_import || operation.is_some_and(|operation| operation.is_slow()) {
        SLOW_REQUEST_TIMEOUT
    } else {
        REQUEST_TIMEOUT
    };
    if let Ok(response) = tokio::time::timeout(timeout, next.run(request)).await {
        return response;
    }
    let deadline_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    let message = format!("the request timed out after {} s", timeout.as_secs());
    ErrorResponse::from(ApiError::new(ErrorCode::TimedOut, message).with("deadline_ms", deadline_ms))
        .into_response()
}
