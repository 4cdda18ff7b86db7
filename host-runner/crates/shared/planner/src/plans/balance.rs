//! Load-balancing plans, with an explanation of why instances are not migrated.

use std::collections::BTreeSet;

use super::draft::{MigrationContext, PlanDraft, PlanOutcome, migrated_ids};
use super::error::PlanError;
use super::goal_search::{GoalSearch, SearchMode, Violations};
#[cfg(feature = "optimal")]
use super::local_search::rebalance_towards;
use super::local_search::{best_gain, can_anneal, is_overloaded, prune, rebalance, required_gain};
use super::metrics::{left_out_instance, nearest_host};
use super::options::BalanceOptions;
use super::plan::{LeftOut, LeftOutReason, MoveReason, Plan, PlanKind, Solver, SolverUsed};
use super::rules::{MigrationRules, cooldown_remaining_s, mobility, violated_affinity};
use crate::placement::{Policy, Recoverability};
use crate::state::{HostIndex, InstanceIndex};
use crate::{Pool, Refusal};

/// Maximum number of instances that a plan lists as left out.
const LEFT_OUT_MAX: usize = 32;

/// Number of hosts, most loaded first, whose instances are considered for the left-out list.
const EXPLAINED_HOSTS_MAX: usize = 3;

/// Plans migrations that balance the load.
///
/// Mandatory migrations come first: those that fix a violated affinity rule or relieve a host expected to run
/// out of CPU. Then, if the imbalance exceeds [`begin`](BalanceOptions::begin), instances are migrated for as
/// long as a migration gains more than it costs and the imbalance exceeds [`end`](BalanceOptions::end). If
/// nothing is migrated, [`Plan::left_out`] explains why.
///
/// The optional migrations, including detours, together lower the imbalance by more than they cost, unless a
/// mandatory migration needs the capacity they free. An instance never returns to a host unless it left to
/// free capacity.
///
/// For any [migration budget](BalanceOptions::moves_max), the result is at least as balanced as repeatedly
/// applying the best single migration, except in pools too large to evaluate every candidate. If the budget
/// cannot also relieve every overloaded host, the imbalance decides. Migrations are ordered by gain, largest
/// first, as far as capacity allows.
///
/// Planning again from the resulting pool yields an empty plan, with three exceptions:
/// - This plan used its entire migration budget.
/// - The migrated instances are held by [`cooldown_s`](BalanceOptions::cooldown_s). A search over fewer
///   instances takes a different path and occasionally finds a better placement.
/// - The MILP solver produced this plan. It measures imbalance differently and does not iterate.
///
/// # Errors
/// Fails if an option is out of range or the requested solver is unavailable.
pub fn balance(pool: &Pool, options: &BalanceOptions) -> Result<Plan, PlanError> {
    options.validate()?;
    Ok(plan_balance(pool, options)?.plan)
}

/// Plans like [`balance`], but much faster: it tries only single migrations and swaps,
/// and does not explain what it leaves out. Returns `None` if the pool needs no balancing.
pub(crate) fn balance_greedily(pool: &Pool, options: &BalanceOptions) -> Option<Plan> {
    let search = HeuristicSearch {
        options,
        may_anneal: false,
    };
    needs_balancing(pool, options).then(|| search.plan(pool).plan)
}

/// Computes a balancing plan and the resulting pool.
pub(super) fn plan_balance(pool: &Pool, options: &BalanceOptions) -> Result<PlanOutcome, PlanError> {
    let rules = MigrationRules::new(options.cpu);
    if !needs_balancing(pool, options) {
        let draft = PlanDraft {
            left_out: vec![balanced_enough(pool, options.begin)],
            ..PlanDraft::empty(pool, PlanKind::Balance, rules, SolverUsed::HEURISTIC)
        };
        return Ok(draft.finish(&|context| migration_reason(context, options)));
    }
    let mut outcome = match options.how.solver {
        Solver::Heuristic => HeuristicSearch::new(options).plan(pool),
        Solver::Optimal => {
            let warm_start = rebalance(pool, options, SearchMode::Aggressive);
            let (goal, found_by) = super::optimal::balance(pool, options, &warm_start)?;
            let draft = PlanDraft {
                goal,
                migrations_max: options.moves_max,
                ..PlanDraft::empty(pool, PlanKind::Balance, rules, found_by)
            };
            finish_optimal(draft, options)
        }
    };
    let left_out = explain_left_out(&outcome, options);
    // Some of these are already listed because their migration could not be scheduled.
    outcome.plan.extend_left_out(left_out);
    Ok(outcome)
}

/// Local search that runs only if the pool needs balancing.
struct HeuristicSearch<'a> {
    options: &'a BalanceOptions,
    may_anneal: bool,
}

impl<'a> HeuristicSearch<'a> {
    fn new(options: &'a BalanceOptions) -> Self {
        Self {
            options,
            may_anneal: true,
        }
    }

    fn plan(&self, pool: &Pool) -> PlanOutcome {
        let rules = MigrationRules::new(self.options.cpu);
        let draft = PlanDraft {
            migrations_max: self.options.moves_max,
            ..PlanDraft::empty(pool, PlanKind::Balance, rules, SolverUsed::HEURISTIC)
        };
        draft.finish_in_phases(self.options.keep_recovery, self)
    }
}

impl GoalSearch for HeuristicSearch<'_> {
    fn find_goal(&self, pool: &Pool, mode: SearchMode, migrations_max: u32) -> Pool {
        let options = BalanceOptions {
            moves_max: migrations_max,
            ..*self.options
        };
        let mode = match mode {
            SearchMode::Aggressive if !self.may_anneal => SearchMode::Greedy,
            mode => mode,
        };
        balance_if_needed(pool, &options, mode)
    }

    fn uses_annealing(&self, pool: &Pool) -> bool {
        self.may_anneal && can_anneal(pool, self.options)
    }

    fn prune(&self, from: &Pool, to: &Pool) -> Pool {
        prune(from, to, self.options)
    }

    fn violations(&self, pool: &Pool) -> Violations {
        violations(pool, self.options)
    }

    fn required_gain(&self, pool: &Pool, instance: InstanceIndex) -> f64 {
        required_gain(pool, instance, self.options)
    }

    fn reason(&self, context: &MigrationContext<'_>) -> MoveReason {
        migration_reason(context, self.options)
    }
}

#[cfg(feature = "optimal")]
fn finish_optimal(draft: PlanDraft<'_>, options: &BalanceOptions) -> PlanOutcome {
    let search = SolverGuidedSearch {
        goal: draft.goal.clone(),
        heuristic: HeuristicSearch::new(options),
    };
    draft.finish_towards(options.keep_recovery, &search)
}

/// Follows the solver's goal, which ignores host failures, as far as recoverability is preserved.
#[cfg(feature = "optimal")]
struct SolverGuidedSearch<'a> {
    goal: Pool,
    heuristic: HeuristicSearch<'a>,
}

#[cfg(feature = "optimal")]
impl GoalSearch for SolverGuidedSearch<'_> {
    fn find_goal(&self, pool: &Pool, mode: SearchMode, migrations_max: u32) -> Pool {
        match mode {
            SearchMode::PreserveRecovery(exposure) => {
                rebalance_towards(&self.goal, pool, self.heuristic.options, exposure)
            }
            SearchMode::Aggressive | SearchMode::Greedy | SearchMode::MandatoryOnly(_) => {
                self.heuristic.find_goal(pool, mode, migrations_max)
            }
        }
    }

    fn uses_annealing(&self, pool: &Pool) -> bool {
        self.heuristic.uses_annealing(pool)
    }

    fn prune(&self, from: &Pool, to: &Pool) -> Pool {
        self.heuristic.prune(from, to)
    }

    fn violations(&self, pool: &Pool) -> Violations {
        self.heuristic.violations(pool)
    }

    fn required_gain(&self, pool: &Pool, instance: InstanceIndex) -> f64 {
        self.heuristic.required_gain(pool, instance)
    }

    fn reason(&self, context: &MigrationContext<'_>) -> MoveReason {
        self.heuristic.reason(context)
    }
}

#[cfg(not(feature = "optimal"))]
fn finish_optimal(draft: PlanDraft<'_>, options: &BalanceOptions) -> PlanOutcome {
    draft.finish(&|context| migration_reason(context, options))
}

/// Returns the balanced pool, or an unchanged copy if no balancing is needed.
fn balance_if_needed(pool: &Pool, options: &BalanceOptions, mode: SearchMode) -> Pool {
    if needs_balancing(pool, options) {
        rebalance(pool, options, mode)
    } else {
        pool.clone()
    }
}

fn needs_balancing(pool: &Pool, options: &BalanceOptions) -> bool {
    pool.imbalance().value() > options.begin
        || pool.hosts().any(|(host, _)| is_overloaded(pool, host, options))
        || misplaced_instances(pool).next().is_some()
}

/// Returns the migratable instances whose current host violates one of their affinity rules.
fn misplaced_instances(pool: &Pool) -> impl Iterator<Item = InstanceIndex> + '_ {
    pool.instances()
        .filter(|(index, entry)| {
            let counts_for_balance = entry
                .machine
                .is_some_and(|host| pool.host(host).counts_for_balance());
            counts_for_balance && mobility(entry).is_ok() && violated_affinity(pool, *index).is_some()
        })
        .map(|(index, _)| index)
}

/// Returns the violations that must be fixed regardless of the imbalance.
fn violations(pool: &Pool, options: &BalanceOptions) -> Violations {
    let overloaded = pool
        .hosts()
        .filter(|(host, _)| is_overloaded(pool, *host, options));
    let excess = overloaded.map(|(_, entry)| {
        entry.demand.with_margin(options.cpu.deviations) - options.overload * entry.offered_threads
    });
    Violations {
        misplaced: misplaced_instances(pool).count(),
        overload_threads: excess.fold(0.0, |sum, threads| sum + threads),
    }
}

/// Returns the reason for a migration in a balancing plan.
pub(super) fn migration_reason(context: &MigrationContext<'_>, options: &BalanceOptions) -> MoveReason {
    if let Some(rule) = violated_affinity(context.pool, context.migration.instance) {
        return MoveReason::BreaksRule { rule };
    }
    let overloaded = context
        .from
        .filter(|from| is_overloaded(context.pool, *from, options));
    match overloaded {
        Some(from) => MoveReason::Overload {
            load: context.pool.host(from).load().cpu,
        },
        None => MoveReason::Balance { gain: context.gain },
    }
}

fn balanced_enough(pool: &Pool, threshold: f64) -> LeftOut {
    LeftOut {
        instance: None,
        name: None,
        reason: LeftOutReason::BalancedEnough {
            imbalance: pool.imbalance().value(),
            threshold,
        },
    }
}

/// Explains the remaining affinity violations and imbalance: either the pool is balanced enough, or something
/// prevents migrating the instances of the most loaded hosts. Excludes instances that the plan migrates.
fn explain_left_out(outcome: &PlanOutcome, options: &BalanceOptions) -> Vec<LeftOut> {
    let pool = &outcome.end;
    let migrated = migrated_ids(&outcome.plan.steps);
    let is_migrated = |instance: InstanceIndex| migrated.contains(&pool.instance(instance).id);
    let mut rejected = explain_rejected(outcome, options);
    rejected.retain(|(instance, _)| !is_migrated(*instance));
    let mut unmigrated: Vec<InstanceIndex> = misplaced_instances(pool).take(LEFT_OUT_MAX).collect();
    let is_balanced = pool.imbalance().value() <= options.end;
    if !is_balanced {
        for (_, host) in hosts_by_load(pool).iter().take(EXPLAINED_HOSTS_MAX) {
            unmigrated.extend(&pool.host(*host).instances);
        }
    }
    let mut seen: BTreeSet<InstanceIndex> = rejected.iter().map(|(instance, _)| *instance).collect();
    unmigrated.retain(|instance| seen.insert(*instance) && !is_migrated(*instance));
    let is_budget_spent = outcome.migration_count() >= options.moves_max as usize;
    let unmigrated = unmigrated.into_iter().filter_map(|instance| {
        let reason = left_out_reason(pool, instance, options);
        let reason = reason.or_else(|| {
            let moves_max = options.moves_max;
            is_budget_spent.then_some(LeftOutReason::MovesSpent { moves_max })
        });
        Some((instance, reason?))
    });
    let mut explanations: Vec<LeftOut> = rejected
        .into_iter()
        .chain(unmigrated)
        .take(LEFT_OUT_MAX)
        .map(|(instance, reason)| left_out_instance(pool, instance, reason))
        .collect();
    if is_balanced {
        explanations.push(balanced_enough(pool, options.end));
    } else if pool.imbalance().value() <= options.begin && !is_budget_spent {
        // Some migrations might still pay off, but the imbalance is below the start threshold.
        explanations.push(balanced_enough(pool, options.begin));
    }
    explanations
}

/// Lists the instances whose migration was rejected for harming recoverability, each with the affected host
/// failure.
fn explain_rejected(outcome: &PlanOutcome, options: &BalanceOptions) -> Vec<(InstanceIndex, LeftOutReason)> {
    let Some(refusal) = outcome.rejected.refusal.clone() else {
        return Vec::new();
    };
    let pool = &outcome.end;
    let mut recoverability = Recoverability::new(pool, &Policy::default());
    // Check both the rejected plan's destinations and each instance's best single migration.
    let best_singles = hosts_by_load(pool)
        .into_iter()
        .take(EXPLAINED_HOSTS_MAX)
        .flat_map(|(_, host)| pool.host(host).instances.iter().copied())
        .filter_map(|instance| {
            let entry = pool.instance(instance);
            let is_migratable = mobility(entry).is_ok()
                && cooldown_remaining_s(entry, pool.now_s(), options.cooldown_s).is_none();
            let (gain, to) = best_gain(pool, instance, options)?;
            (is_migratable && gain > required_gain(pool, instance, options)).then_some((instance, to))
        });
    let no_valid_host = |to: HostIndex, refusal: Refusal| LeftOutReason::NoPlace {
        nearest: Some(pool.host(to).id),
        refusals: vec![refusal],
    };
    let migrations = &outcome.rejected.migrations;
    let mut seen = BTreeSet::new();
    let individual: Vec<(InstanceIndex, LeftOutReason)> = migrations
        .iter()
        .copied()
        .chain(best_singles)
        .filter_map(|(instance, to)| {
            let failure = recoverability.would_break(pool, instance, to)?;
            seen.insert(instance)
                .then(|| (instance, no_valid_host(to, failure.refusal(pool))))
        })
        .take(LEFT_OUT_MAX)
        .collect();
    if !individual.is_empty() {
        return individual;
    }
    // Each migration is harmless alone; only their combination harms recoverability.
    let combined = migrations.iter().take(LEFT_OUT_MAX);
    combined
        .map(|(instance, to)| (*instance, no_valid_host(*to, refusal.clone())))
        .collect()
}

/// Returns the hosts that count towards the imbalance, most loaded first.
fn hosts_by_load(pool: &Pool) -> Vec<(f64, HostIndex)> {
    let mut hosts: Vec<(f64, HostIndex)> = pool
        .hosts()
        .filter(|(_, entry)| entry.counts_for_balance())
        .map(|(host, entry)| (entry.load().highest(), host))
        .collect();
    hosts.sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)));
    hosts
}

/// Returns why an instance is not migrated, or `None` if nothing prevents a worthwhile migration.
fn left_out_reason(pool: &Pool, instance: InstanceIndex, options: &BalanceOptions) -> Option<LeftOutReason> {
    let entry = pool.instance(instance);
    if let Err(reason) = mobility(entry) {
        return Some(reason);
    }
    if let Some(remaining_s) = cooldown_remaining_s(entry, pool.now_s(), options.cooldown_s) {
        return Some(LeftOutReason::Cooldown { remaining_s });
    }
    let Some((gain, _)) = best_gain(pool, instance, options) else {
        let (nearest, refusals) = nearest_host(pool, instance, &MigrationRules::new(options.cpu));
        return Some(LeftOutReason::NoPlace { nearest, refusals });
    };
    let is_mandatory = violated_affinity(pool, instance).is_some();
    let needed = required_gain(pool, instance, options);
    (gain <= needed && !is_mandatory).then_some(LeftOutReason::GainTooSmall { gain, needed })
}
