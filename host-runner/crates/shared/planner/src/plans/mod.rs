//! Migration planning: which instances to migrate, in what order and why, and the resulting pool state. Plans
//! are only computed here, never executed.
//!
//! Each kind of plan has one entry point: [`drain`], [`balance`], [`consolidate`], [`recover`] and
//! [`what_if`]. All are pure functions: the same pool and options yield the same plan, unless the solver's
//! time limit cuts the search short.

mod affinity_groups;
mod balance;
mod consolidate;
mod cost_benefit;
mod dependencies;
mod disks;
mod draft;
mod drain;
mod error;
mod evictions;
mod exchanges;
mod goal_search;
mod keep_awake;
mod local_search;
mod masks;
mod metrics;
mod migration_time;
mod optimal;
mod options;
mod order;
mod phases;
mod plan;
mod reasons;
mod reassign;
mod recover;
pub mod request;
mod round_trips;
mod rules;
mod undo_log;
mod validation;
mod what_if;

pub use balance::balance;
pub(crate) use balance::balance_greedily;
pub use consolidate::consolidate;
pub(crate) use consolidate::consolidate_for_power;
pub use dependencies::StalePlanError;
pub use disks::{DisksAtStake, HostDisks, InstanceDisks, disks_at_stake, disks_of};
pub use drain::drain;
pub use error::PlanError;
pub use keep_awake::{keep_awake, remove_awake_placeholders};
pub use metrics::pool_state;
pub use options::{
    BalanceOptions, ConsolidateOptions, CpuLimit, DrainOptions, Edit, MoveCost, RecoverOptions,
    SolverOptions, WhatIfOptions,
};
pub use plan::{
    HostDependency, InstanceDependency, LeftOut, LeftOutReason, Move, MoveReason, Plan, PlanDependencies,
    PlanKind, PlanReport, PoolState, PowerChange, Solver, SolverUsed, StaysAwakeReason, Step,
};
pub use recover::recover;
pub use what_if::{EDITS_MAX, what_if};
