//! Fuzz target for the kernel loader.

use vm_memory::GuestAddress;

use super::{debug_info, load};
use crate::config::BootConfig;
use crate::devices::virtio::testing::memfd_file;
use crate::memory::{self, MemoryBacking};

/// Loads `data` as a kernel image. The first byte selects the file size and whether there is an initrd.
///
/// # Panics
/// Panics if the debug extents are not page-aligned, sorted, disjoint and within the file.
pub fn fuzz(data: &[u8]) {
    let Some((options, kernel)) = data.split_first() else {
        return;
    };
    let Ok(memory) = memory::create(32, MemoryBacking::Shared) else {
        return;
    };
    let (file, path) = memfd_file(kernel);
    // Pad the file with zeroes, because a header may declare a large kernel.
    let length = (u64::from(options >> 2) << 14).max(kernel.len() as u64);
    if file.set_len(length).is_err() {
        return;
    }
    let extents = debug_info::find_extents(&file);
    let is_aligned = |at: u64| at.is_multiple_of(4096);
    let mut previous_end = 0;
    for extent in extents {
        assert!(
            previous_end <= extent.file.start
                && extent.file.start < extent.file.end
                && extent.file.end <= length
        );
        assert!(is_aligned(extent.file.start) && is_aligned(extent.file.end) && is_aligned(extent.address));
        previous_end = extent.file.end;
    }
    let boot = BootConfig {
        initrd: (options & 2 != 0).then(|| path.clone()),
        kernel: path,
        command_line: "quiet".to_owned(),
    };
    let _result = load(&boot, &memory, GuestAddress(0xe_0000));
}
