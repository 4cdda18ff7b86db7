//! Recordings of runs, which can be saved, replayed and rewound.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use ts_rs::TS;

use crate::limits::{ACTIONS_MAX, TIME_MAX_S};
use crate::pool::PracticePool;
use crate::validation::check_count;
use crate::{Action, ActionError, PoolSetup, Seconds, TimedAction};

/// Value of [`Recording::format`].
pub const RECORDING_FORMAT: &str = "millpond-practice/1";

const FIRST_CHECKPOINT_INTERVAL_S: Seconds = 2 * 3_600;
/// A checkpoint takes up to 3 MiB, mostly load history. Beyond this number, the interval doubles.
const CHECKPOINTS_MAX: usize = 16;

/// Everything that is needed to reproduce a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct Recording {
    /// Identifies the file as a recording, and its version.
    pub format: String,
    /// The pool at the start.
    pub setup: PoolSetup,
    /// The user's actions, in time order.
    pub actions: Vec<TimedAction>,
    /// The time that the run has reached.
    pub until_s: Seconds,
}

/// Why a recording cannot be replayed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS, thiserror::Error)]
#[serde(tag = "code", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RecordingError {
    #[error("unsupported format {format:?}, expected {RECORDING_FORMAT:?}")]
    UnsupportedFormat { format: String },
    #[error("invalid setup: {error}")]
    InvalidSetup { error: ActionError },
    #[error("the time {at_s} s is before an earlier entry, or after the limit of {TIME_MAX_S} s")]
    InvalidTime { at_s: Seconds },
    #[error("the action at {at_s} s is refused: {error}")]
    Refused { at_s: Seconds, error: ActionError },
}

/// A pool together with the recording that produced it.
#[derive(Debug, Clone)]
pub struct Run {
    pool: PracticePool,
    recording: Recording,
    /// Earlier states, oldest first, each without the actions at its own time. The first is the start.
    checkpoints: Vec<Arc<PracticePool>>,
    checkpoint_interval_s: Seconds,
}

impl Run {
    /// Starts a run.
    ///
    /// # Errors
    /// Fails if the setup is invalid.
    pub fn new(setup: PoolSetup) -> Result<Self, ActionError> {
        let pool = PracticePool::new(&setup)?;
        Ok(Self {
            recording: Recording {
                format: RECORDING_FORMAT.to_owned(),
                setup,
                actions: Vec::new(),
                until_s: pool.now_s(),
            },
            checkpoints: vec![Arc::new(pool.clone())],
            checkpoint_interval_s: FIRST_CHECKPOINT_INTERVAL_S,
            pool,
        })
    }

    /// Reproduces a recorded run.
    ///
    /// # Errors
    /// Fails if no run of this version can have produced the recording.
    pub fn replay(recording: &Recording) -> Result<Self, RecordingError> {
        if recording.format != RECORDING_FORMAT {
            let format = recording.format.clone();
            return Err(RecordingError::UnsupportedFormat { format });
        }
        let mut run =
            Self::new(recording.setup.clone()).map_err(|error| RecordingError::InvalidSetup { error })?;
        for TimedAction { at_s, action } in &recording.actions {
            run.advance_exactly_to(*at_s)?;
            let refused = |error| RecordingError::Refused { at_s: *at_s, error };
            run.apply(action).map_err(refused)?;
        }
        run.advance_exactly_to(recording.until_s)?;
        Ok(run)
    }

    /// Returns the pool in its current state.
    pub fn pool(&self) -> &PracticePool {
        &self.pool
    }

    /// Returns the recording up to the current time.
    pub fn recording(&self) -> &Recording {
        &self.recording
    }

    /// Applies and records an action at the current time.
    ///
    /// # Errors
    /// Fails if the pool refuses the action or the recording is full. Nothing changes then.
    pub fn apply(&mut self, action: &Action) -> Result<(), ActionError> {
        check_count("actions", self.recording.actions.len() + 1, ACTIONS_MAX)?;
        self.pool.apply(action)?;
        self.recording.actions.push(TimedAction {
            at_s: self.pool.now_s(),
            action: action.clone(),
        });
        Ok(())
    }

    /// Advances the clock, as [`PracticePool::advance_to`] does.
    pub fn advance_to(&mut self, until_s: Seconds) {
        let until_s = until_s.min(TIME_MAX_S);
        while self.next_checkpoint_s() <= until_s {
            self.pool.advance_to(self.next_checkpoint_s());
            self.add_checkpoint();
        }
        self.pool.advance_to(until_s);
        self.recording.until_s = self.pool.now_s();
    }

    /// Returns to an earlier time and drops the actions after it. A later time is ignored.
    pub fn rewind_to(&mut self, at_s: Seconds) {
        let at_s = at_s.max(self.recording.setup.start_s);
        if at_s < self.pool.now_s() {
            self.recording.actions.retain(|action| action.at_s <= at_s);
            self.restore(at_s);
        }
    }

    /// Drops the last action and returns to its time. Returns whether there was one.
    pub fn undo(&mut self) -> bool {
        let Some(undone) = self.recording.actions.pop() else {
            return false;
        };
        self.restore(undone.at_s);
        true
    }

    fn advance_exactly_to(&mut self, at_s: Seconds) -> Result<(), RecordingError> {
        if !(self.pool.now_s()..=TIME_MAX_S).contains(&at_s) {
            return Err(RecordingError::InvalidTime { at_s });
        }
        self.advance_to(at_s);
        Ok(())
    }

    fn next_checkpoint_s(&self) -> Seconds {
        (self.pool.now_s() + 1).next_multiple_of(self.checkpoint_interval_s)
    }

    fn add_checkpoint(&mut self) {
        self.checkpoints.push(Arc::new(self.pool.clone()));
        if self.checkpoints.len() > CHECKPOINTS_MAX {
            self.checkpoints = self.checkpoints.drain(..).step_by(2).collect();
            self.checkpoint_interval_s *= 2;
        }
    }

    /// Replays the recorded actions from the last checkpoint until `at_s`.
    fn restore(&mut self, at_s: Seconds) {
        self.checkpoints.retain(|checkpoint| checkpoint.now_s() <= at_s);
        let Some(checkpoint) = self.checkpoints.last() else {
            return;
        };
        self.pool = PracticePool::clone(checkpoint);
        let from_s = self.pool.now_s();
        for recorded in self
            .recording
            .actions
            .iter()
            .filter(|action| action.at_s >= from_s)
        {
            self.pool.advance_to(recorded.at_s);
            let result = self.pool.apply(&recorded.action);
            debug_assert_eq!(result, Ok(()), "the same state accepted the action before");
        }
        self.pool.advance_to(at_s);
        self.recording.until_s = at_s;
    }
}
