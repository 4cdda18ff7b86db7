//! Mistakes in a lesson's files.

use serde::Serialize;
use ts_rs::TS;

use crate::ActionError;

/// One of a lesson's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum LessonFile {
    /// The lesson itself.
    Lesson,
    /// Its translation.
    Translation,
}

/// A mistake and its place.
#[derive(Debug, Clone, PartialEq, Serialize, TS, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct Mistake {
    /// The file that has the mistake.
    pub file: LessonFile,
    /// Line number, starting at 1.
    pub line: u32,
    /// What is wrong.
    pub kind: MistakeKind,
    /// `kind` in English.
    pub message: String,
}

/// What is wrong with a lesson.
#[derive(Debug, Clone, PartialEq, Serialize, TS, thiserror::Error)]
#[serde(tag = "code", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum MistakeKind {
    #[error("the file is larger than {max_kib} KiB")]
    TooLarge { max_kib: usize },
    #[error(
        "the file is neither UTF-8 nor UTF-16 with a byte order mark, or has a control character; save it as plain \
         UTF-8 text"
    )]
    NotText,
    #[error("a lesson starts with its settings between two lines of ---")]
    NoFrontMatter,
    #[error("invalid YAML: {problem}")]
    Yaml { problem: String },
    #[error("YAML aliases are not supported; write the value out, or put text that starts with * in quotes")]
    Alias,
    #[error("more than {max} levels of nesting")]
    TooDeep { max: usize },
    #[error("more than {max} entries")]
    TooMany { max: usize },
    #[error("`{name}` is already defined on line {first_line}")]
    Duplicate { name: String, first_line: u32 },
    #[error("`{key}` is missing")]
    MissingKey { key: String },
    #[error("unknown {what} `{name}`{}", suggest(.nearest.as_deref(), .known))]
    Unknown {
        what: NameKind,
        name: String,
        nearest: Option<String>,
        known: Vec<String>,
    },
    #[error("cannot read `{found}`; write it like `{example}`")]
    InvalidValue { found: String, example: String },
    #[error("{time} is outside the lesson's time, or earlier than the command before it")]
    TimeOutOfOrder { time: String },
    #[error("HTML and images are not supported; remove them, or put them between backticks")]
    UnsupportedMarkup,
    #[error("a lesson needs exactly one `## Try` step")]
    TrySteps,
    #[error("a prediction needs two or more choices (`- [ ]`), exactly one of them marked correct (`- [x]`)")]
    Choices,
    #[error("choices (`- [ ]`) belong in one list, at the end of a `## Predict` step")]
    MisplacedChoice,
    #[error("this choice needs an explanation: an indented line that starts with > below it")]
    NoExplanation,
    #[error("hints are the items of one list below `## Hints`")]
    HintsNotList,
    #[error("this file is a translation of the lesson `{id}`; open it together with that lesson")]
    IsTranslation { id: String },
    #[error("the translation differs from line {lesson_line} of the lesson in its {part}")]
    TranslationDiffers { part: TranslatedPart, lesson_line: u32 },
    #[error("the pool refuses this: {error}")]
    Refused { error: ActionError },
    #[error("students cannot do this; add it to `allow`")]
    NotAllowed,
    #[error("expected `{expected}`, but the simulator measures {measured}")]
    Unexpected { expected: String, measured: String },
    #[error("the solution misses this goal: the simulator measures {measured}")]
    SolutionFails { measured: String },
    #[error("the wrong answer meets every goal")]
    WrongPasses,
    #[error("doing nothing meets every goal")]
    IdlePasses,
}

impl MistakeKind {
    pub(super) fn invalid(found: &str, example: &str) -> Self {
        Self::InvalidValue {
            found: found.to_owned(),
            example: example.to_owned(),
        }
    }

    /// Places the mistake on a line of the lesson.
    pub(super) fn at(self, line: u32) -> Mistake {
        Mistake {
            file: LessonFile::Lesson,
            line,
            message: self.to_string(),
            kind: self,
        }
    }
}

/// Collects the mistakes of independent parts of one file.
#[derive(Default)]
pub(super) struct Mistakes(Vec<Mistake>);

impl Mistakes {
    pub(super) fn push(&mut self, mistake: Mistake) {
        self.0.push(mistake);
    }

    /// Returns the value, or keeps the mistake.
    pub(super) fn record<T>(&mut self, result: Result<T, Mistake>) -> Option<T> {
        result.map_err(|mistake| self.push(mistake)).ok()
    }

    pub(super) fn into_sorted(mut self) -> Vec<Mistake> {
        self.0.sort_by_key(|mistake| mistake.line);
        self.0
    }
}

/// What an unknown name should have named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, TS, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NameKind {
    #[error("key")]
    Key,
    #[error("section")]
    Section,
    #[error("command")]
    Command,
    #[error("control")]
    Control,
    #[error("measure")]
    Measure,
    #[error("placeholder")]
    Placeholder,
    #[error("host")]
    Host,
    #[error("template")]
    Template,
    #[error("instance")]
    Instance,
    #[error("group")]
    Group,
    #[error("service")]
    Service,
}

/// The part in which a translation differs from its lesson.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, TS, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum TranslatedPart {
    #[error("lesson ID")]
    Id,
    #[error("number of goals")]
    Goals,
    #[error("sections")]
    Sections,
    #[error("choices")]
    Choices,
    #[error("number of hints")]
    Hints,
    #[error("placeholders")]
    Placeholders,
}

fn suggest(nearest: Option<&str>, known: &[String]) -> String {
    match nearest {
        Some(nearest) => format!("; did you mean `{nearest}`?"),
        None if known.is_empty() => String::new(),
        None => format!("; use one of: {}", known.join(", ")),
    }
}
