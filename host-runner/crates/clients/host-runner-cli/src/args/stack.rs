//! Arguments of `millpondctl stack`.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};

use super::{ConfirmArgs, JsonArgs, PoolQueryArgs, TargetArgs};

/// Subcommands of `stack`.
#[derive(Debug, Subcommand)]
pub enum StackCommand {
    /// List the pool's stacks, with the health of their roles
    List(PoolQueryArgs),
    /// Print a built-in template, to apply or to customize
    #[command(after_long_help = include_str!("topics/stack_templates.txt"))]
    Template(StackTemplateArgs),
    /// Create or update a stack from a template (idempotent)
    ///
    /// Each role becomes a service; see `service list`. Your SSH keys are authorized to log in to the
    /// members.
    #[command(after_long_help = include_str!("topics/stack_format.txt"))]
    Apply(StackApplyArgs),
    /// Print a stack's passwords
    Secrets {
        #[command(flatten)]
        stack: StackNameArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Print a kubeconfig with full access to a Kubernetes stack, valid for one year
    ///
    /// It connects to the pool's load balancer, and verifies the API server's certificate. Each run makes a
    /// new client certificate, which is how you renew one; Kubernetes cannot revoke it. The key of the
    /// cluster's certificate authority is derived from the secret `unshared-kubernetes-ca`, which workers do
    /// not receive.
    Kubeconfig(StackKubeconfigArgs),
    /// Delete a stack and its members; stateful members can be restored for seven days
    ///
    /// They return from the recycle bin as instances outside any stack.
    Delete(StackNameArgs),
}

/// Options of `stack template`.
#[derive(Debug, Args)]
pub struct StackTemplateArgs {
    /// Template name
    #[arg(value_name = "NAME", value_parser = PossibleValuesParser::new(catalogue::stacks::BUILT_IN.map(|(name, _)| name)))]
    pub name: String,
}

/// Options of `stack apply`.
#[derive(Debug, Args)]
pub struct StackApplyArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Stack template in TOML; `-` for stdin
    #[arg(value_name = "FILE")]
    pub file: PathBuf,

    /// Stack name [default: the template's name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Override a parameter of the template; may be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = parse_parameter)]
    pub parameters: Vec<(String, String)>,

    /// Show where the members would be placed, without changing anything
    #[arg(long)]
    pub dry_run: bool,

    #[command(flatten)]
    pub confirm: ConfirmArgs,
}

fn parse_parameter(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Options of `stack kubeconfig`.
#[derive(Debug, Args)]
pub struct StackKubeconfigArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Stack name
    #[arg(value_name = "NAME")]
    pub name: String,

    /// Name or IP address at which kubectl reaches the pool [default: the virtual IP, or else the host's address]
    #[arg(long, value_name = "ADDRESS")]
    pub server: Option<String>,

    /// Save to a new file that only you can read, instead of printing
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

/// Options of `stack secrets` and `stack delete`.
#[derive(Debug, Args)]
pub struct StackNameArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Stack name
    #[arg(value_name = "NAME")]
    pub name: String,
}
