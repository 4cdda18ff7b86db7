//! The API's timestamp type.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{PartialSchema, ToSchema, openapi};

/// A point in time, serialized as RFC 3339 in UTC, such as `2026-01-31T08:05:00Z`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, TS)]
#[serde(transparent)]
#[ts(type = "string")]
pub struct Timestamp(pub jiff::Timestamp);

impl Timestamp {
    /// Returns whole milliseconds since the Unix epoch, negative for earlier times.
    pub fn unix_ms(self) -> i64 {
        self.0.as_millisecond()
    }

    /// Returns the timestamp one millisecond later, which is distinguishable from this one on the wire.
    #[must_use]
    pub fn next(self) -> Self {
        let next = self.0.checked_add(jiff::SignedDuration::from_millis(1));
        Self(next.unwrap_or(self.0))
    }

    /// Converts milliseconds since the Unix epoch. Returns `None` outside the years -9999..=9999.
    pub fn from_unix_ms(ms: i64) -> Option<Self> {
        jiff::Timestamp::from_millisecond(ms).ok().map(Self)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl PartialSchema for Timestamp {
    fn schema() -> openapi::RefOr<openapi::schema::Schema> {
        openapi::ObjectBuilder::new()
            .schema_type(openapi::schema::Type::String)
            .format(Some(openapi::SchemaFormat::KnownFormat(
                openapi::KnownFormat::DateTime,
            )))
            .into()
    }
}

impl ToSchema for Timestamp {}
