//! Plans that are carried out. One agent works through the steps and has the others move their instances, whether or not a window is open.
//!
//! ```text
//! STATE/plans.json    the plans, with how far each move is
//! ```
//!
//! It keeps no other memory: each look asks the machines where the instances are. So an agent that ended goes on where it was, and what somebody else has
//! moved meanwhile is seen.

mod machine;

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{
    ApiError, CarriedMove, CarriedPlan, CarriedState, CarryOut, ErrorCode, EventBody, MoveStep, PlanProgress,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::machine::{Machine, Seen};
use crate::copies::Copies;
use crate::events::EventLog;
use crate::ledger::now;
use crate::sleepers;
use crate::state_file::{OnCorruption, StateFile};

/// The file in the state directory.
const FILE: &str = "plans.json";
/// How often it is looked how far the moves are.
const LOOK: Duration = Duration::from_secs(1);
/// How long the other machines may take to hear that this one sleeps.
const TOLD: Duration = Duration::from_secs(10);
/// How many moves are under way at a time. More would share the same disks and cables.
const TOGETHER: usize = 2;
/// How many plans are remembered, and how many moves one may have.
const PLANS_MAX: usize = 10;
const MOVES_MAX: usize = 1_000;
/// The longest words of a plan, in bytes.
const WORD_BYTES_MAX: usize = 64;

/// All plans, as they are written down.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Plans {
    version: u32,
    /// The last one begun is the last.
    plans: Vec<CarriedPlan>,
}

/// What carries plans out.
#[derive(Debug)]
pub struct Controller {
    file: StateFile<Plans>,
    copies: Arc<Copies>,
    events: Arc<EventLog>,
    plans: Mutex<Plans>,
    wake: Notify,
}

impl Controller {
    /// With the plans that are written down in this state directory.
    pub fn open(state_dir: &Path, copies: &Arc<Copies>, events: &Arc<EventLog>) -> Self {
        let file = StateFile::new(state_dir.join(FILE), 1, OnCorruption::SetAside);
        let plans = file.load_or_log();
        Self {
            file,
            copies: Arc::clone(copies),
            events: Arc::clone(events),
            plans: Mutex::new(plans.unwrap_or_default()),
            wake: Notify::new(),
        }
    }

    fn plans(&self) -> MutexGuard<'_, Plans> {
        self.plans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All of them, the last one begun last.
    pub fn list(&self) -> Vec<CarriedPlan> {
        self.plans().plans.clone()
    }

    /// Changes what is known, writes it down, and tells everybody.
    fn change<T>(&self, change: impl FnOnce(&mut Vec<CarriedPlan>) -> T) -> T {
        let (changed, told) = {
            let mut plans = self.plans();
            let before = plans.plans.clone();
            let changed = change(&mut plans.plans);
            plans.version = 1;
            let is_new = before != plans.plans;
            if is_new && let Err(error) = self.file.save(&plans) {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "how far the plans are is not written down"
                );
            }
            (changed, is_new.then(|| plans.plans.clone()))
        };
        if let Some(plans) = told {
            self.events.publish(&EventBody::PlansChanged { plans });
        }
        changed
    }

    /// Begins to carry a plan out. One that is known is left as it is.
    ///
    /// # Errors
    /// It breaks a rule, names a machine that this one is not linked with, or another one is under way.
    pub fn begin(&self, id: Uuid, order: CarryOut) -> Result<CarriedPlan, ApiError> {
        let moves = order.steps.iter().map(|step| step.moves.len()).sum::<usize>();
        let is_word = |word: &str| {
            !word.is_empty() && word.len() <= WORD_BYTES_MAX && !word.chars().any(char::is_control)
        };
        let mut names = order
            .steps
            .iter()
            .flat_map(|step| &step.moves)
            .map(|one| one.name.as_str());
        if moves > MOVES_MAX
            || order.sleep.len() > MOVES_MAX
            || !is_word(&order.purpose)
            || !names.all(is_word)
        {
            let message =
                format!("a plan has at most {MOVES_MAX} moves, and words of at most {WORD_BYTES_MAX} bytes");
            return Err(ApiError::new(ErrorCode::OutOfRange, message).with("field", "steps"));
        }
        let unlinked = self.unlinked_in(&order);
        let begun = self.change(|plans| {
            if let Some(known) = plans.iter().find(|plan| plan.id == id) {
                return Ok(known.clone());
            }
            if let Some(machine) = unlinked {
                let message = format!(
                    "{machine} is not linked with this machine; give the plan to one that is linked with all machines of its moves"
                );
                return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "carry out"));
            }
            if let Some(other) = plans.iter().find(|plan| is_open(plan)) {
                let message = format!(
                    "another plan is being carried out ({}); call that off first, or wait",
                    other.purpose
                );
                return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "carry out"));
            }
            let mut steps = order.steps;
            for one in steps.iter_mut().flat_map(|step| &mut step.moves) {
                (one.state, one.problem) = (CarriedState::Waiting, None);
            }
            let plan = CarriedPlan {
                id,
                purpose: order.purpose,
                begun_at: now(),
                progress: PlanProgress::Running,
                steps,
                sleep: order.sleep,
                by_itself: order.by_itself,
            };
            let over = plans.len().saturating_sub(PLANS_MAX - 1);
            plans.drain(..over);
            plans.push(plan.clone());
            Ok(plan)
        });
        self.wake.notify_one();
        begun
    }

    /// A machine of a plan's moves that this one would wait for in vain, by name.
    fn unlinked_in(&self, order: &CarryOut) -> Option<String> {
        let here = self.copies.machine();
        let is_linked = |machine| self.copies.is_linked_by_pool(machine);
        let moves = order.steps.iter().flat_map(|step| &step.moves);
        let mut others = moves
            .flat_map(|one| [one.from, one.to])
            .filter(|machine| *machine != here);
        let unlinked = if is_linked(here) {
            others.find(|machine| !is_linked(*machine))
        } else {
            others.next()
        };
        unlinked.map(|machine| self.copies.name_of(machine))
    }

    /// Has a plan pause or go on; `None` where there is no such plan.
    pub fn steer(&self, id: Uuid, paused: bool) -> Option<CarriedPlan> {
        let steered = self.change(|plans| {
            let plan = plans.iter_mut().find(|plan| plan.id == id)?;
            if is_open(plan) {
                plan.progress = if paused {
                    PlanProgress::Paused
                } else {
                    PlanProgress::Running
                };
            }
            Some(plan.clone())
        });
        self.wake.notify_one();
        steered
    }

    /// Calls a plan off, or forgets one that has ended. What is under way is taken back where it can be.
    pub async fn end(&self, id: Uuid) {
        let under_way = self.change(|plans| {
            let Some(at) = plans.iter().position(|plan| plan.id == id) else {
                return Vec::new();
            };
            if let Some(plan) = plans.get_mut(at).filter(|plan| is_open(plan)) {
                plan.progress = PlanProgress::Stopped;
                let moves = plan.steps.iter().flat_map(|step| &step.moves);
                return moves
                    .filter(|one| one.state == CarriedState::Moving)
                    .cloned()
                    .collect();
            }
            plans.remove(at);
            Vec::new()
        });
        for one in under_way {
            if let Err(error) = self.machine(one.from).stay(one.instance).await {
                tracing::info!(instance = %one.instance, %error, "a move goes on to its end");
            }
        }
        self.wake.notify_one();
    }

    fn machine(&self, id: Uuid) -> Machine {
        Machine::of(id, &self.copies)
    }

    /// Carries the plans out, until `cancel`.
    pub async fn keep_up(self: Arc<Self>, cancel: CancellationToken) {
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.look() => {}
            }
            let has_work = self.list().iter().any(|plan| is_open(plan) || has_moving(plan));
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.wake.notified() => {}
                () = tokio::time::sleep(LOOK), if has_work => {}
            }
        }
    }

    async fn look(&self) {
        let open = self
            .list()
            .into_iter()
            .filter(|plan| is_open(plan) || has_moving(plan));
        for mut plan in open.collect::<Vec<_>>() {
            let before = plan.clone();
            self.go_on(&mut plan).await;
            if plan == before {
                continue;
            }
            let is_done = self.change(|plans| {
                let Some(now) = plans.iter_mut().find(|now| now.id == plan.id) else {
                    return false;
                };
                // Somebody may have paused it, or called it off, meanwhile.
                let progress = if now.progress == before.progress {
                    plan.progress
                } else {
                    now.progress
                };
                *now = CarriedPlan {
                    progress,
                    ..plan.clone()
                };
                progress == PlanProgress::Done
            });
            if is_done {
                self.sleep(&plan).await;
            }
        }
    }

    /// Sees how far the moves are, and begins those whose turn it is.
    async fn go_on(&self, plan: &mut CarriedPlan) {
        for one in plan.steps.iter_mut().flat_map(|step| &mut step.moves) {
            if one.state == CarriedState::Moving {
                self.follow(one).await;
            }
        }
        match next(plan) {
            Next::Nothing => {}
            Next::Ended(progress) => plan.progress = progress,
            Next::Begin(places) => {
                for (step, at) in places {
                    let one = plan.steps.get_mut(step).and_then(|step| step.moves.get_mut(at));
                    if let Some(one) = one {
                        self.start(one).await;
                    }
                }
            }
        }
    }

    async fn start(&self, one: &mut CarriedMove) {
        // A machine that was woken for the plan does not answer at once.
        if let Err(error) = self.machine(one.to).look(one.instance).await
            && is_passing(&error)
        {
            one.problem = Some(error);
            return;
        }
        match self.machine(one.from).send(one.instance, one.to).await {
            Ok(()) => (one.state, one.problem) = (CarriedState::Moving, None),
            // Somebody else has moved it there.
            Err(error) if error.code == ErrorCode::InstanceNotFound => self.follow(one).await,
            Err(error) if is_passing(&error) => one.problem = Some(error),
            Err(error) => (one.state, one.problem) = (CarriedState::Failed, Some(error)),
        }
    }

    /// Sees where an instance is that moves.
    async fn follow(&self, one: &mut CarriedMove) {
        let seen = match self.machine(one.from).look(one.instance).await {
            Ok(Seen::Gone) => self
                .machine(one.to)
                .look(one.instance)
                .await
                .map(|there| match there {
                    Seen::Gone => Seen::Gone,
                    _ => Seen::Rests,
                }),
            Ok(Seen::Rests) => Ok(Seen::Moves(None)),
            seen => seen,
        };
        match seen {
            Ok(Seen::Rests) => (one.state, one.problem) = (CarriedState::Done, None),
            Ok(Seen::Gone) => {
                let error = ApiError::new(
                    ErrorCode::InstanceNotFound,
                    "it is on neither of the two machines",
                );
                (one.state, one.problem) = (CarriedState::Failed, Some(error));
            }
            Ok(Seen::Moves(Some(moving))) if moving.step == MoveStep::Failed => {
                (one.state, one.problem) = (CarriedState::Failed, moving.problem);
            }
            Ok(Seen::Moves(Some(moving))) => one.problem = moving.problem,
            Ok(Seen::Moves(None)) => {
                let error = ApiError::new(ErrorCode::Cancelled, "somebody has called its move off");
                (one.state, one.problem) = (CarriedState::Failed, Some(error));
            }
            Err(error) => one.problem = Some(error),
        }
    }

    /// Sends the machines to sleep that the plan has emptied; this one last. One that something runs on by now stays awake.
    async fn sleep(&self, plan: &CarriedPlan) {
        let here = self.copies.machine();
        let (own, others): (Vec<Uuid>, Vec<Uuid>) = plan.sleep.iter().partition(|machine| **machine == here);
        let facts = self.copies.facts();
        for machine in others.into_iter().chain(own) {
            let there = self.machine(machine);
            let slept = match there.wakes_on().await {
                Ok(cards) => {
                    sleepers::note(facts, machine, cards);
                    if machine == here {
                        // The others are to know how it is woken.
                        tokio::time::sleep(TOLD).await;
                    }
                    there.sleep().await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = slept {
                tracing::warn!(%error, "a machine stays awake");
                sleepers::forget(facts, machine);
            }
        }
    }
}

/// Whether there is more to begin of a plan.
fn is_open(plan: &CarriedPlan) -> bool {
    matches!(plan.progress, PlanProgress::Running | PlanProgress::Paused)
}

fn has_moving(plan: &CarriedPlan) -> bool {
    let mut moves = plan.steps.iter().flat_map(|step| &step.moves);
    moves.any(|one| one.state == CarriedState::Moving)
}

/// Whether it may be otherwise in a moment.
fn is_passing(error: &ApiError) -> bool {
    matches!(
        error.code,
        ErrorCode::Unreachable | ErrorCode::TimedOut | ErrorCode::CopyFailed | ErrorCode::Internal
    )
}

/// What to do next for a plan.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    /// Wait.
    Nothing,
    /// It is over.
    Ended(PlanProgress),
    /// Begin these moves, by their step and their place in it.
    Begin(Vec<(usize, usize)>),
}

/// Decides it. Pure. No step begins before the one before it has ended, and none after a move that failed: the next ones may need its room.
fn next(plan: &CarriedPlan) -> Next {
    let states = |step: usize| {
        let moves = plan.steps.get(step).map_or(&[][..], |step| step.moves.as_slice());
        moves.iter().map(|one| one.state)
    };
    let is_over = |state: CarriedState| matches!(state, CarriedState::Done | CarriedState::Failed);
    let at = (0..plan.steps.len()).find(|step| !states(*step).all(is_over));
    let has_failed =
        (0..plan.steps.len()).any(|step| states(step).any(|state| state == CarriedState::Failed));
    let moving = (0..plan.steps.len())
        .flat_map(states)
        .filter(|state| *state == CarriedState::Moving);
    let moving = moving.count();
    match at {
        _ if !is_open(plan) => Next::Nothing,
        _ if has_failed && moving == 0 => Next::Ended(PlanProgress::Stopped),
        None => Next::Ended(PlanProgress::Done),
        Some(_) if has_failed || plan.progress == PlanProgress::Paused => Next::Nothing,
        Some(step) => {
            let waiting = states(step).enumerate();
            let waiting = waiting.filter(|(_, state)| *state == CarriedState::Waiting);
            let begin: Vec<_> = waiting
                .map(|(at, _)| (step, at))
                .take(TOGETHER.saturating_sub(moving))
                .collect();
            if begin.is_empty() {
                Next::Nothing
            } else {
                Next::Begin(begin)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use api::CarriedStep;
    use proptest::prelude::*;

    use super::CarriedState::{Done, Failed, Moving, Waiting};
    use super::*;

    fn plan(steps: &[&[CarriedState]], progress: PlanProgress) -> CarriedPlan {
        let one = |state: &CarriedState| CarriedMove {
            instance: Uuid::nil(),
            name: "web".to_owned(),
            from: Uuid::from_u128(1),
            to: Uuid::from_u128(2),
            state: *state,
            problem: None,
            why: None,
        };
        CarriedPlan {
            id: Uuid::nil(),
            purpose: "drain".to_owned(),
            begun_at: api::Timestamp::default(),
            progress,
            steps: (steps.iter())
                .map(|states| CarriedStep {
                    moves: states.iter().map(one).collect(),
                })
                .collect(),
            sleep: Vec::new(),
            by_itself: false,
        }
    }

    #[test]
    fn steps_are_made_in_order_and_a_few_moves_at_a_time() {
        let next = |steps: &[&[CarriedState]]| next(&plan(steps, PlanProgress::Running));
        assert_eq!(
            next(&[&[Waiting, Waiting, Waiting], &[Waiting]]),
            Next::Begin(vec![(0, 0), (0, 1)])
        );
        assert_eq!(
            next(&[&[Done, Moving, Waiting], &[Waiting]]),
            Next::Begin(vec![(0, 2)])
        );
        assert_eq!(next(&[&[Done, Moving], &[Waiting]]), Next::Nothing);
        assert_eq!(next(&[&[Done, Done], &[Waiting]]), Next::Begin(vec![(1, 0)]));
        assert_eq!(next(&[&[Done], &[Done]]), Next::Ended(PlanProgress::Done));
        assert_eq!(next(&[]), Next::Ended(PlanProgress::Done));
    }

    #[test]
    fn nothing_begins_after_a_failure_or_while_it_is_paused() {
        let failed = |steps: &[&[CarriedState]]| next(&plan(steps, PlanProgress::Running));
        assert_eq!(failed(&[&[Failed, Moving, Waiting]]), Next::Nothing);
        assert_eq!(
            failed(&[&[Failed, Done, Waiting]]),
            Next::Ended(PlanProgress::Stopped)
        );
        assert_eq!(next(&plan(&[&[Waiting]], PlanProgress::Paused)), Next::Nothing);
        assert_eq!(next(&plan(&[&[Waiting]], PlanProgress::Stopped)), Next::Nothing);
    }

    proptest! {
        #[test]
        fn every_plan_comes_to_an_end(states in prop::collection::vec(prop::collection::vec(any::<bool>(), 0..5), 0..5)) {
            let steps: Vec<Vec<CarriedState>> = states.iter().map(|step| vec![Waiting; step.len()]).collect();
            let steps: Vec<&[CarriedState]> = steps.iter().map(Vec::as_slice).collect();
            let mut plan = plan(&steps, PlanProgress::Running);
            for _ in 0..100 {
                // What was begun ends, well or not.
                for (step, outcomes) in plan.steps.iter_mut().zip(&states) {
                    for (one, is_well) in step.moves.iter_mut().zip(outcomes) {
                        if one.state == Moving {
                            one.state = if *is_well { Done } else { Failed };
                        }
                    }
                }
                match next(&plan) {
                    Next::Ended(progress) => {
                        let all_well = states.iter().flatten().all(|is_well| *is_well);
                        prop_assert_eq!(progress == PlanProgress::Done, all_well);
                        return Ok(());
                    }
                    Next::Begin(places) => {
                        for (step, at) in places {
                            plan.steps[step].moves[at].state = Moving;
                        }
                    }
                    Next::Nothing => prop_assert!(false, "it stands still"),
                }
            }
            prop_assert!(false, "it does not end");
        }
    }
}
