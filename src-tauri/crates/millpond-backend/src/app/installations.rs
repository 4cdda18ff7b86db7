//! The register of the installations of agents that are in progress.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::provisioning::ProvisionError;

/// Cancellation tokens of the installations in progress.
#[derive(Default)]
pub(crate) struct Installations(Mutex<HashMap<Uuid, CancellationToken>>);

impl Installations {
    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn begin(&self, id: Uuid) -> InstallationGuard<'_> {
        let cancel = CancellationToken::new();
        self.lock().insert(id, cancel.clone());
        InstallationGuard {
            registry: self,
            id,
            cancel,
        }
    }

    /// Cancels an installation. Returns false if it is not in progress.
    pub(crate) fn cancel(&self, id: Uuid) -> bool {
        self.lock().get(&id).map(CancellationToken::cancel).is_some()
    }
}

/// Keeps an installation registered, and therefore cancellable, until dropped.
pub(crate) struct InstallationGuard<'a> {
    registry: &'a Installations,
    id: Uuid,
    cancel: CancellationToken,
}

impl InstallationGuard<'_> {
    /// Runs `work` unless the installation is cancelled first.
    pub(crate) async fn unless_cancelled<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, ProvisionError> {
        tokio::select! {
            output = work => Ok(output),
            () = self.cancel.cancelled() => Err(ProvisionError::Cancelled),
        }
    }
}

impl Drop for InstallationGuard<'_> {
    fn drop(&mut self) {
        self.registry.lock().remove(&self.id);
    }
}
