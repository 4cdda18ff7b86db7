//! Arguments of `millpondctl pool`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ssh_client::SshAddress;

use super::notifications::NotificationsCommand;
use super::pool_power::PowerCommand;
use super::pool_settings::{GatewayCommand, NetworkCommand, PlansCommand, PoolQueryArgs, PoolSetArgs};
use super::{JsonArgs, TargetArgs};

/// Subcommands of `pool`.
#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// Show the state and the settings of the pool
    Status(PoolQueryArgs),
    /// List the problems of all hosts
    Problems(PoolQueryArgs),
    /// Dismiss the reports of changes that simultaneous ones have overruled
    DismissOverruled(TargetArgs),
    /// Change automatic rebalancing, power saving or the virtual IP
    Set(PoolSetArgs),
    /// Manage the cluster network (WireGuard) between the hosts
    Network {
        #[command(subcommand)]
        command: NetworkCommand,
    },
    /// Manage the ingress gateways, which expose instances and services to the Internet
    Gateway {
        #[command(subcommand)]
        command: GatewayCommand,
    },
    /// Manage where the hosts report their problems
    Notifications {
        #[command(subcommand)]
        command: NotificationsCommand,
    },
    /// Wake and shut down many hosts together, now or on a schedule
    Power {
        #[command(subcommand)]
        command: PowerCommand,
    },
    /// List, pause, resume and cancel the plans that are being executed
    Plans {
        #[command(subcommand)]
        command: PlansCommand,
    },
    /// Prove with throwaway instances that each host can boot, connect, migrate, store and back up
    ///
    /// Prints a matrix of hosts and checks with a remedy for each failure, and exits with status 1 if a check fails.
    /// Your own instances are not touched. Ctrl-C cancels the test. The report contains no secrets.
    SelfTest(SelfTestArgs),
    /// Export the current hosts and instances as a JSON inventory
    ///
    /// Queries the local agent, or the hosts given with --host over SSH. The inventory is the input of
    /// `millpondctl plan`; `millpondctl pool schema` prints its format.
    Dump(PoolDumpArgs),
    /// Print the JSON Schema of the inventory
    Schema,
}

/// Options of `pool self-test`.
#[derive(Debug, Args)]
pub struct SelfTestArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Also simulate the failure of this host, which must have no HA-protected instances
    #[arg(long, value_name = "HOST")]
    pub drill_failover: Option<String>,

    /// Print the report of the host's latest test instead of starting one
    #[arg(long, conflicts_with = "drill_failover")]
    pub last: bool,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `pool dump`.
#[derive(Debug, Args)]
pub struct PoolDumpArgs {
    /// Host to query over SSH; repeat for more hosts
    ///
    /// Either [ssh://][USER@]HOST[:PORT] or an alias from your SSH configuration. Uses the same keys and
    /// known hosts as `ssh` but never prompts, so connect with `ssh` once first.
    #[arg(long = "host", value_name = "ADDRESS")]
    pub hosts: Vec<SshAddress>,

    /// Also query the local agent (with --host)
    #[arg(long, requires = "hosts")]
    pub local: bool,

    /// Also query every host that these hosts reach over the cluster network
    #[arg(long)]
    pub all: bool,

    /// Omit unreachable hosts instead of failing
    #[arg(long)]
    pub skip_unreachable: bool,

    /// Output file
    ///
    /// Default: stdout.
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
}
