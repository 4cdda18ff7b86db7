//! The pool records of certificates. One host obtains a certificate, and all hosts serve it.

use api::{AcmeOrder, POOL_DOMAIN_ID, Service, Timestamp, WEB_CONSOLE_CERTIFICATE};
use pki::pem;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use x509_cert::der::Decode as _;

use super::records::RecordStore;

pub const ACME_ACCOUNT: &str = "acme-account";
const PREFIX: &str = "certificates/";
const NEVER: Timestamp = Timestamp(jiff::Timestamp::MAX);

/// The pool's account key, which it uses with every authority.
#[derive(Serialize, Deserialize)]
pub struct AcmeAccount {
    /// PKCS #8, in Base64.
    pub key: String,
    pub thumbprint: String,
}

/// The certificate in use.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// With its chain and its key.
    pub pem: String,
    /// The order that it fulfils; `None` if it was not ordered.
    pub order: Option<AcmeOrder>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// `None` if it was uploaded or ordered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<CertificateOrigin>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificateOrigin {
    /// It is the service's [`DeclaredCertificate`].
    ServiceSpec,
    /// The pool has made it for the web console, under these names besides the hosts' addresses.
    SelfSigned { names: Vec<String> },
}

impl IssuedCertificate {
    /// Reads a certificate, its chain and its key, or says why they cannot be used.
    pub fn parse(text: &str) -> Result<Self, String> {
        let pem = pem::normalize(text).map_err(|error| error.to_string())?;
        let chain = pem::certificates(&pem).map_err(|error| error.to_string())?;
        let leaf = x509_cert::Certificate::from_der(chain.first().map_or(&[], Vec::as_slice))
            .map_err(|error| error.to_string())?;

        let validity = leaf.tbs_certificate().validity();
        let [not_before, not_after] = [validity.not_before, validity.not_after].map(|time| {
            let unix_ms = time.to_unix_duration().as_millis().try_into().ok();
            unix_ms.and_then(Timestamp::from_unix_ms).unwrap_or(NEVER)
        });
        Ok(Self {
            not_before,
            not_after,
            ..Self::undated(pem)
        })
    }

    pub fn undated(pem: String) -> Self {
        Self {
            pem,
            order: None,
            not_before: Timestamp::default(),
            not_after: NEVER,
            origin: None,
        }
    }

    pub fn is_self_signed(&self) -> bool {
        matches!(self.origin, Some(CertificateOrigin::SelfSigned { .. }))
    }
}

/// The `certificate` of a service's spec, as a client gave it and reads it back.
#[derive(Serialize, Deserialize)]
pub struct DeclaredCertificate {
    /// `None` once it has been removed, or replaced in another way.
    pub text: Option<String>,
    /// A text in the service's definitions up to this generation has been dealt with, and is not adopted again.
    pub generation: u32,
}

impl DeclaredCertificate {
    pub fn of(service: &Service) -> Self {
        Self {
            text: service.spec.certificate.clone(),
            generation: service.generation,
        }
    }

    pub fn read(records: &RecordStore, id: Uuid) -> Option<Self> {
        records.get(&PoolCertificate::key(id, "declared"))
    }
}

/// The attempts that have failed since the last success or change.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct OrderFailure {
    pub count: u32,
    pub message: String,
}

/// All records of one certificate. They are separate, so that a renewal cannot undo an administrator's change.
#[derive(Clone, PartialEq)]
pub struct PoolCertificate {
    pub id: Uuid,
    pub order: Option<AcmeOrder>,
    pub issued: Option<IssuedCertificate>,
    pub failure: Option<OrderFailure>,
}

impl PoolCertificate {
    /// Returns the key of one of the records, which is named after its field.
    pub fn key(id: Uuid, field: &str) -> String {
        format!("{PREFIX}{id}/{field}")
    }

    pub fn read(records: &RecordStore, id: Uuid) -> Self {
        Self {
            id,
            order: records.get(&Self::key(id, "order")),
            issued: records.get(&Self::key(id, "issued")),
            failure: records.get(&Self::key(id, "failure")),
        }
    }

    pub fn list(records: &RecordStore) -> Vec<Self> {
        let live = records
            .list(PREFIX)
            .into_iter()
            .filter(|record| !record.value.is_null());
        let mut ids: Vec<Uuid> = live
            .filter_map(|record| record.key.split('/').nth(1)?.parse().ok())
            .collect();
        ids.dedup();
        ids.into_iter().map(|id| Self::read(records, id)).collect()
    }
}

/// Returns whether the certificate with this ID is the pool's own, and so cannot be a service's.
pub fn is_reserved_id(id: Uuid) -> bool {
    [WEB_CONSOLE_CERTIFICATE, POOL_DOMAIN_ID].contains(&id)
}

/// Returns whether `name` is a DNS name in lower case, without a wildcard. An IP address is not.
pub fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && label
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    };
    name.len() <= 253 && name.split('.').all(is_label) && name.parse::<std::net::Ipv4Addr>().is_err()
}
