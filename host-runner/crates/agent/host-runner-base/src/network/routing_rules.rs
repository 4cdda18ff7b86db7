//! Policy routing rules that keep traffic for instances in the main routing table.
//!
//! A VPN may put its default route in a table that is consulted first, as a Tailscale exit node does with table 52. Without these rules
//! packets for guests would enter the tunnel, and the anti-spoofing check would drop everything that guests send.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::Deserialize;

use super::{NetworkError, command};

/// Ahead of the rules that VPNs add; Tailscale's start at 5210.
const PRIORITY: &str = "77";
/// An unassigned routing protocol number that marks the rules as Millpond's.
const PROTOCOL: &str = "77";

/// One entry of `ip -json rule`.
#[derive(Debug, Deserialize)]
struct Rule {
    dst: Option<String>,
    dstlen: Option<u8>,
    protocol: Option<String>,
}

/// Adds and removes rules until there is one for each of `networks`, given as address and prefix length.
///
/// Failure is only logged: a kernel without policy routing rejects the rules and does not need them.
pub async fn sync(networks: &BTreeSet<(IpAddr, u8)>) {
    for (family, is_ipv6) in [("-4", false), ("-6", true)] {
        let wanted = networks.iter().copied();
        let wanted = wanted.filter(|(address, _)| address.is_ipv6() == is_ipv6);
        if let Err(error) = sync_family(family, &wanted.collect()).await {
            tracing::debug!(%error, family, "cannot update the routing rules for the pool network");
        }
    }
}

async fn sync_family(family: &str, wanted: &BTreeSet<(IpAddr, u8)>) -> Result<(), NetworkError> {
    let rules: Vec<Rule> = command::json("ip", &[family, "-json", "rule", "show", "pref", PRIORITY]).await?;
    let present: BTreeSet<(IpAddr, u8)> = rules
        .into_iter()
        .filter(|rule| rule.protocol.as_deref() == Some(PROTOCOL))
        .filter_map(|rule| Some((rule.dst?.parse().ok()?, rule.dstlen?)))
        .collect();
    for (action, networks) in [
        ("add", wanted.difference(&present)),
        ("delete", present.difference(wanted)),
    ] {
        for (address, prefix) in networks {
            let network = format!("{address}/{prefix}");
            let arguments = [
                family, "rule", action, "pref", PRIORITY, "to", &network, "lookup", "main", "protocol",
                PROTOCOL,
            ];
            command::run("ip", &arguments, "").await?;
        }
    }
    Ok(())
}
