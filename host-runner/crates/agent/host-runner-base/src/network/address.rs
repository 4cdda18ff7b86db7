//! Address layout of the pool network, and the interface names derived from it. Does no I/O.

use std::net::{Ipv4Addr, Ipv6Addr};

use api::ClusterConfig;
use api::ingress::{HOST_SUBNET_OCTET, INGRESS_SUBNET_OCTET};
use uuid::Uuid;

/// A route with a shorter prefix acts as a default route, like the VPN routes `0.0.0.0/1` and `128.0.0.0/1`.
pub const MIN_NETWORK_PREFIX: u32 = 8;

/// Prefix of all tap device names. The longest name just fits the kernel's limit of 15 characters.
pub const INTERFACE_PREFIX: &str = "pond";
/// The cluster network's WireGuard interface. It shares the tap prefix, so that one wildcard rule in another
/// firewall covers both.
pub const MESH_INTERFACE: &str = "pond-link";

/// An instance's addresses in the pool network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InstanceAddress {
    /// The IPv4 address.
    pub ipv4: Ipv4Addr,
    /// The IPv6 address, if the host has IPv6.
    pub ipv6: Option<Ipv6Addr>,
}

/// The /24 of the pool network from which one host allocates addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostSubnet {
    pool_octets: [u8; 2],
    /// The pool's IPv6 prefix.
    ipv6_prefix: Option<Ipv6Addr>,
    host_number: u8,
}

impl HostSubnet {
    /// Returns a host's subnet, derived from its member number, or `None` if the host is not a member.
    pub fn for_host(pool: &ClusterConfig, host: Uuid) -> Option<Self> {
        let (first, bits) = pool.ipv4.split_once('/')?;
        let [one, two, 0, 0] = first.parse::<Ipv4Addr>().ok()?.octets() else {
            return None;
        };
        let host = u8::try_from(pool.member(host)?.number).ok()?;
        let prefix = pool.ipv6.strip_suffix("/48");
        (bits == "16").then_some(Self {
            pool_octets: [one, two],
            ipv6_prefix: prefix.and_then(|first| first.parse().ok()),
            host_number: host,
        })
    }

    /// Maps a pool IPv4 address to its IPv6 address. The last two groups read the same as the last two
    /// octets: 10.77.12.34 becomes `fd77:77:77::12:34`.
    pub fn ipv6(self, address: Ipv4Addr) -> Option<Ipv6Addr> {
        let [_, _, host_number, last] = address.octets();
        let decimal_as_hex = |number: u8| {
            let number = u128::from(number);
            ((number / 100) << 8) | ((number / 10 % 10) << 4) | (number % 10)
        };
        Some(Ipv6Addr::from_bits(
            self.ipv6_prefix?.to_bits() | decimal_as_hex(host_number) << 16 | decimal_as_hex(last),
        ))
    }

    /// Returns whether `address` is in this subnet, which peers route to this host.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        let [one, two] = self.pool_octets;
        address.octets().starts_with(&[one, two, self.host_number])
    }

    /// Returns whether `address` is an instance address in any subnet of this pool.
    pub fn is_instance_address(self, address: Ipv4Addr) -> bool {
        let [one, two, host_number, last] = address.octets();
        [one, two] == self.pool_octets
            && host_number != INGRESS_SUBNET_OCTET
            && host_number != HOST_SUBNET_OCTET
            && last != 0
    }

    /// Returns the host's own address in the cluster network.
    pub fn mesh_address(self) -> Ipv4Addr {
        let [one, two] = self.pool_octets;
        Ipv4Addr::new(one, two, HOST_SUBNET_OCTET, self.host_number)
    }

    /// Returns the network address of this /24.
    pub fn network_address(self) -> Ipv4Addr {
        let [one, two] = self.pool_octets;
        Ipv4Addr::new(one, two, self.host_number, 0)
    }

    /// Returns every address that the host can allocate.
    pub fn addresses(self) -> impl Iterator<Item = Ipv4Addr> {
        let [one, two] = self.pool_octets;
        (1..=254).map(move |last| Ipv4Addr::new(one, two, self.host_number, last))
    }
}

/// Prefix length of the pool's IPv6 network.
pub const POOL_PREFIX_LEN6: u8 = 64;
/// Prefix length of one host's IPv6 subnet.
pub const HOST_PREFIX_LEN6: u8 = 112;

/// Returns the network address of the prefix of length `prefix_len` that contains `address`.
pub fn network_address6(address: Ipv6Addr, prefix_len: u8) -> Ipv6Addr {
    let host_mask = u128::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
    Ipv6Addr::from_bits(address.to_bits() & !host_mask)
}

/// Returns the guests' IPv6 gateway in the pool that contains `address`.
pub fn gateway6(address: Ipv6Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(network_address6(address, POOL_PREFIX_LEN6).to_bits() | 1)
}

/// Returns the guests' IPv4 gateway in the pool that contains `address`.
pub fn gateway(address: Ipv4Addr) -> Ipv4Addr {
    let [one, two, ..] = address.octets();
    Ipv4Addr::new(one, two, 0, 1)
}

/// Returns the /24 of the hosts' cluster network addresses in the pool that contains `address`.
pub fn mesh_subnet(address: Ipv4Addr) -> Ipv4Addr {
    let [one, two, ..] = address.octets();
    Ipv4Addr::new(one, two, HOST_SUBNET_OCTET, 0)
}

/// Returns the /24 of the ingress gateways' addresses in the pool that contains `address`.
pub fn ingress_subnet(address: Ipv4Addr) -> Ipv4Addr {
    let [one, two, ..] = address.octets();
    Ipv4Addr::new(one, two, INGRESS_SUBNET_OCTET, 0)
}

/// Returns the networks from which a guest at `address` sees connections that hosts and ingress gateways pass on. Each
/// address in them stands for many clients.
pub fn shared_source_networks(address: Ipv4Addr) -> [String; 2] {
    [
        format!("{}/24", mesh_subnet(address)),
        // Includes the guest's default gateway.
        format!("{}/24", ingress_subnet(address)),
    ]
}

/// Returns the /16 pool network that contains `address`.
pub fn pool_network(address: Ipv4Addr) -> Ipv4Addr {
    let [one, two, ..] = address.octets();
    Ipv4Addr::new(one, two, 0, 0)
}

/// Returns the tap device name for a guest's address. It is unique among the guests on a host.
pub fn tap_name(address: Ipv4Addr) -> String {
    let [_, two, three, four] = address.octets();
    format!("{INTERFACE_PREFIX}{two}-{three}-{four}")
}

/// Returns whether `name` has exactly the format of a guest's tap device, not just its prefix.
pub fn is_tap_name(name: &str) -> bool {
    let numbers = name
        .strip_prefix(INTERFACE_PREFIX)
        .map(|numbers| numbers.split('-').map(str::parse::<u8>));
    numbers.is_some_and(|mut numbers| numbers.all(|number| number.is_ok()) && name.matches('-').count() == 2)
}

/// Returns the interface of the default route with the lowest metric. `routes` is the content of
/// `/proc/net/route`.
pub fn default_route_interface(routes: &str) -> Option<String> {
    let defaults = routes.lines().filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let &[interface, "00000000", _, _, _, _, metric, "00000000", ..] = columns.as_slice() else {
            return None;
        };
        Some((metric.parse::<u32>().ok()?, interface.to_owned()))
    });
    defaults.min().map(|(_, interface)| interface)
}

/// Returns whether a route that is not Millpond's overlaps the pool network. `routes` is the content of
/// `/proc/net/route`: each line has the interface, the destination and, in the eighth column, the mask, as
/// hexadecimal numbers in native byte order.
pub fn has_conflicting_route(routes: &str, address: Ipv4Addr) -> bool {
    let parse_hex = |text: &str| u32::from_str_radix(text, 16).ok().map(u32::from_be);
    let pool = pool_network(address).to_bits();
    routes.lines().any(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let &[interface, destination, _, _, _, _, _, mask, ..] = columns.as_slice() else {
            return false;
        };
        let (Some(destination), Some(mask)) = (parse_hex(destination), parse_hex(mask)) else {
            return false;
        };
        let is_network = mask.leading_ones() >= MIN_NETWORK_PREFIX;
        let common = mask & 0xffff_0000;
        is_network
            && interface != MESH_INTERFACE
            && !is_tap_name(interface)
            && destination & common == pool & common
    })
}

#[cfg(test)]
mod tests {
    use api::Timestamp;
    use api::membership::JoiningHost;

    use super::*;

    fn pool(ipv4: &str, host: Uuid) -> ClusterConfig {
        let joining = JoiningHost {
            machine: host,
            name: "atlas".to_owned(),
            address: None,
        };
        let empty = ClusterConfig {
            id: Uuid::nil(),
            generation: 1,
            name: "atlas".to_owned(),
            ipv4: ipv4.to_owned(),
            ipv6: "fd00::/48".to_owned(),
            members: Vec::new(),
            store: None,
            doors: Vec::new(),
            upkeep: None,
            tokens: Vec::new(),
        };
        empty.with_host(&joining, Timestamp::from_unix_ms(0).unwrap())
    }

    #[test]
    fn subnet_has_254_addresses_unique_to_its_host() {
        let host = Uuid::from_u128(1);
        let subnet = HostSubnet::for_host(&pool("10.77.0.0/16", host), host).unwrap();
        let all: Vec<Ipv4Addr> = subnet.addresses().collect();
        assert_eq!(
            (all.len(), all[0], all[253]),
            (254, Ipv4Addr::new(10, 77, 1, 1), Ipv4Addr::new(10, 77, 1, 254))
        );
        assert!(subnet.contains(Ipv4Addr::new(10, 77, 1, 9)));
        assert!(
            !subnet.contains(Ipv4Addr::new(10, 77, 9, 9)) && !subnet.contains(Ipv4Addr::new(10, 78, 1, 1))
        );
        assert_eq!(subnet.mesh_address(), Ipv4Addr::new(10, 77, 255, 1));
        let ipv6 = |address| subnet.ipv6(address).unwrap().to_string();
        assert_eq!(ipv6(Ipv4Addr::new(10, 77, 12, 254)), "fd00::12:254");
        assert_eq!(ipv6(subnet.mesh_address()), "fd00::255:1");
        let guest = subnet.ipv6(Ipv4Addr::new(10, 77, 12, 34)).unwrap();
        assert_eq!(
            network_address6(guest, HOST_PREFIX_LEN6).to_string(),
            "fd00::12:0"
        );
        assert_eq!(gateway6(guest).to_string(), "fd00::1");
        assert_eq!(
            HostSubnet::for_host(&pool("10.77.0.0/16", host), Uuid::from_u128(2)),
            None
        );
        for other in ["10.77.0.0/20", "10.77.3.0/16", "10.77.0.0", "fd00::/16", ""] {
            assert_eq!(HostSubnet::for_host(&pool(other, host), host), None, "{other}");
        }
    }

    #[test]
    fn tap_name_fits_kernel_limit() {
        assert_eq!(tap_name(Ipv4Addr::new(10, 77, 1, 3)), "pond77-1-3");
        assert!(tap_name(Ipv4Addr::new(10, 255, 254, 254)).len() <= 15);
        assert!(is_tap_name("pond77-1-3"));
        for other in [
            MESH_INTERFACE,
            "pond0",
            "pond",
            "pond77-1-300",
            "pond1-2-3-4",
            "eth0",
        ] {
            assert!(!is_tap_name(other), "{other}");
        }
    }

    #[test]
    fn default_route_with_lowest_metric_wins() {
        let routes = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
            wlan0\t00000000\t0101A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
            eno1\t00000000\t0101A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
            eno1\t0001A8C0\t00000000\t0001\t0\t0\t100\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(default_route_interface(routes).as_deref(), Some("eno1"));
        assert_eq!(default_route_interface("Iface\n"), None);
    }

    #[test]
    fn split_default_route_is_no_conflict() {
        let conflicts = |destination: &str, mask: &str| {
            let route = format!("tun0\t{destination}\t0100080A\t0003\t0\t0\t0\t{mask}\t0\t0\t0\n");
            has_conflicting_route(&route, Ipv4Addr::new(10, 77, 1, 1))
        };
        assert!(!conflicts("00000000", "00000080"), "0.0.0.0/1");
        assert!(!conflicts("00000008", "000000F8"), "8.0.0.0/5");
        assert!(conflicts("0000000A", "000000FF"), "10.0.0.0/8");
    }

    #[test]
    fn only_foreign_routes_conflict_with_pool_network() {
        let routes = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
            eth0\t00000000\t0102000A\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
            eth0\t00054E0A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
            pond77-1-3\t03014D0A\t00000000\t0001\t0\t0\t0\tFFFFFFFF\t0\t0\t0\n\
            pond-link\t00004D0A\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n";
        assert!(has_conflicting_route(routes, Ipv4Addr::new(10, 78, 1, 1)));
        assert!(!has_conflicting_route(routes, Ipv4Addr::new(10, 77, 1, 1)));
    }
}
