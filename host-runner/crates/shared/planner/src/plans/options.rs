//! Options for each kind of plan, and the edits of a what-if plan.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::plan::{Move, Solver};
use crate::inventory::{Host, HostState, Instance};

/// Solver selection and limits.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields, default)]
#[schema(as = How)]
pub struct SolverOptions {
    /// Local search (the default) or the MILP solver.
    pub solver: Solver,
    /// Time limit in seconds, 0.1..=600, after which the MILP solver returns its best solution so far.
    /// Default 10. A plan cut short by this limit depends on the computer's speed; any other plan depends
    /// only on the pool and these options.
    pub solver_seconds_max: f64,
    /// Random seed for the local search. Default 0.
    pub seed: u64,
}

impl Default for SolverOptions {
    fn default() -> Self {
        Self {
            solver: Solver::Heuristic,
            solver_seconds_max: 10.0,
            seed: 0,
        }
    }
}

/// Limit on a host's expected CPU use after it receives an instance. Memory, disk and vCPU limits come from
/// the inventory.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct CpuLimit {
    /// Maximum share of the allocatable threads in use, 0.05..=64; absent for no limit.
    pub load_max: Option<f64>,
    /// Headroom below that limit, in standard deviations of the instances' CPU use, 0..=10.
    pub deviations: f64,
}

/// Cost of a migration, which is weighed against its gain.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields, default)]
pub struct MoveCost {
    /// Fixed cost per migration, 0..=1,000. Default 0.01.
    pub per_move: f64,
    /// Cost per minute of migration time, 0..=1,000. Default 0.01.
    pub per_minute: f64,
}

impl Default for MoveCost {
    fn default() -> Self {
        Self {
            per_move: 0.01,
            per_minute: 0.01,
        }
    }
}

impl MoveCost {
    /// Returns the cost of a migration that takes `seconds`.
    pub fn of_duration(&self, seconds: f64) -> f64 {
        self.per_move + self.per_minute * seconds / 60.0
    }

    /// Returns the cost of a planned migration.
    pub fn of(&self, migration: &Move) -> f64 {
        self.of_duration(migration.duration_s)
    }
}

/// Options for draining a host.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields, default)]
pub struct DrainOptions {
    /// Solver selection and limits.
    pub how: SolverOptions,
    /// CPU limit on destination hosts. Default: 100 % of the allocatable threads, without headroom.
    pub cpu: CpuLimit,
    /// Migration cost; the cheapest plan is preferred.
    pub cost: MoveCost,
    /// Whether other instances may be migrated to free capacity. Default true.
    pub make_room: bool,
    /// Whether suspended hosts may be woken if capacity is otherwise insufficient. Default true.
    pub wake: bool,
    /// Whether to suspend the host once it is drained. Default false.
    pub sleep: bool,
}

impl Default for DrainOptions {
    fn default() -> Self {
        Self {
            how: SolverOptions::default(),
            cpu: CpuLimit {
                load_max: Some(1.0),
                deviations: 0.0,
            },
            cost: MoveCost::default(),
            make_room: true,
            wake: true,
            sleep: false,
        }
    }
}

/// Options for balancing the load.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields, default)]
pub struct BalanceOptions {
    /// Solver selection and limits.
    pub how: SolverOptions,
    /// CPU limit on destination hosts. Default: 85 % of the allocatable threads, with one standard deviation
    /// of headroom.
    pub cpu: CpuLimit,
    /// Migration cost. A migration's reduction in imbalance, multiplied by the number of hosts, must exceed
    /// it.
    pub cost: MoveCost,
    /// Imbalance above which balancing starts, 0..=10. Default 0.05, which corresponds to loads 5 percentage
    /// points from their mean.
    pub begin: f64,
    /// Imbalance at which balancing stops, 0..=`begin`. Default 0.02. The gap to `begin` provides hysteresis,
    /// so that small load changes in a newly balanced pool do not trigger more migrations.
    pub end: f64,
    /// CPU load above which a host is overloaded and is relieved regardless of the imbalance, 0.05..=64.
    /// Default 0.95.
    pub overload: f64,
    /// Minimum time before an instance is migrated again, in seconds. Default 3,600.
    pub cooldown_s: u32,
    /// Maximum number of migrations, 1..=100,000. Default 10,000.
    pub moves_max: u32,
    /// Whether to reject balancing migrations that would make more host failures unrecoverable, or strand
    /// more instances in those failures. Default true. Current problems take precedence: a violated affinity
    /// rule or an overloaded host is fixed even if no fix preserves recoverability.
    pub keep_recovery: bool,
}

impl Default for BalanceOptions {
    fn default() -> Self {
        Self {
            how: SolverOptions::default(),
            cpu: CpuLimit {
                load_max: Some(0.85),
                deviations: 1.0,
            },
            cost: MoveCost::default(),
            begin: 0.05,
            end: 0.02,
            overload: 0.95,
            cooldown_s: 3_600,
            moves_max: 10_000,
            keep_recovery: true,
        }
    }
}

/// Options for consolidating instances onto fewer hosts.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields, default)]
pub struct ConsolidateOptions {
    /// Solver selection and limits.
    pub how: SolverOptions,
    /// CPU limit on destination hosts. Default: 80 % of the allocatable threads, with two standard deviations
    /// of headroom.
    pub cpu: CpuLimit,
    /// Watts that suspending a host must save per minute of migration time, 0..=10,000. Default 1.
    pub watts_per_minute: f64,
    /// Whether a host stays awake if suspending it would make more host failures unrecoverable, or strand
    /// more instances in those failures. Default true.
    pub keep_recovery: bool,
    /// Minimum number of hosts that stay awake, 1..=100,000. Default 1.
    pub awake_min: u32,
    /// Minimum time before an instance is migrated again, in seconds. Default 3,600.
    pub cooldown_s: u32,
}

impl Default for ConsolidateOptions {
    fn default() -> Self {
        Self {
            how: SolverOptions::default(),
            cpu: CpuLimit {
                load_max: Some(0.8),
                deviations: 2.0,
            },
            watts_per_minute: 1.0,
            keep_recovery: true,
            awake_min: 1,
            cooldown_s: 3_600,
        }
    }
}

/// Options for restarting a failed host's instances on other hosts.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields, default)]
pub struct RecoverOptions {
    /// Solver selection and limits.
    pub how: SolverOptions,
    /// CPU limit on destination hosts. Default: no limit, because a slow instance is better than a stopped
    /// one.
    pub cpu: CpuLimit,
    /// Cost of migrating other instances. Among plans that restart the same instances, the cheapest is
    /// preferred.
    pub cost: MoveCost,
    /// Whether other instances may be migrated to free capacity. Default true.
    pub make_room: bool,
    /// Whether suspended hosts may be woken if capacity is otherwise insufficient. Default true.
    pub wake: bool,
}

impl Default for RecoverOptions {
    fn default() -> Self {
        Self {
            how: SolverOptions::default(),
            cpu: CpuLimit {
                load_max: None,
                deviations: 0.0,
            },
            cost: MoveCost::default(),
            make_room: true,
            wake: true,
        }
    }
}

/// A hypothetical change to the pool, for a what-if plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "edit", rename_all = "snake_case", deny_unknown_fields)]
pub enum Edit {
    /// Removes a host; its instances need new hosts. Later edits must not refer to it.
    RemoveMachine {
        /// Host ID.
        machine: Uuid,
    },
    /// Adds a host.
    AddMachine {
        /// The host to add.
        machine: Box<Host>,
    },
    /// Scales all CPU use. Each instance is capped at its vCPUs, and a host's other load at its threads.
    ScaleLoad {
        /// Scale factor, 0..=1,000.
        factor: f64,
    },
    /// Adds an instance, which the plan places unless it specifies a host.
    AddInstance {
        /// The instance to add.
        instance: Box<Instance>,
    },
    /// Removes an instance.
    RemoveInstance {
        /// Instance ID.
        instance: Uuid,
    },
    /// Sets a host's state. Instances on a host that is no longer ready need new hosts.
    SetState {
        /// Host ID.
        machine: Uuid,
        /// The new state.
        state: HostState,
    },
}

/// Options for the planning that follows a what-if plan's edits.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields, default)]
pub struct WhatIfOptions {
    /// Options for placing instances that need a host, as in a recovery.
    pub recover: RecoverOptions,
    /// Options for balancing the load afterwards; absent (the default) to skip balancing.
    pub balance: Option<BalanceOptions>,
}
