//! Wall-clock time.

use std::sync::LazyLock;

use api::Timestamp;

/// Returns the current time truncated to milliseconds, the database's precision, so that a timestamp is the
/// same after a restart.
pub fn now() -> Timestamp {
    let now = jiff::Timestamp::now();
    Timestamp::from_unix_ms(now.as_millisecond()).unwrap_or(Timestamp(now))
}

/// Returns whether the agent runs in time lapse, for `make soak`: jumps of the wall clock count as running time, and
/// periodic jobs run every few seconds. Release builds never do.
pub fn is_time_lapse() -> bool {
    static IS_SET: LazyLock<bool> = LazyLock::new(|| std::env::var_os("HOST_RUNNER_TIME_LAPSE").is_some());
    cfg!(debug_assertions) && *IS_SET
}
