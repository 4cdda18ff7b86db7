//! What-if plans: apply hypothetical edits to a pool and report the required migrations, the stranded
//! instances and the metrics before and after.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::balance::{migration_reason, plan_balance};
use super::disks::{HostDisks, disks_of};
use super::draft::{MigrationContext, PlanDraft, PlanOutcome, migrated_ids};
use super::error::{PlanError, check_range};
use super::metrics::describe_stranded;
use super::options::{BalanceOptions, Edit, WhatIfOptions};
use super::plan::{Move, MoveReason, Plan, PlanKind, SolverUsed};
use super::reassign::Reassignment;
use super::recover::{RestartSet, retry_stranded};
use super::rules::MigrationRules;
use crate::Pool;
use crate::inventory::{Host, HostState, Instance, Inventory, InventoryError};
use crate::state::{HostIndex, InstanceIndex};

/// Maximum number of edits in one what-if plan.
pub const EDITS_MAX: u32 = 1_000;

/// Applies the edits in order and plans for the resulting pool.
///
/// [`Plan::before`] describes the current pool. [`Plan::after`] describes the edited pool after placing the
/// instances that need a host and, if requested, balancing the load. The steps hold the migrations for both.
/// [`Plan::stranded`] and [`Plan::left_out`] have the same meaning as in recovery and balancing plans.
///
/// The result is a preview and must not be executed, because the edits were not applied to the real pool.
///
/// # Errors
/// Fails if an edit refers to an unknown host or instance, adds a duplicate or is invalid, if there are more
/// than [`EDITS_MAX`] edits, or if an option is out of range.
pub fn what_if(pool: &Pool, edits: &[Edit], options: &WhatIfOptions) -> Result<Plan, PlanError> {
    options.validate()?;
    let count = u32::try_from(edits.len()).unwrap_or(u32::MAX);
    check_range("edits", f64::from(count), 0.0, f64::from(EDITS_MAX))?;
    let mut edited = EditedPool {
        pool: pool.clone(),
        vacated: BTreeSet::new(),
        removed_hosts: BTreeSet::new(),
        removed_instances: BTreeSet::new(),
    };
    for edit in edits {
        edited.apply(edit)?;
    }
    let unplaced = edited.unplaced_instances();
    let planner = WhatIfPlanner {
        original: pool,
        options,
    };
    let placed = planner.place(&edited.pool, &unplaced)?;
    let outcome = match &options.balance {
        Some(balance) => planner.append_balance(placed, balance)?,
        None => planner.place_stranded(placed.outcome)?,
    };
    Ok(Plan {
        disks_lost: edited.disks_lost(pool),
        ..outcome.plan
    })
}

/// Plans placement and balancing for the edited pool.
#[derive(Clone, Copy)]
struct WhatIfPlanner<'a> {
    /// The pool before the edits.
    original: &'a Pool,
    options: &'a WhatIfOptions,
}

/// Result of placing the instances that needed a host.
struct InitialPlacement {
    start: Pool,
    restart: RestartSet,
    reassignment: Reassignment,
    outcome: PlanOutcome,
}

impl<'a> WhatIfPlanner<'a> {
    fn place(self, start: &Pool, to_place: &[InstanceIndex]) -> Result<InitialPlacement, PlanError> {
        let restart = RestartSet::new(start, to_place);
        let (reassignment, found_by) = restart.find_destinations(start, &self.options.recover)?;
        let draft = PlanDraft {
            goal: reassignment.pool.clone(),
            ..self.draft(start, found_by)
        };
        let classifier = restart.classifier(start, &reassignment, MoveReason::Placed);
        let outcome = restart.finish(draft, &reassignment, &|context| classifier.classify(context));
        Ok(InitialPlacement {
            start: start.clone(),
            restart,
            reassignment,
            outcome,
        })
    }

    fn draft(self, start: &Pool, found_by: SolverUsed) -> PlanDraft<'a> {
        let rules = MigrationRules::new(self.options.recover.cpu);
        PlanDraft {
            start: start.clone(),
            ..PlanDraft::empty(self.original, PlanKind::WhatIf, rules, found_by)
        }
    }

    /// Appends a balancing plan, then places the stranded instances that fit only afterwards.
    fn append_balance(
        self,
        placed: InitialPlacement,
        balance: &BalanceOptions,
    ) -> Result<PlanOutcome, PlanError> {
        let balanced = plan_balance(&placed.outcome.end, balance)?;
        let mut combined = match self.merge_plans(&placed, &balanced, balance) {
            Some(direct) => direct,
            None => placed.outcome.chain(self.original, balanced),
        };
        // The pool has changed, so recompute why each stranded instance does not fit.
        let rules = MigrationRules::new(self.options.recover.cpu);
        for stranded in &mut combined.plan.stranded {
            if let Some(instance) = combined.end.instance_by_id(stranded.instance) {
                *stranded = describe_stranded(&combined.end, instance, &rules);
            }
        }
        self.place_stranded(combined)
    }

    fn place_stranded(self, outcome: PlanOutcome) -> Result<PlanOutcome, PlanError> {
        let place = |start: &Pool, to_place: &[InstanceIndex]| Ok(self.place(start, to_place)?.outcome);
        retry_stranded(self.original, outcome, &place)
    }

    /// Merges the placement and balancing plans, if possible, so that no instance is placed on a host only to
    /// leave it immediately.
    fn merge_plans(
        self,
        placed: &InitialPlacement,
        balanced: &PlanOutcome,
        balance: &BalanceOptions,
    ) -> Option<PlanOutcome> {
        let placed_ids = migrated_ids(&placed.outcome.plan.steps);
        let rebalanced_ids = migrated_ids(&balanced.plan.steps);
        if placed_ids.is_disjoint(&rebalanced_ids) {
            return None;
        }
        let classifier = placed
            .restart
            .classifier(&placed.start, &placed.reassignment, MoveReason::Placed);
        let reason_for = |context: &MigrationContext<'_>| match classifier.classify(context) {
            MoveReason::Balance { .. } => migration_reason(context, balance),
            other => other,
        };
        let found_by = placed.outcome.plan.found_by.combine(balanced.plan.found_by);
        let draft = PlanDraft {
            goal: balanced.end.clone(),
            // Use the stricter CPU limit, so that a direct migration cannot temporarily overload its
            // destination.
            rules: MigrationRules::new(balance.cpu),
            ..self.draft(&placed.start, found_by)
        };
        let mut direct = placed.restart.finish(draft, &placed.reassignment, &reason_for);
        direct.plan.extend_left_out(balanced.plan.left_out.clone());
        let pays_off = |migration: &Move| match migration.reason {
            MoveReason::Balance { gain } | MoveReason::Exchange { gain, .. } => gain > 0.0,
            _ => true,
        };
        let is_better = direct.blocked.is_empty()
            && direct.migration_count() < placed.outcome.migration_count() + balanced.migration_count()
            && direct
                .plan
                .steps
                .iter()
                .flat_map(|step| &step.moves)
                .all(pays_off);
        is_better.then_some(direct)
    }
}

/// A copy of the pool with the edits applied.
struct EditedPool {
    pool: Pool,
    /// Hosts whose instances need new hosts.
    vacated: BTreeSet<HostIndex>,
    /// Removed hosts. They remain in the pool as unreachable, but later edits treat them as unknown.
    removed_hosts: BTreeSet<Uuid>,
    /// Removed instances. They remain in the pool unassigned and are never placed.
    removed_instances: BTreeSet<InstanceIndex>,
}

impl EditedPool {
    fn apply(&mut self, edit: &Edit) -> Result<(), PlanError> {
        match edit {
            Edit::RemoveMachine { machine: host } => {
                self.set_state(*host, HostState::Unreachable)?;
                self.removed_hosts.insert(*host);
                Ok(())
            }
            Edit::SetState { machine: host, state } => self.set_state(*host, *state),
            Edit::AddMachine { machine: host } => self.add_host(host),
            Edit::ScaleLoad { factor } => self.scale_load(*factor),
            Edit::AddInstance { instance } => self.add_instance(instance),
            Edit::RemoveInstance { instance } => {
                let index = self
                    .pool
                    .instance_by_id(*instance)
                    .ok_or(PlanError::UnknownInstance { instance: *instance })?;
                if !self.removed_instances.insert(index) {
                    return Err(PlanError::UnknownInstance { instance: *instance });
                }
                self.pool.unassign(index);
                Ok(())
            }
        }
    }

    fn unplaced_instances(&self) -> Vec<InstanceIndex> {
        self.pool
            .instances()
            .filter(|(index, entry)| {
                let has_host = entry.machine.is_some_and(|host| !self.vacated.contains(&host));
                !has_host && !self.removed_instances.contains(index)
            })
            .map(|(index, _)| index)
            .collect()
    }

    /// Returns the disks, as placed before the edits, of the hosts that the edits make unreachable.
    fn disks_lost(&self, original: &Pool) -> Vec<HostDisks> {
        let hosts = original.hosts().filter(|(host, entry)| {
            entry.state != HostState::Unreachable && self.pool.host(*host).state == HostState::Unreachable
        });
        hosts.filter_map(|(host, _)| disks_of(original, host)).collect()
    }

    fn find_host(&self, host: Uuid) -> Result<HostIndex, PlanError> {
        self.pool
            .host_by_id(host)
            .filter(|_| !self.removed_hosts.contains(&host))
            .ok_or(PlanError::UnknownMachine { machine: host })
    }

    fn set_state(&mut self, host: Uuid, state: HostState) -> Result<(), PlanError> {
        let index = self.find_host(host)?;
        self.pool.set_host_state(index, state);
        if state == HostState::Ready {
            self.vacated.remove(&index);
        } else {
            self.vacated.insert(index);
        }
        Ok(())
    }

    fn add_host(&mut self, host: &Host) -> Result<(), PlanError> {
        if self.pool.host_by_id(host.id).is_some() {
            return Err(PlanError::AlreadyThere {
                name: host.name.clone(),
                id: host.id,
            });
        }
        let isolated = Inventory {
            machines: vec![host.clone()],
            ..Inventory::empty()
        };
        isolated
            .check()
            .map_err(|error| validation_error(&host.name, &error))?;
        self.pool.add_host(host);
        Ok(())
    }

    fn add_instance(&mut self, instance: &Instance) -> Result<(), PlanError> {
        if self.pool.instance_by_id(instance.id).is_some() {
            return Err(PlanError::AlreadyThere {
                name: instance.name.clone(),
                id: instance.id,
            });
        }
        for host in instance.machine.iter().chain(&instance.needs.pin) {
            self.find_host(*host)?;
        }
        let mut isolated = instance.clone();
        isolated.machine = None;
        isolated.needs.pin = None;
        let isolated = Inventory {
            instances: vec![isolated],
            ..Inventory::empty()
        };
        isolated
            .check()
            .map_err(|error| validation_error(&instance.name, &error))?;
        self.pool.add_known_instance(instance);
        Ok(())
    }

    fn scale_load(&mut self, factor: f64) -> Result<(), PlanError> {
        check_range("factor", factor, 0.0, 1_000.0)?;
        self.pool.scale_demand(factor);
        Ok(())
    }
}

fn validation_error(name: &str, error: &InventoryError) -> PlanError {
    PlanError::Faulty {
        name: name.to_owned(),
        fault: error.to_string(),
    }
}
