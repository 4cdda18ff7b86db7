//! Parses the JSON that other hosts send.

use api::ApiError;
use api::strict::{self, Malformed};
use serde::de::DeserializeOwned;

use super::extract::{RawBody, malformed};

/// Parses a body within the same limit as any other, but ignores the members that a newer agent adds, and does not
/// take a `null` for a missing member.
pub fn parse_from_peer<T: DeserializeOwned>(body: &RawBody) -> Result<T, ApiError> {
    strict::check_size(&body.0).map_err(malformed)?;

    serde_json::from_slice(&body.0).map_err(|error| {
        let reason = error.to_string();
        malformed(Malformed { field: None, reason })
    })
}
