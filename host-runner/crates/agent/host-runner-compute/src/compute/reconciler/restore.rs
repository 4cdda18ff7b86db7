//! The worker's part in a restore that goes on while the guest runs.

use std::time::Duration;

use api::{ApiError, ErrorCode, HypervisorRequest};
use tokio::time::Instant;

use super::disk_steps::run_disk_io;
use super::{ObservedGuest, ReconcilerContext};
use crate::hypervisor::{Guest, GuestStatus, HypervisorError};
use crate::state::db::{InstanceRecord, RestorePhase};
use crate::storage::disks::Disk;

const RETRY_DELAY: Duration = Duration::from_secs(3);
/// The guest may not need the data that the restore is stuck on.
const STALLED_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Returns why the restore keeps a guest from being launched.
pub fn launch_blocker(record: &InstanceRecord) -> Option<ApiError> {
    let is_microvm = record.spec.hypervisor_needed() == HypervisorRequest::Microvm;
    match record.restore_phase()? {
        RestorePhase::Opening => Some(waiting(record, "the backup is being opened")),
        RestorePhase::Serving if is_microvm => Some(waiting(record, "a microVM needs all of its data")),
        RestorePhase::Serving | RestorePhase::Complete | RestorePhase::Detached => None,
    }
}

/// Describes a guest's fault. During a restore, a failed request is a wait for the backup.
pub fn explain(record: &InstanceRecord, fault: &HypervisorError) -> ApiError {
    match fault {
        HypervisorError::DiskRequestFailed if record.is_restoring() => waiting(
            record,
            "the guest is paused until its data can be read from the backup",
        ),
        fault => fault.to_api(),
    }
}

fn waiting(record: &InstanceRecord, state: &str) -> ApiError {
    let message = match record.restore_status().and_then(|status| status.problem) {
        Some(problem) => format!("{state}: {}", problem.message),
        None => state.to_owned(),
    };
    ApiError::new(ErrorCode::RestoreIncomplete, message)
}

/// Switches the guest to the restored files once they are complete, and tells the restore. Returns whether it has.
pub async fn detach(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    observed: ObservedGuest,
    guest: Option<&mut Box<dyn Guest>>,
) -> Result<bool, ApiError> {
    let (Some(restore), Some(RestorePhase::Complete)) = (record.intent.restore, record.restore_phase())
    else {
        return Ok(false);
    };

    let (files, id, disks) = (context.files.clone(), record.id, record.spec.disks.clone());
    let chains = run_disk_io(move || {
        let mut disks = files.disks(id, &disks)?;
        disks.truncate(disks.iter().take_while(|disk| disk.exists()).count());
        disks.iter().map(Disk::chain).collect::<Result<Vec<_>, _>>()
    });
    let chains = chains.await?;

    if let Some(guest) = guest {
        if matches!(
            observed,
            ObservedGuest::Alive(GuestStatus::Unresponsive | GuestStatus::ControlSocketLost)
        ) {
            return Ok(false);
        }
        for (index, chain) in chains.iter().enumerate() {
            let detached = guest
                .detach_restore(index, chain.get(1..).unwrap_or_default())
                .await;
            detached.map_err(|error| error.to_api())?;
        }
    }

    let mark = |record: &mut InstanceRecord| {
        if let Some(state) = record.restore_state_mut(restore) {
            state.phase = RestorePhase::Detached;
        }
    };
    context.registry.record_observed(id, mark).await;
    Ok(true)
}

/// Resumes a guest that a failed disk request has paused.
#[derive(Debug, Default)]
pub struct RequestRetrier {
    failed_at: Option<Instant>,
}

impl RequestRetrier {
    pub async fn step(&mut self, record: &InstanceRecord, guest: &mut dyn Guest, now: Instant) {
        if !matches!(guest.fault(), Some(HypervisorError::DiskRequestFailed)) {
            self.failed_at = None;
            return;
        }

        let is_stalled = record
            .restore_status()
            .is_some_and(|status| status.problem.is_some());
        let delay = if is_stalled {
            STALLED_RETRY_DELAY
        } else {
            RETRY_DELAY
        };
        let is_due = now.duration_since(*self.failed_at.get_or_insert(now)) >= delay;
        if !is_due || record.restore_phase() == Some(RestorePhase::Opening) {
            return;
        }

        self.failed_at = None;
        if let Err(error) = guest.retry_disk_requests().await {
            tracing::warn!(%error, "cannot resume the guest after a failed disk request");
        }
    }
}
