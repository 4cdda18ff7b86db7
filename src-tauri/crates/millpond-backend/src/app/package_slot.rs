//! Holds the agent's package that an administrator has uploaded to the web console.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use packages::AgentPackage;
use uuid::Uuid;

use crate::provisioning::ProvisionError;

enum Content {
    Partial(Vec<u8>),
    Complete(Arc<AgentPackage>),
}

/// Holds the latest upload only, which bounds the memory.
#[derive(Default)]
pub(crate) struct PackageSlot(Mutex<Option<(Uuid, Content)>>);

impl PackageSlot {
    fn lock(&self) -> MutexGuard<'_, Option<(Uuid, Content)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The caller names the upload, so that nobody installs a package that another administrator has put in its place.
    pub(crate) fn get(&self, id: Uuid) -> Result<Arc<AgentPackage>, ProvisionError> {
        match &*self.lock() {
            Some((current, Content::Complete(package))) if *current == id => Ok(Arc::clone(package)),
            _ => Err(ProvisionError::PackageMissing),
        }
    }

    /// Stores the chunk at offset `at`, and returns the file once it has `total` bytes.
    pub(crate) fn append(
        &self,
        id: Uuid,
        at: u64,
        total: u64,
        chunk: &[u8],
    ) -> Result<Option<Vec<u8>>, ProvisionError> {
        let mut slot = self.lock();
        if at == 0 {
            *slot = Some((id, Content::Partial(Vec::new())));
        }

        match &mut *slot {
            Some((current, Content::Partial(file))) if *current == id && file.len() as u64 == at => {
                file.extend_from_slice(chunk);
                Ok((file.len() as u64 >= total).then(|| std::mem::take(file)))
            }
            _ => Err(ProvisionError::PackageMissing),
        }
    }

    pub(crate) fn complete(&self, id: Uuid, package: AgentPackage) {
        *self.lock() = Some((id, Content::Complete(Arc::new(package))));
    }

    /// Drops an upload, unless a later one has taken its place.
    pub(crate) fn discard(&self, id: Uuid) {
        self.lock().take_if(|(current, _)| *current == id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_must_continue_the_latest_upload() {
        let slot = PackageSlot::default();
        let (first, second) = (Uuid::from_u128(1), Uuid::from_u128(2));

        assert_eq!(slot.append(first, 0, 4, b"ab").unwrap(), None);
        assert_eq!(slot.append(second, 0, 4, b"wx").unwrap(), None);

        assert!(slot.append(first, 2, 4, b"cd").is_err());
        assert!(slot.append(second, 3, 4, b"z").is_err());
        assert!(slot.get(second).is_err());
        assert_eq!(slot.append(second, 2, 4, b"yz").unwrap().unwrap(), b"wxyz");
    }
}
