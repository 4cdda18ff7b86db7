//! Remembers which disks of a running guest have had I/O errors. The marks are files in the guest's runtime directory,
//! so they outlast the agent but not the guest.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::state::device_name::device_name;

const REPORT_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

fn mark_path(runtime_dir: &Path, disk: usize) -> PathBuf {
    runtime_dir.join(format!("io-error-{disk}"))
}

/// Returns the index of the disk that a hypervisor knows by this name.
pub fn disk_index(name: &str) -> Option<usize> {
    (0..usize::from(u8::MAX)).find(|index| device_name("disk", *index) == name)
}

/// Records an error of the disk with this index.
pub fn record(runtime_dir: &Path, disk: usize) {
    // The hypervisor can write to the directory, so whatever has the name is replaced instead of opened.
    let marked = tempfile::NamedTempFile::new_in(runtime_dir).and_then(|mark| {
        mark.persist(mark_path(runtime_dir, disk))
            .map_err(|error| error.error)
    });
    if let Err(error) = marked {
        tracing::warn!(%error, "cannot record a guest's I/O error");
    }
}

/// Forgets the errors of a disk that has moved to another storage.
pub fn clear(runtime_dir: &Path, disk: usize) {
    let _absent = fs::remove_file(mark_path(runtime_dir, disk));
}

/// Returns whether the disk has had an error within the last day.
pub fn is_recent(runtime_dir: &Path, disk: usize) -> bool {
    has_occurred_within(runtime_dir, disk, REPORT_PERIOD)
}

pub fn has_occurred_within(runtime_dir: &Path, disk: usize, period: Duration) -> bool {
    let marked_at = fs::symlink_metadata(mark_path(runtime_dir, disk)).and_then(|mark| mark.modified());
    marked_at.is_ok_and(|at| at.elapsed().unwrap_or_default() < period)
}
