//! Arguments of `host-runner service`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::TargetArgs;

/// Subcommands of `service`.
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// List services and their healthy members
    List(ServiceListArgs),
    /// Create or update a service from a file (idempotent)
    ///
    /// The file contains the `spec` of `PUT /v1/services/{id}`. If the members' configuration changes, they
    /// are replaced one at a time.
    Apply(ServiceApplyArgs),
    /// Delete a service and its members
    #[command(alias = "end")]
    Delete(ServiceDeleteArgs),
}

/// Options of `service list`.
#[derive(Debug, Args)]
pub struct ServiceListArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Print JSON (the `services` field of `GET /v1/host`)
    #[arg(long)]
    pub json: bool,
}

/// Options of `service apply`.
#[derive(Debug, Args)]
pub struct ServiceApplyArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Service definition in JSON; `-` for stdin
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
}

/// Options of `service delete`.
#[derive(Debug, Args)]
pub struct ServiceDeleteArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Service name or ID
    #[arg(value_name = "NAME")]
    pub name: String,
}
