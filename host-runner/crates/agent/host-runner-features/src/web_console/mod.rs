//! The web console's settings, and the supervision of its server, `millpond-web`, on this host.

mod certificate;
mod process;
mod validation;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{
    ApiError, ErrorCode, LdapSettings, PoolRecord, WebConsoleConfig, WebConsoleProxy, WebConsoleSettings,
    WebConsoleStatus,
};
use pki::{pem, self_signed};
use serde_json::json;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::certificate::Subject;
use self::process::ServerProcess;
use crate::cluster::certificates::IssuedCertificate;
use crate::cluster::mesh::{ClusterNetwork, PoolStanding};
use crate::cluster::names::{FIRST_USE_PREFIX, PoolDomain};
use crate::cluster::records::{WEB_CONSOLE_LDAP, WEB_CONSOLE_PROXY, WEB_CONSOLE_SETTINGS};
use crate::scheduler::auto_balance::address_conflict::is_held_elsewhere;
use crate::sys::paths::AgentPaths;
use crate::sys::periodic::Periodic;
use crate::sys::steady_clock::trusted_now;
use crate::users::SESSIONS_PREFIX;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// A server that has not listened for this long is started again.
const START_TIMEOUT: Duration = Duration::from_secs(10);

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
        let console = Self {
            mesh: Arc::clone(mesh),
            state: watch::Sender::new(Ok(false)),
            has_server: watch::Sender::new(false),
        };

        // Before the first request, because an older release has stored the certificate in another form.
        let records = console.missing_certificate();
        log_failure(records.and_then(|records| mesh.merge_records(records).map(drop)));
        Arc::new(console)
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

    fn ldap(&self) -> Option<LdapSettings> {
        self.mesh.records.get(WEB_CONSOLE_LDAP)
    }

    /// Stores a directory only if it works, so that a mistake signs nobody out. Returns what a client may see of it.
    pub async fn set_ldap(&self, settings: LdapSettings) -> Result<LdapSettings, ApiError> {
        if self.settings().is_none() {
            let message = "cannot set the directory: the web console is disabled; enable it first";
            return Err(ApiError::new(ErrorCode::WrongState, message));
        }

        let mut settings = validation::normalize_ldap(settings, self.ldap())?;
        settings.roles = process::check_ldap(&settings).await?;

        let record = self.mesh.records.edit(WEB_CONSOLE_LDAP, json!(settings));
        self.mesh.publish(vec![record]).await?;
        Ok(without_password(settings))
    }

    pub async fn remove_ldap(&self) -> Result<(), ApiError> {
        self.mesh
            .publish(self.mesh.records.deletions(WEB_CONSOLE_LDAP))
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
        let self_signed = certificate::current(&self.mesh.records).filter(IssuedCertificate::is_self_signed);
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
            ldap: self.ldap().map(without_password),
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
            certificate: certificate::current(&self.mesh.records)?.pem,
            lan: lan.networks().iter().map(ToString::to_string).collect(),
            proxy: self.proxy(),
            ldap: self.ldap(),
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

        // The certificate comes first, so that no host finds the settings without one and makes its own.
        let (records, now) = (&self.mesh.records, trusted_now());
        let provided = certificate::provide(records, || self.subject(&settings), now)?;
        self.mesh.publish(provided).await?;

        let mut changes = certificate::follow_names(records, self.subject(&settings), now)?;
        changes.push(records.edit(WEB_CONSOLE_SETTINGS, json!(settings)));
        self.mesh.publish(changes).await
    }

    /// Stops the console on all hosts and ends its sessions. Credentials and certificates stay.
    pub async fn disable(&self) -> Result<(), ApiError> {
        let deletions = [WEB_CONSOLE_SETTINGS, WEB_CONSOLE_LDAP, SESSIONS_PREFIX]
            .map(|prefix| self.mesh.records.deletions(prefix));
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

            log_failure(self.provide_certificate().await);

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
                self.set_state(Ok(true));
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
        self.mesh
            .host_info()
            .current()
            .pool
            .as_ref()?
            .upkeep
            .as_ref()?
            .address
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

    /// Gives an enabled console a self-signed certificate if it has no other, and renews that.
    pub async fn provide_certificate(&self) -> Result<(), ApiError> {
        self.mesh.publish(self.missing_certificate()?).await
    }

    fn missing_certificate(&self) -> Result<Vec<PoolRecord>, ApiError> {
        let Some(settings) = self.settings() else {
            return Ok(Vec::new());
        };
        certificate::provide(&self.mesh.records, || self.subject(&settings), trusted_now())
    }

    fn subject(&self, settings: &WebConsoleSettings) -> Subject {
        Subject {
            pool_names: self.pool_names(settings),
            host_addresses: self.host_addresses(settings),
        }
    }
}

fn without_password(settings: LdapSettings) -> LdapSettings {
    LdapSettings {
        password: String::new(),
        ..settings
    }
}

fn log_failure(result: Result<(), ApiError>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot give the web console a certificate");
    }
}

fn has_published_name() -> ApiError {
    let message = "the web console's published name depends on its domain, its hosts and its proxy; unpublish the name first";
    ApiError::new(ErrorCode::MalformedRequest, message).with("why", "domain.console_published")
}
