//! Computes a host's failover plan by simulating its failure on the pool and rolling back afterwards.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::super::batch::place_batch_with_cpu_check;
use super::super::filters::passes_filters;
use super::super::policy::Policy;
use super::super::recovery_status::StrandedInstance;
use super::super::request::PlacementRequest;
use super::super::selection::{NoValidHost, choose_host, diagnose_no_valid_host};
use crate::Refusal;
use crate::inventory::{Activity, HostState, Mobility};
use crate::state::{HostIndex, InstanceIndex, Pool, SavedPlacement};

/// First-fit limits per instance, before falling back to scoring: the number of hosts with enough memory that
/// are filtered, and the number of hosts scanned to find them.
const FIRST_FIT_CANDIDATES_MAX: usize = 32;
const FIRST_FIT_SCAN_MAX: usize = 1_024;

/// Number of failed batch searches after which further failures count as unrecoverable without one. Searches
/// are expensive, and the first failed one already decides the overall result.
pub(super) const FAILED_SEARCHES_MAX: u32 = 4;

/// Where a host's running instances would restart if it failed.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum FailoverPlan {
    /// Every instance has a destination.
    Complete(Vec<(InstanceIndex, HostIndex)>),
    /// Some instances do not fit once the others are placed.
    Stranded {
        /// The instances without a destination, sorted.
        stranded: Vec<InstanceIndex>,
        /// Destinations of the other instances.
        placed: Vec<(InstanceIndex, HostIndex)>,
    },
}

impl FailoverPlan {
    pub(super) fn stranded(&self) -> &[InstanceIndex] {
        match self {
            Self::Complete(_) => &[],
            Self::Stranded { stranded, .. } => stranded,
        }
    }

    /// Returns the hosts whose capacity the plan relies on.
    pub(super) fn targets(&self) -> BTreeSet<HostIndex> {
        match self {
            Self::Complete(placements) => placements.iter().map(|(_, host)| *host).collect(),
            Self::Stranded { .. } => BTreeSet::new(),
        }
    }
}

/// The plan for a host that runs nothing or has already failed.
pub(super) static EMPTY_PLAN: FailoverPlan = FailoverPlan::Complete(Vec::new());

/// Simulates host failures on a pool, rolling back after each one.
pub(super) struct FailureSimulator<'a> {
    pub(super) pool: &'a mut Pool,
    pub(super) policy: &'a Policy,
    pub(super) searches_left: u32,
}

impl<'a> FailureSimulator<'a> {
    pub(super) fn new(pool: &'a mut Pool, policy: &'a Policy) -> Self {
        Self {
            pool,
            policy,
            searches_left: FAILED_SEARCHES_MAX,
        }
    }

    /// Computes the host's failover plan, reusing the parts of `previous` that are still valid.
    pub(super) fn plan_failover(&mut self, failure: HostIndex, previous: &FailoverPlan) -> FailoverPlan {
        let entry = self.pool.host(failure);
        // An unreachable or suspended host cannot fail any further.
        if entry.instances.is_empty() || matches!(entry.state, HostState::Unreachable | HostState::Asleep) {
            return FailoverPlan::Complete(Vec::new());
        }
        self.with_failure(failure, |simulator, displaced| {
            simulator.find_plan(failure, displaced, previous)
        })
    }

    /// Explains why each of the plan's stranded instances does not fit.
    pub(super) fn diagnose_stranded(
        &mut self,
        failure: HostIndex,
        plan: &FailoverPlan,
    ) -> Vec<StrandedInstance> {
        let FailoverPlan::Stranded { stranded, placed } = plan else {
            return Vec::new();
        };
        self.with_failure(failure, |simulator, _| {
            for (instance, host) in placed {
                simulator.pool.assign(*instance, *host);
            }
            let diagnoses = stranded
                .iter()
                .map(|instance| simulator.diagnose_instance(failure, *instance));
            diagnoses.collect()
        })
    }

    /// Fails the host, calls `inspect` with its running instances (largest first), and rolls back.
    fn with_failure<T>(
        &mut self,
        failure: HostIndex,
        inspect: impl FnOnce(&mut Self, &[InstanceIndex]) -> T,
    ) -> T {
        let entry = self.pool.host(failure);
        let state = entry.state;
        let must_restart = |instance: &InstanceIndex| {
            let instance = self.pool.instance(*instance);
            instance.activity == Activity::Running && !instance.asked.is_disposable
        };
        let mut displaced: Vec<InstanceIndex> =
            entry.instances.iter().copied().filter(must_restart).collect();
        // Restore the original order and disk layout afterwards, so that results depend only on the pool.
        let saved: Vec<(InstanceIndex, Option<SavedPlacement>)> = displaced
            .iter()
            .map(|instance| (*instance, self.pool.save_placement(*instance)))
            .collect();
        displaced.sort_unstable_by_key(|instance| {
            (Reverse(self.pool.instance(*instance).asked.memory_mib), *instance)
        });
        self.pool.set_host_state(failure, HostState::Unreachable);
        self.unassign_all(&displaced);
        let result = inspect(self, &displaced);
        self.unassign_all(&displaced);
        self.pool.set_host_state(failure, state);
        for (instance, placement) in saved {
            self.pool.restore_placement(instance, placement);
        }
        result
    }

    fn unassign_all(&mut self, instances: &[InstanceIndex]) {
        for instance in instances {
            self.pool.unassign(*instance);
        }
    }

    /// Tries strategies from cheapest to most expensive, until one places every instance.
    fn find_plan(
        &mut self,
        failure: HostIndex,
        displaced: &[InstanceIndex],
        previous: &FailoverPlan,
    ) -> FailoverPlan {
        if !displaced.iter().any(|instance| self.is_fixed(*instance)) {
            if let Some(placements) = self.reuse_plan(displaced, previous) {
                return FailoverPlan::Complete(placements);
            }
            self.unassign_all(displaced);
            if let Some(placements) = self.place_first_fit(failure, displaced) {
                return FailoverPlan::Complete(placements);
            }
            self.unassign_all(displaced);
        }
        let (placed, mut stranded) = self.place_greedily(displaced);
        if stranded.is_empty() {
            return FailoverPlan::Complete(placed);
        }
        self.unassign_all(displaced);
        if self.searches_left > 0
            && stranded
                .iter()
                .all(|instance| self.best_host(*instance).is_some())
        {
            if let Some(placements) = place_batch_with_cpu_check(self.pool, displaced, self.policy) {
                return FailoverPlan::Complete(placements);
            }
            self.searches_left -= 1;
        }
        stranded.sort_unstable();
        FailoverPlan::Stranded { stranded, placed }
    }

    /// Reuses the previous placements that are still valid and puts the other instances on their best hosts.
    fn reuse_plan(
        &mut self,
        displaced: &[InstanceIndex],
        previous: &FailoverPlan,
    ) -> Option<Vec<(InstanceIndex, HostIndex)>> {
        let previous = match previous {
            FailoverPlan::Complete(previous) if !previous.is_empty() => previous,
            FailoverPlan::Complete(_) | FailoverPlan::Stranded { .. } => return None,
        };
        let mut placements = Vec::with_capacity(displaced.len());
        for (instance, host) in previous {
            if displaced.contains(instance) && self.fits(*instance, *host) {
                self.pool.assign(*instance, *host);
                placements.push((*instance, *host));
            }
        }
        let mut others = displaced.to_vec();
        others.retain(|other| self.pool.instance(*other).machine.is_none());
        let (additional, stranded) = self.place_greedily(&others);
        placements.extend(additional);
        stranded.is_empty().then_some(placements)
    }

    /// Places the instances round-robin by first fit, starting after the failed host. Scores are irrelevant
    /// here, and the rotating start spreads different plans over different hosts.
    fn place_first_fit(
        &mut self,
        failure: HostIndex,
        displaced: &[InstanceIndex],
    ) -> Option<Vec<(InstanceIndex, HostIndex)>> {
        let hosts = self.pool.hosts().len();
        let mut ring = (0..hosts)
            .cycle()
            .skip(failure.0 as usize + 1)
            .filter_map(|number| u32::try_from(number).ok())
            .map(HostIndex);
        let mut placements = Vec::with_capacity(displaced.len());
        for instance in displaced {
            let request = self.request(*instance);
            let needed_mib = self.pool.instance(*instance).asked.memory_mib;
            let host = ring
                .by_ref()
                .take(FIRST_FIT_SCAN_MAX.min(hosts))
                .filter(|host| {
                    let entry = self.pool.host(*host);
                    needed_mib.saturating_add(entry.overhead_mib) <= entry.memory_free_mib()
                })
                .take(FIRST_FIT_CANDIDATES_MAX)
                .find(|host| passes_filters(&request.on(*host)))?;
            self.pool.assign(*instance, host);
            placements.push((*instance, host));
        }
        Some(placements)
    }

    /// Places each instance on its best host. Returns the placements and the instances that did not fit.
    fn place_greedily(
        &mut self,
        displaced: &[InstanceIndex],
    ) -> (Vec<(InstanceIndex, HostIndex)>, Vec<InstanceIndex>) {
        let (mut placed, mut stranded) = (Vec::with_capacity(displaced.len()), Vec::new());
        for instance in displaced {
            match self.best_host(*instance) {
                Some(host) => {
                    self.pool.assign(*instance, host);
                    placed.push((*instance, host));
                }
                None => stranded.push(*instance),
            }
        }
        (placed, stranded)
    }

    fn best_host(&mut self, instance: InstanceIndex) -> Option<HostIndex> {
        if self.is_fixed(instance) {
            return None;
        }
        self.pool.refresh_index();
        choose_host(&self.request(instance), self.policy)
    }

    fn fits(&self, instance: InstanceIndex, host: HostIndex) -> bool {
        passes_filters(&self.request(instance).on(host))
    }

    fn request(&self, instance: InstanceIndex) -> PlacementRequest<'_> {
        PlacementRequest::of(self.pool, instance)
            .allow_wake(self.policy.may_wake)
            .with_cpu_check(true)
    }

    /// Returns whether the instance cannot be migrated. Like a pinned instance, it cannot restart on another
    /// host.
    fn is_fixed(&self, instance: InstanceIndex) -> bool {
        self.pool.instance(instance).asked.mobility == Mobility::Fixed
    }

    fn diagnose_instance(&self, failure: HostIndex, instance: InstanceIndex) -> StrandedInstance {
        let (nearest, refusals) = if self.is_fixed(instance) {
            let host = (*self.pool.host(failure).name).to_owned();
            (None, vec![Refusal::PinnedElsewhere { machine: host }])
        } else {
            let NoValidHost {
                nearest, refusals, ..
            } = diagnose_no_valid_host(&self.request(instance));
            (nearest, refusals)
        };
        let entry = self.pool.instance(instance);
        StrandedInstance {
            instance: entry.id,
            name: (*entry.name).to_owned(),
            nearest,
            refusals,
        }
    }
}
