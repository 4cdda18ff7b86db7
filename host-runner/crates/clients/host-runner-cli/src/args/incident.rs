//! Arguments of `millpondctl incident`.

use clap::Subcommand;

use super::{JsonArgs, TargetArgs};

/// Subcommands of `incident`.
#[derive(Debug, Subcommand)]
pub enum IncidentCommand {
    /// List the pool's incidents, newest first
    List {
        #[command(flatten)]
        target: TargetArgs,
        /// Leave out the resolved incidents
        #[arg(long)]
        open: bool,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Print an incident's progress, what is left to do, and its timeline
    ///
    /// To export the incident, redirect the output to a file.
    #[command(after_long_help = include_str!("topics/incidents.txt"))]
    Show {
        #[command(flatten)]
        target: TargetArgs,
        /// Number or ID, as printed by `incident list` [default: the newest]
        #[arg(value_name = "INCIDENT")]
        incident: Option<String>,
        #[command(flatten)]
        output: JsonArgs,
    },
}
