//! Arguments of the `pool` subcommands that manage a running pool.

use std::num::NonZeroU16;

use clap::builder::{BoolishValueParser, NonEmptyStringValueParser};
use clap::{ArgGroup, Args, Subcommand};
use uuid::Uuid;

use super::{ConfirmArgs, JsonArgs, SshAddress, TargetArgs};

/// Options of the commands that only print something.
#[derive(Debug, Args)]
pub struct PoolQueryArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `pool set`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("settings").required(true).multiple(true)))]
pub struct PoolSetArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Whether running instances are migrated automatically to balance the load
    #[arg(long, group = "settings", value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub auto_rebalance: Option<bool>,

    /// Whether unneeded hosts are suspended, and woken on demand
    #[arg(long, group = "settings", value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub power_saving: Option<bool>,

    /// Whether HA fails over after 10 seconds instead of 22; for wired networks and SSDs
    #[arg(long, group = "settings", value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub fast_failover: Option<bool>,

    /// IPv4 address on the hosts' network at which services are reachable, or `none`
    #[arg(long, group = "settings", value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    pub virtual_ip: Option<String>,
}

/// Subcommands of `pool network`.
#[derive(Debug, Subcommand)]
pub enum NetworkCommand {
    /// Start the cluster network on the connected host, or change its endpoints
    ///
    /// `host add` joins further hosts to it, including hosts that are already in the pool.
    Join {
        #[command(flatten)]
        target: TargetArgs,
        /// Additional host name or IP address at which the other hosts reach this one
        #[arg(long = "endpoint", value_name = "ADDRESS")]
        endpoints: Vec<String>,
    },
    /// Take a host out of the cluster network; it stays in the pool
    ///
    /// The other hosts discard its keys: at once if a desktop app or a peer can reach them, and otherwise
    /// once they are reachable.
    Leave {
        #[command(flatten)]
        target: TargetArgs,
        /// Name or ID of the host
        #[arg(value_name = "HOST")]
        name: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// Subcommands of `pool gateway`.
#[derive(Debug, Subcommand)]
pub enum GatewayCommand {
    /// List the ingress gateways and their ports
    List(PoolQueryArgs),
    /// Make a host with a public address an ingress gateway
    ///
    /// The host needs the agent and must have no instances. Repeat the command after adding hosts to the pool.
    Enable {
        #[command(flatten)]
        gateway: GatewayArgs,
        /// Name of the gateway [default: its host name]
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// Host name or IP address at which the pool reaches the gateway [default: its public addresses]
        #[arg(long = "endpoint", value_name = "ADDRESS")]
        endpoints: Vec<String>,
    },
    /// Disable an ingress gateway
    Disable {
        #[command(flatten)]
        target: TargetArgs,
        /// SSH address of the gateway; or, if it is unreachable, its ID
        #[arg(value_name = "GATEWAY")]
        gateway: SshAddress,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Forward a TCP port of a gateway to an instance, a service or the pool's exposed names
    Expose {
        #[command(flatten)]
        gateway: GatewayArgs,
        /// Port on the gateway
        port: NonZeroU16,
        /// Instance that receives the connections
        #[arg(long, value_name = "NAME", required_unless_present_any = ["service", "names"])]
        instance: Option<String>,
        /// Port of the instance [default: the one that PORT leads to already, or else the same port]
        #[arg(long, value_name = "PORT")]
        guest_port: Option<NonZeroU16>,
        /// Service that receives the connections
        #[arg(long, value_name = "NAME", conflicts_with_all = ["instance", "guest_port"])]
        service: Option<String>,
        /// The names that `millpondctl name expose` has exposed receive the connections
        #[arg(long, conflicts_with_all = ["instance", "guest_port", "service"])]
        names: bool,
    },
    /// Stop forwarding a port of a gateway
    Unexpose {
        #[command(flatten)]
        gateway: GatewayArgs,
        /// Port on the gateway
        port: NonZeroU16,
    },
}

/// Selects an ingress gateway. The pool does not trust it, so the command connects to it separately.
#[derive(Debug, Args)]
pub struct GatewayArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// SSH address of the gateway, in the same form as --host
    #[arg(value_name = "GATEWAY")]
    pub address: SshAddress,
}

/// Subcommands of `pool plans`.
#[derive(Debug, Subcommand)]
pub enum PlansCommand {
    /// List the running and recently finished plans
    List(PoolQueryArgs),
    /// Start no further migrations of a plan
    Pause(PlanIdArgs),
    /// Resume a paused plan
    Resume(PlanIdArgs),
    /// Cancel a plan; completed migrations are not undone
    Cancel(PlanIdArgs),
}

/// Selects one plan.
#[derive(Debug, Args)]
pub struct PlanIdArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Plan ID [default: the only unfinished plan]
    #[arg(value_name = "ID")]
    pub id: Option<Uuid>,
}
