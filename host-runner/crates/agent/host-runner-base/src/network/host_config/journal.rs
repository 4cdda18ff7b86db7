//! The record of a change in progress, which the agent and the worker share.
//!
//! ```text
//! STATE/interface-change/STAGE.json    the plan, with the files as they were
//! STATE/interface-change/reason        why it was undone
//! STATE/interface-change/log           what the manager's commands printed
//! ```
//!
//! The stage is the file's name. Only one of two renames can succeed, so a change is never both kept and undone.

use std::io;
use std::path::{Path, PathBuf};

use super::Plan;
use crate::sys::fs::{
    FileError, create_private_dir, file_error, remove_file_if_exists, sync_dir, write_atomic, write_json,
};

/// How far a change has come, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Planned,
    Applying,
    /// In effect, and waiting for the agent's confirmation.
    Testing,
    Undoing,
    Undone,
    Kept,
}

const STAGES: [Stage; 6] = [
    Stage::Planned,
    Stage::Applying,
    Stage::Testing,
    Stage::Undoing,
    Stage::Undone,
    Stage::Kept,
];

/// The directory of the host's one change.
#[derive(Debug, Clone)]
pub struct Journal {
    dir: PathBuf,
}

impl Journal {
    pub fn new(state_dir: &Path) -> Self {
        Self {
            dir: state_dir.join("interface-change"),
        }
    }

    pub fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }

    pub(super) fn lock_path(&self) -> PathBuf {
        self.dir.join("lock")
    }

    fn path(&self, stage: Stage) -> PathBuf {
        self.dir.join(format!("{stage:?}.json").to_lowercase())
    }

    /// Saves a plan, before anything changes.
    pub fn begin(&self, plan: &Plan) -> Result<(), FileError> {
        create_private_dir(&self.dir)?;
        remove_file_if_exists(&self.dir.join("reason"))?;
        remove_file_if_exists(&self.log_path())?;
        write_json(&self.path(Stage::Planned), plan)
    }

    /// Returns `None` if there is no change. Stages only advance, so a search in their order cannot miss the file.
    pub fn stage(&self) -> Option<Stage> {
        STAGES.into_iter().find(|stage| self.path(*stage).exists())
    }

    pub fn plan(&self) -> Result<Plan, FileError> {
        let text = STAGES
            .into_iter()
            .find_map(|stage| std::fs::read(self.path(stage)).ok());
        let plan = serde_json::from_slice::<Plan>(&text.unwrap_or_default()).map_err(io::Error::other);
        plan.map_err(file_error("read the plan in", &self.dir))
    }

    /// Moves on to a later stage. Returns `false` if the change is not at `from`.
    pub fn advance(&self, from: Stage, to: Stage) -> Result<bool, FileError> {
        let path = self.path(from);
        match std::fs::rename(&path, self.path(to)) {
            Ok(()) => sync_dir(&self.dir).map(|()| true),
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(err) => Err(file_error("rename", &path)(err)),
        }
    }

    /// Notes why the change cannot be kept, as a clause. The undo does not depend on that.
    pub fn set_reason(&self, reason: &str) {
        if let Err(error) = write_atomic(&self.dir.join("reason"), reason.as_bytes()) {
            tracing::warn!(%error, reason, "cannot note why an interface's change is undone");
        }
    }

    pub fn reason(&self) -> String {
        let noted = std::fs::read_to_string(self.dir.join("reason"));
        noted.unwrap_or_else(|_| "it was interrupted before the agent could confirm it".to_owned())
    }

    /// Forgets a change that has ended. Its log stays until the next.
    pub fn clear(&self) -> Result<(), FileError> {
        remove_file_if_exists(&self.path(Stage::Kept))?;
        remove_file_if_exists(&self.path(Stage::Undone))
    }
}
