//! Grid search for the consolidation policy's settings, with cross-validation over the PlanetLab days.
//!
//! Every candidate runs once on every day. Each fold selects the cheapest candidate on its training days and
//! evaluates it on the held-out days, which estimates the performance on unseen data. The recommended
//! settings are the cheapest over all days.

use serde::{Deserialize, Serialize};

use super::metrics::Totals;
use super::planetlab::Day;
use super::policies::{PolicyName, Settings};
use super::power::PowerCurveError;
use super::world::MemoryMode;

/// Cost of unmet CPU demand: 1 % of demand withheld weighs as much as 5 % of the energy lower bound.
const WITHHELD_CPU_WEIGHT: f64 = 5.0;
/// Limits that a candidate must meet on every training day. They are tighter than the targets (1, 1, 0.2,
/// 1.25) to allow for variation between days.
const TRAINING_LIMITS: Ratios = Ratios {
    energy_vs_lr: 0.95,
    slav_vs_iqr: 0.5,
    migrations_vs_iqr: 0.15,
    energy_vs_floor: 1.2,
    withheld: 0.02,
};

/// A policy's results for one day, relative to the baselines.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Ratios {
    /// Energy ÷ that of LR-MMT 1.2.
    pub energy_vs_lr: f64,
    /// SLA violation ÷ that of IQR-MMT 1.5.
    pub slav_vs_iqr: f64,
    /// Migrations ÷ those of IQR-MMT 1.5.
    pub migrations_vs_iqr: f64,
    /// Energy ÷ the day's lower bound.
    pub energy_vs_floor: f64,
    /// Unmet CPU demand ÷ total demand.
    pub withheld: f64,
}

impl Ratios {
    /// Returns the objective by which candidates are ranked. Lower is better.
    pub fn cost(&self) -> f64 {
        self.energy_vs_floor + WITHHELD_CPU_WEIGHT * self.withheld
    }

    fn is_within(&self, limits: &Self) -> bool {
        self.energy_vs_lr <= limits.energy_vs_lr
            && self.slav_vs_iqr <= limits.slav_vs_iqr
            && self.migrations_vs_iqr <= limits.migrations_vs_iqr
            && self.energy_vs_floor <= limits.energy_vs_floor
            && self.withheld <= limits.withheld
    }
}

/// Reference results for one day.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Baselines {
    /// Results of CloudSim's IQR-MMT 1.5.
    pub iqr: Totals,
    /// Results of CloudSim's LR-MMT 1.2.
    pub lr: Totals,
    /// Lower bound on the day's energy, in kWh.
    pub floor_kwh: f64,
}

impl Baselines {
    /// Runs the reference policies on `day`.
    pub fn of(day: &Day) -> Result<Self, PowerCurveError> {
        Ok(Self {
            iqr: day.run_as_cloudsim(PolicyName::IqrMmt)?.totals,
            lr: day.run_as_cloudsim(PolicyName::LrMmt)?.totals,
            floor_kwh: day.floor_kwh(),
        })
    }

    /// Returns `totals` relative to these baselines.
    pub fn ratios(&self, totals: &Totals) -> Ratios {
        #[expect(clippy::cast_precision_loss, reason = "migration counts are far below 2^52")]
        let migrations = |totals: &Totals| totals.migrations as f64;
        Ratios {
            energy_vs_lr: totals.energy_kwh / self.lr.energy_kwh,
            slav_vs_iqr: totals.slav / self.iqr.slav,
            migrations_vs_iqr: migrations(totals) / migrations(&self.iqr),
            energy_vs_floor: totals.energy_kwh / self.floor_kwh,
            withheld: totals.withheld,
        }
    }
}

/// One set of settings and its results on every day.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Candidate {
    /// The settings tested.
    pub settings: Settings,
    /// Results, in the order of the days.
    pub days: Vec<Ratios>,
}

impl Candidate {
    /// Returns whether the candidate meets [`TRAINING_LIMITS`] on all of `days`, and its mean cost on them.
    fn score(&self, days: &[usize]) -> (bool, f64) {
        let results = || days.iter().filter_map(|&day| self.days.get(day));
        let sum: f64 = results().map(Ratios::cost).sum();
        #[expect(clippy::cast_precision_loss, reason = "there are only a few days")]
        let count = days.len() as f64;
        (
            results().all(|ratios| ratios.is_within(&TRAINING_LIMITS)),
            sum / count,
        )
    }
}

/// One cross-validation fold.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Fold {
    /// Indices of the held-out days.
    pub left_out: Vec<usize>,
    /// The settings selected on the remaining days.
    pub settings: Settings,
    /// Results of those settings on the held-out days, in the same order.
    pub judged: Vec<Ratios>,
}

/// The result of tuning.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Tuning {
    /// All cross-validation folds.
    pub folds: Vec<Fold>,
    /// The cheapest candidate over all days.
    pub chosen: Candidate,
}

/// Returns the search grid. Settings that are not varied come from [`Settings::default`].
pub fn grid() -> Vec<Settings> {
    let mut grid = Vec::new();
    for fast_half_life in [2.0, 3.0, 6.0] {
        for fast_share in [0.4, 0.6, 0.8] {
            for hot in [0.85, 0.9, 0.95] {
                for relief_z in [0.5, 1.0] {
                    for pack_z in [0.8, 1.0, 1.2, 1.4] {
                        let mut settings = Settings::default();
                        settings.demand.fast_half_life = fast_half_life;
                        settings.demand.fast_share = fast_share;
                        settings.plan.hot = hot;
                        settings.plan.relief_z = relief_z;
                        settings.plan.pack_z = pack_z;
                        grid.push(settings);
                    }
                }
            }
        }
    }
    grid
}

/// Runs `settings` on every day.
pub fn evaluate_candidate(
    settings: Settings,
    days: &[(Day, Baselines)],
) -> Result<Candidate, PowerCurveError> {
    let results = days.iter().map(|(day, baselines)| {
        let report = day.run(settings, MemoryMode::Cloudsim)?;
        Ok(baselines.ratios(&report.totals))
    });
    Ok(Candidate {
        settings,
        days: results.collect::<Result<_, _>>()?,
    })
}

/// Selects the best of `candidates`, which must have run on the same days, and cross-validates the selection.
///
/// Uses leave-two-out, or leave-one-out for fewer than four days. Returns `None` if there are no candidates
/// or fewer than two days.
pub fn tune(candidates: &[Candidate]) -> Option<Tuning> {
    let days = candidates.first()?.days.len();
    if days < 2 {
        return None;
    }
    let all: Vec<usize> = (0..days).collect();
    let mut folds = Vec::new();
    for held_out in holdout_sets(days) {
        let training: Vec<usize> = all
            .iter()
            .copied()
            .filter(|day| !held_out.contains(day))
            .collect();
        let chosen = cheapest(candidates, &training)?;
        let validation = held_out
            .iter()
            .filter_map(|&day| chosen.days.get(day).copied())
            .collect();
        folds.push(Fold {
            left_out: held_out,
            settings: chosen.settings,
            judged: validation,
        });
    }
    Some(Tuning {
        folds,
        chosen: cheapest(candidates, &all)?.clone(),
    })
}

fn holdout_sets(days: usize) -> Vec<Vec<usize>> {
    if days < 4 {
        return (0..days).map(|day| vec![day]).collect();
    }
    (0..days)
        .flat_map(|first| (first + 1..days).map(move |second| vec![first, second]))
        .collect()
}

/// Returns the cheapest candidate within the limits, or the cheapest overall if none is.
fn cheapest<'a>(candidates: &'a [Candidate], days: &[usize]) -> Option<&'a Candidate> {
    candidates.iter().min_by(|a, b| {
        let ((a_qualifies, a_cost), (b_qualifies, b_cost)) = (a.score(days), b.score(days));
        b_qualifies.cmp(&a_qualifies).then(a_cost.total_cmp(&b_cost))
    })
}
