//! Pause, resume, reset, save and restore, online resize, and rate limits.

use virtio_queue::QueueT;
use vm_memory::GuestMemoryBackend as _;
use vm_memory::bitmap::Bitmap as _;

use super::guest::*;
use crate::config::{BucketConfig, DiskFormat, RateLimits};
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::block::{Block, GrowDiskError};

fn config_capacity(disk: &Block) -> u64 {
    let mut bytes = [0; 8];
    disk.read_config(0, &mut bytes);
    u64::from_le_bytes(bytes)
}

#[test]
fn pause_drains_in_flight_requests_and_pops_no_more() {
    for mut backend in all_backends(4096) {
        let guest = &mut backend.guest;
        let sent: Vec<_> = (0..80)
            .map(|index| guest.queue_request(0, IN, index * 8, &[], 4096))
            .collect();
        guest.disk.queue_notify(0);
        guest.disk.pause();
        let used = guest.driver.take_used(0);
        let queues = guest.disk.queues().unwrap();
        let next: Vec<_> = queues
            .iter()
            .map(|queue| (queue.next_avail(), queue.next_used()))
            .collect();
        assert_eq!(next, [(80, 80)], "{}", backend.name);
        assert_eq!(used.len(), 80);
        for sent in sent {
            assert_eq!(guest.status(sent), OK);
        }
        // No request is popped while the disk is paused.
        guest.queue_request(0, GET_ID, 0, &[], 20);
        guest.disk.queue_notify(0);
        guest.disk.source_ready(0);
        assert_eq!(guest.driver.take_used(0), []);
        assert!(
            guest.driver.take_kick(0),
            "activation should have left a kick pending"
        );
        guest.disk.resume();
        // Resuming schedules the queue, and the pending request is then processed.
        assert!(guest.driver.take_kick(0));
        guest.disk.queue_notify(0);
        assert_eq!(guest.driver.take_used(0).len(), 1);
    }
}

#[test]
fn reset_drops_in_flight_requests_without_completing_them() {
    for mut backend in all_backends(4096) {
        let guest = &mut backend.guest;
        let sent: Vec<_> = (0..80)
            .map(|index| guest.queue_request(0, IN, index, &[], 512))
            .collect();
        guest.disk.queue_notify(0);
        let completed = guest.driver.take_used(0).len();
        guest.disk.reset();
        assert!(guest.disk.queues().is_none());
        assert_eq!(
            guest.driver.take_used(0).len(),
            0,
            "{completed} requests completed before the reset"
        );
        let incomplete = sent
            .iter()
            .filter(|sent| guest.status(**sent) == STATUS_UNSET)
            .count();
        assert_eq!(incomplete + completed, 80);
        // Calls that arrive after the reset are harmless.
        guest.disk.queue_notify(0);
        guest.disk.source_ready(0);
        guest.disk.pause();
        guest.disk.resume();
        guest.driver.reset();
        let features = guest.disk.features();
        guest.disk.activate(guest.driver.activation(features)).unwrap();
        assert_eq!(guest.run(IN, 5, &[], 512).2, sector_data(5), "{}", backend.name);
    }
}

#[test]
fn disk_can_be_dropped_with_requests_in_flight() {
    for mut backend in all_backends(4096) {
        for index in 0..80 {
            backend.guest.queue_request(0, IN, index, &[], 4096);
        }
        backend.guest.disk.queue_notify(0);
        drop(backend);
    }
}

#[test]
fn state_restores_only_onto_same_disk() {
    let file = numbered_image(64);
    let mut config = config(&file);
    config.read_only = true;
    let mut first = open(&config);
    first.write_config(32, &[0]);
    let state = first.save().unwrap();
    let mut second = open(&config);
    second.restore(&state).unwrap();
    assert!(!second.writeback);
    config.id = "data".into();
    assert!(open(&config).restore(&state).is_err());
    config.id = "root".into();
    file.as_file().set_len(63 * 512).unwrap();
    let message = open(&config).restore(&state).unwrap_err().to_string();
    assert_eq!(
        message,
        "the saved state of disk root expects a size of 32768 bytes, but the disk has 32256"
    );
    // If the file has grown, the guest still sees the saved size.
    file.as_file().set_len(1 << 20).unwrap();
    let mut third = open(&config);
    third.restore(&state).unwrap();
    assert_eq!(third.capacity_bytes(), 64 * 512);
}

#[test]
fn malformed_state_is_rejected() {
    let file = numbered_image(64);
    let mut disk = open(&config(&file));
    let state = disk.save().unwrap();
    for length in 0..state.len() {
        assert!(disk.restore(&state[..length]).is_err());
    }
    for bytes in [vec![0xff; 20], vec![0; 4096]] {
        assert!(disk.restore(&bytes).is_err());
    }
    disk.restore(&state).unwrap();
}

#[test]
fn disk_grows_online() {
    for mut backend in all_backends(64) {
        let guest = &mut backend.guest;
        assert_eq!(config_capacity(&guest.disk), 64);
        assert_eq!(guest.run(IN, 100, &[], 512).0, IO_ERROR);
        guest.disk.grow(1 << 20).unwrap();
        assert_eq!(config_capacity(&guest.disk), 2048);
        assert_eq!(guest.run(IN, 64, &[], 512).2, [0; 512], "{}", backend.name);
        assert_eq!(guest.run(OUT, 2047, &[7; 512], 0).0, OK);
        assert_eq!(guest.run(IN, 2047, &[], 512).2, [7; 512]);
        assert_eq!(guest.run(IN, 63, &[], 512).2, sector_data(63));
        // The current size is accepted. A smaller or unaligned size is not.
        guest.disk.grow(1 << 20).unwrap();
        for bytes in [512, (1 << 20) + 100] {
            let result = guest.disk.grow(bytes);
            assert!(
                matches!(result, Err(GrowDiskError::InvalidSize { current: 0x10_0000, requested: wanted }) if wanted == bytes)
            );
        }
        assert_eq!(guest.run(FLUSH, 0, &[], 0).0, OK);
        let (name, reopened) = backend.reopen();
        assert_eq!(reopened.disk.capacity_bytes(), 1 << 20, "{name}");
    }
}

#[test]
fn growing_masks_data_of_larger_backing_file() {
    let dir = tempfile::TempDir::new().unwrap();
    std::fs::write(dir.path().join("base"), vec![0xbb; 1 << 20]).unwrap();
    let mut config = config_with_id("root");
    config.path = dir.path().join("disk");
    config.format = DiskFormat::Qcow2;
    super::images::create_overlay(&config.path, 128 << 10, "base", "raw");
    let mut guest = BlockGuest::new(open(&config));
    guest.disk.grow(1 << 20).unwrap();
    assert_eq!(guest.run(IN, 255, &[], 512).2, [0xbb; 512]);
    assert_eq!(guest.run(IN, 256, &[], 512).2, [0; 512]);
    assert_eq!(guest.run(IN, 2047, &[], 512).2, [0; 512]);
}

#[test]
fn read_only_disk_does_not_extend_its_file() {
    let file = numbered_image(64);
    let mut config = config(&file);
    config.read_only = true;
    let mut disk = open(&config);
    assert!(matches!(disk.grow(1 << 20), Err(GrowDiskError::ReadOnly)));
    assert_eq!(disk.capacity_bytes(), 64 * 512);
    // It does pick up a file that was extended externally.
    file.as_file().set_len(1 << 20).unwrap();
    disk.grow(1 << 20).unwrap();
    assert_eq!(disk.capacity_bytes(), 1 << 20);
}

#[test]
fn rate_limit_delays_requests_without_dropping_them() {
    let file = numbered_image(64);
    let mut config = config(&file);
    config.limit = RateLimits {
        bytes: Some(BucketConfig {
            per_second: 1 << 20,
            burst: 4096,
        }),
        operations: Some(BucketConfig {
            per_second: 200,
            burst: 4,
        }),
    };
    let mut guest = BlockGuest::new(open(&config));
    let start = std::time::Instant::now();
    let sent: Vec<_> = (0..24)
        .map(|index| guest.queue_request(0, IN, index, &[], 512))
        .collect();
    guest.disk.queue_notify(0);
    let used = guest.wait_for_edges(0, 24);
    assert_eq!(used.len(), 24);
    // A burst of 4 requests, then 20 at 200 per second.
    assert!(
        start.elapsed() >= std::time::Duration::from_millis(99),
        "{:?}",
        start.elapsed()
    );
    for (sent, sector) in sent.into_iter().zip(0..) {
        assert_eq!(guest.data(sent), sector_data(sector));
    }
    assert!(guest.disk.stats().throttled > 0);
}

#[test]
fn write_zeroes_counts_against_byte_limit() {
    let file = numbered_image(1024);
    let mut config = config(&file);
    config.limit.bytes = Some(BucketConfig {
        per_second: 1 << 20,
        burst: 4096,
    });
    let mut guest = BlockGuest::new(open(&config));
    // Like any request larger than the burst size, the first one overdraws the bucket.
    for index in 0..2 {
        guest.queue_request(0, WRITE_ZEROES, 0, &encode_range(index * 256, 256, 0), 0);
    }
    let start = std::time::Instant::now();
    guest.disk.queue_notify(0);
    guest.wait_for_edges(0, 2);
    assert!(guest.disk.stats().throttled > 0);
    // 128 KiB at 1 MiB/s.
    assert!(start.elapsed() >= std::time::Duration::from_millis(120));
}

#[test]
fn reads_in_flight_during_reset_mark_pages_dirty() {
    for mut backend in all_backends(4096) {
        let guest = &mut backend.guest;
        let sent: Vec<_> = (0..80)
            .map(|index| guest.queue_request(0, IN, index * 16, &[], 8192))
            .collect();
        let region = guest.driver.memory().iter().next().unwrap();
        (**region).bitmap().reset_dirty();
        guest.disk.queue_notify(0);
        guest.disk.reset();
        for sent in sent {
            let arrived = guest.data(sent) != [0; 8192];
            // Check the middle page, which no other buffer shares.
            let region = guest.driver.memory().iter().next().unwrap();
            let middle = usize::try_from(sent.data).unwrap() + 4096;
            assert!(
                !arrived || (**region).bitmap().dirty_at(middle),
                "{}",
                backend.name
            );
        }
    }
}

#[test]
fn config_space_reports_capacity_and_limits() {
    let file = numbered_image(64);
    let disk = open(&config(&file));
    let read_u32 = |offset: u64| {
        let mut bytes = [0; 4];
        disk.read_config(offset, &mut bytes);
        u32::from_le_bytes(bytes)
    };
    assert_eq!((read_u32(0), read_u32(4)), (64, 0), "capacity, in sectors");
    assert_eq!(read_u32(8), 256 << 10, "size_max");
    assert_eq!(read_u32(12), 254, "seg_max");
    assert_eq!(read_u32(20), 512, "blk_size");
    assert_eq!(read_u32(36), 4 << 20, "max_discard_sectors");
    assert_eq!(read_u32(40), 1, "max_discard_seg");
    assert_eq!(read_u32(48), 4 << 20, "max_write_zeroes_sectors");
    assert_eq!(read_u32(52), 1, "max_write_zeroes_seg");
    assert_eq!(read_u32(56), 1, "write_zeroes_may_unmap");
    for offset in [60, 4096, u64::MAX] {
        assert_eq!(read_u32(offset), 0);
    }
}
