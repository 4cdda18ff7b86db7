//! Arguments of `host-runner instance`.

use std::path::PathBuf;
use std::str::FromStr;

use api::{ExportFormat, HypervisorRequest, Mib, PortForwardSpec};
use clap::{Args, Subcommand, ValueEnum};

use super::TargetArgs;
use super::size::parse_size;

/// Subcommands of `instance`.
#[derive(Debug, Subcommand)]
pub enum InstanceCommand {
    /// List the instances of the pool
    List(InstanceListArgs),
    /// Create an instance and wait until it is running
    ///
    /// A catalogue image is downloaded first if the host does not have it. Your SSH keys are authorized to
    /// log in.
    Create(Box<InstanceCreateArgs>),
    /// Start instances
    Start(InstanceNamesArgs),
    /// Shut down instances, forcing them off after one minute
    Stop(InstanceStopArgs),
    /// Restart instances
    Restart(InstanceStopArgs),
    /// Delete instances; the desktop app can restore them for seven days
    Delete(InstanceNamesArgs),
    /// Save a stopped instance or a snapshot as files for another hypervisor
    ///
    /// Prints the paths of the files, and notes what the format does not carry. The files contain the guest's
    /// secrets.
    Export(InstanceExportArgs),
}

/// Options of `instance list`.
#[derive(Debug, Args)]
pub struct InstanceListArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Print JSON (the items of `GET /v1/instances`, with `machine` and `machine_name`)
    #[arg(long)]
    pub json: bool,
}

/// Options of `instance start` and `instance delete`.
#[derive(Debug, Args)]
pub struct InstanceNamesArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance names or IDs
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
}

/// Options of `instance stop` and `instance restart`.
#[derive(Debug, Args)]
pub struct InstanceStopArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Force the instances off immediately
    #[arg(long)]
    pub force: bool,

    /// Instance names or IDs
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
}

/// Options of `instance export`.
#[derive(Debug, Args)]
pub struct InstanceExportArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance name or ID
    #[arg(value_name = "NAME")]
    pub name: String,

    /// Format of the files
    #[arg(long, value_enum)]
    pub format: ExportFormatArg,

    /// Local directory to save the files in
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,

    /// Snapshot to export, by name or ID; the instance may then be running
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,

    /// Directory in which libvirt will find the files [default: that of --to]
    #[arg(long, value_name = "DIR")]
    pub libvirt_dir: Option<String>,
}

/// Values of `--format`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum ExportFormatArg {
    /// One archive for VMware, VirtualBox and Proxmox VE
    Ova,
    /// A domain XML with qcow2 disks, UEFI variables and TPM state
    Libvirt,
}

impl From<ExportFormatArg> for ExportFormat {
    fn from(format: ExportFormatArg) -> Self {
        match format {
            ExportFormatArg::Ova => Self::Ova,
            ExportFormatArg::Libvirt => Self::Libvirt,
        }
    }
}

/// Options of `instance create`.
#[derive(Debug, Args)]
pub struct InstanceCreateArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance name: 1 to 63 lowercase letters, digits and hyphens
    #[arg(value_name = "NAME")]
    pub name: String,

    /// Image on the host or in the catalogue, such as debian-13
    #[arg(long, value_name = "NAME")]
    pub image: String,

    /// Number of virtual CPUs
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub vcpus: u32,

    /// Memory size, such as 512MiB or 4GiB [default: recommended for the image]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub memory: Option<Mib>,

    /// Disk size, or 0 for no disk; repeat for more disks [default: recommended for the image]
    #[arg(long = "disk", value_name = "SIZE", value_parser = parse_size)]
    pub disks: Vec<Mib>,

    /// Forward a TCP port from the host's 127.0.0.1: GUEST, or HOST:GUEST to choose the host port
    #[arg(long = "port", value_name = "PORT")]
    pub ports: Vec<PortForwardArg>,

    /// Expose the forwarded ports to the host's network
    #[arg(long, requires = "ports")]
    pub open: bool,

    /// Group to join; instances in the same group can reach each other
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,

    /// Hypervisor to run the instance on
    #[arg(long, alias = "engine", value_enum, default_value_t = HypervisorArg::Auto)]
    pub hypervisor: HypervisorArg,

    /// SSH login to create if the image has cloud-init [default: based on your user name]
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,

    /// File with cloud-init user-data for the first boot; `-` for stdin
    #[arg(long, value_name = "FILE")]
    pub user_data: Option<PathBuf>,

    /// Create the instance without starting it
    #[arg(long)]
    pub stopped: bool,

    #[command(flatten)]
    pub windows: WindowsArgs,
}

/// Options of `instance create` for Windows guests.
#[derive(Debug, Args)]
pub struct WindowsArgs {
    /// Install Windows 11 or Server 2025 from the image: adds Secure Boot, a TPM and the VirtIO driver CD,
    /// with at least 2 vCPUs, and by default 4 GiB of memory and a 64 GiB disk
    #[arg(id = "windows", long = "windows", conflicts_with_all = ["user", "user_data"])]
    pub is_enabled: bool,

    /// Do not download or insert the VirtIO driver CD
    #[arg(long, requires = "windows")]
    pub no_drivers: bool,

    /// Install without questions, accepting Microsoft's licence terms, and create this administrator account
    #[arg(long, value_name = "USER", requires = "windows")]
    pub unattended: Option<String>,

    /// Language of the installation image [default: en-US]
    #[arg(long, value_name = "LOCALE", requires = "unattended")]
    pub locale: Option<String>,

    /// Edition to install, such as "Windows 11 Pro" [default: Setup asks]
    #[arg(long, value_name = "NAME", requires = "unattended")]
    pub edition: Option<String>,
}

/// Hypervisor requested for an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum HypervisorArg {
    /// Let the host choose.
    Auto,
    /// QEMU.
    Qemu,
    /// Millpond's microVM hypervisor.
    Microvm,
}

impl From<HypervisorArg> for HypervisorRequest {
    fn from(hypervisor: HypervisorArg) -> Self {
        match hypervisor {
            HypervisorArg::Auto => Self::Auto,
            HypervisorArg::Qemu => Self::Qemu,
            HypervisorArg::Microvm => Self::Microvm,
        }
    }
}

/// A port forward in the `[HOST:]GUEST` syntax of container tools: `80` or `8080:80`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortForwardArg {
    pub guest: u16,
    /// `None` lets the host pick a free port.
    pub host: Option<u16>,
}

impl PortForwardArg {
    /// Converts the argument to its API type. `open` exposes the port beyond the loopback interface.
    pub fn to_spec(self, open: bool) -> PortForwardSpec {
        PortForwardSpec {
            guest: self.guest,
            host: self.host,
            open,
        }
    }
}

impl FromStr for PortForwardArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let port = |text: &str| match text.parse() {
            Ok(0) | Err(_) => Err("expected GUEST or HOST:GUEST, with ports from 1 to 65535"),
            Ok(port) => Ok(port),
        };
        let (guest, host) = match text.split_once(':') {
            Some((host, guest)) => (guest, Some(port(host)?)),
            None => (text, None),
        };
        Ok(Self {
            guest: port(guest)?,
            host,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_guest_port_with_optional_host_port() {
        let parse = |text: &str| text.parse::<PortForwardArg>();
        let port = |guest, host| Ok(PortForwardArg { guest, host });
        assert_eq!(parse("80"), port(80, None));
        assert_eq!(parse("8080:80"), port(80, Some(8080)));
        for text in ["", "0", "80:", "80:0", "x", "80:81:82", "65536"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
