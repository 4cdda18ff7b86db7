//! Arguments that select instances.

use clap::{Args, ValueEnum};

use super::{JsonArgs, TargetArgs};

/// Conditions that an instance must all meet.
#[derive(Debug, Default, Args)]
pub struct InstanceFilter {
    /// Only instances in this state
    #[arg(long, value_enum)]
    pub state: Option<StateChoice>,

    /// Only instances of this group
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,

    /// Only instances that this user owns
    #[arg(long, value_name = "USER")]
    pub owner: Option<String>,

    /// Only instances with this tag; repeat to require more
    #[arg(long = "tag", value_name = "TAG")]
    pub tags: Vec<String>,
}

/// Values of `--state`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum StateChoice {
    Running,
    Stopped,
    Failed,
}

impl From<StateChoice> for api::RunState {
    fn from(state: StateChoice) -> Self {
        match state {
            StateChoice::Running => Self::Running,
            StateChoice::Stopped => Self::Stopped,
            StateChoice::Failed => Self::Failed,
        }
    }
}

/// Selects instances by name or with filters.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("selected").required(true).args(["names", "all"])))]
pub struct InstanceSelection {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance names or IDs
    #[arg(value_name = "NAME", conflicts_with = "InstanceFilter")]
    pub names: Vec<String>,

    /// All instances of the pool that match the filters, except the members of services
    #[arg(long)]
    pub all: bool,

    #[command(flatten)]
    pub filter: InstanceFilter,

    #[command(flatten)]
    pub output: JsonArgs,
}
