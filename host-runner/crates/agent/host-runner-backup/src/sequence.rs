//! Sequence numbers, which order backups, runs and tests whatever the clocks show.

use api::Timestamp;

/// Returns the number after `last`. While clocks are right it is the time in milliseconds, so that the numbers of
/// hosts that have not heard of each other, and the dates of older records, still compare sensibly.
pub fn next(last: u64, now: Timestamp) -> u64 {
    u64::try_from(now.unix_ms())
        .unwrap_or(0)
        .max(last.saturating_add(1))
}
