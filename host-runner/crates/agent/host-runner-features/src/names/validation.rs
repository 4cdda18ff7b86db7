//! Checks and normalizes the settings of the pool's domain. No I/O.

use api::{ApiError, DnsProvider, DnsSettings, DomainSettings, ErrorCode};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use pki::pem;

use crate::cluster::certificates::is_domain;
use crate::cluster::names::{GATEWAY_PROXY_PORT, is_ipv4_network};

/// Leaves room for a name of 63 characters.
const DOMAIN_CHARS_MAX: usize = 189;
const LAN_NETWORKS_MAX: usize = 16;
const PROPAGATION_S_MAX: u16 = 600;
const TSIG_ALGORITHMS: [&str; 5] = [
    "hmac-sha1",
    "hmac-sha224",
    "hmac-sha256",
    "hmac-sha384",
    "hmac-sha512",
];
/// Port 80 is for ACME's challenges.
const RESERVED_PORTS: [u16; 3] = [0, 80, GATEWAY_PROXY_PORT];

/// Returns the settings to store. They keep the `current` secret if they have none.
pub(super) fn normalize(
    mut settings: DomainSettings,
    current: Option<&DomainSettings>,
) -> Result<DomainSettings, ApiError> {
    // As users copy it from a browser or a zone file.
    let name = settings
        .name
        .trim()
        .trim_start_matches("https://")
        .trim_start_matches("*.");
    settings.name = name.trim_end_matches(['/', '.']).to_ascii_lowercase();

    // Browsers accept no wildcard directly below a top-level domain.
    let is_usable =
        is_domain(&settings.name) && settings.name.contains('.') && settings.name.len() <= DOMAIN_CHARS_MAX;
    require(
        is_usable,
        "name",
        "expected a domain of at least two parts, such as home.example.com; write other scripts in Punycode",
    )?;
    require(
        !RESERVED_PORTS.contains(&settings.port),
        "port",
        "the port must be 1 to 65535, but not 80 or 4171",
    )?;

    let networks = &settings.lan_networks;
    let are_networks =
        networks.len() <= LAN_NETWORKS_MAX && networks.iter().all(|network| is_ipv4_network(network));
    require(
        are_networks,
        "lan_networks",
        "expected at most 16 IPv4 networks such as 198.51.100.0/24, of /8 or smaller",
    )?;

    if let Some(dns) = &mut settings.dns {
        normalize_dns(dns, current.and_then(|current| current.dns.as_ref()))?;
    }
    Ok(settings)
}

fn normalize_dns(dns: &mut DnsSettings, current: Option<&DnsSettings>) -> Result<(), ApiError> {
    for text in [
        &mut dns.key_id,
        &mut dns.secret,
        &mut dns.server,
        &mut dns.algorithm,
    ] {
        *text = text.trim().trim_matches('"').to_owned();
    }
    dns.algorithm.make_ascii_lowercase();

    // The secret must not go to another receiver than the one that it was entered for.
    let is_same_receiver = |current: &&DnsSettings| {
        (current.provider, &current.key_id, &current.server) == (dns.provider, &dns.key_id, &dns.server)
    };
    if let Some(current) = current.filter(is_same_receiver).filter(|_| dns.secret.is_empty()) {
        dns.secret.clone_from(&current.secret);
    }

    let is_word =
        |text: &str| (1..=512).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    require(
        dns.provider != DnsProvider::Unknown,
        "provider",
        "this agent does not know the DNS provider",
    )?;
    require(
        is_word(&dns.secret),
        "secret",
        "expected the token or the secret key, without spaces",
    )?;
    require(
        dns.provider == DnsProvider::Cloudflare || is_word(&dns.key_id),
        "key_id",
        "expected the key's ID or name",
    )?;
    require(
        dns.propagation_s <= PROPAGATION_S_MAX,
        "propagation_s",
        "the time for new records must be at most 600 s",
    )?;

    if dns.provider == DnsProvider::Rfc2136 {
        require(
            is_word(&dns.server),
            "server",
            "expected the name server as HOST or HOST:PORT",
        )?;
        require(
            BASE64_STANDARD.decode(&dns.secret).is_ok(),
            "secret",
            "expected the TSIG key in Base64",
        )?;
        require(
            TSIG_ALGORITHMS.contains(&dns.algorithm.as_str()),
            "algorithm",
            "expected an algorithm such as hmac-sha256",
        )?;
    }

    let is_https = dns
        .directory
        .as_ref()
        .is_none_or(|url| url.starts_with("https://"));
    require(
        is_https,
        "directory",
        "the directory's URL must start with https://",
    )?;
    let is_pem = dns
        .directory_ca
        .as_deref()
        .is_none_or(|text| pem::certificates(text).is_ok());
    require(
        is_pem,
        "directory",
        "the directory's root certificate must be in PEM format",
    )
}

fn require(condition: bool, why: &str, rule: &str) -> Result<(), ApiError> {
    if condition {
        Ok(())
    } else {
        Err(invalid(why, rule))
    }
}

pub(super) fn invalid(why: &str, message: &str) -> ApiError {
    ApiError::new(ErrorCode::MalformedRequest, message).with("why", format!("domain.{why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_server(server: &str, secret: &str) -> DomainSettings {
        let dns = DnsSettings {
            provider: DnsProvider::Rfc2136,
            key_id: "pool".into(),
            secret: secret.into(),
            server: server.into(),
            ..DnsSettings::default()
        };
        DomainSettings {
            dns: Some(dns),
            ..DomainSettings::default()
        }
    }

    #[test]
    fn domain_is_read_as_users_paste_it() {
        let name_of = |name: &str| {
            let settings = DomainSettings {
                name: name.into(),
                ..DomainSettings::default()
            };
            normalize(settings, None).ok().map(|settings| settings.name)
        };

        for name in [
            " Home.Example.com. ",
            "*.home.example.com",
            "https://home.example.com/",
        ] {
            assert_eq!(name_of(name).as_deref(), Some("home.example.com"));
        }
        for name in [
            "",
            "lan",
            "192.168.1.5",
            "a b.example",
            "a.example\n  bind :22",
            "池.example",
        ] {
            assert_eq!(name_of(name), None, "{name}");
        }
    }

    #[test]
    fn stored_secret_is_kept_only_for_the_same_server() {
        let stored = normalize(with_server("ns1", "\"c2VjcmV0\"\r\n"), None).unwrap();

        assert_eq!(
            normalize(with_server("ns1", ""), Some(&stored)),
            Ok(stored.clone())
        );
        assert!(normalize(with_server("elsewhere", ""), Some(&stored)).is_err());
        assert!(normalize(with_server("ns1\nsend", "c2VjcmV0"), None).is_err());
    }
}
