//! Per-region page tracking: dirty pages and file-backed ranges.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use vm_memory::bitmap::{AtomicBitmap, Bitmap, NewBitmap, RefSlice, WithBitmapSlice};

/// Tracks which pages of a region devices have written, and which are mapped copy-on-write from a file.
#[derive(Debug, Default)]
pub struct PageTracker {
    dirty: AtomicBitmap,
    /// Page-aligned byte offsets. There are only a few ranges, and they are fixed before the guest runs.
    file_ranges: Mutex<Vec<Range<u64>>>,
}

impl PageTracker {
    /// Records that a range of byte offsets is now mapped from a file.
    pub(super) fn add_file_range(&self, range: Range<u64>) {
        self.lock_ranges().push(range);
    }

    /// Returns the file-backed ranges as byte offsets.
    pub fn file_ranges(&self) -> Vec<Range<u64>> {
        self.lock_ranges().clone()
    }

    /// Clears the dirty bitmap.
    pub fn reset_dirty(&self) {
        self.dirty.reset();
    }

    /// Locks the list. Poisoning is ignored, because no operation can leave the list inconsistent.
    fn lock_ranges(&self) -> MutexGuard<'_, Vec<Range<u64>>> {
        self.file_ranges.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> WithBitmapSlice<'a> for PageTracker {
    type S = RefSlice<'a, Self>;
}

impl Bitmap for PageTracker {
    fn mark_dirty(&self, offset: usize, len: usize) {
        self.dirty.mark_dirty(offset, len);
    }

    fn dirty_at(&self, offset: usize) -> bool {
        self.dirty.dirty_at(offset)
    }

    fn slice_at(&self, offset: usize) -> RefSlice<'_, Self> {
        RefSlice::new(self, offset)
    }
}

impl NewBitmap for PageTracker {
    fn with_len(len: usize) -> Self {
        Self {
            dirty: AtomicBitmap::with_len(len),
            file_ranges: Mutex::default(),
        }
    }
}
