//! Local search for load balancing: applies the migrations and swaps that lower the imbalance by more than
//! they cost, best first.
//!
//! The imbalance is stored as running sums (see [`Imbalance`](crate::state::Imbalance)), so a migration's
//! gain depends only on its two hosts. Evaluating a candidate takes a few nanoseconds regardless of pool
//! size.

mod annealing;
mod estimates;
mod greedy;
mod load_table;
mod mandatory;
mod recovery_check;
mod swaps;

use estimates::ImbalanceEstimates;
use load_table::{CpuEstimate, LoadTable};
use recovery_check::RecoveryCheck;

use super::goal_search::SearchMode;
use super::migration_time;
use super::options::BalanceOptions;
use super::rules::{MigrationRules, cooldown_remaining_s, mobility};
use crate::Pool;
#[cfg(feature = "optimal")]
use crate::placement::FailureExposure;
use crate::state::{HostIndex, InstanceEntry, InstanceIndex};

/// Maximum number of times the search restarts from its own result. It usually converges much sooner.
const ROUNDS_MAX: u32 = 16;

/// Returns a more balanced placement of the pool's instances.
///
/// An aggressive search finds better placements, but they may be hard to reach because their migrations can
/// depend on each other's capacity in a cycle.
pub(super) fn rebalance(pool: &Pool, options: &BalanceOptions, mode: SearchMode) -> Pool {
    let mut search = LocalSearch::new(pool, options, mode);
    search.improve(mode);
    let may_improve = search.is_imbalanced && search.migrations_left == 0 && search.loads.is_small();
    if may_improve && matches!(mode, SearchMode::Aggressive | SearchMode::Greedy) {
        return compare_with_greedy(search.pool, pool, options, mode);
    }
    search.pool
}

/// Compares a result that exhausted the migration budget with the greedy baseline of repeatedly applying the
/// best single migration. Returns `result` if it is at least as balanced, otherwise the baseline, refined by
/// annealing in aggressive mode.
fn compare_with_greedy(result: Pool, pool: &Pool, options: &BalanceOptions, mode: SearchMode) -> Pool {
    let mut search = LocalSearch::new(pool, options, mode);
    search.start_round();
    search.fix_affinity_violations();
    search.migrate_greedily();
    if ImbalanceEstimates::from_pool(&search.pool).is_matched_by(&result) {
        return result;
    }
    if mode == SearchMode::Aggressive {
        search.anneal();
    }
    search.pool
}

/// Approaches `goal` within the given failure exposure: applies the goal's harmless migrations, then any
/// others that help.
#[cfg(feature = "optimal")]
pub(super) fn rebalance_towards(
    goal: &Pool,
    pool: &Pool,
    options: &BalanceOptions,
    exposure: FailureExposure,
) -> Pool {
    let mode = SearchMode::PreserveRecovery(exposure);
    let mut search = LocalSearch::new(pool, options, mode);
    search.approach_goal(goal);
    search.improve(mode);
    search.pool
}

/// Returns `to` after reverting the migrations from `from` that are not worth their cost.
pub(super) fn prune(from: &Pool, to: &Pool, options: &BalanceOptions) -> Pool {
    let mut search = LocalSearch::new(from, options, SearchMode::Greedy);
    search.start_round();
    for (instance, entry) in to.instances() {
        if let Some(host) = entry.machine
            && from.instance(instance).machine != Some(host)
        {
            search.assign(instance, host);
        }
    }
    for _ in 0..ROUNDS_MAX {
        if !search.revert_unprofitable() {
            break;
        }
    }
    search.pool
}

/// Returns whether the pool is small enough for an aggressive search to use simulated annealing.
pub(super) fn can_anneal(pool: &Pool, options: &BalanceOptions) -> bool {
    let migratable = pool.instances().filter(|(_, entry)| {
        let counts_for_balance = entry
            .machine
            .is_some_and(|host| pool.host(host).counts_for_balance());
        counts_for_balance && !is_frozen(entry, pool.now_s(), options)
    });
    annealing::is_small_enough(migratable.count())
}

/// Returns whether the instance cannot be migrated or is in its cooldown.
fn is_frozen(entry: &InstanceEntry, now_s: i64, options: &BalanceOptions) -> bool {
    mobility(entry).is_err() || cooldown_remaining_s(entry, now_s, options.cooldown_s).is_some()
}

/// Returns whether the host is expected to run out of CPU.
pub(super) fn is_overloaded(pool: &Pool, host: HostIndex, options: &BalanceOptions) -> bool {
    let entry = pool.host(host);
    entry.counts_for_balance()
        && entry.demand.with_margin(options.cpu.deviations) > options.overload * entry.offered_threads
        && !entry.instances.is_empty()
}

/// Returns the gain and destination of the instance's best single migration, or `None` if no host can take
/// it.
pub(super) fn best_gain(
    pool: &Pool,
    instance: InstanceIndex,
    options: &BalanceOptions,
) -> Option<(f64, HostIndex)> {
    let loads = LoadTable::new(pool, CpuEstimate::Expected);
    let rules = MigrationRules::new(options.cpu);
    loads.best_destination(pool, instance, &rules, &|_| false)
}

/// Returns the reduction in imbalance that a migration must exceed. Costs are expressed relative to one
/// host's load, whereas the imbalance averages over all hosts.
pub(super) fn required_gain(pool: &Pool, instance: InstanceIndex, options: &BalanceOptions) -> f64 {
    let hosts = f64::from(pool.imbalance().hosts().max(1));
    options
        .cost
        .of_duration(migration_time::seconds_from_source(pool, instance))
        / hosts
}

/// Which destination hosts to consider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HostScope {
    All,
    NotRejected,
}

struct LocalSearch<'a> {
    options: &'a BalanceOptions,
    rules: MigrationRules,
    pool: Pool,
    loads: LoadTable,
    /// Each instance's host at the start of the round.
    round_hosts: Vec<Option<HostIndex>>,
    /// Mask of the instances that must not be migrated.
    frozen: Vec<bool>,
    /// The gain that each instance's migration must exceed.
    required_gains: Vec<f64>,
    /// Each instance's host at the start of the search.
    initial_hosts: Vec<Option<HostIndex>>,
    /// Remaining budget: how many more instances may end up off their initial host.
    migrations_left: u32,
    /// Whether the imbalance exceeds the start threshold. If not, only mandatory migrations are made.
    is_imbalanced: bool,
    /// Rejects migrations that harm recoverability, if enabled.
    recovery_check: Option<RecoveryCheck>,
}

impl<'a> LocalSearch<'a> {
    fn new(pool: &Pool, options: &'a BalanceOptions, mode: SearchMode) -> Self {
        let now_s = pool.now_s();
        let frozen = pool
            .instances()
            .map(|(_, entry)| is_frozen(entry, now_s, options))
            .collect();
        let loads = LoadTable::new(pool, CpuEstimate::WorstCase);
        let hosts = loads.host_count();
        let required_gains = pool
            .instances()
            .map(|(index, _)| {
                options
                    .cost
                    .of_duration(migration_time::seconds_from_source(pool, index))
                    / hosts
            })
            .collect();
        Self {
            options,
            rules: MigrationRules::new(options.cpu),
            pool: pool.clone(),
            loads,
            round_hosts: Vec::new(),
            frozen,
            required_gains,
            initial_hosts: pool.instances().map(|(_, entry)| entry.machine).collect(),
            migrations_left: options.moves_max,
            is_imbalanced: pool.imbalance().value() > options.begin,
            recovery_check: match mode {
                SearchMode::PreserveRecovery(exposure) | SearchMode::MandatoryOnly(exposure) => {
                    RecoveryCheck::new(pool, exposure)
                }
                SearchMode::Aggressive | SearchMode::Greedy => None,
            },
        }
    }

    fn improve(&mut self, mode: SearchMode) {
        if let SearchMode::MandatoryOnly(_) = mode {
            self.start_round();
            self.fix_affinity_violations();
            self.relieve_overloaded_hosts();
            return;
        }
        for _ in 0..ROUNDS_MAX {
            self.start_round();
            self.fix_affinity_violations();
            self.relieve_overloaded_hosts();
            if !self.is_done() {
                self.hill_climb();
                if mode == SearchMode::Aggressive && self.anneal() {
                    self.hill_climb();
                }
            }
            // Every migration gained more than it cost, and any budget freed by reverting one would just be
            // spent again.
            if self.migrations_left == 0 {
                break;
            }
            self.revert_unprofitable();
            if !self.has_changed() {
                break;
            }
        }
    }

    /// Applies each migration towards `goal` that fits and preserves recoverability, repeating until no more
    /// can be applied.
    #[cfg(feature = "optimal")]
    fn approach_goal(&mut self, goal: &Pool) {
        self.start_round();
        let mut pending: Vec<(InstanceIndex, HostIndex)> = self
            .pool
            .instances()
            .filter(|(instance, _)| self.is_migratable(*instance))
            .filter_map(|(instance, entry)| {
                let to = goal.instance(instance).machine?;
                (entry.machine != Some(to)).then_some((instance, to))
            })
            .collect();
        loop {
            let before = pending.len();
            pending.retain(|(instance, to)| {
                let can_apply = self.migrations_left > 0
                    && self.rules.fits(&self.pool, *instance, *to)
                    && self.preserves_recovery(&[(*instance, *to)]);
                if can_apply {
                    self.assign(*instance, *to);
                }
                !can_apply
            });
            if pending.len() == before {
                return;
            }
        }
    }

    /// Applies migrations and swaps until none gains more than it costs.
    fn hill_climb(&mut self) {
        loop {
            self.migrate_greedily();
            if !self.swap_pass() {
                return;
            }
        }
    }

    fn start_round(&mut self) {
        self.round_hosts = self.pool.instances().map(|(_, entry)| entry.machine).collect();
        if let Some(recovery_check) = &mut self.recovery_check {
            recovery_check.start_round();
        }
    }

    fn has_changed(&self) -> bool {
        self.pool
            .instances()
            .zip(&self.round_hosts)
            .any(|((_, entry), round_host)| entry.machine != *round_host)
    }

    fn is_migratable(&self, instance: InstanceIndex) -> bool {
        !self.frozen.get(instance.0 as usize).copied().unwrap_or(true)
    }

    /// Returns the gain that migrating the instance must exceed now. An instance already migrated in this
    /// round has paid its cost, whichever host it ends on.
    fn gain_threshold(&self, instance: InstanceIndex) -> f64 {
        const GAIN_EPSILON: f64 = 1e-12;
        let round_host = self.round_hosts.get(instance.0 as usize).copied().flatten();
        if round_host != self.pool.instance(instance).machine {
            return GAIN_EPSILON;
        }
        let required = self
            .required_gains
            .get(instance.0 as usize)
            .copied()
            .unwrap_or(f64::INFINITY);
        required.max(GAIN_EPSILON)
    }

    /// Returns whether to stop balancing. The stop threshold is lower than the start threshold.
    fn is_done(&self) -> bool {
        !self.is_imbalanced || self.pool.imbalance().value() <= self.options.end || self.migrations_left == 0
    }

    /// Returns whether applying all of these migrations preserves recoverability.
    fn preserves_recovery(&mut self, migrations: &[(InstanceIndex, HostIndex)]) -> bool {
        match &mut self.recovery_check {
            Some(recovery_check) => recovery_check.try_admit(&self.pool, migrations),
            None => true,
        }
    }

    /// Returns the gain and destination of the instance's best migration among the selected hosts.
    fn best_destination(&self, instance: InstanceIndex, scope: HostScope) -> Option<(f64, HostIndex)> {
        let is_rejected = |host| {
            let recovery_check = self
                .recovery_check
                .as_ref()
                .filter(|_| scope == HostScope::NotRejected);
            recovery_check.is_some_and(|recovery_check| recovery_check.is_rejected(instance, host))
        };
        self.loads
            .best_destination(&self.pool, instance, &self.rules, &is_rejected)
    }

    /// Applies a mandatory migration regardless of its effect on recoverability.
    fn force_assign(&mut self, instance: InstanceIndex, to: HostIndex) {
        if let Some(recovery_check) = &mut self.recovery_check {
            recovery_check.force(&self.pool, instance, to);
        }
        self.assign(instance, to);
    }

    fn assign(&mut self, instance: InstanceIndex, to: HostIndex) {
        if let Some(recovery_check) = &mut self.recovery_check {
            recovery_check.record(&self.pool, instance, to);
        }
        let from = self.pool.instance(instance).machine;
        match (
            self.is_initial_host(instance, from),
            self.is_initial_host(instance, Some(to)),
        ) {
            (true, false) => self.migrations_left = self.migrations_left.saturating_sub(1),
            (false, true) => self.migrations_left = self.migrations_left.saturating_add(1),
            (true, true) | (false, false) => {}
        }
        self.pool.assign(instance, to);
        self.loads.refresh(&self.pool, to);
        if let Some(from) = from {
            self.loads.refresh(&self.pool, from);
        }
    }

    /// Returns whether the instance was on this host at the start of the search.
    fn is_initial_host(&self, instance: InstanceIndex, host: Option<HostIndex>) -> bool {
        self.initial_hosts.get(instance.0 as usize).copied().flatten() == host
    }

    /// Returns the budget that migrating the instance to `to` consumes: zero if it has already left its
    /// initial host.
    fn budget_needed(&self, instance: InstanceIndex, to: HostIndex) -> u32 {
        let is_on_initial_host = self.is_initial_host(instance, self.pool.instance(instance).machine);
        u32::from(is_on_initial_host && !self.is_initial_host(instance, Some(to)))
    }

    /// Returns the host's migratable instances, sorted so that the result does not depend on assignment
    /// order.
    fn migratable_on(&self, host: HostIndex) -> Vec<InstanceIndex> {
        let mut migratable: Vec<InstanceIndex> = self
            .pool
            .host(host)
            .instances
            .iter()
            .copied()
            .filter(|instance| self.is_migratable(*instance))
            .collect();
        migratable.sort_unstable();
        migratable
    }
}
