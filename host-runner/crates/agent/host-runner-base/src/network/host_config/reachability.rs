//! What shows that a host is not cut off from its LANs: it has its addresses and gateways, and its neighbours answer.
//!
//! Neighbours are asked by ARP, which every device answers whatever its firewall drops.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

use serde::Deserialize;

use super::links::Link;
use super::{ChangeError, Edit, Links};
use crate::network::tap::ip_batch;
use crate::network::{NetworkError, command};

const NEIGHBOURS_MAX: usize = 32;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const DISCARD_PORT: u16 = 9;

/// An entry of `ip -json -4 neigh`.
#[derive(Debug, Deserialize)]
struct Neighbour {
    dst: Ipv4Addr,
    #[serde(default)]
    dev: String,
}

/// What the host had before a change, and must have after it.
#[derive(Debug)]
pub struct Reachability {
    addresses: BTreeSet<IpAddr>,
    gateways: BTreeSet<IpAddr>,
    /// One of each group must answer. A gateway is a group of its own; any other device may be switched off meanwhile.
    neighbours: Vec<BTreeSet<Ipv4Addr>>,
}

impl Reachability {
    /// Records the present state. The virtual IP may move to another host, so it does not count.
    pub async fn record(
        links: &Links,
        edit: &Edit,
        virtual_ip: Option<Ipv4Addr>,
    ) -> Result<Self, ChangeError> {
        let gateways = gateways(links);
        let routers = gateways.iter().filter_map(|gateway| match gateway {
            IpAddr::V4(gateway) => Some(*gateway),
            IpAddr::V6(_) => None,
        });
        let mut groups: Vec<BTreeSet<Ipv4Addr>> = routers.map(|router| BTreeSet::from([router])).collect();

        // A new address may be meant to leave the old neighbours, unless they are the host's only ones.
        if edit.handover().is_some() || groups.is_empty() {
            let concerned = edit.before();
            let known: Vec<Neighbour> = command::json(
                "ip",
                &[
                    "-json",
                    "-4",
                    "neigh",
                    "show",
                    "nud",
                    "reachable",
                    "nud",
                    "stale",
                    "nud",
                    "delay",
                ],
            )
            .await?;
            let local = known
                .iter()
                .filter(|neighbour| concerned.contains(&neighbour.dev.as_str()));
            groups.push(
                local
                    .map(|neighbour| neighbour.dst)
                    .take(NEIGHBOURS_MAX)
                    .collect(),
            );
        }

        let answers = probe(&groups).await?;
        let answering = groups.iter().map(|group| group & &answers);
        let neighbours: Vec<BTreeSet<Ipv4Addr>> = answering.filter(|group| !group.is_empty()).collect();
        if neighbours.is_empty() && !gateways.is_empty() {
            let reason = "no IPv4 gateway or neighbour answers, so nothing could show that the change works";
            return Err(ChangeError::cannot_carry_over(reason));
        }

        let addresses: BTreeSet<IpAddr> = if let Edit::SetAddress { address, .. } = edit {
            address
                .iter()
                .filter_map(|address| address.split('/').next()?.parse().ok())
                .collect()
        } else {
            let concerned = edit.before().into_iter().filter_map(|name| links.find(name));
            let held = concerned.flat_map(Link::addresses).map(|(address, _)| address);
            held.filter(|address| Some(*address) != virtual_ip.map(IpAddr::V4))
                .collect()
        };
        Ok(Self {
            addresses,
            gateways,
            neighbours,
        })
    }

    /// Returns what the host lacks now, as a clause.
    pub async fn find_loss(&self) -> Result<Option<String>, NetworkError> {
        let answers = probe(&self.neighbours).await?;
        let links = Links::read().await?;

        let held: BTreeSet<IpAddr> = links
            .all
            .iter()
            .flat_map(Link::addresses)
            .map(|(address, _)| address)
            .collect();
        if let Some(address) = self.addresses.difference(&held).next() {
            return Ok(Some(format!("the host did not get the address {address}")));
        }
        let routed = gateways(&links);
        if let Some(gateway) = self.gateways.difference(&routed).next() {
            return Ok(Some(format!("the host lost its route through {gateway}")));
        }

        let silent = self.neighbours.iter().find(|group| group.is_disjoint(&answers));
        let neighbour = silent.and_then(BTreeSet::first);
        Ok(neighbour.map(|neighbour| format!("the host no longer reached {neighbour}")))
    }
}

fn gateways(links: &Links) -> BTreeSet<IpAddr> {
    links
        .default_routes
        .iter()
        .filter_map(|route| route.gateway)
        .collect()
}

/// Makes the kernel resolve the addresses anew, and returns the neighbours that have answered.
async fn probe(groups: &[BTreeSet<Ipv4Addr>]) -> Result<BTreeSet<Ipv4Addr>, NetworkError> {
    let addresses: BTreeSet<Ipv4Addr> = groups.iter().flatten().copied().collect();

    let mut forget = String::new();
    for address in &addresses {
        let _infallible = writeln!(forget, "neigh flush to {address}");
    }
    ip_batch(&forget).await?;

    for address in &addresses {
        // Without a route this fails, and the neighbour counts as silent.
        let _unsent = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
            .and_then(|socket| socket.send_to(&[], (*address, DISCARD_PORT)));
    }
    tokio::time::sleep(ANSWER_TIMEOUT).await;

    let arguments = [
        "-json",
        "-4",
        "neigh",
        "show",
        "nud",
        "reachable",
        "nud",
        "permanent",
    ];
    let answers: Vec<Neighbour> = command::json("ip", &arguments).await?;
    Ok(answers.iter().map(|neighbour| neighbour.dst).collect())
}
