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
    #[command(after_long_help = include_str!("topics/problems.txt"))]
    Problems(PoolQueryArgs),
    /// Dismiss the reports of changes that simultaneous ones have overruled
    ///
    /// When hosts that were cut off meet again, changes of different settings all hold, and so do additions
    /// to a list and removals from it. For one setting, a deletion wins over an edit, and a person's change
    /// over an automatic one, such as a lab's quota. Next, the more cautious change wins: the lesser role,
    /// the earlier end date, the smaller quota, the rule that refuses, the port or name that is not public,
    /// the longer retention. Otherwise, the later one does.
    ///
    /// Settings that only make sense together, such as a server and its password, count as one. So does each
    /// template, and each user's credentials; for these, and for a change through an agent of release 0.4.0,
    /// the later change wins without a report. A change of a user, job or target that was deleted meanwhile
    /// is not reported either.
    ///
    /// The name of a new instance, user, service or published name is given only once among the hosts that
    /// reach each other.
    DismissOverruled(TargetArgs),
    /// Change automatic rebalancing, power saving or the virtual IP
    #[command(after_long_help = include_str!("topics/virtual_ip.txt"))]
    Set(PoolSetArgs),
    /// Manage the cluster network (WireGuard) between the hosts
    #[command(after_long_help = include_str!("topics/pool_network.txt"))]
    Network {
        #[command(subcommand)]
        command: NetworkCommand,
    },
    /// Manage the ingress gateways, which expose instances and services to the Internet
    ///
    /// A gateway is not a member of the pool, and runs no instances. The hosts connect to it, and accept only
    /// traffic for the exposed ports from it. It forwards TCP over IPv4 with HAProxy from its distribution,
    /// to whichever host runs the instance. Instances see the gateway's address instead of the client's,
    /// except behind a published name.
    ///
    /// The desktop app passes changes to a gateway, such as a new host, only while it is connected to both.
    /// Its Network page can disable a gateway even if that is unreachable.
    ///
    /// A rented server could change hands, so the pool does not trust it. It has the public keys of the hosts
    /// and their addresses in the cluster network, but no certificate, and no agent responds to it. The app
    /// accepts nothing from it but its public key.
    ///
    /// Each host drops its traffic before any NAT rule, except TCP to an exposed port whose instance or
    /// service is there. The virtual IP's ports and those that containers publish are therefore closed to it.
    /// If it passes on names, it also reaches their port and TCP port 4171, which give it only the exposed
    /// ones.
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
    #[command(after_long_help = include_str!("topics/computer_room.txt"))]
    Power {
        #[command(subcommand)]
        command: PowerCommand,
    },
    /// List, pause, resume and cancel the plans that are being executed
    ///
    /// In the API, `PUT /v1/plans/{id}` executes a plan, `PATCH` pauses or resumes it, and `DELETE` cancels
    /// it. `GET /v1/plans` lists the running and recent plans of a host.
    Plans {
        #[command(subcommand)]
        command: PlansCommand,
    },
    /// Prove with throwaway instances that each host can boot, connect, migrate, store and back up
    ///
    /// Prints a matrix of hosts and checks with a remedy for each failure, and exits with status 1 if a check fails.
    /// Your own instances are not touched. Ctrl-C cancels the test. The report contains no secrets.
    #[command(after_long_help = include_str!("topics/self_test.txt"))]
    SelfTest(SelfTestArgs),
    /// Export the current hosts and instances as a JSON inventory
    ///
    /// Queries the local agent, or the hosts given with --host over SSH. The inventory is the input of
    /// `millpondctl plan`; `millpondctl pool schema` prints its format.
    #[command(after_long_help = include_str!("topics/inventory.txt"))]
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
    ///
    /// The pool needs HA. The test protects a throwaway instance on the host, which then withholds its
    /// heartbeats for 40 seconds. It fences that instance, and another host starts it from its replica; the
    /// host's other instances keep running. The pool sends notifications and records an incident. If fencing
    /// does not work, the watchdog reboots the host.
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
    ///
    /// Without this option, the command names the unreachable host and writes nothing.
    #[arg(long)]
    pub skip_unreachable: bool,

    /// Output file
    ///
    /// Default: stdout. The file is replaced only once the new content is complete.
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
}
