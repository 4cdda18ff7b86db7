//! Serializes the uploads of VM files.

use tokio::sync::Semaphore;

/// Lets one step or deletion run at a time. A step that overlapped the deletion of its upload would recreate the
/// file with zeros in place of the deleted part, and a later upload would resume after them.
#[derive(Debug)]
pub(crate) struct UploadTurn(pub(crate) Semaphore);

impl Default for UploadTurn {
    fn default() -> Self {
        Self(Semaphore::new(1))
    }
}
