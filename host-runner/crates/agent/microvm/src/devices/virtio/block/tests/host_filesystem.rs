//! Host file system behaviour: missing `fallocate` modes, truncated files and direct I/O.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;

use tempfile::NamedTempFile;

use super::guest::*;
use crate::config::DiskConfig;
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::block::{Block, OpenDiskError};
use crate::devices::virtio::testing::GuestBuffer;

/// Creates a disk on a memfd, which supports hole punching but not `FALLOC_FL_ZERO_RANGE`.
fn memfd_disk() -> (File, DiskConfig) {
    let fd = rustix::fs::memfd_create("disk", rustix::fs::MemfdFlags::CLOEXEC).unwrap();
    let mut file = File::from(fd);
    for sector in 0..8192 {
        file.write_all(&sector_data(sector)).unwrap();
    }
    let mut config = config_with_id("root");
    config.path = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
    (file, config)
}

#[test]
fn write_zeroes_falls_back_to_explicit_writes() {
    for use_threads in [false, true] {
        let (_file, config) = memfd_disk();
        let mut guest = BlockGuest::new(open_with(&config, use_threads));
        // Larger than one write of zeroes, and not a multiple of the page size.
        assert_eq!(guest.run(WRITE_ZEROES, 0, &encode_range(3, 7001, 0), 0).0, OK);
        assert_eq!(guest.run(IN, 2, &[], 512).2, sector_data(2));
        for sector in [3, 2050, 2051, 7003] {
            assert_eq!(guest.run(IN, sector, &[], 512).2, [0; 512], "{sector}");
        }
        assert_eq!(guest.run(IN, 7004, &[], 512).2, sector_data(7004));
        assert_eq!(guest.run(FLUSH, 0, &[], 0).0, OK);
    }
}

#[test]
fn truncated_file_fails_reads_and_is_extended_by_writes() {
    for use_threads in [false, true] {
        let (file, config) = memfd_disk();
        let mut guest = BlockGuest::new(open_with(&config, use_threads));
        file.set_len(100 * 512 + 100).unwrap();
        assert_eq!(guest.run(IN, 99, &[], 512).0, OK);
        // Only the first of the two sectors is complete.
        assert_eq!(guest.run(IN, 99, &[], 1024).0, IO_ERROR);
        assert_eq!(guest.run(IN, 200, &[], 512).0, IO_ERROR);
        assert_eq!(guest.run(OUT, 200, &[1; 512], 0).0, OK);
        assert_eq!(guest.run(IN, 200, &[], 512).2, [1; 512]);
    }
}

/// Opens a numbered 64-sector disk with direct I/O. Returns `None` if the file system rejects that with an
/// expected error.
fn direct_io_disk(use_threads: bool) -> Option<(NamedTempFile, BlockGuest)> {
    let file = NamedTempFile::new_in(std::env::current_dir().unwrap()).unwrap();
    let bytes: Vec<u8> = (0..64).flat_map(sector_data).collect();
    std::fs::write(file.path(), bytes).unwrap();
    let mut config = config(&file);
    config.direct = true;
    match Block::open(&config, 1, || {}) {
        Ok(disk) => {
            drop(disk);
            Some((file, BlockGuest::new(open_with(&config, use_threads))))
        }
        Err(OpenDiskError::Open { err, .. }) => {
            assert_eq!(err.raw_os_error(), Some(libc::EINVAL));
            None
        }
        Err(error) => {
            assert!(
                matches!(error, OpenDiskError::DirectIoUnsupported { .. }),
                "{error}"
            );
            None
        }
    }
}

/// Runs a read or write with the given data buffers and returns its status.
fn transfer(guest: &mut BlockGuest, request_type: u32, sector: u64, data: &[GuestBuffer]) -> u8 {
    let header = guest.alloc_header(request_type, sector);
    let status = guest.driver.alloc_with(&[STATUS_UNSET]);
    let mut buffers = vec![GuestBuffer::readable(header, 16)];
    buffers.extend(data);
    buffers.push(GuestBuffer::writable(status, 1));
    guest.driver.add_chain(0, &buffers);
    guest.disk.queue_notify(0);
    guest.wait_for(0, 1);
    guest.driver.read_bytes(status, 1)[0]
}

#[test]
fn direct_io_handles_aligned_buffers() {
    let Some((_file, mut guest)) = direct_io_disk(false) else {
        return;
    };
    let buffer = guest.driver.alloc(3 * 4096).next_multiple_of(4096);
    let status = transfer(&mut guest, IN, 8, &[GuestBuffer::writable(buffer, 4096)]);
    assert_eq!(
        (status, guest.driver.read_bytes(buffer, 512)),
        (OK, sector_data(8))
    );
}

#[test]
fn direct_io_handles_unaligned_buffers() {
    for use_threads in [false, true] {
        let Some((file, mut guest)) = direct_io_disk(use_threads) else {
            return;
        };
        let buffer = guest.driver.alloc(64 << 10).next_multiple_of(4096) + 3;
        let buffers = [
            GuestBuffer::writable(buffer, 100),
            GuestBuffer::writable(buffer + 5000, 3 * 512 - 100),
        ];
        assert_eq!(transfer(&mut guest, IN, 8, &buffers), OK);
        assert_eq!(guest.driver.read_bytes(buffer, 100), sector_data(8)[..100]);
        let rest = [&sector_data(8)[100..], &sector_data(9), &sector_data(10)].concat();
        assert_eq!(guest.driver.read_bytes(buffer + 5000, 3 * 512 - 100), rest);
        // Aligned addresses, but lengths that are not multiples of the block size.
        let odd_lengths = [
            GuestBuffer::writable(buffer - 3, 1),
            GuestBuffer::writable(buffer + 4093, 511),
        ];
        assert_eq!(transfer(&mut guest, IN, 20, &odd_lengths), OK);
        assert_eq!(guest.driver.read_bytes(buffer + 4093, 511), sector_data(20)[1..]);

        let data = guest.driver.alloc_with(&[7; 1025]) + 1;
        assert_eq!(
            transfer(&mut guest, OUT, 5, &[GuestBuffer::readable(data, 1024)]),
            OK
        );
        assert_eq!(guest.run(FLUSH, 0, &[], 0).0, OK);
        assert_eq!(read_file_sectors(&file, 5, 2), [7; 1024]);
        assert_eq!(read_file_sectors(&file, 7, 1), sector_data(7));
    }
}
