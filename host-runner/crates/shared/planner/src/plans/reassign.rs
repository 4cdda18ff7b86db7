//! Heuristic that finds new hosts for a set of instances, as a drain or recovery needs.
//!
//! Instances are placed hardest first, evicting other instances if necessary. If some remain unplaced, the
//! search retries in other orders.

use std::cmp::Reverse;

use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;

use super::affinity_groups::{group_fits, has_affinity, must_colocate};
use super::evictions::{EvictionOption, EvictionSearch};
use super::masks::{in_mask, instance_mask};
use super::migration_time;
use super::options::MoveCost;
use super::rules::MigrationRules;
use super::undo_log::UndoLog;
use crate::Pool;
use crate::inventory::{Activity, HostState};
use crate::state::{HostIndex, InstanceIndex};

/// Maximum number of placement orders to try.
const ATTEMPTS_MAX: u32 = 10;

/// Maximum number of eviction options that one attempt may try.
const EVICTION_TRIES_MAX: u32 = 400;

/// Total number of hosts that may be examined for evictions; each attempt may use half of the remainder. This
/// keeps a failing search in a large, full pool from taking longer than a successful one.
const HOST_CHECKS_MAX: usize = 24_000;

/// No further order is tried once the remaining budget falls below this.
const RETRY_HOST_CHECKS_MIN: usize = 1_000;

/// Maximum depth of a chain of evictions.
const EVICTION_DEPTH_MAX: u32 = 3;

/// Rules and options for a reassignment.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReassignOptions {
    pub(super) rules: MigrationRules,
    pub(super) cost: MoveCost,
    pub(super) allow_evictions: bool,
    pub(super) allow_wake: bool,
    pub(super) seed: u64,
}

/// Result of a reassignment.
#[derive(Debug)]
pub(super) struct Reassignment {
    /// The resulting pool, with the hosts in `woken` marked ready.
    pub(super) pool: Pool,
    pub(super) woken: Vec<HostIndex>,
    /// Instances that fit on no host, hardest to place first.
    pub(super) unplaced: Vec<InstanceIndex>,
}

/// How to choose among the hosts that fit.
#[derive(Debug, Clone, Copy)]
enum HostStrategy {
    /// Choose the host that leaves the pool most balanced.
    Spread,
    /// Choose the fullest host, to avoid fragmenting free capacity.
    Pack,
}

/// Places as many of `to_place` as possible on ready hosts, highest priority first.
///
/// An instance may still be assigned to a host, but returns there only if that host is ready. Other instances
/// are migrated only to free capacity.
pub(super) fn reassign(start: &Pool, to_place: &[InstanceIndex], options: &ReassignOptions) -> Reassignment {
    let mut best: Option<(ReassignmentScore, Reassignment)> = None;
    let sorted = sort_hardest_first(start, to_place, &options.rules);
    let to_place_mask = instance_mask(start, to_place);
    let mut rng = ChaCha8Rng::seed_from_u64(options.seed);
    let mut host_checks_left = HOST_CHECKS_MAX;
    for attempt in 0..ATTEMPTS_MAX {
        // The second attempt always runs, because it uses the other strategy.
        if attempt >= 2 && host_checks_left < RETRY_HOST_CHECKS_MIN {
            break;
        }
        let mut order = sorted.clone();
        if attempt >= 2 {
            order.shuffle(&mut rng);
            order.sort_by_key(|instance| Reverse(start.instance(*instance).asked.priority));
        }
        let strategy = if attempt % 2 == 0 {
            HostStrategy::Spread
        } else {
            HostStrategy::Pack
        };
        let placement = PlacementAttempt::new(start, options, strategy, &to_place_mask, host_checks_left / 2);
        let (result, host_checks) = placement.run(&order, &group_by_affinity(start, &order));
        host_checks_left = host_checks_left.saturating_sub(host_checks);
        let score = ReassignmentScore::new(start, &to_place_mask, &result, &options.cost);
        let is_ideal = score.is_ideal();
        if best
            .as_ref()
            .is_none_or(|(best_score, _)| score.is_better_than(best_score))
        {
            best = Some((score, result));
        }
        if is_ideal {
            break;
        }
    }
    best.map_or_else(
        || Reassignment {
            pool: start.clone(),
            woken: Vec::new(),
            unplaced: to_place.to_vec(),
        },
        |(_, result)| result,
    )
}

/// Score of a reassignment. Fields are compared in order; lower is better.
#[derive(Debug)]
struct ReassignmentScore {
    /// Priorities of the unplaced instances, highest first.
    unplaced: Vec<i32>,
    woken: usize,
    /// Cost of migrating other instances.
    eviction_cost: f64,
}

impl ReassignmentScore {
    fn new(start: &Pool, to_place_mask: &[bool], result: &Reassignment, cost: &MoveCost) -> Self {
        let mut unplaced: Vec<i32> = result
            .unplaced
            .iter()
            .map(|instance| start.instance(*instance).asked.priority)
            .collect();
        unplaced.sort_unstable_by_key(|priority| Reverse(*priority));
        let eviction_cost = start
            .instances()
            .filter(|(index, _)| !in_mask(to_place_mask, *index))
            .filter_map(|(index, before)| {
                let (from, to) = (before.machine?, result.pool.instance(index).machine?);
                (from != to).then(|| cost.of_duration(migration_time::seconds(start, index, to)))
            })
            .sum();
        Self {
            unplaced,
            woken: result.woken.len(),
            eviction_cost,
        }
    }

    fn is_better_than(&self, other: &Self) -> bool {
        (&self.unplaced, self.woken)
            .cmp(&(&other.unplaced, other.woken))
            .then(self.eviction_cost.total_cmp(&other.eviction_cost))
            .is_lt()
    }

    fn is_ideal(&self) -> bool {
        self.unplaced.is_empty() && self.woken == 0 && self.eviction_cost == 0.0
    }
}

/// Sorts instances by priority, then by fewest candidate hosts, then by largest size.
fn sort_hardest_first(pool: &Pool, to_place: &[InstanceIndex], rules: &MigrationRules) -> Vec<InstanceIndex> {
    const COUNTED_HOSTS_MAX: usize = 8;
    let mut keyed: Vec<_> = to_place
        .iter()
        .map(|instance| {
            let candidate_count = ready_hosts(pool)
                .filter(|host| rules.fits(pool, *instance, *host))
                .take(COUNTED_HOSTS_MAX)
                .count();
            let spec = &pool.instance(*instance).asked;
            let key = (
                Reverse(spec.priority),
                candidate_count,
                Reverse(spec.memory_mib),
                Reverse(spec.vcpus),
            );
            (key, *instance)
        })
        .collect();
    keyed.sort_unstable();
    keyed.into_iter().map(|(_, instance)| instance).collect()
}

/// Groups the instances that must share a host, otherwise preserving `order`.
fn group_by_affinity(pool: &Pool, order: &[InstanceIndex]) -> Vec<Vec<InstanceIndex>> {
    let mut groups: Vec<Vec<InstanceIndex>> = Vec::with_capacity(order.len());
    let mut affinity_groups: Vec<usize> = Vec::new();
    for instance in order.iter().copied() {
        if !has_affinity(pool, instance) {
            groups.push(vec![instance]);
            continue;
        }
        let belongs_to = |position: &usize| {
            groups
                .get(*position)
                .is_some_and(|members| members.iter().any(|other| must_colocate(pool, instance, *other)))
        };
        let found = affinity_groups.iter().copied().find(belongs_to);
        if let Some(members) = found.and_then(|position| groups.get_mut(position)) {
            members.push(instance);
        } else {
            affinity_groups.push(groups.len());
            groups.push(vec![instance]);
        }
    }
    groups
}

fn ready_hosts(pool: &Pool) -> impl Iterator<Item = HostIndex> + '_ {
    pool.hosts()
        .filter(|(_, entry)| entry.state == HostState::Ready)
        .map(|(index, _)| index)
}

/// One placement attempt, with a fixed order and strategy.
struct PlacementAttempt<'a> {
    options: &'a ReassignOptions,
    strategy: HostStrategy,
    trial: UndoLog,
    /// Mask of the instances to place. Evicting one of them again costs nothing.
    to_place: &'a [bool],
    /// Instances already displaced by the current eviction chain. They are not evicted again.
    chain: Vec<InstanceIndex>,
    tries_left: u32,
    host_checks: usize,
    host_checks_max: usize,
}

impl<'a> PlacementAttempt<'a> {
    fn new(
        start: &Pool,
        options: &'a ReassignOptions,
        strategy: HostStrategy,
        to_place: &'a [bool],
        host_checks_max: usize,
    ) -> Self {
        Self {
            options,
            strategy,
            trial: UndoLog::new(start.clone()),
            to_place,
            chain: Vec::new(),
            tries_left: EVICTION_TRIES_MAX,
            host_checks: 0,
            host_checks_max,
        }
    }

    /// Runs the attempt. Returns the result and the number of hosts examined for evictions.
    fn run(mut self, order: &[InstanceIndex], groups: &[Vec<InstanceIndex>]) -> (Reassignment, usize) {
        // Unassign all instances first so that they do not block each other and affinity groups can be placed
        // together.
        for instance in order {
            self.trial.unassign(*instance);
        }
        let mut unplaced: Vec<InstanceIndex> = Vec::new();
        for members in groups {
            if let &[single] = members.as_slice() {
                if !self.place_with_new_chain(single) {
                    unplaced.push(single);
                }
            } else if !self.place_group(members) {
                unplaced.extend(members);
            }
        }
        let mut woken = Vec::new();
        if self.options.allow_wake && !unplaced.is_empty() {
            (unplaced, woken) = self.place_with_waking(unplaced);
        }
        self.retry_unplaced(&mut unplaced);
        let result = Reassignment {
            pool: self.trial.into_pool(),
            woken,
            unplaced,
        };
        (result, self.host_checks)
    }

    /// Retries the unplaced instances, since later evictions may have freed capacity for them.
    fn retry_unplaced(&mut self, unplaced: &mut Vec<InstanceIndex>) {
        loop {
            let before = unplaced.len();
            unplaced.retain(|instance| {
                let is_grouped = has_affinity(self.trial.pool(), *instance);
                let found = if is_grouped {
                    None
                } else {
                    self.best_host(*instance)
                };
                if let Some(host) = found {
                    self.trial.assign(*instance, host);
                }
                found.is_none()
            });
            if unplaced.len() == before {
                return;
            }
        }
    }

    /// Places an affinity group on a single host, without evictions.
    fn place_group(&mut self, members: &[InstanceIndex]) -> bool {
        let mut hosts: Vec<(f64, HostIndex)> = self
            .trial
            .pool()
            .hosts()
            .filter(|(_, entry)| entry.state == HostState::Ready)
            .map(|(host, entry)| (entry.load().highest(), host))
            .collect();
        hosts.sort_by(|a, b| match self.strategy {
            HostStrategy::Spread => a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)),
            HostStrategy::Pack => b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)),
        });
        let rules = &self.options.rules;
        let found = hosts
            .iter()
            .find(|(_, host)| group_fits(self.trial.unlogged_pool(), rules, members, *host));
        let Some((_, host)) = found else {
            return false;
        };
        for instance in members {
            self.trial.assign(*instance, *host);
        }
        true
    }

    fn place_with_new_chain(&mut self, instance: InstanceIndex) -> bool {
        self.chain.clear();
        self.place(instance, EVICTION_DEPTH_MAX)
    }

    /// Places the instance, evicting others if necessary. Changes nothing on failure.
    fn place(&mut self, instance: InstanceIndex, depth_left: u32) -> bool {
        if let Some(host) = self.best_host(instance) {
            self.trial.assign(instance, host);
            return true;
        }
        if !self.options.allow_evictions || depth_left == 0 || self.host_checks >= self.host_checks_max {
            return false;
        }
        self.chain.push(instance);
        let evictions = EvictionSearch {
            rules: &self.options.rules,
            cost: &self.options.cost,
            cost_exempt: self.to_place,
            protected: &self.chain,
        };
        let (candidates, host_checks) = evictions.find_options(self.trial.unlogged_pool(), instance);
        self.host_checks = self.host_checks.saturating_add(host_checks);
        for option in candidates {
            if self.tries_left == 0 {
                break;
            }
            self.tries_left -= 1;
            let (checkpoint, chain_len) = (self.trial.checkpoint(), self.chain.len());
            if self.apply_eviction(&option, instance, depth_left - 1) {
                return true;
            }
            self.trial.roll_back_to(checkpoint);
            self.chain.truncate(chain_len);
        }
        self.chain.pop();
        false
    }

    /// Applies an eviction option and places the evicted instances. The caller rolls back on failure.
    fn apply_eviction(&mut self, option: &EvictionOption, instance: InstanceIndex, depth_left: u32) -> bool {
        for other in &option.evicted {
            self.trial.unassign(*other);
        }
        if !self.options.rules.fits(self.trial.pool(), instance, option.host) {
            return false;
        }
        self.trial.assign(instance, option.host);
        self.chain.extend(&option.evicted);
        option.evicted.iter().all(|other| self.place(*other, depth_left))
    }

    /// Returns the best host that can take the instance without evictions.
    fn best_host(&self, instance: InstanceIndex) -> Option<HostIndex> {
        let pool = self.trial.pool();
        let instance_entry = pool.instance(instance);
        let mut best: Option<(f64, HostIndex)> = None;
        for (host, host_entry) in pool.hosts() {
            if host_entry.state != HostState::Ready || instance_entry.machine == Some(host) {
                continue;
            }
            // Fast path: in a full pool, this check alone rejects the hosts.
            if instance_entry.activity == Activity::Running
                && instance_entry.asked.memory_mib > host_entry.memory_free_mib()
            {
                continue;
            }
            let before = host_entry.load();
            let after = host_entry.load_with(
                &instance_entry.asked,
                instance_entry.activity,
                instance_entry.demand,
            );
            let score = match self.strategy {
                HostStrategy::Spread => {
                    let mut imbalance = *pool.imbalance();
                    imbalance.change(before, after);
                    imbalance.value()
                }
                HostStrategy::Pack => -after.highest(),
            };
            let is_better = best.is_none_or(|(best_score, _)| score < best_score);
            if is_better && self.options.rules.fits(pool, instance, host) {
                best = Some((score, host));
            }
        }
        best.map(|(_, host)| host)
    }

    /// Wakes a host for each instance that still does not fit; later instances may use the woken hosts.
    /// Returns the instances that remain unplaced and the woken hosts.
    fn place_with_waking(&mut self, unplaced: Vec<InstanceIndex>) -> (Vec<InstanceIndex>, Vec<HostIndex>) {
        let mut woken = Vec::new();
        let mut remaining = Vec::new();
        for instance in unplaced {
            if self.place_with_new_chain(instance) {
                continue;
            }
            match self.wake_host_for(instance) {
                Some(host) => {
                    woken.push(host);
                    self.trial.assign(instance, host);
                }
                None => remaining.push(instance),
            }
        }
        (remaining, woken)
    }

    /// Wakes the suspended host with the lowest idle power that can take the instance.
    fn wake_host_for(&mut self, instance: InstanceIndex) -> Option<HostIndex> {
        let mut suspended: Vec<(HostIndex, f64)> = self
            .trial
            .pool()
            .hosts()
            .filter(|(_, entry)| entry.state == HostState::Asleep)
            .map(|(index, entry)| (index, entry.power.at(0.0)))
            .collect();
        suspended.sort_by(|a, b| a.1.total_cmp(&b.1).then(a.0.cmp(&b.0)));
        for (host, _) in suspended {
            self.trial.set_host_state(host, HostState::Ready);
            if self.options.rules.fits(self.trial.pool(), instance, host) {
                return Some(host);
            }
            self.trial.set_host_state(host, HostState::Asleep);
        }
        None
    }
}
