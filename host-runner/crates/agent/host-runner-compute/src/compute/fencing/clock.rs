//! The lease clock: monotonic, and keeps counting while the host is suspended.

use std::time::Duration;

/// Seconds since boot, including time suspended. Source: proc(5).
const UPTIME_PATH: &str = "/proc/uptime";

/// Returns the time since boot, or `None` if it cannot be read.
pub fn now() -> Option<Duration> {
    let text = std::fs::read_to_string(UPTIME_PATH).ok()?;
    let seconds: f64 = text.split(' ').next()?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_is_monotonic() {
        let first = now().unwrap();
        assert!(first > Duration::ZERO && now().unwrap() >= first);
    }
}
