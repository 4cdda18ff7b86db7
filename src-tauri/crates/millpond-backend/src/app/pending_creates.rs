//! Remembers the name and the host of each instance that is being created, so that a retry sends an identical request.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use pool_ops::create::{Conflicts, PlannedInstance};
use uuid::Uuid;

use crate::contract::InstanceRequest;

/// Maximum number of tracked creates; the oldest is evicted first.
const PENDING_CREATES_MAX: usize = 256;

#[derive(Debug)]
struct PendingCreate {
    planned: PlannedInstance,
    request: InstanceRequest,
    /// The host that the user selected, if any.
    requested_host: Option<Uuid>,
}

#[derive(Debug, Default)]
pub(crate) struct PendingCreates {
    entries: Mutex<VecDeque<PendingCreate>>,
}

impl PendingCreates {
    /// Returns the earlier choice for this ID and request, unless it is among the `conflicts`. Otherwise calls `choose`
    /// and stores its result.
    ///
    /// `choose` also avoids the names of the other pending creates. It runs under the lock, so no name is chosen twice.
    pub(crate) fn get_or_choose<E>(
        &self,
        id: Uuid,
        request: &InstanceRequest,
        requested_host: Option<Uuid>,
        conflicts: &Conflicts,
        choose: impl FnOnce(&Conflicts) -> Result<PlannedInstance, E>,
    ) -> Result<PlannedInstance, E> {
        let mut entries = self.lock();

        let is_repeated = |entry: &&PendingCreate| {
            entry.planned.id == id && entry.request == *request && entry.requested_host == requested_host
        };
        if let Some(PendingCreate { planned, .. }) = entries.iter().find(is_repeated)
            && !conflicts.names.contains(&planned.spec.name)
            && !conflicts.hosts.contains(&planned.host)
        {
            return Ok(planned.clone());
        }
        entries.retain(|entry| entry.planned.id != id);

        let mut avoided = conflicts.clone();
        avoided
            .names
            .extend(entries.iter().map(|entry| entry.planned.spec.name.clone()));
        let planned = choose(&avoided)?;

        if entries.len() >= PENDING_CREATES_MAX {
            entries.pop_front();
        }
        entries.push_back(PendingCreate {
            planned: planned.clone(),
            request: request.clone(),
            requested_host,
        });
        Ok(planned)
    }

    /// Removes an entry once its instance is in the pool view or was definitively rejected.
    pub(crate) fn remove(&self, id: Uuid) {
        self.lock().retain(|entry| entry.planned.id != id);
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<PendingCreate>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
