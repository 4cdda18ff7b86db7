//! The plan data model: migration steps, power changes, reasons and pool metrics.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::disks::{DisksAtStake, HostDisks};
use crate::Refusal;
use crate::inventory::Mobility;
use crate::placement::{RecoveryStatus, StrandedInstance};
use crate::state::Load;

/// The purpose of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum PlanKind {
    /// Migrate all instances off a host so that it can be powered off.
    Drain {
        /// The host to drain.
        machine: Uuid,
    },
    /// Balance the load.
    Balance,
    /// Pack instances onto fewer hosts and suspend the rest.
    Consolidate,
    /// Restart a failed host's instances on the other hosts.
    Recover {
        /// The failed host.
        machine: Uuid,
    },
    /// Preview the effect of hypothetical edits to the pool.
    WhatIf,
}

/// The algorithm that computes a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum Solver {
    /// Local search: fast at any pool size, and close to optimal.
    #[default]
    Heuristic,
    /// Mixed-integer linear programming (MILP): optimal for small pools, subject to a time limit.
    Optimal,
}

/// How a plan was computed.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, TS)]
pub struct SolverUsed {
    /// The algorithm used.
    pub solver: Solver,
    /// Whether the solver proved that no better plan exists under the same rules.
    pub proven_optimal: bool,
    /// Whether the time limit ended the search, in which case the plan is the best one found by then.
    pub stopped_by_limit: bool,
}

impl SolverUsed {
    /// Local search, which gives no optimality guarantee.
    pub const HEURISTIC: Self = Self {
        solver: Solver::Heuristic,
        proven_optimal: false,
        stopped_by_limit: false,
    };

    /// Combines the values of two plans that are executed in sequence.
    #[must_use]
    pub(super) fn combine(self, next: Self) -> Self {
        Self {
            solver: if self.solver == next.solver {
                self.solver
            } else {
                Solver::Optimal
            },
            proven_optimal: self.proven_optimal && next.proven_optimal,
            stopped_by_limit: self.stopped_by_limit || next.stopped_by_limit,
        }
    }
}

/// The reason for a migration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum MoveReason {
    /// The source host is being drained.
    Drain,
    /// The source host has failed, so the instance is restarted.
    Recover,
    /// The migration lowers the imbalance.
    Balance {
        /// Reduction in [`Imbalance::value`](crate::state::Imbalance::value); always positive.
        gain: f64,
    },
    /// The migration lowers the imbalance in combination with others that arrive at its source or leave its
    /// destination. At least one of them gains nothing alone.
    Exchange {
        /// The other instances in the exchange.
        with: Vec<Uuid>,
        /// Combined reduction in imbalance.
        gain: f64,
    },
    /// The source host is expected to run out of CPU.
    Overload {
        /// The source host's CPU load before the migration.
        load: f64,
    },
    /// The source host can be suspended once it is empty.
    EmptyForSleep,
    /// The migration frees capacity for another instance.
    MakesRoom {
        /// The instance that needs the capacity.
        instance: Uuid,
    },
    /// The instance needed a host.
    Placed,
    /// The instance's current host violates one of its affinity rules.
    BreaksRule {
        /// The violated rule.
        rule: Refusal,
    },
}

/// Migration of one instance to another host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct Move {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// Source host; absent if the instance had none.
    pub from: Option<Uuid>,
    /// Destination host.
    pub to: Uuid,
    /// The storage pool of each disk on the destination. Absent if that host has only one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    pub storages: Vec<String>,
    /// Live or offline (cold) migration. A recovery is always cold.
    pub how: Mobility,
    /// The reason for the migration.
    pub reason: MoveReason,
    /// Estimated duration in seconds: the instance's memory divided by the slower host's bandwidth.
    pub duration_s: f64,
}

/// Migrations that can run concurrently or in any order without overloading a host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct Step {
    /// The step's migrations.
    pub moves: Vec<Move>,
}

/// A change to a host's power state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum PowerChange {
    /// Wake the host before the first step.
    Wake {
        /// Host ID.
        machine: Uuid,
    },
    /// Suspend the host after the last step.
    Sleep {
        /// Host ID.
        machine: Uuid,
    },
}

/// Why a plan leaves an instance, a host or the pool unchanged.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum LeftOutReason {
    /// The instance cannot be migrated.
    Fixed,
    /// The instance is pinned to its host.
    Pinned,
    /// The instance is stopped, and its data cannot be retrieved from the failed host.
    Stopped,
    /// The instance was migrated recently.
    Cooldown {
        /// Remaining cooldown, in seconds.
        remaining_s: u32,
    },
    /// Migrating the instance would gain less than it costs.
    GainTooSmall {
        /// The best gain found; negative if every migration would raise the imbalance.
        gain: f64,
        /// The gain that a migration must exceed.
        needed: f64,
    },
    /// Migrating the instance would pay off, but the migration budget is exhausted.
    MovesSpent {
        /// The migration budget.
        moves_max: u32,
    },
    /// No other host can take the instance.
    NoPlace {
        /// The host with the smallest shortfall; absent if there is no other host.
        nearest: Option<Uuid>,
        /// Why that host cannot take the instance.
        refusals: Vec<Refusal>,
    },
    /// A host is not suspended.
    StaysAwake {
        /// Host ID.
        machine: Uuid,
        /// Host name.
        machine_name: String,
        /// Why the host stays awake.
        why: StaysAwakeReason,
    },
    /// A host remains overloaded because none of its migratable instances fits on another host.
    TooBusy {
        /// Host ID.
        machine: Uuid,
        /// Host name.
        machine_name: String,
    },
    /// The pool's imbalance is within the threshold.
    BalancedEnough {
        /// The pool's imbalance.
        imbalance: f64,
        /// The imbalance above which balancing would continue.
        threshold: f64,
    },
}

/// Why a host is not suspended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "because", rename_all = "snake_case")]
pub enum StaysAwakeReason {
    /// The host is needed to recover from another host's failure.
    Recovery,
    /// Too few hosts would stay awake.
    AwakeMin {
        /// Minimum number of awake hosts.
        machines: u32,
    },
    /// Suspending the host saves too little power to justify its migrations.
    SavesTooLittle {
        /// Power that would be saved, in watts.
        saved_w: f64,
        /// Required saving, in watts.
        needed_w: f64,
    },
}

/// An instance, a host or the pool as a whole that a plan leaves unchanged, with the reason.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct LeftOut {
    /// Instance ID; absent if the entry concerns a host or the entire pool.
    pub instance: Option<Uuid>,
    /// Instance name.
    pub name: Option<String>,
    /// Why the plan leaves it unchanged.
    pub reason: LeftOutReason,
}

/// Summary metrics of a pool at one point in time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PoolState {
    /// Mean load of the ready hosts.
    pub mean_load: Load,
    /// Highest CPU load of any awake host.
    pub highest_cpu_load: f64,
    /// The pool's [`Imbalance::value`](crate::state::Imbalance::value).
    pub imbalance: f64,
    /// Whether every single host failure is recoverable.
    pub recovery: RecoveryStatus,
    /// The disks that a host failure would destroy.
    #[serde(default)]
    pub disks_at_stake: DisksAtStake,
    /// Power draw of all awake hosts at their predicted load, in watts.
    pub power_w: f64,
    /// Number of awake hosts.
    pub machines_awake: u32,
    /// Number of instances assigned to a host.
    pub instances_placed: u32,
}

/// A migration plan: ordered steps, and the pool state before and after them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct Plan {
    /// The plan's purpose.
    #[serde(flatten)]
    pub kind: PlanKind,
    /// Version of the pool snapshot that the plan was computed from.
    pub version: u32,
    /// Digest of the state that the plan depends on. The plan remains valid for any later snapshot in which
    /// that state is unchanged.
    pub fingerprint: String,
    /// The same state in detail, so that [`Plan::still_valid`] can report what has changed.
    pub depends_on: PlanDependencies,
    /// Hosts to wake before the first step and to suspend after the last.
    pub power: Vec<PowerChange>,
    /// The migrations, in steps. Each step starts after the previous one has finished.
    pub steps: Vec<Step>,
    /// What the plan leaves unchanged, and why.
    pub left_out: Vec<LeftOut>,
    /// Instances that cannot be placed. A drain that would strand an instance has no migrations.
    pub stranded: Vec<StrandedInstance>,
    /// Disks on the hosts assumed to have failed. Their data is gone unless those hosts return.
    #[serde(default)]
    pub disks_lost: Vec<HostDisks>,
    /// Pool metrics before the plan.
    pub before: PoolState,
    /// Pool metrics after the plan.
    pub after: PoolState,
    /// How the plan was computed.
    pub found_by: SolverUsed,
}

/// A plan together with its computation time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PlanReport {
    /// The plan.
    #[serde(flatten)]
    pub plan: Plan,
    /// Computation time, in milliseconds.
    pub took_ms: f64,
}

/// State of a host that a plan depends on, recorded at planning time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HostDependency {
    /// Host ID.
    pub machine: Uuid,
    /// Host name.
    pub name: String,
    /// Digest of the host's state, resources and capabilities, excluding disk capacity.
    pub offer: String,
    /// Digest of the host's instances and their requirements.
    pub held: String,
}

/// State of an instance that a plan migrates, recorded at planning time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct InstanceDependency {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// The instance's host at planning time; absent if it had none.
    pub machine: Option<Uuid>,
    /// Digest of the instance's requirements.
    pub needs: String,
}

/// The pool state that a plan depends on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, TS)]
pub struct PlanDependencies {
    /// Migration sources and destinations, hosts that are woken or suspended, and the host being drained or
    /// recovered.
    pub machines: Vec<HostDependency>,
    /// Instances that the plan migrates.
    pub instances: Vec<InstanceDependency>,
}
