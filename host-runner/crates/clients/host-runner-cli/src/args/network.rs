//! Arguments of `millpondctl network`, and the options that put a new instance on a LAN.

use std::net::Ipv4Addr;

use api::{DEFAULT_LAN, FixedAddress, LanNetwork};
use clap::{Args, Subcommand};

use super::{Clearable, JsonArgs, TargetArgs, TimeoutArgs};

/// Subcommands of `network`.
#[derive(Debug, Subcommand)]
pub enum LanNetworkCommand {
    /// List the LAN networks, and each host's interface for them
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Add or change a LAN network
    ///
    /// Options that you omit keep their values. `network list` shows the interfaces that each host has.
    Set(NetworkSetArgs),
    /// Remove a LAN network that no instance is on
    Remove {
        #[command(flatten)]
        target: TargetArgs,
        /// Name of the network
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Manage a host's own bonds, bridges and addresses
    #[command(after_long_help = include_str!("topics/host_interfaces.txt"))]
    Interface {
        #[command(subcommand)]
        command: InterfaceCommand,
    },
}

/// Subcommands of `network interface`.
#[derive(Debug, Subcommand)]
pub enum InterfaceCommand {
    /// List a host's wired NICs, bonds and bridges
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Create a bond, which takes over the addresses of its NICs
    Bond {
        #[command(flatten)]
        change: InterfaceChangeArgs,
        /// Two to eight NICs
        #[arg(value_name = "NIC", required = true)]
        ports: Vec<String>,
        /// Use all NICs at once, with a switch that is set up for LACP [default: one at a time]
        #[arg(long)]
        lacp: bool,
    },
    /// Create a bridge, which takes over the addresses of its port
    Bridge {
        #[command(flatten)]
        change: InterfaceChangeArgs,
        /// A NIC or bond
        #[arg(value_name = "PORT")]
        port: String,
    },
    /// Give an interface that has no default route a static address
    Address {
        #[command(flatten)]
        change: InterfaceChangeArgs,
        /// IPv4 address, such as 10.10.10.1/30; or `none`
        #[arg(value_name = "ADDRESS/PREFIX")]
        address: String,
    },
    /// Remove a bond or bridge, and give its addresses back to a port
    Remove(InterfaceChangeArgs),
}

/// Options of every change of an interface.
#[derive(Debug, Args)]
pub struct InterfaceChangeArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name of the interface
    #[arg(value_name = "NAME")]
    pub name: String,

    #[command(flatten)]
    pub wait: TimeoutArgs,
}

/// Options of `network set`.
#[derive(Debug, Args)]
pub struct NetworkSetArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name of the network, such as office or dmz
    #[arg(value_name = "NAME")]
    pub name: String,

    /// VLAN ID, 1 to 4094; or `none`
    #[arg(long, value_name = "ID")]
    pub vlan: Option<Clearable<u16>>,

    /// NIC, bond or bridge that leads to the network, or `none`; repeat for more hosts
    ///
    /// With HOST=, it is that host's. Without, it is that of every other host that has one of this name, also of later
    /// hosts.
    #[arg(long = "interface", value_name = "[HOST=]NAME")]
    pub interfaces: Vec<String>,

    /// Change the VLAN or a host's interface although instances are on the network
    #[arg(long)]
    pub force: bool,
}

/// Options of `instance create` for an instance on a LAN.
#[derive(Debug, Args)]
pub struct LanArgs {
    /// Put the instance on this LAN network instead of the pool network; `lan` is that of the host's default route
    #[arg(long, value_name = "NAME", conflicts_with = "ports")]
    pub network: Option<String>,

    /// VLAN ID, with `--network lan`
    #[arg(long, value_name = "ID", requires = "network")]
    pub vlan: Option<u16>,

    /// Fixed address on that network, such as 192.168.1.10/24 [default: from the LAN's DHCP server]
    #[arg(long, value_name = "ADDRESS/PREFIX", requires = "network", conflicts_with = "count", value_parser = parse_address)]
    pub address: Option<(Ipv4Addr, u8)>,

    /// Default gateway of the fixed address
    #[arg(long, value_name = "ADDRESS", requires = "address")]
    pub gateway: Option<Ipv4Addr>,

    /// DNS server of the fixed address; repeat for up to three
    #[arg(long, value_name = "ADDRESS", requires = "address", value_delimiter = ',')]
    pub dns: Vec<Ipv4Addr>,
}

impl LanArgs {
    /// Returns the LAN that the options ask for, if any.
    pub fn into_lan(self) -> Option<LanNetwork> {
        let fixed_address = self.address.map(|(address, prefix_len)| FixedAddress {
            address,
            prefix_len,
            gateway: self.gateway,
            dns: self.dns,
        });

        Some(LanNetwork {
            network: Some(self.network?).filter(|name| name != DEFAULT_LAN),
            vlan: self.vlan,
            fixed_address,
        })
    }
}

pub(super) fn parse_address(text: &str) -> Result<(Ipv4Addr, u8), &'static str> {
    let parts = text.split_once('/');
    let parsed = parts.and_then(|(address, prefix_len)| address.parse().ok().zip(prefix_len.parse().ok()));
    parsed.ok_or("expected an IPv4 address and the length of its prefix, such as 192.168.1.10/24")
}
