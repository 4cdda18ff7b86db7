//! The pool's domain, and the names under it at which instances, services and the web console are published.

use std::fmt;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::CertificateStatus;

/// Stands for the pool's domain as the owner of a certificate, and as the target of an ingress gateway's port.
pub const POOL_DOMAIN_ID: Uuid = Uuid::from_u128(1);
/// The most names that a pool can publish.
pub const PUBLISHED_NAMES_MAX: usize = 200;

/// The pool's domain. Body of `PUT /v1/domain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct DomainSettings {
    /// A DNS name such as `home.example.com`. Defaults to `millpond.internal`, which only the pool's own authority can
    /// certify.
    pub name: String,
    /// The provider of its DNS zone. Without one, the pool's own certificate authority signs the certificate.
    pub dns: Option<DnsSettings>,
    /// The TCP port of HTTPS. Defaults to 443.
    pub port: u16,
    /// Up to 16 IPv4 networks such as `198.51.100.0/24` that count as the LAN, beside the private ranges and the
    /// virtual IP's subnet. They also apply to open ports, services, the web console and the metrics listener.
    pub lan_networks: Vec<String>,
}

impl Default for DomainSettings {
    fn default() -> Self {
        Self {
            name: "millpond.internal".to_owned(),
            dns: None,
            port: 443,
            lan_networks: Vec::new(),
        }
    }
}

impl DomainSettings {
    /// Returns the host name of a published name.
    pub fn host_name(&self, label: &str) -> String {
        format!("{label}.{}", self.name)
    }

    /// Returns the origin of a published name, as a browser writes it.
    pub fn url(&self, label: &str) -> String {
        match self.port {
            443 => format!("https://{}", self.host_name(label)),
            port => format!("https://{}:{port}", self.host_name(label)),
        }
    }
}

/// How the pool changes its DNS zone, and from which ACME authority it then gets its certificate.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct DnsSettings {
    /// Defaults to Cloudflare.
    pub provider: DnsProvider,
    /// The ID of the access key, or the name of the TSIG key. Cloudflare has none.
    pub key_id: String,
    /// The API token, the access key's secret, or the TSIG key in Base64. Responses have an empty one, and an empty one
    /// in a request keeps the stored one.
    pub secret: String,
    /// For RFC 2136, the primary name server as `HOST` or `HOST:PORT`.
    pub server: String,
    /// For RFC 2136, the TSIG algorithm. Defaults to `hmac-sha256`.
    pub algorithm: String,
    /// Seconds for a new record to reach all name servers of the zone, at most 600. Defaults to 60.
    pub propagation_s: u16,
    /// Whether the pool points `*.DOMAIN` at itself, unless the zone has another such record. Defaults to true.
    pub sets_address: bool,
    /// URL of the ACME authority's directory. Defaults to that of Let's Encrypt.
    pub directory: Option<String>,
    /// A root certificate to trust for that URL, in PEM format.
    pub directory_ca: Option<String>,
}

impl Default for DnsSettings {
    fn default() -> Self {
        Self {
            provider: DnsProvider::Cloudflare,
            key_id: String::new(),
            secret: String::new(),
            server: String::new(),
            algorithm: "hmac-sha256".to_owned(),
            propagation_s: 60,
            sets_address: true,
            directory: None,
            directory_ca: None,
        }
    }
}

// Keeps the secret out of logs.
impl fmt::Debug for DnsSettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("DnsSettings")
            .field("provider", &self.provider)
            .finish_non_exhaustive()
    }
}

/// Who serves a DNS zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum DnsProvider {
    /// Cloudflare.
    Cloudflare,
    /// Alibaba Cloud DNS.
    Alibaba,
    /// Tencent Cloud DNS.
    Dnspod,
    /// Huawei Cloud DNS.
    Huawei,
    /// A name server that accepts dynamic updates with a TSIG key, such as BIND or Knot.
    Rfc2136,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// What a name leads to. Body of `PUT /v1/domain/names/{name}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PublishedName {
    /// Who gets the requests.
    pub target: NameTarget,
    /// Whether clients outside the LAN get an answer too, as through an ingress gateway. Defaults to false.
    #[serde(default)]
    #[schema(required = false)]
    pub is_public: bool,
}

/// The receiver of a name's requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum NameTarget {
    /// A port of an instance or an app, on whichever host it runs.
    Instance {
        /// Instance ID.
        id: Uuid,
        /// TCP port in the guest.
        port: u16,
        /// Whether that port speaks HTTPS itself. Its certificate is not checked. Defaults to false.
        #[serde(default)]
        uses_tls: bool,
    },
    /// A service with an HTTP health check.
    Service {
        /// Service ID.
        id: Uuid,
    },
    /// The web console.
    WebConsole,
    /// A kind added in a newer version.
    #[serde(other)]
    Unknown,
}

impl NameTarget {
    /// Returns whether both lead to the same instance, service or console, on whichever port.
    pub fn has_same_receiver(self, other: Self) -> bool {
        match (self, other) {
            (Self::Instance { id: left, .. }, Self::Instance { id: right, .. }) => left == right,
            _ => self == other,
        }
    }
}

/// The pool's domain and its names, as one host sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct DomainStatus {
    /// Absent if the pool has no domain.
    pub settings: Option<DomainSettings>,
    /// The address at which `*.DOMAIN` must point: the virtual IP, or else that of a host.
    #[schema(value_type = Option<String>)]
    pub address: Option<Ipv4Addr>,
    /// Whether that is the address of one of several hosts, so that the names fail with it.
    #[serde(default)]
    #[schema(required = false)]
    pub needs_virtual_ip: bool,
    /// Whether the pool has set that DNS record itself.
    pub has_set_address: bool,
    /// Why it could not.
    pub address_problem: Option<String>,
    /// The wildcard certificate.
    pub certificate: Option<CertificateStatus>,
    /// The certificate of the pool's own authority in PEM format, if that signs the wildcard certificate.
    pub authority: Option<String>,
    /// Why this host does not serve the names.
    pub problem: Option<String>,
    /// Sorted by name.
    pub names: Vec<NameStatus>,
}

/// A published name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct NameStatus {
    /// The part before the domain.
    pub name: String,
    /// Such as `https://photos.home.example.com`.
    pub url: String,
    /// Who gets the requests.
    pub target: NameTarget,
    /// Whether clients outside the LAN get an answer too.
    pub is_public: bool,
    /// Whether the target accepts this host's connections.
    pub answers: bool,
}
