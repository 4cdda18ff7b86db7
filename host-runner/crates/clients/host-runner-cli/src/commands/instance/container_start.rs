//! Tells from successive polls whether an instance's container has started. Its guest runs either way. Pure.

use std::time::{Duration, Instant};

use api::{BootProgress, ContainerState, ErrorCode, Failure, Instance, RunState};

/// A program may fail once or twice because the database that it needs is still starting.
const RESTARTS_TOLERATED: u32 = 2;
/// A process that has run this long has started, even if its health check will take minutes to pass.
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub(super) enum StartOutcome {
    Pending,
    Started,
    /// The process has ended, and the restart policy does not run it again.
    Exited,
    /// The process fails again and again, for this reason.
    KeepsFailing(String),
}

#[derive(Default)]
pub(super) struct ContainerStart {
    first_restarts: Option<u32>,
    up_since: Option<Instant>,
}

impl ContainerStart {
    /// An instance without a container has started once it runs.
    pub(super) fn observe(&mut self, instance: &Instance, now: Instant) -> StartOutcome {
        let container = match (&instance.container, instance.state) {
            (None, RunState::Running) => return StartOutcome::Started,
            (Some(container), RunState::Running) => container,
            (Some(container), RunState::Stopped | RunState::Failed)
                if container.state == ContainerState::Exited && container.exit_status.is_some() =>
            {
                return StartOutcome::Exited;
            }
            _ => return StartOutcome::Pending,
        };
        let first_restarts = *self.first_restarts.get_or_insert(container.restarts);

        // The failure outlasts a crash, so the process may have recovered unless it is seen to exit.
        let has_health_result = matches!(
            container.state,
            ContainerState::Healthy | ContainerState::Unhealthy
        );
        if let Some(failure) = container_failure(instance).filter(|_| !has_health_result) {
            self.up_since = None;
            let has_exited =
                container.state == ContainerState::Restarting || container.restarts > first_restarts;
            return if has_exited && container.restarts >= RESTARTS_TOLERATED {
                StartOutcome::KeepsFailing(failure.message.clone())
            } else {
                StartOutcome::Pending
            };
        }
        if container.state == ContainerState::Booting || container.state.has_ended() {
            return StartOutcome::Pending;
        }

        let up_for = now.duration_since(*self.up_since.get_or_insert(now));
        if instance.progress == Some(BootProgress::Ready) || up_for >= SETTLE_TIME {
            StartOutcome::Started
        } else {
            StartOutcome::Pending
        }
    }
}

/// Returns the failure of an instance if it is that of its container.
pub(super) fn container_failure(instance: &Instance) -> Option<&Failure> {
    instance
        .failure
        .as_ref()
        .filter(|failure| failure.code == ErrorCode::ContainerFailed)
}
