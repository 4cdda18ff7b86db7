//! Arguments of `millpondctl disk`.

use clap::{Args, Subcommand};

use super::{PoolQueryArgs, TargetArgs};

/// Subcommands of `disk`.
#[derive(Debug, Subcommand)]
pub enum DiskCommand {
    /// List a host's physical disks, with their use and health
    List(PoolQueryArgs),
    /// Erase a disk, or two for a mirror, and add the result as a storage
    Use {
        #[command(flatten)]
        target: TargetArgs,

        /// Serial number or device name of each disk
        #[arg(value_name = "DISK", required = true, num_args = 1..=2)]
        disks: Vec<String>,

        /// Name of the storage; use the same one on each host
        #[arg(long)]
        name: String,

        /// Make it the host's default storage
        #[arg(long)]
        default: bool,

        #[command(flatten)]
        erase: EraseArgs,
    },
    /// Add the storage that is already on a disk, with its data
    Attach {
        #[command(flatten)]
        target: TargetArgs,

        /// Serial number or device name of the disk
        disk: String,
    },
    /// Erase a disk, and let it replace one half of a mirror
    Replace {
        #[command(flatten)]
        target: TargetArgs,

        /// Name of the mirror's storage
        storage: String,

        /// Serial number or device name of the new disk
        #[arg(long, value_name = "DISK")]
        by: String,

        /// The half to replace, if both still work
        #[arg(long, value_name = "DISK")]
        old: Option<String>,

        #[command(flatten)]
        erase: EraseArgs,
    },
}

/// Confirms the loss of a disk's data.
#[derive(Debug, Args)]
pub struct EraseArgs {
    /// Serial number of a disk whose data may be erased; required for each disk that is not empty
    #[arg(long, value_name = "SERIAL")]
    pub erase: Vec<String>,
}
