//! The progress of a restore, shared with whoever reports it.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Default)]
pub struct RestoreProgress {
    missing: AtomicU64,
    total: AtomicU64,
}

impl RestoreProgress {
    pub fn reset(&self, total_bytes: u64) {
        self.missing.store(total_bytes, Ordering::Relaxed);
        self.total.store(total_bytes, Ordering::Relaxed);
    }

    pub fn set_missing(&self, bytes: u64) {
        self.missing.store(bytes, Ordering::Relaxed);
    }

    /// Reports a step that is measured in percent instead of bytes.
    pub fn set_percent(&self, percent: u8) {
        self.reset(100);
        self.set_missing(100_u8.saturating_sub(percent).into());
    }

    /// Returns `None` until the total size is known.
    pub fn percent(&self) -> Option<u8> {
        let total = self.total.load(Ordering::Relaxed);
        let done = total.saturating_sub(self.missing.load(Ordering::Relaxed));
        u8::try_from(done.saturating_mul(100).checked_div(total)?).ok()
    }
}
