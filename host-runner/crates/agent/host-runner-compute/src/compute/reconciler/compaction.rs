//! Merges the layers of an instance's disks in the background.
//!
//! A disk step normally interrupts compaction, which loses the merge in progress. If snapshots come faster than a
//! merge takes, the chains only grow, so near their limit the steps wait for compaction instead.

use std::path::PathBuf;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::disk_steps::{is_switch_incomplete, retained_layers, spare_layers};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::InstanceRecord;
use crate::storage::disks::has_pins;
use crate::storage::volume::Volume;
use crate::sys::blocking::{BlockingTask, spawn_blocking_thread};

/// Layers that are kept free for a disk move or the end of a migration, neither of which can wait.
const RESERVED_SPARE_LAYERS: usize = 2;

/// Returns whether a disk has so many layers that compaction must come before the next snapshot.
pub async fn is_urgent(files: &InstanceFiles, record: &InstanceRecord) -> bool {
    // A disk that cannot be read is left to the snapshot, which reports the cause.
    let Ok(disks) = files.volumes(record.id, &record.spec.disks) else {
        return false;
    };
    spare_layers(disks)
        .await
        .is_ok_and(|spare| spare <= RESERVED_SPARE_LAYERS)
}

/// Background task that merges disk layers, whether or not the guest is running.
#[derive(Debug)]
pub struct Compaction {
    /// The directory of a running instance, if a backup or a transfer had pinned its layers at the start.
    pinned_dir: Option<PathBuf>,
    /// Whether a disk step waits for this compaction to finish.
    pub is_awaited: bool,
    task: BlockingTask<()>,
    cancel: CancellationToken,
}

impl Compaction {
    /// Starts compacting `disks`. With `offline`, the caller guarantees that no guest runs until the task has
    /// stopped. Returns `None` if a guest may be writing to a layer that could be merged.
    pub fn start(
        files: &InstanceFiles,
        disks: Vec<Arc<dyn Volume>>,
        record: &InstanceRecord,
        offline: bool,
    ) -> Option<Self> {
        if !offline && is_switch_incomplete(files, record.id) {
            return None;
        }

        // The retained layers are fixed from here on, so the worker stops this task before any disk step.
        let cancel = CancellationToken::new();
        let (retained, task_cancel, id) = (retained_layers(record, None), cancel.clone(), record.id);
        let work = move || {
            let mut on_progress = |_percent: u8| {
                if task_cancel.is_cancelled() {
                    std::ops::ControlFlow::Break(())
                } else {
                    std::ops::ControlFlow::Continue(())
                }
            };

            for disk in disks {
                loop {
                    match disk.compact(&retained, offline, &mut on_progress) {
                        Ok(true) => tracing::info!(instance = %id, "merged disk layers"),
                        Ok(false) => break,
                        Err(error) => {
                            let error = &error as &dyn std::error::Error;
                            tracing::debug!(instance = %id, error, "cannot merge disk layers");
                            break;
                        }
                    }
                }
            }
        };
        Some(Self {
            pinned_dir: Some(files.state_dir(id)).filter(|dir| !offline && has_pins(dir)),
            is_awaited: false,
            task: spawn_blocking_thread(work),
            cancel,
        })
    }

    /// Returns whether the worker has something to do as soon as this compaction ends, or its pins are released.
    pub fn needs_polling(&self) -> bool {
        self.is_awaited || self.pinned_dir.is_some()
    }

    /// Returns whether another compaction could merge layers that this one found pinned.
    pub fn has_outlived_pins(&self) -> bool {
        self.pinned_dir.as_deref().is_some_and(|dir| !has_pins(dir))
    }

    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }

    /// Cancels the compaction and waits for its thread. Completed merges are kept.
    pub async fn stop(mut self) {
        self.cancel.cancel();
        // A task that panicked has also stopped.
        let _finished = (&mut self.task).await;
    }
}

impl Drop for Compaction {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::super::disk_steps::{clear_switch_marker, switch_marker_path};
    use super::*;
    use crate::state::testing::record;

    #[test]
    fn online_compaction_waits_for_layer_switch() {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(&dir.path().join("state"), &dir.path().join("run")).unwrap();
        let record = record(512, 1_000);
        std::fs::create_dir_all(files.runtime_dir(record.id)).unwrap();
        std::fs::write(switch_marker_path(&files, record.id), "").unwrap();
        let starts = |offline| Compaction::start(&files, Vec::new(), &record, offline).is_some();
        assert_eq!((starts(false), starts(true)), (false, true));
        clear_switch_marker(&files, record.id).unwrap();
        assert!(starts(false));
    }
}
