//! N+1 redundancy check: if any one host failed, could its instances restart on the others?
//!
//! Each host has a failover plan that maps its running instances to other hosts. Plans use the real filters,
//! plus the CPU filter for instances with measured demand. Only one host is assumed to fail at a time, so
//! several plans may rely on the same spare capacity. Assigning an instance to a host rechecks only that
//! host's plan and the plans that rely on its capacity.
//!
//! Any feasible plan suffices, so the cheapest strategy runs first: first fit on the hosts that follow the
//! failed one, then each instance on its best host, largest first. Before an instance is reported as
//! stranded, the batch search retries with reordering and backtracking. That search is bounded too:
//! `Stranding` means that no plan was found, not that none exists.

mod failover_plan;

use std::collections::BTreeSet;

use super::filters::FilterName;
use super::policy::{Policy, RecoveryRule};
use super::recovery_status::{RecoveryStatus, StrandedInstance, UnrecoverableHost};
use super::request::PlacementRequest;
use super::selection::{
    HostChoice, NoValidHost, RefusalCount, best_hosts, choose, diagnose_no_valid_host, explain,
};
use crate::Refusal;
use crate::state::{HostIndex, InstanceIndex, Pool};
use failover_plan::{EMPTY_PLAN, FailoverPlan, FailureSimulator};

/// A host failure that a placement would make unrecoverable.
#[derive(Debug, Clone, PartialEq)]
pub struct UnrecoverableFailure {
    /// The host assumed to fail.
    pub failure: HostIndex,
    /// Its instances that could not be restarted.
    pub stranded: Vec<StrandedInstance>,
}

impl UnrecoverableFailure {
    /// Converts the failure to a [`Refusal`].
    ///
    /// # Panics
    /// Panics if `pool` is not the pool that was checked.
    pub fn refusal(&self, pool: &Pool) -> Refusal {
        Refusal::BreaksRecovery {
            failure: (*pool.host(self.failure).name).to_owned(),
            stranded: u32::try_from(self.stranded.len()).unwrap_or(u32::MAX),
        }
    }
}

/// A host chosen under a [`RecoveryRule`].
#[derive(Debug, Clone, PartialEq)]
pub struct RecoveryAwareChoice {
    /// The chosen host. If higher-scoring hosts were skipped, it is compared with the best of them.
    pub choice: HostChoice,
    /// The failure that this choice makes unrecoverable, if the rule only warns.
    pub broken: Option<UnrecoverableFailure>,
    /// Higher-scoring hosts that were skipped, best first, each with the failure it would make unrecoverable.
    pub passed_over: Vec<(HostIndex, UnrecoverableFailure)>,
}

/// Tracks N+1 redundancy incrementally as the pool changes.
///
/// Failures are simulated on a private copy of the pool, so the caller must report every change through
/// [`assign`](Self::assign) and [`unassign`](Self::unassign).
#[derive(Debug, Clone)]
pub struct Recoverability {
    pool: Pool,
    policy: Policy,
    plans: Vec<FailoverPlan>,
    /// For each host, the hosts whose failover plans rely on its capacity.
    relied_on_by: Vec<BTreeSet<HostIndex>>,
    unrecoverable_hosts: BTreeSet<HostIndex>,
    /// Maximum number of failed batch searches per change.
    failed_searches_max: u32,
}

/// How far a pool is from N+1 redundancy. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct FailureExposure {
    /// Number of hosts whose failure is unrecoverable.
    pub(crate) failures: u32,
    /// Total number of instances that those failures would strand.
    pub(crate) stranded: u32,
}

impl FailureExposure {
    /// A limit that permits any exposure.
    pub(crate) const UNLIMITED: Self = Self {
        failures: u32::MAX,
        stranded: u32::MAX,
    };

    /// Sums the stranded-instance counts of unrecoverable failures. Each count must be at least 1.
    pub(crate) fn from_stranded_counts(stranded: impl Iterator<Item = u32>) -> Self {
        stranded.fold(Self::default(), |exposure, stranded| Self {
            failures: exposure.failures.saturating_add(1),
            stranded: exposure.stranded.saturating_add(stranded),
        })
    }

    /// Returns the maximum of each field.
    pub(crate) fn max_per_field(self, other: Self) -> Self {
        Self {
            failures: self.failures.max(other.failures),
            stranded: self.stranded.max(other.stranded),
        }
    }

    /// Returns whether either field exceeds that of `other`.
    pub(crate) fn is_worse_than(self, other: Self) -> bool {
        self.failures > other.failures || self.stranded > other.stranded
    }
}

/// Checks whether the pool could recover from the failure of any one host.
pub fn n_plus_one(pool: &Pool, policy: &Policy) -> RecoveryStatus {
    assess_failures(pool, policy, None).0
}

/// Returns the N+1 result and the number of instances that each unrecoverable failure strands. Stops early
/// once the exposure exceeds `allowed`.
pub(crate) fn assess_failures(
    pool: &Pool,
    policy: &Policy,
    allowed: Option<FailureExposure>,
) -> (RecoveryStatus, Vec<(HostIndex, u32)>) {
    let mut scratch = pool.clone();
    let mut simulator = FailureSimulator::new(&mut scratch, policy);
    let mut failures = Vec::new();
    let mut first_failure = None;
    for (failure, _) in pool.hosts() {
        let plan = simulator.plan_failover(failure, &EMPTY_PLAN);
        let stranded = u32::try_from(plan.stranded().len()).unwrap_or(u32::MAX);
        if stranded > 0 {
            failures.push((failure, stranded));
            first_failure.get_or_insert((failure, plan));
            let exposure =
                FailureExposure::from_stranded_counts(failures.iter().map(|(_, stranded)| *stranded));
            if allowed.is_some_and(|allowed| exposure.is_worse_than(allowed)) {
                break;
            }
        }
    }
    let recovery = match first_failure {
        None => RecoveryStatus::Recoverable,
        Some((failure, plan)) => stranding_report(&mut simulator, failure, &plan, &failures),
    };
    (recovery, failures)
}

/// Maximum number of unrecoverable failures listed in addition to the first.
const OTHER_FAILURES_MAX: usize = 20;

/// Builds a result that describes `failure` in detail. `failures` lists every unrecoverable failure with its
/// stranded-instance count.
fn stranding_report(
    simulator: &mut FailureSimulator<'_>,
    failure: HostIndex,
    plan: &FailoverPlan,
    failures: &[(HostIndex, u32)],
) -> RecoveryStatus {
    let stranded = simulator.diagnose_stranded(failure, plan);
    let others = failures.iter().filter(|(other, _)| *other != failure);
    let also_failing = others.take(OTHER_FAILURES_MAX).map(|(other, stranded)| {
        let entry = simulator.pool.host(*other);
        UnrecoverableHost {
            machine: entry.id,
            name: (*entry.name).to_owned(),
            stranded: *stranded,
        }
    });
    let also_failing = also_failing.collect();
    let entry = simulator.pool.host(failure);
    RecoveryStatus::Stranding {
        failure: entry.id,
        name: (*entry.name).to_owned(),
        stranded,
        failures: u32::try_from(failures.len()).unwrap_or(u32::MAX),
        also: also_failing,
    }
}

impl Recoverability {
    /// Number of top-ranked hosts tried in search of one that preserves N+1 redundancy.
    pub const CANDIDATES_MAX: usize = 16;

    /// Computes a failover plan for every host, which places each running instance once.
    pub fn new(pool: &Pool, policy: &Policy) -> Self {
        let hosts = pool.hosts().len();
        let mut tracker = Self {
            pool: pool.clone(),
            policy: policy.clone(),
            plans: vec![EMPTY_PLAN.clone(); hosts],
            relied_on_by: vec![BTreeSet::new(); hosts],
            unrecoverable_hosts: BTreeSet::new(),
            failed_searches_max: failover_plan::FAILED_SEARCHES_MAX,
        };
        tracker.recheck(pool.hosts().map(|(host, _)| host));
        tracker
    }

    /// Disables the batch search on later changes. Faster for callers that make many changes, but may miss
    /// more plans.
    #[must_use]
    pub(crate) fn without_backtracking(self) -> Self {
        Self {
            failed_searches_max: 0,
            ..self
        }
    }

    /// Returns the N+1 result, describing the first unrecoverable failure in detail.
    pub fn verdict(&self) -> RecoveryStatus {
        let Some(failure) = self.unrecoverable_hosts.first().copied() else {
            return RecoveryStatus::Recoverable;
        };
        let mut scratch = self.pool.clone();
        let mut simulator = FailureSimulator::new(&mut scratch, &self.policy);
        let count = |failure: &HostIndex| {
            let stranded = self.plan_for(*failure).stranded().len();
            (*failure, u32::try_from(stranded).unwrap_or(u32::MAX))
        };
        let failures: Vec<(HostIndex, u32)> = self.unrecoverable_hosts.iter().map(count).collect();
        stranding_report(&mut simulator, failure, self.plan_for(failure), &failures)
    }

    /// Returns the instance's host according to the changes reported so far.
    pub(crate) fn host_of(&self, instance: InstanceIndex) -> Option<HostIndex> {
        self.pool.instance(instance).machine
    }

    /// Returns how far the pool is from N+1 redundancy.
    pub(crate) fn exposure(&self) -> FailureExposure {
        let plans = self
            .unrecoverable_hosts
            .iter()
            .map(|failure| self.plan_for(*failure));
        FailureExposure::from_stranded_counts(
            plans.map(|plan| u32::try_from(plan.stranded().len()).unwrap_or(u32::MAX)),
        )
    }

    /// Returns the number of hosts whose failure is unrecoverable.
    pub fn unrecoverable(&self) -> usize {
        self.unrecoverable_hosts.len()
    }

    /// Records that an instance was assigned to a host. Instances not tracked yet are copied from `pool`.
    ///
    /// # Panics
    /// Panics if an index belongs to another pool.
    pub fn assign(&mut self, pool: &Pool, instance: InstanceIndex, host: HostIndex) {
        self.pool.sync_instances_from(pool);
        let previous_host = self.pool.instance(instance).machine;
        self.pool.assign(instance, host);
        let mut affected = self.affected_by(host);
        affected.extend(previous_host);
        self.recheck(affected.into_iter());
        if previous_host.is_some() {
            self.recheck_unrecoverable();
        }
    }

    /// Records that an instance left its host.
    ///
    /// # Panics
    /// Panics if the index belongs to another pool.
    pub fn unassign(&mut self, instance: InstanceIndex) {
        let previous_host = self.pool.instance(instance).machine;
        self.pool.unassign(instance);
        self.recheck(previous_host.into_iter());
        // The freed capacity may make other failures recoverable.
        self.recheck_unrecoverable();
    }

    /// Returns a failure that would strand more instances after this placement, if there is one. Leaves the
    /// tracked state unchanged.
    ///
    /// # Panics
    /// Panics if an index belongs to another pool.
    pub fn would_break(
        &mut self,
        pool: &Pool,
        instance: InstanceIndex,
        host: HostIndex,
    ) -> Option<UnrecoverableFailure> {
        self.pool.sync_instances_from(pool);
        let saved_placement = self.pool.save_placement(instance);
        let affected = self.affected_by(host);
        let saved_plans: Vec<(HostIndex, FailoverPlan)> = affected
            .iter()
            .map(|failure| (*failure, self.plan_for(*failure).clone()))
            .collect();
        self.pool.assign(instance, host);
        self.recheck(affected.into_iter());
        let regression = saved_plans.iter().find_map(|(failure, before)| {
            let after = self.plan_for(*failure);
            (after.stranded().len() > before.stranded().len()).then(|| (*failure, after.clone()))
        });
        let unrecoverable = regression.map(|(failure, plan)| UnrecoverableFailure {
            failure,
            stranded: FailureSimulator::new(&mut self.pool, &self.policy).diagnose_stranded(failure, &plan),
        });
        self.pool.restore_placement(instance, saved_placement);
        for (failure, plan) in saved_plans {
            self.store_plan(failure, plan);
        }
        unrecoverable
    }

    /// Chooses a host for an existing instance under the policy's [`RecoveryRule`].
    ///
    /// # Errors
    /// Fails if no host is feasible, or if the rule rejects the best [`CANDIDATES_MAX`](Self::CANDIDATES_MAX)
    /// feasible hosts.
    ///
    /// # Panics
    /// Panics if the index belongs to another pool.
    pub fn choose(
        &mut self,
        pool: &Pool,
        instance: InstanceIndex,
        policy: &Policy,
    ) -> Result<RecoveryAwareChoice, Box<NoValidHost>> {
        let request = PlacementRequest::of(pool, instance);
        let choice = choose(&request, policy)?;
        let unrecoverable = match policy.recovery {
            RecoveryRule::Ignore => None,
            RecoveryRule::Warn | RecoveryRule::Refuse => self.would_break(pool, instance, choice.machine),
        };
        match (unrecoverable, policy.recovery) {
            (Some(unrecoverable), RecoveryRule::Refuse) => {
                self.next_best(&request, instance, policy, (choice.machine, unrecoverable))
            }
            (unrecoverable, _) => Ok(RecoveryAwareChoice {
                choice,
                broken: unrecoverable,
                passed_over: Vec::new(),
            }),
        }
    }

    /// Returns the best host that preserves N+1 redundancy, given that the top-ranked host, `first`, does
    /// not.
    fn next_best(
        &mut self,
        request: &PlacementRequest<'_>,
        instance: InstanceIndex,
        policy: &Policy,
        first: (HostIndex, UnrecoverableFailure),
    ) -> Result<RecoveryAwareChoice, Box<NoValidHost>> {
        let pool = request.pool;
        let best = first.0;
        let mut skipped = vec![first];
        for host in best_hosts(request, policy, Self::CANDIDATES_MAX)
            .into_iter()
            .skip(1)
        {
            match self.would_break(pool, instance, host) {
                Some(unrecoverable) => skipped.push((host, unrecoverable)),
                None => {
                    return Ok(RecoveryAwareChoice {
                        choice: HostChoice {
                            machine: host,
                            explanation: explain(request, policy, host, Some(best)),
                        },
                        broken: None,
                        passed_over: skipped,
                    });
                }
            }
        }
        let nearest = pool.host(best);
        let diagnosis = diagnose_no_valid_host(&request.allow_wake(policy.may_wake));
        let mut refused_by = diagnosis.refused_by;
        refused_by.push(RefusalCount {
            filter: FilterName::Recovery,
            machines: u32::try_from(skipped.len()).unwrap_or(u32::MAX),
        });
        Err(Box::new(NoValidHost {
            machines: diagnosis.machines,
            refused_by,
            nearest: Some(nearest.id),
            nearest_name: Some((*nearest.name).to_owned()),
            refusals: skipped
                .iter()
                .take(1)
                .map(|(_, unrecoverable)| unrecoverable.refusal(pool))
                .collect(),
        }))
    }

    fn plan_for(&self, failure: HostIndex) -> &FailoverPlan {
        self.plans.get(failure.0 as usize).unwrap_or(&EMPTY_PLAN)
    }

    /// Returns the hosts whose failover plans a new instance on this host may invalidate.
    fn affected_by(&self, host: HostIndex) -> BTreeSet<HostIndex> {
        let mut affected = self
            .relied_on_by
            .get(host.0 as usize)
            .cloned()
            .unwrap_or_default();
        affected.insert(host);
        affected
    }

    fn recheck_unrecoverable(&mut self) {
        let failures = self.unrecoverable_hosts.clone();
        self.recheck(failures.into_iter());
    }

    fn recheck(&mut self, failures: impl Iterator<Item = HostIndex>) {
        let mut searches_left = self.failed_searches_max;
        for failure in failures {
            let mut simulator = FailureSimulator {
                searches_left,
                ..FailureSimulator::new(&mut self.pool, &self.policy)
            };
            let previous = self.plans.get(failure.0 as usize).unwrap_or(&EMPTY_PLAN);
            let plan = simulator.plan_failover(failure, previous);
            searches_left = simulator.searches_left;
            self.store_plan(failure, plan);
        }
    }

    fn store_plan(&mut self, failure: HostIndex, plan: FailoverPlan) {
        let Some(stored) = self.plans.get_mut(failure.0 as usize) else {
            return;
        };
        if plan.stranded().is_empty() {
            self.unrecoverable_hosts.remove(&failure);
        } else {
            self.unrecoverable_hosts.insert(failure);
        }
        let (before, after) = (stored.targets(), plan.targets());
        *stored = plan;
        for target in before.difference(&after) {
            if let Some(dependents) = self.relied_on_by.get_mut(target.0 as usize) {
                dependents.remove(&failure);
            }
        }
        for target in after.difference(&before) {
            if let Some(dependents) = self.relied_on_by.get_mut(target.0 as usize) {
                dependents.insert(failure);
            }
        }
    }
}
