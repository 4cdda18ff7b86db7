//! Mechanics of promoting a replica for a migration, failover or restore: builds the instance record, runs
//! the admission checks, and adopts the replica's directory as the instance's.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{ApiError, Architecture, Consistency, Mib, ReplicaLocation, ReplicationConfig, RunState};
use uuid::Uuid;

use super::ceph_disks::offered_ceph_disks;
use super::replica_layout::ReplicaLayout;
use super::replica_metadata::{MEMORY_SIDECAR, ReplicaMetadata};
use super::replica_placement::shared_storages;
use super::replica_store::ReplicaStore;
use super::shared_storage::CurrentDisks;
use super::{ReplicationError, invalid_manifest, release_internal_snapshots, snapshot_memory};
use crate::compute::error::InstanceError;
use crate::compute::firewall_rules::check_enforceable;
use crate::compute::manager::InstanceManager;
use crate::compute::start_checks::{
    AdmissionInputs, check_can_start, check_disk_space, check_fits_host, release_conflicting_ports,
};
use crate::hypervisor::firmware_state;
use crate::hypervisor::instance_dir::{InstanceFiles, replica_memory_file_name};
use crate::state::db::{
    InstanceIntent, InstanceRecord, InstanceStatus, MigrationState, ReplicationJob, RuntimeState,
    SnapshotRecord,
};
use crate::state::manifest::InstanceManifest;
use crate::state::registry::{InstanceRecords, UpsertAction};
use crate::storage::disks::Disk;
use crate::sys::architecture::host_architecture;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists};

/// The disk space that admission requires for a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DiskAdmission {
    /// Room for the disks to grow to their full size, as for a new instance. Another host can still be chosen.
    FullSize,
    /// None. Recovering the data matters more than room to grow: a full file system only pauses the guest.
    AlreadyHere,
}

impl DiskAdmission {
    /// Only a migration can do without the replica, because the source still has the instance.
    fn for_adoption(metadata: &ReplicaMetadata, record: &InstanceRecord) -> Self {
        let is_failover = record.intent.recovered.is_some();
        let is_orphan = record.intent.superseded_by.is_some();
        if metadata.is_backup || is_failover || is_orphan {
            Self::AlreadyHere
        } else {
            Self::FullSize
        }
    }

    /// A replica that was admitted stays current for as long as its changes fit, which the store checks.
    fn for_offer(offered: &ReplicaMetadata, stored: Option<&ReplicaMetadata>) -> Self {
        let stored = stored.filter(|stored| stored.keeps_storages_in(offered));
        let Some((offered, stored)) = offered.manifest().zip(stored.and_then(ReplicaMetadata::manifest))
        else {
            return Self::FullSize;
        };

        let size = |manifest: &InstanceManifest| -> Mib {
            manifest.spec.disks.iter().map(|disk| disk.size_mib).sum()
        };
        let is_migration = offered.migration().is_some_and(MigrationState::is_active);
        if is_migration || size(&offered) > size(&stored) {
            Self::FullSize
        } else {
            Self::AlreadyHere
        }
    }
}

/// Registers `record` and adopts the replica's directory as its instance directory. Disks come from the
/// replica, except for the `current` ones on shared storage.
///
/// The caller must hold the replica's lock.
pub async fn adopt_replica(
    instances: &Arc<InstanceManager>,
    replicas: &ReplicaStore,
    (metadata, current): (&ReplicaMetadata, CurrentDisks),
    mut record: InstanceRecord,
    start: bool,
) -> Result<InstanceRecord, ReplicationError> {
    let id = record.id;
    if let Some(launch) = &mut record.launch {
        // An empty boot ID forces the ownership check before the first start.
        launch.boot_id = if record.runtime.is_ownership_confirmed {
            replicas.boot_id.clone()
        } else {
            String::new()
        };
    }

    snapshot_memory::judge_on(&mut record, &instances.admission.facts.current());

    let space = DiskAdmission::for_adoption(metadata, &record);
    let inputs = admission_inputs(instances, replicas, metadata, &record, space).await?;

    let admit = |records: &InstanceRecords| {
        if let Some(metadata) = records.get(&id) {
            return Err(crate::compute::manager::wrong_state(metadata, "take over"));
        }
        instances.check_name_unused(id, &record.spec.name, records)?;
        let mut record = record.clone();
        release_conflicting_ports(&mut record, records);
        if start {
            check_can_start(id, &record.spec, records, &inputs)?;
        } else {
            check_disk_space(id, &record.spec, records, &inputs)?;
        }
        Ok(record)
    };

    // Copying a top layer can take long, so it is not done under the registry's lock, nor for a certain refusal.
    let (dir, files) = (replicas.dir(id), instances.files.clone());
    if let Err(error) = instances.registry.read(admit).await {
        return Err(instances.admission.with_image_details(error).await.into());
    }
    let prepare = {
        let (files, metadata, record) = (files.clone(), metadata.clone(), record.clone());
        move || prepare_instance_dir(&files, &metadata, &current, &record)
    };
    spawn_blocking_thread(prepare).await??;

    // The directory moves with one rename, before the record is written. After a crash, it is either still a
    // replica, or an instance directory whose manifest the next agent finds.
    let adopt_files = |record: &InstanceRecord| {
        let (dir, files, manifest) = (dir.clone(), files.clone(), InstanceManifest::from_record(record));
        async move {
            let adopted = spawn_blocking_thread(move || {
                manifest.write(&dir)?;
                files.adopt(&dir, id)
            });
            Ok::<_, InstanceError>(adopted.await??)
        }
    };

    let added = instances.registry.upsert(
        |records| {
            // Admission and insertion share the registry's lock, so nothing else can take the name or the
            // memory in between.
            let mut record = admit(records)?;

            for mac in &mut record.macs {
                if records.values().any(|other| other.macs.contains(mac)) {
                    *mac = instances.new_mac(records);
                }
            }
            while record.macs.len() < record.spec.networks.len() {
                record.macs.push(instances.new_mac(records));
            }
            record.forget_replaced_macs();
            Ok(UpsertAction::Insert(record))
        },
        adopt_files,
        |_| {
            if let Err(error) = files.undo_adopt(id, &dir) {
                tracing::warn!(instance = %id, %error, "cannot return the instance directory to the replica store");
            }
        },
    );

    match Box::pin(added).await {
        Ok((record, _)) => {
            // An incoming instance may yet become a replica again.
            if metadata.mirror.is_some() && !record.is_incoming() {
                remove_mirror_names(&instances.files, &record).await;
            }
            Ok(record)
        }
        Err(error) => Err(instances.admission.with_image_details(error).await.into()),
    }
}

/// Removes a mirror's names for the top layers of an instance that this host has taken over. They would keep the
/// layers from being merged.
pub async fn remove_mirror_names(files: &InstanceFiles, record: &InstanceRecord) {
    let (files, id, specs) = (files.clone(), record.id, record.spec.disks.clone());
    let remove = move || {
        let mut disks =
            (specs.iter().enumerate()).filter_map(|(index, spec)| files.disk(id, index, spec).ok());
        disks.try_for_each(|disk| disk.remove_mirror())
    };
    if let Ok(Err(error)) = spawn_blocking_thread(remove).await {
        tracing::warn!(instance = %id, %error, "cannot remove a mirror's files");
    }
}

/// Preserves replication across a migration from `source`. If this host stored the replica, the two hosts
/// swap roles.
pub fn inherit_replication(
    record: &mut InstanceRecord,
    metadata: &ReplicaMetadata,
    this_host: Uuid,
    source: Uuid,
) {
    let Some(job) = &mut record.intent.replication else {
        return;
    };
    (job.is_due, job.problem) = (true, None);
    if job.settings.machine == this_host {
        (job.settings.machine, job.taken_at) = (source, None);
        job.storages.clear();
    }
    if let Some(previous) = job
        .previous
        .as_mut()
        .filter(|previous| previous.machine == this_host)
    {
        *previous = ReplicaLocation {
            machine: source,
            taken_at: metadata.offer.taken_at,
        };
    }
    // Preserve the layers that the source also has. If compacted into newer ones, they would have to be sent
    // back.
    let mut base = SnapshotRecord::for_checkpoint(Uuid::now_v7(), metadata.offer.taken_at);
    base.info.consistency = Some(Consistency::AtRest);
    (base.layers, base.is_replicated) = (metadata.offer.sealed.clone(), true);
    record.snapshots.push(base);
}

/// Restarts replication after a failover or restore. A target in `unusable` is replaced by `replacement`;
/// without a replacement, replication is disabled.
pub fn restart_replication(record: &mut InstanceRecord, unusable: &[Uuid], replacement: Option<Uuid>) {
    record.intent.replication = record.intent.replication.take().and_then(
        |ReplicationJob {
             settings,
             mut storages,
             ..
         }| {
            let replica_host = Some(settings.machine)
                .filter(|host| !unusable.contains(host))
                .or(replacement)?;
            if replica_host != settings.machine {
                storages.clear();
            }

            let settings = ReplicationConfig {
                machine: replica_host,
                ..settings
            };
            Some(ReplicationJob {
                storages,
                ..ReplicationJob::new(settings)
            })
        },
    );
}

/// Checks that this host could ever run an instance, before anything of it is stored here.
pub fn check_kind_of_host(
    instances: &InstanceManager,
    manifest: &crate::state::manifest::InstanceManifest,
) -> Result<(), ReplicationError> {
    if instances.admission.facts.current().witness {
        let error = api::ApiError::new(
            api::ErrorCode::WrongState,
            "the host is a witness, which runs no instances; choose another",
        );
        return Err(ReplicationError::Refused(error.with("why", "witness")));
    }
    Ok(check_architecture(
        &manifest.spec.name,
        manifest.architecture,
        host_architecture(),
    )?)
}

/// Gathers admission inputs, counting the space that the replica already occupies as free.
async fn admission_inputs(
    instances: &InstanceManager,
    replicas: &ReplicaStore,
    metadata: &ReplicaMetadata,
    record: &InstanceRecord,
    space: DiskAdmission,
) -> Result<AdmissionInputs, ReplicationError> {
    check_kind_of_host(instances, &metadata.manifest().ok_or_else(invalid_manifest)?)?;
    let mut inputs = instances.admission.inputs_for_record(record).await?;
    if space == DiskAdmission::AlreadyHere {
        inputs.count_disks_as_written();
    }

    let (store, id) = (replicas.clone(), record.id);
    let mut on_pools = BTreeMap::new();
    for (storage, size) in spawn_blocking_thread(move || store.occupied(id)).await? {
        match storage {
            Some(storage) => _ = on_pools.insert(storage, size),
            None => inputs.count_replica_as_free(size),
        }
    }

    // Hard links on shared storage take no additional space. An unavailable one is refused later, with its cause.
    let shared = shared_storages(&instances.files, &metadata.offer).unwrap_or_default();
    for storage in shared.into_values() {
        let size = record.spec.disk_mib_on(Some(&storage));
        on_pools.insert(storage, size);
    }
    inputs.count_pool_usage_as_free(&on_pools);
    Ok(inputs)
}

/// Builds the instance record for a promoted replica, or returns `None` if the manifest is invalid.
pub fn record_from_replica(metadata: &ReplicaMetadata, start: bool) -> Option<InstanceRecord> {
    let mut record = metadata.manifest()?.into_record()?;
    // The disks are in the replica's storage pools, regardless of where the owner had them.
    for (index, disk) in record.spec.disks.iter_mut().enumerate() {
        disk.storage = metadata.storages.get(index).cloned().flatten();
    }

    // Only settings and history carry over. Requests that were under way belonged to the former owner.
    let mut intent = InstanceIntent {
        run: record.intent.run,
        epoch: record.intent.epoch,
        lineage: std::mem::take(&mut record.intent.lineage),
        replication: record.intent.replication.take(),
        declines_replication: record.intent.declines_replication,
        snapshot_job: record.intent.snapshot_job.take(),
        app: record.intent.app.take(),
        pending_hardware: record.intent.pending_hardware.take(),
        // Only a restore, which a user has asked for, makes an ordinary instance of an orphan.
        orphan_of: record.intent.orphan_of.take().filter(|_| !metadata.is_backup),
        restored: record.intent.restored.take().filter(|_| metadata.is_backup),
        restore: record.intent.restore.filter(|_| metadata.is_backup),
        rehearsal: record.intent.rehearsal.take(),
        ..InstanceIntent::stopped()
    };
    if let Some(app) = intent.app.as_mut().filter(|_| metadata.is_backup) {
        app.forget_updates();
    }
    if start {
        intent.power_on();
        intent.defers_hardware = intent.pending_hardware.is_some();
    }

    record.intent = intent;

    // The former owner's checkpoints served its transfers, and would only keep layers from being merged.
    release_internal_snapshots(&mut record, |_| false);
    if let Some(launch) = &mut record.launch {
        launch.ended = true;
        launch.power_cut_after_ms = None;
    }
    record.status = InstanceStatus {
        state: if start {
            RunState::Starting
        } else {
            RunState::Stopped
        },
        failure: None,
    };
    record.runtime = RuntimeState::default();
    Some(record)
}

/// Converts a replica's directory into an instance directory, except for its manifest.
fn prepare_instance_dir(
    files: &InstanceFiles,
    metadata: &ReplicaMetadata,
    current: &CurrentDisks,
    record: &InstanceRecord,
) -> Result<(), FileError> {
    // An interrupted commit or an earlier attempt may have left other top layers, so each attempt starts from
    // the checkpoint.
    ReplicaLayout::create(files, record.id, &metadata.storages)?.reset_top_layers(metadata)?;

    let storages: Vec<_> = record
        .spec
        .disks
        .iter()
        .map(|disk| disk.storage.clone())
        .collect();
    let layout = ReplicaLayout::create(files, record.id, &storages)?;
    let dir = &layout.dir;

    for disk in offered_ceph_disks(&metadata.offer) {
        disk.link(files, record.id)?;
    }
    for (index, disk) in record.spec.disks.iter().enumerate() {
        let local_disk = layout.disk(index);
        if current.uses_mirror && index < metadata.offer.sealed.len() {
            local_disk.switch_to_mirror()?;
        } else if let Some(owner_dir) = current.dirs.get(&index) {
            // The top layer is copied, so that the former owner's guest could never write to the same file.
            let owner_disk = Disk::in_dir(owner_dir, index);
            local_disk.copy_from(&owner_disk)?;
            let snapshots = record
                .snapshots
                .iter()
                .filter_map(|snapshot| snapshot.layers.get(index));
            for layer in snapshots.filter(|layer| local_disk.chain_of_layer(layer).is_err()) {
                for file in owner_disk.chain_of_layer(layer)? {
                    crate::storage::disks::try_hard_link(
                        &file.path,
                        &layout.disk_dir(index).join(file.name()),
                    );
                }
            }
        }
        // The reconciler creates a disk that was added after the last replication.
        if local_disk.exists() && disk.size_mib > Mib::ZERO {
            local_disk.grow(disk.size_mib.bytes())?;
        }
    }

    if let Some(memory) = record.intent.resume_from {
        snapshot_memory::install(dir, memory)?;
    } else if let Some(memory) = metadata.memory_snapshot() {
        // The guest boots from its disks, so the memory snapshot is not needed.
        remove_file_if_exists(&dir.join(replica_memory_file_name(memory)))?;
    }

    for (name, file) in metadata
        .offer
        .beside
        .iter()
        .filter(|(name, _)| *name != MEMORY_SIDECAR)
    {
        if let Some(snapshot) = snapshot_memory::snapshot_of_sidecar(name) {
            snapshot_memory::install(dir, snapshot)?;
            continue;
        }

        let from = dir.join(file);
        if firmware_state::is_sidecar(name) {
            firmware_state::install_sidecar(dir, name, &from)?;
            continue;
        }
        let to = dir.join(name);
        std::fs::copy(&from, &to).map_err(file_error("copy", &from))?;
        // Sync, because the source is about to delete its copy.
        let synced = std::fs::File::open(&to).and_then(|file| file.sync_all());
        synced.map_err(file_error("write", &to))?;
    }

    let snapshots: Vec<Uuid> = record.snapshots.iter().map(|snapshot| snapshot.info.id).collect();
    if let Some(owner_dir) = current.dirs.get(&0) {
        // The system disk is newer than the replica, and may depend on newer keys.
        firmware_state::install_published(dir, owner_dir, &snapshots)?;
    }

    // An aborted migration may have left the state of snapshots that were deleted since.
    firmware_state::remove_snapshots(dir, |snapshot| !snapshots.contains(&snapshot))
}

/// Makes an unpacked backup inherit the ownership epoch, the replication settings and the firewall rules of the
/// instance that it replaces.
///
/// That instance's disks are preserved as a stopped instance, so its replicas may be overwritten.
pub fn inherit_from_replaced(
    mut metadata: ReplicaMetadata,
    replaced: &InstanceRecord,
) -> Result<ReplicaMetadata, ReplicationError> {
    let mut record = metadata
        .manifest()
        .and_then(InstanceManifest::into_record)
        .ok_or_else(invalid_manifest)?;
    record.intent.epoch = record.intent.epoch.max(replaced.intent.epoch);
    if replaced.intent.superseded_by.is_none() {
        record.intent.replication.clone_from(&replaced.intent.replication);
        // A backup from before the rules were tightened must not reopen the instance.
        if replaced.spec.firewall().is_active() {
            record.spec.firewall.clone_from(&replaced.spec.firewall);
        }
    }

    let ancestors = &mut record.intent.lineage.ancestors;
    let inherited = replaced.intent.lineage.ancestors.iter().copied();
    let inherited = inherited.chain([replaced.complete_term(metadata.offer.taken_at)]);
    let new: Vec<_> = inherited
        .filter(|ancestor| !ancestors.contains(ancestor))
        .collect();
    ancestors.extend(new);

    metadata.offer.instance =
        serde_json::to_value(InstanceManifest::from_record(&record)).map_err(|_| invalid_manifest())?;
    Ok(metadata)
}

/// Fails if the programs on an instance's disks cannot run on a host.
pub(super) fn check_architecture(
    name: &str,
    instance: Architecture,
    host: Architecture,
) -> Result<(), InstanceError> {
    if instance == host {
        return Ok(());
    }
    let feature = planner::inventory::HostFeature::Architecture { name: instance };
    Err(InstanceError::Refused {
        name: name.to_owned(),
        refusals: vec![planner::Refusal::FeatureMissing { feature }],
    })
}

/// Checks that a replica can replace the local instance, whose disks remain on this host as a stopped
/// instance.
pub async fn check_can_replace(
    instances: &InstanceManager,
    replicas: &ReplicaStore,
    id: Uuid,
    metadata: &ReplicaMetadata,
) -> Result<(), ReplicationError> {
    let record = record_from_replica(metadata, true).ok_or_else(invalid_manifest)?;
    let inputs = admission_inputs(instances, replicas, metadata, &record, DiskAdmission::AlreadyHere).await?;
    let admitted = instances.registry.read(|records| {
        let mut after = records.clone();
        if let Some(mut orphan) = after.remove(&id) {
            orphan.id = Uuid::nil();
            orphan.spec.ports.clear();
            orphan.spec.udp_ports = None;
            (orphan.intent, orphan.launch, orphan.runtime) =
                (InstanceIntent::stopped(), None, RuntimeState::default());
            after.insert(orphan.id, orphan);
        }
        check_can_start(id, &record.spec, &after, &inputs)
    });
    Ok(admitted.await?)
}

/// Returns why HA could not start a replica now, or `None` if it could or the instance is not HA-protected.
pub async fn find_ha_obstacle(
    instances: &InstanceManager,
    replicas: &ReplicaStore,
    metadata: &ReplicaMetadata,
) -> Option<ReplicationError> {
    let record = record_from_replica(metadata, true)?;
    record
        .intent
        .replication
        .as_ref()
        .filter(|job| job.settings.failover)?;
    check_can_adopt(instances, replicas, metadata, record).await.err()
}

/// Checks that a failover to `record`, which was built from the replica, would be admitted now.
pub async fn check_can_adopt(
    instances: &InstanceManager,
    replicas: &ReplicaStore,
    metadata: &ReplicaMetadata,
    mut record: InstanceRecord,
) -> Result<(), ReplicationError> {
    let inputs = admission_inputs(instances, replicas, metadata, &record, DiskAdmission::AlreadyHere).await?;
    record.intent.may_reassign_ports = true;
    let admitted = instances.registry.read(|records| {
        instances.check_name_unused(record.id, &record.spec.name, records)?;
        release_conflicting_ports(&mut record, records);
        if record.intent.wanted_running {
            check_can_start(record.id, &record.spec, records, &inputs)
        } else {
            check_disk_space(record.id, &record.spec, records, &inputs)
        }
    });
    Ok(admitted.await?)
}

/// Checks that this host could run the instance of an offered replica, so that the offer fails before any
/// data is sent.
pub async fn check_can_run(
    instances: &InstanceManager,
    replicas: &ReplicaStore,
    id: Uuid,
    metadata: &ReplicaMetadata,
) -> Result<(), ReplicationError> {
    let will_start = metadata.offer.runs_there;
    let record = record_from_replica(metadata, will_start).ok_or_else(invalid_manifest)?;
    let space = DiskAdmission::for_offer(metadata, replicas.get(id).as_ref());
    let mut inputs = admission_inputs(instances, replicas, metadata, &record, space).await?;
    if let Some(image) = &metadata.offer.image {
        inputs.count_image_as_available(&image.name);
    }
    let check = instances
        .registry
        .read(|records| {
            if let Some(existing) = records.get(&id) {
                let name = existing.spec.name.clone();
                return Err(ReplicationError::InstanceIsLocal { name });
            }
            instances.check_name_unused(id, &record.spec.name, records)?;
            check_enforceable(&record.spec, None, instances.admission.facts.current().network)?;
            let check = if will_start {
                check_can_start
            } else {
                check_fits_host
            };
            Ok(check(id, &record.spec, records, &inputs)?)
        })
        .await;
    check.map_err(|error| match error {
        ReplicationError::Instance(error) => {
            let error = error.to_api();
            ReplicationError::Refused(ApiError {
                message: format!("the destination cannot run the instance: {}", error.message),
                ..error
            })
        }
        error => error,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::state::testing::record;

    #[test]
    fn orphan_stays_one_when_it_migrates_but_not_when_it_is_restored() {
        let mut orphan = record(512, 64);
        orphan.intent.orphan_of = Some("web".to_owned());
        let offer = json!({
            "from": Uuid::nil(), "taken_at": api::Timestamp::default(), "instance": InstanceManifest::from_record(&orphan),
            "sealed": [], "chains": [], "files": [], "beside": {}, "runs_there": false,
        });
        let mut metadata = ReplicaMetadata::new(serde_json::from_value(offer).unwrap(), Vec::new());
        let orphan_of =
            |metadata: &ReplicaMetadata| record_from_replica(metadata, false).unwrap().intent.orphan_of;

        assert_eq!(orphan_of(&metadata).as_deref(), Some("web"));

        metadata.is_backup = true;
        assert_eq!(orphan_of(&metadata), None);
    }
}
