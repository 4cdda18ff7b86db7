//! The REST server on the Unix socket.

mod answer;
mod audit;
mod backups;
mod caller;
mod conditions;
mod console;
mod contract;
mod copies;
mod downloads;
mod events;
mod extract;
mod failover;
mod guests;
mod handlers;
mod held_backups;
mod link;
mod log;
mod notifications;
mod openapi;
mod ownership;
mod plans;
mod power;
mod query;
mod request_id;
mod screen;
mod server;
mod services;
mod snapshots;
mod socket;
mod stacks;
mod storages;
mod tokens;
mod upgrade;
mod whole_pool;

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ErrorCode};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Router, http::Uri};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::answer::Failure;
use crate::audit::AuditLog;
use crate::backups::Backups;
use crate::controller::Controller;
use crate::copies::Copies;
use crate::downloads::Downloads;
use crate::events::EventLog;
use crate::failover::Failover;
use crate::images::ImageStore;
use crate::instances::Instances;
use crate::links::{Links, PeerRouters};
use crate::notifications::Notifier;
use crate::pool_view::PoolView;
use crate::services::Services;
use crate::upkeep::Upkeep;
use crate::usage::Usage;

pub use openapi::document;
pub use server::serve;
pub use socket::{Admits, AgentSocket, SocketError};

/// How long a request may take until its answer begins: reading its body included, streams and consoles excluded.
const DEADLINE: Duration = Duration::from_secs(30);

/// The most event streams at a time. Far fewer than connections: whoever leaves streams open takes no place from calls.
pub const STREAMS_MAX: u8 = 64;

/// What handlers work with.
#[derive(Debug, Clone)]
pub struct Api {
    /// The instances.
    pub instances: Arc<Instances>,
    /// The images.
    pub images: Arc<ImageStore>,
    /// Those that are on their way.
    pub downloads: Arc<Downloads>,
    /// The event stream.
    pub events: Arc<EventLog>,
    /// Who has asked for what.
    pub audit: AuditLog,
    /// Leads to the pool's other machines.
    pub links: Arc<Links>,
    /// Keeps copies there, and holds others'.
    pub copies: Arc<Copies>,
    /// Has the pool start them elsewhere when a machine is lost.
    pub failover: Arc<Failover>,
    /// Serves the pool's services.
    pub services: Arc<Services>,
    /// Backs the instances up.
    pub backups: Arc<Backups>,
    /// Carries out plans for the pool.
    pub controller: Arc<Controller>,
    /// All machines of the pool.
    pub view: Arc<PoolView>,
    /// What the pool does by itself.
    pub upkeep: Arc<Upkeep>,
    /// Tells people of the machine's problems.
    pub notifier: Arc<Notifier>,
    /// The latest samples.
    pub usage: Arc<Usage>,
    /// One place for each open event stream, [`STREAMS_MAX`] in all.
    pub streams: Arc<Semaphore>,
    /// Owns what outlasts a request: consoles, and writes whose callers hung up.
    pub tasks: TaskTracker,
    /// Ends streams and consoles.
    pub cancel: CancellationToken,
}

impl Api {
    /// The same with places for streams of its own: whoever has a token takes none from those who manage the machine.
    fn with_own_streams(&self) -> Self {
        Self {
            streams: Arc::new(Semaphore::new(usize::from(STREAMS_MAX))),
            ..self.clone()
        }
    }
}

/// Each endpoint, registered once: for the router and for the contract's document.
fn endpoints() -> OpenApiRouter<Api> {
    openapi::begun()
        .routes(routes!(handlers::host, handlers::change_host))
        .routes(routes!(handlers::pool, handlers::join_pool))
        .routes(routes!(link::link, link::unlink))
        .routes(routes!(link::open_door, link::close_door))
        .routes(routes!(link::neighbours))
        .routes(routes!(failover::begin, failover::end))
        .routes(routes!(tokens::set_upkeep))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::revoke))
        .routes(routes!(services::list))
        .routes(routes!(services::set, services::scale, services::end))
        .routes(routes!(stacks::set, stacks::end))
        .routes(routes!(stacks::plan))
        .routes(routes!(copies::keep, copies::end))
        .routes(routes!(copies::begin_move, copies::cancel_move))
        .routes(routes!(copies::list))
        .routes(routes!(copies::start))
        .routes(routes!(copies::remove))
        .routes(routes!(backups::state, backups::keep, backups::end))
        .routes(routes!(backups::run))
        .routes(routes!(backups::check))
        .routes(routes!(backups::remove_damaged))
        .routes(routes!(backups::key))
        .routes(routes!(backups::find))
        .routes(routes!(backups::restore))
        .routes(routes!(backups::restore_again))
        .routes(routes!(backups::restore_all))
        .routes(routes!(backups::keep_templates))
        .routes(routes!(plans::list))
        .routes(routes!(plans::begin, plans::steer, plans::end))
        .routes(routes!(power::set_power))
        .routes(routes!(log::lines))
        .routes(routes!(audit::page))
        .routes(routes!(notifications::target, notifications::set_target))
        .routes(routes!(notifications::test))
        .routes(routes!(handlers::usage))
        .routes(routes!(handlers::snapshot))
        .routes(routes!(handlers::images))
        .routes(routes!(handlers::image, downloads::remove_image))
        .routes(routes!(downloads::catalogue))
        .routes(routes!(downloads::list))
        .routes(routes!(downloads::download, downloads::cancel))
        .routes(routes!(downloads::take))
        .routes(routes!(storages::list, storages::add))
        .routes(routes!(storages::remove))
        .routes(routes!(handlers::instances))
        .routes(routes!(handlers::instance, handlers::create, handlers::delete))
        .routes(routes!(handlers::console_login))
        .routes(routes!(snapshots::take, snapshots::delete))
        .routes(routes!(snapshots::revert))
        .routes(routes!(snapshots::clone_instance))
        .routes(routes!(handlers::deleted_instances))
        .routes(routes!(handlers::remove_deleted))
        .routes(routes!(handlers::restore))
        .routes(routes!(handlers::start))
        .routes(routes!(handlers::stop))
        .routes(routes!(handlers::restart))
        .routes(routes!(handlers::reset))
        .routes(routes!(console::open))
        .routes(routes!(screen::open))
        .routes(routes!(events::stream))
        .routes(routes!(openapi::serve))
}

/// All endpoints.
pub fn router(api: Api) -> Router {
    served(endpoints(), api)
}

/// What linked machines may ask for.
fn endpoints_for_links() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(link::neighbours))
        .routes(routes!(copies::offer, copies::here, copies::release))
        .routes(routes!(ownership::list_claims, ownership::accept_claims))
        .routes(routes!(ownership::report))
        .routes(routes!(copies::take))
        .routes(routes!(copies::start))
        .routes(routes!(copies::begin_move, copies::cancel_move))
        .routes(routes!(guests::expect, guests::take))
        .routes(routes!(guests::part))
        .routes(routes!(held_backups::list))
        .routes(routes!(held_backups::knowledge))
        .routes(routes!(held_backups::keep_note))
        .routes(routes!(handlers::instance, handlers::create, handlers::delete))
        .routes(routes!(handlers::console_login))
        .routes(routes!(console::open))
        .routes(routes!(screen::open))
        .routes(routes!(handlers::start))
        .routes(routes!(handlers::stop))
        .routes(routes!(handlers::restart))
        .routes(routes!(snapshots::take, snapshots::delete))
        .routes(routes!(snapshots::revert))
        .routes(routes!(snapshots::clone_instance))
        .routes(routes!(handlers::snapshot))
        .routes(routes!(services::list))
        .routes(routes!(services::set, services::scale, services::end))
        .routes(routes!(stacks::set, stacks::end))
        .routes(routes!(stacks::plan))
        .routes(routes!(services::add_member, services::remove_member))
        .routes(routes!(copies::keep, copies::end))
        .routes(routes!(events::stream))
        .routes(routes!(power::sleep))
}

/// What other agents may call.
pub fn peer_routers(api: &Api) -> PeerRouters {
    let for_removed_hosts = OpenApiRouter::new()
        .routes(routes!(ownership::list_claims))
        .routes(routes!(ownership::report_claim));
    PeerRouters {
        members: router_for_links(api.clone()),
        removed_hosts: served(for_removed_hosts, api.clone()),
    }
}

/// Answers linked machines.
fn router_for_links(api: Api) -> Router {
    // What restic sends and reads takes its time, and is no JSON.
    let served =
        served(endpoints_for_links(), api.with_own_streams()).layer(from_fn(whole_pool::name_caller));
    held_backups::repositories(api).fallback_service(served)
}

/// What who has a token may ask for, of all machines of the pool.
pub fn router_for_tokens(api: Api) -> Router {
    whole_pool::router(api.with_own_streams(), router_for_links(api))
}

fn served(endpoints: OpenApiRouter<Api>, api: Api) -> Router {
    let (router, document) = endpoints.split_for_parts();
    let parameters = Arc::new(query::Parameters::of(&document));
    let router = router
        .route_layer(from_fn_with_state(api.clone(), audit::note))
        .route_layer(from_fn(conditions::heard_alone))
        .route_layer(from_fn_with_state(parameters, query::known_alone))
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
        .layer(from_fn(in_time))
        .layer(from_fn(contract::speak))
        .layer(from_fn(request_id::trace))
        .with_state(api);
    // Before a path is looked up, which a layer of the router itself is not.
    Router::new()
        .fallback_service(router)
        .layer(from_fn(without_last_slash))
}

/// `/v1/instances/` is `/v1/instances`: people and tools that put addresses together write both.
async fn without_last_slash(mut request: Request, next: Next) -> Response {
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

async fn no_such_path(uri: Uri) -> Failure {
    let message = format!("there is nothing at {}", uri.path());
    ApiError::new(ErrorCode::NoSuchEndpoint, message).into()
}

async fn no_such_method(request: Request) -> Failure {
    let message = format!("{} does not take {}", request.uri().path(), request.method());
    Failure::with_status(
        StatusCode::METHOD_NOT_ALLOWED,
        ApiError::new(ErrorCode::NoSuchEndpoint, message),
    )
}

async fn in_time(request: Request, next: Next) -> Response {
    if let Ok(response) = tokio::time::timeout(DEADLINE, next.run(request)).await {
        return response;
    }
    let deadline_ms = u32::try_from(DEADLINE.as_millis()).unwrap_or(u32::MAX);
    let message = format!("the request took longer than {} s", DEADLINE.as_secs());
    Failure::from(ApiError::new(ErrorCode::TimedOut, message).with("deadline_ms", deadline_ms))
        .into_response()
}
