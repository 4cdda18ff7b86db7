//! Consolidation plans: pack instances onto fewer hosts so that the rest can be suspended.

use super::draft::{MigrationContext, PlanDraft};
use super::error::PlanError;
use super::metrics::{assess_recovery, left_out_instance, nearest_host};
use super::migration_time;
use super::options::ConsolidateOptions;
use super::plan::{LeftOut, LeftOutReason, MoveReason, Plan, PlanKind, Solver, SolverUsed, StaysAwakeReason};
use super::rules::{MigrationRules, cooldown_remaining_s, mobility};
use crate::Pool;
use crate::consolidation::{self, Constraints, Obstacle, Outcome, Parameters};
use crate::inventory::{Activity, HostState};
use crate::state::{HostIndex, InstanceIndex};

/// Plans migrations that run the same workload on fewer hosts.
///
/// Overloaded hosts are relieved first. Hosts are then drained and suspended one at a time, as long as all
/// their instances fit on other hosts with CPU headroom. This uses the same [`consolidation`] algorithm that
/// the simulator measures.
///
/// A host stays awake if suspending it would save less than its migrations cost, make more host failures
/// unrecoverable, or leave too few hosts awake. [`Plan::left_out`] gives the reason.
///
/// # Errors
/// Fails if an option is out of range or the requested solver is unavailable.
pub fn consolidate(pool: &Pool, options: &ConsolidateOptions) -> Result<Plan, PlanError> {
    options.validate()?;
    let planner = ConsolidationPlanner::new(pool, options);
    let (result, found_by) = match options.how.solver {
        Solver::Heuristic => (planner.search(), SolverUsed::HEURISTIC),
        Solver::Optimal => {
            let (goal, found_by) = super::optimal::consolidate(pool, options, &planner.search().goal)?;
            (planner.select_hosts_to_suspend(goal), found_by)
        }
    };
    Ok(planner.plan(result, found_by))
}

/// Plans like [`consolidate`], but skips the scheduling and returns `None` if no host is to be woken or
/// suspended.
pub(crate) fn consolidate_for_power(pool: &Pool, options: &ConsolidateOptions) -> Option<Plan> {
    let planner = ConsolidationPlanner::new(pool, options);
    let result = planner.search();
    let changes_power = !result.wake.is_empty() || !result.sleep.is_empty();
    let plan = changes_power.then(|| planner.plan(result, SolverUsed::HEURISTIC));
    plan.filter(|plan| !plan.power.is_empty())
}

/// The goal placement, and the hosts to wake and suspend.
#[derive(Debug)]
pub(super) struct ConsolidationResult {
    pub(super) goal: Pool,
    wake: Vec<HostIndex>,
    sleep: Vec<HostIndex>,
    left_out: Vec<LeftOut>,
}

struct ConsolidationPlanner<'a> {
    current: &'a Pool,
    rules: MigrationRules,
    options: &'a ConsolidateOptions,
}

impl<'a> ConsolidationPlanner<'a> {
    fn new(current: &'a Pool, options: &'a ConsolidateOptions) -> Self {
        let rules = MigrationRules::new(options.cpu);
        Self {
            current,
            rules,
            options,
        }
    }

    fn search(&self) -> ConsolidationResult {
        let instances = self.instance_inputs();
        let mut trial = TrialPool {
            pool: self.current.clone(),
            instances: instances.iter().map(|(index, _)| *index).collect(),
        };
        let inputs: Vec<consolidation::Instance> = instances.iter().map(|(_, input)| *input).collect();
        let outcome =
            consolidation::consolidate(&self.host_inputs(), &inputs, &self.parameters(), &mut trial);
        let wake: Vec<HostIndex> = outcome
            .wake
            .iter()
            .map(|host| host_index(*host))
            .filter(|host| self.current.host(*host).state == HostState::Asleep)
            .collect();
        let mut goal = trial.pool;
        for host in &wake {
            goal.set_host_state(*host, HostState::Ready);
        }
        let left_out = self.explain_left_out(&outcome, &trial.instances);
        let mut result = self.select_hosts_to_suspend(goal);
        result.wake = wake;
        result.left_out.extend(left_out);
        result
    }

    /// Selects the empty hosts of `goal` to suspend. A host that should stay awake gets its instances back.
    fn select_hosts_to_suspend(&self, mut goal: Pool) -> ConsolidationResult {
        let mut left_out = Vec::new();
        let mut candidates = empty_hosts(&goal);
        let mut accepted = Vec::new();
        while let Some(host) = candidates.pop() {
            if let Some(reason) = self.stay_awake_reason(&goal, host, &candidates) {
                self.restore_instances(&mut goal, host);
                left_out.push(self.left_out_host(host, reason));
            } else {
                accepted.push(host);
            }
        }
        accepted.reverse();
        for host in accepted.split_off(self.suspendable_count(&goal, &accepted)) {
            self.restore_instances(&mut goal, host);
            left_out.push(self.left_out_host(host, StaysAwakeReason::Recovery));
        }
        ConsolidationResult {
            goal,
            wake: Vec::new(),
            sleep: accepted,
            left_out,
        }
    }

    /// Returns why the host should stay awake, or `None` if suspending it is worthwhile.
    fn stay_awake_reason(
        &self,
        goal: &Pool,
        host: HostIndex,
        other_suspended: &[HostIndex],
    ) -> Option<StaysAwakeReason> {
        let ready = goal
            .hosts()
            .filter(|(_, entry)| entry.state == HostState::Ready)
            .count();
        let awake = ready.saturating_sub(other_suspended.len() + 1);
        let min = self.options.awake_min;
        if awake < min as usize {
            return Some(StaysAwakeReason::AwakeMin { machines: min });
        }
        let mut restored = goal.clone();
        self.restore_instances(&mut restored, host);
        let saved_w = power_without(&restored, other_suspended, None)
            - power_without(goal, other_suspended, Some(host));
        let minutes: f64 = self
            .original_instances(host)
            .map(|instance| {
                let to = goal.instance(instance).machine.unwrap_or(host);
                migration_time::seconds(self.current, instance, to) / 60.0
            })
            .sum();
        let needed_w = minutes * self.options.watts_per_minute;
        (saved_w < needed_w || saved_w <= 0.0)
            .then_some(StaysAwakeReason::SavesTooLittle { saved_w, needed_w })
    }

    /// Returns the length of the longest prefix of `sleep` that can be suspended without harming
    /// recoverability. Suspending fewer hosts leaves more failover capacity, so a binary search suffices.
    fn suspendable_count(&self, goal: &Pool, sleep: &[HostIndex]) -> usize {
        if !self.options.keep_recovery || sleep.is_empty() {
            return sleep.len();
        }
        let before = assess_recovery(self.current).exposure();
        let preserves_recovery = |count: usize| {
            let mut pool = goal.clone();
            for (position, host) in sleep.iter().enumerate() {
                if position < count {
                    pool.set_host_state(*host, HostState::Asleep);
                } else {
                    self.restore_instances(&mut pool, *host);
                }
            }
            // As in the finished plan: a disk that names no storage pool may be assigned to another one.
            !assess_recovery(&pool.rebuilt()).is_worse_than(before)
        };
        if preserves_recovery(sleep.len()) {
            return sleep.len();
        }
        let (mut good, mut bad) = (0, sleep.len());
        while bad - good > 1 {
            let middle = usize::midpoint(good, bad);
            if preserves_recovery(middle) {
                good = middle;
            } else {
                bad = middle;
            }
        }
        good
    }

    /// Returns the instances that are on the host before the plan.
    fn original_instances(&self, host: HostIndex) -> impl Iterator<Item = InstanceIndex> + '_ {
        self.current.host(host).instances.iter().copied()
    }

    fn restore_instances(&self, goal: &mut Pool, host: HostIndex) {
        let mut instances: Vec<InstanceIndex> = self.original_instances(host).collect();
        instances.sort_unstable();
        for instance in instances {
            goal.assign(instance, host);
        }
    }

    fn left_out_host(&self, host: HostIndex, reason: StaysAwakeReason) -> LeftOut {
        let entry = self.current.host(host);
        LeftOut {
            instance: None,
            name: None,
            reason: LeftOutReason::StaysAwake {
                machine: entry.id,
                machine_name: entry.name.to_string(),
                why: reason,
            },
        }
    }

    fn plan(&self, result: ConsolidationResult, found_by: SolverUsed) -> Plan {
        let mut start = self.current.clone();
        for host in &result.wake {
            start.set_host_state(*host, HostState::Ready);
        }
        let draft = PlanDraft {
            start,
            goal: result.goal,
            wake: result.wake,
            sleep: result.sleep.clone(),
            left_out: result.left_out,
            ..PlanDraft::empty(self.current, PlanKind::Consolidate, self.rules, found_by)
        };
        let sleep = result.sleep;
        draft.finish(&|context| migration_reason(context, &sleep)).plan
    }

    fn parameters(&self) -> Parameters {
        Parameters {
            // `cpu` is already scaled to the load limit.
            hot: 1.0,
            relief_z: self.options.cpu.deviations / 2.0,
            pack_z: self.options.cpu.deviations,
        }
    }

    fn host_inputs(&self) -> Vec<consolidation::HostResources> {
        let load_max = self.options.cpu.load_max.unwrap_or(f64::INFINITY);
        self.current
            .hosts()
            .map(|(_, host_entry)| {
                let instance_demand: f64 = host_entry
                    .instances
                    .iter()
                    .map(|instance| self.current.instance(*instance))
                    .filter(|instance_entry| instance_entry.activity == Activity::Running)
                    .map(|instance_entry| instance_entry.demand.mean)
                    .sum();
                let host_demand = (host_entry.demand.mean - instance_demand).max(0.0);
                consolidation::HostResources {
                    cpu: (host_entry.offered_threads * load_max - host_demand).clamp(0.0, f64::MAX),
                    // The placement filters check memory more precisely.
                    memory: f64::INFINITY,
                    full_watts: host_entry.power.at(1.0),
                    // An empty host can be suspended, so it takes instances only if no other host can.
                    awake: host_entry.state == HostState::Ready && !host_entry.instances.is_empty(),
                    open: matches!(host_entry.state, HostState::Ready | HostState::Asleep),
                }
            })
            .collect()
    }

    /// Returns the instances on ready hosts, as input for the consolidation algorithm.
    fn instance_inputs(&self) -> Vec<(InstanceIndex, consolidation::Instance)> {
        self.current
            .instances()
            .filter_map(|(index, entry)| {
                let host = entry.machine?;
                let is_ready = self.current.host(host).state == HostState::Ready;
                let is_running = entry.activity == Activity::Running;
                is_ready.then(|| {
                    let input = consolidation::Instance {
                        machine: host.0 as usize,
                        demand: consolidation::Demand {
                            mean: if is_running { entry.demand.mean } else { 0.0 },
                            deviation: if is_running {
                                entry.demand.variance.sqrt()
                            } else {
                                0.0
                            },
                        },
                        memory: 0.0,
                        movable: self.immobile_reason(index).is_none(),
                    };
                    (index, input)
                })
            })
            .collect()
    }

    /// Returns why the instance cannot be migrated, or `None` if it can.
    fn immobile_reason(&self, instance: InstanceIndex) -> Option<LeftOutReason> {
        let entry = self.current.instance(instance);
        match mobility(entry) {
            Err(reason) => Some(reason),
            Ok(_) => cooldown_remaining_s(entry, self.current.now_s(), self.options.cooldown_s)
                .map(|remaining_s| LeftOutReason::Cooldown { remaining_s }),
        }
    }

    fn explain_left_out(&self, outcome: &Outcome, instances: &[InstanceIndex]) -> Vec<LeftOut> {
        let instance_at = |position: usize| instances.get(position).copied();
        outcome
            .left
            .iter()
            .filter_map(|skipped| match *skipped {
                Obstacle::TooBusy { machine: host } => {
                    let entry = self.current.host(host_index(host));
                    Some(LeftOut {
                        instance: None,
                        name: None,
                        reason: LeftOutReason::TooBusy {
                            machine: entry.id,
                            machine_name: entry.name.to_string(),
                        },
                    })
                }
                Obstacle::HeldBy { instance, .. } => {
                    let instance = instance_at(instance)?;
                    Some(left_out_instance(
                        self.current,
                        instance,
                        self.immobile_reason(instance)?,
                    ))
                }
                Obstacle::NoRoomFor { instance, .. } => {
                    let instance = instance_at(instance)?;
                    let (nearest, refusals) = nearest_host(self.current, instance, &self.rules);
                    Some(left_out_instance(
                        self.current,
                        instance,
                        LeftOutReason::NoPlace { nearest, refusals },
                    ))
                }
            })
            .collect()
    }
}

fn migration_reason(context: &MigrationContext<'_>, sleep: &[HostIndex]) -> MoveReason {
    match context.from {
        Some(from) if !sleep.contains(&from) => MoveReason::Overload {
            load: context.pool.host(from).load().cpu,
        },
        _ => MoveReason::EmptyForSleep,
    }
}

fn host_index(host: usize) -> HostIndex {
    // Cannot overflow: `HOSTS_MAX` is far below `u32::MAX`.
    HostIndex(u32::try_from(host).unwrap_or(u32::MAX))
}

/// Working copy of the pool on which the consolidation algorithm tries migrations.
struct TrialPool {
    pool: Pool,
    instances: Vec<InstanceIndex>,
}

impl Constraints for TrialPool {
    fn allows(&self, instance: usize, host: usize) -> bool {
        self.instances.get(instance).is_some_and(|instance| {
            MigrationRules::fits_ignoring_cpu(&self.pool, *instance, host_index(host))
        })
    }

    fn moved(&mut self, instance: usize, _from: usize, to: usize) {
        if let Some(instance) = self.instances.get(instance) {
            self.pool.assign(*instance, host_index(to));
        }
    }
}

/// Returns the empty ready hosts, highest idle power first.
fn empty_hosts(goal: &Pool) -> Vec<HostIndex> {
    let mut hosts: Vec<(f64, HostIndex)> = goal
        .hosts()
        .filter(|(_, entry)| entry.state == HostState::Ready && entry.instances.is_empty())
        .map(|(host, entry)| (entry.power.at(0.0), host))
        .collect();
    hosts.sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)));
    hosts.into_iter().map(|(_, host)| host).collect()
}

/// Returns the pool's power draw in watts, excluding the suspended hosts and `extra_host`.
fn power_without(pool: &Pool, suspended: &[HostIndex], extra_host: Option<HostIndex>) -> f64 {
    pool.hosts()
        .filter(|(host, entry)| {
            entry.state == HostState::Ready && !suspended.contains(host) && extra_host != Some(*host)
        })
        .map(|(_, entry)| entry.watts(entry.load().cpu))
        .sum()
}
