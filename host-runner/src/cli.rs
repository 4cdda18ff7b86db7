//! The command line.

mod instance;
mod plan;
mod pool;
mod service;
mod simulate;
mod size;
mod stack;
mod token;

use std::path::PathBuf;
use std::time::Duration;

use api::Mib;
use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::leases::guard::Guard;
use crate::leases::watchdog::{Choice, Watchdog};
use crate::paths::{PathError, Places, Surroundings};

pub use instance::{
    Asked, CreateInstance, InstanceCommand, ListInstances, NamedInstances, PublishedPort, StopInstances,
};
pub use plan::{
    Asking, BalancePlan, ConsolidatePlan, DrainPlan, PlacePlan, PlanCommand, PolicyChoice, RecoverPlan,
    RecoveryChoice, SolverChoice, WhatIfPlan,
};
pub use pool::{MachineAddress, PoolCommand, PoolDump};
pub use service::{ApplyService, EndService, ListServices, ServiceCommand};
pub use simulate::{
    MemoryBinds, Simulate, SimulateCommand, SimulatePlanetlab, SimulateScenario, SimulateTune,
    SimulatedPolicy,
};
pub use stack::{ApplyStack, NamedStack, PrintTemplate, StackCommand};
pub use token::{CreateToken, ListTokens, RevokeToken, Right, TokenCommand};

/// The agent of a Millpond machine: admits, runs and reports guests.
///
/// It listens on a Unix socket: root and the group millpond may manage the machine. On the network it answers linked machines alone.
#[derive(Debug, Parser)]
#[command(name = "host-runner", version, max_term_width = 100)]
pub struct Cli {
    /// What applies to all commands.
    #[command(flatten)]
    pub common: Common,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What stands above the options of all commands in a help text.
const EVERYWHERE: &str = "Options of all commands";

/// Options of all commands.
#[derive(Debug, Clone, Args)]
pub struct Common {
    /// Where the ledger, images and disks are kept
    ///
    /// Default: `/var/lib/millpond` as root, else `$XDG_STATE_HOME/millpond` or `~/.local/state/millpond`.
    #[arg(
        long,
        global = true,
        env = "HOST_RUNNER_STATE_DIR",
        value_name = "DIR",
        help_heading = EVERYWHERE
    )]
    pub state_dir: Option<PathBuf>,

    /// Where the sockets of the agent and of running guests are
    ///
    /// Default: `/run/host-runner` as root, else `$XDG_RUNTIME_DIR/host-runner` or `/tmp/host-runner-UID`. `connect` looks at
    /// all of these and at `/run/user/UID/host-runner`.
    #[arg(
        long,
        global = true,
        env = "HOST_RUNNER_RUNTIME_DIR",
        value_name = "DIR",
        help_heading = EVERYWHERE
    )]
    pub runtime_dir: Option<PathBuf>,

    /// The agent's socket
    ///
    /// Default: api.sock in the runtime directory. As root it belongs to the group `millpond`, where there is one.
    #[arg(
        long,
        global = true,
        env = "HOST_RUNNER_SOCKET",
        value_name = "PATH",
        help_heading = EVERYWHERE
    )]
    pub socket: Option<PathBuf>,

    /// How log lines are written (to stderr); `RUST_LOG` sets how many
    #[arg(
        long,
        global = true,
        env = "HOST_RUNNER_LOG_FORMAT",
        value_enum,
        default_value_t = LogFormat::Human,
        help_heading = EVERYWHERE
    )]
    pub log_format: LogFormat,
}

impl Common {
    /// The directories and the socket.
    pub fn places(&self) -> Result<Places, PathError> {
        Places::resolve(
            self.state_dir.clone(),
            self.runtime_dir.clone(),
            self.socket.clone(),
            &Surroundings::of_process(),
        )
    }
}

/// How log lines are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// For people.
    Human,
    /// One JSON object a line.
    Json,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the agent until SIGTERM; guests keep running after it, unless the machine shuts down
    Serve(Serve),
    /// Join stdin and stdout to the agent's socket
    ///
    /// What a desktop uses over SSH where the server forbids socket forwarding.
    Connect,
    /// End a guest once it may run elsewhere; the agent has one beside each such guest
    #[command(hide = true)]
    Guard(Guard),
    /// Tell the machine's watchdog that all is in order; the agent has one where such guests run
    #[command(hide = true)]
    Watchdog(Watchdog),
    /// Say what this machine can do and what it lacks, each with the remedy
    Doctor(Doctor),
    /// List, make, start, stop and delete instances
    Instance {
        /// What.
        #[command(subcommand)]
        command: InstanceCommand,
    },
    /// List, make, change and end services: several instances behind one port
    Service {
        /// What.
        #[command(subcommand)]
        command: ServiceCommand,
    },
    /// Make, change and end stacks: services that belong together, such as a database with a replica that takes over
    Stack {
        /// What.
        #[command(subcommand)]
        command: StackCommand,
    },
    /// List, make and revoke tokens: keys to the pool's interface for programs
    Token {
        /// What.
        #[command(subcommand)]
        command: TokenCommand,
    },
    /// Look after guests where no agent does
    Guests {
        /// How.
        #[command(subcommand)]
        command: GuestsCommand,
    },
    /// Make and list images
    Image {
        /// Which.
        #[command(subcommand)]
        command: ImageCommand,
    },
    /// Print the REST interface as an OpenAPI document
    Openapi,
    /// Write the pool down as one JSON file, for `plan` and for your own programs
    Pool {
        /// What.
        #[command(subcommand)]
        command: PoolCommand,
    },
    /// Answer what-if questions about a pool from its file; with --apply its machines carry the plan out
    ///
    /// Exit code: 0 where there is a plan, 1 for an error, 2 for a mistake on the command line, 3 where something would find no place.
    Plan {
        /// Which.
        #[command(subcommand)]
        command: PlanCommand,
    },
    /// Run a pool over virtual time, by a scenario file or by recorded traces, and report what it costs
    Simulate(Simulate),
}

/// Options of `serve`.
#[derive(Debug, Args)]
pub struct Serve {
    /// Offer at most this much memory to instances, in MiB
    ///
    /// Default: all but what the machine keeps for itself, a tenth and at least 512 MiB.
    #[arg(long, env = "HOST_RUNNER_OFFER_MEMORY_MIB", value_name = "MIB", value_parser = mib)]
    pub offer_memory_mib: Option<Mib>,

    /// Offer at most this much disk to instances, in MiB
    ///
    /// Default: what is free on the state directory's file system.
    #[arg(long, env = "HOST_RUNNER_OFFER_DISK_MIB", value_name = "MIB", value_parser = mib)]
    pub offer_disk_mib: Option<Mib>,

    /// How instances reach the network
    #[arg(long, env = "HOST_RUNNER_NETWORK", value_enum, default_value_t = NetworkChoice::Auto)]
    pub network: NetworkChoice,

    /// Let instances reach what is behind this container bridge or VPN interface
    ///
    /// The firewall also leaves traffic alone that the host routes between this interface and others. Repeat the option, or separate names with commas.
    #[arg(
        long = "allow-interface",
        env = "HOST_RUNNER_ALLOW_INTERFACES",
        value_name = "NAME",
        value_delimiter = ','
    )]
    pub allowed_interfaces: Vec<String>,

    /// Restart the machine where it stands still, and could not end in time what another one starts in its place
    ///
    /// `softdog`, the kernel's own watchdog, a device such as /dev/watchdog0, or `none`. It counts only while instances run here that start elsewhere by
    /// themselves.
    #[arg(long, env = "HOST_RUNNER_WATCHDOG", value_name = "WATCHDOG", value_parser = Choice::parse, default_value = "none")]
    pub watchdog: Choice,

    /// When the machine shuts down.
    #[command(flatten)]
    pub shutdown: Shutdown,
}

/// How instances reach the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum NetworkChoice {
    /// `pool` for the machine's own agent, which is root's and keeps its files in the usual places; else `user`.
    Auto,
    /// Each instance has an address of its own.
    Pool,
    /// Instances share the machine's address, and are reached through published ports.
    User,
}

impl NetworkChoice {
    /// Whether an agent with these directories is to give instances addresses.
    pub fn gives_addresses(self, places: &Places) -> bool {
        match self {
            Self::Auto => places.are_the_machines_own(),
            Self::Pool => true,
            Self::User => false,
        }
    }
}

/// What to do with guests.
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum GuestsCommand {
    /// Shut all guests down, all at once, before the machine goes down; the next agent starts them again
    ///
    /// The agent must have ended. Exit code: 1 where a guest did not shut down by itself.
    Stop(Shutdown),
}

/// How guests are shut down with the machine.
#[derive(Debug, Clone, Copy, Args)]
pub struct Shutdown {
    /// How long guests may take to shut down with the machine before their power is cut, in seconds
    ///
    /// systemd has to wait for longer than that: half a minute more for `TimeoutStopSec=` of the unit.
    #[arg(
        long = "shutdown-deadline-s",
        env = "HOST_RUNNER_SHUTDOWN_DEADLINE_S",
        value_name = "S",
        default_value_t = 60,
        value_parser = clap::value_parser!(u16).range(1..)
    )]
    pub deadline_s: u16,
}

impl Shutdown {
    /// How long guests may take.
    pub fn deadline(self) -> Duration {
        Duration::from_secs(self.deadline_s.into())
    }
}

/// Options of `doctor`.
#[derive(Debug, Args)]
pub struct Doctor {
    /// For programs
    #[arg(long)]
    pub json: bool,
}

/// What to do with images.
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Make the image tiny-linux from Debian packages
    BuildTiny,
    /// Import an image of your own: a disk that boots by itself, or a kernel and what it needs
    ///
    /// The files are copied; an image of the same name is replaced. Instances that exist keep their disks. A disk may be packed (gzip, xz, zstd,
    /// bzip2), in an archive (OVA, tar, ZIP), and of any format that QEMU reads (qcow2, VMDK, VDI, VHD, VHDX and others).
    Import(ImportImage),
    /// List the images of this machine
    List,
}

/// Options of `image import`.
#[derive(Debug, Args)]
pub struct ImportImage {
    /// What the image is called: 1 to 63 of a-z, 0-9 and -
    #[arg(long, value_name = "NAME")]
    pub name: String,

    /// What people read in its place [default: the name]
    #[arg(long, value_name = "TEXT")]
    pub title: Option<String>,

    /// The kernel: a bzImage such as /boot/vmlinuz-…, or an ELF vmlinux. Without one the disk boots by itself, on QEMU alone
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "disk",
        allow_hyphen_values = true
    )]
    pub kernel: Option<PathBuf>,

    /// The initial RAM file system
    #[arg(long, value_name = "FILE", requires = "kernel", allow_hyphen_values = true)]
    pub initrd: Option<PathBuf>,

    /// The disk that each instance's own one begins with, or the CD that a system is installed from; `-` reads it from the standard input
    #[arg(long, value_name = "FILE", allow_hyphen_values = true)]
    pub disk: Option<PathBuf>,

    /// The files that the disk names: what it rests on, or the pieces that it is in
    #[arg(long, value_name = "FILE", requires = "disk", num_args = 1..)]
    pub with: Vec<PathBuf>,

    /// The format of the disk, where its content is not to decide
    #[arg(long, value_enum, default_value_t = DiskFormat::Auto, requires = "disk")]
    pub format: DiskFormat,

    /// The kernel's command line, such as `console=ttyS0 root=/dev/vda1`
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "console=ttyS0",
        requires = "kernel"
    )]
    pub command_line: String,

    /// The least memory that a guest of it boots with, in MiB
    #[arg(long, value_name = "N", default_value = "256", value_parser = mib)]
    pub memory_min_mib: Mib,
}

/// The format of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DiskFormat {
    /// What the file is, by its content.
    Auto,
    /// The bytes themselves: nothing is unpacked or converted.
    Raw,
    /// QEMU's copy-on-write format.
    Qcow2,
}

fn mib(text: &str) -> Result<Mib, String> {
    text.parse()
        .map(Mib)
        .map_err(|_| "a whole number of MiB is expected".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
