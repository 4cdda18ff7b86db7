//! Measures a lesson's goals on a run.

use serde::Serialize;
use ts_rs::TS;

use super::goal::{Evaluation, Goal, GoalResult, GoalStatus, Outcome};
use super::mistake::Mistake;
use super::model::Lesson;
use crate::Snapshot;
use crate::recording::{Recording, RecordingError, Run};
use crate::snapshot::{PowerState, RunState};

/// Absorbs the rounding of sums, which would otherwise decide a goal that is met exactly.
const TOLERANCE: f64 = 1e-6;

/// Why a run cannot be judged by a lesson.
#[derive(Debug, Clone, PartialEq, Serialize, TS, thiserror::Error)]
#[serde(tag = "code", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum LessonError {
    #[error("the lesson has mistakes")]
    Invalid { mistakes: Vec<Mistake> },
    #[error("the run did not start from this lesson's pool")]
    DifferentSetup,
    #[error("the recording cannot be replayed: {error}")]
    Unplayable { error: RecordingError },
}

impl From<Vec<Mistake>> for LessonError {
    fn from(mistakes: Vec<Mistake>) -> Self {
        Self::Invalid { mistakes }
    }
}

impl Lesson {
    /// Replays a student's recording and measures the goals on it.
    pub fn verify(&self, recording: &Recording) -> Result<Evaluation, LessonError> {
        if recording.setup != self.setup {
            return Err(LessonError::DifferentSetup);
        }
        let run = Run::replay(recording).map_err(|error| LessonError::Unplayable { error })?;
        Ok(self.evaluate(&run))
    }

    /// Measures the goals on a run that started from the lesson's setup.
    pub fn evaluate(&self, run: &Run) -> Evaluation {
        if let Some(end_s) = self.end_s.filter(|end_s| run.pool().now_s() > *end_s) {
            let mut at_end = run.clone();
            at_end.rewind_to(end_s);
            return self.evaluate(&at_end);
        }
        let snapshot = run.pool().snapshot();
        let has_ended = self.end_s == Some(snapshot.now_s);
        let is_decided = has_ended || (self.end_s.is_none() && self.has_settled(&snapshot));
        let mut is_lost = false;
        let judge = |goal: &Goal| {
            let value = goal.measure.value(run.pool(), &snapshot);
            let is_exceeded = goal.measure.is_cumulative() && value.is_some_and(|value| goal.is_above(value));
            is_lost |= is_exceeded;
            let status = match value {
                _ if !is_decided && !is_exceeded => GoalStatus::Undecided,
                Some(value) if !goal.is_below(value) && !goal.is_above(value) => GoalStatus::Met,
                _ => GoalStatus::NotMet,
            };
            GoalResult { value, status }
        };
        let goals: Vec<_> = self.goals.iter().map(judge).collect();
        let forbidden = run
            .recording()
            .actions
            .iter()
            .find(|timed| !self.allows(&timed.action))
            .cloned();
        let outcome = if forbidden.is_none() && goals.iter().all(|goal| goal.status == GoalStatus::Met) {
            Outcome::Passed
        } else if forbidden.is_some() || is_lost || has_ended {
            Outcome::Failed
        } else {
            Outcome::InProgress
        };
        Evaluation {
            goals,
            outcome,
            forbidden,
        }
    }

    /// Returns whether the schedule is over, and nothing boots or migrates.
    fn has_settled(&self, snapshot: &Snapshot) -> bool {
        let mut instances = snapshot.instances.iter();
        self.setup
            .schedule
            .iter()
            .all(|timed| timed.at_s <= snapshot.now_s)
            && instances.all(|instance| instance.state != RunState::Booting && instance.migration.is_none())
            && snapshot
                .hosts
                .iter()
                .all(|host| host.power != PowerState::Booting)
    }
}

impl Goal {
    fn is_below(&self, value: f64) -> bool {
        self.at_least.is_some_and(|bound| value < bound - TOLERANCE)
    }

    fn is_above(&self, value: f64) -> bool {
        self.at_most.is_some_and(|bound| value > bound + TOLERANCE)
    }
}
