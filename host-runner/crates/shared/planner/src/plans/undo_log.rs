//! Undo log for tentative changes to a pool.

use crate::Pool;
use crate::inventory::HostState;
use crate::state::{HostIndex, InstanceIndex, SavedPlacement};

/// A pool with a log of its assignment changes.
#[derive(Debug)]
pub(super) struct UndoLog {
    pool: Pool,
    entries: Vec<(InstanceIndex, Option<SavedPlacement>)>,
}

impl UndoLog {
    pub(super) fn new(pool: Pool) -> Self {
        Self {
            pool,
            entries: Vec::new(),
        }
    }

    pub(super) fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Returns the pool for changes that bypass the log. The caller must revert them.
    pub(super) fn unlogged_pool(&mut self) -> &mut Pool {
        &mut self.pool
    }

    /// Sets a host's state. [`roll_back_to`](Self::roll_back_to) does not revert this.
    pub(super) fn set_host_state(&mut self, host: HostIndex, state: HostState) {
        self.pool.set_host_state(host, state);
    }

    pub(super) fn into_pool(self) -> Pool {
        self.pool
    }

    pub(super) fn assign(&mut self, instance: InstanceIndex, host: HostIndex) {
        self.entries.push((instance, self.pool.save_placement(instance)));
        self.pool.assign(instance, host);
    }

    pub(super) fn unassign(&mut self, instance: InstanceIndex) {
        self.entries.push((instance, self.pool.save_placement(instance)));
        self.pool.unassign(instance);
    }

    /// Returns a checkpoint for [`roll_back_to`](Self::roll_back_to).
    pub(super) fn checkpoint(&self) -> usize {
        self.entries.len()
    }

    /// Reverts every logged change since the checkpoint.
    pub(super) fn roll_back_to(&mut self, checkpoint: usize) {
        while self.entries.len() > checkpoint {
            let Some((instance, before)) = self.entries.pop() else {
                return;
            };
            self.pool.restore_placement(instance, before);
        }
    }
}
