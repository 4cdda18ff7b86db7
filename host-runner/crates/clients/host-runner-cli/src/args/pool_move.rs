//! Arguments of `pool-move` and `receive`.

use clap::{Args, Subcommand};
use ssh_client::SshAddress;
use uuid::Uuid;

use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};

/// Subcommands of `pool-move`.
#[derive(Debug, Subcommand)]
pub enum PoolMoveCommand {
    /// Move an instance to a host of another pool
    ///
    /// The disks are copied while the instance runs. It is then shut down, started in the other pool, and kept in
    /// this pool's recycle bin. The two hosts finish the move by themselves; `task cancel` cancels it.
    #[command(after_long_help = include_str!("topics/pool_move.txt"))]
    Start(PoolMoveStartArgs),
    /// Give up a move whose destination does not say whether it has taken the instance over
    ///
    /// The instance stays stopped in this pool. Start it only if the other pool does not have it.
    Abandon(PoolMoveAbandonArgs),
}

/// Options of `pool-move start`.
#[derive(Debug, Args)]
pub struct PoolMoveStartArgs {
    /// Name or ID of the instance
    pub instance: String,

    /// SSH address of the destination host, which must accept your key
    #[arg(long, value_name = "ADDRESS")]
    pub to: SshAddress,

    /// Name or IP address under which the instance's host reaches the destination [default: that of --to]
    #[arg(long, value_name = "HOST")]
    pub via: Option<String>,

    #[command(flatten)]
    pub wait: WaitArgs,

    #[command(flatten)]
    pub output: JsonArgs,

    #[command(flatten)]
    pub target: TargetArgs,
}

/// Options of `pool-move abandon`.
#[derive(Debug, Args)]
pub struct PoolMoveAbandonArgs {
    /// Name or ID of the instance
    pub instance: String,

    #[command(flatten)]
    pub confirm: ConfirmArgs,

    #[command(flatten)]
    pub target: TargetArgs,
}

/// Options of `receive`.
#[derive(Debug, Clone, Copy, Args)]
pub struct ReceiveArgs {
    /// ID of the arrival
    pub arrival: Uuid,

    /// Let the public key on stdin run this command, and nothing else
    #[arg(long, conflicts_with = "revoke")]
    pub authorize: bool,

    /// Only remove the keys of the arrivals that have ended
    #[arg(long)]
    pub revoke: bool,
}
