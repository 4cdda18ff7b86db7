//! HTTP transport for the UI contract, so that a browser can run the console.
//!
//! - `POST /api/login` and `POST /api/logout` start and end a session.
//! - `POST /api/call` takes a [`CommandRequest`](millpond_backend::commands::CommandRequest).
//! - `GET /api/events` streams [`UiEvent`](millpond_backend::contract::UiEvent)s. So does the WebSocket
//!   `/api/events/socket`.
//! - `/api/console/{machine}/{instance}`, `/api/screen/{machine}/{instance}` and `/api/shell/{machine}` are
//!   WebSockets.
//! - `POST /api/downloads` returns a ticket, with which `GET /api/downloads/{ticket}` sends a file from a backup
//!   or an export.
//! - `POST /api/uploads/{host}/{upload}/{file}` takes a chunk of a file.
//! - `/api/portal` has the only routes that a user without the admin role can reach.
//! - All other paths serve the UI's files.
//!
//! The console's routes take the query parameter `pool`, which defaults to the first pool.
//!
//! A console session can do anything that the server's user can, so every request passes the checks of the `auth`
//! module.

mod access;
mod admin_watch;
mod auth;
mod call;
mod connections;
mod downloads;
mod events;
mod key_filter;
mod listener;
mod login_links;
mod origin;
mod pool_selection;
mod portal;
mod portal_images;
mod rejection;
mod secret;
mod sessions;
mod sign_in;
mod streams;
mod throttle;
mod tls;
mod ui_files;
mod uploads;
mod user_pool;
#[cfg(feature = "web-console")]
pub mod web_console;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::{from_fn_with_state, map_response};
use axum::routing::{get, post};
use millpond_backend::app::App;
use millpond_backend::cli::shutdown_signal;

pub use access::{DEFAULT_SESSION_HOURS, ServerAccess};
pub use listener::Listener;
pub use login_links::{LOGIN_LINK_LIFETIME, LoginLinks};
pub use millpond_backend::{record_server_url, server_url};
pub use origin::{InvalidPublicUrl, PublicUrl};
pub use tls::{CertificateSource, ServerCertificate, TlsError};
pub use ui_files::ui_file_response;

use self::downloads::Downloads;
use self::sign_in::SignIn;

/// How long open connections may delay a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds the router for `app`, for a [`Listener`] to serve. `ui_files` answers the requests outside `/api`.
pub fn router(app: Arc<App>, ui_files: Router, access: ServerAccess) -> Router {
    let access = Arc::new(access);
    let sign_in = Arc::new(SignIn::new(Arc::clone(&app), Arc::clone(&access)));
    let api = session_routes(app, &access).route("/login", post(sign_in::login).with_state(sign_in));
    with_api(ui_files, api, access)
}

/// Returns the routes below `/api` that need a session or a ticket.
fn session_routes(app: Arc<App>, access: &Arc<ServerAccess>) -> Router {
    let downloads = Downloads::new();
    let portal = portal::router().layer(from_fn_with_state(Arc::clone(access), auth::require_user_session));
    let console = Router::new()
        .route("/call", post(call::call))
        .route("/events", get(events::events))
        .route("/events/socket", get(events::event_socket))
        .route("/console/{machine}/{instance}", get(streams::console))
        .route("/screen/{machine}/{instance}", get(streams::screen))
        .route(
            "/container/{machine}/{instance}/{container}/{view}",
            get(streams::container),
        )
        .route("/shell/{machine}", get(streams::shell))
        .route(
            "/downloads",
            post(downloads::issue_ticket).with_state(Arc::clone(&downloads)),
        )
        .route(
            "/uploads/{host}/{upload}/{file}",
            post(uploads::upload_chunk).layer(DefaultBodyLimit::max(api::CHUNK_BYTES_MAX)),
        )
        .route("/logout", post(auth::logout))
        .fallback(call::no_such_endpoint)
        .layer(from_fn_with_state(Arc::clone(&app), pool_selection::select_pool))
        .layer(from_fn_with_state(
            Arc::clone(access),
            auth::require_console_session,
        ))
        .with_state(app);
    console.nest("/portal", portal).route(
        "/downloads/{ticket}",
        get(downloads::download).with_state(downloads),
    )
}

fn with_api(ui_files: Router, api: Router, access: Arc<ServerAccess>) -> Router {
    let api = api
        .layer(DefaultBodyLimit::max(api::BODY_BYTES_MAX))
        .layer(map_response(auth::forbid_caching));

    // Not the API's responses: their compressed size could give away the secrets in them.
    ui_files
        .layer(tower_http::compression::CompressionLayer::new())
        .nest("/api", api)
        .layer(from_fn_with_state(access, auth::require_same_origin))
}

/// Serves `app` until Ctrl-C or SIGTERM, and then shuts it down.
pub async fn serve(listener: Listener, app: Arc<App>, ui_files: Router, access: ServerAccess) {
    serve_router(listener, &app, router(Arc::clone(&app), ui_files, access)).await;
}

async fn serve_router(listener: Listener, app: &App, router: Router) {
    let stopped = async {
        shutdown_signal().await;
        app.shut_down().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        () = listener.serve(router, app.shutdown_token().clone()) => {}
        () = stopped => {}
    }
    app.shut_down().await;
}
