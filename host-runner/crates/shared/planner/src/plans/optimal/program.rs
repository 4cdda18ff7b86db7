//! The part of the MILP that all plan kinds share: assignment variables, host capacity constraints, affinity
//! constraints and the solver call.

use std::collections::HashMap;

use good_lp::solvers::{ResolutionError, SolutionStatus};
use good_lp::{
    Constraint, Expression, ProblemVariables, Solution, SolverModel, Variable, constraint, highs, variable,
};

use super::ASSIGNMENT_VARIABLES_MAX;
use crate::Pool;
use crate::inventory::{Activity, AffinityKind, HostState};
use crate::plans::error::PlanError;
use crate::plans::options::{CpuLimit, SolverOptions};
use crate::plans::plan::{Solver, SolverUsed};
use crate::plans::rules::{MigrationRules, cooldown_remaining_s, mobility};
use crate::state::{HostIndex, InstanceEntry, InstanceIndex, ResolvedTarget, SharedName};

/// A candidate assignment of an instance to a host.
#[derive(Debug, Clone, Copy)]
pub(super) struct AssignmentChoice {
    /// Index of the host in the program's host list.
    pub(super) host_slot: usize,
    pub(super) host: HostIndex,
    /// Binary variable that is 1 if the instance is assigned to the host.
    pub(super) chosen: Variable,
}

/// A mixed-integer program under construction.
pub(super) struct PlacementProgram<'a> {
    /// The current placement.
    pub(super) start: &'a Pool,
    /// A known good placement, used as the solver's initial solution.
    pub(super) warm_start: &'a Pool,
    /// The pool without the migratable instances.
    pub(super) base: Pool,
    pub(super) migratable: Vec<InstanceIndex>,
    pub(super) hosts: Vec<HostIndex>,
    /// Candidate assignments of each migratable instance, in the same order.
    pub(super) choices: Vec<Vec<AssignmentChoice>>,
    pub(super) objective: Expression,
    variables: ProblemVariables,
    initial_values: Vec<(Variable, f64)>,
    constraints: Vec<Constraint>,
}

/// The instances and hosts that a program covers.
pub(super) struct ProgramInput<'a> {
    pub(super) start: &'a Pool,
    pub(super) warm_start: &'a Pool,
    pub(super) migratable: Vec<InstanceIndex>,
    pub(super) hosts: Vec<HostIndex>,
    pub(super) rules: MigrationRules,
}

/// The solver's result.
pub(super) struct SolvedPlacement {
    /// The host of each migratable instance, in the same order; `None` if it is unplaced.
    pub(super) assignments: Vec<Option<HostIndex>>,
    pub(super) solver_used: SolverUsed,
}

impl<'a> PlacementProgram<'a> {
    /// Creates the assignment variables and the constraints common to all plan kinds. The caller adds the
    /// constraint that each instance is assigned once.
    pub(super) fn new(input: ProgramInput<'a>, cpu: &CpuLimit) -> Result<Self, PlanError> {
        let (instances, hosts) = (input.migratable.len(), input.hosts.len());
        if instances.saturating_mul(hosts) > ASSIGNMENT_VARIABLES_MAX {
            return Err(PlanError::TooLarge {
                instances,
                machines: hosts,
                variables: instances.saturating_mul(hosts),
                variables_max: ASSIGNMENT_VARIABLES_MAX,
            });
        }
        let mut base = input.start.clone();
        for instance in &input.migratable {
            base.unassign(*instance);
        }
        let mut program = Self {
            start: input.start,
            warm_start: input.warm_start,
            base,
            migratable: input.migratable,
            hosts: input.hosts,
            choices: Vec::new(),
            objective: Expression::default(),
            variables: ProblemVariables::new(),
            initial_values: Vec::new(),
            constraints: Vec::new(),
        };
        program.add_choices(&input.rules);
        for host_slot in 0..program.hosts.len() {
            program.constrain_memory(host_slot);
            program.constrain_vcpus(host_slot);
            program.constrain_disks(host_slot);
            program.constrain_devices(host_slot);
            program.constrain_cpu(host_slot, cpu);
        }
        program.constrain_affinity();
        Ok(program)
    }

    /// Creates a program that assigns each migratable instance on a ready host to exactly one ready host.
    pub(super) fn for_ready_hosts(
        start: &'a Pool,
        warm_start: &'a Pool,
        cpu: &CpuLimit,
        cooldown_s: u32,
    ) -> Result<Self, PlanError> {
        let is_ready = |host| start.host(host).state == HostState::Ready;
        let is_migratable = |entry: &InstanceEntry| {
            mobility(entry).is_ok()
                && cooldown_remaining_s(entry, start.now_s(), cooldown_s).is_none()
                && entry.machine.is_some_and(is_ready)
        };
        let migratable = start.instances().filter(|(_, entry)| is_migratable(entry));
        let hosts = start.hosts().map(|(host, _)| host);
        let input = ProgramInput {
            start,
            warm_start,
            migratable: migratable.map(|(index, _)| index).collect(),
            hosts: hosts.filter(|host| is_ready(*host)).collect(),
            rules: MigrationRules::new(*cpu),
        };
        let mut program = Self::new(input, cpu)?;
        for instance_slot in 0..program.choices.len() {
            let mut assignment_sum = Expression::default();
            for choice in program.choices.get(instance_slot).into_iter().flatten() {
                assignment_sum += choice.chosen;
            }
            program.require(constraint!(assignment_sum == 1.0));
        }
        Ok(program)
    }

    /// Solves the program and returns the pool with the resulting placement.
    pub(super) fn solve_for_goal(
        self,
        solver_options: &SolverOptions,
    ) -> Result<(Pool, SolverUsed), PlanError> {
        let migratable = self.migratable.clone();
        let mut goal = self.start.clone();
        let solved = self.solve(solver_options)?;
        for (instance, assignment) in migratable.iter().zip(&solved.assignments) {
            if let Some(host) = assignment {
                goal.assign(*instance, *host);
            }
        }
        Ok((goal, solved.solver_used))
    }

    /// Adds a binary variable with the given warm-start value.
    pub(super) fn binary(&mut self, initial: bool) -> Variable {
        let initial = f64::from(u8::from(initial));
        let var = self.variables.add(variable().binary().initial(initial));
        self.initial_values.push((var, initial));
        var
    }

    /// Adds a non-negative continuous variable with the given warm-start value.
    pub(super) fn non_negative(&mut self, initial: f64) -> Variable {
        let initial = initial.max(0.0);
        let var = self.variables.add(variable().min(0.0).initial(initial));
        self.initial_values.push((var, initial));
        var
    }

    pub(super) fn require(&mut self, constraint: Constraint) {
        self.constraints.push(constraint);
    }

    fn add_choices(&mut self, rules: &MigrationRules) {
        for slot in 0..self.migratable.len() {
            let Some(instance) = self.migratable.get(slot).copied() else {
                continue;
            };
            let mut choices = Vec::new();
            for (slot, host) in self.hosts.clone().into_iter().enumerate() {
                let is_current = self.start.instance(instance).machine == Some(host);
                if is_current || rules.fits(&self.base, instance, host) {
                    let initial = self.warm_start.instance(instance).machine == Some(host);
                    let chosen = self.binary(initial);
                    choices.push(AssignmentChoice {
                        host_slot: slot,
                        host,
                        chosen,
                    });
                }
            }
            self.choices.push(choices);
        }
    }

    /// Returns the sum of `coefficient` over the instances assigned to a host, as a linear expression.
    pub(super) fn sum(&self, host_slot: usize, coefficient: impl Fn(InstanceIndex) -> f64) -> Expression {
        let mut sum = Expression::default();
        for (instance, choices) in self.migratable.iter().zip(&self.choices) {
            for choice in choices.iter().filter(|choice| choice.host_slot == host_slot) {
                sum += coefficient(*instance) * choice.chosen;
            }
        }
        sum
    }

    fn is_running(&self, instance: InstanceIndex) -> bool {
        self.start.instance(instance).activity == Activity::Running
    }

    fn host_at(&self, host_slot: usize) -> HostIndex {
        self.hosts.get(host_slot).copied().unwrap_or(HostIndex(0))
    }

    /// Returns the memory that the instance would use on the host, in MiB.
    pub(super) fn memory_mib(&self, host_slot: usize, instance: InstanceIndex) -> f64 {
        if !self.is_running(instance) {
            return 0.0;
        }
        let overhead = self.base.host(self.host_at(host_slot)).overhead_mib;
        to_f64(self.start.instance(instance).asked.memory_mib + overhead)
    }

    /// Returns the instance's expected CPU use, in threads.
    pub(super) fn threads(&self, instance: InstanceIndex) -> f64 {
        let entry = self.start.instance(instance);
        if self.is_running(instance) {
            entry.demand.mean
        } else {
            0.0
        }
    }

    /// Returns the instance's total disk size, in MiB.
    pub(super) fn disk_mib(&self, instance: InstanceIndex) -> f64 {
        to_f64(self.start.instance(instance).asked.disk_mib())
    }

    fn constrain_memory(&mut self, host_slot: usize) {
        let host = self.host_at(host_slot);
        let (base, current) = (self.base.host(host), self.start.host(host));
        // A host that is already over-allocated may stay at its current allocation.
        let available = to_f64(current.memory_promised_mib.max(base.memory_offered_mib))
            - to_f64(base.memory_promised_mib);
        let sum = self.sum(host_slot, |instance| self.memory_mib(host_slot, instance));
        self.require(constraint!(sum <= available));
    }

    fn constrain_vcpus(&mut self, host_slot: usize) {
        let host = self.host_at(host_slot);
        let (base, current) = (self.base.host(host), self.start.host(host));
        let Some(limit) = base.vcpus_max else {
            return;
        };
        let available = to_f64(current.vcpus_promised.max(limit)) - to_f64(base.vcpus_promised);
        let sum = self.sum(host_slot, |instance| {
            let vcpus = self.start.instance(instance).asked.vcpus;
            if self.is_running(instance) {
                f64::from(vcpus)
            } else {
                0.0
            }
        });
        self.require(constraint!(sum <= available));
    }

    fn constrain_devices(&mut self, host_slot: usize) {
        let (start, host) = (self.start, self.host_at(host_slot));
        let entry = start.host(host);
        let mut selections = Vec::new();
        for instance in &self.migratable {
            for selection in entry.device_selections(&start.instance(*instance).asked) {
                if !selections.contains(&selection) {
                    selections.push(selection);
                }
            }
        }
        for selection in &selections {
            // A host from which a device in use was unplugged may stay at its current allocation.
            let limit = entry
                .device_count(selection)
                .max(start.devices_allocated(host, selection, None));
            let available = limit.saturating_sub(self.base.devices_allocated(host, selection, None));
            let sum = self.sum(host_slot, |instance| {
                if self.is_running(instance) {
                    to_f64(entry.device_claims(&start.instance(instance).asked, selection) as u64)
                } else {
                    0.0
                }
            });
            self.require(constraint!(sum <= to_f64(available as u64)));
        }
    }

    /// Adds capacity constraints for the host's total disk space, and for each storage pool that a disk
    /// requires.
    fn constrain_disks(&mut self, host_slot: usize) {
        if self
            .migratable
            .iter()
            .all(|instance| self.disk_mib(*instance) == 0.0)
        {
            return;
        }
        let host = self.host_at(host_slot);
        let available = to_f64(self.base.host(host).disk_free_mib());
        let sum = self.sum(host_slot, |instance| self.disk_mib(instance));
        self.require(constraint!(sum <= available));
        for storage in self.base.host(host).storages.clone() {
            let sum = self.sum(host_slot, |instance| {
                let disks = self.start.instance(instance).asked.disks.iter();
                let named: u64 = disks
                    .filter(|disk| disk.storage == Some(storage.name))
                    .map(|disk| disk.size_mib)
                    .sum();
                to_f64(named)
            });
            self.require(constraint!(sum <= to_f64(storage.free_mib())));
        }
    }

    /// Returns a linear upper bound on the host's expected CPU use plus headroom, in threads. The bound is
    /// exact for the warm start.
    pub(super) fn use_with_margin(&self, host_slot: usize, deviations: f64) -> Expression {
        let host = self.host_at(host_slot);
        let base = self.base.host(host).demand;
        let mut used = self.sum(host_slot, |instance| self.threads(instance)) + base.mean;
        let tangent_at = self.warm_start.host(host).demand.variance;
        let tangent_at = if tangent_at > 0.0 {
            tangent_at
        } else {
            self.mean_host_variance()
        };
        if deviations > 0.0 && tangent_at > 0.0 {
            let slope = 0.5 / tangent_at.sqrt();
            let variance = self.sum(host_slot, |instance| {
                let entry = self.start.instance(instance);
                if self.is_running(instance) {
                    entry.demand.variance
                } else {
                    0.0
                }
            });
            used += deviations * (tangent_at.sqrt() + slope * (base.variance - tangent_at));
            used += variance * (deviations * slope);
        }
        used
    }

    fn mean_host_variance(&self) -> f64 {
        let total: f64 = self
            .migratable
            .iter()
            .map(|instance| self.start.instance(*instance).demand.variance)
            .sum();
        #[expect(clippy::cast_precision_loss, reason = "at most ASSIGNMENT_VARIABLES_MAX")]
        let hosts = self.hosts.len().max(1) as f64;
        total / hosts
    }

    fn constrain_cpu(&mut self, host_slot: usize, cpu: &CpuLimit) {
        let Some(load_max) = cpu.load_max else {
            return;
        };
        let host = self.host_at(host_slot);
        let used = self.use_with_margin(host_slot, cpu.deviations);
        let current_values = |(variable, _): &(Variable, f64)| (*variable, self.current_value(*variable));
        let current_values: HashMap<Variable, f64> = self.initial_values.iter().map(current_values).collect();
        // A host that already exceeds the limit may stay at its current load.
        let available =
            (load_max * self.base.host(host).offered_threads).max(used.eval_with(&current_values));
        self.require(constraint!(used <= available));
    }

    /// Returns 1 if the variable represents an instance's current assignment, otherwise 0.
    fn current_value(&self, variable: Variable) -> f64 {
        let is_current = self
            .migratable
            .iter()
            .zip(&self.choices)
            .any(|(instance, choices)| {
                choices.iter().any(|choice| {
                    choice.chosen == variable && self.start.instance(*instance).machine == Some(choice.host)
                })
            });
        f64::from(u8::from(is_current))
    }

    /// Adds the affinity and anti-affinity constraints among migratable instances. Rules involving the other
    /// instances were checked when the variables were created.
    fn constrain_affinity(&mut self) {
        self.constrain_duplicate_names();
        for instance_slot in 0..self.migratable.len() {
            let Some(instance) = self.migratable.get(instance_slot).copied() else {
                continue;
            };
            let rules: Vec<_> = self
                .start
                .instance(instance)
                .asked
                .hard_affinities()
                .copied()
                .collect();
            for rule in rules {
                let others = self.matching_instances(instance, rule.target);
                match (rule.kind, rule.target) {
                    (AffinityKind::Apart, _) => {
                        for other in others {
                            self.require_different_hosts(instance_slot, other);
                        }
                    }
                    (AffinityKind::Together, ResolvedTarget::Instance(_)) => {
                        for other in others {
                            self.require_same_host(instance_slot, other);
                        }
                    }
                    (AffinityKind::Together, ResolvedTarget::Group(group)) => {
                        self.require_group_member(instance_slot, &others, group);
                    }
                    (AffinityKind::Together, _) => {}
                }
            }
        }
    }

    /// Prevents two instances with the same name from sharing a host, unless they already do.
    fn constrain_duplicate_names(&mut self) {
        let mut by_name: HashMap<SharedName, Vec<(usize, Option<HostIndex>)>> = HashMap::new();
        for (instance_slot, instance) in self.migratable.iter().enumerate() {
            let entry = self.start.instance(*instance);
            if let Some(name) = entry.shared_name {
                by_name
                    .entry(name)
                    .or_default()
                    .push((instance_slot, entry.machine));
            }
        }
        let mut pairs: Vec<(usize, usize)> = Vec::new();
        for duplicates in by_name.values() {
            for (position, (first, first_host)) in duplicates.iter().enumerate() {
                let others = duplicates.iter().skip(position + 1);
                let separate =
                    others.filter(|(_, second_host)| first_host.is_none() || first_host != second_host);
                pairs.extend(separate.map(|(second, _)| (*first, *second)));
            }
        }
        pairs.sort_unstable();
        for (first, second) in pairs {
            self.require_different_hosts(first, second);
        }
    }

    /// Returns the indices of the other migratable instances that match an affinity target.
    fn matching_instances(&self, instance: InstanceIndex, target: ResolvedTarget) -> Vec<usize> {
        let is_match = |other: InstanceIndex| {
            let entry = self.start.instance(other);
            match target {
                ResolvedTarget::Instance(id) => entry.id == id,
                ResolvedTarget::Group(group) => entry.asked.group == Some(group),
                ResolvedTarget::Tag(_) | ResolvedTarget::Site(_) => false,
            }
        };
        self.migratable
            .iter()
            .enumerate()
            .filter(|(_, other)| **other != instance && is_match(**other))
            .map(|(instance_slot, _)| instance_slot)
            .collect()
    }

    fn assignment_variable(&self, instance_slot: usize, host_slot: usize) -> Option<Variable> {
        let choices = self.choices.get(instance_slot)?;
        choices
            .iter()
            .find(|choice| choice.host_slot == host_slot)
            .map(|choice| choice.chosen)
    }

    fn require_different_hosts(&mut self, first: usize, second: usize) {
        for host_slot in 0..self.hosts.len() {
            if let (Some(first), Some(second)) = (
                self.assignment_variable(first, host_slot),
                self.assignment_variable(second, host_slot),
            ) {
                self.require(constraint!(first + second <= 1.0));
            }
        }
    }

    fn require_same_host(&mut self, first: usize, second: usize) {
        for host_slot in 0..self.hosts.len() {
            let first = self
                .assignment_variable(first, host_slot)
                .map_or(Expression::default(), Expression::from);
            let second = self
                .assignment_variable(second, host_slot)
                .map_or(Expression::default(), Expression::from);
            self.require(constraint!(first == second));
        }
    }

    /// Requires the instance to share its host with at least one other member of the group.
    fn require_group_member(
        &mut self,
        member: usize,
        others: &[usize],
        group: crate::state::Symbol<crate::state::Groups>,
    ) {
        let fixed_members = self.base.group(group);
        if others.is_empty() && fixed_members.is_none_or(crate::state::PlacementSet::is_empty) {
            return;
        }
        for (host_slot, host) in self.hosts.clone().into_iter().enumerate() {
            let has_fixed_member = self
                .base
                .group(group)
                .is_some_and(|members| members.any_on(host, None));
            let Some(member) = self
                .assignment_variable(member, host_slot)
                .filter(|_| !has_fixed_member)
            else {
                continue;
            };
            let mut members_on_host = Expression::default();
            for other in others
                .iter()
                .filter_map(|other| self.assignment_variable(*other, host_slot))
            {
                members_on_host += other;
            }
            self.require(constraint!(member <= members_on_host));
        }
    }

    /// Solves the program. Returns the warm start if the solver has found nothing better by its time limit.
    pub(super) fn solve(self, solver_options: &SolverOptions) -> Result<SolvedPlacement, PlanError> {
        let initial_values: HashMap<Variable, f64> = self.initial_values.iter().copied().collect();
        let warm_start_objective = self.objective.eval_with(&initial_values);
        let mut model = self
            .variables
            .minimise(&self.objective)
            .using(highs)
            .set_time_limit(solver_options.solver_seconds_max)
            .set_threads(1);
        model = set_optimality_gap(model)?;
        for constraint in self.constraints {
            model.add_constraint(constraint);
        }
        let choices = &self.choices;
        let warm_start_assignments = || {
            read_assignments(choices, |variable| {
                initial_values.get(&variable).copied().unwrap_or(0.0)
            })
        };
        match model.solve() {
            Ok(solution) => {
                let stopped = matches!(solution.status(), SolutionStatus::TimeLimit);
                let is_better =
                    self.objective.eval_with(&solution) <= warm_start_objective + OPTIMALITY_GAP || !stopped;
                Ok(SolvedPlacement {
                    assignments: if is_better {
                        read_assignments(choices, |variable| solution.value(variable))
                    } else {
                        warm_start_assignments()
                    },
                    solver_used: solver_used(stopped),
                })
            }
            Err(ResolutionError::Other("NoSolutionFound")) => Ok(SolvedPlacement {
                assignments: warm_start_assignments(),
                solver_used: solver_used(true),
            }),
            Err(error) => Err(PlanError::Solver {
                seconds: solver_options.solver_seconds_max,
                message: error.to_string(),
            }),
        }
    }
}

/// Absolute optimality tolerance, in units of the objective.
const OPTIMALITY_GAP: f64 = 1e-6;

fn set_optimality_gap(
    model: good_lp::solvers::highs::HighsProblem,
) -> Result<good_lp::solvers::highs::HighsProblem, PlanError> {
    let error = |error: good_lp::solvers::MipGapError| PlanError::Solver {
        seconds: 0.0,
        message: error.to_string(),
    };
    model
        .set_mip_rel_gap(1e-6)
        .map_err(error)?
        .set_mip_abs_gap(1e-6)
        .map_err(error)
}

fn solver_used(stopped_by_limit: bool) -> SolverUsed {
    SolverUsed {
        solver: Solver::Optimal,
        proven_optimal: !stopped_by_limit,
        stopped_by_limit,
    }
}

fn read_assignments(
    choices: &[Vec<AssignmentChoice>],
    value: impl Fn(Variable) -> f64,
) -> Vec<Option<HostIndex>> {
    choices
        .iter()
        .map(|choices| {
            choices
                .iter()
                .find(|choice| value(choice.chosen) > 0.5)
                .map(|choice| choice.host)
        })
        .collect()
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a host's capacity in MiB is far below 2^52"
)]
pub(super) fn to_f64(amount: u64) -> f64 {
    amount as f64
}
