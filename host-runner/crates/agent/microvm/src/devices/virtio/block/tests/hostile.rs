//! Malformed requests from a malicious driver.

use proptest::prelude::*;

use super::guest::*;
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::testing::GuestBuffer;

const MEMORY_BYTES: u64 = 32 << 20;

fn new_guest() -> BlockGuest {
    let file = numbered_image(64);
    let guest = BlockGuest::new(open(&config(&file)));
    // The disk keeps the file open.
    drop(file);
    guest
}

/// Submits a chain and returns its used length.
fn submit_chain(guest: &mut BlockGuest, buffers: &[GuestBuffer]) -> u32 {
    let head = guest.driver.add_chain(0, buffers);
    guest.disk.queue_notify(0);
    let used = guest.wait_for(0, 1);
    assert_eq!(used.len(), 1);
    assert_eq!(used[0].0, head);
    used[0].1
}

/// Asserts that the disk still serves a valid request.
fn assert_still_works(guest: &mut BlockGuest) {
    assert_eq!(guest.run(IN, 7, &[], 512), (OK, 513, sector_data(7)));
}

#[test]
fn requests_past_end_of_disk_fail() {
    for mut backend in all_backends(64) {
        let guest = &mut backend.guest;
        for sector in [
            63,
            64,
            65,
            1 << 40,
            u64::MAX / 512,
            u64::MAX / 512 + 1,
            u64::MAX - 1,
            u64::MAX,
        ] {
            assert_eq!(guest.run(IN, sector, &[], 1024).0, IO_ERROR, "{sector}");
            assert_eq!(guest.run(OUT, sector, &[1; 1024], 0).0, IO_ERROR, "{sector}");
            assert_eq!(guest.run(DISCARD, 0, &encode_range(sector, 2, 0), 0).0, IO_ERROR);
            assert_eq!(
                guest.run(WRITE_ZEROES, 0, &encode_range(sector, 2, 1), 0).0,
                IO_ERROR
            );
        }
        assert_eq!(guest.run(IN, 63, &[], 512).2, sector_data(63), "{}", backend.name);
    }
}

#[test]
fn partial_sector_requests_fail() {
    let mut guest = new_guest();
    for length in [1, 511, 513] {
        assert_eq!(guest.run(IN, 0, &[], length).0, IO_ERROR);
    }
    assert_eq!(guest.run(OUT, 0, &[0; 100], 0).0, IO_ERROR);
    assert_eq!(guest.run(IN, 0, &[], 0).0, OK);
    assert_still_works(&mut guest);
}

#[test]
fn read_only_disk_rejects_modifications() {
    let file = numbered_image(64);
    let mut config = config(&file);
    config.read_only = true;
    let mut guest = BlockGuest::new(open(&config));
    assert_ne!(guest.disk.features() & 1 << 5, 0);
    assert_eq!(guest.run(OUT, 0, &[0; 512], 0).0, IO_ERROR);
    for request_type in [DISCARD, WRITE_ZEROES] {
        assert_eq!(
            guest.run(request_type, 0, &encode_range(0, 8, 0), 0).0,
            UNSUPPORTED
        );
    }
    assert_eq!(guest.run(FLUSH, 0, &[], 0).0, OK);
    assert_eq!(read_file_sectors(&file, 0, 1), sector_data(0));
    assert_still_works(&mut guest);
}

#[test]
fn unknown_request_types_are_unsupported() {
    let mut guest = new_guest();
    for request_type in [2, 3, 5, 9, 10, 12, 14, 15, 1 << 31, u32::MAX] {
        assert_eq!(
            guest.run(request_type, 0, &[0; 16], 0).0,
            UNSUPPORTED,
            "{request_type}"
        );
    }
    // Request types whose features were not negotiated are unsupported too.
    let features = guest.disk.features() & !(1 << 13 | 1 << 14);
    guest.disk.reset();
    guest.driver.reset();
    guest.disk.activate(guest.driver.activation(features)).unwrap();
    for request_type in [DISCARD, WRITE_ZEROES] {
        assert_eq!(
            guest.run(request_type, 0, &encode_range(0, 8, 0), 0).0,
            UNSUPPORTED
        );
    }
}

#[test]
fn invalid_discard_and_zero_ranges_are_rejected() {
    let mut guest = new_guest();
    // A truncated range, two ranges, and an oversized range.
    assert_eq!(guest.run(DISCARD, 0, &[0; 15], 0).0, IO_ERROR);
    let two = [encode_range(0, 8, 0), encode_range(8, 8, 0)].concat();
    assert_eq!(guest.run(DISCARD, 0, &two, 0).0, IO_ERROR);
    assert_eq!(
        guest.run(WRITE_ZEROES, 0, &encode_range(0, u32::MAX, 0), 0).0,
        IO_ERROR
    );
    // Discard accepts no flags, and write zeroes accepts only unmap.
    assert_eq!(guest.run(DISCARD, 0, &encode_range(0, 8, 1), 0).0, UNSUPPORTED);
    assert_eq!(
        guest.run(WRITE_ZEROES, 0, &encode_range(0, 8, 2), 0).0,
        UNSUPPORTED
    );
    assert_eq!(guest.run(DISCARD, 0, &encode_range(0, 0, 0), 0).0, OK);
    assert_eq!(guest.run(IN, 0, &[], 512).2, sector_data(0));
}

#[test]
fn chain_without_status_byte_is_returned_empty() {
    let mut guest = new_guest();
    let header = guest.alloc_header(IN, 0);
    assert_eq!(submit_chain(&mut guest, &[GuestBuffer::readable(header, 16)]), 0);
    assert_eq!(
        submit_chain(
            &mut guest,
            &[
                GuestBuffer::readable(header, 16),
                GuestBuffer::writable(header, 0)
            ]
        ),
        0
    );
    for status in [MEMORY_BYTES, u64::MAX, u64::MAX - 511] {
        assert_eq!(
            submit_chain(
                &mut guest,
                &[
                    GuestBuffer::readable(header, 16),
                    GuestBuffer::writable(status, 512)
                ]
            ),
            0
        );
    }
    assert_still_works(&mut guest);
    assert_eq!(guest.disk.stats().errors, 5);
}

#[test]
fn chain_with_incomplete_header_is_returned_empty() {
    let mut guest = new_guest();
    let header = guest.alloc_header(IN, 0);
    let status = guest.driver.alloc(1);
    assert_eq!(submit_chain(&mut guest, &[GuestBuffer::writable(status, 1)]), 0);
    assert_eq!(
        submit_chain(
            &mut guest,
            &[
                GuestBuffer::readable(header, 15),
                GuestBuffer::writable(status, 1)
            ]
        ),
        0
    );
    for address in [MEMORY_BYTES - 8, MEMORY_BYTES, u64::MAX - 3] {
        assert_eq!(
            submit_chain(
                &mut guest,
                &[
                    GuestBuffer::readable(address, 16),
                    GuestBuffer::writable(status, 1)
                ]
            ),
            0
        );
    }
    assert_still_works(&mut guest);
}

#[test]
fn readable_after_writable_is_returned_empty() {
    let mut guest = new_guest();
    let header = guest.alloc_header(IN, 0);
    let status = guest.driver.alloc(1);
    let buffers = [
        GuestBuffer::writable(status, 1),
        GuestBuffer::readable(header, 16),
        GuestBuffer::writable(status, 1),
    ];
    assert_eq!(submit_chain(&mut guest, &buffers), 0);
    assert_still_works(&mut guest);
}

#[test]
fn data_buffers_outside_memory_fail() {
    for mut backend in all_backends(64) {
        let guest = &mut backend.guest;
        let status = guest.driver.alloc_with(&[STATUS_UNSET]);
        for (address, length) in [
            (MEMORY_BYTES - 511, 512),
            (MEMORY_BYTES, 512),
            (u64::MAX - 511, 512),
            (0, u32::MAX - 1023),
        ] {
            for (request_type, buffer) in [
                (IN, GuestBuffer::writable(address, length)),
                (OUT, GuestBuffer::readable(address, length)),
                (GET_ID, GuestBuffer::writable(address, length)),
            ] {
                let header = guest.alloc_header(request_type, 0);
                let buffers = [
                    GuestBuffer::readable(header, 16),
                    buffer,
                    GuestBuffer::writable(status, 1),
                ];
                assert_eq!(submit_chain(guest, &buffers), 1, "{}: {address:x}", backend.name);
                assert_eq!(guest.driver.read_bytes(status, 1), [IO_ERROR]);
            }
        }
        assert_still_works(guest);
    }
}

#[test]
fn overlapping_segments_cannot_exceed_request_limit() {
    const SEGMENT_BYTES: u32 = 16 << 20;
    let file = numbered_image(64);
    file.as_file().set_len(1 << 30).unwrap();
    let mut guest = BlockGuest::new(open(&config(&file)));
    let status = guest.driver.alloc_with(&[STATUS_UNSET]);
    // Every buffer is the upper half of memory: 64 MiB in total, then one sector more.
    for (extra, expected) in [(0, OK), (512, IO_ERROR)] {
        let header = guest.alloc_header(IN, 0);
        let mut buffers = vec![GuestBuffer::readable(header, 16)];
        buffers.extend([GuestBuffer::writable(MEMORY_BYTES / 2, SEGMENT_BYTES); 4]);
        buffers.push(GuestBuffer::writable(MEMORY_BYTES / 2, extra));
        buffers.push(GuestBuffer::writable(status, 1));
        submit_chain(&mut guest, &buffers);
        assert_eq!(guest.driver.read_bytes(status, 1), [expected], "{extra}");
    }
    assert_still_works(&mut guest);
}

#[test]
fn looping_or_broken_chain_is_returned_empty() {
    let mut guest = new_guest();
    let header = guest.alloc_header(IN, 0);
    // 0 -> 1 -> 0 …
    guest.driver.write_descriptor(0, 0, header, 16, 1, 1);
    guest.driver.write_descriptor(0, 1, header, 16, 1, 0);
    guest.driver.add_head(0, 0);
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0), [(0, 0)]);
    // A chain whose next index is outside the table.
    guest.driver.write_descriptor(0, 0, header, 16, 1, 5000);
    guest.driver.add_head(0, 0);
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0), [(0, 0)]);
    guest.driver.add_nested_indirect_chain(0);
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0).len(), 1);
}

#[test]
fn chain_exceeding_seg_max_is_returned_empty() {
    let mut guest = new_guest();
    let header = guest.alloc_header(IN, 0);
    let buffer = guest.driver.alloc(1);
    let mut buffers = vec![GuestBuffer::readable(header, 16)];
    buffers.extend((0..300).map(|_| GuestBuffer::writable(buffer, 512)));
    let head = guest.driver.add_indirect_chain(0, &buffers);
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0), [(head, 0)]);
    assert_still_works(&mut guest);
}

#[test]
fn corrupt_ring_is_ignored_until_reset() {
    let mut guest = new_guest();
    guest.driver.set_available_index(0, 300);
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0), []);
    guest.driver.set_available_index(0, 0);
    guest.queue_request(0, GET_ID, 0, &[], 20);
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0), []);
    guest.disk.reset();
    guest.driver.reset();
    let features = guest.disk.features();
    guest.disk.activate(guest.driver.activation(features)).unwrap();
    assert_still_works(&mut guest);
}

#[test]
fn out_of_range_head_stops_queue() {
    let mut guest = new_guest();
    guest.driver.add_head(0, 256);
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0), []);
}

#[test]
fn full_ring_is_processed_in_one_call() {
    let mut guest = new_guest();
    let header = guest.alloc_header(77, 0);
    let status = guest.driver.alloc(1);
    let buffers = [
        GuestBuffer::readable(header, 16),
        GuestBuffer::writable(status, 1),
    ];
    // A real guest would refill the ring after each completion. The mock cannot write while the device runs,
    // so it fills the ring once.
    for _ in 0..256 {
        guest.driver.add_indirect_chain(0, &buffers);
    }
    guest.disk.queue_notify(0);
    assert_eq!(guest.driver.take_used(0).len(), 256);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn survives_arbitrary_driver_input(input in prop::collection::vec(any::<u8>(), 0..400)) {
        crate::devices::virtio::block::fuzz::fuzz(&input);
    }

    #[test]
    fn read_returns_correct_data_or_fails(sector in 0_u64..80, sectors in 0_u32..80) {
        let mut guest = new_guest();
        let (status, written, data) = guest.run(IN, sector, &[], sectors * 512);
        if sector + u64::from(sectors) <= 64 {
            prop_assert_eq!((status, written), (OK, sectors * 512 + 1));
            let expected: Vec<u8> = (sector..sector + u64::from(sectors)).flat_map(sector_data).collect();
            prop_assert_eq!(data, expected);
        } else {
            prop_assert_eq!((status, written), (IO_ERROR, 1));
        }
    }
}
