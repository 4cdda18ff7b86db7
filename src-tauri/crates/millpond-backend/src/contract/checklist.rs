//! Contract types for the checklist "Protect this pool".

use pool_ops::recovery::BackupObstacle;
use serde::{Deserialize, Serialize};
use ts_rs::TS;

/// One line of the checklist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ChecklistItem {
    pub step: ChecklistStep,
    pub state: ChecklistState,
    /// Why a step that has been taken does not protect the pool.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ChecklistObstacle>>", optional)]
    pub obstacles: Vec<ChecklistObstacle>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ChecklistObstacle {
    /// This many instances get no backups that would outlive their host.
    Backups { cause: BackupObstacle, instances: u32 },
    /// This many hosts cannot deliver to any notification target.
    Undeliverable { hosts: u32 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum ChecklistStep {
    SecondHost,
    ThirdHost,
    Backups,
    RecoveryKey,
    Notifications,
    SelfTest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum ChecklistState {
    Open,
    /// An earlier step must be taken first.
    Waiting,
    Done,
}
