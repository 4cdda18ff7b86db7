//! Greedy search over single migrations, highest gain first.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::{HostScope, LocalSearch};
use crate::state::{HostIndex, InstanceIndex};

/// The gain of an instance's best migration when it was last evaluated. It may be stale.
#[derive(Debug, Clone, Copy, PartialEq)]
struct GreedyCandidate {
    gain: f64,
    instance: InstanceIndex,
}

impl Eq for GreedyCandidate {}

impl Ord for GreedyCandidate {
    /// Orders by gain. On a tie, the lower instance index is greater.
    fn cmp(&self, other: &Self) -> Ordering {
        self.gain
            .total_cmp(&other.gain)
            .then(other.instance.cmp(&self.instance))
    }
}

impl PartialOrd for GreedyCandidate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl LocalSearch<'_> {
    /// Applies migrations until none gains more than it costs. A small pool is rescanned after each
    /// migration, a large one only when the candidate queue is empty.
    pub(super) fn migrate_greedily(&mut self) {
        let migrations_per_scan = if self.loads.is_small() { 1 } else { usize::MAX };
        while !self.is_done() {
            let mut candidates = self.all_candidates();
            if candidates.is_empty() {
                return;
            }
            self.apply_candidates(&mut candidates, migrations_per_scan);
        }
    }

    /// Returns every migratable instance whose best migration gains enough.
    fn all_candidates(&self) -> BinaryHeap<GreedyCandidate> {
        let mut candidates = Vec::new();
        for (instance, entry) in self.pool.instances() {
            let counts_for_balance = entry.machine.is_some_and(|host| self.loads.row(host).is_some());
            if counts_for_balance && self.is_migratable(instance) {
                candidates.extend(self.evaluate_candidate(instance).map(|(candidate, _)| candidate));
            }
        }
        BinaryHeap::from(candidates)
    }

    fn evaluate_candidate(&self, instance: InstanceIndex) -> Option<(GreedyCandidate, HostIndex)> {
        let (gain, to) = self.best_destination(instance, HostScope::NotRejected)?;
        (gain > self.gain_threshold(instance)).then_some((GreedyCandidate { gain, instance }, to))
    }

    /// Applies up to `migrations_max` candidates, best first. Gains mostly shrink as the pool becomes
    /// balanced, so the top candidate is re-evaluated before it is applied. Gains that grew are found by the
    /// next full scan.
    fn apply_candidates(&mut self, candidates: &mut BinaryHeap<GreedyCandidate>, migrations_max: usize) {
        let mut applied = 0;
        while applied < migrations_max && !self.is_done() {
            let Some(top) = candidates.pop() else {
                return;
            };
            let Some((current, to)) = self.evaluate_candidate(top.instance) else {
                continue;
            };
            if candidates.peek().is_some_and(|next| *next > current) {
                candidates.push(current);
                continue;
            }
            if !self.preserves_recovery(&[(current.instance, to)]) {
                candidates.extend(
                    self.evaluate_candidate(current.instance)
                        .map(|(candidate, _)| candidate),
                );
                continue;
            }
            self.assign(current.instance, to);
            applied += 1;
            candidates.extend(
                self.evaluate_candidate(current.instance)
                    .map(|(candidate, _)| candidate),
            );
        }
    }

    /// Reverts the migrations of this round that are no longer worth their cost. Returns whether any was
    /// reverted.
    pub(super) fn revert_unprofitable(&mut self) -> bool {
        let migrated: Vec<(InstanceIndex, HostIndex)> = self
            .pool
            .instances()
            .zip(&self.round_hosts)
            .filter(|((_, entry), round_host)| entry.machine != **round_host)
            .filter_map(|((instance, _), round_host)| Some((instance, (*round_host)?)))
            .collect();
        let mut any_reverted = false;
        for (instance, round_host) in migrated {
            let saved_cost = self
                .required_gains
                .get(instance.0 as usize)
                .copied()
                .unwrap_or(0.0);
            let gain = self.loads.gain(&self.pool, instance, round_host);
            if gain.is_some_and(|gain| gain + saved_cost > 0.0)
                && self.rules.fits(&self.pool, instance, round_host)
                && self.preserves_recovery(&[(instance, round_host)])
            {
                self.assign(instance, round_host);
                any_reverted = true;
            }
        }
        any_reverted
    }
}
