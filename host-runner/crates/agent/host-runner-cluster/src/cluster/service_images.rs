//! The image versions that the revisions of the pool's services have run.
//!
//! They are [pool records](super::records) instead of members of a service, which an older agent would drop.

use api::{Architecture, PoolRecord};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::records::RecordStore;
use crate::images::ImageRef;

const PREFIX: &str = "service-images/";

/// The version of its image that one revision of a service runs on one architecture.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedImage {
    pub revision: u32,
    pub architecture: Architecture,
    pub image: String,
    pub digest: String,
}

pub fn list(records: &RecordStore, service: Uuid) -> Vec<PinnedImage> {
    records.get(&format!("{PREFIX}{service}")).unwrap_or_default()
}

/// Returns the record that replaces a service's versions.
pub fn edit(records: &RecordStore, service: Uuid, pinned: &[PinnedImage]) -> PoolRecord {
    let value = if pinned.is_empty() {
        Value::Null
    } else {
        json!(pinned)
    };
    records.note(&format!("{PREFIX}{service}"), value)
}

/// Returns the versions that a host keeps even if none of its instances uses them.
pub fn in_use(records: &RecordStore) -> Vec<ImageRef> {
    let records = records.list(PREFIX);
    let pinned = records
        .iter()
        .filter_map(PoolRecord::parse::<Vec<PinnedImage>>)
        .flatten();
    pinned
        .map(|pin| ImageRef::new(&pin.image, Some(&pin.digest)))
        .collect()
}
