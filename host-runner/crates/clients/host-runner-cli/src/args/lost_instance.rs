//! Arguments of `millpondctl lost-instance`.

use clap::Subcommand;

use super::{ConfirmArgs, InstanceArgs, JsonArgs, TargetArgs};

/// Subcommands of `lost-instance`.
#[derive(Debug, Subcommand)]
pub enum LostInstanceCommand {
    /// List the lost instances, with their last backup and the command that recovers each
    #[command(after_long_help = include_str!("topics/lost_instances.txt"))]
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Count a lost instance as deleted, so that all but its newest backup expire
    GiveUp {
        #[command(flatten)]
        instance: InstanceArgs,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
}
