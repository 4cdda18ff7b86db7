//! Disk operations that run between the guest's lifecycle steps: resizing, taking and deleting snapshots,
//! and rollback.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{ApiError, Consistency, ErrorCode, Failure, Mib, Restoration, RestorationSource, StopMode};
use uuid::Uuid;

use super::{ObservedGuest, ReconcilerContext};
use crate::compute::error::InstanceError;
use crate::hypervisor::firmware_state::{self, FirmwareState};
use crate::hypervisor::guest_agent::FreezeMethod;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::hypervisor::{Guest, GuestDisk, GuestStatus};
use crate::state::db::{DiskMovePhase, InstanceRecord, SnapshotRecord};
use crate::storage::disks::MAX_CHAIN_LENGTH;
use crate::storage::volume::{LiveSnapshot, RunningGuest, Volume};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists};

/// A single operation on an instance's disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskStep {
    /// Delete, grow and add disks to match the spec.
    Resize,
    /// Take a requested snapshot.
    TakeSnapshot(Uuid),
    /// Remove the files of a deleted snapshot.
    DeleteSnapshot(Uuid),
    /// Roll the disks back to a snapshot.
    RollBack(Uuid),
}

/// Decides the next disk step, without side effects. Snapshot requests are served in order, and a rollback
/// waits until the guest has exited. `can_resize` is false if the current guest is known not to support
/// online resizing.
pub fn next_step(record: &InstanceRecord, guest: ObservedGuest, can_resize: bool) -> Option<DiskStep> {
    // During an incoming migration, the source host is still writing to the disks.
    if record.intent.deleting || record.is_incoming() {
        return None;
    }

    if record.waits_for_mirror() {
        return None;
    }

    // A disk move lets earlier steps finish before it begins.
    if (record.active_disk_move()).is_some_and(|disk_move| disk_move.phase != DiskMovePhase::Waiting) {
        return None;
    }

    // A hypervisor that is starting, migrating or unresponsive cannot switch or resize its disks.
    let is_stable = matches!(
        guest,
        ObservedGuest::Absent | ObservedGuest::Alive(GuestStatus::Running | GuestStatus::Paused)
    );
    if record.intent.disks_before.is_some() && is_stable && can_resize {
        return Some(DiskStep::Resize);
    }

    if record.is_restoring() {
        return None;
    }

    let is_due = |snapshot: &SnapshotRecord| {
        snapshot.is_pending() && (guest == ObservedGuest::Absent || !precedes_rollback(record, snapshot))
    };
    let pending = record
        .snapshots
        .iter()
        .find(|snapshot| snapshot.deleting || is_due(snapshot));
    match pending {
        Some(snapshot) if snapshot.deleting => Some(DiskStep::DeleteSnapshot(snapshot.info.id)),
        Some(snapshot) => is_stable.then_some(DiskStep::TakeSnapshot(snapshot.info.id)),
        None => record
            .intent
            .rollback_to
            .filter(|_| guest == ObservedGuest::Absent)
            .map(DiskStep::RollBack),
    }
}

/// Returns whether a snapshot keeps the state that a rollback replaces. It waits until the guest has exited, because
/// any later write would be lost.
fn precedes_rollback(record: &InstanceRecord, snapshot: &SnapshotRecord) -> bool {
    record.intent.rollback_to.is_some()
        && snapshot.is_pending()
        && !snapshot.is_internal
        && !snapshot.with_memory
}

/// Has a guest that is about to be powered off for a rollback write out its caches, if its state is to be kept.
pub async fn flush_before_rollback(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    guest: &mut Box<dyn Guest>,
) {
    let is_kept = (record.snapshots.iter()).any(|snapshot| precedes_rollback(record, snapshot));
    let freeze = FreezeMethod::for_snapshot(record.spec.hardware());
    if is_kept
        && guest.status().await == Some(GuestStatus::Running)
        && let Err(error) = switch_top_layers(context, record, guest, Some(freeze)).await
    {
        tracing::warn!(%error, "cannot flush the guest's caches; its last state will be crash-consistent");
    }
}

/// Why a disk step failed.
#[derive(Debug)]
pub struct DiskStepError {
    pub error: ApiError,
    /// Whether only some disks were rolled back. The step must then finish before the guest starts.
    pub is_partial: bool,
}

impl From<ApiError> for DiskStepError {
    fn from(error: ApiError) -> Self {
        Self {
            error,
            is_partial: false,
        }
    }
}

/// Marker file in the runtime directory. It exists from the creation of new top layers until the hypervisor
/// has switched to them; during that time the guest may write to a lower layer.
const SWITCH_MARKER: &str = "changing-tops";

pub fn switch_marker_path(files: &InstanceFiles, id: Uuid) -> PathBuf {
    files.runtime_dir(id).join(SWITCH_MARKER)
}

/// Returns whether a running guest may be writing to a layer below the top one.
pub fn is_switch_incomplete(files: &InstanceFiles, id: Uuid) -> bool {
    switch_marker_path(files, id).exists()
}

/// Makes all that a running guest has written immutable, without recording a snapshot. Compaction merges the
/// extra layers later.
pub async fn freeze_disks(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    guest: &mut Box<dyn Guest>,
) -> Result<(), ApiError> {
    let freeze = FreezeMethod::for_checkpoint(record.spec.hardware());
    switch_top_layers(context, record, guest, freeze).await
}

async fn switch_top_layers(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    guest: &mut Box<dyn Guest>,
    freeze: Option<FreezeMethod>,
) -> Result<(), ApiError> {
    let disks = context.files.volumes(record.id, &record.spec.disks);
    let disks = disks.map_err(|error| error.to_api())?;
    let marker = switch_marker_path(&context.files, record.id);
    take_snapshot(disks, Some(guest), &marker, None, true, freeze)
        .await
        .map(drop)
}

/// Removes the switch marker before a launch, because a new guest opens the current top layers.
pub fn clear_switch_marker(files: &InstanceFiles, id: Uuid) -> Result<(), FileError> {
    remove_file_if_exists(&switch_marker_path(files, id))
}

/// Returns the layers retained by all snapshots other than `except`.
pub fn retained_layers(record: &InstanceRecord, except: Option<Uuid>) -> BTreeSet<String> {
    let others = record
        .snapshots
        .iter()
        .filter(|snapshot| Some(snapshot.info.id) != except);
    others.flat_map(|snapshot| snapshot.layers.clone()).collect()
}

/// Returns how many more layers each of the `disks` can take.
pub async fn spare_layers(disks: Vec<Arc<dyn Volume>>) -> Result<usize, ApiError> {
    run_disk_io(move || {
        let mut longest = 0;
        for disk in disks {
            longest = longest.max(disk.backend()?.files().len());
        }
        Ok(MAX_CHAIN_LENGTH.saturating_sub(longest))
    })
    .await
}

/// Performs a disk step. A failure to take a snapshot is recorded on the snapshot for the user; a failed
/// deletion is returned and retried.
pub async fn perform(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    step: DiskStep,
    guest: Option<&mut Box<dyn Guest>>,
) -> Result<(), DiskStepError> {
    let registry = &context.registry;
    let recorded = match step {
        DiskStep::Resize => {
            // Both operations can be repeated, and the record changes last, so the next agent redoes an
            // interrupted step.
            delete_disk(context, record).await?;
            resize_disks(context, record, guest).await?;
            let disks = &record.spec.disks;
            let done = |record: &mut InstanceRecord| {
                record.intent.deleted_disk = None;
                // The spec may have grown again in the meantime.
                record.intent.disks_before = Some(disks.clone()).filter(|disks| *disks != record.spec.disks);
            };
            registry.update(record.id, done).await
        }
        DiskStep::TakeSnapshot(id) => {
            let pending = record.snapshots.iter().find(|snapshot| snapshot.info.id == id);
            let with_memory = pending.is_some_and(|snapshot| snapshot.with_memory);
            let is_checkpoint =
                pending.is_some_and(|snapshot| snapshot.is_internal && !snapshot.is_for_backup);
            let freeze = if is_checkpoint {
                FreezeMethod::for_checkpoint(record.spec.hardware())
            } else {
                Some(FreezeMethod::for_snapshot(record.spec.hardware()))
            };
            let memory = with_memory.then(|| MemoryCapture {
                file: context.files.memory_path(record.id, id),
                stay_paused: record.intent.suspended_to == Some(id),
            });

            let result = match context.files.volumes(record.id, &record.spec.disks) {
                Ok(disks) => {
                    let marker = switch_marker_path(&context.files, record.id);
                    take_snapshot(disks, guest, &marker, memory.as_ref(), is_checkpoint, freeze).await
                }
                Err(error) => Err(error.to_api()),
            };

            let result = match result {
                Ok(taken) => save_firmware_state(context, record, id).await.map(|()| taken),
                failed => failed,
            };

            if let Err(error) = &result {
                // A rollback can be called off, but the next start of a changed container deletes its files.
                let is_safety = pending.is_some_and(|snapshot| snapshot.info.safety);
                if is_safety && record.intent.rollback_to.is_none() {
                    return Err(error.clone().into());
                }
                tracing::warn!(%error, snapshot = %id, "cannot take the snapshot");
            }

            let record_result = |record: &mut InstanceRecord| record_snapshot_result(record, id, result);
            registry.update(record.id, record_result).await
        }
        DiskStep::DeleteSnapshot(id) => {
            // The entry goes after the files, so an interrupted deletion is repeated. Layers that another
            // snapshot shares stay.
            let retained = retained_layers(record, Some(id));
            let deleted = record.snapshots.iter().filter(|snapshot| snapshot.info.id == id);
            let frozen: Vec<String> = deleted.flat_map(|snapshot| snapshot.layers.clone()).collect();
            let disks = context.files.volumes(record.id, &record.spec.disks);
            let disks = disks.map_err(|error| error.to_api())?;
            let (files, instance) = (context.files.clone(), record.id);
            run_disk_io(move || {
                files.remove_memory(instance, id)?;
                firmware_state::remove_snapshots(&files.state_dir(instance), |snapshot| snapshot == id)?;
                let mut pairs = disks.iter().zip(&frozen);
                pairs.try_for_each(|(disk, frozen)| disk.delete_snapshot(frozen, &retained))
            })
            .await?;

            let remove_entry = |record: &mut InstanceRecord| {
                record.snapshots.retain(|snapshot| snapshot.info.id != id);
                record.intent.resume_from = record.intent.resume_from.filter(|saved| *saved != id);
            };
            registry.update(record.id, remove_entry).await
        }
        DiskStep::RollBack(id) => {
            let target = record.snapshots.iter().find(|snapshot| snapshot.info.id == id);
            // The request stays in the record until every disk is rolled back. After a crash, the next pass
            // repeats it before any launch.
            roll_back_disks(context, record, target).await?;
            tracing::info!(snapshot = %id, "rolled the disks back");

            let done = |record: &mut InstanceRecord| {
                record.intent.rollback_to = None;
                record
                    .intent
                    .lineage
                    .record_rollback(Uuid::now_v7(), clock::now());
                record.intent.restored = target.map(|target| Box::new(rollback_to(target)));
                record.restore_container(id);
                if let Some(replication) = &mut record.intent.replication {
                    // Otherwise a failover would undo the rollback.
                    replication.is_due = true;
                }
                record.intent.resume_from = target
                    .filter(|target| target.can_resume_with(&record.spec))
                    .map(|_| id);
            };
            registry.update(record.id, done).await
        }
    };
    Ok(recorded.map_err(|error| error.to_api())?)
}

/// Saves the UEFI variables and TPM state for a snapshot whose disks are frozen. In this order, the TPM has
/// every key that the disks refer to.
async fn save_firmware_state(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    snapshot: Uuid,
) -> Result<(), ApiError> {
    let dir = context.files.state_dir(record.id);
    run_disk_io(move || FirmwareState::read(&dir)?.write_snapshot(&dir, snapshot)).await
}

/// Rolls each disk back to its layer in `target` and grows it to its current size, then restores the UEFI
/// variables and TPM state. Stops at the first failure.
async fn roll_back_disks(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    target: Option<&SnapshotRecord>,
) -> Result<(), DiskStepError> {
    let retained = retained_layers(record, None);
    let frozen = target.map_or_else(Vec::new, |snapshot| snapshot.layers.clone());
    let disks = context.files.volumes(record.id, &record.spec.disks);
    let disks = disks.map_err(|error| error.to_api())?;
    let sizes: Vec<u64> = record
        .spec
        .disks
        .iter()
        .map(|disk| disk.size_mib.bytes())
        .collect();

    let (dir, snapshot) = (
        context.files.state_dir(record.id),
        target.map(|snapshot| snapshot.info.id),
    );
    let rolled_back = run_disk_io(move || {
        // All that can be checked or recorded comes before the first disk changes, so that most failures
        // leave the disks as they were.
        let firmware = snapshot.map(|snapshot| FirmwareState::read_snapshot(&dir, snapshot));
        let firmware = firmware.transpose()?.unwrap_or_default();
        let per_disk = disks.iter().zip(&frozen).zip(&sizes);
        let mut preparations = per_disk.clone();
        let prepared = preparations.try_for_each(|((disk, frozen), _)| disk.prepare_rollback(frozen));

        let mut is_any_done = false;
        let mut results = per_disk.clone().map(|((disk, frozen), size)| {
            disk.roll_back(frozen, &retained)?;
            is_any_done = true;
            disk.grow(*size)
        });
        // The firmware state comes last, so that it is restored only together with all of the disks.
        let first_error = prepared
            .err()
            .or_else(|| results.find_map(Result::err))
            .or_else(|| firmware.write(&dir).err());
        let is_any_rolled_back = || {
            is_any_done || (per_disk.clone()).any(|((disk, frozen), _)| disk.may_be_rolled_back_to(frozen))
        };
        Ok(first_error.map(|error| DiskStepError {
            error: error.to_api(),
            is_partial: is_any_rolled_back(),
        }))
    });

    if let Some(failure) = rolled_back.await? {
        return Err(failure);
    }
    Ok(())
}

/// A request to save the guest's memory together with a snapshot.
struct MemoryCapture {
    file: PathBuf,
    /// Whether the guest stays paused afterwards.
    stay_paused: bool,
}

/// The frozen layer of each disk, the snapshot's consistency, and the size of the saved memory.
type TakenSnapshot = (Vec<String>, Consistency, Option<Mib>);

async fn take_snapshot(
    disks: Vec<Arc<dyn Volume>>,
    mut guest: Option<&mut Box<dyn Guest>>,
    marker: &Path,
    memory: Option<&MemoryCapture>,
    is_checkpoint: bool,
    freeze: Option<FreezeMethod>,
) -> Result<TakenSnapshot, ApiError> {
    let users = disk_users(guest.as_deref_mut(), disks.len()).await?;
    if guest.is_some() {
        // Checked before the marker is written: it would hold back the compaction that makes room.
        if spare_layers(disks.clone()).await? == 0 {
            let message =
                "a disk has the maximum number of layers; delete snapshots, or free space for merging them";
            return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "snapshot"));
        }

        // The marker precedes the new top layers. If the agent exits before the guest has switched to them,
        // it keeps compaction away from the layer that the guest still writes to.
        let written = std::fs::write(marker, "").map_err(file_error("write", marker));
        written.map_err(|error| error.to_api())?;
    }

    let disks_to_freeze = disks.clone();
    let freeze_all = move || {
        disks_to_freeze
            .iter()
            .zip(users)
            .map(|(disk, user)| {
                if is_checkpoint {
                    disk.checkpoint(user)
                } else {
                    disk.snapshot(user)
                }
            })
            .collect::<Result<Vec<_>, _>>()
    };
    let (layers, tops): (Vec<_>, Vec<_>) = run_disk_io(freeze_all).await?.into_iter().unzip();

    // Skip disks that were added after the launch and that the guest does not have open.
    let tops = tops.into_iter().enumerate();
    let tops: Vec<_> = tops.filter_map(|(index, top)| Some((index, top?))).collect();
    let stay_paused = memory.is_some_and(|memory| memory.stay_paused);
    let Some(guest) = guest.filter(|_| !tops.is_empty() || stay_paused) else {
        return Ok((layers, Consistency::AtRest, None));
    };

    let switched = match memory {
        Some(memory) => {
            guest
                .snapshot_with_memory(&tops, &memory.file, memory.stay_paused)
                .await
        }
        None => guest
            .snapshot_disks(&tops, freeze)
            .await
            .map(|consistency| (consistency, None)),
    };
    let (consistency, memory) = switched.map_err(|error| error.to_api())?;

    // Only a switch that has succeeded removes the marker. After any other, it is unknown which layer the
    // guest writes to.
    if let Err(error) = remove_file_if_exists(marker) {
        tracing::warn!(%error, "cannot remove the layer switch marker; compaction is deferred until the guest stops");
    }
    for (index, disk) in disks.into_iter().enumerate() {
        let has_switched = (tops.iter())
            .any(|(switched, top)| *switched == index && matches!(top, LiveSnapshot::Overlay(_)));
        if has_switched && let Err(error) = reopen_backing_chain(guest.as_mut(), index, disk).await {
            tracing::warn!(%error, disk = index, "cannot release the disk's merged layers; retrying after the next snapshot");
        }
    }
    Ok((layers, consistency, memory))
}

/// Makes the guest drop the layers that compaction has merged since it opened them. Otherwise its chain would
/// grow with every snapshot, backup and replication.
///
/// This is safe only after a successful snapshot, when the guest is known to write to the top layer on disk.
/// Concurrent compaction is harmless, because a merged file has the same contents as the layer it replaces.
async fn reopen_backing_chain(
    guest: &mut dyn Guest,
    index: usize,
    disk: Arc<dyn Volume>,
) -> Result<(), ApiError> {
    let backend = run_disk_io(move || disk.backend()).await?;
    match backend.files() {
        [_top, backing @ ..] if !backing.is_empty() => {
            let reopened = guest.reopen_backing_chain(index, backing).await;
            reopened.map_err(|error| error.to_api())
        }
        _ => Ok(()),
    }
}

/// Describes the guest, if there is one, as each of the first `count` disks sees it.
async fn disk_users(
    guest: Option<&mut Box<dyn Guest>>,
    count: usize,
) -> Result<Vec<Option<RunningGuest>>, ApiError> {
    let Some(guest) = guest else {
        return Ok(vec![None; count]);
    };
    let mut users = Vec::new();
    for index in 0..count {
        let has_block_node = guest.has_block_node(index).await;
        users.push(Some(RunningGuest {
            pid: guest.pid(),
            has_block_node: has_block_node.map_err(|error| error.to_api())?,
        }));
    }
    Ok(users)
}

/// Removes the data of a disk that the user has deleted, if there is one.
async fn delete_disk(context: &ReconcilerContext, record: &InstanceRecord) -> Result<(), ApiError> {
    let intent = &record.intent;
    let Some((index, disk)) = intent
        .deleted_disk
        .and_then(|index| Some((index, intent.disks_before.as_ref()?.get(index)?)))
    else {
        return Ok(());
    };
    let volume = context
        .files
        .volume(record.id, index, disk)
        .map_err(|error| error.to_api())?;
    run_disk_io(move || volume.remove(&BTreeSet::new())).await
}

/// Grows and adds disks to match the spec. The hypervisor resizes the disks that the guest has open. New
/// disks are hot-plugged if possible, and otherwise appear at the next start.
async fn resize_disks(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    mut guest: Option<&mut Box<dyn Guest>>,
) -> Result<(), ApiError> {
    let users = disk_users(guest.as_deref_mut(), record.spec.disks.len()).await?;
    let (files, id, disks) = (context.files.clone(), record.id, record.spec.disks.clone());
    let (in_use, mut unopened) = run_disk_io(move || {
        let (mut in_use, mut unopened) = (Vec::new(), Vec::new());
        for (index, (disk, user)) in disks.iter().zip(users).enumerate() {
            let volume = files.ensure_volume(id, index, disk)?;
            if user.is_some_and(|user| volume.is_open_in(user)) {
                in_use.push((index, disk.size_mib));
            } else {
                files.grow_or_create_disk(id, index, disk)?;
                let (backend, limit) = (volume.backend()?, disk.limit);
                unopened.push((index, GuestDisk { backend, limit }));
            }
        }
        Ok((in_use, unopened))
    })
    .await?;

    let Some(guest) = guest else { return Ok(()) };
    for (index, size) in in_use {
        let grown = guest.grow_disk(index, size).await;
        grown.map_err(|error| error.to_api())?;
    }

    unopened.retain(|(index, _)| !record.spec.hardware().disk(*index).detached);
    for (index, disk) in unopened {
        match guest.hotplug_disk(index, &disk).await {
            Ok(true) => tracing::info!(index, "hot-plugged a disk"),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(index, %error, "cannot hot-plug the disk; it will be attached at the next start");
            }
        }
    }
    Ok(())
}

fn rollback_to(snapshot: &SnapshotRecord) -> Restoration {
    Restoration {
        at: clock::now(),
        source: RestorationSource::Snapshot,
        name: Some(snapshot.info.name.clone()),
        data_at: snapshot.info.taken_at,
    }
}

fn record_snapshot_result(record: &mut InstanceRecord, id: Uuid, result: Result<TakenSnapshot, ApiError>) {
    let is_this_user_snapshot = |snapshot: &SnapshotRecord| snapshot.info.id == id && !snapshot.is_internal;
    // Cancel a pending rollback, which relied on this snapshot to preserve the current state.
    if result.is_err() && record.snapshots.iter().any(is_this_user_snapshot) {
        record.intent.rollback_to = None;
    }

    // The guest is off by now, but only because the rollback has cut its power.
    let follows_power_cut = record.intent.rollback_to.is_some() && record.intent.stop.mode == StopMode::Force;
    let container_image = record.container_image();
    let container_layer = record.container_layer();
    let Some(snapshot) = record
        .snapshots
        .iter_mut()
        .find(|snapshot| snapshot.info.id == id)
    else {
        return;
    };
    if !snapshot.info.safety {
        snapshot.container_image = container_image;
        snapshot.container_layer = container_layer;
    }
    let SnapshotRecord { info, layers, .. } = snapshot;
    info.taken_at = clock::now();
    match result {
        Ok((files, consistency, memory)) => {
            *layers = files;
            info.consistency = Some(match consistency {
                Consistency::AtRest if follows_power_cut => Consistency::PowerCut,
                consistency => consistency,
            });
            info.memory_mib = memory;
        }
        Err(error) => {
            info.failure = Some(Failure {
                code: error.code,
                message: error.message,
                log: String::new(),
                at: info.taken_at,
            });
        }
    }
}

/// Runs file I/O on its own thread, because it may block, or panic on a corrupt file.
pub async fn run_disk_io<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, ApiError> {
    match spawn_blocking_thread(work).await {
        Ok(done) => done.map_err(|error| error.to_api()),
        Err(error) => Err(InstanceError::from(error).to_api()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::record;

    fn requested_snapshot(name: &str) -> SnapshotRecord {
        SnapshotRecord::requested(Uuid::now_v7(), name.into(), clock::now())
    }

    fn taken_snapshot() -> TakenSnapshot {
        (vec!["layer-1.raw".into()], Consistency::AtRest, None)
    }

    #[test]
    fn steps_run_in_order_and_rollback_waits_for_stop() {
        const RUNNING: ObservedGuest = ObservedGuest::Alive(GuestStatus::Running);
        let mut record = record(512, 1_000);
        assert_eq!(next_step(&record, ObservedGuest::Absent, true), None);
        let (first, second) = (requested_snapshot("first"), requested_snapshot("second"));
        let (old, new) = (first.info.id, second.info.id);
        record.snapshots = vec![first, second];
        record_snapshot_result(&mut record, old, Ok(taken_snapshot()));
        record.intent.rollback_to = Some(old);
        assert_eq!(
            next_step(&record, RUNNING, true),
            None,
            "the guest may still write"
        );
        assert_eq!(
            next_step(&record, ObservedGuest::Absent, true),
            Some(DiskStep::TakeSnapshot(new))
        );
        assert_eq!(
            next_step(&record, ObservedGuest::Alive(GuestStatus::Prelaunch), true),
            None
        );
        record_snapshot_result(&mut record, new, Ok(taken_snapshot()));
        assert_eq!(next_step(&record, RUNNING, true), None);
        assert_eq!(
            next_step(&record, ObservedGuest::Absent, true),
            Some(DiskStep::RollBack(old))
        );
        record.snapshots[1].deleting = true;
        assert_eq!(
            next_step(&record, RUNNING, true),
            Some(DiskStep::DeleteSnapshot(new))
        );
        record.intent.deleting = true;
        assert_eq!(next_step(&record, ObservedGuest::Absent, true), None);
    }

    #[test]
    fn state_that_a_rollback_cut_off_is_only_crash_consistent() {
        for (stop, expected) in [
            (api::StopInstance::graceful(), Consistency::AtRest),
            (api::StopInstance::force(), Consistency::PowerCut),
        ] {
            let mut record = record(512, 1_000);
            record.snapshots = vec![requested_snapshot("kept")];
            record.intent.rollback_to = Some(Uuid::now_v7());
            record.intent.stop = stop;

            let kept = record.snapshots[0].info.id;
            record_snapshot_result(&mut record, kept, Ok(taken_snapshot()));
            assert_eq!(record.snapshots[0].info.consistency, Some(expected));
        }
    }

    #[test]
    fn failed_snapshot_cancels_pending_rollback() {
        let mut record = record(512, 1_000);
        record.snapshots = vec![requested_snapshot("old"), requested_snapshot("now")];
        let (old, now) = (record.snapshots[0].info.id, record.snapshots[1].info.id);
        record_snapshot_result(&mut record, old, Ok(taken_snapshot()));
        record.intent.rollback_to = Some(old);
        let full = ApiError::new(ErrorCode::DiskFull, "the disk is full");
        record_snapshot_result(&mut record, now, Err(full));
        assert_eq!(next_step(&record, ObservedGuest::Absent, true), None);
        let failure = record.to_api().snapshots[1].failure.clone().unwrap();
        assert_eq!(failure.message, "the disk is full");
    }
}
