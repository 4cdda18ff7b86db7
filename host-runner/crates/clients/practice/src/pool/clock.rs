//! Advances simulated time from one step to the next.
//!
//! The time of the next step depends only on the state after the previous one, so the result does not depend
//! on how callers divide a span of time.

use std::time::Duration;

use super::PracticePool;
use super::group::Group;
use crate::Seconds;
use crate::limits::TIME_MAX_S;
use crate::snapshot::RunState;
use crate::validation::saturating_u32;

/// Interval at which loads change and are sampled.
pub(super) const MINUTE_S: Seconds = 60;

pub(super) fn whole_seconds(duration: Duration) -> Seconds {
    saturating_u32(duration.as_secs())
}

impl PracticePool {
    /// Advances the clock to `until_s`, or to [`TIME_MAX_S`] if that is earlier. A time in the past is ignored.
    pub fn advance_to(&mut self, until_s: Seconds) {
        let until_s = until_s.min(TIME_MAX_S);
        while self.now_s < until_s {
            let step_s = self.next_step_s();
            self.now_s = step_s.min(until_s);
            if step_s <= until_s {
                self.step();
            }
        }
    }

    /// Returns the next time at which a periodic task runs.
    pub(super) fn next_tick_s(&self, interval_s: Seconds) -> Seconds {
        (self.now_s + 1).next_multiple_of(interval_s)
    }

    fn next_step_s(&self) -> Seconds {
        let hosts = self.hosts.values().map(|host| host.ready_at_s);
        let instances = self.instances.values().flat_map(|instance| {
            [
                instance
                    .ready_at_s
                    .filter(|_| instance.state == RunState::Booting),
                instance.migration.map(|migration| migration.ends_at_s),
                instance.replica.map(|replica| replica.due_at_s),
            ]
        });
        let traffic = self.groups.iter().map(Group::next_step_s);
        let scheduled = self.schedule.front().map(|scheduled| scheduled.at_s);
        let others = [scheduled, self.next_heartbeat_s(), self.next_service_pass_s()];
        let times = hosts.chain(instances).chain(traffic).chain(others).flatten();
        // A replication that is overdue has stalled, and is retried in the steps that happen anyway.
        let future = times.filter(|at_s| *at_s > self.now_s);
        future.fold(self.next_tick_s(MINUTE_S), Seconds::min)
    }

    fn step(&mut self) {
        let is_new_minute = self.now_s.is_multiple_of(MINUTE_S);
        if is_new_minute {
            self.update_loads();
        }
        self.update_traffic();
        self.finish_host_boots();
        self.finish_instance_boots();
        self.finish_migrations();
        self.replicate();
        self.run_ha();
        self.run_services();
        self.run_automation();
        self.continue_plan();
        self.run_schedule();
        self.refresh_usage();
        if self.samples.is_due(self.now_s) {
            self.record_sample();
        }
    }

    pub(super) fn run_schedule(&mut self) {
        while self.schedule.front().is_some_and(|next| next.at_s <= self.now_s) {
            if let Some(scheduled) = self.schedule.pop_front() {
                // The user may have made the action impossible, for example by deleting its instance.
                self.apply(&scheduled.action).ok();
            }
        }
    }
}
