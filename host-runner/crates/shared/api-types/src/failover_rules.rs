//! Timing and rules of recovery from a host failure. The agent acts on them, and the desktop app's recovery
//! report predicts with them, so the two cannot drift apart.

pub use planner::autoscaling::MISSING_MEMBER_GRACE;
pub use planner::ha::{FAILOVER_DELAY, HEARTBEAT_INTERVAL, is_failover_suspended};

use crate::Timestamp;

/// Returns the seconds of writes that a copy taken at `copied_at` lacks if the host fails at `failed_at`,
/// rounded up.
pub fn lost_writes_s(copied_at: Timestamp, failed_at: Timestamp) -> u32 {
    planner::ha::lost_writes_s(copied_at.unix_ms(), failed_at.unix_ms())
}
