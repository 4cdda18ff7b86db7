//! Drain plans: migrate every instance off a host, or none at all.

use uuid::Uuid;

use super::draft::{PlanDraft, PlanOutcome};
use super::error::PlanError;
use super::metrics::{describe_stranded, describe_unplaced, left_out_instance};
use super::options::DrainOptions;
use super::plan::{MoveReason, Plan, PlanKind, Solver, SolverUsed};
use super::reasons::ReasonClassifier;
use super::reassign::{ReassignOptions, Reassignment, reassign};
use super::rules::{MigrationRules, mobility};
use crate::Pool;
use crate::inventory::HostState;
use crate::placement::StrandedInstance;
use crate::state::{HostIndex, InstanceIndex};

/// Plans the migration of every instance off a host, migrating as few other instances as possible.
///
/// If any instance cannot be migrated or fits on no other host, the plan has no migrations and lists that
/// instance in [`Plan::stranded`].
///
/// # Errors
/// Fails if the host is unknown or is neither ready nor draining, an option is out of range, or the requested
/// solver is unavailable.
pub fn drain(pool: &Pool, host: Uuid, options: &DrainOptions) -> Result<Plan, PlanError> {
    options.validate()?;
    let drained = pool
        .host_by_id(host)
        .ok_or(PlanError::UnknownMachine { machine: host })?;
    let entry = pool.host(drained);
    if !matches!(entry.state, HostState::Ready | HostState::Draining) {
        return Err(PlanError::WrongState {
            operation: "drain",
            name: entry.name.to_string(),
            state: entry.state,
            needed: "ready or draining",
        });
    }
    let mut start = pool.clone();
    start.set_host_state(drained, HostState::Draining);
    let planner = DrainPlanner {
        current: pool,
        start,
        drained,
        rules: MigrationRules::new(options.cpu),
        options,
    };
    planner.plan()
}

struct DrainPlanner<'a> {
    current: &'a Pool,
    /// The pool with the host marked as draining.
    start: Pool,
    drained: HostIndex,
    rules: MigrationRules,
    options: &'a DrainOptions,
}

impl DrainPlanner<'_> {
    fn plan(&self) -> Result<Plan, PlanError> {
        let mut instances = self.current.host(self.drained).instances.clone();
        instances.sort_unstable();
        let (migratable, immobile): (Vec<_>, Vec<_>) = instances
            .into_iter()
            .partition(|instance| mobility(self.current.instance(*instance)).is_ok());
        let (reassignment, found_by) = self.find_destinations(&migratable)?;
        let mut stranded = self.stranded_instances(&immobile, &reassignment);
        if stranded.is_empty() {
            let outcome = self.schedule_drain(reassignment, &migratable, found_by);
            stranded = self.unscheduled_instances(&outcome);
            if stranded.is_empty() {
                return Ok(outcome.plan);
            }
        }
        Ok(self.stranded_plan(stranded, &immobile, found_by))
    }

    /// Returns the instances that cannot be migrated, or that fit nowhere once the others are placed.
    fn stranded_instances(
        &self,
        immobile: &[InstanceIndex],
        reassignment: &Reassignment,
    ) -> Vec<StrandedInstance> {
        let mut pool = reassignment.pool.clone();
        for instance in &reassignment.unplaced {
            // The instance is still on the drained host, which constrains instances with an affinity to it.
            pool.assign(*instance, self.drained);
        }
        let all = immobile.iter().chain(&reassignment.unplaced);
        all.map(|instance| describe_stranded(&pool, *instance, &self.rules))
            .collect()
    }

    fn find_destinations(
        &self,
        migratable: &[InstanceIndex],
    ) -> Result<(Reassignment, SolverUsed), PlanError> {
        let reassign_options = ReassignOptions {
            rules: self.rules,
            cost: self.options.cost,
            allow_evictions: self.options.make_room,
            allow_wake: self.options.wake,
            seed: self.options.how.seed,
        };
        let reassignment = reassign(&self.start, migratable, &reassign_options);
        match self.options.how.solver {
            Solver::Heuristic => Ok((reassignment, SolverUsed::HEURISTIC)),
            Solver::Optimal => super::optimal::reassign(
                &self.start,
                migratable,
                &reassign_options,
                &self.options.how,
                &reassignment,
            ),
        }
    }

    fn schedule_drain(
        &self,
        reassignment: Reassignment,
        migratable: &[InstanceIndex],
        found_by: SolverUsed,
    ) -> PlanOutcome {
        let mut start = self.start.clone();
        for host in &reassignment.woken {
            start.set_host_state(*host, HostState::Ready);
        }
        let classifier = ReasonClassifier::new(&start, &reassignment.pool, migratable, MoveReason::Drain);
        let draft = PlanDraft {
            start,
            goal: reassignment.pool,
            wake: reassignment.woken,
            sleep: if self.options.sleep {
                vec![self.drained]
            } else {
                Vec::new()
            },
            ..self.draft(found_by)
        };
        draft.finish(&|context| classifier.classify(context))
    }

    /// Returns the instances left on the host because their migration could not be scheduled.
    fn unscheduled_instances(&self, outcome: &PlanOutcome) -> Vec<StrandedInstance> {
        let remaining = &outcome.end.host(self.drained).instances;
        remaining
            .iter()
            .map(|instance| describe_unplaced(&outcome.end, *instance, &outcome.blocked, &self.rules))
            .collect()
    }

    /// Builds a plan without migrations that lists the stranded instances.
    fn stranded_plan(
        &self,
        stranded: Vec<StrandedInstance>,
        immobile: &[InstanceIndex],
        found_by: SolverUsed,
    ) -> Plan {
        let draft = PlanDraft {
            stranded,
            left_out: immobile
                .iter()
                .filter_map(|instance| {
                    let reason = mobility(self.current.instance(*instance)).err()?;
                    Some(left_out_instance(self.current, *instance, reason))
                })
                .collect(),
            ..self.draft(found_by)
        };
        draft.finish(&|_| MoveReason::Drain).plan
    }

    fn draft(&self, found_by: SolverUsed) -> PlanDraft<'_> {
        let host = self.current.host(self.drained).id;
        PlanDraft::empty(
            self.current,
            PlanKind::Drain { machine: host },
            self.rules,
            found_by,
        )
        .for_host(self.drained)
    }
}
