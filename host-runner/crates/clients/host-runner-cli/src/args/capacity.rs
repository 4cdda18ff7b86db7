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
    RightSizing {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
}
