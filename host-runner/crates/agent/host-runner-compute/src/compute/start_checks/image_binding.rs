//! Binds an instance to a specific version of its image, so that it boots the same way even if the image name
//! later refers to other content.
//!
//! The image determines the firmware, the device models and the kernel. The binding is therefore stored with
//! the instance's virtual hardware, and is preserved in the recycle bin, replicas and backups, even by agents
//! that predate it.

use std::sync::Arc;

use api::RunState;
use serde_json::{Value, json};

use super::AdmissionController;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::images::{BootFiles, ImageRef};
use crate::state::db::{InstanceDbError, InstanceRecord};
use crate::storage::disks::Disk;
use crate::sys::blocking::spawn_blocking_thread;

/// Binds an instance to the image version that `boot` belongs to.
pub fn bind(record: &mut InstanceRecord, boot: &BootFiles) {
    if record.spec.image().is_none() {
        return;
    }
    record
        .hardware
        .insert(ImageRef::HARDWARE_KEY.to_owned(), binding_to(boot));
}

/// Returns the stored form of a binding to the image version that `boot` belongs to.
pub fn binding_to(boot: &BootFiles) -> Value {
    let mut binding = json!({ "digest": boot.digest });
    if let Some(container) = &boot.container {
        binding["container_digest"] = container.digest.as_str().into();
    }
    binding
}

impl AdmissionController {
    /// Returns an instance's image version, inferring it if an earlier release stored the instance without a
    /// binding.
    pub async fn image_of(&self, record: &InstanceRecord) -> ImageRef {
        let image = ImageRef::from(record);
        // An unbound container, or instance that is being created, is still waiting for its download.
        if image.is_bound()
            || record.spec.image().is_none()
            || record.spec.is_container()
            || record.status.state == RunState::Creating
        {
            return image;
        }
        let (images, files, record) = (Arc::clone(&self.images), self.files.clone(), record.clone());
        let inferred = spawn_blocking_thread(move || {
            let base = base_layer(&files, &record);
            images.infer_version(&record.spec.image, base.as_deref(), record.created_at)
        });
        inferred.await.unwrap_or(image)
    }

    /// Records the binding of an instance that has none yet, and returns its image version.
    pub async fn ensure_bound(&self, record: &InstanceRecord) -> Result<ImageRef, InstanceDbError> {
        let image = self.image_of(record).await;
        if image != ImageRef::from(record)
            && let Ok(boot) = self.images.describe(image.clone()).await
        {
            self.registry
                .update(record.id, |record| bind(record, &boot))
                .await?;
        }
        Ok(image)
    }

    /// Binds all instances that an earlier release stored without a binding.
    pub async fn bind_stored_instances(self: Arc<Self>) {
        let records: Vec<InstanceRecord> = self
            .registry
            .read(|records| records.values().cloned().collect())
            .await;
        for record in records {
            if let Err(error) = self.ensure_bound(&record).await {
                tracing::warn!(instance = %record.id, %error, "cannot record the image version");
            }
        }
    }
}

/// Returns the blob name of the image layer at the bottom of the first disk of an instance or its replica.
fn base_layer(files: &InstanceFiles, record: &InstanceRecord) -> Option<String> {
    let instance_chain = files
        .disk(record.id, 0, record.spec.disks.first()?)
        .and_then(|disk| disk.chain());
    let chain = instance_chain
        .or_else(|_| Disk::in_dir(&files.replica_disk_dir(&files.replica_dir(record.id))?, 0).chain());
    let base = chain.ok()?.pop()?;
    base.name().strip_prefix("image-").map(str::to_owned)
}
