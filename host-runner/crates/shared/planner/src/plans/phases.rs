//! Builds a balancing plan in phases.
//!
//! Each phase searches for a goal placement, schedules the migrations towards it, and keeps those that are
//! permitted and pay off. Planning ends when a phase finds none. A phase depends only on the placement it
//! starts from, so planning again from the result yields an empty plan.

use super::cost_benefit::{CostBenefit, evaluate_prefixes, is_mandatory};
use super::draft::{PlanDraft, PlanOutcome, RejectedMigrations, describe_steps, imbalance_gain};
use super::goal_search::{GoalSearch, SearchMode, Violations};
use super::metrics::{FailureAssessment, assess_recovery, assess_recovery_within};
use super::order::best_first::{Benefit, best_first};
use super::order::{BlockedMigration, MigrationSchedule};
use super::round_trips::remove_round_trips;
use crate::Pool;
use crate::placement::FailureExposure;

/// Maximum number of phases in a plan. Each lowers the imbalance by more than its migrations cost, so phases
/// shrink and converge.
const PHASES_MAX: u32 = 64;

impl PlanDraft<'_> {
    /// Builds a plan phase by phase, until `search` finds no permitted phase that pays off. Searching again
    /// from the result finds nothing more.
    pub(super) fn finish_in_phases(self, keep_recovery: bool, search: &dyn GoalSearch) -> PlanOutcome {
        let start = self.start.rebuilt();
        let before = assess_recovery(&start);
        let mut planner = self.phase_planner(keep_recovery, search);
        let mut schedule = MigrationSchedule::empty(start.clone());
        let mut assessment = before.clone();
        for _ in 0..PHASES_MAX {
            let budget = (self.migrations_max as usize).saturating_sub(schedule.migration_count());
            let phase_start = planner.start_phase(&schedule.end, &assessment, budget);
            match planner.next_phase(&phase_start) {
                Ok((phase, after)) => {
                    schedule = planner.remove_indirect_migrations(&start, schedule.chain(phase));
                    assessment = after;
                }
                Err(blocked) => {
                    schedule.blocked = blocked;
                    break;
                }
            }
        }
        schedule = planner.reorder_by_benefit(&start, schedule);
        let rejected = planner.rejected;
        let steps = describe_steps(&start, &schedule.steps, &|context| search.reason(context));
        let outcome = self.assemble(steps, schedule, before, Some(assessment));
        outcome.with_rejected(rejected)
    }

    /// Builds a plan that reaches the draft's goal, if the goal is fully reachable and does not harm
    /// recoverability. Otherwise keeps the migrations that are permitted and pay off, or uses `search` to
    /// find a goal that preserves recoverability.
    #[cfg(feature = "optimal")]
    pub(super) fn finish_towards(mut self, keep_recovery: bool, search: &dyn GoalSearch) -> PlanOutcome {
        let start = self.start.rebuilt();
        let before = assess_recovery(&start);
        let mut planner = self.phase_planner(keep_recovery, search);
        let phase_start = planner.start_phase(&start, &before, self.migrations_max as usize);
        let goal = self.schedule(&start, &self.goal);
        let mut is_optimal = true;
        let is_complete = goal.blocked.is_empty() && goal.migration_count() <= phase_start.budget;
        let phase = match planner.check_recovery(&phase_start, &goal) {
            // The solver measures imbalance differently, so its cost-benefit decision is not rechecked.
            Ok(assessment) if is_complete => Ok((goal, assessment)),
            checked => {
                is_optimal = checked.is_ok();
                planner.salvage(&phase_start, goal)
            }
        };
        let rejected = planner.rejected;
        let (schedule, assessment) = phase.unwrap_or_else(|blocked| {
            let empty = MigrationSchedule::empty(start.clone());
            (MigrationSchedule { blocked, ..empty }, before.clone())
        });
        self.found_by.proven_optimal &= is_optimal;
        let steps = describe_steps(&start, &schedule.steps, &|context| search.reason(context));
        let outcome = self.assemble(steps, schedule, before, Some(assessment));
        outcome.with_rejected(rejected)
    }

    fn phase_planner<'b>(&'b self, keep_recovery: bool, search: &'b dyn GoalSearch) -> PhasePlanner<'b> {
        PhasePlanner {
            draft: self,
            search,
            keep_recovery,
            rejected: RejectedMigrations::default(),
        }
    }
}

/// State and limits at the start of a phase.
struct PhaseStart {
    pool: Pool,
    /// Failure assessment of `pool`.
    assessment: FailureAssessment,
    violations: Violations,
    /// Maximum failure exposure after the phase; `None` if unrestricted.
    exposure_max: Option<FailureExposure>,
    /// Maximum failure exposure if the phase reduces the violations. Mandatory migrations may harm
    /// recoverability if there is no alternative.
    mandatory_exposure_max: Option<FailureExposure>,
    /// Remaining migration budget.
    budget: usize,
}

impl PhaseStart {
    /// Assesses host failures in `pool`. Returns `Ok` if the exposure is within the phase's limit.
    fn check_recovery(
        &self,
        pool: &Pool,
        violations: Violations,
    ) -> Result<FailureAssessment, FailureAssessment> {
        let exposure_max = if violations.is_less_than(self.violations) {
            self.mandatory_exposure_max
        } else {
            self.exposure_max
        };
        let assessment = assess_recovery_within(pool, exposure_max);
        if assessment.is_worse_than(exposure_max) {
            Err(assessment)
        } else {
            Ok(assessment)
        }
    }

    fn migrations_max(&self) -> u32 {
        u32::try_from(self.budget).unwrap_or(u32::MAX)
    }
}

/// A phase's migrations and the failure assessment of the resulting pool.
type Phase = (MigrationSchedule, FailureAssessment);

/// Finds the successive phases of a plan.
struct PhasePlanner<'a> {
    draft: &'a PlanDraft<'a>,
    search: &'a dyn GoalSearch,
    keep_recovery: bool,
    /// Migrations that were found but rejected for harming recoverability.
    rejected: RejectedMigrations,
}

impl PhasePlanner<'_> {
    fn start_phase(&self, pool: &Pool, assessment: &FailureAssessment, budget: usize) -> PhaseStart {
        let violations = self.search.violations(pool);
        let exposure_max = assessment.exposure().filter(|_| self.keep_recovery);
        let mut phase_start = PhaseStart {
            pool: pool.clone(),
            assessment: assessment.clone(),
            violations,
            exposure_max,
            mandatory_exposure_max: exposure_max,
            budget,
        };
        if let (Some(exposure), false) = (exposure_max, violations.is_empty()) {
            let relieved = self.search.find_goal(
                pool,
                SearchMode::MandatoryOnly(exposure),
                phase_start.migrations_max(),
            );
            let relieved_exposure = assess_recovery(&relieved.rebuilt()).exposure();
            phase_start.mandatory_exposure_max = relieved_exposure
                .map_or(exposure_max, |relieved_exposure| {
                    Some(relieved_exposure.max_per_field(exposure))
                });
        }
        phase_start
    }

    /// Finds the next phase: the aggressive search's result if it is fully usable, otherwise a greedy or
    /// mandatory-only one. If there is none, returns the blocked migrations.
    fn next_phase(&mut self, phase_start: &PhaseStart) -> Result<Phase, Vec<BlockedMigration>> {
        let aggressive = self.search_and_schedule(phase_start, SearchMode::Aggressive);
        if aggressive.is_empty() {
            return Err(Vec::new());
        }
        let checked = self.check_recovery(phase_start, &aggressive);
        match checked {
            Ok(assessment) if aggressive.blocked.is_empty() && self.pays_off(phase_start, &aggressive) => {
                return Ok(self
                    .mandatory_phase(phase_start, &aggressive.end)
                    .unwrap_or((aggressive, assessment)));
            }
            Err(assessment) if self.search.uses_annealing(&phase_start.pool) => {
                self.record_rejected(phase_start, &aggressive, &assessment);
            }
            _ => {}
        }
        if !self.search.uses_annealing(&phase_start.pool) {
            return self.salvage(phase_start, aggressive);
        }
        let greedy = self.search_and_schedule(phase_start, SearchMode::Greedy);
        self.salvage(phase_start, greedy)
    }

    /// Returns the part of a schedule that pays off. A schedule that harms recoverability is first replaced
    /// with one that preserves it. If the result fixes no violation, a mandatory-only phase takes precedence.
    fn salvage(
        &mut self,
        phase_start: &PhaseStart,
        mut schedule: MigrationSchedule,
    ) -> Result<Phase, Vec<BlockedMigration>> {
        if let Err(assessment) = self.check_recovery(phase_start, &schedule) {
            self.record_rejected(phase_start, &schedule, &assessment);
            if let Some(exposure) = phase_start.mandatory_exposure_max {
                schedule = self.search_and_schedule(phase_start, SearchMode::PreserveRecovery(exposure));
            }
        }
        let phase = self.best_part(phase_start, &schedule);
        let end = phase
            .as_ref()
            .map_or(&phase_start.pool, |(schedule, _)| &schedule.end);
        let mandatory = self.mandatory_phase(phase_start, end);
        mandatory.or(phase).ok_or(schedule.blocked)
    }

    /// Returns a mandatory-only phase if the pool `alternative`, the result of a competing phase, fixes no
    /// violation. Balancing can wait, because its gain must be measured after the mandatory migrations.
    fn mandatory_phase(&self, phase_start: &PhaseStart, alternative: &Pool) -> Option<Phase> {
        if phase_start.violations.is_empty()
            || self
                .search
                .violations(alternative)
                .is_less_than(phase_start.violations)
        {
            return None;
        }
        let exposure = phase_start
            .mandatory_exposure_max
            .unwrap_or(FailureExposure::UNLIMITED);
        let mandatory = self.search_and_schedule(phase_start, SearchMode::MandatoryOnly(exposure));
        let phase = self.best_part(phase_start, &mandatory)?;
        let reduces_violations = self
            .search
            .violations(&phase.0.end)
            .is_less_than(phase_start.violations);
        reduces_violations.then_some(phase)
    }

    fn search_and_schedule(&self, phase_start: &PhaseStart, mode: SearchMode) -> MigrationSchedule {
        let goal = self
            .search
            .find_goal(&phase_start.pool, mode, phase_start.migrations_max());
        self.draft.schedule(&phase_start.pool, &goal)
    }

    fn check_recovery(
        &self,
        phase_start: &PhaseStart,
        schedule: &MigrationSchedule,
    ) -> Result<FailureAssessment, FailureAssessment> {
        phase_start.check_recovery(&schedule.end, self.search.violations(&schedule.end))
    }

    fn record_rejected(
        &mut self,
        phase_start: &PhaseStart,
        schedule: &MigrationSchedule,
        assessment: &FailureAssessment,
    ) {
        self.rejected
            .record(schedule, assessment, &phase_start.assessment);
    }

    /// Returns whether the schedule is within the migration budget and worth its cost.
    fn pays_off(&self, phase_start: &PhaseStart, schedule: &MigrationSchedule) -> bool {
        let value = evaluate_prefixes(self.search, &phase_start.pool, schedule.migrations()).pop();
        schedule.migration_count() <= phase_start.budget
            && value.is_some_and(|value| {
                value.pays_off(phase_start.violations, self.search.violations(&schedule.end))
            })
    }

    /// Accepts the schedule as a phase if it is permitted and pays off.
    fn accept(&self, phase_start: &PhaseStart, schedule: MigrationSchedule) -> Option<Phase> {
        if !self.pays_off(phase_start, &schedule) {
            return None;
        }
        let assessment = self.check_recovery(phase_start, &schedule).ok()?;
        Some((schedule, assessment))
    }

    /// Returns the best permitted part of a schedule: the migrations that are worth their cost, or else the
    /// most valuable prefix.
    fn best_part(&self, phase_start: &PhaseStart, schedule: &MigrationSchedule) -> Option<Phase> {
        let permitted = self.permitted_prefix(phase_start, schedule);
        if permitted.steps.is_empty() {
            return None;
        }
        if permitted.blocked.is_empty()
            && permitted.migration_count() == schedule.migration_count()
            && self.pays_off(phase_start, &permitted)
        {
            return self.accept(phase_start, permitted);
        }
        let pruned = self.search.prune(&phase_start.pool, &permitted.end);
        let pruned = self.draft.schedule(&phase_start.pool, &pruned);
        if pruned.blocked.is_empty()
            && let Some(phase) = self.accept(phase_start, pruned)
        {
            return Some(phase);
        }
        self.accept(phase_start, self.best_prefix(phase_start, &permitted)?)
    }

    /// Returns the longest prefix that is within the budget and does not harm recoverability. Never stops in
    /// the middle of a detour.
    fn permitted_prefix(&self, phase_start: &PhaseStart, schedule: &MigrationSchedule) -> MigrationSchedule {
        let prefix = |count: usize| schedule.prefix(&phase_start.pool, count);
        let is_permitted = |schedule: &MigrationSchedule| {
            schedule.migration_count() <= phase_start.budget
                && self.check_recovery(phase_start, schedule).is_ok()
        };
        if is_permitted(schedule) {
            return prefix(schedule.migration_count());
        }
        let (mut good, mut bad) = (
            0,
            schedule
                .count_before_detour()
                .min(phase_start.budget)
                .saturating_add(1),
        );
        while bad - good > 1 {
            let middle = usize::midpoint(good, bad);
            if is_permitted(&prefix(middle)) {
                good = middle;
            } else {
                bad = middle;
            }
        }
        prefix(good)
    }

    /// Returns the prefix with the most mandatory migrations, breaking ties by net gain.
    fn best_prefix(
        &self,
        phase_start: &PhaseStart,
        schedule: &MigrationSchedule,
    ) -> Option<MigrationSchedule> {
        let values = evaluate_prefixes(self.search, &phase_start.pool, schedule.migrations());
        let mut best: Option<(usize, f64, usize)> = None;
        for (value, count) in values.iter().zip(1..) {
            let is_candidate = (count <= schedule.count_before_detour()
                || count == schedule.migration_count())
                && value.covers_cost();
            let is_better = best.is_none_or(|(mandatory, net_gain, _)| {
                value
                    .mandatory
                    .cmp(&mandatory)
                    .then(value.optional_net_gain.total_cmp(&net_gain))
                    .is_gt()
            });
            if is_candidate && is_better {
                best = Some((value.mandatory, value.optional_net_gain, count));
            }
        }
        best.map(|(_, _, count)| schedule.prefix(&phase_start.pool, count))
    }

    /// Removes intermediate hosts from the schedule where possible, so that instances migrate directly to
    /// their final host.
    fn remove_indirect_migrations(&self, start: &Pool, schedule: MigrationSchedule) -> MigrationSchedule {
        if schedule.migrates_each_once() {
            return schedule;
        }
        let direct = self.draft.schedule(start, &schedule.end);
        let value = evaluate_prefixes(self.search, start, direct.migrations()).pop();
        let covers_cost = value.is_none_or(CostBenefit::covers_cost);
        if direct.blocked.is_empty() && direct.migration_count() <= schedule.migration_count() && covers_cost
        {
            return direct;
        }
        remove_round_trips(start, schedule, &self.draft.rules)
    }

    /// Reorders the migrations by benefit, unless the optional ones would then no longer pay off. Reordering
    /// can turn a mandatory migration into an optional one.
    fn reorder_by_benefit(&self, start: &Pool, schedule: MigrationSchedule) -> MigrationSchedule {
        let benefit = |pool: &Pool, migration| Benefit {
            is_mandatory: is_mandatory(self.search, pool, migration),
            gain: imbalance_gain(pool, migration),
        };
        let Some(steps) = best_first(start, &schedule, &self.draft.rules, &benefit) else {
            return schedule;
        };
        let value = evaluate_prefixes(self.search, start, steps.iter().flatten().copied()).pop();
        if value.is_none_or(CostBenefit::covers_cost) {
            MigrationSchedule { steps, ..schedule }
        } else {
            schedule
        }
    }
}
