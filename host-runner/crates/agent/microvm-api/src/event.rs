//! Events streamed by the control socket.

use serde::{Deserialize, Serialize};

use crate::{ExitReason, RunState};

/// A VM event: one line of `GET /v1/events`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "event")]
pub enum VmEvent {
    /// First event of every subscription.
    Listening {
        /// Run state at the time of subscription.
        state: RunState,
    },
    /// The vCPUs were paused.
    Paused,
    /// The vCPUs were resumed.
    Resumed,
    /// The ACPI power button was pressed.
    PowerPressed,
    /// A snapshot was written.
    SnapshotWritten {
        /// Snapshot name.
        name: String,
    },
    /// The balloon's target size changed.
    BalloonChanged {
        /// New target size in MiB.
        size_mib: u32,
    },
    /// A disk was enlarged.
    DiskGrown {
        /// Disk ID from the configuration.
        id: String,
        /// New size in MiB.
        size_mib: u32,
    },
    /// An overlay was added to a disk. The previous top layer is now read-only.
    OverlayAdded {
        /// Disk ID from the configuration.
        id: String,
    },
    /// A guest write ran out of space on the host. The VM stays paused until a client resumes it.
    DiskFull {
        /// Disk ID from the configuration.
        id: String,
    },
    /// The VM has stopped and the process is about to exit. This is the last event, and it may not be
    /// delivered in time; the exit file is authoritative.
    Ended(ExitReason),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_serialize_as_tagged_objects() {
        let ended = VmEvent::Ended(ExitReason::Panicked(vec!["Kernel panic".into()]));
        let to_json = |event: &VmEvent| {
            let json = serde_json::to_string(event).unwrap();
            assert_eq!(&serde_json::from_str::<VmEvent>(&json).unwrap(), event);
            json
        };
        assert_eq!(
            to_json(&ended),
            r#"{"event":"ended","ending":"panicked","reason":["Kernel panic"]}"#
        );
        let balloon = VmEvent::BalloonChanged { size_mib: 64 };
        assert_eq!(to_json(&balloon), r#"{"event":"balloon_changed","size_mib":64}"#);
        let full = VmEvent::DiskFull { id: "disk".into() };
        assert_eq!(to_json(&full), r#"{"event":"disk_full","id":"disk"}"#);
        assert_eq!(to_json(&VmEvent::Resumed), r#"{"event":"resumed"}"#);
    }
}
