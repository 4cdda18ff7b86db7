//! The agent's package that an administrator uploads to the web console, in order to install it on hosts.
//!
//! It stays in this process, and no agent's API ever carries it: installing it takes an SSH login with root privileges.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use packages::AgentPackage;
use uuid::Uuid;

use super::provisioning::ProvisionError;
use crate::app::App;
use crate::contract::UploadedPackage;
use crate::error::AppError;

const PACKAGE_MIB_MAX: u32 = 256;
/// Long enough to upgrade a room of hosts.
const LIFETIME: Duration = Duration::from_secs(2 * 3600);

enum Content {
    Partial(Vec<u8>),
    Complete(Arc<AgentPackage>),
}

/// Holds the latest upload only, which bounds the memory.
#[derive(Default)]
pub(super) struct PackageSlot(Mutex<Option<(Uuid, Content)>>);

impl PackageSlot {
    fn lock(&self) -> MutexGuard<'_, Option<(Uuid, Content)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The caller names the upload, so that nobody installs a package that another administrator has put in its place.
    pub(super) fn get(&self, id: Uuid) -> Result<Arc<AgentPackage>, ProvisionError> {
        match &*self.lock() {
            Some((current, Content::Complete(package))) if *current == id => Ok(Arc::clone(package)),
            _ => Err(ProvisionError::PackageMissing),
        }
    }

    /// Stores the chunk at offset `at`, and returns the file once it has `total` bytes.
    fn append(&self, id: Uuid, at: u64, total: u64, chunk: &[u8]) -> Result<Option<Vec<u8>>, ProvisionError> {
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
}

/// Receives a chunk of a package. Describes the package after the last one.
#[doc(hidden)]
pub async fn receive_package_chunk(
    app: &Arc<App>,
    id: Uuid,
    position: api::ImportChunk,
    chunk: &[u8],
) -> Result<Option<UploadedPackage>, AppError> {
    let size_mib = u32::try_from(position.total.div_ceil(1 << 20)).unwrap_or(u32::MAX);
    AppError::check_range("size_mib", size_mib, 0, PACKAGE_MIB_MAX)?;

    if position.at == 0 {
        expire_later(app, id);
    }
    let slot = &app.hosts().uploaded_package;
    let Some(file) = slot.append(id, position.at, position.total, chunk)? else {
        return Ok(None);
    };

    let package = tokio::task::spawn_blocking(|| AgentPackage::parse(file)).await?;
    let package = package.map_err(ProvisionError::from)?;
    let description = UploadedPackage {
        id,
        version: package.version().to_owned(),
        architecture: package.platform().name().to_owned(),
    };
    *slot.lock() = Some((id, Content::Complete(Arc::new(package))));
    Ok(Some(description))
}

fn expire_later(app: &Arc<App>, id: Uuid) {
    let task_app = Arc::clone(app);
    app.spawn(async move {
        let lifetime = tokio::time::sleep(LIFETIME);
        task_app.shutdown_token().run_until_cancelled(lifetime).await;

        let slot = &task_app.hosts().uploaded_package;
        slot.lock().take_if(|(current, _)| *current == id);
    });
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
