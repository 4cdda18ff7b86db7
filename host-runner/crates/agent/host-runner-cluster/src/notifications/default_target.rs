//! The default target: the one in the pool's list that `PUT /v1/notifications` replaces or removes.
//!
//! Up to release 0.4.0, each host stored a default target of its own. Those all join the list, so a pool has several
//! until the next such request.

use api::{NotificationSeverity, NotificationTarget, PoolNotificationTarget, PoolRecord};
use serde_json::json;
use uuid::Uuid;

use super::keys::{GENERATION_KEY, target_key};
use super::target::DeliveryTarget;
use crate::cluster::records::INHERITED_VERSION;
use crate::state::tombstones::key_for_name;

/// Returns the default target with this address. Its ID follows from the address, so that all hosts write the same
/// record for it, and one deletion covers the copy that a host brings later.
pub(super) fn default_target(address: &str) -> PoolNotificationTarget {
    let canonical = DeliveryTarget::parse(address).map(DeliveryTarget::into_address);
    PoolNotificationTarget {
        id: key_for_name(Uuid::nil(), canonical.as_deref().unwrap_or(address)),
        // As it was given: a 0.4.0 agent that has the same text as its own default target sends each alert once.
        address: address.to_owned(),
        min_severity: NotificationSeverity::Info,
    }
}

pub(super) fn is_default(target: &PoolNotificationTarget) -> bool {
    target.id == default_target(&target.address).id
}

/// Returns the records by which a host's own default target joins the pool's list.
pub fn inherited_records(own: &NotificationTarget) -> Vec<PoolRecord> {
    // An edit has the time as its version, and so wins. Among the hosts' copies, the highest generation does.
    let record = |key: String, value| PoolRecord {
        key,
        version: INHERITED_VERSION + i64::from(own.generation),
        value,
        expires_at: None,
        field_versions: None,
    };

    let target = own.target.as_deref().map(default_target);
    let target = target.map(|target| record(target_key(target.id), json!(target)));
    let generation = (own.generation > 0).then(|| record(GENERATION_KEY.to_owned(), json!(own.generation)));
    target.into_iter().chain(generation).collect()
}
