//! The agent's REST server: route tables, middleware and shared handler state.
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

mod audit;
pub(crate) mod audit_log;
mod backup_files;
mod backup_jobs;
mod backup_targets;
mod backups;
mod caller;
mod cluster_network;
mod console;
mod contract;
mod downloads;
mod error;
mod events;
mod exports;
mod extract;
mod firewall;
mod forwarding;
mod ha;
mod handlers;
mod hardware;
mod history;
mod host_replacement;
mod hosted_backups;
mod instance_change;
mod listener;
mod live_migration;
mod log;
mod membership;
mod metrics;
mod mirrors;
mod negotiation;
mod notifications;
mod openapi;
mod ownership;
mod plans;
mod pool_api;
mod pool_moves;
mod power;
mod preconditions;
mod prometheus;
mod query;
mod quotas;
mod replication;
mod request_id;
mod restore_points;
mod restore_tests;
mod screen;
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

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ErrorCode};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Router, http::Uri};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouterExt as _};
use utoipa_axum::routes;

use self::error::ErrorResponse;
use self::forwarding::ForwardingTarget;
use crate::backup::{BackupBrowser, BackupManager};
use crate::cluster::mesh::{ClusterNetwork, PeerRouters};
use crate::cluster::view::PoolView;
use crate::compute::export::ExportManager;
use crate::compute::manager::InstanceManager;
use crate::compute::metrics::UsageMonitor;
use crate::ha::HaManager;
use crate::images::ImageStore;
use crate::images::downloads::DownloadManager;
use crate::monitoring::history::HistoryKeeper;
use crate::monitoring::incidents::IncidentLog;
use crate::monitoring::metrics::UsageCounters;
use crate::monitoring::prometheus::listener::MetricsListener;
use crate::notifications::Notifier;
use crate::replacement::ReplacementCoordinator;
use crate::replication::ReplicationManager;
use crate::scheduler::auto_balance::AutoBalancer;
use crate::scheduler::executor::PlanExecutor;
use crate::server::audit_log::AuditLog;
use crate::services::ServiceManager;
use crate::state::events::EventLog;
use crate::updates::UpdateCoordinator;
use crate::ups::UpsMonitor;
use crate::users::UserManager;
use crate::vm_import::VmImporter;

pub use self::prometheus::metrics_router;
pub use crate::sys::socket::{AgentSocket, SocketAccess, SocketError};
pub use listener::serve;
pub use openapi::document;

/// Time limit from the start of a request to its response headers. It covers reading the request body, but
/// not event streams or console sessions.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for requests that wait for the management tools of another hypervisor, or for the VM that reads a backup.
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
    pub cluster_network: Arc<ClusterNetwork>,
    pub replication: Arc<ReplicationManager>,
    pub ha: Arc<HaManager>,
    pub services: Arc<ServiceManager>,
    pub backups: Arc<BackupManager>,
    pub backup_browser: Arc<BackupBrowser>,
    pub users: Arc<UserManager>,
    pub vm_imports: Arc<VmImporter>,
    pub plan_executor: Arc<PlanExecutor>,
    pub pool_view: Arc<PoolView>,
    pub auto_balancer: Arc<AutoBalancer>,
    pub updates: Arc<UpdateCoordinator>,
    pub replacements: Arc<ReplacementCoordinator>,
    pub ups: Arc<UpsMonitor>,
    pub notifier: Arc<Notifier>,
    pub incidents: Arc<IncidentLog>,
    pub history: Arc<HistoryKeeper>,
    pub usage: Arc<UsageMonitor>,
    /// The latest readings of the metrics recorder.
    pub usage_counters: watch::Sender<Arc<UsageCounters>>,
    pub metrics_listener: MetricsListener,
    /// One permit per open event stream, [`EVENT_STREAMS_MAX`] in total.
    pub stream_permits: Arc<Semaphore>,
    /// Tasks that outlive their request: console sessions, and writes whose clients have disconnected.
    pub tasks: TaskTracker,
    /// Closes event streams and console sessions at shutdown.
    pub cancel: CancellationToken,
}

impl ApiState {
    /// Returns a clone with its own event stream limit, so that peers and token holders cannot starve
    /// administrators.
    fn with_separate_stream_limit(&self) -> Self {
        Self {
            stream_permits: Arc::new(Semaphore::new(usize::from(EVENT_STREAMS_MAX))),
            ..self.clone()
        }
    }
}

/// Registers the endpoints of the agent's socket. The router and the OpenAPI document both derive from this
/// list.
fn endpoints() -> OpenApiRouter<ApiState> {
    openapi::base_router()
        .routes(routes!(handlers::host, handlers::update_host))
        .routes(routes!(membership::pool, membership::join_pool).layer(extract::CLUSTER_CONFIG_LIMIT))
        .routes(routes!(membership::enter).layer(extract::CLUSTER_CONFIG_LIMIT))
        .routes(routes!(membership::add, membership::remove))
        .routes(routes!(cluster_network::join, cluster_network::leave))
        .routes(routes!(
            cluster_network::enable_ingress,
            cluster_network::disable_ingress
        ))
        .routes(routes!(cluster_network::announcement))
        .routes(routes!(ha::enable, ha::disable))
        .routes(routes!(tokens::set_automation))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::revoke))
        .routes(routes!(users::list, users::set))
        .routes(routes!(users::remove))
        .routes(routes!(users::issue_secret))
        .routes(routes!(users::user_set, users::merge))
        .routes(routes!(services::list))
        .routes(routes!(services::set, services::scale, services::delete))
        .routes(routes!(stacks::set, stacks::delete))
        .routes(routes!(stacks::plan))
        .routes(routes!(replication::enable, replication::disable))
        .routes(routes!(
            replication::start_migration,
            replication::cancel_migration
        ))
        .routes(routes!(replication::list))
        .routes(routes!(replication::promote))
        .routes(routes!(replication::remove))
        .merge(pool_move_endpoints())
        .merge(backup_endpoints())
        .routes(routes!(tasks::list))
        .routes(routes!(tasks::show, tasks::delete))
        .routes(routes!(tasks::retry))
        .routes(routes!(plans::list))
        .routes(routes!(plans::execute, plans::set_paused, plans::cancel))
        .routes(routes!(power::set_power))
        .merge(updates::endpoints())
        .merge(host_replacement::endpoints())
        .routes(routes!(ups::status, ups::set, ups::disable))
        .routes(routes!(log::lines))
        .routes(routes!(audit::page))
        .routes(routes!(notifications::target, notifications::set_target))
        .routes(routes!(notifications::test))
        .routes(routes!(handlers::usage))
        .routes(routes!(metrics::host_metrics))
        .routes(routes!(metrics::instance_metrics))
        .merge(history::endpoints())
        .routes(routes!(prometheus::scrape))
        .routes(routes!(
            prometheus::status,
            prometheus::enable,
            prometheus::disable
        ))
        .routes(routes!(handlers::snapshot))
        .routes(routes!(handlers::images))
        .routes(routes!(handlers::image, downloads::remove_image))
        .routes(routes!(downloads::catalogue))
        .routes(routes!(downloads::list))
        .routes(routes!(downloads::download, downloads::cancel))
        .routes(routes!(downloads::upload_chunk))
        .routes(routes!(vm_imports::scan))
        .routes(routes!(vm_imports::key))
        .routes(routes!(vm_imports::start))
        .routes(routes!(vm_imports::uploaded_files, vm_imports::delete_upload))
        .routes(routes!(vm_imports::upload_chunk))
        .routes(routes!(storage_pools::list, storage_pools::add))
        .routes(routes!(storage_pools::remove))
        .routes(routes!(storage_pools::mount_share))
        .routes(routes!(storage_pools::attach_ceph))
        .routes(routes!(storage_pools::replace_ceph_key))
        .routes(routes!(handlers::instances))
        .routes(routes!(handlers::instance, handlers::create, handlers::delete))
        .routes(routes!(handlers::console_login))
        .routes(routes!(hardware::set))
        .routes(routes!(hardware::discard_pending))
        .routes(routes!(hardware::move_disk))
        .routes(routes!(firewall::show, firewall::set))
        .routes(routes!(firewall::list_groups, firewall::merge_group))
        .routes(routes!(firewall::set_group))
        .routes(routes!(snapshots::take, snapshots::delete))
        .routes(routes!(exports::start, exports::show, exports::delete))
        .routes(routes!(exports::content))
        .routes(routes!(snapshots::revert))
        .routes(routes!(snapshots::clone_instance))
        .routes(routes!(snapshots::set_schedule, snapshots::disable_schedule))
        .routes(routes!(handlers::deleted_instances))
        .routes(routes!(handlers::purge_deleted))
        .routes(routes!(handlers::restore))
        .routes(routes!(handlers::start))
        .routes(routes!(handlers::stop))
        .routes(routes!(handlers::restart))
        .routes(routes!(handlers::reinstall))
        .routes(routes!(console::open))
        .routes(routes!(screen::open))
        .routes(routes!(events::stream))
        .routes(routes!(openapi::serve))
}

/// Registers the endpoints of the agent's socket that concern moves between pools.
fn pool_move_endpoints() -> OpenApiRouter<ApiState> {
    OpenApiRouter::new()
        .routes(routes!(pool_moves::start, pool_moves::abandon))
        .routes(routes!(pool_moves::arrivals))
        .routes(routes!(pool_moves::open_arrival, pool_moves::abort_arrival))
        .routes(routes!(pool_moves::connect))
}

/// Registers the endpoints of the agent's socket that concern backups.
fn backup_endpoints() -> OpenApiRouter<ApiState> {
    OpenApiRouter::new()
        .routes(routes!(backups::status, backups::enable, backups::disable))
        .routes(routes!(backup_jobs::list, backup_jobs::merge))
        .routes(routes!(backup_jobs::set, backup_jobs::delete))
        .routes(routes!(backup_jobs::runs, backup_jobs::run))
        .routes(routes!(backup_targets::list))
        .routes(routes!(backup_targets::set, backup_targets::delete))
        .routes(routes!(backup_targets::test))
        .routes(routes!(backup_targets::key))
        .routes(routes!(backup_targets::exchange))
        .routes(routes!(
            backup_targets::set_offsite_copy,
            backup_targets::disable_offsite_copy
        ))
        .routes(routes!(restore_tests::list, restore_tests::start))
        .routes(routes!(
            restore_tests::set_schedule,
            restore_tests::disable_schedule
        ))
        .routes(routes!(restore_tests::schedules, restore_tests::merge_schedules))
        .routes(routes!(hosted_backups::read_file))
        .routes(routes!(restore_points::list))
        .routes(routes!(restore_points::pin, restore_points::delete))
        .routes(routes!(restore_points::set_expiry))
        .routes(routes!(backups::run))
        .routes(routes!(backups::retry_backups))
        .routes(routes!(backups::check))
        .routes(routes!(backups::remove_damaged))
        .routes(routes!(backups::generate_key))
        .routes(routes!(backups::find))
        .routes(routes!(backups::restore))
        .routes(routes!(backups::retry_restore))
        .routes(routes!(backups::restore_all))
        .routes(routes!(backups::store_templates))
        .routes(routes!(
            backup_files::open,
            backup_files::show,
            backup_files::close
        ))
        .routes(routes!(backup_files::list))
        .routes(routes!(backup_files::start_download))
        .routes(routes!(backup_files::read, backup_files::end_download))
}

/// Returns the router for the agent's own socket.
pub fn router(api: ApiState) -> Router {
    let pool_router = pool_api_router(api.clone());
    admin_router(api.clone())
        .layer(from_fn_with_state(api, forwarding::forward))
        .layer(from_fn_with_state(pool_router, pool_api::serve_below_prefix))
}

/// Returns the administrator's routes of this host.
fn admin_router(api: ApiState) -> Router {
    let endpoints = endpoints().route_layer(from_fn_with_state(api.clone(), quotas::enforce));
    with_middleware(endpoints, api)
}

/// Registers the endpoints that other hosts can call over the cluster network.
fn peer_endpoints() -> OpenApiRouter<ApiState> {
    OpenApiRouter::new()
        .routes(routes!(cluster_network::announcement))
        .routes(routes!(cluster_network::clock))
        .routes(routes!(cluster_network::tombstones))
        .routes(routes!(
            replication::handle_offer,
            replication::presence,
            replication::release
        ))
        .routes(routes!(ownership::list_claims, ownership::accept_claims))
        .routes(routes!(ownership::report))
        .routes(routes!(replication::write_chunk))
        .routes(routes!(replication::promote))
        .routes(routes!(
            replication::start_migration,
            replication::cancel_migration
        ))
        .routes(routes!(live_migration::prepare, live_migration::complete))
        .routes(routes!(live_migration::open_stream))
        .routes(routes!(mirrors::check_support))
        .routes(routes!(mirrors::start, mirrors::complete))
        .routes(routes!(mirrors::open_stream))
        .routes(routes!(mirrors::prepare_migration))
        .routes(routes!(backup_jobs::list))
        .routes(routes!(backup_targets::list))
        .routes(routes!(backup_targets::exchange))
        .routes(routes!(restore_tests::schedules))
        .routes(routes!(restore_points::catalog_changes))
        .routes(routes!(hosted_backups::list))
        .routes(routes!(hosted_backups::cluster_metadata))
        .routes(routes!(hosted_backups::write_metadata_file))
        .routes(routes!(handlers::instance, handlers::create, handlers::delete))
        .routes(routes!(handlers::console_login))
        .routes(routes!(console::open))
        .routes(routes!(screen::open))
        .routes(routes!(handlers::start))
        .routes(routes!(handlers::stop))
        .routes(routes!(handlers::restart))
        .routes(routes!(hardware::set))
        .routes(routes!(hardware::discard_pending))
        .routes(routes!(hardware::move_disk))
        .routes(routes!(firewall::show, firewall::set))
        .routes(routes!(firewall::list_groups, firewall::merge_group))
        .routes(routes!(snapshots::take, snapshots::delete))
        .routes(routes!(exports::start, exports::show, exports::delete))
        .routes(routes!(exports::content))
        .routes(routes!(snapshots::revert))
        .routes(routes!(snapshots::clone_instance))
        .routes(routes!(snapshots::set_schedule, snapshots::disable_schedule))
        .routes(routes!(handlers::snapshot))
        .routes(routes!(services::list))
        .routes(routes!(services::set, services::scale, services::delete))
        .routes(routes!(stacks::set, stacks::delete))
        .routes(routes!(stacks::plan))
        .routes(routes!(tasks::list))
        .routes(routes!(tasks::show, tasks::delete))
        .routes(routes!(tasks::retry))
        .routes(routes!(services::add_member, services::remove_member))
        .routes(routes!(replication::enable, replication::disable))
        .routes(routes!(events::stream))
        .merge(history::peer_endpoints())
        .routes(routes!(power::suspend))
        .routes(routes!(handlers::update_host))
        .routes(routes!(updates::host_status, updates::start_operation))
        .routes(routes!(updates::agent_package))
        .routes(routes!(handlers::reinstall))
        .routes(routes!(users::list, users::set))
        .routes(routes!(users::remove))
        .routes(routes!(users::issue_secret))
        .routes(routes!(users::user_set, users::merge))
        .routes(routes!(users::quota_charges))
}

/// Returns the routers for other agents: one for pool members, and a minimal one for removed hosts.
pub fn peer_routers(api: &ApiState) -> PeerRouters {
    let for_removed_hosts = OpenApiRouter::new()
        .routes(routes!(ownership::list_claims))
        .routes(routes!(ownership::report_claim));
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
        removed_hosts: with_middleware(for_removed_hosts, api.clone()).layer(serve_forwarded(None)),
    }
}

/// Returns the router for pool members.
fn member_router(api: ApiState) -> Router {
    // restic's transfers are slow and not JSON, so its routes bypass the middleware.
    let router = with_middleware(peer_endpoints(), api.with_separate_stream_limit())
        .layer(from_fn(pool_api::identify_caller));
    hosted_backups::restic_router(api).fallback_service(router)
}

/// Returns the router for the pool API, which authenticates tokens and users.
pub fn pool_api_router(api: ApiState) -> Router {
    pool_api::router(api.with_separate_stream_limit(), member_router(api))
}

fn with_middleware(endpoints: OpenApiRouter<ApiState>, api: ApiState) -> Router {
    let (router, document) = endpoints.split_for_parts();
    let parameters = Arc::new(query::AllowedParameters::from_document(&document));
    let router = router
        .route_layer(from_fn_with_state(api.clone(), audit::record_request))
        .route_layer(from_fn(preconditions::reject_unsupported))
        .route_layer(from_fn_with_state(parameters, query::reject_unknown))
        .fallback(path_not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(from_fn(enforce_timeout))
        .layer(from_fn(negotiation::negotiate))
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
    let path = request.uri().path();
    let timeout = if path.starts_with("/v1/imports/") || path.starts_with("/v1/backup-sessions/") {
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
