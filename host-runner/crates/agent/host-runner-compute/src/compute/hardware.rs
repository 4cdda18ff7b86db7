//! Requests that change an instance's virtual hardware.
//!
//! The spec always describes the guest that is running, because migration, memory snapshots and the network
//! rely on it. Changes that the guest cannot take over wait in the intent until it has exited.

use api::{HardwareConfig, Instance, InstanceSpec};
use uuid::Uuid;

use crate::compute::container_volumes;
use crate::compute::hardware_rules::{
    check_disk_images_unchanged, check_macs_free, check_not_tied_to_host, check_spec, replace_spec,
    with_live_changes,
};
use crate::compute::manager::{InstanceError, InstanceManager, wrong_state};
use crate::compute::start_checks::{check_can_grow, check_fits_host};
use crate::images::ImageError;
use crate::state::db::InstanceRecord;

impl InstanceManager {
    /// Sets an instance's hardware, replacing any pending change.
    pub async fn set_hardware(
        &self,
        id: Uuid,
        mut config: HardwareConfig,
    ) -> Result<Instance, InstanceError> {
        config.hardware.normalize();
        let before = self.registry.get(id).await;
        let before = before.ok_or(InstanceError::NotFound { id })?;
        let spec = before.spec.with_hardware_config(config.clone());
        check_spec(&spec)?;
        self.check_new_cds(&spec, Some(&before.spec)).await?;
        container_volumes::check_change(&self.files, &before, &spec).await?;
        let image = self.admission.image_of(&before).await;
        let inputs = self.admission.inputs_with_image(&spec, image).await?;
        let has_image_cd = inputs.boot.as_ref().is_some_and(|boot| boot.cd.is_some());
        self.update_intent(id, |current, records| {
            check_can_change(current)?;
            // The rest of the spec may have changed in the meantime.
            let requested = current.spec.with_hardware_config(config.clone());
            check_spec(&requested)?;
            check_disk_images_unchanged(current, &requested)?;
            check_macs_free(id, &requested, records)?;
            if current.intent.replication.is_some() {
                check_not_tied_to_host(&requested)?;
            }
            let is_running = current.may_be_running() || current.intent.wanted_running;
            let effective = if is_running {
                with_live_changes(current, &config, has_image_cd)
            } else {
                requested.clone()
            };
            if !is_running || effective != requested || effective.vcpus > current.spec.vcpus {
                check_fits_host(id, &requested, records, &inputs)?;
            }
            let mut record = current.clone();
            record.intent.pending_hardware = (effective != requested).then(|| Box::new(config));
            if effective != current.spec {
                record.generation = record.generation.saturating_add(1);
                replace_spec(&mut record, effective, || self.new_mac(records));
            }
            if record.memory_allocated() > current.memory_allocated() {
                check_can_grow(&record, records, &inputs)?;
            }
            Ok((record != *current).then_some(record))
        })
        .await
    }

    /// Connects all of an instance's NICs. Other pending changes stay.
    pub async fn connect_nics(&self, id: Uuid) -> Result<Instance, InstanceError> {
        let record = self.registry.get(id).await;
        let record = record.ok_or(InstanceError::NotFound { id })?;

        let mut config = record.pending_spec().unwrap_or(record.spec).hardware_config();
        for nic in &mut config.hardware.nics {
            nic.disconnected = false;
        }
        self.set_hardware(id, config).await
    }

    /// Discards an instance's pending hardware changes.
    pub async fn discard_pending_hardware(&self, id: Uuid) -> Result<Instance, InstanceError> {
        self.update_intent(id, |current, _| {
            check_can_change(current)?;
            let mut record = current.clone();
            Ok(record.intent.pending_hardware.take().map(|_| record))
        })
        .await
    }

    /// Checks that each CD that `spec` adds to `previous` is on this host or on its way here.
    pub(crate) async fn check_new_cds(
        &self,
        spec: &InstanceSpec,
        previous: Option<&InstanceSpec>,
    ) -> Result<(), InstanceError> {
        let downloads = &self.admission.downloads;
        for name in spec.hardware().cd_images() {
            let is_inserted = |spec: &InstanceSpec| spec.hardware().cd_images().any(|other| other == name);
            if spec.image == name || previous.is_some_and(is_inserted) {
                continue;
            }
            let offer = downloads.offer(name).await.map(|offer| offer.image);
            if let Some(cd) = offer.filter(|image| image.is_installer || image.is_data_cd)
                && let Err(error) = downloads.request_copy(&cd).await
            {
                tracing::warn!(image = name, %error, "cannot start copying a CD");
            }

            let mut described = self.admission.images.describe(name).await;
            if name == api::VIRTIO_WIN_IMAGE && matches!(described, Err(ImageError::NotFound { .. })) {
                // The drivers have a known source, so nobody has to ask for them.
                if let Err(error) = downloads.request_download(name, &api::DownloadImage::default()) {
                    tracing::warn!(%error, "cannot start downloading the driver CD");
                }
                described = self.admission.images.describe(name).await;
            }

            match described {
                Ok(image) if image.cd.is_some() => {}
                Ok(_) => {
                    return Err(InstanceError::NotACd {
                        image: name.to_owned(),
                    });
                }
                Err(ImageError::NotFound { .. })
                    if downloads.list().iter().any(|download| download.image == name) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

fn check_can_change(current: &InstanceRecord) -> Result<(), InstanceError> {
    if current.intent.deleting {
        return Err(wrong_state(current, "change"));
    }
    // The destination has prepared a guest with the present hardware.
    if current.active_migration().is_some() {
        return Err(InstanceError::Migrating);
    }
    Ok(())
}
