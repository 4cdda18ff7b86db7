//! The register of the files that are being uploaded to guests.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Cancellation tokens of the running uploads, by upload id.
#[derive(Debug, Default)]
pub(crate) struct ActiveUploads(Mutex<BTreeMap<Uuid, CancellationToken>>);

impl ActiveUploads {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
