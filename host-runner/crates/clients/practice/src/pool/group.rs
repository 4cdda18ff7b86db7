//! Groups of instances that share traffic.

use std::collections::VecDeque;

use super::PracticePool;
use super::meters::{Gauge, Stopwatch};
use crate::limits::GROUPS_MAX;
use crate::setup::TrafficStep;
use crate::validation::check_count;
use crate::{ActionError, Seconds};

#[derive(Debug, Clone, Default)]
pub(super) struct Group {
    pub name: String,
    /// Hardware threads that its traffic needs.
    pub demand: Gauge,
    pub future_steps: VecDeque<TrafficStep>,
    /// Hardware threads of traffic that it does not serve.
    pub dropped: Gauge,
    pub shortfall: Stopwatch,
    pub latency_ms: Option<f64>,
    pub powered_on: Gauge,
}

impl Group {
    pub fn served_threads(&self) -> f64 {
        self.demand.value() - self.dropped.value()
    }

    pub fn next_step_s(&self) -> Option<Seconds> {
        self.future_steps.front().map(|step| step.from_s)
    }
}

impl PracticePool {
    /// Returns the position of a group, which is added if it is new.
    pub(super) fn ensure_group(&mut self, name: &str) -> Result<usize, ActionError> {
        if let Some(position) = self.groups.iter().position(|group| group.name == name) {
            return Ok(position);
        }
        check_count("groups", self.groups.len() + 1, GROUPS_MAX)?;
        self.groups.push(Group {
            name: name.to_owned(),
            ..Group::default()
        });
        Ok(self.groups.len() - 1)
    }

    /// Replaces a group's future traffic.
    pub(super) fn set_traffic(&mut self, name: &str, steps: &[TrafficStep]) -> Result<(), ActionError> {
        let group = self.ensure_group(name)?;
        self.groups[group].future_steps = steps.iter().copied().collect();
        self.update_traffic();
        Ok(())
    }

    pub(super) fn update_traffic(&mut self) {
        let now_s = self.now_s;
        for (position, group) in self.groups.iter_mut().enumerate() {
            while let Some(step) = group.future_steps.front().filter(|step| step.from_s <= now_s) {
                group.demand.set(step.threads, now_s);
                group.future_steps.pop_front();
                self.is_usage_stale = true;
                for service in self
                    .services
                    .iter_mut()
                    .filter(|service| service.group == position)
                {
                    service.is_settled = false;
                }
            }
        }
    }
}
