//! Tests the control API over socket pairs, with a simulated state driver.

use std::io::{IoSlice, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::Mutex;
use std::sync::mpsc::sync_channel;

use microvm_api::{DiskFormat, RunState};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

use super::*;
use crate::command::CommandError;
use crate::devices::virtio::block::Block;
use crate::devices::virtio::block::tests::guest::config_with_id;
use crate::devices::virtio::block::tests::images;
use crate::guest_event::GuestEvent;

fn test_server() -> (ApiServer, std::sync::mpsc::Receiver<DriverEvent>) {
    let (events, driver) = sync_channel(4);
    let identity = VmIdentity {
        id: "i".to_owned(),
        vcpus: 2,
        memory_mib: 64,
        version: "1".to_owned(),
    };
    let api = ApiServer {
        identity,
        events,
        broadcaster: Arc::default(),
        exit_recorder: Arc::default(),
        exit_process: |_| {},
    };
    (api, driver)
}

/// Sends `request` and returns the response.
fn round_trip(api: &ApiServer, request: &str) -> String {
    round_trip_with_fds(api, &[(request, &[])])
}

/// Sends a request in pieces, each with its own attached descriptors, and returns the response.
fn round_trip_with_fds(api: &ApiServer, pieces: &[(&str, &[BorrowedFd<'_>])]) -> String {
    let (ours, mut theirs) = UnixStream::pair().unwrap();
    for (bytes, files) in pieces {
        send_with_fds(&theirs, bytes, files);
    }
    api.handle_connection(ours).unwrap();
    let mut response = String::new();
    theirs.read_to_string(&mut response).unwrap();
    response
}

fn send_with_fds(stream: &UnixStream, bytes: &str, files: &[BorrowedFd<'_>]) {
    let mut cmsg_space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(253))];
    let mut ancillary = SendAncillaryBuffer::new(&mut cmsg_space);
    assert!(files.is_empty() || ancillary.push(SendAncillaryMessage::ScmRights(files)));
    let bytes = [IoSlice::new(bytes.as_bytes())];
    sendmsg(stream, &bytes, &mut ancillary, SendFlags::empty()).unwrap();
}

#[test]
fn invalid_requests_never_reach_driver() {
    let (api, driver) = test_server();
    for (request, status) in [
        ("GET /v1/nothing HTTP/1.1\r\n\r\n", "404 Not Found"),
        ("GET /v1/pause HTTP/1.1\r\n\r\n", "405 Method Not Allowed"),
        (
            "PUT /v1/balloon HTTP/1.1\r\ncontent-length: 2\r\n\r\n{}",
            "400 Bad Request",
        ),
        ("nonsense\r\n\r\n", "400 Bad Request"),
    ] {
        let response = round_trip(&api, request);
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}\r\n")),
            "{response}"
        );
    }
    assert!(driver.try_recv().is_err());
}

#[test]
fn busy_or_stopped_driver_is_reported() {
    let (api, driver) = test_server();
    for _ in 0..4 {
        api.events.try_send(GuestEvent::Reset.into()).unwrap();
    }
    assert!(round_trip(&api, "GET /v1/machine HTTP/1.1\r\n\r\n").contains("\"busy\""));
    drop(driver);
    assert!(round_trip(&api, "GET /v1/machine HTTP/1.1\r\n\r\n").starts_with("HTTP/1.1 503 "));
}

#[test]
fn kill_bypasses_busy_driver_and_runs_once() {
    static EXIT_COUNT: AtomicUsize = AtomicUsize::new(0);
    let (mut api, driver) = test_server();
    api.exit_process = |exit_reason| {
        assert_eq!(*exit_reason, ExitReason::Killed);
        EXIT_COUNT.fetch_add(1, Ordering::Relaxed);
    };
    for _ in 0..4 {
        api.events.try_send(GuestEvent::Reset.into()).unwrap();
    }
    let killed = round_trip(&api, "POST /v1/kill HTTP/1.1\r\n\r\n");
    assert!(killed.starts_with("HTTP/1.1 200 OK\r\n"), "{killed}");
    assert!(killed.ends_with(r#"{"ending":"killed"}"#), "{killed}");
    let again = round_trip(&api, "POST /v1/kill HTTP/1.1\r\n\r\n");
    assert!(
        again.starts_with("HTTP/1.1 503 ") && again.contains("\"ended\""),
        "{again}"
    );
    assert_eq!(EXIT_COUNT.load(Ordering::Relaxed), 1);
    drop(driver);
}

#[test]
fn kill_fails_if_exit_reason_is_already_recorded() {
    let (mut api, _driver) = test_server();
    api.exit_process = |_| panic!("the thread that recorded the exit reason should exit the process");
    api.exit_recorder.record(&ExitReason::PoweredOff).unwrap();
    let rejected = round_trip(&api, "POST /v1/kill HTTP/1.1\r\n\r\n");
    assert!(rejected.starts_with("HTTP/1.1 503 "), "{rejected}");
}

fn status(state: RunState, full_disk: Option<&str>) -> CommandResponse {
    let full_disk = full_disk.map(str::to_owned);
    CommandResponse::Status(VmStatus { state, full_disk })
}

#[test]
fn driver_responses_are_forwarded_to_client() {
    let (api, driver) = test_server();
    let driver_thread = thread::spawn(move || {
        while let Ok(DriverEvent::Request(pending)) = driver.recv() {
            let (command, reply) = pending.start().unwrap();
            let result = match command {
                VmCommand::GetStatus => Ok(status(RunState::Running, None)),
                VmCommand::Pause => Ok(status(RunState::Paused, Some("disk"))),
                _ => Err(CommandError::NoBalloon),
            };
            reply.send(result).unwrap();
        }
    });
    let info = round_trip(&api, "GET /v1/machine HTTP/1.1\r\n\r\n");
    let expected = r#"{"id":"i","vcpus":2,"memory_mib":64,"version":"1","state":"running"}"#;
    assert!(info.ends_with(expected), "{info}");
    let paused = round_trip(&api, "POST /v1/pause HTTP/1.1\r\n\r\n");
    assert!(
        paused.ends_with(r#"{"state":"paused","full_disk":"disk"}"#),
        "{paused}"
    );
    let body = r#"{"size_mib":1}"#;
    let balloon = format!(
        "PUT /v1/balloon HTTP/1.1\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let rejected = round_trip(&api, &balloon);
    assert!(rejected.starts_with("HTTP/1.1 409 Conflict\r\n") && rejected.contains("no_balloon"));
    drop(api);
    driver_thread.join().unwrap();
}

#[test]
fn event_stream_sends_current_state_then_events() {
    let (api, driver) = test_server();
    let broadcaster = Arc::clone(&api.broadcaster);
    let (ours, mut theirs) = UnixStream::pair().unwrap();
    theirs.write_all(b"GET /v1/events HTTP/1.1\r\n\r\n").unwrap();
    let connection = thread::spawn(move || api.handle_connection(ours));
    let Ok(DriverEvent::Request(pending)) = driver.recv() else {
        panic!("expected a status query first");
    };
    let (command, reply) = pending.start().unwrap();
    assert!(matches!(command, VmCommand::GetStatus));
    // The connection has already subscribed, so this event is delivered after the initial state.
    broadcaster.publish(&VmEvent::Resumed);
    reply.send(Ok(status(RunState::Paused, None))).unwrap();
    let expected = "\r\n\r\n{\"event\":\"listening\",\"state\":\"paused\"}\n{\"event\":\"resumed\"}\n";
    let mut received = String::new();
    let mut byte = [0];
    while !received.ends_with(expected) {
        assert_eq!(
            theirs.read(&mut byte).unwrap(),
            1,
            "the stream closed early: {received}"
        );
        received.push(char::from(byte[0]));
    }
    assert!(received.starts_with("HTTP/1.1 200 OK\r\n"), "{received}");
    // The next event reveals that the client has disconnected.
    drop(theirs);
    broadcaster.publish(&VmEvent::Paused);
    assert!(connection.join().unwrap().is_err());
}

#[test]
fn subscribers_beyond_limit_are_rejected() {
    let (api, _driver) = test_server();
    let _all: Vec<_> = std::iter::from_fn(|| api.broadcaster.subscribe()).collect();
    assert!(round_trip(&api, "GET /v1/events HTTP/1.1\r\n\r\n").starts_with("HTTP/1.1 503 "));
}

#[test]
fn only_fatal_accept_errors_stop_server() {
    let transient = [
        libc::EINTR,
        libc::ECONNABORTED,
        libc::EMFILE,
        libc::ENFILE,
        libc::ENOBUFS,
        libc::ENOMEM,
    ];
    for errno in transient {
        assert!(is_transient(&io::Error::from_raw_os_error(errno)), "{errno}");
    }
    assert!(!is_transient(&io::Error::from_raw_os_error(libc::EBADF)));
}

/// A request to add an overlay to the disk `root`.
const OVERLAY_REQUEST: &str = "POST /v1/overlays HTTP/1.1\r\ncontent-length: 13\r\n\r\n{\"id\":\"root\"}";

#[test]
fn overlay_fd_is_accepted_anywhere_in_request() {
    const BYTES: u64 = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let mut config = config_with_id("root");
    config.path = dir.path().join("0");
    File::create(&config.path).unwrap().set_len(BYTES).unwrap();
    let disk = Mutex::new(Block::open(&config, 1, || {}).unwrap());
    let (api, driver) = test_server();
    let driver_thread = thread::spawn(move || {
        while let Ok(DriverEvent::Request(pending)) = driver.recv() {
            let (VmCommand::AddOverlay { id, file }, reply) = pending.start().unwrap() else {
                panic!("expected an overlay command");
            };
            assert_eq!(id, "root");
            let outcome = Block::add_overlay(&disk, &file, [&disk]).map_err(CommandError::from);
            let result = outcome.map(|()| status(RunState::Running, None));
            reply.send(result).unwrap();
        }
    });
    for (number, offset) in [0, 30, OVERLAY_REQUEST.len() - 1].into_iter().enumerate() {
        let path = dir.path().join(format!("{}", number + 1));
        let format = if number == 0 { "raw" } else { "qcow2" };
        images::create_overlay(&path, BYTES, &number.to_string(), format);
        let file = File::options().read(true).write(true).open(&path).unwrap();
        let (before, after) = OVERLAY_REQUEST.split_at(offset);
        let outcome = round_trip_with_fds(&api, &[(before, &[]), (after, &[file.as_fd()])]);
        assert!(outcome.ends_with(r#"{"state":"running"}"#), "{offset}: {outcome}");
    }
    let dev_null = File::open("/dev/null").unwrap();
    let rejected = round_trip_with_fds(&api, &[(OVERLAY_REQUEST, &[dev_null.as_fd()])]);
    assert!(rejected.starts_with("HTTP/1.1 409 "), "{rejected}");
    let expected =
        r#"{"code":"cannot_overlay","message":"the overlay is a character device, not a regular file"}"#;
    assert!(rejected.ends_with(expected), "{rejected}");
    drop(api);
    driver_thread.join().unwrap();
}

#[test]
fn overlay_requires_exactly_one_fd_and_closes_extras() {
    let (api, driver) = test_server();
    let (mut reader, writer) = io::pipe().unwrap();
    let file = writer.as_fd();
    let (first, rest) = OVERLAY_REQUEST.split_at(20);
    let per_byte: Vec<_> = OVERLAY_REQUEST
        .split_inclusive(|_: char| true)
        .map(|byte| (byte, [file]))
        .collect();
    let per_byte: Vec<(&str, &[BorrowedFd<'_>])> =
        per_byte.iter().map(|(byte, file)| (*byte, &file[..])).collect();
    for pieces in [
        &[(OVERLAY_REQUEST, &[][..])][..],
        &[(OVERLAY_REQUEST, &[file; 2])],
        &[(OVERLAY_REQUEST, &[file; 253])],
        &[(first, &[file]), (rest, &[file])],
        &per_byte,
    ] {
        let rejected = round_trip_with_fds(&api, pieces);
        assert!(
            rejected.starts_with("HTTP/1.1 400 ") && rejected.contains("\"cannot_overlay\""),
            "{rejected}"
        );
    }
    assert!(driver.try_recv().is_err());
    drop(writer);
    assert_eq!(
        reader.read(&mut [0]).unwrap(),
        0,
        "every copy of the descriptor should be closed"
    );
}

/// Returns a request to reopen the backing chain of the disk `root`.
fn backing_chain_request(formats: Vec<DiskFormat>) -> String {
    let id = "root".to_owned();
    let body = serde_json::to_string(&BackingChainRequest { id, formats }).unwrap();
    format!(
        "PUT /v1/backing-chains HTTP/1.1\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[test]
fn longest_backing_chain_reaches_driver_in_order() {
    let mut formats = vec![DiskFormat::Qcow2; BACKING_FILES_MAX - 1];
    formats.push(DiskFormat::Raw);
    // The files are told apart by their lengths.
    let expected: Vec<(u64, DiskFormat)> = (0..).zip(formats.clone()).collect();
    let files: Vec<File> = expected
        .iter()
        .map(|(length, _)| {
            let file = tempfile::tempfile().unwrap();
            file.set_len(*length).unwrap();
            file
        })
        .collect();
    let (api, driver) = test_server();
    let driver_thread = thread::spawn(move || {
        let Ok(DriverEvent::Request(pending)) = driver.recv() else {
            panic!("expected a request");
        };
        let (VmCommand::ReopenBackingChain { id, files }, reply) = pending.start().unwrap() else {
            panic!("expected a backing chain command");
        };
        reply.send(Ok(status(RunState::Running, None))).unwrap();
        assert_eq!(id, "root");
        let received: Vec<_> = files
            .iter()
            .map(|backing| (backing.file.metadata().unwrap().len(), backing.format))
            .collect();
        assert_eq!(received, expected);
    });
    let fds: Vec<_> = files.iter().map(File::as_fd).collect();
    let request = backing_chain_request(formats);
    let response = round_trip_with_fds(&api, &[(request.as_str(), fds.as_slice())]);
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    driver_thread.join().unwrap();
}

#[test]
fn backing_chain_requires_one_fd_per_format() {
    let (api, driver) = test_server();
    let file = tempfile::tempfile().unwrap();
    let (most, too_many) = (BACKING_FILES_MAX, BACKING_FILES_MAX + 1);
    let at_limit = [(most, too_many), (too_many, too_many), (most, 253)];
    for (format_count, fd_count) in [(0, 0), (1, 0), (1, 2), (2, 1)].into_iter().chain(at_limit) {
        let request = backing_chain_request(vec![DiskFormat::Qcow2; format_count]);
        let fds = vec![file.as_fd(); fd_count];
        let rejected = round_trip_with_fds(&api, &[(request.as_str(), fds.as_slice())]);
        assert!(
            rejected.starts_with("HTTP/1.1 400 ") && rejected.contains("\"cannot_reopen\""),
            "{rejected}"
        );
    }
    assert!(driver.try_recv().is_err());
}

#[test]
fn unexpected_fd_is_closed_before_response_completes() {
    let (api, driver) = test_server();
    let (mut reader, writer) = io::pipe().unwrap();
    let (ours, theirs) = UnixStream::pair().unwrap();
    send_with_fds(&theirs, "GET /v1/events HTTP/1.1\r\n\r\n", &[writer.as_fd()]);
    drop(writer);
    let connection = thread::spawn(move || api.handle_connection(ours));
    assert_eq!(reader.read(&mut [0]).unwrap(), 0);
    // The request is still pending, because the driver has not returned the VM's state.
    drop((theirs, driver));
    let _client_gone = connection.join().unwrap();
}
