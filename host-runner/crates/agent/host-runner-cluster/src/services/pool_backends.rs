//! What the load balancer serves for the pool itself: ACME challenges, and the web console on the virtual IP.

use std::net::{IpAddr, SocketAddr};

use api::{ClusterConfig, Lan, WebConsoleSettings};
use uuid::Uuid;

use super::backend::{AcmeResponder, Backend, BackendServer};
use crate::cluster::certificates::{ACME_ACCOUNT, AcmeAccount, PoolCertificate, is_domain};
use crate::cluster::records::RecordStore;

pub const ACME_PORT: u16 = 80;
/// Above the IDs that are derived from ingress ports.
const ACME_BACKEND: Uuid = Uuid::from_u128(1 << 16);
const WEB_CONSOLE_BACKEND: Uuid = Uuid::from_u128(2 << 16);

/// Returns how to answer challenges, if the pool has a certificate that is renewed by ACME.
pub fn acme_responder(records: &RecordStore) -> Option<AcmeResponder> {
    let thumbprint = records.get::<AcmeAccount>(ACME_ACCOUNT)?.thumbprint;
    let orders = PoolCertificate::list(records)
        .into_iter()
        .filter_map(|certificate| certificate.order);
    // Both end up in HAProxy's configuration, and records are stored unchecked.
    let domains: Vec<String> = orders
        .flat_map(|order| order.domains)
        .filter(|name| is_domain(name))
        .collect();
    let is_plain = thumbprint
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    (is_plain && !domains.is_empty()).then_some(AcmeResponder { domains, thumbprint })
}

/// Has the service on port 80 answer challenges, or opens the port for them alone.
pub fn add_acme_responder(backends: &mut Vec<Backend>, responder: AcmeResponder) {
    let acme = Some(responder);
    match backends
        .iter_mut()
        .find(|backend| backend.port == Some(ACME_PORT))
    {
        Some(service) => service.acme = acme,
        None => backends.push(Backend {
            acme,
            is_http: true,
            listens_on_ipv6: true,
            ..Backend::new(ACME_BACKEND, "ACME challenges", Some(ACME_PORT))
        }),
    }
}

/// Returns the backend by which a host that may hold the virtual IP, but has no console, passes connections on.
pub fn web_console_backend(
    settings: &WebConsoleSettings,
    pool: &ClusterConfig,
    local: Uuid,
    lan: Lan,
) -> Option<Backend> {
    let virtual_ip = pool
        .upkeep
        .as_ref()?
        .address
        .filter(|_| !settings.includes(local))?;
    let hosts = pool
        .active_members()
        .filter(|member| settings.includes(member.machine));
    let members = hosts.filter_map(|member| {
        let addresses = member.addresses.iter().filter_map(|address| match address {
            IpAddr::V4(address) if *address != virtual_ip => Some(*address),
            _ => None,
        });
        let nearest = addresses.min_by_key(|address| address.to_bits() ^ virtual_ip.to_bits())?;
        Some(BackendServer::new(
            member.machine,
            SocketAddr::from((nearest, settings.port)),
        ))
    });
    Some(Backend {
        members: members.collect(),
        // The console sees this host as the client.
        lan_only: (!settings.is_public()).then_some(lan),
        // The steps of a sign-in must reach the same host.
        is_sticky: true,
        ..Backend::new(WEB_CONSOLE_BACKEND, "the web console", Some(settings.port))
    })
}
