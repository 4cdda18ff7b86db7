//! Requests and responses that the UI exchanges with its backend.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use crate::placement::RecoveryStatus;
use crate::plans::{DisksAtStake, PlanReport, StalePlanError};

/// The kind of plan that the user requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "ask", rename_all = "snake_case", deny_unknown_fields)]
pub enum PlanRequest {
    /// Migrates the instances off a host.
    Drain {
        /// The host's ID.
        #[serde(rename = "machine")]
        host: Uuid,
        /// Whether the remaining hosts' CPUs may be overcommitted.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        overcommit_cpu: bool,
        /// Instances that stay on the host.
        #[serde(default)]
        #[ts(as = "Option<Vec<Uuid>>", optional)]
        excluded: Vec<Uuid>,
    },
    /// Shows what would happen to a host's instances if it failed. For an unreachable host, shows how they
    /// could be restarted on other hosts.
    Failure {
        /// The host's ID.
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Balances the load across hosts.
    Balance {},
    /// Packs the instances onto fewer hosts.
    Consolidate {},
    /// Simulates changes to the pool.
    WhatIf {
        /// At most 16 edits, applied in order.
        edits: Vec<PoolEdit>,
    },
}

/// A hypothetical change to the pool in a what-if plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "edit", rename_all = "snake_case", deny_unknown_fields)]
pub enum PoolEdit {
    /// Removes a host.
    #[serde(rename = "remove_machine")]
    RemoveHost {
        /// The host's ID.
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Adds empty hosts identical to an existing one.
    #[serde(rename = "add_machines_like")]
    AddHostsLike {
        /// The host's ID.
        #[serde(rename = "machine")]
        host: Uuid,
        /// 1..=16.
        count: u32,
    },
    /// Scales all CPU usage.
    ScaleLoad {
        /// Percentage of the current usage, 1..=1,000.
        percent: u32,
    },
}

/// A plan as the UI displays it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct GeneratedPlan {
    /// Identifies the plan in later commands. Only the most recent few plans are retained.
    pub id: Uuid,
    /// The plan and its planning time.
    pub report: PlanReport,
    /// Hypothetical hosts that the request added to the pool. A drain's excluded instances are on one that has
    /// the drained host's name.
    pub added: Vec<HypotheticalHost>,
}

/// The impact of any single host failing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct HostFailureReport {
    /// Whether the remaining hosts could run the failed host's instances.
    pub recovery: RecoveryStatus,
    /// The disks that a permanent host failure would destroy.
    pub disks_at_stake: DisksAtStake,
}

/// A placement that fits, but would leave the pool unable to recover from a host failure that it tolerates
/// now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ReserveViolation {
    /// Host that would receive the new instance.
    #[serde(rename = "machine")]
    pub host: Uuid,
    /// Host whose failure could no longer be tolerated.
    #[serde(rename = "failure")]
    pub failed_host: Uuid,
    /// Number of instances that could not be placed after that failure.
    pub stranded: u32,
}

/// A host that exists only in a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HypotheticalHost {
    /// Id of the host within the plan.
    pub id: Uuid,
    /// Display name.
    pub name: String,
}

/// Whether a plan is still valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "standing", rename_all = "snake_case")]
pub enum PlanValidity {
    /// Nothing that the plan depends on has changed.
    #[serde(rename = "holds")]
    Valid,
    /// Something that the plan depends on has changed.
    #[serde(rename = "changed")]
    Stale {
        /// The first such change.
        change: StalePlanError,
    },
    /// The plan was evicted by newer plans.
    #[serde(rename = "forgotten")]
    Expired,
}
