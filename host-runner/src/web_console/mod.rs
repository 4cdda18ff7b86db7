//! The web console's settings, and the supervision of its server, `millpond-web`, on this host.

mod process;
mod validation;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{
    ApiError, ErrorCode, PoolRecord, WEB_CONSOLE_CERTIFICATE, WebConsoleConfig, WebConsoleProxy,
    WebConsoleSettings, WebConsoleStatus,
};
use http_client::{pem, self_signed};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::process::ServerProcess;
use crate::cluster::certificates::PoolCertificate;
use crate::cluster::mesh::{ClusterNetwork, PoolStanding};
use crate::cluster::names::{FIRST_USE_PREFIX, PoolDomain};
use crate::cluster::records::{WEB_CONSOLE_PROXY, WEB_CONSOLE_SETTINGS};
use crate::scheduler::auto_balance::address_conflict::is_held_elsewhere;
use crate::sys::paths::AgentPaths;
use crate::sys::periodic::Periodic;
use crate::sys::steady_clock::trusted_now;
use crate::users::SESSIONS_PREFIX;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// A server that has not listened for this long is started again.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const SELF_SIGNED: &str = "web-console/self-signed";

/// The certificate of a console that has no other. All hosts share it, so that a failover causes no new warning.
#[derive(Serialize, Deserialize)]
struct SelfSigned {
    names: Vec<String>,
    created_at_s: i64,
    pem: String,
}

#[derive(Debug)]
pub struct WebConsole {
    mesh: Arc<ClusterNetwork>,
    /// Whether the server listens, or why it cannot.
    state: watch::Sender<Result<bool, String>>,
    /// Whether a server that this host has started may still hold its port.
    has_server: watch::Sender<bool>,
}

impl WebConsole {
    pub fn new(mesh: &Arc<ClusterNetwork>) -> Arc<Self> {
        Arc::new(Self {
            mesh: Arc::clone(mesh),
            state: watch::Sender::new(Ok(false)),
            has_server: watch::Sender::new(false),
        })
    }

    fn settings(&self) -> Option<WebConsoleSettings> {
        self.mesh.records.get(WEB_CONSOLE_SETTINGS)
    }

    fn proxy(&self) -> Option<WebConsoleProxy> {
        self.mesh.records.get(WEB_CONSOLE_PROXY)
    }

    pub async fn set_proxy(&self, proxy: Option<WebConsoleProxy>) -> Result<(), ApiError> {
        if self.published_name().is_some() && proxy != self.proxy() {
            return Err(has_published_name());
        }
        if let Some(proxy) = &proxy {
            validation::check_proxy(proxy, self.settings().as_ref())?;
        }
        self.mesh
            .publish(vec![self.mesh.records.edit(WEB_CONSOLE_PROXY, json!(proxy))])
            .await
    }

    /// Returns the console's host name under the pool's domain, which fixes its domain, its hosts and its proxy.
    fn published_name(&self) -> Option<String> {
        let domain = PoolDomain::read(&self.mesh.records)?;
        Some(domain.settings.host_name(domain.console_name()?))
    }

    pub fn status(&self) -> WebConsoleStatus {
        let Some(mut settings) = self.settings() else {
            return WebConsoleStatus::default();
        };
        if let Some(provider) = &mut settings.oidc {
            provider.client_secret.clear();
        }
        let self_signed = self.self_signed().filter(|_| self.issued_certificate().is_none());
        let chain = self_signed.and_then(|certificate| pem::certificates(&certificate.pem).ok());
        let state = self.state.borrow().clone();
        let has_no_host = self.mesh.host_info().cluster_config().is_ok_and(|pool| {
            !pool
                .active_members()
                .any(|member| settings.includes(member.machine))
        });
        WebConsoleStatus {
            urls: self.urls(&settings),
            fingerprint: chain.and_then(|chain| Some(self_signed::fingerprint(chain.first()?))),
            is_running: state == Ok(true),
            problem: state
                .err()
                .or(has_no_host.then(|| "all of its hosts have left the pool; choose others".to_owned())),
            proxy: self.proxy(),
            settings: Some(settings),
        }
    }

    pub fn config(&self) -> Option<WebConsoleConfig> {
        let settings = self.settings()?;
        let lan = self.mesh.web_console_lan();
        Some(WebConsoleConfig {
            url: self
                .urls(&settings)
                .into_iter()
                .next()
                .unwrap_or_else(|| settings.origin("localhost")),
            certificate: self
                .issued_certificate()
                .or_else(|| Some(self.self_signed()?.pem))?,
            lan: lan.networks().iter().map(ToString::to_string).collect(),
            proxy: self.proxy(),
            settings,
        })
    }

    pub async fn enable(&self, mut settings: WebConsoleSettings) -> Result<(), ApiError> {
        // Just after `disable`, the port would seem to be in use by another program.
        if self.settings().is_none() {
            let mut has_server = self.has_server.subscribe();
            drop(tokio::time::timeout(STOP_TIMEOUT, has_server.wait_for(|has_server| !has_server)).await);
        }

        // A name outlasts `disable`.
        let name = self.published_name();
        if self.settings().is_none() && settings.domain.is_none() {
            settings.domain.clone_from(&name);
        }

        let pool = self
            .mesh
            .host_info()
            .cluster_config()
            .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        let settings = validation::normalize(
            settings,
            self.settings(),
            &pool,
            self.mesh.host_info().current().id,
        )?;
        if name.is_some() && (settings.domain != name || !settings.hosts.is_empty()) {
            return Err(has_published_name());
        }

        let was_an_apps =
            |domain: &String| self.mesh.records.get(&format!("{FIRST_USE_PREFIX}{domain}")) == Some(false);
        if settings.domain.as_ref().is_some_and(was_an_apps) {
            let message = "the web console and an app must never have had the same name; choose another";
            return Err(ApiError::new(ErrorCode::MalformedRequest, message).with("why", "domain.reused"));
        }

        let mut changes = vec![self.mesh.records.edit(WEB_CONSOLE_SETTINGS, json!(settings))];
        if self
            .self_signed()
            .is_none_or(|current| current.names != self.pool_names(&settings))
        {
            changes.push(self.new_self_signed(&settings)?);
        }
        self.mesh.publish(changes).await
    }

    /// Stops the console on all hosts and ends its sessions. Credentials and certificates stay.
    pub async fn disable(&self) -> Result<(), ApiError> {
        let deletions =
            [WEB_CONSOLE_SETTINGS, SESSIONS_PREFIX].map(|prefix| self.mesh.records.deletions(prefix));
        self.mesh.publish(deletions.concat()).await
    }

    /// Keeps the server running while this host is to serve the console, until `cancel` is triggered.
    pub async fn run(self: Arc<Self>, paths: AgentPaths, cancel: CancellationToken) {
        let mut server = ServerProcess::new(paths);
        // systemd restarts the previous server along with the agent.
        server.stop().await;
        // The port of the server, and when it was started or last listened. It picks up other settings by itself.
        let mut started: Option<(u16, Instant)> = None;
        let mut schedule = Periodic::fixed_delay(CHECK_INTERVAL, &cancel);
        while schedule.next_pass().await {
            let settings = self
                .settings()
                .filter(|settings| settings.includes(self.mesh.host_info().current().id));
            if started
                .take_if(|(port, _)| settings.as_ref().is_none_or(|wanted| wanted.port != *port))
                .is_some()
            {
                server.stop().await;
            }
            self.has_server.send_replace(settings.is_some());
            let Some(settings) = settings else {
                self.set_state(Ok(false));
                continue;
            };

            let permission = self.may_serve(started.is_some()).await;
            if permission != Ok(true) {
                if started.take().is_some() {
                    server.stop().await;
                }
                self.set_state(permission);
                continue;
            }

            let port = settings.port;
            if started.is_some()
                && tokio::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port))
                    .await
                    .is_ok()
            {
                started = Some((port, Instant::now()));
                self.set_state(
                    self.renew_self_signed(&settings)
                        .await
                        .map(|()| true)
                        .map_err(|error| error.message),
                );
            } else if started.is_none_or(|(_, since)| since.elapsed() > START_TIMEOUT) {
                let failure =
                    started.map(|_| format!("its server does not start; see {}", server.log_hint()));
                let result = server.start(port).await;
                started = result.is_ok().then(|| (port, Instant::now()));
                self.set_state(result.and(failure.map_or(Ok(false), Err)));
            }
        }
    }

    /// Returns whether this host may serve the console yet, or why it must not. A removed host has the users and
    /// credentials of its last day in the pool, and would admit people who have lost their access since.
    async fn may_serve(&self, is_serving: bool) -> Result<bool, String> {
        match (self.mesh.standing(), self.virtual_ip()) {
            (PoolStanding::Removed(removal), _) => Err(removal.to_string()),
            _ if is_serving => Ok(true),
            (PoolStanding::Pending, _) => Ok(false),
            // The pool goes on without this host, perhaps on hosts that have never known it.
            (PoolStanding::Unconfirmed, Some(address)) if is_held_elsewhere(address).await => Err(format!(
                "no other host confirms that this one is still in the pool; use the console at {address}"
            )),
            (PoolStanding::Unconfirmed | PoolStanding::Member, _) => Ok(true),
        }
    }

    fn virtual_ip(&self) -> Option<Ipv4Addr> {
        self.mesh.host_info().current().pool.as_ref()?.upkeep?.address
    }

    fn set_state(&self, state: Result<bool, String>) {
        if self.state.send_replace(state.clone()) != state
            && let Err(reason) = state
        {
            tracing::warn!(reason, "cannot serve the web console");
        }
    }

    /// Returns the names that stay the same whichever host answers: the domain and the virtual IP.
    fn pool_names(&self, settings: &WebConsoleSettings) -> Vec<String> {
        settings
            .domain
            .iter()
            .cloned()
            .chain(self.virtual_ip().map(|address| address.to_string()))
            .collect()
    }

    /// Returns the first IPv4 address of each host that serves the console.
    fn host_addresses(&self, settings: &WebConsoleSettings) -> Vec<String> {
        let own = self.mesh.host_info().current();
        let pool = self.mesh.host_info().cluster_config();

        let members = pool.iter().flat_map(api::ClusterConfig::active_members);
        let address_of = |member: &api::PoolMember| {
            let addresses = if member.machine == own.id {
                &own.addresses
            } else {
                &member.addresses
            };
            addresses
                .iter()
                .find(|address| address.is_ipv4())
                .map(IpAddr::to_string)
        };
        members
            .filter(|member| settings.includes(member.machine))
            .filter_map(address_of)
            .collect()
    }

    fn urls(&self, settings: &WebConsoleSettings) -> Vec<String> {
        let virtual_ip = self.virtual_ip().map(|address| address.to_string());
        let addresses = virtual_ip.into_iter().chain(self.host_addresses(settings));

        let public = settings.public_origin(self.proxy().as_ref());
        public
            .into_iter()
            .chain(addresses.map(|address| settings.origin(&address)))
            .collect()
    }

    /// Ignores one that the server cannot load, because it would not start on any host.
    fn issued_certificate(&self) -> Option<String> {
        let issued = PoolCertificate::read(&self.mesh.records, WEB_CONSOLE_CERTIFICATE).issued?;
        pem::is_servable(&issued.pem).then_some(issued.pem)
    }

    fn self_signed(&self) -> Option<SelfSigned> {
        self.mesh.records.get(SELF_SIGNED)
    }

    fn new_self_signed(&self, settings: &WebConsoleSettings) -> Result<PoolRecord, ApiError> {
        let (names, created_at_s) = (self.pool_names(settings), trusted_now().0.as_second());
        // A host that joins later causes no new certificate, which would cut off every open page.
        let pem = self_signed::generate(
            [
                names.clone(),
                self.host_addresses(settings),
                vec!["localhost".to_owned()],
            ]
            .concat(),
            created_at_s,
        )
        .map_err(|error| {
            ApiError::new(
                ErrorCode::Internal,
                format!("cannot generate a certificate: {error}"),
            )
        })?;
        Ok(self.mesh.records.edit(
            SELF_SIGNED,
            json!(SelfSigned {
                names,
                created_at_s,
                pem
            }),
        ))
    }

    async fn renew_self_signed(&self, settings: &WebConsoleSettings) -> Result<(), ApiError> {
        let is_recent = |current: SelfSigned| {
            trusted_now().0.as_second() - current.created_at_s < self_signed::RENEWAL_AGE_S
        };
        if self.self_signed().is_some_and(is_recent) {
            return Ok(());
        }
        self.mesh.publish(vec![self.new_self_signed(settings)?]).await
    }
}

fn has_published_name() -> ApiError {
    let message = "the web console's published name depends on its domain, its hosts and its proxy; unpublish the name first";
    ApiError::new(ErrorCode::MalformedRequest, message).with("why", "domain.console_published")
}
