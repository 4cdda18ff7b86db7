//! Keeps a guest from passing for its host at a storage server. Performs no I/O.
//!
//! NAT gives every guest its host's address, which is all that many servers check. Two rules answer that:
//!
//! - The storage ports of the servers that the pool uses are closed to guests.
//! - Towards any server, a guest's source port is above 1023. NFS servers take a lower one as proof of the host's
//!   root user, so this also covers the servers and addresses that the agent does not know of.
//!
//! A [`Grant`] lifts both for one instance and one server.
// Writing to a String cannot fail, so the results of `writeln!` are ignored.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use api::{
    Firewall, FirewallAction, FirewallDirection, FirewallInterface, FirewallProtocol, FirewallRule,
    ShareProtocol,
};
use uuid::Uuid;

use super::NetworkPlan;
use super::firewall_isolation::address_family;
use crate::state::db::InstanceRecord;

/// rpcbind, SMB, rsync, NFS, iSCSI, Ceph's monitors, NVMe over TCP, and NFS's mountd. A server's other ports stay
/// open, because a NAS often also runs DNS or a media server.
const STORAGE_PORTS: [u16; 10] = [111, 139, 445, 873, 2049, 3260, 3300, 4420, 6789, 20048];
const SMB_PORTS: [RangeInclusive<u16>; 2] = [139..=139, 445..=445];
const ANY_TRANSPORT: &str = "{ tcp, udp }";

/// Lets an instance use a server with its host's privileges. `Server` is a name, or one of its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Grant<Server> {
    instance: Uuid,
    pub server: Server,
    /// The transport protocols, in nftables syntax.
    transports: &'static str,
    /// The server's ports; empty for all.
    ports: Vec<RangeInclusive<u16>>,
}

impl Grant<String> {
    pub(super) fn at(&self, address: IpAddr) -> Grant<IpAddr> {
        Grant {
            instance: self.instance,
            server: address,
            transports: self.transports,
            ports: self.ports.clone(),
        }
    }
}

/// The servers that are closed to guests, and the exceptions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StorageAccess {
    pub servers: BTreeSet<IpAddr>,
    pub grants: Vec<Grant<IpAddr>>,
}

/// Returns what administrators have granted an instance: by firewall rules, and by giving its app a share.
pub(super) fn grants(record: &InstanceRecord, group: &Firewall) -> Vec<Grant<String>> {
    // An owner or a token that is restricted to groups can set the rules of a group's instance, but not the group's.
    // A finer grant would protect nothing, because the instances of a group reach each other.
    let firewall = match record.spec.placement.group {
        Some(_) => group,
        None => record.spec.firewall(),
    };
    // An instance that has left its owner's group still has that owner's rules.
    let rules = firewall.rules.iter().filter(|rule| !rule.by_owner);
    let mut grants: Vec<_> = rules.filter_map(|rule| grant_of_rule(record.id, rule)).collect();

    for share in record.intent.app.iter().flat_map(|app| app.share_servers()) {
        let ports = match share.protocol {
            // The helpers of version 3 listen on ports that the server chooses.
            ShareProtocol::Nfs => Vec::new(),
            ShareProtocol::Smb => SMB_PORTS.to_vec(),
        };
        grants.push(Grant {
            instance: record.id,
            server: share.name,
            transports: ANY_TRANSPORT,
            ports,
        });
    }
    grants
}

/// A rule is a grant only if it names the server by itself. One for the whole LAN was not written with the NAS in mind.
fn grant_of_rule(instance: Uuid, rule: &FirewallRule) -> Option<Grant<String>> {
    let accepts_outbound = rule.direction == FirewallDirection::Out && rule.action == FirewallAction::Accept;
    let applies_to_nat = matches!(rule.interface, None | Some(FirewallInterface::Pool));
    if !(rule.enabled && accepts_outbound && applies_to_nat) {
        return None;
    }

    let transports = match rule.protocol {
        None => ANY_TRANSPORT,
        Some(FirewallProtocol::Tcp) => "tcp",
        Some(FirewallProtocol::Udp) => "udp",
        Some(FirewallProtocol::Icmp | FirewallProtocol::Unknown) => return None,
    };

    let ports = rule.port_ranges().ok()?;
    let has_storage_port =
        |range: &RangeInclusive<u16>| STORAGE_PORTS.iter().any(|port| range.contains(port));
    if !ports.is_empty() && !ports.iter().any(has_storage_port) {
        return None;
    }

    Some(Grant {
        instance,
        server: rule.network().ok()??.single_address()?.to_string(),
        transports,
        ports,
    })
}

/// Renders the `storage_servers` chain, which filters what guests send out of the pool network.
pub(super) fn filter_chain(plan: &NetworkPlan) -> String {
    let mut rules = grant_rules(plan, "return");
    let ports = STORAGE_PORTS.map(|port| port.to_string()).join(", ");
    for server in &plan.storage.servers {
        let family = address_family(*server);
        // A mount fails at once on a rejection, but hangs for minutes on a drop.
        let _ = writeln!(
            rules,
            "    {family} daddr {server} meta l4proto {ANY_TRANSPORT} th dport {{ {ports} }} reject"
        );
    }
    format!("  chain storage_servers {{\n{rules}  }}\n")
}

/// Renders the `guest_nat` chain, which gives guests their host's address. Plain masquerading keeps a source port on
/// its side of 1024.
pub(super) fn source_port_chain(plan: &NetworkPlan) -> String {
    let translate_to = |ports: &str| {
        format!(
            "    tcp sport < 1024 masquerade to :{ports}\n    udp sport < 1024 masquerade to :{ports}\n    masquerade\n"
        )
    };

    // A grant needs its range too: the kernel would otherwise reuse the high port that another connection from the
    // same source port was given.
    let (granted, others) = (translate_to("512-1023"), translate_to("1024-65535"));
    let grants = grant_rules(plan, "goto granted_nat");
    format!("  chain granted_nat {{\n{granted}  }}\n  chain guest_nat {{\n{grants}{others}  }}\n")
}

/// Renders a rule that ends in `statement` for each grant. The `spoofed` chain vouches for the source addresses.
fn grant_rules(plan: &NetworkPlan, statement: &str) -> String {
    let mut rules = String::new();
    for grant in &plan.storage.grants {
        let nic = plan.active_nics().find(|nic| nic.instance == grant.instance);
        let source = nic.and_then(|nic| match grant.server {
            IpAddr::V4(_) => Some(IpAddr::V4(nic.address)),
            IpAddr::V6(_) => nic.ipv6.map(IpAddr::V6),
        });
        let Some(source) = source else { continue };

        let family = address_family(source);
        let flow = format!(
            "{family} saddr {source} {family} daddr {} meta l4proto {}",
            grant.server, grant.transports
        );
        if grant.ports.is_empty() {
            let _ = writeln!(rules, "    {flow} {statement}");
        }
        // A rule for each range, because nft refuses a set whose ranges overlap.
        for range in &grant.ports {
            let (first, last) = (range.start(), range.end());
            let _ = writeln!(
                rules,
                "    {flow} th dport >= {first} th dport <= {last} {statement}"
            );
        }
    }
    rules
}
