//! The agent's package that an administrator uploads to the web console, in order to install it on hosts.
//!
//! It stays in this process, and no agent's API ever carries it: installing it takes an SSH login with root privileges.

use std::sync::Arc;
use std::time::Duration;

use packages::AgentPackage;
use uuid::Uuid;

use crate::app::App;
use crate::contract::UploadedPackage;
use crate::error::AppError;
use crate::provisioning::ProvisionError;

const PACKAGE_MIB_MAX: u32 = 256;
/// Long enough to upgrade a room of hosts.
const LIFETIME: Duration = Duration::from_secs(2 * 3600);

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
    let slot = app.uploaded_package();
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
    slot.complete(id, package);
    Ok(Some(description))
}

fn expire_later(app: &Arc<App>, id: Uuid) {
    let task_app = Arc::clone(app);
    app.spawn(async move {
        let lifetime = tokio::time::sleep(LIFETIME);
        task_app.shutdown_token().run_until_cancelled(lifetime).await;

        task_app.uploaded_package().discard(id);
    });
}
