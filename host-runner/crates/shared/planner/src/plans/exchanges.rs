//! Detects exchanges: migrations that lower the imbalance only in combination. In a swap, for example, the
//! first migration may raise the imbalance until the second completes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::plan::{Move, MoveReason, Step};

/// Groups each balancing migration that gains nothing alone with the migrations that make it pay off, and
/// labels them as an exchange. `gains` holds each migration's reduction in imbalance, in step order.
pub(super) fn label_exchanges(steps: &mut [Step], gains: &[f64]) {
    let reasons = {
        let migrations: Vec<(&Move, f64)> = steps
            .iter()
            .flat_map(|step| &step.moves)
            .zip(gains.iter().copied())
            .collect();
        ExchangeSets::new(&migrations).reasons(&migrations)
    };
    let migrations = steps.iter_mut().flat_map(|step| &mut step.moves);
    for (migration, reason) in migrations.zip(reasons) {
        if let Some(reason) = reason {
            migration.reason = reason;
        }
    }
}

/// Disjoint sets of migrations, by index, that pay off together.
struct ExchangeSets {
    /// The set that each migration belongs to. Most sets have a single member.
    set_of: Vec<usize>,
    sets: Vec<BTreeSet<usize>>,
    /// Each set's reduction in imbalance.
    gains: Vec<f64>,
}

impl ExchangeSets {
    fn new(migrations: &[(&Move, f64)]) -> Self {
        let mut sets = Self {
            set_of: (0..migrations.len()).collect(),
            sets: (0..migrations.len())
                .map(|index| BTreeSet::from([index]))
                .collect(),
            gains: migrations.iter().map(|(_, gain)| *gain).collect(),
        };
        let by_host = migrations_by_host(migrations);
        let mut best_first: Vec<usize> = Vec::new();
        for (index, (migration, gain)) in migrations.iter().enumerate() {
            if !is_balancing(migration) || *gain > 0.0 {
                continue;
            }
            let mut related: Vec<usize> = migration
                .from
                .iter()
                .chain([&migration.to])
                .filter_map(|host| by_host.get(host))
                .flatten()
                .copied()
                .collect();
            related.sort_by_key(|other| {
                migrations
                    .get(*other)
                    .map(|(other, _)| Reverse(closeness(migration, other)))
            });
            sets.merge_until_positive(index, &related);
            if sets.set_gain(index) <= 0.0 {
                if best_first.is_empty() {
                    best_first.extend(0..migrations.len());
                    best_first.sort_by(|a, b| sets.set_gain(*b).total_cmp(&sets.set_gain(*a)));
                }
                sets.merge_until_positive(index, &best_first);
            }
        }
        sets
    }

    /// Merges a migration's set with the sets of `others` that have a positive gain, in order, until the
    /// combined gain is positive.
    fn merge_until_positive(&mut self, index: usize, others: &[usize]) {
        for other in others {
            if self.set_gain(index) > 0.0 {
                return;
            }
            if self.set_gain(*other) > 0.0 {
                self.merge(index, *other);
            }
        }
    }

    fn set(&self, index: usize) -> Option<&BTreeSet<usize>> {
        self.sets.get(*self.set_of.get(index)?)
    }

    fn set_gain(&self, index: usize) -> f64 {
        let gain = self.set_of.get(index).and_then(|set| self.gains.get(*set));
        gain.copied().unwrap_or(0.0)
    }

    fn merge(&mut self, index: usize, other: usize) {
        let (Some(&into), Some(&from)) = (self.set_of.get(index), self.set_of.get(other)) else {
            return;
        };
        if into == from {
            return;
        }
        let members = self.sets.get_mut(from).map(std::mem::take).unwrap_or_default();
        for member in &members {
            if let Some(set) = self.set_of.get_mut(*member) {
                *set = into;
            }
        }
        if let Some(set) = self.sets.get_mut(into) {
            set.extend(members);
        }
        let merged_gain = self.gains.get_mut(from).map(std::mem::take).unwrap_or_default();
        if let Some(gain) = self.gains.get_mut(into) {
            *gain += merged_gain;
        }
    }

    /// Returns the exchange reason for each migration that is part of an exchange, and `None` for the rest.
    fn reasons(&self, migrations: &[(&Move, f64)]) -> Vec<Option<MoveReason>> {
        let reason = |(index, (migration, _)): (usize, &(&Move, f64))| {
            let set = self.set(index).filter(|set| set.len() > 1)?;
            let mut with: Vec<Uuid> = Vec::new();
            for (other, _) in set.iter().filter_map(|member| migrations.get(*member)) {
                if other.instance != migration.instance && !with.contains(&other.instance) {
                    with.push(other.instance);
                }
            }
            is_balancing(migration).then(|| MoveReason::Exchange {
                with,
                gain: self.set_gain(index),
            })
        };
        migrations.iter().enumerate().map(reason).collect()
    }
}

fn is_balancing(migration: &Move) -> bool {
    matches!(migration.reason, MoveReason::Balance { .. })
}

/// Maps each host to the indices of the migrations that have it as source or destination.
fn migrations_by_host(migrations: &[(&Move, f64)]) -> BTreeMap<Uuid, Vec<usize>> {
    let mut by_host: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    for (index, (migration, _)) in migrations.iter().enumerate() {
        for host in migration.from.iter().chain([&migration.to]) {
            by_host.entry(*host).or_default().push(index);
        }
    }
    by_host
}

/// Scores how closely two migrations are related: 2 for a swap, 1 if the source of one is the destination of
/// the other, otherwise 0.
fn closeness(migration: &Move, other: &Move) -> u8 {
    u8::from(migration.from == Some(other.to)) + u8::from(other.from == Some(migration.to))
}
