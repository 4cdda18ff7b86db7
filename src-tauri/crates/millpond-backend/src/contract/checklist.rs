//! Contract types for the checklist "Protect this pool".

use serde::{Deserialize, Serialize};
use ts_rs::TS;

/// One line of the checklist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ChecklistItem {
    pub step: ChecklistStep,
    pub state: ChecklistState,
    /// For backups that are set up, the number of instances that still have none.
    pub instances: u32,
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
