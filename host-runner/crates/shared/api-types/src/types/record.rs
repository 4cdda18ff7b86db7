//! Pool records: small JSON documents of which every host has a copy, such as templates and certificates.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::Timestamp;

/// Maximum size of a record's key and value together.
pub const RECORD_BYTES_MAX: usize = 256 << 10;

/// One version of a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolRecord {
    /// A path such as `shared/templates/ID`.
    pub key: String,
    /// Of two records with the same key, the one with the higher version wins.
    pub version: i64,
    /// The document, or `null` if it has been deleted.
    #[schema(value_type = Object)]
    pub value: Value,
    /// When every host forgets the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
}

impl PoolRecord {
    /// Creates the record for an edit. It wins over the `previous` version even if the clock is behind.
    pub fn edited(key: &str, value: Value, previous: Option<i64>, now: Timestamp) -> Self {
        let version = now.unix_ms().max(previous.unwrap_or(0).saturating_add(1));
        Self {
            key: key.to_owned(),
            version,
            value,
            expires_at: None,
        }
    }

    /// Returns whether this record replaces `other`. Among equal versions a deletion wins, and otherwise the text
    /// decides, so that all copies converge.
    pub fn supersedes(&self, other: &Self) -> bool {
        let rank = |record: &Self| (record.value.is_null(), record.value.to_string());
        self.version > other.version
            || (self.version == other.version && self != other && rank(self) > rank(other))
    }

    /// Returns the document, unless it is deleted or has another shape.
    pub fn parse<T: DeserializeOwned>(&self) -> Option<T> {
        T::deserialize(&self.value).ok()
    }
}

/// Some of a host's records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordSet {
    /// Fingerprint of the records that match the query. Ignored in a request.
    #[serde(default)]
    pub revision: String,
    /// The records, ordered by key.
    pub records: Vec<PoolRecord>,
}

impl From<Vec<PoolRecord>> for RecordSet {
    fn from(records: Vec<PoolRecord>) -> Self {
        Self {
            revision: String::new(),
            records,
        }
    }
}

/// Query parameters of `GET /v1/records`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RecordQuery {
    /// Selects the records whose key starts with this text.
    pub prefix: Option<String>,
    /// The revision that the caller has. If it is still current, the response has no records.
    pub known: Option<String>,
}
