//! Arguments of `millpondctl capacity`.

use api::Mib;
use clap::Subcommand;

use super::size::parse_size;
use super::{JsonArgs, TargetArgs};

/// Subcommands of `capacity`.
#[derive(Debug, Subcommand)]
pub enum CapacityCommand {
    /// Show each host's guaranteed memory, page sharing and thin provisioning
    Show {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Merge identical memory pages of a host's guests (KSM)
    ///
    /// By timing its writes, a guest can learn whether another has a page with given contents. Instances in a group,
    /// which includes those of users, take part only with `hardware set NAME share_pages=true`.
    ///
    /// `capacity show` gives the saving, half of which the host lends. Turning sharing off leaves merged
    /// pages as they are.
    SharePages {
        #[command(flatten)]
        target: TargetArgs,
        /// Stop merging
        #[arg(long)]
        off: bool,
    },
    /// Let the disks in a storage be larger in total than its space
    ///
    /// If the storage fills up, the guests that write to it pause until there is space again. Options that you omit keep
    /// their values.
    ///
    /// The ratio applies to the space for disks, less the reserve. Both limits apply to new and larger disks,
    /// migrations and new replicas. They never stop a failover, the update of a replica, or a restore from
    /// the recycle bin.
    Thin {
        #[command(flatten)]
        target: TargetArgs,
        /// Name of the storage; `default` is the host's local disk
        #[arg(value_name = "STORAGE", default_value = "default")]
        storage: String,
        /// Limit on the total size of the disks, in percent of the space; at first 200
        #[arg(long, value_name = "PERCENT")]
        ratio: Option<u32>,
        /// Overcommit no further with less free space than this; at first 10GiB
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        reserve: Option<Mib>,
        /// Reserve the full size of new disks again
        #[arg(long, conflicts_with_all = ["ratio", "reserve"])]
        off: bool,
    },
    /// Limit the memory that a host allocates to instances
    ///
    /// The host always leaves out what other programs use now. A limit also keeps memory free for what they may need later.
    ///
    /// For their use, it takes the lowest value of the last 30 seconds, without caches. If the installation
    /// finds another hypervisor's running VMs, it sets a limit for their full size in
    /// `/etc/systemd/system/host-runner.service.d/offer.conf`. This command overrides that, and --off removes
    /// it.
    MemoryLimit {
        #[command(flatten)]
        target: TargetArgs,
        /// The limit, such as 16GiB
        #[arg(value_name = "SIZE", value_parser = parse_size, required_unless_present = "off")]
        limit: Option<Mib>,
        /// Remove the limit
        #[arg(long, conflicts_with = "limit")]
        off: bool,
    },
    /// List the instances whose last 30 days show too many or too few resources
    ///
    /// The advice is one and a half times the peak, and at least 512 MiB. Memory counts without caches, as
    /// the balloon driver reports it.
    ///
    /// A smaller size needs 7 days of history, and must save at least a quarter. A larger one needs 1 day of
    /// history, and usage that averages 85% or more in over 5% of the four-hour periods.
    RightSizing {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
}
