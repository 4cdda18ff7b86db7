//! Guests' tap devices. Each one acts as its guest's gateway.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use super::address::{InstanceAddress, POOL_PREFIX_LEN6, gateway, gateway6, is_tap_name, tap_name};
use super::{MTU, NetworkError, command};
use crate::state::mac_address::MacAddress;
use crate::sys::fs::file_error;

/// The gateway's MAC address, identical on every tap of every host.
pub const GATEWAY_MAC: &str = "02:00:00:00:00:01";
pub const SYSFS_NET: &str = "/sys/class/net";
pub const SYSCTL_NET: &str = "/proc/sys/net";

/// Creates the tap device for a guest that is about to start, replacing any left by an earlier guest. No
/// traffic is routed to it before [`connect`].
pub async fn create(address: InstanceAddress, is_multiqueue: bool) -> Result<(), NetworkError> {
    let InstanceAddress { ipv4: address, ipv6 } = address;
    let tap = tap_name(address);
    replace(&tap, is_multiqueue).await?;
    for (setting, value) in [
        // The guest treats the entire pool network as on-link, so the tap replies to all its ARP requests.
        ("ipv4/conf", "proxy_arp=1"),
        // Otherwise proxy ARP replies are delayed by up to 0.8 s.
        ("ipv4/neigh", "proxy_delay=0"),
        // Lets port forwards on the host's 127.0.0.1 reach the guest. The firewall blocks the opposite
        // direction.
        ("ipv4/conf", "route_localnet=1"),
    ] {
        let (name, value) = value.split_once('=').unwrap_or_default();
        let path: PathBuf = [SYSCTL_NET, setting, &tap, name].iter().collect();
        write_setting(&path, value)?;
    }
    if ipv6.is_none() {
        return disable_ipv6(&tap);
    }
    // Skip duplicate address detection, because every tap has the gateway's address, and ignore router
    // advertisements from guests.
    for (name, value) in [("accept_dad", "0"), ("accept_ra", "0")] {
        let path: PathBuf = [SYSCTL_NET, "ipv6/conf", &tap, name].iter().collect();
        write_setting(&path, value)?;
    }
    Ok(())
}

/// Creates a tap device, replacing any of the same name. The hypervisor must open it with the same
/// `is_multiqueue` setting.
pub async fn replace(tap: &str, is_multiqueue: bool) -> Result<(), NetworkError> {
    if exists(tap) {
        ip_batch(&format!("link delete dev {tap}\n")).await?;
    }
    let queues = if is_multiqueue { " multi_queue" } else { "" };
    ip_batch(&format!("tuntap add dev {tap} mode tap{queues}\n")).await
}

/// Routes a guest's addresses to its tap device. Idempotent.
pub async fn connect(address: InstanceAddress, mac: MacAddress) -> Result<(), NetworkError> {
    let InstanceAddress { ipv4: address, ipv6 } = address;
    let (tap, gateway_address) = (tap_name(address), gateway(address));
    let ipv6_commands = ipv6.map_or(String::new(), |ipv6| {
        let gateway_address = gateway6(ipv6);
        // dnsmasq serves a prefix only on interfaces that have an address in it.
        format!(
            "address replace {gateway_address}/{POOL_PREFIX_LEN6} dev {tap} noprefixroute\n\
             neighbour replace {ipv6} lladdr {mac} dev {tap} nud permanent\n\
             route replace {ipv6}/128 dev {tap}\n"
        )
    });
    // A permanent neighbour entry avoids ARP, which would stall until the guest has booted.
    ip_batch(&format!(
        "link set dev {tap} address {GATEWAY_MAC} mtu {MTU}\n\
         address replace {gateway_address}/32 dev {tap}\n\
         link set dev {tap} up\n\
         neighbour replace {address} lladdr {mac} dev {tap} nud permanent\n\
         route replace {address}/32 dev {tap}\n{ipv6_commands}"
    ))
    .await
}

/// Disables the host's IPv6 stack on an interface.
pub fn disable_ipv6(interface: &str) -> Result<(), NetworkError> {
    let path: PathBuf = [SYSCTL_NET, "ipv6/conf", interface, "disable_ipv6"]
        .iter()
        .collect();
    // A kernel without IPv6 has no such settings.
    if path.exists() {
        write_setting(&path, "1")
    } else {
        Ok(())
    }
}

/// Returns whether IPv6 is enabled on the host.
pub fn has_ipv6() -> bool {
    fs::read_to_string(Path::new(SYSCTL_NET).join("ipv6/conf/all/disable_ipv6"))
        .is_ok_and(|disabled| disabled.trim() == "0")
}

/// Returns whether any guest is attached to the tap device for `address`, even one that this agent did not
/// start.
pub fn has_guest(address: Ipv4Addr) -> bool {
    has_carrier(&tap_name(address))
}

pub fn has_carrier(tap: &str) -> bool {
    let carrier = fs::read_to_string(Path::new(SYSFS_NET).join(tap).join("carrier"));
    carrier.is_ok_and(|carrier| carrier.trim() == "1")
}

/// Deletes the tap devices of all addresses except `in_use`. A tap with an attached guest stays: it may
/// belong to an instance that only another agent version can read.
pub async fn remove_unused(in_use: &BTreeSet<Ipv4Addr>) -> Result<(), NetworkError> {
    let in_use: BTreeSet<String> = in_use.iter().copied().map(tap_name).collect();
    let mut commands = String::new();
    let is_unused = |name: &&String| is_tap_name(name) && !in_use.contains(*name) && !has_carrier(name);
    for name in list_interfaces().iter().filter(is_unused) {
        // Writing to a String cannot fail.
        let _ = writeln!(commands, "link delete dev {name}");
    }
    if commands.is_empty() {
        Ok(())
    } else {
        ip_batch(&commands).await
    }
}

/// Disconnects the guests at these addresses by taking their tap devices down.
pub async fn disconnect(addresses: &[Ipv4Addr]) -> Result<(), NetworkError> {
    for tap in addresses.iter().copied().map(tap_name) {
        if exists(&tap) {
            ip_batch(&format!("link set dev {tap} down\n")).await?;
        }
    }
    Ok(())
}

pub fn write_setting(path: &Path, value: &str) -> Result<(), NetworkError> {
    Ok(fs::write(path, value).map_err(file_error("write", path))?)
}

pub fn exists(interface: &str) -> bool {
    Path::new(SYSFS_NET).join(interface).exists()
}

/// Returns whether an interface exists and is administratively up.
pub fn is_up(interface: &str) -> bool {
    let flags = fs::read_to_string(Path::new(SYSFS_NET).join(interface).join("flags")).unwrap_or_default();
    i32::from_str_radix(flags.trim().trim_start_matches("0x"), 16)
        .is_ok_and(|flags| flags & libc::IFF_UP != 0)
}

pub fn is_wireless(interface: &str) -> bool {
    Path::new(SYSFS_NET).join(interface).join("phy80211").exists()
}

/// Reads a file in an interface's sysfs directory.
pub fn read_attribute(interface: &str, file: &str) -> Option<String> {
    let text = fs::read_to_string(Path::new(SYSFS_NET).join(interface).join(file)).ok()?;
    Some(text.trim().to_owned())
}

/// Returns the bridge that an interface is a port of.
pub fn master(interface: &str) -> Option<String> {
    let target = fs::read_link(Path::new(SYSFS_NET).join(interface).join("master")).ok()?;
    Some(target.file_name()?.to_str()?.to_owned())
}

pub fn list_interfaces() -> BTreeSet<String> {
    let all = fs::read_dir(SYSFS_NET).into_iter().flatten().flatten();
    all.map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

pub async fn ip_batch(commands: &str) -> Result<(), NetworkError> {
    command::run("ip", &["-batch", "-"], commands).await.map(drop)
}
