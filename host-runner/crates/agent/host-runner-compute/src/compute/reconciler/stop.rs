//! Stops a guest: single steps for the worker, and the full sequence for a guest without one.

use std::time::Duration;

use api::StopInstance;
use tokio::time::{Instant, sleep};

use super::decide::{self, OverduePolicy, StopProgress};
use super::decision::ReconcileStep;
use crate::hypervisor::{Guest, GuestStatus, HypervisorError};

/// Delay after a failed step.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How a guest was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopOutcome {
    /// The guest shut down in time.
    Graceful,
    /// The hypervisor was terminated while the guest was running.
    PowerCut,
}

impl StopProgress {
    /// Performs a stop step and records its time. Ignores all other steps.
    pub async fn perform(
        &mut self,
        step: ReconcileStep,
        guest: &mut dyn Guest,
        now: Duration,
    ) -> Result<(), HypervisorError> {
        match step {
            ReconcileStep::PressPowerButton => {
                self.requested_at.get_or_insert(now);
                self.pressed_at = Some(now);
                guest.press_power_button().await
            }
            ReconcileStep::Quit => {
                self.quit_at.get_or_insert(now);
                guest.quit().await
            }
            ReconcileStep::Kill => {
                self.killed_at = Some(now);
                guest.kill()
            }
            _ => Ok(()),
        }
    }
}

/// Stops a guest whose host is going down, and waits for it to exit. The power is cut at the deadline. A guest that
/// cannot receive the request also gets the full timeout to flush its data.
pub async fn stop_guest(guest: &mut dyn Guest, request: StopInstance) -> StopOutcome {
    let (started_at, mut progress, mut outcome) =
        (Instant::now(), StopProgress::default(), StopOutcome::Graceful);
    while let Some(status) = guest.status().await {
        let now = started_at.elapsed();
        let status = match status {
            GuestStatus::ControlSocketLost => GuestStatus::Unresponsive,
            status => status,
        };
        let decision = decide::decide_stop(request, OverduePolicy::PowerOff, status, progress, now);
        let is_running = !matches!(status, GuestStatus::PoweredOff | GuestStatus::Prelaunch);
        if is_running && matches!(decision.step, ReconcileStep::Quit | ReconcileStep::Kill) {
            outcome = StopOutcome::PowerCut;
        }
        if let Err(error) = progress.perform(decision.step, guest, now).await {
            tracing::warn!(step = ?decision.step, error = &error as &dyn std::error::Error, "stop step failed");
            sleep(RETRY_DELAY).await;
        }
        tokio::select! {
            () = guest.changed() => {}
            () = sleep(decision.requeue_after) => {}
        }
    }
    outcome
}
