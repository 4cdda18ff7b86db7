//! Gives an instance sole access to its disks on Ceph: records its guest's clients, and takes the images over
//! after a migration or failover.
//!
//! The instance's ownership epoch is committed first, and is the right to take an image over. Whatever step a
//! crash interrupts, the next pass repeats it.

use std::time::Duration;

use api::{ApiError, DiskSpec, RunState};

use super::decide::decide_quit;
use super::disk_steps::run_disk_io;
use super::{ObservedGuest, ObservedState, ReconcileDecision, ReconcilerContext};
use crate::hypervisor::{Guest, GuestStatus};
use crate::state::db::InstanceRecord;
use crate::storage::rbd::ContainerLabel;
use crate::storage::volume::Volume as _;

/// Everything that access to the images depends on.
#[derive(Debug, PartialEq, Eq)]
struct AccessInputs {
    epoch: u32,
    /// Identifies the hypervisor process, if there is one.
    process: Option<String>,
    /// Whether the guest is the destination of a live migration and has yet to resume.
    is_arriving: bool,
    disks: Vec<DiskSpec>,
    has_pending_disks: bool,
}

/// Remembers what access was last secured for, so that a pass contacts Ceph only after a change.
#[derive(Debug, Default)]
pub struct RbdAccess {
    secured: Option<AccessInputs>,
    /// The label that has been written since then.
    label: Option<ContainerLabel>,
}

impl RbdAccess {
    /// Secures the instance's images. After a failure, its guest must not start and its disks must not change.
    pub async fn sync(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        observed: &ObservedState,
        mut guest: Option<&mut Box<dyn Guest>>,
    ) -> Result<(), ApiError> {
        let volumes = context.files.rbd_volumes(record.id, &record.spec.disks);
        if volumes.is_empty() || !observed.files_ready || !needs_access(record, observed) {
            return Ok(());
        }

        let process = |pid: u32| format!("{}/{}/{pid}", context.boot_id, record.intent.run);
        let inputs = AccessInputs {
            epoch: record.intent.epoch,
            process: guest.as_ref().map(|guest| process(guest.pid())),
            is_arriving: guest.is_some() && record.intent.incoming_migration.is_some(),
            disks: record.spec.disks.clone(),
            has_pending_disks: record.intent.disks_before.is_some(),
        };
        if self.secured.as_ref() == Some(&inputs) {
            return Ok(());
        }

        // A failure below leaves nothing remembered, so the next pass tries again.
        *self = Self::default();
        let (host, epoch, is_arriving) = (
            context.start_checks.facts.current().id,
            inputs.epoch,
            inputs.is_arriving,
        );

        let mut steps = Vec::new();
        for (index, volume) in volumes.into_iter().filter(|(_, volume)| volume.exists()) {
            let is_open = match &mut guest {
                Some(guest) => (guest.has_block_node(index).await).map_err(|error| error.to_api())?,
                None => false,
            };
            let process = inputs.process.clone().filter(|_| is_open);
            steps.push(move || {
                // Clients are recorded before the ownership is checked, so that a new owner either blocklists
                // them or is noticed.
                if let Some(process) = process {
                    volume.record_clients(host, &process)?;
                }

                // The takeover waits until the guest runs again, so that it adds no downtime. Any other host can
                // fence the guest from here on.
                if is_arriving {
                    return Ok(());
                }
                volume.secure(host, epoch, is_open)
            });
        }
        // Await every step, so that none is still running during the next pass.
        let results = futures::future::join_all(steps.into_iter().map(run_disk_io)).await;
        results.into_iter().collect::<Result<(), ApiError>>()?;
        self.secured = Some(inputs);
        Ok(())
    }

    /// Labels the first disk of a stopped container, which [`sync`](Self::sync) has secured. After a failure, it must
    /// not be launched: a failover would start it with the former label's layer, and discard the new one.
    pub async fn label_container(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        observed: &ObservedState,
    ) -> Result<(), ApiError> {
        // The record of a running container may describe its next launch already.
        let is_stopped = observed.files_ready && observed.guest == ObservedGuest::Absent;
        if !is_stopped || !needs_access(record, observed) {
            return Ok(());
        }

        let mut volumes = context
            .files
            .rbd_volumes(record.id, &record.spec.disks)
            .into_iter();
        let (Some((0, volume)), Some(label)) = (volumes.next(), ContainerLabel::of(record)) else {
            return Ok(());
        };
        if self.label.as_ref() == Some(&label) || !volume.exists() {
            return Ok(());
        }

        // A write that times out may still take effect, so a failure leaves the label unknown.
        self.label = None;
        let write = move || volume.set_container_label(&label).map(|()| label);
        self.label = Some(run_disk_io(write).await?);
        Ok(())
    }
}

/// Returns whether the instance is this host's to use, with a guest that is to run or with none.
fn needs_access(record: &InstanceRecord, observed: &ObservedState) -> bool {
    let intent = &record.intent;
    if intent.deleting || intent.superseded_by.is_some() || record.is_in_handover() {
        return false;
    }
    match observed.guest {
        ObservedGuest::Absent => !record.is_incoming(),
        ObservedGuest::Alive(
            GuestStatus::Prelaunch | GuestStatus::Running | GuestStatus::Paused | GuestStatus::Migrating,
        ) => intent.wanted_running && observed.launch.is_some_and(|launch| launch.run >= intent.run),
        ObservedGuest::Alive(_) => false,
    }
}

/// Decides to quit, rather than kill, the hypervisor that a live migration leaves behind. Killed, it would keep
/// the images' locks from the guest on the other host.
pub fn decide_clean_exit(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    observed: &ObservedState,
    now: Duration,
) -> Option<ReconcileDecision> {
    let is_left_behind =
        record.intent.deleting && observed.guest == ObservedGuest::Alive(GuestStatus::Migrating);
    (is_left_behind
        && !context
            .files
            .rbd_volumes(record.id, &record.spec.disks)
            .is_empty())
    .then(|| decide_quit(RunState::Deleting, observed.stop, now))
}
