//! Limits concurrent logins to each SSH server.
//!
//! sshd randomly drops new connections once ten are unauthenticated. Source: `sshd_config(5)`, `MaxStartups
//! 10:30:100`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Half of the server's default limit, which leaves capacity for other clients.
const CONCURRENT_LOGINS_MAX: usize = 5;

/// Limits the logins in progress per server. Clones share the same counts.
#[derive(Debug, Clone, Default)]
pub struct LoginLimiter(Arc<Mutex<HashMap<String, Arc<Semaphore>>>>);

impl LoginLimiter {
    /// Waits for a free login slot at `address`. Dropping the permit releases the slot.
    pub(super) async fn acquire(&self, address: &str) -> Option<OwnedSemaphorePermit> {
        let server = {
            let mut servers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            // Prune semaphores that only this map references: they have no permit holders or waiters.
            servers.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
            let server = servers.entry(address.to_owned());
            Arc::clone(server.or_insert_with(|| Arc::new(Semaphore::new(CONCURRENT_LOGINS_MAX))))
        };
        // The semaphore is never closed; if it were, logging in without a permit would be better than
        // failing.
        server.acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn limits_each_server_independently() {
        let limiter = LoginLimiter::default();
        let mut permits = Vec::new();
        for _ in 0..CONCURRENT_LOGINS_MAX {
            permits.push(limiter.clone().acquire("gate:22").await);
        }
        assert!(
            limiter.acquire("gate:22").now_or_never().is_none(),
            "the limit is reached"
        );
        assert!(limiter.acquire("atlas:22").now_or_never().is_some());
        permits.pop();
        assert!(limiter.acquire("gate:22").now_or_never().is_some());
    }
}
