//! Reinstalls an instance: deletes it and creates a fresh one from its image, with the same name, settings
//! and addresses.
//!
//! The new instance has its own id, so that the original can be restored from the recycle bin alongside it.

use std::time::Duration;

use api::{CreateInstance, FailoverRecord, Instance};
use uuid::Uuid;

use crate::compute::manager::{InstanceError, InstanceManager, check_id, marked_for_deletion, wrong_state};
use crate::compute::start_checks::check_can_start;
use crate::state::db::{InstanceRecord, ReinstallOrigin, ReplicationJob, UnixUser};
use crate::state::registry::{InstanceRecords, UpsertAction};
use crate::sys::blocking::spawn_blocking_thread;

/// Time limit for deleting the original instance. It outlasts the request, so that a slow deletion is still
/// followed by the replacement.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const DELETE_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl InstanceManager {
    /// Replaces instance `id` with a fresh instance `new_id`, created by `caller`. Changes nothing if the
    /// replacement could not start. Repeating an interrupted call resumes it.
    ///
    /// Not cancel-safe; see [`create`](Self::create).
    pub async fn reinstall(
        &self,
        id: Uuid,
        new_id: Uuid,
        caller: UnixUser,
    ) -> Result<Instance, InstanceError> {
        check_id(new_id)?;
        if let Some(existing) = self.registry.get(new_id).await {
            return Ok(check_is_replacement(id, &existing)?.to_api());
        }
        let current = self.registry.get(id).await;
        let spec = current.as_ref().map(|current| current.spec.clone());
        let spec = spec.or_else(|| Some(self.recycle_bin.get(id)?.spec));
        self.check_id_unused(new_id, 1, &spec.ok_or(InstanceError::NotFound { id })?)?;
        let original = match current {
            Some(current) => self.delete_for_reinstall(current, new_id).await?,
            None => (self.recycle_bin.get(id))
                .and_then(|manifest| manifest.into_reinstalled_record(new_id))
                .ok_or(InstanceError::NotFound { id })?,
        };
        let mut inputs = self.admission.inputs_for_record(&original).await?;
        inputs.disk_images = self.admission.disk_images(&original.spec).await?;
        let upsert = self.registry.upsert(
            |records| {
                if let Some(existing) = records.get(&new_id) {
                    return Ok(UpsertAction::Unchanged(
                        check_is_replacement(id, existing)?.clone(),
                    ));
                }
                self.check_name_unused(new_id, &original.spec.name, records)?;
                let mut record = self.replacement_record(&original, new_id, caller, records);
                inputs.bind_image(&mut record);
                // Another instance may have been allocated the memory in the meantime. It is too late to
                // refuse, so the replacement waits.
                record.runtime.awaits_admission =
                    check_can_start(new_id, &record.spec, records, &inputs).is_err();
                Ok(UpsertAction::Insert(record))
            },
            |record| self.stage_files(new_id, inputs.new_disks(&record.spec)),
            |_| self.files.unstage(new_id),
        );
        let (record, _) = upsert.await?;
        tracing::info!(instance = %new_id, before = %id, name = record.spec.name, "reinstalled instance");
        self.reconciler.wake(new_id);
        Ok(record.to_api())
    }

    /// Checks that a replacement could start, deletes the instance, and returns its final record.
    async fn delete_for_reinstall(
        &self,
        mut latest: InstanceRecord,
        new_id: Uuid,
    ) -> Result<InstanceRecord, InstanceError> {
        let id = latest.id;
        let disk_images = self.admission.disk_images(&latest.spec).await?;
        if latest.spec.image().is_none() && disk_images.is_empty() {
            return Err(InstanceError::NoImage {
                name: latest.spec.name,
            });
        }
        let inputs = self.admission.inputs_for_record(&latest).await?;
        let files = self.files.clone();
        let written = spawn_blocking_thread(move || files.disk_usage(id)).await?;
        let request_deletion = self.update_intent(id, |current, records| {
            latest.clone_from(current);
            if current.intent.reinstalled_as == Some(new_id) {
                return Ok(None);
            }
            if current.intent.deleting || current.intent.superseded_by.is_some() {
                return Err(wrong_state(current, "reset"));
            }
            if current.is_in_handover() {
                return Err(InstanceError::Migrating);
            }
            check_can_start(id, &current.spec, records, &inputs)?;
            inputs.check_image_fits_disk(&current.spec)?;
            inputs.check_room_beside_old_disks(&current.spec, written, records)?;
            let mut record = marked_for_deletion(current);
            record.intent.reinstalled_as = Some(new_id);
            Ok(Some(record))
        });
        request_deletion.await?;
        let deleted = async {
            while let Some(current) = self.registry.get(id).await {
                latest = current;
                tokio::time::sleep(DELETE_POLL_INTERVAL).await;
            }
        };
        match tokio::time::timeout(DELETE_TIMEOUT, deleted).await {
            Ok(()) => Ok(latest),
            Err(_) => Err(wrong_state(&latest, "reset")),
        }
    }

    fn replacement_record(
        &self,
        original: &InstanceRecord,
        new_id: Uuid,
        caller: UnixUser,
        records: &InstanceRecords,
    ) -> InstanceRecord {
        let body = CreateInstance {
            generation: 1,
            spec: original.spec.clone(),
            start: true,
        };
        let mut record = self.new_record(new_id, &body, caller, records);
        // A LAN's DHCP server assigns addresses by MAC, so LAN interfaces keep theirs. Pool addresses do not
        // depend on the MAC, so that one stays with the original, whose guest is configured for it and may be
        // restored.
        let nics = record
            .macs
            .iter_mut()
            .zip(&original.macs)
            .zip(&original.spec.networks);
        for ((mac, original_mac), network) in nics {
            if network.lan.is_some() && !records.values().any(|other| other.macs.contains(original_mac)) {
                *mac = *original_mac;
            }
        }
        record.intent.reinstalled_from = Some(ReinstallOrigin {
            id: original.id,
            address: original.address(),
        });
        // A migrated instance keeps an address that another host assigned.
        record.intent.epoch = original.intent.epoch;
        record.intent.recovered = (original.intent.recovered).map(|recovered| FailoverRecord {
            is_reset: true,
            ..recovered
        });
        record.intent.replication =
            (original.intent.replication.as_ref()).map(|job| ReplicationJob::new(job.settings));
        (record.intent.pending_hardware).clone_from(&original.intent.pending_hardware);
        record.bind_cds(original.cd_bindings());
        record
            .intent
            .snapshot_job
            .clone_from(&original.intent.snapshot_job);
        record.intent.app = (original.intent.app.as_ref()).map(|app| app.for_reinstall(new_id));
        record
    }
}

/// Returns `existing` if it is the replacement of instance `id`, and fails otherwise.
fn check_is_replacement(id: Uuid, existing: &InstanceRecord) -> Result<&InstanceRecord, InstanceError> {
    if existing
        .intent
        .reinstalled_from
        .is_some_and(|origin| origin.id == id)
    {
        return Ok(existing);
    }
    Err(InstanceError::AlreadyExists {
        name: existing.spec.name.clone(),
        generation: existing.generation,
    })
}
