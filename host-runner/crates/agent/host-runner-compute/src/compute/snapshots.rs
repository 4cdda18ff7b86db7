//! Snapshot requests: take, delete, roll back and clone. These only record the desired state; the reconciler
//! does the work on the disks.

use api::{
    CloneInstance, CreateInstance, DISK_SNAPSHOTS_MAX, Instance, RollBack, RunState, StopInstance,
    TakeSnapshot,
};
use uuid::Uuid;

use crate::compute::manager::{
    CreateOutcome, InstanceError, InstanceManager, InstanceSource, Precondition, check_disks_not_reserved,
    snapshot_layers, wrong_state,
};
use crate::compute::safety_snapshots::{self, Replacement};
use crate::compute::spec_copy::{disconnect, spec_of_copy};
use crate::compute::start_checks::check_network_available;
use crate::hypervisor::instance_dir::{CloneSource, NewDiskSource};
use crate::state::db::{
    HardwareShape, InstanceRecord, InstanceStatus, RehearsalRecord, SnapshotRecord, UnixUser,
};
use crate::state::registry::InstanceRecords;
use crate::state::validation;
use crate::sys::{clock, steady_clock};

impl InstanceManager {
    /// Requests a snapshot of an instance's disks. Does nothing if the snapshot already exists.
    pub async fn take_snapshot(
        &self,
        id: Uuid,
        snapshot: Uuid,
        body: TakeSnapshot,
    ) -> Result<Instance, InstanceError> {
        validation::check_snapshot(&body)?;
        self.update_intent(id, |current, _| {
            if current.intent.deleting || !self.files.is_provisioned(id) {
                return Err(wrong_state(current, "take a snapshot of"));
            }
            if current.is_in_cutover() {
                return Err(InstanceError::Migrating);
            }
            if current.spec.disks.is_empty() {
                let name = current.spec.name.clone();
                return Err(InstanceError::NoDisk { name });
            }
            if current.snapshots.iter().any(|other| other.info.id == snapshot) {
                return Ok(None);
            }
            check_disks_not_reserved(current)?;
            check_limit(current)?;
            if body.memory && current.may_be_running() && current.spec.hardware().has_passthrough() {
                let name = current.spec.name.clone();
                return Err(InstanceError::PassthroughMemory { name });
            }

            let mut record = current.clone();
            claim_name(&mut record, &body.name)?;
            let mut requested = SnapshotRecord::requested(snapshot, body.name, clock::now());
            requested.info.without_identity = body.without_identity;
            requested.with_memory = body.memory && current.may_be_running();
            requested.shape = body.memory.then(|| HardwareShape::from_spec(&current.spec));
            record.snapshots.push(requested);
            Ok(Some(record))
        })
        .await
    }

    /// Requests deletion of a snapshot. Succeeds if it does not exist.
    pub async fn delete_snapshot(&self, id: Uuid, snapshot: Uuid) -> Result<Instance, InstanceError> {
        self.update_intent(id, |current, _| {
            if current.is_in_cutover() {
                return Err(InstanceError::Migrating);
            }
            check_disks_not_reserved(current)?;
            if current.intent.rollback_to == Some(snapshot) {
                return Err(wrong_state(current, "delete the rollback target of"));
            }
            let mut record = current.clone();
            for current in &mut record.snapshots {
                current.deleting |= current.info.id == snapshot;
            }
            Ok((record != *current).then_some(record))
        })
        .await
    }

    /// Requests deletion of the safety snapshots whose time is up.
    pub(super) async fn expire_safety_snapshots(&self) {
        let is_old = |taken_at| steady_clock::has_elapsed(taken_at, safety_snapshots::LIFETIME);
        let find = |records: &InstanceRecords| -> Vec<(Uuid, Uuid)> {
            let of_instance = |record: &InstanceRecord| {
                let id = record.id;
                let expired = safety_snapshots::expired(record, is_old).into_iter();
                expired.map(move |snapshot| (id, snapshot))
            };
            records.values().flat_map(of_instance).collect()
        };

        for (instance, snapshot) in self.registry.read(find).await {
            match self.delete_snapshot(instance, snapshot).await {
                Ok(_) => tracing::info!(%instance, %snapshot, "deleting an expired safety snapshot"),
                Err(error) => {
                    tracing::debug!(%instance, %snapshot, %error, "cannot delete an expired safety snapshot yet");
                }
            }
        }
    }

    /// Requests a rollback to a snapshot. A running instance is powered off and started again.
    pub async fn roll_back(
        &self,
        id: Uuid,
        snapshot: Uuid,
        options: RollBack,
    ) -> Result<Instance, InstanceError> {
        if let Some(name) = &options.save_as {
            if options.discard {
                return Err(InstanceError::SaveAndDiscard);
            }
            validation::check_snapshot(&TakeSnapshot {
                name: name.clone(),
                without_identity: false,
                memory: false,
            })?;
        }
        self.ensure_snapshot_image(id, snapshot).await?;

        self.update_intent(id, |current, _| {
            if current.intent.deleting {
                return Err(wrong_state(current, "roll back"));
            }
            if current.is_in_cutover() {
                return Err(InstanceError::Migrating);
            }
            check_disks_not_reserved(current)?;
            snapshot_layers(current, snapshot)?;
            self.files.check_pools_available(&current.spec.disks)?;
            // Do not power off a guest that could not start again.
            if current.intent.wanted_running && current.may_be_running() {
                check_network_available(&current.spec, &self.admission.facts.current())?;
            }

            let mut record = current.clone();
            keep_present_state(&mut record, options)?;
            request_rollback(&mut record, snapshot);
            Ok(Some(record))
        })
        .await
    }

    /// Creates an instance for `caller` with the spec of instance `id` and disks based on one of its
    /// snapshots. [`spec_of_copy`] says what the clone does not inherit.
    ///
    /// Not cancel-safe; see [`create`](Self::create).
    pub async fn clone_instance(
        &self,
        id: Uuid,
        snapshot: Uuid,
        body: CloneInstance,
        caller: UnixUser,
    ) -> Result<(CreateOutcome, Instance), InstanceError> {
        let origin = self.clone_origin(id, snapshot).await?;

        // The guest mounts them as it boots, and two apps that write to one share corrupt it.
        let has_network_shares =
            (origin.intent.app.as_ref()).is_some_and(|app| !app.share_servers().is_empty());
        let mut spec = spec_of_copy(origin.spec.clone(), body.name);
        if has_network_shares {
            disconnect(&mut spec);
        }

        let create = CreateInstance {
            generation: 1,
            spec,
            start: body.start,
        };
        self.create_clone((&origin, snapshot), (body.id, create), None, caller)
            .await
    }

    /// Returns the record of instance `id` as a clone of its snapshot inherits from it.
    pub(super) async fn clone_origin(
        &self,
        id: Uuid,
        snapshot: Uuid,
    ) -> Result<InstanceRecord, InstanceError> {
        self.ensure_snapshot_image(id, snapshot).await?;

        let origin = self.registry.get(id).await;
        let mut origin = origin.ok_or(InstanceError::NotFound { id })?;
        origin.restore_container(snapshot);
        check_disks_not_reserved(&origin)?;
        Ok(origin)
    }

    pub(super) async fn create_clone(
        &self,
        (origin, snapshot): (&InstanceRecord, Uuid),
        (id, create): (Uuid, CreateInstance),
        rehearsal: Option<RehearsalRecord>,
        caller: UnixUser,
    ) -> Result<(CreateOutcome, Instance), InstanceError> {
        let layers = snapshot_layers(origin, snapshot)?.to_vec();
        let disks = self.files.volumes(origin.id, &create.spec.disks)?;
        let disks = disks
            .into_iter()
            .zip(layers)
            .map(|(disk, layer)| NewDiskSource::Snapshot {
                dir: disk.dir().to_owned(),
                layer,
            });

        let source = CloneSource {
            instance: origin.id,
            snapshot,
            has_same_login: rehearsal.is_some() || create.spec.hardware().windows_setup.is_some(),
        };
        let source = InstanceSource::Clone(source, disks.collect(), rehearsal.map(Box::new));
        self.create_with(id, create, Precondition::Unconditional, caller, source)
            .await
    }
}

fn check_limit(record: &InstanceRecord) -> Result<(), InstanceError> {
    if record.user_snapshot_count() >= DISK_SNAPSHOTS_MAX {
        let name = record.spec.name.clone();
        return Err(InstanceError::TooManySnapshots { name });
    }
    Ok(())
}

/// Refuses a name that another snapshot has. One that has failed holds no data, and gives way to the next attempt.
fn claim_name(record: &mut InstanceRecord, name: &str) -> Result<(), InstanceError> {
    let listed = record.snapshots.iter_mut();
    for other in listed.filter(|other| other.info.name == name && !other.deleting) {
        if other.info.failure.is_none() {
            return Err(InstanceError::SnapshotNameTaken {
                instance: record.spec.name.clone(),
                name: name.to_owned(),
            });
        }
        other.deleting = true;
    }
    Ok(())
}

/// Requests the snapshot that precedes a rollback.
fn keep_present_state(record: &mut InstanceRecord, options: RollBack) -> Result<(), InstanceError> {
    if let Some(name) = options.save_as {
        check_limit(record)?;
        claim_name(record, &name)?;
        record
            .snapshots
            .push(SnapshotRecord::requested(Uuid::now_v7(), name, clock::now()));
        return Ok(());
    }

    // The request for a rollback that is still pending has dealt with this state.
    if !options.discard && record.intent.rollback_to.is_none() {
        safety_snapshots::check_room(record)?;
        safety_snapshots::request(record, Replacement::Rollback, clock::now());
    }
    Ok(())
}

/// Records a rollback that the caller has checked, and for which it has kept the present state.
pub fn request_rollback(record: &mut InstanceRecord, snapshot: Uuid) {
    record.intent.rollback_to = Some(snapshot);
    if record.intent.wanted_running {
        record.intent.power_on();
    }

    // Also a guest that is shutting down, which may never finish.
    if record.intent.wanted_running || record.may_be_running() {
        record.intent.stop = StopInstance::force();
    }
    if record.may_be_running() {
        record.status = InstanceStatus {
            state: RunState::Stopping,
            failure: None,
        };
    }
}
