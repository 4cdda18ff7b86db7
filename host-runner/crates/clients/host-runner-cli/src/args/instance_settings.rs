//! Arguments of the `instance` subcommands that change an instance's settings.

use std::path::PathBuf;
use std::str::FromStr;

use api::Mib;
use clap::{Args, Subcommand};

use super::instance::{HypervisorArg, InstanceArgs, PortForwardArg};
use super::size::parse_size;
use super::{JsonArgs, TimeoutArgs};

/// Options of `instance edit`.
#[derive(Debug, Args)]
pub struct InstanceEditArgs {
    #[command(flatten)]
    pub instance: InstanceArgs,

    #[command(flatten)]
    pub settings: InstanceSettings,

    #[command(flatten)]
    pub restart: RestartArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// The settings that `instance edit` changes.
#[derive(Debug, Default, Args)]
#[group(required = true, multiple = true)]
pub struct InstanceSettings {
    /// Number of virtual CPUs
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub vcpus: Option<u32>,

    /// Memory size, such as 4GiB
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub memory: Option<Mib>,

    /// Grow a disk, counting from 0, as in 0=20GiB
    #[arg(long, value_name = "INDEX=SIZE")]
    pub grow_disk: Vec<DiskSizeArg>,

    /// Limit a disk's throughput in MiB/s, as in 0=100; a rate of 0 removes the limit
    #[arg(long, value_name = "INDEX=RATE", value_parser = parse_disk_rate)]
    pub disk_throughput: Vec<(usize, Option<u32>)>,

    /// Limit a disk's requests per second, as in 0=500; a rate of 0 removes the limit
    #[arg(long, value_name = "INDEX=RATE", value_parser = parse_disk_rate)]
    pub disk_iops: Vec<(usize, Option<u32>)>,

    /// Add a disk of this size
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub add_disk: Vec<Mib>,

    /// Storage for the added disks; `default` is the local disk [default: the host's choice]
    #[arg(long, value_name = "NAME", requires = "add_disk")]
    pub storage: Option<String>,

    /// Hypervisor to run the instance on
    #[arg(long, value_enum)]
    pub hypervisor: Option<HypervisorArg>,

    /// Group to join; empty to leave the group
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,

    /// User who owns the instance; puts it in their group
    #[arg(long, value_name = "USER", conflicts_with = "group")]
    pub owner: Option<String>,

    /// Add a tag; repeat for more
    #[arg(long = "tag", value_name = "TAG", value_delimiter = ',')]
    pub tags: Vec<String>,

    /// Remove a tag; repeat for more
    #[arg(long, value_name = "TAG", value_delimiter = ',')]
    pub untag: Vec<String>,

    /// Text of up to 4,000 characters; empty to remove it
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,

    /// Note of one line; empty to remove it
    #[arg(long, value_name = "TEXT")]
    pub note: Option<String>,

    /// File with the public keys that replace those of the cloud-init user; `-` for stdin
    #[arg(long, value_name = "FILE")]
    pub ssh_keys: Option<PathBuf>,

    /// Start priority after a host reboot, from 0 to 100; higher priorities start first
    ///
    /// The priority and the delay can change while the instance runs. At a shutdown of the host, the instance
    /// is shut down after those with a lower priority.
    #[arg(long, value_name = "N")]
    pub start_priority: Option<u32>,

    /// Seconds that instances of a lower priority wait after this one has started
    #[arg(long, value_name = "S")]
    pub start_delay: Option<u32>,
}

/// Permits a restart for a change that a running guest cannot take.
#[derive(Debug, Args)]
pub struct RestartArgs {
    /// Shut the instance down and start it again if the change requires that
    #[arg(long)]
    pub restart: bool,

    #[command(flatten)]
    pub limit: TimeoutArgs,
}

/// Options of `instance rename`.
#[derive(Debug, Args)]
pub struct InstanceRenameArgs {
    #[command(flatten)]
    pub instance: InstanceArgs,

    /// New name: 1 to 63 lowercase letters, digits and hyphens
    #[arg(value_name = "NEW_NAME")]
    pub new_name: String,

    #[command(flatten)]
    pub restart: RestartArgs,
}

/// Subcommands of `instance port`.
#[derive(Debug, Subcommand)]
pub enum PortCommand {
    /// List an instance's port forwards
    List {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Forward a port, or change its forward; needs no restart
    ///
    /// An existing forward keeps its host port unless you give one, and its access unless you give --open, --public or
    /// --no-open.
    Add {
        #[command(flatten)]
        instance: InstanceArgs,
        /// GUEST, or HOST:GUEST to choose the host port; add /udp for UDP
        #[arg(id = "ports", value_name = "PORT")]
        port: PortForwardArg,
        #[command(flatten)]
        access: super::PortAccessArgs,
        /// Admit only the host itself again
        #[arg(long, conflicts_with_all = ["open", "public"])]
        no_open: bool,
    },
    /// Remove the forward of a port
    Remove {
        #[command(flatten)]
        instance: InstanceArgs,
        /// Guest port; add /udp for UDP
        #[arg(value_name = "PORT")]
        port: PortForwardArg,
    },
}

/// A new size for one disk: `0=20GiB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSizeArg {
    pub index: usize,
    pub size: Mib,
}

impl FromStr for DiskSizeArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || "expected INDEX=SIZE, such as 0=20GiB".to_owned();
        let (index, size) = text.split_once('=').ok_or_else(malformed)?;
        Ok(Self {
            index: index.parse().map_err(|_| malformed())?,
            size: parse_size(size)?,
        })
    }
}

fn parse_disk_rate(text: &str) -> Result<(usize, Option<u32>), &'static str> {
    let parsed = text
        .split_once('=')
        .and_then(|(index, rate)| index.parse().ok().zip(rate.parse().ok()));
    let (index, rate) = parsed.ok_or("expected INDEX=RATE, such as 0=100")?;
    Ok((index, Some(rate).filter(|rate| *rate > 0)))
}
