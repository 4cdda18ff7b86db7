//! Pool records: small JSON documents of which every host has a copy, such as templates and certificates.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::{Author, ChangedObject, Field, FieldVersions, MergedByField, Timestamp};

/// Maximum size of a record's key and value together.
pub const RECORD_BYTES_MAX: usize = 256 << 10;

const CREDENTIALS_PREFIX: &str = "accounts/";
const TEMPLATES_PREFIX: &str = "shared/templates/";

/// The fields of records, by the start of their keys. Any other record is one field.
const FIELDS: &[(&str, &[Field])] = &[
    (
        CREDENTIALS_PREFIX,
        &[
            Field::REST,
            Field::admitted("/passkeys"),
            Field::at("/password").ranked_by(|password| i64::from(password.is_null())),
            // All that signing in changes of a password. A one-time code that was used on any host stays used.
            Field::at("/password/last_step").ranked_by(|step| step.as_i64().unwrap_or(0)),
        ],
    ),
    (
        "backup-locks/",
        &[Field::REST.ranked_by(|lock| lock["days"].as_i64().unwrap_or(0))],
    ),
    (
        "domain/names/",
        // One field, or a new target would inherit an exposure that was meant for the old one.
        &[Field::REST.ranked_by(|name| i64::from(name["is_public"] != true))],
    ),
    (
        "domain/settings",
        &[Field::REST, Field::at("/port"), Field::admitted("/lan_networks")],
    ),
    (
        "image-shares/",
        &[Field::REST.ranked_by(|share| i64::from(share["is_withheld"] == true))],
    ),
    ("notifications/mail-server", &[Field::REST, Field::at("/sender")]),
    (
        "notifications/targets/",
        &[Field::REST, Field::at("/min_severity")],
    ),
    (
        "power/schedule",
        &[Field::REST, Field::at("/wake"), Field::at("/shutdown")],
    ),
    ("proxy", &[Field::REST, Field::list("/exceptions")]),
    ("registries/", &[Field::REST, Field::list("/settings/mirrors")]),
    (
        "shared/settings",
        &[
            Field::REST,
            Field::at("/placement"),
            Field::list("/import_servers"),
        ],
    ),
    (
        TEMPLATES_PREFIX,
        &[Field::REST, Field::at("/title"), Field::at("/name_prefix")],
    ),
    ("web-console/proxy", &[Field::REST, Field::admitted("/addresses")]),
    (
        "web-console/settings",
        &[
            Field::REST,
            Field::at("/hosts"),
            Field::at("/port"),
            Field::permission("/public"),
            Field::limit("/session_hours"),
            Field::admitted("/ssh_keys"),
            Field::at("/oidc"),
        ],
    ),
];

/// One version of a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolRecord {
    /// A path such as `shared/templates/ID`.
    pub key: String,
    /// Every edit raises it. A record without `field_versions` replaces any of a lower version.
    pub version: i64,
    /// The document, or `null` if it has been deleted.
    #[schema(value_type = Object)]
    pub value: Value,
    /// When every host forgets the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

impl MergedByField for PoolRecord {
    type Settings = Value;

    fn fields(&self) -> &'static [Field] {
        let found = FIELDS.iter().find(|(prefix, _)| self.key.starts_with(prefix));
        found.map_or(&[Field::REST], |(_, fields)| fields)
    }

    fn settings(&self) -> Self::Settings {
        self.value.clone()
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        self.value = settings;
    }

    fn subject(&self) -> (ChangedObject, String) {
        if let Some(id) = self.key.strip_prefix(TEMPLATES_PREFIX) {
            let title = self.value["title"].as_str().unwrap_or(id);
            return (ChangedObject::Template, title.to_owned());
        }
        match self
            .key
            .strip_prefix(CREDENTIALS_PREFIX)
            .and_then(|rest| rest.split('/').next())
        {
            Some(user) => (ChangedObject::Credentials, user.to_owned()),
            None => (ChangedObject::PoolSetting, self.key.clone()),
        }
    }

    fn whole_version(&self) -> i64 {
        self.version
    }

    fn raise_version(&mut self) {
        self.version = self.version.saturating_add(1);
    }

    fn rank(&self) -> impl Ord {
        // Among equal versions a deletion wins.
        (self.version, self.value.is_null(), self.value.to_string())
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }
}

impl PoolRecord {
    /// Returns the next version of this record. A `null` deletes it.
    #[doc(hidden)]
    #[must_use]
    pub fn edited_by(&self, author: Author, value: Value) -> Self {
        let mut record = Self {
            expires_at: self.expires_at,
            ..Self::edited(&self.key, value, Some(self.version), author.now)
        };

        // Most records are facts that only the pool writes, and a register would double their size. Without one the
        // later fact wins, and a person's simultaneous edit still wins over both.
        match FieldVersions::unrecorded(self, author).filter(|_| self.fields().len() == 1) {
            Some(versions) => record.set_field_versions(versions),
            None => record.record_edit(self, author),
        }
        record
    }

    /// Creates a record that replaces the `previous` version as a whole, even if the clock is behind.
    pub fn edited(key: &str, value: Value, previous: Option<i64>, now: Timestamp) -> Self {
        let version = now.unix_ms().max(previous.unwrap_or(0).saturating_add(1));
        Self {
            key: key.to_owned(),
            version,
            value,
            expires_at: None,
            field_versions: None,
        }
    }

    /// Creates the record of a document that does not exist, or was deleted at `version`.
    pub fn absent(key: &str, version: i64) -> Self {
        Self {
            key: key.to_owned(),
            version,
            value: Value::Null,
            expires_at: None,
            field_versions: None,
        }
    }

    /// Returns whether merging this record into `other` would give that a later version.
    pub fn supersedes(&self, other: &Self) -> bool {
        self != other && self.clone().merged(other.clone()).rank() > other.rank()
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
