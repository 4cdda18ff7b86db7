//! A lesson's goals, and how far a run has met them.

use serde::Serialize;
use ts_rs::TS;

use super::measure::Measure;
use super::values::Unit;
use crate::TimedAction;

/// A range that a measure must be in. At least one bound is set.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
#[ts(rename = "LessonGoal")]
pub struct Goal {
    /// What is measured, in the lesson's words.
    pub label: String,
    /// Unit of the bounds and of the measured value.
    pub unit: Unit,
    /// Inclusive lower bound.
    pub at_least: Option<f64>,
    /// Inclusive upper bound.
    pub at_most: Option<f64>,
    #[serde(skip)]
    pub(super) measure: Measure,
    #[serde(skip)]
    pub(super) line: u32,
}

/// Whether a goal is met.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum GoalStatus {
    /// The value is in range.
    Met,
    /// The value is out of range.
    NotMet,
    /// The lesson has not reached its end time, or the pool has not settled.
    Undecided,
}

/// The measurement of one goal.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, TS)]
pub struct GoalResult {
    /// The measured value; absent if there is nothing to measure, such as latency without traffic.
    pub value: Option<f64>,
    /// Whether the goal is met.
    pub status: GoalStatus,
}

/// The result of a try.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, TS)]
#[serde(rename_all = "snake_case")]
#[ts(rename = "LessonOutcome")]
pub enum Outcome {
    /// The goals may still be met.
    InProgress,
    /// All goals are met.
    Passed,
    /// A goal can no longer be met without rewinding.
    Failed,
}

/// The measurement of all goals.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
pub struct Evaluation {
    /// One result for each of the lesson's goals, in the same order.
    pub goals: Vec<GoalResult>,
    /// The overall result.
    pub outcome: Outcome,
    /// The first action that the lesson does not allow, which fails the try.
    pub forbidden: Option<TimedAction>,
}
