//! Arguments of `millpondctl task`.

use clap::{Args, Subcommand};
use uuid::Uuid;

use super::{TargetArgs, TimeoutArgs, WaitArgs};

/// Subcommands of `task`.
#[derive(Debug, Subcommand)]
pub enum TaskCommand {
    /// List running tasks and failures that have not been dismissed
    #[command(after_long_help = include_str!("topics/task_states.txt"))]
    List(TaskListArgs),
    /// Show a task's steps and error
    #[command(after_long_help = include_str!("topics/task_kinds.txt"))]
    Show(TaskShowArgs),
    /// Cancel a running task
    Cancel(TaskIdArgs),
    /// Start the operation of a failed, interrupted or cancelled task again
    Retry {
        #[command(flatten)]
        task: TaskIdArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Show a task's progress until it ends; fails unless the task succeeds
    Wait {
        #[command(flatten)]
        task: TaskIdArgs,
        #[command(flatten)]
        timeout: TimeoutArgs,
    },
    /// Dismiss a finished task; `task list --all` still shows it
    Dismiss(TaskIdArgs),
}

/// Options of `task list`.
#[derive(Debug, Args)]
pub struct TaskListArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Include the finished tasks of the last 30 days
    #[arg(long)]
    pub all: bool,

    /// Print JSON (the listed items of `GET /v1/tasks`)
    #[arg(long)]
    pub json: bool,
}

/// Options of `task show`.
#[derive(Debug, Args)]
pub struct TaskShowArgs {
    #[command(flatten)]
    pub task: TaskIdArgs,

    /// Print JSON (the response of `GET /v1/tasks/ID`)
    #[arg(long)]
    pub json: bool,
}

/// Selects one task.
#[derive(Debug, Args)]
pub struct TaskIdArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Task ID, as printed by `task list`
    #[arg(value_name = "ID")]
    pub id: Uuid,
}
