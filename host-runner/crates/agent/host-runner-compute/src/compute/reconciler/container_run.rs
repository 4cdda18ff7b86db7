//! Judges a container by the statuses that its init reports. Pure.
//!
//! A process that fails at every start is reported as running for a moment each time. The agent evens that out,
//! because an image keeps the init that it was built with.

use std::time::Duration;

use api::{ContainerState, ContainerStatus};
use tokio::time::Instant;

/// Without a health check, a process must run this long to be ready.
const READY_AFTER: Duration = Duration::from_secs(2);
/// After a crash, a process must run this long to have recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(30);

/// What is known about the container of one launch.
#[derive(Debug, Clone, Default)]
pub struct ContainerRun {
    pub status: Option<ContainerStatus>,
    /// The start of the first run that proved to work.
    pub ready_at: Option<Instant>,
    /// When the process was restarted after a crash, until it has recovered.
    crashed_at: Option<Instant>,
    up_since: Option<Instant>,
}

impl ContainerRun {
    /// Returns whether the status or a judgement has changed.
    pub fn observe(&mut self, status: ContainerStatus, now: Instant) -> bool {
        let before = (self.ready_at, self.has_crashed_recently());

        // A short pause between two runs can fall between two polls.
        let has_restarted = self
            .status
            .as_ref()
            .is_some_and(|last| last.restarts != status.restarts);
        let has_exited = has_restarted || status.state == ContainerState::Restarting;
        if has_exited && status.exit_status != Some(0) {
            self.crashed_at = Some(now);
            self.up_since = None;
        }
        self.crashed_at
            .take_if(|at| now.duration_since(*at) >= RECOVERED_AFTER);

        if status.state.is_ready() {
            let since = *self.up_since.get_or_insert(now);
            if status.state == ContainerState::Healthy || now.duration_since(since) >= READY_AFTER {
                self.ready_at.get_or_insert(since);
            }
        }

        let is_new = self.status.replace(status) != self.status;
        is_new || before != (self.ready_at, self.has_crashed_recently())
    }

    pub fn has_crashed_recently(&self) -> bool {
        self.crashed_at.is_some()
    }
}

#[cfg(test)]
mod tests {
    use api::ContainerState::{Healthy, Restarting, Running};

    use super::*;

    /// Plays back polls, each with its second and the restarts so far. Returns the second from which the container is
    /// ready, and whether it counts as crashed.
    fn judge(exit_status: u8, polls: &[(u64, ContainerState, u32)]) -> (Option<u64>, bool) {
        let start = Instant::now();
        let mut run = ContainerRun::default();
        for &(second, state, restarts) in polls {
            let status = ContainerStatus {
                state,
                restarts,
                exit_status: (restarts > 0 || state == Restarting).then_some(exit_status),
                ..ContainerStatus::default()
            };
            run.observe(status, start + Duration::from_secs(second));
        }
        (
            run.ready_at.map(|at| (at - start).as_secs()),
            run.has_crashed_recently(),
        )
    }

    #[test]
    fn process_that_fails_at_every_start_is_never_ready() {
        let polls = [
            (0, Running, 0),
            (1, Restarting, 0),
            (2, Running, 1),
            (4, Running, 2),
        ];
        assert_eq!(judge(3, &polls), (None, true));
        assert_eq!(judge(0, &polls), (Some(0), false));
    }

    #[test]
    fn process_is_ready_from_the_start_of_a_run_that_lasts_or_is_healthy() {
        assert_eq!(judge(3, &[(1, Running, 0), (3, Running, 0)]), (Some(1), false));
        assert_eq!(judge(3, &[(1, Healthy, 0)]), (Some(1), false));
    }

    #[test]
    fn crash_counts_until_a_run_has_lasted() {
        let polls = [
            (0, Restarting, 0),
            (1, Running, 1),
            (30, Running, 1),
            (31, Running, 1),
        ];
        assert_eq!(judge(3, &polls[..3]), (Some(1), true));
        assert_eq!(judge(3, &polls), (Some(1), false));
        // A restarted agent does not take an old crash for a new one.
        assert_eq!(judge(3, &[(0, Running, 5)]), (None, false));
    }
}
