//! The part of the backup settings that records integrity checks and repairs.

use api::{BackupInfo, RepositoryDamage, Timestamp};
use serde::{Deserialize, Serialize};

use super::BackupError;
use super::restic::DataSubset;

/// The persistent state of checks and repairs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct IntegrityState {
    pub checked_at: Option<Timestamp>,
    /// The subset that the last scheduled check read.
    pub last_subset: Option<DataSubset>,
    /// Set by the user, by a failure that suggests damage, and for as long as a repair is unfinished.
    pub needs_full_check: bool,
    /// Whether the list of damaged backups is out of date.
    pub needs_assessment: bool,
    pub should_remove_damaged: bool,
    pub damage: Option<RepositoryDamage>,
}

impl IntegrityState {
    /// Returns the backups that are known to be unrestorable.
    pub fn damaged_backups(&self) -> &[BackupInfo] {
        self.damage.as_ref().map_or(&[], |damage| &damage.damaged_backups)
    }

    /// Returns the error for backups that may depend on damaged files, or `None` once those files are
    /// quarantined.
    pub fn unrepaired_damage(&self) -> Option<BackupError> {
        let damage = self.damage.as_ref().filter(|damage| !damage.is_repaired)?;
        Some(BackupError::Damaged {
            reason: damage.reason.clone(),
        })
    }

    pub fn blocks_pruning(&self) -> bool {
        self.needs_assessment || self.unrepaired_damage().is_some() || !self.damaged_backups().is_empty()
    }
}
