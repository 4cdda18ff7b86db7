//! Arguments of `millpondctl service`.

use std::path::PathBuf;

use api::Mib;
use clap::{ArgGroup, Args, Subcommand};

use super::size::parse_size;
use super::{JsonArgs, TargetArgs, TimeoutArgs, WaitArgs};

/// Subcommands of `service`.
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// List services and their healthy members
    List(ServiceListArgs),
    /// Show a service's members and its scaling limits
    Show {
        #[command(flatten)]
        service: ServiceNameArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Create a service whose members have the image and size of an instance
    Create(ServiceCreateArgs),
    /// Print a service's definition, to edit and `apply`
    ///
    /// It includes the scaling schedule, the budget, and the private key if the service uses TLS.
    Export(ServiceNameArgs),
    /// Change the number of members or the autoscaling targets
    ///
    /// Members that are still being deleted count against the maximum. An autoscaling service also runs as
    /// many members as were needed at the same time on the previous two days or, with two weeks of history,
    /// on the same weekday in the previous two weeks. The Events tab of the console's Tasks page gives the
    /// reason for each change.
    ///
    /// A request to a service that is scaled to zero waits for a member for just under 5 minutes at most; a
    /// small image starts fastest. On a host other than the cluster leader, it waits up to 4 seconds longer.
    /// Such a service needs a port, and can have neither `check_port` nor `primary_path`.
    ///
    /// In the console, "Scaling mode" selects the target, beside "Minimum members" and "Maximum members". A
    /// schedule has "From", "Until" and "Minimum members in this period".
    Scale {
        #[command(flatten)]
        service: ServiceNameArgs,
        #[command(flatten)]
        scale: ScaleArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Replace the members one at a time with ones of another image or size
    ///
    /// Each is replaced after the previous new member is healthy. Meanwhile, the service has one extra
    /// member, or one fewer if that would exceed its maximum or the pool's capacity. A service with one
    /// member briefly has two, and one that is scaled to zero starts a member to test the new version. All
    /// members run the same version of their image, so an image that you have replaced under its name needs
    /// an update too.
    ///
    /// With --wait, the command fails if the update is rolled back.
    Update(ServiceUpdateArgs),
    /// Undo the last rolling update
    ///
    /// A rollback is itself an update, so a second one undoes the first.
    Rollback {
        #[command(flatten)]
        service: ServiceNameArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Enable or disable TLS on a service's port
    ///
    /// The load balancer connects to the members without TLS, over the cluster network. The certificate, its
    /// chain and the unencrypted key are one text of at most 32 KiB, in any order. Line endings, blank lines,
    /// indentation, missing line breaks and text between the blocks do not matter, but a block with escapes
    /// or mail quoting in it is refused.
    ///
    /// A service has one certificate, which `certificate list` shows and which is deleted with it. The last
    /// one given wins, whether through this command, the spec's field `certificate` or `certificate set`. The
    /// definition shows only one of the first two kinds, and `null` in the field removes only such a one;
    /// --disable and `certificate remove` remove any.
    ///
    /// HAProxy validates a new certificate under the host's TLS policy, so SHA-1 signatures and RSA keys
    /// below 2048 bits usually fail. Each host also validates those that it has stored or received. One that
    /// cannot use a certificate closes the port of that one service, and reports the reason; its members,
    /// other services and the virtual IP are not affected. A request with a rejected certificate fails with the
    /// load balancer's reason.
    #[command(group(ArgGroup::new("change").required(true).args(["certificate", "disable"])))]
    Tls {
        #[command(flatten)]
        service: ServiceNameArgs,
        /// PEM file with the certificate, its chain and the private key; `-` for stdin
        #[arg(long, value_name = "FILE")]
        certificate: Option<PathBuf>,
        /// Serve the port without TLS
        #[arg(long)]
        disable: bool,
    },
    /// Wait until a service has its members and all of them are healthy
    Wait {
        #[command(flatten)]
        service: ServiceNameArgs,
        #[command(flatten)]
        limit: TimeoutArgs,
    },
    /// Create or update a service from a file (idempotent)
    ///
    /// The file contains the `spec` of `PUT /v1/services/{id}`. If the members' configuration changes, they
    /// are replaced one at a time. If the file omits `certificate`, `hours`, `rent`, `sites` or `sticky`, the service
    /// keeps that setting, and the command names it; `null` removes it.
    #[command(after_long_help = include_str!("topics/service_spec.txt"))]
    Apply(ServiceApplyArgs),
    /// Delete a service and its members
    Delete(ServiceNameArgs),
}

/// Options of `service list`.
#[derive(Debug, Args)]
pub struct ServiceListArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Print JSON (the `services` field of `GET /v1/host`)
    #[arg(long)]
    pub json: bool,
}

/// Options of `service apply`.
#[derive(Debug, Args)]
pub struct ServiceApplyArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Service definition in JSON; `-` for stdin
    #[arg(value_name = "FILE")]
    pub file: PathBuf,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Options of `service create`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct ServiceCreateArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Service name; the members are called NAME-1, NAME-2 and so on
    #[arg(value_name = "NAME")]
    pub name: String,

    /// Instance whose settings the members get, but not the contents of its disks
    #[arg(long, value_name = "INSTANCE")]
    pub like: String,

    /// TCP port on which every host serves the service [default: only instances reach it]
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,

    /// Admit clients on the Internet to that port [default: only the LAN]
    #[arg(long, requires = "port")]
    pub public: bool,

    /// TCP port on which the members listen
    #[arg(long, value_name = "PORT")]
    pub member_port: u16,

    /// Path of an HTTP health check, such as / [default: a member is healthy if it accepts connections]
    #[arg(long, value_name = "PATH")]
    pub check_path: Option<String>,

    /// Keep sending each client to the same member
    #[arg(long)]
    pub sticky: bool,

    /// Keep the members and their disks; their number is then fixed
    #[arg(long)]
    pub stateful: bool,

    /// Accept that a member's container volumes are deleted with it
    #[arg(long, conflicts_with = "stateful")]
    pub disposable_volumes: bool,

    #[command(flatten)]
    pub scale: ScaleArgs,

    #[command(flatten)]
    pub wait: WaitArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// The size of a service and its autoscaling targets.
#[derive(Debug, Default, Args)]
#[group(required = true, multiple = true)]
pub struct ScaleArgs {
    /// Fixed number of members
    #[arg(long, value_name = "N", conflicts_with_all = ["min", "max"])]
    pub members: Option<u32>,

    /// Minimum number of members; 0 enables scale to zero
    #[arg(long, value_name = "N")]
    pub min: Option<u32>,

    /// Maximum number of members
    #[arg(long, value_name = "N")]
    pub max: Option<u32>,

    /// Target CPU utilization of the members; 0 removes the target
    #[arg(long, value_name = "PERCENT")]
    pub cpu_percent: Option<u32>,

    /// Target requests per second per member; 0 removes the target
    #[arg(long, value_name = "N")]
    pub requests_per_s: Option<u32>,

    /// Seconds without a request after which the service scales to zero [default: 300]
    #[arg(long, value_name = "S")]
    pub idle_s: Option<u32>,
}

/// Options of `service update`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args(["image", "vcpus", "memory", "disposable_volumes", "public", "no_public"]).args(super::ContainerArgs::ids())))]
pub struct ServiceUpdateArgs {
    #[command(flatten)]
    pub service: ServiceNameArgs,

    /// Image of the members; the same name again means its current version
    #[arg(long, value_name = "NAME")]
    pub image: Option<String>,

    /// Number of virtual CPUs of each member
    #[arg(long, value_name = "N")]
    pub vcpus: Option<u32>,

    /// Memory size of each member, such as 512MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub memory: Option<Mib>,

    /// Accept that a member's container volumes are deleted with it
    #[arg(long)]
    pub disposable_volumes: bool,

    #[command(flatten)]
    pub access: super::PublicArgs,

    #[command(flatten)]
    pub wait: WaitArgs,

    #[command(flatten)]
    pub container: Box<super::ContainerArgs>,
}

/// Names one service.
#[derive(Debug, Args)]
pub struct ServiceNameArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Service name or ID
    #[arg(value_name = "NAME")]
    pub name: String,
}
