//! Arguments of `millpondctl token`.

use clap::{Args, Subcommand, ValueEnum};

use super::TargetArgs;

/// Subcommands of `token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// List API tokens
    List(TokenListArgs),
    /// Create an API token and print its secret, which is shown only once
    #[command(after_long_help = concat!(
        include_str!("topics/token_rights.txt"),
        "\n",
        include_str!("topics/tokens.txt")
    ))]
    Create(TokenCreateArgs),
    /// Revoke an API token
    Revoke(TokenRevokeArgs),
}

/// A permission of an API token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TokenPermission {
    /// View hosts, instances and services.
    Read,
    /// Start, stop and restart instances.
    Power,
    /// Create, update and delete instances, snapshots and services.
    Write,
}

/// Options of `token list`.
#[derive(Debug, Args)]
pub struct TokenListArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Print JSON (the response of `GET /v1/tokens`)
    #[arg(long)]
    pub json: bool,
}

/// Options of `token create`.
#[derive(Debug, Args)]
pub struct TokenCreateArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Token name that describes its purpose, such as `ci`
    #[arg(value_name = "NAME")]
    pub name: String,

    /// Comma-separated permissions to grant
    #[arg(long, value_enum, value_delimiter = ',', default_value = "read")]
    pub permissions: Vec<TokenPermission>,

    /// Restrict the token to the instances of this group; repeat for more groups
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,

    /// Days until the token expires; 0 for no expiry
    #[arg(long, value_name = "DAYS", default_value_t = 90, value_parser = clap::value_parser!(u32).range(..=3650))]
    pub days: u32,

    /// Print the token with its secret as JSON
    #[arg(long)]
    pub json: bool,
}

/// Options of `token revoke`.
#[derive(Debug, Args)]
pub struct TokenRevokeArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Token name or ID
    #[arg(value_name = "NAME")]
    pub name: String,
}
