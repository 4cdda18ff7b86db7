//! Makes sure that this host has the container image of a snapshot, before a rollback or a clone relies on it.
//!
//! The image normally travels with the snapshot. It is missing if it was damaged, or if release 0.3.0 sent the
//! snapshot here or backed it up.

use api::ImageState;
use uuid::Uuid;

use crate::compute::manager::{InstanceError, InstanceManager};
use crate::compute::start_checks::binding_to;
use crate::images::ImageRef;
use crate::state::db::InstanceRecord;

impl InstanceManager {
    /// Fails if the snapshot was taken with a container image that this host does not have under any name.
    pub(super) async fn ensure_snapshot_image(&self, id: Uuid, snapshot: Uuid) -> Result<(), InstanceError> {
        let record = self
            .registry
            .get(id)
            .await
            .ok_or(InstanceError::NotFound { id })?;
        let found = record
            .snapshots
            .into_iter()
            .find(|other| other.info.id == snapshot);
        let Some((name, binding)) = found.and_then(|found| found.container_image) else {
            return Ok(());
        };
        let Some(digest) = binding["container_digest"].as_str() else {
            return Ok(());
        };

        // For a version that it lacks, the store substitutes the current one.
        let images = &self.admission.images;
        let bound = images
            .resolve(ImageRef::new(&name, binding["digest"].as_str()))
            .await;
        if bound.is_ok_and(|boot| binding_to(&boot) == binding) {
            return Ok(());
        }

        // Another pull of the same digest has the same files, though perhaps another kernel.
        let substitute = images.list().await?.into_iter().find(|image| {
            image.state == ImageState::Ready && image.container_digest.as_deref() == Some(digest)
        });
        let Some(substitute) = substitute else {
            let tagged = name.split('@').next().unwrap_or(&name);
            return Err(InstanceError::SnapshotImageMissing {
                image: format!("{tagged}@{digest}"),
            });
        };

        let binding = binding_to(&images.resolve(&substitute.name).await?);
        let rebind = |record: &mut InstanceRecord| {
            if let Some(snapshot) = record
                .snapshots
                .iter_mut()
                .find(|other| other.info.id == snapshot)
            {
                snapshot.container_image = Some((substitute.name, binding));
                // Saved memory has parts of the lost image's disk cached.
                snapshot.info.memory_mib = None;
            }
        };
        self.registry.update(id, rebind).await?;
        Ok(())
    }
}
