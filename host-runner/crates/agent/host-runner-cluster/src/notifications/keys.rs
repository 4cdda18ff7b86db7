//! The keys of the pool records that hold the notification settings.

use uuid::Uuid;

pub(super) const TARGETS_PREFIX: &str = "notifications/targets/";
/// Counts the changes of the default target.
pub(super) const GENERATION_KEY: &str = "notifications/generation";
pub(super) const MAIL_SERVER_KEY: &str = "notifications/mail-server";
pub(super) const HEARTBEAT_KEY: &str = "notifications/heartbeat";

pub(super) fn target_key(id: Uuid) -> String {
    format!("{TARGETS_PREFIX}{id}")
}
