//! Measures the cluster network from this host to another.
//!
//! It uses ICMP, because a path that loses large packets also stalls the agents' TLS handshake, which would hide
//! the cause.

use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use api::LinkProbe;
use api::client::Client;
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto};
use tokio::net::UdpSocket;

use super::guest::context;
use crate::network::MTU;

/// Size of one download in the measurement of throughput.
pub const PAYLOAD_BYTES: usize = 4 << 20;
const DOWNLOAD_DURATION: Duration = Duration::from_secs(1);
const ECHO_TIMEOUT: Duration = Duration::from_millis(400);
const ECHO_ATTEMPTS: u32 = 3;
const IP_HEADER_BYTES: usize = 20;
/// Every IPv4 link carries this size.
const SMALL_PACKET_BYTES: u32 = 68;
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;

/// Probes the host that has this address on the cluster network, and this agent. Needs root.
pub async fn probe(address: Ipv4Addr, agent: &Client) -> io::Result<LinkProbe> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::ICMP))?;
    // A raw socket takes the same calls as a UDP socket.
    let socket = UdpSocket::from_std(socket.into())?;
    socket.connect((address, 0)).await?;
    let Some(round_trip) = echo(&socket, SMALL_PACKET_BYTES).await else {
        return Ok(LinkProbe::default());
    };
    let (mut largest_returned, mut smallest_lost, mut size) = (SMALL_PACKET_BYTES, MTU + 1, MTU);
    while size > largest_returned {
        match echo(&socket, size).await {
            Some(_) => largest_returned = size,
            None => smallest_lost = size,
        }
        size = u32::midpoint(largest_returned, smallest_lost);
    }
    Ok(LinkProbe {
        round_trip_us: u32::try_from(round_trip.as_micros()).ok(),
        mtu: Some(largest_returned),
        mbit_per_s: if largest_returned == MTU {
            download_rate(agent).await
        } else {
            None
        },
    })
}

/// Returns the round-trip time of a packet of `size` bytes, or `None` if it does not return.
async fn echo(socket: &UdpSocket, size: u32) -> Option<Duration> {
    let request = echo_request(rand::random(), size as usize - IP_HEADER_BYTES);
    let mut packet = vec![0; size as usize];
    for _ in 0..ECHO_ATTEMPTS {
        let sent_at = Instant::now();
        let exchange = async {
            socket.send(&request).await.ok()?;
            loop {
                socket.recv(&mut packet).await.ok()?;
                let reply = packet.get(IP_HEADER_BYTES..)?;
                if reply.first() == Some(&ECHO_REPLY) && reply.get(4..8) == request.get(4..8) {
                    return Some(sent_at.elapsed());
                }
            }
        };
        if let Ok(Some(round_trip)) = tokio::time::timeout(ECHO_TIMEOUT, exchange).await {
            return Some(round_trip);
        }
    }
    None
}

/// Builds an ICMP echo request (RFC 792). Its data is zero, and so adds nothing to the checksum.
fn echo_request(identifier: u16, size: usize) -> Vec<u8> {
    let (sum, carry) = u16::from_be_bytes([ECHO_REQUEST, 0]).overflowing_add(identifier);
    let checksum = !(sum + u16::from(carry));
    let mut request = [
        [ECHO_REQUEST, 0],
        checksum.to_be_bytes(),
        identifier.to_be_bytes(),
    ]
    .concat();
    request.resize(size, 0);
    request
}

async fn download_rate(agent: &Client) -> Option<u32> {
    let (started_at, mut bytes) = (Instant::now(), 0);
    while started_at.elapsed() < DOWNLOAD_DURATION {
        bytes += agent.probe_payload(&context()).await.ok()?.len();
    }
    u32::try_from(bytes as u128 * 8 / started_at.elapsed().as_micros()).ok()
}
