//! Checks a lesson by playing it: the solution must pass, and the wrong answer and doing nothing must not.

use serde::Serialize;
use ts_rs::TS;

use super::goal::{Evaluation, GoalStatus, Outcome};
use super::mistake::{Mistake, MistakeKind, Mistakes};
use super::model::{Lesson, LessonSource, ScriptLine};
use super::script::{Effect, TimedCommand};
use crate::limits::TIME_MAX_S;
use crate::pool::PracticePool;
use crate::recording::Run;
use crate::{ActionError, PoolSetup, Seconds, TimedAction};

/// How long a lesson without an end time runs after the last action.
const SETTLING_TIME_S: Seconds = 600;

/// The result of checking a lesson.
#[derive(Debug, Clone, Default, PartialEq, Serialize, TS)]
pub struct CheckReport {
    /// The lesson, if it could be parsed.
    pub lesson: Option<Lesson>,
    /// The mistakes, in the order of their lines.
    pub mistakes: Vec<Mistake>,
    /// The run of the solution, if it could be played to its end.
    pub solution: Option<Replay>,
    /// The run of the wrong answer, likewise.
    pub wrong: Option<Replay>,
    /// The run without any action.
    pub idle: Option<Replay>,
}

/// A script that was played.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
pub struct Replay {
    /// The actions that the pool accepted.
    pub actions: Vec<TimedAction>,
    /// When the goals were measured.
    pub until_s: Seconds,
    /// The measured goals.
    pub evaluation: Evaluation,
}

/// Parses and plays a lesson.
pub fn check(source: &LessonSource) -> CheckReport {
    let lesson = match Lesson::parse(source) {
        Ok(lesson) => lesson,
        Err(mistakes) => {
            return CheckReport {
                mistakes,
                ..CheckReport::default()
            };
        }
    };
    let mut mistakes = Mistakes::default();
    mistakes.record(check_schedule(&lesson));
    let mut play = |script, answer| {
        let replay = Player::new(&lesson, answer, &mut mistakes).and_then(|player| player.play(script));
        mistakes.record(replay)
    };
    let solution = play(&lesson.solution, Answer::Right);
    let wrong = play(&lesson.wrong, Answer::Wrong);
    let idle = play(&[], Answer::Wrong);

    let results = solution.iter().flat_map(|replay| &replay.evaluation.goals);
    for (goal, result) in lesson.goals.iter().zip(results) {
        if result.status != GoalStatus::Met {
            let measured = goal.unit.format(result.value);
            mistakes.push(MistakeKind::SolutionFails { measured }.at(goal.line));
        }
    }
    for (replay, kind, line) in [
        (
            &wrong,
            MistakeKind::WrongPasses,
            lesson.wrong.first().map(|command| command.line),
        ),
        (
            &idle,
            MistakeKind::IdlePasses,
            lesson.goals.first().map(|goal| goal.line),
        ),
    ] {
        if replay
            .as_ref()
            .is_some_and(|replay| replay.evaluation.outcome == Outcome::Passed)
        {
            mistakes.push(kind.at(line.unwrap_or(1)));
        }
    }
    CheckReport {
        lesson: Some(lesson),
        mistakes: mistakes.into_sorted(),
        solution,
        wrong,
        idle,
    }
}

/// Finds a scheduled action that the pool refuses, which a run would skip silently.
fn check_schedule(lesson: &Lesson) -> Result<(), Mistake> {
    let unscheduled = PoolSetup {
        schedule: Vec::new(),
        ..lesson.setup.clone()
    };
    let mut pool = PracticePool::new(&unscheduled).map_err(|error| refused(error).at(1))?;
    for (timed, line) in lesson.setup.schedule.iter().zip(&lesson.schedule_lines) {
        pool.advance_to(timed.at_s);
        pool.apply(&timed.action)
            .map_err(|error| refused(error).at(*line))?;
    }
    Ok(())
}

fn refused(error: ActionError) -> MistakeKind {
    MistakeKind::Refused { error }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Right,
    Wrong,
}

struct Player<'a> {
    lesson: &'a Lesson,
    answer: Answer,
    run: Run,
    /// Collects the mistakes after which the script can continue.
    mistakes: &'a mut Mistakes,
}

impl<'a> Player<'a> {
    fn new(lesson: &'a Lesson, answer: Answer, mistakes: &'a mut Mistakes) -> Result<Self, Mistake> {
        let run = Run::new(lesson.setup.clone()).map_err(|error| refused(error).at(1))?;
        Ok(Self {
            lesson,
            answer,
            run,
            mistakes,
        })
    }

    fn play(mut self, script: &[ScriptLine]) -> Result<Replay, Mistake> {
        // The page accepts an answer as soon as it passes, so a wrong one must not pass on the way either.
        let mut passed_early = self.passed_wrongly();
        for command in script {
            self.execute(command).map_err(|kind| kind.at(command.line))?;
            passed_early = passed_early.or_else(|| self.passed_wrongly());
        }
        let last_scheduled_s = self.lesson.setup.schedule.last().map_or(0, |timed| timed.at_s);
        let settled_s = self.run.pool().now_s().max(last_scheduled_s) + SETTLING_TIME_S;
        self.run.advance_to(self.lesson.end_s.unwrap_or(settled_s));
        Ok(passed_early.unwrap_or_else(|| self.replay()))
    }

    fn passed_wrongly(&self) -> Option<Replay> {
        let replay = (self.answer == Answer::Wrong).then(|| self.replay());
        replay.filter(|replay| replay.evaluation.outcome == Outcome::Passed)
    }

    fn replay(&self) -> Replay {
        Replay {
            actions: self.run.recording().actions.clone(),
            until_s: self.run.pool().now_s(),
            evaluation: self.lesson.evaluate(&self.run),
        }
    }

    fn execute(&mut self, source: &ScriptLine) -> Result<(), MistakeKind> {
        let end_s = self.lesson.end_s.unwrap_or(TIME_MAX_S);
        let command = TimedCommand::parse(&source.text, self.run.pool().now_s(), end_s)?;
        self.run.advance_to(command.at_s);
        let snapshot = self.run.pool().snapshot();
        match command.effect(&self.lesson.setup, &snapshot)? {
            Effect::Apply(actions) => actions.iter().try_for_each(|action| {
                if !self.lesson.allows(action) {
                    return Err(MistakeKind::NotAllowed);
                }
                match self.run.apply(action) {
                    // Being refused is how many misconceptions show.
                    Err(ActionError::DoesNotFit { .. }) if self.answer == Answer::Wrong => Ok(()),
                    result => result.map_err(refused),
                }
            }),
            Effect::Expect(measure, figure) => {
                let value = measure.value(self.run.pool(), &snapshot);
                if !value.is_some_and(|value| (value - figure.value).abs() <= figure.precision / 2.0) {
                    let kind = MistakeKind::Unexpected {
                        expected: source.text.rsplit(" is ").next().unwrap_or_default().to_owned(),
                        measured: measure.unit().format(value),
                    };
                    self.mistakes.push(kind.at(source.line));
                }
                Ok(())
            }
        }
    }
}
