//! Arguments of `millpondctl replication` and `millpondctl replica`.

use clap::{Args, Subcommand};

use super::{ConfirmArgs, InstanceArgs, JsonArgs, TargetArgs, TimeoutArgs, WaitArgs};

/// Subcommands of `replication`.
#[derive(Debug, Subcommand)]
pub enum ReplicationCommand {
    /// Replicate an instance's disks to another host, or change its replication
    ///
    /// Options that you omit keep their values. With --wait, returns when the replica is complete and, with failover,
    /// HA protects the instance.
    #[command(after_long_help = include_str!("topics/replication.txt"))]
    Enable(ReplicationEnableArgs),
    /// Stop replicating an instance and delete its replica
    Disable {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
    /// Show the replicated instances, the age of their replicas and their HA protection
    #[command(after_long_help = include_str!("topics/replication_status.txt"))]
    Status {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
}

/// Options of `replication enable`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "command-line flags")]
pub struct ReplicationEnableArgs {
    #[command(flatten)]
    pub instance: InstanceArgs,

    /// Host that stores the replica; required at first
    #[arg(long, value_name = "HOST")]
    pub to: Option<String>,

    /// Storage for the disks on that host; `default` is its local disk; at first the host's choice
    #[arg(long, value_name = "NAME")]
    pub storage: Option<String>,

    #[command(flatten)]
    pub disk_storages: super::DiskStorageArgs,

    /// Forget the storages that were chosen earlier, and leave the choice to that host
    #[arg(long, conflicts_with_all = ["storage", "disk_storage"])]
    pub any_storage: bool,

    /// Interval in minutes, at most one week; at first 15. It ends synchronous replication
    #[arg(long, value_name = "MINUTES", value_parser = clap::value_parser!(u32).range(1..))]
    pub every_minutes: Option<u32>,

    /// Replicate each write before the guest sees it complete; requires failover
    #[arg(long, conflicts_with = "every_minutes")]
    pub sync: bool,

    /// Start the replica automatically if the instance's host fails; requires HA
    #[arg(long)]
    pub failover: bool,

    /// Stop starting the replica automatically
    #[arg(long, conflicts_with_all = ["failover", "sync"])]
    pub no_failover: bool,

    #[command(flatten)]
    pub wait: WaitArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Subcommands of `replica`.
#[derive(Debug, Subcommand)]
pub enum ReplicaCommand {
    /// List the replicas that the hosts store, including those of failed hosts
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Start a failed host's instances from their replicas, or from their disks on shared storage
    #[command(after_long_help = include_str!("topics/failover.txt"))]
    Promote(ReplicaPromoteArgs),
    /// Delete a replica; it is made again while its instance replicates to that host
    Delete {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
}

/// Options of `replica promote`.
#[derive(Debug, Args)]
pub struct ReplicaPromoteArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance name or ID
    #[arg(value_name = "INSTANCE", required_unless_present = "from")]
    pub name: Option<String>,

    /// Promote all instances of this failed host; those that were stopped stay stopped
    #[arg(long, value_name = "HOST", conflicts_with_all = ["name", "force"])]
    pub from: Option<String>,

    /// Promote even though the instance's host is up or another host has a newer replica
    #[arg(long)]
    pub force: bool,

    /// Do not start the instance
    #[arg(long)]
    pub stopped: bool,

    #[command(flatten)]
    pub confirmation: ConfirmArgs,

    #[command(flatten)]
    pub limit: TimeoutArgs,
}
