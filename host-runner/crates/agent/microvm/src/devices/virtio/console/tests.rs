//! Tests for the virtio console.

use std::io::Write as _;
use std::os::unix::net::UnixStream;

use proptest::prelude::*;

use super::super::testing::{GuestBuffer, MockDriver};
use super::*;

struct ConsoleFixture {
    _dir: tempfile::TempDir,
    console: Console,
    driver: MockDriver,
    viewer: UnixStream,
}

fn setup() -> ConsoleFixture {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("console");
    let console = Console::new(Arc::new(ConsoleHub::bind(&path).unwrap()));
    let viewer = UnixStream::connect(path).unwrap();
    ConsoleFixture {
        _dir: dir,
        console,
        driver: MockDriver::new(&[QUEUE_SIZE; 2]),
        viewer,
    }
}

impl ConsoleFixture {
    fn active() -> Self {
        let mut fixture = setup();
        fixture.console.activate(fixture.driver.activation(0)).unwrap();
        fixture
    }

    fn write(&mut self, bytes: &[u8]) {
        let address = self.driver.alloc_with(bytes);
        let length = u32::try_from(bytes.len()).unwrap();
        self.driver
            .add_chain(TRANSMIT_QUEUE, &[GuestBuffer::readable(address, length)]);
    }
}

#[test]
fn guest_output_reaches_hub() {
    let mut fixture = ConsoleFixture::active();
    fixture.write(b"hello ");
    fixture.write(b"world");
    fixture.console.queue_notify(TRANSMIT_QUEUE);
    assert_eq!(fixture.driver.take_used(TRANSMIT_QUEUE).len(), 2);
    assert_eq!(fixture.console.hub().tail(100), b"hello world");
}

#[test]
fn reading_viewer_receives_entire_output_flood() {
    let mut fixture = ConsoleFixture::active();
    fixture.console.source_ready(0);
    let flood: Vec<u8> = (0..=250).cycle().take(2 * SCROLLBACK_BYTES).collect();
    let reader = {
        let mut viewer = fixture.viewer.try_clone().unwrap();
        let length = flood.len();
        std::thread::spawn(move || {
            let mut output = vec![0; length];
            std::io::Read::read_exact(&mut viewer, &mut output).unwrap();
            output
        })
    };
    for chunk in flood.chunks(4096) {
        fixture.write(chunk);
        fixture.console.queue_notify(TRANSMIT_QUEUE);
        fixture.console.hub().process_events();
    }
    assert_eq!(reader.join().unwrap(), flood);
}

#[test]
fn input_waits_for_receive_buffers() {
    let mut fixture = ConsoleFixture::active();
    fixture.viewer.write_all(b"root\n").unwrap();
    fixture.console.source_ready(0);
    assert!(fixture.driver.take_used(RECEIVE_QUEUE).is_empty());

    let (first, second) = (fixture.driver.alloc(3), fixture.driver.alloc(64));
    let heads = [
        fixture
            .driver
            .add_chain(RECEIVE_QUEUE, &[GuestBuffer::writable(first, 3)]),
        fixture
            .driver
            .add_chain(RECEIVE_QUEUE, &[GuestBuffer::writable(second, 64)]),
    ];
    fixture.console.queue_notify(RECEIVE_QUEUE);
    assert_eq!(
        fixture.driver.take_used(RECEIVE_QUEUE),
        [(heads[0], 3), (heads[1], 2)]
    );
    assert_eq!(fixture.driver.read_bytes(first, 3), b"roo");
    assert_eq!(fixture.driver.read_bytes(second, 2), b"t\n");
}

#[test]
fn chain_outside_memory_is_returned_and_skipped() {
    let mut fixture = ConsoleFixture::active();
    fixture
        .driver
        .add_chain(TRANSMIT_QUEUE, &[GuestBuffer::readable(1 << 40, 4)]);
    fixture
        .driver
        .add_chain(TRANSMIT_QUEUE, &[GuestBuffer::readable(u64::MAX, u32::MAX)]);
    fixture.write(b"still here");
    fixture.console.queue_notify(TRANSMIT_QUEUE);
    assert_eq!(fixture.driver.take_used(TRANSMIT_QUEUE).len(), 3);
    assert_eq!(fixture.console.hub().tail(100), b"still here");
}

#[test]
fn oversized_chain_is_truncated() {
    let mut fixture = ConsoleFixture::active();
    let buffers = vec![GuestBuffer::readable(0, 16 << 20); 32];
    fixture.driver.add_chain(TRANSMIT_QUEUE, &buffers);
    fixture.console.queue_notify(TRANSMIT_QUEUE);
    assert_eq!(fixture.console.hub().stats().written_bytes, CHAIN_BYTES_MAX);
}

#[test]
fn queues_are_not_processed_until_resume() {
    let mut fixture = ConsoleFixture::active();
    fixture.console.pause();
    fixture.write(b"later");
    fixture.viewer.write_all(b"x").unwrap();
    let buffer = fixture.driver.alloc(8);
    fixture
        .driver
        .add_chain(RECEIVE_QUEUE, &[GuestBuffer::writable(buffer, 8)]);
    for queue in [RECEIVE_QUEUE, TRANSMIT_QUEUE] {
        fixture.console.queue_notify(queue);
    }
    fixture.console.source_ready(0);
    assert!(
        fixture.driver.take_used(TRANSMIT_QUEUE).is_empty()
            && fixture.driver.take_used(RECEIVE_QUEUE).is_empty()
    );

    fixture.console.resume();
    assert_eq!(fixture.driver.take_used(TRANSMIT_QUEUE).len(), 1);
    assert_eq!(fixture.driver.take_used(RECEIVE_QUEUE).len(), 1);
}

#[test]
fn restored_console_continues_at_saved_queue_position() {
    let mut fixture = ConsoleFixture::active();
    fixture.write(b"before ");
    fixture.console.queue_notify(TRANSMIT_QUEUE);
    fixture.driver.take_used(TRANSMIT_QUEUE);
    fixture.console.pause();
    fixture.write(b"after");
    let state = fixture.console.save().unwrap();

    let mut other = self::setup();
    other.console.restore(&state).unwrap();
    other.console.activate(fixture.driver.activation(0)).unwrap();
    assert_eq!(other.console.hub().tail(100), b"after");
    assert!(other.console.restore(b"nonsense").is_err());
}

#[test]
fn queues_are_ignored_after_reset() {
    let mut fixture = ConsoleFixture::active();
    fixture.console.reset();
    fixture.write(b"nobody looks");
    fixture.console.queue_notify(TRANSMIT_QUEUE);
    assert!(fixture.driver.take_used(TRANSMIT_QUEUE).is_empty());
    assert!(fixture.console.queues().is_none());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn survives_arbitrary_driver_input(data in prop::collection::vec(any::<u8>(), 0..600)) {
        super::fuzz::fuzz(&data);
    }
}
