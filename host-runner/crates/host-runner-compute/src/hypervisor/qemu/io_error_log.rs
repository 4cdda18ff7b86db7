//! Logs why a guest's disk requests fail. The guest itself sees only a generic I/O error.

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use crate::hypervisor::process::sanitize;

/// A failing disk causes an event for each request.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Limit on each text from QEMU, which its guest may have compromised.
const TEXT_BYTES_MAX: usize = 100;

/// Logs the `BLOCK_IO_ERROR` events of one guest.
#[derive(Debug, Default)]
pub struct IoErrorLog {
    logged_at: Option<Instant>,
}

impl IoErrorLog {
    /// Logs the event with this `data`, unless another was logged recently. Returns whether it did.
    pub fn record(&mut self, data: &Value, now: Instant) -> bool {
        if self.logged_at.is_some_and(|at| now < at + LOG_INTERVAL) {
            return false;
        }
        self.logged_at = Some(now);
        let [node, operation, reason] = ["node-name", "operation", "reason"].map(|member| {
            let text = data[member].as_str().unwrap_or_default().as_bytes();
            sanitize(text.get(..TEXT_BYTES_MAX).unwrap_or(text))
        });
        tracing::warn!(node, operation, reason, "a disk request of the guest failed");
        true
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn events_of_any_shape_are_logged_at_most_once_a_minute() {
        let (mut log, start) = (IoErrorLog::default(), Instant::now());
        let logged = [
            (0, json!({ "reason": "€".repeat(1000), "operation": 7 })),
            (59, json!({ "reason": "Input/output error" })),
            (60, Value::Null),
        ]
        .map(|(seconds, data)| log.record(&data, start + Duration::from_secs(seconds)));
        assert_eq!(logged, [true, false, true]);
    }
}
