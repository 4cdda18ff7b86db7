//! The pool records of certificates. One host obtains a certificate, and all hosts serve it.

use api::{AcmeOrder, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::records::RecordStore;

pub const ACME_ACCOUNT: &str = "acme-account";
const PREFIX: &str = "certificates/";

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
    /// The order that it fulfils; `None` if it was uploaded.
    pub order: Option<AcmeOrder>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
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
