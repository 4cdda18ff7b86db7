//! Turns the `##` sections of a lesson or of its translation into steps, hints and notes.

use super::hint;
use super::markdown::{Document, Located, Section};
use super::mistake::{Mistake, MistakeKind, Mistakes, NameKind};
use super::model::{Step, StepKind};
use super::names::{self, unknown};
use super::text::Block;
use crate::PoolSetup;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SectionKind {
    Step(StepKind),
    Hints,
    TeacherNotes,
}

/// The words that a heading can start with. The first is the one that messages suggest.
const HEADINGS: [(SectionKind, &[&str]); 5] = [
    (SectionKind::Step(StepKind::Predict), &["predict", "预测"]),
    (SectionKind::Step(StepKind::Try), &["try", "动手", "尝试"]),
    (
        SectionKind::Step(StepKind::Explain),
        &["explain", "explanation", "解释"],
    ),
    (SectionKind::Hints, &["hints", "hint", "提示"]),
    (SectionKind::TeacherNotes, &["teacher's notes", "teacher", "教师"]),
];

/// What a translation must have in common with a section.
pub(super) struct Outline {
    pub(super) line: u32,
    pub(super) kind: SectionKind,
    /// Whether each choice is correct.
    pub(super) choices: Vec<bool>,
    /// The sorted placeholders of each hint.
    pub(super) hints: Vec<Located<Vec<String>>>,
}

/// The text of a lesson.
#[derive(Default)]
pub(super) struct Content {
    pub(super) introduction: Vec<Block>,
    pub(super) steps: Vec<Step>,
    pub(super) hints: Vec<Vec<Block>>,
    pub(super) teacher_notes: Vec<Block>,
    pub(super) outline: Vec<Outline>,
}

pub(super) fn kind_of(section: &Section) -> Result<SectionKind, Mistake> {
    let title = names::normalize(&section.title);
    let title = title.trim_start_matches(|c: char| !c.is_alphabetic());
    let found = HEADINGS
        .iter()
        .find(|(_, words)| words.iter().any(|word| title.starts_with(word)));
    let suggestions = HEADINGS.iter().filter_map(|(_, words)| words.first());
    found
        .map(|(kind, _)| *kind)
        .ok_or_else(|| unknown(NameKind::Section, title, suggestions).at(section.line))
}

impl Content {
    /// Reads the sections, each of the kind that `kind_of` gives for its index. Placeholders are checked against
    /// `setup` if it is known.
    pub(super) fn read(
        document: Document,
        kind_of: impl Fn(usize, &Section) -> Result<SectionKind, Mistake>,
        setup: Option<&PoolSetup>,
        mistakes: &mut Mistakes,
    ) -> Option<Self> {
        let mut content = Self {
            introduction: document.introduction,
            ..Self::default()
        };
        for (index, section) in document.sections.iter().enumerate() {
            mistakes.record(kind_of(index, section).and_then(|kind| content.add(section, kind, setup)));
        }
        (content.outline.len() == document.sections.len()).then_some(content)
    }

    fn add(
        &mut self,
        section: &Section,
        kind: SectionKind,
        setup: Option<&PoolSetup>,
    ) -> Result<(), Mistake> {
        let mut outline = Outline {
            line: section.line,
            kind,
            choices: Vec::new(),
            hints: Vec::new(),
        };
        match kind {
            SectionKind::Step(kind) => {
                let step = read_step(section, kind)?;
                outline.choices = step.choices.iter().map(|choice| choice.correct).collect();
                self.steps.push(step);
            }
            SectionKind::Hints => {
                for Located {
                    line,
                    value: mut blocks,
                } in section.list_items()?
                {
                    let value = hint::mark_placeholders(&mut blocks);
                    if let Some(setup) = setup {
                        value
                            .iter()
                            .try_for_each(|name| hint::validate_placeholder(name, setup))
                            .map_err(|kind| kind.at(line))?;
                    }
                    outline.hints.push(Located { line, value });
                    self.hints.push(blocks);
                }
            }
            SectionKind::TeacherNotes => self.teacher_notes.extend(section.blocks()?),
        }
        self.outline.push(outline);
        Ok(())
    }

    /// Requires exactly one step in which the student works on the pool.
    pub(super) fn validate(&self) -> Result<(), Mistake> {
        let mut tries = self
            .outline
            .iter()
            .filter(|section| section.kind == SectionKind::Step(StepKind::Try));
        match (tries.next(), tries.next()) {
            (Some(_), None) => Ok(()),
            (_, second) => {
                Err(MistakeKind::TrySteps
                    .at(second.or(self.outline.last()).map_or(1, |section| section.line)))
            }
        }
    }
}

fn read_step(section: &Section, kind: StepKind) -> Result<Step, Mistake> {
    let (body, choices) = match kind {
        StepKind::Predict => section.question()?,
        StepKind::Try | StepKind::Explain => (section.blocks()?, Vec::new()),
    };
    let correct = choices.iter().filter(|choice| choice.correct).count();
    if kind == StepKind::Predict && (choices.len() < 2 || correct != 1) {
        return Err(MistakeKind::Choices.at(section.line));
    }
    let title = section.title.clone();
    Ok(Step {
        kind,
        title,
        body,
        choices,
    })
}
