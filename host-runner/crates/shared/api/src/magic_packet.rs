//! Wake-on-LAN: wakes suspended hosts by broadcasting magic packets.

use std::net::{Ipv4Addr, SocketAddr};

use if_addrs::IfAddr;
use tokio::net::UdpSocket;

/// Conventional Wake-on-LAN UDP port (the `discard` service).
const WAKE_ON_LAN_PORT: u16 = 9;

/// Broadcasts a magic packet for each MAC address on all local networks.
///
/// # Errors
/// Fails if no packet could be sent.
pub async fn wake(macs: &[String]) -> std::io::Result<()> {
    send(macs, &broadcast_addresses()).await
}

/// Returns the broadcast address of every local network. The limited broadcast address alone is not enough,
/// because it follows the default route.
fn broadcast_addresses() -> Vec<SocketAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
    let broadcasts = interfaces.filter_map(|interface| match interface.addr {
        IfAddr::V4(address) if !address.is_loopback() => address.broadcast,
        _ => None,
    });
    let mut addresses: Vec<SocketAddr> = broadcasts
        .map(|address| (address, WAKE_ON_LAN_PORT).into())
        .collect();
    addresses.push((Ipv4Addr::BROADCAST, WAKE_ON_LAN_PORT).into());
    addresses
}

/// Sends a magic packet for each MAC address to each network. Succeeds if at least one was sent.
async fn send(macs: &[String], networks: &[SocketAddr]) -> std::io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.set_broadcast(true)?;
    let mut sent = Err(std::io::ErrorKind::NotFound.into());
    for packet in macs.iter().filter_map(|mac| build_packet(mac)) {
        for network in networks {
            match socket.send_to(&packet, network).await {
                Ok(_) => sent = Ok(()),
                Err(err) if sent.is_err() => sent = Err(err),
                Err(_) => {}
            }
        }
    }
    sent
}

/// Builds a magic packet: six `0xff` bytes, then the MAC address 16 times. Source: AMD, "Magic Packet
/// Technology", publication 20213.
fn build_packet(mac: &str) -> Option<[u8; 102]> {
    let address: Vec<u8> = mac
        .split(':')
        .map(|byte| u8::from_str_radix(byte, 16))
        .collect::<Result<_, _>>()
        .ok()?;
    let mut packet = [0xff; 102];
    for part in packet[6..].chunks_exact_mut(6) {
        part.copy_from_slice(address.get(..6).filter(|_| address.len() == 6)?);
    }
    Some(packet)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn magic_packet_repeats_mac_sixteen_times() {
        let receiver = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let macs = ["nonsense", "52:54:00", "52:54:00:12:34:56"].map(str::to_owned);
        send(&macs, &[receiver.local_addr().unwrap()]).await.unwrap();
        let mut received = [0; 200];
        let length = receiver.recv(&mut received).await.unwrap();
        let expected = [vec![0xff; 6], [0x52, 0x54, 0, 0x12, 0x34, 0x56].repeat(16)].concat();
        assert_eq!(received[..length], expected);
    }
}
