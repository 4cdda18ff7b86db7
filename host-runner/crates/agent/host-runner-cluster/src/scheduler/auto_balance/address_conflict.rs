//! Address conflict detection for the virtual IP. Claiming the address of a printer or router would
//! disconnect that device.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use api::{ApiError, ClusterConfig, ErrorCode};

use crate::host::local_addresses;
use crate::network::command;

/// Number of ARP probes. A probe may be dropped, and keepalived releases its address for 0.6 s when its last
/// peer leaves.
const PROBE_COUNT: usize = 6;
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Port of the discard protocol. Source: RFC 863.
const DISCARD_PORT: u16 = 9;

/// Parses a virtual IP entered by a user and checks that it is free.
///
/// # Errors
/// Fails if the text is not a unicast IPv4 address, or another device has the address.
pub async fn validate_virtual_ip(text: &str, pool: &ClusterConfig) -> Result<Ipv4Addr, ApiError> {
    let invalid = |message: String| ApiError::new(ErrorCode::OutOfRange, message).with("field", "address");
    let usable = text.parse::<Ipv4Addr>().ok().filter(|address| {
        !address.is_loopback()
            && !address.is_unspecified()
            && !address.is_multicast()
            && !address.is_broadcast()
    });
    let address = usable.ok_or_else(|| {
        invalid(
            "the virtual IP must be an unused IPv4 address in your network, such as 192.168.1.200".to_owned(),
        )
    })?;
    if pool.upkeep.as_ref().and_then(|automation| automation.address) == Some(address) {
        return Ok(address);
    }
    let belongs_to_host = pool
        .active_members()
        .any(|member| member.addresses.contains(&address.into()));
    if belongs_to_host || responds_to_arp(address).await {
        return Err(invalid(format!(
            "{address} is in use by a device in your network; choose another address"
        ))
        .with("why", "address_taken"));
    }
    Ok(address)
}

/// Returns whether one of this host's interfaces has the address.
pub fn is_held_here(address: Ipv4Addr) -> bool {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    interfaces.iter().any(|interface| interface.ip() == address)
}

/// Returns whether another device has the address, and this host does not.
pub async fn is_held_elsewhere(address: Ipv4Addr) -> bool {
    !is_held_here(address) && responds_to_arp(address).await
}

/// Returns whether a device in one of this host's subnets replies to ARP for the address. Firewalls do not
/// block ARP. Sending a datagram to the address makes the kernel issue the request.
async fn responds_to_arp(address: Ipv4Addr) -> bool {
    if !local_addresses()
        .iter()
        .any(|local| local.is_same_subnet(address.into()))
    {
        return false;
    }
    for _ in 0..PROBE_COUNT {
        if probe(address).await {
            return true;
        }
    }
    false
}

async fn probe(address: Ipv4Addr) -> bool {
    let text = address.to_string();
    // Flush stale neighbour entries. If the agent is not permitted to, it still detects the devices that
    // reply now.
    let _flushed = command::run("ip", &["neigh", "flush", "to", &text], "").await;
    let _sent = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
        .and_then(|socket| socket.send_to(&[], (address, DISCARD_PORT)));
    tokio::time::sleep(PROBE_INTERVAL).await;
    let neighbours = command::run("ip", &["neigh", "show", "to", &text, "nud", "reachable"], "").await;
    neighbours.is_ok_and(|neighbours| !neighbours.trim().is_empty())
}
