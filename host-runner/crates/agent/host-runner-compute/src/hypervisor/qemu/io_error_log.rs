//! Logs why a guest's disk requests fail. The guest itself sees only a generic I/O error.

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::block_nodes::disk_of;
use crate::hypervisor::io_errors::disk_index;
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

/// Returns the index of the disk whose storage has caused the event with this `data`. A full disk only pauses the guest,
/// and the guest itself can provoke some other errors.
pub fn failed_disk(data: &Value) -> Option<usize> {
    const STORAGE_FAULTS: [&str; 4] = [
        "Input/output error",
        "No data available",
        "Read-only file system",
        "Stale file handle",
    ];
    if !STORAGE_FAULTS.contains(&data["reason"].as_str()?) {
        return None;
    }

    // QEMU names the node directly below the device, whichever layer has failed.
    disk_index(disk_of(data["node-name"].as_str()?))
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

    #[test]
    fn only_faults_of_a_disks_storage_are_attributed() {
        let disk = |node: &str, reason: &str| failed_disk(&json!({ "node-name": node, "reason": reason }));
        let layer = crate::hypervisor::qemu::block_nodes::layer_name("disk-2", 3);

        assert_eq!(disk("disk", "Input/output error"), Some(0));
        assert_eq!(disk(&layer, "No data available"), Some(1));
        assert_eq!(disk("disk", "No space left on device"), None);
        assert_eq!(disk("cd", "Input/output error"), None);
    }
}
