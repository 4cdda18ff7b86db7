//! Hands a command from an API connection to the state driver, with a timeout.
//!
//! ```text
//!           start               respond
//! queued ------------> running ------------> completed
//!   |                     |
//!   | timeout or          | timeout
//!   | disconnect          |
//!   v                     v
//! cancelled:           in progress:
//! never runs           still takes effect
//! ```
//!
//! The driver runs commands one at a time, and some are slow. After a timeout the caller can tell which of
//! two cases applies: the command has not started and never will, or it is running. A command is also skipped
//! if its client has disconnected, because that client may already have reported it as failed.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use crate::command::{CommandError, CommandResponse, VmCommand};

/// Result of a command that the driver has executed.
pub type CommandResult = Result<CommandResponse, CommandError>;

/// Returns whether the client that sent a command has disconnected.
pub type DisconnectCheck = Box<dyn Fn() -> bool + Send>;

/// The driver's side of a queued command.
pub struct PendingCommand {
    command: VmCommand,
    reply: SyncSender<CommandResult>,
    /// The first side to set this flag decides the outcome: the driver starts the command, or the caller
    /// cancels it on timeout.
    claimed: Arc<AtomicBool>,
    is_disconnected: DisconnectCheck,
}

impl fmt::Debug for PendingCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PendingCommand").field(&self.command).finish()
    }
}

/// The caller's side of a queued command.
#[derive(Debug)]
pub struct ResultReceiver {
    receiver: Receiver<CommandResult>,
    claimed: Arc<AtomicBool>,
}

/// Reasons a command has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WaitError {
    /// The driver was too busy. The command will never run.
    #[error("the VMM is busy and did not execute the request; try again")]
    NotStarted,
    /// The driver is still executing the command.
    #[error("the request is still in progress and may yet succeed or fail; query the VM's status")]
    InProgress,
    /// The driver has stopped.
    #[error("the VMM is exiting")]
    DriverStopped,
}

/// Creates the driver's side and the caller's side of a command.
pub fn command_channel(
    command: VmCommand,
    is_disconnected: DisconnectCheck,
) -> (PendingCommand, ResultReceiver) {
    let (reply, receiver) = sync_channel(1);
    let claimed = Arc::new(AtomicBool::new(false));
    let pending = PendingCommand {
        command,
        reply,
        claimed: Arc::clone(&claimed),
        is_disconnected,
    };
    (pending, ResultReceiver { receiver, claimed })
}

impl PendingCommand {
    /// Claims the command for execution and returns it with its reply channel. Returns `None` if the caller
    /// has timed out or disconnected; the command must then not run.
    pub fn start(self) -> Option<(VmCommand, SyncSender<CommandResult>)> {
        let cancelled = self.claimed.swap(true, Ordering::AcqRel);
        (!cancelled && !(self.is_disconnected)()).then_some((self.command, self.reply))
    }
}

impl ResultReceiver {
    /// Waits up to `timeout` for the result.
    ///
    /// # Errors
    /// If no result arrives, the error indicates whether the command can still take effect.
    pub fn wait(self, timeout: Duration) -> Result<CommandResult, WaitError> {
        match self.receiver.recv_timeout(timeout) {
            Ok(result) => Ok(result),
            Err(RecvTimeoutError::Disconnected) => Err(WaitError::DriverStopped),
            Err(RecvTimeoutError::Timeout) if self.claimed.swap(true, Ordering::AcqRel) => {
                Err(WaitError::InProgress)
            }
            Err(RecvTimeoutError::Timeout) => Err(WaitError::NotStarted),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_WAIT: Duration = Duration::ZERO;

    #[test]
    fn timed_out_command_never_starts() {
        let (pending, receiver) = command_channel(VmCommand::Pause, Box::new(|| false));
        assert_eq!(receiver.wait(NO_WAIT).unwrap_err(), WaitError::NotStarted);
        assert!(pending.start().is_none());
    }

    #[test]
    fn command_from_disconnected_client_never_starts() {
        let (pending, _receiver) = command_channel(VmCommand::Pause, Box::new(|| true));
        assert!(pending.start().is_none());
    }

    #[test]
    fn timeout_after_start_reports_in_progress() {
        let (pending, receiver) = command_channel(VmCommand::Pause, Box::new(|| false));
        let (command, _reply) = pending.start().unwrap();
        assert!(matches!(command, VmCommand::Pause));
        assert_eq!(receiver.wait(NO_WAIT).unwrap_err(), WaitError::InProgress);
    }

    #[test]
    fn result_reaches_caller() {
        let (pending, receiver) = command_channel(VmCommand::Pause, Box::new(|| false));
        let (_, reply) = pending.start().unwrap();
        reply.send(Err(CommandError::NoBalloon)).unwrap();
        let result = receiver.wait(NO_WAIT).unwrap();
        assert!(matches!(result, Err(CommandError::NoBalloon)));
    }

    #[test]
    fn stopped_driver_is_detected_immediately() {
        let (pending, receiver) = command_channel(VmCommand::Pause, Box::new(|| false));
        drop(pending);
        assert_eq!(
            receiver.wait(Duration::from_secs(600)).unwrap_err(),
            WaitError::DriverStopped
        );
    }
}
