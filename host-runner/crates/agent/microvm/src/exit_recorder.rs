//! Records the VM's exit reason exactly once.
//!
//! The state driver usually records it. A kill request, however, must succeed even while the driver is
//! blocked on a disk or writing a snapshot, so the API thread records that reason and exits the process
//! itself.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::{Arc, Mutex, PoisonError};

use microvm_api::{ExitReason, VmEvent};

use crate::events::EventBroadcaster;

/// Writes the exit reason to the exit file and publishes it as an event.
#[derive(Debug, Default)]
pub struct ExitRecorder {
    broadcaster: Arc<EventBroadcaster>,
    state: Mutex<RecorderState>,
}

#[derive(Debug, Default)]
struct RecorderState {
    reason: Option<ExitReason>,
    /// The exit file, if configured. Taken when the reason is written.
    file: Option<File>,
}

impl ExitRecorder {
    /// Creates a recorder that writes to `file` and notifies `broadcaster`.
    pub fn new(file: Option<File>, broadcaster: Arc<EventBroadcaster>) -> Self {
        Self {
            broadcaster,
            state: Mutex::new(RecorderState { reason: None, file }),
        }
    }

    /// Records the exit reason. Only the first caller may exit the process, so that the exit code matches the
    /// record.
    ///
    /// # Errors
    /// Returns the earlier reason if one has already been recorded.
    pub fn record(&self, reason: &ExitReason) -> Result<(), ExitReason> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(recorded) = &state.reason {
            return Err(recorded.clone());
        }
        state.reason = Some(reason.clone());
        if let Some(file) = state.file.take() {
            // The process exits even if this write fails; the exit code carries the same information.
            let _full_disk = write_json(file, reason);
        }
        self.broadcaster.publish(&VmEvent::Ended(reason.clone()));
        Ok(())
    }
}

fn write_json(mut file: File, reason: &ExitReason) -> io::Result<()> {
    file.write_all(&serde_json::to_vec(reason)?)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Seek as _};
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_first_exit_reason_is_recorded() {
        let mut file = tempfile::tempfile().unwrap();
        let broadcaster = Arc::<EventBroadcaster>::default();
        let subscription = broadcaster.subscribe().unwrap();
        let recorder = ExitRecorder::new(Some(file.try_clone().unwrap()), broadcaster);
        recorder.record(&ExitReason::Killed).unwrap();
        assert_eq!(recorder.record(&ExitReason::PoweredOff), Err(ExitReason::Killed));
        let mut written = String::new();
        file.rewind().unwrap();
        file.read_to_string(&mut written).unwrap();
        assert_eq!(written, r#"{"ending":"killed"}"#);
        let event = subscription.recv_timeout(Duration::ZERO);
        assert_eq!(event, Ok(VmEvent::Ended(ExitReason::Killed)));
        assert!(subscription.recv_timeout(Duration::ZERO).is_err());
    }
}
