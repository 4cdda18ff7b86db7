//! Measures the cluster network from this host to another.
//!
//! It uses ICMP, because a path that loses large packets also stalls the agents' TLS handshake, which would hide
//! the cause.

use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use api::LinkProbe;
use api::client::Client;

use super::guest::context;
use crate::network::MTU;
use crate::sys::ping::{Pinger, SMALL_PACKET_BYTES};

/// Size of one download in the measurement of throughput.
pub const PAYLOAD_BYTES: usize = 4 << 20;
const DOWNLOAD_DURATION: Duration = Duration::from_secs(1);
const ECHO_TIMEOUT: Duration = Duration::from_millis(400);
const ECHO_ATTEMPTS: u32 = 3;

/// Probes the host that has this address on the cluster network, and this agent. Needs root.
pub async fn probe(address: Ipv4Addr, agent: &Client) -> io::Result<LinkProbe> {
    let pinger = Pinger::open(Ipv4Addr::UNSPECIFIED, address)?;
    let Some(round_trip) = echo(&pinger, SMALL_PACKET_BYTES).await else {
        return Ok(LinkProbe::default());
    };
    let (mut largest_returned, mut smallest_lost, mut size) = (SMALL_PACKET_BYTES, MTU + 1, MTU);
    while size > largest_returned {
        match echo(&pinger, size).await {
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
async fn echo(pinger: &Pinger, size: u32) -> Option<Duration> {
    for _ in 0..ECHO_ATTEMPTS {
        if let Some(round_trip) = pinger.echo(size, ECHO_TIMEOUT).await {
            return Some(round_trip);
        }
    }
    None
}

async fn download_rate(agent: &Client) -> Option<u32> {
    let (started_at, mut bytes) = (Instant::now(), 0);
    while started_at.elapsed() < DOWNLOAD_DURATION {
        bytes += agent.probe_payload(&context()).await.ok()?.len();
    }
    u32::try_from(bytes as u128 * 8 / started_at.elapsed().as_micros()).ok()
}
