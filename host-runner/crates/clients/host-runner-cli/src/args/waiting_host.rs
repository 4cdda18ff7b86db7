//! Arguments of the `host` commands for PCs that have booted from the USB stick.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;

use super::network::parse_address;
use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};

/// A waiting PC, as `PC` or `PC=WORDS`.
#[derive(Clone)]
pub struct WaitingPc {
    /// Its name or address.
    pub name: String,
    pub words: Option<String>,
}

impl FromStr for WaitingPc {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, words) = text
            .split_once('=')
            .map_or((text, None), |(name, words)| (name, Some(words)));
        Ok(Self {
            name: name.to_owned(),
            words: words.map(str::to_owned),
        })
    }
}

impl std::fmt::Debug for WaitingPc {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

/// Options of `host waiting`.
#[derive(Debug, Args)]
pub struct HostWaitingArgs {
    /// Show the disks and NICs of this PC: its name or IP address, optionally with =WORD-WORD-WORD-WORD
    pub pc: Option<WaitingPc>,

    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `host check`.
#[derive(Debug, Args)]
pub struct HostCheckArgs {
    /// Name or IP address of the PC, optionally with =WORD-WORD-WORD-WORD
    pub pc: WaitingPc,

    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `host onboard`.
#[derive(Debug, Args)]
pub struct HostOnboardArgs {
    /// Name or IP address of each PC, optionally with =WORD-WORD-WORD-WORD
    #[arg(required = true, value_name = "PC")]
    pub pcs: Vec<WaitingPc>,

    /// Name of the host; repeat for each PC, in order [default: the name on its screen]
    #[arg(long = "name", value_name = "NAME")]
    pub names: Vec<String>,

    /// Install on this empty disk; repeat for a mirror [default: the first empty one]
    #[arg(long = "disk", value_name = "ID")]
    pub disks: Vec<String>,

    /// Like --disk, and give up the data on it for good
    #[arg(long = "erase", value_name = "ID")]
    pub erased: Vec<String>,

    /// Mirror the first two empty disks
    #[arg(long, conflicts_with_all = ["disks", "erased"])]
    pub mirror: bool,

    /// Attach the host's bridge to this NIC; repeat for a bond [default: the one in use]
    #[arg(long = "nic", value_name = "NAME")]
    pub nics: Vec<String>,

    /// Let the bond use all NICs at once (IEEE 802.3ad), for which the switch must be set up
    #[arg(long, requires = "nics")]
    pub lacp: bool,

    /// Put the host into this VLAN
    #[arg(long, value_name = "ID")]
    pub vlan: Option<u16>,

    /// Fixed address, such as 192.168.1.20/24 [default: DHCP]
    #[arg(long, value_name = "ADDRESS/PREFIX", value_parser = parse_address)]
    pub address: Option<(Ipv4Addr, u8)>,

    /// Default gateway of the fixed address
    #[arg(long, value_name = "ADDRESS", requires = "address")]
    pub gateway: Option<Ipv4Addr>,

    /// DNS server of the fixed address; repeat for up to three
    #[arg(long, value_name = "ADDRESS", requires = "address", value_delimiter = ',')]
    pub dns: Vec<Ipv4Addr>,

    /// File with the public keys of the login `admin` [default: yours]
    #[arg(long, value_name = "FILE")]
    pub ssh_keys: Option<PathBuf>,

    /// File with a password for that login, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,

    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub confirm: ConfirmArgs,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Options of `host stick`.
#[derive(Debug, Args)]
pub struct HostStickArgs {
    /// The file to create [default: the image's name, in the current directory]
    pub file: Option<PathBuf>,

    #[command(flatten)]
    pub target: TargetArgs,
}
