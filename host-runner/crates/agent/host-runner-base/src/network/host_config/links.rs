//! The host's interfaces as the kernel has them, and the changes that they allow.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use api::{BondMode, HostLink, HostLinkKind, InterfaceChange};
use serde::Deserialize;

use super::{ChangeError, Edit, Master, MasterKind};
use crate::network::address::INTERFACE_PREFIX;
use crate::network::{NetworkError, command, is_container_interface, is_wireless};
use crate::state::validation::{is_interface_name, is_unicast};

const DEFAULT_MTU: u32 = 1_500;
const BOND_PORTS_MAX: usize = 8;
/// Words that `ip`, ifupdown or the kernel take for something other than one interface.
const RESERVED_NAMES: [&str; 5] = ["all", "default", "none", "regex", "noregex"];

/// An entry of `ip -json -details address`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Link {
    pub ifindex: u32,
    pub ifname: String,
    flags: Vec<String>,
    mtu: u32,
    master: Option<String>,
    /// The interface that a VLAN or macvlan device is on.
    #[serde(rename = "link")]
    parent: Option<String>,
    #[serde(rename = "link_type")]
    hardware: String,
    address: String,
    #[serde(rename = "linkinfo")]
    details: LinkDetails,
    addr_info: Vec<Address>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct LinkDetails {
    info_kind: Option<String>,
    info_slave_data: PortDetails,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct PortDetails {
    /// The MAC address that a bond's port had before.
    perm_hwaddr: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Address {
    local: Option<IpAddr>,
    prefixlen: u8,
    scope: String,
    dynamic: bool,
}

/// An entry of `ip -json route show default`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct DefaultRoute {
    pub gateway: Option<IpAddr>,
    pub dev: String,
}

impl Link {
    /// Returns `None` unless this is one of the host's own wired NICs, bonds and bridges.
    fn kind(&self) -> Option<HostLinkKind> {
        let name = &self.ifname;
        let is_foreign = name.starts_with(INTERFACE_PREFIX) || is_container_interface(name);
        if is_foreign || self.hardware != "ether" || !is_interface_name(name) || is_wireless(name) {
            return None;
        }

        match self.details.info_kind.as_deref() {
            // The NIC of a host that is itself a container is a veth.
            None | Some("veth") => Some(HostLinkKind::Nic),
            Some("bond") => Some(HostLinkKind::Bond),
            Some("bridge") => Some(HostLinkKind::Bridge),
            Some(_) => None,
        }
    }

    /// Returns its global addresses with their prefix lengths, except IPv6 addresses that come and go by themselves.
    pub fn addresses(&self) -> impl Iterator<Item = (IpAddr, u8)> {
        let global = self.addr_info.iter().filter(|address| address.scope == "global");
        global.filter_map(|address| {
            let local = address.local?;
            (local.is_ipv4() || !address.dynamic).then_some((local, address.prefixlen))
        })
    }

    fn has_own_mac(&self, mac: &str) -> bool {
        let before_bonding = self.details.info_slave_data.perm_hwaddr.as_ref();
        before_bonding.unwrap_or(&self.address) == mac
    }
}

/// The host's interfaces and default routes at one moment.
#[derive(Debug, Clone, Default)]
pub struct Links {
    pub(super) all: Vec<Link>,
    pub(super) default_routes: Vec<DefaultRoute>,
}

fn invalid<T>(reason: String) -> Result<T, ChangeError> {
    Err(ChangeError::Invalid(reason))
}

impl Links {
    /// Asks the kernel.
    pub async fn read() -> Result<Self, NetworkError> {
        let all = command::json("ip", &["-json", "-details", "address"]).await?;
        let mut default_routes: Vec<DefaultRoute> =
            command::json("ip", &["-json", "-4", "route", "show", "default"]).await?;

        // A host may have no IPv6.
        let ipv6 = command::json::<Vec<DefaultRoute>>("ip", &["-json", "-6", "route", "show", "default"]);
        default_routes.extend(ipv6.await.unwrap_or_default());
        Ok(Self { all, default_routes })
    }

    /// Lists the wired NICs, bonds and bridges.
    pub fn to_api(&self) -> Vec<HostLink> {
        let describe = |link: &Link| {
            let ipv4 = link.addresses().filter(|(address, _)| address.is_ipv4());
            Some(HostLink {
                name: link.ifname.clone(),
                kind: link.kind()?,
                port_of: link.master.clone(),
                has_carrier: link.flags.iter().any(|flag| flag == "LOWER_UP"),
                addresses: ipv4
                    .map(|(address, length)| format!("{address}/{length}"))
                    .collect(),
            })
        };
        self.all.iter().filter_map(describe).collect()
    }

    /// Validates a request. `guests` has the name and the uplink of each running instance on a LAN.
    pub fn resolve(
        &self,
        change: &InterfaceChange,
        guests: &[(String, String)],
    ) -> Result<Edit, ChangeError> {
        let concerned = match change {
            InterfaceChange::CreateBond { ports, .. } => ports.as_slice(),
            InterfaceChange::CreateBridge { port: name, .. }
            | InterfaceChange::Remove { name }
            | InterfaceChange::SetAddress { name, .. } => std::slice::from_ref(name),
        };
        let users = guests.iter().filter(|(_, uplink)| concerned.contains(uplink));
        let users: BTreeSet<String> = users.map(|(instance, _)| instance.clone()).collect();
        if !users.is_empty() {
            return Err(ChangeError::InUse(users.into_iter().collect()));
        }

        match change {
            InterfaceChange::CreateBond { name, ports, mode } => {
                let is_distinct = ports.iter().collect::<BTreeSet<_>>().len() == ports.len();
                if !is_distinct || !(2..=BOND_PORTS_MAX).contains(&ports.len()) {
                    return invalid(format!("a bond needs 2 to {BOND_PORTS_MAX} different NICs"));
                }
                self.creation(name, MasterKind::Bond(*mode), concerned)
            }
            InterfaceChange::CreateBridge { name, .. } => self.creation(name, MasterKind::Bridge, concerned),
            InterfaceChange::Remove { name } => self.removal(name),
            InterfaceChange::SetAddress { name, address } => self.new_address(name, address.as_deref()),
        }
    }

    pub(super) fn find(&self, name: &str) -> Option<&Link> {
        self.all.iter().find(|link| link.ifname == name)
    }

    /// Returns an interface that is no port, and that no other device is on.
    fn unattached(&self, name: &str) -> Result<&Link, ChangeError> {
        let Some(link) = self.find(name).filter(|link| link.kind().is_some()) else {
            return invalid(format!("the host has no wired NIC, bond or bridge named {name}"));
        };
        if let Some(master) = &link.master {
            return invalid(format!("{name} is a port of {master}; remove that first"));
        }

        let is_on_it = |other: &&Link| other.kind().is_none() && other.parent.as_deref() == Some(name);
        if let Some(upper) = self.all.iter().find(is_on_it) {
            let reason = format!("the device {} is on {name}", upper.ifname);
            return Err(ChangeError::cannot_carry_over(&reason));
        }
        Ok(link)
    }

    fn creation(&self, name: &str, kind: MasterKind, ports: &[String]) -> Result<Edit, ChangeError> {
        // ifupdown takes a name with a dot for a VLAN.
        let is_plain =
            is_interface_name(name) && name.starts_with(char::is_alphabetic) && !name.contains('.');
        if !is_plain {
            return invalid("a name is a letter and up to 14 more letters, digits, - and _".to_owned());
        }
        let is_reserved = name.starts_with(INTERFACE_PREFIX)
            || is_container_interface(name)
            || RESERVED_NAMES.contains(&name);
        if is_reserved || self.find(name).is_some() {
            return invalid("that name is taken or reserved; choose another".to_owned());
        }

        let mut links = Vec::new();
        for port in ports {
            let link = self.unattached(port)?;
            match (link.kind(), kind) {
                (Some(HostLinkKind::Nic), _) | (Some(HostLinkKind::Bond), MasterKind::Bridge) => {
                    links.push(link);
                }
                _ => return invalid(format!("{port} is not a NIC")),
            }
        }

        let addressed: Vec<&Link> = links
            .iter()
            .copied()
            .filter(|link| link.addresses().next().is_some())
            .collect();
        if let [first, second, ..] = addressed.as_slice() {
            let (first, second) = (&first.ifname, &second.ifname);
            return invalid(format!(
                "both {first} and {second} have addresses; remove those of one first"
            ));
        }
        master(name, kind, &links, addressed.first().copied()).map(Edit::Create)
    }

    fn removal(&self, name: &str) -> Result<Edit, ChangeError> {
        let link = self.unattached(name)?;
        let kind = match link.kind() {
            // The mode does not matter to a removal.
            Some(HostLinkKind::Bond) => MasterKind::Bond(BondMode::default()),
            Some(HostLinkKind::Bridge) => MasterKind::Bridge,
            _ => return invalid("only a bond or a bridge can be removed".to_owned()),
        };

        let ports: Vec<&Link> = self
            .all
            .iter()
            .filter(|port| port.master.as_deref() == Some(name))
            .collect();
        if let Some(foreign) = ports.iter().find(|port| port.kind().is_none()) {
            let reason = format!("the device {} is on {name}", foreign.ifname);
            return Err(ChangeError::cannot_carry_over(&reason));
        }

        let primary = ports.iter().copied().find(|port| port.has_own_mac(&link.address));
        master(name, kind, &ports, primary).map(Edit::Remove)
    }

    fn new_address(&self, name: &str, text: Option<&str>) -> Result<Edit, ChangeError> {
        self.unattached(name)?;
        if self.default_routes.iter().any(|route| route.dev == name) {
            return Err(ChangeError::cannot_carry_over("it has the host's default route"));
        }

        let address = text.map(|text| self.free_address(name, text)).transpose()?;
        let name = name.to_owned();
        Ok(Edit::SetAddress { name, address })
    }

    /// Parses an address for the interface `name`, and returns its canonical form.
    fn free_address(&self, name: &str, text: &str) -> Result<String, ChangeError> {
        let Some((address, length)) = parse_host_address(text) else {
            return invalid(
                "expected a host's IPv4 address with a prefix of 8 to 31 bits, such as 10.10.10.1/30"
                    .to_owned(),
            );
        };

        // Two routes to one subnet would divert traffic that works now.
        let overlaps = |(other, other_length): (IpAddr, u8)| {
            let mask = !host_mask(length.min(other_length));
            matches!(other, IpAddr::V4(other) if other.to_bits() & mask == address.to_bits() & mask)
        };
        let is_rival = |link: &&Link| link.ifname != name && link.addresses().any(overlaps);
        match self.all.iter().find(is_rival) {
            Some(rival) => invalid(format!(
                "{} is already on that subnet; choose another",
                rival.ifname
            )),
            None => Ok(format!("{address}/{length}")),
        }
    }
}

/// Describes a master, whose primary port defaults to the first.
fn master(
    name: &str,
    kind: MasterKind,
    ports: &[&Link],
    primary: Option<&Link>,
) -> Result<Master, ChangeError> {
    let Some(primary) = primary.or(ports.first().copied()) else {
        return Err(ChangeError::cannot_carry_over("it has no port"));
    };

    let names = ports.iter().map(|port| port.ifname.clone());
    Ok(Master {
        name: name.to_owned(),
        kind,
        primary: primary.ifname.clone(),
        other_ports: names.filter(|port| *port != primary.ifname).collect(),
        mac: primary.address.clone(),
        mtu: (primary.mtu != DEFAULT_MTU).then_some(primary.mtu),
    })
}

fn host_mask(prefix_len: u8) -> u32 {
    u32::MAX.checked_shr(prefix_len.into()).unwrap_or(0)
}

fn parse_host_address(text: &str) -> Option<(Ipv4Addr, u8)> {
    let (address, length) = text.split_once('/')?;
    let address: Ipv4Addr = address.parse().ok()?;
    let length: u8 = length.parse().ok()?;

    let host_part = address.to_bits() & host_mask(length);
    // Both addresses of a /31 are usable. Source: RFC 3021.
    let is_host = length == 31 || (host_part != 0 && host_part != host_mask(length));
    (is_unicast(address) && is_host && (8..=31).contains(&length)).then_some((address, length))
}
