//! Decides when the pool's backup is written to each target. Performs no I/O, and never reads the clock.

use std::time::{Duration, Instant};

use api::client::Backoff;
use api::{ApiError, BackupDestination};
use tokio::sync::oneshot;

use crate::RETRY_DELAY;
use crate::settings::TargetConfig;

pub const FIRST_RETRY_DELAY: Duration = Duration::from_secs(15);

/// Receives the result of a write. It is dropped if the target no longer gets any.
pub type WriteWaiter = oneshot::Sender<Result<(), ApiError>>;

/// A place to which the pool's backup goes.
#[derive(Debug, Clone, PartialEq)]
pub struct WriteTarget {
    pub config: TargetConfig,
    /// Whether this host's backups have ended, so that one more write is all that the target needs.
    pub is_final: bool,
}

/// A write that has begun.
#[derive(Debug)]
pub struct PoolWrite {
    pub target: WriteTarget,
    /// Revision of the settings that the target has, if that is known.
    pub written: Option<String>,
    waiters: Vec<WriteWaiter>,
}

#[derive(Debug)]
struct TargetProgress {
    target: WriteTarget,
    written: Option<String>,
    /// `None` if nothing has changed since the last write began.
    due_at: Option<Instant>,
    backoff: Backoff,
    /// They wait for a write that has yet to begin.
    waiters: Vec<WriteWaiter>,
}

/// The writes that are due or under way. No target waits for another.
#[derive(Debug, Default)]
pub struct WriteSchedule {
    targets: Vec<TargetProgress>,
    /// A destination has one write at a time, so that an older state or key never replaces a newer one.
    busy: Vec<BackupDestination>,
}

impl WriteSchedule {
    /// Replaces the targets. One that is new, has another key or has become final is due at once.
    pub fn set_targets(&mut self, targets: Vec<WriteTarget>, now: Instant) {
        self.targets.retain(|known| targets.contains(&known.target));

        for target in targets {
            if self.targets.iter().all(|known| known.target != target) {
                self.targets.push(TargetProgress {
                    target,
                    written: None,
                    due_at: Some(now),
                    backoff: Backoff::new(FIRST_RETRY_DELAY, RETRY_DELAY),
                    waiters: Vec::new(),
                });
            }
        }
    }

    /// Makes all targets due, except those that wait for a retry.
    pub fn note_change(&mut self, now: Instant) {
        for progress in &mut self.targets {
            progress.due_at.get_or_insert(now);
        }
    }

    /// Makes a target due, even if it waits for a retry or seems to be up to date.
    pub fn request(&mut self, config: &TargetConfig, waiter: WriteWaiter, now: Instant) {
        if let Some(progress) = self
            .targets
            .iter_mut()
            .find(|known| known.target.config == *config)
        {
            progress.due_at = Some(now);
            progress.waiters.push(waiter);
        }
    }

    /// Returns the writes to begin. Pass each to [`finish`](Self::finish) afterwards.
    pub fn begin_due(&mut self, now: Instant) -> Vec<PoolWrite> {
        let mut writes = Vec::new();

        for progress in &mut self.targets {
            let destination = &progress.target.config.destination;
            if progress.due_at.is_none_or(|at| at > now) || self.busy.contains(destination) {
                continue;
            }

            self.busy.push(destination.clone());
            progress.due_at = None;
            writes.push(PoolWrite {
                target: progress.target.clone(),
                // Taken, because a write that times out may still take effect.
                written: progress.written.take().filter(|_| progress.waiters.is_empty()),
                waiters: std::mem::take(&mut progress.waiters),
            });
        }
        writes
    }

    /// Records the revision that a write has left at its target, or why it has failed.
    pub fn finish(&mut self, write: PoolWrite, result: Result<Option<String>, ApiError>, now: Instant) {
        self.busy.retain(|busy| *busy != write.target.config.destination);
        for waiter in write.waiters {
            let _has_stopped_waiting = waiter.send(result.clone().map(drop));
        }

        let Some(progress) = self.targets.iter_mut().find(|known| known.target == write.target) else {
            return;
        };
        match result {
            Ok(revision) => {
                progress.written = revision;
                progress.backoff.after_success();
            }
            // A request that arrived meanwhile gets its own attempt at once.
            Err(_) if !progress.waiters.is_empty() => {}
            Err(_) => progress.due_at = Some(now + progress.backoff.after_failure(Backoff::NO_JITTER)),
        }
    }
}

#[cfg(test)]
mod tests {
    use api::ErrorCode;

    use super::*;

    fn target(folder: &str) -> WriteTarget {
        let destination = BackupDestination {
            folder: folder.to_owned(),
            machine: None,
        };
        WriteTarget {
            config: TargetConfig {
                destination,
                recovery_key: "first".to_owned(),
            },
            is_final: false,
        }
    }

    fn begin<const N: usize>(schedule: &mut WriteSchedule, now: Instant) -> [PoolWrite; N] {
        schedule.begin_due(now).try_into().unwrap()
    }

    fn succeed(schedule: &mut WriteSchedule, write: PoolWrite, now: Instant) {
        schedule.finish(write, Ok(Some("revision".to_owned())), now);
    }

    fn failure() -> ApiError {
        ApiError::new(ErrorCode::DiskFull, "full")
    }

    #[test]
    fn hanging_target_delays_no_other_and_catches_up_afterwards() {
        let now = Instant::now();
        let mut schedule = WriteSchedule::default();
        schedule.set_targets(vec![target("/hung"), target("/nas")], now);
        let [hung, first] = begin(&mut schedule, now);
        succeed(&mut schedule, first, now);

        schedule.note_change(now);
        let [second] = begin(&mut schedule, now);
        assert_eq!(second.target, target("/nas"));
        assert_eq!(second.written.as_deref(), Some("revision"));

        succeed(&mut schedule, hung, now);
        let [late] = begin(&mut schedule, now);
        assert_eq!(late.target, target("/hung"));
    }

    #[test]
    fn write_with_a_new_key_waits_for_that_with_the_old_one() {
        let now = Instant::now();
        let mut schedule = WriteSchedule::default();
        schedule.set_targets(vec![target("/nas")], now);
        let [old] = begin(&mut schedule, now);

        let mut rekeyed = target("/nas");
        rekeyed.config.recovery_key = "second".to_owned();
        schedule.set_targets(vec![rekeyed.clone()], now);
        assert!(schedule.begin_due(now).is_empty());

        succeed(&mut schedule, old, now);
        let [new] = begin(&mut schedule, now);
        assert_eq!((new.target, new.written), (rekeyed, None));
    }

    #[test]
    fn final_write_is_due_without_a_change_and_is_retried() {
        let now = Instant::now();
        let mut schedule = WriteSchedule::default();
        schedule.set_targets(vec![target("/nas")], now);
        let [write] = begin(&mut schedule, now);
        succeed(&mut schedule, write, now);

        let ended = WriteTarget {
            is_final: true,
            ..target("/nas")
        };
        schedule.set_targets(vec![ended.clone()], now);
        let [write] = begin(&mut schedule, now);
        schedule.finish(write, Err(failure()), now);

        schedule.set_targets(vec![ended.clone()], now);
        schedule.note_change(now);
        assert!(schedule.begin_due(now).is_empty());
        let [retry] = begin(&mut schedule, now + FIRST_RETRY_DELAY);
        assert_eq!(retry.target, ended);
    }

    #[test]
    fn request_gets_the_result_of_a_write_that_began_after_it() {
        let now = Instant::now();
        let mut schedule = WriteSchedule::default();
        schedule.set_targets(vec![target("/nas")], now);
        let [earlier] = begin(&mut schedule, now);

        let (waiter, mut result) = oneshot::channel();
        schedule.request(&target("/nas").config, waiter, now);
        succeed(&mut schedule, earlier, now);
        assert!(result.try_recv().is_err());

        let [requested] = begin(&mut schedule, now);
        assert_eq!(requested.written, None);
        schedule.finish(requested, Err(failure()), now);
        assert_eq!(result.try_recv(), Ok(Err(failure())));
    }
}
