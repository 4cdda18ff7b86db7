//! TLS certificates that the pool keeps for its web console and its services.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;

/// ID of the web console's certificate. That of a service has the service's ID.
pub const WEB_CONSOLE_CERTIFICATE: Uuid = Uuid::nil();

/// Where a certificate comes from: either `acme` or `pem`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct SetCertificate {
    /// Obtains and renews it by ACME, which accepts the authority's terms of service.
    #[ts(optional)]
    pub acme: Option<AcmeOrder>,
    /// A certificate, its chain and its key.
    #[ts(optional)]
    pub pem: Option<String>,
    /// Stores `pem` even if browsers would not accept it, because of its dates or its names.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub force: Option<bool>,
}

/// What to request from an ACME certificate authority.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct AcmeOrder {
    /// 1 to 20 DNS names. The authority must reach port 80 of any host under each.
    pub domains: Vec<String>,
    /// URL of the authority's directory. Defaults to that of Let's Encrypt.
    pub directory: Option<String>,
    /// A root certificate to trust for that URL, in PEM format.
    pub directory_ca: Option<String>,
}

/// A certificate of the pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CertificateStatus {
    /// The service's ID, or the nil UUID for the web console.
    pub id: Uuid,
    /// The service's name, or `web-console`.
    pub name: String,
    /// `null` for an uploaded certificate.
    pub acme: Option<AcmeOrder>,
    /// When the certificate in use expires. `null` until the first one is issued.
    pub expires_at: Option<Timestamp>,
    /// Whether it has yet to be issued for the present order.
    pub is_pending: bool,
    /// Why the last attempt to obtain it failed.
    pub problem: Option<String>,
}

/// Why browsers would not accept a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum CertificateWarning {
    /// Its end date has passed.
    Expired {
        /// The end date.
        at: Timestamp,
    },
    /// Its start date is in the future.
    NotYetValid {
        /// The start date.
        until: Timestamp,
    },
    /// None of its subject alternative names matches the web console's domain.
    WrongName {
        /// The domain.
        domain: String,
    },
    /// A warning added in a newer version.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for CertificateWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expired { at } => write!(f, "it expired on {}", at.0.strftime("%F")),
            Self::NotYetValid { until } => {
                write!(f, "it is not valid before {}", until.0.strftime("%F %R UTC"))
            }
            Self::WrongName { domain } => write!(f, "it is not valid for {domain}"),
            Self::Unknown => f.write_str("it has a fault that this version does not know"),
        }
    }
}
