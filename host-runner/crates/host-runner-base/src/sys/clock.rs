//! Wall-clock time.

use api::Timestamp;

/// Returns the current time truncated to milliseconds, the database's precision, so that a timestamp is the
/// same after a restart.
pub fn now() -> Timestamp {
    let now = jiff::Timestamp::now();
    Timestamp::from_unix_ms(now.as_millisecond()).unwrap_or(Timestamp(now))
}
