use api::{ApiError, BackupChoice, BackupPlace, Backups, RestoreRequest};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use super::MachineOutcome;

/// How long backups are kept: of how many days, weeks and months the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct KeptBackups {
    /// Days.
    pub daily: u32,
    /// Weeks.
    pub weekly: u32,
    /// Months.
    pub monthly: u32,
}

/// What can be done about a machine's backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum BackupAction {
    /// Nothing: how they stand is answered.
    Look,
    /// Have them made from now on.
    Keep {
        /// A folder of the machine; empty where another one keeps them.
        folder: String,
        /// Another machine that keeps them, by what its agent calls itself.
        #[serde(default)]
        #[ts(optional)]
        holder: Option<Uuid>,
        /// How many hours are between two.
        every_hours: u32,
        /// How long they are kept.
        kept: KeptBackups,
        /// Which instances; absent for all that there are and will be.
        #[serde(default)]
        #[ts(optional)]
        only: Option<BackupChoice>,
        /// Whether all other machines that answer make theirs in the same way, so that a server has backups wherever it runs.
        #[serde(default)]
        #[ts(optional, as = "Option<bool>")]
        everywhere: bool,
    },
    /// Replace the recovery key of all machines that make backups, such as one that nobody finds any more.
    NewKey,
    /// Have no more made.
    End,
    /// Have one made of each instance now.
    Run,
    /// Check all data in the repository, and repair it if it is damaged.
    Check,
    /// Remove the backups that cannot be restored.
    RemoveDamaged,
    /// Bring an instance back.
    Restore {
        /// Which, and from where.
        order: RestoreRequest,
    },
    /// Bring those back that did not come back the last time.
    Again,
    /// Bring all instances back that are in a place and not in the pool, with what is known there of theirs.
    RestoreAll {
        /// The place.
        place: BackupPlace,
    },
}

/// What comes back of a pool that was lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct RestoredPool {
    /// Its name; absent where the machine stays in the pool that it is in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub name: Option<String>,
    /// How many instances come back.
    pub instances: u32,
    /// How many templates are on the shelf again.
    pub templates: u32,
}

/// How a machine's backups stand, or what came of a new recovery key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(default)]
#[ts(optional_fields)]
pub struct BackupStanding {
    /// All that its agent says; absent beside a new key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<Backups>,
    /// The private half of a new recovery key, which is shown now and never again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_key: Option<String>,
    /// What comes back of a whole pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredPool>,
    /// Why a machine may not have taken the new key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<ApiError>,
    /// How it went on the other machines that were told, too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(optional, as = "Option<Vec<MachineOutcome>>")]
    pub others: Vec<MachineOutcome>,
}
