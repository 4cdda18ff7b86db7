//! The register of the images that pass through this computer to a host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Destination host and image name.
pub(crate) type RelayKey = (Uuid, String);

/// State of the image relays.
#[derive(Debug, Default)]
pub(crate) struct ImageRelays {
    /// Running relays and their cancellation tokens.
    active: Mutex<BTreeMap<RelayKey, CancellationToken>>,
    /// Relays that have failed since the app started. They are not retried automatically.
    failed: Mutex<BTreeSet<RelayKey>>,
}

impl ImageRelays {
    pub(crate) fn active(&self) -> MutexGuard<'_, BTreeMap<RelayKey, CancellationToken>> {
        self.active.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn failed(&self) -> MutexGuard<'_, BTreeSet<RelayKey>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
