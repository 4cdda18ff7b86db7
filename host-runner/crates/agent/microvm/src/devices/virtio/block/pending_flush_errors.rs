//! Writeback errors that have not been reported to the guest yet.
//!
//! A VM snapshot is valid only together with the disk files as they were at that moment, so taking one syncs
//! them. The kernel reports a lost write only once, to the next sync of the file, regardless of the caller.
//! If a snapshot's sync consumes that error, it is stored here and fails the guest's next flush. Snapshots
//! fail until then.

use std::io;

use super::Block;
use crate::devices::virtio::DeviceStateError;

/// Reasons why a disk's file may lack data that the guest has written.
#[derive(Debug, Default)]
pub struct PendingFlushErrors {
    /// The last write of qcow2 metadata failed. A retry may succeed.
    pub(super) metadata: Option<io::Error>,
    /// Writes that were already completed to the guest have been permanently lost.
    pub(super) writeback: Option<io::Error>,
}

impl PendingFlushErrors {
    /// Describes why the file is incomplete, or returns `None` if there is no pending error.
    pub fn reason(&self) -> Option<String> {
        let writeback = self
            .writeback
            .as_ref()
            .map(|error| ("the host failed to write back data", error));
        let metadata = || {
            let error = self.metadata.as_ref()?;
            Some(("cannot write qcow2 metadata", error))
        };
        let (cause, error) = writeback.or_else(metadata)?;
        Some(format!("is incomplete: {cause}: {error}"))
    }

    /// Records a writeback error. Only the first one is kept.
    pub fn record_writeback_error(&mut self, error: io::Error) {
        self.writeback.get_or_insert(error);
    }

    /// Clears the writeback error and returns whether there was one, in which case the guest's flush must
    /// fail.
    pub fn take_writeback_error(&mut self) -> bool {
        self.writeback.take().is_some()
    }
}

impl Block {
    /// Writes cached qcow2 metadata to the file. A failure is recorded for [`save`](super::state::save) to
    /// report.
    pub(super) fn flush_metadata(&mut self) {
        self.pending_errors.metadata = self.image.flush_metadata().err();
        if let Some(error) = &self.pending_errors.metadata {
            crate::log::log_once(
                &format!("{} metadata", self.name),
                &format_args!("{}: cannot write qcow2 metadata: {error}", self.name),
            );
        }
    }

    /// Makes all guest writes durable for a snapshot. The disk must be paused or inactive.
    ///
    /// # Errors
    /// Fails if the sync fails, or if an earlier writeback error has not been reported to the guest yet. The
    /// VM can still be resumed.
    pub fn make_durable(&mut self) -> Result<(), DeviceStateError> {
        if self.read_only {
            return Ok(());
        }
        self.flush_metadata();
        if self.pending_errors.writeback.is_none()
            && let Err(error) = self.image.sync()
        {
            self.pending_errors.record_writeback_error(error);
        }
        self.check_pending_errors()
    }

    /// Fails if the file is known to lack any of the guest's writes.
    pub(super) fn check_pending_errors(&self) -> Result<(), DeviceStateError> {
        match self.pending_errors.reason() {
            None => Ok(()),
            Some(reason) => Err(DeviceStateError {
                device: self.name.to_string(),
                reason,
            }),
        }
    }
}
