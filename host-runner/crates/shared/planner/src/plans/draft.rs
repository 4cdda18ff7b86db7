//! Turns a goal placement into a plan: ordered steps, a reason for each migration, and pool metrics before
//! and after.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::dependencies::collect_dependencies;
use super::exchanges::label_exchanges;
use super::metrics::{FailureAssessment, assess_recovery, pool_metrics};
use super::migration_time;
use super::order::{BlockedMigration, MigrationSchedule, ScheduledMigration, order_migrations};
use super::plan::{
    LeftOut, LeftOutReason, Move, MoveReason, Plan, PlanDependencies, PlanKind, PowerChange, SolverUsed, Step,
};
use super::rules::{MigrationRules, mobility};
use crate::inventory::{HostState, Mobility};
use crate::placement::StrandedInstance;
use crate::state::{HostIndex, InstanceIndex};
use crate::{Pool, Refusal};

/// The goal and parameters from which a plan is built.
#[derive(Debug)]
pub(super) struct PlanDraft<'a> {
    pub(super) kind: PlanKind,
    /// The host being drained or recovered, if any.
    pub(super) subject_host: Option<HostIndex>,
    /// The current pool.
    pub(super) current: &'a Pool,
    /// The pool at the first step, after the hosts in `wake` have been woken.
    pub(super) start: Pool,
    /// The pool with the desired placement.
    pub(super) goal: Pool,
    pub(super) rules: MigrationRules,
    pub(super) wake: Vec<HostIndex>,
    pub(super) sleep: Vec<HostIndex>,
    pub(super) left_out: Vec<LeftOut>,
    pub(super) stranded: Vec<StrandedInstance>,
    /// Migration budget.
    pub(super) migrations_max: u32,
    pub(super) found_by: SolverUsed,
}

/// A migration and the pool state in which it starts, used to determine its reason.
pub(super) struct MigrationContext<'a> {
    /// The pool immediately before the migration.
    pub(super) pool: &'a Pool,
    pub(super) migration: ScheduledMigration,
    pub(super) from: Option<HostIndex>,
    /// Reduction in imbalance.
    pub(super) gain: f64,
}

/// A finished plan, the migrations that could not be scheduled, and the resulting pool.
pub(super) struct PlanOutcome {
    pub(super) plan: Plan,
    pub(super) blocked: Vec<BlockedMigration>,
    pub(super) end: Pool,
    /// Migrations of a better plan that was rejected for harming recoverability.
    pub(super) rejected: RejectedMigrations,
}

/// Migrations rejected for harming recoverability.
#[derive(Default)]
pub(super) struct RejectedMigrations {
    pub(super) migrations: Vec<(InstanceIndex, HostIndex)>,
    /// The host failure that their combination would make worse.
    pub(super) refusal: Option<Refusal>,
}

impl RejectedMigrations {
    /// Records the migrations of a rejected schedule.
    pub(super) fn record(
        &mut self,
        schedule: &MigrationSchedule,
        after: &FailureAssessment,
        before: &FailureAssessment,
    ) {
        self.migrations.extend(schedule.assignments());
        if self.refusal.is_none() {
            self.refusal = after.first_worsened_failure(before, &schedule.end);
        }
    }
}

impl<'a> PlanDraft<'a> {
    /// Creates a draft whose goal is the current placement.
    pub(super) fn empty(
        current: &'a Pool,
        kind: PlanKind,
        rules: MigrationRules,
        found_by: SolverUsed,
    ) -> Self {
        Self {
            kind,
            subject_host: None,
            current,
            start: current.clone(),
            goal: current.clone(),
            rules,
            wake: Vec::new(),
            sleep: Vec::new(),
            left_out: Vec::new(),
            stranded: Vec::new(),
            migrations_max: u32::MAX,
            found_by,
        }
    }

    /// Sets the host being drained or recovered. The plan depends on this host even if it has no migrations.
    pub(super) fn for_host(self, host: HostIndex) -> Self {
        Self {
            subject_host: Some(host),
            ..self
        }
    }

    /// Schedules the migrations and builds the plan; `reason_for` supplies the reason for each migration.
    pub(super) fn finish(self, reason_for: &dyn Fn(&MigrationContext<'_>) -> MoveReason) -> PlanOutcome {
        let schedule = self.schedule(&self.start, &self.goal);
        let steps = describe_steps(&self.start, &schedule.steps, reason_for);
        let before = assess_recovery(self.current);
        let is_unchanged = steps.is_empty() && self.wake.is_empty() && self.kind != PlanKind::WhatIf;
        let after = is_unchanged.then(|| before.clone());
        self.assemble(steps, schedule, before, after)
    }

    /// Schedules the migrations that lead from `from` to `goal`. The resulting pool is rebuilt to match what
    /// a fresh inventory would report.
    pub(super) fn schedule(&self, from: &Pool, goal: &Pool) -> MigrationSchedule {
        let goals: Vec<(InstanceIndex, HostIndex)> = from
            .instances()
            .filter_map(|(index, before)| {
                let to = goal.instance(index).machine?;
                (before.machine != Some(to)).then_some((index, to))
            })
            .collect();
        order_migrations(from, &goals, &self.rules).with_rebuilt_pool()
    }

    /// Assembles the plan. `after` is the failure assessment of the resulting pool, if already computed.
    pub(super) fn assemble(
        self,
        steps: Vec<Step>,
        schedule: MigrationSchedule,
        before: FailureAssessment,
        after: Option<FailureAssessment>,
    ) -> PlanOutcome {
        let MigrationSchedule { blocked, mut end, .. } = schedule;
        let mut left_out = self.left_out;
        left_out.extend(blocked.iter().map(|blocked| {
            let entry = end.instance(blocked.instance);
            LeftOut {
                instance: Some(entry.id),
                name: Some(entry.name.to_string()),
                reason: LeftOutReason::NoPlace {
                    nearest: Some(end.host(blocked.to).id),
                    refusals: blocked.refusals.clone(),
                },
            }
        }));
        let migrated = migrated_ids(&steps);
        left_out.retain(|skipped| {
            skipped
                .instance
                .is_none_or(|instance| !migrated.contains(&instance))
        });
        let mut power = Vec::new();
        for host in &self.wake {
            let host = end.host(*host).id;
            power.push(PowerChange::Wake { machine: host });
        }
        for host in &self.sleep {
            // An instance that could not be migrated keeps its host awake.
            if end.host(*host).instances.is_empty() {
                end.set_host_state(*host, HostState::Asleep);
                let host = end.host(*host).id;
                power.push(PowerChange::Sleep { machine: host });
            }
        }
        let after = match after {
            Some(assessment) if self.sleep.is_empty() => assessment,
            Some(_) | None => assess_recovery(&end),
        };
        let mut plan = Plan {
            kind: self.kind,
            version: self.current.version(),
            fingerprint: String::new(),
            depends_on: PlanDependencies::default(),
            power,
            steps,
            left_out,
            stranded: self.stranded,
            disks_lost: Vec::new(),
            before: pool_metrics(self.current, before.verdict),
            after: pool_metrics(&end, after.verdict),
            found_by: self.found_by,
        };
        let subject_host = self.subject_host.map(|host| self.current.host(host).id);
        plan.depends_on = collect_dependencies(self.current, &plan, subject_host);
        plan.fingerprint = plan.depends_on.fingerprint();
        PlanOutcome {
            plan,
            blocked,
            end,
            rejected: RejectedMigrations::default(),
        }
    }
}

impl Plan {
    /// Extends the left-out list, dropping duplicates and instances that the plan migrates.
    pub(super) fn extend_left_out(&mut self, more: Vec<LeftOut>) {
        self.left_out.extend(more);
        let migrated = migrated_ids(&self.steps);
        let mut listed = BTreeSet::new();
        self.left_out.retain(|skipped| {
            let is_new = |instance| !migrated.contains(&instance) && listed.insert(instance);
            skipped.instance.is_none_or(is_new)
        });
    }
}

impl PlanOutcome {
    /// Returns the number of migrations in the plan.
    pub(super) fn migration_count(&self) -> usize {
        self.plan.steps.iter().map(|step| step.moves.len()).sum()
    }

    /// Appends `next`, which starts where this plan ends, to form one plan for the pool `current`. Instances
    /// that `next` migrates are removed from the left-out list.
    pub(super) fn chain(self, current: &Pool, next: Self) -> Self {
        let (mut plan, next_plan) = (self.plan, next.plan);
        plan.found_by = match (plan.steps.is_empty(), next_plan.steps.is_empty()) {
            (_, true) => plan.found_by,
            (true, false) => next_plan.found_by,
            (false, false) => plan.found_by.combine(next_plan.found_by),
        };
        plan.power.extend(next_plan.power);
        plan.steps.extend(next_plan.steps);
        plan.stranded.extend(next_plan.stranded);
        plan.extend_left_out(next_plan.left_out);
        plan.after = next_plan.after;
        let subject_host = match plan.kind {
            PlanKind::Drain { machine: host } | PlanKind::Recover { machine: host } => Some(host),
            PlanKind::Balance | PlanKind::Consolidate | PlanKind::WhatIf => None,
        };
        plan.depends_on = collect_dependencies(current, &plan, subject_host);
        plan.fingerprint = plan.depends_on.fingerprint();
        Self {
            plan,
            blocked: [self.blocked, next.blocked].concat(),
            end: next.end,
            rejected: next.rejected,
        }
    }

    /// Attaches the rejected migrations of instances that the plan does not migrate.
    pub(super) fn with_rejected(mut self, mut rejected: RejectedMigrations) -> Self {
        let migrated = migrated_ids(&self.plan.steps);
        let mut seen = BTreeSet::new();
        rejected.migrations.retain(|(instance, _)| {
            !migrated.contains(&self.end.instance(*instance).id) && seen.insert(*instance)
        });
        self.rejected = rejected;
        self
    }
}

/// Returns the IDs of the instances that the steps migrate.
pub(super) fn migrated_ids(steps: &[Step]) -> BTreeSet<Uuid> {
    let migrations = steps.iter().flat_map(|step| &step.moves);
    migrations.map(|migration| migration.instance).collect()
}

/// Converts scheduled migrations into plan steps, each with its reason and duration.
pub(super) fn describe_steps(
    from: &Pool,
    steps: &[Vec<ScheduledMigration>],
    reason_for: &dyn Fn(&MigrationContext<'_>) -> MoveReason,
) -> Vec<Step> {
    let mut pool = from.clone();
    let mut gains = Vec::new();
    let mut steps: Vec<Step> = steps
        .iter()
        .map(|migrations| Step {
            moves: migrations
                .iter()
                .map(|migration| {
                    let (described, gain) = describe_migration(&mut pool, *migration, reason_for);
                    gains.push(gain);
                    described
                })
                .collect(),
        })
        .collect();
    label_exchanges(&mut steps, &gains);
    steps
}

/// Describes a migration and applies it to the pool. Also returns its reduction in imbalance.
fn describe_migration(
    pool: &mut Pool,
    migration: ScheduledMigration,
    reason_for: &dyn Fn(&MigrationContext<'_>) -> MoveReason,
) -> (Move, f64) {
    let entry = pool.instance(migration.instance);
    let from = entry.machine;
    let has_no_source = from.is_none_or(|from| pool.host(from).state == HostState::Unreachable);
    let mode = if has_no_source {
        Mobility::Cold
    } else {
        mobility(entry).unwrap_or(Mobility::Cold)
    };
    let mut described = Move {
        instance: entry.id,
        name: entry.name.to_string(),
        from: from.map(|from| pool.host(from).id),
        to: pool.host(migration.to).id,
        storages: pool.storage_names(migration.to, &entry.asked.disks),
        how: mode,
        reason: MoveReason::Placed,
        duration_s: migration_time::seconds(pool, migration.instance, migration.to),
    };
    let gain = imbalance_gain(pool, migration);
    described.reason = match migration.unblocks {
        Some(other) => MoveReason::MakesRoom {
            instance: pool.instance(other).id,
        },
        None => reason_for(&MigrationContext {
            pool,
            migration,
            from,
            gain,
        }),
    };
    pool.assign(migration.instance, migration.to);
    (described, gain)
}

/// Returns the reduction in imbalance that a migration achieves.
pub(super) fn imbalance_gain(pool: &Pool, migration: ScheduledMigration) -> f64 {
    let entry = pool.instance(migration.instance);
    let mut imbalance = *pool.imbalance();
    let before = imbalance.value();
    let to = pool.host(migration.to);
    if to.counts_for_balance() {
        imbalance.change(
            to.load(),
            to.load_with(&entry.asked, entry.activity, entry.demand),
        );
    }
    if let Some(from) = entry
        .machine
        .map(|from| pool.host(from))
        .filter(|from| from.counts_for_balance())
    {
        imbalance.change(
            from.load(),
            from.load_without(&entry.asked, entry.activity, entry.demand),
        );
    }
    before - imbalance.value()
}
