//! Arguments of `millpondctl ups`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{JsonArgs, TargetArgs};

/// Subcommands of `ups`.
#[derive(Debug, Subcommand)]
pub enum UpsCommand {
    /// Show the state of each host's UPS
    Status(UpsStatusArgs),
    /// Make one host monitor its UPS, and shut down when the battery is low
    Set(UpsSetArgs),
    /// Make one host stop monitoring its UPS
    Disable(TargetArgs),
}

/// Options of `ups status`.
#[derive(Debug, Args)]
pub struct UpsStatusArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `ups set`.
#[derive(Debug, Args)]
pub struct UpsSetArgs {
    #[command(flatten)]
    pub status: UpsStatusArgs,

    /// Name of the UPS on the NUT server
    pub name: String,

    /// Host name or IP address of the NUT server, as the host reaches it
    #[arg(long, value_name = "ADDRESS", default_value = "localhost")]
    pub server: String,

    /// TCP port of the NUT server
    #[arg(long, default_value_t = api::NUT_PORT)]
    pub port: u16,

    /// Log in as this user from upsd.users, so that NUT's primary waits for the host
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,

    /// File with the user's password; `-` for stdin [default: keep the stored one]
    #[arg(long, value_name = "FILE", requires = "user")]
    pub password_file: Option<PathBuf>,

    /// Shut down earlier: on battery, once the charge is below this percentage
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=100))]
    pub shutdown_below: Option<u8>,
}
