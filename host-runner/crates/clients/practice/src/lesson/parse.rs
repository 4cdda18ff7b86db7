//! Assembles a lesson from its front matter and its sections.

use serde::Serialize;
use ts_rs::TS;

use super::goal::Goal;
use super::identifier::{read_id, read_language};
use super::measure::Measure;
use super::mistake::{Mistake, MistakeKind, Mistakes};
use super::model::{FileContent, Lesson, LessonSource, ScriptLine};
use super::script::{Effect, TimedCommand};
use super::sections::{self, Content, Outline};
use super::values::{CLOCK_EXAMPLE, Unit, format_clock, parse_clock};
use super::yaml::{Fields, Node};
use super::{controls, file, pool_setup, translation};
use crate::limits::TIME_MAX_S;
use crate::pool::PracticePool;
use crate::{PoolSetup, Seconds, TimedAction};

const KEYS: [&str; 21] = [
    "id",
    "language",
    "title",
    "concept",
    "misconception",
    "minutes",
    "seed",
    "start",
    "end",
    "pause",
    "templates",
    "hosts",
    "replicas",
    "services",
    "traffic",
    "automation",
    "schedule",
    "allow",
    "goals",
    "solution",
    "wrong",
];
const GOALS_MAX: usize = 10;

/// A lesson, or the reasons why there is none.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
pub struct ParsedLesson {
    /// The lesson, if there are no mistakes.
    pub lesson: Option<Lesson>,
    /// The mistakes, in the order of their lines.
    pub mistakes: Vec<Mistake>,
}

impl From<Result<Lesson, Vec<Mistake>>> for ParsedLesson {
    fn from(result: Result<Lesson, Vec<Mistake>>) -> Self {
        match result {
            Ok(lesson) => Self {
                lesson: Some(lesson),
                mistakes: Vec::new(),
            },
            Err(mistakes) => Self {
                lesson: None,
                mistakes,
            },
        }
    }
}

impl Lesson {
    /// Reads a lesson and applies its translation. Only [`check`](super::check()) runs its scripts.
    pub fn parse(source: &LessonSource) -> Result<Self, Vec<Mistake>> {
        let mut mistakes = Mistakes::default();
        let Some((mut lesson, outline)) = read_lesson(&source.lesson, &mut mistakes) else {
            return Err(mistakes.into_sorted());
        };
        if let Some(content) = &source.translation {
            translation::apply(&mut lesson, &outline, content)?;
        }
        Ok(lesson)
    }
}

/// Reads as many parts as possible, so that the author sees their mistakes together.
fn read_lesson(content: &FileContent, mistakes: &mut Mistakes) -> Option<(Lesson, Vec<Outline>)> {
    let parts = mistakes.record(file::read(content))?;
    let root = mistakes.record(parts.front_matter);
    if let Some(root) = &root {
        mistakes.record(translation::reject(root))?;
    }
    let fields = root
        .as_ref()
        .and_then(|root| mistakes.record(root.fields(&KEYS, "id: my-lesson")));
    let lesson = fields.and_then(|fields| read_settings(&fields, mistakes));

    let document = mistakes.record(parts.document)?;
    let setup = lesson.as_ref().map(|lesson| &lesson.setup);
    let content = Content::read(document, |_, section| sections::kind_of(section), setup, mistakes)?;
    mistakes.record(content.validate())?;
    let mut lesson = lesson?;
    let outline = lesson.set_content(content);
    Some((lesson, outline))
}

impl Lesson {
    pub(super) fn set_content(&mut self, content: Content) -> Vec<Outline> {
        self.introduction = content.introduction;
        self.steps = content.steps;
        self.hints = content.hints;
        self.teacher_notes = content.teacher_notes;
        content.outline
    }
}

/// Returns the lesson without its text.
fn read_settings(fields: &Fields<'_>, mistakes: &mut Mistakes) -> Option<Lesson> {
    let id = mistakes.record(fields.require("id").and_then(read_id));
    let language = mistakes.record(fields.get("language").map(read_language).transpose());
    let title = mistakes.record(fields.require("title").and_then(|node| node.text("My lesson")));
    let concept = mistakes.record(fields.text("concept"));
    let misconception = mistakes.record(fields.text("misconception"));
    let minutes = mistakes.record(fields.read("minutes", "15", |text| Unit::Count.parse_whole(text)));
    let allowed_actions = mistakes.record(controls::read(fields.get("allow")));
    let [solution, wrong] =
        ["solution", "wrong"].map(|key| mistakes.record(read_required_script(fields, key)));
    let schedule = mistakes.record(read_script(fields.items("schedule")));

    let mut setup = mistakes.record(pool_setup::read(fields))?;
    let goals = read_goals(fields, &setup, mistakes);
    let end = fields
        .get("end")
        .map(|node| read_time(node, setup.start_s, TIME_MAX_S));
    let end_s = mistakes.record(end.transpose())?;
    let last_s = end_s.unwrap_or(TIME_MAX_S);
    let pauses = fields
        .items("pause")
        .iter()
        .map(|node| read_time(node, setup.start_s, last_s));
    let pauses_s = mistakes.record(pauses.collect::<Result<Vec<_>, _>>());
    let (schedule_lines, actions) = mistakes
        .record(resolve_schedule(&schedule?, &setup, last_s))?
        .into_iter()
        .unzip();
    setup.schedule = actions;
    let mut pauses_s = pauses_s?;
    pauses_s.sort_unstable();
    Some(Lesson {
        id: id?,
        language: language?.unwrap_or_else(|| "en".to_owned()),
        title: title?,
        concept: concept?,
        misconception: misconception?,
        minutes: minutes?,
        setup,
        end_s,
        pauses_s,
        allowed_actions: allowed_actions?,
        goals: goals?,
        introduction: Vec::new(),
        steps: Vec::new(),
        hints: Vec::new(),
        teacher_notes: Vec::new(),
        solution: solution?,
        wrong: wrong?,
        schedule_lines,
    })
}

/// Reads a time that is after `start_s`, and not after `end_s`.
fn read_time(node: &Node, start_s: Seconds, end_s: Seconds) -> Result<Seconds, Mistake> {
    match node.read(CLOCK_EXAMPLE, parse_clock)? {
        time if start_s < time && time <= end_s => Ok(time),
        time => Err(MistakeKind::TimeOutOfOrder {
            time: format_clock(time),
        }
        .at(node.line)),
    }
}

fn read_goals(fields: &Fields<'_>, setup: &PoolSetup, mistakes: &mut Mistakes) -> Option<Vec<Goal>> {
    let nodes = fields.items("goals");
    if nodes.is_empty() {
        return mistakes.record(Err(fields.missing("goals")));
    }
    if let Some(excess) = nodes.get(GOALS_MAX) {
        return mistakes.record(Err(MistakeKind::TooMany { max: GOALS_MAX }.at(excess.line)));
    }
    let goals: Vec<_> = nodes
        .iter()
        .filter_map(|node| mistakes.record(read_goal(node, setup)))
        .collect();
    (goals.len() == nodes.len()).then_some(goals)
}

fn read_goal(node: &Node, setup: &PoolSetup) -> Result<Goal, Mistake> {
    let keys = ["label", "measure", "at_least", "at_most"];
    let fields = node.fields(&keys, "{measure: running web, at_least: 2}")?;
    let name = fields.require("measure")?;
    let text = name.text("running web")?;
    let measure = Measure::parse(&text, setup).map_err(|kind| kind.at(name.line))?;
    let unit = measure.unit();
    let bound = |key| fields.read(key, unit.example(), |text| unit.parse(text));
    let (at_least, at_most) = (bound("at_least")?, bound("at_most")?);
    if at_least.is_none() && at_most.is_none() {
        return Err(fields.missing("at_least"));
    }
    Ok(Goal {
        label: fields.text("label")?.unwrap_or(text),
        unit,
        at_least,
        at_most,
        measure,
        line: node.line,
    })
}

fn read_script(nodes: &[Node]) -> Result<Vec<ScriptLine>, Mistake> {
    let read_line = |node: &Node| {
        let text = node.text("at 11:00 migrate web-1 to borea")?;
        Ok(ScriptLine {
            line: node.line,
            text,
        })
    };
    nodes.iter().map(read_line).collect()
}

fn read_required_script(fields: &Fields<'_>, key: &str) -> Result<Vec<ScriptLine>, Mistake> {
    match fields.items(key) {
        [] => Err(fields.missing(key)),
        nodes => read_script(nodes),
    }
}

/// Returns the scheduled actions, each with its line.
fn resolve_schedule(
    script: &[ScriptLine],
    setup: &PoolSetup,
    end_s: Seconds,
) -> Result<Vec<(u32, TimedAction)>, Mistake> {
    let Some(first) = script.first() else {
        return Ok(Vec::new());
    };
    // Parsing must be cheap, so this pool's clock stands still. It only tracks names and settings; whether an
    // action is refused at its real time is for `check` to find out.
    let mut pool = PracticePool::new(setup).map_err(|error| MistakeKind::Refused { error }.at(first.line))?;
    let (mut schedule, mut now_s) = (Vec::new(), setup.start_s);
    for ScriptLine { line, text } in script {
        let command = TimedCommand::parse(text, now_s, end_s).map_err(|kind| kind.at(*line))?;
        now_s = command.at_s;
        let Effect::Apply(actions) = command
            .effect(setup, &pool.snapshot())
            .map_err(|kind| kind.at(*line))?
        else {
            return Err(MistakeKind::invalid(text, "at 11:00 power off atlas").at(*line));
        };
        for action in actions {
            let _ = pool.apply(&action);
            schedule.push((*line, TimedAction { at_s: now_s, action }));
        }
    }
    Ok(schedule)
}
