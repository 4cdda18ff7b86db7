//! An instance's events and inherited tasks: how events are derived and how copies merge. Reads no clock and
//! performs no I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use api::{
    InstanceEvent, InstanceEventKind, InstanceHistory, NamedHost, Restoration, RestorationSource, RunState,
    Timestamp,
};
use serde::{Deserialize, Serialize};

use crate::state::db::InstanceRecord;

pub(super) const EVENTS_MAX: usize = 200;
pub(super) const TASKS_MAX: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) version: u32,
    /// Tells the instance from an earlier one with the same ID.
    pub(super) created_at: Option<Timestamp>,
    /// The state that the events have reached. Present from when this host owns the instance until the next owner
    /// has received the history.
    pub(super) recorded: Option<RecordedState>,
    pub(super) history: InstanceHistory,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordedState {
    pub(super) epoch: u32,
    phase: Phase,
    started_at: Option<Timestamp>,
    #[serde(default)]
    restored_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    Up,
    Down,
    Failed,
}

/// The part of an instance's record from which events are derived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InstanceFacts {
    pub(super) created_at: Timestamp,
    pub(super) epoch: u32,
    pub(super) state: RunState,
    pub(super) wanted_running: bool,
    pub(super) started_at: Option<Timestamp>,
    pub(super) failed_over_at: Option<Timestamp>,
    pub(super) restoration: Option<Restoration>,
    pub(super) error: Option<String>,
}

impl InstanceFacts {
    pub(super) fn of(record: &InstanceRecord) -> Self {
        Self {
            created_at: record.created_at,
            epoch: record.intent.epoch,
            state: record.status.state,
            wanted_running: record.intent.wanted_running,
            started_at: record.launch.as_ref().and_then(|launch| launch.started_at),
            failed_over_at: record.intent.recovered.map(|failover| failover.at),
            restoration: record.intent.restored.as_deref().cloned(),
            error: (record.status.failure.as_ref()).map(|failure| failure.message.clone()),
        }
    }
}

impl Journal {
    /// Adds the events that lead to `facts`. `is_new_here` is false for an instance that this host had before it
    /// kept journals.
    pub(super) fn observe(
        &mut self,
        facts: &InstanceFacts,
        is_new_here: bool,
        host: &NamedHost,
        now: Timestamp,
    ) {
        self.created_at = Some(facts.created_at);
        let mut events = Vec::new();
        let mut state = self.recorded.unwrap_or(RecordedState {
            epoch: facts.epoch,
            phase: Phase::Down,
            started_at: None,
            restored_at: None,
        });
        let restoration = (facts.restoration.as_ref()).filter(|new| state.restored_at != Some(new.at));

        if self.recorded.is_none() || state.epoch != facts.epoch {
            (state.epoch, state.phase, state.started_at) = (facts.epoch, Phase::Down, None);
            if restoration.is_some_and(|new| new.source == RestorationSource::Backup) {
                // The restore's own event says how the instance came here.
            } else if let Some(at) = facts.failed_over_at {
                events.push((InstanceEventKind::FailedOver, at));
            } else if facts.epoch == 0 {
                events.push((InstanceEventKind::Created, facts.created_at));
            } else {
                events.extend(is_new_here.then_some((InstanceEventKind::Arrived, now)));
                // A migrated guest is not started anew.
                if facts.wanted_running {
                    state.phase = Phase::Up;
                }
            }
        }

        if let Some(restoration) = restoration {
            events.extend(events_of(restoration));
            // The guest was off meanwhile, even if no pass has seen that.
            (state.phase, state.restored_at) = (Phase::Down, Some(restoration.at));
        }

        match facts.state {
            RunState::Running | RunState::Paused => {
                let has_restarted = state.started_at.is_some() && state.started_at != facts.started_at;
                if state.phase != Phase::Up || has_restarted {
                    events.push((InstanceEventKind::Started, facts.started_at.unwrap_or(now)));
                }
                (state.phase, state.started_at) = (Phase::Up, facts.started_at);
            }
            RunState::Stopped if !facts.wanted_running && state.phase != Phase::Down => {
                events.push((InstanceEventKind::Stopped, now));
                state.phase = Phase::Down;
            }
            RunState::Failed if state.phase != Phase::Failed => {
                events.push((InstanceEventKind::Failed, now));
                state.phase = Phase::Failed;
            }
            _ => {}
        }
        self.recorded = Some(state);
        let of_epoch = (self.history.events.iter()).filter(|event| event.epoch == facts.epoch);
        let last = of_epoch.map(|event| event.sequence).max().unwrap_or(0);
        let events = (1..).zip(events).map(|(offset, (kind, at))| InstanceEvent {
            epoch: facts.epoch,
            sequence: last.saturating_add(offset),
            at,
            kind,
            host: host.clone(),
            error: facts.error.clone().filter(|_| kind == InstanceEventKind::Failed),
            restoration: restoration
                .filter(|_| matches!(kind, InstanceEventKind::RolledBack | InstanceEventKind::Restored))
                .cloned(),
        });
        let added = InstanceHistory {
            events: events.collect(),
            tasks: Vec::new(),
        };
        merge(&mut self.history, added);
    }
}

/// Returns the events that a restoration stands for. Only an instance that is back has a history in which to read of
/// its deletion, so that event is added with the restore.
fn events_of(restoration: &Restoration) -> Vec<(InstanceEventKind, Timestamp)> {
    let Restoration { at, data_at, .. } = *restoration;

    match restoration.source {
        RestorationSource::Snapshot => vec![(InstanceEventKind::RolledBack, at)],
        RestorationSource::RecycleBin => vec![
            (InstanceEventKind::Deleted, data_at),
            (InstanceEventKind::Restored, at),
        ],
        RestorationSource::Backup | RestorationSource::Unknown => vec![(InstanceEventKind::Restored, at)],
    }
}

/// Adds `added` to `history`, and drops the oldest entries beyond the limits.
pub(super) fn merge(history: &mut InstanceHistory, added: InstanceHistory) {
    let InstanceHistory { events, tasks } = history;
    // The sorts are stable, so an added entry replaces an equal one.
    events.splice(..0, added.events);
    events.sort_by_key(|event| Reverse((event.epoch, event.sequence)));
    events.dedup_by_key(|event| (event.epoch, event.sequence));
    events.truncate(EVENTS_MAX);
    tasks.splice(..0, added.tasks);
    tasks.sort_by_key(|entry| Reverse(entry.task.updated_at));
    let mut ids = BTreeSet::new();
    tasks.retain(|entry| ids.insert(entry.task.id));
    tasks.sort_by_key(|entry| Reverse((entry.task.started_at, entry.task.id)));
    tasks.truncate(TASKS_MAX);
}
