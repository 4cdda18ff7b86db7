//! Keeps gossiped state from spreading to another pool through a host that has changed pools.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The pool that a host's copy of some gossiped state belongs to. Stored with that state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolScope {
    /// The last pool in which this host was not alone.
    shared_in: Option<Uuid>,
    /// Whether this host has since left that pool.
    has_left: bool,
}

impl PoolScope {
    /// Returns the ID of the pool that the state came from; nil if this host has always been alone.
    pub fn pool(self) -> Uuid {
        self.shared_in.unwrap_or_default()
    }

    /// Returns whether the host is alone after leaving the pool that the state came from.
    pub fn has_left(self) -> bool {
        self.has_left
    }

    /// Records the host's current pool, and returns whether the state must be discarded. A host that has left a
    /// pool keeps the state while it is alone, because its instances still need it.
    #[must_use]
    pub fn follow(&mut self, pool: Uuid, is_alone: bool) -> bool {
        let is_other_pool = self.shared_in.is_some_and(|shared_in| shared_in != pool);
        if is_alone {
            self.has_left |= is_other_pool;
            return false;
        }
        // The last member of a pool has not left it, and takes the state along.
        let must_discard = self.has_left && is_other_pool;
        (self.shared_in, self.has_left) = (Some(pool), false);
        must_discard
    }
}
