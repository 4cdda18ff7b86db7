//! Stalls writes when the host runs out of disk space (`ENOSPC` or `EDQUOT`).
//!
//! A guest treats a failed write as a broken disk, and its file system goes read-only, although space may be
//! freed soon. Such a write is therefore not completed. It stays in its slot while the VM is paused, and is
//! retried in full when the VM resumes.
//!
//! Threat: a guest can fill the host's disk deliberately. Stalled writes occupy only the guest's own slots,
//! and the resulting pause affects only its own VM.

use std::io;

use super::Block;
use super::dispatch::InFlightRequest;
use super::operation::{DiskOp, IoCompletion};
use super::request::RequestStatus;

/// Asks for the VM to be paused. Returns `false` if the request cannot be delivered, in which case the write
/// fails.
pub type NoSpaceHandler = Box<dyn Fn() -> bool + Send>;

/// A disk's writes that are waiting for free space on the host.
#[derive(Default)]
pub struct StalledWrites {
    /// Without a handler, writes fail instead of stalling.
    handler: Option<NoSpaceHandler>,
    slots: Vec<u16>,
    /// Whether the device thread should retry the writes.
    retry: bool,
}

impl StalledWrites {
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns whether writes are stalled with no retry scheduled.
    fn is_waiting_for_space(&self) -> bool {
        !self.is_empty() && !self.retry
    }

    /// Returns whether an operation that failed with `error` should stall. Calls the handler if it is the
    /// first to do so.
    pub fn should_stall(&self, op: &DiskOp, error: &io::Error) -> bool {
        let is_retryable = match op {
            DiskOp::Write { .. } | DiskOp::WriteZeroes { .. } => true,
            // Retrying a flush does not rewrite the data that the failed one dropped.
            DiskOp::Read { .. } | DiskOp::Flush | DiskOp::Discard { .. } => false,
        };
        let is_full = matches!(
            error.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        );
        let notify = || self.handler.as_ref().is_some_and(|notify| notify());
        // Only the first stalled write calls the handler.
        is_retryable && is_full && (!self.is_empty() || notify())
    }

    /// Stalls the operation in `slot`.
    pub fn push(&mut self, slot: u16) {
        self.slots.push(slot);
    }

    /// Schedules or cancels a retry on the device thread.
    pub fn set_retry(&mut self, retry: bool) {
        self.retry = retry;
    }

    /// Removes and returns all stalled slots.
    pub fn take_slots(&mut self) -> Vec<u16> {
        self.retry = false;
        std::mem::take(&mut self.slots)
    }
}

impl Block {
    /// Makes writes stall instead of failing when the host is out of space. The device thread calls `handler`
    /// for the first such write. The handler should have the VM paused until space may be available again.
    pub fn on_no_space(&mut self, handler: impl Fn() -> bool + Send + 'static) {
        self.stalled_writes.handler = Some(Box::new(handler));
    }

    /// Returns whether writes are waiting for free space. Writes scheduled for a retry do not count; if they
    /// stall again, the handler is called again.
    pub fn is_waiting_for_space(&self) -> bool {
        self.stalled_writes.is_waiting_for_space()
    }

    /// Restarts the stalled writes if a retry is scheduled. Does nothing while paused, because a snapshot
    /// would find an in-flight request in neither ring.
    pub(super) fn retry_stalled(&mut self) {
        if !self.stalled_writes.retry || self.active.as_ref().is_none_or(|active| active.paused) {
            return;
        }
        for slot in self.stalled_writes.take_slots() {
            let entry = self.in_flight.get_mut(usize::from(slot));
            let Some(InFlightRequest { op, data, .. }) = entry.and_then(|entry| entry.as_ref()) else {
                continue;
            };
            if let Err(error) = self.engine.start(slot, *op, data) {
                self.handle_completion(IoCompletion {
                    slot,
                    result: Err(error),
                });
            }
        }
    }

    /// Drops the stalled writes without completing them.
    pub(super) fn drop_stalled(&mut self) {
        for slot in self.stalled_writes.take_slots() {
            let _dropped = self.release_slot(slot);
        }
    }

    /// Logs and counts an I/O error that did not stall, and returns the status for the driver.
    pub(super) fn record_error(&mut self, error: &io::Error) -> RequestStatus {
        let device = std::sync::Arc::clone(&self.name);
        crate::log::log_once(
            &format!("{device} {:?}", error.kind()),
            &format_args!("{device}: {error}"),
        );

        let is_storage_fault = matches!(
            error.raw_os_error(),
            Some(libc::EIO | libc::ENODATA | libc::EROFS | libc::ESTALE)
        );
        self.stats.errors += 1;
        self.stats.storage_errors += u64::from(is_storage_fault);
        RequestStatus::IoError
    }
}
