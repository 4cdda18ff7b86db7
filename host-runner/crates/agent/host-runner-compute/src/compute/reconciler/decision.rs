//! What the state machine observes of a guest, and the steps that it can choose.

use std::time::Duration;

use api::RunState;

use crate::hypervisor::GuestStatus;

/// Maximum time between passes while a guest process exists.
pub const ACTIVE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time between passes for a stopped instance.
pub(super) const STOPPED_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which a blocked start is checked again.
const START_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after a step: none, because its effect determines the next step.
const NO_DELAY: Duration = Duration::ZERO;

/// Observed state of an instance's guest process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObservedGuest {
    Absent,
    Alive(GuestStatus),
}

/// A single reconciliation action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReconcileStep {
    /// Do nothing: the instance is in the desired state, or is converging on it.
    Idle,
    /// Create the instance's directory and disks.
    CreateFiles,
    /// Spawn the hypervisor for the requested power-on, with the vCPUs paused.
    Launch,
    /// Start the vCPUs.
    PowerOn,
    /// Resume a guest that was paused for a migration or restored from saved memory.
    Resume,
    /// Ask the guest to shut down.
    PressPowerButton,
    /// Ask the hypervisor to exit.
    Quit,
    /// Kill the hypervisor process.
    Kill,
    /// Record that the guest powered itself off and should stay stopped.
    RecordPowerOff,
    /// Record that the guest exited unexpectedly.
    RecordFailure,
    /// Remove the instance's files and its record.
    Remove,
}

/// Output of the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReconcileDecision {
    /// The state to report while the step runs.
    pub state: RunState,
    pub step: ReconcileStep,
    /// Time until the next pass, unless a wake-up comes first.
    pub requeue_after: Duration,
}

impl ReconcileDecision {
    /// Does nothing until the next pass is due.
    pub fn idle(state: RunState, requeue_after: Duration) -> Self {
        Self {
            state,
            step: ReconcileStep::Idle,
            requeue_after,
        }
    }

    /// Waits because the instance cannot start yet.
    pub fn start_blocked() -> Self {
        Self::idle(RunState::Starting, START_RETRY_INTERVAL)
    }

    /// Performs `step`, followed immediately by another pass.
    pub fn act(state: RunState, step: ReconcileStep) -> Self {
        Self {
            state,
            step,
            requeue_after: NO_DELAY,
        }
    }
}
