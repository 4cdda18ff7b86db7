//! Disk space reserved for the instance database. Deleting an instance must be recorded before it frees any
//! space, so the database has to stay writable on a full disk.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

/// Enough for a few hundred database writes.
const RESERVE_BYTES: u64 = 1024 * 1024;

/// A preallocated file that is removed to free space.
#[derive(Debug, Clone)]
pub(super) struct SpaceReserve {
    path: PathBuf,
}

impl SpaceReserve {
    /// Creates the reserve file next to the database.
    pub(super) fn for_database(db_path: &Path) -> Self {
        let reserve = Self {
            path: db_path.with_extension("reserve"),
        };
        reserve.allocate();
        reserve
    }

    /// Preallocates the file unless it exists. Best effort: the disk may be full, and some file systems lack
    /// `fallocate`.
    pub(super) fn allocate(&self) {
        if self.path.exists() {
            return;
        }
        let allocated = File::create(&self.path)
            .is_ok_and(|file| fallocate(&file, FallocateFlags::empty(), 0, RESERVE_BYTES).is_ok());
        if !allocated {
            let _removed = fs::remove_file(&self.path);
        }
    }

    /// Frees the reserved space. Returns `false` if none was reserved.
    pub(super) fn release(&self) -> bool {
        fs::remove_file(&self.path).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_is_released_once_and_reallocated() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = SpaceReserve::for_database(&dir.path().join("ledger.sqlite"));
        assert!(reserve.release() && !reserve.release());
        reserve.allocate();
        assert_eq!(fs::metadata(&reserve.path).unwrap().len(), RESERVE_BYTES);
    }
}
