//! Tests of the control queue (section 5.1.6.5), including malformed commands.

use std::io;

use proptest::prelude::*;
use virtio_bindings::virtio_net::VIRTIO_NET_F_CTRL_VQ;
use virtio_queue::QueueT as _;

use super::guest::dispatch_event;
use super::multiqueue_fixture::{
    ACK_ERR, ACK_OK, ACK_UNWRITTEN, CONTROL_QUEUE, MQ_FEATURES, MultiqueueFixture, PAIRS,
    take_set_queue_calls,
};
use crate::config::RateLimits;
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::testing::GuestBuffer;

const DESC_F_NEXT: u16 = 1;
const DESC_F_WRITE: u16 = 2;

#[test]
fn vq_pairs_set_is_acked_and_notifies_driver() {
    let mut fixture = MultiqueueFixture::started();
    let ack = fixture.queue_command(4, 0, &[2, 0]);
    fixture.driver.take_interrupts();
    fixture.network.queue_notify(CONTROL_QUEUE);
    assert_eq!(fixture.driver.take_used(CONTROL_QUEUE), [(0, 1)]);
    assert_eq!(fixture.driver.read_bytes(ack, 1), [ACK_OK]);
    assert_eq!((fixture.in_use(), fixture.driver.take_interrupts()), (2, 1));
}

#[test]
fn out_of_range_pair_count_is_rejected() {
    let mut fixture = MultiqueueFixture::started();
    assert_eq!(fixture.set_pairs(3), ACK_OK);
    take_set_queue_calls();
    let too_many = u16::try_from(PAIRS + 1).unwrap();
    for pairs in [0, too_many, 0x7fff, 0x8000, 0x8001, 0xffff] {
        assert_eq!(fixture.set_pairs(pairs), ACK_ERR, "{pairs:#x}");
        assert_eq!(fixture.in_use(), 3);
    }
    assert!(take_set_queue_calls().is_empty());
    assert_eq!(fixture.receive(2), 1, "the active pairs still work");
}

#[test]
fn unsupported_commands_are_rejected() {
    let mut fixture = MultiqueueFixture::started();
    for class in (0..=8).chain([0x7f, 0xff]) {
        for command in [0, 1, 2, 0xff] {
            if (class, command) == (4, 0) {
                continue;
            }
            for data in [&[][..], &[1], &[1, 0], &[1, 0, 0, 0, 0, 0]] {
                assert_eq!(
                    fixture.command(class, command, data),
                    ACK_ERR,
                    "{class} {command}"
                );
            }
        }
    }
    assert_eq!(fixture.in_use(), 1);
}

#[test]
fn command_with_wrong_length_is_rejected() {
    let mut fixture = MultiqueueFixture::started();
    for data in [&[][..], &[2], &[2, 0, 0], &[2; 1000]] {
        assert_eq!(fixture.command(4, 0, data), ACK_ERR, "{} bytes", data.len());
    }
    assert_eq!(fixture.in_use(), 1);
}

#[test]
fn command_may_use_any_descriptor_layout() {
    let mut fixture = MultiqueueFixture::started();
    let command = fixture.driver.alloc_with(&[4, 0, 2, 0]);
    let ack = fixture.driver.alloc_with(&[ACK_UNWRITTEN; 8]);
    // One descriptor, one per byte with an empty one in between, and an indirect table. The ack buffer is
    // larger than necessary.
    let bytes = [0, 1, 2, 3].map(|offset| GuestBuffer::readable(command + offset, 1));
    let split = [&bytes[..2], &[GuestBuffer::readable(command, 0)], &bytes[2..]].concat();
    for (layout, pairs) in [(vec![GuestBuffer::readable(command, 4)], 2), (split, 2)] {
        let chain = [&layout[..], &[GuestBuffer::writable(ack, 8)]].concat();
        fixture.driver.add_chain(CONTROL_QUEUE, &chain);
        fixture.network.queue_notify(CONTROL_QUEUE);
        assert_eq!(fixture.driver.take_used(CONTROL_QUEUE).pop().unwrap().1, 1);
        assert_eq!(
            fixture.driver.read_bytes(ack, 3),
            [ACK_OK, ACK_UNWRITTEN, ACK_UNWRITTEN]
        );
        assert_eq!(fixture.in_use(), pairs);
        assert_eq!(fixture.set_pairs(1), ACK_OK);
    }
    let indirect = [GuestBuffer::readable(command, 4), GuestBuffer::writable(ack, 1)];
    fixture.driver.add_indirect_chain(CONTROL_QUEUE, &indirect);
    fixture.network.queue_notify(CONTROL_QUEUE);
    assert_eq!(fixture.in_use(), 2);
}

#[test]
fn command_without_ack_buffer_is_not_executed() {
    let mut fixture = MultiqueueFixture::started();
    let command = fixture.driver.alloc_with(&[4, 0, 2, 0]);
    let layouts = [
        // The ack buffer is missing, empty, outside guest memory, or valid only after its first byte.
        vec![GuestBuffer::readable(command, 4)],
        vec![
            GuestBuffer::readable(command, 4),
            GuestBuffer::writable(command, 0),
        ],
        vec![
            GuestBuffer::readable(command, 4),
            GuestBuffer::writable(u64::MAX, 1),
        ],
        vec![
            GuestBuffer::readable(command, 4),
            GuestBuffer::writable(1 << 40, 1),
            GuestBuffer::writable(command + 4, 1),
        ],
    ];
    for layout in layouts {
        let head = fixture.driver.add_chain(CONTROL_QUEUE, &layout);
        fixture.network.queue_notify(CONTROL_QUEUE);
        assert_eq!(fixture.driver.take_used(CONTROL_QUEUE), [(head, 0)]);
        assert_eq!(fixture.in_use(), 1);
    }
    assert_eq!(fixture.set_pairs(2), ACK_OK, "the queue still works");
}

#[test]
fn malformed_chains_are_rejected_or_returned_unused() {
    let mut fixture = MultiqueueFixture::started();
    let command = fixture.driver.alloc_with(&[4, 0, 2, 0]);
    let ack = fixture.driver.alloc_with(&[ACK_UNWRITTEN]);
    let ack_buffer = GuestBuffer::writable(ack, 1);
    // The command is missing, outside guest memory, or longer than guest memory.
    for descriptors in [
        &[ack_buffer][..],
        &[GuestBuffer::readable(u64::MAX - 1, 4), ack_buffer],
        &[GuestBuffer::readable(1 << 40, 4), ack_buffer],
        &[
            GuestBuffer::readable(command, u32::MAX - 8),
            GuestBuffer::readable(command, 4),
            ack_buffer,
        ],
    ] {
        fixture.driver.add_chain(CONTROL_QUEUE, descriptors);
        fixture.network.queue_notify(CONTROL_QUEUE);
        assert_eq!(
            fixture.driver.take_used(CONTROL_QUEUE).pop().unwrap().1,
            1,
            "{descriptors:?}"
        );
        assert_eq!(fixture.driver.read_bytes(ack, 1), [ACK_ERR]);
    }
    // A device-writable command, a command after the ack, a descriptor loop and a nested indirect table.
    let head = fixture
        .driver
        .add_chain(CONTROL_QUEUE, &[GuestBuffer::writable(command, 4), ack_buffer]);
    fixture.network.queue_notify(CONTROL_QUEUE);
    assert_eq!(fixture.driver.take_used(CONTROL_QUEUE), [(head, 1)]);
    assert_eq!(
        fixture.driver.read_bytes(command, 4),
        [ACK_ERR, 0, 2, 0],
        "the writable command buffer is treated as the ack"
    );
    let command = fixture.driver.alloc_with(&[4, 0, 2, 0]);
    let head = fixture
        .driver
        .add_chain(CONTROL_QUEUE, &[ack_buffer, GuestBuffer::readable(command, 4)]);
    fixture
        .driver
        .write_descriptor(CONTROL_QUEUE, 14, command, 4, DESC_F_NEXT, 15);
    fixture
        .driver
        .write_descriptor(CONTROL_QUEUE, 15, ack, 1, DESC_F_NEXT | DESC_F_WRITE, 14);
    fixture.driver.add_head(CONTROL_QUEUE, 14);
    fixture.network.queue_notify(CONTROL_QUEUE);
    assert_eq!(fixture.driver.take_used(CONTROL_QUEUE), [(head, 0), (14, 0)]);
    let head = fixture.driver.add_nested_indirect_chain(CONTROL_QUEUE);
    fixture.network.queue_notify(CONTROL_QUEUE);
    assert_eq!(fixture.driver.take_used(CONTROL_QUEUE), [(head, 0)]);
    assert_eq!(fixture.in_use(), 1);
}

#[test]
fn invalid_ring_stops_only_control_queue_until_reset() {
    let mut fixture = MultiqueueFixture::started();
    assert_eq!(fixture.set_pairs(2), ACK_OK);
    fixture.driver.set_available_index(CONTROL_QUEUE, 1000);
    fixture.network.queue_notify(CONTROL_QUEUE);
    fixture.driver.set_available_index(CONTROL_QUEUE, 1);
    assert_eq!(fixture.set_pairs(3), ACK_UNWRITTEN);
    assert_eq!(
        (fixture.in_use(), fixture.receive(1)),
        (2, 1),
        "frames still flow"
    );
    fixture.network.reset();
    let mut driver = MultiqueueFixture::new().driver;
    std::mem::swap(&mut driver, &mut fixture.driver);
    fixture.start();
    assert_eq!(fixture.set_pairs(3), ACK_OK);
}

#[test]
fn unready_pairs_cannot_be_activated() {
    let mut fixture = MultiqueueFixture::new();
    let mut activation = fixture.driver.activation(MQ_FEATURES);
    activation.queues[5].set_ready(false);
    fixture.network.activate(activation).unwrap();
    assert_eq!(fixture.set_pairs(3), ACK_ERR);
    assert_eq!(fixture.set_pairs(2), ACK_OK);
}

#[test]
fn without_mq_control_queue_is_third_and_rejects_pairs() {
    let mut fixture = MultiqueueFixture::new();
    let activation = fixture.driver.activation(1 << VIRTIO_NET_F_CTRL_VQ);
    fixture.network.activate(activation).unwrap();
    let command = fixture.driver.alloc_with(&[4, 0, 2, 0]);
    let ack = fixture.driver.alloc_with(&[ACK_UNWRITTEN]);
    // The fixture put the second pair's RX buffers in this queue. They contain no command.
    fixture.network.queue_notify(2);
    assert_eq!(fixture.driver.take_used(2).len(), 4);
    fixture.driver.add_chain(
        2,
        &[GuestBuffer::readable(command, 4), GuestBuffer::writable(ack, 1)],
    );
    fixture.network.queue_notify(2);
    assert_eq!(fixture.driver.read_bytes(ack, 1), [ACK_ERR]);
    assert_eq!(fixture.in_use(), 1);
    let count = fixture.network.queues().unwrap().len();
    assert_eq!(count, CONTROL_QUEUE + 1);
}

#[test]
fn attach_failure_leaves_active_pairs_unchanged() {
    fn fail_attach(queue: &std::fs::File, attached: bool) -> io::Result<()> {
        if attached {
            Err(io::ErrorKind::PermissionDenied.into())
        } else {
            super::multiqueue_fixture::record_set_queue(queue, attached)
        }
    }
    let mut fixture = MultiqueueFixture::with_options(RateLimits::default(), fail_attach);
    fixture.start();
    assert_eq!(fixture.set_pairs(4), ACK_ERR);
    assert_eq!((fixture.in_use(), fixture.receive(0)), (1, 1));
}

#[test]
fn pair_changes_are_rate_limited_without_blocking_frames() {
    let mut fixture = MultiqueueFixture::started();
    for round in 0..16 {
        assert_eq!(fixture.set_pairs(2 - round % 2), ACK_OK);
    }
    let ack = fixture.queue_command(4, 0, &[4, 0]);
    fixture.network.queue_notify(CONTROL_QUEUE);
    assert!(
        fixture.driver.take_used(CONTROL_QUEUE).is_empty(),
        "the command stays in the ring"
    );
    assert_eq!(
        (fixture.in_use(), fixture.receive(0)),
        (1, 1),
        "frames are not throttled"
    );
    dispatch_event(&mut fixture.network);
    assert_eq!(fixture.driver.read_bytes(ack, 1), [ACK_OK]);
    assert_eq!(fixture.in_use(), 4);
}

#[test]
fn reset_discards_throttled_command() {
    let mut fixture = MultiqueueFixture::started();
    for round in 0..16 {
        fixture.set_pairs(2 - round % 2);
    }
    fixture.queue_command(4, 0, &[4, 0]);
    fixture.network.queue_notify(CONTROL_QUEUE);
    fixture.network.reset();
    dispatch_event(&mut fixture.network);
    assert_eq!(fixture.in_use(), 0);
    fixture.network.queue_notify(CONTROL_QUEUE);
    assert!(fixture.driver.take_used(CONTROL_QUEUE).is_empty());
}

#[test]
fn command_sent_while_paused_runs_on_resume() {
    let mut fixture = MultiqueueFixture::started();
    fixture.network.pause();
    let ack = fixture.queue_command(4, 0, &[3, 0]);
    fixture.network.queue_notify(CONTROL_QUEUE);
    assert_eq!(fixture.driver.read_bytes(ack, 1), [ACK_UNWRITTEN]);
    fixture.network.resume();
    assert_eq!(fixture.driver.read_bytes(ack, 1), [ACK_OK]);
    assert_eq!(fixture.in_use(), 3);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]
    /// Stays within the rate limiter's burst, so no command is throttled.
    #[test]
    fn active_pairs_match_last_successful_command(
        commands in prop::collection::vec((prop_oneof![4 => Just(4_u8), 1 => any::<u8>()], 0..2_u8, 0..7_u16), 0..16),
    ) {
        let mut fixture = MultiqueueFixture::started();
        let mut expected = 1;
        let mut attached = 1;
        for (class, command, pairs) in commands {
            let valid = (class, command) == (4, 0) && (1..=4).contains(&pairs);
            let ack = fixture.command(class, command, &pairs.to_le_bytes());
            prop_assert_eq!(ack, if valid { ACK_OK } else { ACK_ERR });
            if valid {
                expected = pairs.into();
            }
            prop_assert_eq!(fixture.in_use(), expected);
            for attach in take_set_queue_calls() {
                attached = if attach { attached + 1 } else { attached - 1 };
            }
            prop_assert_eq!(attached, expected, "attached TAP queues");
        }
    }
}
