//! Firewall chains that isolate the pool network from the host's other networks and from untrusted peers.
//!
//! Each function returns nftables text for the table that [`firewall`](super::firewall) loads.
// Writing to a String cannot fail, so the results of `writeln!` are ignored.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;

use super::address::{INTERFACE_PREFIX, MESH_INTERFACE, gateway, gateway6, ingress_subnet};
use super::interfaces::{GuestAccess, blocked_prefixes};
use super::{IngressTarget, NetworkPlan};

/// Ranges from which VPNs address their peers: RFC 1918, RFC 6598 (Tailscale) and RFC 4193.
const PRIVATE_IPV4: &str = "10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10";
const PRIVATE_IPV6: &str = "fc00::/7";

/// Renders the `egress` chain, which filters guest traffic that leaves the pool network.
pub fn egress_chain(plan: &NetworkPlan) -> String {
    let mut rules = String::new();
    for interface in &plan.interfaces {
        if interface.access == GuestAccess::Allowed {
            let _ = writeln!(rules, "    {} return", interface.matcher("oif"));
        }
    }
    // Millpond's own DNAT never leaves the pool network, so this is a port that a container engine publishes.
    rules.push_str("    ct status dnat drop\n");
    for interface in &plan.interfaces {
        let output = interface.matcher("oif");
        match &interface.access {
            GuestAccess::Allowed => {}
            GuestAccess::Lan => _ = writeln!(rules, "    {output} return"),
            GuestAccess::Blocked => _ = writeln!(rules, "    {output} drop"),
            GuestAccess::Internet { subnets } => {
                for (address, prefix) in subnets {
                    let family = address_family(*address);
                    let _ = writeln!(rules, "    {output} {family} daddr {address}/{prefix} drop");
                }
                let _ = writeln!(rules, "    {output} ip daddr != {{ {PRIVATE_IPV4} }} return");
                let _ = writeln!(rules, "    {output} ip6 daddr != {PRIVATE_IPV6} return");
                let _ = writeln!(rules, "    {output} drop");
            }
        }
    }
    for prefix in blocked_prefixes() {
        let _ = writeln!(rules, "    oifname \"{prefix}*\" drop");
    }
    // Replies stay open: containers and VPN peers may use an instance's port forwards. The kernel never forwards IPv6 link-local addresses.
    format!(
        "  chain egress {{\n    ct direction reply return\n    jump storage_servers\n    ip daddr 169.254.0.0/16 drop\n{rules}  }}\n"
    )
}

/// Renders the `transit` chains, which filter forwarded traffic unrelated to the pool network.
///
/// If Millpond enabled forwarding, they block routing from one local network to another. Containers and VPNs
/// that were started later rely on the same switch, so their traffic passes.
pub fn transit_chains(plan: &NetworkPlan) -> String {
    let [mut from_lan, mut to_lan] = [const { String::new() }; 2];
    let lans = plan.interfaces.iter();
    for lan in lans.filter(|interface| interface.access == GuestAccess::Lan) {
        let (input, output) = (lan.matcher("iif"), lan.matcher("oif"));
        // With br_netfilter, frames that a bridge merely switches pass this hook too.
        let _ = writeln!(from_lan, "    {input} {output} return");
        for family in &plan.owned_forwarding {
            let _ = writeln!(
                from_lan,
                "    meta nfproto {} {input} goto transit_from_lan",
                family.name()
            );
        }
        let _ = writeln!(to_lan, "    {output} drop");
    }
    format!(
        "  chain transit_from_lan {{\n{to_lan}  }}\n  chain transit {{\n    ct status dnat return\n{from_lan}  }}\n"
    )
}

/// Renders input rules that hide the host's pool network addresses from its other interfaces. Linux accepts
/// any local address on any interface.
pub fn internal_address_rules(plan: &NetworkPlan) -> String {
    let mut addresses = BTreeSet::<IpAddr>::new();
    for nic in plan.active_nics() {
        addresses.insert(gateway(nic.address).into());
        addresses.extend(nic.ipv6.map(gateway6).map(IpAddr::from));
    }
    if let Some(mesh) = plan.topology.mesh {
        addresses.insert(mesh.address.into());
        addresses.extend(mesh.ipv6.map(IpAddr::from));
    }
    let mut rules = String::new();
    for address in addresses {
        let family = address_family(address);
        let _ = writeln!(
            rules,
            "    iifname != \"{INTERFACE_PREFIX}*\" iifname != \"lo\" {family} daddr {address} drop"
        );
    }
    rules
}

/// The rules for traffic from ingress gateways.
#[derive(Debug, Default)]
pub struct GatewayRules {
    /// A chain that drops everything but the ingress ports. It runs before any DNAT, including other
    /// programs'.
    pub filter_chain: String,
    /// DNAT rules that forward the ingress ports to their targets.
    pub dnat: String,
}

/// Renders the rules that limit ingress gateways to their configured ports.
pub fn gateway_rules(plan: &NetworkPlan) -> GatewayRules {
    let Some(mesh) = plan.topology.mesh else {
        return GatewayRules::default();
    };
    let [mut accepted, mut dnat] = [const { String::new() }; 2];
    for route in &plan.topology.ingress_routes {
        // A port whose target is not on this host stays closed: another program's socket or DNAT rule may have the same number.
        let target = match route.target {
            IngressTarget::Service(port) => {
                let is_served = plan
                    .service_ports
                    .as_ref()
                    .is_none_or(|ports| ports.contains(&port));
                is_served.then(|| format!("redirect to :{port}"))
            }
            IngressTarget::Instance(id, port) => {
                let nic = plan.active_nics().find(|nic| nic.instance == id);
                nic.map(|nic| format!("dnat ip to {}:{port}", nic.address))
            }
        };
        let Some(target) = target else { continue };
        let matcher = format!(
            "ip saddr {} ip daddr {} tcp dport {}",
            route.gateway, mesh.address, route.port
        );
        let _ = writeln!(accepted, "    {matcher} accept");
        let _ = writeln!(dnat, "    iifname \"{MESH_INTERFACE}\" {matcher} {target}");
    }
    let gateways = ingress_subnet(mesh.address);
    let filter_chain = format!(
        r#"  chain ingress_gateways {{
    type filter hook prerouting priority mangle; policy accept;
    iifname != "{MESH_INTERFACE}" accept
    meta nfproto ipv6 accept
    ip saddr != {gateways}/24 accept
    ct direction reply accept
    ip protocol icmp ct state related accept
{accepted}    drop
  }}
"#
    );
    GatewayRules { filter_chain, dnat }
}

/// Renders a chain that limits removed hosts to the agent's port, where they find out which of their
/// instances were restored on another host.
pub fn removed_hosts_chain(plan: &NetworkPlan) -> String {
    let Some(mesh) = plan.topology.mesh else {
        return String::new();
    };
    let mut rules = String::new();
    for host in &plan.topology.removed_hosts {
        let source = format!("iifname \"{MESH_INTERFACE}\" ip saddr {host}");
        let _ = writeln!(
            rules,
            "    {source} ip daddr {} tcp dport {} accept",
            mesh.address, mesh.port
        );
        let _ = writeln!(rules, "    {source} drop");
    }
    format!(
        "  chain removed_hosts {{\n    type filter hook prerouting priority raw; policy accept;\n{rules}  }}\n"
    )
}

pub(super) fn address_family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ip" } else { "ip6" }
}
