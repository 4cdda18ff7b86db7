//! Tests of the vsock device with a simulated guest driver and real Unix sockets.

mod fixture;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use proptest::prelude::*;

use super::super::testing::GuestBuffer;
use super::credit::BUF_ALLOC_BYTES;
use super::fuzz::TX_QUEUE;
use super::muxer::{CONNECTIONS_MAX, VsockMuxer};
use super::packet::{HEADER_BYTES, PacketHeader, PacketOp, SHUTDOWN_BOTH, SHUTDOWN_RECEIVE, SHUTDOWN_SEND};
use super::*;
use fixture::*;

#[test]
fn hang_up_frees_slot_only_if_connect_line_is_incomplete() {
    for (line, connections, refused) in [("CONNECT 5", 0, 1), ("CONNECT 52\n", 1, 0)] {
        for how in [Shutdown::Write, Shutdown::Both] {
            let mut muxer = VsockMuxer::with_listener(3, "unused".as_ref(), None).unwrap();
            let (mut client, socket) = UnixStream::pair().unwrap();
            let (start, rest) = line.as_bytes().split_at(4);
            client.write_all(start).unwrap();
            muxer.add_client(socket);
            muxer.poll();
            assert_eq!(muxer.stats().connections, 1, "a slow client keeps its slot");

            client.write_all(rest).unwrap();
            client.shutdown(how).unwrap();
            muxer.poll();
            let stats = muxer.stats();
            assert_eq!(
                (stats.connections, stats.refused),
                (connections, refused),
                "{line:?}, {how:?}"
            );
        }
    }
}

#[test]
fn config_space_reports_guest_cid() {
    let fixture = VsockFixture::inactive();
    let mut data = [0; 8];
    fixture.vsock.read_config(0, &mut data);
    assert_eq!(u64::from_le_bytes(data), u64::from(GUEST_CID));
    let mut out_of_range = [0; 8];
    fixture.vsock.read_config(u64::MAX, &mut out_of_range);
    assert_eq!(out_of_range, [0; 8]);
}

#[test]
fn host_initiated_connection_transfers_data_both_ways() {
    let mut fixture = VsockFixture::new();
    let (mut client, port) = fixture.connect_from_host();
    client.write_all(b"question").unwrap();
    let packets = fixture.packets();
    assert_eq!(packets.len(), 1);
    assert_eq!(packets[0].0.operation, Some(PacketOp::Data));
    assert_eq!(packets[0].1, b"question");

    fixture.send_data(GUEST_PORT, port, b"answer");
    let mut reply = [0; 6];
    client.read_exact(&mut reply).unwrap();
    assert_eq!(&reply, b"answer");
    let stats = fixture.vsock.stats();
    assert_eq!(
        (stats.connections, stats.to_guest_bytes, stats.from_guest_bytes),
        (1, 8, 6)
    );
}

#[test]
fn data_after_connect_line_reaches_guest() {
    let mut fixture = VsockFixture::new();
    let mut client = UnixStream::connect(fixture.path()).unwrap();
    client.write_all(b"CONNE").unwrap();
    assert!(fixture.packets().is_empty());
    client.write_all(b"CT 52\nhello").unwrap();
    let request = fixture.single_packet();
    fixture.send(
        fixture.header(GUEST_PORT, request.source_port, PacketOp::Response),
        &[],
    );
    assert_eq!(fixture.packets()[0].1, b"hello");
}

#[test]
fn invalid_connect_line_closes_client() {
    let invalid_lines: [&[u8]; 6] = [
        b"CONNECT\n",
        b"CONNECT -1\n",
        b"CONNECT 4294967295\n",
        b"GET / HTTP/1.1\r\nHost: x",
        b"connect 52\n",
        b"\xff\xff\xff\n",
    ];
    let mut fixture = VsockFixture::new();
    for line in invalid_lines {
        let mut client = UnixStream::connect(fixture.path()).unwrap();
        client.write_all(line).unwrap();
        assert!(fixture.packets().is_empty());
        assert!(matches!(client.read(&mut [0]), Ok(0) | Err(_)), "{line:?}");
    }
    assert_eq!(fixture.vsock.stats().refused, 6);
    assert_eq!(fixture.vsock.stats().connections, 0);
}

#[test]
fn guest_refusal_closes_client() {
    let mut fixture = VsockFixture::new();
    let mut client = UnixStream::connect(fixture.path()).unwrap();
    client.write_all(b"CONNECT 52\n").unwrap();
    let request = fixture.single_packet();
    fixture.send(
        fixture.header(GUEST_PORT, request.source_port, PacketOp::Reset),
        &[],
    );
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
    assert!(fixture.packets().is_empty(), "a reset gets no reply");
}

#[test]
fn guest_initiated_connection_reaches_host_listener() {
    let mut fixture = VsockFixture::new();
    let mut server = fixture.connect_from_guest();
    fixture.send_data(CLIENT_PORT, HOST_PORT, b"ready\n");
    let mut line = [0; 6];
    server.read_exact(&mut line).unwrap();
    assert_eq!(&line, b"ready\n");
}

#[test]
fn request_without_host_listener_is_reset() {
    let mut fixture = VsockFixture::new();
    fixture.send(fixture.header(CLIENT_PORT, 9, PacketOp::Request), &[]);
    let reply = fixture.single_packet();
    assert_eq!(reply.operation, Some(PacketOp::Reset));
    assert_eq!((reply.source_port, reply.destination_port), (9, CLIENT_PORT));
}

#[test]
fn rx_respects_guest_credit() {
    let mut fixture = VsockFixture::new();
    fixture.buf_alloc = 1000;
    let (mut client, port) = fixture.connect_from_host();
    client.write_all(&[7; 2500]).unwrap();
    let packets = fixture.packets();
    let data: usize = packets.iter().map(|(_, data)| data.len()).sum();
    assert_eq!(data, 1000);
    let last = packets.last().unwrap().0;
    assert_eq!(
        last.operation,
        Some(PacketOp::CreditRequest),
        "one credit request is sent"
    );
    // An update that grants no credit must not trigger another request.
    fixture.send(fixture.header(GUEST_PORT, port, PacketOp::CreditUpdate), &[]);
    assert!(fixture.packets().is_empty());

    fixture.fwd_cnt = 1000;
    fixture.send(fixture.header(GUEST_PORT, port, PacketOp::CreditUpdate), &[]);
    let data: usize = fixture.packets().iter().map(|(_, data)| data.len()).sum();
    assert_eq!(data, 1000);
}

#[test]
fn large_stream_arrives_intact_in_both_directions() {
    let mut fixture = VsockFixture::new();
    let (mut client, port) = fixture.connect_from_host();
    let stream: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();

    let mut writer = client.try_clone().unwrap();
    let sent = stream.clone();
    let writing = std::thread::spawn(move || writer.write_all(&sent).unwrap());
    let mut received = Vec::new();
    while received.len() < stream.len() {
        for (_, data) in fixture.packets() {
            received.extend(data);
        }
        fixture.fwd_cnt = u32::try_from(received.len()).unwrap();
        fixture.send(fixture.header(GUEST_PORT, port, PacketOp::CreditUpdate), &[]);
    }
    writing.join().unwrap();
    assert_eq!(received, stream);

    let length = stream.len();
    let reading = std::thread::spawn(move || {
        let mut read = vec![0; length];
        client.read_exact(&mut read).unwrap();
        // Keep the socket open until the guest has finished.
        (client, read)
    });
    let (mut sent, mut forwarded) = (0, 0);
    while sent < stream.len() {
        let credit = usize::try_from(BUF_ALLOC_BYTES).unwrap() - (sent - forwarded);
        let count = credit.min(stream.len() - sent);
        fixture.send_data(GUEST_PORT, port, &stream[sent..sent + count]);
        sent += count;
        if count == 0 {
            fixture.send(fixture.header(GUEST_PORT, port, PacketOp::CreditRequest), &[]);
        }
        if let Some((header, _)) = fixture.packets().last() {
            assert_eq!(header.operation, Some(PacketOp::CreditUpdate));
            forwarded = usize::try_from(header.fwd_cnt).unwrap();
        }
    }
    // The device flushes its buffer as the reader drains the socket.
    while fixture.vsock.stats().connections == 1 && !reading.is_finished() {
        fixture.vsock.source_ready(0);
    }
    assert_eq!(reading.join().unwrap().1, stream);
}

#[test]
fn exceeding_credit_resets_connection() {
    let mut fixture = VsockFixture::new();
    let mut server = fixture.connect_from_guest();
    let chunk = vec![1; 32 << 10];
    let mut operations = Vec::new();
    // The host process does not read, so first the socket fills up, then the device's buffer.
    for _ in 0..100 {
        fixture.send_data(CLIENT_PORT, HOST_PORT, &chunk);
        operations = fixture.operations();
        if operations.contains(&PacketOp::Reset) {
            break;
        }
    }
    assert_eq!(operations, [PacketOp::Reset]);
    assert_eq!(fixture.vsock.stats().connections, 0);
    let mut rest = Vec::new();
    server.read_to_end(&mut rest).unwrap();
    assert!(!rest.is_empty());
}

#[test]
fn host_shutdown_is_sent_after_pending_data() {
    let mut fixture = VsockFixture::new();
    let (mut client, port) = fixture.connect_from_host();
    client.write_all(b"last words").unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    let packets = fixture.packets();
    assert_eq!(packets[0].1, b"last words");
    assert_eq!(packets[1].0.operation, Some(PacketOp::Shutdown));
    assert_eq!(packets[1].0.flags, SHUTDOWN_SEND);
    assert_eq!(packets.len(), 2);

    fixture.send_data(GUEST_PORT, port, b"reply");
    let mut reply = [0; 5];
    client.read_exact(&mut reply).unwrap();
    drop(client);
    let end = fixture.single_packet();
    assert_eq!(
        (end.operation, end.flags),
        (Some(PacketOp::Shutdown), SHUTDOWN_BOTH)
    );
    fixture.send(fixture.header(GUEST_PORT, port, PacketOp::Reset), &[]);
    assert_eq!(fixture.vsock.stats().connections, 0);
}

#[test]
fn guest_half_close_gives_eof_and_full_close_resets() {
    let mut fixture = VsockFixture::new();
    let mut server = fixture.connect_from_guest();
    fixture.send_data(CLIENT_PORT, HOST_PORT, b"all");
    let shutdown = |fixture: &VsockFixture, flags| PacketHeader {
        flags,
        ..fixture.header(CLIENT_PORT, HOST_PORT, PacketOp::Shutdown)
    };
    fixture.send(shutdown(&fixture, SHUTDOWN_SEND), &[]);
    let mut all = Vec::new();
    server.read_to_end(&mut all).unwrap();
    assert_eq!(all, b"all");
    server.write_all(b"and you?").unwrap();
    assert_eq!(fixture.packets()[0].1, b"and you?");

    fixture.send(shutdown(&fixture, SHUTDOWN_RECEIVE), &[]);
    assert_eq!(fixture.operations(), [PacketOp::Reset]);
    assert_eq!(fixture.vsock.stats().connections, 0);
}

/// Creates a draining connection: the guest sends more than the host reads, closes its socket and times out
/// (after 8 s in Linux). Returns the host socket and the number of bytes sent.
fn draining_connection(fixture: &mut VsockFixture) -> (UnixStream, usize) {
    let server = fixture.connect_from_guest();
    let chunk = vec![1; 32 << 10];
    let mut sent = 0;
    while !fixture.vsock.muxer.has_buffered_tx() {
        fixture.send_data(CLIENT_PORT, HOST_PORT, &chunk);
        sent += chunk.len();
    }
    let _credit_updates = fixture.packets();
    let shutdown = PacketHeader {
        flags: SHUTDOWN_BOTH,
        ..fixture.header(CLIENT_PORT, HOST_PORT, PacketOp::Shutdown)
    };
    fixture.send(shutdown, &[]);
    fixture.send(fixture.header(CLIENT_PORT, HOST_PORT, PacketOp::Reset), &[]);
    assert!(fixture.packets().is_empty());
    (server, sent)
}

#[test]
fn draining_connection_delivers_buffered_data() {
    let mut fixture = VsockFixture::new();
    let (mut server, sent) = draining_connection(&mut fixture);
    server.set_nonblocking(true).unwrap();
    let (mut received, mut bytes) = (0, vec![0; 1 << 20]);
    loop {
        match server.read(&mut bytes) {
            Ok(0) => break,
            Ok(count) => received += count,
            Err(err) => assert_eq!(err.kind(), ErrorKind::WouldBlock),
        }
        fixture.vsock.source_ready(0);
    }
    assert_eq!(received, sent);
    assert_eq!(fixture.vsock.stats().connections, 0);
    assert!(
        fixture.packets().is_empty(),
        "the guest gets no packets for a connection that it has reset"
    );
}

#[test]
fn draining_connection_ends_on_hangup_or_reconnect() {
    let mut fixture = VsockFixture::new();
    let (server, _) = draining_connection(&mut fixture);
    drop(server);
    fixture.vsock.source_ready(0);
    assert_eq!(fixture.vsock.stats().connections, 0);
    assert!(fixture.packets().is_empty());

    let mut fixture = VsockFixture::new();
    let (_server, _) = draining_connection(&mut fixture);
    fixture.send_data(CLIENT_PORT, HOST_PORT, b"nonsense");
    assert_eq!(fixture.operations(), [PacketOp::Reset]);
    assert_eq!(
        fixture.vsock.stats().connections,
        1,
        "the buffered data is retained"
    );
    // Without a listener, a new request is refused and the buffered data is retained. With one, the new
    // connection replaces the old.
    fixture.send(fixture.header(CLIENT_PORT, HOST_PORT, PacketOp::Request), &[]);
    assert_eq!(fixture.operations(), [PacketOp::Reset]);
    assert!(fixture.vsock.muxer.has_buffered_tx());
    std::fs::remove_file(format!("{}_{HOST_PORT}", fixture.path().display())).unwrap();
    let _reconnected = fixture.connect_from_guest();
    assert!(!fixture.vsock.muxer.has_buffered_tx());
    assert_eq!(fixture.vsock.stats().connections, 1);
}

#[test]
fn invalid_packets_are_reset_and_spoofed_ones_ignored() {
    let mut fixture = VsockFixture::new();
    let valid = fixture.header(CLIENT_PORT, HOST_PORT, PacketOp::Data);
    for header in [
        PacketHeader {
            socket_type: 2,
            ..valid
        },
        PacketHeader {
            destination_cid: 77,
            ..valid
        },
        PacketHeader {
            operation: None,
            ..valid
        },
        PacketHeader { length: 100, ..valid },
        PacketHeader {
            operation: Some(PacketOp::Shutdown),
            ..valid
        },
        valid,
    ] {
        fixture.send(header, b"short");
        let reply = fixture.single_packet();
        assert_eq!(reply.operation, Some(PacketOp::Reset), "{header:?}");
        assert_eq!(reply.source_cid, header.destination_cid);
    }
    fixture.send(
        PacketHeader {
            source_cid: 99,
            ..valid
        },
        &[],
    );
    fixture.send(
        PacketHeader {
            operation: Some(PacketOp::Reset),
            ..valid
        },
        &[],
    );
    assert!(fixture.packets().is_empty());
}

#[test]
fn duplicate_request_resets_connection() {
    let mut fixture = VsockFixture::new();
    let mut server = fixture.connect_from_guest();
    fixture.send(fixture.header(CLIENT_PORT, HOST_PORT, PacketOp::Request), &[]);
    assert_eq!(fixture.operations(), [PacketOp::Reset]);
    assert_eq!(server.read(&mut [0]).unwrap(), 0);
}

#[test]
fn connection_limit_is_enforced() {
    let mut fixture = VsockFixture::new();
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        clients.push(UnixStream::connect(fixture.path()).unwrap());
        fixture.vsock.source_ready(0);
    }
    let mut rejected = UnixStream::connect(fixture.path()).unwrap();
    fixture.vsock.source_ready(0);
    assert_eq!(rejected.read(&mut [0]).unwrap(), 0);
    assert_eq!(fixture.vsock.stats().connections, CONNECTIONS_MAX);
    fixture.send(fixture.header(CLIENT_PORT, HOST_PORT, PacketOp::Request), &[]);
    assert_eq!(fixture.operations(), [PacketOp::Reset]);

    clients.pop();
    fixture.vsock.source_ready(0);
    assert_eq!(fixture.vsock.stats().connections, CONNECTIONS_MAX - 1);
}

#[test]
fn draining_connection_is_evicted_at_limit() {
    let mut fixture = VsockFixture::new();
    let (_slow, _) = draining_connection(&mut fixture);
    let mut clients = Vec::new();
    for _ in 1..CONNECTIONS_MAX {
        clients.push(UnixStream::connect(fixture.path()).unwrap());
        fixture.vsock.source_ready(0);
    }
    assert_eq!(fixture.vsock.stats().connections, CONNECTIONS_MAX);
    assert!(fixture.vsock.muxer.has_buffered_tx());
    clients.push(UnixStream::connect(fixture.path()).unwrap());
    fixture.vsock.source_ready(0);
    assert_eq!(fixture.vsock.stats().connections, CONNECTIONS_MAX);
    assert!(!fixture.vsock.muxer.has_buffered_tx());
    assert_eq!(fixture.vsock.stats().refused, 0);
}

#[test]
fn invalid_rx_buffers_lose_no_data() {
    let mut fixture = VsockFixture::inactive();
    fixture.vsock.activate(fixture.driver.activation(0)).unwrap();
    let mut client = UnixStream::connect(fixture.path()).unwrap();
    client.write_all(b"CONNECT 52\n").unwrap();
    fixture
        .driver
        .add_chain(RX_QUEUE, &[GuestBuffer::writable(0, 44)]);
    fixture
        .driver
        .add_chain(RX_QUEUE, &[GuestBuffer::writable(1 << 40, 4096)]);
    fixture
        .driver
        .add_chain(RX_QUEUE, &[GuestBuffer::readable(0, 4096)]);
    fixture.vsock.source_ready(0);
    assert!(
        fixture
            .driver
            .take_used(RX_QUEUE)
            .iter()
            .all(|(_, length)| *length == 0)
    );
    let buffer = fixture.driver.alloc(64);
    fixture
        .driver
        .add_chain(RX_QUEUE, &[GuestBuffer::writable(buffer, 64)]);
    fixture.vsock.queue_notify(RX_QUEUE);
    assert_eq!(fixture.driver.take_used(RX_QUEUE)[0].1, 44);
    let request = PacketHeader::parse(
        fixture
            .driver
            .read_bytes(buffer, HEADER_BYTES)
            .first_chunk()
            .unwrap(),
    );
    fixture.send(
        fixture.header(GUEST_PORT, request.source_port, PacketOp::Response),
        &[],
    );

    client.write_all(b"kept").unwrap();
    let address = fixture.driver.alloc(64);
    // The header's buffer is valid, but the payload's is outside guest memory.
    fixture.driver.add_chain(
        RX_QUEUE,
        &[
            GuestBuffer::writable(address, 44),
            GuestBuffer::writable(1 << 40, 64),
        ],
    );
    let head = fixture
        .driver
        .add_chain(RX_QUEUE, &[GuestBuffer::writable(address, 64)]);
    fixture.vsock.source_ready(0);
    let used = fixture.driver.take_used(RX_QUEUE);
    assert_eq!((used[0].1, used[1]), (0, (head, 48)));
    assert_eq!(fixture.driver.read_bytes(address + 44, 4), b"kept");
}

#[test]
fn client_connecting_before_activation_waits() {
    let mut fixture = VsockFixture::inactive();
    let mut client = UnixStream::connect(fixture.path()).unwrap();
    client.write_all(b"CONNECT 52\n").unwrap();
    fixture.vsock.source_ready(0);
    fixture.vsock.activate(fixture.driver.activation(0)).unwrap();
    fixture.offer_buffer();
    assert_eq!(fixture.operations(), [PacketOp::Request]);
}

#[test]
fn paused_device_delivers_data_on_resume() {
    let mut fixture = VsockFixture::new();
    let (mut client, _) = fixture.connect_from_host();
    fixture.vsock.pause();
    client.write_all(b"later").unwrap();
    assert!(fixture.packets().is_empty());
    fixture.vsock.resume();
    assert_eq!(fixture.packets()[0].1, b"later");
}

#[test]
fn restore_sends_transport_reset_event() {
    let mut fixture = VsockFixture::new();
    let (_client, port) = fixture.connect_from_host();
    fixture.vsock.pause();
    let state = fixture.vsock.save().unwrap();

    let other = VsockFixture::inactive();
    fixture.vsock = other.vsock;
    fixture.dir = other.dir;
    fixture.vsock.restore(&state).unwrap();
    assert!(fixture.vsock.restore(b"nonsense").is_err());
    fixture.vsock.activate(fixture.driver.activation(0)).unwrap();
    let event = fixture.driver.alloc_with(&[0xff; 4]);
    let head = fixture
        .driver
        .add_chain(EVENT_QUEUE, &[GuestBuffer::writable(event, 4)]);
    fixture.vsock.queue_notify(EVENT_QUEUE);
    assert_eq!(fixture.driver.take_used(EVENT_QUEUE), [(head, 4)]);
    assert_eq!(fixture.driver.read_bytes(event, 4), TRANSPORT_RESET_EVENT);
    fixture
        .driver
        .add_chain(EVENT_QUEUE, &[GuestBuffer::writable(event, 4)]);
    fixture.vsock.queue_notify(EVENT_QUEUE);
    assert!(
        fixture.driver.take_used(EVENT_QUEUE).is_empty(),
        "the event is sent only once"
    );

    fixture.send_data(GUEST_PORT, port, b"into the void");
    assert_eq!(fixture.operations(), [PacketOp::Reset]);
}

#[test]
fn device_reset_closes_all_connections() {
    let mut fixture = VsockFixture::new();
    let (mut client, _) = fixture.connect_from_host();
    fixture.vsock.reset();
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
    assert_eq!(fixture.vsock.stats().connections, 0);
    fixture.vsock.queue_notify(TX_QUEUE);
    fixture.vsock.source_ready(0);
}

#[test]
fn slow_host_reader_stalls_only_its_connection() {
    let mut fixture = VsockFixture::new();
    let (slow, slow_port) = fixture.connect_from_host();
    let (mut fast, fast_port) = fixture.connect_from_host();
    slow.set_nonblocking(true).unwrap();
    let chunk = vec![1; 32 << 10];
    while !fixture.vsock.muxer.has_buffered_tx() {
        fixture.send_data(GUEST_PORT, slow_port, &chunk);
    }
    fixture.send_data(GUEST_PORT, fast_port, b"through");
    let mut received = [0; 7];
    fast.read_exact(&mut received).unwrap();
    assert_eq!(&received, b"through");

    // The buffered data is flushed as the slow client reads.
    let mut slow = slow;
    let mut bytes = vec![0; 1 << 20];
    while fixture.vsock.muxer.has_buffered_tx() {
        let result = slow.read(&mut bytes);
        assert!(result.is_ok() || result.is_err_and(|err| err.kind() == ErrorKind::WouldBlock));
        fixture.vsock.source_ready(0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn fuzz_target_never_panics(data in prop::collection::vec(any::<u8>(), 0..600)) {
        super::fuzz::fuzz(&data);
    }
}
