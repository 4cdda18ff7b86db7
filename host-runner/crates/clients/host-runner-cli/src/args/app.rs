//! Arguments of `millpondctl app`.

use std::path::PathBuf;

use api::{DeviceBus, DeviceRequest, Mib, PathLocation};
use clap::{Args, Subcommand};

use super::guest_session::parse_variable;
use super::size::parse_size;
use super::{ConfirmArgs, InstanceArgs, JsonArgs, PoolQueryArgs, TargetArgs, TerminalArgs, TimeoutArgs};
use crate::schedule::ScheduleArgs;

/// Subcommands of `app`.
#[derive(Debug, Subcommand)]
pub enum AppCommand {
    /// List the pool's apps
    List(PoolQueryArgs),
    /// Show an app's containers and addresses, and its last deployment
    ///
    /// Like `app logs` and `app exec`, this goes through the guest agent, and needs neither SSH nor an open
    /// Docker socket.
    ///
    /// For the check that marks an app as degraded, containers get up to ten minutes to start after a boot,
    /// and one that has exited with status 0 counts as finished.
    Show {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Show what a Compose project would start, and what works differently in an app; needs no pool
    #[command(after_long_help = include_str!("topics/app_check.txt"))]
    Check {
        #[command(flatten)]
        project: ProjectArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Create an app from a Compose project, or change an app, and wait until it is healthy
    ///
    /// If a changed app does not become healthy, it is rolled back together with its data. Asks before it replaces
    /// an app with a project that has another name, or none of its services. On a terminal, also asks where each new
    /// path outside the project lives; --yes keeps them on the data disk.
    #[command(after_long_help = include_str!("topics/app_apply.txt"))]
    Apply(Box<AppApplyArgs>),
    /// Deploy an app's newest images, and roll back images and data if it does not become healthy
    #[command(after_long_help = include_str!("topics/app_update.txt"))]
    Update {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        limit: TimeoutArgs,
    },
    /// Update an app automatically; options that you omit keep their values
    Schedule {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        schedule: ScheduleArgs,
        /// Remove the schedule
        #[arg(long, conflicts_with_all = ["at", "time_zone", "days", "every_hours"])]
        never: bool,
    },
    /// Print the logs of an app's containers
    Logs {
        #[command(flatten)]
        instance: InstanceArgs,
        /// Service in the Compose file [default: all]
        #[arg(value_name = "SERVICE")]
        service: Option<String>,
        /// Keep printing new lines
        #[arg(long, short)]
        follow: bool,
        /// Number of earlier lines per container
        #[arg(long, value_name = "N", default_value_t = 200)]
        tail: u32,
    },
    /// Run a command in one of an app's containers
    Exec {
        #[command(flatten)]
        instance: InstanceArgs,
        /// Service in the Compose file
        #[arg(value_name = "SERVICE")]
        service: String,
        #[command(flatten)]
        terminal: TerminalArgs,
        /// Program and arguments [default: a shell]
        #[arg(value_name = "COMMAND", trailing_var_arg = true)]
        command: Vec<String>,
    },
    /// Print the variables that were set or generated for an app
    ///
    /// They are stored unencrypted with the project, in the instance's record, which only the agent can read,
    /// and on its data disk. Reading them takes the admin role or a token with write access, and is audited.
    /// Viewers and operators do not get the log of a failed deployment.
    Secrets {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Show where an app's mounted directories are, and which devices it has
    Resources {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Print the Compose file of a built-in app, or list these apps
    ///
    /// Home Assistant and Jellyfin have a container `setup`, which enters the hosts as trusted proxies unless
    /// you have chosen your own.
    Template {
        /// Name of the built-in app
        #[arg(value_name = "NAME")]
        name: Option<String>,
    },
}

/// Names a Compose project and the values of its variables.
#[derive(Debug, Args)]
pub struct ProjectArgs {
    /// Folder with a compose.yaml, a Compose file, or the name of a built-in app
    #[arg(value_name = "PROJECT")]
    pub source: PathBuf,

    /// Value of a variable, which later deployments keep; repeat for more
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    pub set: Vec<(String, String)>,

    /// Forget the value that was set for a variable; repeat for more
    #[arg(long, value_name = "NAME")]
    pub unset: Vec<String>,

    /// Give random values to the passwords that have none
    #[arg(long)]
    pub generate_passwords: bool,

    /// Where a mounted directory lives, which later deployments keep; repeat for more
    ///
    /// LOCATION is `disk` for the app's data disk, `nfs://SERVER/EXPORT`, `smb://USER@SERVER/SHARE`, or `folder://NAME` for
    /// a shared folder of the host. A directory can follow, and after a share also ?OPTIONS for mount. Only the data
    /// disk is backed up and rolled back.
    #[arg(long, value_name = "PATH=LOCATION", value_parser = parse_path)]
    pub path: Vec<(String, Option<PathLocation>)>,

    /// The host's device for a path in /dev, which later deployments keep; repeat for more
    ///
    /// DEVICE is `none`, or a bus with a model or an address from `millpondctl device list`, as in usb:1a86:55d4 or
    /// pci:0000:00:02.0. A running app restarts to get a new device.
    #[arg(long, value_name = "PATH=DEVICE", value_parser = parse_device)]
    pub device: Vec<(String, Option<DeviceRequest>)>,
}

/// Returns the path in the guest, and what follows the equals sign.
fn split_path(text: &str) -> Result<(String, &str), String> {
    let (path, value) = text
        .split_once('=')
        .ok_or("expected a path, an equals sign and a value")?;
    let path = compose::guest_path("", path).ok_or("expected a path as in the Compose file")?;
    Ok((path, value))
}

fn parse_path(text: &str) -> Result<(String, Option<PathLocation>), String> {
    match split_path(text)? {
        (path, "disk") => Ok((path, None)),
        (path, location) => Ok((path, Some(compose::parse_location(location)?))),
    }
}

fn parse_device(text: &str) -> Result<(String, Option<DeviceRequest>), String> {
    let (path, device) = split_path(text)?;
    let device = device.to_ascii_lowercase();
    let (bus, name) = match device.split_once(':') {
        None if device == "none" => return Ok((path, None)),
        Some(("usb", name)) => (DeviceBus::Usb, name),
        Some(("pci", name)) => (DeviceBus::Pci, name),
        _ => return Err("expected `none`, or a device such as usb:1a86:55d4 or pci:0000:00:02.0".to_owned()),
    };

    let is_model = name.len() == "1a86:55d4".len() && name.find(':') == Some(4);
    let request = DeviceRequest {
        bus,
        model: is_model.then(|| name.to_owned()),
        address: (!is_model).then(|| name.to_owned()),
    };
    Ok((path, Some(request)))
}

/// Options of `app apply`.
#[derive(Debug, Args)]
pub struct AppApplyArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub project: ProjectArgs,

    /// Name of the app's instance [default: the project's name, or else that of its folder]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// File with the password for the SMB shares of --path, or - for standard input [default: the stored one, or ask]
    #[arg(long, value_name = "FILE", requires = "path")]
    pub share_password_file: Option<PathBuf>,

    /// Also give the app an address of its own on the LAN, for DNS, DHCP or discovery; a running app restarts
    #[arg(long)]
    pub lan: bool,

    /// Publish the app's web port with HTTPS, under the app's name in the pool's domain
    #[arg(long)]
    pub publish: bool,

    /// Seconds for the containers to become healthy, also in later updates [default: 600]
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u32).range(30..=3_600))]
    pub health_timeout: Option<u32>,

    /// Number of virtual CPUs of a new app [default: 2, or what the project's CPU limits need]
    #[arg(long, value_name = "N")]
    pub vcpus: Option<u32>,

    /// Memory size of a new app [default: 2GiB, or what a built-in app needs]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub memory: Option<Mib>,

    /// Size of a new app's disk for images, volumes and bind mounts [default: 20GiB, or what a built-in app needs]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub data_disk: Option<Mib>,

    /// Storage for a new app's disks; `default` is the local disk [default: the host's choice]
    #[arg(long, value_name = "NAME")]
    pub storage: Option<String>,

    /// Image of a new app: Debian 13 with cloud-init and qemu-guest-agent
    #[arg(long, value_name = "NAME", default_value = compose::DEFAULT_IMAGE)]
    pub image: String,

    /// File with cloud-init user-data for a new app, such as a registry's certificate
    #[arg(long, value_name = "FILE")]
    pub user_data: Option<PathBuf>,

    #[command(flatten)]
    pub confirm: ConfirmArgs,

    #[command(flatten)]
    pub limit: TimeoutArgs,
}
