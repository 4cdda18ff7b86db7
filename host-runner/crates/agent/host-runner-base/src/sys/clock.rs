//! Wall-clock time.

use std::num::NonZeroU64;
use std::sync::LazyLock;
use std::time::Duration;

use api::Timestamp;

/// Returns the current time truncated to milliseconds, the database's precision, so that a timestamp is the
/// same after a restart.
pub fn now() -> Timestamp {
    let now = jiff::Timestamp::now();
    Timestamp::from_unix_ms(now.as_millisecond()).unwrap_or(Timestamp(now))
}

/// Returns the longest interval of periodic jobs if the agent runs in time lapse, as in `make soak`. Jumps of the wall
/// clock then count as running time.
pub fn time_lapse_interval() -> Option<Duration> {
    static INTERVAL_MS: LazyLock<Option<NonZeroU64>> =
        LazyLock::new(|| std::env::var("HOST_RUNNER_TIME_LAPSE_MS").ok()?.parse().ok());
    INTERVAL_MS.map(|ms| Duration::from_millis(ms.get()))
}
