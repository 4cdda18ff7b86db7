//! Tests for virtqueue processing and segment lists.

use std::path::Path;

use proptest::prelude::*;

use super::super::VirtioDevice;
use super::super::balloon::Balloon;
use super::super::console::Console;
use super::super::entropy::Entropy;
use super::super::testing::{GuestBuffer, MockDriver};
use super::super::vsock::Vsock;
use super::*;
use crate::config::{BalloonConfig, VsockConfig};
use crate::devices::hub::ConsoleHub;

/// Processes queue 0 and returns the number of chains handled.
fn process_queue(driver: &mut MockDriver) -> usize {
    let mut activation = driver.activation(0);
    let (memory, interrupt) = (activation.memory.clone(), Arc::clone(&activation.interrupt));
    let mut ring = Vring::take(&mut activation, 0).unwrap();
    let mut count = 0;
    ring.process(&memory, &interrupt, |_| {
        count += 1;
        ChainOutcome::Used(1)
    });
    count
}

#[test]
fn available_chains_complete_with_one_interrupt() {
    let mut driver = MockDriver::new(&[8]);
    let address = driver.alloc_with(b"data");
    let heads: Vec<u16> = (0..3)
        .map(|_| driver.add_chain(0, &[GuestBuffer::readable(address, 4)]))
        .collect();
    assert_eq!(process_queue(&mut driver), 3);
    assert_eq!(
        driver.take_used(0),
        heads.iter().map(|head| (*head, 1)).collect::<Vec<_>>()
    );
    assert_eq!(driver.take_interrupts(), 1);
}

#[test]
fn no_interrupt_flag_suppresses_interrupts() {
    let mut driver = MockDriver::new(&[8]);
    driver.set_interrupts_enabled(0, false);
    driver.add_chain(0, &[GuestBuffer::readable(0, 4)]);
    assert_eq!(process_queue(&mut driver), 1);
    assert_eq!(driver.take_interrupts(), 0);
}

#[test]
fn deferred_chain_is_processed_later() {
    let mut driver = MockDriver::new(&[8]);
    let head = driver.add_chain(0, &[GuestBuffer::readable(0, 4)]);
    let mut activation = driver.activation(0);
    let (memory, interrupt) = (activation.memory.clone(), Arc::clone(&activation.interrupt));
    let mut ring = Vring::take(&mut activation, 0).unwrap();
    ring.process(&memory, &interrupt, |_| ChainOutcome::Deferred);
    assert!(driver.take_used(0).is_empty());
    ring.process(&memory, &interrupt, |_| ChainOutcome::Used(7));
    assert_eq!(driver.take_used(0), [(head, 7)]);
}

#[test]
fn looping_chain_is_returned_unprocessed() {
    let mut driver = MockDriver::new(&[8]);
    driver.write_descriptor(0, 3, 0, 4, 1, 4);
    driver.write_descriptor(0, 4, 0, 4, 1, 3);
    driver.add_head(0, 3);
    assert_eq!(process_queue(&mut driver), 0);
    assert_eq!(driver.take_used(0), [(3, 0)]);
}

#[test]
fn invalid_available_index_stops_queue() {
    for event_index in [false, true] {
        let mut driver = MockDriver::new(&[8]);
        driver.use_event_index(event_index);
        driver.add_chain(0, &[GuestBuffer::readable(0, 4)]);
        driver.set_available_index(0, 1000);
        assert_eq!(process_queue(&mut driver), 0);
        assert!(driver.take_used(0).is_empty());
    }
}

/// Returns one of each device type that processes its queues through `Vring`.
fn devices(dir: &Path) -> Vec<Box<dyn VirtioDevice>> {
    let vsock = VsockConfig {
        cid: 3,
        path: dir.join("vsock"),
    };
    vec![
        Box::new(Balloon::new(&BalloonConfig::default(), 32).unwrap()),
        Box::new(Console::new(Arc::new(ConsoleHub::without_clients().unwrap()))),
        Box::new(Entropy::new().unwrap()),
        Box::new(Vsock::new(&vsock).unwrap()),
    ]
}

#[test]
fn available_ring_at_address_zero_does_not_spin() {
    let dir = tempfile::tempdir().unwrap();
    for mut device in devices(dir.path()) {
        let sizes = device.queue_sizes();
        let driver = MockDriver::new(&sizes);
        let mut activation = driver.activation(device.features());
        for queue in &mut activation.queues {
            queue.try_set_avail_ring_address(GuestAddress(0)).unwrap();
        }
        // Set the available index so that the ring is not empty.
        driver.memory().write_obj(1_u16.to_le(), GuestAddress(2)).unwrap();
        device.activate(activation).unwrap();
        for queue in 0..sizes.len() {
            device.queue_notify(queue);
            assert!(!driver.take_kick(queue), "{} {queue}", device.name());
        }
    }
}

#[test]
fn endlessly_refilled_ring_yields_after_one_batch() {
    // First with valid chains, then with chains whose two buffers are in the wrong order.
    for (flags, handled) in [([0, 0], 8), ([3, 0], 0)] {
        let mut driver = MockDriver::new(&[8]);
        driver.write_descriptor(0, 0, 0, 4, flags[0], 1);
        driver.write_descriptor(0, 1, 0, 4, flags[1], 0);
        driver.set_available_index(0, 1);
        let mut activation = driver.activation(0);
        // Overlap the two rings, so that each used chain becomes available again.
        let [_, available, _] = MockDriver::ring_addresses(0);
        activation.queues[0]
            .try_set_used_ring_address(GuestAddress(available))
            .unwrap();
        activation.queues[0].set_next_used(1);
        let (memory, interrupt) = (activation.memory.clone(), Arc::clone(&activation.interrupt));
        let mut ring = Vring::take(&mut activation, 0).unwrap();
        let mut count = 0;
        ring.process(&memory, &interrupt, |_| {
            count += 1;
            ChainOutcome::Used(0)
        });
        assert_eq!((count, driver.take_kick(0)), (handled, true), "{flags:?}");
    }
}

#[test]
fn out_of_range_head_stops_queue() {
    let mut driver = MockDriver::new(&[8]);
    driver.add_head(0, 8);
    assert_eq!(process_queue(&mut driver), 0);
    assert!(driver.take_used(0).is_empty());
}

#[test]
fn overlong_chain_is_returned_unprocessed() {
    let mut driver = MockDriver::new(&[256]);
    let buffers = vec![GuestBuffer::readable(0, 1); SEGMENTS_MAX + 1];
    let head = driver.add_chain(0, &buffers);
    assert_eq!(process_queue(&mut driver), 0);
    assert_eq!(driver.take_used(0), [(head, 0)]);
    driver.add_chain(0, &buffers[1..]);
    assert_eq!(process_queue(&mut driver), 1);
}

#[test]
fn indirect_table_is_accepted_unless_nested() {
    let mut driver = MockDriver::new(&[8]);
    driver.add_indirect_chain(0, &[GuestBuffer::readable(0, 4), GuestBuffer::writable(64, 4)]);
    assert_eq!(process_queue(&mut driver), 1);
    let head = driver.add_nested_indirect_chain(0);
    driver.take_used(0);
    assert_eq!(process_queue(&mut driver), 0);
    assert_eq!(driver.take_used(0), [(head, 0)]);
}

proptest! {
    #[test]
    fn segments_behave_as_one_contiguous_buffer(
        lengths in prop::collection::vec(0..40_u32, 0..8),
        skip in 0..200_u64,
        count in 0..200_usize,
    ) {
        let mut driver = MockDriver::new(&[8]);
        let mut all = Vec::new();
        let mut list = Vec::new();
        for length in lengths {
            let bytes: Vec<u8> = (0..length).map(|_| u8::try_from(all.len() % 256).unwrap() ^ 0x5a).collect();
            let address = driver.alloc_with(&bytes);
            all.extend_from_slice(&bytes);
            list.push(Segment { address, length });
        }
        let segments = SegmentList(list);
        prop_assert_eq!(segments.total_bytes(), all.len() as u64);
        let start = usize::try_from(skip).unwrap();
        let mut buffer = vec![0; count];
        let expected = all.get(start.min(all.len())..).unwrap().get(..count);
        let read = segments.read(driver.memory(), skip, &mut buffer);
        prop_assert_eq!(read.is_ok(), expected.is_some() || count == 0);
        if let Some(expected) = expected {
            prop_assert_eq!(&buffer, expected);
            prop_assert!(segments.write(driver.memory(), skip, &vec![0xee; count]).is_ok());
            segments.read(driver.memory(), skip, &mut buffer).unwrap();
            prop_assert_eq!(buffer, vec![0xee; count]);
        }
    }
}

#[test]
fn segments_outside_memory_are_rejected() {
    let driver = MockDriver::new(&[8]);
    for address in [u64::MAX, u64::MAX - 3, 1 << 40] {
        let segments = SegmentList(vec![Segment { address, length: 8 }]);
        assert!(segments.read(driver.memory(), 2, &mut [0; 4]).is_err());
        assert!(segments.write(driver.memory(), 2, &[0; 4]).is_err());
    }
}
