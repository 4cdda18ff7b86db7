//! Options that many commands share.

use std::time::Duration;

use clap::Args;
use ssh_client::SshAddress;

/// Environment variable with the default of `--host`.
pub(super) const HOST_VARIABLE: &str = "MILLPOND_HOST";

/// Selects the pool that a command is sent to, and optionally one of its hosts.
#[derive(Debug, Clone, Args)]
pub struct TargetArgs {
    /// Host to connect to over SSH [default: the local host]
    ///
    /// Either [ssh://][USER@]HOST[:PORT], an alias from your SSH configuration, or a remote of `millpondctl`. Uses the same keys and
    /// known hosts as `ssh` but never prompts, so connect with `ssh` once first.
    #[arg(long, env = HOST_VARIABLE, value_name = "ADDRESS")]
    pub host: Option<SshAddress>,

    /// Limit the command to this host of the pool, by name or ID
    #[arg(long, value_name = "HOST")]
    pub on: Option<String>,
}

/// Selects output for programs.
#[derive(Debug, Clone, Copy, Args)]
pub struct JsonArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Options of a command that starts a long operation and returns at once by default.
#[derive(Debug, Clone, Copy, Args)]
pub struct WaitArgs {
    /// Wait until the operation has finished, and show its progress
    #[arg(long)]
    pub wait: bool,

    /// Wait for at most this many seconds; the operation continues afterwards
    #[arg(long, value_name = "S", value_parser = parse_seconds)]
    pub timeout: Option<Duration>,
}

/// Options of a command that always waits.
#[derive(Debug, Clone, Copy, Args)]
pub struct TimeoutArgs {
    /// Wait for at most this many seconds; the operation continues afterwards
    #[arg(long, value_name = "S", value_parser = parse_seconds)]
    pub timeout: Option<Duration>,
}

/// Options of a command that asks for confirmation.
#[derive(Debug, Clone, Copy, Args)]
pub struct ConfirmArgs {
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

fn parse_seconds(text: &str) -> Result<Duration, String> {
    let seconds: u32 = (text.parse()).map_err(|_| "expected a whole number of seconds".to_owned())?;
    Ok(Duration::from_secs(seconds.into()))
}
