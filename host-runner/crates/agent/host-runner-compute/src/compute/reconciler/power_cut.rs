//! Records that a guest lost its power because it missed a shutdown deadline.
//!
//! A host that goes down stops its guests without the instance database, so it leaves a file for the next agent.

use std::io::{self, Write as _};
use std::path::Path;

use api::StopMode;
use uuid::Uuid;

use super::{ObservedGuest, ReconcileStep, ReconcilerContext};
use crate::hypervisor::GuestStatus;
use crate::state::db::InstanceRecord;

/// File in the instance's directory that holds the missed deadline in milliseconds, or nothing if it was met.
const MARKER_FILE: &str = "power-cut";

/// Leaves word for the next agent whether the guest of the instance in `dir` was powered off. A clean shutdown
/// supersedes an earlier cut.
pub fn write_marker(dir: &Path, cut_after_ms: Option<u32>) -> io::Result<()> {
    let mut file = std::fs::File::create(dir.join(MARKER_FILE))?;
    let Some(deadline_ms) = cut_after_ms else {
        return Ok(());
    };

    // The host's own power may be about to fail.
    write!(file, "{deadline_ms}")?;
    file.sync_all()?;
    std::fs::File::open(dir)?.sync_all()
}

/// Moves the word that a host's shutdown has left into the instance's record.
pub(super) async fn import_marker(context: &ReconcilerContext, id: Uuid) {
    let path = context.files.state_dir(id).join(MARKER_FILE);
    let Ok(text) = tokio::fs::read_to_string(&path).await else {
        return;
    };

    // The file goes last, so that a crash in between repeats the import.
    store(context, id, text.parse().ok()).await;
    if let Err(error) = tokio::fs::remove_file(&path).await {
        tracing::warn!(%error, "cannot remove the record of a power cut");
    }
}

/// Records the cut if `step` is one at a deadline, and forgets an earlier one if the guest stops in another way.
pub(super) async fn record_step(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    guest: ObservedGuest,
    step: ReconcileStep,
) {
    let stop = record.intent.stop;
    let is_graceful = stop.mode == StopMode::Graceful && !record.intent.deleting;
    let is_up = matches!(
        guest,
        ObservedGuest::Alive(GuestStatus::Running | GuestStatus::Paused | GuestStatus::Unresponsive)
    );
    let cut_after_ms = match step {
        ReconcileStep::Quit | ReconcileStep::Kill if is_up && is_graceful => {
            tracing::warn!(
                deadline_ms = stop.deadline_ms,
                "the guest did not shut down in time; cutting its power"
            );
            Some(stop.deadline_ms)
        }
        ReconcileStep::Kill if is_graceful => return,
        ReconcileStep::Kill | ReconcileStep::PressPowerButton | ReconcileStep::RecordPowerOff => None,
        _ => return,
    };

    let recorded = record
        .launch
        .as_ref()
        .and_then(|launch| launch.power_cut_after_ms);
    if recorded != cut_after_ms {
        store(context, record.id, cut_after_ms).await;
    }
}

async fn store(context: &ReconcilerContext, id: Uuid, cut_after_ms: Option<u32>) {
    let apply = |record: &mut InstanceRecord| {
        if let Some(launch) = &mut record.launch {
            launch.power_cut_after_ms = cut_after_ms;
        }
    };
    context.registry.record_observed(id, apply).await;
}
