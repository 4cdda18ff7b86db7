//! Arguments of `millpondctl instance`.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use api::{ExportFormat, HypervisorRequest, InstanceSpec, Mib, PortForwardSpec};
use clap::{Args, Subcommand, ValueEnum};

use super::size::parse_size;
use super::{
    ConfirmArgs, FileCommand, InstanceEditArgs, InstanceExecArgs, InstanceFilter, InstanceRenameArgs,
    InstanceSelection, JsonArgs, PolicyChoice, PortCommand, TargetArgs, TimeoutArgs, WaitArgs,
};

/// Subcommands of `instance`.
#[derive(Debug, Subcommand)]
pub enum InstanceCommand {
    /// List instances
    ///
    /// An instance whose host does not respond is `unreachable`.
    List(InstanceListArgs),
    /// Show an instance's settings and state
    Show {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// List an instance's events and finished tasks, from all hosts that have run it
    ///
    /// The hosts record the events even while the app is closed, and a rollback or a restore names its
    /// source. In the API, this is `GET /v1/instances/{id}/history`, which the pool API lacks.
    History {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Create instances and wait until they are running
    ///
    /// Unless --on or --place is given, `millpondctl` spreads the instances over the pool, and `host-runner` creates
    /// them on the host that it connects to. A catalogue image is downloaded first if the host does not have it. Your SSH keys are authorized to log in.
    ///
    /// With several names or --count, either all instances are created or none, and --json prints a list.
    #[command(after_long_help = include_str!("topics/instance_create.txt"))]
    Create(Box<InstanceCreateArgs>),
    /// Start instances
    Start {
        #[command(flatten)]
        instances: InstanceSelection,
        #[command(flatten)]
        limit: TimeoutArgs,
    },
    /// Shut down instances; fails if a guest is still on after one minute
    #[command(after_long_help = include_str!("topics/instance_stop.txt"))]
    Stop(InstanceStopArgs),
    /// Restart instances
    Restart(InstanceStopArgs),
    /// Wait until an instance has booted, is running or has stopped
    #[command(after_long_help = include_str!("topics/instance_wait.txt"))]
    Wait {
        #[command(flatten)]
        instance: InstanceArgs,
        /// State to wait for
        #[arg(long, value_enum, default_value_t = AwaitedState::Ready)]
        until: AwaitedState,
        #[command(flatten)]
        limit: TimeoutArgs,
    },
    /// Open an instance's serial console
    ///
    /// On a terminal, every key but the escape key goes to the guest. Piped input is sent unchanged, and the
    /// command returns when the guest has been silent for two seconds after it.
    ///
    /// The graphical display is in the desktop app and the web console, where "Open console" switches between
    /// Serial and Display. While the display is open, they receive the text that you copy in a guest with
    /// `spice-vdagent`, but change your own clipboard only when you ask.
    /// QEMU 7.2 cannot transfer the memory of a guest with a clipboard, so it migrates only with a restart
    /// and its snapshots have no memory. For this reason, instances with cloud-init settings have no
    /// clipboard. Neither do imported instances, instances with a TPM, and those whose `os` is `windows`.
    Console(InstanceConsoleArgs),
    /// Print the user name and password for an instance's console
    ///
    /// The password works only on the console and the display. It is stored beside the instance's disk, and
    /// appears in no list, event or log. In the API, it is `GET /v1/instances/{id}/console-login`.
    ConsoleLogin {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Log in to an instance with `ssh`, through the host given with --host
    ///
    /// The exit status is that of `ssh`.
    ///
    /// The guest's host key is stored under the instance's ID. In a script, add
    /// `-o StrictHostKeyChecking=accept-new` for the first login.
    Ssh(InstanceSshArgs),
    /// Copy files to or from an instance with `scp`, through the host given with --host
    ///
    /// Existing files are overwritten. The exit status is that of `scp`.
    Scp(InstanceScpArgs),
    /// Run a command in an instance through its guest agent, without SSH or a network
    ///
    /// The exit status is that of the command.
    #[command(after_long_help = include_str!("topics/instance_exec.txt"))]
    Exec(InstanceExecArgs),
    /// Copy files to or from an instance through its guest agent
    #[command(after_long_help = include_str!("topics/instance_file.txt"))]
    File {
        #[command(subcommand)]
        command: FileCommand,
    },
    /// Change an instance's size, disks, owner, tags, note, SSH keys or start order
    ///
    /// A change that a running guest cannot take is refused without --restart. With it, the host checks the
    /// change first, and restarts the instance as a task. If that fails, the instance runs with its former
    /// settings.
    ///
    /// A disk can grow while the instance runs. With QEMU before 8.2, the guest is paused for a moment,
    /// because its writes could otherwise fail.
    ///
    /// A new disk is empty. It is hot-plugged if the instance runs on QEMU with the machine type q35, its
    /// image has a boot loader, and its disks are VirtIO by default. Other instances, including Windows, get
    /// it at their next start.
    ///
    /// A note has at most 100 characters, and an instance at most 16 tags of 40 characters each.
    Edit(Box<InstanceEditArgs>),
    /// Rename an instance
    Rename(InstanceRenameArgs),
    /// Manage an instance's port forwards
    #[command(after_long_help = include_str!("topics/port_forwards.txt"))]
    Port {
        #[command(subcommand)]
        command: PortCommand,
    },
    /// Migrate an instance to another host; live if possible
    #[command(after_long_help = include_str!("topics/migration.txt"))]
    Migrate(InstanceMigrateArgs),
    /// Cancel an instance's migration, or clear a failed one
    CancelMigration(InstanceArgs),
    /// Create a stopped instance from the disks of another, on the same host
    #[command(after_long_help = include_str!("topics/instance_clone.txt"))]
    Clone(InstanceCloneArgs),
    /// Connect all NICs of an instance, such as a restored copy
    Connect(InstanceArgs),
    /// Replace an instance with a fresh one of the same name and addresses; the old one can be restored
    ///
    /// The instance gets a new ID. It keeps its IP address, its port forwards, also those on an ingress
    /// gateway, its replication and its backups. It also keeps the MAC address of its LAN interface, so that
    /// your router still recognizes it. The host needs room for both the old data and the new disks.
    Reinstall {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        confirmation: ConfirmArgs,
        #[command(flatten)]
        limit: TimeoutArgs,
    },
    /// Delete instances; `recycle-bin restore` brings them back within seven days
    ///
    /// Asks for confirmation only with --all.
    Delete {
        #[command(flatten)]
        instances: InstanceSelection,
        #[command(flatten)]
        confirmation: ConfirmArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Save a stopped instance or a snapshot as files for another hypervisor
    ///
    /// Prints the paths of the files, and notes what the format does not carry. The files contain the guest's
    /// secrets.
    #[command(after_long_help = include_str!("topics/instance_export.txt"))]
    Export(InstanceExportArgs),
}

/// Options of `instance list`.
#[derive(Debug, Args)]
pub struct InstanceListArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Only instances with this text in their name, note, description or tags
    #[arg(value_name = "TEXT")]
    pub search: Option<String>,

    #[command(flatten)]
    pub filter: InstanceFilter,

    /// List the instances of every host of the pool
    #[arg(long, short = 'A', conflicts_with = "on")]
    pub all_hosts: bool,

    /// Print JSON (the items of `GET /v1/instances`, with `machine` and `machine_name`)
    #[arg(long)]
    pub json: bool,
}

/// Names one instance.
#[derive(Debug, Args)]
pub struct InstanceArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance name or ID
    #[arg(value_name = "INSTANCE")]
    pub name: String,
}

/// Names one or more instances.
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
    pub instances: InstanceSelection,

    /// Power the instances off without a shutdown; unsaved data is lost
    #[arg(long)]
    pub force: bool,

    #[command(flatten)]
    pub limit: TimeoutArgs,
}

/// Values of `instance wait --until`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum AwaitedState {
    /// The guest has booted
    Ready,
    /// The guest is powered on
    Running,
    /// The guest is powered off
    Stopped,
}

/// Options of `instance console`.
#[derive(Debug, Args)]
pub struct InstanceConsoleArgs {
    #[command(flatten)]
    pub instance: InstanceArgs,

    /// Key that leaves the console, as ^ and a character
    #[arg(long, value_name = "KEY", default_value = "^]")]
    pub escape: EscapeKey,
}

/// A control character, written in caret notation: `^]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EscapeKey(pub u8);

impl FromStr for EscapeKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_uppercase().as_bytes() {
            [b'^', key @ b'@'..=b'_'] => Ok(Self(key - b'@')),
            _ => Err("expected ^ and a letter or one of @[\\]^_, such as ^]"),
        }
    }
}

impl fmt::Display for EscapeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ctrl-{}", char::from(self.0 | b'@'))
    }
}

/// Options of `instance ssh`.
#[derive(Debug, Args)]
pub struct InstanceSshArgs {
    #[command(flatten)]
    pub instance: InstanceArgs,

    /// User to log in as [default: the instance's cloud-init user]
    #[arg(long, short = 'l', value_name = "NAME")]
    pub user: Option<String>,

    /// Option for `ssh`, such as StrictHostKeyChecking=accept-new; repeat for more
    #[arg(long = "option", short = 'o', value_name = "OPTION")]
    pub options: Vec<String>,

    /// Command to run instead of a shell
    #[arg(value_name = "COMMAND", last = true)]
    pub command: Vec<String>,
}

/// Options of `instance scp`.
#[derive(Debug, Args)]
pub struct InstanceScpArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Copy directories with their contents
    #[arg(long, short = 'r')]
    pub recursive: bool,

    /// Option for `ssh`, such as StrictHostKeyChecking=accept-new; repeat for more
    #[arg(long = "option", short = 'o', value_name = "OPTION")]
    pub options: Vec<String>,

    /// Local path, or [USER@]INSTANCE:PATH; the user defaults to the instance's cloud-init user
    #[arg(value_name = "SOURCE", required = true)]
    pub sources: Vec<OsString>,

    /// Local path, or [USER@]INSTANCE:PATH; an empty PATH is the user's home directory
    #[arg(value_name = "DESTINATION")]
    pub destination: OsString,
}

/// Options of `instance migrate`.
#[derive(Debug, Args)]
pub struct InstanceMigrateArgs {
    #[command(flatten)]
    pub instance: InstanceArgs,

    /// Destination host
    #[arg(long, value_name = "HOST")]
    pub to: String,

    /// Storage for the disks on that host; `default` is its local disk [default: the host's choice]
    #[arg(long, value_name = "NAME")]
    pub storage: Option<String>,

    #[command(flatten)]
    pub disk_storages: super::DiskStorageArgs,

    /// Let a guest that cannot migrate while it runs shut down, and boot on the destination
    #[arg(long)]
    pub allow_restart: bool,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Options of `instance clone`.
#[derive(Debug, Args)]
pub struct InstanceCloneArgs {
    #[command(flatten)]
    pub instance: InstanceArgs,

    /// Name of the clone
    #[arg(value_name = "NEW_NAME")]
    pub new_name: String,

    /// Snapshot to clone, by name or ID [default: the current contents of the disks]
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,

    /// Start the clone, which then does on the network whatever the original would
    #[arg(long)]
    pub start: bool,

    /// Create the clone without starting it, which is the default
    #[arg(long, conflicts_with = "start")]
    pub stopped: bool,

    #[command(flatten)]
    pub limit: TimeoutArgs,

    #[command(flatten)]
    pub output: JsonArgs,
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

    /// Instance names: 1 to 63 lowercase letters, digits and hyphens
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,

    /// Create up to 100 instances, named NAME-1 to NAME-N
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    pub count: Option<u32>,

    /// Image on the host or in the catalogue, such as debian-13, or a container image, such as nginx:1.27
    #[arg(long, value_name = "NAME", required_unless_present = "template")]
    pub image: Option<String>,

    /// Template file exported from the console; the other options override its settings
    #[arg(long, value_name = "FILE", conflicts_with_all = ["image", "windows"])]
    pub template: Option<PathBuf>,

    /// Number of virtual CPUs [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub vcpus: Option<u32>,

    /// Memory size, such as 512MiB or 4GiB [default: recommended for the image]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub memory: Option<Mib>,

    /// Disk size, or 0 for no disk; repeat for more disks [default: recommended for the image]
    #[arg(long = "disk", value_name = "SIZE", value_parser = parse_size)]
    pub disks: Vec<Mib>,

    /// Storage for the disks; `default` is the local disk [default: the host's choice]
    #[arg(long, value_name = "NAME")]
    pub storage: Option<String>,

    #[command(flatten)]
    pub disk_storages: super::DiskStorageArgs,

    /// Forward a port from the host's 127.0.0.1: GUEST, or HOST:GUEST to choose the host port; add /udp for UDP
    #[arg(long = "port", value_name = "PORT")]
    pub ports: Vec<PortForwardArg>,

    #[command(flatten)]
    pub access: PortAccessArgs,

    #[command(flatten)]
    pub lan: super::LanArgs,

    /// Group to join; instances in the same group can reach each other
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,

    /// User who owns the instance; puts it in their group
    #[arg(long, value_name = "USER", conflicts_with = "group")]
    pub owner: Option<String>,

    /// Tag to filter by; repeat for more
    #[arg(long = "tag", value_name = "TAG", value_delimiter = ',')]
    pub tags: Vec<String>,

    /// Hypervisor to run the instance on
    #[arg(long, value_enum, default_value_t = HypervisorArg::Auto)]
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

    /// Let the planner choose the host, with this policy
    #[arg(long, value_enum, value_name = "POLICY", conflicts_with = "on")]
    pub place: Option<PolicyChoice>,

    /// Never share a host with another instance of the group
    #[arg(long, requires_all = ["group", "place"], conflicts_with = "on")]
    pub anti_affinity: bool,

    #[command(flatten)]
    pub windows: WindowsArgs,

    #[command(flatten)]
    pub limit: TimeoutArgs,

    #[command(flatten)]
    pub output: JsonArgs,

    #[command(flatten)]
    pub container: Box<super::ContainerArgs>,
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

    /// Language of the installation image, which it must match [default: en-US]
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

/// A port forward in the `[HOST:]GUEST[/PROTOCOL]` syntax of container tools: `80`, `8080:80` or `53/udp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortForwardArg {
    pub guest: u16,
    /// `None` lets the host pick a free port.
    pub host: Option<u16>,
    pub is_udp: bool,
}

impl PortForwardArg {
    /// Returns the spec's forwards of this argument's protocol.
    pub fn forwards_in(self, spec: &mut InstanceSpec) -> &mut Vec<PortForwardSpec> {
        if self.is_udp {
            spec.udp_ports.get_or_insert_default()
        } else {
            &mut spec.ports
        }
    }

    /// Converts the argument to its API type.
    pub fn to_spec(self, access: PortAccessArgs) -> PortForwardSpec {
        PortForwardSpec {
            guest: self.guest,
            host: self.host,
            open: access.open || access.public,
            public: access.public,
        }
    }
}

/// Who can reach forwarded ports besides the host itself.
#[derive(Debug, Clone, Copy, Args)]
pub struct PortAccessArgs {
    /// Admit clients on the LAN, at the host's addresses and the pool's virtual IP
    #[arg(long, requires = "ports")]
    pub open: bool,

    /// Admit clients on the Internet too
    #[arg(long, requires = "ports")]
    pub public: bool,
}

impl FromStr for PortForwardArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let port = |text: &str| match text.parse() {
            Ok(0) | Err(_) => {
                Err("expected GUEST or HOST:GUEST, with ports from 1 to 65535, and optionally /udp")
            }
            Ok(port) => Ok(port),
        };
        let (text, is_udp) = match text.strip_suffix("/udp") {
            Some(ports) => (ports, true),
            None => (text.strip_suffix("/tcp").unwrap_or(text), false),
        };
        let (guest, host) = match text.split_once(':') {
            Some((host, guest)) => (guest, Some(port(host)?)),
            None => (text, None),
        };
        Ok(Self {
            guest: port(guest)?,
            host,
            is_udp,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_guest_port_with_optional_host_port() {
        let parse = |text: &str| text.parse::<PortForwardArg>();
        let port = |guest, host, is_udp| Ok(PortForwardArg { guest, host, is_udp });
        assert_eq!(parse("80"), port(80, None, false));
        assert_eq!(parse("8080:80/tcp"), port(80, Some(8080), false));
        assert_eq!(parse("5353:53/udp"), port(53, Some(5353), true));
        for text in [
            "", "0", "80:", "80:0", "x", "80:81:82", "65536", "/udp", "80/sctp",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn escape_key_is_a_control_character_in_caret_notation() {
        assert_eq!("^]".parse(), Ok(EscapeKey(0x1d)));
        assert_eq!("^a".parse::<EscapeKey>().unwrap().to_string(), "Ctrl-A");
        for text in ["", "^", "a", "^1", "^ab", "^é"] {
            assert!(text.parse::<EscapeKey>().is_err(), "{text:?}");
        }
    }
}
