//! What the page reads after each step of the clock: the pool's state, and only the new part of its history.

use serde::{Deserialize, Serialize};
use ts_rs::TS;

use crate::pool::PracticePool;
use crate::snapshot::Sample;
use crate::{Event, Seconds, Snapshot};

/// The samples that the page already has.
#[derive(Debug, Clone, Copy, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct SamplesSeen {
    /// Their number.
    pub count: usize,
    /// Time of the last one. It differs from the pool's once the pool has thinned its samples.
    pub last_at_s: Seconds,
}

/// The pool's state, and the history that the page lacks.
#[derive(Debug, Clone, Serialize, TS)]
pub struct Observation {
    /// The current state.
    pub snapshot: Snapshot,
    /// The events after those seen.
    pub events: Vec<Event>,
    /// Number of events since the start.
    pub event_count: u32,
    /// Number of the page's samples that are still valid.
    pub samples_kept: usize,
    /// The samples after those kept.
    pub samples: Vec<Sample>,
}

impl Observation {
    pub(crate) fn new(pool: &PracticePool, events_seen: u32, samples_seen: Option<SamplesSeen>) -> Self {
        let (events, event_count, samples) = (pool.events(), pool.event_count(), pool.samples());
        let unseen = usize::try_from(event_count.saturating_sub(events_seen)).unwrap_or(usize::MAX);
        let first_unseen = events.len().saturating_sub(unseen);
        let is_prefix = |seen: &SamplesSeen| {
            let last = samples.get(..seen.count).and_then(<[Sample]>::last);
            last.is_some_and(|sample| sample.at_s == seen.last_at_s)
        };
        let samples_kept = samples_seen.filter(is_prefix).map_or(0, |seen| seen.count);
        Self {
            snapshot: pool.snapshot(),
            events: events.iter().skip(first_unseen).cloned().collect(),
            event_count,
            samples_kept,
            samples: samples.iter().skip(samples_kept).copied().collect(),
        }
    }
}
