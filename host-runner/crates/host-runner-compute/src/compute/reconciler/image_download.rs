//! Downloads or builds the image that an instance is waiting for.

use api::ApiError;

use super::ReconcilerContext;
use crate::compute::error::InstanceError;
use crate::images::{BootFiles, ImageError, ImageRef};
use crate::state::db::InstanceRecord;
use crate::state::validation;

/// Resolves the image's boot files. A missing or corrupt image is downloaded first, if the host can do so.
pub async fn resolve_or_download(
    context: &ReconcilerContext,
    record: &InstanceRecord,
) -> Result<BootFiles, ApiError> {
    let spec = &record.spec;
    let missing = match context.images.resolve(record).await {
        Ok(boot) => return Ok(boot),
        Err(missing) => missing,
    };
    let needs_download = matches!(missing, ImageError::NotFound { .. } | ImageError::Corrupt { .. });
    if !needs_download || !context.downloads.can_provide(&spec.image) {
        return Err(missing.to_api());
    }

    context.downloads.download_and_wait(&spec.image).await?;
    let boot = context.images.resolve(&spec.image).await;
    let boot = boot.map_err(|error| error.to_api())?;

    if let Some(disk) = &boot.disk {
        let fits = validation::check_disk_for_image(spec, disk.size);
        fits.map_err(|violation| InstanceError::from(violation).to_api())?;
    }
    Ok(boot)
}

/// Returns whether the instance was created without its image, and the host can still download or build that.
pub async fn is_needed_for_launch(context: &ReconcilerContext, record: &InstanceRecord) -> bool {
    // A guest that has run needs the version that it ran with, which a download would not bring back.
    let has_run = record.launch.is_some() || ImageRef::from(record).is_bound();
    if has_run || record.is_incoming() {
        return false;
    }

    let image = context.images.describe(record).await;
    matches!(image, Err(ImageError::NotFound { .. })) && context.downloads.can_provide(&record.spec.image)
}
