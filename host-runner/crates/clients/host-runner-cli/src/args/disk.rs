//! Arguments of `millpondctl disk`.

use clap::{Args, Subcommand};

use super::{PoolQueryArgs, TargetArgs};

/// Subcommands of `disk`.
#[derive(Debug, Subcommand)]
pub enum DiskCommand {
    /// List a host's physical disks, with their use and health
    ///
    /// The agent reads SMART and NVMe health with `smartctl` every 30 minutes, and installs `smartmontools`
    /// if necessary. It does not wake a sleeping disk. Virtual disks, and disks behind a RAID controller,
    /// report nothing.
    ///
    /// A disk is failing if it predicts its failure, is out of spare blocks, has become read-only or has
    /// unreadable sectors, or if a guest's request has failed on it within the last day. It has a warning if
    /// it has reallocated sectors or past media errors, has used 90% of its write endurance, or is too hot.
    ///
    /// Wear is the disk's standard endurance indicator. For a SATA SSD without one, it comes from the
    /// vendor's SMART attribute.
    ///
    /// The console's Disks tab has the same list, with each disk's model, serial number and size, and the
    /// progress of a mirror's rebuild.
    List(PoolQueryArgs),
    /// Erase a disk, or two for a mirror, and add the result as a storage
    ///
    /// The agent must run as root, on a host with udev. A disk that is mounted or belongs to an active volume
    /// is refused.
    ///
    /// The storage is an ext4 file system in one GPT partition. The agent mounts it by UUID below
    /// `/mnt/millpond` whenever the disk is present, without `/etc/fstab`. If the disk is missing, the host
    /// boots as usual, the storage is unavailable, and nothing is written in its place.
    ///
    /// A mirror is an mdadm RAID 1 array, slightly smaller than the smaller disk, so that a replacement of
    /// the same nominal size fits. You can use it during its first synchronization.
    ///
    /// If a disk has a partition table or a file system, the console has you type its serial number.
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
    ///
    /// Use this after reinstalling the host, or when the disk has moved to another host.
    ///
    /// The console has "Attach" for this on the host's Disks tab.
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
