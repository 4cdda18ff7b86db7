//! Shuts down all guests because the host is going down or the user's session is ending.
//!
//! This works without the instance database: every process that holds an instance lock is asked to shut down.
//! The desired state is unchanged, so the next agent restarts the instances that were running.

use std::collections::BTreeMap;
use std::time::Duration;

use api::client::Retry;
use api::{StopInstance, StopMode};
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use crate::compute::reconciler::{self, StopOutcome};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::hypervisor::{Guest, HypervisorError, Hypervisors};
use crate::sys::fs::FileError;

/// Retry interval for attaching to a guest. An exiting process can hold its lock for a moment after it has
/// stopped responding.
const ATTACH_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Shuts down all running guests concurrently, and powers off those that miss the deadline. Returns whether
/// all of them shut down gracefully.
///
/// The caller must hold the agent's lock, and the agent's tasks must have stopped, so that nothing else
/// manages the guests.
pub async fn shut_down_guests(
    hypervisors: &Hypervisors,
    files: &InstanceFiles,
    names: &BTreeMap<Uuid, String>,
    deadline: Duration,
) -> Result<bool, FileError> {
    shut_down_guests_in_order(hypervisors, files, names, &BTreeMap::new(), deadline).await
}

/// Like [`shut_down_guests`], but in reverse boot order: a guest is asked once those with a lower autostart priority
/// have shut down, so that a database outlives its clients.
pub async fn shut_down_guests_in_order(
    hypervisors: &Hypervisors,
    files: &InstanceFiles,
    names: &BTreeMap<Uuid, String>,
    priorities: &BTreeMap<Uuid, u32>,
    deadline: Duration,
) -> Result<bool, FileError> {
    let running = files.running_instances()?;
    let priority_of = |id: Uuid| priorities.get(&id).copied().unwrap_or_default();
    let order = ShutdownOrder::new(running.iter().copied().map(priority_of), deadline);
    tracing::info!(guests = running.len(), ?deadline, "shutting down guests");
    let shutdowns = running.into_iter().map(async |id| {
        let name = names.get(&id).map(String::as_str);
        let outcome = order.run(priority_of(id), move |remaining| shut_down(hypervisors, id, remaining));
        let leave_word = |cut_after_ms| {
            if let Err(error) = reconciler::write_power_cut_marker(&files.state_dir(id), cut_after_ms) {
                tracing::warn!(instance = %id, %error, "cannot record how the guest has stopped");
            }
        };
        match outcome.await {
            Ok(StopOutcome::Graceful) => {
                tracing::info!(instance = %id, name, "the guest has shut down");
                leave_word(None);
            }
            Ok(StopOutcome::PowerCut) => {
                tracing::warn!(instance = %id, name, ?deadline, "the guest did not shut down in time and was powered off");
                leave_word(Some(u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX)));
                return false;
            }
            Err(error) => {
                tracing::error!(instance = %id, name, error = &error as &dyn std::error::Error, "cannot shut down the guest");
                return false;
            }
        }
        // The user did not stop this instance. Remove the hypervisor's record of the power-off, which would
        // prevent the next start.
        if let Err(error) = files.remove_runtime(id) {
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot remove the instance's runtime directory");
        }
        true
    });
    Ok(join_all(shutdowns).await.into_iter().all(|graceful| graceful))
}

/// Makes each guest wait for those with a lower priority. All waits end within the first half of the deadline, so
/// that a guest that hangs cannot cost the more important ones their time.
struct ShutdownOrder {
    started: Instant,
    deadline: Duration,
    /// The number of guests that are still up, by priority.
    pending: watch::Sender<BTreeMap<u32, usize>>,
}

impl ShutdownOrder {
    fn new(priorities: impl Iterator<Item = u32>, deadline: Duration) -> Self {
        let mut pending = BTreeMap::new();
        for priority in priorities {
            *pending.entry(priority).or_default() += 1;
        }
        Self {
            started: Instant::now(),
            deadline,
            pending: watch::Sender::new(pending),
        }
    }

    /// Waits for a guest's turn, then runs `shut_down` with the time that is left.
    async fn run<F: Future>(&self, priority: u32, shut_down: impl FnOnce(Duration) -> F) -> F::Output {
        let latest_turn = {
            let pending = self.pending.borrow();
            let count = |levels: usize| u32::try_from(levels).unwrap_or(u32::MAX);
            let share = self.deadline / 2 / count(pending.len().saturating_sub(1).max(1));
            self.started + share * count(pending.range(..priority).count())
        };
        let mut pending = self.pending.subscribe();
        let earlier_are_down = async {
            let _ = pending
                .wait_for(|pending| pending.range(..priority).all(|(_, up)| *up == 0))
                .await;
        };
        let _ = tokio::time::timeout_at(latest_turn, earlier_are_down).await;
        let outcome = shut_down(self.deadline.saturating_sub(self.started.elapsed())).await;
        self.pending.send_modify(|pending| {
            pending.entry(priority).and_modify(|up| *up -= 1);
        });
        outcome
    }
}

async fn shut_down(
    hypervisors: &Hypervisors,
    id: Uuid,
    deadline: Duration,
) -> Result<StopOutcome, HypervisorError> {
    let started = Instant::now();
    let Some(mut guest) = find_guest(hypervisors, id, started + deadline).await? else {
        return Ok(StopOutcome::Graceful);
    };
    let remaining = deadline.saturating_sub(started.elapsed());
    let options = StopInstance {
        mode: StopMode::Graceful,
        deadline_ms: u32::try_from(remaining.as_millis()).unwrap_or(u32::MAX),
    };
    Ok(reconciler::stop_guest(guest.as_mut(), options).await)
}

async fn find_guest(
    hypervisors: &Hypervisors,
    id: Uuid,
    until: Instant,
) -> Result<Option<Box<dyn Guest>>, HypervisorError> {
    Retry::until(until, ATTACH_RETRY_INTERVAL)
        .run(|| hypervisors.find(id), |_| true)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds that each guest has left at its turn, given its priority and how long it takes.
    async fn seconds_left(guests: &[(u32, u64)]) -> Vec<u64> {
        let order = ShutdownOrder::new(guests.iter().map(|guest| guest.0), Duration::from_secs(180));
        let shutdowns = guests.iter().map(|&(priority, takes_s)| {
            order.run(priority, move |remaining| async move {
                tokio::time::sleep(Duration::from_secs(takes_s)).await;
                remaining.as_secs()
            })
        });
        join_all(shutdowns).await
    }

    #[tokio::test(start_paused = true)]
    async fn higher_priority_waits_for_lower_but_keeps_half_of_the_deadline() {
        assert_eq!(
            seconds_left(&[(20, 5), (0, 10), (0, 3), (10, 7)]).await,
            [163, 180, 180, 170]
        );
        assert_eq!(seconds_left(&[(20, 5), (0, 180), (10, 7)]).await, [90, 180, 135]);
    }
}
