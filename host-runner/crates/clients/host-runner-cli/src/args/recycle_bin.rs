//! Arguments of `millpondctl recycle-bin`.

use clap::Subcommand;

use super::{ConfirmArgs, InstanceArgs, JsonArgs, TargetArgs};

/// Subcommands of `recycle-bin`.
#[derive(Debug, Subcommand)]
pub enum RecycleBinCommand {
    /// List the deleted instances that can be restored, most recently deleted first
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Restore a deleted instance, in the stopped state
    ///
    /// If another instance has taken its name, choose a new one with --as. A restore needs no free space,
    /// even if the host could not create such an instance now.
    Restore {
        #[command(flatten)]
        instance: InstanceArgs,
        /// Name of the restored instance [default: its former name]
        #[arg(long = "as", value_name = "NAME")]
        new_name: Option<String>,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Permanently remove a deleted instance and its disks
    Purge {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
}
