//! Batches: changes to several instances, users or hosts, which an agent carries out for a client.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{
    AppDefinition, CloneInstance, CreateInstance, DownloadImage, ExecutePlan, HardwareConfig, InstanceSpec,
    PublishedName, ReplicationConfig, StopInstance, StopMode, TaskState,
};
use crate::{ApiError, ErrorCode};

/// Maximum number of steps in a batch.
pub const BATCH_STEPS_MAX: usize = 10_000;

/// Body of `PUT /v1/batches/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StartBatch {
    /// Between 1 and 10,000 steps. They start in this order, and a few run at the same time.
    pub steps: Vec<BatchStep>,
    /// Whether a failure or a cancellation deletes the instances that the batch has created. All steps must then be
    /// `create`, and run one at a time. Otherwise a failed step does not affect the others.
    #[serde(default)]
    #[schema(required = false)]
    pub all_or_none: bool,
}

impl StartBatch {
    /// Returns a batch whose steps do not depend on each other.
    pub fn of(steps: impl IntoIterator<Item = BatchStep>) -> Self {
        Self {
            steps: steps.into_iter().collect(),
            all_or_none: false,
        }
    }

    /// Returns whether a step has secrets. An agent keeps such a batch only in memory.
    pub fn has_secrets(&self) -> bool {
        let mut actions = self.steps.iter().map(|step| &step.action);
        actions.any(|action| matches!(action, BatchAction::DeployApp(_)))
    }

    /// Checks what does not depend on the state of the pool.
    pub fn validate(&self) -> Result<(), ApiError> {
        let count = self.steps.len();
        if !(1..=BATCH_STEPS_MAX).contains(&count) {
            let message = format!("a batch must have 1 to {BATCH_STEPS_MAX} steps, not {count}");
            return Err(ApiError::new(ErrorCode::OutOfRange, message).with("field", "steps"));
        }

        let can_be_undone = |step: &BatchStep| matches!(step.action, BatchAction::Create { .. });
        if self.all_or_none && !self.steps.iter().all(can_be_undone) {
            let message = "only `create` can be undone; leave out `all_or_none`, or the other steps";
            return Err(ApiError::new(ErrorCode::MalformedRequest, message).with("field", "all_or_none"));
        }
        Ok(())
    }
}

/// One change within a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BatchStep {
    /// ID of the host that makes the change.
    pub machine: Uuid,
    /// What the task calls the object of the change, such as the name of its instance.
    #[serde(default)]
    #[schema(required = false)]
    pub name: String,
    /// The change.
    pub action: BatchAction,
}

/// What a step of a batch does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(
    missing_docs,
    reason = "the members are those of the requests that each action sends"
)]
pub enum BatchAction {
    /// Creates an instance with this ID.
    Create {
        instance: Uuid,
        spec: Box<InstanceSpec>,
        start: bool,
    },
    /// Requests a power-on.
    Start { instance: Uuid },
    /// Requests a stop.
    Stop { instance: Uuid, request: StopInstance },
    /// Requests a restart.
    Restart { instance: Uuid, request: StopInstance },
    /// Deletes an instance, unless it is gone already.
    Delete { instance: Uuid },
    /// Replaces an instance with a fresh one that has the ID `new_id`.
    Reinstall { instance: Uuid, new_id: Uuid },
    /// Restores an instance from the recycle bin, under another `name` if one is given.
    Restore {
        instance: Uuid,
        name: Option<String>,
        start: bool,
    },
    /// Removes an instance from the recycle bin for good, unless it is gone already.
    Purge { instance: Uuid },
    /// Enables or reconfigures an instance's replication.
    Replicate {
        instance: Uuid,
        request: ReplicationConfig,
    },
    /// Begins to replace a student's copy of their lab.
    ResetLab { user: Uuid },
    /// Clones an instance from a snapshot that is deleted afterwards.
    Clone {
        snapshot: TemporarySnapshot,
        request: CloneInstance,
    },
    /// Starts a copy in a rehearsal. If its source is a snapshot, the step takes that and deletes it afterwards.
    Rehearse {
        rehearsal: Uuid,
        request: super::RehearseInstance,
    },
    /// Saves an instance as an image from a snapshot that is deleted afterwards.
    SaveImage {
        snapshot: TemporarySnapshot,
        image: String,
        request: DownloadImage,
    },
    /// Deletes an image from the pool, and then the copies of these hosts, which that may not reach.
    DeleteImage { image: String, holders: Vec<Uuid> },
    /// Creates an instance for a Compose project or fits one to it, and starts the deployment. A batch with this step is
    /// not stored, because the project has secrets, and so does not resume.
    DeployApp(Box<DeployApp>),
    /// Ends a user's access, deletes these instances, and removes the user. After a failure the user remains, so that
    /// the step can be repeated.
    RemoveUser {
        user: Uuid,
        instances: Vec<ObjectOnHost>,
    },
    /// Closes the host to new instances and starts its drain, or leaves the host as it was.
    EnterMaintenance { drain: Option<Box<DrainPlan>> },
    /// Cancels the plan that drains the host, and opens the host to new instances.
    ExitMaintenance { drain: Option<ObjectOnHost> },
    /// Opens the host to new instances and starts the plan that brings its own back, or leaves the host as it was.
    UndoDrain { plan: Box<DrainPlan> },
}

impl BatchAction {
    /// Returns the word by which the task of a batch names its purpose.
    pub fn purpose(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create",
            Self::Start { .. } => "start",
            Self::Stop { request, .. } if request.mode == StopMode::Force => "force_stop",
            Self::Stop { .. } => "stop",
            Self::Restart { .. } => "restart",
            Self::Delete { .. } => "delete",
            Self::Reinstall { .. } => "reinstall",
            Self::Restore { .. } => "restore",
            Self::Purge { .. } => "purge",
            Self::Replicate { .. } => "replicate",
            Self::ResetLab { .. } => "reset_lab",
            Self::Clone { .. } => "clone",
            Self::Rehearse { .. } => "rehearse",
            Self::SaveImage { .. } => "save_image",
            Self::DeleteImage { .. } => "delete_image",
            Self::DeployApp(_) => "deploy_app",
            Self::RemoveUser { .. } => "remove_user",
            Self::EnterMaintenance { .. } => "enter_maintenance",
            Self::ExitMaintenance { .. } => "exit_maintenance",
            Self::UndoDrain { .. } => "undo_drain",
        }
    }
}

/// A Compose project, and what is to be done for it, in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeployApp {
    /// Instance ID.
    pub instance: Uuid,
    /// Creates and starts the instance. It is removed again if it does not get the project.
    pub create: Option<InstanceSpec>,
    /// Names to publish in the pool's domain, by their part before it.
    #[serde(default)]
    #[schema(required = false)]
    pub publish: BTreeMap<String, PublishedName>,
    /// Changes the instance's port forwards.
    pub update: Option<CreateInstance>,
    /// Changes its devices, shared folders and network interfaces.
    pub hardware: Option<HardwareConfig>,
    /// Whether it restarts for those.
    pub restart: bool,
    /// What is deployed.
    pub definition: AppDefinition,
    /// Replaces the app's time for its containers to become healthy.
    pub health_timeout_s: Option<u32>,
}

/// A snapshot that exists only for one step of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemporarySnapshot {
    /// Instance ID.
    pub instance: Uuid,
    /// Snapshot ID.
    pub id: Uuid,
    /// The name under which the step takes it. Absent if the client has taken it.
    pub take_as: Option<String>,
}

/// An instance or a plan, and the host that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectOnHost {
    /// Host ID.
    pub machine: Uuid,
    /// ID of the instance or plan.
    pub id: Uuid,
}

/// The migrations that empty a host, or that undo that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainPlan {
    /// The ID that the plan gets, and the host that executes it.
    pub execution: ObjectOnHost,
    /// The plan.
    pub plan: ExecutePlan,
}

/// How far a batch has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Batch {
    /// ID of its task, through which it can be cancelled.
    pub task: Uuid,
    /// `running` until all steps have ended, and those that must be undone are.
    pub state: TaskState,
    /// In the order of the request.
    pub steps: Vec<BatchStepStatus>,
}

/// The outcome of a step of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BatchStepStatus {
    /// `pending` until the step has `succeeded` or `failed`. A step that was skipped or undone is `cancelled`.
    pub state: TaskState,
    /// Why the step has failed, or why one that has succeeded could not be undone.
    pub error: Option<ApiError>,
}

impl BatchStepStatus {
    /// Returns the status of a step in this state, without an error.
    pub const fn new(state: TaskState) -> Self {
        Self { state, error: None }
    }

    /// Returns whether the change of a step that has ended is in effect, or else why not.
    pub fn to_result(&self) -> Result<(), ApiError> {
        let skipped = || ApiError::new(ErrorCode::Cancelled, "the batch was cancelled");

        match self.state {
            TaskState::Succeeded => Ok(()),
            _ => Err(self.error.clone().unwrap_or_else(skipped)),
        }
    }
}
