//! Fuzz targets for the block device: one for driver input and one for qcow2 images.

#![expect(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "fuzzing code: a setup failure should abort the run"
)]

use std::path::PathBuf;
use std::sync::Arc;

use super::Block;
use super::engine::IoEngine;
use crate::config::{DiskConfig, DiskFormat, RateLimits};
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::testing::{self, GuestBuffer, MockDriver, memfd_file};

fn config(path: PathBuf, format: DiskFormat) -> DiskConfig {
    DiskConfig {
        id: "fuzz".into(),
        path,
        format,
        read_only: false,
        direct: false,
        limit: RateLimits::default(),
    }
}

/// Drives a small raw disk with fuzzer input. The first bit selects the thread pool or, if the kernel permits
/// it, `io_uring`.
pub fn fuzz(data: &[u8]) {
    let (_file, path) = memfd_file(&[0x11; 16 << 10]);
    let mut disk = Block::open(&config(path, DiskFormat::Raw), 2, || {}).unwrap();
    let (use_threads, data) = match data.split_first() {
        Some((first, rest)) => (first & 1 == 1, rest),
        None => (false, data),
    };
    if use_threads {
        disk.engine = IoEngine::new(Arc::clone(&disk.image), false, "fuzz".into(), || {}).unwrap();
    }
    let mut driver = MockDriver::new(&disk.queue_sizes());
    testing::fuzz_device(data, &mut driver, &mut disk);
}

/// File descriptor of the raw backing file. The image is opened through `/proc/self/fd`, so this number also
/// works as a relative backing file name.
const BACKING_FD: i32 = 90;

/// Opens `image` as a qcow2 disk and, if that succeeds, reads, writes, zeroes and grows it. An image that
/// names `90` as its backing file gets a raw one.
pub fn fuzz_qcow2(image: &[u8]) {
    let (backing, _) = memfd_file(&vec![0x22; 32 << 10]);
    let _backing = rustix::io::fcntl_dupfd_cloexec(&backing, BACKING_FD).unwrap();
    let (_file, path) = memfd_file(image);
    let Ok(mut disk) = Block::open(&config(path, DiskFormat::Qcow2), 1, || {}) else {
        return;
    };
    let mut driver = MockDriver::new(&disk.queue_sizes());
    let features = disk.features();
    disk.activate(driver.activation(features)).unwrap();
    let last = (disk.capacity_bytes() / super::SECTOR_BYTES).saturating_sub(8);
    for sector in [0, 8, 1000, last] {
        // Read, write, write zeroes without and with unmap, discard, flush, read.
        for (request_type, flags) in [(0, 0), (1, 0), (13, 0), (13, 1), (11, 0), (4, 0), (0, 0)] {
            queue_request(&mut driver, request_type, sector, flags);
        }
        disk.queue_notify(0);
        disk.pause();
        disk.resume();
        let _completions = driver.take_used(0);
    }
    let _may_fail = disk.grow(disk.capacity_bytes() + (1 << 20));
}

fn queue_request(driver: &mut MockDriver, request_type: u32, sector: u64, flags: u32) {
    let mut header = request_type.to_le_bytes().to_vec();
    header.extend([0; 4]);
    header.extend(sector.to_le_bytes());
    let header = GuestBuffer::readable(driver.alloc_with(&header), 16);
    let status = GuestBuffer::writable(driver.alloc(1), 1);
    let data = driver.alloc(4096);
    let mut range = sector.to_le_bytes().to_vec();
    range.extend(8_u32.to_le_bytes());
    range.extend(flags.to_le_bytes());
    let payload = match request_type {
        0 => GuestBuffer::writable(data, 4096),
        1 => GuestBuffer::readable(data, 4096),
        _ => GuestBuffer::readable(driver.alloc_with(&range), 16),
    };
    driver.add_chain(0, &[header, payload, status]);
}
