//! Whether the pool can have an address. One that a printer or the router has would take that off the network.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use api::{ApiError, ErrorCode, PoolIdentity};

use crate::host::own_addresses;
use crate::network::command;

/// How often the network is asked who has an address. A question may be lost, and keepalived is without its own for 0.6 s when its last peer has left.
const PROBES: usize = 6;
/// The time between two of them.
const PROBE_WAIT: Duration = Duration::from_millis(500);
/// The port at which whatever arrives is thrown away. Source: RFC 863.
const DISCARD: u16 = 9;

/// The address that somebody has typed.
///
/// # Errors
/// It is none, or somebody else has it.
pub async fn free(text: &str, pool: &PoolIdentity) -> Result<Ipv4Addr, ApiError> {
    let refused = |message: String| ApiError::new(ErrorCode::OutOfRange, message).with("field", "address");
    let usable = text.parse::<Ipv4Addr>().ok().filter(|address| {
        !address.is_loopback()
            && !address.is_unspecified()
            && !address.is_multicast()
            && !address.is_broadcast()
    });
    let address =
        usable.ok_or_else(|| refused("a free address of your network, such as 192.168.1.200".to_owned()))?;
    if pool.upkeep.and_then(|upkeep| upkeep.address) == Some(address) {
        return Ok(address);
    }
    let is_a_machines = pool
        .present()
        .any(|member| member.addresses.contains(&address.into()));
    if is_a_machines || is_answered_for(address).await {
        return Err(refused(format!(
            "a device in your network has {address}; choose another address"
        ))
        .with("why", "address_taken"));
    }
    Ok(address)
}

/// Whether a device in one of this machine's networks answers by ARP, which no firewall keeps it from. The kernel asks when it has something to send there.
pub async fn is_answered_for(address: Ipv4Addr) -> bool {
    if !own_addresses().iter().any(|own| own.is_near(address.into())) {
        return false;
    }
    for _ in 0..PROBES {
        if probe(address).await {
            return true;
        }
    }
    false
}

async fn probe(address: Ipv4Addr) -> bool {
    let text = address.to_string();
    // Whoever had it an hour ago does not count. Who may not have that forgotten still hears of those that answer now.
    let _forgotten = command::run("ip", &["neigh", "flush", "to", &text], "").await;
    let _sent = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
        .and_then(|socket| socket.send_to(&[], (address, DISCARD)));
    tokio::time::sleep(PROBE_WAIT).await;
    let heard = command::run("ip", &["neigh", "show", "to", &text, "nud", "reachable"], "").await;
    heard.is_ok_and(|heard| !heard.trim().is_empty())
}
