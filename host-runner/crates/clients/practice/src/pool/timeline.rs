//! The bounded event log and the bounded series of chart samples.

use super::clock::MINUTE_S;
use crate::limits::{EVENTS_MAX, SAMPLES_MAX};
use crate::snapshot::Sample;
use crate::{Event, Seconds};

#[derive(Debug, Clone, Default)]
pub(super) struct EventLog {
    /// Holds up to twice the retained number, so that old events are dropped in batches.
    events: Vec<Event>,
    count: u32,
}

impl EventLog {
    pub fn push(&mut self, event: Event) {
        if self.events.len() == 2 * EVENTS_MAX {
            self.events.drain(..EVENTS_MAX);
        }
        self.events.push(event);
        self.count = self.count.saturating_add(1);
    }

    pub fn retained(&self) -> &[Event] {
        &self.events[self.events.len().saturating_sub(EVENTS_MAX)..]
    }

    pub fn count(&self) -> u32 {
        self.count
    }
}

#[derive(Debug, Clone)]
pub(super) struct SampleSeries {
    samples: Vec<Sample>,
    interval_s: Seconds,
}

impl Default for SampleSeries {
    fn default() -> Self {
        Self {
            samples: Vec::new(),
            interval_s: MINUTE_S,
        }
    }
}

impl SampleSeries {
    pub fn is_due(&self, now_s: Seconds) -> bool {
        now_s.is_multiple_of(self.interval_s)
    }

    pub fn push(&mut self, sample: Sample) {
        self.samples.push(sample);
        if self.samples.len() > SAMPLES_MAX {
            self.interval_s *= 2;
            self.samples
                .retain(|sample| sample.at_s.is_multiple_of(self.interval_s));
        }
    }

    pub fn retained(&self) -> &[Sample] {
        &self.samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EventKind;

    #[test]
    fn log_retains_newest_events_and_counts_all() {
        let mut log = EventLog::default();
        for at_s in 0..12_345 {
            let kind = EventKind::NetworkChanged { hosts: Vec::new() };
            log.push(Event { at_s, kind });
        }
        assert_eq!(log.count(), 12_345);
        assert!(log.retained().iter().map(|event| event.at_s).eq(7_345..12_345));
    }
}
