//! The instance state machine: a pure function from desired and observed state to the next step.
//!
//! It takes no hints and keeps no state, so the first pass after an agent crash runs the same code as any
//! other. State that must survive a crash (which power-on a guest belongs to) is in the instance database.
//! State that may be reset (how long a guest has been shutting down) is in [`StopProgress`].

use std::time::Duration;

use api::{RunState, StopInstance, StopMode};

use super::decision::{
    ACTIVE_POLL_INTERVAL, ObservedGuest, ReconcileDecision, ReconcileStep, STOPPED_POLL_INTERVAL,
};
use super::migration::decide_migration;
use super::reset_backoff::{ResetAction, ResetStreak};
use crate::hypervisor::{GuestExitReason, GuestStatus};
use crate::state::db::{InstanceIntent, InstanceRecord};

/// Interval at which the power button is pressed again, in case the guest missed it.
pub const POWER_BUTTON_INTERVAL: Duration = Duration::from_secs(10);
/// Time a hypervisor gets to exit after a quit command, before it is killed.
pub const QUIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time a killed process gets to exit, before it is killed again.
pub const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// The most recent launch in the instance database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastLaunch {
    /// Sequence number of the power-on request that it served.
    pub run: u32,
    /// Whether it happened during the current boot of the host.
    pub same_boot: bool,
    /// Whether the hypervisor process was spawned. The agent may have crashed just before.
    pub spawned: bool,
    /// How the guest exited, if it has.
    pub exit: GuestExitReason,
    /// Whether the guest exited while no agent was running, after a requested agent shutdown.
    ///
    /// Usually one event stopped both: a logout, or an aborted host shutdown. A guest that crashed hours
    /// later looks the same and is restarted too, because it should be running. A second crash is then
    /// observed and reported.
    pub exited_unobserved: bool,
}

/// Progress of stopping the current guest. Times are on the worker's monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StopProgress {
    /// When the guest was first asked to shut down.
    pub requested_at: Option<Duration>,
    /// When the power button was last pressed.
    pub pressed_at: Option<Duration>,
    /// When the hypervisor was sent the quit command.
    pub quit_at: Option<Duration>,
    /// When the process was last killed.
    pub killed_at: Option<Duration>,
    /// Whether the instance already reports that the guest has missed its deadline.
    pub is_overdue: bool,
}

impl StopProgress {
    /// Returns whether the guest has had all the time that `request` allows.
    pub fn has_timed_out(&self, request: StopInstance, now: Duration) -> bool {
        let deadline = Duration::from_millis(u64::from(request.deadline_ms));
        let has_expired = |requested: Duration| now.saturating_sub(requested) >= deadline;
        self.is_overdue || self.requested_at.is_some_and(has_expired)
    }
}

/// What happens to a guest that misses its shutdown deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OverduePolicy {
    StayOn,
    PowerOff,
}

impl OverduePolicy {
    /// Returns the policy of an instance. Only a request that implies the cut leads to one.
    pub fn of(record: &InstanceRecord) -> Self {
        let is_stateless_member = record.spec.placement.is_stateless_member();
        // Another host runs the instance, and two guests must not. A restore on this host can give up instead.
        let is_fenced = record.intent.superseded_by.is_some() && record.intent.disk_disposition.is_none();

        // Stopping a container means a signal and then a kill, as in Docker.
        if record.spec.is_container() || is_stateless_member || is_fenced {
            Self::PowerOff
        } else {
            Self::StayOn
        }
    }
}

/// The state of an instance as observed by one pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObservedState {
    /// Whether the instance's directory and disks exist.
    pub files_ready: bool,
    pub guest: ObservedGuest,
    pub launch: Option<LastLaunch>,
    /// Whether the instance is marked as failed.
    pub failed: bool,
    pub stop: StopProgress,
    pub overdue_policy: OverduePolicy,
    /// The guest's recent self-initiated resets.
    pub resets: ResetStreak,
}

/// Decides the next step. The result depends only on the arguments.
pub fn decide(intent: &InstanceIntent, observed: &ObservedState, now: Duration) -> ReconcileDecision {
    // A deletion overrides all else, including a migration: the source of a finished one is removed this way.
    if intent.deleting {
        return decide_delete(observed, now);
    }

    // Each start or restart raises `run`. A guest of an earlier run must stop, even though the instance
    // should be running.
    let is_current = observed.launch.is_some_and(|launch| launch.run >= intent.run);
    let is_forced = intent.stop.mode == StopMode::Force && !(intent.wanted_running && is_current);
    // A forced stop does not wait for a migrating guest to resume.
    if !is_forced && let Some(decision) = decide_migration(intent, observed.guest) {
        return decision;
    }

    match observed.guest {
        // A restart that waits for an overdue guest leaves the instance in use.
        ObservedGuest::Alive(status)
            if intent.wanted_running && (is_current || stays_on(intent, observed, now)) =>
        {
            decide_running(status)
        }
        ObservedGuest::Alive(status) => {
            decide_stop(intent.stop, observed.overdue_policy, status, observed.stop, now)
        }
        // A failed creation is tried again only when the user starts the instance.
        ObservedGuest::Absent if !observed.files_ready && (intent.wanted_running || !observed.failed) => {
            ReconcileDecision::act(RunState::Creating, ReconcileStep::CreateFiles)
        }
        ObservedGuest::Absent if intent.wanted_running => decide_start(intent, observed, now),
        ObservedGuest::Absent if observed.failed => {
            ReconcileDecision::idle(RunState::Failed, STOPPED_POLL_INTERVAL)
        }
        ObservedGuest::Absent => ReconcileDecision::idle(RunState::Stopped, STOPPED_POLL_INTERVAL),
    }
}

/// Returns whether the guest should have shut down by now, and is left on instead of losing its power.
pub fn stays_on(intent: &InstanceIntent, observed: &ObservedState, now: Duration) -> bool {
    let is_current = observed.launch.is_some_and(|launch| launch.run >= intent.run);
    let should_stop = !(intent.wanted_running && is_current);
    let is_graceful = intent.stop.mode == StopMode::Graceful && !intent.deleting;
    let is_up = match observed.guest {
        ObservedGuest::Alive(status) => !matches!(status, GuestStatus::PoweredOff | GuestStatus::Prelaunch),
        ObservedGuest::Absent => false,
    };

    should_stop
        && is_graceful
        && is_up
        && observed.stop.quit_at.is_none()
        && observed.overdue_policy == OverduePolicy::StayOn
        && observed.stop.has_timed_out(intent.stop, now)
}

fn decide_delete(observed: &ObservedState, now: Duration) -> ReconcileDecision {
    match observed.guest {
        ObservedGuest::Absent => ReconcileDecision::act(RunState::Deleting, ReconcileStep::Remove),
        ObservedGuest::Alive(_) => decide_kill(RunState::Deleting, observed.stop, now),
    }
}

fn decide_running(status: GuestStatus) -> ReconcileDecision {
    match status {
        GuestStatus::Prelaunch => ReconcileDecision::act(RunState::Starting, ReconcileStep::PowerOn),
        // An unresponsive hypervisor may just be busy, which is no reason to stop its guest.
        GuestStatus::Running | GuestStatus::Unresponsive | GuestStatus::ControlSocketLost => {
            ReconcileDecision::idle(RunState::Running, ACTIVE_POLL_INTERVAL)
        }
        GuestStatus::Paused | GuestStatus::Migrating => {
            ReconcileDecision::idle(RunState::Paused, ACTIVE_POLL_INTERVAL)
        }
        GuestStatus::PoweredOff => ReconcileDecision::act(RunState::Stopping, ReconcileStep::RecordPowerOff),
    }
}

fn decide_start(intent: &InstanceIntent, observed: &ObservedState, now: Duration) -> ReconcileDecision {
    let launched = observed.launch.filter(|launch| launch.run >= intent.run);
    match launched {
        Some(launch) if launch.same_boot && launch.spawned => match launch.exit {
            GuestExitReason::Unknown if launch.exited_unobserved => {
                ReconcileDecision::act(RunState::Starting, ReconcileStep::Launch)
            }
            GuestExitReason::Unknown => {
                ReconcileDecision::act(RunState::Failed, ReconcileStep::RecordFailure)
            }
            GuestExitReason::PoweredOff => {
                ReconcileDecision::act(RunState::Stopping, ReconcileStep::RecordPowerOff)
            }
            // A reset continues the same power-on, because no new one was requested.
            GuestExitReason::Reset => match observed.resets.next_action(intent.run, now) {
                ResetAction::Relaunch => ReconcileDecision::act(RunState::Starting, ReconcileStep::Launch),
                ResetAction::Wait(remaining) => ReconcileDecision::idle(RunState::Starting, remaining),
                ResetAction::Fail => ReconcileDecision::act(RunState::Failed, ReconcileStep::RecordFailure),
            },
        },
        // Either nothing was spawned for this run, or the host has rebooted since. Neither is a failure of
        // the guest.
        Some(_) | None => ReconcileDecision::act(RunState::Starting, ReconcileStep::Launch),
    }
}

/// Decides the next step in stopping a guest: the power button and, if the policy allows, quit and then kill.
pub fn decide_stop(
    request: StopInstance,
    policy: OverduePolicy,
    status: GuestStatus,
    progress: StopProgress,
    now: Duration,
) -> ReconcileDecision {
    let state = RunState::Stopping;
    let deadline = Duration::from_millis(u64::from(request.deadline_ms));
    let timed_out = progress.has_timed_out(request, now);
    match (status, request.mode) {
        (_, StopMode::Force) => decide_kill(state, progress, now),
        (GuestStatus::PoweredOff | GuestStatus::Prelaunch, StopMode::Graceful) => {
            decide_quit(state, progress, now)
        }
        // A hypervisor that hangs after its guest has powered off holds no unsaved data.
        (_, StopMode::Graceful) if progress.quit_at.is_some() => decide_quit(state, progress, now),
        // The presses end too: each one may open a dialog on the guest's screen.
        (_, StopMode::Graceful) if timed_out && policy == OverduePolicy::StayOn => {
            ReconcileDecision::idle(state, ACTIVE_POLL_INTERVAL)
        }
        (GuestStatus::Running | GuestStatus::Paused | GuestStatus::Migrating, StopMode::Graceful)
            if timed_out =>
        {
            decide_quit(state, progress, now)
        }
        (GuestStatus::Unresponsive, StopMode::Graceful) if timed_out => decide_kill(state, progress, now),
        // The guest never received the request, so only the user may cut its power.
        (GuestStatus::ControlSocketLost, StopMode::Graceful) => {
            ReconcileDecision::idle(state, ACTIVE_POLL_INTERVAL)
        }
        (
            GuestStatus::Running | GuestStatus::Paused | GuestStatus::Migrating | GuestStatus::Unresponsive,
            StopMode::Graceful,
        ) => {
            let remaining = progress
                .requested_at
                .map_or(deadline, |requested| (requested + deadline).saturating_sub(now));
            match progress.pressed_at {
                Some(pressed) if now.saturating_sub(pressed) < POWER_BUTTON_INTERVAL => {
                    let until_next = (pressed + POWER_BUTTON_INTERVAL).saturating_sub(now);
                    ReconcileDecision::idle(state, remaining.min(until_next))
                }
                Some(_) | None => ReconcileDecision::act(state, ReconcileStep::PressPowerButton),
            }
        }
    }
}

/// Decides the next step in ending a hypervisor: quit, then kill.
pub fn decide_quit(state: RunState, progress: StopProgress, now: Duration) -> ReconcileDecision {
    match progress.quit_at {
        None => ReconcileDecision::act(state, ReconcileStep::Quit),
        Some(quit) if now.saturating_sub(quit) < QUIT_TIMEOUT => {
            ReconcileDecision::idle(state, (quit + QUIT_TIMEOUT).saturating_sub(now))
        }
        Some(_) => decide_kill(state, progress, now),
    }
}

fn decide_kill(state: RunState, progress: StopProgress, now: Duration) -> ReconcileDecision {
    match progress.killed_at {
        Some(killed) if now.saturating_sub(killed) < KILL_TIMEOUT => {
            ReconcileDecision::idle(state, (killed + KILL_TIMEOUT).saturating_sub(now))
        }
        Some(_) | None => ReconcileDecision::act(state, ReconcileStep::Kill),
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
