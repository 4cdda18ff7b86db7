//! Fuzz target for the virtio-vsock device.

use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::path::Path;

use super::muxer::VsockMuxer;
use super::packet::{HOST_CID, PacketHeader, PacketOp, TYPE_STREAM};
use super::{QUEUE_COUNT, QUEUE_SIZE, Vsock};
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::testing::{GuestBuffer, MockDriver, fuzz_device};

const GUEST_CID: u32 = 3;
pub(super) const TX_QUEUE: usize = 1;
/// First host port assigned to a host-initiated connection.
const FIRST_HOST_PORT: u32 = 1 << 30;
const OPERATIONS: [PacketOp; 7] = [
    PacketOp::Request,
    PacketOp::Response,
    PacketOp::Reset,
    PacketOp::Shutdown,
    PacketOp::Data,
    PacketOp::CreditUpdate,
    PacketOp::CreditRequest,
];

/// Runs the device with a guest scripted by `data`. The first byte selects raw virtqueue operations or
/// packets on host-initiated connections.
pub fn fuzz(data: &[u8]) {
    // The path does not exist, so guest-initiated connections are refused.
    let Ok(mut muxer) = VsockMuxer::with_listener(GUEST_CID, Path::new("/nonexistent/vsock"), None) else {
        return;
    };
    let Some((mode, script)) = data.split_first() else {
        return;
    };
    let mut clients = Vec::new();
    for port in 0..4 {
        let Ok((mut client, device_end)) = UnixStream::pair() else {
            return;
        };
        let written = writeln!(client, "CONNECT {port}").and_then(|()| client.write_all(script));
        if written.is_ok() {
            muxer.add_client(device_end);
            clients.push(client);
        }
    }
    let mut vsock = Vsock::with_muxer(GUEST_CID, muxer);
    let mut driver = MockDriver::new(&[QUEUE_SIZE; QUEUE_COUNT]);
    if mode % 2 == 0 {
        fuzz_device(script, &mut driver, &mut vsock);
    } else {
        run_packet_script(script, &mut driver, &mut vsock, &mut clients);
    }
}

/// Runs a script in which every seven bytes encode a guest packet or an action by a host client.
fn run_packet_script(
    script: &[u8],
    driver: &mut MockDriver,
    vsock: &mut Vsock,
    clients: &mut Vec<UnixStream>,
) {
    let _may_fail = vsock.activate(driver.activation(0));
    for step in script.as_chunks::<7>().0 {
        let [action, port, length, flags, buf_alloc, fwd_cnt, extra] = *step;
        let buffer = driver.alloc_with(&[action; 256]);
        driver.add_chain(0, &[GuestBuffer::writable(buffer, 64 + u32::from(extra))]);
        match action % 16 {
            0 => {
                if let Some(client) = clients.get_mut(usize::from(port % 4)) {
                    let _may_block = client
                        .set_nonblocking(true)
                        .and_then(|()| client.write_all(&[port; 99]));
                }
            }
            1 => {
                clients.pop();
            }
            _ => {
                let operation = OPERATIONS.get(usize::from(action / 16) % 8).copied();
                let header = PacketHeader {
                    source_cid: if extra == 255 { 9 } else { GUEST_CID.into() },
                    destination_cid: if extra == 254 { 9 } else { HOST_CID },
                    source_port: u32::from(port % 5),
                    destination_port: FIRST_HOST_PORT + u32::from(port / 5 % 5),
                    length: u32::from(length),
                    socket_type: if extra == 253 { 9 } else { TYPE_STREAM },
                    operation,
                    flags: flags.into(),
                    buf_alloc: u32::from(buf_alloc) << (buf_alloc % 25),
                    fwd_cnt: u32::from(fwd_cnt) << (fwd_cnt % 25),
                };
                let address = driver.alloc_with(&header.encode());
                let data = driver.alloc_with(&vec![port; usize::from(length)]);
                driver.add_chain(
                    TX_QUEUE,
                    &[
                        GuestBuffer::readable(address, 44),
                        GuestBuffer::readable(data, u32::from(extra)),
                    ],
                );
            }
        }
        vsock.queue_notify(usize::from(extra) % QUEUE_COUNT);
    }
    vsock.reset();
}
