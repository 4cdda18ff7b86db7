//! Keeps each host, and each cluster, in at most one of the app's pools.
//!
//! A pool's sync loop merges the users, backup jobs and cluster configuration of all its connected hosts, so one host
//! in two pools would merge them. A session therefore refuses such a host before its state enters the pool view.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::HostInfo;

use crate::dial::ConnectionError;
use crate::pool::Pool;

/// What the sessions of all pools share.
#[derive(Debug, Default)]
pub struct PoolBoundaries {
    pools: Mutex<Vec<Arc<Pool>>>,
    /// Serializes adding and removing hosts, so that the checks for duplicates still hold when a host is saved.
    pub(crate) membership_lock: tokio::sync::Mutex<()>,
}

impl PoolBoundaries {
    fn pools(&self) -> MutexGuard<'_, Vec<Arc<Pool>>> {
        self.pools.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn insert(&self, pool: &Arc<Pool>) {
        self.pools().push(Arc::clone(pool));
    }

    pub(super) fn remove(&self, pool: &Arc<Pool>) {
        self.pools().retain(|other| !Arc::ptr_eq(other, pool));
    }

    /// Fails if a pool other than `own` has this agent, or a host of its cluster. Disconnected hosts count with their
    /// last known state. Must not be called while a pool view is locked.
    pub(crate) fn check(&self, own: &Arc<Pool>, agent: &HostInfo) -> Result<(), ConnectionError> {
        let cluster = |info: &HostInfo| info.pool.as_ref().map(|membership| membership.id);
        let is_related = |other: &HostInfo| {
            other.id == agent.id || (cluster(agent).is_some() && cluster(other) == cluster(agent))
        };
        let pools = self.pools().clone();
        let mut others = pools.iter().filter(|pool| !Arc::ptr_eq(pool, own));
        if others.any(|pool| {
            pool.read(|view| {
                view.hosts()
                    .any(|host| host.info.as_ref().is_some_and(is_related))
            })
        }) {
            return Err(ConnectionError::InOtherPool);
        }
        Ok(())
    }
}
