//! Command-line arguments of `millpondctl` and `host-runner`. Doc comments on the clap items are the `--help` text
//! and the source of `docs/cli.md`. Longer texts, such as file formats, are in `topics/`, with one line per paragraph
//! or list item, which clap wraps to the terminal.

mod app;
mod backup;
mod backup_job;
mod backup_target;
mod capacity;
mod class;
mod clearable;
mod container;
#[cfg(test)]
mod coverage;
mod device;
mod disk;
mod domain;
mod firewall;
mod guest_session;
mod ha;
mod hardware;
mod help_topics;
mod host;
mod image;
mod import;
mod incident;
mod instance;
mod instance_settings;
mod lab;
mod lesson;
mod lost_instance;
mod metrics;
mod network;
mod notifications;
mod plan;
mod pool;
mod pool_move;
mod pool_power;
mod pool_settings;
mod precedence;
mod program;
mod prometheus;
mod proxy;
mod public;
mod recycle_bin;
#[cfg(test)]
mod reference;
mod rehearsal;
mod remote;
mod replication;
mod restore_test;
mod selection;
mod service;
mod shared;
mod simulate;
mod size;
mod snapshot;
mod snapshot_schedule;
mod stack;
mod storage;
mod task;
#[cfg(test)]
mod tests;
mod token;
mod update;
mod ups;
mod user;
mod waiting_host;
mod web_console;

use std::path::PathBuf;
use std::time::Duration;

use api::Mib;
use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::compute::fencing::guard::GuardArgs;
use crate::compute::fencing::watchdog::{WatchdogArgs, WatchdogKind};
use crate::hypervisor::loopback_filter::LoopbackFilterArgs;
use crate::sys::paths::{AgentPaths, PathError, UserEnvironment};

pub use app::{AppApplyArgs, AppCommand, ProjectArgs};
pub use backup::{
    BackupChoiceArgs, BackupCommand, BackupExpiryArgs, BackupFetchArgs, BackupFilesArgs, BackupListArgs,
    BackupRestoreArgs, BackupSourceArgs, FileRestoreArgs, PoolRestoreArgs, RestoreScopeArg,
};
pub use backup_job::{
    BackupJobArgs, BackupJobCommand, BackupJobSetArgs, BackupSettingsArgs, BackupTargetArg,
};
pub use backup_target::{
    BackupTargetCommand, LockPointsArgs, LockTargetArgs, OffsiteCommand, SetOffsiteArgs, SetS3TargetArgs,
    SetSftpTargetArgs, UnlockTargetArgs,
};
pub use capacity::CapacityCommand;
pub use class::{ClassAddArgs, ClassCommand};
pub use clearable::{Clearable, NONE};
pub use container::{ContainerArgs, ContainerCommand, ContainerSetArgs, RegistryCommand, RegistrySetArgs};
pub use device::{DeviceCommand, FolderCommand};
pub use disk::{DiskCommand, EraseArgs};
pub use domain::{DnsProviderChoice, DomainCommand, DomainSetArgs, NameArgs, NameCommand, NamePublishArgs};
pub use firewall::{FirewallCommand, FirewallEdit, FirewallSubjectArgs};
pub use guest_session::{FileCommand, GuestPath, InstanceExecArgs, TerminalArgs};
pub use ha::{HaCommand, WitnessArgs, WitnessCommand};
pub use hardware::{HardwareCommand, HardwareInstanceArgs, HardwareSetting};
pub use host::{
    HostAddArgs, HostCommand, HostDrainArgs, HostInstallArgs, HostNameArgs, HostPowerArgs, HostReplaceArgs,
    OptionalHostArgs,
};
pub use image::{
    DiskFormat, ImageCommand, ImageImportArgs, ImageListArgs, ImageNameArgs, ImageSaveArgs, NewImageArgs,
};
pub use import::{
    ImportCommand, ImportListArgs, ImportNetwork, ImportSourceArgs, ImportStartArgs, SourceAddress,
};
pub use incident::IncidentCommand;
pub use instance::{
    AwaitedState, EscapeKey, InstanceArgs, InstanceCloneArgs, InstanceCommand, InstanceConsoleArgs,
    InstanceCreateArgs, InstanceExportArgs, InstanceListArgs, InstanceMigrateArgs, InstanceNamesArgs,
    InstanceScpArgs, InstanceSshArgs, InstanceStopArgs, PortAccessArgs, PortForwardArg,
};
pub use instance_settings::{
    InstanceEditArgs, InstanceRenameArgs, InstanceSettings, PortCommand, RestartArgs,
};
pub use lab::{LabAssignArgs, LabCommand, LabNameArgs};
pub use lesson::{LessonCheckArgs, LessonCommand};
pub use lost_instance::LostInstanceCommand;
pub use metrics::MetricsArgs;
pub use network::{InterfaceChangeArgs, InterfaceCommand, LanArgs, LanNetworkCommand, NetworkSetArgs};
pub use notifications::{HeartbeatArgs, MailServerArgs, NotificationAddressArgs, NotificationsCommand};
pub use plan::{
    BalanceArgs, CommonPlanArgs, ConsolidateArgs, DrainArgs, PlaceArgs, PlanCommand, PolicyChoice,
    RecoverArgs, RecoveryChoice, SolverChoice, WhatIfArgs,
};
pub use pool::{PoolCommand, PoolDumpArgs, SelfTestArgs};
pub use pool_move::{PoolMoveAbandonArgs, PoolMoveCommand, PoolMoveStartArgs, ReceiveArgs};
pub use pool_power::{HostChoiceArgs, PowerCommand, PowerScheduleArgs};
pub use pool_settings::{
    GatewayArgs, GatewayCommand, NetworkCommand, PlanIdArgs, PlansCommand, PoolQueryArgs, PoolSetArgs,
};
pub use program::Program;
pub use prometheus::{PrometheusCommand, PrometheusEnableArgs, PrometheusStatusArgs};
pub use proxy::ProxyCommand;
pub use public::PublicArgs;
pub use recycle_bin::RecycleBinCommand;
pub use rehearsal::{RehearsalArgs, RehearsalCommand};
pub use remote::RemoteCommand;
pub use replication::{ReplicaCommand, ReplicaPromoteArgs, ReplicationCommand, ReplicationEnableArgs};
pub use restore_test::{RestoreTestCommand, RestoreTestJobArgs};
pub use selection::{InstanceFilter, InstanceSelection};
pub use service::{
    ScaleArgs, ServiceApplyArgs, ServiceCommand, ServiceCreateArgs, ServiceListArgs, ServiceNameArgs,
};
pub use shared::{ConfirmArgs, JsonArgs, TargetArgs, TimeoutArgs, WaitArgs};
pub use simulate::{
    MemoryModeChoice, PlanetlabArgs, PlanetlabTuneArgs, ScenarioArgs, SimulateArgs, SimulateCommand,
    SimulatedPolicy,
};
pub use snapshot::{SnapshotArgs, SnapshotCommand};
pub use snapshot_schedule::SnapshotScheduleCommand;
pub use ssh_client::SshAddress;
pub use stack::{StackApplyArgs, StackCommand, StackKubeconfigArgs, StackNameArgs, StackTemplateArgs};
pub use storage::{DiskStorageArgs, ShareArgs, StorageAddCommand, StorageCommand};
pub use task::{TaskCommand, TaskIdArgs, TaskListArgs, TaskShowArgs};
pub use token::{TokenCommand, TokenCreateArgs, TokenListArgs, TokenPermission, TokenRevokeArgs};
pub use update::{UpdateCommand, UpdateScopeArgs, UpdateStartArgs, UpdateStatusArgs, UpdateTrustArgs};
pub use ups::{UpsCommand, UpsSetArgs, UpsStatusArgs};
pub use user::{RoleChoice, UserCommand, UserListArgs, UserNameArgs, UserSettingsArgs};
pub use waiting_host::{HostCheckArgs, HostOnboardArgs, HostStickArgs, HostWaitingArgs, WaitingPc};
pub use web_console::{
    CertificateCommand, CertificateOwnerArgs, CertificateSetArgs, SetupArgs, WebConsoleCommand,
    WebConsoleEnableArgs, WebConsoleLdapArgs, WebConsoleProxyArgs,
};

/// Millpond host agent: runs and manages the instances (VMs) of a host.
///
/// The agent listens on a Unix socket, through which root and members of the millpond group can manage the
/// host. Over the network it accepts requests only from hosts on the cluster network.
#[derive(Debug, Parser)]
#[command(name = "host-runner", version, max_term_width = 100)]
pub struct Cli {
    #[command(flatten)]
    pub common: CommonArgs,
    #[command(subcommand)]
    pub command: Command,
}

const GLOBAL_HEADING: &str = "Global options";

/// Options shared by all commands.
#[derive(Debug, Clone, Args)]
pub struct CommonArgs {
    /// Directory for the instance database, images and disks
    ///
    /// Default: `/var/lib/millpond` for root, otherwise `$XDG_STATE_HOME/millpond` or
    /// `~/.local/state/millpond`.
    #[arg(
        long,
        global = true,
        env = "HOST_RUNNER_STATE_DIR",
        value_name = "DIR",
        help_heading = GLOBAL_HEADING
    )]
    pub state_dir: Option<PathBuf>,

    /// Directory for the sockets of the agent and of running guests
    ///
    /// Default: `/run/host-runner` for root, otherwise `$XDG_RUNTIME_DIR/host-runner` or
    /// `/tmp/host-runner-UID`. `connect` tries all of these and `/run/user/UID/host-runner`.
    #[arg(
        long,
        global = true,
        env = "HOST_RUNNER_RUNTIME_DIR",
        value_name = "DIR",
        help_heading = GLOBAL_HEADING
    )]
    pub runtime_dir: Option<PathBuf>,

    /// Path of the agent's API socket
    ///
    /// Default: api.sock in the runtime directory. If the agent runs as root and the `millpond` group exists,
    /// the socket belongs to that group.
    #[arg(
        long,
        global = true,
        env = "HOST_RUNNER_SOCKET",
        value_name = "PATH",
        help_heading = GLOBAL_HEADING
    )]
    pub socket: Option<PathBuf>,

    /// Format of the log on stderr; set the level with `RUST_LOG`
    #[arg(
        long,
        global = true,
        env = "HOST_RUNNER_LOG_FORMAT",
        value_enum,
        default_value_t = LogFormat::Human,
        help_heading = GLOBAL_HEADING
    )]
    pub log_format: LogFormat,

    /// On failure, exit with a status that names the class of the error instead of 1
    ///
    /// 2: invalid usage or value, 3: no capacity, 4: not found, 5: refused in the current state, 6: unreachable,
    /// 7: not permitted, 8: timed out.
    #[arg(
        long,
        global = true,
        env = "HOST_RUNNER_DETAILED_EXIT_STATUS",
        value_parser = clap::builder::FalseyValueParser::new(),
        help_heading = GLOBAL_HEADING
    )]
    pub detailed_exit_status: bool,

    /// Whether a command without a result of its own was given `--json`.
    #[arg(skip)]
    pub prints_outcome: bool,
}

impl CommonArgs {
    /// Resolves the state directory, runtime directory and socket path.
    pub fn paths(&self) -> Result<AgentPaths, PathError> {
        AgentPaths::resolve(
            self.state_dir.clone(),
            self.runtime_dir.clone(),
            self.socket.clone(),
            &UserEnvironment::current(),
        )
    }
}

/// Log output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Human,
    /// One JSON object per line.
    Json,
}

/// Top-level commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the agent until SIGTERM; guests outlive it unless the host shuts down
    #[command(after_long_help = concat!(
        include_str!("topics/host_network.txt"),
        "\n",
        include_str!("topics/agent_access.txt"),
        "\n",
        include_str!("topics/guest_isolation.txt")
    ))]
    Serve(ServeArgs),
    /// Proxy stdin and stdout to the agent's socket
    ///
    /// The desktop app uses this over SSH if the server does not allow socket forwarding.
    #[command(after_long_help = include_str!("topics/ansible.txt"))]
    Connect,
    /// Receive an instance from another pool (run over SSH by that pool's host)
    #[command(hide = true)]
    Receive(ReceiveArgs),
    /// Kill an HA-protected guest when its lease expires (started by the agent, one per guest)
    #[command(hide = true)]
    Guard(GuardArgs),
    /// Keep a guest in user-mode networking away from 127.0.0.1 (started by the agent, one per guest)
    #[command(hide = true)]
    LoopbackFilter(LoopbackFilterArgs),
    /// Apply a change of the host's interfaces, and undo it unless it is confirmed (started by the agent)
    #[command(hide = true)]
    InterfaceWorker {
        /// The agent's state directory
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Feed the host's watchdog (started by the agent while HA-protected guests run)
    #[command(hide = true)]
    Watchdog(WatchdogArgs),
    /// Vote in a pool's cluster store (the program of the witness container)
    #[command(hide = true)]
    Witness(WitnessArgs),
    /// Check this host's capabilities and show how to fix problems
    ///
    /// While the agent runs, members of the group `millpond` need no sudo for this.
    Doctor(DoctorArgs),
    /// Manage instances
    Instance {
        #[command(subcommand)]
        command: InstanceCommand,
    },
    /// Show and change an instance's virtual hardware
    Hardware {
        #[command(subcommand)]
        command: HardwareCommand,
    },
    /// Manage an instance's snapshots
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Replicate instances to other hosts, for failover
    Replication {
        #[command(subcommand)]
        command: ReplicationCommand,
    },
    /// Manage the replicas that hosts store, and fail over manually
    Replica {
        #[command(subcommand)]
        command: ReplicaCommand,
    },
    /// Try something on sealed copies of instances, and discard them
    Rehearsal {
        #[command(subcommand)]
        command: RehearsalCommand,
    },
    /// Restore or purge deleted instances
    RecycleBin {
        #[command(subcommand)]
        command: RecycleBinCommand,
    },
    /// List or give up the instances that were lost with a removed host
    LostInstance {
        #[command(subcommand)]
        command: LostInstanceCommand,
    },
    /// Manage backups, and restore instances or single files
    #[command(after_long_help = concat!(
        include_str!("topics/backups.txt"),
        "\n",
        include_str!("topics/backup_secrets.txt")
    ))]
    Backup {
        #[command(subcommand)]
        command: BackupCommand,
    },
    /// Update and reboot the hosts one at a time, while the instances keep running
    #[command(after_long_help = include_str!("topics/rolling_update.txt"))]
    Update {
        #[command(subcommand)]
        command: UpdateCommand,
    },
    /// Shut hosts down in order when their UPS runs low
    #[command(after_long_help = include_str!("topics/ups.txt"))]
    Ups {
        #[command(subcommand)]
        command: UpsCommand,
    },
    /// Import VMs from Proxmox VE, libvirt, ESXi or files
    #[command(after_long_help = include_str!("topics/import_console.txt"))]
    Import {
        #[command(subcommand)]
        command: ImportCommand,
    },
    /// Move instances to another pool
    #[command(after_long_help = include_str!("topics/pools.txt"))]
    PoolMove {
        #[command(subcommand)]
        command: PoolMoveCommand,
    },
    /// Show the recorded CPU, memory, disk and network usage of a host or an instance
    Metrics(MetricsArgs),
    /// Manage the firewall rules of instances and groups
    #[command(after_long_help = include_str!("topics/firewall.txt"))]
    Firewall {
        #[command(subcommand)]
        command: FirewallCommand,
    },
    /// Start the web console, and print a link that signs an administrator in
    ///
    /// Run it again if you are locked out: the new link replaces that administrator's passkeys, password and sessions.
    /// Everything else stays as it is.
    ///
    /// The user is created if necessary, and becomes an administrator without an end date. Use `sudo` unless
    /// the host's agent runs as your user.
    Setup(SetupArgs),
    /// Serve the console to browsers from the pool's hosts
    #[command(after_long_help = include_str!("topics/web_console.txt"))]
    WebConsole {
        #[command(subcommand)]
        command: WebConsoleCommand,
    },
    /// Manage the pool's domain, under which it publishes names with HTTPS
    Domain {
        #[command(subcommand)]
        command: DomainCommand,
    },
    /// Publish apps, instances, services and the web console under names with HTTPS
    #[command(after_long_help = include_str!("topics/names.txt"))]
    Name {
        #[command(subcommand)]
        command: NameCommand,
    },
    /// Manage the TLS certificates of the web console and of services
    Certificate {
        #[command(subcommand)]
        command: CertificateCommand,
    },
    /// Serve metrics to Prometheus
    Prometheus {
        #[command(subcommand)]
        command: PrometheusCommand,
    },
    /// Manage the scheduled snapshots of instances
    SnapshotSchedule {
        #[command(subcommand)]
        command: SnapshotScheduleCommand,
    },
    /// Manage services (load-balanced groups of instances)
    #[command(after_long_help = include_str!("topics/service.txt"))]
    Service {
        #[command(subcommand)]
        command: ServiceCommand,
    },
    /// Manage apps (Docker Compose projects, each in an instance of its own)
    #[command(after_long_help = include_str!("topics/apps.txt"))]
    App {
        #[command(subcommand)]
        command: AppCommand,
    },
    /// Manage instances that run a container image; `instance create --image nginx:1.27` creates one
    Container {
        #[command(subcommand)]
        command: ContainerCommand,
    },
    /// Manage the pool's LAN networks, such as an office LAN and a DMZ
    #[command(after_long_help = include_str!("topics/lan_networks.txt"))]
    Network {
        #[command(subcommand)]
        command: LanNetworkCommand,
    },
    /// Manage the proxy through which the pool downloads images
    Proxy {
        #[command(subcommand)]
        command: ProxyCommand,
    },
    /// Manage logins, CAs and mirrors for container registries
    Registry {
        #[command(subcommand)]
        command: RegistryCommand,
    },
    /// Fit more instances on the hosts: page sharing, thin provisioning and right-sizing
    Capacity {
        #[command(subcommand)]
        command: CapacityCommand,
    },
    /// Manage stacks (related services, such as a database with a standby)
    Stack {
        #[command(subcommand)]
        command: StackCommand,
    },
    /// List a host's physical disks with their health, and turn empty ones into storage
    Disk {
        #[command(subcommand)]
        command: DiskCommand,
    },
    /// Manage a host's storages for instance disks: folders, NFS and SMB shares, and Ceph pools
    Storage {
        #[command(subcommand)]
        command: StorageCommand,
    },
    /// Manage tokens for the pool API
    Token {
        #[command(subcommand)]
        command: TokenCommand,
    },
    /// Manage the pool's users, with their roles and quotas
    User {
        #[command(subcommand)]
        command: UserCommand,
    },
    /// Give each student on a roster a user and an instance
    Class {
        #[command(subcommand)]
        command: ClassCommand,
    },
    /// Give each student of a class a few instances and networks, and check their work
    #[command(after_long_help = include_str!("topics/labs.txt"))]
    Lab {
        #[command(subcommand)]
        command: LabCommand,
    },
    /// Save the addresses of pools, and choose the default one
    #[command(hide = true)]
    Remote {
        #[command(subcommand)]
        command: RemoteCommand,
    },
    /// List, cancel and retry downloads, migrations, backups and other long-running operations
    Task {
        #[command(subcommand)]
        command: TaskCommand,
    },
    /// List the USB and PCI devices that instances can use
    Device {
        #[command(subcommand)]
        command: DeviceCommand,
    },
    /// Manage the folders of this host that instances can mount (root only)
    Folder {
        #[command(subcommand)]
        command: FolderCommand,
    },
    /// Manage guests while the agent is not running
    #[command(after_long_help = include_str!("topics/guest_shutdown.txt"))]
    Guests {
        #[command(subcommand)]
        command: GuestsCommand,
    },
    /// Manage images
    #[command(after_long_help = include_str!("topics/image_checks.txt"))]
    Image {
        #[command(subcommand)]
        command: ImageCommand,
    },
    /// Print the OpenAPI document of the REST API
    ///
    /// Each operation has a unique `operationId`.
    ///
    /// The rule that an edit changes only what it names holds for an instance's spec, hardware, firewall, app and
    /// schedules, for services and users, and for the settings of hosts and of the pool. A request that starts an
    /// operation, such as a migration or applying a stack, is complete by itself.
    ///
    /// Responses have only the lists `disks` and `networks`, never their short forms.
    Openapi,
    /// Print the completion script for a shell
    ///
    /// For Bash, add `eval "$(millpondctl completions bash)"` to `~/.bashrc`.
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages to a directory
    ///
    /// Each command has a page, as in `man millpondctl-host-drain`.
    Man {
        /// The directory, such as ~/.local/share/man/man1
        dir: PathBuf,
    },
    /// List, add, remove, drain and reboot the hosts of the pool
    Host {
        #[command(subcommand)]
        command: HostCommand,
    },
    /// Manage high availability (HA)
    Ha {
        #[command(subcommand)]
        command: HaCommand,
    },
    /// Follow a host failure, and print the timelines of past ones
    Incident {
        #[command(subcommand)]
        command: IncidentCommand,
    },
    /// Manage the pool (cluster): its settings, network, gateways, notifications and running plans
    #[command(after_long_help = include_str!("topics/pool_deletions.txt"))]
    Pool {
        #[command(subcommand)]
        command: PoolCommand,
    },
    /// Plan placements and migrations from an inventory; --apply executes the plan
    ///
    /// Exit status: 0 if a plan was found, 1 on error, 2 on a usage error, 3 if an instance cannot be placed.
    #[command(after_long_help = include_str!("topics/planner.txt"))]
    Plan {
        #[command(subcommand)]
        command: PlanCommand,
    },
    /// Simulate a pool from a scenario file or recorded traces, and report the costs
    #[command(after_long_help = include_str!("topics/scenario.txt"))]
    Simulate(SimulateArgs),
    /// Work with lessons for the practice pool
    #[command(after_long_help = include_str!("topics/practice_pool.txt"))]
    Lesson {
        #[command(subcommand)]
        command: LessonCommand,
    },
}

/// Options of `serve`.
#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Maximum memory to allocate to instances, in MiB
    ///
    /// Default: all memory except the host's reserve of 10%, at least 512 MiB.
    #[arg(long, env = "HOST_RUNNER_OFFER_MEMORY_MIB", value_name = "MIB", value_parser = parse_mib)]
    pub offer_memory_mib: Option<Mib>,

    /// Maximum disk space to allocate to instances, in MiB
    ///
    /// Default: the free space on the state directory's file system.
    #[arg(long, env = "HOST_RUNNER_OFFER_DISK_MIB", value_name = "MIB", value_parser = parse_mib)]
    pub offer_disk_mib: Option<Mib>,

    /// Network mode for instances
    #[arg(long, env = "HOST_RUNNER_NETWORK", value_enum, default_value_t = NetworkChoice::Auto)]
    pub network: NetworkChoice,

    /// Allow instances to reach networks behind this container bridge or VPN interface
    ///
    /// The firewall also stops filtering traffic that the host routes between this interface and others.
    /// Repeat the option, or separate names with commas.
    #[arg(
        long = "allow-interface",
        env = "HOST_RUNNER_ALLOW_INTERFACES",
        value_name = "NAME",
        value_delimiter = ','
    )]
    pub allowed_interfaces: Vec<String>,

    /// Leave segmentation offload on for Intel e1000e interfaces
    ///
    /// Interfaces such as the I219 hang under load, so by default the agent installs `ethtool` and turns TSO and
    /// GSO off, whenever it starts or such an interface appears. Reboot after you set this. An interface that
    /// hangs regardless raises the problem `interface_hung`; use a PCIe or USB adapter then.
    #[arg(long, env = "HOST_RUNNER_KEEP_OFFLOADS", value_parser = clap::builder::BoolishValueParser::new())]
    pub keep_offloads: bool,

    /// Watchdog that reboots the host if it hangs and cannot fence its guests before failover
    ///
    /// One of `softdog` (the kernel's software watchdog), a device such as /dev/watchdog0, or `none`. The
    /// watchdog is armed only while HA-protected instances run on this host.
    #[arg(long, env = "HOST_RUNNER_WATCHDOG", value_name = "WATCHDOG", value_parser = WatchdogKind::parse, default_value = "none")]
    pub watchdog: WatchdogKind,

    #[command(flatten)]
    pub shutdown: ShutdownArgs,
}

/// Network mode for instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum NetworkChoice {
    /// `pool` for the system-wide agent (root, default directories), otherwise `user`.
    Auto,
    /// Each instance has its own IP address.
    Pool,
    /// Instances share the host's address and are reached through port forwards.
    User,
}

impl NetworkChoice {
    /// Returns whether an agent that uses these paths gives instances addresses on the pool network.
    pub fn wants_pool_network(self, paths: &AgentPaths) -> bool {
        match self {
            Self::Auto => paths.is_system_wide(),
            Self::Pool => true,
            Self::User => false,
        }
    }
}

/// Subcommands of `guests`.
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum GuestsCommand {
    /// Shut down all guests in parallel before a host shutdown; the agent restarts them when it next starts
    ///
    /// The agent must not be running. Exit status: 1 if a guest did not shut down gracefully.
    Stop(ShutdownArgs),
}

/// Options for shutting guests down with the host.
#[derive(Debug, Clone, Copy, Args)]
pub struct ShutdownArgs {
    /// Seconds to wait for guests at host shutdown before forcing them off
    ///
    /// Set the systemd unit's `TimeoutStopSec=` 30 seconds higher than this.
    #[arg(
        long = "shutdown-deadline-s",
        env = "HOST_RUNNER_SHUTDOWN_DEADLINE_S",
        value_name = "S",
        default_value_t = 60,
        value_parser = clap::value_parser!(u16).range(1..)
    )]
    pub deadline_s: u16,
}

impl ShutdownArgs {
    pub fn deadline(self) -> Duration {
        Duration::from_secs(self.deadline_s.into())
    }
}

/// Options of `doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

fn parse_mib(text: &str) -> Result<Mib, String> {
    text.parse()
        .map(Mib)
        .map_err(|_| "expected a whole number of MiB".to_owned())
}
