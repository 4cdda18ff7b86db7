//! ICMP echo over IPv4 (RFC 792).

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto};
use tokio::net::UdpSocket;

/// Every IPv4 link carries a packet of this size.
pub const SMALL_PACKET_BYTES: u32 = 68;

const IP_HEADER_BYTES: usize = 20;
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;

/// Pings one address.
#[derive(Debug)]
pub struct Pinger {
    socket: UdpSocket,
}

impl Pinger {
    /// Opens a socket from `source`, which may be unspecified, to `destination`.
    ///
    /// # Errors
    /// Fails without root, if this host lacks `source`, or if it has no route to `destination`.
    pub fn open(source: Ipv4Addr, destination: Ipv4Addr) -> io::Result<Self> {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket =
            rustix::net::socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::ICMP))?;
        rustix::net::bind(&socket, &SocketAddrV4::new(source, 0))?;
        rustix::net::connect(&socket, &SocketAddrV4::new(destination, 0))?;

        // A raw socket takes the same calls as a UDP socket.
        let socket = UdpSocket::from_std(socket.into())?;
        Ok(Self { socket })
    }

    /// Returns the round-trip time of a packet of `size` bytes, or `None` if it does not return in time.
    pub async fn echo(&self, size: u32, timeout: Duration) -> Option<Duration> {
        let size = size.max(SMALL_PACKET_BYTES) as usize;
        let request = echo_request(rand::random(), size - IP_HEADER_BYTES);
        let mut packet = vec![0; size];

        let sent_at = Instant::now();
        let exchange = async {
            self.socket.send(&request).await.ok()?;
            loop {
                self.socket.recv(&mut packet).await.ok()?;
                let reply = packet.get(IP_HEADER_BYTES..)?;
                if reply.first() == Some(&ECHO_REPLY) && reply.get(4..8) == request.get(4..8) {
                    return Some(sent_at.elapsed());
                }
            }
        };
        tokio::time::timeout(timeout, exchange).await.ok()?
    }
}

/// Builds an echo request. Its data is zero, and so adds nothing to the checksum.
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
