//! Lessons: Markdown files that describe a pool, goals that the simulator measures on it, and the text that
//! teaches with them. `host-runner lesson check --help` describes the format.

mod check;
mod controls;
mod evaluate;
mod file;
mod goal;
mod hint;
mod identifier;
mod markdown;
mod measure;
mod mistake;
mod model;
mod names;
mod parse;
mod pool_setup;
mod script;
mod sections;
mod text;
mod translation;
mod values;
mod yaml;

pub use check::{CheckReport, Replay, check};
pub use evaluate::LessonError;
pub use file::FILE_KIB_MAX;
pub use goal::{Evaluation, Goal, GoalResult, GoalStatus, Outcome};
pub use mistake::{LessonFile, Mistake, MistakeKind, NameKind, TranslatedPart};
pub use model::{Choice, FileContent, Lesson, LessonSource, ScriptLine, Step, StepKind};
pub use parse::ParsedLesson;
pub use text::{Block, Hint, Inline};
pub use values::Unit;
