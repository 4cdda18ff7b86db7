//! Copies, downloads or builds the image that an instance is waiting for.

use api::ApiError;

use super::ReconcilerContext;
use crate::compute::error::InstanceError;
use crate::images::{BootFiles, ImageError, ImageRef};
use crate::state::db::InstanceRecord;
use crate::state::validation;

/// Resolves the image's boot files. An image that is missing, corrupt or, for a new instance, replaced in the pool is
/// obtained first, if the host can do so.
pub async fn resolve_or_download(
    context: &ReconcilerContext,
    record: &InstanceRecord,
) -> Result<BootFiles, ApiError> {
    let spec = &record.spec;
    let is_offered = context.downloads.offer(&spec.image).await.is_some();

    match context.images.resolve(record).await {
        Ok(boot) if !is_offered || ImageRef::from(record).is_bound() => return Ok(boot),
        Ok(_) => {}
        Err(ImageError::NotFound { .. } | ImageError::Corrupt { .. })
            if is_offered || context.downloads.can_provide(&spec.image) => {}
        Err(missing) => return Err(missing.to_api()),
    }

    context.downloads.obtain(&spec.image).await?;
    let boot = context.images.resolve(&spec.image).await;
    let boot = boot.map_err(|error| error.to_api())?;

    if let Some(disk) = &boot.disk {
        let fits = validation::check_disk_for_image(spec, disk.size);
        fits.map_err(|violation| InstanceError::from(violation).to_api())?;
    }
    Ok(boot)
}

/// Copies the images that a new instance's disks start from, and those in its CD drives, from other hosts.
pub async fn copy_other_images(context: &ReconcilerContext, record: &InstanceRecord) -> Result<(), ApiError> {
    let hardware = record.spec.hardware();
    let sources = hardware.disks.iter().filter_map(|disk| disk.image.as_deref());
    let names: Vec<&str> = sources.chain(hardware.cd_images()).collect();

    for name in names {
        if let Some(offer) = context.downloads.offer(name).await {
            context.downloads.copy_and_wait(&offer.image).await?;
        }
    }
    Ok(())
}

/// Returns whether the instance was created without its image, and the host can still obtain that.
pub async fn is_needed_for_launch(context: &ReconcilerContext, record: &InstanceRecord) -> bool {
    // A guest that has run needs the version that it ran with, which a download would not bring back.
    let has_run = record.launch.is_some() || ImageRef::from(record).is_bound();
    if has_run || record.is_incoming() {
        return false;
    }

    let name = &record.spec.image;
    let is_missing = matches!(
        context.images.describe(record).await,
        Err(ImageError::NotFound { .. })
    );
    (is_missing && context.downloads.can_provide(name)) || context.downloads.offer(name).await.is_some()
}
