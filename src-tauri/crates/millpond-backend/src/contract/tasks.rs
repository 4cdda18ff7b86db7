//! Contract types for the tasks of all hosts.

use api::Task;
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use super::host_outcome::HostOutcome;

/// A task and the host that runs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct PlacedTask {
    #[serde(rename = "machine")]
    pub host: Uuid,
    pub task: Task,
}

/// The merged tasks of the connected hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct TaskList {
    /// Newest first.
    pub tasks: Vec<PlacedTask>,
    /// The hosts that were asked, each with its error if its tasks are missing from the list.
    #[serde(rename = "machines")]
    pub hosts: Vec<HostOutcome>,
}

/// An action on a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum TaskAction {
    /// Cancel the task if it is still running.
    Cancel,
    /// Start the task's operation again.
    Retry,
    /// Dismiss the task unless it is running again.
    Dismiss,
}
