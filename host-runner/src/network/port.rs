//! Guests' ports: tap interfaces, each of which is its guest's gateway.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use super::address::{NETWORK6, PoolAddress, gateway, gateway6, is_port, port};
use super::{MTU, NetworkError, command};
use crate::files::failed;
use crate::mac_address::MacAddress;

/// The gateway's, on every port of every machine.
const GATEWAY_MAC: &str = "02:00:00:00:00:01";
pub const INTERFACES: &str = "/sys/class/net";
pub const SETTINGS: &str = "/proc/sys/net";

/// Makes the port of a guest to come, in place of one that an earlier guest has left. Nothing comes to it before it is [connected](connect).
pub async fn make(address: PoolAddress, has_queue_pairs: bool) -> Result<(), NetworkError> {
    let PoolAddress { ipv4: address, ipv6 } = address;
    let port = port(address);
    if exists(&port) {
        ip(&format!("link delete dev {port}\n")).await?;
    }
    let queues = if has_queue_pairs { " multi_queue" } else { "" };
    ip(&format!("tuntap add dev {port} mode tap{queues}\n")).await?;
    for (setting, value) in [
        // The guest takes all of the pool for near, and asks for everybody's MAC: the port answers for them.
        ("ipv4/conf", "proxy_arp=1"),
        // Else such an answer waits for up to 0.8 s.
        ("ipv4/neigh", "proxy_delay=0"),
        // What the machine publishes on its 127.0.0.1 goes to the guest from there. The walls let nothing go the other way.
        ("ipv4/conf", "route_localnet=1"),
    ] {
        let (name, value) = value.split_once('=').unwrap_or_default();
        let path: PathBuf = [SETTINGS, setting, &port, name].iter().collect();
        set(&path, value)?;
    }
    if ipv6.is_none() {
        return no_ipv6(&port);
    }
    // The kernel need not ask whether somebody else has the gateway's address: all ports have it. Nor does it listen to what guests advertise.
    for (name, value) in [("accept_dad", "0"), ("accept_ra", "0")] {
        let path: PathBuf = [SETTINGS, "ipv6/conf", &port, name].iter().collect();
        set(&path, value)?;
    }
    Ok(())
}

/// Has a guest's packets come to its port. Safe to repeat.
pub async fn connect(address: PoolAddress, mac: MacAddress) -> Result<(), NetworkError> {
    let PoolAddress { ipv4: address, ipv6 } = address;
    let (port, own) = (port(address), gateway(address));
    let lines6 = ipv6.map_or(String::new(), |ipv6| {
        let own = gateway6(ipv6);
        // dnsmasq gives out addresses of a network that the port is in.
        format!(
            "address replace {own}/{NETWORK6} dev {port} noprefixroute\n\
             neighbour replace {ipv6} lladdr {mac} dev {port} nud permanent\n\
             route replace {ipv6}/128 dev {port}\n"
        )
    });
    // The guest's MAC is known from the beginning: nobody has to ask for it, and wait for a guest that is not there yet.
    ip(&format!(
        "link set dev {port} address {GATEWAY_MAC} mtu {MTU}\n\
         address replace {own}/32 dev {port}\n\
         link set dev {port} up\n\
         neighbour replace {address} lladdr {mac} dev {port} nud permanent\n\
         route replace {address}/32 dev {port}\n{lines6}"
    ))
    .await
}

/// Has the machine itself take no IPv6 address at an interface.
pub fn no_ipv6(interface: &str) -> Result<(), NetworkError> {
    let path: PathBuf = [SETTINGS, "ipv6/conf", interface, "disable_ipv6"]
        .iter()
        .collect();
    // A kernel without IPv6 has no such settings.
    if path.exists() { set(&path, "1") } else { Ok(()) }
}

/// Whether the machine has IPv6.
pub fn has_ipv6() -> bool {
    fs::read_to_string(Path::new(SETTINGS).join("ipv6/conf/all/disable_ipv6"))
        .is_ok_and(|off| off.trim() == "0")
}

/// Whether a guest is at the port of an address, whoever has started it.
pub fn has_guest(address: Ipv4Addr) -> bool {
    carries(&port(address))
}

pub fn carries(port: &str) -> bool {
    let carrier = fs::read_to_string(Path::new(INTERFACES).join(port).join("carrier"));
    carrier.is_ok_and(|carrier| carrier.trim() == "1")
}

/// Removes the ports of guests that are not among these. One with a guest stays: what the ledger does not know of it may be known to another version.
pub async fn remove_others(kept: &BTreeSet<Ipv4Addr>) -> Result<(), NetworkError> {
    let kept: BTreeSet<String> = kept.iter().copied().map(port).collect();
    let mut lines = String::new();
    let left = |name: &&String| is_port(name) && !kept.contains(*name) && !carries(name);
    for name in there().iter().filter(left) {
        // Writing to a String cannot fail.
        let _ = writeln!(lines, "link delete dev {name}");
    }
    if lines.is_empty() {
        Ok(())
    } else {
        ip(&lines).await
    }
}

/// Has nobody hear whoever is at these ports, and the other way round.
pub async fn cut_off(addresses: &[Ipv4Addr]) -> Result<(), NetworkError> {
    for port in addresses.iter().copied().map(port) {
        if exists(&port) {
            ip(&format!("link set dev {port} down\n")).await?;
        }
    }
    Ok(())
}

pub fn set(path: &Path, value: &str) -> Result<(), NetworkError> {
    Ok(fs::write(path, value).map_err(failed("write", path))?)
}

pub fn exists(interface: &str) -> bool {
    Path::new(INTERFACES).join(interface).exists()
}

pub fn there() -> BTreeSet<String> {
    let all = fs::read_dir(INTERFACES).into_iter().flatten().flatten();
    all.map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

pub async fn ip(lines: &str) -> Result<(), NetworkError> {
    command::run("ip", &["-batch", "-"], lines).await.map(drop)
}
