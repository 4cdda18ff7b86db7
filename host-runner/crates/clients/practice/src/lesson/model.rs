//! A parsed lesson.

use serde::{Deserialize, Serialize};
use ts_rs::TS;

use super::goal::Goal;
use super::text::{Block, Inline};
use crate::{PoolSetup, Seconds};

/// The content of a file.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, TS)]
#[serde(untagged)]
pub enum FileContent {
    /// Text that is already decoded.
    Text(String),
    /// The file as it was saved.
    Bytes(Vec<u8>),
}

/// The files of a lesson.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct LessonSource {
    /// The lesson.
    pub lesson: FileContent,
    /// A translation, which replaces the lesson's text.
    pub translation: Option<FileContent>,
}

/// A pool, goals to reach on it, and the text that teaches with them.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
pub struct Lesson {
    /// Identifies the lesson in translations and in students' progress.
    pub id: String,
    /// Language of the text, as a BCP 47 tag.
    pub language: String,
    /// Title.
    pub title: String,
    /// What the lesson teaches, in a few words.
    pub concept: Option<String>,
    /// The mistaken belief that the lesson corrects.
    pub misconception: Option<String>,
    /// Expected duration in class.
    pub minutes: Option<u32>,
    /// The pool at the start.
    pub setup: PoolSetup,
    /// When the goals are decided. Without it, they are decided whenever the pool has settled.
    pub end_s: Option<Seconds>,
    /// Times at which the clock pauses so that the student can act, in order.
    pub pauses_s: Vec<Seconds>,
    /// The kinds of action that the student may use.
    #[ts(type = "Array<Action[\"kind\"]>")]
    pub allowed_actions: Vec<&'static str>,
    /// The goals, all of which must be met.
    pub goals: Vec<Goal>,
    /// The text before the first step.
    pub introduction: Vec<Block>,
    /// The steps, of which exactly one is [`StepKind::Try`].
    pub steps: Vec<Step>,
    /// The hints, in the order in which failed tries reveal them.
    pub hints: Vec<Vec<Block>>,
    /// Notes that students do not see.
    pub teacher_notes: Vec<Block>,
    /// Actions that meet the goals.
    pub solution: Vec<ScriptLine>,
    /// Actions that follow from the misconception and miss a goal.
    pub wrong: Vec<ScriptLine>,
    /// The line of each action in the setup's schedule.
    #[serde(skip)]
    pub(super) schedule_lines: Vec<u32>,
}

/// What the student does in a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, TS)]
#[serde(rename_all = "snake_case")]
#[ts(rename = "LessonStepKind")]
pub enum StepKind {
    /// Answers a multiple-choice question.
    Predict,
    /// Works on the pool until the goals are met.
    Try,
    /// Reads why it happened.
    Explain,
}

/// One `##` section of a lesson.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
#[ts(rename = "LessonStep")]
pub struct Step {
    /// What the student does.
    pub kind: StepKind,
    /// The heading.
    pub title: String,
    /// The text.
    pub body: Vec<Block>,
    /// The answers to a prediction, of which exactly one is correct. Other steps have none.
    pub choices: Vec<Choice>,
}

/// One answer to a prediction.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
#[ts(rename = "LessonChoice")]
pub struct Choice {
    /// The answer.
    pub text: Vec<Inline>,
    /// Whether it is the correct one.
    pub correct: bool,
    /// Why it is right or wrong.
    pub explanation: Vec<Block>,
}

/// One command of a solution or a wrong answer.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
pub struct ScriptLine {
    /// Line number in the lesson file.
    pub line: u32,
    /// The command as written.
    pub text: String,
}
