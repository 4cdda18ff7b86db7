//! Checks the web console's settings. No I/O.

use api::{
    ApiError, CloudInitSettings, ClusterConfig, ErrorCode, UserRole, WebConsoleProxy, WebConsoleSettings,
};
use uuid::Uuid;

use crate::cluster::certificates::is_domain;
use crate::hypervisor::cloud_init;
use crate::network::PortReservation;

const SESSION_HOURS_MAX: u16 = 720;
const PROXY_ADDRESSES_MAX: usize = 16;

/// Returns the settings to store, which the host `local` has received.
pub fn normalize(
    mut settings: WebConsoleSettings,
    previous: Option<WebConsoleSettings>,
    pool: &ClusterConfig,
    local: Uuid,
) -> Result<WebConsoleSettings, ApiError> {
    let domain = settings
        .domain
        .map(|name| name.trim().trim_end_matches('.').to_ascii_lowercase());
    settings.domain = domain.filter(|name| !name.is_empty());
    let is_linked = |host: &Uuid| {
        pool.member(*host)
            .is_some_and(|member| member.link.is_some() || pool.is_alone(*host))
    };
    // A host that has left the pool since must not block other changes.
    let is_new = |host: &&Uuid| {
        previous
            .as_ref()
            .is_none_or(|previous| !previous.hosts.contains(host))
    };
    require(
        settings
            .hosts
            .iter()
            .filter(is_new)
            .chain([&local])
            .all(is_linked),
        "hosts",
        "its hosts reach the others over the cluster network, so join them to it first",
    )?;
    require(
        ![0, 80].contains(&settings.port),
        "port",
        "the port must be 1 to 65535, except 80",
    )?;
    // The hosts would stop a console that works, which may be the only way to correct the port.
    require(
        previous
            .as_ref()
            .is_some_and(|previous| previous.port == settings.port)
            || PortReservation::bind(settings.port, true).is_ok(),
        "port",
        "the port is in use, or needs privileges",
    )?;
    require(
        settings.domain.as_deref().is_none_or(is_domain),
        "domain",
        "the domain must be a DNS name such as pool.example.com",
    )?;
    require(
        (1..=SESSION_HOURS_MAX).contains(&settings.session_hours),
        "session_hours",
        "a session lasts 1 to 720 hours",
    )?;
    let mut login = CloudInitSettings {
        user: String::new(),
        ssh_keys: settings.ssh_keys,
        time_zone: None,
        user_data: None,
    };
    cloud_init::validate(&mut login, None).map_err(|error| error.to_api())?;
    settings.ssh_keys = login.ssh_keys;
    let Some(provider) = &mut settings.oidc else {
        return Ok(settings);
    };
    if let Some(stored) = previous.and_then(|previous| previous.oidc)
        && provider.client_secret.is_empty()
        && provider.issuer == stored.issuer
    {
        provider.client_secret = stored.client_secret;
    }
    require(
        settings.domain.is_some(),
        "domain",
        "OpenID Connect needs a domain",
    )?;
    require(
        provider.issuer.starts_with("https://"),
        "oidc.issuer",
        "the issuer's URL must start with https://",
    )?;
    require(
        !provider.client_id.is_empty(),
        "oidc.client_id",
        "OpenID Connect needs a client ID",
    )?;
    require(
        !provider.roles.is_empty() && provider.roles.values().all(|role| *role != UserRole::Unknown),
        "oidc.roles",
        "give at least one group the role viewer, operator, owner or admin",
    )?;
    Ok(settings)
}

pub fn check_proxy(proxy: &WebConsoleProxy, settings: Option<&WebConsoleSettings>) -> Result<(), ApiError> {
    require(
        settings.is_some_and(|settings| settings.domain.is_some()),
        "domain",
        "a reverse proxy needs an enabled console with a domain",
    )?;
    require(
        proxy.port != 0,
        "proxy.port",
        "the proxy's port must be 1 to 65535",
    )?;
    require(
        proxy.addresses.len() <= PROXY_ADDRESSES_MAX,
        "proxy.addresses",
        "a proxy has at most 16 addresses",
    )
}

fn require(condition: bool, field: &'static str, rule: &str) -> Result<(), ApiError> {
    if condition {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::MalformedRequest,
        format!("cannot configure the web console: {rule}"),
    )
    .with("field", field)
    .with("why", format!("web_console.{field}")))
}
