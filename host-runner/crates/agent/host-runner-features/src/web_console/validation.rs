//! Checks the web console's settings. No I/O.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use api::{
    ApiError, CloudInitSettings, ClusterConfig, ErrorCode, LdapSettings, UserRole, WebConsoleProxy,
    WebConsoleSettings,
};
use uuid::Uuid;

use crate::cluster::certificates::is_domain;
use crate::hypervisor::cloud_init;
use crate::network::PortReservation;

const SESSION_HOURS_MAX: u16 = 720;
const PROXY_ADDRESSES_MAX: usize = 16;
const LDAP_SERVERS_MAX: usize = 4;
const LDAP_GROUPS_MAX: usize = 64;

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
    check_roles(&provider.roles, "oidc.roles")?;
    Ok(settings)
}

/// Returns the directory's settings to try and to store.
pub fn normalize_ldap(
    mut settings: LdapSettings,
    previous: Option<LdapSettings>,
) -> Result<LdapSettings, ApiError> {
    let servers: Option<Vec<String>> = settings.servers.iter().map(|text| ldap_url(text)).collect();
    settings.servers = servers.unwrap_or_default();
    require(
        (1..=LDAP_SERVERS_MAX).contains(&settings.servers.len()),
        "ldap.servers",
        "give one to four LDAP servers, each as HOST, ldaps://HOST:PORT, or ldap://HOST:PORT for STARTTLS",
    )?;

    // Responses have this text, so a key must not come along with it.
    let is_certificate = |text: &str| pki::pem::certificates(text).is_ok() && !text.contains("PRIVATE KEY");
    settings.ca_certificate.take_if(|text| text.trim().is_empty());
    require(
        settings.ca_certificate.as_deref().is_none_or(is_certificate),
        "ldap.ca_certificate",
        "the CA certificate must be in PEM format, without a private key",
    )?;

    // Whoever can add a server, or an authority that vouches for one, could otherwise have the password sent to them.
    settings.user = String::from(settings.user.trim());
    if let Some(stored) = previous
        && settings.password.is_empty()
        && settings.user == stored.user
        && settings.ca_certificate == stored.ca_certificate
        && settings
            .servers
            .iter()
            .all(|server| stored.servers.contains(server))
    {
        settings.password = stored.password;
    }
    require(
        !settings.user.is_empty() && !settings.password.is_empty(),
        "ldap.password",
        "enter the service account and its password; a new server, account or CA certificate needs the password again",
    )?;

    check_roles(&settings.roles, "ldap.roles")?;
    require(
        settings.roles.len() <= LDAP_GROUPS_MAX,
        "ldap.roles",
        "at most 64 groups can have a role",
    )?;
    Ok(settings)
}

/// Returns a server's URL, which has a scheme, a host, and at most a port.
fn ldap_url(text: &str) -> Option<String> {
    let text = text.trim().trim_end_matches('/').to_ascii_lowercase();
    let (scheme, address) = text.split_once("://").unwrap_or(("ldaps", text.as_str()));
    let host = match address.split_once(':') {
        Some((host, port)) => port.parse::<NonZeroU16>().is_ok().then_some(host)?,
        None => address,
    };

    let is_host = !host.is_empty()
        && host
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-'));
    (is_host && matches!(scheme, "ldap" | "ldaps")).then(|| format!("{scheme}://{address}"))
}

fn check_roles(roles: &BTreeMap<String, UserRole>, field: &'static str) -> Result<(), ApiError> {
    require(
        !roles.is_empty() && roles.values().all(|role| *role != UserRole::Unknown),
        field,
        "give at least one group the role viewer, operator, owner or admin",
    )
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ldap_server_is_a_host_with_tls_by_default() {
        for (text, url) in [
            (" DC1.corp.example ", Some("ldaps://dc1.corp.example")),
            ("192.0.2.5:3269", Some("ldaps://192.0.2.5:3269")),
            ("ldap://dc1:389/", Some("ldap://dc1:389")),
            ("", None),
            ("ldaps://", None),
            ("ldapi://socket", None),
            ("dc1:0", None),
            ("ldaps://reader@dc1", None),
            ("ldaps://dc1/dc=corp", None),
        ] {
            assert_eq!(ldap_url(text).as_deref(), url, "{text}");
        }
    }

    #[test]
    fn ldap_password_stays_only_for_those_who_already_get_it() {
        let stored = LdapSettings {
            servers: vec!["ldaps://dc1".to_owned(), "ldaps://dc2".to_owned()],
            user: "reader".to_owned(),
            password: "secret".to_owned(),
            roles: [("it".to_owned(), UserRole::Admin)].into(),
            ..LdapSettings::default()
        };
        let password_after = |change: fn(&mut LdapSettings)| {
            let mut request = stored.clone();
            request.password.clear();
            change(&mut request);

            match normalize_ldap(request, Some(stored.clone())) {
                Ok(settings) => Ok(settings.password),
                Err(error) => Err(error.details["field"].clone()),
            }
        };
        let kept = Ok("secret".to_owned());
        let needed = Err("ldap.password".into());

        assert_eq!(password_after(|new| new.servers = vec!["DC2".to_owned()]), kept);
        assert_eq!(password_after(|new| new.quota.vcpus = Some(1)), kept);
        assert_eq!(password_after(|new| new.servers.push("dc3".to_owned())), needed);
        assert_eq!(
            password_after(|new| new.servers.push("ldap://dc1".to_owned())),
            needed
        );
        assert_eq!(password_after(|new| new.user.push('2')), needed);

        let trust_another = |new: &mut LdapSettings| {
            new.ca_certificate =
                Some("-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----".to_owned());
        };
        assert_eq!(password_after(trust_another), needed);
    }
}
