//! Turns the local disks of a superseded instance into an orphaned instance.
//!
//! After a failover or restore, the original disks may hold data that exists in no other place. They are
//! preserved as a separate, stopped instance until the user decides what to do with them. If a restore fails,
//! the same transfer returns the disks to the reinstated original.
//!
//! A disk on Ceph that another host has taken over is that host's live disk, so no orphan may refer to it.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{ApiError, DiskSpec, Failure, Mib, RunState, SPEC_BOUNDS};
use uuid::Uuid;

use super::ReconcilerContext;
use super::disk_steps::run_disk_io;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::{DiskDisposition, InstanceIntent, InstanceRecord, InstanceStatus, RuntimeState};
use crate::state::mac_address::MacAddress;
use crate::state::mac_assignment::generate_mac;
use crate::state::manifest::InstanceManifest;
use crate::state::registry::InstanceRecords;
use crate::storage::volume::Volume as _;
use crate::sys::clock::now;
use crate::sys::fs::FileError;

/// Number of attempts to register the successor instance.
const MAX_ATTEMPTS: u32 = 30;
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Number of characters of the original name that are kept when a suffix is added.
const MAX_NAME_STEM_CHARS: usize = 50;

/// Transfers the instance's disks to a successor instance and removes the original record.
///
/// The successor's manifest is written first. After a crash at any later step, the next agent finds that
/// manifest in the directory and completes the transfer.
pub async fn orphan_instance(context: &ReconcilerContext, record: &InstanceRecord) -> Result<(), ApiError> {
    let host = context.start_checks.facts.current().id;
    context.network.addresses().hand_over(record, host).await;

    // Images that another host uses are dropped first, so that no manifest of an orphan ever refers to them.
    let (files, original) = (context.files.clone(), record.clone());
    let Some(remainder) = run_disk_io(move || release_taken_images(&files, original)).await? else {
        tracing::info!(instance = %record.id, "no disk needs to be preserved; keeping no orphan");
        let removed = context.registry.remove(record.id).await;
        return removed.map_err(|error| error.to_api());
    };

    let record = &remainder;
    let successor = |records: &InstanceRecords| {
        reinstated_record(record, records).unwrap_or_else(|| {
            let mut orphan = orphan_record(record, records);
            // Its next host could not claim the images in an earlier epoch than their present one.
            if !context
                .files
                .rbd_volumes(record.id, &record.spec.disks)
                .is_empty()
            {
                orphan.intent.epoch = record.intent.epoch;
            }
            orphan
        })
    };

    let successor = context.registry.read(successor).await;
    let (id, name) = (successor.id, successor.spec.name.clone());

    // From this write on, the directory describes the successor. The old record goes before the directory
    // moves, so that no worker takes it for an instance that has lost its files.
    let (files, old_id) = (context.files.clone(), record.id);
    let (manifest, dir) = (InstanceManifest::from_record(&successor), files.state_dir(old_id));
    run_disk_io(move || manifest.write(&dir)).await?;
    let removed = context.registry.remove(old_id).await;
    removed.map_err(|error| error.to_api())?;

    // With the record removed, nothing else would retry before the agent restarts.
    for _ in 0..MAX_ATTEMPTS {
        let (files, successor) = (files.clone(), successor.clone());
        let transferred = run_disk_io(move || files.reassign(old_id, id)).await;
        let registered = match transferred {
            Ok(()) => context
                .registry
                .adopt(successor)
                .await
                .map_err(|error| error.to_api()),
            Err(error) => Err(error),
        };
        match registered {
            Ok(()) => {
                tracing::warn!(instance = %old_id, orphan = %id, name, "preserved the local disks as a separate instance");
                return Ok(());
            }
            Err(error) => {
                tracing::error!(%error, orphan = %id, "cannot register the orphaned instance yet");
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    tracing::error!(instance = %old_id, orphan = %id, name, "cannot register the orphaned instance; its disks are intact, and restarting the agent registers it");
    Ok(())
}

/// Replaces each disk on Ceph that another host has taken over with an empty local one, which keeps the other
/// disks in their positions. Returns `None`, having removed the instance's files, if no disk remains. Blocks.
fn release_taken_images(
    files: &InstanceFiles,
    mut record: InstanceRecord,
) -> Result<Option<InstanceRecord>, FileError> {
    // The orphan of a failover drill would get an ID that the self-test does not know as its own.
    if api::is_throwaway(record.id) {
        return files.remove_migrated(record.id).map(|()| None);
    }

    // A restore on this host displaces an instance, but takes none of its images.
    if record.intent.disk_disposition.is_some() {
        return Ok(Some(record));
    }

    // A failover fences an image before it claims it, so a later failover epoch counts as taken too.
    let mut taken = Vec::new();
    for (index, volume) in files.rbd_volumes(record.id, &record.spec.disks) {
        if !volume.exists() || !volume.is_owner()? || volume.epochs()?.failover > record.intent.epoch {
            taken.push((index, volume));
        }
    }

    if taken.is_empty() {
        return Ok(Some(record));
    }

    if taken.len() == record.spec.disks.len() {
        return files.remove_migrated(record.id).map(|()| None);
    }
    for (index, volume) in taken {
        if volume.exists() {
            // Without its token, the removal drops only the reference, and leaves the new owner's image
            // alone.
            volume.disown()?;
            volume.remove(&BTreeSet::new())?;
        }
        if let Some(disk) = record.spec.disks.get_mut(index) {
            *disk = DiskSpec::new(Mib(SPEC_BOUNDS.disk_mib.min));
            files.grow_or_create_disk(record.id, index, disk)?;
        }
    }

    // They cannot be rolled back to without their parts on Ceph.
    for snapshot in &mut record.snapshots {
        snapshot.deleting = true;
    }
    Ok(Some(record))
}

/// Builds the record of the earlier instance that these disks should become again. Returns `None` if that was
/// not requested, or if its id or name is in use.
fn reinstated_record(record: &InstanceRecord, records: &InstanceRecords) -> Option<InstanceRecord> {
    let Some(DiskDisposition::RestoreOriginal(manifest)) = record.intent.disk_disposition.as_deref() else {
        return None;
    };
    let manifest: InstanceManifest = serde_json::from_value(manifest.clone()).ok()?;
    let mut original = manifest.into_record()?;
    let is_taken = |other: &InstanceRecord| {
        other.id == original.id || (other.id != record.id && other.spec.name == original.spec.name)
    };
    if records.values().any(is_taken) {
        return None;
    }
    let should_run = original.intent.wanted_running;
    original.intent = InstanceIntent {
        run: original.intent.run,
        epoch: original.intent.epoch,
        lineage: std::mem::take(&mut original.intent.lineage),
        replication: original.intent.replication.take(),
        snapshot_job: original.intent.snapshot_job.take(),
        app: original.intent.app.take(),
        restore: record.intent.restore,
        ..InstanceIntent::stopped()
    };
    if should_run {
        original.intent.power_on();
    }
    if let Some(launch) = &mut original.launch {
        launch.ended = true;
    }
    original.status = InstanceStatus {
        state: if should_run {
            RunState::Starting
        } else {
            RunState::Stopped
        },
        failure: None,
    };
    original.snapshots.clone_from(&record.snapshots);
    Some(original)
}

/// Builds a stopped instance with the same disks but a new id, name and MAC addresses.
fn orphan_record(record: &InstanceRecord, records: &InstanceRecords) -> InstanceRecord {
    let stem: String = record.spec.name.chars().take(MAX_NAME_STEM_CHARS).collect();
    let is_free = |name: &String| records.values().all(|other| other.spec.name != *name);
    let names = (1..).map(|number: u32| match number {
        1 => format!("{stem}-before"),
        number => format!("{stem}-before-{number}"),
    });
    let mut spec = record.spec.clone();
    spec.name = names.into_iter().find(is_free).unwrap_or(stem);
    spec.clear_identity();
    let random_mac = |_: &MacAddress| generate_mac(|mac| record.macs.contains(mac));
    let mut snapshots = record.snapshots.clone();
    snapshots.retain(|snapshot| !snapshot.is_internal);
    let id = match record.intent.disk_disposition.as_deref() {
        Some(DiskDisposition::KeepAsOrphan(id)) if !records.contains_key(id) => *id,
        _ => Uuid::now_v7(),
    };
    InstanceRecord {
        id,
        generation: 1,
        spec,
        intent: InstanceIntent {
            orphan_of: Some(record.spec.name.clone()),
            restore: record.intent.restore,
            app: record.intent.app.as_ref().map(|app| app.for_copy()),
            ..InstanceIntent::stopped()
        },
        launch: None,
        status: InstanceStatus {
            state: RunState::Stopped,
            failure: Some(Failure {
                code: api::ErrorCode::MayRunElsewhere,
                message: format!(
                    "{} was restarted from a replica on another host or from a backup. This instance holds its former \
                     disks; delete it when they are no longer needed",
                    record.spec.name
                ),
                log: String::new(),
                at: now(),
            }),
        },
        created_at: now(),
        created_by: record.created_by.clone(),
        macs: record.macs.iter().map(random_mac).collect(),
        hardware: record.hardware.clone(),
        snapshots,
        runtime: RuntimeState::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::record;

    #[test]
    fn orphan_gets_new_id_name_and_macs() {
        let mut original = record(512, 1_000);
        original.macs = vec![MacAddress::default()];
        let mut name_conflict = record(512, 0);
        name_conflict.spec.name = format!("{}-before", original.spec.name);
        let records: InstanceRecords = [original.clone(), name_conflict]
            .map(|record| (record.id, record))
            .into();
        let orphan = orphan_record(&original, &records);
        assert_eq!(orphan.spec.name, format!("{}-before-2", original.spec.name));
        assert!(orphan.id != original.id && orphan.macs != original.macs && orphan.launch.is_none());
        assert_eq!(orphan.spec.disks, original.spec.disks);
    }

    #[test]
    fn original_is_reinstated_unless_its_id_is_taken() {
        let mut original = record(512, 1_000);
        original.intent.power_on();
        let manifest = serde_json::to_value(InstanceManifest::from_record(&original)).unwrap();
        let orphan_id = Uuid::now_v7();
        original.intent.disk_disposition = Some(Box::new(DiskDisposition::KeepAsOrphan(orphan_id)));
        let mut orphan = orphan_record(&original, &InstanceRecords::new());
        assert_eq!(orphan.id, orphan_id);

        orphan.intent.disk_disposition = Some(Box::new(DiskDisposition::RestoreOriginal(manifest)));
        let mut records: InstanceRecords = [(orphan.id, orphan.clone())].into();
        let reinstated = reinstated_record(&orphan, &records).unwrap();
        assert_eq!(
            (reinstated.id, &reinstated.spec, &reinstated.macs),
            (original.id, &original.spec, &original.macs)
        );
        assert!(reinstated.intent.wanted_running && reinstated.intent.run > original.intent.run);
        records.insert(original.id, original);
        assert_eq!(
            reinstated_record(&orphan, &records),
            None,
            "the id is already in use"
        );
    }
}
