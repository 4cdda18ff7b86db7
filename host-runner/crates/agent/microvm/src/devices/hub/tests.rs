//! Tests of the console hub with real Unix socket clients.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use super::*;

/// Returns a listening hub with its socket's directory and path.
fn listening_hub() -> (tempfile::TempDir, Arc<ConsoleHub>, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("console");
    let hub = Arc::new(ConsoleHub::bind(&path).unwrap());
    (dir, hub, path)
}

/// Waits for the hub's descriptor and processes its events, as the device thread does. Returns `false` on
/// timeout.
fn poll_once(hub: &ConsoleHub) -> bool {
    let outer = Epoll::new().unwrap();
    let event = EpollEvent::new(EventSet::IN, 0);
    outer.ctl(ControlOperation::Add, hub.as_raw_fd(), event).unwrap();
    let mut events = [EpollEvent::default()];
    let ready = outer.wait(50, &mut events).unwrap() > 0;
    if ready {
        hub.process_events();
    }
    ready
}

fn run_until_idle(hub: &ConsoleHub) {
    while poll_once(hub) {}
}

fn read_exactly(client: &mut UnixStream, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    client.read_exact(&mut bytes).unwrap();
    bytes
}

fn read_would_block(client: &mut UnixStream) -> bool {
    client.set_nonblocking(true).unwrap();
    let result = client.read(&mut [0]);
    client.set_nonblocking(false).unwrap();
    result.is_err_and(|err| err.kind() == io::ErrorKind::WouldBlock)
}

#[test]
fn new_client_receives_scrollback_then_live_output() {
    let (_dir, hub, path) = listening_hub();
    hub.append(b"before ");
    let mut client = UnixStream::connect(path).unwrap();
    assert!(poll_once(&hub));
    hub.append(b"after");
    run_until_idle(&hub);
    assert_eq!(read_exactly(&mut client, 12), b"before after");
    assert!(read_would_block(&mut client));
}

#[test]
fn output_wakes_device_thread_once_per_burst() {
    let (_dir, hub, path) = listening_hub();
    let mut client = UnixStream::connect(path).unwrap();
    run_until_idle(&hub);
    hub.append(b"a");
    assert!(lock(&hub.state).flush_scheduled);
    assert!(
        poll_once(&hub),
        "the first byte after an idle period wakes the thread"
    );
    assert!(
        lock(&hub.state).flush_scheduled,
        "the armed timer makes further wakeups unnecessary"
    );
    for byte in b"bcd" {
        hub.append(&[*byte]);
    }
    assert!(poll_once(&hub), "the timer flushes the rest");
    assert_eq!(read_exactly(&mut client, 4), b"abcd");
    run_until_idle(&hub);
    assert!(!lock(&hub.state).flush_scheduled, "the hub is idle again");
}

#[test]
fn output_without_clients_causes_no_wakeup() {
    let (_dir, hub, _path) = listening_hub();
    hub.append(b"to nobody");
    assert!(!poll_once(&hub));
    assert_eq!(hub.tail(6), b"nobody");
}

#[test]
fn slow_client_loses_oldest_output_without_blocking_guest() {
    let (_dir, hub, path) = listening_hub();
    let mut slow = UnixStream::connect(&path).unwrap();
    let mut fast = UnixStream::connect(&path).unwrap();
    run_until_idle(&hub);
    let line: Vec<u8> = (0..=250).cycle().take(SCROLLBACK_BYTES / 2).collect();
    let rounds = 40;
    for _ in 0..rounds {
        hub.append(&line);
        hub.process_events();
        assert_eq!(read_exactly(&mut fast, line.len()), line);
    }
    hub.append(b"the end");
    // The slow client receives the contents of its socket buffer, then the last 64 KiB.
    let mut received = Vec::new();
    while !received.ends_with(b"the end") {
        hub.process_events();
        let mut chunk = vec![0; 1 << 16];
        let count = slow.read(&mut chunk).unwrap();
        received.extend_from_slice(&chunk[..count]);
    }
    assert!(received.len() < rounds * line.len(), "{} bytes", received.len());
    assert!(received.ends_with(&hub.tail(SCROLLBACK_BYTES)));
}

#[test]
fn input_reaches_guest_with_backpressure() {
    let (_dir, hub, path) = listening_hub();
    let mut client = UnixStream::connect(path).unwrap();
    let input: Vec<u8> = (0..=250).cycle().take(3 * INPUT_BYTES_MAX).collect();
    client.write_all(&input).unwrap();
    run_until_idle(&hub);
    assert!(hub.has_input());
    assert_eq!(lock(&hub.state).input.len(), INPUT_BYTES_MAX);

    let mut delivered = Vec::new();
    let mut buffer = [0; 64];
    while delivered.len() < input.len() {
        let count = hub.read_input(&mut buffer);
        delivered.extend_from_slice(&buffer[..count]);
        if count == 0 {
            assert!(poll_once(&hub), "freeing buffer space triggers another read");
        }
    }
    assert_eq!(delivered, input);
    assert_eq!(hub.stats().input_bytes, input.len() as u64);
}

#[test]
fn input_from_disconnected_client_is_delivered() {
    let (_dir, hub, path) = listening_hub();
    hub.append(b"what it is too late to be shown");
    let mut client = UnixStream::connect(path).unwrap();
    client.write_all(b"reboot\n").unwrap();
    drop(client);
    run_until_idle(&hub);
    let mut buffer = [0; 64];
    let count = hub.read_input(&mut buffer);
    assert_eq!(&buffer[..count], b"reboot\n");
    assert_eq!(hub.stats().clients, 0);
}

#[test]
fn disconnected_client_with_unread_input_is_evicted() {
    let (_dir, hub, path) = listening_hub();
    for _ in 0..CLIENTS_MAX {
        let mut client = UnixStream::connect(&path).unwrap();
        client.write_all(&[b'x'; 2 * INPUT_BYTES_MAX]).unwrap();
        run_until_idle(&hub);
    }
    hub.append(b"to nobody");
    run_until_idle(&hub);
    let mut new_client = UnixStream::connect(&path).unwrap();
    run_until_idle(&hub);
    assert_eq!(read_exactly(&mut new_client, 9), b"to nobody");
}

#[test]
fn half_closed_client_still_receives_output() {
    let (_dir, hub, path) = listening_hub();
    let mut client = UnixStream::connect(path).unwrap();
    client.shutdown(std::net::Shutdown::Write).unwrap();
    run_until_idle(&hub);
    hub.append(b"still here");
    run_until_idle(&hub);
    assert_eq!(read_exactly(&mut client, 10), b"still here");
}

#[test]
fn client_limit_is_enforced_and_slots_are_reused() {
    let (_dir, hub, path) = listening_hub();
    let mut clients: Vec<_> = (0..CLIENTS_MAX)
        .map(|_| UnixStream::connect(&path).unwrap())
        .collect();
    run_until_idle(&hub);
    assert_eq!(hub.stats().clients, CLIENTS_MAX);
    let mut rejected = UnixStream::connect(&path).unwrap();
    run_until_idle(&hub);
    assert_eq!(rejected.read(&mut [0]).unwrap(), 0, "the connection is closed");

    drop(clients.swap_remove(3));
    run_until_idle(&hub);
    let mut next = UnixStream::connect(&path).unwrap();
    run_until_idle(&hub);
    hub.append(b"x");
    run_until_idle(&hub);
    assert_eq!(read_exactly(&mut next, 1), b"x");
    assert_eq!(hub.stats().clients, CLIENTS_MAX);
}

#[test]
fn last_lines_replaces_invalid_utf8() {
    let (_dir, hub, _path) = listening_hub();
    hub.append(b"one\r\ntwo\nthr\xffee\nfour");
    assert_eq!(hub.last_lines(2), ["thr\u{fffd}ee", "four"]);
    assert_eq!(hub.last_lines(0), Vec::<String>::new());
    assert_eq!(hub.last_lines(100).len(), 4);
}

#[test]
fn drop_removes_socket_file() {
    let (_dir, hub, path) = listening_hub();
    drop(hub);
    assert!(!path.exists());
}
