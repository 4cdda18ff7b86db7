//! Valid requests, run against the `io_uring`, thread pool and qcow2 backends.

use std::os::unix::fs::MetadataExt;

use virtio_queue::QueueT;

use super::guest::*;
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::block::{BlockStats, IN_FLIGHT_BYTES_MAX, QUEUES_MAX};
use crate::devices::virtio::testing::GuestBuffer;

#[test]
fn read_returns_disk_contents() {
    for mut backend in all_backends(64) {
        let (status, written, data) = backend.guest.run(IN, 7, &[], 1024);
        assert_eq!((status, written), (OK, 1025), "{}", backend.name);
        assert_eq!(
            data,
            [sector_data(7), sector_data(8)].concat(),
            "{}",
            backend.name
        );
    }
}

#[test]
fn write_changes_only_its_own_sectors() {
    for mut backend in all_backends(64) {
        let (status, written, _) = backend.guest.run(OUT, 3, &[0x5a; 1024], 0);
        assert_eq!((status, written), (OK, 1), "{}", backend.name);
        let (_, _, data) = backend.guest.run(IN, 2, &[], 4 * 512);
        let expected = [sector_data(2), vec![0x5a; 1024], sector_data(5)].concat();
        assert_eq!(data, expected, "{}", backend.name);
    }
}

#[test]
fn flushed_write_survives_reopen() {
    for mut backend in all_backends(64) {
        assert_eq!(backend.guest.run(OUT, 9, &[0x77; 512], 0).0, OK);
        assert_eq!(backend.guest.run(FLUSH, 0, &[], 0).0, OK);
        let (name, mut next) = backend.reopen();
        assert_eq!(next.run(IN, 9, &[], 512).2, [0x77; 512], "{name}");
        assert_eq!(next.run(IN, 10, &[], 512).2, sector_data(10), "{name}");
    }
}

#[test]
fn writes_succeed_without_flush_feature() {
    for backend in all_backends(64) {
        let mut guest = backend.guest;
        guest.disk.reset();
        guest.driver.reset();
        let range_features = 1 << 13 | 1 << 14;
        guest
            .disk
            .activate(guest.driver.activation(range_features))
            .unwrap();
        assert_eq!(guest.run(OUT, 9, &[0x77; 512], 0).0, OK, "{}", backend.name);
        assert_eq!(
            guest.run(DISCARD, 0, &encode_range(8, 8, 0), 0).0,
            OK,
            "{}",
            backend.name
        );
        assert_eq!(
            guest.run(WRITE_ZEROES, 0, &encode_range(8, 8, 0), 0).0,
            OK,
            "{}",
            backend.name
        );
        assert_eq!(guest.run(IN, 9, &[], 512).2, [0; 512], "{}", backend.name);
    }
}

#[test]
fn driver_can_toggle_write_cache() {
    let file = numbered_image(64);
    let mut guest = BlockGuest::new(open(&config(&file)));
    let writeback = |guest: &BlockGuest| {
        let mut byte = [9];
        guest.disk.read_config(32, &mut byte);
        byte[0]
    };
    assert_eq!(writeback(&guest), 1);
    assert!(!guest.disk.request_context().durable);
    guest.disk.write_config(32, &[0]);
    assert_eq!(writeback(&guest), 0);
    assert!(guest.disk.request_context().durable);
    assert_eq!(guest.run(OUT, 1, &[1; 512], 0).0, OK);
    guest.disk.write_config(32, &[1]);
    assert!(!guest.disk.request_context().durable);
    guest.disk.write_config(32, &[0]);
    guest.disk.reset();
    assert_eq!(writeback(&guest), 1);
}

#[test]
fn write_zeroes_works_with_and_without_unmap() {
    for flags in [0, 1] {
        for mut backend in all_backends(2048) {
            let (name, guest) = (backend.name, &mut backend.guest);
            // Neither end is aligned to a host block or a cluster.
            assert_eq!(
                guest.run(WRITE_ZEROES, 0, &encode_range(5, 1500, flags), 0).0,
                OK,
                "{name}"
            );
            assert_eq!(guest.run(IN, 4, &[], 512).2, sector_data(4), "{name}");
            for sector in [5, 700, 1504] {
                assert_eq!(guest.run(IN, sector, &[], 512).2, [0; 512], "{name}");
            }
            assert_eq!(guest.run(IN, 1505, &[], 512).2, sector_data(1505), "{name}");
        }
    }
}

#[test]
fn discard_frees_host_space_and_keeps_other_data() {
    let file = numbered_image(4096);
    file.as_file().sync_all().unwrap();
    let before = file.as_file().metadata().unwrap().blocks();
    let mut guest = BlockGuest::new(open(&config(&file)));
    assert_eq!(guest.run(DISCARD, 0, &encode_range(8, 4000, 0), 0).0, OK);
    assert_eq!(guest.run(IN, 7, &[], 512).2, sector_data(7));
    assert_eq!(guest.run(IN, 4008, &[], 512).2, sector_data(4008));
    let metadata = file.as_file().metadata().unwrap();
    assert!(
        metadata.blocks() + 3000 < before,
        "{before} blocks before the discard, {} after",
        metadata.blocks()
    );
    assert_eq!(metadata.len(), 4096 * 512);
}

#[test]
fn serial_number_is_disk_id() {
    let file = numbered_image(8);
    let mut guest = BlockGuest::new(open(&config(&file)));
    let (status, written, data) = guest.run(GET_ID, 0, &[], 20);
    assert_eq!((status, written), (OK, 21));
    assert_eq!(&data, b"root\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0");
    // A short buffer gets a truncated ID. A long one is untouched past 20 bytes.
    assert_eq!(guest.run(GET_ID, 0, &[], 2).2, b"ro");
    assert_eq!(guest.run(GET_ID, 0, &[], 22).2[20..], [0, 0]);
}

#[test]
fn request_can_span_descriptors_arbitrarily() {
    for mut backend in all_backends(64) {
        let guest = &mut backend.guest;
        let header = guest.alloc_header(IN, 1);
        let buffer = guest.driver.alloc(2000);
        let buffers = [
            GuestBuffer::readable(header, 5),
            GuestBuffer::readable(header + 5, 11),
            GuestBuffer::writable(buffer, 1),
            GuestBuffer::writable(buffer + 1, 700),
            GuestBuffer::writable(buffer + 701, 0),
            // The end of the data shares a descriptor with the status byte.
            GuestBuffer::writable(buffer + 701, 324),
        ];
        for indirect in [false, true] {
            let head = if indirect {
                guest.driver.add_indirect_chain(0, &buffers)
            } else {
                guest.driver.add_chain(0, &buffers)
            };
            guest.disk.queue_notify(0);
            assert_eq!(guest.wait_for(0, 1), [(head, 1025)], "{}", backend.name);
            let expected = [sector_data(1), sector_data(2), vec![OK]].concat();
            assert_eq!(
                guest.driver.read_bytes(buffer, 1025),
                expected,
                "{}",
                backend.name
            );
        }
    }
}

#[test]
fn request_with_maximum_segments_completes() {
    for mut backend in all_backends(4096) {
        let guest = &mut backend.guest;
        let header = guest.alloc_header(IN, 100);
        let buffer = guest.driver.alloc(254 * 4608);
        let status = guest.driver.alloc_with(&[STATUS_UNSET]);
        let mut buffers = vec![GuestBuffer::readable(header, 16)];
        buffers.extend((0..254).map(|index| GuestBuffer::writable(buffer + index * 4608, 4608)));
        buffers.push(GuestBuffer::writable(status, 1));
        let head = guest.driver.add_chain(0, &buffers);
        guest.disk.queue_notify(0);
        assert_eq!(guest.wait_for(0, 1), [(head, 254 * 4608 + 1)]);
        let expected: Vec<u8> = (100..100 + 254 * 9).flat_map(sector_data).collect();
        assert!(
            guest.driver.read_bytes(buffer, 254 * 4608) == expected,
            "{}",
            backend.name
        );
        assert_eq!(guest.driver.read_bytes(status, 1), [OK]);
    }
}

#[test]
fn more_requests_than_slots_complete_exactly_once() {
    for mut backend in all_backends(4096) {
        let guest = &mut backend.guest;
        let mut sent = Vec::new();
        for round in 0..3 {
            // 85 requests of three descriptors each fill the 256-entry table.
            let batch: Vec<_> = (0..85)
                .map(|index| guest.queue_request(0, IN, round * 85 + index, &[], 512))
                .collect();
            guest.disk.queue_notify(0);
            let used = guest.wait_for(0, batch.len());
            assert_eq!(used.len(), batch.len());
            sent.extend(
                batch
                    .into_iter()
                    .zip(0..)
                    .map(|(sent, index)| (sent, round * 85 + index)),
            );
        }
        for (sent, sector) in sent {
            assert_eq!(guest.status(sent), OK, "{}", backend.name);
            assert_eq!(guest.data(sent), sector_data(sector), "{}", backend.name);
        }
        assert_eq!(guest.disk.stats().reads, 255);
    }
}

#[test]
fn request_over_in_flight_limit_waits_in_ring() {
    for mut backend in all_backends(64) {
        let (name, guest) = (backend.name, &mut backend.guest);
        // Pretend that the in-flight limit has been reached.
        guest.disk.in_flight_bytes = IN_FLIGHT_BYTES_MAX;
        let flush = guest.queue_request(0, FLUSH, 0, &[], 0);
        let read = guest.queue_request(0, IN, 5, &[], 512);
        guest.disk.queue_notify(0);
        assert_eq!(
            guest.wait_for(0, 1),
            [(flush.head, 1)],
            "{name}: a flush transfers no data and should not wait"
        );
        assert_eq!(guest.disk.queues().unwrap()[0].next_avail(), 1, "{name}");
        // Pretend that those requests have completed.
        guest.disk.in_flight_bytes = 0;
        guest.disk.active.as_mut().unwrap().saturated = false;
        guest.disk.queue_notify(0);
        assert_eq!(guest.wait_for(0, 1), [(read.head, 513)], "{name}");
        assert_eq!(guest.data(read), sector_data(5), "{name}");
        assert_eq!(guest.disk.in_flight_bytes, 0, "{name}");
    }
}

#[test]
fn requests_exceeding_in_flight_limit_all_complete() {
    const SEGMENT_BYTES: u32 = 12 << 20;
    for mut backend in all_backends(u64::from(SEGMENT_BYTES) / 512) {
        let (name, guest) = (backend.name, &mut backend.guest);
        let header = guest.alloc_header(IN, 0);
        let buffer = guest.driver.alloc(SEGMENT_BYTES);
        let mut statuses = Vec::new();
        for _ in 0..8 {
            let status = guest.driver.alloc_with(&[STATUS_UNSET]);
            let buffers = [
                GuestBuffer::readable(header, 16),
                GuestBuffer::writable(buffer, SEGMENT_BYTES),
                GuestBuffer::writable(status, 1),
            ];
            guest.driver.add_chain(0, &buffers);
            statuses.push(status);
        }
        guest.disk.queue_notify(0);
        let mut used = guest.driver.take_used(0).len();
        while used < statuses.len() {
            assert!(guest.disk.in_flight_bytes <= IN_FLIGHT_BYTES_MAX, "{name}");
            // The device has either rescheduled its queue or is waiting for a completion.
            if guest.driver.take_kick(0) {
                guest.disk.queue_notify(0);
            } else {
                guest.poll_once();
            }
            used += guest.driver.take_used(0).len();
        }
        for status in statuses {
            assert_eq!(guest.driver.read_bytes(status, 1), [OK], "{name}");
        }
        assert_eq!(guest.disk.in_flight_bytes, 0, "{name}");
    }
}

#[test]
fn full_ring_of_indirect_chains_completes() {
    for mut backend in all_backends(64) {
        let guest = &mut backend.guest;
        let header = guest.alloc_header(IN, 3);
        let mut statuses = Vec::new();
        for _ in 0..256 {
            let status = guest.driver.alloc_with(&[STATUS_UNSET]);
            let buffer = guest.driver.alloc(512);
            let buffers = [
                GuestBuffer::readable(header, 16),
                GuestBuffer::writable(buffer, 512),
                GuestBuffer::writable(status, 1),
            ];
            guest.driver.add_indirect_chain(0, &buffers);
            statuses.push(status);
        }
        guest.disk.queue_notify(0);
        assert_eq!(guest.wait_for(0, 256).len(), 256, "{}", backend.name);
        for status in statuses {
            assert_eq!(guest.driver.read_bytes(status, 1), [OK]);
        }
    }
}

#[test]
fn all_queues_are_served() {
    let file = numbered_image(64);
    let disk = crate::devices::virtio::block::Block::open(&config(&file), 9, || {}).unwrap();
    assert_eq!(disk.queue_sizes(), vec![256; usize::from(QUEUES_MAX)]);
    assert_ne!(disk.features() & 1 << 12, 0);
    let mut number = [0; 2];
    disk.read_config(34, &mut number);
    assert_eq!(u16::from_le_bytes(number), QUEUES_MAX);
    let mut guest = BlockGuest::new(disk);
    for queue in 0..usize::from(QUEUES_MAX) {
        let sent = guest.queue_request(queue, IN, queue as u64, &[], 512);
        guest.disk.queue_notify(queue);
        assert_eq!(guest.wait_for(queue, 1), [(sent.head, 513)]);
        assert_eq!(guest.data(sent), sector_data(queue as u64));
    }
}

#[test]
fn completions_share_one_interrupt_unless_suppressed() {
    let file = numbered_image(64);
    let mut guest = BlockGuest::new(open(&config(&file)));
    for _ in 0..20 {
        guest.queue_request(0, GET_ID, 0, &[], 20);
    }
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0).len(), 20);
    assert_eq!(guest.driver.take_interrupts(), 1);
    guest.driver.set_interrupts_enabled(0, false);
    guest.queue_request(0, GET_ID, 0, &[], 20);
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0).len(), 1);
    assert_eq!(guest.driver.take_interrupts(), 0);
}

#[test]
fn stats_count_each_request_type() {
    for mut backend in all_backends(64) {
        let guest = &mut backend.guest;
        guest.run(IN, 0, &[], 1024);
        guest.run(OUT, 0, &[1; 512], 0);
        guest.run(OUT, 1, &[1; 512], 0);
        guest.run(FLUSH, 0, &[], 0);
        guest.run(DISCARD, 0, &encode_range(0, 8, 0), 0);
        guest.run(99, 0, &[], 0);
        guest.run(IN, 1 << 50, &[], 512);
        let expected = BlockStats {
            reads: 1,
            writes: 2,
            read_bytes: 1024,
            written_bytes: 1024,
            flushes: 1,
            discards: 1,
            errors: 2,
            storage_errors: 0,
            throttled: 0,
        };
        assert_eq!(guest.disk.stats(), expected, "{}", backend.name);
    }
}

#[test]
fn reads_mark_guest_pages_dirty() {
    use vm_memory::bitmap::Bitmap;
    use vm_memory::{GuestMemoryBackend, GuestMemoryRegion};
    for mut backend in all_backends(64) {
        let guest = &mut backend.guest;
        // Surround the data buffer with untouched pages.
        guest.driver.alloc(8192);
        let sent = guest.queue_request(0, IN, 0, &[], 20 * 512);
        guest.driver.alloc(8192);
        let first = usize::try_from(sent.data).unwrap();
        let dirty = |guest: &BlockGuest, start: usize| -> Vec<bool> {
            let region = guest.driver.memory().iter().next().unwrap();
            let pages = (first + start..first + 20 * 512).step_by(512);
            pages.map(|offset| region.bitmap().dirty_at(offset)).collect()
        };
        // The driver's own writes dirty only the pages at either end.
        assert!(
            dirty(guest, 4096)[..8].iter().any(|dirty| !dirty),
            "{}",
            backend.name
        );
        guest.disk.queue_notify(0);
        guest.wait_for(0, 1);
        assert!(dirty(guest, 0).iter().all(|dirty| *dirty), "{}", backend.name);
    }
}
