//! Classifies the host's network interfaces, so that the firewall can keep guests away from containers and VPN peers,
//! and the cluster network can prefer the fastest cable.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::path::Path;

use serde::Deserialize;

use super::address::{INTERFACE_PREFIX, MIN_NETWORK_PREFIX};
use super::tap::{self, SYSFS_NET};
use super::{command, default_route_interface};

/// Name prefixes of interfaces that lead to containers or to another hypervisor's guests.
const CONTAINER_PREFIXES: [&str; 12] = [
    "docker", "podman", "cni", "cali", "cilium", "flannel", "lxc", "lxd", "incus", "virbr", "vnet", "veth",
];
/// Name prefixes of VPN interfaces.
const TUNNEL_PREFIXES: [&str; 6] = ["tun", "tap", "wg", "tailscale", "zt", "nebula"];
/// `ARPHRD_*` values of PPP, IPIP, IP6TNL, SIT, GRE, IP6GRE and headerless (tun, WireGuard, XFRM) devices. Source: Linux, `if_arp.h`.
const TUNNEL_HARDWARE_TYPES: [&str; 7] = ["512", "768", "769", "776", "778", "823", "65534"];

/// A host interface that is not Millpond's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostInterface {
    pub name: String,
    pub index: u32,
    pub access: GuestAccess,
}

/// What guests may reach through an interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GuestAccess {
    /// Everything: the interface is an uplink or a local network.
    Lan,
    /// Everything, because the administrator named the interface with `--allow-interface`.
    Allowed,
    /// The Internet only: the interface is a tunnel that carries a default route.
    Internet {
        /// The tunnel's own subnets, which need not be private ranges.
        subnets: Vec<(IpAddr, u32)>,
    },
    /// Nothing.
    Blocked,
}

impl HostInterface {
    /// Returns an nftables match for this interface; `direction` is `iif` or `oif`.
    pub fn matcher(&self, direction: &str) -> String {
        // The kernel accepts names with quotes and wildcards, which nft cannot escape.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if self.name.bytes().all(is_plain) {
            format!("{direction}name \"{}\"", self.name)
        } else {
            format!("{direction} {}", self.index)
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InterfaceKind {
    Lan,
    /// A bridge without a physical port, or a container's veth.
    HostLocal,
    Tunnel,
}

/// One entry of `ip -json route`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Route {
    dst: String,
    dev: String,
    protocol: String,
    /// Absent for unicast routes.
    r#type: Option<String>,
}

impl Route {
    fn network(&self) -> Option<(IpAddr, u32)> {
        let Some((address, prefix)) = self.dst.split_once('/') else {
            let address: IpAddr = self.dst.parse().ok()?;
            return Some((address, if address.is_ipv4() { 32 } else { 128 }));
        };
        Some((address.parse().ok()?, prefix.parse().ok()?))
    }

    fn is_default(&self) -> bool {
        let is_broad = |(_, prefix)| prefix < MIN_NETWORK_PREFIX;
        // fc00::/7 is short, but holds private addresses only.
        self.dst == "default" || (self.network().is_some_and(is_broad) && !self.dst.starts_with("fc00:"))
    }
}

/// Returns the name prefixes that the firewall blocks by wildcard, so that a new interface is covered from
/// its first packet.
pub fn blocked_prefixes() -> impl Iterator<Item = &'static str> {
    CONTAINER_PREFIXES.into_iter().chain(TUNNEL_PREFIXES)
}

/// Returns whether `name` is that of an interface to containers or to another hypervisor's guests.
pub fn is_container_interface(name: &str) -> bool {
    // Docker names a network's bridge after the start of the network's ID.
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    CONTAINER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || name.strip_prefix("br-").is_some_and(is_id)
}

/// Returns the speed of a wired interface in Mbit/s, or zero if it reports none. Returns `None` for Wi-Fi, a VPN, and a
/// network that exists only inside this host.
pub fn wired_speed(name: &str) -> Option<u32> {
    let device = Path::new(SYSFS_NET).join(name);
    // The label of an address, such as `eth0:1`, names no device.
    if !device.exists() || classify(name, &device) != InterfaceKind::Lan {
        return None;
    }
    adapter_speed(&device)
}

/// Returns the speed of the fastest wired adapter at or below `device`. A bridge's own may be that of a guest's tap.
fn adapter_speed(device: &Path) -> Option<u32> {
    if device.join("phy80211").exists() || device.join("wireless").exists() {
        return None;
    }

    let entries = fs::read_dir(device).into_iter().flatten().flatten();
    let adapters: Vec<_> = entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with("lower_"))
        .map(|entry| entry.path())
        .filter(|lower| has_hardware(lower))
        .collect();
    if adapters.is_empty() {
        return Some(read_attribute(device, "speed").parse().unwrap_or(0));
    }
    adapters.iter().filter_map(|lower| adapter_speed(lower)).max()
}

/// Returns whether an interface is enabled but has no carrier.
pub fn is_unplugged(name: &str) -> bool {
    // A disabled interface refuses the read.
    read_attribute(&Path::new(SYSFS_NET).join(name), "carrier") == "0"
}

/// Lists the interfaces that need a firewall rule of their own.
///
/// Those that [`blocked_prefixes`] covers are left out, so that starting a container does not reload the firewall.
pub async fn list_for_firewall(allowed: &BTreeSet<String>) -> Vec<HostInterface> {
    let sysfs = Path::new(SYSFS_NET);
    let kinds = classify_all(sysfs);
    let has_tunnel = kinds.iter().any(|(_, kind)| *kind == InterfaceKind::Tunnel);
    let routes = if has_tunnel {
        list_routes().await
    } else {
        Vec::new()
    };
    let uplink = default_route_interface();
    let describe = |(name, kind): (String, InterfaceKind)| {
        let access = match kind {
            _ if allowed.contains(&name) => GuestAccess::Allowed,
            InterfaceKind::Lan => GuestAccess::Lan,
            InterfaceKind::HostLocal if uplink.as_ref() == Some(&name) => GuestAccess::Lan,
            InterfaceKind::HostLocal => GuestAccess::Blocked,
            InterfaceKind::Tunnel => tunnel_access(&name, &routes),
        };
        if access == GuestAccess::Blocked && blocked_prefixes().any(|prefix| name.starts_with(prefix)) {
            return None;
        }
        let index = read_attribute(&sysfs.join(&name), "ifindex").parse().ok()?;
        Some(HostInterface { name, index, access })
    };
    kinds.into_iter().filter_map(describe).collect()
}

/// Returns whether a container engine, a VPN or the administrator may rely on IP forwarding.
pub fn others_may_forward(allowed: &BTreeSet<String>) -> bool {
    let kinds = classify_all(Path::new(SYSFS_NET));
    kinds
        .iter()
        .any(|(name, kind)| *kind != InterfaceKind::Lan || allowed.contains(name))
}

fn classify_all(sysfs: &Path) -> Vec<(String, InterfaceKind)> {
    let foreign = tap::list_interfaces()
        .into_iter()
        .filter(|name| name != "lo" && !name.starts_with(INTERFACE_PREFIX));
    // Some kernels create fallback tunnels such as sit0 in every namespace; they stay down.
    foreign
        .filter(|name| tap::is_up(name))
        .map(|name| {
            let kind = classify(&name, &sysfs.join(&name));
            (name, kind)
        })
        .collect()
}

fn classify(name: &str, device: &Path) -> InterfaceKind {
    let uevent = read_attribute(device, "uevent");
    let device_type = uevent.lines().find_map(|line| line.strip_prefix("DEVTYPE="));
    if has_hardware(device) {
        InterfaceKind::Lan
    } else if is_container_interface(name) || device_type == Some("bridge") {
        InterfaceKind::HostLocal
    } else if TUNNEL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || TUNNEL_HARDWARE_TYPES.contains(&read_attribute(device, "type").as_str())
        || matches!(device_type, Some("vxlan" | "geneve"))
        || device.join("tun_flags").exists()
    {
        InterfaceKind::Tunnel
    } else {
        InterfaceKind::Lan
    }
}

/// Returns whether the interface is a network adapter, or a bridge, bond or VLAN on top of one.
fn has_hardware(device: &Path) -> bool {
    // A VXLAN device also names its underlay as a lower device.
    if read_attribute(device, "uevent").contains("DEVTYPE=vxlan") {
        return false;
    }
    let mut entries = fs::read_dir(device).into_iter().flatten().flatten();
    entries.any(|entry| {
        let name = entry.file_name();
        name == "device" || (name.to_string_lossy().starts_with("lower_") && has_hardware(&entry.path()))
    })
}

fn read_attribute(device: &Path, name: &str) -> String {
    let text = fs::read_to_string(device.join(name)).unwrap_or_default();
    text.trim().to_owned()
}

/// Returns the routes of every table: Tailscale and wg-quick keep their default route outside the main one.
///
/// The result is empty if they cannot be read, which blocks every tunnel.
async fn list_routes() -> Vec<Route> {
    let listed = command::json("ip", &["-json", "route", "show", "table", "all"]).await;
    listed.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot list routes; guests cannot use a VPN as their default route");
        Vec::new()
    })
}

fn tunnel_access(name: &str, routes: &[Route]) -> GuestAccess {
    let tunnel_routes = || (routes.iter()).filter(|route| route.dev == name && route.r#type.is_none());
    if !tunnel_routes().any(Route::is_default) {
        return GuestAccess::Blocked;
    }
    let connected = tunnel_routes().filter(|route| route.protocol == "kernel" && !route.is_default());
    GuestAccess::Internet {
        subnets: connected.filter_map(Route::network).collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use serde_json::json;

    use super::*;

    #[test]
    fn interfaces_are_classified_by_device_before_name() {
        let sysfs = tempfile::tempdir().unwrap();
        let create_and_classify = |name: &str, files: &[(&str, &str)], lower: Option<&str>| {
            let device = sysfs.path().join(name);
            fs::create_dir(&device).unwrap();
            for (file, text) in files {
                fs::write(device.join(file), text).unwrap();
            }
            if let Some(lower) = lower {
                symlink(sysfs.path().join(lower), device.join(format!("lower_{lower}"))).unwrap();
            }
            classify(name, &device)
        };
        let bridge = [("uevent", "DEVTYPE=bridge\n")];
        for (name, files, lower, expected) in [
            ("eno1", &[("device", "")][..], None, InterfaceKind::Lan),
            ("bond0", &[], Some("eno1"), InterfaceKind::Lan),
            ("lxdbr1", &bridge, Some("bond0"), InterfaceKind::Lan),
            (
                "wwan0",
                &[("device", ""), ("type", "65534\n")],
                None,
                InterfaceKind::Lan,
            ),
            ("eth0", &[("type", "1\n")], None, InterfaceKind::Lan),
            ("veth1", &[], None, InterfaceKind::HostLocal),
            ("br-0123456789ab", &[], None, InterfaceKind::HostLocal),
            ("shop", &bridge, Some("veth1"), InterfaceKind::HostLocal),
            ("office", &[("type", "65534\n")], None, InterfaceKind::Tunnel),
            ("vpn", &[("tun_flags", "0x1002\n")], None, InterfaceKind::Tunnel),
            (
                "overlay",
                &[("uevent", "DEVTYPE=vxlan\n")],
                Some("eno1"),
                InterfaceKind::Tunnel,
            ),
        ] {
            assert_eq!(create_and_classify(name, files, lower), expected, "{name}");
        }
    }

    #[test]
    fn tunnel_is_open_to_the_internet_only_with_a_default_route() {
        let access = |dst: &str| {
            let routes = json!([
                { "dst": "default", "dev": "eth0" },
                { "dst": "198.51.100.0/24", "dev": "tun0", "protocol": "kernel" },
                { "type": "local", "dst": "198.51.100.2", "dev": "tun0", "protocol": "kernel" },
                { "dst": dst, "dev": "tun0", "table": "52" },
            ]);
            tunnel_access("tun0", &serde_json::from_value::<Vec<Route>>(routes).unwrap())
        };
        for dst in ["default", "128.0.0.0/1", "2000::/3"] {
            let subnets = vec![([198, 51, 100, 0].into(), 24)];
            assert_eq!(access(dst), GuestAccess::Internet { subnets }, "{dst}");
        }
        for dst in ["10.0.0.0/8", "100.64.0.7", "fc00::/7"] {
            assert_eq!(access(dst), GuestAccess::Blocked, "{dst}");
        }
    }

    #[test]
    fn name_that_nft_cannot_quote_is_matched_by_index() {
        let matcher = |name: &str| {
            let interface = HostInterface {
                name: name.to_owned(),
                index: 7,
                access: GuestAccess::Blocked,
            };
            interface.matcher("oif")
        };
        assert_eq!(matcher("eth0.20"), "oifname \"eth0.20\"");
        assert_eq!(matcher("a\"b*"), "oif 7");
    }

    #[test]
    fn bridge_has_the_speed_of_its_wired_adapter() {
        let sysfs = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("br0/speed", "10000"),
            ("br0/lower_tap0/speed", "10000"),
            ("br0/lower_eno1/device", ""),
            ("br0/lower_eno1/speed", "1000"),
            ("br1/lower_wlan0/device", ""),
            ("br1/lower_wlan0/phy80211", ""),
            ("eno2/speed", "-1"),
        ] {
            let path = sysfs.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        let speeds = ["br0", "br1", "eno2"].map(|name| adapter_speed(&sysfs.path().join(name)));
        assert_eq!(speeds, [Some(1000), None, Some(0)]);
    }
}
