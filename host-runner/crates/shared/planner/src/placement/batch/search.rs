//! Bounded search for a batch placement: greedy passes in varying orders, then backtracking.

use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;

use crate::Pool;
use crate::placement::filters::passes_filters;
use crate::placement::policy::Policy;
use crate::placement::request::PlacementRequest;
use crate::placement::selection::{best_hosts, choose_host};
use crate::state::{HostIndex, InstanceIndex};

/// Maximum number of orders tried before backtracking.
const ORDERS_MAX: u32 = 16;
/// Maximum number of backtracking steps, each of which looks up hosts for one unit.
const BACKTRACK_STEPS_MAX: u32 = 2_000;
/// Lower step limit for N+1 checks, which run one search per host failure.
const RECOVERY_BACKTRACK_STEPS_MAX: u32 = 200;
/// Maximum number of hosts tried for one unit before backtracking to the previous unit.
const HOSTS_PER_UNIT_MAX: usize = 8;
/// Number of top-ranked hosts tried for an entire unit before falling back to all hosts.
const INITIAL_SHORTLIST_LEN: usize = 64;

pub(super) enum SearchOutcome {
    Placed,
    Failed { proven: bool },
}

/// Instances that must share a host, largest first.
type Unit = Vec<InstanceIndex>;

pub(super) struct BatchSearch<'a> {
    pool: &'a mut Pool,
    policy: &'a Policy,
    /// In placement order.
    units: Vec<Unit>,
    /// Whether hosts must have enough idle CPU for the predicted demand.
    check_cpu: bool,
    /// The policy with sampling disabled: a random sample cannot prove that no host fits.
    exhaustive_policy: Policy,
}

/// One level of the backtracking stack: a unit's candidate hosts and the next one to try.
struct Frame {
    hosts: Vec<HostIndex>,
    next: usize,
}

impl<'a> BatchSearch<'a> {
    pub fn new(pool: &'a mut Pool, policy: &'a Policy, mut units: Vec<Unit>, check_cpu: bool) -> Self {
        for unit in &mut units {
            // Stable sort: ties retain their order.
            unit.sort_by(|a, b| dominant_share(pool, *b).total_cmp(&dominant_share(pool, *a)));
        }
        // Most constrained first: pinned units, then by number of hard rules and devices, then by size.
        units.sort_by(|a, b| {
            let (a, b) = (difficulty(pool, a), difficulty(pool, b));
            (b.0, b.1).cmp(&(a.0, a.1)).then(b.2.total_cmp(&a.2))
        });
        Self {
            pool,
            policy,
            units,
            check_cpu,
            exhaustive_policy: Policy {
                candidates_max: None,
                ..policy.clone()
            },
        }
    }

    fn request(&self, instance: InstanceIndex) -> PlacementRequest<'_> {
        PlacementRequest::of(self.pool, instance)
            .allow_wake(self.policy.may_wake)
            .with_cpu_check(self.check_cpu)
    }

    /// Places all units, or none.
    pub fn run(&mut self) -> SearchOutcome {
        let mut rng = ChaCha8Rng::seed_from_u64(u64::from(self.policy.seed));
        for _ in 0..ORDERS_MAX {
            let Some(failed) = self.place_in_order() else {
                return SearchOutcome::Placed;
            };
            if self.units.len() == 1 {
                return SearchOutcome::Failed { proven: true };
            }
            // Try the failed unit first next time. If it already was first, shuffle the others.
            match failed {
                0 => {
                    if let Some(others) = self.units.get_mut(1..) {
                        others.shuffle(&mut rng);
                    }
                }
                failed => {
                    if let Some(prefix) = self.units.get_mut(..=failed) {
                        prefix.rotate_right(1);
                    }
                }
            }
        }
        self.place_with_backtracking()
    }

    /// Places each unit greedily on its best host. Returns `None` on success; otherwise rolls back and
    /// returns the position of the unit that did not fit.
    fn place_in_order(&mut self) -> Option<usize> {
        for position in 0..self.units.len() {
            if !self.place_on_best_host(position) {
                for earlier in 0..position {
                    self.unassign(earlier);
                }
                return Some(position);
            }
        }
        None
    }

    fn place_on_best_host(&mut self, position: usize) -> bool {
        if let Some([instance]) = self.units.get(position).map(Vec::as_slice) {
            let instance = *instance;
            self.pool.refresh_index();
            let host = choose_host(&self.request(instance), self.policy);
            if let Some(host) = host {
                self.pool.assign(instance, host);
            }
            return host.is_some();
        }
        let hosts = self.candidate_hosts(position, 1);
        hosts.first().is_some_and(|host| self.try_assign(position, *host))
    }

    /// Places the units in order; when one does not fit, tries the next host for the previous unit.
    fn place_with_backtracking(&mut self) -> SearchOutcome {
        let mut stack: Vec<Frame> = Vec::new();
        let mut exhaustive = true;
        let steps_max = if self.check_cpu {
            RECOVERY_BACKTRACK_STEPS_MAX
        } else {
            BACKTRACK_STEPS_MAX
        };
        for _ in 0..steps_max {
            if stack.len() == self.units.len() {
                return SearchOutcome::Placed;
            }
            let hosts = self.candidate_hosts(stack.len(), HOSTS_PER_UNIT_MAX);
            exhaustive &= hosts.len() < HOSTS_PER_UNIT_MAX;
            stack.push(Frame { hosts, next: 0 });
            while !self.try_next_host(&mut stack) {
                stack.pop();
                if stack.is_empty() {
                    return SearchOutcome::Failed { proven: exhaustive };
                }
                self.unassign(stack.len() - 1);
            }
        }
        for position in 0..stack.len() {
            self.unassign(position);
        }
        SearchOutcome::Failed { proven: false }
    }

    /// Assigns the topmost unit to its next candidate host. Returns false if none remains.
    fn try_next_host(&mut self, stack: &mut [Frame]) -> bool {
        let position = stack.len().saturating_sub(1);
        let Some(frame) = stack.last_mut() else {
            return false;
        };
        while let Some(host) = frame.hosts.get(frame.next).copied() {
            frame.next += 1;
            if self.try_assign(position, host) {
                return true;
            }
        }
        false
    }

    /// Returns up to `limit` hosts that fit the entire unit, best first.
    fn candidate_hosts(&mut self, position: usize, limit: usize) -> Vec<HostIndex> {
        let Some(largest) = self.units.get(position).and_then(|unit| unit.first()).copied() else {
            return Vec::new();
        };
        let is_single = self.units.get(position).is_none_or(|unit| unit.len() == 1);
        let mut found = Vec::new();
        for shortlist_len in [INITIAL_SHORTLIST_LEN.max(limit), usize::MAX] {
            self.pool.refresh_index();
            let hosts = best_hosts(&self.request(largest), &self.exhaustive_policy, shortlist_len);
            let exhausted = hosts.len() < shortlist_len;
            found = hosts;
            if !is_single {
                found.retain(|host| {
                    let fits = self.try_assign(position, *host);
                    if fits {
                        self.unassign(position);
                    }
                    fits
                });
            }
            if exhausted || found.len() >= limit {
                break;
            }
        }
        found.truncate(limit);
        found
    }

    /// Assigns an entire unit to a host. If it does not fit, rolls back and returns false.
    fn try_assign(&mut self, position: usize, host: HostIndex) -> bool {
        let unit = self.units.get(position).cloned().unwrap_or_default();
        for instance in &unit {
            if !passes_filters(&self.request(*instance).on(host)) {
                self.unassign(position);
                return false;
            }
            self.pool.assign(*instance, host);
        }
        true
    }

    fn unassign(&mut self, position: usize) {
        for instance in self.units.get(position).into_iter().flatten() {
            self.pool.unassign(*instance);
        }
    }

    /// Places as much as possible after a failed search, for diagnosis, and returns the instances that do not
    /// fit. A unit that fits nowhere is split, with as many members as possible on one host.
    pub fn place_best_effort(&mut self) -> Vec<InstanceIndex> {
        let mut unplaced = Vec::new();
        let mut pending: Vec<usize> = (0..self.units.len()).collect();
        loop {
            let before = pending.len();
            // Repeat while there is progress: an instance with an affinity rule may fit only after its target
            // is placed.
            pending.retain(|position| !self.place_on_best_host(*position));
            if pending.len() < before {
                continue;
            }
            let is_single = |position: &usize| self.units.get(*position).is_none_or(|unit| unit.len() == 1);
            let Some(splittable) = pending.iter().position(|position| !is_single(position)) else {
                break;
            };
            let position = pending.remove(splittable);
            unplaced.extend(self.place_partially(position));
        }
        unplaced.extend(
            pending
                .iter()
                .filter_map(|position| self.units.get(*position))
                .flatten(),
        );
        unplaced.sort_unstable();
        unplaced
    }

    /// Assigns as many members of a unit as possible to one host and returns the rest. Tries the best hosts
    /// of the largest member that has any.
    fn place_partially(&mut self, position: usize) -> Vec<InstanceIndex> {
        let unit = self.units.get(position).cloned().unwrap_or_default();
        self.pool.refresh_index();
        let hosts = unit
            .iter()
            .map(|member| {
                best_hosts(
                    &self.request(*member),
                    &self.exhaustive_policy,
                    INITIAL_SHORTLIST_LEN,
                )
            })
            .find(|hosts| !hosts.is_empty())
            .unwrap_or_default();
        let mut best: Option<(usize, HostIndex)> = None;
        for host in hosts {
            let assigned = self.assign_fitting(&unit, host);
            self.unassign(position);
            if assigned > best.map_or(0, |(best_count, _)| best_count) {
                best = Some((assigned, host));
            }
        }
        if let Some((_, host)) = best {
            self.assign_fitting(&unit, host);
        }
        let is_unplaced = |instance: &InstanceIndex| self.pool.instance(*instance).machine.is_none();
        unit.into_iter().filter(is_unplaced).collect()
    }

    /// Assigns each member that still fits to the host, in order, and returns how many were assigned.
    fn assign_fitting(&mut self, unit: &[InstanceIndex], host: HostIndex) -> usize {
        let mut assigned = 0;
        for instance in unit {
            if passes_filters(&self.request(*instance).on(host)) {
                self.pool.assign(*instance, host);
                assigned += 1;
            }
        }
        assigned
    }
}

/// Returns a unit's sort key: whether it is pinned, its number of hard rules and devices, and its size.
fn difficulty(pool: &Pool, unit: &Unit) -> (bool, usize, f64) {
    let spec = || unit.iter().map(|instance| &pool.instance(*instance).asked);
    (
        spec().any(|spec| spec.pin.is_some()),
        spec()
            .map(|spec| spec.hard_affinities().count() + spec.devices.len())
            .sum(),
        unit.iter().map(|instance| dominant_share(pool, *instance)).sum(),
    )
}

/// Returns the instance's dominant share: its largest fraction of any of the pool's allocatable resources.
#[expect(
    clippy::cast_precision_loss,
    reason = "a pool's sizes in MiB are far below 2^52"
)]
fn dominant_share(pool: &Pool, instance: InstanceIndex) -> f64 {
    let spec = &pool.instance(instance).asked;
    let allocatable = pool.allocatable();
    let share = |needed: f64, allocatable: f64| {
        if allocatable > 0.0 {
            needed / allocatable
        } else {
            needed
        }
    };
    share(f64::from(spec.vcpus), allocatable.threads)
        .max(share(spec.memory_mib as f64, allocatable.memory_mib as f64))
        .max(share(spec.disk_mib() as f64, allocatable.disk_mib as f64))
}
