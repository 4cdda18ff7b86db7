//! Arguments of `millpondctl ups`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{Clearable, JsonArgs, TargetArgs};

/// Subcommands of `ups`.
#[derive(Debug, Subcommand)]
pub enum UpsCommand {
    /// Show the state of each host's UPS
    Status(UpsStatusArgs),
    /// Make one host monitor its UPS, and shut down when the battery is low
    ///
    /// Options that you omit keep their values.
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

    /// Name of the UPS on the NUT server; required at first
    pub name: Option<String>,

    /// Host name or IP address of the NUT server, as the host reaches it; at first localhost
    #[arg(long, value_name = "ADDRESS")]
    pub server: Option<String>,

    /// TCP port of the NUT server; at first 3493
    #[arg(long)]
    pub port: Option<u16>,

    /// Log in as this user from upsd.users, so that NUT's primary waits for the host; or `none`
    #[arg(long, value_name = "NAME")]
    pub user: Option<Clearable<String>>,

    /// File with the user's password; `-` for stdin. Another server, port or user needs it again
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,

    /// Shut down earlier: on battery, once the charge is below this percentage; or `none`
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    pub shutdown_below: Option<Clearable<u8>>,
}

fn parse_percent(text: &str) -> Result<Clearable<u8>, &'static str> {
    let percent = text.parse::<Clearable<u8>>().ok();
    percent
        .filter(|Clearable(percent)| percent.is_none_or(|percent| (1..=100).contains(&percent)))
        .ok_or("expected a number from 1 to 100, or none")
}
