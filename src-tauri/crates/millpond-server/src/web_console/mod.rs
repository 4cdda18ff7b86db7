//! The web console: the console and the portal as a host of the pool serves them, to named users.
//!
//! This server checks credentials and has its agent start a session. Both are pool records, so the server keeps nothing
//! that another host's would need to take over. It adds these routes to those of the [crate root](crate):
//!
//! - `GET /api/sign-in` lists the methods. `POST /api/sign-in/passkey` and `/api/sign-in/oidc` begin one that takes
//!   two steps, and `POST /api/login` completes any.
//! - `/api/account` shows and changes the user's own credentials and sessions.
//! - `POST /api/packages/{id}` takes a chunk of an agent's package.

mod account;
mod ceremonies;
mod claims;
mod credentials;
mod error;
mod identity;
mod ldap;
mod login;
mod oidc;
mod packages;
mod passkeys;
mod password;
mod provisioning;
mod reverse_proxy;
mod second_factor;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, LocalConnector, RequestContext};
use api::{Lan, LdapSettings, SESSION_TOKEN_PREFIX, WebConsoleConfig, WebConsoleProxy, WebConsoleSettings};
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{get, post};
use millpond_backend::app::App;
use tokio::sync::{Semaphore, watch};
use uuid::Uuid;

use self::ceremonies::Ceremonies;
use self::error::AuthError;
pub use self::ldap::check_ldap;
use super::access::ServerAccess;
use super::auth::{bearer_token, require_console_session};
use super::call::StaleSignIn;
use super::sign_in::SignIn;
use super::throttle::{FAILURE_WINDOW, Throttle};
use super::{CertificateSource, Listener, ServerCertificate};
use millpond_backend::dial::serving_host::ServingHost;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// Wrong one-time codes that a user may enter per [`CODE_WINDOW`], on each host.
const WRONG_CODES_MAX: u32 = 5;
const CODE_WINDOW: Duration = Duration::from_secs(15 * 60);
/// Each costs the identity provider two requests. A whole class may be behind one address.
const PROVIDER_STARTS_MAX: u32 = 200;
/// Each takes 19 MiB, and a core for a moment.
const CONCURRENT_HASHES_MAX: usize = 2;

struct WebConsole {
    host: Arc<ServingHost>,
    proxy: watch::Receiver<Option<WebConsoleProxy>>,
    ldap: watch::Receiver<Option<LdapSettings>>,
    sign_in: SignIn,
    ceremonies: Ceremonies,
    attempts: Throttle,
    provider_starts: Throttle,
    recent_sign_ins: account::RecentSignIns,
    wrong_codes: Throttle<Uuid>,
    hashes: Arc<Semaphore>,
    /// Held from reading credentials to storing them, so that two requests cannot use one code.
    credentials_turn: Semaphore,
}

impl WebConsole {
    fn agent(&self) -> &Client {
        &self.host.agent
    }

    fn settings(&self) -> WebConsoleSettings {
        self.host.settings.borrow().clone()
    }

    /// Returns the origin under the console's domain, to which passkeys and the identity provider are bound.
    fn origin(&self) -> Option<String> {
        self.host.settings.borrow().public_origin(self.proxy().as_ref())
    }

    fn proxy(&self) -> Option<WebConsoleProxy> {
        self.proxy.borrow().clone()
    }

    fn ldap(&self) -> Option<LdapSettings> {
        self.ldap.borrow().clone()
    }
}

/// Serves the pool of the agent at `agent_socket` until Ctrl-C or SIGTERM. `socket` must be non-blocking.
pub async fn serve(
    socket: std::net::TcpListener,
    agent_socket: PathBuf,
    data_dir: &Path,
    ui_files: Router,
) -> Result<(), Box<dyn Error>> {
    let agent = Client::new(Arc::new(LocalConnector { socket: agent_socket }));
    let config = agent.web_console_config(&RequestContext::generate()).await?;
    let (lan, current_lan) = watch::channel(lan_only(&config));
    let (pem, current_pem) = watch::channel(config.certificate);
    let certificate = Arc::new(ServerCertificate::load(
        CertificateSource::Pool(current_pem),
        jiff::Timestamp::now(),
    )?);
    let listener = Listener::tls_under_any_name(socket.try_into()?, certificate).limited_to(current_lan);
    let (proxy, current_proxy) = watch::channel(config.proxy);
    let (directory, current_directory) = watch::channel(config.ldap);
    let host = Arc::new(ServingHost {
        agent,
        settings: watch::Sender::new(config.settings),
    });
    let app = App::start_on_host(data_dir, &host).await?;
    spawn_until_shutdown(
        &app,
        follow_pool(Arc::clone(&app), Arc::clone(&host), pem, proxy, directory, lan),
    );

    let access = Arc::new(ServerAccess::for_web_console(data_dir));
    let console = Arc::new(WebConsole {
        host,
        proxy: current_proxy,
        ldap: current_directory,
        sign_in: SignIn::new(Arc::clone(&app), Arc::clone(&access)),
        ceremonies: Ceremonies::default(),
        attempts: Throttle::default(),
        provider_starts: Throttle::new(PROVIDER_STARTS_MAX, FAILURE_WINDOW),
        recent_sign_ins: account::RecentSignIns::default(),
        wrong_codes: Throttle::new(WRONG_CODES_MAX, CODE_WINDOW),
        hashes: Arc::new(Semaphore::new(CONCURRENT_HASHES_MAX)),
        credentials_turn: Semaphore::new(1),
    });
    spawn_until_shutdown(&app, ldap::watch_accounts(Arc::clone(&console)));

    let own_routes = Router::new()
        .route("/sign-in", get(login::options))
        .route("/sign-in/passkey", post(login::begin_with_passkey))
        .route("/sign-in/oidc", post(login::begin_with_provider))
        .route("/login", post(login::login))
        .route("/account", get(account::overview).post(account::change))
        .route("/account/recent", get(account::is_recent))
        .route("/account/passkey", post(account::begin_passkey))
        .route("/account/totp", post(account::begin_totp))
        .with_state(Arc::clone(&console));
    let package_routes = Router::new()
        .route("/packages/{id}", post(packages::upload_chunk))
        .route_layer(DefaultBodyLimit::max(api::CHUNK_BYTES_MAX))
        .route_layer(from_fn_with_state(Arc::clone(&access), require_console_session))
        .with_state(Arc::clone(&app));
    let api = super::session_routes(Arc::clone(&app), &access)
        .merge(package_routes)
        .layer(from_fn_with_state(Arc::clone(&console), resume_session))
        .merge(own_routes);
    let router = super::with_api(ui_files, api, access)
        .layer(from_fn_with_state(console, reverse_proxy::restore_request));
    super::serve_router(listener, &app, router).await;
    Ok(())
}

fn spawn_until_shutdown(app: &App, task: impl Future<Output = ()> + Send + 'static) {
    let task = app
        .shutdown_token()
        .clone()
        .run_until_cancelled_owned(Box::pin(task));
    app.spawn(async {
        task.await;
    });
}

/// Returns the only clients that the console admits, or `None` if it is public.
fn lan_only(config: &WebConsoleConfig) -> Option<Lan> {
    let networks = config.lan.iter().filter_map(|network| network.parse().ok());
    (!config.settings.is_public()).then(|| Lan::default().with(networks))
}

/// Picks up new hosts, settings and certificates. Never returns.
async fn follow_pool(
    app: Arc<App>,
    host: Arc<ServingHost>,
    pem: watch::Sender<String>,
    proxy: watch::Sender<Option<WebConsoleProxy>>,
    directory: watch::Sender<Option<LdapSettings>>,
    lan: watch::Sender<Option<Lan>>,
) {
    loop {
        if let Err(error) = host.follow_members(&app).await {
            tracing::warn!(%error, "cannot read the pool's hosts");
        }
        if let Ok(config) = host.agent.web_console_config(&RequestContext::generate()).await {
            lan.send_replace(lan_only(&config));
            host.settings.send_replace(config.settings);
            pem.send_replace(config.certificate);
            proxy.send_replace(config.proxy);

            // Each notification has the signed-in users checked against the directory.
            if *directory.borrow() != config.ldap {
                directory.send_replace(config.ldap);
            }
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

/// Middleware that takes up a session which this server has not seen yet, marks it if its sign-in is not recent, and
/// makes signing out final on all hosts.
async fn resume_session(
    State(console): State<Arc<WebConsole>>,
    mut request: Request,
    next: Next,
) -> Result<Response, AuthError> {
    let token = bearer_token(request.headers()).filter(|token| token.starts_with(SESSION_TOKEN_PREFIX));
    let token = token.map(str::to_owned);

    let is_recent = token
        .as_ref()
        .is_some_and(|token| console.recent_sign_ins.contains(token));
    if !is_recent {
        request.extensions_mut().insert(StaleSignIn);
    }

    if let Some(token) = token {
        Box::pin(console.sign_in.resume(&token)).await?;
        if request.method() == axum::http::Method::POST
            && matches!(request.uri().path(), "/logout" | "/portal/logout")
        {
            let account = Box::pin(account::Account::find(&console, &token)).await?;
            account.end_session(&console, account.session.id).await?;
        }
    }
    Ok(next.run(request).await)
}
