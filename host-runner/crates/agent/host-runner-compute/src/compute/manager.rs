//! Instance manager: handles requests to create, update, start, stop, delete and restore instances.
//!
//! A request only changes the desired state, atomically, and then wakes the reconciler, which does the work.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::{
    ApiError, CloudInitSettings, ConsoleLogin, CreateInstance, DiskSpec, Instance, InstanceSpec, Mib,
    Restoration, RestorationSource, RunState, StopInstance, StopMode,
};
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::compute::container_volumes;
use crate::compute::disk_move_error::DiskMoveError;
use crate::compute::firewall_rules::{check_enforceable, drop_empty_members};
use crate::compute::hardware_rules::{
    check_disk_images_unchanged, check_macs_free, check_not_tied_to_host, check_pending_hardware,
    normalize_hardware, replace_spec,
};
use crate::compute::reconciler::{Reconciler, check_port_change};
use crate::compute::recycle_bin::RecycleBin;
use crate::compute::safety_snapshots;
use crate::compute::seal::check_stays_sealed;
use crate::compute::start_checks::{
    AdmissionController, AdmissionInputs, Measurement, check_can_start, check_fits_host,
    check_network_available, check_ports_free,
};
use crate::compute::throwaways::check_id_not_reserved;
use crate::hypervisor::firmware_state::FirmwareState;
use crate::hypervisor::guest_agent::{GuestAgent, GuestAgentError};
use crate::hypervisor::instance_dir::{CloneSource, InstanceFiles, NewDiskSource, NewDisks};
use crate::images::{BootFiles, BootMethod, ImageRef};
use crate::state::db::{
    InstanceIntent, InstanceRecord, InstanceStatus, RehearsalRecord, RuntimeState, SnapshotRecord, UnixUser,
};
use crate::state::mac_address::MacAddress;
use crate::state::mac_assignment::{generate_mac, requested_mac};
use crate::state::registry::{InstanceRecords, InstanceRegistry, UpsertAction};
use crate::state::tasks::TaskLog;
use crate::state::validation;
use crate::storage::volume::PinnedVolume;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock;
use crate::sys::fs::{FileError, StorageUnavailable, file_error};

use crate::hypervisor::cloud_init;

/// Time limit for staging a new instance's disks on a storage pool. Staging copies no data, but a drive can
/// take ten seconds to spin up.
const STAGING_TIMEOUT: Duration = Duration::from_secs(12);
pub use crate::compute::error::InstanceError;
pub use crate::compute::error::state_name;

/// Maximum number of write requests in progress, including those whose clients have disconnected. Further
/// requests wait.
pub const CONCURRENT_WRITES_MAX: usize = 64;

/// Outcome of a create request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreateOutcome {
    /// The instance is new.
    Created,
    /// The instance already existed. Its spec now matches the request.
    Existing,
}

/// Precondition of a create-or-update request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// Create or update.
    Unconditional,
    /// Create only (`If-None-Match: *`).
    MustNotExist,
    /// Update only (`If-Match: *`).
    MustExist,
}

/// Entry point for all operations on this host's instances.
#[derive(Debug)]
pub struct InstanceManager {
    pub registry: Arc<InstanceRegistry>,
    pub reconciler: Arc<Reconciler>,
    pub admission: Arc<AdmissionController>,
    pub files: InstanceFiles,
    pub recycle_bin: Arc<RecycleBin>,
    pub task_log: Arc<TaskLog>,
    /// One permit per write request in progress, up to [`CONCURRENT_WRITES_MAX`].
    pub write_permits: Arc<Semaphore>,
}

/// What a new instance starts from.
#[derive(Debug, Clone)]
pub(crate) enum InstanceSource {
    CurrentImage,
    /// The version of its image with this digest.
    ImageVersion(String),
    /// Another instance, the initial contents of the disks, and the clone's part in a rehearsal.
    Clone(CloneSource, Vec<NewDiskSource>, Option<Box<RehearsalRecord>>),
}

impl InstanceManager {
    /// Creates an instance for `caller`, or updates it to a newer spec. Idempotent.
    ///
    /// Not cancel-safe: run it in its own task, as the REST server does for every write.
    pub async fn create(
        &self,
        id: Uuid,
        body: CreateInstance,
        precondition: Precondition,
        caller: UnixUser,
    ) -> Result<(CreateOutcome, Instance), InstanceError> {
        self.create_with(id, body, precondition, caller, InstanceSource::CurrentImage)
            .await
    }

    /// Like [`create`](Self::create), from a version of the image that this host has.
    pub async fn create_from_version(
        &self,
        id: Uuid,
        body: CreateInstance,
        caller: UnixUser,
        digest: String,
    ) -> Result<(CreateOutcome, Instance), InstanceError> {
        let source = InstanceSource::ImageVersion(digest);
        self.create_with(id, body, Precondition::Unconditional, caller, source)
            .await
    }

    pub(crate) async fn create_with(
        &self,
        id: Uuid,
        body: CreateInstance,
        precondition: Precondition,
        caller: UnixUser,
        source: InstanceSource,
    ) -> Result<(CreateOutcome, Instance), InstanceError> {
        let needed = body.spec.disks.iter().map(|disk| disk.size_mib).sum();
        let attempt = |measurement| {
            Box::pin(self.try_create(
                id,
                body.clone(),
                precondition,
                caller.clone(),
                source.clone(),
                measurement,
            ))
        };

        // A concurrent create may take the space that was proved, although the unmeasured disks leave more.
        match attempt(Measurement::UntilFree(needed)).await {
            Err(error) if error.lacks_disk_space() => attempt(Measurement::Complete).await,
            result => result,
        }
    }

    async fn try_create(
        &self,
        id: Uuid,
        mut body: CreateInstance,
        precondition: Precondition,
        caller: UnixUser,
        source: InstanceSource,
        measurement: Measurement,
    ) -> Result<(CreateOutcome, Instance), InstanceError> {
        check_id(id)?;
        let (digest, disk_sources, rehearsal) = match source {
            InstanceSource::CurrentImage => (None, None, None),
            InstanceSource::ImageVersion(digest) => (Some(digest), None, None),
            InstanceSource::Clone(source, disks, rehearsal) => (None, Some((source, disks)), rehearsal),
        };
        let origin = self
            .find_origin(id, disk_sources.as_ref().map(|(source, _)| *source))
            .await;
        let inputs = self
            .validate(id, &mut body, origin.as_ref(), digest.as_deref(), measurement)
            .await?;
        let upserted = self
            .registry
            .upsert(
                |records| match records.get(&id) {
                    Some(current) if precondition == Precondition::MustNotExist => {
                        Err(InstanceError::AlreadyExists {
                            name: current.spec.name.clone(),
                            generation: current.generation,
                        })
                    }
                    None if precondition == Precondition::MustExist => {
                        Err(InstanceError::NothingToUpdate { id })
                    }
                    Some(current) => {
                        body.spec = inputs.with_storages(&body.spec, &current.spec.disks, records);
                        self.decide_update(current, &body, records, &inputs)
                    }
                    None => {
                        // A clone shares its layers with the original, so its spec has that one's storages.
                        if origin.is_none() {
                            body.spec = inputs.with_storages(&body.spec, &[], records);
                        }
                        let mut record = self.admit_new(id, &body, caller, records, &inputs)?;
                        match &origin {
                            Some(origin) => inherit_from_origin(&mut record, origin, rehearsal),
                            None => inputs.check_image_fits_disk(&body.spec)?,
                        }
                        Ok(UpsertAction::Insert(record))
                    }
                },
                // The reconciler renames the staged files into place once the instance is in the database.
                |record| {
                    let disks = match disk_sources {
                        Some((source, disk_sources)) => {
                            NewDisks::with_sources(&record.spec.disks, disk_sources).cloned_from(source)
                        }
                        None => inputs.new_disks(&record.spec),
                    };
                    self.stage_files(record.id, disks)
                },
                |record| self.files.unstage(record.id),
            )
            .await;
        let (record, is_new) = match upserted {
            Ok(upserted) => upserted,
            Err(error) => return Err(self.admission.with_image_details(error).await),
        };
        let outcome = if is_new {
            CreateOutcome::Created
        } else {
            CreateOutcome::Existing
        };
        if is_new {
            tracing::info!(instance = %id, name = record.spec.name, "created instance");
        }
        self.reconciler.wake(id);
        Ok((outcome, record.to_api()))
    }

    /// Normalizes and checks a request as far as that needs no lock, and returns what its admission depends on.
    pub(super) async fn validate(
        &self,
        id: Uuid,
        body: &mut CreateInstance,
        origin: Option<&InstanceRecord>,
        digest: Option<&str>,
        measurement: Measurement,
    ) -> Result<AdmissionInputs, InstanceError> {
        // A service member's settings were validated with its service, possibly by an earlier version.
        if let Some(settings) = &mut body.spec.first_boot
            && body.spec.placement.service.is_none()
        {
            let previous = origin.and_then(|origin| origin.spec.first_boot.as_ref());
            cloud_init::validate(settings, previous)?;
        }
        normalize_hardware(&mut body.spec);
        drop_empty_members(&mut body.spec);
        validation::check_create(body)?;

        self.check_new_cds(&body.spec, origin.map(|origin| &origin.spec))
            .await?;
        if let Some(current) = origin.filter(|origin| origin.id == id && origin.generation < body.generation)
        {
            container_volumes::check_change(&self.files, current, &body.spec).await?;
        }

        let image = match origin {
            Some(origin) if !body.spec.changes_container_image(&origin.spec) => {
                self.admission.image_of(origin).await
            }
            _ => ImageRef::new(&body.spec.image, digest),
        };
        let mut inputs = self
            .admission
            .gather_inputs(&body.spec, image, measurement)
            .await?;
        if origin.is_none() {
            self.admission.add_disk_images(&body.spec, &mut inputs).await?;
        }
        Ok(inputs)
    }

    /// Returns the instance that is being updated, or else the one that is being cloned.
    async fn find_origin(&self, id: Uuid, cloned: Option<CloneSource>) -> Option<InstanceRecord> {
        if let Some(current) = self.registry.get(id).await {
            return Some(current);
        }

        let source = cloned?;
        let mut origin = self.registry.get(source.instance).await?;
        origin.restore_container(source.snapshot);
        Some(origin)
    }

    /// Stages a new instance's files on a dedicated thread, with a timeout if a disk is on a storage pool.
    pub(crate) fn stage_files(
        &self,
        id: Uuid,
        disks: NewDisks,
    ) -> impl Future<Output = Result<(), InstanceError>> + Send + use<> {
        let files = self.files.clone();
        async move {
            let storage = disks.first_storage_pool().map(str::to_owned);
            let staged = spawn_blocking_thread(move || files.stage(id, &disks));
            let Some(storage) = storage else {
                return Ok(staged.await??);
            };
            // The registry lock is held here, so every other request waits. Files that the pool creates after
            // the timeout are cleaned up later.
            let staged = tokio::time::timeout(STAGING_TIMEOUT, staged).await;
            let timed_out = |_| {
                let path = Path::new(&storage);
                let unavailable = StorageUnavailable {
                    storage: storage.clone(),
                    problem: "it is not responding".to_owned(),
                };
                file_error("create a disk on", path)(std::io::Error::other(unavailable))
            };
            Ok(staged.map_err(timed_out)???)
        }
    }

    pub(super) fn admit_new(
        &self,
        id: Uuid,
        body: &CreateInstance,
        caller: UnixUser,
        records: &InstanceRecords,
        inputs: &AdmissionInputs,
    ) -> Result<InstanceRecord, InstanceError> {
        self.check_id_unused(id, body.generation, &body.spec)?;
        inputs.check_not_draining(&body.spec.name)?;
        check_enforceable(&body.spec, None, self.admission.facts.current().network)?;
        inputs.check_pools_available(&body.spec)?;
        self.check_name_unused(id, &body.spec.name, records)?;
        check_macs_free(id, &body.spec, records)?;
        if body.start {
            check_can_start(id, &body.spec, records, inputs)?;
        } else {
            check_fits_host(id, &body.spec, records, inputs)?;
        }
        let mut record = self.new_record(id, body, caller, records);
        inputs.bind_image(&mut record);
        Ok(record)
    }

    /// Checks that an id without a record is not reserved, and has neither a quarantined row, nor a stray directory, nor
    /// another group's entry in the recycle bin, which deleting the new instance would replace.
    pub(crate) fn check_id_unused(
        &self,
        id: Uuid,
        generation: u32,
        spec: &InstanceSpec,
    ) -> Result<(), InstanceError> {
        check_id_not_reserved(id, spec)?;
        if (self.recycle_bin.get(id))
            .is_some_and(|deleted| deleted.spec.placement.group != spec.placement.group)
        {
            return Err(InstanceError::IdInRecycleBin { id, generation });
        }
        if self
            .registry
            .quarantined_rows()
            .iter()
            .any(|row| row.uuid() == Some(id))
        {
            return Err(InstanceError::Quarantined { id, generation });
        }
        if let Some(path) = self.files.stray_dir(id) {
            return Err(InstanceError::StrayDirectory { path, generation });
        }
        Ok(())
    }

    /// Builds the initial record of a new instance.
    pub(crate) fn new_record(
        &self,
        id: Uuid,
        body: &CreateInstance,
        caller: UnixUser,
        records: &InstanceRecords,
    ) -> InstanceRecord {
        let mut intent = InstanceIntent::stopped();
        if body.start {
            intent.power_on();
        }
        InstanceRecord {
            id,
            generation: body.generation,
            spec: body.spec.clone(),
            intent,
            launch: None,
            status: InstanceStatus {
                state: RunState::Creating,
                failure: None,
            },
            created_at: clock::now(),
            created_by: Some(caller),
            macs: (0..body.spec.networks.len())
                .map(|index| {
                    requested_mac(body.spec.hardware(), index).unwrap_or_else(|| self.new_mac(records))
                })
                .collect(),
            hardware: BTreeMap::new(),
            snapshots: Vec::new(),
            runtime: RuntimeState::default(),
        }
    }

    /// Generates a MAC address that no instance on this host uses.
    pub fn new_mac(&self, records: &InstanceRecords) -> MacAddress {
        let is_used = |mac: &MacAddress| {
            let quarantined = self.registry.quarantined_rows().iter().flat_map(|row| &row.macs);
            let mut all = records
                .values()
                .flat_map(|record| &record.macs)
                .chain(quarantined);
            all.any(|other| other == mac)
        };
        generate_mac(is_used)
    }

    /// Decides how a create request applies to an existing instance. An older generation is stale, the same
    /// generation must have the same spec, and a newer one is applied.
    pub(super) fn decide_update(
        &self,
        current: &InstanceRecord,
        body: &CreateInstance,
        records: &InstanceRecords,
        inputs: &AdmissionInputs,
    ) -> Result<UpsertAction, InstanceError> {
        let generation = body.generation;
        if current.intent.deleting {
            return Err(wrong_state(current, "change"));
        }
        if generation < current.generation {
            return Err(InstanceError::StaleGeneration {
                current: current.generation,
                given: generation,
            });
        }
        if generation == current.generation {
            return if body.spec == current.spec {
                Ok(UpsertAction::Unchanged(current.clone()))
            } else {
                Err(InstanceError::ConflictingSpec { generation })
            };
        }
        if body.spec != current.spec {
            if current.is_in_cutover() {
                return Err(InstanceError::Migrating);
            }
            for (field, is_unchanged) in [
                (
                    "image",
                    body.spec.image == current.spec.image || body.spec.changes_container_image(&current.spec),
                ),
                // A service finds its stateful members by name, and would replace a renamed one.
                (
                    "name",
                    !current.spec.placement.keeps_data || body.spec.name == current.spec.name,
                ),
                (
                    "first_boot",
                    first_boot_only_settings(&body.spec) == first_boot_only_settings(&current.spec),
                ),
            ] {
                if !is_unchanged {
                    return Err(InstanceError::ImmutableField { field, generation });
                }
            }
            check_disk_images_unchanged(current, &body.spec)?;
            check_enforceable(&body.spec, Some(current), self.admission.facts.current().network)?;
            check_macs_free(current.id, &body.spec, records)?;
            if current.intent.replication.is_some() || current.active_migration().is_some() {
                check_not_tied_to_host(&body.spec)?;
            }
            if !preserves_disks(&current.spec, &body.spec) {
                return Err(InstanceError::DiskShrink { generation });
            }
            if body.spec.disks != current.spec.disks {
                check_disks_not_reserved(current)?;
                inputs.check_pools_available(&body.spec)?;
            }
            let can_apply_online = current.spec.can_change_online(&body.spec);
            if !can_apply_online && current.memory_allocated() > Mib::ZERO {
                return Err(wrong_state(current, "change"));
            }
            let changes_ports =
                body.spec.ports != current.spec.ports || body.spec.udp_ports != current.spec.udp_ports;
            if changes_ports && current.memory_allocated() > Mib::ZERO {
                check_ports_free(current.id, &body.spec, records)?;
                check_port_change(current, &body.spec, records)?;
            }
            if !can_apply_online || body.spec.disks != current.spec.disks {
                self.check_name_unused(current.id, &body.spec.name, records)?;
                check_fits_host(current.id, &body.spec, records, inputs)?;
            }
        }
        let mut record = current.clone();
        record.generation = generation;
        let layer = safety_snapshots::prepare_container_change(&mut record, &body.spec, clock::now())?;
        if record.snapshots != current.snapshots {
            check_disks_not_reserved(current)?;
        }
        replace_spec(&mut record, body.spec.clone(), || self.new_mac(records));
        record.set_container_layer(layer);
        if record.spec.hardware_config() != current.spec.hardware_config() {
            // The newer request wins.
            record.intent.pending_hardware = None;
        }
        check_pending_hardware(&record)?;
        if body.spec.changes_container_image(&current.spec) {
            if current.active_migration().is_some() {
                return Err(InstanceError::Migrating);
            }
            // The reconciler pulls the new image if necessary, and binds it.
            record.unbind_container_image();
        }
        if record.spec.disks != current.spec.disks && record.intent.disks_before.is_none() {
            record.intent.disks_before = Some(current.spec.disks.clone());
        }
        if body.start && !record.intent.wanted_running {
            if current.active_migration().is_some() {
                return Err(InstanceError::Migrating);
            }
            admit_start(&mut record, records, inputs)?;
        }
        check_stays_sealed(&record)?;
        Ok(UpsertAction::Update(record))
    }

    pub fn check_name_unused(
        &self,
        id: Uuid,
        name: &str,
        records: &InstanceRecords,
    ) -> Result<(), InstanceError> {
        let others = records.values().filter(|other| other.id != id);
        let mut taken = others
            .map(|other| &other.spec.name)
            .chain(self.registry.quarantined_rows().iter().map(|row| &row.name));
        if taken.any(|taken| taken == name) {
            return Err(InstanceError::NameTaken {
                name: name.to_owned(),
            });
        }
        Ok(())
    }

    /// Requests a power-on. Succeeds if the instance is already meant to be running, and then withdraws a restart
    /// whose guest has missed its deadline.
    pub async fn start(&self, id: Uuid) -> Result<Instance, InstanceError> {
        let current = self
            .registry
            .get(id)
            .await
            .ok_or(InstanceError::NotFound { id })?;
        let inputs = self.admission.inputs_for_start(&current).await?;
        self.update_intent(id, |current, records| {
            if current.intent.deleting {
                return Err(wrong_state(current, "start"));
            }
            if current.intent.wanted_running {
                return Ok(without_overdue_restart(current));
            }
            if current.active_migration().is_some() {
                return Err(InstanceError::Migrating);
            }
            let mut record = current.clone();
            admit_start(&mut record, records, &inputs)?;
            Ok(Some(record))
        })
        .await
    }

    /// Requests a stop. Succeeds if the instance is already stopped. A second request can escalate a graceful
    /// stop to a forced one.
    pub async fn stop(&self, id: Uuid, options: StopInstance) -> Result<Instance, InstanceError> {
        validation::check_stop(options)?;
        self.update_intent(id, |current, _| {
            if current.intent.deleting {
                return Err(wrong_state(current, "stop"));
            }
            if current.is_in_handover() {
                return Err(InstanceError::Migrating);
            }
            check_can_shut_down(current, options, "stop")?;
            let mut record = current.clone();
            record.intent.wanted_running = false;
            record.intent.stop = options;
            record.clear_overdue_shutdown();
            if let Some(migration) = &mut record.intent.migration {
                // Do not start it on the migration's destination either.
                migration.start = false;
            }
            if record.may_be_running() {
                record.status.state = RunState::Stopping;
            } else if record.status.failure.is_none() && current.intent.wanted_running {
                record.status.state = RunState::Stopped;
            }
            Ok((record != *current).then_some(record))
        })
        .await
    }

    /// Requests a stop followed by a power-on.
    pub async fn restart(&self, id: Uuid, options: StopInstance) -> Result<Instance, InstanceError> {
        validation::check_stop(options)?;
        let mut pending = None;
        if let Some(record) = self.registry.get(id).await
            && let Some(spec) = record.pending_spec()
        {
            let image = self.admission.image_of(&record).await;
            pending = Some((self.admission.inputs_with_image(&spec, image).await?, spec));
        }
        self.update_intent(id, |current, records| {
            let is_running = current.intent.wanted_running && current.may_be_running();
            if current.intent.deleting || !is_running {
                return Err(wrong_state(current, "restart"));
            }
            if current.is_in_cutover() {
                return Err(InstanceError::Migrating);
            }
            check_can_shut_down(current, options, "restart")?;
            // Do not shut down a guest that could not start again.
            match &pending {
                Some((inputs, spec)) => check_can_start(id, spec, records, inputs)?,
                None => check_network_available(&current.spec, &self.admission.facts.current())?,
            }
            let mut record = current.clone();
            record.intent.power_on();
            record.intent.stop = options;
            record.clear_overdue_shutdown();
            record.status.state = RunState::Stopping;
            Ok(Some(record))
        })
        .await
    }

    /// Requests deletion. A running guest is killed first.
    pub async fn delete(&self, id: Uuid) -> Result<Instance, InstanceError> {
        self.update_intent(id, |current, _| {
            if current.is_in_handover() && !current.intent.deleting {
                return Err(InstanceError::Migrating);
            }
            let record = marked_for_deletion(current);
            Ok((record != *current).then_some(record))
        })
        .await
    }

    /// Restores an instance from the recycle bin, stopped, with its disks and MAC addresses. If `name` is
    /// given, the instance is renamed.
    ///
    /// There is no admission: the data is on this host already, and a start has its own checks.
    ///
    /// Not cancel-safe; see [`create`](Self::create).
    pub async fn restore(&self, id: Uuid, name: Option<String>) -> Result<Instance, InstanceError> {
        let _lease = self.recycle_bin.lease(id)?;
        let manifest = self
            .recycle_bin
            .get(id)
            .ok_or(InstanceError::NotInRecycleBin { id })?;
        let mut spec = manifest.spec.clone();
        // Its service has since been deleted or scaled in, or has replaced this member.
        spec.placement.leave_service();
        if let Some(name) = name {
            spec.name = name;
        }
        let body = CreateInstance {
            generation: manifest.generation,
            spec,
            start: false,
        };
        validation::check_stored(&body)?;

        // A storage may have been removed since, and adding it again brings the disks back.
        for storage in body.spec.disks.iter().filter_map(|disk| disk.storage.as_deref()) {
            self.files.storages().ensure_available(storage)?;
        }

        let now = crate::sys::clock::now();
        let restoration = Restoration {
            at: now,
            source: RestorationSource::RecycleBin,
            name: None,
            data_at: manifest.deleted_at.unwrap_or(now),
        };

        let run_blocking = |work: fn(&RecycleBin, Uuid) -> Result<(), FileError>| {
            let recycle_bin = Arc::clone(&self.recycle_bin);
            async move {
                Ok::<_, InstanceError>(tokio::task::spawn_blocking(move || work(&recycle_bin, id)).await??)
            }
        };
        let (record, _) = self
            .registry
            .upsert(
                |records| {
                    if let Some(current) = records.get(&id) {
                        return Err(wrong_state(current, "restore"));
                    }
                    self.check_name_unused(id, &body.spec.name, records)?;
                    let is_used = |mac: &MacAddress| records.values().any(|other| other.macs.contains(mac));
                    let macs = manifest
                        .macs
                        .iter()
                        .map(|mac| if is_used(mac) { self.new_mac(records) } else { *mac });
                    let mut record = InstanceRecord {
                        id,
                        generation: body.generation,
                        spec: body.spec.clone(),
                        intent: InstanceIntent {
                            run: manifest.run(),
                            epoch: manifest.epoch(),
                            lineage: manifest.lineage(),
                            replication: manifest.replication_job(),
                            snapshot_job: manifest.snapshot_job(),
                            app: manifest.app(),
                            restored: Some(Box::new(restoration)),
                            restore: manifest.restore(),
                            ..InstanceIntent::stopped()
                        },
                        launch: manifest.last_launch(),
                        status: InstanceStatus {
                            state: RunState::Stopped,
                            failure: None,
                        },
                        created_at: manifest.created_at,
                        created_by: manifest.created_by.clone(),
                        macs: macs.collect(),
                        hardware: manifest.hardware.clone(),
                        snapshots: discard_internal_snapshots(&manifest.snapshots),
                        runtime: RuntimeState::default(),
                    };
                    record.forget_replaced_macs();
                    Ok(UpsertAction::Insert(record))
                },
                |_| run_blocking(RecycleBin::restore),
                |_| self.recycle_bin.undo_restore(id),
            )
            .await?;
        tracing::info!(instance = %id, name = record.spec.name, "restored instance from the recycle bin");
        self.reconciler.wake(id);
        Ok(record.to_api())
    }

    /// Changes an instance's desired state and wakes the reconciler. `decide` returns the new record, or
    /// `None` for no change.
    pub async fn update_intent(
        &self,
        id: Uuid,
        decide: impl FnOnce(&InstanceRecord, &InstanceRecords) -> Result<Option<InstanceRecord>, InstanceError>,
    ) -> Result<Instance, InstanceError> {
        let record = self
            .registry
            .transact(id, |records| {
                let current = records.get(&id).filter(|current| !current.is_incoming());
                let changed = decide(current.ok_or(InstanceError::NotFound { id })?, records)?;
                changed.iter().try_for_each(check_stays_sealed)?;
                Ok::<_, InstanceError>(changed)
            })
            .await;
        let record = match record {
            Ok(record) => record.ok_or(InstanceError::NotFound { id })?,
            Err(error) => return Err(self.admission.with_image_details(error).await),
        };
        self.reconciler.wake(id);
        Ok(record.to_api())
    }

    /// Returns the credentials for an instance's console, or `None` if its image has its own users or it has
    /// never been started.
    pub async fn console_login(&self, id: Uuid) -> Result<Option<ConsoleLogin>, InstanceError> {
        let record = self
            .registry
            .get(id)
            .await
            .ok_or(InstanceError::NotFound { id })?;
        let user = match (&record.spec.first_boot, &record.spec.hardware().windows_setup) {
            (Some(first_boot), _) => first_boot.user.clone(),
            (None, Some(setup)) => setup.user.clone(),
            (None, None) => return Ok(None),
        };
        let password = cloud_init::console_password(&self.files.state_dir(id))?;
        Ok(password.map(|password| ConsoleLogin { user, password }))
    }

    /// Returns a stable view of an instance's first disk for creating an image, and the image that the
    /// instance is based on. Without a `snapshot`, the instance must be stopped.
    pub async fn disk_for_image(
        &self,
        id: Uuid,
        snapshot: Option<Uuid>,
    ) -> Result<(PinnedVolume, ImageRef), InstanceError> {
        let record = self.registry.get(id).await;
        let record = record.ok_or(InstanceError::NotFound { id })?;
        if let Some(snapshot) = snapshot {
            let layer = snapshot_layers(&record, snapshot)?.first().cloned();
            let layer = layer.ok_or(InstanceError::SnapshotNotFound { id: snapshot })?;
            return self.pin_first_disk(record, Some(layer)).await;
        }
        let state = record.status.state;
        if record.intent.wanted_running
            || record.may_be_running()
            || record.intent.rollback_to.is_some()
            || !matches!(state, RunState::Stopped | RunState::Failed)
        {
            return Err(InstanceError::WrongState {
                state,
                action: "make an image of the disk of",
            });
        }
        if record.spec.disks.is_empty() {
            return Err(InstanceError::NoDisk {
                name: record.spec.name,
            });
        }
        self.pin_first_disk(record, None).await
    }

    /// Returns what an image of an instance's disk needs to boot like the instance, whose own image is `base`.
    pub async fn boot_files_for_image(
        &self,
        id: Uuid,
        snapshot: Option<Uuid>,
        base: ImageRef,
    ) -> Result<BootFiles, InstanceError> {
        let record = self.registry.get(id).await;
        let firmware = record
            .ok_or(InstanceError::NotFound { id })?
            .spec
            .hardware()
            .firmware;
        let mut boot = self
            .admission
            .images
            .describe(base)
            .await?
            .with_firmware(firmware);

        // An instance that was switched to BIOS still has its variables.
        if boot.boot_method() != BootMethod::Uefi {
            boot.boot_entries = None;
            return Ok(boot);
        }

        let dir = self.files.state_dir(id);
        let read = move || match snapshot {
            Some(snapshot) => FirmwareState::read_for_snapshot(&dir, snapshot),
            None => FirmwareState::read(&dir),
        };
        // An instance that has never started has only those of its image.
        if let Some(entries) = spawn_blocking_thread(read).await??.boot_entries() {
            boot.boot_entries = Some(entries);
        }
        Ok(boot)
    }

    async fn pin_first_disk(
        &self,
        record: InstanceRecord,
        layer: Option<String>,
    ) -> Result<(PinnedVolume, ImageRef), InstanceError> {
        let image = self.admission.image_of(&record).await;
        let files = self.files.clone();
        let pin = move || {
            let first = files.volumes(record.id, record.spec.disks.get(..1).unwrap_or_default())?;
            let pinned = first.first().map(|disk| disk.pin(layer.as_deref())).transpose()?;
            Ok((pinned, record.spec))
        };
        let (pinned, spec) = spawn_blocking_thread(pin)
            .await?
            .map_err(|error: FileError| error)?;
        let pinned = pinned.ok_or(InstanceError::NoDisk { name: spec.name })?;
        Ok((pinned, image))
    }

    /// Opens an RFB (VNC) connection to the guest's screen.
    pub async fn connect_screen(&self, id: Uuid) -> Result<UnixStream, InstanceError> {
        let record = self.registry.get(id).await;
        let record = record.ok_or(InstanceError::NotFound { id })?;
        let connected = self.reconciler.screen(&record).await?;
        connected.ok_or(InstanceError::NoScreen {
            state: record.status.state,
        })
    }

    /// Returns the client for the guest agent of a running instance.
    pub async fn guest_agent(&self, id: Uuid) -> Result<GuestAgent, ApiError> {
        let record = self.registry.get(id).await;
        let record = record.ok_or_else(|| InstanceError::NotFound { id }.to_api())?;
        if record.status.state != RunState::Running {
            return Err(wrong_state(&record, "run a command in").to_api());
        }
        Ok(self
            .reconciler
            .guest_agent(&record)
            .ok_or(GuestAgentError::NoChannel)?)
    }

    /// Returns the names of the instances that use an image.
    pub async fn names_using_image(&self, image: &str) -> Vec<String> {
        let names = |records: &InstanceRecords| {
            let users = records.values().filter(|record| record.spec.image == image);
            users.map(|record| record.spec.name.clone()).collect()
        };
        self.registry.read(names).await
    }

    /// Returns an instance. An incoming migration is not visible until it is committed.
    pub async fn get(&self, id: Uuid) -> Result<Instance, InstanceError> {
        let record = self.registry.get(id).await;
        let visible = record.filter(|record| !record.is_incoming());
        visible
            .map(|record| record.to_api())
            .ok_or(InstanceError::NotFound { id })
    }
}

/// Accepts any UUID, of whatever version, except the nil and max UUIDs.
pub fn check_id(id: Uuid) -> Result<(), InstanceError> {
    if id.is_nil() || id.is_max() {
        return Err(InstanceError::InvalidId { given: id });
    }
    Ok(())
}

/// Returns the snapshots with the internal ones marked for deletion.
fn discard_internal_snapshots(snapshots: &[SnapshotRecord]) -> Vec<SnapshotRecord> {
    let mark = |snapshot: &SnapshotRecord| SnapshotRecord {
        deleting: snapshot.deleting || snapshot.is_internal,
        ..snapshot.clone()
    };
    snapshots.iter().map(mark).collect()
}

/// Returns the cloud-init settings that apply only at first boot, which is all except the SSH keys.
fn first_boot_only_settings(spec: &InstanceSpec) -> Option<CloudInitSettings> {
    let mut settings = spec.first_boot.clone()?;
    settings.ssh_keys.clear();
    Some(settings)
}

/// Returns whether `spec` keeps every current disk on its storage pool and at least at its size. It may add
/// disks.
fn preserves_disks(current: &InstanceSpec, spec: &InstanceSpec) -> bool {
    let mut pairs = current.disks.iter().zip(&spec.disks);
    let is_preserved = |(current, requested): (&DiskSpec, &DiskSpec)| {
        requested.size_mib >= current.size_mib && requested.storage == current.storage
    };
    current.disks.len() <= spec.disks.len() && pairs.all(is_preserved)
}

/// Checks that neither a restore nor a disk move has the instance's disks to itself.
pub fn check_disks_not_reserved(record: &InstanceRecord) -> Result<(), InstanceError> {
    if record.is_restoring() {
        return Err(InstanceError::Restoring);
    }
    if record.is_moving_disk() {
        return Err(DiskMoveError::InProgress.into());
    }
    Ok(())
}

/// Gives a clone what belongs to the contents of its disks and drives.
fn inherit_from_origin(
    clone: &mut InstanceRecord,
    origin: &InstanceRecord,
    rehearsal: Option<Box<RehearsalRecord>>,
) {
    clone.set_container_image(origin.container_image());
    clone.set_container_layer(origin.container_layer());
    clone.bind_cds(origin.cd_bindings());
    clone.intent.app = origin.intent.app.as_ref().map(|app| app.for_copy());

    // The guest of a rehearsal is to notice no difference.
    if let Some(rehearsal) = rehearsal {
        clone.hardware.clone_from(&origin.hardware);
        clone.join_rehearsal(*rehearsal);
    }
}

/// Returns a copy of the record that is marked for deletion.
pub(crate) fn marked_for_deletion(current: &InstanceRecord) -> InstanceRecord {
    let mut record = current.clone();
    record.intent.deleting = true;
    record.intent.was_running |= current.intent.wanted_running;
    record.intent.wanted_running = false;
    record.status = InstanceStatus {
        state: RunState::Deleting,
        failure: None,
    };
    record
}

/// Runs the start checks and, if they pass, requests a power-on.
fn admit_start(
    record: &mut InstanceRecord,
    records: &InstanceRecords,
    inputs: &AdmissionInputs,
) -> Result<(), InstanceError> {
    check_can_start(record.id, &record.spec, records, inputs)?;
    record.intent.power_on();
    record.runtime.awaits_admission = false;
    if !record.may_be_running() {
        record.status = InstanceStatus {
            state: RunState::Starting,
            failure: None,
        };
    } else if record.is_shutdown_overdue() {
        // The guest is not asked again. It may only be slow, so the new power-on waits for it.
        record.status.state = RunState::Running;
    }
    Ok(())
}

/// Returns the record with its present guest accepted as the requested one, if a restart is overdue.
fn without_overdue_restart(current: &InstanceRecord) -> Option<InstanceRecord> {
    // A forced restart, as for a rollback, is about to happen whatever the guest does.
    if !current.is_shutdown_overdue() || current.intent.stop.mode == StopMode::Force {
        return None;
    }

    let mut record = current.clone();
    record.launch.as_mut()?.run = record.intent.run;
    record.clear_overdue_shutdown();
    Some(record)
}

/// Rejects a graceful stop if the shutdown request cannot reach the guest. Only a forced stop can end
/// such a guest.
fn check_can_shut_down(
    current: &InstanceRecord,
    options: StopInstance,
    action: &'static str,
) -> Result<(), InstanceError> {
    if current.runtime.is_unreachable && options.mode == StopMode::Graceful {
        return Err(InstanceError::GuestUnreachable {
            state: current.status.state,
            action,
        });
    }
    Ok(())
}

pub fn wrong_state(current: &InstanceRecord, action: &'static str) -> InstanceError {
    InstanceError::WrongState {
        state: current.status.state,
        action,
    }
}

/// Returns the immutable layers of a completed snapshot, one for each disk that the instance had at the time.
pub fn snapshot_layers(record: &InstanceRecord, id: Uuid) -> Result<&[String], InstanceError> {
    let found = record
        .snapshots
        .iter()
        .find(|snapshot| snapshot.info.id == id && !snapshot.deleting);
    found
        .map(|snapshot| snapshot.layers.as_slice())
        .filter(|layers| !layers.is_empty())
        .ok_or(InstanceError::SnapshotNotFound { id })
}
