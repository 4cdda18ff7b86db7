//! The files of the Compose project that the user has opened.

use std::sync::{Arc, Mutex, PoisonError};

use compose::ProjectArchive;

/// The archive of the project that was opened last. A deployment names it by its digest, never by a path, so only those
/// who may open this computer's files can send them to a host.
#[derive(Debug, Default)]
pub(crate) struct OpenedArchive(Mutex<Option<Arc<ProjectArchive>>>);

impl OpenedArchive {
    pub(crate) fn get(&self) -> Option<Arc<ProjectArchive>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set(&self, archive: Option<ProjectArchive>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = archive.map(Arc::new);
    }
}
