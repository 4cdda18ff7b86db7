//! Recovery (failover) plans: restart a failed host's instances on the other hosts.

use std::cmp::Reverse;

use uuid::Uuid;

use super::disks::disks_of;
use super::draft::{MigrationContext, PlanDraft, PlanOutcome};
use super::error::PlanError;
use super::metrics::{describe_unplaced, left_out_instance};
use super::options::RecoverOptions;
use super::plan::{LeftOut, LeftOutReason, MoveReason, Plan, PlanKind, Solver, SolverUsed};
use super::reasons::ReasonClassifier;
use super::reassign::{ReassignOptions, Reassignment, reassign};
use super::rules::{MigrationRules, mobility};
use crate::Pool;
use crate::inventory::{Activity, HostState};
use crate::placement::StrandedInstance;
use crate::state::InstanceIndex;

/// Plans the restart of an unreachable host's instances on other hosts, highest priority first, migrating as
/// few other instances as possible. Instances that fit nowhere are listed in [`Plan::stranded`]; the rest are
/// still recovered.
///
/// Before executing the plan, the caller must ensure that the instances no longer run on the failed host.
/// Being unreachable does not prove that.
///
/// # Errors
/// Fails if the host is unknown or not unreachable, an option is out of range, or the requested solver is
/// unavailable.
pub fn recover(pool: &Pool, host: Uuid, options: &RecoverOptions) -> Result<Plan, PlanError> {
    options.validate()?;
    let failed = pool
        .host_by_id(host)
        .ok_or(PlanError::UnknownMachine { machine: host })?;
    let entry = pool.host(failed);
    if entry.state != HostState::Unreachable {
        return Err(PlanError::WrongState {
            operation: "recover",
            name: entry.name.to_string(),
            state: entry.state,
            needed: "unreachable",
        });
    }
    let mut instances = entry.instances.clone();
    instances.sort_unstable();
    let place = |start: &Pool, instances: &[InstanceIndex]| {
        let restart = RestartSet::new(start, instances);
        let (reassignment, found_by) = restart.find_destinations(start, options)?;
        let rules = MigrationRules::new(options.cpu);
        let draft = PlanDraft {
            start: start.clone(),
            goal: reassignment.pool.clone(),
            ..PlanDraft::empty(pool, PlanKind::Recover { machine: host }, rules, found_by)
        };
        let classifier = restart.classifier(start, &reassignment, MoveReason::Recover);
        Ok(restart.finish(draft.for_host(failed), &reassignment, &|context| {
            classifier.classify(context)
        }))
    };
    let outcome = place(pool, &instances)?;
    Ok(Plan {
        disks_lost: disks_of(pool, failed).into_iter().collect(),
        ..retry_stranded(pool, outcome, &place)?.plan
    })
}

/// Plans the placement of the given instances, starting from the given pool.
pub(super) type PlaceFn<'a> = dyn Fn(&Pool, &[InstanceIndex]) -> Result<PlanOutcome, PlanError> + 'a;

/// Maximum number of retries for stranded instances.
const RETRIES_MAX: u32 = 16;

/// Extends a plan to place the stranded instances that now fit. Blocked migrations or a rebalancing may have
/// left capacity for them.
pub(super) fn retry_stranded(
    current: &Pool,
    mut outcome: PlanOutcome,
    place: &PlaceFn<'_>,
) -> Result<PlanOutcome, PlanError> {
    for _ in 0..RETRIES_MAX {
        let now_fits =
            |stranded: &StrandedInstance| stranded.nearest.is_some() && stranded.refusals.is_empty();
        let stranded = std::mem::take(&mut outcome.plan.stranded);
        let (retry, still_stranded): (Vec<_>, Vec<_>) = stranded.into_iter().partition(now_fits);
        outcome.plan.stranded = still_stranded;
        let retry: Vec<InstanceIndex> = retry
            .iter()
            .filter_map(|stranded| outcome.end.instance_by_id(stranded.instance))
            .collect();
        if retry.is_empty() {
            break;
        }
        let end = outcome.end.clone();
        outcome = outcome.chain(current, place(&end, &retry)?);
    }
    Ok(outcome)
}

/// Instances that need a new host, split by whether they can be restarted there.
#[derive(Debug)]
pub(super) struct RestartSet {
    to_place: Vec<InstanceIndex>,
    immobile: Vec<InstanceIndex>,
    left_out: Vec<LeftOut>,
}

impl RestartSet {
    pub(super) fn new(pool: &Pool, instances: &[InstanceIndex]) -> Self {
        let mut restart = Self {
            to_place: Vec::new(),
            immobile: Vec::new(),
            left_out: Vec::new(),
        };
        for instance in instances.iter().copied() {
            let entry = pool.instance(instance);
            let is_host_failed = entry
                .machine
                .is_some_and(|host| pool.host(host).state == HostState::Unreachable);
            if entry.activity == Activity::Stopped && is_host_failed {
                restart
                    .left_out
                    .push(left_out_instance(pool, instance, LeftOutReason::Stopped));
                continue;
            }
            // An instance without a host can be placed regardless of its mobility.
            match mobility(entry) {
                Err(reason) if entry.machine.is_some() => {
                    restart.left_out.push(left_out_instance(pool, instance, reason));
                    restart.immobile.push(instance);
                }
                _ => restart.to_place.push(instance),
            }
        }
        restart
    }

    pub(super) fn find_destinations(
        &self,
        pool: &Pool,
        options: &RecoverOptions,
    ) -> Result<(Reassignment, SolverUsed), PlanError> {
        let reassign_options = ReassignOptions {
            rules: MigrationRules::new(options.cpu),
            cost: options.cost,
            allow_evictions: options.make_room,
            allow_wake: options.wake,
            seed: options.how.seed,
        };
        let reassignment = reassign(pool, &self.to_place, &reassign_options);
        match options.how.solver {
            Solver::Heuristic => Ok((reassignment, SolverUsed::HEURISTIC)),
            Solver::Optimal => super::optimal::reassign(
                pool,
                &self.to_place,
                &reassign_options,
                &options.how,
                &reassignment,
            ),
        }
    }

    /// Returns the classifier for the migrations that lead to `reassignment`. The instances to place migrate
    /// for `reason`.
    pub(super) fn classifier(
        &self,
        start: &Pool,
        reassignment: &Reassignment,
        reason: MoveReason,
    ) -> ReasonClassifier {
        ReasonClassifier::new(start, &reassignment.pool, &self.to_place, reason)
    }

    /// Builds the plan that leads from the draft's start to its goal.
    pub(super) fn finish(
        &self,
        draft: PlanDraft<'_>,
        reassignment: &Reassignment,
        reason_for: &dyn Fn(&MigrationContext<'_>) -> MoveReason,
    ) -> PlanOutcome {
        let rules = draft.rules;
        let mut start = draft.start.clone();
        for host in &reassignment.woken {
            start.set_host_state(*host, HostState::Ready);
        }
        let draft = PlanDraft {
            start,
            wake: reassignment.woken.clone(),
            left_out: self.left_out.clone(),
            ..draft
        };
        let mut outcome = draft.finish(reason_for);
        outcome.plan.stranded = self.stranded_instances(&outcome, reassignment, &rules);
        outcome
    }

    /// Returns the stranded instances, highest priority first. Includes those that have a destination but
    /// whose migration could not be scheduled.
    fn stranded_instances(
        &self,
        outcome: &PlanOutcome,
        reassignment: &Reassignment,
        rules: &MigrationRules,
    ) -> Vec<StrandedInstance> {
        let end = &outcome.end;
        let blocked = outcome.blocked.iter().map(|blocked| &blocked.instance);
        let mut unplaced: Vec<InstanceIndex> = self
            .immobile
            .iter()
            .chain(&reassignment.unplaced)
            .chain(blocked)
            .copied()
            .filter(|instance| {
                let host = end.instance(*instance).machine;
                host.is_none_or(|host| end.host(host).state != HostState::Ready)
            })
            .collect();
        unplaced.sort_by_key(|instance| (Reverse(end.instance(*instance).asked.priority), *instance));
        unplaced.dedup();
        unplaced
            .iter()
            .map(|instance| describe_unplaced(end, *instance, &outcome.blocked, rules))
            .collect()
    }
}
