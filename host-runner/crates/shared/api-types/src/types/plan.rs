//! Execution of plans: batches of migrations that drain, balance or consolidate hosts.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;
use crate::ApiError;

/// Body of `PUT /v1/plans/{id}`: migrations between hosts on the cluster network, executed step by step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = CarryOut)]
pub struct ExecutePlan {
    /// One word for the plan's purpose, such as `drain`.
    pub purpose: String,
    /// Steps in execution order, with at most 1,000 migrations in total.
    pub steps: Vec<PlanStep>,
    /// IDs of the hosts to suspend after the last step.
    #[serde(default)]
    #[schema(required = false)]
    pub sleep: Vec<Uuid>,
    /// Whether the pool started the plan automatically rather than on request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub by_itself: bool,
}

/// A step of a plan: migrations that may run concurrently.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = CarriedStep)]
pub struct PlanStep {
    /// The migrations.
    pub moves: Vec<PlannedMigration>,
}

/// A migration within a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = CarriedMove)]
pub struct PlannedMigration {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// ID of the source host.
    pub from: Uuid,
    /// ID of the destination host.
    pub to: Uuid,
    /// State of the migration.
    #[serde(default)]
    #[schema(required = false)]
    pub state: PlannedMigrationState,
    /// Why the migration failed or is waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// The planner's reason for the migration, as of planning time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub why: Option<MigrationReason>,
    /// Whether the guest may restart if it cannot migrate while it runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub allow_restart: bool,
}

/// Why a plan migrates an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
#[schema(as = CarriedWhy)]
pub enum MigrationReason {
    /// To balance the load.
    Even,
    /// The source host was about to run out of CPU.
    Overload,
    /// The source host is being drained.
    Emptied,
    /// To free capacity for another instance.
    Room,
    /// An affinity or anti-affinity rule was violated.
    Rule,
    /// The source host could not lend the instance enough memory.
    Memory,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// State of a migration within a plan.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
#[schema(as = CarriedState)]
pub enum PlannedMigrationState {
    /// Queued behind other migrations.
    #[default]
    Waiting,
    /// In progress.
    Moving,
    /// The instance is on the destination host.
    Done,
    /// The migration failed; the instance stays on the source host.
    Failed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// State of a plan execution.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
#[schema(as = PlanProgress)]
pub enum PlanExecutionState {
    /// In progress.
    Running,
    /// No further migrations start until the plan is resumed.
    Paused,
    /// All steps have completed.
    Done,
    /// Stopped early because a migration failed or the plan was cancelled.
    Stopped,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A running or finished plan execution on this host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = CarriedPlan)]
pub struct PlanExecution {
    /// Plan ID, chosen by the client that submitted the plan.
    pub id: Uuid,
    /// One word for the plan's purpose, such as `drain`.
    pub purpose: String,
    /// When the execution started.
    pub begun_at: Timestamp,
    /// State of the execution.
    pub progress: PlanExecutionState,
    /// Steps in execution order.
    pub steps: Vec<PlanStep>,
    /// IDs of the hosts to suspend after the last step.
    #[serde(default)]
    pub sleep: Vec<Uuid>,
    /// Whether the pool started the plan automatically rather than on request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub by_itself: bool,
}

/// Body of `PATCH /v1/plans/{id}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = SteerPlan)]
pub struct SetPlanPaused {
    /// True to stop starting further migrations, false to resume.
    pub paused: bool,
}
