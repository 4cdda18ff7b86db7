//! Kernel samepage merging (KSM). Source: the kernel's `Documentation/admin-guide/mm/ksm.rst`.

use std::fs;
use std::path::Path;

use api::Mib;

use crate::sys::fs::{FileError, file_error};

const SYSFS_DIR: &str = "/sys/kernel/mm/ksm";
/// About 100 MiB per second. At the kernel's default, two passes over 32 GiB take an hour.
const PAGES_PER_SCAN: u64 = 500;

fn read(name: &str) -> Option<u64> {
    fs::read_to_string(Path::new(SYSFS_DIR).join(name))
        .ok()?
        .trim()
        .parse()
        .ok()
}

fn write(name: &str, value: u64) -> Result<(), FileError> {
    let path = Path::new(SYSFS_DIR).join(name);
    fs::write(&path, value.to_string()).map_err(file_error("write", &path))
}

/// Starts or stops merging. Merged pages stay merged, because separating all at once could exhaust the memory.
pub(super) fn set_running(should_run: bool) -> Result<(), FileError> {
    if is_sharing_pages() == should_run {
        return Ok(());
    }
    if should_run && read("pages_to_scan") < Some(PAGES_PER_SCAN) {
        // The kernel refuses this while its advisor sets the rate.
        let _optional = write("pages_to_scan", PAGES_PER_SCAN);
    }
    write("run", should_run.into())
}

/// Returns whether the kernel merges pages, whoever has started that.
pub fn is_sharing_pages() -> bool {
    read("run") == Some(1)
}

/// Returns the memory that merging saves.
pub fn memory_saved_by_sharing() -> Mib {
    Mib::floor_from_bytes(
        read("pages_sharing")
            .unwrap_or(0)
            .saturating_mul(rustix::param::page_size() as u64),
    )
}
