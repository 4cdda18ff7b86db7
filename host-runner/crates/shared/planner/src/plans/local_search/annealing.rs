//! Simulated annealing for small pools. It applies random migrations and swaps, accepts worse placements
//! while the temperature is high, and keeps the best placement it visits. This escapes local optima that no
//! single migration or swap can improve.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::LocalSearch;
use super::estimates::ImbalanceEstimates;
use super::load_table::{CpuEstimate, Footprint, LoadTable};
use crate::plans::rules::MigrationRules;
use crate::state::{HostIndex, InstanceEntry, InstanceIndex};

/// Maximum number of migratable instances. In larger pools the run is too short to find an improvement.
const MIGRATABLE_INSTANCES_MAX: usize = 2_000;

/// Iterations per instance-host pair; the total is clamped to the two bounds below.
const ITERATIONS_PER_PAIR: usize = 40;
const ITERATIONS_MIN: usize = 12_000;
const ITERATIONS_MAX: usize = 1_000_000;

/// Minimum gain of a run while budget remains, as a share of the imbalance. This keeps a newly balanced pool
/// unchanged.
const GAIN_MIN: f64 = 0.01;

/// Factor by which a migration's gain must exceed its cost. It favours a few effective migrations over many
/// marginal ones.
const GAIN_PER_COST: f64 = 1.5;

/// Initial temperature, as a share of a typical step's score change. It is divided by the number of hosts,
/// because finer differences matter in larger pools, and capped for small pools.
const INITIAL_TEMPERATURE: f64 = 1.5;
const INITIAL_TEMPERATURE_MAX: f64 = 0.3;

/// Final temperature, as a share of the initial one.
const FINAL_TEMPERATURE_RATIO: f64 = 0.01;

/// Number of steps sampled to estimate the typical score change.
const CALIBRATION_SAMPLES: usize = 64;

/// Returns whether annealing is worthwhile for this many migratable instances.
pub(super) fn is_small_enough(migratable: usize) -> bool {
    migratable <= MIGRATABLE_INSTANCES_MAX
}

/// The instances and hosts from which random steps are drawn.
struct SearchSpace {
    rng: ChaCha8Rng,
    migratable: Vec<InstanceIndex>,
    hosts: Vec<HostIndex>,
    /// Resource use of each instance in the pool.
    footprints: Vec<Footprint>,
    /// Instances that are not on their initial host.
    displaced: Vec<InstanceIndex>,
    /// Whether the migration budget is exhausted. The number of migrations is then fixed, so their cost is
    /// ignored and only the imbalance counts.
    is_budget_spent: bool,
}

impl SearchSpace {
    fn iterations(&self) -> usize {
        let pairs = self.migratable.len().saturating_mul(self.hosts.len());
        pairs
            .saturating_mul(ITERATIONS_PER_PAIR)
            .clamp(ITERATIONS_MIN, ITERATIONS_MAX)
    }

    fn random_instance(&mut self) -> Option<InstanceIndex> {
        let position = self.rng.random_range(0..self.migratable.len().max(1));
        self.migratable.get(position).copied()
    }

    fn random_host(&mut self) -> Option<HostIndex> {
        let position = self.rng.random_range(0..self.hosts.len().max(1));
        self.hosts.get(position).copied()
    }

    fn random_displaced(&mut self) -> Option<InstanceIndex> {
        let position = self.rng.random_range(0..self.displaced.len().max(1));
        self.displaced.get(position).copied()
    }

    fn one_in(&mut self, n: u32) -> bool {
        self.rng.random_range(0..n) == 0
    }
}

/// The steps taken so far, recorded for rollback.
#[derive(Default)]
struct AnnealingRun {
    steps: Vec<(InstanceIndex, HostIndex)>,
    /// Current score: the reduction in imbalance minus the required gains, which are omitted if the budget is
    /// exhausted.
    score: f64,
    best_score: f64,
    steps_to_best: usize,
}

/// A proposed step: the reassignment of one or two instances.
#[derive(Clone, Copy)]
struct Proposal {
    first: (InstanceIndex, HostIndex),
    second: Option<(InstanceIndex, HostIndex)>,
    score: f64,
}

impl Proposal {
    fn migrations(self) -> impl Iterator<Item = (InstanceIndex, HostIndex)> {
        [Some(self.first), self.second].into_iter().flatten()
    }
}

impl LocalSearch<'_> {
    /// Runs simulated annealing and keeps the best placement that is no less balanced than the starting one.
    /// Returns whether annealing was applicable.
    pub(super) fn anneal(&mut self) -> bool {
        let Some(mut space) = self.search_space() else {
            return false;
        };
        let worst_case_loads =
            std::mem::replace(&mut self.loads, LoadTable::new(&self.pool, CpuEstimate::Midpoint));
        let initial = ImbalanceEstimates::from_pool(&self.pool);
        let gain_min = if space.is_budget_spent {
            0.0
        } else {
            GAIN_MIN * self.loads.imbalance().value()
        };
        let mut run = AnnealingRun::default();
        let mut temperature = (INITIAL_TEMPERATURE / self.loads.host_count()).min(INITIAL_TEMPERATURE_MAX)
            * self.typical_score_change(&mut space);
        let iterations = space.iterations();
        #[expect(clippy::cast_precision_loss, reason = "at most ITERATIONS_MAX")]
        let cooling = libm::pow(FINAL_TEMPERATURE_RATIO, 1.0 / iterations as f64);
        for _ in 0..iterations {
            temperature *= cooling;
            let sample: f64 = space.rng.random_range(0.0..1.0);
            if let Some(proposal) = self
                .random_proposal(&mut space)
                .filter(|proposal| proposal.score > temperature * libm::log(sample))
                && self.try_apply(proposal, &mut space, &mut run)
                && run.score > run.best_score
                && initial.is_matched_by(&self.pool)
            {
                run.best_score = run.score;
                run.steps_to_best = run.steps.len();
            }
        }
        let steps_to_keep = if run.best_score > gain_min {
            run.steps_to_best
        } else {
            0
        };
        while run.steps.len() > steps_to_keep {
            if let Some((instance, before)) = run.steps.pop() {
                self.assign(instance, before);
            }
        }
        self.loads = if steps_to_keep == 0 {
            worst_case_loads
        } else {
            LoadTable::new(&self.pool, CpuEstimate::WorstCase)
        };
        true
    }

    /// Returns the search space, or `None` if it is empty or too large.
    fn search_space(&self) -> Option<SearchSpace> {
        let is_candidate = |(index, entry): &(InstanceIndex, &InstanceEntry)| {
            let counts_for_balance = entry.machine.is_some_and(|host| self.loads.row(host).is_some());
            counts_for_balance && self.is_migratable(*index)
        };
        let migratable: Vec<InstanceIndex> = self
            .pool
            .instances()
            .filter(is_candidate)
            .map(|(index, _)| index)
            .collect();
        let hosts: Vec<HostIndex> = self.loads.iter().map(|row| row.host).collect();
        if migratable.is_empty() || !is_small_enough(migratable.len()) || hosts.len() < 2 {
            return None;
        }
        let is_displaced = |instance: &InstanceIndex| {
            let host = self.pool.instance(*instance).machine;
            !self.is_initial_host(*instance, host)
        };
        Some(SearchSpace {
            rng: ChaCha8Rng::seed_from_u64(self.options.how.seed),
            displaced: migratable.iter().copied().filter(is_displaced).collect(),
            migratable,
            hosts,
            is_budget_spent: self.migrations_left == 0,
            footprints: self
                .pool
                .instances()
                .map(|(_, entry)| Footprint::new(entry, CpuEstimate::Midpoint))
                .collect(),
        })
    }

    /// Estimates the mean absolute score change of a step.
    fn typical_score_change(&self, space: &mut SearchSpace) -> f64 {
        let mut sum = 0.0;
        let mut count = 0.0;
        for _ in 0..CALIBRATION_SAMPLES {
            if let Some(proposal) = self.random_proposal(space) {
                sum += proposal.score.abs();
                count += 1.0;
            }
        }
        if count > 0.0 { sum / count } else { 0.0 }
    }

    /// Draws a random step: a migration, a swap, or the return of one instance to its initial host,
    /// optionally with another instance migrating instead. Such a trade is how the search continues once the
    /// budget is exhausted.
    fn random_proposal(&self, space: &mut SearchSpace) -> Option<Proposal> {
        let instance = space.random_instance()?;
        let source = self.pool.instance(instance).machine?;
        if space.one_in(3) {
            let other = space.random_instance()?;
            let other_host = self
                .pool
                .instance(other)
                .machine
                .filter(|other_host| *other_host != source)?;
            return self.score_proposal(space, (instance, other_host), Some((other, source)));
        }
        let to = space.random_host()?;
        let exceeds_budget = self.budget_needed(instance, to) > self.migrations_left;
        if !exceeds_budget && !space.one_in(3) {
            return self.score_proposal(space, (instance, to), None);
        }
        let other = space.random_displaced().filter(|other| *other != instance)?;
        let initial_host = self.initial_hosts.get(other.0 as usize).copied().flatten()?;
        if !exceeds_budget && space.one_in(2) {
            return self.score_proposal(space, (other, initial_host), None);
        }
        let to = if space.one_in(2) {
            self.pool.instance(other).machine?
        } else {
            to
        };
        self.score_proposal(space, (instance, to), Some((other, initial_host)))
    }

    /// Scores a step. Returns `None` if it changes nothing or exceeds the migration budget.
    fn score_proposal(
        &self,
        space: &SearchSpace,
        first: (InstanceIndex, HostIndex),
        second: Option<(InstanceIndex, HostIndex)>,
    ) -> Option<Proposal> {
        let proposal = Proposal {
            first,
            second,
            score: 0.0,
        };
        if !self.is_within_budget(proposal) {
            return None;
        }
        let transfer = |(instance, to): (InstanceIndex, HostIndex)| {
            let from = self.pool.instance(instance).machine.filter(|from| *from != to)?;
            let added_cost = if space.is_budget_spent {
                0.0
            } else {
                self.assignment_cost(instance, to) - self.assignment_cost(instance, from)
            };
            Some(((space.footprints.get(instance.0 as usize)?, from, to), added_cost))
        };
        let (first_transfer, mut added_cost) = transfer(first)?;
        let gain = match second {
            None => self.loads.transfer_gain(&[first_transfer])?,
            Some(second) => {
                let (second_transfer, second_cost) = transfer(second)?;
                added_cost += second_cost;
                self.loads.transfer_gain(&[first_transfer, second_transfer])?
            }
        };
        Some(Proposal {
            score: gain - GAIN_PER_COST * added_cost,
            ..proposal
        })
    }

    /// Returns the cost of having the instance on this host: zero if it was there at the start of the round.
    fn assignment_cost(&self, instance: InstanceIndex, host: HostIndex) -> f64 {
        let round_host = self.round_hosts.get(instance.0 as usize).copied().flatten();
        if round_host == Some(host) {
            return 0.0;
        }
        self.required_gains
            .get(instance.0 as usize)
            .copied()
            .unwrap_or(0.0)
    }

    /// Applies the step if it fits, and returns whether it did.
    fn try_apply(&mut self, proposal: Proposal, space: &mut SearchSpace, run: &mut AnnealingRun) -> bool {
        let fits = match proposal.second {
            None => self.fits(proposal.first),
            Some(second) => self.fit_together(&[proposal.first, second], &Self::fits),
        };
        if !fits {
            return false;
        }
        // Apply returns first, because they free budget for the other migration.
        let mut migrations: Vec<_> = proposal.migrations().collect();
        migrations.sort_by_key(|(instance, to)| !self.is_initial_host(*instance, Some(*to)));
        for (instance, to) in migrations {
            let Some(from) = self.pool.instance(instance).machine else {
                continue;
            };
            self.assign(instance, to);
            run.steps.push((instance, from));
            match (
                self.is_initial_host(instance, Some(from)),
                self.is_initial_host(instance, Some(to)),
            ) {
                (true, false) => space.displaced.push(instance),
                (false, true) => space.displaced.retain(|second| *second != instance),
                (true, true) | (false, false) => {}
            }
        }
        run.score += proposal.score;
        true
    }

    /// Returns whether the instance fits on the host. Its initial host may take it back beyond the CPU limit,
    /// provided that the host does not become overloaded and has received no other instance.
    fn fits(&self, (instance, to): (InstanceIndex, HostIndex)) -> bool {
        let restores_initial = || {
            let entry = self.pool.host(to);
            let mut demand = entry.demand;
            demand.add(self.pool.instance(instance).demand);
            self.is_initial_host(instance, Some(to))
                && demand.with_margin(self.options.cpu.deviations)
                    <= self.options.overload * entry.offered_threads
                && entry
                    .instances
                    .iter()
                    .all(|other| self.is_initial_host(*other, Some(to)))
        };
        self.rules.fits(&self.pool, instance, to)
            || (restores_initial() && MigrationRules::fits_ignoring_cpu(&self.pool, instance, to))
    }

    fn is_within_budget(&self, proposal: Proposal) -> bool {
        let needed: u32 = proposal
            .migrations()
            .map(|(instance, to)| self.budget_needed(instance, to))
            .sum();
        let refunded = proposal.migrations().filter(|(instance, to)| {
            let from = self.pool.instance(*instance).machine;
            !self.is_initial_host(*instance, from) && self.is_initial_host(*instance, Some(*to))
        });
        let refunded = u32::try_from(refunded.count()).unwrap_or(0);
        needed <= self.migrations_left.saturating_add(refunded)
    }
}
