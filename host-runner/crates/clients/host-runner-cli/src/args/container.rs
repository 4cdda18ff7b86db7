//! Arguments of `millpondctl container` and `millpondctl registry`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::{InstanceArgs, JsonArgs, RestartArgs, TargetArgs};

/// Subcommands of `container`.
#[derive(Debug, Subcommand)]
pub enum ContainerCommand {
    /// Change a container's image or settings; its volumes stay
    #[command(after_long_help = include_str!("topics/containers.txt"))]
    Set(Box<ContainerSetArgs>),
    /// Print a container's output, from its current or last run
    ///
    /// The log holds the last MiB. After a forced stop, only the console's copy remains, which omits what
    /// exceeds 4 KiB per second.
    Logs {
        #[command(flatten)]
        instance: InstanceArgs,

        /// Keep printing until the instance stops, and exit with the container's status
        #[arg(long, short)]
        follow: bool,
    },
}

/// Options of `container set`.
#[derive(Debug, Args)]
pub struct ContainerSetArgs {
    #[command(flatten)]
    pub instance: InstanceArgs,

    /// Pull this image and move the instance to it; the current name gets its newest version
    #[arg(long, value_name = "NAME", required_unless_present_any = ["ContainerArgs", "reset"])]
    pub image: Option<String>,

    /// Return to the image's settings first, except for the volumes
    #[arg(long)]
    pub reset: bool,

    #[command(flatten)]
    pub restart: RestartArgs,

    #[command(flatten)]
    pub settings: ContainerArgs,
}

/// Settings that override those of a container image.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Container image")]
pub struct ContainerArgs {
    /// Variable to set; a name alone takes its value from your environment
    #[arg(long, value_name = "NAME=VALUE")]
    pub env: Vec<String>,

    /// File with one NAME=VALUE on each line, as for `docker run`; `-` for stdin
    #[arg(long, value_name = "FILE")]
    pub env_file: Option<PathBuf>,

    /// Variable to remove
    #[arg(long, value_name = "NAME")]
    pub unset_env: Vec<String>,

    /// Directory that survives a change of image, as in /data, or 1=/media for one on disk 1
    #[arg(long, value_name = "[DISK=]PATH", value_parser = parse_volume)]
    pub volume: Vec<(String, u8)>,

    /// Volume to remove from the settings; one that exists stays mounted while its disk is attached
    #[arg(long, value_name = "PATH")]
    pub unset_volume: Vec<String>,

    /// Program to run; also discards the image's command
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,

    /// User of the process, by name or number
    #[arg(long, value_name = "USER[:GROUP]")]
    pub run_as: Option<String>,

    /// Working directory
    #[arg(long, value_name = "PATH")]
    pub workdir: Option<String>,

    /// Signal that asks the process to stop
    #[arg(long, value_name = "SIGNAL")]
    pub stop_signal: Option<String>,

    /// Shell command that checks the container's health; an empty one disables the image's check
    #[arg(long, value_name = "COMMAND")]
    pub health_cmd: Option<String>,

    /// Seconds between health checks; at first 30
    #[arg(long, value_name = "SECONDS", requires = "health_cmd")]
    pub health_interval: Option<u32>,

    /// When to run the process again after it has exited [default: on-failure]
    #[arg(long, value_enum, value_name = "POLICY")]
    pub restart_policy: Option<RestartPolicyArg>,

    /// Arguments that replace the image's command, quoted as in a shell
    #[arg(long, value_name = "WORDS", allow_hyphen_values = true)]
    pub command: Option<String>,
}

impl ContainerArgs {
    /// Returns the IDs of these arguments.
    pub(super) fn ids() -> Vec<clap::Id> {
        Self::augment_args(clap::Command::default())
            .get_arguments()
            .map(|argument| argument.get_id().clone())
            .collect()
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum RestartPolicyArg {
    Always,
    OnFailure,
    Never,
}

impl From<RestartPolicyArg> for api::RestartPolicy {
    fn from(policy: RestartPolicyArg) -> Self {
        match policy {
            RestartPolicyArg::Always => Self::Always,
            RestartPolicyArg::OnFailure => Self::OnFailure,
            RestartPolicyArg::Never => Self::Never,
        }
    }
}

fn parse_volume(text: &str) -> Result<(String, u8), &'static str> {
    let numbered = text
        .split_once('=')
        .and_then(|(disk, path)| Some((disk.parse().ok()?, path)));
    let (disk, path) = numbered.unwrap_or((0, text));
    if path.contains(':') {
        return Err(
            "give only the path in the container: a volume is on the instance's disk, not in a folder of the host",
        );
    }
    Ok((path.trim_end_matches('/').to_owned(), disk))
}

/// Subcommands of `registry`.
#[derive(Debug, Subcommand)]
pub enum RegistryCommand {
    /// List the registries that hosts have settings for
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Change a registry's settings on every host; options that you omit keep their values
    ///
    /// Hosts that join later get them too. The desktop app passes them, and the proxy, on to hosts outside
    /// the cluster network. Passwords are in `registries.json` and `records.json` in each host's state
    /// directory, which only the agent can read.
    Set(RegistrySetArgs),
    /// Remove a registry's settings from every host
    Remove(RegistryArgs),
}

/// Names one registry.
#[derive(Debug, Args)]
pub struct RegistryArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// The registry as in image names, such as docker.io or nas.example:5000
    #[arg(value_name = "REGISTRY")]
    pub name: String,
}

/// Options of `registry set`.
#[derive(Debug, Args)]
pub struct RegistrySetArgs {
    #[command(flatten)]
    pub registry: RegistryArgs,

    /// User to log in as, or `none`
    #[arg(long, value_name = "NAME")]
    pub user: Option<super::Clearable<String>>,

    /// File with the password or access token; `-` for stdin. Another user needs it again
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,

    /// PEM file of a private CA to trust for this registry, or `none`
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<super::Clearable<PathBuf>>,

    /// Connect without TLS, which lets anyone on the network read the password and replace images
    #[arg(long, conflicts_with = "ca_file")]
    pub plain_http: bool,

    /// Connect with TLS again
    #[arg(long, conflicts_with = "plain_http")]
    pub no_plain_http: bool,

    /// Registry to try first; repeat for more, or give `none`
    #[arg(long = "mirror", value_name = "REGISTRY")]
    pub mirrors: Vec<String>,
}
